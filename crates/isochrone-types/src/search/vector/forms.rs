//! The text and binary forms of vectors. Binary numbers are big-endian.
//!
//!     dense   [1,0,3]        dimensions u16 | 0 u16 | element..
//!     sparse  {1:1,3:3}/3    dimensions i32 | count i32 | 0 i32 | position i32.. | f32..
//!
//! Positions count from 1 in text, and from 0 in binary.

use super::{
    Vector, check_dimensions, from_elements, from_pairs, half, invalid, name, out_of_range, rounded,
};
use crate::binary::{bad, take_i32};
use crate::text::{is_space, write_f32};
use crate::{Datum, Error, Packed, Result, Type};

/// Its caller has bounded the length of the text.
pub(crate) fn parse(kind: Packed, text: &str) -> Result<Datum> {
    let malformed = || Error::invalid_input(name(kind), text);
    let element = |number: &str| {
        let number = number.trim_matches(is_space);
        let value: f32 = number.parse().map_err(|_| malformed())?;
        let has_digits =
            || number.bytes().take_while(|c| !b"eE".contains(c)).any(|c| matches!(c, b'1'..=b'9'));
        let is_lost = rounded(kind, value).is_infinite() || kind == Packed::Sparsevec && value == 0.0;
        if is_lost && has_digits() { Err(out_of_range(kind, number)) } else { Ok(value) }
    };
    let (open, close) = if kind == Packed::Sparsevec { ('{', '}') } else { ('[', ']') };
    let Some(rest) = text.trim_matches(is_space).strip_prefix(open) else {
        return Err(malformed().with_detail(format!("Vector contents must start with \"{open}\".")));
    };
    let (inside, after) = rest.split_once(close).ok_or_else(malformed)?;
    let inside = inside.trim_matches(is_space);
    let items = inside.split(',').filter(|_| !inside.is_empty());
    if kind != Packed::Sparsevec {
        let value = from_elements(kind, &items.map(element).collect::<Result<Vec<_>>>()?)?;
        return if after.is_empty() { Ok(value) } else { Err(malformed()) };
    }
    let pair = |item: &str| {
        let (at, number) = item.split_once(':').ok_or_else(malformed)?;
        Ok((integer(at).ok_or_else(malformed)? - 1, element(number)?))
    };
    let mut pairs = items.map(pair).collect::<Result<Vec<_>>>()?;
    pairs.sort_by_key(|pair| pair.0);
    let dimensions = after.trim_start_matches(is_space).strip_prefix('/').and_then(integer);
    from_pairs(dimensions.ok_or_else(malformed)?, &pairs)
}

/// One that is too large stays so, for the message about its range.
fn integer(text: &str) -> Option<i64> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    match text.trim_matches(is_space).parse::<i32>() {
        Err(error) if *error.kind() == PosOverflow => Some(i32::MAX.into()),
        Err(error) if *error.kind() == NegOverflow => Some(i32::MIN.into()),
        parsed => parsed.ok().map(i64::from),
    }
}

pub(crate) fn write(vector: Vector<'_>, out: &mut Vec<u8>) {
    let is_sparse = vector.kind == Packed::Sparsevec;
    let mut pairs = vector.pairs();
    out.push(if is_sparse { b'{' } else { b'[' });
    for (n, element) in vector.elements().into_iter().enumerate() {
        out.extend((n > 0).then_some(b','));
        if is_sparse && let Some((at, _)) = pairs.next() {
            out.extend(format!("{}:", u64::from(at) + 1).bytes());
        }
        write_f32(element, 1, out);
    }
    match is_sparse {
        true => out.extend(format!("}}/{}", vector.dimensions()).bytes()),
        false => out.push(b']'),
    }
}

fn require_unused(field: i32) -> Result<()> {
    if field == 0 { Ok(()) } else { Err(invalid(format!("expected unused to be 0, not {field}"))) }
}

fn singles(bytes: &[u8]) -> impl Iterator<Item = f32> {
    bytes.as_chunks().0.iter().map(|x| f32::from_be_bytes(*x))
}

pub(crate) fn receive(kind: Packed, mut bytes: &[u8]) -> Result<Datum> {
    let ty = Type::Packed(kind);
    let head = take_i32(&ty, &mut bytes)?;
    if kind == Packed::Sparsevec {
        let count = take_i32(&ty, &mut bytes)?;
        require_unused(take_i32(&ty, &mut bytes)?)?;
        if i64::from(count) * 8 != bytes.len() as i64 {
            return Err(bad(&ty));
        }
        let (positions, elements) = bytes.split_at(bytes.len() / 2);
        if singles(elements).any(|x| x == 0.0) {
            return Err(invalid("binary representation of sparsevec cannot contain zero values"));
        }
        let positions = positions.as_chunks().0.iter().map(|at| i64::from(i32::from_be_bytes(*at)));
        return from_pairs(head.into(), &Vec::from_iter(positions.zip(singles(elements))));
    }
    check_dimensions(kind, (head >> 16).into())?;
    require_unused(head & 0xffff)?;
    let elements: Vec<f32> = match (kind, (head >> 16) as usize) {
        (Packed::Vector, count) if bytes.len() == 4 * count => singles(bytes).collect(),
        (Packed::Halfvec, count) if bytes.len() == 2 * count => {
            bytes.as_chunks().0.iter().map(|x| half::widen_any(u16::from_be_bytes(*x))).collect()
        }
        _ => return Err(bad(&ty)),
    };
    from_elements(kind, &elements)
}

pub(crate) fn send(vector: Vector<'_>, out: &mut Vec<u8>) {
    let dimensions = vector.dimensions() as u32;
    if vector.kind == Packed::Sparsevec {
        let head = [dimensions, vector.pairs().len() as u32, 0];
        out.extend(head.into_iter().chain(vector.pairs().map(|pair| pair.0)).flat_map(u32::to_be_bytes));
    } else {
        out.extend((dimensions << 16).to_be_bytes());
    }
    match vector.kind {
        Packed::Halfvec => {
            out.extend(vector.bytes.as_chunks().0.iter().flat_map(|[low, high]| [*high, *low]))
        }
        _ => out.extend(vector.elements().into_iter().flat_map(f32::to_be_bytes)),
    }
}
