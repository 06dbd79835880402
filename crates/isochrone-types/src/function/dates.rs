//! Dates, times, intervals, and what the clock says.

use super::args::*;
use super::registry::*;
use crate::datum::{DATE_INFINITY, DATE_NEG_INFINITY};
use crate::scalars::datetime::{
    self, DAY_MICROS, EPOCH_SECONDS, SECOND_MICROS, days_from_civil, days_in_month, fields, interval as ival,
    is_infinite,
};
use crate::settings::TimeZone;
use crate::{Datum, Error, EvalContext, Interval, Numeric, Result, SqlState};

type Ctx<'a> = EvalContext<'a>;

fn date_plus(d: i32, n: i64) -> Result<Datum> {
    if d == DATE_INFINITY || d == DATE_NEG_INFINITY {
        return Ok(Datum::Date(d));
    }
    i32::try_from(d as i64 + n)
        .ok()
        .filter(|d| (datetime::DATE_MIN..=datetime::DATE_MAX).contains(d))
        .map(Datum::Date)
        .ok_or_else(datetime::date_out_of_range)
}

fn date_minus_date(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let (x, y) = (date(&a[0])?, date(&a[1])?);
    if [x, y].iter().any(|d| *d == DATE_INFINITY || *d == DATE_NEG_INFINITY) {
        return Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "cannot subtract infinite dates"));
    }
    Ok(Datum::Int4(x - y))
}

fn ts_minus_ts(x: i64, y: i64) -> Result<Datum> {
    ival::between(x, y).map(Datum::Interval)
}

/// Takes an interval off what `plus` adds one to. No finite one moves an infinite moment.
fn minus(ts: i64, v: &Interval, plus: impl Fn(i64, &Interval) -> Result<Datum>) -> Result<Datum> {
    plus(ts, &if is_infinite(ts) && v.is_finite() { Interval::default() } else { ival::neg(v)? })
}

/// A moment in a zone that lies an interval east of Greenwich; `sign` is that of the way there.
fn moved(v: &Interval, ts: i64, sign: i64) -> Result<i64> {
    if is_infinite(ts) {
        return Ok(ts);
    }
    if v.months != 0 || v.days != 0 {
        return Err(Error::invalid_parameter("interval time zone must not include months or days"));
    }
    let east = v.micros / SECOND_MICROS * SECOND_MICROS;
    ts.checked_add(sign * east)
        .and_then(datetime::check_timestamp)
        .ok_or_else(datetime::timestamp_out_of_range)
}

fn ts_plus(ts: i64, v: &Interval) -> Result<Datum> {
    Ok(Datum::Timestamp(ival::add_to_timestamp(ts, v)?))
}

fn tz_plus(ts: i64, v: &Interval, c: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Timestamptz(ival::add_to_timestamptz(ts, v, &c.settings.time_zone)?))
}

/// A time of day, moved by an interval in the direction of `sign`.
fn on_clock(t: i64, v: &Interval, sign: i64) -> Result<i64> {
    match sign {
        _ if v.is_finite() => Ok((t + v.micros % DAY_MICROS * sign).rem_euclid(DAY_MICROS)),
        1 => Err(field_overflow("cannot add infinite interval to time".to_owned())),
        _ => Err(field_overflow("cannot subtract infinite interval from time".to_owned())),
    }
}

fn time_plus(t: &Datum, v: &Datum, sign: i64) -> Result<Datum> {
    on_clock(time(t)?, &interval(v)?, sign).map(Datum::Time)
}

/// `date_add` and `date_subtract`. Days and months are those of the given zone, or else of the session's.
fn date_add<const SUBTRACTS: bool>(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let named = a.get(2).map(|name| TimeZone::for_arithmetic(short_text(name)?)).transpose()?;
    let zone = named.as_ref().unwrap_or(&c.settings.time_zone);
    let plus = |ts, v: &Interval| ival::add_to_timestamptz(ts, v, zone).map(Datum::Timestamptz);
    let (ts, v) = (timestamptz(&a[0])?, interval(&a[1])?);
    if SUBTRACTS { minus(ts, &v, plus) } else { plus(ts, &v) }
}

