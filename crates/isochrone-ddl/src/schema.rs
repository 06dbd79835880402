//! Schemas. `public` is there without a row in the catalog, until it is renamed or dropped.

use isochrone_base::version;
use isochrone_catalog::descriptor::{ExtensionDescriptor, SchemaDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::snapshot::VIRTUAL_SCHEMAS;
use isochrone_syntax::ast::{CreateSchema, Role};
use isochrone_types::{Error, SessionInfo, SqlState};

use crate::access;
use crate::relation::relocate;
use crate::routine::drop_dependents;
use crate::types::drop_in_schema;
use crate::{DdlContext, drop, extension};

/// The name of the schema that a statement creates in this session.
pub fn schema_name<'a>(create: &'a CreateSchema, session: &'a SessionInfo) -> &'a str {
    match (&create.name, &create.owner) {
        (Some(name), _) | (None, Some(Role::Named(name))) => name,
        (None, Some(Role::Session)) => &session.session_user,
        (None, _) => &session.current_user,
    }
}

fn check_new(ctx: &DdlContext<'_>, name: &str) -> Result<(), Error> {
    if name.starts_with("pg_") {
        return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
            .with_detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    if ctx.names().has_schema(name) {
        return Err(Error::new(SqlState::DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists")));
    }
    Ok(())
}

/// CREATE SCHEMA.
pub(crate) async fn create(ctx: &mut DdlContext<'_>, create: &CreateSchema) -> Result<(), Error> {
    let name = schema_name(create, ctx.query.session()).to_owned();
    ctx.begin().await?;
    ctx.require_on_database("C")?;
    match check_new(ctx, &name) {
        Err(e) if create.if_not_exists && e.sqlstate == SqlState::DUPLICATE_SCHEMA => {
            ctx.notice("42P06", format!("{}, skipping", e.message));
            return Ok(());
        }
        other => other?,
    }
    ctx.require_version(version::CATALOG, "CREATE SCHEMA")?;
    let oid = ctx.db.new_oid().await?;
    ctx.put_schema(SchemaDescriptor { oid, name: Some(name) })?;
    create.owner.iter().try_for_each(|role| access::first_owner(ctx, oid, Kind::Schema, role))
}

/// DROP SCHEMA.
pub(crate) async fn drop(
    ctx: &mut DdlContext<'_>,
    if_exists: bool,
    names: &[&str],
    cascade: bool,
) -> Result<(), Error> {
    let (mut schemas, mut relations) = (Vec::new(), Vec::new());
    for name in names {
        let Some(oid) = ctx.catalog().schema_oid(name) else {
            let error = no_schema(name);
            if if_exists {
                ctx.notice("00000", format!("{}, skipping", error.message));
                continue;
            }
            return Err(error);
        };
        ctx.names().require_owner(oid, Kind::Schema)?;
        if VIRTUAL_SCHEMAS.contains(name) {
            return Err(Error::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("cannot drop schema {name} because it is required by the database system"),
            ));
        }
        let within = ctx.catalog().relations_in(name);
        if let (false, Some(first)) = (cascade, within.first()) {
            return Err(drop::restricted(&format!("schema {name}"), &drop::described(ctx, *first)));
        }
        relations.extend(within);
        schemas.push((oid, name));
    }
    if schemas.is_empty() {
        return Ok(());
    }
    ctx.require_version(version::CATALOG, "DROP SCHEMA")?;
    match relations.as_slice() {
        [] => {}
        [one] => ctx.notice("00000", format!("drop cascades to {}", drop::described(ctx, *one))),
        many => ctx.notice("00000", format!("drop cascades to {} other objects", many.len())),
    }
    drop::drop_relations(ctx, &relations, cascade).await?;
    for (oid, name) in schemas {
        let within = extension::within(ctx, name);
        for one in &within {
            drop::depended_on(ctx, &format!("schema {name}"), &format!("extension {}", one.name), cascade)?;
        }
        if ctx.names().is_superuser() {
            extension::remove(ctx, within, cascade).await?;
        } else {
            // Its types work without it, so others may have used them before this role created it.
            within.iter().try_for_each(|one| ctx.remove_extension_row(one.oid))?;
        }
        drop_dependents(ctx, "the schema", |r| r.schema == oid, cascade).await?;
        drop_in_schema(ctx, oid, cascade).await?;
        ctx.put_schema(SchemaDescriptor { oid, name: None })?;
    }
    Ok(())
}

/// ALTER SCHEMA .. RENAME TO.
pub(crate) async fn alter(ctx: &mut DdlContext<'_>, old: &str, new: &str) -> Result<(), Error> {
    let oid = ctx.catalog().schema_oid(old).ok_or_else(|| no_schema(old))?;
    ctx.names().require_owner(oid, Kind::Schema)?;
    ctx.require_on_database("C")?;
    check_new(ctx, new)?;
    if VIRTUAL_SCHEMAS.contains(&old) {
        let message = format!("permission denied for schema {old}");
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
    }
    ctx.require_version(version::CATALOG, "ALTER SCHEMA")?;
    rename(ctx, oid, old, new.to_owned()).await
}

/// Everything in the schema says so, and so do the names in defaults.
async fn rename(ctx: &mut DdlContext<'_>, oid: u32, old: &str, new: String) -> Result<(), Error> {
    let catalog = ctx.catalog();
    let tables = catalog.tables().filter(|t| t.schema == old).map(|t| (t.oid, t.name.clone()));
    let sequences = catalog.sequences().filter(|s| s.schema == old).map(|s| (s.oid, s.name.clone()));
    let moved = tables.chain(sequences).map(|(oid, name)| (oid, (new.clone(), name))).collect();
    relocate(ctx, moved).await?;
    for within in extension::within(ctx, old) {
        ctx.put_extension(ExtensionDescriptor { schema: new.clone(), ..within })?;
    }
    ctx.put_schema(SchemaDescriptor { oid, name: Some(new) })
}
