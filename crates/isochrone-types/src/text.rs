//! The text form of values, as PostgreSQL's input and output functions read and write it.
//!
//! Output is exact: floats print their shortest form that reads back the same, numerics all their digits.
//! Dates print in ISO style only. Reading accepts what PostgreSQL accepts but for what the modules of
//! [`crate::scalars::datetime`] list; names of tables (`regclass`) and labels of enums come from
//! [`crate::catalog`].

use crate::cast;
use crate::catalog::to_domain;
use crate::containers::array;
use crate::error::{Error, Result, SqlState};
use crate::scalars::datetime::{format, parse, parse_interval, round_micros, round_stamp};
use crate::scalars::internal_char;
use crate::settings::{ByteaOutput, Settings};
use crate::work::{STEP_BYTES, Text, admit, reserve};
use crate::{CastContext, Datum, Numeric, Type};

/// Longest `name`, in bytes.
pub const NAME_BYTES_MAX: usize = 63;

/// Reads a value from text. 22P02 and its kin when the text is no value of the type. A modifier is applied as on
/// assignment (too long a varchar is 22001, unless only blanks are too many).
pub fn parse_text(ty: &Type, text: &str, settings: &Settings) -> Result<Datum> {
    check_input_length(ty, text.len())?;
    admit(text.len(), settings)?;
    Ok(match *ty {
        Type::Int4 => Datum::Int4(parse_int(text, "integer", i32::MIN as i64, i32::MAX as i64)? as i32),
        Type::Int8 => Datum::Int8(parse_int(text, "bigint", i64::MIN, i64::MAX)?),
        Type::Int2 => Datum::Int2(parse_int(text, "smallint", i16::MIN as i64, i16::MAX as i64)? as i16),
        Type::Text | Type::Unknown => Datum::Text(checked_text(text)?.into()),
        Type::Bool => Datum::Bool(parse_bool(text)?),
        Type::Float4 => Datum::Float4(parse_float(text, "real")?),
        Type::Float8 => Datum::Float8(parse_float(text, "double precision")?),
        Type::Numeric(m) => {
            let n = Numeric::parse(text)?;
            Datum::Numeric(match m {
                Some((p, s)) => n.apply_typmod(p, s)?,
                None => n,
            })
        }
        Type::Varchar(_) | Type::Char(_) => {
            cast::fit_string(checked_text(text)?, ty, CastContext::Assignment)?
        }
        Type::Name => Datum::text(cast::truncate_name(checked_text(text)?)),
        Type::InternalChar => internal_char::parse(checked_text(text)?),
        Type::Bytea => Datum::Bytes(parse_bytea(text, settings)?.into()),
        Type::Date => Datum::Date(parse::parse_date(text, settings)?),
        Type::Time(p) => Datum::Time(round_micros(parse::parse_time(text, settings)?, p)),
        Type::Timestamp(p) => Datum::Timestamp(round_stamp(parse::parse_timestamp(text, settings)?, p)?),
        Type::Timestamptz(p) => {
            Datum::Timestamptz(round_stamp(parse::parse_timestamptz(text, settings)?, p)?)
        }
        Type::Interval(m) => Datum::Interval(match text.trim_start().strip_prefix('-') {
            Some(rest)
                if settings.interval_style == crate::IntervalStyle::SqlStandard
                    && !rest.split_whitespace().any(|f| f.starts_with(['+', '-'])) =>
            {
                crate::scalars::datetime::interval::neg(&parse_interval::parse_interval(rest, m)?)?
            }
            _ => parse_interval::parse_interval(text, m)?,
        }),
        Type::Uuid => Datum::Uuid(parse_uuid(text)?),
        Type::Oid => Datum::Oid(parse_oid(text, "oid")?),
        reg_types!() => Datum::Oid(match text.trim() {
            "-" => 0,
            t if t.bytes().all(|b| b.is_ascii_digit()) && !t.is_empty() => parse_oid(t, ty.name())?,
            name => settings.catalog.oid(*ty, name)?,
        }),
        Type::Int2Vector | Type::OidVector => {
            let element = if *ty == Type::OidVector { Type::Oid } else { Type::Int2 };
            let items = text.split_ascii_whitespace().map(|t| parse_text(&element, t, settings));
            array::Items::of(items, settings)?.finish_from(element, 0)?
        }
        Type::Json => crate::containers::json::read::json(text, settings)?,
        Type::Jsonb => crate::containers::json::read::jsonb(text, settings)?,
        Type::Citext => Datum::Citext(checked_text(text)?.into()),
        Type::Timetz(p) => {
            let (micros, east) = parse::parse_timetz(text, settings)?;
            Datum::Timetz(round_micros(micros, p), east)
        }
        Type::Inet | Type::Cidr => Datum::Inet(crate::scalars::inet::Inet::parse(text, *ty == Type::Cidr)?),
        Type::Enum(oid) => settings.catalog.read_label(oid, text)?,

        Type::Record => return Err(Error::unsupported("input of anonymous composite types")),
        Type::Bit(_) | Type::Varbit(_) => crate::scalars::bits::parse(*ty, text)?,
        Type::Packed(kind) => kind.parse(text, settings)?,
        Type::Dimensioned(kind, _) => crate::search::vector::fit(kind.parse(text, settings)?, *ty)?,
        Type::Composite(_) => crate::containers::record::parse(*ty, text, settings)?,
        Type::Range(_) | Type::Multirange(_) => crate::containers::range::parse(*ty, text, settings)?,
        Type::Domain(_) => to_domain(*ty, settings, |ty| parse_text(ty, text, settings))?,
        Type::UserArray(_) if ty.has_domain() => {
            to_domain(*ty, settings, |ty| parse_text(ty, text, settings))?
        }
        Type::Void => Datum::Null,
        Type::Array(_) | Type::UserArray(_) | Type::ModifiedArray(..) => {
            array::text::parse(ty.element().unwrap_or(Type::Unknown), text, settings)?
        }
    })
}

