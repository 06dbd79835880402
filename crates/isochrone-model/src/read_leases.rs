//! Read leases (GR4 to GR7) as a model of their own: one key, its leaders, and one holder whose replica lags.
//!
//! Three things must hold:
//!
//! * A read at the holder returns the newest version at or below its timestamp.
//! * No version appears at or below a timestamp at which the key was read (T5).
//! * A read is fresh: it passes no version and no prepare that the leader has applied. Either may have been
//!   acknowledged, and the reader's window has no end.
//!
//! Requests, leases, revocations and their answers are lost, late and repeated. Durations are not modelled,
//! only their order: the holder's reliance ends first, then the lease at the leader, then the Raft lease.
//! After [`Step::Skew`] they end in any order, and only freshness may fail.
//!
//! Global leases (GR8 to GR10) are searched apart. They end in any order, and outlive their leader. Their
//! readers' windows end at the lease's bound, and a read must be fresh up to there.
//!
//! Left out: other keys and holders, aborts, cleared ranges, garbage collection, changes of members, and the
//! leader's memory of recent entries (see [`crate::read_grants`]). A freeze is the same step as a split. A
//! merge that brings the key is searched apart, with one leader, good clocks and no restart.

const TS_MAX: u8 = 3;
const LIMIT_MAX: u8 = 2;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// A lease is given while a write is in flight (GR4).
    ProposalIgnored,
    /// The holder reads past a prepare, which a merge may have brought (F4).
    PrepareIgnored,
    /// A lease is given while a piece is staged (GR4).
    StagedIgnored,
    /// A lease is given to a replica that lacks a write (GR4).
    LagIgnored,
    /// The lease's bound lies above the read limit (GR4).
    BoundAboveLimit,
    /// The holder reads above the bound (GR4).
    ReadsAboveBound,
    /// The holder reads below a version in the reader's window (F4).
    WindowIgnored,
    /// A write waits only until the revocation is sent (GR5).
    WriterDoesNotWait,
    /// The holder's highest read does not go into the cache (GR5).
    HighestReadNotCached,
    /// The bound of an expired lease does not go into the cache (GR5).
    BoundNotCached,
    /// A lease is renewed while it is being revoked (GR5).
    RenewedWhileRevoked,
    /// The holder accepts a lease that its revocation has overtaken (GR6).
    OvertakenLeaseCounts,
    /// A holder answers for a lease although it has forgotten its reads (GR6).
    RestartedHolderAnswers,
    /// A restarted holder renews the lease of its former process (GR6).
    RestartedHolderRenews,
    /// The answer to an earlier revocation ends a later lease (GR6).
    LateAnswerCounts,
    /// The holder relies on a lease for longer than the leader honours it (GR7).
    HolderOutlastsLeader,
    /// The holder counts from when the lease arrived (GR7).
    CountedFromReceipt,
    /// A lease lasts longer than the Raft lease (GR7).
    OutlastsRaftLease,
    /// A leader that has stepped down votes before its leases have expired (GR7).
    DeposedLeaderVotes,
    /// The leadership is transferred without a Release, and so without ending the leases (GR7).
    TransferWithoutRelease,
    /// The Release is proposed before the leases have ended (GR7).
    ReleaseKeepsLeases,
    /// The limit of the Release does not cover the cache (GR7).
    ReleaseForgetsCache,
    /// A lease is given between the Release and the transfer (GR7).
    GivenAfterRelease,
    /// A split is proposed before the leases have ended (GR7).
    SplitKeepsLeases,
    /// A lease is given while a split is in flight (GR7).
    GivenDuringSplit,
    /// A global lease covers more than the lease limit (GR8).
    BoundAboveLeaseLimit,
    /// A global lease serves a reader whose window ends above its bound (GR8).
    WindowAboveBound,
    /// A new leader does not wait for the lease limit (GR9).
    LeaseLimitIgnored,
    /// A new leader gives a staged piece its timestamp without that wait (GR9).
    FixDoesNotWait,
    /// The read limit of a split does not cover the cache (GR10).
    SplitForgetsCache,
}

