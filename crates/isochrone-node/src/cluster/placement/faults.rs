//! Postpones the moves for balance that lead to a slow node or across a faulty link.
//!
//! Such a move could leave a shard without a quick majority, and its snapshot would load a slow disk or a
//! relay. Moves for other reasons, and those under way, go on.

use std::sync::Arc;

use isochrone_base::NodeId;
use isochrone_placement::{Plan, Reason, Survey, plan};

use crate::cluster::mesh::Report;

/// Is a node slow, or do messages between it and one of these voters take a detour? Probation does not count:
/// snapshots may slow a new node down again and again, and it would wait longer each time.
fn is_impaired(reports: &[Report], node: NodeId, voters: &[NodeId]) -> bool {
    reports.iter().any(|report| {
        let mut relayed = report.links.iter().filter(|link| link.via.is_some());
        match report.node == node {
            true => report.vitals.pace.is_slow() || relayed.any(|link| voters.contains(&link.to)),
            false => voters.contains(&report.node) && relayed.any(|link| link.to == node),
        }
    })
}

/// The allocator's plan without the postponed moves.
pub(super) fn plan_round_faults(survey: &Survey, reports: &[Report]) -> Plan {
    let mut planned = plan(survey);
    let count = planned.moves.len();
    for at in survey.shards.iter().map(|shard| &shard.at) {
        let Some(target) = planned.moves.get(&at.shard) else { continue };
        let voters = &at.members.voters;
        if matches!(target.reason, Reason::Count | Reason::Weight)
            && target.voters.iter().any(|node| !voters.contains(node) && is_impaired(reports, *node, voters))
        {
            planned.moves.remove(&at.shard);
        }
    }
    if planned.moves.len() == count {
        return planned;
    }
    // These come in pairs, and one half alone would upset the counts.
    planned.moves.retain(|_, target| target.reason != Reason::Weight);
    // The allocator leaves the leader of a moving shard alone, so plan the leaders again without new moves.
    let mut rest = survey.clone();
    rest.targets.extend(planned.moves.clone());
    Arc::make_mut(&mut rest.policy).moves_per_node = 0;
    Plan { moves: planned.moves, ..plan(&rest) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use isochrone_base::{KeyRange, Members, ShardId, Timestamp};
    use isochrone_placement::{Descriptor, Health, Policy, Settings, Shard};

    use super::*;
    use crate::cluster::mesh::{Link, Pace, Vitals};
    use crate::cluster::placement::survey::unknown;

    /// The first voter of each shard leads it.
    fn cluster(nodes: u32, shards: &[[u32; 3]]) -> Survey {
        let bound = |n: usize| if n == 0 || n == shards.len() { Vec::new() } else { vec![n as u8] };
        let shard = |n: usize| {
            Shard::from(Descriptor {
                shard: ShardId(n as u64 + 1),
                range: KeyRange::new(bound(n), bound(n + 1)),
                epoch: 1,
                members: Members::from(shards[n].map(NodeId).to_vec()),
                leader: Some(NodeId(shards[n][0])),
                term: 1,
            })
        };
        Survey {
            now: Timestamp::MIN,
            nodes: (1..=nodes).map(|id| (NodeId(id), unknown(Health::Live))).collect(),
            shards: (0..shards.len()).map(shard).collect(),
            targets: BTreeMap::new(),
            policy: Arc::new(Policy::new(Settings::default(), &BTreeMap::new())),
        }
    }

    fn paced(node: u32, pace: Pace) -> Report {
        Report { node: NodeId(node), vitals: Vitals { pace, ..Vitals::default() }, ..Report::default() }
    }

    fn cut(from: u32, to: u32) -> Report {
        let link = Link { to: NodeId(to), via: Some(NodeId(2)), ..Link::default() };
        Report { node: NodeId(from), links: vec![link], ..Report::default() }
    }

    #[test]
    fn only_quick_nodes_with_direct_links_get_replicas_for_balance() {
        let survey = cluster(5, &[[1, 2, 3]; 10]);
        let receivers = |report: Report| {
            let moves = plan_round_faults(&survey, &[report]).moves;
            let voters = moves.into_values().flat_map(|target| target.voters);
            BTreeSet::from_iter(voters.map(|node| node.0).filter(|node| *node > 3))
        };
        for fault in [paced(4, Pace::SlowDisk), paced(4, Pace::Delayed), cut(1, 4), cut(4, 1)] {
            assert_eq!(receivers(fault), BTreeSet::from([5]));
        }
        for harmless in [paced(4, Pace::Recovering), paced(1, Pace::SlowDisk), cut(4, 5)] {
            assert_eq!(receivers(harmless), BTreeSet::from([4, 5]));
        }
    }

    #[test]
    fn a_slow_node_still_replaces_a_dead_one() {
        let mut survey = cluster(4, &[[1, 2, 3]]);
        survey.nodes.insert(NodeId(3), unknown(Health::Dead));
        let moves = plan_round_faults(&survey, &[paced(4, Pace::SlowDisk)]).moves;
        assert_eq!(moves[&ShardId(1)].voters, [1, 2, 4].map(NodeId));
    }

    #[test]
    fn an_exchange_is_postponed_as_a_whole() {
        let mut survey = cluster(4, &[[1, 2, 3], [1, 2, 4], [1, 3, 4], [2, 3, 4]].repeat(2));
        survey.shards.iter_mut().step_by(4).for_each(|shard| shard.bytes = Some(1 << 30));
        assert_eq!(plan_round_faults(&survey, &[]).moves.len(), 2);
        assert!(plan_round_faults(&survey, &[paced(4, Pace::SlowDisk)]).moves.is_empty());
    }

    #[test]
    fn a_postponed_move_keeps_no_leader_at_a_cut() {
        let mut survey = cluster(4, &[[1, 2, 3]; 2]);
        survey.nodes.get_mut(&NodeId(1)).unwrap().detours = 1;
        let counts = |plan: Plan| (plan.moves.len(), plan.transfers.len());
        assert_eq!(counts(plan(&survey)), (1, 1));
        assert_eq!(counts(plan_round_faults(&survey, &[cut(1, 4)])), (0, 2));
    }
}
