//! Expressions over vectors: an operator runs once for all selected rows of a chunk. `None` is as in PD1.
//!
//! A row is walked once, and only as far as the filters that it reaches need it. All branches of a condition are computed.

use std::cell::OnceCell;

use isochrone_base::row::{PARTIAL, WHOLE};

use super::cell::{Cell, trim_blanks};
use super::{Column, Expr, OUTPUT_BYTES_MAX, Op, StoredRow};
use crate::function::like;
use crate::key::decode_key;
use crate::row::{self, tag};
use crate::{Datum, Interrupt, Type};

/// Some stored rows.
pub(super) struct Chunk<'a> {
    columns: &'a [Column],
    rows: &'a [StoredRow<'a>],
    /// For each column that lies in a key: its values by row, of those that were selected at its first use.
    keys: Vec<OnceCell<Option<Vec<Datum>>>>,
}

/// The rows of a chunk that are left.
pub(super) struct Selection<'a> {
    chunk: &'a Chunk<'a>,
    rows: Vec<usize>,
    /// Stored columns that were not looked for yet, by ascending id: id and place.
    unlocated: Vec<(u32, usize)>,
    /// By row: how far its value was walked.
    walked: Vec<u32>,
    /// By column and row: where the column begins in the value; 0 if it is absent.
    offsets: Vec<u32>,
}

impl<'a> Chunk<'a> {
    pub fn new(columns: &'a [Column], rows: &'a [StoredRow<'a>]) -> Chunk<'a> {
        Chunk { columns, rows, keys: vec![OnceCell::new(); columns.len()] }
    }

    /// The rows that pass.
    pub fn select(&'a self, filters: &'a [Expr]) -> Option<Selection<'a>> {
        let stored = |(at, column): (usize, &Column)| {
            if let Column::Stored(id, _) | Column::Relabeled(id, ..) | Column::StoredOrKey(id, _) = column {
                Some((*id, at))
            } else {
                None
            }
        };
        let mut selection = Selection {
            chunk: self,
            rows: (0..self.rows.len()).collect(),
            unlocated: self.columns.iter().enumerate().filter_map(stored).collect(),
            walked: vec![1; self.rows.len()],
            offsets: vec![0; self.rows.len() * self.columns.len()],
        };
        selection.unlocated.sort_unstable();
        for filter in filters {
            let holds = selection.eval(filter)?;
            selection.retain(holds.into_iter().map(Cell::is_true));
        }
        Some(selection)
    }
}

/// Replaces each value that is not NULL.
#[inline]
fn map<'a>(mut cells: Vec<Cell<'a>>, f: impl Fn(Cell<'a>) -> Option<Cell<'a>>) -> Option<Vec<Cell<'a>>> {
    for cell in cells.iter_mut().filter(|cell| !cell.is_null()) {
        *cell = f(*cell)?;
    }
    Some(cells)
}

/// Adds an operand to an AND, which false decides, or to an OR, which true does.
fn combine<'a>(decisive: bool, all: &mut [Cell<'a>], operand: Vec<Cell<'a>>) {
    for (so_far, next) in all.iter_mut().zip(operand) {
        match (*so_far, next) {
            (Cell::Bool(v), _) if v == decisive => {}
            (_, Cell::Bool(v)) if v != decisive => {}
            _ => *so_far = next,
        }
    }
}

impl<'a> Selection<'a> {
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Takes one flag for each row.
    pub fn retain(&mut self, mut keep: impl Iterator<Item = bool>) {
        self.rows.retain(|_| keep.next() == Some(true));
    }

    /// Appends all columns, row by row.
    pub fn write(&mut self, out: &mut Vec<u8>) -> Option<()> {
        self.locate(u32::MAX)?;
        let columns: Vec<_> =
            (0..self.chunk.columns.len()).map(|at| self.column(at)).collect::<Option<_>>()?;
        (0..self.len()).try_for_each(|row| {
            columns.iter().for_each(|column| column[row].write(out));
            (out.len() <= OUTPUT_BYTES_MAX).then_some(())
        })
    }

    /// Finds the stored columns up to this id.
    fn locate(&mut self, upto: u32) -> Option<()> {
        let (rows, count) = (self.chunk.rows, self.unlocated.partition_point(|(id, _)| *id <= upto));
        if count == 0 {
            return Some(());
        }
        for &at in &self.rows {
            let value @ [WHOLE | PARTIAL, ..] = rows[at].1 else { return None };
            let mut rest = &value[self.walked[at] as usize..];
            for &(id, column) in &self.unlocated[..count] {
                if let Some(found) = row::seek_column(&mut rest, id).ok()? {
                    self.offsets[column * rows.len() + at] = (value.len() - found.len()) as u32;
                }
            }
            self.walked[at] = (value.len() - rest.len()) as u32;
        }
        self.unlocated.drain(..count);
        Some(())
    }

