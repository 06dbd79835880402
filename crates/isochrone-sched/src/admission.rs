//! Admission control: under overload, new transactions wait before they begin, so that those that have begun finish (ADR 27).
//!
//! A transaction costs what the last ones of its session took on a processor. A lane admits until the costs of its running transactions
//! reach its capacity. The capacity grows while some wait although a processor is idle, and shrinks while none is idle.
//!
//! Invariants
//!   AD1  A ticket counts for two [`GENERATION`]s at most. So transactions that wait, for a lock or for their client, keep nobody out
//!        for long, and admission is part of no deadlock.
//!   AD2  Cheap transactions do not queue behind costly ones: each kind has a lane. A lane admits in the order of arrival.
//!   AD3  Only a transaction that has written nothing is refused: when its timeout is over, or at once if the first in the queue
//!        has waited for half of that.
//!
//! A queue holds one entry a session, and those of abandoned waits until they reach its head.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;

/// Least and most that a transaction costs, in microseconds.
const COST_US: (u64, u64) = (50, 10_000);
/// From this cost on it is costly.
const COSTLY_US: u64 = 6_000;
/// A lane's least capacity for each processor, in microseconds: about how long its transactions wait for each other.
const CAPACITY_US: u64 = 20_000;
/// See AD1.
const GENERATION: Duration = Duration::from_millis(200);
/// Capacity beyond the least goes in about this time, in microseconds.
const DECAY_US: u64 = 32_000;

/// A session's cost after one more transaction, which took so many microseconds.
pub(super) fn next_cost(cost_us: u64, took_us: u64) -> u64 {
    ((3 * cost_us + took_us.min(COST_US.1)) / 4).max(COST_US.0)
}

/// See the module.
pub(super) struct Admission {
    pub cheap: Arc<Lane>,
    pub costly: Arc<Lane>,
}

impl Admission {
    pub fn new(processors: usize) -> Admission {
        let lane = || Arc::new(Lane { least_us: processors as u64 * CAPACITY_US, state: Mutex::default() });
        Admission { cheap: lane(), costly: lane() }
    }

    pub fn lane(&self, cost_us: u64) -> &Arc<Lane> {
        if cost_us < COSTLY_US { &self.cheap } else { &self.costly }
    }
}

pub(super) struct Lane {
    least_us: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Capacity beyond the least.
    extra_us: u64,
    /// Costs of the tickets of this generation, and of the one before.
    running_us: [u64; 2],
    generation: usize,
    age: Duration,
    waiting: VecDeque<Waiter>,
}

struct Waiter {
    cost_us: u64,
    since_ns: u64,
    admitted: oneshot::Sender<Ticket>,
}

/// A transaction that was admitted; dropped when it ends.
pub(super) struct Ticket {
    lane: Option<Arc<Lane>>,
    generation: usize,
    cost_us: u64,
}

impl Ticket {
    fn give_back(&self, state: &mut State) {
        if let Some(running) = state.running_us.get_mut(state.generation - self.generation) {
            *running -= self.cost_us;
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Some(lane) = self.lane.take() else { return };
        let mut state = lane.state();
        self.give_back(&mut state);
        lane.admit_waiting(state);
    }
}

impl Lane {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while the lock is held")
    }

    fn ticket(self: &Arc<Lane>, state: &mut State, cost_us: u64) -> Option<Ticket> {
        (state.running_us[0] + state.running_us[1] < self.least_us + state.extra_us).then(|| {
            state.running_us[0] += cost_us;
            Ticket { lane: Some(self.clone()), generation: state.generation, cost_us }
        })
    }

    /// Admits at once, if there is room and nobody waits.
    pub fn try_admit(self: &Arc<Lane>, cost_us: u64) -> Option<Ticket> {
        let mut state = self.state();
        state.waiting.is_empty().then(|| self.ticket(&mut state, cost_us))?
    }

    /// Queues, unless AD3 refuses at once.
    pub fn queue(
        self: &Arc<Lane>,
        cost_us: u64,
        now_ns: u64,
        timeout: Option<Duration>,
    ) -> Option<oneshot::Receiver<Ticket>> {
        let mut state = self.state();
        while state.waiting.pop_front_if(|first| first.admitted.is_closed()).is_some() {}
        let waited = Duration::from_nanos(
            state.waiting.front().map_or(0, |first| now_ns.saturating_sub(first.since_ns)),
        );
        if timeout.is_some_and(|timeout| waited > timeout / 2) {
            return None;
        }
        let (admitted, receiver) = oneshot::channel();
        state.waiting.push_back(Waiter { cost_us, since_ns: now_ns, admitted });
        self.admit_waiting(state);
        Some(receiver)
    }