/// `AT LOCAL`.
fn at_local(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let zone = &c.settings.time_zone;
    match &a[0] {
        Datum::Timestamp(t) => datetime::from_local(zone, *t).map(Datum::Timestamptz),
        Datum::Timestamptz(t) if is_infinite(*t) => Ok(Datum::Timestamp(*t)),
        Datum::Timestamptz(t) => datetime::check_timestamp(datetime::to_local(zone, *t)?)
            .map(Datum::Timestamp)
            .ok_or_else(datetime::timestamp_out_of_range),
        time => timetz_at(time, zone, c),
    }
}

fn timetz(d: &Datum) -> Result<(i64, i32)> {
    if let Datum::Timetz(t, east) = d {
        Ok((*t, *east))
    } else {
        Err(Error::internal("a timetz was expected"))
    }
}

fn timetz_plus(d: &Datum, v: &Datum, sign: i64) -> Result<Datum> {
    let (t, east) = timetz(d)?;
    Ok(Datum::Timetz(on_clock(t, &interval(v)?, sign)?, east))
}

fn timetz_in_zone(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let zone = match &a[0] {
        Datum::Interval(v) => TimeZone::of_interval(v)?,
        name => TimeZone::at(short_text(name)?, c.settings.transaction_time, false)?,
    };
    timetz_at(&a[1], &zone, c)
}

/// The same time on the clocks of a zone, as they are set today.
fn timetz_at(time: &Datum, zone: &TimeZone, c: &Ctx<'_>) -> Result<Datum> {
    let ((t, east), there) = (timetz(time)?, zone.offset_at(c.settings.transaction_time));
    Ok(Datum::Timetz((t + i64::from(there - east) * SECOND_MICROS).rem_euclid(DAY_MICROS), there))
}

/// The start of the transaction, with as many digits as an argument says.
fn now(a: &[Datum], c: &Ctx<'_>) -> Result<i64> {
    Ok(round_to(c.settings.transaction_time, a.first().map_or(Ok(6), int4)?))
}

fn local_timestamp(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    datetime::to_local(&c.settings.time_zone, now(a, c)?).map(Datum::Timestamp)
}

fn local_time(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Time(timetz(&current_time(a, c)?)?.0))
}

fn current_time(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (zone, now) = (&c.settings.time_zone, now(a, c)?);
    Ok(Datum::Timetz(datetime::to_local(zone, now)?.rem_euclid(DAY_MICROS), zone.offset_at(now)))
}

fn float_of(n: Option<Numeric>) -> Datum {
    n.map_or(Datum::Null, |n| Datum::Float8(n.to_f64()))
}

fn numeric_of(n: Option<Numeric>) -> Datum {
    n.map_or(Datum::Null, Datum::Numeric)
}

fn field_of(a: &[Datum], c: &Ctx<'_>) -> Result<Option<Numeric>> {
    let field = short_text(&a[0])?;
    match &a[1] {
        Datum::Timestamp(t) => fields::extract_timestamp(field, *t, None),
        Datum::Timestamptz(t) => fields::extract_timestamp(field, *t, Some(&c.settings.time_zone)),
        Datum::Date(d) => fields::extract_date(field, *d),
        Datum::Time(t) => fields::extract_time(field, *t).map(Some),
        Datum::Timetz(t, east) => fields::extract_timetz(field, *t, i64::from(*east)).map(Some),
        d => fields::extract_interval(field, &interval(d)?),
    }
}

fn extract(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok(numeric_of(field_of(a, c)?))
}

/// Of a date it is the part of its first moment.
fn date_part(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok(float_of(match &a[1] {
        Datum::Date(d) => {
            fields::extract_timestamp(short_text(&a[0])?, datetime::date_to_timestamp(*d)?, None)?
        }
        _ => field_of(a, c)?,
    }))
}

fn field_overflow(what: String) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, what)
}

fn make_days(y: i32, m: i32, d: i32) -> Result<i64> {
    let year = if y < 0 { y as i64 + 1 } else { y as i64 };
    if y == 0 || !(1..=12).contains(&m) || d < 1 || d as i64 > days_in_month(year, m as i64) {
        return Err(field_overflow(format!("date field value out of range: {y}-{m:02}-{d:02}")));
    }
    Ok(days_from_civil(year, m as i64, d as i64))
}

fn make_date(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let days = make_days(int4(&a[0])?, int4(&a[1])?, int4(&a[2])?)?;
    date_plus(0, days)
}

