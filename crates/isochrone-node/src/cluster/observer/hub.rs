//! In a large region, one node runs the rounds of all gateways, and skips the idle nodes (ADR 99).
//!
//!     gateways ── ObserveRegion ──▶ hub ── Poll ──▶ nodes that have written lately
//!                                    ▲─── Revoke ── an idle node, before it writes
//!
//! Each gateway takes the highest fit node that it would ask as its hub. They need not agree. A hub may pass
//! the question on, but only to a higher node, so none goes in a circle. An unfit gateway asks all nodes.
//! In a small region each fit gateway is its own hub, so its snapshots cost no message while nobody writes.
//!
//! Invariants
//!   OB9  A hub's round stands for a gateway's only if it began after the gateway asked, and has an answer or
//!        a promise from every node that the gateway would have asked. Its snapshot must be at or above the
//!        proposed one. Otherwise the gateway asks the nodes itself.
//!   OB10 A node that drains, is delayed, or has a faulty clock or disk, refuses to be a hub. It answers
//!        revocations unless its clock is faulty. Before a clean stop it lets its promises run out.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::sync::lock;
use isochrone_base::version::HUBS;
use isochrone_base::{NodeId, Timestamp, bank};
use isochrone_kv::Error;
use isochrone_net::BoxFuture;
use isochrone_placement::Health;
use isochrone_shard::wire::Request;
use isochrone_txn::gate::{self, WriteGate, Writing};

use super::promises::{IDLE_POLLS, IDLE_POLLS_IN_A_SMALL_REGION, Moment};
use super::{ANSWER_WAIT_MAX, Heard, Observer, Peer, Reading};
use crate::cluster::Cluster;
use crate::cluster::calls::Call;
use crate::datadir::Flag;

/// With fewer peers to ask, a shared hub saves too few messages for its additional round trip.
const HUB_PEERS_MIN: usize = 5;
/// The hub's share of a round's wait. The rest is left for asking the nodes directly.
pub(super) const HUB_WAIT_MAX: Duration = ANSWER_WAIT_MAX.checked_div(2).expect("the divisor is not zero");
/// After a hub has given no usable answer, the gateway asks the nodes itself for this long.
const HUB_AVOIDED_FOR: Duration = Duration::from_secs(1);
/// The pause after a failed revocation. The attempts end with the promise.
const REVOKE_PAUSE: Duration = Duration::from_millis(50);

impl Cluster {
    /// Tells the observer which nodes may be hubs (OB10). To be called often, and when this node turns unfit.
    pub(in crate::cluster) fn review_hubs(&self) {
        if !self.version().has(HUBS) {
            return;
        }
        let node = self.identity.node;
        let is_fit = self.health() == Health::Live && !self.mesh.delayed_nodes().contains(&node)
            || bank::has("unfit-node-stays-the-hub");
        self.router.observer.allow_hubs(self.fit_others().into_iter().chain(is_fit.then_some(node)));
    }

    /// Lets this node give promises, once its region is large or it has been idle for many polls.
    pub(in crate::cluster) async fn enable_promises(&self) -> Result<(), Error> {
        let observer = &self.router.observer;
        if !observer.may_promise.load(Ordering::Acquire)
            && self.version().has(HUBS)
            && (observer.has_large_region()
                || lock(&observer.promisor).idle_polls() >= IDLE_POLLS_IN_A_SMALL_REGION)
        {
            if !bank::has("promise-leaves-no-flag") {
                self.set_flags(&[Flag::Promised]).await?;
            }
            observer.may_promise.store(true, Ordering::Release);
        }
        Ok(())
    }
}

impl Observer {
    pub(super) fn allow_hubs(&self, fit: impl Iterator<Item = NodeId>) {
        *lock(&self.hubs) = fit.collect();
    }

    fn has_large_region(&self) -> bool {
        self.peers().values().filter(|peer| matches!(peer, Peer::Near(_))).count() >= HUB_PEERS_MIN
    }

