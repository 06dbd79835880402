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

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, bank};
use lsm_tree::{AbstractTree, Tree};

use super::map_error;
use super::memtable::{self, Memtable};
use super::range_tombstones::{Masked, RangeTombstone, RangeTombstones, VisiblePart};
use super::row_cache::RowCache;
use super::scan::{Merge, Source};
use super::table::{self, Run, Table};
use super::value_files::{ValueFile, ValueFiles, referenced_file, separable_keys};
use crate::batch::RESERVED_PREFIX;
use crate::{ENGINE_KEY_BYTES_MAX, Error, Result};

/// Keys that are looked up to estimate how much of a file is live.
pub(super) const SAMPLES: u64 = 16;

/// Memtables and tables of one moment.
#[derive(Clone)]
pub(super) struct View {
    pub(super) active: Arc<Memtable>,
    /// The one that is being flushed.
    pub(super) sealed: Option<Arc<Memtable>>,
    pub(super) runs: Runs,
    pub(super) values: Arc<ValueFiles>,
    pub(super) tombstones: Arc<RangeTombstones>,
    /// All views of an engine share it.
    pub(super) row_cache: Arc<RowCache>,
}

/// In the order to look at them.
type Runs = Arc<[Run]>;

/// The tree's tables now. Those that are not among `before` are opened.
pub(super) fn runs_of(tree: &Tree, before: &[Run]) -> Result<Runs> {
    let known: BTreeMap<_, _> =
        before.iter().flat_map(|run| run.iter()).map(|table| (table.id(), table)).collect();
    let open = |file: &lsm_tree::Table| match known.get(&file.id()) {
        Some(table) => Ok(Arc::clone(table)),
        None => Table::open(tree, file).map(Arc::new).map_err(|e| map_error("open a table", e)),
    };
    let version = tree.current_version();
    version.iter_levels().flat_map(|level| level.iter()).map(|run| run.iter().map(open).collect()).collect()
}

impl View {
    /// The view of a tree that was just opened.
    pub(super) fn of(tree: &Tree, values: ValueFiles, memtable_bytes: u64) -> Result<View> {
        let (active, runs) = (Memtable::new(memtable_bytes), runs_of(tree, &[])?);
        let (values, row_cache) = (Arc::new(values), Arc::new(RowCache::new()));
        let view = View { active, sealed: None, runs, values, tombstones: Arc::default(), row_cache };
        let mut tombstones = Vec::new();
        for row in view.scan_all(&KeyRange::prefix(RESERVED_PREFIX), false, u64::MAX, Timestamp::MIN) {
            let row = row.map_err(|e| map_error("open", e))?;
            tombstones.extend(row.value.map(|value| RangeTombstone::decode(&row.key, value)).transpose()?);
        }
        Ok(View { tombstones: Arc::new(RangeTombstones(tombstones)), ..view })
    }

