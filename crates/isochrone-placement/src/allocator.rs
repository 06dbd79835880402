//! The allocator computes the next replica moves from a survey of the cluster and its policy (PL1, PL2).
//!
//! Moves under way count as done. While some shard has no leader, the counts are not known, and only repairs are planned.

mod non_voters;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use isochrone_base::{Members, NodeId, RangeSet, ShardId, bank, keyspace};

use crate::regroup::{Regrouping, SplitReason, Step};
use crate::{Descriptor, Health, Intent, Reason, Shard, Survey, TargetReplicas, Zone, homes};

/// Replica counts within this part of the mean are balanced.
const COUNT_TOLERANCE: f64 = 0.05;
/// The same for size and load together.
const WEIGHT_TOLERANCE: f64 = 0.1;
/// Shards of a light node that are tried in exchange for one of a heavy node.
const EXCHANGES_TRIED: usize = 4;
/// Merges begun by one plan.
const MERGES_MAX: usize = 8;

/// What to do next.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// The target replicas of the shards that start to move.
    pub moves: BTreeMap<ShardId, TargetReplicas>,
    /// Shards to merge.
    pub merges: Vec<Merge>,
    /// Shards to split, each with the keys of one side.
    pub splits: Vec<(Descriptor, RangeSet, SplitReason)>,
    /// Leaderships to move: shard, from, to.
    pub transfers: Vec<(ShardId, NodeId, NodeId)>,
}

/// Two shards on the same nodes that become one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Merge {
    /// The one that stays.
    pub left: Descriptor,
    /// The one that is frozen, and ends.
    pub right: Descriptor,
    /// The result is grouped. Otherwise they are cold neighbours with one range each.
    pub groups: bool,
}

/// What is wrong with a set of voters, the worst first; in the order of [`DEFECTS`].
type Defects = [u64; 4];
const DEFECTS: [Reason; 4] = [Reason::Dead, Reason::Leaving, Reason::Constraints, Reason::Domains];

/// What a node will hold when all moves are done.
#[derive(Default)]
struct Holdings {
    /// Places in the survey.
    shards: Vec<usize>,
    weight: u64,
    arriving: usize,
}

struct Allocator<'a> {
    survey: &'a Survey,
    nodes: BTreeMap<NodeId, Holdings>,
    /// By place in the survey: nothing more is planned for it.
    is_busy: Vec<bool>,
    /// The same for its replicas alone: balancing would part it from a shard that it is to be merged with.
    stays: Vec<bool>,
    plan: Plan,
}

/// By how much some shards have outweighed others throughout the last minute (PL3).
fn lasting_excess(survey: &Survey, heavy: &[&Shard], light: &[&Shard]) -> u64 {
    let excess = |weight: &dyn Fn(&Shard) -> u64| {
        let [heavy, light] = [heavy, light].map(|side| side.iter().map(|shard| weight(shard)).sum::<u64>());
        heavy.saturating_sub(light)
    };
    let past = survey.past_weights.iter().map(|then| excess(&|s| then.get(&s.at.shard).map_or(0, |w| *w)));
    past.fold(excess(&Shard::weight), u64::min)
}

/// By how much a sum of these weights may be wrong. Each may be so by a quarter, and errors partly cancel (PL3).
fn error<'a>(shards: impl Iterator<Item = &'a &'a Shard>) -> u64 {
    let squares: f64 = shards.map(|shard| (shard.weight() as f64 / 4.0).powi(2)).sum();
    if bank::has("noise-moves-replicas") { 0 } else { squares.sqrt() as u64 }
}

fn changed(voters: &[NodeId], out: Option<NodeId>, new: Option<NodeId>) -> Vec<NodeId> {
    let mut voters: Vec<NodeId> = voters.iter().copied().filter(|n| Some(*n) != out).chain(new).collect();
    voters.sort_unstable();
    voters
}

