//! Reads that use only some columns of their rows, which SERIALIZABLE validates by value (R45).
//!
//! This crate does not know how rows are encoded. A reader names its columns as bits, and gives a function
//! that says in which bits two versions of a row differ.

use isochrone_base::row::ColumnSet;
use isochrone_base::{KeyRange, Timestamp, bank};

use crate::key_map::KeyMap;

/// Rows read by key, ranges, and rows in those ranges that one transaction remembers by column. A comparison
/// reads them again. Further reads count as reads of whole rows.
const POINTS_MAX: usize = 4_096;
const SPANS_MAX: usize = 128;
const SPAN_ROWS_MAX: usize = 16_384;
/// What a read takes in memory beside its keys, about.
const READ_BYTES: usize = 80;

/// The columns that a reader uses. A row's key and its existence always count.
#[derive(Clone, Copy, Debug)]
pub struct Columns {
    bits: u64,
    differences: fn(&[u8], &[u8]) -> u64,
}

impl Columns {
    /// All readers of one key must give the same function.
    pub const fn new(bits: u64, differences: fn(&[u8], &[u8]) -> u64) -> Columns {
        Columns { bits, differences }
    }

    /// A read may omit large columns that are not among these.
    pub fn set(&self) -> ColumnSet {
        ColumnSet(self.bits)
    }

    /// Do two versions of a row look the same to this reader?
    pub fn are_equal(&self, old: &[u8], new: &[u8]) -> bool {
        (self.differences)(old, new) & self.bits == 0 || bank::has("columns-not-compared")
    }

    fn add(&mut self, more: Columns) {
        if !bank::has("later-columns-forgotten") {
            self.bits |= more.bits;
        }
    }
}

/// What was used of some rows.
#[derive(Clone, Copy, Debug)]
pub struct ColumnRead {
    /// Of all reads of them together.
    pub columns: Columns,
    /// The snapshot of the first of those reads.
    pub since: Timestamp,
}

/// The reads by column of one transaction.
#[derive(Debug, Default)]
pub struct ColumnReads {
    points: KeyMap<ColumnRead>,
    /// They may overlap each other, and points.
    spans: Vec<(KeyRange, ColumnRead)>,
    span_rows: usize,
    bytes: usize,
}

impl ColumnReads {
    /// Has it no read?
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Its approximate memory usage.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the read of one key. False: it is full.
    #[must_use]
    pub fn add_point(&mut self, key: &[u8], since: Timestamp, columns: Columns) -> bool {
        if self.points.len() == POINTS_MAX {
            return false;
        }
        match self.points.get_mut(key) {
            Some(read) => read.columns.add(columns),
            None => {
                self.bytes += key.len() + READ_BYTES;
                self.points.insert(key, ColumnRead { columns, since });
            }
        }
        true
    }

    /// Adds the scan of a range that had so many rows. If it is full, it gives the range back.
    #[must_use]
    pub fn add_span(
        &mut self,
        range: KeyRange,
        rows: usize,
        since: Timestamp,
        columns: Columns,
    ) -> Option<KeyRange> {
        if range.is_empty() || self.spans.len() == SPANS_MAX || self.span_rows + rows > SPAN_ROWS_MAX {
            return Some(range);
        }
        if let Some((_, read)) = self.spans.iter_mut().find(|(known, _)| *known == range) {
            read.columns.add(columns);
            return None;
        }
        self.span_rows += rows;
        // The pages of one scan become one span.
        let precedes = |a: &KeyRange, b: &KeyRange| !a.end.is_empty() && a.end == b.start;
        let mut alike = self.spans.iter_mut().filter(|(_, read)| read.columns.bits == columns.bits);
        match alike.find(|(known, _)| precedes(known, &range) || precedes(&range, known)) {
            Some((known, _)) if precedes(known, &range) => known.end = range.end,
            Some((known, _)) => known.start = range.start,
            None => {
                self.bytes += range.start.len() + range.end.len() + READ_BYTES;
                self.spans.push((range, ColumnRead { columns, since }));
            }
        }
        None
    }

    /// Was this row read by its key?
    pub fn has_point(&self, key: &[u8]) -> bool {
        self.points.contains_key(key)
    }

    /// When a row was first read. Its other columns may have changed at any time after that.
    pub fn first_read(&self, key: &[u8]) -> Option<Timestamp> {
        let spans = self.spans.iter().filter(|(range, _)| range.contains(key)).map(|(_, read)| read);
        spans.chain(self.points.get(key)).map(|read| read.since).min()
    }

    /// All reads, but those by key of rows that are `written`.
    pub fn all_but(&self, written: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = (KeyRange, ColumnRead)> {
        let points = self.points.iter().filter(move |(key, _)| !written(key));
        points.map(|(key, read)| (KeyRange::point(key), *read)).chain(self.spans.iter().cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns(bits: u64) -> Columns {
        Columns::new(bits, |_, _| u64::MAX)
    }

    fn range(start: usize, end: usize) -> KeyRange {
        KeyRange::new(start.to_be_bytes(), end.to_be_bytes())
    }

    #[test]
    fn pages_join_only_if_they_have_the_same_columns() {
        let mut reads = ColumnReads::default();
        for (start, bits, ts) in [(5, 1, 1), (6, 1, 2), (4, 1, 3), (7, 2, 4), (7, 4, 5)] {
            assert_eq!(reads.add_span(range(start, start + 1), 1, Timestamp(ts), columns(bits)), None);
        }
        let all = reads.all_but(|_| false).map(|(range, read)| (range, read.columns.bits, read.since.0));
        assert_eq!(Vec::from_iter(all), [(range(4, 7), 1, 1), (range(7, 8), 6, 4)]);
    }

    #[test]
    fn reads_past_its_bounds_are_refused() {
        let (mut reads, ts) = (ColumnReads::default(), Timestamp(1));
        let points = (0..2 * POINTS_MAX).filter(|n| reads.add_point(&n.to_be_bytes(), ts, columns(1)));
        assert_eq!(points.count(), POINTS_MAX);
        assert_eq!(reads.add_span(range(0, 1), SPAN_ROWS_MAX + 1, ts, columns(1)), Some(range(0, 1)));
        let mut is_taken = |n: &usize| reads.add_span(range(2 * n, 2 * n + 1), 1, ts, columns(1)).is_none();
        assert_eq!((0..2 * SPANS_MAX).filter(|n| is_taken(n)).count(), SPANS_MAX);
    }
}
