//! Validation by column (R45), as a model of its own.
//!
//! One transaction reads the columns of a row, advances its snapshot, and commits, perhaps after a push.
//! Three others each flip one column, so a value may come back. What the reader has used must be what the row
//! has at its commit timestamp, whatever commits later (T6).

const WRITERS: usize = 3;
const COLUMNS: usize = 2;
const TS_MAX: u8 = 4;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// A comparison does not raise the timestamp cache.
    NotRemembered,
    /// A comparison does not wait for a prepare.
    IgnoresPrepares,
    /// A pushed commit relies on the comparison at its candidate timestamp.
    NotComparedAgain,
    /// Only the column of the first read is compared.
    LaterColumnForgotten,
    /// A comparison begins where the last one ended, although the snapshot has not advanced.
    BeginsAboveTheSnapshot,
}

/// What may happen. Writers and columns are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A writer prepares a change of a column at a timestamp.
    Prepare(usize, usize, u8),
    /// It commits at its p or, if another of its pieces was pushed, at this timestamp.
    Commit(usize, u8),
    /// It aborts.
    Abort(usize),
    /// The reader reads a column at its snapshot.
    Read(usize),
    /// It compares at a timestamp, and finds its columns equal.
    Compare(u8),
    /// Its snapshot advances to where it has compared (R5).
    Advance,
    /// It commits at a timestamp.
    Finish(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Writer {
    #[default]
    Idle,
    Prepared(usize, u8),
    Committed(usize, u8),
    Aborted,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    writers: [Writer; WRITERS],
    cache: u8,
    snapshot: u8,
    /// The values that the reader has used, and the column that it read first.
    used: [Option<bool>; COLUMNS],
    first: Option<usize>,
    /// Where the last comparison ended, and whether nothing was read since.
    compared: u8,
    is_valid: bool,
    committed: Option<u8>,
}

impl State {
    fn value(&self, column: usize, ts: u8) -> bool {
        let flips = |w: &&Writer| matches!(**w, Writer::Committed(of, c) if of == column && c <= ts);
        self.writers.iter().filter(flips).count() % 2 == 1
    }

    fn is_prepared(&self, ts: u8) -> bool {
        self.writers.iter().any(|w| matches!(*w, Writer::Prepared(_, p) if p <= ts))
    }

    fn is_broken(&self) -> bool {
        let differs = |column: usize, c| self.used[column].is_some_and(|used| used != self.value(column, c));
        self.committed.is_some_and(|c| (0..COLUMNS).any(|column| differs(column, c)))
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        match step {
            Step::Prepare(n, column, p) if self.writers[n] == Writer::Idle && p > self.cache => {
                let is_newer = |w: &Writer| matches!(*w, Writer::Committed(_, c) if c >= p);
                (!self.is_prepared(TS_MAX) && !self.writers.iter().any(is_newer)).then_some(())?;
                self.writers[n] = Writer::Prepared(column, p);
            }
            Step::Commit(n, c) => match self.writers[n] {
                Writer::Prepared(column, p) if c >= p => self.writers[n] = Writer::Committed(column, c),
                _ => return None,
            },
            Step::Abort(n) if matches!(self.writers[n], Writer::Prepared(..)) => {
                self.writers[n] = Writer::Aborted
            }
            _ if self.committed.is_some() => return None,
            Step::Read(column) if self.used[column].is_none() && !self.is_prepared(self.snapshot) => {
                self.used[column] = Some(self.value(column, self.snapshot));
                self.first.get_or_insert(column);
                (self.cache, self.is_valid) = (self.cache.max(self.snapshot), false);
            }
            Step::Compare(ts)
                if ts > self.snapshot && (!self.is_prepared(ts) || is(Mistake::IgnoresPrepares)) =>
            {
                let seen = if is(Mistake::BeginsAboveTheSnapshot) { self.compared } else { self.snapshot };
                let counts = |column: &usize| match is(Mistake::LaterColumnForgotten) {
                    true => self.first == Some(*column),
                    false => self.used[*column].is_some(),
                };
                let is_equal = |column| self.value(column, seen) == self.value(column, ts);
                (0..COLUMNS).filter(counts).all(is_equal).then_some(())?;
                if !is(Mistake::NotRemembered) {
                    self.cache = self.cache.max(ts);
                }
                (self.compared, self.is_valid) = (ts, true);
            }
            Step::Advance if self.is_valid => self.snapshot = self.compared,
            Step::Finish(c) if self.is_valid => {
                (c == self.compared || c > self.compared && is(Mistake::NotComparedAgain)).then_some(())?;
                self.committed = Some(c);
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::Advance];
    steps.extend((0..COLUMNS).map(Step::Read).chain((0..WRITERS).map(Step::Abort)));
    for ts in 1..=TS_MAX {
        steps.extend([Step::Compare(ts), Step::Finish(ts)]);
        for n in 0..WRITERS {
            steps
                .extend((0..COLUMNS).map(|column| Step::Prepare(n, column, ts)).chain([Step::Commit(n, ts)]));
        }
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
    fn read_columns_hold_at_the_commit_timestamp() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in
            [NotRemembered, IgnoresPrepares, NotComparedAgain, LaterColumnForgotten, BeginsAboveTheSnapshot]
        {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
