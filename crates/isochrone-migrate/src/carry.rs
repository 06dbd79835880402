//! Carries over what subscriptions leave out, in either direction, and compares the result.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};

use crate::connection::Connection;
use crate::context::{Pair, in_parallel};
use crate::relations::{self, Name, Relations, Table};
use crate::text::{joined, listed, literal};
use crate::{large_objects, rows};

/// One statement reads or sets so many sequences.
const SEQUENCES_PER_TASK: usize = 16;

enum Task<'a> {
    LargeObjects,
    Table(&'a Table),
    Sequences(&'a [Name]),
}

/// Makes the sequences, large objects, materialized views and all tables but `followed` as they are at `from`.
/// No subscription may write to those tables meanwhile.
pub async fn carry(pairs: &[Pair], relations: &Relations, followed: &BTreeSet<Name>) -> Result<()> {
    let tables = relations.tables.iter().filter(|table| !followed.contains(&table.name)).map(Task::Table);
    let sequences = relations.sequences.chunks(SEQUENCES_PER_TASK).map(Task::Sequences);
    in_parallel(
        pairs,
        [Task::LargeObjects].into_iter().chain(tables).chain(sequences),
        async |pair, task| match task {
            Task::LargeObjects => large_objects::carry(pair).await,
            Task::Table(table) if rows::difference(pair, table).await?.is_some() => {
                rows::replace(pair, table).await
            }
            Task::Table(_) => Ok(()),
            Task::Sequences(names) => set_sequences(pair, names).await.context("cannot copy the sequences"),
        },
    )
    .await?;
    refresh_views(&pairs[0], &relations.materialized_views).await
}

/// The last value of each, and whether it was given out.
async fn positions(connection: &Connection, sequences: &[Name]) -> Result<Vec<[String; 2]>> {
    let queries = sequences.iter().map(|name| format!("SELECT last_value, is_called FROM {};", name.sql));
    connection.rows(&String::from_iter(queries)).await
}

async fn set_sequences(pair: &Pair, sequences: &[Name]) -> Result<()> {
    let (from, to) = tokio::try_join!(positions(&pair.from, sequences), positions(&pair.to, sequences))?;
    let changed = sequences.iter().zip(from.iter().zip(&to)).filter(|(_, (from, to))| from != to);
    let calls = changed.map(|(name, ([value, is_called], _))| {
        format!("SELECT setval({}, {}, {})", literal(&name.sql), literal(value), literal(is_called))
    });
    pair.to.execute(&joined(calls, "; ")).await
}

/// No statement can write the rows of a materialized view, so they are computed again.
async fn refresh_views(pair: &Pair, views: &[Name]) -> Result<()> {
    if views.is_empty() {
        return Ok(());
    }
    let query = "SELECT schemaname, matviewname FROM pg_matviews WHERE ispopulated";
    let (from, to) =
        tokio::try_join!(relations::names(&pair.from, query), relations::names(&pair.to, query))?;
    for view in views.iter().filter(|view| from.contains(view) || to.contains(view)) {
        let data = if from.contains(view) { "DATA" } else { "NO DATA" };
        // The view's query and its functions expect the settings of an ordinary session.
        let defaults = ["search_path", "TimeZone", "DateStyle", "IntervalStyle", "row_security"];
        let defaults = String::from_iter(defaults.map(|name| format!("SET LOCAL {name} TO DEFAULT;")));
        let sql = format!("{defaults} REFRESH MATERIALIZED VIEW {} WITH {data}", view.sql);
        pair.to
            .execute(&sql)
            .await
            .with_context(|| format!("cannot refresh the materialized view {}", view.label))?;
    }
    Ok(())
}

/// Fails, and names them, if tables or large objects differ.
pub async fn compare(pairs: &[Pair], tables: &[Table], remedy: &str) -> Result<()> {
    let different = rows::differences(pairs, tables).await?;
    ensure!(different.is_empty(), "these tables differ: {}\n{remedy}", listed(&different));
    let different = large_objects::differences(&pairs[0]).await?;
    ensure!(
        different.is_empty(),
        "a session has changed these large objects meanwhile: {}",
        listed(&different)
    );
    Ok(())
}
