//! CREATE, ALTER and DROP TYPE of enums.
//!
//! A value holds its label's place in the order, which never changes: adding or renaming a label rewrites no row. A change
//! locks the tables that use the type, so that no running statement meets a label that it does not know.
//!
//! Failure: 54000 when no place is left between two labels; 0A000 for a new name while a default or check has the old one.

use std::sync::Arc;

use isochrone_types::catalog::Label;
use isochrone_types::types::ENUM_OIDS;
use isochrone_types::{Error, SqlState, Type};
use sqlparser::ast::{
    self, AlterTypeAddValuePosition as Position, AlterTypeOperation, Ident, ObjectName,
    UserDefinedTypeRepresentation,
};

use super::{DdlContext, IDENTIFIER_BYTES_MAX, RelationChange, fold, schema::check_version};
use crate::catalog::types::{EnumDescriptor, no_type};
use crate::catalog::{Name, codec, names::no_schema, store};
use crate::descriptor::TableDescriptor;
use crate::session::kv_error;

/// Most labels of an enum; more are 54000.
const LABELS_MAX: usize = 10_000;

/// May the table's columns have their types?
pub(super) fn check_columns(ctx: &DdlContext<'_>, table: &TableDescriptor) -> Result<(), Error> {
    for c in &table.columns {
        if c.ty.element().unwrap_or(c.ty) == Type::Record {
            return Err(Error::new(
                SqlState::INVALID_TABLE_DEFINITION,
                format!("column \"{}\" has pseudo-type {}", c.name, c.ty),
            ));
        }
        if !ctx.store().has_version(c.ty.since()) {
            check_version(ctx, &format!("a column of type {}", c.ty))?;
        }
    }
    Ok(())
}

fn put(ctx: &mut DdlContext<'_>, e: EnumDescriptor) -> Result<(), Error> {
    if ctx.catalog().enums.values().any(|o| o.oid != e.oid && o.schema == e.schema && o.name == e.name) {
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("type \"{}\" already exists", e.name)));
    }
    ctx.txn
        .put(store::descriptor_key(ctx.database.oid, e.oid), Some(codec::encode_enum(&e).into()))
        .map_err(kv_error)?;
    ctx.edit(|c| _ = c.enums.insert(e.oid, Arc::new(e)));
    Ok(())
}

fn named(ctx: &DdlContext<'_>, name: &Name) -> Result<EnumDescriptor, Error> {
    ctx.names().find_enum(name).map(|e| EnumDescriptor::clone(e)).ok_or_else(|| no_type(&name.name))
}

fn schema_for(ctx: &DdlContext<'_>, name: &Name) -> Result<u32, Error> {
    let schema = ctx.names().schema_for(name)?;
    ctx.catalog().schema_oid(&schema).ok_or_else(|| no_schema(&schema))
}

/// The columns of this type or of its arrays: table and name.
fn columns_of(ctx: &DdlContext<'_>, oid: u32) -> Vec<(Arc<TableDescriptor>, String)> {
    let catalog = ctx.catalog();
    let all = catalog.tables().flat_map(|t| t.columns.iter().map(move |c| (t, c)));
    all.filter(|(_, c)| c.ty.element().unwrap_or(c.ty) == Type::Enum(oid))
        .map(|(t, c)| (t.clone(), c.name.clone()))
        .collect()
}

fn new_name(labels: &[Label], label: &Ident) -> Result<String, Error> {
    let name = &label.value;
    if label.quote_style != Some('\'') {
        return Err(Error::syntax(format!("syntax error at or near \"{name}\"")));
    }
    if name.len() > IDENTIFIER_BYTES_MAX {
        return Err(Error::new(SqlState::INVALID_NAME, format!("invalid enum label \"{name}\"")));
    }
    if labels.iter().any(|l| l.name == *name) {
        return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("enum label \"{name}\" already exists")));
    }
    Ok(name.clone())
}

