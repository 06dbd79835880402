//! What a node offers beside transactions. Schema leases, messages and the places of replicas are simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, KeyRange, NodeId, ShardId, Timestamp, TxnId};
use isochrone_kv::{
    BoxFuture, Error, Gateway, LockRow, NodeInfo, ReplicaInfo, RowWait, ShardInfo, Told, TxnInfo, WalRow,
};
use isochrone_shard::locks::LockInfo;
use isochrone_txn::coordinator::not_committed;
use isochrone_txn::{NodeServices, Recoverer};

use crate::shards::{LEADER, SharedShards};

/// How long a schema lease lasts from the moment it was last asked for.
pub const LEASE: Duration = Duration::from_secs(3);
/// How often a task yields to simulate the delay of a message, or of its answer.
const MESSAGE_DELAY_YIELDS: usize = 3;
/// Between two attempts to reach a node that is cut off.
const RESEND_PAUSE: Duration = Duration::from_millis(100);

type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

fn reply<'a, T: Send + 'a>(value: T) -> Reply<'a, T> {
    Box::pin(std::future::ready(Ok(value)))
}

#[derive(Default)]
pub(crate) struct Member {
    gateway: Option<Arc<dyn Gateway>>,
    lease: Timestamp,
    is_cut_off: bool,
    /// Its lease was waited out by another node.
    is_revoked: bool,
    revocations: u64,
    pub failing_tells: usize,
    pub readable: Option<Timestamp>,
}

impl Member {
    /// A lease that another node has seen to be over is not renewed any more.
    fn check_lease(&mut self, now: Timestamp) -> bool {
        if self.is_cut_off && !self.is_revoked && now > self.lease {
            (self.is_revoked, self.revocations) = (true, self.revocations + 1);
        }
        !self.is_revoked
    }
}

pub(crate) struct Cluster {
    shards: Arc<SharedShards>,
    members: BTreeMap<NodeId, Mutex<Member>>,
    /// Leaders that were moved, as the views show them.
    leaders: Mutex<BTreeMap<ShardId, NodeId>>,
    _recoverer: Arc<Recoverer>,
}

impl Cluster {
    pub fn new(count: u32, shards: Arc<SharedShards>, recoverer: Arc<Recoverer>) -> Arc<Cluster> {
        let members = (1..=count).map(|id| (NodeId(id), Mutex::default())).collect();
        Arc::new(Cluster { shards, members, leaders: Mutex::default(), _recoverer: recoverer })
    }

    fn now(&self) -> Timestamp {
        self.shards.clock.now()
    }

    fn leader(&self, shard: ShardId) -> NodeId {
        lock(&self.leaders).get(&shard).copied().unwrap_or(LEADER)
    }
}

pub(crate) struct Services {
    pub node: NodeId,
    pub cluster: Arc<Cluster>,
}

impl Services {
    pub fn own<T>(&self, with: impl FnOnce(&mut Member) -> T) -> T {
        with(&mut lock(&self.cluster.members[&self.node]))
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.cluster.members.keys().copied().filter(|node| *node != self.node)
    }

    fn is_alone(&self) -> bool {
        self.cluster.members.len() == 1
    }

    pub fn set_reachable(&self, reachable: bool) {
        if let Some(gateway) = self.own(|me| me.gateway.clone().filter(|_| reachable && me.is_revoked)) {
            gateway.lease_lost();
        }
        self.own(|me| (me.is_cut_off, me.is_revoked) = (!reachable, me.is_revoked && !reachable));
        if let Some(gateway) = self.own(|me| me.gateway.clone().filter(|_| reachable)) {
            gateway.lease_changed();
        }
    }

    /// `None`: the node has no lease, or it was waited out.
    async fn deliver(&self, to: NodeId, message: Bytes) -> Option<(NodeId, Result<Bytes, String>)> {
        let gateway = loop {
            {
                let mut member = lock(self.cluster.members.get(&to)?);
                let gateway = member.gateway.clone().filter(|_| member.check_lease(self.cluster.now()))?;
                if !member.is_cut_off {
                    break gateway;
                }
            }
            tokio::time::sleep(RESEND_PAUSE).await;
        };
        message_delay().await;
        let answer = gateway.told(self.node, message).await;
        message_delay().await;
        Some((to, answer))
    }
}

async fn message_delay() {
    for _ in 0..MESSAGE_DELAY_YIELDS {
        tokio::task::yield_now().await;
    }
}

fn silence() -> Error {
    Error::Unavailable("a node does not answer".into())
}

impl NodeServices for Services {
    fn node(&self) -> NodeId {
        self.node
    }

    fn schema_lease(&self) -> Timestamp {
        if self.is_alone() {
            return Timestamp::MAX;
        }
        self.own(|me| {
            if !me.is_cut_off {
                me.lease = self.cluster.now().plus_micros(LEASE.as_micros() as u64);
            }
            me.lease
        })
    }

    fn lease_epoch(&self) -> u64 {
        if self.is_alone() { 0 } else { self.own(|me| me.revocations + 1) }
    }

    fn set_gateway(&self, handler: Arc<dyn Gateway>) {
        self.own(|me| me.gateway = Some(handler));
    }

