//! Names of columns, objects and types.

use std::ops::Deref;

use isochrone_types::IntervalFields;

use crate::Span;
use crate::name::Name;

/// The schema of all that is built in.
pub const PG_CATALOG: &str = "pg_catalog";

/// An identifier, folded unless it was quoted.
#[derive(Clone, PartialEq, Debug)]
pub struct Ident {
    pub value: String,
    pub span: Span,
}

impl Ident {
    pub fn new(value: impl Into<String>) -> Ident {
        Ident::at(value, Span::default())
    }

    pub fn at(value: impl Into<String>, span: Span) -> Ident {
        Ident { value: value.into(), span }
    }
}

impl Deref for Ident {
    type Target = str;

    fn deref(&self) -> &str {
        &self.value
    }
}

/// The name of a relation, a type, a routine or another object of a schema.
#[derive(Clone, PartialEq, Debug)]
pub struct ObjectName {
    pub parts: Name,
    pub meaning: Meaning,
    pub span: Span,
}

/// What is known of a name before it is looked up. Only the trees of stored definitions know something.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Meaning {
    Unknown,
    /// It is the object of this oid.
    Object(u32),
    /// It is nothing that a user has made.
    BuiltIn,
}

impl ObjectName {
    pub fn at(parts: Name, span: Span) -> ObjectName {
        ObjectName { parts, meaning: Meaning::Unknown, span }
    }
}

impl From<Name> for ObjectName {
    fn from(parts: Name) -> ObjectName {
        ObjectName::at(parts, Span::default())
    }
}

impl Deref for ObjectName {
    type Target = Name;

    fn deref(&self) -> &Name {
        &self.parts
    }
}

/// A type. Those that SQL spells with keywords have their names in `pg_catalog`, and their implied
/// modifiers: `char` is `pg_catalog.bpchar(1)`, and `float(10)` is `pg_catalog.float4`.
#[derive(Clone, PartialEq, Debug)]
pub struct TypeName {
    pub name: ObjectName,
    /// Numbers with their signs, the values of strings, and words.
    pub modifiers: Vec<String>,
    /// The fields of an interval. Its precision is the modifier.
    pub fields: Option<IntervalFields>,
    /// The number of dimensions and their sizes mean nothing, as in PostgreSQL.
    pub is_array: bool,
}

impl TypeName {
    pub fn new(name: ObjectName) -> TypeName {
        TypeName { name, modifiers: Vec::new(), fields: None, is_array: false }
    }

    /// A type of `pg_catalog`.
    pub fn built_in(name: &str) -> TypeName {
        TypeName::new(Name::qualified(PG_CATALOG, name).into())
    }
}
