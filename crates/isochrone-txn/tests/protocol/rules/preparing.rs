//! Preparing: R9 to R13.

use isochrone_kv::Read;

use super::*;

/// R9. Mistake: only-read shards validated after prepares left (write skew).
#[tokio::test(start_paused = true)]
async fn r9_only_read_shards_are_validated_first() {
    let (world, n) = setup(&[b"h", b"p"]);
    let mut txn = serializable(&n);
    get(&mut txn, b"z").await.unwrap();
    put(&mut txn, b"a", "1");
    put(&mut txn, b"h", "1");
    world.forget_trace();
    txn.commit().await.unwrap();
    let kinds = world.kinds();
    assert_eq!(kinds[..3], [Kind::Validate, Kind::Prepare, Kind::Prepare]);
    let prepares = world.sent(Kind::Prepare);
    assert_eq!(world.sent(Kind::Validate)[0].ts, prepares[0].body.as_ref().unwrap().candidate);
    settle().await;

    // A failed step 2 is an ABORT at once: no prepare leaves.
    let mut txn = serializable(&n);
    get(&mut txn, b"z").await.unwrap();
    write(&n, &[(b"z", "changed")]).await;
    put(&mut txn, b"a", "2");
    put(&mut txn, b"h", "2");
    world.forget_trace();
    assert!(is_serialization(txn.commit().await));
    assert_eq!(world.kinds(), [Kind::Validate]);

    // And an unreachable one: nothing was committed, and that is certain.
    let mut txn = serializable(&n);
    get(&mut txn, b"z").await.unwrap();
    put(&mut txn, b"a", "3");
    put(&mut txn, b"h", "3");
    world.forget_trace();
    world.script(Kind::Validate, None, 1_000, Action::Lose);
    assert!(matches!(txn.commit().await, Err(Error::Unavailable(_))));
    assert!(world.kinds().iter().all(|k| *k == Kind::Validate));
    assert!(world.kinds().len() <= Config::default().attempts_max as usize);
    world.assert_clean();
}

/// Section 1, V with SKIP LOCKED: the returned rows, not the gaps and the skipped ones. Who does not want to wait hears so
/// at once, and what is gone is given back.
#[tokio::test(start_paused = true)]
async fn r9_skip_locked_validates_what_it_returns() {
    let (world, n) = setup(&[b"m"]);
    write(&n, &[(b"a", "1"), (b"b", "1"), (b"c", "1"), (b"z", "1")]).await;
    let mut holder = serializable(&n);
    holder.get(b"a", Lock::Exclusive).await.unwrap();
    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        let mut txn = begin(&n, isolation);
        let range = KeyRange::new(*b"a", *b"y");
        let options = ScanOptions { reverse: false, rows_max: 100 };
        let page = txn.peek_scan(&range, options).await.unwrap();
        assert!(page.rows.len() >= 3);
        assert!(txn.peek(b"z").await.unwrap().is_some());
        assert_eq!(
            txn.read(b"a", Read::TryLockRow(Lock::Exclusive)).await,
            Err(Error::LockTimeout(Duration::ZERO))
        );
        assert_eq!(
            txn.read(b"nothing", Read::TryLockRow(Lock::Exclusive)).await.map(|found| found.value),
            Ok(None)
        );
        assert!(!world.state().locks.contains_key(b"nothing".as_slice()));
        assert!(txn.read(b"b", Read::TryLockRow(Lock::Exclusive)).await.unwrap().value.is_some());
        // Everything but what was returned changes meanwhile.
        write(&n, &[(b"c", "2"), (b"d", "2"), (b"nothing", "2"), (b"z", "2")]).await;
        let mut gone = serializable(&n);
        put(&mut gone, b"nothing", "");
        gone.put(b"nothing".to_vec(), None).unwrap();
        gone.commit().await.unwrap();
        settle().await;
        put(&mut txn, b"q", "1");
        world.forget_trace();
        txn.commit().await.unwrap_or_else(|e| panic!("{isolation:?}: {e}"));
        settle().await;
        let mut validated = Vec::new();
        for kind in [Kind::Commit1, Kind::Validate] {
            for sent in world.sent(kind) {
                validated.extend(sent.body.iter().flat_map(|p| p.validate.iter().map(|s| s.range.clone())));
            }
        }
        assert!(validated.iter().all(|r| *r == KeyRange::point(b"b")), "{validated:?}");
    }
    // What is returned counts.
    let mut txn = begin(&n, Isolation::ReadCommitted);
    txn.read(b"b", Read::TryLockRow(Lock::Exclusive)).await.unwrap();
    world.state().locks.clear();
    write(&n, &[(b"b", "9")]).await;
    put(&mut txn, b"q", "2");
    assert!(is_serialization(txn.commit().await));
    drop(holder);
}

