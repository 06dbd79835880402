//! Sorted runs of rows in a temporary file, and their merge.
//!
//! Values come back exactly as they were. Those that have no stored form, such as row values, stay in memory and are charged.
//!
//! Failure: 53100 when the disk or the node's space for temporary files is full, 58030 for other errors of the file.

use std::collections::VecDeque;
use std::sync::Arc;

use isochrone_kv::{Extent, TempFile};
use isochrone_types::row::{decode_value, encode_value, is_storable};
use isochrone_types::{Datum, Error};

use super::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use super::sorter::{SortKey, compare_rows};
use super::{Exec, kv_error};

/// A block ends with the row that passes this, in bytes of memory.
const BLOCK_BYTES: usize = 64 << 10;

struct Block {
    extent: Extent,
    rows: usize,
    /// The values that are not in the file, by their number in the block.
    kept: Vec<(usize, Datum)>,
}

/// Rows in order.
pub(super) struct Run {
    file: Arc<TempFile>,
    width: usize,
    blocks: VecDeque<Block>,
    /// Bytes of memory that its largest block takes when it is read.
    pub block_bytes: usize,
    /// Bytes that it is charged for.
    charged: usize,
}

impl Run {
    pub fn new(file: Arc<TempFile>, width: usize) -> Run {
        Run { file, width, blocks: VecDeque::new(), block_bytes: 0, charged: 0 }
    }

    /// Appends these rows of a batch.
    pub fn write(
        &mut self,
        batch: &Batch,
        rows: impl Iterator<Item = usize>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let (mut rows, mut out) = (rows.peekable(), Vec::new());
        while rows.peek().is_some() {
            x.eval.settings.interrupt.check()?;
            let (mut count, mut bytes, mut kept) = (0, 0, Vec::new());
            while let Some(row) = rows.next_if(|_| bytes < BLOCK_BYTES) {
                for column in 0..self.width {
                    let value = batch.get(column, row);
                    bytes += value.memory_bytes();
                    match is_storable(value) {
                        true => encode_value(value, &mut out),
                        false => kept.push((count * self.width + column, value.clone())),
                    }
                }
                count += 1;
            }
            let held =
                size_of::<Block>() + kept.iter().map(|(_, value)| 8 + value.memory_bytes()).sum::<usize>();
            x.state.charge(held)?;
            x.state.spilled += out.len() as u64;
            (self.charged, self.block_bytes) = (self.charged + held, self.block_bytes.max(bytes));
            self.blocks.push_back(Block {
                extent: self.file.append(&out).map_err(kv_error)?,
                rows: count,
                kept,
            });
            out.clear();
        }
        Ok(())
    }

    /// Takes the next block.
    fn read(&mut self) -> Result<Option<Batch>, Error> {
        let Some(Block { extent, rows, kept }) = self.blocks.pop_front() else { return Ok(None) };
        let bytes = self.file.read(extent).map_err(kv_error)?;
        let (mut input, mut kept) = (&bytes[..], kept.into_iter().peekable());
        let mut columns = Vec::from_iter((0..self.width).map(|_| Vec::with_capacity(rows)));
        for number in 0..rows * self.width {
            columns[number % self.width].push(match kept.next_if(|(at, _)| *at == number) {
                Some((_, value)) => value,
                None => decode_value(&mut input)?,
            });
        }
        Ok(Some(Batch::from_columns(columns, rows)))
    }
}

/// Where a run stands.
struct Head {
    run: Run,
    block: Batch,
    row: usize,
}

/// The rows of some runs in one order. Equal rows come in the order of their runs.
pub(super) struct Merge {
    heads: Vec<Head>,
    /// The heads that have a row, the one with the first row last.
    queue: Vec<usize>,
    /// Bytes that it and its runs are charged for.
    pub charged: usize,
}

impl Merge {
    /// Reads the first block of each.
    pub fn open(runs: Vec<Run>, keys: &[SortKey], x: &mut Exec<'_>) -> Result<Merge, Error> {
        let blocks: usize = runs.iter().map(|run| run.block_bytes).sum();
        x.state.charge(blocks)?;
        let charged = blocks + runs.iter().map(|run| run.charged).sum::<usize>();
        let heads = Vec::from_iter(runs.into_iter().map(|run| Head { run, block: Batch::default(), row: 0 }));
        let mut merge = Merge { heads, queue: Vec::new(), charged };
        (0..merge.heads.len()).try_for_each(|at| merge.enqueue(at, keys))?;
        Ok(merge)
    }

    fn enqueue(&mut self, at: usize, keys: &[SortKey]) -> Result<(), Error> {
        let head = &mut self.heads[at];
        if head.row == head.block.len() {
            let Some(block) = head.run.read()? else { return Ok(()) };
            (head.block, head.row) = (block, 0);
        }
        let row = |at: usize| (&self.heads[at].block, self.heads[at].row);
        let is_later = |other: &usize| compare_rows(keys, row(*other), row(at)).then(other.cmp(&at)).is_gt();
        let place = self.queue.partition_point(is_later);
        self.queue.insert(place, at);
        Ok(())
    }

    pub fn next(&mut self, keys: &[SortKey]) -> Result<Option<Batch>, Error> {
        let (mut out, mut bytes) = (Batch::empty(self.heads.first().map_or(0, |head| head.run.width)), 0);
        while out.len() < BATCH_ROWS && bytes < BATCH_BYTES {
            let Some(at) = self.queue.pop() else { break };
            let Head { block, row, .. } = &mut self.heads[at];
            out.push_row(block.take_row(*row).inspect(|value| bytes += value.extent()));
            *row += 1;
            self.enqueue(at, keys)?;
        }
        Ok((!out.is_empty()).then_some(out))
    }
}
