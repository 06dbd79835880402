//! Observed snapshots (OB1 to OB6) as a model of their own: one writer, one reader, two shards, three nodes.
//!
//! Clocks rise at any time and by any amount, and carry nothing to each other but what the rules say. The
//! reader's window has no end of its own, so only the observation narrows it. Three things must hold:
//!
//! * A read does not pass a commit that was acknowledged before the reader began.
//! * A read does not see a commit that began after the snapshot was taken, at a node that had answered.
//! * A read is not uncertain if the reader has observed all nodes. Nor is it if the reader has observed the
//!   shard's only leader so far, and the writer prepared there after the reader's snapshot.

const NODES: usize = 3;
const SHARDS: usize = 2;
const CLOCK_MAX: u8 = 2;
/// The writer's gateway. It leads no shard at first.
const COORDINATOR: usize = 2;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// The reader shares a round that began before it did (OB1).
    SharesAnEarlierRound,
    /// The window is dropped although a node has not answered (OB3).
    SilentNodeCounts,
    /// The window is narrowed at a node that has not answered (OB4).
    NarrowedEverywhere,
    /// A leader forgets the pieces that committed above their p (OB2).
    OvertakenForgotten,
    /// A new leader narrows the window as if it had always led (OB2).
    NewLeaderTrusted,
    /// The window ends at the leader's clock, whatever was observed. This only aborts readers.
    CutAnew,
    /// The round ends before the nodes have heard of its snapshot (OB6).
    NotAnnounced,
}

