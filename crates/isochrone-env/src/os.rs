//! The real world: the operating system's files, clocks and entropy, tokio's timer.

use std::fs::{DirBuilder, File, OpenOptions};
use std::future::Future;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use isochrone_base::memory::Budget;

pub use crate::kernel::{ThreadClock, thread_cpu_ns};
use crate::{Clock, ClockReading, Disk, DiskFile, Env, OpenMode, Random, Timer, kernel};

/// The operating system's world. `clock_error_us` is the clock's error bound; 0 for a cluster of one node, whose
/// clock is by definition the cluster's.
pub fn env(clock_error_us: u64) -> io::Result<Env> {
    // Without a source of entropy the start fails here, not the first draw.
    entropy()?;
    Ok(Env {
        disk: Arc::new(OsDisk),
        clock: Arc::new(OsClock::new(clock_error_us)),
        random: Arc::new(OsRandom),
        timer: Arc::new(TokioTimer),
        memory: Budget::new(1 << 30, 256 << 20),
    })
}

/// A cryptographic generator that the operating system seeds: clients see its numbers, as uuids, and must not learn the next ones.
struct OsRandom;

impl Random for OsRandom {
    fn next_u64(&self) -> u64 {
        rand::random()
    }
}

/// 64 bits from the operating system's entropy pool.
pub fn entropy() -> io::Result<u64> {
    let mut bytes = [0; 8];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// `std::fs`.
#[derive(Debug)]
pub struct OsDisk;

struct OsFile(File);

impl DiskFile for OsFile {
    fn try_lock(&self) -> io::Result<()> {
        Ok(self.0.try_lock()?)
    }
    fn unlock(&self) {
        let _closing_unlocks_it_too = self.0.unlock();
    }
    /// Only Linux can tell whether a read would block.
    #[cfg(target_os = "linux")]
    fn read_cached_at(&self, buf: &mut [u8], offset: u64) -> usize {
        use rustix::io::{IoSliceMut, ReadWriteFlags, preadv2};
        preadv2(&self.0, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT).unwrap_or(0)
    }
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }
    /// Page by page: Linux caches a larger write as one unit, and from then on counts and walks all of it for each small one.
    fn write_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        crate::write_zeros_by(self, kernel::page_bytes(), from, to)
    }
    fn sync_data(&self) -> io::Result<()> {
        // On macOS, where fsync leaves data in the drive's cache, `std` uses F_FULLFSYNC, also for
        // `sync_all`.
        self.0.sync_data()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
}

/// New files and directories are private to their owner, whatever the umask: they hold rows or keys.
impl Disk for OsDisk {
    fn space(&self, dir: &Path) -> Option<(u64, u64)> {
        crate::kernel::space(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        match mode {
            OpenMode::Read => options.read(true),
            OpenMode::ReadWrite => options.read(true).write(true),
            OpenMode::CreateNew => options.read(true).write(true).create_new(true).mode(0o600),
        };
        Ok(Arc::new(OsFile(options.open(path)?)))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut out = std::fs::read_dir(dir)?.map(|e| Ok(e?.path())).collect::<io::Result<Vec<_>>>()?;
        out.sort();
        Ok(out)
    }
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(if dir.as_os_str().is_empty() { Path::new(".") } else { dir })?.sync_all()
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }
}

/// The system clock with a configured error bound.
#[derive(Debug)]
pub struct OsClock {
    started_ns: u64,
    error_us: u64,
}

impl OsClock {
    /// A clock that claims to be within `error_us` of true time.
    pub fn new(error_us: u64) -> OsClock {
        OsClock { started_ns: kernel::since_boot_ns(), error_us }
    }
}

impl Clock for OsClock {
    #[expect(clippy::disallowed_methods, reason = "this is where the ambient clock is wrapped")]
    fn wall(&self) -> ClockReading {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        ClockReading { now_us: now.as_micros() as u64, error_us: self.error_us }
    }
    fn monotonic_ns(&self) -> u64 {
        kernel::since_boot_ns().saturating_sub(self.started_ns)
    }
}

/// `tokio::time`.
#[derive(Debug)]
pub struct TokioTimer;

impl Timer for TokioTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn tick(&self, period: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tick(period))
    }
}

/// Waits for the next multiple of `period` since a moment that the whole process shares. On an idle node,
/// waking a thread costs more than the tasks that it runs.
#[expect(clippy::disallowed_methods, reason = "this is where the ambient clock is wrapped")]
pub fn tick(period: Duration) -> tokio::time::Sleep {
    static ORIGIN: OnceLock<tokio::time::Instant> = OnceLock::new();
    let now = tokio::time::Instant::now();
    let passed_ns = (now - *ORIGIN.get_or_init(|| now)).as_nanos() % period.as_nanos().max(1);
    tokio::time::sleep_until(now + period - Duration::from_nanos(passed_ns as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn periodic_tasks_wake_together_whenever_they_began() {
        let period = Duration::from_millis(100);
        tick(5 * period).await;
        let (first, slow) = (tick(period), tick(5 * period));
        tokio::time::advance(period / 3).await;
        assert_eq!(tick(period).deadline(), first.deadline());
        assert_eq!(slow.deadline(), first.deadline() + 4 * period);
    }
}
