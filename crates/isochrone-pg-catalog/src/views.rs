//! Views in the system catalogs, and `pg_get_viewdef`.
//!
//! A definition is shown as it was written, but for what it takes to mean the same today and under the reader's search
//! path: the present names of relations, and a subquery for one whose columns have changed.

use std::sync::Arc;

use isochrone_catalog::calls::Casts;
use isochrone_catalog::descriptor::{SourceColumn, TableDescriptor, ViewDescriptor, ViewSource};
use isochrone_catalog::registry::Found;
use isochrone_catalog::stored::map_relations;
use isochrone_catalog::{Names, SessionView};
use isochrone_plan::bind::view_target::is_updatable;
use isochrone_catalog::stored_tokens::Lexer;
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Error, EvalContext, Type};

use crate::functions::{found, oid};
use crate::{Rows, Source};

/// Longest definition that is shown, in bytes; more is 54000.
const SHOWN_BYTES_MAX: usize = 16 << 20;

fn present_name(source: &ViewSource, names: &Names) -> String {
    if let Some(routine) = names.snapshot.routines.get(source.oid) {
        return names.routine_name(routine);
    }
    if let Some(ty) = Type::from_oid(source.oid) {
        let (schema, name) = names.type_name(ty);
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
    // No subquery can stand for the target of a change.
    if source.is_target {
        return (name, table.name != source.name);
    }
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

/// The stored text, with the names of today.
pub(crate) fn present_text(view: &ViewDescriptor, names: &Names) -> Result<String, Error> {
    let lower = view.query.to_lowercase();
    let items: Vec<_> = view.sources.iter().map(|s| (s, from_item(s, &lower, names))).collect();
    let mut places: Vec<_> =
        items.iter().flat_map(|item| item.0.places.iter().map(move |place| (*place, item))).collect();
    places.sort_by_key(|((start, ..), _)| *start);
    places.dedup_by_key(|((start, ..), _)| *start);
    let (mut casts, mut tokens) = (Casts::default(), Lexer::new(&view.query));
    for ((_, end, _), (source, _)) in &places {
        if let Some(routine) = names.snapshot.routines.get(source.oid) {
            tokens.seek(*end as usize);
            casts.add(&mut tokens, routine, names);
        }
    }
    let (mut text, mut copied) = (String::new(), 0);
    for ((start, end, aliased), (source, (item, needs_alias))) in places {
        let before = &*casts.apply(&view.query, copied..start as usize);
        match before.trim_end().to_ascii_lowercase().strip_suffix("table") {
            Some(rest) if *needs_alias => text.extend([&before[..rest.len()], "SELECT * FROM ", item]),
            _ => text.extend([before, if before.ends_with(char::is_alphabetic) { " " } else { "" }, item]),
        }
        if *needs_alias && !aliased {
            text.extend([if source.is_target { " AS " } else { " " }, &quote_ident(&source.name)]);
        }
        if text.len() > SHOWN_BYTES_MAX {
            return Err(Error::new(
                isochrone_types::SqlState::PROGRAM_LIMIT_EXCEEDED,
                "the view's definition is too long to show",
            ));
        }
        copied = end as usize;
    }
    text.push_str(&casts.apply(&view.query, copied..view.query.len()));
    map_relations(&text, |literal| {
        let name = Name::parse(literal)?;
        Ok(view
            .sources
            .iter()
            .find(|s| s.is_written(name.schema.as_deref(), &name.name))
            .map(|s| present_name(s, names)))
    })
}

/// NULL for what is no view.
fn definition(table: &TableDescriptor, names: &Names) -> Result<Datum, Error> {
    let Some(view) = &table.view else { return Ok(Datum::Null) };
    let mut text = present_text(view, names)?;
    let columns = || table.columns.iter().filter(|c| !c.hidden).map(|c| &c.name);
    if !columns().eq(&view.outputs) {
        let list = columns().map(|c| quote_ident(c)).collect::<Vec<_>>().join(", ");
        text = format!("SELECT {list} FROM ({text}) {} ({list})", quote_ident(&table.name));
    }
    Ok(format!(" {text};").into())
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
