//! Databases: catalogs beside each other in one cluster, which share their roles.
//!
//! The first one bears the cluster's name. `postgres` and `template1` are there from the start, for clients that look for
//! them. A new one is a copy of its template: the same oids, with new table ids and counters.

use std::time::Duration;

use isochrone_base::keyspace::{table_prefix, table_range};
use isochrone_base::{Bytes, version};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::descriptor::{DatabaseDescriptor, IndexState};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::large_objects::LargeObjects;
use isochrone_catalog::oids;
use isochrone_catalog::roles::PUBLIC;
use isochrone_catalog::rows::BATCH_ROWS;
use isochrone_catalog::settings::parse_bool;
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::store;
use isochrone_gateway::gateways::tell;
use isochrone_gateway::messages::{Answer, Message};
use isochrone_gateway::sessions;
use isochrone_gateway::subscription::Subscription;
use isochrone_kv::ScanOptions;
use isochrone_syntax::ast::{DatabaseAction, DatabaseOption, Role};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::access;
use crate::collation;
use crate::{Action, DdlContext, regions};

/// A client that has just left may still have its session: so often, and so far apart, sessions are looked for.
const LEAVING: (u32, Duration) = (50, Duration::from_millis(20));
const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: BATCH_ROWS };

pub(crate) fn missing(name: &str) -> Error {
    Error::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

fn in_use(message: String) -> Error {
    Error::new(SqlState::OBJECT_IN_USE, message)
}

/// CREATE, ALTER and DROP DATABASE.
pub(crate) async fn run(ctx: &mut DdlContext<'_>, name: &str, action: &DatabaseAction) -> Result<(), Error> {
    ctx.begin().await?;
    match action {
        DatabaseAction::Create(options) => create(ctx, name, options).await,
        DatabaseAction::Options(_) => Err(Error::unsupported("changing the options of a database")),
        DatabaseAction::Setting(change) => access::set_default(ctx, PUBLIC, named(ctx, name)?, change).await,
        DatabaseAction::RefreshCollation => collation::database::refresh(ctx, named(ctx, name)?),
        DatabaseAction::Regions(change) => regions::alter(ctx, named(ctx, name)?, change).await,
        DatabaseAction::Drop { if_exists, force } => {
            let Some(oid) = find(ctx, name) else { return ctx.skip_if(*if_exists, missing(name)) };
            check_made(ctx, oid, name, "drop")?;
            if Subscription::all(&**ctx.db.store()).await?.iter().any(|s| s.database == oid) {
                return Err(in_use(format!("database \"{name}\" is being used by a subscription")));
            }
            if *force {
                require_signals(ctx, name).await?;
            }
            vacate(ctx, oid, name, *force).await?;
            drop_database(ctx, oid).await
        }
    }
}

fn check_option(option: &DatabaseOption) -> Result<(), Error> {
    let value = option.value.as_deref().map(str::to_ascii_lowercase);
    match (option.name.as_str(), value.as_deref()) {
        ("encoding", Some(value)) if !["utf8", "utf-8", "unicode", "6"].contains(&value) => {
            Err(Error::unsupported(format!("database encoding {}", value.to_ascii_uppercase())))
        }
        ("connection_limit", Some(limit)) if !limit.starts_with('-') => {
            Err(Error::unsupported("CONNECTION LIMIT"))
        }
        ("allow_connections", Some(value)) if parse_bool(value) != Some(true) => {
            Err(Error::unsupported("ALLOW_CONNECTIONS false"))
        }
        ("owner" | "template" | "encoding" | "connection_limit" | "allow_connections", _)
        | (
            "lc_collate" | "lc_ctype" | "locale" | "icu_locale" | "locale_provider" | "collation_version",
            _,
        )
        | ("builtin_locale" | "icu_rules", _)
        | ("strategy" | "tablespace" | "is_template" | "oid", _) => Ok(()),
        (name, _) if regions::OPTIONS.contains(&name) => Ok(()),
        (name, _) => Err(Error::syntax(format!("option \"{name}\" not recognized"))),
    }
}

async fn create(ctx: &mut DdlContext<'_>, name: &str, options: &[DatabaseOption]) -> Result<(), Error> {
    options.iter().try_for_each(check_option)?;
    let given = |name| options.iter().rfind(|option| option.name == name)?.value.as_deref();
    ctx.names().require_attribute("createdb", "create database")?;
    check_free(ctx, name)?;
    ctx.require_version(version::CATALOG, "CREATE DATABASE")?;
    if given("is_template").and_then(parse_bool) == Some(true) {
        ctx.notice(
            "00000",
            "IS_TEMPLATE has no effect: only the owner and superusers can copy a database".into(),
        );
    }
    let template = given("template").unwrap_or("template1");
    let source = find(ctx, template);
    if let Some(source) = source.filter(|_| template != "template1") {
        ctx.names().require_owner(source, Kind::Database)?;
    }
    if source.is_none() && template != "template0" {
        return Err(Error::new(
            SqlState::INVALID_CATALOG_NAME,
            format!("template database \"{template}\" does not exist"),
        ));
    }
    let oid = ctx.db.new_oid().await?;
    put(ctx, DatabaseDescriptor { oid, name: name.to_owned() })?;
    let owner = given("owner").map_or(Role::Current, |name| Role::Named(name.to_owned()));
    access::first_owner(ctx, oid, Kind::Database, &owner)?;
    if let Some(source) = source {
        let own = std::mem::replace(&mut ctx.database.oid, source);
        let copied = copy_content(ctx, oid).await;
        ctx.database.oid = own;
        copied?;
    }
    collation::database::set_locale(ctx, oid, options)?;
    regions::create(ctx, oid, options).await
}

pub(crate) async fn rename(ctx: &mut DdlContext<'_>, name: &str, to: &str) -> Result<(), Error> {
    let oid = named(ctx, name)?;
    ctx.names().require_attribute("createdb", "rename database")?;
    check_free(ctx, to)?;
    check_made(ctx, oid, name, "rename")?;
    vacate(ctx, oid, name, false).await?;
    put(ctx, DatabaseDescriptor { oid, name: to.to_owned() })
}

/// In the transaction's catalog: the gateway's may not have heard of the last change yet.
fn find(ctx: &DdlContext<'_>, name: &str) -> Option<u32> {
    if name == ctx.db.name() {
        return Some(FIRST_DATABASE);
    }
    ctx.root().databases().find(|(n, _)| ***n == *name).map(|(_, oid)| oid)
}

/// The oid of a database; 3D000 if there is none.
pub fn named(ctx: &DdlContext<'_>, name: &str) -> Result<u32, Error> {
    find(ctx, name).ok_or_else(|| missing(name))
}

/// 55006 while a session of any gateway is connected to the database.
async fn vacate(ctx: &mut DdlContext<'_>, database: u32, name: &str, force: bool) -> Result<(), Error> {
    // Its job has a session, as the consumer of a slot has.
    let catalog = ctx.root().of(database);
    if let Some(topic) = catalog.topics().find(|topic| topic.topic_source().is_some() && !force) {
        return Err(in_use(format!("database \"{name}\" is being used by change topic \"{}\"", topic.name))
            .with_hint("Drop the topic first, or drop the database WITH (FORCE)."));
    }
    // Before version 3 the roles of the sessions at other gateways are not known, so they were not checked.
    let may_force = ctx.store().has_version(version::CONCURRENCY) || ctx.names().is_superuser();
    let message = Message::Vacate { database, force: force && may_force };
    let (db, accessed) = (ctx.db, || in_use(format!("database \"{name}\" is being accessed by other users")));
    let left_here =
        db.sessions().ended.until(|| force || db.sessions().vacate(&db.catalog().current(), database, false));
    db.timer().timeout(LEAVING.1 * LEAVING.0, left_here).await.ok_or_else(accessed)?;
    // Other gateways do not announce the end of a session.
    for _ in 0..LEAVING.0 {
        let answers = tell(ctx.store(), &message).await.map_err(kv_error)?;
        if ctx.db.sessions().vacate(&ctx.db.catalog().current(), database, force)
            && answers.iter().all(|(_, answer)| *answer == Ok(Answer::Done))
        {
            return Ok(());
        }
        ctx.db.timer().sleep(LEAVING.1).await;
    }
    Err(accessed())
}

/// The current role may end all sessions of a database, at whichever node they are.
async fn require_signals(ctx: &mut DdlContext<'_>, name: &str) -> Result<(), Error> {
    let (all, names) = (sessions::list(ctx.db).await, ctx.names());
    if let Some(missing) = all.missing.first().filter(|_| !names.is_superuser()) {
        return Err(in_use(format!("database \"{name}\" may have sessions that cannot be ended: {missing}")));
    }
    let mut inside = all.items.iter().filter(|(_, session)| session.database == name);
    inside.try_for_each(|(_, session)| names.require_signal(session.role))
}

/// Fails with 42P04 if a database has this name.
pub fn check_free(ctx: &DdlContext<'_>, name: &str) -> Result<(), Error> {
    if name == "template0" || find(ctx, name).is_some() {
        let message = format!("database \"{name}\" already exists");
        return Err(Error::new(SqlState::DUPLICATE_DATABASE, message));
    }
    Ok(())
}

/// Only what CREATE DATABASE made can be renamed and dropped, from another database.
fn check_made(ctx: &DdlContext<'_>, oid: u32, name: &str, verb: &str) -> Result<(), Error> {
    ctx.names().require_owner(oid, Kind::Database)?;
    if oid == ctx.database.oid && verb == "rename" {
        let message = "current database cannot be renamed";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if oid == ctx.database.oid {
        return Err(in_use("cannot drop the currently open database".to_string()));
    }
    if oid < oids::FIRST_USER_OID {
        let message = format!("cannot {verb} database {name}, which every cluster has");
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    Ok(())
}

/// Stores the descriptor of a database.
pub fn put(ctx: &mut DdlContext<'_>, database: DatabaseDescriptor) -> Result<(), Error> {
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
    if ctx.store().has_version(version::ADVISORY_MANAGERS) {
        ctx.txn.put(isochrone_gateway::advisory::managers_key(oid), None).map_err(kv_error)?;
    }
    ctx.edit_root(|root| root.remove_database(oid));
    access::forget_database(ctx, oid)
}

/// Copies the context's database into a new one. Its tables are locked meanwhile.
async fn copy_content(ctx: &mut DdlContext<'_>, target: u32) -> Result<(), Error> {
    // Open DDL in the template ends first. If it commits, the statement runs again.
    ctx.exclude_ddl_in_database().await?;
    let (source, mut copies) = (ctx.catalog(), Vec::new());
    for table in source.tables() {
        ctx.lock(table.oid).await?;
    }
    ctx.txn.refresh().await.map_err(kv_error)?;
    if source.topics().next().is_some() {
        return Err(Error::unsupported("a template that has topics"));
    }
    ctx.db.copy_database_zones(source.database, target).await?;
    let [from, to] = [source.database, target].map(LargeObjects);
    if from.exist(ctx.txn).await? {
        ctx.reserve(to.table_id());
        ctx.state.on_rollback.push(Action::ClearTable(to.table_id()));
        ctx.state.declared.extend(ctx.db.declare_in_database(&source, to.table_id()));
        copy_rows(ctx, from.table_id(), to.table_id()).await?;
    }
    let prefix = store::descriptors_of(target).start;
    for (key, mut row) in catalog_rows(ctx, source.database).await? {
        let mut descriptor = codec::decode(row.clone())?;
        match &mut descriptor {
            Descriptor::Database(_) | Descriptor::Role(_) => continue,
            Descriptor::Grants(grants) if grants.oid == source.database => continue,
            Descriptor::Comment(comment) if comment.oid == source.database => continue,
            Descriptor::Table(table) => {
                let old = std::mem::replace(&mut table.table_id, ctx.fresh_table_id().await?);
                ctx.state.declared.extend(ctx.db.declare_table(&source, table));
                copy_rows(ctx, old, table.table_id).await?;
                table.indexes.retain(|index| index.state == IndexState::Public);
                ctx.state.changed.insert(table.table_id);
                row = codec::encode_table(table).into();
            }
            Descriptor::Sequence(sequence) => {
                let (at, called) = ctx
                    .db
                    .sequences()
                    .positions(&[&*sequence])
                    .await?
                    .pop()
                    .unwrap_or((sequence.start, false));
                sequence.counter = ctx.db.new_oid().await?;
                if (at, called) != (sequence.start, false) {
                    ctx.db.sequences().set(sequence, at, called).await?;
                }
                row = codec::encode_sequence(sequence).into();
            }
            _ => {}
        }
        ctx.txn.put([&prefix[..], &key[prefix.len()..]].concat(), Some(row)).map_err(kv_error)?;
        copies.push(descriptor);
    }
    ctx.edit_root(|root| {
        if let Some(catalog) = root.part(target) {
            copies.into_iter().for_each(|descriptor| store::add(catalog, descriptor));
        }
    });
    // The commit comes above the rows.
    ctx.txn.refresh().await.map_err(kv_error)
}

/// Copies the rows and index entries under one table id to another, which nobody can see yet.
async fn copy_rows(ctx: &mut DdlContext<'_>, from: u32, to: u32) -> Result<(), Error> {
    let (prefix, mut rest) = (table_prefix(to), Some(table_range(from)));
    while let Some(range) = rest {
        ctx.check_hold()?;
        let page = ctx.txn.peek_scan(&range, PAGE).await.map_err(kv_error)?;
        let rows: Vec<_> = page
            .rows
            .into_iter()
            .map(|(key, value)| ([&prefix[..], &key[prefix.len()..]].concat(), value))
            .collect();
        if !rows.is_empty() {
            ctx.db.store().bulk_write(rows).await.map_err(kv_error)?;
        }
        rest = page.rest;
    }
    Ok(())
}

/// The rows of the catalog of a database.
async fn catalog_rows(ctx: &mut DdlContext<'_>, database: u32) -> Result<Vec<(Bytes, Bytes)>, Error> {
    let (mut rows, mut rest) = (Vec::new(), Some(store::descriptors_of(database)));
    while let Some(range) = rest {
        let page = ctx.txn.scan(&range, PAGE).await.map_err(kv_error)?;
        rows.extend(page.rows);
        rest = page.rest;
    }
    Ok(rows)
}

async fn drop_content(ctx: &mut DdlContext<'_>) -> Result<(), Error> {
    let catalog = ctx.catalog();
    for table in catalog.tables() {
        ctx.lock(table.oid).await?;
        ctx.state.on_commit.push(Action::ClearTable(table.table_id));
    }
    if catalog.schema_oid(isochrone_catalog::topics::SCHEMA).is_some() {
        ctx.state
            .on_commit
            .push(Action::ClearIndex(isochrone_base::keyspace::COORDINATION, ctx.database.oid));
    }
    ctx.exclude_ddl_in_database().await?;
    ctx.txn.refresh().await.map_err(kv_error)?;
    let large_objects = LargeObjects(ctx.database.oid);
    if large_objects.exist(ctx.txn).await? {
        ctx.state.on_commit.push(Action::ClearTable(large_objects.table_id()));
    }
    catalog.sequences().try_for_each(|s| ctx.remove_counter(s.oid))?;
    catalog_rows(ctx, ctx.database.oid)
        .await?
        .into_iter()
        .try_for_each(|(key, _)| ctx.txn.put(key.to_vec(), None).map_err(kv_error))
}

/// V1, for everything that is stored for a database beside the first.
pub(crate) fn check_place(ctx: &DdlContext<'_>) -> Result<(), Error> {
    if ctx.database.oid == FIRST_DATABASE {
        return Ok(());
    }
    ctx.require_version(version::CATALOG, "a change of this database")
}
