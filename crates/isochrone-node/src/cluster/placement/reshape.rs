//! What the leader of a shard does about its range: it splits by zone, size and load, and takes the steps of a merge
//! (`isochrone_shard::lifecycle::merge`). The shard of the system keys and the catalog is left as it is.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, ShardId, bank, keyspace};
use isochrone_kv::{Error, KvStore, Lock};
use isochrone_placement::{Locality, Policy};
use isochrone_shard::api::Error as ShardError;
use isochrone_shard::lifecycle::merge::{MergeId, MergeStep};
use isochrone_shard::{Admin, Shard, ShardMeta};

use crate::cluster::Cluster;
use crate::cluster::background::{SECOND, on_disk, tried};
use crate::cluster::calls::Call;
use crate::services::error;

/// Ids below are the shards of a new cluster.
const FIRST_SPLIT_SHARD: u64 = 3;
/// Attempts at a split point that a prepare lies across.
const SPLIT_ATTEMPTS_MAX: u32 = 8;
/// Bytes a second that a node reads to measure its shards, on average.
const MEASURED_BYTES: u64 = 64 << 20;
/// Rounds between two looks at all shards; in between only active ones are looked at.
const SWEEP_ROUNDS: u64 = 60;
/// With more staged pieces a large transaction is under way: the shard is measured and split after it.
const STAGED_MAX: usize = 256;
/// Longest wait for a step of a merge. Well below what a request for the frozen shard is repeated for.
const STEP_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// What is kept between rounds.
#[derive(Default)]
struct Sizes {
    /// Shards that wait to be measured.
    waiting: BTreeSet<ShardId>,
    /// Too large, and not split at the last attempt.
    stuck: BTreeSet<ShardId>,
    /// Bytes read beyond [`MEASURED_BYTES`] a round.
    debt: u64,
    /// Of the nodes that answered when a shard was first hot since the last sweep.
    localities: Vec<Locality>,
}

impl Cluster {
    /// An id that no shard ever had.
    pub(crate) async fn new_shard_id(&self) -> Result<ShardId, Error> {
        let counter = [&keyspace::COUNTER[..], b"shard"].concat();
        Ok(ShardId(FIRST_SPLIT_SHARD + self.store()?.add_counter(counter, 1).await?))
    }

    /// `SPLIT AT`, for a shard that is led here. The asker's id counts in cluster version 1 only: a request that comes again after a
    /// merge would use it twice.
    pub(crate) async fn split_as_asked(&self, at: &[u8], right: ShardId) -> Result<(), Error> {
        match self.places() || right == ShardId(0) {
            true => self.split_here(at, true).await,
            false => self.local.split(at, right).await.map(drop).map_err(error),
        }
    }

    async fn split_here(&self, at: &[u8], sticky: bool) -> Result<(), Error> {
        let shard = self.local.shards().of_key(at).filter(|s| s.leads());
        let shard = shard.ok_or_else(|| Error::Unavailable("the shard is not led here".into()))?;
        if shard.range().start == at {
            return if sticky {
                self.local.administer(at, Admin::Sticky(true)).await.map_err(error)
            } else {
                Ok(())
            };
        }
        if sticky {
            self.local.pace_split(at).await.map_err(error)?;
        }
        let (right, mut attempt) = (self.new_shard_id().await?, 0);
        loop {
            match self.local.split_as(at, right, sticky).await {
                Err(ShardError::Conflict(_)) if attempt < SPLIT_ATTEMPTS_MAX => {
                    self.store()?.coordinator().backoff().wait(attempt).await
                }
                done => return done.map(drop).map_err(error),
            }
            attempt += 1;
        }
    }

