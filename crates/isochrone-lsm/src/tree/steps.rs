//! The steps of a tree's jobs, and the edits with which they end. Any thread may take a step at any time.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use isochrone_base::bank;
use isochrone_base::sync::lock;

use super::schedule::Job;
use super::{Tree, pressure};
use crate::jobs::{Compaction, Findings, Flush};
use crate::memtable::Memtable;
use crate::pick::{Action, levels};
use crate::range_tombstones::RangeTombstones;
use crate::table::FIRST_VALUE_FILE;
use crate::version::{Edit, bytes_of};
use crate::view::View;
use crate::{Batch, Error, Result};

/// A busy tree flushes early if that turns the bytes of so many tables into garbage. For an idle one, a small
/// table or a memtable is enough.
const UNFLUSHED_GARBAGE_TABLES: u64 = 4;

impl Tree {
    /// Takes one step of a flush. Returns whether there was one to take.
    pub fn step_flush(&self) -> bool {
        let mut job = lock(&self.flush);
        let stepped = match job.take() {
            Some(flush) => self.go_on_flushing(flush),
            None => {
                let Some(flush) = self.seal() else { return false };
                lock(&self.log_barrier).iter().try_for_each(|barrier| barrier()).map(|()| Some(flush))
            }
        };
        *job = stepped.unwrap_or_else(|error| self.poison(error));
        true
    }

    /// Begins a new memtable if a flush is wanted. That needs the gate, so the old one holds whole batches.
    fn seal(&self) -> Option<Flush> {
        let mut gate = self.gate();
        if gate.wanted <= gate.sealed || gate.poison.is_some() {
            return None;
        }
        self.change_view(|view| view.expiry = gate.expiry.clone());
        let (view, active) = (self.view(), Memtable::new(self.files.config.memtable_bytes));
        self.change_view(|view| view.memtables.insert(0, active));
        (gate.sealed, gate.sealed_seqno) = (gate.written, self.published.load(Ordering::Acquire));
        gate.sealed_bytes = std::mem::take(&mut gate.active_bytes);
        drop(gate);
        self.progress.notify();
        Some(Flush::new(view))
    }

    fn go_on_flushing(&self, mut flush: Flush) -> Result<Option<Flush>> {
        let Some(edit) = flush.step()? else { return Ok(Some(flush)) };
        drop(flush);
        self.commit(&edit)?;
        let mut gate = self.gate();
        gate.flushed = gate.sealed;
        gate.stats.flushes += 1;
        gate.stats.flushed_bytes += std::mem::take(&mut gate.sealed_bytes);
        drop(gate);
        self.progress.notify();
        Ok(None)
    }

    /// Takes one step of a compaction or a survey, or removes a file. Returns whether there was one to take.
    pub fn step_compaction(&self) -> bool {
        if self.files.remove_obsolete() {
            self.progress.notify();
            return true;
        }
        let mut schedule = lock(&self.schedule);
        if self.check().is_err() {
            schedule.abandon();
            return self.files.has_obsolete();
        }
        // The view is taken under the lock, so it has the edits of all jobs that have ended.
        let was_quiet = schedule.is_quiet();
        let job = schedule.next(&self.view());
        if schedule.has_waiting() {
            self.compaction_work.notify();
        }
        drop(schedule);
        let unfinished = match job {
            Some(Job::Compaction(job)) => self.go_on_compacting(job).map(Job::Compaction),
            Some(Job::Survey(mut job)) => match job.step() {
                Some(findings) => {
                    self.end_survey(findings).map_or_else(|error| self.poison(error), |()| None)
                }
                None => Some(Job::Survey(job)),
            },
            None if was_quiet => return false,
            None => {
                self.progress.notify();
                return false;
            }
        };
        unfinished.into_iter().for_each(|job| lock(&self.schedule).give_back(job));
        true
    }

    fn go_on_compacting(&self, mut job: Box<Compaction>) -> Option<Box<Compaction>> {
        let plan = job.plan.clone();
        let ended = match job.step() {
            Ok(None) => return Some(job),
            Ok(Some(edit)) => self.commit(&edit).map(|()| {
                let stats = &mut self.gate().stats;
                stats.compactions += 1;
                if plan.action != Action::Move {
                    stats.compacted_bytes += bytes_of(&edit.added) + bytes_of(&edit.added_values);
                }
            }),
            Err(error) => Err(error),
        };
        drop(job);
        match ended {
            // The tree can go on without that space.
            Err(Error::Corruption(_)) if plan.action == Action::Collect => {
                lock(&self.schedule).end_compaction(&plan, true);
            }
            Err(error) => return self.poison(error),
            Ok(()) => lock(&self.schedule).end_compaction(&plan, false),
        }
        self.progress.notify();
        None
    }

