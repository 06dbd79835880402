//! Bit strings. In memory a bit is a digit, so they compare and print as text does; sent and stored, eight make a byte.
//!
//! Failure: 22026 and 22001 for a length that the type does not allow, 54000 past [`BITS_MAX`].

use crate::binary::{bad, take_i32};
use crate::{CastContext, Datum, Error, Result, SqlState, Type};

/// Longest bit string: each operation on one is done in one go.
pub const BITS_MAX: usize = 1 << 20;

pub(crate) fn digits(d: &Datum) -> &str {
    if let Datum::Bits(s) = d { s } else { "" }
}

pub(crate) fn of(bits: impl Iterator<Item = bool>) -> Datum {
    Datum::Bits(bits.map(|bit| if bit { '1' } else { '0' }).collect::<String>().into())
}

/// An explicit cast cuts or pads at the right.
pub(crate) fn fit(s: &str, ty: Type, context: CastContext) -> Result<Datum> {
    let (length, state) = match ty {
        Type::Bit(Some(n)) => (n as usize, SqlState::STRING_DATA_LENGTH_MISMATCH),
        Type::Varbit(Some(n)) => (s.len().min(n as usize), SqlState::STRING_DATA_RIGHT_TRUNCATION),
        _ => (s.len(), SqlState::INTERNAL_ERROR),
    };
    if length > BITS_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("a bit string has at most {BITS_MAX} bits"),
        ));
    }
    if length != s.len() && context != CastContext::Explicit {
        return Err(Error::new(state, format!("bit string length {} does not match type {ty}", s.len())));
    }
    Ok(of((0..length).map(|at| s.as_bytes().get(at) == Some(&b'1'))))
}

pub(crate) fn parse(ty: Type, text: &str) -> Result<Datum> {
    let (text, width, name) = match text.strip_prefix(['x', 'X']) {
        Some(hex) => (hex, 4, "hexadecimal"),
        None => (text.strip_prefix(['b', 'B']).unwrap_or(text), 1, "binary"),
    };
    if let Some(c) = text.chars().find(|c| !c.is_digit(1 << width)) {
        return Err(Error::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("\"{c}\" is not a valid {name} digit"),
        ));
    }
    let bits = text
        .chars()
        .filter_map(|c| c.to_digit(16))
        .flat_map(|d| (0..width).rev().map(move |at| d >> at & 1 == 1));
    fit(digits(&of(bits)), ty, CastContext::Assignment)
}

pub(crate) fn receive(ty: Type, mut bytes: &[u8]) -> Result<Datum> {
    let length = usize::try_from(take_i32(&ty, &mut bytes)?)
        .ok()
        .filter(|n| n.div_ceil(8) == bytes.len())
        .ok_or_else(|| bad(&ty))?;
    fit(
        digits(&of((0..length.min(BITS_MAX + 1)).map(|at| bytes[at / 8] << (at % 8) >= 0x80))),
        ty,
        CastContext::Assignment,
    )
}

pub(crate) fn send(s: &str, out: &mut Vec<u8>) {
    out.extend((s.len() as u32).to_be_bytes());
    out.extend(
        s.as_bytes()
            .chunks(8)
            .map(|bits| bits.iter().fold(0, |byte, bit| byte << 1 | bit & 1) << (8 - bits.len())),
    );
}

pub(crate) fn to_integer(s: &str, to: Type) -> Result<Datum> {
    match (to, s.len(), s.bytes().fold(0, |n: i64, bit| n << 1 | i64::from(bit & 1))) {
        (Type::Int4, ..=32, n) => Ok(Datum::Int4(n as i32)),
        (Type::Int8, ..=64, n) => Ok(Datum::Int8(n)),
        _ => Err(Error::out_of_range(&to.sql_name())),
    }
}

pub(crate) fn from_integer(n: i64, length: u32) -> Datum {
    of((0..length).rev().map(|at| n >> at.min(63) & 1 == 1))
}

pub(crate) fn combine(x: &Datum, y: &Datum, name: &str, f: fn(u8, u8) -> u8) -> Result<Datum> {
    if digits(x).len() != digits(y).len() {
        return Err(Error::new(
            SqlState::STRING_DATA_LENGTH_MISMATCH,
            format!("cannot {name} bit strings of different sizes"),
        ));
    }
    Ok(of(digits(x).bytes().zip(digits(y).bytes()).map(|(x, y)| f(x, y) & 1 == 1)))
}
