//! A new leader's grace period, in which its node reclaims the shard's locks from the gateways.
//!
//!     begins to serve, or merges ──▶ grace period ── take_grace_periods, adopt, end ──▶ grants locks
//!
//! Reads and commits do not wait for it. The messages are in the node's `cluster::lock_reclaims`.
//!
//! Invariants
//!   LR1  A leader grants and refuses no lock until its grace period has ended. Every request waits, also one
//!        that waits for no holder. Only the right half of a split needs none, in its first term, at the node
//!        that was granting its locks.
//!   LR2  A request is admitted only while the shard is served under its lease (C7). So it was sent before
//!        any later leader's reclaim.
//!   LR3  A node's table keeps the locks of its own transactions across changes of leader, because they are
//!        recorded nowhere else. A grace period begins without any other holder, and without waiters.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_base::{Event, INIT_TERM, KeyRange, RangeSet, ShardId, bank, version};

use super::MovedLock;
use crate::api::Error;
use crate::service::LocalShards;
use crate::shard::{Inner, Shard};
use crate::waiting::{Blocked, Obstacle, SERVE};

/// What the shards of a node share.
#[derive(Default)]
pub(crate) struct Reclaims {
    is_enabled: AtomicBool,
    /// Shards whose grace periods the node has not taken yet.
    due: Mutex<BTreeSet<ShardId>>,
    changed: Event,
}

/// The state of one shard.
#[derive(Default)]
pub(crate) struct Grace {
    /// During a grace period, the keys whose locks are reclaimed.
    keys: Option<RangeSet>,
    /// Counts the grace periods.
    number: u64,
    /// A split at this node has made the shard, and left its locks in the table.
    inherited: Option<Inherited>,
}

#[derive(PartialEq, Eq)]
enum Inherited {
    All,
    /// The left half was in its grace period.
    Partly,
}

impl Grace {
    /// For the right half of a shard that this node leads.
    pub(crate) fn of_right_half(&self) -> Grace {
        let inherited = if self.keys.is_none() { Inherited::All } else { Inherited::Partly };
        Grace { inherited: Some(inherited), ..Grace::default() }
    }

    /// Another node leads the shard. Returns whether a split has left its locks in this node's table.
    pub(crate) fn disinherit(&mut self) -> bool {
        !bank::has("split-spares-later-terms") && self.inherited.take().is_some()
    }
}

/// A grace period that the node has to end.
pub struct GracePeriod {
    /// The keys whose locks are to be reclaimed. After a split there may be none.
    pub ranges: RangeSet,
    shard: Arc<Shard>,
    number: u64,
}

impl GracePeriod {
    /// The shard grants locks from now on, unless a later grace period has begun.
    pub fn end(self) {
        let mut g = self.shard.lock();
        if g.grace.number == self.number {
            g.grace.keys = None;
            g.wake(SERVE);
        }
    }
}

impl Shard {
    pub(crate) fn reclaims_locks(&self) -> bool {
        self.config.activity.reclaims.is_enabled.load(Ordering::Acquire)
            && self.engine.version().has(version::LOCK_RECLAIMS)
    }

    /// The shard is about to be served for the first time in its term.
    pub(crate) fn begin_grace_of_term(&self, g: &mut Inner) {
        let is_first = g.term == INIT_TERM + 1 || bank::has("split-spares-later-terms");
        if !(g.grace.inherited == Some(Inherited::All) && is_first) {
            self.begin_grace(g, &KeyRange::all().into());
        }
    }

    /// The shard has absorbed these keys.
    pub(crate) fn begin_grace_of_merge(&self, g: &mut Inner, keys: &RangeSet) {
        if (g.serving || g.handing_over.is_some()) && !bank::has("merge-has-no-grace-period") {
            self.begin_grace(g, keys);
        }
    }

    fn begin_grace(&self, g: &mut Inner, keys: &RangeSet) {
        if self.reclaims_locks() {
            g.grace.keys = Some(g.grace.keys.take().unwrap_or_default().union(keys));
            g.grace.number += 1;
            let reclaims = &self.config.activity.reclaims;
            lock(&reclaims.due).insert(self.id);
            reclaims.changed.notify();
        }
    }

