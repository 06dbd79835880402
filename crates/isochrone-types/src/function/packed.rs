//! Operators and functions of MAC addresses, money, log positions and points.

use super::args::numeric;
use super::registry::*;
use crate::scalars::packed::geometry::{coordinates, figure, near};
use crate::scalars::packed::money::{cents, checked};
use crate::scalars::packed::plane::at_most;
use crate::scalars::packed::{bytes, number};
use crate::{Datum, Error, EvalContext, Numeric, Packed, Result, Type};

type Ctx<'a> = EvalContext<'a>;
pub(super) const MAC: P = P::T(Type::Packed(Packed::Macaddr));
pub(super) const MAC8: P = P::T(Type::Packed(Packed::Macaddr8));
pub(super) const MONEY: P = P::T(Type::Packed(Packed::Money));
pub(super) const LSN: P = P::T(Type::Packed(Packed::PgLsn));
pub(super) const TID: P = P::T(Type::Packed(Packed::Tid));
pub(super) const XID8: P = P::T(Type::Packed(Packed::Xid8));
const XID: P = P::T(Type::Packed(Packed::Xid));
const CID: P = P::T(Type::Packed(Packed::Cid));
pub(super) const POINT: P = P::T(Type::Packed(Packed::Point));
pub(super) const BOX: P = P::T(Type::Packed(Packed::Box));
pub(super) const LSEG: P = P::T(Type::Packed(Packed::Lseg));
pub(super) const CIRCLE: P = P::T(Type::Packed(Packed::Circle));

/// A value of the first argument's type, from the first and the last argument as numbers.
fn bitwise(a: &[Datum], f: fn(u64, u64) -> u64) -> Result<Datum> {
    let Datum::Packed(kind, first) = &a[0] else { return Ok(Datum::Null) };
    Ok(kind.numbered(f(number(first), number(bytes(&a[a.len() - 1])))))
}

fn rounded(cents: f64) -> Option<i64> {
    Some(cents.round_ties_even()).filter(|n| (i64::MIN as f64..i64::MAX as f64).contains(n)).map(|n| n as i64)
}

fn times<const AMOUNT: usize>(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (amount, by) = (cents(&a[AMOUNT]), &a[1 - AMOUNT]);
    checked(by.as_f64().map_or_else(|| amount.checked_mul(by.as_i64()?), |by| rounded(amount as f64 * by)))
}

fn divide(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    match (cents(&a[0]), a[1].as_i64(), a[1].as_f64(), cents(&a[1])) {
        (amount, Some(by), ..) if by != 0 => checked(amount.checked_div(by)),
        (amount, _, Some(by), _) if by != 0.0 => checked(rounded(amount as f64 / by)),
        (.., 0) => Err(Error::division_by_zero()),
        (amount, .., by) => Ok((amount as f64 / by as f64).into()),
    }
}

fn position(lsn: &Datum) -> Numeric {
    Numeric::from_i128(number(bytes(lsn)).into())
}

fn advance(lsn: &Datum, by: &Numeric) -> Result<Datum> {
    if !by.is_finite() {
        return Err(Error::unsupported(format!("adding {by} to a pg_lsn")));
    }
    lsn_at(&position(lsn).add(by)?)
}

fn lsn_at(position: &Numeric) -> Result<Datum> {
    if !position.is_finite() {
        let what = if position.is_nan() { "NaN" } else { "infinity" };
        return Err(Error::new(
            crate::SqlState::FEATURE_NOT_SUPPORTED,
            format!("cannot convert {what} to pg_lsn"),
        ));
    }
    let rounded = position.round(0).to_string().parse();
    rounded.map(|n| Packed::PgLsn.numbered(n)).map_err(|_| Error::invalid_parameter("pg_lsn out of range"))
}

fn same_id<const EQUAL: bool>(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    Ok(((number(bytes(&a[0])) as u32 == a[1].as_i64().unwrap_or(number(bytes(&a[1])) as i64) as u32)
        == EQUAL)
        .into())
}

/// The coordinates of all arguments in turn.
pub(super) fn flat<const N: usize>(a: &[Datum]) -> [f64; N] {
    let mut all = a.iter().flat_map(|d| coordinates(bytes(d)).into_iter().chain(d.as_f64()));
    std::array::from_fn(|_| all.next().unwrap_or(f64::NAN))
}

fn make<const N: usize>(kind: Packed, a: &[Datum]) -> Result<Datum> {
    figure(kind, false, flat::<N>(a).into())
        .ok_or_else(|| Error::invalid_parameter("a radius cannot be negative"))
}

fn same_figure(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let mut pairs = coordinates(bytes(&a[0])).into_iter().zip(coordinates(bytes(&a[1])));
    Ok((a[0] == a[1] || pairs.all(|(x, y)| near(x, y))).into())
}

fn boxes_overlap(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let [right, top, left, bottom, right2, top2, left2, bottom2] = flat(a);
    let sides = [(left, right2), (left2, right), (bottom, top2), (bottom2, top)];
    Ok(sides.into_iter().all(|(low, high)| at_most(low, high)).into())
}

fn circles_overlap(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let [x, y, radius, x2, y2, radius2] = flat(a);
    Ok(at_most((x - x2).hypot(y - y2), radius + radius2).into())
}

