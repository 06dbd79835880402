//! The invariants QS1 to QS4 of [`crate::reads::quiet`]. A test stands in for the meta range.

use std::collections::BTreeSet;

use isochrone_base::{NodeId, ShardId, Timestamp, bank};

use super::harness::*;
use crate::ShardState;
use crate::api::*;
use crate::reads::quiet::Epoch;
use crate::waiting::Obstacle;

const EPOCH: Epoch = Epoch { node: NodeId(1), number: 7 };

fn state(w: &World) -> ShardState {
    w.shards.get(RIGHT).unwrap().state()
}

/// One round, a second after the last. Answers what another node is told of the right shard.
fn round(w: &World, number: u64) -> Option<Timestamp> {
    w.pass(1_000);
    let news = w.shards.close_quiet(number, w.now().minus_micros(800_000));
    for _marks_and_lists in 0..2 {
        now(w.client.tick()).unwrap();
    }
    let told = news.get(&OTHER)?;
    assert!(told.shards.iter().all(|(shard, _)| *shard != LEFT), "QS4");
    told.shards.iter().any(|(shard, _)| *shard == RIGHT).then_some(told.closed)
}

/// The right shard was written, went quiet, and was closed far above its read limit: up to the answer.
fn quiet() -> (World, Timestamp) {
    let w = World::in_cluster(config());
    w.put(1, "z", "old");
    let closed = (0..90).fold(None, |_, _| round(&w, EPOCH.number)).unwrap();
    assert!(state(&w).quiet && closed > state(&w).read_limit.plus_micros(10_000_000));
    (w, closed)
}

