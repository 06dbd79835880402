//! How much processor time this process has used, and how much it may use. It needs Linux's `/proc`.

use std::path::Path;
use std::time::Duration;

use crate::cgroups;

/// The unit of times in `/proc`, whatever the kernel's own tick is.
const TICK_MS: u64 = 10;

/// The counters at one moment.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Reading {
    /// The user and system time of this process.
    pub used: Duration,
    /// The time for which the machine's cores have been idle, added up.
    pub idle: Duration,
    /// The cores that it may use. A quota of a control group can make this a fraction.
    pub cores: f64,
}

/// `None` where the system does not say. Quotas are read anew, because they can change at any time.
pub fn read() -> Option<Reading> {
    // This count is rounded down to a quota, so it stands only where there is none, or one that is far
    // higher.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    read_from(cores as f64, &|path| std::fs::read_to_string(path).ok())
}

fn read_from(cores: f64, read: &dyn Fn(&Path) -> Option<String>) -> Option<Reading> {
    // The program's name, in parentheses, may hold any character.
    let used = two_times(read(Path::new("/proc/self/stat"))?.rsplit_once(')')?.1, 11)?;
    let idle = two_times(&read(Path::new("/proc/stat"))?, 4)?;
    let quotas = cgroups::directories("cpu", read).into_iter().filter_map(|dir| {
        let of_version_1 =
            || Some(read(&dir.join("cpu.cfs_quota_us"))? + " " + &read(&dir.join("cpu.cfs_period_us"))?);
        // "max" and -1 are no quota.
        let text = read(&dir.join("cpu.max")).or_else(of_version_1)?;
        let mut numbers = text.split_whitespace().map(|number| number.parse::<u64>().ok());
        Some(numbers.next()?? as f64 / numbers.next()??.max(1) as f64)
    });
    let quota = quotas.reduce(f64::min).filter(|quota| *quota < cores + 1.0);
    Some(Reading { used, idle, cores: quota.unwrap_or(cores) })
}

/// The sum of two neighbouring fields.
fn two_times(fields: &str, skipped: usize) -> Option<Duration> {
    let mut ticks = fields.split_whitespace().skip(skipped).map(|field| field.parse::<u64>().ok());
    Some(Duration::from_millis((ticks.next()?? + ticks.next()??) * TICK_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(more: &[(&str, &str)]) -> Option<Reading> {
        let files = [
            ("/proc/self/stat", "7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 120 30 5 6 20 0"),
            ("/proc/stat", "cpu  9 9 9 700 100 9\ncpu0 1 1 1 1 1 1"),
            ("/proc/self/cgroup", "1:cpu,cpuacct:/db\n0::/pod/db\n"),
            (
                "/proc/self/mountinfo",
                "1 1 0:1 / /v1 rw - cgroup cgroup rw,cpu\n2 1 0:2 / /v2 rw - cgroup2 cgroup2 rw",
            ),
        ];
        read_from(4.0, &|path| {
            Some(more.iter().chain(&files).find(|(name, _)| path == Path::new(name))?.1.into())
        })
    }

    #[test]
    fn user_and_system_time_count() {
        let (used, idle) = (Duration::from_millis(1_500), Duration::from_secs(8));
        assert_eq!(reading(&[]), Some(Reading { used, idle, cores: 4.0 }));
        assert_eq!(reading(&[("/proc/self/stat", "7 (a) S 1")]), None);
    }

    #[test]
    fn the_lowest_quota_of_either_version_counts() {
        let cores = |files: &[_]| reading(files).unwrap().cores;
        let period = ("/v1/db/cpu.cfs_period_us", "20000\n");
        assert_eq!(cores(&[("/v1/db/cpu.cfs_quota_us", "3000\n"), period]), 0.15);
        assert_eq!(cores(&[("/v1/db/cpu.cfs_quota_us", "-1\n"), period]), 4.0);
        assert_eq!(cores(&[("/v2/pod/db/cpu.max", "max 100000"), ("/v2/pod/cpu.max", "50000 100000")]), 0.5);
        assert_eq!(cores(&[("/v2/pod/cpu.max", "900000 100000")]), 4.0);
    }
}
