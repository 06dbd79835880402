//! The sampled transactions laid over the present shards: how much work each has, and which commit together.
//!
//! Shards are named by their places in the survey. The work of some shards is that of all transactions that
//! use any of them, because a request costs about the same however few of a transaction's keys it has.

use std::collections::BTreeMap;

use isochrone_base::KeyRange;

use crate::Survey;
use crate::traffic::{Access, Sample, rate};

/// A commit that has one tenant in two shards.
pub(crate) struct Divided<'a> {
    pub tenant: &'a [u8],
    /// Its key in each.
    pub keys: [&'a Access; 2],
}

/// The commits that two shards have in common.
#[derive(Default)]
pub(crate) struct Edge<'a> {
    /// Those that an alignment would bring into one shard.
    pub divided: Vec<Divided<'a>>,
    /// The others.
    pub unaligned: Vec<&'a Sample>,
}

pub(crate) struct Affinity<'a> {
    survey: &'a Survey,
    /// The ranges of all shards in key order, if there are samples.
    ranges: Vec<(&'a KeyRange, usize)>,
    /// For each shard, the numbers of the samples that use it.
    users: Vec<Vec<usize>>,
    /// For each shard, the work of the commits that it shares with others, whatever the alignment.
    unaligned: Vec<u64>,
    /// The lower place comes first.
    pub edges: BTreeMap<[usize; 2], Edge<'a>>,
    /// The work of all samples.
    pub total: u64,
}

impl<'a> Affinity<'a> {
    pub fn of(survey: &'a Survey) -> Affinity<'a> {
        let (traffic, count) = (&*survey.traffic, survey.shards.len());
        let shards = survey.shards.iter().enumerate().filter(|_| !traffic.samples.is_empty());
        let mut ranges: Vec<(&KeyRange, usize)> =
            shards.flat_map(|(at, shard)| shard.at.ranges.iter().map(move |range| (range, at))).collect();
        ranges.sort_unstable();
        let (users, unaligned) = (vec![Vec::new(); count], vec![0; count]);
        let mut affinity = Affinity { survey, ranges, users, unaligned, edges: BTreeMap::new(), total: 0 };
        for (number, sample) in traffic.samples.iter().enumerate() {
            let place = |access: &'a Access| Some((affinity.place(&access.key)?, access));
            let mut keys = Vec::from_iter(sample.keys.iter().filter_map(place));
            keys.sort_by_key(|(at, _)| *at);
            keys.chunk_by(|a, b| a.0 == b.0).for_each(|keys| affinity.users[keys[0].0].push(number));
            keys.retain(|(_, access)| access.is_committed);
            affinity.add_commit(sample, &keys);
            affinity.total += sample.work();
        }
        affinity
    }

    /// The shard of a key.
    pub fn place(&self, key: &[u8]) -> Option<usize> {
        let (range, at) =
            self.ranges[..self.ranges.partition_point(|(range, _)| *range.start <= *key)].last()?;
        range.contains(key).then_some(*at)
    }

    fn add_commit(&mut self, sample: &'a Sample, keys: &[(usize, &'a Access)]) {
        let (traffic, pieces) = (&self.survey.traffic, || keys.chunk_by(|a, b| a.0 == b.0));
        let is_aligned = |[a, b]: &[&Access; 2]| {
            sample.tenant_of(a) == sample.tenant_of(b) && traffic.family_of(a) == traffic.family_of(b)
        };
        let mut unaligned = Vec::new();
        for (at, high) in pieces().enumerate() {
            for low in pieces().take(at) {
                let shards = [low[0].0, high[0].0];
                let edge = self.edges.entry(shards).or_default();
                match low.iter().flat_map(|a| high.iter().map(|b| [a.1, b.1])).find(is_aligned) {
                    Some(keys) => edge.divided.push(Divided { tenant: sample.tenant_of(keys[0]), keys }),
                    None => {
                        edge.unaligned.push(sample);
                        // No merge would spare a commit with the system keys.
                        if !self.survey.shards[shards[0]].at.is_system() {
                            unaligned.extend(shards);
                        }
                    }
                }
            }
        }
        unaligned.sort_unstable();
        unaligned.dedup();
        unaligned.into_iter().for_each(|at| self.unaligned[at] += sample.work());
    }

    /// The transactions that use any of these shards.
    pub fn samples(&self, shards: &[usize]) -> impl Iterator<Item = &'a Sample> + use<'a> {
        let mut numbers = Vec::from_iter(shards.iter().flat_map(|at| &self.users[*at]).copied());
        numbers.sort();
        numbers.dedup();
        let all = &self.survey.traffic.samples;
        numbers.into_iter().map(|number| &all[number])
    }

    pub fn work(&self, shards: &[usize]) -> u64 {
        self.samples(shards).map(Sample::work).sum()
    }

    /// Their part of all work.
    pub fn share(&self, shards: &[usize]) -> f64 {
        self.work(shards) as f64 / self.total.max(1) as f64
    }

    /// Does a third of its work lie in commits with other shards that no alignment would spare?
    pub fn is_entangled(&self, at: usize) -> bool {
        self.unaligned[at] > 0 && 3 * self.unaligned[at] >= self.work(&[at])
    }

    /// What the samples say of a shard, if it has any.
    pub fn describe(&self, at: usize) -> Option<String> {
        let ranges = &self.survey.shards[at].at.ranges;
        let commits_in = |sample: &Sample, is_inside: bool| {
            sample.keys.iter().any(|access| access.is_committed && ranges.contains(&access.key) == is_inside)
        };
        let commits = || self.samples(&[at]).filter(|sample| commits_in(sample, true));
        (!self.users[at].is_empty()).then(|| {
            format!(
                "it takes part in {:.0}% of the cluster's work and in {} commits a second, {} of them with other shards",
                100.0 * self.share(&[at]),
                rate(commits()),
                rate(commits().filter(|sample| commits_in(sample, false)))
            )
        })
    }
}
