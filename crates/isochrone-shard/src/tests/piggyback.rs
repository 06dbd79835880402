//! Follow-ups ride on the shard's next entry (R36), and only the record confirms them (S9).

use std::sync::Arc;

use isochrone_base::ids::INIT_INDEX;
use isochrone_base::{ClusterVersion, KeyRange, ShardId, Timestamp, version};
use isochrone_storage::MemEngine;

use super::harness::*;
use crate::api::*;
use crate::writes::piggyback::WAIT_MAX;
use crate::{NewShard, Shards};

/// Both pieces of a transaction are prepared at the timestamp.
fn prepared() -> (World, Piece, Piece, Timestamp) {
    let w = World::with_timer(config(), |clock| Arc::new(ClockTimer(clock)));
    let c = w.now();
    let (a, z) = pair(1, c, Mode::AtMax);
    assert_eq!([w.prepare(&a), w.prepare(&z)], [Prepared::At(c), Prepared::At(c)]);
    (w, a, z, c)
}

fn send(w: &World, all: &[(&Piece, FollowUp)]) -> BoxFuture<'static, Vec<bool>> {
    let (client, all) = (w.client.clone(), all.iter().map(|(p, step)| (id(p, p.piece), *step)).collect());
    Box::pin(async move { client.follow_up(all).await })
}

fn queued(w: &World, piece: &Piece, step: FollowUp) -> BoxFuture<'static, Vec<bool>> {
    let mut answer = send(w, &[(piece, step)]);
    assert!(poll(&mut answer).is_pending());
    answer
}

fn entries(w: &World) -> usize {
    w.log.state().logs.values().map(Vec::len).sum()
}

#[test]
fn r36_all_three_rounds_ride_on_other_entries() {
    let (w, a, z, c) = prepared();
    let before = entries(&w);
    let rounds = [(&a, FollowUp::Commit(c), "b"), (&z, FollowUp::Commit(c), "y"), (&a, FollowUp::Acked, "b")];
    for (txn, (piece, step, carrier)) in (2..).zip(rounds) {
        let answer = queued(&w, piece, step);
        w.put(txn, carrier, "x");
        assert_eq!(now(answer), [true]);
        assert_eq!(now(send(&w, &[(piece, step)])), [true], "a copy");
    }
    assert_eq!(entries(&w), before + 3);
    for (shard, piece, key) in [(LEFT, &a, "a"), (RIGHT, &z, "z")] {
        w.raise_floor(shard, piece.deadline);
        assert_eq!((w.record(piece), w.versions(key)), (Record::None, vec![(c, Some("1".into()))]));
    }
}

#[test]
fn r36_without_a_small_entry_they_share_one_of_their_own() {
    let (w, a, _, c) = prepared();
    let other = one(2, &[("b", "2")], None, c);
    w.prepare(&other);
    let mut answers = [&a, &other].map(|piece| queued(&w, piece, FollowUp::Commit(c)));
    w.put(3, "c", &"x".repeat(40_000));
    w.hold();
    w.clock.advance(WAIT_MAX);
    assert!(answers.iter_mut().all(|answer| poll(answer).is_pending()));
    assert_eq!(w.carried(), [["commit", "commit"]]);
    w.unhold();
    assert_eq!(answers.map(now), [[true], [true]]);
    w.raise_floor(LEFT, a.deadline);
    assert_eq!(w.record(&a), Record::Committed(c), "R21");
}

#[test]
fn r36_they_are_applied_although_their_carrier_is_rejected() {
    let (w, a, _, c) = prepared();
    let (answer, late) = (queued(&w, &a, FollowUp::Commit(c)), one(2, &[("b", "2")], None, w.now()));
    w.hold();
    let mut carrier = w.client.commit1(late.clone());
    assert!(poll(&mut carrier).is_pending());
    w.raise_floor(LEFT, late.deadline);
    w.unhold();
    assert_eq!((now(carrier), now(answer)), (Ok(Prepared::PastDeadline), vec![true]));
}

