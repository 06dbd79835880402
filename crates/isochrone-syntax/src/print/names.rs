//! Names and types as SQL.

use std::fmt::{self, Display, Formatter};

use super::{clause, enclosed, when};
use crate::ast::{Ident, ObjectName, PG_CATALOG, TypeName, TypedColumn};
use crate::spellings::{INTERVAL_FIELDS, spelling};
use crate::{quote_ident, quote_literal, quoted};

impl Display for Ident {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        f.write_str(&quote_ident(self))
    }
}

impl Display for ObjectName {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        for part in self.database.iter().chain(&self.schema) {
            write!(f, "{}.", quote_ident(part))?;
        }
        if self.name.len() > crate::IDENTIFIER_BYTES_MAX && self.schema.as_deref() == Some(crate::ast::TOPICS)
        {
            return f.write_str(&quote_literal(&self.name));
        }
        // These words are not reserved, but mean something else before a bracket or after a verb.
        let is_ambiguous = matches!(&*self.name, "operator" | "rollup" | "cube" | "if");
        f.write_str(&if is_ambiguous { quoted(&self.name) } else { quote_ident(&self.name) })
    }
}

fn is_length(modifier: &str) -> bool {
    modifier.parse::<u64>().is_ok_and(|n| n.to_string() == modifier)
}

/// The words before and after the modifiers, if SQL spells the type with keywords.
fn keywords(ty: &TypeName) -> Option<(&'static str, &'static str)> {
    let is_built_in = ty.name.database.is_none() && ty.name.schema.as_deref() == Some(PG_CATALOG);
    Some(match (&*ty.name.name, ty.modifiers.len()) {
        _ if !is_built_in => return None,
        ("numeric", _) => ("numeric", ""),
        _ if !ty.modifiers.iter().all(|modifier| is_length(modifier)) => return None,
        ("int2", 0) => ("smallint", ""),
        ("int4", 0) => ("integer", ""),
        ("int8", 0) => ("bigint", ""),
        ("float4", 0) => ("real", ""),
        ("float8", 0) => ("double precision", ""),
        ("bool", 0) => ("boolean", ""),
        ("bpchar", 1) => ("character", ""),
        ("varchar", 0 | 1) => ("character varying", ""),
        ("bit", 1) => ("bit", ""),
        ("varbit", 0 | 1) => ("bit varying", ""),
        ("time", 0 | 1) => ("time", " without time zone"),
        ("timetz", 0 | 1) => ("time", " with time zone"),
        ("timestamp", 0 | 1) => ("timestamp", " without time zone"),
        ("timestamptz", 0 | 1) => ("timestamp", " with time zone"),
        ("interval", 0 | 1) => ("interval", ""),
        _ => return None,
    })
}

impl Display for TypeName {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        let modifier = |text: &String| {
            if is_length(text.strip_prefix('-').unwrap_or(text)) { text.clone() } else { quote_literal(text) }
        };
        let modifiers = Vec::from_iter(self.modifiers.iter().map(modifier)).join(",");
        let modifiers = enclosed("(", Some(&modifiers).filter(|all| !all.is_empty()), ")");
        let fields = clause(" ", self.fields.map(|fields| spelling(&INTERVAL_FIELDS, fields)));
        match keywords(self) {
            Some((before, after)) => write!(f, "{before}{fields}{modifiers}{after}")?,
            None => write!(f, "{}{modifiers}", self.name)?,
        }
        f.write_str(when(self.is_array, "[]"))
    }
}

impl Display for TypedColumn {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{} {}{}", self.name, self.ty, clause(" COLLATE ", &self.collation))
    }
}
