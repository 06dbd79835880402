//! Conversions between types: which exist and where they happen by themselves (`pg_cast`), what they do, and which
//! one type the branches of a UNION or CASE get.
//!
//! Any type converts to text on assignment and from text explicitly, through its text form.

use crate::containers::array::Items;
use crate::containers::json::Kind;
use crate::datum::{DATE_INFINITY, DATE_NEG_INFINITY};
use crate::error::{Error, Result, SqlState};
use crate::scalars::datetime::{self, DAY_MICROS, parse_interval::cut_interval, round_micros, round_stamp};
use crate::scalars::internal_char;
use crate::text::{NAME_BYTES_MAX, parse_text, try_to_text};
use crate::work::admit;
use crate::{Category, Datum, Interval, Numeric, Settings, Type};

/// Where a conversion may happen by itself (`pg_cast.castcontext`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CastKind {
    /// Anywhere.
    Implicit,
    /// When a value is assigned to a column, and explicitly.
    Assignment,
    /// Only by `CAST` or `::`.
    Explicit,
}

/// Why a value is converted: what happens to strings that are too long depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CastContext {
    /// By resolution of operators and functions.
    Implicit,
    /// Into a column.
    Assignment,
    /// `CAST(x AS t)` or `x::t`.
    Explicit,
}

fn number_rank(t: Type) -> Option<u8> {
    Some(match t {
        Type::Int2 => 0,
        Type::Int4 => 1,
        Type::Int8 => 2,
        Type::Numeric(_) => 3,
        Type::Float4 => 4,
        Type::Float8 => 5,
        _ => return None,
    })
}

/// May values of `from` become `to`, and where? Modifiers are not looked at; a type to itself is implicit. `None`:
/// there is no conversion.
pub fn cast_kind(from: &Type, to: &Type) -> Option<CastKind> {
    use CastKind::*;
    use Type::*;
    let (from, to) = (from.base(), to.base());
    if from == to || from == Unknown {
        return Some(Implicit);
    }
    if let (Some(a), Some(b)) = (number_rank(from), number_rank(to)) {
        return Some(if a < b { Implicit } else { Assignment });
    }
    let is_oid = |t: Type| t == Oid || t.is_reg();
    Some(match (from, to) {
        (a, Array(_) | UserArray(_)) if a.element().is_some() => {
            return cast_kind(&a.element()?, &to.element()?);
        }
        (Bit(_), Varbit(_)) | (Varbit(_), Bit(_)) => Implicit,
        (Bit(_), Int4 | Int8) | (Int4 | Int8, Bit(_)) => Explicit,
        _ if let Some((kind, _)) = crate::scalars::packed::conversion(from, to) => kind,
        (Record, Composite(_)) | (Composite(_), Record) => Implicit,
        (Range(_), Multirange(_)) if from.range_family() == to.range_family() => Explicit,
        (Citext, Text | Varchar(_)) | (Cidr, Inet) | (Time(_), Timetz(_)) => Implicit,
        (Json, Jsonb) | (Jsonb, Json) | (Inet, Cidr) | (Timetz(_), Time(_)) | (Timestamptz(_), Timetz(_)) => {
            Assignment
        }
        (Jsonb, b) if b == Bool || number_rank(b).is_some() => Explicit,
        (Text | Varchar(_) | Char(_), Text | Varchar(_) | Char(_)) => Implicit,
        (Name, Text) => Implicit,
        (Name, Varchar(_) | Char(_)) => Assignment,
        (Text | Varchar(_) | Char(_), Name) => Implicit,
        (InternalChar, Text) => Implicit,
        (InternalChar, Varchar(_) | Char(_)) => Assignment,
        (Text | Varchar(_) | Char(_), InternalChar) => Assignment,
        (InternalChar, Int4) | (Int4, InternalChar) => Explicit,
        (Int4, Bool) | (Bool, Int4) => Explicit,
        (Int2 | Int4 | Int8, Bytea) | (Bytea, Int2 | Int4 | Int8) => Explicit,
        (Date, Timestamp(_) | Timestamptz(_)) | (Timestamp(_), Timestamptz(_)) => Implicit,
        (Timestamp(_) | Timestamptz(_), Date | Time(_)) | (Timestamptz(_), Timestamp(_)) => Assignment,
        (Time(_), Interval(_)) => Implicit,
        (Interval(_), Time(_)) => Assignment,
        (a, b) if is_oid(a) && is_oid(b) => Implicit,
        (Int2 | Int4 | Int8, b) if is_oid(b) => Implicit,
        (a, Int4 | Int8) if is_oid(a) => Assignment,
        (Text | Varchar(_), Regclass) => Implicit,
        (_, Void | Unknown) => return None,
        (_, Text | Varchar(_) | Char(_) | Name | Citext) => Assignment,
        (Text | Varchar(_) | Char(_) | Name | Citext, _) => Explicit,
        _ => return None,
    })
}

