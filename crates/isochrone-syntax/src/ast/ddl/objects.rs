//! What objects of all kinds have in common; and databases, extensions and publications.

use crate::ast::{Expr, Relation, Role, RoutineName, SettingChange, TypeName};
use crate::name::Name;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectKind {
    Table,
    View,
    MaterializedView,
    Index,
    Sequence,
    /// A relation of the schema [`TOPICS`].
    Topic,
    ConsumerGroup,
    TransactionalId,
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
    Aggregate,
    Operator,
    Cast,
    Statistics,
    Collation,
    TextSearchDictionary,
    TextSearchConfiguration,
    /// Its name is its oid.
    LargeObject,
}

/// The schema of all topics.
pub const TOPICS: &str = "topics";

impl ObjectKind {
    /// The small named objects, which the catalog keeps in one kind of descriptor.
    pub const DEFINED: [ObjectKind; 6] = [
        Self::Operator,
        Self::Cast,
        Self::Statistics,
        Self::Collation,
        Self::TextSearchDictionary,
        Self::TextSearchConfiguration,
    ];

    pub fn is_defined(self) -> bool {
        Self::DEFINED.contains(&self)
    }

    /// What statements and messages call it, in lower case.
    pub fn word(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::View => "view",
            Self::MaterializedView => "materialized view",
            Self::Index => "index",
            Self::Sequence => "sequence",
            Self::Topic => "topic",
            Self::ConsumerGroup => "consumer group",
            Self::TransactionalId => "transactional id",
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
            Self::Aggregate => "aggregate",
            Self::Operator => "operator",
            Self::Cast => "cast",
            Self::Statistics => "statistics",
            Self::Collation => "collation",
            Self::TextSearchDictionary => "text search dictionary",
            Self::TextSearchConfiguration => "text search configuration",
            Self::LargeObject => "large object",
        }
    }

    pub fn is_relation(self) -> bool {
        matches!(
            self,
            Self::Table | Self::View | Self::MaterializedView | Self::Index | Self::Sequence | Self::Topic
        )
    }

    pub fn is_routine(self) -> bool {
        matches!(self, Self::Function | Self::Procedure | Self::Routine | Self::Aggregate)
    }
}

/// An object as a statement names it.
#[derive(Clone, PartialEq, Debug)]
pub enum ObjectRef {
    Named(ObjectKind, Name),
    /// A column, a constraint, a trigger or a policy, after the table or type that has it.
    Part(ObjectKind, Name, String),
    Routine(ObjectKind, RoutineName),
    /// An operator with the types of its operands, or a cast, whose name is empty, with its source and target.
    Typed(ObjectKind, Name, Box<[Option<TypeName>; 2]>),
}

impl ObjectRef {
    pub fn kind(&self) -> ObjectKind {
        let (Self::Named(kind, _) | Self::Part(kind, ..) | Self::Routine(kind, _) | Self::Typed(kind, ..)) =
            self;
        *kind
    }

    /// Its name, or that of the object which it is a part of.
    pub fn name(&self) -> &Name {
        match self {
            Self::Named(_, name) | Self::Part(_, name, _) | Self::Typed(_, name, _) => name,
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
    Regions(RegionChange),
    Drop { if_exists: bool, force: bool },
}

/// A change of the regions of a database. SURVIVE is a [`crate::ast::PlacementStatement`].
#[derive(Clone, PartialEq, Debug)]
pub enum RegionChange {
    Primary(String),
    Add { if_not_exists: bool, region: String },
    Drop { if_exists: bool, region: String },
    Placement { is_restricted: bool },
}

#[derive(Clone, PartialEq, Debug)]
pub struct DatabaseOption {
    /// CONNECTION LIMIT is `connection_limit`, PRIMARY REGION is `primary_region`, and each of REGIONS is a
    /// `region`.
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
