//! What the choice of jobs achieves: space, writes and pacing.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::backpressure::DELAY_MAX;
use isochrone_base::{Backpressure, KeyRange};
use isochrone_env::fake::MemDisk;
use isochrone_lsm::histories::{DEAD, parts};
use isochrone_lsm::{Batch, Blocks, Lsm, Omit, Skip, SortedRun};

use crate::common::{TABLE_BYTES, config, delete, incompressible, key, new_tree, put, scattered, write};

const ROWS: u64 = 20_000;

/// Lets ticks pass without a write, and without the hurry of [`Lsm::settle`].
fn rest(tree: &Lsm) {
    for _ in 0..60 {
        tree.tick();
        while tree.step_flush() || tree.step_compaction() {}
    }
}

fn bytes_on(disk: &MemDisk) -> u64 {
    let files = disk.durable_files().into_iter().filter(|(path, _)| disk.contents(path).is_some());
    files.map(|(_, bytes)| bytes as u64).sum()
}

/// Compares the disk with what a merge of everything would leave.
fn assert_is_compact(disk: &MemDisk, tree: &Lsm) {
    let (other, fresh) = new_tree();
    let mut rows = Arc::new(tree.snapshot()).scan(&KeyRange::all(), false, Omit::Nothing).map(Result::unwrap);
    fresh.ingest(&mut rows, 1 << 10).and_then(|()| fresh.flush()).and_then(|()| fresh.compact()).unwrap();
    let (bytes, least) = (bytes_on(disk), bytes_on(&other));
    assert!(bytes * 10 <= least * 13, "{bytes} bytes, where {least} would do: {:?}", tree.stats());
}

#[test]
fn an_idle_tree_frees_half_of_its_rows_however_they_went() {
    type Garbage = fn(u8) -> Box<dyn Iterator<Item = Batch>>;
    let ways: [Garbage; 4] = [
        |family| Box::new((0..ROWS / 2).map(move |n| delete(family, n))),
        |family| Box::new(scattered(0..ROWS / 2).map(move |n| delete(family, 2 * n))),
        |family| Box::new(scattered(0..ROWS / 2).map(move |n| put(family, 2 * n, 1))),
        |family| {
            let mut batch = Batch::new();
            (0..10).for_each(|n| {
                batch.delete_range(KeyRange::new(key(family, n * 2_000), key(family, n * 2_000 + 1_000)))
            });
            Box::new([batch].into_iter())
        },
    ];
    for (garbage, (family, bytes)) in
        ways.into_iter().flat_map(|way| [(way, (b'd', 100)), (way, (b'u', 300))])
    {
        let (disk, tree) = new_tree();
        write(&tree, scattered(0..ROWS).map(|n| put(family, n, bytes)).chain(garbage(family)));
        // What has been counted is lost with the process.
        tree.flush().unwrap();
        let tree = Lsm::open(parts(disk.clone()), config()).unwrap();
        rest(&tree);
        assert_is_compact(&disk, &tree);
    }
}

#[test]
fn deletions_that_stay_in_the_memtable_free_their_rows_too() {
    let (disk, tree) = new_tree();
    write(&tree, (0..400).map(|n| put(b'd', n, 5_000)).chain((0..200).map(|n| delete(b'd', 2 * n))));
    rest(&tree);
    assert_is_compact(&disk, &tree);
}

/// Up to half of each of two merges may be garbage.
#[test]
fn a_queue_stays_small_while_it_is_busy() {
    let (disk, tree) = new_tree();
    for n in 0..2 * ROWS {
        write(&tree, [put(b'd', n, 200), delete(b'd', n.wrapping_sub(2_000))].into_iter());
        if n % 500 == 0 {
            tree.tick();
            assert!(bytes_on(&disk) < 4 * 2_000 * 200, "{n}: {:?}", tree.stats());
        }
    }
}

#[test]
fn a_tree_without_garbage_rests() {
    let (_, tree) = new_tree();
    write(&tree, scattered(0..ROWS).map(|n| put(b'd', n, 100)));
    let before = tree.stats();
    rest(&tree);
    assert!(
        tree.stats().compacted_bytes - before.compacted_bytes < before.disk_bytes / 10,
        "{:?}",
        tree.stats()
    );
}

/// Each flush also has keys before and behind those of the load.
#[test]
fn a_sorted_load_is_hardly_written_again() {
    let (_, tree) = new_tree();
    write(&tree, (0..5 * ROWS).flat_map(|n| [put(b'd', n, 100), put(b'a', 0, 8), put(b'r', n % 7, 8)]));
    let stats = tree.stats();
    assert!(stats.compacted_bytes < stats.disk_bytes / 4, "{stats:?}");
}

#[test]
fn th10_the_delay_rises_with_the_debt_and_ends_with_it() {
    let (_, tree) = new_tree();
    let add_run = |_| {
        tree.write(put(b'd', 0, 10)).and_then(|()| tree.flush()).unwrap();
        tree.backpressure()
    };
    let mut seen = Vec::from_iter((0..31).map(add_run));
    assert!(seen.is_sorted() && tree.stats().stalls == 0);
    seen.dedup();
    let [Backpressure::None, Backpressure::Delay(first), .., last, Backpressure::Stop] = seen[..] else {
        panic!("{seen:?}")
    };
    assert!(first < Duration::from_millis(20) && last == Backpressure::Delay(DELAY_MAX) && seen.len() > 12);
    tree.wait_for_compaction();
    assert_ne!(tree.backpressure(), Backpressure::Stop);
    rest(&tree);
    assert_eq!(tree.backpressure(), Backpressure::None);
}