/// See the module.
pub fn plan(survey: &Survey) -> Plan {
    let mut allocator = Allocator::new(survey);
    let (may_move, is_complete) = (!survey.nodes.values().any(|n| n.volatile), survey.is_complete());
    if may_move {
        allocator.part_homes();
    }
    if may_move && allocator.repair() && is_complete {
        homes::merges(survey).into_iter().for_each(|shards| allocator.regroup(Step::Merge(shards)));
        let mut regrouping = Regrouping::new(survey);
        regrouping.steps().into_iter().for_each(|step| allocator.regroup(step));
        allocator.merge_cold(&regrouping);
        while !survey.is_regrouping && allocator.balance_counts() {}
        if !survey.is_regrouping {
            allocator.balance_non_voters();
        }
        // An exchange is two moves: while only one is done, the counts are off.
        if !survey.is_regrouping && survey.targets.is_empty() && allocator.plan.moves.is_empty() {
            while allocator.balance_weights() {}
        }
    }
    if is_complete {
        allocator.plan.transfers = crate::leaders::plan(survey, &allocator.is_busy);
    }
    allocator.plan
}

/// The voters for empty keys of a zone that must have their place at once: as many as it asks for, of the
/// available nodes that it admits. Those of `now` are preferred.
pub fn first_voters(survey: &Survey, zone: &Zone, now: &[NodeId]) -> Vec<NodeId> {
    let (allocator, mut voters) = (Allocator::new(survey), Vec::new());
    for _ in 0..zone.replicas {
        let admitted = allocator.available().filter(|n| zone.admits(&survey.nodes[n].locality));
        let cost = |new: &NodeId| {
            let defects = allocator.defects(zone, &changed(&voters, None, Some(*new)));
            (defects, survey.nodes[new].is_slow, !now.contains(new), allocator.count(*new))
        };
        voters = changed(&voters, None, admitted.filter(|n| !voters.contains(n)).min_by_key(cost));
    }
    voters
}

/// For each shard of the survey: why it is where it is, or where it goes.
pub fn explain(survey: &Survey) -> Vec<String> {
    let allocator = Allocator::new(survey);
    let list = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
    let explain = |shard: &Shard| {
        let (voters, zone) = (&shard.at.members.voters, allocator.zone(shard));
        if let Some(target) = survey.targets.get(&shard.at.shard) {
            let others = match &target.non_voters[..] {
                [] => String::new(),
                nodes => format!(", and {{{}}} without a vote", list(nodes)),
            };
            return format!("moving to {{{}}}{others}: {}", list(&target.voters), target.reason.words());
        }
        if let Some((to, reason)) = allocator.repair_of(shard) {
            return format!("waiting to move to {{{}}}: {}", list(&to), reason.words());
        }
        let defects = DEFECTS.into_iter().zip(allocator.defects(zone, voters));
        let mut defects =
            defects.filter(|(reason, n)| *n > 0 && *reason != Reason::Domains).map(|(reason, _)| reason);
        let silent = voters.iter().find(|n| survey.nodes[n].health == Health::Suspect);
        match (defects.next().or((voters.len() < zone.replicas).then_some(Reason::TooFew)), silent) {
            (Some(reason), _) => format!("no node to move to: {}", reason.words()),
            (None, Some(node)) => format!("waiting for node {node}, which does not answer"),
            (None, None) if shard.merging => "merging".into(),
            (None, None) => allocator.explain_non_voters(shard).unwrap_or_else(|| "in place".into()),
        }
    };
    survey.shards.iter().map(explain).collect()
}

