//! What readers look at: the memtables and tables of one moment, without the tree's locks.
//!
//! The tree guards its current version with a lock that it holds while it syncs a manifest. A read through the
//! tree would wait for that, milliseconds, whenever a flush or compaction ends. So we keep the parts ourselves and
//! exchange them in one step. A table's file goes with the last view that shows it.
//!
//! Invariants:
//! 1. A batch goes to the active memtable of the view that is current when it is written: rotation exchanges the view
//!    under the gate.
//! 2. Whatever lies in a table of a view was published before the view became current. So a reader that takes the
//!    view first and the published number second sees the newest row of each key in the tables; older ones, which
//!    flushes and compactions drop, it never needs. Memtables drop nothing.

use std::ops::{Bound, Range};
use std::sync::Arc;

use isochrone_base::{Bytes, KeyRange};
use lsm_tree::{AbstractTree, SeqNo, Slice, Table, Tree};

use super::map_error;
use super::memtable::{self, ESTIMATE_ROWS_MAX, Memtable};
use super::scan::{Merge, Source};
use crate::{ENGINE_KEY_BYTES_MAX, Result};

/// Bytes of one table that an estimate looks at.
const ESTIMATE_BYTES_MAX: u64 = 1 << 20;

/// Memtables and tables of one moment.
#[derive(Clone)]
pub(super) struct View {
    pub(super) active: Arc<Memtable>,
    /// The one that is being flushed.
    pub(super) sealed: Option<Arc<Memtable>>,
    pub(super) runs: Runs,
}

/// Sorted runs in the order to look at them, each with its tables in key order.
type Runs = Arc<Vec<Vec<Table>>>;

pub(super) fn runs_of(tree: &Tree) -> Runs {
    let version = tree.current_version();
    let runs = version.iter_levels().flat_map(|level| level.iter());
    Arc::new(runs.map(|run| run.iter().cloned().collect()).collect())
}

/// The tables of a run that may have keys of the range.
fn overlapping(run: &[Table], range: &KeyRange) -> Range<usize> {
    let begins_before_end = |t: &Table| range.end.is_empty() || **t.metadata.key_range.min() < *range.end;
    run.partition_point(|t| **t.metadata.key_range.max() < *range.start)
        ..run.partition_point(begins_before_end)
}

/// A table's bounds of a range. Tables refuse long keys, as bounds too; there are none, so a long bound means the
/// same as its beginning, with the key that equals the beginning below it.
fn bounds(range: &KeyRange) -> (Bound<Slice>, Bound<Slice>) {
    let start = match range.start.get(..ENGINE_KEY_BYTES_MAX) {
        _ if range.start.is_empty() => Bound::Unbounded,
        Some(cut) if range.start.len() > cut.len() => Bound::Excluded(cut),
        _ => Bound::Included(range.start.as_slice()),
    };
    let end = match range.end.get(..ENGINE_KEY_BYTES_MAX) {
        _ if range.end.is_empty() => Bound::Unbounded,
        Some(cut) if range.end.len() > cut.len() => Bound::Included(cut),
        _ => Bound::Excluded(range.end.as_slice()),
    };
    (start.map(Slice::from), end.map(Slice::from))
}

impl View {
    /// The view of a tree that was just opened.
    pub(super) fn of(tree: &Tree, memtable_bytes: u64) -> View {
        View { active: Memtable::new(memtable_bytes), sealed: None, runs: runs_of(tree) }
    }

    /// Newest first.
    fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(&self.sealed)
    }

    /// The newest value of the key below the number.
    pub(super) fn get(&self, key: &[u8], seqno: u64) -> Result<Option<Bytes>> {
        if key.len() > ENGINE_KEY_BYTES_MAX {
            return Ok(None);
        }
        let hash = memtable::hash(key);
        if let Some(written) = self.memtables().find_map(|memtable| memtable.get(key, hash, seqno)) {
            return Ok(written);
        }
        for run in self.runs.iter() {
            let at = run.partition_point(|t| **t.metadata.key_range.max() < *key);
            let Some(table) = run.get(at).filter(|t| **t.metadata.key_range.min() <= *key) else { continue };
            if let Some(row) = table.get(key, SeqNo::MAX, hash).map_err(|e| map_error("read", e))? {
                return Ok((!row.is_tombstone()).then(|| row.value.into()));
            }
        }
        Ok(None)
    }

    /// The same for the keys of a range.
    pub(super) fn scan(&self, range: &KeyRange, reverse: bool, seqno: u64) -> Merge {
        let mut sources: Vec<Source> = Vec::new();
        if range.is_empty() {
            return Merge::new(sources, reverse);
        }
        for memtable in self.memtables() {
            sources.push(Box::new(memtable.scan(range, reverse, seqno).map(Ok)));
        }
        let bounds = bounds(range);
        for (number, run) in self.runs.iter().enumerate() {
            let tables = overlapping(run, range);
            if !tables.is_empty() {
                let (runs, bounds) = (self.runs.clone(), bounds.clone());
                let rows = tables.flat_map(move |at| runs[number][at].range(bounds.clone()));
                sources.push(if reverse { Box::new(rows.rev()) } else { Box::new(rows) });
            }
        }
        Merge::new(sources, reverse)
    }

    /// Whole tables inside the range count in full; of those that reach over its ends up to [`ESTIMATE_ROWS_MAX`] rows or
    /// [`ESTIMATE_BYTES_MAX`] are looked at, and when that is not all, or cannot be read, half of the table counts.
    pub(super) fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        if range.is_empty() {
            return 0;
        }
        let of_table = |table: &Table| {
            let (keys, size) = (&table.metadata.key_range, table.metadata.file_size);
            if range.contains(keys.min()) && range.contains(keys.max()) {
                return size;
            }
            let mut part = 0;
            for (rows, row) in (1..).zip(table.range(bounds(range))) {
                // Damage is reported by reads and by scrubbing.
                let Ok(row) = row else { return part.max(size / 2) };
                part += (row.key.user_key.len() + row.value.len()) as u64;
                if rows == ESTIMATE_ROWS_MAX || part >= ESTIMATE_BYTES_MAX {
                    return part.max(size / 2);
                }
            }
            part
        };
        let tables = self.runs.iter().flat_map(|run| &run[overlapping(run, range)]).map(of_table);
        tables.chain(self.memtables().map(|memtable| memtable.approximate_bytes(range))).sum()
    }
}