/// What may happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A node's clock rises.
    Tick(usize),
    /// A node applies another transaction's write, at its clock.
    Write(usize),
    /// The writer prepares at a shard.
    Prepare(usize),
    /// The writer is committed at the highest p, and its client is told.
    Acknowledge,
    /// A shard hears of the commit.
    Resolve(usize),
    /// A shard gets another leader, which applies all its entries.
    Transfer(usize, usize),
    /// The reader begins.
    Begin,
    /// A node answers the round.
    Answer(usize),
    /// A node that has answered is told of the snapshot.
    Announce(usize),
    /// The round ends, and the reader takes its snapshot.
    Snapshot,
    /// The reader reads the writer's row in a shard.
    Read(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Shard {
    leader: usize,
    has_moved: bool,
    /// The leader's clock when it began to serve.
    unknown_to: u8,
    p: Option<u8>,
    /// Whether it was resolved, and if so whether by the present leader.
    resolved: Option<bool>,
    is_prepared_late: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    clocks: [u8; NODES],
    /// The highest write that each node has applied or committed.
    written: [u8; NODES],
    shards: [Shard; SHARDS],
    c: Option<u8>,
    /// Whether the reader has begun, and if so whether the commit was acknowledged by then.
    must_see: Option<bool>,
    answered: [bool; NODES],
    /// The highest clock of the answers.
    observed: u8,
    /// The highest write of the answers.
    snapshot: u8,
    /// The writer's commit began after the snapshot was taken.
    must_pass: bool,
    has_snapshot: bool,
    is_broken: bool,
}

impl State {
    /// The end of the reader's window at a shard.
    fn window_end(&self, shard: &Shard, is: impl Fn(Mistake) -> bool) -> u8 {
        let clock = self.clocks[shard.leader];
        if is(Mistake::CutAnew) {
            return clock;
        }
        if self.answered == [true; NODES] || is(Mistake::SilentNodeCounts) {
            return self.snapshot;
        }
        if !self.answered[shard.leader] && !is(Mistake::NarrowedEverywhere) {
            return clock;
        }
        let prepared_to = self.observed.max(if is(Mistake::NewLeaderTrusted) { 0 } else { shard.unknown_to });
        let is_remembered = shard.resolved == Some(true) && !is(Mistake::OvertakenForgotten);
        let overtaken = self.c.filter(|_| is_remembered && shard.p <= Some(prepared_to));
        prepared_to.max(overtaken.unwrap_or(0)).min(clock)
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        match step {
            Step::Tick(node) if self.clocks[node] < CLOCK_MAX => self.clocks[node] += 1,
            Step::Write(node) => self.written[node] = self.clocks[node],
            Step::Prepare(n) if self.shards[n].p.is_none() => {
                let is_first = self.shards.iter().all(|shard| shard.p.is_none());
                self.must_pass |= is_first && self.has_snapshot && self.answered[COORDINATOR];
                let shard = &mut self.shards[n];
                // The writer's clock may have heard of the snapshot, or not.
                let p = self.clocks[shard.leader].max(self.clocks[COORDINATOR]) + 1;
                (shard.p, self.clocks[shard.leader]) = (Some(p), p); // S6
                self.written[shard.leader] = p;
                shard.is_prepared_late = self.has_snapshot && p > self.observed;
            }
            Step::Acknowledge if self.c.is_none() => {
                let c = self.shards[0].p?.max(self.shards[1].p?);
                (self.c, self.clocks[COORDINATOR]) = (Some(c), self.clocks[COORDINATOR].max(c)); // CM5
                self.written[COORDINATOR] = self.written[COORDINATOR].max(c);
            }
            Step::Resolve(n) if self.shards[n].resolved.is_none() => {
                let shard = &mut self.shards[n];
                (shard.resolved, self.clocks[shard.leader]) =
                    (Some(true), self.clocks[shard.leader].max(self.c?));
            }
            Step::Transfer(n, to) if !self.shards[n].has_moved && self.shards[n].leader != to => {
                let shard = &mut self.shards[n];
                let logged = shard.p.max(shard.resolved.and(self.c));
                self.clocks[to] = self.clocks[to].max(logged.unwrap_or(0)); // S6
                (shard.leader, shard.has_moved, shard.unknown_to) = (to, true, self.clocks[to]);
                shard.resolved = shard.resolved.map(|_| false);
            }
            Step::Begin if self.must_see.is_none() => self.must_see = Some(self.c.is_some()),
            Step::Answer(node) if !self.answered[node] && !self.has_snapshot => {
                (self.must_see.is_some() || is(Mistake::SharesAnEarlierRound)).then_some(())?;
                (self.answered[node], self.observed) = (true, self.observed.max(self.clocks[node]));
                self.snapshot = self.snapshot.max(self.written[node]);
            }
            Step::Announce(node) if self.answered[node] && !self.has_snapshot => {
                self.clocks[node] = self.clocks[node].max(self.snapshot);
            }
            Step::Snapshot if self.must_see.is_some() => {
                let is_behind = |node: usize| self.answered[node] && self.clocks[node] < self.snapshot;
                (!(0..NODES).any(is_behind) || is(Mistake::NotAnnounced)).then_some(())?;
                self.has_snapshot = true;
            }
            Step::Read(n) if self.has_snapshot => {
                let shard = &self.shards[n];
                let at = if shard.resolved.is_some() { self.c? } else { shard.p? };
                // R4: the reader waits for a prepare at or below its snapshot.
                (shard.resolved.is_some() || at > self.snapshot).then_some(())?;
                let is_uncertain = at > self.snapshot && at <= self.window_end(shard, is);
                let is_passed = at > self.snapshot && !is_uncertain;
                let is_observed = self.answered[shard.leader] && !shard.has_moved && shard.is_prepared_late;
                self.is_broken = is_passed && self.must_see == Some(true)
                    || at <= self.snapshot && self.must_pass
                    || is_uncertain && (self.answered == [true; NODES] || is_observed);
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::Acknowledge, Step::Begin, Step::Snapshot];
    steps.extend((0..NODES).flat_map(|node| [Step::Tick(node), Step::Answer(node), Step::Transfer(0, node)]));
    steps.extend(
        (0..SHARDS).flat_map(|shard| [Step::Prepare(shard), Step::Resolve(shard), Step::Read(shard)]),
    );
    steps.extend((0..NODES).map(Step::Announce).chain([Step::Write(0)]));
    let mut start = State::default();
    start.shards[1].leader = 1;
    crate::shortest::search(start, &steps, |state, step| state.after(step, mistake), |state| state.is_broken)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn readers_see_what_was_acknowledged_and_are_not_moved() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [
            SharesAnEarlierRound,
            SilentNodeCounts,
            NarrowedEverywhere,
            OvertakenForgotten,
            NewLeaderTrusted,
            CutAnew,
            NotAnnounced,
        ] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
