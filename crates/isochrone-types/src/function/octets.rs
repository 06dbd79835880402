//! `bytea` as a string: searching, trimming, and single bytes and bits (2202E outside the value).

use super::args::*;
use super::registry::*;
use crate::{Datum, Error, EvalContext, Result, SqlState};

type Ctx<'a> = EvalContext<'a>;

fn position(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (all, part) = (bytes(&a[0])?, bytes(&a[1])?);
    for at in 0..=all.len() {
        c.settings.interrupt.check()?;
        if all[at..].starts_with(part) {
            return Ok(Datum::Int4(at as i32 + 1));
        }
    }
    Ok(Datum::Int4(0))
}

fn trim(a: &[Datum], start: bool, end: bool) -> Result<Datum> {
    let mut goes = [false; 256];
    bytes(&a[1])?.iter().for_each(|b| goes[usize::from(*b)] = true);
    let all = bytes(&a[0])?;
    let rest = &all[all.iter().take_while(|b| start && goes[usize::from(**b)]).count()..];
    Ok(Datum::bytes(
        &rest[..rest.len() - rest.iter().rev().take_while(|b| end && goes[usize::from(**b)]).count()],
    ))
}

fn overlay(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (all, new, from) = (bytes(&a[0])?, bytes(&a[1])?, int4(&a[2])?);
    if from < 1 {
        return Err(Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    let to = from
        .checked_add(a.get(3).map_or(Ok(new.len() as i32), int4)?)
        .ok_or_else(|| Error::out_of_range("integer"))?;
    let offset = |n: i32| (n.max(1) as usize - 1).min(all.len());
    let parts = [&all[..offset(from)], new, &all[offset(to)..]];
    check_room(parts.iter().map(|p| p.len()).sum(), c)?;
    Ok(Datum::bytes(parts.concat()))
}

/// The second argument as an index into the first, which has so many units in a byte.
fn index(a: &[Datum], units: i64) -> Result<usize> {
    let (n, last) = (a[1].as_i64().unwrap_or(-1), bytes(&a[0])?.len() as i64 * units - 1);
    (0..=last).contains(&n).then_some(n as usize).ok_or_else(|| {
        crate::containers::array::subscript_error(&format!("index {n} out of valid range, 0..{last}"))
    })
}

fn changed(value: &Datum, at: usize, change: impl Fn(u8) -> u8) -> Result<Datum> {
    let mut out = bytes(value)?.to_vec();
    out[at] = change(out[at]);
    Ok(Datum::bytes(out))
}

fn set_bit(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    match (index(a, 8)?, int4(&a[2])?) {
        (n, bit @ (0 | 1)) => changed(&a[0], n / 8, |b| b & !(1 << (n % 8)) | (bit as u8) << (n % 8)),
        _ => Err(Error::invalid_parameter("new bit must be 0 or 1")),
    }
}

fn like(a: &[Datum], c: &Ctx<'_>) -> Result<bool> {
    super::like::matches(bytes(&a[0])?, bytes(&a[1])?, |_| 1, &c.settings.interrupt)
}

/// Rewrites a pattern with another escape byte, or none, into one with the backslash.
fn like_escape(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (pattern, escape) = (bytes(&a[0])?, bytes(&a[1])?);
    if escape.len() > 1 {
        return Err(super::like::invalid_escape());
    }
    let (mut out, mut is_escaped) = (Vec::with_capacity(check_room(2 * pattern.len(), c)?), false);
    for byte in pattern {
        c.settings.interrupt.check()?;
        let escapes = !is_escaped && escape.contains(byte);
        out.extend((escapes || !is_escaped && *byte == b'\\').then_some(b'\\'));
        out.extend((!escapes).then_some(byte));
        is_escaped = escapes;
    }
    Ok(Datum::bytes(out))
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("~~", &[BYTEA, BYTEA], BOOL, |a, c| Ok(like(a, c)?.into())),
    sig("!~~", &[BYTEA, BYTEA], BOOL, |a, c| Ok((!like(a, c)?).into())),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("position", &[BYTEA, BYTEA], I4, position),
    sig("btrim", &[BYTEA, BYTEA], BYTEA, |a, _| trim(a, true, true)),
    sig("ltrim", &[BYTEA, BYTEA], BYTEA, |a, _| trim(a, true, false)),
    sig("rtrim", &[BYTEA, BYTEA], BYTEA, |a, _| trim(a, false, true)),
    sig("overlay", &[BYTEA, BYTEA, I4], BYTEA, overlay),
    sig("overlay", &[BYTEA, BYTEA, I4, I4], BYTEA, overlay),
    sig("bit_length", &[BYTEA], I4, |a, _| {
        i32::try_from(bytes(&a[0])?.len() * 8).map(Datum::Int4).map_err(|_| Error::out_of_range("integer"))
    }),
    sig("bit_count", &[BYTEA], I8, |a, _| {
        Ok(Datum::Int8(bytes(&a[0])?.iter().map(|b| i64::from(b.count_ones())).sum()))
    }),
    sig("get_bit", &[BYTEA, I8], I4, |a, _| {
        let n = index(a, 8)?;
        Ok(Datum::Int4((bytes(&a[0])?[n / 8] >> (n % 8) & 1).into()))
    }),
    sig("set_bit", &[BYTEA, I8, I4], BYTEA, set_bit),
    sig("set_byte", &[BYTEA, I4, I4], BYTEA, |a, _| {
        let new = int4(&a[2])? as u8;
        changed(&a[0], index(a, 1)?, |_| new)
    }),
];

pub(super) const RECENT: &[Sig] = &[
    sig("like", &[BYTEA, BYTEA], BOOL, |a, c| Ok(like(a, c)?.into())),
    sig("notlike", &[BYTEA, BYTEA], BOOL, |a, c| Ok((!like(a, c)?).into())),
    sig("like_escape", &[BYTEA, BYTEA], BYTEA, like_escape),
    sig("reverse", &[BYTEA], BYTEA, |a, _| Ok(Datum::Bytes(bytes(&a[0])?.iter().rev().copied().collect()))),
];
