//! Bytes as text and back, sizes in bytes, and `hashtext`.

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD};

use super::args::*;
use super::registry::*;
use crate::text::{parse_escape, parse_hex, write_escape, write_hex};
use crate::{CastContext, Datum, Error, EvalContext, Numeric, Result, SqlState, Type};

type Ctx<'a> = EvalContext<'a>;

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

fn encode(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let write: fn(&[u8], &mut Vec<u8>) = match short_text(&a[1])?.to_ascii_lowercase().as_str() {
        "hex" => write_hex,
        "base64" => write_base64,
        // Only zero, high bytes and the backslash are escaped here.
        "escape" => |b, out| {
            for &x in b {
                if x == 0 || x >= 0x80 || x == b'\\' { write_escape(&[x], out) } else { out.push(x) }
            }
        },
        other => return Err(Error::invalid_parameter(format!("unrecognized encoding: \"{other}\""))),
    };
    let (mut out, mut line) = (Text::new(c.settings), Vec::new());
    for piece in bytes(&a[0])?.chunks(LINE_BYTES) {
        line.clear();
        write(piece, &mut line);
        out.push(&String::from_utf8_lossy(&line))?;
    }
    out.finish()
}

/// Bytes that one line of base64 stands for.
const LINE_BYTES: usize = 57;

fn write_base64(line: &[u8], out: &mut Vec<u8>) {
    let mut symbols = [0; LINE_BYTES / 3 * 4];
    let written = BASE64.encode_slice(line, &mut symbols).expect("a line fits");
    out.extend_from_slice(&symbols[..written]);
    out.extend((line.len() == LINE_BYTES).then_some(b'\n'));
}

/// The symbols are checked here, for PostgreSQL's errors. They are decoded in pieces, to spare a copy.
fn parse_base64(text: &str, ctx: &Ctx<'_>) -> Result<Vec<u8>> {
    const PIECE_SYMBOLS: usize = 4 << 10;
    let (mut out, mut piece, mut is_padded) = (Vec::with_capacity(text.len() / 4 * 3), Vec::new(), false);
    let mut symbols = text.bytes().filter(|c| !c.is_ascii_whitespace()).peekable();
    while symbols.peek().is_some() {
        piece.clear();
        for c in symbols.by_ref().take(PIECE_SYMBOLS) {
            ctx.settings.interrupt.check()?;
            match c {
                b'=' if piece.len() % 4 >= 2 => is_padded = true,
                b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/' if !is_padded => {}
                _ => {
                    let why =
                        format!("invalid symbol \"{}\" found while decoding base64 sequence", c as char);
                    return Err(Error::invalid_parameter(why));
                }
            }
            piece.push(c);
        }
        BASE64.decode_vec(&piece, &mut out).map_err(|_| {
            Error::invalid_parameter("invalid base64 end sequence")
                .with_hint("Input data is missing padding, is truncated, or is otherwise corrupted.")
        })?;
    }
    Ok(out)
}

fn decode(a: &[Datum], ctx: &Ctx<'_>) -> Result<Datum> {
    let s = text(&a[0])?;
    Ok(Datum::bytes(match short_text(&a[1])?.to_ascii_lowercase().as_str() {
        "hex" => parse_hex(s, ctx.settings)?,
        "escape" => parse_escape(s, ctx.settings)?,
        "base64" => parse_base64(s, ctx)?,
        other => return Err(Error::invalid_parameter(format!("unrecognized encoding: \"{other}\""))),
    }))
}

/// Checks that an encoding is UTF-8: 0A000 for others that PostgreSQL has, 22023 for what is none.
fn convert_from(a: &[Datum], ctx: &Ctx<'_>) -> Result<Datum> {
    let (source, encoding) = (bytes(&a[0])?, crate::Encoding::named(short_text(&a[1])?)?);
    ctx.settings.memory.admit(if encoding.converts() { 3 * source.len() } else { 0 })?;
    Ok(Datum::text(encoding.decode(source)?))
}

fn convert_to(a: &[Datum], ctx: &Ctx<'_>) -> Result<Datum> {
    let (mut rest, encoding) = (text(&a[0])?, crate::Encoding::named(short_text(&a[1])?)?);
    let mut out = Vec::new();
    while !rest.is_empty() {
        let (piece, from) = (&rest[..rest.floor_char_boundary(4 << 10)], out.len());
        ctx.settings.interrupt.check()?;
        crate::work::reserve(&mut out, piece.len(), ctx.settings)?;
        out.extend_from_slice(piece.as_bytes());
        encoding.encode_tail(&mut out, from)?;
        rest = &rest[piece.len()..];
    }
    Ok(Datum::bytes(&out[..]))
}

