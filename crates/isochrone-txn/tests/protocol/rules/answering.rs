//! Giving up, and what the client hears: R19 to R25.

use super::*;

/// R19: a dropped commit goes on; so does one that was never polled.
#[tokio::test(start_paused = true)]
async fn r19_a_dropped_commit_goes_on() {
    let (world, n) = setup(&[b"m"]);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Prepare, Some(1), 1, Action::Hold(gate.clone()));
    let mut txn = serializable(&n);
    txn.get(b"a", Lock::Exclusive).await.unwrap();
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    tokio::select! {
        biased;
        _ = txn.commit() => unreachable!("held"),
        () = settle() => {}
    }
    gate.notify_one();
    settle().await;
    assert_eq!(world.value(b"z").as_deref(), Some("1"));
    assert!(world.state().locks.is_empty());
    let mut txn = serializable(&n);
    put(&mut txn, b"b", "1");
    drop(txn.commit());
    settle().await;
    assert_eq!(world.value(b"b").as_deref(), Some("1"));
    // A transaction dropped before COMMIT is rolled back, locks and all.
    let mut txn = serializable(&n);
    txn.get(b"c", Lock::Exclusive).await.unwrap();
    put(&mut txn, b"c", "1");
    txn.rollback();
    assert!(world.state().locks.is_empty());
    assert_eq!(world.value(b"c"), None);
    world.assert_clean();
}

/// R19: lost prepares end in `decide(abort)` at the anchor, within bounds, and nothing is left.
#[tokio::test(start_paused = true)]
async fn r19_lost_prepares_abort() {
    let (world, n) = setup(&[b"m"]);
    world.script(Kind::Prepare, Some(1), 1_000, Action::Lose);
    let mut txn = serializable(&n);
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    let got = txn.commit().await;
    assert!(matches!(got, Err(Error::Unavailable(_))), "{got:?}");
    assert_eq!(world.sent(Kind::Decide)[0].decision, Some(Decision::Abort));
    settle().await;
    assert!(world.state().prepares.is_empty());
    // Silence counts as lost.
    world.heal();
    world.script(Kind::Prepare, Some(1), 1_000, Action::Hold(Arc::new(Notify::new())));
    let mut txn = serializable(&n);
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    assert!(matches!(txn.commit().await, Err(Error::Unavailable(_))));
    world.assert_clean();
}

/// Section 11, routing: a shard is split between plan and prepare; pieces are fixed, so the attempt gives up.
#[tokio::test(start_paused = true)]
async fn a_split_during_the_commit_gives_up() {
    for (keys, kind) in [(&[b"a", b"c"][..], Kind::Commit1), (&[b"a", b"c", b"z"][..], Kind::Prepare)] {
        let (world, n) = setup(&[b"m"]);
        let gate = Arc::new(Notify::new());
        world.script(kind, Some(0), 1, Action::Hold(gate.clone()));
        let mut txn = serializable(&n);
        for key in keys {
            put(&mut txn, *key, "1");
        }
        let task = tokio::spawn(txn.commit());
        settle().await;
        world.state().cuts.insert(b"b".to_vec());
        gate.notify_one();
        assert!(is_serialization(task.await.unwrap()));
        settle().await;
        assert_eq!((world.value(b"a"), world.state().prepares.len()), (None, 0));
        write(&n, &keys.iter().map(|k| (k.as_slice(), "2")).collect::<Vec<_>>()).await;
        assert_eq!(world.value(b"c").as_deref(), Some("2"));
        world.assert_clean();
    }
}

/// R10 across a split: validation is cut again and goes on.
#[tokio::test(start_paused = true)]
async fn validation_follows_a_split() {
    let (world, n) = setup(&[b"m"]);
    let mut txn = serializable(&n);
    txn.scan(&KeyRange::new(*b"a", *b"l"), FORWARD).await.unwrap();
    put(&mut txn, b"z", "1");
    let gate = Arc::new(Notify::new());
    world.script(Kind::Validate, None, 1, Action::Hold(gate.clone()));
    let task = tokio::spawn(txn.commit());
    settle().await;
    world.state().cuts.insert(b"b".to_vec());
    gate.notify_one();
    task.await.unwrap().unwrap();
    world.assert_clean();
}

