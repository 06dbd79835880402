//! The rows of a partition, specified in `docs/formats/topics.md`.
//!
//!     a last offset    an aborted transaction        p producer id    its epoch and last batches
//!     b last offset    a batch                       s                the state of the log
//!     o producer id    an open transaction
//!
//! Each batch carries sums and maxima over all before it, so a binary search by offset finds a time or a size.

mod leader;
mod machine;
mod producers;
mod read;
mod request;
#[cfg(test)]
mod tests;

use isochrone_base::changes::Position;
use isochrone_base::{Key, KeyRange, Timestamp};
use isochrone_kv::Error;
use isochrone_kv::sequence::Rows;

pub use self::leader::Leader;
pub(crate) use self::machine::LogMachine;
pub use self::producers::ProducerSummary;
pub(crate) use self::producers::{OpenTransaction, PRODUCER_KEPT_MS, open_transactions, producers};
pub use self::read::{Isolation, Page, Read, Start};
pub(crate) use self::read::{answer_query, read};
pub(crate) use self::request::{Answer, Item, Request, Rewrite};
use crate::batch::Batch;
use crate::error::damaged;
use crate::stored::{Stored, stored_struct};

const ABORTED: u8 = b'a';
const BATCH: u8 = b'b';
const OPEN: u8 = b'o';
const PRODUCER: u8 = b'p';
const STATE: &[u8] = b"s";

/// Names a change of a table in the same way at every reading (TP3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ChangePosition {
    /// The timestamp of the snapshot, or the LSN of the change.
    pub lsn: u64,
    /// Counts the events that share it.
    pub number: u64,
    /// It is a row of the snapshot.
    pub is_in_snapshot: bool,
}

stored_struct!(ChangePosition { lsn, number, is_in_snapshot });

/// The state of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Log {
    /// Where its clients are sent.
    pub leader: Leader,
    /// Its first offset.
    pub start: i64,
    /// The offset of the next record.
    pub end: i64,
    /// Those of its batches from the start on.
    pub bytes: u64,
    /// Of a change topic: its last change.
    pub changes: ChangePosition,
    /// The first offset of the oldest open transaction.
    pub(crate) first_open: Option<i64>,
    /// Bytes of batches below the start that are still stored.
    pub(crate) dead_bytes: u64,
    /// Bytes that were ever appended.
    pub(crate) position: u64,
    /// The highest timestamp of a record since the log was last empty.
    pub(crate) highest_timestamp: i64,
    /// Later batches are appended above this.
    pub(crate) appended: Timestamp,
    /// What lies before this in the inbox was appended (TP2).
    pub(crate) inbox: Position,
    /// Compaction has seen all below this offset.
    pub(crate) cleaned: i64,
    /// When compaction first kept the oldest tombstone that is left.
    pub(crate) tombstones_since_ms: Option<i64>,
    /// When the newest tombstone that compaction has removed was appended.
    pub(crate) purged: Timestamp,
    /// When the first open transaction times out.
    pub(crate) deadline_ms: Option<i64>,
    /// When the first producer may be forgotten.
    pub(crate) producers_due_ms: Option<i64>,
}

stored_struct!(Log {
    leader,
    start,
    end,
    bytes,
    changes,
    first_open,
    dead_bytes,
    position,
    highest_timestamp,
    appended,
    inbox,
    cleaned,
    tombstones_since_ms,
    purged,
    deadline_ms,
    producers_due_ms,
});

impl Log {
    /// The last stable offset: no transaction is open below it.
    pub fn stable(&self) -> i64 {
        self.first_open.map_or(self.end, |first| first.max(self.start))
    }

    pub(crate) fn of(rows: &dyn Rows) -> Result<Log, Error> {
        get(rows, STATE).map(Option::unwrap_or_default)
    }
}

/// A batch in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The commit of the transaction that has published it, or else when it was appended.
    pub committed: Timestamp,
    /// When it was appended. This rises with the offset.
    pub(crate) appended: Timestamp,
    /// [`Log::position`] before it.
    pub(crate) position: u64,
    /// [`Log::highest_timestamp`] behind it.
    pub(crate) highest_timestamp: i64,
    /// [`Log::first_open`] when it was appended.
    pub(crate) first_open: Option<i64>,
    /// When compaction first kept a tombstone of it.
    pub(crate) cleaned_ms: Option<i64>,
    /// Its records.
    pub batch: Batch,
}

stored_struct!(Entry { committed, appended, position, highest_timestamp, first_open, cleaned_ms, batch });

impl Entry {
    pub(crate) fn bytes(&self) -> u64 {
        self.batch.bytes().len() as u64
    }
}

/// An aborted transaction in a log (TP4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aborted {
    /// The id of its producer.
    pub producer: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// That of its marker.
    pub(crate) last_offset: i64,
    /// The last stable offset behind the marker. Later aborts begin at or above it.
    pub(crate) stable: i64,
}

stored_struct!(Aborted { producer, first_offset, last_offset, stable });

pub(crate) fn millis(ts: Timestamp) -> i64 {
    (ts.micros() / 1_000) as i64
}

/// The number is not negative.
fn key(kind: u8, number: i64) -> Key {
    [&[kind][..], &number.to_be_bytes()].concat()
}

fn get<T: Stored>(rows: &dyn Rows, key: &[u8]) -> Result<Option<T>, Error> {
    rows.get(key)?.map(T::decode).transpose().map_err(damaged)
}

/// The rows of a kind, from this number on.
fn scan<T: Stored>(rows: &dyn Rows, kind: u8, from: i64) -> impl Iterator<Item = Result<T, Error>> {
    rows.scan(&KeyRange::new(key(kind, from), [kind + 1])).map(|row| T::decode(row?.1).map_err(damaged))
}

/// The batches that end behind this offset.
pub(crate) fn entries(rows: &dyn Rows, from: i64) -> impl Iterator<Item = Result<Entry, Error>> {
    scan(rows, BATCH, from)
}

/// The first batch from an offset on for which a condition holds. It must hold for all later ones too.
pub(crate) fn search(
    rows: &dyn Rows,
    log: &Log,
    from: i64,
    holds: impl Fn(&Entry) -> bool,
) -> Result<Option<Entry>, Error> {
    // The first batch is looked at first, because mostly nothing has expired.
    let (mut low, mut high, mut middle, mut found) = (from, log.end, from, None);
    while low < high {
        match entries(rows, middle).next().transpose()? {
            Some(entry) if holds(&entry) => {
                (high, found) = (middle.min(entry.batch.base_offset()), Some(entry))
            }
            Some(entry) => low = entry.batch.end_offset(),
            None => high = middle,
        }
        middle = low + (high - low) / 2;
    }
    Ok(found)
}
