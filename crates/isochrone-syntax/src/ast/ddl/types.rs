//! Statements on types and domains.

use crate::ast::{Constraint, Expr, ObjectName, TypeName, TypedColumn};
use crate::name::Name;

#[derive(Clone, PartialEq, Debug)]
pub enum TypeDefinition {
    Enum(Vec<String>),
    Composite(Vec<TypedColumn>),
    Range(Vec<(String, DefinitionValue)>),
}

/// The value in `name = value`. The name of a function or a collation reads as that of a type.
#[derive(Clone, PartialEq, Debug)]
pub enum DefinitionValue {
    Type(TypeName),
    Text(String),
}

#[derive(Clone, PartialEq, Debug)]
pub enum TypeChange {
    Label(LabelChange),
    /// CASCADE is not kept, as it concerns only typed tables.
    Attributes(Vec<AttributeChange>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum LabelChange {
    Add { if_not_exists: bool, label: String, position: Option<LabelPosition> },
    Rename(String, String),
}

#[derive(Clone, PartialEq, Debug)]
pub enum LabelPosition {
    Before(String),
    After(String),
}

#[derive(Clone, PartialEq, Debug)]
pub enum AttributeChange {
    Add(TypedColumn),
    Drop { if_exists: bool, name: String },
    Rename(String, String),
    Retype(TypedColumn),
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateDomain {
    pub name: Name,
    pub base: TypeName,
    pub collation: Option<ObjectName>,
    pub constraints: Vec<Constraint>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum DomainChange {
    Default(Option<Expr>),
    NotNull(bool),
    /// NOT NULL as a constraint, which may have a name.
    AddNotNull(Option<String>),
    AddConstraint(Box<Constraint>),
    /// CASCADE is not kept, as nothing depends on such a constraint.
    DropConstraint {
        if_exists: bool,
        name: String,
    },
    RenameConstraint(String, String),
    ValidateConstraint(String),
}
