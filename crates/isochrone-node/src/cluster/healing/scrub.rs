//! Replicas are read and compared: by a hash of their rows at one entry of the log.
//!
//! A leader goes through its shards once in `scrub_interval`. Each replica also reads all its old versions, so that the engine checks
//! every block. A replica that differs from a majority of the members is told so, and its node heals as from any damage.

use std::time::Duration;

use isochrone_base::{Members, ShardId};
use isochrone_kv::Error;
use isochrone_kv::placement::Compared;
use isochrone_placement::Descriptor;
use isochrone_shard::Admin;

use crate::cluster::Cluster;
use crate::cluster::background::{SECOND, on_disk, tried};
use crate::cluster::calls::Call;
use crate::cluster::routes::descriptor;
use crate::services::error;

/// Longest wait for a checkpoint to be logged.
const CHECKPOINT_WAIT_MAX: Duration = Duration::from_millis(1_500);
/// Longest wait for the hash of an empty replica.
const HASH_WAIT_BASE: Duration = Duration::from_secs(60);
/// Bytes a second that even a busy node hashes, although it reads them twice.
const HASH_RATE_MIN: u64 = 4 << 20;
/// Longest wait for a replica to apply the checkpoint.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Longest wait for the hash of a replica of this size. One that takes longer is not compared.
fn hash_wait_max(bytes: u64) -> Duration {
    HASH_WAIT_BASE + Duration::from_secs(bytes / HASH_RATE_MIN)
}

/// The checksum that a majority of the voters has. `sums` are those of all members, in order. Learners have no
/// say, because they are filled from the leader and would confirm its damage.
fn sum_of_most_voters(members: &Members, sums: &[Option<u64>]) -> Option<u64> {
    let all = members.all().into_iter().zip(sums);
    let votes =
        Vec::from_iter(all.filter(|(node, _)| members.voters.contains(node)).filter_map(|(_, sum)| *sum));
    votes
        .iter()
        .copied()
        .find(|sum| 2 * votes.iter().filter(|vote| *vote == sum).count() > members.voters.len())
}

impl Cluster {
    pub(in crate::cluster) async fn scrub(&self) {
        let (mut round, mut waited) = (Vec::new(), Duration::ZERO);
        loop {
            self.env.timer.tick(SECOND).await;
            waited += SECOND;
            let interval = self.placing.known().map_or(Duration::ZERO, |policy| policy.scrub_interval);
            if interval.is_zero() || waited * (self.led() as u32) < interval {
                continue;
            }
            waited = Duration::ZERO;
            if round.is_empty() {
                round = self.local.shards().leading();
            }
            // In any order: a node that starts often reaches all of them too.
            let next = (self.env.random.next_u64() as usize)
                .checked_rem(round.len())
                .map(|at| round.swap_remove(at).0);
            if let Some(shard) = next.and_then(|id| self.local.shards().get(id)) {
                let (at, usage) = (descriptor(shard.meta()), shard.usage());
                let bytes = match usage.measured {
                    Some(bytes) => Some(bytes + usage.written),
                    None => tried("measuring a shard", on_disk(move || shard.measure()).await).map(|m| m.0),
                };
                self.compare(&at, bytes).await;
            }
        }
    }

    /// One row for each replica, with or without a vote. `bytes` is the shard's size, if it is known.
    pub(in crate::cluster) async fn compare(&self, shard: &Descriptor, bytes: Option<u64>) -> Vec<Compared> {
        let (key, members) = (&shard.founding_key, &shard.members.all());
        let mut found: Vec<_> = members
            .iter()
            .map(|node| Compared { shard: shard.shard, node: *node, checksum: None, agrees: None })
            .collect();
        if !self.places() {
            return found;
        }
        let leader = self.router.leader(key).unwrap_or(self.identity.node);
        let logged = self.order(leader, &Call::Checkpoint(key.clone()), CHECKPOINT_WAIT_MAX).await;
        let Some(number) = tried("a checkpoint", logged.inspect_err(|_| self.router.mark_stale(key))) else {
            return found;
        };
        let wait_max = hash_wait_max(bytes.unwrap_or(0));
        let answers =
            self.order_all::<u64>(members.clone(), &Call::Checksum(shard.shard, number), wait_max).await;
        let sums: Vec<Option<u64>> = answers.into_iter().map(|(_, sum)| sum.ok()).collect();
        let majority = sum_of_most_voters(&shard.members, &sums);
        if sums.iter().flatten().min() != sums.iter().flatten().max() {
            tracing::error!(shard = %shard.shard, ?members, ?sums, "replicas differ");
        }
        for (replica, sum) in found.iter_mut().zip(sums) {
            (replica.checksum, replica.agrees) = (sum, sum.zip(majority).map(|(a, b)| a == b));
            if replica.agrees == Some(false) {
                tried(
                    "telling a replica that it differs",
                    self.order::<()>(replica.node, &Call::Differs(shard.shard), SECOND).await,
                );
            }
        }
        metrics::counter!("isochrone_scrubbed_shards_total").increment(1);
        found
    }

    /// The leader draws the number: a request that arrives twice must not give two entries the same one.
    pub(in crate::cluster) async fn checkpoint(&self, key: &[u8]) -> Result<u64, Error> {
        let number = self.env.random.next_u64();
        self.local.administer(key, Admin::Checkpoint(number)).await.map_err(error)?;
        Ok(number)
    }

    pub(in crate::cluster) async fn checksum(&self, shard: ShardId, number: u64) -> Result<u64, Error> {
        let shards = self.local.shards();
        let applied = shards.changed().until(|| shards.get(shard).is_none_or(|s| s.has_checkpoint(number)));
        self.env.timer.timeout(APPLY_WAIT_MAX, applied).await;
        if let Some(shard) = shards.get(shard) {
            let hash = move || shard.checksum(number)?.map(|sum| shard.measure().map(|_| sum)).transpose();
            if let Some(sum) = on_disk(hash).await? {
                return Ok(sum);
            }
        }
        Err(Error::Unavailable(format!("the replica of shard {shard} has not reached the checkpoint")))
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::NodeId;

    use super::*;

    #[test]
    fn the_wait_for_a_hash_grows_with_the_shard() {
        assert_eq!(hash_wait_max(0), Duration::from_secs(60));
        for bytes in [1 << 30, 1 << 40, u64::MAX] {
            let twice_from_a_slow_disk = Duration::from_secs(bytes / (10 << 20) * 2);
            assert!(hash_wait_max(bytes) > twice_from_a_slow_disk, "{bytes}");
        }
    }

    #[test]
    fn learners_neither_make_a_majority_nor_prevent_one() {
        let members =
            Members { learners: [1, 5].map(NodeId).into(), ..[2, 3, 4].map(NodeId).to_vec().into() };
        let (good, bad) = (Some(1), Some(2));
        assert_eq!(sum_of_most_voters(&members, &[bad, bad, good, good, bad]), good);
        assert_eq!(sum_of_most_voters(&members, &[None, bad, good, good, None]), good);
        assert_eq!(sum_of_most_voters(&members, &[good, good, None, bad, good]), None);
    }
}
