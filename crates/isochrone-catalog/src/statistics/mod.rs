//! What the planner knows of the rows of tables: their number, and the distribution of each column.
//!
//! Each gateway samples for itself (`sample`), sums the samples up (`column`) and keeps the results in memory. Nothing is
//! stored but the number of rows that ANALYZE found. Writes pay nothing: a sample is taken again when it is old, or when a scan
//! meets far more rows than it promised.
//!
//! Invariants
//!   STA1  Statistics choose between plans. No answer depends on them.
//!   STA2  A table's version changes whenever its statistics do. It is 0 without any.
//!   STA3  They take a bounded part of the node's memory; past it the oldest go.
//!
//! Failure: an automatic sample that fails or is too slow is left out, and tried again later.

mod column;

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::descriptor::{ColumnDescriptor, TableDescriptor};

pub use self::column::ColumnStatistics;

const SECOND_NS: u64 = 1_000_000_000;
/// How long a sample lasts: at first, and at most. In between, the time doubles while the table keeps its size.
const LIFETIME_MIN_NS: u64 = SECOND_NS;
const LIFETIME_MAX_NS: u64 = 600 * SECOND_NS;
/// A sample lasts at least so many times as long as it took.
const LIFETIME_PER_WORK: u64 = 100;
/// A table has kept its size while its rows differ by no more than this part.
const STEADY_PART: f64 = 0.2;
/// Statistics have one part in so many of the memory for clients' work, and so many bytes at most.
const MEMORY_PART: usize = 64;
const BYTES_MAX: usize = 64 << 20;
/// What an entry takes beside its columns, about.
const ENTRY_BYTES: usize = 256;

/// What a sample says of a table.
#[derive(Debug, PartialEq)]
pub struct TableStatistics {
    /// The estimated number of rows.
    pub rows: f64,
    /// By column id.
    pub columns: BTreeMap<u32, Arc<ColumnStatistics>>,
}

impl TableStatistics {
    /// `None` if the column was added or given another type since.
    pub fn column(&self, column: &ColumnDescriptor) -> Option<&Arc<ColumnStatistics>> {
        self.columns.get(&column.id).filter(|c| c.ty == column.ty)
    }
}

#[derive(Default)]
struct Entry {
    statistics: Option<Arc<TableStatistics>>,
    version: u64,
    /// [`TableDescriptor::row_estimate`] when it was sampled. Another one tells of an ANALYZE at another gateway.
    row_estimate: u64,
    sampled_ns: u64,
    lifetime_ns: u64,
    outgrown: bool,
    bytes: usize,
}

#[derive(Default)]
struct Entries {
    /// By [`TableDescriptor::table_id`], so that TRUNCATE begins afresh.
    tables: BTreeMap<u32, Entry>,
    versions: u64,
    bytes: usize,
}

impl Entries {
    fn entry(&mut self, table: &TableDescriptor, bytes_max: usize) -> &mut Entry {
        while self.bytes > bytes_max
            && let Some(oldest) = self.tables.iter().min_by_key(|(_, e)| e.sampled_ns).map(|(id, _)| *id)
        {
            self.bytes -= self.tables.remove(&oldest).map_or(0, |e| e.bytes);
        }
        self.tables.entry(table.table_id).or_insert_with(|| {
            self.bytes += ENTRY_BYTES;
            Entry { bytes: ENTRY_BYTES, ..Entry::default() }
        })
    }
}

/// The statistics of one gateway.
pub struct Statistics {
    entries: RwLock<Entries>,
    bytes_max: usize,
}

impl Statistics {
    /// For a node with so much memory for clients' work.
    pub fn new(memory_bytes: usize) -> Statistics {
        Statistics { entries: RwLock::default(), bytes_max: (memory_bytes / MEMORY_PART).min(BYTES_MAX) }
    }

    fn read(&self) -> RwLockReadGuard<'_, Entries> {
        self.entries.read().expect("no panic while the lock is held")
    }

    fn write(&self) -> RwLockWriteGuard<'_, Entries> {
        self.entries.write().expect("no panic while the lock is held")
    }

    /// A table's statistics and their version.
    pub fn get(&self, table: &TableDescriptor) -> Option<(Arc<TableStatistics>, u64)> {
        let entries = self.read();
        let entry = entries.tables.get(&table.table_id).filter(|e| e.row_estimate == table.row_estimate)?;
        Some((entry.statistics.clone()?, entry.version))
    }

    /// A table's rows, by its sample or else by its descriptor.
    pub fn rows(&self, table: &TableDescriptor) -> Option<f64> {
        self.get(table).map(|(s, _)| s.rows).or((table.row_estimate > 0).then_some(table.row_estimate as f64))
    }

    /// Is the caller to sample the table? Then nobody else is for a while. `urgent_only`: not for age or absence.
    pub fn claim(&self, table: &TableDescriptor, now_ns: u64, urgent_only: bool) -> bool {
        let is_due = |entries: &Entries| {
            entries.tables.get(&table.table_id).map_or(!urgent_only, |e| {
                let old = now_ns.saturating_sub(e.sampled_ns) >= e.lifetime_ns;
                e.outgrown || !urgent_only && (old || e.row_estimate != table.row_estimate)
            })
        };
        if !is_due(&self.read()) {
            return false;
        }
        let mut entries = self.write();
        if !is_due(&entries) {
            return false;
        }
        let entry = entries.entry(table, self.bytes_max);
        if entry.row_estimate != table.row_estimate {
            (entry.statistics, entry.row_estimate) = (None, table.row_estimate);
        }
        (entry.sampled_ns, entry.outgrown) = (now_ns, false);
        entry.lifetime_ns = (2 * entry.lifetime_ns).clamp(LIFETIME_MIN_NS, LIFETIME_MAX_NS);
        true
    }

    /// Keeps the outcome of a sample that ran between two readings of the monotonic clock. `None`: it failed.
    pub fn put(&self, table: &TableDescriptor, new: Option<TableStatistics>, began_ns: u64, now_ns: u64) {
        let mut entries = self.write();
        entries.versions += 1;
        let version = entries.versions;
        let entry = entries.entry(table, self.bytes_max);
        let before = entry.bytes;
        if let Some(new) = new {
            let old = entry.statistics.as_deref();
            if old.is_none_or(|old| (old.rows - new.rows).abs() > old.rows * STEADY_PART) {
                entry.lifetime_ns = LIFETIME_MIN_NS;
            }
            if old != Some(&new) {
                entry.bytes = ENTRY_BYTES + new.columns.values().map(|c| c.memory_bytes()).sum::<usize>();
                (entry.statistics, entry.version) = (Some(Arc::new(new)), version);
            }
            entry.row_estimate = table.row_estimate;
        }
        let earned = now_ns.saturating_sub(began_ns).saturating_mul(LIFETIME_PER_WORK);
        entry.lifetime_ns = entry.lifetime_ns.max(earned).min(LIFETIME_MAX_NS);
        (entry.sampled_ns, entry.outgrown) = (now_ns, false);
        let after = entry.bytes;
        entries.bytes = entries.bytes + after - before;
    }

    /// A scan has read so many rows of a table, far more than its plan believed it to have.
    pub fn outgrown(&self, table: &TableDescriptor, rows: f64) {
        let mut entries = self.write();
        let entry = entries.entry(table, self.bytes_max);
        // The plan may be older than the statistics.
        entry.outgrown |= entry.statistics.as_ref().is_none_or(|s| s.rows * (1.0 + STEADY_PART) < rows);
    }
}
