//! The rows that [`super::scan_at`] sees, copied into one buffer: for who looks at many rows and keeps none.
//!
//! A copy ends at its bounds, and before a value that is longer than [`PART_BYTES`]. So it may end where it began.

use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp};

use super::read::{history_at, value_of};
use super::{FLAG_TOMBSTONE, FLAG_VALUE, PART_BYTES, Space, StoredValue, decode, parts, user_key};
use crate::{Result, Snapshot};

/// See the module.
#[derive(Default)]
pub struct CopiedRows {
    bytes: Vec<u8>,
    /// Where each key begins, where its value does, and where that ends.
    places: Vec<[u32; 3]>,
    /// The first key that was left out, if the range has one.
    pub next: Option<Key>,
    /// See [`super::MvccScan::newest_seen`].
    pub newest_seen: Timestamp,
}

impl CopiedRows {
    /// Keys that one copy passes, deleted ones included. One that needs further lookups counts as 16.
    pub const KEYS_MAX: usize = 16_384;
    /// A copy ends with the row that passes so many bytes.
    pub const BYTES_MAX: usize = 1 << 20;

    /// The first rows of a range at a timestamp, with at least these columns.
    ///
    /// # Errors
    /// The engine failed.
    pub fn read(
        snapshot: &dyn Snapshot,
        range: &KeyRange,
        ts: Timestamp,
        columns: ColumnSet,
    ) -> Result<CopiedRows> {
        let (mut rows, mut keys, mut taken) = (CopiedRows::default(), 0, Ok(true));
        rows.bytes.reserve(CopiedRows::BYTES_MAX / 4 * 3);
        snapshot.visit(&Space::Data.range(range), &mut |physical, version| {
            let has_room = keys < CopiedRows::KEYS_MAX && rows.bytes.len() < CopiedRows::BYTES_MAX;
            match if has_room {
                rows.take(snapshot, user_key(physical), version, (ts, columns), &mut keys)
            } else {
                Ok(false)
            } {
                Ok(true) => return true,
                end => (taken, rows.next) = (end, Some(user_key(physical).to_vec())),
            }
            false
        })?;
        taken.map(|_| rows)
    }

    /// False: it is left to a scan.
    #[inline]
    fn take(
        &mut self,
        snapshot: &dyn Snapshot,
        key: &[u8],
        version: &[u8],
        (ts, columns): (Timestamp, ColumnSet),
        keys: &mut usize,
    ) -> Result<bool> {
        let (newest, flags, _, value) = parts(version)?;
        self.newest_seen = self.newest_seen.max(newest);
        if newest <= ts && matches!((flags, value), (FLAG_VALUE, _) | (FLAG_TOMBSTONE, [])) {
            *keys += 1;
            return Ok(flags == FLAG_TOMBSTONE || self.push(key, value));
        }
        *keys += 16;
        let found = match newest <= ts {
            true => Some(decode(Bytes::copy_from_slice(version))?),
            false => history_at(snapshot, key, ts)?,
        };
        Ok(match found {
            Some((_, StoredValue::Overflow(..))) => false,
            Some((_, StoredValue::Divided(row, _))) if row.bytes_with(columns) > PART_BYTES => false,
            Some((_, held)) => {
                value_of(snapshot, key, held, columns)?.is_none_or(|value| self.push(key, &value))
            }
            None => true,
        })
    }

    #[inline]
    fn push(&mut self, key: &[u8], value: &[u8]) -> bool {
        if value.len() > PART_BYTES {
            return false;
        }
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.places.push([start as u32, (start + key.len()) as u32, self.bytes.len() as u32]);
        true
    }

    /// Keys and values, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.places
            .iter()
            .map(|&[key, value, end]| self.bytes[key as usize..end as usize].split_at((value - key) as usize))
    }
}
