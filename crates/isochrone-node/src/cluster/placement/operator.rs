//! Placement requests from SQL and `isochrone node`. They store the desired state, and the controller reaches
//! it even if the caller stops waiting.

use isochrone_base::{KeyRange, NodeId, ShardId, version};
use isochrone_kv::placement::{Compared, Placed, Placement};
use isochrone_kv::{Error, ScanOptions};
use isochrone_net::BoxFuture;
use isochrone_placement::{
    Health, Intent, Reason, Residency, Settings, Status, Survey, Target, TargetReplicas, Unavailable,
    ZONE_SETTINGS, explain, explain_traffic,
};
use isochrone_shard::Admin;
use isochrone_shard::api::ShardClient;

use crate::cluster::Cluster;
use crate::history::Subject;

/// Attempts to reach the leader of a shard.
const ATTEMPTS_MAX: u32 = 20;

fn no_such(node: NodeId) -> String {
    format!("there is no node {node}; `isochrone node ls` shows who is there")
}

/// Are enough nodes left for every zone, as far as it has its replicas now?
fn check_enough(survey: &Survey, settings: &Settings, leaves: NodeId) -> Result<(), String> {
    for shard in survey.held_by(leaves).filter(|shard| survey.admits(shard, leaves)) {
        let zone = survey.policy.zone(shard.at.ranges.start());
        let left =
            || survey.nodes_of(zone).into_iter().filter(|node| settings.intent(*node).is_none()).count();
        if zone.is_strict() && left() < shard.at.members.voters.len().min(zone.replicas) {
            return Err(format!(
                "shard {} of node {leaves} is pinned to {}, where {} nodes would be left: start another \
                 node there with --join, or lower num_replicas in its zone",
                shard.at.shard,
                zone.residency(),
                left()
            ));
        }
    }
    let needed = survey
        .held_by(leaves)
        .map(|s| s.at.members.voters.len().min(survey.policy.zone(s.at.ranges.start()).replicas));
    let left = survey
        .nodes
        .iter()
        .filter(|(id, n)| n.health != Health::Dead && settings.intent(**id).is_none())
        .count();
    match needed.max() {
        Some(needed) if needed > left => Err(format!(
            "shards of node {leaves} have {needed} replicas, and {left} nodes would be left: start another node with --join, or lower \
             the number with SET CLUSTER SETTING num_replicas"
        )),
        _ => Ok(()),
    }
}

/// Shards that still are on a node.
fn left_on(survey: &Survey, node: NodeId) -> Result<u32, Error> {
    match survey.held_by(node).count() {
        0 if !survey.is_complete() => Err(Error::Unavailable("some shards have no leader".into())),
        left => Ok(left as u32),
    }
}

