//! A node's part in the cluster: the requests that it sends to its peers, and those that it serves.
//!
//!     message    what is said, and how it is encoded
//!     bootstrap  how a node gets its identity (init, join)
//!     addresses  where the other nodes are now
//!     admission  admits connections on the cluster port and dispatches their messages
//!     mesh       probes of links, detours round them, and this node's speed beside its peers'
//!     relay      what other nodes send through this one
//!     readiness  whether clients should come here
//!     router     requests for keys, to the leaders of their shards
//!     routes     where keys live
//!     read_leases  revocations of the leases under which followers read
//!     global_reads  renewals of the leases on global tables
//!     sampler    the keys of some of this gateway's transactions, for placement
//!     pushdown   programs of queries, run over the rows here
//!     sequences  unversioned rows, and the calls to their sequencers
//!     liveness   records of nodes in the system keys; schema leases
//!     quiet      the epochs that close the timestamps of quiet shards
//!     snapshots  snapshots of shards, sent and received
//!     leaders    leaderships: moved, given away before a stop
//!     members    membership changes; replicas that have left
//!     node_list  the answer to `isochrone node ls`
//!     placement  shards move, split and merge
//!     healing    damage, old copies, lost majorities
//!     history    events, and the copies of the other nodes' histories
//!     calls      the requests that placement and healing send to other nodes
//!     background the periodic tasks
//!     lock_*     row locks across a change of leader or path; `remote_locks` has those of other gateways
//!     deadlocks  cycles of transactions that wait for each other at several nodes
//!     clocks     clocks of other nodes, measured; out of service with a wrong one
//!     upgrade    which versions the nodes speak, and the end of an upgrade
//!
//! [`Cluster`] is the node's side of every call that arrives. A simulation hands it messages by itself; a server has
//! [`isochrone_net::Transport`] between.
//!
//! Time: requests to shards and news carry the sender's clock. A timestamp further ahead than [`OFFSET_MAX`] and one more
//! clock error ([`CLOCK_ERROR_MAX`]: commit timestamps run ahead by it, R23) is refused and not taken in: a node
//! with a wrong clock is of no use to others, and does them no harm.

pub mod addresses;
pub mod admission;
mod background;
pub mod bootstrap;
mod calls;
pub mod clocks;
mod cut_off;
pub mod deadlocks;
mod global_reads;
pub(crate) mod healing;
mod history;
pub mod leaders;
pub mod liveness;
mod lock_ledger;
mod lock_orphans;
mod lock_reclaims;
mod lock_transfer;
pub mod members;
pub mod mesh;
pub mod message;
mod node_list;
pub mod observer;
pub mod one_step;
pub(crate) mod placement;
pub mod pushdown;
mod quiet;
mod read_leases;
mod readiness;
mod relay;
mod remote_locks;
mod removal;
pub mod router;
mod routes;
mod sampler;
mod sequences;
pub mod snapshots;
mod traces;
pub mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use isochrone_base::codec::{Reader, put_ts};
use isochrone_base::version::Speaks;
use isochrone_base::{Bytes, Members, NodeId, Timestamp, bank, keyspace};
use isochrone_clock::Hlc;
use isochrone_consensus::Handle;
use isochrone_env::Env;
use isochrone_kv::{Error, KvStore, NodeInfo};
use isochrone_net::{BoxFuture, Hello, Network};
use isochrone_placement::{Health, Locality};
use isochrone_shard::api::{Error as ShardError, Prepared};
use isochrone_shard::reads::grants::GrantRequest;
use isochrone_shard::wire::{Request, Response};
use isochrone_shard::{ClosedNews, LocalShards};
use isochrone_txn::Store;

use self::calls::{Call, encode};
use self::clocks::Clocks;
use self::healing::Healing;
use self::leaders::Pins;
use self::liveness::Liveness;
use self::mesh::Mesh;
use self::message::{Address, Answer, Ask, Kind, Membership, Message, News};
use self::placement::Placing;
use self::router::Router;
use self::snapshots::Incoming;
use crate::datadir::Identity;
use crate::history::{History, Subject};
use crate::services::Services;

