//! One replica of a group: raft-rs's node with what it does not know about: leases, vote recovery,
//! snapshots that are being installed, transfers.

mod apply;
mod election;
mod hibernation;
mod members;
mod read_index;
mod ready;
mod transfer;
mod votes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use isochrone_base::{Bytes, INIT_TERM, LogIndex, NodeId, ShardId, Term, bank};
use isochrone_env::Random;
use raft::eraftpb::{Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, INVALID_ID, RawNode, StateRole};
use tokio::sync::oneshot;

use self::apply::Applying;
use self::election::HURRY_MAX;
use self::hibernation::Hibernation;
use self::read_index::ReadIndexes;
use self::ready::{Installing, Unpersisted};
use self::transfer::Transfer;
use crate::births::Pending;
use crate::group::{GroupStatus, GroupStorage, Progress, Shared};
use crate::inbox::ProposeError;
use crate::lease::{self, Lease, Terms};
use crate::membership;
use crate::pace::{self, Pace};
use crate::store::{Output, StoreConfig};
use crate::vote_recovery::{self, RecoveringFollowers, Tally, VoteRecovery};
use crate::wire::node;
use crate::{OutgoingSnapshot, Role, SnapshotMeta, metrics};

/// Election timeouts for which a former leader's proposals wait for their outcome. It may have left the group, and never hear it.
const OUTCOME_WAIT_TIMEOUTS: usize = 5;
/// Election timeouts without a leader after which a recovering replica reports its group as stalled.
const STALLED_AFTER_TIMEOUTS: usize = 3;
/// Bytes of entries in one message.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Messages with entries on their way to a follower; at the bound it gets no more until it answers.
const MESSAGES_IN_FLIGHT_MAX: usize = 256;
/// The same for a follower that catches up by large messages. The store reads them all in one step, and they must fit a peer's outbox.
const CATCH_UP_IN_FLIGHT_MAX: usize = 4;
/// Bytes of committed entries applied at a time, or one entry.
const COMMITTED_BYTES_MAX: u64 = 1 << 20;
/// Bytes of entries that a leader of several voters has proposed and not seen committed; at the bound proposals hear
/// `Overloaded`.
const UNCOMMITTED_BYTES_MAX: u64 = 256 << 20;

/// What all replicas of a store share, and the time of the present step.
pub(crate) struct Env {
    pub(crate) config: StoreConfig,
    pub(crate) terms: Terms,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) shared: Shared,
    pub(crate) logger: slog::Logger,
    /// The monotonic clock at this step.
    pub(crate) now: u64,
    /// The monotonic clock at the first step.
    pub(crate) started: u64,
}

impl Env {
    pub(crate) fn me(&self) -> u64 {
        u64::from(self.config.node.0)
    }

    fn below(&self, n: u64) -> u64 {
        self.random.next_u64() % n.max(1)
    }
}

pub(crate) struct Waiting {
    pub(crate) term: Term,
    /// What the entry counts as: its length, or more if it is a compressed bulk write.
    pub(crate) bytes: usize,
    pub(crate) reply: oneshot::Sender<Result<LogIndex, ProposeError>>,
}

/// The end of a log: term and index of its last entry. Of two logs the one with the greater end is more up to date.
pub type LogEnd = (Term, LogIndex);

/// What is known of a replica's past.
#[derive(Clone, Copy, Default)]
pub(crate) struct Past {
    /// The log may lack what was acknowledged, and nobody knows how much (C9).
    pub(crate) recovering: bool,
    /// It acknowledged a log up to here, which it does not hold any more, or does not use: whoever gets its vote must
    /// hold at least that (C9).
    pub(crate) acknowledged: LogEnd,
}