/// What may happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The leader applies a higher read limit.
    RaiseLimit,
    /// The leader applies a higher lease limit.
    RaiseLeaseLimit,
    /// A new leader's clock reaches the lease limit of its predecessors.
    PassLeaseLimit,
    /// The leader proposes a commit in one step.
    Commit,
    /// The leader proposes a prepare.
    Prepare,
    /// The leader proposes a staged piece.
    Stage,
    /// The leader proposes the timestamp of the staged piece. That latches no key.
    Fix,
    /// The leader proposes to commit the prepare, so far above its p. That latches no key either.
    Resolve(u8),
    /// The leader applies its proposal.
    Apply,
    /// The holder's replica catches up.
    Follow,
    /// The holder sends a request.
    Ask,
    /// The leader answers the last request, perhaps again, with a new or renewed lease.
    Give,
    /// The holder receives the last lease, perhaps again.
    Receive,
    /// The holder serves a read at this timestamp.
    Read(u8),
    /// The leader begins to revoke the lease.
    Revoke,
    /// The holder receives and answers the revocation, perhaps again.
    Answer,
    /// The leader receives the last answer.
    Revoked,
    /// The holder ceases to rely on the lease that it has.
    ExpireAtHolder,
    /// The same for the lease that is on its way.
    ExpireOnItsWay,
    /// The lease expires at the leader.
    ExpireAtLeader,
    /// From now on the monotonic clocks run at any rate.
    Skew,
    /// The holder restarts, or loses its memory in another way.
    Restart,
    /// The leader steps down within its Raft lease.
    StepDown,
    /// Another leader is elected, and the proposal is lost.
    Elect,
    /// The leader logs a Release, which lowers the read limit.
    Release,
    /// The leader serves again after its Release.
    Resume,
    /// The next leader takes over, without waiting for the Raft lease.
    Transfer,
    /// The leader proposes a split that takes the key away.
    Split,
    /// The right half begins to serve the key. The holder may not know.
    ServeRightHalf,
    /// The key comes into the shard by a merge, at the leader and at the holder.
    Merge,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Piece {
    #[default]
    None,
    Staged,
    Prepared(u8),
}

/// What a replica has of the key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Row {
    /// One bit for the timestamp of each version.
    versions: u8,
    piece: Piece,
}

impl Row {
    /// The newest version at or below `ts`, or 0.
    fn at(self, ts: u8) -> u8 {
        (1..=ts).rev().find(|c| self.versions & (1 << c) != 0).unwrap_or(0)
    }

    fn with_version(self, c: u8) -> Option<Row> {
        (c <= TS_MAX).then(|| Row { versions: self.versions | (1 << c), piece: Piece::None })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Role {
    #[default]
    Serving,
    Deposed,
    Released,
    Splitting,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Request {
    /// The leader has applied no write that the replica lacked when it asked.
    is_level: bool,
    /// The holder's present process sent it.
    is_of_process: bool,
    /// The holder has received no revocation since.
    is_valid: bool,
}

/// A lease as the holder gets it. It also covers the keys of its index that a merge brings later.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Lease {
    bound: u8,
}

/// A lease as the leader remembers it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Record {
    bound: u8,
    /// The holder's present process asked for it.
    is_of_process: bool,
    is_revoked: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    row: Row,
    proposal: Option<Row>,
    /// The key is still in a neighbouring shard.
    is_apart: bool,
    role: Role,
    is_global: bool,
    limit: u8,
    lease_limit: u8,
    /// The lease limit that this leader found, until it has passed.
    inherited: Option<u8>,
    cache: u8,
    record: Option<Record>,
    request: Option<Request>,
    /// The lease on its way, if the holder would accept it.
    given: Option<Lease>,
    /// The holder's highest read, in its answer to a revocation.
    answer: Option<u8>,
    replica: Row,
    held: Option<Lease>,
    /// The highest read that the holder remembers.
    highest: u8,
    /// The highest read that was served.
    read: u8,
    is_skewed: bool,
    is_broken: bool,
}

impl State {
    /// The lease has ended at the leader, which takes the key as read at `ts`.
    fn end_lease(&mut self, ts: u8, mistake: Option<Mistake>) {
        (self.record, self.cache) = (None, self.cache.max(ts));
        // An answer that is still on its way has another number than the next lease.
        self.answer = self.answer.filter(|_| mistake == Some(Mistake::LateAnswerCounts));
    }

    fn change_leader(&mut self, mistake: Option<Mistake>) {
        self.end_lease(0, mistake);
        (self.role, self.cache, self.proposal) = (Role::Serving, self.limit, None);
        let inherits = self.lease_limit > self.limit && mistake != Some(Mistake::LeaseLimitIgnored);
        self.inherited = inherits.then_some(self.lease_limit);
    }

    /// The row after the write that a step proposes, if it is possible.
    fn evaluate(&self, step: Step, mistake: Option<Mistake>) -> Option<Row> {
        (self.proposal.is_none() && matches!(self.role, Role::Serving | Role::Splitting)).then_some(())?;
        let may_latch = self.record.is_none_or(|record| {
            self.is_apart || (record.is_revoked && mistake == Some(Mistake::WriterDoesNotWait))
        });
        let is_exempt = step == Step::Fix && mistake == Some(Mistake::FixDoesNotWait);
        (self.inherited.is_none() || is_exempt || matches!(step, Step::Resolve(_))).then_some(())?;
        let p = self.cache.max(self.row.at(TS_MAX)) + 1;
        let with = |piece| (p <= TS_MAX).then_some(Row { piece, ..self.row });
        match (step, self.row.piece) {
            (Step::Commit, Piece::None) if may_latch => self.row.with_version(p),
            (Step::Prepare, Piece::None) if may_latch => with(Piece::Prepared(p)),
            (Step::Stage, Piece::None) if may_latch => with(Piece::Staged),
            (Step::Fix, Piece::Staged) => with(Piece::Prepared(p)),
            (Step::Resolve(above), Piece::Prepared(p)) => self.row.with_version(p + above),
            _ => None,
        }
    }