/// Numbers, times and their like are read in one go, and `citext` is compared so: 54000 for more than a mebibyte.
#[inline]
pub(crate) fn check_input_length(ty: &Type, bytes: usize) -> Result<()> {
    const BYTES_MAX: usize = 1 << 20;
    if bytes <= BYTES_MAX
        || (ty.is_string() && *ty != Type::Citext)
        || matches!(ty, Type::Packed(crate::Packed::Tsvector | crate::Packed::Tsquery))
        || ty.element().is_some()
        || matches!(ty, Type::Composite(_) | Type::Domain(_) | Type::Range(_) | Type::Multirange(_))
        || matches!(
            ty,
            Type::Unknown | Type::Bytea | Type::Json | Type::Jsonb | Type::Packed(crate::Packed::Hstore)
        )
    {
        return Ok(());
    }
    Err(Error::new(
        SqlState::PROGRAM_LIMIT_EXCEEDED,
        format!("input for type {ty} has at most {BYTES_MAX} bytes"),
    ))
}
pub(crate) fn parse_regtype(text: &str) -> Result<u32> {
    let lower = text.trim().to_ascii_lowercase();
    let name = match lower.split_once('(') {
        Some((head, _)) => head.trim_end().to_owned(),
        None => lower,
    };
    Type::from_sql_name(&name).map(Type::oid).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{}\" does not exist", text.trim()))
    })
}

/// A text cannot hold the character zero.
pub(crate) fn checked_text(text: &str) -> Result<&str> {
    if text.as_bytes().contains(&0) {
        return Err(Error::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        ));
    }
    Ok(text)
}

pub(crate) fn is_space(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b'
}

fn parse_int(text: &str, name: &str, min: i64, max: i64) -> Result<i64> {
    let t = text.trim_matches(is_space);
    let (negative, digits) = match t.as_bytes().first() {
        Some(b'-') => (true, &t[1..]),
        Some(b'+') => (false, &t[1..]),
        _ => (false, t),
    };
    // Anything above 64 bits is out of range.
    let append = |v: i128, radix: u32, digit: u8| (v * i128::from(radix) + i128::from(digit)).min(1 << 64);
    let v = if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        digits.bytes().fold(0, |v, b| append(v, 10, b - b'0'))
    } else {
        let (radix, digits) =
            crate::scalars::digits::integer(digits).ok_or_else(|| Error::invalid_input(name, text))?;
        digits.fold(0, |v, digit| append(v, radix, digit))
    };
    let v = if negative { -v } else { v };
    if v < min as i128 || v > max as i128 {
        return Err(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("value \"{text}\" is out of range for type {name}"),
        ));
    }
    Ok(v as i64)
}