/// R22. Mistake: `gone` or "past deadline" reported as ABORT.
#[tokio::test(start_paused = true)]
async fn r22_what_is_not_certain_is_unknown() {
    let past = || Action::Answer(Reply::Prepared(Ok(Prepared::PastDeadline)));
    let anchor = |a| Action::Answer(Reply::Anchor(Ok(a)));
    for keys in [&[b"a".as_slice()][..], &[b"a".as_slice(), b"z".as_slice()][..]] {
        let kind = if keys.len() == 1 { Kind::Commit1 } else { Kind::Prepare };
        let refused = || Action::Answer(Reply::Prepared(Ok(Prepared::Refused("no".into()))));
        let cases = [
            // (the piece's answer, the anchor's answer, is ABORT said)
            (past(), Some(anchor(AnchorReply::Gone)), false),
            (past(), None, true), // the anchor writes `aborted`
            (past(), Some(Action::Lose), false),
            (Action::Lose, Some(anchor(AnchorReply::Gone)), false),
            (Action::Lose, Some(Action::Lose), false),
            (Action::LoseAnswer, Some(Action::Lose), false),
            (refused(), Some(Action::Lose), true), // final (R12)
            (refused(), Some(anchor(AnchorReply::Gone)), true),
            (refused(), Some(anchor(AnchorReply::Decided(Decision::Abort))), true),
        ];
        for (i, (piece, decide, abort)) in cases.into_iter().enumerate() {
            let (world, n) = setup(&[b"m"]);
            world.script(kind, Some(0), 1_000, piece);
            if let Some(decide) = decide {
                world.script(Kind::Decide, None, 1_000, decide);
            }
            let mut txn = serializable(&n);
            for key in keys {
                put(&mut txn, key, "1");
            }
            let got = txn.commit().await;
            assert_eq!(is_serialization(got.clone()), abort, "case {i}: {got:?}");
            assert_eq!(matches!(got, Err(Error::Unknown(_))), !abort, "case {i}: {got:?}");
            assert!(world.state().locks.is_empty());
            world.assert_clean();
        }
    }
}

/// R16, R19. Mistake: later decision overwrites the first. The decision to commit is lost on its way back, the
/// coordinator gives up, and the anchor tells it that it committed.
#[tokio::test(start_paused = true)]
async fn r19_the_first_decision_stands() {
    let (world, n) = setup(&[b"g", b"m"]);
    let txn = pushed(&world, &n).await;
    let attempts = Config::default().attempts_max;
    world.script(Kind::Decide, None, attempts, Action::LoseAnswer);
    let c = txn.commit().await.unwrap();
    let decisions: Vec<_> = world.sent(Kind::Decide).into_iter().map(|s| s.decision.unwrap()).collect();
    assert_eq!(decisions.last(), Some(&Decision::Abort));
    settle().await;
    for key in [b"a", b"z"] {
        assert_eq!(world.state().rows[key.as_slice()][0].0, c);
    }
    world.assert_clean();
}

/// R23, R25. Mistake: answer before `c <= clock.latest` (a push over closed lies in the future).
#[tokio::test(start_paused = true)]
async fn r23_r25_the_answer_waits_for_the_clock() {
    for keys in [&[b"a".as_slice()][..], &[b"a".as_slice(), b"z".as_slice()][..]] {
        let (world, n) = setup(&[b"m"]);
        let closed = n.clock.now().plus_micros(200_000);
        world.state().closed.insert(Vec::new(), closed);
        let mut txn = serializable(&n);
        for key in keys {
            put(&mut txn, key, "1");
        }
        let c = txn.commit().await.unwrap();
        assert!(c > closed);
        assert!(c.micros() <= n.clock.latest().micros());
        assert!(serializable(&n).read_ts() > c, "R25");
        world.assert_clean();
    }
}

/// A clock with an error bound: the answer need not wait for what is already inside the bound.
#[tokio::test(start_paused = true)]
async fn r23_counts_the_clocks_error() {
    struct Wide(TokioClock);
    impl Clock for Wide {
        fn wall(&self) -> ClockReading {
            ClockReading { error_us: 250_000, ..self.0.wall() }
        }
        fn monotonic_ns(&self) -> u64 {
            self.0.monotonic_ns()
        }
    }
    let world = World::new(&[]);
    let n = node_with_clock(&world, 1, Config::default(), Arc::new(Wide(TokioClock::new(WALL_US))));
    let before = n.clock.earliest();
    world.state().closed.insert(Vec::new(), n.clock.now().plus_micros(200_000));
    let mut txn = serializable(&n);
    put(&mut txn, b"a", "1");
    txn.commit().await.unwrap();
    assert_eq!(n.clock.earliest(), before, "no time passed");
    world.assert_clean();
}

