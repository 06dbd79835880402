//! The placement controller, which runs at the leader of the meta range. It surveys the nodes, plans moves,
//! stores each shard's target replicas, and has the leaders move towards them.
//!
//! A round remembers nothing that matters, so the next leader of the meta range goes on from wherever this
//! one stops. A target is dropped when it is reached, when a node that it adds is gone or ruled out, or after
//! [`target_age_max`]. A membership change without a target is brought to its nearest end.
//!
//! Invariant PL11: a controller that has lost the meta range during a round drops its plan. A node that has
//! stood still finds the others unhealthy, and would take their leaderships.

use std::time::Duration;

use futures_util::future::{join, join_all, join5};
use isochrone_base::{Members, NodeId, bank};
use isochrone_kv::Error;
use isochrone_placement::{Descriptor, Halvings, Health, Intent, Memory, Plan, Survey, plan};

use super::traffic::{Gathered, PERIOD};
use crate::cluster::Cluster;
use crate::cluster::background::{SECOND, tried};
use crate::cluster::calls::Call;
use crate::cluster::leaders::META_SHARD;
use crate::history::Subject;

/// The pause after a round that had something to do.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// After any other, one more second for so many shards, unless nodes or settings change: surveys cost the same at any size.
const SHARDS_PER_SECOND: usize = 250;
/// The time that the move of an empty shard may take.
const TARGET_AGE_BASE: Duration = Duration::from_secs(3_600);
/// A copy may take so many times as long as at `snapshot_rate`: four share that rate, and rows are compressed.
const COPY_TIME_FACTOR: u64 = 16;
/// The size of a shard that its new leader has yet to measure.
const UNMEASURED_BYTES: u64 = 1 << 37;
/// A higher `snapshot_rate` may not be reached, above all between regions.
const RATE_RELIED_ON: u64 = 32 << 20;

/// A move that takes longer makes room for others, and is planned anew. That discards what it has copied.
fn target_age_max(bytes: Option<u64>, snapshot_rate: u64) -> Duration {
    let seconds = bytes.unwrap_or(UNMEASURED_BYTES) / snapshot_rate.clamp(1, RATE_RELIED_ON);
    TARGET_AGE_BASE.saturating_add(Duration::from_secs(seconds.saturating_mul(COPY_TIME_FACTOR)))
}

/// What is kept between rounds.
#[derive(Default)]
struct Kept {
    memory: Memory,
    traffic: Option<Gathered>,
    halvings: Halvings,
}

fn drop_ended_targets(survey: &mut Survey) {
    let is_complete = survey.is_complete();
    let Survey { targets, shards, nodes, now, policy, .. } = survey;
    targets.retain(|id, target| {
        let Some(shard) = shards.iter().find(|shard| shard.at.shard == *id) else { return !is_complete };
        let Descriptor { members, ranges, .. } = &shard.at;
        let age = Duration::from_micros(now.micros().saturating_sub(target.since.micros()));
        let may_join =
            |n: &NodeId| nodes[n].health <= Health::Draining && policy.admits(ranges, &nodes[n].locality);
        let is_there = |n: &NodeId| members.voters.contains(n) || may_join(n);
        *members != target.members()
            && target.voters.iter().all(is_there)
            && target.non_voters.iter().all(|n| members.learners.contains(n) || is_there(n))
            && age < target_age_max(shard.bytes, policy.snapshot_rate)
    });
}

/// Nodes whose decommissioning is done.
fn emptied(survey: &Survey) -> Vec<NodeId> {
    let leaving =
        survey.nodes.iter().filter(|(_, n)| n.intent == Some(Intent::Decommissioning) && n.replicas == 0);
    leaving
        .map(|(id, _)| *id)
        .filter(|id| survey.held_by(*id).next().is_none() && survey.is_complete())
        .collect()
}

impl Cluster {
    pub(in crate::cluster) async fn control(&self) {
        let (mut kept, mut seconds) = (Kept::default(), 1);
        loop {
            let world = || (self.fit_others(), self.placing.known());
            let before = world();
            self.env.timer.sleep(if seconds == 0 { BUSY_PAUSE } else { SECOND }).await;
            while seconds > 1 && world() == before {
                self.env.timer.sleep(SECOND).await;
                seconds -= 1;
            }
            if self.leads_meta_range() {
                seconds = tried("placement", self.control_once(&mut kept).await).unwrap_or(1);
            } else {
                (kept, seconds) = (Kept::default(), 1);
            }
        }
    }

    fn leads_meta_range(&self) -> bool {
        self.local.shards().get(META_SHARD).is_some_and(|shard| shard.leads())
    }

