//! The check before a node is drained, decommissioned or replaced (`isochrone_placement::removal` decides).
//!
//! The nodes are asked anew for each check, so one that died a moment ago does not count. The questions are
//! those of cluster version 1 and need no quorum.
//!
//! A drain marks its node first and is approved only by a check that begins afterwards. So of two concurrent
//! drains at least one sees the other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use isochrone_api::{Removal, Response};
use isochrone_base::{NodeId, ShardId};
use isochrone_kv::Error;
use isochrone_net::Lane;
use isochrone_placement::removal::{Fault, Loss, report};
use isochrone_placement::{Intent, leave_no_gap};

use super::background::tried;
use super::calls::Call;
use super::leaders::ASK_WAIT_MAX;
use super::members::freshest;
use super::message::{Ask, Kind, Message, News, ReplicaStatus};
use super::{Cluster, SILENT_AFTER};

/// A voter lags if it needs longer than this to apply what was committed when the check began.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// Pause before lagging voters are asked again.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);

/// What the nodes answered in one round.
#[derive(Default)]
struct Probe {
    news: BTreeMap<NodeId, News>,
    applied: BTreeMap<(ShardId, NodeId), u64>,
    /// The most advanced replica of each shard.
    shards: BTreeMap<ShardId, ReplicaStatus>,
}

impl Probe {
    fn fault(&self, node: NodeId) -> Option<Fault> {
        match self.news.get(&node) {
            None => Some(Fault::Silent),
            Some(news) => (news.draining || news.out_of_service).then_some(Fault::Draining),
        }
    }

    /// `committed` keeps each shard's index from the first round, so that a busy follower can reach it.
    fn losses_by_stop(&self, node: NodeId, committed: &mut BTreeMap<ShardId, u64>) -> Vec<(ShardId, Loss)> {
        let losses = self.shards.iter().filter_map(|(id, shard)| {
            let needed = *committed.entry(*id).or_insert(shard.applied);
            let lags = |voter| self.applied.get(&(*id, voter)).is_none_or(|applied| *applied < needed);
            let fault = |voter| self.fault(voter).or(lags(voter).then_some(Fault::Lagging));
            Some((*id, Loss::by_stop(&shard.members, node, fault)?))
        });
        losses.collect()
    }

    /// Counts the shards that `node` leads and that another voter could lead.
    fn transferable(&self, node: NodeId) -> u32 {
        let is_fit = |voter: &NodeId| *voter != node && self.fault(*voter).is_none();
        let led = self.shards.values().filter(|shard| shard.leader == Some(node));
        led.filter(|shard| shard.members.voters.iter().any(is_fit)).count() as u32
    }
}

fn refusal(losses: &[(ShardId, Loss)]) -> Response {
    Response::Unsafe { losses: report(losses), temporary: losses.iter().all(|(_, loss)| loss.is_temporary()) }
}

impl Cluster {
    /// One step of a removal. The tool asks again until it is done.
    pub(super) async fn removal_step(&self, removal: Removal, force: bool) -> Response {
        let step = match removal {
            Removal::Drain(node) => {
                return self.drain_step(node, force).await.unwrap_or_else(|error| match error {
                    Error::NoSuch(message) => Response::Error { message },
                    error => Response::Error { message: error.to_string() },
                });
            }
            Removal::Decommission(node) => self.move_step(node, None, force).await,
            Removal::Replace { old, new } => self.move_step(old, Some(new), force).await,
        };
        step.unwrap_or_else(|error| match error {
            Error::NoSuch(message) | Error::Internal(message) => Response::Error { message },
            _ => Response::Replacing { shards_left: u32::MAX },
        })
    }

    async fn drain_step(&self, node: NodeId, force: bool) -> Result<Response, Error> {
        let is_local = node == self.identity.node;
        if self.local.is_alone() && is_local {
            return Err(Error::NoSuch("this is the only node with shards: nobody can take them over".into()));
        }
        let (before, losses) = self.check_stop(node).await?;
        if !force && !losses.is_empty() {
            return Ok(refusal(&losses));
        }
        if is_local {
            self.drain().await;
        } else {
            self.ask::<()>(node, &Ask::Drain, ASK_WAIT_MAX).await?;
        }
        let (after, losses) = self.check_stop(node).await?;
        if !force && !losses.is_empty() {
            if !before.news[&node].draining && (is_local || self.places()) {
                tried("undoing a drain", self.order::<()>(node, &Call::Undrain, SILENT_AFTER).await);
            }
            return Ok(refusal(&losses));
        }
        Ok(match if force { after.transferable(node) } else { after.news[&node].leaders } {
            0 => Response::Drained,
            leaders_left => Response::Draining { leaders_left },
        })
    }

    /// What is lost if `node` stops now. Fails unless that node answers.
    async fn check_stop(&self, node: NodeId) -> Result<(Probe, Vec<(ShardId, Loss)>), Error> {
        let (mut probe, mut committed) = (self.probe().await?, BTreeMap::new());
        let deadline_ns = self.env.clock.monotonic_ns() + CATCH_UP_MAX.as_nanos() as u64;
        while probe.news.contains_key(&node) {
            let losses = probe.losses_by_stop(node, &mut committed);
            let lags = losses.iter().any(|(_, loss)| loss.is_temporary());
            if !lags || self.env.clock.monotonic_ns() >= deadline_ns {
                return Ok((probe, losses));
            }
            self.env.timer.sleep(CATCH_UP_PAUSE).await;
            probe = self.probe().await?;
        }
        Err(Error::NoSuch(format!("node {node} cannot be reached; `isochrone node ls` shows who can")))
    }

