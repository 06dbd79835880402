//! Gives back the space of deleted ranges, and then removes their tombstones (ADR 63).
//!
//! A range is *dead* if its tombstone is durable and not rewritten. The rows of a deleted range go in three
//! ways:
//!
//! 1. Files that lie wholly in a dead range are unlinked, without being read.
//! 2. Compactions leave out the rows of dead ranges.
//! 3. What remains is deleted key by key if the range is rewritten, or if it is the oldest of more than
//!    [`KEPT_MAX`]. The library cannot be asked to compact a chosen file.
//!
//! Invariants
//!   RG3  Rows leave the files only while their range is dead. No batch puts a key into a range while its
//!        files are unlinked, and a compaction takes the dead ranges after it has chosen its files.
//!   RG4  A tombstone is removed only when it hides no row any more.
//!
//! Failure: an error poisons the engine, as that of a compaction does. After a crash the work is repeated.

use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::{KeyRange, Timestamp, bank};
use lsm_tree::AbstractTree;
use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Verdict};

use super::range_tombstones::{RangeTombstone, RangeTombstones};
use super::view::View;
use super::{Gate, Shared, map_error, memtable, table, worker};
use crate::{Error, Result, WriteBatch};

/// Tombstones that may wait for ordinary compactions to reach their rows. Each costs every read and write a
/// comparison.
pub(super) const KEPT_MAX: usize = 16;
/// Rows that one step looks at, and so deletes at most.
const STEP_ROWS: usize = 1_024;

/// The dead ranges, for compactions.
#[derive(Clone, Default)]
pub(super) struct DeadRanges(Arc<Mutex<Vec<KeyRange>>>);

impl DeadRanges {
    fn lock(&self) -> MutexGuard<'_, Vec<KeyRange>> {
        self.0.lock().expect("no panic while the dead ranges are exchanged")
    }
}

impl Shared {
    /// Exchanges the tombstones of the view. The caller holds the gate.
    pub(super) fn set_tombstones(&self, gate: &Gate, tombstones: RangeTombstones) {
        self.note_dead_ranges(gate, &tombstones);
        self.change_view(|view| View { tombstones: Arc::new(tombstones), ..view });
    }

    fn note_dead_ranges(&self, gate: &Gate, tombstones: &RangeTombstones) {
        let flushed = if bank::has("purge-before-the-flush") { u64::MAX } else { gate.flushed };
        let dead = tombstones.0.iter().filter(|t| !t.is_rewritten && t.batch <= flushed);
        *self.dead_ranges.lock() = dead.map(|t| t.range.clone()).collect();
    }
}

/// The body of the thread. It looks at all durable tombstones after each flush and compaction.
pub(super) fn purge_loop(shared: &Shared) -> Result<()> {
    let mut seen = None;
    loop {
        let mut gate = shared.gate();
        while !shared.stopping.load(Ordering::Acquire) && seen == Some(gate.changes_of_files()) {
            gate = shared.progress.wait(gate).expect("no panic while the gate is held");
        }
        if shared.stopping.load(Ordering::Acquire) || gate.poison.is_some() {
            return Ok(());
        }
        seen = Some(gate.changes_of_files());
        let (tombstones, flushed) = (shared.view().tombstones.clone(), gate.flushed);
        shared.note_dead_ranges(&gate, &tombstones);
        drop(gate);
        let durable = tombstones.0.iter().take_while(|t| t.batch <= flushed);
        let purged = durable.enumerate().try_for_each(|(at, tombstone)| {
            drop_files(shared, tombstone)?;
            remove(shared, tombstone, tombstone.is_rewritten || at + KEPT_MAX < tombstones.0.len())
        });
        match purged {
            Err(Error::Closed | Error::Poisoned(_)) => return Ok(()),
            purged => purged?,
        }
    }
}

/// Whether a file can be unlinked once this tombstone is durable.
pub(super) fn frees_a_file(view: &View, RangeTombstone { range, is_rewritten, .. }: &RangeTombstone) -> bool {
    let mut tables = view.runs.iter().flat_map(|run| &run[table::overlapping(run, range)]);
    !is_rewritten && tables.any(|table| range.contains(table.first_key()) && range.contains(table.last_key()))
}