pub(crate) struct Replica {
    shard: ShardId,
    pub(crate) raft: RawNode<GroupStorage>,
    role: Role,
    /// Proposals in the log and not yet in a job, by index.
    waiting: BTreeMap<LogIndex, Waiting>,
    /// Ticks for which they have waited since this replica led.
    deposed_ticks: usize,
    /// Of a leader.
    pace: Pace,
    unpersisted: VecDeque<Unpersisted>,
    applied: LogIndex,
    /// The commit index that it was opened with.
    replays_upto: LogIndex,
    /// Held until that is applied (TH6).
    replay: Option<Pending>,
    applying: Option<Applying>,
    /// Bytes of entries that were appended in this life and are not applied, about.
    backlog_bytes: usize,
    /// The last entry appended that is not small (TH10).
    last_large: LogIndex,
    /// When its last job began, by the monotonic clock (TH10).
    last_job_ns: u64,
    hibernation: Hibernation,
    /// The hard state's term that is durable.
    durable_term: Term,
    /// No leader can ever have had a promise from this replica, in any life.
    fresh: bool,
    promised_until: u64,
    lease: Lease,
    read_indexes: ReadIndexes,
    /// In this term a follower was told to take over: no lease any more (L1).
    given_up_term: Term,
    installing: Option<Installing>,
    recovery: Option<VoteRecovery>,
    tally: Tally,
    /// Of a leader.
    recovering_followers: RecoveringFollowers,
    /// As a leader: the nodes whose last snapshot has arrived. They are silent while they install it.
    given_snapshots: Vec<NodeId>,
    acknowledged: LogEnd,
    /// Led while in vote recovery, and has to apply what its own log held then, up to here.
    recovering_upto: LogIndex,
    /// Up to here the log may hold what the leader sends again behind a snapshot.
    kept_upto: LogIndex,
    /// No vote in this term or an earlier one: a lost end of the log may have held one.
    voted_term_max: Term,
    /// The log batch that stores `voted_term_max` at the end of vote recovery, until it is durable (C15).
    abstention_batch: Option<u64>,
    transfer: Option<Transfer>,
    hurry: u32,
    /// The last term in which a candidate with a higher id has asked for its vote.
    rivalled_term: Term,
    /// The term whose leader it has given up, and until when by the monotonic clock.
    ignores_leader: (Term, u64),
    /// C12: it has met an entry that it cannot apply, and does nothing more.
    pub(crate) needs_snapshot: bool,
}

impl Replica {
    pub(crate) fn new(
        shard: ShardId,
        storage: GroupStorage,
        applied: LogIndex,
        past: Past,
        env: &Env,
    ) -> Result<Replica, String> {
        let election = env.config.election_ticks;
        let single_voter = storage.members().is_only(env.config.node);
        let config = raft::Config {
            id: env.me(),
            election_tick: election,
            heartbeat_tick: env.config.heartbeat_ticks,
            // We draw from one to two timeouts; the rest is room for waiting out a promise.
            max_election_tick: 4 * election,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            max_uncommitted_size: if single_voter { raft::NO_LIMIT } else { UNCOMMITTED_BYTES_MAX },
            check_quorum: true,
            pre_vote: true,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            ..raft::Config::default()
        };
        let hs = storage.hard_state();
        // A log that begins behind a snapshot is empty as well, and had leaders.
        let (base, base_term) = storage.base();
        let is_new = storage.last() == base && base_term <= INIT_TERM && hs.vote == 0 && hs.term <= base_term;
        let fresh = is_new && !past.recovering;
        let durable_term = env.shared.log.hard_state(shard).map_or(0, |hs| hs.term);
        let raft = RawNode::new(&config, storage, &env.logger).map_err(|e| format!("shard {shard}: {e}"))?;
        let term = raft.raft.term;
        let recovery = past.recovering.then(|| VoteRecovery::new(env.random.next_u64()));
        let mut replica = Replica {
            shard,
            raft,
            role: Role::Follower(term, None),
            waiting: BTreeMap::new(),
            deposed_ticks: 0,
            pace: Pace::default(),
            unpersisted: VecDeque::new(),
            applied,
            replays_upto: hs.commit,
            replay: (applied < hs.commit && !bank::has("removal-ignores-replays"))
                .then(|| env.shared.pending.add()),
            applying: None,
            backlog_bytes: 0,
            last_large: 0,
            last_job_ns: 0,
            hibernation: Hibernation::default(),
            durable_term,
            fresh,
            promised_until: 0,
            lease: Lease::default(),
            read_indexes: ReadIndexes::default(),
            given_up_term: 0,
            installing: None,
            recovering_upto: 0,
            kept_upto: 0,
            voted_term_max: if recovery.is_some() { term + 1 } else { votes::abstains_until(hs) },
            abstention_batch: None,
            recovery,
            tally: Tally::default(),
            recovering_followers: RecoveringFollowers::default(),
            given_snapshots: Vec::new(),
            acknowledged: past.acknowledged,
            transfer: None,
            hurry: if fresh { 0 } else { HURRY_MAX },
            rivalled_term: 0,
            ignores_leader: (0, 0),
            needs_snapshot: false,
        };
        replica.draw_timeout(env);
        Ok(replica)
    }