    /// Would some node's next write wait if this one stopped now?
    pub(in crate::cluster) fn awaits_revocations(&self) -> bool {
        lock(&self.ledger).binds_any(self.monotonic()) && !bank::has("hub-stops-with-promises")
    }

    /// To be called at the start of a node that has [`Flag::Promised`] (OB7).
    pub(crate) fn keep_earlier_promises(&self) {
        lock(&self.promisor).restarted(self.monotonic());
    }

    pub(super) fn monotonic(&self) -> Duration {
        Duration::from_nanos(self.clock.monotonic_ns())
    }

    pub(super) fn moment(&self) -> Moment {
        let (shown_us, now_ns) = (self.clock.wall_shown_us(), self.clock.monotonic_ns());
        let wall_us = self.clock.elapsed_us(now_ns).saturating_add_signed(shown_us);
        Moment { monotonic: Duration::from_nanos(now_ns), wall: Duration::from_micros(wall_us) }
    }

    /// The hub of a round over these peers. It may be this node.
    pub(super) fn hub_of(&self, near: &[NodeId]) -> Option<NodeId> {
        let is_large = near.len() >= HUB_PEERS_MIN;
        if near.is_empty() || is_large && self.monotonic() < self.rounds().hub_avoided_until {
            return None;
        }
        let hubs = lock(&self.hubs);
        let fit = near.iter().copied().filter(|node| is_large && hubs.contains(node));
        hubs.contains(&self.node).then(|| fit.fold(self.node, NodeId::max))
    }

    /// The hub's answer, if it stands for all these peers (OB9).
    pub(super) async fn ask_hub(&self, hub: NodeId, near: &[NodeId], proposed: Timestamp) -> Option<Heard> {
        let answer: Option<(Reading, Vec<NodeId>)> =
            self.call(hub, Call::ObserveRegion(proposed), HUB_WAIT_MAX).await;
        let heard = answer.and_then(|(reading, answered)| {
            let heard = self.hear(reading)?;
            let has_all = near.iter().all(|node| *node == hub || answered.binary_search(node).is_ok())
                || bank::has("hub-answers-for-everybody");
            // OB6: a hub with a slow clock announces less than was proposed.
            let is_announced = heard.acknowledged >= proposed || bank::has("hub-lowers-the-snapshot");
            (heard.is_near && has_all && is_announced).then_some(heard)
        });
        if heard.is_none() {
            self.rounds().hub_avoided_until = self.monotonic() + HUB_AVOIDED_FOR;
        }
        heard
    }

    /// Joins the next round for a gateway. Gives its result, and the peers that it stands for.
    pub(in crate::cluster) async fn observe_region(
        self: &Arc<Observer>,
        from: NodeId,
        proposed: Timestamp,
    ) -> Result<(Reading, Vec<NodeId>), Error> {
        self.know([from]);
        self.check_started()?;
        if !lock(&self.hubs).contains(&self.node) {
            return Err(Error::Unavailable("this node is not fit to be a hub".into()));
        }
        self.raise_clock(proposed);
        let (observation, answered) = self.join_round().await;
        let reading = Reading {
            clock: observation.at,
            acknowledged: observation.snapshot,
            region: self.region.clone(),
            peers: self.members(),
        };
        Ok((reading, answered.to_vec()))
    }

    /// As [`Observer::ask`], unless the node's promise stands for its answer. This node's clock has reached
    /// the snapshot, so a later revocation carries it to the node (OB8).
    pub(super) async fn poll(
        &self,
        node: NodeId,
        snapshot: Timestamp,
        now: Moment,
        wait_max: Duration,
    ) -> Option<Heard> {
        {
            let mut ledger = lock(&self.ledger);
            if ledger.relies_on(node, now) {
                // The clock was told of the node's writes when the promise came.
                return Some(Heard { is_near: true, acknowledged: Timestamp::MIN });
            }
            ledger.poll(node, now);
        }
        let (reading, has_promise): (Reading, bool) = self.call(node, Call::Poll(snapshot), wait_max).await?;
        let heard = self.hear(reading)?;
        if !has_promise {
            lock(&self.ledger).declined(node);
        } else if heard.is_near {
            lock(&self.ledger).promised(node);
        }
        Some(heard)
    }

