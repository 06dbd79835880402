//! When a replica campaigns: timeouts drawn from the seed, promises waited out (L1), and quick elections once a leader is gone.

use isochrone_base::{NodeId, Term, bank};
use raft::{INVALID_ID, StateRole};

use super::{Env, Replica};

/// Elections that are tried again after a few ticks instead of a whole timeout, once a leader is known to be gone.
pub(super) const HURRY_MAX: u32 = 6;
/// Ticks between such elections: from this, and below this plus [`HURRY_TICKS_SPREAD`].
const HURRY_TICKS_MIN: usize = 2;
const HURRY_TICKS_SPREAD: u64 = 5;
/// By how many ticks the replicas of a lost leader are apart in their first try, so that they do not split the vote.
const RANK_TICKS: usize = 2;

/// What changes whenever raft-rs draws an election timeout.
type Shape = (Term, StateRole, u64);

impl Replica {
    pub(super) fn shape(&self) -> Shape {
        let raft = &self.raft.raft;
        (raft.term, raft.state, raft.leader_id)
    }

    /// Campaigns at once; a group of one leads by that.
    pub(crate) fn campaign(&mut self, env: &Env) -> Result<(), String> {
        if !self.is_alone() && (!self.fresh || self.lacks_acknowledged() || self.is_blank()) {
            return Ok(()); // it may have promised: it takes its turn
        }
        if !self.raft.store().members().voters.contains(&env.config.node) {
            return Ok(()); // a split behind the entry by which this node left
        }
        let shape = self.shape();
        self.raft.campaign().map_err(|e| format!("shard {}: {e}", self.shard))?;
        self.hurry = HURRY_MAX;
        self.drawn_again(shape, env);
        if !self.is_alone() {
            self.try_again_soon(env);
        }
        Ok(())
    }

    /// raft-rs draws its election timeout from the thread's generator whenever it resets; a run must be a function of
    /// its seed. Every reset changes the shape.
    pub(super) fn drawn_again(&mut self, before: Shape, env: &Env) {
        if self.shape() != before {
            self.draw_timeout(env);
        }
    }

    pub(super) fn draw_timeout(&mut self, env: &Env) {
        let ticks = env.config.election_ticks + env.below(env.config.election_ticks as u64) as usize;
        self.raft.raft.set_randomized_election_timeout(ticks);
    }

    pub(super) fn try_again_soon(&mut self, env: &Env) {
        if self.hurry > 0 && matches!(self.raft.raft.state, StateRole::PreCandidate | StateRole::Candidate) {
            self.hurry -= 1;
            let ticks = HURRY_TICKS_MIN + env.below(HURRY_TICKS_SPREAD) as usize;
            let timeout = self.raft.raft.randomized_election_timeout();
            self.raft.raft.election_elapsed = timeout.saturating_sub(ticks);
        }
    }

    /// A leader that has stepped down for lack of answers campaigns soon. Its log may be the only one that
    /// can win, and its links may work again through a relay.
    pub(super) fn hurry_if_deposed(&mut self, (_, before, _): Shape) {
        let raft = &mut self.raft.raft;
        if before == StateRole::Leader && raft.state != before && !bank::has("deposed-leader-waits") {
            raft.election_elapsed = raft.randomized_election_timeout().saturating_sub(HURRY_TICKS_MIN);
            self.hurry = HURRY_MAX;
        }
    }

    /// Another candidate of this term asks for the vote, which is therefore likely to be split. The one with
    /// the lower id campaigns again soon, and the other waits for its timeout.
    pub(super) fn hurry_if_rivalled(&mut self, rival: u64, term: Term) {
        let raft = &mut self.raft.raft;
        if (raft.state, raft.term) == (StateRole::Candidate, term)
            && raft.id < rival
            && !bank::has("split-vote-waits")
        {
            let soon = raft.randomized_election_timeout().saturating_sub(HURRY_TICKS_MIN);
            raft.election_elapsed = raft.election_elapsed.max(soon);
        }
    }

    /// When this replica may vote, as far as promises go.
    pub(super) fn may_vote_at(&self, env: &Env) -> u64 {
        let restart = if self.fresh { 0 } else { env.started.saturating_add(env.terms.restart_ns) };
        self.promised_until.max(restart)
    }

    /// No leader was heard of for an election timeout.
    pub(super) fn is_overdue(&self) -> bool {
        let raft = &self.raft.raft;
        raft.election_elapsed + 1 >= raft.randomized_election_timeout()
    }

    /// The stream to the leader's node broke. The next election begins as soon as the promise to it is over.
    pub(crate) fn peer_lost(&mut self, node: NodeId, env: &Env) {
        let lost = u64::from(node.0);
        if self.raft.raft.leader_id == INVALID_ID && self.hurry == 0 {
            // Requests for votes may have been lost.
            self.hurry = HURRY_MAX;
            self.try_again_soon(env);
        }
        if self.raft.raft.leader_id != lost
            || self.raft.raft.state != StateRole::Follower
            || self.installing.is_some()
            || self.is_blank()
        {
            return;
        }
        let wait_ns = self.may_vote_at(env).saturating_sub(env.now);
        let wait = wait_ns.div_ceil(env.terms.tick_ns.max(1)) as usize;
        // The voters that are left take turns, another one first for every shard.
        let voters = &self.raft.store().members().voters;
        let left: Vec<NodeId> = voters.iter().copied().filter(|v| *v != node).collect();
        let count = left.len().max(1);
        let mine = left.iter().position(|v| *v == env.config.node).unwrap_or(0);
        let rank = (mine + (self.shard.0 % count as u64) as usize) % count;
        let election = env.config.election_ticks;
        let ticks = (wait + 1 + rank * RANK_TICKS).min(3 * election - 1);
        // raft-rs honours a leader for one election timeout; our promise is what counts (L1, L3).
        self.raft.raft.set_randomized_election_timeout(election + ticks);
        self.raft.raft.election_elapsed = election;
        self.hurry = HURRY_MAX;
    }
}