    /// Takes over the promises (L2), abstentions and acknowledgements of the replica that this one replaces.
    pub(crate) fn take_over(&mut self, old: &Replica) {
        self.promised_until = self.promised_until.max(old.promised_until);
        self.voted_term_max = self.voted_term_max.max(old.voted_term_max);
        self.abstention_batch = old.abstention_batch;
        self.acknowledged = self.acknowledged.max(old.acknowledged);
    }

    /// The log holds everything that this replica is known to have acknowledged.
    fn holds_acknowledged(&self) -> bool {
        let log = &self.raft.raft.raft_log;
        self.acknowledged == (0, 0) || (log.last_term(), log.last_index()) >= self.acknowledged
    }

    /// Holds nothing: only a snapshot can fill it.
    pub(crate) fn is_blank(&self) -> bool {
        self.raft.store().members().is_empty() && self.installing.is_none()
    }

    /// It may have lost what it acknowledged: it neither leads without an election nor is given leadership.
    fn lacks_acknowledged(&self) -> bool {
        self.recovery.is_some() || !self.holds_acknowledged()
    }

    /// The voters without this one.
    fn others(&self, env: &Env) -> BTreeSet<u64> {
        let voting = self.raft.store().members().voting();
        voting.into_iter().map(|n| u64::from(n.0)).filter(|v| *v != env.me()).collect()
    }

    /// Nobody knows how much is lacking.
    pub(crate) fn is_recovering(&self) -> bool {
        self.recovery.is_some()
    }

    /// Whether the next entry may predate the log's truncation, so that groups which it creates may have lost
    /// entries too. This can hold after an election has ended its vote recovery.
    pub(crate) fn applies_in_recovery(&self) -> bool {
        self.is_recovering() || self.applied < self.recovering_upto
    }

    fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    pub(crate) fn tick(&mut self, env: &Env) -> bool {
        if self.installing.is_some() {
            return false;
        }
        self.tick_idle(env);
        if self.hibernates() {
            return false;
        }
        let is_deposed = !self.waiting.is_empty() && !self.is_leader();
        self.deposed_ticks = if is_deposed { self.deposed_ticks + 1 } else { 0 };
        if self.deposed_ticks >= OUTCOME_WAIT_TIMEOUTS * env.config.election_ticks {
            self.abandon("the leadership was lost, and no other leader has said what became of the entry");
        }
        if let Some(recovery) = &mut self.recovery
            && recovery.tick()
        {
            tracing::warn!(
                shard = %self.shard,
                "no leader, and the end of this replica's log was truncated: its vote counts only with those of all other voters"
            );
        }
        let raft = &self.raft.raft;
        if raft.state != StateRole::Leader && self.is_overdue() {
            if !self.holds_acknowledged() || env.now < self.may_vote_at(env) {
                return false; // L1: it would vote for itself
            }
            if raft.term < self.voted_term_max {
                // It may have voted in that term, and lost it: its own campaign comes in the next.
                let (shape, elapsed) = (self.shape(), raft.election_elapsed);
                self.raft.raft.become_follower(self.voted_term_max, INVALID_ID);
                self.drawn_again(shape, env);
                self.raft.raft.election_elapsed =
                    elapsed.min(self.raft.raft.randomized_election_timeout() - 1);
            }
        }
        let shape = self.shape();
        let mut active = self.raft.tick();
        self.drawn_again(shape, env);
        self.hurry_if_deposed(shape);
        if active {
            self.try_again_soon(env);
        }
        active |= self.tick_transfer(env);
        active
    }

