//! Sends the revocations of read leases, and answers them. The rules are GR4 to GR7 in
//! `isochrone_shard::reads::grants`.
//!
//! A holder that fails delays a write until its lease has run out. It then gets no lease for a while, from any
//! shard of this node, so a fault that lasts does not delay every write. Nor does a delayed node get one,
//! except for a global lease, whose holders are expected to be far.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::sync::lock;
use isochrone_base::{NodeId, ShardId, Timestamp, bank};
use isochrone_kv::Error;
use isochrone_shard::reads::grants::{Grant, GrantRequest, IndexId, Revocation};

use super::Cluster;
use super::calls::Call;

/// What is expected of the holders of one kind of lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Terms {
    /// An answer that takes longer counts as failed, although it may still end the lease.
    answer_due: Duration,
    /// How long a holder gets no such lease after it has failed to answer.
    suspended_for: Duration,
}

impl Terms {
    fn of(index: IndexId) -> Terms {
        match index {
            IndexId::ALL => {
                Terms { answer_due: Duration::from_secs(1), suspended_for: Duration::from_secs(10) }
            }
            _ => Terms { answer_due: Duration::from_millis(200), suspended_for: Duration::from_secs(30) },
        }
    }
}

/// The nodes that get no lease of one kind, each until a moment of the monotonic clock.
#[derive(Default)]
pub(super) struct Suspended(Mutex<BTreeMap<(NodeId, Terms), u64>>);

impl Cluster {
    /// The grant for a follower whose read has just been answered, or that renews a global lease.
    pub(super) fn grant(&self, to: NodeId, request: &GrantRequest) -> Option<Grant> {
        let until_ns = lock(&self.suspended_holders.0).get(&(to, Terms::of(request.index))).copied();
        let is_suspended = until_ns.is_some_and(|until_ns| self.clock.monotonic_ns() < until_ns)
            && !bank::has("failed-holder-keeps-its-leases");
        let is_delayed = request.index != IndexId::ALL && self.router.observer.is_delayed(to);
        self.local.shards().grant(to, request, !is_suspended && !is_delayed)
    }

    /// Sends the revocations of this node's shards. Never ends.
    pub(super) async fn revoke_read_leases(self: Arc<Cluster>) {
        let mut calls = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = calls.next() => {}
                next = self.local.shards().revocations() => {
                    calls.extend(next.into_iter().map(|revocation| self.revoke(revocation)));
                }
            }
        }
    }

    /// Ends with the lease.
    async fn revoke(&self, revocation: Revocation) {
        metrics::counter!("isochrone_read_lease_revocations_total").increment(1);
        let Revocation { holder, incarnation, shard, index, until_ns, .. } = revocation;
        let terms = Terms::of(index);
        let left = || Duration::from_nanos(until_ns.saturating_sub(self.clock.monotonic_ns()));
        let (call, sent_ns) = (Call::ReturnLease(shard, index, incarnation), self.clock.monotonic_ns());
        let mut answer = std::pin::pin!(self.order::<Timestamp>(holder, &call, left().max(terms.answer_due)));
        // A lease that is nearly over ends before its holder can be blamed.
        let answer = match self.env.timer.timeout(left(), &mut answer).await {
            Some(answer) => answer,
            None => {
                self.local.shards().revoked(&revocation, None);
                answer.await
            }
        };
        let now_ns = self.clock.monotonic_ns();
        if answer.is_err() || Duration::from_nanos(now_ns - sent_ns) > terms.answer_due {
            lock(&self.suspended_holders.0)
                .insert((holder, terms), now_ns + terms.suspended_for.as_nanos() as u64);
        }
        if answer.is_err() {
            self.env.timer.sleep(left()).await;
        }
        self.local.shards().revoked(&revocation, answer.ok());
    }

    /// Answers a revocation with the highest timestamp that this process has read under leases (GR6).
    pub(super) fn return_lease(
        &self,
        shard: ShardId,
        index: IndexId,
        asker: u64,
    ) -> Result<Timestamp, Error> {
        let highest_read = self.local.shards().return_lease(shard, index, asker);
        highest_read
            .ok_or_else(|| Error::Unavailable(format!("the holder of a lease on shard {shard} is gone")))
    }
}
