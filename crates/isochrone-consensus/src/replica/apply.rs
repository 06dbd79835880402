//! A replica's side of apply jobs: it hands committed entries out, and takes note when they are applied.

use std::time::Duration;

use isochrone_base::{LogIndex, Members, bank};
use raft::eraftpb::{ConfChangeV2, Entry};
use raft::{INVALID_ID, RawNode, StateRole};

use super::{COMMITTED_BYTES_MAX, Env, Replica};
use crate::apply::{BULK_BYTES_MIN, Job, SMALL_BYTES_MAX, TakenSnapshot, weight};
use crate::births::Birth;
use crate::group::{GroupStorage, to_log_entry};
use crate::inbox::ProposeError;
use crate::log::LogBatch;
use crate::{Applied, ApplyError, CommittedEntry, Role, membership};

/// Bytes of expanding entries in one job: about a dozen resolutions of staged pieces.
const EXPANDING_BYTES_MAX: u64 = 1 << 10;

/// What a replica keeps of the job that is under way.
#[derive(Default)]
pub(super) struct Applying {
    /// Applied when it has finished.
    last: LogIndex,
    bytes: usize,
    /// Those of them that count against the pace of large entries.
    paced_bytes: usize,
    changes: Vec<ConfChangeV2>,
    /// The members behind these changes.
    members: Option<Members>,
    /// See [`Replica::applies_in_recovery`].
    in_recovery: bool,
}

impl Replica {
    pub(crate) fn is_applying(&self) -> bool {
        self.applying.is_some()
    }

    /// Bytes of the job that is under way.
    pub(crate) fn applying_bytes(&self) -> usize {
        self.applying.as_ref().map_or(0, |job| job.bytes)
    }

    /// The last entry that is applied or in a job.
    fn handed_out(&self) -> LogIndex {
        self.applying.as_ref().map_or(self.applied, |job| job.last)
    }

    /// Do committed entries wait for a job?
    pub(crate) fn has_unapplied(&self) -> bool {
        let log = &self.raft.raft.raft_log;
        self.installing.is_none()
            && !self.needs_snapshot
            && log.committed.min(self.applicable()) >= log.first_index().max(self.handed_out() + 1)
    }

    /// The last entry that may be applied once it is committed (C1). At a leader it is enough that the entry
    /// is on its way to the log, unless earlier terms are not applied yet. That holds for a change of the members
    /// too: a leader that loses it in a crash is like a follower that never got it.
    fn applicable(&self) -> LogIndex {
        let raft = &self.raft.raft;
        let is_current = || {
            !raft.has_pending_conf()
                || raft.apply_to_current_term() && !bank::has("change-waits-for-the-sync")
        };
        match self.is_leader() && is_current() && !bank::has("leader-waits-for-its-sync") {
            true => self.raft.store().last(),
            false => raft.raft_log.persisted,
        }
    }

    /// TH10: does the state machine refuse a job that could begin now? A leader applies what it has proposed,
    /// because small commits are behind that in its log.
    pub(crate) fn is_deferred(&self, env: &Env) -> bool {
        let is_large = self.last_large > self.applied || self.backlog_bytes >= BULK_BYTES_MIN;
        // Jobs follow each other faster than a leader's delay, since a commit may need several.
        let waited = 2 * Duration::from_nanos(env.now - self.last_job_ns);
        !self.is_applying()
            && !self.is_leader()
            && env.shared.machine.backpressure(self.shard).holds_back(waited)
            && (is_large || env.shared.machine.expands_entries(self.shard))
    }

    /// TH10: a job cannot be held back once it has begun, so it takes only a few entries that expand. A leader's
    /// come at the pace of their proposers.
    pub(crate) fn size_next_job(&mut self, env: &Env) {
        let expands = !self.is_applying()
            && !self.is_leader()
            && self.backlog_bytes as u64 > EXPANDING_BYTES_MAX
            && env.shared.machine.expands_entries(self.shard);
        self.raft.raft.set_max_committed_size_per_ready(if expands {
            EXPANDING_BYTES_MAX
        } else {
            COMMITTED_BYTES_MAX
        });
    }

