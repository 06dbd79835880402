//! What follows a commit: notices (R34) and batches (R36).

use isochrone_base::{ClusterVersion, version};

use super::*;

/// Commits this many transactions of three pieces without a pause, on shards cut at "g" and "m".
async fn burst(n: &Node, count: u8) {
    for i in 0..count {
        write(n, &[(&[b'a', i], "1"), (&[b'h', i], "1"), (&[b'z', i], "1")]).await;
    }
}

/// Waits for the end. Counts batches, and single decisions, resolutions and acknowledgements.
async fn calls(world: &World) -> [usize; 4] {
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(world.state().prepares.is_empty());
    assert!(world.state().records.values().all(|record| record.acked == record.anchor));
    world.assert_clean();
    [Kind::FollowUps, Kind::Decide, Kind::Resolve, Kind::Acked].map(|kind| world.sent(kind).len())
}

#[tokio::test(start_paused = true)]
async fn r34_the_notice_goes_to_all_pieces_before_the_unlock() {
    let (world, n) = setup(&[b"m"]);
    let mut txn = serializable(&n);
    for key in [b"a", b"z"] {
        txn.get(key, Lock::Exclusive).await.unwrap();
        put(&mut txn, key, "1");
    }
    let c = txn.commit().await.unwrap();
    assert_eq!(world.notices(), [0, 1].map(|piece| Notice { piece, c, is_locked: true }));
    assert!(world.state().locks.is_empty());
}

/// Mistake: notice before the commit is certain.
#[tokio::test(start_paused = true)]
async fn r34_a_pushed_commit_is_noticed_after_the_anchors_reply() {
    let (world, n) = setup(&[b"g", b"m"]);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Decide, None, 1, Action::Hold(gate.clone()));
    let task = tokio::spawn(pushed(&world, &n).await.commit());
    settle().await;
    assert_eq!((world.sent(Kind::Decide).len(), world.notices()), (1, Vec::new()));
    gate.notify_one();
    let c = task.await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(world.notices().iter().map(|notice| notice.c)), [c, c]);
}

#[tokio::test(start_paused = true)]
async fn r36_the_first_commit_after_a_pause_goes_alone_and_the_others_in_one_batch() {
    let (world, n) = setup(&[b"g", b"m"]);
    for _ in 0..2 {
        burst(&n, 10).await;
        assert_eq!(calls(&world).await, [3, 1, 2, 1]);
        world.forget_trace();
    }
}

#[tokio::test(start_paused = true)]
async fn r36_a_commit_that_is_not_confirmed_leaves_its_batch() {
    for (kind, piece, expected) in [
        (Kind::Decide, 0, [3, 1, 2, 1]),
        (Kind::Resolve, 1, [3, 0, 2, 1]),
        (Kind::Resolve, 2, [3, 0, 2, 1]),
        (Kind::Acked, 0, [3, 0, 2, 1]),
    ] {
        for action in [Action::Lose, Action::LoseAnswer] {
            let (world, n) = setup(&[b"g", b"m"]);
            burst(&n, 4).await;
            world.forget_trace();
            world.script(kind, Some(piece), 1, action);
            assert_eq!(calls(&world).await, expected, "{kind:?} of piece {piece}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn v1_an_older_cluster_gets_neither_notices_nor_batches() {
    let world = World::new(&[b"g", b"m"]);
    let version = Arc::new(ClusterVersion::new(version::PIGGYBACKING - 1, version::NEWEST));
    burst(&node(&world, 1, Config { version, ..Config::default() }), 4).await;
    assert_eq!((calls(&world).await, world.notices()), ([0, 4, 8, 4], Vec::new()));
}
