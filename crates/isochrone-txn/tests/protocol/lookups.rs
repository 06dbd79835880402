//! Announced reads take one request a shard, and change no answer and no conflict (RA1 to RA3).

use std::sync::Arc;

use futures_util::FutureExt;
use isochrone_base::memory::Budget;
use isochrone_base::{ClusterVersion, Key, KeyRange, keyspace, version};
use isochrone_env::SplitMix64;
use isochrone_kv::{BatchRead, Isolation, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_txn::Config;

use crate::net::{Action, Kind, Node, World, node};

const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 3 };

fn key(n: u64) -> Key {
    [keyspace::index_prefix(100, 0), vec![n as u8]].concat()
}

async fn write(node: &Node, keys: impl IntoIterator<Item = u64>, value: &'static str) {
    let mut txn = node.coordinator.begin(TxnOptions::default());
    keys.into_iter().for_each(|n| txn.put(key(n), Some(value.into())).unwrap());
    txn.commit().await.unwrap();
}

/// Three shards of ten keys, of which the even ones have rows.
async fn begin(config: Config, isolation: Isolation) -> (Arc<World>, Node, Box<dyn KvTxn>) {
    let world = World::new(&[&key(10), &key(20)]);
    let node = node(&world, 1, config);
    for first in [0, 10, 20] {
        write(&node, (first..first + 10).step_by(2), "old").await;
    }
    world.forget_trace();
    let txn = node.coordinator.begin(TxnOptions { isolation, ..TxnOptions::default() });
    (world, node, txn)
}

async fn read_announced(txn: &mut dyn KvTxn) {
    let numbers = [22, 3, 14, 22, 4];
    let ranges = [KeyRange::new(key(20), key(30)), KeyRange::new(key(1), key(9))];
    txn.announce(BatchRead::unlocked(&numbers.map(key), &ranges, PAGE)).await;
    for n in numbers {
        assert_eq!(txn.get(&key(n), Lock::None).await.unwrap().is_some(), n % 2 == 0);
    }
    for range in &ranges {
        assert_eq!(txn.scan(range, PAGE).await.unwrap().rows.len(), 3);
    }
}

fn requests(world: &World) -> [usize; 3] {
    [Kind::LookUp, Kind::Get, Kind::Scan].map(|kind| world.sent(kind).len())
}

#[tokio::test(start_paused = true)]
async fn each_shard_is_asked_once_and_none_waits_for_another() {
    let (world, _node, mut txn) = begin(Config::default(), Isolation::Serializable).await;
    read_announced(&mut *txn).await;
    assert_eq!(requests(&world), [3, 0, 0]);
    world.script(Kind::LookUp, None, 3, Action::Hold(Arc::default()));
    assert!(read_announced(&mut *txn).now_or_never().is_none());
    assert_eq!(requests(&world), [6, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_batch_and_an_older_cluster_leave_it_to_single_reads() {
    let (world, _node, mut txn) = begin(Config::default(), Isolation::Serializable).await;
    world.script(Kind::LookUp, None, 1, Action::Lose);
    read_announced(&mut *txn).await;
    assert_eq!(requests(&world), [3, 2, 1]);

    let older = Config { version: Arc::new(ClusterVersion::new(2, version::NEWEST)), ..Config::default() };
    let (world, _node, mut txn) = begin(older, Isolation::Serializable).await;
    read_announced(&mut *txn).await;
    assert_eq!(requests(&world), [0, 5, 2]);
}

#[tokio::test(start_paused = true)]
async fn unused_inner_batches_are_bounded_and_spare_the_outer_one() {
    let memory = Budget::new(64 << 20, 16 << 20);
    let config = Config { memory: memory.clone(), ..Config::default() };
    let (world, _node, mut txn) = begin(config, Isolation::Serializable).await;
    txn.announce(BatchRead::unlocked(&[key(2), key(4)], &[], PAGE)).await;
    let inner = Vec::from_iter((0..=255).map(|n| [keyspace::index_prefix(101, 0), vec![n]].concat()));
    for _ in 0..100 {
        txn.announce(BatchRead::unlocked(&inner, &[], PAGE)).await;
    }
    assert!((32 << 10..512 << 10).contains(&memory.used()), "{}", memory.used());
    assert!(txn.peek(&key(2)).await.unwrap().is_some());
    assert_eq!(requests(&world), [101, 0, 0]);
}

/// What a random transaction beside a writer reads, and whether it commits.
async fn history(seed: u64, isolation: Isolation, announces: bool) -> (Vec<String>, bool) {
    let (world, node, mut txn) = begin(Config::default(), isolation).await;
    let (random, mut seen) = (SplitMix64::new(seed), Vec::new());
    let keys = Vec::from_iter((0..30).map(key));
    let ranges = Vec::from_iter((0..30).map(|n| KeyRange::new(key(n), key(n + n % 9))));
    for step in 0..16 {
        let (n, options) = (random.below(30), ScanOptions { reverse: random.below(3) == 0, ..PAGE });
        if announces && step % 8 == 0 {
            txn.announce(BatchRead::unlocked(&keys, &ranges, options)).await;
        }
        match random.below(7) {
            0 => write(&node, [n], "theirs").await,
            1 => txn.put(key(n), (n % 3 == 0).then(|| "own".into())).unwrap(),
            2 => txn.begin_statement(),
            3 => seen.push(format!("{:?}", txn.get(&key(n), Lock::None).await)),
            4 => seen.push(format!("{:?}", txn.peek(&key(n)).await)),
            5 => seen.push(format!("{:?}", txn.scan(&ranges[n as usize], options).await)),
            _ => seen.push(format!("{:?}", txn.peek_scan(&ranges[n as usize], options).await)),
        }
    }
    let commits = txn.commit().await.is_ok();
    world.assert_clean();
    (seen, commits)
}

#[tokio::test(start_paused = true)]
async fn ra3_the_hint_changes_no_answer_and_no_conflict() {
    let mut conflicts = 0;
    for seed in 0..200 {
        for isolation in [Isolation::Serializable, Isolation::RepeatableRead, Isolation::ReadCommitted] {
            let plain = history(seed, isolation, false).await;
            assert_eq!(history(seed, isolation, true).await, plain, "seed {seed}, {isolation:?}");
            conflicts += usize::from(!plain.1);
        }
    }
    assert!((20..300).contains(&conflicts), "{conflicts}");
}
