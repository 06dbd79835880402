//! The last step of RESTORE: the descriptors go into a database that is new or empty, or single tables into any.

mod access;
mod table;

use isochrone_base::keyspace::{table_prefix, table_range};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::collations::DEFAULT_OID;
use isochrone_catalog::descriptor::DatabaseDescriptor;
use isochrone_catalog::journal::{Journal, enrol};
use isochrone_catalog::large_objects::{LargeObjects, SCAN};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::{CatalogSnapshot, store};
use isochrone_ddl::{Action, DdlContext, database};
use isochrone_kv::BoxFuture;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::Restored;

pub(crate) use table::TableCopy;

/// 42P04 unless a database is as it was made from `template0`.
pub(crate) fn check_empty(catalog: &CatalogSnapshot, name: &str) -> Result<(), Error> {
    let new = CatalogSnapshot::default();
    if catalog.owned_objects().len() > new.owned_objects().len()
        || !catalog.schemas().eq(new.schemas())
        || !catalog.extensions().eq(new.extensions())
        || !catalog.publications.is_empty()
        || catalog.objects.all().any(|object| object.oid != DEFAULT_OID)
    {
        return Err(not_empty(name));
    }
    Ok(())
}

/// Adds the restored objects to the catalog and ends the job, in the caller's transaction.
pub fn run<'a>(ctx: &'a mut DdlContext<'_>, restored: &'a Restored) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        ctx.begin().await?;
        restored.lock_job(ctx.txn).await?;
        for (key, row) in &restored.counters {
            ctx.txn.put(key.clone(), Some(row.clone())).map_err(kv_error)?;
        }
        // A database brings its owners and privileges with it. A table gets none, not even default ones.
        ctx.state.settled = None;
        for copy in &restored.job.tables {
            copy.create(ctx, &restored.names).await?;
        }
        let warnings =
            if restored.job.tables.is_empty() { Some(whole_database(ctx, restored).await?) } else { None };
        restored.end_job(ctx.txn, warnings)
    })
}

/// Returns warnings about what differs from the backup.
async fn whole_database(ctx: &mut DdlContext<'_>, restored: &Restored) -> Result<Vec<String>, Error> {
    let name = &restored.job.target;
    let target = match database::named(ctx, name) {
        Ok(oid) if LargeObjects(oid).exist(ctx.txn).await? => return Err(not_empty(name)),
        Ok(oid) => check_empty(&ctx.root().of(oid), name).map(|()| oid)?,
        Err(_) => {
            database::check_free(ctx, name)?;
            let oid = store::new_oid(ctx.store()).await?;
            database::put(ctx, DatabaseDescriptor { oid, name: name.clone() }).map(|()| oid)?
        }
    };
    enrol(ctx.db, ctx.locks, target);
    let warnings = access::restore(ctx, restored, target).await?;
    let mut root = ctx.root().edit();
    // The database gets the locale of the backup.
    if let Some(catalog) = root.part(target).filter(|catalog| catalog.locale().is_some()) {
        ctx.txn.put(store::descriptor_key(target, DEFAULT_OID), None).map_err(kv_error)?;
        catalog.objects.put(DEFAULT_OID, None);
    }
    for (suffix, row) in &restored.descriptors {
        let descriptor = codec::decode(row.clone())?;
        match &descriptor {
            Descriptor::Role(_) => continue,
            Descriptor::Table(table) => _ = ctx.state.changed.insert(table.table_id),
            _ => {}
        }
        // Roles and databases have their rows among the objects of the first database.
        let key = [&store::descriptors_of(target).start[..], suffix].concat();
        if target == FIRST_DATABASE
            && key >= store::descriptor_key(target, store::FIRST_USER_OID)
            && ctx.txn.peek(&key).await.map_err(kv_error)?.is_some()
        {
            return Err(oid_taken());
        }
        if let Some(journal) = Journal::of(ctx.db, target) {
            journal.define(ctx.txn, &key, Some(row))?;
        }
        ctx.txn.put(key, Some(row.clone())).map_err(kv_error)?;
        if let Some(catalog) = root.part(target) {
            store::add(catalog, descriptor);
        }
    }
    root.share_roles();
    let catalog = ctx.state.overlay.insert(root.into()).of(target);
    for restored in Vec::from_iter(catalog.tables()) {
        table::journal_rows(ctx, target, restored).await?;
    }
    if let Some(table_id) = restored.large_objects {
        move_large_objects(ctx, table_id, LargeObjects(target)).await?;
    }
    Ok(warnings)
}

/// Their table id follows from the database's oid, which is known only now. The database may be in use, so
/// they are written in the transaction.
async fn move_large_objects(ctx: &mut DdlContext<'_>, from: u32, to: LargeObjects) -> Result<(), Error> {
    let (prefix, mut rest) = (table_prefix(to.table_id()), Some(table_range(from)));
    while let Some(range) = rest {
        let (page, _) = ctx.txn.peek_scan_newest(&range, SCAN).await.map_err(kv_error)?;
        for (key, value) in page.rows {
            ctx.txn.put([&prefix[..], &key[prefix.len()..]].concat(), Some(value)).map_err(kv_error)?;
        }
        rest = page.rest;
        tokio::task::yield_now().await;
    }
    ctx.state.on_commit.push(Action::ClearTable(from));
    Ok(())
}

fn not_empty(name: &str) -> Error {
    Error::new(SqlState::DUPLICATE_DATABASE, format!("database \"{name}\" already exists and is not empty"))
}

fn oid_taken() -> Error {
    Error::new(
        SqlState::DUPLICATE_OBJECT,
        "an oid of the backup is taken in this cluster: restore into an empty one",
    )
}