/// Section 1, W and V. Mistakes: row read and written not validated (lock trusted); at-max although locked-only rows
/// must hold; anchor is not a participant.
#[tokio::test(start_paused = true)]
async fn r9_what_is_written_what_is_validated_and_the_mode() {
    let (world, n) = setup(&[b"m"]);
    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        // Pure read-modify-write by key: at-max, and every write says what it has seen.
        let mut txn = begin(&n, isolation);
        for key in [b"a", b"z"] {
            txn.get(key, Lock::Exclusive).await.unwrap();
            put(&mut txn, key, "1");
        }
        put(&mut txn, b"blind", "1");
        world.forget_trace();
        txn.commit().await.unwrap();
        settle().await;
        for sent in world.sent(Kind::Prepare) {
            let piece = sent.body.unwrap();
            assert_eq!(piece.mode, Mode::AtMax);
            assert!(piece.validate.is_empty());
            assert!(piece.pieces.iter().any(|p| p.piece == piece.anchor));
            assert_eq!(piece.pieces.len(), 2);
            for w in piece.writes {
                assert_eq!(w.seen.is_none(), w.key == b"blind", "{:?}", w.key);
            }
        }

        // A row that is locked and not written holds at every level; one that is only read, at SERIALIZABLE.
        let mut txn = begin(&n, isolation);
        txn.get(b"locked", Lock::Exclusive).await.unwrap();
        get(&mut txn, b"read").await.unwrap();
        put(&mut txn, b"a", "2");
        put(&mut txn, b"z", "2");
        world.forget_trace();
        txn.commit().await.unwrap();
        settle().await;
        let pieces: Vec<_> = world.sent(Kind::Prepare).into_iter().map(|s| s.body.unwrap()).collect();
        assert!(pieces.iter().all(|p| p.mode == Mode::AtCandidate));
        let mut spans: Vec<_> =
            pieces.iter().flat_map(|p| p.validate.iter().map(|s| s.range.clone())).collect();
        spans.sort();
        let mut want = vec![KeyRange::point(b"locked"), KeyRange::point(b"read")];
        want.truncate(if isolation == Isolation::Serializable { 2 } else { 1 });
        assert_eq!(spans, want);
    }
    world.assert_clean();
}

/// R11.5. Mistakes: row read and written not validated; snapshot isolation pushes over a newer version (lost update).
#[tokio::test(start_paused = true)]
async fn r11_first_committer_wins_at_every_level() {
    let (world, n) = setup(&[b"m"]);
    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        for locked in [false, true] {
            let mut txn = begin(&n, isolation);
            let lock = if locked { Lock::Exclusive } else { Lock::None };
            txn.get(b"z", lock).await.unwrap();
            world.state().locks.clear();
            write(&n, &[(b"z", "theirs")]).await;
            put(&mut txn, b"a", "mine");
            put(&mut txn, b"z", "mine");
            assert!(is_serialization(txn.commit().await), "{isolation:?}");
            settle().await;
            assert!(world.state().prepares.is_empty());
        }
    }
    assert_eq!(world.value(b"a"), None);
    world.assert_clean();
}

/// SERIALIZABLE forbids write skew, REPEATABLE READ allows it; phantoms count.
#[tokio::test(start_paused = true)]
async fn serializable_validates_spans() {
    for cuts in [&[][..], &[b"m".as_slice()][..]] {
        for (isolation, ok) in [(Isolation::Serializable, false), (Isolation::RepeatableRead, true)] {
            let (world, n) = setup(cuts);
            let (mut a, mut b) = (begin(&n, isolation), begin(&n, isolation));
            assert!(a.scan(&KeyRange::all(), FORWARD).await.unwrap().rows.is_empty());
            assert!(b.scan(&KeyRange::all(), FORWARD).await.unwrap().rows.is_empty());
            put(&mut a, b"a", "1");
            put(&mut b, b"z", "1");
            a.commit().await.unwrap();
            assert_eq!(b.commit().await.is_ok(), ok, "{isolation:?} {cuts:?}");
            world.assert_clean();
        }
    }
}

