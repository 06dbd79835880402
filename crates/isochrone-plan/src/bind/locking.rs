//! Binding of FOR UPDATE and its relatives. Rows that are no rows of tables cannot be locked (0A000).

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_kv::Lock;
use isochrone_syntax::parse::locks::{LockClause, RowWait, lock_clause, words};
use isochrone_types::{Error, SqlState};
use sqlparser::ast;

use crate::expr::{ColId, Expr};
use crate::rel::{JoinKind, LockedTable, Locking, Rel};

pub(super) fn not_lockable(lock: Lock, text: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{} {text}", words(lock)))
}

/// What locking clauses can speak of in a FROM clause.
#[derive(Default)]
struct Lockable {
    tables: Vec<LockableTable>,
    /// Names of WITH queries.
    ctes: Vec<Arc<str>>,
    /// What must hold for a row of a table that cannot be missing.
    predicates: Vec<Expr>,
    /// The same, from behind barriers.
    barriers: Vec<Expr>,
    /// See [`Locking::outer_joins`].
    outer_joins: Vec<(Vec<Expr>, Vec<ColId>)>,
    /// There is a subquery whose rows are not rows of tables.
    opaque: bool,
}

struct LockableTable {
    table: Arc<TableDescriptor>,
    cols: Vec<ColId>,
    alias: Arc<str>,
    /// An outer join may leave it out.
    nullable: bool,
    lock_clause: Option<(Lock, RowWait)>,
}

impl Lockable {
    fn look(&mut self, rel: &Rel, nullable: bool) {
        match rel {
            Rel::Table { table, cols, alias } => self.tables.push(LockableTable {
                table: table.clone(),
                cols: cols.clone(),
                alias: alias.clone(),
                nullable,
                lock_clause: None,
            }),
            Rel::Join { kind, left, right, on } | Rel::Lateral { kind, left, right, on } => {
                if *kind == JoinKind::Inner && !nullable {
                    self.predicates.extend(on.iter().cloned());
                }
                self.look(left, nullable || *kind == JoinKind::Full);
                self.look(right, nullable || *kind != JoinKind::Inner);
                if *kind == JoinKind::Left && !nullable {
                    self.outer_joins.push((on.clone(), right.output()));
                }
            }
            Rel::Filter { input, predicates } => {
                if !nullable {
                    self.predicates.extend(predicates.iter().cloned());
                }
                self.look(input, nullable);
            }
            Rel::Sort { input, .. } | Rel::Lock { input, .. } => self.look(input, nullable),
            // The barrier of policies.
            Rel::Limit { input, limit: None, offset: None, .. }
                if let Rel::Filter { input: scan, .. } = &**input
                    && matches!(&**scan, Rel::Table { table, .. } if table.row_security.enabled) =>
            {
                let own = std::mem::take(&mut self.predicates);
                self.look(input, nullable);
                self.barriers.append(&mut std::mem::replace(&mut self.predicates, own));
            }
            Rel::Cte { alias, .. } => self.ctes.push(alias.clone()),
            Rel::One | Rel::Virtual { .. } | Rel::Values { .. } | Rel::Function { .. } => {}
            Rel::Project { .. }
            | Rel::Aggregate { .. }
            | Rel::Distinct { .. }
            | Rel::Limit { .. }
            | Rel::Window { .. }
            | Rel::Recursive { .. }
            | Rel::WorkTable { .. }
            | Rel::SetOp { .. } => self.opaque = true,
        }
    }
}

/// FOR UPDATE and its relatives: each table is locked once, as strongly as any clause wants it, and of what clauses do
/// about rows that others hold NOWAIT goes before SKIP LOCKED, and that before waiting (as in PostgreSQL).
pub(super) fn lock_rows(rel: Rel, clauses: &[ast::LockClause]) -> Result<Rel, Error> {
    let mut at = Lockable::default();
    at.look(&rel, false);
    for clause in clauses {
        let LockClause { lock, of, wait } = lock_clause(clause)?;
        let mut found = false;
        for t in at.tables.iter_mut().filter(|t| of.as_deref().is_none_or(|o| o == &*t.alias)) {
            found = true;
            if t.nullable {
                return Err(not_lockable(lock, "cannot be applied to the nullable side of an outer join"));
            }
            let (l, w) = t.lock_clause.unwrap_or((lock, wait));
            t.lock_clause = Some((l.max(lock), w.max(wait)));
        }
        match of {
            None if at.opaque => {
                return Err(Error::unsupported(format!("{} of a subquery in FROM", words(lock))));
            }
            Some(of) if !found && at.ctes.iter().any(|c| **c == *of) => {
                return Err(not_lockable(lock, "cannot be applied to a WITH query"));
            }
            Some(of) if !found => {
                let clause = words(lock);
                return Err(Error::new(
                    SqlState::UNDEFINED_TABLE,
                    format!("relation \"{of}\" in {clause} clause not found in FROM clause"),
                ));
            }
            _ => {}
        }
    }
    let Lockable { tables, mut predicates, barriers, outer_joins, .. } = at;
    crate::barrier::guard(barriers, &mut predicates);
    let locked = |LockableTable { table, cols, lock_clause, .. }| {
        lock_clause.map(|(lock, wait)| LockedTable { table, cols, lock, wait })
    };
    let tables: Vec<LockedTable> = tables.into_iter().filter_map(locked).collect();
    if tables.is_empty() {
        return Ok(rel);
    }
    Ok(Rel::Lock { input: Box::new(rel), locking: Box::new(Locking { tables, outer_joins, predicates }) })
}
