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
//! While nobody waits, tickets are taken and given back without the lane's mutex. A queue holds one entry a session, and those of abandoned waits until they reach its head.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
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
        let lane = || Arc::new(Lane { least_us: processors as u64 * CAPACITY_US, ..Lane::default() });
        Admission { cheap: lane(), costly: lane() }
    }

    pub fn lane(&self, cost_us: u64) -> &Arc<Lane> {
        if cost_us < COSTLY_US { &self.cheap } else { &self.costly }
    }
}

#[derive(Default)]
pub(super) struct Lane {
    least_us: u64,
    /// Capacity beyond the least.
    extra_us: AtomicU64,
    /// A [`Running`].
    running: AtomicU64,
    /// Set before a waiter looks for room, so that whoever makes room afterwards finds the waiter.
    has_waiters: AtomicBool,
    state: Mutex<State>,
}

/// The costs of a lane's tickets, which fit one word.
#[derive(Clone, Copy)]
struct Running {
    /// It wraps around after some hours. A ticket of that age then gives back a little too much.
    generation: u16,
    /// Of this generation, and of the one before.
    us: [u64; 2],
}

impl Running {
    const US_MAX: u64 = (1 << 24) - 1;

    fn from_word(word: u64) -> Running {
        Running { generation: (word >> 48) as u16, us: [word >> 24, word].map(|us| us & Running::US_MAX) }
    }

    fn word(self) -> u64 {
        u64::from(self.generation) << 48 | self.us[0] << 24 | self.us[1]
    }

    fn sum(self) -> u64 {
        self.us[0] + self.us[1]
    }
}

#[derive(Default)]
struct State {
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
    generation: u16,
    cost_us: u64,
}

impl Ticket {
    /// Gives its lane, the first time.
    fn give_back(&mut self) -> Option<Arc<Lane>> {
        let lane = self.lane.take()?;
        lane.change(|mut running| {
            let us = running.us.get_mut(usize::from(running.generation.wrapping_sub(self.generation)))?;
            *us = us.saturating_sub(self.cost_us);
            Some(running)
        });
        Some(lane)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(lane) = self.give_back().filter(|lane| lane.has_waiters.load(SeqCst)) {
            lane.admit_waiting(lane.state());
        }
    }
}

impl Lane {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while the lock is held")
    }

    /// Gives what was running before, unless `change` refuses.
    fn change(&self, change: impl Fn(Running) -> Option<Running>) -> Option<Running> {
        let changed =
            self.running.try_update(SeqCst, SeqCst, |word| Some(change(Running::from_word(word))?.word()));
        changed.ok().map(Running::from_word)
    }

    fn ticket(self: &Arc<Lane>, cost_us: u64) -> Option<Ticket> {
        let capacity_us = (self.least_us + self.extra_us.load(SeqCst)).min(Running::US_MAX - cost_us);
        let Running { generation, .. } = self.change(|running| {
            let us = [running.us[0] + cost_us, running.us[1]];
            (running.sum() < capacity_us).then_some(Running { us, ..running })
        })?;
        Some(Ticket { lane: Some(self.clone()), generation, cost_us })
    }

    /// Admits at once, if there is room and nobody waits.
    pub fn try_admit(self: &Arc<Lane>, cost_us: u64) -> Option<Ticket> {
        (!self.has_waiters.load(SeqCst)).then(|| self.ticket(cost_us))?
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
        self.has_waiters.store(true, SeqCst);
        state.waiting.push_back(Waiter { cost_us, since_ns: now_ns, admitted });
        self.admit_waiting(state);
        Some(receiver)
    }

    fn admit_waiting<'a>(self: &'a Arc<Lane>, mut state: MutexGuard<'a, State>) {
        while let Some(cost_us) = state.waiting.front().map(|first| first.cost_us)
            && let Some(ticket) = self.ticket(cost_us)
        {
            let first = state.waiting.pop_front().expect("it has a first");
            // Sending may drop the ticket, which takes the lock.
            drop(state);
            let unwanted = first.admitted.send(ticket).err();
            state = self.state();
            if let Some(mut ticket) = unwanted {
                // Not by its drop, which would recurse once for each abandoned wait.
                ticket.give_back();
            }
        }
        self.has_waiters.store(!state.waiting.is_empty(), SeqCst);
    }

    /// `period` has passed, and so many processors were found idle at its end.
    pub fn tick(self: &Arc<Lane>, period: Duration, idle: usize) {
        let (mut state, period_us) = (self.state(), period.as_micros() as u64);
        state.age += period;
        if state.age >= GENERATION {
            state.age = Duration::ZERO;
            self.change(|old| {
                Some(Running { generation: old.generation.wrapping_add(1), us: [0, old.us[0]] })
            });
        }
        let extra_us = self.extra_us.load(SeqCst);
        let extra_us = match (idle, state.waiting.is_empty()) {
            (0, _) => extra_us - extra_us * period_us.min(DECAY_US) / DECAY_US,
            (_, true) => extra_us.min(2 * Running::from_word(self.running.load(SeqCst)).sum()),
            (_, false) => extra_us + idle as u64 * period_us,
        };
        self.extra_us.store(extra_us, SeqCst);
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
