//! Queries.

use super::{Dml, Expr, Ident, JsonTable, ObjectName, SortKey, TypeName, Unsupported, Window};
use crate::Span;

#[derive(Clone, PartialEq, Debug)]
pub struct Query {
    pub with: Option<With>,
    pub body: QueryBody,
    pub order_by: Vec<SortKey>,
    /// LIMIT or FETCH FIRST. `LIMIT ALL` is `LIMIT NULL`.
    pub limit: Option<Expr>,
    pub with_ties: bool,
    pub offset: Option<Expr>,
    pub locks: Vec<LockingClause>,
    pub span: Span,
}

impl From<QueryBody> for Query {
    fn from(body: QueryBody) -> Query {
        Query {
            with: None,
            body,
            order_by: Vec::new(),
            limit: None,
            with_ties: false,
            offset: None,
            locks: Vec::new(),
            span: Span::default(),
        }
    }
}

impl Query {
    /// Whether it has nothing but its body.
    pub fn is_bare(&self) -> bool {
        self.with.is_none()
            && self.order_by.is_empty()
            && self.limit.is_none()
            && self.offset.is_none()
            && self.locks.is_empty()
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum QueryBody {
    /// `TABLE t` is `SELECT * FROM t`.
    Select(Box<Select>),
    Values(Vec<Vec<Expr>>),
    SetOperation {
        op: SetOperator,
        all: bool,
        left: Box<Query>,
        right: Box<Query>,
    },
    /// A query in brackets that has a clause which also stands outside them, such as a second ORDER BY.
    /// Otherwise the clauses inside and outside belong to one query.
    Nested(Box<Query>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetOperator {
    Union,
    Intersect,
    Except,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Select {
    /// The expressions of DISTINCT ON. A plain DISTINCT has none.
    pub distinct: Option<Vec<Expr>>,
    pub items: Vec<SelectItem>,
    pub into: Option<Box<SelectInto>>,
    pub from: Vec<FromItem>,
    /// AS OF SYSTEM TIME.
    pub as_of: Option<Box<Expr>>,
    pub filter: Option<Expr>,
    pub group_distinct: bool,
    pub group_by: Vec<Grouping>,
    pub having: Option<Expr>,
    pub windows: Vec<(Ident, Window)>,
}

/// An item of a select list or of RETURNING.
#[derive(Clone, PartialEq, Debug)]
pub struct SelectItem {
    pub expr: Expr,
    pub alias: Option<Ident>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct SelectInto {
    pub persistence: Persistence,
    pub name: ObjectName,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Persistence {
    #[default]
    Permanent,
    Unlogged,
    Temporary,
}

/// An item of GROUP BY. An [`super::ExprKind::Row`] that is not explicit is a list of keys here.
#[derive(Clone, PartialEq, Debug)]
pub enum Grouping {
    Expr(Expr),
    /// `()`.
    Empty,
    Rollup(Vec<Expr>),
    Cube(Vec<Expr>),
    Sets(Vec<Grouping>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct FromItem {
    pub source: Source,
    pub lateral: bool,
    /// FOR SYSTEM_TIME AS OF, which only a table can have.
    pub system_time: Option<Box<Expr>>,
    pub alias: Option<Ident>,
    /// The names that the alias gives the columns.
    pub columns: Vec<Ident>,
    pub span: Span,
}

impl From<Source> for FromItem {
    fn from(source: Source) -> FromItem {
        FromItem {
            source,
            lateral: false,
            system_time: None,
            alias: None,
            columns: Vec::new(),
            span: Span::default(),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum Source {
    /// A table, a view or a WITH query.
    Table(Relation, Option<Box<TableSample>>),
    Query(Box<Query>),
    /// One function, or those of ROWS FROM.
    Functions {
        functions: Vec<TableFunction>,
        ordinality: bool,
    },
    JsonTable(Box<JsonTable>),
    Join(Box<Join>),
    Unsupported(Unsupported),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Relation {
    pub name: ObjectName,
    pub only: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct TableSample {
    pub method: ObjectName,
    pub args: Vec<Expr>,
    pub seed: Option<Expr>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct TableFunction {
    /// A call, or something that is written like one, such as CAST.
    pub call: Expr,
    /// Its column definition list, also if that was written in the alias.
    pub columns: Vec<TypedColumn>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct TypedColumn {
    pub name: Ident,
    pub ty: TypeName,
    pub collation: Option<ObjectName>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Join {
    pub left: FromItem,
    pub kind: JoinKind,
    pub right: FromItem,
    pub condition: JoinCondition,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

#[derive(Clone, PartialEq, Debug)]
pub enum JoinCondition {
    /// The kind is then [`JoinKind::Inner`].
    Cross,
    Natural,
    On(Expr),
    Using {
        columns: Vec<Ident>,
        alias: Option<Ident>,
    },
}

#[derive(Clone, PartialEq, Debug)]
pub struct With {
    pub recursive: bool,
    pub queries: Vec<Cte>,
}

/// A WITH query.
#[derive(Clone, PartialEq, Debug)]
pub struct Cte {
    pub name: Ident,
    pub columns: Vec<Ident>,
    pub materialized: Option<bool>,
    pub statement: Dml,
    pub search: Option<Box<Search>>,
    pub cycle: Option<Box<Cycle>>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Search {
    pub breadth_first: bool,
    pub by: Vec<Ident>,
    pub set: Ident,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Cycle {
    pub columns: Vec<Ident>,
    pub set: Ident,
    /// The values after TO and DEFAULT.
    pub marks: Option<(Expr, Expr)>,
    pub using: Ident,
}

#[derive(Clone, PartialEq, Debug)]
pub struct LockingClause {
    pub strength: LockStrength,
    pub of: Vec<ObjectName>,
    pub wait: LockWait,
}

/// From weak to strong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LockStrength {
    KeyShare,
    Share,
    NoKeyUpdate,
    Update,
}

/// Of several clauses for one table, the greatest holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LockWait {
    Wait,
    SkipLocked,
    NoWait,
}
