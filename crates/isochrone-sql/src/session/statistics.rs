//! When statistics are gathered, and how plans follow them.
//!
//! A plan that chose between ways to read or join names its tables and the versions of their statistics.
//! Before it runs, those that are due are loaded or sampled; if a version differs, it is made again. Plans
//! without a choice, such as those of point statements, name none and pay nothing.
//!
//! Failure: ANALYZE reports the errors of its scans. An automatic sample never fails its statement.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::{read, write};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::statistics::Due;
use isochrone_exec::sample::{Effort, Sampler};
use isochrone_gateway::database::Database;
use isochrone_gateway::statistics;
use isochrone_gateway::statistics::Cause;
use isochrone_plan::Plan;
use isochrone_types::{Datum, Error, SqlState, Type};

use super::Session;
use super::definitions::Job;
use super::engine::Planned;
use super::plans::Prepared;
use super::sampling::{refresh, refresh_in_background};
use super::utility::Statement;

/// How long a statement waits for the samples of its tables. Then it runs without those that are missing.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Session {
    /// ANALYZE of these tables. `alone`: it is no part of a larger transaction, and so it may commit.
    pub(super) async fn analyze_tables(
        &mut self,
        tables: Vec<Arc<TableDescriptor>>,
        alone: bool,
    ) -> Result<(), Error> {
        statistics::count_nodes(&self.db).await;
        for table in tables {
            if ![table.oid, self.database.oid]
                .iter()
                .any(|oid| self.snapshot().owns(self.settings.role(), *oid))
            {
                let message = format!("skipping \"{}\": only its owner can analyze it", table.name);
                self.warn(SqlState::WARNING, &message);
                continue;
            }
            if table.holds_rows() {
                Box::pin(self.analyze_table(table, alone)).await?;
            }
        }
        Ok(())
    }

    async fn analyze_table(&mut self, table: Arc<TableDescriptor>, alone: bool) -> Result<(), Error> {
        let (names, mut memory) = (self.names(), self.activity.account());
        let (db, interrupt) = (Database::of(&names), Some(self.settings.eval().interrupt.clone()));
        // All sessions share statistics, so uncommitted rows and columns count only in a table that no other can see.
        let committed = statistics::committed(db, &table);
        let is_private = committed.is_none() && !self.reads_the_past();
        let table = committed.unwrap_or(table);
        let sampler = Sampler { names: &names, table: &table, interrupt };
        let (statistics, txn) = match self.txn.as_mut().filter(|_| is_private && !alone) {
            Some(txn) => {
                (sampler.seen_by(&mut *txn.kv, Effort::ANALYZE, &mut memory).await?, Some(txn.kv.id()))
            }
            None => (sampler.committed(Effort::ANALYZE, &mut memory).await?, None),
        };
        drop(memory);
        if !is_private {
            statistics::save(db, &table, &statistics, Cause::Analyze).await;
        }
        let (rows, mut row_estimate) = (statistics.rows as u64, table.row_estimate);
        if alone && rows.abs_diff(row_estimate) * 10 > row_estimate {
            self.ddl_step(Job::RowEstimate(table.oid, rows)).await?;
            row_estimate = rows;
        }
        let table = TableDescriptor { row_estimate, ..TableDescriptor::clone(&table) };
        db.statistics.analyzed(&table, Arc::new(statistics), txn, db.env().clock.monotonic_ns());
        Ok(())
    }

    /// Loads or samples those of a plan's tables that are due. Was it made with other statistics?
    pub(crate) async fn has_newer_statistics(&mut self, planned: &Planned) -> bool {
        if planned.statistics.is_empty() {
            return false;
        }
        // A read of the past may be served by a node that cannot reach the present.
        let samples = planned.as_of.is_none() && !self.reads_the_past();
        let db = self.db.clone();
        let (mut deadline, txn) = (None, self.txn.as_ref().map(|txn| txn.kv.id()));
        for (table, _) in planned.statistics.iter().filter(|_| samples) {
            let now = db.env().clock.monotonic_ns();
            if statistics::needs_load(&db, table, now) && statistics::load(&db, table).await.is_none() {
                break;
            }
            match db.statistics.claim(table, now, planned.is_short, txn) {
                None => {}
                Some(Due::InBackground) => refresh_in_background(self.names(), table.clone()),
                Some(Due::Now) => {
                    let (names, memory) = (self.names(), self.activity.account());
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

    /// The plan of a statement under today's statistics. `first` is its plan for the present catalog and settings.
    pub(super) async fn follow_statistics(
        &mut self,
        prepared: &Prepared,
        first: Arc<Planned>,
        stamp: u64,
    ) -> Result<Arc<Planned>, Error> {
        let latest = read(&first.successor).clone().unwrap_or_else(|| first.clone());
        if !self.has_newer_statistics(&latest).await {
            return Ok(latest);
        }
        let Some(next) = self.plan_again(prepared, &first, &[], stamp)? else { return Ok(latest) };
        *write(&first.successor) = Some(next.clone());
        Ok(next)
    }

    /// `None`: the catalog has changed meanwhile.
    pub(super) fn plan_again(
        &mut self,
        prepared: &Prepared,
        plan: &Plan,
        values: &[Datum],
        stamp: u64,
    ) -> Result<Option<Arc<Planned>>, Error> {
        let parsed;
        let statement = match prepared.statement.as_deref() {
            Some(statement @ Statement::Query(_)) => statement,
            _ => {
                parsed = self.parse_text(&prepared.text)?;
                &parsed
            }
        };
        let Statement::Query(tree) = statement else { return Ok(None) };
        if stamp != self.stamp() {
            return Ok(None);
        }
        let declared: Vec<Option<Type>> = plan.params().iter().copied().map(Some).collect();
        self.nesting.cursor = plan.is_for_cursor;
        let (next, _) = self.next_plan(prepared, tree, &declared, values)?;
        Ok((next.stamp == stamp).then_some(next.plan))
    }
}