    /// Answers in how many seconds the next round is due.
    async fn control_once(&self, Kept { memory, traffic, halvings }: &mut Kept) -> Result<usize, Error> {
        if !self.places() {
            self.follow_common_target().await?;
        }
        let regroups = self.placing.known().is_some_and(|policy| policy.regroup_load > 0);
        traffic.take_if(|old| self.env.clock.monotonic_ns() >= old.at_ns + PERIOD.as_nanos() as u64);
        if regroups && traffic.is_none() {
            *traffic = Some(self.gather_traffic().await);
        }
        let mut survey = self.survey().await?;
        traffic.iter().for_each(|traffic| traffic.add_to(&mut survey));
        let read = survey.targets.clone();
        drop_ended_targets(&mut survey);
        memory.steady(&mut survey);
        let planned = crate::blocking(move || (plan(&survey), survey)).await;
        let (mut plan, mut survey) = planned.map_err(Error::Internal)?;
        if plan != Plan::default() || !read.is_empty() {
            // A node that has stood still may learn of its successor only when it reads the meta range.
            self.stored().await?;
        }
        if !self.leads_meta_range() && !bank::has("deposed-controller-acts") {
            return Ok(1); // PL11
        }
        let to_halve = halvings.revise(&survey, &mut plan);
        memory.note(&plan, survey.now);
        let Plan { moves, merges, splits, transfers } = plan;
        for (shard, target) in moves {
            tracing::info!(%shard, voters = ?target.voters, why = target.reason.words(), "a shard moves");
            metrics::counter!("isochrone_placement_moves_total").increment(1);
            survey.targets.insert(shard, target);
        }
        let emptied = emptied(&survey);
        if survey.targets != read || !emptied.is_empty() {
            self.edit(&|stored| {
                if stored.targets != read
                    || stored.settings.clone().or(&self.placing.defaults)
                        != survey.policy.settings.without_implied()
                {
                    return Err("target replicas or settings have changed meanwhile".into());
                }
                stored.targets.clone_from(&survey.targets);
                emptied.iter().for_each(|node| stored.settings.set_intent(*node, Some(Intent::Removed)));
                Ok(())
            })
            .await?;
            for (shard, target) in survey.targets.iter().filter(|(shard, new)| read.get(shard) != Some(new)) {
                let (to, why) = (target.members(), target.reason.words());
                let text = format!("Shard {shard} is moving to the nodes {to} (reason: {why}).");
                self.record_event(Subject::Shard, text);
            }
            for node in emptied {
                self.record_event(Subject::Node, format!("Node {node} was removed from the cluster."));
            }
        }
        let steps: Vec<_> = survey
            .shards
            .iter()
            .filter_map(|shard| {
                let nearest = survey.nearest_end(shard).filter(|_| self.places());
                let target = survey.targets.get(&shard.at.shard).map(|target| target.members());
                Some(self.step_towards(&shard.at, target.or(nearest)?))
            })
            .collect();
        let merges = merges.iter().map(|merge| self.begin_merge(merge));
        let splits = splits.into_iter().map(|(shard, keys, why)| async move {
            self.split_off(&shard, keys).await.map(|()| self.report_split(shard.shard, why.name()))
        });
        let transfers = transfers.into_iter().map(|(shard, from, to)| {
            tracing::info!(%shard, %from, %to, "a leadership moves");
            self.move_leader(shard, from, to)
        });
        let halved = join_all(to_halve.iter().map(|halving| self.halve(halving)));
        let (mut steps, halved, merges, splits, transfers) =
            join5(join_all(steps), halved, join_all(merges), join_all(splits), join_all(transfers)).await;
        for (halving, result) in to_halve.iter().zip(halved) {
            steps.push(result.inspect(|()| halvings.note_done(&halving.shard)));
        }
        let is_busy = steps.iter().any(Result::is_ok);
        let done = steps.len() + merges.len() + splits.len() + transfers.len();
        for result in steps.into_iter().chain(merges).chain(splits).chain(transfers) {
            tried("a step of placement", result);
        }
        let waits =
            !survey.is_complete() || survey.nodes.values().any(|n| n.intent == Some(Intent::Decommissioning));
        Ok(if done > 0 || waits {
            usize::from(!is_busy)
        } else {
            1 + survey.shards.len() / SHARDS_PER_SECOND
        })
    }

    pub(super) async fn step_towards(&self, shard: &Descriptor, target: Members) -> Result<(), Error> {
        let new = target.all().into_iter().filter(|n| !shard.members.voters.contains(n)).collect();
        // Who misses it makes the replica when the leader has spoken for a while.
        let call = Call::Expect(shard.clone());
        join(self.order_all::<()>(new, &call, SECOND), self.change_members(shard, target)).await.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_has_the_time_that_its_copy_takes() {
        let (bytes, rate) = (100 << 30, 32 << 20);
        let beside_three_others = Duration::from_secs(4 * bytes / rate);
        assert!(target_age_max(Some(bytes), rate) > beside_three_others);
        assert!(target_age_max(Some(bytes), 100 * rate) > beside_three_others);
        assert!(target_age_max(None, rate) > beside_three_others);
        assert_eq!(target_age_max(Some(1 << 20), rate), TARGET_AGE_BASE);
    }
}
