//! Operators and functions of bit strings. Bits are counted from the left.

use super::args::{int4, text};
use super::registry::*;
use crate::scalars::bits::{combine, digits, fit, of};
use crate::{CastContext, Datum, EvalContext, Result, Type};

pub(super) const BIT: P = P::T(Type::Bit(None));
pub(super) const VARBIT: P = P::T(Type::Varbit(None));

fn checked(digits: &str) -> Result<Datum> {
    fit(digits, Type::Varbit(None), CastContext::Explicit)
}

fn shift(a: &[Datum], direction: i64) -> Result<Datum> {
    let (bits, by) = (digits(&a[0]).as_bytes(), direction * i64::from(int4(&a[1])?));
    Ok(of((0..bits.len() as i64).map(|at| bits.get((at + by) as usize) == Some(&b'1'))))
}

/// What the function of this name makes of the digits.
fn as_text(name: &str, a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let args: Vec<_> =
        a.iter().map(|d| if let Datum::Bits(s) = d { Datum::Text(s.clone()) } else { d.clone() }).collect();
    checked(text(
        &super::resolve_function(name, &args.iter().map(Datum::natural_type).collect::<Vec<_>>())?
            .call(&args, c)?,
    )?)
}

fn index(a: &[Datum]) -> Result<usize> {
    match (int4(&a[1])?, digits(&a[0]).len() as i32) {
        (at, length) if (0..length).contains(&at) => Ok(at as usize),
        (at, length) => Err(crate::containers::array::subscript_error(&format!(
            "bit index {at} out of valid range (0..{})",
            length - 1
        ))),
    }
}

fn set_bit(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    match (digits(&a[0]), index(a)?, int4(&a[2])?) {
        (all, at, bit @ (0 | 1)) => checked(&format!("{}{bit}{}", &all[..at], &all[at + 1..])),
        _ => Err(crate::Error::invalid_parameter("new bit must be 0 or 1")),
    }
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("||", &[VARBIT, VARBIT], VARBIT, |a, _| checked(&[digits(&a[0]), digits(&a[1])].concat())),
    sig("&", &[BIT, BIT], BIT, |a, _| combine(&a[0], &a[1], "AND", |x, y| x & y)),
    sig("|", &[BIT, BIT], BIT, |a, _| combine(&a[0], &a[1], "OR", |x, y| x | y)),
    sig("#", &[BIT, BIT], BIT, |a, _| combine(&a[0], &a[1], "XOR", |x, y| x ^ y)),
    sig("~", &[BIT], BIT, |a, _| Ok(of(digits(&a[0]).bytes().map(|bit| bit == b'0')))),
    sig("<<", &[BIT, I4], BIT, |a, _| shift(a, 1)),
    sig(">>", &[BIT, I4], BIT, |a, _| shift(a, -1)),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("length", &[BIT], I4, |a, _| Ok(Datum::Int4(digits(&a[0]).len() as i32))),
    sig("bit_length", &[BIT], I4, |a, _| Ok(Datum::Int4(digits(&a[0]).len() as i32))),
    sig("octet_length", &[BIT], I4, |a, _| Ok(Datum::Int4(digits(&a[0]).len().div_ceil(8) as i32))),
    sig("bit_count", &[BIT], I8, |a, _| Ok(Datum::Int8(digits(&a[0]).matches('1').count() as i64))),
    sig("get_bit", &[BIT, I4], I4, |a, _| Ok(Datum::Int4((digits(&a[0]).as_bytes()[index(a)?] & 1).into()))),
    sig("set_bit", &[BIT, I4, I4], BIT, set_bit),
    sig("position", &[BIT, BIT], I4, |a, _| {
        let all = digits(&a[0]);
        Ok(all.find(digits(&a[1])).filter(|_| !all.is_empty()).map_or(0, |at| at as i32 + 1).into())
    }),
    sig("substring", &[BIT, I4], BIT, |a, c| as_text("substring", a, c)),
    sig("substring", &[BIT, I4, I4], BIT, |a, c| as_text("substring", a, c)),
    sig("overlay", &[BIT, BIT, I4], BIT, |a, c| as_text("overlay", a, c)),
    sig("overlay", &[BIT, BIT, I4, I4], BIT, |a, c| as_text("overlay", a, c)),
];
