//! Range deletions: both engines against a map, and what the engine on disk does with the space (RG1 to RG4).

use std::collections::BTreeMap;

use isochrone_base::KeyRange;
use isochrone_base::bank::assert_finds;
use isochrone_storage::{Engine, Error, LsmConfig, LsmEngine, Reader, WriteBatch};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::common::{LsmRig, MemRig, Rig, eventually};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

const KEYS: u8 = 24;
/// Every batch writes its number here.
const COUNTER: &[u8] = b"a";

#[derive(Clone, Debug)]
enum Write {
    Put(u8),
    Delete(u8),
    DeleteRange(u8, u8),
}

#[derive(Clone, Debug)]
enum Op {
    /// Without the counter, its rows may fill a file that lies wholly in a range.
    Batch(Vec<Write>, bool),
    Snapshot,
    Flush,
    Compact,
    Crash,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let write = prop_oneof![
        8 => (0..KEYS).prop_map(Write::Put),
        1 => (0..KEYS).prop_map(Write::Delete),
        2 => (0..KEYS, 0..=KEYS).prop_map(|(start, end)| Write::DeleteRange(start, end)),
    ];
    let op = prop_oneof![
        10 => (vec(write, 1..6), any::<bool>()).prop_map(|(writes, counts)| Op::Batch(writes, counts)),
        1 => Just(Op::Snapshot),
        4 => Just(Op::Flush),
        1 => Just(Op::Compact),
        1 => Just(Op::Crash),
    ];
    vec(op, 1..80)
}

fn range(start: u8, end: u8) -> KeyRange {
    KeyRange::new([b'k', start], if end == KEYS { Vec::new() } else { vec![b'k', end] })
}

fn rows(reader: &dyn Reader, range: &KeyRange, reverse: bool) -> Vec<(Vec<u8>, Vec<u8>)> {
    reader
        .scan(range, reverse)
        .map(Result::unwrap)
        .map(|(key, value)| (key.to_vec(), value.to_vec()))
        .collect()
}

fn check(reader: &dyn Reader, model: &Model) {
    for range in [KeyRange::all(), range(5, 17)] {
        let mut expected = Vec::from_iter(model.clone().into_iter().filter(|(key, _)| range.contains(key)));
        let mut visited = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            visited.push((key.to_vec(), value.to_vec()));
            true
        };
        reader.visit(&range, &mut visit).unwrap();
        assert_eq!((&rows(reader, &range, false), &visited), (&expected, &expected));
        expected.reverse();
        assert_eq!(rows(reader, &range, true), expected);
    }
    for key in (0..KEYS).map(|n| vec![b'k', n]) {
        assert_eq!(reader.get(&key).unwrap().as_deref(), model.get(&key).map(Vec::as_slice));
    }
}

fn run(rig: &mut dyn Rig, ops: Vec<Op>) {
    // The states since the last flush: a crash goes back to one of them.
    let (mut states, mut snapshots) = (vec![Model::new()], Vec::new());
    for (number, op) in (0u8..).zip(ops) {
        let mut model = states[states.len() - 1].clone();
        match op {
            Op::Batch(writes, counts) => {
                let mut batch = WriteBatch::new();
                for write in writes {
                    match write {
                        Write::Put(n) => {
                            batch.put([b'k', n], vec![number; 300]);
                            model.insert(vec![b'k', n], vec![number; 300]);
                        }
                        Write::Delete(n) => {
                            batch.delete([b'k', n]);
                            model.remove(&[b'k', n][..]);
                        }
                        Write::DeleteRange(start, end) => {
                            batch.delete_range(range(start, end));
                            model.retain(|key, _| !range(start, end).contains(key));
                        }
                    }
                }
                if counts {
                    batch.put(COUNTER, vec![number]);
                    model.insert(COUNTER.to_vec(), vec![number]);
                }
                rig.engine().write(batch).unwrap();
                states.push(model);
            }
            Op::Snapshot => snapshots.push((rig.engine().snapshot(), model)),
            Op::Flush => {
                rig.engine().flush().unwrap();
                states = vec![model];
            }
            Op::Compact => rig.compact(),
            Op::Crash => {
                snapshots.drain(..).for_each(|(snapshot, model)| check(&*snapshot, &model));
                rig.crash();
                let found = Model::from_iter(rows(rig.engine(), &KeyRange::all(), false));
                assert!(states.contains(&found), "no prefix of the batches leads to {found:?}");
                states = vec![found];
            }
        }
        check(rig.engine(), &states[states.len() - 1]);
    }
    snapshots.iter().for_each(|(snapshot, model)| check(&**snapshot, model));
    assert_eq!(rig.engine().stats().poisoned, None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]
    #[test]
    fn rg1_both_engines_are_maps_with_range_deletions(ops in ops()) {
        run(&mut MemRig::new(), ops.clone());
        run(&mut LsmRig::new(), ops);
    }
}

fn write(writes: &[Write]) -> Op {
    Op::Batch(writes.to_vec(), true)
}

#[test]
fn rg1_a_read_by_key_finds_no_row_of_a_deleted_range() {
    assert_finds("point-read-ignores-ranges", || {
        run(&mut LsmRig::new(), vec![write(&[Write::Put(3)]), write(&[Write::DeleteRange(2, 9)])]);
    });
}

