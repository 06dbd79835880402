//! A tree as a state machine. It has no thread and no clock, and never waits for a condition: its owner takes the
//! steps of its jobs, and calls [`Tree::tick`].
//!
//! All writers take the *gate*. A batch is inserted under one sequence number, and then raises the published
//! number, below which readers read. Batches are also counted from 1 at each opening, and in that count
//! `flushed <= sealed <= written`.
//!
//! Bounds: a flush begins by itself at 1.5 times [`Config::memtable_bytes`], and at 3 times writes wait. So memory
//! holds at most twice that, with one batch more each, and what snapshots hold.
//!
//! Lock order: flush, manifest, schedule, gate, view, a memtable.

mod pressure;
mod schedule;
mod snapshot;
mod stats;
mod steps;

use std::any::Any;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;

use isochrone_base::sync::{lock, read, write};
use isochrone_base::{Backpressure, Bytes, Event, Key, KeyRange, bank};

use self::schedule::Schedule;
pub use self::snapshot::Snapshot;
pub use self::stats::Stats;
use crate::expiry::Expiry;
use crate::jobs::{Flush, KEPT_TOMBSTONES_MAX};
use crate::pick::levels::{self, LEVEL_0_RUNS_MAX};
use crate::signal::Signal;
use crate::table::{Files, Load};
use crate::version::manifest::Manifest;
use crate::view::View;
use crate::{Batch, Config, Error, MEMTABLE_BYTES_MIN, Parts, Result};

/// How often [`Tree::tick`] is called.
pub const TICK: Duration = Duration::from_secs(1);
/// Range tombstones at which a batch with another one waits.
const TOMBSTONES_MAX: usize = 1_024;

/// Blocks until the log holds, durably, all that the batches so far were made from.
pub type LogBarrier = Box<dyn Fn() -> Result<()> + Send + Sync>;

/// See the module.
pub struct Tree {
    pub(crate) files: Arc<Files>,
    view: RwLock<Arc<View>>,
    /// Readers see everything below it, and the next batch gets it. It rises only under the gate.
    published: AtomicU64,
    gate: Mutex<Gate>,
    flush: Mutex<Option<Flush>>,
    log_barrier: Mutex<Option<LogBarrier>>,
    schedule: Mutex<Schedule>,
    /// It is held from reading a version until the next one is in the view.
    manifest: Mutex<Manifest>,
    /// Of the view's version: the runs in level 0, and its backpressure.
    depth: AtomicUsize,
    backpressure: AtomicU64,
    least_backpressure: AtomicU64,
    relief: Event,
    snapshots: AtomicU64,
    /// There may be a step to take.
    pub(crate) flush_work: Signal,
    pub(crate) compaction_work: Signal,
    /// A job has ended, or a memtable was sealed.
    pub(crate) progress: Signal,
    _guard: Box<dyn Any + Send + Sync>,
}

#[derive(Default)]
struct Gate {
    /// Batches written, in sealed memtables or tables, and in tables.
    written: u64,
    sealed: u64,
    flushed: u64,
    /// A flush is wanted of at least so many.
    wanted: u64,
    /// The first sequence number of the active memtable.
    sealed_seqno: u64,
    active_bytes: u64,
    sealed_bytes: u64,
    /// What [`Tree::flush_early`] has taken since the owner last asked for a flush.
    early_bytes: u64,
    /// The view gets it at the next tick.
    expiry: Arc<Expiry>,
    poison: Option<Arc<Error>>,
    stats: Stats,
}

impl Gate {
    fn check(&self) -> Result<()> {
        self.poison.clone().map_or(Ok(()), |cause| Err(Error::Poisoned(cause)))
    }
}

impl Tree {
    /// Opens the tree in the state of its last flush, or creates an empty one.
    pub(crate) fn open(parts: Parts, mut config: Config, creates: bool) -> Result<Tree> {
        config.memtable_bytes = config.memtable_bytes.max(MEMTABLE_BYTES_MIN);
        let files = Files::new(&parts, config);
        if creates {
            Manifest::create(&files)?;
        }
        let (manifest, version) = Manifest::open(&files)?;
        let seqno = version.tables().map(|table| table.properties.seqno_max + 1).max().unwrap_or(1);
        Ok(Tree {
            published: seqno.into(),
            gate: Mutex::new(Gate { sealed_seqno: seqno, ..Gate::default() }),
            flush: Mutex::default(),
            log_barrier: Mutex::default(),
            schedule: Mutex::default(),
            manifest: Mutex::new(manifest),
            depth: version.depth.into(),
            backpressure: pressure::encode(levels::backpressure(&version, &files.config)).into(),
            least_backpressure: 0.into(),
            relief: Event::new(),
            snapshots: 0.into(),
            flush_work: Signal::default(),
            compaction_work: Signal::default(),
            progress: Signal::default(),
            view: RwLock::new(Arc::new(View::open(files.clone(), version)?)),
            files,
            _guard: parts.guard,
        })
    }