impl Cluster {
    /// Moves a node's replicas away, then fences it. Answers how many are left; `None`: it is removed. To be asked again and again.
    ///
    /// # Errors
    /// `NoSuch`: there is no such node, or too few would be left.
    pub fn decommission(&self, node: NodeId) -> BoxFuture<'_, Result<Option<u32>, Error>> {
        Box::pin(async move {
            if self.is_fenced(node) {
                return Ok(None);
            }
            // Of a lost node that this one has never met, only the record is left.
            let (_, records) = self.liveness.stored().await?;
            let is_recorded = records.iter().any(|r| r.node == node);
            let survey = self.survey().await?;
            self.edit(&|stored| {
                if matches!(stored.settings.intent(node), Some(Intent::Decommissioning | Intent::Removed)) {
                    return Ok(());
                }
                if !is_recorded && !survey.nodes.contains_key(&node) {
                    return Err(no_such(node));
                }
                stored.settings.set_intent(node, Some(Intent::Decommissioning));
                check_enough(&survey, &stored.settings, node)
            })
            .await?;
            if survey.policy.settings.intent(node).is_none_or(|old| matches!(old, Intent::ReplacedBy(_))) {
                self.record_event(Subject::Node, format!("Node {node} is being decommissioned."));
            }
            left_on(&survey, node).map(Some)
        })
    }

    /// A node that was drained, replaced or being decommissioned gets replicas and leaderships again.
    ///
    /// # Errors
    /// `NoSuch`: there is no such node, or it was removed.
    pub fn recommission(&self, node: NodeId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let survey = self.survey().await?;
            self.edit(&|stored| {
                survey.nodes.get(&node).ok_or_else(|| no_such(node))?;
                if stored.settings.intent(node) == Some(Intent::Removed) {
                    return Err(format!(
                        "node {node} was removed for good: start a new node with an empty directory"
                    ));
                }
                stored.settings.set_intent(node, None);
                Ok(())
            })
            .await?;
            if survey.policy.settings.intent(node).is_some() {
                self.record_event(Subject::Node, format!("Node {node} was recommissioned."));
            }
            if survey.nodes[&node].health < Health::Suspect && self.places() {
                self.order::<()>(node, &crate::cluster::calls::Call::Undrain, crate::cluster::SILENT_AFTER)
                    .await?;
            }
            Ok(())
        })
    }

    /// Gives `old`'s replicas to `new`, or to others where `new` has one. Answers how many are left. To be asked again and again.
    ///
    /// # Errors
    /// `NoSuch`: that makes no sense.
    pub fn replace(&self, old: NodeId, new: NodeId) -> BoxFuture<'_, Result<u32, Error>> {
        Box::pin(async move {
            if !self.live().contains(&new) {
                return Err(Error::NoSuch(format!(
                    "node {new} cannot be reached; start it with --join first (`isochrone node ls` shows who is there)"
                )));
            }
            if !self.places() {
                return self.replace_in_common_target(old, new).await;
            }
            let survey = self.survey().await?;
            self.edit(&|stored| {
                if old == new {
                    return Err(format!("node {new} holds the shards already; name another node"));
                }
                survey.nodes.get(&old).ok_or_else(|| no_such(old))?;
                stored.settings.set_intent(old, Some(Intent::ReplacedBy(new)));
                stored.settings.set_intent(new, None);
                check_enough(&survey, &stored.settings, old)
            })
            .await?;
            if survey.policy.settings.intent(old) != Some(Intent::ReplacedBy(new)) {
                self.record_event(Subject::Node, format!("Node {old} is being replaced by node {new}."));
            }
            left_on(&survey, old)
        })
    }

    /// Fences nodes that are lost, whatever they hold.
    pub(in crate::cluster) async fn remove_lost(&self, lost: &[NodeId]) -> Result<(), Error> {
        let remove = |stored: &mut super::Stored| {
            lost.iter().for_each(|node| stored.settings.set_intent(*node, Some(Intent::Removed)));
            Ok(())
        };
        self.edit(&remove).await?;
        for node in lost {
            self.record_event(Subject::Node, format!("Node {node} was removed from the cluster as lost."));
        }
        Ok(())
    }

    /// Sets a shard's target voters, of which there must be at least one. The allocator may move it on
    /// afterwards.
    ///
    /// # Errors
    /// The meta range cannot be reached.
    pub fn relocate(&self, shard: ShardId, voters: Vec<NodeId>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let target = TargetReplicas {
                voters: isochrone_base::Members::from(voters).voters,
                non_voters: Vec::new(),
                reason: Reason::Operator,
                since: self.clock.physical(),
            };
            let insert = |stored: &mut super::Stored| {
                stored.targets.insert(shard, target.clone());
                Ok(())
            };
            self.edit(&insert).await.map(drop)
        })
    }

    /// `isochrone placement explain`.
    pub(in crate::cluster) async fn explain(&self, shard: ShardId) -> Result<Vec<String>, Error> {
        let (mut status, traffic) = futures_util::future::join(self.status(), self.gather_traffic()).await;
        traffic.add_to(&mut status.survey);
        let survey = &status.survey;
        let found = survey.shards.iter().zip(explain(survey)).find(|(s, _)| s.at.shard == shard);
        let Some((found, state)) = found else {
            let is_it = |keys: &&Unavailable| keys.last_known.as_ref().is_some_and(|at| at.shard == shard);
            let keys = status.unavailable.iter().find(is_it);
            let missing = || Error::NoSuch(format!("shard {shard} does not exist, or has no leader"));
            return Ok(vec![format!("shard {shard}: {}", status.explain(keys.ok_or_else(missing)?))]);
        };
        let zone = survey.policy.zone(found.at.ranges.start());
        let bytes = found.bytes.map_or("an unknown number".into(), |bytes| bytes.to_string());
        let mut lines = vec![
            format!("shard {shard}: {state}"),
            format!(
                "it has {} of {} replicas, {bytes} of at most {} bytes, {} requests a second",
                found.at.members.voters.len(),
                zone.replicas,
                self.bytes_max(&survey.policy, &found.at.ranges, found.is_grouped),
                found.load
            ),
        ];
        if zone.keeps_non_voters() {
            let regions =
                if zone.global_reads { ", and global reads need a replica in each region" } else { "" };
            let (has, wanted) = (found.at.members.learners.len(), zone.non_voters());
            lines.push(format!(
                "it also has {has} replicas without a vote; its zone asks for {wanted}{regions}"
            ));
        }
        if found.is_grouped {
            lines.push(format!(
                "its keys are grouped by the transactions that use them; ranges: {}",
                found.at.ranges.len()
            ));
        }
        lines.extend(explain_traffic(survey, shard));
        for (id, node) in &survey.nodes {
            let cores = |share: u32| f64::from(share) / 1_000.0;
            let time = node.processor.map_or(String::new(), |p| {
                format!(
                    "; it uses {:.2} of {:.2} cores, and has {:.2} left",
                    cores(p.used),
                    cores(p.limit),
                    cores(p.spare)
                )
            });
            let role = found.at.role_of(*id).unwrap_or("no replica");
            let held = format!("holds {} replicas {}", survey.held_by(*id).count(), node.locality);
            lines.push(format!("node {id}: {role}; {}, {}{time}", node.state(), held.trim_end()));
        }
        Ok(lines)
    }
}

