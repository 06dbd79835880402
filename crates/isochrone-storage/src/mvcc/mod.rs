//! Versioned keys, newest version first.
//!
//! The newest version of a key lies under the key itself, so a read of the present is one lookup and a scan of it
//! wades through nothing. When a version is superseded it moves, in the batch that adds its successor, to the history
//! space, and notes there when it was superseded.
//!
//! Invariants:
//! 1. Versions of a key arrive in ascending order of their timestamps ([`put_version`] refuses others).
//! 2. A superseded version is [dead](dead_from) from its supersession on, and a deletion from its own timestamp. Dead
//!    rows at or below the GC threshold may go in any order.
//! 3. A history entry is the answer for timestamps in `[ts, superseded)` and for no others. So whatever has been left
//!    behind, nothing deleted comes back.
//! 4. Before cluster version 4 a deletion has a marker in the history, under its own timestamp and with
//!    `superseded == ts`, which stands for no time at all. Earlier releases find deletions by it. When the deletion is
//!    superseded, its ordinary entry replaces the marker.
//!
//! A deletion stays in the data space until it is collected. Scans pass runs of them with [`Skipping`].
//!
//! A value longer than [`PART_BYTES`] lies apart from its version (see `overflow`): who asks for timestamps only, or passes a
//! row on the way to its neighbour, does not read it. The large columns of a table's row lie apart one by one (see
//! `columns`).
//!
//! Reads at timestamps below the GC threshold are the caller's to refuse (commit-protocol.md, section 11): the answer
//! would be wrong. Bytes that are no version are `Corruption`.
//!
//! Missing: a read far in the past over keys that changed since costs one seek per such key.

mod bulk;
mod changes;
mod columns;
mod copy;
mod dead_spans;
mod deletions;
mod gc;
mod keys;
mod load;
mod newest;
mod overflow;
mod overlay;
mod read;
mod skipping;

pub use changes::{Change, ChangeKind, ChangeScan, Position};
pub use columns::COLUMN_BYTES_MAX;
pub use copy::CopiedRows;
pub use dead_spans::{DeadSpanLimits, DeadSpans};
pub use deletions::pass_deletions;
pub use gc::{GcBudget, GcProgress, dead_from, gc, logical_hash};
pub use keys::{
    Space, data_key, history_between, history_key, history_prefix, history_range, history_upto, lock_key,
    lock_range, parse_history_key, record_key, record_prefix, state_key, state_prefix, user_key,
};
pub use load::Load;
pub use newest::Newest;
pub use overflow::{Overflow, PART_BYTES, overflow_range, parse_overflow_key};
pub use overlay::{Overlay, OverlayPiece, Versions};
pub use read::{
    MvccScan, Row, approximate_bytes, changed_between, changed_in, get_at, get_columns_at, get_newest,
    newest_ts, scan_at,
};
pub use skipping::Skipping;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp};

use self::columns::{Divided, Replaced, WithBatch};
use crate::{Error, Reader, Result, WriteBatch};

/// Bytes before the value: commit or supersession timestamp, flags.
const HEADER_BYTES: usize = 9;
const FLAG_VALUE: u8 = 0;
const FLAG_TOMBSTONE: u8 = 1;
const FLAG_OVERFLOW: u8 = 2;
const FLAG_DIVIDED: u8 = 3;
/// Added to the others: eight bytes follow that name the writer.
const FLAG_WRITER: u8 = 0x80;
/// What clearing a part of a large value counts for, in keys: it is read to be found.
const PART_COST: usize = 8;
/// For the same reason, so many bytes of an unversioned row count for a key.
const BYTES_PER_COST: usize = 8 << 10;

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// When it was committed.
    pub ts: Timestamp,
    /// The value; `None`: the key was deleted.
    pub value: Option<Bytes>,
}

/// What stands in a version's row, with its writer ([`Position::writer`]).
#[derive(Clone, PartialEq, Eq, Debug)]
enum StoredValue {
    Deletion(u64),
    Value(Bytes, u64),
    Overflow(Overflow, u64),
    Divided(Box<Divided>, u64),
}

