//! Which nodes may store a shard under strict constraints, and which pinned keys are not in their place.
//!
//! Invariant ZR4: no move gives a replica to a node that the strict constraints of any key of the shard rule
//! out. So a shard that spans two such zones stays where it is until it is split, and a zone with too few
//! nodes has fewer replicas.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use isochrone_base::{KeyRange, NodeId, RangeSet, ShardId, bank};

use crate::{Health, Locality, Policy, Residency, Settings, Shard, Spans, Survey, Target, Zone};

/// A move of pinned keys that has taken longer is reported to operators.
const MOVE_AGE_MAX: Duration = Duration::from_secs(600);

/// Keys that the committed catalog does not account for: those of storage that is new, aborted or dropped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Detached {
    /// The keys.
    pub range: KeyRange,
    /// The settings of the zones that they lie in, from the widest to the narrowest.
    pub values: Vec<(String, String)>,
}

/// The keys of each target, in the order in which their settings apply.
pub struct Coverage(Vec<(Target, RangeSet)>, Settings);

impl Coverage {
    /// As in [`Policy::new`], a partitioned table or index has more spans than its partitions.
    pub fn new(settings: Settings, spans: &Spans) -> Coverage {
        let mut all = Vec::from_iter(spans);
        for alike in all.chunk_by_mut(|a, b| std::mem::discriminant(a.0) == std::mem::discriminant(b.0)) {
            alike.sort_by_key(|(_, spans)| Reverse(spans.len()));
        }
        let keys = all.into_iter().map(|(target, spans)| (*target, spans.iter().cloned().collect()));
        Coverage(keys.collect(), settings)
    }

    /// Divides a range that has an end, wherever the targets that cover it change.
    pub fn divide(&self, range: &KeyRange) -> Vec<Detached> {
        let covering = Vec::from_iter(self.0.iter().filter(|(_, keys)| keys.overlaps(range)));
        let ends =
            covering.iter().flat_map(|(_, keys)| keys.overlapping(range)).flat_map(|r| [&r.start, &r.end]);
        let inside = ends.filter(|key| range.contains(key));
        let cuts = BTreeSet::from_iter(inside.chain([&range.start, &range.end]));
        let part = |(start, end): (&&Vec<u8>, &&Vec<u8>)| Detached {
            range: KeyRange::new(start.to_vec(), end.to_vec()),
            values: self
                .1
                .values_of(covering.iter().filter(|(_, keys)| keys.contains(start)).map(|(of, _)| *of)),
        };
        cuts.iter().zip(cuts.iter().skip(1)).map(part).collect()
    }
}

impl Policy {
    /// ZR4: may a node of this locality be given all of these keys?
    pub fn admits(&self, keys: &RangeSet, locality: &Locality) -> bool {
        let admits = |range| self.zones_in(range).all(|(_, zone)| zone.admits(locality));
        !self.has_strict() || keys.iter().all(admits) || bank::has("moves-ignore-strict-constraints")
    }
}

/// Why pinned keys are not in their place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The shard has keys of another zone too.
    Unsplit,
    /// Its move has not begun.
    Waiting,
    /// Its move is under way.
    Moving,
    /// That has taken long.
    Slow,
    /// `moves_per_node` is 0.
    MovesAreOff,
    /// No node can take its replicas now.
    NoNode,
    /// The same, under constraints from before cluster version 4.
    NotStrict,
}

impl Obstacle {
    /// In words.
    pub fn words(self) -> &'static str {
        match self {
            Obstacle::Unsplit => "waiting to be split from another zone",
            Obstacle::Waiting => "waiting to move",
            Obstacle::Moving => "moving",
            Obstacle::Slow => "moving for more than 10 minutes",
            Obstacle::MovesAreOff => "moves_per_node is 0",
            Obstacle::NoNode => "no further node that meets the constraints is available",
            Obstacle::NotStrict => {
                "too few nodes meet the constraints, which are not strict until they are set again"
            }
        }
    }

    /// Does it need an operator?
    pub fn is_lasting(self) -> bool {
        !matches!(self, Obstacle::Unsplit | Obstacle::Waiting | Obstacle::Moving)
    }
}

