//! Where a row has gone that a statement waited for (ADR 45).
//!
//! A row is stored under its primary key, so a new key looks like a deletion and an insertion, and a deletion
//! and an insertion of one key look like an update. The writer tells them apart by *departure marks*: keys
//! just behind the row's that never have a value. It deletes them, so scans and the global log pass them by,
//! and they are collected with old versions. Only a waiter that finds its row changed reads them, from the
//! history of these keys.
//!
//! Invariant
//!   MV1  From cluster version 3, a transaction that gives a row another key, or fills a key that it has
//!        emptied, leaves a mark there. So the first mark or deletion of a key after some moment tells what
//!        became of the row that had the key then; if there is none, that row still has it.

use isochrone_base::limits::{INDEX_PREFIX_BYTES, KEY_BYTES_MAX};
use isochrone_base::{Key, KeyRange, Timestamp, version};
use isochrone_kv::{self as kv, Conflict, KvStore, KvTxn, Savepoint};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

/// Follows the row's key in a mark. The guard of a foreign key has 0 there.
const TAG: u8 = 1;
/// The tag, the mark's place among those of its transaction, and its kind.
const HEAD_BYTES: usize = 10;
/// Kinds of marks: the key is filled again; the row has the key that follows; it has a key that is too long
/// to tell; it is in another partition.
const REFILLED: u8 = 0;
const MOVED: u8 = 1;
const MOVED_UNTOLD: u8 = 2;
const LEFT_PARTITION: u8 = 3;

/// A commit timestamp, and a place among the marks of that commit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Moment(Timestamp, u64);

impl Moment {
    /// After all that was committed at this timestamp.
    pub fn after(ts: Timestamp) -> Moment {
        Moment(ts, u64::MAX)
    }
}

/// What became of a row.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    Stayed,
    Deleted,
    Moved(Key, Moment),
}

/// Has the transaction ever written or deleted the key?
pub(crate) fn is_own(txn: &mut dyn KvTxn, key: &[u8]) -> Result<bool, Error> {
    txn.has_written(key, Savepoint { writes: 0, locks: 0 }).map_err(kv_error)
}

fn mark(txn: &mut dyn KvTxn, store: &dyn KvStore, key: &[u8], kind: u8, rest: &[u8]) -> Result<(), Error> {
    if !store.has_version(version::CONCURRENCY) || key.len() + HEAD_BYTES > KEY_BYTES_MAX {
        return Ok(());
    }
    // The gateway's clock never repeats itself, so it orders the marks of a transaction.
    let place = store.now().0.to_be_bytes();
    txn.put_entry([key, &[TAG], &place, &[kind], rest].concat(), None).map_err(kv_error)
}

/// MV1, before a row is written under a key that was claimed.
pub fn note_arrival(txn: &mut dyn KvTxn, store: &dyn KvStore, key: &[u8]) -> Result<(), Error> {
    if is_own(txn, key)? { mark(txn, store, key, REFILLED, &[]) } else { Ok(()) }
}

/// MV1, after [`note_arrival`] at the new key.
pub(crate) fn note_move(
    txn: &mut dyn KvTxn,
    store: &dyn KvStore,
    from: &[u8],
    to: &[u8],
) -> Result<(), Error> {
    match &to[INDEX_PREFIX_BYTES..] {
        columns if from.len() + HEAD_BYTES + columns.len() <= KEY_BYTES_MAX => {
            mark(txn, store, from, MOVED, columns)
        }
        _ => mark(txn, store, from, MOVED_UNTOLD, &[]),
    }
}

/// MV1, for a row that has gone to another partition, or to a key that is pinned elsewhere. Nobody follows it
/// there.
pub(crate) fn note_departure(txn: &mut dyn KvTxn, store: &dyn KvStore, from: &[u8]) -> Result<(), Error> {
    if from.len() + HEAD_BYTES > KEY_BYTES_MAX {
        return Err(Error::unsupported("moving a row with such a long primary key to another partition"));
    }
    mark(txn, store, from, LEFT_PARTITION, &[])
}

/// What other transactions have done to the row that had this key at that moment.
pub(crate) async fn fate(txn: &mut dyn KvTxn, key: &[u8], since: Moment) -> Result<Fate, Error> {
    // The row may have come to this key, and left it, in one commit.
    let after = if since == Moment::after(since.0) { since.0 } else { since.0.prev() };
    let deletions = txn.deletions(&KeyRange::prefix(key), after).await.map_err(kv_error)?;
    let departures = deletions.iter().filter_map(|(deleted, ts)| match deleted.strip_prefix(key)? {
        [] => Some((Moment::after(*ts), &[REFILLED][..])),
        [TAG, rest @ ..] => {
            rest.split_first_chunk().map(|(place, rest)| (Moment(*ts, u64::from_be_bytes(*place)), rest))
        }
        _ => None,
    });
    match departures.filter(|(moment, _)| *moment > since).min() {
        None => Ok(Fate::Stayed),
        Some((_, [REFILLED])) => Ok(Fate::Deleted),
        Some((moment, [MOVED, columns @ ..])) => {
            Ok(Fate::Moved([&key[..INDEX_PREFIX_BYTES], columns].concat(), moment))
        }
        Some((_, kind)) => {
            let mut error = kv_error(kv::Error::Serialization(Conflict::Updated(key.to_vec())));
            if kind == [LEFT_PARTITION] {
                error.routine = Some(Error::ROW_MOVED);
            }
            Err(error)
        }
    }
}
