//! The store that a node offers to the query layer: [`Store`].
//!
//! Transactions, bulk writes and counters are made here, on the coordinator; what needs the node's shards and
//! log themselves is asked of [`NodeServices`], which the server implements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use isochrone_base::backpressure::DELAY_MAX;
use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp, TxnId, Value, bank};
use isochrone_kv::changes::{Window, WindowRequest};
use isochrone_kv::{
    Backfill, BoxFuture, ClockInfo, Error, Gateway, Isolation, KvStore, KvTxn, Lock, LockRow, NodeInfo,
    ReadAs, ReplicaInfo, RowWait, ShardInfo, Told, TxnInfo, TxnOptions, WalRow, counter_bytes, counter_value,
};

use crate::commit::{Request, commit_request};
use crate::coordinator::Coordinator;
use crate::retry::{Retriable, retry};
use crate::temporary::table_of_range;

/// Bytes of keys and values in one batch of a bulk write, about. Small, as pieces of large transactions are:
/// commits of others wait for one at most.
pub const BULK_BYTES_MAX: usize = 256 << 10;
/// Rows in one batch of a bulk write.
const BULK_ROWS_MAX: usize = 1_024;

/// What a node can do beside transactions. Errors as in [`Error`].
pub trait NodeServices: Send + Sync {
    /// See [`KvStore::clear_range`].
    fn clear_range<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<(), Error>>;
    /// See [`KvStore::split_at`].
    fn split_at<'a>(&'a self, keys: Vec<Key>) -> BoxFuture<'a, Result<(), Error>>;
    /// See [`KvStore::shards`].
    fn shards<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<Vec<ShardInfo>, Error>>;
    /// See [`KvStore::wal`].
    fn wal<'a>(&'a self, max: usize) -> BoxFuture<'a, Result<Vec<WalRow>, Error>>;
    /// See [`KvStore::transactions`].
    fn transactions<'a>(&'a self) -> BoxFuture<'a, Result<Vec<TxnInfo>, Error>>;
    /// See [`KvStore::locks`].
    fn locks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<LockRow>, Error>>;
    /// See [`KvStore::row_waits`].
    fn row_waits(&self, _txns: BTreeMap<TxnId, NodeId>) -> BoxFuture<'_, Vec<RowWait>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// See [`KvStore::node`].
    fn node(&self) -> NodeId;
    /// See [`KvStore::readable_here`].
    fn readable_here(&self, ranges: &[KeyRange]) -> Option<Timestamp> {
        let _ = ranges;
        None
    }
    /// See [`KvStore::bytes_here`].
    fn bytes_here(&self, _range: &KeyRange) -> Option<u64> {
        None
    }
    /// See [`KvStore::best_reader`].
    fn best_reader(&self, _who: &ReadAs, _key: &[u8]) -> NodeId {
        self.node()
    }
    /// See [`KvStore::cuts`].
    fn cuts(&self, _range: &KeyRange, _count: usize) -> Vec<Key> {
        Vec::new()
    }
    /// See [`KvStore::schema_lease`].
    fn schema_lease(&self) -> Timestamp;
    /// See [`KvStore::replicas`].
    fn replicas<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ReplicaInfo>, Error>>;
    /// See [`KvStore::nodes`].
    fn nodes<'a>(&'a self) -> BoxFuture<'a, Result<Vec<NodeInfo>, Error>>;
    /// See [`KvStore::lease_epoch`].
    fn lease_epoch(&self) -> u64 {
        0
    }
    /// See [`KvStore::clocks`].
    fn clocks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ClockInfo>, Error>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
    /// See [`KvStore::out_of_service`].
    fn out_of_service(&self) -> Option<String> {
        None
    }
    /// See [`KvStore::stalled_shards`].
    fn stalled_shards(&self) -> Option<String> {
        None
    }
    /// See [`KvStore::placement`].
    fn placement(&self) -> Option<&dyn isochrone_kv::placement::Placement> {
        None
    }
    /// See [`KvStore::sequences`].
    fn sequences(&self) -> Option<&dyn isochrone_kv::sequence::Sequences> {
        None
    }
    /// See [`KvStore::transfer_leader`].
    fn transfer_leader<'a>(&'a self, shard: ShardId, to: NodeId) -> BoxFuture<'a, Result<(), Error>>;
    /// See [`KvStore::tell_gateways`].
    fn tell_gateways<'a>(&'a self, message: Bytes, wait_max: Duration) -> BoxFuture<'a, Result<Told, Error>>;
    /// See [`KvStore::gateways`].
    fn gateways(&self) -> BoxFuture<'_, Result<Vec<NodeId>, Error>>;
    /// See [`KvStore::update_clock`]. The default is for nodes that share one clock.
    fn update_clock(&self, _theirs: Timestamp) -> Result<(), Error> {
        Ok(())
    }
    /// See [`KvStore::ask_gateway`].
    fn ask_gateway(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>>;
    /// See [`KvStore::ask_in_bulk`].
    fn ask_in_bulk(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.ask_gateway(node, message, wait_max)
    }
    /// See [`KvStore::set_gateway`].
    fn set_gateway(&self, handler: Arc<dyn Gateway>);
}

