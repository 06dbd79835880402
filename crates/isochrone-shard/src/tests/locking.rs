//! A request that locks a row and reads it.

use std::task::Poll;
use std::time::Duration;

use isochrone_base::{Key, Timestamp, TxnId};

use super::harness::*;
use crate::api::*;

const CHANGED: LockedRow = LockedRow::Unread(Locked { waited: true });

fn ask(w: &World, txn: u128, ts: Timestamp) -> BoxFuture<'_, Result<LockedRow, Error>> {
    w.client.lock_and_read(
        crate::api::ReadAs::exactly(TxnId(txn), ts),
        b"a",
        LockMode::Update,
        crate::api::LockIf::Always,
        Duration::from_secs(1),
    )
}

#[test]
fn only_the_newest_version_comes_with_the_lock() {
    let w = World::new();
    let before = w.now();
    w.get(9, "b", before).unwrap();
    assert_eq!(now(ask(&w, 2, before)), Ok(LockedRow::Newest(None)));
    let ts = w.put(1, "a", "x");
    let row = Some(Seen { value: "x".into(), ts });
    assert!(matches!(now(ask(&w, 2, before)), Ok(LockedRow::Latest(latest)) if latest.row == row));
    assert_eq!(now(ask(&w, 2, w.now())), Ok(LockedRow::Newest(row.clone())));

    let mut next = ask(&w, 3, w.now());
    assert!(poll(&mut next).is_pending());
    w.client.unlock(TxnId(2), &[Key::from("a")]);
    assert!(matches!(poll(&mut next), Poll::Ready(Ok(LockedRow::Latest(latest))) if latest.row == row));
}

#[test]
fn a_row_that_is_being_written_is_not_read() {
    for mode in [Mode::AtMax, Mode::Staged] {
        let w = World::new();
        let before = w.now();
        w.get(9, "b", before).unwrap();
        w.prepare(&pair(1, w.now(), mode).0);
        for ts in [before, w.now()] {
            assert_eq!(now(ask(&w, 2, ts)), Ok(CHANGED), "{mode:?}");
        }
    }
}

#[test]
fn r4_the_read_pushes_later_writes() {
    let w = World::new();
    let (write, ts) = (one(1, &[("a", "x")], None, w.now()), w.now());
    w.get(9, "b", ts).unwrap();
    assert_eq!(now(ask(&w, 2, ts)), Ok(LockedRow::Newest(None)));
    assert!(matches!(w.commit1(&write), Prepared::Committed(c) if c > ts));
}