impl<'a> Allocator<'a> {
    fn new(survey: &'a Survey) -> Allocator<'a> {
        let nodes = survey.nodes.keys().map(|n| (*n, Holdings::default())).collect();
        let is_busy = survey.shards.iter().map(|s| s.merging || survey.nearest_end(s).is_some()).collect();
        let mut allocator = Allocator {
            survey,
            nodes,
            is_busy,
            stays: vec![false; survey.shards.len()],
            plan: Plan::default(),
        };
        for (at, shard) in survey.shards.iter().enumerate() {
            shard.at.members.voters.iter().for_each(|node| allocator.give(at, *node));
            if let Some(target) = survey.targets.get(&shard.at.shard) {
                allocator.count_move(at, &target.members());
            }
        }
        allocator
    }

    fn holdings(&mut self, node: NodeId) -> &mut Holdings {
        self.nodes.entry(node).or_default()
    }

    fn give(&mut self, at: usize, node: NodeId) {
        self.holdings(node).shards.push(at);
        self.holdings(node).weight += self.survey.shards[at].weight();
    }

    fn count_move(&mut self, at: usize, to: &Members) {
        let shard = &self.survey.shards[at];
        for node in to.learners.iter().filter(|n| !shard.at.members.contains(**n)) {
            self.holdings(*node).arriving += 1;
        }
        let to = &to.voters;
        for node in shard.at.members.voters.iter().filter(|n| !to.contains(n)) {
            self.holdings(*node).shards.retain(|s| *s != at);
            self.holdings(*node).weight -= shard.weight();
        }
        for node in to.iter().filter(|n| !shard.at.members.voters.contains(n)) {
            self.give(at, *node);
            self.holdings(*node).arriving += 1;
        }
        self.is_busy[at] = true;
    }

    fn has_room(&self, node: NodeId) -> bool {
        self.nodes[&node].arriving < self.survey.policy.moves_per_node
    }

    /// Plans a move of the voters. Returns whether it did.
    fn plan_move(&mut self, at: usize, voters: Vec<NodeId>, reason: Reason) -> bool {
        let learners = self.survey.non_voters_beside(&self.survey.shards[at], &voters);
        self.plan_members(at, Members { learners, ..voters.into() }, reason)
    }

    /// Plans a move, if those that get a replica have room for one more. Returns whether it did.
    fn plan_members(&mut self, at: usize, to: Members, reason: Reason) -> bool {
        let (shard, Survey { policy, targets, nodes, now, .. }) = (&self.survey.shards[at].at, self.survey);
        let fits = targets.len() + self.plan.moves.len() < policy.moves_per_node * nodes.len()
            && to.all().iter().all(|n| shard.members.contains(*n) || self.has_room(*n))
            && to
                .all()
                .iter()
                .all(|n| shard.members.contains(*n) || self.survey.admits(&self.survey.shards[at], *n));
        if fits {
            self.count_move(at, &to);
            let Members { voters, learners: non_voters, .. } = to;
            self.plan.moves.insert(shard.shard, TargetReplicas { voters, non_voters, reason, since: *now });
        }
        fits
    }

    fn zone(&self, shard: &Shard) -> &'a Zone {
        self.survey.policy.zone(shard.at.ranges.start())
    }

    fn count(&self, node: NodeId) -> usize {
        self.nodes[&node].shards.len()
    }

    fn defects(&self, zone: &Zone, voters: &[NodeId]) -> Defects {
        let nodes: Vec<_> = voters.iter().map(|n| &self.survey.nodes[n]).collect();
        let dead = nodes
            .iter()
            .filter(|n| n.health == Health::Dead || (n.health == Health::Suspect && n.intent.is_some()));
        let leaving = nodes.iter().filter(|n| n.intent.is_some() || n.health == Health::Full);
        let abroad = nodes.iter().filter(|n| !zone.admits(&n.locality)).count();
        let missing = zone.missing_among_voters(nodes.iter().map(|n| &n.locality)) + abroad;
        let pairs = nodes
            .iter()
            .enumerate()
            .flat_map(|(i, a)| nodes[..i].iter().map(|b| a.locality.shared(&b.locality)));
        [dead.count() as u64, leaving.count() as u64, missing as u64, pairs.sum()]
    }

    /// Is a majority left when any of the widest domains is lost?
    fn survives_a_domain(&self, voters: &[NodeId]) -> bool {
        let domains = || voters.iter().filter_map(|n| self.survey.nodes[n].locality.widest());
        domains().all(|lost| 2 * domains().filter(|d| *d == lost).count() < voters.len())
    }