    /// Takes a message for this group.
    pub(crate) fn message(&mut self, mut m: Message, env: &Env) {
        use MessageType::*;
        // While a snapshot is installed nothing is heard, as if the network had lost it. Snapshots come by themselves.
        if m.to != env.me() || self.installing.is_some() || m.msg_type == MsgSnapshot {
            return;
        }
        if m.msg_type == MsgAppend && !m.entries.is_empty() && self.has_backlog(env) {
            return; // TH4: the leader sends them again
        }
        if self.is_from_given_up_leader(&m, env) {
            return;
        }
        self.hear_idle(&m, env);
        let asks_for_vote = matches!(m.msg_type, MsgRequestVote | MsgRequestPreVote);
        let forgets = bank::has("blank-replica-votes");
        if asks_for_vote && !forgets && (m.log_term, m.index) < self.acknowledged {
            return;
        }
        if m.msg_type == MsgTimeoutNow
            && (self.lacks_acknowledged() || self.raft.raft.term < self.voted_term_max)
        {
            return;
        }
        if (m.msg_type == MsgRequestVote && m.term <= self.voted_term_max) || self.is_stale_pre_vote(&m) {
            return;
        }
        if asks_for_vote && m.context != CAMPAIGN_TRANSFER && env.now < self.may_vote_at(env) {
            return;
        }
        let leads = matches!(m.msg_type, MsgAppend | MsgHeartbeat) && m.term >= self.raft.raft.term;
        if let Some(recovery) = self.recovery.as_mut().filter(|_| leads)
            && !recovery.heard(&m)
        {
            let question = recovery.question(&m);
            if m.msg_type == MsgHeartbeat {
                self.raft.raft.msgs.push(question);
                self.raft.raft.election_elapsed = 0; // somebody leads, or will soon hear that he does not
            }
            return;
        }
        // It is in vote recovery, and says its number; or it is blank.
        let lacks = m.msg_type == MsgHeartbeatResponse && m.reject;
        let is_recovering = lacks && m.reject_hint != 0;
        if m.msg_type == MsgHeartbeatResponse && self.is_leader() && m.term == self.raft.raft.term {
            match is_recovering {
                true => {
                    let is_sole_voter = self.others(env).is_empty();
                    self.recovering_followers.insert(m.from, m.reject_hint, env.now, is_sole_voter);
                }
                false => self.recovering_followers.remove(m.from),
            }
            if is_recovering && m.context.is_empty() {
                return; // it acknowledges nothing
            }
        }
        if m.msg_type == MsgHeartbeat {
            // The leader counts on what we acknowledged, and we may have lost that: what stands in its place in a log
            // that was cut may be older. An append that fits commits as well.
            let log = &self.raft.raft.raft_log;
            m.commit = m.commit.min(if self.recovery.is_some() { log.committed } else { log.last_index() });
        }
        if m.msg_type == MsgRequestPreVoteResponse && m.reject && m.commit > self.raft.raft.raft_log.committed
        {
            // C10: a refusal says what is committed, which holds in any term. It may be the only word that the voter has left
            // the group: that one never campaigns, so its term stays behind, and raft-rs would drop the message.
            m.term = m.term.max(self.raft.raft.term);
        }
        let (kind, from, term, stamp) = (m.msg_type, m.from, m.term, lease::stamp_of(&m));
        let shape = self.shape();
        // raft-rs refuses what does not fit its state (an unknown peer, a local message type): such a message is
        // dropped, as the network might have done.
        let led = self.is_leader();
        let counted = match vote_recovery::is_grant(&m) {
            true => self.tally.count(m, self.recovery.is_some(), &self.others(env)),
            false => vec![m],
        };
        let sent = self.raft.raft.msgs.len();
        for m in counted {
            if let Err(error) = self.raft.step(m) {
                tracing::debug!(shard = %self.shard, %error, "raft message dropped");
            }
        }
        if kind == MsgRequestPreVote && self.raft.raft.msgs.iter().skip(sent).any(vote_recovery::is_grant) {
            self.give_up_leader(env);
            self.take_term_of_pre_candidate(term);
            self.hurry_if_new(node(from), env);
        }
        if led {
            self.fit_window(from, sent);
        }
        if let Some(recovery) = self.recovery.as_ref().filter(|_| asks_for_vote && !forgets) {
            self.raft
                .raft
                .msgs
                .iter_mut()
                .filter(|m| vote_recovery::is_grant(m))
                .for_each(|m| recovery.mark(m));
        }
        if !led && self.is_leader() {
            self.recovering_followers.elected(self.tally.marked(term));
        }
        self.drawn_again(shape, env);
        if leads && self.raft.raft.term == term {
            self.hurry = 0;
        } else if kind != MsgRequestPreVote {
            self.hurry_if_overtaken(shape, kind, env);
        }
        match (kind, stamp) {
            (MsgHeartbeat, Some(_)) if self.raft.raft.term == term => {
                self.promised_until = self.promised_until.max(env.now.saturating_add(env.terms.promise_ns));
            }
            (MsgHeartbeatResponse, Some(stamp)) if self.raft.raft.term == term => {
                if lacks {
                    self.follower_lacks(from);
                }
                self.acked(from, stamp, env)
            }
            (MsgRequestVote, _) => {
                self.note_rival(from, term);
                self.hurry_if_split(env);
            }
            (MsgRequestVoteResponse, _) => self.hurry_if_split(env),
            _ => {}
        }
    }