    fn give(&mut self, mistake: Option<Mistake>) -> Option<()> {
        let is = |m| mistake == Some(m);
        let Request { is_level, is_of_process, is_valid } = self.request?;
        let is_serving = match self.role {
            Role::Serving => true,
            Role::Deposed => false,
            Role::Released => is(Mistake::GivenAfterRelease),
            Role::Splitting => is(Mistake::GivenDuringSplit),
        };
        let is_unstaged = self.row.piece != Piece::Staged || is(Mistake::StagedIgnored);
        let is_idle = self.proposal.is_none() || is(Mistake::ProposalIgnored);
        let is_level = is_level || is(Mistake::LagIgnored);
        let may_renew = self.record.is_none_or(|old| {
            (!old.is_revoked || is(Mistake::RenewedWhileRevoked))
                && (old.is_of_process == is_of_process || is(Mistake::RestartedHolderRenews))
        });
        (is_serving && may_renew && (self.is_apart || is_unstaged && is_idle && is_level)).then_some(())?;
        let bound = match self.is_global {
            true => self.lease_limit + u8::from(is(Mistake::BoundAboveLeaseLimit)),
            false => self.limit + u8::from(is(Mistake::BoundAboveLimit)),
        };
        let is_revoked = self.record.is_some_and(|old| old.is_revoked);
        self.record = Some(Record { bound, is_of_process, is_revoked });
        if is_valid {
            self.given = Some(Lease { bound });
        }
        Some(())
    }

    fn serve(&mut self, ts: u8, mistake: Option<Mistake>) -> Option<()> {
        let is = |m| mistake == Some(m);
        let lease = self.held?;
        let is_blocked = matches!(self.replica.piece, Piece::Prepared(_)) && !is(Mistake::PrepareIgnored);
        let is_uncertain = ts < self.replica.at(TS_MAX) && !is(Mistake::WindowIgnored);
        (!self.is_apart && !is_blocked && !is_uncertain).then_some(())?;
        (ts <= lease.bound || is(Mistake::ReadsAboveBound)).then_some(())?;
        let version = self.replica.at(ts);
        let end = if self.is_global && !is(Mistake::WindowAboveBound) { lease.bound } else { TS_MAX };
        let is_fresh =
            version == self.row.at(end) && !matches!(self.row.piece, Piece::Prepared(p) if p <= end);
        self.is_broken = version != self.row.at(ts) || !(is_fresh || (self.is_skewed && !self.is_global));
        (self.highest, self.read) = (self.highest.max(ts), self.read.max(ts));
        Some(())
    }

