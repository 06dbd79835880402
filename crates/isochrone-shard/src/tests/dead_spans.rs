//! A shard's reads learn dead spans, and its writes cut them (DD1 to DD3).

use isochrone_base::{Bytes, KeyRange, Timestamp, TxnId};
use isochrone_storage::mvcc;

use super::harness::*;
use crate::api::*;

const DEAD: usize = 256;

fn queue() -> KeyRange {
    KeyRange::new("a", "b")
}

/// A queue whose jobs are all deleted, and when that was.
fn drained() -> (World, Timestamp) {
    let w = World::new();
    let keys = Vec::from_iter((0..DEAD).map(|n| format!("a{n:03}")));
    let writes = Vec::from_iter(keys.iter().map(|key| (key.as_str(), "")));
    let Prepared::Committed(at) = w.commit1(&one(1, &writes, None, w.now())) else { panic!("refused") };
    (w, at)
}

fn scan(w: &World, who: ReadAs) -> Result<Page, Error> {
    now(w.client.scan(who, &queue(), false, 10, 1 << 20))
}

fn jobs(w: &World, ts: Timestamp) -> Vec<Bytes> {
    scan(w, as_of(9, ts)).unwrap().rows.into_iter().map(|row| row.0).collect()
}

fn validate(w: &World, seen: Timestamp) -> Result<(), Error> {
    now(w.client.validate(TxnId(9), vec![span("a", "b", seen)], w.now()))
}

/// The deletions that a read of the queue steps over.
fn steps(w: &World) -> usize {
    let view = w.shards.get(LEFT).unwrap().view(w.now());
    mvcc::CopiedRows::read(&view, &queue(), w.now(), isochrone_base::row::ColumnSet::ALL).unwrap();
    view.stepped_over()
}

#[test]
fn every_read_of_a_range_uses_the_spans() {
    assert_eq!(steps(&drained().0), DEAD);
    let reads: [fn(&World, Timestamp); 4] = [
        |w, deleted| assert_eq!(scan(w, as_of(9, w.now())).unwrap().newest, deleted),
        |w, deleted| validate(w, deleted).unwrap(),
        |w, deleted| {
            w.get(9, "c", w.now()).unwrap();
            let computed = w.client.compute_with(as_of(9, w.now()), &queue(), |_| Some(Bytes::new()));
            assert_eq!(computed.unwrap().newest, deleted);
        },
        |w, deleted| {
            let piece = one(w.now().0.into(), &[("c", "1")], None, w.now());
            let piece = Piece { validate: vec![span("a", "b", deleted)], ..piece };
            assert!(matches!(w.commit1(&piece), Prepared::Committed(_)));
        },
    ];
    for read in reads {
        let (w, deleted) = drained();
        read(&w, deleted);
        assert_eq!(steps(&w), 0);
        read(&w, deleted);
    }
}

#[test]
fn dd1_a_row_that_came_and_went_is_seen_by_older_snapshots() {
    let (w, deleted) = drained();
    assert!(jobs(&w, w.now()).is_empty());
    let piece = one(2, &[("a100", "job")], None, w.now());
    let Prepared::At(inserted) = w.prepare(&piece) else { panic!("not prepared") };
    w.decide(&piece, Decision::Commit(inserted)).unwrap();
    assert_eq!(jobs(&w, w.now()), ["a100"]);
    w.put(3, "a100", "");
    assert!(jobs(&w, w.now()).is_empty());
    assert_eq!(steps(&w), 0);

    assert_eq!(jobs(&w, inserted), ["a100"]);
    assert!(matches!(validate(&w, deleted), Err(Error::Conflict(_))));
    let uncertain = ReadAs { uncertain_to: w.now(), ..as_of(9, deleted) };
    assert!(matches!(scan(&w, uncertain), Err(Error::Uncertain(_))));
}

#[test]
fn dd2_a_row_that_is_written_while_a_span_is_learned_is_found() {
    // The scan takes the first snapshot, and learning takes the second.
    for nth in [1, 2] {
        let (w, _) = drained();
        w.get(9, "c", w.now()).unwrap();
        let (before, client, piece) = (w.now(), w.client.clone(), one(2, &[("a100", "job")], None, w.now()));
        w.hooked.at_read(nth, move || drop(now(client.commit1(piece))));
        assert!(jobs(&w, before).is_empty() && w.hooked.fired());
        assert_eq!(jobs(&w, w.now()), ["a100"]);
    }
}