    /// A follower says that it may lack what it had acknowledged. While something is under way to it, it will hear by that
    /// where its log and this one part; in an idle group it is sent an append by itself.
    fn follower_lacks(&mut self, from: u64) {
        let raft = &mut self.raft.raft;
        let level = raft.prs().get(from).is_some_and(|p| p.matched == raft.raft_log.last_index());
        if raft.state == StateRole::Leader && level {
            // raft-rs takes a rejection of what it knows to be there seriously only while it probes.
            self.raft.report_unreachable(from);
            self.raft.raft.send_append(from);
        }
    }

    /// A follower has answered a heartbeat that left at `stamp`.
    fn acked(&mut self, from: u64, stamp: u64, env: &Env) {
        let term = self.raft.raft.term;
        if self.role != Role::Leader(term) || !self.is_leader() {
            return;
        }
        let (members, me) = (self.raft.store().members(), env.config.node);
        self.recovering_followers
            .answered(from, stamp, |answered| membership::is_quorum(members, me, answered));
        self.read_indexes.acked(from, stamp, |answered| membership::is_quorum(members, me, answered));
        if self.transfer.is_some() || self.given_up_term == term {
            return;
        }
        if let Some(until) = self.lease.ack(from, stamp, env.me(), members, env.now, &env.terms) {
            if !bank::has("deposed-leader-votes") {
                self.promised_until = self.promised_until.max(until); // L1
            }
            env.shared.machine.lease(self.shard, term, until);
        }
    }

