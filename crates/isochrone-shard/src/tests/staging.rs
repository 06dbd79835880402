//! R26 to R31 at the shard: what is staged, fixed, and who is alive.

use std::task::Poll;
use std::time::Duration;

use isochrone_base::{KeyRange, ShardId, Timestamp, TxnId, bank};
use isochrone_storage::Engine;

use super::harness::*;
use crate::api::*;
use crate::{Config, Shards};

/// The pieces of a staged transaction: each knows itself and the anchor. And all of them, for the anchor.
pub(super) fn staged(
    txn: u128,
    writes: &[&[(&str, &str)]],
    candidate: Timestamp,
) -> (Vec<Piece>, Vec<PieceRef>) {
    let mut all = pieces(txn, writes, None, candidate, Mode::Staged);
    let refs = all[0].pieces.clone();
    for p in &mut all {
        p.pieces.retain(|r| r.piece == 0 || r.piece == p.piece);
    }
    (all, refs)
}

pub(super) fn commit(w: &World, all: &[Piece], refs: &[PieceRef]) -> Timestamp {
    let c = w.now();
    let list = |p: &Piece| if p.piece == 0 { refs.to_vec() } else { Vec::new() };
    let ps = all.iter().map(|p| match w.fix(p, c, &list(p)) {
        Prepared::At(p) => p,
        other => panic!("{other:?}"),
    });
    let c = ps.max().unwrap();
    assert_eq!(w.decide(&all[0], Decision::Commit(c)), Ok(AnchorReply::Decided(Decision::Commit(c))));
    c
}

#[test]
fn r27_readers_pass_and_writers_wait() {
    let w = World::new();
    w.put(1, "a", "old");
    let (all, refs) = staged(2, &[&[("a", "new")], &[("z", "new")]], w.now());
    for p in &all {
        assert_eq!(w.prepare(p), Prepared::Staged);
        assert_eq!(w.prepare(p), Prepared::Staged, "a copy");
        assert_eq!(w.record(p), Record::Staged);
    }
    let read_at = w.now();
    assert_eq!(w.get(3, "a", read_at).unwrap().as_deref(), Some("old"));
    assert!(matches!(w.prepare(&pair(4, w.now(), Mode::AtMax).0), Prepared::Refused(_)));
    // Closed timestamps and `resolved` go on meanwhile.
    w.pass(5_000);
    now(w.client.tick()).unwrap();
    assert!(w.shards.get(LEFT).unwrap().state().resolved > read_at);
    let c = commit(&w, &all, &refs);
    assert!(c > read_at && w.shards.states().iter().all(|s| c > s.closed));
    w.resolve(&all[1], Decision::Commit(c)).unwrap();
    assert_eq!((w.versions("a")[0].0, w.versions("z")[0].0), (c, c));
}

#[test]
fn r28_a_piece_is_fixed_above_the_reads_that_passed_it() {
    bank::assert_finds("staged-ignores-reads", || {
        let w = World::new();
        let (all, refs) = staged(1, &[&[("a", "x")]], w.now());
        w.prepare(&all[0]);
        w.pass(10);
        let read_at = w.now();
        assert_eq!(w.get(2, "a", read_at), Ok(None));
        assert!(matches!(w.fix(&all[0], read_at.prev(), &refs), Prepared::At(p) if p > read_at));
    });
}

/// R28, R3: from the evaluation of the fix on, who reads at or above p waits; a fix that is not logged leaves nothing.
#[test]
fn r28_a_fix_in_flight_counts_as_prepared() {
    let w = World::new();
    let (all, _) = staged(1, &[&[("a", "x")]], w.now());
    w.prepare(&all[0]);
    assert_eq!(w.get(2, "a", w.now()), Ok(None));
    w.hold();
    let fix = || Fix { id: id(&all[0], 0), candidate: w.now(), max_ts: Timestamp::MAX, pieces: vec![] };
    let mut first = w.client.fix(fix());
    assert!(poll(&mut first).is_pending());
    let t = w.now();
    let mut read = w.client.get(as_of(2, t), b"a");
    assert!(poll(&mut read).is_pending());
    w.refuse(0);
    assert!(matches!(poll(&mut first), Poll::Ready(Err(Error::NotServed(_)))));
    assert_eq!(poll(&mut read), Poll::Ready(Ok(None)), "it looks again at once");
    // The next one comes above that read.
    w.unhold();
    match now(w.client.fix(Fix { candidate: t.prev(), ..fix() })).unwrap() {
        Prepared::At(p) => assert!(p > t, "T5"),
        other => panic!("{other:?}"),
    }
    assert!(poll(&mut w.client.get(as_of(3, w.now()), b"a")).is_pending());
}

