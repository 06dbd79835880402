//! The engine on disk: a memtable of our own in front of the tables of one `lsm-tree`, which has neither log nor write batch.
//!
//! How a batch is atomic: all writers take the gate; a batch inserts under one sequence number and then raises the
//! published one, which is what readers read at. Memtables rotate only under the gate, so a flush holds whole
//! batches, and the tree registers all tables of a flush at once.
//!
//! Invariants:
//! 1. `published` rises only under the gate, to a number above every finished batch and at most the number of the
//!    next one. The tree takes numbers from the same counter for its versions, so we never use the tree's own
//!    "visible" counter: it would rise in the middle of a batch.
//! 2. Nobody reads through the tree: a [`View`] keeps alive what it shows. So flushes and compactions keep only the
//!    newest row of a key, whoever reads.
//! 3. `flushed <= sealed <= written`, in batches.
//!
//! Threads: `storage-flush`, `storage-purge`, `storage-tables`, `storage-values`, and `compact-0` and so on.
//! Lock order: gate, then `registering`, then the tree's locks, then view, then a memtable.
//!
//! Bounds: a flush begins by itself at [`LsmConfig::memtable_bytes`] times 1.5; at 3 times, or with
//! [`L0_RUNS_MAX`] runs in level 0, writes wait. So memory holds at most 3 + 3 times that (one memtable being
//! written, one being flushed), plus one batch each, plus what snapshots hold. An ingestion holds a quarter of
//! a memtable, and the index and filter of one table.
//!
//! How it fails: the first error of a flush or compaction is kept and repeated (`Poisoned`); data written after the
//! last flush stays readable until the engine is closed. A read error is returned to its reader only.

mod blocks;
mod dir;
mod ingest;
mod memtable;
mod purge;
mod range_tombstones;
mod relocation;
mod rounds;
mod row_cache;
mod scan;
mod table;
mod table_gc;
mod value_files;
mod value_gc;
mod view;
mod worker;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, RwLock};

use isochrone_base::sync::lock;
use isochrone_base::{Backpressure, Bytes, ClusterVersion, Key, KeyRange, Timestamp, bank, version};
use lsm_tree::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
    PinningPolicy, RestartIntervalPolicy,
};
use lsm_tree::{AbstractTree, AnyTree, Cache, CompressionType, SequenceNumberCounter, Tree};

pub use self::blocks::{DiskWait, set_disk_wait};
pub use self::dir::DIRECTORY_UNLOCKED;
use self::value_files::{ValueFiles, referenced_file};
use self::view::View;
use crate::engine::{Rows, Visitor};
use crate::{
    Engine, EngineStats, Error, FlushCallback, LogBarrier, Reader, Result, ScanIter, Snapshot, WriteBatch,
};

/// Runs in level 0 at which bulk writes are delayed. Compaction begins at 4.
const L0_RUNS_DELAY: u64 = 12;
/// Runs in level 0 at which bulk writes stop.
const L0_RUNS_STOP: u64 = 26;
/// Runs in level 0 at which all writes wait.
pub const L0_RUNS_MAX: u64 = 32;
/// Range tombstones at which a batch with another one waits for the purge.
const RANGE_TOMBSTONES_MAX: usize = 1_024;
/// Smallest [`LsmConfig::memtable_bytes`]; smaller ones are raised to it, so that a write never waits for ever.
pub const MEMTABLE_BYTES_MIN: u64 = 4 << 10;

