//! How much memory this process may use, and how much it does.
//!
//! The kernel ends a process that passes what its control group may have, or any group above that one: the least of all
//! limits on the way to the top counts, of version 1 and 2, and what the machine has.
//! `memory.high` counts too: above it the kernel throttles the process, which costs a node its leases.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use isochrone_base::memory::Process;

use crate::{cgroups, kernel};

/// The global allocator that [`ThisProcess`] can ask to give memory back.
pub use crate::allocator::Allocator;

/// Bytes that this process may use at most, as machine and control groups say; `None` where nobody says.
pub fn available() -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| total(&text));
    machine.or_else(kernel::physical_bytes).into_iter().chain(group_limit(&read)).min()
}

/// `MemTotal` of /proc/meminfo, in bytes.
fn total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// The least limit of the groups that this process is in.
fn group_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    // "max" is no limit, and so are the large numbers of version 1.
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let paths =
        cgroups::directories("memory", read).into_iter().flat_map(|dir| files.map(|file| dir.join(file)));
    paths.filter_map(|path| read(&path)?.trim().parse().ok()).min()
}

/// A size as operators write it: a number, and K, M, G or T for powers of 1,024 (also KB, KiB, MB ..).
pub fn parse_size(text: &str) -> Result<u64, String> {
    let wrong = || format!("\"{text}\" is not a size: write 512MB, 4GB or a number of bytes");
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit = unit.trim().to_ascii_uppercase();
    let shift = match unit.strip_suffix("IB").or(unit.strip_suffix('B')).unwrap_or(&unit) {
        "" => 0,
        "K" => 10,
        "M" => 20,
        "G" => 30,
        "T" => 40,
        _ => return Err(wrong()),
    };
    let number: f64 = number.parse().map_err(|_| wrong())?;
    let bytes = number * (1u64 << shift) as f64;
    if bytes < u64::MAX as f64 { Ok(bytes as u64) } else { Err(wrong()) }
}

/// Nanoseconds between two tries to give memory back: one takes milliseconds.
const TRIM_EVERY_NS: u64 = 200_000_000;

/// This process, as Linux counts it.
pub struct ThisProcess {
    statm: File,
    page: usize,
    /// When memory was given back last, on the monotonic clock.
    trimmed_ns: AtomicU64,
}

impl ThisProcess {
    /// For a program that is a node and nothing else, and has the [`Allocator`]. Fails where there is no /proc.
    pub fn open() -> std::io::Result<ThisProcess> {
        Ok(ThisProcess {
            statm: File::open("/proc/self/statm")?,
            page: kernel::page_bytes(),
            trimmed_ns: AtomicU64::new(0),
        })
    }

    /// From now on, the allocator returns freed pages to the system at once, and not after a second.
    pub fn keep_no_freed_memory() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, 0);
    }
}

impl Process for ThisProcess {
    /// Without files that are mapped, such as the program itself: the kernel can drop those.
    fn bytes(&self) -> usize {
        let mut text = [0; 128];
        let Ok(n) = self.statm.read_at(&mut text, 0) else { return 0 };
        let mut numbers = text[..n].split(|b| *b == b' ').skip(1);
        let mut pages = || std::str::from_utf8(numbers.next()?).ok()?.parse::<usize>().ok();
        let (resident, shared) = (pages().unwrap_or(0), pages().unwrap_or(0));
        resident.saturating_sub(shared) * self.page
    }

    fn trim(&self) -> usize {
        let now = kernel::monotonic_ns().ok().and_then(|ns| u64::try_from(ns).ok()).unwrap_or(0);
        let last = self.trimmed_ns.load(Ordering::Relaxed);
        let due = last == 0 || now.saturating_sub(last) >= TRIM_EVERY_NS;
        if due && self.trimmed_ns.compare_exchange(last, now, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            mimalloc::collect(true);
        }
        self.bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        let files: BTreeMap<&str, &str> = files.iter().copied().collect();
        group_limit(&|path| path.to_str().and_then(|p| files.get(p)).map(|t| t.to_string()))
    }

    #[test]
    fn the_least_limit_on_the_way_up_counts_in_version_2() {
        let own = ("/proc/self/cgroup", "0::/system.slice/db.service\n");
        let mounts = (
            "/proc/self/mountinfo",
            "25 30 0:23 / /sys rw - sysfs sysfs rw\n35 25 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw\n",
        );
        let (inner, outer) =
            ("/sys/fs/cgroup/system.slice/db.service/memory.max", "/sys/fs/cgroup/system.slice/memory.max");
        assert_eq!(limit(&[own, mounts, (inner, "max\n")]), None);
        assert_eq!(limit(&[own, mounts, (inner, "1000000\n"), (outer, "max\n")]), Some(1_000_000));
        assert_eq!(limit(&[own, mounts, (inner, "1000000\n"), (outer, "600000\n")]), Some(600_000));
        let high = "/sys/fs/cgroup/system.slice/memory.high";
        assert_eq!(limit(&[own, mounts, (inner, "1000000\n"), (high, "500000\n")]), Some(500_000));
        assert_eq!(limit(&[own, mounts, (inner, "1000000\n"), (high, "max\n")]), Some(1_000_000));
    }

    #[test]
    fn version_1_beside_version_2_and_inside_of_a_container() {
        let own = ("/proc/self/cgroup", "5:cpu,cpuacct:/docker/ab\n4:memory:/docker/ab/db\n0::/\n");
        let mounts = (
            "/proc/self/mountinfo",
            "36 32 0:33 /docker/ab /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
             42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n",
        );
        let inner = "/sys/fs/cgroup/memory/db/memory.limit_in_bytes";
        let top = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit(&[own, mounts, (top, "536870912\n")]), Some(512 << 20));
        assert_eq!(limit(&[own, mounts, (top, "536870912\n"), (inner, "4096\n")]), Some(4_096));
        assert_eq!(limit(&[own]), None);
    }

    #[test]
    fn sizes() {
        let mb = 1 << 20;
        for (text, bytes) in
            [("512MB", 512 * mb), ("512MiB", 512 * mb), ("1.5g", 1_536 * mb), ("4 GB", 4_096 * mb), ("7", 7)]
        {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
        for text in ["", "MB", "-1", "5X", "1.2.3", "99999999999999T"] {
            assert!(parse_size(text).unwrap_err().contains("is not a size"), "{text}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_grows_and_shrinks() {
        assert!(available().unwrap() > 64 << 20);
        let process = ThisProcess::open().unwrap();
        let before = process.bytes();
        let block = vec![1u8; 64 << 20];
        assert!(process.bytes() >= before + (60 << 20), "{before}");
        drop(std::hint::black_box(block));
        assert!(process.trim() < before + (32 << 20));
    }
}
