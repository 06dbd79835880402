//! New oids and table ids. In a cluster over several regions a gateway takes them from their counters in blocks,
//! ahead of need, so DDL does not wait for those commits. Elsewhere ids follow the order of the requests.
//!
//! Invariant ID1: a block is given up when its counter may no longer cover it. That is under a new lease, because
//! recovery may have taken the counter back, and once the gateway has read that a restore has skipped oids. The
//! restored objects come with a later change of the catalog, so no statement sees them before that.
//!
//! Failure: what is left of a block is never used.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::sync::lock;
use isochrone_base::{bank, task, version};
use isochrone_catalog::store;
use isochrone_types::Error;

use crate::database::Database;

/// The ids in a block. The next one is taken when half as many are left.
const BLOCK_IDS: u32 = 32;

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
        self.new_id(Kind::TableId).await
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
