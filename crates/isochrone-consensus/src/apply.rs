//! Apply jobs: all that a store wants of the state machine and that may wait for the disk (ADR 61).
//!
//!     store ── Job ──▶ any worker: apply, take snapshots ──▶ Finished ─┬─▶ the store's inbox
//!                                                                      └─▶ the proposers' answers
//!
//! Committed entries wait in the log, not in a queue. A store has at most about [`JOBS_BYTES_MAX`] of them in
//! jobs; at the bound its groups take turns.
//!
//! Invariants
//!   TH1  A replica has at most one job under way, and each goes on where the last one ended. So a snapshot
//!        that a job takes is of the job's last entry.
//!   TH2  While a job is under way, its replica is neither removed nor replaced by a snapshot.
//!   TH3  A finished job wakes its store if anything waits for it there. Other jobs are noticed at the next
//!        step, which saves a thread switch for each commit. For a follower's few entries, a timer will do.
//!   TH4  A follower takes no more entries while too many wait to be applied
//!        ([`crate::StoreConfig::backlog_bytes_max`]).
//!   TH10 While compaction is behind, bulk writes wait ([`StateMachine::backpressure`]): at a leader before
//!        they are proposed, and at a follower in the log. They occupy no worker and leave room in the engine,
//!        so small commits and the renewal of leases go on. Until that room is nearly used up, each wait ends
//!        before its commit would time out.
//!
//! Raft hears that entries are applied only from the finished job. Until then it does not know a change of
//! members among them, and does not campaign (C10).

use std::sync::Arc;

use isochrone_base::{LogIndex, ShardId};
use tokio::sync::oneshot;

use crate::inbox::{Inbox, ProposeError};
use crate::store::Event;
use crate::{ApplyError, CommittedEntry, NewGroup, SnapshotSource, StateMachine, metrics};

/// Bytes of entries in the jobs of one store, beside those of the job that passes the bound.
pub(crate) const JOBS_BYTES_MAX: usize = 8 << 20;
/// Entries of fewer bytes are not worth a thread switch of their own.
pub(crate) const SMALL_BYTES_MAX: usize = isochrone_base::backpressure::BULK_ENTRY_BYTES_MIN;
/// Small entries count as bulk writes when so many bytes of them wait together (TH10).
pub(crate) const BULK_BYTES_MIN: usize = 1 << 20;
/// What an entry takes beside its payload, about.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// What an entry with a payload of this length counts towards the bounds.
pub(crate) fn weight(payload_bytes: usize) -> usize {
    payload_bytes + ENTRY_OVERHEAD_BYTES
}

pub(crate) type TakenSnapshot = Result<Box<dyn SnapshotSource>, String>;
type Answer = Result<LogIndex, ProposeError>;

/// Work on the state of one shard.
pub struct Job {
    pub(crate) shard: ShardId,
    pub(crate) entries: Vec<CommittedEntry>,
    /// What proposers hear when the entries are applied.
    pub(crate) answers: Vec<(oneshot::Sender<Answer>, Answer)>,
    /// Followers that need a snapshot.
    pub(crate) snapshots_for: Vec<u64>,
    /// The store has to act on the outcome, whatever else happens (TH3).
    pub(crate) wakes: bool,
    pub(crate) is_leaders: bool,
    /// See [`StateMachine::is_awaited_everywhere`].
    pub(crate) is_awaited: bool,
    pub(crate) machine: Arc<dyn StateMachine>,
}

/// What a job has done, for its store.
pub struct Applied {
    pub(crate) shard: ShardId,
    /// The groups that its entries created.
    pub(crate) created: Result<Vec<NewGroup>, ApplyError>,
    /// By follower.
    pub(crate) snapshots: Vec<(u64, TakenSnapshot)>,
}

/// A job that has run, and of which nobody has heard yet.
#[must_use = "its replica waits until it is reported"]
pub struct Finished {
    applied: Applied,
    answers: Vec<(oneshot::Sender<Answer>, Answer)>,
    wakes: bool,
}

impl Job {
    /// Its shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Does somebody wait for it? A follower's ordinary entries may wait a moment for others.
    pub(crate) fn is_urgent(&self) -> bool {
        self.is_leaders || self.wakes
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| weight(entry.payload.len())).sum()
    }

    /// Applies the entries, then takes the snapshots. May block.
    pub fn run(self) -> Finished {
        let Job { shard, entries, answers, snapshots_for, wakes, machine, .. } = self;
        ::metrics::counter!(metrics::APPLIED).increment(entries.len() as u64);
        let created = if entries.is_empty() { Ok(Vec::new()) } else { machine.apply(shard, &entries) };
        let snapshots = snapshots_for.into_iter().map(|to| (to, machine.snapshot(shard))).collect();
        let wakes = wakes || !created.as_ref().is_ok_and(Vec::is_empty);
        Finished { applied: Applied { shard, created, snapshots }, answers, wakes }
    }
}

impl Finished {
    /// Tells the store that made the job, and then the proposers: what they ask it next finds their entries
    /// applied.
    pub fn report(self, inbox: &Inbox) {
        let Finished { applied, mut answers, wakes } = self;
        if applied.created.is_err() {
            answers.clear(); // the node stops, which a dropped answer says
        }
        let closed = inbox.push_applied(Event::Applied(Box::new(applied)), wakes);
        for (reply, answer) in answers {
            let _ = reply.send(closed.clone().map_or(answer, |why| Err(ProposeError::Ambiguous(why)))); // C6
        }
    }
}
