//! Rounds in which this node asks the others for their clocks, so that snapshots need no uncertainty window.
//!
//!     snapshot, snapshot .. ──▶ the next round ──▶ every node of the region: its clock, region and peers
//!
//! One round is under way at a time. Whoever comes meanwhile shares the next one. A round proposes this node's
//! clock as the snapshot. If an answer names a later write, that is the snapshot, and the nodes are told again.
//! In a large region one [`hub`] runs the round. The [`promises`] of idle nodes count as their answers.
//!
//! Invariants
//!   OB3  A round is complete only if every node that this one or any answer knows of has answered it. A node
//!        that has given a leadership to another knows of that one.
//!   OB4  [`Observer::covers`] holds for a node only if it has answered every round since the observation.
//!   OB6  When a round ends, the clock of every node that has answered is at or above its snapshot. So a
//!        commit that begins there afterwards is not in the snapshot. No clock is raised further than
//!        [`UNCERTAINTY`] ahead of its physical time, a bound that only clocks at the limit of their skew reach.
//!
//! A round waits neither for another region, nor for a delayed node, nor for one that missed the last round.
//! Such nodes are probed in the background, and reads at them keep their window. A node that has just started
//! does not answer, because its clock may not have reached what its earlier process acknowledged.

mod hub;
mod promises;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Shared, WeakShared, join_all};
use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::{NodeId, Timestamp, bank};
use isochrone_clock::Hlc;
use isochrone_env::Timer;
use isochrone_kv::Error;
use isochrone_net::{BoxFuture, Lane, Network};
use isochrone_placement::Locality;
use isochrone_shard::api::Observation;

use self::promises::{Ledger, Promisor};
use super::calls::Call;
use super::message::{Answer, Kind, Message, put_text, take_text};
use super::{UNCERTAINTY, hear_clock};

/// Longest wait for a node. By then the window has passed anyway.
const ANSWER_WAIT_MAX: Duration = UNCERTAINTY.saturating_add(Duration::from_millis(25));

/// A node's answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Reading {
    /// Its clock, which has seen every p of its shards (S6).
    clock: Timestamp,
    /// It has acknowledged nothing above this (R23). Its clock may be further ahead than others accept.
    acknowledged: Timestamp,
    region: String,
    /// The nodes that it knows of.
    peers: Vec<NodeId>,
}

impl Message for Reading {
    fn put(&self, out: &mut Vec<u8>) {
        put_ts(out, self.clock);
        put_ts(out, self.acknowledged);
        put_text(out, &self.region);
        self.peers.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Reading { clock: r.ts()?, acknowledged: r.ts()?, region: take_text(r)?, peers: Vec::take(r)? })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Peer {
    /// It has not answered yet, or missed its last question.
    Silent,
    /// It is in this region, and has answered every round that ended at or after this.
    Near(Timestamp),
    /// It is in another region.
    Far,
    /// It answers late, and is not asked.
    Delayed,
    Removed,
}

/// What a round keeps of a [`Reading`].
#[derive(Clone, Copy)]
struct Heard {
    is_near: bool,
    acknowledged: Timestamp,
}

/// It also gives the peers that have answered, in order.
type Round = BoxFuture<'static, (Observation, Arc<[NodeId]>)>;
/// `None`: the node has not answered.
type Answers = Vec<(NodeId, Option<Heard>)>;

/// A round belongs to those who wait for it, and is dropped with the last of them.
#[derive(Default)]
struct Rounds {
    /// The one that has not begun.
    next: Option<WeakShared<Round>>,
    under_way: Option<WeakShared<Round>>,
    /// The highest clock of any answer, and above the observation of every round that has ended.
    highest: Timestamp,
    /// By the monotonic clock.
    hub_avoided_until: Duration,
}

/// See the module.
pub struct Observer {
    node: NodeId,
    region: String,
    clock: Arc<Hlc>,
    network: Arc<dyn Network>,
    timer: Arc<dyn Timer>,
    started_ns: u64,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    rounds: Mutex<Rounds>,
    /// The nodes that are fit to be hubs.
    hubs: Mutex<BTreeSet<NodeId>>,
    ledger: Mutex<Ledger>,
    /// The node's directory has the flag that makes a later process keep its promises.
    may_promise: AtomicBool,
    promisor: Mutex<Promisor>,
    /// Held by the write that revokes this node's promise.
    revocation: tokio::sync::Mutex<()>,
}

impl Observer {
    /// For a node that has just started. Nodes whose localities name no region count as one region.
    pub fn new(
        node: NodeId,
        locality: &Locality,
        clock: Arc<Hlc>,
        network: Arc<dyn Network>,
        timer: Arc<dyn Timer>,
    ) -> Arc<Observer> {
        let region = locality.domain("region").unwrap_or_default().join(",");
        Arc::new(Observer {
            node,
            region,
            started_ns: clock.monotonic_ns(),
            clock,
            network,
            timer,
            peers: Mutex::default(),
            rounds: Mutex::default(),
            hubs: Mutex::default(),
            ledger: Mutex::default(),
            may_promise: AtomicBool::new(false),
            promisor: Mutex::default(),
            revocation: Default::default(),
        })
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.peers.lock().expect("nothing panics while it is held")
    }

