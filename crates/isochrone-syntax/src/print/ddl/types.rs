//! Statements on types and domains as SQL.

use std::fmt::{self, Display, Formatter};

use super::clauses::{path, spaced};
use crate::ast::{
    AttributeChange, CreateDomain, DefinitionValue, DomainChange, LabelChange, LabelPosition, TypeChange,
    TypeDefinition, TypedColumn,
};
use crate::print::{clause, commas, when};
use crate::{quote_ident, quote_literal};

impl Display for TypeDefinition {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Enum(labels) => {
                write!(f, "ENUM ({})", commas(labels.iter().map(|label| quote_literal(label))))
            }
            Self::Composite(attributes) => write!(f, "({})", commas(attributes)),
            Self::Range(items) => {
                let items = items.iter().map(|(name, value)| format!("{} = {value}", quote_ident(name)));
                write!(f, "RANGE ({})", commas(items))
            }
        }
    }
}

impl Display for DefinitionValue {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Type(ty) => ty.fmt(f),
            Self::Text(text) => f.write_str(&quote_literal(text)),
        }
    }
}

impl Display for TypeChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Label(change) => change.fmt(f),
            Self::Attributes(changes) => commas(changes).fmt(f),
        }
    }
}

impl Display for LabelChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Add { if_not_exists, label, position } => {
                write!(f, "ADD VALUE {}{}", when(*if_not_exists, "IF NOT EXISTS "), quote_literal(label))?;
                match position {
                    Some(LabelPosition::Before(other)) => write!(f, " BEFORE {}", quote_literal(other)),
                    Some(LabelPosition::After(other)) => write!(f, " AFTER {}", quote_literal(other)),
                    None => Ok(()),
                }
            }
            Self::Rename(old, new) => {
                write!(f, "RENAME VALUE {} TO {}", quote_literal(old), quote_literal(new))
            }
        }
    }
}

impl Display for AttributeChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Add(attribute) => write!(f, "ADD ATTRIBUTE {attribute}"),
            Self::Drop { if_exists, name } => {
                write!(f, "DROP ATTRIBUTE {}{}", when(*if_exists, "IF EXISTS "), quote_ident(name))
            }
            Self::Rename(old, new) => {
                write!(f, "RENAME ATTRIBUTE {} TO {}", quote_ident(old), quote_ident(new))
            }
            Self::Retype(TypedColumn { name, ty, collation }) => {
                write!(f, "ALTER ATTRIBUTE {name} TYPE {ty}{}", clause(" COLLATE ", collation))
            }
        }
    }
}

impl Display for CreateDomain {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE DOMAIN {} AS {}", path(&self.name), self.base)?;
        write!(f, "{}{}", clause(" COLLATE ", &self.collation), spaced(&self.constraints))
    }
}

impl Display for DomainChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Default(Some(value)) => write!(f, "SET DEFAULT {value}"),
            Self::Default(None) => f.write_str("DROP DEFAULT"),
            Self::NotNull(on) => f.write_str(if *on { "SET NOT NULL" } else { "DROP NOT NULL" }),
            Self::AddNotNull(Some(name)) => write!(f, "ADD CONSTRAINT {} NOT NULL", quote_ident(name)),
            Self::AddNotNull(None) => f.write_str("ADD NOT NULL"),
            Self::AddConstraint(constraint) => write!(f, "ADD {constraint}"),
            Self::DropConstraint { if_exists, name } => {
                write!(f, "DROP CONSTRAINT {}{}", when(*if_exists, "IF EXISTS "), quote_ident(name))
            }
            Self::RenameConstraint(old, new) => {
                write!(f, "RENAME CONSTRAINT {} TO {}", quote_ident(old), quote_ident(new))
            }
            Self::ValidateConstraint(name) => write!(f, "VALIDATE CONSTRAINT {}", quote_ident(name)),
        }
    }
}
