//! The interface of a node's store, and the callbacks by which it reaches the query layer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp, TxnId, Value};
use isochrone_placement::{Policy, Settings};

use crate::changes::{Window, WindowRequest};
use crate::{
    BoxFuture, ClockInfo, Error, KvTxn, LockRow, NodeInfo, ReadAs, ReplicaInfo, RowWait, ShardInfo,
    TempSpace, TxnInfo, TxnOptions, WalRow,
};

/// The timestamps of a [`KvStore::backfill`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backfill {
    /// Its rows were made from what was read at or above this.
    pub since: Timestamp,
    /// As [`TxnOptions::max_ts`].
    pub max_ts: Timestamp,
}

/// What every gateway that was told answered.
pub type Told = Vec<(NodeId, Result<Bytes, String>)>;

/// The query layer of a node, as other nodes call it.
pub trait Gateway: Send + Sync {
    /// A message of another gateway ([`KvStore::tell_gateways`]), and the answer to it. May come more than
    /// once. Waits a second or two at most. `Err`: it could not be done, in words for the log of the other
    /// side.
    fn told(&self, from: NodeId, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
    /// The schema lease was lost: another node has waited for its end, and may have changed the catalog
    /// since. Called before [`KvStore::schema_lease`] answers with a new one. Quick: the catalog is read
    /// again later.
    fn lease_lost(&self);
    /// [`KvStore::schema_lease`] has a later end now, or the node is out of service.
    fn lease_changed(&self);
    /// Does it have a schema lease, and the catalog and the zones that go with it?
    fn is_settled(&self) -> bool;
    /// Says so if the schema lease has ended, and reads of the past are served all the same.
    fn describe_cut_off(&self) -> Option<String> {
        None
    }
    /// Names the nodes that are much slower than their peers. Others should not depend on them meanwhile.
    fn set_slow_nodes(&self, _nodes: Vec<NodeId>) {}
    /// The bytes of the first column in a key of an index, if the catalog says.
    fn first_column_bytes(&self, _key: &[u8]) -> Option<usize> {
        None
    }
    /// For each key, whether its zone forbids some of the nodes that may store the others. The empty key stands
    /// for any zone. The answer is empty if no zone is pinned.
    fn confined_keys(&self, _keys: &[&[u8]]) -> Vec<bool> {
        Vec::new()
    }
    /// The policy of these settings under the catalog. `is_exact`: it accounts for all that was committed
    /// before the call, although this gateway may not have been told yet.
    fn policy(&self, settings: Settings, is_exact: bool) -> BoxFuture<'static, Result<Policy, String>>;
    /// What a write of these keys must wait for, if anything: that the pinned ones are in their place (ZR1).
    fn place(&self, keys: &mut dyn Iterator<Item = &[u8]>) -> Option<BoxFuture<'static, Result<(), Error>>>;
}

/// The services of the layers below, as one node sees them.
///
/// The schema lease is what lets a gateway use the catalog it remembers. Three promises hold it together:
/// nothing is committed above its end ([`TxnOptions::max_ts`]); a node that changes the catalog tells every
/// other holder of a lease, or waits until that lease has ended *and* sees to it that it cannot be prolonged;
/// and a node whose lease was ended in that way hears [`Gateway::lease_lost`] before it gets another one.
pub trait KvStore: Send + Sync {
    /// Begins a transaction; its snapshot is now, above everything this node has acknowledged (R25).
    fn begin(&self, options: TxnOptions) -> Box<dyn KvTxn>;
    /// Begins a reader for another transaction, which may be at another node ([`KvTxn::lend_snapshot`]). It
    /// does not see the writes of that one, and fails where the snapshot would have to move.
    fn begin_reader(&self, who: ReadAs) -> Box<dyn KvTxn>;
    /// The node that should read a key at this snapshot, and the range of its shard around it. It is a hint.
    fn best_reader(&self, who: &ReadAs, key: &[u8]) -> (NodeId, KeyRange);
    /// At most `count` ascending keys that cut the beginning of a range into parts of about 512 KiB. It reads
    /// no row, and gives none without a replica at this node.
    fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key>;
    /// The clock.
    fn now(&self) -> Timestamp;
    /// Up to which timestamp this node can answer reads of these ranges by itself, without waiting (R6): the
    /// lowest resolved timestamp of its replicas. `None`: it does not have all of them.
    fn readable_here(&self, ranges: &[KeyRange]) -> Option<Timestamp>;
    /// This node.
    fn node(&self) -> NodeId;
    /// May the formats be written that this cluster version introduced (V1 of `isochrone_base::version`)?
    fn has_version(&self, since: u32) -> bool;
    /// Is there a global log? Not before the upgrade to it is finished.
    fn has_log(&self) -> bool;
    /// A window of the global log.
    fn changes(&self, request: WindowRequest) -> BoxFuture<'_, Result<Window, Error>>;
    /// Until when this node may use its cached catalog; [`Timestamp::MAX`] in a cluster of one. Cheap: an
    /// atomic load.
    fn schema_lease(&self) -> Timestamp;
    /// The epoch of the lease, as the node's record has it; 0 in a cluster of one. A new epoch is told before
    /// its lease, and after [`Gateway::lease_lost`].
    fn lease_epoch(&self) -> u64;
    /// Writes rows outside any transaction: for tables nobody can see yet (bulk loads, index backfill of a
    /// new id). Durable when it returns; atomic per shard only; may be repeated.
    fn bulk_write<'a>(&'a self, rows: Vec<(Key, Value)>) -> BoxFuture<'a, Result<(), Error>>;
    /// As [`KvStore::bulk_write`], beside other writers: a key that was written or deleted since is left as
    /// it is (R33). Needs [`isochrone_base::version::BACKFILL`]. [`Error::SnapshotTooOld`] when such a
    /// deletion may have been collected.
    fn backfill(&self, rows: Vec<(Key, Value)>, backfill: Backfill) -> BoxFuture<'_, Result<(), Error>>;
    /// Removes all rows of a range that nobody can see any more (dropped tables), in bounded steps.
    fn clear_range<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<(), Error>>;
    /// Adds `n` to a counter in a transaction of its own and returns its value before: sequences, ids. Never
    /// repeats.
    fn add_counter<'a>(&'a self, key: Key, n: u64) -> BoxFuture<'a, Result<u64, Error>>;
    /// Cuts shards so that each key starts one. Harmless where one starts already.
    fn split_at<'a>(&'a self, keys: Vec<Key>) -> BoxFuture<'a, Result<(), Error>>;
    /// The shards that overlap a range, in key order.
    fn shards<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<Vec<ShardInfo>, Error>>;
    /// The storage engine's estimate for a range, if this node has a replica of all of it. It asks nobody.
    fn bytes_here(&self, range: &KeyRange) -> Option<u64>;
    /// The records of this node's log, at most `max` (the newest), in log order.
    fn wal<'a>(&'a self, max: usize) -> BoxFuture<'a, Result<Vec<WalRow>, Error>>;
    /// The transactions with records or locks anywhere in the cluster, as far as its nodes answer.
    fn transactions<'a>(&'a self) -> BoxFuture<'a, Result<Vec<TxnInfo>, Error>>;
    /// The row locks held and waited for anywhere in the cluster, as far as its nodes answer.
    fn locks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<LockRow>, Error>>;
    /// What these transactions, each given with its gateway, wait for, as far as nodes answer.
    fn row_waits(&self, txns: BTreeMap<TxnId, NodeId>) -> BoxFuture<'_, Vec<RowWait>>;
    /// The replicas of all shards; every node is asked.
    fn replicas<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ReplicaInfo>, Error>>;
    /// The nodes of the cluster.
    fn nodes<'a>(&'a self) -> BoxFuture<'a, Result<Vec<NodeInfo>, Error>>;
    /// The clocks of the cluster's nodes, as far as they answer.
    fn clocks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ClockInfo>, Error>>;
    /// Why this node must not serve, if so: its clock is out of bounds. An atomic load while all is well.
    fn out_of_service(&self) -> Option<String>;
    /// Why some shards can elect no leader, and what to do, if that is known.
    fn stalled_shards(&self) -> Option<String>;
    /// May this node's time be behind the others' (H8)? It ends with the next comparison of clocks: within a
    /// second, or in [`KvStore::out_of_service`].
    fn time_may_be_behind(&self) -> bool;
    /// A new table id whose rows stay at this node, without a log. They have no versions and no locks, so only one
    /// transaction at a time may write them.
    fn new_temporary_table(&self) -> TemporaryRows;
    /// Where queries keep rows that do not fit in memory. `None`: nowhere.
    fn temp_space(&self) -> Option<&Arc<TempSpace>>;
    /// Where shards are, and where they shall be. `None`: this store has no nodes.
    fn placement(&self) -> Option<&dyn crate::placement::Placement>;
    /// See [`Gateway::place`]. Transactions and bulk writes do this by themselves; writers of sequences must.
    fn place(&self, key: &[u8]) -> Option<BoxFuture<'static, Result<(), Error>>>;
    /// The sequences of unversioned rows. `None`: this store has no log.
    fn sequences(&self) -> Option<&dyn crate::sequence::Sequences>;
    /// Makes another replica the leader of a shard; returns when it is.
    fn transfer_leader<'a>(&'a self, shard: ShardId, to: NodeId) -> BoxFuture<'a, Result<(), Error>>;
    /// Delivers a message to every *other* node that holds a schema lease at some moment after this call
    /// began, and returns their answers ([`Gateway::told`]). A node that cannot be reached has its lease
    /// waited out and revoked first, after which it is not in the list: it reads the catalog again before it
    /// serves. `Err`: neither was possible within `wait_max`, and some may have heard it.
    fn tell_gateways<'a>(&'a self, message: Bytes, wait_max: Duration) -> BoxFuture<'a, Result<Told, Error>>;
    /// The other nodes whose schema lease runs, in order.
    fn gateways(&self) -> BoxFuture<'_, Result<Vec<NodeId>, Error>>;
    /// Delivers a message to one other node ([`Gateway::told`]), in one attempt. `Err`: there is no answer
    /// within `wait_max`, or a refusal; the node may have heard it all the same.
    fn ask_gateway(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>>;
    /// The same on a stream of its own, for messages or answers so large that they would hold up others.
    fn ask_in_bulk(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>>;
    /// Sets the handler for `tell_gateways` of other nodes. Call it once, before anything is served.
    fn set_gateway(&self, handler: Arc<dyn Gateway>);
    /// Moves the clock up to that of another gateway. `Err`: that one is too far ahead.
    fn update_clock(&self, theirs: Timestamp) -> Result<(), Error>;
}

/// The rows of a temporary table. They are removed with the last copy of this.
#[derive(Clone, Debug)]
pub struct TemporaryRows {
    /// In [`isochrone_base::keyspace::TEMPORARY_TABLES`].
    pub table_id: u32,
    /// What removes them when it is dropped.
    pub owner: Arc<dyn std::fmt::Debug + Send + Sync>,
}
