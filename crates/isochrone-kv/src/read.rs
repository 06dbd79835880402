//! The arguments and results of scans and of pushed-down programs.

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId, Value};

#[cfg(doc)]
use crate::KvTxn;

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
    /// The snapshot that was read.
    pub who: ReadAs,
    /// The keys that it is about.
    pub covered: KeyRange,
    /// What the shard said. Its cuts ascend, inside the range.
    pub computed: Computed,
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
}

impl ReadAs {
    /// A read without an uncertainty window.
    pub fn exactly(txn: TxnId, ts: Timestamp) -> ReadAs {
        ReadAs { txn, ts, uncertain_to: ts, observed: Timestamp::MIN }
    }
}

/// What a program has made of the first rows of a range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Computed {
    /// Its answer.
    pub output: Bytes,
    /// How many rows it saw.
    pub rows: u32,
    /// Where the rest of the range begins, and then ascending keys that cut the rest into parts for one
    /// request each. Empty: the range is finished.
    pub cuts: Vec<Key>,
    /// No row that it saw, deletions included, was committed above this (R24).
    pub newest: Timestamp,
}

impl Computed {
    /// Cuts in one answer. The answer for the last part has further ones.
    pub const CUTS_MAX: usize = 128;
}
