//! How batches of rows are written to the runs of [`isochrone_kv::sort`], and read back merged.
//!
//! Values come back exactly as they were. Those that have no stored form, such as row values, stay in memory and are charged.
//!
//! Failure: 53100 when the disk or the node's space for temporary files is full, 58030 for other errors of the file.

use std::cmp::Ordering;
use std::sync::Arc;

use isochrone_kv::sort::{self, Cursor, Run, Runs};
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_types::row::{decode_value, encode_value, is_storable};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::operators::sorter::{SortKey, compare_rows};

/// A block ends with the row that passes this, in bytes of memory.
const BLOCK_BYTES: usize = 64 << 10;

/// The part of a block that stays in memory.
pub(crate) struct Header {
    rows: usize,
    /// The values that are not in the file, by their number in the block.
    kept: Vec<(usize, Datum)>,
}

impl Header {
    fn memory_bytes(&self) -> usize {
        let kept: usize = self.kept.iter().map(|(_, value)| 8 + value.memory_bytes()).sum();
        Run::<Header>::BLOCK_OVERHEAD_BYTES + kept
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
        let (mut count, mut bytes, mut kept) = (0, 0, Vec::new());
        while let Some(row) = rows.next_if(|_| bytes < BLOCK_BYTES) {
            for column in 0..width {
                let value = batch.get(column, row);
                bytes += value.memory_bytes();
                match is_storable(value) {
                    true => encode_value(value, &mut out),
                    false => kept.push((count * width + column, value.clone())),
                }
            }
            count += 1;
        }
        let header = Header { rows: count, kept };
        x.state.charge(header.memory_bytes())?;
        x.state.spilled += out.len() as u64;
        x.activity.tally().temp_bytes += out.len() as u64;
        run.append(&out, header, bytes).map_err(kv_error)?;
        out.clear();
    }
    Ok(())
}

/// Takes the next block.
fn read(run: &mut Run<Header>, width: usize) -> Result<Option<Batch>, Error> {
    let Some((bytes, Header { rows, kept })) = run.next_block().map_err(kv_error)? else { return Ok(None) };
    let (mut input, mut kept) = (&bytes[..], kept.into_iter().peekable());
    let mut columns = Vec::from_iter((0..width).map(|_| Vec::with_capacity(rows)));
    for number in 0..rows * width {
        columns[number % width].push(match kept.next_if(|(at, _)| *at == number) {
            Some((_, value)) => value,
            None => decode_value(&mut input)?,
        });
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
