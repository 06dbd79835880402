//! UUIDs of RFC 9562: those of version 7, which sort by time, and what any UUID tells.
//!
//!     milliseconds since 1970 (48 bits) | version | part of a millisecond (12) | variant | random (62)

use super::args::*;
use super::digests::{random_uuid, uuid};
use super::registry::*;
use crate::scalars::datetime::interval::add_to_timestamptz;
use crate::{Datum, EPOCH_2000_US, Error, EvalContext, Result, SqlState};

/// Ticks of 100 ns from 1582-10-15, where the time of version 1 begins, to 2000-01-01.
pub(super) const EPOCH_TICKS: i64 = 131_659_776_000_000_000;

fn out_of_range(what: &str) -> Error {
    Error::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{what} out of range for UUID version 7"))
}

/// An argument shifts the time.
fn version_7(a: &[Datum], c: &EvalContext<'_>) -> Result<Datum> {
    let now_ns = c.settings.uuid_clock.next_ns((c.clock)().saturating_add(EPOCH_2000_US));
    let mut time_us = now_ns / 1_000;
    if let Some(shift) = a.first().map(interval).transpose()? {
        if !shift.is_finite() {
            return Err(out_of_range("interval"));
        }
        time_us = add_to_timestamptz(time_us - EPOCH_2000_US, &shift, &c.settings.time_zone)?
            .saturating_add(EPOCH_2000_US);
    }
    if !(0..1_000 << 48).contains(&time_us) {
        return Err(out_of_range("timestamp"));
    }
    let part = (time_us % 1_000 * 1_000 + now_ns % 1_000) * 4_096 / 1_000_000;
    let time = ((time_us / 1_000) as u64) << 16 | part as u64;
    Ok(uuid([time, (c.random)()].map(u64::to_be_bytes).as_flattened(), 7))
}

/// The version and the first 64 bits. A UUID of another variant has no version.
fn version_and_time(d: &Datum) -> Option<(u8, u64)> {
    match d {
        Datum::Uuid(u) if u[8] >> 6 == 0b10 => Some((u[6] >> 4, (u128::from_be_bytes(*u) >> 64) as u64)),
        _ => None,
    }
}

fn extract_timestamp(a: &[Datum], _: &EvalContext<'_>) -> Result<Datum> {
    Ok(match version_and_time(&a[0]) {
        Some((1, bits)) => {
            let ticks = (bits & 0xfff) << 48 | (bits >> 16 & 0xffff) << 32 | bits >> 32;
            Datum::Timestamptz(ticks as i64 / 10 - EPOCH_TICKS / 10)
        }
        Some((7, bits)) => Datum::Timestamptz((bits >> 16) as i64 * 1_000 - EPOCH_2000_US),
        _ => Datum::Null,
    })
}

pub(super) const RECENT: &[Sig] = &[
    sig("uuidv4", &[], UUID, random_uuid).volatile(),
    sig("uuidv7", &[], UUID, version_7).volatile(),
    sig("uuidv7", &[INTERVAL], UUID, version_7).volatile(),
    sig("uuid_extract_timestamp", &[UUID], TZ, extract_timestamp),
    sig("uuid_extract_version", &[UUID], I2, |a, _| {
        Ok(version_and_time(&a[0]).map_or(Datum::Null, |(version, _)| Datum::Int2(version.into())))
    }),
];
