//! Locks by level, claims (X10), what a rollback to a savepoint undoes (X9), and new attempts (CM7).

use isochrone_kv::{Claim, Conflict, Read};

use super::*;

fn text(value: &str) -> Bytes {
    Bytes::copy_from_slice(value.as_bytes())
}

async fn delete(node: &Node, key: &[u8]) {
    let mut txn = serializable(node);
    txn.put(key.to_vec(), None).unwrap();
    txn.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn repeatable_read_fails_only_for_the_row_that_it_locks() {
    let (_, n) = setup(&[]);
    write(&n, &[(b"read", "old"), (b"same", "old"), (b"updated", "old"), (b"deleted", "old")]).await;
    let mut txn = begin(&n, Isolation::RepeatableRead);
    let (snapshot, mark) = (txn.read_ts(), txn.savepoint());
    get(&mut txn, b"read").await.unwrap();
    write(&n, &[(b"read", "new"), (b"updated", "new"), (b"inserted", "new")]).await;
    delete(&n, b"deleted").await;
    for (key, expected) in [
        (&b"same"[..], Ok(Some(text("old")))),
        (b"inserted", Ok(None)),
        (b"updated", Err(Error::Serialization(Conflict::Updated(b"updated".to_vec())))),
        (b"deleted", Err(Error::Serialization(Conflict::Deleted(b"deleted".to_vec())))),
    ] {
        assert_eq!(txn.read(key, Read::LockRow(Lock::Exclusive)).await.map(|found| found.value), expected);
        txn.rollback_to(mark);
    }
    assert_eq!(txn.read_ts(), snapshot);
    txn.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_absent_row_is_not_kept_locked_below_serializable() {
    for (isolation, locks) in [(Isolation::ReadCommitted, 0), (Isolation::Serializable, 1)] {
        let (world, n) = setup(&[]);
        let mut txn = begin(&n, isolation);
        assert_eq!(txn.read(b"k", Read::LockRow(Lock::Exclusive)).await.map(|found| found.value), Ok(None));
        assert_eq!(world.state().locks.len(), locks);
    }
}

#[tokio::test(start_paused = true)]
async fn x9_a_rollback_releases_locks_and_pins() {
    let (world, n) = setup(&[]);
    write(&n, &[(b"kept", "1"), (b"locked", "1")]).await;
    let mut txn = begin(&n, Isolation::ReadCommitted);
    txn.read(b"kept", Read::LockRow(Lock::Exclusive)).await.unwrap();
    let mark = txn.savepoint();
    txn.read(b"kept", Read::LockRow(Lock::Exclusive)).await.unwrap();
    txn.read(b"locked", Read::LockRow(Lock::Exclusive)).await.unwrap();
    assert_eq!(txn.claim(b"claimed").await, Ok(Claim::Free));
    put(&mut txn, b"claimed", "1");
    txn.scan(&KeyRange::all(), FORWARD).await.unwrap();
    txn.pin_since(KeyRange::point(b"pinned"), txn.read_ts()).unwrap();
    txn.rollback_to(mark);
    assert_eq!(Vec::from_iter(world.state().locks.keys().cloned()), [b"kept"]);
    write(&n, &[(b"locked", "2"), (b"claimed", "2"), (b"pinned", "2")]).await;
    put(&mut txn, b"kept", "2");
    txn.commit().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn x10_a_claim_waits_for_the_outcome_of_another() {
    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead] {
        for commits in [false, true] {
            let (world, n) = setup(&[]);
            let (mut first, mut second) = (begin(&n, isolation), begin(&n, isolation));
            assert_eq!(first.claim(b"k").await, Ok(Claim::Free));
            put(&mut first, b"k", "first");
            let ends = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                if commits { first.commit().await.map(drop).unwrap() } else { first.rollback() }
            };
            let (claim, ()) = tokio::join!(second.claim(b"k"), ends);
            let taken = Claim::Taken { value: text("first"), after_snapshot: true };
            assert_eq!(claim, Ok(if commits { taken } else { Claim::Free }));
            assert_eq!(world.state().locks.len(), usize::from(!commits));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn x10_a_lost_claim_does_not_overwrite() {
    let (world, n) = setup(&[]);
    let mut txn = begin(&n, Isolation::ReadCommitted);
    assert_eq!(txn.claim(b"k").await, Ok(Claim::Free));
    put(&mut txn, b"k", "late");
    world.state().locks.clear();
    write(&n, &[(b"k", "early")]).await;
    assert!(is_serialization(txn.commit().await));
    assert_eq!(world.value(b"k").as_deref(), Some("early"));
}

#[tokio::test(start_paused = true)]
async fn x11_key_share_minds_only_a_deletion() {
    for isolation in [Isolation::ReadCommitted, Isolation::RepeatableRead] {
        for deletes in [false, true] {
            let (world, n) = setup(&[b"m"]);
            write(&n, &[(b"parent", "old")]).await;
            let mut txn = begin(&n, isolation);
            assert_eq!(
                txn.read(b"parent", Read::LockRow(Lock::KeyShare)).await.map(|found| found.value),
                Ok(Some(text("old")))
            );
            put(&mut txn, b"child", "1");
            // These writers take no lock, as if the holder's had been lost.
            if deletes {
                delete(&n, b"parent").await
            } else {
                _ = write(&n, &[(b"parent", "new")]).await
            }
            assert_eq!(is_serialization(txn.commit().await), deletes);
            assert_eq!(world.value(b"child").is_none(), deletes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_of_a_locked_row_is_written_whatever_was_read() {
    for (isolation, commits) in [(Isolation::ReadCommitted, true), (Isolation::Serializable, false)] {
        let (_, n) = setup(&[]);
        let mut txn = begin(&n, isolation);
        txn.scan(&KeyRange::all(), FORWARD).await.unwrap();
        write(&n, &[(b"entry", "1")]).await;
        txn.put_entry(b"entry".to_vec(), None).unwrap();
        assert_eq!(txn.commit().await.is_ok(), commits);
    }
}

#[tokio::test(start_paused = true)]
async fn cm7_a_commit_that_recovery_has_aborted_is_tried_again_once() {
    let (world, n) = setup(&[b"m"]);
    let aborted = Reply::Prepared(Ok(Prepared::Refused("aborted before".into())));
    world.script(Kind::Prepare, Some(1), 1, Action::Answer(aborted));
    let mut txn = begin(&n, Isolation::ReadCommitted);
    put(&mut txn, b"a", "1");
    put(&mut txn, b"z", "1");
    txn.commit().await.unwrap();
    settle().await;
    assert_eq!(world.sent(Kind::Prepare).len(), 4);
    assert_eq!([b"a", b"z"].map(|key| world.state().rows[&key[..]].len()), [1, 1]);
    world.assert_clean();
}

#[tokio::test(start_paused = true)]
async fn a_serializable_claim_does_not_hide_a_deletion() {
    let (world, n) = setup(&[]);
    write(&n, &[(b"k", "old")]).await;
    let mut txn = serializable(&n);
    delete(&n, b"k").await;
    assert_eq!(txn.claim(b"k").await, Ok(Claim::Free));
    txn.read(b"k", Read::LockRow(Lock::Exclusive)).await.unwrap();
    put(&mut txn, b"k", "updated");
    assert!(is_serialization(txn.commit().await));
    assert_eq!(world.value(b"k"), None);
}

#[tokio::test(start_paused = true)]
async fn a_read_only_snapshot_is_not_refreshed() {
    let (_, n) = setup(&[]);
    write(&n, &[(b"k", "old")]).await;
    let options =
        TxnOptions { isolation: Isolation::RepeatableRead, read_only: true, ..TxnOptions::default() };
    let mut txn = n.coordinator.begin(options);
    txn.observe().await;
    get(&mut txn, b"k").await.unwrap();
    write(&n, &[(b"k", "new")]).await;
    assert!(matches!(txn.refresh().await, Err(Error::Serialization(_))));
}
