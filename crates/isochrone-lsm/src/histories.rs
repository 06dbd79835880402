//! Random histories of one tree against a map (LS1). The simulator and this crate's tests run them.
//!
//! The seed draws tiny tables, the writes, and when each job takes a step. Before every write, sync, rename and
//! removal, the disk is copied. Each copy loses power, and must then open with a prefix of the batches that
//! includes the last flush. The history itself goes on after kills, power cuts, failed I/O and a full disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_env::fake::{Fault, MemDisk};
use isochrone_env::{Disk, DiskFile, OpenMode, SplitMix64};

use crate::{
    Batch, Blocks, Config, Error, Layout, Lsm, Omit, Parts, Skip, Snapshot, SortedRun, Stats, bounds,
};

/// Keys are a family's letter and a number. The large values of `u` lie in value files.
pub const LAYOUT: Layout = Layout {
    is_separable: |key| key.starts_with(b"u"),
    separable_keys: || KeyRange::prefix(b"u"),
    family_of: |key| &key[..1],
    space_of: |family| family,
    timestamp_of: |_| 0,
    dead_from: |_, value| Some(u64::from_be_bytes(value.strip_prefix(DEAD)?.try_into().ok()?)),
};
/// A value that is this and a time is dead from then on.
pub const DEAD: &[u8] = b"dead from";
/// The key whose value is the threshold of all rows. The model has no rows that have expired.
const THRESHOLD: &[u8] = b"t";
const FAMILIES: &[u8] = b"adhu";

type Model = BTreeMap<Bytes, Bytes>;
type Rows = Vec<(Bytes, Bytes)>;

/// What a history has covered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Copies of the disk that lost power and were checked.
    pub power_cuts: u64,
    /// Openings after a kill or a fault.
    pub restarts: u64,
    /// Compactions that ended.
    pub compactions: u64,
    /// The most levels below level 0 that had tables at once.
    pub levels: u64,
    /// The most value files at once.
    pub value_files: u64,
}

/// A disk that keeps a copy of itself from before each change.
#[derive(Clone, Default)]
struct Recorder {
    disk: MemDisk,
    copies: Arc<Mutex<Vec<MemDisk>>>,
    /// After so many renames, the next operation fails. Then the new name may not be durable.
    renames_left: Arc<AtomicU64>,
}

impl Recorder {
    fn record(&self) -> &MemDisk {
        lock(&self.copies).push(self.disk.fork());
        &self.disk
    }
}

impl Disk for Recorder {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let disk = if mode == OpenMode::CreateNew { self.record() } else { &self.disk };
        Ok(Arc::new(RecordedFile(disk.open(path, mode)?, self.clone())))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.record().rename(from, to)?;
        if self.renames_left.fetch_sub(1, Relaxed) == 1 {
            self.disk.fail_at(0, Fault::Eio);
        }
        Ok(())
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.record().remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.record().sync_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(dir)
    }
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir_all(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }
}

struct RecordedFile(Arc<dyn DiskFile>, Recorder);

impl DiskFile for RecordedFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.1.record();
        self.0.write_all_at(bytes, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.1.record();
        self.0.sync_data()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.1.record();
        self.0.set_len(len)
    }
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(bytes, offset)
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}

/// The parts of a tree with [`LAYOUT`] in the folder `/store`.
pub fn parts(disk: impl Disk + 'static) -> Parts {
    let (disk, guard) = (Arc::new(disk), Box::new(()));
    Parts { disk, directory: "/store".into(), layout: LAYOUT, may_compress: true, guard }
}

fn threshold(row: Option<&Bytes>) -> u64 {
    row.and_then(|value| value.first_chunk()).map_or(0, |time| u64::from_be_bytes(*time))
}

fn has_expired(value: &[u8], threshold: u64) -> bool {
    (LAYOUT.dead_from)(&[], value).is_some_and(|time| time <= threshold)
}

/// The rows that have not expired by the snapshot's own threshold.
fn scan(snapshot: &Arc<Snapshot>, range: &KeyRange, reverse: bool) -> Result<Rows, String> {
    let failed = |error| format!("a scan fails: {error}");
    let threshold = threshold(snapshot.get(THRESHOLD).map_err(failed)?.as_ref());
    let rows = snapshot.clone().scan(range, reverse, Omit::Nothing);
    let mut rows: Rows = rows.collect::<Result<_, _>>().map_err(failed)?;
    rows.retain(|(_, value)| !has_expired(value, threshold));
    Ok(rows)
}

