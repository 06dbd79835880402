//! Narrows the uncertainty window of a reader who has observed this node's clock, but not every node's.
//!
//! A commit that was acknowledged before the reader began had been prepared here by then, so its p is at or
//! below the observation. Its c may be higher, because only other nodes had heard of it.
//!
//! Invariant OB2: [`Overtaken::window_end`] is at or above the c of every piece that this shard had prepared
//! when the node's clock was observed, be it under this leader or an earlier one.

use std::collections::VecDeque;

use isochrone_base::Timestamp;

/// Pieces that are remembered. Older ones widen the window of all readers that began before their commit.
const PIECES_MAX: usize = 256;

/// The recent pieces of a shard that committed above their p.
#[derive(Default, Debug)]
pub(crate) struct Overtaken {
    /// Nothing is known of what was prepared or committed at or below this.
    unknown_to: Timestamp,
    /// Their p and c.
    pieces: VecDeque<(Timestamp, Timestamp)>,
}

impl Overtaken {
    /// For rows that this node begins to serve, when its clock has seen all their entries (S6).
    pub fn since(now: Timestamp) -> Overtaken {
        Overtaken { unknown_to: now, pieces: VecDeque::new() }
    }

    /// A piece that was prepared at p has committed at c.
    pub fn note(&mut self, p: Timestamp, c: Timestamp) {
        if c == p {
            return;
        }
        if self.pieces.len() == PIECES_MAX
            && let Some((_, oldest)) = self.pieces.pop_front()
        {
            self.unknown_to = self.unknown_to.max(oldest);
        }
        self.pieces.push_back((p, c));
    }

    /// OB2.
    pub fn window_end(&self, observed: Timestamp) -> Timestamp {
        let prepared_to = observed.max(self.unknown_to);
        self.pieces.iter().filter(|(p, _)| *p <= prepared_to).fold(prepared_to, |end, (_, c)| end.max(*c))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn later_commits_leave_no_window() {
        let mut overtaken = Overtaken::since(Timestamp(5));
        overtaken.note(Timestamp(11), Timestamp(20));
        assert_eq!(overtaken.window_end(Timestamp(10)), Timestamp(10));
        assert_eq!(overtaken.window_end(Timestamp(11)), Timestamp(20));
        assert_eq!(overtaken.window_end(Timestamp(3)), Timestamp(5));
    }

    proptest! {
        #[test]
        fn ob2_holds_after_pieces_are_forgotten(
            pieces in proptest::collection::vec((0u64..1_000, 0u64..50), 0..2 * PIECES_MAX),
            observed in 0u64..1_000,
        ) {
            let mut overtaken = Overtaken::default();
            pieces.iter().for_each(|(p, more)| overtaken.note(Timestamp(*p), Timestamp(p + more)));
            let end = overtaken.window_end(Timestamp(observed));
            prop_assert!(pieces.iter().all(|(p, more)| *p > observed || Timestamp(p + more) <= end));
        }
    }
}
