//! Binding of FOR UPDATE and its relatives. A clause reaches into views and subqueries. Rows that are no rows
//! of tables cannot be locked (0A000).

use std::collections::BTreeSet;
use std::ops::Range;

use isochrone_kv::Lock;
use isochrone_syntax::ast::{self, LockStrength, LockWait};
use isochrone_types::{Error, SqlState};

use super::Binder;
use crate::expr::{ColId, Expr};
use crate::rel::{Derivation, JoinKind, LockedTable, Locking, Rel};

fn words(lock: LockStrength) -> &'static str {
    match lock {
        LockStrength::KeyShare => "FOR KEY SHARE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Update => "FOR UPDATE",
    }
}

pub(super) fn not_lockable(lock: LockStrength, text: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{} {text}", words(lock)))
}

fn opaque(lock: LockStrength) -> Error {
    Error::unsupported(format!("{} of this view or subquery in FROM", words(lock)))
}

/// Collects from a FROM clause what is locked, and what must be judged again if it has changed.
struct Collector<'b, 'c> {
    binder: &'b Binder<'c>,
    /// Each clause with the columns of the items that it names.
    clauses: Vec<(Range<ColId>, LockStrength, LockWait)>,
    locking: Locking,
    /// Predicates from behind the barriers of policies.
    barriers: Vec<Expr>,
}

impl Collector<'_, '_> {
    /// As in PostgreSQL, the strongest lock counts. NOWAIT goes before SKIP LOCKED, and that before waiting.
    fn clause_for(&self, cols: &[ColId]) -> Option<(LockStrength, LockWait)> {
        let naming = self.clauses.iter().filter(|(named, ..)| cols.iter().any(|col| named.contains(col)));
        naming.map(|(_, lock, wait)| (*lock, *wait)).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))
    }

    /// `nullable`: an outer join may leave the relation out.
    fn look(&mut self, rel: &mut Rel, nullable: bool) -> Result<(), Error> {
        let is_lateral = matches!(rel, Rel::Project { .. }) && !rel.free().is_empty();
        match rel {
            Rel::Table { table, cols, .. } => {
                let Some((lock, wait)) = self.clause_for(cols) else { return Ok(()) };
                if nullable {
                    return Err(not_lockable(
                        lock,
                        "cannot be applied to the nullable side of an outer join",
                    ));
                }
                let lock = match lock {
                    LockStrength::KeyShare => Lock::KeyShare,
                    LockStrength::Share => Lock::Share,
                    LockStrength::NoKeyUpdate => Lock::NoKeyUpdate,
                    LockStrength::Update => Lock::Exclusive,
                };
                self.locking.tables.push(LockedTable {
                    table: table.clone(),
                    cols: cols.clone(),
                    lock,
                    wait,
                });
            }
            Rel::Join { kind, left, right, on } | Rel::Lateral { kind, left, right, on } => {
                if *kind == JoinKind::Inner && !nullable {
                    self.locking.predicates.extend(on.iter().cloned());
                }
                self.look(left, nullable || *kind == JoinKind::Full)?;
                self.look(right, nullable || *kind != JoinKind::Inner)?;
                if *kind == JoinKind::Left && !nullable {
                    self.locking.derived.push((Derivation::OuterJoin, on.clone(), right.output()));
                }
            }
            Rel::Filter { input, predicates } => {
                if !nullable {
                    self.locking.predicates.extend(predicates.iter().cloned());
                }
                self.look(input, nullable)?;
            }
            Rel::Sort { input, .. } | Rel::Lock { input, .. } => self.look(input, nullable)?,
            // The barrier of policies.
            Rel::Limit { input, limit: None, offset: None, .. }
                if let Rel::Filter { input: scan, .. } = &**input
                    && matches!(&**scan, Rel::Table { table, .. } if table.row_security.enabled) =>
            {
                let own = std::mem::take(&mut self.locking.predicates);
                self.look(input, nullable)?;
                self.barriers.append(&mut std::mem::replace(&mut self.locking.predicates, own));
            }
            // The rows of a function are not locked, even if it was inlined.
            Rel::Project { exprs, .. }
                if exprs.iter().any(|(col, e)| self.binder.defines_inlined(*col, e)) => {}
            Rel::Project { input, exprs } => {
                // A row that an outer join may have made up cannot be computed again.
                let follows_others = is_lateral && (!nullable || matches!(**input, Rel::One));
                self.look_below_projection(input, exprs, nullable, follows_others)?;
            }
            Rel::Cte { .. } | Rel::One | Rel::Virtual { .. } | Rel::Values { .. } | Rel::Function { .. } => {}
            Rel::Aggregate { .. }
            | Rel::Distinct { .. }
            | Rel::Limit { .. }
            | Rel::Window { .. }
            | Rel::Recursive { .. }
            | Rel::WorkTable { .. }
            | Rel::SetOp { .. } => {
                if let Some((lock, _)) = self.clause_for(&rel.output()) {
                    return Err(opaque(lock));
                }
            }
        }
        Ok(())
    }

    /// A projection that lies above a locked table, or follows other items of FROM, passes its input on too,
    /// so that it can be computed again.
    fn look_below_projection(
        &mut self,
        input: &mut Rel,
        exprs: &mut Vec<(ColId, Expr)>,
        nullable: bool,
        follows_others: bool,
    ) -> Result<(), Error> {
        let Locking { tables, derived, predicates } = &self.locking;
        let [tables, derived, predicates, barriers] =
            [tables.len(), derived.len(), predicates.len(), self.barriers.len()];
        self.look(input, nullable)?;
        let mut conditions = self.locking.predicates.split_off(predicates);
        if self.locking.tables.len() == tables && !follows_others {
            self.locking.derived.truncate(derived);
            self.barriers.truncate(barriers);
            return Ok(());
        }
        // It is not computed for a version that its own conditions or a policy reject.
        crate::barrier::guard(self.barriers.clone(), &mut conditions);
        self.locking.derived.push((Derivation::Filter, conditions, Vec::new()));
        let (cols, values): (Vec<ColId>, _) = exprs.iter().cloned().unzip();
        let hidden = &BTreeSet::from_iter(input.output()) - &cols.iter().copied().collect();
        exprs.extend(hidden.into_iter().map(|col| (col, Expr::col(col, self.binder.cols[col as usize].ty))));
        self.locking.derived.push((Derivation::Projection, values, cols));
        Ok(())
    }
}

