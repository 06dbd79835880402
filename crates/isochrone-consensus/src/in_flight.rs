//! The log batches of a store that are not durable yet, and whether it may add another.
//!
//! While the disk is quick, a store waits after a few batches, and its next one is larger for it. Once the
//! disk is late, waiting would withhold heartbeats, and entries that the followers can commit without this
//! disk. The store then goes on, up to a bound on memory. At that bound it falls silent, and others take over.

use std::collections::VecDeque;

use isochrone_base::bank;

use crate::apply::weight;
use crate::log::LogBatch;

/// The disk is late when a batch has waited this long.
const LATE_AFTER_NS: u64 = 20_000_000;
/// Batches, and their bytes, that may wait for a late disk. The log writer's queue bounds all stores together.
const LATE_BATCHES_MAX: usize = 16_000;
const LATE_BYTES_MAX: usize = 15 << 20;

/// See the module. Batches are numbered from 1.
#[derive(Default)]
pub(crate) struct InFlight {
    /// The number of the last durable batch.
    durable: u64,
    /// When each later one was handed out, and its bytes.
    batches: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl InFlight {
    pub(crate) fn next_number(&self) -> u64 {
        self.durable + self.batches.len() as u64 + 1
    }

    pub(crate) fn is_oldest(&self, number: u64) -> bool {
        self.durable + 1 == number
    }

    /// Returns the batch's number.
    pub(crate) fn add(&mut self, batch: &LogBatch, now_ns: u64) -> u64 {
        let number = self.next_number();
        let bytes = batch.entries.iter().map(|(_, entry)| weight(entry.payload.len())).sum();
        self.batches.push_back((now_ns, bytes));
        self.bytes += bytes;
        number
    }

    pub(crate) fn mark_durable(&mut self, upto: u64) {
        while self.durable < upto
            && let Some((_, bytes)) = self.batches.pop_front()
        {
            self.durable += 1;
            self.bytes -= bytes;
        }
    }

    /// Must the store wait? `quick_max` is its bound while the disk is quick.
    pub(crate) fn is_full(&self, quick_max: usize, now_ns: u64) -> bool {
        let is_late = || self.batches.front().is_some_and(|(since_ns, _)| now_ns - since_ns > LATE_AFTER_NS);
        self.batches.len() >= quick_max
            && (!is_late()
                || self.batches.len() >= LATE_BATCHES_MAX
                || self.bytes >= LATE_BYTES_MAX
                || bank::has("late-disk-stops-the-loop"))
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::ShardId;

    use super::*;
    use crate::LogEntry;

    #[test]
    fn a_late_disk_raises_the_bound_and_does_not_remove_it() {
        let large = LogEntry { index: 1, term: 1, payload: vec![1; 1 << 20].into() };
        for (entries, most) in [(vec![], LATE_BATCHES_MAX as u64), (vec![(ShardId(1), large)], 15)] {
            let (mut in_flight, batch) = (InFlight::default(), LogBatch { entries, ..LogBatch::default() });
            let mut fill = |now_ns| {
                while !in_flight.is_full(8, now_ns) {
                    in_flight.add(&batch, now_ns);
                }
                in_flight.next_number() - 1
            };
            assert_eq!([fill(0), fill(LATE_AFTER_NS), fill(LATE_AFTER_NS + 1)], [8, 8, most]);
            in_flight.mark_durable(most);
            assert_eq!((in_flight.bytes, in_flight.next_number()), (0, most + 1));
        }
    }
}