/// Bytes from one encoding to another. SQL_ASCII stands for any, so nothing is converted from it or to it.
fn convert(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let [from, to] = [&a[1], &a[2]].map(|name| crate::Encoding::named(short_text(name)?));
    match (from?.name(), to?.name()) {
        ("SQL_ASCII", _) => convert_from(&[a[0].clone(), a[2].clone()], c).map(|_| a[0].clone()),
        (_, "SQL_ASCII") => convert_from(a, c).map(|_| a[0].clone()),
        _ => convert_to(&[convert_from(a, c)?, a[2].clone()], c),
    }
}

/// The most bytes that a character has in the encoding of this number.
fn character_bytes_max(encoding: i32) -> Option<i32> {
    match encoding {
        0 | 8..=34 => Some(1),
        35..=38 | 41 => Some(2),
        1..=3 | 5 | 40 => Some(3),
        4 | 6 | 7 | 39 => Some(4),
        _ => None,
    }
}

/// Reads a size such as `1.5 GB`. Each unit is 1,024 of the one before.
fn size_bytes(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let whole = short_text(&a[0])?;
    let invalid = || Error::invalid_parameter(format!("invalid size: \"{whole}\""));
    let size = whole.trim_matches(crate::text::is_space);
    let number = size.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let power = match &*size[number.len()..].to_ascii_lowercase() {
        "" | "b" | "bytes" => 0,
        unit => 1 + ["kb", "mb", "gb", "tb", "pb"].iter().position(|u| *u == unit).ok_or_else(invalid)?,
    };
    if number.contains(|c: char| !c.is_ascii_digit() && !c.is_ascii_whitespace() && !"+-.eE".contains(c)) {
        return Err(invalid());
    }
    let number = Numeric::parse(number)
        .map_err(|e| if e.sqlstate == SqlState::INVALID_TEXT_REPRESENTATION { invalid() } else { e })?;
    let bytes = number.mul(&Numeric::from(1i64 << (10 * power)))?;
    crate::cast(bytes.into(), &Type::Numeric(None), &Type::Int8, CastContext::Explicit, c.settings)
}

/// It equals PostgreSQL's, because applications derive the keys of advisory locks from it.
/// With a seed, the result has 64 bits.
fn hash(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    use crate::partition_hash::{lookup3, of_integer};
    let (seed, interrupt) = (a.get(1).and_then(Datum::as_i64).unwrap_or(0) as u64, &c.settings.interrupt);
    let hash = match (&a[0], a[0].as_i64()) {
        (_, Some(n)) => of_integer(n, seed, interrupt)?,
        (Datum::Uuid(bytes), _) => lookup3(bytes, seed, interrupt)?,
        (other, _) => lookup3(text(other)?.as_bytes(), seed, interrupt)?,
    };
    Ok(if a.len() > 1 { Datum::Int8(hash as i64) } else { Datum::Int4(hash as i32) })
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("hashtext", &[TEXT], I4, hash),
    sig("hashint4", &[I4], I4, hash),
    sig("hashint8", &[I8], I4, hash),
    sig("uuid_hash", &[UUID], I4, hash),
    sig("hashtextextended", &[TEXT, I8], I8, hash),
    sig("hashint4extended", &[I4, I8], I8, hash),
    sig("hashint8extended", &[I8, I8], I8, hash),
    sig("uuid_hash_extended", &[UUID, I8], I8, hash),
    sig("encode", &[BYTEA, TEXT], TEXT, encode),
    sig("decode", &[TEXT, TEXT], BYTEA, decode),
    sig("convert_from", &[BYTEA, TEXT], TEXT, convert_from),
    sig("convert_to", &[TEXT, TEXT], BYTEA, convert_to),
];

pub(super) const RECENT: &[Sig] = &[
    sig("convert", &[BYTEA, TEXT, TEXT], BYTEA, convert).stable(),
    sig("length", &[BYTEA, TEXT], I4, |a, c| {
        Ok(Datum::Int4(text(&convert_from(a, c)?)?.chars().count() as i32))
    })
    .stable(),
    sig("pg_encoding_max_length", &[I4], I4, |a, _| Ok(character_bytes_max(int4(&a[0])?).into())),
    sig("pg_size_bytes", &[TEXT], I8, size_bytes),
];
