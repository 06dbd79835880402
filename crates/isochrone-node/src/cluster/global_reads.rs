//! Renews the global leases of this node's replicas (`isochrone_shard::reads::grants`), and tells the router
//! which nodes are near.
//!
//! How it fails: a lease that is not renewed runs out, and reads then go to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::{NodeId, ShardId};
use isochrone_placement::Policy;
use isochrone_shard::Shard;
use isochrone_shard::reads::grants::{Grant, GrantRequest};

use super::Cluster;
use super::background::{SECOND, tried};
use super::calls::Call;
use super::message::Message;
use super::router::Nearby;

/// The interval of renewals. One call at a time goes to each leader.
const RENEW_EVERY: Duration = Duration::from_millis(250);
/// The leases that one call renews. Further shards of that leader are read there.
const RENEWALS_MAX: usize = 4_096;

impl Message for GrantRequest {
    fn put(&self, out: &mut Vec<u8>) {
        self.put_fields(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        GrantRequest::take_fields(r)
    }
}

impl Message for Grant {
    fn put(&self, out: &mut Vec<u8>) {
        self.put_fields(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Grant::take_fields(r)
    }
}

impl Cluster {
    /// Never ends.
    pub(super) async fn renew_global_leases(self: Arc<Cluster>) {
        let (mut busy, mut calls) = (BTreeSet::new(), FuturesUnordered::new());
        let mut pause = self.env.timer.tick(RENEW_EVERY);
        loop {
            tokio::select! {
                biased;
                Some(leader) = calls.next() => {
                    busy.remove(&leader);
                    continue;
                }
                () = &mut pause => pause = self.env.timer.tick(RENEW_EVERY),
            }
            let is_global = |policy: &Arc<Policy>| policy.global_ranges().next().is_some();
            let global = self.placing.known().filter(|policy| !self.local.is_alone() && is_global(policy));
            self.router.set_nearby(Nearby { nodes: self.nearby_nodes(), global: global.clone() });
            for (leader, shards) in global.map(|policy| self.global_replicas(&policy)).unwrap_or_default() {
                if busy.insert(leader) {
                    calls.push(self.renew(leader, shards));
                }
            }
        }
    }

    fn nearby_nodes(&self) -> Vec<NodeId> {
        let Some(region) = self.mesh.region_of(self.identity.node) else { return Vec::new() };
        let mut nodes = self.fit_others();
        nodes.retain(|node| self.mesh.region_of(*node).as_ref() == Some(&region));
        nodes
    }

    /// The replicas here whose keys all have global reads, by their leaders.
    fn global_replicas(&self, policy: &Policy) -> BTreeMap<NodeId, BTreeMap<ShardId, Arc<Shard>>> {
        let (shards, mut all) = (self.local.shards(), BTreeMap::<_, BTreeMap<_, _>>::new());
        let ranges = policy.global_ranges().flat_map(|range| shards.ranges(&range));
        for shard in ranges.filter_map(|range| shards.of_key(&range.start)) {
            let keys = shard.ranges();
            let is_global = policy.zone(keys.start()).global_reads && policy.zone_boundary(&keys).is_none();
            if let Some(leader) = shard.leader_and_voters().0.filter(|_| is_global) {
                all.entry(leader).or_default().insert(shard.id(), shard);
            }
        }
        all
    }

    /// A leader asks itself too: under the lease its reads wait for no quorum.
    async fn renew(&self, leader: NodeId, shards: BTreeMap<ShardId, Arc<Shard>>) -> NodeId {
        let pending =
            Vec::from_iter(shards.into_values().take(RENEWALS_MAX).map(Shard::request_global_lease));
        let call = Call::RenewLeases(pending.iter().map(|pending| pending.request).collect());
        let grants =
            tried("renewing global leases", self.order::<Vec<Option<Grant>>>(leader, &call, SECOND).await);
        for (pending, grant) in pending.iter().zip(grants.unwrap_or_default()) {
            grant.into_iter().for_each(|grant| pending.accept(grant));
        }
        leader
    }
}
