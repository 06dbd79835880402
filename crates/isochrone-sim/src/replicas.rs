//! Which replicas are where, as far as was seen: what decides whether a disk may be lost, and who is a
//! majority.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::{Members, NodeId, ShardId};
use isochrone_node::Node;
use isochrone_placement::current;
use isochrone_shard::ShardMeta;

/// Of each node, what it had when it was seen last.
#[derive(Default)]
pub(crate) struct Replicas(BTreeMap<NodeId, BTreeMap<ShardId, ShardMeta>>);

impl Replicas {
    /// Looks at a node.
    pub(crate) fn see(&mut self, node: &Node) {
        let states = node.local.shards().list();
        let here = states.into_iter().map(|s| (s.shard, s));
        self.0.insert(node.id, here.collect());
    }

    /// A node's disk is gone.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Has this node been up?
    pub(crate) fn has_seen(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// Has this node any?
    pub(crate) fn has_some(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|all| !all.is_empty())
    }

    /// The members of every shard, as whoever had applied most has them.
    pub(crate) fn groups(&self) -> BTreeMap<ShardId, &Members> {
        let all = current(self.0.values().flatten().collect(), |(_, r)| {
            (&r.ranges, &r.founding_key, (r.epoch, r.applied))
        });
        all.into_iter().map(|(shard, replica)| (*shard, &replica.members)).collect()
    }

    /// Is no change of a shard's members under way, and do all of them, but for one, know of the last?
    pub(crate) fn is_settled(&self, shard: ShardId, members: &Members, but: Option<NodeId>) -> bool {
        let knows = |n: &NodeId| {
            let replica = self.0.get(n).and_then(|all| all.get(&shard));
            replica.is_some_and(|replica| replica.members == *members)
        };
        members.is_settled() && members.voters.iter().filter(|n| Some(**n) != but).all(knows)
    }

    /// Does nobody belong to a group any more whose disk is gone, and has everybody a replica who does?
    pub(crate) fn are_complete_without(&self, gone: NodeId) -> bool {
        let mut groups = self.groups().into_iter();
        groups.all(|(shard, members)| !members.contains(gone) && self.is_settled(shard, members, None))
    }

    /// Has this node a replica of every shard in which it votes?
    pub(crate) fn is_filled(&self, node: NodeId) -> bool {
        let has = |shard| self.0.get(&node).is_some_and(|all| all.contains_key(&shard));
        self.groups().into_iter().all(|(shard, members)| !members.voting().contains(&node) || has(shard))
    }

    /// Are these, with the replicas that they have, a majority of every shard that anybody has? In a joint
    /// group of both sides.
    pub(crate) fn have_a_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.groups().into_iter().all(|(shard, members)| {
            let has = |n: &NodeId| self.0.get(n).is_some_and(|all| all.contains_key(&shard));
            let holders: BTreeSet<NodeId> = nodes.iter().copied().filter(has).collect();
            is_majority(&holders, &members.voters)
                && (!members.is_joint() || is_majority(&holders, &members.outgoing))
        })
    }
}

/// Are these most of those?
fn is_majority(these: &BTreeSet<NodeId>, of: &[NodeId]) -> bool {
    of.iter().filter(|n| these.contains(n)).count() > of.len() / 2
}

#[cfg(test)]
mod tests {
    use isochrone_base::KeyRange;

    use super::*;

    /// The learner is about to take the place of node 3. Then nodes 1 and 3 are no majority any more.
    #[test]
    fn a_majority_may_have_a_voter_that_is_not_filled() {
        let nodes = [1, 2, 3].map(NodeId);
        let replica = ShardMeta {
            shard: ShardId(5),
            ranges: KeyRange::all().into(),
            founding_key: Vec::new(),
            is_grouped: false,
            epoch: 1,
            applied: 76,
            applied_term: 6,
            members: Members { learners: vec![NodeId(4)], ..nodes.to_vec().into() },
            truncate_to: 0,
            campaign: false,
            leader: None,
            boundaries: Default::default(),
            merge: None,
        };
        let seen = Replicas([1, 3].map(|n| (NodeId(n), [(replica.shard, replica.clone())].into())).into());
        assert!(seen.have_a_majority(&nodes.into()));
        assert_eq!([1, 2, 3, 4].map(|n| seen.is_filled(NodeId(n))), [true, false, true, true]);
    }
}
