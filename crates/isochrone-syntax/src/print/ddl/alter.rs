//! ALTER of relations as SQL.

use std::fmt::{self, Display, Formatter};

use super::clauses::{path, topic};
use crate::ast::{
    AlterRelation, ColumnAction, NewType, ObjectKind, RelationAction, ReplicaIdentity, SequenceOption,
    WhichTriggers,
};
use crate::print::{clause, commas, separated, when};
use crate::quote_ident as ident;
use crate::spellings::ddl::{DETACH_MODES, FIRINGS, IDENTITY_KINDS};
use crate::spellings::spelling;

impl Display for AlterRelation {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "ALTER {} {}", self.kind, when(self.concurrently, "CONCURRENTLY "))?;
        write!(f, "{}", when(self.if_exists, "IF EXISTS "))?;
        match self.kind {
            ObjectKind::Topic => write!(f, "{} {}", topic(&self.relation.name), commas(&self.actions)),
            _ => write!(f, "{} {}", self.relation, commas(&self.actions)),
        }
    }
}

impl Display for RelationAction {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Rename(name) => write!(f, "RENAME TO {}", path(name)),
            Self::Object(change) => change.fmt(f),
            Self::RenameColumn(old, new) => write!(f, "RENAME COLUMN {} TO {}", ident(old), ident(new)),
            Self::RenameConstraint(old, new) => {
                write!(f, "RENAME CONSTRAINT {} TO {}", ident(old), ident(new))
            }
            Self::AddColumn { if_not_exists, column } => {
                write!(f, "ADD COLUMN {}{column}", when(*if_not_exists, "IF NOT EXISTS "))
            }
            Self::DropColumn { if_exists, name, cascade }
            | Self::DropConstraint { if_exists, name, cascade } => {
                let part = if matches!(self, Self::DropColumn { .. }) { "COLUMN" } else { "CONSTRAINT" };
                write!(f, "DROP {part} {}{}", when(*if_exists, "IF EXISTS "), ident(name))?;
                f.write_str(when(*cascade, " CASCADE"))
            }
            Self::AlterColumn(name, action) => write!(f, "ALTER COLUMN {} {action}", ident(name)),
            Self::KeyStatistics { column, target } => {
                write!(f, "ALTER COLUMN {column} SET STATISTICS {target}")
            }
            Self::AddConstraint(constraint) => write!(f, "ADD {constraint}"),
            Self::AlterConstraint(name, attributes) => {
                write!(f, "ALTER CONSTRAINT {}{attributes}", ident(name))
            }
            Self::InheritConstraint(name, on) => {
                write!(f, "ALTER CONSTRAINT {} {}INHERIT", ident(name), when(!on, "NO "))
            }
            Self::ValidateConstraint(name) => write!(f, "VALIDATE CONSTRAINT {}", ident(name)),
            Self::DropPrimaryKey => f.write_str("DROP PRIMARY KEY"),
            Self::Triggers(firing, which) => write!(f, "{} TRIGGER {which}", spelling(&FIRINGS, *firing)),
            Self::Rule(firing, name) => write!(f, "{} RULE {}", spelling(&FIRINGS, *firing), ident(name)),
            Self::RowSecurity(on) => {
                write!(f, "{} ROW LEVEL SECURITY", if *on { "ENABLE" } else { "DISABLE" })
            }
            Self::ForceRowSecurity(on) => write!(f, "{}FORCE ROW LEVEL SECURITY", when(!on, "NO ")),
            Self::ReplicaIdentity(identity) => write!(f, "REPLICA IDENTITY {identity}"),
            Self::Logged(on) => f.write_str(if *on { "SET LOGGED" } else { "SET UNLOGGED" }),
            Self::Parameters(change) => change.fmt(f),
            Self::Cluster(Some(index)) => write!(f, "CLUSTER ON {}", ident(index)),
            Self::Cluster(None) => f.write_str("SET WITHOUT CLUSTER"),
            Self::WithoutOids => f.write_str("SET WITHOUT OIDS"),
            Self::AccessMethod(Some(name)) => write!(f, "SET ACCESS METHOD {}", ident(name)),
            Self::AccessMethod(None) => f.write_str("SET ACCESS METHOD DEFAULT"),
            Self::Tablespace(name) => write!(f, "SET TABLESPACE {}", ident(name)),
            Self::Inherit(on, parent) => write!(f, "{}INHERIT {}", when(!on, "NO "), path(parent)),
            Self::OfType(Some(ty)) => write!(f, "OF {}", path(ty)),
            Self::OfType(None) => f.write_str("NOT OF"),
            Self::Attach(name, bound) => write!(f, "ATTACH PARTITION {}{}", path(name), clause(" ", bound)),
            Self::Detach(name, mode) => {
                let mode = mode.map(|mode| spelling(&DETACH_MODES, mode));
                write!(f, "DETACH PARTITION {}{}", path(name), clause(" ", mode))
            }
            Self::Locality(locality) => write!(f, "SET LOCALITY {locality}"),
            Self::PartitionBy(partitions) => write!(f, "PARTITION BY {partitions}"),
            Self::Sequence(options) => separated(options, " ").fmt(f),
            Self::Unsupported(action) => action.fmt(f),
        }
    }
}

impl Display for ColumnAction {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Type(ty) => write!(f, "TYPE {ty}"),
            Self::Default(Some(value)) => write!(f, "SET DEFAULT {value}"),
            Self::Default(None) => f.write_str("DROP DEFAULT"),
            Self::NotNull(on) => f.write_str(if *on { "SET NOT NULL" } else { "DROP NOT NULL" }),
            Self::Expression(value) => write!(f, "SET EXPRESSION AS ({value})"),
            Self::DropExpression { if_exists } => {
                write!(f, "DROP EXPRESSION{}", when(*if_exists, " IF EXISTS"))
            }
            Self::AddIdentity(identity) => write!(f, "ADD {identity}"),
            Self::SetIdentity { always, options } => {
                let kind = always.iter().map(|always| format!("SET {}", spelling(&IDENTITY_KINDS, *always)));
                let options = options.iter().map(|option| match option {
                    SequenceOption::Restart(_) => option.to_string(),
                    _ => format!("SET {option}"),
                });
                separated(kind.chain(options), " ").fmt(f)
            }
            Self::DropIdentity { if_exists } => write!(f, "DROP IDENTITY{}", when(*if_exists, " IF EXISTS")),
            Self::Statistics(target) => write!(f, "SET STATISTICS {target}"),
            Self::Storage(name) => write!(f, "SET STORAGE {}", ident(name)),
            Self::Compression(name) => write!(f, "SET COMPRESSION {}", ident(name)),
            Self::Parameters(change) => change.fmt(f),
            Self::Unsupported(action) => action.fmt(f),
        }
    }
}

impl Display for NewType {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}{}", self.ty, clause(" COLLATE ", &self.collation), clause(" USING ", &self.using))
    }
}

impl Display for WhichTriggers {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(&ident(name)),
            Self::User => f.write_str("USER"),
            Self::All => f.write_str("ALL"),
        }
    }
}

impl Display for ReplicaIdentity {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Default => f.write_str("DEFAULT"),
            Self::Nothing => f.write_str("NOTHING"),
            Self::Full => f.write_str("FULL"),
            Self::Index(name) => write!(f, "USING INDEX {}", ident(name)),
        }
    }
}
