//! Indexes, constraints, stored expressions and comments as SQL text: `pg_get_indexdef`, `pg_get_constraintdef`,
//! `pg_get_expr`, `col_description`. Dumps are made of these texts. An unknown oid gives NULL.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use isochrone_catalog::descriptor::{IndexDescriptor, ReferentialAction, TableDescriptor};
use isochrone_catalog::registry::Found;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::session_state::SessionShared;
use isochrone_catalog::{Names, SessionView};
use isochrone_plan::scalar::deparse::shown;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Settings, Type};

use crate::constraints::{Kind, all_constraints};
use crate::functions::{found, oid};

fn expression(view: &dyn CatalogView, node: &str, pretty: bool, settings: &Settings) -> Option<String> {
    let mut words = node.split(' ');
    let (kind, table, part) =
        (words.next()?, words.next()?.parse().ok()?, words.next()?.parse::<u32>().ok()?);
    let table = view.names()?.snapshot.table_or_parts(table)?;
    let index = table.indexes.iter().find(|i| i.id == part);
    let show = |text: &str, ty| shown(view, table, text, ty, pretty);
    Some(match kind {
        "DEFAULT" => show(table.column(part)?.default.as_ref()?, table.column(part)?.ty),
        "BOUND" => crate::hierarchy::bound_definition(view, table, settings)?,
        "PARTITION" => crate::hierarchy::key_expressions(view, table)?,
        "FILTER" => show(table.replication.listings.get(&part)?.filter.as_ref()?, Type::Bool),
        "CHECK" => show(&table.checks.get(part as usize)?.expr, Type::Bool),
        "USING" | "WITH" => crate::policies::condition(table, part, kind, view.names()?)?,
        "PREDICATE" => show(index?.predicate.as_ref()?, Type::Bool),
        _ => index?
            .keys
            .values()
            .filter_map(|k| k.expression.as_ref())
            .map(|(text, ty)| show(text, *ty))
            .collect::<Vec<_>>()
            .join(", "),
    })
}

fn column_list(table: &TableDescriptor, ids: impl IntoIterator<Item = u32>) -> String {
    ids.into_iter()
        .filter_map(|id| table.column(id))
        .map(|c| quote_ident(&c.name))
        .collect::<Vec<_>>()
        .join(", ")
}

fn when(condition: bool, words: &str) -> &str {
    if condition { words } else { "" }
}

fn included(table: &TableDescriptor, index: &IndexDescriptor) -> String {
    if index.include.is_empty() {
        String::new()
    } else {
        format!(" INCLUDE ({})", column_list(table, index.include.iter().copied()))
    }
}

/// The n-th column of an index, without its options.
fn index_column(
    view: &dyn CatalogView,
    table: &Arc<TableDescriptor>,
    index: &IndexDescriptor,
    n: usize,
    pretty: bool,
) -> String {
    let Some((text, ty)) = index.expression(n) else { return column_list(table, index.column_ids().nth(n)) };
    let text = shown(view, table, text, *ty, pretty);
    let call = parse_stored_expression(&text).is_ok_and(|e| {
        matches!(e.kind, isochrone_syntax::ast::ExprKind::Call(_)) && !text.contains(" AT TIME ZONE ")
    });
    if call { text } else { format!("({text})") }
}

/// What follows USING in the definition of an index, up to WHERE. Each of the `operators` follows its key.
fn index_body(
    view: &dyn CatalogView,
    table: &Arc<TableDescriptor>,
    index: &IndexDescriptor,
    operators: &[String],
    pretty: bool,
) -> String {
    let key = |(n, (id, descending)): (usize, &(u32, bool))| {
        let options = index.keys.get(&n).cloned().unwrap_or_default();
        let class = options
            .class
            .zip(view.names())
            .map(|(class, names)| format!(" {}", crate::opclass::shown(index.method, &class, names)))
            .unwrap_or_default();
        let parameters = Vec::from_iter(options.parameters.iter().map(|(name, n)| format!("{name}='{n}'")));
        let class =
            if parameters.is_empty() { class } else { format!("{class} ({})", parameters.join(", ")) };
        let collation = options
            .collation
            .filter(|name| table.column(*id).is_none_or(|c| c.collation.as_ref() != Some(name)));
        let collation = collation
            .zip(view.names())
            .map(|(c, names)| format!(" COLLATE {}", names.shown_collation(&c)))
            .unwrap_or_default();
        let nulls = when(options.nulls_flipped, if *descending { " NULLS LAST" } else { " NULLS FIRST" });
        let with = |symbol: &String| {
            let ty = table.key_types(index).nth(n)?;
            Some(format!(" WITH {}", view.names()?.operator_shown(symbol, Some(ty), ty)))
        };
        format!(
            "{}{collation}{class}{}{nulls}{}",
            index_column(view, table, index, n, pretty),
            when(*descending, " DESC"),
            operators.get(n).and_then(with).unwrap_or_default()
        )
    };
    let parameter = |(name, value): &(String, String)| {
        if quote_ident(value) == *value { format!("{name}={value}") } else { format!("{name}='{value}'") }
    };
    let with = format!(" WITH ({})", index.parameters.iter().map(parameter).collect::<Vec<_>>().join(", "));
    format!(
        "{} ({}){}{}{}",
        index.method.name(),
        index.columns.iter().enumerate().map(key).collect::<Vec<_>>().join(", "),
        included(table, index),
        when(index.nulls_equal, " NULLS NOT DISTINCT"),
        when(!index.parameters.is_empty(), &with),
    )
}

