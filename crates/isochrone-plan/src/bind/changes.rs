//! Statements of several changes: INSERT, UPDATE and DELETE in WITH, and MERGE, which is one change for each of its WHEN
//! clauses. All of them see the tables as they were before the statement (`exec::changes`).
//!
//! Missing (0A000): volatile functions in the conditions of MERGE.

use std::sync::Arc;

use isochrone_syntax::compile::check_list;
use isochrone_types::{Error, Type};
use sqlparser::ast::{self, MergeAction, MergeClauseKind, SetExpr};

use super::from::{check_aliases, joined};
use super::{Binder, Bound, BoundDelete, BoundQuery, BoundUpdate, CteDef, Scope};
use crate::expr::{Expr, Kind, Sub, SubKind};
use crate::rel::{JoinKind, OutCol, Rel};

fn filtered(input: Rel, predicates: Vec<Expr>) -> Rel {
    Rel::Filter { input: Box::new(input), predicates }
}

impl Binder<'_> {
    /// Adds a change to the statement. Gives its number as a WITH query, if it has RETURNING.
    pub(super) fn add_change(&mut self, change: Bound) -> Option<usize> {
        let returning = match &change {
            Bound::Insert(i) => i.returning.as_ref(),
            Bound::Update(u) => u.returning.as_ref(),
            Bound::Delete(d) => d.returning.as_ref(),
            Bound::Query(_) => None,
        };
        let out: Vec<OutCol> = returning
            .into_iter()
            .flatten()
            .map(|(name, e)| OutCol { name: name.clone(), col: self.new_col(name, e.ty), ty: e.ty })
            .collect();
        let (id, returns) = (self.ctes.len(), returning.is_some());
        // Its rows are put in when it has run.
        self.ctes.push(CteDef {
            rel: Rel::Values { cols: out.iter().map(|o| o.col).collect(), rows: Vec::new() },
            out,
        });
        self.changes.push((id, change));
        returns.then_some(id)
    }

    pub(super) fn merge(&mut self, m: &ast::Merge) -> Result<Bound, Error> {
        self.first_clause = self.changes.len();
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

        // The source is computed once for all clauses.
        let (rel, mut source_entries) = self.table_with_joins(&item(&m.source))?;
        let mut out = Vec::new();
        for e in &mut source_entries {
            let ty = self.cols[e.col as usize].ty;
            if e.visible {
                self.note_use(e.col);
            }
            let col = std::mem::replace(&mut e.col, self.new_col(&e.name, ty));
            out.push(OutCol { name: e.name.to_string(), col, ty });
        }
        let source = Rel::Cte {
            id: self.ctes.len(),
            cols: source_entries.iter().map(|e| e.col).collect(),
            alias: Arc::from("source"),
        };
        self.ctes.push(CteDef { rel, out });
        self.note_read(table.oid, &table.columns, &cols, false);
        let mut both = self.known_entries(&table, &cols, &alias);
        check_aliases(&both, &source_entries)?;
        both.extend(source_entries.clone());
        self.scope().entries = both.clone();
        let on = self.merge_condition(&m.on)?;

        // What holds for the rows that no clause has taken yet, not matched and matched; `None`: there are none.
        let partner = Sub {
            kind: SubKind::Exists,
            left: Vec::new(),
            rel: filtered(target.clone(), vec![on.clone()]),
            cols: Vec::new(),
        };
        let mut left =
            [Some(vec![Expr::new(Kind::Sub(Box::new(partner)), Type::Bool).negated(true)]), Some(vec![on])];
        for clause in &m.clauses {
            let matched = match clause.clause_kind {
                MergeClauseKind::Matched => true,
                MergeClauseKind::NotMatched => false,
                other => return Err(Error::unsupported(format!("WHEN {other}"))),
            };
            let left = &mut left[usize::from(matched)];
            let mut predicates = left.take().ok_or_else(|| {
                Error::syntax("unreachable WHEN clause specified after unconditional WHEN clause")
            })?;
            self.scope().entries = if matched { both.clone() } else { source_entries.clone() };
            if let Some(condition) = &clause.predicate {
                let condition = self.merge_condition(condition)?;
                let holds = Expr::new(Kind::Is(Box::new(condition), Some(true)), Type::Bool);
                left.insert(predicates.clone()).push(holds.clone().negated(true));
                predicates.push(holds);
            }
            let rows = if matched {
                joined(JoinKind::Inner, false, target.clone(), source.clone(), Vec::new())
            } else {
                source.clone()
            };
            let (table, cols, rel) = (table.clone(), cols.clone(), filtered(rows, predicates.clone()));
            let change = match &clause.action {
                MergeAction::DoNothing { .. } => continue,
                MergeAction::Delete { .. } if matched => {
                    Bound::Delete(Box::new(BoundDelete { table, cols, rel, predicates, returning: None }))
                }
                MergeAction::Update(ast::MergeUpdateExpr {
                    kind: ast::MergeUpdateKind::Set(set),
                    update_predicate: None,
                    delete_predicate: None,
                    ..
                }) if matched => {
                    let (set, checks) = (self.assignments(set, &table, &cols)?, self.checks(&table, &cols)?);
                    Bound::Update(Box::new(BoundUpdate {
                        table,
                        cols,
                        rel,
                        predicates,
                        set,
                        checks,
                        returning: None,
                    }))
                }
                MergeAction::Insert(insert) if !matched => self.merge_insert(name, insert, rel)?,
                _ => return Err(Error::syntax("syntax error in a WHEN clause of MERGE")),
            };
            self.require_change(&change);
            self.add_change(change);
        }
        self.scopes.pop();
        self.is_merge = true;
        Ok(Bound::Query(BoundQuery {
            rel: Rel::Values { cols: Vec::new(), rows: Vec::new() },
            out: Vec::new(),
        }))
    }

    /// Later clauses evaluate it again.
    fn merge_condition(&mut self, e: &ast::Expr) -> Result<Expr, Error> {
        Some(self.condition(e, "MERGE")?)
            .filter(|e| !e.is_volatile())
            .ok_or_else(|| Error::unsupported("a volatile function in a condition of MERGE"))
    }

    /// An INSERT of the clause's values for each of the rows.
    fn merge_insert(
        &mut self,
        table: &ast::ObjectName,
        clause: &ast::MergeInsertExpr,
        rows: Rel,
    ) -> Result<Bound, Error> {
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
        let mut insert = self.insert(&ast::Insert {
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
        // Parts of columns are put together above them.
        let source = match &mut insert.source {
            Rel::Project { input, .. } => &mut **input,
            source => source,
        };
        let Rel::Values { cols, rows: values } = std::mem::replace(source, Rel::One) else {
            return Err(Error::internal("VALUES are bound as such"));
        };
        *source = Rel::Project {
            input: Box::new(rows),
            exprs: cols.into_iter().zip(values.into_iter().flatten()).collect(),
        };
        Ok(Bound::Insert(Box::new(insert)))
    }
}
