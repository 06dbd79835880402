//! Puts the expressions of virtual generated columns in their places.
//!
//! Names, privileges and collations are those of the column, so this follows the binding of an expression. It
//! comes before a barrier asks whether the expression is leakproof. [`crate::rules`] does the same for the tables
//! in FROM.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::compile;
use isochrone_types::{Error, Type};

use super::formula::{Formula, Yields};
use super::{Binder, Bound, BoundConflictAction, BoundMergeAction};
use crate::expr::{ColId, Expr, Kind};

/// The column ids of a row. If there may be no row, also a column that is NULL then.
type Row = (Vec<ColId>, Option<ColId>);

impl Binder<'_> {
    /// The value of the virtual column at this position, for a row that has these column ids.
    pub(crate) fn virtual_value(
        &mut self,
        table: &Arc<TableDescriptor>,
        at: usize,
        cols: &[ColId],
    ) -> Result<Expr, Error> {
        let column = &table.columns[at];
        let text =
            column.default.as_ref().ok_or_else(|| Error::corrupted("a virtual column has no expression"))?;
        let formula = Formula::fixed(self.catalog, table, text, Yields::Column(column))?;
        self.needs(formula.expr.depth())?;
        formula.inlined(cols)
    }

    /// For an expression over one row of a table.
    pub(crate) fn expand_virtual(
        &mut self,
        table: &TableDescriptor,
        cols: &[ColId],
        e: &mut Expr,
    ) -> Result<(), Error> {
        if !has_virtual(table) {
            return Ok(());
        }
        self.expand_rows(&Arc::new(table.clone()), &[(cols.to_vec(), None)], |f| e.rewrite(f))
    }

    /// For all versions of the row that a statement changes. Its checks and policies are done already.
    pub(super) fn expand_virtual_in_change(&mut self, mut bound: Bound) -> Result<Bound, Error> {
        let mut exprs = Vec::<&mut Expr>::new();
        let mut excluded = None;
        let (table, cols, rel, returning) = match &mut bound {
            Bound::Query(_) => return Ok(bound),
            Bound::Insert(i) => {
                if let Some(BoundConflictAction::Update { excluded: row, set, filter }) =
                    i.conflict.as_mut().map(|conflict| &mut conflict.action)
                {
                    excluded = Some(row.clone());
                    exprs.extend(set.iter_mut().map(|(_, e)| e).chain(filter));
                }
                (&i.table, &i.cols, None, &mut i.returning)
            }
            Bound::Update(u) => {
                exprs.extend(u.set.iter_mut().map(|(_, e)| e).chain(&mut u.predicates));
                (&u.table, &u.cols, Some(&mut u.rel), &mut u.returning)
            }
            Bound::Delete(d) => {
                exprs.extend(&mut d.predicates);
                (&d.table, &d.cols, Some(&mut d.rel), &mut d.returning)
            }
            Bound::Merge(m) => {
                exprs.push(&mut m.on);
                for clause in m.clauses.iter_mut().flatten() {
                    exprs.extend(&mut clause.condition);
                    if let Some(BoundMergeAction::Update { set, .. }) = &mut clause.action {
                        exprs.extend(set.iter_mut().map(|(_, e)| e));
                    }
                }
                (&m.table, &m.cols, Some(&mut m.rel), &mut m.returning)
            }
        };
        if has_virtual(table) {
            let mut rows = Vec::from_iter(excluded.into_iter().chain([cols.clone()]).map(|row| (row, None)));
            if let Some(returning) = returning {
                let versions = returning.versions.chunks(cols.len() + 1).filter_map(|row| row.split_last());
                rows.extend(versions.map(|(found, row)| (row.to_vec(), Some(*found))));
                exprs.extend(returning.exprs_mut());
            }
            self.expand_rows(table, &rows, |f| {
                exprs.into_iter().for_each(|e| e.rewrite(f));
                rel.into_iter().for_each(|rel| rel.rewrite(f));
            })?;
        }
        Ok(bound)
    }

    /// Binds only the columns that `walk` comes across, so the other ones cannot fail.
    fn expand_rows(
        &mut self,
        table: &Arc<TableDescriptor>,
        rows: &[Row],
        walk: impl FnOnce(&mut dyn FnMut(&mut Expr)),
    ) -> Result<(), Error> {
        let positions = (0..table.columns.len()).filter(|at| table.columns[*at].is_virtual());
        let places =
            BTreeMap::from_iter(positions.flat_map(|at| rows.iter().map(move |row| (row.0[at], (row, at)))));
        let (mut values, mut result) = (BTreeMap::<ColId, Expr>::new(), Ok(()));
        let mut expand = |e: &mut Expr| -> Result<(), Error> {
            let Kind::Col(col) = e.kind else { return Ok(()) };
            let Some(((cols, found), at)) = places.get(&col) else { return Ok(()) };
            let value = match values.entry(col) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(unless_missing(self.virtual_value(table, *at, cols)?, *found))
                }
            };
            value.visit(&mut |_| compile::build(1));
            *e = value.clone();
            Ok(())
        };
        walk(&mut |e| {
            if result.is_ok() {
                result = expand(e);
            }
        });
        result
    }
}

fn has_virtual(table: &TableDescriptor) -> bool {
    table.columns.iter().any(|column| column.is_virtual())
}

fn unless_missing(value: Expr, found: Option<ColId>) -> Expr {
    let (ty, Some(found)) = (value.ty, found) else { return value };
    Expr::new(Kind::Case(vec![(Expr::col(found, Type::Bool), value)], None), ty)
}
