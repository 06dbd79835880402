//! A set of writes that become visible, and durable, together.

use std::ops::{Deref, DerefMut};

use isochrone_base::TxnId;
use isochrone_lsm::Batch;

/// A [`Batch`] of physical keys, and how [`crate::mvcc`] writes versions into it.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    pub(crate) rows: Batch,
    keeps_whole: bool,
    pub(crate) divides_rows: bool,
    pub(crate) omits_markers: bool,
    pub(crate) writer: u64,
}

impl WriteBatch {
    /// An empty batch.
    pub fn new() -> WriteBatch {
        WriteBatch::default()
    }

    /// From here on large values and records are written whole, into one row, as clusters of version 1 have them.
    pub fn keep_whole(&mut self, yes: bool) {
        self.keeps_whole = yes;
    }

    /// From here on the large columns of rows go apart, as from [`isochrone_base::version::LARGE_COLUMNS`] on.
    pub fn divide_rows(&mut self, yes: bool) {
        self.divides_rows = yes;
    }

    /// From here on deletions leave no marker in the history, as from [`isochrone_base::version::EXPIRY`] on.
    pub fn omit_markers(&mut self, yes: bool) {
        self.omits_markers = yes;
    }

    /// From here on versions name this transaction as their writer, by the first half of its id.
    pub fn set_writer(&mut self, txn: TxnId) {
        self.writer = (txn.0 >> 64) as u64;
    }

    /// Is a value or record of this length written in parts?
    pub fn in_parts(&self, bytes: usize) -> bool {
        bytes > crate::mvcc::PART_BYTES && !self.keeps_whole
    }

    /// Takes over the writes of another batch; they win over the ones already here.
    pub fn append(&mut self, other: WriteBatch) {
        self.rows.append(other.rows);
    }
}

impl Deref for WriteBatch {
    type Target = Batch;

    #[inline]
    fn deref(&self) -> &Batch {
        &self.rows
    }
}

impl DerefMut for WriteBatch {
    #[inline]
    fn deref_mut(&mut self) -> &mut Batch {
        &mut self.rows
    }
}
