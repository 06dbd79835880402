//! The figures of a tree.

/// They count from its opening, unless they say otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Batches written.
    pub batches: u64,
    /// Bytes of keys and values written.
    pub bytes_written: u64,
    /// Bytes of keys and values that went straight to table files.
    pub ingested_bytes: u64,
    /// Flushes done.
    pub flushes: u64,
    /// Bytes in memory flushed.
    pub flushed_bytes: u64,
    /// Compactions done.
    pub compactions: u64,
    /// Bytes of the files that compactions have written.
    pub compacted_bytes: u64,
    /// Writes that had to wait for a flush or compaction.
    pub stalls: u64,
    /// Sorted runs in level 0, now.
    pub l0_runs: u64,
    /// Levels below it that have tables, now.
    pub levels: u64,
    /// Bytes that await compaction, now.
    pub debt_bytes: u64,
    /// Table files, now.
    pub tables: u64,
    /// Value files, now.
    pub value_files: u64,
    /// Bytes on disk, now.
    pub disk_bytes: u64,
    /// Bytes not durable yet, now.
    pub memtable_bytes: u64,
    /// Bytes in the block cache, now.
    pub cache_bytes: u64,
    /// Snapshots and scans held, now.
    pub snapshots: u64,
    /// Why flushes stopped, if they did.
    pub poisoned: Option<String>,
    /// The first bytes found on disk that are not what was written.
    pub damage: Option<String>,
}
