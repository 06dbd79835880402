//! Names and small clauses of DDL as SQL.

use std::fmt::{self, Display, Formatter, from_fn};

use crate::ast::{ObjectName, Parameter, ParameterChange, SequenceOption};
use crate::name::Name;
use crate::print::{clause, commas, enclosed, separated, when};
use crate::{IDENTIFIER_BYTES_MAX, quote_ident, quote_literal};

/// A name that may have a schema, with the quotes that it needs.
pub fn path(name: &Name) -> ObjectName {
    name.clone().into()
}

/// The name of a topic may be empty, or longer than an identifier. It is written as a string then.
pub fn topic(name: &Name) -> String {
    let is_identifier = (1..=IDENTIFIER_BYTES_MAX).contains(&name.name.len());
    if is_identifier { path(name).to_string() } else { quote_literal(&name.name) }
}

pub fn idents(names: &[String]) -> impl Iterator<Item = String> + Clone {
    names.iter().map(|name| quote_ident(name))
}

/// ` (a, b)`, or nothing.
pub fn columns(names: &[String]) -> impl Display {
    enclosed(" (", idents(names), ")")
}

/// A name after some words, or nothing.
pub fn named(before: &str, name: &Option<String>) -> impl Display {
    clause(before, idents(name.as_slice()))
}

/// Each item after a blank.
pub fn spaced(items: &[impl Display]) -> impl Display {
    from_fn(move |f| items.iter().try_for_each(|item| write!(f, " {item}")))
}

/// ` WITH (a = 1)`, or nothing.
pub fn with(parameters: &[Parameter]) -> impl Display {
    enclosed(" WITH (", parameters, ")")
}

impl Display for Parameter {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}{}", enclosed("", idents(self.namespace.as_slice()), "."), quote_ident(&self.name))?;
        clause(" = ", self.value.as_deref().map(quote_literal)).fmt(f)
    }
}

impl Display for ParameterChange {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} ({})", if self.reset { "RESET" } else { "SET" }, commas(&self.parameters))
    }
}

impl Display for SequenceOption {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        match self {
            Self::Type(ty) => write!(f, "AS {ty}"),
            Self::Increment(n) => write!(f, "INCREMENT BY {n}"),
            Self::Min(n) => write!(f, "{}MINVALUE{}", when(n.is_none(), "NO "), clause(" ", n)),
            Self::Max(n) => write!(f, "{}MAXVALUE{}", when(n.is_none(), "NO "), clause(" ", n)),
            Self::Start(n) => write!(f, "START WITH {n}"),
            Self::Restart(n) => write!(f, "RESTART{}", clause(" WITH ", n)),
            Self::Cache(n) => write!(f, "CACHE {n}"),
            Self::Cycle(on) => write!(f, "{}CYCLE", when(!on, "NO ")),
            Self::OwnedBy(parts) => write!(f, "OWNED BY {}", separated(idents(parts), ".")),
            Self::Name(name) => write!(f, "SEQUENCE NAME {}", path(name)),
            Self::Logged(on) => f.write_str(if *on { "LOGGED" } else { "UNLOGGED" }),
        }
    }
}
