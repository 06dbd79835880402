//! A noticed piece counts as committed (R34, S8), and may be resolved before its anchor has decided (R35).

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::{Bytes, KeyRange, ShardId, Timestamp, TxnId};
use isochrone_env::SplitMix64;

use super::harness::*;
use crate::api::*;
use crate::lifecycle::merge::{MergeId, MergeStep};
use crate::{Admin, Config};

/// Prepares transaction 1: its anchor on the left, and these writes on the right. Returns the right piece and
/// the commit timestamp, which is above that piece's p.
fn prepared(w: &World, writes: &[(&str, &str)]) -> (Piece, Timestamp) {
    let mut both = pieces(1, &[&[("a", "1")], writes], None, w.now(), Mode::AtMax);
    for key in ["a", "zz"] {
        w.get(9, key, w.now()).unwrap();
    }
    let Prepared::At(c) = w.prepare(&both[0]) else { panic!("not prepared") };
    assert!(matches!(w.prepare(&both[1]), Prepared::At(p) if p < c));
    (both.remove(1), c)
}

fn noticed(w: &World, writes: &[(&str, &str)]) -> (Piece, Timestamp) {
    let (piece, c) = prepared(w, writes);
    w.notify(&piece, c);
    (piece, c)
}

fn read_waits(w: &World) -> bool {
    poll(&mut w.client.get(as_of(2, w.now()), b"z")).is_pending()
}

/// The floor passes the piece, and its tombstone stays until the ordinary resolution.
fn assert_resolved_early(w: &World, piece: &Piece, c: Timestamp) {
    w.shards.list().iter().for_each(|meta| w.raise_floor(meta.shard, piece.deadline));
    assert_eq!(w.probe(piece), Ok(Record::Committed(c)));
    w.resolve(piece, Decision::Commit(c)).unwrap();
    assert_eq!(w.record(piece), Record::None);
    assert_eq!(w.versions("z").iter().filter(|(ts, _)| *ts == c).count(), 1);
}

#[test]
fn r34_writes_and_deletions_are_visible_from_c_on_without_an_entry() {
    let w = World::new();
    w.commit1(&one(7, &[("y", "old"), ("z", "old")], None, w.now()));
    let (piece, c) = prepared(&w, &[("x", "1"), ("y", ""), ("z", "1")]);
    w.hold();
    let mut waiting = w.client.get(as_of(2, c), b"z");
    assert!(poll(&mut waiting).is_pending());
    w.notify(&piece, c);
    assert_eq!(now(waiting), Ok(Some(Seen { value: "1".into(), ts: c })));
    let rows = |ts| ["x", "xx", "y", "z"].map(|key| w.get(2, key, ts).unwrap().unwrap_or("-".into()));
    assert_eq!(rows(c), ["1", "-", "-", "1"]);
    assert_eq!(rows(c.prev()), ["-", "-", "old", "old"]);
    assert!(w.held().is_empty());
}

#[test]
fn r34_a_notice_that_cannot_be_true_is_ignored() {
    let w = World::new();
    let (_, mut piece) = pair(1, w.now(), Mode::AtMax);
    piece.max_ts = w.now();
    w.notify(&piece, piece.candidate);
    w.prepare(&piece);
    w.notify(&piece, piece.candidate.prev());
    w.notify(&piece, piece.max_ts.next());
    assert!(read_waits(&w));

    let w = World::new();
    let (_, staged) = pair(1, w.now(), Mode::Staged);
    w.prepare(&staged);
    w.notify(&staged, w.now());
    let Prepared::At(p) = w.fix(&staged, w.now(), &[]) else { panic!("not fixed") };
    w.notify(&staged, p.prev());
    assert!(read_waits(&w));
}

#[test]
fn r5_a_noticed_commit_in_the_window_is_uncertain() {
    for new_term in [false, true] {
        let mut w = World::new();
        let (piece, _) = prepared(&w, &[("z", "1")]);
        // Only the notice tells this node's clock of c.
        let (ts, c) = (w.now(), w.now().plus_micros(5_000));
        w.notify(&piece, c);
        if new_term {
            w.new_term(RIGHT, &[]);
        }
        for observed in [Timestamp::MIN, ts] {
            let who = ReadAs { uncertain_to: c, observed, ..as_of(2, ts) };
            assert_eq!(now(w.client.get(who, b"z")), Err(Error::Uncertain(c)));
            assert_eq!(
                now(w.client.scan(who, &KeyRange::new("m", ""), false, 9, 99)),
                Err(Error::Uncertain(c))
            );
            assert_eq!(now(w.client.get(ReadAs { uncertain_to: c.prev(), ..who }, b"z")), Ok(None));
        }
    }
}

