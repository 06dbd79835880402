//! The system keys that belong to a table or a database: sequences, notifications, and the record of advisory
//! locks. They keep their keys, and follow a zone that has a home region (ADR 117).
//!
//!     meta range ── at the first home ──▶ one shard for all movable keys ── splits ──▶ one for each zone
//!
//! Invariant PL12: the movable keys of a zone with a home come to lie in one shard of that zone, and all
//! others in one shard of the cluster's. The meta range loses them once and whole, so its ranges stay few.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use isochrone_base::keyspace::MOVABLE_SYSTEM_KEYS;
use isochrone_base::{Key, KeyRange, RangeSet, bank};

use crate::{Shard, Spans, Survey, Target, Zone};

/// Ranges with a home under each prefix. Further ones stay in the cluster's zone, because a shard's
/// descriptor travels whole.
const RANGES_MAX: usize = 256;
/// Settings that concern rows. Zones that differ only in these share a shard.
const OF_ROWS: [&str; 3] = ["gc.ttlseconds", "range_max_bytes", "global_reads"];

/// All keys that may leave the meta range.
pub(crate) fn movable_keys() -> RangeSet {
    RangeSet::from_iter(MOVABLE_SYSTEM_KEYS.map(KeyRange::prefix))
}

/// The zones with a home, by first key. Each ends at the next key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Homes(BTreeMap<Key, Option<Arc<Zone>>>);

impl Homes {
    /// Later settings win.
    pub fn new(default: &Zone, widest_first: &[(Target, &str, &str)], spans: &Spans) -> Homes {
        let (mut homes, movable) = (Homes::default(), movable_keys());
        let default = Arc::new(Zone { global_reads: false, ..default.clone() });
        for (target, name, value) in widest_first.iter().filter(|(_, name, _)| !OF_ROWS.contains(name)) {
            let own = spans.get(target).into_iter().flatten().filter(|span| movable.contains_range(span));
            for span in &RangeSet::from_iter(own.cloned()) {
                for key in [&span.start, &span.end] {
                    homes.0.insert(key.clone(), homes.zone(key).cloned());
                }
                for (_, zone) in homes.0.range_mut(span.start.clone()..span.end.clone()) {
                    let zone = zone.get_or_insert_with(|| default.clone());
                    let _checked_when_set = Arc::make_mut(zone).set(name, value);
                }
            }
        }
        homes.0.values_mut().for_each(|zone| _ = zone.take_if(|zone| zone.home().is_none()));
        homes.join_equals();
        for keys in &movable {
            let zones = homes.0.range_mut(keys.start.clone()..keys.end.clone()).map(|(_, zone)| zone);
            zones.filter(|zone| zone.is_some()).skip(RANGES_MAX).for_each(|zone| *zone = None);
        }
        homes.join_equals();
        homes
    }

    fn join_equals(&mut self) {
        let mut before = None;
        self.0.retain(|_, zone| std::mem::replace(&mut before, zone.clone()) != *zone);
    }

    pub fn zone(&self, key: &[u8]) -> Option<&Arc<Zone>> {
        self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?.1.as_ref()
    }

    /// The keys inside a range at which another home begins.
    pub fn boundaries<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Key> {
        let behind = self.0.range::<Key, _>((Bound::Excluded(&range.start), Bound::Unbounded));
        behind.map(|(key, _)| key).take_while(|key| range.contains(key))
    }

    /// Those of some keys that lie in another zone than the first of them.
    fn strays(&self, keys: &RangeSet) -> RangeSet {
        let ranges = || self.0.iter().zip(self.0.keys().skip(1));
        let range = |((start, _), end): ((&Key, _), &Key)| KeyRange::new(start.clone(), end.clone());
        match self.zone(keys.start()) {
            Some(own) => {
                let alike = ranges().filter(|((_, zone), _)| zone.as_ref() == Some(own));
                keys.without(&alike.map(range).collect())
            }
            None => keys.intersection(&ranges().filter(|((_, zone), _)| zone.is_some()).map(range).collect()),
        }
    }
}

fn is_meta_range(shard: &Shard) -> bool {
    shard.at.ranges.start().is_empty()
}

fn system_shards(survey: &Survey) -> impl Iterator<Item = (usize, &Shard)> {
    survey.shards.iter().enumerate().filter(|(_, shard)| shard.at.is_system())
}

/// The keys that have to leave their shards, which are named by their places in the survey.
pub(crate) fn splits(survey: &Survey) -> Vec<(usize, RangeSet)> {
    let split = |(at, shard): (usize, &Shard)| {
        let keys = match survey.policy.homes.strays(&shard.at.ranges) {
            strays if strays.is_empty() || bank::has("sequences-ignore-their-zone") => return None,
            _ if is_meta_range(shard) => movable_keys().intersection(&shard.at.ranges),
            strays => strays,
        };
        Some((at, keys))
    };
    system_shards(survey).filter_map(split).collect()
}

/// The groups of shards that have one zone, each with its oldest shard first.
pub(crate) fn merges(survey: &Survey) -> Vec<Vec<usize>> {
    let homes = &survey.policy.homes;
    let mut shards = Vec::from_iter(system_shards(survey).filter(|(_, shard)| {
        !is_meta_range(shard) && !shard.pinned && homes.strays(&shard.at.ranges).is_empty()
    }));
    shards.sort_by_key(|(_, shard)| shard.at.shard);
    let mut groups: Vec<(Option<&Arc<Zone>>, Vec<usize>)> = Vec::new();
    for (at, shard) in shards {
        let zone = homes.zone(shard.at.ranges.start());
        match groups.iter_mut().find(|(other, _)| *other == zone) {
            Some((_, group)) => group.push(at),
            None => groups.push((zone, vec![at])),
        }
    }
    let groups = groups.into_iter().map(|(_, group)| group);
    groups.filter(|group| group.len() > 1 && !bank::has("each-sequence-keeps-a-shard")).collect()
}