/// The widest difference between the clocks of two nodes. Timestamps from further ahead are refused.
pub const OFFSET_MAX: Duration = Duration::from_millis(250);
/// How far each node's clock may be from true time, either way: half of it.
pub const CLOCK_ERROR_MAX: Duration = Duration::from_micros(OFFSET_MAX.as_micros() as u64 / 2);
/// How far ahead of a reader's clock a commit can be that was acknowledged elsewhere before the reader began (R5, R23): the
/// reader's clock may be behind by the error, the coordinator's ahead by it, and it answers up to its `latest`, once
/// more the error. (Twice the error would do if readers read at their `latest`; they read at their `now`.)
pub const UNCERTAINTY: Duration = Duration::from_micros(3 * CLOCK_ERROR_MAX.as_micros() as u64);
/// How often news are exchanged.
pub const NEWS_EVERY: Duration = Duration::from_millis(500);
/// A peer that was not heard for this long is not there.
pub const SILENT_AFTER: Duration = Duration::from_secs(2);
/// Longest wait for an answer to news.
const NEWS_WAIT_MAX: Duration = Duration::from_secs(2);
/// Counter of node ids beyond the first.
const NODE_COUNTER: &[u8] = b"node";

/// Splits the sender's clock off a message.
pub(crate) fn take_stamp(bytes: Bytes) -> Result<(Timestamp, Bytes), String> {
    let mut r = Reader::new(bytes);
    let ts = r.ts().map_err(|e| e.to_string())?;
    let n = r.remaining();
    Ok((ts, r.take(n).map_err(|e| e.to_string())?))
}

/// Takes in a peer's clock, unless it is out of bounds.
pub(crate) fn hear_clock(clock: &Hlc, theirs: Timestamp) -> Result<(), String> {
    if !clock.is_set() {
        // Nothing can be said of theirs yet, and nothing is served with this one.
        return Ok(());
    }
    // Commit timestamps run up to their coordinator's `latest` (R23, R24): ahead of this clock by once more its error.
    let ahead = OFFSET_MAX + CLOCK_ERROR_MAX;
    let bound = clock.physical().plus_micros(ahead.as_micros() as u64);
    if theirs > bound {
        metrics::counter!("isochrone_clock_refused_total").increment(1);
        return Err(format!(
            "the sender's clock is {} ms ahead of this node's, more than {} ms: check both clocks",
            (theirs.micros().saturating_sub(clock.physical().micros())) / 1_000,
            ahead.as_millis()
        ));
    }
    clock.update(theirs);
    Ok(())
}

/// What is known of a peer from its news.
#[derive(Clone, Debug)]
pub struct Peer {
    /// What it said last.
    pub news: News,
    /// When, by this node's monotonic clock.
    pub heard_ns: u64,
    /// The cluster versions that its release speaks; `None`: it has not called yet.
    pub speaks: Option<Speaks>,
    /// Where it stood at the last survey.
    pub locality: Locality,
}

/// See the module.
pub struct Cluster {
    /// The ids of this node and its cluster.
    pub identity: Identity,
    pub(crate) address: String,
    pub(crate) sql: String,
    pub(crate) env: Env,
    pub(crate) clock: Arc<Hlc>,
    /// The way to other nodes, directly or through relays.
    pub network: Arc<dyn Network>,
    /// The state of all links, and the speed of all nodes.
    pub mesh: Arc<Mesh>,
    pub(crate) local: Arc<LocalShards>,
    /// Sends requests to the leaseholders.
    pub router: Arc<Router>,
    pub(crate) groups: Handle,
    /// This node's lease and the records of all nodes.
    pub liveness: Arc<Liveness>,
    pub(crate) incoming: Incoming,
    pub(crate) pins: Pins,
    pub(crate) clocks: Clocks,
    pub(crate) placing: Placing,
    pub(crate) healing: Healing,
    /// The samples and events of all nodes.
    pub history: Mutex<History>,
    sequencers: sequences::Sequencers,
    pub(crate) services: OnceLock<Weak<Services>>,
    store: OnceLock<Weak<Store>>,
    runtime: tokio::runtime::Handle,
    started_ns: u64,
    /// Permits for the programs of other nodes.
    programs: Arc<tokio::sync::Semaphore>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    remote_locks: remote_locks::RemoteLocks,
    broken_paths: lock_orphans::BrokenPaths,
    suspended_holders: read_leases::Suspended,
}

