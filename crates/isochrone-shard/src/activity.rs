//! Which shards of a node need looking after, so that idle ones cost no time.
//!
//! A shard is active from any request, entry or change of leader until a tick finds nothing left to do. Both happen under the shard's
//! mutex, so no work is overlooked.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use isochrone_base::{Event, ShardId, Timestamp};

use crate::locks::grace::Reclaims;
use crate::reads::grants::Revocations;
use crate::reads::quiet::Quiet;
use crate::replica::record::Replicated;
use crate::sequence::Signals;
use crate::shard::Shard;
use crate::shards::Shards;

/// Shared by the shards of one node.
#[derive(Default)]
pub struct Activity {
    active: Mutex<BTreeSet<ShardId>>,
    pub(crate) leading: AtomicUsize,
    bound: AtomicU64,
    pub(crate) stopped: AtomicBool,
    pub(crate) quiet: Arc<Quiet>,
    pub(crate) reclaims: Reclaims,
    pub(crate) revocations: Revocations,
    /// The highest timestamp that it has read at under any read lease.
    pub(crate) highest_leased_read: AtomicU64,
    pub(crate) signals: Signals,
    /// See [`Shards::changed`].
    pub(crate) changed: Event,
    wake: OnceLock<Box<dyn Fn(ShardId) + Send + Sync>>,
}

impl fmt::Debug for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Activity")
    }
}

impl Activity {
    fn active(&self) -> MutexGuard<'_, BTreeSet<ShardId>> {
        self.active.lock().expect("nothing panics while it is held")
    }

    pub(crate) fn forget(&self, shard: ShardId) {
        self.active().remove(&shard);
    }

    pub(crate) fn note_bounds(&self, r: &Replicated) {
        self.bound
            .fetch_max(r.floor.max(r.closed).max(r.gc_threshold).max(r.read_limit).0, Ordering::Relaxed);
    }

    /// Somebody waits for the shard's lease.
    pub(crate) fn wake(&self, shard: ShardId) {
        if let Some(wake) = self.wake.get() {
            wake(shard);
        }
    }
}

impl Shard {
    /// The next tick looks at it. To be called under its mutex.
    pub(crate) fn touch(&self) {
        if !self.is_active() {
            self.active.store(true, Ordering::Relaxed);
            self.config.activity.active().insert(self.id);
        }
    }

    /// Has something happened to it lately?
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::Relaxed)
    }

    /// Ticks pass it over from now on, if it has no background work. A frozen replica stays active, so that
    /// its node finds out if the merge was committed elsewhere.
    pub(crate) fn rest_if_idle(&self) {
        let mut g = self.lock();
        let serves_a_snapshot = std::mem::take(&mut g.grants.is_snapshot_used);
        let r = &g.repl;
        let has_work = !r.prepared.is_empty()
            || !r.tombstones.is_empty()
            || !g.inflight.is_empty()
            || !g.serving
            || g.read_lately
            || !g.read_leases.is_empty()
            || r.merge.is_some()
            || r.newest > r.closed
            || self.clock.monotonic_ns() < g.following.wanted_until_ns
            || (g.listed.is_none() && self.missing_mark(&g).is_some());
        let is_indexed = g.changes.as_ref().is_some_and(|index| !index.is_empty());
        if !((g.term != 0 && has_work)
            || is_indexed
            || serves_a_snapshot
            || (r.is_frozen() && !isochrone_base::bank::has("frozen-follower-rests"))
            || g.left
            || (g.term == 0 && g.following.served)
            || g.checkpoint.is_some())
        {
            self.active.store(false, Ordering::Relaxed);
            self.config.activity.forget(self.id);
            g.shrink(self.clock.monotonic_ns());
        }
    }
}

impl Shards {
    /// The active shards, by id.
    pub fn active(&self) -> Vec<Arc<Shard>> {
        let ids: Vec<ShardId> = self.config.activity.active().iter().copied().collect();
        ids.into_iter().filter_map(|id| self.get(id)).collect()
    }

    /// How many shards this node leads, and how many it has a replica of.
    pub fn counts(&self) -> (usize, usize) {
        (self.config.activity.leading.load(Ordering::Relaxed), self.read_map().by_id.len())
    }

    /// Has the node's log or storage failed?
    pub fn has_stopped(&self) -> bool {
        self.config.activity.stopped.load(Ordering::Relaxed)
    }

    /// The highest timestamp below which some replica here has refused writes.
    pub fn highest_bound(&self) -> Timestamp {
        Timestamp(self.config.activity.bound.load(Ordering::Relaxed))
    }

    /// Who is told that a read waits for a shard's lease. Called under the shard's mutex: it must not block. Once.
    pub fn on_lease_wanted(&self, wake: impl Fn(ShardId) + Send + Sync + 'static) {
        let _second = self.config.activity.wake.set(Box::new(wake));
    }
}
