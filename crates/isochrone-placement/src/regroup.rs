//! Which keys shall share a shard, so that most commits take one log entry (ADR 100).
//!
//! Six rules propose steps, and the first that names a shard has it:
//!
//! 1. Shards that are entangled with each other become one, if that one can do their work.
//! 2. Two shards that share tenants merge. If that would be too much, those tenants are split off first.
//! 3. Two shards that mostly commit together merge, if that overloads no node.
//! 4. A shard that is too large or too busy is split where few transactions use both sides.
//! 5. Shards that append to a table without a primary key merge with its end, if one can do their work. This
//!    rule runs after the first.
//! 6. Otherwise each of them gets a lane of that table ([`lanes`]).
//!
//! Invariants
//!   PL4  No rule undoes another's step while the load stays the same. Merges stop well short of the size and
//!        work at which shards are split, and a cheap cut leaves its sides neither entangled nor a tenant
//!        divided.
//!   PL5  No merge joins two zones, or keys of one index that a boundary parts.
//!   PL6  Under a steady load, keys that commit together come to share a shard, unless that overloads a node
//!        or breaks PL5.

mod lanes;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Key, KeyRange, NodeId, RangeSet, ShardId, bank};

use self::lanes::Appends;
use crate::affinity::{Affinity, Divided, Edge};
use crate::components::Components;
use crate::cuts::{self, Cut};
use crate::traffic::{SAMPLES_MIN, Sample, rate, tenants_in};
use crate::{Processor, Shard, Survey};

/// Ranges of one shard. Its descriptor travels whole.
const RANGES_MAX: usize = 1_024;
/// Work that cannot be aligned costs about so many times as much when it is spread.
const COST_OF_SPREADING: f64 = 3.0;
/// A shard with less than this part of a node's fair share is moved rather than split.
const SPLIT_SHARE_MIN: f64 = 0.6;
/// Partners that an explanation names.
const PARTNERS_SHOWN: usize = 5;

/// Why some keys leave their shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SplitReason {
    /// To join the other rows of their tenants.
    Alignment,
    /// The shard is nearly as large as it may be.
    Size,
    /// The shard, or its leader, has too much to do.
    Load,
    /// They belong to another zone.
    Zone,
}

impl SplitReason {
    /// The word in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            SplitReason::Alignment => "alignment",
            SplitReason::Size => "size",
            SplitReason::Load => "load",
            SplitReason::Zone => "zone",
        }
    }
}

/// Shards are named by their places in the survey.
pub(crate) enum Step {
    /// These gather on the nodes of the first, and merge.
    Merge(Vec<usize>),
    /// These keys are parted from the others.
    Split(usize, RangeSet, SplitReason),
}

/// Why shards stay apart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    System,
    Zones,
    Pinned,
    Boundary,
    Size,
    Load,
}

pub(crate) struct Regrouping<'a> {
    survey: &'a Survey,
    affinity: Affinity<'a>,
    /// Of all shards, in ascending order.
    boundaries: Vec<&'a Key>,
    /// Each node's part of the work, if all had the same.
    fair_share: f64,
    /// Any node could do this part of the work with half of its processor time.
    light_share: f64,
    is_taken: Vec<bool>,
    steps: Vec<Step>,
}

impl<'a> Regrouping<'a> {
    pub fn new(survey: &'a Survey) -> Regrouping<'a> {
        let mut boundaries = Vec::from_iter(survey.shards.iter().flat_map(|shard| &shard.boundaries));
        boundaries.sort_unstable();
        let nodes = || survey.nodes.values().filter(|node| node.is_available());
        let used: u64 = nodes().filter_map(|node| node.processor).map(|p| u64::from(p.used)).sum();
        let capacity = nodes().map(|node| node.processor.map_or(0, Processor::capacity)).min().unwrap_or(0);
        Regrouping {
            survey,
            affinity: Affinity::of(survey),
            boundaries,
            fair_share: 1.0 / nodes().count().max(1) as f64,
            light_share: capacity as f64 / 2.0 / used.max(1) as f64,
            is_taken: vec![false; survey.shards.len()],
            steps: Vec::new(),
        }
    }

    /// No two steps name the same shard.
    pub fn steps(&mut self) -> Vec<Step> {
        if self.survey.regroups() {
            let appends = Appends::all(self.survey, &self.affinity);
            self.relieve_meta_range();
            self.merge_components();
            self.gather_appends(&appends);
            self.align_tenants();
            self.merge_pairs();
            self.split_overloaded(&appends);
            self.add_lanes_to_splits(&appends);
            self.give_lanes(&appends);
        }
        std::mem::take(&mut self.steps)
    }

    fn shard(&self, at: usize) -> &'a Shard {
        &self.survey.shards[at]
    }

