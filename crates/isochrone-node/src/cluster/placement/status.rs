//! What this node can tell operators about its cluster. Unlike a survey, it needs no majority.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Key, NodeId};
use isochrone_net::BoxFuture;
use isochrone_placement::{Health, Policy, Status, Survey, Unavailable};

use crate::cluster::Cluster;

/// Longest wait for a survey that reads the meta range.
const SURVEY_WAIT_MAX: Duration = Duration::from_secs(3);
/// Keys that the other nodes are asked about when this one does not know their shards.
const LOCATED_MAX: usize = 64;

impl Cluster {
    /// Has this node reached the meta range or most other nodes lately, so that its lease runs?
    pub fn has_contact(&self) -> bool {
        self.liveness.is_alone() || self.liveness.lease() > self.clock.physical()
    }

    /// See the module.
    pub fn status(&self) -> BoxFuture<'_, Status> {
        Box::pin(async move {
            let current = match self.liveness.is_renewed() {
                true => self.within(SURVEY_WAIT_MAX, self.survey()).await.ok(),
                false => None,
            };
            let has_meta = current.is_some();
            let mut survey = match current {
                Some(survey) => survey,
                None => self.survey_without_meta().await,
            };
            let missing = || survey.missing(|key| self.router.descriptor(key));
            if self.places() {
                let unknown = missing().into_iter().filter(|keys| keys.last_known.is_none());
                self.locate(unknown.map(|keys| keys.range.start).take(LOCATED_MAX).collect()).await;
            }
            let (mut unavailable, mut since) = (missing(), lock(&self.placing.unavailable_since));
            let outage = |keys: &Unavailable| {
                (keys.range.start.clone(), keys.last_known.as_ref().map_or(0, |at| at.term))
            };
            for keys in &mut unavailable {
                keys.since = since.get(&outage(keys)).copied().unwrap_or(keys.since);
            }
            *since = unavailable.iter().map(|keys| (outage(keys), keys.since)).collect();
            if self.placing.known().is_none() && unavailable.iter().all(|keys| keys.last_known.is_some()) {
                // A silent node without a replica may have been removed, which only the meta range would say.
                let shards = survey.shards.iter().map(|shard| &shard.at);
                let shards = shards.chain(unavailable.iter().flat_map(|keys| &keys.last_known));
                let holders = BTreeSet::from_iter(shards.flat_map(|at| at.members.all()));
                survey.nodes.retain(|id, node| node.health < Health::Suspect || holders.contains(id));
            }
            let peers = self.peers();
            let silent = survey.nodes.iter().filter(|(_, node)| node.health >= Health::Suspect);
            let silent = silent.map(|(id, _)| (*id, self.silence(peers.get(id)))).collect();
            Status { survey, unavailable, silent, has_meta }
        })
    }

    async fn survey_without_meta(&self) -> Survey {
        let defaults = || Arc::new(Policy::new(self.placing.defaults.clone(), &BTreeMap::new()));
        let reports = if self.places() { self.reports().await } else { self.assumed_reports() };
        self.survey_of(reports, self.placing.known().unwrap_or_else(defaults), BTreeMap::new())
    }

    /// The number of shards most of whose voters are silent, by the routes of this node. It asks nobody.
    pub fn shards_without_majority(&self) -> usize {
        let (live, mut at) = (self.live(), Key::new());
        let (is_live, mut counted) = (|node: &&NodeId| live.contains(node), BTreeSet::new());
        while let Some(shard) = self.router.descriptor(&at) {
            let voters = &shard.members.voters;
            counted
                .extend((2 * voters.iter().filter(is_live).count() <= voters.len()).then_some(shard.shard));
            let Some(range) = shard.ranges.range_of(&at).filter(|range| !range.end.is_empty()) else { break };
            at.clone_from(&range.end);
        }
        counted.len()
    }
}