/// Timestamp (of the commit in the data space, of the supersession in the history), flags, value or where it is.
fn row(ts: Timestamp, flags: u8, writer: u64, rest: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(HEADER_BYTES + size_of::<u64>() + rest.len());
    put_row(&mut out, ts, flags, writer, rest);
    out.into()
}

#[inline]
fn put_row(out: &mut Vec<u8>, ts: Timestamp, flags: u8, writer: u64, rest: &[u8]) {
    out.extend_from_slice(&ts.0.to_be_bytes());
    if writer == 0 {
        out.push(flags);
    } else {
        out.push(flags | FLAG_WRITER);
        out.extend_from_slice(&writer.to_be_bytes());
    }
    out.extend_from_slice(rest);
}

impl StoredValue {
    fn row(&self, ts: Timestamp) -> Bytes {
        match self {
            StoredValue::Deletion(writer) => row(ts, FLAG_TOMBSTONE, *writer, &[]),
            StoredValue::Value(value, writer) => row(ts, FLAG_VALUE, *writer, value),
            StoredValue::Overflow(at, writer) => row(ts, FLAG_OVERFLOW, *writer, &at.encode()),
            StoredValue::Divided(divided, writer) => row(ts, FLAG_DIVIDED, *writer, &divided.encode()),
        }
    }

    /// Removes what lies apart from it, and no later version has. Returns its bytes.
    fn delete_parts(&self, batch: &mut WriteBatch, key: &[u8]) -> u64 {
        match self {
            StoredValue::Deletion(_) | StoredValue::Value(..) => 0,
            StoredValue::Overflow(parts, _) => {
                parts.delete(batch, key);
                parts.bytes
            }
            StoredValue::Divided(divided, _) => divided.delete(batch, key),
        }
    }
}

/// The inverse of [`row`].
#[inline]
fn parts(bytes: &[u8]) -> Result<(Timestamp, u8, u64, &[u8])> {
    let Some((&ts, rest)) = bytes.split_first_chunk::<8>() else {
        return Err(Error::Corruption(format!("a version of {} bytes", bytes.len())));
    };
    let (flags, writer, rest) = match rest {
        [flags @ FLAG_WRITER..=u8::MAX, rest @ ..] if let Some((writer, rest)) = rest.split_first_chunk() => {
            (flags - FLAG_WRITER, u64::from_be_bytes(*writer), rest)
        }
        [flags, rest @ ..] => (*flags, 0, rest),
        [] => return Err(Error::Corruption("a version without flags".into())),
    };
    Ok((Timestamp(u64::from_be_bytes(ts)), flags, writer, rest))
}

/// When a key was deleted, if this row of the data space is a deletion.
#[inline]
fn deleted_at(row: &[u8]) -> Option<Timestamp> {
    if row.get(HEADER_BYTES - 1)? & !FLAG_WRITER != FLAG_TOMBSTONE {
        return None;
    }
    parts(row).ok().filter(|(.., rest)| rest.is_empty()).map(|(ts, ..)| ts)
}

#[inline]
fn decode(mut bytes: Bytes) -> Result<(Timestamp, StoredValue)> {
    let (ts, flags, writer, rest) = parts(&bytes)?;
    let held = match (flags, rest) {
        (FLAG_VALUE, value) => {
            let header = bytes.len() - value.len();
            bytes::Buf::advance(&mut bytes, header);
            StoredValue::Value(bytes, writer)
        }
        (FLAG_TOMBSTONE, []) => StoredValue::Deletion(writer),
        (FLAG_OVERFLOW, at) => StoredValue::Overflow(Overflow::decode(at)?, writer),
        (FLAG_DIVIDED, rest) => {
            StoredValue::Divided(Box::new(Divided::decode(bytes.slice_ref(rest))?), writer)
        }
        _ => return Err(Error::Corruption(format!("a version with flags {flags}"))),
    };
    Ok((ts, held))
}

/// Adds a version to a key; `None` as value deletes it. The newest one (looked up in the batch first, then in `reader`)
/// moves to the history; a large value stays where it is. Returns the timestamp of the version that was the newest, if any.
///
/// `reader` must show everything written before the batch; nothing else may write versions of the key meanwhile.
///
/// # Errors
/// `OutOfOrder`: the key has a version at `ts` or later; the batch is unchanged.
pub fn put_version<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    key: &[u8],
    ts: Timestamp,
    value: Option<&[u8]>,
) -> Result<Option<Timestamp>> {
    let value = value.map(Bytes::copy_from_slice);
    supersede(batch, reader, || read::newest_row(reader, key), key, ts, New::of(value.as_ref()))
}

