//! The changes that one scan found beyond its window, as sorted runs in a temporary file. The next windows
//! are read from there.
//!
//! By GL1 a backlog never goes stale, so all readers of a node share it. It only saves scans: without room
//! for it, or after an error of the disk, the shards are asked again.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use isochrone_base::codec::{Reader, put_u64};
use isochrone_base::memory::Account;
use isochrone_base::{KeyRange, ShardId};
use isochrone_env::Timer;
use isochrone_kv::{Error, Extent, TempFile, TempSpace, damaged};
use isochrone_shard::wire::{put_change, take_change};

use super::{Change, Merge, Position, WindowRequest};

/// A block ends with the change that passes this.
const BLOCK_BYTES: usize = if cfg!(test) { 100 } else { 32 << 10 };
/// A backlog that passes this gives up its later half.
const BYTES_MAX: u64 = if cfg!(test) { 10_000 } else { 2 << 30 };
/// How long a backlog waits at least for a reader that comes back, as the SQL functions do for each page.
const LINGER: Duration = Duration::from_secs(10);

struct Block {
    first: Position,
    last: Position,
    extent: Extent,
}

/// Sorted runs of changes.
pub(super) struct Runs {
    space: Arc<TempSpace>,
    file: Option<Arc<TempFile>>,
    /// Of all runs, by their first changes.
    blocks: Vec<Block>,
    memory: Account,
    failed: bool,
}

impl Runs {
    pub fn new(space: Arc<TempSpace>, memory: Account) -> Runs {
        Runs { space, file: None, blocks: Vec::new(), memory, failed: false }
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Adds a run, and lowers `end` if they have grown too large. False: nothing was added.
    pub fn add<'a>(&mut self, run: impl Iterator<Item = &'a (ShardId, Change)>, end: &mut Position) -> bool {
        // The other half is for transactions, which cannot do without.
        self.failed = self.failed || self.space.is_half_full() || self.write(run).is_err();
        if !self.failed
            && self.blocks.iter().map(|block| u64::from(block.extent.bytes)).sum::<u64>() > BYTES_MAX
        {
            let later = self.blocks.drain(self.blocks.len().div_ceil(2)..).next();
            later.into_iter().for_each(|block| *end = block.first.min(end.clone()));
        }
        !self.failed
    }

