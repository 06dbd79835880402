//! The statistics that one gateway has in memory, and when it should load or sample again.
//!
//! This only decides. Callers pass readings of the monotonic clock and do the work.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use isochrone_base::{Timestamp, TxnId};

use super::{STEADY_PART, TableStatistics, last_expression_index};
use crate::descriptor::TableDescriptor;

const SECOND_NS: u64 = 1_000_000_000;
/// How long a sample lasts at first. The time doubles while new samples confirm it, up to the second bound.
const LIFETIME_MIN_NS: u64 = SECOND_NS;
const LIFETIME_STEADY_NS: u64 = 60 * SECOND_NS;
/// How long the statistics of a large table last after they were loaded or analyzed.
const LIFETIME_TRUSTED_NS: u64 = 10 * SECOND_NS;
/// A sample lasts at least so many times as long as it took, up to the bound.
const LIFETIME_PER_WORK: u64 = 100;
const LIFETIME_MAX_NS: u64 = 600 * SECOND_NS;
/// A background sample is given up after this time. No other begins while it runs.
pub const BACKGROUND_TIME_MAX: Duration = Duration::from_secs(30);
/// The pause after a background sample is so many times as long as it took.
const PAUSE_PER_WORK: u64 = 20;
/// The time before a failed load is tried again, and between two counts of the nodes.
const ASK_AGAIN_NS: u64 = 10 * SECOND_NS;
/// Statistics have one part in so many of the memory for clients' work, and so many bytes at most.
const MEMORY_PART: usize = 64;
const BYTES_MAX: usize = 64 << 20;
/// What an entry takes beside its columns, about.
const ENTRY_BYTES: usize = 256;

/// How urgently a table needs a sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    /// The statement waits for it.
    Now,
    /// The statistics have only aged. [`Statistics::end_background`] follows the sample.
    InBackground,
}

#[derive(Default)]
struct Entry {
    statistics: Option<Arc<TableStatistics>>,
    version: u64,
    /// The latest [`TableDescriptor::row_estimate`]. Another one tells of an ANALYZE at another gateway.
    row_estimate: u64,
    /// The newest index for which a sample was taken or tried.
    last_index: u32,
    sampled_ns: u64,
    lifetime_ns: u64,
    /// The rows that a scan has read, if they are far more than expected.
    outgrown: Option<f64>,
    /// When the stored statistics are to be read. It is `u64::MAX` once they are known.
    load_ns: u64,
    /// The time of the latest sample that another gateway has announced.
    announced: Option<Timestamp>,
    /// The transaction whose uncommitted rows were analyzed. An automatic sample would miss them.
    analyzed_in: Option<TxnId>,
    bytes: usize,
}

impl Entry {
    fn is_outgrown_by(&self, rows: f64) -> bool {
        self.statistics.as_ref().is_none_or(|s| s.rows * (1.0 + STEADY_PART) < rows)
    }

    fn due(&self, table: &TableDescriptor, now_ns: u64, is_short: bool) -> Option<Due> {
        let is_old = now_ns.saturating_sub(self.sampled_ns) >= self.lifetime_ns;
        match &self.statistics {
            _ if self.outgrown.is_some() => Some(Due::Now),
            _ if self.row_estimate != table.row_estimate => (!is_short).then_some(Due::Now),
            None => (is_old && !is_short).then_some(Due::Now),
            Some(_) if self.last_index < last_expression_index(table) => Some(Due::Now),
            // Either the sample is cheap, or the table has grown and the plan may be very bad.
            Some(s) if s.is_small() && !is_short => is_old.then_some(Due::Now),
            Some(_) => is_old.then_some(Due::InBackground),
        }
    }

    /// Drops what an ANALYZE elsewhere has superseded.
    fn follow(&mut self, table: &TableDescriptor) {
        if self.row_estimate != table.row_estimate {
            (self.statistics, self.row_estimate) = (None, table.row_estimate);
            (self.lifetime_ns, self.bytes) = (0, ENTRY_BYTES);
        }
    }

    /// Takes new statistics (STA2). Returns whether they say anything new.
    fn replace(&mut self, new: Arc<TableStatistics>, version: u64) -> bool {
        let differs = self.statistics.as_ref().is_none_or(|old| !old.says_the_same(&new));
        if differs {
            (self.version, self.bytes) = (version, ENTRY_BYTES + new.memory_bytes());
        }
        (self.last_index, self.statistics) = (new.last_index, Some(new));
        differs
    }

