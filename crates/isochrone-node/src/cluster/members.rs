//! Membership changes at a shard's leader, and the removal of replicas that have left their groups or were merged away.
//!
//! A node whose replica left its group is not told so by Raft. A replica without a leader, or one that does not find itself among the
//! members, asks the leaseholder once a second, and is removed by its word.
//!
//! How it fails: while the new node is not there, or the shard has no quorum, nothing moves and nothing is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::codec::{DecodeError, Reader, put_u64};
use isochrone_base::{LogIndex, Members, NodeId, ShardId, Term, bank};
use isochrone_consensus::Step;
use isochrone_kv::Error;
use isochrone_placement::{Descriptor, current};
use isochrone_shard::Shard;
use isochrone_shard::lifecycle::merge::MergeStep;

use super::Cluster;
use super::background::ended;
use super::message::{Ask, Message, ReplicaStatus};
use super::routes::descriptor;

/// Longest wait for a leader's step.
const STEP_WAIT_MAX: Duration = Duration::from_secs(6);
/// Steps that a leader tries when it is asked once, and the pause between them.
const STEPS_MAX: u32 = 12;
const STEP_PAUSE: Duration = Duration::from_millis(25);
/// How long a leader that was woken is given to renew its lease: a round trip between continents.
const RENEWAL_WAIT: Duration = Duration::from_millis(300);
/// Shards asked for in one question.
const ASKED_MAX: usize = 1_000;

/// The status of a group, as its leaseholder reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupStatus {
    /// The shard.
    pub shard: ShardId,
    /// Its members.
    pub members: Members,
    /// The last entry applied there: its term and index.
    pub applied: (Term, LogIndex),
}

impl Message for GroupStatus {
    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.shard.0);
        self.members.encode(out);
        put_u64(out, self.applied.0);
        put_u64(out, self.applied.1);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(GroupStatus {
            shard: ShardId(r.u64()?),
            members: Members::decode(r)?,
            applied: (r.u64()?, r.u64()?),
        })
    }
}

/// Of each shard that was not merged away, the account that knows most.
pub(crate) fn freshest(all: Vec<ReplicaStatus>) -> BTreeMap<ShardId, ReplicaStatus> {
    current(all, |r| (&r.ranges, &r.founding_key, (r.epoch, r.term, r.applied)))
        .into_iter()
        .map(|r| (r.shard, r))
        .collect()
}

impl Cluster {
    /// Lets a shard's leader go on towards these members.
    ///
    /// # Errors
    /// The leader cannot be reached, or refuses the step.
    pub async fn change_members(&self, shard: &Descriptor, target: Members) -> Result<(), Error> {
        match shard.leader.filter(|n| *n != self.identity.node) {
            Some(leader) => {
                let Members { voters, learners, .. } = target;
                self.ask(leader, &Ask::ChangeMembers { shard: shard.shard, voters, learners }, STEP_WAIT_MAX)
                    .await
            }
            None => self.within(STEP_WAIT_MAX, self.change_members_here(shard.shard, target)).await,
        }
    }

    /// Some steps of a group that is led here.
    pub(crate) async fn change_members_here(&self, shard: ShardId, target: Members) -> Result<(), Error> {
        let mut admission = self.expect_members(shard, &target.all());
        for _ in 0..STEPS_MAX {
            self.admit_members(&mut admission).await?; // ZR2
            let growing = self.placing.growing.lock().await;
            if self.local.is_alone() {
                self.set_alone(false).await?; // N10
            }
            let step = self.groups.change_members(shard, target.clone());
            drop(growing);
            match step.await.map_err(ended)?.map_err(Error::Unavailable)? {
                Step::Done => break,
                Step::UnderWay(what) => tracing::debug!(%shard, what, "the shard's members change"),
                Step::LeadElsewhere => {
                    let status = self.group(shard).await?;
                    // A joint group is left for its new voters, even if the target has changed since.
                    let stays = |n: &NodeId| status.members.is_joint() || target.voters.contains(n);
                    if let Some((_, to)) = self.successor(shard, &status, stays) {
                        return self.transfer_here(shard, to).await;
                    }
                }
            }
            self.env.timer.sleep(STEP_PAUSE).await;
        }
        Ok(())
    }

