//! The statements that are planned: queries, changes of rows, and CALL.

use super::{Call, Expr, FromItem, Ident, ObjectName, Query, Relation, SelectItem, Step, With};
use crate::Span;

#[derive(Clone, PartialEq, Debug)]
pub enum Dml {
    Query(Box<Query>),
    Insert(Box<Insert>),
    Update(Box<Update>),
    Delete(Box<Delete>),
    Merge(Box<Merge>),
    Call(Box<Call>),
}

/// The table that a statement changes.
#[derive(Clone, PartialEq, Debug)]
pub struct Target {
    pub relation: Relation,
    pub alias: Option<Ident>,
}

/// A column that gets a value, or a part of one.
#[derive(Clone, PartialEq, Debug)]
pub struct TargetColumn {
    pub name: Ident,
    pub steps: Vec<Step>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Insert {
    pub with: Option<With>,
    pub target: Target,
    pub columns: Vec<TargetColumn>,
    pub overriding: Option<Overriding>,
    /// `None` stands for DEFAULT VALUES.
    pub source: Option<Box<Query>>,
    pub on_conflict: Option<OnConflict>,
    pub returning: Returning,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overriding {
    System,
    User,
}

#[derive(Clone, PartialEq, Debug)]
pub struct OnConflict {
    pub target: Option<ConflictTarget>,
    pub action: ConflictAction,
    pub span: Span,
}

#[derive(Clone, PartialEq, Debug)]
pub enum ConflictTarget {
    Index { keys: Vec<IndexKey>, predicate: Option<Expr> },
    Constraint(Ident),
}

#[derive(Clone, PartialEq, Debug)]
pub enum ConflictAction {
    Nothing,
    Update { assignments: Vec<Assignment>, filter: Option<Expr> },
}

/// A key in CREATE INDEX or ON CONFLICT.
#[derive(Clone, PartialEq, Debug)]
pub struct IndexKey {
    pub expr: Expr,
    pub collation: Option<ObjectName>,
    pub opclass: Option<ObjectName>,
    /// The parameters of the operator class, with their values.
    pub parameters: Vec<(Ident, Option<String>)>,
    pub descending: Option<bool>,
    pub nulls_first: Option<bool>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Assignment {
    /// `a = value`.
    Column(TargetColumn, Expr),
    /// `(a, b) = row`.
    Row(Vec<TargetColumn>, Expr),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    pub with: Option<With>,
    pub target: Target,
    pub assignments: Vec<Assignment>,
    pub from: Vec<FromItem>,
    pub filter: Option<Expr>,
    pub returning: Returning,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Delete {
    pub with: Option<With>,
    pub target: Target,
    pub using: Vec<FromItem>,
    pub filter: Option<Expr>,
    pub returning: Returning,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Merge {
    pub with: Option<With>,
    pub target: Target,
    pub source: FromItem,
    pub on: Expr,
    pub clauses: Vec<MergeClause>,
    pub returning: Returning,
}

/// A statement without RETURNING has no items.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Returning {
    /// The names that WITH gives the old and the new row.
    pub names: [Option<Ident>; 2],
    pub items: Vec<SelectItem>,
}

/// Which sides of MERGE's join have a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MergeCase {
    Matched,
    NotMatchedBySource,
    NotMatchedByTarget,
}

#[derive(Clone, PartialEq, Debug)]
pub struct MergeClause {
    pub case: MergeCase,
    pub condition: Option<Expr>,
    pub action: MergeAction,
}

#[derive(Clone, PartialEq, Debug)]
pub enum MergeAction {
    Nothing,
    Update(Vec<Assignment>),
    Delete,
    /// No values stand for DEFAULT VALUES.
    Insert {
        columns: Vec<TargetColumn>,
        overriding: Option<Overriding>,
        values: Vec<Expr>,
    },
}
