//! `pg_stats` and `pg_statistic`: the statistics of columns.
//!
//! They hold values of rows. So a role sees only the columns that it may read, and none of a table whose policies bind it.

use isochrone_gateway::statistics;
use isochrone_types::{Datum, Error, Type, text};

use crate::source::array;
use crate::{Rows, Source};

/// Distinct values are shown as a negative part of the rows from this part on, as in PostgreSQL.
const SCALING_PART: f64 = 0.1;

/// The kinds of slots in `pg_statistic`.
const COMMON_VALUES: i16 = 1;
const HISTOGRAM: i16 = 2;

/// How long a query spends on loading statistics. It then shows those that the gateway has.
const LOAD_TIME_MAX_NS: u64 = 2_000_000_000;

/// Loads the stored statistics of the tables that a query asks about, if it shows any.
pub(crate) async fn load(s: &Source<'_>) -> Result<(), Error> {
    if !matches!(s.table.name, "pg_stats" | "pg_statistic")
        && s.place("reltuples").or(s.place("relpages")).or(s.place("n_live_tup")).is_none()
    {
        return Ok(());
    }
    let (db, clock) = (s.db, &s.db.env().clock);
    let began = clock.monotonic_ns();
    let due = Vec::from_iter(s.tables().filter(|table| statistics::needs_load(db, table, began)));
    for table in due {
        s.context.eval.settings.interrupt.check()?;
        if statistics::load(db, table).await.is_none() || clock.monotonic_ns() > began + LOAD_TIME_MAX_NS {
            break;
        }
    }
    Ok(())
}

pub(crate) fn pg_stats(s: &Source) -> Rows {
    let (catalog, role) = (&s.names.snapshot, s.names.role);
    let mut rows = Vec::new();
    for table in s.tables().filter(|table| !catalog.policies_apply(role, table)) {
        let Some((statistics, _)) = s.names.db.statistics().get(table) else { continue };
        for column in &table.columns {
            let Some(c) = statistics.column(column) else { continue };
            if column.hidden || !catalog.allows_columns(role, table.oid, "r", &[column.id]) {
                continue;
            }
            let list = |values: Vec<&Datum>| {
                let texts = values.iter().map(|d| text::to_text(d, &c.ty, s.context.eval.settings));
                // An `anyarray` is shown as text.
                (!values.is_empty()).then(|| {
                    text::to_text(
                        &array(Type::Text, texts),
                        &Type::Array(&Type::Text),
                        s.context.eval.settings,
                    )
                })
            };
            let part = c.distinct / statistics.rows;
            let distinct = (if part > SCALING_PART { -part } else { c.distinct }) as f32;
            let common = || list(c.common.iter().map(|(value, _)| value).collect());
            let parts = || c.common.first().map(|_| array(Type::Float4, c.common.iter().map(|c| c.1 as f32)));
            let histogram = || list(c.histogram.iter().collect());
            rows.push(if s.table.name == "pg_stats" {
                row!(s; schemaname: &table.schema, tablename: &table.name, attname: &column.name,
                    inherited: false, null_frac: c.null_fraction as f32, avg_width: c.width as i32,
                    n_distinct: distinct, most_common_vals: common(), most_common_freqs: parts(),
                    histogram_bounds: histogram())
            } else {
                row!(s; starelid: table.oid, staattnum: column.id as i16, stanullfrac: c.null_fraction as f32,
                    stawidth: c.width as i32, stadistinct: distinct,
                    stakind1: c.common.first().map_or(0, |_| COMMON_VALUES), stanumbers1: parts(),
                    stavalues1: common(), stakind2: c.histogram.first().map_or(0, |_| HISTOGRAM),
                    stavalues2: histogram())
            });
        }
    }
    Ok(rows)
}
