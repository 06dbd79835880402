//! A batch of lookups answers and records as single reads do (RD3).

use isochrone_base::{Key, KeyRange};
use isochrone_env::SplitMix64;
use isochrone_kv::ScanOptions;

use super::harness::*;
use crate::api::*;

/// Each name as a key, and as the prefix of a range.
fn lookups(names: &[&str]) -> Lookups {
    Lookups {
        keys: names.iter().map(|name| Key::from(*name)).collect(),
        ranges: names.iter().map(|name| KeyRange::prefix(name.as_bytes())).collect(),
        options: ScanOptions { reverse: false, rows_max: 8 },
        bytes_max: 1 << 20,
        table: None,
    }
}

#[test]
fn rd3_answers_are_those_of_single_reads() {
    let name = |n: u64| format!("a{n:03}");
    for seed in 0..60 {
        let (w, random) = (World::new(), SplitMix64::new(seed));
        let put = |txn| w.put(txn, &name(random.below(600)), ["", "x", "y"][random.below(3) as usize]);
        let times = Vec::from_iter((10..900).map(put));
        let who = as_of(1, times[400 + random.below(490) as usize]);
        let mut numbers = Vec::from_iter((0..1 + random.below(200)).map(|_| random.below(600)));
        if seed % 4 > 0 {
            numbers.sort_unstable();
            numbers.dedup();
        }
        let (reverse, rows_max) = (seed % 3 == 0, 1 + random.below(8) as usize);
        let batch = Lookups {
            keys: numbers.iter().map(|n| name(*n).into()).collect(),
            ranges: numbers.iter().map(|n| KeyRange::new(name(*n), name(n + 1 + n % 9))).collect(),
            options: ScanOptions { reverse, rows_max },
            bytes_max: 1 << 20,
            table: None,
        };
        let answers = now(w.client.look_up(who, &batch)).unwrap();
        assert_eq!(answers.rows, Vec::from_iter(batch.keys.iter().map(|k| now(w.client.get(who, k)).ok())));
        let scan = |range: &KeyRange| now(w.client.scan(who, range, reverse, rows_max, 1 << 20)).unwrap();
        let next = |page: &Page| page.rest.as_ref().map(scan).unwrap_or_default().rows;
        for (at, range) in batch.ranges.iter().enumerate() {
            let (page, single) = (answers.pages[at].as_ref().unwrap(), scan(range));
            assert_eq!((&page.rows, next(page)), (&single.rows, next(&single)), "seed {seed}");
            assert!((single.newest..=who.ts).contains(&page.newest));
        }
    }
}

#[test]
fn what_is_prepared_uncertain_elsewhere_or_too_large_is_left_out() {
    let w = World::new();
    w.put(1, "a", "a long value");
    w.prepare(&one(2, &[("b", "1")], None, w.now()));
    let who = as_of(9, w.now());
    let who = ReadAs { uncertain_to: w.put(3, "c", "1"), ..who };
    let batch = lookups(&["a", "b", "c", "d", "e", "f", "g", "z"]);
    let answers = now(w.client.look_up(who, &batch)).unwrap();
    let expected = [true, false, false, true, true, true, true, false];
    assert!(answers.rows.iter().map(Option::is_some).eq(expected));
    assert!(answers.pages.iter().map(Option::is_some).eq(expected));
    let answers = now(w.client.look_up(who, &Lookups { bytes_max: 4, ..batch })).unwrap();
    assert!(answers.rows.is_empty() && answers.pages.iter().all(Option::is_none));
}

#[test]
fn rd3_rows_follow_their_entries_unless_they_are_prepared() {
    let w = World::new();
    for (txn, (key, value)) in
        (1..).zip([("a", "1"), ("b1", "2"), ("b2", "3"), ("b3", "4"), ("c1", "x"), ("c2", "y")])
    {
        w.put(txn, key, value);
    }
    w.prepare(&one(8, &[("c3", "z")], None, w.now()));
    let who = as_of(9, w.now());
    let rows_in = |table: &str| {
        let batch =
            Lookups { keys: vec!["a".into(), "a0".into()], table: Some(table.into()), ..lookups(&["b"]) };
        let answers = now(look_up_with_rows(&*w.client, who, &batch)).unwrap();
        assert!(batch.row_keys(&answers).eq((1..=4).map(|n| Key::from(format!("{table}{n}")))));
        Vec::from_iter(answers.rows.into_iter().skip(2).map(|row| row.map(|row| row.map(|seen| seen.value))))
    };
    assert_eq!(rows_in("c"), [Some(Some("x".into())), Some(Some("y".into())), None, Some(None)]);
    assert_eq!(rows_in("z"), vec![Some(None); 4], "they lie in another shard of this node");
}

#[test]
fn t5_nothing_is_committed_below_an_answer() {
    let w = World::new();
    let (early, ts) = (w.now(), w.now());
    let batch = Lookups { keys: vec!["a".into()], ..lookups(&["b"]) };
    now(w.client.look_up(as_of(9, ts), &batch)).unwrap();
    for (txn, key, is_pushed) in [(1, "c", false), (2, "a", true), (3, "b1", true)] {
        let answer = w.commit1(&one(txn, &[(key, "1")], None, early));
        assert!(matches!(answer, Prepared::Committed(c) if (c > ts) == is_pushed), "{key}");
    }
}

#[test]
fn rd1_a_range_that_is_written_while_it_is_read_is_read_again() {
    let w = World::new();
    let (client, piece, ts) = (w.client.clone(), one(1, &[("b1", "1")], None, w.now()), w.now());
    w.hooked.at_read(1, move || drop(now(client.commit1(piece))));
    let answers = now(w.client.look_up(as_of(9, ts), &lookups(&["b"]))).unwrap();
    assert_eq!(answers.pages[0].as_ref().unwrap().rows, [("b1".into(), "1".into())]);
}
