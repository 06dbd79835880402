//! Operators and functions of `inet` and `cidr`.

use super::args::*;
use super::registry::*;
use crate::inet::Inet;
use crate::{Datum, Error, Result, Type};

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

pub(super) const OPERATORS: &[Sig] = &[
    sig(">>=", &[INET, INET], BOOL, |a, _| test(a, Inet::contains)),
    sig("<<=", &[INET, INET], BOOL, |a, _| test(a, |x, y| y.contains(x))),
    sig(">>", &[INET, INET], BOOL, |a, _| test(a, |x, y| x.contains(y) && x.prefix < y.prefix)),
    sig("<<", &[INET, INET], BOOL, |a, _| test(a, |x, y| y.contains(x) && y.prefix < x.prefix)),
    sig("&&", &[INET, INET], BOOL, |a, _| test(a, |x, y| x.contains(y) || y.contains(x))),
];

pub(super) const FUNCTIONS: &[Sig] = &[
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
