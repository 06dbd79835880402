//! Rows that go straight to table files (IG1, IG2).

use std::collections::BTreeMap;
use std::ops::Range;

use isochrone_base::bank::assert_finds;
use isochrone_base::{Bytes, KeyRange};
use isochrone_storage::{Engine, Error, WriteBatch};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::common::{LsmRig, MemRig, Rig};

type Model = BTreeMap<Bytes, Bytes>;

fn key(n: u8) -> Bytes {
    vec![b'k', n].into()
}

/// Seven of them are worth a file in the tests' engine.
fn rows(keys: impl Iterator<Item = u8>, value: u8) -> Vec<(Bytes, Bytes)> {
    keys.map(|n| (key(n), vec![value; 300].into())).collect()
}

fn stored(engine: &dyn Engine) -> Model {
    let all = Model::from_iter(engine.scan(&KeyRange::all(), false).map(Result::unwrap));
    assert!((0..=255).map(key).all(|key| engine.get(&key).unwrap().as_ref() == all.get(&key)));
    all
}

#[derive(Clone, Debug)]
enum Op {
    Ingest(Vec<Range<u8>>),
    DeleteKeys(Range<u8>),
    DeleteRange(Range<u8>),
    Compact,
    Restart,
}

fn run(rig: &mut dyn Rig, ops: &[Op]) {
    let mut model = Model::new();
    for (number, op) in (0..).zip(ops) {
        let mut batch = WriteBatch::new();
        match op {
            Op::Ingest(stretches) => {
                let mut new = rows(stretches.iter().cloned().flatten(), number);
                new.retain(|(key, value)| {
                    !model.contains_key(key) && model.insert(key.clone(), value.clone()).is_none()
                });
                rig.engine().ingest(&mut new.into_iter(), 1_000).unwrap();
            }
            Op::DeleteKeys(keys) => keys.clone().for_each(|n| batch.delete(key(n).to_vec())),
            Op::DeleteRange(keys) => batch.delete_range(KeyRange::new([b'k', keys.start], [b'k', keys.end])),
            Op::Compact => rig.compact(),
            Op::Restart => {
                rig.engine().flush().unwrap();
                rig.crash();
            }
        }
        model.retain(|key, _| batch.get(key).is_none());
        rig.engine().write(batch).unwrap();
        assert_eq!(stored(rig.engine()), model);
    }
}

fn op() -> impl Strategy<Value = Op> {
    let keys = || (0..60u8, 1..30u8).prop_map(|(start, count)| start..start + count);
    prop_oneof![
        4 => vec(keys(), 1..4).prop_map(Op::Ingest),
        2 => keys().prop_map(Op::DeleteKeys),
        2 => keys().prop_map(Op::DeleteRange),
        1 => Just(Op::Compact),
        1 => Just(Op::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 25, ..ProptestConfig::default() })]
    #[test]
    fn ingested_rows_are_like_written_ones(ops in vec(op(), 1..25)) {
        run(&mut MemRig::new(), &ops);
        run(&mut LsmRig::new(), &ops);
    }
}

#[test]
fn only_long_stretches_pass_the_memtable_by() {
    let rig = LsmRig::new();
    let before = rig.engine().snapshot();
    rig.engine().ingest(&mut rows((200..203).chain(0..100), 1).into_iter(), 1_000).unwrap();
    let stats = rig.engine().stats();
    assert_eq!((stats.bytes_written, stats.ingested_bytes), (3 * 302, 100 * 302));
    assert_eq!(before.scan(&KeyRange::all(), false).count(), 0);
}

#[test]
fn keys_that_a_batch_refuses_are_refused() {
    let rig = LsmRig::new();
    let ingest =
        |key: Vec<u8>| rig.engine().ingest(&mut [(key.into(), vec![0; 9_000].into())].into_iter(), 1);
    assert!(matches!(ingest(b"\0range1".to_vec()), Err(Error::ReservedKey)));
    assert!([0, 1 << 16].into_iter().all(|n| matches!(ingest(vec![1; n]), Err(Error::KeyLength(_)))));
}

#[test]
fn ig1_earlier_batches_are_durable_with_the_ingested_rows() {
    assert_finds("ingestion-skips-the-flush", || {
        let (mut rig, mut batch) = (LsmRig::new(), WriteBatch::new());
        batch.put(*b"mark", "installing");
        rig.engine().write(batch).unwrap();
        rig.engine().ingest(&mut rows(0..50, 1).into_iter(), 1_000).unwrap();
        rig.crash();
        assert_eq!(stored(rig.engine()).len(), 51);
    });
}

#[test]
fn ig2_a_deleted_range_does_not_hide_the_rows_that_are_ingested_later() {
    assert_finds("ingestion-ignores-tombstones", || {
        // The rows around the range keep their file, and so the tombstone, alive.
        let ingest = || Op::Ingest(vec![0..25, 25..50]);
        run(&mut LsmRig::new(), &[ingest(), Op::DeleteRange(10..40), ingest(), Op::Compact, Op::Restart]);
    });
}