fn parse_oid(text: &str, name: &str) -> Result<u32> {
    // Like strtoul: negative numbers wrap, and there is no underscore and no prefix but `0x`.
    if text.contains(['_', 'o', 'O']) || text.contains(['b', 'B']) && !text.contains(['x', 'X']) {
        return Err(Error::invalid_input(name, text));
    }
    let v = parse_int(text, name, i32::MIN as i64, u32::MAX as i64)?;
    Ok(v as u32)
}

pub(crate) fn parse_bool(text: &str) -> Result<bool> {
    let t = text.trim_matches(is_space).to_ascii_lowercase();
    let prefix_of = |w: &str, least: usize| t.len() >= least && w.starts_with(t.as_str());
    if prefix_of("true", 1) || prefix_of("yes", 1) || t == "on" || t == "1" {
        Ok(true)
    } else if prefix_of("false", 1) || prefix_of("no", 1) || prefix_of("off", 2) || t == "0" {
        Ok(false)
    } else {
        Err(Error::invalid_input("boolean", text))
    }
}

trait Float: std::str::FromStr + Copy {
    fn infinite(self) -> bool;
    fn zero(self) -> bool;
}

impl Float for f32 {
    fn infinite(self) -> bool {
        self.is_infinite()
    }
    fn zero(self) -> bool {
        self == 0.0
    }
}

impl Float for f64 {
    fn infinite(self) -> bool {
        self.is_infinite()
    }
    fn zero(self) -> bool {
        self == 0.0
    }
}

fn parse_float<F: Float>(text: &str, name: &str) -> Result<F> {
    let t = text.trim_matches(is_space);
    let v: F = t.parse().map_err(|_| Error::invalid_input(name, text))?;
    let numeric = t.bytes().any(|b| b.is_ascii_digit());
    let mantissa = t.split(['e', 'E']).next().unwrap_or(t);
    let lost = v.zero() && mantissa.bytes().any(|b| matches!(b, b'1'..=b'9'));
    if numeric && (v.infinite() || lost) {
        return Err(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("\"{text}\" is out of range for type {name}"),
        ));
    }
    Ok(v)
}

fn hex_digit(b: u8) -> Option<u8> {
    (b as char).to_digit(16).map(|d| d as u8)
}

/// Reads pairs of hexadecimal digits, with blanks between pairs.
pub(crate) fn parse_hex(text: &str, settings: &Settings) -> Result<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len() / 2);
    let bytes = text.as_bytes();
    let mut i = 0;
    while i < bytes.len() {
        settings.interrupt.check()?;
        if bytes[i].is_ascii_whitespace() {
            i += 1;
            continue;
        }
        let bad = |at: usize| {
            let c = text[..].get(at..).and_then(|s| s.chars().next()).unwrap_or('?');
            Error::invalid_parameter(format!("invalid hexadecimal digit: \"{c}\""))
        };
        let hi = hex_digit(bytes[i]).ok_or_else(|| bad(i))?;
        let Some(&next) = bytes.get(i + 1) else {
            return Err(Error::invalid_parameter("invalid hexadecimal data: odd number of digits"));
        };
        let lo = hex_digit(next).ok_or_else(|| bad(i + 1))?;
        out.push(hi << 4 | lo);
        i += 2;
    }
    Ok(out)
}

/// Reads the escape form of bytes: `\\` and `\ooo`.
pub(crate) fn parse_escape(text: &str, settings: &Settings) -> Result<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let b = text.as_bytes();
    let mut i = 0;
    while i < b.len() {
        settings.interrupt.check()?;
        if b[i] != b'\\' {
            out.push(b[i]);
            i += 1;
        } else if b.get(i + 1) == Some(&b'\\') {
            out.push(b'\\');
            i += 2;
        } else if let Some(&[x @ b'0'..=b'3', y @ b'0'..=b'7', z @ b'0'..=b'7']) = b.get(i + 1..i + 4) {
            out.push((x - b'0') << 6 | (y - b'0') << 3 | (z - b'0'));
            i += 4;
        } else {
            return Err(Error::new(
                SqlState::INVALID_TEXT_REPRESENTATION,
                "invalid input syntax for type bytea",
            ));
        }
    }
    Ok(out)
}

