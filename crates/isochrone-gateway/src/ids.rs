//! New oids and table ids. In a cluster over several regions a gateway takes them from their counters in blocks,
//! ahead of need, so DDL does not wait for those commits. Elsewhere ids follow the order of the requests.
//!
//! Invariant ID1: a block is given up when its counter may no longer cover it. That is under a new lease, because
//! recovery may have taken the counter back, and once the gateway has read that a restore has skipped oids. The
//! restored objects come with a later change of the catalog, so no statement sees them before that.
//!
//! Invariant ID2: a table does not get an id in a shard of a lost region. Free ids lie in the shard of the
//! table before them, but those far enough behind the last one lie in the cluster's zone.
//!
//! Failure: what is left of a block is never used.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::sync::lock;
use isochrone_base::{bank, keyspace, task, version};
use isochrone_catalog::store;
use isochrone_types::Error;

use crate::database::Database;

/// The ids in a block. The next one is taken when half as many are left.
const BLOCK_IDS: u32 = 32;
/// The zone of the last table's database ends at a multiple of this, so it seldom has to be moved.
const TAIL_STEP_IDS: u32 = 4_096;

/// The first id behind the last table that lies in the cluster's zone (ID2).
pub(crate) fn end_of_tail(last: u32) -> u32 {
    (last / TAIL_STEP_IDS + 2).saturating_mul(TAIL_STEP_IDS)
}

#[derive(Clone, Copy)]
enum Kind {
    Oid,
    TableId,
}

#[derive(Default)]
struct Free {
    /// The losses of the lease and the skips of oids before these were taken.
    taken_after: (u64, u64),
    /// By [`Kind`].
    ids: [VecDeque<u32>; 2],
}

/// The ids that a gateway has taken and not used yet.
#[derive(Default)]
pub(crate) struct Blocks {
    free: Mutex<Free>,
    /// Held by who takes blocks.
    taking: tokio::sync::Mutex<()>,
}

fn is_low(ids: &VecDeque<u32>) -> bool {
    ids.len() <= BLOCK_IDS as usize / 2
}

impl Database {
    /// A new oid, never given out before.
    pub async fn new_oid(self: &Arc<Database>) -> Result<u32, Error> {
        self.new_id(Kind::Oid).await
    }

    /// A new id for a table's keys, never given out before.
    pub async fn new_table_id(self: &Arc<Database>) -> Result<u32, Error> {
        let id = self.new_id(Kind::TableId).await?;
        if !self.skips_lost_ids(id).await? {
            return Ok(id);
        }
        self.new_id(Kind::TableId).await
    }

    /// The first of so many consecutive ones.
    pub async fn new_table_ids(&self, count: u32) -> Result<u32, Error> {
        let first = self.take_ids(Kind::TableId, count).await?;
        match self.skips_lost_ids(first).await? {
            true => self.take_ids(Kind::TableId, count).await,
            false => Ok(first),
        }
    }

    /// ID2. True: this id is of no use, and the next ones lie in the cluster's zone.
    async fn skips_lost_ids(&self, id: u32) -> Result<bool, Error> {
        let is_needed = self.has_strict_zones() && !bank::has("new-table-lies-in-a-lost-region");
        let Some(placement) = self.store().placement().filter(|_| is_needed) else { return Ok(false) };
        if !placement.is_out_of_reach(&keyspace::table_prefix(id)).await {
            return Ok(false);
        }
        let _one = self.schema.ids.taking.lock().await;
        self.free_ids().ids[Kind::TableId as usize].clear();
        self.take_ids(Kind::TableId, 2 * TAIL_STEP_IDS).await.map(|_| true)
    }

    /// None of the first `count` oids is given out from now on: here at once, and elsewhere from the next
    /// change of the catalog (ID1).
    pub async fn skip_oids(&self, count: u64) -> Result<(), Error> {
        store::skip_oids(self.store(), count).await?;
        if bank::has("restore-keeps-its-own-block") {
            return Ok(());
        }
        self.catalog().mark_stale();
        self.settle().await
    }

    async fn new_id(self: &Arc<Database>, kind: Kind) -> Result<u32, Error> {
        if self.spans_regions() && self.store().has_version(version::REGIONS) {
            if self.free_ids().ids[kind as usize].is_empty() {
                Box::pin(self.take_blocks()).await?;
            }
            if let Some(id) = self.pop_id(kind) {
                return Ok(id);
            }
        }
        self.take_ids(kind, 1).await
    }

    fn pop_id(self: &Arc<Database>, kind: Kind) -> Option<u32> {
        let ids = &mut self.free_ids().ids[kind as usize];
        let id = ids.pop_front()?;
        if ids.len() == BLOCK_IDS as usize / 2 {
            let db = self.clone();
            drop(task::spawn(async move {
                if let Err(error) = db.take_blocks().await {
                    tracing::debug!(%error, "a block of ids is taken when it is needed");
                }
            }));
        }
        Some(id)
    }

    /// ID1.
    fn free_ids(&self) -> MutexGuard<'_, Free> {
        let mut free = lock(&self.schema.ids.free);
        let skips = if bank::has("skipped-oids-stay-in-blocks") { 0 } else { self.catalog().oid_skips() };
        let now = (self.catalog().losses(), skips);
        if free.taken_after != now {
            *free = Free { taken_after: now, ..Free::default() };
        }
        free
    }

    /// Takes a block of each kind that is running out.
    async fn take_blocks(&self) -> Result<(), Error> {
        let _one = self.schema.ids.taking.lock().await;
        let take = |kind: Kind| async move {
            let (before, is_wanted) = {
                let free = self.free_ids();
                (free.taken_after, is_low(&free.ids[kind as usize]))
            };
            if is_wanted {
                let first = self.take_ids(kind, BLOCK_IDS).await?;
                let mut free = self.free_ids();
                if free.taken_after == before {
                    free.ids[kind as usize].extend(first..first + BLOCK_IDS);
                }
            }
            Ok::<_, Error>(())
        };
        tokio::try_join!(biased; take(Kind::Oid), take(Kind::TableId)).map(drop)
    }

    /// The first of so many ids from the counter.
    async fn take_ids(&self, kind: Kind, count: u32) -> Result<u32, Error> {
        match kind {
            Kind::Oid => store::new_oids(self.store(), count).await,
            Kind::TableId => store::new_table_ids(self.store(), count).await,
        }
    }
}