fn make_clock(h: i32, m: i32, s: f64) -> Result<i64> {
    let micros = (s * 1e6).round_ties_even();
    if !(0..=24).contains(&h) || !(0..60).contains(&m) || !(0.0..=60e6).contains(&micros) {
        return Err(field_overflow(format!("time field value out of range: {h}:{m:02}:{s}")));
    }
    let t = (h as i64 * 3600 + m as i64 * 60) * SECOND_MICROS + micros as i64;
    if t > DAY_MICROS {
        return Err(field_overflow(format!("time field value out of range: {h}:{m:02}:{s}")));
    }
    Ok(t)
}

fn make_stamp(a: &[Datum]) -> Result<i64> {
    let days = make_days(int4(&a[0])?, int4(&a[1])?, int4(&a[2])?)?;
    let t = make_clock(int4(&a[3])?, int4(&a[4])?, float8(&a[5])?)?;
    days.checked_mul(DAY_MICROS)
        .and_then(|d| d.checked_add(t))
        .and_then(datetime::check_timestamp)
        .ok_or_else(datetime::timestamp_out_of_range)
}

fn make_interval(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let two = |at: usize, factor: i64| {
        Ok::<_, Error>(i64::from(int4(&a[at])?) * factor + i64::from(int4(&a[at + 1])?))
    };
    let seconds = float8(&a[6])?;
    let micros = i128::from(two(4, 60)? * 60) * 1_000_000;
    let micros = micros.saturating_add((seconds * 1e6).round_ties_even() as i128);
    match (two(0, 12)?.try_into(), two(2, 7)?.try_into(), micros.try_into()) {
        (Ok(months), Ok(days), Ok(micros))
            if seconds.is_finite() && (Interval { months, days, micros }).is_finite() =>
        {
            Ok(Datum::Interval(Interval { months, days, micros }))
        }
        _ => Err(datetime::interval_out_of_range()),
    }
}

fn to_timestamp(a: &[Datum], _: &Ctx<'_>) -> Result<Datum> {
    let s = float8(&a[0])?;
    if s.is_nan() {
        return Err(field_overflow("timestamp cannot be NaN".to_owned()));
    }
    if s.is_infinite() {
        return Ok(Datum::Timestamptz(if s > 0.0 { i64::MAX } else { i64::MIN }));
    }
    let micros = ((s - EPOCH_SECONDS as f64) * 1e6).round_ties_even();
    if micros < datetime::TIMESTAMP_MIN as f64 || micros >= datetime::TIMESTAMP_END as f64 {
        return Err(field_overflow(format!("timestamp out of range: \"{s}\"")));
    }
    Ok(Datum::Timestamptz(micros as i64))
}

fn current_date(c: &Ctx<'_>) -> Result<i32> {
    Ok(datetime::timestamp_to_date(datetime::to_local(&c.settings.time_zone, c.settings.transaction_time)?))
}

fn transaction_time(_: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    Ok(Datum::Timestamptz(c.settings.transaction_time))
}

fn round_to(ts: i64, digits: i32) -> i64 {
    let step = 10i64.pow(6 - digits.clamp(0, 6) as u32);
    (ts + step / 2).div_euclid(step) * step
}

fn age_from_today(local: i64, c: &Ctx<'_>) -> Result<Datum> {
    let midnight = datetime::date_to_timestamp(current_date(c)?)?;
    Ok(Datum::Interval(ival::age(midnight, local)?))
}

fn date_bin(a: &[Datum], ts: i64, origin: i64) -> Result<i64> {
    let v = interval(&a[0])?;
    if is_infinite(ts) {
        return Ok(ts);
    }
    if is_infinite(origin) {
        return Err(field_overflow("origin out of range".to_owned()));
    }
    if !v.is_finite() {
        return Err(field_overflow("timestamps cannot be binned into infinite intervals".to_owned()));
    }
    if v.months != 0 {
        return Err(Error::unsupported("binning timestamps into intervals containing months or years"));
    }
    let step = v.days as i128 * DAY_MICROS as i128 + v.micros as i128;
    let step = i64::try_from(step).map_err(|_| datetime::interval_out_of_range())?;
    if step <= 0 {
        return Err(field_overflow("stride must be greater than zero".to_owned()));
    }
    let diff = ts.checked_sub(origin).ok_or_else(datetime::interval_out_of_range)?;
    ts.checked_sub(diff.rem_euclid(step))
        .and_then(datetime::check_timestamp)
        .ok_or_else(datetime::timestamp_out_of_range)
}