/// R11.6: a commit timestamp above the validity of the schema is refused.
#[tokio::test(start_paused = true)]
async fn max_ts_bounds_the_commit() {
    let (world, n) = setup(&[b"m"]);
    let max_ts = n.clock.now().plus_micros(10);
    for keys in [&[b"a".as_slice()][..], &[b"a".as_slice(), b"z".as_slice()][..]] {
        let mut txn = n.coordinator.begin(TxnOptions { max_ts, ..TxnOptions::default() });
        for key in keys {
            put(&mut txn, key, "1");
        }
        world.state().closed.insert(Vec::new(), max_ts);
        assert!(is_serialization(txn.commit().await));
    }
    tokio::time::advance(Duration::from_secs(1)).await;
    let mut txn = n.coordinator.begin(TxnOptions { max_ts, ..TxnOptions::default() });
    put(&mut txn, b"a", "1");
    world.forget_trace();
    assert!(is_serialization(txn.commit().await));
    assert_eq!(world.kinds(), []);
    world.assert_clean();
}

/// R11.5 at READ COMMITTED: a later statement that reads over the transaction's own write does not learn what lies beneath.
#[tokio::test(start_paused = true)]
async fn a_write_stays_based_on_what_its_statement_read() {
    let (world, n) = setup(&[]);
    let mut txn = begin(&n, Isolation::ReadCommitted);
    assert_eq!(get(&mut txn, b"k").await.unwrap(), None);
    put(&mut txn, b"k", "mine");
    write(&n, &[(b"k", "theirs")]).await;
    txn.begin_statement();
    let page = txn.scan(&KeyRange::all(), ScanOptions { reverse: false, rows_max: 10 }).await.unwrap();
    assert_eq!(page.rows.len(), 1, "its own row");
    assert!(is_serialization(txn.commit().await));
    assert_eq!(world.value(b"k").as_deref(), Some("theirs"));
    world.assert_clean();
}

/// Locks: a cycle is broken, a bounded wait ends and leaves the transaction usable, errors before COMMIT stick.
#[tokio::test(start_paused = true)]
async fn locks_end() {
    let (world, n) = setup(&[]);
    let mut a = begin(&n, Isolation::ReadCommitted);
    a.get(b"x", Lock::Exclusive).await.unwrap();
    let options = TxnOptions { lock_wait_max: Duration::from_millis(50), ..TxnOptions::default() };
    let mut b = n.coordinator.begin(options);
    b.get(b"y", Lock::Exclusive).await.unwrap();
    assert_eq!(b.get(b"x", Lock::Exclusive).await, Err(Error::LockTimeout(Duration::from_millis(50))));
    put(&mut b, b"y", "b");
    let mut c = begin(&n, Isolation::ReadCommitted);
    c.get(b"z", Lock::Exclusive).await.unwrap();
    let task = tokio::spawn(async move {
        let got = c.get(b"x", Lock::Exclusive).await;
        (c, got)
    });
    settle().await;
    assert_eq!(a.get(b"z", Lock::Exclusive).await, Err(Error::Deadlock));
    assert_eq!(a.commit().await, Err(Error::Deadlock));
    let (c, got) = task.await.unwrap();
    assert_eq!(got, Ok(None));
    c.commit().await.unwrap();
    b.commit().await.unwrap();
    assert_eq!(world.value(b"y").as_deref(), Some("b"));
    assert!(world.state().locks.is_empty());
    world.assert_clean();
}

/// Reads outlive a leaderless moment, and give up within bounds; then nothing can be committed.
#[tokio::test(start_paused = true)]
async fn reads_are_repeated_within_bounds() {
    let (world, n) = setup(&[]);
    write(&n, &[(b"k", "1")]).await;
    let not_served = || Action::Answer(Reply::Fail(api::Error::NotServed("election".to_string())));
    world.script(Kind::Get, None, 5, not_served());
    let mut txn = serializable(&n);
    assert_eq!(get(&mut txn, b"k").await.unwrap().as_deref(), Some("1"));
    world.script(Kind::Get, None, 1_000, not_served());
    assert!(matches!(get(&mut txn, b"k").await, Err(Error::Unavailable(_))));
    put(&mut txn, b"k", "2");
    assert!(matches!(txn.commit().await, Err(Error::Unavailable(_))));
    assert_eq!(world.value(b"k").as_deref(), Some("1"));
}

/// The model itself: what it must catch, it catches.
#[tokio::test(start_paused = true)]
async fn the_model_sees_a_resolve_without_a_decision() {
    let (world, _n) = dead(Kind::Decide, None, false).await;
    let suspect = suspect_of(&world);
    world.state().resolve(&id_of(&suspect, 1), Decision::Commit(Timestamp::MAX));
    assert!(world.state().violations[0].starts_with("CM3"));
    let probed = world.state().probe(&id_of(&suspect, 0));
    assert!(matches!(probed, Record::Prepared(_)), "a probe never touches a prepare");
}
