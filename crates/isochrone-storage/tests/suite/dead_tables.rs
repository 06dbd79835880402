//! Tables whose rows were deleted one by one give their space back.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use isochrone_base::{Bytes, KeyRange};
use isochrone_storage::{Engine, LsmConfig, LsmEngine, Reader, WriteBatch};
use proptest::collection::vec;
use proptest::prelude::*;
use tempfile::TempDir;

use crate::common::{eventually, incompressible};

type Model = BTreeMap<Bytes, Bytes>;

const KEYS: u16 = 2_000;
const VALUE_BYTES: usize = 1_000;
const TABLE_BYTES: u64 = 128 << 10;

fn key(n: u16) -> Bytes {
    [&b"d"[..], &n.to_be_bytes()].concat().into()
}

fn rows(keys: impl IntoIterator<Item = u16>) -> Model {
    keys.into_iter().map(|n| (key(n), incompressible(n.into(), VALUE_BYTES))).collect()
}

fn stored(reader: &dyn Reader) -> Model {
    let all = Model::from_iter(reader.scan(&KeyRange::all(), false).map(Result::unwrap));
    assert!((0..KEYS).map(key).all(|key| reader.get(&key).unwrap().as_ref() == all.get(&key)));
    all
}

fn open(dir: &TempDir) -> LsmEngine {
    let config =
        LsmConfig { table_bytes: TABLE_BYTES, memtable_bytes: 4 * TABLE_BYTES, ..LsmConfig::default() };
    LsmEngine::open(dir.path(), config).unwrap()
}

fn put(engine: &LsmEngine, keys: Range<u16>) {
    let mut batch = WriteBatch::new();
    rows(keys).into_iter().for_each(|(key, value)| batch.put(key, value));
    engine.write(batch).unwrap();
}

fn delete(engine: &LsmEngine, keys: impl IntoIterator<Item = u16>) {
    let mut batch = WriteBatch::new();
    keys.into_iter().for_each(|n| batch.delete(key(n)));
    engine.write(batch).unwrap();
}

/// An engine with these keys in its last level.
fn filled(keys: Range<u16>) -> (TempDir, LsmEngine) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(&dir);
    put(&engine, keys);
    engine.flush().unwrap();
    engine.tree().compact().unwrap();
    (dir, engine)
}

#[test]
fn the_space_comes_back_without_further_writes() {
    let (dir, engine) = filled(0..KEYS);
    let snapshot = engine.snapshot();
    delete(&engine, 0..KEYS);
    eventually("the tables are removed", || engine.stats().disk_bytes < TABLE_BYTES);
    assert!(stored(&*snapshot) == rows(0..KEYS));
    drop(snapshot);
    let files = || LsmEngine::tree_path(dir.path()).join("tables").read_dir().unwrap().count();
    eventually("their files are unlinked", || files() <= 2);
}

#[test]
fn small_tables_of_deletions_that_hide_nothing_go_too() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(&dir);
    for table in 0..8 {
        let mut batch = WriteBatch::new();
        (0..100).for_each(|n| batch.delete([key(table), incompressible(n, 100)].concat()));
        engine.write(batch).and_then(|()| engine.flush()).unwrap();
    }
    eventually("little remains", || {
        engine.tree().settle().unwrap();
        engine.stats().disk_bytes < TABLE_BYTES / 4
    });
}

#[test]
fn a_damaged_table_is_reported_and_stays() {
    let (dir, engine) = filled(0..100);
    let file = LsmEngine::tree_path(dir.path())
        .join("tables")
        .read_dir()
        .unwrap()
        .map(|file| file.unwrap().path())
        .max()
        .unwrap();
    File::options().write(true).open(&file).unwrap().write_all_at(b"damage", 50_000).unwrap();
    delete(&engine, 0..KEYS);
    engine.tree().settle().unwrap();
    assert!(file.exists() && engine.stats().damage.is_some() && engine.stats().poisoned.is_none());
}

#[test]
fn tables_that_are_mostly_live_stay() {
    let (_dir, engine) = filled(0..KEYS);
    delete(&engine, (0..KEYS).step_by(20));
    engine.flush().unwrap();
    let before = engine.stats();
    engine.tree().settle().unwrap();
    assert_eq!(engine.stats().compacted_bytes, before.compacted_bytes);
}

