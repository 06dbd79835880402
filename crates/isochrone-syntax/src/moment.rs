//! Moments in the past, as AS OF SYSTEM TIME, RESTORE and readers of the log name them.

use isochrone_base::Timestamp;
use isochrone_base::timestamp::LOGICAL_BITS;
use isochrone_types::{Datum, EPOCH_2000_US, Error, Settings, Type, text};

/// What `follower_read_timestamp()` is behind now: the lag of closed timestamps, the time until followers hear of them, and
/// the difference of clocks.
pub const FOLLOWER_READ_LAG_US: u64 = 2_000_000;

/// A moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    /// This one.
    At(Timestamp),
    /// Microseconds before the statement, or the block, begins.
    Ago(u64),
}

impl Moment {
    /// The timestamp it means now.
    pub fn resolve(self, now: Timestamp) -> Result<Timestamp, Error> {
        let ts = match self {
            Moment::At(ts) => ts,
            Moment::Ago(us) => now.minus_micros(us),
        };
        if ts > now {
            return Err(invalid(format!("cannot specify timestamp in the future ({ts} > {now})")));
        }
        if ts == Timestamp::MIN {
            return Err(invalid("timestamp must be after 1970-01-01 00:00:00+00".into()));
        }
        Ok(ts)
    }
}

/// The error 22023 for a moment that cannot be used.
pub fn invalid(what: String) -> Error {
    Error::invalid_parameter(format!("AS OF SYSTEM TIME: {what}"))
}

/// Inverse of a timestamp's text, and of its own 64 bits. Zeros at the end may be missing.
pub fn number(digits: &str) -> Option<Timestamp> {
    let (whole, counter) = digits.split_once('.').unwrap_or((digits, ""));
    let all_digits = |s: &str| s.bytes().all(|b| b.is_ascii_digit());
    if whole.is_empty() || !all_digits(whole) || !all_digits(counter) || counter.len() > 4 {
        return None;
    }
    let whole: u64 = whole.parse().ok()?;
    if whole >> (u64::BITS - LOGICAL_BITS) != 0 {
        // As many bits have no microseconds of our time: it is the whole timestamp.
        return counter.bytes().all(|b| b == b'0').then_some(Timestamp(whole));
    }
    let counter: u64 = format!("{counter:0<4}").parse().ok()?;
    if counter >> LOGICAL_BITS != 0 {
        return None;
    }
    Some(Timestamp(Timestamp::from_micros(whole).0 | counter))
}

/// What a string means: a number, a moment, or a length of time.
pub fn parse_moment(s: &str) -> Result<Moment, Error> {
    let s = s.trim();
    if let Some(ts) = number(s) {
        return Ok(Moment::At(ts));
    }
    let settings = Settings::default();
    if let Ok(Datum::Timestamptz(us)) = text::parse_text(&Type::Timestamptz(None), s, &settings) {
        let since_1970 = us.checked_add(EPOCH_2000_US).and_then(|us| u64::try_from(us).ok());
        return since_1970
            .filter(|us| us >> (u64::BITS - LOGICAL_BITS) == 0)
            .map(|us| Moment::At(Timestamp::from_micros(us)))
            .ok_or_else(|| invalid(format!("\"{s}\" is not a moment that anything was written at")));
    }
    let us = length(s)
        .ok_or_else(|| invalid(format!("value \"{s}\" is neither timestamp, decimal, nor interval")))?;
    match u64::try_from(-us) {
        Ok(us) if us > 0 => Ok(Moment::Ago(us)),
        _ => Err(invalid(format!("interval \"{s}\" must be negative"))),
    }
}

/// Microseconds of an interval.
pub fn length(s: &str) -> Option<i128> {
    match text::parse_text(&Type::Interval(None), s, &Settings::default()) {
        Ok(Datum::Interval(i)) => {
            let days = i128::from(i.months) * 30 + i128::from(i.days);
            Some(days * 86_400_000_000 + i128::from(i.micros))
        }
        _ => None,
    }
}
