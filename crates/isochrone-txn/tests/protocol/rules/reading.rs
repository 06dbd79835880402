//! Reading: R5 to R8.

use super::*;

/// R5. Mistake: stale read after COMMIT was reported (no window).
#[tokio::test(start_paused = true)]
async fn r5_a_version_in_the_window_moves_the_snapshot_up() {
    let world = World::new(&[]);
    let writer = node(&world, 1, Config::default());
    let reader = node(&world, 2, Config { uncertainty: Duration::from_millis(500), ..Config::default() });
    let mut ser = serializable(&reader);
    let mut stale = begin(&reader, Isolation::RepeatableRead);
    let mut rc = begin(&reader, Isolation::ReadCommitted);
    assert_eq!(get(&mut ser, b"a").await, Ok(None));
    assert_eq!(get(&mut stale, b"k").await, Ok(None));
    tokio::time::advance(Duration::from_millis(10)).await;
    let c = write(&writer, &[(b"k", "new")]).await;
    rc.begin_statement();
    assert_eq!(get(&mut rc, b"k").await.unwrap().as_deref(), Some("new"));
    // What was read before is validated up to the new T: `a` is unchanged, `k` is not.
    assert_eq!(get(&mut ser, b"k").await.unwrap().as_deref(), Some("new"));
    assert!(ser.read_ts() >= c);
    let validated = world.sent(Kind::Validate);
    assert_eq!(validated[0].spans.len(), 1);
    assert_eq!(validated[0].spans[0].range, KeyRange::point(b"a"));
    assert!(validated[0].ts >= c);
    assert!(is_serialization(get(&mut stale, b"k").await));
    assert!(is_serialization(stale.commit().await));
    world.assert_clean();
}

/// R5: attempts at one statement share the window of the first, so that somebody who reads a hot row gets past it. What was
/// acknowledged before the first began is seen all the same.
#[tokio::test(start_paused = true)]
async fn r5_later_attempts_keep_to_the_window_of_the_first() {
    let world = World::new(&[]);
    let writer = node(&world, 1, Config::default());
    let reader = node(&world, 2, Config { uncertainty: Duration::from_millis(500), ..Config::default() });
    write(&writer, &[(b"k", "before")]).await;
    let first = serializable(&reader);
    let window_end = first.uncertain_to();
    assert!(window_end > first.read_ts());
    first.rollback();
    tokio::time::advance(Duration::from_millis(600)).await;
    // Without the cap a version that comes now counts as one that may have been acknowledged before.
    for (capped, written, seen) in [(false, "one", "one"), (true, "two", "one")] {
        let mut txn = serializable(&reader);
        let began = txn.read_ts();
        if capped {
            txn.cap_uncertainty(window_end);
        }
        tokio::time::advance(Duration::from_millis(10)).await;
        write(&writer, &[(b"k", written)]).await;
        let got = get(&mut txn, b"k").await.unwrap();
        assert_eq!((got.as_deref(), txn.read_ts() > began), (Some(seen), !capped));
    }
    world.assert_clean();
}

/// R5. Mistake: uncertainty window looks at versions only, not prepares. The transaction is reported as committed while
/// its prepares still stand.
#[tokio::test(start_paused = true)]
async fn r5_a_prepare_in_the_window_counts() {
    let world = World::new(&[b"m"]);
    let writer = node(&world, 1, Config::default());
    let reader = node(&world, 2, Config { uncertainty: Duration::from_millis(500), ..Config::default() });
    let mut txn = serializable(&reader);
    tokio::time::advance(Duration::from_millis(10)).await;
    let gate = Arc::new(Notify::new());
    world.script(Kind::Decide, None, 1, Action::Hold(gate.clone()));
    let mut w = serializable(&writer);
    put(&mut w, b"a", "1");
    put(&mut w, b"z", "1");
    let c = w.commit().await.unwrap();
    let read = tokio::spawn(async move {
        let got = get(&mut txn, b"z").await;
        (got, txn.read_ts())
    });
    settle().await;
    gate.notify_one();
    let (got, ts) = read.await.unwrap();
    assert_eq!(got.unwrap().as_deref(), Some("1"));
    assert!(ts >= c);
    world.assert_clean();
}

/// R5, last sentence: a lock that waited moves T up, and what was read before must be unchanged.
#[tokio::test(start_paused = true)]
async fn r5_a_lock_that_waited_moves_up() {
    let (world, n) = setup(&[]);
    write(&n, &[(b"k", "0"), (b"other", "0")]).await;
    for (isolation, read_before, ok) in [
        (Isolation::Serializable, false, true),
        (Isolation::Serializable, true, false),
        (Isolation::RepeatableRead, true, false),
        (Isolation::ReadCommitted, true, true),
    ] {
        let mut holder = begin(&n, Isolation::ReadCommitted);
        holder.get(b"k", Lock::Exclusive).await.unwrap();
        let mut waiter = begin(&n, isolation);
        assert_eq!(get(&mut waiter, b"other").await.unwrap().as_deref(), Some("0"));
        if read_before {
            get(&mut waiter, b"k").await.unwrap();
        }
        let task = tokio::spawn(async move {
            let got = waiter.get(b"k", Lock::Exclusive).await;
            (waiter, got)
        });
        settle().await;
        put(&mut holder, b"k", "1");
        let c = holder.commit().await.unwrap();
        let (mut waiter, got) = task.await.unwrap();
        assert_eq!(got.is_ok(), ok, "{isolation:?} {read_before}: {got:?}");
        if ok {
            assert_eq!(got.unwrap().unwrap().as_ref(), b"1");
            put(&mut waiter, b"k", "0");
            assert!(waiter.commit().await.unwrap() > c);
        } else {
            drop(waiter);
            write(&n, &[(b"k", "0")]).await;
        }
        assert!(world.state().locks.is_empty());
    }
    world.assert_clean();
}

