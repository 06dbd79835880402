//! Programs that a query sends to where its rows are: filters, a projection, the first rows of a sort, partial aggregates (ADR 26).
//!
//!     stored rows ─► vectors of the columns that a filter needs ─► fewer rows ─► .. ─► values as in [`crate::row`]
//!
//! A program needs no catalog and no session. Its values are views into the stored bytes: a row costs no allocation, but for text in keys.
//!
//! Invariant
//!   PD1  A program gives what the executor would, or nothing. It has no errors of its own: after an overflow, a value that it cannot
//!        compute with, or bytes that are no row, the gateway reads those rows itself.
//!
//! Nothing interrupts a program. The constants here bound its work for a row, and its answer.

mod bloom;
mod cell;
mod codec;
mod distance;
mod edit;
mod reduce;
#[cfg(test)]
mod tests;
mod vector;

use isochrone_base::row::ColumnSet;
use isochrone_base::version;

pub use self::bloom::Bloom;
pub use self::edit::{EDIT_BYTES_MAX, Edit, Source};
use self::vector::Chunk;
use crate::{Datum, Type};

/// Columns of a program, and nodes of all its expressions.
pub const NODES_MAX: usize = 512;
/// Levels of an expression.
pub const DEPTH_MAX: usize = 16;
/// Bytes behind a constant.
pub const CONSTANT_BYTES_MAX: usize = 256;
/// Bytes of all patterns of LIKE. A match takes as many passes over its text at worst.
pub const PATTERN_BYTES_MAX: usize = 96;
/// Bytes of all vectors that distances are taken to.
pub const VECTOR_BYTES_MAX: usize = 256 << 10;
/// Bytes of one answer.
pub const OUTPUT_BYTES_MAX: usize = 4 << 20;
/// Rows that are worked on together: their vectors stay in a processor's cache.
const CHUNK_ROWS: usize = 256;

/// A key without the prefix of its index, and its value.
pub type StoredRow<'a> = (&'a [u8], &'a [u8]);

/// Where a column lies in a stored row.
#[derive(Clone, Debug, PartialEq)]
pub enum Column {
    /// In the value, under this id. The second is what it is where it is absent.
    Stored(u32, Datum),
    /// The same for a timestamp, which may be stored with or without a time zone. True: it is read with one.
    Relabeled(u32, Datum, bool),
    /// In the value under this id, or where it is absent there, the last of these parts of the key.
    StoredOrKey(u32, Vec<(Type, bool)>),
    /// The last of these parts of the key: type, descending.
    Key(Vec<(Type, bool)>),
    /// The same in the value, which an index entry has as a key.
    Entry(Vec<(Type, bool)>),
}

/// Operators, with SQL's NULLs. The numbers are those of the encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// `<`. The bits of a comparison say whether it holds for less, equal and greater.
    Lt = 1,
    /// `=`
    Eq = 2,
    /// `<=`
    Le = 3,
    /// `>`
    Gt = 4,
    /// `<>`
    Ne = 5,
    /// `>=`
    Ge = 6,
    /// Of any number of operands.
    And = 7,
    /// Of any number of operands.
    Or = 8,
    /// NOT.
    Not = 9,
    /// IS NULL.
    IsNull = 10,
    /// The first operand is among the others.
    In = 11,
    /// Text, and a constant pattern.
    Like = 12,
    /// Of integers and numerics; the result is of the wider type.
    Add = 13,
    /// Likewise.
    Subtract = 14,
    /// Likewise.
    Multiply = 15,
    /// The second operand where the first is true, else the third.
    If = 16,
    /// `character(n)` as text.
    Trim = 17,
}

/// An expression over a row.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// By its place in [`Program::columns`].
    Column(usize),
    /// A value.
    Const(Datum),
    /// An operator and its operands.
    Apply(Op, Vec<Expr>),
    /// May this column's value be in the set?
    Among(usize, Bloom),
    /// From this column to a vector or bit string. Since cluster version 3.
    Distance(crate::search::vector::Metric, usize, Datum),
}