/// CREATE INDEX.
pub(crate) fn index_definition(
    view: &dyn CatalogView,
    table: &Arc<TableDescriptor>,
    index: &IndexDescriptor,
    pretty: bool,
) -> String {
    let short = view.names().filter(|_| pretty).and_then(|names| names.shown(table.oid));
    format!(
        "CREATE {}INDEX {} ON {}{} USING {}{}",
        when(index.unique || index.without_overlaps, "UNIQUE "),
        quote_ident(&index.name),
        when(table.is_partitioned(), "ONLY "),
        short.unwrap_or_else(|| format!("{}.{}", quote_ident(&table.schema), quote_ident(&table.name))),
        index_body(view, table, index, &[], pretty),
        index
            .predicate
            .as_ref()
            .map(|text| format!(" WHERE {}", shown(view, table, text, Type::Bool, pretty)))
            .unwrap_or_default()
    )
}

/// An action's letter in `pg_constraint`, and its words.
pub(crate) fn action_names(action: ReferentialAction) -> (&'static str, &'static str) {
    match action {
        ReferentialAction::NoAction => ("a", "NO ACTION"),
        ReferentialAction::Restrict => ("r", "RESTRICT"),
        ReferentialAction::Cascade => ("c", "CASCADE"),
        ReferentialAction::SetNull => ("n", "SET NULL"),
        ReferentialAction::SetDefault => ("d", "SET DEFAULT"),
    }
}

fn trigger_constraint(view: &dyn CatalogView, oid: u32) -> Option<String> {
    let mut triggers = view.names()?.snapshot.tables().flat_map(|table| &table.triggers.list);
    let t = triggers.find(|t| t.constraint && t.oid == oid)?;
    Some(format!("TRIGGER{}{}", when(t.deferrable, " DEFERRABLE"), when(t.deferred, " INITIALLY DEFERRED")))
}

