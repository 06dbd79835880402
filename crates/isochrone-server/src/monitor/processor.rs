//! Measures how much of its cores this process uses. It needs Linux's `/proc`.

use std::time::Duration;

/// The unit of times in `/proc`, whatever the kernel's own tick is.
const TICK_MS: u64 = 10;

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
        self.advance(now, processor_time(&std::fs::read_to_string("/proc/self/stat").ok()?)?)
    }

    fn advance(&mut self, now: Duration, used: Duration) -> Option<u64> {
        let (then, used_then) = self.last.replace((now, used))?;
        let available = now.saturating_sub(then).as_micros() * self.cores as u128;
        let used = used.saturating_sub(used_then).as_micros();
        // The process can use more cores than `--cores` names.
        (available > 0).then(|| (100 * used).div_ceil(available).min(100) as u64)
    }
}

/// The sum of user and system time. The program's name, in parentheses, may hold any character.
fn processor_time(stat: &str) -> Option<Duration> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    let (user, system) = (ticks()?, ticks()?);
    Some(Duration::from_millis((user + system) * TICK_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_count() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 120 30 5 6 20 0";
        assert_eq!(processor_time(stat), Some(Duration::from_millis(1_500)));
        assert_eq!(processor_time("7 (a) S 1"), None);
    }

    #[test]
    fn the_share_is_of_all_cores_since_the_last_sample() {
        let mut meter = ProcessorMeter::new(4);
        let shares = [(5, 3), (15, 13), (25, 13), (25, 13), (35, 99)]
            .map(|(now, used)| meter.advance(Duration::from_secs(now), Duration::from_secs(used)));
        assert_eq!(shares, [None, Some(25), Some(0), None, Some(100)]);
    }
}
