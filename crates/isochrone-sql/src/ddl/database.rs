//! Databases: catalogs beside each other in one cluster, which share nothing but oids.
//!
//! The first one bears the cluster's name. `postgres` and `template1` are there from the start, for clients that look for
//! them. A new database begins empty: there are no templates to copy tables from.

use std::time::Duration;

use isochrone_base::version;
use isochrone_types::{Error, SqlState};

use super::schema::check_version;
use super::{DdlContext, drop};
use crate::catalog::snapshot::{FIRST_DATABASE, PUBLIC_OID};
use crate::catalog::{codec, store};
use crate::descriptor::DatabaseDescriptor;
use crate::session::kv_error;

/// A client that has just left may still have its session: so often, and so far apart, sessions are looked for.
const LEAVING: (usize, Duration) = (50, Duration::from_millis(20));

/// CREATE, ALTER and DROP DATABASE.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DatabaseStatement {
    /// CREATE DATABASE.
    Create {
        /// Name.
        name: String,
        /// TEMPLATE.
        template: Option<String>,
    },
    /// ALTER DATABASE .. RENAME TO.
    Rename {
        /// Old name.
        name: String,
        /// New name.
        to: String,
    },
    /// ALTER DATABASE in forms that change nothing here (OWNER TO, CONNECTION LIMIT).
    Keep {
        /// Name.
        name: String,
    },
    /// DROP DATABASE.
    Drop {
        /// Name.
        name: String,
        /// IF EXISTS.
        if_exists: bool,
        /// WITH (FORCE).
        force: bool,
    },
}

impl DatabaseStatement {
    /// Its command tag.
    pub fn tag(&self) -> &'static str {
        match self {
            DatabaseStatement::Create { .. } => "CREATE DATABASE",
            DatabaseStatement::Rename { .. } | DatabaseStatement::Keep { .. } => "ALTER DATABASE",
            DatabaseStatement::Drop { .. } => "DROP DATABASE",
        }
    }
}

pub(super) fn missing(name: &str) -> Error {
    Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

fn in_use(message: String) -> Error {
    Error::new(SqlState::OBJECT_IN_USE, message)
}

/// Runs one of them.
pub async fn run(ctx: &mut DdlContext<'_>, statement: &DatabaseStatement) -> Result<String, Error> {
    let tag = statement.tag();
    ctx.begin().await?;
    match statement {
        DatabaseStatement::Create { name, template } => {
            check_free(ctx, name)?;
            check_version(ctx, tag)?;
            let template = template.as_deref().unwrap_or("template1");
            let source = if template == "template0" { None } else { find(ctx, template) };
            match source {
                None if template != "template0" => {
                    let message = format!("template database \"{template}\" does not exist");
                    return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
                }
                Some(source) if !ctx.root().of(source).is_untouched() => {
                    return Err(Error::unsupported("a template database with objects"));
                }
                _ => {}
            }
            let oid = store::new_oid(ctx.store()).await?;
            put(ctx, DatabaseDescriptor { oid, name: name.clone() })?;
        }
        DatabaseStatement::Keep { name } => {
            find(ctx, name).ok_or_else(|| missing(name))?;
        }
        DatabaseStatement::Rename { name, to } => {
            let oid = find(ctx, name).ok_or_else(|| missing(name))?;
            check_free(ctx, to)?;
            check_made(ctx, oid, name, "rename")?;
            check_unused(ctx, name).await?;
            put(ctx, DatabaseDescriptor { oid, name: to.clone() })?;
        }
        DatabaseStatement::Drop { name, if_exists, force } => {
            let Some(oid) = find(ctx, name) else {
                if !*if_exists {
                    return Err(missing(name));
                }
                ctx.notice("00000", format!("database \"{name}\" does not exist, skipping"));
                return Ok(tag.to_string());
            };
            check_made(ctx, oid, name, "drop")?;
            if *force {
                ctx.db.sessions().iter().filter(|s| s.database == *name).for_each(|s| s.cancel.terminate());
            } else {
                check_unused(ctx, name).await?;
            }
            drop_database(ctx, oid).await?;
        }
    }
    Ok(tag.to_string())
}

/// In the transaction's catalog: the gateway's may not have heard of the last change yet.
fn find(ctx: &DdlContext<'_>, name: &str) -> Option<u32> {
    if name == ctx.db.name() {
        return Some(FIRST_DATABASE);
    }
    ctx.root().databases().find(|(n, _)| ***n == *name).map(|(_, oid)| oid)
}

/// 55006 while a session of this gateway is connected to the database.
async fn check_unused(ctx: &mut DdlContext<'_>, name: &str) -> Result<(), Error> {
    for _ in 0..LEAVING.0 {
        if ctx.db.sessions().iter().all(|s| s.database != name) {
            return Ok(());
        }
        ctx.db.timer().sleep(LEAVING.1).await;
    }
    Err(in_use(format!("database \"{name}\" is being accessed by other users")))
}

fn check_free(ctx: &DdlContext<'_>, name: &str) -> Result<(), Error> {
    if name == "template0" || find(ctx, name).is_some() {
        let message = format!("database \"{name}\" already exists");
        return Err(Error::new(SqlState::DUPLICATE_DATABASE, message));
    }
    Ok(())
}

/// Only what CREATE DATABASE made can be renamed and dropped, from another database.
fn check_made(ctx: &DdlContext<'_>, oid: u32, name: &str, verb: &str) -> Result<(), Error> {
    if oid == ctx.database.oid && verb == "rename" {
        let message = "current database cannot be renamed";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if oid == ctx.database.oid {
        return Err(in_use("cannot drop the currently open database".to_string()));
    }
    if oid < store::FIRST_USER_OID {
        let message = format!("cannot {verb} database {name}, which every cluster has");
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    Ok(())
}

fn put(ctx: &mut DdlContext<'_>, database: DatabaseDescriptor) -> Result<(), Error> {
    let row = codec::encode_database(&database);
    let key = store::descriptor_key(FIRST_DATABASE, database.oid);
    ctx.txn.put(key, Some(row.into())).map_err(kv_error)?;
    ctx.edit_root(|root| root.put_database(database));
    Ok(())
}

async fn drop_database(ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
    let own = std::mem::replace(&mut ctx.database.oid, oid);
    let dropped = drop_content(ctx).await;
    ctx.database.oid = own;
    dropped?;
    ctx.txn.put(store::descriptor_key(FIRST_DATABASE, oid), None).map_err(kv_error)?;
    ctx.edit_root(|root| root.remove_database(oid));
    Ok(())
}

async fn drop_content(ctx: &mut DdlContext<'_>) -> Result<(), Error> {
    let catalog = ctx.catalog();
    let mut relations = Vec::new();
    let mut rows = vec![PUBLIC_OID];
    for (schema, oid) in catalog.schemas() {
        relations.extend(catalog.relations_in(schema));
        rows.push(oid);
    }
    rows.extend(catalog.extensions().map(|e| e.oid));
    drop::drop_relations(ctx, &relations, true).await?;
    for oid in rows {
        ctx.put_comment(oid, None)?;
        ctx.txn.put(store::descriptor_key(ctx.database.oid, oid), None).map_err(kv_error)?;
    }
    Ok(())
}

/// V1, for everything that is stored for a database beside the first.
pub(super) fn check_place(ctx: &DdlContext<'_>) -> Result<(), Error> {
    if ctx.database.oid == FIRST_DATABASE || ctx.store().has_version(version::CATALOG) {
        return Ok(());
    }
    check_version(ctx, "a change of this database")
}
