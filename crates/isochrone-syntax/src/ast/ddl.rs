//! The statements that change the catalog. Their plain names are strings, folded unless they were quoted.

mod access;
mod definitions;
mod objects;
mod relations;
mod routines;
mod types;

pub use self::access::*;
pub use self::definitions::*;
pub use self::objects::*;
pub use self::relations::*;
pub use self::routines::*;
pub use self::types::*;
use crate::name::Name;

#[derive(Clone, PartialEq, Debug)]
pub enum Ddl {
    CreateTable(Box<CreateTable>),
    CreateTableAs(Box<CreateTableAs>),
    CreateIndex(Box<CreateIndex>),
    CreateSequence(NewRelation, Vec<SequenceOption>),
    CreateView(Box<CreateView>),
    CreateTopic(Box<CreateTopic>),
    AlterRelation(AlterRelation),
    Refresh(Refresh),
    Truncate(Truncate),
    Reindex(Reindex),
    CreateSchema(CreateSchema),
    CreateExtension(CreateExtension),
    Database(String, DatabaseAction),
    Publication(String, PublicationAction),
    CreateType(Name, TypeDefinition),
    AlterType(Name, TypeChange),
    CreateDomain(Box<CreateDomain>),
    AlterDomain(Name, DomainChange),
    CreateRoutine(Box<CreateRoutine>),
    AlterRoutine(ObjectKind, RoutineName, Vec<RoutineOption>),
    CreateAggregate(Box<CreateAggregate>),
    CreateCast(Box<CreateCast>),
    CreateStatistics(Box<CreateStatistics>),
    /// ALTER STATISTICS .. SET STATISTICS.
    StatisticsTarget {
        name: Name,
        if_exists: bool,
        target: i32,
    },
    Define(Define),
    /// ALTER EXTENSION .. UPDATE, with the version after TO.
    UpdateExtension(String, Option<String>),
    /// CLUSTER of a table, with the index after USING.
    Cluster(Name, Option<String>),
    /// ALTER COLLATION .. REFRESH VERSION.
    RefreshCollation(Name),
    /// Changes attributes of an operator or a text search dictionary.
    Redefine(ObjectRef, Vec<DefinedAttribute>),
    AlterMapping(Box<AlterMapping>),
    CreateTrigger(Box<CreateTrigger>),
    Policy(Box<PolicyDefinition>),
    Access(Access),
    /// Of anything but a relation.
    AlterObject(ObjectRef, ObjectChange),
    Drop(DropObjects),
    Comment(ObjectRef, Option<String>),
}

impl Ddl {
    /// Its command tag.
    pub fn tag(&self) -> String {
        let (verb, kind) = match self {
            Ddl::CreateTable(_) => ("CREATE", ObjectKind::Table),
            Ddl::CreateTableAs(_) => return "CREATE TABLE AS".to_owned(),
            Ddl::CreateIndex(_) => ("CREATE", ObjectKind::Index),
            Ddl::CreateSequence(..) => ("CREATE", ObjectKind::Sequence),
            Ddl::CreateView(view) if view.materialized => ("CREATE", ObjectKind::MaterializedView),
            Ddl::CreateView(_) => ("CREATE", ObjectKind::View),
            Ddl::CreateTopic(_) => ("CREATE", ObjectKind::Topic),
            Ddl::AlterRelation(alter) => ("ALTER", alter.kind),
            Ddl::Refresh(_) => ("REFRESH", ObjectKind::MaterializedView),
            Ddl::Truncate(_) => ("TRUNCATE", ObjectKind::Table),
            Ddl::Reindex(_) => return "REINDEX".to_owned(),
            Ddl::CreateSchema(_) => ("CREATE", ObjectKind::Schema),
            Ddl::CreateExtension(_) => ("CREATE", ObjectKind::Extension),
            Ddl::Database(_, DatabaseAction::Create(_)) => ("CREATE", ObjectKind::Database),
            Ddl::Database(_, DatabaseAction::Drop { .. }) => ("DROP", ObjectKind::Database),
            Ddl::Database(..) => ("ALTER", ObjectKind::Database),
            Ddl::Publication(_, PublicationAction::Create { .. }) => ("CREATE", ObjectKind::Publication),
            Ddl::Publication(..) => ("ALTER", ObjectKind::Publication),
            Ddl::CreateType(..) => ("CREATE", ObjectKind::Type),
            Ddl::AlterType(..) => ("ALTER", ObjectKind::Type),
            Ddl::CreateDomain(_) => ("CREATE", ObjectKind::Domain),
            Ddl::AlterDomain(..) => ("ALTER", ObjectKind::Domain),
            Ddl::CreateRoutine(routine) => ("CREATE", routine.kind),
            Ddl::AlterRoutine(kind, ..) => ("ALTER", *kind),
            Ddl::CreateAggregate(_) => ("CREATE", ObjectKind::Aggregate),
            Ddl::CreateCast(_) => ("CREATE", ObjectKind::Cast),
            Ddl::CreateStatistics(_) => ("CREATE", ObjectKind::Statistics),
            Ddl::StatisticsTarget { .. } => ("ALTER", ObjectKind::Statistics),
            Ddl::UpdateExtension(..) => ("ALTER", ObjectKind::Extension),
            Ddl::Cluster(..) => return "CLUSTER".to_owned(),
            Ddl::RefreshCollation(_) => ("ALTER", ObjectKind::Collation),
            Ddl::Define(define) => ("CREATE", define.kind),
            Ddl::AlterMapping(_) => ("ALTER", ObjectKind::TextSearchConfiguration),
            Ddl::Redefine(object, _) => ("ALTER", object.kind()),
            Ddl::CreateTrigger(_) => ("CREATE", ObjectKind::Trigger),
            Ddl::Policy(policy) => (if policy.is_new { "CREATE" } else { "ALTER" }, ObjectKind::Policy),
            Ddl::Access(access) => return access.tag().to_owned(),
            Ddl::AlterObject(object, _) => ("ALTER", object.kind()),
            Ddl::Drop(drop) => ("DROP", drop.kind),
            Ddl::Comment(..) => return "COMMENT".to_owned(),
        };
        format!("{verb} {}", kind.word().to_ascii_uppercase())
    }
}

/// CREATE SCHEMA. Without a name, the schema is named after its owner.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateSchema {
    pub if_not_exists: bool,
    pub name: Option<String>,
    pub owner: Option<Role>,
    pub elements: Vec<Ddl>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateTopic {
    pub if_not_exists: bool,
    pub name: Name,
    /// FOR TABLE.
    pub source: Option<Name>,
    pub settings: Vec<Parameter>,
}