fn parse_bytea(text: &str, settings: &Settings) -> Result<Vec<u8>> {
    match text.strip_prefix("\\x") {
        Some(hex) => parse_hex(hex, settings),
        None => parse_escape(text, settings),
    }
}

fn parse_uuid(text: &str) -> Result<[u8; 16]> {
    let bad = || Error::invalid_input("uuid", text);
    let inner = match text.strip_prefix('{') {
        Some(t) => t.strip_suffix('}').ok_or_else(bad)?,
        None => text,
    };
    let b = inner.as_bytes();
    let mut out = [0; 16];
    let mut i = 0;
    for (n, byte) in out.iter_mut().enumerate() {
        let hi = b.get(i).copied().and_then(hex_digit).ok_or_else(bad)?;
        let lo = b.get(i + 1).copied().and_then(hex_digit).ok_or_else(bad)?;
        *byte = hi << 4 | lo;
        i += 2;
        if n % 2 == 1 && n < 15 && b.get(i) == Some(&b'-') {
            i += 1;
        }
    }
    if i == b.len() { Ok(out) } else { Err(bad()) }
}

/// Appends the text form of a value; nothing for NULL (the caller says NULL in its own way). A large one may
/// end half written, with 57014, 53200 or 54000.
pub fn write_text(datum: &Datum, ty: &Type, settings: &Settings, out: &mut Vec<u8>) -> Result<()> {
    match datum {
        Datum::Null => {}
        Datum::Bool(b) => out.push(if *b { b't' } else { b'f' }),
        Datum::Int2(v) => write_int(*v as i64, out),
        Datum::Int4(v) => write_int(*v as i64, out),
        Datum::Int8(v) => write_int(*v, out),
        Datum::Float4(v) => write_f32(*v, settings.extra_float_digits, out),
        Datum::Float8(v) => write_f64(*v, settings.extra_float_digits, out),
        Datum::Numeric(n) => n.write(out),
        Datum::Text(s) if matches!(ty, Type::InternalChar) => {
            out.extend_from_slice(internal_char::shown(s).as_bytes())
        }
        Datum::Omitted => out.extend_from_slice(b"..."),
        Datum::Text(s) | Datum::Bpchar(s) | Datum::Citext(s) | Datum::Json(s) => {
            out.extend_from_slice(s.as_bytes())
        }
        Datum::Jsonb(value) => out.extend_from_slice(value.as_bytes()),
        Datum::Bytes(b) => {
            let hex = settings.bytea_output == ByteaOutput::Hex;
            out.extend_from_slice(if hex { b"\\x" } else { b"" });
            for piece in b.chunks(STEP_BYTES) {
                reserve(out, 4 * piece.len(), settings)?;
                if hex { write_hex(piece, out) } else { write_escape(piece, out) }
            }
        }
        Datum::Date(d) => format::write_date(*d, settings, out),
        Datum::Time(t) => format::write_time(*t, out),
        Datum::Timestamp(t) => format::write_timestamp(*t, settings, out),
        Datum::Timestamptz(t) => format::write_timestamptz(*t, settings, out),
        Datum::Interval(v) => format::write_interval(v, settings, out),
        Datum::Uuid(u) => write_uuid(u, out),
        Datum::Oid(v) if ty.is_reg() => out.extend_from_slice(settings.catalog.name(*ty, *v).as_bytes()),
        Datum::Oid(v) => write_int(*v as i64, out),
        Datum::Timetz(t, east) => {
            format::write_time(*t, out);
            format::write_offset(*east, out);
        }
        Datum::Inet(v) => out.extend_from_slice(v.to_string().as_bytes()),
        Datum::Enum(ty, order) => settings.catalog.write_label(*ty, *order, out)?,
        Datum::Record(r) => r.write(settings, out)?,
        Datum::Bits(s) => out.extend_from_slice(s.as_bytes()),
        Datum::Packed(kind, bytes) => kind.write(bytes, settings, out)?,
        Datum::Ranges(r) => r.write(settings, out)?,
        Datum::Array(a) if matches!(ty, Type::Int2Vector | Type::OidVector) => {
            for (i, item) in a.items.iter().enumerate() {
                reserve(out, 16, settings)?;
                out.extend((i > 0).then_some(b' '));
                write_text(item, &a.element, settings, out)?;
            }
        }
        Datum::Array(a) => array::text::write(a, settings, out)?,
    }
    Ok(())
}

