//! How large and how busy a shard is, and where it would best be split. Volatile; placement is all that depends on it.
//!
//! The size is measured by reading the shard, and estimated in between from the bytes of its entries. The load is counted in windows.
//! A key splits the load if it was the median of one window's samples and still divides the next window's. So a single hot row is not
//! split, nor is the end of a table with ascending keys, nor are keys that transactions write together.

use std::collections::BTreeMap;

use isochrone_base::{Key, NodeId, RangeSet, Timestamp, keyspace};
use isochrone_storage::mvcc::{self, Space};

use crate::shard::Shard;

/// Length of a window, in nanoseconds.
const WINDOW_NS: u64 = 5_000_000_000;
/// Requests sampled in a window, at most. With fewer than a quarter of them nothing is concluded.
const SAMPLES_MAX: usize = 128;
/// One request in so many is sampled.
const SAMPLE_EVERY: u64 = 16;
/// Keys kept while a shard is measured, for each of its spaces; at the bound every other one goes.
const MARKS_MAX: usize = 512;

/// A shard's size and load, as its leader knows them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// Bytes of all versions when they were measured. `None`: not since the range changed or versions were removed.
    pub measured: Option<u64>,
    /// Bytes of entries applied since.
    pub written: u64,
    /// About the bytes of the versions that have expired since.
    pub expired: u64,
    /// Requests a second in the last window.
    pub load: u64,
    /// Of these, those of other gateways.
    pub remote: Vec<(NodeId, u64)>,
    /// The key that divides the load, if one does.
    pub divides_load: Option<Key>,
}

struct Sample {
    first: Key,
    /// The last key of a commit.
    last: Option<Key>,
}

/// What a shard counts.
#[derive(Default)]
pub(crate) struct Meter {
    pub(crate) usage: Usage,
    /// The GC threshold up to which `expired` has been counted.
    expired_to: Timestamp,
    since_ns: u64,
    requests: u64,
    remote: BTreeMap<NodeId, u64>,
    samples: Vec<Sample>,
    median: Option<Key>,
}

impl Meter {
    /// Counts a read, or with `last` a commit.
    pub(crate) fn count(&mut self, first: &[u8], last: Option<&[u8]>) {
        self.requests += 1;
        // Scattered, because clients repeat the same sequence of requests.
        let draw = self.requests.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if draw > u64::MAX / SAMPLE_EVERY {
            return;
        }
        let first = keyspace::partition_of(first).unwrap_or(first);
        let sample = Sample { first: first.to_vec(), last: last.map(<[u8]>::to_vec) };
        match self.samples.len() < SAMPLES_MAX {
            true => self.samples.push(sample),
            false => self.samples[(draw >> 32) as usize % SAMPLES_MAX] = sample,
        }
    }

    /// Counts a new GC threshold, as if the history's bytes were spread evenly up to the newest write.
    pub(crate) fn count_expiry(&mut self, history_bytes: u64, threshold: Timestamp, newest: Timestamp) {
        let from = std::mem::replace(&mut self.expired_to, threshold);
        let [passed, all] = [threshold.min(newest), newest].map(|to| u128::from(to.0.saturating_sub(from.0)));
        self.usage.expired += (u128::from(history_bytes) * passed / all.max(1)) as u64;
    }

    fn roll(&mut self, now_ns: u64) {
        let elapsed = now_ns.saturating_sub(self.since_ns);
        if self.since_ns == 0 {
            self.requests = 0;
        } else if elapsed < WINDOW_NS {
            return;
        }
        self.since_ns = now_ns.max(1);
        let rate = |n: u64| n.saturating_mul(1_000) / (elapsed / 1_000_000).max(1);
        self.usage.load = rate(std::mem::take(&mut self.requests));
        self.usage.remote =
            std::mem::take(&mut self.remote).into_iter().map(|(node, n)| (node, rate(n))).collect();
        let mut samples = std::mem::take(&mut self.samples);
        self.usage.divides_load = self.median.take().filter(|key| divides(key, &samples));
        samples.sort_by(|a, b| a.first.cmp(&b.first));
        self.median = samples.get(samples.len() / 2).map(|s| s.first.clone());
    }
}

/// Has each side a quarter of the requests, and do at most a quarter of the commits lie across?
fn divides(key: &Key, samples: &[Sample]) -> bool {
    let left = samples.iter().filter(|s| s.first < *key);
    let across = left.clone().filter(|s| s.last.as_ref() >= Some(key)).count();
    let commits = samples.iter().filter(|s| s.last.is_some()).count();
    let (all, left) = (samples.len(), left.count());
    all >= SAMPLES_MAX / 4 && 4 * left.min(all - left) >= all && 4 * across <= commits
}

impl Shard {
    /// Its size and load. To be called every few seconds while it is active.
    pub fn usage(&self) -> Usage {
        let meter = &mut self.lock().meter;
        meter.roll(self.clock.monotonic_ns());
        meter.usage.clone()
    }

    /// The engine's estimate of the bytes in these keys. It reads next to nothing.
    pub fn estimated_bytes(&self, keys: &RangeSet) -> u64 {
        keys.iter().map(|range| mvcc::approximate_bytes(&*self.engine, range)).sum()
    }

