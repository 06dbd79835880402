//! The rules for tables without a primary key, whose new rows can follow their transactions (ADR 102).
//!
//! The other rules do not see these rows. A *host* is a shard that a transaction has written to before it
//! appends one. If one shard can do the work of all those transactions, their shards merge with the end of
//! the table, and its rows stay in order. Otherwise a [lane](crate::row_ids) is split off for each host, and
//! merged with it.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::{Key, RangeSet, bank};

use super::{Regrouping, SplitReason, Step};
use crate::Survey;
use crate::affinity::Affinity;
use crate::row_ids::{self, LANE_IDS, LANES, PLAIN};
use crate::traffic::SAMPLES_MIN;

/// The rows of a lane are old if they span so many times the numbers that the samples do.
const OLD_SPANS_MIN: i64 = 8;

/// The sampled appends to one table.
pub(super) struct Appends<'a> {
    table: u32,
    /// How many of them each host has.
    hosts: BTreeMap<usize, usize>,
    /// The other keys of their commits.
    written: Vec<&'a Key>,
    /// The lowest and the highest of their numbers.
    numbers: [i64; 2],
    /// The shard with the end of the plain ids.
    end: usize,
    /// Some lane has left that shard.
    is_spread: bool,
}

impl<'a> Appends<'a> {
    /// Of all tables that have enough.
    pub fn all(survey: &'a Survey, affinity: &Affinity) -> Vec<Appends<'a>> {
        let mut tables = BTreeMap::new();
        let samples = survey.traffic.samples.iter();
        for (sample, append) in samples.flat_map(|sample| std::iter::repeat(sample).zip(&sample.appends)) {
            let (table, number) = (append.table, append.number);
            let places = [&append.host[..], &row_ids::last_key(table, PLAIN)].map(|key| affinity.place(key));
            let [Some(host), Some(end)] = places else { continue };
            let all = tables.entry(table).or_insert_with(|| Appends {
                table,
                hosts: BTreeMap::new(),
                written: Vec::new(),
                numbers: [number; 2],
                end,
                is_spread: !survey.shards[end].at.ranges.contains_range(&row_ids::lane_keys(table)),
            });
            *all.hosts.entry(host).or_default() += 1;
            all.written
                .extend(sample.keys.iter().filter(|access| access.is_committed).map(|access| &access.key));
            all.numbers = [number.min(all.numbers[0]), number.max(all.numbers[1])];
        }
        tables.into_values().filter(|all| all.hosts.values().sum::<usize>() >= SAMPLES_MIN).collect()
    }
}

impl Regrouping<'_> {
    fn lane_of(&self, at: usize, appends: &Appends) -> Option<i64> {
        row_ids::lane_of(&self.shard(at).at.ranges, appends.table)
    }

    /// The shards of the appending commits and of the end of the table, if they can be one.
    fn gathering(&self, appends: &Appends) -> Option<Vec<usize>> {
        if appends.is_spread || bank::has("appends-never-gathered") {
            return None;
        }
        let written = appends.written.iter().filter_map(|key| self.affinity.place(key));
        let shards =
            BTreeSet::from_iter(written.filter(|at| !self.shard(*at).at.is_system()).chain([appends.end]));
        Some(Vec::from_iter(shards)).filter(|all| self.obstacle_of_component(all).is_none())
    }

    /// Rule 5.
    pub(super) fn gather_appends(&mut self, tables: &[Appends]) {
        for appends in tables {
            if let Some(shards) = self.gathering(appends)
                && shards.len() > 1
                && shards.iter().all(|at| !self.is_taken[*at])
            {
                self.add(Step::Merge(shards));
            }
        }
    }

    /// Where a step parts appending commits from the end of a whole table, their side gets a lane. Otherwise
    /// rule 5 would undo the step (PL4).
    pub(super) fn add_lanes_to_splits(&mut self, tables: &[Appends]) {
        for step in &mut self.steps {
            let Step::Split(at, side, _) = step else { continue };
            let ranges = &self.survey.shards[*at].at.ranges;
            for appends in tables.iter().filter(|appends| appends.end == *at && !appends.is_spread) {
                let has_end = side.contains(&row_ids::last_key(appends.table, PLAIN));
                let is_parted = |key: &&Key| ranges.contains(key) && side.contains(key) != has_end;
                if appends.written.iter().any(is_parted) && !bank::has("split-leaves-no-lane") {
                    let lane = RangeSet::from(row_ids::keys(appends.table, LANES[0]..LANES[1]));
                    *side = if has_end { side.without(&lane) } else { side.union(&lane) };
                }
            }
        }
    }

