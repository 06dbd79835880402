//! Log sequence numbers. An LSN is a timestamp, and names the place before the commits at it.

use isochrone_base::Timestamp;
use isochrone_types::{Datum, Packed};

pub(crate) fn lsn_datum(lsn: Timestamp) -> Datum {
    Packed::PgLsn.numbered(lsn.0)
}

pub(crate) fn lsn_text(lsn: Timestamp) -> String {
    format!("{:X}/{:X}", lsn.0 >> 32, lsn.0 as u32)
}

/// What SET TRANSACTION SNAPSHOT takes.
pub(crate) fn snapshot_name(ts: Timestamp) -> String {
    lsn_text(ts).replace('/', "-")
}

pub(crate) fn parse_lsn(text: &str) -> Option<Timestamp> {
    let (high, low) = text.split_once('/')?;
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    Some(Timestamp(half(high)? << 32 | half(low)?))
}

/// Microseconds since 2000, as PostgreSQL counts.
pub(crate) fn time_of(ts: Timestamp) -> i64 {
    ts.micros() as i64 - isochrone_types::EPOCH_2000_US
}