/// The text form as a string; empty for NULL. Fails as [`write_text`] does.
pub fn try_to_text(datum: &Datum, ty: &Type, settings: &Settings) -> Result<String> {
    let mut out = Vec::new();
    write_text(datum, ty, settings, &mut out)?;
    String::from_utf8(out).map_err(|_| Error::internal("a text form is no UTF-8"))
}

/// The text form for a message: `...` stands for a large value that cannot be written now.
pub fn to_text(datum: &Datum, ty: &Type, settings: &Settings) -> String {
    try_to_text(datum, ty, settings).unwrap_or_else(|_| "...".to_owned())
}

/// Takes a part of a row or a range, up to one of `ends` outside of quotes or to the end of the text. `None`: it is left out.
pub(crate) fn read_quoted<'a>(
    rest: &mut &str,
    ends: &[char],
    settings: &'a Settings,
) -> Result<Option<Text<'a>>> {
    if rest.starts_with(ends) {
        return Ok(None);
    }
    let (mut chars, mut quoted, mut out) = (rest.chars(), false, Text::new(settings));
    while quoted || !chars.as_str().starts_with(ends) {
        match chars.next() {
            None => break,
            Some('"') if !(quoted && chars.as_str().starts_with('"')) => quoted = !quoted,
            Some('"' | '\\') => chars.next().map_or(Ok(()), |c| out.push_char(c))?,
            Some(c) => out.push_char(c)?,
        }
    }
    *rest = chars.as_str();
    Ok(Some(out))
}

/// Appends a part of an array (`{},`), a row (`(),`) or a range, in quotes where it needs them among this punctuation.
pub(crate) fn write_quoted(
    text: &[u8],
    punctuation: &[u8],
    settings: &Settings,
    out: &mut Vec<u8>,
) -> Result<()> {
    let in_array = punctuation[0] == b'{';
    let special = |b: &u8| is_space(*b as char) || matches!(b, b'"' | b'\\') || punctuation.contains(b);
    let mut quote = text.is_empty() || (in_array && text.eq_ignore_ascii_case(b"null"));
    for piece in text.chunks(STEP_BYTES) {
        reserve(out, piece.len(), settings)?;
        quote = quote || piece.iter().any(special);
    }
    out.extend(quote.then_some(b'"'));
    for piece in text.chunks(STEP_BYTES) {
        reserve(out, 2 * piece.len() + 2, settings)?;
        for &b in piece {
            if matches!(b, b'"' | b'\\') {
                out.push(if in_array { b'\\' } else { b });
            }
            out.push(b);
        }
    }
    out.extend(quote.then_some(b'"'));
    Ok(())
}

fn write_int(v: i64, out: &mut Vec<u8>) {
    let mut buf = [0u8; 20];
    let mut at = buf.len();
    let mut n = v.unsigned_abs();
    loop {
        at -= 1;
        buf[at] = b'0' + (n % 10) as u8;
        n /= 10;
        if n == 0 {
            break;
        }
    }
    if v < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&buf[at..]);
}

/// Appends hexadecimal digits, lower case.
pub(crate) fn write_hex(b: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    out.reserve(b.len() * 2);
    for x in b {
        out.push(DIGITS[(x >> 4) as usize]);
        out.push(DIGITS[(x & 15) as usize]);
    }
}

/// Appends the escape form of bytes.
pub(crate) fn write_escape(b: &[u8], out: &mut Vec<u8>) {
    for &x in b {
        match x {
            b'\\' => out.extend_from_slice(b"\\\\"),
            0x20..=0x7e => out.push(x),
            _ => out.extend_from_slice(&[b'\\', b'0' + (x >> 6), b'0' + (x >> 3 & 7), b'0' + (x & 7)]),
        }
    }
}

