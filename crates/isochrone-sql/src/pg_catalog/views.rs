//! Views in the system catalogs, and `pg_get_viewdef`.
//!
//! A definition is shown as it was written, but for what it takes to mean the same today and under the reader's search
//! path: the present names of relations, and a subquery for one whose columns have changed.

use std::sync::Arc;

use isochrone_types::{Datum, Error, EvalContext, Type};

use super::functions::{Found, found, oid};
use super::{PG_CLASS, Rows, Source, quote_ident};
use crate::bind::view_target::is_updatable;
use crate::catalog::{Name, Names};
use crate::ddl::stored::map_relations;
use crate::descriptor::{SourceColumn, TableDescriptor, ViewDescriptor, ViewSource};

const PG_TYPE: u32 = 1_247;
const PG_REWRITE: u32 = 2_618;
/// Longest definition that is shown, in bytes; more is 54000.
const SHOWN_BYTES_MAX: usize = 16 << 20;

/// Views or materialized views.
fn views<'s>(
    s: &'s Source,
    materialized: bool,
) -> impl Iterator<Item = (&'s Arc<TableDescriptor>, &'s ViewDescriptor)> {
    s.names
        .snapshot
        .tables()
        .filter_map(move |t| Some((t, t.view.as_deref().filter(|v| v.materialized == materialized)?)))
}

fn present_name(source: &ViewSource, names: &Names) -> String {
    if names.snapshot.enums.contains_key(&source.oid) {
        let (schema, name) = names.type_name(Type::Enum(source.oid));
        return format!("{}.{}", quote_ident(schema), quote_ident(&name));
    }
    names
        .shown(source.oid)
        .unwrap_or_else(|| format!("{}.{}", quote_ident(&source.schema), quote_ident(&source.name)))
}

/// What stands for a source in FROM, and whether that needs an alias. `query` is in lower case.
fn from_item(source: &ViewSource, query: &str, names: &Names) -> (String, bool) {
    let name = present_name(source, names);
    let Some(table) = names.snapshot.table_by_oid(source.oid).map(|e| &e.table) else {
        return (name, names.name_of(source.oid).is_some_and(|(_, now)| now != source.name));
    };
    let mut now = table.columns.iter().filter(|c| !c.hidden);
    let kept =
        source.columns.iter().all(|then| now.next().is_some_and(|c| c.id == then.id && c.name == then.name));
    // Columns that were added do no harm where the text cannot mean them.
    let takes_all = query.contains("natural") || source.columns.iter().all(|c| c.used);
    if kept && now.all(|added| !takes_all && !query.contains(&added.name.to_lowercase())) {
        return (name, table.name != source.name);
    }
    let column = |then: &SourceColumn| match table.column(then.id).filter(|_| then.used) {
        Some(c) if c.name == then.name => quote_ident(&c.name),
        c => format!(
            "{} AS {}",
            c.map_or("NULL".to_owned(), |c| quote_ident(&c.name)),
            quote_ident(&then.name)
        ),
    };
    (
        format!("(SELECT {} FROM {name})", source.columns.iter().map(column).collect::<Vec<_>>().join(", ")),
        true,
    )
}

/// NULL for what is no view.
fn definition(table: &TableDescriptor, names: &Names) -> Result<Datum, Error> {
    let Some(view) = &table.view else { return Ok(Datum::Null) };
    let lower = view.query.to_lowercase();
    let items: Vec<_> = view.sources.iter().map(|s| (s, from_item(s, &lower, names))).collect();
    let mut places: Vec<_> =
        items.iter().flat_map(|item| item.0.places.iter().map(move |place| (*place, item))).collect();
    places.sort_by_key(|(place, _)| *place);
    places.dedup_by_key(|(place, _)| *place);
    let (mut text, mut copied) = (String::new(), 0);
    for ((start, end, aliased), (source, (item, needs_alias))) in places {
        let before = view.query.get(copied..start as usize).unwrap_or_default();
        match before.trim_end().to_ascii_lowercase().strip_suffix("table") {
            Some(rest) if *needs_alias => text.extend([&before[..rest.len()], "SELECT * FROM ", item]),
            _ => text.extend([before, if before.ends_with(char::is_alphabetic) { " " } else { "" }, item]),
        }
        if *needs_alias && !aliased {
            text.extend([" ", &quote_ident(&source.name)]);
        }
        if text.len() > SHOWN_BYTES_MAX {
            return Err(Error::new(
                isochrone_types::SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the view's definition is too long to show",
            ));
        }
        copied = end as usize;
    }
    text.push_str(view.query.get(copied..).unwrap_or_default());
    let mut text = map_relations(&text, |literal| {
        let name = Name::parse(literal)?;
        Ok(view
            .sources
            .iter()
            .find(|s| s.is_written(name.schema.as_deref(), &name.name))
            .map(|s| present_name(s, names)))
    })?;
    let columns = || table.columns.iter().filter(|c| !c.hidden).map(|c| &c.name);
    if !columns().eq(&view.outputs) {
        let list = columns().map(|c| quote_ident(c)).collect::<Vec<_>>().join(", ");
        text = format!("SELECT {list} FROM ({text}) {} ({list})", quote_ident(&table.name));
    }
    Ok(format!(" {text};").into())
}