/// May values of `from` become `to` in this context?
pub fn can_cast(from: &Type, to: &Type, context: CastContext) -> bool {
    match cast_kind(from, to) {
        None => false,
        Some(CastKind::Implicit) => true,
        Some(CastKind::Assignment) => context != CastContext::Implicit,
        Some(CastKind::Explicit) => context == CastContext::Explicit,
    }
}

/// Is it a cast that nodes of cluster version 3 lack? Those are between integers and `bytea`, between
/// geometric types, and between arrays of these.
pub fn is_recent(from: &Type, to: &Type) -> bool {
    let [from, to] = [from, to].map(|ty| ty.element().unwrap_or(*ty));
    from == Type::Bytea && to.is_integer()
        || from.is_integer() && to == Type::Bytea
        || from != to && [from, to].iter().all(|ty| ty.category() == Category::Geometric)
}

/// Does the cast always give the same result, whatever the settings? Then it may be folded and used in an index.
pub fn is_immutable(from: &Type, to: &Type) -> bool {
    let zoned = |t: Type| matches!(t.element().unwrap_or(t), Type::Timestamptz(_) | Type::Timetz(_));
    if from.same_base(*to) {
        return true;
    }
    // Reading and writing of dates look at the settings; so does anything between timestamptz and local time.
    let by_text = from.is_string() || to.is_string() || *from == Type::Unknown;
    let is_date = |t: &Type| {
        let t = t.element().unwrap_or(*t);
        matches!(t.category(), Category::DateTime | Category::Enum | Category::Range | Category::Composite)
            || t.is_reg()
    };
    let looks_at_settings = zoned(*from) || zoned(*to) || (by_text && (is_date(from) || is_date(to)));
    !looks_at_settings
}

/// Cuts a name to 63 bytes, at a character.
pub(crate) fn truncate_name(s: &str) -> &str {
    let mut end = s.len().min(NAME_BYTES_MAX);
    while !s.is_char_boundary(end) {
        end -= 1;
    }
    &s[..end]
}

/// Fits a string into `varchar(n)` or `char(n)`: the excess is cut off by an explicit cast, and otherwise only when
/// it is blanks (22001).
pub(crate) fn fit_string(s: &str, ty: &Type, context: CastContext) -> Result<Datum> {
    let limit = match ty {
        Type::Varchar(Some(n)) | Type::Char(Some(n)) => *n as usize,
        Type::Char(None) => return Ok(Datum::Bpchar(s.into())),
        Type::Citext => {
            return crate::text::check_input_length(ty, s.len()).map(|()| Datum::Citext(s.into()));
        }
        _ => return Ok(Datum::Text(s.into())),
    };
    // Most strings have fewer bytes than the limit has characters.
    let (cut, chars) = match s.char_indices().nth(limit).filter(|_| s.len() > limit) {
        Some((at, _)) => {
            if context != CastContext::Explicit && s[at..].bytes().any(|b| b != b' ') {
                return Err(Error::new(
                    SqlState::STRING_DATA_RIGHT_TRUNCATION,
                    format!("value too long for type {}", ty.sql_name()),
                ));
            }
            (&s[..at], limit)
        }
        None => (s, if matches!(ty, Type::Char(_)) { s.chars().count() } else { 0 }),
    };
    Ok(match ty {
        Type::Char(_) if chars < limit => {
            let mut padded = String::with_capacity(cut.len() + limit - chars);
            padded.push_str(cut);
            padded.push_str(&" ".repeat(limit - chars));
            Datum::Bpchar(padded.into())
        }
        Type::Char(_) => Datum::Bpchar(cut.into()),
        _ => Datum::Text(cut.into()),
    })
}

fn float_to_int(v: f64, min: f64, end: f64, name: &str) -> Result<i64> {
    let r = v.round_ties_even();
    if r.is_nan() || r < min || r >= end { Err(Error::out_of_range(name)) } else { Ok(r as i64) }
}

fn narrow<T: TryFrom<i64>>(v: i64, name: &str) -> Result<T> {
    T::try_from(v).map_err(|_| Error::out_of_range(name))
}

