//! Binding of MERGE: a join of the source with the target, and clauses over its rows.
//!
//! Missing (0A000): views and tables with row-level security as targets.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::compile::check_list;
use isochrone_types::Error;
use sqlparser::ast::{self, MergeAction, MergeClauseKind, SetExpr};

use super::from::check_aliases;
use super::{Binder, Bound, BoundInsert, Scope};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};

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
        checks: Vec<(String, Expr)>,
    },
    /// UPDATE.
    Update {
        /// Positions and their values.
        set: Vec<(usize, Expr)>,
        /// CHECK constraints over the target's columns.
        checks: Vec<(String, Expr)>,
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
    let Rel::Values { cols, rows } = source else { return Err(Error::internal("VALUES are bound as such")) };
    let given: Vec<(ColId, Expr)> = cols.into_iter().zip(rows.into_iter().flatten()).collect();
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
        let ast::TableFactor::Table { name, .. } = &m.table else {
            return Err(Error::syntax("MERGE changes a table"));
        };
        if m.output.is_some() || m.clauses.is_empty() {
            return Err(Error::syntax("MERGE ends with its WHEN clauses"));
        }
        check_list(m.clauses.len())?;
        let item = |relation: &ast::TableFactor| ast::TableWithJoins {
            relation: relation.clone(),
            joins: Vec::new(),
        };
        let (table, cols, alias) = self.changed(&item(&m.table), None)?;
        if self.through.is_some() {
            return Err(Error::unsupported("MERGE into a view"));
        }
        if self.has_policies(&table, self.reader()) {
            return Err(Error::unsupported("MERGE with row-level security"));
        }
        let target = Rel::Table { table: table.clone(), cols: cols.clone(), alias: alias.clone() };
        self.scopes.push(Scope { no_aggregates: Some("MERGE"), ..Scope::default() });

        let (source, source_entries) = self.table_with_joins(&item(&m.source))?;
        source_entries.iter().filter(|e| e.visible).for_each(|e| self.note_use(e.col));
        self.note_read(table.oid, &table.columns, &cols, false);
        let mut both = self.known_entries(&table, &cols, &alias);
        check_aliases(&both, &source_entries)?;
        both.extend(source_entries.clone());
        self.scope().entries = both.clone();
        let on = self.condition(&m.on, "MERGE")?;

        let (mut matched, mut unmatched) = (Vec::<BoundMergeClause>::new(), Vec::new());
        for clause in &m.clauses {
            let (is_matched, list) = match clause.clause_kind {
                MergeClauseKind::Matched => (true, &mut matched),
                MergeClauseKind::NotMatched => (false, &mut unmatched),
                other => return Err(Error::unsupported(format!("WHEN {other}"))),
            };
            if list.last().is_some_and(|last| last.condition.is_none()) {
                return Err(Error::syntax(
                    "unreachable WHEN clause specified after unconditional WHEN clause",
                ));
            }
            self.scope().entries = if is_matched { both.clone() } else { source_entries.clone() };
            let condition = clause.predicate.as_ref().map(|e| self.condition(e, "MERGE")).transpose()?;
            let action = match &clause.action {
                MergeAction::DoNothing { .. } => None,
                MergeAction::Delete { .. } if is_matched => {
                    self.require_write(&table, "d", Vec::new());
                    Some(BoundMergeAction::Delete)
                }
                MergeAction::Update(ast::MergeUpdateExpr {
                    kind: ast::MergeUpdateKind::Set(set),
                    update_predicate: None,
                    delete_predicate: None,
                    ..
                }) if is_matched => {
                    let (set, checks) = (self.assignments(set, &table, &cols)?, self.checks(&table, &cols)?);
                    self.require_write(&table, "w", set.iter().map(|(at, _)| *at).collect());
                    Some(BoundMergeAction::Update { set, checks })
                }
                MergeAction::Insert(insert) if !is_matched => Some(self.merge_insert(name, insert)?),
                _ => return Err(Error::syntax("syntax error in a WHEN clause of MERGE")),
            };
            list.push(BoundMergeClause { condition, action });
        }
        self.scopes.pop();
        let kind = if unmatched.is_empty() { JoinKind::Inner } else { JoinKind::Left };
        let rel = Rel::Join { kind, left: Box::new(source), right: Box::new(target), on: vec![on.clone()] };
        Ok(Bound::Merge(Box::new(BoundMerge { table, cols, rel, on, matched, unmatched })))
    }

    /// Binds the clause as the INSERT that it resembles.
    fn merge_insert(
        &mut self,
        table: &ast::ObjectName,
        clause: &ast::MergeInsertExpr,
    ) -> Result<BoundMergeAction, Error> {
        let values = match &clause.kind {
            ast::MergeInsertKind::Values(values)
                if values.rows.len() == 1 && clause.insert_predicate.is_none() =>
            {
                values.clone()
            }
            _ => return Err(Error::syntax("the INSERT of MERGE takes one row of VALUES")),
        };
        let source = ast::Query {
            with: None,
            body: Box::new(SetExpr::Values(values)),
            order_by: None,
            limit_clause: None,
            fetch: None,
            locks: Vec::new(),
            for_clause: None,
            settings: None,
            format_clause: None,
            pipe_operators: Vec::new(),
        };
        let insert = self.insert(&ast::Insert {
            insert_token: clause.insert_token.clone(),
            table: ast::TableObject::TableName(table.clone()),
            columns: clause.columns.clone(),
            source: Some(Box::new(source)),
            optimizer_hints: Vec::new(),
            or: None,
            ignore: false,
            into: true,
            table_alias: None,
            overwrite: false,
            assignments: Vec::new(),
            partitioned: None,
            after_columns: Vec::new(),
            has_table_keyword: false,
            on: None,
            returning: None,
            output: None,
            replace_into: false,
            priority: None,
            insert_alias: None,
            settings: None,
            format_clause: None,
            multi_table_insert_type: None,
            multi_table_into_clauses: Vec::new(),
            multi_table_when_clauses: Vec::new(),
            multi_table_else_clause: None,
        })?;
        self.require_write(&insert.table, "a", insert.targets.clone());
        insert_action(insert)
    }
}
