//! Rounds in which this node asks the others for their clocks, so that snapshots need no uncertainty window.
//!
//!     snapshot, snapshot .. ──▶ the next round ──▶ every node of the region: its clock, region and peers
//!
//! One round is under way at a time. Whoever comes meanwhile shares the next one. A round proposes this node's
//! clock as the snapshot. If an answer names a later write, that is the snapshot, and the nodes are told again.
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

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Shared, WeakShared, join_all};
use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::{NodeId, Timestamp, bank};
use isochrone_clock::Hlc;
use isochrone_kv::Error;
use isochrone_net::{BoxFuture, Lane, Network};
use isochrone_placement::Locality;
use isochrone_shard::api::Observation;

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

type Round = BoxFuture<'static, Observation>;

/// A round belongs to those who wait for it, and is dropped with the last of them.
#[derive(Default)]
struct Rounds {
    /// The one that has not begun.
    next: Option<WeakShared<Round>>,
    under_way: Option<WeakShared<Round>>,
    /// The highest clock of any answer, and above the observation of every round that has ended.
    highest: Timestamp,
}

/// See the module.
pub struct Observer {
    node: NodeId,
    region: String,
    clock: Arc<Hlc>,
    network: Arc<dyn Network>,
    started_ns: u64,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    rounds: Mutex<Rounds>,
}

impl Observer {
    /// For a node that has just started. Nodes whose localities name no region count as one region.
    pub fn new(
        node: NodeId,
        locality: &Locality,
        clock: Arc<Hlc>,
        network: Arc<dyn Network>,
    ) -> Arc<Observer> {
        let region = locality.domain("region").unwrap_or_default().join(",");
        let (started_ns, peers, rounds) = (clock.monotonic_ns(), Mutex::default(), Mutex::default());
        Arc::new(Observer { node, region, clock, network, started_ns, peers, rounds })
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

    /// This node's answer to a round of another.
    pub(super) fn reading(&self, from: NodeId, snapshot: Timestamp) -> Result<Reading, Error> {
        self.know([from]);
        let uptime = Duration::from_nanos(self.clock.monotonic_ns().saturating_sub(self.started_ns));
        if !self.clock.is_set() || uptime < UNCERTAINTY {
            return Err(Error::Unavailable("this node is starting".into()));
        }
        let peers =
            self.peers().iter().filter(|(_, peer)| **peer != Peer::Removed).map(|(n, _)| *n).collect();
        if !bank::has("snapshot-is-not-announced") {
            self.clock
                .update(snapshot.min(self.clock.physical().plus_micros(UNCERTAINTY.as_micros() as u64)));
        }
        Ok(Reading {
            acknowledged: self.clock.written().min(self.clock.latest()),
            clock: self.clock.last(),
            region: self.region.clone(),
            peers,
        })
    }

    /// Tells one node of a snapshot, and this node's clock of the answer.
    async fn ask(&self, node: NodeId, snapshot: Timestamp) -> Option<Heard> {
        let call = Kind::Call.wrap(&Call::Observe(snapshot).encode());
        let answer = self.network.call(node, Lane::Session, call, ANSWER_WAIT_MAX).await.ok()?;
        let reading = Answer::<Reading>::decode(answer).ok()?.0.ok()?;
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

    /// Asks the nodes that a filter selects, all at once.
    async fn ask_all(
        &self,
        selects: impl Fn(Peer) -> bool,
        snapshot: Timestamp,
    ) -> Vec<(NodeId, Option<Heard>)> {
        let nodes = Vec::from_iter(self.peers().iter().filter(|(_, peer)| selects(**peer)).map(|(n, _)| *n));
        join_all(nodes.into_iter().map(|node| async move { (node, self.ask(node, snapshot).await) })).await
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
        for (node, heard) in self.ask_all(|peer| peer == Peer::Silent, Timestamp::MIN).await {
            if let Some(Heard { is_near, .. }) = heard {
                self.peers().insert(node, if is_near { Peer::Near(Timestamp::MAX) } else { Peer::Far });
            }
        }
    }

    async fn round(&self) -> Observation {
        metrics::counter!("isochrone_clock_observations_total").increment(1);
        let proposed = self.clock.now();
        let mut answers = self.ask_all(|peer| matches!(peer, Peer::Near(_)), proposed).await;
        let snapshot =
            answers.iter().filter_map(|(_, heard)| *heard).fold(proposed, |ts, h| ts.max(h.acknowledged));
        if snapshot > proposed && !bank::has("raised-snapshot-is-not-announced") {
            let behind =
                answers.iter_mut().filter(|(_, heard)| heard.is_some_and(|h| h.acknowledged < snapshot));
            join_all(behind.map(|(node, heard)| async { *heard = self.ask(*node, snapshot).await })).await;
        }
        let at = self.raise_highest(self.clock.now());
        let (mut peers, mut answered) = (self.peers(), 0);
        for (node, heard) in answers {
            let Some(peer @ &mut Peer::Near(since)) = peers.get_mut(&node) else { continue };
            answered += usize::from(heard.is_some());
            *peer = match heard.map(|heard| heard.is_near) {
                Some(true) => Peer::Near(since.min(at)),
                Some(false) => Peer::Far,
                None => Peer::Silent,
            };
        }
        let members = peers.values().filter(|peer| **peer != Peer::Removed).count();
        Observation {
            snapshot,
            at,
            is_complete: answered == members || bank::has("silent-node-counts-as-observed"),
        }
    }

    /// Joins the next round.
    pub(super) fn observe(self: &Arc<Observer>) -> Shared<Round> {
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
