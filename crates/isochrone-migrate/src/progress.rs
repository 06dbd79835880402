//! How far the streams have come, and waiting for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::connection::{Connection, number};
use crate::context::{Context, now};
use crate::relations::{self, Name, Published, Relations, Table};
use crate::state::State;
use crate::streams::{self, PREFIX, START_OVER};
use crate::text::{listed, literal, size};

const COPY_POLL: Duration = Duration::from_millis(250);
const POSITION_POLL: Duration = Duration::from_millis(20);
const HEALTH_EVERY: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// A subscription is stuck once it has failed so many times without getting further.
const FAILURES_MAX: u64 = 6;

pub struct Stream {
    pub name: String,
    /// Empty if its last attempt has not failed.
    pub error: String,
    failures: u64,
    /// Changes whenever it gets further.
    position: String,
}

/// Fails if a stream cannot go on by itself.
pub async fn streams(source: &Connection, target: &Connection) -> Result<Vec<Stream>> {
    let query = format!(
        "SELECT subname, subenabled, (SELECT error FROM isochrone.jobs WHERE kind = 'subscription' AND id = s.oid::text),
            (SELECT apply_error_count + sync_error_count FROM pg_stat_subscription_stats WHERE subid = s.oid),
            concat((SELECT received_lsn FROM pg_stat_subscription WHERE subid = s.oid), ' ',
                (SELECT count(*) FROM pg_subscription_rel WHERE srsubid = s.oid AND srsubstate = 'r'))
        FROM {} ORDER BY 1",
        streams::subscriptions()
    );
    let rows = target.rows(&query).await?;
    let intact = format!("SELECT slot_name FROM {} AND wal_status IS DISTINCT FROM 'lost'", streams::slots());
    let (intact, mut found) = (source.column(&intact).await?, Vec::new());
    for [name, is_enabled, error, failures, position] in rows {
        ensure!(intact.contains(&name), "the source has lost the slot {name}, or its WAL; {START_OVER}");
        ensure!(
            is_enabled == "t",
            "the subscription {name} is disabled; run ALTER SUBSCRIPTION {name} ENABLE"
        );
        found.push(Stream { name, error, failures: number(&failures)?, position });
    }
    Ok(found)
}

/// Whether `start` has created all streams.
pub async fn have_begun(
    source: &Connection,
    state: &State,
    running: &[Stream],
    relations: &Relations,
) -> Result<bool> {
    let names = streams::names(source, &state.id).await?;
    let is_published =
        |table: &Table| table.published != Published::Nothing && !state.left_out.contains(&table.name.sql);
    if names.is_empty() {
        return Ok(!relations.tables.iter().any(is_published));
    }
    Ok(names.iter().all(|name| running.iter().any(|stream| stream.name == *name)))
}

/// Notices subscriptions that fail again and again.
#[derive(Default)]
struct Watch(BTreeMap<String, (String, u64)>);

impl Watch {
    fn observe(&mut self, streams: Vec<Stream>) -> Result<()> {
        for Stream { name, error, failures, position } in streams {
            let since = self.0.entry(name.clone()).or_insert((position.clone(), failures));
            if since.0 != position {
                *since = (position, failures);
            }
            ensure!(
                failures.saturating_sub(since.1) < FAILURES_MAX,
                "the subscription {name} keeps failing: {error}\nIt goes on by itself once the cause is removed."
            );
        }
        Ok(())
    }
}

pub async fn uncopied(target: &Connection) -> Result<BTreeSet<Name>> {
    let query = format!(
        "SELECT nspname, relname FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid
        JOIN pg_namespace n ON n.oid = relnamespace WHERE srsubstate <> 'r' AND srsubid IN (SELECT oid FROM {})",
        streams::subscriptions()
    );
    Ok(relations::names(target, &query).await?.into_iter().collect())
}

