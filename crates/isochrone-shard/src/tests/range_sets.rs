//! Shards whose ranges are not adjacent (ADR 97).

use std::task::Poll;

use isochrone_base::{KeyRange, RangeSet, ShardId, Timestamp, bank};

use super::harness::*;
use super::snapshot::{open_staged, same};
use super::staging::staged;
use crate::api::*;
use crate::lifecycle::merge::MergeId;
use crate::lifecycle::merge::MergeStep::*;
use crate::replica::command::Command;
use crate::{Admin, Config, Cut};

const THIRD: ShardId = ShardId(3);

fn set(ranges: &[(&str, &str)]) -> RangeSet {
    ranges.iter().map(|(start, end)| KeyRange::new(*start, *end)).collect()
}

fn ranges(w: &World, shard: ShardId) -> RangeSet {
    w.shards.get(shard).unwrap().ranges()
}

fn split_off(w: &mut World, keys: (&str, &str), new: ShardId) {
    assert_eq!(now(w.client.split_as(&Cut::Around(set(&[keys])), new)), Ok(true));
    w.lead_new();
}

/// Whether it was committed. Otherwise it is aborted.
fn merge(w: &World, left: ShardId, right: ShardId) -> bool {
    let [left, right] = [left, right].map(|shard| w.shards.get(shard).unwrap().meta());
    let id = MergeId {
        left: (left.shard, left.epoch),
        right: (right.shard, right.epoch),
        right_key: Some(right.founding_key.clone()),
    };
    let step = |step| {
        let shard = if matches!(step, Freeze | Thaw) { &right } else { &left };
        now(w.client.administer(&shard.founding_key, Admin::Merge(step, id.clone()))).is_ok()
    };
    let is_committed = step(Begin) && step(Freeze) && step(Commit);
    assert!((is_committed || (step(Abort) && step(Thaw))) && step(End));
    is_committed
}

/// Moves some keys to another shard.
fn regroup(w: &mut World, keys: (&str, &str), to: ShardId) {
    let passing = ShardId(10 + w.log.state().terms.len() as u64);
    split_off(w, keys, passing);
    assert!(merge(w, to, passing));
}

/// The left shard also has the keys from "p" to "s".
fn grouped() -> World {
    let mut w = World::in_cluster(Config { body_rows_min: 3, ..config() });
    regroup(&mut w, ("p", "s"), LEFT);
    w
}

#[test]
fn one_entry_commits_in_two_ranges_and_scans_stop_at_their_ends() {
    let mut w = grouped();
    w.put(1, "n", "right");
    let piece = Piece {
        validate: vec![span("c", "d", w.now()), span("r", "s", w.now())],
        ..one(2, &[("b", "1"), ("q", "1")], None, w.now())
    };
    assert!(matches!(w.commit1(&piece), Prepared::Committed(_)));
    assert_eq!(
        w.commit1(&one(3, &[("b", "2"), ("n", "2"), ("q", "2")], None, w.now())),
        Prepared::OutOfRange
    );
    w.restart(false, &[]);
    assert_eq!(
        [LEFT, RIGHT].map(|shard| ranges(&w, shard)),
        [set(&[("", "m"), ("p", "s")]), set(&[("m", "p"), ("s", "")])]
    );
    for (reverse, row, rest) in [(false, "b", ("m", "r")), (true, "q", ("a", "p"))] {
        let page = now(w.client.scan(as_of(9, w.now()), &KeyRange::new("a", "r"), reverse, 9, 999)).unwrap();
        assert_eq!(
            (page.rows, page.rest),
            (vec![(row.into(), "1".into())], Some(KeyRange::new(rest.0, rest.1)))
        );
    }
}

#[test]
fn garbage_is_collected_in_all_ranges_and_not_between_them() {
    let w = grouped();
    (1..).zip(["b", "n", "q"].repeat(2)).for_each(|(txn, key)| _ = w.put(txn, key, "x"));
    now(w.client.raise_gc_threshold(&KeyRange::point(b"b"), w.now())).unwrap();
    let mut resume = None;
    while let Some(next) = w.shards.collect_garbage(LEFT, resume).unwrap() {
        resume = Some(next);
    }
    assert_eq!(["b", "n", "q"].map(|key| w.versions(key).len()), [1, 2, 1]);
}

#[test]
fn r2_an_entry_is_refused_if_keys_that_it_validated_between_its_writes_have_left() {
    for last in ["k", "q"] {
        bank::assert_finds("validated-range-may-leave", || {
            let w = grouped();
            w.hold();
            let piece = Piece {
                validate: vec![span("e", "f", Timestamp(1))],
                ..one(1, &[("b", "x"), (last, "x")], None, w.now())
            };
            let mut commit = w.client.commit1(piece);
            assert!(poll(&mut commit).is_pending());
            w.log_command(
                LEFT,
                Command::Split { cut: Cut::Around(set(&[("d", "g")])), right: THIRD, born_at: 10 },
            );
            w.unhold();
            assert_eq!(poll(&mut commit), Poll::Ready(Ok(Prepared::OutOfRange)));
        });
    }
}

