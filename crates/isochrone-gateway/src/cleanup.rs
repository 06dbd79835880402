//! The sweep finds and removes orphans: rows and index entries that nothing leads to (ADR 81).
//!
//! A transaction clears what it has loaded when it rolls back, and a dropped index when it commits. Orphans
//! remain if its gateway fails first, or never learns the outcome. A sweep takes these steps:
//!
//!     1. look for keys in the gaps between the reachable ranges
//!     2. ask every gateway for its reservations, and read the table ids of jobs
//!     3. write the catalog's version key, and read the reachable ranges again
//!     4. read the history of the catalog
//!     5. clear what step 1 has found and no later step has claimed
//!
//! Invariants
//!   SW1  A sweep clears only keys that no transaction, job, slot, backup or read of the past can reach, now
//!        or later.
//!   SW2  An orphan is cleared by the first sweep that ends after nothing can reach it.
//!
//! Why SW1 holds. A key that step 1 finds was committed with what leads to it, or was written under an id
//! that was reserved (SW3) or in a job's record by then. If step 2 lacks that id, its writer has sent its
//! commit or will never commit, as a gateway that does not answer has lost its lease (GW3). After the write
//! of step 3 that commit has happened or cannot happen (CAT1). Ids are never used again. Slots, backups and
//! reads of the past find tables in earlier catalogs, which step 4 covers. They use no dropped index (PT2).
//!
//! Failure: a sweep that cannot read or decode any of this clears nothing, and is tried again.
//! Missing: step 1 does not see the records of a topic. Only a drop before cluster version 4 can leave those.

mod reachable;
mod reservations;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, KeyRange, NodeId, Timestamp, bank, version};
use isochrone_catalog::store;
use isochrone_jobs::Schedule;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{self as kv, BoxFuture, KvStore, ScanOptions, TxnOptions};
use isochrone_log::retention;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use self::reachable::{Orphan, Reachable, keys_of};
pub use self::reservations::Reservation;
use self::reservations::Reservations;
use crate::catalog_cache;
use crate::database::{Database, settled_now};
use crate::sessions::{self, Request};
use crate::temporary::TemporaryOids;

/// How often a gateway checks whether a sweep is due.
const POLLS: Schedule =
    Schedule { least: Duration::from_secs(4), busy: Duration::from_secs(8), idle: Duration::from_secs(16) };
/// The longest time between two sweeps of a gateway: a day. A sweep wakes idle shards.
const INTERVAL_MAX_US: u64 = 86_400_000_000;
/// Orphans that are judged together. The sweep then goes on behind them.
const BATCH_MAX: usize = 1_000;

/// A gateway's part in the clean-up.
#[derive(Default)]
pub struct Cleanup {
    /// How long old versions are kept where no zone says so.
    pub gc_ttl: OnceLock<Duration>,
    pub(crate) temporary_oids: TemporaryOids,
    pub(crate) reservations: Arc<Reservations>,
    /// What the last background sweep has covered. `None`: another is due.
    last: Mutex<Option<Swept>>,
}

#[derive(Clone)]
struct Swept {
    at: Timestamp,
    /// How often this gateway had lost its lease.
    losses: u64,
    /// The node, the epoch and the end of each lease that had ended. Another gateway may have swept for it.
    ended_leases: Vec<(NodeId, u64, Option<Timestamp>)>,
    /// See [`sweep`].
    awaits: Option<Timestamp>,
}

/// Asks for a sweep in the background, because a transaction may have left orphans.
pub fn request_sweep(db: &Database) {
    *lock(&db.cleanup.last) = None;
    db.jobs().wake();
}

/// The background task. It ends with the database.
pub(crate) fn sweeper(db: &Arc<Database>) -> BoxFuture<'static, ()> {
    let weak = Arc::downgrade(db);
    db.jobs().repeat(POLLS, move || weak.upgrade().map(poll))
}

/// One turn of the background task. True: the upgrade is not finished yet.
pub fn poll(db: Arc<Database>) -> BoxFuture<'static, Result<bool, Error>> {
    Box::pin(sweep_if_due(db))
}

async fn sweep_if_due(db: Arc<Database>) -> Result<bool, Error> {
    let store = &**db.store();
    if !store.has_version(version::DURABLE_CLEANUP) {
        return Ok(true);
    }
    let (nodes, losses) = (store.nodes().await.map_err(kv_error)?, db.catalog().losses());
    // A node that was removed from the cluster keeps its record, so its last lease is among these.
    let ended_leases = Vec::from_iter(nodes.iter().filter(|n| !n.live).map(|n| (n.node, n.epoch, n.expires)));
    let last = lock(&db.cleanup.last).clone();
    if let Some(last) = last.filter(|last| last.losses == losses) {
        // The gateway with the lowest id sweeps for one that has failed, even if it has never seen that one.
        let stands_in = ended_leases.iter().any(|lease| !last.ended_leases.contains(lease))
            && nodes.iter().all(|n| !n.live || store.node() <= n.node)
            && (last.ended_leases.is_empty() || !bank::has("sweep-misses-a-short-lease"));
        let has_expired = match last.awaits {
            Some(ts) => retention::is_collected(db.log(), ts).await?,
            None => false,
        };
        if !stands_in && !has_expired && store.now() < last.at.plus_micros(INTERVAL_MAX_US) {
            if let Some(last) = &mut *lock(&db.cleanup.last) {
                last.ended_leases = ended_leases;
            }
            return Ok(false);
        }
    }
    // First, so that a request during the sweep causes another.
    *lock(&db.cleanup.last) = Some(Swept { at: store.now(), losses, ended_leases, awaits: None });
    let result = sweep(&db).await;
    let mut last = lock(&db.cleanup.last);
    *last = last.take().zip(result.as_ref().ok()).map(|(last, &awaits)| Swept { awaits, ..last });
    result.map(|_| false)
}

