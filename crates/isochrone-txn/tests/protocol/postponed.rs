//! Locks that are requested late (LA4).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use isochrone_base::Key;
use isochrone_kv::{Deferral, Error, KvTxn, Lock, TxnOptions};
use isochrone_txn::{Config, Staging};

use crate::net::{Kind, Node, World, node};

const ROWS: usize = 300;

fn key(n: usize) -> Key {
    format!("one index {n:05}").into_bytes()
}

fn setup() -> (Arc<World>, Node) {
    let world = World::new(&[]);
    world.is_remote.store(true, Ordering::SeqCst);
    let staging = Staging { escalate_locks: ROWS / 3, ..Staging::default() };
    (world.clone(), node(&world, 1, Config { staging, ..Config::default() }))
}

async fn lock_in_a_loop(node: &Node) -> Box<dyn KvTxn> {
    let mut txn = node.coordinator.begin(TxnOptions::default());
    txn.allow_deferral(Deferral::Locks);
    for key in (0..ROWS).map(key) {
        txn.get(&key, Lock::Exclusive).await.unwrap();
    }
    txn
}

#[tokio::test(start_paused = true)]
async fn a_transaction_with_very_many_locks_takes_its_postponed_ones() {
    let (world, n) = setup();
    let mut txn = lock_in_a_loop(&n).await;
    txn.take_postponed_locks().await.unwrap();
    assert_eq!(world.state().locks.len(), ROWS);
    assert!(world.sent(Kind::Lock).len() < ROWS / 3);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_fails_forgets_no_lock() {
    let (world, n) = setup();
    let mut holder = n.coordinator.begin(TxnOptions::default());
    holder.get(&key(ROWS / 2), Lock::Exclusive).await.unwrap();
    let mut txn = lock_in_a_loop(&n).await;
    txn.set_lock_wait_max(Duration::from_millis(10));
    assert!(matches!(txn.take_postponed_locks().await, Err(Error::LockTimeout(_))));
    drop(holder);
    txn.take_postponed_locks().await.unwrap();
    assert_eq!(world.state().locks.len(), ROWS);
}