    /// A snapshot has arrived. Returns whether Raft wants it.
    pub(crate) fn snapshot(&mut self, meta: &SnapshotMeta, m: Message, env: &Env) -> bool {
        self.wake();
        // The same one again shares its file with the first, so it must not be discarded.
        let taken = self.installing.as_ref().map(|installing| installing.meta.index);
        if taken.or(self.raft.snap().map(|taken| taken.get_metadata().index)) == Some(meta.index) {
            return true;
        }
        let sent = SnapshotMeta::of_raft(m.get_snapshot());
        if m.to != env.me()
            || m.msg_type != MessageType::MsgSnapshot
            || sent != *meta
            || self.installing.is_some()
            || self.needs_snapshot
            || self.is_replaying()
            || (self.is_applying() && !bank::has("snapshot-overtakes-a-job")) // TH2
            || self.raft.snap().is_some()
            || !meta.members.contains(env.config.node)
        {
            return false;
        }
        if self.recovery.as_mut().is_some_and(|recovery| !recovery.heard(&m)) {
            return false;
        }
        let shape = self.shape();
        if let Err(error) = self.raft.step(m) {
            tracing::debug!(shard = %self.shard, %error, "snapshot dropped");
        }
        self.drawn_again(shape, env);
        self.raft.snap().is_some_and(|s| s.get_metadata().index == meta.index)
    }

    /// Sets how many messages may be on their way to a follower. Its last message has caused those from position `sent` on.
    fn fit_window(&mut self, follower: u64, sent: usize) {
        let raft = &mut self.raft.raft;
        let is_backlog = |m: &Message| {
            let bytes = m.entries.iter().map(|e| e.data.len() as u64);
            m.to == follower && m.index < m.commit && bytes.sum::<u64>() > MESSAGE_BYTES_MAX / 4
        };
        if raft.msgs.iter().skip(sent).any(is_backlog) {
            raft.adjust_max_inflight_msgs(follower, CATCH_UP_IN_FLIGHT_MAX);
        } else if raft.prs().get(follower).is_some_and(|progress| progress.next_idx > raft.raft_log.committed)
        {
            raft.adjust_max_inflight_msgs(follower, MESSAGES_IN_FLIGHT_MAX);
        }
    }

    /// Returns whether the group has something to do.
    pub(crate) fn propose(&mut self, payload: Bytes, mut waiting: Waiting, env: &Env) -> bool {
        if env.shared.machine.is_bulk(&payload) {
            waiting.bytes = waiting.bytes.max(crate::apply::SMALL_BYTES_MAX);
        }
        if !pace::is_large(waiting.bytes) || !self.is_leader() {
            return self.propose_now(payload, waiting);
        }
        if let Err(waiting) = self.pace.wait(payload, waiting, env.now) {
            let _ = waiting.reply.send(Err(ProposeError::Overloaded));
        }
        self.propose_paced(env);
        true
    }

    /// Proposes the large entries whose turn it is. Returns whether others have to wait for compaction (TH10).
    pub(crate) fn propose_paced(&mut self, env: &Env) -> bool {
        while let Some(waited) = self.pace.longest_wait(env.now) {
            if env.shared.machine.backpressure(self.shard).holds_back(waited) {
                return true;
            }
            let Some((payload, waiting)) = self.pace.next() else { break };
            self.propose_now(payload, waiting);
        }
        false
    }

    fn propose_now(&mut self, payload: Bytes, waiting: Waiting) -> bool {
        let refused = if !self.is_leader() || self.raft.raft.term != waiting.term {
            ProposeError::NotLeader(self.shard)
        } else {
            match self.raft.propose(Vec::new(), payload.into()) {
                Ok(()) => {
                    self.wake();
                    self.pace.began(waiting.bytes);
                    self.waiting.insert(self.raft.raft.raft_log.last_index(), waiting);
                    return true;
                }
                // Too much is uncommitted; or leadership is being handed over.
                Err(_) if self.raft.raft.lead_transferee.is_none() => ProposeError::Overloaded,
                Err(_) => ProposeError::NotLeader(self.shard),
            }
        };
        let _ = waiting.reply.send(Err(refused));
        false
    }