    fn add(&mut self, mut step: Step) {
        match &mut step {
            Step::Merge(shards) => {
                shards.iter().for_each(|at| self.is_taken[*at] = true);
                // The nodes that hold most of their bytes keep them. A move under way is not turned round.
                let mut held: BTreeMap<&[NodeId], u64> = BTreeMap::new();
                for shard in shards.iter().map(|at| self.shard(*at)) {
                    *held.entry(self.survey.destination(shard)).or_default() += shard.bytes.unwrap_or(0);
                }
                shards.sort_by_key(|at| {
                    Reverse((held[self.survey.destination(self.shard(*at))], self.shard(*at).bytes))
                });
            }
            Step::Split(at, ..) => self.is_taken[*at] = true,
        }
        self.steps.push(step);
    }

    /// PL5: does a boundary lie between some of these keys?
    pub fn is_parted(&self, keys: &RangeSet) -> bool {
        let parts = |boundary: &Key| match boundary.get(..INDEX_PREFIX_BYTES).map(KeyRange::prefix) {
            _ if keys.contains(boundary) && !keys.has_start(boundary) => true,
            Some(KeyRange { start, end }) => {
                keys.overlaps(&KeyRange::new(start, boundary.to_vec()))
                    && keys.overlaps(&KeyRange::new(boundary.to_vec(), end))
            }
            None => false,
        };
        let hull = keys.hull();
        let first = self.boundaries.partition_point(|boundary| **boundary <= hull.start);
        self.boundaries[first..].iter().copied().take_while(|boundary| hull.contains(boundary)).any(parts)
    }

    /// What keeps these shards from becoming one that has at most `share_max` of all work.
    fn obstacle(&self, shards: &[usize], share_max: f64) -> Option<Obstacle> {
        self.obstacle_with(shards, &RangeSet::default(), share_max)
    }

    /// The same, if some keys without rows join them.
    fn obstacle_with(&self, shards: &[usize], more: &RangeSet, share_max: f64) -> Option<Obstacle> {
        let (policy, all) = (&self.survey.policy, || shards.iter().map(|at| self.shard(*at)));
        let keys = RangeSet::from_iter(all().flat_map(|shard| &shard.at.ranges).chain(more).cloned());
        let bytes = all().filter_map(|shard| shard.bytes).fold(0, u64::saturating_add);
        let clients = || all().filter_map(|shard| shard.clients.as_ref());
        let has_two_zones = || policy.zone_boundary(&keys).is_some() || clients().min() != clients().max();
        let is_large = bytes > policy.group_bytes_max(keys.start()) / 4 * 3 || keys.len() > RANGES_MAX;
        if all().any(|shard| shard.at.is_system()) {
            Some(Obstacle::System)
        } else if has_two_zones() && !bank::has("merge-ignores-zones") {
            Some(Obstacle::Zones)
        } else if all().any(|shard| shard.pinned) {
            Some(Obstacle::Pinned)
        } else if self.is_parted(&keys) && !bank::has("merge-ignores-boundaries") {
            Some(Obstacle::Boundary)
        } else if is_large && !bank::has("merge-ignores-size") {
            Some(Obstacle::Size)
        } else {
            let is_busy = self.affinity.share(shards) > share_max.max(self.light_share);
            (is_busy && !bank::has("merge-ignores-load")).then_some(Obstacle::Load)
        }
    }

    /// The share that these shards have at most if nine in ten transactions of the others use the busiest one
    /// too. A merge then spares that one more in two-phase commits than it adds.
    fn share_of_busiest(&self, shards: &[usize]) -> f64 {
        let mut others = shards.to_vec();
        others.sort_by_cached_key(|at| self.affinity.work(&[*at]));
        let busiest = others.split_off(others.len() - 1);
        self.affinity.share(&busiest) + self.affinity.share(&others) / 10.0
    }

