//! `isochrone.damaged_rows`: stored values that are none of their column's type, such as a text in a date column. No
//! statement stores them now; older versions could. It reads every table, changes nothing, and says for each value the
//! statement that mends it.
//!
//! At most [`DAMAGED_ROWS_MAX`] rows are listed; the next ones come when those are mended.

use std::sync::Arc;

use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_catalog::rows::{BATCH_ROWS, RowCodec, damage, index_range};
use isochrone_kv::{Isolation, ScanOptions, TxnOptions};
use isochrone_syntax::quote_ident;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Settings, fit, text};

use crate::{Rows, Source, keys};

/// Damaged values that are listed at once.
pub const DAMAGED_ROWS_MAX: usize = 10_000;

fn literal(s: &str) -> String {
    let quoted = format!("'{}'", s.replace('\'', "''"));
    if s.contains('\\') { format!("E{}", quoted.replace('\\', "\\\\")) } else { quoted }
}

/// `id = '7'`: what finds the row.
fn condition(table: &TableDescriptor, row: &[Datum], settings: &Settings) -> String {
    let columns = table.primary.columns.iter().filter_map(|(id, _)| table.position(*id));
    let equal = |at: usize| {
        let column = &table.columns[at];
        let value = text::to_text(&row[at], &column.ty, settings);
        format!("{} = {}", quote_ident(&column.name), literal(&value))
    };
    columns.map(equal).collect::<Vec<_>>().join(" AND ")
}

/// The statement that puts the value right, or a comment on what to fill in where no conversion is there.
fn remedy(table: &TableDescriptor, column: &ColumnDescriptor, value: &Datum, place: &str) -> String {
    let settings = Settings::default();
    let shown = text::to_text(value, &value.natural_type(), &settings);
    let target = format!("{}.{}", quote_ident(&table.schema), quote_ident(&table.name));
    let name = quote_ident(&column.name);
    match fit::to_type(shown.as_str().into(), &column.ty, &settings) {
        Ok(_) => {
            let value = literal(&shown);
            format!("UPDATE {target} SET {name} = {value} WHERE {place};")
        }
        Err(_) => {
            format!("UPDATE {target} SET {name} = NULL WHERE {place}; -- or the value that was meant")
        }
    }
}

pub(crate) async fn damaged_rows(s: &Source<'_>) -> Rows {
    let settings = s.context.eval.settings;
    let mut out = Vec::new();
    let options =
        TxnOptions { isolation: Isolation::RepeatableRead, read_only: true, ..TxnOptions::default() };
    let mut txn = s.context.store.begin(options);
    // Where a table has its rows, a topic has the offsets of groups.
    let tables: Vec<Arc<TableDescriptor>> =
        s.names.snapshot.tables().filter(|table| table.topic.is_none()).cloned().collect();
    for table in tables {
        let codec = RowCodec::new(&table)?;
        let mut rest = Some(index_range(table.table_id, 0));
        while let Some(range) = rest {
            settings.interrupt.check()?;
            let page = ScanOptions { reverse: false, rows_max: BATCH_ROWS };
            let page = txn.scan(&range, page).await.map_err(kv_error)?;
            for (key, value) in &page.rows {
                let place = keys::show(key, &s.names.snapshot, settings);
                let mut add = |column: Datum, problem: String, value: Datum, fix: Datum| {
                    let names = [table.schema.as_str().into(), table.name.as_str().into()];
                    let rest = [place.as_str().into(), column, problem.into(), value, fix];
                    out.push(names.into_iter().chain(rest).collect());
                };
                let row = match codec.decode(key, value) {
                    Ok(row) => row,
                    Err(e) => {
                        add(Datum::Null, e.message.clone(), Datum::Null, Datum::Null);
                        continue;
                    }
                };
                for (column, value) in table.columns.iter().zip(&row) {
                    let Some(problem) = damage(column, value) else { continue };
                    let shown = text::to_text(value, &value.natural_type(), settings);
                    let fix = remedy(&table, column, value, &condition(&table, &row, settings));
                    add(column.name.as_str().into(), problem, shown.into(), fix.into());
                }
            }
            if out.len() >= DAMAGED_ROWS_MAX {
                out.truncate(DAMAGED_ROWS_MAX);
                return Ok(out);
            }
            rest = page.rest;
            // Scans of memory never wait; others want the thread, too.
            tokio::task::yield_now().await;
        }
    }
    Ok(out)
}
