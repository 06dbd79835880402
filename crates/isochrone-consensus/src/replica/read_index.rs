//! Read indexes: a leader proves that it still leads by a round of heartbeats, without trust in any clock.
//!
//! The heartbeats are those of the lease, which carry a stamp and get it back. Here the stamp is only a number that
//! never falls, and that rises when a read begins to wait.
//!
//! Invariant C17: a read index is at or above every index that was committed before it was asked for. The leader
//! has committed an entry of its own term, and a quorum has answered, in that term, heartbeats that left afterwards.

use std::collections::{BTreeSet, VecDeque};

use isochrone_base::{LogIndex, bank};
use tokio::sync::oneshot;

use super::{Env, Replica};
use crate::Role;

/// Reads that wait for a quorum; one more gets no answer. A node's readers share theirs.
const WAITING_MAX: usize = 1_024;

struct Waiting {
    /// Heartbeats with this stamp or a higher one left after it came.
    stamp: u64,
    index: LogIndex,
    answered: BTreeSet<u64>,
    reply: oneshot::Sender<LogIndex>,
}

#[derive(Default)]
pub(super) struct ReadIndexes {
    waiting: VecDeque<Waiting>,
    /// The highest stamp that has left.
    sent: u64,
}

impl ReadIndexes {
    /// The stamp of a heartbeat that leaves now.
    pub(super) fn stamp(&mut self, now: u64) -> u64 {
        self.sent = self.sent.max(now).max(self.waiting.back().map_or(1, |last| last.stamp));
        self.sent
    }

    /// A follower has answered a heartbeat in this term.
    pub(super) fn acked(&mut self, from: u64, stamp: u64, is_quorum: impl Fn(&BTreeSet<u64>) -> bool) {
        for read in self.waiting.iter_mut().take_while(|read| read.stamp <= stamp) {
            read.answered.insert(from);
        }
        while let Some(read) = self.waiting.pop_front_if(|read| is_quorum(&read.answered)) {
            let _nobody_waits = read.reply.send(read.index);
        }
    }

    pub(super) fn abandon(&mut self) {
        self.waiting = VecDeque::new();
    }
}

impl Replica {
    /// See [`crate::Handle::read_index`]. Returns whether the group has something to do.
    pub(crate) fn read_index(&mut self, reply: oneshot::Sender<LogIndex>, env: &Env) -> bool {
        let raft = &self.raft.raft;
        if self.role != Role::Leader(raft.term) || !self.is_leader() || !raft.commit_to_current_term() {
            return false;
        }
        let index = raft.raft_log.committed;
        if self.others(env).is_empty() || bank::has("read-index-not-confirmed") {
            let _nobody_waits = reply.send(index);
            return false;
        }
        let reads = &mut self.read_indexes;
        reads.waiting.retain(|read| !read.reply.is_closed());
        let stamp = reads.sent + 1;
        let shares_a_round = reads.waiting.back().is_some_and(|last| last.stamp == stamp);
        if reads.waiting.len() < WAITING_MAX {
            reads.waiting.push_back(Waiting { stamp, index, answered: BTreeSet::new(), reply });
        }
        self.wake();
        if !shares_a_round {
            self.raft.ping();
        }
        true
    }
}