    fn rounds(&self) -> MutexGuard<'_, Rounds> {
        self.rounds.lock().expect("nothing panics while it is held")
    }

    /// These nodes belong to the cluster.
    pub(crate) fn know(&self, nodes: impl IntoIterator<Item = NodeId>) {
        let mut peers = self.peers();
        for node in nodes.into_iter().filter(|node| *node != self.node && node.0 != 0) {
            peers.entry(node).or_insert(Peer::Silent);
        }
    }

    /// A stream to the node has opened. It may have started again in another region.
    pub(super) fn connected(&self, node: NodeId) {
        self.know([node]);
        if let Some(peer @ Peer::Far) = self.peers().get_mut(&node) {
            *peer = Peer::Silent;
        }
    }

    /// OB4.
    pub(super) fn covers(&self, node: NodeId, observed: Timestamp) -> bool {
        matches!(self.peers().get(&node), Some(Peer::Near(since)) if *since <= observed)
    }

    /// The peers that a filter selects, in order.
    fn select(&self, selects: impl Fn(Peer) -> bool) -> Vec<NodeId> {
        self.peers().iter().filter(|(_, peer)| selects(**peer)).map(|(node, _)| *node).collect()
    }

    fn members(&self) -> Vec<NodeId> {
        self.select(|peer| peer != Peer::Removed)
    }

    fn check_started(&self) -> Result<(), Error> {
        let uptime = Duration::from_nanos(self.clock.monotonic_ns().saturating_sub(self.started_ns));
        if !self.clock.is_set() || uptime < UNCERTAINTY {
            return Err(Error::Unavailable("this node is starting".into()));
        }
        Ok(())
    }

    /// OB6.
    fn raise_clock(&self, snapshot: Timestamp) {
        if !bank::has("snapshot-is-not-announced") {
            self.clock
                .update(snapshot.min(self.clock.physical().plus_micros(UNCERTAINTY.as_micros() as u64)));
        }
    }

    /// This node's answer to a round of another.
    pub(super) fn reading(&self, from: NodeId, snapshot: Timestamp) -> Result<Reading, Error> {
        self.know([from]);
        self.check_started()?;
        self.raise_clock(snapshot);
        Ok(Reading {
            acknowledged: self.clock.written().min(self.clock.latest()),
            clock: self.clock.last(),
            region: self.region.clone(),
            peers: self.members(),
        })
    }

    async fn call<T: Message>(&self, node: NodeId, call: Call, wait_max: Duration) -> Option<T> {
        let call = Kind::Call.wrap(&call.encode());
        let answer = self.network.call(node, Lane::Session, call, wait_max).await.ok()?;
        Answer::<T>::decode(answer).ok()?.0.ok()
    }

    /// Tells one node of a snapshot, and this node's clock of the answer.
    async fn ask(&self, node: NodeId, snapshot: Timestamp, wait_max: Duration) -> Option<Heard> {
        self.hear(self.call(node, Call::Observe(snapshot), wait_max).await?)
    }

    fn hear(&self, reading: Reading) -> Option<Heard> {
        hear_clock(&self.clock, reading.acknowledged).ok().filter(|()| self.clock.is_set())?;
        self.raise_highest(reading.clock);
        self.know(reading.peers);
        Some(Heard { is_near: reading.region == self.region, acknowledged: reading.acknowledged })
    }

    /// Gives a timestamp at or above this one, and above all that it has given before.
    fn raise_highest(&self, to: Timestamp) -> Timestamp {
        let mut rounds = self.rounds();
        rounds.highest = rounds.highest.next().max(to);
        rounds.highest
    }

    /// Asks these nodes, all at once.
    async fn ask_all(
        &self,
        nodes: Vec<NodeId>,
        snapshot: Timestamp,
        is_hub: bool,
        wait_max: Duration,
    ) -> Answers {
        let polled_at = is_hub.then(|| self.moment());
        let ask = |node| async move {
            match polled_at {
                Some(now) => (node, self.poll(node, snapshot, now, wait_max).await),
                None => (node, self.ask(node, snapshot, wait_max).await),
            }
        };
        join_all(nodes.into_iter().map(ask)).await
    }

    pub(super) fn is_delayed(&self, node: NodeId) -> bool {
        self.peers().get(&node) == Some(&Peer::Delayed)
    }

