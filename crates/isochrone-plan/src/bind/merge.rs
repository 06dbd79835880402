//! Binding of MERGE: a join of the source with the target, and clauses over its rows.
//!
//! The join sees only the rows of the target that its view and its SELECT policies show. A row that the policies
//! of UPDATE or DELETE hide is an error (42501), as in PostgreSQL.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::permissions::denied;
use isochrone_catalog::routines::{Event, Timing};
use isochrone_syntax::ast::{self, MergeAction, MergeCase};
use isochrone_syntax::compile::check_list;
use isochrone_types::{Error, Type};

use super::from::check_aliases;
use super::policies::Subject;
use super::rows::computed;
use super::{Binder, Bound, BoundInsert, BoundReturning, Entry, Scope};
use crate::barrier;
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};
use crate::writes::check::CheckKind;

/// The name under which RETURNING finds the value of `merge_action()`. No identifier has a zero byte.
const ACTION: &str = "\0merge action";

/// MERGE.
pub struct BoundMerge {
    /// The target.
    pub table: Arc<TableDescriptor>,
    /// Its columns.
    pub cols: Vec<ColId>,
    /// The rows of the source, each with its target.
    pub rel: Rel,
    /// A column that is NULL in the rows without a target.
    pub has_target: ColId,
    /// If there are clauses for targets without a source: a column that is NULL in their rows.
    pub has_source: Option<ColId>,
    /// What makes a row of the table one of the target.
    pub visible: Vec<Expr>,
    /// The condition of that join.
    pub on: Expr,
    /// The clauses of each [`MergeCase`], in order.
    pub clauses: [Vec<BoundMergeClause>; 3],
    /// The value of `merge_action()`.
    pub action: ColId,
    /// RETURNING; `cols` stand for the row that was inserted, updated or deleted.
    pub returning: Option<BoundReturning>,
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

fn event_of(clause: &ast::MergeClause) -> Option<Event> {
    match clause.action {
        MergeAction::Nothing => None,
        MergeAction::Insert { .. } => Some(Event::Insert),
        MergeAction::Update(_) => Some(Event::Update),
        MergeAction::Delete => Some(Event::Delete),
    }
}

impl Binder<'_> {
    pub(super) fn merge(&mut self, m: &ast::Merge) -> Result<BoundMerge, Error> {
        check_list(m.clauses.len())?;
        let events = Vec::from_iter(m.clauses.iter().filter_map(event_of));
        let (table, cols, alias) = self.changed_by(&m.target, &events, true)?;
        let has_case = |case| m.clauses.iter().any(|clause| clause.case == case);
        if self.through.is_some() || has_case(MergeCase::NotMatchedBySource) || !m.returning.items.is_empty()
        {
            self.require_postgres_18("this form of MERGE")?;
        }
        if table.view.is_some() {
            self.require_postgres_18("MERGE into a view")?;
            if !events.iter().all(|event| table.triggers.has(Timing::Instead, *event)) {
                return Err(Error::unsupported(
                    "MERGE into a view with INSTEAD OF triggers for only some actions",
                ));
            }
        }
        let through = self.through.take();
        self.scopes.push(Scope { no_aggregates: Some("MERGE"), ..Scope::default() });
        let (mut source, mut source_entries) = self.table_with_joins(&m.source)?;
        source_entries.iter().filter(|e| e.visible).for_each(|e| self.note_use(e.col));
        self.through = through;
        let target_entries = self.target_entries(&table, &cols, &alias);
        check_aliases(&target_entries, &source_entries)?;
        let has_source = has_case(MergeCase::NotMatchedBySource).then(|| {
            self.make_nullable(&mut source, &mut source_entries);
            self.add_marker(&mut source)
        });
        let both = [&source_entries[..], &target_entries].concat();
        self.scope().entries = both.clone();
        let mut on = self.condition(&m.on, "MERGE")?;

        let role = self.require_write(&table, "r", Vec::new());
        let subject = self.has_policies(&table, role).then_some(Subject { table: &table, cols: &cols, role });
        let mut clauses: [Vec<BoundMergeClause>; 3] = Default::default();
        for clause in &m.clauses {
            let list = &mut clauses[clause.case as usize];
            if list.last().is_some_and(|last| last.condition.is_none()) {
                return Err(Error::syntax(
                    "unreachable WHEN clause specified after unconditional WHEN clause",
                ));
            }
            self.scope().entries = match clause.case {
                MergeCase::Matched => both.clone(),
                MergeCase::NotMatchedBySource => target_entries.clone(),
                MergeCase::NotMatchedByTarget => source_entries.clone(),
            };
            let condition = clause.condition.as_ref().map(|e| self.condition(e, "MERGE")).transpose()?;
            list.push(BoundMergeClause {
                condition,
                action: self.clause_action(m, clause, (&table, &cols))?,
            });
        }
        self.scopes.pop();
        if let Some(subject) = subject {
            clauses.iter_mut().flatten().try_for_each(|clause| self.restrict_clause(subject, clause))?;
        }
        let action = self.new_col("merge_action", Type::Text);
        let mut entries = both;
        entries.push(Entry { visible: false, ..Entry::derived(None, ACTION, action) });
        let mut returning = self.returning(&m.returning, &table, entries)?;

        let mut target = self.target_rows(&table, &cols, &alias)?;
        let key = table.primary.columns.first().and_then(|(id, _)| table.position(*id));
        let has_target = match key.filter(|_| table.view.is_none()) {
            Some(at) => cols[at],
            None => self.add_marker(&mut target),
        };
        let mut visible =
            Vec::from_iter((m.target.relation.only && table.is_partitioned()).then(|| Expr::bool(false)));
        let mut is_guarded = subject.is_some();
        if let Some(through) = self.through.take() {
            for BoundMergeClause { condition, action } in clauses.iter_mut().flatten() {
                through.substitute(condition);
                if let Some(BoundMergeAction::Update { set, checks }) = action {
                    through.substitute(set.iter_mut().map(|(_, e)| e));
                    checks.extend(self.view_checks(&through, &cols));
                }
            }
            through.substitute(returning.iter_mut().flat_map(|r| r.exprs_mut()).chain([&mut on]));
            through.narrow(&mut target.clone(), &mut visible, &cols);
            is_guarded |= through.has_barrier();
        }
        if let Some(subject) = subject {
            barrier::guard(self.policies(subject, "r", false)?, &mut visible);
        }
        target = target.filtered(visible.clone());
        let (target, source) =
            (Box::new(if is_guarded { barrier::over(target) } else { target }), Box::new(source));
        let (kind, left, right) = match (has_case(MergeCase::NotMatchedByTarget), has_source) {
            (false, None) => (JoinKind::Inner, source, target),
            (true, None) => (JoinKind::Left, source, target),
            (false, Some(_)) => (JoinKind::Left, target, source),
            (true, Some(_)) => (JoinKind::Full, source, target),
        };
        let rel = Rel::Join { kind, left, right, on: vec![on.clone()] };
        Ok(BoundMerge { table, cols, rel, has_target, has_source, visible, on, clauses, action, returning })
    }

