//! Measures how long the syncs of a node's log take, including one that has not ended.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_consensus::LogBatch;
use isochrone_env::Clock;

/// A healthy disk may take this long for each byte (50 MB/s), up to the size of one write of the log.
const BYTE_NS: u64 = 20;
const WRITE_BYTES_MAX: usize = 4 << 20;

/// One sample.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SyncTime {
    pub(super) total: Duration,
    /// The part that the amount of data does not explain. A disk is not slow for being busier than others.
    pub(super) beyond_transfer: Duration,
}

/// Whoever writes the log reports each batch here.
pub struct SyncMeter {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The bytes of each waiting batch, their sum, and its peak since the last sample.
    waiting: VecDeque<usize>,
    bytes: usize,
    peak_bytes: usize,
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
    pub fn submitted(&self, batch: &LogBatch) {
        let bytes = batch.entries.iter().map(|(_, entry)| entry.payload.len()).sum();
        let mut state = lock(&self.state);
        if state.waiting.is_empty() {
            state.since_ns = self.clock.monotonic_ns();
        }
        state.waiting.push_back(bytes);
        state.bytes += bytes;
        state.peak_bytes = state.peak_bytes.max(state.bytes);
    }

    /// The oldest batch is durable, or has failed.
    pub fn completed(&self) {
        let mut state = lock(&self.state);
        let now_ns = self.clock.monotonic_ns();
        let waited = u128::from(now_ns.saturating_sub(state.since_ns));
        state.sums = (state.sums.0 + waited, state.sums.1 + waited * waited);
        state.bytes -= state.waiting.pop_front().unwrap_or_default();
        state.since_ns = now_ns;
    }

    /// Since when the log has made no progress although batches wait, by the monotonic clock.
    pub fn waiting_since_ns(&self) -> Option<u64> {
        let state = lock(&self.state);
        (!state.waiting.is_empty()).then_some(state.since_ns)
    }

    /// The sync time since the last call, which was at least `span` ago. `None`: the log was idle.
    pub(super) fn sample(&self, span: Duration) -> Option<SyncTime> {
        let mut state = lock(&self.state);
        let running_ns = self.clock.monotonic_ns().saturating_sub(state.since_ns);
        let running = Duration::from_nanos(running_ns * u64::from(!state.waiting.is_empty()));
        let (sum, squares) = std::mem::take(&mut state.sums);
        let ended = squares.checked_div(sum).map(|mean| Duration::from_nanos(mean as u64));
        state.last = ended.unwrap_or(state.last);
        let transfer = Duration::from_nanos(state.peak_bytes.min(WRITE_BYTES_MAX) as u64 * BYTE_NS);
        state.peak_bytes = state.bytes;
        let total = state.last.max(running);
        (ended.is_some() || running >= span)
            .then_some(SyncTime { total, beyond_transfer: total.saturating_sub(transfer) })
    }
}
