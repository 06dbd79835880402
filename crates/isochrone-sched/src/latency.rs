//! A histogram of the durations of statements. Each session keeps its own, so recording one shares nothing.

/// The upper bounds of the buckets, in microseconds. One more bucket has none.
pub const LATENCY_BOUNDS_US: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// See the module.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Latencies {
    /// The statements in each bucket.
    pub counts: [u64; LATENCY_BOUNDS_US.len() + 1],
    /// Their time together, in microseconds.
    pub sum_us: u64,
}

impl Latencies {
    pub(crate) fn record(&mut self, us: u64) {
        self.counts[LATENCY_BOUNDS_US.partition_point(|bound| *bound < us)] += 1;
        self.sum_us = self.sum_us.saturating_add(us);
    }

    /// Adds the statements of another histogram.
    pub fn add(&mut self, other: &Latencies) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }

    /// The statements that an earlier state of this histogram did not have.
    pub fn since(mut self, earlier: &Latencies) -> Latencies {
        self.counts
            .iter_mut()
            .zip(earlier.counts)
            .for_each(|(count, old)| *count = count.saturating_sub(old));
        Latencies { sum_us: self.sum_us.saturating_sub(earlier.sum_us), ..self }
    }

    /// The number of statements.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The bound of the bucket that holds this percentile, or the highest bound. `None` without statements.
    pub fn percentile_us(&self, percent: u64) -> Option<u64> {
        let (rank, mut seen) = ((self.count() * percent).div_ceil(100).max(1), 0);
        let bucket = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank
        })?;
        Some(LATENCY_BOUNDS_US[bucket.min(LATENCY_BOUNDS_US.len() - 1)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_bound_of_its_bucket() {
        let mut all = Latencies::default();
        assert_eq!(all.percentile_us(99), None);
        (0..98).for_each(|_| all.record(100));
        let earlier = all;
        [101, u64::MAX].into_iter().for_each(|us| all.record(us));
        assert_eq!([98, 99, 100].map(|p| all.percentile_us(p)), [100, 250, 30_000_000].map(Some));
        assert_eq!(all.since(&earlier).count(), 2);
    }
}
