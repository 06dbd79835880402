//! The first sessions of a node arrive together, while its catalog is being read.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp, Value};
use isochrone_kv::{
    Error as KvError, Gateway, KvStore, KvTxn, Lock, LockRow, NodeInfo, Page, ReplicaInfo, Savepoint,
    ScanOptions, ShardInfo, Told, TxnInfo, TxnOptions, WalRow,
};

use super::*;

/// A store whose reads take a while, as those of a real one do, and whose commits take this many
/// milliseconds once they were asked for.
pub(super) struct Slow(pub Arc<dyn KvStore>, pub Arc<AtomicU64>);

struct SlowTxn(Box<dyn KvTxn>, Arc<AtomicU64>);

impl KvStore for Slow {
    fn begin(&self, options: TxnOptions) -> Box<dyn KvTxn> {
        Box::new(SlowTxn(self.0.begin(options), self.1.clone()))
    }
    fn now(&self) -> Timestamp {
        self.0.now()
    }
    fn backfill(
        &self,
        rows: Vec<(Key, Value)>,
        backfill: isochrone_kv::Backfill,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        self.0.backfill(rows, backfill)
    }
    fn bulk_write<'a>(&'a self, rows: Vec<(Key, Value)>) -> BoxFuture<'a, Result<(), KvError>> {
        self.0.bulk_write(rows)
    }
    fn clear_range<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<(), KvError>> {
        self.0.clear_range(range)
    }
    fn add_counter<'a>(&'a self, key: Key, n: u64) -> BoxFuture<'a, Result<u64, KvError>> {
        self.0.add_counter(key, n)
    }
    fn split_at<'a>(&'a self, keys: Vec<Key>) -> BoxFuture<'a, Result<(), KvError>> {
        self.0.split_at(keys)
    }
    fn shards<'a>(&'a self, range: KeyRange) -> BoxFuture<'a, Result<Vec<ShardInfo>, KvError>> {
        self.0.shards(range)
    }
    fn wal<'a>(&'a self, max: usize) -> BoxFuture<'a, Result<Vec<WalRow>, KvError>> {
        self.0.wal(max)
    }
    fn transactions<'a>(&'a self) -> BoxFuture<'a, Result<Vec<TxnInfo>, KvError>> {
        self.0.transactions()
    }
    fn locks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<LockRow>, KvError>> {
        self.0.locks()
    }
    fn node(&self) -> NodeId {
        self.0.node()
    }
    fn schema_lease(&self) -> Timestamp {
        self.0.schema_lease()
    }
    fn lease_epoch(&self) -> u64 {
        self.0.lease_epoch()
    }
    fn replicas<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ReplicaInfo>, KvError>> {
        self.0.replicas()
    }
    fn nodes<'a>(&'a self) -> BoxFuture<'a, Result<Vec<NodeInfo>, KvError>> {
        self.0.nodes()
    }
    fn transfer_leader<'a>(&'a self, shard: ShardId, to: NodeId) -> BoxFuture<'a, Result<(), KvError>> {
        self.0.transfer_leader(shard, to)
    }
    fn ask_gateway(
        &self,
        node: isochrone_base::NodeId,
        message: isochrone_base::Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'_, Result<isochrone_base::Bytes, KvError>> {
        self.0.ask_gateway(node, message, wait_max)
    }
    fn tell_gateways<'a>(
        &'a self,
        message: Bytes,
        wait_max: Duration,
    ) -> BoxFuture<'a, Result<Told, KvError>> {
        self.0.tell_gateways(message, wait_max)
    }
    fn set_gateway(&self, handler: Arc<dyn Gateway>) {
        self.0.set_gateway(handler);
    }
}

