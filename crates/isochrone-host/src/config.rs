//! The configuration of a node. It is plain data; the disk and the clock are passed in separately.

use std::path::PathBuf;
use std::time::Duration;

use isochrone_node::cluster::CLOCK_ERROR_MAX;

use crate::memory::MEMORY_BYTES_MIN;
use crate::threads::CORES_MAX;

/// Where rows live.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Storage {
    /// An LSM tree in the data directory.
    #[default]
    Lsm,
    /// Memory only; the log is still on disk, and rows are rebuilt from it. For tests and small data: the log is never
    /// truncated.
    Memory,
}

/// The settings of a node.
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
    /// Memory that the node may use, in bytes: caches, memtables and all that clients' statements hold; what does not fit is
    /// refused (53200). At least [`MEMORY_BYTES_MIN`]. Default 0: half of what the machine or the control group has.
    pub memory_bytes: u64,
    /// Of that, the block cache of the LSM tree, in bytes. Default 0: a quarter.
    pub cache_bytes: u64,
    /// The cores to start threads for; at most [`CORES_MAX`]. Default 0: those that the node may use.
    pub cores: usize,
    /// Old versions are kept this long. Default 25 h.
    pub gc_ttl: Duration,
    /// A log whose end was cut counts as whole (C9 of the crate consensus does not hold). Default no.
    pub trust_cut_log: bool,
    /// How often background tasks look for work. Default 100 ms: leases last 300 ms and are renewed at half
    /// of it.
    pub tick: Duration,
    /// The node serves while the error bound of its clock is at most this. Default, and most: half of the widest difference
    /// between two clocks, 125 ms.
    pub clock_error_max: Duration,
}

impl NodeConfig {
    /// Refuses settings that cannot work, and says why.
    pub fn validate(&self) -> Result<(), String> {
        if self.memory_bytes != 0 && self.memory_bytes < MEMORY_BYTES_MIN {
            return Err(format!(
                "--memory {}: a node needs at least {} MB",
                self.memory_bytes,
                MEMORY_BYTES_MIN >> 20
            ));
        }
        if self.cores > CORES_MAX {
            return Err(format!("--cores {}: expected at most {CORES_MAX}", self.cores));
        }
        Ok(())
    }

    /// The defaults for a directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> NodeConfig {
        NodeConfig {
            data_dir: data_dir.into(),
            storage: Storage::Lsm,
            wal_segment_bytes: 64 << 20,
            wal_bytes_max: 512 << 20,
            memory_bytes: 0,
            cache_bytes: 0,
            cores: 0,
            gc_ttl: Duration::from_secs(25 * 3600),
            trust_cut_log: false,
            tick: Duration::from_millis(100),
            clock_error_max: CLOCK_ERROR_MAX,
        }
    }
}
