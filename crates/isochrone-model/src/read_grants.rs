//! Snapshot grants (GR1 to GR3) as a model of their own: one key, its leaders, and a replica that lags.
//!
//! Two things must hold:
//!
//! * A read at the replica returns the newest version at or below its timestamp.
//! * No version appears at or below a timestamp at which the key was read (T5).
//!
//! The leader may answer for any index that the replica has shown, and the replica may use every grant at
//! once and for ever. That covers lost, late and repeated messages. The key is written in one step, by a
//! prepare and by a staged piece. Leaders change by election and by transfer, and a split takes the key away.
//! There are no clocks, so a write takes the lowest timestamp that the rules allow.
//!
//! Left out: other keys, aborts, merges and with them the epoch (see [`crate::read_leases`]), cleared ranges,
//! garbage collection, a replica that is ahead of its leader, and answers of a deposed leader.

const ENTRIES_MAX: usize = 4;
const LIMIT_MAX: u8 = 2;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// The leader does not close the grant's timestamp (GR1).
    NotClosed,
    /// The timestamp is covered only by a read limit that is still in flight (GR1).
    ProposedLimitCounts,
    /// The limit of a Release does not cover what grants have closed (GR1).
    ReleaseForgetsGrants,
    /// The leader gives a grant while its Release is in flight (GR1).
    GrantsDuringRelease,
    /// The grant omits the keys of entries that the replica lacks (GR2).
    EntriesNotListed,
    /// The grant omits the keys of proposals in flight (GR2).
    ProposalsNotListed,
    /// The leader lists what it remembers, although the replica is further behind (GR2).
    ForgottenEntriesIgnored,
    /// The leader ignores an entry that gave a staged piece its timestamp (GR2).
    AppliedFixIgnored,
    /// The leader ignores such a proposal (GR2).
    ProposedFixIgnored,
    /// The leader ignores a split that the replica lacks (GR2).
    SplitIgnored,
    /// The replica reads past a prepare that it holds (GR2).
    PrepareIgnored,
    /// A grant counts for a replica that has replaced the one that asked (GR3).
    OtherReplicaCounts,
}

