//! The frozen copy of a node's settings. Later settings of the engine keep their defaults.

use std::path::PathBuf;
use std::time::Duration;

use isochrone_host as engine;

/// Where rows live.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Storage {
    /// An LSM tree in the data directory.
    #[default]
    Lsm,
    /// Memory only; the log is still on disk, and rows are rebuilt from it. For tests and small data: the log
    /// is never truncated.
    Memory,
}

/// The settings of a node. It gets no more fields.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Everything the node keeps is under this directory.
    pub data_dir: PathBuf,
    /// See [`Storage`].
    pub storage: Storage,
    /// Segment size of the node log, in bytes. Default 64 MiB.
    pub wal_segment_bytes: u64,
    /// The log is flushed out of (and truncated) when it holds more than this, in bytes. Default 512 MiB.
    pub wal_bytes_max: u64,
    /// Memory that the node may use, in bytes: caches, memtables and all that clients' statements hold; what
    /// does not fit is refused (53200). Default 0: half of what the machine or the control group has.
    pub memory_bytes: u64,
    /// Of that, the block cache of the LSM tree, in bytes. Default 0: a quarter.
    pub cache_bytes: u64,
    /// Old versions are kept this long. Default 25 h.
    pub gc_ttl: Duration,
    /// A truncated log counts as complete, as with `--trust-cut-log`. Default no.
    pub trust_cut_log: bool,
    /// How often background tasks look for work. Default 100 ms: leases last 300 ms and are renewed at half
    /// of it.
    pub tick: Duration,
    /// The node serves while the error bound of its clock is at most this. Default, and most: half of the
    /// widest difference between two clocks, 125 ms.
    pub clock_error_max: Duration,
}

impl NodeConfig {
    /// The defaults for a directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> NodeConfig {
        let defaults = engine::NodeConfig::new(data_dir);
        NodeConfig {
            data_dir: defaults.data_dir,
            storage: Storage::default(),
            wal_segment_bytes: defaults.wal_segment_bytes,
            wal_bytes_max: defaults.wal_bytes_max,
            memory_bytes: defaults.memory_bytes,
            cache_bytes: defaults.cache_bytes,
            gc_ttl: defaults.gc_ttl,
            trust_cut_log: defaults.trust_cut_log,
            tick: defaults.tick,
            clock_error_max: defaults.clock_error_max,
        }
    }

    /// Refuses settings that cannot work, and says why.
    pub fn validate(&self) -> Result<(), String> {
        self.to_engine().validate()
    }

    pub(crate) fn to_engine(&self) -> engine::NodeConfig {
        engine::NodeConfig {
            storage: match self.storage {
                Storage::Lsm => engine::Storage::Lsm,
                Storage::Memory => engine::Storage::Memory,
            },
            wal_segment_bytes: self.wal_segment_bytes,
            wal_bytes_max: self.wal_bytes_max,
            memory_bytes: self.memory_bytes,
            cache_bytes: self.cache_bytes,
            gc_ttl: self.gc_ttl,
            trust_cut_log: self.trust_cut_log,
            tick: self.tick,
            clock_error_max: self.clock_error_max,
            ..engine::NodeConfig::new(&self.data_dir)
        }
    }
}