    /// The rows that a host has appended before the samples began, if it has done so for long. A large shard
    /// gives these up first: a cut between its tenants would leave them all on one side.
    pub(super) fn old_rows(&self, at: usize, tables: &[Appends]) -> Option<RangeSet> {
        let ranges = &self.shard(at).at.ranges;
        tables.iter().filter(|appends| appends.hosts.contains_key(&at)).find_map(|appends| {
            let (lane, [lowest, highest]) = (self.lane_of(at, appends)?, appends.numbers);
            let old = lowest - OLD_SPANS_MIN * (highest - lowest + 1);
            let has_old = old > 0 && ranges.contains(&row_ids::key(appends.table, lane + old));
            (has_old && !bank::has("old-rows-stay-in-their-lane"))
                .then(|| ranges.within(&row_ids::keys(appends.table, lane..lane + lowest)))
        })
    }

    /// Rule 6.
    pub(super) fn give_lanes(&mut self, tables: &[Appends]) {
        for appends in tables {
            let hosts = appends.hosts.iter().filter(|(_, count)| **count >= SAMPLES_MIN).map(|(at, _)| *at);
            let needy = Vec::from_iter(hosts.filter(|at| self.lane_of(*at, appends).is_none()));
            if needy.is_empty() || self.gathering(appends).is_some() || bank::has("hosts-get-no-lane") {
                continue;
            }
            let free = self.free_lanes(appends);
            for may_move in [false, true] {
                needy.iter().for_each(|at| self.merge_lane(*at, appends, &free, may_move));
            }
            if let Some(step) = needy.iter().find_map(|at| self.split_lane(*at, appends, *free.first()?)) {
                self.add(step);
            }
        }
    }

    /// The lanes that no host uses, each with the shard of its end. Those come last that a shard would use if
    /// it were a host again.
    fn free_lanes(&self, appends: &Appends) -> Vec<(i64, usize)> {
        let holder = |lane: i64| Some((lane, self.affinity.place(&row_ids::last_key(appends.table, lane))?));
        let (mut kept, mut free): (Vec<_>, Vec<_>) = LANES
            .into_iter()
            .filter_map(holder)
            .partition(|(lane, at)| self.lane_of(*at, appends) == Some(*lane));
        kept.retain(|(_, at)| !appends.hosts.contains_key(at) && !bank::has("idle-lanes-are-not-reused"));
        free.append(&mut kept);
        free
    }

    /// Merges a host with a shard that holds nothing but a free lane.
    fn merge_lane(&mut self, host: usize, appends: &Appends, free: &[(i64, usize)], may_move: bool) {
        let destination = |at: usize| self.survey.destination(self.shard(at));
        let fits = |&&(lane, at): &&(i64, usize)| {
            !self.is_taken[at]
                && (may_move || destination(at) == destination(host))
                && row_ids::keys(appends.table, lane..lane + LANE_IDS)
                    .contains_range(&self.shard(at).at.ranges.hull())
                && self.obstacle(&[host, at], f64::INFINITY).is_none()
        };
        if !self.is_taken[host]
            && let Some(&(_, at)) = free.iter().find(fits)
        {
            self.add(Step::Merge(vec![host, at]));
        }
    }

    /// Splits a free lane off, if this host could then merge with it.
    fn split_lane(&self, host: usize, appends: &Appends, (lane, at): (i64, usize)) -> Option<Step> {
        let (holder, table) = (self.shard(at), appends.table);
        // Lanes leave in ascending order. So one that is apart from the last has been in use, and has rows.
        let is_unused = holder.at.ranges.contains_range(&row_ids::keys(table, lane..LANES[255] + LANE_IDS));
        let first = if is_unused { lane } else { lane + appends.numbers[0] };
        let keys = holder.at.ranges.within(&row_ids::keys(table, first..lane + LANE_IDS));
        let may_split =
            !self.is_taken[host] && !self.is_taken[at] && !holder.pinned && keys != holder.at.ranges;
        let may_merge = || {
            self.obstacle_with(&[host], &keys, f64::INFINITY).is_none() || bank::has("lane-cut-for-nobody")
        };
        (may_split && may_merge()).then(|| Step::Split(at, keys.clone(), SplitReason::Alignment))
    }

    /// A sentence for each table to which a host appends in another shard.
    pub(super) fn explain_appends(&self, at: usize) -> Vec<String> {
        let explain = |appends: Appends| {
            let count = appends.hosts.get(&at).filter(|_| self.lane_of(at, &appends).is_none())?;
            let (table, end) = (appends.table, self.shard(appends.end).at.shard);
            Some(format!(
                "{count} sampled transactions also add rows without a primary key to table {table} in shard {end}"
            ))
        };
        Appends::all(self.survey, &self.affinity).into_iter().filter_map(explain).collect()
    }
}
