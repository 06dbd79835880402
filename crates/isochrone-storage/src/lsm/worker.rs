//! The threads of an engine on disk: one flushes, and one or more compact (see `rounds`). One is enough for
//! flushes, because a memtable is written by one thread at a time too, and that costs more for each row.
//!
//! Each loop returns when the engine is closed, or with the error that poisons it. A panic inside the tree poisons
//! too, rather than leaving writers waiting for ever.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isochrone_base::KeyRange;
use isochrone_base::sync::lock;
use lsm_tree::compaction::filter::Context;
use lsm_tree::compaction::{CompactionFilter, Factory, ItemAccessor, Leveled, Verdict};
use lsm_tree::{AbstractTree, InternalValue, SeqNo, ValueType};

use super::memtable::Memtable;
use super::scan::Write;
use super::value_files::{Separator, ValueFiles, separable_keys};
use super::view::{View, runs_of};
use super::{Shared, map_error};
use crate::{Error, Result};

/// A flush writes a value file if topics take at least a memtable divided by this. So a slow topic beside busy
/// tables leaves no trail of small files.
const SEPARATED_PART: u64 = 16;

/// Runs a thread's body and keeps its error.
pub(super) fn guarded(shared: &Shared, name: &str, body: fn(&Shared) -> Result<()>) {
    let error = match std::panic::catch_unwind(AssertUnwindSafe(|| body(shared))) {
        Ok(Ok(())) => return,
        Ok(Err(e)) => e,
        Err(_) => Error::Corruption(format!("{name} panicked")),
    };
    let mut gate = shared.gate();
    if gate.poison.is_none() {
        gate.poison = Some(Arc::new(error));
    }
    shared.progress.notify_all();
}

pub(super) fn flush_loop(shared: &Shared) -> Result<()> {
    loop {
        let (sealed, memtable) = {
            let mut gate = shared.gate();
            loop {
                if shared.stopping.load(Ordering::Acquire) || gate.poison.is_some() {
                    return Ok(());
                }
                if gate.wanted > gate.sealed {
                    break;
                }
                gate = shared.flush_work.wait(gate).expect("no panic while the gate is held");
            }
            let (memtable, active) =
                (shared.view().active.clone(), Memtable::new(shared.config.memtable_bytes));
            shared.change_view(|view| View { active, sealed: Some(memtable.clone()), ..view });
            gate.sealed = gate.written;
            gate.sealed_bytes = std::mem::take(&mut gate.active_bytes);
            // Writers that waited for room in the active memtable go on now.
            shared.progress.notify_all();
            (gate.sealed, memtable)
        };
        lock(&shared.log_barrier).iter().try_for_each(|barrier| barrier())?;
        let separates =
            memtable.approximate_bytes(&separable_keys()) >= shared.config.memtable_bytes / SEPARATED_PART;
        let values = add_tables(shared, memtable.scan(&KeyRange::all(), false, SeqNo::MAX), separates)?;
        drop(memtable);
        publish_added(shared, values, true)?;
        {
            let mut gate = shared.gate();
            gate.flushed = sealed;
            gate.stats.flushes += 1;
            gate.stats.flushed_bytes += std::mem::take(&mut gate.sealed_bytes);
            shared.progress.notify_all();
        }
        shared.rounds.request();
        for callback in shared.callbacks.lock().expect("no panic in a callback").iter() {
            callback(sealed);
        }
    }
}

/// Writes ascending rows to new tables of level 0, and makes them durable together. Returns the value files that
/// they refer to, for [`publish_added`].
pub(super) fn add_tables(
    shared: &Shared,
    rows: impl Iterator<Item = lsm_tree::Result<Write>>,
    separates: bool,
) -> Result<ValueFiles> {
    let mut separator = Separator::new(&shared.tree, &shared.value_folder, separates);
    let rows = rows.map(|write| {
        let Write { key, value, seqno } = separator.separate(write?)?;
        let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
        Ok(InternalValue::from_components(key, value.unwrap_or_default(), seqno, kind))
    });
    let added = shared.tree.flush_to_tables(rows).and_then(|made| {
        // VF1: once the tables are registered, the end of any compaction shows them.
        let values = separator.finish()?;
        if !values.is_empty() {
            shared.change_value_files(|all| all.extend(values.clone()));
        }
        if let Some((tables, _)) = made {
            let _no_removal = shared.registering.lock().expect("no panic while tables are registered");
            shared.tree.register_tables(&tables, None, None, &[], shared.watermark())?;
        }
        Ok(values)
    });
    // This only creates files: its failure says nothing about what is stored.
    added.map_err(|e| match e {
        lsm_tree::Error::Io(e) => Error::io("flush", e),
        e => map_error("flush", e),
    })
}

/// As [`publish_and_tidy`], after [`add_tables`].
pub(super) fn publish_added(shared: &Shared, values: ValueFiles, flushed: bool) -> Result<()> {
    publish_and_tidy(shared, flushed)?;
    values.values().for_each(|file| file.is_published.store(true, Ordering::Release));
    Ok(())
}

pub(super) fn compact_loop(shared: &Shared) -> Result<()> {
    let strategy = Arc::new(Leveled::default().with_table_target_size(shared.config.table_bytes));
    while let Some(member) = shared.rounds.join() {
        if shared.gate().poison.is_some() {
            break;
        }
        let before = shared.tree.current_version().id();
        if let Err(e) = shared.tree.compact(strategy.clone(), shared.watermark()) {
            if shared.stopping.load(Ordering::Acquire) {
                break;
            }
            return Err(map_error("compact", e));
        }
        // Another thread may have made the new version; then one more look does no harm.
        if shared.tree.current_version().id() != before {
            member.has_compacted();
            publish_and_tidy(shared, false)?;
            shared.gate().stats.compactions += 1;
            shared.progress.notify_all();
        }
    }
    Ok(())
}

/// Lets readers use the tree's newest version (which holds the sealed memtable, after a flush), and drops the older ones.
pub(super) fn publish_and_tidy(shared: &Shared, flushed: bool) -> Result<()> {
    {
        let _tables = shared.tables.lock().expect("no panic while tables are exchanged");
        let runs = runs_of(&shared.tree, &shared.view().runs)?;
        shared.change_view(|view| View { runs, sealed: view.sealed.filter(|_| !flushed), ..view });
        // Under the lock: a stale count could make writers wait for a compaction that has ended.
        shared.l0_runs.store(shared.tree.l0_run_count() as u64, Ordering::Release);
    }
    let watermark = shared.watermark();
    let path = shared.tree.tree_config().path.clone();
    let mut versions = shared.tree.get_version_history_lock();
    versions.maintenance(&path, watermark).map_err(|e| map_error("drop old versions", e))
}

/// Ends a running compaction when the engine is closed; otherwise keeps everything.
pub(super) struct StopFilter(pub(super) Arc<AtomicBool>);

impl Factory for StopFilter {
    fn name(&self) -> &str {
        "stop"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(StopFilter(self.0.clone()))
    }
}

impl CompactionFilter for StopFilter {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(lsm_tree::Error::Io(std::io::ErrorKind::Interrupted.into())),
            false => Ok(Verdict::Keep),
        }
    }
}
