//! The settings of a tree, and what is handed to it from above.

use std::any::Any;
use std::path::PathBuf;
use std::sync::Arc;

use isochrone_base::KeyRange;
use isochrone_env::Disk;

/// A smaller [`Config::memtable_bytes`] is raised to this, so that a write never waits for ever.
pub const MEMTABLE_BYTES_MIN: u64 = 4 << 10;

/// How a tree is set up. No setting has to stay the same from one opening to the next.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cache of blocks, indexes and filters, in bytes. Default 128 MiB.
    pub cache_bytes: u64,
    /// Memory written since the last flush at which the tree asks for one, in bytes. Default 32 MiB: a restart
    /// applies at most a few times that again from the log.
    pub memtable_bytes: u64,
    /// Table files that are kept open. Others are opened when they are read. Default 256.
    pub open_files_max: usize,
    /// The size of a table, in bytes. Default 32 MiB.
    pub table_bytes: u64,
    /// Each level is so many times as large as the one above it, at least 2. Default 10.
    pub level_factor: u64,
    /// A block ends with the row that passes so many bytes, before compression. Default 4 KiB.
    pub block_bytes: u64,
    /// Threads that compact. With 0 no thread at all is started: the owner takes the steps of the
    /// [`crate::Tree`], and so does a call that would otherwise wait. Default 1.
    pub compaction_threads: usize,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            cache_bytes: 128 << 20,
            memtable_bytes: 32 << 20,
            open_files_max: 256,
            table_bytes: 32 << 20,
            level_factor: 10,
            block_bytes: 4 << 10,
            compaction_threads: 1,
        }
    }
}

impl Config {
    /// A table with fewer bytes before compression is merged with its neighbours.
    pub(crate) fn small_table_bytes(&self) -> u64 {
        self.table_bytes / 4
    }

    /// The rows that a job handles in one step.
    pub(crate) fn step_bytes(&self) -> u64 {
        (self.table_bytes / 64).max(4 * self.block_bytes)
    }
}

/// What a tree knows of its owner's keys and values.
#[derive(Clone, Copy)]
pub struct Layout {
    /// May a large value of this key lie in a value file? The answer for a key must never change.
    pub is_separable: fn(&[u8]) -> bool,
    /// A range that holds all such keys.
    pub separable_keys: fn() -> KeyRange,
    /// The prefix of a key that names its *family*, such as an index. A large family gets tables of its own.
    pub family_of: fn(&[u8]) -> &[u8],
    /// The prefix of a family that names its *space*. Later loads will probably lie between two spaces.
    pub space_of: fn(&[u8]) -> &[u8],
    /// The timestamp of a value, by which [`crate::Snapshot::scan`] skips blocks.
    pub timestamp_of: fn(&[u8]) -> u64,
    /// The time, above 0, from which no reader needs the row with this key and value. Such a row can
    /// [expire](crate::Tree::expire), and be [skipped](crate::Skip).
    pub dead_from: fn(&[u8], &[u8]) -> Option<u64>,
}

/// Where a tree lives.
pub struct Parts {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The directory of its folders `tree` and `values`.
    pub directory: PathBuf,
    /// See there.
    pub layout: Layout,
    /// May it write compressed tables?
    pub may_compress: bool,
    /// It is dropped with the tree and its last snapshot: the directory's lock.
    pub guard: Box<dyn Any + Send + Sync>,
}
