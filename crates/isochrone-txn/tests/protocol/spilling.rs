//! Transactions whose writes leave memory (SP1, SP2) and whose locks become spans (LA3).

use std::sync::Arc;

use isochrone_base::Key;
use isochrone_base::memory::Budget;
use isochrone_env::fake::MemDisk;
use isochrone_kv::{BatchRead, Error, Isolation, KvTxn, Lock, TempSpace, TxnOptions};
use isochrone_txn::{Config, Staging};

use crate::net::{Node, World, node};

fn setup(spill_bytes: usize, disk_bytes: u64) -> (Arc<World>, Node, Arc<TempSpace>) {
    let world = World::new(&[&key(5)]);
    let temp = TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), disk_bytes);
    let staging = Staging { spill_bytes, escalate_locks: 100, ..Staging::default() };
    let config = Config {
        staging,
        temp: Some(temp.clone()),
        memory: Budget::new(4 << 20, 2 << 20),
        ..Config::default()
    };
    (world.clone(), node(&world, 1, config), temp)
}

fn key(n: u32) -> Key {
    format!("one index {n:05}").into_bytes()
}

fn begin(node: &Node, isolation: Isolation) -> Box<dyn KvTxn> {
    node.coordinator.begin(TxnOptions { isolation, ..TxnOptions::default() })
}

async fn update(txn: &mut dyn KvTxn, keys: std::ops::Range<u32>, lock: Lock) -> Result<(), Error> {
    txn.announce(BatchRead::keys(Vec::from_iter(keys.clone().map(key)), lock)).await;
    for key in keys.map(key) {
        txn.get(&key, lock).await?;
        txn.put(key, Some("new".into()))?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_transaction_may_be_larger_than_its_share() {
    let (world, n, temp) = setup(usize::MAX, u64::MAX);
    let mut txn = begin(&n, Isolation::Serializable);
    for from in (0..20_000).step_by(1_000) {
        update(&mut *txn, from..from + 1_000, Lock::Exclusive).await.unwrap();
    }
    assert_eq!(txn.get(&key(7), Lock::None).await, Ok(Some("new".into())));
    txn.commit().await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!((world.state().rows.len(), temp.bytes()), (20_000, 0));
    assert!(world.state().locks.is_empty());
    world.assert_clean();
}

/// SP2: whatever somebody else writes, a transaction that spills ends as one that does not.
#[tokio::test(start_paused = true)]
async fn spilling_changes_no_conflict() {
    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        for case in 0..32 {
            let [locks, undoes, writes_more, refreshes, same_row] =
                [1, 2, 4, 8, 16].map(|bit| case & bit != 0);
            let run = async |spill_bytes| {
                let (_, n, _) = setup(spill_bytes, u64::MAX);
                let (mut txn, mut other) = (begin(&n, isolation), begin(&n, isolation));
                let mark = txn.savepoint();
                update(&mut *txn, 0..9, if locks { Lock::Exclusive } else { Lock::None }).await.unwrap();
                if undoes {
                    txn.rollback_to(mark);
                }
                update(&mut *txn, 20..20 + u32::from(writes_more), Lock::None).await.unwrap();
                other.put(if same_row { key(3) } else { [key(3), key(3)].concat() }, None).unwrap();
                other.commit().await.unwrap();
                (refreshes && txn.refresh().await.is_ok(), txn.commit().await.is_ok())
            };
            assert_eq!(run(0).await, run(usize::MAX).await, "{isolation:?} {case:05b}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_room_on_disk_it_cannot_commit() {
    let (_, n, temp) = setup(0, 200);
    let mut txn = begin(&n, Isolation::Serializable);
    update(&mut *txn, 0..2, Lock::None).await.unwrap();
    let mark = txn.savepoint();
    assert!(matches!(update(&mut *txn, 2..99, Lock::None).await, Err(Error::TempFile { full: true, .. })));
    assert_eq!(temp.bytes(), 0);
    txn.rollback_to(mark);
    assert!(txn.commit().await.is_err());
}