    fn gateways(&self) -> Reply<'_, Vec<NodeId>> {
        let now = self.cluster.now();
        reply(self.others().filter(|node| lock(&self.cluster.members[node]).check_lease(now)).collect())
    }

    fn tell_gateways(&self, message: Bytes, wait_max: Duration) -> Reply<'_, Told> {
        Box::pin(async move {
            if self.own(|me| me.is_cut_off || me.failing_tells > 0) {
                self.own(|me| me.failing_tells = me.failing_tells.saturating_sub(1));
                return Err(silence());
            }
            let all = join_all(self.others().map(|to| self.deliver(to, message.clone())));
            let answers = tokio::time::timeout(wait_max, all).await.map_err(|_| silence())?;
            Ok(answers.into_iter().flatten().collect())
        })
    }

    fn ask_gateway(&self, node: NodeId, message: Bytes, wait_max: Duration) -> Reply<'_, Bytes> {
        Box::pin(async move {
            let is_cut_off = |node| self.cluster.members.get(&node).is_none_or(|m| lock(m).is_cut_off);
            if is_cut_off(self.node) || is_cut_off(node) {
                return Err(silence());
            }
            let answer = tokio::time::timeout(wait_max, self.deliver(node, message)).await;
            answer.ok().flatten().ok_or_else(silence)?.1.map_err(Error::Unavailable)
        })
    }

    fn readable_here(&self, ranges: &[KeyRange]) -> Option<Timestamp> {
        self.own(|me| me.readable).or_else(|| self.cluster.shards.local.readable_here(ranges))
    }

    fn clear_range(&self, range: KeyRange) -> Reply<'_, ()> {
        Box::pin(async move { self.cluster.shards.local.clear_range(&range).await.map_err(not_committed) })
    }

    fn split_at(&self, keys: Vec<Key>) -> Reply<'_, ()> {
        Box::pin(async move {
            for key in keys {
                self.cluster.shards.split(&key).await.map_err(not_committed)?;
            }
            Ok(())
        })
    }

    fn transfer_leader(&self, shard: ShardId, to: NodeId) -> Reply<'_, ()> {
        if self.cluster.members.get(&to).is_some_and(|member| lock(member).is_cut_off) {
            return Box::pin(std::future::ready(Err(Error::Unavailable(format!(
                "node {to} does not answer"
            )))));
        }
        lock(&self.cluster.leaders).insert(shard, to);
        reply(())
    }

    fn shards(&self, range: KeyRange) -> Reply<'_, Vec<ShardInfo>> {
        let mut states = self.cluster.shards.local.shards().states();
        states.retain(|state| state.ranges.overlaps(&range));
        states.sort_by(|a, b| a.ranges.cmp(&b.ranges));
        reply(Vec::from_iter(states.into_iter().map(|state| ShardInfo {
            shard: state.shard,
            range: state.ranges.hull(),
            leader: Some(self.cluster.leader(state.shard)),
            replicas: self.cluster.members.keys().copied().collect(),
            first_index: 1,
            last_index: state.applied,
            bytes: (state.ranges.within(&range) == state.ranges).then_some(state.bytes),
        })))
    }

    fn replicas(&self) -> Reply<'_, Vec<ReplicaInfo>> {
        let mut all = Vec::new();
        for isochrone_shard::ShardMeta { shard, applied, .. } in self.cluster.shards.local.shards().list() {
            for &node in self.cluster.members.keys() {
                let role = if node == self.cluster.leader(shard) { "leader" } else { "follower" };
                all.push(ReplicaInfo { shard, node, role, applied, lag: 0, last_index: applied });
            }
        }
        reply(all)
    }

    fn nodes(&self) -> Reply<'_, Vec<NodeInfo>> {
        let shards = self.cluster.shards.local.shards().all();
        reply(Vec::from_iter(self.cluster.members.iter().map(|(&node, member)| {
            let mut member = lock(member);
            NodeInfo {
                node,
                address: format!("node{node}:26257"),
                sql_address: format!("node{node}:5432"),
                live: member.check_lease(self.cluster.now()),
                epoch: member.revocations + 1,
                expires: (!self.is_alone()).then_some(member.lease),
                lease_before: false,
                leaders: shards.iter().filter(|shard| self.cluster.leader(shard.id()) == node).count() as u32,
                replicas: shards.len() as u32,
                draining: false,
                uptime: Some(Duration::from_secs(1)),
            }
        })))
    }

    fn wal(&self, max: usize) -> Reply<'_, Vec<WalRow>> {
        reply(self.cluster.shards.log.newest(max))
    }

    /// Only those with locks.
    fn transactions(&self) -> Reply<'_, Vec<TxnInfo>> {
        let txns = BTreeSet::from_iter(self.cluster.shards.local.locks().list().iter().map(|l| l.owner.txn));
        let info = |txn| TxnInfo { txn, state: "active", pieces: 0, anchor: None, started: None };
        reply(txns.into_iter().map(info).collect())
    }

    fn locks(&self) -> Reply<'_, Vec<LockRow>> {
        let local = &self.cluster.shards.local;
        let row = |LockInfo { key, owner, mode, waiting_since, .. }| {
            let shard = local.shards().of_key(&key).map(|shard| shard.id());
            LockRow { node: LEADER, shard, key, txn: owner.txn, gateway: owner.gateway, mode, waiting_since }
        };
        reply(local.locks().list().into_iter().map(row).collect())
    }

    fn row_waits(&self, txns: BTreeMap<TxnId, NodeId>) -> BoxFuture<'_, Vec<RowWait>> {
        let locks = self.cluster.shards.local.locks();
        let wait = |txn| {
            let key = locks.waits_of(txn).pop()?;
            let obstacles = locks.obstacles(txn, &key)?;
            let blockers =
                obstacles.holders.iter().chain(&obstacles.earlier).map(|owner| owner.txn).collect();
            Some(RowWait { txn, key, ticket: obstacles.ticket, blockers })
        };
        Box::pin(std::future::ready(txns.into_keys().filter_map(wait).collect()))
    }
}
