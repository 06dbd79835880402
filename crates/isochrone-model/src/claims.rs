//! Claims of one key (X10) across a planned change of leader (LH1, LH2), as a model of their own.
//!
//! Two transactions insert one key. Its shard passes from one node to another, and nothing fails. Two things
//! must hold: no COMMIT is refused, and no lock is left when all transactions and messages have ended.

const TXNS: usize = 2;
const OLD: usize = 0;
const NEW: usize = 1;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// A claim only reads the key (X10).
    NoLock,
    /// The new leader gets no locks (LH1).
    LocksStayBehind,
    /// A grant is answered without a second look at whether the shard is served (LH1).
    GrantNotRechecked,
    /// The gateways are not told where their locks went (LH2).
    GatewayNotTold,
    /// The new leader keeps a lock that its gateway has given back meanwhile (LH2).
    ReleasedLockKept,
}

/// What may happen. Transactions and nodes are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A node that serves the shard accepts a transaction's request.
    Request(usize, usize),
    /// The request gets the lock.
    Grant(usize),
    /// The request reads the key, and is answered.
    Answer(usize),
    /// The transaction commits, if the key is still absent.
    Commit(usize),
    /// It rolls back.
    Rollback(usize),
    /// Its unlock arrives at a node.
    Unlock(usize, usize),
    /// The change of leader takes its next step.
    HandOver,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Phase {
    #[default]
    Idle,
    Requested(usize),
    Granted(usize),
    Claimed,
    Ended,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Txn {
    phase: Phase,
    /// The nodes that it unlocks when it ends; afterwards, those that have not heard yet.
    asked: [bool; 2],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum HandOver {
    #[default]
    Before,
    Refusing,
    /// The holder, as it was copied.
    Copied(Option<usize>),
    Adopted(Option<usize>),
    Told,
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    txns: [Txn; TXNS],
    /// The holder in each node's table.
    tables: [Option<usize>; 2],
    hand_over: HandOver,
    exists: bool,
    is_refused: bool,
}

impl State {
    fn serves(&self, node: usize) -> bool {
        self.hand_over == if node == OLD { HandOver::Before } else { HandOver::Done }
    }

    fn is_broken(&self) -> bool {
        let is_over = self.txns.iter().all(|txn| txn.phase == Phase::Ended && txn.asked == [false; 2]);
        self.is_refused || is_over && self.serves(NEW) && self.tables[NEW].is_some()
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        let phase = |n: usize| self.txns[n].phase;
        match step {
            Step::Request(n, node) if phase(n) == Phase::Idle && self.serves(node) => {
                (self.txns[n].phase, self.txns[n].asked[node]) = (Phase::Requested(node), true);
            }
            Step::Grant(n) => {
                let Phase::Requested(node) = phase(n) else { return None };
                if !is(Mistake::NoLock) {
                    (*self.tables[node].get_or_insert(n) == n).then_some(())?;
                }
                self.txns[n].phase = Phase::Granted(node);
            }
            Step::Answer(n) => {
                let Phase::Granted(node) = phase(n) else { return None };
                self.txns[n].phase = match (self.serves(node) || is(Mistake::GrantNotRechecked), self.exists)
                {
                    (true, true) => Phase::Ended,
                    (true, false) => Phase::Claimed,
                    (false, _) => {
                        self.tables[node].take_if(|holder| *holder == n);
                        Phase::Idle
                    }
                };
            }
            Step::Commit(n) if phase(n) == Phase::Claimed && (self.serves(OLD) || self.serves(NEW)) => {
                (self.is_refused, self.exists, self.txns[n].phase) = (self.exists, true, Phase::Ended);
            }
            Step::Rollback(n) if phase(n) == Phase::Claimed => self.txns[n].phase = Phase::Ended,
            Step::Unlock(n, node) if phase(n) == Phase::Ended && self.txns[n].asked[node] => {
                self.txns[n].asked[node] = false;
                self.tables[node].take_if(|holder| *holder == n);
            }
            Step::HandOver => {
                self.hand_over = match self.hand_over {
                    HandOver::Before => HandOver::Refusing,
                    HandOver::Refusing => {
                        HandOver::Copied(self.tables[OLD].filter(|_| !is(Mistake::LocksStayBehind)))
                    }
                    HandOver::Copied(holder) => {
                        self.tables[NEW] = holder;
                        HandOver::Adopted(holder)
                    }
                    HandOver::Adopted(holder) => {
                        match holder.map(|n| &mut self.txns[n]) {
                            Some(txn) if txn.phase != Phase::Ended => {
                                txn.asked[NEW] = !is(Mistake::GatewayNotTold)
                            }
                            _ if is(Mistake::ReleasedLockKept) => {}
                            _ => self.tables[NEW] = None,
                        }
                        HandOver::Told
                    }
                    HandOver::Told => HandOver::Done,
                    HandOver::Done => return None,
                }
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::HandOver];
    for n in 0..TXNS {
        steps.extend([Step::Grant(n), Step::Answer(n), Step::Commit(n), Step::Rollback(n)]);
        steps.extend([OLD, NEW].into_iter().flat_map(|node| [Step::Request(n, node), Step::Unlock(n, node)]));
    }
    crate::shortest::search(
        State::default(),
        &steps,
        |state, step| state.after(step, mistake),
        State::is_broken,
    )
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn inserts_of_one_key_wait_and_leave_no_lock() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 300, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [NoLock, LocksStayBehind, GrantNotRechecked, GatewayNotTold, ReleasedLockKept] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
