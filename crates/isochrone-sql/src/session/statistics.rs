//! When statistics are gathered, and how plans follow them.
//!
//! A plan that chose between ways to read or join names its tables and the versions of their statistics. Before it runs, those
//! that are due are sampled; if a version differs, it is made again. Plans without a choice, such as those of point statements,
//! name none and pay nothing.
//!
//! Failure: ANALYZE reports the errors of its scans. An automatic sample never fails its statement.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_exec::sample::{Effort, sample};
use isochrone_plan::Plan;
use isochrone_types::{Error, SqlState, Type};

use super::Session;
use super::engine::Planned;
use super::plans::Prepared;
use super::run::Job;
use super::utility::Statement;

/// How long a statement waits for the samples of its tables. Then it runs without those that are missing.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Session {
    /// ANALYZE of these tables.
    pub(super) async fn analyze_tables(&mut self, tables: Vec<Arc<TableDescriptor>>) -> Result<(), Error> {
        let db = self.db.clone();
        for table in tables {
            if ![table.oid, self.database.oid]
                .iter()
                .any(|oid| self.snapshot().owns(self.settings.role(), *oid))
            {
                let message = format!("skipping \"{}\": only its owner can analyze it", table.name);
                self.warn(SqlState::WARNING, &message);
                continue;
            }
            if table.plain_view().is_some() {
                continue;
            }
            let began = db.env().clock.monotonic_ns();
            let statistics = sample(db.store(), &table, Effort::ANALYZE, self.activity.account()).await?;
            let ended = db.env().clock.monotonic_ns();
            let (rows, mut row_estimate) = (statistics.rows as u64, table.row_estimate);
            if rows.abs_diff(row_estimate) * 10 > row_estimate {
                self.ddl_step(Job::RowEstimate(table.oid, rows)).await?;
                row_estimate = rows;
            }
            let table = TableDescriptor { row_estimate, ..TableDescriptor::clone(&table) };
            db.statistics.put(&table, Some(statistics), began, ended);
        }
        Ok(())
    }

    /// Samples those of a plan's tables that are due. Are the statistics now others than it was made with?
    pub(crate) async fn has_newer_statistics(&mut self, planned: &Planned) -> bool {
        if planned.statistics.is_empty() {
            return false;
        }
        // A read of the past may be served by a node that cannot reach the present.
        let samples = planned.as_of.is_none() && !self.reads_the_past();
        let db = self.db.clone();
        let mut deadline = None;
        for (table, _) in planned.statistics.iter().filter(|_| samples) {
            let began = db.env().clock.monotonic_ns();
            if !db.statistics.claim(table, began, planned.is_short) {
                continue;
            }
            let work = sample(db.store(), table, Effort::AUTOMATIC, self.activity.account());
            let outcome = tokio::select! {
                biased;
                () = deadline.get_or_insert_with(|| db.timer().sleep(SAMPLE_WAIT_MAX)) => None,
                outcome = work => Some(outcome),
            };
            let late = outcome.is_none();
            let failed =
                |error: &Error| tracing::info!(table = %table.name, %error, "no statistics were gathered");
            let statistics = outcome.and_then(|outcome| outcome.inspect_err(failed).ok());
            db.statistics.put(table, statistics, began, db.env().clock.monotonic_ns());
            if late {
                break;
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
        let latest = lock(&first.successor).clone().unwrap_or_else(|| first.clone());
        if !self.has_newer_statistics(&latest).await {
            return Ok(latest);
        }
        let Some(next) = self.plan_again(prepared, &first, stamp)? else { return Ok(latest) };
        *lock(&first.successor) = Some(next.clone());
        Ok(next)
    }

    /// `None`: the catalog has changed meanwhile.
    fn plan_again(
        &mut self,
        prepared: &Prepared,
        plan: &Plan,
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
        let (next, _) = self.plan(tree, &prepared.text, &declared)?;
        Ok((next.stamp == stamp).then_some(next.plan))
    }
}