    /// Raft needs nothing at or below `upto`, at most what was applied. Returns what the log must keep.
    pub(crate) fn truncate(&mut self, upto: LogIndex) -> Option<LogIndex> {
        if self.installing.is_some() || self.is_blank() {
            return None;
        }
        let upto = upto.min(self.applied);
        self.raft.mut_store().truncate(upto)
    }

    pub(crate) fn leads(&self) -> bool {
        self.is_leader()
    }

    /// Tells the state machine who leads, if that is new. Before any message or entry of the new role.
    fn tell_role(&mut self, env: &Env) {
        if self.raft.store().members().is_empty() || self.installing.is_some() {
            return;
        }
        let raft = &self.raft.raft;
        let role = if raft.state == StateRole::Leader {
            Role::Leader(raft.term)
        } else {
            Role::Follower(raft.term, (raft.leader_id != INVALID_ID).then_some(node(raft.leader_id)))
        };
        if role == self.role {
            return;
        }
        tracing::debug!(node = %env.config.node, shard = %self.shard, ?role, last = self.raft.raft.raft_log.last_index(), "role");
        if matches!(self.role, Role::Leader(term) if term != self.given_up_term)
            && self.raft.store().members().voters.contains(&env.config.node)
        {
            ::metrics::counter!(metrics::LEADERSHIPS_LOST).increment(1);
        }
        self.role = role;
        self.wake();
        self.lease = Lease::default();
        self.read_indexes.abandon();
        self.refuse_waiting();
        env.shared.machine.role(self.shard, role);
        if !matches!(role, Role::Leader(_)) {
            self.recovering_followers.clear();
            self.given_snapshots.clear();
        }
        if let Role::Leader(term) = role {
            ::metrics::counter!(metrics::ELECTIONS_WON).increment(1);
            if self.recovery.take().is_some() {
                self.recovering_upto = self.raft.raft.raft_log.last_index();
                tracing::info!(shard = %self.shard, "all voters agree that this log lacks nothing that is left");
            }
            self.hurry = 0;
            self.fit_lease(term, env);
        }
        let (term, leader) = match role {
            Role::Leader(term) => (term, Some(env.me())),
            Role::Follower(term, leader) => (term, leader.map(|n| u64::from(n.0))),
        };
        if let Some(leader) = leader
            && let Some(transfer) = self.transfer.take_if(|t| t.term < term)
        {
            let took_over = leader == transfer.to;
            let answer = if took_over { Ok(()) } else { Err(format!("node {leader} leads now")) };
            let _ = transfer.reply.send(answer);
        }
    }

    /// Sends messages, now.
    fn send(&mut self, messages: Vec<Message>, env: &Env, out: &mut Output) {
        for mut m in messages {
            let to = node(m.to);
            match m.msg_type {
                MessageType::MsgHeartbeat => {
                    lease::stamp(&mut m, self.read_indexes.stamp(env.now));
                    self.mark_idle(&mut m);
                    self.recovering_followers.prove(&mut m, self.raft.raft.raft_log.last_index());
                }
                MessageType::MsgHeartbeatResponse => {
                    self.mark_idle(&mut m);
                    m.reject = self.is_blank();
                    if let Some(recovery) = &self.recovery {
                        recovery.sign(&mut m);
                    }
                }
                MessageType::MsgTimeoutNow => {
                    if self.transfer.as_ref().is_none_or(|t| t.term != m.term) {
                        continue; // given up meanwhile: the lease may be back
                    }
                    self.given_up_term = m.term;
                }
                MessageType::MsgSnapshot => {
                    let Some(begun) = self.raft.mut_store().take_begun(m.to) else { continue };
                    ::metrics::counter!(metrics::SNAPSHOTS_OUT).increment(1);
                    tracing::info!(shard = %self.shard, %to, index = begun.meta.index, "sending a snapshot");
                    out.slots.push((self.shard, to, begun.slot));
                    out.snapshots.push(OutgoingSnapshot {
                        to,
                        shard: self.shard,
                        meta: begun.meta,
                        message: m,
                        source: begun.source,
                    });
                    continue;
                }
                _ => {}
            }
            crate::outbox::push(out.messages.entry(to).or_default(), self.shard, m);
        }
    }