/// How an engine on disk is set up.
#[derive(Clone, Debug)]
pub struct LsmConfig {
    /// Block cache, in bytes. Default 128 MiB: a quarter of the smallest machine we aim at.
    pub cache_bytes: u64,
    /// Memory written since the last flush at which the engine asks for one, in bytes, at least [`MEMTABLE_BYTES_MIN`].
    /// Default 32 MiB: a restart applies at most a few times that again from the log.
    pub memtable_bytes: u64,
    /// Bits per key of the bloom filters. Default 10: 1 % of lookups of absent keys read a block in vain.
    pub bloom_bits_per_key: f32,
    /// Table files that are kept open; others are opened when they are read. Default 256.
    pub open_files_max: usize,
    /// Size of the tables that compactions write, in bytes. The first level holds four. Default 32 MiB.
    pub table_bytes: u64,
    /// Threads that compact; at least one is started. Default 1.
    pub compaction_threads: usize,
}

impl Default for LsmConfig {
    fn default() -> LsmConfig {
        LsmConfig {
            cache_bytes: 128 << 20,
            memtable_bytes: 32 << 20,
            bloom_bits_per_key: 10.0,
            open_files_max: 256,
            table_bytes: 32 << 20,
            compaction_threads: 1,
        }
    }
}

impl LsmConfig {
    fn flush_bytes(&self) -> u64 {
        self.memtable_bytes.saturating_add(self.memtable_bytes / 2)
    }
    fn stall_bytes(&self) -> u64 {
        self.memtable_bytes.saturating_mul(3)
    }
}

/// The engine on disk. Dropping it waits for a running flush, but flushes nothing by itself: the log has it.
pub struct LsmEngine {
    shared: Arc<Shared>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

struct Shared {
    tree: Tree,
    value_folder: value_files::Folder,
    config: LsmConfig,
    /// Hands out the numbers of batches and of the tree's versions.
    seq: SequenceNumberCounter,
    /// Readers see everything below it.
    published: AtomicU64,
    /// What readers look at; exchanged as a whole.
    view: RwLock<Arc<View>>,
    /// Held while new files are put into the view, so that it never goes back to older ones.
    tables: Mutex<()>,
    /// Held while tables are added to level 0, and while one is removed by its range of keys (DT2).
    registering: Mutex<()>,
    /// Snapshots and scans that are held.
    pins: AtomicU64,
    gate: Mutex<Gate>,
    /// Work for the flush thread.
    flush_work: Condvar,
    /// Work for the compaction threads.
    rounds: Arc<rounds::Rounds>,
    /// A flush or compaction ended: waiting writers and flushers look again.
    progress: Condvar,
    callbacks: Mutex<Vec<FlushCallback>>,
    log_barrier: Mutex<Option<LogBarrier>>,
    stopping: Arc<AtomicBool>,
    l0_runs: AtomicU64,
    dead_ranges: purge::DeadRanges,
    version: Arc<ClusterVersion>,
    /// Held while the version is raised.
    raising: Mutex<()>,
    path: PathBuf,
    _lock: dir::DirLock,
}

#[derive(Default)]
struct Gate {
    /// Batches written, in sealed memtables or tables, and in tables.
    written: u64,
    sealed: u64,
    flushed: u64,
    /// Flush at least up to this batch.
    wanted: u64,
    active_bytes: u64,
    sealed_bytes: u64,
    /// What [`Shared::flush_early`] has taken since the owner last asked for a flush.
    early_bytes: u64,
    /// Batches that have deleted a range.
    range_deletions: u64,
    /// The range whose files are being unlinked (RG3).
    unlinking: Option<KeyRange>,
    poison: Option<Arc<Error>>,
    stats: EngineStats,
}

impl Gate {
    fn changes_of_files(&self) -> u64 {
        self.stats.flushes + self.stats.compactions
    }