fn position(labels: &[Label], label: &Ident) -> Result<usize, Error> {
    labels
        .iter()
        .position(|l| l.name == label.value)
        .ok_or_else(|| Error::invalid_parameter(format!("\"{}\" is not an existing enum label", label.value)))
}

async fn add(
    ctx: &mut DdlContext<'_>,
    labels: &mut Vec<Label>,
    at: usize,
    label: &Ident,
) -> Result<(), Error> {
    ctx.settings.interrupt.check()?;
    let name = new_name(labels, label)?;
    let order = match (labels[..at].last(), labels.get(at)) {
        (Some(before), Some(after)) => before.order.midpoint(after.order),
        (None, Some(after)) => after.order - 1.0,
        (before, None) => before.map_or(1.0, |l| l.order + 1.0),
    };
    if labels.len() == LABELS_MAX || labels.iter().any(|l| l.order == order) {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("the enum has no place left for label \"{name}\""),
        ));
    }
    labels.insert(at, Label { oid: store::new_oid(ctx.store()).await?, order, name });
    Ok(())
}

/// CREATE TYPE.
pub(super) async fn create(
    ctx: &mut DdlContext<'_>,
    name: &ObjectName,
    form: &Option<UserDefinedTypeRepresentation>,
) -> Result<String, Error> {
    let Some(UserDefinedTypeRepresentation::Enum { labels: given }) = form else {
        return Err(Error::unsupported("CREATE TYPE other than AS ENUM"));
    };
    let (tag, name) = ("CREATE TYPE".to_owned(), Name::of(name)?);
    ctx.begin().await?;
    check_version(ctx, &tag)?;
    let (schema, mut labels) = (schema_for(ctx, &name)?, Vec::new());
    let oid = ENUM_OIDS.step_by(2).nth(store::new_oid(ctx.store()).await? as usize);
    let oid = oid.ok_or_else(|| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "no oid is left for a type"))?;
    for (at, label) in given.iter().enumerate() {
        add(ctx, &mut labels, at, label).await?;
    }
    put(ctx, EnumDescriptor { oid, schema, name: name.name, labels: labels.into() }).map(|()| tag)
}

/// Stored expressions are text: refuses a change after which one of them would no longer be understood.
fn check_unmentioned(ctx: &DdlContext<'_>, oid: u32, mentions: &[String]) -> Result<(), Error> {
    for (table, _) in columns_of(ctx, oid) {
        let defaults = table.columns.iter().filter_map(|c| c.default.as_ref());
        let predicates = table.indexes.iter().flat_map(|i| i.texts());
        let mut texts = defaults.chain(predicates).chain(table.checks.iter().map(|c| &c.expr));
        if let Some(text) = texts
            .find(|t| mentions.iter().any(|m| t.to_lowercase().replace('"', "").contains(&m.to_lowercase())))
        {
            return Err(Error::unsupported(format!(
                "renaming what the expression {text} of table \"{}\" names",
                table.name
            ))
            .with_hint("Drop the default, check or index first, and make it anew afterwards."));
        }
    }
    Ok(())
}

