//! What depends on a type: columns, other types, views, and stored expressions that name it. They keep it from being dropped
//! (2BP01), or go with it.
//!
//! Stored expressions are text, and a stored row value has its fields by position. A change after which either would be
//! misread is 0A000.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use isochrone_catalog::locks::Mode;
use isochrone_catalog::types::is_of;
use isochrone_catalog::{CatalogSnapshot, Names, stored};
use isochrone_plan::bind::formula::{Formula, Yields, fixed_settings};
use isochrone_syntax::ast::AttributeChange;
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::parser::Parser;
use isochrone_types::{Error, SqlState, Type};

use super::{change_attributes, descriptor, put};
use crate::drop::{depended_on, described};
use crate::rewrite::Reader;
use crate::routine::before_drop_type;
use crate::schema::check_version;
use crate::{Action, DdlContext, column, view};

/// Every type that has parts, with them: tables are among these.
fn holders(catalog: &CatalogSnapshot) -> impl Iterator<Item = (Type, &Arc<TableDescriptor>)> {
    catalog.types.values().map(|t| (t.ty, &t.parts)).chain(catalog.tables().map(|t| (Type::row_of(t.oid), t)))
}

fn is_among(column: &ColumnDescriptor, types: &BTreeSet<Type>) -> bool {
    let ty = column.declared();
    types.contains(&ty.element().unwrap_or(ty))
}

/// A type, and those whose values can hold one of it.
fn containing(ctx: &DdlContext<'_>, ty: Type) -> Result<BTreeSet<Type>, Error> {
    let (catalog, mut found, mut known) = (ctx.catalog(), BTreeSet::from([ty]), 0);
    while std::mem::replace(&mut known, found.len()) < found.len() {
        ctx.check_hold()?;
        for (holder, parts) in holders(&catalog) {
            if parts.columns.iter().any(|c| is_among(c, &found)) {
                found.insert(holder);
            }
        }
    }
    Ok(found)
}

/// The columns that can store a value of a type: table and position.
fn stored_in(ctx: &DdlContext<'_>, ty: Type) -> Result<Vec<(Arc<TableDescriptor>, usize)>, Error> {
    let (types, catalog) = (containing(ctx, ty)?, ctx.catalog());
    let columns = catalog
        .tables()
        .filter(|t| t.plain_view().is_none())
        .flat_map(|t| (0..t.columns.len()).map(move |at| (t, at)));
    Ok(columns.filter(|(t, at)| is_among(&t.columns[*at], &types)).map(|(t, at)| (t.clone(), at)).collect())
}

/// Locks the tables that can store a value of a type.
pub(crate) async fn lock_users(ctx: &mut DdlContext<'_>, ty: Type, mode: Mode) -> Result<(), Error> {
    for (table, _) in stored_in(ctx, ty)? {
        ctx.lock_in(table.oid, mode).await?;
    }
    Ok(())
}

