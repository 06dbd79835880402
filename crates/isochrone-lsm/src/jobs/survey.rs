//! Finds the garbage of a version, so that `pick` can weigh it. It writes nothing.
//!
//! - **Tables.** Each has up to 64 keys that stand for equal shares of its bytes. The filters of the newer tables
//!   say which of those are hidden, and by whom. That reads no row, and errs by about a hundredth for each run.
//! - **Expired rows.** Some rows of each table stand for the times at which its rows die.
//! - **Range tombstones.** It looks for one hidden row in each table of the range.
//! - **Value files.** A value is *live* while the visible row of its key refers to its file. It looks up some keys
//!   of each file, and then all keys of those that seem dead or are chosen as victims.
//!
//! Estimates only decide what is merged. What is removed without a merge has been checked exactly:
//!
//! Invariants
//!   RG4  A range tombstone is removed only when it is durable, and no table has a row that it hides.
//!   VF2  A value file is removed only when none of its values is live in a durable version.
//!
//! Both stay true in later versions, because merges make no row visible again.
//!
//! Failure: a file that cannot be read counts as having no garbage. Its damage is noted, as by any read.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{KeyRange, bank};

use crate::Result;
use crate::pick::Garbage;
use crate::range_tombstones::RangeTombstone;
use crate::scan::Merge;
use crate::table::{Run, Scan, Table, covering, hash, overlapping};
use crate::version::bytes_of;
use crate::view::View;

/// Range tombstones that may wait for ordinary merges to reach their rows. Each costs every read and write a
/// comparison.
pub(crate) const KEPT_TOMBSTONES_MAX: usize = 16;
/// Value files may hold this part of their live bytes as garbage: on a busy tree, and on an idle one.
const VALUE_GARBAGE_PARTS: [u64; 2] = [2, 8];
/// The victims of one survey have about the live bytes of so many tables.
const VICTIM_TABLES: u64 = 8;
/// Tasks of one step.
const STEP_TASKS: usize = 16;

/// The result of a survey.
#[derive(Default)]
pub(crate) struct Findings {
    pub garbage: Garbage,
    /// VF2.
    pub dead_files: Vec<Arc<Table>>,
    /// RG4.
    pub spent_tombstones: Vec<RangeTombstone>,
    /// What would become garbage with the next flush.
    pub unflushed_bytes: u64,
}

enum Task {
    /// A table, and the place of its run.
    Sample(Arc<Table>, usize),
    Expire(Arc<Table>),
    /// A table, and the place of a range tombstone.
    Search(Arc<Table>, usize),
    Estimate(Arc<Table>),
    ChooseVictims,
    Check(Arc<Table>),
}

/// See the module.
pub(crate) struct Survey {
    current: Arc<View>,
    durable: View,
    is_idle: bool,
    free_bytes: u64,
    /// The next one comes last.
    tasks: Vec<Task>,
    /// For each range tombstone, the tables that have or may have rows which it hides.
    hiding: Vec<BTreeSet<u64>>,
    /// The value files, with their live bytes.
    estimates: Vec<(Arc<Table>, u64)>,
    findings: Findings,
}

impl Survey {
    pub fn new(current: Arc<View>, is_idle: bool, free_bytes: u64) -> Survey {
        let (version, mut tasks) = (&current.version, vec![Task::ChooseVictims]);
        tasks.extend(version.values.values().cloned().map(Task::Estimate));
        let may_expire = |table: &&Arc<Table>| current.expiry.within(&table.key_range()).any(|time| time > 0);
        tasks.extend(version.tables().filter(may_expire).cloned().map(Task::Expire));
        let mut hiding = vec![BTreeSet::new(); version.tombstones.0.len()];
        for (place, run) in version.runs.iter().enumerate() {
            tasks.extend(run.iter().map(|table| Task::Sample(table.clone(), place)));
            for (at, tombstone) in version.tombstones.0.iter().enumerate() {
                let tables = run[overlapping(run, &tombstone.range)].iter();
                for table in tables.filter(|table| table.properties.seqno_min < tombstone.seqno()) {
                    hiding[at].insert(table.id());
                    tasks.push(Task::Search(table.clone(), at));
                }
            }
        }
        let durable = current.durable();
        let (estimates, findings) = Default::default();
        Survey { current, durable, is_idle, free_bytes, tasks, hiding, estimates, findings }
    }

    /// The last step returns the findings.
    pub fn step(&mut self) -> Option<Findings> {
        for _ in 0..STEP_TASKS {
            let _damage_is_noted = match self.tasks.pop() {
                Some(Task::Sample(table, place)) => self.sample(&table, place),
                Some(Task::Expire(table)) => self.weigh_expired(&table),
                Some(Task::Search(table, at)) => self.search(table, at),
                Some(Task::Estimate(file)) => self.estimate(file),
                Some(Task::Check(file)) => self.check(file),
                Some(Task::ChooseVictims) => self.choose_victims(),
                None => return Some(self.finish()),
            };
        }
        None
    }