/// Pinned keys with replicas outside their constraints.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Misplaced {
    /// Their shard.
    pub shard: ShardId,
    /// The keys, which lie in one zone.
    pub range: KeyRange,
    /// Where they belong.
    pub residency: Residency,
    /// The nodes that should not have them.
    pub nodes: Vec<NodeId>,
    /// Why they still do.
    pub obstacle: Obstacle,
}

impl Survey {
    /// ZR4: may this node be given a replica of the shard?
    pub fn admits(&self, shard: &Shard, node: NodeId) -> bool {
        self.policy.admits(&shard.at.ranges, &self.nodes[&node].locality)
    }

    /// The nodes that have not left or died, and that meet the constraints of a zone, strict or not.
    pub fn nodes_of(&self, zone: &Zone) -> Vec<NodeId> {
        let residency = zone.residency();
        let members =
            self.nodes.iter().filter(|(_, node)| node.intent.is_none() && node.health != Health::Dead);
        members.filter(|(_, node)| residency.admits(&node.locality)).map(|(id, _)| *id).collect()
    }

    /// The voters that are left of a shard without those that its strict constraints rule out, if no other
    /// node could ever take their place. A node that names no locality may only have lost its flag.
    pub(crate) fn voters_at_home(&self, shard: &Shard) -> Option<Vec<NodeId>> {
        let (voters, zone) = (&shard.at.members.voters, self.policy.zone(shard.at.ranges.start()));
        if !zone.is_strict() || bank::has("replicas-stay-abroad") {
            return None;
        }
        let may_stay =
            |node: &NodeId| self.admits(shard, *node) || self.nodes[node].locality.widest().is_none();
        let left = Vec::from_iter(voters.iter().copied().filter(may_stay));
        // A dead node counts until it is removed, since it may return.
        let members = self.nodes.iter().filter(|(_, node)| node.intent.is_none());
        let home = Vec::from_iter(members.filter(|(_, n)| zone.admits(&n.locality)).map(|(id, _)| *id));
        let is_ready = |node: &NodeId| left.contains(node) && self.nodes[node].health == Health::Live;
        let is_whole = self.policy.zone_boundary(&shard.at.ranges).is_none();
        (left.len() < voters.len() && is_whole && !home.is_empty() && home.iter().all(is_ready))
            .then_some(left)
    }

    /// The pinned keys of users that have a replica outside their constraints, shard by shard.
    pub fn misplaced(&self) -> Vec<Misplaced> {
        let mut all = Vec::new();
        for shard in self.shards.iter().filter(|shard| self.policy.has_pinned() && !shard.at.is_system()) {
            for (range, zone) in shard.at.ranges.iter().flat_map(|range| self.policy.zones_in(range)) {
                let (residency, mut nodes) = (zone.residency(), shard.at.members.all());
                nodes.retain(|node| !residency.admits(&self.nodes[node].locality));
                if !nodes.is_empty() {
                    let obstacle = self.obstacle(shard, zone);
                    all.push(Misplaced { shard: shard.at.shard, range, residency, nodes, obstacle });
                }
            }
        }
        all
    }

    fn obstacle(&self, shard: &Shard, zone: &Zone) -> Obstacle {
        let is_free =
            |node: &NodeId| self.nodes[node].is_available() && !shard.at.members.voters.contains(node);
        let can_move = self.nodes_of(zone).iter().any(is_free) || self.voters_at_home(shard).is_some();
        match self.targets.get(&shard.at.shard) {
            Some(target) if self.now > target.since.plus_micros(MOVE_AGE_MAX.as_micros() as u64) => {
                Obstacle::Slow
            }
            Some(_) => Obstacle::Moving,
            None if self.policy.zone_boundary(&shard.at.ranges).is_some() => Obstacle::Unsplit,
            None if !can_move && zone.is_strict() => Obstacle::NoNode,
            None if !can_move => Obstacle::NotStrict,
            None if self.policy.moves_per_node == 0 => Obstacle::MovesAreOff,
            None => Obstacle::Waiting,
        }
    }
}