impl Binder<'_> {
    /// Locks the rows that the clauses of the present query name. Each table is locked once.
    pub(super) fn lock_rows(&mut self, mut rel: Rel, written: &[ast::LockingClause]) -> Result<Rel, Error> {
        let mut clauses = Vec::new();
        for clause in written {
            let (lock, wait) = (clause.strength, clause.wait);
            if clause.of.is_empty() {
                clauses.push((0..ColId::MAX, lock, wait));
            }
            for of in &clause.of {
                isochrone_syntax::compile::step();
                if of.schema.is_some() {
                    let message = format!("{} must specify unqualified relation names", words(lock));
                    return Err(self.at(Error::syntax(message), of.span));
                }
                let before = clauses.len();
                let named = self.scope().from_items.iter().filter(|(name, _)| **name == *of.name);
                clauses.extend(named.map(|(_, cols)| (cols.clone(), lock, wait)));
                if clauses.len() == before {
                    return Err(self.at(not_in_from(&rel, &of.name, lock), of.span));
                }
            }
        }
        let locking = Locking { tables: Vec::new(), derived: Vec::new(), predicates: Vec::new() };
        let mut collector = Collector { binder: self, clauses, locking, barriers: Vec::new() };
        collector.look(&mut rel, false)?;
        let Collector { mut locking, barriers, .. } = collector;
        if locking.tables.is_empty() {
            return Ok(rel);
        }
        crate::barrier::guard(barriers, &mut locking.predicates);
        Ok(Rel::Lock { input: Box::new(rel), locking: Box::new(locking) })
    }
}

fn not_in_from(rel: &Rel, name: &str, lock: LockStrength) -> Error {
    let mut is_with_query = false;
    rel.visit_rels(&mut |rel| is_with_query |= matches!(rel, Rel::Cte { alias, .. } if **alias == *name));
    if is_with_query {
        return not_lockable(lock, "cannot be applied to a WITH query");
    }
    let message = format!("relation \"{name}\" in {} clause not found in FROM clause", words(lock));
    Error::new(SqlState::UNDEFINED_TABLE, message)
}
