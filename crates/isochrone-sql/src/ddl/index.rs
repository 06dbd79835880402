//! CREATE INDEX.
//!
//! Outside of a transaction block it is built online, so that the table can be used meanwhile:
//!
//!     1. a transaction adds the index in state Building; when it has committed, every transaction maintains it
//!        (the table's exclusive lock waited for those that did not know of it)
//!     2. batches, each a serializable transaction of its own, write the entries of the rows that are there: a row
//!        that changes meanwhile fails the batch, which is then read again, smaller
//!     3. a transaction makes it Public
//!
//! Over several gateways: step 1 has frozen the table on all of them ([`crate::catalog::gateways`]), and returns when
//! each has read the catalog with the new index, or has lost its schema lease, so no writer misses it. The batches take
//! the shared lock of their own gateway only. That is enough: writers elsewhere may go on, because they maintain the
//! index, and a batch is validated against their rows like any transaction; and who wants to *change* the table, on any
//! gateway, must freeze it on this one first, which waits for the running batch and holds back the next. That one
//! looks at the catalog after it got the lock and when it is beyond doubt. If this gateway is cut off instead, the
//! change waits for the end of its schema lease, and a batch never commits above the lease it began under.
//!
//! Whatever ends the build early leaves an index that is maintained and never read: it is removed within seconds, by
//! any gateway ([`super::builds`]). Inside a block, or on a table of the same transaction, the table stays locked and the
//! index is filled at once.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{KeyRange, Timestamp};
use isochrone_txn::kv::{self, Isolation, Lock, ScanOptions, TxnOptions};
use isochrone_types::{Error, Settings, SqlState};
use sqlparser::ast::CreateIndex;

use super::builds::{self, Build};

use super::drop::remove_index;
use super::rewrite::{BATCH_ROWS, fill_index, index_range};
use super::{Action, DdlContext, bare_name, index_keys};
use crate::catalog::locks::{Owner, TABLE_LOCK_WAIT_MAX};
use crate::catalog::{Name, store};
use crate::descriptor::{IndexDescriptor, IndexState, TableDescriptor};
use crate::relation::CatalogView;
use crate::rows::{IndexCodec, RowCodec};
use crate::session::{Database, kv_error};

/// How often one batch is tried again before the statement gives up with 40001.
const BATCH_ATTEMPTS_MAX: usize = 200;

/// An index that is being built.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OnlineIndex {
    /// Oid of its table.
    pub table_oid: u32,
    /// Its id in the table.
    pub index_id: u32,
}

/// What CREATE INDEX asks for, checked. `None`: it exists and that is fine.
async fn prepare(
    ctx: &mut DdlContext<'_>,
    create: &CreateIndex,
    state: IndexState,
) -> Result<Option<(Arc<TableDescriptor>, u32)>, Error> {
    let name = Name::of(&create.table_name)?;
    ctx.begin_on(&name).await?;
    let table = ctx.named(&name)?;
    let schema = &table.schema;
    ctx.names().require_on_schema(schema, "C")?;
    let index = index_keys::describe(ctx, &table, create)?;
    let name = match &create.name {
        Some(name) => {
            let name = bare_name(name, schema)?;
            if let Err(e) = ctx.catalog().check_free(schema, &name) {
                if create.if_not_exists {
                    ctx.notice("42P07", format!("relation \"{name}\" already exists, skipping"));
                    return Ok(None);
                }
                return Err(e);
            }
            name
        }
        None => index.name.clone(),
    };
    let table = ctx.lock_table(table.oid).await?;
    ctx.state.deferred.refuse("CREATE INDEX", &table, false)?;
    add(ctx, &table, IndexDescriptor { name, state, ..index }).await.map(Some)
}

/// Gives an index its id and adds it to a locked table, empty.
pub(super) async fn add(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    index: IndexDescriptor,
) -> Result<(Arc<TableDescriptor>, u32), Error> {
    let mut next = table.clone();
    let id = store::new_index_id(ctx.store(), table.oid, next.next_index_id).await?;
    next.next_index_id = id + 1;
    next.indexes.push(IndexDescriptor { id, ..index });
    ctx.state.on_rollback.push(Action::ClearIndex(table.table_id, id));
    ctx.put_table(next)?;
    Ok((ctx.table(table.oid)?, id))
}

