//! Which rows are worth a queue: those that blocks read, and then lose to another writer.
//!
//! Each row has a score, which conflicts raise and needless permits lower. Rows are known by a hash, in
//! [`SLOTS`] slots without a lock. A conflict over another row of the same slot lowers the score, and takes
//! the slot when nothing is left of it.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use isochrone_base::hash::Fnv64;

const SLOTS: usize = 8_192;
/// What a conflict adds to a score.
const CONFLICT: i16 = 32;
/// From here on a row has a queue: at its third conflict.
const HOT: i16 = 2 * CONFLICT + 1;
/// Either way.
const SCORE_MAX: i16 = 16 * CONFLICT;

/// What became of a block that read a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    /// Another one wrote the row before it could.
    Lost,
    /// It waited for its permit, and wrote the row.
    Spared,
    /// It had its permit at once, and wrote the row.
    Uncontended,
    /// It had its permit, and did not write the row.
    OnlyRead,
    /// It did not get its permit.
    TimedOut,
}

/// Conflict scores of rows. A slot has 16 bits of the hash, and the score.
pub(crate) struct HotRows(Box<[AtomicU32]>);

impl Default for HotRows {
    fn default() -> HotRows {
        HotRows((0..SLOTS).map(|_| AtomicU32::new(0)).collect())
    }
}

fn unpack(slot: &AtomicU32) -> (u16, i16) {
    let word = slot.load(Relaxed);
    ((word >> 16) as u16, word as i16)
}

impl HotRows {
    fn slot(&self, row: &[u8]) -> (&AtomicU32, u16) {
        let mut hash = Fnv64::default();
        hash.update(row);
        let hash = hash.finish();
        (&self.0[hash as usize % SLOTS], (hash >> 32) as u16)
    }

    pub(crate) fn is_hot(&self, row: &[u8]) -> bool {
        let (slot, tag) = self.slot(row);
        matches!(unpack(slot), (holder, HOT..) if holder == tag)
    }

    /// For the scores of rows that are worth a comparison (R45): a change counts as a conflict.
    pub(crate) fn note_comparison(&self, row: &[u8], has_changed: bool) {
        self.note(row, if has_changed { Event::Lost } else { Event::OnlyRead });
    }

    /// Of two events at once, one may be lost.
    pub(super) fn note(&self, row: &[u8], event: Event) {
        let (slot, tag) = self.slot(row);
        let (holder, score) = unpack(slot);
        let (holder, score) = match event {
            Event::Lost if holder != tag && score > CONFLICT => (holder, score - CONFLICT),
            Event::Lost if holder != tag => (tag, CONFLICT),
            _ if holder != tag => return,
            Event::Lost | Event::Spared => (tag, score + CONFLICT),
            Event::Uncontended => (tag, score - 1),
            Event::OnlyRead => (tag, score - CONFLICT),
            Event::TimedOut => (tag, -SCORE_MAX),
        };
        let score = score.clamp(-SCORE_MAX, SCORE_MAX).cast_unsigned();
        slot.store(u32::from(holder) << 16 | u32::from(score), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many such events change whether the row is hot.
    fn until_it_flips(rows: &HotRows, event: Event) -> Option<usize> {
        let was = rows.is_hot(b"row");
        (1..1_000).find(|_| {
            rows.note(b"row", event);
            rows.is_hot(b"row") != was
        })
    }

    #[test]
    fn conflicts_heat_a_row_and_needless_permits_cool_it() {
        for (event, to_cool, to_heat) in
            [(Event::Uncontended, 32, 1), (Event::OnlyRead, 1, 1), (Event::TimedOut, 1, 19)]
        {
            let rows = HotRows::default();
            assert_eq!(until_it_flips(&rows, Event::Lost), Some(3));
            assert!(!rows.is_hot(b"another"));
            assert_eq!(until_it_flips(&rows, event), Some(to_cool));
            assert_eq!(until_it_flips(&rows, Event::Lost), Some(to_heat));
            assert_eq!(until_it_flips(&rows, Event::Spared), None);
        }
    }
}
