//! Under the rules of PostgreSQL 18, partitions share the identity columns of their parent.
//!
//! Such a column has the kind and the default of the parent's, and owns no sequence.

use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use isochrone_gateway::locks::Mode;
use isochrone_types::{Error, SqlState};

use super::recursion::lock_child;
use super::relatives::{Table, column_named};
use crate::DdlContext;
use crate::drop::owned_sequences;
use crate::tables::column::column_at;

/// Whether the identity of a column is that of a table above.
pub(super) fn is_shared(ctx: &DdlContext<'_>, table: &TableDescriptor, column: &ColumnDescriptor) -> bool {
    column.is_identity()
        && table.partition_of().is_some()
        && owned_sequences(ctx, table, Some(column.id)).is_empty()
}

/// The oid of the sequence of an identity column.
pub(crate) fn sequence_of(ctx: &DdlContext<'_>, table: &Table, name: &str) -> Option<u32> {
    let catalog = ctx.catalog();
    let mut levels = [table].into_iter().chain(catalog.partition_ancestors(table));
    levels.find_map(|level| owned_sequences(ctx, level, Some(column_named(level, name)?.id)).pop())
}

/// Gives these partitions and theirs an identity column of their parent.
pub(super) async fn hand_down(
    ctx: &mut DdlContext<'_>,
    model: &ColumnDescriptor,
    partitions: &[u32],
) -> Result<(), Error> {
    for table in Vec::from_iter(partitions.iter().flat_map(|oid| ctx.subtree(*oid))) {
        // A new table gets its owner at the end of the statement.
        let table = match ctx.state.made.contains(&table.oid) {
            true => table,
            false => lock_child(ctx, table.oid, Mode::AccessExclusive).await?,
        };
        let at = column_at(&table, &model.name)?;
        if table.columns[at].is_identity() && !is_shared(ctx, &table, &table.columns[at]) {
            let message = format!(
                "table \"{}\" being attached contains an identity column \"{}\"",
                table.name, model.name
            );
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("The new partition may not contain an identity column."));
        }
        ctx.edit_table(table.oid, |next| {
            (next.columns[at].generated, next.columns[at].default) = (model.generated, model.default.clone())
        })?;
    }
    Ok(())
}

/// Takes the shared identities from a locked partition that is about to leave its parent, and from its own.
pub(super) fn release(ctx: &mut DdlContext<'_>, partition: &Table) -> Result<(), Error> {
    let shared = Vec::from_iter(partition.columns.iter().filter(|column| is_shared(ctx, partition, column)));
    for table in ctx.subtree(partition.oid) {
        for column in &shared {
            let at = column_at(&table, &column.name)?;
            if is_shared(ctx, &table, &table.columns[at]) {
                ctx.edit_table(table.oid, |next| {
                    (next.columns[at].generated, next.columns[at].default) = (Generated::Never, None)
                })?;
            }
        }
    }
    Ok(())
}
