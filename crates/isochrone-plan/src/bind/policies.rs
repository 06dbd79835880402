//! Row-level security: policies become conditions on the rows that a statement finds, and checks of those that it writes (42501).
//!
//! Invariant
//!   RL1  Nothing that can tell a value is evaluated for a row that the policies hide ([`crate::barrier`]).
//!
//! Missing (0A000): COPY into and TABLESAMPLE of a table whose policies bind the role.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::bound::OWN_TABLE;
use isochrone_catalog::descriptor::{TableDescriptor, ViewDescriptor, ViewSource};
use isochrone_catalog::permissions::denied;
use isochrone_catalog::roles::PUBLIC;
use isochrone_syntax::ast;
use isochrone_syntax::name::Name;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_types::{CastContext, Error, Type};

use super::opening::open;
use super::{Binder, Bound, BoundConflictAction, Scope};
use crate::barrier;
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{LockedTable, Rel};
use crate::writes::check::CheckKind;

/// A row of a table, and who wants it.
#[derive(Clone, Copy)]
pub(super) struct Subject<'t> {
    pub table: &'t TableDescriptor,
    pub cols: &'t [ColId],
    pub role: u32,
}

/// A policy keeps its names as a view with its table's oid would.
fn as_view(table: &TableDescriptor, condition: &Arc<ViewDescriptor>) -> Arc<TableDescriptor> {
    let (schema, name, view) = (table.schema.clone(), table.name.clone(), Some(condition.clone()));
    Arc::new(TableDescriptor { oid: table.oid, schema, name, view, ..TableDescriptor::default() })
}

/// Rewrites a policy so that it reads none of the row's `cols`, and is true only if each row with these facts
/// and values would pass it.
fn assume(policy: &mut Expr, facts: &[Expr], values: &BTreeMap<ColId, Expr>, cols: &[ColId]) {
    if facts.contains(policy) {
        *policy = Expr::bool(true);
    } else if let Kind::And(items) | Kind::Or(items) = &mut policy.kind {
        items.iter_mut().for_each(|item| assume(item, facts, values, cols));
    } else {
        policy.rewrite(&mut |e| {
            if let Kind::Col(col) = e.kind
                && let Some(value) = values.get(&col)
            {
                *e = value.clone();
            }
        });
        if policy.refers_to(cols) {
            *policy = Expr::bool(false);
        }
    }
}

