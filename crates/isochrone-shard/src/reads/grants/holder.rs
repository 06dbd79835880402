//! The follower's side of grants: it asks for them, reads under them, and gives leases back (GR3, GR6, GR7).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use isochrone_base::{Key, KeyRange, ShardId, Timestamp, bank};

use super::leases::INDEXES_MAX;
use super::{Grant, GrantRequest, IndexId};
use crate::api::ReadAs;
use crate::shard::{Inner, Shard};
use crate::shards::Shards;

/// The tenths of a lease's duration for which its holder relies on it. The rest is for the drift of clocks.
const RELIED_ON_TENTHS: u64 = 8;

struct Lease {
    keys: KeyRange,
    /// The replica's epoch when it asked.
    epoch: u64,
    upto: Timestamp,
    until_ns: u64,
}

/// The grants of one replica.
#[derive(Default)]
pub(crate) struct Grants {
    /// Its timestamp, and the keys that it leaves out, in order.
    snapshot: Option<(Timestamp, Vec<Key>)>,
    /// It has come or served a read since the last tick, so the replica does not rest.
    pub(crate) is_snapshot_used: bool,
    leases: BTreeMap<IndexId, Lease>,
    /// Counts the revocations that it has answered (GR6).
    revocations: u64,
}

impl Grants {
    /// Frees what an idle replica does not need.
    pub(crate) fn shrink(&mut self, now_ns: u64) {
        self.snapshot = None;
        self.leases.retain(|_, lease| now_ns < lease.until_ns);
    }

    /// At the bound, the lease that ends first makes room.
    fn add_lease(&mut self, index: IndexId, lease: Lease) {
        self.leases.insert(index, lease);
        if self.leases.len() > INDEXES_MAX
            && let Some((&first, _)) = self.leases.iter().min_by_key(|(_, lease)| lease.until_ns)
        {
            self.leases.remove(&first);
        }
    }

    fn has_snapshot_for(&self, who: ReadAs, keys: &KeyRange) -> bool {
        self.snapshot.as_ref().is_some_and(|(ts, lacking)| {
            let next = lacking.get(lacking.partition_point(|key| *key < keys.start));
            who.ts.max(who.uncertain_to) <= *ts && next.is_none_or(|key| !keys.contains(key))
        })
    }
}

/// A request for a grant that has been sent.
pub struct PendingGrant {
    /// What goes with the read.
    pub request: GrantRequest,
    replica: Arc<Shard>,
    sent_ns: u64,
    /// The replica's count of revocations at that time (GR6).
    revocations: u64,
}

impl PendingGrant {
    /// The answer has brought a grant.
    pub fn accept(&self, grant: Grant) {
        let GrantRequest { index, ts, epoch, .. } = self.request;
        let g = &mut *self.replica.lock();
        self.replica.touch();
        let grants = &mut g.grants;
        match grant {
            Grant::Snapshot { mut lacking } => {
                lacking.sort_unstable();
                if grants.snapshot.as_ref().is_none_or(|(held, _)| *held <= ts) {
                    (grants.snapshot, grants.is_snapshot_used) = (Some((ts, lacking)), true);
                }
            }
            Grant::Lease { upto, duration } => {
                let is_void = grants.revocations != self.revocations && !bank::has("overtaken-lease-counts");
                let tenths = if bank::has("holder-relies-too-long") { 20 } else { RELIED_ON_TENTHS };
                let until_ns = self.sent_ns + duration.min(index.lease_max()).as_nanos() as u64 / 10 * tenths;
                if !is_void {
                    grants.add_lease(index, Lease { keys: index.keys(), epoch, upto, until_ns });
                    if index == IndexId::ALL {
                        self.replica.global_until_ns.store(until_ns, Ordering::Relaxed);
                    }
                }
            }
        }
    }
}

impl Shard {
    /// Does a grant let this replica read these keys? The caller still has to look for uncertain versions.
    pub(crate) fn is_granted(&self, g: &mut Inner, who: ReadAs, keys: &KeyRange) -> bool {
        let has_snapshot = g.grants.has_snapshot_for(who, keys);
        if !has_snapshot && !self.has_global_lease_for(g, who) && !self.has_lease_for(&g.grants, who, keys) {
            return false;
        }
        if g.is_blocked(who, keys) && !bank::has("grant-passes-prepares") {
            return false;
        }
        if has_snapshot {
            g.grants.is_snapshot_used = true;
        } else {
            self.config.activity.highest_leased_read.fetch_max(who.ts.0, Ordering::SeqCst);
        }
        true
    }

    fn has_lease_for(&self, held: &Grants, who: ReadAs, keys: &KeyRange) -> bool {
        IndexId::of(&keys.start).and_then(|index| held.leases.get(&index)).is_some_and(|lease| {
            lease.keys.contains_range(keys)
                && (who.ts <= lease.upto || bank::has("holder-reads-above-its-lease"))
                && self.relies_on(lease)
        })
    }

    /// GR8. A merge changes the epoch, so the lease covers only the keys for which it was given.
    pub(super) fn has_global_lease_for(&self, g: &Inner, who: ReadAs) -> bool {
        let window_end = if bank::has("global-lease-ignores-the-window") { who.ts } else { who.uncertain_to };
        g.grants.leases.get(&IndexId::ALL).is_some_and(|lease| {
            lease.epoch == g.repl.epoch && who.ts.max(window_end) <= lease.upto && self.relies_on(lease)
        })
    }

    /// GR7. The monotonic clock may have stood still (H8).
    fn relies_on(&self, lease: &Lease) -> bool {
        self.clock.monotonic_ns() < lease.until_ns && self.clock.behind_max_us() == 0
    }

    /// What to add to a read of this key that goes to the leader. `None`: no grant is given for such keys.
    pub fn request_grant(self: Arc<Shard>, who: ReadAs, key: &[u8]) -> Option<PendingGrant> {
        // Other exact reads may be at a commit's own candidate (R45), which a grant would then push.
        let is_snapshot = who.observed != Timestamp::MIN && who.uncertain_to <= who.ts;
        Some(self.request(IndexId::of(key)?, who.ts, is_snapshot))
    }

    pub(super) fn request(
        self: Arc<Shard>,
        index: IndexId,
        ts: Timestamp,
        is_snapshot: bool,
    ) -> PendingGrant {
        let (epoch, applied, revocations) = {
            let g = self.lock();
            (g.repl.epoch, g.written, g.grants.revocations)
        };
        let (shard, incarnation) = (self.id, self.config.incarnation);
        PendingGrant {
            request: GrantRequest { shard, epoch, applied, index, ts, is_snapshot, incarnation },
            sent_ns: self.clock.monotonic_ns(),
            revocations,
            replica: self,
        }
    }
}

impl Shards {
    /// Answers a revocation with the highest timestamp that this process has read under any lease. That
    /// covers replicas that a snapshot has replaced. `None`: the replica or the process that asked is gone.
    pub fn return_lease(&self, shard: ShardId, index: IndexId, incarnation: u64) -> Option<Timestamp> {
        if incarnation != self.config.incarnation && !bank::has("restarted-holder-answers") {
            return None;
        }
        let replica = self.get(shard)?;
        let grants = &mut replica.lock().grants;
        grants.revocations += 1;
        grants.leases.remove(&index);
        Some(Timestamp(self.config.activity.highest_leased_read.load(Ordering::SeqCst)))
    }
}
