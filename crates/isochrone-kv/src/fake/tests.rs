//! The fake validates, locks and counts as the real store does.

use isochrone_base::{Bytes, KeyRange, Value};

use super::FakeStore;
use crate::{Error, Isolation, KvStore, KvTxn, Lock, ScanOptions, TxnOptions};

fn begin(store: &FakeStore, isolation: Isolation) -> Box<dyn KvTxn> {
    store.begin(TxnOptions { isolation, ..TxnOptions::default() })
}

fn v(s: &str) -> Option<Value> {
    Some(Bytes::copy_from_slice(s.as_bytes()))
}

#[tokio::test]
async fn first_committer_wins() {
    let store = FakeStore::new();
    for isolation in [Isolation::Serializable, Isolation::RepeatableRead, Isolation::ReadCommitted] {
        let (mut a, mut b) = (begin(&store, isolation), begin(&store, isolation));
        a.get(b"k", Lock::None).await.unwrap();
        b.get(b"k", Lock::None).await.unwrap();
        a.put(b"k".to_vec(), v("a")).unwrap();
        b.put(b"k".to_vec(), v("b")).unwrap();
        a.commit().await.unwrap();
        assert!(matches!(b.commit().await, Err(Error::Serialization(_))));
        assert_eq!(store.rows(&KeyRange::all()), [(b"k".to_vec(), v("a").unwrap())]);
    }
}

#[tokio::test]
async fn write_skew_only_below_serializable() {
    for (isolation, ok) in [(Isolation::Serializable, false), (Isolation::RepeatableRead, true)] {
        let store = FakeStore::new();
        let (mut a, mut b) = (begin(&store, isolation), begin(&store, isolation));
        let all = KeyRange::all();
        let options = ScanOptions { reverse: false, rows_max: 10 };
        assert!(a.scan(&all, options).await.unwrap().rows.is_empty());
        assert!(b.scan(&all, options).await.unwrap().rows.is_empty());
        a.put(b"a".to_vec(), v("1")).unwrap();
        b.put(b"b".to_vec(), v("1")).unwrap();
        a.commit().await.unwrap();
        // Written keys were read by the scan, but nobody else wrote them.
        assert_eq!(b.commit().await.is_ok(), ok);
    }
}

#[tokio::test]
async fn locks_wait_and_deadlocks_break() {
    let store = FakeStore::new();
    let (mut a, mut b) = (begin(&store, Isolation::ReadCommitted), begin(&store, Isolation::ReadCommitted));
    a.get(b"x", Lock::Exclusive).await.unwrap();
    b.get(b"y", Lock::Exclusive).await.unwrap();
    let waiter = tokio::spawn(async move {
        let got = b.get(b"x", Lock::Exclusive).await;
        (b, got)
    });
    tokio::task::yield_now().await;
    assert_eq!(a.get(b"y", Lock::Exclusive).await, Err(Error::Deadlock));
    a.rollback();
    let (b, got) = waiter.await.unwrap();
    assert_eq!(got, Ok(None));
    b.commit().await.unwrap();
}

#[tokio::test]
async fn counters_splits_and_log() {
    let store = FakeStore::new();
    assert_eq!(store.add_counter(b"c".to_vec(), 5).await, Ok(0));
    assert_eq!(store.add_counter(b"c".to_vec(), 1).await, Ok(5));
    store.split_at(vec![b"m".to_vec()]).await.unwrap();
    let shards = store.shards(KeyRange::all()).await.unwrap();
    assert_eq!(shards.len(), 3);
    assert_eq!(shards[1].range.end, shards[2].range.start);
    assert_eq!(store.wal(1).await.unwrap().len(), 1);
    store.clear_range(KeyRange::all()).await.unwrap();
    assert!(store.rows(&KeyRange::all()).is_empty());
}