    fn write<'a>(&mut self, run: impl Iterator<Item = &'a (ShardId, Change)>) -> Result<(), Error> {
        let file = self.file.insert(self.file.clone().map_or_else(|| self.space.create(), Ok)?);
        let (mut run, mut blocks) = (run.peekable(), Vec::new());
        while let Some(first) = run.peek().map(|&(_, change)| &change.at) {
            let (mut out, mut last) = (Vec::new(), first);
            while let Some((shard, change)) = run.next_if(|_| out.len() < BLOCK_BYTES) {
                put_u64(&mut out, shard.0);
                put_change(&mut out, change);
                last = &change.at;
            }
            self.memory
                .grow(size_of::<Block>() + first.key.len() + last.key.len())
                .map_err(Error::OutOfMemory)?;
            blocks.push(Block { first: first.clone(), last: last.clone(), extent: file.append(&out)? });
        }
        self.blocks.extend(blocks);
        self.blocks.sort_by(|a, b| a.first.cmp(&b.first));
        Ok(())
    }

    /// Gives a merge what it has room for. Besides that it reads about two blocks of each run.
    pub async fn read(&self, request: &WindowRequest, merge: &mut Merge) -> Result<(), Error> {
        let (Some(file), start) = (&self.file, &request.interval.start) else { return Ok(()) };
        for block in self.blocks.iter().filter(|block| block.last >= *start) {
            if block.first >= merge.end {
                break;
            }
            let mut r = Reader::new(file.read(block.extent)?);
            while r.remaining() > 0 {
                let (shard, change) = (r.u64().map_err(damaged)?, take_change(&mut r).map_err(damaged)?);
                if change.at >= *start && span_of(&request.spans, &change.at.key).is_some() {
                    merge.add(ShardId(shard), change)?;
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn span_of<'a>(spans: &'a [KeyRange], key: &[u8]) -> Option<&'a KeyRange> {
    spans[..spans.partition_point(|span| *span.start <= *key)].last().filter(|span| span.contains(key))
}

/// Every change of some keys in an interval.
pub(super) struct Backlog {
    spans: Vec<KeyRange>,
    pub interval: Range<Position>,
    pub runs: Runs,
    was_used: AtomicBool,
}

/// The backlogs of a node.
#[derive(Default)]
pub(crate) struct Backlogs(Mutex<Vec<Weak<Backlog>>>);

impl Backlogs {
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<Backlog>>> {
        self.0.lock().expect("nothing panics while it is held")
    }

    /// One that has the beginning of a window.
    pub(super) fn find(&self, request: &WindowRequest) -> Option<Arc<Backlog>> {
        let mut all = self.lock();
        all.retain(|backlog| backlog.strong_count() > 0);
        let found = all.iter().filter_map(Weak::upgrade).find(|backlog| {
            backlog.interval.contains(&request.interval.start)
                && request.spans.iter().all(|span| span_of(&backlog.spans, &span.start) == Some(span))
        });
        found.inspect(|backlog| backlog.was_used.store(true, Relaxed))
    }

    /// Keeps runs that have all of a request's changes before `end`, for as long as they are used.
    pub(super) fn keep(
        &self,
        request: &WindowRequest,
        end: Position,
        runs: Runs,
        timer: Arc<dyn Timer>,
    ) -> Arc<Backlog> {
        let start = request.interval.start.clone();
        let end = if start.ts < end.ts { Position::at(end.ts) } else { end };
        let backlog = Arc::new(Backlog {
            spans: request.spans.clone(),
            interval: start..end,
            runs,
            was_used: true.into(),
        });
        self.lock().push(Arc::downgrade(&backlog));
        let kept = backlog.clone();
        tokio::spawn(async move {
            while kept.was_used.swap(Arc::strong_count(&kept) > 1, Relaxed) {
                timer.sleep(LINGER).await;
            }
        });
        backlog
    }

    /// After an error of the disk.
    pub(super) fn forget(&self) {
        self.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::Timestamp;
    use isochrone_base::memory::Budget;
    use isochrone_env::fake::MemDisk;
    use isochrone_env::os::TokioTimer;

    use super::*;

    /// Reads changes that arrive by key, in windows of about 20. Gives the number of scans.
    async fn scans(count: u64, per_timestamp: u64, disk_bytes: u64) -> usize {
        let change = |n: u64| Change {
            at: Position {
                key: n.to_be_bytes().into(),
                ..Position::at(Timestamp(n * 7_919 % count / per_timestamp))
            },
            old: None,
            new: Some("value".into()),
        };
        let space = TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), disk_bytes);
        let (memory, backlogs, mut read, mut scans) =
            (Budget::unlimited(), Backlogs::default(), Vec::new(), 0);
        let interval = Position::default()..Position::at(Timestamp(count));
        let mut request =
            WindowRequest { spans: vec![KeyRange::all()], interval, bytes_max: 20 * change(0).bytes() };
        while !request.interval.is_empty() {
            let (mut merge, backlog) =
                (Merge::new(&request, &memory, Some(space.clone())), backlogs.find(&request));
            if backlog.is_none() {
                scans += 1;
                let mut found = (0..count).map(change).filter(|change| request.interval.contains(&change.at));
                found.try_for_each(|change| merge.add(ShardId(1), change)).unwrap();
            }
            let window = merge.finish(&request, backlog, &backlogs, Arc::new(TokioTimer)).await.unwrap();
            assert!(per_timestamp > 20 || window.end == Position::at(window.end.ts), "GL3");
            read.extend(window.changes.into_iter().map(|(_, change)| change));
            request.interval.start = window.end;
        }
        let mut expected = Vec::from_iter((0..count).map(change));
        expected.sort_by_key(|change| change.at.clone());
        assert_eq!(read, expected);
        tokio::time::sleep(4 * LINGER).await;
        assert_eq!(space.bytes(), 0);
        scans
    }

    #[tokio::test(start_paused = true)]
    async fn one_scan_serves_many_windows_if_there_is_room() {
        for per_timestamp in [1, 3, 2_000] {
            assert_eq!(scans(300, per_timestamp, u64::MAX).await, 1);
            assert!(scans(2_000, per_timestamp, u64::MAX).await < 15);
            for disk_bytes in [0, 300, 5_000] {
                assert!(scans(300, per_timestamp, disk_bytes).await > 1);
            }
        }
    }
}