/// `pg_get_viewdef(oid or name [, pretty or width])`. There is one layout.
pub(super) fn get_viewdef(args: &[Type], names: &Names) -> Option<Found> {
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

/// Makes a table's row of `pg_class` that of a view, if it is one.
pub(super) fn amend_class(row: &mut [Datum], table: &TableDescriptor) {
    let Some(view) = &table.view else { return };
    let [relam, relkind, relhasrules, relispopulated, relreplident, reloptions] = [6, 16, 19, 24, 25, 31];
    row[relkind] = Datum::text(if view.materialized { "m" } else { "v" });
    (row[relhasrules], row[relispopulated]) = (Datum::Bool(true), Datum::Bool(!view.unpopulated));
    if !view.materialized {
        (row[relam], row[relreplident]) = (Datum::Oid(0), Datum::text("n"));
    }
    if !view.options.is_empty() {
        row[reloptions] = Datum::array(
            Type::Text,
            view.options.iter().map(|(name, value)| format!("{name}={value}").into()).collect(),
        );
    }
}

fn head(s: &Source, table: &TableDescriptor) -> Vec<Datum> {
    [&table.schema, &table.name, &s.context.eval.session.current_user].map(Datum::text).into()
}

pub(super) fn pg_views(s: &Source) -> Rows {
    views(s, false).map(|(t, _)| Ok([head(s, t), vec![definition(t, s.names)?]].concat())).collect()
}

pub(super) fn pg_matviews(s: &Source) -> Rows {
    views(s, true)
        .map(|(t, v)| {
            Ok([
                head(s, t),
                vec![
                    Datum::Bool(!t.indexes.is_empty()),
                    Datum::Bool(!v.unpopulated),
                    definition(t, s.names)?,
                ],
            ]
            .concat())
        })
        .collect()
}

pub(super) fn info_views(s: &Source) -> Rows {
    let row = |(t, view): (&Arc<TableDescriptor>, &ViewDescriptor)| {
        s.context.eval.settings.interrupt.check()?;
        let check = view.option("check_option").unwrap_or("none").to_uppercase();
        let updatable =
            if is_updatable(s.context.catalog, s.context.eval.settings, t) { "YES" } else { "NO" };
        let texts = [&*s.names.database, &t.schema, &t.name, &check, updatable, updatable, "NO", "NO", "NO"];
        Ok(texts.into_iter().map(Datum::text).chain([definition(t, s.names)?]).collect())
    };
    views(s, false).map(row).collect()
}

/// The rule that PostgreSQL makes a view of, by which tools find what it depends on. It has the view's oid.
pub(super) fn pg_rewrite(s: &Source) -> Rows {
    let row = |oid| {
        vec![
            Datum::Oid(oid),
            Datum::text("_RETURN"),
            Datum::Oid(oid),
            Datum::text("1"),
            Datum::text("O"),
            Datum::Bool(true),
        ]
    };
    Ok(s.names.snapshot.tables().filter(|t| t.view.is_some()).map(|t| row(t.oid)).collect())
}

/// Rows of `pg_depend`.
pub(super) fn dependencies(s: &Source) -> Vec<Vec<Datum>> {
    let mut rows = Vec::new();
    for view in s.names.snapshot.tables().filter(|t| t.view.is_some()) {
        let mut on = std::collections::BTreeSet::from([(view.oid, 0, "i")]);
        for source in view.sources().iter().filter(|s| s.oid != 0) {
            let used: Vec<u32> = source.columns.iter().filter(|c| c.used).map(|c| c.id).collect();
            on.extend(
                used.is_empty().then_some(0).into_iter().chain(used).map(|column| (source.oid, column, "n")),
            );
        }
        rows.extend(on.into_iter().map(|(oid, column, kind)| {
            vec![
                Datum::Oid(PG_REWRITE),
                Datum::Oid(view.oid),
                Datum::Int4(0),
                Datum::Oid(if s.names.snapshot.enums.contains_key(&oid) { PG_TYPE } else { PG_CLASS }),
                Datum::Oid(oid),
                Datum::Int4(column as i32),
                Datum::text(kind),
            ]
        }));
    }
    rows
}
