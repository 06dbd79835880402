//! Large transactions (R26 to R30): what coordinator and recovery do, over shards in memory.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, Timestamp};
use isochrone_kv::{BatchRead, Error, Isolation, KvTxn, Lock, Read, ScanOptions, TxnOptions};
use isochrone_shard::api::{AnchorReply, Decision, Mode, Record, Recover};
use isochrone_txn::recovery::Outcome;
use isochrone_txn::{Config, RecoverInBackground, Staging};
use tokio::sync::Notify;

use crate::net::{Action, Kind, Node, Reply, World, node};

/// Three rows are large here, and a piece has two.
fn config() -> Config {
    let staging = Staging { rows_min: 2, piece_rows: 2, parallel: 2, ..Staging::default() };
    Config { staging, ..Config::default() }
}

fn setup(cuts: &[&[u8]]) -> (Arc<World>, Node) {
    let world = World::new(cuts);
    let n = node(&world, 1, config());
    (world, n)
}

fn large(node: &Node, value: &str) -> Box<dyn KvTxn> {
    let mut txn = node.coordinator.begin(TxnOptions::default());
    for key in [b"a", b"b", b"c", b"p", b"q", b"r"] {
        txn.put(key.to_vec(), Some(Bytes::copy_from_slice(value.as_bytes()))).unwrap();
    }
    txn
}

async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

