//! Mathematical functions.

use std::f64::consts::FRAC_PI_4;

use super::args::*;
use super::numbers::*;
use super::registry::*;
use crate::{Datum, Error, Interrupt, Numeric, Result, SqlState};

macro_rules! float_fn {
    (|$x:ident| $e:expr) => {
        |a, _| {
            let $x = float8(&a[0])?;
            Ok(Datum::Float8($e))
        }
    };
}

macro_rules! num_fn {
    (|$x:ident| $e:expr) => {
        |a, _| {
            let $x = numeric(&a[0])?;
            Ok(Datum::Numeric($e))
        }
    };
}

#[cold]
fn log_error(zero: bool) -> Error {
    Error::new(
        SqlState::INVALID_ARGUMENT_FOR_LOGARITHM,
        if zero { "cannot take logarithm of zero" } else { "cannot take logarithm of a negative number" },
    )
}

fn log_argument(x: f64) -> Result<f64> {
    if x == 0.0 {
        return Err(log_error(true));
    }
    if x < 0.0 {
        return Err(log_error(false));
    }
    Ok(x)
}

#[cold]
fn input_out_of_range() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range")
}

fn within(x: f64, ok: bool) -> Result<f64> {
    if ok || x.is_nan() { Ok(x) } else { Err(input_out_of_range()) }
}

/// One degree, as PostgreSQL writes it.
const RADIANS_PER_DEGREE: f64 = 0.017_453_292_519_943_295;

/// The sine of up to 30 degrees, exact at both ends.
fn sine_to_30(x: f64) -> f64 {
    (x * RADIANS_PER_DEGREE).sin() / (30.0 * RADIANS_PER_DEGREE).sin() / 2.0
}

/// The cosine of up to 60 degrees, exact at both ends.
fn cosine_to_60(x: f64) -> f64 {
    let drop = |x: f64| 1.0 - (x * RADIANS_PER_DEGREE).cos();
    1.0 - drop(x) / drop(60.0) / 2.0
}

fn sind(x: f64) -> Result<f64> {
    let x = within(x, x.is_finite())? % 360.0;
    let (mut x, mut sign) = if x < 0.0 { (-x, -1.0) } else { (x, 1.0) };
    if x > 180.0 {
        (x, sign) = (360.0 - x, -sign);
    }
    if x > 90.0 {
        x = 180.0 - x;
    }
    Ok(sign * if x <= 30.0 { sine_to_30(x) } else { cosine_to_60(90.0 - x) })
}

fn cosd(x: f64) -> Result<f64> {
    let mut x = (within(x, x.is_finite())? % 360.0).abs();
    let mut sign = 1.0;
    if x > 180.0 {
        x = 360.0 - x;
    }
    if x > 90.0 {
        (x, sign) = (180.0 - x, -1.0);
    }
    Ok(sign * if x <= 60.0 { cosine_to_60(x) } else { sine_to_30(90.0 - x) })
}

/// A quotient of sine and cosine, exact at 45 degrees and without a negative zero.
fn slope(rise: f64, run: f64) -> f64 {
    rise / run + 0.0
}

/// Of a sine up to a half, exact at both ends.
fn arcsine_to_30(x: f64) -> f64 {
    x.asin() / 0.5f64.asin() * 30.0
}

/// Of a cosine from a half on, exact at both ends.
fn arccosine_to_60(x: f64) -> f64 {
    x.acos() / 0.5f64.acos() * 60.0
}

fn asind(x: f64) -> Result<f64> {
    let a = within(x, x.abs() <= 1.0)?.abs();
    Ok(if a <= 0.5 { arcsine_to_30(a) } else { 90.0 - arccosine_to_60(a) }.copysign(x))
}

fn acosd(x: f64) -> Result<f64> {
    let complement = asind(x)?;
    Ok(if x > 0.5 { arccosine_to_60(x) } else { 90.0 - complement })
}

/// From here on a square leaves no room for what is added to it.
const LARGE: f64 = (1u64 << 28) as f64;

