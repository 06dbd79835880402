//! Promises of idle nodes (OB7, OB8) as a model of their own: a hub with any number of rounds, and one node.
//!
//! It shows that a promise is as good as an answer in [`crate::observation`]. Two things must hold:
//!
//! * A snapshot is at or above every write that had ended before its round began.
//! * A write is above every snapshot that was taken before it began.
//!
//! Polls, revocations and their answers overtake each other and get lost. Durations are not modelled, only
//! their order: a promise runs out after the hub has ceased to rely on it, and after the node's clock has
//! passed the snapshots that did.

const CLOCK_MAX: u8 = 3;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// The node promises during a write.
    WriterPromises,
    /// The node takes a revocation without an answer for done.
    FailedRevocationCounts,
    /// The hub accepts a promise after its revocation.
    OvertakenPromiseCounts,
    /// The node ignores the clock in the answer to its revocation.
    RevocationBringsNoClock,
    /// A node that revokes during a round is not told that the snapshot has risen.
    RevokerNotTold,
    /// The promise ends while the hub relies on it, for example by a restart.
    EndsBeforeTheHub,
    /// The promise runs out before the node's clock has passed the snapshots.
    EndsBeforeTheClock,
}

/// What may happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The hub's clock rises.
    TickHub,
    /// The node's clock rises.
    TickNode,
    /// A round begins, and polls the node unless it has a promise.
    BeginRound,
    /// The node answers the poll, with a promise or without.
    Answer(bool),
    /// The hub receives that answer.
    Receive,
    /// Another node's write raises the snapshot, and the hub polls again.
    Raise,
    /// The snapshot is taken.
    EndRound,
    /// The poll or its answer is lost. The snapshot keeps its window.
    FailRound,
    /// A write comes.
    BeginWrite,
    /// The hub receives a revocation, perhaps a late copy.
    Revoke,
    /// The node receives the hub's answer.
    Revoked,
    /// The revocation or its answer is lost.
    FailRevocation,
    /// The write gets its timestamp.
    Stamp,
    /// The write is acknowledged.
    EndWrite,
    /// The hub ceases to rely on its last poll.
    ExpireAtHub,
    /// The promise runs out.
    ExpireAtNode,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Round {
    #[default]
    None,
    Polling,
    /// The node's highest write, and whether it promises.
    Answered(u8, bool),
    Received,
    Skipped,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Write {
    #[default]
    None,
    Waiting,
    /// The hub's clock is on its way.
    Revoked(u8),
    Stamped(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    hub_clock: u8,
    /// Whether the hub remembers a poll, and if so whether that has brought a promise.
    ledger: Option<bool>,
    round: Round,
    snapshot: u8,
    /// The highest snapshot for which the node was skipped.
    relied: u8,
    /// The highest snapshot that was taken.
    taken: u8,
    clock: u8,
    written: u8,
    is_bound: bool,
    write: Write,
    must_see: u8,
    must_exceed: u8,
    is_broken: bool,
}

impl State {
    fn poll(&mut self) {
        self.snapshot = self.hub_clock;
        match self.ledger {
            Some(true) => (self.round, self.relied) = (Round::Skipped, self.snapshot),
            _ => (self.round, self.ledger) = (Round::Polling, Some(false)),
        }
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        match (step, self.round, self.write) {
            (Step::TickHub, ..) if self.hub_clock < CLOCK_MAX => self.hub_clock += 1,
            (Step::TickNode, ..) if self.clock < CLOCK_MAX => self.clock += 1,
            (Step::BeginRound, Round::None, _) => {
                self.must_see = self.written;
                self.poll();
            }
            (Step::Answer(promises), Round::Polling, write) => {
                (!promises || write == Write::None || is(Mistake::WriterPromises)).then_some(())?;
                self.clock = self.clock.max(self.snapshot);
                self.is_bound |= promises;
                self.round = Round::Answered(self.written, promises);
            }
            (Step::Receive, Round::Answered(written, promises), _) => {
                (self.hub_clock, self.snapshot) = (self.hub_clock.max(written), self.snapshot.max(written));
                (self.round, self.ledger) = (Round::Received, self.ledger.map(|_| promises));
            }
            (Step::Raise, Round::Skipped, _) if is(Mistake::RevokerNotTold) => {
                (self.snapshot, self.relied) = (self.hub_clock, self.hub_clock);
            }
            (Step::Raise, Round::Received | Round::Skipped, _) => self.poll(),
            (Step::EndRound, Round::Received | Round::Skipped, _) => {
                self.is_broken = self.snapshot < self.must_see;
                (self.round, self.taken) = (Round::None, self.snapshot);
            }
            (Step::FailRound, Round::Polling | Round::Answered(..), _) => self.round = Round::None,
            (Step::BeginWrite, _, Write::None) => {
                (self.write, self.must_exceed) = (Write::Waiting, self.taken)
            }
            (Step::Revoke, _, write) => {
                self.ledger = self.ledger.and(is(Mistake::OvertakenPromiseCounts).then_some(false));
                if write == Write::Waiting {
                    self.write = Write::Revoked(self.hub_clock);
                }
            }
            (Step::Revoked, _, Write::Revoked(clock)) => {
                self.clock = self.clock.max(if is(Mistake::RevocationBringsNoClock) { 0 } else { clock });
                (self.write, self.is_bound) = (Write::Waiting, false);
            }
            (Step::FailRevocation, _, Write::Waiting | Write::Revoked(_)) => {
                self.write = Write::Waiting;
                self.is_bound &= !is(Mistake::FailedRevocationCounts);
            }
            (Step::Stamp, _, Write::Waiting) if !self.is_bound && self.clock < CLOCK_MAX => {
                self.clock += 1;
                (self.write, self.is_broken) = (Write::Stamped(self.clock), self.clock <= self.must_exceed);
            }
            (Step::EndWrite, _, Write::Stamped(c)) => (self.write, self.written) = (Write::None, c),
            (Step::ExpireAtHub, ..) => self.ledger = None,
            (Step::ExpireAtNode, round, _) => {
                let is_on_its_way = self.ledger.is_some() && matches!(round, Round::Answered(_, true));
                let is_relied_on = self.ledger == Some(true) || is_on_its_way;
                (!is_relied_on || is(Mistake::EndsBeforeTheHub)).then_some(())?;
                (self.clock >= self.relied || is(Mistake::EndsBeforeTheClock)).then_some(())?;
                self.is_bound = false;
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    use Step::*;
    let mut steps = vec![TickHub, TickNode, ExpireAtHub, ExpireAtNode];
    steps.extend([BeginRound, Answer(false), Answer(true), Receive, Raise, EndRound, FailRound]);
    steps.extend([BeginWrite, Revoke, Revoked, FailRevocation, Stamp, EndWrite]);
    let after = |state: State, step| state.after(step, mistake);
    crate::shortest::search(State::default(), &steps, after, |state| state.is_broken)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_promise_is_as_good_as_an_answer() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [
            WriterPromises,
            FailedRevocationCounts,
            OvertakenPromiseCounts,
            RevocationBringsNoClock,
            RevokerNotTold,
            EndsBeforeTheHub,
            EndsBeforeTheClock,
        ] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