    fn gate(&self) -> MutexGuard<'_, Gate> {
        lock(&self.gate)
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.gate().check()
    }

    #[inline]
    pub(crate) fn view(&self) -> Arc<View> {
        read(&self.view).clone()
    }

    fn change_view(&self, change: impl FnOnce(&mut View)) {
        let mut view = write(&self.view);
        let mut new = View::clone(&view);
        change(&mut new);
        let _old = std::mem::replace(&mut *view, Arc::new(new));
        // The old one may hold the last reference to much, so it goes after the lock.
        drop(view);
    }

    /// The latest value of a key. It may be a part of a cached block.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        // In this order: see `view`.
        let view = self.view();
        view.get(key, self.published.load(Ordering::Acquire))
    }

    /// Writes a batch that has been checked, unless it has to wait for room. Returns whether it did.
    pub(crate) fn try_write(&self, batch: &mut Batch, has_waited: bool) -> Result<bool> {
        let mut gate = self.gate();
        let needs_flush = gate.active_bytes >= self.files.config.memtable_bytes.saturating_mul(3)
            || !batch.deleted_ranges().is_empty() && self.view().tombstones.0.len() >= TOMBSTONES_MAX;
        if !needs_flush && self.depth.load(Ordering::Acquire) < LEVEL_0_RUNS_MAX {
            self.insert(&mut gate, batch);
            return Ok(true);
        }
        gate.check()?;
        gate.stats.stalls += u64::from(!has_waited);
        if needs_flush {
            self.want_flush(&mut gate);
        }
        Ok(false)
    }

    /// Writes and publishes a batch.
    fn insert(&self, gate: &mut Gate, batch: &mut Batch) {
        let (seqno, view) = (self.published.load(Ordering::Acquire), self.view());
        let mut frees_space = false;
        if let Some(tombstones) = view.tombstones.after(batch, seqno) {
            // Only durable ones free space, and can go.
            frees_space = tombstones.0.iter().filter(|t| t.seqno() >= gate.sealed_seqno).count()
                > KEPT_TOMBSTONES_MAX
                || batch.deleted_ranges().iter().any(|range| view.version.tables_in(range).next().is_some());
            self.change_view(|view| view.tombstones = Arc::new(tombstones));
        }
        // Under a range tombstone, rows need their own sequence numbers.
        let may_stay = |range: &KeyRange| {
            (view.memtables[0].is_clear(range) || bank::has("load-lies-under-older-rows"))
                && !view.tombstones.0.iter().any(|tombstone| tombstone.range.overlaps(range))
                && !(self.files.layout.separable_keys)().overlaps(range)
        };
        for load in batch.take_loads(may_stay) {
            view.memtables[0].insert_load(Load { seqno, cache: Some(self.files.cache_for_load()), ..load });
        }
        gate.active_bytes = view.memtables[0].insert(batch, seqno);
        gate.written += 1;
        gate.stats.batches += 1;
        gate.stats.bytes_written += batch.bytes() as u64;
        self.published.store(seqno + 1, Ordering::Release);
        let memtable_bytes = self.files.config.memtable_bytes;
        if frees_space {
            self.flush_early(gate);
        } else if gate.active_bytes >= memtable_bytes + memtable_bytes / 2 && gate.wanted <= gate.sealed {
            self.want_flush(gate);
        }
    }

    fn want_flush(&self, gate: &mut Gate) {
        gate.wanted = gate.written;
        self.flush_work.notify();
    }

    /// Flushes for the sake of space. The owner truncates its log only after flushes that it has asked for, so
    /// these bytes still count towards [`Tree::needs_flush`].
    fn flush_early(&self, gate: &mut Gate) {
        if gate.wanted <= gate.sealed {
            gate.early_bytes += gate.active_bytes;
            self.want_flush(gate);
        }
    }

    /// From now on the rows of a range that are dead by this time may go, at any moment. What has been written so far
    /// is durable before the first one does (LS5). The tree forgets this when it is closed.
    pub fn expire(&self, range: &KeyRange, threshold: u64) {
        if !range.is_empty() {
            Arc::make_mut(&mut self.gate().expiry).set(range, threshold);
        }
    }

    /// From now on tables record their dead rows, which needs format [`isochrone_base::version::EXPIRY`].
    pub fn record_dead_rows(&self) {
        self.files.may_record_dead_rows.store(true, Ordering::Relaxed);
    }

    /// Takes a sequence number for rows that pass the memtable by, unless level 0 is crowded.
    pub(crate) fn try_reserve_seqno(&self) -> Result<Option<u64>> {
        let gate = self.gate();
        gate.check()?;
        let has_room = self.depth.load(Ordering::Acquire) < LEVEL_0_RUNS_MAX / 2;
        Ok(has_room.then(|| self.published.fetch_add(1, Ordering::AcqRel)))
    }

    pub(crate) fn count_ingested(&self, bytes: u64) {
        self.gate().stats.ingested_bytes += bytes;
    }

    /// Has what is written so far made durable, without waiting. Returns what [`Tree::flushed`] will reach.
    pub fn request_flush(&self) -> Result<u64> {
        let mut gate = self.gate();
        gate.check()?;
        gate.early_bytes = 0;
        self.want_flush(&mut gate);
        Ok(gate.written)
    }

    /// Is it time for [`Tree::request_flush`]?
    pub fn needs_flush(&self) -> bool {
        let gate = self.gate();
        gate.active_bytes + gate.early_bytes >= self.files.config.memtable_bytes && gate.wanted <= gate.sealed
    }

    /// Sets the write-ahead rule: a flush passes this barrier after it has chosen its batches, and before it stores
    /// any of them. The barrier must not call the tree.
    pub fn set_log_barrier(&self, barrier: LogBarrier) {
        *lock(&self.log_barrier) = Some(barrier);
    }

    /// The batches that were written since the opening.
    pub fn written(&self) -> u64 {
        self.gate().written
    }

    /// So many of them are durable.
    pub fn flushed(&self) -> u64 {
        self.gate().flushed
    }

    /// Bytes in memory that are not durable yet.
    pub fn memtable_bytes(&self) -> u64 {
        let gate = self.gate();
        gate.active_bytes + gate.sealed_bytes
    }

    /// What bulk writes should do, well before all writes have to wait.
    pub fn backpressure(&self) -> Backpressure {
        self.own_backpressure().max(pressure::decode(self.least_backpressure.load(Ordering::Acquire)))
    }

    /// The same, but never pretended.
    pub(crate) fn own_backpressure(&self) -> Backpressure {
        let own = self.backpressure.load(Ordering::Acquire);
        // In a poisoned tree no compaction will come, so writers are to hear the error.
        pressure::decode(if own > 0 && self.check().is_err() { 0 } else { own })
    }

    /// Lets [`Tree::backpressure`] report at least this, as if compaction were behind. It serves the simulator.
    pub fn pretend_backpressure(&self, least: Backpressure) {
        self.least_backpressure.store(pressure::encode(least), Ordering::Release);
        self.relief.notify();
    }

    /// It is notified when [`Tree::backpressure`] may have fallen.
    pub fn relief(&self) -> &Event {
        &self.relief
    }

    /// About the bytes that the keys of a range take.
    pub fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        self.view().approximate_bytes(range)
    }

    /// At most `count` ascending keys inside a range that cut its beginning into parts of some thousand rows, or
    /// of about 128 blocks. It reads no row.
    pub fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        self.view().cuts(range, count)
    }

    /// Range deletions whose rows may still take space.
    pub fn range_tombstones(&self) -> usize {
        self.view().tombstones.0.len()
    }

    /// Its figures.
    pub fn stats(&self) -> Stats {
        let version = self.view().version.clone();
        let disk_bytes = version.tables().chain(version.values.values()).map(|file| file.file_bytes).sum();
        let (tables, debt_bytes) =
            (version.tables().count(), levels::debt_bytes(&version, &self.files.config));
        let gate = self.gate();
        Stats {
            l0_runs: version.depth as u64,
            levels: (version.runs.len() - version.depth) as u64,
            debt_bytes,
            tables: tables as u64,
            value_files: version.values.len() as u64,
            disk_bytes,
            memtable_bytes: gate.active_bytes + gate.sealed_bytes,
            cache_bytes: self.files.cache_bytes(),
            snapshots: self.snapshots.load(Ordering::Relaxed),
            damage: self.files.damage.get().cloned(),
            poisoned: gate.poison.as_ref().map(ToString::to_string),
            ..gate.stats.clone()
        }
    }
}