#[test]
fn r28_above_max_ts_and_without_a_record_it_is_refused() {
    let w = World::new();
    let (all, _) = staged(1, &[&[("a", "x")]], w.now());
    let fix = Fix { id: id(&all[0], 0), candidate: w.now(), max_ts: Timestamp::MIN, pieces: vec![] };
    assert!(matches!(now(w.client.fix(fix.clone())), Ok(Prepared::Refused(_))));
    w.prepare(&all[0]);
    assert!(matches!(now(w.client.fix(fix)), Ok(Prepared::Refused(_))));
    assert_eq!(w.record(&all[0]), Record::Staged, "the coordinator says what follows");
}

/// T14: what has no timestamp is not committed, whoever asks.
#[test]
fn r29_nothing_is_committed_before_it_is_fixed() {
    let w = World::new();
    let (all, _) = staged(1, &[&[("a", "x")], &[("z", "x")]], w.now());
    all.iter().for_each(|p| assert_eq!(w.prepare(p), Prepared::Staged));
    let c = Decision::Commit(w.now());
    assert!(matches!(w.decide(&all[0], c), Err(Error::Invalid(_))));
    assert!(matches!(w.resolve(&all[1], c), Err(Error::Invalid(_))));
    for (p, shard) in all.iter().zip([LEFT, RIGHT]) {
        let command = crate::replica::command::Command::Resolve { id: id(p, p.piece), decision: c };
        w.log_command(shard, command);
        assert_eq!(w.record(p), Record::Staged);
    }
    assert_eq!(w.decide(&all[0], Decision::Abort), Ok(AnchorReply::Decided(Decision::Abort)));
    w.resolve(&all[1], Decision::Abort).unwrap();
    assert_eq!((w.versions("a").len(), w.versions("z").len()), (0, 0));
}

/// The floor may pass a long transaction: its records are there, and its anchor keeps the list until all have acknowledged.
#[test]
fn r28_the_floor_does_not_matter_to_what_is_staged() {
    let mut w = World::new();
    let (all, refs) = staged(1, &[&[("a", "x")], &[("z", "x")]], w.now());
    all.iter().for_each(|p| assert_eq!(w.prepare(p), Prepared::Staged));
    w.pass(60_000);
    w.raise_floor(LEFT, w.now());
    w.raise_floor(RIGHT, w.now());
    let c = commit(&w, &all, &refs);
    w.restart(true, &[]);
    assert_eq!(w.record(&all[0]), Record::Committed(c), "R21");
    let (late, _) = staged(2, &[&[("b", "x")]], Timestamp::MIN);
    assert_eq!(w.prepare(&late[0]), Prepared::PastDeadline);
    now(w.client.tick()).unwrap();
    let suspects = w.take_suspects();
    let whole = suspects.iter().find(|s| s.is_whole).expect("the anchor asks for acknowledgements");
    assert_eq!(whole.pieces, refs);
    w.resolve(&all[1], Decision::Commit(c)).unwrap();
    now(w.client.acked(id(&all[0], 0))).unwrap();
    assert_eq!(w.record(&all[0]), Record::None);
}

#[test]
fn r26_heard_from_means_alive_for_a_while() {
    let w = World::new();
    w.pass(10_000); // the leaseholder is not new
    let (all, _) = staged(1, &[&[("a", "x")]], w.now());
    let anchor = id(&all[0], 0);
    let ask = || now(w.client.ask(anchor.clone())).unwrap();
    assert_eq!(ask(), AnchorReply::Unknown);
    now(w.client.alive(anchor.clone())).unwrap();
    assert_eq!(ask(), AnchorReply::Alive);
    w.prepare(&all[0]);
    w.pass(1_900);
    assert_eq!(ask(), AnchorReply::Alive);
    w.pass(200);
    assert_eq!(ask(), AnchorReply::Undecided);
    // Whoever has just begun to lead has heard nobody.
    let mut w = w;
    w.new_term(LEFT, &[]);
    assert_eq!(now(w.client.ask(anchor.clone())), Ok(AnchorReply::Alive));
    w.pass(2_100);
    assert_eq!(now(w.client.ask(anchor.clone())), Ok(AnchorReply::Undecided));
    w.decide(&all[0], Decision::Abort).unwrap();
    now(w.client.alive(anchor.clone())).unwrap();
    assert_eq!(now(w.client.ask(anchor)), Ok(AnchorReply::Decided(Decision::Abort)));
}

