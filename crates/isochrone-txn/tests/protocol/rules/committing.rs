//! Committing: R14 to R17.

use super::*;

/// R14: the client hears COMMIT before the anchor is told; at-max commits at the maximum, at one c everywhere.
/// Mistake: participant commits at its own p.
#[tokio::test(start_paused = true)]
async fn r14_implicit_commit_at_the_maximum() {
    let (world, n) = setup(&[b"m"]);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Decide, None, 1, Action::Hold(gate.clone()));
    let future = n.clock.now().plus_micros(5_000);
    let who = api::ReadAs::exactly(isochrone_base::TxnId(9), future);
    api::ShardClient::get(&*n.net, who, b"z").await.unwrap();
    let mut txn = serializable(&n);
    txn.get(b"a", Lock::Exclusive).await.unwrap();
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    let c = txn.commit().await.unwrap();
    assert_eq!(c, future.next());
    settle().await;
    assert_eq!(world.value(b"a"), None, "the anchor was not reached yet");
    assert_eq!(
        world.sent(Kind::Resolve),
        [],
        "Mistake: commit sent to participants before the anchor decided"
    );
    assert!(world.state().locks.is_empty(), "locks go with the answer");
    gate.notify_one();
    settle().await;
    for key in [b"a", b"z"] {
        assert_eq!(world.state().rows[key.as_slice()][0].0, c);
    }
    assert_eq!(world.sent(Kind::Acked).len(), 1);
    world.assert_clean();
}

#[tokio::test(start_paused = true)]
async fn r16_a_contended_row_is_resolved_with_the_decision() {
    let (world, n) = setup(&[b"m"]);
    let mut txn = serializable(&n);
    write(&n, &[(b"z", "other")]).await;
    let gate = Arc::new(Notify::new());
    world.script(Kind::Resolve, None, 1, Action::Hold(gate.clone()));
    for key in [b"z", b"a"] {
        txn.get(key, Lock::Exclusive).await.unwrap();
        put(&mut txn, key, "mine");
    }
    txn.commit().await.unwrap();
    settle().await;
    assert_eq!(world.value(b"a"), None);
    assert_eq!(world.state().rows[b"z".as_slice()].len(), 2);
    gate.notify_one();
    settle().await;
    assert_eq!(world.value(b"a"), world.value(b"z"));
    world.assert_clean();
}

/// R15. Mistakes: pushed at-candidate transaction committed without validating again; re-validation only where the
/// shard is not written.
#[tokio::test(start_paused = true)]
async fn r15_pushed_validates_all_again() {
    let (world, n) = setup(&[b"g", b"m"]);
    let txn = pushed(&world, &n).await;
    let c = txn.commit().await.unwrap();
    let at: Vec<_> = world.sent(Kind::Validate).into_iter().filter(|s| s.ts == c).collect();
    let mut keys: Vec<_> = at.iter().flat_map(|s| s.spans.iter().map(|s| s.range.start.clone())).collect();
    keys.sort();
    assert_eq!(keys, [b"a1".to_vec(), b"h".to_vec(), b"z1".to_vec()]);
    settle().await;

    // One of them changes between the prepares and the second validation.
    for key in [b"a1".as_slice(), b"h", b"z1"] {
        let txn = pushed(&world, &n).await;
        let gate = Arc::new(Notify::new());
        world.script(Kind::Prepare, Some(1), 1, Action::Hold(gate.clone()));
        let task = tokio::spawn(txn.commit());
        settle().await;
        // Above C, below the push.
        let mut other = serializable(&n);
        put(&mut other, key, "changed");
        if key == b"z1" {
            world.state().cache.retain(|r, _| !r.contains(b"z1"));
        }
        let other = other.commit().await.unwrap();
        gate.notify_one();
        let got = task.await.unwrap();
        assert!(is_serialization(got.clone()), "{key:?} changed at {other}: {got:?}");
        settle().await;
        assert!(world.state().prepares.is_empty());
    }
    world.assert_clean();
}

/// R15. Mistake: pushed transaction reported before the anchor's reply (recovery aborted it).
#[tokio::test(start_paused = true)]
async fn r15_pushed_is_answered_after_the_anchor() {
    let (world, n) = setup(&[b"g", b"m"]);
    let txn = pushed(&world, &n).await;
    let gate = Arc::new(Notify::new());
    world.script(Kind::Decide, None, 1, Action::Hold(gate.clone()));
    let task = tokio::spawn(txn.commit());
    settle().await;
    assert!(!task.is_finished());
    // Recovery is faster, and may not commit what only the coordinator can validate.
    // Mistake: recovery commits a pushed at-candidate transaction at the maximum.
    let other = node(&world, 7, Config::default());
    let outcome = other.recoverer.run(&suspect_of(&world)).await;
    assert_eq!(outcome, Ok(Outcome::Decided(Decision::Abort)));
    gate.notify_one();
    assert!(is_serialization(task.await.unwrap()));
    assert_eq!(world.value(b"a"), None);
    world.assert_clean();
}

/// R17, R21: acknowledged only when every piece is. Mistake: anchor forgets at the deadline, acks missing.
#[tokio::test(start_paused = true)]
async fn r21_acked_only_after_every_ack() {
    let (world, n) = setup(&[b"m"]);
    world.script(Kind::Resolve, Some(1), 1_000, Action::Lose);
    write(&n, &[(b"a", "1"), (b"z", "1")]).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(world.sent(Kind::Resolve).len() <= Config::default().attempts_max as usize);
    assert_eq!(world.sent(Kind::Acked), []);
    assert_eq!(world.state().prepares.len(), 1);
    // T11: recovery finishes it.
    world.heal();
    let outcome = n.recoverer.run(&suspect_of(&world)).await;
    assert!(matches!(outcome, Ok(Outcome::Decided(Decision::Commit(_)))));
    assert_eq!(world.value(b"z").as_deref(), Some("1"));
    assert_eq!(world.sent(Kind::Acked).len(), 1);
    world.assert_clean();
}
