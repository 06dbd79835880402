//! Reads of versioned keys: points, scans, and "did anything change".

use std::sync::Arc;

use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, KeyRange, Timestamp};

use super::{
    Space, StoredValue, Version, decode, history_between, history_range, history_upto, overflow_range,
};
use crate::{Error, Reader, Result, ScanIter, Snapshot};

/// Keys up to this long are looked up without an allocation.
const STACK_KEY_BYTES: usize = 256;

/// Looks up the data space.
fn get_data<R: Reader + ?Sized>(reader: &R, key: &[u8]) -> Result<Option<Bytes>> {
    if key.len() < STACK_KEY_BYTES {
        let mut buf = [0u8; STACK_KEY_BYTES];
        buf[0] = Space::Data.byte();
        buf[1..=key.len()].copy_from_slice(key);
        reader.get(&buf[..=key.len()])
    } else {
        reader.get(&super::data_key(key))
    }
}

/// The newest version of a key, without a large value.
pub(super) fn newest_row<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
) -> Result<Option<(Timestamp, StoredValue)>> {
    get_data(reader, key)?.map(decode).transpose()
}

pub(super) fn lost(key: &[u8]) -> Error {
    Error::Corruption(format!("parts of the value of key {key:02x?} are missing"))
}

/// The value of a version, with at least these columns. `Ok(None)`: its parts are missing.
#[inline]
fn try_value_of<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    held: StoredValue,
    columns: ColumnSet,
) -> Result<Option<Option<Bytes>>> {
    Ok(match held {
        StoredValue::Deletion(_) => Some(None),
        StoredValue::Value(value, _) => Some(Some(value)),
        StoredValue::Overflow(at, _) => at.read(reader, key)?.map(Some),
        StoredValue::Divided(row, _) => row.read(reader, key, columns)?.map(Some),
    })
}

/// The same for a version that the reader, which does not change, shows.
#[inline]
pub(super) fn value_of<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    held: StoredValue,
    columns: ColumnSet,
) -> Result<Option<Bytes>> {
    try_value_of(reader, key, held, columns)?.ok_or_else(|| lost(key))
}

/// The newest version of a key; a deletion is a version too.
pub fn get_newest<R: Reader + ?Sized>(reader: &R, key: &[u8]) -> Result<Option<Version>> {
    get_at(reader, key, Timestamp::MAX)
}

/// When the newest version of a key was committed. A large value is not read.
pub fn newest_ts<R: Reader + ?Sized>(reader: &R, key: &[u8]) -> Result<Option<Timestamp>> {
    Ok(newest_row(reader, key)?.map(|(ts, _)| ts))
}

/// The version of a key that a read at `ts` sees; a deletion is a version too. One lookup if the newest version is at or
/// below `ts`, otherwise a seek in the history.
///
/// On an engine the two steps may see different states: a version that is superseded in between is in the history by
/// then, since it moves there in the batch that supersedes it.
pub fn get_at<R: Reader + ?Sized>(reader: &R, key: &[u8], ts: Timestamp) -> Result<Option<Version>> {
    get_columns_at(reader, key, ts, ColumnSet::ALL)
}

/// The same, but large columns other than these may be omitted.
pub fn get_columns_at<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    ts: Timestamp,
    columns: ColumnSet,
) -> Result<Option<Version>> {
    // On an engine a version may be collected with its parts after it was found. Then a second look finds what there
    // is now.
    let mut missed = None;
    loop {
        let found = match newest_row(reader, key)? {
            Some((newest, _)) if newest > ts => history_at(reader, key, ts)?,
            newest => newest,
        };
        let Some((ts, held)) = found else { return Ok(None) };
        if let Some(value) = try_value_of(reader, key, held, columns)? {
            return Ok(Some(Version { ts, value }));
        } else if missed.replace(ts) == Some(ts) {
            return Err(lost(key));
        }
    }
}

/// The superseded version that a read at `ts` sees, without a large value.
pub(super) fn history_at<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    ts: Timestamp,
) -> Result<Option<(Timestamp, StoredValue)>> {
    let Some(row) = reader.scan(&history_upto(key, ts), false).next() else { return Ok(None) };
    let (physical, bytes) = row?;
    let (superseded, held) = decode(bytes)?;
    // Invariant 3: what lies between its supersession and `ts` was a deletion that has been collected.
    if superseded <= ts {
        return Ok(None);
    }
    Ok(Some((history_ts(&physical)?, held)))
}

/// The timestamp at the end of a history key.
pub(super) fn history_ts(physical: &[u8]) -> Result<Timestamp> {
    match physical.split_last_chunk::<8>() {
        Some((_, ts)) => Ok(Timestamp(!u64::from_be_bytes(*ts))),
        None => Err(Error::Corruption(format!("a history key of {} bytes", physical.len()))),
    }
}

/// Has the key a version, deletions included, with a timestamp in `(after, upto]`?
pub fn changed_in<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    after: Timestamp,
    upto: Timestamp,
) -> Result<bool> {
    match newest_ts(reader, key)? {
        Some(newest) => changed_below(reader, key, newest, after, upto),
        None => Ok(false),
    }
}

