//! RESTORE TABLE without a backup: the rows come from the retained history, in the statement's transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::Timestamp;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::{Names, past, store};
use isochrone_ddl::DdlContext;
use isochrone_ddl::restore::Earlier;
use isochrone_jobs::state;
use isochrone_kv::BoxFuture;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use crate::install::{TableCopy, check_types};

/// The statement.
pub struct Rewind {
    /// The moment.
    pub ts: Timestamp,
    /// The names of then, each with that of its copy. A table whose names are equal is restored in its place.
    pub tables: Vec<(Name, Name)>,
}

impl Rewind {
    /// Runs it in the caller's transaction.
    pub fn run<'a>(&'a self, ctx: &'a mut DdlContext<'_>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            ctx.begin().await?;
            // No table gets default privileges.
            ctx.state.settled = None;
            let root = Arc::new(store::load(&mut *state::at(&**ctx.store(), self.ts)).await?);
            let earlier =
                Earlier { ts: self.ts, names: Names { snapshot: root.of(ctx.database.oid), ..ctx.names() } };
            let (then, mut in_place) = (&earlier.names, BTreeMap::new());
            for (from, to) in &self.tables {
                let old = find(then, from)?;
                if from != to {
                    copy(ctx, &earlier, &old, to).await?;
                    continue;
                }
                if let Some((schema, name)) = ctx.catalog().name_of(old.oid)
                    && (schema, name) != (&old.schema, &old.name)
                {
                    let message = format!("table \"{}\" has been renamed to \"{schema}.{name}\"", old.name);
                    return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                        .with_hint("Rename it back, or restore a copy with AS."));
                }
                for table in then.snapshot.subtree(old.oid) {
                    check_types(table, then, &ctx.names())?;
                    let parents = ctx
                        .catalog()
                        .table_by_oid(table.oid)
                        .map(|now| now.table.inheritance.parents.clone());
                    if table.oid != old.oid
                        && parents.is_some_and(|parents| parents != table.inheritance.parents)
                    {
                        let message = format!("table \"{}\" has been detached since that time", table.name);
                        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                            .with_hint("Attach it again, or name the partitions to restore."));
                    }
                    in_place.insert(table.oid, table.clone());
                }
            }
            let (oids, tables): (Vec<_>, Vec<_>) = in_place.into_iter().unzip();
            past::check_rows(ctx.db, self.ts, &then.snapshot, &oids).await?;
            earlier.restore(ctx, &tables).await
        })
    }
}

fn find(then: &Names, name: &Name) -> Result<Arc<TableDescriptor>, Error> {
    let entry = then.find(name)?.and_then(|found| then.snapshot.table_by_oid(found.oid()));
    entry.map(|entry| entry.table.clone()).filter(|table| table.is_logged()).ok_or_else(|| {
        Error::new(SqlState::UNDEFINED_TABLE, format!("there was no table \"{name}\" at that time"))
            .with_hint("isochrone.dropped_tables has the last moment of each dropped table.")
    })
}

async fn copy(
    ctx: &mut DdlContext<'_>,
    earlier: &Earlier,
    old: &Arc<TableDescriptor>,
    to: &Name,
) -> Result<(), Error> {
    let from = Name { schema: Some(old.schema.clone()), name: old.name.clone(), ..Name::default() };
    let (copy, mut moved) = (TableCopy::new(&ctx.names(), &from, to)?, earlier.names.snapshot.edit());
    let mut table = TableDescriptor { table_id: ctx.fresh_table_id().await?, ..(**old).clone() };
    table.indexes.retain(|index| index.state == isochrone_catalog::descriptor::IndexState::Public);
    moved.put_table(table, Timestamp::MIN);
    for sequence in earlier.sequences_of(old) {
        moved.put_sequence(earlier.with_new_counter(ctx, &sequence).await?);
    }
    let oid = copy.create(ctx, &Names { snapshot: moved.into(), ..earlier.names.clone() }).await?;
    earlier.fill(ctx, old, oid).await
}
