//! The large values of topics, which lie beside the tree (VF1, VF2).

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;

use isochrone_base::{Bytes, Key, KeyRange, keyspace};
use isochrone_storage::{Engine, Error, LsmConfig, LsmEngine, Reader, WriteBatch, mvcc};
use proptest::collection::vec;
use proptest::prelude::*;
use tempfile::TempDir;

use crate::common::{LsmRig, Rig, eventually, incompressible};

type Model = BTreeMap<Bytes, Bytes>;

const KEYS: u8 = 64;
const VALUE_BYTES: u64 = 8 << 10;

fn key(n: u8) -> Key {
    [b"u", &keyspace::partition_key(keyspace::FIRST_USER_TABLE, 0)[..], &[n]].concat()
}

fn range(keys: Range<u8>) -> KeyRange {
    KeyRange::new(key(keys.start), key(keys.end))
}

fn large(seed: u64) -> Bytes {
    incompressible(seed, VALUE_BYTES as usize)
}

fn rows(keys: Range<u8>) -> Model {
    keys.map(|n| (key(n).into(), large(n.into()))).collect()
}

/// Reads everything in each of the four ways.
fn stored(reader: &dyn Reader) -> Model {
    let all = Model::from_iter(reader.scan(&KeyRange::all(), false).map(Result::unwrap));
    assert!(reader.scan(&KeyRange::all(), true).map(Result::unwrap).eq(all.clone().into_iter().rev()));
    assert!((0..KEYS).map(key).all(|key| reader.get(&key).unwrap().as_ref() == all.get(&key[..])));
    let mut visited = Model::new();
    let mut visit =
        |key: &[u8], value: &[u8]| visited.insert(key.to_vec().into(), value.to_vec().into()).is_none();
    reader.visit(&KeyRange::all(), &mut visit).unwrap();
    assert!(visited == all);
    all
}

#[derive(Clone, Debug)]
enum Op {
    PutLarge(Range<u8>),
    /// A small value that has the form of a reference.
    PutLookalike(u8, u64),
    PutSmall(Range<u8>),
    DeleteKeys(Range<u8>),
    DeleteRange(Range<u8>),
    Ingest(Range<u8>),
    Snapshot,
    Compact,
    Crash,
}

fn op() -> impl Strategy<Value = Op> {
    let keys = || (0..KEYS / 2, 1..KEYS / 4).prop_map(|(start, count)| start..start + count);
    prop_oneof![
        6 => keys().prop_map(Op::PutLarge),
        2 => (0..KEYS / 2, 0..8u64).prop_map(|(n, file)| Op::PutLookalike(n, file)),
        1 => keys().prop_map(Op::PutSmall),
        2 => keys().prop_map(Op::DeleteKeys),
        3 => keys().prop_map(Op::DeleteRange),
        1 => keys().prop_map(Op::Ingest),
        1 => Just(Op::Snapshot),
        1 => Just(Op::Compact),
        1 => Just(Op::Crash),
    ]
}

fn run(ops: Vec<Op>) {
    // A crash goes back to one of the states.
    let (mut rig, mut states, mut snapshots) = (LsmRig::new(), vec![Model::new()], Vec::new());
    for (number, op) in (1u64..).zip(ops) {
        let (mut model, mut batch) = (states[states.len() - 1].clone(), WriteBatch::new());
        match op {
            Op::PutLarge(keys) => keys.for_each(|n| batch.put(key(n), large(number << 8 | u64::from(n)))),
            Op::PutLookalike(n, file) => batch.put(key(n), [[0xff; 8], file.to_be_bytes()].concat()),
            Op::PutSmall(keys) => keys.for_each(|n| batch.put(key(n), number.to_string())),
            Op::DeleteKeys(keys) => keys.for_each(|n| batch.delete(key(n))),
            Op::DeleteRange(keys) => batch.delete_range(range(keys)),
            Op::Ingest(keys) => {
                let mut new = rows(keys);
                new.retain(|key, _| !model.contains_key(key));
                model.extend(new.clone());
                rig.engine().ingest(&mut new.into_iter(), 1_000).and_then(|()| rig.engine().flush()).unwrap();
                states.clear();
            }
            Op::Snapshot => snapshots.push((rig.engine().snapshot(), model.clone())),
            Op::Compact => rig.compact(),
            Op::Crash => {
                assert!(snapshots.drain(..).all(|(snapshot, model)| stored(&*snapshot) == model));
                rig.crash();
                model = stored(rig.engine());
                assert!(std::mem::take(&mut states).contains(&model), "no prefix of the batches leads here");
            }
        }
        model.retain(|key, _| batch.get(key).is_none());
        model.extend((0..KEYS).filter_map(|n| Some((key(n).into(), batch.get(&key(n))??))));
        rig.engine().write(batch).unwrap();
        assert!(stored(rig.engine()) == model);
        assert_eq!(rig.engine().stats().poisoned, None);
        states.push(model);
    }
    assert!(snapshots.iter().all(|(snapshot, model)| stored(&**snapshot) == *model));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]
    #[test]
    fn vf1_the_engine_stays_a_map_while_values_move(ops in vec(op(), 1..80)) {
        run(ops);
    }
}

