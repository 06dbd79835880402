//! `lsm-tree` opens and compacts what we write, and we what it writes. The releases of formats 1 to 3 use it, and
//! a node may go back to its release until an upgrade is finished.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use isochrone_base::{Bytes, KeyRange};
use isochrone_env::SplitMix64;
use isochrone_env::os::OsDisk;
use isochrone_lsm::histories::parts;
use isochrone_lsm::{Batch, Lsm, Omit, Parts};
use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, Guard, SeqNo, SequenceNumberCounter};

use crate::common::{TABLE_BYTES, config, incompressible, key, write};

type Model = BTreeMap<Bytes, Bytes>;

fn on_disk(directory: &Path) -> Parts {
    Parts { directory: directory.into(), ..parts(OsDisk) }
}

/// Puts and deletions, which are also applied to the model.
fn changes(random: &SplitMix64, model: &mut Model) -> Vec<(Bytes, Option<Bytes>)> {
    let change = |_| {
        let key = Bytes::from(key(b"dh"[random.below(2) as usize], random.below(10_000)));
        let value = (random.below(8) > 0).then(|| incompressible(random.below(1 << 30), 100));
        model.remove(&key);
        model.extend(value.clone().map(|value| (key.clone(), value)));
        (key, value)
    };
    (0..6_000).map(change).collect()
}

fn our_turn(tree: Lsm, random: &SplitMix64, model: &mut Model) {
    let rows = Arc::new(tree.snapshot()).scan(&KeyRange::all(), false, Omit::Nothing);
    assert!(rows.map(Result::unwrap).eq(model.clone()));
    assert!(model.iter().all(|(key, value)| tree.get(key).unwrap().as_ref() == Some(value)));
    let batch = |(key, value): (Bytes, Option<Bytes>)| {
        let mut batch = Batch::new();
        match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        }
        batch
    };
    write(&tree, changes(random, model).into_iter().map(batch));
    tree.flush().unwrap();
    assert!(tree.stats().levels >= 2, "{:?}", tree.stats());
}

fn its_turn(directory: &Path, random: &SplitMix64, model: &mut Model) {
    let seqno = SequenceNumberCounter::default();
    let tree =
        lsm_tree::Config::new(directory.join("tree"), seqno.clone(), Default::default()).open().unwrap();
    seqno.fetch_max(tree.get_highest_persisted_seqno().map_or(1, |highest| highest + 1));
    let rows = tree.iter(SeqNo::MAX, None).map(|row| row.into_inner().unwrap());
    assert!(rows.map(|(key, value)| (Bytes::from(key), Bytes::from(value))).eq(model.clone()));
    assert!(
        model.iter().all(|(key, value)| tree.get(key, SeqNo::MAX).unwrap().is_some_and(|v| *v == **value))
    );
    // It keeps some older rows of a key, as the release of format 1 did for its snapshots.
    let strategy = Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES));
    for some in changes(random, model).chunks(500) {
        let watermark = seqno.get();
        for (key, value) in some.iter().cloned() {
            match value {
                Some(value) => tree.insert(key, value, seqno.next()),
                None => tree.remove(key, seqno.next()),
            };
        }
        tree.flush_active_memtable(watermark).unwrap();
        (0..4).for_each(|_| tree.compact(strategy.clone(), watermark).unwrap());
    }
}

#[test]
fn the_library_and_we_take_turns_at_one_tree() {
    for library_begins in [false, true] {
        let (directory, random, mut model) = (tempfile::tempdir().unwrap(), SplitMix64::new(1), Model::new());
        let directory = directory.path();
        if !library_begins {
            our_turn(Lsm::create(on_disk(directory), config()).unwrap(), &random, &mut model);
        }
        for _ in 0..2 {
            its_turn(directory, &random, &mut model);
            our_turn(Lsm::open(on_disk(directory), config()).unwrap(), &random, &mut model);
        }
    }
}
