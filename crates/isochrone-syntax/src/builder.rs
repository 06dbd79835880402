//! Shorthands for the statements that the server writes for itself, such as the INSERT behind a COPY.

use crate::ast::{
    Dml, Expr, ExprKind, Ident, Insert, ObjectName, Operator, Overriding, Query, QueryBody, Relation, Select,
    SelectItem, Source, Target, TargetColumn, TypeName,
};
use crate::name::Name;

/// `schema.name`.
pub fn qualified(schema: &str, name: &str) -> ObjectName {
    Name::qualified(schema, name).into()
}

/// A reference to a column.
pub fn column(name: &str) -> Expr {
    ExprKind::Column(vec![Ident::new(name)]).into()
}

/// `value::ty`, at the position of the value.
pub fn cast(value: Expr, ty: TypeName) -> Expr {
    Expr { span: value.span, kind: ExprKind::Cast(Box::new(value), Box::new(ty)) }
}

/// `left = right`.
pub fn equals(left: Expr, right: Expr) -> Expr {
    ExprKind::Binary(Box::new(left), Box::new(Operator::new("=")), Box::new(right)).into()
}

/// `SELECT items [FROM table] [WHERE filter]`.
pub fn select(
    items: impl IntoIterator<Item = Expr>,
    table: Option<ObjectName>,
    filter: Option<Expr>,
) -> Box<Query> {
    select_from(items, table.map(|name| Relation { name, only: false }), filter)
}

/// The same of a table that may have ONLY.
pub fn select_from(
    items: impl IntoIterator<Item = Expr>,
    table: Option<Relation>,
    filter: Option<Expr>,
) -> Box<Query> {
    let items = items.into_iter().map(|expr| SelectItem { expr, alias: None }).collect();
    let from = Vec::from_iter(table.map(|relation| Source::Table(relation, None).into()));
    Box::new(QueryBody::Select(Box::new(Select { items, from, filter, ..Select::default() })).into())
}

/// A table that is changed.
pub fn target(name: ObjectName) -> Target {
    Target { relation: Relation { name, only: false }, alias: None }
}

/// A column that gets a value.
pub fn target_column(name: &str) -> TargetColumn {
    TargetColumn { name: Ident::new(name), steps: Vec::new() }
}

/// `INSERT INTO table source`, or without a source DEFAULT VALUES.
pub fn insert(table: ObjectName, source: Option<Box<Query>>) -> Box<Insert> {
    let (target, columns, returning) = (target(table), Vec::new(), Default::default());
    Box::new(Insert { with: None, target, columns, overriding: None, source, on_conflict: None, returning })
}

/// The INSERT of one row, whose values override those of identity columns.
pub fn insert_row(table: ObjectName, row: Vec<(TargetColumn, Expr)>) -> Dml {
    let mut insert = insert(table, None);
    if !row.is_empty() {
        let (columns, values) = row.into_iter().unzip();
        (insert.columns, insert.overriding) = (columns, Some(Overriding::System));
        insert.source = Some(Box::new(QueryBody::Values(vec![values]).into()));
    }
    Dml::Insert(insert)
}
