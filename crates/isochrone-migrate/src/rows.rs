//! Compares a table at the two servers by checksum, and copies it whole.

use std::cell::RefCell;

use anyhow::{Context, Result};

use crate::context::{Pair, in_parallel};
use crate::relations::Table;

/// The checksum is a sum of the rows' hashes, so it needs no order and counts duplicates. The rows stay at their
/// servers.
///
/// Where two shortest texts are equally near to a float, the servers choose different ones. So floats within
/// other values, such as arrays and points, are rounded to the digits that their type guarantees.
fn checksum_query(table: &Table) -> String {
    let hash = format!("sha256(convert_to(ROW({})::text, 'UTF8'))", table.compared_values.join(", "));
    format!(
        "SET LOCAL extra_float_digits = 0;
        SELECT count(*), sum(('x' || left(encode({hash}, 'hex'), 16))::bit(64)::bigint) FROM ONLY {}",
        table.name.sql
    )
}

/// Says how the table differs, if it does.
pub async fn difference(pair: &Pair, table: &Table) -> Result<Option<String>> {
    let (query, name) = (checksum_query(table), &table.name.label);
    let (from, to) = tokio::try_join!(pair.from.row::<2>(&query), pair.to.row::<2>(&query))
        .with_context(|| format!("cannot compare the table {name}"))?;
    Ok(match (&from[0], &to[0]) {
        _ if from == to => None,
        (expected, found) if expected == found => {
            Some(format!("{name} (other values in at least one of {found} rows)"))
        }
        (expected, found) => Some(format!("{name} ({found} rows in place of {expected})")),
    })
}

pub async fn differences(pairs: &[Pair], tables: &[Table]) -> Result<Vec<String>> {
    let found = RefCell::new(Vec::new());
    in_parallel(pairs, tables, async |pair, table| {
        let difference = difference(pair, table).await?;
        found.borrow_mut().extend(difference);
        Ok(())
    })
    .await?;
    let mut found = found.into_inner();
    found.sort();
    Ok(found)
}

/// Replaces the rows in one transaction. As for a subscription, no trigger fires and no foreign key acts.
pub async fn replace(pair: &Pair, table: &Table) -> Result<()> {
    let name = &table.name.sql;
    let columns = match &table.written_columns[..] {
        [] => String::new(),
        columns => format!("({})", columns.join(", ")),
    };
    let copy = async {
        let begin = format!("BEGIN; SET LOCAL session_replication_role = replica; DELETE FROM ONLY {name}");
        pair.to.execute(&begin).await?;
        let (read, write) =
            (format!("COPY {name} {columns} TO STDOUT"), format!("COPY {name} {columns} FROM STDIN"));
        pair.from.pipe(&read, &pair.to, &write).await?;
        pair.to.execute("COMMIT").await
    };
    copy.await.with_context(|| format!("cannot copy the table {}", table.name.label))
}