    /// Busy sequences and notifications leave the shard that renews all leases.
    fn relieve_meta_range(&mut self) {
        let keys = crate::homes::movable_keys();
        let uses = |sample: &&Sample| sample.keys.iter().any(|access| keys.contains(&access.key));
        let is_busy = rate(self.affinity.samples(&[0]).filter(uses)) >= self.survey.policy.regroup_load;
        if is_busy && !bank::has("sequences-stay-in-the-meta-range") {
            self.add(Step::Split(0, keys.intersection(&self.shard(0).at.ranges), SplitReason::Load));
        }
    }

    fn obstacle_of_component(&self, shards: &[usize]) -> Option<Obstacle> {
        self.obstacle(shards, self.share_of_busiest(shards).max(COST_OF_SPREADING * self.fair_share))
    }

    /// Rule 1.
    fn merge_components(&mut self) {
        let places = 0..self.survey.shards.len();
        let is_entangled = Vec::from_iter(places.clone().map(|at| self.affinity.is_entangled(at)));
        let (mut components, mut evidence) = (Components::new(places.len()), vec![0; places.len()]);
        for (&[a, b], edge) in self.affinity.edges.iter().filter(|([a, _], _)| !self.shard(*a).at.is_system())
        {
            let unaligned = if is_entangled[a] || is_entangled[b] { edge.unaligned.len() } else { 0 };
            if unaligned > 0 || edge.divided.len() >= SAMPLES_MIN {
                components.connect(a, b);
                evidence[a] += unaligned;
            }
        }
        let mut members: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        places.for_each(|at| members.entry(components.of(at)).or_default().push(at));
        members.retain(|_, shards| shards.iter().map(|at| evidence[*at]).sum::<usize>() >= SAMPLES_MIN);
        for shards in members.into_values() {
            if self.obstacle_of_component(&shards).is_none() && !bank::has("entangled-shards-stay-apart") {
                self.add(Step::Merge(shards));
            }
        }
    }

    /// The pairs with enough samples: first those that need no move, and then those with most.
    fn pairs(&self, samples: impl Fn(&Edge) -> usize) -> Vec<[usize; 2]> {
        let destination = |at: usize| self.survey.destination(self.shard(at));
        let edges = self.affinity.edges.iter().filter(|(_, edge)| samples(edge) >= SAMPLES_MIN);
        let mut ranked = Vec::from_iter(
            edges.map(|(&[a, b], edge)| (destination(a) != destination(b), Reverse(samples(edge)), [a, b])),
        );
        ranked.sort_unstable();
        ranked.into_iter().map(|(.., pair)| pair).collect()
    }

    /// Rule 2. Merges go first, so that a part which was split off does not wait for further splits.
    fn align_tenants(&mut self) {
        let pairs = self.pairs(|edge| edge.divided.len());
        for may_split in [false, true] {
            for &pair in &pairs {
                if pair.iter().any(|at| self.is_taken[*at]) || bank::has("tenants-stay-divided") {
                    continue;
                }
                match self.obstacle(&pair, self.fair_share) {
                    None => self.add(Step::Merge(pair.into())),
                    Some(obstacle @ (Obstacle::Boundary | Obstacle::Size | Obstacle::Load)) if may_split => {
                        if let Some(step) = self.part_common_tenants(pair, obstacle) {
                            self.add(step);
                            // Otherwise a part that waits for this split could go back to where it came from.
                            pair.into_iter().for_each(|at| self.is_taken[at] = true);
                        }
                    }
                    Some(_) => {}
                }
            }
        }
    }

