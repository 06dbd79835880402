//! Garbage collection of old versions. A shard's leader raises its threshold, and each replica removes what lies below.
//!
//! A version is kept for its zone's `gc.ttlseconds` after it was replaced, and for as long as a slot needs it. The threshold rises in
//! steps of a sixteenth of that time, and stops above the shard's last write. So an idle shard is neither woken nor read.
//!
//! How it fails: while the settings or the slots cannot be read, no threshold rises.

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::{KeyRange, ShardId, Timestamp};
use isochrone_kv::KvStore;
use isochrone_net::BoxFuture;
use isochrone_placement::Policy;
use isochrone_shard::ShardState;

use crate::node::Node;

/// Steps in which a threshold passes the time for which versions are kept.
const STEPS_PER_TTL: u64 = 16;
/// Longest wait for the settings and the slots, and for one shard's entry.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Reads the timestamp that no GC threshold may pass, because consumers of the global log need what follows.
pub type ReadProtected = fn(&dyn KvStore) -> BoxFuture<'_, Result<Timestamp, isochrone_types::Error>>;

/// See the module.
#[derive(Default)]
pub(crate) struct Collector {
    /// The threshold below which each replica here holds nothing any more.
    swept: tokio::sync::Mutex<BTreeMap<ShardId, Timestamp>>,
}

/// Is it worth an entry to raise a threshold `to` there? `newest`: the shard's last write.
fn is_due(threshold: Timestamp, newest: Timestamp, to: Timestamp, ttl_us: u64) -> bool {
    threshold < newest && to >= newest.min(threshold.plus_micros(ttl_us / STEPS_PER_TTL))
}

impl Collector {
    /// One round.
    pub(crate) async fn collect(
        &self,
        node: &Node,
        ttl: Duration,
        read_protected: ReadProtected,
    ) -> anyhow::Result<()> {
        let raised = raise_thresholds(node, ttl, read_protected).await;
        let (shards, mut swept) = (node.local.shards(), self.swept.lock().await);
        swept.retain(|shard, _| shards.get(*shard).is_some());
        for ShardState { shard, gc_threshold, .. } in shards.states_light() {
            if swept.get(&shard).copied().unwrap_or(Timestamp::MIN) == gc_threshold {
                continue;
            }
            let mut resume = None;
            loop {
                let shards = shards.clone();
                let pass = crate::blocking(move || shards.collect_garbage(shard, resume));
                resume = pass.await.map_err(anyhow::Error::msg)??;
                if resume.is_none() {
                    break;
                }
            }
            swept.insert(shard, gc_threshold);
        }
        raised
    }
}

async fn raise_thresholds(node: &Node, ttl: Duration, read_protected: ReadProtected) -> anyhow::Result<()> {
    let (cluster, now) = (&node.cluster, node.clock.latest());
    let next = |shard: &ShardState, policy: &Policy, protected: Timestamp| {
        let longest = shard.ranges.iter().map(|range| policy.ttl(range, ttl)).max()?;
        let ttl_us = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
        let to = now.minus_micros(ttl_us).min(protected);
        is_due(shard.gc_threshold, shard.newest, to, ttl_us).then_some(to)
    };
    let (mut due, known) = (node.local.shards().states_light(), cluster.placing.known());
    due.retain(|s| {
        s.serving && known.as_ref().is_none_or(|policy| next(s, policy, Timestamp::MAX).is_some())
    });
    if due.is_empty() {
        return Ok(());
    }
    let policy = cluster.within(WAIT_MAX, cluster.policy()).await?;
    let protected = cluster.within(WAIT_MAX, async { Ok(read_protected(&*node.store).await) }).await??;
    for shard in due {
        let Some(to) = next(&shard, &policy, protected) else { continue };
        let key = KeyRange::point(shard.ranges.start());
        let raised = async { node.local.raise_gc_threshold(&key, to).await.map_err(crate::services::error) };
        if let Err(error) = cluster.within(WAIT_MAX, raised).await {
            tracing::debug!(shard = %shard.shard, %error, "the GC threshold was not raised; tried again");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_threshold_rises_in_steps_and_stops_at_the_last_write() {
        let at = Timestamp::from_micros;
        let mut steps = vec![0];
        for to in 0..10_000 {
            steps.extend(is_due(at(steps[steps.len() - 1]), at(250), at(to), 1_600).then_some(to));
        }
        assert_eq!(steps, [0, 100, 200, 250]);
    }
}
