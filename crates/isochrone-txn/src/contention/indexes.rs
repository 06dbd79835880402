//! Which blocks run one at a time: those that begin at the same index, while that commits about as many as
//! running at once.
//!
//! An index is watched from a conflict until a [`WINDOW`] without one. When a quarter of its blocks abort, a
//! queue is tried. The trial ends when it is slower, when it stalls, or when the comparison has become old.
//!
//! At most [`INDEXES_MAX`] are watched; for one more, the one that was used longest ago is forgotten. A queue
//! has at most one place for each session.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_env::Timer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::readset::INDEX_BYTES;

const INDEXES_MAX: usize = 256;
/// Blocks that end between two decisions.
const WINDOW: u32 = 64;
/// Windows that a comparison holds for.
const HOLD_WINDOWS: u32 = 64;
/// A queue must commit this share of what blocks committed without it.
const GOODPUT_MIN: f64 = 0.75;
/// After a trial that failed, the next waits so many times the time that it has lost, up to a bound.
const PAUSE_FACTOR: f64 = 20.0;
const PAUSE_NS_MAX: u64 = 120_000_000_000;
/// A longer gap between two blocks says nothing about goodput.
const IDLE_NS: u64 = 1_000_000_000;
/// A queue that has not moved for so long is given up.
const STALL: Duration = Duration::from_millis(100);

/// The first bytes of an index's keys.
pub(super) type Index = [u8; INDEX_BYTES];
pub(super) type Permit = OwnedSemaphorePermit;

pub(super) struct Queue {
    semaphore: Arc<Semaphore>,
    granted: AtomicU64,
}

impl Queue {
    /// `None`: the queue was given up, or the time is over.
    pub(super) async fn permit(&self, timer: &dyn Timer, wait_max: Duration) -> Option<Permit> {
        let mut timeout = timer.sleep(wait_max);
        let mut permit = pin!(self.semaphore.clone().acquire_owned());
        loop {
            let before = self.granted.load(Relaxed);
            tokio::select! {
                biased;
                permit = &mut permit => return permit.ok().inspect(|_| _ = self.granted.fetch_add(1, Relaxed)),
                () = &mut timeout => return None,
                () = timer.sleep(STALL) => if self.granted.load(Relaxed) == before {
                    self.semaphore.close();
                },
            }
        }
    }
}

/// A queue, and the commits a nanosecond before it.
struct Trial(Arc<Queue>, f64);

impl Drop for Trial {
    fn drop(&mut self) {
        self.0.semaphore.close();
    }
}

/// The blocks of an index in the present trial, or else window.
#[derive(Default)]
struct Watched {
    since_ns: u64,
    used_ns: u64,
    ended: u32,
    commits: u32,
    trial: Option<Trial>,
    /// No trial begins before this.
    paused_until_ns: u64,
}

impl Watched {
    fn recount(&mut self) {
        (self.since_ns, self.ended, self.commits) = (self.used_ns, 0, 0);
    }

    /// A block has ended. False: there is nothing to watch any more.
    fn count(&mut self, committed: bool, now_ns: u64) -> bool {
        if now_ns.saturating_sub(std::mem::replace(&mut self.used_ns, now_ns)) > IDLE_NS {
            self.recount();
        }
        self.ended += 1;
        self.commits += u32::from(committed);
        if !self.ended.is_multiple_of(WINDOW) {
            return true;
        }
        let elapsed_ns = now_ns.saturating_sub(self.since_ns).max(1) as f64;
        let goodput = f64::from(self.commits) / elapsed_ns;
        let (windows, aborts) = (self.ended / WINDOW, self.ended - self.commits);
        let mut fail = |lost_ns: f64| {
            self.paused_until_ns = now_ns + ((lost_ns * PAUSE_FACTOR) as u64).min(PAUSE_NS_MAX);
            None
        };
        self.trial = match &self.trial {
            Some(Trial(queue, _)) if queue.semaphore.is_closed() => fail(STALL.as_nanos() as f64),
            // Its first window has the aborts of the blocks that were running before.
            Some(Trial(_, before)) if windows > 1 && goodput < before * GOODPUT_MIN => {
                fail(elapsed_ns * (1.0 - goodput / before))
            }
            Some(_) if windows < HOLD_WINDOWS => return true,
            Some(_) => None,
            None if aborts == 0 => return false,
            None if aborts < WINDOW / 4 || now_ns < self.paused_until_ns => None,
            None => Some(Trial(
                Arc::new(Queue { semaphore: Arc::new(Semaphore::new(1)), granted: 0.into() }),
                goodput,
            )),
        };
        self.recount();
        true
    }
}

/// The indexes that are watched for conflicts, and their queues.
#[derive(Default)]
pub(crate) struct HotIndexes {
    watched: Mutex<BTreeMap<Index, Watched>>,
    /// Spares the lock where there are no conflicts.
    any: AtomicBool,
}

impl HotIndexes {
    fn watched(&self) -> MutexGuard<'_, BTreeMap<Index, Watched>> {
        self.watched.lock().expect("nothing panics while it is held")
    }

    pub(super) fn queue(&self, index: Index) -> Option<Arc<Queue>> {
        let watched = self.any.load(Relaxed).then(|| self.watched())?;
        Some(watched.get(&index)?.trial.as_ref()?.0.clone())
    }

    /// A block has committed, or was aborted by a conflict.
    pub(super) fn count(&self, index: Index, committed: bool, now_ns: impl FnOnce() -> u64) {
        if committed && !self.any.load(Relaxed) {
            return;
        }
        let mut all = self.watched();
        if committed && !all.contains_key(&index) {
            return;
        }
        let now_ns = now_ns();
        let watched = all.entry(index).or_insert_with(|| Watched { since_ns: now_ns, ..Watched::default() });
        if !watched.count(committed, now_ns) {
            all.remove(&index);
        }
        if all.len() > INDEXES_MAX
            && let Some((&oldest, _)) = all.iter().min_by_key(|(_, watched)| watched.used_ns)
        {
            all.remove(&oldest);
        }
        self.any.store(!all.is_empty(), Relaxed);
    }
}
