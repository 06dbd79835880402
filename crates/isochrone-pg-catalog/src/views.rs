//! Views in the system catalogs, and `pg_get_viewdef`.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::registry::Found;
use isochrone_catalog::{Names, SessionView};
use isochrone_plan::bind::view_target::is_updatable;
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
    /// The bits of UPDATE, INSERT and DELETE.
    const ALL_EVENTS: i32 = 28;
    let call = move |a: &[Datum], cx: &EvalContext| {
        cx.settings.interrupt.check()?;
        let table = view.snapshot().table_by_oid(oid(&a[0])).map(|e| &e.table);
        let yes = table.is_some_and(|t| {
            t.view.is_none() || is_updatable(&view, cx.settings, t, of_column.then(|| oid(&a[1])))
        });
        Ok(if of_column { Datum::Bool(yes) } else { Datum::Int4(if yes { ALL_EVENTS } else { 0 }) })
    };
    let args =
        [Type::Regclass].into_iter().chain(of_column.then_some(Type::Int2)).chain([Type::Bool]).collect();
    found(args, if of_column { Type::Bool } else { Type::Int4 }, true, false, Arc::new(call))
}

/// The rule that PostgreSQL makes a view of, by which tools find what it depends on. It has the view's oid.
pub(crate) fn pg_rewrite(s: &Source) -> Rows {
    let row = |oid| row!(s; oid: oid, rulename: "_RETURN", ev_class: oid, ev_type: "1", ev_enabled: "O", is_instead: true, ev_qual: "<>");
    Ok(s.tables().filter(|t| t.view.is_some()).map(|t| row(t.oid)).collect())
}