#[test]
fn a_staged_piece_stays_in_one_range_and_in_its_shard() {
    bank::assert_finds("split-parts-a-body", || {
        let mut w = grouped();
        split_off(&mut w, ("t", "z"), THIRD);
        let (all, _) =
            staged(1, &[&[("u", "1"), ("w", "1"), ("y", "1")], &[("a", "1"), ("q", "1")]], w.now());
        assert_eq!([w.prepare(&all[0]), w.prepare(&all[1])], [Prepared::Staged, Prepared::OutOfRange]);
        assert!(now(w.client.split_as(&Cut::Around(set(&[("v", "x")])), ShardId(4))).is_err());
        assert!(!merge(&w, LEFT, THIRD));
    });
}

#[test]
fn m3_a_merge_takes_prepared_pieces_along() {
    for restarts in [false, true] {
        bank::assert_finds("merge-loses-prepares", || {
            let mut w = grouped();
            split_off(&mut w, ("y", ""), THIRD);
            let (anchor, other) = pair(1, w.now(), Mode::AtMax);
            let (Prepared::At(p), Prepared::At(q)) = (w.prepare(&anchor), w.prepare(&other)) else {
                panic!()
            };
            assert!(merge(&w, LEFT, THIRD));
            if restarts {
                w.restart(false, &[]);
            }
            assert!(poll(&mut w.client.get(as_of(2, q), b"z")).is_pending(), "R4");
            w.decide(&anchor, Decision::Commit(p.max(q))).unwrap();
            w.resolve(&other, Decision::Commit(p.max(q))).unwrap();
            assert_eq!(w.versions("z"), [(p.max(q), Some("1".into()))]);
        });
    }
}

#[test]
fn m3_no_prepare_comes_under_the_threshold_of_the_other_shard() {
    let mut w = grouped();
    split_off(&mut w, ("y", ""), THIRD);
    w.prepare(&pair(1, w.now(), Mode::AtMax).1);
    w.pass(1_000);
    now(w.client.raise_gc_threshold(&KeyRange::point(b"b"), w.now())).unwrap();
    assert!(!merge(&w, LEFT, THIRD) && !merge(&w, THIRD, LEFT));
}

#[test]
fn m6_a_boundary_goes_with_its_keys_until_it_is_given_up() {
    bank::assert_finds("merge-removes-a-boundary", || {
        let mut w = grouped();
        now(w.client.split(b"y", THIRD)).unwrap();
        w.lead_new();
        assert!(!merge(&w, RIGHT, THIRD) && merge(&w, LEFT, THIRD));
        now(w.client.administer(b"m", Admin::Sticky(false))).unwrap();
        w.restart(false, &[]);
        assert!(!merge(&w, LEFT, RIGHT));
        now(w.client.administer(b"y", Admin::Sticky(false))).unwrap();
        assert!(merge(&w, LEFT, RIGHT));
    });
}

#[test]
fn m7_a_replica_applies_a_failed_merge_after_the_thaw() {
    bank::assert_finds("logged-commit-may-fail", || {
        let w = World::in_cluster(config());
        assert!(!merge(&w, LEFT, RIGHT), "the right one begins with a boundary");
        let late = follower(&w);
        for shard in [RIGHT, LEFT] {
            late.shards.apply_entries(shard, &w.log.state().logs[&shard].clone()).unwrap();
        }
    });
}

#[test]
fn m7_the_conditions_of_a_commit_stay_as_they_were_at_its_begin() {
    let w = grouped();
    let [left, right] = [LEFT, RIGHT].map(|shard| (shard, w.shards.get(shard).unwrap().meta().epoch));
    now(w.client.administer(b"a", Admin::Merge(Begin, MergeId { left, right, right_key: Some("m".into()) })))
        .unwrap();
    assert!(now(w.client.administer(b"p", Admin::Sticky(true))).is_err());
    w.log_command(LEFT, Command::RaiseGcThreshold { to: w.now() });
    assert_eq!(w.shards.get(LEFT).unwrap().state().gc_threshold, Timestamp::MIN);
}

#[test]
fn m5_the_side_with_the_founding_key_stays() {
    let mut w = grouped();
    regroup(&mut w, ("c", "e"), RIGHT);
    now(w.client.split(b"d", THIRD)).unwrap();
    assert_eq!(ranges(&w, THIRD), set(&[("c", "d")]));
    assert_eq!(*w.shards.get(RIGHT).unwrap().meta().boundaries, [b"d", b"m"]);
}

/// Installs snapshots of both shards, twice. The first may be refused.
fn catch_up(w: &World, mut behind: Follower) -> Follower {
    for shard in [LEFT, RIGHT, LEFT] {
        let _may_be_refused = behind.shards.install(&open_staged(&w.shards, shard, 100));
        assert_eq!(behind.shards.absorbed(), []);
        behind = behind.reopened(w);
    }
    [LEFT, RIGHT].into_iter().for_each(|shard| same(w, shard, &behind.shards, &behind.engine));
    behind
}

#[test]
fn m5_sn6_a_node_catches_up_with_shards_that_have_swapped_ranges() {
    for bug in ["old-keys-kept", "lowest-key-shows-a-merge"] {
        bank::assert_finds(bug, || {
            let mut w = grouped();
            (1..).zip(["a", "d", "n", "q"]).for_each(|(txn, key)| _ = w.put(txn, key, "x"));
            regroup(&mut w, ("c", "e"), RIGHT);
            let behind = catch_up(&w, follower(&w));
            regroup(&mut w, ("c", "e"), LEFT);
            catch_up(&w, behind);
        });
    }
}
