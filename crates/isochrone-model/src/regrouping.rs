//! Splits and merges of any sets of keys, as a model of their own (ADR 97).
//!
//! Three keys move among up to three shards, any number of times. One piece writes the outer keys and
//! validates the middle one. Its request arrives any number of times, and its entry may wait in the log behind
//! a split. One other transaction writes a key, and any number read. Writes take the lowest timestamps that
//! they may.
//!
//! The piece is applied at most once (T8), never after its abort (T3), and is not lost once it is prepared
//! (T2). No version appears below a read or a validation (T5, T6).

const KEYS: usize = 3;
const SHARDS: usize = 3;
/// The timestamp of all reads. Writes can lie at it and above it.
const READ_AT: u8 = 1;

/// A set of keys, with one bit for each.
pub type Keys = u8;

const ALL: Keys = 0b111;
const WRITTEN: Keys = 0b101;
/// The piece's record is found by this key.
const FIRST: usize = 0;
const VALIDATED: usize = 1;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// An entry is applied if its keys lie between the shard's first and last key (R2).
    HullChecked,
    /// A split parts the writes of a prepared piece.
    SplitAcrossPrepare,
    /// A prepared piece stays behind when its keys leave.
    PrepareStays,
    /// A tombstone stays behind when its piece's first key leaves.
    TombstoneStays,
    /// The new shard does not inherit the floor.
    SplitForgetsFloor,
    /// The new shard does not inherit the read limit.
    SplitForgetsReads,
    /// A merge drops the prepared pieces of the shard that ends.
    MergeDropsPrepares,
    /// A merge drops its tombstones (M3).
    MergeDropsTombstones,
    /// A merge ignores its floor (M3).
    MergeForgetsFloor,
    /// A merge ignores its read limit (M3).
    MergeForgetsReads,
}

