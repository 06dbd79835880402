//! Wakes the threads that wait for a change. A waiter reads the count, checks its condition, and then waits for
//! another count, so that no change is missed.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;

#[derive(Default)]
pub(crate) struct Signal {
    count: Mutex<u64>,
    changed: Condvar,
}

impl Signal {
    pub fn notify(&self) {
        *lock(&self.count) += 1;
        self.changed.notify_all();
    }

    pub fn count(&self) -> u64 {
        *lock(&self.count)
    }

    pub fn wait(&self, seen: u64) {
        drop(self.changed.wait_while(lock(&self.count), |count| *count == seen));
    }

    pub fn wait_at_most(&self, seen: u64, wait_max: Duration) {
        drop(self.changed.wait_timeout_while(lock(&self.count), wait_max, |count| *count == seen));
    }
}
