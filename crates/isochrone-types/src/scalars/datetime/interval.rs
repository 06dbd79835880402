//! Arithmetic with intervals.
//!
//! An infinite operand gives an infinite result. Failure: 22008 when infinities cancel each other, and when
//! finite operands leave the range.

use super::*;
use crate::datum::Interval;

/// 1 for `infinity`, -1 for `-infinity`, and 0 for any other interval.
fn infinite_sign(v: &Interval) -> i32 {
    if v.is_finite() { 0 } else { v.months.signum() }
}

/// The same for a timestamp.
fn infinite_stamp_sign(ts: i64) -> i32 {
    if is_infinite(ts) { ts.signum() as i32 } else { 0 }
}

/// The infinity that has the sign of this number. Zero is out of range.
fn infinity(sign: i32) -> Result<Interval> {
    match sign {
        0 => Err(interval_out_of_range()),
        1.. => Ok(Interval::INFINITY),
        _ => Ok(Interval::NEG_INFINITY),
    }
}

/// The sum of two intervals, part by part.
pub(crate) fn add(a: &Interval, b: &Interval) -> Result<Interval> {
    if !a.is_finite() || !b.is_finite() {
        return infinity(infinite_sign(a) + infinite_sign(b));
    }
    let sum = || {
        Some(Interval {
            months: a.months.checked_add(b.months)?,
            days: a.days.checked_add(b.days)?,
            micros: a.micros.checked_add(b.micros)?,
        })
    };
    sum().filter(Interval::is_finite).ok_or_else(interval_out_of_range)
}

/// The difference of two intervals, part by part.
pub(crate) fn sub(a: &Interval, b: &Interval) -> Result<Interval> {
    if !a.is_finite() || !b.is_finite() {
        return infinity(infinite_sign(a) - infinite_sign(b));
    }
    let difference = || {
        Some(Interval {
            months: a.months.checked_sub(b.months)?,
            days: a.days.checked_sub(b.days)?,
            micros: a.micros.checked_sub(b.micros)?,
        })
    };
    difference().filter(Interval::is_finite).ok_or_else(interval_out_of_range)
}

/// The negated interval.
pub(crate) fn neg(a: &Interval) -> Result<Interval> {
    if !a.is_finite() {
        return infinity(-infinite_sign(a));
    }
    let n = || {
        Some(Interval {
            months: a.months.checked_neg()?,
            days: a.days.checked_neg()?,
            micros: a.micros.checked_neg()?,
        })
    };
    n().filter(Interval::is_finite).ok_or_else(interval_out_of_range)
}

/// The interval times a number; fractions of months go to days, of days to time.
pub(crate) fn mul(a: &Interval, factor: f64) -> Result<Interval> {
    if !a.is_finite() || factor.is_infinite() {
        return infinity(a.span().signum() as i32 * (i32::from(factor > 0.0) - i32::from(factor < 0.0)));
    }
    scale(a, |v| v * factor)
}

/// The interval divided by a number.
pub(crate) fn div(a: &Interval, divisor: f64) -> Result<Interval> {
    if divisor == 0.0 {
        return Err(Error::division_by_zero());
    }
    if !a.is_finite() {
        return mul(a, if divisor.is_finite() { divisor } else { 0.0 });
    }
    scale(a, |v| v / divisor)
}

fn scale(a: &Interval, f: impl Fn(f64) -> f64) -> Result<Interval> {
    let round6 = |v: f64| (v * 1e6).round_ties_even() / 1e6;
    let (months, days) = (f(a.months as f64), f(a.days as f64));
    let in_range = |v: f64| (i32::MIN as f64..=i32::MAX as f64).contains(&v);
    if !in_range(months) || !in_range(days) {
        return Err(interval_out_of_range());
    }
    let month_days = round6((months - months.trunc()) * 30.0);
    let mut seconds = round6((days - days.trunc() + month_days - month_days.trunc()) * 86_400.0);
    let mut whole_days = days.trunc() + month_days.trunc();
    if seconds.abs() >= 86_400.0 {
        let carry = (seconds / 86_400.0).trunc();
        whole_days += carry;
        seconds -= carry * 86_400.0;
    }
    let micros = (f(a.micros as f64) + seconds * 1e6).round_ties_even();
    if !in_range(whole_days) || !micros.is_finite() || micros.abs() >= i64::MAX as f64 {
        return Err(interval_out_of_range());
    }
    Ok(Interval { months: months as i32, days: whole_days as i32, micros: micros as i64 })
}

/// Moves hours beyond a day to days (`justify_hours`).
pub(crate) fn justify_hours(a: &Interval) -> Result<Interval> {
    if !a.is_finite() {
        return Ok(*a);
    }
    let mut days = a.days as i64 + a.micros / DAY_MICROS;
    let mut micros = a.micros % DAY_MICROS;
    if days > 0 && micros < 0 {
        micros += DAY_MICROS;
        days -= 1;
    } else if days < 0 && micros > 0 {
        micros -= DAY_MICROS;
        days += 1;
    }
    Ok(Interval { months: a.months, days: days.try_into().map_err(|_| interval_out_of_range())?, micros })
}

