//! CREATE INDEX.
//!
//! Outside of a transaction block it is built online, so that the table can be used meanwhile:
//!
//!     1. a transaction adds the index in state Building; when it has committed, every transaction maintains it
//!        (the table's SHARE lock waited for the writers that did not know of it)
//!     2. the entries of the rows that are there are written, in batches ([`crate::indexes::backfill`])
//!     3. a transaction makes it Public
//!
//! Over several gateways: step 1 has frozen the table on all of them ([`isochrone_gateway::gateways`]), and
//! returns when each has read the catalog with the new index, or has lost its schema lease, so no writer
//! misses it. The batches take a weak lock at their own gateway only. That is enough: writers elsewhere may
//! go on, because they maintain the index, and a batch is validated against their writes like any
//! transaction; and who wants to *change* the table, on any gateway, must freeze it on this one first, which
//! waits for the running batch and holds back the next. That one looks at the catalog after it got the lock
//! and when it is fresh. If this gateway is cut off instead, the change waits for the end of its schema
//! lease, and a batch never commits above the lease it began under.
//!
//! Whatever ends the build early leaves an index that is maintained and never read: it is removed within seconds, by
//! any gateway ([`crate::indexes::builds`]). Inside a block, or on a table of the same transaction, the table
//! stays locked and the index is filled at once.

use std::sync::Arc;

use isochrone_catalog::descriptor::{IndexDescriptor, IndexState, TableDescriptor};
use isochrone_gateway::locks::Mode;
use isochrone_jobs::assignment::Assignment;
use isochrone_kv::BoxFuture;
use isochrone_plan::writes::references::Lookup;
use isochrone_syntax::ast::CreateIndex;
use isochrone_types::{Error, SqlState};

use crate::bulk::rewrite::fill_index;
use crate::drop::remove_index;
use crate::indexes::{builds, index_keys};
use crate::{Action, DdlContext, bare_name};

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
    ctx.begin_on(&create.table.name).await?;
    let table = ctx.named(&create.table.name)?;
    let schema = &table.schema;
    ctx.names().require_on_schema(schema, "C")?;
    let index = index_keys::describe(ctx, &table, create)?;
    let name = match &create.name {
        Some(name) => {
            let name = bare_name(name, schema)?;
            if let Err(e) = ctx.catalog().check_free(schema, &name) {
                // An open transaction may be dropping it. Then the statement runs again.
                if ctx.locks_objects() {
                    ctx.lock_in(
                        table.oid,
                        if create.if_not_exists { Mode::AccessShare } else { Mode::Share },
                    )
                    .await?;
                }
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
    let mode =
        if state == IndexState::Public { mode_to_publish(&table, &index, Mode::Share) } else { Mode::Share };
    let table = ctx.lock_table_in(table.oid, mode).await?;
    ctx.state.deferred.refuse("CREATE INDEX", &table, false)?;
    crate::indexes::index_classes::notify(ctx, &table, &index, &name);
    let index = IndexDescriptor { name, state, ..index };
    if state == IndexState::Public {
        return add(ctx, &table, index).await.map(Some);
    }
    // Step 1 writes no entries, so a rollback leaves nothing under the id.
    let id = isochrone_catalog::store::claim_index_id(ctx.txn, table.oid, table.next_index_id).await?;
    add_as(ctx, &table, IndexDescriptor { id, ..index }).map(Some)
}

/// An index on a foreign key changes how parents look for their children, so those who do are waited for (FK4).
pub(crate) fn mode_to_publish(table: &TableDescriptor, index: &IndexDescriptor, usual: Mode) -> Mode {
    let mut keys = table.foreign_keys.iter().map(|key| Vec::from_iter(key.columns.iter().map(|(id, _)| *id)));
    if keys.any(|ids| Lookup::new(table, index, &ids).is_some()) { Mode::Exclusive } else { usual }
}

/// Gives an index its id and adds it to a locked table, empty.
pub(crate) async fn add(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    index: IndexDescriptor,
) -> Result<(Arc<TableDescriptor>, u32), Error> {
    let id = ctx.new_index_id(table).await?;
    ctx.state.on_rollback.push(Action::ClearIndex(table.table_id, id));
    add_as(ctx, table, IndexDescriptor { id, ..index })
}

/// The same for an index that has its id.
fn add_as(
    ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    mut index: IndexDescriptor,
) -> Result<(Arc<TableDescriptor>, u32), Error> {
    crate::tables::locality::fit_index(table, &mut index);
    let (mut next, id) = (table.clone(), index.id);
    next.next_index_id = id + 1;
    next.indexes.push(index);
    ctx.put_table(next)?;
    Ok((ctx.table(table.oid)?, id))
}

/// CREATE INDEX inside of a transaction block.
pub(crate) async fn run(ctx: &mut DdlContext<'_>, create: &CreateIndex) -> Result<(), Error> {
    if create.concurrently {
        return Err(Error::new(
            SqlState::ACTIVE_SQL_TRANSACTION,
            "CREATE INDEX CONCURRENTLY cannot run inside a transaction block",
        ));
    }
    build_at_once(ctx, create).await
}

async fn build_at_once(ctx: &mut DdlContext<'_>, create: &CreateIndex) -> Result<(), Error> {
    if let Some((table, id)) = prepare(ctx, create, IndexState::Public).await? {
        fill_index(ctx, &table, id).await?;
        Box::pin(crate::hierarchy::indexes::complete(ctx, table.oid, id, create.table.only)).await?;
    }
    Ok(())
}

/// The result of step 1.
pub enum IndexStart {
    /// The index existed, or was built at once.
    Complete,
    /// The caller has to build it.
    Assigned(OnlineIndex, Assignment),
    /// IF NOT EXISTS has found another statement's build, which may still fail.
    Elsewhere(OnlineIndex),
}

/// Step 1.
pub fn start_index<'a>(
    ctx: &'a mut DdlContext<'_>,
    create: &'a CreateIndex,
) -> BoxFuture<'a, Result<IndexStart, Error>> {
    Box::pin(async move {
        let table = ctx.named(&create.table.name).ok();
        if create.concurrently && table.as_ref().is_some_and(|t| t.is_partitioned()) {
            return Err(Error::unsupported("CREATE INDEX CONCURRENTLY on a partitioned table")
                .with_hint("Use CREATE INDEX ON ONLY, and attach an index of each partition."));
        }
        // No batch sees the entries that other regions have (UK3).
        let spans_regions = create.unique && table.as_ref().is_some_and(|t| t.is_by_row());
        if spans_regions && create.concurrently {
            return Err(crate::tables::locality::not_by_row("CREATE UNIQUE INDEX CONCURRENTLY"));
        }
        if spans_regions || table.is_some_and(|t| ctx.is_temporary(t.oid) || t.is_partitioned()) {
            return build_at_once(ctx, create).await.map(|_| IndexStart::Complete);
        }
        if create.concurrently {
            ctx.locks.yield_to_traffic(ctx.db);
        }
        if let (true, Some(name)) = (create.if_not_exists, &create.name) {
            ctx.begin_on(&create.table.name).await?;
            let table = ctx.named(&create.table.name)?;
            if let Some(index) =
                table.indexes.iter().find(|i| i.state == IndexState::Building && i.name == name.name)
            {
                return Ok(IndexStart::Elsewhere(OnlineIndex { table_oid: table.oid, index_id: index.id }));
            }
        }
        let Some((table, index_id)) = prepare(ctx, create, IndexState::Building).await? else {
            return Ok(IndexStart::Complete);
        };
        if table.is_partitioned() || create.unique && table.is_by_row() {
            // It has just taken the place of an ordinary table.
            return Err(crate::concurrency::overlay::concurrent_change());
        }
        let online = OnlineIndex { table_oid: table.oid, index_id };
        let build = builds::begin(ctx, &online)?;
        Ok(IndexStart::Assigned(online, build))
    })
}