    /// Asks the silent nodes, so that later rounds can count on them. To be called several times a second.
    pub(super) async fn probe(&self, is_removed: impl Fn(NodeId) -> bool, delayed: &BTreeSet<NodeId>) {
        self.know(self.network.peers().into_iter().map(|peer| peer.node));
        for (node, peer) in self.peers().iter_mut() {
            let is_delayed = delayed.contains(node) && !bank::has("delayed-node-is-observed");
            *peer = match *peer {
                _ if is_removed(*node) => Peer::Removed,
                Peer::Near(_) | Peer::Silent if is_delayed => Peer::Delayed,
                Peer::Delayed if !is_delayed => Peer::Silent,
                unchanged => unchanged,
            };
        }
        let silent = self.select(|peer| peer == Peer::Silent);
        for (node, heard) in self.ask_all(silent, Timestamp::MIN, false, ANSWER_WAIT_MAX).await {
            if let Some(Heard { is_near, .. }) = heard {
                self.peers().insert(node, if is_near { Peer::Near(Timestamp::MAX) } else { Peer::Far });
            }
        }
    }

    /// Chooses the snapshot of a round, and makes it known.
    async fn agree(&self) -> (Timestamp, Answers) {
        let proposed = self.clock.now();
        let near = self.select(|peer| matches!(peer, Peer::Near(_)));
        let hub = self.hub_of(&near);
        let is_hub = hub == Some(self.node);
        let mut wait_max = ANSWER_WAIT_MAX;
        if let Some(hub) = hub.filter(|_| !is_hub) {
            let asked_at = self.monotonic();
            if let Some(heard) = self.ask_hub(hub, &near, proposed).await {
                let answers = near.into_iter().map(|node| (node, Some(heard)));
                return (proposed.max(heard.acknowledged), answers.collect());
            }
            wait_max -= self.monotonic().saturating_sub(asked_at).min(hub::HUB_WAIT_MAX);
        }
        let mut answers = self.ask_all(near, proposed, is_hub, wait_max).await;
        let snapshot =
            answers.iter().filter_map(|(_, heard)| *heard).fold(proposed, |ts, h| ts.max(h.acknowledged));
        if snapshot > proposed && !bank::has("raised-snapshot-is-not-announced") {
            let is_behind = |heard: Heard| match heard.acknowledged {
                Timestamp::MIN => !bank::has("revoker-misses-a-raised-snapshot"),
                acknowledged => acknowledged < snapshot,
            };
            let behind = answers.extract_if(.., |(_, heard)| heard.is_some_and(is_behind));
            let behind = Vec::from_iter(behind.map(|(node, _)| node));
            answers.extend(self.ask_all(behind, snapshot, is_hub, ANSWER_WAIT_MAX).await);
            answers.sort_unstable_by_key(|(node, _)| *node);
        }
        (snapshot, answers)
    }

    async fn round(&self) -> (Observation, Arc<[NodeId]>) {
        metrics::counter!("isochrone_clock_observations_total").increment(1);
        let (snapshot, answers) = self.agree().await;
        let at = self.raise_highest(self.clock.now());
        let (mut peers, mut answered) = (self.peers(), Vec::new());
        for (node, heard) in answers {
            let Some(peer @ &mut Peer::Near(since)) = peers.get_mut(&node) else { continue };
            answered.extend(heard.map(|_| node));
            *peer = match heard.map(|heard| heard.is_near) {
                Some(true) => Peer::Near(since.min(at)),
                Some(false) => Peer::Far,
                None => Peer::Silent,
            };
        }
        let members = peers.values().filter(|peer| **peer != Peer::Removed).count();
        let is_complete = answered.len() == members || bank::has("silent-node-counts-as-observed");
        (Observation { snapshot, at, is_complete }, answered.into())
    }

    /// Joins the next round.
    pub(super) fn observe(self: &Arc<Observer>) -> impl Future<Output = Observation> + use<> {
        self.join_round().map(|(observation, _)| observation)
    }

    fn join_round(self: &Arc<Observer>) -> Shared<Round> {
        let mut rounds = self.rounds();
        if let Some(next) = rounds.next.as_ref().and_then(WeakShared::upgrade) {
            return next;
        }
        let (this, earlier) = (self.clone(), rounds.under_way.as_ref().and_then(WeakShared::upgrade));
        let round: Round = Box::pin(async move {
            if let Some(earlier) = earlier {
                earlier.await;
            }
            this.begin_round();
            this.round().await
        });
        let next = round.shared();
        rounds.next = next.downgrade();
        next
    }

    /// Whoever comes from now on waits for another round.
    fn begin_round(&self) {
        let mut rounds = self.rounds();
        rounds.under_way = rounds.next.take();
    }
}