    /// This node's reading, and whether it promises to write nothing without notice.
    pub(in crate::cluster) fn answer_poll(
        &self,
        hub: NodeId,
        snapshot: Timestamp,
    ) -> Result<(Reading, bool), Error> {
        let polls_min = if self.has_large_region() { IDLE_POLLS } else { IDLE_POLLS_IN_A_SMALL_REGION };
        let may_promise = self.may_promise.load(Ordering::Acquire) && !self.is_delayed(hub);
        // No write begins while this is held, so the reading covers all writes before the promise.
        let mut promisor = lock(&self.promisor);
        let is_idle = promisor.count_poll() >= polls_min;
        let written = self.clock.written();
        let reading = self.reading(hub, snapshot)?;
        // A commit that waits for the clock (R23) is not in the reading yet.
        let is_final = written <= reading.acknowledged || bank::has("promise-hides-a-waiting-commit");
        let has_promise = may_promise && is_idle && is_final;
        if has_promise {
            promisor.promise(hub, self.monotonic());
        }
        Ok((reading, has_promise))
    }

    /// Ends a node's promise. Gives a timestamp at or above every snapshot that has relied on it.
    pub(in crate::cluster) fn answer_revocation(
        &self,
        from: NodeId,
        clock_fault: Option<String>,
    ) -> Result<Timestamp, Error> {
        lock(&self.ledger).revoke(from);
        if let Some(why) = clock_fault.filter(|_| !bank::has("revocation-spreads-a-bad-clock")) {
            return Err(Error::Unavailable(why));
        }
        self.check_started().map(|()| self.clock.now())
    }

    /// Returns when no promise binds this node. The caller counts as writing, so no new one is given.
    async fn revoke(&self) {
        let _one_for_all = self.revocation.lock().await;
        let promises = lock(&self.promisor).binding(|| self.monotonic()).clone();
        join_all(promises.into_iter().map(|(hub, until)| self.revoke_at(hub, until))).await;
    }

    /// Returns when the hub has answered, or its promise has run out.
    async fn revoke_at(&self, hub: Option<NodeId>, until: Duration) {
        let left = || until.saturating_sub(self.monotonic());
        while !left().is_zero() {
            if let Some(hub) = hub {
                let clock: Option<Timestamp> = self.call(hub, Call::Revoke, left()).await;
                if let Some(clock) = clock.filter(|_| !bank::has("revocation-brings-no-clock")) {
                    self.raise_clock(clock);
                }
                if clock.is_some() || bank::has("failed-revocation-counts") {
                    return lock(&self.promisor).revoked(hub);
                }
            }
            self.timer.sleep(left().min(REVOKE_PAUSE)).await;
        }
    }

    /// OB7 for another node's request. The result is to be held until that is answered.
    pub(in crate::cluster) async fn admit(&self, from: NodeId, request: &Request) -> Option<Writing> {
        use Request::{Commit1, Decide, Fix, Prepare, Probe};
        if !matches!(request, Prepare(_) | Commit1(_) | Fix(_) | Probe(_) | Decide { .. })
            || bank::has("leader-ignores-its-promise")
        {
            return None;
        }
        // OB3: the hub learns of a new node from the leader of its first write, if not before.
        self.know([from]);
        Some(gate::pass(self).await)
    }
}

impl WriteGate for Observer {
    fn enter(&self) -> (Writing, Option<BoxFuture<'_, ()>>) {
        let mut promisor = lock(&self.promisor);
        let is_bound = !promisor.binding(|| self.monotonic()).is_empty();
        (promisor.begin_write(), is_bound.then(|| Box::pin(self.revoke()) as BoxFuture<'_, ()>))
    }
}
