//! Paces the proposal of large entries, so that small ones do not queue behind them.
//!
//! A log is one line: a small commit behind 50 MB of entries waits until all of that is written, replicated and applied. So a
//! leader has at most [`IN_FLIGHT_BYTES_MAX`] of large entries under way in a group, or one that is larger; the others
//! wait here, in order, and small ones go past them. Nobody counts on an order among proposals whose outcome is open: they
//! come from many threads.

use std::collections::VecDeque;
use std::time::Duration;

use isochrone_base::Bytes;

use crate::apply::SMALL_BYTES_MAX;
use crate::replica::Waiting;

/// Bytes of large entries that are proposed and not applied: one is applied while the next is written.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// Bytes that wait for their turn; one more is answered `Overloaded`.
const WAITING_BYTES_MAX: usize = 256 << 20;

/// The large entries of one group's leader.
#[derive(Default)]
pub(crate) struct Pace {
    in_flight: usize,
    /// Each with the time at which it came, by the monotonic clock.
    waiting: VecDeque<(Bytes, Waiting, u64)>,
    waiting_bytes: usize,
}

pub(crate) fn is_large(bytes: usize) -> bool {
    bytes >= SMALL_BYTES_MAX
}

/// What an entry of this length counts while it is in flight.
pub(crate) fn paced(bytes: usize) -> usize {
    if is_large(bytes) { bytes } else { 0 }
}

impl Pace {
    fn fits(&self, bytes: usize) -> bool {
        self.in_flight == 0 || self.in_flight + bytes <= IN_FLIGHT_BYTES_MAX
    }

    /// Keeps an entry until it is its turn. An error: too much is waiting.
    pub(crate) fn wait(&mut self, payload: Bytes, waiting: Waiting, now_ns: u64) -> Result<(), Waiting> {
        if self.waiting_bytes + payload.len() > WAITING_BYTES_MAX {
            return Err(waiting);
        }
        self.waiting_bytes += payload.len();
        self.waiting.push_back((payload, waiting, now_ns));
        Ok(())
    }

    /// For how long the next entry has waited.
    pub(crate) fn longest_wait(&self, now_ns: u64) -> Option<Duration> {
        self.waiting.front().map(|(.., since_ns)| Duration::from_nanos(now_ns - since_ns))
    }

    /// The entry whose turn it is.
    pub(crate) fn next(&mut self) -> Option<(Bytes, Waiting)> {
        let bytes = self.waiting.front()?.0.len();
        if !self.fits(bytes) {
            return None;
        }
        self.waiting_bytes -= bytes;
        self.waiting.pop_front().map(|(payload, waiting, _)| (payload, waiting))
    }

    /// An entry of this length was proposed.
    pub(crate) fn began(&mut self, bytes: usize) {
        self.in_flight += paced(bytes);
    }

    /// Entries of so many [`paced`] bytes were applied, or others in their place.
    pub(crate) fn ended(&mut self, paced_bytes: usize) {
        self.in_flight = self.in_flight.saturating_sub(paced_bytes);
    }

    /// The leadership is over: what waits will be in no log.
    pub(crate) fn end(&mut self) -> impl Iterator<Item = Waiting> + use<> {
        std::mem::take(self).waiting.into_iter().map(|(_, waiting, _)| waiting)
    }
}