#[test]
fn s9_a_follow_up_whose_entry_is_not_applied_is_not_confirmed() {
    let fates: [fn(&mut World); 5] = [
        |_stays_in_flight| {},
        |w| w.refuse(0),
        |w| w.new_term(LEFT, &[]),
        |w| w.restart(true, &[]),
        |w| {
            // R2: it is logged in another term than it was evaluated in.
            let mut stale = w.log.state().held.remove(0);
            w.new_term(LEFT, &[]);
            stale.term += 1;
            w.log.state().held.push(stale);
            w.land(0);
        },
    ];
    for fate in fates {
        let (mut w, a, _, c) = prepared();
        let mut answer = queued(&w, &a, FollowUp::Commit(c));
        w.hold();
        w.clock.advance(WAIT_MAX);
        assert!(poll(&mut answer).is_pending());
        fate(&mut w);
        w.pass(1_000);
        assert_eq!((now(answer), w.record(&a)), (vec![false], Record::Prepared(c)));
    }
}

#[test]
fn s9_a_new_term_empties_the_queue() {
    let (mut w, a, _, c) = prepared();
    let answer = queued(&w, &a, FollowUp::Commit(c));
    w.new_term(LEFT, &[]);
    w.put(2, "b", "2");
    assert_eq!((now(answer), w.record(&a)), (vec![false], Record::Prepared(c)));
}

#[test]
fn s9_a_record_that_a_split_has_moved_is_not_confirmed() {
    let (mut w, _, z, c) = prepared();
    w.hold();
    let mut split: BoxFuture<'_, _> = Box::pin(w.client.split(b"p", ShardId(7)));
    assert!(poll(&mut split).is_pending());
    let answer = queued(&w, &z, FollowUp::Commit(c));
    w.unhold();
    assert_eq!(now(split), Ok(true));
    w.lead_new();
    w.put(2, "n", "2");
    assert_eq!((now(answer), w.record(&z)), (vec![false], Record::Prepared(c)));
}

#[test]
fn s9_an_early_resolution_is_no_acknowledgement() {
    let (w, _, z, c) = prepared();
    w.notify(&z, c);
    w.put(2, "z", "2");
    let answer = queued(&w, &z, FollowUp::Commit(c));
    w.put(3, "z", "3");
    assert_eq!(now(answer), [true]);
    w.raise_floor(RIGHT, z.deadline);
    assert_eq!(w.record(&z), Record::None);
}

#[test]
fn s9_each_follow_up_has_its_own_answer() {
    let (w, a, z, c) = prepared();
    let (absent, aborted) = pair(2, c, Mode::AtMax);
    w.probe(&aborted).unwrap();
    w.decide(&a, Decision::Commit(c)).unwrap();
    let all = [(&z, c.prev()), (&a, c), (&a, c.next()), (&absent, c), (&aborted, c)];
    let answers = now(send(&w, &all.map(|(piece, c)| (piece, FollowUp::Commit(c)))));
    assert_eq!(answers, [false, true, false, false, false]);
}

#[test]
fn v1_an_older_cluster_takes_neither_notices_nor_follow_ups() {
    let engine = MemEngine::of_version(ClusterVersion::new(version::PIGGYBACKING - 1, version::NEWEST));
    let all = NewShard { shard: LEFT, range: KeyRange::all(), voters: VOTERS.to_vec(), applied: INIT_INDEX };
    Shards::bootstrap(&engine, &[all]).unwrap();
    let mut w = World::new();
    w.reopen_on(engine);
    let (a, _) = pair(1, w.now(), Mode::AtMax);
    let Prepared::At(c) = w.prepare(&a) else { panic!("not prepared") };
    w.notify(&a, c);
    assert_eq!(now(send(&w, &[(&a, FollowUp::Commit(c))])), [false]);
    assert_eq!(w.prepare(&pair(2, w.now(), Mode::AtMax).0), Prepared::Refused(Conflict::Pending("a".into())));
}
