//! References to objects, DROP, databases, extensions and publications as SQL.

use std::fmt::{self, Display, Formatter};

use super::clauses::{columns, named, path, spaced, topic, with};
use super::definitions::symbol;
use crate::ast::{
    CreateExtension, DatabaseAction, DatabaseOption, DropObjects, ObjectChange, ObjectKind, ObjectRef,
    PublicationAction, PublicationMember, RegionChange,
};
use crate::print::{clause, commas, enclosed, when};
use crate::{quote_ident, quote_literal};

impl Display for ObjectKind {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(&self.word().to_ascii_uppercase())
    }
}

impl Display for ObjectRef {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Named(ObjectKind::LargeObject, oid) => f.write_str(&oid.name),
            Self::Named(ObjectKind::ConsumerGroup | ObjectKind::TransactionalId, name) => {
                f.write_str(&quote_literal(&name.name))
            }
            Self::Named(ObjectKind::Topic, name) => topic(name).fmt(f),
            Self::Named(_, name) => path(name).fmt(f),
            Self::Part(ObjectKind::Column, of, name) => write!(f, "{}.{}", path(of), quote_ident(name)),
            Self::Part(ObjectKind::DomainConstraint, of, name) => {
                write!(f, "{} ON DOMAIN {}", quote_ident(name), path(of))
            }
            Self::Part(_, of, name) => write!(f, "{} ON {}", quote_ident(name), path(of)),
            Self::Routine(ObjectKind::Aggregate, routine) if routine.parameters == Some(Vec::new()) => {
                write!(f, "{}(*)", routine.name)
            }
            Self::Routine(_, routine) => routine.fmt(f),
            Self::Typed(kind, name, types) => {
                let [first, second] =
                    types.each_ref().map(|ty| ty.as_ref().map_or("NONE".to_owned(), ToString::to_string));
                match kind {
                    ObjectKind::Cast => write!(f, "({first} AS {second})"),
                    _ => write!(f, "{} ({first}, {second})", symbol(name)),
                }
            }
        }
    }
}

impl Display for ObjectChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Rename(name) => write!(f, "RENAME TO {}", quote_ident(name)),
            Self::SetSchema(name) => write!(f, "SET SCHEMA {}", quote_ident(name)),
            Self::Owner(role) => write!(f, "OWNER TO {role}"),
            Self::Depends(on, name) => {
                write!(f, "{}DEPENDS ON EXTENSION {}", when(!on, "NO "), quote_ident(name))
            }
        }
    }
}

impl Display for DropObjects {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "DROP {} {}", self.kind, when(self.concurrently, "CONCURRENTLY "))?;
        write!(f, "{}{}", when(self.if_exists, "IF EXISTS "), commas(&self.objects))?;
        f.write_str(when(self.cascade, " CASCADE"))
    }
}

impl Display for CreateExtension {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE EXTENSION {}", when(self.if_not_exists, "IF NOT EXISTS "))?;
        write!(f, "{}{}", quote_ident(&self.name), named(" SCHEMA ", &self.schema))?;
        clause(" VERSION ", self.version.as_deref().map(quote_literal)).fmt(f)?;
        f.write_str(when(self.cascade, " CASCADE"))
    }
}

impl Display for DatabaseAction {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Create(options) | Self::Options(options) => {
                write!(f, "{}{}", when(!options.is_empty(), " WITH"), spaced(options))
            }
            Self::Setting(change) => write!(f, " {change}"),
            Self::RefreshCollation => f.write_str(" REFRESH COLLATION VERSION"),
            Self::Regions(change) => write!(f, " {change}"),
            Self::Drop { force, .. } => f.write_str(when(*force, " WITH (FORCE)")),
        }
    }
}

impl Display for RegionChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Primary(region) => write!(f, "PRIMARY REGION {}", quote_literal(region)),
            Self::Add { if_not_exists, region } => {
                write!(f, "ADD REGION {}{}", when(*if_not_exists, "IF NOT EXISTS "), quote_literal(region))
            }
            Self::Drop { if_exists, region } => {
                write!(f, "DROP REGION {}{}", when(*if_exists, "IF EXISTS "), quote_literal(region))
            }
            Self::Placement { is_restricted: true } => f.write_str("PLACEMENT RESTRICTED"),
            Self::Placement { is_restricted: false } => f.write_str("PLACEMENT DEFAULT"),
        }
    }
}

impl Display for DatabaseOption {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let is_number = |text: &str| text.parse::<i64>().is_ok_and(|n| n.to_string() == text);
        write!(f, "{} = ", quote_ident(&self.name))?;
        match &self.value {
            Some(number) if is_number(number) => f.write_str(number),
            Some(text) => f.write_str(&quote_literal(text)),
            None => f.write_str("DEFAULT"),
        }
    }
}

impl Display for PublicationAction {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Create { all_tables, members, parameters } => {
                write!(
                    f,
                    "{}{}{}",
                    when(*all_tables, " FOR ALL TABLES"),
                    clause(" FOR ", members),
                    with(parameters)
                )
            }
            Self::Add(members) => write!(f, " ADD {}", commas(members)),
            Self::Set(members) => write!(f, " SET {}", commas(members)),
            Self::Drop(members) => write!(f, " DROP {}", commas(members)),
            Self::Parameters(parameters) => write!(f, " SET ({})", commas(parameters)),
        }
    }
}

impl Display for PublicationMember {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Table(table, names, filter) => {
                write!(f, "TABLE {table}{}{}", columns(names), enclosed(" WHERE (", filter, ")"))
            }
            Self::Schema(Some(name)) => write!(f, "TABLES IN SCHEMA {}", quote_ident(name)),
            Self::Schema(None) => f.write_str("TABLES IN SCHEMA CURRENT_SCHEMA"),
        }
    }
}
