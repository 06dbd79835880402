//! A shard's intervals and timeouts. They affect speed and cleanup; safety depends on none of them.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::LogIndex;
use isochrone_base::ids::INIT_INDEX;
use isochrone_base::memory::Budget;
use isochrone_storage::mvcc::DeadSpanLimits;

/// Settings of a node's shards.
#[derive(Clone, Debug)]
pub struct Config {
    /// How far ahead of the clock the read limit of a lease is set. Default 300 ms (R1: at most that).
    pub lease_ahead: Duration,
    /// A prepare older than this is suspected (R18). Default 1 s.
    pub recover_after: Duration,
    /// A transaction counts as alive for so long after its coordinator was heard from (R26). Default 2 s: some heartbeats
    /// may be lost.
    pub alive_for: Duration,
    /// Longest wait of a prepare for a foreign one on its keys before it refuses (R11.4). Default 250 ms.
    pub prepare_wait_max: Duration,
    /// Longest wait of a read, or a one-step commit, for a prepare in its way. Default 30 s.
    pub read_wait_max: Duration,
    /// Longest wait for this node to serve a shard (start, change of leadership, split). Default 5 s.
    pub serve_wait_max: Duration,
    /// How far behind the clock the floor follows (R20). Default 60 s.
    pub floor_lag: Duration,
    /// How far behind the clock the closed timestamp follows. Default 700 ms: with the way to other nodes, what they know is
    /// at most a second old.
    pub closed_lag: Duration,
    /// How long after the last write, or the last read at a replica, timestamps of a shard with several replicas are
    /// closed as time goes on, at about one entry a second. Default 10 s.
    pub closed_keep: Duration,
    /// An idle shard's closed timestamp is written when it would rise by at least this. Default 1 s.
    pub close_step: Duration,
    /// Followers get leases on an index that they have read for this long without a write (GR4). Default 1 s.
    pub read_lease_after: Duration,
    /// They must also have sent so many reads in that time. Default 16.
    pub read_lease_reads: u32,
    /// Tombstones of all replicas on a node above which the floors of the shards that it leads follow at
    /// `floor_lag_crowded`. Default 200,000 (about 20 MB).
    pub tombstones_crowded: usize,
    /// See `tombstones_crowded`. Default 5 s.
    pub floor_lag_crowded: Duration,
    /// The right half of a split begins its log behind this index. Default [`INIT_INDEX`]; 0 only under a log layer
    /// that cannot begin anywhere but at the first index.
    pub born_at: LogIndex,
    /// Rows from which a staged piece leaves memory even if it is short (R31). Default 64.
    pub body_rows_min: usize,
    /// Parts of 64 KiB that one log entry carries of a staged piece (R31). Default 16: other commits wait for that much.
    pub entry_parts: usize,
    /// Unversioned rows are compared in spans of about so many bytes, and a span that differs is sent whole.
    /// Default 1 MiB.
    pub snapshot_span_bytes: usize,
    /// Bytes of unversioned rows after which a snapshot leaves the others to the next one. Default 256 MiB.
    pub snapshot_bytes_max: u64,
    /// Bounds of each replica's cache of deleted ranges.
    pub dead_spans: DeadSpanLimits,
    /// Tells this process from the node's earlier and later ones, so it is drawn at random (GR6). Safety does
    /// depend on this one.
    pub incarnation: u64,
    /// Pays for large values that clients read. Default: no limit.
    pub memory: Arc<Budget>,
    /// What the shards share; [`crate::Shards::open`] makes a new one.
    pub activity: Arc<crate::Activity>,
    /// Counts what the indexes of changed keys hold, over all shards.
    pub change_index_bytes: Arc<std::sync::atomic::AtomicUsize>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            lease_ahead: Duration::from_millis(300),
            recover_after: Duration::from_secs(1),
            alive_for: Duration::from_secs(2),
            prepare_wait_max: Duration::from_millis(250),
            read_wait_max: Duration::from_secs(30),
            serve_wait_max: Duration::from_secs(5),
            floor_lag: Duration::from_secs(60),
            closed_lag: Duration::from_millis(700),
            closed_keep: Duration::from_secs(10),
            close_step: Duration::from_secs(1),
            read_lease_after: Duration::from_secs(1),
            read_lease_reads: 16,
            tombstones_crowded: 200_000,
            floor_lag_crowded: Duration::from_secs(5),
            born_at: INIT_INDEX,
            body_rows_min: 64,
            entry_parts: 16,
            snapshot_span_bytes: 1 << 20,
            snapshot_bytes_max: 256 << 20,
            dead_spans: DeadSpanLimits::default(),
            incarnation: 0,
            memory: Budget::unlimited(),
            activity: Arc::default(),
            change_index_bytes: Arc::default(),
        }
    }
}

/// A duration in microseconds.
pub(crate) fn us(d: Duration) -> u64 {
    u64::try_from(d.as_micros()).unwrap_or(u64::MAX)
}
