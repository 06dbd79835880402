//! When statistics are gathered, and how plans follow them.
//!
//! A plan that chose between ways to read or join names its tables and the versions of their statistics.
//! Before it runs, those that are due are loaded or sampled; if a version differs, it is made again. Plans
//! without a choice, such as those of point statements, name none and pay nothing.
//!
//! Failure: ANALYZE reports the errors of its scans. An automatic sample never fails its statement.

use std::sync::Arc;
use std::time::Duration;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::statistics::Due;
use isochrone_exec::sample::{Effort, Sampler};
use isochrone_gateway::database::Database;
use isochrone_gateway::statistics::{self, Cause};
use isochrone_types::{Error, SqlState};

use super::sampling::{refresh, refresh_in_background};
use crate::session::ddl::{Job, ddl_step};
use crate::session::{Planned, Session};

/// How long a statement waits for the samples of its tables. Then it runs without those that are missing.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(2);

/// ANALYZE of these tables. `alone`: it is no part of a larger transaction, and so it may commit.
pub(crate) async fn analyze_tables(
    session: &mut Session,
    tables: Vec<Arc<TableDescriptor>>,
    alone: bool,
) -> Result<(), Error> {
    statistics::count_nodes(&session.ctx.db).await;
    for table in tables {
        if !session.txn.catalog().vacuums(session.settings.role(), table.oid) {
            let message =
                format!("skipping \"{}\": only its owner or a role with MAINTAIN can analyze it", table.name);
            session.warn(SqlState::WARNING, &message);
            continue;
        }
        if table.holds_rows() {
            Box::pin(analyze_table(session, table, alone)).await?;
        }
    }
    Ok(())
}

async fn analyze_table(session: &mut Session, table: Arc<TableDescriptor>, alone: bool) -> Result<(), Error> {
    let (names, mut memory) = (session.names(), session.ctx.activity.account());
    let (db, interrupt) = (Database::of(&names), Some(session.settings.eval().interrupt.clone()));
    // All sessions share statistics, so uncommitted rows and columns count only in a table that no other can see.
    let committed = statistics::committed(db, &table);
    let is_private = committed.is_none() && !session.txn.reads_the_past();
    let table = committed.unwrap_or(table);
    let sampler = Sampler { names: &names, table: &table, interrupt };
    let (statistics, txn) = match session.txn.active_mut().filter(|_| is_private && !alone) {
        Some(txn) => (sampler.seen_by(&mut *txn.kv, Effort::ANALYZE, &mut memory).await?, Some(txn.kv.id())),
        None => (sampler.committed(Effort::ANALYZE, &mut memory).await?, None),
    };
    drop(memory);
    if !is_private {
        statistics::save(db, &table, &statistics, Cause::Analyze).await;
    }
    let (rows, mut row_estimate) = (statistics.rows as u64, table.row_estimate);
    if alone && rows.abs_diff(row_estimate) * 10 > row_estimate {
        ddl_step(session, Job::RowEstimate(table.oid, rows)).await?;
        row_estimate = rows;
    }
    let table = TableDescriptor { row_estimate, ..TableDescriptor::clone(&table) };
    db.statistics.analyzed(&table, Arc::new(statistics), txn, db.env().clock.monotonic_ns());
    Ok(())
}

/// Loads or samples those of a plan's tables that are due. Was it made with other statistics?
pub(crate) async fn has_newer_statistics(session: &mut Session, planned: &Planned) -> bool {
    if planned.statistics.is_empty() {
        return false;
    }
    // A read of the past may be served by a node that cannot reach the present.
    let samples = planned.as_of.is_none() && !session.txn.reads_the_past() && !session.txn.is_cut_off();
    let db = session.ctx.db.clone();
    let (mut deadline, txn) = (None, session.txn.active().map(|txn| txn.kv.id()));
    for (table, _) in planned.statistics.iter().filter(|_| samples) {
        let now = db.env().clock.monotonic_ns();
        if statistics::needs_load(&db, table, now) && statistics::load(&db, table).await.is_none() {
            break;
        }
        match db.statistics.claim(table, now, planned.is_short, txn) {
            None => {}
            Some(Due::InBackground) => refresh_in_background(session.names(), table.clone()),
            Some(Due::Now) => {
                let (names, memory) = (session.names(), session.ctx.activity.account());
                let deadline = deadline.get_or_insert_with(|| db.timer().sleep(SAMPLE_WAIT_MAX));
                if !Box::pin(refresh(&names, table, Due::Now, memory, deadline)).await {
                    break;
                }
            }
        }
    }
    let version = |table: &TableDescriptor| db.statistics.get(table).map_or(0, |(_, version)| version);
    planned.statistics.iter().any(|(table, seen)| version(table) != *seen)
}
