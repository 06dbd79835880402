//! Drops the primary key of a table, which then has hidden row ids (ADR 112).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use isochrone_base::version::OPAQUE_ROW_IDS;
use isochrone_catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use isochrone_catalog::former_key;
use isochrone_types::{Datum, Error, SqlState};

use crate::DdlContext;
use crate::bulk::rewrite::{has_rows, rewrite_table};
use crate::tables::alter::fresh_copy;
use crate::tables::create_table::add_row_id;

/// The table is locked. Its rows stay where they are, and their keys become their ids.
pub(crate) async fn remove(ctx: &mut DdlContext<'_>, oid: u32) -> Result<(), Error> {
    let table = &ctx.table(oid)?;
    if table.is_by_row() {
        return Err(super::locality::not_by_row("dropping the primary key or the region column"));
    }
    // Checks that wait hold columns of the key.
    ctx.state.deferred.refuse("ALTER TABLE", table, true)?;
    if ctx.db.has_pinned_partitions(ctx.database.oid, table) && has_rows(ctx, table).await? {
        let message = format!(
            "the primary key of \"{}\" has pinned partitions, whose rows would be unpinned",
            table.name
        );
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Discard the zones of its partitions first, or copy the rows to a new table."));
    }
    // The zones of PARTITION BY go with the key. An empty table gets ordinary ids at no cost.
    let can_stay = ctx.store().has_version(OPAQUE_ROW_IDS) && table.primary.partitions.columns == 0;
    if !(can_stay && has_rows(ctx, table).await?) {
        return renumber(ctx, table).await;
    }
    let mut next = TableDescriptor::clone(table);
    add_row_id(ctx, &mut next, former_key::parts_of(table)?).await?;
    ctx.put_table(next)
}

/// Moves the rows under ordinary row ids.
async fn renumber(ctx: &mut DdlContext<'_>, table: &Arc<TableDescriptor>) -> Result<(), Error> {
    let mut next = fresh_copy(ctx, table).await?;
    add_row_id(ctx, &mut next, Vec::new()).await?;
    // Rows get ids in the order of their old keys; the sequence goes on above them.
    let sequence = next.columns.last().map(|c| (next.oid, c.id));
    let next = Arc::new(next);
    let count = AtomicI64::new(0);
    let map = move |mut row: Vec<Datum>| {
        row.push(Datum::Int8(count.fetch_add(1, Ordering::Relaxed) + 1));
        Ok(row)
    };
    let rows = rewrite_table(ctx, table, &next, None, &map).await?;
    let made = ctx.catalog().sequences().find(|s| s.owned_by == sequence).cloned();
    if let Some(made) = made {
        let mut made = SequenceDescriptor::clone(&made);
        made.start = rows as i64 + 1;
        ctx.put_sequence(made)?;
    }
    ctx.put_table(TableDescriptor::clone(&next))
}
