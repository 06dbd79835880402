//! Replicas without a vote: the learners that a zone keeps (ADR 119).
//!
//! They are placed when nothing is left to do for the voters. They meet the constraints that the voters leave
//! open, give each region a replica if the zone has global reads, and then spread over failure domains.
//!
//! Invariant PL20: a replica without a vote is added only on a node that its zone admits, and only to a shard
//! that lies in one zone.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::{Members, NodeId, bank};

use super::{Allocator, changed};
use crate::{Health, Reason, Shard, Survey, Zone};

/// What is wrong with the replicas of a shard, the worst first: constraints that are not met, regions without a
/// replica, and shared failure domains.
type Defects = [u64; 3];
/// How many replicas without a vote each node has.
type Counts = BTreeMap<NodeId, usize>;

impl Survey {
    /// Those of a shard's learners that stay when it gets these voters.
    pub(crate) fn non_voters_beside(&self, shard: &Shard, voters: &[NodeId]) -> Vec<NodeId> {
        let keeps = self.policy.zone(shard.at.ranges.start()).keeps_non_voters();
        shard.at.members.learners.iter().copied().filter(|node| keeps && !voters.contains(node)).collect()
    }

    /// The members that a shard has, or is moving to.
    pub(crate) fn final_members(&self, shard: &Shard) -> Members {
        match self.targets.get(&shard.at.shard) {
            Some(target) => target.members(),
            None => self.nearest_end(shard).unwrap_or_else(|| shard.at.members.clone()),
        }
    }

    /// The members that a shard is left with if its change is given up. `None`: no change is under way.
    pub fn nearest_end(&self, shard: &Shard) -> Option<Members> {
        let members = &shard.at.members;
        let learners = self.non_voters_beside(shard, &members.voters);
        (members.is_joint() || learners != members.learners)
            .then(|| Members { learners, ..members.voters.clone().into() })
    }
}

