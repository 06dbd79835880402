//! The arguments and results of reads and of pushed-down programs.

use std::borrow::Cow;

use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId, Value};

use crate::{Columns, Lock};
#[cfg(doc)]
use crate::{Error, KvTxn};

/// How [`KvTxn::read`] reads a key. [`Lock`] says what follows if a locked row has changed. With
/// [`Lock::None`], all but `Newest` are plain reads of the snapshot.
#[derive(Clone, Copy, Debug)]
pub enum Read {
    /// At the snapshot.
    Unlocked(Validate),
    /// The lock is waited for, and kept whether the key exists or not.
    LockKey(Lock),
    /// As UPDATE, DELETE and SELECT FOR UPDATE do. It differs from `LockKey` below SERIALIZABLE: a row that
    /// the snapshot lacks is not waited for, and an absent row is not kept locked.
    LockRow(Lock),
    /// As `LockRow`, but large columns other than these may be omitted. The caller may write such a partial row
    /// back, under the same key.
    LockColumns(Lock, ColumnSet),
    /// As `LockRow`, but it waits neither for the lock nor for a prepared write of the row. Then it is
    /// [`Error::LockTimeout`], and nothing happened. An absent row is not kept locked at any level.
    TryLockRow(Lock),
    /// Locks the key and reads its newest committed value at any level. The snapshot stays, and earlier reads
    /// of the key are forgotten: a write of it is validated from now on.
    Newest(Lock),
}

/// What a read without locks adds to the read set.
#[derive(Clone, Copy, Debug)]
pub enum Validate {
    /// The whole rows, and the gaps between them.
    Rows,
    /// The caller uses only these columns, and large other ones may be omitted. At SERIALIZABLE, changes of the
    /// others are no conflict (R45), unless the transaction then writes the row without locking it.
    Columns(Columns),
    /// Nothing, at any level: the read is a peek, as that of SKIP LOCKED before it locks.
    Nothing,
}

impl Validate {
    /// Is it [`Validate::Nothing`]?
    #[inline]
    pub fn is_peek(self) -> bool {
        matches!(self, Validate::Nothing)
    }

    /// Those of [`Validate::Columns`].
    #[inline]
    pub fn columns(self) -> Option<Columns> {
        if let Validate::Columns(columns) = self { Some(columns) } else { None }
    }

    /// The columns that the answer must have.
    #[inline]
    pub fn column_set(self) -> ColumnSet {
        self.columns().map_or(ColumnSet::ALL, |columns| columns.set())
    }
}

/// The answer to [`KvTxn::read`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// `None`: the key is absent.
    pub value: Option<Value>,
    /// The read may have met a committed version, or a deletion, above the snapshot.
    pub is_newer: bool,
    /// Below SERIALIZABLE, [`Read::LockRow`] found its row in the snapshot, with no version in the
    /// uncertainty window, and then waited for a holder of [`Lock::Delete`]. What that one did has followed
    /// the snapshot.
    pub awaited_deleter: bool,
}

impl From<Option<Value>> for Found {
    /// The value of the snapshot, or the transaction's own.
    #[inline]
    fn from(value: Option<Value>) -> Found {
        Found { value, is_newer: false, awaited_deleter: false }
    }
}

/// The argument of [`KvTxn::announce`].
#[derive(Clone, Debug)]
pub struct BatchRead<'a> {
    /// The keys. They are locked in this order.
    pub keys: Cow<'a, [Key]>,
    /// Their lock. A batch with locks replaces the last such batch.
    pub lock: Lock,
    /// In place of that, the lock of each key, unless this is empty.
    pub locks: &'a [Lock],
    /// The ranges whose first pages are read. A batch with locks has none.
    pub ranges: &'a [KeyRange],
    /// How they are scanned.
    pub options: ScanOptions,
    /// They are entries of a secondary index, whose rows will be read too. The key of such a row is this prefix
    /// and the entry's value.
    pub table: Option<&'a [u8]>,
    /// Those rows will not be announced, so the ones that lie in other shards are read at once too.
    pub reads_all_rows: bool,
    /// What will be read of the rows.
    pub columns: ColumnSet,
}

impl<'a> BatchRead<'a> {
    /// Keys, with or without locks.
    pub fn keys(keys: impl Into<Cow<'a, [Key]>>, lock: Lock) -> BatchRead<'a> {
        BatchRead {
            keys: keys.into(),
            lock,
            locks: &[],
            reads_all_rows: false,
            ranges: &[],
            options: ScanOptions { reverse: false, rows_max: 1 },
            table: None,
            columns: ColumnSet::ALL,
        }
    }

    /// Keys and ranges, without locks.
    pub fn unlocked(keys: &'a [Key], ranges: &'a [KeyRange], options: ScanOptions) -> BatchRead<'a> {
        BatchRead { ranges, options, ..BatchRead::keys(keys, Lock::None) }
    }
}

/// One page of a scan: the reader's own writes are laid over it (R7).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Rows in the order of the scan.
    pub rows: Vec<(Bytes, Value)>,
    /// Where to go on; `None`: the range is finished.
    pub rest: Option<KeyRange>,
}

/// What one scan call may return.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanOptions {
    /// From the end of the range to its start.
    pub reverse: bool,
    /// At most this many rows.
    pub rows_max: usize,
}

/// The answer to [`KvTxn::compute`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Offer {
    /// The first keys of the range, or all of them.
    pub covered: Covered,
    /// What the program has made of their rows.
    pub output: Bytes,
}

/// Keys that were read for a transaction, but not by it. See [`KvTxn::accept`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Covered {
    /// The snapshot that was read.
    pub who: ReadAs,
    /// The keys.
    pub range: KeyRange,
    /// How many rows were read there.
    pub rows: usize,
    /// None of them, deletions included, was committed above this (R24).
    pub newest: Timestamp,
}

/// Who reads, and when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadAs {
    /// The reading transaction: its own locks, prepares and cache entries do not block it.
    pub txn: TxnId,
    /// The timestamp of the snapshot.
    pub ts: Timestamp,
    /// Upper end of the uncertainty window (R5): a foreign version or prepare in `(ts, uncertain_to]` makes
    /// the read uncertain. Equal to `ts`: no window.
    pub uncertain_to: Timestamp,
    /// The serving node's clock was at or below this at some moment after the transaction began, which
    /// narrows the window (OB2). [`Timestamp::MIN`]: that is not known.
    pub observed: Timestamp,
    /// Rows may come without large columns that are not among these (LC1).
    pub columns: ColumnSet,
}

impl ReadAs {
    /// A read without an uncertainty window.
    pub fn exactly(txn: TxnId, ts: Timestamp) -> ReadAs {
        ReadAs { txn, ts, uncertain_to: ts, observed: Timestamp::MIN, columns: ColumnSet::ALL }
    }
}

/// What a program has made of the first rows of a range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Computed {
    /// Its answer.
    pub output: Bytes,
    /// How many rows it saw.
    pub rows: u32,
    /// Where the rest of the range begins. Empty: the range is finished. Nodes of cluster version 3 add further
    /// keys, which are not used.
    pub cuts: Vec<Key>,
    /// No row that it saw, deletions included, was committed above this (R24).
    pub newest: Timestamp,
}