    /// Gives each hidden sample to the nearest table that hides it, which has the shortest way down.
    fn sample(&mut self, table: &Table, place: usize) -> Result<()> {
        let (samples, View { version, tombstones, .. }) = (&table.summary()?.samples, &*self.current);
        let bytes = table.file_bytes / samples.len() as u64;
        'samples: for key in samples.iter() {
            let (hash, seqno) = (hash(key), table.properties.seqno_max);
            if version.tombstones.hides_key(key, seqno) {
                continue;
            }
            for newer in version.runs[..place].iter().rev().filter_map(|run| covering(run, key)) {
                if newer.may_have(hash)? {
                    *self.findings.garbage.hidden_by.entry(newer.id()).or_default() += bytes;
                    continue 'samples;
                }
            }
            if tombstones.hides_key(key, seqno) || self.current.in_memory(key, hash, u64::MAX).is_some() {
                self.findings.unflushed_bytes += bytes;
            }
        }
        Ok(())
    }

    fn weigh_expired(&mut self, table: &Table) -> Result<()> {
        let View { version, expiry, .. } = &*self.current;
        let bytes = table.dead_bytes(|key| version.expiry.at(key))?;
        *self.findings.garbage.hidden_in.entry(table.id()).or_default() += bytes;
        self.findings.unflushed_bytes += table.dead_bytes(|key| expiry.at(key))?.saturating_sub(bytes);
        Ok(())
    }

    fn search(&mut self, table: Arc<Table>, at: usize) -> Result<()> {
        let tombstone = &self.current.version.tombstones.0[at];
        let (range, run) = (&tombstone.range, Run::from([table.clone()]));
        let sources = Scan::new(&run, range, 0).map(|scan| Box::new(scan) as _).into_iter().collect();
        // An old table may have several rows of a key. If the newest is not hidden, the others are never read.
        for row in Merge::new(sources, range, false) {
            if row?.seqno < tombstone.seqno() {
                let offsets = table.offsets_of(range)?;
                *self.findings.garbage.hidden_in.entry(table.id()).or_default() +=
                    offsets.end - offsets.start;
                return Ok(());
            }
        }
        self.hiding[at].remove(&table.id());
        Ok(())
    }

    fn estimate(&mut self, file: Arc<Table>) -> Result<()> {
        let live_bytes = self.durable.live_bytes([&file], &KeyRange::all())?;
        if live_bytes > 0 && self.current.memtables.iter().any(|memtable| !memtable.is_empty()) {
            let still_live = self.current.live_bytes([&file], &KeyRange::all())?;
            self.findings.unflushed_bytes += live_bytes.saturating_sub(still_live);
            if still_live == 0 && bank::has("value-file-removed-before-the-flush") {
                self.findings.dead_files.push(file);
                return Ok(());
            }
        }
        self.estimates.push((file, live_bytes));
        Ok(())
    }

    /// Takes the files that seem dead, and then the emptiest ones while there is too much garbage. Others are
    /// left, because the rest of a file mostly expires soon.
    fn choose_victims(&mut self) -> Result<()> {
        let (View { version, files, .. }, bytes) =
            (&*self.current, |file: &Table| file.properties.data_bytes);
        self.estimates.sort_by_key(|(file, live_bytes)| (100 * live_bytes).div_ceil(bytes(file)));
        let live: u64 = self.estimates.iter().map(|(_, live_bytes)| live_bytes).sum();
        let mut garbage = self.estimates.iter().map(|(file, _)| bytes(file)).sum::<u64>() - live;
        let slack = if self.is_idle { 0 } else { files.config.memtable_bytes };
        // Moving any value may write all tables with references again, so it moves at least as much as these have.
        let separable = (files.layout.separable_keys)();
        let referring = version.runs.iter().map(|run| bytes_of(&run[overlapping(run, &separable)])).sum();
        let (moved_max, mut moved) = ((VICTIM_TABLES * files.config.table_bytes).max(referring), 0);
        for (file, live_bytes) in self.estimates.drain(..) {
            let is_wanted = garbage > live / VALUE_GARBAGE_PARTS[usize::from(self.is_idle)] + slack;
            if live_bytes > 0 && !(is_wanted && moved < moved_max && moved + live_bytes < self.free_bytes / 2)
            {
                break;
            }
            (garbage, moved) = (garbage - (bytes(&file) - live_bytes), moved + live_bytes);
            self.tasks.push(Task::Check(file));
        }
        Ok(())
    }

    /// Looks up all keys of a value file.
    fn check(&mut self, file: Arc<Table>) -> Result<()> {
        let mut referring = BTreeSet::new();
        for page in 0..file.page_count()? {
            for key in file.page(page)?.last_keys.iter() {
                if self.durable.is_live(file.id(), key)? {
                    referring.insert(self.durable.in_tables(key, hash(key))?.map(|(table, _)| table.id()));
                }
            }
        }
        if referring.is_empty() {
            self.findings.dead_files.push(file);
        } else {
            self.findings.garbage.victims.insert(file.id());
            self.findings.garbage.due.extend(referring.into_iter().flatten());
        }
        Ok(())
    }

    /// A tombstone makes its tables due if it is one of too many, or if reads of its range have to merge.
    fn finish(&mut self) -> Findings {
        let mut waiting = self.hiding.iter().filter(|tables| !tables.is_empty()).count();
        for (tombstone, tables) in self.current.version.tombstones.0.iter().zip(&self.hiding) {
            if tables.is_empty() || tombstone.is_rewritten && bank::has("range-tombstone-removed-early") {
                self.findings.spent_tombstones.push(tombstone.clone());
            } else if tombstone.is_rewritten || waiting > KEPT_TOMBSTONES_MAX {
                self.findings.garbage.due.extend(tables);
                waiting -= 1;
            }
        }
        std::mem::take(&mut self.findings)
    }
}