    pub(in crate::cluster) async fn keep_sizes(&self) {
        let (mut sizes, mut swept_with) = (Sizes::default(), None);
        for round in 0u64.. {
            self.env.timer.sleep(SECOND).await;
            let Some(policy) = self.placing.known().filter(|_| self.places() && !self.clocks.is_out()) else {
                continue;
            };
            let shards = self.local.shards();
            let rules = (policy.clone(), self.local.is_alone());
            let sweeps = swept_with.replace(rules.clone()) != Some(rules) || round % SWEEP_ROUNDS == 0;
            if sweeps {
                sizes.stuck.clear();
                sizes.localities.clear();
            }
            sizes.debt = sizes.debt.saturating_sub(MEASURED_BYTES);
            sizes.waiting.extend(if sweeps { shards.all() } else { shards.active() }.iter().map(|s| s.id()));
            let waiting = std::mem::take(&mut sizes.waiting).into_iter();
            let mut led: Vec<_> = waiting.filter_map(|id| shards.get(id)).filter(|s| s.leads()).collect();
            led.sort_by_cached_key(|s| Reverse(s.usage().written));
            for shard in led {
                let Some((at, why)) =
                    tried("measuring", self.split_point(&shard, &policy, &mut sizes).await).flatten()
                else {
                    continue;
                };
                if tried("a split", self.within(10 * SECOND, self.split_here(&at, false)).await).is_some() {
                    tracing::info!(shard = %shard.id(), why, "a shard was split");
                    metrics::counter!("isochrone_placement_splits_total", "by" => why).increment(1);
                    sizes.waiting.extend(shards.of_key(&at).map(|right| right.id()));
                }
                sizes.waiting.insert(shard.id());
            }
        }
    }

    /// Where a shard is to be split, and why. It is measured each time it may have grown by half.
    async fn split_point(
        &self,
        shard: &Arc<Shard>,
        policy: &Policy,
        sizes: &mut Sizes,
    ) -> Result<Option<(Key, &'static str)>, Error> {
        let (state, usage) = (shard.state_light(), shard.usage());
        let may_split = state.range.start >= keyspace::first_user_key();
        let boundaries: Vec<&Key> = policy.boundaries(&state.range).collect();
        if let Some(at) = boundaries.get(boundaries.len() / 2) {
            return Ok(Some((at.to_vec(), "zone")));
        }
        let is_hot = may_split && (1..usage.load).contains(&policy.split_load) && !self.local.is_alone();
        if let Some(at) = usage.divides_load.filter(|at| is_hot && state.range.contains(at)) {
            if sizes.localities.is_empty() {
                sizes.localities = self.reports().await.0.into_values().map(|node| node.locality).collect();
            }
            if policy.zone(&state.range.start).spreads_leaders(&sizes.localities) {
                return Ok(Some((at, "load")));
            }
        }
        let max = policy.zone(&state.range.start).splits_above(self.live().len());
        let is_due = usage.measured.is_none_or(|bytes| match bytes > max {
            true => usage.written > bytes / 2 || (may_split && !sizes.stuck.contains(&state.shard)),
            false => usage.written > (bytes / 2).min(max - bytes).max(max / 16),
        });
        if !is_due {
            return Ok(None);
        }
        if sizes.debt >= MEASURED_BYTES || shard.staged_pieces() > STAGED_MAX {
            sizes.waiting.insert(state.shard);
            return Ok(None);
        }
        let shard = shard.clone();
        let (bytes, middle) = on_disk(move || shard.measure()).await?;
        // What is far larger than a shard may be is a partition of a topic, whose rows were not read.
        sizes.debt += bytes.min(max.saturating_mul(4));
        sizes.stuck.extend((bytes > max).then_some(state.shard));
        Ok(middle.filter(|_| may_split && bytes > max).map(|at| (at, "size")))
    }

    /// Logs an entry in the shard of a key, wherever it is led. One attempt.
    pub(in crate::cluster) async fn administer(&self, key: &[u8], admin: Admin) -> Result<(), Error> {
        let leader = self.router.leader(key).unwrap_or(self.identity.node);
        let done = self.order(leader, &Call::Administer(key.to_vec(), admin), STEP_WAIT_MAX).await;
        done.inspect_err(|_| self.router.mark_stale(key))
    }