/// R12. Mistake: refusal without record reported as ABORT (also for commit1): a second copy commits.
#[tokio::test(start_paused = true)]
async fn r12_an_unrecorded_refusal_is_no_abort() {
    for keys in [&[b"a".as_slice()][..], &[b"a".as_slice(), b"z".as_slice()][..]] {
        let (world, n) = setup(&[b"m"]);
        world.state().unrecorded_refusals = true;
        let kind = if keys.len() == 1 { Kind::Commit1 } else { Kind::Prepare };
        let gate = Arc::new(Notify::new());
        // The first copy is under way when the second one is refused without a record.
        world.script(kind, Some(0), 1, Action::Late(gate.clone()));
        let refusal = Reply::Prepared(Err(api::Error::Conflict("busy".into())));
        world.script(kind, Some(0), 1, Action::Answer(refusal));
        let mut txn = serializable(&n);
        for key in keys {
            put(&mut txn, key, "1");
        }
        let got = txn.commit().await;
        assert!(is_serialization(got));
        let decides = world.sent(Kind::Decide);
        assert_eq!(decides[0].decision, Some(Decision::Abort));
        gate.notify_one();
        settle().await;
        assert_eq!((world.value(b"a"), world.state().prepares.len()), (None, 0));
        world.assert_clean();
    }
}

/// The same, and the first copy has committed: then COMMIT is what the client hears.
#[tokio::test(start_paused = true)]
async fn r12_r19_the_anchor_knows_better_than_a_refusal() {
    let (world, n) = setup(&[]);
    world.script(Kind::Commit1, None, 1, Action::LoseAnswer);
    let refusal = Reply::Prepared(Err(api::Error::Conflict("busy".into())));
    world.script(Kind::Commit1, None, 1, Action::Answer(refusal));
    let mut txn = serializable(&n);
    put(&mut txn, b"a", "1");
    txn.commit().await.unwrap();
    assert_eq!(world.value(b"a").as_deref(), Some("1"));
    world.assert_clean();
}

/// R13. Mistakes: commit1 pushed while other shards were validated at C; commit1's resend.
#[tokio::test(start_paused = true)]
async fn r13_commit_in_one_piece() {
    let (world, n) = setup(&[b"m"]);
    world.script(Kind::Commit1, None, 1, Action::LoseAnswer);
    let mut txn = serializable(&n);
    get(&mut txn, b"a").await.unwrap();
    get(&mut txn, b"b").await.unwrap();
    put(&mut txn, b"a", "1");
    let c = txn.commit().await.unwrap();
    assert_eq!(world.state().rows[b"a".as_slice()].len(), 1, "a resend finds the record");
    let sent = world.sent(Kind::Commit1);
    assert_eq!((sent.len(), &sent[0].body), (2, &sent[1].body));
    let piece = sent[0].body.as_ref().unwrap();
    assert!(!piece.validated_elsewhere && piece.validate.len() == 1);
    assert_eq!(world.state().rows[b"a".as_slice()][0].0, c);

    world.assert_clean();
}

/// R13, CM6: pushed while other shards were validated at C. The attempt is over; the next one validates anew.
#[tokio::test(start_paused = true)]
async fn r13_a_pushed_commit_in_one_piece_is_tried_again_with_everything_validated_anew() {
    for changed in [false, true] {
        let (world, n) = setup(&[b"m"]);
        let mut txn = serializable(&n);
        get(&mut txn, b"z").await.unwrap();
        put(&mut txn, b"a", "2");
        // Somebody reads `a` in the future: the piece is pushed above C.
        let future = n.clock.now().plus_micros(1_000);
        let who = api::ReadAs::exactly(isochrone_base::TxnId(9), future);
        api::ShardClient::get(&*n.net, who, b"a").await.unwrap();
        let gate = Arc::new(Notify::new());
        world.script(Kind::Commit1, None, 1, Action::Hold(gate.clone()));
        let commit = tokio::spawn(txn.commit());
        settle().await;
        if changed {
            // Above C, and below the timestamp that the next attempt gets.
            write(&n, &[(b"z", "3")]).await;
        }
        gate.notify_one();
        let result = commit.await.unwrap();
        let mut sent = world.sent(Kind::Commit1);
        sent.retain(|s| s.body.as_ref().is_some_and(|p| p.writes[0].key == b"a"));
        let (first, second) = (sent[0].body.as_ref().unwrap(), sent.get(1).and_then(|s| s.body.as_ref()));
        assert!(first.validated_elsewhere);
        if changed {
            assert!(is_serialization(result) && second.is_none(), "no prepare left twice");
        } else {
            let (c, second) = (result.unwrap(), second.unwrap());
            assert!(c > future && second.candidate == c && second.txn != first.txn);
            assert_eq!(world.state().rows[b"a".as_slice()][0].0, c);
        }
        world.assert_clean();
    }
}

