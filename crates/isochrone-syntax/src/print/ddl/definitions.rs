//! Objects that a list of attributes defines, casts and statistics objects as SQL.

use std::fmt::{self, Display, Formatter, from_fn};

use super::clauses::{columns, idents, path};
use crate::ast::{
    AlterMapping, AttributeValue, CastMethod, CastUse, CreateAggregate, CreateCast, CreateStatistics, Define,
    DefinedAttribute, MappingChange, ObjectKind,
};
use crate::name::Name;
use crate::print::{clause, commas, when};
use crate::{quote_ident, quote_literal};

/// The name of an operator outside of an expression.
pub fn symbol(name: &Name) -> impl Display {
    from_fn(move |f| {
        name.database.iter().chain(&name.schema).try_for_each(|part| write!(f, "{}.", quote_ident(part)))?;
        f.write_str(&name.name)
    })
}

impl Display for Define {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE {} {}", self.kind, when(self.if_not_exists, "IF NOT EXISTS "))?;
        match self.kind {
            ObjectKind::Operator => symbol(&self.name).fmt(f)?,
            _ => path(&self.name).fmt(f)?,
        }
        write!(f, " ({})", commas(&self.attributes))
    }
}

impl Display for DefinedAttribute {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", quote_ident(&self.name), clause(" = ", &self.value))
    }
}

impl Display for AttributeValue {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Name(ty) => ty.fmt(f),
            Self::SetOf(ty) => write!(f, "SETOF {ty}"),
            Self::Operator(op) => op.fmt(f),
            Self::Number(text) | Self::Word(text) => f.write_str(text),
            Self::String(text) => f.write_str(&quote_literal(text)),
        }
    }
}

impl Display for CreateAggregate {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE {}AGGREGATE {}", when(self.replace, "OR REPLACE "), path(&self.name))?;
        if let Some(all) = &self.parameters {
            let (direct, ordered) = all.split_at(self.direct.unwrap_or(all.len()));
            write!(f, "({}{}{})", when(all.is_empty(), "*"), commas(direct), clause(" ORDER BY ", ordered))?;
        }
        write!(f, " ({})", commas(&self.attributes))
    }
}

impl Display for CreateCast {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE CAST ({} AS {}) ", self.source, self.target)?;
        match &self.method {
            CastMethod::Function(function) => write!(f, "WITH FUNCTION {function}")?,
            CastMethod::InOut => f.write_str("WITH INOUT")?,
            CastMethod::Binary => f.write_str("WITHOUT FUNCTION")?,
        }
        f.write_str(match self.context {
            CastUse::Explicit => "",
            CastUse::Assignment => " AS ASSIGNMENT",
            CastUse::Implicit => " AS IMPLICIT",
        })
    }
}

impl Display for CreateStatistics {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "CREATE STATISTICS{}", when(self.if_not_exists, " IF NOT EXISTS"))?;
        clause(" ", self.name.iter().map(path)).fmt(f)?;
        let keys = commas(self.keys.iter().map(|key| format!("({key})")));
        write!(f, "{} ON {keys} FROM {}", columns(&self.kinds), path(&self.table))
    }
}

impl Display for AlterMapping {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "ALTER TEXT SEARCH CONFIGURATION {} ", path(&self.configuration))?;
        let types =
            format!("{}{}", when(!self.token_types.is_empty(), " FOR "), commas(idents(&self.token_types)));
        match &self.change {
            MappingChange::Add(all) => write!(f, "ADD MAPPING{types} WITH {}", commas(all.iter().map(path))),
            MappingChange::Set(all) => {
                write!(f, "ALTER MAPPING{types} WITH {}", commas(all.iter().map(path)))
            }
            MappingChange::Replace { old, new } => {
                write!(f, "ALTER MAPPING{types} REPLACE {} WITH {}", path(old), path(new))
            }
            MappingChange::Drop { if_exists } => {
                write!(f, "DROP MAPPING{}{types}", when(*if_exists, " IF EXISTS"))
            }
        }
    }
}
