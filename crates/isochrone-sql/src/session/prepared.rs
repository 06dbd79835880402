//! A session's prepared statements by name. PREPARE and the protocol's Parse share one name space.
//!
//! Failure: 42P05 for a name in use, 26000 for an unknown one; past the bounds 53000 (PREPARE) or 54000 (Parse).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::limits::STATEMENT_BYTES_MAX;
use isochrone_base::sync::lock;
use isochrone_catalog::session_objects::StatementEntry;
use isochrone_catalog::session_state::NAMED_MAX;
use isochrone_plan::bind::types::resolve_declared;
use isochrone_syntax::ast::{Prepare, TypeName, Utility};
use isochrone_syntax::stack::Tree;
use isochrone_types::{Error, SqlState};

use super::utility::{Statement, inner_query};
use super::{Prepared, Session};

/// Parse fails in a session that has so many statements.
pub const STATEMENTS_MAX: usize = 8_192;
/// Parse fails when their texts would take more bytes.
pub const STATEMENTS_BYTES_MAX: usize = 64 << 20;
// The longest statement can be given a name.
const _: () = assert!(STATEMENTS_BYTES_MAX > STATEMENT_BYTES_MAX);

pub(super) struct NamedStatement {
    pub prepared: Arc<Prepared>,
    entry: Arc<StatementEntry>,
}

#[derive(Default)]
pub(super) struct Statements {
    pub by_name: BTreeMap<String, NamedStatement>,
    /// Of their texts.
    bytes: usize,
    /// The one that was given parameters last, until a custom plan is counted for it.
    starting: Mutex<(Weak<Prepared>, Weak<StatementEntry>)>,
}

impl Statements {
    /// Counts the run that starts as one with a custom plan, if it is that of a named statement.
    pub fn count_custom_plan(&self, prepared: &Arc<Prepared>) {
        let mut starting = lock(&self.starting);
        if starting.0.as_ptr() == Arc::as_ptr(prepared)
            && let Some(entry) = std::mem::take(&mut starting.1).upgrade()
        {
            entry.custom_runs.fetch_add(1, Relaxed);
        }
    }
}

impl Session {
    /// The statement of this name. `runs`: it is about to be run, which `pg_prepared_statements` counts.
    pub fn statement(&self, name: &str, runs: bool) -> Result<Arc<Prepared>, Error> {
        let found = self.statements.by_name.get(name).ok_or_else(|| {
            Error::new(
                SqlState::INVALID_SQL_STATEMENT_NAME,
                format!("prepared statement \"{name}\" does not exist"),
            )
        })?;
        if runs {
            found.entry.runs.fetch_add(1, Relaxed);
            *lock(&self.statements.starting) =
                (Arc::downgrade(&found.prepared), Arc::downgrade(&found.entry));
        }
        Ok(found.prepared.clone())
    }

    /// Keeps the result of [`Session::parse`] under a name.
    pub fn name_statement(&mut self, name: &str, prepared: Arc<Prepared>) -> Result<(), Error> {
        self.keep_statement(name, prepared, false)
    }

    /// Forgets a statement, if there is one of this name.
    pub fn close_statement(&mut self, name: &str) {
        let statements = &mut self.statements;
        if let Some(closed) = statements.by_name.remove(name) {
            statements.bytes -= closed.prepared.text.len();
            self.shared.objects.statements().remove(name);
        }
    }

    pub(super) fn close_statements(&mut self) {
        self.statements = Statements::default();
        self.shared.objects.statements().clear();
    }

    /// PREPARE. Its whole text stays with the statement, and is the key of its later plans in the cache.
    pub(super) fn prepare_named(
        &mut self,
        tree: &Tree<Utility>,
        prepare: &Prepare,
        text: &Arc<str>,
    ) -> Result<(), Error> {
        let statement = Arc::new(Statement::Query(inner_query(tree, &prepare.statement, "PREPARE")?));
        let names = self.names();
        let resolve = |ty: &TypeName| match ty.name.name == "unknown" && !ty.is_array {
            true => Ok(None),
            false => resolve_declared(ty, &names)
                .map(|ty| Some(ty.base()))
                .map_err(|e| ty.name.span.locate(e, text)),
        };
        let declared = prepare.types.iter().map(resolve).collect::<Result<_, Error>>()?;
        let (prepared, _) = self.prepare_uncached(text.clone(), Some(statement), declared)?;
        self.keep_statement(&prepare.name, Arc::new(prepared), true)
    }

    fn keep_statement(&mut self, name: &str, prepared: Arc<Prepared>, from_sql: bool) -> Result<(), Error> {
        let statements = &mut self.statements;
        let (count, bytes) = (statements.by_name.len(), statements.bytes + prepared.text.len());
        if statements.by_name.contains_key(name) {
            let text = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_PREPARED_STATEMENT, text));
        }
        if !from_sql && (count >= STATEMENTS_MAX || bytes > STATEMENTS_BYTES_MAX) {
            let text = format!(
                "too many prepared statements: at most {STATEMENTS_MAX} of {STATEMENTS_BYTES_MAX} bytes are possible"
            );
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        if count >= NAMED_MAX {
            return Err(Error::new(SqlState::INSUFFICIENT_RESOURCES, "too many prepared statements"));
        }
        self.db.env().memory.admit_another(count)?;
        statements.bytes = bytes;
        let entry = Arc::new(StatementEntry {
            from_sql,
            text: prepared.text.clone(),
            params: prepared.params.to_vec(),
            created: self.db.now(),
            runs: 0.into(),
            custom_runs: 0.into(),
        });
        self.shared.objects.statements().insert(name.to_string(), entry.clone());
        statements.by_name.insert(name.to_string(), NamedStatement { prepared, entry });
        Ok(())
    }
}
