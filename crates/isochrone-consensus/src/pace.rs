//! Paces the proposal of large entries, so that small ones do not queue behind them.
//!
//! A log is one line: a small commit behind 50 MB of entries waits until all of that is written, replicated and applied. So a
//! leader has at most [`IN_FLIGHT_BYTES_MAX`] of large entries under way in a group, or one that is larger; the others
//! wait here, in order, and small ones go past them. Nobody counts on an order among proposals whose outcome is open: they
//! come from many threads.

use std::collections::VecDeque;

use isochrone_base::Bytes;

use crate::replica::Waiting;

/// Entries from this size on take turns, in bytes.
const LARGE_BYTES_MIN: usize = 64 << 10;
/// Bytes of large entries that are proposed and not applied: one is applied while the next is written.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// Bytes that wait for their turn; one more is answered `Overloaded`.
const WAITING_BYTES_MAX: usize = 256 << 20;

/// The large entries of one group's leader.
#[derive(Default)]
pub(crate) struct Pace {
    in_flight: usize,
    waiting: VecDeque<(Bytes, Waiting)>,
    waiting_bytes: usize,
}

fn is_large(bytes: usize) -> bool {
    bytes >= LARGE_BYTES_MIN
}

/// What an entry of this length counts while it is in flight.
pub(crate) fn paced(bytes: usize) -> usize {
    if is_large(bytes) { bytes } else { 0 }
}

impl Pace {
    /// May an entry of this length be proposed at once?
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        !is_large(bytes) || (self.waiting.is_empty() && self.fits(bytes))
    }

    fn fits(&self, bytes: usize) -> bool {
        self.in_flight == 0 || self.in_flight + bytes <= IN_FLIGHT_BYTES_MAX
    }

    /// Keeps an entry until it is its turn. An error: too much is waiting.
    pub(crate) fn wait(&mut self, payload: Bytes, waiting: Waiting) -> Result<(), Waiting> {
        if self.waiting_bytes + payload.len() > WAITING_BYTES_MAX {
            return Err(waiting);
        }
        self.waiting_bytes += payload.len();
        self.waiting.push_back((payload, waiting));
        Ok(())
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The entry whose turn it is.
    pub(crate) fn next(&mut self) -> Option<(Bytes, Waiting)> {
        let bytes = self.waiting.front()?.0.len();
        if !self.fits(bytes) {
            return None;
        }
        self.waiting_bytes -= bytes;
        self.waiting.pop_front()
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
        std::mem::take(self).waiting.into_iter().map(|(_, waiting)| waiting)
    }
}