    pub(in crate::cluster) async fn drive_merges(&self) {
        let led = self.local.shards().active().into_iter().filter(|s| s.leads()).map(|s| s.meta());
        let merging: Vec<_> = led.filter_map(|left| Some(self.drive_merge(left.merge?, left))).collect();
        for done in futures_util::future::join_all(merging).await {
            tried("a merge", done);
        }
    }

    async fn drive_merge(&self, (step, id): (MergeStep, MergeId), left: ShardMeta) -> Result<(), Error> {
        let at_left = |step| self.administer(&left.range.start, Admin::Merge(step, id));
        let at_right = |step| self.administer(&left.range.end, Admin::Merge(step, id));
        match step {
            MergeStep::Begin => {
                let committed = async {
                    at_right(MergeStep::Freeze).await?;
                    let call = Call::Frozen(id.right.0, id.right.1);
                    let answers = self.order_all::<()>(left.members.all(), &call, STEP_WAIT_MAX).await;
                    answers.into_iter().try_for_each(|(_, answer)| answer)?;
                    if let Some(leader) = self.router.leader(&left.range.end)
                        && self.copies_locks_with(leader)
                    {
                        let call = Call::SendLocks(left.range.end.clone());
                        tried("fetching locks", self.order::<()>(leader, &call, STEP_WAIT_MAX).await);
                    }
                    if bank::has("merge-commits-elsewhere") {
                        return at_left(MergeStep::Commit).await;
                    }
                    // Only this node has fetched the locks, so no other leader may commit for it (LH1).
                    let commit =
                        Call::Administer(left.range.start.clone(), Admin::Merge(MergeStep::Commit, id));
                    self.order(self.identity.node, &commit, STEP_WAIT_MAX).await
                };
                match tried("a merge", committed.await) {
                    Some(()) => Ok(()),
                    None => at_left(MergeStep::Abort).await,
                }
            }
            MergeStep::Abort => {
                at_right(MergeStep::Thaw).await?;
                at_left(MergeStep::End).await
            }
            MergeStep::Commit => {
                // For replicas of the right half that hear of it in no other way.
                self.transact(|mut txn| async move {
                    txn.put(
                        keyspace::merged_key(id.right.0),
                        Some(id.left.0.0.to_be_bytes().to_vec().into()),
                    )?;
                    txn.commit().await
                })
                .await?;
                at_left(MergeStep::End).await?;
                tracing::info!(left = %id.left.0, right = %id.right.0, "two shards were merged");
                metrics::counter!("isochrone_placement_merges_total").increment(1);
                Ok(())
            }
            MergeStep::Freeze | MergeStep::Thaw | MergeStep::End => Ok(()),
        }
    }

    /// M2: returns when this node holds Begin and Freeze durably.
    pub(in crate::cluster) async fn hold_frozen(&self, right: (ShardId, u64)) -> Result<(), Error> {
        if self.placing.volatile {
            return Err(Error::Unavailable("rows in memory cannot be flushed".into()));
        }
        if bank::has("merge-not-flushed") {
            return Ok(());
        }
        let shards = self.local.shards().clone();
        self.within(STEP_WAIT_MAX, async {
            shards.changed().until(|| shards.pinned_by(right.0).is_some_and(|id| id.right == right)).await;
            on_disk(move || shards.flush()).await
        })
        .await
    }

    /// Those of these shards that were merged into others.
    pub(in crate::cluster) async fn merged(&self, shards: &[ShardId]) -> Result<Vec<ShardId>, Error> {
        self.transact(|mut txn| async move {
            let mut merged = Vec::new();
            for shard in shards {
                merged.extend(txn.get(&keyspace::merged_key(*shard), Lock::None).await?.map(|_| *shard));
            }
            Ok(merged)
        })
        .await
    }
}