    fn end_survey(&self, findings: Findings) -> Result<()> {
        let Findings { garbage, dead_files, spent_tombstones, unflushed_bytes } = findings;
        if !dead_files.is_empty() {
            self.commit(&Edit { removed: dead_files, ..Edit::default() })?;
        }
        let config = &self.files.config;
        let worth_a_flush = match lock(&self.schedule).is_idle() {
            true => config.small_table_bytes().min(config.memtable_bytes),
            false => UNFLUSHED_GARBAGE_TABLES * config.table_bytes,
        };
        let (mut gate, mut deletions) = (self.gate(), Batch::new());
        let mut tombstones = RangeTombstones::clone(&self.view().tombstones);
        for spent in tombstones.0.extract_if(.., |t| spent_tombstones.iter().any(|spent| spent.id == t.id)) {
            deletions.delete(spent.key());
        }
        if !deletions.is_empty() {
            self.insert(&mut gate, &mut deletions);
            self.change_view(|view| view.tombstones = Arc::new(tombstones));
        }
        if unflushed_bytes >= worth_a_flush {
            self.flush_early(&mut gate);
        }
        drop(gate);
        lock(&self.schedule).end_survey(garbage);
        self.progress.notify();
        Ok(())
    }

    /// Makes an edit durable, and then shows it to readers (LS3). The edit of a flush also ends its memtable.
    pub(crate) fn commit(&self, edit: &Edit) -> Result<()> {
        let mut manifest = lock(&self.manifest);
        self.check()?;
        let version = Arc::new(self.view().version.after(edit));
        // After a failure nobody knows whether the manifest names them.
        let added = || edit.added.iter().chain(&edit.added_values);
        added().for_each(|table| table.file.keep(true));
        if edit.added.iter().chain(&edit.removed).any(|table| table.id() < FIRST_VALUE_FILE) {
            manifest.store(&version).inspect_err(|error| _ = self.poison::<()>(error.clone()))?;
        }
        edit.removed.iter().for_each(|table| table.file.keep(added().any(|moved| moved.id() == table.id())));
        self.depth.store(version.depth, Ordering::Release);
        let backpressure = levels::backpressure(&version, &self.files.config);
        if pressure::decode(self.backpressure.swap(pressure::encode(backpressure), Ordering::AcqRel))
            > backpressure
        {
            self.relief().notify();
        }
        self.change_view(|view: &mut View| {
            view.memtables.truncate(if edit.tombstones.is_some() { 1 } else { 2 });
            view.version = version;
        });
        drop(manifest);
        lock(&self.schedule).look_again();
        self.compaction_work.notify();
        Ok(())
    }

    /// Stops all further work, unless an earlier error has. Returns that no job is left.
    pub(crate) fn poison<Job>(&self, error: Error) -> Option<Job> {
        self.gate().poison.get_or_insert(Arc::new(error));
        // What the job has written may have filled the disk.
        self.compaction_work.notify();
        self.progress.notify();
        self.relief().notify();
        None
    }

    /// Shows new thresholds to surveys. They count at once if nothing awaits a flush (LS5).
    fn publish_expiry(&self) {
        let (gate, view) = (self.gate(), self.view());
        let is_durable = gate.flushed == gate.written || bank::has("rows-expire-before-the-flush");
        let expiry = gate.expiry.clone();
        if !Arc::ptr_eq(&view.expiry, &expiry) {
            self.change_view(|view| view.expiry = expiry.clone());
        }
        drop(gate);
        if is_durable && !Arc::ptr_eq(&view.version.expiry, &expiry) {
            let _only_if_poisoned = self.commit(&Edit { expiry: Some(expiry), ..Edit::default() });
        }
    }

    /// To be called every [`super::TICK`].
    pub fn tick(&self) {
        self.publish_expiry();
        let bytes_written = self.gate().stats.bytes_written;
        if lock(&self.schedule).tick(&self.view(), bytes_written) || self.files.has_obsolete() {
            self.compaction_work.notify();
        }
    }

    /// Does what an idle tree would, without its pauses. Returns whether all of that is done.
    pub(crate) fn settle(&self) -> Result<bool> {
        self.publish_expiry();
        let mut schedule = lock(&self.schedule);
        let (bytes_written, is_flushing) = {
            let gate = self.gate();
            gate.check().map(|()| (gate.stats.bytes_written, gate.wanted > gate.flushed))?
        };
        schedule.hurry(&self.view(), bytes_written);
        self.compaction_work.notify();
        Ok(schedule.is_quiet() && !is_flushing && !self.files.has_obsolete())
    }

    /// Has all tables merged into the last level, once the running jobs have ended.
    pub(crate) fn request_full_compaction(&self) {
        self.publish_expiry();
        let mut schedule = lock(&self.schedule);
        schedule.wants_everything = true;
        schedule.look_again();
        self.compaction_work.notify();
    }

    /// Is no compaction under way or due?
    pub(crate) fn is_quiet(&self) -> Result<bool> {
        self.check().map(|()| lock(&self.schedule).is_quiet() && !self.files.has_obsolete())
    }
}