    /// The nodes that may be given something.
    fn available(&self) -> impl Iterator<Item = NodeId> + use<'a> {
        self.survey.nodes.iter().filter(|(_, n)| n.is_available()).map(|(id, _)| *id)
    }

    /// The best voters that are one change away, if they are better.
    fn repair_of(&self, shard: &Shard) -> Option<(Vec<NodeId>, Reason)> {
        let (now, zone, nodes) = (&shard.at.members.voters, self.zone(shard), &self.survey.nodes);
        let others = |voters: &[NodeId]| {
            Vec::from_iter(self.available().filter(|n| !voters.contains(n) && self.survey.admits(shard, *n)))
        };
        let defects = self.defects(zone, now);
        let mut voters = now.clone();
        if now.len() > zone.replicas {
            while voters.len() > zone.replicas {
                let cost = |out: &NodeId| {
                    let is_silent = nodes[out].health >= Health::Suspect;
                    (
                        !is_silent,
                        // A drained node may be stopped at any moment.
                        nodes[out].health != Health::Draining,
                        self.defects(zone, &changed(&voters, Some(*out), None)),
                        usize::MAX - self.count(*out),
                    )
                };
                voters = changed(&voters, voters.iter().copied().min_by_key(cost), None);
            }
            return Some((voters, Reason::TooMany));
        }
        // An even number survives no more than the odd one below it.
        let wanted = || (zone.replicas.min(now.len() + others(now).len()) - 1) | 1;
        if now.len() < zone.replicas && defects[0] == 0 && wanted() > now.len() {
            while voters.len() < wanted() {
                let cost = |new: &NodeId| {
                    (self.defects(zone, &changed(&voters, None, Some(*new))), self.count(*new))
                };
                voters = changed(&voters, None, others(&voters).into_iter().min_by_key(cost));
            }
            // More replicas are no gain if most of them then fail together.
            if self.survives_a_domain(&voters) || !self.survives_a_domain(now) {
                return Some((voters, Reason::TooFew));
            }
        }
        if defects == Defects::default() {
            return None;
        }
        // A node that was replaced is better than a dead one.
        let spare = nodes.iter().filter(|(id, n)| {
            defects[0] > 0
                && n.health == Health::Live
                && matches!(n.intent, Some(Intent::ReplacedBy(_)))
                && !now.contains(id)
                && self.survey.admits(shard, **id)
        });
        let candidates = others(now).into_iter().chain(spare.map(|(id, _)| *id));
        let swaps = candidates.flat_map(|new| now.iter().map(move |out| (*out, new))).map(|(out, new)| {
            let voters = changed(now, Some(out), Some(new));
            let is_successor = nodes[&out].intent == Some(Intent::ReplacedBy(new));
            (
                self.defects(zone, &voters),
                !is_successor,
                self.count(new),
                usize::MAX - self.count(out),
                voters,
            )
        });
        let Some((better, .., voters)) = swaps.min().filter(|best| best.0 < defects) else {
            return self.survey.voters_at_home(shard).map(|voters| (voters, Reason::Constraints));
        };
        Some((voters, DEFECTS[better.iter().zip(defects).position(|(a, b)| *a != b)?]))
    }

    /// PL12. A move would take the keys of other zones along, so only the repair of a dead replica comes
    /// first.
    fn part_homes(&mut self) {
        for (at, keys) in homes::splits(self.survey) {
            let shard = &self.survey.shards[at];
            if !self.is_busy[at] && !matches!(self.repair_of(shard), Some((_, Reason::Dead))) {
                self.plan.splits.push((shard.at.clone(), keys, SplitReason::Zone));
                self.is_busy[at] = true;
            }
        }
    }

    /// Returns whether there was room for every repair.
    fn repair(&mut self) -> bool {
        let free = self.survey.shards.iter().enumerate().filter(|(at, _)| !self.is_busy[*at]);
        let mut needed: Vec<_> =
            free.filter_map(|(at, shard)| Some((self.repair_of(shard)?.1, at))).collect();
        // The meta range first, then from the last key: new tables and ascending keys split there, and a split copies a defect.
        needed.sort_unstable_by_key(|(reason, at)| (*reason, *at != 0, Reverse(*at)));
        let mut all = true;
        for (_, at) in needed {
            // Again: the repairs before it have changed the counts.
            if let Some((voters, reason)) = self.repair_of(&self.survey.shards[at]) {
                all &= self.plan_move(at, voters, reason);
            }
        }
        self.repair_non_voters();
        all
    }

    /// Is nothing planned for it, and are all its replicas there?
    fn is_free(&self, at: usize) -> bool {
        let members = &self.survey.shards[at].at.members;
        let mut nodes = members.voters.iter().chain(&members.learners);
        !self.is_busy[at] && !self.stays[at] && nodes.all(|n| self.survey.nodes[n].health == Health::Live)
    }

    /// May it be split or merged now?
    fn is_ready(&self, at: usize) -> bool {
        self.is_free(at) && !self.survey.shards[at].has_old_size && !self.survey.shards[at].backs_off
    }

    fn plan_merge(&mut self, mut pair: [usize; 2], groups: bool) {
        // The first shard of users' tables keeps its id.
        if self.survey.shards[pair[1]].at.founding_key == keyspace::first_user_key() {
            pair.reverse();
        }
        let [left, right] = pair.map(|at| self.survey.shards[at].at.clone());
        self.plan.merges.extend((self.plan.merges.len() < MERGES_MAX).then_some(Merge {
            left,
            right,
            groups,
        }));
        pair.into_iter().for_each(|at| self.is_busy[at] = true);
    }

    fn regroup(&mut self, step: Step) {
        let shards = &self.survey.shards;
        match step {
            Step::Split(at, keys, reason) => {
                if self.is_ready(at) {
                    self.plan.splits.push((shards[at].at.clone(), keys, reason));
                    self.is_busy[at] = true;
                }
                self.stays[at] = true;
            }
            Step::Merge(all) => {
                let (home, mut there) = (self.survey.final_members(&shards[all[0]]), Vec::new());
                // A shard that is about to move is no place to gather others.
                let is_open = home.all().iter().all(|node| self.survey.nodes[node].is_available())
                    && !self.plan.moves.contains_key(&shards[all[0]].at.shard);
                for &at in &all {
                    let members = &shards[at].at.members;
                    if *members == home {
                        there.extend(self.is_ready(at).then_some(at));
                    } else if is_open && self.is_free(at) && members.voters.len() == home.voters.len() {
                        self.plan_members(at, home.clone(), Reason::Regroup);
                    }
                    self.stays[at] = true;
                }
                there.as_chunks().0.iter().for_each(|pair| self.plan_merge(*pair, true));
            }
        }
    }

    /// Merges each small and cold shard with the one that begins where it ends.
    fn merge_cold(&mut self, regrouping: &Regrouping) {
        let shards = &self.survey.shards;
        let cold = || shards.iter().enumerate().filter(|(_, shard)| shard.is_cold && !shard.at.is_system());
        let starts = BTreeMap::from_iter(
            cold().flat_map(|(at, shard)| shard.at.ranges.iter().map(move |range| (&range.start, at))),
        );
        for (at, left) in cold() {
            let Some(&next) = starts.get(&left.at.ranges.hull().end).filter(|_| self.is_free(at)) else {
                continue;
            };
            let right = &shards[next];
            let both = left.at.ranges.union(&right.at.ranges);
            let bytes = left.bytes.unwrap_or(0).saturating_add(right.bytes.unwrap_or(0));
            if bytes > self.zone(left).bytes_max / 4
                || self.survey.policy.zone_boundary(&both).is_some()
                || regrouping.is_parted(&both)
            {
                continue;
            }
            let members = &left.at.members;
            let is_ready = self.is_ready(at) && self.is_ready(next);
            if is_ready && *members == right.at.members {
                self.plan_merge([at, next], left.is_grouped || right.is_grouped);
            } else if is_ready && members.voters.len() == right.at.members.voters.len() {
                self.plan_members(next, members.clone(), Reason::Merge);
            }
            // Balancing would part them again, also while one that has just moved is measured.
            (self.is_busy[at], self.is_busy[next]) = (true, true);
        }
    }

    /// A new replica at such a node could leave the shard without a quick majority, and its snapshot would
    /// load a slow disk or a relay. Probation does not count: snapshots may slow a new node down again and
    /// again, and it would wait longer each time.
    fn is_impaired(&self, node: NodeId, voters: &[NodeId]) -> bool {
        let node = &self.survey.nodes[&node];
        node.is_slow || voters.iter().any(|voter| node.detours.contains(voter))
    }

    /// The shard's voters with one replica moved, if that makes nothing worse.
    fn moved(&self, at: usize, from: NodeId, to: NodeId) -> Option<Vec<NodeId>> {
        let shard = &self.survey.shards[at];
        let (now, zone) = (&shard.at.members.voters, self.zone(shard));
        // A second node would only be a second one that must not fail.
        let waits_for_third = now.len() == 1 && zone.replicas > 1;
        let is_unfit = self.is_impaired(to, now) || !self.survey.admits(shard, to);
        if shard.at.members.contains(to) || waits_for_third || !self.is_free(at) || is_unfit {
            return None;
        }
        let admits = |n: NodeId| {
            zone.lease_preferences.first().is_some_and(|c| c.admit(&self.survey.nodes[&n].locality))
        };
        let voters = changed(now, Some(from), Some(to));
        (admits(to) >= admits(from) && self.defects(zone, &voters) <= self.defects(zone, now))
            .then_some(voters)
    }

    /// Pairs of a fuller and an emptier node of which one is outside the tolerance, with their difference; the fullest first.
    fn uneven(&self, of: impl Fn(&Holdings) -> u64, tolerance: f64) -> Vec<(NodeId, NodeId, u64)> {
        let mut nodes: Vec<(u64, NodeId)> = self.available().map(|n| (of(&self.nodes[&n]), n)).collect();
        nodes.sort_unstable();
        let mean = nodes.iter().map(|n| n.0 as f64).sum::<f64>() / nodes.len() as f64;
        let mut pairs = Vec::new();
        for (more, from) in nodes.iter().rev() {
            for (less, to) in nodes.iter().filter(|(less, to)| less < more && self.has_room(*to)) {
                let is_outside = (*more as f64 - mean).max(mean - *less as f64) > mean * tolerance;
                if is_outside && (more - less) as f64 > mean * tolerance {
                    pairs.push((*from, *to, more - less));
                }
            }
        }
        pairs
    }

    /// Plans one move. Returns whether there was one.
    fn balance_counts(&mut self) -> bool {
        for (from, to, gap) in self.uneven(|h| h.shards.len() as u64, COUNT_TOLERANCE) {
            // From the last key: the meta range moves last.
            let mut shards = self.nodes[&from].shards.iter().rev();
            if gap >= 2
                && let Some((at, voters)) = shards.find_map(|at| Some((*at, self.moved(*at, from, to)?)))
            {
                return self.plan_move(at, voters, Reason::Count);
            }
        }
        false
    }

    /// The shards that a node holds and another does not.
    fn held_only_by(&self, node: NodeId, other: NodeId) -> Vec<&'a Shard> {
        let is_held_by_other = |shard: &&Shard| match self.plan.moves.get(&shard.at.shard) {
            Some(planned) => planned.voters.contains(&other),
            None => self.survey.destination(shard).contains(&other),
        };
        let held = self.nodes[&node].shards.iter().map(|at| &self.survey.shards[*at]);
        held.filter(|shard| !is_held_by_other(shard)).collect()
    }

    /// Plans that two nodes exchange a heavy replica for a light one. Returns whether there was such a pair.
    fn balance_weights(&mut self) -> bool {
        let shards = &self.survey.shards;
        let worth = self.survey.policy.zone(&[]).bytes_max / 8;
        for (from, to, gap) in self.uneven(|h| h.weight, WEIGHT_TOLERANCE) {
            if gap < 2 * worth || !self.has_room(from) {
                continue;
            }
            let (more, less) = (self.held_only_by(from, to), self.held_only_by(to, from));
            let (gap, margin) =
                (lasting_excess(self.survey, &more, &less), worth.max(error(more.iter().chain(&less))));
            if gap < 2 * margin {
                continue;
            }
            let movable = |from: NodeId, to| {
                let all = self.nodes[&from].shards.iter().filter(|at| !shards[**at].has_old_size);
                let mut all: Vec<_> = all
                    .filter_map(|at| Some((shards[*at].weight(), *at, self.moved(*at, from, to)?)))
                    .collect();
                all.sort_unstable();
                all
            };
            // A grouped shard is large, and is not copied for a small gain.
            let gain_min =
                |shard: &Shard| if shard.is_grouped { worth.max(shard.weight() / 2) } else { worth };
            let (heavy, light) = (movable(from, to), movable(to, from));
            let pairs = heavy.iter().flat_map(|h| {
                light.iter().take(EXCHANGES_TRIED).map(move |l| (h.0.saturating_sub(l.0), h, l))
            });
            let best = pairs
                .filter(|(by, heavy, light)| {
                    let (heavy, light) = (&shards[heavy.1], &shards[light.1]);
                    *by <= gap - margin && lasting_excess(self.survey, &[heavy], &[light]) >= gain_min(heavy)
                })
                .min_by_key(|(by, ..)| by.abs_diff(gap / 2));
            if let Some((_, heavy, light)) = best {
                return self.plan_move(heavy.1, heavy.2.clone(), Reason::Weight)
                    && self.plan_move(light.1, light.2.clone(), Reason::Weight);
            }
        }
        false
    }
}
