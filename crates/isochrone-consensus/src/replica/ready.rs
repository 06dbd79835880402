//! What raft-rs has ready goes to the log, to peers and to apply jobs. A message that speaks of the log leaves only when that is durable.

use isochrone_base::{LogIndex, Term, bank};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::{Env, Replica};
use crate::apply::{SMALL_BYTES_MAX, weight};
use crate::group::to_log_entry;
use crate::log::LogBatch;
use crate::store::Output;
use crate::vote_recovery::VoteRecovery;
use crate::{ApplyError, Install, NewGroup, Role, SnapshotMeta, metrics};

/// A ready that is in a log batch.
pub(super) struct Unpersisted {
    batch: u64,
    ready: u64,
    /// Its first entry; `u64::MAX`: none.
    first: LogIndex,
    /// The log's last entry behind it.
    last: LogIndex,
    /// The hard state's term behind it.
    term: Term,
    /// What may leave when it is durable.
    messages: Vec<Message>,
}

/// A snapshot that Raft has accepted (C8).
pub(super) struct Installing {
    pub(super) meta: SnapshotMeta,
    ready: u64,
    started: bool,
    /// The acknowledgement: leaves when the snapshot is installed.
    messages: Vec<Message>,
}

impl Replica {
    /// `has_room`: the store can take another job.
    pub(crate) fn has_ready(&mut self, has_room: bool) -> bool {
        self.installing.is_none() && !self.needs_snapshot && self.offering(has_room, |raft| raft.has_ready())
    }

    /// Log batches up to this one are durable.
    pub(crate) fn durable(&mut self, upto: u64, env: &Env, out: &mut Output) {
        self.abstention_batch.take_if(|batch| *batch <= upto);
        let mut last_ready = None;
        while self.unpersisted.front().is_some_and(|u| u.batch <= upto) {
            let done = self.unpersisted.pop_front().expect("front was there");
            last_ready = Some((done.ready, done.last));
            self.durable_term = self.durable_term.max(done.term);
            self.send(done.messages, env, out);
        }
        let Some((ready, last)) = last_ready else { return };
        self.raft.on_persist_ready(ready);
        // What a later batch writes anew is not in the log yet.
        let behind = self.unpersisted.iter().map(|u| u.first - 1).min().unwrap_or(LogIndex::MAX);
        self.raft.mut_store().trim_cache(last.min(behind));
        if let Some(installing) = &mut self.installing
            && !installing.started
            && installing.ready <= ready
        {
            installing.started = true;
            let meta = installing.meta.clone();
            out.installs.push(Install { shard: self.shard, meta, machine: env.shared.machine.clone() });
        }
    }

    /// The snapshot is installed, if it is the one that is waited for.
    pub(crate) fn installed(&mut self, new: &NewGroup, env: &Env, out: &mut Output) -> Result<(), String> {
        let Some(installing) = self.installing.take_if(|i| i.started) else {
            return Err("no snapshot was being installed".into());
        };
        let index = installing.meta.index;
        if new.applied != index || new.shard != self.shard {
            return Err(format!("shard {} was installed up to {}, not {index}", new.shard, new.applied));
        }
        // A repetition of the snapshot may have brought its file back.
        env.shared.machine.discard(self.shard, installing.meta);
        (self.applied, self.backlog_bytes) = (index, 0);
        self.raft.mut_store().set_applied(index, index);
        self.raft.advance_apply_to(index);
        self.send(installing.messages, env, out);
        self.role = Role::Follower(0, None);
        self.tell_role(env);
        Ok(())
    }

    /// Has it yet to apply what its log said was committed when it was opened? That may create groups (C13).
    pub(crate) fn is_replaying(&self) -> bool {
        self.applied < self.replays_upto
    }

    pub(crate) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Are batches under way that hold something of this replica?
    pub(crate) fn waits_for_disk(&self) -> bool {
        !self.unpersisted.is_empty() || self.abstention_batch.is_some()
    }