impl Allocator<'_> {
    /// The counts when all moves are done.
    fn non_voter_counts(&self) -> Counts {
        let mut counts = BTreeMap::from_iter(self.survey.nodes.keys().map(|node| (*node, 0)));
        for Shard { at, .. } in &self.survey.shards {
            let target = self.plan.moves.get(&at.shard).or(self.survey.targets.get(&at.shard));
            for node in target.map_or(&at.members.learners, |target| &target.non_voters) {
                *counts.entry(*node).or_default() += 1;
            }
        }
        counts
    }

    /// The nodes that may keep or get a replica of the shard without a vote (PL20).
    fn non_voter_candidates(&self, shard: &Shard) -> Vec<NodeId> {
        let (members, residency) = (&shard.at.members, self.zone(shard).residency());
        let is_in_one_zone = self.survey.policy.zone_boundary(&shard.at.ranges).is_none();
        let candidates = self.survey.nodes.iter().filter(|(id, node)| {
            let is_fit = match members.learners.contains(id) {
                true => node.intent.is_none() && !matches!(node.health, Health::Dead | Health::Full),
                false => node.is_available() && !members.contains(**id) && is_in_one_zone,
            };
            is_fit && (residency.admits(&node.locality) || bank::has("non-voter-ignores-constraints"))
        });
        candidates.map(|(id, _)| *id).collect()
    }

    fn non_voter_defects(&self, shard: &Shard, candidates: &[NodeId], non_voters: &[NodeId]) -> Defects {
        let (zone, locality) = (self.zone(shard), |node: &NodeId| &self.survey.nodes[node].locality);
        let all = Vec::from_iter(shard.at.members.voters.iter().chain(non_voters).map(locality));
        let mut regions = BTreeSet::from_iter(candidates.iter().filter_map(|node| locality(node).region()));
        regions.retain(|region| zone.global_reads && all.iter().all(|has| has.region() != Some(*region)));
        let shared = all.iter().enumerate().flat_map(|(at, a)| all[..at].iter().map(|b| a.shared(b)));
        [zone.constraints.missing(all.iter().copied()) as u64, regions.len() as u64, shared.sum()]
    }

    /// Better replicas without a vote than the shard has, if there are any.
    fn repair_of_non_voters(&self, shard: &Shard, counts: &Counts) -> Option<(Vec<NodeId>, Reason)> {
        let (now, zone) = (&shard.at.members.learners, self.zone(shard));
        let candidates = self.non_voter_candidates(shard);
        let defects = |non_voters: &[NodeId]| self.non_voter_defects(shard, &candidates, non_voters);
        let mut best = Vec::new();
        loop {
            let is_short = best.len() < zone.non_voters();
            let regions_left = defects(&best)[1];
            let next = candidates.iter().filter(|node| !best.contains(*node)).map(|node| {
                (defects(&changed(&best, None, Some(*node))), !now.contains(node), counts[node], *node)
            });
            match next.filter(|(after, ..)| is_short || after[1] < regions_left).min() {
                Some((.., node)) => best = changed(&best, None, Some(node)),
                None => break,
            }
        }
        let unfit = now.iter().find(|node| !candidates.contains(node)).map(|node| &self.survey.nodes[node]);
        let reason = match (unfit, defects(&best), defects(now)) {
            (Some(node), ..) if node.health == Health::Dead => Reason::Dead,
            (Some(node), ..) if node.intent.is_some() || node.health == Health::Full => Reason::Leaving,
            (Some(_), ..) => Reason::Constraints,
            _ if best.len() > now.len() => Reason::TooFew,
            _ if best.len() < now.len() => Reason::TooMany,
            (_, after, before) if after[..2] < before[..2] => Reason::Constraints,
            (_, after, before) if after < before => Reason::Domains,
            _ => return None,
        };
        Some((best, reason))
    }

    /// The same with one of them moved to a node that has at least two fewer, if that makes nothing worse.
    fn balance_of_non_voters(&self, shard: &Shard, counts: &Counts) -> Option<Vec<NodeId>> {
        let (members, candidates) = (&shard.at.members, self.non_voter_candidates(shard));
        let (now, defects) =
            (&members.learners, |all: &[NodeId]| self.non_voter_defects(shard, &candidates, all));
        let takers =
            candidates.iter().filter(|to| !now.contains(to) && !self.is_impaired(**to, &members.voters));
        let pairs = takers.flat_map(|to| now.iter().map(move |from| (*from, *to)));
        let moves = pairs.filter(|(from, to)| counts[from] >= counts[to] + 2);
        moves
            .map(|(from, to)| changed(now, Some(from), Some(to)))
            .find(|after| defects(after) <= defects(now))
    }

    pub(super) fn repair_non_voters(&mut self) {
        self.move_non_voters(|this, at, counts| this.repair_of_non_voters(&this.survey.shards[at], counts));
    }

    pub(super) fn balance_non_voters(&mut self) {
        self.move_non_voters(|this, at, counts| {
            let shard = this.is_free(at).then_some(&this.survey.shards[at])?;
            Some((this.balance_of_non_voters(shard, counts)?, Reason::Count))
        });
    }

    /// Plans the moves that `better` finds for the shards whose voters are in place.
    fn move_non_voters(&mut self, better: impl Fn(&Self, usize, &Counts) -> Option<(Vec<NodeId>, Reason)>) {
        let (survey, mut counts) = (self.survey, self.non_voter_counts());
        for (at, shard) in survey.shards.iter().enumerate() {
            if self.is_busy[at] || !self.zone(shard).keeps_non_voters() || self.repair_of(shard).is_some() {
                continue;
            }
            let Some((learners, reason)) = better(self, at, &counts) else { continue };
            let members = &shard.at.members;
            if self.plan_members(at, Members { learners: learners.clone(), ..members.clone() }, reason) {
                members.learners.iter().for_each(|node| *counts.entry(*node).or_default() -= 1);
                learners.iter().for_each(|node| *counts.entry(*node).or_default() += 1);
            }
        }
    }

    /// Explains what a shard's replicas without a vote wait for, if anything.
    pub(super) fn explain_non_voters(&self, shard: &Shard) -> Option<String> {
        let (zone, now) = (self.zone(shard), &shard.at.members.learners);
        if !zone.keeps_non_voters() {
            return None;
        }
        let counts = BTreeMap::from_iter(self.survey.nodes.keys().map(|node| (*node, 0)));
        if let Some((_, reason)) = self.repair_of_non_voters(shard, &counts) {
            return Some(format!("waiting to move a replica without a vote: {}", reason.words()));
        }
        if let Some(node) = now.iter().find(|node| self.survey.nodes[node].health == Health::Suspect) {
            return Some(format!("waiting for node {node}, which does not answer"));
        }
        (now.len() < zone.non_voters()).then(|| format!("no node to move to: {}", Reason::TooFew.words()))
    }
}

impl Zone {
    /// Do its shards keep learners?
    pub fn keeps_non_voters(&self) -> bool {
        self.global_reads || self.non_voters() > 0
    }

    /// How many of the replicas that the constraints ask for are missing if these vote, and the others are
    /// placed as well as they can be.
    pub(crate) fn missing_among_voters<'a>(
        &self,
        voters: impl ExactSizeIterator<Item = &'a crate::Locality> + Clone,
    ) -> usize {
        let left_to_others = if self.constraints.has_counts() { self.non_voters() } else { 0 };
        self.constraints.missing(voters.clone()).saturating_sub(left_to_others)
            + self.voter_constraints.missing(voters)
    }
}