    /// The holder will accept no lease that it has asked for so far.
    fn void_requests(&mut self) {
        self.given = None;
        self.request = self.request.map(|request| Request { is_valid: false, ..request });
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        let (is_serving, has_no_lease) =
            (self.role == Role::Serving, self.record.is_none() && self.inherited.is_none());
        match step {
            Step::RaiseLimit if is_serving && self.limit < LIMIT_MAX => self.limit += 1,
            Step::RaiseLeaseLimit if is_serving && self.lease_limit < LIMIT_MAX => self.lease_limit += 1,
            Step::PassLeaseLimit => self.cache = self.cache.max(self.inherited.take()?),
            Step::Apply => {
                let row = self.proposal.take()?;
                self.is_broken = row.at(self.read) != self.row.at(self.read);
                self.row = row;
                self.request = self.request.map(|request| Request { is_level: false, ..request });
            }
            Step::Follow => self.replica = self.row,
            Step::Ask => {
                let is_level = self.replica == self.row;
                self.request = Some(Request { is_level, is_of_process: true, is_valid: true });
            }
            Step::Give => self.give(mistake)?,
            Step::Receive => self.held = Some(self.given?),
            Step::Read(ts) => self.serve(ts, mistake)?,
            Step::Revoke => self.record.as_mut()?.is_revoked = true,
            Step::Answer => {
                let record = self.record.filter(|record| record.is_revoked)?;
                (record.is_of_process || is(Mistake::RestartedHolderAnswers)).then_some(())?;
                (self.held, self.answer) = (None, Some(self.highest));
                if !is(Mistake::OvertakenLeaseCounts) {
                    self.void_requests();
                }
            }
            Step::Revoked if self.record.is_some_and(|record| record.is_revoked) => {
                let highest = self.answer?;
                self.end_lease(if is(Mistake::HighestReadNotCached) { 0 } else { highest }, mistake);
            }
            Step::ExpireAtHolder => self.held = None,
            Step::ExpireOnItsWay => self.void_requests(),
            Step::ExpireAtLeader => {
                let is_relied_on = (self.held.is_some() && !is(Mistake::HolderOutlastsLeader))
                    || (self.given.is_some() && !is(Mistake::CountedFromReceipt));
                (!is_relied_on || self.is_skewed).then_some(())?;
                let bound = self.record?.bound;
                self.end_lease(if is(Mistake::BoundNotCached) { 0 } else { bound }, mistake);
            }
            Step::Skew => self.is_skewed = true,
            Step::Restart => {
                self.void_requests();
                (self.held, self.highest) = (None, 0);
                self.request = self.request.map(|request| Request { is_of_process: false, ..request });
                self.record = self.record.map(|record| Record { is_of_process: false, ..record });
            }
            Step::StepDown if is_serving => self.role = Role::Deposed,
            Step::Elect => {
                let is_early = match self.role {
                    Role::Deposed => is(Mistake::DeposedLeaderVotes),
                    _ => is(Mistake::OutlastsRaftLease),
                };
                (has_no_lease || self.is_skewed || is_early).then_some(())?;
                self.change_leader(mistake);
            }
            Step::Release if is_serving && self.proposal.is_none() => {
                (has_no_lease || is(Mistake::ReleaseKeepsLeases)).then_some(())?;
                (self.role, self.lease_limit) = (Role::Released, 0);
                self.limit = if is(Mistake::ReleaseForgetsCache) { 0 } else { self.cache };
            }
            Step::Resume if self.role == Role::Released => self.role = Role::Serving,
            Step::Transfer if self.role == Role::Released || is(Mistake::TransferWithoutRelease) => {
                self.change_leader(mistake);
            }
            Step::Split if is_serving && (has_no_lease || is(Mistake::SplitKeepsLeases)) => {
                self.role = Role::Splitting;
                if self.lease_limit > 0 && !is(Mistake::SplitForgetsCache) {
                    self.limit = self.limit.max(self.cache);
                }
            }
            Step::ServeRightHalf if self.role == Role::Splitting => {
                self.lease_limit = 0;
                self.change_leader(mistake);
            }
            Step::Merge if self.is_apart && self.proposal.is_none() && self.row.piece != Piece::Staged => {
                (self.is_apart, self.replica) = (false, self.row);
            }
            _ => self.proposal = Some(self.evaluate(step, mistake)?),
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    use Step::*;
    let mut steps = vec![RaiseLimit, Commit, Prepare, Stage, Fix, Resolve(0), Resolve(1), Apply, Follow];
    steps.extend([Ask, Give, Receive, Revoke, Answer, Revoked, Merge]);
    steps.extend([ExpireAtHolder, ExpireOnItsWay, ExpireAtLeader]);
    steps.extend((1..=TS_MAX).map(Read));
    let after = |state: State, step| state.after(step, mistake);
    let search =
        |start, steps: &[Step]| crate::shortest::search(start, steps, after, |state| state.is_broken);
    let with_merge = search(State { is_apart: true, ..State::default() }, &steps)?;
    steps.extend([Skew, Restart, StepDown, Elect, Release, Resume, Transfer, Split, ServeRightHalf]);
    let ordinary = with_merge + search(State::default(), &steps)?;
    steps.extend([RaiseLeaseLimit, PassLeaseLimit]);
    Ok(ordinary + search(State { is_global: true, is_skewed: true, ..State::default() }, &steps)?)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_read_under_a_lease_is_as_good_as_the_leaders() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 100_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [
            ProposalIgnored,
            PrepareIgnored,
            StagedIgnored,
            LagIgnored,
            BoundAboveLimit,
            ReadsAboveBound,
            WindowIgnored,
            WriterDoesNotWait,
            HighestReadNotCached,
            BoundNotCached,
            RenewedWhileRevoked,
            OvertakenLeaseCounts,
            RestartedHolderAnswers,
            RestartedHolderRenews,
            LateAnswerCounts,
            HolderOutlastsLeader,
            CountedFromReceipt,
            OutlastsRaftLease,
            DeposedLeaderVotes,
            TransferWithoutRelease,
            ReleaseKeepsLeases,
            ReleaseForgetsCache,
            GivenAfterRelease,
            SplitKeepsLeases,
            GivenDuringSplit,
            BoundAboveLeaseLimit,
            WindowAboveBound,
            LeaseLimitIgnored,
            FixDoesNotWait,
            SplitForgetsCache,
        ] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
