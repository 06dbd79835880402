//! What the controller keeps from one survey to the next, so that noise moves nothing (PL3).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{NodeId, ShardId, Timestamp, bank};

use crate::affinity::Affinity;
use crate::{Node, Plan, Reason, Shard, Survey};

/// Requests a second below which it does not matter where they come from.
const CLIENTS_LOAD_MIN: u64 = 20;
/// The heat of a shard that has one node's fair share of all work.
pub(crate) const FAIR_HEAT: u64 = 32;
/// A regrouping is over when no step has been planned for so long. Balancing waits for that, within a bound.
const REGROUPING_PAUSE: Duration = Duration::from_secs(8);
const BALANCING_WAIT_MAX: Duration = Duration::from_secs(120);
/// The pause before a failed merge is tried again begins at two seconds, and doubles so often.
const BACKOFF_STEPS_MAX: u32 = 8;
/// Weights are noted so often, and balancing looks back for at least so long.
const WEIGHING_PERIOD: Duration = Duration::from_secs(15);
const WEIGHTS_LAST: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Remembered {
    bytes: u64,
    load: u64,
    heat: u64,
    /// The last survey at which it was not cold.
    warm: Timestamp,
    clients: Option<String>,
    leader: Option<NodeId>,
    /// When that leader was seen first: it has counted no load yet.
    led_since: Timestamp,
    /// The merges that were to end it, and when the last one began.
    merges: (u32, Timestamp),
}

/// See the module. Losing it costs a few moves.
#[derive(Default)]
pub struct Memory {
    shards: BTreeMap<ShardId, Remembered>,
    /// When the first and the last step of the present regrouping were planned.
    regrouping: Option<(Timestamp, Timestamp)>,
    /// The weights of all shards at earlier surveys, the oldest first.
    weighings: VecDeque<(Timestamp, Arc<BTreeMap<ShardId, u64>>)>,
}

impl Memory {
    /// A plan is being carried out.
    pub fn note(&mut self, plan: &Plan, now: Timestamp) {
        let merges = || plan.merges.iter().filter(|merge| merge.groups);
        for merge in merges() {
            self.shards
                .entry(merge.right.shard)
                .and_modify(|kept| kept.merges = ((kept.merges.0 + 1).min(BACKOFF_STEPS_MAX), now));
        }
        let moves = plan.moves.values().any(|target| target.reason == Reason::Regroup);
        if moves || merges().next().is_some() || !plan.splits.is_empty() {
            self.regrouping = Some((self.regrouping.map_or(now, |(first, _)| first), now));
        }
    }

    /// Replaces sizes and loads by those that count, and says which shards are cold and where their clients
    /// are.
    pub fn steady(&mut self, survey: &mut Survey) {
        const COUNTED_AFTER: Duration = Duration::from_secs(12);
        let steady = |old: u64, new: u64| if old.abs_diff(new) > old / 4 { new } else { old };
        let now = survey.now;
        let mut before =
            if survey.is_complete() { std::mem::take(&mut self.shards) } else { BTreeMap::new() };
        self.regrouping.take_if(|(_, last)| age(*last, now) > REGROUPING_PAUSE);
        survey.is_regrouping = self.regrouping.is_some_and(|(first, _)| age(first, now) < BALANCING_WAIT_MAX);
        let heats = heats(survey);
        for (shard, (heat, noise)) in survey.shards.iter_mut().zip(heats) {
            let new = || Remembered { warm: now, leader: shard.at.leader, ..Remembered::default() };
            let kept = self
                .shards
                .entry(shard.at.shard)
                .or_insert_with(|| before.remove(&shard.at.shard).unwrap_or_else(new));
            if kept.leader != shard.at.leader {
                (kept.leader, kept.led_since) = (shard.at.leader, now);
            }
            if age(kept.led_since, now) >= COUNTED_AFTER {
                kept.load = steady(kept.load, shard.load);
                kept.clients = clients(shard, &survey.nodes, kept.clients.as_deref());
            }
            kept.bytes = steady(kept.bytes, shard.bytes.unwrap_or(kept.bytes));
            if heat == 0 || kept.heat.abs_diff(heat) > noise.max(FAIR_HEAT / 8) {
                kept.heat = steady(kept.heat, heat);
            }
            shard.heat = kept.heat;
            shard.backs_off = age(kept.merges.1, now) < Duration::from_secs(1 << kept.merges.0);
            let is_warm = heat > 0
                || (survey.policy.split_load > 0 && kept.load.max(shard.load) > survey.policy.split_load / 8);
            if is_warm {
                kept.warm = now;
            }
            shard.is_cold = !is_warm && age(kept.warm, now) >= survey.policy.merge_after;
            shard.has_old_size = shard.bytes.is_none();
            (shard.bytes, shard.load, shard.clients) = (Some(kept.bytes), kept.load, kept.clients.clone());
        }
        self.weigh(survey);
    }