impl KvTxn for SlowTxn {
    fn queue_for<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), KvError>> {
        self.0.queue_for(key, lock)
    }
    fn pin_since(&mut self, range: KeyRange, since: Timestamp) -> Result<(), KvError> {
        self.0.pin_since(range, since)
    }
    fn isolation(&self) -> isochrone_kv::Isolation {
        self.0.isolation()
    }
    fn found_newer(&self) -> bool {
        self.0.found_newer()
    }
    fn holds_lock(&self, key: &[u8]) -> bool {
        self.0.holds_lock(key)
    }
    fn peek_scan_newest<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Page, Timestamp), KvError>> {
        self.0.peek_scan_newest(range, options)
    }
    fn id(&self) -> isochrone_base::TxnId {
        self.0.id()
    }
    fn read_ts(&self) -> Timestamp {
        self.0.read_ts()
    }
    fn refresh(&mut self) -> BoxFuture<'_, Result<(), KvError>> {
        self.0.refresh()
    }
    fn begin_statement(&mut self) {
        self.0.begin_statement();
    }
    fn resume_statement(&mut self, snapshot: isochrone_kv::StatementSnapshot) {
        self.0.resume_statement(snapshot);
    }
    fn lock_row<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
    ) -> BoxFuture<'a, Result<Option<Value>, KvError>> {
        self.0.lock_row(key, lock)
    }
    fn get_newest<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
    ) -> BoxFuture<'a, Result<Option<Value>, KvError>> {
        self.0.get_newest(key, lock)
    }
    fn claim<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<isochrone_kv::Claim, KvError>> {
        self.0.claim(key)
    }
    fn put_entry(&mut self, key: Key, value: Option<Value>) -> Result<(), KvError> {
        self.0.put_entry(key, value)
    }
    fn restart(&mut self, isolation: isochrone_kv::Isolation) {
        self.0.restart(isolation);
    }
    fn set_max_ts(&mut self, max_ts: Timestamp) {
        self.0.set_max_ts(max_ts);
    }
    fn get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, KvError>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.0.get(key, lock).await
        })
    }
    fn scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, KvError>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.0.scan(range, options).await
        })
    }
    fn try_get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, KvError>> {
        self.0.try_get(key, lock)
    }
    fn deletions<'a>(
        &'a mut self,
        range: &'a KeyRange,
        after: Timestamp,
    ) -> BoxFuture<'a, Result<Vec<(Key, Timestamp)>, KvError>> {
        self.0.deletions(range, after)
    }
    fn peek<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Value>, KvError>> {
        self.0.peek(key)
    }
    fn peek_scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, KvError>> {
        self.0.peek_scan(range, options)
    }
    fn has_version(&self, version: u32) -> bool {
        self.0.has_version(version)
    }
    fn awaited_deleter(&self) -> bool {
        self.0.awaited_deleter()
    }
    fn downgrade(&mut self, key: &[u8], to: fn(isochrone_kv::LockMode) -> isochrone_kv::LockMode) {
        self.0.downgrade(key, to);
    }
    fn set_lock_wait_max(&mut self, wait_max: Duration) -> Duration {
        self.0.set_lock_wait_max(wait_max)
    }
    fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), KvError> {
        self.0.put(key, value)
    }
    fn has_written(&mut self, key: &[u8], since: isochrone_kv::Savepoint) -> Result<bool, KvError> {
        self.0.has_written(key, since)
    }
    fn buffered_bytes(&self) -> usize {
        self.0.buffered_bytes()
    }
    fn savepoint(&mut self) -> Savepoint {
        self.0.savepoint()
    }
    fn rollback_to(&mut self, savepoint: Savepoint) {
        self.0.rollback_to(savepoint);
    }
    fn release(&mut self, key: &[u8]) {
        self.0.release(key);
    }
    fn hide(&mut self, since: Savepoint) {
        self.0.hide(since);
    }
    fn show(&mut self) {
        self.0.show();
    }
    fn commit(self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, KvError>> {
        Box::pin(async move {
            match self.1.load(Ordering::Relaxed) {
                0 => {}
                ms => tokio::time::sleep(Duration::from_millis(ms)).await,
            }
            self.0.commit().await
        })
    }
    fn rollback(self: Box<Self>) {
        self.0.rollback();
    }
}

#[tokio::test]
async fn the_first_sessions_all_see_the_tables() {
    let store: Arc<dyn KvStore> = Arc::new(FakeStore::default());
    let before = database_over(store.clone());
    Client::new(&before).await.ok("create table t (id int primary key); insert into t values (1)").await;

    let db = database_over(Arc::new(Slow(store, Arc::default())));
    let mut tasks = Vec::new();
    for _ in 0..4 {
        let db = db.clone();
        tasks.push(tokio::spawn(async move { Client::new(&db).await.rows("select id from t").await }));
    }
    for t in tasks {
        assert_eq!(t.await.unwrap(), ["1"]);
    }
    assert!(!db.catalog().is_stale());

    // An invalidation that arrives while the catalog is read outlives that reading.
    db.catalog().mark_stale();
    let (read, ()) = tokio::join!(db.catalog().refresh(db.store(), Box::pin(async { Ok(()) })), async {
        db.catalog().mark_stale()
    });
    read.unwrap();
    assert!(db.catalog().is_stale());
    db.catalog().refresh(db.store(), Box::pin(async { Ok(()) })).await.unwrap();
    assert!(!db.catalog().is_stale());
}