/// What a [`Cluster`] is made of.
pub(crate) struct Parts {
    pub identity: Identity,
    pub address: String,
    pub sql: String,
    pub env: Env,
    pub clock: Arc<Hlc>,
    pub mesh: Arc<Mesh>,
    pub local: Arc<LocalShards>,
    pub router: Arc<Router>,
    pub groups: Handle,
    pub liveness: Arc<Liveness>,
    pub incoming: Incoming,
    pub clocks: Clocks,
    pub placing: Placing,
    pub healing: Healing,
}

impl mesh::Owner for Arc<Cluster> {
    fn is_removed(&self, node: NodeId) -> bool {
        self.is_fenced(node)
    }

    fn path_broke(&self, node: NodeId) {
        tracing::info!(%node, "the path to a node has failed");
        self.groups.unreachable(node);
        self.groups.peer_lost(node);
        if self.mesh.network.is_unreachable(node) {
            self.groups.peer_cut_off(node);
        }
        self.broken_paths.add(node);
        self.drop_locks_if_gone(node);
    }
}

impl Cluster {
    /// Must be called inside the runtime that shall carry the node's tasks.
    pub(crate) fn new(parts: Parts) -> Cluster {
        let started_ns = parts.env.clock.monotonic_ns();
        Cluster {
            identity: parts.identity,
            address: parts.address,
            sql: parts.sql,
            env: parts.env,
            clock: parts.clock,
            network: parts.mesh.network.clone(),
            mesh: parts.mesh,
            local: parts.local,
            router: parts.router,
            groups: parts.groups,
            liveness: parts.liveness,
            incoming: parts.incoming,
            pins: Pins::default(),
            clocks: parts.clocks,
            placing: parts.placing,
            healing: parts.healing,
            history: Default::default(),
            sequencers: Default::default(),
            services: OnceLock::new(),
            store: OnceLock::new(),
            runtime: tokio::runtime::Handle::current(),
            programs: Arc::new(tokio::sync::Semaphore::new(pushdown::RUNNING_MAX)),
            started_ns,
            peers: Mutex::new(BTreeMap::new()),
            remote_locks: Default::default(),
            broken_paths: Default::default(),
            suspended_holders: Default::default(),
        }
    }

    pub(crate) fn set_store(&self, store: Weak<Store>, services: Weak<Services>) {
        let _second = (self.store.set(store), self.services.set(services));
    }

    fn store(&self) -> Result<Arc<Store>, Error> {
        let store = self.store.get().and_then(Weak::upgrade);
        store.ok_or_else(|| Error::Unavailable("the node is starting or going down".into()))
    }

    fn services(&self) -> Result<Arc<Services>, Error> {
        let services = self.services.get().and_then(Weak::upgrade);
        services.ok_or_else(|| Error::Unavailable("the node is starting or going down".into()))
    }

    /// This node's lease, and the records of all nodes.
    pub fn liveness(&self) -> &Arc<Liveness> {
        &self.liveness
    }

