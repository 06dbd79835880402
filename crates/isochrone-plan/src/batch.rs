//! Column batches: what operators hand to each other.

use isochrone_types::Datum;

/// Rows of one batch, about: operators stop filling a batch when it has so many.
pub const BATCH_ROWS: usize = 1024;
/// Rows of a join's outer side whose lookups share their requests to the shards.
pub const LOOKUP_ROWS: usize = 256;
/// Bytes of one batch, about: where values are read or computed, a batch ends with the row that passes this.
pub const BATCH_BYTES: usize = 1 << 20;

/// Some rows, by column. Without columns there are still rows.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    columns: Vec<Vec<Datum>>,
    len: usize,
}

impl Batch {
    /// No rows of so many columns.
    pub fn empty(width: usize) -> Batch {
        Batch { columns: vec![Vec::new(); width], len: 0 }
    }

    /// From whole columns, each of `len` values.
    pub fn from_columns(columns: Vec<Vec<Datum>>, len: usize) -> Batch {
        debug_assert!(columns.iter().all(|c| c.len() == len), "columns are of one length");
        Batch { columns, len }
    }

    /// Rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// No rows?
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Columns.
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// A value.
    #[inline]
    pub fn get(&self, column: usize, row: usize) -> &Datum {
        &self.columns[column][row]
    }

    /// A column.
    pub fn column(&self, column: usize) -> &[Datum] {
        &self.columns[column]
    }

    /// Cuts off the rows from `at` on.
    pub fn split_off(&mut self, at: usize) -> Batch {
        let columns = self.columns.iter_mut().map(|c| c.split_off(at)).collect();
        let len = self.len - at;
        self.len = at;
        Batch { columns, len }
    }

    /// Adds a column.
    pub fn push_column(&mut self, column: Vec<Datum>) {
        debug_assert_eq!(column.len(), self.len, "columns are of one length");
        self.columns.push(column);
    }

    /// Adds a column that numbers the rows from `next` on, and counts them in it.
    pub fn push_numbers(&mut self, next: &mut i64) {
        self.columns.push((*next..).take(self.len).map(Datum::Int8).collect());
        *next += self.len as i64;
    }

    /// The last column of a row, which is a number or a hash.
    pub fn number(&self, row: usize) -> i64 {
        self.columns.last().and_then(|column| column[row].as_i64()).expect("the last column has numbers")
    }

    /// Of rows that are sorted by [`Batch::number`]: how many have at most this one.
    pub fn numbers_up_to(&self, last: i64) -> usize {
        self.columns.last().map_or(0, |column| column.partition_point(|n| n.as_i64() <= Some(last)))
    }

    /// Its first so many columns.
    pub fn narrowed(mut self, width: usize) -> Batch {
        self.columns.truncate(width);
        self
    }

    /// Moves the values of a row out, and leaves NULLs.
    pub fn take_row(&mut self, row: usize) -> impl Iterator<Item = Datum> {
        self.columns.iter_mut().map(move |column| std::mem::take(&mut column[row]))
    }

    /// Adds a row.
    pub fn push_row(&mut self, row: impl IntoIterator<Item = Datum>) {
        let mut values = row.into_iter();
        for c in &mut self.columns {
            c.push(values.next().unwrap_or_default());
        }
        self.len += 1;
    }

    /// Adds a row of one batch followed by a row of another; without one, by NULLs.
    pub fn push_pair(&mut self, left: &Batch, row: usize, right: Option<(&Batch, usize)>) {
        let (first, second) = self.columns.split_at_mut(left.width());
        first.iter_mut().zip(&left.columns).for_each(|(to, from)| to.push(from[row].clone()));
        match right {
            Some((right, row)) => {
                second.iter_mut().zip(&right.columns).for_each(|(to, from)| to.push(from[row].clone()))
            }
            None => second.iter_mut().for_each(|to| to.push(Datum::Null)),
        }
        self.len += 1;
    }

    /// As [`Batch::push_pair`] for many rows, column by column. A row that `right` does not have is NULLs.
    pub fn push_pairs(&mut self, left: &Batch, right: &Batch, pairs: &[(u32, u32)]) {
        let (first, second) = self.columns.split_at_mut(left.width());
        for (to, from) in first.iter_mut().zip(&left.columns) {
            to.extend(pairs.iter().map(|(row, _)| from[*row as usize].clone()));
        }
        for (at, to) in second.iter_mut().enumerate() {
            let from = right.columns.get(at).map_or(&[][..], Vec::as_slice);
            to.extend(pairs.iter().map(|(_, row)| from.get(*row as usize).cloned().unwrap_or_default()));
        }
        self.len += pairs.len();
    }

    /// Makes room for so many more rows.
    pub fn reserve(&mut self, rows: usize) {
        self.columns.iter_mut().for_each(|c| c.reserve(rows));
    }

    /// Copies a row out.
    pub fn row(&self, row: usize) -> Vec<Datum> {
        self.columns.iter().map(|c| c[row].clone()).collect()
    }

    /// These columns of these rows.
    pub fn gather(&self, rows: &[u32]) -> Batch {
        let columns =
            self.columns.iter().map(|c| rows.iter().map(|r| c[*r as usize].clone()).collect()).collect();
        Batch { columns, len: rows.len() }
    }

    /// Keeps the rows at which `keep` is true.
    pub fn retain(&mut self, keep: &[bool]) {
        let kept = keep.iter().filter(|k| **k).count();
        if kept == self.len {
            return;
        }
        for c in &mut self.columns {
            let mut i = 0;
            c.retain(|_| {
                i += 1;
                keep[i - 1]
            });
        }
        self.len = kept;
    }

    /// Keeps the rows from `start` to before `end`.
    pub fn slice(&mut self, start: usize, end: usize) {
        for c in &mut self.columns {
            c.truncate(end);
            c.drain(..start);
        }
        self.len = end - start;
    }

    /// Appends the rows of another batch of the same width.
    pub fn append(&mut self, other: Batch) {
        for (c, mut o) in self.columns.iter_mut().zip(other.columns) {
            c.append(&mut o);
        }
        self.len += other.len;
    }

    /// These columns, in this order, possibly repeated.
    pub fn select(mut self, slots: &[usize]) -> Batch {
        let mut columns = Vec::with_capacity(slots.len());
        for (i, s) in slots.iter().enumerate() {
            let again = slots[i + 1..].contains(s);
            columns.push(if again {
                self.columns[*s].clone()
            } else {
                std::mem::take(&mut self.columns[*s])
            });
        }
        Batch { columns, len: self.len }
    }

    /// Bytes of memory.
    pub fn memory_bytes(&self) -> usize {
        self.columns.iter().flatten().map(Datum::memory_bytes).sum::<usize>() + 64
    }
}

/// What a row costs beside its values where it is kept by itself, in a list or a set.
pub const ROW_BYTES: usize = 64;
