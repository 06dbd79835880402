//! Locks that outlive their leader (LR1 to LR7), as a model of their own.
//!
//! Two transactions lock one key, while two nodes take turns at leading it. A former leader may go on for
//! any time without knowing of its successor. Node 0 is also the gateway of transaction 0. Messages overtake
//! each other, and a grace period may end before a gateway has answered.
//!
//! Three things must hold. A leader that grants locks has the lock of each holder that has missed no reclaim.
//! There is only one such holder. No lock is left when all transactions and messages have ended.

const TXNS: usize = 2;
/// Node 0 leads the even terms.
const LAST_TERM: u8 = 2;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// A new leader grants locks at once (LR1).
    NoGracePeriod,
    /// A request is admitted without the lease (LR2).
    LeaseNotChecked,
    /// A former leader drops the locks of its own transactions (LR3).
    OwnLocksForgotten,
    /// A returning leader keeps what it had granted to other gateways (LR3).
    OldGrantsKept,
    /// A grant counts although a reclaim has overtaken it (LR5).
    OvertakenGrantCounts,
    /// The same, but only if both come from the same node (LR5).
    EarlierTermCounts,
    /// A former leader answers a reclaim, and lets its own transaction wait on in its table (LR5).
    OwnWaiterStays,
    /// The gateway sends no unlock to the new leader (LR6).
    NoUnlock,
    /// The new leader does not ask whether an unlock has overtaken the answer (LR6).
    NotConfirmed,
    /// Of two conflicting locks, only the first is adopted (LR7).
    FirstReclaimWins,
}