    /// NULL for the rows in whose values the column has been located.
    fn key_column(&self, column: usize, parts: &[(Type, bool)], in_value: bool) -> Option<Vec<Cell<'a>>> {
        let Chunk { rows, keys, .. } = self.chunk;
        let decode = || {
            let mut values = Vec::from_iter(rows.iter().map(|_| Datum::Null));
            for &at in self.rows.iter().filter(|at| self.offsets[column * rows.len() + **at] == 0) {
                let mut rest = if in_value { isochrone_base::entry::split(rows[at].1).1 } else { rows[at].0 };
                for (ty, desc) in parts {
                    values[at] = decode_key(ty, *desc, &mut rest).ok()?;
                }
            }
            Some(values)
        };
        let values = keys[column].get_or_init(decode).as_ref()?;
        Some(self.rows.iter().map(|at| Cell::of(&values[*at])).collect())
    }

    fn column(&mut self, column: usize) -> Option<Vec<Cell<'a>>> {
        let (rows, columns) = (self.chunk.rows, self.chunk.columns);
        let mut cells = match columns.get(column)? {
            Column::Stored(id, absent) | Column::Relabeled(id, absent, _) => {
                self.locate(*id)?;
                vec![Cell::of(absent); self.len()]
            }
            Column::StoredOrKey(id, parts) => {
                self.locate(*id)?;
                self.key_column(column, parts, false)?
            }
            Column::Key(parts) => return self.key_column(column, parts, false),
            Column::Entry(parts) => return self.key_column(column, parts, true),
        };
        let offsets = &self.offsets[column * rows.len()..];
        for (cell, &at) in cells.iter_mut().zip(&self.rows) {
            if offsets[at] > 0 {
                *cell = Cell::read(&rows[at].1[offsets[at] as usize..])?;
            }
        }
        if let Column::Relabeled(.., has_zone) = self.chunk.columns[column] {
            for cell in &mut cells {
                if let Cell::Int(kind, _) = cell {
                    *kind = if has_zone { row::tag::TIMESTAMPTZ } else { row::tag::TIMESTAMP };
                }
            }
        }
        Some(cells)
    }

    /// An operator that gives NULL for NULL.
    #[inline]
    fn strict(
        &mut self,
        mut left: Vec<Cell<'a>>,
        right: &'a Expr,
        f: impl Fn(Cell<'a>, Cell<'a>) -> Option<Cell<'a>>,
    ) -> Option<Vec<Cell<'a>>> {
        if let Expr::Const(value) = right
            && !value.is_null()
        {
            let b = Cell::of(value);
            return map(left, |a| f(a, b));
        }
        for (a, b) in left.iter_mut().zip(self.eval(right)?) {
            *a = if a.is_null() || b.is_null() { Cell::Null } else { f(*a, b)? };
        }
        Some(left)
    }

    fn compare(&mut self, left: Vec<Cell<'a>>, op: Op, right: &'a Expr) -> Option<Vec<Cell<'a>>> {
        self.strict(left, right, |a, b| Some(Cell::Bool(op as u8 >> (a.compare(b)? as i8 + 1) & 1 == 1)))
    }

    /// One value for each row.
    pub fn eval(&mut self, expr: &'a Expr) -> Option<Vec<Cell<'a>>> {
        let (op, first, others) = match expr {
            Expr::Column(at) => return self.column(*at),
            Expr::Const(value) => return Some(vec![Cell::of(value); self.len()]),
            Expr::Among(at, set) => {
                return map(self.column(*at)?, |cell| Some(Cell::Bool(set.admits_cell(cell))));
            }
            Expr::Distance(metric, at, to) => {
                return map(self.column(*at)?, super::distance::to(*metric, to));
            }
            Expr::Apply(op, operands) => (*op, operands.first()?, &operands[1..]),
        };
        let mut cells = self.eval(first)?;
        match (op, others) {
            (Op::Lt | Op::Eq | Op::Le | Op::Gt | Op::Ne | Op::Ge, [right]) => self.compare(cells, op, right),
            (Op::Add | Op::Subtract | Op::Multiply, [right]) => {
                self.strict(cells, right, |a, b| a.arithmetic(op, b))
            }
            (Op::And | Op::Or, _) => {
                for operand in others {
                    combine(op == Op::Or, &mut cells, self.eval(operand)?);
                }
                Some(cells)
            }
            (Op::In, _) => {
                let mut found = vec![Cell::Bool(false); cells.len()];
                for item in others {
                    combine(true, &mut found, self.compare(cells.clone(), Op::Eq, item)?);
                }
                Some(found)
            }
            (Op::Not, []) => {
                map(cells, |cell| if let Cell::Bool(v) = cell { Some(Cell::Bool(!v)) } else { None })
            }
            (Op::IsNull, []) => Some(cells.into_iter().map(|cell| Cell::Bool(cell.is_null())).collect()),
            (Op::Trim, []) => map(cells, |cell| {
                let Cell::Text(tag::BPCHAR, text) = cell else { return None };
                Some(Cell::Text(tag::TEXT, trim_blanks(text)))
            }),
            (Op::Like, [Expr::Const(Datum::Text(pattern))]) => {
                let never = Interrupt::default();
                map(cells, |cell| {
                    let Cell::Text(_, text) = cell else { return None };
                    like(text, pattern.as_bytes(), &never).ok().map(Cell::Bool)
                })
            }
            (Op::If, [then, otherwise]) => {
                let both = self.eval(then)?.into_iter().zip(self.eval(otherwise)?);
                Some(
                    cells
                        .into_iter()
                        .zip(both)
                        .map(|(holds, (a, b))| if holds.is_true() { a } else { b })
                        .collect(),
                )
            }
            _ => None,
        }
    }
}