/// All rows of a range, read in pages that keep their bounds.
pub(super) fn scan(
    w: &World,
    range: &KeyRange,
    ts: Timestamp,
    reverse: bool,
    (rows_max, bytes_max): (usize, usize),
) -> Vec<(Bytes, Bytes)> {
    let (mut rows, mut rest) = (Vec::new(), Some(range.clone()));
    while let Some(range) = rest {
        let page = now(w.client.scan(as_of(2, ts), &range, reverse, rows_max, bytes_max)).unwrap();
        let before_last: usize = page.rows.iter().rev().skip(1).map(|(k, v)| k.len() + v.len()).sum();
        assert!(page.rows.len() <= rows_max && before_last < bytes_max, "{page:?}");
        assert_ne!(page.rest, Some(range));
        rows.extend(page.rows);
        rest = page.rest;
    }
    rows
}

#[test]
fn r34_paged_scans_in_both_directions_merge_noticed_rows() {
    let keys = Vec::from_iter(('f'..='t').map(String::from));
    for seed in 0..200 {
        let (w, random) = (World::new(), SplitMix64::new(seed));
        let below = |n: usize| random.below(n as u64) as usize;
        let mut rows = BTreeMap::new();
        for (txn, key) in (100..).zip(&keys).filter(|_| below(2) == 0) {
            w.put(txn, key, "old");
            rows.insert(key.as_str(), "old");
        }
        // Two interleaved pieces on each shard.
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for key in keys.iter().map(String::as_str).filter(|_| below(4) > 0) {
            groups.entry((below(2), key < "m")).or_default().push((key, ["", "n", "newer"][below(3)]));
        }
        let (p, mut states) = (w.now(), vec![(w.now(), rows.clone())]);
        for (txn, writes) in (10..).zip(groups.into_values()) {
            let (piece, c) = (one(txn, &writes, None, p), w.now());
            assert_eq!(w.prepare(&piece), Prepared::At(p));
            w.notify(&piece, c);
            rows.extend(writes);
            states.push((c, rows.clone()));
        }
        for (ts, rows) in states {
            let range = KeyRange::new(["", "h", "m"][below(3)], ["n", "r", ""][below(3)]);
            let rows =
                rows.into_iter().filter(|(key, value)| range.contains(key.as_bytes()) && !value.is_empty());
            let mut expected =
                Vec::from_iter(rows.map(|(key, value)| (Bytes::from(key.to_string()), Bytes::from(value))));
            for reverse in [false, true] {
                let bounds = (1 + below(6), 1 + below(30));
                assert_eq!(scan(&w, &range, ts, reverse, bounds), expected, "seed {seed}");
                expected.reverse();
            }
        }
    }
}

#[test]
fn r24_a_page_is_as_new_as_a_noticed_deletion() {
    let w = World::new();
    w.put(7, "z", "old");
    let (_, c) = noticed(&w, &[("z", "")]);
    let page = now(w.client.scan(as_of(2, w.now()), &KeyRange::new("m", ""), false, 9, 99));
    assert_eq!(page, Ok(Page { rows: Vec::new(), rest: None, newest: c }));
}

#[test]
fn s8_a_scan_sees_a_piece_that_is_resolved_while_it_reads() {
    let w = World::new();
    let (piece, c) = noticed(&w, &[("y", "1"), ("z", "1")]);
    let (client, next) = (w.client.clone(), one(3, &[("z", "3")], Some(c), w.now()));
    w.hooked.at_read(1, move || drop(now(client.commit1(next))));
    let rows = scan(&w, &KeyRange::new("m", ""), w.now(), false, (9, 99));
    assert_eq!(rows, [("y".into(), "1".into()), ("z".into(), "3".into())]);
    assert_eq!(w.record(&piece), Record::Committed(c));
}