fn date_at(day: &Datum, micros: i64) -> Result<i64> {
    ival::add_to_timestamp(datetime::date_to_timestamp(date(day)?)?, &Interval { months: 0, days: 0, micros })
}

fn date_at_timetz(day: &Datum, time: &Datum) -> Result<Datum> {
    let (micros, east) = timetz(time)?;
    date_at(day, micros - i64::from(east) * SECOND_MICROS).map(Datum::Timestamptz)
}

/// An offset counts east here, as in a literal.
fn make_in_zone(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let (local, name) = (make_stamp(a)?, short_text(&a[6])?);
    let zone = if name.starts_with(|c: char| c.is_ascii_digit() || "+-".contains(c)) {
        let time = crate::text::parse_text(&crate::Type::Timetz(None), &format!("00:00 {name}"), c.settings);
        let east = time.and_then(|t| timetz(&t)).ok().filter(|_| name.starts_with(['+', '-']));
        east.and_then(|(_, east)| TimeZone::fixed(east))
            .ok_or_else(|| Error::invalid_parameter(format!("invalid numeric time zone \"{name}\"")))?
    } else {
        TimeZone::at(name, local, true)?
    };
    datetime::from_local(&zone, local).map(Datum::Timestamptz)
}

/// Two periods, each given by its ends in any order, or by its start and length.
fn overlaps(a: &[Datum], c: &Ctx<'_>) -> Result<Datum> {
    let period = |at: usize| {
        let other = match (&a[at], &a[at + 1]) {
            (Datum::Timestamp(t), Datum::Interval(v)) => ts_plus(*t, v)?,
            (Datum::Timestamptz(t), Datum::Interval(v)) => tz_plus(*t, v, c)?,
            (Datum::Time(t), Datum::Interval(v)) => Datum::Time(on_clock(*t, v, 1)?),
            (_, Datum::Interval(_)) => Datum::Null,
            (_, end) => end.clone(),
        };
        // NULL sorts last.
        let mut ends = [a[at].clone(), other];
        ends.sort();
        Ok::<_, Error>(ends)
    };
    let mut both = [period(0)?, period(2)?];
    both.sort();
    let [[start, end], [later, later_end]] = both;
    Ok(if end.is_null() || later_end.is_null() && !(start < later && later < end) {
        Datum::Null
    } else {
        (start == later || later < end).into()
    })
}