/// One line on the copy of the published tables.
pub async fn describe_copy(
    source: &Connection,
    tables: &[&Table],
    uncopied: &BTreeSet<Name>,
) -> Result<String> {
    let copied = Vec::from_iter(tables.iter().copied().filter(|table| !uncopied.contains(&table.name)));
    let [done, all] = [&copied[..], tables].map(|tables| size(tables.iter().map(|table| table.bytes).sum()));
    let mut line = format!("Copied {} of {} tables, {done} of {all}.", copied.len(), tables.len());
    if !uncopied.is_empty() && source.holds("to_regclass('pg_stat_progress_copy') IS NOT NULL").await? {
        let query = format!(
            "SELECT sum(tuples_processed) FROM pg_stat_progress_copy p JOIN pg_stat_activity USING (pid)
            WHERE p.datname = current_database() AND starts_with(application_name, '{PREFIX}')"
        );
        let rows = source.value(&query).await?;
        if !rows.is_empty() {
            line += &format!(" Read {rows} rows of the next ones.");
        }
    }
    Ok(line)
}

/// Waits for as long as the subscriptions work on their tables.
pub async fn await_copy(
    cx: &Context,
    source: &Connection,
    target: &Connection,
    tables: &[&Table],
) -> Result<()> {
    let (mut watch, mut shown, mut due) = (Watch::default(), String::new(), now());
    loop {
        let uncopied = uncopied(target).await?;
        if uncopied.is_empty() || now() >= due {
            let streams = streams(source, target).await?;
            let mut line = describe_copy(source, tables, &uncopied).await?;
            for Stream { name, error, .. } in streams.iter().filter(|stream| !stream.error.is_empty()) {
                line += &format!("\nThe subscription {name} has failed, and is tried again: {error}");
            }
            watch.observe(streams)?;
            if line != shown {
                cx.say(&line);
            }
            (shown, due) = (line, now() + REPORT_EVERY);
        }
        if uncopied.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(COPY_POLL).await;
    }
}

/// The bytes of WAL that the slowest stream has yet to confirm.
pub async fn lag(source: &Connection) -> Result<u64> {
    let query = format!(
        "SELECT greatest(0, max(pg_current_wal_lsn() - confirmed_flush_lsn)) FROM {}",
        streams::slots()
    );
    number(&source.value(&query).await?)
}

/// Resolves when the subscribers have committed all that the publisher has now, at either server.
pub async fn await_confirmation(publisher: &Connection) -> Result<()> {
    let position = literal(&publisher.value("SELECT pg_current_wal_lsn()").await?);
    let is_behind = format!("EXISTS (SELECT FROM {} AND confirmed_flush_lsn < {position})", streams::slots());
    while publisher.holds(&is_behind).await? {
        tokio::time::sleep(POSITION_POLL).await;
    }
    Ok(())
}

/// Waits until the target has all of the source's commits so far. Fails if a stream is stuck, or after `limit`.
pub async fn catch_up(
    cx: &Context,
    source: &Connection,
    target: &Connection,
    limit: Option<Duration>,
) -> Result<()> {
    let (began, mut watch) = (now(), Watch::default());
    let supervise = async {
        loop {
            tokio::time::sleep(HEALTH_EVERY).await;
            let streams = streams(source, target).await?;
            let behind = format!("the target is {} of WAL behind", size(lag(source).await?));
            if limit.is_some_and(|limit| began.elapsed() > limit) {
                let errors =
                    streams.iter().map(|stream| stream.error.clone()).filter(|error| !error.is_empty());
                bail!(
                    "replication has not caught up within --timeout: {}",
                    listed([behind].into_iter().chain(errors))
                );
            }
            watch.observe(streams)?;
            cx.say(format!("Waiting: {behind}."));
        }
    };
    tokio::select! {
        confirmed = await_confirmation(source) => confirmed?,
        failed = supervise => return failed,
    }
    // A slot that is gone would count as confirmed.
    streams(source, target).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_without_progress_count() {
        let mut watch = Watch::default();
        let mut observe = |position: &str, failures| {
            let [name, error, position] = ["s", "disk full", position].map(String::from);
            watch.observe(vec![Stream { name, error, failures, position }]).map_err(|e| e.to_string())
        };
        assert_eq!(observe("a", 100), Ok(()));
        assert_eq!(observe("a", 99 + FAILURES_MAX), Ok(()));
        assert_eq!(observe("b", 200), Ok(()));
        assert!(observe("b", 200 + FAILURES_MAX).unwrap_err().contains("s keeps failing: disk full"));
    }
}
