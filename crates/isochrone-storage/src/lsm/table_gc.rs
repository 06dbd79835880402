//! Removes tables of the oldest run whose rows were mostly deleted or overwritten (ADR 76).
//!
//! Compaction may never reach them: the library merges where that costs least, and a few bytes of deletions above
//! many bytes of rows cost most. A row is *live* while a read finds it. A pass chooses tables by a sample of their
//! keys, writes their live rows to the memtable again, flushes, and unlinks them.
//!
//! Invariants
//!   DT1  A table is removed only after the flush of a state in which none of its rows is live. Its own deletions
//!        hide nothing, because no run is older.
//!   DT2  No other table is removed with it. The library removes all tables within a range of keys, so none may be
//!        added or compacted between the check and the removal.
//!
//! Failure: a table that cannot be read stays. A failed removal poisons the engine, as a failed compaction does.
//! After a crash the work is repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::{KeyRange, bank};
use lsm_tree::AbstractTree;

use super::relocation::{current_view, relocate_key};
use super::table::{self, Run, Table};
use super::value_files::separable_keys;
use super::view::{SAMPLES, View, runs_of};
use super::{Gate, L0_RUNS_DELAY, Shared, map_error, worker};
use crate::batch::RESERVED_PREFIX;
use crate::{Error, Result};

/// The pause before a pass, and what each table adds to it. So passes take a small share of a core.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_PER_TABLE: Duration = Duration::from_millis(20);
/// So a pass frees about three or more bytes for each one that it writes.
const LIVE_SAMPLES_MAX: u64 = SAMPLES / 4;
/// Tables are worth a flush if together they have the usual size of one, divided by this.
const TABLE_PART: u64 = 4;
/// The most tables that share a flush.
const GROUP_TABLES: usize = 8;
/// What is written between two checks for room.
const STEP_BYTES: u64 = 1 << 20;

/// The body of the thread. It goes by time, because the last deletions may never fill a memtable.
pub(super) fn collect_loop(shared: &Shared) -> Result<()> {
    let is_running = |gate: &mut Gate| !shared.stopping.load(Ordering::Acquire) && gate.poison.is_none();
    let mut seen = None;
    loop {
        let pause = PAUSE + PAUSE_PER_TABLE * shared.view().oldest_run().len() as u32;
        let waited = shared.progress.wait_timeout_while(shared.gate(), pause, is_running);
        let (mut gate, _) = waited.expect("no panic while the gate is held");
        if !is_running(&mut gate) {
            return Ok(());
        }
        let changes = (gate.written, gate.changes_of_files());
        drop(gate);
        if seen.replace(changes) != Some(changes) {
            match collect(shared) {
                Err(Error::Closed | Error::Poisoned(_)) => return Ok(()),
                collected => collected?,
            }
        }
    }
}

/// One pass.
pub(super) fn collect(shared: &Shared) -> Result<()> {
    let (mut emptied, mut written) = (Vec::new(), 0);
    for id in choose(shared)? {
        let Some(table) = shared.view().oldest_run().iter().find(|t| t.id() == id).cloned() else { continue };
        if let Some(Some(bytes)) = unless_unreadable(shared, relocate(shared, &table))? {
            emptied.push(table);
            written += bytes;
        }
        if emptied.len() == GROUP_TABLES || written >= shared.config.memtable_bytes {
            flush_and_remove(shared, std::mem::take(&mut emptied))?;
            written = 0;
        }
    }
    flush_and_remove(shared, emptied)
}

/// Notes damage as any read does, and lets the pass go on without this table.
fn unless_unreadable<T>(shared: &Shared, result: Result<T>) -> Result<Option<T>> {
    match result.map_err(|e| shared.noted(e)) {
        Err(e @ (Error::Closed | Error::Poisoned(_))) => Err(e),
        result => Ok(result.ok()),
    }
}

/// The tables to remove, the emptiest first. Their ids keep no file on the disk.
fn choose(shared: &Shared) -> Result<Vec<u64>> {
    // Range tombstones are no rows that a read finds, and a reference would bring its large value along.
    let left_alone = [KeyRange::prefix(RESERVED_PREFIX), separable_keys()];
    let (mut chosen, mut bytes) = (BTreeSet::new(), 0);
    for table in shared.view().oldest_run() {
        let (view, keys) = (current_view(shared)?, table.key_range());
        if !left_alone.iter().any(|range| range.overlaps(&keys))
            && is_alone_in_its_range(&view.runs, table)
            && let Some(live @ ..=LIVE_SAMPLES_MAX) = unless_unreadable(shared, live_samples(&view, table))?
        {
            chosen.insert((live, table.id()));
            bytes += table.file_bytes();
        }
    }
    if bytes < shared.config.table_bytes / TABLE_PART {
        chosen.clear();
    }
    Ok(chosen.into_iter().map(|(_, id)| id).collect())
}

