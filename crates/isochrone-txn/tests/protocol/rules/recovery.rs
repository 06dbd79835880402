//! Recovery: R18.

use super::*;

/// R18: whoever reads meets the prepare, and recovery decides; crash of the coordinator at each step.
#[tokio::test(start_paused = true)]
async fn r18_readers_recover_what_a_dead_coordinator_left() {
    for (kind, piece, after, committed) in [
        (Kind::Prepare, Some(0), false, false),
        (Kind::Prepare, Some(0), true, false),
        (Kind::Prepare, Some(1), false, false),
        (Kind::Prepare, Some(1), true, true),
        (Kind::Decide, None, false, true),
        (Kind::Decide, None, true, true),
        (Kind::Resolve, None, false, true),
        (Kind::Resolve, None, true, true),
        (Kind::Acked, None, false, true),
        (Kind::Acked, None, true, true),
    ] {
        let (world, healthy) = dead(kind, piece, after).await;
        world.set_recoverer(healthy.recoverer.clone());
        tokio::time::advance(Duration::from_millis(10)).await;
        let mut reader = serializable(&healthy);
        let want = committed.then(|| "1".to_string());
        assert_eq!(get(&mut reader, b"z").await, Ok(want.clone()), "{kind:?} {piece:?} {after}");
        assert_eq!(get(&mut reader, b"a").await, Ok(want));
        settle().await;
        assert!(world.state().prepares.is_empty(), "T11");
        world.assert_clean();
    }
}

/// R14 and R18 do not depend on how many pieces there are: one round, and what a dead coordinator left is finished.
#[tokio::test(start_paused = true)]
async fn a_hundred_shards_take_one_round_and_recover_like_two() {
    let keys: Vec<Vec<u8>> = (0..100).map(|i| format!("k{i:03}").into_bytes()).collect();
    let cuts: Vec<&[u8]> = keys[1..].iter().map(Vec::as_slice).collect();
    let fill = |txn: &mut Box<dyn KvTxn>| keys.iter().for_each(|key| put(txn, key, "1"));
    let all_there = |world: &World| keys.iter().all(|key| world.value(key).as_deref() == Some("1"));

    let (world, n) = setup(&cuts);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Prepare, None, 100, Action::Hold(gate.clone()));
    let mut txn = serializable(&n);
    fill(&mut txn);
    let commit = tokio::spawn(txn.commit());
    settle().await;
    assert_eq!(world.sent(Kind::Prepare).len(), 100, "all are under way at once");
    gate.notify_waiters();
    commit.await.unwrap().unwrap();
    assert!(world.kinds()[..100].iter().all(|kind| *kind == Kind::Prepare));
    settle().await;
    assert!(all_there(&world) && world.state().prepares.is_empty());
    world.assert_clean();

    let (world, n) = setup(&cuts);
    world.script(Kind::Decide, None, 1, Action::Die);
    let mut txn = serializable(&n);
    fill(&mut txn);
    drop(tokio::spawn(txn.commit()));
    n.net.death().await;
    let healthy = node(&world, 2, Config::default());
    world.set_recoverer(healthy.recoverer.clone());
    tokio::time::advance(Duration::from_millis(10)).await;
    let mut reader = serializable(&healthy);
    assert_eq!(get(&mut reader, &keys[50]).await.unwrap().as_deref(), Some("1"), "it was committed");
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(all_there(&world) && world.state().prepares.is_empty(), "T11");
    world.assert_clean();
}

/// R18. Mistakes: absence read as abort without blocking; recovery reads "anchor has no record" as abort before the
/// floor. The coordinator's prepare to the anchor is late, recovery comes first: its probe blocks, and the prepare fails.
#[tokio::test(start_paused = true)]
async fn r18_absence_is_blocked_before_it_is_an_abort() {
    let (world, n) = setup(&[b"m"]);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Prepare, Some(0), 1, Action::Hold(gate.clone()));
    let mut txn = serializable(&n);
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    let task = tokio::spawn(txn.commit());
    settle().await;
    let other = node(&world, 7, Config::default());
    world.forget_trace();
    let outcome = other.recoverer.run(&suspect_of(&world)).await;
    assert_eq!(outcome, Ok(Outcome::Decided(Decision::Abort)));
    assert_eq!(world.sent(Kind::Probe).len(), 2, "anchor too");
    gate.notify_one();
    assert!(is_serialization(task.await.unwrap()));
    assert_eq!((world.value(b"a"), world.value(b"z")), (None, None));
    world.assert_clean();
}

