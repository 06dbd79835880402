//! The store's own work on the model: counters, bulk writes, retries.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::keyspace::index_prefix;
use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp};
use isochrone_env::fake::MemDisk;
use isochrone_kv::{
    BoxFuture, Claim, Error, Gateway, KvStore, Lock, LockRow, NodeInfo, ReplicaInfo, ShardInfo, TempSpace,
    Told, TxnInfo, WalRow, counter_value,
};
use isochrone_txn::retry::retry;
use isochrone_txn::{Config, NodeServices, Staging, Store};

use crate::net::{Action, Kind, World, node};

struct NoServices;

impl NodeServices for NoServices {
    fn clear_range<'a>(&'a self, _range: KeyRange) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
    fn split_at<'a>(&'a self, _keys: Vec<Key>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
    fn shards<'a>(&'a self, _range: KeyRange) -> BoxFuture<'a, Result<Vec<ShardInfo>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn wal<'a>(&'a self, _max: usize) -> BoxFuture<'a, Result<Vec<WalRow>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn transactions<'a>(&'a self) -> BoxFuture<'a, Result<Vec<TxnInfo>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn locks<'a>(&'a self) -> BoxFuture<'a, Result<Vec<LockRow>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn node(&self) -> NodeId {
        NodeId(1)
    }
    fn schema_lease(&self) -> Timestamp {
        Timestamp::MAX
    }
    fn replicas<'a>(&'a self) -> BoxFuture<'a, Result<Vec<ReplicaInfo>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn nodes<'a>(&'a self) -> BoxFuture<'a, Result<Vec<NodeInfo>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn transfer_leader<'a>(&'a self, _: ShardId, _: NodeId) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Err(Error::Unavailable("a cluster of one".to_string())) })
    }
    fn tell_gateways<'a>(&'a self, _: Bytes, _: Duration) -> BoxFuture<'a, Result<Told, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn gateways(&self) -> BoxFuture<'_, Result<Vec<NodeId>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
    fn ask_gateway(&self, node: NodeId, _: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move { Err(Error::NoSuch(format!("node {node}"))) })
    }
    fn set_gateway(&self, _: Arc<dyn Gateway>) {}
}

#[tokio::test(start_paused = true)]
async fn counters_never_repeat() {
    let world = World::new(&[]);
    // Also when answers are lost: the anchor's word, or a new attempt with other numbers.
    world.script(Kind::Commit1, None, 40, Action::LoseAnswer);
    let store = Arc::new(Store::new(node(&world, 1, Config::default()).coordinator, Arc::new(NoServices)));
    let adders: Vec<_> = (0..8)
        .map(|_| {
            let store = store.clone();
            tokio::spawn(async move {
                let mut got = Vec::new();
                for _ in 0..5 {
                    got.push(store.add_counter(b"c".to_vec(), 3).await.unwrap());
                }
                got
            })
        })
        .collect();
    let mut all = Vec::new();
    for adder in adders {
        all.extend(adder.await.unwrap());
    }
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), 40);
    assert!(all.iter().all(|n| n % 3 == 0));
    let last = world.state().value_at(b"c", isochrone_base::Timestamp::MAX).map(|s| s.value);
    assert!(counter_value(last.as_ref()).unwrap() >= 120);
    world.assert_clean();
}

#[tokio::test(start_paused = true)]
async fn bulk_writes_are_cut_by_shard_and_size() {
    let world = World::new(&[b"m"]);
    let store = Store::new(node(&world, 1, Config::default()).coordinator, Arc::new(NoServices));
    world.script(Kind::Commit1, None, 1, Action::Lose);
    let big = Bytes::from(vec![7; 150 << 10]);
    let mut rows: Vec<(Key, Bytes)> = [b"a", b"b", b"x"].map(|k| (k.to_vec(), big.clone())).to_vec();
    rows.push((b"y".to_vec(), Bytes::from_static(b"old")));
    rows.push((b"y".to_vec(), Bytes::from_static(b"new")));
    store.bulk_write(rows).await.unwrap();
    assert_eq!(world.value(b"y").as_deref(), Some("new"));
    assert_eq!(world.state().rows.len(), 4);
    let mut keys: Vec<Vec<Key>> = world
        .sent(Kind::Commit1)
        .iter()
        .map(|s| s.body.as_ref().unwrap().writes.iter().map(|w| w.key.clone()).collect())
        .collect();
    keys.sort();
    keys.dedup();
    assert_eq!(keys, [vec![b"a".to_vec()], vec![b"b".to_vec()], vec![b"x".to_vec(), b"y".to_vec()]]);
    world.assert_clean();
}

