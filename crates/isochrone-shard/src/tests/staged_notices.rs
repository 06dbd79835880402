//! Readers take the rows of a noticed staged transaction (R37, S10), and writers wait for them (R38).

use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, ShardId, Timestamp, TxnId};
use isochrone_env::SplitMix64;
use isochrone_kv::ScanOptions;
use isochrone_storage::mvcc::DeadSpanLimits;
use isochrone_storage::{Engine, WriteBatch};

use super::harness::*;
use super::notices::scan;
use super::staging::{commit, staged};
use crate::Config;
use crate::api::*;
use crate::replica::command::{Command, Entry};

fn world() -> World {
    World::with(
        Config { body_rows_min: 3, entry_parts: 1, dead_spans: DeadSpanLimits::TINY, ..config() },
        false,
    )
}

/// Commits transaction 1, whose anchor lies on the right. Returns these pieces, which are not resolved.
fn committed(w: &World, writes: &[&[(&str, &str)]]) -> (Vec<Piece>, Timestamp) {
    let (mut all, refs) = staged(1, &[&[&[("z", "1")][..]], writes].concat(), w.now());
    all.iter().for_each(|piece| assert_eq!(w.prepare(piece), Prepared::Staged));
    let c = commit(w, &all, &refs);
    (all.split_off(1), c)
}

fn noticed(w: &World, writes: &[&[(&str, &str)]]) -> (Vec<Piece>, Timestamp) {
    let (pieces, c) = committed(w, writes);
    w.notify(&pieces[0], c);
    (pieces, c)
}

const BODY: &[(&str, &str)] = &[("b", "1"), ("d", "2"), ("f", "3")];

fn computed(w: &World, range: &KeyRange, ts: Timestamp) -> Vec<(Bytes, Bytes)> {
    // A computation does not wait for the read limit.
    w.get(2, "a", ts).unwrap();
    let (mut rows, mut start) = (Vec::new(), Some(range.start.clone()));
    while let Some(rest) = start.map(|start| KeyRange::new(start, range.end.clone())) {
        let part = w.client.compute_with(as_of(2, ts), &rest, |copied| {
            rows.extend(copied.iter().map(|(k, v)| (Bytes::copy_from_slice(k), Bytes::copy_from_slice(v))));
            Some(Bytes::new())
        });
        start = part.unwrap().cuts.into_iter().next();
    }
    rows
}

#[test]
fn r37_every_kind_of_read_sees_the_rows_however_far_they_are_resolved() {
    let keys = Vec::from_iter((0..700).map(|n| format!("a{n:03}")));
    for seed in 0..24 {
        let (w, random) = (world(), SplitMix64::new(seed));
        let below = |n: usize| random.below(n as u64) as usize;
        let mut rows = BTreeMap::new();
        for (txn, key) in (100..).zip(&keys).filter(|_| below(3) == 0) {
            w.put(txn, key, rows.entry(key.as_str()).or_insert(["", "old"][below(2)]));
        }
        let writes =
            keys.iter().filter(|_| below(5) > 0).map(|key| (key.as_str(), ["", "n", "newer"][below(3)]));
        let writes = Vec::from_iter(writes);
        // With few rows in each, there are more pieces than one read lists.
        let (pieces, c) = noticed(&w, &Vec::from_iter(writes.chunks([1, 2, 3, 50][seed as usize % 4])));
        let before = rows.clone();
        rows.extend(writes.iter().copied());
        for piece in pieces.iter().filter(|_| below(3) < seed as usize % 3) {
            w.resolve(piece, Decision::Commit(c)).unwrap();
        }
        for (ts, rows) in [(c, rows), (c.prev(), before)] {
            let range = KeyRange::new(keys[below(50)].as_str(), keys[650 + below(50)].as_str());
            let inside =
                rows.iter().filter(|(key, value)| range.contains(key.as_bytes()) && !value.is_empty());
            let mut expected = Vec::from_iter(
                inside.map(|(key, value)| (Bytes::from(key.to_string()), Bytes::from(*value))),
            );
            assert_eq!(computed(&w, &range, ts), expected, "seed {seed}");
            for reverse in [false, true] {
                assert_eq!(scan(&w, &range, ts, reverse, (1 + below(900), 9_999)), expected, "seed {seed}");
                expected.reverse();
            }
            let batch = Lookups {
                table: None,
                keys: keys.iter().map(|key| Key::from(key.as_str())).collect(),
                ranges: keys.iter().map(|key| KeyRange::prefix(key.as_bytes())).collect(),
                options: ScanOptions { reverse: seed % 2 == 0, rows_max: 2 },
                bytes_max: 1 << 20,
            };
            let answers = now(w.client.look_up(as_of(2, ts), &batch)).unwrap();
            assert_eq!((answers.rows.len(), answers.pages.len()), (keys.len(), keys.len()));
            for ((key, row), page) in keys.iter().zip(answers.rows).zip(answers.pages) {
                let expected = rows.get(key.as_str()).copied().filter(|value| !value.is_empty());
                assert_eq!(w.get(2, key, ts).unwrap().as_deref(), expected, "seed {seed}");
                assert_eq!(row.unwrap().map(|seen| seen.value), expected.map(Bytes::from));
                assert_eq!(page.unwrap().rows.pop().map(|(_, value)| value), expected.map(Bytes::from));
            }
        }
    }
}

#[test]
fn r37_large_values_are_read_from_their_parts() {
    let (w, large) = (world(), "x".repeat(150_000));
    noticed(&w, &[&[("a", &large)], &[("b", &large), ("c", "1"), ("d", "")]]);
    assert!(["a", "b"].iter().all(|key| w.get(2, key, w.now()).unwrap().as_ref() == Some(&large)));
    let rows = scan(&w, &KeyRange::new("a", "m"), w.now(), false, (9, usize::MAX));
    assert_eq!(Vec::from_iter(rows.iter().map(|(_, value)| value.len())), [150_000, 150_000, 1]);
}

