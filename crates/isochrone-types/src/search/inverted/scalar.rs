//! The terms of scalars: their key encodings, of which a long one is cut off.

use isochrone_base::KeyRange;
use isochrone_base::range::prefix_end;

use super::kind::Strategy;
use super::query::TERM_BYTES_MAX;
use crate::function::like_range;
use crate::{Datum, Result, Type, key};

/// An integer that its type cannot hold gets the term of the nearest one that it can.
pub(super) fn term(value: &Datum, ty: Type) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    key::encode(&clamped(value, ty), &ty, &mut bytes)?;
    bytes.truncate(TERM_BYTES_MAX);
    bytes.shrink_to(TERM_BYTES_MAX);
    Ok(bytes)
}

fn clamped(value: &Datum, ty: Type) -> Datum {
    match (ty, value.as_i64()) {
        (Type::Int2, Some(n)) => Datum::Int2(n.clamp(i16::MIN.into(), i16::MAX.into()) as i16),
        (Type::Int4, Some(n)) => Datum::Int4(n.clamp(i32::MIN.into(), i32::MAX.into()) as i32),
        (Type::Int8, Some(n)) => Datum::Int8(n),
        _ => value.clone(),
    }
}

/// The spans of the terms that may satisfy a comparison with a value, in order.
pub(super) fn spans(strategy: Strategy, operand: &Datum, ty: Type) -> Result<Vec<KeyRange>> {
    let nulls = term(&Datum::Null, ty)?;
    if let (Strategy::Like | Strategy::StartsWith, Some(text)) = (strategy, operand.as_str()) {
        let escaped = String::from_iter(text.chars().take(TERM_BYTES_MAX).flat_map(|c| ['\\', c]));
        let (low, high) = like_range(if strategy == Strategy::Like { text } else { &escaped });
        let end = high.map_or(Ok(nulls), |high| term(&high.into(), ty).map(|last| prefix_end(&last)))?;
        return Ok(vec![KeyRange { start: term(&low.into(), ty)?, end }]);
    }
    let KeyRange { start, end } = KeyRange::prefix(&term(operand, ty)?);
    // Does the term stand for the operand alone?
    let is_exact = start.len() < TERM_BYTES_MAX && clamped(operand, ty).as_i64() == operand.as_i64();
    let below = |end| KeyRange { start: Vec::new(), end };
    let above = |start| KeyRange { start, end: nulls.clone() };
    Ok(match strategy {
        Strategy::NotEqual if is_exact => vec![below(start), above(end)],
        Strategy::Less if is_exact => vec![below(start)],
        Strategy::Greater if is_exact => vec![above(end)],
        Strategy::Less | Strategy::AtMost => vec![below(end)],
        Strategy::Greater | Strategy::AtLeast => vec![above(start)],
        _ => vec![above(Vec::new())],
    })
}