    /// About the bytes in each of these ranges, which are its own. A measured size is shared among them by
    /// the engine's estimates.
    pub fn bytes_by_range(&self, ranges: &RangeSet) -> Vec<u64> {
        let estimates = ranges.iter().map(|range| mvcc::approximate_bytes(&*self.engine, range));
        let Usage { measured: Some(measured), written, .. } = self.usage() else {
            return estimates.collect();
        };
        if ranges.len() == 1 {
            return vec![measured + written];
        }
        let weights = Vec::from_iter(estimates.map(|bytes| u128::from(bytes) + 1));
        let total: u128 = weights.iter().sum();
        weights.iter().map(|weight| (u128::from(measured + written) * weight / total) as u64).collect()
    }

    /// A request that is counted came from another gateway.
    pub fn count_remote(&self, gateway: NodeId) {
        *self.lock().meter.remote.entry(gateway).or_default() += 1;
    }

    /// Reads all its versions that have not expired. Answers their bytes, and the key nearest to their middle that the shard can be split at. Blocks.
    ///
    /// # Errors
    /// The engine failed.
    pub fn measure(&self) -> Result<(u64, Option<Key>), isochrone_storage::Error> {
        let (ranges, written, threshold) = {
            let g = self.lock();
            (g.repl.ranges.clone(), g.meter.usage.written, g.repl.gc_threshold)
        };
        // Keys, each with the bytes from it to the next one of its space.
        let mut all: Vec<(Key, u64)> = Vec::new();
        for space in [Space::Data, Space::History, Space::Overflow] {
            let stored = ranges.iter().map(|range| match space {
                Space::Data => Space::Data.range(range),
                Space::History => mvcc::history_range(range),
                _ => mvcc::overflow_range(range),
            });
            let (mut marks, mut step) = (Vec::<(Key, u64)>::new(), 1);
            for row in stored.flat_map(|keys| self.engine.scan(&keys, false)) {
                let (key, value) = row?;
                if mvcc::dead_from(&key, &value).is_some_and(|ts| ts <= threshold) {
                    continue;
                }
                let bytes = (key.len() + value.len()) as u64;
                if let Some((_, sum)) = marks.last_mut().filter(|(_, sum)| *sum < step) {
                    *sum += bytes;
                    continue;
                }
                if marks.len() == MARKS_MAX {
                    marks = marks.chunks(2).map(|two| (two[0].0.clone(), two[0].1 + two[1].1)).collect();
                    step = marks.iter().map(|m| m.1).sum::<u64>() / marks.len() as u64;
                }
                let key = match space {
                    Space::Data => mvcc::user_key(&key).to_vec(),
                    Space::History => mvcc::parse_history_key(&key)?.0,
                    _ => mvcc::parse_overflow_key(&key)?,
                };
                marks.push((key, bytes));
            }
            all.append(&mut marks);
        }
        for (key, _) in &mut all {
            key.truncate(keyspace::partition_of(key).map_or(key.len(), <[u8]>::len));
        }
        // A sequence is never split, so its rows need not be read.
        for range in &ranges {
            all.extend(self.sequence_sizes(range)?);
        }
        all.sort_unstable();
        let bytes: u64 = all.iter().map(|m| m.1).sum();
        let mut before = 0;
        let cuts = all.windows(2).filter_map(|two| {
            before += two[0].1;
            (two[0].0 != two[1].0).then_some((before.abs_diff(bytes / 2), &two[1].0))
        });
        let middle = cuts.min().map(|(_, key)| key.clone());
        let mut g = self.lock();
        if g.repl.ranges == ranges {
            (g.meter.usage.measured, g.meter.usage.expired) = (Some(bytes), 0);
            g.meter.usage.written = g.meter.usage.written.saturating_sub(written);
        }
        Ok((bytes, middle))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_threshold_counts_its_share_of_the_history() {
        let mut meter = Meter::default();
        for (history_bytes, threshold, expired) in
            [(1_600, 10, 100), (1_500, 20, 200), (1_400, 900, 1_600), (7, 950, 1_600)]
        {
            meter.count_expiry(history_bytes, Timestamp(threshold), Timestamp(160));
            assert_eq!((meter.usage.expired, meter.usage.written), (expired, 0));
        }
    }

    /// Two windows of 10,000 requests.
    fn after(request: impl Fn(u32) -> (u32, Option<u32>)) -> Usage {
        let mut meter = Meter::default();
        meter.roll(1);
        for window in 1..=2 {
            for (first, last) in (0..10_000).map(|n| request(window * 10_000 + n)) {
                meter.count(&first.to_be_bytes(), last.map(u32::to_be_bytes).as_ref().map(|k| &k[..]));
            }
            meter.roll(1 + u64::from(window) * WINDOW_NS);
        }
        meter.usage
    }

    #[test]
    fn an_even_load_is_divided_near_its_middle() {
        let usage = after(|n| (n % 100, None));
        assert_eq!(usage.load, 2_000);
        assert!((30..70).contains(&usage.divides_load.unwrap()[3]));
    }

    #[test]
    fn a_load_that_a_split_would_not_spread_is_not_divided() {
        assert_eq!(after(|_| (7, None)).divides_load, None, "one row");
        assert_eq!(after(|n| (n, Some(n))).divides_load, None, "ascending keys");
        assert_eq!(after(|n| (n % 100, Some(100))).divides_load, None, "commits over both halves");
    }
}