    fn check(&self) -> Result<()> {
        match &self.poison {
            Some(e) => Err(Error::Poisoned(e.clone())),
            None => Ok(()),
        }
    }
}

fn map_error(doing: &'static str, e: lsm_tree::Error) -> Error {
    use std::io::ErrorKind::{InvalidInput, NotFound};
    match e {
        // Without a word of the system, a file is shorter than the tree remembers, or its bytes do not decode. An
        // invalid argument is the seek to the trailer of a file that is too short to have one.
        lsm_tree::Error::Io(e)
            if e.raw_os_error().is_some() && !matches!(e.kind(), NotFound | InvalidInput) =>
        {
            Error::io(doing, e)
        }
        e => Error::Corruption(format!("{doing}: {e:?}")),
    }
}

impl Shared {
    /// Remembers the first damage that a read meets.
    fn noted(&self, error: Error) -> Error {
        if let Error::Corruption(what) = &error {
            self.gate().stats.damage.get_or_insert_with(|| what.clone());
        }
        error
    }

    fn gate(&self) -> MutexGuard<'_, Gate> {
        self.gate.lock().expect("no panic while the gate is held")
    }

    /// For the tree: nobody reads what a row or version below this number has replaced (invariant 2).
    fn watermark(&self) -> u64 {
        self.seq.get()
    }

    fn view(&self) -> Arc<View> {
        self.view.read().expect("no panic while the view is exchanged").clone()
    }

    fn change_view(&self, change: impl FnOnce(View) -> View) {
        let _old = {
            let mut view = self.view.write().expect("no panic while the view is exchanged");
            let new = Arc::new(change(View::clone(&view)));
            std::mem::replace(&mut *view, new)
        };
        // Dropped here, after the lock: it may hold the last reference to much.
    }

    fn change_value_files(&self, change: impl FnOnce(&mut ValueFiles)) {
        let _tables = self.tables.lock().expect("no panic while tables are exchanged");
        let mut values = ValueFiles::clone(&self.view().values);
        change(&mut values);
        self.change_view(|view| View { values: Arc::new(values), ..view });
    }

    /// Waits until the bounds of the module allow this batch.
    fn wait_for_room<'a>(
        &'a self,
        mut gate: MutexGuard<'a, Gate>,
        batch: &WriteBatch,
    ) -> Result<MutexGuard<'a, Gate>> {
        let mut waited = false;
        while gate.active_bytes >= self.config.stall_bytes()
            || self.l0_runs.load(Ordering::Acquire) >= L0_RUNS_MAX
            || gate.unlinking.as_ref().is_some_and(|range| batch.puts_in(range))
            || !batch.deleted_ranges().is_empty() && self.view().tombstones.0.len() >= RANGE_TOMBSTONES_MAX
        {
            gate.check()?;
            if self.stopping.load(Ordering::Acquire) {
                return Err(Error::Closed);
            }
            gate.stats.stalls += u64::from(!waited);
            waited = true;
            gate.wanted = gate.written;
            self.flush_work.notify_one();
            gate = self.progress.wait(gate).expect("no panic while the gate is held");
        }
        Ok(gate)
    }

    /// Waits until level 0 has fewer runs than this, or no compaction will come any more.
    fn wait_for_fewer_runs(&self, runs: u64) -> MutexGuard<'_, Gate> {
        let is_crowded =
            |gate: &mut Gate| gate.poison.is_none() && self.l0_runs.load(Ordering::Acquire) >= runs;
        self.progress.wait_while(self.gate(), is_crowded).expect("no panic while the gate is held")
    }

    /// Writes and publishes a batch.
    fn insert(&self, gate: &mut Gate, batch: &mut WriteBatch) {
        let (seqno, view) = (self.seq.next(), self.view());
        gate.written += 1;
        let mut is_purge_due = false;
        if let Some(tombstones) = view.tombstones.after(batch, seqno, gate.written) {
            // Only durable ones are purged.
            is_purge_due = tombstones.0.iter().filter(|t| t.batch > gate.sealed).count() > purge::KEPT_MAX
                || tombstones.0.iter().any(|t| t.batch == gate.written && purge::frees_a_file(&view, t));
            self.set_tombstones(gate, tombstones);
            if !batch.deleted_ranges().is_empty() {
                gate.range_deletions += 1;
                self.progress.notify_all();
            }
        }
        // Rotation needs the gate, so this stays the active memtable for the whole batch.
        gate.active_bytes = view.active.insert(batch, seqno);
        gate.stats.batches += 1;
        gate.stats.bytes_written += batch.bytes() as u64;
        self.published.store(seqno + 1, Ordering::Release);
        if (is_purge_due || gate.active_bytes >= self.config.flush_bytes()) && gate.wanted <= gate.sealed {
            gate.wanted = gate.written;
            self.flush_work.notify_one();
        }
    }

    fn request_flush(&self) -> Result<u64> {
        let mut gate = self.gate();
        gate.check()?;
        gate.wanted = gate.written;
        self.flush_work.notify_one();
        Ok(gate.written)
    }

    fn flush(&self) -> Result<()> {
        let target = self.request_flush()?;
        let mut gate = self.gate();
        while gate.flushed < target {
            gate.check()?;
            if self.stopping.load(Ordering::Acquire) {
                return Err(Error::Closed);
            }
            gate = self.progress.wait(gate).expect("no panic while the gate is held");
        }
        Ok(())
    }

    /// The flush of a collector. The owner truncates its log only after flushes that it has asked for, so these
    /// bytes still count towards [`Engine::needs_flush`].
    fn flush_early(&self) -> Result<()> {
        let mut gate = self.gate();
        gate.early_bytes += gate.active_bytes;
        drop(gate);
        self.flush()
    }

    fn pin(self: &Arc<Shared>) -> Arc<Pin> {
        self.pins.fetch_add(1, Ordering::Relaxed);
        // While the view stays, every batch below the number is in it.
        let view = self.view.read().expect("no panic while the view is exchanged");
        Arc::new(Pin {
            shared: self.clone(),
            seqno: self.published.load(Ordering::Acquire),
            view: view.clone(),
        })
    }
}

