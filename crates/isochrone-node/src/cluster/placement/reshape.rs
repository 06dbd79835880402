//! What the leader of a shard does about its range: it splits by zone, size and load, and takes the steps of a merge
//! (`isochrone_shard::lifecycle::merge`). The shard of the system keys and the catalog is left as it is.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use isochrone_base::{Key, KeyRange, RangeSet, ShardId, bank, keyspace, version};
use isochrone_kv::{Error, KvStore, Lock};
use isochrone_net::BoxFuture;
use isochrone_placement::{Descriptor, Halving, Locality, Merge, Policy};
use isochrone_shard::api::Error as ShardError;
use isochrone_shard::lifecycle::merge::{MergeId, MergeStep};
use isochrone_shard::{Admin, Cut, Shard, ShardMeta};

use crate::cluster::Cluster;
use crate::cluster::background::{OFTEN, SECOND, on_disk, tried};
use crate::cluster::calls::Call;
use crate::history::Subject;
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

/// Longest wait for a split, and for the flushes before a merge. No request waits meanwhile.
const WORK_WAIT_MAX: Duration = Duration::from_secs(10);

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
    /// Reports a split that nobody has asked for. The metric counts only those.
    pub(super) fn report_split(&self, shard: ShardId, why: &'static str) {
        tracing::info!(%shard, why, "a shard was split");
        metrics::counter!("isochrone_placement_splits_total", "by" => why).increment(1);
        self.record_split(shard, why);
    }

    fn record_split(&self, shard: ShardId, why: &str) {
        self.record_event(Subject::Shard, format!("Shard {shard} was split (reason: {why})."));
    }

    /// An id that no shard ever had.
    pub(crate) async fn new_shard_id(&self) -> Result<ShardId, Error> {
        let counter = [&keyspace::COUNTER[..], b"shard"].concat();
        Ok(ShardId(FIRST_SPLIT_SHARD + self.store()?.add_counter(counter, 1).await?))
    }

    /// `SPLIT AT`, for a shard that is led here. The asker's id counts in cluster version 1 only: a request that comes again after a
    /// merge would use it twice.
    pub(crate) async fn split_as_asked(&self, at: &[u8], right: ShardId) -> Result<(), Error> {
        if !self.places() && right != ShardId(0) {
            return self.local.split(at, right).await.map(drop).map_err(error);
        }
        if let Some(shard) = self.split_here(Cut::Boundary(at.to_vec())).await? {
            self.record_split(shard, "request");
        }
        Ok(())
    }

    /// Parts some keys of a shard from the others, unless the shard has changed. It needs cluster version 4.
    pub fn split_off<'a>(
        &'a self,
        shard: &'a Descriptor,
        keys: RangeSet,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let leader = shard.leader.unwrap_or(self.identity.node);
        // The leader may pause for a second first.
        let wait_max = STEP_WAIT_MAX + SECOND;
        Box::pin(async move { self.order(leader, &Call::SplitOff(keys, shard.epoch), wait_max).await })
    }

    /// The same before a repair. The leader may have to read the whole shard.
    pub(super) async fn halve(&self, Halving { shard, keys }: &Halving) -> Result<(), Error> {
        let leader = shard.leader.unwrap_or(self.identity.node);
        self.order(leader, &Call::Halve(keys.clone(), shard.epoch), WORK_WAIT_MAX).await
    }

    /// The shard of these keys, unless it has changed.
    fn unchanged(&self, keys: &RangeSet, epoch: u64) -> Result<Arc<Shard>, Error> {
        let shard = self.local.shards().of_key(keys.start());
        let shard = shard.filter(|s| self.version().has(version::RANGE_SETS) && s.meta().epoch == epoch);
        shard.ok_or_else(|| Error::Unavailable("the shard has changed".into()))
    }

    pub(in crate::cluster) async fn split_off_here(&self, keys: RangeSet, epoch: u64) -> Result<(), Error> {
        self.unchanged(&keys, epoch)?;
        // These splits come in quick succession, and each copies the shard's tombstones.
        self.local.pace_split(keys.start()).await.map_err(error)?;
        self.unchanged(&keys, epoch)?;
        self.split_here(Cut::Around(keys)).await.map(drop)
    }

    /// See [`Halving`]. Samples show the busy keys, which need not be the large ones.
    pub(in crate::cluster) async fn halve_here(&self, mut keys: RangeSet, epoch: u64) -> Result<(), Error> {
        let (shard, policy) = (self.unchanged(&keys, epoch)?, self.policy().await?);
        let (id, all) = (shard.id(), shard.ranges());
        let [part, whole] = [&keys, &all].map(|keys| shard.estimated_bytes(keys));
        let is_even = keys != all
            && ((whole / 4..=whole / 4 * 3).contains(&part) || bank::has("repair-trusts-its-samples"));
        if !is_even || !Halving::is_needed(&policy, &all, whole) {
            let (bytes, middle) = on_disk(move || shard.measure()).await?;
            let Some(middle) = middle.filter(|_| Halving::is_needed(&policy, &all, bytes)) else {
                return Ok(());
            };
            if !is_even {
                keys = all.within(&KeyRange::from_key(middle));
            }
        }
        self.split_off_here(keys, epoch).await.inspect(|()| self.report_split(id, "repair"))
    }

    /// Splits at a key, without a boundary that would keep the halves apart.
    pub(in crate::cluster) async fn split_and_report(&self, at: Key, why: &'static str) -> Result<(), Error> {
        if let Some(shard) = self.split_here(Cut::At(at)).await? {
            self.report_split(shard, why);
        }
        Ok(())
    }

    /// Returns the shard that it has split, or `None` if the keys were apart already.
    async fn split_here(&self, cut: Cut) -> Result<Option<ShardId>, Error> {
        let shard = self.local.shards().of_key(cut.key()).filter(|s| s.leads());
        let shard = shard.ok_or_else(|| Error::Unavailable("the shard is not led here".into()))?.meta();
        match &cut {
            Cut::Boundary(at) if shard.ranges.start() == at || shard.boundaries.contains(at) => {
                return self.local.administer(at, Admin::Sticky(true)).await.map(|_| None).map_err(error);
            }
            Cut::Boundary(at) => self.local.pace_split(at).await.map_err(error)?,
            Cut::At(at) if shard.ranges.start() == at => return Ok(None),
            Cut::At(_) | Cut::Around(_) => {}
        }
        let (right, mut attempt) = (self.new_shard_id().await?, 0);
        loop {
            match self.local.split_as(&cut, right).await {
                Err(ShardError::Conflict(_)) if attempt < SPLIT_ATTEMPTS_MAX => {
                    self.store()?.coordinator().backoff().wait(attempt).await
                }
                done => return done.map(|_| Some(shard.shard)).map_err(error),
            }
            attempt += 1;
        }
    }

    pub(in crate::cluster) async fn keep_sizes(&self) {
        let (mut sizes, mut swept_with) = (Sizes::default(), None);
        for round in 0..=u64::MAX {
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
            // A shard that has just moved here is not active, and may still lie in two zones.
            let all = KeyRange::all();
            let parted = |at: &Key| shards.of_key(at).filter(|shard| !shard.ranges().has_start(at));
            sizes.waiting.extend(policy.boundaries(&all).filter_map(parted).map(|shard| shard.id()));
            let waiting = std::mem::take(&mut sizes.waiting).into_iter();
            let mut led: Vec<_> = waiting.filter_map(|id| shards.get(id)).filter(|s| s.leads()).collect();
            led.sort_by_cached_key(|s| Reverse(s.usage().written));
            for shard in led {
                let Some((at, why)) =
                    tried("measuring", self.split_point(&shard, &policy, &mut sizes).await).flatten()
                else {
                    continue;
                };
                let split = self.within(WORK_WAIT_MAX, self.split_and_report(at.clone(), why));
                if tried("a split", split.await).is_some() {
                    sizes.waiting.extend(shards.of_key(&at).map(|right| right.id()));
                }
                sizes.waiting.insert(shard.id());
            }
        }
    }

    /// The size above which a shard with these keys is split.
    pub(super) fn bytes_max(&self, policy: &Policy, keys: &RangeSet, is_grouped: bool) -> u64 {
        match is_grouped && policy.regroup_load > 0 {
            true => policy.group_bytes_max(keys.start()),
            false => policy.zone(keys.start()).splits_above(self.live().len()),
        }
    }

    /// Where a shard is to be split, and why. It is measured each time it may have grown or shrunk by half.
    async fn split_point(
        &self,
        shard: &Arc<Shard>,
        policy: &Policy,
        sizes: &mut Sizes,
    ) -> Result<Option<(Key, &'static str)>, Error> {
        let (state, usage) = (shard.meta(), shard.usage());
        let may_split = *state.ranges.start() >= *keyspace::first_user_key();
        if let Some(at) = policy.zone_boundary(&state.ranges) {
            return Ok(Some((at.to_vec(), "zone")));
        }
        let is_hot = may_split && (1..usage.load).contains(&policy.split_load) && !self.local.is_alone();
        // The controller knows better where a grouped shard is divided.
        let is_hot = is_hot && !(state.is_grouped && policy.regroup_load > 0);
        if let Some(at) = usage.divides_load.filter(|at| is_hot && state.ranges.contains(at)) {
            if sizes.localities.is_empty() {
                sizes.localities = self.reports().await.0.into_values().map(|node| node.locality).collect();
            }
            if policy.zone(state.ranges.start()).spreads_leaders(&sizes.localities) {
                return Ok(Some((at, "load")));
            }
        }
        let max = self.bytes_max(policy, &state.ranges, state.is_grouped);
        let changed = usage.written + usage.expired;
        let is_due = usage.measured.is_none_or(|bytes| match bytes > max {
            true => changed > bytes / 2 || (may_split && !sizes.stuck.contains(&state.shard)),
            false => changed > (bytes / 2).min(max - bytes).max(max / 16),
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

    /// Logs the first step of a merge. Its left shard's leader takes the others.
    pub fn begin_merge<'a>(
        &'a self,
        Merge { left, right, groups }: &'a Merge,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let right_key = groups.then(|| right.founding_key.clone());
        let id = MergeId { left: (left.shard, left.epoch), right: (right.shard, right.epoch), right_key };
        Box::pin(self.administer(&left.founding_key, Admin::Merge(MergeStep::Begin, id)))
    }

    /// Takes the steps of the merges that are led here. A frozen shard waits for no other merge. Never ends.
    pub(in crate::cluster) async fn drive_merges(self: Arc<Cluster>) {
        let (mut busy, mut steps) = (BTreeSet::new(), FuturesUnordered::new());
        let mut pause = self.env.timer.tick(OFTEN);
        loop {
            tokio::select! {
                biased;
                Some((shard, done)) = steps.next() => {
                    busy.remove(&shard);
                    tried("a merge", done);
                    continue;
                }
                () = &mut pause => pause = self.env.timer.tick(OFTEN),
            }
            for mut left in self.local.shards().active().into_iter().filter(|s| s.leads()).map(|s| s.meta()) {
                let shard = left.shard;
                if let Some(merge) = left.merge.take().filter(|_| busy.insert(shard)) {
                    steps.push(self.drive_merge(merge, left).map(move |done| (shard, done)));
                }
            }
        }
    }

    async fn drive_merge(&self, (step, id): (MergeStep, MergeId), left: ShardMeta) -> Result<(), Error> {
        let right_key = id.right_key.clone().unwrap_or_else(|| left.ranges.hull().end);
        let at_left = |step| self.administer(&left.founding_key, Admin::Merge(step, id.clone()));
        let at_right = |step| self.administer(&right_key, Admin::Merge(step, id.clone()));
        let at_members = async |call: Call, wait_max| {
            let answers = self.order_all::<()>(left.members.all(), &call, wait_max).await;
            answers.into_iter().try_for_each(|(_, answer)| answer)
        };
        match step {
            MergeStep::Begin => {
                let committed = async {
                    // A busy shard shall be frozen only while the last few writes are flushed. An earlier
                    // leader may have frozen it already.
                    if id.right_key.is_some() && self.local.shards().pinned_by(id.right.0).is_none() {
                        if self.local.shards().get(id.right.0).is_none_or(|right| right.staged_pieces() > 0) {
                            return Err(Error::Unavailable(
                                "the other shard has moved, or has a large transaction".into(),
                            ));
                        }
                        at_members(Call::Flush, WORK_WAIT_MAX).await?;
                    }
                    at_right(MergeStep::Freeze).await?;
                    at_members(Call::Frozen(id.right.0, id.right.1), STEP_WAIT_MAX).await?;
                    if let Some(leader) = self.router.leader(&right_key)
                        && self.copies_locks_with(leader)
                    {
                        let call = Call::SendLocks(right_key.clone());
                        tried("fetching locks", self.order::<()>(leader, &call, STEP_WAIT_MAX).await);
                    }
                    if bank::has("merge-commits-elsewhere") {
                        return at_left(MergeStep::Commit).await;
                    }
                    // Only this node has fetched the locks, so no other leader may commit for it (LH1).
                    let commit = Call::Administer(
                        left.founding_key.clone(),
                        Admin::Merge(MergeStep::Commit, id.clone()),
                    );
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
                let text = format!("Shard {} was merged into shard {}.", id.right.0, id.left.0);
                self.record_event(Subject::Shard, text);
                metrics::counter!("isochrone_placement_merges_total").increment(1);
                Ok(())
            }
            MergeStep::Freeze | MergeStep::Thaw | MergeStep::End => Ok(()),
        }
    }

    pub(in crate::cluster) async fn flush(&self) -> Result<(), Error> {
        let shards = self.local.shards().clone();
        on_disk(move || shards.flush()).await
    }

    /// M2: returns when this node holds Begin and Freeze durably.
    pub(in crate::cluster) async fn hold_frozen(&self, right: (ShardId, u64)) -> Result<(), Error> {
        if self.placing.volatile {
            return Err(Error::Unavailable("rows in memory cannot be flushed".into()));
        }
        if bank::has("merge-not-flushed") {
            return Ok(());
        }
        let shards = self.local.shards();
        self.within(STEP_WAIT_MAX, async {
            shards.changed().until(|| shards.pinned_by(right.0).is_some_and(|id| id.right == right)).await;
            self.flush().await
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