    fn clause_action(
        &mut self,
        m: &ast::Merge,
        clause: &ast::MergeClause,
        (table, cols): (&Arc<TableDescriptor>, &[ColId]),
    ) -> Result<Option<BoundMergeAction>, Error> {
        Ok(Some(match &clause.action {
            MergeAction::Nothing => return Ok(None),
            MergeAction::Delete => {
                self.require_write(table, "d", Vec::new());
                BoundMergeAction::Delete
            }
            MergeAction::Update(set) => {
                let (set, checks) = (self.assignments(set, table, cols)?, self.checks(table, cols)?);
                self.require_write(table, "w", set.iter().map(|(at, _)| *at).collect());
                BoundMergeAction::Update { set, checks }
            }
            MergeAction::Insert { columns, overriding, values } => {
                let row = || Box::new(ast::QueryBody::Values(vec![values.clone()]).into());
                let insert = ast::Insert {
                    with: None,
                    target: m.target.clone(),
                    columns: columns.clone(),
                    overriding: *overriding,
                    source: (!values.is_empty()).then(row),
                    on_conflict: None,
                    returning: Default::default(),
                };
                let through = self.through.take();
                let bound = self.change(|b| {
                    let (table, cols, alias) = b.changed(&m.target, Event::Insert)?;
                    if !m.returning.items.is_empty() {
                        // A row that is returned must pass the policies of SELECT.
                        b.target_entries(&table, &cols, &alias)
                            .iter()
                            .take(1)
                            .for_each(|e| b.note_use(e.col));
                    }
                    Ok(Bound::Insert(Box::new(b.insert_into((table, cols, alias), &insert)?)))
                });
                self.through = through;
                let Bound::Insert(insert) = bound? else { return Err(Error::internal("an INSERT is lost")) };
                insert_action(*insert)?
            }
        }))
    }

    /// Adds the policies of UPDATE or DELETE to a clause. Those of the old row become part of its condition.
    fn restrict_clause(&mut self, subject: Subject, clause: &mut BoundMergeClause) -> Result<(), Error> {
        let command = match &mut clause.action {
            None | Some(BoundMergeAction::Insert { .. }) => return Ok(()),
            Some(BoundMergeAction::Delete) => "d",
            Some(BoundMergeAction::Update { checks, .. }) => {
                checks.insert(0, self.policy_check(subject, "wr", true)?);
                "w"
            }
        };
        let error = denied(format!(
            "target row violates row-level security policy (USING expression) for table \"{}\"",
            subject.table.name
        ));
        // The column keeps it from being computed ahead, before any row has reached the clause.
        let row = Expr::col(subject.cols[0], self.cols[subject.cols[0] as usize].ty);
        let args = vec![self.policy_check(subject, command, false)?.1, row];
        let allowed = computed("policy", args, Type::Bool, move |a, _| {
            if a[0].is_true() { Ok(true.into()) } else { Err(error.clone()) }
        });
        let applies = clause.condition.take().unwrap_or(Expr::bool(true));
        clause.condition = Some(Expr::new(Kind::Case(vec![(applies, allowed)], None), Type::Bool));
        Ok(())
    }

    /// `merge_action()`.
    pub(super) fn merge_action(&self) -> Result<Expr, Error> {
        self.resolve(None, None, ACTION).map(|col| Expr::col(col, Type::Text)).map_err(|_| {
            Error::syntax("MERGE_ACTION() can only be used in the RETURNING list of a MERGE command")
        })
    }
}
