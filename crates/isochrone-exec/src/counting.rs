//! Counts the use of tables and indexes for the `pg_stat_` views, and resets those.

use isochrone_gateway::database::Database;
use isochrone_gateway::usage;
use isochrone_gateway::usage::Question;
use isochrone_plan::PlanKind;
use isochrone_plan::node::Scan;
use isochrone_sched::tally::{StatementKey, TABLE, Tally};
use isochrone_types::{Datum, Error};

use crate::Exec;

impl Exec<'_> {
    /// Counts scans that begin, and the rows or entries that they have read.
    #[inline]
    pub(crate) fn count_read(&self, scan: &Scan, scans: u64, rows: u64) {
        let index = match scan.index.checked_sub(1) {
            Some(at) => scan.table.indexes[at].id,
            None if scan.is_sequential() => TABLE,
            None => 0,
        };
        self.activity.tally().read((scan.table.oid, index), scans, rows);
    }
}

/// `pg_stat_reset()`, or `pg_stat_statements_reset(role, database, query)`.
pub(crate) async fn reset(name: &str, args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let names = x.catalog.names().ok_or_else(|| Error::internal("there is no session"))?;
    names.require_attribute("superuser", "reset statistics")?;
    let [role, database, query] = [0, 1, 2].map(|at| args.get(at).and_then(Datum::as_i64).unwrap_or(0));
    let question = match name {
        _ if args.iter().any(Datum::is_null) => return Ok(Datum::Null),
        "pg_stat_reset" => Question::ResetDatabase(names.snapshot.database),
        _ => Question::ResetStatements(StatementKey { query, role: role as u32, database: database as u32 }),
    };
    usage::reset(Database::of(names), question, x.activity).await;
    Ok("".into())
}

/// Counts the row of a statement whose edit has committed. One that is declined runs again, and counts then.
pub fn count_edit(plan: &PlanKind, tally: &mut Tally) {
    let Some(table) = plan.target() else { return };
    match plan {
        PlanKind::Update(_) => tally.of(table, TABLE).updated += 1,
        PlanKind::Delete(_) => tally.of(table, TABLE).deleted += 1,
        _ => return tally.of(table, TABLE).inserted += 1,
    }
    tally.read((table, 0), 1, 1);
}