/// Every attempt has an id of its own, and a piece never changes between two copies of its message.
#[tokio::test(start_paused = true)]
async fn attempts_are_never_reused_and_pieces_never_change() {
    let (world, n) = setup(&[b"m"]);
    let mut ids = std::collections::BTreeSet::new();
    for _ in 0..20 {
        let mut txn = serializable(&n);
        assert!(ids.insert(txn.id()));
        put(&mut txn, b"a", "1");
        put(&mut txn, b"z", "1");
        world.forget_trace();
        world.script(Kind::Prepare, Some(1), 3, Action::LoseAnswer);
        txn.commit().await.unwrap();
        let copies: Vec<_> = world.sent(Kind::Prepare).into_iter().filter(|s| s.piece == 1).collect();
        assert_eq!(copies.len(), 4);
        assert!(copies.windows(2).all(|w| w[0].body == w[1].body));
        settle().await;
    }
    world.assert_clean();
}

/// Section 11: big values become pieces of their own, also on one shard.
#[tokio::test(start_paused = true)]
async fn big_transactions_have_more_pieces_on_one_shard() {
    let (world, n) = setup(&[]);
    let mut txn = serializable(&n);
    let value = Bytes::from(vec![1; 20 << 20]);
    for key in [b"a", b"b", b"c"] {
        txn.put(key.to_vec(), Some(value.clone())).unwrap();
    }
    let c = txn.commit().await.unwrap();
    settle().await;
    assert_eq!(world.sent(Kind::Prepare).len(), 3);
    for key in [b"a", b"b", b"c"] {
        assert_eq!(world.state().rows[key.as_slice()][0].0, c, "T1: one c");
    }
    world.assert_clean();
}

#[test]
fn r9_a_slow_validation_does_not_use_up_the_deadline() {
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn commit(keys: &[&[u8]]) {
        let (world, n) = setup(&[b"h", b"p"]);
        let mut txn = serializable(&n);
        get(&mut txn, b"z").await.unwrap();
        keys.iter().for_each(|key| put(&mut txn, key, "1"));
        let gate = Arc::new(Notify::new());
        world.script(Kind::Validate, None, 1, Action::Hold(gate.clone()));
        let task = tokio::spawn(txn.commit());
        settle().await;
        let first_deadline = n.clock.now().plus_micros(Config::default().deadline.as_micros() as u64);
        tokio::time::advance(Duration::from_secs(2)).await;
        world.state().raise_floor(b"", first_deadline);
        gate.notify_one();
        task.await.unwrap().unwrap();
        settle().await;
        assert!(keys.iter().all(|key| world.value(key).is_some()));
    }
    isochrone_base::bank::assert_finds("validation-uses-up-the-deadline", || commit(&[b"a"]));
    isochrone_base::bank::assert_finds("validation-uses-up-the-deadline", || commit(&[b"a", b"h"]));
}

#[test]
fn r9_a_wait_for_unfinished_commits_does_not_use_up_the_deadline() {
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn commit_twice() {
        let world = World::new(&[b"h", b"p", b"t"]);
        let n = node(&world, 1, Config { unfinished_max: 1, ..Config::default() });
        let commit = |keys: [&[u8]; 2]| {
            let mut txn = serializable(&n);
            keys.iter().for_each(|key| put(&mut txn, key, "1"));
            tokio::spawn(txn.commit())
        };
        let gate = Arc::new(Notify::new());
        world.script(Kind::Prepare, None, 1, Action::Hold(gate.clone()));
        let (first, second) = (commit([b"p", b"t"]), commit([b"a", b"h"]));
        settle().await;
        let first_deadline = n.clock.now().plus_micros(Config::default().deadline.as_micros() as u64);
        tokio::time::advance(Duration::from_secs(2)).await;
        world.state().raise_floor(b"", first_deadline);
        gate.notify_one();
        first.await.unwrap().unwrap();
        second.await.unwrap().unwrap();
    }
    isochrone_base::bank::assert_finds("validation-uses-up-the-deadline", commit_twice);
}