#[test]
fn r10_r11_a_noticed_version_conflicts_only_if_it_was_not_seen() {
    let w = World::new();
    let (_, c) = noticed(&w, &[("z", "1")]);
    let validate = |seen, ts| now(w.client.validate(TxnId(2), vec![span("x", "zz", seen)], ts));
    assert_eq!(validate(c.prev(), c), Err(Error::Conflict(Conflict::ReadChanged("x".into()))));
    assert_eq!((validate(c, w.now()), validate(Timestamp::MIN, c.prev())), (Ok(()), Ok(())));

    let reader =
        |txn, seen| Piece { validate: vec![span("z", "", seen)], ..one(txn, &[("n", "1")], None, w.now()) };
    assert_eq!(w.commit1(&reader(3, c.prev())), Prepared::Refused(Conflict::ReadChanged("z".into())));
    assert!(matches!(w.commit1(&reader(4, c)), Prepared::Committed(_)));

    let writer = |txn, seen| one(txn, &[("z", "2")], Some(seen), w.now());
    assert_eq!(w.commit1(&writer(5, c.prev())), Prepared::Refused(Conflict::Updated("z".into())));
    assert!(matches!(w.commit1(&writer(6, c)), Prepared::Committed(_)));
}

#[test]
fn r4_a_read_of_a_noticed_row_pushes_the_next_writer() {
    let w = World::new();
    noticed(&w, &[("z", "1")]);
    let (next, ts) = (one(3, &[("z", "3")], None, w.now()), w.now());
    w.get(2, "z", ts).unwrap();
    assert_eq!(w.commit1(&next), Prepared::Committed(ts.next()));
}

/// Its locks are free by then, and its prepares still stand.
#[test]
fn nowait_is_not_refused_for_a_commit_that_was_answered() {
    let w = World::new();
    let before = w.now();
    let (piece, c) = prepared(&w, &[("z", "1")]);
    let lock = |ts| now(w.client.lock(TxnId(2), b"z", LockMode::Update, ts, Duration::ZERO));
    assert_eq!(lock(before), Err(Error::LockTimeout(Duration::ZERO)));
    assert_eq!(lock(w.now()), Ok(Locked { waited: true }));
    w.notify(&piece, c);
    assert_eq!([before, c.prev(), c].map(lock), [true, true, false].map(|waited| Ok(Locked { waited })));
}

#[test]
fn a_lock_comes_with_the_noticed_row() {
    let w = World::new();
    let (_, c) = noticed(&w, &[("z", "1")]);
    let wait = Duration::from_secs(1);
    let lock = |ts| now(w.client.lock_and_read(as_of(2, ts), b"z", LockMode::Update, LockIf::Always, wait));
    let row = Some(Seen { value: "1".into(), ts: c });
    assert!(matches!(lock(c.prev()), Ok(LockedRow::Latest(latest)) if latest.row == row));
    assert_eq!(lock(c), Ok(LockedRow::Newest(row)));
}

#[test]
fn r35_the_next_writer_resolves_the_piece_in_its_own_entry() {
    let w = World::new();
    let (piece, c) = noticed(&w, &[("x", "1"), ("y", "1"), ("z", "1")]);
    w.hold();
    let mut next = w.client.commit1(one(3, &[("y", "3"), ("z", "3")], None, piece.candidate));
    assert!(poll(&mut next).is_pending());
    assert_eq!(w.carried(), [["commit"]]);
    assert!(read_waits(&w), "S8");
    assert_eq!(w.get(2, "z", c), Ok(Some("1".into())));
    w.unhold();
    assert_eq!(now(next), Ok(Prepared::Committed(c.next())));
    assert_eq!(w.versions("z"), [(c.next(), Some("3".into())), (c, Some("1".into()))]);
    assert_eq!(w.versions("x"), [(c, Some("1".into()))]);
    assert_resolved_early(&w, &piece, c);
}

#[test]
fn r35_two_writers_carry_the_same_resolution_and_either_may_be_lost() {
    for is_lost in [false, true] {
        let w = World::new();
        let (piece, c) = noticed(&w, &[("y", "1"), ("z", "1")]);
        w.hold();
        let mut writers = [(3, "y"), (4, "z")]
            .map(|(txn, key)| w.client.prepare(one(txn, &[(key, "2")], Some(c), w.now())));
        assert!(writers.iter_mut().all(|writer| poll(writer).is_pending()));
        if is_lost {
            w.refuse(0);
        }
        w.unhold();
        assert_eq!(writers.map(|writer| matches!(now(writer), Ok(Prepared::At(_)))), [!is_lost, true]);
        assert_resolved_early(&w, &piece, c);
    }
}

#[test]
fn r35_an_early_resolution_behind_the_ordinary_one_keeps_nothing() {
    let w = World::new();
    let (piece, c) = noticed(&w, &[("z", "1")]);
    w.hold();
    assert!(poll(&mut w.client.resolve(id(&piece, 1), Decision::Commit(c))).is_pending());
    assert!(poll(&mut w.client.commit1(one(3, &[("z", "3")], None, w.now()))).is_pending());
    w.unhold();
    w.raise_floor(RIGHT, piece.deadline);
    assert_eq!((w.record(&piece), w.versions("z").len()), (Record::None, 2));
}