/// At SERIALIZABLE, a row that changed since the snapshot and is locked without waiting also moves T up.
#[tokio::test(start_paused = true)]
async fn r5_a_lock_on_a_newer_row_moves_up() {
    let (world, n) = setup(&[]);
    let mut txn = serializable(&n);
    let c = write(&n, &[(b"k", "new")]).await;
    assert_eq!(txn.get(b"k", Lock::Exclusive).await.unwrap().unwrap().as_ref(), b"new");
    assert!(txn.read_ts() > c);
    world.assert_clean();
}

/// R7: own writes overlay what is read, also in pages and backwards; after a rollback to a savepoint they are gone.
#[tokio::test(start_paused = true)]
async fn r7_own_writes_are_seen() {
    let (world, n) = setup(&[b"c"]);
    write(&n, &[(b"a", "a"), (b"b", "b"), (b"d", "d")]).await;
    let mut txn = serializable(&n);
    txn.put(b"b".to_vec(), None).unwrap();
    let savepoint = txn.savepoint();
    put(&mut txn, b"c", "mine");
    put(&mut txn, b"d", "mine");
    assert_eq!(get(&mut txn, b"b").await, Ok(None));
    assert_eq!(get(&mut txn, b"d").await.unwrap().as_deref(), Some("mine"));
    for reverse in [false, true] {
        let mut keys = Vec::new();
        let mut rest = Some(KeyRange::all());
        while let Some(range) = rest {
            let page = txn.scan(&range, ScanOptions { reverse, rows_max: 1 }).await.unwrap();
            keys.extend(page.rows.iter().map(|(k, v)| [k.as_ref(), b"=", v.as_ref()].concat()));
            rest = page.rest;
        }
        let mut want = vec![b"a=a".to_vec(), b"c=mine".to_vec(), b"d=mine".to_vec()];
        if reverse {
            want.reverse();
        }
        assert_eq!(keys, want);
    }
    txn.rollback_to(savepoint);
    assert_eq!(txn.scan(&KeyRange::all(), FORWARD).await.unwrap().rows.len(), 1);
    assert_eq!(get(&mut txn, b"d").await.unwrap().as_deref(), Some("d"));
    txn.commit().await.unwrap();
    world.assert_clean();
}

/// R7: a read that is abandoned stays in V.
#[tokio::test(start_paused = true)]
async fn r7_an_abandoned_read_is_validated() {
    let (world, n) = setup(&[]);
    let mut txn = serializable(&n);
    let gate = Arc::new(Notify::new());
    world.script(Kind::Get, None, 1, Action::Hold(gate));
    tokio::select! {
        biased;
        _ = txn.get(b"k", Lock::None) => unreachable!("held"),
        () = settle() => {}
    }
    write(&n, &[(b"k", "1")]).await;
    put(&mut txn, b"x", "1");
    assert!(is_serialization(txn.commit().await));
    world.assert_clean();
}

/// R8: without writes and locks nothing is sent; locked rows are validated.
#[tokio::test(start_paused = true)]
async fn r8_read_only_transactions() {
    let (world, n) = setup(&[]);
    write(&n, &[(b"k", "1")]).await;
    let mut txn = serializable(&n);
    get(&mut txn, b"k").await.unwrap();
    world.forget_trace();
    txn.commit().await.unwrap();
    assert_eq!(world.kinds(), []);

    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        for changed in [false, true] {
            let mut txn = begin(&n, isolation);
            txn.get(b"k", Lock::Exclusive).await.unwrap();
            // The lock is lost with its leaseholder: memory proves nothing.
            world.state().locks.clear();
            if changed {
                write(&n, &[(b"k", "2")]).await;
            }
            world.forget_trace();
            let got = txn.commit().await;
            assert_eq!(world.kinds(), [Kind::Validate]);
            assert_eq!(is_serialization(got), changed);
        }
    }
    let mut txn = n.coordinator.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    assert_eq!(txn.put(b"k".to_vec(), None), Err(Error::ReadOnly));
    assert_eq!(txn.get(b"k", Lock::Exclusive).await, Err(Error::ReadOnly));
    assert_eq!(get(&mut txn, b"k").await.unwrap().as_deref(), Some("2"));
    txn.commit().await.unwrap();
    world.assert_clean();
}
