//! Sorts the rows and index entries of a load by key, so that each batch goes to one place of one shard (ADR
//! 30).
//!
//! What does not fit in memory waits as sorted runs in a temporary file. Rows with equal keys keep their
//! order.
//!
//! Bounds: [`RUN_BYTES`] of rows, and [`MERGE_BYTES`] for one block of each run; each at most a sixteenth of
//! a statement's share. At these, or when a quarter of the node's temporary space is taken, the sorter is
//! full. Its user then drains it and goes on, so a load of any size gets through.
//!
//! Failure: [`Error::OutOfMemory`], and [`Error::TempFile`] if a run cannot be read. Rows are lost then.

use std::cmp::Ordering;
use std::sync::Arc;

use isochrone_base::codec::{Reader, put_bytes};
use isochrone_base::memory::{Account, Budget};
use isochrone_base::{Bytes, Key, Value};

use super::{Cursor, Merge, Run, Runs};
use crate::{Error, TempSpace, damaged};

const RUN_BYTES: usize = 8 << 20;
const MERGE_BYTES: usize = 32 << 20;
/// A block ends with the row that passes this.
const BLOCK_BYTES: usize = if cfg!(test) { 100 } else { 16 << 10 };
/// And so does a batch, in bytes of memory.
const BATCH_BYTES: usize = if cfg!(test) { 1_000 } else { 2 << 20 };

type Row = (Key, Value);

/// The approximate memory usage of a row.
fn row_bytes((key, value): &Row) -> usize {
    2 * size_of::<Row>() + key.len() + value.len()
}

/// The positions of rows in key order. Most comparisons need only the 16 bytes behind the prefix that all
/// keys share, which lie side by side as numbers.
fn order(rows: &[Row]) -> impl Iterator<Item = usize> + use<> {
    let mut shared = rows.first().map_or(&[][..], |row| &row.0);
    for (key, _) in rows {
        shared = &shared[..shared.iter().zip(key).take_while(|(a, b)| a == b).count()];
    }
    let head = |(key, _): &Row| {
        let mut head = [0; 16];
        head.iter_mut().zip(&key[shared.len()..]).for_each(|(to, byte)| *to = *byte);
        u128::from_be_bytes(head)
    };
    let mut heads = Vec::from_iter(rows.iter().map(head).zip(0usize..));
    heads.sort_unstable_by_key(|(head, _)| *head);
    for alike in heads.chunk_by_mut(|a, b| a.0 == b.0) {
        alike.sort_unstable_by_key(|(_, at)| (&rows[*at].0, *at));
    }
    heads.into_iter().map(|(_, at)| at)
}

/// Sorts keys with their values, through a temporary file if they do not fit in memory.
pub struct Sorter {
    space: Option<Arc<TempSpace>>,
    rows: Vec<Row>,
    runs: Runs,
    /// Charged for `rows`, and for merging `runs`.
    memory: Account,
    is_full: bool,
}

impl Sorter {
    /// Without temporary space it is full after one run.
    pub fn new(space: Option<&Arc<TempSpace>>, memory: &Arc<Budget>) -> Sorter {
        let (space, memory) = (space.cloned(), memory.account());
        Sorter { space, rows: Vec::new(), runs: Runs::default(), memory, is_full: false }
    }

    fn bound(&self, bytes: usize) -> usize {
        bytes.min(self.memory.budget().share() / 16)
    }

    /// Takes a row, also when it is full.
    ///
    /// # Errors
    /// [`Error::OutOfMemory`].
    pub fn push(&mut self, key: Key, value: Value) -> Result<(), Error> {
        let row = (key, value);
        self.memory.grow(row_bytes(&row)).map_err(Error::OutOfMemory)?;
        self.rows.push(row);
        if !self.is_full && self.memory.held() - self.runs.merge_bytes() >= self.bound(RUN_BYTES) {
            self.is_full = self.write_run().is_none();
            if !self.is_full {
                self.memory.set(self.runs.merge_bytes()).map_err(Error::OutOfMemory)?;
            }
        }
        Ok(())
    }

    /// `None`: the rows stay in memory. There is no room for them, or they came in order and need not wait.
    fn write_run(&mut self) -> Option<()> {
        let space = self.space.as_ref().filter(|space| !space.is_quarter_full())?;
        let block_bytes = BLOCK_BYTES + self.rows.iter().map(row_bytes).max()?;
        if self.runs.merge_bytes() + block_bytes > self.bound(MERGE_BYTES)
            || self.runs.is_empty() && self.rows.is_sorted_by_key(|row| &row.0)
        {
            return None;
        }
        let (mut run, mut block) = (self.runs.start(space).ok()?, Vec::new());
        for (at, (key, value)) in order(&self.rows).map(|at| &self.rows[at]).enumerate() {
            put_bytes(&mut block, key);
            put_bytes(&mut block, value);
            if block.len() >= BLOCK_BYTES || at + 1 == self.rows.len() {
                run.append(&block, (), block_bytes).ok()?;
                block.clear();
            }
        }
        self.runs.push(run);
        self.rows.clear();
        Some(())
    }

