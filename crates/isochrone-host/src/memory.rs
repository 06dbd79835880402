//! Divides a node's memory limit among the block cache, the memtables and the clients.
//!
//!     memory ── 1/4          block cache
//!            ── 1/32 (x 6)   a memtable: one is written, others are flushed, and writes wait while those are too many
//!            ── the rest     clients: statements, transactions, messages (`isochrone_base::memory`)
//!
//! The process may hold half as much again, for what nobody counts: copies on their way to log and sockets, stacks, and what
//! the allocator keeps. By default that leaves a quarter of the machine to everybody else, the page cache first.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::memory::Budget;
use isochrone_env::memory::{ThisProcess, available};
use isochrone_node::Node;

use crate::config::NodeConfig;

/// Least memory of a node, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 64 << 20;
/// What a node assumes where nobody says what the machine has.
const UNKNOWN_BYTES: u64 = 2 << 30;
/// Bounds of a memtable: below the first, the tree is made of crumbs; above the second, a restart takes long.
const MEMTABLE_BYTES: (u64, u64) = (1 << 20, 32 << 20);
/// Smaller table files would need too many descriptors, in bytes.
const TABLE_BYTES_MIN: u64 = 16 << 20;
/// What the allocator may keep for reuse while much is written, in bytes. A process with less than twice that
/// to spare returns freed memory at once, which costs page faults.
const KEPT_BYTES: u64 = 64 << 20;
/// Memtables that the engine may hold at once, as its module says.
const MEMTABLES: u64 = 6;
/// What the record of an ended transaction takes, about.
const TOMBSTONE_BYTES: u64 = 100;
/// How often a node looks for memory to give back.
const IDLE_LOOK_EVERY: Duration = Duration::from_secs(15);
/// A smaller memtable is not worth a table of its own, in bytes.
const IDLE_FLUSH_BYTES_MIN: u64 = 2 << 20;

/// What the parts of a node may hold, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Parts {
    /// All of it.
    pub total: u64,
    /// Block cache of the LSM tree.
    pub cache: u64,
    /// A memtable.
    pub memtable: u64,
    /// All clients' work together.
    pub clients: u64,
    /// The process with all that nobody counts.
    pub process: u64,
}

impl Parts {
    /// What the settings say, or follows from the machine.
    pub fn of(config: &NodeConfig) -> Parts {
        Parts::new(config.memory_bytes, config.cache_bytes, available())
    }

    fn new(total: u64, cache: u64, available: Option<u64>) -> Parts {
        let machine = available.unwrap_or(UNKNOWN_BYTES);
        let total = match total {
            0 => (machine / 2).max(MEMORY_BYTES_MIN),
            total => total,
        };
        let cache = if cache == 0 { total / 4 } else { cache };
        let memtable = (total / 32).clamp(MEMTABLE_BYTES.0, MEMTABLE_BYTES.1);
        let clients = total.saturating_sub(cache + MEMTABLES * memtable).max(total / 4);
        // The kernel ends who comes too near to the limit, and its own pages count as well.
        let process = (total + total / 2).min(machine - machine / 8).max(total);
        Parts { total, cache, memtable, clients, process }
    }

    /// The size of a table file (ADR 68).
    pub fn table(&self) -> u64 {
        self.memtable.max(TABLE_BYTES_MIN)
    }

    /// The limits of shards. Records of ended transactions expire sooner once they take a sixteenth of the memory.
    pub fn shards(&self) -> isochrone_shard::Config {
        let usual = isochrone_shard::Config::default();
        let tombstones_crowded = usual.tombstones_crowded.min(bytes(self.total / 16 / TOMBSTONE_BYTES));
        isochrone_shard::Config { tombstones_crowded, ..usual }
    }

    /// The budget of a node inside of another program, whose other memory is not ours to judge.
    pub fn budget(&self) -> Arc<Budget> {
        Budget::new(bytes(self.clients), bytes(self.clients / 2))
    }