/// CREATE INDEX inside of a transaction block.
pub(super) async fn run(ctx: &mut DdlContext<'_>, create: &CreateIndex) -> Result<String, Error> {
    if create.concurrently {
        return Err(Error::new(
            SqlState::ACTIVE_SQL_TRANSACTION,
            "CREATE INDEX CONCURRENTLY cannot run inside a transaction block",
        ));
    }
    build_at_once(ctx, create).await
}

async fn build_at_once(ctx: &mut DdlContext<'_>, create: &CreateIndex) -> Result<String, Error> {
    if let Some((table, id)) = prepare(ctx, create, IndexState::Public).await? {
        fill_index(ctx, &table, id).await?;
    }
    Ok("CREATE INDEX".to_string())
}

/// Step 1.
pub async fn start_index(
    ctx: &mut DdlContext<'_>,
    create: &CreateIndex,
) -> Result<Option<(OnlineIndex, Build)>, Error> {
    if ctx.named(&Name::of(&create.table_name)?).is_ok_and(|t| ctx.is_temporary(t.oid)) {
        return build_at_once(ctx, create).await.map(|_| None);
    }
    let Some((table, index_id)) = prepare(ctx, create, IndexState::Building).await? else { return Ok(None) };
    let online = OnlineIndex { table_oid: table.oid, index_id };
    let build = builds::begin(ctx, &online)?;
    Ok(Some((online, build)))
}

/// The shared lock on a table, for one batch.
struct InUse<'a> {
    db: &'a Database,
    owner: Owner,
    lock: u32,
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        self.db.locks().release(self.owner, [self.lock]);
    }
}

fn gone() -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, "the index was dropped while it was being built")
}

fn changes_too_fast() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the catalog changes too fast for this statement")
}