struct History {
    random: SplitMix64,
    config: Config,
    /// In each family.
    keys: u64,
    /// Does it check the copies of the disk?
    cuts_power: bool,
    recorder: Recorder,
    /// The states that a crash may leave, each with the count of batches that makes it durable.
    states: Vec<(u64, Arc<Model>)>,
    /// A crash may also leave any prefix of the rows of an ingestion, on top of the state before it.
    ingestions: Vec<(Arc<Model>, Rows)>,
    snapshots: Vec<(Arc<Snapshot>, Arc<Model>)>,
    report: Report,
}

/// Runs a history of so many operations. Without `cuts_power` it is some ten times as fast.
pub fn run(seed: u64, operations: u64, cuts_power: bool) -> Result<Report, String> {
    let random = SplitMix64::split(seed, "history of a tree");
    let config = Config {
        cache_bytes: 4 << (10 + 4 * random.below(3)),
        memtable_bytes: 4 << 10,
        open_files_max: 1 + random.below(64) as usize,
        table_bytes: 1 << (10 + random.below(3)),
        level_factor: 2 + random.below(2),
        block_bytes: 64 << random.below(3),
        compaction_threads: 0,
    };
    let (keys, recorder) = (16 << random.below(if cuts_power { 4 } else { 7 }), Recorder::default());
    Lsm::create(parts(recorder.disk.clone()), config.clone()).map_err(|error| error.to_string())?;
    let (states, (ingestions, snapshots, report)) = (vec![(0, Arc::default())], Default::default());
    let mut history =
        History { random, config, keys, cuts_power, recorder, states, ingestions, snapshots, report };
    let mut left = operations;
    while left > 0 {
        history
            .live(&mut left)
            .map_err(|what| format!("LS1: seed {seed}, operation {}: {what}", operations - left))?;
    }
    Ok(history.report)
}

impl History {
    fn model(&self) -> &Arc<Model> {
        &self.states[self.states.len() - 1].1
    }

    /// Opens the tree, and works until the process ends.
    fn live(&mut self, left: &mut u64) -> Result<(), String> {
        let parts =
            if self.cuts_power { parts(self.recorder.clone()) } else { parts(self.recorder.disk.clone()) };
        let tree =
            Lsm::open(parts, self.config.clone()).map_err(|e| format!("the tree does not open: {e}"))?;
        self.check_copies()?;
        self.states = vec![(0, self.durable_state(&tree)?)];
        self.ingestions.clear();
        tree.record_dead_rows();
        // What was opened counts as durable at once.
        (0..8).for_each(|_| _ = self.recorder.record());
        let disk = self.recorder.disk.clone();
        let fault = [Fault::Eio, Fault::Eio, Fault::SyncFails, Fault::SyncFails, Fault::Enospc]
            [self.random.below(5) as usize];
        disk.fail_at(disk.operations() + self.random.below(if self.cuts_power { 300 } else { 3_000 }), fault);
        self.recorder
            .renames_left
            .store(1 + self.random.below(if self.cuts_power { 20 } else { 100 }), Relaxed);
        let mut paces = [0; 2];
        while *left > 0 && self.random.below(200) > 0 && disk.failed().is_none() {
            if paces[0] == 0 || self.random.below(30) == 0 {
                paces = [[1, 4, 16, 64], [1, 1, 8, 32]].map(|of| of[self.random.below(4) as usize]);
            }
            *left -= 1;
            let result = self.operate(&tree, paces).and_then(|()| tree.check());
            self.check_copies()?;
            match result {
                Err(error) if disk.failed().is_none() => {
                    return Err(format!("the disk is well, but {error}"));
                }
                Err(_) => break,
                Ok(()) => self.check(&Arc::new(tree.snapshot()), self.model())?,
            }
            let durable = self.states.iter().rposition(|(batches, _)| *batches <= tree.flushed());
            self.states.drain(..durable.unwrap_or(0));
            let Stats { levels, value_files, .. } = tree.stats();
            self.report.levels = self.report.levels.max(levels);
            self.report.value_files = self.report.value_files.max(value_files);
        }
        std::mem::take(&mut self.snapshots)
            .iter()
            .try_for_each(|(snapshot, model)| self.check(snapshot, model))?;
        self.report.compactions += tree.stats().compactions;
        self.report.restarts += 1;
        drop(tree);
        if self.random.below(3) == 0 {
            disk.crash(&self.random);
        }
        disk.heal();
        Ok(())
    }

