//! Keeps on their columns what a definition gives by position: aliases, and the items of row constructors.
//!
//! A function in FROM that returns a named row type is stored with an alias for each column, as in
//! `f() AS f (a, b)`. The rest of the text knows only those, whatever becomes of the type's fields.

use std::collections::BTreeMap;

use isochrone_catalog::Names;
use isochrone_catalog::bound::{Binding, BoundText};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_syntax::ast::{Expr, ExprKind, FromItem, Ident, Literal};
use isochrone_syntax::compile;

/// An item for each present column: the one that its id has, or else what `added` makes of its name.
pub(crate) fn by_position<T>(
    table: &TableDescriptor,
    mut known: BTreeMap<u32, T>,
    added: &mut dyn FnMut(&str) -> T,
) -> Vec<T> {
    compile::build(table.columns.len());
    let columns = table.columns.iter().filter(|c| !c.hidden);
    columns.map(|c| known.remove(&c.id).unwrap_or_else(|| added(&c.name))).collect()
}

/// Fits the aliases of an item's functions to the present fields of their rows.
pub(crate) fn follow_fields(
    item: &mut FromItem,
    text: &BoundText,
    names: &Names,
    added: &mut dyn FnMut(&str) -> Ident,
) {
    let field = |alias: &Ident| match text.at(alias.span) {
        Some(Binding::Column(address) | Binding::Unused(address)) => Some(*address),
        _ => None,
    };
    let are_of_one_row =
        |a: &Ident, b: &Ident| field(a).zip(field(b)).is_some_and(|(a, b)| a.oid == b.oid && a < b);
    for row in std::mem::take(&mut item.columns).chunk_by(are_of_one_row) {
        let known = row.iter().filter_map(|alias| Some((field(alias)?.column, alias.clone())));
        match field(&row[0]).and_then(|address| names.snapshot.table_or_parts(address.oid)) {
            Some(parts) => item.columns.extend(by_position(parts, known.collect(), added)),
            None => item.columns.extend_from_slice(row),
        }
    }
}

/// Fits the items of a row constructor to the present fields of its type. A new field is NULL.
pub(crate) fn follow_row(row: &mut Expr, text: &BoundText, names: &Names) {
    if let ExprKind::Row { items, explicit } = &mut row.kind
        && let Some(Binding::Row(oid, fields)) = text.at(row.span)
        && let Some(parts) = names.snapshot.table_or_parts(*oid)
        && fields.len() == items.len()
    {
        let known = fields.iter().copied().zip(std::mem::take(items)).collect();
        *items = by_position(parts, known, &mut |_| ExprKind::Literal(Literal::Null).into());
        *explicit |= items.len() < 2;
    }
}