fn open(dir: &TempDir) -> isochrone_storage::Result<LsmEngine> {
    LsmEngine::open(dir.path(), LsmConfig { memtable_bytes: 8 * VALUE_BYTES, ..LsmConfig::default() })
}

/// An engine with a value file for each of these ranges.
fn filled<const N: usize>(files: [Range<u8>; N]) -> (TempDir, LsmEngine) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(&dir).unwrap();
    for keys in files {
        let mut batch = WriteBatch::new();
        rows(keys).into_iter().for_each(|(key, value)| batch.put(key, value));
        // No deleted range covers this key, so none is flushed for the sake of a table.
        batch.delete(*b"a");
        engine.write(batch).and_then(|()| engine.flush()).unwrap();
    }
    (dir, engine)
}

fn files(dir: &TempDir) -> Vec<std::ffi::OsString> {
    let entries = fs::read_dir(dir.path().join("values")).unwrap();
    let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
    names.sort();
    names
}

fn delete(engine: &LsmEngine, keys: Range<u8>) {
    let mut batch = WriteBatch::new();
    batch.delete_range(range(keys));
    engine.write(batch).unwrap();
}

#[test]
fn compactions_leave_the_values_where_they_are_and_sizes_count_them() {
    let (dir, engine) = filled([0..16, 16..32]);
    engine.tree().compact().unwrap();
    assert_eq!(files(&dir), ["0", "1"]);
    assert_eq!(engine.stats().disk_bytes / VALUE_BYTES, 32);
    assert_eq!(engine.approximate_bytes(&range(10..20)) / VALUE_BYTES, 10);
    assert_eq!(engine.approximate_bytes(&KeyRange::all()) / VALUE_BYTES, 32);
    let mut batch = WriteBatch::new();
    (10..15).for_each(|n| batch.delete(key(n)));
    engine.write(batch).unwrap();
    assert_eq!(engine.approximate_bytes(&range(10..20)) / VALUE_BYTES, 5);
}

#[test]
fn a_dropped_partition_of_few_large_rows_gives_its_space_back() {
    let ((dir, engine), mut batch) = (filled([0..16, 16..32]), WriteBatch::new());
    mvcc::drop_range(&mut batch, &engine, &KeyRange::all(), 40).unwrap();
    assert!(batch.get(&key(KEYS)) == Some(None), "it is no deletion of a range");
    engine.write(batch).unwrap();
    eventually("the files are unlinked", || files(&dir).is_empty());
}

#[test]
fn an_expired_file_goes_without_a_write_once_no_snapshot_shows_it() {
    let (dir, engine) = filled([0..16, 16..32]);
    let (before, snapshot) = (engine.stats(), engine.snapshot());
    delete(&engine, 0..20);
    eventually("the file has left the view", || engine.stats().disk_bytes / VALUE_BYTES == 16);
    assert!(stored(&*snapshot) == rows(0..32));
    drop(snapshot);
    eventually("the file is unlinked", || files(&dir) == ["1"]);
    assert!(engine.stats().bytes_written - before.bytes_written < 200);
}

#[test]
fn vf2_the_last_values_of_a_file_are_durable_elsewhere_before_it_goes() {
    let (dir, engine) = filled([0..32, 32..34]);
    delete(&engine, 0..28);
    engine.tree().settle().unwrap();
    assert_ne!(files(&dir)[0], "0");
    drop(engine);
    assert!(stored(&open(&dir).unwrap()) == rows(28..34));
}

#[test]
fn files_of_an_interrupted_flush_are_removed() {
    let ((dir, engine), (ahead, _engine)) = (filled([0..4, 4..8]), filled([0..4, 4..8, 6..12]));
    drop(engine);
    fs::copy(ahead.path().join("values/2"), dir.path().join("values/2")).unwrap();
    fs::write(dir.path().join("values/3.new"), "torn").unwrap();
    let engine = open(&dir).unwrap();
    eventually("both are unlinked", || files(&dir) == ["0", "1"]);
    assert!(stored(&engine) == rows(0..8));
}

#[test]
fn a_damaged_or_missing_file_is_reported() {
    let (dir, engine) = filled([0..4, 4..8]);
    let path = dir.path().join("values/0");
    let mut bytes = fs::read(&path).unwrap();
    drop(engine);
    let assert_reads_fail = || {
        let engine = open(&dir).unwrap();
        assert!(matches!(engine.get(&key(0)), Err(Error::Corruption(_))));
        assert!(matches!(engine.scan(&KeyRange::all(), false).next(), Some(Err(Error::Corruption(_)))));
        assert!(matches!(
            engine.snapshot().visit(&KeyRange::all(), &mut |_, _| true),
            Err(Error::Corruption(_))
        ));
        assert!(engine.stats().damage.is_some());
    };
    bytes[1_000] ^= 1;
    fs::write(&path, &bytes).unwrap();
    assert_reads_fail();
    fs::remove_file(&path).unwrap();
    assert_reads_fail();
    for wrong in [&[][..], &bytes[..bytes.len() / 2], &fs::read(dir.path().join("values/1")).unwrap()] {
        fs::write(&path, wrong).unwrap();
        let opened = open(&dir);
        assert!(matches!(opened, Err(Error::Corruption(_))), "{opened:?}");
    }
}