    /// What this node knows of those of these groups whose lease it holds.
    pub(crate) async fn group_statuses(&self, shards: &[ShardId]) -> Result<Vec<GroupStatus>, Error> {
        let mut hibernating = self.groups.status_of(shards.to_vec()).await.map_err(ended)?;
        hibernating.retain(|_, s| s.leading && s.hibernates);
        if !hibernating.is_empty() {
            // Not left to the next question: by then they may hibernate again.
            hibernating.keys().for_each(|shard| self.groups.wake(*shard));
            self.env.timer.sleep(RENEWAL_WAIT).await;
        }
        let here = shards.iter().filter_map(|shard| self.local.shards().get(*shard));
        let known: Vec<_> = here.map(|shard| shard.state_light()).collect();
        // The leases are looked at last: so it was so at some moment since the question came.
        let status = self.groups.status_of(shards.to_vec()).await.map_err(ended)?;
        let now = self.env.clock.monotonic_ns();
        let leases = |shard| status.get(&shard).is_some_and(|s| s.leading && s.lease_until_ns > now);
        let known = known.into_iter().filter(|s| leases(s.shard));
        Ok(known
            .map(|s| GroupStatus { shard: s.shard, members: s.members, applied: (s.applied_term, s.applied) })
            .collect())
    }

    /// Removes replicas of groups that this node is no part of any more, or that have ended.
    pub(super) async fn retire_replicas(&self) -> Result<(), Error> {
        let (shards, services, me) = (self.local.shards(), self.services()?, self.identity.node);
        join_all(shards.absorbed().into_iter().map(|shard| self.groups.dissolve(shard))).await;
        // A log without a group would wait for ever for what makes the group again.
        let mut unclear = services.logged();
        shards.retain_missing(&mut unclear);
        let is_frozen =
            |shard| shards.get(shard).is_some_and(|s| matches!(s.meta().merge, Some((MergeStep::Freeze, _))));
        let awake = self.groups.status_of_awake().await.map_err(ended)?;
        for (shard, g) in &awake {
            let belongs = g.leading || (g.leader.is_some() && g.members.contains(me));
            unclear.extend((!belongs).then_some(*shard));
        }
        // A frozen shard may have moved away before its merge was committed. Its group is not awake if it
        // hibernates or has one member, but its replicas stay active.
        let frozen = shards.active().into_iter().map(|shard| shard.id()).filter(|shard| is_frozen(*shard));
        let must_be_awake = bank::has("frozen-group-must-be-awake");
        unclear.extend(frozen.filter(|shard| !must_be_awake || awake.contains_key(shard)));
        unclear.sort_unstable();
        unclear.dedup();
        unclear.retain(|shard| shards.pinned_by(*shard).is_none());
        let asked = unclear
            .chunks(ASKED_MAX)
            .map(|shards| services.ask_all::<Vec<GroupStatus>>(Ask::GroupStatus { shards: shards.to_vec() }));
        let mut words: Vec<GroupStatus> =
            join_all(asked).await.into_iter().flatten().flat_map(|(_, words)| words).collect();
        words.sort_by_key(|word| word.applied);
        let words: BTreeMap<ShardId, GroupStatus> =
            words.into_iter().map(|word| (word.shard, word)).collect();
        let mut removals = Vec::new();
        for word in
            words.values().filter(|word| !word.members.contains(me) && shards.pinned_by(word.shard).is_none())
        {
            // From now on this node has to ask for these keys elsewhere.
            let route = |s: Arc<Shard>| Descriptor { members: word.members.clone(), ..descriptor(s.meta()) };
            self.router.hear(Vec::from_iter(shards.get(word.shard).map(route)));
            // Refused if more has come since than the word knows of.
            removals.push(self.groups.remove(word.shard, word.applied));
        }
        join_all(removals).await;
        unclear.retain(|shard| self.places() && (!words.contains_key(shard) || is_frozen(*shard)));
        for some in unclear.chunks(ASKED_MAX) {
            let merged =
                self.merged(some).await?.into_iter().filter(|shard| shards.pinned_by(*shard).is_none());
            join_all(merged.map(|shard| self.groups.dissolve(shard))).await;
        }
        Ok(())
    }
}
