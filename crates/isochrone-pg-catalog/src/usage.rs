//! `pg_stat_statements`, and the `pg_stat_` views of databases, tables and indexes, summed over all nodes.
//!
//! A counter of something that does not happen here, such as a vacuum or the read of a shared buffer, is 0.
//! One that is not kept is NULL.

use std::collections::BTreeMap;

use isochrone_catalog::snapshot::index_oid;
use isochrone_gateway::sessions::Gathered;
use isochrone_gateway::usage;
use isochrone_gateway::usage::DatabaseCounts;
use isochrone_sched::Wait;
use isochrone_sched::tally::{Accesses, StatementCounts, TABLE};
use isochrone_types::{Datum, Type, text};

use crate::{Row, Rows, Source};

/// Those of version 1.10 of the extension, and then our own.
pub(crate) const STATEMENT_COLUMNS: &str = "userid oid, dbid oid, toplevel bool, queryid int8, query text, \
    plans int8, total_plan_time float8, min_plan_time float8, max_plan_time float8, mean_plan_time float8, \
    stddev_plan_time float8, calls int8, total_exec_time float8, min_exec_time float8, max_exec_time float8, \
    mean_exec_time float8, stddev_exec_time float8, rows int8, shared_blks_hit int8, shared_blks_read int8, \
    shared_blks_dirtied int8, shared_blks_written int8, local_blks_hit int8, local_blks_read int8, \
    local_blks_dirtied int8, local_blks_written int8, temp_blks_read int8, temp_blks_written int8, \
    blk_read_time float8, blk_write_time float8, temp_blk_read_time float8, temp_blk_write_time float8, \
    wal_records int8, wal_fpi int8, wal_bytes numeric, jit_functions int8, jit_generation_time float8, \
    jit_inlining_count int8, jit_inlining_time float8, jit_optimization_count int8, \
    jit_optimization_time float8, jit_emission_count int8, jit_emission_time float8, rows_read int8, \
    retries int8, errors int8, error_time float8, lock_wait_time float8, waits jsonb, slowest_plan text";

/// PostgreSQL's block, in which it counts temporary files.
const BLOCK_BYTES: u64 = 8_192;

/// A row with 0 in every counter.
fn zeros(s: &Source) -> Row {
    let zero = |at: &usize| match s.table.columns[*at].ty {
        Type::Int8 => Datum::Int8(0),
        Type::Float8 => Datum::Float8(0.0),
        Type::Numeric(_) => Datum::Numeric(0_i64.into()),
        _ => Datum::Null,
    };
    s.context.columns.iter().map(zero).collect()
}

/// As `row!`, beginning with [`zeros`].
macro_rules! counters {
    ($s:expr; $($column:ident: $value:expr),* $(,)?) => {{
        let mut row = zeros($s);
        set!($s, row; $($column: $value),*);
        row
    }};
}

/// The items, after warning the client of the nodes whose items are missing.
fn answers<T>(s: &Source, gathered: Gathered<T>) -> impl Iterator<Item = T> + use<T> {
    gathered.missing.iter().for_each(|why| s.warn_once(format!("some statistics are left out: {why}")));
    gathered.items.into_iter().map(|(_, item)| item)
}

pub(crate) async fn statements(s: &Source<'_>) -> Rows {
    let mut all = BTreeMap::<_, StatementCounts>::new();
    answers(s, usage::statements(s.db).await)
        .for_each(|counts| all.entry(counts.key).or_default().add(counts));
    let row = |c: StatementCounts| {
        let (is_visible, calls) = (s.names.sees_sessions_of(c.key.role), c.calls.max(1) as f64);
        let (mean, blocks) = (c.total_ms / calls, c.temp_bytes.div_ceil(BLOCK_BYTES));
        let waits = || {
            Wait::ALL
                .into_iter()
                .zip(c.waited_us)
                .filter(|(_, us)| *us > 0)
                .map(|(wait, us)| (wait, us as f64 / 1e3))
        };
        let json = || {
            format!(
                "{{{}}}",
                Vec::from_iter(waits().map(|(wait, ms)| format!("\"{}\": {ms}", wait.names().1))).join(", ")
            )
        };
        Ok(counters!(s; userid: c.key.role, dbid: c.key.database, toplevel: true,
            queryid: is_visible.then_some(c.key.query),
            query: if is_visible { &*c.text } else { "<insufficient privilege>" },
            calls: c.calls, total_exec_time: c.total_ms, min_exec_time: c.min_ms, max_exec_time: c.max_ms,
            mean_exec_time: mean, stddev_exec_time: (c.squares / calls - mean * mean).max(0.0).sqrt(),
            rows: c.rows, temp_blks_written: blocks, rows_read: c.rows_read,
            retries: c.retries, errors: c.errors, error_time: c.error_ms,
            lock_wait_time: waits().filter(|(wait, _)| wait.is_for_lock()).fold(0.0, |sum, (_, ms)| sum + ms),
            waits: text::parse_text(&Type::Jsonb, &json(), s.context.eval.settings)?,
            slowest_plan: c.plan.as_deref().filter(|_| is_visible)))
    };
    all.into_values().map(row).collect()
}

