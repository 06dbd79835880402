//! Small trees without threads.

use std::ops::Range;

use isochrone_base::{Bytes, Key};
use isochrone_env::SplitMix64;
use isochrone_env::fake::MemDisk;
use isochrone_lsm::histories::parts;
use isochrone_lsm::{Batch, Config, Lsm};

pub const TABLE_BYTES: u64 = 32 << 10;

pub fn config() -> Config {
    let (table_bytes, memtable_bytes) = (TABLE_BYTES, 2 * TABLE_BYTES);
    Config { table_bytes, memtable_bytes, block_bytes: 256, compaction_threads: 0, ..Config::default() }
}

pub fn new_tree() -> (MemDisk, Lsm) {
    let disk = MemDisk::new();
    (disk.clone(), Lsm::create(parts(disk), config()).unwrap())
}

pub fn key(family: u8, number: u64) -> Key {
    [&[family][..], &(number as u32).to_be_bytes()].concat()
}

pub fn incompressible(seed: u64, bytes: usize) -> Bytes {
    let random = SplitMix64::new(seed);
    (0..bytes).map(|_| random.below(256) as u8).collect()
}

/// The numbers of a range in an order that jumps about.
pub fn scattered(numbers: Range<u64>) -> impl Iterator<Item = u64> {
    numbers.clone().map(move |n| numbers.start + n * 7_919 % (numbers.end - numbers.start))
}

/// Writes batches, and takes all steps that a busy tree would between them.
pub fn write(tree: &Lsm, batches: impl Iterator<Item = Batch>) {
    for batch in batches {
        tree.write(batch).unwrap();
        while tree.step_flush() || tree.step_compaction() {}
    }
}

pub fn put(family: u8, number: u64, bytes: usize) -> Batch {
    let mut batch = Batch::new();
    batch.put(key(family, number), incompressible(number, bytes));
    batch
}

pub fn delete(family: u8, number: u64) -> Batch {
    let mut batch = Batch::new();
    batch.delete(key(family, number));
    batch
}
