//! Membership changes, as one replica proposes and applies them. The rules are in the module `membership`.

use isochrone_base::{Members, NodeId, Term, bank};
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType};

use super::{Env, Replica};
use crate::lease::Lease;
use crate::membership::{self, Learner, Next, Step};
use crate::{ApplyError, Role};

/// A forced change raises the term by this: past the terms of the other replicas that are left.
const FORCED_TERMS: Term = 1_000;

impl Replica {
    /// The change of members that an entry is, and what it makes of them.
    pub(super) fn change_in(
        &self,
        e: &Entry,
        now: &Members,
    ) -> Result<Option<(Vec<ConfChangeV2>, Members)>, ApplyError> {
        if e.get_entry_type() == EntryType::EntryNormal {
            return Ok(None);
        }
        let fail = |reason: String| ApplyError { shard: self.shard, index: e.index, reason };
        let change = membership::decode(e.data.clone()).map_err(|error| fail(error.to_string()))?;
        let new = membership::after(now, &change);
        let new =
            new.ok_or_else(|| fail(format!("{change:?} is no change of {now:?} that is ever proposed")))?;
        tracing::info!(shard = %self.shard, index = e.index, ?new, "the group's members change");
        Ok(Some((membership::for_raft(now, change), new)))
    }

    /// Goes on towards other members; one step at most (C10).
    pub(crate) fn change_members(&mut self, wanted: &Members, env: &Env) -> Result<Step, String> {
        self.wake();
        let raft = &self.raft.raft;
        let term = raft.term;
        if self.role != Role::Leader(term) || !self.is_leader() {
            return Err("this node does not lead the shard".into());
        }
        if wanted.is_empty() {
            return Err("a group needs a voter".into());
        }
        if raft.has_pending_conf() || !raft.commit_to_current_term() {
            return Ok(Step::UnderWay("the last change is not applied yet".into()));
        }
        if self.transfer.is_some() {
            return Ok(Step::UnderWay("the leadership is being moved".into()));
        }
        let last = raft.raft_log.last_index();
        let learner = |n: NodeId| {
            raft.prs().get(u64::from(n.0)).map(|p| Learner {
                behind: last - p.matched.min(last),
                // One that was just added counts as active before it has said anything.
                is_there: p.recent_active && p.matched > 0,
                is_being_filled: p.pending_snapshot != 0
                    || (p.matched == 0 && (p.recent_active || self.given_snapshots.contains(&n)))
                    || self.recovering_followers.contains(u64::from(n.0)),
            })
        };
        let members = self.raft.store().members();
        match membership::next(members, wanted, env.config.node, self.lease.is_joint, learner) {
            Next::Done => Ok(Step::Done),
            Next::LeadElsewhere => Ok(Step::LeadElsewhere),
            Next::Wait(why) => Ok(Step::UnderWay(why)),
            Next::Propose(change, what) => {
                tracing::info!(shard = %self.shard, ?members, ?wanted, what, "a change of the group's members");
                match self.raft.propose_conf_change(Vec::new(), change) {
                    Ok(()) => Ok(Step::UnderWay(what.into())),
                    Err(error) => Ok(Step::UnderWay(format!("{what}: {error}; it is tried again"))),
                }
            }
        }
    }

    /// Is this replica the whole group?
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.store().members().is_only(crate::wire::node(self.raft.raft.id))
    }

    /// L5. To be called when this replica begins to lead, and when the members change while it does.
    pub(super) fn fit_lease(&mut self, term: Term, env: &Env) {
        if self.raft.store().members().voting() == [env.config.node] {
            self.lease.until_ns = u64::MAX;
            env.shared.machine.lease(self.shard, term, u64::MAX);
        } else if self.lease.until_ns == u64::MAX {
            if bank::has("sole-voter-keeps-its-lease") {
                self.lease.is_joint = true;
            } else {
                self.lease = Lease::default();
                env.shared.machine.lease(self.shard, term, 0);
            }
        }
        self.raft.ping(); // the lease need not wait for a tick
    }

    /// See [`crate::Handle::force`]. The entry is taken as if a leader had sent and committed it, so that a restart replays it.
    pub(crate) fn force(&mut self, env: &Env) -> Result<(), String> {
        if self.is_blank() || self.installing.is_some() {
            return Err("the replica holds nothing".into());
        }
        if !self.raft.store().members().all().contains(&env.config.node) {
            return Err("this node is not a member of the group".into());
        }
        let Some(from) = self.others(env).pop_first() else { return Ok(()) };
        let log = &self.raft.raft.raft_log;
        let (term, index) = (self.raft.raft.term + FORCED_TERMS, log.last_index() + 1);
        let data = membership::encode_forced(env.config.node);
        let entry = Entry { entry_type: EntryType::EntryConfChangeV2, term, index, data, ..Entry::default() };
        let append = Message {
            msg_type: MessageType::MsgAppend,
            from,
            to: env.me(),
            term,
            log_term: log.last_term(),
            index: index - 1,
            commit: index,
            entries: vec![entry].into(),
            ..Message::default()
        };
        self.wake();
        self.acknowledged = (0, 0);
        self.raft.step(append).map_err(|e| e.to_string())?;
        self.raft.raft.msgs.clear();
        self.draw_timeout(env);
        Ok(())
    }
}
