//! When a replica campaigns: timeouts drawn from the seed, promises waited out (L1), and quick elections once a leader is gone.

use isochrone_base::{INIT_TERM, NodeId, Term, bank};
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};

use super::{Env, Replica};
use crate::membership::is_quorum;

/// Elections that are tried again after a few ticks instead of a whole timeout, once a leader is known to be gone.
pub(super) const HURRY_MAX: u32 = 6;
/// Ticks between such elections: from this, and below this plus [`HURRY_TICKS_SPREAD`].
const HURRY_TICKS_MIN: usize = 2;
const HURRY_TICKS_SPREAD: u64 = 5;
/// By how many ticks the replicas of a lost leader are apart in their first try, so that they do not split the vote.
const RANK_TICKS: usize = 2;

/// Ticks for which an election that has begun is kept free of the old leader. They cover two ranks' turns.
const GIVEN_UP_TICKS: u64 = 5;

/// Ticks for which a new group waits for its first candidate to follow its pre-vote with a vote. They cover
/// a round trip between continents.
const FIRST_CANDIDATE_TICKS: usize = 5;

/// What changes whenever raft-rs draws an election timeout.
type Shape = (Term, StateRole, u64);

fn hurried_ticks(env: &Env) -> usize {
    HURRY_TICKS_MIN + env.below(HURRY_TICKS_SPREAD) as usize
}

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
            let ticks = hurried_ticks(env);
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

    /// A message has brought a newer term, in which this replica knows no leader and has voted for nobody. The
    /// election of that term may have failed for lack of its longer log, so it campaigns soon. If the
    /// message refuses its own campaign as outdated, it repeats that with the next tick.
    pub(super) fn hurry_if_overtaken(&mut self, (term, ..): Shape, by: MessageType, env: &Env) {
        let raft = &mut self.raft.raft;
        let is_undecided =
            (raft.state, raft.leader_id, raft.vote) == (StateRole::Follower, INVALID_ID, INVALID_ID);
        if raft.term > term && is_undecided && !bank::has("overtaken-candidate-waits") {
            let ticks = if by == MessageType::MsgRequestPreVoteResponse { 1 } else { hurried_ticks(env) };
            raft.election_elapsed = raft.randomized_election_timeout().saturating_sub(ticks);
            self.hurry = HURRY_MAX;
        }
    }

    /// Another candidate of this term asks for the vote.
    pub(super) fn note_rival(&mut self, rival: u64, term: Term) {
        if self.raft.raft.id < rival {
            self.rivalled_term = self.rivalled_term.max(term);
        }
    }

    /// A majority has answered without electing this candidate, which has a rival: the vote is likely to be
    /// split. The one with the lower id campaigns again soon, and the other waits for its timeout. Of three
    /// voters, the two rivals are that majority.
    pub(super) fn hurry_if_split(&mut self, env: &Env) {
        let raft = &mut self.raft.raft;
        if (raft.state, raft.term) != (StateRole::Candidate, self.rivalled_term)
            || bank::has("split-vote-waits")
        {
            return;
        }
        let answered = raft.prs().votes().keys().copied().collect();
        if is_quorum(raft.store().members(), env.config.node, &answered)
            || bank::has("rival-ends-an-election")
        {
            let soon = raft.randomized_election_timeout().saturating_sub(HURRY_TICKS_MIN);
            raft.election_elapsed = raft.election_elapsed.max(soon);
        }
    }

    /// This replica expects an election as soon as its promise is over, and ignores its leader for a moment
    /// from then on. A leader that runs only briefly would otherwise get new promises between pre-vote and
    /// vote, and delay the election by another timeout. This happens once for each silence of the leader.
    pub(super) fn give_up_leader(&mut self, env: &Env) {
        let raft = &self.raft.raft;
        let is_new_silence = self.ignores_leader.1 <= self.promised_until;
        let had_leader = raft.state == StateRole::PreCandidate
            || (raft.state == StateRole::Follower && raft.leader_id != INVALID_ID);
        if had_leader && is_new_silence {
            let begins_ns = self.may_vote_at(env).max(env.now);
            self.ignores_leader = (raft.term, begins_ns.saturating_add(GIVEN_UP_TICKS * env.terms.tick_ns));
        }
    }

    /// No path leads to this node. A pre-candidate no longer knows which voter has led.
    pub(crate) fn peer_cut_off(&mut self, node: NodeId, env: &Env) {
        let raft = &self.raft.raft;
        let may_have_led =
            raft.state == StateRole::PreCandidate && raft.store().members().voting().contains(&node);
        if raft.leader_id == u64::from(node.0) || may_have_led {
            self.give_up_leader(env);
        }
    }

    /// Is this a message of the leader that [`Replica::give_up_leader`] has given up?
    pub(super) fn is_from_given_up_leader(&self, m: &Message, env: &Env) -> bool {
        let (term, until_ns) = self.ignores_leader;
        m.term == term
            && matches!(m.msg_type, MessageType::MsgAppend | MessageType::MsgHeartbeat)
            && (self.may_vote_at(env)..until_ns).contains(&env.now)
            && !bank::has("old-leader-interrupts-an-election")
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

    /// The voters other than this node take turns to campaign, with another one first for every shard.
    fn ticks_to_turn(&self, without: NodeId, env: &Env) -> usize {
        let left = || self.raft.store().members().voters.iter().filter(|voter| **voter != without);
        let count = left().count().max(1);
        let mine = left().position(|voter| *voter == env.config.node).unwrap_or(0);
        (mine + (self.shard.0 % count as u64) as usize) % count * RANK_TICKS
    }

    /// This replica has granted a pre-vote. In a new group it campaigns soon itself, unless the vote follows:
    /// the node that split the shard may be slow, and the right half's requests wait for a leader (L6).
    pub(super) fn hurry_if_new(&mut self, candidate: NodeId, env: &Env) {
        let is_new = self.fresh && self.shape() == (INIT_TERM, StateRole::Follower, INVALID_ID);
        if is_new && !bank::has("right-half-awaits-a-slow-node") {
            let ticks = FIRST_CANDIDATE_TICKS + self.ticks_to_turn(candidate, env);
            let raft = &mut self.raft.raft;
            let soon = raft.randomized_election_timeout().saturating_sub(ticks);
            raft.election_elapsed = raft.election_elapsed.max(soon);
        }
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
        let election = env.config.election_ticks;
        let ticks = (wait + 1 + self.ticks_to_turn(node, env)).min(3 * election - 1);
        // raft-rs honours a leader for one election timeout; our promise is what counts (L1, L3).
        self.raft.raft.set_randomized_election_timeout(election + ticks);
        self.raft.raft.election_elapsed = election;
        self.hurry = HURRY_MAX;
    }
}