/// What is kept of the values of a group, beside how many were not NULL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fold {
    /// Nothing.
    Count = 0,
    /// Of integers, as a bigint; or of numerics.
    Sum = 1,
    /// The smallest.
    Min = 2,
    /// The largest.
    Max = 3,
}

/// A key of a sort.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// By what.
    pub expr: Expr,
    /// From the largest.
    pub desc: bool,
    /// NULLs first.
    pub nulls_first: bool,
}

/// What becomes of the rows that pass the filters.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Output {
    /// All columns of each.
    #[default]
    Rows,
    /// The same for the first so many by a stable sort. They stay in the order of the scan.
    First(Vec<SortKey>, usize),
    /// For each group its keys, and then a count and a value for each aggregate. Equal keys that are stored differently
    /// (`1.0`, `1.00`) are two groups.
    Groups(Vec<Expr>, Vec<(Fold, Expr)>),
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Program {
    /// What it reads.
    pub columns: Vec<Column>,
    /// Each sees only the rows for which those before it are true.
    pub filters: Vec<Expr>,
    /// What it answers.
    pub output: Output,
}

impl Expr {
    fn has_distance(&self) -> bool {
        match self {
            Expr::Apply(_, operands) => operands.iter().any(Expr::has_distance),
            leaf => matches!(leaf, Expr::Distance(..)),
        }
    }
}

impl Program {
    /// The columns that it takes from the value of a row.
    pub fn stored_columns(&self) -> ColumnSet {
        ColumnSet::of(self.columns.iter().filter_map(|column| match column {
            Column::Stored(id, _) | Column::Relabeled(id, ..) | Column::StoredOrKey(id, _) => {
                Some(u64::from(*id))
            }
            Column::Key(_) | Column::Entry(_) => None,
        }))
    }

    /// The cluster version from which it may be sent.
    pub fn since(&self) -> u32 {
        let mut exprs = Vec::from_iter(&self.filters);
        match &self.output {
            Output::Rows => {}
            Output::First(keys, _) => exprs.extend(keys.iter().map(|key| &key.expr)),
            Output::Groups(keys, folds) => exprs.extend(keys.iter().chain(folds.iter().map(|fold| &fold.1))),
        }
        if exprs.into_iter().any(Expr::has_distance) { version::SCHEMA_FEATURES } else { version::PUSHDOWN }
    }

    /// Values in a row of its answer.
    pub fn width(&self) -> usize {
        match &self.output {
            Output::Rows | Output::First(..) => self.columns.len(),
            Output::Groups(keys, folds) => keys.len() + 2 * folds.len(),
        }
    }

    /// Its answer for these rows: how many passed the filters and how many it gives, as two little-endian `u32`, and then their
    /// values. `None`: see PD1.
    pub fn run(&self, rows: &[StoredRow<'_>]) -> Option<Vec<u8>> {
        let chunks = Vec::from_iter(rows.chunks(CHUNK_ROWS).map(|rows| Chunk::new(&self.columns, rows)));
        let (mut out, mut passed) = (vec![0; 8], 0);
        let selections =
            chunks.iter().map(|chunk| chunk.select(&self.filters).inspect(|rows| passed += rows.len()));
        let given = match &self.output {
            Output::Rows => reduce::all(selections, &mut out),
            Output::First(keys, count) => reduce::first(selections, keys, *count, &mut out),
            Output::Groups(keys, folds) => reduce::groups(selections, keys, folds, &mut out),
        }?;
        out[..8].copy_from_slice([passed, given].map(|n| (n as u32).to_le_bytes()).as_flattened());
        Some(out)
    }
}

/// Of what [`Program::run`] answered: the rows that passed, the rows that it gives, and their values.
pub fn split_answer(answer: &[u8]) -> Option<(usize, usize, &[u8])> {
    let (passed, rest) = answer.split_first_chunk()?;
    let (given, values) = rest.split_first_chunk()?;
    Some((u32::from_le_bytes(*passed) as usize, u32::from_le_bytes(*given) as usize, values))
}