#[test]
fn r26_a_new_leaseholder_waits_one_heartbeat_for_an_anchor_with_a_timestamp() {
    let mut w = World::new();
    let (all, refs) = staged(1, &[&[("a", "x")]], w.now());
    w.prepare(&all[0]);
    assert!(matches!(w.fix(&all[0], w.now(), &refs), Prepared::At(_)));
    w.pass(2_100);
    w.new_term(LEFT, &[]);
    for (ms, reply) in [(400, AnchorReply::Alive), (200, AnchorReply::Undecided)] {
        w.pass(ms);
        assert_eq!(now(w.client.ask(id(&all[0], 0))), Ok(reply));
    }
}

/// A coordinator whose anchor took long to be written has had no time for a heartbeat.
#[test]
fn r26_an_anchor_that_was_just_staged_is_a_sign_of_life() {
    let w = World::new();
    w.pass(10_000); // the leaseholder is not new
    let (all, _) = staged(1, &[&[("a", "x")]], w.now());
    let ask = || now(w.client.ask(id(&all[0], 0))).unwrap();
    assert_eq!(w.prepare(&all[0]), Prepared::Staged);
    assert_eq!(ask(), AnchorReply::Alive);
    w.pass(2_100);
    assert_eq!(ask(), AnchorReply::Undecided);
}

/// R30: a shard names a transaction once, with all pieces that it has; many that cannot be recovered do not hide others.
#[test]
fn r30_suspects_come_in_turn_and_whole() {
    let w = World::with(Config { recover_after: Duration::from_millis(1), ..config() }, false);
    let keys: Vec<String> = (0..300).map(|i| format!("a{i:03}")).collect();
    let writes: Vec<[(&str, &str); 1]> = keys.iter().map(|k| [(k.as_str(), "x")]).collect();
    let lists: Vec<&[(&str, &str)]> = writes.iter().map(|w| w.as_slice()).collect();
    let (large, _) = staged(1_000, &lists[..100], w.now());
    large.iter().for_each(|p| assert_eq!(w.prepare(p), Prepared::Staged));
    for (i, key) in keys[100..].iter().enumerate() {
        w.prepare(&one(i as u128 + 1, &[(key, "x")], None, w.now()));
    }
    w.pass(2_100); // the large one's coordinator is not heard from any more
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..4 {
        now(w.client.tick()).unwrap();
        for s in w.take_suspects() {
            if s.txn == TxnId(1_000) {
                assert_eq!(s.pieces.len(), 100);
            }
            seen.insert(s.txn);
        }
    }
    assert_eq!(seen.len(), 201);
}

/// What was staged and fixed goes with its keys when the shard is split, and comes back from the engine.
#[test]
fn splits_and_restarts_keep_what_is_staged() {
    let mut w = World::new();
    let (all, refs) = staged(1, &[&[("a", "x")], &[("f", "x")], &[("h", "x")]], w.now());
    all.iter().for_each(|p| assert_eq!(w.prepare(p), Prepared::Staged));
    let Prepared::At(p) = w.fix(&all[1], w.now(), &[]) else { panic!() };
    assert_eq!(now(w.client.split(b"e", ShardId(9))), Ok(true));
    w.lead_new();
    w.engine.flush().unwrap();
    w.restart(true, &[]);
    assert_eq!(
        all.iter().map(|p| w.record(p)).collect::<Vec<_>>(),
        [Record::Staged, Record::Prepared(p), Record::Staged]
    );
    let c = commit(&w, &all, &refs);
    all[1..].iter().for_each(|p| w.resolve(p, Decision::Commit(c)).unwrap());
    assert!(["a", "f", "h"].iter().all(|k| w.versions(k)[0].0 == c));
    // Nothing is left but tombstones.
    let reopened = Shards::open(
        std::sync::Arc::new(w.engine.clone()),
        isochrone_base::NodeId(1),
        w.hlc.clone(),
        w.config.clone(),
    );
    assert!(reopened.unwrap().states().iter().all(|s| s.prepared == 0));
}

