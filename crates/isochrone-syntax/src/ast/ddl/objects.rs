//! What objects of all kinds have in common; and databases, extensions and publications.

use crate::ast::{Expr, Relation, Role, RoutineName, SettingChange};
use crate::name::Name;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectKind {
    Table,
    View,
    MaterializedView,
    Index,
    Sequence,
    Type,
    Domain,
    Function,
    Procedure,
    Routine,
    Schema,
    Database,
    Extension,
    Publication,
    Column,
    Constraint,
    DomainConstraint,
    Trigger,
    Policy,
}

impl ObjectKind {
    /// What statements and messages call it, in lower case.
    pub fn word(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::View => "view",
            Self::MaterializedView => "materialized view",
            Self::Index => "index",
            Self::Sequence => "sequence",
            Self::Type => "type",
            Self::Domain => "domain",
            Self::Function => "function",
            Self::Procedure => "procedure",
            Self::Routine => "routine",
            Self::Schema => "schema",
            Self::Database => "database",
            Self::Extension => "extension",
            Self::Publication => "publication",
            Self::Column => "column",
            Self::Constraint | Self::DomainConstraint => "constraint",
            Self::Trigger => "trigger",
            Self::Policy => "policy",
        }
    }

    pub fn is_relation(self) -> bool {
        matches!(self, Self::Table | Self::View | Self::MaterializedView | Self::Index | Self::Sequence)
    }

    pub fn is_routine(self) -> bool {
        matches!(self, Self::Function | Self::Procedure | Self::Routine)
    }
}

/// An object as a statement names it.
#[derive(Clone, PartialEq, Debug)]
pub enum ObjectRef {
    Named(ObjectKind, Name),
    /// A column, a constraint, a trigger or a policy, after the table or type that has it.
    Part(ObjectKind, Name, String),
    Routine(ObjectKind, RoutineName),
}

impl ObjectRef {
    pub fn kind(&self) -> ObjectKind {
        let (Self::Named(kind, _) | Self::Part(kind, ..) | Self::Routine(kind, _)) = self;
        *kind
    }

    /// Its name, or that of the object which it is a part of.
    pub fn name(&self) -> &Name {
        match self {
            Self::Named(_, name) | Self::Part(_, name, _) => name,
            Self::Routine(_, routine) => &routine.name,
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum ObjectChange {
    Rename(String),
    SetSchema(String),
    Owner(Role),
    /// DEPENDS ON EXTENSION, or with false NO DEPENDS ON EXTENSION.
    Depends(bool, String),
}

#[derive(Clone, PartialEq, Debug)]
pub struct DropObjects {
    pub kind: ObjectKind,
    pub concurrently: bool,
    pub if_exists: bool,
    pub objects: Vec<ObjectRef>,
    pub cascade: bool,
}

/// `[namespace.]name [= value]` in WITH, SET or RESET.
#[derive(Clone, PartialEq, Debug)]
pub struct Parameter {
    pub namespace: Option<String>,
    pub name: String,
    pub value: Option<String>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateExtension {
    pub if_not_exists: bool,
    pub name: String,
    pub schema: Option<String>,
    pub version: Option<String>,
    pub cascade: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub enum DatabaseAction {
    Create(Vec<DatabaseOption>),
    Options(Vec<DatabaseOption>),
    Setting(SettingChange),
    RefreshCollation,
    Drop { if_exists: bool, force: bool },
}

#[derive(Clone, PartialEq, Debug)]
pub struct DatabaseOption {
    /// CONNECTION LIMIT is `connection_limit`.
    pub name: String,
    /// `None` stands for DEFAULT.
    pub value: Option<String>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum PublicationAction {
    Create { all_tables: bool, members: Vec<PublicationMember>, parameters: Vec<Parameter> },
    Add(Vec<PublicationMember>),
    Set(Vec<PublicationMember>),
    Drop(Vec<PublicationMember>),
    Parameters(Vec<Parameter>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum PublicationMember {
    /// With its column list and its row filter.
    Table(Relation, Vec<String>, Option<Expr>),
    /// TABLES IN SCHEMA. `None` stands for CURRENT_SCHEMA.
    Schema(Option<String>),
}