/// What may happen. Shards and keys are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A copy of the piece's request is evaluated; true: it commits in one step (R13).
    Evaluate(bool),
    /// The prepared piece commits.
    Resolve,
    /// A key is read.
    Read(usize),
    /// The other transaction writes a key.
    Write(usize),
    /// A shard proposes that these keys leave for a new shard.
    Split(usize, Keys),
    /// A shard applies its next entry.
    Apply(usize),
    /// The second shard is frozen, and the first takes its keys.
    Merge(usize, usize),
    /// A shard's floor passes the piece's deadline.
    RaiseFloor(usize),
    /// A shard gets a new leader, and loses its entries in flight.
    Elect(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Entry {
    Piece { p: u8, commits: bool },
    Refusal,
    Split(Keys),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Record {
    #[default]
    None,
    Prepared(u8),
    Tombstone,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Shard {
    /// Empty while there is no such shard.
    keys: Keys,
    record: Record,
    is_past_deadline: bool,
    read_limit: u8,
    cache: [u8; KEYS],
    in_flight: [Option<Entry>; 2],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Outcome {
    #[default]
    Open,
    Prepared,
    Committed,
    Aborted,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    shards: [Shard; SHARDS],
    /// By key: its newest version.
    newest: [u8; KEYS],
    has_other_written: bool,
    /// By key: the highest timestamp at which it was read or validated, in any shard.
    read_upto: [u8; KEYS],
    /// What the piece's coordinator may have heard.
    outcome: Outcome,
    is_broken: bool,
}

fn each(keys: Keys) -> impl Iterator<Item = usize> {
    (0..KEYS).filter(move |key| has(keys, *key))
}

fn has(keys: Keys, key: usize) -> bool {
    keys & (1 << key) != 0
}

impl Shard {
    fn propose(&mut self, entry: Entry) -> Option<()> {
        *self.in_flight.iter_mut().find(|slot| slot.is_none())? = Some(entry);
        Some(())
    }

    fn is_idle(&self) -> bool {
        self.in_flight[0].is_none()
    }

    /// The p of the piece, if that is prepared or in flight here and writes the key (R3).
    fn pending_on(&self, key: usize) -> Option<u8> {
        let p = match (self.record, self.in_flight) {
            (Record::Prepared(p), _)
            | (_, [Some(Entry::Piece { p, .. }), _] | [_, Some(Entry::Piece { p, .. })]) => p,
            _ => return None,
        };
        has(WRITTEN, key).then_some(p)
    }

    /// These keys count as read up to the timestamp.
    fn remember(&mut self, keys: Keys, ts: u8) {
        each(keys & self.keys).for_each(|key| self.cache[key] = self.cache[key].max(ts));
    }

    /// The shard and the new one after a split, unless that is refused.
    fn split(mut self, leaving: Keys, is: impl Fn(Mistake) -> bool) -> Option<(Shard, Shard)> {
        (leaving & !self.keys == 0 && leaving != self.keys).then_some(())?;
        let mut new = Shard { keys: leaving, ..Shard::default() };
        match self.record {
            Record::Prepared(_) => {
                let is_across = leaving & WRITTEN != 0 && leaving & WRITTEN != WRITTEN;
                (!is_across || is(Mistake::SplitAcrossPrepare)).then_some(())?;
                if has(leaving, FIRST) && !is(Mistake::PrepareStays) {
                    new.record = std::mem::take(&mut self.record);
                }
            }
            // A tombstone names no key, so both sides keep it.
            Record::Tombstone if !is(Mistake::TombstoneStays) => new.record = self.record,
            Record::Tombstone | Record::None => {}
        }
        new.is_past_deadline = self.is_past_deadline && !is(Mistake::SplitForgetsFloor);
        new.read_limit = if is(Mistake::SplitForgetsReads) { 0 } else { self.read_limit };
        new.remember(leaving, new.read_limit);
        self.keys &= !leaving;
        each(leaving).for_each(|key| self.cache[key] = 0);
        Some((self, new))
    }

    fn absorb(&mut self, other: Shard, is: impl Fn(Mistake) -> bool) {
        self.keys |= other.keys;
        self.record = match other.record {
            Record::Prepared(_) if !is(Mistake::MergeDropsPrepares) => other.record,
            Record::Tombstone if !is(Mistake::MergeDropsTombstones) => other.record,
            _ => self.record,
        };
        self.is_past_deadline |= other.is_past_deadline && !is(Mistake::MergeForgetsFloor);
        if !is(Mistake::MergeForgetsReads) {
            self.read_limit = self.read_limit.max(other.read_limit);
            self.remember(other.keys, other.read_limit);
        }
    }
}

impl State {
    fn owner(&self, key: usize) -> usize {
        self.shards.iter().position(|shard| has(shard.keys, key)).expect("every key has a shard")
    }

    fn is_broken(&self) -> bool {
        let is_kept = matches!(self.shards[self.owner(FIRST)].record, Record::Prepared(_));
        self.is_broken || self.outcome == Outcome::Prepared && !is_kept
    }

    fn lowest_write(&self, shard: usize, keys: Keys) -> u8 {
        each(keys).map(|key| self.shards[shard].cache[key].max(self.newest[key])).fold(0, u8::max) + 1
    }

    fn write(&mut self, keys: Keys, ts: u8) {
        for key in each(keys) {
            self.is_broken |= ts <= self.read_upto[key].max(self.newest[key]);
            self.newest[key] = ts;
        }
    }

    fn has_changed_upto(&self, p: u8) -> bool {
        (1..=p).contains(&self.newest[VALIDATED])
    }

    fn commit(&mut self, shard: usize, p: u8) {
        self.write(WRITTEN, p);
        (self.shards[shard].record, self.outcome) = (Record::Tombstone, Outcome::Committed);
    }

    /// Applies an entry after the checks of R2. `None`: it has no effect.
    fn apply(mut self, n: usize, entry: Entry, is: impl Fn(Mistake) -> bool) -> Option<State> {
        let shard = self.shards[n];
        let is_new = shard.record == Record::None && !shard.is_past_deadline && has(shard.keys, FIRST);
        match entry {
            Entry::Piece { p, commits } => {
                let needed = if is(Mistake::HullChecked) { WRITTEN } else { ALL };
                (is_new && needed & !shard.keys == 0).then_some(())?;
                self.is_broken |= self.outcome != Outcome::Open || self.has_changed_upto(p);
                self.read_upto[VALIDATED] = self.read_upto[VALIDATED].max(p);
                self.shards[n].read_limit = shard.read_limit.max(p);
                (self.shards[n].record, self.outcome) = (Record::Prepared(p), Outcome::Prepared);
                if commits {
                    self.commit(n, p);
                }
            }
            Entry::Refusal => {
                is_new.then_some(())?;
                self.is_broken |= matches!(self.outcome, Outcome::Prepared | Outcome::Committed);
                (self.shards[n].record, self.outcome) = (Record::Tombstone, Outcome::Aborted);
            }
            Entry::Split(leaving) => {
                let free = self.shards.iter().position(|shard| shard.keys == 0)?;
                (self.shards[n], self.shards[free]) = shard.split(leaving, is)?;
            }
        }
        Some(self)
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        match step {
            Step::Evaluate(commits) => {
                let n = self.owner(FIRST);
                let p = self.lowest_write(n, WRITTEN);
                let passes = self.shards[n].keys == ALL && !self.has_changed_upto(p);
                let shard = &mut self.shards[n];
                (shard.record == Record::None && !shard.is_past_deadline).then_some(())?;
                shard.pending_on(FIRST).is_none().then_some(())?;
                if passes {
                    shard.remember(1 << VALIDATED, p);
                }
                shard.propose(if passes { Entry::Piece { p, commits } } else { Entry::Refusal })?;
            }
            Step::Resolve => {
                let n = self.owner(FIRST);
                let Record::Prepared(p) = self.shards[n].record else { return None };
                self.commit(n, p);
            }
            Step::Read(key) => {
                let (shard, ts) = (&mut self.shards[self.owner(key)], READ_AT);
                shard.pending_on(key).is_none_or(|p| p > ts).then_some(())?;
                // An entry that raises the read limit would be applied after those in flight.
                (ts <= shard.read_limit || shard.is_idle()).then_some(())?;
                shard.read_limit = shard.read_limit.max(ts);
                shard.remember(1 << key, ts);
                self.read_upto[key] = self.read_upto[key].max(ts);
            }
            Step::Write(key) => {
                let n = self.owner(key);
                let is_free = self.shards[n].is_idle() && self.shards[n].pending_on(key).is_none();
                (is_free && !std::mem::replace(&mut self.has_other_written, true)).then_some(())?;
                self.write(1 << key, self.lowest_write(n, 1 << key));
            }
            Step::Split(n, leaving) => {
                let shard = &mut self.shards[n];
                (leaving & !shard.keys == 0 && leaving != shard.keys && shard.is_idle()).then_some(())?;
                shard.propose(Entry::Split(leaving))?;
            }
            Step::Apply(n) => {
                let [next, rest] = self.shards[n].in_flight;
                self.shards[n].in_flight = [rest, None];
                self = self.apply(n, next?, is).unwrap_or(self);
            }
            Step::Merge(stays, ends) => {
                let other = std::mem::take(&mut self.shards[ends]);
                let shard = &mut self.shards[stays];
                (shard.keys != 0 && other.keys != 0 && shard.is_idle()).then_some(())?;
                shard.absorb(other, is);
            }
            Step::RaiseFloor(n) => {
                let shard = Some(&mut self.shards[n]).filter(|shard| shard.keys != 0)?;
                shard.is_past_deadline = true;
                if shard.record == Record::Tombstone {
                    shard.record = Record::None;
                }
            }
            Step::Elect(n) => {
                let shard = &mut self.shards[n];
                (shard.in_flight, shard.cache) = Default::default();
                shard.remember(ALL, shard.read_limit);
            }
        }
        // States that differ only in the numbers of their shards are one.
        self.shards.sort_by_key(|shard| std::cmp::Reverse(shard.keys));
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::Evaluate(false), Step::Evaluate(true), Step::Resolve];
    steps.extend((0..KEYS).flat_map(|key| [Step::Read(key), Step::Write(key)]));
    for n in 0..SHARDS {
        steps.extend([Step::Apply(n), Step::RaiseFloor(n), Step::Elect(n)]);
        steps.extend((1..ALL).map(|leaving| Step::Split(n, leaving)));
        steps.extend((0..SHARDS).map(|ends| Step::Merge(n, ends)));
    }
    let mut start = State::default();
    start.shards[0].keys = ALL;
    crate::shortest::search(start, &steps, |state, step| state.after(step, mistake), State::is_broken)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_piece_commits_once_and_above_all_reads_wherever_its_keys_go() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        let of_splits =
            [SplitAcrossPrepare, PrepareStays, TombstoneStays, SplitForgetsFloor, SplitForgetsReads];
        let of_merges = [MergeDropsPrepares, MergeDropsTombstones, MergeForgetsFloor, MergeForgetsReads];
        for mistake in of_splits.into_iter().chain(of_merges).chain([HullChecked]) {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