/// Is a write whose coordinator's clock is far behind pushed above what was closed?
fn is_pushed(w: &World, closed: Timestamp) -> bool {
    match w.commit1(&one(2, &[("z", "new")], None, closed.minus_micros(100))) {
        Prepared::Committed(c) => c > closed,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_quiet_shard_is_closed_without_entries() {
    let (w, before) = quiet();
    let applied = state(&w).applied;
    let closed = round(&w, EPOCH.number).unwrap();
    assert!(closed > before);
    w.shards.lease(RIGHT, state(&w).leads.unwrap(), 0);
    assert!(w.client.get_here(as_of(9, closed), b"z").unwrap().is_some(), "also without a lease");
    round(&w, EPOCH.number).unwrap();
    assert_eq!(state(&w).applied, applied);
    assert!(w.shards.active().is_empty());
}

/// QS1.
#[test]
fn nothing_is_told_under_another_epoch_or_with_an_entry_in_flight() {
    let (w, before) = quiet();
    assert_eq!(round(&w, EPOCH.number + 1), None);
    assert!(round(&w, EPOCH.number + 1) > Some(before), "it was marked again");
    w.hold();
    let mut commit = w.client.commit1(one(2, &[("z", "new")], None, w.now().plus_micros(5_000_000)));
    assert!(poll(&mut commit).is_pending());
    w.pass(1_000);
    assert!(w.shards.close_quiet(EPOCH.number + 1, w.now()).is_empty());
}

/// QS1: a fix chooses its p before it is in flight.
#[test]
fn a_staged_piece_is_fixed_above_what_was_told() {
    let (w, _) = quiet();
    let piece = pieces(2, &[&[("z", "new")]], None, w.now(), Mode::Staged).remove(0);
    w.prepare(&piece);
    let closed = (0..5).fold(None, |_, _| round(&w, EPOCH.number)).unwrap();
    assert!(matches!(w.fix(&piece, piece.candidate, &piece.pieces), Prepared::At(p) if p > closed));
}

/// F3.
#[test]
fn another_replica_believes_the_news_once_it_has_the_entry() {
    let (w, _) = quiet();
    let (other, log) = (follower(&w), w.log.state().logs[&RIGHT].clone());
    let news = w.shards.close_quiet(EPOCH.number, w.now()).remove(&OTHER).unwrap();
    other.shards.hear_quiet(EPOCH.node, news.clone());
    for (n, entry) in log.iter().enumerate() {
        other.shards.apply_entries(RIGHT, std::slice::from_ref(entry)).unwrap();
        assert_eq!(other.shards.get(RIGHT).unwrap().state().told_closed == news.closed, n + 1 == log.len());
    }
}

/// QS2.
#[test]
fn a_successor_waits_for_the_fence_and_writes_above_it() {
    for restarts in [false, true] {
        let (mut w, closed) = quiet();
        if restarts {
            w.restart(false, &[])
        } else {
            w.new_term(RIGHT, &[])
        }
        now(w.client.tick()).unwrap();
        assert_eq!(w.shards.awaited_fences(), BTreeSet::from([EPOCH]));
        w.shards.fenced(Epoch { number: EPOCH.number - 1, ..EPOCH }, Timestamp::MIN);
        w.shards.fenced(Epoch { node: OTHER, ..EPOCH }, Timestamp::MIN);
        assert!(!state(&w).serving);
        assert_eq!(now(w.client.hand_over(RIGHT)), Ok(()), "its leadership may move on");
        w.shards.fenced(EPOCH, closed.next());
        assert!(w.shards.awaited_fences().is_empty() && is_pushed(&w, closed));
    }
}

#[test]
fn a_leader_that_waits_for_a_fence_says_so_to_its_node_and_to_requests() {
    let (mut w, _) = quiet();
    let is_wanted = |w: &World| poll(&mut (Box::pin(w.shards.fence_wanted()) as BoxFuture<()>)).is_ready();
    assert!(!is_wanted(&w));
    w.new_term(RIGHT, &[]);
    assert!(is_wanted(&w) && !is_wanted(&w));
    let shard = w.shards.get(RIGHT).unwrap();
    assert_eq!(shard.wait_serving(&mut shard.lock()).what, Obstacle::Fence);
}

#[test]
fn the_lists_count_as_held() {
    let (w, _) = quiet();
    let listed = w.client.memory_usage().into_iter().find(|held| held.what == "shard.quiet").unwrap();
    assert_eq!(listed.entries, 2, "as led, and as told to this node");
}

/// Recovery from a lost majority may have taken the fence back.
#[test]
fn a_fence_counts_for_one_leadership() {
    let (mut w, closed) = quiet();
    w.new_term(RIGHT, &[]);
    w.shards.fenced(EPOCH, closed.next());
    assert!(state(&w).serving);
    w.new_term(RIGHT, &[]);
    assert_eq!(w.shards.awaited_fences(), BTreeSet::from([EPOCH]));
}

#[test]
fn every_shard_has_its_turn_while_epochs_keep_changing() {
    let (mut w, _) = quiet();
    for n in 0..250 {
        assert_eq!(now(w.client.split(&[b'n', n], ShardId(3 + u64::from(n)))), Ok(true));
        w.lead_new();
    }
    for _ in 0..20 {
        round(&w, EPOCH.number);
    }
    assert!(w.shards.active().is_empty());
    let before = w.shards.states();
    for number in 1..=3 {
        round(&w, EPOCH.number + number);
    }
    let entries = before.iter().zip(w.shards.states()).skip(1).map(|(a, b)| b.applied > a.applied);
    assert_eq!(entries.filter(|is_marked| *is_marked).count(), 251);
}

/// QS3: after any command, a successor needs no fence.
#[test]
fn the_entry_that_ends_the_mark_covers_what_was_told() {
    for way in ["read", "split", "hand-over", "administration", "mistake"] {
        let (mut w, closed) = quiet();
        bank::inject((way == "mistake").then_some("quiet-ends-without-limit"));
        match way {
            "read" => drop(w.get(3, "z", w.now()).unwrap()),
            "hand-over" => now(w.client.hand_over(RIGHT)).unwrap(),
            "administration" => now(w.client.administer(b"m", crate::Admin::Sticky(false))).unwrap(),
            _ => assert_eq!(now(w.client.split(b"x", ShardId(3))), Ok(true)),
        }
        bank::inject(None);
        w.restart(false, &[]);
        assert!(w.shards.states().iter().all(|s| s.serving && !s.quiet), "{way}");
        let shard = w.shards.of_key(b"z").unwrap().state();
        assert_eq!(shard.read_limit >= closed, way != "mistake", "{way}");
        assert!(way == "mistake" || is_pushed(&w, closed), "{way}");
    }
}