#[test]
fn the_last_rows_of_a_table_are_durable_elsewhere_before_it_goes() {
    let (dir, engine) = filled(0..KEYS);
    let before = engine.stats().disk_bytes;
    delete(&engine, (0..KEYS).filter(|n| n % 13 != 0));
    engine.flush().unwrap();
    engine.tree().settle().unwrap();
    eventually("most of the space is free", || engine.stats().disk_bytes < before / 4);
    drop(engine);
    assert!(stored(&open(&dir)) == rows((0..KEYS).step_by(13)));
}

#[test]
fn a_newer_table_within_the_same_keys_stays() {
    let (_dir, engine) = filled(0..100);
    delete(&engine, 1..100);
    engine.tree().settle().unwrap();
    assert!(stored(&engine) == rows([0]));
}

/// Only a flush that the owner asks for lets it truncate its log.
#[test]
fn a_flush_for_space_does_not_put_off_that_of_the_owner() {
    let (_dir, engine) = filled(0..100);
    delete(&engine, 0..100);
    put(&engine, 100..400);
    engine.tree().settle().unwrap();
    assert!(engine.memtable_bytes() == 0 && !engine.needs_flush());
    put(&engine, 400..700);
    assert!(engine.needs_flush());
    engine.flush().unwrap();
    assert!(!engine.needs_flush());
}

#[derive(Clone, Debug)]
enum Op {
    Put(Range<u16>),
    /// All but every eleventh.
    DeleteKeys(Range<u16>),
    DeleteRange(Range<u16>),
    Ingest(Range<u16>),
}

fn op() -> impl Strategy<Value = Op> {
    let keys = || (0..KEYS * 3 / 4, 1..KEYS / 4).prop_map(|(start, count)| start..start + count);
    prop_oneof![
        2 => keys().prop_map(Op::Put),
        4 => keys().prop_map(Op::DeleteKeys),
        1 => keys().prop_map(Op::DeleteRange),
        1 => keys().prop_map(Op::Ingest),
    ]
}

/// Returns the states that a crash may leave.
fn apply(engine: &LsmEngine, ops: Vec<(Op, u32)>) -> Vec<Model> {
    let mut states = vec![stored(engine)];
    for (op, seed) in ops {
        let (mut model, mut batch) = (states[states.len() - 1].clone(), WriteBatch::new());
        let value = |n| incompressible(u64::from(seed) << 16 | u64::from(n), VALUE_BYTES);
        match op {
            Op::Put(keys) => keys.for_each(|n| batch.put(key(n), value(n))),
            Op::DeleteKeys(keys) => keys.filter(|n| n % 11 != 0).for_each(|n| batch.delete(key(n))),
            Op::DeleteRange(keys) => batch.delete_range(KeyRange::new(key(keys.start), key(keys.end))),
            Op::Ingest(keys) => {
                let new = rows(keys.filter(|n| !model.contains_key(&key(*n))));
                model.extend(new.clone());
                engine.ingest(&mut new.into_iter(), 10_000).and_then(|()| engine.flush()).unwrap();
                states.clear();
            }
        }
        model.retain(|key, _| batch.get(key).is_none());
        model.extend((0..KEYS).filter_map(|n| Some((key(n), batch.get(&key(n))??))));
        engine.write(batch).unwrap();
        assert!(stored(engine) == model);
        states.push(model);
    }
    states
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20, ..ProptestConfig::default() })]
    #[test]
    fn the_engine_stays_a_map_beside_collections_and_over_crashes(lives in vec(vec((op(), any::<u32>()), 1..12), 1..4)) {
        let (dir, mut engine) = filled(0..KEYS);
        for ops in lives {
            let states = std::thread::scope(|scope| {
                let writer = scope.spawn(|| apply(&engine, ops));
                while !writer.is_finished() {
                    engine.tree().settle().unwrap();
                }
                writer.join().unwrap()
            });
            drop(engine);
            engine = open(&dir);
            prop_assert!(states.contains(&stored(&engine)), "no prefix of the batches leads here");
        }
    }
}