    /// The budget of a node that has its process for itself.
    pub fn budget_of_process(&self) -> Arc<Budget> {
        if self.process - self.total < 2 * KEPT_BYTES {
            ThisProcess::keep_no_freed_memory();
        }
        match ThisProcess::open() {
            Ok(process) => Budget::of_process(
                bytes(self.clients),
                bytes(self.clients / 2),
                Box::new(process),
                bytes(self.process),
            ),
            Err(error) => {
                tracing::warn!(%error, "what this process holds in memory cannot be read, only what is counted is bounded");
                self.budget()
            }
        }
    }
}

/// Returns freed memory to the operating system. The allocator keeps it for the thread that had it, while a commit moves its
/// bytes from thread to thread, long after its client was answered. So this trims whenever the process is above its limit, and
/// about 1, 2, 4 .. 32 seconds after large work. Never ends.
pub async fn trim_after_large_work(budget: Arc<Budget>) {
    const TICKS_A_SECOND: u32 = 16;
    const QUIET_TICKS_MAX: u32 = 32 * TICKS_A_SECOND;
    let mut quiet = QUIET_TICKS_MAX;
    loop {
        let ticks = if quiet < QUIET_TICKS_MAX { 1 } else { TICKS_A_SECOND / 2 };
        isochrone_env::os::tick(Duration::from_secs(1) * ticks / TICKS_A_SECOND).await;
        quiet = if budget.had_large_work() { 0 } else { quiet.saturating_add(1) };
        let due = quiet.is_power_of_two() && (TICKS_A_SECOND..=QUIET_TICKS_MAX).contains(&quiet);
        if due || budget.overrun().is_some() {
            let budget = budget.clone();
            drop(tokio::task::spawn_blocking(move || budget.trim()));
        }
    }
}

/// Gives back what work that is over has left behind: a memtable that hardly grows, and what the allocator keeps. Never ends.
pub(crate) async fn shrink_when_idle(node: Arc<Node>) {
    let mut before = 0;
    loop {
        tokio::time::sleep(IDLE_LOOK_EVERY).await;
        let now = node.engine.memtable_bytes();
        if is_idle(std::mem::replace(&mut before, now), now) {
            node.flush_soon();
        }
        let budget = node.env.memory.clone();
        drop(tokio::task::spawn_blocking(move || budget.trim()));
    }
}

/// Is a memtable that had these sizes at two looks to be flushed early? Leases are renewed on an idle node, too.
fn is_idle(before: u64, now: u64) -> bool {
    before >= IDLE_FLUSH_BYTES_MIN && (before..=before + before / 32).contains(&now)
}

fn bytes(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_fit_the_whole() {
        for machine in [256u64 << 20, 512 << 20, 2 << 30, 16 << 30, 1 << 40] {
            let p = Parts::new(0, 0, Some(machine));
            assert_eq!(p.total, machine / 2);
            assert!(p.cache + MEMTABLES * p.memtable + p.clients <= p.total, "{p:?}");
            assert!(p.clients >= p.total / 2 && p.total < p.process && p.process < machine, "{p:?}");
        }
    }

    #[test]
    fn a_small_node_keeps_fewer_records_of_ended_transactions() {
        let kept = |total| Parts::new(total, 0, None).shards().tombstones_crowded;
        assert_eq!([MEMORY_BYTES_MIN, 1 << 30].map(kept), [41_943, 200_000]);
    }

    #[test]
    fn only_a_large_memtable_that_hardly_grows_is_flushed_early() {
        let mb = 1 << 20;
        assert!(is_idle(8 * mb, 8 * mb) && is_idle(8 * mb, 8 * mb + 100_000));
        assert!(!is_idle(mb, mb) && !is_idle(8 * mb, 9 * mb) && !is_idle(8 * mb, 3 * mb));
    }

    #[test]
    fn what_is_said_counts() {
        let p = Parts::new(1 << 30, 100 << 20, Some(1 << 30));
        assert_eq!((p.total, p.cache, p.memtable), (1 << 30, 100 << 20, 32 << 20));
        assert_eq!(p.process, 1 << 30);
        assert_eq!(Parts::new(0, 0, Some(1 << 20)).total, MEMORY_BYTES_MIN);
        // A cache that takes everything leaves clients something all the same.
        assert_eq!(Parts::new(1 << 30, 1 << 30, None).clients, 256 << 20);
    }
}
