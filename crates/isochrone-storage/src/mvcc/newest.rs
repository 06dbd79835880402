//! The newest versions of many keys: by one scan while the keys lie close together, else by lookups that
//! share a pass over the tree.
//!
//! A step of a scan costs a fraction of a lookup, and one step answers for all absent keys up to the next row. The scan is given up
//! when it passes more than [`SKIPS_A_KEY`] other rows for each key asked for.

use std::iter::Peekable;

use isochrone_base::row::ColumnSet;
use isochrone_base::{Key, KeyRange, Timestamp};

use super::{Space, StoredValue, Version, data_key, decode, read, user_key};
use crate::engine::Lookups;
use crate::{Reader, Result, ScanIter};

/// Fewer keys do not pay for opening a scan.
const SCAN_KEYS_MIN: usize = 64;
const SKIPS_A_KEY: usize = 4;

/// See the module. Shows what was written before it was made, and perhaps more.
pub struct Newest<'a, R: ?Sized> {
    reader: &'a R,
    scan: Option<Peekable<ScanIter>>,
    skips_left: usize,
    /// With room for a physical key. `None`: there are only a few keys.
    lookups: Option<(Lookups<'a>, Key)>,
}

impl<'a, R: Reader + ?Sized> Newest<'a, R> {
    /// For these keys, which are then asked for in the same order, each once at most.
    pub fn of<'k>(reader: &'a R, keys: impl ExactSizeIterator<Item = &'k [u8]> + Clone) -> Self {
        let (mut scan, lookups) =
            (None, (keys.len() >= SCAN_KEYS_MIN).then(|| (reader.lookups(), data_key(&[]))));
        if keys.len() >= SCAN_KEYS_MIN
            && keys.clone().is_sorted_by(|a, b| a < b)
            && let (Some(first), Some(last)) = (keys.clone().next(), keys.last())
        {
            let range = KeyRange { start: first.to_vec(), end: KeyRange::point(last).end };
            scan = Some(reader.scan(&Space::Data.range(&range), false).peekable());
        }
        Newest { reader, scan, skips_left: SCAN_KEYS_MIN, lookups }
    }

    /// When the newest version of the next key was committed. A large value is not read.
    pub fn ts(&mut self, key: &[u8]) -> Result<Option<Timestamp>> {
        Ok(self.row(key)?.map(|(ts, _)| ts))
    }

    /// The newest version of the next key, with at least these columns. The reader must be a snapshot.
    pub fn version(&mut self, key: &[u8], columns: ColumnSet) -> Result<Option<Version>> {
        let Some((ts, held)) = self.row(key)? else { return Ok(None) };
        Ok(Some(Version { ts, value: read::value_of(self.reader, key, held, columns)? }))
    }

    pub(super) fn row(&mut self, key: &[u8]) -> Result<Option<(Timestamp, StoredValue)>> {
        self.skips_left += SKIPS_A_KEY;
        while let Some(scan) = &mut self.scan {
            let Some(row) = scan.next_if(|row| !matches!(row, Ok((at, _)) if user_key(at) > key)) else {
                return Ok(None);
            };
            let (at, bytes) = row?;
            if user_key(&at) == key {
                return decode(bytes).map(Some);
            }
            self.skips_left -= 1;
            if self.skips_left == 0 {
                self.scan = None;
            }
        }
        let Some((get, physical)) = &mut self.lookups else { return read::newest_row(self.reader, key) };
        physical.truncate(1);
        physical.extend_from_slice(key);
        get(physical)?.map(decode).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::{newest_ts, put_version};
    use crate::{Engine, MemEngine, WriteBatch};

    #[test]
    fn it_finds_what_lookups_find() {
        let (engine, mut batch) = (MemEngine::new(), WriteBatch::new());
        for n in (100..5_000u64).filter(|n| n % 3 != 0) {
            let value = (n % 5 != 0).then_some(&b"value"[..]);
            put_version(&mut batch, &engine, &n.to_be_bytes(), Timestamp(n), value).unwrap();
        }
        engine.write(batch).unwrap();
        for (step, descending, by_scan) in
            [(1, false, true), (4, false, true), (20, false, false), (1, true, false)]
        {
            let mut keys: Vec<_> = (0..6_000u64).step_by(step).map(u64::to_be_bytes).collect();
            if descending {
                keys.reverse();
            }
            let mut newest = Newest::of(&engine, keys.iter().map(|k| &k[..]));
            for key in &keys {
                assert_eq!(newest.ts(key).unwrap(), newest_ts(&engine, key).unwrap());
            }
            assert_eq!(newest.scan.is_some(), by_scan);
        }
    }
}