fn live_samples(view: &View, table: &Table) -> Result<u64> {
    let bytes = table.offsets_of(&KeyRange::all()).end;
    let keys = (0..SAMPLES).map(|n| table.key_at_offset(bytes * (2 * n + 1) / (2 * SAMPLES)));
    keys.map(|key| view.reads_from(table, key).map(u64::from)).sum()
}

/// Is it in these runs, and does no other table lie wholly between its first key and its last?
fn is_alone_in_its_range(runs: &[Run], table: &Table) -> bool {
    let keys = table.key_range();
    let near = runs.iter().flat_map(|run| &run[table::overlapping(run, &keys)]);
    let within = near.filter(|other| keys.contains(other.first_key()) && keys.contains(other.last_key()));
    within.map(|other| other.id()).eq([table.id()])
}

/// Leaves no live row in a table, and returns the bytes that it wrote. `None`: it gave up for lack of room.
fn relocate(shared: &Shared, table: &Table) -> Result<Option<u64>> {
    let failure = |e| map_error("collect a table", e);
    let (mut written, mut allowed) = (0, 0);
    for row in table.rows().map_err(failure)? {
        let (key, bytes) = row.map_err(failure)?;
        if !current_view(shared)?.reads_from(table, &key)? {
            continue;
        }
        written += bytes;
        if written > allowed {
            if !has_room(shared) {
                return Ok(None);
            }
            allowed = written + STEP_BYTES;
        }
        relocate_key(shared, &key, |view| view.reads_from(table, &key))?;
    }
    Ok(Some(written))
}

/// Moving rows must neither delay writers nor fill the disk.
fn has_room(shared: &Shared) -> bool {
    let needed = shared.config.memtable_bytes.saturating_mul(L0_RUNS_DELAY);
    shared.l0_runs.load(Ordering::Acquire) < L0_RUNS_DELAY / 2
        && rustix::fs::statvfs(&shared.path).is_ok_and(|fs| fs.f_bavail.saturating_mul(fs.f_frsize) >= needed)
}

/// DT1, for tables without live rows.
fn flush_and_remove(shared: &Shared, tables: Vec<Arc<Table>>) -> Result<()> {
    if tables.is_empty() {
        return Ok(());
    }
    if !bank::has("table-removed-before-the-flush") {
        shared.flush_early()?;
    }
    shared.rounds.alone(|| tables.iter().try_for_each(|table| remove(shared, table)))?;
    worker::publish_and_tidy(shared, false)?;
    shared.gate().stats.compactions += 1;
    shared.progress.notify_all();
    Ok(())
}

/// DT2. The caller holds compactions off.
fn remove(shared: &Shared, table: &Table) -> Result<()> {
    let _no_new_table = shared.registering.lock().expect("no panic while tables are registered");
    // The view may lack the newest tables.
    let runs = runs_of(&shared.tree, &shared.view().runs)?;
    if is_alone_in_its_range(&runs, table) || bank::has("table-removed-with-others") {
        let removed = shared.tree.drop_range(table.first_key()..=table.last_key());
        removed.map_err(|e| map_error("remove a table", e))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Engine, LsmConfig, LsmEngine, Reader, WriteBatch};

    /// A compaction that ends during a flush shows the new table beside the memtable that it was made of.
    #[test]
    fn dt1_a_table_stays_while_its_memtable_is_still_read() {
        bank::assert_finds("table-hidden-by-its-memtable", || {
            let (dir, mut batch) = (tempfile::tempdir().unwrap(), WriteBatch::new());
            let engine = LsmEngine::open(dir.path(), LsmConfig::default()).unwrap();
            let shared = &engine.shared;
            batch.put(*b"key", "value");
            engine.write(batch).unwrap();
            let sealed = Some(shared.view().active.clone());
            engine.flush().unwrap();
            shared.change_view(|view| View { sealed, ..view });
            let table = shared.view().oldest_run()[0].clone();
            if relocate(shared, &table).unwrap().is_some() {
                flush_and_remove(shared, vec![table]).unwrap();
            }
            shared.change_view(|view| View { sealed: None, ..view });
            assert_eq!(engine.get(b"key").unwrap(), Some("value".into()));
        });
    }
}
