//! The rows of a subquery of IN, ANY or ALL, as expressions search them.
//!
//! IN has a hash set. The rows for which that has no room lie sorted in a store, where a search reads one block.

use isochrone_types::spill::RowStore;
use isochrone_types::{Datum, Error, Interrupt};
use rustc_hash::FxHashSet;

use crate::batch::ROW_BYTES;

/// A search decodes a whole block, so these are smaller than those of other stores.
const BLOCK_BYTES: usize = 8 << 10;

/// See the module.
#[derive(Debug, Default)]
pub struct SubRows {
    /// Of IN: rows without NULL.
    pub set: FxHashSet<Vec<Datum>>,
    /// The other such rows.
    pub sorted: Option<SortedRows>,
    /// Of IN the rows with a NULL, and otherwise all, in their order.
    pub listed: Option<RowStore>,
}

/// Rows in ascending order.
#[derive(Debug)]
pub struct SortedRows {
    rows: RowStore,
    /// The first row of each block, and its number.
    starts: Vec<(Vec<Datum>, usize)>,
    /// Of the last block.
    block_bytes: usize,
}

impl SortedRows {
    /// Takes an empty store.
    pub fn new(rows: RowStore) -> SortedRows {
        SortedRows { rows, starts: Vec::new(), block_bytes: BLOCK_BYTES }
    }

    /// Appends a row. Gives the bytes that it keeps for it beside the store.
    pub fn push(&mut self, row: Vec<Datum>) -> Result<usize, Error> {
        let (bytes, mut kept) = (row.iter().map(Datum::memory_bytes).sum::<usize>(), 0);
        if self.block_bytes >= BLOCK_BYTES {
            if !self.rows.is_empty() {
                self.rows.seal()?;
            }
            self.starts.push((row.clone(), self.rows.len()));
            (self.block_bytes, kept) = (0, bytes + ROW_BYTES);
        }
        self.block_bytes += bytes;
        self.rows.push(row).map(|()| kept)
    }

    /// See [`RowStore::take_spilled`].
    pub fn take_spilled(&mut self) -> u64 {
        self.rows.take_spilled()
    }

    fn contains(&self, row: &[Datum]) -> Result<bool, Error> {
        let next = self.starts.partition_point(|(first, _)| first[..] <= *row);
        let Some((_, start)) = self.starts[..next].last() else { return Ok(false) };
        let (mut low, mut high) = (*start, self.starts.get(next).map_or(self.rows.len(), |(_, end)| *end));
        while low < high {
            let middle = low.midpoint(high);
            match self.rows.with_row(middle, |own| own.cmp(row))? {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(true),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Ok(false)
    }
}

/// Does the test hold for a row of the store?
pub(super) fn any(
    store: Option<&RowStore>,
    interrupt: &Interrupt,
    mut test: impl FnMut(&[Datum]) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let (Some(store), mut at) = (store, 0) else { return Ok(false) };
    while at < store.len() {
        interrupt.check()?;
        let found = store.with_rows(at, |values, rows| {
            at += rows;
            let mut tests = values.chunks(store.width()).take(rows).map(&mut test);
            tests.find(|result| !matches!(result, Ok(false)))
        })?;
        if let Some(result) = found {
            return result;
        }
    }
    Ok(false)
}

impl SubRows {
    /// The bytes that its stores are charged for.
    pub fn stored_bytes(&self) -> usize {
        self.listed
            .iter()
            .chain(self.sorted.iter().map(|sorted| &sorted.rows))
            .map(RowStore::memory_bytes)
            .sum()
    }

    /// `left IN (rows)`; `None` is NULL.
    pub(super) fn has(&self, left: &[Datum], interrupt: &Interrupt) -> Result<Option<bool>, Error> {
        // With NULLs it is unknown, unless every row differs in a column where neither side is NULL.
        let may_equal =
            |row: &[Datum]| row.iter().zip(left).all(|(a, b)| a.is_null() || b.is_null() || a == b);
        let is_in = |store: Option<&RowStore>| any(store, interrupt, |row| Ok(may_equal(row)));
        if left.iter().any(Datum::is_null) {
            interrupt.check()?;
            if self.set.iter().any(|row| may_equal(row)) || is_in(self.sorted.as_ref().map(|s| &s.rows))? {
                return Ok(None);
            }
        } else if self.set.contains(left) {
            return Ok(Some(true));
        } else if let Some(sorted) = &self.sorted {
            interrupt.check()?;
            if sorted.contains(left)? {
                return Ok(Some(true));
            }
        }
        Ok(if is_in(self.listed.as_ref())? { None } else { Some(false) })
    }
}