/// Moves 30 days to a month (`justify_days`).
pub(crate) fn justify_days(a: &Interval) -> Result<Interval> {
    if !a.is_finite() {
        return Ok(*a);
    }
    let mut months = a.months as i64 + (a.days / 30) as i64;
    let mut days = a.days % 30;
    if months > 0 && days < 0 {
        days += 30;
        months -= 1;
    } else if months < 0 && days > 0 {
        days -= 30;
        months += 1;
    }
    Ok(Interval { months: months.try_into().map_err(|_| interval_out_of_range())?, days, micros: a.micros })
}

/// Both, with one sign throughout (`justify_interval`).
pub(crate) fn justify_interval(a: &Interval) -> Result<Interval> {
    if !a.is_finite() {
        return Ok(*a);
    }
    let mut days = a.days as i64 + a.micros / DAY_MICROS;
    let mut micros = a.micros % DAY_MICROS;
    let mut months = a.months as i64 + days / 30;
    days %= 30;
    if months > 0 && (days < 0 || (days == 0 && micros < 0)) {
        days += 30;
        months -= 1;
    } else if months < 0 && (days > 0 || (days == 0 && micros > 0)) {
        days -= 30;
        months += 1;
    }
    if days > 0 && micros < 0 {
        micros += DAY_MICROS;
        days -= 1;
    } else if days < 0 && micros > 0 {
        micros -= DAY_MICROS;
        days += 1;
    }
    let months = months.try_into().map_err(|_| interval_out_of_range())?;
    Ok(Interval { months, days: days as i32, micros })
}

/// The sum of a timestamp and an interval, of which at least one is infinite.
fn infinite_sum(ts: i64, v: &Interval) -> Result<i64> {
    match infinite_stamp_sign(ts) + infinite_sign(v) {
        0 => Err(timestamp_out_of_range()),
        1.. => Ok(TIMESTAMP_INFINITY),
        _ => Ok(TIMESTAMP_NEG_INFINITY),
    }
}

/// A local timestamp plus an interval: months first (to the last day of a shorter month), then days, then time.
pub(crate) fn add_to_timestamp(ts: i64, v: &Interval) -> Result<i64> {
    if is_infinite(ts) || !v.is_finite() {
        return infinite_sum(ts, v);
    }
    let ts = add_months_days(ts, v)?;
    ts.checked_add(v.micros).and_then(check_timestamp).ok_or_else(timestamp_out_of_range)
}

fn add_months_days(ts: i64, v: &Interval) -> Result<i64> {
    let mut c = Civil::from_timestamp(ts);
    let mut days = c.days();
    if v.months != 0 {
        let m = c.year * 12 + c.month - 1 + v.months as i64;
        c.year = m.div_euclid(12);
        c.month = m.rem_euclid(12) + 1;
        c.day = c.day.min(days_in_month(c.year, c.month));
        days = c.days();
    }
    (days + v.days as i64)
        .checked_mul(DAY_MICROS)
        .and_then(|d| d.checked_add(c.micros))
        .ok_or_else(timestamp_out_of_range)
}

/// A timestamptz plus an interval: months and days are of the zone's local time, time is absolute.
pub(crate) fn add_to_timestamptz(ts: i64, v: &Interval, zone: &TimeZone) -> Result<i64> {
    if is_infinite(ts) || !v.is_finite() {
        return infinite_sum(ts, v);
    }
    // Months and days are two steps: each may land in an hour that the zone skips.
    let mut moved = ts;
    for step in [Interval { days: 0, ..*v }, Interval { months: 0, ..*v }] {
        if step.months != 0 || step.days != 0 {
            moved = from_local(zone, add_months_days(to_local(zone, moved)?, &step)?)?;
        }
    }
    moved.checked_add(v.micros).and_then(check_timestamp).ok_or_else(timestamp_out_of_range)
}

/// `a - b` of two timestamps, in days and time.
pub(crate) fn between(a: i64, b: i64) -> Result<Interval> {
    if is_infinite(a) || is_infinite(b) {
        return infinity(infinite_stamp_sign(a) - infinite_stamp_sign(b));
    }
    let micros = a.checked_sub(b).ok_or_else(interval_out_of_range)?;
    justify_hours(&Interval { months: 0, days: 0, micros })
}

/// `age(a, b)`: years, months, days and time between two local timestamps.
pub(crate) fn age(a: i64, b: i64) -> Result<Interval> {
    if is_infinite(a) || is_infinite(b) {
        return between(a, b);
    }
    let sign = if a < b { -1 } else { 1 };
    let (late, early) = if a < b { (b, a) } else { (a, b) };
    let (l, e) = (Civil::from_timestamp(late), Civil::from_timestamp(early));
    let mut micros = l.micros - e.micros;
    let mut days = l.day - e.day;
    let mut months = (l.year - e.year) * 12 + l.month - e.month;
    if micros < 0 {
        micros += DAY_MICROS;
        days -= 1;
    }
    if days < 0 {
        // The month borrowed from is the earlier one's, whichever argument that is.
        days += days_in_month(e.year, e.month);
        months -= 1;
    }
    Ok(Interval { months: (sign * months) as i32, days: (sign * days) as i32, micros: sign * micros })
}