#[test]
fn rg2_a_key_that_is_put_into_a_deleted_range_is_read() {
    assert_finds("rewritten-range-not-marked", || {
        run(&mut LsmRig::new(), vec![write(&[Write::DeleteRange(2, 9)]), write(&[Write::Put(3)])]);
    });
}

fn key(table: u8, row: u32) -> Vec<u8> {
    [&[b't', table][..], &row.to_be_bytes()].concat()
}

fn table(table: u8) -> KeyRange {
    KeyRange::prefix(&[b't', table])
}

/// Writes rows of these tables into one file.
fn load(engine: &LsmEngine, tables: impl Iterator<Item = u8>, rows: u32) {
    let mut batch = WriteBatch::new();
    for (table, row) in tables.flat_map(|table| (0..rows).map(move |row| (table, row))) {
        batch.put(key(table, row), row.to_be_bytes().repeat(8));
    }
    engine.write(batch).unwrap();
    engine.flush().unwrap();
}

fn delete(engine: &LsmEngine, range: KeyRange) {
    let mut batch = WriteBatch::new();
    batch.delete_range(range);
    engine.write(batch).unwrap();
}

fn await_tombstones(engine: &LsmEngine, count: usize) {
    eventually(&format!("at most {count} tombstones are left"), || engine.range_tombstones() <= count);
}

fn open(dir: &tempfile::TempDir) -> LsmEngine {
    LsmEngine::open(dir.path(), LsmConfig::default()).unwrap()
}

#[test]
fn files_and_compactions_give_the_space_back_without_deletions_of_keys() {
    for shares_a_file in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        load(&engine, 1..=1 + u8::from(shares_a_file), 5_000);
        load(&engine, 2..=2, 5_000);
        let (before, snapshot) = (engine.stats(), engine.snapshot());
        delete(&engine, table(1));
        assert_eq!(engine.approximate_bytes(&table(1)), 0);
        if shares_a_file {
            engine.flush().unwrap();
        }
        engine.tree().settle().unwrap();
        await_tombstones(&engine, 0);
        let after = engine.stats();
        assert!(after.bytes_written - before.bytes_written < 200, "{after:?}");
        assert!(after.disk_bytes < before.disk_bytes * 2 / 3, "{after:?}");
        assert_eq!([1, 2].map(|n| rows(&engine, &table(n), false).len()), [0, 5_000]);
        assert_eq!(rows(&*snapshot, &table(1), false).len(), 5_000);
    }
}

#[test]
fn rg3_a_deletion_that_is_not_durable_removes_no_row() {
    assert_finds("purge-before-the-flush", || {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        // With a file of its own, the deletion would be flushed at once.
        load(&engine, 1..=2, 100);
        delete(&engine, table(1));
        engine.tree().compact().unwrap();
        drop(engine);
        assert_eq!(rows(&open(&dir), &table(1), false).len(), 100);
    });
}

#[test]
fn rg2_rows_of_a_rewritten_range_stay_through_restarts_and_the_purge() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(&dir);
    load(&engine, 1..=2, 5_000);
    delete(&engine, table(1));
    engine.flush().unwrap();
    load(&engine, 1..=1, 10);
    drop(engine);
    let engine = open(&dir);
    let late = Vec::from_iter((10..5_000).rev().step_by(7));
    for row in &late {
        let mut batch = WriteBatch::new();
        batch.put(key(1, *row), "late");
        engine.write(batch).unwrap();
    }
    await_tombstones(&engine, 0);
    engine.flush().unwrap();
    engine.tree().compact().unwrap();
    drop(engine);
    let engine = open(&dir);
    assert_eq!((rows(&engine, &table(1), false).len(), engine.range_tombstones()), (10 + late.len(), 0));
}

#[test]
fn rg4_the_old_rows_of_a_rewritten_range_go_before_its_tombstone() {
    assert_finds("range-tombstone-removed-early", || {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(&dir);
        load(&engine, 1..=2, 100);
        delete(&engine, table(1));
        load(&engine, 1..=1, 10);
        await_tombstones(&engine, 0);
        assert_eq!(rows(&engine, &table(1), false).len(), 10);
    });
}

#[test]
fn rg4_the_oldest_of_many_tombstones_go_with_their_rows() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(&dir);
    load(&engine, 0..=100, 1_100);
    let mut batch = WriteBatch::new();
    (0..40).for_each(|n| batch.delete_range(table(2 * n + 1)));
    engine.write(batch).unwrap();
    await_tombstones(&engine, 16);
    assert_eq!(rows(&engine, &KeyRange::all(), false).len(), 61 * 1_100);
}

#[test]
fn reserved_keys_are_refused() {
    let (mut put, mut delete) = (WriteBatch::new(), WriteBatch::new());
    put.put(*b"\0range1", "x");
    delete.delete_range(KeyRange::all());
    let rig = LsmRig::new();
    assert!(
        [put, delete].into_iter().all(|batch| matches!(rig.engine().write(batch), Err(Error::ReservedKey)))
    );
}