#[test]
fn r35_a_large_or_staged_writer_waits_for_one_entry() {
    for (mode, bytes) in [(Mode::AtMax, 40_000), (Mode::Staged, 1)] {
        let w = World::with(Config::default(), false);
        let (piece, c) = noticed(&w, &[("z", "1")]);
        w.hold();
        let mut next =
            w.client.prepare(Piece { mode, ..one(3, &[("z", &"x".repeat(bytes))], Some(c), w.now()) });
        assert!(poll(&mut next).is_pending());
        assert_eq!(w.carried(), [["commit"]]);
        w.unhold();
        assert!(matches!(now(next), Ok(Prepared::At(_) | Prepared::Staged)));
        assert_resolved_early(&w, &piece, c);
    }
}

#[test]
fn r35_an_early_resolution_whose_entry_is_lost_is_proposed_again() {
    let w = World::with(Config::default(), false);
    let (piece, c) = noticed(&w, &[("z", "1")]);
    w.hold();
    let mut next = w.client.prepare(Piece { mode: Mode::Staged, ..one(3, &[("z", "3")], Some(c), w.now()) });
    assert!(poll(&mut next).is_pending());
    w.refuse(0);
    w.shards.get(RIGHT).unwrap().look_after_left_alone();
    assert!(poll(&mut next).is_pending());
    assert_eq!(w.carried(), [["commit"]]);
    w.unhold();
    assert_eq!(now(next), Ok(Prepared::Staged));
    assert_resolved_early(&w, &piece, c);
}

#[test]
fn r35_at_the_anchor_it_is_the_decision() {
    let w = World::new();
    let (piece, c) = prepared(&w, &[("z", "1")]);
    w.client.notify_commit(&[id(&piece, 0)], c);
    w.put(3, "a", "3");
    w.raise_floor(LEFT, piece.deadline);
    now(w.client.resolve(id(&piece, 0), Decision::Commit(c))).unwrap();
    assert_eq!(w.decide(&piece, Decision::Abort), Ok(AnchorReply::Decided(Decision::Commit(c))), "R21");
}

#[test]
fn t13_a_restart_loses_a_notice_but_not_an_early_tombstone() {
    for replays in [false, true] {
        let mut w = World::new();
        let (piece, c) = noticed(&w, &[("z", "1")]);
        w.restart(replays, &[]);
        assert!(read_waits(&w));
        w.notify(&piece, c);
        w.put(3, "z", "3");
        w.restart(replays, &[]);
        assert_resolved_early(&w, &piece, c);
    }
}

#[test]
fn t11_an_early_tombstone_below_the_floor_starts_a_recovery() {
    let w = World::new();
    let (piece, _) = noticed(&w, &[("z", "1")]);
    w.put(3, "z", "3");
    w.raise_floor(RIGHT, piece.deadline);
    now(w.client.tick()).unwrap();
    assert_eq!(w.suspected(), [piece.txn]);
}

#[test]
fn r35_a_split_resolves_noticed_pieces_and_moves_their_tombstones() {
    for at in [b"p", b"y"] {
        let mut w = World::new();
        let (piece, c) = noticed(&w, &[("x", "1"), ("z", "1")]);
        assert_eq!(now(w.client.split(at, ShardId(7))), Ok(true));
        w.lead_new();
        assert_resolved_early(&w, &piece, c);
    }
}

#[test]
fn r35_a_merge_resolves_noticed_pieces_and_keeps_their_tombstones() {
    use MergeStep::*;
    let w = World::in_cluster(Config::default());
    let (piece, c) = noticed(&w, &[("z", "1")]);
    now(w.client.administer(b"m", Admin::Sticky(false))).unwrap();
    let merge = MergeId { left: (LEFT, 1), right: (RIGHT, 1), right_key: None };
    for (key, step) in [(b"a", Begin), (b"m", Freeze), (b"a", Commit), (b"a", End)] {
        now(w.client.administer(key, Admin::Merge(step, merge.clone()))).unwrap();
    }
    assert_resolved_early(&w, &piece, c);
}

#[test]
fn r35_a_hand_over_resolves_noticed_pieces() {
    let mut w = World::in_cluster(Config::default());
    let (piece, c) = noticed(&w, &[("z", "1")]);
    now(w.client.hand_over(RIGHT)).unwrap();
    w.restart(false, &[]);
    assert_resolved_early(&w, &piece, c);
}