    /// TH3: can it go on only when its job has finished?
    pub(crate) fn awaits_job(&self) -> bool {
        self.is_applying()
            && (self.has_unapplied() || self.needs_snapshot || self.raft.store().wants_snapshots())
    }

    /// May what it has not applied wait a moment longer?
    pub(crate) fn is_patient(&self) -> bool {
        !self.is_leader() && self.backlog_bytes < SMALL_BYTES_MAX
    }

    /// TH4.
    pub(super) fn has_backlog(&self, env: &Env) -> bool {
        self.backlog_bytes > env.config.backlog_bytes_max
            && self.applied < self.raft.raft.raft_log.committed
            && !bank::has("backlog-has-no-bound")
    }

    /// Lets raft-rs offer committed entries only if a job may take them (TH1).
    pub(super) fn offering<T>(&mut self, has_room: bool, f: fn(&mut RawNode<GroupStorage>) -> T) -> T {
        let takes_a_job = has_room && (!self.is_applying() || bank::has("jobs-overtake"));
        self.with_apply_limit(if takes_a_job { self.applicable() } else { 0 }, f)
    }

    /// raft-rs has no setting for how far entries may be applied. It goes by the persisted index, which it
    /// does not use otherwise while it makes a ready or advances the applied index.
    fn with_apply_limit<T>(&mut self, limit: LogIndex, f: impl FnOnce(&mut RawNode<GroupStorage>) -> T) -> T {
        let persisted = std::mem::replace(&mut self.raft.raft.raft_log.persisted, limit);
        let result = f(&mut self.raft);
        self.raft.raft.raft_log.persisted = persisted;
        result
    }

    /// A job without entries, if followers wait for a snapshot and no job is under way.
    pub(crate) fn snapshot_job(&mut self, env: &Env) -> Result<Option<Job>, ApplyError> {
        if !self.is_leader() {
            self.raft.mut_store().forget_wanted_snapshots();
        }
        if self.is_applying() || !self.raft.store().wants_snapshots() {
            return Ok(None);
        }
        self.job(Vec::new(), env)
    }

    /// Makes a job of committed entries, and of the snapshots that followers wait for.
    pub(super) fn job(&mut self, committed: Vec<Entry>, env: &Env) -> Result<Option<Job>, ApplyError> {
        let shard = self.shard;
        let (last, in_recovery) = (self.handed_out(), self.applies_in_recovery());
        let mut applying = Applying { last, in_recovery, ..Applying::default() };
        let (mut entries, mut answers) = (Vec::with_capacity(committed.len()), Vec::new());
        for e in committed {
            let now = applying.members.as_ref().unwrap_or(self.raft.store().members());
            let payload = to_log_entry(&e).payload;
            if !now.contains(env.config.node) && env.shared.machine.is_for_members_only(&payload) {
                self.needs_snapshot = true;
                break;
            }
            assert_eq!(e.index, applying.last + 1, "C5: entries of shard {shard} are applied without gaps");
            let members = self.change_in(&e, now)?.map(|(change, new)| {
                applying.changes.extend(change);
                applying.members = Some(new.clone());
                new
            });
            if let Some(waiting) = self.waiting.remove(&e.index) {
                applying.paced_bytes += crate::pace::paced(waiting.bytes);
                // C2: the entry at that index is the proposer's own only if the term is the same.
                let is_own = waiting.term == e.term;
                let answer = if is_own { Ok(e.index) } else { Err(ProposeError::NotLeader(shard)) };
                answers.push((waiting.reply, answer));
            }
            (applying.last, applying.bytes) = (e.index, applying.bytes + weight(payload.len()));
            entries.push(CommittedEntry { index: e.index, term: e.term, payload, members });
        }
        let snapshots_for = self.raft.store().wanted_snapshots();
        if entries.is_empty() && snapshots_for.is_empty() {
            return Ok(None);
        }
        let is_awaited = entries.iter().any(|entry| env.shared.machine.is_awaited_everywhere(&entry.payload));
        let wakes = (is_awaited && !self.is_leader())
            || applying.members.is_some()
            || applying.paced_bytes > 0
            || !snapshots_for.is_empty()
            || self.is_replaying();
        assert!(self.applying.replace(applying).is_none(), "TH1: shard {shard} has two jobs under way");
        self.last_job_ns = env.now;
        let (is_leaders, machine) = (self.is_leader(), env.shared.machine.clone());
        Ok(Some(Job { shard, entries, answers, snapshots_for, wakes, is_leaders, is_awaited, machine }))
    }