fn drop_files(shared: &Shared, RangeTombstone { range, id, .. }: &RangeTombstone) -> Result<()> {
    {
        let (mut gate, view) = (shared.gate(), shared.view());
        if !view.tombstones.0.iter().any(|t| t.id == *id && frees_a_file(&view, t)) {
            return Ok(());
        }
        gate.unlinking = Some(range.clone());
    }
    let end = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(range.end.clone()) };
    let dropped = shared
        .rounds
        .alone(|| shared.tree.drop_range::<Vec<u8>, _>((Bound::Included(range.start.clone()), end)));
    // After a failure the range stays closed to writers, who get the error.
    dropped.map_err(|e| map_error("drop a range", e))?;
    worker::publish_and_tidy(shared, false)?;
    shared.gate().unlinking = None;
    shared.progress.notify_all();
    Ok(())
}

/// RG4. Unless `deletes_rows`, the tombstone stays if it hides a row.
fn remove(shared: &Shared, tombstone: &RangeTombstone, deletes_rows: bool) -> Result<()> {
    let mut rest = Some(tombstone.range.clone());
    while let Some(range) = rest.take() {
        let (view, mut hidden) = (shared.view(), Vec::new());
        let seqno = shared.published.load(Ordering::Acquire);
        for (at, row) in view.scan_all(&range, false, seqno, Timestamp::MIN).enumerate() {
            let row = row.map_err(|e| map_error("purge", e))?;
            if at == STEP_ROWS {
                rest = Some(KeyRange::new(row.key.to_vec(), range.end.clone()));
                break;
            }
            if row.value.is_some() && row.seqno < tombstone.id.0 {
                if !deletes_rows {
                    return Ok(());
                }
                hidden.push(row.key);
            }
        }
        if shared.stopping.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        if hidden.is_empty() || bank::has("range-tombstone-removed-early") {
            continue;
        }
        let mut gate = shared.wait_for_room(shared.gate(), &WriteBatch::new())?;
        // A key that was written since the scan must stay. It is in the memtable, unless that was exchanged.
        if !Arc::ptr_eq(&view.active, &shared.view().active) {
            rest = Some(range);
            continue;
        }
        let mut batch = WriteBatch::new();
        hidden.retain(|key| view.active.get(key, memtable::hash(key), u64::MAX).is_none());
        hidden.iter().for_each(|key| batch.delete(key.to_vec()));
        shared.insert(&mut gate, &mut batch);
    }
    let (mut gate, mut batch) = (shared.gate(), WriteBatch::new());
    batch.delete(tombstone.key());
    shared.insert(&mut gate, &mut batch);
    let mut tombstones = RangeTombstones::clone(&shared.view().tombstones);
    tombstones.0.retain(|t| t.id != tombstone.id);
    shared.set_tombstones(&gate, tombstones);
    shared.progress.notify_all();
    Ok(())
}

/// Makes the filters of compactions: each leaves out the rows of dead ranges, after asking another filter.
pub(super) struct PurgeFilters<F>(pub(super) F, pub(super) DeadRanges);

impl<F: Factory> Factory for PurgeFilters<F> {
    fn name(&self) -> &str {
        "purge"
    }

    fn make_filter(&self, context: &Context) -> Box<dyn CompactionFilter> {
        Box::new(PurgeFilter { first: self.0.make_filter(context), dead: self.1.lock().clone() })
    }
}

struct PurgeFilter {
    first: Box<dyn CompactionFilter>,
    dead: Vec<KeyRange>,
}

impl CompactionFilter for PurgeFilter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, context: &Context) -> lsm_tree::Result<Verdict> {
        let is_dead = self.dead.iter().any(|range| range.contains(item.key()));
        let verdict = self.first.filter_item(item, context)?;
        Ok(if is_dead { Verdict::Destroy } else { verdict })
    }
}