    /// Is it time to drain it?
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the rows in key order, and leaves the sorter empty.
    ///
    /// # Errors
    /// [`Error::TempFile`].
    pub fn drain(&mut self) -> Result<Sorted, Error> {
        let empty = Sorter::new(self.space.as_ref(), self.memory.budget());
        let Sorter { mut rows, runs, memory, .. } = std::mem::replace(self, empty);
        rows.sort_by(|a, b| a.0.cmp(&b.0));
        let runs = runs.finish().into_iter().map(|run| Source::Run(run, Reader::new(Bytes::new())));
        let sources = runs.chain([Source::Memory(rows.into_iter(), memory)]);
        Merge::new(sources.map(|source| RowCursor { source, row: Row::default() }).collect()).map(Sorted)
    }
}

enum Source {
    /// A run, and the rest of its current block.
    Run(Run, Reader),
    /// The rows that were not written, and the account of the whole sort.
    Memory(std::vec::IntoIter<Row>, Account),
}

struct RowCursor {
    source: Source,
    row: Row,
}

impl Cursor for RowCursor {
    type Error = Error;

    fn advance(&mut self) -> Result<bool, Error> {
        self.row = match &mut self.source {
            Source::Run(run, block) => {
                if block.remaining() == 0 {
                    let Some((bytes, ())) = run.next_block()? else { return Ok(false) };
                    *block = Reader::new(bytes);
                }
                (block.key().map_err(damaged)?, block.bytes().map_err(damaged)?)
            }
            Source::Memory(rows, memory) => {
                let Some(row) = rows.next() else { return Ok(false) };
                memory.shrink(row_bytes(&row));
                row
            }
        };
        Ok(true)
    }

    fn compare(&self, other: &RowCursor) -> Ordering {
        self.row.0.cmp(&other.row.0)
    }
}

/// The rows of a [`Sorter`] in key order.
pub struct Sorted(Merge<RowCursor>);

impl Sorted {
    /// The next rows: at least one, and about 2 MiB at most.
    ///
    /// # Errors
    /// [`Error::TempFile`].
    pub fn next_batch(&mut self) -> Result<Option<Vec<(Key, Value)>>, Error> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(row) = self.0.pop(|cursor| std::mem::take(&mut cursor.row))?
        {
            bytes += row_bytes(&row);
            batch.push(row);
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
mod tests {
    use isochrone_env::fake::MemDisk;

    use super::*;

    /// Checks each drain against a stable sort. Gives their number, and the most bytes in files.
    fn drains(keys: impl Iterator<Item = u32>, disk_bytes: u64) -> (usize, u64) {
        let space = TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), disk_bytes);
        let mut sorter = Sorter::new(Some(&space), &Budget::new(1 << 30, 256 << 10));
        let (mut keys, mut pushed, mut drains, mut most) = (keys.enumerate().peekable(), Vec::new(), 0, 0);
        while let Some((n, key)) = keys.next() {
            let row: Row = (key.to_be_bytes().into(), n.to_string().repeat(n % 3).into());
            sorter.push(row.0.clone(), row.1.clone()).unwrap();
            pushed.push(row);
            if sorter.is_full() || keys.peek().is_none() {
                (drains, most) = (drains + 1, most.max(space.bytes()));
                let mut sorted = sorter.drain().unwrap();
                let rows = Vec::from_iter(std::iter::from_fn(|| sorted.next_batch().unwrap()).flatten());
                pushed.sort_by(|a, b| a.0.cmp(&b.0));
                assert_eq!(rows, std::mem::take(&mut pushed));
            }
        }
        assert_eq!(space.bytes(), 0);
        (drains, most)
    }

    #[test]
    fn every_row_comes_in_order_whatever_room_there_is() {
        let scattered = |count: u32| (0..count).map(|n| n * 7_919 % 1_000);
        assert!(matches!(drains(scattered(5_000), u64::MAX), (1, 1..)));
        assert!(matches!(drains(scattered(30_000), u64::MAX), (2..=5, _)), "the merge has a bound");
        assert!(matches!(drains(scattered(5_000), 40_000), (2.., ..15_000)));
        assert!(matches!(drains(scattered(5_000), 100), (30.., 0)), "no run fits");
    }

    #[test]
    fn keys_with_equal_heads_are_ordered_by_their_rest() {
        let key = |n: u8| [vec![7; 3], vec![n % 2; usize::from(n % 20)], vec![n % 3]].concat();
        let rows = Vec::from_iter((0..200).map(|n| (key(n), Value::new())));
        let mut expected = Vec::from_iter(0..rows.len());
        expected.sort_by_key(|at| &rows[*at].0);
        assert_eq!(Vec::from_iter(order(&rows)), expected);
    }

    #[test]
    fn rows_that_come_in_order_need_no_file() {
        assert_eq!(drains(0..5_000, u64::MAX).1, 0);
    }
}
