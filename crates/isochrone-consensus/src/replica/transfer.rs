//! Leadership transfers. The lease is given up first, and not taken again in that term (L1).

use isochrone_base::{NodeId, Term, bank};
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, StateRole};
use tokio::sync::oneshot;

use super::{Env, HURRY_MAX, Replica};
use crate::Role;
use crate::lease::Lease;
use crate::wire::node;

pub(super) struct Transfer {
    pub(super) to: u64,
    pub(super) term: Term,
    ticks: usize,
    pub(super) reply: oneshot::Sender<Result<(), String>>,
}

impl Replica {
    /// Hands leadership over. The lease is given up before anybody else may hear of it.
    pub(crate) fn transfer(&mut self, to: NodeId, reply: oneshot::Sender<Result<(), String>>, env: &Env) {
        let (to, term) = (u64::from(to.0), self.raft.raft.term);
        let follower = self.raft.raft.prs().get(to);
        let refused = if self.role != Role::Leader(term) || !self.is_leader() {
            "this node does not lead the shard"
        } else if to == env.me() {
            "this node leads the shard already"
        } else if self.transfer.is_some() {
            "leadership of the shard is being transferred already"
        } else if !self.raft.store().members().voters.contains(&node(to)) || follower.is_none() {
            "that node has no vote in the shard"
        } else if !self.is_active(to, env) {
            "that node was not heard of lately"
        } else if !env.shared.machine.give_up_lease(self.shard, term) {
            "followers still read under the shard's lease"
        } else {
            self.wake();
            self.lease = Lease::default();
            self.transfer = Some(Transfer { to, term, ticks: 0, reply });
            self.raft.transfer_leader(to);
            return;
        };
        let _ = reply.send(Err(refused.into()));
    }

    /// raft-rs gives a transfer up after one election timeout.
    pub(super) fn tick_transfer(&mut self, env: &Env) -> bool {
        let patience = 3 * env.config.election_ticks;
        let Some(transfer) = &mut self.transfer else { return false };
        transfer.ticks += 1;
        let raft = &mut self.raft.raft;
        let leads_still = raft.state == StateRole::Leader && raft.term == transfer.term;
        if (!leads_still || raft.lead_transferee.is_some()) && transfer.ticks <= patience {
            // A follower ignores the order until it has applied every committed change of the members.
            let repeats =
                leads_still && self.given_up_term == transfer.term && !bank::has("transfer-ordered-once");
            if repeats {
                raft.send_timeout_now(transfer.to);
            }
            return repeats;
        }
        let transfer = self.transfer.take().expect("it is there");
        let _ = transfer.reply.send(Err(format!("node {} did not take over in time", transfer.to)));
        if leads_still && self.given_up_term == transfer.term {
            self.elect_anew(env);
        }
        true
    }

    /// The follower that was told to take over did not, but may still try: in this term there is no lease any more
    /// (L1). So this leader asks for votes, by its own leave, in a new term, in which the follower cannot win.
    fn elect_anew(&mut self, env: &Env) {
        let shape = self.shape();
        let raft = &mut self.raft.raft;
        let term = raft.term;
        raft.become_follower(term, INVALID_ID);
        let me = env.me();
        let message =
            Message { msg_type: MessageType::MsgTimeoutNow, from: me, to: me, ..Message::default() };
        if let Err(error) = raft.step(message) {
            tracing::debug!(shard = %self.shard, %error, "no election");
        }
        self.hurry = HURRY_MAX;
        self.drawn_again(shape, env);
        self.try_again_soon(env);
    }
}
