//! Statements on tables, indexes, sequences and views.

use crate::ast::{
    Execute, Expr, IndexKey, ObjectChange, ObjectKind, ObjectName, Operator, Parameter, Persistence, Query,
    Relation, TypeName, Unsupported, UtilityOption,
};
use crate::name::Name;

#[derive(Clone, PartialEq, Debug)]
pub struct NewRelation {
    pub persistence: Persistence,
    pub if_not_exists: bool,
    pub name: Name,
}

/// The clauses that say how a table or a materialized view is stored.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct TableStorage {
    pub method: Option<String>,
    pub parameters: Vec<Parameter>,
    pub on_commit: Option<OnCommit>,
    pub tablespace: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnCommit {
    PreserveRows,
    DeleteRows,
    Drop,
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateTable {
    pub relation: NewRelation,
    pub of_type: Option<Name>,
    pub partition_of: Option<(Name, PartitionBound)>,
    pub elements: Vec<TableElement>,
    pub inherits: Vec<Name>,
    pub partition_by: Option<PartitionBy>,
    pub storage: TableStorage,
    pub locality: Option<Locality>,
}

/// Where the rows of a table live, among the regions of its database.
#[derive(Clone, PartialEq, Debug)]
pub enum Locality {
    Global,
    /// REGIONAL BY TABLE. `None` stands for the primary region.
    InRegion(Option<String>),
    /// REGIONAL BY ROW, with the column that AS names.
    ByRow(Option<String>),
}

#[derive(Clone, PartialEq, Debug)]
pub enum TableElement {
    Column(Box<ColumnDefinition>),
    Constraint(Box<Constraint>),
    /// With each option, and whether it is included.
    Like(Name, Vec<(LikeOption, bool)>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LikeOption {
    All,
    Comments,
    Compression,
    Constraints,
    Defaults,
    Generated,
    Identity,
    Indexes,
    Statistics,
    Storage,
}

#[derive(Clone, PartialEq, Debug)]
pub struct ColumnDefinition {
    pub name: String,
    /// The columns of a partition or a typed table have none.
    pub ty: Option<TypeName>,
    pub storage: Option<String>,
    pub compression: Option<String>,
    /// The OPTIONS of a foreign table's column.
    pub options: Option<Unsupported>,
    pub collation: Option<ObjectName>,
    pub constraints: Vec<Constraint>,
}

/// A constraint of a table, a column or a domain. That of a column lists no columns of its own.
#[derive(Clone, PartialEq, Debug)]
pub struct Constraint {
    pub name: Option<String>,
    pub kind: ConstraintKind,
    pub attributes: ConstraintAttributes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ConstraintAttributes {
    pub deferrable: Option<bool>,
    pub deferred: Option<bool>,
    pub not_valid: bool,
    pub no_inherit: bool,
    pub enforced: Option<bool>,
}

impl ConstraintAttributes {
    pub fn is_deferred(self) -> bool {
        self.deferred == Some(true)
    }

    /// INITIALLY DEFERRED implies DEFERRABLE.
    pub fn is_deferrable(self) -> bool {
        self.deferrable.unwrap_or(self.is_deferred())
    }

    pub fn is_enforced(self) -> bool {
        self.enforced != Some(false)
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum ConstraintKind {
    Null,
    NotNull,
    /// NOT NULL as a constraint of the table.
    NotNullColumn(String),
    Default(Expr),
    Generated {
        value: Expr,
        is_virtual: bool,
    },
    Identity(Identity),
    Check(Expr),
    /// PRIMARY KEY or UNIQUE.
    Key {
        primary: bool,
        nulls_equal: bool,
        columns: Vec<String>,
        /// It follows the last column.
        without_overlaps: bool,
        index: IndexStorage,
    },
    UsingIndex {
        primary: bool,
        index: String,
    },
    Exclude {
        method: Option<String>,
        keys: Vec<(IndexKey, Operator)>,
        index: IndexStorage,
        predicate: Option<Expr>,
    },
    ForeignKey(ForeignKey),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Identity {
    pub always: bool,
    pub options: Vec<SequenceOption>,
}

/// The clauses of a constraint about its index.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct IndexStorage {
    pub include: Vec<String>,
    pub parameters: Vec<Parameter>,
    pub tablespace: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ForeignKey {
    pub columns: Vec<String>,
    pub parent: Name,
    pub parent_columns: Vec<String>,
    /// Whether PERIOD stands before the last column, of the child and of the parent.
    pub period: [bool; 2],
    pub match_full: bool,
    pub on_update: Option<ReferentialAction>,
    pub on_delete: Option<ReferentialAction>,
    /// The columns after ON DELETE SET NULL or SET DEFAULT.
    pub delete_sets: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReferentialAction {
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

#[derive(Clone, PartialEq, Debug)]
pub enum PartitionBy {
    /// PostgreSQL's form, whose partitions are tables. Its keys have no order.
    Key {
        strategy: String,
        keys: Vec<IndexKey>,
    },
    List(ListPartitions),
}

/// CockroachDB's PARTITION BY LIST, which names ranges of an index. The default is PARTITION BY NOTHING.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ListPartitions {
    pub columns: Vec<String>,
    /// Names and values. A value has an expression for each column, or none for DEFAULT.
    pub partitions: Vec<(String, Vec<Vec<Expr>>)>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum PartitionBound {
    Default,
    List(Vec<Expr>),
    /// MINVALUE and MAXVALUE look like columns.
    Range {
        from: Vec<Expr>,
        to: Vec<Expr>,
    },
    Hash {
        modulus: u32,
        remainder: u32,
    },
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateTableAs {
    pub relation: NewRelation,
    pub columns: Vec<String>,
    pub storage: TableStorage,
    pub source: TableSource,
    pub no_data: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub enum TableSource {
    Query(Box<Query>),
    Execute(Execute),
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateIndex {
    pub unique: bool,
    pub concurrently: bool,
    pub if_not_exists: bool,
    /// Only the lenient mode takes a schema here.
    pub name: Option<Name>,
    pub table: Relation,
    pub method: Option<String>,
    pub keys: Vec<IndexKey>,
    pub include: Vec<IndexKey>,
    pub nulls_equal: bool,
    pub parameters: Vec<Parameter>,
    pub tablespace: Option<String>,
    pub predicate: Option<Expr>,
}

/// Numbers are as written. `None` stands for NO MINVALUE, NO MAXVALUE, or RESTART without a value.
#[derive(Clone, PartialEq, Debug)]
pub enum SequenceOption {
    Type(Box<TypeName>),
    Increment(String),
    Min(Option<String>),
    Max(Option<String>),
    Start(String),
    Restart(Option<String>),
    Cache(String),
    Cycle(bool),
    OwnedBy(Vec<String>),
    Name(Name),
    Logged(bool),
}

#[derive(Clone, PartialEq, Debug)]
pub struct CreateView {
    pub replace: bool,
    pub recursive: bool,
    pub materialized: bool,
    pub relation: NewRelation,
    pub columns: Vec<String>,
    /// A plain view has only parameters. WITH CHECK OPTION is the parameter `check_option`.
    pub storage: TableStorage,
    pub query: Box<Query>,
    pub no_data: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Refresh {
    pub concurrently: bool,
    pub name: Name,
    pub no_data: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Truncate {
    pub if_exists: bool,
    pub tables: Vec<Relation>,
    pub restart_identity: bool,
    pub cascade: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Reindex {
    pub options: Vec<UtilityOption>,
    pub kind: ObjectKind,
    /// SYSTEM: of a database, only the system catalogs.
    pub system: bool,
    pub concurrently: bool,
    /// Empty for the current database.
    pub name: Name,
}

/// ALTER of a table, an index, a sequence or a view. They share their grammar.
#[derive(Clone, PartialEq, Debug)]
pub struct AlterRelation {
    pub kind: ObjectKind,
    pub if_exists: bool,
    pub relation: Relation,
    pub actions: Vec<RelationAction>,
    /// CONCURRENTLY, before the name of a table or behind its actions. DETACH has its own.
    pub concurrently: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub enum RelationAction {
    /// Only the lenient mode takes a schema here.
    Rename(Name),
    /// Any of these but a rename.
    Object(ObjectChange),
    RenameColumn(String, String),
    RenameConstraint(String, String),
    AddColumn {
        if_not_exists: bool,
        column: Box<ColumnDefinition>,
    },
    DropColumn {
        if_exists: bool,
        name: String,
        cascade: bool,
    },
    AlterColumn(String, Box<ColumnAction>),
    /// SET STATISTICS of an index's column, which has a number.
    KeyStatistics {
        column: u16,
        target: i32,
    },
    AddConstraint(Box<Constraint>),
    AlterConstraint(String, ConstraintAttributes),
    /// ALTER CONSTRAINT with INHERIT, or with false NO INHERIT.
    InheritConstraint(String, bool),
    ValidateConstraint(String),
    DropConstraint {
        if_exists: bool,
        name: String,
        cascade: bool,
    },
    DropPrimaryKey,
    Triggers(Firing, WhichTriggers),
    Rule(Firing, String),
    RowSecurity(bool),
    ForceRowSecurity(bool),
    ReplicaIdentity(ReplicaIdentity),
    Logged(bool),
    Parameters(ParameterChange),
    /// CLUSTER ON, or SET WITHOUT CLUSTER.
    Cluster(Option<String>),
    WithoutOids,
    /// `None` is DEFAULT.
    AccessMethod(Option<String>),
    Tablespace(String),
    /// INHERIT, or with false NO INHERIT.
    Inherit(bool, Name),
    /// OF, or NOT OF.
    OfType(Option<Name>),
    /// The partition of an index has no bound.
    Attach(Name, Option<PartitionBound>),
    Detach(Name, Option<DetachMode>),
    PartitionBy(ListPartitions),
    Locality(Locality),
    Sequence(Vec<SequenceOption>),
    Unsupported(Unsupported),
}

/// `SET (..)` or `RESET (..)`.
#[derive(Clone, PartialEq, Debug)]
pub struct ParameterChange {
    pub reset: bool,
    pub parameters: Vec<Parameter>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum ColumnAction {
    Type(Box<NewType>),
    Default(Option<Expr>),
    NotNull(bool),
    Expression(Expr),
    DropExpression {
        if_exists: bool,
    },
    AddIdentity(Identity),
    SetIdentity {
        always: Option<bool>,
        options: Vec<SequenceOption>,
    },
    DropIdentity {
        if_exists: bool,
    },
    /// DEFAULT is -1.
    Statistics(i32),
    Storage(String),
    Compression(String),
    Parameters(ParameterChange),
    Unsupported(Unsupported),
}

#[derive(Clone, PartialEq, Debug)]
pub struct NewType {
    pub ty: TypeName,
    pub collation: Option<ObjectName>,
    pub using: Option<Expr>,
}

/// In which replication roles a trigger or a rule fires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Firing {
    Origin,
    Replica,
    Always,
    Never,
}

#[derive(Clone, PartialEq, Debug)]
pub enum WhichTriggers {
    Named(String),
    User,
    All,
}

#[derive(Clone, PartialEq, Debug)]
pub enum ReplicaIdentity {
    Default,
    Nothing,
    Full,
    Index(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DetachMode {
    Concurrently,
    Finalize,
}