#[test]
fn level_0_is_merged_beside_a_long_merge() {
    let (_, tree) = new_tree();
    for round in 0..3 {
        let mut batch = Batch::new();
        (0..ROWS).for_each(|n| batch.put(key(b'd', n), incompressible(n, 100 + round)));
        tree.write(batch).and_then(|()| tree.flush()).unwrap();
    }
    assert!((0..5).all(|_| tree.step_compaction()));
    for _ in 0..50 {
        tree.write(put(b'd', 0, 10)).and_then(|()| tree.flush()).unwrap();
        assert!((0..8).all(|_| tree.step_compaction()), "the long merge has ended");
        assert!(tree.stats().l0_runs < 10);
    }
    assert!(tree.stats().disk_bytes > 100 * TABLE_BYTES);
}

#[test]
fn loads_are_copied_once_and_keep_their_stamps() {
    let (disk, tree) = new_tree();
    let value = |stamp: u64, number| [&stamp.to_be_bytes(), &incompressible(number, 50)[..]].concat();
    let load = |stamp: u64| {
        let (mut run, mut batch) = (SortedRun::default(), Batch::new());
        (100 * stamp..100 * (stamp + 1))
            .for_each(|n| run.push([&key(b'd', n), &[]], |out| out.extend(value(0, n))));
        batch.put_blocks(Blocks::decode(&Blocks::encode(run), |_, _| true).unwrap(), stamp);
        batch
    };
    // Small writes on both sides of the loads do not keep them from moving down.
    write(&tree, (0..ROWS / 100).flat_map(|stamp| [put(b'a', 0, 8), load(stamp), put(b'u', 0, 8)]));
    tree.flush().unwrap();
    assert!(tree.stats().compacted_bytes < tree.stats().disk_bytes / 10, "{:?}", tree.stats());
    drop(tree);
    let tree = Lsm::open(parts(disk), config()).unwrap();
    let rows =
        Arc::new(tree.snapshot()).scan(&KeyRange::prefix(b"d"), false, Omit::Nothing).map(Result::unwrap);
    assert!(rows.eq((0..ROWS).map(|n| (key(b'd', n).into(), value(n / 100, n).into()))));
}

/// Rows that die at the times which the function gives for their numbers, or live.
fn write_mortal_rows(dead_from: impl Fn(u64) -> Option<u64>) -> (MemDisk, Lsm) {
    let (disk, tree) = new_tree();
    tree.record_dead_rows();
    let row = |number| {
        let Some(time) = dead_from(number) else { return put(b'h', number, 17) };
        let mut batch = Batch::new();
        batch.put(
            [key(b'h', number), incompressible(number, 20).into()].concat(),
            [DEAD, &time.to_be_bytes()].concat(),
        );
        batch
    };
    write(&tree, (0..ROWS).map(row));
    tree.flush().unwrap();
    tree.compact().unwrap();
    (disk, tree)
}

fn count_rows(tree: &Lsm, omit: Omit) -> u64 {
    Arc::new(tree.snapshot()).scan(&KeyRange::all(), false, omit).count() as u64
}

#[test]
fn expired_tables_go_unread() {
    let (_, tree) = write_mortal_rows(|_| Some(5));
    let compacted_bytes = tree.stats().compacted_bytes;
    for (threshold, rows) in [(4, ROWS), (5, 0)] {
        tree.expire(&KeyRange::all(), threshold);
        rest(&tree);
        assert_eq!((count_rows(&tree, Omit::Nothing), tree.stats().compacted_bytes), (rows, compacted_bytes));
    }
}

#[test]
fn an_idle_tree_frees_scattered_rows_that_have_expired_by_their_own_thresholds() {
    let (_, tree) = write_mortal_rows(|number| Some(1 + number % 3));
    tree.expire(&KeyRange::new(key(b'h', 0), key(b'h', 9_000)), 2);
    tree.expire(&KeyRange::new(key(b'h', 9_000), key(b'h', 18_000)), 1);
    rest(&tree);
    let left = count_rows(&tree, Omit::Nothing);
    assert!((11_000..11_400).contains(&left), "{left}");
}

#[test]
fn scans_pass_scattered_blocks_of_dead_rows_after_a_restart() {
    let (disk, tree) = write_mortal_rows(|number| (number % 100 > 0).then_some(5));
    drop(tree);
    let tree = Lsm::open(parts(disk), config()).unwrap();
    let [before, after] = [4, 5].map(|time| Arc::new(Skip::new(time)));
    assert_eq!((count_rows(&tree, Omit::Dead(&before)), before.newest()), (ROWS, 0));
    assert!(count_rows(&tree, Omit::Dead(&after)) < ROWS / 10 && after.newest() == 5);
}
