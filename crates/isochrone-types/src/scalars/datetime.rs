//! The calendar: days, clock times and time zones, over the proleptic Gregorian calendar.
//!
//! Dates are days and timestamps microseconds since 2000-01-01, as PostgreSQL stores them; their extreme values are
//! the infinities. Years are astronomical inside (1 BC is 0) and print with `BC`.

use crate::datum::{DATE_INFINITY, DATE_NEG_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY};
use crate::error::{Error, Result, SqlState};
use crate::types::SECOND_DIGITS_MAX;
pub use zone::TimeZone;

pub(crate) mod abbreviations;
pub(crate) mod fields;
pub(crate) mod format;
pub(crate) mod interval;
pub(crate) mod parse;
pub(crate) mod parse_interval;
#[cfg(test)]
mod tests;
mod token;
mod zone;

/// Microseconds of a day.
pub const DAY_MICROS: i64 = 86_400_000_000;
/// Microseconds of a second.
pub const SECOND_MICROS: i64 = 1_000_000;
/// Seconds from 1970-01-01 to 2000-01-01.
pub const EPOCH_SECONDS: i64 = 946_684_800;
/// The first date: 4714-11-24 BC, Julian day 0.
pub const DATE_MIN: i32 = -2_451_545;
/// The last date: 5874897-12-31.
pub const DATE_MAX: i32 = 2_145_031_948;
/// The first timestamp: 4714-11-24 BC.
pub const TIMESTAMP_MIN: i64 = -211_813_488_000_000_000;
/// The end of timestamps, exclusive: 294277-01-01.
pub const TIMESTAMP_END: i64 = 9_223_371_331_200_000_000;

/// Days since 2000-01-01 of a date; the month is 1 to 12.
pub fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let y = if month <= 2 { year - 1 } else { year };
    let era = y.div_euclid(400);
    let yoe = y - era * 400;
    let doy = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let doe = yoe * 365 + yoe / 4 - yoe / 100 + doy;
    era * 146_097 + doe - 719_468 - 10_957
}

/// Year, month and day of days since 2000-01-01.
pub fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let z = days + 10_957 + 719_468;
    let era = z.div_euclid(146_097);
    let doe = z - era * 146_097;
    let yoe = (doe - doe / 1460 + doe / 36_524 - doe / 146_096) / 365;
    let doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    let mp = (5 * doy + 2) / 153;
    let day = doy - (153 * mp + 2) / 5 + 1;
    let month = if mp < 10 { mp + 3 } else { mp - 9 };
    (yoe + era * 400 + (month <= 2) as i64, month, day)
}

/// Days of a month.
pub fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 if year.rem_euclid(4) == 0 && (year.rem_euclid(100) != 0 || year.rem_euclid(400) == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Day of the week of days since 2000-01-01 (a Saturday): 0 is Sunday.
pub fn day_of_week(days: i64) -> i64 {
    (days + 6).rem_euclid(7)
}

/// A timestamp taken apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Civil {
    /// Astronomical year.
    pub year: i64,
    /// 1 to 12
    pub month: i64,
    /// 1 to 31
    pub day: i64,
    /// Microseconds of the day.
    pub micros: i64,
}

impl Civil {
    /// Takes a finite timestamp apart.
    pub fn from_timestamp(ts: i64) -> Civil {
        let (year, month, day) = civil_from_days(ts.div_euclid(DAY_MICROS));
        Civil { year, month, day, micros: ts.rem_euclid(DAY_MICROS) }
    }

    /// The days since 2000-01-01.
    pub fn days(&self) -> i64 {
        days_from_civil(self.year, self.month, self.day)
    }

    /// Puts the timestamp together. 22008 when out of range.
    pub fn to_timestamp(self) -> Result<i64> {
        self.days()
            .checked_mul(DAY_MICROS)
            .and_then(|d| d.checked_add(self.micros))
            .and_then(check_timestamp)
            .ok_or_else(timestamp_out_of_range)
    }

    /// Hour, minute, microseconds of the minute.
    pub fn clock(&self) -> (i64, i64, i64) {
        (self.micros / 3_600_000_000, self.micros / 60_000_000 % 60, self.micros % 60_000_000)
    }
}

/// The timestamp when it is in range.
pub fn check_timestamp(ts: i64) -> Option<i64> {
    (TIMESTAMP_MIN..TIMESTAMP_END).contains(&ts).then_some(ts)
}

/// Is the timestamp one of the infinities?
pub fn is_infinite(ts: i64) -> bool {
    ts == TIMESTAMP_INFINITY || ts == TIMESTAMP_NEG_INFINITY
}

#[cold]
pub(crate) fn timestamp_out_of_range() -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "timestamp out of range")
}

#[cold]
pub(crate) fn date_out_of_range() -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "date out of range")
}

#[cold]
pub(crate) fn interval_out_of_range() -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "interval out of range")
}

/// A timestamptz as local time of a zone. 22008 when out of range.
pub fn to_local(zone: &TimeZone, ts_utc: i64) -> Result<i64> {
    if is_infinite(ts_utc) {
        return Ok(ts_utc);
    }
    ts_utc.checked_add(zone.offset_at(ts_utc) as i64 * SECOND_MICROS).ok_or_else(timestamp_out_of_range)
}

/// A local time of a zone as timestamptz. 22008 when out of range.
pub fn from_local(zone: &TimeZone, local: i64) -> Result<i64> {
    if is_infinite(local) {
        return Ok(local);
    }
    local
        .checked_sub(zone.offset_at_local(local) as i64 * SECOND_MICROS)
        .and_then(check_timestamp)
        .ok_or_else(timestamp_out_of_range)
}

/// The timestamp at the start of a date. 22008 when out of range.
pub fn date_to_timestamp(date: i32) -> Result<i64> {
    match date {
        DATE_INFINITY => Ok(TIMESTAMP_INFINITY),
        DATE_NEG_INFINITY => Ok(TIMESTAMP_NEG_INFINITY),
        d => (d as i64)
            .checked_mul(DAY_MICROS)
            .and_then(check_timestamp)
            .ok_or_else(|| Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "date out of range for timestamp")),
    }
}

/// The date of a timestamp.
pub fn timestamp_to_date(ts: i64) -> i32 {
    match ts {
        TIMESTAMP_INFINITY => DATE_INFINITY,
        TIMESTAMP_NEG_INFINITY => DATE_NEG_INFINITY,
        ts => ts.div_euclid(DAY_MICROS) as i32,
    }
}

/// A time cut to so many digits behind the seconds' point, halves away from zero.
pub(crate) fn round_micros(micros: i64, digits: Option<u8>) -> i64 {
    let Some(digits) = digits.filter(|d| *d < SECOND_DIGITS_MAX) else { return micros };
    let step = 10i64.pow(u32::from(SECOND_DIGITS_MAX - digits));
    let rest = micros % step;
    let whole = micros - rest;
    if rest.abs() * 2 >= step { whole.saturating_add(step * rest.signum()) } else { whole }
}

/// The same of a timestamp. 22008 when that is out of range.
pub(crate) fn round_stamp(ts: i64, digits: Option<u8>) -> Result<i64> {
    if digits.is_none() || is_infinite(ts) {
        return Ok(ts);
    }
    check_timestamp(round_micros(ts, digits)).ok_or_else(timestamp_out_of_range)
}
