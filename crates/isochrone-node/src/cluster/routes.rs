//! The route cache, which locates keys that have no replica on this node (ADR 14).
//!
//! A leader announces its shard's descriptor to all nodes when it changes. Who is asked for a key in vain answers with the descriptor
//! that it knows. When that leads nowhere either, all nodes are asked. No lookup goes through the meta range.
//!
//! All of it may be lost or old: a wrong route costs a hop.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, ShardId, Term};
use isochrone_placement::Descriptor;
use isochrone_shard::ShardMeta;

use super::Cluster;
use super::calls::Call;
use super::message::{Ask, Kind, Message, ReplicaStatus};

/// Ranges remembered; past it the cache begins anew.
pub(super) const ROUTES_MAX: usize = 100_000;
/// Keys that are asked for at a time; the others are when they are missed again.
const STALE_KEYS_MAX: usize = 64;
/// Longest wait for a node to say where keys live.
const LOCATE_WAIT_MAX: Duration = Duration::from_millis(500);
/// Descriptors in one announcement.
const ANNOUNCED_MAX: usize = 256;

/// What a replica says of its shard.
pub(crate) fn descriptor(meta: ShardMeta) -> Descriptor {
    let ShardMeta { shard, ranges, founding_key, epoch, members, leader, applied_term: term, .. } = meta;
    Descriptor { shard, ranges, founding_key, epoch, members, leader, term }
}

impl From<ReplicaStatus> for Descriptor {
    fn from(
        ReplicaStatus { shard, ranges, founding_key, epoch, members, leader, term, .. }: ReplicaStatus,
    ) -> Descriptor {
        Descriptor { shard, ranges, founding_key, epoch, members, leader, term }
    }
}

/// What was heard of shards. The ranges do not overlap.
#[derive(Default)]
pub(super) struct Routes {
    /// Each under the start of each of its ranges.
    by_start: BTreeMap<Key, Arc<Descriptor>>,
    /// Keys whose route led nowhere. It stays until a better one is heard.
    pub(super) stale: BTreeSet<Key>,
}

impl Routes {
    pub(super) fn len(&self) -> usize {
        self.by_start.len()
    }

    pub(super) fn at(&self, key: &[u8]) -> Option<&Descriptor> {
        let (_, route) =
            self.by_start.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        route.ranges.contains(key).then_some(route)
    }

    pub(super) fn mark_stale(&mut self, key: &[u8]) {
        if self.stale.len() < STALE_KEYS_MAX {
            self.stale.insert(key.to_vec());
        }
    }

    /// Takes a descriptor in, unless a newer one is known. The other keys of an older one stay: its nodes
    /// know where they went.
    pub(super) fn hear(&mut self, heard: Descriptor) -> bool {
        if self.len() >= ROUTES_MAX {
            self.by_start.clear();
        }
        let mut old: BTreeMap<&[u8], &Arc<Descriptor>> = BTreeMap::new();
        for range in &heard.ranges {
            let before = self.by_start.range::<Key, _>(..&range.start).next_back();
            let inside =
                self.by_start.range::<Key, _>(&range.start..).take_while(|(start, _)| range.contains(start));
            let overlapping = before.into_iter().chain(inside).filter(|(_, d)| d.ranges.overlaps(range));
            old.extend(overlapping.map(|(_, d)| (d.ranges.start(), d)));
        }
        let old = Vec::from_iter(old.into_values().cloned());
        let age = |d: &Descriptor| (d.epoch, d.term, d.leader.is_some());
        if old.iter().any(|d| age(d) > age(&heard)) {
            return false;
        }
        for old in old {
            old.ranges.iter().for_each(|range| _ = self.by_start.remove(&range.start));
            let ranges = old.ranges.without(&heard.ranges);
            // Commits take one piece for each of these ranges until the shard is heard of again.
            if ranges.len() > 1 {
                self.mark_stale(ranges.start());
            }
            // Only its nodes count from here on. It has to stay a descriptor that any release can read.
            for range in &ranges {
                let (ranges, founding_key) = (range.clone().into(), range.start.clone());
                self.insert(Descriptor { ranges, founding_key, ..Descriptor::clone(&old) });
            }
        }
        self.stale.retain(|key| !heard.ranges.contains(key));
        self.insert(heard);
        true
    }

    fn insert(&mut self, route: Descriptor) {
        let route = Arc::new(route);
        self.by_start.extend(route.ranges.iter().map(|range| (range.start.clone(), route.clone())));
    }
}

impl Cluster {
    /// Tells all nodes of the shards led here that have changed. `told`: epoch and term of each, as it was announced.
    pub(super) fn announce_routes(&self, told: &mut BTreeMap<ShardId, (u64, Term)>) {
        let shards = self.local.shards();
        if told.len() > 2 * shards.counts().1 {
            told.retain(|shard, _| shards.get(*shard).is_some());
        }
        let led = shards.active().into_iter().filter(|s| s.leads()).map(|s| descriptor(s.meta()));
        let changed: Vec<_> =
            led.filter(|d| told.insert(d.shard, (d.epoch, d.term)) != Some((d.epoch, d.term))).collect();
        for some in changed.chunks(ANNOUNCED_MAX).filter(|_| self.places()) {
            let payload = Kind::Routes.wrap(&some.to_vec().encode());
            for node in self.others() {
                let _may_be_lost = self.network.send(node, payload.clone());
            }
        }
    }

    /// Asks all nodes where these keys live.
    pub(crate) async fn locate(&self, keys: Vec<Key>) {
        if keys.is_empty() {
            return;
        }
        if !self.places() {
            return self.learn_routes().await;
        }
        let call = &Call::Locate(keys);
        let asked = self.others().map(|node| async move {
            self.router
                .hear(self.order::<Vec<Descriptor>>(node, call, LOCATE_WAIT_MAX).await.unwrap_or_default());
        });
        futures_util::future::join_all(asked).await;
    }

    /// Asks all nodes where every key lives.
    pub(crate) async fn learn_routes(&self) {
        let Ok(services) = self.services() else { return };
        for (_, replicas) in services.ask_all::<Vec<ReplicaStatus>>(Ask::Replicas { bytes: false }).await {
            self.router.hear(replicas.into_iter().map(Descriptor::from).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_and_merges_leave_no_hole_and_old_news_change_nothing() {
        let mut routes = Routes::default();
        let mut hear = |shard, start: &str, end: &str, epoch| {
            let ranges = isochrone_base::KeyRange::new(start, end).into();
            routes.hear(Descriptor {
                shard: ShardId(shard),
                ranges,
                founding_key: start.into(),
                epoch,
                members: Default::default(),
                leader: None,
                term: 6,
            });
            [b"a", b"k", b"z"].map(|key| routes.at(key).unwrap().shard.0)
        };
        assert_eq!(hear(1, "", "", 1), [1, 1, 1]);
        assert_eq!(hear(2, "f", "p", 3), [1, 2, 1]);
        assert_eq!(hear(3, "p", "", 3), [1, 2, 3]);
        assert_eq!(hear(2, "f", "", 2), [1, 2, 3]);
        assert_eq!(hear(2, "f", "", 4), [1, 2, 2]);
        assert_eq!(hear(3, "p", "", 3), [1, 2, 2]);
    }
}
