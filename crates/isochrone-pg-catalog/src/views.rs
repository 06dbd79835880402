//! Views in the system catalogs, and `pg_get_viewdef`.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::registry::Found;
use isochrone_catalog::routines::{Event, Timing};
use isochrone_catalog::{Names, SessionView};
use isochrone_plan::bind::view_target::writable_columns;
use isochrone_plan::definition::{Site, shown};
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Error, EvalContext, Type};

use crate::functions::{found, oid};
use crate::{Rows, Source};

/// NULL for what is no view.
fn definition(table: &Arc<TableDescriptor>, names: &Names) -> Result<Datum, Error> {
    let Some(view) = &table.view else { return Ok(Datum::Null) };
    shown(names, Site::View(Some(table)), &view.query).map(Datum::from)
}

/// `pg_get_ruledef(oid [, pretty])`. The only rules are those of views ([`pg_rewrite`]).
pub(crate) fn get_ruledef(arguments: usize, names: &Names) -> Option<Found> {
    let names = names.clone();
    let call = move |a: &[Datum], _: &EvalContext| {
        let Some(view) = names.snapshot.table_by_oid(oid(&a[0])).map(|entry| &entry.table) else {
            return Ok(Datum::Null);
        };
        let head = format!(
            "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {}.{}",
            quote_ident(&view.schema),
            quote_ident(&view.name)
        );
        Ok(definition(view, &names)?
            .as_str()
            .map_or(Datum::Null, |query| format!("{head} DO INSTEAD {query}").into()))
    };
    found([Type::Oid, Type::Bool][..arguments].to_vec(), Type::Text, true, false, Arc::new(call))
}

/// `pg_get_viewdef(oid or name [, pretty or width])`. There is one layout.
pub(crate) fn get_viewdef(args: &[Type], names: &Names) -> Option<Found> {
    let mut types =
        vec![if args[0].is_string() || args[0] == Type::Unknown { Type::Text } else { Type::Oid }];
    types.extend(args.get(1).map(|ty| if ty.is_integer() { Type::Int4 } else { Type::Bool }));
    let names = names.clone();
    let call = move |a: &[Datum], cx: &EvalContext| {
        cx.settings.interrupt.check()?;
        let view = match a[0].as_str() {
            Some(name) => {
                name.parse().or_else(|_| names.get(&Name::parse(name)?).map(|found| found.oid()))?
            }
            None => oid(&a[0]),
        };
        names.snapshot.table_by_oid(view).map_or(Ok(Datum::Null), |e| definition(&e.table, &names))
    };
    found(types, Type::Text, true, false, Arc::new(call))
}

/// `pg_relation_is_updatable` and `pg_column_is_updatable`.
pub(crate) fn updatable(of_column: bool, view: SessionView) -> Option<Found> {
    const UPDATE: i32 = 4;
    const INSERT: i32 = 8;
    const DELETE: i32 = 16;
    let call = move |a: &[Datum], cx: &EvalContext| {
        cx.settings.interrupt.check()?;
        let events = |table: &Arc<TableDescriptor>| {
            let automatic = match writable_columns(&view, cx.settings, table) {
                None if table.view.is_some() => 0,
                Some(ids) if ids.iter().all(|id| of_column && *id != oid(&a[1])) => DELETE,
                _ => UPDATE | INSERT | DELETE,
            };
            let counts_triggers = a.last().is_some_and(Datum::is_true);
            [(Event::Update, UPDATE), (Event::Insert, INSERT), (Event::Delete, DELETE)]
                .into_iter()
                .filter(|(event, _)| counts_triggers && table.triggers.has(Timing::Instead, *event))
                .fold(automatic, |all, (_, bit)| all | bit)
        };
        let events = view.snapshot().table_by_oid(oid(&a[0])).map_or(0, |entry| events(&entry.table));
        let is_updatable = a[1].as_i64() > Some(0) && events & UPDATE != 0 && events & DELETE != 0;
        Ok(if of_column { Datum::Bool(is_updatable) } else { Datum::Int4(events) })
    };
    let args =
        [Type::Regclass].into_iter().chain(of_column.then_some(Type::Int2)).chain([Type::Bool]).collect();
    found(args, if of_column { Type::Bool } else { Type::Int4 }, true, false, Arc::new(call))
}

/// The rule that PostgreSQL makes a view of, by which tools find what it depends on. It has the view's oid.
pub(crate) fn pg_rewrite(s: &Source) -> Rows {
    let row = |view: &Arc<TableDescriptor>| {
        let action = s.place("ev_action").map(|_| crate::rule_tree::of(s.context.catalog, view));
        row!(s; oid: view.oid, rulename: "_RETURN", ev_class: view.oid, ev_type: "1", ev_enabled: "O",
            is_instead: true, ev_qual: "<>", ev_action: action)
    };
    Ok(s.tables().filter(|t| t.view.is_some()).map(row).collect())
}