/// The bounds and name of an integer type.
fn int_bounds(to: Type) -> Option<(f64, f64, &'static str)> {
    Some(match to {
        Type::Int2 => (-32_768.0, 32_768.0, "smallint"),
        Type::Int4 => (-2_147_483_648.0, 2_147_483_648.0, "integer"),
        Type::Int8 => (-9_223_372_036_854_775_808.0, 9_223_372_036_854_775_808.0, "bigint"),
        _ => return None,
    })
}

fn make_int(v: i64, to: Type) -> Result<Datum> {
    Ok(match to {
        Type::Int2 => Datum::Int2(narrow(v, "smallint")?),
        Type::Int4 => Datum::Int4(narrow(v, "integer")?),
        _ => Datum::Int8(v),
    })
}

/// Reads two's complement, highest byte first. Missing bytes are leading zeros.
fn int_from_bytes(bytes: &[u8], to: Type) -> Result<Datum> {
    let bits = || crate::scalars::packed::number(bytes);
    match (to, bytes.len()) {
        (Type::Int2, ..=2) => Ok(Datum::Int2(bits() as i16)),
        (Type::Int4, ..=4) => Ok(Datum::Int4(bits() as i32)),
        (Type::Int8, ..=8) => Ok(Datum::Int8(bits() as i64)),
        _ => Err(Error::out_of_range(&to.sql_name())),
    }
}

fn to_f32(v: f64) -> Result<f32> {
    let r = v as f32;
    if r.is_infinite() && v.is_finite() {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
    }
    if r == 0.0 && v != 0.0 {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: underflow"));
    }
    Ok(r)
}