pub(super) const OPERATORS: &[Sig] = &[
    sig("+", &[DATE, TIMETZ], TZ, |a, _| date_at_timetz(&a[0], &a[1])),
    sig("+", &[TIMETZ, DATE], TZ, |a, _| date_at_timetz(&a[1], &a[0])),
    sig("+", &[DATE, I4], DATE, |a, _| date_plus(date(&a[0])?, int4(&a[1])? as i64)),
    sig("+", &[I4, DATE], DATE, |a, _| date_plus(date(&a[1])?, int4(&a[0])? as i64)),
    sig("-", &[DATE, I4], DATE, |a, _| date_plus(date(&a[0])?, -(int4(&a[1])? as i64))),
    sig("-", &[DATE, DATE], I4, date_minus_date),
    sig("+", &[TIMETZ, INTERVAL], TIMETZ, |a, _| timetz_plus(&a[0], &a[1], 1)),
    sig("+", &[INTERVAL, TIMETZ], TIMETZ, |a, _| timetz_plus(&a[1], &a[0], 1)),
    sig("-", &[TIMETZ, INTERVAL], TIMETZ, |a, _| timetz_plus(&a[0], &a[1], -1)),
    sig("+", &[DATE, INTERVAL], TS, |a, _| {
        ts_plus(datetime::date_to_timestamp(date(&a[0])?)?, &interval(&a[1])?)
    }),
    sig("+", &[INTERVAL, DATE], TS, |a, _| {
        ts_plus(datetime::date_to_timestamp(date(&a[1])?)?, &interval(&a[0])?)
    }),
    sig("-", &[DATE, INTERVAL], TS, |a, _| {
        minus(datetime::date_to_timestamp(date(&a[0])?)?, &interval(&a[1])?, ts_plus)
    }),
    sig("+", &[DATE, TIME], TS, |a, _| {
        ts_plus(
            datetime::date_to_timestamp(date(&a[0])?)?,
            &Interval { months: 0, days: 0, micros: time(&a[1])? },
        )
    }),
    sig("+", &[TIME, DATE], TS, |a, _| {
        ts_plus(
            datetime::date_to_timestamp(date(&a[1])?)?,
            &Interval { months: 0, days: 0, micros: time(&a[0])? },
        )
    }),
    sig("+", &[TS, INTERVAL], TS, |a, _| ts_plus(timestamp(&a[0])?, &interval(&a[1])?)),
    sig("+", &[INTERVAL, TS], TS, |a, _| ts_plus(timestamp(&a[1])?, &interval(&a[0])?)),
    sig("-", &[TS, INTERVAL], TS, |a, _| minus(timestamp(&a[0])?, &interval(&a[1])?, ts_plus)),
    sig("-", &[TS, TS], INTERVAL, |a, _| ts_minus_ts(timestamp(&a[0])?, timestamp(&a[1])?)),
    sig("+", &[TZ, INTERVAL], TZ, |a, c| tz_plus(timestamptz(&a[0])?, &interval(&a[1])?, c)).stable(),
    sig("+", &[INTERVAL, TZ], TZ, |a, c| tz_plus(timestamptz(&a[1])?, &interval(&a[0])?, c)).stable(),
    sig("-", &[TZ, INTERVAL], TZ, |a, c| {
        minus(timestamptz(&a[0])?, &interval(&a[1])?, |t, v| tz_plus(t, v, c))
    })
    .stable(),
    sig("-", &[TZ, TZ], INTERVAL, |a, _| ts_minus_ts(timestamptz(&a[0])?, timestamptz(&a[1])?)),
    sig("+", &[TIME, INTERVAL], TIME, |a, _| time_plus(&a[0], &a[1], 1)),
    sig("+", &[INTERVAL, TIME], TIME, |a, _| time_plus(&a[1], &a[0], 1)),
    sig("-", &[TIME, INTERVAL], TIME, |a, _| time_plus(&a[0], &a[1], -1)),
    sig("-", &[TIME, TIME], INTERVAL, |a, _| {
        Ok(Datum::Interval(Interval { months: 0, days: 0, micros: time(&a[0])? - time(&a[1])? }))
    }),
    sig("+", &[INTERVAL, INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::add(&interval(&a[0])?, &interval(&a[1])?)?))
    }),
    sig("-", &[INTERVAL, INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::sub(&interval(&a[0])?, &interval(&a[1])?)?))
    }),
    sig("-", &[INTERVAL], INTERVAL, |a, _| Ok(Datum::Interval(ival::neg(&interval(&a[0])?)?))),
    sig("*", &[INTERVAL, F8], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::mul(&interval(&a[0])?, float8(&a[1])?)?))
    }),
    sig("*", &[F8, INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::mul(&interval(&a[1])?, float8(&a[0])?)?))
    }),
    sig("/", &[INTERVAL, F8], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::div(&interval(&a[0])?, float8(&a[1])?)?))
    }),
];