    /// LR1, LR2: may a request for a lock go to the table now?
    pub(crate) fn admits_locks(&self, g: &Inner, key: &[u8]) -> Result<bool, Error> {
        if !g.repl.ranges.contains(key) {
            return Err(self.not_here(key)); // It was split after the lookup.
        }
        let admits = self.served(g)?.is_some()
            && !g.is_in_grace()
            && (self.leased() || bank::has("lock-granted-without-a-lease"));
        Ok(admits || !self.reclaims_locks())
    }

    /// Fails unless a grant may be answered. The leader may have changed since its request was admitted.
    pub(crate) fn still_grants(&self, g: &Inner) -> Result<(), Error> {
        if (self.served(g)?.is_none() || g.is_in_grace()) && self.reclaims_locks() {
            return Err(Error::NotServed(format!("the locks of shard {} are being reclaimed", self.id)));
        }
        Ok(())
    }

    fn wait_admission(&self, key: &[u8]) -> Result<Option<Blocked>, Error> {
        let g = &mut *self.lock();
        Ok(match self.admits_locks(g, key)? {
            true => None,
            false if !g.serving => Some(self.wait_serving(g)),
            false if g.is_in_grace() => Some(g.blocked(SERVE, Obstacle::Grace)),
            false => Some(self.wait_lease(g)),
        })
    }
}

impl Inner {
    fn is_in_grace(&self) -> bool {
        self.grace.keys.is_some() && !bank::has("lock-granted-during-grace")
    }
}

impl LocalShards {
    /// With this, new leaders have grace periods from cluster version 4 on, which the caller has to end.
    pub fn set_reclaims(&self, is_enabled: bool) {
        self.shards.config.activity.reclaims.is_enabled.store(is_enabled, Ordering::Release);
    }

    /// Waits until grace periods have begun, and takes at most `max` of them.
    pub async fn take_grace_periods(&self, max: usize) -> Vec<GracePeriod> {
        let reclaims = &self.shards.config.activity.reclaims;
        reclaims.changed.until(|| !lock(&reclaims.due).is_empty()).await;
        let mut periods = Vec::new();
        for _ in 0..max {
            let Some(id) = lock(&reclaims.due).pop_first() else { break };
            let Some(shard) = self.shards.get(id) else { continue };
            let g = shard.lock();
            let Some(keys) = &g.grace.keys else { continue };
            let ranges = g.repl.ranges.intersection(keys);
            for range in ranges.iter().filter(|_| !bank::has("returning-leader-keeps-old-grants")) {
                self.locks().retain(range, |owner| owner.gateway == shard.node); // LR3
            }
            periods.push(GracePeriod { ranges, shard: shard.clone(), number: g.grace.number });
        }
        periods
    }

    /// Another node leads this range now. Ends the waits for its locks here (LR5), and gives the locks that
    /// this node's transactions hold in it (LR3).
    pub fn export_locks(&self, range: &KeyRange) -> Vec<MovedLock> {
        self.locks().retain(range, |_| true);
        let mut locks = self.transaction_locks(range);
        locks.retain(|lock| lock.owner.gateway == self.shards.node);
        locks
    }

    /// The locks in a range that an unlock will end. That of a single-row edit ends with its call instead, so
    /// a copy of it would stay for ever.
    pub fn transaction_locks(&self, range: &KeyRange) -> Vec<MovedLock> {
        let mut locks = self.locks().held_in(range);
        if !bank::has("lock-of-an-edit-is-copied") {
            locks.retain(|lock| !self.edit_queues.holds(lock.owner.txn, &lock.key));
        }
        locks
    }

    /// Waits until the shard of a key admits requests for locks.
    pub(crate) async fn await_admission(&self, key: &[u8]) -> Result<(), Error> {
        let mut patience = self.patience(self.shards.config.serve_wait_max);
        loop {
            let shard = self.shard_of(key)?;
            let Some(blocked) = self.heard(shard.wait_admission(key))? else { return Ok(()) };
            let why = blocked.what.words();
            if !self.wait(blocked, &mut patience).await {
                return Err(Error::NotServed(format!("waited too long for {why}")));
            }
        }
    }
}