fn constraint_definition(
    view: &dyn CatalogView,
    table: &Arc<TableDescriptor>,
    oid: u32,
    pretty: bool,
) -> Option<String> {
    let constraint = all_constraints(table).find(|c| c.oid == oid)?;
    let body = match constraint.kind {
        Kind::Key(index) if !index.is_key() => {
            let predicate = index.predicate.as_ref().map(|text| shown(view, table, text, Type::Bool, pretty));
            format!(
                "USING {}{}{}{}",
                index_body(view, table, index, &index.exclusion, pretty),
                predicate.map(|text| format!(" WHERE ({text})")).unwrap_or_default(),
                when(index.deferrable, " DEFERRABLE"),
                when(index.deferred, " INITIALLY DEFERRED")
            )
        }
        Kind::Key(index) => format!(
            "{}({}{}){}{}{}",
            when(index.nulls_equal, "NULLS NOT DISTINCT "),
            column_list(table, constraint.columns(view)),
            when(index.without_overlaps, " WITHOUT OVERLAPS"),
            included(table, index),
            when(index.deferrable, " DEFERRABLE"),
            when(index.deferred, " INITIALLY DEFERRED")
        ),
        Kind::Check(_, check) => format!(
            "({}){}",
            shown(view, table, &check.expr, Type::Bool, pretty),
            when(check.no_inherit, " NO INHERIT")
        ),
        Kind::NotNull(_) if table.is_part_of_type() => return Some("NOT NULL".to_owned()),
        Kind::NotNull(column) => {
            format!(
                "{}{}",
                quote_ident(&column.name),
                when(column.not_null_constraint.no_inherit, " NO INHERIT")
            )
        }
        Kind::Foreign(key) => {
            let names = view.names()?;
            let parent = &names.snapshot.table_by_oid(key.parent)?.table;
            let listed = |table: &TableDescriptor, mut ids: Vec<u32>| match ids.pop_if(|_| key.has_period) {
                Some(last) => format!("{}, PERIOD {}", column_list(table, ids), column_list(table, [last])),
                None => column_list(table, ids),
            };
            let mut text = format!(
                "({}) REFERENCES {}({}){}",
                listed(table, constraint.columns(view)),
                names.shown(key.parent)?,
                listed(parent, key.columns.iter().map(|c| c.1).collect()),
                when(key.match_full, " MATCH FULL")
            );
            for (event, action) in [("UPDATE", key.on_update), ("DELETE", key.on_delete)] {
                if action != ReferentialAction::NoAction {
                    text += &format!(" ON {event} {}", action_names(action).1);
                }
            }
            if !key.delete_sets.is_empty() {
                text += &format!(" ({})", column_list(table, key.delete_sets.iter().copied()));
            }
            text + when(key.deferrable, " DEFERRABLE") + when(key.deferred, " INITIALLY DEFERRED")
        }
    };
    let state =
        if constraint.not_enforced() { " NOT ENFORCED" } else { when(constraint.not_valid(), " NOT VALID") };
    Some(format!("{} {body}{state}", constraint.type_names().1))
}

/// The function of that name with so many arguments, if it is one of these.
pub(crate) fn find(name: &str, n: usize, names: &Names, shared: &Arc<SessionShared>) -> Option<Found> {
    use Type::{Bool, Int4, Oid, Text};
    type Call = Box<dyn Fn(&SessionView, &[Datum], &Settings) -> Option<String> + Send + Sync>;
    let pretty = |a: &[Datum]| matches!(a.last(), Some(Datum::Bool(true)));
    let (types, call): (&[Type], Call) = match (name, n) {
        ("pg_get_expr", 2 | 3) => (
            &[Text, Oid, Bool],
            Box::new(move |view, a, settings| expression(view, a[0].as_str()?, pretty(a), settings)),
        ),
        ("pg_get_indexdef", 1 | 3) => (
            &[Oid, Int4, Bool],
            Box::new(move |view, a, _| {
                let (table, index) = view.snapshot().index_by_oid(oid(&a[0]))?;
                let index = &*index.declared();
                Some(match a.get(1).map_or(0, oid) {
                    0 => index_definition(view, table, index, pretty(a)),
                    n => index_column(view, table, index, n as usize - 1, pretty(a)),
                })
            }),
        ),
        ("pg_get_constraintdef", 1 | 2) => {
            let tables = OnceLock::<BTreeMap<u32, Arc<TableDescriptor>>>::new();
            (
                &[Oid, Bool],
                Box::new(move |view, a, _| {
                    let tables = tables.get_or_init(|| {
                        view.snapshot()
                            .tables_and_parts()
                            .flat_map(all_constraints)
                            .map(|c| (c.oid, c.table.clone()))
                            .collect()
                    });
                    match tables.get(&oid(&a[0])) {
                        Some(table) => constraint_definition(view, table, oid(&a[0]), pretty(a)),
                        None => trigger_constraint(view, oid(&a[0])),
                    }
                }),
            )
        }
        ("pg_get_partkeydef", 1) => (
            &[Oid],
            Box::new(|view, a, _| {
                crate::hierarchy::key_definition(view, view.snapshot().table_or_parts(oid(&a[0]))?)
            }),
        ),
        ("pg_get_partition_constraintdef", 1) => (
            &[Oid],
            Box::new(|view, a, settings| crate::partition_constraint::definition(view, oid(&a[0]), settings)),
        ),
        ("col_description", 2) => (
            &[Oid, Int4],
            Box::new(|view, a, _| {
                view.snapshot().table_or_parts(oid(&a[0]))?.column(oid(&a[1]))?.comment.clone()
            }),
        ),
        _ => return None,
    };
    let view = SessionView::new(names.clone(), shared.clone());
    found(
        types[..n].to_vec(),
        Text,
        true,
        false,
        Arc::new(move |a, c| Ok(call(&view, a, c.settings).map_or(Datum::Null, Datum::from))),
    )
}
