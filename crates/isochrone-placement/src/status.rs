//! The state of a cluster as operators see it: a survey, and the shards that it misses because no leader answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::{KeyRange, NodeId, RangeSet, Timestamp};

use crate::{Descriptor, Health, Intent, Shard, Survey};

/// Keys for which no leader has answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unavailable {
    /// The keys. Of a shard with several ranges, only the first of those.
    pub range: KeyRange,
    /// Their shard, as this node has last heard of it.
    pub last_known: Option<Descriptor>,
    /// When this node first found them without a leader.
    pub since: Timestamp,
}

/// What one node knows of its cluster, also during an outage.
#[derive(Clone, Debug)]
pub struct Status {
    /// The nodes, and the shards whose leaders have answered.
    pub survey: Survey,
    /// All other keys, in order.
    pub unavailable: Vec<Unavailable>,
    /// For how long each node that did not answer has been silent.
    pub silent: BTreeMap<NodeId, Duration>,
    /// The meta range has answered. Otherwise the settings are those read last, and no move is known.
    pub has_meta: bool,
}

impl Survey {
    /// The keys that it misses, divided by the shards that `locate` knows.
    pub fn missing(&self, locate: impl Fn(&[u8]) -> Option<Descriptor>) -> Vec<Unavailable> {
        let mut missing = Vec::new();
        let led = RangeSet::from_iter(self.shards.iter().flat_map(|shard| &shard.at.ranges).cloned());
        let mut named = BTreeSet::new();
        for mut rest in RangeSet::from(KeyRange::all()).without(&led).iter().cloned() {
            loop {
                let last_known = locate(&rest.start).filter(|shard| shard.ranges.contains(&rest.start));
                let known = last_known.as_ref().and_then(|shard| shard.ranges.range_of(&rest.start));
                let range = known.map_or(rest.clone(), |range| range.intersect(&rest));
                rest.start = range.end.clone();
                if last_known
                    .as_ref()
                    .is_none_or(|shard| shard.ranges.len() == 1 || named.insert(shard.shard))
                {
                    missing.push(Unavailable { range, last_known, since: self.now });
                }
                if rest.start == rest.end {
                    break;
                }
            }
        }
        missing
    }
}

impl Status {
    /// Has this node answered?
    pub fn is_up(&self, node: NodeId) -> bool {
        self.survey.nodes.get(&node).is_some_and(|node| node.health < Health::Suspect)
    }

    /// The nodes that have not been removed.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.survey.nodes.iter().filter(|(_, node)| node.intent != Some(Intent::Removed)).map(|(id, _)| *id)
    }

    /// The number of shards that have this node as a member, with or without a leader. The node may be dead.
    pub fn replicas_on(&self, node: NodeId) -> usize {
        let led = self.survey.shards.iter().map(|shard| &shard.at);
        let leaderless = self.unavailable.iter().flat_map(|keys| &keys.last_known);
        led.chain(leaderless).filter(|at| at.members.contains(node)).count()
    }

    /// The shards that have a leader, but a dead voter or too few voters. A cluster with fewer nodes than
    /// replicas, such as a single node, is taken to be meant that way, and so is a strict zone.
    pub fn under_replicated(&self) -> impl Iterator<Item = &Shard> {
        self.survey.shards.iter().filter(move |Shard { at, .. }| {
            let zone = self.survey.policy.zone(at.ranges.start());
            let members =
                self.members().filter(|node| zone.admits(&self.survey.nodes[node].locality)).count();
            let (voters, wanted) = (&at.members.voters, zone.replicas);
            !voters.iter().all(|node| self.is_up(*node)) || (voters.len() < wanted && wanted <= members)
        })
    }

    /// Why these keys have no leader, and since when.
    pub fn explain(&self, keys: &Unavailable) -> String {
        let voters = keys.last_known.as_ref().map_or_else(Vec::new, |shard| shard.members.voting());
        let dead = Vec::from_iter(voters.iter().filter(|node| !self.is_up(**node)).map(NodeId::to_string));
        let why = match &dead[..] {
            _ if voters.is_empty() => "no reachable node knows its replicas".into(),
            _ if 2 * dead.len() < voters.len() => "its voters have not elected a leader".into(),
            [node] => format!("node {node} does not answer"),
            nodes => format!("nodes {} do not answer", nodes.join(", ")),
        };
        match self.survey.now.micros().saturating_sub(keys.since.micros()) / 1_000_000 {
            0 => format!("unavailable: {why}"),
            seconds => format!("unavailable for at least {seconds} s: {why}"),
        }
    }
}
