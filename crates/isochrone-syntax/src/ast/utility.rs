//! The statements that a session runs by itself.

mod cluster;
mod session;

pub use self::cluster::*;
pub use self::session::*;
use super::{Dml, Expr, Ident, ObjectName, Query, Relation, Statement, TypeName};

#[derive(Clone, PartialEq, Debug)]
pub enum Utility {
    Transaction(TransactionControl),
    Setting(SettingStatement),
    /// No names stand for ALL.
    SetConstraints {
        names: Vec<ObjectName>,
        deferred: bool,
    },
    Prepare(Prepare),
    Execute(Execute),
    /// `None` stands for ALL, here and in CLOSE and UNLISTEN.
    Deallocate(Option<Ident>),
    Declare(Declare),
    /// FETCH, or with `skip` MOVE.
    Fetch {
        cursor: Ident,
        fetch: Fetch,
        skip: bool,
    },
    Close(Option<Ident>),
    Listen(Ident),
    Unlisten(Option<Ident>),
    Notify {
        channel: Ident,
        payload: String,
    },
    Discard(Discard),
    Explain(Explain),
    Copy(Box<CopyStatement>),
    Maintenance(Maintenance),
    Lock(LockTables),
    Do {
        body: String,
        language: Option<Ident>,
    },
    Checkpoint,
    Placement(PlacementStatement),
    Backup(Box<Backup>),
    Recovery(Recovery),
    CancelJob(u64),
    Subscription(Ident, SubscriptionAction),
    /// Only [`crate::parser::Parser::replication_command`] gives these.
    Replication(ReplicationCommand),
}

/// An entry of a list of options. Those that have a syntax of their own, as in `EXPLAIN VERBOSE`, become one.
#[derive(Clone, PartialEq, Debug)]
pub struct UtilityOption {
    pub name: Ident,
    pub value: Option<String>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Prepare {
    pub name: Ident,
    pub types: Vec<TypeName>,
    pub statement: Dml,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Execute {
    pub name: Ident,
    pub args: Vec<Expr>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Declare {
    pub name: Ident,
    pub binary: bool,
    pub scroll: Option<bool>,
    pub hold: bool,
    pub query: Box<Query>,
}

/// Where FETCH goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fetch {
    /// Over this many rows, backward if negative. 0 is the current row, and ALL is `i64::MAX`.
    Rows(i64),
    /// To the row of this number, from the end if negative.
    Absolute(i64),
    /// To the row this far from the current one.
    Relative(i64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Discard {
    All,
    Plans,
    Sequences,
    Temp,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Explain {
    pub options: Vec<UtilityOption>,
    pub statement: Statement,
}

#[derive(Clone, PartialEq, Debug)]
pub struct CopyStatement {
    pub source: CopySource,
    /// FROM rather than TO.
    pub from: bool,
    pub options: Vec<(Ident, CopyValue)>,
    pub filter: Option<Expr>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum CopySource {
    /// A table and its columns. None stand for all.
    Table(ObjectName, Vec<Ident>),
    Query(Dml),
}

#[derive(Clone, PartialEq, Debug)]
pub enum CopyValue {
    None,
    Text(String),
    /// `*`.
    AllColumns,
    Columns(Vec<String>),
}

/// VACUUM or ANALYZE.
#[derive(Clone, PartialEq, Debug)]
pub struct Maintenance {
    pub vacuum: bool,
    pub options: Vec<UtilityOption>,
    /// Tables and their columns. None stand for all.
    pub tables: Vec<(Relation, Vec<Ident>)>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct LockTables {
    pub tables: Vec<Relation>,
    pub mode: TableLockMode,
    pub nowait: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TableLockMode {
    AccessShare,
    RowShare,
    RowExclusive,
    ShareUpdateExclusive,
    Share,
    ShareRowExclusive,
    Exclusive,
    AccessExclusive,
}