fn changed_below<R: Reader + ?Sized>(
    reader: &R,
    key: &[u8],
    newest: Timestamp,
    after: Timestamp,
    upto: Timestamp,
) -> Result<bool> {
    if newest <= after || upto <= after {
        return Ok(false);
    }
    if newest <= upto {
        return Ok(true);
    }
    reader.scan(&history_between(key, after, upto), false).next().transpose().map(|row| row.is_some())
}

/// Has any key of the range a version, deletions included, with a timestamp in `(after, upto]`? Stops at the first.
/// `after` must not be below the GC threshold. A range of one key costs one lookup (and a seek if it has a newer version).
pub fn changed_between<R: Reader + ?Sized>(
    reader: &R,
    range: &KeyRange,
    after: Timestamp,
    upto: Timestamp,
) -> Result<bool> {
    if range.is_point() {
        return changed_in(reader, &range.start, after, upto);
    }
    if range.is_empty() || upto <= after {
        return Ok(false);
    }
    for row in reader.scan(&Space::Data.range(range), false) {
        let (physical, bytes) = row?;
        let (newest, _) = decode(bytes)?;
        if changed_below(reader, super::user_key(&physical), newest, after, upto)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A row that a scan sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The user key, a view into shared memory.
    pub key: Bytes,
    /// When its version was committed.
    pub ts: Timestamp,
    /// The value.
    pub value: Bytes,
}

/// A scan at a timestamp; after an error it ends.
pub struct MvccScan {
    snapshot: Arc<dyn Snapshot>,
    rows: Option<ScanIter>,
    ts: Timestamp,
    columns: ColumnSet,
    newest_seen: Timestamp,
    skips_left: usize,
    stopped_at: Option<Bytes>,
}

impl MvccScan {
    /// Ends the scan early when it has passed more than so many keys without a visible row, such as deleted ones.
    pub fn skipping_at_most(self, keys: usize) -> MvccScan {
        MvccScan { skips_left: keys, ..self }
    }

    /// Large columns other than these may be omitted.
    pub fn of_columns(self, columns: ColumnSet) -> MvccScan {
        MvccScan { columns, ..self }
    }

    /// The last key that it looked at, if it ended early.
    pub fn stopped_at(&self) -> Option<&Bytes> {
        self.stopped_at.as_ref()
    }

    /// The highest timestamp of a newest version passed so far, deletions and versions above the timestamp included:
    /// what a check for versions inside an uncertainty window needs (R5).
    pub fn newest_seen(&self) -> Timestamp {
        self.newest_seen
    }

    #[inline]
    fn row(&mut self, mut key: Bytes, bytes: Bytes) -> Result<Option<Row>> {
        // In place: a slice would share the key, which costs an allocation.
        bytes::Buf::advance(&mut key, 1);
        let (newest, held) = decode(bytes)?;
        self.newest_seen = self.newest_seen.max(newest);
        let (ts, held) = if newest <= self.ts {
            (newest, held)
        } else {
            match history_at(&*self.snapshot, &key, self.ts)? {
                Some(older) => older,
                None => return Ok(self.skip_key(key)),
            }
        };
        Ok(match value_of(&*self.snapshot, &key, held, self.columns)? {
            Some(value) => Some(Row { key, ts, value }),
            None => self.skip_key(key),
        })
    }

    fn skip_key(&mut self, key: Bytes) -> Option<Row> {
        match self.skips_left.checked_sub(1) {
            Some(left) => self.skips_left = left,
            None => (self.rows, self.stopped_at) = (None, Some(key)),
        }
        None
    }
}

impl Iterator for MvccScan {
    type Item = Result<Row>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let row = self.rows.as_mut()?.next()?;
            match row.and_then(|(physical, bytes)| self.row(physical, bytes)) {
                Ok(Some(row)) => return Some(Ok(row)),
                Ok(None) => {}
                Err(e) => {
                    self.rows = None;
                    return Some(Err(e));
                }
            }
        }
    }
}

/// The rows of a range as a read at `ts` sees them, ascending, or descending if `reverse`. Keys whose newest version is at
/// or below `ts` come straight from the data space; the history is only asked for the others, one by one.
pub fn scan_at(snapshot: &Arc<dyn Snapshot>, range: &KeyRange, ts: Timestamp, reverse: bool) -> MvccScan {
    let rows = (!range.is_empty()).then(|| snapshot.scan(&Space::Data.range(range), reverse));
    MvccScan {
        snapshot: snapshot.clone(),
        rows,
        ts,
        columns: ColumnSet::ALL,
        newest_seen: Timestamp::MIN,
        skips_left: usize::MAX,
        stopped_at: None,
    }
}

/// Bytes that a range of user keys takes with its history, approximately.
pub fn approximate_bytes(engine: &dyn crate::Engine, range: &KeyRange) -> u64 {
    if range.is_empty() {
        return 0;
    }
    [Space::Data.range(range), history_range(range), overflow_range(range), Space::Unversioned.range(range)]
        .iter()
        .map(|physical| engine.approximate_bytes(physical))
        .sum()
}