    /// Is this node's clock fit to serve with?
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    fn peers_lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.peers.lock().expect("nothing panics while it is held")
    }

    /// What the other nodes said last.
    pub fn peers(&self) -> BTreeMap<NodeId, Peer> {
        self.peers_lock().clone()
    }

    /// The nodes that were heard just now, this one included.
    pub fn live(&self) -> BTreeSet<NodeId> {
        let now = self.env.clock.monotonic_ns();
        let fresh = |p: &Peer| now.saturating_sub(p.heard_ns) < SILENT_AFTER.as_nanos() as u64;
        let mut live: BTreeSet<NodeId> =
            self.peers_lock().iter().filter(|(_, p)| fresh(p)).map(|(n, _)| *n).collect();
        live.insert(self.identity.node);
        live
    }

    /// The same without this one.
    fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let me = self.identity.node;
        self.live().into_iter().filter(move |n| *n != me)
    }

    /// This node's news.
    pub fn news(&self) -> News {
        let known = self.network.peers();
        let mut peers: Vec<Address> =
            known.into_iter().map(|p| Address { node: p.node, address: p.address }).collect();
        peers.push(Address { node: self.identity.node, address: self.address.clone() });
        let (leaders, replicas) = self.local.shards().counts();
        News {
            node: self.identity.node,
            now: self.clock.last(),
            sql: self.sql.clone(),
            draining: self.liveness.draining() || (self.health() != Health::Live && !self.clocks.is_out()),
            leaders: leaders as u32,
            replicas: replicas as u32,
            uptime_s: self.env.clock.monotonic_ns().saturating_sub(self.started_ns) / 1_000_000_000,
            peers,
            wall_us: self.clocks.wall_us(),
            out_of_service: self.clocks.is_out(),
            version: self.version().now(),
            ahead_us: if self.clock.is_set() { self.clock.ahead_us() } else { 0 },
        }
    }

    /// How many shards this node leads.
    pub(crate) fn led(&self) -> usize {
        self.local.shards().counts().0
    }

    /// Takes in a peer's news: it is there, and where it saw others. `speaks`: as it said when it called.
    fn hear(&self, news: News, speaks: Option<Speaks>) -> Result<(), String> {
        self.hear_version(&news)?;
        if !self.clocks.ignores_time_of(&news) {
            hear_clock(&self.clock, news.now)?;
        }
        let known: BTreeMap<NodeId, String> =
            self.network.peers().into_iter().map(|p| (p.node, p.address)).collect();
        for peer in news.peers.iter().filter(|p| p.node != self.identity.node && p.node.0 != 0) {
            // A node's own word about its address counts; what others say only helps to find it.
            if (peer.node == news.node && known.get(&peer.node) != Some(&peer.address))
                || !known.contains_key(&peer.node)
            {
                self.network.set_peer(peer.node, &peer.address);
            }
        }
        let heard_ns = self.env.clock.monotonic_ns();
        let mut peers = self.peers_lock();
        let speaks = speaks.or_else(|| peers.get(&news.node).and_then(|p| p.speaks));
        let locality = peers.remove(&news.node).map(|p| p.locality).unwrap_or_default();
        peers.insert(news.node, Peer { news, heard_ns, speaks, locality });
        Ok(())
    }

    /// Exchanges news with every peer, and judges this node's clock by theirs; to be called every [`NEWS_EVERY`]. Returns when
    /// all have answered or not.
    pub fn exchange_news(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let was_out = self.clocks.is_out();
            self.clocks.logged(self.local.shards().highest_bound());
            self.exchange_once().await;
            self.judge_clock();
            if self.clocks.is_out() != was_out {
                // Nobody shall give it a leadership that it has to give away.
                self.exchange_once().await;
            }
        })
    }

    /// Groups do not hibernate with a node that is silent or faulty.
    fn wake_with_unfit(&self) {
        let fit = self.fit_others();
        let mut peers: BTreeSet<NodeId> = self.network.peers().into_iter().map(|p| p.node).collect();
        peers.extend(self.peers_lock().keys());
        let unfit: Vec<NodeId> =
            peers.into_iter().filter(|n| !fit.contains(n) && !self.is_fenced(*n)).collect();
        if !unfit.is_empty() {
            self.groups.wake_with(unfit);
        }
    }

    fn judge_clock(&self) {
        if self.clocks.judge() {
            self.local.shards().clock_is_set();
            self.review_hubs();
        }
        self.router.is_clock_ahead.store(self.clocks.is_ahead(), Ordering::Relaxed);
        if let Some(gateway) = self.liveness.gateway().filter(|_| self.clocks.is_out()) {
            gateway.lease_changed();
        }
    }

    async fn exchange_once(&self) {
        let payload = Kind::News.wrap(&self.news().encode());
        let mut peers = self.network.peers();
        peers.retain(|p| !self.is_fenced(p.node));
        let calls = peers.iter().map(|p| {
            let call = self.network.call(p.node, isochrone_net::Lane::Main, payload.clone(), NEWS_WAIT_MAX);
            async move {
                let sent_ns = self.env.clock.monotonic_ns();
                let answer = call.await.map_err(|e| e.to_string());
                let news = answer.and_then(|bytes| News::decode(bytes).map_err(|e| e.to_string()));
                if let Ok(news) = &news {
                    self.clocks.measure(news, sent_ns);
                    if self.clocks.is_out() {
                        // It need not wait for who does not answer.
                        self.judge_clock();
                    }
                }
                (p.node, news)
            }
        });
        for (node, news) in futures_util::future::join_all(calls).await {
            if let Err(error) = news.and_then(|news| self.hear(news, None)) {
                tracing::debug!(%node, error, "no news");
            }
        }
    }

    /// Tells other nodes what is closed on the shards that this one leads (R6). To be called every 50 to 100 ms.
    pub fn tell_closed(&self) {
        for (node, news) in self.local.closed_news() {
            // Lost: a later one says more.
            let _sent = self.network.send(node, Kind::Closed.wrap(&news.encode()));
        }
    }

    /// A message without an answer.
    pub fn message(&self, from: NodeId, payload: Bytes) {
        match Kind::split(&payload) {
            _ if self.is_fenced(from) => {}
            Ok((Kind::Raft, _)) if !self.is_confirmed_by(from) => {}
            // Heartbeats of a leader that gets no answers would only hold up the next election.
            Ok((Kind::Raft, _)) if self.mesh.network.is_unreachable(from) => {}
            Ok((Kind::Relayed, _)) => self.relay_message(from, payload),
            Ok((Kind::Routes, body)) => match Vec::decode(body) {
                Ok(heard) => self.router.hear(heard),
                Err(error) => tracing::warn!(%from, %error, "descriptors that cannot be read were dropped"),
            },
            Ok((Kind::Raft, body)) => {
                if let Err(error) = self.groups.deliver(from, body) {
                    tracing::warn!(%from, %error, "a batch of Raft messages that cannot be read was dropped");
                }
            }
            Ok((Kind::Unlock, body)) => self.receive_unlock(from, None, body),
            Ok((Kind::StampedUnlock, body)) => match take_stamp(body) {
                Ok((stamp, body)) => self.receive_unlock(from, Some(stamp), body),
                Err(error) => tracing::warn!(%from, %error, "an unlock that cannot be read was dropped"),
            },
            Ok((Kind::Closed, body)) => match ClosedNews::decode(body) {
                Ok(news) => self.local.hear_closed(&news),
                Err(error) => {
                    tracing::warn!(%from, %error, "closed timestamps that cannot be read were dropped")
                }
            },
            Ok((Kind::Quiet, body)) => match Message::decode(body) {
                Ok(news) => self.local.shards().hear_quiet(from, news),
                Err(error) => {
                    tracing::warn!(%from, %error, "news of quiet shards that cannot be read were dropped")
                }
            },
            Ok((kind, _)) => tracing::warn!(%from, ?kind, "a message that should be a call was dropped"),
            Err(error) => tracing::warn!(%from, %error, "a message that cannot be read was dropped"),
        }
    }

    /// A call from another node, or from an operator's program (node 0).
    pub fn call(
        self: &Arc<Cluster>,
        from: Hello,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let this = self.clone();
        Box::pin(async move {
            let (kind, body) = Kind::split(&payload).map_err(|e| e.to_string())?;
            if from.node.0 == 0 && !matches!(kind, Kind::Admin | Kind::Register) {
                return Err("only members of the cluster may ask this".into());
            }
            this.admit(from.node)?;
            if from.node.0 != 0 {
                // V2: its stream may have been opened before the version was raised.
                this.fits(from.speaks)?;
            }
            match kind {
                Kind::Call => Ok(this.obey(from.node, Call::decode(body).map_err(|e| e.to_string())?).await),
                Kind::Shard => this.shard_request(from.node, body, None).await,
                Kind::Traced => {
                    let (context, body) = traces::take_head(body).map_err(|e| e.to_string())?;
                    this.shard_request(from.node, body, Some(context)).await
                }
                Kind::News => {
                    // Who sends a time that is refused is answered all the same: how else would it learn what time it is?
                    let news = News::decode(body).map_err(|e| e.to_string())?;
                    if let Err(error) = this.hear(news, Some(from.speaks)) {
                        tracing::debug!(node = %from.node, error, "news were not taken in");
                    }
                    Ok(this.news().encode().into())
                }
                Kind::Probe => this.mesh.answer(from.node, body, &this),
                Kind::Relayed => Ok(this.relay_call(from, payload).await),
                Kind::Sequence => this.answer_for_sequence(body).await,
                Kind::Snapshot => snapshots::receive(&this, from.node, body).await,
                Kind::History => this.answer_for_history(body),
                Kind::Inventory => snapshots::answer(&this, body).await,
                Kind::Gateway => match this.liveness.gateway() {
                    Some(gateway) => gateway.told(from.node, body).await,
                    None => Err("this node is starting".into()),
                },
                Kind::Register => {
                    this.fits(from.speaks)?;
                    let asks = Address::decode(body).map_err(|e| e.to_string())?;
                    let membership = this.register(asks.address).await.map_err(|e| e.to_string())?;
                    Ok(membership.encode().into())
                }
                Kind::Ask => {
                    let ask = Ask::decode(body).map_err(|e| e.to_string())?;
                    Ok(this.answer(ask).await)
                }
                Kind::Admin
                | Kind::Adopt
                | Kind::Raft
                | Kind::Unlock
                | Kind::StampedUnlock
                | Kind::Closed
                | Kind::Routes
                | Kind::Quiet
                | Kind::Reserve => Err(format!("{kind:?} is not answered here")),
            }
        })
    }

    async fn shard_request(
        &self,
        from: NodeId,
        body: Bytes,
        trace: Option<isochrone_base::trace::Context>,
    ) -> Result<Bytes, String> {
        let (now, body) = take_stamp(body)?;
        hear_clock(&self.clock, now)?;
        let unreadable = |e| format!("a request that cannot be read: {e}");
        let (wants_grant, body) = GrantRequest::split_off(body).map_err(unreadable)?;
        let request = Request::decode(body).map_err(unreadable)?;
        let _span = traces::answering(&request, trace);
        let key = request.key().to_vec();
        let is_counted = matches!(
            request,
            Request::Get { .. }
                | Request::Lock { reads: true, .. }
                | Request::LockIf { .. }
                | Request::Scan { .. }
                | Request::LookUp(..)
                | Request::Compute(..)
                | Request::Prepare(_)
                | Request::Commit1(_)
        );
        if is_counted
            && self.placing.has_locality()
            && let Some(shard) = self.local.shards().of_key(&key)
        {
            shard.count_remote(from);
        }
        let mut response = self.serve(from, now, request).await;
        if !self.version().has(isochrone_base::version::CONCURRENCY) {
            response.drop_conflict_key();
        }
        let is_misdirected = matches!(
            response,
            Response::Error(ShardError::NotServed(_) | ShardError::NotLeader { .. })
                | Response::Prepared(Prepared::OutOfRange)
        );
        let wants_grant = wants_grant.filter(|_| !matches!(response, Response::Error(_)));
        let grant = wants_grant.and_then(|request| self.grant(from, &request));
        let response = response.encode();
        let mut out = Vec::with_capacity(8 + response.len());
        let hides_clock =
            is_misdirected && self.router.is_clock_ahead() && !bank::has("redirections-spread-a-bad-clock");
        put_ts(&mut out, if hides_clock { now } else { self.clock.last() });
        if let Some(grant) = grant {
            grant.put(&mut out);
        }
        if is_misdirected && self.places() {
            // With its right neighbour: the asker may have missed a split.
            let first = self.router.descriptor(&key);
            let range = first.as_ref().and_then(|d| d.ranges.range_of(&key));
            let next = range
                .filter(|range| !range.end.is_empty())
                .and_then(|range| self.router.descriptor(&range.end));
            out.push(router::REDIRECT);
            Vec::from_iter(first.into_iter().chain(next)).put(&mut out);
        }
        out.extend_from_slice(&response);
        Ok(out.into())
    }

    async fn serve(&self, from: NodeId, sent: Timestamp, request: Request) -> Response {
        let _writing = self.router.observer.admit(from, &request).await;
        match request {
            Request::Commit1(piece) => self.commit_and_unlock(from, piece).await,
            Request::Compute(who, range, program) => self
                .compute_for_peer(who, range, program)
                .await
                .map_or_else(Response::Error, Response::Computed),
            Request::Unlock { txn, keys } => {
                self.unlock(from, txn, keys);
                Response::Done
            }
            request => match self.serve_lock(from, sent, &request).await {
                Some(response) => response,
                None => request.run(&*self.local).await,
            },
        }
    }

    /// A stream to this node is open.
    pub fn connected(&self, node: NodeId) {
        tracing::info!(%node, "connected");
        self.mesh.stream_opened();
        self.router.observer.connected(node);
    }

    /// The stream to this node has ended.
    pub fn disconnected(self: &Arc<Cluster>, node: NodeId) {
        tracing::info!(%node, "disconnected");
        self.mesh.stream_ended(node, self);
        self.drop_locks_if_gone(node);
    }

    fn drop_locks_if_gone(self: &Arc<Cluster>, node: NodeId) {
        let _ends_by_itself = self.runtime.spawn(self.clone().release_if_gone(node));
    }

    fn is_connected(&self, node: NodeId) -> bool {
        !self.mesh.has_given_up(node)
    }

    /// A new node wants to join: it gets the next id.
    async fn register(&self, address: String) -> Result<Membership, Error> {
        let store = self.store()?;
        self.liveness.leave_alone().await?;
        let counter = [&keyspace::COUNTER[..], NODE_COUNTER].concat();
        let first = self.identity.voters.iter().map(|n| n.0).max().unwrap_or(0) + 1;
        let n = u32::try_from(store.add_counter(counter, 1).await?)
            .map_err(|_| Error::TooLarge("out of node ids".into()))?;
        let node = NodeId(first + n);
        tracing::info!(%node, address, "a node joins");
        self.record_event(Subject::Node, format!("Node {node} is joining from {address}."));
        self.network.set_peer(node, &address);
        Ok(Membership {
            cluster: self.identity.cluster,
            node,
            voters: self.identity.voters.clone(),
            peers: self.news().peers,
        })
    }

    async fn answer(self: &Arc<Cluster>, ask: Ask) -> Bytes {
        let services = match self.services() {
            Ok(services) => services,
            Err(e) => return encode::<()>(Err(e)),
        };
        match ask {
            Ask::Replicas { bytes } => encode(services.replicas_here(bytes).await),
            Ask::Transactions => encode(Ok(services.transactions_here())),
            Ask::Split { at, right } => encode(self.split_as_asked(&at, right).await),
            Ask::ClearRange { range } => {
                encode(self.local.clear_range(&range).await.map_err(crate::services::error))
            }
            Ask::Transfer { shard, to } => encode(self.transfer_here(shard, to).await),
            Ask::ChangeMembers { shard, voters, learners } => {
                encode(self.change_members_here(shard, Members { learners, ..voters.into() }).await)
            }
            Ask::GroupStatus { shards } => encode(self.group_statuses(&shards).await),
            Ask::Pin { shard } => {
                self.pins.pin(shard, self.env.clock.monotonic_ns());
                encode(Ok(()))
            }
            Ask::Orphans { locks } => encode(Ok(self.router.orphans(locks))),
            Ask::Locks => encode(Ok(services.locks_here())),
            Ask::Waits { txns } => encode(Ok(self.router.waits(&txns))),
            Ask::Blockers { waits } => encode(Ok(self.blockers(&waits))),
            Ask::GiveWay { lock, ticket } => {
                self.gives_way(&lock, ticket);
                encode(Ok(()))
            }
            Ask::Clocks => encode(Ok(self.clocks.rows())),
            Ask::Drain => {
                self.drain().await;
                encode(Ok(()))
            }
        }
    }

    /// The nodes of the cluster: their records, and what they said themselves.
    pub(crate) async fn node_infos(&self) -> Result<Vec<NodeInfo>, Error> {
        let (now, records) = self.liveness.records().await?;
        let mut all: BTreeMap<NodeId, NodeInfo> = BTreeMap::new();
        for r in records {
            let info = NodeInfo {
                node: r.node,
                address: r.address,
                sql_address: r.sql,
                live: r.expires > now,
                epoch: r.epoch,
                expires: Some(r.expires),
                lease_before: r.before > now,
                leaders: 0,
                replicas: 0,
                draining: r.draining,
                uptime: None,
            };
            all.insert(r.node, info);
        }
        let mine = self.news();
        let alone = || NodeInfo {
            node: mine.node,
            address: self.address.clone(),
            sql_address: mine.sql.clone(),
            live: true,
            epoch: 1,
            expires: None,
            lease_before: false,
            leaders: 0,
            replicas: 0,
            draining: false,
            uptime: None,
        };
        all.entry(mine.node).or_insert_with(alone);
        let live = self.live();
        let heard = self.peers().into_values().map(|p| p.news).filter(|n| live.contains(&n.node));
        for news in heard.chain([mine.clone()]) {
            if let Some(info) = all.get_mut(&news.node) {
                (info.leaders, info.replicas) = (news.leaders, news.replicas);
                info.draining |= news.draining;
                info.uptime = Some(Duration::from_secs(news.uptime_s));
            }
        }
        Ok(all.into_values().collect())
    }

    /// Asks another node.
    pub(crate) async fn ask<T: Message>(
        &self,
        node: NodeId,
        ask: &Ask,
        wait_max: Duration,
    ) -> Result<T, Error> {
        self.ask_raw(node, Kind::Ask.wrap(&ask.encode()), wait_max).await
    }

    async fn ask_raw<T: Message>(
        &self,
        node: NodeId,
        payload: Bytes,
        wait_max: Duration,
    ) -> Result<T, Error> {
        let answer = self
            .network
            .call(node, isochrone_net::Lane::Main, payload, wait_max)
            .await
            .map_err(|e| Error::Unavailable(format!("node {node}: {e}")))?;
        match Answer::<T>::decode(answer)
            .map_err(|e| Error::Internal(format!("an answer of node {node}: {e}")))?
            .0
        {
            // Its storage has failed, not this node's.
            Err(Error::Stopped(why)) => Err(Error::Unavailable(format!("node {node} has stopped: {why}"))),
            answer => answer,
        }
    }
}