/// One published state.
struct Pin {
    shared: Arc<Shared>,
    seqno: u64,
    view: Arc<View>,
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.shared.pins.fetch_sub(1, Ordering::Relaxed);
    }
}

struct LsmSnapshot(Arc<Pin>);

impl Reader for LsmSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.view.get(key, self.0.seqno).map_err(|e| self.0.shared.noted(e))
    }

    fn visit(&self, range: &KeyRange, visit: &mut Visitor<'_>) -> Result<()> {
        let Pin { shared, seqno, view } = &*self.0;
        let mut resolved = Ok(true);
        let scanned = view.scan(range, false, *seqno, Timestamp::MIN).visit(|key, stored| {
            let Some(number) = referenced_file(key, stored) else { return visit(key, stored) };
            resolved = view.separated_value(key, number, *seqno).map(|value| visit(key, &value));
            matches!(resolved, Ok(true))
        });
        resolved.and(scanned.map_err(|e| map_error("scan", e))).map_err(|e| shared.noted(e))
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        self.rows(range, reverse, Timestamp::MIN)
    }

    fn scan_since(&self, range: &KeyRange, since: Timestamp) -> ScanIter {
        self.rows(range, false, since)
    }
}

impl LsmSnapshot {
    fn rows(&self, range: &KeyRange, reverse: bool, since: Timestamp) -> ScanIter {
        let pin = self.0.clone();
        let rows = pin.view.scan(range, reverse, pin.seqno, since);
        Box::new(rows.filter_map(move |write| match write {
            Ok(write) => match pin.view.resolve(&write.key, write.value?, pin.seqno) {
                Ok(value) => Some(Ok((write.key, value))),
                Err(e) => Some(Err(pin.shared.noted(e))),
            },
            Err(e) => Some(Err(pin.shared.noted(map_error("scan", e)))),
        }))
    }
}

impl Snapshot for LsmSnapshot {}

