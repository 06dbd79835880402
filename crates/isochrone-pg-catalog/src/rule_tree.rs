//! `pg_rewrite.ev_action`: a view's query in the syntax of PostgreSQL's node trees.
//!
//! It has only the target list, from which PostgREST learns the keys of a view.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::relation::CatalogView;
use isochrone_plan::bind::view_origins;

/// A name as one token of a node tree.
fn token(name: &str) -> String {
    let mut out = String::new();
    for (at, c) in name.char_indices() {
        if " \t\n(){}\\".contains(c) || at == 0 && (c.is_ascii_digit() || "<\"+-".contains(c)) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

pub(crate) fn of(catalog: &dyn CatalogView, view: &Arc<TableDescriptor>) -> String {
    // A view that cannot be bound any more must not hide the others.
    let origins = view_origins::of(catalog, view).unwrap_or_default();
    let entries = Vec::from_iter(view.columns.iter().filter(|c| !c.hidden).enumerate().map(|(at, column)| {
        let (table, number) = origins.get(at).map_or((0, 0), |origin| (origin.oid, origin.column));
        format!(
            "{{TARGETENTRY :resno {} :resname {} :resorigtbl {table} :resorigcol {number} :resjunk false}}",
            column.id,
            token(&column.name)
        )
    }));
    let list = if entries.is_empty() { "<>".to_owned() } else { format!("({})", entries.join(" ")) };
    format!("({{QUERY :commandType 1 :querySource 0 :targetList {list} :override 0}})")
}
