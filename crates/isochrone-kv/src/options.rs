//! How a transaction is begun: its isolation level, snapshot and limits.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use isochrone_base::Timestamp;

/// Isolation levels. READ UNCOMMITTED is READ COMMITTED.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Isolation {
    /// A new snapshot for every statement.
    ReadCommitted,
    /// Snapshot isolation: one snapshot, first committer wins.
    RepeatableRead,
    /// Everything read is validated at commit. The default.
    #[default]
    Serializable,
}

/// What a transaction may put off, once it has made many requests to other nodes for single rows (ADR 107).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Deferral {
    /// Nothing.
    #[default]
    Nothing,
    /// At READ COMMITTED, statements may share a snapshot for a short time, until a lock is requested.
    Snapshots,
    /// Writers' locks may also be requested late, in batches. At READ COMMITTED any operation may then fail with a
    /// conflict, after which the caller must undo all that ran since it allowed this, and run it again.
    Locks,
}

/// Which state of the database a transaction reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Snapshot {
    /// The state now; what was acknowledged anywhere before the transaction began is in it (R5).
    #[default]
    Now,
    /// The state at this timestamp, which is not in the future: one fixed timestamp, no uncertainty window,
    /// no writes, no locks (R8). Any replica may answer (R6).
    At(Timestamp),
    /// The state at a timestamp that nothing can be acknowledged below any more when the first read runs: it
    /// has all that [`Snapshot::Now`] has, the first read waits for it, and no read moves it. No writes, no
    /// locks. (READ ONLY DEFERRABLE.)
    Settled,
}

/// How long external consistency made a transaction wait for the clock (R24). Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct ClockWaits(Arc<WaitedUs>);

#[derive(Debug, Default)]
struct WaitedUs {
    reads: AtomicU64,
    commit: AtomicU64,
}

impl ClockWaits {
    /// Adds the time that a read waited.
    pub fn add_read(&self, us: u64) {
        self.0.reads.fetch_add(us, Ordering::Relaxed);
    }

    /// Adds the time that COMMIT waited.
    pub fn add_commit(&self, us: u64) {
        self.0.commit.fetch_add(us, Ordering::Relaxed);
    }

    /// Microseconds that answers to reads were held back.
    pub fn reads_us(&self) -> u64 {
        self.0.reads.load(Ordering::Relaxed)
    }

    /// Microseconds that the answer to COMMIT was held back.
    pub fn commit_us(&self) -> u64 {
        self.0.commit.load(Ordering::Relaxed)
    }
}

/// Set when a transaction is certainly committed, and at which timestamp; its answer may still wait for the
/// clock (R23, R24).
pub type Committed = Arc<OnceLock<Timestamp>>;

/// Longest wait of a SQL statement for one lock where `lock_timeout` says nothing. Deadlocks end before; what
/// is left waits for somebody who works or is idle (in PostgreSQL without bound).
pub const LOCK_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// How a transaction is begun.
#[derive(Clone, Debug)]
pub struct TxnOptions {
    /// The level.
    pub isolation: Isolation,
    /// Refuses writes and locks.
    pub read_only: bool,
    /// Longest wait for one lock.
    pub lock_wait_max: Duration,
    /// The commit timestamp may not pass this (validity of the schema versions used).
    pub max_ts: Timestamp,
    /// What it reads.
    pub snapshot: Snapshot,
    /// R24: strictly serializable among the transactions that ask for it. Without effect on [`Snapshot::At`].
    pub external: Option<ClockWaits>,
    /// Receives the commit timestamp, if the transaction writes.
    pub committed: Committed,
    /// Where others see how much memory the transaction holds.
    pub memory: Option<Arc<AtomicUsize>>,
    /// A client hears of its conflicts. At SERIALIZABLE it then waits for others with which it would probably
    /// conflict.
    pub interactive: bool,
    /// Its caller runs it again after a conflict, unless it is `interactive`.
    pub is_repeatable: bool,
}

impl TxnOptions {
    /// Does the transaction refuse writes and locks?
    pub fn refuses_writes(&self) -> bool {
        self.read_only || self.snapshot != Snapshot::Now
    }
}

impl Default for TxnOptions {
    fn default() -> TxnOptions {
        TxnOptions {
            isolation: Isolation::default(),
            read_only: false,
            lock_wait_max: Duration::from_secs(50),
            max_ts: Timestamp::MAX,
            snapshot: Snapshot::Now,
            external: None,
            committed: Committed::default(),
            memory: None,
            interactive: false,
            is_repeatable: true,
        }
    }
}
