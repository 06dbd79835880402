//! Votes that a truncated log may have held.
//!
//! Invariants
//!   C15  A replica votes at most once in a term, even if its log lost the vote. When it has caught up with
//!        a leader of term T, it abstains up to term T + 1. That is durable before it counts as recovered.
//!   C16  Nobody is a candidate in term U before a quorum has stored a term of at least U - 1.
//!
//! C16 is why T + 1 is enough. The leader has proved that a quorum without this replica was in term T after
//! the loss. That quorum overlaps the one of C16, so no candidate had asked for a vote beyond term T + 1.

use isochrone_base::{Term, bank};
use raft::INVALID_ID;
use raft::eraftpb::{Message, MessageType};

use super::{Env, Replica};
use crate::log::HardState;

/// The stored vote of a replica that abstains in the stored term and in the next one. No node has this id,
/// so releases that do not know the value read it as a vote that was cast.
const ABSTAINS: u64 = u64::MAX;

/// The last term in which a replica with this hard state abstains, or 0.
pub(super) fn abstains_until(stored: HardState) -> Term {
    if stored.vote == ABSTAINS { stored.term + 1 } else { 0 }
}

impl Replica {
    /// Raft's hard state, with the terms in which this replica abstains (C15).
    pub(super) fn hard_state_to_store(&self, env: &Env) -> HardState {
        let raft = &self.raft.raft;
        let vote = if raft.term > self.voted_term_max || bank::has("lost-vote-forgotten") {
            raft.vote
        } else if raft.term < self.voted_term_max {
            ABSTAINS
        } else if raft.vote == INVALID_ID && raft.term > 0 {
            env.me()
        } else {
            raft.vote
        };
        HardState { term: raft.term, vote, commit: raft.raft_log.committed }
    }

    /// The same with the commit index of the last ready. Raft's own may speak of entries that are in no log
    /// batch yet.
    pub(super) fn hard_state_between_readies(&self, env: &Env) -> HardState {
        HardState { commit: self.raft.store().hard_state().commit, ..self.hard_state_to_store(env) }
    }

    /// Takes the term of a pre-candidate whose request for the term `asked` it has granted. The grant leaves
    /// when that term is durable (C16).
    pub(super) fn take_term_of_pre_candidate(&mut self, asked: Term) {
        let raft = &mut self.raft.raft;
        if raft.term + 1 < asked {
            raft.become_follower(asked - 1, INVALID_ID);
        }
    }

    /// Is this a pre-vote for an earlier campaign? It says nothing about the present term (C16).
    pub(super) fn is_stale_pre_vote(&self, m: &Message) -> bool {
        m.msg_type == MessageType::MsgRequestPreVoteResponse && !m.reject && m.term <= self.raft.raft.term
    }
}