impl LsmEngine {
    /// Opens the directory, or makes it if it is missing or empty. The state is that of the last flush.
    ///
    /// # Errors
    /// `NotOurs`, `Format`, `Locked`, `Io`, `Corruption`: nothing in the directory was changed, except that files of an
    /// interrupted creation or flush may have been removed.
    pub fn open(path: &Path, mut config: LsmConfig) -> Result<LsmEngine> {
        config.memtable_bytes = config.memtable_bytes.max(MEMTABLE_BYTES_MIN);
        let (lock, format) = dir::prepare(path)?;
        let seq = SequenceNumberCounter::default();
        let bloom = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(config.bloom_bits_per_key));
        let stopping = Arc::new(AtomicBool::new(false));
        let rounds = Arc::new(rounds::Rounds::default());
        // An open tree keeps its settings, and a new one opens before it learns the cluster's version. The
        // release of format 1 cannot read compressed tables, and may have to open its own directory again (V1).
        let may_compress = format >= version::COMPRESSION || dir::is_new(path)?;
        let compression = if may_compress { CompressionType::Lz4 } else { CompressionType::None };
        let dead_ranges = purge::DeadRanges::default();
        let filters = purge::PurgeFilters(worker::StopFilter(stopping.clone()), dead_ranges.clone());
        // The tree's "visible" counter is its own: see invariant 1.
        let tree = lsm_tree::Config::new(dir::tree_path(path), seq.clone(), SequenceNumberCounter::default())
            .use_cache(Arc::new(Cache::with_capacity_bytes(config.cache_bytes)))
            .use_descriptor_table(Some(Arc::new(lsm_tree::DescriptorTable::new(config.open_files_max))))
            .filter_policy(FilterPolicy::all(bloom))
            .filter_block_pinning_policy(PinningPolicy::all(true))
            // `table` keeps the indexes.
            .index_block_pinning_policy(PinningPolicy::all(false))
            .data_block_size_policy(BlockSizePolicy::all(table::BLOCK_BYTES))
            // Level 0 is soon written again.
            .data_block_compression_policy(CompressionPolicy::new([CompressionType::None, compression]))
            .data_block_restart_interval_policy(RestartIntervalPolicy::all(table::RESTART_ROWS))
            .filter_block_partitioning_policy(PinningPolicy::all(false))
            .index_block_partitioning_policy(PinningPolicy::all(false))
            .with_compaction_filter_factory(Some(Arc::new(rounds::RoundFilters(filters, rounds.clone()))))
            .open()
            .map_err(|e| map_error("open", e))?;
        let AnyTree::Standard(tree) = tree else {
            return Err(Error::Corruption("the tree keeps values apart from keys".into()));
        };
        dir::finish(path)?;
        let (value_folder, values) =
            value_files::Folder::open(&tree, path).map_err(|e| map_error("open the value files", e))?;
        let first = tree.get_highest_persisted_seqno().map_or(1, |s| s + 1);
        seq.fetch_max(first);
        let shared = Arc::new(Shared {
            l0_runs: AtomicU64::new(tree.l0_run_count() as u64),
            view: RwLock::new(Arc::new(View::of(&tree, values, config.memtable_bytes)?)),
            tables: Mutex::new(()),
            registering: Mutex::new(()),
            dead_ranges,
            tree,
            value_folder,
            config,
            published: AtomicU64::new(seq.get()),
            seq,
            pins: AtomicU64::new(0),
            gate: Mutex::default(),
            flush_work: Condvar::new(),
            rounds,
            progress: Condvar::new(),
            callbacks: Mutex::default(),
            log_barrier: Mutex::default(),
            stopping,
            version: Arc::new(ClusterVersion::new(format, version::NEWEST)),
            raising: Mutex::new(()),
            path: path.into(),
            _lock: lock,
        });
        let mut engine = LsmEngine { shared, threads: Vec::new() };
        engine.start("storage-flush", worker::flush_loop)?;
        for number in 0..engine.shared.config.compaction_threads.max(1) {
            engine.start(&format!("compact-{number}"), worker::compact_loop)?;
        }
        engine.shared.rounds.request();
        engine.start("storage-purge", purge::purge_loop)?;
        engine.start("storage-tables", table_gc::collect_loop)?;
        engine.start("storage-values", value_gc::collect_loop)?;
        Ok(engine)
    }

    fn start(&mut self, name: &str, body: fn(&Shared) -> Result<()>) -> Result<()> {
        let (shared, name, bug) = (self.shared.clone(), name.to_string(), bank::injected());
        let thread = std::thread::Builder::new()
            .name(name.clone())
            .spawn(move || {
                bank::inject(bug);
                worker::guarded(&shared, &name, body)
            })
            .map_err(|e| Error::io("start a thread", e))?;
        self.threads.push(thread);
        Ok(())
    }

    /// Where the tree keeps its files, for tools.
    pub fn tree_path(path: &Path) -> PathBuf {
        dir::tree_path(path)
    }

    /// Removes the tables whose rows are mostly dead, as the engine does from time to time: for tests and tools.
    pub fn collect_tables(&self) -> Result<()> {
        table_gc::collect(&self.shared)
    }

    /// Merges everything into the last level, and waits for it: for tests and tools.
    pub fn compact(&self) -> Result<()> {
        let shared = &self.shared;
        let res =
            shared.rounds.alone(|| shared.tree.major_compact(shared.config.table_bytes, shared.watermark()));
        res.map_err(|e| map_error("compact", e))?;
        worker::publish_and_tidy(shared, false)?;
        shared.gate().stats.compactions += 1;
        shared.progress.notify_all();
        Ok(())
    }
}

