//! How batches of rows are written to the runs of [`isochrone_kv::sort`], and read back merged.
//!
//! Values come back exactly as they were. What a block keeps in memory is charged ([`block`]).
//!
//! Failure: 53100 when the disk or the node's space for temporary files is full, 58030 for other errors of the file.

use std::cmp::Ordering;
use std::sync::Arc;

use isochrone_kv::sort::{self, Cursor, Run, Runs};
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_types::Error;
use isochrone_types::spill::block::{self, BLOCK_BYTES};
use isochrone_types::store_error::kv_error;

use crate::Exec;
use crate::operators::sorter::{SortKey, compare_rows};

/// The part of a block that stays in memory.
pub(crate) struct Header {
    rows: usize,
    values: block::Header,
}

impl Header {
    fn memory_bytes(&self) -> usize {
        Run::<Header>::BLOCK_OVERHEAD_BYTES + self.values.memory_bytes()
    }
}

/// Starts a run in the node's temporary space.
pub(crate) fn start(runs: &Runs<Header>, x: &Exec<'_>) -> Result<Run<Header>, Error> {
    let space = x.store.temp_space().ok_or_else(|| Error::internal("rows spill without a place for them"))?;
    runs.start(space).map_err(kv_error)
}

/// Appends these rows of a batch to a run.
pub(crate) fn write(
    run: &mut Run<Header>,
    batch: &Batch,
    rows: impl Iterator<Item = usize>,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (mut rows, mut out, width) = (rows.peekable(), Vec::new(), batch.width());
    while rows.peek().is_some() {
        x.eval.settings.interrupt.check()?;
        let (mut count, mut bytes, mut values) = (0, 0, block::Header::default());
        while let Some(row) = rows.next_if(|_| bytes < BLOCK_BYTES) {
            for column in 0..width {
                let value = batch.get(column, row);
                bytes += value.memory_bytes();
                values.encode(value, &mut out);
            }
            count += 1;
        }
        let header = Header { rows: count, values };
        x.state.charge(header.memory_bytes())?;
        x.note_spilled(out.len() as u64);
        run.append(&out, header, bytes).map_err(kv_error)?;
        out.clear();
    }
    Ok(())
}

/// Takes the next block.
fn read(run: &mut Run<Header>, width: usize) -> Result<Option<Batch>, Error> {
    let Some((bytes, Header { rows, values })) = run.next_block().map_err(kv_error)? else { return Ok(None) };
    let mut input = &bytes[..];
    let mut columns = Vec::from_iter((0..width).map(|_| Vec::with_capacity(rows)));
    for number in 0..rows * width {
        columns[number % width].push(values.decode(&mut input)?);
    }
    Ok(Some(Batch::from_columns(columns, rows)))
}

struct RunCursor {
    run: Run<Header>,
    keys: Arc<[SortKey]>,
    width: usize,
    block: Batch,
    row: usize,
}

impl Cursor for RunCursor {
    type Error = Error;

    fn advance(&mut self) -> Result<bool, Error> {
        self.row += 1;
        if self.row >= self.block.len() {
            let Some(block) = read(&mut self.run, self.width)? else { return Ok(false) };
            (self.block, self.row) = (block, 0);
        }
        Ok(true)
    }

    fn compare(&self, other: &RunCursor) -> Ordering {
        compare_rows(&self.keys, (&self.block, self.row), (&other.block, other.row))
    }
}

/// The merged rows of some runs, in batches.
pub(crate) struct Merge {
    rows: sort::Merge<RunCursor>,
    width: usize,
    /// Bytes that it and its runs are charged for.
    pub charged: usize,
}

impl Merge {
    /// Reads the first block of each run.
    pub fn open(
        runs: Vec<Run<Header>>,
        width: usize,
        keys: &[SortKey],
        x: &mut Exec<'_>,
    ) -> Result<Merge, Error> {
        let blocks: usize = runs.iter().map(Run::merge_bytes).sum();
        x.state.charge(blocks)?;
        let charged = blocks + runs.iter().flat_map(Run::headers).map(Header::memory_bytes).sum::<usize>();
        let keys: Arc<[SortKey]> = keys.into();
        let cursor = |run| RunCursor { run, keys: keys.clone(), width, block: Batch::default(), row: 0 };
        Ok(Merge { rows: sort::Merge::new(runs.into_iter().map(cursor).collect())?, width, charged })
    }

    pub fn next(&mut self) -> Result<Option<Batch>, Error> {
        let (mut out, mut bytes) = (Batch::empty(self.width), 0);
        while out.len() < BATCH_ROWS && bytes < BATCH_BYTES && self.rows.peek().is_some() {
            self.rows.pop(|cursor| {
                out.push_row(cursor.block.take_row(cursor.row).inspect(|value| bytes += value.extent()));
            })?;
        }
        Ok((!out.is_empty()).then_some(out))
    }
}