impl Placement for Cluster {
    fn settings(&self) -> BoxFuture<'_, Result<Settings, Error>> {
        Box::pin(async { Ok(self.stored().await?.settings) })
    }

    fn leader_of_keys(&self, range: KeyRange) -> BoxFuture<'_, Result<NodeId, Error>> {
        Box::pin(async move {
            let range = &range;
            // The read also corrects this node's route.
            let key = self.transact(|mut txn| async move {
                let page = txn.scan(range, ScanOptions { reverse: false, rows_max: 1 }).await?;
                Ok(page.rows.first().map_or(range.start.clone(), |(key, _)| key.to_vec()))
            });
            let leader = self.router.leader(&key.await?);
            leader.ok_or_else(|| Error::Unavailable("the shard of this key has no leader now".into()))
        })
    }

    fn known_policy(&self) -> Option<std::sync::Arc<isochrone_placement::Policy>> {
        self.placing.known()
    }

    fn known_settings(&self) -> Option<std::sync::Arc<Settings>> {
        self.placing.known_settings()
    }

    fn region_of(&self, node: NodeId) -> Option<String> {
        self.mesh.region_of(node)
    }

    fn spans_regions(&self) -> bool {
        let own = self.mesh.region_of(self.identity.node);
        let is_far = |node: &NodeId| self.mesh.region_of(*node).is_some_and(|theirs| Some(theirs) != own);
        self.peers().keys().any(is_far)
    }

    fn peers_up(&self) -> usize {
        self.others().count()
    }

    fn readable_within_reach<'a>(
        &'a self,
        ranges: &'a [KeyRange],
        intact_since: isochrone_base::Timestamp,
        began_ns: u64,
    ) -> BoxFuture<'a, Option<isochrone_base::Timestamp>> {
        Box::pin(self.readable_at_replicas(ranges, intact_since, began_ns))
    }

    fn is_out_of_reach<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.peers_up() < self.network.peers().len() && !self.answers_for(key).await })
    }

    fn remove_zones<'a>(
        &'a self,
        zones: &'a std::collections::BTreeSet<Target>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let remove = |stored: &mut super::Stored| {
                stored.settings.remove_zones(zones);
                Ok(())
            };
            self.edit(&remove).await.map(drop)
        })
    }

    fn configure<'a>(
        &'a self,
        target: Target,
        values: &'a [(String, Option<String>)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let since = |name: &str| match name {
                "regroup_load" | "group_max_bytes" => version::RANGE_SETS,
                "num_voters" | "voter_constraints" | "global_reads" => version::REGIONS,
                "kafka_offsets_retention" | "kafka_topic_defaults" | "kafka_transaction_timeout_max" => {
                    version::TOPIC_SETTINGS
                }
                _ if name.starts_with("etcd_") || name.starts_with("kafka_") => version::SEQUENCES,
                _ => version::OLDEST,
            };
            // CONFIGURE ZONE DISCARD names all settings of a zone, in every version.
            let is_discarded = |name: &str, value: &Option<String>| {
                value.is_none() && ZONE_SETTINGS.iter().any(|s| s.0 == name)
            };
            if !values
                .iter()
                .all(|(name, value)| is_discarded(name, value) || self.version().has(since(name)))
            {
                return Err(Error::Unavailable(version::refusal_with_hint("this setting")));
            }
            let set = |stored: &mut super::Stored| {
                stored.settings.set_all(target, values)?;
                if self.version().has(version::REGIONS)
                    && values.iter().any(|(name, _)| name == "constraints")
                {
                    stored.settings.make_strict(target);
                }
                Ok(())
            };
            self.edit(&set).await.map(drop)
        })
    }

    fn place<'a>(
        &'a self,
        key: &'a [u8],
        span: KeyRange,
        residency: Residency,
    ) -> BoxFuture<'a, Result<Placed, Error>> {
        Box::pin(self.place_key(key, span, residency))
    }

    fn survey(&self) -> BoxFuture<'_, Result<Survey, Error>> {
        Box::pin(Cluster::survey(self))
    }

    fn status(&self) -> BoxFuture<'_, Status> {
        Cluster::status(self)
    }

    fn unsplit(&self, range: KeyRange) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut shards = self.router.route(&range);
            shards.retain(|s| {
                self.places()
                    && range.contains(&s.start)
                    && s.start > isochrone_base::keyspace::first_user_key()
            });
            for shard in shards {
                for attempt in 0.. {
                    match self.administer(&shard.start, Admin::Sticky(false)).await {
                        Err(Error::Unavailable(_)) if attempt < ATTEMPTS_MAX => {
                            self.store()?.coordinator().backoff().wait(attempt).await
                        }
                        // It is being merged already.
                        Ok(()) | Err(Error::Serialization(_)) => break,
                        Err(e) => return Err(e),
                    }
                }
            }
            Ok(())
        })
    }

    fn compare_replicas(&self) -> BoxFuture<'_, Result<Vec<Compared>, Error>> {
        Box::pin(async {
            let mut all = Vec::new();
            for shard in self.survey().await?.shards {
                all.extend(self.compare(&shard.at, shard.bytes).await);
            }
            Ok(all)
        })
    }

    fn is_full(&self) -> bool {
        self.healing.most_are_full()
    }
}