pub(crate) fn cast_number(datum: &Datum, to: Type) -> Result<Option<Datum>> {
    let int = int_bounds(to);
    Ok(Some(match (datum, to) {
        (Datum::Numeric(n), Type::Numeric(m)) => Datum::Numeric(with_modifier(n.clone(), m)?),
        (Datum::Numeric(n), Type::Float8) => {
            let v = n.to_f64();
            if n.is_finite() && (v.is_infinite() || (v == 0.0 && !n.is_zero())) {
                return Err(Error::new(
                    SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                    format!("\"{n}\" is out of range for type double precision"),
                ));
            }
            Datum::Float8(v)
        }
        (Datum::Numeric(n), Type::Float4) => Datum::Float4(if n.is_finite() {
            let v: f32 = n.to_string().parse().unwrap_or(f32::NAN);
            if v.is_infinite() || (v == 0.0 && !n.is_zero()) {
                return Err(Error::new(
                    SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                    format!("\"{n}\" is out of range for type real"),
                ));
            }
            v
        } else {
            n.to_f64() as f32
        }),
        (Datum::Numeric(n), _) if int.is_some() => {
            let name = int.map_or("", |i| i.2);
            if n.is_nan() {
                return Err(Error::unsupported_value(format!("cannot convert NaN to {name}")));
            }
            if !n.is_finite() {
                return Err(Error::unsupported_value(format!("cannot convert infinity to {name}")));
            }
            make_int(n.to_i64().ok_or_else(|| Error::out_of_range(name))?, to)?
        }
        (Datum::Float4(v), Type::Float8) => Datum::Float8(*v as f64),
        (Datum::Float8(v), Type::Float4) => Datum::Float4(to_f32(*v)?),
        (Datum::Float4(v), Type::Numeric(m)) => Datum::Numeric(with_modifier(Numeric::from_f32(*v), m)?),
        (Datum::Float8(v), Type::Numeric(m)) => Datum::Numeric(with_modifier(Numeric::from_f64(*v), m)?),
        (Datum::Float4(_) | Datum::Float8(_), _) => match (datum.as_f64(), int) {
            (Some(v), Some((min, end, name))) => make_int(float_to_int(v, min, end, name)?, to)?,
            _ => return Ok(None),
        },
        (Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_), _) => {
            let Some(v) = datum.as_i64() else { return Ok(None) };
            match to {
                Type::Int2 | Type::Int4 | Type::Int8 => make_int(v, to)?,
                Type::Float4 => Datum::Float4(v as f32),
                Type::Float8 => Datum::Float8(v as f64),
                Type::Numeric(m) => Datum::Numeric(with_modifier(v.into(), m)?),
                Type::Oid | reg_types!() => match datum {
                    Datum::Int8(v) => Datum::Oid(u32::try_from(*v).map_err(|_| Error::out_of_range("OID"))?),
                    _ => Datum::Oid(v as u32),
                },
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    }))
}

fn with_modifier(n: Numeric, m: Option<(u16, i16)>) -> Result<Numeric> {
    match m {
        Some((p, s)) => n.apply_typmod(p, s),
        None => Ok(n),
    }
}

/// Converts a value, modifier of `to` included. NULL stays NULL. 42846 when there is no conversion at all; whether
/// one may happen in this context is for the binder to ask ([`can_cast`]).
pub fn cast(
    datum: Datum,
    from: &Type,
    to: &Type,
    context: CastContext,
    settings: &Settings,
) -> Result<Datum> {
    if from.has_domain() || to.has_domain() {
        let from = settings.catalog.plain(*from)?;
        return crate::catalog::to_domain(*to, settings, |to| cast(datum, &from, to, context, settings));
    }
    if datum.is_null() {
        return Ok(datum);
    }
    if from == to && !matches!(to, Type::Unknown) {
        return Ok(datum);
    }
    if let Some(d) = cast_number(&datum, *to)? {
        return Ok(d);
    }
    // Text forms of large values take long.
    settings.interrupt.check()?;
    let padding = if let Type::Char(Some(n)) = to { *n as usize } else { 0 };
    admit(datum.extent() + 2 * padding, settings)?;
    let zone = &settings.time_zone;
    Ok(match (&datum, *to) {
        (Datum::Text(s), Type::Int4) if *from == Type::InternalChar => {
            Datum::Int4(internal_char::to_byte(s).cast_signed().into())
        }
        (Datum::Text(s), _) if *from == Type::InternalChar => {
            return cast(Datum::text(internal_char::shown(s)), &Type::Text, to, context, settings);
        }
        (Datum::Citext(s), _) => return cast(Datum::Text(s.clone()), &Type::Text, to, context, settings),
        (Datum::Bits(s), Type::Bit(_) | Type::Varbit(_)) => crate::scalars::bits::fit(s, *to, context)?,
        (Datum::Text(s) | Datum::Bpchar(s), Type::Bit(Some(_)) | Type::Varbit(Some(_))) => {
            cast(parse_text(&to.base(), s, settings)?, &to.base(), to, context, settings)?
        }
        (Datum::Bits(s), Type::Int4 | Type::Int8) => crate::scalars::bits::to_integer(s, *to)?,
        (_, Type::Bit(n)) if let Some(v) = datum.as_i64() => {
            crate::scalars::bits::from_integer(v, n.unwrap_or(1))
        }
        _ if let Some((_, convert)) = crate::scalars::packed::conversion(*from, *to) => {
            convert(&datum, *to, settings)?
        }
        (Datum::Record(_), Type::Record) => datum,
        (Datum::Record(r), Type::Composite(_)) if r.ty() != *to => r.cast(*to, context, settings)?,
        (Datum::Ranges(r), Type::Multirange(_)) if r.ty.range_family() == to.range_family() => {
            crate::containers::range::of(*to, r.spans.clone())
        }
        (Datum::Json(s), Type::Jsonb) => parse_text(to, s, settings)?,
        (Datum::Jsonb(s), Type::Json) => Datum::Json((**s).into()),
        (Datum::Jsonb(s), t) if t == Type::Bool || number_rank(t).is_some() => {
            match (Kind::of(s), t == Type::Bool) {
                (Kind::Null, _) => Datum::Null,
                (Kind::Boolean, true) => Datum::Bool(&**s == "true"),
                (Kind::Number, false) => {
                    cast(Numeric::parse(s)?.into(), &Type::Numeric(None), to, context, settings)?
                }
                (kind, _) => {
                    return Err(Error::invalid_parameter(format!(
                        "cannot cast jsonb {} to type {to}",
                        kind.name()
                    )));
                }
            }
        }
        (Datum::Inet(v), Type::Inet) => Datum::Inet(v.with(v.bits(), v.prefix)),
        (Datum::Inet(v), Type::Cidr) => Datum::Inet(v.network()),
        (Datum::Inet(v), Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Citext) => {
            fit_string(&format!("{}/{}", v.host(), v.prefix), to, context)?
        }
        (Datum::Timetz(t, _), Type::Time(p)) => Datum::Time(round_micros(*t, p)),
        (Datum::Timetz(t, east), Type::Timetz(p)) => Datum::Timetz(round_micros(*t, p), *east),
        (Datum::Time(_), Type::Timetz(_)) => parse_text(to, &try_to_text(&datum, from, settings)?, settings)?,
        (Datum::Timestamptz(t), Type::Timetz(_)) if datetime::is_infinite(*t) => Datum::Null,
        (Datum::Timestamptz(t), Type::Timetz(p)) => Datum::Timetz(
            round_micros(datetime::to_local(zone, *t)?.rem_euclid(DAY_MICROS), p),
            zone.offset_at(*t),
        ),
        (Datum::Text(s), Type::Varchar(_) | Type::Char(_)) => {
            let fits = matches!(to, Type::Varchar(None));
            return if fits { Ok(datum) } else { fit_string(s, to, context) };
        }
        (Datum::Text(_), Type::Text | Type::Unknown) => datum,
        (Datum::Text(s), Type::Name) => {
            if s.len() <= NAME_BYTES_MAX {
                datum
            } else {
                Datum::text(truncate_name(s))
            }
        }
        (Datum::Text(s), _) => return parse_text(to, s, settings),
        (Datum::Bpchar(s), Type::Char(_)) => {
            if *to == Type::Char(None) {
                datum
            } else {
                return fit_string(s, to, context);
            }
        }
        // Blanks at the end mean nothing in char(n) and are lost on the way to other types.
        (Datum::Bpchar(s), Type::Text | Type::Varchar(_) | Type::Name) => {
            let text = s.trim_end_matches(' ');
            match to {
                Type::Name => Datum::text(truncate_name(text)),
                _ => return fit_string(text, to, context),
            }
        }
        (Datum::Bpchar(s), Type::Bytea) => return parse_text(to, s, settings),
        (Datum::Bpchar(s), _) => return parse_text(to, s.trim_end_matches(' '), settings),
        (Datum::Int2(v), Type::Bytea) => Datum::bytes(v.to_be_bytes()),
        (Datum::Int4(v), Type::Bytea) => Datum::bytes(v.to_be_bytes()),
        (Datum::Int8(v), Type::Bytea) => Datum::bytes(v.to_be_bytes()),
        (Datum::Bytes(bytes), Type::Int2 | Type::Int4 | Type::Int8) => int_from_bytes(bytes, *to)?,
        (Datum::Bool(b), Type::Int4) => Datum::Int4(*b as i32),
        (Datum::Int4(v), Type::Bool) => Datum::Bool(*v != 0),
        (Datum::Int4(v), Type::InternalChar) => {
            let b = i8::try_from(*v).map_err(|_| Error::out_of_range("\"char\""))? as u8;
            internal_char::from_byte(b)
        }
        (Datum::Oid(_), Type::Oid | reg_types!()) => datum,
        (Datum::Oid(v), Type::Int4) => Datum::Int4(*v as i32),
        (Datum::Oid(v), Type::Int8) => Datum::Int8(*v as i64),
        (Datum::Bool(b), Type::Citext | Type::Text | Type::Varchar(_) | Type::Char(_)) => {
            return fit_string(if *b { "true" } else { "false" }, to, context);
        }
        (Datum::Date(_), Type::Date) => datum,
        (Datum::Time(t), Type::Time(p)) => Datum::Time(round_micros(*t, p)),
        (Datum::Timestamp(t), Type::Timestamp(p)) => Datum::Timestamp(round_stamp(*t, p)?),
        (Datum::Timestamptz(t), Type::Timestamptz(p)) => Datum::Timestamptz(round_stamp(*t, p)?),
        (Datum::Interval(v), Type::Interval(m)) => Datum::Interval(cut_interval(v, m)),
        (Datum::Date(d), Type::Timestamp(_)) => Datum::Timestamp(datetime::date_to_timestamp(*d)?),
        (Datum::Date(d), Type::Timestamptz(_)) => {
            Datum::Timestamptz(datetime::from_local(zone, datetime::date_to_timestamp(*d)?)?)
        }
        (Datum::Timestamp(t), Type::Date) => Datum::Date(datetime::timestamp_to_date(*t)),
        (Datum::Timestamp(t), Type::Timestamptz(p)) => {
            Datum::Timestamptz(round_stamp(datetime::from_local(zone, *t)?, p)?)
        }
        (Datum::Timestamptz(t), Type::Timestamp(p)) => {
            Datum::Timestamp(round_stamp(datetime::to_local(zone, *t)?, p)?)
        }
        (Datum::Timestamptz(t), Type::Date) => {
            Datum::Date(datetime::timestamp_to_date(datetime::to_local(zone, *t)?))
        }
        (Datum::Timestamp(t) | Datum::Timestamptz(t), Type::Time(_)) if datetime::is_infinite(*t) => {
            Datum::Null
        }
        (Datum::Timestamp(t), Type::Time(p)) => Datum::Time(round_micros(t.rem_euclid(DAY_MICROS), p)),
        (Datum::Timestamptz(t), Type::Time(p)) => {
            Datum::Time(round_micros(datetime::to_local(zone, *t)?.rem_euclid(DAY_MICROS), p))
        }
        (Datum::Time(t), Type::Interval(m)) => {
            Datum::Interval(cut_interval(&Interval { months: 0, days: 0, micros: *t }, m))
        }
        (Datum::Interval(v), Type::Time(_)) if !v.is_finite() => {
            let message = "cannot convert infinite interval to time";
            return Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, message));
        }
        (Datum::Interval(v), Type::Time(p)) => Datum::Time(round_micros(v.micros.rem_euclid(DAY_MICROS), p)),
        (Datum::Array(a), t) if let Some(element) = &t.element() => {
            if a.element == *element {
                return Ok(datum);
            }
            let items = a.items.iter().map(|i| cast(i.clone(), &a.element, element, context, settings));
            Items::of(items, settings)?.shaped(*element, a.dimensions().to_vec())?
        }
        (_, Type::Citext | Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Name) => {
            let text = try_to_text(&datum, from, settings)?;
            admit(text.len(), settings)?;
            match to {
                Type::Name => Datum::text(truncate_name(&text)),
                _ => return fit_string(&text, to, context),
            }
        }
        _ if datum.natural_type() == *to => datum,
        _ => return Err(cannot_cast(from, to)),
    })
}

