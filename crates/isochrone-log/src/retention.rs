//! What is kept for consumers: old versions, and the rows of tables that were dropped, truncated or rewritten.
//!
//! Invariant
//!   GL7  The rows of a table id that was committed are cleared only after the id is listed as gone. A reader looks at that list
//!        after it has read, so it never takes cleared rows for no changes.
//!
//! Every gateway sweeps, and every step may be repeated. A crash between a DROP and [`defer_clear`] leaves garbage.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::codec::Reader;
use isochrone_base::{Bytes, KeyRange, Timestamp, keyspace};
use isochrone_jobs::claims;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{self as kv, KvStore, Lock};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::Log;
use crate::slots::Slot;

/// History that was asked for is gone.
pub const TOO_OLD: SqlState = SqlState("72000");
/// How long the rows of a dropped table stay for readers without a slot: a minute.
const GRACE_US: u64 = 60_000_000;
/// A slot that is behind by less has its lag in bytes not measured.
const LAGGING_US: u64 = 15_000_000;

/// GL6: no GC threshold may pass this. The caller looks at its clock before it asks.
pub async fn protected(store: &dyn KvStore) -> Result<Timestamp, Error> {
    let (slots, now) = (Slot::all(store).await?, store.now());
    Ok(slots
        .iter()
        .filter(|slot| slot.is_reserved(now))
        .map(|slot| slot.position.prev())
        .min()
        .unwrap_or(Timestamp::MAX))
}

/// Is the catalog of that moment gone? Then no reader can begin there.
pub(crate) async fn is_collected(log: &Log, ts: Timestamp) -> Result<bool, Error> {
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

/// Leaves the rows of table ids that the commit at `ts` has retired to a later sweep.
pub fn defer_clear(log: &Log, ts: Timestamp, table_ids: impl Iterator<Item = u32>) {
    let key = |id: u32| Space::Dropped.key([&ts.0.to_be_bytes()[..], &id.to_be_bytes()].concat());
    let (jobs, rows) = (log.jobs.clone(), Vec::from_iter(table_ids.map(|id| (key(id), Bytes::new()))));
    if !rows.is_empty() {
        tokio::spawn(async move {
            match jobs.store().bulk_write(rows).await {
                Ok(()) => jobs.wake(),
                Err(error) => tracing::warn!(%error, "rows of a dropped table were not removed"),
            }
        });
    }
}

/// When a table id was retired, and the id.
fn retired(name: &Bytes) -> Result<(Timestamp, u32), Error> {
    let id = name.last_chunk().ok_or_else(|| Error::corrupted("the key of a dropped table"))?;
    Ok((Reader::new(name.clone()).ts()?, u32::from_be_bytes(*id)))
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
                    .map(|s| s.bytes)
                    .sum::<u64>(),
            };
            // In whole MiB, so that an idle cluster writes nothing.
            slot.measure(store, *total.insert(bytes) >> 20 << 20).await?;
        }
    }
    let due = store.now().minus_micros(GRACE_US).min(protected(store).await?);
    let dropped = Space::Dropped.rows(store, &[]).await?;
    for (name, _) in &dropped {
        let (ts, id) = retired(name)?;
        if ts <= due {
            state::update(store, &Space::Gone.key(name), |_| Ok(Some(Bytes::new()))).await?;
            store.clear_range(keyspace::table_range(id)).await.map_err(kv_error)?;
            state::update(store, &Space::Dropped.key(name), |_| Ok(None)).await?;
        }
    }
    for (name, _) in Space::Gone.rows(store, &[]).await? {
        if !is_collected(&log, retired(&name)?.0).await? {
            break;
        }
        state::update(store, &Space::Gone.key(name), |_| Ok(None)).await?;
    }
    Ok(!slots.is_empty() || !dropped.is_empty())
}
