//! The engine on disk: a tree of `isochrone_lsm` in a directory that has a format and a lock.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::sync::lock;
use isochrone_base::{Backpressure, Bytes, ClusterVersion, Key, KeyRange, Timestamp, keyspace, version};
use isochrone_env::Disk;
use isochrone_env::os::OsDisk;
use isochrone_lsm::{Layout, Lsm, Omit, Parts, Skip};

use crate::dir::Directory;
use crate::engine::{Lookups, Rows, Visitor};
use crate::mvcc::{self, Space};
use crate::{
    Engine, EngineStats, Error, LogBarrier, LsmConfig, Reader, Result, ScanIter, Snapshot, WriteBatch,
};

/// Only the batches of topics lie in value files (ADR 75). The newest versions of each index are a family, and so
/// is each other space.
const LAYOUT: Layout = Layout {
    is_separable: |key| match key.split_first() {
        Some((space, rest)) => *space == Space::Unversioned.byte() && keyspace::partition_of(rest).is_some(),
        None => false,
    },
    separable_keys: || Space::Unversioned.range(&KeyRange::from_key(keyspace::first_user_key())),
    family_of: |key| match key {
        [space, ..] if *space == Space::Data.byte() => &key[..key.len().min(1 + INDEX_PREFIX_BYTES)],
        _ => &key[..1],
    },
    space_of: |family| &family[..1],
    timestamp_of: |value| value.first_chunk().map_or(0, |ts| u64::from_be_bytes(*ts)),
    dead_from: |key, value| mvcc::dead_from(key, value).map(|ts| ts.0),
};

/// See the module. Dropping it flushes nothing: the log has the rows.
pub struct LsmEngine {
    tree: Lsm,
    /// It is held while the version is raised.
    directory: Mutex<Directory>,
    version: Arc<ClusterVersion>,
}

impl LsmEngine {
    /// Opens the directory, or makes it if it is missing or empty. The state is that of the last flush.
    ///
    /// # Errors
    /// `NotOurs`, `Format`, `Locked`, `Io`, `Corruption`: nothing in the directory was changed, except that files of an
    /// interrupted creation or job may have been removed.
    pub fn open(path: &Path, config: LsmConfig) -> Result<LsmEngine> {
        LsmEngine::open_on(Arc::new(OsDisk), path, config, version::NEWEST)
    }

    /// The same on any disk, for a release that speaks the versions up to `newest`.
    pub fn open_on(disk: Arc<dyn Disk>, path: &Path, config: LsmConfig, newest: u32) -> Result<LsmEngine> {
        let directory = Directory { disk: disk.clone(), path: path.into() };
        let (guard, format) = directory.prepare(newest)?;
        // An open tree keeps this setting, and a new one opens before it learns the cluster's version. The release
        // of format 1 cannot read compressed tables, and may have to open its own directory again (V1).
        let may_compress = format.is_none_or(|format| format >= version::COMPRESSION);
        let parts =
            Parts { disk, directory: path.into(), layout: LAYOUT, may_compress, guard: Box::new(guard) };
        let tree = if format.is_some() { Lsm::open(parts, config)? } else { Lsm::create(parts, config)? };
        if format.is_none() {
            directory.finish()?;
        }
        let version = Arc::new(ClusterVersion::new(format.unwrap_or(version::OLDEST), newest));
        if version.has(version::EXPIRY) {
            tree.record_dead_rows();
        }
        Ok(LsmEngine { tree, directory: Mutex::new(directory), version })
    }

    /// Where the tree keeps its files, for tools.
    pub fn tree_path(path: &Path) -> PathBuf {
        path.join("tree")
    }

    /// The tree itself, for tests and tools, and for the simulator, which takes its steps.
    pub fn tree(&self) -> &Lsm {
        &self.tree
    }
}

impl std::fmt::Debug for LsmEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LsmEngine").field("stats", &self.stats()).finish()
    }
}

struct LsmSnapshot(Arc<isochrone_lsm::Snapshot>);

impl LsmSnapshot {
    fn rows(&self, range: &KeyRange, reverse: bool, omit: Omit) -> ScanIter {
        Box::new(self.0.clone().scan(range, reverse, omit).map(|row| Ok(row?)))
    }
}

