//! Log sequence numbers. They count in the unit of timestamps, and a transaction's lie just above its commit's.

use isochrone_base::Timestamp;
use isochrone_types::{Datum, Packed};

/// As a consumer's position, it names the place before the transactions whose COMMIT is at it or later.
pub type Lsn = Timestamp;

/// The LSNs of a net effect's changes begin so far below its commit, which is at its timestamp.
pub const NET_EFFECT_ROOM: u64 = 1 << 28;

/// The LSN in a value of type `pg_lsn`.
pub fn lsn_of(value: &Datum) -> Option<Lsn> {
    let Datum::Packed(_, bytes) = value else { return None };
    Some(Timestamp(bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))))
}

/// An LSN as a value of type `pg_lsn`.
pub fn lsn_datum(lsn: Timestamp) -> Datum {
    Packed::PgLsn.numbered(lsn.0)
}

/// An LSN in PostgreSQL's text form.
pub fn lsn_text(lsn: Timestamp) -> String {
    format!("{:X}/{:X}", lsn.0 >> 32, lsn.0 as u32)
}

/// What SET TRANSACTION SNAPSHOT takes.
pub fn snapshot_name(ts: Timestamp) -> String {
    lsn_text(ts).replace('/', "-")
}

/// The inverse of [`lsn_text`].
pub fn parse_lsn(text: &str) -> Option<Timestamp> {
    let (high, low) = text.split_once('/')?;
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    Some(Timestamp(half(high)? << 32 | half(low)?))
}
