//! Which replica leads: one that is not slow, then by the zone's preferences, then near the clients, then
//! where most nodes reach it directly, then so that nodes have the same to do.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use isochrone_base::{NodeId, ShardId, bank};

use crate::memory::FAIR_HEAT;
use crate::{Health, Node, Shard, Survey};

/// So many requests a second weigh as much as leading an idle shard.
const LOAD_PER_SHARD: u64 = 500;
/// Leaderships that one plan takes from one node.
const TRANSFERS_PER_NODE: usize = 16;

/// What leading a shard is to a node. Sampled work weighs more where there is less processor time for it.
fn weight(survey: &Survey, shard: &Shard, node: NodeId) -> u64 {
    if shard.heat == 0 {
        return 1 + shard.load / LOAD_PER_SHARD;
    }
    let limit = |node: &Node| node.processor.map(|processor| u64::from(processor.limit.max(1)));
    let (own, highest) = (limit(&survey.nodes[&node]), survey.nodes.values().filter_map(limit).max());
    1 + own.zip(highest).map_or(shard.heat, |(own, highest)| shard.heat * highest / own)
}

/// Shard, from, to. Each one goes to a better place, or lowers the higher weight of the two nodes.
pub(crate) fn plan(survey: &Survey, is_busy: &[bool]) -> Vec<(ShardId, NodeId, NodeId)> {
    // Shards with heat are balanced among themselves, so that its noise moves none of the others (PL3).
    let mut by_heat: [BTreeMap<NodeId, u64>; 2] =
        [(); 2].map(|()| survey.nodes.keys().map(|n| (*n, 0)).collect());
    let mut free = Vec::new();
    for (shard, is_busy) in survey.shards.iter().zip(is_busy) {
        let Some(leader) = shard.at.leader else { continue };
        *by_heat[usize::from(shard.heat > 0)].entry(leader).or_default() += weight(survey, shard, leader);
        free.extend((!is_busy && !shard.pinned).then_some((shard, leader)));
    }
    // The meta range moves last: it is where this runs.
    free.sort_by_key(|(shard, leader)| {
        (shard.at.ranges.start().is_empty(), Reverse((weight(survey, shard, *leader), shard.at.shard)))
    });
    let may_balance = !survey.is_regrouping && !survey.nodes.values().any(|node| node.is_delayed);
    let has_silent = survey.nodes.values().any(|node| node.health == Health::Suspect);
    let mut given: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut transfers = Vec::new();
    for (shard, from) in free {
        let weights = &mut by_heat[usize::from(shard.heat > 0)];
        let preferences = &survey.policy.zone(shard.at.ranges.start()).lease_preferences;
        let rank = |node: NodeId| {
            let node = &survey.nodes[&node];
            let preference = preferences.iter().position(|c| c.admit(&node.locality)).unwrap_or(usize::MAX);
            let is_far = shard.clients.is_some() && shard.clients.as_deref() != node.locality.widest();
            (!node.is_available(), node.is_slow, node.is_on_probation, preference, is_far, node.detours.len())
        };
        let voters = shard.at.members.voters.iter().copied().filter(|n| survey.nodes[n].is_available());
        let with_it = |node: NodeId| weights[&node] + weight(survey, shard, node);
        let Some(to) = voters.min_by_key(|n| (rank(*n), with_it(*n))) else { continue };
        let given = given.entry(from).or_default();
        // Heat is sampled, so a small gain may be none (PL3).
        let margin = if shard.heat > 0 { FAIR_HEAT / 8 } else { 0 };
        // A new leader asks all regions for locks. A failure elsewhere must not pause pinned work (RGN1).
        let stays = has_silent
            && survey.policy.zone(shard.at.ranges.start()).is_pinned()
            && !bank::has("pinned-leaders-move-in-an-outage");
        let balances = may_balance && !stays && with_it(to) + margin < weights[&from];
        if *given < TRANSFERS_PER_NODE && (rank(to) < rank(from) || (rank(to) == rank(from) && balances)) {
            *given += 1;
            weights.insert(from, weights[&from] - weight(survey, shard, from));
            weights.insert(to, weights[&to] + weight(survey, shard, to));
            transfers.push((shard.at.shard, from, to));
        }
    }
    transfers
}
