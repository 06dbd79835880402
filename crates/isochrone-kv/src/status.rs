//! The state of the cluster, as the system views show it.

use std::time::Duration;

use isochrone_base::{Key, KeyRange, NodeId, ShardId, Timestamp, TxnId};

use crate::LockMode;

/// One range of a shard, for `SHOW SHARDS` and `isochrone.shards`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardInfo {
    /// The shard.
    pub shard: ShardId,
    /// The keys of this range.
    pub range: KeyRange,
    /// The node that leads it, if known.
    pub leader: Option<NodeId>,
    /// The nodes that have a replica.
    pub replicas: Vec<NodeId>,
    /// First index still in its log.
    pub first_index: u64,
    /// Last index in its log.
    pub last_index: u64,
    /// About how many bytes its rows take, of those that were asked for. `None`: they are a part of a range at
    /// another node, which tells only the whole.
    pub bytes: Option<u64>,
}

/// One record of the node log, for `isochrone.wal`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WalRow {
    /// The node.
    pub node: NodeId,
    /// The shard whose log it belongs to.
    pub shard: ShardId,
    /// Index in that log.
    pub log_index: u64,
    /// Raft term.
    pub term: u64,
    /// Segment file.
    pub file: String,
    /// Offset in the file.
    pub offset: u64,
    /// `commit1`, `prepare`, `commit`, `abort`, `split`, `conf_change`, `truncate`, `snapshot`, `lease`,
    /// `noop`, ...
    pub kind: &'static str,
    /// The transaction, where the kind has one.
    pub txn: Option<TxnId>,
    /// The commit timestamp, where it is known from this record.
    pub commit_ts: Option<Timestamp>,
    /// How many keys it writes.
    pub keys: u32,
    /// Bytes in the log.
    pub bytes: u64,
}

/// A transaction that has records or locks somewhere in the cluster, for `isochrone.transactions`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnInfo {
    /// Its id.
    pub txn: TxnId,
    /// `active`, `prepared`, `committed`, `aborted`.
    pub state: &'static str,
    /// How many pieces.
    pub pieces: u32,
    /// The shard of the anchor, where known.
    pub anchor: Option<ShardId>,
    /// Its candidate timestamp, while a record still has it: neither a lock nor a tombstone says when it
    /// began.
    pub started: Option<Timestamp>,
}

/// A row lock in the memory of a leaseholder, held or waited for, for `isochrone.locks`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockRow {
    /// The leaseholder.
    pub node: NodeId,
    /// The shard of the key, where known.
    pub shard: Option<ShardId>,
    /// The key.
    pub key: Key,
    /// Who holds it, or waits.
    pub txn: TxnId,
    /// The node that coordinates the transaction.
    pub gateway: NodeId,
    /// The mode that is held or requested.
    pub mode: LockMode,
    /// Since when it is waited for; `None`: it is held.
    pub waiting_since: Option<Timestamp>,
}

/// A replica of a shard, for `isochrone.replicas`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaInfo {
    /// The shard.
    pub shard: ShardId,
    /// The node that has the replica.
    pub node: NodeId,
    /// `leader`, `follower`, `learner`.
    pub role: &'static str,
    /// Applied up to this index.
    pub applied: u64,
    /// Entries that the leader has and this replica has not applied, as far as is known.
    pub lag: u64,
    /// Last index in the replica's log.
    pub last_index: u64,
}

/// A node of the cluster, for `isochrone.nodes`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeInfo {
    /// Its id.
    pub node: NodeId,
    /// Where other nodes reach it; empty where there are none.
    pub address: String,
    /// Where SQL clients reach it; empty if it did not say.
    pub sql_address: String,
    /// Its liveness record has not expired.
    pub live: bool,
    /// The epoch of its liveness record: raised whenever it was given up as dead.
    pub epoch: u64,
    /// When its liveness record expires; `None`: never.
    pub expires: Option<Timestamp>,
    /// The lease before this one has not ended: what an earlier process of the node sent off may still be
    /// done.
    pub lease_before: bool,
    /// Shards it leads.
    pub leaders: u32,
    /// Replicas it has.
    pub replicas: u32,
    /// It gives its leaderships away, to be stopped.
    pub draining: bool,
    /// For how long it has run; `None`: it does not answer.
    pub uptime: Option<Duration>,
}

/// A node's clock, and how far it is from another one's, for `isochrone.clocks`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockInfo {
    /// The node that says so.
    pub node: NodeId,
    /// Where its error bound comes from: `fixed`, `ntp`, `clockbound`.
    pub source: String,
    /// Its error bound now, in microseconds either way.
    pub error_us: u64,
    /// The other node; `None`: it has measured nobody lately.
    pub peer: Option<NodeId>,
    /// How far its wall clock is ahead of that node's, in microseconds.
    pub offset_us: Option<i64>,
    /// How far that measurement can be off, either way.
    pub offset_error_us: Option<u64>,
    /// It serves.
    pub in_service: bool,
    /// Why not, or what is wrong with its source.
    pub reason: Option<String>,
}

/// A transaction's wait for a row lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowWait {
    /// Who waits.
    pub txn: TxnId,
    /// The row.
    pub key: Key,
    /// Differs between two waits for one row.
    pub ticket: u64,
    /// The holders whose modes conflict, then the earlier waiters whose modes do.
    pub blockers: Vec<TxnId>,
}
