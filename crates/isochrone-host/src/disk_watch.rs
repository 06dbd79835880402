//! A disk that is slow for 10 s costs its node the leaderships; one that is stuck for 20 s ends a node among others.
//!
//! Followers answer heartbeats without their disk, so nobody else would notice. Time is counted in looks: a process that stood still
//! is not taken for a disk that did.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use isochrone_consensus::LogBatch;
use isochrone_consensus::shell::LogSink;

/// The pause between two looks. A batch that waits from one to the next is late.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(500);
const SLOW_LOOKS: u32 = 20;
const STUCK_LOOKS: u32 = 40;

#[derive(Default)]
struct Counts {
    submitted: AtomicU64,
    done: AtomicU64,
}

struct Counting<S>(S, Arc<Counts>);

impl<S: LogSink> LogSink for Counting<S> {
    fn submit(&self, batch: LogBatch, idle: bool, done: Box<dyn FnOnce(Result<(), String>) + Send>) {
        let counts = self.1.clone();
        counts.submitted.fetch_add(1, Ordering::Relaxed);
        let counted = move |result| {
            counts.done.fetch_add(1, Ordering::Relaxed);
            done(result);
        };
        self.0.submit(batch, idle, Box::new(counted));
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Pace {
    #[default]
    Quick,
    Slow,
    Stuck,
}

#[derive(Default)]
pub(crate) struct DiskWatch {
    counts: Arc<Counts>,
    /// Both counts at the last look.
    before: (u64, u64),
    /// Up with each late look, down with each other.
    late: u32,
    stuck: u32,
    pace: Pace,
}

impl DiskWatch {
    pub(crate) fn watch(&self, sink: impl LogSink + 'static) -> Box<dyn LogSink> {
        Box::new(Counting(sink, self.counts.clone()))
    }

    pub(crate) fn look(&mut self) -> Pace {
        let now = (self.counts.submitted.load(Ordering::Relaxed), self.counts.done.load(Ordering::Relaxed));
        let (submitted, done) = std::mem::replace(&mut self.before, now);
        let is_late = now.1 < submitted;
        self.late = if is_late { (self.late + 1).min(SLOW_LOOKS) } else { self.late.saturating_sub(1) };
        self.stuck = if is_late && now.1 == done { self.stuck.saturating_add(1) } else { 0 };
        self.pace = match self.late {
            _ if self.stuck >= STUCK_LOOKS => Pace::Stuck,
            late if late == SLOW_LOOKS || (late > 0 && self.pace != Pace::Quick) => Pace::Slow,
            _ => Pace::Quick,
        };
        self.pace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_after_ten_seconds_and_stuck_after_twenty() {
        let mut watch = DiskWatch::default();
        let mut after = |looks: u32, submitted: u64, done: u64| {
            for _ in 0..looks {
                watch.counts.submitted.fetch_add(submitted, Ordering::Relaxed);
                watch.counts.done.fetch_add(done, Ordering::Relaxed);
                watch.look();
            }
            watch.pace
        };
        assert_eq!([after(100, 0, 0), after(100, 5, 5), after(1, 3, 0), after(19, 1, 1)], [Pace::Quick; 4]);
        assert_eq!([after(1, 1, 1), after(100, 1, 1), after(39, 0, 0)], [Pace::Slow; 3]);
        assert_eq!([after(1, 0, 0), after(1, 0, 3), after(19, 0, 0)], [Pace::Stuck, Pace::Slow, Pace::Quick]);
    }
}
