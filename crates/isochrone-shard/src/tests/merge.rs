//! Merges, step by step (M1 to M4).

use isochrone_base::{KeyRange, ShardId, bank};
use isochrone_storage::mvcc::DeadSpanLimits;

use super::harness::*;
use super::snapshot::open_staged;
use crate::api::*;
use crate::lifecycle::merge::MergeId;
use crate::lifecycle::merge::MergeStep::{self, *};
use crate::replica::command::Command;
use crate::{Admin, Config};

const ID: MergeId = MergeId { left: (LEFT, 1), right: (RIGHT, 1), right_key: None };

/// Was the step taken?
fn step(w: &World, step: MergeStep) -> bool {
    let key = if matches!(step, Freeze | Thaw) { b"m" } else { b"a" };
    now(w.client.administer(key, Admin::Merge(step, ID))).is_ok()
}

fn begun() -> World {
    let w = World::in_cluster(Config::default());
    assert!(step(&w, Begin) && !step(&w, Freeze), "it is sticky");
    now(w.client.administer(b"m", Admin::Sticky(false))).unwrap();
    w
}

#[test]
fn m3_rows_records_and_bounds_of_both_are_kept() {
    for restarts in [false, true] {
        let mut w = begun();
        let (old, late) = (w.now(), one(9, &[("y", "late")], None, w.now()));
        w.raise_floor(RIGHT, late.deadline);
        w.pass(1);
        let written = one(1, &[("z", "1")], None, w.now());
        let answer = w.commit1(&written);
        let read_at = w.now().plus_micros(100_000);
        assert_eq!(w.get(2, "x", read_at), Ok(None));
        assert!(step(&w, Freeze) && step(&w, Commit) && !step(&w, Abort) && step(&w, End));
        if restarts {
            w.restart(false, &[]);
        }
        assert_eq!(w.shards.ranges(&KeyRange::all()), [KeyRange::all()]);
        assert_eq!(w.commit1(&written), answer, "T8");
        assert_eq!(w.commit1(&late), Prepared::PastDeadline, "T10");
        let below = Piece { candidate: old, ..one(3, &[("x", "1")], None, w.now()) };
        assert!(matches!(w.commit1(&below), Prepared::Committed(c) if c > read_at), "T5");
        assert_eq!(w.get(2, "z", w.now()), Ok(Some("1".into())));
        assert!(!step(&w, Begin), "a late copy");
    }
}

#[test]
fn th7_th8_while_a_commit_is_written_the_map_is_read_and_the_right_half_is_not_applied() {
    bank::assert_finds("map-locked-over-a-write", look_at_a_commit);
    bank::assert_finds("merge-overtakes-a-job", look_at_a_commit);
}

fn look_at_a_commit() {
    let w = begun();
    assert!(step(&w, Freeze));
    let (shards, right) = (w.shards.clone(), w.shards.get(RIGHT).unwrap());
    *w.hooked.at_write.lock().unwrap() = Some(Box::new(move || {
        assert!(shards.map.try_write().is_ok());
        assert!(shards.get(RIGHT).unwrap().applying.try_lock().is_err());
    }));
    assert!(step(&w, Commit) && w.hooked.at_write.lock().unwrap().is_none());
    // A job that had found the shard before.
    let (meta, mut batch) = (right.meta(), isochrone_storage::WriteBatch::new());
    assert!(right.apply_members(meta.applied + 1, 1, &meta.members, &mut batch).is_err() && batch.is_empty());
}

#[test]
fn m1_a_frozen_shard_serves_and_changes_nothing_until_it_is_thawed() {
    let w = begun();
    assert!(step(&w, Freeze));
    assert!(matches!(w.get(1, "z", w.now()), Err(Error::NotServed(_))));
    let floor = || w.shards.get(RIGHT).unwrap().state().floor;
    let before = floor();
    w.log_command(RIGHT, Command::RaiseFloor { to: w.now() });
    assert_eq!(floor(), before);
    assert!(w.shards.remove(RIGHT).is_err() && now(w.client.split(b"e", ShardId(7))).is_err(), "M2");
    assert!(step(&w, Abort) && !step(&w, Commit) && step(&w, Thaw) && !step(&w, Freeze));
    assert_eq!(w.get(1, "z", w.now()), Ok(None));
}