/// Appends a uuid.
pub(crate) fn write_uuid(u: &[u8; 16], out: &mut Vec<u8>) {
    for (i, part) in [&u[..4], &u[4..6], &u[6..8], &u[8..10], &u[10..]].into_iter().enumerate() {
        if i > 0 {
            out.push(b'-');
        }
        write_hex(part, out);
    }
}

/// Digits and exponent of `d.ddde±x`, printed as PostgreSQL does: fixed for exponents from -4 up to below `fixed_max`.
fn write_shortest(text: &str, fixed_max: i32, out: &mut Vec<u8>) {
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(m) => ("-", m),
        None => ("", mantissa),
    };
    let digits: Vec<u8> = mantissa.bytes().filter(u8::is_ascii_digit).collect();
    out.extend_from_slice(sign.as_bytes());
    if (-4..fixed_max).contains(&exponent) {
        if exponent < 0 {
            out.extend_from_slice(b"0.");
            out.resize(out.len() + (-exponent - 1) as usize, b'0');
            out.extend_from_slice(&digits);
        } else {
            let whole = exponent as usize + 1;
            if digits.len() <= whole {
                out.extend_from_slice(&digits);
                out.resize(out.len() + whole - digits.len(), b'0');
            } else {
                out.extend_from_slice(&digits[..whole]);
                out.push(b'.');
                out.extend_from_slice(&digits[whole..]);
            }
        }
    } else {
        out.push(digits[0]);
        if digits.len() > 1 {
            out.push(b'.');
            out.extend_from_slice(&digits[1..]);
        }
        out.push(b'e');
        out.push(if exponent < 0 { b'-' } else { b'+' });
        format::put_padded(exponent.unsigned_abs() as i64, 2, out);
    }
}

fn write_special(v: f64, out: &mut Vec<u8>) -> bool {
    if v.is_nan() {
        out.extend_from_slice(b"NaN");
    } else if v.is_infinite() {
        out.extend_from_slice(if v > 0.0 { b"Infinity" } else { b"-Infinity" });
    } else {
        return false;
    }
    true
}

/// `%.<digits>g`
fn write_general(v: f64, digits: i32, out: &mut Vec<u8>) {
    let digits = digits.max(1) as usize;
    let text = format!("{v:.*e}", digits - 1);
    let (m, e) = text.split_once('e').unwrap_or((&text, "0"));
    let m = if m.contains('.') { m.trim_end_matches('0').trim_end_matches('.') } else { m };
    write_shortest(&format!("{m}e{e}"), digits as i32, out);
}

/// The fewest digits that are nearer to this float than to any other. Rust's own may lie just half-way to the next.
fn shortest<F: Copy + PartialEq + Into<f64> + std::fmt::LowerExp + std::str::FromStr>(v: F) -> String {
    let text = format!("{v:e}");
    // Only there is the half-way point an integer that can end in zeros.
    if !(if size_of::<F>() == 4 { 1e7 } else { 1e15 }..1e40).contains(&v.into().abs()) {
        return text;
    }
    let is_inside = |text: &str| {
        let (mantissa, exponent) = text.split_once('e')?;
        let scale = mantissa.split_once('.').map_or(0, |m| m.1.len() as i32) + 20;
        let (digits, exponent) = (
            mantissa.replace('.', "").parse::<i128>().ok()? * 10_i128.pow(20),
            exponent.parse::<i32>().ok()? - scale,
        );
        Some([-1, 1].iter().all(|step| format!("{}e{exponent}", digits + step).parse().ok() == Some(v)))
    };
    let mut candidates = [text.clone()].into_iter().chain((1..17).map(|places| format!("{v:.places$e}")));
    candidates.find(|text| is_inside(text) == Some(true)).unwrap_or(text)
}

/// Appends a double.
pub(crate) fn write_f64(v: f64, extra_digits: i32, out: &mut Vec<u8>) {
    if write_special(v, out) {
    } else if extra_digits <= 0 {
        write_general(v, 15 + extra_digits, out);
    } else {
        write_shortest(&shortest(v), 15, out);
    }
}

pub(crate) fn write_f32(v: f32, extra_digits: i32, out: &mut Vec<u8>) {
    if write_special(v as f64, out) {
    } else if extra_digits <= 0 {
        write_general(v as f64, 6 + extra_digits, out);
    } else {
        write_shortest(&shortest(v), 6, out);
    }
}
