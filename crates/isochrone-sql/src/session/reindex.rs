//! REINDEX of a schema or a database, and REINDEX CONCURRENTLY. Each table has a transaction of its own.
//!
//! Indexes do not bloat, so rebuilding one can only repair it. CONCURRENTLY therefore compares the indexes with their
//! table, which takes no lock, and rewrites the table only if they differ.

use std::sync::Arc;

use isochrone_catalog::Object;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::{Found, no_schema};
use isochrone_ddl::{AlterRelation, RelationChange};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};
use sqlparser::tokenizer::Token;

use super::Session;
use super::definitions::Job;
use super::utility::{Statement, Tokens};

/// A REINDEX that cannot run in a transaction block.
#[derive(Clone, PartialEq, Debug)]
pub struct Reindex {
    scope: Scope,
    name: Name,
    concurrently: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Scope {
    Index,
    Table,
    Schema,
    Database,
}

fn rewrite(kind: &'static str, name: Name) -> AlterRelation {
    AlterRelation { kind, if_exists: false, name, change: RelationChange::Reindex }
}

/// `REINDEX [(option, ..)] {INDEX | TABLE | SCHEMA | DATABASE} [CONCURRENTLY] name`
pub(super) fn parse(t: &mut Tokens) -> Result<Statement, Error> {
    let options = if t.peek() == Some(&Token::LParen) { t.bracketed()? } else { Vec::new() };
    let scope = match t.ident()?.as_str() {
        "index" => Scope::Index,
        "table" => Scope::Table,
        "schema" => Scope::Schema,
        "database" => Scope::Database,
        other => return Err(Error::unsupported(format!("REINDEX {}", other.to_uppercase()))),
    };
    let is_on = |option: &String| {
        let option = option.to_lowercase();
        let mut words = option.split_whitespace();
        words.next() == Some("concurrently")
            && words.next().is_none_or(|value| isochrone_catalog::settings::parse_bool(value) == Some(true))
    };
    let concurrently = t.eat(&["concurrently"]) || options.iter().any(is_on);
    let name = match scope {
        Scope::Index | Scope::Table => t.name()?,
        Scope::Schema | Scope::Database => Name { name: t.ident()?, ..Name::default() },
    };
    Ok(match scope {
        Scope::Index if !concurrently => Statement::AlterRelation(Box::new(rewrite("INDEX", name))),
        Scope::Table if !concurrently => Statement::AlterRelation(Box::new(rewrite("TABLE", name))),
        _ => Statement::Reindex(Reindex { scope, name, concurrently }),
    })
}

impl Reindex {
    /// `alone`: no transaction is open, and no statement follows in its script.
    pub(super) async fn run(&self, session: &mut Session, alone: bool) -> Result<(), Error> {
        if !alone {
            let form = match self.scope {
                Scope::Schema if !self.concurrently => "SCHEMA",
                Scope::Database if !self.concurrently => "DATABASE",
                _ => "CONCURRENTLY",
            };
            let message = format!("REINDEX {form} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        for oid in self.tables(session)? {
            let (names, settings) = (session.names(), session.settings().clone());
            let current = |session: &Session| session.snapshot().table_by_oid(oid).map(|e| e.table.clone());
            let Some(table) = current(session) else { continue };
            if self.concurrently && !isochrone_pg_catalog::has_index_faults(&names, &table, &settings).await?
            {
                continue;
            }
            let name = Name { database: None, schema: Some(table.schema.clone()), name: table.name.clone() };
            match session.ddl_step(Job::AlterRelation(&rewrite("TABLE", name))).await {
                // It was dropped while its lock was waited for.
                Err(e) if e.sqlstate == SqlState::UNDEFINED_TABLE && current(session).is_none() => {}
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Oids of the tables that it means. 42501 unless the current role owns them all.
    fn tables(&self, session: &Session) -> Result<Vec<u32>, Error> {
        let (names, name) = (session.names(), &self.name.name);
        let wrong = |what| Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not {what}"));
        let stored = || names.snapshot.tables().filter(|table| table.plain_view().is_none());
        let oid = |table: &Arc<TableDescriptor>| table.oid;
        let tables = match self.scope {
            Scope::Index => match names.require_usage(&self.name).and_then(|()| names.get(&self.name))? {
                Found::Stored(Object::Index(table, _)) => vec![table],
                _ => return Err(wrong("an index")),
            },
            Scope::Table => match session.table_named(&self.name)? {
                table if table.plain_view().is_some() => return Err(wrong("a table")),
                table => vec![table.oid],
            },
            Scope::Schema if !names.has_schema(name) => return Err(no_schema(name)),
            Scope::Schema => stored().filter(|table| table.schema == *name).map(oid).collect(),
            Scope::Database if names.database_oid(name) != Some(names.snapshot.database) => {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "can only reindex the currently open database",
                ));
            }
            Scope::Database => stored().map(oid).collect(),
        };
        tables.iter().try_for_each(|oid| names.require_owner(*oid, Kind::Table))?;
        Ok(tables)
    }
}