pub(crate) fn gone() -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, "the index was dropped while it was being built")
}

/// The table and index that is being built, locked; `None` when it is gone.
async fn locked(
    ctx: &mut DdlContext<'_>,
    online: &OnlineIndex,
    mode: Mode,
) -> Result<Option<Arc<TableDescriptor>>, Error> {
    ctx.locks.yield_to_traffic(ctx.db);
    ctx.begin().await?;
    if ctx.catalog().table_by_oid(online.table_oid).is_none() {
        return Ok(None);
    }
    let table = ctx.lock_table_in(online.table_oid, mode).await?;
    Ok(table.indexes.iter().any(|i| i.id == online.index_id).then_some(table))
}

/// Step 3.
pub fn finish_index<'a>(
    ctx: &'a mut DdlContext<'_>,
    online: &'a OnlineIndex,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let table = locked(ctx, online, Mode::ShareUpdateExclusive).await?.ok_or_else(gone)?;
        let index = table.indexes.iter().find(|i| i.id == online.index_id).ok_or_else(gone)?;
        ctx.lock_in(table.oid, mode_to_publish(&table, index, Mode::ShareUpdateExclusive)).await?;
        let mut next = TableDescriptor::clone(&table);
        for index in next.indexes.iter_mut().filter(|i| i.id == online.index_id) {
            index.state = IndexState::Public;
        }
        builds::end(ctx, online)?;
        ctx.put_table(next)
    })
}

/// Instead of step 3, when nobody goes on. An index that was finished stays.
pub fn abandon_index<'a>(
    ctx: &'a mut DdlContext<'_>,
    online: &'a OnlineIndex,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let building = |t: &Arc<TableDescriptor>| {
            t.indexes.iter().any(|i| i.id == online.index_id && i.state == IndexState::Building)
        };
        if let Some(table) = locked(ctx, online, Mode::AccessExclusive).await?.filter(building) {
            remove_index(ctx, &table, online.index_id)?;
        }
        builds::end(ctx, online)
    })
}