    pub(crate) fn unreachable(&mut self, node: NodeId) -> bool {
        let leads = self.is_leader();
        if leads {
            self.raft.report_unreachable(u64::from(node.0));
        }
        leads
    }

    pub(crate) fn report_snapshot(&mut self, to: NodeId, ok: bool) -> bool {
        let leads = self.is_leader();
        if leads {
            let status = if ok { raft::SnapshotStatus::Finish } else { raft::SnapshotStatus::Failure };
            self.raft.report_snapshot(u64::from(to.0), status);
            self.given_snapshots.retain(|node| *node != to);
            self.given_snapshots.extend(ok.then_some(to));
        }
        leads
    }

    /// Answers every proposal whose entry is in the log but not applied: nobody knows.
    pub(crate) fn abandon(&mut self, reason: &str) {
        self.read_indexes.abandon();
        self.refuse_waiting();
        for (_, waiting) in std::mem::take(&mut self.waiting) {
            let _ = waiting.reply.send(Err(ProposeError::Ambiguous(reason.to_string())));
        }
    }

    /// Large entries whose turn has not come are in no log, and will be in none.
    fn refuse_waiting(&mut self) {
        for waiting in self.pace.end() {
            let _ = waiting.reply.send(Err(ProposeError::NotLeader(self.shard)));
        }
    }

    /// Has a follower answered within about an election timeout? raft-rs clears its own flag once in each,
    /// and the next answer may be a long round trip away.
    fn is_active(&self, follower: u64, env: &Env) -> bool {
        let timeout_ns = env.config.election_ticks as u64 * env.terms.tick_ns;
        let is_recent = |sent_ns: u64| env.now < sent_ns + timeout_ns && !bank::has("followers-seem-absent");
        self.raft.raft.prs().get(follower).is_some_and(|progress| progress.recent_active)
            || self.lease.answered_for(follower).is_some_and(is_recent)
    }

    pub(crate) fn status(&self, env: &Env) -> GroupStatus {
        let raft = &self.raft.raft;
        let leading = raft.state == StateRole::Leader;
        let mut followers = Vec::new();
        if leading {
            let others = self.raft.store().members().all().into_iter().filter(|n| u64::from(n.0) != raft.id);
            for (node, p) in others.filter_map(|n| Some((n, raft.prs().get(u64::from(n.0))?))) {
                followers.push(Progress {
                    node,
                    matched: p.matched,
                    next: p.next_idx,
                    recently_active: self.is_active(u64::from(node.0), env),
                    pending_snapshot: (p.pending_snapshot != 0).then_some(p.pending_snapshot),
                });
            }
        }
        GroupStatus {
            term: raft.term,
            // A learner never campaigns, and would know a leader for ever who does not know it any more.
            leader: (raft.leader_id != INVALID_ID && (leading || !self.is_overdue()))
                .then_some(node(raft.leader_id)),
            leading,
            members: self.raft.store().members().clone(),
            first_index: self.raft.store().first(),
            last_index: raft.raft_log.last_index(),
            commit: raft.raft_log.committed,
            applied: self.applied,
            followers,
            lease_until_ns: if leading { self.lease.until_ns } else { 0 },
            installing: self.installing.is_some(),
            last_term: raft.raft_log.last_term(),
            changing: raft.has_pending_conf(),
            hibernates: self.hibernates(),
            recovering: self.applies_in_recovery() || self.abstention_batch.is_some(),
            stalled: self.recovery.as_ref().is_some_and(|recovery| {
                recovery.silent_ticks >= STALLED_AFTER_TIMEOUTS * raft.election_timeout()
            }),
            votes: self.recovery.is_none() && self.installing.is_none(),
        }
    }
}