/// R27 to R29: every row is there, at one timestamp; the anchor leaves first, nothing is fixed before everything is staged,
/// and nobody but the anchor is asked to decide.
#[tokio::test(start_paused = true)]
async fn rows_are_staged_then_fixed_then_decided() {
    let (world, n) = setup(&[b"m"]);
    let c = large(&n, "1").commit().await.unwrap();
    settle().await;
    for key in [b"a", b"b", b"c", b"p", b"q", b"r"] {
        assert_eq!(world.value(key).as_deref(), Some("1"));
        assert_eq!(world.state().rows[key.as_slice()][0].0, c);
    }
    let prepares = world.sent(Kind::Prepare);
    assert_eq!(prepares.iter().map(|s| s.piece).collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert!(prepares.iter().all(|s| s.body.as_ref().unwrap().mode == Mode::Staged));
    assert_eq!(world.sent(Kind::Fix).len(), 4);
    assert_eq!(world.sent(Kind::Decide).len(), 1);
    let order = world.kinds();
    let last_staged = order.iter().rposition(|k| *k == Kind::Prepare).unwrap();
    let first_fixed = order.iter().position(|k| *k == Kind::Fix).unwrap();
    assert!(last_staged < first_fixed, "{order:?}");
    assert!(world.state().prepares.is_empty());
    world.assert_clean();
}

/// R27: who reads is not held up by what is staged, and what it read stays true.
#[tokio::test(start_paused = true)]
async fn readers_pass_what_is_staged() {
    let (world, n) = setup(&[b"m"]);
    large(&n, "old").commit().await.unwrap();
    settle().await;
    let mut txn = large(&n, "new");
    txn.stage().await.unwrap();
    assert!(txn.buffered_bytes() > 0);
    let mut reader = n.coordinator.begin(TxnOptions::default());
    let seen = reader.get(b"a", Lock::None).await.unwrap().unwrap();
    assert_eq!(seen.as_ref(), b"old");
    let read_at = reader.read_ts();
    let c = txn.commit().await.unwrap();
    assert!(c > read_at);
    settle().await;
    assert_eq!(world.value(b"a").as_deref(), Some("new"));
    world.assert_clean();
}

/// R29: V is validated at c, after everything is fixed.
#[tokio::test(start_paused = true)]
async fn what_was_read_is_validated_at_the_commit_timestamp() {
    let (world, n) = setup(&[b"m"]);
    let mut txn = large(&n, "1");
    assert_eq!(txn.get(b"x", Lock::None).await.unwrap(), None);
    txn.stage().await.unwrap();
    let mut other = n.coordinator.begin(TxnOptions::default());
    other.put(b"x".to_vec(), Some(Bytes::from_static(b"2"))).unwrap();
    other.commit().await.unwrap();
    assert!(matches!(txn.commit().await, Err(Error::Serialization(_))));
    settle().await;
    assert_eq!((world.value(b"a"), world.value(b"x").as_deref()), (None, Some("2")));
    assert!(world.state().prepares.is_empty());
    world.assert_clean();
}

/// SG3: a transaction that is given up while it stages, or after that, leaves nothing.
#[tokio::test(start_paused = true)]
async fn what_is_given_up_is_dropped() {
    for hold in [Some(2), Some(0), None] {
        let (world, n) = setup(&[b"m"]);
        let mut txn = large(&n, "1");
        match hold {
            Some(piece) => {
                let gate = Arc::new(Notify::new());
                world.script(Kind::Prepare, Some(piece), 1, Action::Hold(gate));
                let cut = tokio::time::timeout(Duration::from_millis(10), txn.stage()).await;
                assert!(cut.is_err());
                assert!(txn.get(b"a", Lock::None).await.is_err(), "some of its writes are gone");
            }
            None => txn.stage().await.unwrap(),
        }
        txn.rollback();
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(world.state().prepares.is_empty(), "{hold:?}");
        assert_eq!(world.value(b"a"), None);
        world.assert_clean();
    }
}

/// R26, R30: recovery leaves alone whose heartbeats arrive, and aborts everybody else.
#[tokio::test(start_paused = true)]
async fn a_long_commit_is_recovered_only_when_nobody_is_heard() {
    let (world, n) = setup(&[b"m"]);
    let other = node(&world, 2, config());
    let mut txn = large(&n, "1");
    txn.stage().await.unwrap();
    let suspect = {
        let state = world.state();
        let (txn, piece, _) = state.prepares.values().last().unwrap();
        state.suspect(*txn, *piece).unwrap()
    };
    assert!(!suspect.is_whole && suspect.pieces.len() == 2);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(world.sent(Kind::Alive).len() >= 2);
    assert_eq!(other.recoverer.run(&suspect).await, Ok(Outcome::Left));
    // The node dies; its heartbeats end.
    n.net.die();
    world.state().alive.clear();
    assert_eq!(other.recoverer.run(&suspect).await, Ok(Outcome::Decided(Decision::Abort)));
    assert!(world.sent(Kind::Probe).is_empty() && world.sent(Kind::Acked).is_empty());
    world.assert_clean();
}

/// R30: a piece that somebody waits for is resolved although another one's flight is stuck.
#[tokio::test(start_paused = true)]
async fn a_piece_that_is_waited_for_goes_first() {
    let (world, n) = setup(&[b"m"]);
    world.script(Kind::Resolve, Some(1), 9, Action::Hold(Arc::new(Notify::new())));
    let txn = large(&n, "1");
    let id = txn.id();
    txn.commit().await.unwrap();
    for piece in [1, 3] {
        let suspect = world.state().suspect(id, piece).unwrap();
        RecoverInBackground(n.recoverer.clone()).recover(suspect);
    }
    settle().await;
    assert_eq!((world.value(b"c"), world.value(b"r").as_deref()), (None, Some("1")));
}

/// R29: between the request to commit and its answer the outcome is the anchor's, whatever gets lost.
#[tokio::test(start_paused = true)]
async fn a_lost_decision_is_asked_for() {
    let (world, n) = setup(&[b"m"]);
    world.script(Kind::Decide, None, 1, Action::LoseAnswer);
    large(&n, "1").commit().await.unwrap();
    settle().await;
    assert_eq!(world.value(b"r").as_deref(), Some("1"));
    let (world, n) = setup(&[b"m"]);
    world.script(Kind::Decide, None, 1, Action::Answer(Reply::Anchor(Ok(AnchorReply::Gone))));
    assert!(matches!(large(&n, "1").commit().await, Err(Error::Unknown(_))));
    world.assert_clean();
}

/// SG2: a shard that is split between two pieces, or through one, costs new pieces, not the transaction.
#[tokio::test(start_paused = true)]
async fn splits_cost_pieces_only() {
    let (world, n) = setup(&[]);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Prepare, Some(1), 1, Action::Hold(gate.clone()));
    let commit = tokio::spawn(large(&n, "1").commit());
    settle().await;
    world.state().cuts.insert(b"p".to_vec());
    gate.notify_one();
    commit.await.unwrap().unwrap();
    settle().await;
    for key in [b"a", b"b", b"c", b"p", b"q", b"r"] {
        assert_eq!(world.value(key).as_deref(), Some("1"));
    }
    let aborted = world.state().records.values().filter(|r| r.state == Record::Aborted).count();
    assert_eq!(aborted, 1, "the piece that lay across the cut");
    world.assert_clean();
}