    fn key(&self, family: u8, number: u64) -> Key {
        [&[family][..], &(number as u16).to_be_bytes()].concat()
    }

    /// Some neighbouring keys, and a range that holds them.
    fn some_keys(&self, most: u64) -> (Vec<Key>, KeyRange) {
        let family = FAMILIES[self.random.below(FAMILIES.len() as u64) as usize];
        let first = self.random.below(self.keys);
        let end = self.keys.min(first + 1 + self.random.below(most));
        let keys = (first..end).step_by(1 + self.random.below(3) as usize).map(|n| self.key(family, n));
        (keys.collect(), KeyRange::new(self.key(family, first), self.key(family, end)))
    }

    fn value(&self, key: &[u8]) -> Bytes {
        match self.random.below(20) {
            // It has the form of a reference to a value file.
            0 => [[0xff; 8], self.random.below(8).to_be_bytes()].concat().into(),
            1 => Bytes::new(),
            _ => {
                let bytes = self.random.below(if key.starts_with(b"u") { 400 } else { 80 });
                (0..bytes).map(|_| self.random.below(256) as u8).collect()
            }
        }
    }

    /// One operation, and then up to so many steps of compaction and of a flush.
    fn operate(&mut self, tree: &Lsm, [compaction, flush]: [u64; 2]) -> Result<(), Error> {
        match self.random.below(100) {
            0..50 => self.write(tree)?,
            50..63 => self.expire(tree)?,
            63..78 => self.ingest(tree)?,
            78..88 => _ = tree.request_flush()?,
            88..91 => tree.flush()?,
            91..95 if self.snapshots.len() < 3 => {
                self.snapshots.push((Arc::new(tree.snapshot()), self.model().clone()));
            }
            95..99 => tree.settle()?,
            99 if self.random.below(4) == 0 => tree.compact()?,
            _ => {}
        }
        for _ in 0..self.random.below(compaction + 1) {
            tree.step_compaction();
            if self.random.below(8) == 0 {
                tree.tick();
            }
        }
        (0..self.random.below(flush + 1)).for_each(|_| _ = tree.step_flush());
        Ok(())
    }

    fn write(&mut self, tree: &Lsm) -> Result<(), Error> {
        let (mut batch, mut model) = (Batch::new(), Model::clone(self.model()));
        for _ in 0..=self.random.below(3) {
            match self.random.below(28) {
                20..25 => self.load(&mut batch, &mut model),
                25.. => {
                    let time = threshold(model.get(THRESHOLD)) + 1 + self.random.below(2);
                    for key in self.some_keys(self.keys).0.into_iter().take(100) {
                        let value = Bytes::from([DEAD, &time.to_be_bytes()].concat());
                        model.insert(key.clone().into(), value.clone());
                        batch.put(key, value);
                    }
                }
                0..12 => {
                    for key in self.some_keys(self.keys / 4).0.into_iter().take(40) {
                        let value = self.value(&key);
                        model.insert(key.clone().into(), value.clone());
                        batch.put(key, value);
                    }
                }
                12..18 => {
                    for key in self.some_keys(self.keys / 4).0 {
                        model.remove(&key[..]);
                        batch.delete(key);
                    }
                }
                _ => {
                    let range = self.some_keys(self.keys / 2).1;
                    model.retain(|key, _| !range.contains(key));
                    batch.delete_range(range);
                }
            }
        }
        let compacts = !batch.deleted_ranges().is_empty() && self.cuts_power && self.random.below(2) == 0;
        tree.write(batch)?;
        self.states.push((tree.written(), Arc::new(model)));
        if compacts { tree.compact() } else { Ok(()) }
    }

    fn load(&self, batch: &mut Batch, model: &mut Model) {
        let (mut run, stamp) = (SortedRun::default(), self.random.below(3));
        for key in self.some_keys(self.keys / 8).0 {
            let value = self.value(&key);
            run.push([&key, &[]], |out| out.extend([&[0; 8], &value[..]].concat()));
            model.insert(key.into(), [&stamp.to_be_bytes(), &value[..]].concat().into());
        }
        batch.put_blocks(Blocks::decode(&Blocks::encode(run), |_, _| true).expect("they are new"), stamp);
    }