fn with_bodies() -> World {
    World::with(Config { body_rows_min: 2, entry_parts: 1, ..config() }, false)
}

fn parts(w: &World) -> usize {
    everything(&w.engine).iter().filter(|(key, _)| key[0] == b'o').count()
}

/// R31: a body stands on its keys and on no others, through a split, a restart and the clearing of its first key.
#[test]
fn r31_a_body_is_as_good_as_writes_in_memory() {
    let mut w = with_bodies();
    w.put(9, "g", "old");
    let (all, refs) = staged(1, &[&[("a", "x")], &[("c", "1"), ("e", "2"), ("g", ""), ("i", "4")]], w.now());
    all.iter().for_each(|p| assert_eq!(w.prepare(p), Prepared::Staged));
    assert!(now(w.client.split(b"f", ShardId(9))).is_err());
    assert_eq!(now(w.client.split(b"c", ShardId(9))), Ok(true));
    w.lead_new();
    w.log_command(
        ShardId(9),
        crate::replica::command::Command::ClearRange { range: KeyRange::new("c", "d") },
    );
    w.log_command(ShardId(9), crate::replica::command::Command::DropRange { range: KeyRange::new("c", "d") });
    w.engine.flush().unwrap();
    w.restart(true, &[]);
    assert_eq!(parts(&w), 1);
    w.put(2, "d", "between");
    let mut writer = w.client.commit1(one(3, &[("e", "later")], None, w.now()));
    assert!(poll(&mut writer).is_pending());
    let read_at = w.now().plus_micros(900_000);
    assert_eq!(w.get(4, "e", read_at), Ok(None));
    let c = commit(&w, &all, &refs);
    assert!(c > read_at, "T5");
    let validate = |a, b| now(w.client.validate(TxnId(4), vec![span(a, b, read_at)], c));
    assert!(validate("ea", "g").is_ok() && validate("ea", "ga").is_err());
    let mut reader = w.client.get(as_of(4, c), b"g");
    assert!(poll(&mut reader).is_pending());
    w.resolve(&all[1], Decision::Commit(c)).unwrap();
    assert_eq!(poll(&mut reader), Poll::Ready(Ok(None)));
    assert!(matches!(poll(&mut writer), Poll::Ready(Ok(Prepared::Committed(_)))));
    assert_eq!((w.versions("e")[1].clone(), parts(&w)), ((c, Some("2".into())), 0));
}

/// R31, T16: a long value takes several entries. What a restart leaves of it is not fixed; it is completed or removed.
#[test]
fn r31_a_long_value_comes_in_several_entries() {
    let value: String = (0..40_000).map(|n| format!("{n:05}")).collect();
    for commits in [true, false] {
        let mut w = with_bodies();
        let (all, refs) = staged(1, &[&[("a", &value)]], w.now());
        w.hold();
        let mut first = w.client.prepare(all[0].clone());
        for _ in 0..2 {
            assert!(poll(&mut first).is_pending());
            assert_eq!(w.held(), ["stage"]);
            w.land(0);
        }
        drop(first);
        w.unhold();
        w.put(2, "b", "passes");
        w.engine.flush().unwrap();
        w.restart(true, &[]);
        assert_eq!(parts(&w), 2);
        let fix = Fix { id: id(&all[0], 0), candidate: w.now(), max_ts: Timestamp::MAX, pieces: vec![] };
        assert!(matches!(now(w.client.fix(fix)), Err(Error::Invalid(_))));
        if commits {
            assert_eq!(w.prepare(&all[0]), Prepared::Staged);
            commit(&w, &all, &refs);
        } else {
            w.decide(&all[0], Decision::Abort).unwrap();
        }
        assert!(w.get(3, "a", w.now()).unwrap().as_ref() == commits.then_some(&value));
        assert_eq!(parts(&w), if commits { 4 } else { 0 });
    }
}
