//! Times the log's syncs, and finds a disk that has been stuck for 20 s, which ends a node among others.
//!
//! That time is counted in looks: a process that stood still is not taken for a disk that did.

use std::sync::Arc;
use std::time::Duration;

use isochrone_consensus::LogBatch;
use isochrone_consensus::shell::LogSink;
use isochrone_node::cluster::mesh::SyncMeter;

/// The pause between two looks.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(500);
const STUCK_LOOKS: u32 = 40;

/// A sink that reports each batch to the meter.
pub(crate) struct Metered<S>(pub(crate) S, pub(crate) Arc<SyncMeter>);

impl<S: LogSink> LogSink for Metered<S> {
    fn submit(&self, batch: LogBatch, idle: bool, done: Box<dyn FnOnce(Result<(), String>) + Send>) {
        let meter = self.1.clone();
        meter.submitted(&batch);
        let metered = move |result| {
            meter.completed();
            done(result);
        };
        self.0.submit(batch, idle, Box::new(metered));
    }
}

#[derive(Default)]
pub(crate) struct DiskWatch {
    waiting_since_ns: Option<u64>,
    looks: u32,
}

impl DiskWatch {
    /// Takes [`SyncMeter::waiting_since_ns`] at each look.
    pub(crate) fn is_stuck(&mut self, waiting_since_ns: Option<u64>) -> bool {
        let before = std::mem::replace(&mut self.waiting_since_ns, waiting_since_ns);
        self.looks =
            if before.is_some() && before == waiting_since_ns { self.looks.saturating_add(1) } else { 0 };
        self.looks >= STUCK_LOOKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stuck_after_twenty_seconds_without_progress() {
        let mut watch = DiskWatch::default();
        assert!(!(0..100).any(|_| watch.is_stuck(None)));
        assert!(!(0..100).any(|n| watch.is_stuck(Some(n / 40))));
        assert_eq!((0..100).position(|_| watch.is_stuck(Some(7))), Some(40));
    }
}