#[test]
fn m1_a_freeze_waits_for_prepares_and_cannot_follow_its_thaw() {
    let w = begun();
    let (_, right) = pair(1, w.now(), Mode::AtMax);
    w.prepare(&right);
    assert!(!step(&w, Freeze));
    w.resolve(&right, Decision::Abort).unwrap();
    assert!(step(&w, Abort) && step(&w, Thaw) && !step(&w, Freeze));
}

#[test]
fn g3_a_hand_over_gives_way_to_a_freeze_in_flight() {
    let w = begun();
    w.hold();
    let mut freeze: BoxFuture<'_, _> = Box::pin(w.client.administer(b"m", Admin::Merge(Freeze, ID)));
    let mut over: BoxFuture<'_, _> = Box::pin(w.client.hand_over(RIGHT));
    assert!(poll(&mut freeze).is_pending() && poll(&mut over).is_pending());
    w.land_all();
    w.unhold();
    assert!(now(freeze).is_ok() && matches!(now(over), Err(Error::NotServed(_))));
    assert!(step(&w, Abort) && step(&w, Thaw));
    assert_eq!(w.get(1, "z", w.now()), Ok(None));
}

#[test]
fn m2_a_membership_change_aborts_the_merge() {
    let w = begun();
    let left = w.shards.get(LEFT).unwrap();
    w.shards
        .apply_members(LEFT, left.meta().applied + 1, left.meta().applied_term, &VOTERS[..2].into())
        .unwrap();
    assert_eq!(left.meta().merge, Some((Abort, ID)));
}

#[test]
fn m4_a_snapshot_of_the_merged_shard_replaces_both_halves() {
    let w = begun();
    let behind = follower(&w);
    w.put(1, "z", "1");
    assert!(step(&w, Freeze));
    let frozen = open_staged(&w.shards, RIGHT, 100);
    behind.shards.install(&frozen).and(behind.shards.install(&open_staged(&w.shards, LEFT, 100))).unwrap();
    assert_eq!(behind.shards.pinned_by(RIGHT), Some(ID));
    assert!(step(&w, Commit));
    behind.shards.install(&open_staged(&w.shards, LEFT, 100)).unwrap();
    assert_eq!(
        (behind.shards.ranges(&KeyRange::all()), behind.shards.absorbed()),
        (vec![KeyRange::all()], vec![RIGHT])
    );
    assert!(behind.shards.install(&frozen).is_err());
}

#[test]
fn a_frozen_follower_stays_active() {
    let w = begun();
    assert!(step(&w, Freeze));
    let right = w.shards.get(RIGHT).unwrap();
    right.follow(None);
    right.rest_if_idle();
    assert!(w.shards.active().iter().any(|shard| shard.id() == RIGHT));
}

#[test]
fn a_shard_is_measured_with_its_old_versions() {
    let w = World::new();
    for (txn, key) in (1..).zip(["a", "b", "c", "d", "d", "d"]) {
        w.put(txn, key, &"x".repeat(1_000));
    }
    let (bytes, middle) = w.shards.get(LEFT).unwrap().measure().unwrap();
    assert_eq!((bytes / 1_000, middle), (6, Some(b"d".to_vec())));
}

#[test]
fn dd1_a_merge_drops_the_dead_spans_from_before_a_split() {
    let mut w = World::in_cluster(Config { dead_spans: DeadSpanLimits::TINY, ..Config::default() });
    let rows = |w: &World| {
        now(w.client.scan(as_of(9, w.now()), &KeyRange::new("a", "m"), false, 9, 99)).unwrap().rows.len()
    };
    w.commit1(&one(1, &[("b", ""), ("k", "")], None, w.now()));
    assert_eq!(rows(&w), 0);
    now(w.client.split(b"e", ShardId(7))).unwrap();
    w.lead_new();
    w.put(2, "g", "1");
    now(w.client.administer(b"e", Admin::Sticky(false))).unwrap();
    let [left, right] = [LEFT, ShardId(7)].map(|id| (id, w.shards.get(id).unwrap().meta().epoch));
    for (key, step) in [(b"a", Begin), (b"e", Freeze), (b"a", Commit), (b"a", End)] {
        now(w.client.administer(key, Admin::Merge(step, MergeId { left, right, right_key: None }))).unwrap();
    }
    assert_eq!(rows(&w), 1);
}