fn asinh(x: f64) -> f64 {
    let a = x.abs();
    let r = if !a.is_finite() {
        a
    } else if a > LARGE {
        a.ln() + std::f64::consts::LN_2
    } else if a > 2.0 {
        (2.0 * a + 1.0 / ((a * a + 1.0).sqrt() + a)).ln()
    } else {
        (a + a * a / (1.0 + (1.0 + a * a).sqrt())).ln_1p()
    };
    r.copysign(x)
}

fn acosh(x: f64) -> f64 {
    if x > LARGE {
        x.ln() + std::f64::consts::LN_2
    } else if x > 2.0 {
        (2.0 * x - 1.0 / (x + (x * x - 1.0).sqrt())).ln()
    } else {
        let t = x - 1.0;
        (t + (2.0 * t + t * t).sqrt()).ln_1p()
    }
}

fn gcd(a: i64, b: i64) -> i128 {
    let (mut a, mut b) = ((a as i128).abs(), (b as i128).abs());
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

fn lcm(a: i64, b: i64) -> i128 {
    if a == 0 || b == 0 { 0 } else { (a as i128).abs() / gcd(a, b) * (b as i128).abs() }
}

fn gcd_numeric(a: &[Datum], interrupt: &Interrupt, multiple: bool) -> Result<Datum> {
    let (x, y) = (numeric(&a[0])?.abs(), numeric(&a[1])?.abs());
    if !x.is_finite() || !y.is_finite() {
        return Ok(Numeric::NAN.into());
    }
    let (mut divisor, mut rest) = (x.clone(), y.clone());
    while !rest.is_zero() {
        interrupt.check()?;
        (rest, divisor) = (divisor.rem(&rest)?, rest);
    }
    let value = if multiple && !divisor.is_zero() { x.div_trunc(&divisor)?.mul(&y)? } else { divisor };
    Ok(value.round(x.scale().max(y.scale()).into()).into())
}

fn as_int4(v: i128) -> Result<Datum> {
    i32::try_from(v).map(Datum::Int4).map_err(|_| Error::out_of_range("integer"))
}

fn as_int8(v: i128) -> Result<Datum> {
    i64::try_from(v).map(Datum::Int8).map_err(|_| Error::out_of_range("bigint"))
}

fn rem_int<T: Copy + PartialEq + From<i8>>(x: T, y: T, rem: fn(T, T) -> T) -> Result<T> {
    if y == T::from(0) { Err(Error::division_by_zero()) } else { Ok(rem(x, y)) }
}

fn sign(x: f64) -> f64 {
    if x > 0.0 {
        1.0
    } else if x < 0.0 {
        -1.0
    } else {
        0.0
    }
}

fn width_bucket(x: &Numeric, low: &Numeric, high: &Numeric, count: i32) -> Result<Datum> {
    let bad = |m| Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET, m));
    if count <= 0 {
        return bad("count must be greater than zero");
    }
    if x.is_nan() || low.is_nan() || high.is_nan() {
        return bad("operand, lower bound, and upper bound cannot be NaN");
    }
    if !low.is_finite() || !high.is_finite() {
        return bad("lower and upper bounds must be finite");
    }
    if low == high {
        return bad("lower bound cannot equal upper bound");
    }
    let turned = low > high;
    let (below, above) = if turned { (x > low, x <= high) } else { (x < low, x >= high) };
    let bucket = if below {
        0
    } else if above {
        count as i64 + 1
    } else {
        let scaled = x.sub(low)?.mul(&Numeric::from(count as i64))?;
        scaled.div_trunc(&high.sub(low)?)?.to_i64().unwrap_or(0) + 1
    };
    as_int4(bucket as i128)
}

fn width_bucket_float(x: f64, low: f64, high: f64, count: i32) -> Result<Datum> {
    // Errors and the outer buckets depend only on the order of the three.
    let rank = |v: f64| {
        Numeric::from_f64(if v.is_finite() {
            [x, low, high].iter().filter(|w| **w < v).count() as f64
        } else {
            v
        })
    };
    match width_bucket(&rank(x), &rank(low), &rank(high), count)? {
        Datum::Int4(n) if (1..=count).contains(&n) => {
            // Scaled by a power of two where a product could overflow.
            let scale = if low.abs().max(high.abs()) > 1e290 { 0.5f64.powi(64) } else { 1.0 };
            let [x, low, high] = [x, low, high].map(|v| v * scale);
            as_int4((f64::from(count) * (x - low) / (high - low) + 1.0) as i128)
        }
        outer => Ok(outer),
    }
}