    /// Decommissions `old`, or replaces it with `new`.
    async fn move_step(&self, old: NodeId, new: Option<NodeId>, force: bool) -> Result<Response, Error> {
        if !force && let Some(refusal) = self.check_move(old, new).await? {
            return Ok(refusal);
        }
        let left = match new {
            Some(new) => Some(self.replace(old, new).await?).filter(|left| *left > 0),
            None => self.decommission(old).await?,
        };
        Ok(left.map_or(Response::Replaced, |shards_left| Response::Replacing { shards_left }))
    }

    async fn check_move(&self, old: NodeId, new: Option<NodeId>) -> Result<Option<Response>, Error> {
        // Without a quorum there is no current policy, but the shards that lack one can still be named.
        let current = self.within(SILENT_AFTER, self.policy()).await;
        let policy = current.ok().or_else(|| self.placing.known());
        let intent = |node| policy.as_ref().and_then(|policy| policy.settings.intent(node));
        let has_begun = intent(old) == Some(new.map_or(Intent::Decommissioning, Intent::ReplacedBy));
        // `replace` refuses these with a more useful message.
        let is_invalid = new.is_some_and(|new| new == old || !self.live().contains(&new));
        if has_begun || is_invalid || intent(old) == Some(Intent::Removed) {
            return Ok(None);
        }
        let probe = self.probe().await?;
        let nodes = self.network.peers().into_iter().map(|peer| peer.node).chain([self.identity.node]);
        let candidates = Vec::from_iter(nodes.filter(|node| Some(*node) == new || intent(*node).is_none()));
        let losses = probe.shards.iter().filter_map(|(id, shard)| {
            let wanted = policy.as_ref().map(|policy| policy.zone(shard.ranges.start()).replicas);
            let shrinks = wanted.is_some_and(|wanted| wanted < shard.members.voters.len());
            let candidates = if shrinks { &[] } else { &candidates[..] };
            Some((*id, Loss::by_move(&shard.members, old, candidates, |node| probe.fault(node))?))
        });
        let mut losses = report(&Vec::from_iter(losses));
        if !probe.news.contains_key(&old)
            && !leave_no_gap(probe.shards.values().flat_map(|shard| &shard.ranges))
        {
            losses
                .push(format!("some shards have no replica that answers; node {old} may hold the last one"));
        }
        Ok((!losses.is_empty()).then_some(Response::Unsafe { losses, temporary: false }))
    }

    async fn probe(&self) -> Result<Probe, Error> {
        let payload = &Kind::News.wrap(&self.news().encode());
        let ask = |node| async move {
            let news = self.network.call(node, Lane::Main, payload.clone(), SILENT_AFTER);
            let replicas =
                self.ask::<Vec<ReplicaStatus>>(node, &Ask::Replicas { bytes: false }, SILENT_AFTER);
            let (news, replicas) = join(news, replicas).await;
            let news = News::decode(news.ok()?).ok()?;
            // This fails for a node whose clock is far ahead, which cannot take over either.
            let out_of_service = self.hear(news.clone(), None).is_err() || news.out_of_service;
            Some((News { out_of_service, ..news }, replicas.ok()?))
        };
        let others = join_all(self.others().map(ask)).await;
        let here = (self.news(), self.services()?.replicas_here(false).await?);
        let (mut probe, mut all) = (Probe::default(), Vec::new());
        for (news, replicas) in others.into_iter().flatten().chain([here]) {
            probe
                .applied
                .extend(replicas.iter().map(|replica| ((replica.shard, news.node), replica.applied)));
            probe.news.insert(news.node, news);
            all.extend(replicas);
        }
        Ok(Probe { shards: freshest(all), ..probe })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 to 3 answer, and have applied one shard's log up to these indexes.
    fn probe(applied: &[u64]) -> Probe {
        let (shard, nodes) = (ShardId(1), [1, 2, 3].map(NodeId));
        let news = |node| News {
            node,
            now: Default::default(),
            sql: String::new(),
            draining: false,
            leaders: 0,
            replicas: 1,
            uptime_s: 0,
            peers: Vec::new(),
            wall_us: 0,
            out_of_service: false,
            version: 1,
            ahead_us: 0,
        };
        let leader = ReplicaStatus {
            shard,
            ranges: isochrone_base::KeyRange::all().into(),
            founding_key: Vec::new(),
            epoch: 1,
            members: nodes.to_vec().into(),
            leader: Some(nodes[0]),
            term: 1,
            first_index: 1,
            last_index: applied[0],
            applied: applied[0],
            bytes: vec![0],
        };
        Probe {
            news: nodes.map(|node| (node, news(node))).into(),
            applied: nodes.iter().zip(applied).map(|(node, index)| ((shard, *node), *index)).collect(),
            shards: [(shard, leader)].into(),
        }
    }

    #[test]
    fn a_voter_counts_once_it_has_what_was_committed_when_the_check_began() {
        let mut committed = BTreeMap::new();
        let mut check = |applied| report(&probe(applied).losses_by_stop(NodeId(2), &mut committed)).concat();
        assert!(check(&[50, 50]).ends_with("node 3 has not caught up"));
        assert!(check(&[60, 60, 49]).ends_with("node 3 has not caught up"));
        assert_eq!(check(&[70, 70, 50]), "");
    }
}
