//! Quiet shards (R32) as a model of their own: one shard, up to three leaders on two nodes, and each node's epoch.
//!
//! The invariant is T7: nothing is written at or below a timestamp that a leader has told to be closed, behind the entry that it named.
//! A leader that was replaced does not know it, and goes on telling. Epochs are read at any timestamp, in any order: there are no
//! clocks. The meta range keeps T5, which the main model shows. Fences and writes take the lowest timestamps that they may.

const NODES: usize = 2;
const LEADERS: usize = 3;
/// Epochs are read at timestamps from 1 to this.
const READ_MAX: u8 = 3;

/// A way to get R32 wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// A leader tells without looking whether its node still has the epoch of the mark (QS1).
    EpochNotCompared,
    /// A leader tells while an entry is in flight (QS1).
    TellsInFlight,
    /// A successor serves without a fence (QS2).
    NoFence,
    /// The same where the mark is of its own node (QS2).
    OwnMarkNotFenced,
    /// A successor that finds the epoch fenced already writes above the read limit only (QS2).
    EarlierFenceIgnored,
    /// The entry that ends a mark does not raise the read limit (QS3).
    EndsWithoutLimit,
}

/// What may happen. Leaders are counted from 0; those without a number are the present one's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A node reads its epoch at a timestamp.
    Read(usize, u8),
    /// A leader tells what is closed.
    Tell(usize),
    /// It fences the mark that it has found, and serves.
    Serve,
    /// It proposes a mark.
    Mark,
    /// It proposes a write.
    Write,
    /// Its proposal is applied.
    Apply,
    /// A node takes over; true: the proposal in flight was logged before.
    Elect(usize, bool),
}

/// A node and the number of an epoch.
type Epoch = (usize, u8);

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Entry {
    mark: Option<Epoch>,
    write: Option<u8>,
    limit: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Leader {
    node: usize,
    serves: bool,
    /// As far as it has applied the log.
    mark: Option<Epoch>,
    /// It writes above this.
    low: u8,
    in_flight: Option<Entry>,
    /// The lowest write in the log that it has not applied.
    missed: Option<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Node {
    /// When its epoch rose, each time.
    fences: [Option<u8>; LEADERS],
    /// The highest timestamp at which the epoch was read.
    read_upto: u8,
    /// The number that it has read last, and at which timestamp.
    read: Option<(u8, u8)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    nodes: [Node; NODES],
    leaders: [Leader; LEADERS],
    present: usize,
    /// The log's.
    mark: Option<Epoch>,
    limit: u8,
    /// The highest timestamp told.
    told: u8,
    is_broken: bool,
}

impl State {
    fn log(&mut self, entry: Entry) {
        (self.mark, self.limit) = (entry.mark, self.limit.max(entry.limit));
        if let Some(p) = entry.write.filter(|p| *p <= READ_MAX) {
            self.is_broken |= p <= self.told;
            for leader in &mut self.leaders[..self.present] {
                leader.missed = Some(leader.missed.map_or(p, |other| other.min(p)));
            }
        }
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        let leader = self.leaders[self.present];
        match step {
            Step::Read(node, ts) => {
                let node = &mut self.nodes[node];
                let number = node.fences.iter().flatten().filter(|fence| **fence <= ts).count();
                (node.read, node.read_upto) = (Some((number as u8, ts)), node.read_upto.max(ts));
            }
            Step::Tell(n) => {
                let leader = &mut self.leaders[n];
                let ((node, marked), (number, ts)) = (leader.mark?, self.nodes[leader.node].read?);
                let is_own = node == leader.node && (marked == number || is(Mistake::EpochNotCompared));
                let is_idle = leader.in_flight.is_none() || is(Mistake::TellsInFlight);
                (leader.serves && is_own && is_idle).then_some(())?;
                self.is_broken |= leader.missed.is_some_and(|p| p <= ts);
                (leader.low, self.told) = (leader.low.max(ts), self.told.max(ts));
            }
            Step::Serve if !leader.serves => {
                let skips = |mark: &Epoch| {
                    is(Mistake::NoFence) || (is(Mistake::OwnMarkNotFenced) && mark.0 == leader.node)
                };
                let fence = self.mark.filter(|mark| !skips(mark)).map_or(0, |(node, number)| {
                    let Node { fences, read_upto, .. } = &mut self.nodes[node];
                    let lowest = fences.iter().flatten().fold(*read_upto, |a, b| a.max(*b)) + 1;
                    match &mut fences[usize::from(number)] {
                        Some(_) if is(Mistake::EarlierFenceIgnored) => 0,
                        fence => *fence.get_or_insert(lowest),
                    }
                });
                self.leaders[self.present] =
                    Leader { serves: true, mark: self.mark, low: self.limit.max(fence), ..leader };
            }
            Step::Mark | Step::Write if leader.serves && leader.in_flight.is_none() => {
                let covers = leader.mark.is_some() && !is(Mistake::EndsWithoutLimit);
                let limit = if covers { leader.low } else { 0 };
                self.leaders[self.present].in_flight = Some(match step {
                    Step::Write => Entry { mark: None, write: Some(leader.low + 1), limit },
                    _ => Entry {
                        mark: Some((leader.node, self.nodes[leader.node].read?.0)),
                        write: None,
                        limit,
                    },
                });
            }
            Step::Apply => {
                self.log(leader.in_flight?);
                self.leaders[self.present] = Leader { mark: self.mark, in_flight: None, ..leader };
            }
            Step::Elect(node, lands) if self.present + 1 < LEADERS => {
                if lands {
                    self.log(leader.in_flight?);
                }
                self.present += 1;
                self.leaders[self.present].node = node;
            }
            Step::Serve | Step::Mark | Step::Write | Step::Elect(..) => return None,
        }
        // States that differ only in what a replaced leader cannot use any more are one.
        for old in &mut self.leaders[..self.present] {
            let may_tell = old.serves && old.mark.is_some() && old.in_flight.is_none();
            *old = if may_tell { Leader { low: 0, ..*old } } else { Leader::default() };
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that breaks T7.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::Serve, Step::Mark, Step::Write, Step::Apply];
    steps.extend((0..LEADERS).map(Step::Tell));
    for node in 0..NODES {
        steps.extend((1..=READ_MAX).map(|ts| Step::Read(node, ts)));
        steps.extend([Step::Elect(node, false), Step::Elect(node, true)]);
    }
    crate::shortest::search(
        State::default(),
        &steps,
        |state, step| state.after(step, mistake),
        |s| s.is_broken,
    )
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn nothing_is_written_below_what_was_told() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [
            EpochNotCompared,
            TellsInFlight,
            NoFence,
            OwnMarkNotFenced,
            EarlierFenceIgnored,
            EndsWithoutLimit,
        ] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