/// [`put_version`] for many keys, fastest if they ascend. Large values are not copied.
///
/// # Errors
/// `OutOfOrder`; the versions of earlier keys may be in the batch then.
pub fn put_versions<'a, R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    writes: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a Bytes>)> + Clone,
    ts: Timestamp,
) -> Result<()> {
    if bulk::put_as_runs(batch, reader, writes.clone(), ts)? {
        return Ok(());
    }
    let mut newest = Newest::of(reader, writes.clone().map(|(key, _)| key));
    for (key, value) in writes {
        supersede(batch, reader, || newest.row(key), key, ts, New::of(value))?;
    }
    Ok(())
}

/// [`put_version`] for a large value whose parts are written already.
pub fn put_version_of_parts<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    key: &[u8],
    ts: Timestamp,
    parts: Overflow,
) -> Result<()> {
    supersede(batch, reader, || read::newest_row(reader, key), key, ts, New::Parts(parts)).map(drop)
}

/// Removes a key that has one version, and leaves no history of it.
pub fn remove_key<R: Reader + ?Sized>(batch: &mut WriteBatch, reader: &R, key: &[u8]) -> Result<()> {
    let physical = data_key(key);
    let newest = match batch.get(&physical) {
        Some(bytes) => bytes.map(decode).transpose()?,
        None => read::newest_row(reader, key)?,
    };
    if let Some((_, held)) = newest {
        held.delete_parts(batch, key);
    }
    batch.delete(physical);
    Ok(())
}

/// What a write brings.
#[derive(Clone, Copy)]
enum New<'a> {
    Deletion,
    Value(&'a Bytes),
    /// A large value whose parts are written already.
    Parts(Overflow),
}

impl New<'_> {
    fn of(value: Option<&Bytes>) -> New<'_> {
        value.map_or(New::Deletion, New::Value)
    }
}

fn supersede<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    stored: impl FnOnce() -> Result<Option<(Timestamp, StoredValue)>>,
    key: &[u8],
    ts: Timestamp,
    new: New<'_>,
) -> Result<Option<Timestamp>> {
    let physical = data_key(key);
    let newest = match batch.get(&physical) {
        Some(bytes) => bytes.map(decode).transpose()?,
        None => stored()?,
    };
    let (newest, held) = newest.unzip();
    if let Some(newest) = newest.filter(|newest| *newest >= ts) {
        return Err(Error::OutOfOrder { given: ts, newest });
    }
    let Some(next) = store(batch, reader, key, ts, new, held.as_ref())? else { return Ok(None) };
    if let Some((newest, held)) = newest.zip(held) {
        let superseded = match held {
            // From before large values lay apart.
            StoredValue::Value(value, writer) => whole(batch, key, newest, value, writer),
            StoredValue::Divided(divided, writer) => {
                StoredValue::Divided(Box::new(divided.superseded_by(&next)), writer)
            }
            held => held,
        };
        batch.put(history_key(key, newest), superseded.row(ts));
    }
    if matches!(new, New::Deletion) && !batch.omits_markers {
        // The marker of invariant 4.
        batch.put(history_key(key, ts), StoredValue::Deletion(0).row(ts));
    }
    batch.put(physical, next.row(ts));
    Ok(newest)
}

/// Writes what lies apart from a new version, and returns the rest. `None`: it is a partial row of a table that has
/// been cleared since the write was prepared, and is dropped.
fn store<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    key: &[u8],
    ts: Timestamp,
    new: New<'_>,
    held: Option<&StoredValue>,
) -> Result<Option<StoredValue>> {
    let (writer, may_divide) = (batch.writer, batch.divides_rows);
    let replaced = Replaced { reader: &WithBatch(batch, reader), key, value: held, writer };
    let next = match new {
        New::Deletion => return Ok(Some(StoredValue::Deletion(writer))),
        New::Value(value) if !columns::concerns(key, value) => {
            Some(StoredValue::Value(value.clone(), writer))
        }
        New::Value(value) => {
            let (next, brought) = replaced.by(value, ts, may_divide)?;
            brought.into_iter().for_each(|(parts, bytes)| parts.write_at(batch, key, 0, &bytes));
            next
        }
        New::Parts(parts) => {
            let (next, needs_parts) = replaced.by_parts(parts, may_divide)?;
            if !needs_parts {
                parts.delete(batch, key);
            }
            next
        }
    };
    Ok(next.map(|next| match next {
        StoredValue::Value(value, writer) => whole(batch, key, ts, value, writer),
        next => next,
    }))
}