    /// Newest first.
    fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(&self.sealed)
    }

    /// The newest value of the key below the number.
    #[inline]
    pub(super) fn get(&self, key: &[u8], seqno: u64) -> Result<Option<Bytes>> {
        self.get_stored(key, seqno)?.map(|stored| self.resolve(key, stored, seqno)).transpose()
    }

    /// The value of a row that [`View::get_stored`] or [`View::scan`] has found below this number.
    #[inline]
    pub(super) fn resolve(&self, key: &[u8], stored: Bytes, seqno: u64) -> Result<Bytes> {
        match referenced_file(key, &stored) {
            Some(number) => self.separated_value(key, number, seqno),
            None => Ok(stored),
        }
    }

    /// The same, for a row that has the form of a reference to this file.
    pub(super) fn separated_value(&self, key: &[u8], number: u64, seqno: u64) -> Result<Bytes> {
        let hash = memtable::hash(key);
        // A memtable has the value itself, whatever its form.
        let found = match self.memtables().find_map(|memtable| memtable.get(key, hash, seqno)) {
            None if let Some(file) = self.values.get(&number) => {
                file.table.get(key, hash, &self.row_cache).map_err(|e| map_error("read a value file", e))?
            }
            written => written,
        };
        found
            .flatten()
            .ok_or_else(|| Error::Corruption(format!("value file {number} or a row of it is missing")))
    }

    /// As [`View::get`], but a reference to a value file is not followed.
    fn get_stored(&self, key: &[u8], seqno: u64) -> Result<Option<Bytes>> {
        if key.len() > ENGINE_KEY_BYTES_MAX {
            return Ok(None);
        }
        if self.tombstones.may_hide(key) && !bank::has("point-read-ignores-ranges") {
            let row = self.scan(&KeyRange::point(key), false, seqno, Timestamp::MIN).next().transpose();
            return Ok(row.map_err(|e| map_error("read", e))?.and_then(|row| row.value));
        }
        let hash = memtable::hash(key);
        if let Some(written) = self.memtables().find_map(|memtable| memtable.get(key, hash, seqno)) {
            return Ok(written);
        }
        for run in self.runs.iter() {
            let Some(table) = table::covering(run, key) else { continue };
            if let Some(written) = table.get(key, hash, &self.row_cache).map_err(|e| map_error("read", e))? {
                return Ok(written);
            }
        }
        Ok(None)
    }

    /// The same for the keys of a range. See [`crate::Reader::scan_since`].
    pub(super) fn scan(&self, range: &KeyRange, reverse: bool, seqno: u64, since: Timestamp) -> Merge {
        let parts =
            Some(range).filter(|r| !r.is_empty()).and_then(|r| self.tombstones.visible_parts(r, seqno));
        let Some(parts) = parts else { return self.scan_all(range, reverse, seqno, since) };
        let mut sources: Vec<Box<dyn Source>> = Vec::new();
        for VisiblePart { range, from } in parts {
            let masked = |source| Masked { source, part: VisiblePart { range: range.clone(), from } };
            sources.extend(self.sources(&range, seqno, since).into_iter().map(|s| Box::new(masked(s)) as _));
        }
        Merge::new(sources, range, reverse)
    }

    /// The same with the rows that range tombstones hide.
    pub(super) fn scan_all(&self, range: &KeyRange, reverse: bool, seqno: u64, since: Timestamp) -> Merge {
        Merge::new(self.sources(range, seqno, since), range, reverse)
    }

    fn sources(&self, range: &KeyRange, seqno: u64, since: Timestamp) -> Vec<Box<dyn Source>> {
        let mut sources: Vec<Box<dyn Source>> = Vec::new();
        if !range.is_empty() {
            sources.extend(self.memtables().map(|memtable| memtable.source(seqno)));
            sources.extend(
                self.runs.iter().filter_map(|run| Some(Box::new(table::Scan::new(run, range, since)?) as _)),
            );
        }
        sources
    }

    /// The first ones of all memtables and runs together: no part is too large in any of them.
    pub(super) fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        if range.is_empty() {
            return Vec::new();
        }
        let mut cuts =
            Vec::from_iter(self.memtables().flat_map(|memtable| memtable.cuts(&range.start, count)));
        cuts.extend(self.runs.iter().flat_map(|run| table::cuts(run, range).take(count).map(Key::from)));
        cuts.retain(|key| *key > range.start && range.contains(key));
        cuts.sort_unstable();
        cuts.dedup();
        cuts.truncate(count);
        cuts
    }

    pub(super) fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        if range.is_empty() {
            return 0;
        }
        match self.tombstones.visible_parts(range, u64::MAX) {
            Some(parts) => parts.iter().map(|part| self.stored_bytes(&part.range)).sum(),
            None => self.stored_bytes(range),
        }
    }

    fn stored_bytes(&self, range: &KeyRange) -> u64 {
        let tables = self.runs.iter().flat_map(|run| &run[table::overlapping(run, range)]);
        let tables = tables.map(|table| table.approximate_bytes(range));
        let has_values = !self.values.is_empty() && range.overlaps(&separable_keys());
        // Damage is reported by reads and by scrubbing.
        let values = has_values.then(|| self.live_bytes(self.values.values(), range).unwrap_or(0));
        tables.chain(values).chain(self.memtables().map(|memtable| memtable.approximate_bytes(range))).sum()
    }

    /// Does the newest row of a key refer to this file? A batch that is not published yet counts too, because
    /// its range tombstones are in the view already (VF3).
    pub(super) fn is_live(&self, file: &ValueFile, key: &[u8]) -> Result<bool> {
        Ok(self
            .get_stored(key, u64::MAX)?
            .is_some_and(|stored| referenced_file(key, &stored) == Some(file.number)))
    }

    pub(super) fn oldest_run(&self) -> &[Arc<Table>] {
        self.runs.last().map_or(&[], |run| run)
    }

    /// Does a read of this key, which the table has, get a value from it? As in [`View::is_live`], a batch that is
    /// not published yet counts too. A value of the sealed memtable does not, because the table may be its copy (DT1).
    pub(super) fn reads_from(&self, table: &Table, key: &[u8]) -> Result<bool> {
        let hash = memtable::hash(key);
        let has_key = |memtable: &Memtable| memtable.get(key, hash, u64::MAX).is_some();
        if has_key(&self.active)
            || bank::has("table-hidden-by-its-memtable") && self.sealed.as_deref().is_some_and(has_key)
        {
            return Ok(false);
        }
        for found in self.runs.iter().filter_map(|run| table::covering(run, key)) {
            if found.id() == table.id() {
                // Mostly no block of the table has to be read.
                let may_be_deleted = table.has_deletions() || self.tombstones.may_hide(key);
                return Ok(!may_be_deleted || self.get_stored(key, u64::MAX)?.is_some());
            } else if found.get(key, hash, &self.row_cache).map_err(|e| map_error("read", e))?.is_some() {
                break;
            }
        }
        Ok(false)
    }

    /// About the bytes of the live values that these files have in a range, by samples at even distances.
    pub(super) fn live_bytes<'a>(
        &self,
        files: impl IntoIterator<Item = &'a Arc<ValueFile>>,
        range: &KeyRange,
    ) -> Result<u64> {
        let parts = Vec::from_iter(files.into_iter().map(|file| (file, file.table.offsets_of(range))));
        let bytes: u64 = parts.iter().map(|(_, offsets)| offsets.end - offsets.start).sum();
        let mut samples = (0..SAMPLES).map(|n| bytes * (2 * n + 1) / (2 * SAMPLES)).peekable();
        let (mut passed, mut live) = (0, 0);
        for (file, offsets) in parts {
            passed += offsets.end - offsets.start;
            while let Some(sample) = samples.next_if(|sample| *sample < passed) {
                live +=
                    u64::from(self.is_live(file, file.table.key_at_offset(offsets.end - (passed - sample)))?);
            }
        }
        Ok(bytes * live / SAMPLES)
    }
}
