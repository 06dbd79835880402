//! What outlives a crash of a node: its disk, its release, and its clock's faults as long as the disk is not put
//! into another machine.

use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::sync::lock;
use isochrone_base::version::OLDEST;
use isochrone_base::{Backpressure, Bytes, ClusterVersion, KeyRange};
use isochrone_env::fake::MemDisk;
use isochrone_storage::{Engine, LsmConfig, LsmEngine, Reader};

use crate::options::Tuning;
use crate::skew::Skew;

/// The directory of the storage engine.
const STORE: &str = "/store";

/// See the module.
pub(crate) struct Machine {
    pub(crate) disk: MemDisk,
    pub(crate) skew: Skew,
    config: LsmConfig,
    /// Of the engine that was opened last.
    version: Mutex<Arc<ClusterVersion>>,
    engine: Mutex<Weak<LsmEngine>>,
}

impl Machine {
    /// With a release that speaks the versions up to `newest`.
    pub(crate) fn new(skew: Skew, tuning: &Tuning, newest: u32) -> Machine {
        let config = LsmConfig {
            cache_bytes: 64 * tuning.table_bytes,
            memtable_bytes: 4 * tuning.table_bytes,
            open_files_max: 16,
            table_bytes: tuning.table_bytes,
            level_factor: 3,
            block_bytes: 256,
            compaction_threads: 0,
        };
        let version = Mutex::new(Arc::new(ClusterVersion::new(OLDEST, newest)));
        Machine { disk: MemDisk::new(), skew, config, version, engine: Mutex::default() }
    }

    pub(crate) fn version(&self) -> Arc<ClusterVersion> {
        lock(&self.version).clone()
    }

    fn open_on(&self, disk: MemDisk) -> isochrone_storage::Result<LsmEngine> {
        LsmEngine::open_on(Arc::new(disk), Path::new(STORE), self.config.clone(), self.version().newest())
    }

    /// For a process that starts.
    pub(crate) fn open_engine(&self) -> isochrone_storage::Result<Arc<LsmEngine>> {
        let engine = Arc::new(self.open_on(self.disk.clone())?);
        (*lock(&self.version), *lock(&self.engine)) = (engine.version().clone(), Arc::downgrade(&engine));
        Ok(engine)
    }

    fn engine(&self) -> Arc<LsmEngine> {
        lock(&self.engine).upgrade().expect("the node is up")
    }

    /// All rows of the running process.
    pub(crate) fn rows(&self) -> Vec<(Bytes, Bytes)> {
        self.engine().scan(&KeyRange::all(), false).flatten().collect()
    }

    /// Replaces all rows on a copy of its disk.
    pub(crate) fn set_rows(
        &self,
        disk: &MemDisk,
        rows: Vec<(Bytes, Bytes)>,
    ) -> isochrone_storage::Result<()> {
        let (engine, mut batch) = (self.open_on(disk.clone())?, isochrone_storage::WriteBatch::new());
        engine
            .scan(&KeyRange::all(), false)
            .try_for_each(|row| row.map(|(key, _)| batch.delete(key.to_vec())))?;
        rows.into_iter().for_each(|(key, value)| batch.put(key.to_vec(), value));
        engine.write(batch).and_then(|()| engine.flush())
    }

    /// Plays a compaction of the running process that is behind, or has caught up.
    pub(crate) fn set_backpressure(&self, backpressure: Backpressure) {
        self.engine().tree().pretend_backpressure(backpressure);
    }
}
