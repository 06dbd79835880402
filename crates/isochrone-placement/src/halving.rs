//! A large grouped shard is repaired in parts, so that a transfer that fails loses only one of them.
//!
//! When a repair gets its turn, the shard is halved instead. Both halves have the defect too, and get their
//! own turns. Regrouping joins them again if they commit together.
//!
//! Invariants
//!   PL8  A repair copies about `range_max_bytes` of a grouped shard at a time. No tenant is parted for that
//!        while the samples show a cheap and even cut between tenants.
//!   PL9  A repair waits for halvings for [`WAIT_MAX`] in all, and for the one that is under way then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isochrone_base::{KeyRange, RangeSet, ShardId, Timestamp, bank};

use crate::traffic::{Access, Sample, Traffic};
use crate::{Descriptor, Plan, Policy, Reason, Shard, Survey, TargetReplicas};

/// See PL9. Prepared transactions can refuse a split for any time.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// A halving is forgotten after so long. Its halves have been measured by then.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// A split that a repair waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Halving {
    /// The shard.
    pub shard: Descriptor,
    /// The proposed half, or all its keys. The leader splits only a shard that is [too large](Halving::is_needed)
    /// by its estimate or by measurement. It does so in the middle unless these keys have a quarter to three
    /// quarters of its bytes.
    pub keys: RangeSet,
}

impl Halving {
    /// Is a shard with these keys and bytes worth a split? Halves are never quite even.
    pub fn is_needed(policy: &Policy, keys: &RangeSet, bytes: u64) -> bool {
        bytes / 3 * 2 > policy.zone(keys.start()).bytes_max
    }
}

/// A halving that was asked for.
struct Attempt {
    shard: Descriptor,
    bytes: u64,
    /// For this halving, and for those that have made the shard.
    waited: Duration,
    asked: Timestamp,
    /// The time since it was asked for has yet to be added to `waited`.
    is_new: bool,
    is_done: bool,
}

impl Attempt {
    fn is_of(&self, shard: &Descriptor) -> bool {
        (self.shard.shard, self.shard.epoch) == (shard.shard, shard.epoch)
    }
}

/// The controller's recent halvings, the oldest first. Losing them costs a repair another wait.
#[derive(Default)]
pub struct Halvings(Vec<Attempt>);

impl Halvings {
    /// Takes the repairs of large grouped shards out of a plan, and gives the halvings that replace them.
    pub fn revise(&mut self, survey: &Survey, plan: &mut Plan) -> Vec<Halving> {
        let age = |of: Timestamp| Duration::from_micros(survey.now.micros().saturating_sub(of.micros()));
        for attempt in self.0.iter_mut().filter(|attempt| attempt.is_new) {
            (attempt.waited, attempt.is_new) = (attempt.waited + age(attempt.asked), false);
        }
        self.0.retain(|attempt| age(attempt.asked) < KEPT_FOR);
        let repaired = survey.shards.iter().filter(|shard| is_copied_for_repair(shard, &plan.moves));
        let grouped = repaired.filter(|shard| shard.is_grouped && !shard.at.is_system());
        let halvings = Vec::from_iter(grouped.filter_map(|shard| self.halve(survey, shard)));
        halvings.iter().for_each(|halving| _ = plan.moves.remove(&halving.shard.shard));
        halvings
    }

    /// The shard's leader has carried a halving out. If the shard is still whole, it is copied as it is.
    pub fn note_done(&mut self, shard: &Descriptor) {
        self.0.iter_mut().filter(|attempt| attempt.is_of(shard)).for_each(|attempt| attempt.is_done = true);
    }

    fn halve(&mut self, survey: &Survey, shard: &Shard) -> Option<Halving> {
        let Descriptor { ranges, .. } = &shard.at;
        let last = self.0.iter().rfind(|attempt| attempt.shard.ranges.contains_set(ranges));
        let bytes = match last.filter(|_| shard.has_old_size) {
            Some(last) if last.shard.ranges == *ranges => last.bytes,
            Some(whole) => whole.bytes / 2,
            None => shard.bytes.unwrap_or(0),
        };
        let is_large = bytes > survey.policy.zone(ranges.start()).bytes_max;
        let waited = last.map_or(Duration::ZERO, |last| last.waited);
        // An estimate may be far too low, so only the leader can say that a shard is small.
        if (!is_large && !shard.has_old_size)
            || last.is_some_and(|last| last.is_done && last.is_of(&shard.at))
            || (waited >= WAIT_MAX && !bank::has("repair-waits-for-its-split"))
            || bank::has("repair-copies-a-whole-group")
        {
            return None;
        }
        let attempt = Attempt {
            shard: shard.at.clone(),
            bytes,
            waited,
            asked: survey.now,
            is_new: true,
            is_done: false,
        };
        self.0.retain(|earlier| !earlier.is_of(&shard.at));
        self.0.push(attempt);
        let may_choose = is_large && !bank::has("repair-parts-tenants");
        let keys = may_choose.then(|| half_of_the_tenants(&survey.traffic, ranges)).flatten();
        Some(Halving { shard: shard.at.clone(), keys: keys.unwrap_or_else(|| ranges.clone()) })
    }
}

fn is_copied_for_repair(shard: &Shard, moves: &BTreeMap<ShardId, TargetReplicas>) -> bool {
    moves.get(&shard.at.shard).is_some_and(|target| {
        target.reason <= Reason::Domains
            && target.members().all().iter().any(|node| !shard.at.members.contains(*node))
    })
}

/// The keys of the upper half of a shard's sampled tenants, unless over a quarter of its commits would cross
/// that cut. Each tenant counts once, because size matters here and load does not.
fn half_of_the_tenants(traffic: &Traffic, shard: &RangeSet) -> Option<RangeSet> {
    let mut by_family: BTreeMap<usize, BTreeSet<&[u8]>> = BTreeMap::new();
    for sample in &traffic.samples {
        for access in sample.keys.iter().filter(|access| shard.contains(&access.key)) {
            by_family.entry(traffic.family_of(access)).or_default().insert(sample.tenant_of(access));
        }
    }
    let (family, tenants) = by_family.into_iter().max_by_key(|(_, tenants)| tenants.len())?;
    let middle = tenants.iter().nth(tenants.len() / 2).filter(|_| tenants.len() > 1)?;
    let upper = traffic.keys_of(family, &KeyRange::from_key(middle.to_vec())).intersection(shard);
    let lower = shard.without(&upper);
    let commits_in = |sample: &Sample, keys: &RangeSet| {
        sample.keys.iter().any(|Access { key, is_committed, .. }| *is_committed && keys.contains(key))
    };
    let commits = || traffic.samples.iter().filter(|sample| commits_in(sample, shard));
    let crossing =
        commits().filter(|sample| commits_in(sample, &upper) && commits_in(sample, &lower)).count();
    (!upper.is_empty() && !lower.is_empty() && 4 * crossing <= commits().count()).then_some(upper)
}

#[cfg(test)]
mod tests;