pub(super) const FUNCTIONS: &[Sig] = &[
    sig("now", &[], TZ, transaction_time).stable(),
    sig("current_timestamp", &[], TZ, transaction_time).stable(),
    sig("current_timestamp", &[I4], TZ, |a, c| {
        Ok(Datum::Timestamptz(round_to(c.settings.transaction_time, int4(&a[0])?)))
    })
    .stable(),
    sig("transaction_timestamp", &[], TZ, transaction_time).stable(),
    sig("statement_timestamp", &[], TZ, |_, c| Ok(Datum::Timestamptz(c.statement_time))).stable(),
    sig("clock_timestamp", &[], TZ, |_, c| Ok(Datum::Timestamptz((c.clock)()))).volatile(),
    sig("current_date", &[], DATE, |_, c| Ok(Datum::Date(current_date(c)?))).stable(),
    sig("overlaps", &[TS, TS, TS, TS], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TS, TS, TS, INTERVAL], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TS, INTERVAL, TS, TS], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TS, INTERVAL, TS, INTERVAL], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TZ, TZ, TZ, TZ], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TZ, TZ, TZ, INTERVAL], BOOL, overlaps).with_nulls().stable(),
    sig("overlaps", &[TZ, INTERVAL, TZ, TZ], BOOL, overlaps).with_nulls().stable(),
    sig("overlaps", &[TZ, INTERVAL, TZ, INTERVAL], BOOL, overlaps).with_nulls().stable(),
    sig("overlaps", &[TIME, TIME, TIME, TIME], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TIME, TIME, TIME, INTERVAL], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TIME, INTERVAL, TIME, TIME], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TIME, INTERVAL, TIME, INTERVAL], BOOL, overlaps).with_nulls(),
    sig("overlaps", &[TIMETZ; 4], BOOL, overlaps).with_nulls(),
    sig("timestamp", &[DATE, TIME], TS, |a, _| date_at(&a[0], time(&a[1])?).map(Datum::Timestamp)),
    sig("timestamptz", &[DATE, TIME], TZ, |a, c| {
        datetime::from_local(&c.settings.time_zone, date_at(&a[0], time(&a[1])?)?).map(Datum::Timestamptz)
    })
    .stable(),
    sig("timestamptz", &[DATE, TIMETZ], TZ, |a, _| date_at_timetz(&a[0], &a[1])),
    sig("localtimestamp", &[], TS, local_timestamp).stable(),
    sig("localtimestamp", &[I4], TS, local_timestamp).stable(),
    sig("localtime", &[], TIME, local_time).stable(),
    sig("localtime", &[I4], TIME, local_time).stable(),
    sig("current_time", &[I4], TIMETZ, current_time).stable(),
    sig("timezone", &[INTERVAL, TIMETZ], TIMETZ, timetz_in_zone),
    sig("current_time", &[], TIMETZ, current_time).stable(),
    sig("timezone", &[TEXT, TIMETZ], TIMETZ, timetz_in_zone).stable(),
    sig("date_part", &[TEXT, TIMETZ], F8, date_part),
    sig("extract", &[TEXT, TIMETZ], NUM, extract),
    sig("extract", &[TEXT, TS], NUM, extract),
    sig("extract", &[TEXT, TZ], NUM, extract).stable(),
    sig("extract", &[TEXT, DATE], NUM, extract),
    sig("extract", &[TEXT, TIME], NUM, extract),
    sig("extract", &[TEXT, INTERVAL], NUM, extract),
    sig("date_part", &[TEXT, TS], F8, date_part),
    sig("date_part", &[TEXT, TZ], F8, date_part).stable(),
    sig("date_part", &[TEXT, DATE], F8, date_part),
    sig("date_part", &[TEXT, TIME], F8, date_part),
    sig("date_part", &[TEXT, INTERVAL], F8, date_part),
    sig("date_trunc", &[TEXT, TS], TS, |a, _| {
        let name = "timestamp without time zone";
        Ok(Datum::Timestamp(fields::trunc_timestamp(short_text(&a[0])?, timestamp(&a[1])?, name)?))
    }),
    sig("date_trunc", &[TEXT, TZ], TZ, |a, c| {
        let zone = &c.settings.time_zone;
        Ok(Datum::Timestamptz(fields::trunc_timestamptz(short_text(&a[0])?, timestamptz(&a[1])?, zone)?))
    })
    .stable(),
    sig("date_trunc", &[TEXT, TZ, TEXT], TZ, |a, _| {
        let t = timestamptz(&a[1])?;
        if is_infinite(t) {
            return Ok(a[1].clone());
        }
        let zone = TimeZone::at(short_text(&a[2])?, t, false)?;
        Ok(Datum::Timestamptz(fields::trunc_timestamptz(short_text(&a[0])?, t, &zone)?))
    })
    .stable(),
    sig("date_trunc", &[TEXT, INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(fields::trunc_interval(short_text(&a[0])?, &interval(&a[1])?)?))
    }),
    sig("date_bin", &[INTERVAL, TS, TS], TS, |a, _| {
        Ok(Datum::Timestamp(date_bin(a, timestamp(&a[1])?, timestamp(&a[2])?)?))
    }),
    sig("date_bin", &[INTERVAL, TZ, TZ], TZ, |a, _| {
        Ok(Datum::Timestamptz(date_bin(a, timestamptz(&a[1])?, timestamptz(&a[2])?)?))
    }),
    sig("age", &[TS, TS], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::age(timestamp(&a[0])?, timestamp(&a[1])?)?))
    }),
    sig("age", &[TZ, TZ], INTERVAL, |a, c| {
        let zone = &c.settings.time_zone;
        let (x, y) = (timestamptz(&a[0])?, timestamptz(&a[1])?);
        Ok(Datum::Interval(ival::age(datetime::to_local(zone, x)?, datetime::to_local(zone, y)?)?))
    })
    .stable(),
    sig("age", &[TS], INTERVAL, |a, c| age_from_today(timestamp(&a[0])?, c)).stable(),
    sig("age", &[TZ], INTERVAL, |a, c| {
        age_from_today(datetime::to_local(&c.settings.time_zone, timestamptz(&a[0])?)?, c)
    })
    .stable(),
    sig("isfinite", &[DATE], BOOL, |a, _| {
        let d = date(&a[0])?;
        Ok(Datum::Bool(d != DATE_INFINITY && d != DATE_NEG_INFINITY))
    }),
    sig("isfinite", &[TS], BOOL, |a, _| Ok(Datum::Bool(!is_infinite(timestamp(&a[0])?)))),
    sig("isfinite", &[TZ], BOOL, |a, _| Ok(Datum::Bool(!is_infinite(timestamptz(&a[0])?)))),
    sig("isfinite", &[INTERVAL], BOOL, |a, _| Ok(interval(&a[0])?.is_finite().into())),
    sig("justify_hours", &[INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::justify_hours(&interval(&a[0])?)?))
    }),
    sig("justify_days", &[INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::justify_days(&interval(&a[0])?)?))
    }),
    sig("justify_interval", &[INTERVAL], INTERVAL, |a, _| {
        Ok(Datum::Interval(ival::justify_interval(&interval(&a[0])?)?))
    }),
    sig("make_date", &[I4, I4, I4], DATE, make_date),
    sig("make_interval", &[I4, I4, I4, I4, I4, I4, F8], INTERVAL, make_interval),
    sig("make_time", &[I4, I4, F8], TIME, |a, _| {
        Ok(Datum::Time(make_clock(int4(&a[0])?, int4(&a[1])?, float8(&a[2])?)?))
    }),
    sig("make_timestamp", &[I4, I4, I4, I4, I4, F8], TS, |a, _| Ok(Datum::Timestamp(make_stamp(a)?))),
    sig("make_timestamptz", &[I4, I4, I4, I4, I4, F8], TZ, |a, c| {
        Ok(Datum::Timestamptz(datetime::from_local(&c.settings.time_zone, make_stamp(a)?)?))
    })
    .stable(),
    sig("make_timestamptz", &[I4, I4, I4, I4, I4, F8, TEXT], TZ, make_in_zone).stable(),
    sig("to_timestamp", &[F8], TZ, to_timestamp),
    sig("timezone", &[TEXT, TS], TZ, |a, _| {
        let t = timestamp(&a[1])?;
        if is_infinite(t) {
            return Ok(Datum::Timestamptz(t));
        }
        Ok(Datum::Timestamptz(datetime::from_local(&TimeZone::at(short_text(&a[0])?, t, true)?, t)?))
    }),
    sig("timezone", &[TEXT, TZ], TS, |a, _| {
        let t = timestamptz(&a[1])?;
        if is_infinite(t) {
            return Ok(Datum::Timestamp(t));
        }
        Ok(Datum::Timestamp(datetime::to_local(&TimeZone::at(short_text(&a[0])?, t, false)?, t)?))
    }),
    sig("timezone", &[INTERVAL, TS], TZ, |a, _| {
        Ok(Datum::Timestamptz(moved(&interval(&a[0])?, timestamp(&a[1])?, -1)?))
    }),
    sig("timezone", &[INTERVAL, TZ], TS, |a, _| {
        Ok(Datum::Timestamp(moved(&interval(&a[0])?, timestamptz(&a[1])?, 1)?))
    }),
];

pub(super) const RECENT: &[Sig] = &[
    sig("date_add", &[TZ, INTERVAL], TZ, date_add::<false>).stable(),
    sig("date_add", &[TZ, INTERVAL, TEXT], TZ, date_add::<false>),
    sig("date_subtract", &[TZ, INTERVAL], TZ, date_add::<true>).stable(),
    sig("date_subtract", &[TZ, INTERVAL, TEXT], TZ, date_add::<true>),
    sig("timezone", &[TS], TZ, at_local).stable(),
    sig("timezone", &[TZ], TS, at_local).stable(),
    sig("timezone", &[TIMETZ], TIMETZ, at_local).stable(),
];
