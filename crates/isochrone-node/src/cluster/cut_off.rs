//! What a node without a schema lease can still read: the past, at the replicas that it reaches. The rules are CUT1 to CUT3
//! in `isochrone_gateway::cut_off`.
//!
//! How it fails: a replica on a node that has long been silent is left out. A read that needs it fails after a
//! few attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use isochrone_base::{Key, KeyRange, NodeId, Timestamp, bank};
use isochrone_shard::api::ShardClient;

use super::calls::Call;
use super::{Cluster, OFFSET_MAX, SILENT_AFTER};

/// Longest wait for another node's replicas.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// Up to when a replica can be read, and since when it is intact. `None`: the node has no such replica.
type Readable = Option<(Timestamp, Timestamp)>;

impl Cluster {
    /// Says so if this node has no lease, and serves reads of the past all the same.
    pub fn describe_cut_off(&self) -> Option<String> {
        self.liveness.gateway()?.describe_cut_off()
    }

    /// Tells this node's transactions whether it is cut off. To be called several times a second.
    pub(super) fn note_cut_off(&self) {
        if let Ok(store) = self.store() {
            store.coordinator().set_cut_off(!self.has_contact() && self.describe_cut_off().is_some());
        }
    }

    /// Answers [`Call::Readable`].
    pub(super) fn readable_at(&self, keys: &[Key]) -> Vec<Readable> {
        keys.iter().map(|key| self.local.readable_and_intact(key)).collect()
    }

    /// See `Placement::readable_within_reach`. All replicas are asked, because any of them may answer a read.
    pub(super) async fn readable_at_replicas(
        &self,
        ranges: &[KeyRange],
        since: Timestamp,
        began_ns: u64,
    ) -> Option<Timestamp> {
        let (own, mut asked) = (self.identity.node, BTreeMap::<NodeId, Vec<Key>>::new());
        let may_have_served = |node: NodeId| {
            let heard_ns = self.peers_lock().get(&node).map(|peer| peer.heard_ns);
            node == own || heard_ns.is_some_and(|ns| ns + SILENT_AFTER.as_nanos() as u64 > began_ns)
        };
        for range in ranges {
            for key in self.router.route(range).into_iter().map(|part| part.intersect(range).start) {
                let members =
                    self.router.descriptor(&key).map(|shard| shard.members.all()).unwrap_or_default();
                for node in
                    members.into_iter().filter(|node| may_have_served(*node) || self.is_connected(*node))
                {
                    asked.entry(node).or_default().push(key.clone());
                }
            }
        }
        let ask = |(node, keys): (NodeId, Vec<Key>)| async move {
            let answer =
                self.order::<Vec<Readable>>(node, &Call::Readable(keys.clone()), ANSWER_WAIT_MAX).await;
            (node, answer.ok().map(|answer| keys.into_iter().zip(answer)))
        };
        // The replica here goes first, and otherwise the one that lags most.
        let mut parts = BTreeMap::<Key, (bool, Timestamp)>::new();
        for (node, answers) in join_all(asked.into_iter().map(ask)).await {
            if answers.is_none() && may_have_served(node) && !bank::has("silent-replica-counts-as-intact") {
                return None;
            }
            let answers = answers.into_iter().flatten();
            for (key, (readable, intact_since)) in answers.filter_map(|(key, answer)| Some((key, answer?))) {
                // Its clock may be behind that of who has cleared it.
                let is_intact = intact_since.plus_micros(OFFSET_MAX.as_micros() as u64) < since;
                if !is_intact && !bank::has("stale-read-of-a-cleared-replica") {
                    return None;
                }
                let part = parts.entry(key).or_insert((true, Timestamp::MAX));
                *part = (*part).min((node != own, readable));
            }
        }
        Some(parts.into_values().map(|(_, readable)| readable).min().unwrap_or(Timestamp::MAX))
    }
}