impl Binder<'_> {
    /// Do the table's policies bind the role? With `row_security` off, the statement is refused then.
    pub(super) fn has_policies(&mut self, table: &TableDescriptor, role: u32) -> bool {
        let apply = self.catalog.names().is_some_and(|n| n.snapshot.policies_apply(role, table))
            && !self.is_defining();
        if apply
            && self.catalog.settings().iter().any(|(name, value)| name == "row_security" && value == "off")
        {
            self.require(|_| {
                Err(denied(format!(
                    "query would be affected by row-level security policy for table \"{}\"",
                    table.name
                )))
            });
        }
        self.permissions.has_policies |= apply;
        apply
    }

    /// Do policies hide rows of any table of the statement?
    pub(crate) fn is_under_policies(&self) -> bool {
        self.permissions.has_policies
    }

    /// Binds the condition of a policy over a row. The first source is the table.
    fn policy_condition(
        &mut self,
        condition: &ast::Expr,
        sources: &[ViewSource],
        table: &TableDescriptor,
        cols: &[ColId],
    ) -> Result<Expr, Error> {
        let source = sources.first().ok_or_else(|| Error::corrupted("a policy without its table"))?;
        super::past::check_source(source, table)?;
        let mut entries = self.source_entries(source, table, cols, &source.name.as_str().into());
        entries
            .iter_mut()
            .flat_map(|entry| &mut entry.origin)
            .for_each(|origin| origin.address.oid = OWN_TABLE);
        self.scopes.push(Scope { entries, no_aggregates: Some("policy expressions"), ..Scope::default() });
        self.condition(condition, "POLICY")
    }

    /// Binds the condition of a new policy, or of one that an earlier release stored.
    pub(crate) fn define_policy(
        &mut self,
        condition: &ast::Expr,
        table: &Arc<TableDescriptor>,
        old: Option<&Arc<ViewDescriptor>>,
    ) -> Result<(), Error> {
        self.views.open.extend(old.map(|old| as_view(table, old)));
        let sources = match old {
            Some(old) => old.sources.clone(),
            None => Vec::from_iter(self.present_name(Name::qualified(&table.schema, &table.name))?.1),
        };
        let cols = self.table_cols(table);
        self.policy_condition(condition, &sources, table, &cols).map(drop)
    }

    fn policy(
        &mut self,
        Subject { table, cols, role }: Subject,
        condition: &Arc<ViewDescriptor>,
    ) -> Result<Expr, Error> {
        let mut holds = self.within(&as_view(table, condition), condition, role, |binder| {
            let tree = open(&condition.query, parse_stored_expression, binder.catalog.names(), &[])?;
            binder.enter(&tree)?;
            binder.policy_condition(&tree, &condition.sources, table, cols)
        })?;
        self.expand_virtual(table, cols, &mut holds).map(|()| holds)
    }

    /// What must hold for each of these commands, by their letters: one permissive policy and all restrictive ones.
    /// `written`: of a new row.
    pub(super) fn policies(
        &mut self,
        subject: Subject,
        commands: &str,
        written: bool,
    ) -> Result<Vec<Expr>, Error> {
        let roles = self
            .catalog
            .names()
            .map(|names| names.snapshot.effective_roles(subject.role))
            .unwrap_or_default();
        let (mut all, mut before) = (Vec::new(), None);
        for command in commands.chars() {
            let (mut permissive, mut chosen) = (Vec::new(), Vec::new());
            for policy in &subject.table.row_security.policies {
                let [using, check] = &policy.conditions;
                if [command, '*'].contains(&policy.command)
                    && policy.roles.iter().any(|role| *role == PUBLIC || roles.contains(role))
                    && let Some(condition) =
                        check.as_ref().filter(|_| written && command != 'r').or(using.as_ref())
                {
                    chosen.push((policy.restrictive, condition));
                }
            }
            // Policies FOR ALL say the same of both commands.
            let own = Vec::from_iter(chosen.iter().map(|(restrictive, c)| (*restrictive, Arc::as_ptr(c))));
            if before.replace(own.clone()) == Some(own) {
                continue;
            }
            for (restrictive, condition) in chosen {
                let condition = self.policy(subject, condition)?;
                if restrictive { condition.into_conjuncts(&mut all) } else { permissive.push(condition) }
            }
            match permissive.len() {
                0 | 1 => permissive.pop().unwrap_or(Expr::bool(false)).into_conjuncts(&mut all),
                _ => all.push(Expr::new(Kind::Or(permissive), Type::Bool)),
            }
        }
        Ok(all)
    }

    pub(super) fn policy_check(
        &mut self,
        subject: Subject,
        commands: &str,
        written: bool,
    ) -> Result<(CheckKind, Expr), Error> {
        let holds = Expr::new(
            Kind::Is(Box::new(Expr::and(self.policies(subject, commands, written)?)), Some(true)),
            Type::Bool,
        );
        // Subqueries of checks run only as branches, and only where rows are written one by one.
        self.calls.need_session |= holds.has_subquery();
        Ok((CheckKind::Policy, Expr::new(Kind::Case(vec![(Expr::bool(true), holds)], None), Type::Bool)))
    }

    /// The rows of a relation in FROM that its reader may see.
    pub(super) fn visible_rows(
        &mut self,
        rel: Rel,
        table: &TableDescriptor,
        cols: &[ColId],
    ) -> Result<Rel, Error> {
        self.note_read(table.oid, &table.columns, cols, false);
        let (role, is_target) = (self.reader(), std::mem::take(&mut self.permissions.expects_target));
        if !self.has_policies(table, role) {
            return Ok(rel);
        } else if is_target {
            self.permissions.unrestricted = Some(cols.to_vec());
            return Ok(rel);
        }
        let predicates = self.policies(Subject { table, cols, role }, "r", false)?;
        Ok(barrier::over(Rel::Filter { input: Box::new(rel), predicates }))
    }

    /// The locks at the top of a tree are for rows that could be updated.
    pub(super) fn restrict_locks(&mut self, rel: &mut Rel) -> Result<(), Error> {
        let Rel::Lock { input, locking } = rel else { return Ok(()) };
        let mut updatable = Vec::new();
        for LockedTable { table, cols, .. } in &locking.tables {
            let role = self.require_lock(cols);
            if self.has_policies(table, role) {
                updatable.extend(self.policies(Subject { table, cols, role }, "w", false)?);
                locking.predicates.extend(self.policies(Subject { table, cols, role }, "w", false)?);
            }
        }
        if !updatable.is_empty() {
            **input =
                Rel::Filter { input: Box::new(std::mem::replace(input, Rel::One)), predicates: updatable };
        }
        Ok(())
    }

    /// The WHERE of DO UPDATE, which must not see a row that SELECT hides (RL1). Such a row is skipped if
    /// the condition would reject every hidden row. Otherwise it goes on to the policies, which refuse it.
    fn conflict_filter(&mut self, subject: Subject, filter: Expr) -> Result<Expr, Error> {
        if !filter.refers_to(subject.cols) {
            return Ok(filter);
        }
        let (mut if_hidden, mut facts, mut values) = (Vec::new(), Vec::new(), BTreeMap::new());
        filter.clone().into_conjuncts(&mut facts);
        for fact in &facts {
            if fact.is_plain() && !fact.refers_to(subject.cols) {
                if_hidden.push(fact.clone());
            } else if let Some((own, value)) = fact.equated(subject.cols)
                && let Some(col) = own.as_column()
            {
                let ty = self.cols[col as usize].ty.base();
                values.insert(col, self.cast_to(value.clone(), ty, CastContext::Assignment)?);
            }
        }
        let mut implied = Expr::and(self.policies(subject, "r", false)?);
        assume(&mut implied, &facts, &values, subject.cols);
        if_hidden.push(Expr::new(Kind::Is(Box::new(implied), Some(true)), Type::Bool).negated(true));
        let visible = Expr::and(self.policies(subject, "r", false)?);
        let guarded = |fact: Expr| {
            Expr::new(Kind::Case(vec![(visible.clone(), fact)], Some(Box::new(Expr::bool(true)))), Type::Bool)
        };
        let first = Expr::new(Kind::Or(vec![visible.clone(), Expr::and(if_hidden)]), Type::Bool);
        Ok(Expr::and([first].into_iter().chain(facts.into_iter().map(guarded)).collect()))
    }

    /// Adds the policies to a change that `role` makes. One that reads its target needs those of SELECT too.
    pub(super) fn restrict_change(&mut self, change: &mut Bound, role: u32) -> Result<(), Error> {
        let (table, cols) = match change {
            Bound::Query(_) | Bound::Merge(_) => return Ok(()),
            Bound::Insert(i) => (&i.table, &i.cols),
            Bound::Update(u) => (&u.table, &u.cols),
            Bound::Delete(d) => (&d.table, &d.cols),
        };
        if !self.has_policies(table, role) {
            return Ok(());
        }
        let subject = Subject { table: &table.clone(), cols: &cols.clone(), role };
        let [insert, update, delete] =
            if self.reads_target(subject.cols[0]) { ["ar", "wr", "dr"] } else { ["a", "w", "d"] };
        match change {
            Bound::Query(_) | Bound::Merge(_) => {}
            Bound::Insert(i) => {
                if let Some(conflict) = &mut i.conflict
                    && let BoundConflictAction::Update { filter, .. } = &mut conflict.action
                {
                    *filter = filter.take().map(|f| self.conflict_filter(subject, f)).transpose()?;
                    conflict.checks = vec![
                        self.policy_check(subject, update, false)?,
                        self.policy_check(subject, update, true)?,
                    ];
                    conflict.checks.extend(i.checks.iter().cloned());
                }
                i.checks.insert(0, self.policy_check(subject, insert, true)?);
            }
            Bound::Update(u) => {
                let policies = self.policies(subject, update, false)?;
                barrier::narrow_by_policies(&mut u.rel, &mut u.predicates, policies);
                u.checks.insert(0, self.policy_check(subject, update, true)?);
            }
            Bound::Delete(d) => {
                let policies = self.policies(subject, delete, false)?;
                barrier::narrow_by_policies(&mut d.rel, &mut d.predicates, policies);
            }
        }
        Ok(())
    }
}