    /// Gives the survey the past weights, and notes the present ones.
    fn weigh(&mut self, survey: &mut Survey) {
        let now = survey.now;
        if self.weighings.is_empty() && !bank::has("new-controller-balances-at-once") {
            // A new controller has seen no weight last.
            self.weighings.push_back(Default::default());
        }
        while self.weighings.get(1).is_some_and(|(at, _)| age(*at, now) >= WEIGHTS_LAST) {
            self.weighings.pop_front();
        }
        if !bank::has("brief-loads-move-replicas") {
            survey.past_weights = self.weighings.iter().map(|(_, weights)| weights.clone()).collect();
        }
        if survey.is_complete()
            && self.weighings.back().is_none_or(|(at, _)| age(*at, now) >= WEIGHING_PERIOD)
        {
            let weights = survey.shards.iter().map(|shard| (shard.at.shard, shard.weight()));
            self.weighings.push_back((now, Arc::new(weights.collect())));
        }
    }
}

fn age(of: Timestamp, now: Timestamp) -> Duration {
    Duration::from_micros(now.micros().saturating_sub(of.micros()))
}

/// The domain that sends two thirds of the requests, or did and still sends half.
fn clients(shard: &Shard, nodes: &BTreeMap<NodeId, Node>, before: Option<&str>) -> Option<String> {
    let local = shard.load.saturating_sub(shard.remote.iter().map(|r| r.1).sum());
    let mut domains: BTreeMap<&str, u64> = BTreeMap::new();
    for (node, load) in shard.remote.iter().copied().chain(shard.at.leader.map(|n| (n, local))) {
        *domains.entry(nodes.get(&node)?.locality.widest()?).or_default() += load;
    }
    let (domain, load) = domains.into_iter().max_by_key(|(_, load)| *load)?;
    let needed = match before == Some(domain) {
        true => shard.load.max(CLIENTS_LOAD_MIN) / 2,
        false => (shard.load * 2 / 3).max(CLIENTS_LOAD_MIN),
    };
    (load >= needed).then(|| domain.to_string())
}

/// The heat of each shard, and by how much chance alone may move it: three standard deviations.
fn heats(survey: &Survey) -> Vec<(u64, u64)> {
    let affinity =
        (survey.has_traffic() && survey.shards.iter().any(|s| s.is_grouped)).then(|| Affinity::of(survey));
    let all = (FAIR_HEAT * survey.nodes.values().filter(|node| node.is_available()).count() as u64) as f64;
    let heat = |at: usize| {
        let affinity = affinity.as_ref().filter(|_| survey.shards[at].is_grouped)?;
        let heat = (all * affinity.share(&[at])) as u64;
        Some((heat, 3 * heat / affinity.samples(&[at]).count().max(16).isqrt() as u64))
    };
    (0..survey.shards.len()).map(|at| heat(at).unwrap_or_default()).collect()
}