/// How many of the sorted thresholds the value reaches.
fn threshold_bucket(x: &Datum, thresholds: &crate::Array) -> Result<Datum> {
    if thresholds.dimensions().len() > 1 {
        return Err(crate::containers::array::subscript_error("thresholds must be one-dimensional array"));
    }
    if thresholds.items.iter().any(Datum::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "thresholds array must not contain NULLs"));
    }
    Ok(Datum::Int4(thresholds.items.partition_point(|t| t <= x) as i32))
}

fn factorial(n: i64, interrupt: &Interrupt) -> Result<Datum> {
    if n < 0 {
        return Err(Error::new(
            SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
            "factorial of a negative number is undefined",
        ));
    }
    if n > 32_177 {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format"));
    }
    let mut r = Numeric::ONE;
    for k in 2..=n {
        interrupt.check()?;
        r = r.mul(&k.into())?;
    }
    Ok(Datum::Numeric(r))
}

fn exp_float(x: f64) -> Result<f64> {
    checked(x.exp(), x.is_finite(), x == f64::NEG_INFINITY)
}

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("abs", &[I2], I2, abs_int2),
    sig("abs", &[I4], I4, abs_int4),
    sig("abs", &[I8], I8, abs_int8),
    sig("abs", &[NUM], NUM, abs_numeric),
    sig("abs", &[F4], F4, abs_float4),
    sig("abs", &[F8], F8, abs_float8),
    sig("ceil", &[NUM], NUM, num_fn!(|x| x.ceil().checked()?)),
    sig("ceil", &[F8], F8, float_fn!(|x| x.ceil())),
    sig("ceiling", &[NUM], NUM, num_fn!(|x| x.ceil().checked()?)),
    sig("ceiling", &[F8], F8, float_fn!(|x| x.ceil())),
    sig("floor", &[NUM], NUM, num_fn!(|x| x.floor().checked()?)),
    sig("floor", &[F8], F8, float_fn!(|x| x.floor())),
    sig("round", &[NUM], NUM, num_fn!(|x| x.round(0).checked()?)),
    sig("round", &[NUM, I4], NUM, |a, _| Ok(numeric(&a[0])?.round(int4(&a[1])?).checked()?.into())),
    sig("round", &[F8], F8, float_fn!(|x| x.round_ties_even())),
    sig("trunc", &[NUM], NUM, num_fn!(|x| x.trunc(0))),
    sig("trunc", &[NUM, I4], NUM, |a, _| Ok(Datum::Numeric(numeric(&a[0])?.trunc(int4(&a[1])?)))),
    sig("trunc", &[F8], F8, float_fn!(|x| x.trunc())),
    sig("sign", &[NUM], NUM, num_fn!(|x| if x.is_nan() { x.clone() } else { (x.signum() as i64).into() })),
    sig("sign", &[F8], F8, float_fn!(|x| sign(x))),
    sig("sqrt", &[NUM], NUM, num_fn!(|x| x.sqrt()?)),
    sig("sqrt", &[F8], F8, sqrt_float),
    sig("cbrt", &[F8], F8, float_fn!(|x| x.cbrt())),
    sig("power", &[NUM, NUM], NUM, power_numeric),
    sig("power", &[F8, F8], F8, power_float),
    sig("pow", &[NUM, NUM], NUM, power_numeric),
    sig("pow", &[F8, F8], F8, power_float),
    sig("exp", &[NUM], NUM, |a, c| Ok(numeric(&a[0])?.exp(&c.settings.interrupt)?.into())),
    sig("exp", &[F8], F8, float_fn!(|x| exp_float(x)?)),
    sig("ln", &[NUM], NUM, |a, c| Ok(numeric(&a[0])?.ln(&c.settings.interrupt)?.into())),
    sig("ln", &[F8], F8, float_fn!(|x| log_argument(x)?.ln())),
    sig("log", &[NUM], NUM, |a, c| {
        Ok(Numeric::log(&10.into(), numeric(&a[0])?, &c.settings.interrupt)?.into())
    }),
    sig("log", &[F8], F8, float_fn!(|x| log_argument(x)?.log10())),
    sig("log10", &[NUM], NUM, |a, c| {
        Ok(Numeric::log(&10.into(), numeric(&a[0])?, &c.settings.interrupt)?.into())
    }),
    sig("log10", &[F8], F8, float_fn!(|x| log_argument(x)?.log10())),
    sig("log", &[NUM, NUM], NUM, |a, c| {
        let (base, x) = (numeric(&a[0])?, numeric(&a[1])?);
        Ok(Datum::Numeric(if base.is_nan() || x.is_nan() {
            Numeric::NAN
        } else {
            Numeric::log(base, x, &c.settings.interrupt)?
        }))
    }),
    sig("mod", &[I2, I2], I2, |a, _| {
        Ok(Datum::Int2(rem_int(int2(&a[0])?, int2(&a[1])?, i16::wrapping_rem)?))
    }),
    sig("mod", &[I4, I4], I4, |a, _| {
        Ok(Datum::Int4(rem_int(int4(&a[0])?, int4(&a[1])?, i32::wrapping_rem)?))
    }),
    sig("mod", &[I8, I8], I8, |a, _| {
        Ok(Datum::Int8(rem_int(int8(&a[0])?, int8(&a[1])?, i64::wrapping_rem)?))
    }),
    sig("mod", &[NUM, NUM], NUM, |a, _| Ok(Datum::Numeric(numeric(&a[0])?.rem(numeric(&a[1])?)?))),
    sig("div", &[NUM, NUM], NUM, |a, _| Ok(Datum::Numeric(numeric(&a[0])?.div_trunc(numeric(&a[1])?)?))),
    sig("gcd", &[I4, I4], I4, |a, _| as_int4(gcd(int4(&a[0])? as i64, int4(&a[1])? as i64))),
    sig("gcd", &[I8, I8], I8, |a, _| as_int8(gcd(int8(&a[0])?, int8(&a[1])?))),
    sig("lcm", &[I4, I4], I4, |a, _| as_int4(lcm(int4(&a[0])? as i64, int4(&a[1])? as i64))),
    sig("lcm", &[I8, I8], I8, |a, _| as_int8(lcm(int8(&a[0])?, int8(&a[1])?))),
    sig("gcd", &[NUM, NUM], NUM, |a, c| gcd_numeric(a, &c.settings.interrupt, false)),
    sig("lcm", &[NUM, NUM], NUM, |a, c| gcd_numeric(a, &c.settings.interrupt, true)),
    sig("factorial", &[I8], NUM, |a, c| factorial(int8(&a[0])?, &c.settings.interrupt)),
    sig("scale", &[NUM], I4, |a, _| {
        let n = numeric(&a[0])?;
        Ok(if n.is_finite() { Datum::Int4(n.scale() as i32) } else { Datum::Null })
    }),
    sig("min_scale", &[NUM], I4, |a, _| {
        let n = numeric(&a[0])?;
        Ok(if n.is_finite() { Datum::Int4(n.trim_scale().scale() as i32) } else { Datum::Null })
    }),
    sig("trim_scale", &[NUM], NUM, num_fn!(|x| x.trim_scale())),
    sig("width_bucket", &[NUM, NUM, NUM, I4], I4, |a, _| {
        width_bucket(numeric(&a[0])?, numeric(&a[1])?, numeric(&a[2])?, int4(&a[3])?)
    }),
    sig("width_bucket", &[F8, F8, F8, I4], I4, |a, _| {
        width_bucket_float(float8(&a[0])?, float8(&a[1])?, float8(&a[2])?, int4(&a[3])?)
    }),
    sig("width_bucket", &[P::Element, P::Array], I4, |a, _| threshold_bucket(&a[0], array(&a[1])?)),
    sig("num_nulls", &[P::Any], I4, |a, _| Ok(Datum::Int4(a.iter().filter(|d| d.is_null()).count() as i32)))
        .with_nulls()
        .variadic(),
    sig("num_nonnulls", &[P::Any], I4, |a, _| {
        Ok(Datum::Int4(a.iter().filter(|d| !d.is_null()).count() as i32))
    })
    .with_nulls()
    .variadic(),
    sig("pi", &[], F8, |_, _| Ok(Datum::Float8(std::f64::consts::PI))),
    sig("degrees", &[F8], F8, float_fn!(|x| checked(x / RADIANS_PER_DEGREE, x.is_finite(), x == 0.0)?)),
    sig("radians", &[F8], F8, float_fn!(|x| checked(x * RADIANS_PER_DEGREE, x.is_finite(), x == 0.0)?)),
    sig("sin", &[F8], F8, float_fn!(|x| within(x, x.is_finite())?.sin())),
    sig("cos", &[F8], F8, float_fn!(|x| within(x, x.is_finite())?.cos())),
    sig("tan", &[F8], F8, float_fn!(|x| within(x, x.is_finite())?.tan())),
    sig("cot", &[F8], F8, float_fn!(|x| 1.0 / within(x, x.is_finite())?.tan())),
    sig("asin", &[F8], F8, float_fn!(|x| within(x, x.abs() <= 1.0)?.asin())),
    sig("acos", &[F8], F8, float_fn!(|x| within(x, x.abs() <= 1.0)?.acos())),
    sig("atan", &[F8], F8, float_fn!(|x| x.atan())),
    sig("atan2", &[F8, F8], F8, |a, _| Ok(Datum::Float8(float8(&a[0])?.atan2(float8(&a[1])?)))),
    sig("sinh", &[F8], F8, float_fn!(|x| x.sinh())),
    sig("cosh", &[F8], F8, float_fn!(|x| x.cosh())),
    sig("tanh", &[F8], F8, float_fn!(|x| x.tanh())),
    sig("asinh", &[F8], F8, float_fn!(|x| asinh(x))),
    sig("acosh", &[F8], F8, float_fn!(|x| acosh(within(x, x >= 1.0)?))),
    sig("atanh", &[F8], F8, float_fn!(|x| within(x, x.abs() <= 1.0)?.atanh())),
    sig("sind", &[F8], F8, float_fn!(|x| sind(x)?)),
    sig("cosd", &[F8], F8, float_fn!(|x| cosd(x)?)),
    sig("tand", &[F8], F8, float_fn!(|x| slope(sind(x)?, cosd(x)?))),
    sig("cotd", &[F8], F8, float_fn!(|x| slope(cosd(x)?, sind(x)?))),
    sig("asind", &[F8], F8, float_fn!(|x| asind(x)?)),
    sig("acosd", &[F8], F8, float_fn!(|x| acosd(x)?)),
    sig("atand", &[F8], F8, float_fn!(|x| x.atan() / FRAC_PI_4 * 45.0)),
    sig("atan2d", &[F8, F8], F8, |a, _| {
        Ok(Datum::Float8(float8(&a[0])?.atan2(float8(&a[1])?) / FRAC_PI_4 * 45.0))
    }),
    sig("setseed", &[F8], P::T(crate::Type::Void), set_seed).volatile(),
];

fn set_seed(a: &[Datum], c: &crate::EvalContext<'_>) -> Result<Datum> {
    let seed = float8(&a[0])?;
    if !(-1.0..=1.0).contains(&seed) {
        return Err(Error::invalid_parameter(format!(
            "setseed parameter {seed} is out of allowed range [-1,1]"
        )));
    }
    c.settings.set_seed(seed);
    Ok(Datum::text(""))
}

pub(super) const RECENT: &[Sig] = &[
    sig("erf", &[F8], F8, float_fn!(|x| libm::erf(x))),
    sig("erfc", &[F8], F8, float_fn!(|x| libm::erfc(x))),
    sig("gamma", &[F8], F8, float_fn!(|x| gamma(x)?)),
    sig("lgamma", &[F8], F8, float_fn!(|x| checked(libm::lgamma(x), x.is_finite(), true)?)),
];

fn gamma(x: f64) -> Result<f64> {
    let is_pole = x <= 0.0 && x == x.floor();
    checked(if is_pole { f64::INFINITY } else { libm::tgamma(x) }, x != f64::INFINITY, false)
}