    fn trust(&mut self, now_ns: u64) {
        let is_small = self.statistics.as_ref().is_none_or(|s| s.is_small());
        self.lifetime_ns = if is_small { LIFETIME_MIN_NS } else { LIFETIME_TRUSTED_NS };
        self.sampled_ns = now_ns;
    }
}

#[derive(Default)]
struct Entries {
    /// By [`TableDescriptor::table_id`], so that TRUNCATE begins afresh.
    tables: BTreeMap<u32, Entry>,
    versions: u64,
    bytes: usize,
}

/// The statistics of one gateway.
#[derive(Default)]
pub struct Statistics {
    entries: RwLock<Entries>,
    bytes_max: usize,
    /// When the next background sample may begin.
    background_ns: AtomicU64,
    other_nodes: AtomicUsize,
    /// When the nodes are to be counted again.
    count_ns: AtomicU64,
}

impl Statistics {
    /// For a node with so much memory for clients' work.
    pub fn new(memory_bytes: usize) -> Statistics {
        Statistics { bytes_max: (memory_bytes / MEMORY_PART).min(BYTES_MAX), ..Statistics::default() }
    }

    fn read(&self) -> RwLockReadGuard<'_, Entries> {
        self.entries.read().expect("no panic while the lock is held")
    }

    fn write(&self) -> RwLockWriteGuard<'_, Entries> {
        self.entries.write().expect("no panic while the lock is held")
    }

    /// Changes a table's entry within the bound on memory (STA3). `change` also gets an unused version.
    fn update<R>(&self, table_id: u32, change: impl FnOnce(&mut Entry, u64) -> R) -> R {
        let mut entries = self.write();
        let Entries { tables, versions, bytes } = &mut *entries;
        let entry = tables.entry(table_id).or_default();
        *bytes -= entry.bytes;
        *versions += 1;
        let result = change(entry, *versions);
        entry.bytes = entry.bytes.max(ENTRY_BYTES);
        *bytes += entry.bytes;
        while *bytes > self.bytes_max {
            let others = tables.iter().filter(|(id, _)| **id != table_id);
            let Some((&oldest, _)) = others.min_by_key(|(_, e)| e.sampled_ns) else { break };
            *bytes -= tables.remove(&oldest).map_or(0, |e| e.bytes);
        }
        result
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

    /// The part of all reads that is expected to go to another node.
    pub fn remote_share(&self) -> f64 {
        let others = self.other_nodes.load(Ordering::Relaxed) as f64;
        others / (others + 1.0)
    }

    /// Is the caller to count the nodes? Then nobody else is for a while.
    pub fn claim_count(&self, now_ns: u64) -> bool {
        postpone(&self.count_ns, now_ns, ASK_AGAIN_NS)
    }

    /// Keeps the number of the other nodes.
    pub fn counted(&self, other_nodes: usize) {
        self.other_nodes.store(other_nodes, Ordering::Relaxed);
    }

    /// Is the caller, which runs in `txn`, to sample the table? Then nobody else is for a while. A short
    /// statement does not ask for a table's first sample.
    pub fn claim(
        &self,
        table: &TableDescriptor,
        now_ns: u64,
        is_short: bool,
        txn: Option<TxnId>,
    ) -> Option<Due> {
        let due =
            |e: &Entry| e.due(table, now_ns, is_short).filter(|_| txn.is_none() || e.analyzed_in != txn);
        let seen = self.read().tables.get(&table.table_id).map_or((!is_short).then_some(Due::Now), due)?;
        if seen == Due::InBackground && now_ns < self.background_ns.load(Ordering::Relaxed) {
            return None;
        }
        self.update(table.table_id, |entry, _| {
            let may_begin = || postpone(&self.background_ns, now_ns, BACKGROUND_TIME_MAX.as_nanos() as u64);
            let due = due(entry).filter(|due| *due == Due::Now || may_begin())?;
            entry.follow(table);
            (entry.sampled_ns, entry.outgrown) = (now_ns, None);
            entry.last_index = last_expression_index(table);
            entry.lifetime_ns = (2 * entry.lifetime_ns).clamp(LIFETIME_MIN_NS, LIFETIME_STEADY_NS);
            Some(due)
        })
    }

    /// Keeps the outcome of an automatic sample that ran between two readings of the clock. `None`: it
    /// failed, or it confirmed what is known.
    pub fn put(
        &self,
        table: &TableDescriptor,
        new: Option<Arc<TableStatistics>>,
        began_ns: u64,
        now_ns: u64,
    ) {
        self.update(table.table_id, |entry, version| {
            // An ANALYZE may have overtaken it.
            if let Some(new) = new
                && entry.statistics.as_ref().is_none_or(|old| old.taken <= new.taken)
            {
                entry.replace(new, version);
                entry.lifetime_ns = LIFETIME_MIN_NS;
            }
            let earned = now_ns.saturating_sub(began_ns).saturating_mul(LIFETIME_PER_WORK);
            entry.lifetime_ns = entry.lifetime_ns.max(earned).min(LIFETIME_MAX_NS);
            (entry.sampled_ns, entry.outgrown) = (now_ns, None);
        });
    }

    /// Lets the next background sample begin after a pause.
    pub fn end_background(&self, began_ns: u64, now_ns: u64) {
        let pause_ns = now_ns.saturating_sub(began_ns).saturating_mul(PAUSE_PER_WORK);
        self.background_ns.store(now_ns + pause_ns.min(LIFETIME_STEADY_NS), Ordering::Relaxed);
    }

    /// Keeps the result of ANALYZE. `txn` is the transaction whose uncommitted rows it has seen.
    pub fn analyzed(
        &self,
        table: &TableDescriptor,
        new: Arc<TableStatistics>,
        txn: Option<TxnId>,
        now_ns: u64,
    ) {
        self.update(table.table_id, |entry, version| {
            entry.follow(table);
            entry.replace(new, version);
            entry.trust(now_ns);
            (entry.outgrown, entry.analyzed_in, entry.load_ns) = (None, txn, u64::MAX);
        });
    }

    /// A scan has read so many rows of a table, far more than its plan believed it to have.
    pub fn outgrown(&self, table: &TableDescriptor, rows: f64) {
        self.update(table.table_id, |entry, _| {
            // The plan may be older than the statistics.
            if entry.is_outgrown_by(rows) {
                entry.outgrown = Some(rows);
            }
        });
    }

    /// Another gateway says that a table's stored statistics were true at this time.
    pub fn announce(&self, table_id: u32, taken: Timestamp) {
        self.update(table_id, |entry, _| {
            (entry.load_ns, entry.announced) = (0, entry.announced.max(Some(taken)))
        });
    }

    /// The latest time that another gateway has announced for the table.
    pub fn announced(&self, table: &TableDescriptor) -> Option<Timestamp> {
        self.read().tables.get(&table.table_id)?.announced
    }

    /// Is the table's stored record due to be read?
    pub fn needs_load(&self, table: &TableDescriptor, now_ns: u64) -> bool {
        let is_due = |e: &Entry| e.load_ns <= now_ns || e.row_estimate != table.row_estimate;
        self.read().tables.get(&table.table_id).is_none_or(is_due)
    }

    /// Keeps what was read from the store, unless the gateway has a later sample. `announced` is what
    /// [`Statistics::announced`] said before the read. Returns whether the statistics have changed.
    pub fn loaded(
        &self,
        table: &TableDescriptor,
        stored: Option<TableStatistics>,
        announced: Option<Timestamp>,
        now_ns: u64,
    ) -> bool {
        self.update(table.table_id, |entry, version| {
            entry.follow(table);
            if entry.announced == announced {
                entry.load_ns = u64::MAX;
            }
            let Some(mut new) = stored else { return false };
            new.taken = new.taken.max(announced.unwrap_or(Timestamp::MIN));
            let is_later = entry.statistics.as_ref().is_none_or(|old| old.taken <= new.taken);
            let has_changed = is_later && entry.replace(Arc::new(new), version);
            if has_changed {
                entry.trust(now_ns);
                entry.outgrown = entry.outgrown.filter(|rows| entry.is_outgrown_by(*rows));
            }
            has_changed
        })
    }

    /// Postpones the next read of the record.
    pub fn load_failed(&self, table: &TableDescriptor, now_ns: u64) {
        self.update(table.table_id, |entry, _| {
            entry.follow(table);
            entry.load_ns = now_ns + ASK_AGAIN_NS;
        });
    }
}

/// If a time has come, sets it so far into the future and returns true.
fn postpone(time_ns: &AtomicU64, now_ns: u64, by_ns: u64) -> bool {
    let at = time_ns.load(Ordering::Relaxed);
    at <= now_ns && time_ns.compare_exchange(at, now_ns + by_ns, Ordering::Relaxed, Ordering::Relaxed).is_ok()
}