    /// The keys, in all aligned indexes, of a run of tenants that both shards have.
    fn common_tenants(&self, pair: [usize; 2]) -> Option<RangeSet> {
        let (traffic, all) = (&self.survey.traffic, &self.affinity.edges[&pair].divided);
        let Divided { tenant, keys } = all.iter().min_by_key(|divided| divided.tenant)?;
        let held = |side: usize| {
            Some(tenants_in(keys[side].index(), self.shard(pair[side]).at.ranges.range_of(&keys[side].key)?))
        };
        // A split by size has mostly gone through a tenant.
        let whole = all.iter().map(|divided| KeyRange::prefix(divided.tenant));
        let runs = RangeSet::from_iter(whole.chain([held(0)?.intersect(&held(1)?)]));
        Some(traffic.keys_of(traffic.family_of(keys[0]), runs.range_of(tenant)?))
    }

    fn part_common_tenants(&self, pair: [usize; 2], obstacle: Obstacle) -> Option<Step> {
        let (common, ranges) = (self.common_tenants(pair)?, |at: usize| &self.shard(at).at.ranges);
        let (both, samples) =
            (ranges(pair[0]).union(ranges(pair[1])), Vec::from_iter(self.affinity.samples(&pair)));
        if self.is_parted(&both.intersection(&common)) {
            return None;
        }
        // Rule 1 would bring tenants back that often commit with the others (PL4).
        let is_dear = Cut::measure(&common, &both, &samples).is_some_and(|cut| !cut.is_cheap());
        if is_dear && self.obstacle_of_component(&pair).is_none() {
            return Some(Step::Merge(pair.into()));
        }
        let other_work = |at: usize| {
            let rest = ranges(at).without(&common);
            let samples = self
                .affinity
                .samples(&[at])
                .filter(|s| s.keys.iter().any(|access| rest.contains(&access.key)));
            let work: u64 = samples.map(Sample::work).sum();
            let is_in_the_way = work > 0 || (obstacle != Obstacle::Load && !rest.is_empty());
            (is_in_the_way && ranges(at).overlaps_set(&common)).then_some((work, at))
        };
        if let Some((_, at)) = pair.into_iter().filter_map(other_work).max() {
            return Some(Step::Split(at, ranges(at).intersection(&common), SplitReason::Alignment));
        }
        // They have the same tenants. One tenant stays whole, however busy it is.
        let cut = cuts::best(&self.survey.traffic, &both, &samples);
        let half = cut.filter(Cut::is_cheap).map(|cut| cut.keys.intersection(ranges(pair[0])));
        match half.filter(|half| !half.is_empty() && half != ranges(pair[0])) {
            Some(half) => Some(Step::Split(pair[0], half, SplitReason::Alignment)),
            None => (obstacle == Obstacle::Load).then(|| Step::Merge(pair.into())),
        }
    }

    /// Do the unaligned commits of two shards make a third of the work of one of them?
    fn are_entangled(&self, pair: [usize; 2]) -> bool {
        let common: u64 = self.affinity.edges[&pair].unaligned.iter().map(|sample| sample.work()).sum();
        pair.iter().any(|at| 3 * common >= self.affinity.work(&[*at]))
    }

    fn obstacle_of_pair(&self, pair: [usize; 2]) -> Option<Obstacle> {
        self.obstacle(&pair, self.share_of_busiest(&pair).max(self.fair_share))
    }

    /// Rule 3.
    fn merge_pairs(&mut self) {
        for pair in self.pairs(|edge| edge.unaligned.len()) {
            let are_free = pair.iter().all(|at| !self.is_taken[*at]) && !bank::has("pairs-stay-apart");
            if are_free && self.are_entangled(pair) && self.obstacle_of_pair(pair).is_none() {
                self.add(Step::Merge(pair.into()));
            }
        }
    }

    /// Has a shard's leader almost no processor time left, while another node has some?
    fn lacks_time(&self, shard: &Shard) -> bool {
        let Some(own) = shard.at.leader.and_then(|leader| self.survey.nodes[&leader].processor) else {
            return false;
        };
        let mut others =
            self.survey.nodes.values().filter(|node| node.is_available()).filter_map(|node| node.processor);
        let (spare, capacity) = (u64::from(own.spare), own.capacity());
        spare <= capacity / 6 && others.any(|other| u64::from(other.spare) > spare + capacity / 5)
    }

