//! Measures how much of its cores this process uses. It needs Linux's `/proc`.

use std::time::Duration;

pub(super) struct ProcessorMeter {
    cores: usize,
    /// The moment of the last sample, and the processor time until then.
    last: Option<(Duration, Duration)>,
}

impl ProcessorMeter {
    pub fn new(cores: usize) -> ProcessorMeter {
        ProcessorMeter { cores, last: None }
    }

    /// The percentage used since the last sample, rounded up. `now` is monotonic.
    pub fn sample(&mut self, now: Duration) -> Option<u64> {
        self.advance(now, isochrone_env::processor::read()?.used)
    }

    fn advance(&mut self, now: Duration, used: Duration) -> Option<u64> {
        let (then, used_then) = self.last.replace((now, used))?;
        let available = now.saturating_sub(then).as_micros() * self.cores as u128;
        let used = used.saturating_sub(used_then).as_micros();
        // The process can use more cores than `--cores` names.
        (available > 0).then(|| (100 * used).div_ceil(available).min(100) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_is_of_all_cores_since_the_last_sample() {
        let mut meter = ProcessorMeter::new(4);
        let shares = [(5, 3), (15, 13), (25, 13), (25, 13), (35, 99)]
            .map(|(now, used)| meter.advance(Duration::from_secs(now), Duration::from_secs(used)));
        assert_eq!(shares, [None, Some(25), Some(0), None, Some(100)]);
    }
}
