//! `isochrone recover`: the last resort when a majority of a shard's voters is lost for good.
//!
//! The replica with the longest log becomes the whole group, and the lost nodes are fenced. Commits that only they held are gone, and
//! a transaction over several shards may be left in part. It needs no quorum until it fences.

use std::collections::BTreeMap;

use isochrone_base::{KeyRange, NodeId, RangeSet, ShardId, bank, version};
use isochrone_consensus::LogEnd;
use isochrone_kv::Error;
use isochrone_placement::{Descriptor, current};

use crate::cluster::background::ended;
use crate::cluster::calls::Call;
use crate::cluster::leaders::META_SHARD;
use crate::cluster::routes::descriptor;
use crate::cluster::{Cluster, SILENT_AFTER};

/// A replica, where its log ends, and the timestamp up to which it lacks nothing.
type Remnant = (Descriptor, (LogEnd, u64));

impl Cluster {
    pub(in crate::cluster) async fn log_ends(&self) -> Result<Vec<Remnant>, Error> {
        let groups = self.groups.status().await.map_err(ended)?;
        let remnants = groups.into_iter().filter(|(_, g)| !g.members.is_empty()).filter_map(|(id, g)| {
            let shard = self.local.shards().get(id)?;
            Some((
                descriptor(shard.meta()),
                ((g.last_term, g.last_index), shard.state_light().resolved.micros()),
            ))
        });
        Ok(remnants.collect())
    }

    pub(in crate::cluster) async fn force(&self, shard: ShardId) -> Result<(), Error> {
        tracing::warn!(%shard, "this replica becomes the whole group, as an operator asks");
        self.groups.force(shard).await.map_err(ended)?.map_err(Error::Unavailable)
    }

    /// The meta range may lose what gateways hold under their leases, such as advisory locks (LV11).
    async fn close_leases(&self) -> Result<(), Error> {
        if !self.version().has(version::LEASE_SUPPORT) || bank::has("lease-outlives-recovery") {
            return Ok(());
        }
        let answers =
            self.order_all::<()>(Vec::from_iter(self.live()), &Call::CloseLease, SILENT_AFTER).await;
        answers.into_iter().try_for_each(|(_, answer)| answer)
    }

    /// Says what may be gone. With `act` it does one round; `Unavailable` until everything is done.
    pub async fn recover(&self, lost: &[NodeId], act: bool) -> Result<Vec<String>, Error> {
        if !self.places() {
            return Err(Error::NoSuch(version::refusal_with_hint("recovery")));
        }
        if self.env.clock.monotonic_ns() < self.started_ns + SILENT_AFTER.as_nanos() as u64 {
            return Err(Error::Unavailable("this node has just started".into()));
        }
        let live = self.live();
        if let Some(node) = lost.iter().find(|n| live.contains(n)) {
            return Err(Error::NoSuch(format!("node {node} is not lost: it was heard just now")));
        }
        let mut best: BTreeMap<ShardId, (NodeId, Remnant)> = BTreeMap::new();
        for (node, answer) in
            self.order_all::<Vec<Remnant>>(Vec::from_iter(live.clone()), &Call::LogEnds, SILENT_AFTER).await
        {
            for remnant in answer? {
                if best
                    .get(&remnant.0.shard)
                    .is_none_or(|(_, known)| (known.1.0, known.0.epoch) < (remnant.1.0, remnant.0.epoch))
                {
                    best.insert(remnant.0.shard, (node, remnant));
                }
            }
        }
        let shards = current(best.into_values().collect(), |(_, (shard, _))| {
            (&shard.ranges, &shard.founding_key, shard.epoch)
        });
        let mut voters = shards.iter().flat_map(|(_, (shard, _))| shard.members.voting());
        if let Some(node) = voters.find(|n| !lost.contains(n) && !live.contains(n)) {
            return Err(Error::NoSuch(format!("node {node} does not answer: start it, or name it as lost")));
        }
        let is_lost = |side: &[NodeId]| {
            !side.is_empty() && 2 * side.iter().filter(|n| lost.contains(n)).count() >= side.len()
        };
        let (mut lines, mut forced) = (Vec::new(), 0);
        let held = RangeSet::from_iter(shards.iter().flat_map(|(_, (shard, _))| &shard.ranges).cloned());
        for (node, (shard, ((_, index), complete_us))) in shards {
            if is_lost(&shard.members.voters) || is_lost(&shard.members.outgoing) {
                lines.push(format!(
                    "shard {}: goes on from entry {index} on node {node}; commits after {} (seconds since 1970) may be gone",
                    shard.shard,
                    complete_us / 1_000_000
                ));
                if act {
                    if shard.shard == META_SHARD {
                        self.close_leases().await?;
                    }
                    self.order::<()>(node, &Call::Force(shard.shard), SILENT_AFTER).await?;
                    forced += 1;
                }
            }
        }
        for gap in &RangeSet::from(KeyRange::all()).without(&held) {
            lines.push(format!("keys from {:02x?}: no replica is left; they stay unavailable", gap.start));
        }
        if forced > 0 {
            // The ends of their logs may hold splits.
            let subject = if forced == 1 { "1 shard is".into() } else { format!("{forced} shards are") };
            return Err(Error::Unavailable(format!("{subject} being recovered")));
        }
        if act {
            self.remove_lost(lost).await?;
        }
        Ok(lines)
    }
}
