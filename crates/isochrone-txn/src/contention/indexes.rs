//! Which blocks run one at a time: those that begin at the same index, while that commits about as many as
//! running at once.
//!
//! An index is watched from a conflict until a [`WINDOW`] without one. When a quarter of its blocks abort, a
//! queue is tried. The trial ends when it is slower, when it often stalls, or when the comparison has become
//! old.
//!
//! Queues pay only if all gateways have one. A gateway without one takes the others' commits, so that it
//! seems right and they seem wrong. Comparisons and pauses therefore end at round times of the cluster's
//! clock, which keeps the gateways in step without a message.
//!
//! At most [`INDEXES_MAX`] are watched; for one more, the one that was used longest ago is forgotten. A queue
//! has at most one place for each session.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_env::Timer;
use isochrone_shard::api;
use tokio::sync::Semaphore;

use super::lock::QueueLock;
use crate::readset::INDEX_BYTES;

const INDEXES_MAX: usize = 256;
/// Blocks that end between two decisions.
const WINDOW: u32 = 64;
/// A comparison holds for so many windows, and then until the next multiple of this time: about 17 s.
const HOLD_WINDOWS: u32 = 4;
const HOLD_NS: u64 = 1 << 34;
/// A queue must commit this share of what blocks committed without it.
const GOODPUT_MIN: f64 = 0.75;
/// After a trial that failed, the next waits about so many times the time that it has lost, up to a bound.
const PAUSE_FACTOR: f64 = 20.0;
const PAUSE_NS_MAX: u64 = 120_000_000_000;
/// A longer gap between two blocks says nothing about goodput.
const IDLE_NS: u64 = 1_000_000_000;
/// A block that holds up a queue for so long is passed. So many stalls in a window end the queue.
const STALL: Duration = Duration::from_millis(100);
const STALLS_MAX: u32 = 8;

/// The first bytes of an index's keys.
pub(super) type Index = [u8; INDEX_BYTES];

/// A block's turn in a queue, by its number. It ends when this is dropped, unless it has stalled before.
pub(super) struct Permit(Arc<Queue>, u64);

impl Permit {
    /// Waits until no block of another gateway has its turn. Returns whether one had.
    pub(super) async fn exclude_other_gateways(&mut self, lock: QueueLock, wait_max: Duration) -> bool {
        let Permit(queue, turn) = self;
        match lock.acquire(wait_max.min(STALL)).await {
            Ok(locked) => {
                let mut held = queue.held();
                // Under a new number, the wait so far does not count as a stall.
                if !queue.semaphore.is_closed() && queue.advance(*turn) {
                    (*held, *turn) = (Some(lock), *turn + 1);
                }
                return locked.waited;
            }
            Err(api::Error::LockTimeout(_)) if wait_max >= STALL => queue.stall(*turn),
            Err(_) => {} // CQ2
        }
        false
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.end_turn(self.1);
    }
}

pub(super) struct Queue {
    semaphore: Semaphore,
    /// The number of the present turn.
    turn: AtomicU64,
    /// Of the present turn. Each gateway's first block waits for it.
    held: Mutex<Option<QueueLock>>,
    /// In the present window.
    stalls: AtomicU32,
}

impl Queue {
    fn new() -> Arc<Queue> {
        Arc::new(Queue { semaphore: Semaphore::new(1), turn: 0.into(), held: None.into(), stalls: 0.into() })
    }