/// Step 2. To be called again is harmless.
pub async fn build_index_online(
    db: &Arc<Database>,
    online: &OnlineIndex,
    catalog: &dyn CatalogView,
    settings: &Settings,
    activity: &crate::session::Activity,
) -> Result<(), Error> {
    let progress = activity.begins_index(online.table_oid, online.index_id, true);
    let owner = db.next_owner();
    let database = catalog.names().ok_or_else(gone)?.snapshot.database;
    let lock = crate::catalog::locks::lock_id(database, online.table_oid);
    let find = || db.catalog().current().of(database).table_by_oid(online.table_oid).map(|e| e.table.clone());
    let table_id = find().ok_or_else(gone)?.table_id;
    let mut rest = Some(index_range(table_id, 0));
    let mut rows_max = BATCH_ROWS;
    let mut attempts = 0;
    while let Some(range) = rest.clone() {
        settings.interrupt.check()?;
        tokio::task::yield_now().await;
        let losses = db.catalog().losses();
        db.settle().await?;
        // The table may not change within a batch.
        db.locks().shared(lock, owner, TABLE_LOCK_WAIT_MAX, db.timer()).await?;
        let in_use = InUse { db, owner, lock };
        let max_ts = match db.lease_of(losses).await {
            Ok(_) if db.catalog().is_doubtful() => Err(changes_too_fast()),
            other => other,
        };
        let max_ts = match max_ts {
            Ok(max_ts) => max_ts,
            Err(e) => {
                if e.is_retryable() && attempts < BATCH_ATTEMPTS_MAX {
                    attempts += 1;
                    continue;
                }
                return Err(e);
            }
        };
        let result = match find() {
            Some(table) if table.table_id == table_id => {
                let at = table.indexes.iter().position(|i| i.id == online.index_id).ok_or_else(gone)?;
                batch(db, max_ts, &table, &IndexCodec::new(&table, at, catalog)?, &range, rows_max, settings)
                    .await
            }
            // TRUNCATE or a rewrite: whatever is under the new id was written with the index.
            Some(table) if table.indexes.iter().any(|i| i.id == online.index_id) => Ok((0, None)),
            _ => Err(gone()),
        };
        drop(in_use);
        match result {
            Ok((rows, next)) => {
                progress.rows.fetch_add(rows, Relaxed);
                rest = next;
                attempts = 0;
                rows_max = (rows_max * 2).min(BATCH_ROWS);
            }
            Err(e) if e.is_retryable() && attempts < BATCH_ATTEMPTS_MAX => {
                attempts += 1;
                rows_max = (rows_max / 2).max(1);
            }
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// One batch; gives its rows and the rest of the range.
async fn batch(
    db: &Arc<Database>,
    max_ts: Timestamp,
    table: &Arc<TableDescriptor>,
    codec: &IndexCodec,
    range: &KeyRange,
    rows_max: usize,
    settings: &Settings,
) -> Result<(u64, Option<KeyRange>), Error> {
    let rows = RowCodec::new(table)?;
    let options = TxnOptions { isolation: Isolation::Serializable, max_ts, ..TxnOptions::default() };
    let mut txn = db.store().begin(options);
    let page = txn.scan(range, ScanOptions { reverse: false, rows_max }).await.map_err(kv_error)?;
    for (key, value) in &page.rows {
        if rows_max == 1 {
            // Somebody writes this row all the time: queue up for it.
            txn.get(key, Lock::Exclusive).await.map_err(kv_error)?;
        }
        let row = rows.decode(key, value)?;
        for (entry, primary, unique) in codec.entries(&rows, &row, settings)? {
            settings.interrupt.check()?;
            // The row was read and is validated, so an entry that nobody can share needs no read.
            if codec.index().inverted {
                txn.put(entry, Some(primary)).map_err(kv_error)?;
                continue;
            }
            match txn.get(&entry, Lock::None).await.map_err(kv_error)? {
                Some(there) if there == primary => continue,
                Some(_) if unique => return Err(codec.violation(&row, settings, true)),
                _ => txn.put(entry, Some(primary)).map_err(kv_error)?,
            }
        }
    }
    match txn.commit().await {
        // A batch is idempotent: an unknown outcome is tried again like a conflict.
        Err(kv::Error::Unknown(e)) => Err(Error::new(SqlState::SERIALIZATION_FAILURE, e)),
        Err(e) => Err(kv_error(e)),
        Ok(_) => Ok((page.rows.len() as u64, page.rest)),
    }
}

/// The table and index that is being built, locked; `None` when it is gone.
async fn locked(
    ctx: &mut DdlContext<'_>,
    online: &OnlineIndex,
) -> Result<Option<Arc<TableDescriptor>>, Error> {
    ctx.begin().await?;
    if ctx.catalog().table_by_oid(online.table_oid).is_none() {
        return Ok(None);
    }
    let table = ctx.lock_table(online.table_oid).await?;
    Ok(table.indexes.iter().any(|i| i.id == online.index_id).then_some(table))
}

/// Step 3.
pub async fn finish_index(ctx: &mut DdlContext<'_>, online: &OnlineIndex) -> Result<(), Error> {
    let table = locked(ctx, online).await?.ok_or_else(gone)?;
    let mut next = TableDescriptor::clone(&table);
    for index in next.indexes.iter_mut().filter(|i| i.id == online.index_id) {
        index.state = IndexState::Public;
    }
    builds::end(ctx, online)?;
    ctx.put_table(next)
}

/// Instead of step 3, when nobody goes on. An index that was finished stays.
pub async fn abandon_index(ctx: &mut DdlContext<'_>, online: &OnlineIndex) -> Result<(), Error> {
    let building = |t: &Arc<TableDescriptor>| {
        t.indexes.iter().any(|i| i.id == online.index_id && i.state == IndexState::Building)
    };
    if let Some(table) = locked(ctx, online).await?.filter(building) {
        remove_index(ctx, &table, online.index_id)?;
    }
    builds::end(ctx, online)
}