#[test]
fn r37_a_notice_wakes_readers_and_a_resolution_makes_up_for_a_lost_one() {
    for is_lost in [false, true] {
        let w = world();
        let (pieces, c) = committed(&w, &[&[("a", "0")], BODY]);
        let mut reader = w.client.get(as_of(2, c), b"d");
        assert!(poll(&mut reader).is_pending());
        match is_lost {
            true => w.resolve(&pieces[0], Decision::Commit(c)).unwrap(),
            false => w.notify(&pieces[0], c),
        }
        assert_eq!(poll(&mut reader), Poll::Ready(Ok(Some(Seen { value: "2".into(), ts: c }))));
        assert!(matches!(w.record(&pieces[1]), Record::Prepared(_)));
    }
}

#[test]
fn r37_a_scan_sees_a_piece_that_is_noticed_or_resolved_while_it_reads() {
    for (is_noticed, resolves) in [(false, false), (false, true), (true, true)] {
        let w = world();
        let (pieces, c) = if is_noticed { noticed(&w, &[BODY]) } else { committed(&w, &[BODY]) };
        let (client, id) = (w.client.clone(), id(&pieces[0], 1));
        w.hooked.at_read(1, move || match resolves {
            true => now(client.resolve(id, Decision::Commit(c))).unwrap(),
            false => client.notify_commit(&[id], c),
        });
        assert_eq!(scan(&w, &KeyRange::new("a", "m"), c, false, (9, 99)).len(), 3);
        assert!(w.hooked.fired());
    }
}

#[test]
fn r5_a_resolution_in_the_window_is_uncertain_for_a_scan_under_way() {
    let w = world();
    let before = w.now();
    let (pieces, c) = noticed(&w, &[BODY]);
    let (client, id) = (w.client.clone(), id(&pieces[0], 1));
    w.hooked.at_read(1, move || now(client.resolve(id, Decision::Commit(c))).unwrap());
    let who = ReadAs { uncertain_to: c, ..as_of(2, before) };
    assert_eq!(now(w.client.scan(who, &KeyRange::new("a", "m"), false, 9, 99)), Err(Error::Uncertain(c)));
}

/// The engine shows the versions, and the shard has not heard so yet.
#[test]
fn s10_a_dead_span_does_not_hide_a_body_that_has_just_become_versions() {
    let (w, range) = (world(), KeyRange::new("a", "m"));
    (10..).zip(["a", "b", "c", "d", "e", "f", "g"]).for_each(|(txn, key)| _ = w.put(txn, key, ""));
    let (pieces, c) = noticed(&w, &[BODY]);
    assert_eq!(scan(&w, &range, c, false, (9, 99)).len(), 3);
    let shard = w.shards.get(LEFT).unwrap();
    assert!(shard.dead_spans.memory_usage().0 > 0);
    let command = Command::Resolve { id: id(&pieces[0], 1), decision: Decision::Commit(c) };
    let (state, (closed, read_limit, piggybacked)) = (shard.state(), Default::default());
    let entry = Entry { term: state.applied_term, seq: 0, closed, read_limit, command, piggybacked };
    let mut batch = WriteBatch::new();
    w.shards.apply(LEFT, state.applied + 1, entry.term, &entry.encode(), &mut batch).unwrap();
    assert_eq!(scan(&w, &range, c, false, (9, 99)).len(), 3);
    w.engine.write(batch).unwrap();
    assert_eq!(scan(&w, &range, c, false, (9, 99)).len(), 3);
    assert_eq!((w.get(2, "c", c), w.get(2, "d", c)), (Ok(None), Ok(Some("2".into()))));
}

#[test]
fn r10_a_body_conflicts_only_if_it_was_not_seen() {
    let w = world();
    let (_, c) = noticed(&w, &[BODY]);
    let validate = |start, end, seen| now(w.client.validate(TxnId(2), vec![span(start, end, seen)], w.now()));
    assert_eq!(validate("c", "e", c.prev()), Err(Error::Conflict(Conflict::ReadChanged("c".into()))));
    assert_eq!((validate("c", "e", c), validate("c", "d", c.prev())), (Ok(()), Ok(())));
}

#[test]
fn r38_writers_and_their_locks_have_the_piece_resolved_and_wait() {
    for writes in [BODY, &BODY[1..]] {
        let w = world();
        let (pieces, c) = noticed(&w, &[writes]);
        let lock = |key: &'static str, mode| w.client.lock(TxnId(2), key.as_bytes(), mode, c, Duration::ZERO);
        for (key, mode) in [("d", LockMode::KeyShare), ("e", LockMode::Update)] {
            assert_eq!(now(lock(key, mode)), Ok(Locked { waited: false }));
        }
        let keys = ["a", "c", "d", "g"].map(Key::from);
        assert_eq!(now(w.client.lock_many(TxnId(2), &keys, LockMode::Update, c, false)).unwrap().len(), 2);
        let mut locker = lock("d", LockMode::Update);
        let mut writer = w.client.prepare(one(3, &[("f", "later")], Some(c), w.now()));
        assert!(poll(&mut locker).is_pending() && poll(&mut writer).is_pending());
        assert_eq!(w.suspected(), [TxnId(1); 2]);
        assert!(now(w.client.split(b"e", ShardId(9))).is_err());
        w.resolve(&pieces[0], Decision::Commit(c)).unwrap();
        assert_eq!(now(locker), Ok(Locked { waited: false }));
        assert!(matches!(now(writer), Ok(Prepared::At(p)) if p > c));
    }
}