    fn held(&self) -> MutexGuard<'_, Option<QueueLock>> {
        self.held.lock().expect("nothing panics while it is held")
    }

    fn advance(&self, turn: u64) -> bool {
        self.turn.compare_exchange(turn, turn + 1, Relaxed, Relaxed).is_ok()
    }

    /// Lets all blocks go on, those of other gateways too.
    fn close(&self) {
        self.semaphore.close();
        *self.held() = None;
    }

    /// Lets the next block go on. False: this turn has ended before.
    fn end_turn(&self, turn: u64) -> bool {
        let is_present = self.advance(turn);
        if is_present {
            *self.held() = None;
            self.semaphore.add_permits(1);
        }
        is_present
    }

    /// Ends a turn that has taken too long, and the queue if many have.
    fn stall(&self, turn: u64) {
        if self.end_turn(turn) && self.stalls.fetch_add(1, Relaxed) + 1 >= STALLS_MAX {
            self.close();
        }
    }

    /// `None`: the queue was given up, or the time is over.
    pub(super) async fn permit(self: &Arc<Queue>, timer: &dyn Timer, wait_max: Duration) -> Option<Permit> {
        let mut timeout = timer.sleep(wait_max);
        let mut permit = pin!(self.semaphore.acquire());
        loop {
            let before = self.turn.load(Relaxed);
            tokio::select! {
                biased;
                permit = &mut permit => {
                    permit.ok()?.forget();
                    return Some(Permit(self.clone(), self.turn.load(Relaxed)));
                }
                () = &mut timeout => return None,
                () = timer.sleep(STALL) => self.stall(before),
            }
        }
    }
}

/// A queue, and the commits a nanosecond before it.
struct Trial(Arc<Queue>, f64);

impl Drop for Trial {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The end of a pause of about this length. It is a round time, at which other gateways' pauses end too.
fn pause_end(now_ns: u64, pause_ns: u64) -> u64 {
    (now_ns + pause_ns / 2).next_multiple_of(1 << pause_ns.max(1).ilog2())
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
        let before_ns = std::mem::replace(&mut self.used_ns, now_ns);
        let is_old = self.ended >= HOLD_WINDOWS * WINDOW && before_ns / HOLD_NS != now_ns / HOLD_NS;
        if self.trial.take_if(|_| is_old).is_some() || now_ns.saturating_sub(before_ns) > IDLE_NS {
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
            self.paused_until_ns = pause_end(now_ns, ((lost_ns * PAUSE_FACTOR) as u64).min(PAUSE_NS_MAX));
            None
        };
        self.trial = match &self.trial {
            Some(Trial(queue, _)) if queue.semaphore.is_closed() => {
                fail((STALLS_MAX * STALL).as_nanos() as f64)
            }
            // Its first window has the aborts of the blocks that were running before.
            Some(Trial(_, before)) if windows > 1 && goodput < before * GOODPUT_MIN => {
                fail(elapsed_ns * (1.0 - goodput / before))
            }
            Some(Trial(queue, _)) => {
                queue.stalls.store(0, Relaxed);
                return true;
            }
            None if aborts == 0 => return false,
            None if aborts < WINDOW / 4 || now_ns < self.paused_until_ns => None,
            None => Some(Trial(Queue::new(), goodput)),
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

    /// A block has committed, or was aborted by a conflict. `now_ns` gives the cluster's time.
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

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// The times at which a gateway's queue begins or ends. A block ends every `gap_ms`, and every other one
    /// commits; in the queue, one in `queued`.
    fn changes(start_ms: u64, gap_ms: u64, queued: u64) -> Vec<u64> {
        let mut watched = Watched::default();
        let times = (0..40_000 / gap_ms).map(|n| (n, (start_ms + n * gap_ms) * MS)).filter(|(n, now_ns)| {
            let had_queue = watched.trial.is_some();
            watched.count(n % if had_queue { queued } else { 2 } == 0, *now_ns);
            had_queue != watched.trial.is_some()
        });
        times.map(|(_, now_ns)| now_ns / MS).collect()
    }

    #[test]
    fn gateways_renew_their_comparisons_together() {
        for (start_ms, gap_ms) in [(2_000, 1), (5_000, 7)] {
            let ends = changes(start_ms, gap_ms, 1).into_iter().skip(1).step_by(2);
            assert!(ends.map(|ms| ms / 100).eq([171, 343]));
        }
    }

    #[test]
    fn gateways_try_again_together() {
        let [a, b] = [(2_200, 1), (2_800, 1)].map(|(start_ms, gap_ms)| changes(start_ms, gap_ms, 64));
        assert!(a[1].abs_diff(b[1]) > 500 && a[2].abs_diff(b[2]) <= u64::from(WINDOW), "{a:?}, {b:?}");
    }
}