/// What may happen. Transactions and nodes are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A transaction sends its request to a node.
    Send(usize, u8),
    /// The node queues the request, or refuses it.
    Admit(usize),
    /// The request gets the lock.
    Grant(usize),
    /// The grant arrives at the gateway.
    Receive(usize),
    /// The transaction ends.
    End(usize),
    /// Its unlock arrives at a node.
    Unlock(usize, u8),
    /// The other node is elected, and begins its grace period.
    Elect,
    /// The former leader learns of that.
    StepDown,
    /// A transaction's gateway answers the reclaim.
    Report(usize),
    /// The answer arrives at the leader.
    Adopt(usize),
    /// A node asks whether a lock that it has adopted is still held.
    Confirm(usize, u8),
    /// The grace period ends, whoever has answered.
    EndGrace,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Phase {
    #[default]
    Idle,
    Sent(u8),
    Queued(u8),
    /// By this node, in this term.
    Granted(u8, u8),
    Holds,
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Reclaim {
    #[default]
    Done,
    Asked,
    /// The lock is on its way to the leader.
    Reported,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Txn {
    phase: Phase,
    /// Its gateway has recorded the grant.
    is_recorded: bool,
    /// Grants of earlier terms do not count. The code compares timestamps.
    valid_from: u8,
    reclaim: Reclaim,
    has_missed: bool,
    /// By node: it gets an unlock when the transaction ends.
    unlocks: [bool; 2],
    /// By node: its table has the lock.
    in_table: [bool; 2],
    unconfirmed: [bool; 2],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    txns: [Txn; TXNS],
    term: u8,
    /// By node: the term in which it believes that it may grant locks.
    grants: [Option<u8>; 2],
}

fn is_local(txn: usize, node: u8) -> bool {
    txn == 0 && node == 0
}

impl State {
    fn is_broken(&self) -> bool {
        let leader = usize::from(self.term % 2);
        let holders = || self.txns.iter().filter(|txn| txn.phase == Phase::Holds && !txn.has_missed);
        let is_left = |txn: &Txn| {
            txn.phase == Phase::Ended
                && txn.in_table[leader]
                && !txn.unlocks[leader]
                && !txn.unconfirmed[leader]
        };
        self.grants[leader].is_some() && holders().any(|txn| !txn.in_table[leader])
            || holders().count() > 1
            || self.txns.iter().any(is_left)
    }

    /// A node stops granting, refuses its waiters, and drops all locks but those that it `keeps`.
    fn forget(&mut self, node: u8, keeps: impl Fn(usize) -> bool) {
        self.grants[usize::from(node)] = None;
        for (n, txn) in self.txns.iter_mut().enumerate() {
            txn.in_table[usize::from(node)] &= keeps(n);
            if txn.phase == Phase::Queued(node) {
                txn.phase = Phase::Idle;
            }
        }
    }

    /// A step of the leaderships. `None`: it is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        let (leader, other) = (self.term % 2, 1 - self.term % 2);
        match step {
            Step::Elect => {
                self.term = Some(self.term + 1).filter(|term| *term <= LAST_TERM)?;
                self.forget(other, |n| is_local(n, other) || is(Mistake::OldGrantsKept));
                self.txns.iter_mut().for_each(|txn| txn.reclaim = Reclaim::Asked);
                self.grants[usize::from(other)] = is(Mistake::NoGracePeriod).then_some(self.term);
            }
            Step::StepDown => self.forget(other, |n| is_local(n, other) && !is(Mistake::OwnLocksForgotten)),
            Step::EndGrace => {
                // A node always gets its own answer.
                (leader != 0 || self.txns[0].reclaim == Reclaim::Done).then_some(())?;
                self.grants[usize::from(leader)] = Some(self.term);
                for txn in &mut self.txns {
                    let is_late = std::mem::take(&mut txn.reclaim) != Reclaim::Done;
                    txn.has_missed |= is_late && !matches!(txn.phase, Phase::Idle | Phase::Ended);
                }
            }
            Step::Send(n, _)
            | Step::Unlock(n, _)
            | Step::Confirm(n, _)
            | Step::Admit(n)
            | Step::Grant(n)
            | Step::Receive(n)
            | Step::End(n)
            | Step::Report(n)
            | Step::Adopt(n) => {
                self.txns[n] = self.txn_after(n, step, mistake)?;
            }
        }
        Some(self)
    }

    /// A step of one transaction.
    fn txn_after(&self, n: usize, step: Step, mistake: Option<Mistake>) -> Option<Txn> {
        let is = |m| mistake == Some(m);
        let is_free = |node: u8| self.txns.iter().all(|txn| !txn.in_table[usize::from(node)]);
        let (mut txn, leader) = (self.txns[n], self.term % 2);
        match (step, txn.phase) {
            (Step::Send(_, node), Phase::Idle) => {
                (txn.phase, txn.valid_from) = (Phase::Sent(node), 0);
                txn.unlocks[usize::from(node)] = true;
            }
            (Step::Admit(_), Phase::Sent(node)) => {
                let has_lease = node == leader || is(Mistake::LeaseNotChecked);
                let admits = has_lease && self.grants[usize::from(node)].is_some();
                txn.phase = if admits { Phase::Queued(node) } else { Phase::Idle };
            }
            (Step::Grant(_), Phase::Queued(node)) if is_free(node) || txn.in_table[usize::from(node)] => {
                let term = self.grants[usize::from(node)]?;
                txn.in_table[usize::from(node)] = true;
                txn.phase = if is_local(n, node) { Phase::Holds } else { Phase::Granted(node, term) };
            }
            (Step::Receive(_), Phase::Granted(_, term)) => {
                txn.is_recorded = term >= txn.valid_from || is(Mistake::OvertakenGrantCounts);
                (txn.phase, txn.valid_from) = (if txn.is_recorded { Phase::Holds } else { Phase::Idle }, 0);
            }
            (Step::End(_), Phase::Holds) => {
                (txn.phase, txn.is_recorded, txn.has_missed) = (Phase::Ended, false, false);
                txn.in_table[0] &= !is_local(n, 0);
            }
            (Step::Unlock(_, node), Phase::Ended) if txn.unlocks[usize::from(node)] => {
                (txn.unlocks[usize::from(node)], txn.in_table[usize::from(node)]) = (false, false);
            }
            (Step::Report(_), phase) if txn.reclaim == Reclaim::Asked => {
                match phase {
                    Phase::Queued(node) if is_local(n, node) && !is(Mistake::OwnWaiterStays) => {
                        txn.phase = Phase::Idle;
                    }
                    Phase::Sent(node) | Phase::Queued(node) | Phase::Granted(node, _) => {
                        let since = if is(Mistake::EarlierTermCounts) { 0 } else { self.term };
                        txn.valid_from = txn.valid_from.max(if node == leader { since } else { u8::MAX });
                    }
                    _ => {}
                }
                let holds = txn.is_recorded || is_local(n, 0) && phase == Phase::Holds && txn.in_table[0];
                txn.unlocks[usize::from(leader)] |= holds && !is(Mistake::NoUnlock);
                txn.reclaim = if holds { Reclaim::Reported } else { Reclaim::Done };
            }
            (Step::Adopt(_), _) if txn.reclaim == Reclaim::Reported => {
                txn.reclaim = Reclaim::Done;
                txn.in_table[usize::from(leader)] |= is_free(leader) || !is(Mistake::FirstReclaimWins);
                txn.unconfirmed[usize::from(leader)] = !is(Mistake::NotConfirmed);
            }
            (Step::Confirm(_, node), phase) if txn.unconfirmed[usize::from(node)] => {
                txn.unconfirmed[usize::from(node)] = false;
                txn.in_table[usize::from(node)] &= phase != Phase::Ended;
            }
            _ => return None,
        }
        Some(txn)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::Elect, Step::StepDown, Step::EndGrace];
    for n in 0..TXNS {
        steps.extend([Step::Admit(n), Step::Grant(n), Step::Receive(n), Step::End(n)]);
        steps.extend([Step::Report(n), Step::Adopt(n)]);
        steps.extend((0..2).flat_map(|to| [Step::Send(n, to), Step::Unlock(n, to), Step::Confirm(n, to)]));
    }
    let start = State { grants: [Some(0), None], ..State::default() };
    crate::shortest::search(start, &steps, |state, step| state.after(step, mistake), State::is_broken)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn locks_outlive_their_leaders_and_none_is_left() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        let of_leaders = [NoGracePeriod, LeaseNotChecked, OldGrantsKept, NotConfirmed, FirstReclaimWins];
        let of_gateways =
            [OwnLocksForgotten, OvertakenGrantCounts, EarlierTermCounts, OwnWaiterStays, NoUnlock];
        for mistake in of_leaders.into_iter().chain(of_gateways) {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
