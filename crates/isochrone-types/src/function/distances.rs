//! The operator `<->` of `btree_gist`, which is the absolute difference of two scalars.

use super::packed::MONEY;
use super::registry::*;
use super::resolve_operator;
use crate::{Datum, EvalContext, Interval, Result, Type, compare};

const OID: P = P::T(Type::Oid);

fn distance(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let is_infinite = |d: &Datum| {
        matches!(d, Datum::Timestamp(i64::MIN | i64::MAX) | Datum::Timestamptz(i64::MIN | i64::MAX))
    };
    if let [Datum::Oid(x), Datum::Oid(y)] = a {
        return Ok(Datum::Oid(x.abs_diff(*y)));
    } else if a.iter().any(is_infinite) {
        return Ok(Datum::Interval(Interval::INFINITY));
    }
    let (ty, larger) = (a[0].natural_type(), usize::from(compare(&a[0], &a[1]).is_lt()));
    resolve_operator("-", Some(&ty), &ty)?.call(&[a[larger].clone(), a[1 - larger].clone()], c)
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("<->", &[I2, I2], I2, distance),
    sig("<->", &[I4, I4], I4, distance),
    sig("<->", &[I8, I8], I8, distance),
    sig("<->", &[F4, F4], F4, distance),
    sig("<->", &[F8, F8], F8, distance),
    sig("<->", &[OID, OID], OID, distance),
    sig("<->", &[MONEY, MONEY], MONEY, distance),
    sig("<->", &[DATE, DATE], I4, distance),
    sig("<->", &[TIME, TIME], INTERVAL, distance),
    sig("<->", &[TS, TS], INTERVAL, distance),
    sig("<->", &[TZ, TZ], INTERVAL, distance),
    sig("<->", &[INTERVAL, INTERVAL], INTERVAL, distance),
];
