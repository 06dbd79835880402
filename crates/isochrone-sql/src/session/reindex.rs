//! REINDEX of a schema or a database, and REINDEX CONCURRENTLY. Each table has a transaction of its own.
//!
//! Indexes do not bloat, so rebuilding one can only repair it. CONCURRENTLY therefore compares the indexes with their
//! table, which takes no lock, and rewrites the table only if they differ.

use std::sync::Arc;

use isochrone_catalog::Object;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::{Found, no_schema};
use isochrone_syntax::ast::{Ddl, ObjectKind, Reindex};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use super::Session;
use super::definitions::Job;
use super::utility::is_on;

/// Checks the options, and says whether the statement has CONCURRENTLY in either place.
pub(super) fn is_concurrent(statement: &Reindex) -> Result<bool, Error> {
    let mut concurrently = false;
    for option in &statement.options {
        match &*option.name {
            "concurrently" => concurrently = is_on(option)?,
            "verbose" => _ = is_on(option)?,
            "tablespace" => isochrone_ddl::check_tablespace(option.value.as_deref())?,
            other => return Err(Error::syntax(format!("unrecognized REINDEX option \"{other}\""))),
        }
    }
    Ok(concurrently || statement.concurrently)
}

fn rewrite(kind: ObjectKind, name: Name) -> Ddl {
    Ddl::Reindex(Reindex { options: Vec::new(), kind, concurrently: false, name })
}

impl Session {
    /// `alone`: no transaction is open, and no statement follows in its script.
    pub(super) async fn reindex(&mut self, statement: &Reindex, alone: bool) -> Result<(), Error> {
        let concurrently = is_concurrent(statement)?;
        if statement.kind.is_relation() && !concurrently {
            return self
                .with_ddl(Job::Statement(&rewrite(statement.kind, statement.name.clone()), ""))
                .await
                .map(drop);
        }
        if !alone {
            let form = match statement.kind {
                ObjectKind::Schema if !concurrently => "SCHEMA",
                ObjectKind::Database if !concurrently => "DATABASE",
                _ => "CONCURRENTLY",
            };
            let message = format!("REINDEX {form} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        for oid in self.tables_to_reindex(statement)? {
            let (names, settings) = (self.names(), self.settings().clone());
            let current = |session: &Session| session.snapshot().table_by_oid(oid).map(|e| e.table.clone());
            let Some(table) = current(self) else { continue };
            if concurrently && !isochrone_pg_catalog::has_index_faults(&names, &table, &settings).await? {
                continue;
            }
            let name = Name { database: None, schema: Some(table.schema.clone()), name: table.name.clone() };
            match self.ddl_step(Job::Statement(&rewrite(ObjectKind::Table, name), "")).await {
                // It was dropped while its lock was waited for.
                Err(e) if e.sqlstate == SqlState::UNDEFINED_TABLE && current(self).is_none() => {}
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Oids of the tables that it means. 42501 unless the current role owns them all.
    fn tables_to_reindex(&self, statement: &Reindex) -> Result<Vec<u32>, Error> {
        let (names, name) = (self.names(), &statement.name.name);
        let wrong = |what| Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not {what}"));
        let stored = || names.snapshot.tables().filter(|table| table.plain_view().is_none());
        let oid = |table: &Arc<TableDescriptor>| table.oid;
        let tables = match statement.kind {
            ObjectKind::Index => {
                match names.require_usage(&statement.name).and_then(|()| names.get(&statement.name))? {
                    Found::Stored(Object::Index(table, _)) => vec![table],
                    _ => return Err(wrong("an index")),
                }
            }
            ObjectKind::Table => match self.table_named(&statement.name)? {
                table if table.plain_view().is_some() => return Err(wrong("a table")),
                table => vec![table.oid],
            },
            ObjectKind::Schema if !names.has_schema(name) => return Err(no_schema(name)),
            ObjectKind::Schema => stored().filter(|table| table.schema == *name).map(oid).collect(),
            _ if names.database_oid(name) != Some(names.snapshot.database) => {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "can only reindex the currently open database",
                ));
            }
            _ => stored().map(oid).collect(),
        };
        tables.iter().try_for_each(|oid| names.require_owner(*oid, Kind::Table))?;
        Ok(tables)
    }
}
