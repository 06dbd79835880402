//! Random numbers. After `setseed` they are those that PostgreSQL gives.

use super::args::*;
use super::registry::*;
use crate::random::up_to;
use crate::{Datum, Error, EvalContext, Result};

type Ctx<'a> = EvalContext<'a>;

/// At least 0 and below 1.
fn fraction(c: &Ctx<'_>) -> f64 {
    c.settings.seed.draw().unwrap_or_else(|| ((c.random)() >> 11) as f64 / (1u64 << 53) as f64)
}

fn integer_up_to(highest: u64, c: &Ctx<'_>) -> u64 {
    up_to(highest, || c.settings.seed.bits().unwrap_or_else(c.random))
}

fn check_order(bounds: &[Datum]) -> Result<()> {
    if bounds[0] > bounds[1] {
        return Err(Error::invalid_parameter("lower bound must be less than or equal to upper bound"));
    }
    Ok(())
}

fn integer_between(a: &[Datum], c: &Ctx<'_>) -> Result<i64> {
    check_order(a)?;
    let [low, high] = [&a[0], &a[1]].map(|bound| bound.as_i64().unwrap_or(0));
    Ok(low.wrapping_add_unsigned(integer_up_to(high.abs_diff(low), c)))
}

fn numeric_between(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (low, high) = (numeric(&a[0])?, numeric(&a[1])?);
    if let Some((bound, name)) = [(low, "lower"), (high, "upper")].into_iter().find(|(n, _)| !n.is_finite()) {
        let what = if bound.is_nan() { "NaN" } else { "infinity" };
        return Err(Error::invalid_parameter(format!("{name} bound cannot be {what}")));
    }
    check_order(a)?;
    low.random_until(high, |highest| integer_up_to(highest, c)).map(Datum::Numeric)
}

/// The Box-Muller transform of two uniform numbers above 0.
fn normal(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (mean, deviation) = (a.first().map_or(Ok(0.0), float8)?, a.get(1).map_or(Ok(1.0), float8)?);
    let radius = (-2.0 * (1.0 - fraction(c)).ln()).sqrt();
    let angle = std::f64::consts::TAU * (1.0 - fraction(c));
    Ok(Datum::Float8(mean + deviation * (radius * angle.sin())))
}

pub(super) const FUNCTIONS: &[Sig] =
    &[sig("random", &[], F8, |_, c| Ok(Datum::Float8(fraction(c)))).volatile()];

pub(super) const RECENT: &[Sig] = &[
    sig("random", &[I4, I4], I4, |a, c| Ok(Datum::Int4(integer_between(a, c)? as i32))).volatile(),
    sig("random", &[I8, I8], I8, |a, c| integer_between(a, c).map(Datum::Int8)).volatile(),
    sig("random", &[NUM, NUM], NUM, numeric_between).volatile(),
    sig("random_normal", &[], F8, normal).volatile(),
    sig("random_normal", &[F8], F8, normal).volatile(),
    sig("random_normal", &[F8, F8], F8, normal).volatile(),
];