    /// Its job has finished. Returns the groups that were created, which wait for the batch (TH5).
    pub(crate) fn finish_job(
        &mut self,
        done: Applied,
        env: &Env,
        batch: &mut LogBatch,
    ) -> Result<Vec<Birth>, ApplyError> {
        let created = done.created?;
        let Applying { last, bytes, paced_bytes, changes, members, in_recovery } =
            self.applying.take().expect("TH2: a replica outlives its job");
        assert!(self.applied <= last, "TH2: a snapshot of shard {} has overtaken a job", self.shard);
        self.applied = last;
        let is_level = last == self.raft.store().last();
        self.backlog_bytes = if is_level { 0 } else { self.backlog_bytes.saturating_sub(bytes) };
        let durable = self.raft.raft.raft_log.persisted;
        self.raft.mut_store().set_applied(last, durable);
        if let Some(members) = members {
            self.raft.mut_store().set_members(members);
        }
        self.apply_changes(&changes, env)?;
        for (to, taken) in done.snapshots {
            self.offer_snapshot(to, taken);
        }
        self.pace.ended(paced_bytes);
        if !created.is_empty() {
            batch.hard_states.push((self.shard, self.hard_state_between_readies(env))); // C13
        }
        let birth = |group| Birth { group, recovering: in_recovery, _pending: env.shared.pending.add() };
        let births = created.into_iter().map(birth).collect();
        if !self.is_replaying() {
            self.replay = None;
        }
        Ok(births)
    }

    /// Tells Raft how far the log is applied, with the changes of members up to there.
    fn apply_changes(&mut self, changes: &[ConfChangeV2], env: &Env) -> Result<(), ApplyError> {
        let (shard, index) = (self.shard, self.applied);
        let mut in_raft = None;
        for change in changes {
            let conf = self.raft.apply_conf_change(change);
            let conf = conf.map_err(|e| ApplyError { shard, index, reason: e.to_string() })?;
            in_raft = membership::members_of(&conf);
        }
        self.with_apply_limit(index, |raft| raft.advance_apply_to(index));
        if changes.is_empty() {
            return Ok(());
        }
        let members = self.raft.store().members();
        assert!(in_raft.as_ref() == Some(members), "raft-rs makes {in_raft:?} of a change to {members:?}");
        if !members.voting().contains(&env.config.node) && self.raft.raft.state != StateRole::Follower {
            // It leads, or asks for votes, with the entry in its log by which it leaves: its part is done.
            let (shape, term) = (self.shape(), self.raft.raft.term);
            self.raft.raft.become_follower(term, INVALID_ID);
            self.drawn_again(shape, env);
            self.tell_role(env);
        }
        if self.role == Role::Leader(self.raft.raft.term) && self.is_leader() {
            self.fit_lease(self.raft.raft.term, env);
        }
        Ok(())
    }

    /// Lets Raft send a snapshot that was just taken. If it does not want it any more, it is dropped.
    fn offer_snapshot(&mut self, to: u64, taken: TakenSnapshot) {
        match taken {
            Ok(source) if self.is_leader() && self.raft.raft.prs().get(to).is_some() => {
                self.raft.mut_store().offer_snapshot(to, source);
                self.raft.raft.send_append(to);
            }
            Ok(_) => {}
            Err(reason) => {
                tracing::warn!(shard = %self.shard, to, reason, "no snapshot for a follower; tried again");
            }
        }
        self.raft.mut_store().forget_wanted_snapshot(to);
    }
}
