//! Idle groups hibernate: no ticks, no messages.
//!
//!     leader, idle for `hibernate_ticks` ── marked heartbeat ──▶ follower that has the whole log: hibernates
//!                     hibernates when all have ◀── marked answer ──┘
//!
//! Any other message wakes a replica, as do a proposal, a read that needs the lease, and the word that a member's node is silent
//! ([`crate::Handle::wake_with`]).
//!
//! Invariant C11: hibernation only withholds ticks. The lease runs out as always, and the first read waits one round trip for a new
//! one. So no rule of safety depends on it; a wake-up that is missed costs availability.

use isochrone_base::{NodeId, bank};
use raft::eraftpb::{Message, MessageType};

use super::{Env, Replica};
use crate::wire::node;

#[derive(Default)]
pub(super) struct Hibernation {
    is_on: bool,
    /// Of a leader: ticks since there was something to do.
    idle_ticks: usize,
    /// Of a leader: since when its heartbeats are marked, by the monotonic clock.
    offered_ns: Option<u64>,
    /// Followers that hibernate.
    followers: Vec<u64>,
}

/// The mark is a field that heartbeats do not use. A release that does not know it never hibernates, and neither does its leader.
fn is_marked(m: &Message) -> bool {
    m.commit_term != 0
}

impl Replica {
    pub(crate) fn hibernates(&self) -> bool {
        self.hibernation.is_on
    }

    /// Has it a timer that runs? The leader of a group of one has nobody to hear from.
    pub(crate) fn needs_ticks(&self) -> bool {
        !(self.hibernates() || (self.is_alone() && self.is_leader()))
    }

    /// There is something to do.
    pub(crate) fn wake(&mut self) {
        if std::mem::take(&mut self.hibernation).is_on && self.is_leader() {
            self.raft.raft.election_elapsed = 0;
            self.raft.ping();
        }
    }

    /// Wakes it if it counts on one of these nodes. Returns whether it did.
    pub(crate) fn wake_with(&mut self, nodes: &[NodeId]) -> bool {
        let counts_on = |n: &NodeId| match self.is_leader() {
            true => self.raft.store().members().contains(*n),
            false => node(self.raft.raft.leader_id) == *n && !bank::has("followers-not-woken"),
        };
        let wakes =
            (self.hibernates() || self.hibernation.offered_ns.is_some()) && nodes.iter().any(counts_on);
        if wakes {
            self.wake();
        }
        wakes
    }

    fn hibernate(&mut self) {
        self.hibernation.is_on = true;
        self.raft.mut_store().drop_cache();
        self.raft.raft.maybe_free_inflight_buffers();
        self.raft.raft.raft_log.unstable.entries.shrink_to_fit();
        self.unpersisted.shrink_to_fit();
        // An empty map keeps its last node.
        self.waiting = std::mem::take(&mut self.waiting).into_iter().collect();
    }

    /// Is its whole log applied, with nothing under way?
    fn is_at_rest(&self) -> bool {
        self.applied == self.raft.raft.raft_log.last_index()
            && !self.raft.store().members().is_joint()
            && self.transfer.is_none()
            && !(self.is_blank() || self.lacks_acknowledged() || self.waits_for_disk())
    }

    /// A leader counts idle ticks.
    pub(super) fn tick_idle(&mut self, env: &Env) {
        let Some(ticks) = env.config.hibernate_ticks.filter(|_| self.is_leader()) else { return };
        self.hibernation.idle_ticks += 1;
        if self.hibernation.idle_ticks < ticks || !self.is_at_rest() {
            return;
        }
        self.hibernation.offered_ns.get_or_insert(env.now);
        let agrees = |id: &u64, p: &raft::Progress| {
            p.recent_active && p.matched == self.applied && self.hibernation.followers.contains(id)
        };
        if self.raft.raft.prs().iter().all(|(id, p)| *id == env.me() || agrees(id, p)) {
            self.hibernate();
        }
    }

    /// Looks at a message before Raft does.
    pub(super) fn hear_idle(&mut self, m: &Message, env: &Env) {
        let raft = &self.raft.raft;
        let is_current = m.term == raft.term;
        match m.msg_type {
            MessageType::MsgHeartbeat
                if is_current
                    && is_marked(m)
                    && m.from == raft.leader_id
                    && m.commit == self.applied
                    && self.is_at_rest()
                    && env.config.hibernate_ticks.is_some() =>
            {
                self.hibernate();
            }
            MessageType::MsgHeartbeatResponse if is_current && (is_marked(m) || !self.hibernates()) => {
                let Hibernation { offered_ns, followers, .. } = &mut self.hibernation;
                followers.retain(|id| *id != m.from);
                if is_marked(m) && offered_ns.is_some() && crate::lease::stamp_of(m) >= *offered_ns {
                    followers.push(m.from);
                }
            }
            _ => self.wake(),
        }
    }

    /// Marks a heartbeat or its answer, if that is due.
    pub(super) fn mark_idle(&self, m: &mut Message) {
        m.commit_term = u64::from(self.hibernates() || self.hibernation.offered_ns.is_some());
    }
}
