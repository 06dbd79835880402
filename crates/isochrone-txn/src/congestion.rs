//! How many pieces a large write has under way.
//!
//! A small commit waits in the logs and on the disks behind all of them. That is not long while the pieces are
//! answered soon. So a late answer halves their number, and four timely ones add a piece (TH10). All large writes
//! of a gateway learn from each other, because each alone may be too short for that.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use isochrone_clock::Hlc;

/// An answer after this is late. It is above two round trips between continents.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// One piece is written while the next is on its way.
const PIECES_MIN: usize = 2;
/// The timely answers that make room for one more piece.
const STEPS_PER_PIECE: usize = 4;

pub(crate) struct CongestionWindow {
    steps: AtomicUsize,
    steps_max: usize,
}

impl CongestionWindow {
    pub fn new(pieces_max: usize) -> CongestionWindow {
        let steps_max = pieces_max.saturating_mul(STEPS_PER_PIECE);
        CongestionWindow { steps: steps_max.into(), steps_max }
    }

    /// May a write with so many pieces under way send another? One that might miss its deadline is not slowed down.
    pub fn has_room(&self, under_way: usize, is_urgent: bool) -> bool {
        under_way < if is_urgent { self.steps_max } else { self.steps.load(Relaxed) } / STEPS_PER_PIECE
    }

    /// Waits for the answer to a piece, and learns from its time.
    pub async fn timed<T>(&self, clock: &Hlc, answer: impl Future<Output = T>) -> T {
        let began_ns = clock.monotonic_ns();
        let answer = answer.await;
        self.learn(Duration::from_nanos(clock.monotonic_ns().saturating_sub(began_ns)));
        answer
    }

    fn learn(&self, waited: Duration) {
        let steps = self.steps.load(Relaxed);
        let next = if waited > ANSWER_MAX { steps / 2 } else { steps.saturating_add(1) };
        self.steps.store(next.max(PIECES_MIN * STEPS_PER_PIECE).min(self.steps_max), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_answers_narrow_it_and_timely_ones_widen_it_again() {
        let window = CongestionWindow::new(8);
        let after = |millis| {
            window.learn(Duration::from_millis(millis));
            (0..).take_while(|under_way| window.has_room(*under_way, false)).count()
        };
        assert_eq!([10, 600, 600, 600, 10, 500, 10, 10, 600].map(after), [8, 4, 2, 2, 2, 2, 2, 3, 2]);
        assert!(window.has_room(7, true) && !window.has_room(8, true));
        assert_eq!([10; 30].map(after)[22..], [7, 8, 8, 8, 8, 8, 8, 8]);
    }
}