/// Implements [`KvStore`] on the shards of the cluster.
pub struct Store {
    coordinator: Arc<Coordinator>,
    services: Arc<dyn NodeServices>,
}

impl Store {
    /// From the node's coordinator and its services.
    pub fn new(coordinator: Arc<Coordinator>, services: Arc<dyn NodeServices>) -> Store {
        Store { coordinator, services }
    }

    /// The coordinator below.
    pub fn coordinator(&self) -> &Arc<Coordinator> {
        &self.coordinator
    }

    async fn write_all(&self, rows: Vec<(Key, Value)>, backfill: Option<Backfill>) -> Result<(), Error> {
        let coordinator = &self.coordinator;
        let rows = coordinator.temporary.write(rows).await?;
        let (mut left, mut under_way) = (batches(coordinator, rows).into_iter(), FuturesUnordered::new());
        let mut result = Ok(());
        loop {
            // A backfill must end within its lease, although each round may be delayed (TH10).
            let after_two_rounds = coordinator.clock.last().plus_micros(2 * DELAY_MAX.as_micros() as u64);
            let is_urgent = backfill.is_some_and(|backfill| backfill.max_ts < after_two_rounds);
            while coordinator.window.has_room(under_way.len(), is_urgent)
                && let Some(batch) = left.next()
            {
                under_way.push(coordinator.in_task(write_batch(coordinator.clone(), batch, backfill)));
            }
            let Some(answer) = under_way.next().await else { return result };
            result = result.and(answer);
        }
    }
}

/// One batch, which lies in one shard unless that is split meanwhile. A new attempt starts only when the
/// last one is known to be aborted: a copy of it that arrives late would otherwise write over what came
/// after.
async fn write_batch(
    coordinator: Arc<Coordinator>,
    rows: Vec<(Key, Value)>,
    backfill: Option<Backfill>,
) -> Result<(), Error> {
    let (coordinator, mut left, mut attempt) = (&coordinator, vec![rows], 0);
    let is_in_time = || backfill.is_none_or(|backfill| coordinator.clock.last() < backfill.max_ts);
    while let Some(rows) = left.pop() {
        let request = Request::bulk(coordinator.new_txn_id(), rows.iter().cloned(), backfill);
        match coordinator.window.timed(&coordinator.clock, commit_request(coordinator.clone(), request)).await
        {
            Err(e) if e.retriable() && attempt + 1 < coordinator.config.own_attempts_max && is_in_time() => {
                coordinator.backoff.wait(attempt).await;
                attempt += 1;
                left.extend(batches(coordinator, rows));
            }
            other => other.map(drop)?,
        }
    }
    Ok(())
}

/// Sorts rows (of equal keys the last one stays) and cuts them by shard and size.
fn batches(coordinator: &Coordinator, mut rows: Vec<(Key, Value)>) -> Vec<Vec<(Key, Value)>> {
    // Stable, so that the last of several equal keys comes last.
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    let mut out: Vec<Vec<(Key, Value)>> = Vec::new();
    let mut shard: Option<KeyRange> = None;
    let mut bytes = 0;
    for (key, value) in rows {
        if let Some(last) = out.last_mut().and_then(|b| b.last_mut())
            && last.0 == key
        {
            last.1 = value;
            continue;
        }
        let same_shard = shard.as_ref().is_some_and(|s| s.contains(&key));
        if !same_shard {
            shard = Some(coordinator.client.route_key(&key));
        }
        let more = key.len() + value.len();
        match out.last_mut() {
            Some(batch) if same_shard && bytes + more <= BULK_BYTES_MAX && batch.len() < BULK_ROWS_MAX => {
                bytes += more;
                batch.push((key, value));
            }
            _ => {
                bytes = more;
                out.push(vec![(key, value)]);
            }
        }
    }
    out
}

impl KvStore for Store {
    fn begin(&self, options: TxnOptions) -> Box<dyn KvTxn> {
        self.coordinator.begin(options)
    }

    fn now(&self) -> Timestamp {
        self.coordinator.clock.now()
    }

    fn update_clock(&self, theirs: Timestamp) -> Result<(), Error> {
        self.services.update_clock(theirs)
    }

    fn has_log(&self) -> bool {
        self.has_version(isochrone_base::version::GLOBAL_LOG)
    }

