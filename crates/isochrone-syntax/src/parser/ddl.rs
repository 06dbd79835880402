//! Tells the statements of DDL apart by their first words.

mod access;
mod alter;
mod clauses;
mod constraints;
mod definitions;
mod objects;
mod regions;
mod relations;
mod routines;
mod topics;
mod types;

use super::{LEVEL_BYTES, Parser, Result};
use crate::ast::{CreateSchema, Ddl, ObjectKind, ObjectRef, Persistence, Reindex, Statement};

/// The kinds of objects that are not built. A spelling stands before those that it begins with.
const UNBUILT_KINDS: [&str; 15] = [
    "access method",
    "conversion",
    "event trigger",
    "foreign data wrapper",
    "foreign table",
    "language",
    "operator class",
    "operator family",
    "procedural language",
    "rule",
    "server",
    "tablespace",
    "text search parser",
    "text search template",
    "transform",
];

impl From<Ddl> for Statement {
    fn from(ddl: Ddl) -> Statement {
        Statement::Ddl(Box::new(ddl))
    }
}

impl Parser<'_> {
    pub(super) fn ddl(&mut self) -> Result<Statement> {
        let start = self.index();
        if let Some(feature) = self.eat_any(&["security label", "import foreign schema", "create assertion"])
        {
            return self.unbuilt(start, feature);
        }
        if let Some(access) = self.access()? {
            return Ok(Ddl::Access(access).into());
        }
        let verb =
            self.expect_any(&["create", "alter", "drop", "comment on", "truncate", "refresh", "reindex"])?;
        let replace = verb == "create" && self.eat("or replace");
        Ok(Statement::from(match verb {
            "truncate" => Ddl::Truncate(self.truncate()?),
            "refresh" => Ddl::Refresh(self.refresh()?),
            "reindex" => return self.reindex(),
            _ if let Some(kind) = self.unbuilt_kind(verb) => {
                return self.unbuilt(start, &format!("{verb} {kind}"));
            }
            "create" => return self.create(start, replace),
            "alter" => return self.alter(start),
            "drop" if self.eat("database") => self.drop_database()?,
            "drop" => Ddl::Drop(self.drop_objects()?),
            _ => self.comment()?,
        }))
    }

    fn unbuilt(&mut self, start: usize, feature: &str) -> Result<Statement> {
        self.unsupported_rest(start, feature.to_ascii_uppercase()).map(Statement::Unsupported)
    }

    fn unbuilt_kind(&mut self, verb: &str) -> Option<&'static str> {
        let others: &[_] = match verb {
            "create" => {
                &["user mapping", "default conversion", "trusted language", "trusted procedural language"]
            }
            "alter" => &[
                "user mapping",
                "table all in tablespace",
                "index all in tablespace",
                "materialized view all in tablespace",
            ],
            "drop" => &["user mapping"],
            _ => &["subscription"],
        };
        self.eat_any(&UNBUILT_KINDS).or_else(|| self.eat_any(others))
    }

    fn create(&mut self, start: usize, replace: bool) -> Result<Statement> {
        let persistence = self.persistence();
        let is_plain = persistence == Persistence::Permanent;
        Ok(Statement::from(match self.key() {
            "view" | "recursive" => self.create_view(replace, persistence)?,
            "function" | "procedure" if is_plain => self.create_routine(replace)?,
            "trigger" | "constraint" if is_plain => self.create_trigger(replace)?,
            "aggregate" if is_plain => self.create_aggregate(replace)?,
            _ if replace => return Err(self.unexpected()),
            "table" => self.create_table(persistence)?,
            "sequence" => {
                Ddl::CreateSequence(self.new_relation("sequence", persistence)?, self.sequence_options()?)
            }
            "materialized" if persistence != Persistence::Temporary => {
                self.create_view(false, persistence)?
            }
            _ if !is_plain => return Err(self.unexpected()),
            "unique" | "index" => self.create_index()?,
            _ if self.eat("topic") => self.create_topic()?,
            _ if let Some(kind) = self.kind_among(&ObjectKind::DEFINED) => self.create_defined(kind)?,
            _ if self.eat("type") => match (self.qualified()?, self.after("as", Self::type_definition)?) {
                (name, Some(definition)) => Ddl::CreateType(name, definition),
                _ if !self.is_statement_end() && self.key() != "(" => return Err(self.unexpected()),
                _ => {
                    let feature = "CREATE TYPE of a base or shell type";
                    return self.unsupported_rest(start, feature).map(Statement::Unsupported);
                }
            },
            _ => match self.expect_any(&[
                "schema",
                "extension",
                "database",
                "publication",
                "domain",
                "policy",
            ])? {
                "schema" => self.create_schema()?,
                "extension" => self.create_extension()?,
                "database" => self.create_database()?,
                "publication" => self.create_publication()?,
                "domain" => self.create_domain()?,
                _ => {
                    let (name, table) = (self.word()?, self.qualified_after("on")?);
                    self.policy(true, name, table)?
                }
            },
        }))
    }

    fn create_schema(&mut self) -> Result<Ddl> {
        let if_not_exists = self.eat("if not exists");
        let name = if self.key() == "authorization" { None } else { Some(self.word()?) };
        let (owner, mut elements) = (self.after("authorization", Self::role)?, Vec::new());
        while matches!(self.key(), "create" | "grant") {
            let second = self.index() + 1;
            let is_element = self.key() == "grant"
                || matches!(
                    self.key_at(1),
                    "or" | "global"
                        | "local"
                        | "temp"
                        | "temporary"
                        | "unlogged"
                        | "table"
                        | "sequence"
                        | "recursive"
                        | "view"
                        | "unique"
                        | "index"
                        | "constraint"
                        | "trigger"
                );
            match is_element.then(|| self.nested(LEVEL_BYTES, Self::ddl)).transpose()? {
                Some(Statement::Ddl(element)) if !matches!(*element, Ddl::CreateRoutine(_)) => {
                    elements.push(*element)
                }
                _ => {
                    self.seek(second);
                    return Err(self.unexpected());
                }
            }
            crate::compile::step();
        }
        Ok(Ddl::CreateSchema(CreateSchema { if_not_exists, name, owner, elements }))
    }

    fn alter(&mut self, start: usize) -> Result<Statement> {
        let kind = self.object_kind()?;
        if kind == ObjectKind::Topic {
            return self.alter_topic().map(Statement::from);
        } else if kind.is_relation() {
            return Ok(Ddl::AlterRelation(self.alter_relation(kind)?).into());
        }
        let _ = self.is_lenient()
            && matches!(kind, ObjectKind::Schema | ObjectKind::Type)
            && self.eat("if exists");
        if kind == ObjectKind::Statistics && self.eat("if exists") {
            return self.qualified().and_then(|name| self.statistics_target(name, true)).map(Statement::from);
        }
        let object = self.object(kind)?;
        if kind == ObjectKind::Extension && !self.is("set schema") {
            if self.expect_any(&["update", "add", "drop"])? != "update" {
                return self.unbuilt(start, "alter extension .. add or drop");
            }
            let version = self.after("to", Self::word_or_text)?;
            return Ok(Ddl::UpdateExtension(object.name().name.clone(), version).into());
        }
        if let Some(change) = self.object_change(kind)? {
            return Ok(Ddl::AlterObject(object, change).into());
        }
        Ok(Statement::from(match object {
            ObjectRef::Routine(ObjectKind::Aggregate, _) => return Err(self.unexpected()),
            ObjectRef::Routine(_, routine) => self.alter_routine(kind, routine)?,
            ObjectRef::Named(ObjectKind::TextSearchConfiguration, name) => self.alter_mapping(name)?,
            ObjectRef::Named(ObjectKind::Statistics, name) => self.statistics_target(name, false)?,
            _ if kind == ObjectKind::TextSearchDictionary
                || kind == ObjectKind::Operator && self.eat("set") =>
            {
                Ddl::Redefine(object, self.defined_attributes()?)
            }
            ObjectRef::Part(ObjectKind::Policy, table, name) => self.policy(false, name, table)?,
            ObjectRef::Named(ObjectKind::Type, _) if self.is("set (") => {
                return self.unbuilt(start, "alter type .. set");
            }
            ObjectRef::Named(ObjectKind::Type, name) => Ddl::AlterType(name, self.type_change()?),
            ObjectRef::Named(ObjectKind::Collation, name) => {
                self.expect("refresh version").map(|()| Ddl::RefreshCollation(name))?
            }
            ObjectRef::Named(ObjectKind::Domain, name) => Ddl::AlterDomain(name, self.domain_change()?),
            ObjectRef::Named(ObjectKind::Database, name) => Ddl::Database(name.name, self.database_change()?),
            ObjectRef::Named(ObjectKind::Publication, name) => {
                Ddl::Publication(name.name, self.publication_change()?)
            }
            _ => return Err(self.unexpected()),
        }))
    }

    fn reindex(&mut self) -> Result<Statement> {
        use ObjectKind::{Database, Index, Schema, Table};
        let options = self.utility_options()?;
        let system = self.eat("system");
        let kind = if system { Some(Database) } else { self.kind_among(&[Index, Table, Schema, Database]) };
        let kind = kind.ok_or_else(|| self.unexpected())?;
        let concurrently = self.eat("concurrently");
        let is_current = kind == Database && self.is_statement_end();
        let name = if is_current { Default::default() } else { self.object(kind)?.name().clone() };
        Ok(Ddl::Reindex(Reindex { options, kind, system, concurrently, name }).into())
    }
}
