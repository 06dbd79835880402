//! What is kept for consumers: old versions, and the rows of tables that were dropped, truncated or rewritten.
//!
//! Invariant
//!   GL7  The rows of a table id that was committed are cleared only after the id is listed as gone. A reader looks at that list
//!        after it has read, so it never takes cleared rows for no changes.
//!
//! Every gateway sweeps, and every step may be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::codec::{Reader, put_ts};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, keyspace, version};
use isochrone_jobs::claims;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{self as kv, KvStore, Lock};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::Log;
use crate::slots::Slot;

/// History that was asked for is gone.
pub const TOO_OLD: SqlState = SqlState::SNAPSHOT_TOO_OLD;
/// How long the rows of a dropped table stay for readers without a slot: a minute.
const GRACE_US: u64 = 60_000_000;
/// A slot that is behind by less has its lag in bytes not measured.
const LAGGING_US: u64 = 15_000_000;

/// GL6: no GC threshold may pass this. The caller looks at its clock before it asks.
pub async fn protected(store: &dyn KvStore) -> Result<Timestamp, Error> {
    let (slots, now) = (Slot::all(store).await?, store.now());
    let reserved = slots.iter().filter(|slot| slot.is_reserved(now));
    let mut lowest = reserved.map(|slot| slot.position.prev()).min().unwrap_or(Timestamp::MAX);
    if store.has_version(version::EXPORTS) {
        for (_, row) in Space::Hold.rows(store, &[]).await? {
            let mut r = Reader::new(row);
            let (ts, until) = (r.ts()?, r.ts()?);
            lowest = if until >= now { lowest.min(ts) } else { lowest };
        }
    }
    Ok(lowest)
}

/// The row that keeps the state at `ts` readable for a job, until it is released or `until` has passed. A
/// collection under way may miss it. It needs [`version::EXPORTS`].
pub fn hold(job: u64, ts: Timestamp, until: Timestamp) -> (Key, Bytes) {
    let mut row = Vec::new();
    [ts, until].into_iter().for_each(|ts| put_ts(&mut row, ts));
    (Space::Hold.key(job.to_be_bytes()), row.into())
}

/// Removes a job's [`hold`].
pub async fn release(store: &dyn KvStore, job: u64) -> Result<(), Error> {
    state::update(store, &Space::Hold.key(job.to_be_bytes()), |_| Ok(None)).await
}

/// Is the catalog of that moment gone? Then no reader can begin there.
pub async fn is_collected(log: &Log, ts: Timestamp) -> Result<bool, Error> {
    is_below_threshold(log.jobs.store(), &log.catalog_key, ts).await
}

/// Are the rows of that moment gone in some shard of these spans? Each shard has a threshold of its own.
pub(crate) async fn rows_are_collected(
    store: &dyn KvStore,
    spans: &[KeyRange],
    ts: Timestamp,
) -> Result<bool, Error> {
    for shard in store.shards(KeyRange::all()).await.map_err(kv_error)? {
        if let Some(span) = spans.iter().find(|span| span.overlaps(&shard.range))
            && is_below_threshold(store, &span.intersect(&shard.range).start, ts).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn is_below_threshold(store: &dyn KvStore, key: &[u8], ts: Timestamp) -> Result<bool, Error> {
    match state::at(store, ts).get(key, Lock::None).await {
        Err(kv::Error::SnapshotTooOld(_)) => Ok(true),
        read => read.map(|_| false).map_err(kv_error),
    }
}

/// The name of the record of a table id that the commit at `ts` has retired.
pub fn record_name(ts: Timestamp, table_id: u32) -> Vec<u8> {
    [&ts.0.to_be_bytes()[..], &table_id.to_be_bytes()].concat()
}

/// The inverse of [`record_name`].
pub fn retired(name: &Bytes) -> Result<(Timestamp, u32), Error> {
    let id = name.last_chunk().ok_or_else(|| Error::corrupted("the key of a dropped table"))?;
    Ok((Reader::new(name.clone()).ts()?, u32::from_be_bytes(*id)))
}

/// Clears the rows of the dropped tables that are wanted, given when they were dropped and their ids. Returns
/// the numbers of those that a slot still needs, and of those that were not wanted.
pub async fn clear_dropped(
    store: &dyn KvStore,
    is_wanted: impl Fn(Timestamp, u32) -> bool,
) -> Result<[usize; 2], Error> {
    let dropped = Space::Dropped.rows(store, &[]).await?;
    let (protected, [mut needed, mut others]) = (protected(store).await?, [0; 2]);
    for (name, _) in &dropped {
        match retired(name)? {
            (ts, id) if !is_wanted(ts, id) => others += 1,
            (ts, _) if ts > protected => needed += 1,
            (_, id) => {
                state::update(store, &Space::Gone.key(name), |_| Ok(Some(Bytes::new()))).await?;
                store.clear_range(keyspace::table_range(id)).await.map_err(kv_error)?;
                state::update(store, &Space::Dropped.key(name), |_| Ok(None)).await?;
            }
        }
    }
    Ok([needed, others])
}

/// GL7: the table ids that were in use at `ts` or later, and whose rows are gone.
pub async fn gone_since(store: &dyn KvStore, ts: Timestamp) -> Result<BTreeSet<u32>, Error> {
    Space::Gone.rows(store, &ts.0.to_be_bytes()).await?.iter().map(|(name, _)| Ok(retired(name)?.1)).collect()
}

/// True: there is something to look after.
pub(crate) async fn sweep(log: Arc<Log>) -> Result<bool, Error> {
    let store = log.jobs.store();
    if !store.has_log() {
        return Ok(false);
    }
    claims::sweep(&log.jobs).await?;
    let (slots, mut total) = (Slot::all(store).await?, None);
    for slot in &slots {
        if slot.temporary && slot.holder(&log.jobs).await?.is_none() {
            slot.remove_if_temporary(store).await?;
        } else if slot.position.plus_micros(LAGGING_US) < store.now() && slot.is_reserved(store.now()) {
            let bytes = match total {
                Some(bytes) => bytes,
                None => store
                    .shards(KeyRange::all())
                    .await
                    .map_err(kv_error)?
                    .iter()
                    .filter_map(|s| s.bytes)
                    .sum::<u64>(),
            };
            // In whole MiB, so that an idle cluster writes nothing.
            slot.measure(store, *total.insert(bytes) >> 20 << 20).await?;
        }
    }
    let due = store.now().minus_micros(GRACE_US);
    let left = clear_dropped(store, |ts, _| ts <= due).await?;
    for (name, _) in Space::Gone.rows(store, &[]).await? {
        if !is_collected(&log, retired(&name)?.0).await? {
            break;
        }
        state::update(store, &Space::Gone.key(name), |_| Ok(None)).await?;
    }
    Ok(!slots.is_empty() || left != [0, 0])
}
