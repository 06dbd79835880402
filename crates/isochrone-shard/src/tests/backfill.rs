//! A backfill leaves out what others have written since its rows were read (R33).

use std::task::Poll;

use isochrone_base::Timestamp;

use super::harness::*;
use crate::api::*;

fn backfill(w: &World, txn: u128, since: Timestamp) -> Piece {
    Piece {
        mode: Mode::Backfill,
        ..one(txn, &[("a", "old"), ("b", "old"), ("c", "old")], Some(since), w.now())
    }
}

fn values(w: &World) -> [String; 3] {
    ["a", "b", "c"].map(|key| w.get(9, key, w.now()).unwrap().unwrap_or_default())
}

#[test]
fn r33_later_writes_and_deletions_of_absent_keys_stay() {
    let w = World::new();
    let since = w.now();
    let mut later = one(1, &[("a", "new"), ("b", "")], None, w.now());
    later.writes[1].value = None;
    w.commit1(&later);
    // Nothing is left of the second one.
    for txn in [2, 3] {
        assert!(matches!(w.commit1(&backfill(&w, txn, since)), Prepared::Committed(_)));
        assert_eq!(values(&w), ["new", "", "old"]);
    }
    assert_eq!(w.versions("c").len(), 1);
    assert!(matches!(now(w.client.prepare(backfill(&w, 4, since))), Err(Error::Invalid(_))));
}

#[test]
fn r33_a_prepare_is_waited_for() {
    for (commits, expected) in [(true, "new"), (false, "old")] {
        let w = World::new();
        let (since, writer) = (w.now(), one(1, &[("b", "new")], None, w.now()));
        let Prepared::At(p) = w.prepare(&writer) else { panic!("not prepared") };
        let mut filling = w.client.commit1(backfill(&w, 2, since));
        assert!(poll(&mut filling).is_pending());
        w.decide(&writer, if commits { Decision::Commit(p) } else { Decision::Abort }).unwrap();
        assert!(matches!(poll(&mut filling), Poll::Ready(Ok(Prepared::Committed(_)))));
        assert_eq!(values(&w), ["old", expected, "old"]);
    }
}

#[test]
fn r33_a_noticed_write_stays_too() {
    let w = World::new();
    let (since, writer) = (w.now(), one(1, &[("b", "new")], None, w.now()));
    let Prepared::At(p) = w.prepare(&writer) else { panic!("not prepared") };
    w.notify(&writer, p);
    assert!(matches!(w.commit1(&backfill(&w, 2, since)), Prepared::Committed(_)));
    assert_eq!(values(&w), ["old", "new", "old"]);
}