/// Sweeps once, if the cluster's version allows it. Where only earlier catalogs lead to some rows, it returns
/// the moment whose catalog must be gone before the first of them can go.
pub fn sweep(db: &Database) -> BoxFuture<'_, Result<Option<Timestamp>, Error>> {
    Box::pin(async move {
        let store = &**db.store();
        if !store.has_log() || !store.has_version(version::DURABLE_CLEANUP) {
            return Ok(None);
        }
        let reachable = Reachable::at(store, store.now()).await?;
        let (mut found, mut awaited) = (Vec::new(), Vec::new());
        for mut gap in reachable.gaps(store::table_ids_given(store).await?) {
            while !gap.is_empty()
                && let Some(key) = first_key(store, keys_of(&gap)).await?
            {
                let orphan = reachable.orphan_of(&key)?;
                gap.start = orphan.span().end;
                found.push(orphan);
                if found.len() == BATCH_MAX {
                    awaited.extend(clear_unclaimed(db, std::mem::take(&mut found)).await?);
                }
            }
            tokio::task::yield_now().await;
        }
        if !found.is_empty() {
            awaited.extend(clear_unclaimed(db, found).await?);
        }
        Ok(awaited.into_iter().min())
    })
}

pub(crate) async fn first_key(store: &dyn KvStore, range: KeyRange) -> Result<Option<Bytes>, Error> {
    let mut txn = store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    let (mut rest, one) = (Some(range), ScanOptions { reverse: false, rows_max: 1 });
    while let Some(range) = rest {
        let page = txn.peek_scan(&range, one).await.map_err(kv_error)?;
        if let Some((key, _)) = page.rows.first() {
            return Ok(Some(key.clone()));
        }
        rest = page.rest;
    }
    Ok(None)
}

/// Steps 2 to 5. Their order is what upholds SW1.
async fn clear_unclaimed(db: &Database, mut found: Vec<Orphan>) -> Result<Option<Timestamp>, Error> {
    let store = &**db.store();
    db.settle().await?;
    let mut reserved = BTreeSet::from_iter(sessions::tell_all::<u32>(db, &Request::Reservations).await?);
    reserved.retain(|_| !bank::has("sweep-ignores-reservations"));
    let of_jobs = db.jobs().table_ids().await?;
    found.retain(|orphan| {
        !reserved.contains(&orphan.table_id) && !of_jobs.iter().any(|ids| ids.contains(&orphan.table_id))
    });
    if found.is_empty() {
        return Ok(None);
    }
    catalog_cache::fence(db.store(), kv::LOCK_WAIT_MAX).await?;
    let now = settled_now(db).await?;
    let reachable = Reachable::at(store, now).await?;
    found.retain(|orphan| !reachable.overlaps(&orphan.span()) || bank::has("sweep-trusts-its-first-catalog"));

    let (tables, indexes): (Vec<_>, Vec<_>) = found.into_iter().partition(|orphan| orphan.index_id.is_none());
    let awaits = clear_tables(store, tables.iter().map(|orphan| orphan.table_id).collect(), now).await?;
    for orphan in indexes {
        tracing::info!(
            table_id = orphan.table_id,
            index_id = orphan.index_id,
            "removing index entries that nothing leads to"
        );
        store.clear_range(keys_of(&orphan.span())).await.map_err(kv_error)?;
    }
    Ok(awaits)
}

/// Clears those of the tables that no earlier catalog has.
async fn clear_tables(
    store: &dyn KvStore,
    mut ids: BTreeSet<u32>,
    now: Timestamp,
) -> Result<Option<Timestamp>, Error> {
    if ids.is_empty() {
        return Ok(None);
    }
    let oldest = state::first_moment(store, &store::version_key(), now, |_| true).await?;
    let retained = reachable::last_uses(store, &ids, oldest..now).await?;
    ids.retain(|id| !retained.contains_key(id) || bank::has("sweep-ignores-history"));
    for &table_id in &ids {
        tracing::info!(table_id, "removing rows that nothing leads to");
        // Like a dropped table, so that a reader that began before `oldest` learns of it (GL7).
        let key = Space::Dropped.key(retention::record_name(oldest, table_id));
        state::update(store, &key, |_| Ok(Some(Bytes::new()))).await?;
    }
    retention::clear_dropped(store, |_, id| ids.contains(&id)).await?;
    Ok(retained.into_values().min())
}