    /// Rule 4. Below the sizes and loads that count here, a leader splits its shard by itself unless it is
    /// grouped.
    fn split_overloaded(&mut self, appends: &[Appends]) {
        let Survey { policy, nodes, traffic, shards, .. } = self.survey;
        let localities = Vec::from_iter(
            nodes.values().filter(|node| node.is_available()).map(|node| node.locality.clone()),
        );
        for (at, shard) in shards.iter().enumerate() {
            let (ranges, share) = (&shard.at.ranges, self.affinity.share(&[at]));
            if self.is_taken[at] || shard.at.is_system() || shard.pinned || share == 0.0 {
                continue;
            }
            let is_large =
                shard.is_grouped && shard.bytes > Some(policy.group_bytes_max(ranges.start()) / 8 * 7);
            let may_spread =
                policy.split_load > 0 && policy.zone(ranges.start()).spreads_leaders(&localities);
            let lacks_time =
                may_spread && share > SPLIT_SHARE_MIN * self.fair_share && self.lacks_time(shard);
            // One thread applies its entries, however many cores are idle.
            let cores =
                shard.at.leader.and_then(|leader| nodes[&leader].processor).map_or(1, Processor::cores);
            let is_hot = may_spread && shard.is_grouped && shard.load > policy.split_load * cores.min(8);
            if !(is_large || lacks_time || is_hot) || bank::has("busy-shard-stays-whole") {
                continue;
            }
            if is_large && let Some(rows) = self.old_rows(at, appends) {
                self.add(Step::Split(at, rows, SplitReason::Size));
                continue;
            }
            let Some(cut) = cuts::best(traffic, ranges, &Vec::from_iter(self.affinity.samples(&[at]))) else {
                continue;
            };
            let is_worth_commits =
                lacks_time && share > 1.5 * self.light_share.max(COST_OF_SPREADING * self.fair_share);
            if cut.spreads() && (cut.lasts() || is_large || is_worth_commits) {
                self.add(Step::Split(
                    at,
                    cut.keys,
                    if is_large { SplitReason::Size } else { SplitReason::Load },
                ));
            }
        }
    }

    fn explain_pair(&self, pair: [usize; 2]) -> &'static str {
        let has_tenants = self.affinity.edges[&pair].divided.len() >= SAMPLES_MIN;
        let is_entangled = pair.iter().any(|at| self.affinity.is_entangled(*at));
        match self.obstacle_of_pair(pair) {
            Some(Obstacle::System) => "sequences and notifications never share a shard with tables",
            Some(Obstacle::Zones) => "their zones or the regions of their clients differ",
            Some(Obstacle::Pinned) => "a leader was placed by hand",
            Some(Obstacle::Boundary) => "SPLIT AT has parted them",
            _ if !self.survey.has_traffic() => "regroup_load is 0, or above the cluster's load",
            _ if !self.survey.regroups() => "regrouping waits for a node that is or was slow or unreachable",
            _ if !has_tenants && !is_entangled => "that is too rare for a merge",
            Some(Obstacle::Size) => "together they would be too large",
            _ if has_tenants => "they are being aligned on their leading key",
            Some(Obstacle::Load) => "together they would have too much work for one node",
            None => "they may be merged",
        }
    }
}

/// Sentences on a shard's transactions, and on the shards with which it commits most.
pub fn explain_traffic(survey: &Survey, shard: ShardId) -> Vec<String> {
    let Some(at) = survey.shards.iter().position(|s| s.at.shard == shard) else { return Vec::new() };
    let regrouping = Regrouping::new(survey);
    let edges = regrouping.affinity.edges.iter().filter(|(pair, _)| pair.contains(&at));
    let mut partners =
        Vec::from_iter(edges.map(|(pair, edge)| (Reverse(edge.divided.len() + edge.unaligned.len()), *pair)));
    partners.sort_unstable();
    let samples = regrouping.affinity.samples(&[at]).count();
    let partners = partners.into_iter().take(PARTNERS_SHOWN).map(|(Reverse(common), pair)| {
        let other = survey.shards[pair[0] + pair[1] - at].at.shard;
        format!(
            "{common} of {samples} sampled transactions commit with shard {other}: {}",
            regrouping.explain_pair(pair)
        )
    });
    regrouping
        .affinity
        .describe(at)
        .into_iter()
        .chain(partners)
        .chain(regrouping.explain_appends(at))
        .collect()
}