/// 42846: there is no conversion between the two.
#[cold]
pub fn cannot_cast(from: &Type, to: &Type) -> Error {
    Error::new(
        SqlState::CANNOT_COERCE,
        format!("cannot cast type {} to {}", from.base_sql_name(), to.base_sql_name()),
    )
}

impl Error {
    /// 0A000 with a message in full.
    #[cold]
    fn unsupported_value(message: String) -> Error {
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
    }
}

/// The infinities of dates become those of timestamps.
const _: () = assert!(DATE_INFINITY == i32::MAX && DATE_NEG_INFINITY == i32::MIN);

/// The one type of the branches of UNION, CASE, COALESCE, VALUES, GREATEST, IN, ARRAY (PostgreSQL's rules by category
/// and preference). All unknown: text. A modifier survives when all have the same. `what` names the construct for the
/// message (42804), such as `CASE`.
pub fn common_type(types: &[Type], what: &str) -> Result<Type> {
    common_type_with(types, what, &|_, _| false)
}

/// [`common_type`] where users have defined implicit casts, from the first type to the second.
pub fn common_type_with(types: &[Type], what: &str, is_defined: &dyn Fn(Type, Type) -> bool) -> Result<Type> {
    let converts = |from, to| can_cast(&from, &to, CastContext::Implicit) || is_defined(from, to);
    let Some(&first) = types.first() else { return Ok(Type::Text) };
    if first != Type::Unknown && types.iter().all(|t| *t == first) {
        return Ok(first);
    }
    let mut chosen: Option<Type> = None;
    for &t in types {
        let t = t.base();
        if t == Type::Unknown {
            continue;
        }
        match chosen {
            None => chosen = Some(t),
            Some(c) if c == t => {}
            Some(c) if c.is_row() && t.is_row() && !is_defined(c, t) && !is_defined(t, c) => {
                chosen = Some(c.max(t))
            }
            Some(c) if c.category() != t.category() => {
                return Err(Error::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!("{what} types {} and {} cannot be matched", c.base_sql_name(), t.base_sql_name()),
                ));
            }
            Some(c) => {
                if !c.is_preferred() && converts(c, t) && !converts(t, c) {
                    chosen = Some(t);
                }
            }
        }
    }
    let Some(chosen) = chosen else { return Ok(Type::Text) };
    for t in types {
        if !converts(*t, chosen) {
            return Err(Error::new(
                SqlState::CANNOT_COERCE,
                format!("{what} could not convert type {} to {}", t.base_sql_name(), chosen.base_sql_name()),
            ));
        }
    }
    // One modifier for all that are not plain literals: it is kept.
    let mut typed = types.iter().filter(|t| **t != Type::Unknown);
    Ok(match typed.next() {
        Some(t)
            if t.base() == chosen && typed.all(|u| u == t) && types.iter().all(|t| *t != Type::Unknown) =>
        {
            *t
        }
        _ => chosen,
    })
}