pub(crate) async fn statements_info(s: &Source<'_>) -> Rows {
    let (evictions, resets): (Vec<_>, Vec<_>) = answers(s, usage::evictions(s.db).await).unzip();
    let (evictions, reset) = (evictions.into_iter().fold(0, u64::saturating_add), resets.into_iter().max());
    Ok(vec![row!(s; dealloc: evictions, stats_reset: reset.map(Datum::Timestamptz))])
}

/// By table and index. No node is asked unless the query reads such a counter.
async fn accesses(s: &Source<'_>) -> BTreeMap<(u32, u32), Accesses> {
    let (mut all, is_counter) =
        (BTreeMap::<_, Accesses>::new(), |name: &str| name.contains("_tup_") || name.ends_with("_scan"));
    if s.context.columns.iter().any(|at| is_counter(&s.table.columns[*at].name)) {
        for (place, counts) in answers(s, usage::accesses(s.db, s.names.snapshot.database).await) {
            all.entry(place).or_default().add(&counts);
        }
    }
    all
}

pub(crate) async fn tables(s: &Source<'_>) -> Rows {
    let all = accesses(s).await;
    let rows = s.tables().filter(|t| t.holds_rows()).map(|t| {
let (own, mut indexes) = (all.get(&(t.oid, TABLE)).copied().unwrap_or_default(), None::<Accesses>);
for index in t.named_indexes() {
indexes.get_or_insert_default().add(&all.get(&(t.oid, index.id)).copied().unwrap_or_default());
}
counters!(s; relid: t.oid, schemaname: &t.schema, relname: &t.name, seq_scan: own.scans,
            seq_tup_read: own.read, idx_scan: indexes.map(|i| i.scans), idx_tup_fetch: indexes.map(|i| i.read),
            n_tup_ins: own.inserted, n_tup_upd: own.updated, n_tup_del: own.deleted,
            n_live_tup: s.names.db.statistics().rows(t).unwrap_or(0.0) as i64,
            n_mod_since_analyze: Datum::Null, analyze_count: Datum::Null, autoanalyze_count: Datum::Null)
});
    Ok(rows.collect())
}

/// The views of one transaction, whose counters are not kept.
pub(crate) fn uncounted_tables(s: &Source) -> Rows {
    let tables = s.tables().filter(|t| t.holds_rows());
    Ok(tables.map(|t| row!(s; relid: t.oid, schemaname: &t.schema, relname: &t.name)).collect())
}

pub(crate) async fn indexes(s: &Source<'_>) -> Rows {
    let all = accesses(s).await;
    let rows = s.tables().flat_map(|t| t.named_indexes().map(move |i| (t, i))).map(|(t, i)| {
let counts = all.get(&(t.oid, i.id)).copied().unwrap_or_default();
counters!(s; relid: t.oid, indexrelid: index_oid(t.oid, i.id), schemaname: &t.schema, relname: &t.name,
            indexrelname: &i.name, idx_scan: counts.scans, idx_tup_read: counts.read, idx_tup_fetch: counts.read)
});
    Ok(rows.collect())
}

pub(crate) fn sequences(s: &Source) -> Rows {
    Ok(s.sequences().map(|q| counters!(s; relid: q.oid, schemaname: &q.schema, relname: &q.name)).collect())
}

pub(crate) async fn databases(s: &Source<'_>) -> Rows {
    let (sessions, mut all) = (Vec::from_iter(s.sessions().await), BTreeMap::<_, DatabaseCounts>::new());
    for (oid, counts) in answers(s, usage::databases(s.db).await) {
        let sum = all.entry(oid).or_default();
        sum.totals.add(&counts.totals);
        sum.tables.add(&counts.tables);
        sum.reset = sum.reset.max(counts.reset);
    }
    let rows = s.names.databases().into_iter().map(|(name, oid)| {
        let DatabaseCounts { totals, tables, reset } = all.get(&oid).copied().unwrap_or_default();
        counters!(s; datid: oid, datname: &*name,
            numbackends: sessions.iter().filter(|e| *e.database == *name).count() as i32,
            xact_commit: totals.commits, xact_rollback: totals.rollbacks, tup_returned: totals.rows_read,
            tup_fetched: totals.rows_read.saturating_sub(tables.read), tup_inserted: tables.inserted,
            tup_updated: tables.updated, tup_deleted: tables.deleted, temp_files: totals.spills,
            temp_bytes: totals.temp_bytes, deadlocks: totals.deadlocks, sessions: totals.sessions,
            active_time: totals.active_us as f64 / 1e3, checksum_failures: Datum::Null,
            session_time: Datum::Null, idle_in_transaction_time: Datum::Null, sessions_abandoned: Datum::Null,
            sessions_fatal: Datum::Null, sessions_killed: Datum::Null,
            stats_reset: Datum::Timestamptz(reset.unwrap_or(s.db.started())))
    });
    Ok(rows.collect())
}

/// There is no standby on which a query could conflict with recovery.
pub(crate) fn conflicts(s: &Source) -> Rows {
    Ok(s.names.databases().into_iter().map(|(name, oid)| counters!(s; datid: oid, datname: &*name)).collect())
}

/// The one row of a process of PostgreSQL's that does not exist here.
pub(crate) fn idle_process(s: &Source) -> Rows {
    Ok(vec![counters!(s; stats_reset: Datum::Timestamptz(s.db.started()))])
}