fn in_use(ctx: &DdlContext<'_>, ty: Type, table: &TableDescriptor, at: usize) -> Error {
    let message = format!(
        "cannot alter type \"{}\" because column \"{}.{}\" uses it",
        ctx.names().type_name(ty).1,
        table.name,
        table.columns[at].name
    );
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

/// Tests the stored values of a domain against a condition, or without one against NOT NULL.
pub(super) async fn verify(
    ctx: &mut DdlContext<'_>,
    domain: Type,
    condition: Option<&Formula>,
) -> Result<(), Error> {
    let names = ctx.names();
    for (table, at) in stored_in(ctx, domain)? {
        let column = &table.columns[at];
        if !std::iter::successors(column.domain, |ty| names.domain_value(*ty)?.domain).any(|ty| ty == domain)
        {
            return Err(in_use(ctx, domain, &table, at));
        }
        let mut reader = Reader::new(ctx, &table).await?;
        while let Some(rows) = reader.next(ctx).await? {
            for row in rows {
                let (state, what) = match condition {
                    None if row[at].is_null() => (SqlState::NOT_NULL_VIOLATION, "null values"),
                    Some(c) if c.compute(&row[at..=at], ctx.settings)?.as_bool() == Some(false) => {
                        (SqlState::CHECK_VIOLATION, "values that violate the new constraint")
                    }
                    _ => continue,
                };
                let message =
                    format!("column \"{}\" of table \"{}\" contains {what}", column.name, table.name);
                return Err(Error::new(state, message)
                    .with_table(&table.schema, &table.name)
                    .with_column(&column.name));
            }
        }
    }
    Ok(())
}

pub(super) fn is_pseudo(ty: Type) -> bool {
    matches!(ty.element().unwrap_or(ty), Type::Record | Type::Void | Type::Unknown)
        || ty.element().is_some_and(Type::is_vector)
}

/// May a table have this name and these columns, given that its rows are a type?
pub(crate) fn check_table(ctx: &DdlContext<'_>, table: &TableDescriptor) -> Result<(), Error> {
    let names = ctx.names();
    if names.snapshot.table(&table.schema, &table.name).is_none()
        && let Some(other) = names.type_in(&table.schema, &table.name)
    {
        let (state, what) = if other.is_row() {
            (SqlState::DUPLICATE_TABLE, "relation")
        } else {
            (SqlState::DUPLICATE_OBJECT, "type")
        };
        return Err(Error::new(state, format!("{what} \"{}\" already exists", table.name)));
    }
    check_fields(ctx, table)
}

/// May a table or a composite type have these columns from now on?
pub(super) fn check_fields(ctx: &DdlContext<'_>, new: &TableDescriptor) -> Result<(), Error> {
    let invalid = |message| Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    for c in &new.columns {
        if is_pseudo(c.ty) {
            return invalid(format!("column \"{}\" has pseudo-type {}", c.name, c.ty));
        }
        if !ctx.store().has_version(c.ty.since()) {
            check_version(ctx, &format!("a column of type {}", c.ty))?;
        }
    }
    let (names, ty) = (ctx.names(), Type::row_of(new.oid));
    let Some(old) = names.parts_of(ty) else { return Ok(()) };
    if new.columns.iter().any(|c| c.ty.is_user_defined()) {
        let around = containing(ctx, ty)?;
        if new.columns.iter().any(|c| is_among(c, &around)) {
            return invalid(format!(
                "composite type {} cannot be made a member of itself",
                names.type_name(ty).1
            ));
        }
    }
    let layout = |t: &TableDescriptor| {
        t.columns.iter().filter(|c| !c.hidden).map(|c| (c.id, c.declared())).collect::<Vec<_>>()
    };
    if !layout(new).starts_with(&layout(old))
        && let Some((table, at)) = stored_in(ctx, ty)?.pop()
    {
        return Err(in_use(ctx, ty, &table, at));
    }
    Ok(())
}

fn texts(table: &TableDescriptor) -> impl Iterator<Item = &String> {
    let defaults = table.columns.iter().filter_map(|c| c.default.as_ref());
    defaults.chain(table.indexes.iter().flat_map(|i| i.texts())).chain(table.checks.iter().map(|c| &c.expr))
}

fn would_break(names: &Names, holder: Type, text: &str) -> Error {
    Error::unsupported(format!(
        "changing what the expression {} of \"{}\" names",
        stored::split(text).1,
        names.type_name(holder).1
    ))
    .with_hint("Drop the default, check, index or view first, and make it anew afterwards.")
}

/// Does a stored expression of `of` name a type: in a cast, or as a constructor?
fn names_type(names: &Names, of: &TableDescriptor, text: &str, ty: Type) -> bool {
    let Some((schema, name)) =
        names.type_place(ty).filter(|(_, name)| text.to_lowercase().contains(&name.to_lowercase()))
    else {
        return false;
    };
    let tokens = Vec::from_iter(Lexer::new(text));
    let token = |at: usize| tokens.get(at).map_or("", |t| t.text);
    let is = |at: usize, name: &str| Parser::new(token(at)).label().is_ok_and(|word| word.value == name);
    (0..tokens.len()).filter(|at| is(*at, name)).any(|at| {
        let (before, is_meant) = match token(at.wrapping_sub(1)) {
            "." => (token(at.wrapping_sub(3)), is(at.wrapping_sub(2), schema)),
            before => (
                before,
                Type::from_sql_name(name).is_none()
                    && names.type_in(&of.schema, name).is_none_or(|nearer| nearer == ty),
            ),
        };
        let is_cast = before == "::" || before.eq_ignore_ascii_case("as");
        is_meant && (is_cast || ty.subtype().is_some() && token(at + 1) == "(")
    })
}

/// Refuses to rename or move a type that a stored expression names.
pub(super) fn check_unnamed(ctx: &DdlContext<'_>, ty: Type) -> Result<(), Error> {
    let names = ctx.names();
    let found = holders(&names.snapshot)
        .find_map(|(holder, parts)| Some((holder, texts(parts).find(|t| names_type(&names, parts, t, ty))?)));
    found.map_or(Ok(()), |(holder, text)| Err(would_break(&names, holder, text)))
}

/// After a composite type has changed: are stored expressions and views still understood?
pub(super) fn rebind(ctx: &DdlContext<'_>, ty: Type) -> Result<(), Error> {
    let (names, around) = (ctx.names(), containing(ctx, ty)?);
    let catalog = ctx.query.view(names.clone());
    let settings =
        isochrone_types::Settings { catalog: fixed_settings(&catalog).catalog, ..ctx.settings.clone() };
    for (holder, parts) in holders(&names.snapshot) {
        for text in texts(parts).filter(|t| around.contains(&holder) || names_type(&names, parts, t, ty)) {
            let column = parts.columns.iter().find(|c| c.default.as_ref() == Some(text));
            Formula::new(
                &catalog,
                &settings,
                parts,
                text,
                column.map_or(Yields::Any(Type::Text), Yields::Column),
            )
            .map_err(|e| would_break(&names, holder, text).with_detail(&e.message))?;
        }
    }
    for oid in around.iter().flat_map(|ty| view::users_of_type(ctx, ty.oid())) {
        let query = format!("SELECT * FROM {}", ctx.table(oid)?.sql_name());
        isochrone_plan::bind::view::define(&catalog, &settings, &query).map_err(|e| {
            Error::unsupported(format!("this change of a type that {} uses", described(ctx, oid)))
                .with_detail(&e.message)
        })?;
    }
    Ok(())
}

/// DROP TYPE, DROP DOMAIN.
pub(crate) async fn drop_named(
    ctx: &mut DdlContext<'_>,
    types: Vec<Type>,
    cascade: bool,
) -> Result<(), Error> {
    let names = ctx.names();
    let stands_alone = |ty: &Type| match ty {
        Type::Enum(_) => true,
        Type::Multirange(_) => ty.range_family().is_some_and(|family| types.contains(&family.0)),
        _ => names.snapshot.types.contains_key(&ty.oid()),
    };
    if let Some(ty) = types.iter().find(|ty| !stands_alone(ty)) {
        let message = format!(
            "cannot drop type {} because the table or type that it was made with requires it",
            names.type_name(*ty).1
        );
        return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
    }
    remove(ctx, types.into_iter().collect(), cascade).await
}

/// The types of a schema that is dropped.
pub(crate) async fn drop_in_schema(
    ctx: &mut DdlContext<'_>,
    schema: u32,
    cascade: bool,
) -> Result<(), Error> {
    let names = ctx.names();
    let enums = names.snapshot.enums.values().filter(|e| e.schema == schema).map(|e| Type::Enum(e.oid));
    let going: BTreeSet<_> =
        enums.chain(names.snapshot.types.values().filter(|t| t.schema == schema).map(|t| t.ty)).collect();
    for (schema, name) in going.iter().map(|ty| names.type_name(*ty)) {
        depended_on(ctx, &format!("schema {schema}"), &format!("type {name}"), cascade)?;
    }
    remove(ctx, going, true).await
}

/// These relations are about to go, and the types of their rows with them.
pub(crate) async fn before_drop_tables(
    ctx: &mut DdlContext<'_>,
    relations: &BTreeSet<u32>,
    cascade: bool,
) -> Result<(), Error> {
    let going = relations.iter().map(|oid| Type::row_of(*oid)).collect();
    let used = holders(&ctx.catalog()).any(|(_, parts)| {
        parts.columns.iter().any(|c| is_among(c, &going)) && !relations.contains(&parts.oid)
    });
    if used { remove(ctx, going, cascade).await } else { Ok(()) }
}

/// Drops types with what depends on them; of a table's row type or an extension's type, only that.
pub(crate) async fn remove(
    ctx: &mut DdlContext<'_>,
    mut going: BTreeSet<Type>,
    cascade: bool,
) -> Result<(), Error> {
    let names = ctx.names();
    let shown = |ty: Type| format!("type {}", names.type_name(ty).1);
    going.extend(
        going.clone().into_iter().filter_map(Type::range_family).flat_map(|family| [family.0, family.1]),
    );
    // A domain is younger than its base type, so one pass finds them all.
    for t in names.snapshot.types.values() {
        if let Some(value) = names.domain_value(t.ty)
            && is_among(value, &going)
            && going.insert(t.ty)
        {
            depended_on(ctx, &shown(value.declared()), &shown(t.ty), cascade)?;
        }
    }
    for &ty in &going {
        before_drop_type(ctx, &format!("type {}", names.type_name(ty).1), ty, cascade).await?;
        view::before_drop_type(ctx, ty.oid(), &names.type_name(ty).1, cascade).await?;
        for (holder, parts) in
            holders(&names.snapshot).filter(|(holder, parts)| !going.contains(holder) && parts.view.is_none())
        {
            ctx.check_hold()?;
            let is_type = names.snapshot.types.contains_key(&holder.oid());
            let is_computed = |c: &ColumnDescriptor| {
                c.generated == Generated::Stored && c.default.iter().any(|t| names_type(&names, parts, t, ty))
            };
            for c in parts.columns.iter().filter(|c| is_of(c, ty) || is_computed(c)) {
                let of =
                    if is_type { format!("composite {}", shown(holder)) } else { described(ctx, parts.oid) };
                depended_on(ctx, &shown(ty), &format!("column {} of {of}", c.name), cascade)?;
                if is_type {
                    change_attributes(
                        ctx,
                        descriptor(ctx, holder)?,
                        &[AttributeChange::Drop { name: c.name.clone(), if_exists: true }],
                    )?;
                } else {
                    let table = ctx.lock_table(parts.oid).await?;
                    column::remove(ctx, &table, &c.name, true, true).await?;
                }
            }
            if texts(parts).any(|t| names_type(&names, parts, t, ty)) {
                remove_expressions(ctx, holder, ty, cascade).await?;
            }
        }
    }
    for oid in going
        .into_iter()
        .map(Type::oid)
        .filter(|oid| names.snapshot.enums.contains_key(oid) || names.snapshot.types.contains_key(oid))
    {
        ctx.remove_row(oid, |c| _ = (c.enums.remove(&oid), c.types.remove(&oid)))?;
    }
    Ok(())
}

/// Drops the defaults, checks and indexes of a table or domain that name a type.
async fn remove_expressions(
    ctx: &mut DdlContext<'_>,
    holder: Type,
    ty: Type,
    cascade: bool,
) -> Result<(), Error> {
    let names = ctx.names();
    let Some(old) = names.parts_of(holder) else { return Ok(()) };
    let (mut new, goes) = (TableDescriptor::clone(old), |text: &String| names_type(&names, old, text, ty));
    for text in texts(old).filter(|text| goes(text)) {
        depended_on(
            ctx,
            &format!("type {}", names.type_name(ty).1),
            &format!("expression {} of {}", stored::split(text).1, names.type_name(holder).1),
            cascade,
        )?;
    }
    new.columns.iter_mut().for_each(|c| _ = c.default.take_if(|text| goes(text)));
    new.checks.retain(|c| !goes(&c.expr));
    ctx.state.on_commit.extend(
        new.indexes.extract_if(.., |i| i.texts().any(goes)).map(|i| Action::ClearIndex(old.table_id, i.id)),
    );
    put_table_or_parts(ctx, new).await
}

/// Writes a table, or the parts of a domain, whose expressions have changed.
pub(crate) async fn put_table_or_parts(ctx: &mut DdlContext<'_>, new: TableDescriptor) -> Result<(), Error> {
    match descriptor(ctx, Type::nth_domain(new.oid)) {
        Ok(domain) => put(ctx, super::TypeDescriptor { parts: Arc::new(new), ..domain }),
        Err(_) => ctx.lock(new.oid).await.and_then(|()| ctx.put_table(new)),
    }
}
