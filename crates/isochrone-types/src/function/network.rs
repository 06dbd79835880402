//! Operators and functions of `inet` and `cidr`.

use super::args::*;
use super::registry::*;
use crate::scalars::inet::Inet;
use crate::{Datum, Error, Result, SqlState, Type};

const CIDR: P = P::T(Type::Cidr);

fn test(a: &[Datum], f: fn(&Inet, &Inet) -> bool) -> Result<Datum> {
    Ok(f(&inet(&a[0])?, &inet(&a[1])?).into())
}

fn map(a: &[Datum], f: fn(Inet) -> Inet) -> Result<Datum> {
    inet(&a[0]).map(f).map(Datum::Inet)
}

fn set_prefix(a: &[Datum]) -> Result<Inet> {
    match (inet(&a[0])?, int4(&a[1])?) {
        (x, -1) => Ok(x.with(x.bits(), x.width)),
        (x, n) if (0..=x.width.into()).contains(&n) => Ok(x.with(x.bits(), n as u8)),
        (_, n) => Err(Error::invalid_parameter(format!("invalid mask length: {n}"))),
    }
}

fn same_family(a: &[Datum]) -> Result<(Inet, Inet)> {
    Some((inet(&a[0])?, inet(&a[1])?))
        .filter(|(x, y)| x.width == y.width)
        .ok_or_else(|| Error::invalid_parameter("cannot combine addresses from different families"))
}

fn bitwise(a: &[Datum], f: fn(u128, u128) -> u128) -> Result<Datum> {
    same_family(a).map(|(x, y)| Datum::Inet(x.with(f(x.bits(), y.bits()), x.prefix.max(y.prefix))))
}

fn out_of_range() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range")
}

fn plus(x: Inet, n: i128) -> Result<Datum> {
    let unused = 128 - u32::from(x.width);
    let sum = (x.bits() >> unused).checked_add_signed(n).filter(|sum| sum.leading_zeros() >= unused);
    Ok(Datum::Inet(x.with(sum.ok_or_else(out_of_range)? << unused, x.prefix)))
}

fn distance((x, y): (Inet, Inet)) -> Result<Datum> {
    let [x, y] = [x, y].map(|v| v.bits() >> (128 - v.width));
    i64::try_from(x.wrapping_sub(y) as i128).map(Datum::Int8).map_err(|_| out_of_range())
}

/// The smallest network that has both.
fn merge((x, y): (Inet, Inet)) -> Datum {
    let common = (x.bits() ^ y.bits()).leading_zeros() as u8;
    Datum::Inet(x.with(x.bits(), common.min(x.prefix).min(y.prefix)).network())
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("+", &[INET, I8], INET, |a, _| plus(inet(&a[0])?, int8(&a[1])?.into())),
    sig("+", &[I8, INET], INET, |a, _| plus(inet(&a[1])?, int8(&a[0])?.into())),
    sig("-", &[INET, I8], INET, |a, _| plus(inet(&a[0])?, int8(&a[1])?.wrapping_neg().into())),
    sig("-", &[INET, INET], I8, |a, _| distance(same_family(a)?)),
    sig("&", &[INET, INET], INET, |a, _| bitwise(a, |x, y| x & y)),
    sig("|", &[INET, INET], INET, |a, _| bitwise(a, |x, y| x | y)),
    sig("~", &[INET], INET, |a, _| map(a, |x| x.with(!x.bits(), x.prefix))),
    sig(">>=", &[INET, INET], BOOL, |a, _| test(a, Inet::contains)),
    sig("<<=", &[INET, INET], BOOL, |a, _| test(a, |x, y| y.contains(x))),
    sig(">>", &[INET, INET], BOOL, |a, _| test(a, |x, y| x.contains(y) && x.prefix < y.prefix)),
    sig("<<", &[INET, INET], BOOL, |a, _| test(a, |x, y| y.contains(x) && y.prefix < x.prefix)),
    sig("&&", &[INET, INET], BOOL, |a, _| test(a, |x, y| x.contains(y) || y.contains(x))),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("inet_merge", &[INET, INET], CIDR, |a, _| same_family(a).map(merge)),
    sig("host", &[INET], TEXT, |a, _| Ok(inet(&a[0])?.host().into())),
    sig("family", &[INET], I4, |a, _| Ok(Datum::Int4(if inet(&a[0])?.width == 32 { 4 } else { 6 }))),
    sig("masklen", &[INET], I4, |a, _| Ok(Datum::Int4(inet(&a[0])?.prefix.into()))),
    sig("network", &[INET], CIDR, |a, _| map(a, |x| x.network())),
    sig("netmask", &[INET], INET, |a, _| map(a, |x| x.with(x.mask(), x.width))),
    sig("hostmask", &[INET], INET, |a, _| map(a, |x| x.with(!x.mask(), x.width))),
    sig("broadcast", &[INET], INET, |a, _| map(a, |x| x.with(x.bits() | !x.mask(), x.prefix))),
    sig("set_masklen", &[INET, I4], INET, |a, _| set_prefix(a).map(Datum::Inet)),
    sig("set_masklen", &[CIDR, I4], CIDR, |a, _| Ok(Datum::Inet(set_prefix(a)?.network()))),
    sig("inet_same_family", &[INET, INET], BOOL, |a, _| test(a, |x, y| x.width == y.width)),
];

pub(super) const RECENT: &[Sig] = &[
    sig("abbrev", &[INET], TEXT, |a, _| Ok(inet(&a[0])?.to_string().into())),
    sig("abbrev", &[CIDR], TEXT, |a, _| Ok(inet(&a[0])?.abbreviated().into())),
];