#[tokio::test(start_paused = true)]
async fn repeats_only_what_is_certainly_aborted() {
    let store = Store::new(node(&World::new(&[]), 1, Config::default()).coordinator, Arc::new(NoServices));
    let backoff = store.coordinator().backoff();
    for (error, times) in [
        (Error::Serialization("".into()), 5),
        (Error::Deadlock, 5),
        (Error::SnapshotTooOld(String::new()), 5),
        (Error::Unknown(String::new()), 1),
        (Error::Unavailable(String::new()), 1),
    ] {
        let mut runs = 0;
        let got: Result<(), Error> = retry(&store, backoff, &Default::default(), 5, |_txn| {
            runs += 1;
            let error = error.clone();
            async move { Err(error) }
        })
        .await;
        assert_eq!((got, runs), (Err(error), times));
    }
}

/// TR2, whether the rows stay in memory or spill.
#[tokio::test(start_paused = true)]
async fn a_commit_of_temporary_rows_sends_no_message() {
    for spill_bytes in [usize::MAX, 1_000] {
        let (world, store, _) = store_that_spills(spill_bytes);
        let table = store.new_temporary_table();
        let mut txn = store.begin(Default::default());
        for key in temporary_keys(table.table_id) {
            assert_eq!(txn.claim(&key).await, Ok(Claim::Free));
            txn.put(key, Some("row".into())).unwrap();
        }
        txn.stage().await.unwrap();
        txn.commit().await.unwrap();
        let mut txn = store.begin(Default::default());
        for key in temporary_keys(table.table_id) {
            assert_eq!(txn.get(&key, Lock::Exclusive).await, Ok(Some("row".into())));
        }
        txn.commit().await.unwrap();
        assert_eq!(world.kinds(), []);
        assert!(world.unlocks.lock().unwrap().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn discarded_temporary_tables_leave_the_temporary_files() {
    let (world, store, space) = store_that_spills(1_000);
    let (mut txn, mut sizes) = (store.begin(Default::default()), Vec::new());
    txn.put(b"kept".to_vec(), Some("row".into())).unwrap();
    let tables = Vec::from_iter((0..20).map(|_| store.new_temporary_table()));
    for table in &tables {
        temporary_keys(table.table_id).for_each(|key| txn.put(key, Some("row".into())).unwrap());
        sizes.push(space.bytes());
        txn.discard_temporary(table.table_id).await.unwrap();
    }
    assert!(sizes.iter().all(|bytes| (1..2 * sizes[0]).contains(bytes)), "{sizes:?}");
    txn.commit().await.unwrap();
    assert_eq!(world.value(b"kept").as_deref(), Some("row"));
}

fn store_that_spills(spill_bytes: usize) -> (Arc<World>, Store, Arc<TempSpace>) {
    let (world, space) = (World::new(&[]), TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), u64::MAX));
    let staging = Staging { spill_bytes, ..Staging::default() };
    let config = Config { staging, temp: Some(space.clone()), ..Config::default() };
    let store = Store::new(node(&world, 1, config).coordinator, Arc::new(NoServices));
    (world, store, space)
}

fn temporary_keys(table_id: u32) -> impl Iterator<Item = Key> {
    (0..500u32).map(move |n| [&index_prefix(table_id, 0)[..], &n.to_be_bytes()].concat())
}
