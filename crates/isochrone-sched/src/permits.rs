//! The run queue of sessions that compute for long: a permit for each processor, and who gets the next one.
//!
//! Invariants
//!   TU3  A session that has computed less goes first, by a bounded lead: nobody starves.
//!   TU4  While short statements keep the node busy, the long ones together get one [`BUSY_PART`]th of its processors.
//!
//! The queue holds one entry a session, and those of cancelled waits until they reach its head.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::oneshot;

/// A session that has computed for so many ticks is a long one; more makes no difference.
const LONG_TICKS: u32 = 16;
/// Ticks that a session is put back in the queue for each one that it has computed.
const PENALTY_TICKS: u64 = 128;
/// So many sessions that are not long yet, at the head of the queue, are a crowd.
const CROWD: usize = 3;
/// See TU4.
const BUSY_PART: usize = 4;
/// The longest pause that TU4 imposes, in ticks.
const PAUSE_TICKS_MAX: usize = 200;

/// See the module.
pub(super) struct Permits {
    count: usize,
    crowded: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    held: usize,
    ticks: u64,
    /// What was used beyond TU4's share; each tick pays off one for each processor.
    debt: usize,
    arrivals: u64,
    /// By rank and arrival, with the ticks that each has computed.
    waiting: BTreeMap<(u64, u64), (u32, oneshot::Sender<Permit>)>,
}

/// The right to compute; dropped, it goes to the next session.
pub(super) struct Permit(Option<Arc<Permits>>);

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(permits) = self.0.take() {
            permits.state().held -= 1;
            permits.grant();
        }
    }
}

impl Permits {
    pub fn new(count: usize) -> Arc<Permits> {
        Arc::new(Permits { count, crowded: AtomicBool::new(false), state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while the lock is held")
    }

    /// Queues a session that has computed for `spent` ticks. A free permit is in the channel at once.
    pub fn request(self: &Arc<Permits>, spent: u32) -> oneshot::Receiver<Permit> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state();
        state.arrivals += 1;
        let rank = (state.ticks + u64::from(spent.min(LONG_TICKS)) * PENALTY_TICKS, state.arrivals);
        state.waiting.insert(rank, (spent, sender));
        drop(state);
        self.grant();
        receiver
    }

    /// A tick has passed; `busy`: see TU4. Returns whether anybody holds or awaits a permit.
    pub fn tick(self: &Arc<Permits>, busy: bool) -> bool {
        let mut state = self.state();
        state.ticks += 1;
        let debt = if busy { state.debt + state.held * BUSY_PART } else { 0 };
        state.debt = debt.saturating_sub(self.count).min(PAUSE_TICKS_MAX * self.count);
        let new = state.waiting.values().take(4 * CROWD).filter(|(spent, _)| *spent < LONG_TICKS).count();
        self.crowded.store(new >= CROWD, Ordering::Relaxed);
        let in_use = state.held > 0 || !state.waiting.is_empty();
        drop(state);
        self.grant();
        in_use
    }

    /// How many hold or await a permit.
    pub fn demand(&self) -> usize {
        let state = self.state();
        state.held + state.waiting.len()
    }

    /// Did the last tick find several sessions waiting that have just begun to compute?
    pub fn is_crowded(&self) -> bool {
        self.crowded.load(Ordering::Relaxed)
    }

    fn grant(self: &Arc<Permits>) {
        loop {
            let mut state = self.state();
            let (free, paused) = (state.held < self.count, state.debt > 0);
            let next = state.waiting.first_entry().filter(|e| free && !(paused && e.get().0 >= LONG_TICKS));
            let Some((_, sender)) = next.map(|e| e.remove()) else { return };
            state.held += 1;
            drop(state);
            if let Err(mut unwanted) = sender.send(Permit(Some(self.clone()))) {
                // Not by its drop, which would recurse once for each cancelled wait.
                unwanted.0 = None;
                self.state().held -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tu3_who_computed_less_goes_first_by_a_bounded_lead() {
        let permits = Permits::new(1);
        let first = permits.request(2).try_recv().unwrap();
        let mut long = permits.request(1_000);
        drop(permits.request(2));
        let mut short = permits.request(2);
        drop(first);
        let second = short.try_recv().unwrap();
        assert!(long.try_recv().is_err());
        for _ in 0..u64::from(LONG_TICKS) * PENALTY_TICKS {
            assert!(permits.tick(false));
        }
        let late = permits.request(2);
        drop(second);
        drop((long.try_recv().unwrap(), late));
        assert!(!permits.tick(false), "every permit is back");
    }

    #[test]
    fn tu5_only_sessions_that_have_just_begun_are_a_crowd() {
        for (spent, crowded) in [(2, true), (LONG_TICKS, false)] {
            let permits = Permits::new(1);
            let requests: Vec<_> = (0..=CROWD).map(|_| permits.request(spent)).collect();
            permits.tick(false);
            assert_eq!(permits.is_crowded(), crowded);
            drop(requests);
            permits.tick(false);
            assert!(!permits.is_crowded());
        }
    }

    #[test]
    fn tu4_long_statements_get_a_quarter_of_a_busy_node() {
        for (busy, expected) in [(false, 400), (true, 100)] {
            let permits = Permits::new(1);
            let (mut request, mut ran) = (permits.request(LONG_TICKS), 0);
            for _ in 0..400 {
                let permit = request.try_recv();
                permits.tick(busy);
                if permit.is_ok() {
                    ran += 1;
                    request = permits.request(LONG_TICKS);
                }
            }
            assert_eq!(ran, expected);
        }
    }
}