/// ALTER TYPE .. ADD VALUE, RENAME VALUE, RENAME TO.
pub(super) async fn alter(ctx: &mut DdlContext<'_>, alter: &ast::AlterType) -> Result<String, Error> {
    let (tag, name) = ("ALTER TYPE".to_owned(), Name::of(&alter.name)?);
    ctx.begin().await?;
    let e = named(ctx, &name)?;
    let mut labels = e.labels.to_vec();
    match &alter.operation {
        AlterTypeOperation::Rename(to) => {
            return relocate(ctx, &name, &RelationChange::Name(fold(&to.new_name))).map(|()| tag);
        }
        AlterTypeOperation::AddValue(new) if new.if_not_exists && position(&labels, &new.value).is_ok() => {
            ctx.notice("42710", format!("enum label \"{}\" already exists, skipping", new.value.value));
            return Ok(tag);
        }
        AlterTypeOperation::AddValue(new) => {
            let at = match &new.position {
                None => labels.len(),
                Some(Position::Before(l)) => position(&labels, l)?,
                Some(Position::After(l)) => position(&labels, l)? + 1,
            };
            add(ctx, &mut labels, at, &new.value).await?;
        }
        AlterTypeOperation::RenameValue(rename) => {
            let at = position(&labels, &rename.from)?;
            super::view::check_label(ctx, e.oid, &rename.from.value)?;
            labels[at].name = new_name(&labels, &rename.to)?;
            check_unmentioned(ctx, e.oid, &[rename.from.value.replace('\'', "''")])?;
        }
    }
    for (table, _) in columns_of(ctx, e.oid) {
        ctx.lock(table.oid).await?;
    }
    put(ctx, EnumDescriptor { labels: labels.into(), ..e }).map(|()| tag)
}

/// ALTER TYPE .. RENAME TO, SET SCHEMA, OWNER TO.
pub(super) fn relocate(ctx: &mut DdlContext<'_>, name: &Name, change: &RelationChange) -> Result<(), Error> {
    let mut e = named(ctx, name)?;
    let casts = ["::", ".", " AS "].map(|before| format!("{before}{}", e.name));
    match change {
        RelationChange::Name(new) => e.name = new.clone(),
        RelationChange::Schema(new) => {
            e.schema = schema_for(ctx, &Name { schema: Some(new.clone()), ..Name::default() })?
        }
        _ => return Ok(()),
    }
    check_unmentioned(ctx, e.oid, &casts)?;
    put(ctx, e)
}

/// DROP TYPE.
pub(super) async fn drop(
    ctx: &mut DdlContext<'_>,
    if_exists: bool,
    names: &[ObjectName],
    cascade: bool,
) -> Result<String, Error> {
    ctx.begin().await?;
    for name in names {
        match named(ctx, &Name::of(name)?) {
            Err(e) if if_exists => ctx.notice("00000", format!("{}, skipping", e.message)),
            e => remove(ctx, &e?, cascade).await?,
        }
    }
    Ok("DROP TYPE".to_owned())
}

/// The enums of a schema that is dropped.
pub(super) async fn drop_in_schema(
    ctx: &mut DdlContext<'_>,
    schema: u32,
    cascade: bool,
) -> Result<(), Error> {
    let within: Vec<_> = ctx.catalog().enums.values().filter(|e| e.schema == schema).cloned().collect();
    for e in within {
        if !cascade {
            return Err(depended_on(
                &format!("schema {}", ctx.names().type_name(Type::Enum(e.oid)).0),
                &format!("type {}", e.name),
            ));
        }
        remove(ctx, &e, true).await?;
    }
    Ok(())
}

fn depended_on(what: &str, by: &str) -> Error {
    Error::new(
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
        format!("cannot drop {what} because other objects depend on it"),
    )
    .with_detail(format!("{by} depends on {what}"))
    .with_hint("Use DROP ... CASCADE to drop the dependent objects too.")
}

async fn remove(ctx: &mut DdlContext<'_>, e: &EnumDescriptor, cascade: bool) -> Result<(), Error> {
    super::view::before_drop_type(ctx, e.oid, &e.name, cascade).await?;
    while let Some((table, column)) = columns_of(ctx, e.oid).pop() {
        let dependent = format!("column {column} of table {}", table.name);
        if !cascade {
            return Err(depended_on(&format!("type {}", e.name), &dependent));
        }
        ctx.notice("00000", format!("drop cascades to {dependent}"));
        let table = ctx.lock_table(table.oid).await?;
        super::column::remove(ctx, &table, &column, false, true).await?;
    }
    ctx.txn.put(store::descriptor_key(ctx.database.oid, e.oid), None).map_err(kv_error)?;
    ctx.edit(|c| _ = c.enums.remove(&e.oid));
    Ok(())
}
