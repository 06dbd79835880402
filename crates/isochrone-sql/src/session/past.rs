//! The moment that a statement or a block reads AS OF SYSTEM TIME. Its catalog is loaded before planning.

use isochrone_catalog::SessionView;
use isochrone_catalog::past_checks::check_existed;
use isochrone_gateway::past::{Past, check_rows};
use isochrone_kv::BoxFuture;
use isochrone_syntax::ast::{CopySource, Utility};
use isochrone_types::Error;

use super::as_of::{self, AsOf, Clause};
use super::table_times::{self, TableTime};
use super::utility::Statement;
use super::{Session, definitions, explain};

/// See the module.
pub(super) struct Reading {
    clause: Clause,
    past: Past,
    /// The oids of the tables that its plans have read.
    tables: Vec<u32>,
}

/// The clause of a statement, or of the query inside it, and the times of its tables.
fn times_of(statement: &Statement, text: &str) -> Result<(Option<Clause>, Vec<TableTime>), Error> {
    let query = match statement {
        Statement::Query(tree) => Some(tree.clone()),
        Statement::Ddl(tree) => definitions::inner_query(tree).map(Into::into),
        Statement::Utility(tree) => match &***tree {
            Utility::Prepare(prepare) => Some(tree.derive(|_| prepare.statement.clone()).into()),
            Utility::Copy(copy) if let CopySource::Query(query) = &copy.source => {
                Some(tree.derive(|_| query.clone()).into())
            }
            other => explain::query_of(tree, other)?,
        },
    };
    let Some(query) = query else { return Ok((None, Vec::new())) };
    let clause = as_of::find(&query, text)?
        .map(|clause| Clause { feeds: clause.feeds || matches!(statement, Statement::Ddl(_)), ..clause });
    Ok((clause, table_times::find(&query, text)?))
}

impl Session {
    /// [`Session::open_past`] for a statement that has no plan yet.
    pub(super) async fn open_past_of(&mut self, statement: &Statement, text: &str) -> Result<(), Error> {
        if statement.needs_catalog() && (self.reads_the_past() || as_of::is_mentioned(text)) {
            let (cancel, (clause, times)) = (self.cancel.clone(), times_of(statement, text)?);
            cancel.guard(self.open_past(clause, &times)).await?;
        }
        Ok(())
    }

    /// Fixes the moment of the block, or else that of the clause, and those of tables. Loads their catalogs.
    pub(super) fn open_past<'a>(
        &'a mut self,
        clause: Option<Clause>,
        times: &'a [TableTime],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !times.is_empty() && self.nesting.depth == 0 {
                self.settings.require_historical_reads(&self.snapshot())?;
                self.current.table_times.open(&self.db, times).await?;
            }
            let (clause, ts) = match (&self.past, self.block.as_of, clause) {
                (Some(open), ..) if self.is_past_outdated() => (open.clause, open.past.ts),
                (None, Some((as_of @ AsOf::Exact(_), ts)), _) => {
                    (Clause { as_of, feeds: false, has_other_tables: false, has_other_calls: false }, ts)
                }
                (None, None, Some(clause @ Clause { as_of: AsOf::Exact(moment), .. }))
                    if self.nesting.depth == 0 =>
                {
                    (clause, moment.resolve(self.db.store().now())?)
                }
                _ => return Ok(()),
            };
            self.settings.require_historical_reads(&self.snapshot())?;
            let past = Past::open(&self.db, ts).await?;
            let tables = self.past.take().map(|open| open.tables).unwrap_or_default();
            self.past = Some(Box::new(Reading { clause, past, tables }));
            Ok(())
        })
    }

    /// Whether DDL has come since the moment was opened.
    pub(super) fn is_past_outdated(&self) -> bool {
        self.past.as_ref().is_some_and(|open| open.past.is_outdated(&self.db))
    }

    /// Between statements: the moment lasts only as long as a transaction that reads it.
    pub(super) fn close_past(&mut self) {
        self.current.table_times.0.clear();
        if self.past.is_some() && !self.txn.as_ref().is_some_and(|txn| txn.fixed) {
            self.past = None;
        }
    }

    /// The moment that the whole statement reads.
    pub(super) fn whole_past(&self) -> Option<&Past> {
        let open = self.past.as_ref().filter(|open| !open.clause.feeds)?;
        self.txn.as_ref().is_none_or(|txn| txn.fixed).then_some(&open.past)
    }

    /// The moment from which the client's statement takes rows to write.
    pub(super) fn feeding_past(&self) -> Option<&Past> {
        self.past.as_ref().filter(|open| open.clause.feeds && self.nesting.depth == 0).map(|open| &open.past)
    }

    /// Gives a view the moments that parts of the client's statement read.
    pub(super) fn add_past(&self, view: &mut SessionView) {
        let of_tables = self.current.table_times.0.iter().filter(|_| self.nesting.depth == 0);
        let of_tables = of_tables.map(|(time, past)| (Some(time.clone()), past));
        for (time, past) in of_tables.chain(self.feeding_past().map(|past| (None, past))) {
            let catalog = past.catalog(self.db.catalog().current().of(self.database.oid));
            view.add_past(
                time,
                past.ts,
                self.temporary().as_ref().map(|own| own.merge(&catalog)).unwrap_or(catalog),
            );
        }
    }

    /// Before a plan reads these tables, and without any at the end of a statement: fails if rows are gone
    /// (PT2).
    pub(super) fn check_past<'a>(&'a mut self, tables: &'a [u32]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(open) = self.past.as_mut().filter(|open| !open.clause.feeds) else { return Ok(()) };
            let catalog = open.past.catalog(self.db.catalog().current().of(self.database.oid));
            tables.iter().filter_map(|oid| catalog.table_by_oid(*oid)).try_for_each(check_existed)?;
            open.tables.extend(tables);
            open.tables.sort_unstable();
            open.tables.dedup();
            check_rows(&self.db, open.past.ts, &catalog, &open.tables).await
        })
    }
}