impl std::fmt::Debug for LsmEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LsmEngine")
            .field("config", &self.shared.config)
            .field("stats", &self.stats())
            .finish()
    }
}

impl Drop for LsmEngine {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        {
            // Under the gate, so that no thread is between its look at `stopping` and its wait.
            let _gate = self.shared.gate();
            self.shared.flush_work.notify_all();
            self.shared.rounds.stop();
            self.shared.progress.notify_all();
        }
        for thread in self.threads.drain(..) {
            // Panics were turned into poison by `guarded`.
            let _ = thread.join();
        }
    }
}

impl Reader for LsmEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        // In this order: invariant 2 of `view`.
        let view = self.shared.view();
        view.get(key, self.shared.published.load(Ordering::Acquire)).map_err(|e| self.shared.noted(e))
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        LsmSnapshot(self.shared.pin()).scan(range, reverse)
    }
}

impl Engine for LsmEngine {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(LsmSnapshot(self.shared.pin()))
    }

    fn write(&self, mut batch: WriteBatch) -> Result<()> {
        batch.check()?;
        if batch.is_empty() {
            return Ok(());
        }
        let shared = &*self.shared;
        let mut gate = shared.wait_for_room(shared.gate(), &batch)?;
        shared.insert(&mut gate, &mut batch);
        Ok(())
    }

    fn ingest(&self, rows: &mut Rows<'_>, batch_bytes: usize) -> Result<()> {
        ingest::ingest(self, rows, batch_bytes)
    }

    fn backpressure(&self) -> Backpressure {
        match self.shared.l0_runs.load(Ordering::Acquire) {
            ..L0_RUNS_DELAY => Backpressure::None,
            // No compaction will come, so writers are to hear the error.
            _ if self.shared.gate().poison.is_some() => Backpressure::None,
            L0_RUNS_DELAY..L0_RUNS_STOP => Backpressure::Delay,
            L0_RUNS_STOP.. => Backpressure::Stop,
        }
    }

    fn wait_for_compaction(&self) {
        drop(self.shared.wait_for_fewer_runs(L0_RUNS_DELAY));
    }

    fn written_seq(&self) -> u64 {
        self.shared.gate().written
    }

    fn flushed_seq(&self) -> u64 {
        self.shared.gate().flushed
    }

    fn request_flush(&self) -> Result<u64> {
        self.shared.gate().early_bytes = 0;
        self.shared.request_flush()
    }

    fn flush(&self) -> Result<()> {
        self.shared.gate().early_bytes = 0;
        self.shared.flush()
    }

    fn set_log_barrier(&self, barrier: LogBarrier) {
        *lock(&self.shared.log_barrier) = Some(barrier);
    }

    fn on_flush(&self, callback: FlushCallback) {
        self.shared.callbacks.lock().expect("no panic in a callback").push(callback);
    }

    fn memtable_bytes(&self) -> u64 {
        let gate = self.shared.gate();
        gate.active_bytes + gate.sealed_bytes
    }

    fn needs_flush(&self) -> bool {
        let gate = self.shared.gate();
        gate.active_bytes + gate.early_bytes >= self.shared.config.memtable_bytes
            && gate.wanted <= gate.sealed
    }

    fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        self.shared.view().approximate_bytes(range)
    }

    fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        self.shared.view().cuts(range, count)
    }

    fn range_tombstones(&self) -> usize {
        self.shared.view().tombstones.0.len()
    }

    fn version(&self) -> &Arc<ClusterVersion> {
        &self.shared.version
    }

    fn raise_version(&self, to: u32) -> Result<()> {
        let Shared { version, raising, path, .. } = &*self.shared;
        if version.has(to) {
            return Ok(());
        }
        let _one = raising.lock().expect("no panic while the version is raised");
        if to > version.newest() {
            let found = to.to_string();
            return Err(Error::Format { path: path.clone(), found, expected: version.newest() });
        }
        if !version.has(to) {
            dir::set_format(path, to)?;
            version.raised(to); // V3
        }
        Ok(())
    }

    fn stats(&self) -> EngineStats {
        // The tree's own figures are behind a lock that flushes and compactions hold while they sync.
        let view = self.shared.view();
        let tables = || view.runs.iter().flat_map(|run| run.iter());
        let table_bytes: u64 = tables().map(|table| table.file_bytes()).sum();
        let value_bytes: u64 = view.values.values().map(|file| file.table.file_bytes()).sum();
        let tables = tables().count() as u64;
        let gate = self.shared.gate();
        EngineStats {
            l0_runs: self.shared.l0_runs.load(Ordering::Acquire),
            tables,
            disk_bytes: table_bytes + value_bytes,
            memtable_bytes: gate.active_bytes + gate.sealed_bytes,
            snapshots: self.shared.pins.load(Ordering::Relaxed),
            damage: match gate.poison.as_deref() {
                Some(Error::Corruption(what)) => Some(what.clone()),
                _ => gate.stats.damage.clone(),
            },
            poisoned: gate.poison.as_ref().map(|e| e.to_string()),
            ..gate.stats.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn reads_writes_and_statistics_do_not_wait_while_the_tree_syncs_a_version() {
        let dir = tempfile::tempdir().unwrap();
        let engine = LsmEngine::open(dir.path(), LsmConfig::default()).unwrap();
        let put = || {
            let mut batch = WriteBatch::new();
            batch.put(*b"key", &b"value"[..]);
            engine.write(batch).unwrap();
        };
        put();
        engine.flush().unwrap();
        let (disk_bytes, (sender, receiver)) = (engine.shared.tree.disk_space(), std::sync::mpsc::channel());
        std::thread::scope(|scope| {
            let _syncing = engine.shared.tree.get_version_history_lock();
            scope.spawn(|| {
                put();
                sender.send((engine.get(b"key").unwrap(), engine.stats())).unwrap();
            });
            let (value, stats) = receiver.recv_timeout(Duration::from_secs(60)).unwrap();
            assert_eq!((value, stats.tables, stats.disk_bytes), (Some("value".into()), 1, disk_bytes));
        });
    }
}