    /// Takes what Raft has ready: entries to the batch, messages out, committed entries to a job. Returns
    /// whether something waits for the batch.
    pub(crate) fn ready(
        &mut self,
        env: &Env,
        has_room: bool,
        number: u64,
        batch: &mut LogBatch,
        out: &mut Output,
    ) -> Result<bool, ApplyError> {
        self.tell_role(env);
        let mut ready = self.offering(has_room, |raft| raft.ready());
        self.send(ready.take_messages(), env, out);
        let (must_sync, ready_number) = (ready.must_sync(), ready.number());
        let mut messages = ready.take_persisted_messages();
        if !ready.snapshot().is_empty() {
            let meta = SnapshotMeta::of_raft(ready.snapshot());
            // What the log is told in this batch of the time before is outdated.
            batch.entries.retain(|(s, _)| *s != self.shard);
            batch.truncate.retain(|(s, _)| *s != self.shard);
            batch.resets.retain(|(s, ..)| *s != self.shard);
            // A blank replica over a log that goes on behind the snapshot keeps that end: it acknowledged it.
            let log = &env.shared.log;
            let goes_on =
                self.acknowledged.1 > meta.index && log.term(self.shard, meta.index) == Some(meta.term);
            if goes_on {
                batch.truncate.push((self.shard, meta.index));
                self.kept_upto = self.acknowledged.1;
            } else {
                self.kept_upto = 0;
                batch.resets.push((self.shard, meta.index + 1, meta.term));
            }
            self.raft.mut_store().reset(&meta);
            self.abandon("its entry was replaced by a snapshot");
            ::metrics::counter!(metrics::SNAPSHOTS_IN).increment(1);
            let messages = std::mem::take(&mut messages);
            self.installing = Some(Installing { meta, ready: ready_number, started: false, messages });
        }
        let hs = self.hard_state_to_store(env);
        // C10: with a change of members goes what is known to be committed. And so does that it is committed itself: a replica that
        // starts again must not need voters any more that are gone for good by then.
        let is_change = |e: &Entry| e.get_entry_type() != EntryType::EntryNormal;
        let changes = ready.entries().iter().any(is_change);
        let settles = ready.committed_entries().iter().any(is_change);
        if ready.hs().is_some() || self.installing.is_some() || changes || settles {
            self.raft.mut_store().set_hard_state(hs);
            if (must_sync || settles) && !bank::has("vote-not-durable") {
                batch.hard_states.push((self.shard, hs));
            }
        }
        let entries = ready.take_entries();
        self.raft.mut_store().append(&entries);
        self.backlog_bytes += entries.iter().map(|e| weight(e.data.len())).sum::<usize>();
        let is_large = |e: &&Entry| e.data.len() >= SMALL_BYTES_MAX || env.shared.machine.is_bulk(&e.data);
        if let Some(large) = entries.iter().rfind(is_large) {
            self.last_large = large.index;
        }
        let new = self.not_kept(&entries, env);
        if new < entries.len() {
            batch.entries.extend(entries[new..].iter().map(|e| (self.shard, to_log_entry(e))));
        } else if !entries.is_empty() {
            batch.hard_states.push((self.shard, hs)); // what waits for the disk waits for a batch
        }
        let first = entries.first().map_or(LogIndex::MAX, |e| e.index);
        let committed = ready.take_committed_entries();
        self.raft.advance_append_async(ready);
        // An answer to a heartbeat says nothing about the log: it does not wait for the disk once the term is durable,
        // so that a slow disk does not cost the leader its lease.
        let durable_term = self.durable_term;
        let at_once = |m: &Message| {
            (m.msg_type == MessageType::MsgHeartbeatResponse && m.term == durable_term)
                || (m.msg_type == MessageType::MsgAppendResponse && bank::has("append-acked-before-fsync"))
        };
        if must_sync || !self.unpersisted.is_empty() {
            let (now, later): (Vec<_>, Vec<_>) = messages.into_iter().partition(at_once);
            self.send(now, env, out);
            messages = later;
        }
        let last = self.raft.store().last();
        let unpersisted = |batch, messages| Unpersisted {
            batch,
            ready: ready_number,
            first,
            last,
            term: hs.term,
            messages,
        };
        if must_sync && bank::has("leader-counts-unsynced") && self.is_leader() {
            self.unpersisted.push_back(unpersisted(number, messages));
            self.raft.on_persist_ready(ready_number);
        } else if must_sync {
            self.unpersisted.push_back(unpersisted(number, messages));
        } else if let Some(before) = self.unpersisted.back().map(|u| u.batch) {
            // In order behind the ready that is still on its way to the disk.
            self.unpersisted.push_back(unpersisted(before, messages));
        } else {
            self.raft.on_persist_ready(ready_number);
            self.send(messages, env, out);
        }
        if !committed.is_empty() {
            out.jobs.extend(self.job(committed, env)?);
        }
        Ok(self.end_recovery(env, number, batch) || must_sync)
    }

    /// Ends vote recovery if enough is applied. Returns whether it did, and now waits for the batch.
    pub(crate) fn end_recovery(&mut self, env: &Env, number: u64, batch: &mut LogBatch) -> bool {
        let Some(VoteRecovery { target: Some(upto), .. }) = self.recovery else { return false };
        if self.applied < upto {
            return false;
        }
        let term = self.raft.raft.term;
        tracing::info!(shard = %self.shard, term, upto, "the log holds again what it may have lost");
        // C15: a vote may have been lost with it, at most in the next term.
        self.voted_term_max = self.voted_term_max.max(term + 1);
        self.recovery = None;
        batch.hard_states.push((self.shard, self.hard_state_between_readies(env)));
        self.abstention_batch = Some(number);
        true
    }

    /// How many of these the log holds already: a replica that was filled keeps the end of its log, and is sent it once more.
    /// Written again, the first of them would take the rest away.
    fn not_kept(&mut self, entries: &[Entry], env: &Env) -> usize {
        let log = &env.shared.log;
        let is_kept = |e: &&Entry| e.index <= self.kept_upto && log.term(self.shard, e.index) == Some(e.term);
        let kept = entries.iter().take_while(is_kept).count();
        if kept < entries.len() {
            self.kept_upto = 0;
        }
        kept
    }
}