/// What may happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The leader proposes a commit in one step.
    Commit,
    /// The leader proposes a prepare.
    Prepare,
    /// The leader proposes a staged piece.
    Stage,
    /// The leader proposes the timestamp of the staged piece.
    Fix,
    /// The leader proposes to commit the prepare, so far above its p.
    Resolve(u8),
    /// The leader proposes a split that takes the key away.
    Split,
    /// The leader proposes a higher read limit.
    RaiseLimit,
    /// The leader proposes a Release. Applying it completes the transfer.
    Release,
    /// The leader applies its proposal.
    Apply,
    /// The leader forgets the keys of its entries.
    Forget,
    /// Another leader is elected, and the proposal is lost.
    Elect,
    /// The right half of the split commits a write of the key.
    CommitInRightHalf,
    /// The replica applies an entry.
    Follow,
    /// The replica is replaced by one that shows an entry less, as after a restart.
    Replace,
    /// The leader answers a request with a grant.
    Grant {
        /// The index that the replica showed when it asked.
        shown: u8,
        /// The timestamp of the read.
        ts: u8,
    },
    /// The replica serves a read at this timestamp.
    Read(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Entry {
    #[default]
    Empty,
    Commit(u8),
    Prepare(u8),
    Stage,
    Fix(u8),
    Resolve(u8),
    Split,
    /// This and the Release change only the read limit, and take no place in the model's log.
    Limit(u8),
    Release(u8),
}

impl Entry {
    fn version(self) -> Option<u8> {
        match self {
            Entry::Commit(c) | Entry::Resolve(c) => Some(c),
            _ => None,
        }
    }

    /// A Fix or a resolution names only its piece.
    fn names_key(self) -> bool {
        matches!(self, Entry::Commit(_) | Entry::Prepare(_) | Entry::Stage)
    }
}

/// The newest version at or below `ts`, or 0.
fn version_at(entries: &[Entry], ts: u8) -> u8 {
    entries.iter().filter_map(|entry| entry.version()).filter(|c| *c <= ts).max().unwrap_or(0)
}

/// The p of the unresolved prepare.
fn prepared(entries: &[Entry]) -> Option<u8> {
    match entries.last()? {
        Entry::Prepare(p) | Entry::Fix(p) => Some(*p),
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    /// The entries that the leader has applied. Those after a split are in the right half's log.
    log: [Entry; ENTRIES_MAX],
    applied: u8,
    /// The leader remembers the keys of the entries after this index.
    forgotten: u8,
    proposal: Option<Entry>,
    limit: u8,
    low: u8,
    /// Every p is chosen above this. It starts at the low-water mark.
    closed: u8,
    /// The low-water mark of the right half, after a split.
    right_low: Option<u8>,
    /// The index that the replica shows.
    shown: u8,
    /// The highest timestamp of a grant that does not list the key, or 0.
    granted: u8,
    /// The highest read that the replica has served.
    read: u8,
    is_broken: bool,
}

impl State {
    fn entries(&self, upto: u8) -> &[Entry] {
        &self.log[..usize::from(upto)]
    }

    fn append(&mut self, entry: Entry) -> Option<()> {
        *self.log.get_mut(usize::from(self.applied))? = entry;
        self.applied += 1;
        self.is_broken = entry.version().is_some_and(|c| c <= self.read);
        Some(())
    }

    fn elect(&mut self) {
        (self.low, self.closed, self.proposal) = (self.limit, self.limit, None);
    }

    /// The proposal that a step makes, if it is possible.
    fn evaluate(&self, step: Step, mistake: Option<Mistake>) -> Option<Entry> {
        let entries = self.entries(self.applied);
        let p = self.closed.max(version_at(entries, u8::MAX)) + 1;
        let may_write = entries.len() < ENTRIES_MAX && self.right_low.is_none();
        let is_staged = entries.last() == Some(&Entry::Stage);
        let is_free = may_write && !is_staged && prepared(entries).is_none();
        Some(match step {
            Step::Commit if is_free => Entry::Commit(p),
            Step::Prepare if is_free => Entry::Prepare(p),
            Step::Stage if is_free => Entry::Stage,
            Step::Split if is_free => Entry::Split,
            Step::Fix if may_write && is_staged => Entry::Fix(p),
            Step::Resolve(above) if may_write => Entry::Resolve(prepared(entries)? + above),
            Step::RaiseLimit if self.limit < LIMIT_MAX => Entry::Limit(self.limit + 1),
            Step::Release if mistake == Some(Mistake::ReleaseForgetsGrants) => Entry::Release(self.low),
            Step::Release => Entry::Release(self.closed),
            _ => return None,
        })
    }

    /// Does a grant at `ts` list the key? `None`: the leader declines.
    fn lists_key(&self, shown: u8, ts: u8, mistake: Option<Mistake>) -> Option<bool> {
        let is = |m| mistake == Some(m);
        let (mut limit, mut is_listed) = (self.limit, false);
        match self.proposal {
            Some(Entry::Limit(proposed)) if is(Mistake::ProposedLimitCounts) => limit = proposed,
            Some(Entry::Release(_)) if !is(Mistake::GrantsDuringRelease) => return None,
            Some(Entry::Fix(p)) if p <= ts && !is(Mistake::ProposedFixIgnored) => return None,
            Some(Entry::Split) => return None,
            Some(Entry::Commit(p) | Entry::Prepare(p)) => {
                is_listed = p <= ts && !is(Mistake::ProposalsNotListed);
            }
            _ => {}
        }
        (ts <= limit && (shown >= self.forgotten || is(Mistake::ForgottenEntriesIgnored))).then_some(())?;
        let own_log = self.entries(self.applied).split_inclusive(|entry| *entry == Entry::Split).next();
        for entry in own_log.unwrap_or_default().iter().skip(usize::from(shown.max(self.forgotten))) {
            match entry {
                Entry::Fix(_) if !is(Mistake::AppliedFixIgnored) => return None,
                Entry::Split if !is(Mistake::SplitIgnored) => return None,
                _ => is_listed |= entry.names_key() && !is(Mistake::EntriesNotListed),
            }
        }
        Some(is_listed)
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        let replica_has_key = !self.entries(self.shown).contains(&Entry::Split);
        match step {
            Step::Apply => match self.proposal.take()? {
                Entry::Limit(limit) => self.limit = limit,
                Entry::Release(limit) => {
                    self.limit = limit;
                    self.elect();
                }
                entry => {
                    self.right_low = (entry == Entry::Split).then_some(self.limit);
                    self.append(entry)?;
                }
            },
            Step::Forget => self.forgotten = self.applied,
            Step::Elect => self.elect(),
            Step::CommitInRightHalf => {
                let newest = version_at(self.entries(self.applied), u8::MAX);
                self.append(Entry::Commit(self.right_low?.max(newest) + 1))?;
            }
            Step::Follow if self.shown < self.applied && replica_has_key => self.shown += 1,
            Step::Replace => {
                self.shown = self.shown.checked_sub(1)?;
                if !is(Mistake::OtherReplicaCounts) {
                    self.granted = 0;
                }
            }
            Step::Grant { shown, ts } if shown <= self.shown => {
                self.granted = self.granted.max(if self.lists_key(shown, ts, mistake)? { 0 } else { ts });
                self.closed = self.closed.max(if is(Mistake::NotClosed) { 0 } else { ts });
            }
            Step::Read(ts) if ts <= self.granted && replica_has_key => {
                let shown = self.entries(self.shown);
                (prepared(shown).is_none_or(|p| p > ts) || is(Mistake::PrepareIgnored)).then_some(())?;
                self.is_broken = version_at(shown, ts) != version_at(self.entries(self.applied), ts);
                self.read = self.read.max(ts);
            }
            _ if self.proposal.is_none() => self.proposal = Some(self.evaluate(step, mistake)?),
            _ => return None,
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    use Step::*;
    let mut steps = vec![Commit, Prepare, Stage, Fix, Resolve(0), Resolve(1), Split, RaiseLimit, Release];
    steps.extend([Apply, Forget, Elect, CommitInRightHalf, Follow, Replace]);
    for ts in 1..=LIMIT_MAX {
        steps.extend((0..=ENTRIES_MAX as u8).map(|shown| Grant { shown, ts }).chain([Read(ts)]));
    }
    let after = |state: State, step| state.after(step, mistake);
    crate::shortest::search(State::default(), &steps, after, |state| state.is_broken)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_read_under_a_grant_is_as_good_as_the_leaders() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 100_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [
            NotClosed,
            ProposedLimitCounts,
            ReleaseForgetsGrants,
            GrantsDuringRelease,
            EntriesNotListed,
            ProposalsNotListed,
            ForgottenEntriesIgnored,
            AppliedFixIgnored,
            ProposedFixIgnored,
            SplitIgnored,
            PrepareIgnored,
            OtherReplicaCounts,
        ] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