    fn expire(&mut self, tree: &Lsm) -> Result<(), Error> {
        let (mut batch, mut model) = (Batch::new(), Model::clone(self.model()));
        let time = threshold(model.get(THRESHOLD)) + 1;
        model.retain(|_, value| !has_expired(value, time));
        model.insert(THRESHOLD.into(), time.to_be_bytes().to_vec().into());
        batch.put(THRESHOLD, time.to_be_bytes().to_vec());
        tree.write(batch)?;
        self.states.push((tree.written(), Arc::new(model)));
        tree.expire(&KeyRange::all(), time);
        tree.tick();
        Ok(())
    }

    fn ingest(&mut self, tree: &Lsm) -> Result<(), Error> {
        let absent =
            self.some_keys(self.keys).0.into_iter().filter(|key| !self.model().contains_key(&key[..]));
        let rows = Vec::from_iter(absent.take(60).map(|key| (Bytes::from(key.clone()), self.value(&key))));
        let mut model = Model::clone(self.model());
        model.extend(rows.iter().cloned());
        self.ingestions.push((self.model().clone(), rows.clone()));
        tree.ingest(&mut rows.into_iter(), 500)?;
        self.states.push((tree.written(), Arc::new(model)));
        Ok(())
    }

    /// Reads some rows in each of the ways.
    fn check(&self, snapshot: &Arc<Snapshot>, model: &Model) -> Result<(), String> {
        let (keys, some) = self.some_keys(self.keys.min(64));
        let range = if self.random.below(self.keys / 16) == 0 { KeyRange::all() } else { some };
        let rows = model.range::<[u8], _>(bounds(&range));
        let (mut expected, mut visited) =
            (Vec::from_iter(rows.map(|(k, v)| (k.clone(), v.clone()))), Vec::new());
        let threshold = threshold(model.get(THRESHOLD));
        let mut visit = |key: &[u8], value: &[u8]| {
            let row = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            visited.extend((!has_expired(value, threshold)).then_some(row));
            true
        };
        let skip = Arc::new(Skip::new(threshold));
        snapshot
            .visit(&range, Omit::Dead(&skip), &mut visit)
            .map_err(|error| format!("a scan fails: {error}"))?;
        if visited != expected || scan(snapshot, &range, false)? != expected {
            return Err(format!("a scan of {range:?} is wrong"));
        }
        expected.reverse();
        if scan(snapshot, &range, true)? != expected {
            return Err(format!("a reverse scan of {range:?} is wrong"));
        }
        let mut look_up = snapshot.clone().lookups();
        for key in keys.iter().chain(keys.first()) {
            let is_right = |value: Option<Bytes>| {
                value.filter(|value| !has_expired(value, threshold)).as_ref() == model.get(&key[..])
            };
            if !(snapshot.get(key).is_ok_and(is_right) && look_up(key).is_ok_and(is_right)) {
                return Err(format!("a read of {key:?} is wrong"));
            }
        }
        Ok(())
    }

    /// The state that a tree has been opened in.
    fn durable_state(&self, tree: &Lsm) -> Result<Arc<Model>, String> {
        let rows = scan(&Arc::new(tree.snapshot()), &KeyRange::all(), false)?;
        let is_it = |model: &Arc<Model>| {
            model.len() == rows.len() && model.iter().eq(rows.iter().map(|(k, v)| (k, v)))
        };
        let is_possible =
            |before: &Arc<Model>| self.states.iter().any(|(_, state)| Arc::ptr_eq(state, before));
        let partial =
            self.ingestions.iter().filter(|(before, _)| is_possible(before)).filter_map(|(before, new)| {
                let prefix = new.get(..rows.len().checked_sub(before.len())?)?;
                Some(Arc::new(Model::clone(before).into_iter().chain(prefix.iter().cloned()).collect()))
            });
        let found = self.states.iter().map(|(_, model)| model.clone()).chain(partial).find(is_it);
        found.ok_or_else(|| "after a crash the rows are no prefix of the batches since the last flush".into())
    }

    fn check_copies(&mut self) -> Result<(), String> {
        let copies = std::mem::take(&mut *lock(&self.recorder.copies));
        for copy in copies {
            copy.crash(&self.random);
            let tree = Lsm::open(parts(copy), self.config.clone());
            self.durable_state(&tree.map_err(|error| format!("after a power cut: {error}"))?)?;
            self.report.power_cuts += 1;
        }
        Ok(())
    }
}