/// A version with a value. A large one is put apart, under `id`.
fn whole(batch: &mut WriteBatch, key: &[u8], id: Timestamp, value: Bytes, writer: u64) -> StoredValue {
    match batch.in_parts(value.len()) {
        true => StoredValue::Overflow(Overflow::write(batch, key, id, &value), writer),
        false => StoredValue::Value(value, writer),
    }
}

/// Removes everything about a range of keys (all versions with their values, prepared writes, unversioned rows), at most about
/// twice `keys` physical keys at a time: for dropped tables and for clearing before a snapshot is installed. Returns the key to go on from,
/// `None` when nothing is left. Going on from there matters: whoever starts at the front again wades through what was removed.
pub fn clear_range<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    range: &KeyRange,
    keys: usize,
) -> Result<Option<Key>> {
    clear_range_but(batch, reader, range, keys, |_| None)
}

/// Removes all that [`clear_range`] does, in one step: by range deletions, unless about `keys` deletions of
/// keys do it. Needs format [`isochrone_base::version::RANGE_DELETIONS`].
pub fn drop_range<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    range: &KeyRange,
    keys: usize,
) -> Result<()> {
    let mut few = WriteBatch::new();
    if range.is_empty() || clear_range(&mut few, reader, range, keys)?.is_none() {
        batch.append(few);
        return Ok(());
    }
    let [newest, unversioned] = [Space::Data, Space::Unversioned].map(|space| space.range(range));
    for physical in [newest, history_range(range), lock_range(range), overflow_range(range), unversioned] {
        if reader.scan(&physical, false).next().transpose()?.is_some() {
            batch.delete_range(physical);
        }
    }
    Ok(())
}

/// [`clear_range`], but the parts stay that `staged` names for a key.
pub fn clear_range_but<R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    range: &KeyRange,
    keys: usize,
    staged: impl Fn(&[u8]) -> Option<Overflow>,
) -> Result<Option<Key>> {
    let mut newest = Vec::new();
    let mut rest = None;
    for row in reader.scan(&Space::Data.range(range), false) {
        let physical = row?.0;
        if newest.len() == keys {
            rest = Some(user_key(&physical).to_vec());
            break;
        }
        newest.push(physical.to_vec());
    }
    // Older versions first: while some are left, their key stays, and is met again.
    let part =
        KeyRange { start: range.start.clone(), end: rest.clone().unwrap_or_else(|| range.end.clone()) };
    let mut left = keys;
    for physical in [history_range(&part), lock_range(&part)] {
        for row in reader.scan(&physical, false) {
            if left == 0 {
                return Ok(Some(part.start));
            }
            batch.delete(row?.0.to_vec());
            left -= 1;
        }
    }
    for physical in newest {
        batch.delete(physical);
    }
    // Large values last: a reader that still finds a version finds its value.
    for row in reader.scan(&overflow_range(&part), false) {
        let physical = row?.0;
        let key = parse_overflow_key(&physical).map_err(|e| Error::Corruption(e.to_string()))?;
        if staged(&key).is_some_and(|parts| physical >= parts.part_key(&key, 0)) {
            // They are the last ones of their key.
            return Ok(Some(KeyRange::point(&key).end));
        }
        if left == 0 {
            return Ok(Some(part.start));
        }
        batch.delete(physical.to_vec());
        left = left.saturating_sub(PART_COST);
    }
    for row in reader.scan(&Space::Unversioned.range(&part), false) {
        let (physical, value) = row?;
        if left == 0 {
            return Ok(Some(user_key(&physical).to_vec()));
        }
        batch.delete(physical.to_vec());
        left = left.saturating_sub(1 + value.len() / BYTES_PER_COST);
    }
    Ok(rest)
}