/// X7: what a transaction holds is counted, and given back.
#[tokio::test(start_paused = true)]
async fn memory_is_counted() {
    let world = World::new(&[]);
    let memory = isochrone_base::memory::Budget::new(1 << 20, 1 << 20);
    let n = node(&world, 1, Config { memory: memory.clone(), ..config() });
    let mut txn =
        n.coordinator.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
    let value = Bytes::from(vec![0; 100 << 10]);
    let refused = (0..20u8).find_map(|i| txn.put(vec![i], Some(value.clone())).err());
    assert!(matches!(refused, Some(Error::OutOfMemory(_))));
    assert!(memory.used() > 900 << 10);
    txn.rollback();
    assert_eq!(memory.used(), 0);
    let mut txn = n.coordinator.begin(TxnOptions::default());
    txn.put(b"k".to_vec(), Some(value)).unwrap();
    let page = txn.scan(&isochrone_base::KeyRange::all(), ScanOptions { reverse: false, rows_max: 9 }).await;
    assert_eq!(page.unwrap().rows.len(), 1);
    assert!(txn.commit().await.unwrap() > Timestamp::MIN);
    assert_eq!(memory.used(), 0);
}

/// RA1, RA2: reads in key order cost few requests, see what point reads see, and conflict with nothing else.
#[tokio::test(start_paused = true)]
async fn a_large_transaction_reads_ahead() {
    let key = |n: u32| format!("one index {n:04}").into_bytes();
    let (world, n) = setup(&[&key(300)]);
    let write = async |keys: Vec<u32>| {
        let mut txn = n.coordinator.begin(TxnOptions::default());
        keys.into_iter().for_each(|k| txn.put(key(k), Some(key(k).into())).unwrap());
        txn.commit().await.unwrap();
        settle().await;
    };
    write((0..600).step_by(3).collect()).await;
    for (isolation, late) in [(Isolation::Serializable, 700), (Isolation::ReadCommitted, 701)] {
        world.forget_trace();
        let mut txn = n.coordinator.begin(TxnOptions { isolation, ..TxnOptions::default() });
        for k in 0..600 {
            assert_eq!(txn.get(&key(k), Lock::None).await.unwrap(), (k % 3 == 0).then(|| key(k).into()));
        }
        assert!(world.kinds().len() < 20, "{:?}", world.kinds());
        write(vec![late]).await;
        if isolation == Isolation::ReadCommitted {
            txn.begin_statement();
            assert!(txn.get(&key(late), Lock::None).await.unwrap().is_some());
        }
        txn.put(key(1), None).unwrap();
        txn.commit().await.unwrap();
    }
}

/// LA1, LA2: announced rows are locked by few requests, in their order, and show their newest version.
#[tokio::test(start_paused = true)]
async fn announced_rows_are_locked_together() {
    let key = |n: u32| format!("one index {n:04}").into_bytes();
    let (world, n) = setup(&[&key(300)]);
    let options = TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() };
    let [mut txn, mut writer, mut holder] = [(); 3].map(|()| n.coordinator.begin(options.clone()));
    writer.put(key(100), Some(key(100).into())).unwrap();
    writer.commit().await.unwrap();
    holder.get(&key(500), Lock::Exclusive).await.unwrap();
    world.forget_trace();
    txn.announce(BatchRead::keys(Vec::from_iter((0..600).map(key)), Lock::Exclusive)).await;
    for k in 0..500 {
        assert_eq!(txn.get(&key(k), Lock::Exclusive).await.unwrap().is_some(), k == 100);
    }
    assert!(world.kinds().len() < 20, "{:?}", world.kinds());
    assert!(matches!(
        holder.read(&key(499), Read::TryLockRow(Lock::Exclusive)).await,
        Err(Error::LockTimeout(_))
    ));
    holder.read(&key(501), Read::TryLockRow(Lock::Exclusive)).await.unwrap();
    drop((txn, holder));
    assert!(world.state().locks.is_empty());
}
