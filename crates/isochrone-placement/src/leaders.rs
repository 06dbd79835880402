//! Which replica leads: one that is not slow, then by the zone's preferences, then near the clients, then
//! where most nodes reach it directly, then so that nodes have the same to do.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use isochrone_base::{NodeId, ShardId};

use crate::{Shard, Survey};

/// So many requests a second weigh as much as leading an idle shard.
const LOAD_PER_SHARD: u64 = 500;
/// Leaderships that one plan takes from one node.
const TRANSFERS_PER_NODE: usize = 16;

fn weight(shard: &Shard) -> u64 {
    1 + shard.load / LOAD_PER_SHARD
}

/// Shard, from, to. Each one goes to a better place, or lowers the sum of the squares of the nodes' weights.
pub(crate) fn plan(survey: &Survey, is_busy: &[bool]) -> Vec<(ShardId, NodeId, NodeId)> {
    let mut weights: BTreeMap<NodeId, u64> = survey.nodes.keys().map(|n| (*n, 0)).collect();
    let mut free = Vec::new();
    for (shard, is_busy) in survey.shards.iter().zip(is_busy) {
        let Some(leader) = shard.at.leader else { continue };
        *weights.entry(leader).or_default() += weight(shard);
        free.extend((!is_busy && !shard.pinned).then_some((shard, leader)));
    }
    // The meta range moves last: it is where this runs.
    free.sort_by_key(|(shard, _)| {
        (shard.at.range.start.is_empty(), Reverse((weight(shard), shard.at.shard)))
    });
    let may_balance = !survey.nodes.values().any(|node| node.is_delayed);
    let mut given: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut transfers = Vec::new();
    for (shard, from) in free {
        let preferences = &survey.policy.zone(&shard.at.range.start).lease_preferences;
        let rank = |node: NodeId| {
            let node = &survey.nodes[&node];
            let preference = preferences.iter().position(|c| c.admit(&node.locality)).unwrap_or(usize::MAX);
            let is_far = shard.clients.is_some() && shard.clients.as_deref() != node.locality.widest();
            (!node.is_available(), node.is_slow, node.is_on_probation, preference, is_far, node.detours.len())
        };
        let voters = shard.at.members.voters.iter().copied().filter(|n| survey.nodes[n].is_available());
        let Some(to) = voters.min_by_key(|n| (rank(*n), weights[n])) else { continue };
        let given = given.entry(from).or_default();
        let balances = may_balance && weights[&to] + weight(shard) < weights[&from];
        if *given < TRANSFERS_PER_NODE && (rank(to) < rank(from) || (rank(to) == rank(from) && balances)) {
            *given += 1;
            weights.insert(from, weights[&from] - weight(shard));
            weights.insert(to, weights[&to] + weight(shard));
            transfers.push((shard.at.shard, from, to));
        }
    }
    transfers
}
