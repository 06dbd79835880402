//! Measures how long the syncs of a node's log take, including one that has not ended.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_env::Clock;

/// Whoever writes the log reports each batch here.
pub struct SyncMeter {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: u64,
    /// Since when batches have waited without any becoming durable.
    since_ns: u64,
    /// The sum of the waits since the last sample, and that of their squares. Their quotient weighs each
    /// wait by its length, so the batches that share one sync count as one.
    sums: (u128, u128),
    last: Duration,
}

impl SyncMeter {
    pub(super) fn new(clock: Arc<dyn Clock>) -> SyncMeter {
        SyncMeter { clock, state: Mutex::default() }
    }

    /// A batch is handed to the log.
    pub fn submitted(&self) {
        let mut state = lock(&self.state);
        if state.waiting == 0 {
            state.since_ns = self.clock.monotonic_ns();
        }
        state.waiting += 1;
    }

    /// The oldest batch is durable, or has failed.
    pub fn completed(&self) {
        let mut state = lock(&self.state);
        let now_ns = self.clock.monotonic_ns();
        let waited = u128::from(now_ns.saturating_sub(state.since_ns));
        state.sums = (state.sums.0 + waited, state.sums.1 + waited * waited);
        (state.waiting, state.since_ns) = (state.waiting - 1, now_ns);
    }

    /// Since when the log has made no progress although batches wait, by the monotonic clock.
    pub fn waiting_since_ns(&self) -> Option<u64> {
        let state = lock(&self.state);
        (state.waiting > 0).then_some(state.since_ns)
    }

    /// The sync time since the last call, which was at least `span` ago. `None`: the log was idle.
    pub(super) fn sample(&self, span: Duration) -> Option<Duration> {
        let mut state = lock(&self.state);
        let running_ns = self.clock.monotonic_ns().saturating_sub(state.since_ns);
        let running = Duration::from_nanos(running_ns * u64::from(state.waiting > 0));
        let (sum, squares) = std::mem::take(&mut state.sums);
        let ended = squares.checked_div(sum).map(|mean| Duration::from_nanos(mean as u64));
        state.last = ended.unwrap_or(state.last);
        (ended.is_some() || running >= span).then_some(state.last.max(running))
    }
}