    fn admit_waiting<'a>(self: &'a Arc<Lane>, mut state: MutexGuard<'a, State>) {
        while let Some(cost_us) = state.waiting.front().map(|first| first.cost_us)
            && let Some(ticket) = self.ticket(&mut state, cost_us)
        {
            let first = state.waiting.pop_front().expect("it has a first");
            // Sending may drop the ticket, which takes the lock.
            drop(state);
            let unwanted = first.admitted.send(ticket).err();
            state = self.state();
            if let Some(mut ticket) = unwanted {
                // Not by its drop, which would recurse once for each abandoned wait.
                ticket.lane = None;
                ticket.give_back(&mut state);
            }
        }
    }

    /// `period` has passed, and so many processors were found idle at its end.
    pub fn tick(self: &Arc<Lane>, period: Duration, idle: usize) {
        let (mut state, period_us) = (self.state(), period.as_micros() as u64);
        state.age += period;
        if state.age >= GENERATION {
            (state.age, state.generation, state.running_us) =
                (Duration::ZERO, state.generation + 1, [0, state.running_us[0]]);
        }
        if idle == 0 {
            state.extra_us -= state.extra_us * period_us.min(DECAY_US) / DECAY_US;
        } else if state.waiting.is_empty() {
            state.extra_us = state.extra_us.min(2 * (state.running_us[0] + state.running_us[1]));
        } else {
            state.extra_us += idle as u64 * period_us;
        }
        self.admit_waiting(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn fill(lane: &Arc<Lane>, cost_us: u64) -> Vec<Ticket> {
        std::iter::from_fn(|| lane.try_admit(cost_us)).collect()
    }

    #[test]
    fn ad1_tickets_that_are_held_for_long_stop_counting() {
        let lane = Admission::new(1).cheap;
        let (held, mut next) = (fill(&lane, 1_000), lane.queue(1_000, 0, None).unwrap());
        lane.tick(GENERATION, 0);
        assert!(next.try_recv().is_err());
        lane.tick(GENERATION, 0);
        drop((next.try_recv().unwrap(), held));
        assert_eq!(fill(&lane, 1_000).len(), 20);
    }

    #[test]
    fn ad2_by_cost_and_in_order() {
        let (admission, costly) = (Admission::new(2), (0..20).fold(0, |cost, _| next_cost(cost, u64::MAX)));
        let lane = admission.lane(costly);
        let mut held = fill(lane, costly);
        let [gone, mut first, mut second] = [(); 3].map(|()| lane.queue(costly, 0, None).unwrap());
        assert_eq!(
            (held.len(), fill(admission.lane(next_cost(100, u64::MAX)), 100).len()),
            (5, 400),
            "one slow transaction does not make a session costly"
        );
        drop((gone, held.pop()));
        let ticket = first.try_recv().unwrap();
        assert!(second.try_recv().is_err() && lane.try_admit(costly).is_none());
        drop(ticket);
        assert!(second.try_recv().is_ok());
    }

    #[test]
    fn ad3_a_persistent_queue_refuses_at_once_until_it_is_gone() {
        let lane = Admission::new(1).cheap;
        let (_held, first) = (fill(&lane, 1_000), lane.queue(1_000, 0, None));
        let queues = |now_ms: u64, timeout| lane.queue(1_000, now_ms * 1_000_000, timeout).is_some();
        assert!(queues(50, Some(100 * MS)) && !queues(51, Some(100 * MS)) && queues(51, None));
        drop(first);
        assert!(queues(52, Some(100 * MS)));
    }

    #[test]
    fn idle_processors_raise_the_capacity_and_busy_ones_lower_it() {
        let lane = Admission::new(1).cheap;
        let (held, mut waiting) =
            (fill(&lane, 1_000), Vec::from_iter((0..30).map(|_| lane.queue(1_000, 0, None).unwrap())));
        (0..10).for_each(|_| lane.tick(MS, 1));
        let admitted = Vec::from_iter(waiting.iter_mut().filter_map(|waiter| waiter.try_recv().ok()));
        assert_eq!(admitted.len(), 10);
        drop((waiting, admitted, held));
        lane.tick(40 * MS, 0);
        assert_eq!(fill(&lane, 1_000).len(), 20);
    }
}
