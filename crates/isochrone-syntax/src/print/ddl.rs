//! The statements of DDL as SQL.

mod access;
mod alter;
mod clauses;
mod definitions;
mod objects;
mod relations;
mod routines;
mod types;

use std::fmt::{self, Display, Formatter};

use self::clauses::{named, path, spaced, topic};
use super::{clause, commas, when};
use crate::ast::{CreateSchema, DatabaseAction, Ddl, ObjectKind};
use crate::{quote_ident, quote_literal};

impl Display for Ddl {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Ddl::CreateTable(create) => create.fmt(f),
            Ddl::CreateTableAs(create) => create.fmt(f),
            Ddl::CreateIndex(create) => create.fmt(f),
            Ddl::CreateSequence(new, options) => {
                write!(f, "CREATE {}SEQUENCE {new}{}", new.persistence, spaced(options))
            }
            Ddl::CreateView(create) => create.fmt(f),
            Ddl::CreateTopic(create) => {
                write!(
                    f,
                    "CREATE TOPIC {}{}",
                    when(create.if_not_exists, "IF NOT EXISTS "),
                    topic(&create.name)
                )?;
                write!(f, "{}", clause(" FOR TABLE ", create.source.as_ref().map(path)))?;
                if create.settings.is_empty() {
                    Ok(())
                } else {
                    write!(f, " WITH ({})", commas(&create.settings))
                }
            }
            Ddl::AlterRelation(alter) => alter.fmt(f),
            Ddl::Refresh(refresh) => refresh.fmt(f),
            Ddl::Truncate(truncate) => truncate.fmt(f),
            Ddl::Reindex(reindex) => reindex.fmt(f),
            Ddl::CreateSchema(create) => create.fmt(f),
            Ddl::CreateExtension(create) => create.fmt(f),
            Ddl::Database(name, action) => {
                let if_exists = matches!(action, DatabaseAction::Drop { if_exists: true, .. });
                write!(f, "{} {}{}{action}", self.tag(), when(if_exists, "IF EXISTS "), quote_ident(name))
            }
            Ddl::Publication(name, action) => write!(f, "{} {}{action}", self.tag(), quote_ident(name)),
            Ddl::CreateType(name, definition) => write!(f, "CREATE TYPE {} AS {definition}", path(name)),
            Ddl::AlterType(name, change) => write!(f, "ALTER TYPE {} {change}", path(name)),
            Ddl::CreateDomain(create) => create.fmt(f),
            Ddl::AlterDomain(name, change) => write!(f, "ALTER DOMAIN {} {change}", path(name)),
            Ddl::CreateRoutine(create) => create.fmt(f),
            Ddl::AlterRoutine(kind, routine, options) => {
                write!(f, "ALTER {kind} {routine}{}", spaced(options))
            }
            Ddl::CreateAggregate(create) => create.fmt(f),
            Ddl::CreateCast(create) => create.fmt(f),
            Ddl::CreateStatistics(create) => create.fmt(f),
            Ddl::StatisticsTarget { name, if_exists, target } => {
                let if_exists = when(*if_exists, "IF EXISTS ");
                write!(f, "ALTER STATISTICS {if_exists}{} SET STATISTICS {target}", path(name))
            }
            Ddl::UpdateExtension(name, version) => {
                let version = clause(" TO ", version.as_deref().map(quote_literal));
                write!(f, "ALTER EXTENSION {} UPDATE{version}", quote_ident(name))
            }
            Ddl::Cluster(table, index) => {
                write!(f, "CLUSTER {}{}", path(table), clause(" USING ", index.as_deref().map(quote_ident)))
            }
            Ddl::RefreshCollation(name) => write!(f, "ALTER COLLATION {} REFRESH VERSION", path(name)),
            Ddl::Define(define) => define.fmt(f),
            Ddl::AlterMapping(alter) => alter.fmt(f),
            Ddl::Redefine(object, attributes) => {
                let set = when(object.kind() == ObjectKind::Operator, "SET ");
                write!(f, "{} {object} {set}({})", self.tag(), commas(attributes))
            }
            Ddl::CreateTrigger(create) => create.fmt(f),
            Ddl::Policy(policy) => policy.fmt(f),
            Ddl::Access(access) => access.fmt(f),
            Ddl::AlterObject(object, change) => write!(f, "ALTER {} {object} {change}", object.kind()),
            Ddl::Drop(drop) => drop.fmt(f),
            Ddl::Comment(object, text) => {
                let text = text.as_deref().map_or("NULL".to_owned(), quote_literal);
                write!(f, "COMMENT ON {} {object} IS {text}", object.kind())
            }
        }
    }
}

impl Display for CreateSchema {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE SCHEMA{}{}", when(self.if_not_exists, " IF NOT EXISTS"), named(" ", &self.name))?;
        write!(f, "{}{}", clause(" AUTHORIZATION ", &self.owner), spaced(&self.elements))
    }
}