fn lookups_in(snapshot: Arc<isochrone_lsm::Snapshot>) -> Lookups<'static> {
    let mut get = snapshot.lookups();
    Box::new(move |key| Ok(get(key)?))
}

impl Reader for LsmSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.get(key)?)
    }

    fn lookups(&self) -> Lookups<'_> {
        lookups_in(self.0.clone())
    }

    fn visit(&self, range: &KeyRange, visit: &mut Visitor<'_>) -> Result<()> {
        Ok(self.0.visit(range, Omit::Nothing, visit)?)
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        self.rows(range, reverse, Omit::Nothing)
    }

    fn scan_since(&self, range: &KeyRange, since: Timestamp) -> ScanIter {
        self.rows(range, false, Omit::Before(since))
    }
}

impl Snapshot for LsmSnapshot {
    fn scan_skipping(&self, range: &KeyRange, reverse: bool, skip: &Arc<Skip>) -> ScanIter {
        self.rows(range, reverse, Omit::Dead(skip))
    }

    fn visit_skipping(&self, range: &KeyRange, skip: &Arc<Skip>, visit: &mut Visitor<'_>) -> Result<()> {
        Ok(self.0.visit(range, Omit::Dead(skip), visit)?)
    }
}

impl Reader for LsmEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.tree.get(key)?)
    }

    fn lookups(&self) -> Lookups<'_> {
        lookups_in(Arc::new(self.tree.snapshot()))
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        LsmSnapshot(Arc::new(self.tree.snapshot())).scan(range, reverse)
    }
}

impl Engine for LsmEngine {
    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(LsmSnapshot(Arc::new(self.tree.snapshot())))
    }

    fn write(&self, batch: WriteBatch) -> Result<()> {
        Ok(self.tree.write(batch.rows)?)
    }

    fn ingest(&self, rows: &mut Rows<'_>, batch_bytes: usize) -> Result<()> {
        Ok(self.tree.ingest(rows, batch_bytes)?)
    }

    fn expire(&self, range: &KeyRange, threshold: Timestamp) -> Result<()> {
        self.tree.expire(range, threshold.0);
        Ok(())
    }

    fn backpressure(&self) -> Backpressure {
        self.tree.backpressure()
    }

    fn relief(&self) -> &isochrone_base::Event {
        self.tree().relief()
    }

    fn wait_for_compaction(&self) {
        self.tree.wait_for_compaction();
    }

    fn written_seq(&self) -> u64 {
        self.tree.written()
    }

    fn flushed_seq(&self) -> u64 {
        self.tree.flushed()
    }

    fn request_flush(&self) -> Result<u64> {
        Ok(self.tree.request_flush()?)
    }

    fn flush(&self) -> Result<()> {
        Ok(self.tree.flush()?)
    }

    fn set_log_barrier(&self, barrier: LogBarrier) {
        let failed = isochrone_lsm::Error::io("flush");
        self.tree.set_log_barrier(Box::new(move || barrier().map_err(|e| failed(std::io::Error::other(e)))));
    }

    fn memtable_bytes(&self) -> u64 {
        self.tree.memtable_bytes()
    }

    fn needs_flush(&self) -> bool {
        self.tree.needs_flush()
    }

    fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        self.tree.approximate_bytes(range)
    }

    fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        self.tree.cuts(range, count)
    }

    fn range_tombstones(&self) -> usize {
        self.tree.range_tombstones()
    }

    fn version(&self) -> &Arc<ClusterVersion> {
        &self.version
    }

    fn raise_version(&self, to: u32) -> Result<()> {
        if self.version.has(to) {
            return Ok(());
        }
        let (directory, newest) = (lock(&self.directory), self.version.newest());
        if to > newest {
            return Err(Error::Format {
                path: directory.path.clone(),
                found: to.to_string(),
                expected: newest,
            });
        }
        if !self.version.has(to) {
            directory.set_format(to)?;
            if to >= version::EXPIRY {
                self.tree.record_dead_rows();
            }
            self.version.raised(to); // V3
        }
        Ok(())
    }

    fn stats(&self) -> EngineStats {
        self.tree.stats()
    }
}