/// R18.3. Mistake: recoverer acts on its verdict, not on the anchor's reply (half committed).
#[tokio::test(start_paused = true)]
async fn r18_the_anchors_answer_is_the_outcome() {
    // Verdict commit, the anchor says abort.
    let (world, n) = dead(Kind::Decide, None, false).await;
    let suspect = suspect_of(&world);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Decide, None, 1, Action::Hold(gate.clone()));
    let recoverer = n.recoverer.clone();
    let s = suspect.clone();
    let task = tokio::spawn(async move { recoverer.run(&s).await });
    settle().await;
    let id = api::PieceId { txn: suspect.txn, piece: 0, key: b"a".to_vec(), deadline: suspect.deadline };
    // (The coordinator is dead: an abort proposed by it after R14 is its own mistake, here it stands for any.)
    world.state().decide(&id, Decision::Abort).unwrap();
    gate.notify_one();
    assert_eq!(task.await.unwrap(), Ok(Outcome::Decided(Decision::Abort)));
    assert_eq!((world.value(b"a"), world.value(b"z")), (None, None));
    world.assert_clean();

    // Verdict abort, the anchor says commit: it was decided between probe and decision.
    let (world, n) = dead(Kind::Decide, None, false).await;
    let suspect = suspect_of(&world);
    world.script(Kind::Probe, Some(1), 1, Action::Hold(gate.clone()));
    let c = world.state().prepares.values().map(|p| p.2).max().unwrap();
    let recoverer = n.recoverer.clone();
    let s = Suspect { mode: Mode::AtCandidate, candidate: Timestamp(1), ..suspect.clone() };
    let task = tokio::spawn(async move { recoverer.run(&s).await });
    settle().await;
    world.state().decide(&id_of(&suspect, 0), Decision::Commit(c)).unwrap();
    gate.notify_one();
    assert_eq!(task.await.unwrap(), Ok(Outcome::Decided(Decision::Commit(c))));
    assert_eq!(world.value(b"z").as_deref(), Some("1"));
    world.assert_clean();
}

/// R18.3: a committed piece makes the verdict, whether it was decided meanwhile or resolved early (R35).
/// Mistakes: recovery at the first p seen; a committed piece only sends the recoverer back to the anchor.
#[tokio::test(start_paused = true)]
async fn r18_a_committed_piece_makes_the_verdict() {
    for is_early in [false, true] {
        let (world, n) = dead(Kind::Decide, None, false).await;
        let suspect = suspect_of(&world);
        world.script(Kind::Ask, None, 1, Action::Answer(Reply::Anchor(Ok(AnchorReply::Undecided))));
        let commit = Decision::Commit(suspect.candidate.plus_micros(5));
        if is_early {
            world.state().apply((suspect.txn, 1), commit);
        } else {
            world.state().decide(&id_of(&suspect, 0), commit).unwrap();
        }
        assert_eq!(n.recoverer.run(&suspect).await, Ok(Outcome::Decided(commit)));
        assert!(world.state().prepares.is_empty());
        world.assert_clean();
    }
}

/// R18, gone: prepares are dropped, nothing is said of the outcome, the anchor is not acknowledged.
#[tokio::test(start_paused = true)]
async fn r18_gone_drops_prepares_only() {
    let (world, n) = dead(Kind::Prepare, Some(0), false).await;
    // Piece 1 alone is prepared, as its message would have done it; then the floor passes the deadline, and the anchor
    // can never be prepared (T12).
    let mut piece = world.sent(Kind::Prepare)[0].body.clone().unwrap();
    piece.piece = 1;
    piece.writes[0].key = piece.pieces[1].key.clone();
    world.state().prepare(piece, false).unwrap();
    let suspect = suspect_of(&world);
    world.state().raise_floor(b"", suspect.deadline);
    world.forget_trace();
    assert_eq!(n.recoverer.run(&suspect).await, Ok(Outcome::Gone));
    assert!(world.state().prepares.is_empty());
    assert_eq!(world.sent(Kind::Acked), []);
    world.assert_clean();
}

/// One flight per transaction and node, a bounded number of flights, and none left behind.
#[tokio::test(start_paused = true)]
async fn r18_one_flight_per_transaction() {
    use isochrone_shard::api::Recover;
    let (world, n) = dead(Kind::Decide, None, false).await;
    let suspect = suspect_of(&world);
    let background = isochrone_txn::RecoverInBackground(n.recoverer.clone());
    for _ in 0..5 {
        background.recover(suspect.clone());
    }
    assert_eq!(n.recoverer.in_flight(), 1);
    for i in 0..1_000u128 {
        background.recover(Suspect { txn: isochrone_base::TxnId(i), ..suspect.clone() });
    }
    assert_eq!(n.recoverer.in_flight(), Config::default().recoveries_max);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(n.recoverer.in_flight(), 0);
    assert!(world.state().prepares.is_empty());
    world.assert_clean();
}