    fn changes(&self, request: WindowRequest) -> BoxFuture<'_, Result<Window, Error>> {
        Box::pin(self.coordinator.window(request))
    }

    fn has_version(&self, since: u32) -> bool {
        self.coordinator.config.version.has(since)
    }

    fn begin_reader(&self, who: ReadAs) -> Box<dyn KvTxn> {
        self.coordinator.begin_reader(who)
    }

    fn best_reader(&self, who: &ReadAs, key: &[u8]) -> (NodeId, KeyRange) {
        (self.services.best_reader(who, key), self.coordinator.client.route_key(key))
    }

    fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        self.services.cuts(range, count)
    }

    fn readable_here(&self, ranges: &[KeyRange]) -> Option<Timestamp> {
        self.services.readable_here(ranges)
    }

    fn bulk_write<'a>(&'a self, rows: Vec<(Key, Value)>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.write_all(rows, None))
    }

    fn backfill(&self, rows: Vec<(Key, Value)>, backfill: Backfill) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.write_all(rows, (!bank::has("backfill-overwrites")).then_some(backfill)))
    }

    fn clear_range<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<(), Error>> {
        match table_of_range(&range) {
            Some(id) => Box::pin(async move { self.coordinator.temporary.clear(id, &range).await }),
            None => self.services.clear_range(range),
        }
    }

    fn new_temporary_table(&self) -> isochrone_kv::TemporaryRows {
        self.coordinator.temporary.create(&self.coordinator.config, self.now())
    }

    fn add_counter<'a>(&'a self, key: Key, n: u64) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let options = TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() };
            let attempts_max = self.coordinator.config.own_attempts_max;
            // An attempt whose outcome is unknown may have taken its numbers: a new one takes others, none
            // comes twice.
            for _ in 0..attempts_max {
                let added = retry(self, &self.coordinator.backoff, &options, attempts_max, |mut txn| {
                    let key = &key;
                    async move {
                        let before = counter_value(txn.get(key, Lock::Exclusive).await?.as_ref())?;
                        let exhausted = || Error::TooLarge("counter is exhausted".to_string());
                        let after = before.checked_add(n).ok_or_else(exhausted)?;
                        txn.put(key.clone(), Some(counter_bytes(after)))?;
                        txn.commit().await?;
                        Ok(before)
                    }
                });
                match added.await {
                    Err(Error::Unknown(_)) => {}
                    other => return other,
                }
            }
            Err(Error::Unavailable("counter cannot be written".to_string()))
        })
    }

    fn split_at<'a>(&'a self, mut keys: Vec<Key>) -> BoxFuture<'a, Result<(), Error>> {
        keys.retain(|key| isochrone_base::keyspace::temporary_table_of(key).is_none()); // TR2
        self.services.split_at(keys)
    }

    fn shards<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<Vec<ShardInfo>, Error>> {
        self.services.shards(range)
    }

    fn bytes_here(&self, range: &KeyRange) -> Option<u64> {
        self.services.bytes_here(range)
    }

    fn wal<'a>(&'a self, max: usize) -> BoxFuture<'a, Result<Vec<WalRow>, Error>> {
        self.services.wal(max)
    }

    fn transactions<'a>(&'a self) -> BoxFuture<'a, Result<Vec<TxnInfo>, Error>> {
        self.services.transactions()
    }

    fn locks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<LockRow>, Error>> {
        self.services.locks()
    }

    fn row_waits(&self, txns: BTreeMap<TxnId, NodeId>) -> BoxFuture<'_, Vec<RowWait>> {
        self.services.row_waits(txns)
    }

    fn node(&self) -> NodeId {
        self.services.node()
    }

    fn schema_lease(&self) -> Timestamp {
        self.services.schema_lease()
    }

    fn replicas<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ReplicaInfo>, Error>> {
        self.services.replicas()
    }

    fn nodes<'a>(&'a self) -> BoxFuture<'a, Result<Vec<NodeInfo>, Error>> {
        self.services.nodes()
    }

    fn lease_epoch(&self) -> u64 {
        self.services.lease_epoch()
    }

    fn clocks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ClockInfo>, Error>> {
        self.services.clocks()
    }

    fn out_of_service(&self) -> Option<String> {
        self.services.out_of_service()
    }

    fn stalled_shards(&self) -> Option<String> {
        self.services.stalled_shards()
    }

    fn time_may_be_behind(&self) -> bool {
        self.coordinator.clock.behind_max_us() > 0
    }

    fn temp_space(&self) -> Option<&Arc<isochrone_kv::TempSpace>> {
        self.coordinator.config.temp.as_ref()
    }

    fn placement(&self) -> Option<&dyn isochrone_kv::placement::Placement> {
        self.services.placement()
    }

    fn place(&self, key: &[u8]) -> Option<BoxFuture<'static, Result<(), Error>>> {
        self.coordinator.place(std::iter::once(key))
    }

    fn sequences(&self) -> Option<&dyn isochrone_kv::sequence::Sequences> {
        self.services.sequences()
    }

    fn transfer_leader<'a>(&'a self, shard: ShardId, to: NodeId) -> BoxFuture<'a, Result<(), Error>> {
        self.services.transfer_leader(shard, to)
    }

    fn tell_gateways<'a>(&'a self, message: Bytes, wait_max: Duration) -> BoxFuture<'a, Result<Told, Error>> {
        self.services.tell_gateways(message, wait_max)
    }

    fn gateways(&self) -> BoxFuture<'_, Result<Vec<NodeId>, Error>> {
        self.services.gateways()
    }

    fn ask_gateway(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.services.ask_gateway(node, message, wait_max)
    }

    fn ask_in_bulk(
        &self,
        node: NodeId,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.services.ask_in_bulk(node, message, wait_max)
    }

    fn set_gateway(&self, handler: Arc<dyn Gateway>) {
        let _only_the_first = self.coordinator.gateway.set(handler.clone());
        self.services.set_gateway(handler);
    }
}
