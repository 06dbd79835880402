//! Automatic samples: taking one that is due, and deciding whether it replaces the statistics.
//!
//! Failure: a sample that fails or is too slow leaves the statistics as they are.

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_catalog::Names;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::statistics::{BACKGROUND_TIME_MAX, Due, TableStatistics, expression_indexes};
use isochrone_exec::sample::{Effort, Sampler};
use isochrone_gateway::database::Database;
use isochrone_gateway::statistics::{self, Cause};
use isochrone_types::Error;

/// Samples a table that the caller has claimed. Returns false if the deadline came first.
pub(crate) async fn refresh(
    names: &Names,
    table: &Arc<TableDescriptor>,
    due: Due,
    mut memory: Account,
    deadline: impl Future<Output = ()>,
) -> bool {
    let db = Database::of(names);
    // The caller's transaction may have added or dropped columns, and may yet roll back.
    let table = &statistics::committed(db, table).unwrap_or_else(|| table.clone());
    let began = db.env().clock.monotonic_ns();
    let (new, in_time) = tokio::select! {
        biased;
        () = deadline => (Ok(None), false),
        new = changed_statistics(names, table, due, &mut memory) => (new, true),
    };
    let new =
        new.inspect_err(|error| tracing::info!(table = %table.name, %error, "no statistics were gathered"));
    let has_succeeded = in_time && new.is_ok();
    db.statistics.put(table, new.ok().flatten().map(Arc::new), began, db.env().clock.monotonic_ns());
    // Confirmed statistics are offered too, as the stored ones may have been too young to replace before.
    if has_succeeded && let Some((statistics, _)) = db.statistics.get(table) {
        let (db, table) = (Database::shared(names), table.clone());
        drop(tokio::spawn(async move { statistics::save(&db, &table, &statistics, Cause::Automatic).await }));
    }
    in_time
}

/// Checks statistics that have aged, without making a statement wait.
pub(crate) fn refresh_in_background(names: Names, table: Arc<TableDescriptor>) {
    drop(tokio::spawn(async move {
        let db = Database::of(&names);
        let (began, deadline) = (db.env().clock.monotonic_ns(), db.timer().sleep(BACKGROUND_TIME_MAX));
        // Another gateway may have done the work.
        if statistics::load(db, &table).await == Some(false) {
            refresh(&names, &table, Due::InBackground, db.env().memory.account(), deadline).await;
        }
        db.statistics.end_background(began, db.env().clock.monotonic_ns());
    }));
}

/// `None`: the table is much as its statistics say.
async fn changed_statistics(
    names: &Names,
    table: &Arc<TableDescriptor>,
    due: Due,
    memory: &mut Account,
) -> Result<Option<TableStatistics>, Error> {
    statistics::count_nodes(Database::of(names)).await;
    let sampler = Sampler { names, table, interrupt: None };
    let mut new = sampler.committed(Effort::AUTOMATIC, memory).await?;
    let Some((old, _)) = names.db.statistics().get(table) else { return Ok(Some(new)) };
    // The difference may be the error of the smaller sample.
    if due == Due::InBackground && old.analyzed && !old.is_confirmed_by(&new) {
        new = sampler.committed(Effort::ANALYZE, memory).await?;
    }
    if old.is_confirmed_by(&new) {
        return Ok(None);
    }
    // Only ANALYZE computes the expressions that call routines.
    for (key, known) in &old.expressions {
        if expression_indexes(table).any(|index| index.id == key.0) {
            new.expressions.entry(*key).or_insert_with(|| known.clone());
        }
    }
    Ok(Some(new))
}
