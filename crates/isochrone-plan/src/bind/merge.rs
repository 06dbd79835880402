//! Binding of MERGE: a join of the source with the target, and clauses over its rows.
//!
//! Missing (0A000): views and tables with row-level security as targets.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::routines::Event;
use isochrone_syntax::ast::{self, MergeAction};
use isochrone_syntax::compile::check_list;
use isochrone_types::Error;

use super::from::check_aliases;
use super::{Binder, Bound, BoundInsert, Scope};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};
use crate::writes::check::CheckKind;

/// MERGE.
pub struct BoundMerge {
    /// The target.
    pub table: Arc<TableDescriptor>,
    /// Its columns.
    pub cols: Vec<ColId>,
    /// The rows of the source, each with its target.
    pub rel: Rel,
    /// The condition of that join.
    pub on: Expr,
    /// WHEN MATCHED, in order.
    pub matched: Vec<BoundMergeClause>,
    /// WHEN NOT MATCHED, in order.
    pub unmatched: Vec<BoundMergeClause>,
}

/// A WHEN clause.
pub struct BoundMergeClause {
    /// What follows AND.
    pub condition: Option<Expr>,
    /// `None`: DO NOTHING.
    pub action: Option<BoundMergeAction>,
}

/// What a clause does.
pub enum BoundMergeAction {
    /// INSERT.
    Insert {
        /// For each column of the table.
        values: Vec<Expr>,
        /// The columns of the new row.
        cols: Vec<ColId>,
        /// CHECK constraints over those.
        checks: Vec<(CheckKind, Expr)>,
    },
    /// UPDATE.
    Update {
        /// Positions and their values.
        set: Vec<(usize, Expr)>,
        /// CHECK constraints over the target's columns.
        checks: Vec<(CheckKind, Expr)>,
    },
    /// DELETE.
    Delete,
}

/// The action that an INSERT of one row of VALUES stands for.
fn insert_action(insert: BoundInsert) -> Result<BoundMergeAction, Error> {
    // Parts of columns are put together above the values.
    let (source, assembled) = match insert.source {
        Rel::Project { input, exprs } => (*input, Some(exprs)),
        source => (source, None),
    };
    let given: Vec<(ColId, Expr)> = match source {
        Rel::Values { cols, rows } => cols.into_iter().zip(rows.into_iter().flatten()).collect(),
        Rel::One => Vec::new(),
        _ => return Err(Error::unsupported("\"*\" as the source of parts of columns in MERGE")),
    };
    let find =
        |list: &[(ColId, Expr)], col: ColId| list.iter().find(|(c, _)| *c == col).map(|(_, e)| e.clone());
    let value = |at: usize| {
        let Some(n) = insert.targets.iter().position(|target| *target == at) else {
            return insert.defaults.iter().find(|(position, _)| *position == at).map(|(_, e)| e.clone());
        };
        let Some(assembled) = &assembled else { return find(&given, insert.source_cols[n]) };
        let mut whole = find(assembled, insert.source_cols[n])?;
        whole.rewrite(&mut |e| {
            if let Kind::Col(col) = e.kind
                && let Some(part) = find(&given, col)
            {
                *e = part;
            }
        });
        Some(whole)
    };
    let values: Option<Vec<Expr>> = (0..insert.cols.len()).map(value).collect();
    let values = values.ok_or_else(|| Error::internal("a column has no value"))?;
    Ok(BoundMergeAction::Insert { values, cols: insert.cols, checks: insert.checks })
}

impl Binder<'_> {
    pub(super) fn merge(&mut self, m: &ast::Merge) -> Result<Bound, Error> {
        check_list(m.clauses.len())?;
        let (table, cols, alias) = self.changed(&m.target, None)?;
        if self.through.is_some() {
            return Err(Error::unsupported("MERGE into a view"));
        }
        if self.has_policies(&table, self.reader()) {
            return Err(Error::unsupported("MERGE with row-level security"));
        }
        let mut target = Rel::Table { table: table.clone(), cols: cols.clone(), alias: alias.clone() };
        if m.target.relation.only && table.is_partitioned() {
            target = target.filtered(vec![Expr::bool(false)]);
        }
        self.scopes.push(Scope { no_aggregates: Some("MERGE"), ..Scope::default() });

        let (source, source_entries) = self.table_with_joins(&m.source)?;
        source_entries.iter().filter(|e| e.visible).for_each(|e| self.note_use(e.col));
        self.note_read(table.oid, &table.columns, &cols, false);
        let mut both = self.known_entries(&table, &cols, &alias);
        check_aliases(&both, &source_entries)?;
        both.extend(source_entries.clone());
        self.scope().entries = both.clone();
        let on = self.condition(&m.on, "MERGE")?;

        let (mut matched, mut unmatched) = (Vec::<BoundMergeClause>::new(), Vec::new());
        for clause in &m.clauses {
            let list = if clause.matched { &mut matched } else { &mut unmatched };
            if list.last().is_some_and(|last| last.condition.is_none()) {
                return Err(Error::syntax(
                    "unreachable WHEN clause specified after unconditional WHEN clause",
                ));
            }
            self.scope().entries = if clause.matched { both.clone() } else { source_entries.clone() };
            let condition = clause.condition.as_ref().map(|e| self.condition(e, "MERGE")).transpose()?;
            let action = match &clause.action {
                MergeAction::Nothing => None,
                MergeAction::Delete => {
                    self.require_write(&table, "d", Vec::new());
                    Some(BoundMergeAction::Delete)
                }
                MergeAction::Update(set) => {
                    let (set, checks) = (self.assignments(set, &table, &cols)?, self.checks(&table, &cols)?);
                    self.require_write(&table, "w", set.iter().map(|(at, _)| *at).collect());
                    Some(BoundMergeAction::Update { set, checks })
                }
                MergeAction::Insert { columns, overriding, values } => {
                    let row = || Box::new(ast::QueryBody::Values(vec![values.clone()]).into());
                    let target = self.changed(&m.target, Some(Event::Insert))?;
                    let insert = self.insert_into(
                        target,
                        &ast::Insert {
                            with: None,
                            target: m.target.clone(),
                            columns: columns.clone(),
                            overriding: *overriding,
                            source: (!values.is_empty()).then(row),
                            on_conflict: None,
                            returning: Vec::new(),
                        },
                    )?;
                    self.require_write(&insert.table, "a", insert.targets.clone());
                    Some(insert_action(insert)?)
                }
            };
            list.push(BoundMergeClause { condition, action });
        }
        self.scopes.pop();
        let kind = if unmatched.is_empty() { JoinKind::Inner } else { JoinKind::Left };
        let rel = Rel::Join { kind, left: Box::new(source), right: Box::new(target), on: vec![on.clone()] };
        Ok(Bound::Merge(Box::new(BoundMerge { table, cols, rel, on, matched, unmatched })))
    }
}