fn in_box(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let [x, y, right, top, left, bottom] = flat(a);
    Ok(((left..=right).contains(&x) && (bottom..=top).contains(&y)).into())
}

fn in_circle(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let [x, y, x2, y2, radius] = flat(a);
    Ok(((x - x2).hypot(y - y2) <= radius).into())
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("~", &[MAC], MAC, |a, _| bitwise(a, |x, _| !x)),
    sig("&", &[MAC, MAC], MAC, |a, _| bitwise(a, |x, y| x & y)),
    sig("|", &[MAC, MAC], MAC, |a, _| bitwise(a, |x, y| x | y)),
    sig("~", &[MAC8], MAC8, |a, _| bitwise(a, |x, _| !x)),
    sig("&", &[MAC8, MAC8], MAC8, |a, _| bitwise(a, |x, y| x & y)),
    sig("|", &[MAC8, MAC8], MAC8, |a, _| bitwise(a, |x, y| x | y)),
    sig("*", &[MONEY, I2], MONEY, times::<0>),
    sig("*", &[I2, MONEY], MONEY, times::<1>),
    sig("/", &[MONEY, I2], MONEY, divide),
    sig("*", &[MONEY, I4], MONEY, times::<0>),
    sig("*", &[I4, MONEY], MONEY, times::<1>),
    sig("/", &[MONEY, I4], MONEY, divide),
    sig("*", &[MONEY, I8], MONEY, times::<0>),
    sig("*", &[I8, MONEY], MONEY, times::<1>),
    sig("/", &[MONEY, I8], MONEY, divide),
    sig("*", &[MONEY, F4], MONEY, times::<0>),
    sig("*", &[F4, MONEY], MONEY, times::<1>),
    sig("/", &[MONEY, F4], MONEY, divide),
    sig("*", &[MONEY, F8], MONEY, times::<0>),
    sig("*", &[F8, MONEY], MONEY, times::<1>),
    sig("/", &[MONEY, F8], MONEY, divide),
    sig("/", &[MONEY, MONEY], F8, divide),
    sig("+", &[MONEY, MONEY], MONEY, |a, _| checked(cents(&a[0]).checked_add(cents(&a[1])))),
    sig("-", &[MONEY, MONEY], MONEY, |a, _| checked(cents(&a[0]).checked_sub(cents(&a[1])))),
    sig("-", &[LSN, LSN], NUM, |a, _| Ok(position(&a[0]).sub(&position(&a[1]))?.into())),
    sig("+", &[LSN, NUM], LSN, |a, _| advance(&a[0], numeric(&a[1])?)),
    sig("+", &[NUM, LSN], LSN, |a, _| advance(&a[1], numeric(&a[0])?)),
    sig("-", &[LSN, NUM], LSN, |a, _| advance(&a[0], &numeric(&a[1])?.neg())),
    sig("=", &[XID, XID], BOOL, same_id::<true>),
    sig("<>", &[XID, XID], BOOL, same_id::<false>),
    sig("=", &[XID, I4], BOOL, same_id::<true>),
    sig("<>", &[XID, I4], BOOL, same_id::<false>),
    sig("=", &[CID, CID], BOOL, same_id::<true>),
    sig("~=", &[POINT, POINT], BOOL, same_figure),
    sig("~=", &[BOX, BOX], BOOL, same_figure),
    sig("~=", &[CIRCLE, CIRCLE], BOOL, same_figure),
    sig("&&", &[BOX, BOX], BOOL, boxes_overlap),
    sig("&&", &[CIRCLE, CIRCLE], BOOL, circles_overlap),
    sig("<->", &[POINT, POINT], F8, |a, _| {
        let [x, y, x2, y2] = flat(a);
        Ok((x - x2).hypot(y - y2).into())
    }),
    sig("<@", &[POINT, BOX], BOOL, in_box),
    sig("<@", &[POINT, CIRCLE], BOOL, in_circle),
    sig("@>", &[BOX, POINT], BOOL, |a, c| in_box(&[a[1].clone(), a[0].clone()], c)),
    sig("@>", &[CIRCLE, POINT], BOOL, |a, c| in_circle(&[a[1].clone(), a[0].clone()], c)),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("trunc", &[MAC], MAC, |a, _| bitwise(a, |x, _| x >> 24 << 24)),
    sig("trunc", &[MAC8], MAC8, |a, _| bitwise(a, |x, _| x >> 40 << 40)),
    sig("macaddr8_set7bit", &[MAC8], MAC8, |a, _| bitwise(a, |x, _| x | 1 << 57)),
    sig("point", &[F8, F8], POINT, |a, _| make::<2>(Packed::Point, a)),
    sig("box", &[POINT, POINT], BOX, |a, _| make::<4>(Packed::Box, a)),
    sig("lseg", &[POINT, POINT], LSEG, |a, _| make::<4>(Packed::Lseg, a)),
    sig("circle", &[POINT, F8], CIRCLE, |a, _| make::<3>(Packed::Circle, a)),
];

pub(super) const RECENT: &[Sig] = &[
    sig("pg_lsn", &[NUM], LSN, |a, _| lsn_at(numeric(&a[0])?)),
    sig("cash_words", &[MONEY], TEXT, |a, _| Ok(crate::scalars::packed::money::words(cents(&a[0])).into())),
];
