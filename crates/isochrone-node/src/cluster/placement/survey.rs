//! Surveys the cluster. Each node reports its health and the shards that it leads; a silent node is suspect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{NodeId, ShardId, bank};
use isochrone_kv::Error;
use isochrone_net::BoxFuture;
use isochrone_placement::{Descriptor, Health, Intent, Node, Policy, Shard, Survey, TargetReplicas, current};

use super::Stored;
use crate::cluster::calls::Call;
use crate::cluster::liveness::NodeRecord;
use crate::cluster::mesh::{Pace, Report};
use crate::cluster::routes::descriptor;
use crate::cluster::{Cluster, Peer, SILENT_AFTER};

/// Marks the nodes that should get fewer leaderships and replicas than others.
fn add_handicaps(nodes: &mut BTreeMap<NodeId, Node>, reports: &[Report], delayed: &BTreeSet<NodeId>) {
    for (id, node) in nodes.iter_mut() {
        node.is_delayed = delayed.contains(id) && !bank::has("leaders-balance-beside-a-delayed-node");
    }
    let mut cut = BTreeSet::new();
    for Report { node, links, vitals, .. } in reports {
        let relayed = links.iter().filter(|link| link.via.is_some() && !bank::has("leaders-stay-at-a-cut"));
        cut.extend(relayed.flat_map(|link| [(*node, link.to), (link.to, *node)]));
        nodes.entry(*node).and_modify(|node| {
            let pace = if bank::has("slow-node-keeps-its-leaders") { Pace::Normal } else { vitals.pace };
            node.is_slow = pace.is_slow() && !bank::has("slow-node-ranks-as-recovering");
            node.is_on_probation = pace != Pace::Normal;
        });
    }
    // The paths of a faulty node come and go, and it has no clients.
    let is_healthy = |node: &NodeId| reports.iter().any(|r| r.node == *node && !r.vitals.pace.is_slow());
    for (end, other) in cut.into_iter().filter(|(_, other)| is_healthy(other)) {
        nodes.entry(end).and_modify(|node| _ = node.detours.insert(other));
    }
}

/// Is the node being removed, or has its lease no recorded end (LV10)?
fn is_unsettled(record: &NodeRecord, policy: &Policy) -> bool {
    !record.supporters.is_empty() || policy.settings.intent(record.node) == Some(Intent::Decommissioning)
}

impl Cluster {
    pub(in crate::cluster) fn report(&self) -> (Node, Vec<Shard>) {
        let shards = self.local.shards();
        let report = |shard: &isochrone_shard::Shard| {
            let (meta, usage) = (shard.meta(), shard.usage());
            Shard {
                applied: meta.applied,
                bytes: usage.measured.map(|bytes| bytes + usage.written),
                load: usage.load,
                remote: usage.remote,
                boundaries: meta.boundaries.to_vec(),
                is_grouped: meta.is_grouped,
                merging: meta.merge.is_some(),
                ..Descriptor { leader: Some(self.identity.node), ..descriptor(meta) }.into()
            }
        };
        let node = Node {
            locality: self.placing.locality.clone(),
            volatile: self.placing.volatile,
            replicas: shards.counts().1 as u64,
            commits: self.store().map_or(0, |store| store.coordinator().commits()),
            ..Node::unknown(self.health())
        };
        (node, shards.all().iter().filter(|s| s.leads()).map(|s| report(s)).collect())
    }

    /// See the module.
    ///
    /// # Errors
    /// The meta range cannot be reached.
    pub fn survey(&self) -> BoxFuture<'_, Result<Survey, Error>> {
        Box::pin(async move {
            let Stored { settings, targets } = self.stored().await?;
            let policy = self.policy_of(settings, false).await?;
            let reports =
                if self.places() { self.reports().await } else { self.reports_of_version_1().await? };
            self.record_localities(&policy, &reports.0).await?;
            Ok(self.survey_of(reports, policy, targets))
        })
    }

    /// For how long a peer has not been heard.
    pub(super) fn silence(&self, peer: Option<&Peer>) -> Duration {
        let heard_ns = peer.map_or(self.started_ns, |peer| peer.heard_ns);
        Duration::from_nanos(self.env.clock.monotonic_ns().saturating_sub(heard_ns))
    }

    /// Adds the silent nodes to the reports of the others.
    pub(super) fn survey_of(
        &self,
        (mut nodes, shards): (BTreeMap<NodeId, Node>, Vec<Shard>),
        policy: Arc<Policy>,
        targets: BTreeMap<ShardId, TargetReplicas>,
    ) -> Survey {
        let mut shards = current(shards, |s| (&s.at.ranges, &s.at.founding_key, (s.at.epoch, s.at.term)));
        let now_ns = self.env.clock.monotonic_ns();
        shards.iter_mut().for_each(|s| s.pinned = self.pins.is_pinned(s.at.shard, now_ns));

        let mut named: BTreeSet<NodeId> = self.network.peers().iter().map(|p| p.node).collect();
        named.extend(shards.iter().flat_map(|s| s.at.members.all()));
        named.extend(targets.values().flat_map(|w| w.members().all()));
        // This node may never have met one that is lost, and yet has to see its removal through.
        let recorded = self.liveness.known().into_iter();
        named.extend(recorded.filter(|r| is_unsettled(r, &policy)).map(|r| r.node));
        let mut peers = self.peers_lock();
        for node in named {
            let peer = peers.get_mut(&node);
            let silent = self.silence(peer.as_deref());
            let health =
                if silent > policy.dead_after.max(SILENT_AFTER) { Health::Dead } else { Health::Suspect };
            let locality = peer.as_ref().map(|p| p.locality.clone()).unwrap_or_default();
            let locality = policy.settings.locality(node).unwrap_or(locality);
            let seen = nodes.entry(node).or_insert(Node { locality, ..Node::unknown(health) });
            peer.into_iter().for_each(|p| p.locality.clone_from(&seen.locality));
        }
        nodes.iter_mut().for_each(|(id, node)| node.intent = node.intent.or(policy.settings.intent(*id)));
        drop(peers);
        add_handicaps(&mut nodes, &self.mesh.reports(), &self.mesh.delayed_nodes());
        Survey {
            now: self.clock.physical(),
            nodes,
            shards,
            targets,
            policy,
            traffic: Arc::default(),
            is_regrouping: false,
            past_weights: Vec::new(),
        }
    }

    pub(super) async fn reports(&self) -> (BTreeMap<NodeId, Node>, Vec<Shard>) {
        let (mut nodes, mut shards) = (BTreeMap::new(), Vec::new());
        for (id, answer) in self
            .order_all::<(Node, Vec<Shard>)>(Vec::from_iter(self.live()), &Call::Survey, SILENT_AFTER)
            .await
        {
            if let Ok((node, led)) = answer {
                nodes.insert(id, node);
                shards.extend(led.into_iter().filter(|s| s.at.leader == Some(id)));
            }
        }
        (nodes, shards)
    }
}
