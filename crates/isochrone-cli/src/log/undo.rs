//! `isochrone log --undo`: prints the script of `isochrone.undo`, and names the rows that it leaves out.

use std::io::{self, Write};

use anyhow::{Context, Result};
use tokio_postgres::error::SqlState;

use crate::sql::connection::Connection;
use crate::terminal;

/// Where the search begins next. Its cost grows with the changes since then.
const EARLIER: [&str; 5] = ["-5m", "-20m", "-1h", "-5h", "-24h"];
/// The exit status if rows were left out.
const INCOMPLETE: i32 = 2;

pub(super) async fn run(url: &str, txn: &str, from: &str) -> Result<i32> {
    let connection = Connection::open(url).await.context("cannot connect")?;
    let client = &connection.client;
    // Values in these forms mean the same in every session.
    client
        .batch_execute("SET DateStyle = ISO; SET IntervalStyle = iso_8601; SET extra_float_digits = 1")
        .await?;
    let query = "SELECT statement, \"table\" || ' ' || key::text, changed_by FROM isochrone.undo($1, $2)";
    let mut answer = client.query(query, &[&txn, &from]).await;
    for from in EARLIER {
        if answer.as_ref().is_err_and(|e| e.code() == Some(&SqlState::NO_DATA_FOUND)) {
            answer = client.query(query, &[&txn, &from]).await;
        }
    }
    let (mut out, mut status) = (io::BufWriter::new(io::stdout().lock()), 0);
    for row in answer.context("cannot undo the transaction")? {
        let statement: &str = row.get(0);
        writeln!(out, "{statement}")?;
        match row.get::<_, Option<&str>>(2) {
            None => continue,
            Some("unknown") => eprintln!("{}", terminal::escape_line(statement.trim_start_matches("-- "))),
            Some(by) => eprintln!("left out, changed since by {by}: {}", terminal::escape_line(row.get(1))),
        }
        status = INCOMPLETE;
    }
    out.flush()?;
    Ok(status)
}
