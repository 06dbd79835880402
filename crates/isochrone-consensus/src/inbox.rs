//! The way into the Raft loops: each has a bounded inbox that many threads fill, and a [`Handle`] picks the
//! inbox by the shard.
//!
//! Proposals are bounded by [`PROPOSALS_MAX`] and [`PROPOSAL_BYTES_MAX`]: past either, a proposal is refused at once
//! (C3), and the caller backs off. Messages from peers are bounded by [`MESSAGES_MAX`] and [`MESSAGE_BYTES_MAX`]: past
//! either, a batch of them is dropped, as the network might have done, and counted. Everything else is bounded by
//! construction: durable marks by the batches in flight, finished jobs by the groups,
//! control events by their few senders.

use std::sync::{Arc, Mutex, MutexGuard};

use isochrone_base::codec::DecodeError;
use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{Bytes, LogIndex, NodeId, ShardId, Term, bank};
use tokio::sync::oneshot;

use crate::status::{StatusReply, Statuses};
use crate::store::Event;
use crate::{Birth, LogEnd, RaftMessage, SnapshotMeta, Step, metrics, wire};

/// Proposals waiting for the loop.
pub const PROPOSALS_MAX: usize = 16_384;
/// Bytes of proposals waiting for the loop.
pub const PROPOSAL_BYTES_MAX: usize = 256 << 20;

/// Messages from peers waiting for the loop.
pub const MESSAGES_MAX: usize = 65_536;
/// Bytes of such messages.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;

/// Why a proposal was not applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead the shard in that term. The entry is in no log.
    #[error("not the leader of shard {0} in that term")]
    NotLeader(ShardId),
    /// Too much is waiting. The entry is in no log.
    #[error("too many proposals are waiting")]
    Overloaded,
    /// The entry was logged and leadership was lost, or the node is going down: it may yet be applied, or not.
    #[error("whether the entry was logged is not known: {0}")]
    Ambiguous(String),
    /// The node's log has failed. The entry was not accepted.
    #[error("the log has stopped: {0}")]
    Stopped(String),
}

pub(crate) struct Proposal {
    pub(crate) shard: ShardId,
    pub(crate) term: Term,
    pub(crate) payload: Bytes,
    pub(crate) reply: oneshot::Sender<Result<LogIndex, ProposeError>>,
}

#[derive(Default)]
struct State {
    events: Vec<Event>,
    proposals: usize,
    proposal_bytes: usize,
    messages: usize,
    message_bytes: usize,
    /// The most there have been at once: of proposals and their bytes, of messages and theirs.
    most: [usize; 4],
    closed: Option<String>,
    /// The loop is gone: nobody will take what is put in.
    ended: bool,
    /// TH3: the loop waits for a job to finish.
    awaits_jobs: bool,
    /// A job has finished, and the loop was not woken for it.
    has_unseen_jobs: bool,
}

impl State {
    fn note_most(&mut self) {
        let now = [self.proposals, self.proposal_bytes, self.messages, self.message_bytes];
        for (most, now) in self.most.iter_mut().zip(now) {
            *most = (*most).max(now);
        }
    }
}

/// The inbox itself. `wake` is called whenever the loop has something new to look at.
pub struct Inbox {
    state: Mutex<State>,
    proposals_max: usize,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Inbox {
    /// An empty inbox.
    pub fn new(wake: Box<dyn Fn() + Send + Sync>) -> Arc<Inbox> {
        Inbox::with_room(wake, PROPOSALS_MAX)
    }

    /// An inbox with another bound of proposals than [`PROPOSALS_MAX`]; at least 1.
    pub fn with_room(wake: Box<dyn Fn() + Send + Sync>, proposals_max: usize) -> Arc<Inbox> {
        Arc::new(Inbox { state: Mutex::new(State::default()), proposals_max: proposals_max.max(1), wake })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics while the inbox is locked")
    }

    /// Adds an event that is not a proposal. After the loop's end it is dropped, and with it the way back to whoever
    /// waits for an answer.
    pub fn push(&self, event: Event) {
        let mut s = self.lock();
        if s.ended {
            return;
        }
        s.events.push(event);
        drop(s);
        (self.wake)();
    }

    /// Adds a finished job, waking the loop only if need be (TH3). Returns why the inbox is closed, if it is.
    pub(crate) fn push_applied(&self, event: Event, wakes: bool) -> Option<String> {
        let mut s = self.lock();
        let closed = s.closed.clone();
        if s.ended {
            return closed;
        }
        s.events.push(event);
        let wakes = wakes || s.awaits_jobs;
        s.has_unseen_jobs |= !wakes;
        drop(s);
        if wakes {
            (self.wake)();
        }
        closed
    }

    /// Says whether finished jobs shall wake the loop, including those since the last [`Inbox::drain`].
    pub fn await_jobs(&self, awaits: bool) {
        let mut s = self.lock();
        s.awaits_jobs = awaits && !bank::has("finished-job-wakes-nobody");
        if s.awaits_jobs && s.has_unseen_jobs {
            drop(s);
            (self.wake)();
        }
    }

    /// Takes messages of a peer, or drops them if too many wait.
    fn push_messages(&self, messages: Vec<(ShardId, RaftMessage)>, bytes: usize) {
        let (count, mut s) = (messages.len(), self.lock());
        if s.ended || count == 0 {
            return;
        }
        if s.messages + count > MESSAGES_MAX || s.message_bytes + bytes > MESSAGE_BYTES_MAX {
            drop(s);
            ::metrics::counter!(metrics::MESSAGES_DROPPED).increment(count as u64);
            return;
        }
        s.messages += count;
        s.message_bytes += bytes;
        s.note_most();
        s.events.push(Event::Messages(messages));
        drop(s);
        (self.wake)();
    }

    /// Everything that came since the last call; empty when nothing did.
    pub fn drain(&self, into: &mut Vec<Event>) {
        let mut s = self.lock();
        into.append(&mut s.events);
        s.has_unseen_jobs = false;
        s.proposals = 0;
        s.proposal_bytes = 0;
        s.messages = 0;
        s.message_bytes = 0;
    }

    /// The most that has waited for the loop at once.
    pub fn memory_usage(&self) -> [MemoryUsage; 2] {
        let [proposals, proposal_bytes, messages, message_bytes] = self.lock().most;
        [
            MemoryUsage {
                what: "consensus.proposals",
                entries: proposals,
                entries_max: self.proposals_max,
                bytes: proposal_bytes,
                bytes_max: PROPOSAL_BYTES_MAX,
            },
            MemoryUsage {
                what: "consensus.messages",
                entries: messages,
                entries_max: MESSAGES_MAX,
                bytes: message_bytes,
                bytes_max: MESSAGE_BYTES_MAX,
            },
        ]
    }

    /// From now on every proposal is refused with this reason.
    pub fn close(&self, reason: &str) {
        let mut s = self.lock();
        if s.closed.is_none() {
            s.closed = Some(reason.to_string());
        }
    }

    /// The loop is gone: closes, and drops what nobody will take any more, so that nobody waits for an answer.
    pub fn end(&self, reason: &str) {
        self.close(reason);
        let events = {
            let mut s = self.lock();
            s.ended = true;
            std::mem::take(&mut s.events)
        };
        drop(events); // outside the lock: who waited may run at once
    }
}

/// What the layers above hold: proposing, and a few controls. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    inboxes: Arc<[Arc<Inbox>]>,
}

impl Handle {
    /// A handle that fills the inbox of a node's only loop.
    pub fn new(inbox: Arc<Inbox>) -> Handle {
        Handle::of_loops(vec![inbox])
    }

    /// A handle for several loops, which are numbered in this order.
    pub fn of_loops(inboxes: Vec<Arc<Inbox>>) -> Handle {
        assert!(!inboxes.is_empty(), "a node has a Raft loop");
        Handle { inboxes: inboxes.into() }
    }

    /// How many loops the node has.
    pub fn loops(&self) -> usize {
        self.inboxes.len()
    }

    /// The loop that runs a shard's group. Nothing stored depends on it, so a restart may change it.
    pub fn loop_of(&self, shard: ShardId) -> usize {
        (shard.0 % self.loops() as u64) as usize
    }

    pub(crate) fn inbox_of(&self, shard: ShardId) -> &Inbox {
        &self.inboxes[self.loop_of(shard)]
    }

    /// Divides items among the loops, keeping their order.
    fn by_loop<T>(&self, items: Vec<T>, shard: fn(&T) -> ShardId) -> impl Iterator<Item = (&Inbox, Vec<T>)> {
        let mut parts: Vec<Vec<T>> = self.inboxes.iter().map(|_| Vec::new()).collect();
        items.into_iter().for_each(|item| parts[self.loop_of(shard(&item))].push(item));
        self.inboxes.iter().map(|inbox| &**inbox).zip(parts).filter(|(_, part)| !part.is_empty())
    }

    fn tell_all(&self, event: impl Fn() -> Event) {
        self.inboxes.iter().for_each(|inbox| inbox.push(event()));
    }

    /// Takes a group that a split has created to its loop.
    pub fn bear(&self, birth: Birth) {
        self.inbox_of(birth.group.shard).push(Event::Birth(Box::new(birth)));
    }

    /// The node's log has failed: no loop acknowledges anything from now on (C6).
    pub fn log_failed(&self, reason: &str) {
        self.inboxes.iter().for_each(|inbox| inbox.close(reason));
        self.tell_all(|| Event::Durable(Err(reason.to_string())));
    }

    /// Puts an entry into a shard's log, if this node leads it in `term`. The receiver hears the entry's index once it
    /// was applied here (C2), or why not (C3, C6). A dropped sender means that the store is gone: ambiguous.
    pub fn propose(
        &self,
        shard: ShardId,
        term: Term,
        payload: Bytes,
    ) -> oneshot::Receiver<Result<LogIndex, ProposeError>> {
        let (reply, receiver) = oneshot::channel();
        let inbox = self.inbox_of(shard);
        let refused = {
            let mut s = inbox.lock();
            if let Some(reason) = &s.closed {
                Some(ProposeError::Stopped(reason.clone()))
            } else if !bank::has("inbox-has-no-bound")
                && (s.proposals >= inbox.proposals_max
                    || s.proposal_bytes + payload.len() > PROPOSAL_BYTES_MAX)
            {
                Some(ProposeError::Overloaded)
            } else {
                s.proposals += 1;
                s.proposal_bytes += payload.len();
                s.note_most();
                s.events.push(Event::propose(Proposal { shard, term, payload, reply }));
                return {
                    drop(s);
                    (inbox.wake)();
                    ::metrics::counter!(metrics::PROPOSALS).increment(1);
                    receiver
                };
            }
        };
        if let Some(error) = refused {
            if error == ProposeError::Overloaded {
                ::metrics::counter!(metrics::OVERLOADED).increment(1);
            }
            let _ = reply.send(Err(error));
        }
        receiver
    }

    /// Takes a batch of messages that a peer's [`crate::wire::encode_messages`] made. An error: it is not one, or not
    /// from that node.
    pub fn deliver(&self, from: NodeId, payload: Bytes) -> Result<(), DecodeError> {
        let bytes = payload.len();
        let messages = wire::decode_messages(payload)?;
        if messages.iter().any(|(_, m)| wire::sender(m) != from) {
            return Err(DecodeError::Invalid("sender of a message"));
        }
        if let [inbox] = &*self.inboxes {
            inbox.push_messages(messages, bytes);
            return Ok(());
        }
        // Entries are slices of the payload, so each part keeps all of it in memory.
        self.by_loop(messages, |(shard, _)| *shard)
            .for_each(|(inbox, part)| inbox.push_messages(part, bytes));
        Ok(())
    }

    /// All chunks of a snapshot are here, safe from a crash. The state machine is told to install or to discard it.
    pub fn snapshot_received(&self, shard: ShardId, meta: SnapshotMeta, message: RaftMessage) {
        self.inbox_of(shard).push(Event::SnapshotReceived(shard, meta, Box::new(message)));
    }

    /// An [`crate::OutgoingSnapshot`] has arrived whole, or not. Every one is reported, once.
    pub fn snapshot_sent(&self, shard: ShardId, to: NodeId, ok: bool) {
        self.inbox_of(shard).push(Event::SnapshotSent(shard, to, ok));
    }

    /// Hands leadership of a shard over. `Ok`: that node leads. An error: it does not; this node may lead on, in the
    /// same term or (if the other was told already and might still try) in a new one.
    pub fn transfer(&self, shard: ShardId, to: NodeId) -> oneshot::Receiver<Result<(), String>> {
        self.ask(shard, |reply| Event::Transfer(shard, to, reply))
    }

    /// Goes on, by one step, from the members of a group to these; to be called again until it says [`Step::Done`]. This node
    /// leads the group. An error: it does not, or that change is not possible.
    pub fn change_members(
        &self,
        shard: ShardId,
        target: impl Into<isochrone_base::Members>,
    ) -> oneshot::Receiver<Result<Step, String>> {
        self.ask(shard, |reply| Event::ChangeMembers(shard, target.into(), reply))
    }

    /// This node is no part of the shard's group any more: its leaseholder said so, asked in this life, and had applied `upto`.
    /// The replica goes. `Ok`: its state is gone, durably. An error: not now.
    pub fn remove(&self, shard: ShardId, upto: LogEnd) -> oneshot::Receiver<Result<(), String>> {
        self.ask(shard, |reply| Event::Remove(shard, upto, reply))
    }

    /// Messages to this node were lost: its followers are probed before more is sent.
    pub fn unreachable(&self, node: NodeId) {
        self.tell_all(|| Event::Unreachable(node));
    }

    /// The stream from this node broke: groups that it leads elect another leader as soon as what they promised to it
    /// is over, unless it is heard of again.
    pub fn peer_lost(&self, node: NodeId) {
        self.tell_all(|| Event::PeerLost(node));
    }

    /// Not even a detour leads to this node. Its return does not interrupt the elections that follow.
    pub fn peer_cut_off(&self, node: NodeId) {
        self.tell_all(|| Event::PeerCutOff(node));
    }

    /// The state machine's effects up to these indexes are on durable storage: the logs may forget them.
    pub fn truncate(&self, upto: Vec<(ShardId, LogIndex)>) {
        self.by_loop(upto, |(shard, _)| *shard).for_each(|(inbox, part)| inbox.push(Event::Truncate(part)));
    }

    fn ask<T>(
        &self,
        shard: ShardId,
        event: impl FnOnce(oneshot::Sender<T>) -> Event,
    ) -> oneshot::Receiver<T> {
        let (reply, receiver) = oneshot::channel();
        self.inbox_of(shard).push(event(reply));
        receiver
    }

    /// The shard was merged into another one: its replica goes, as by [`Handle::remove`].
    pub fn dissolve(&self, shard: ShardId) -> oneshot::Receiver<Result<(), String>> {
        self.ask(shard, |reply| Event::Dissolve(shard, reply))
    }

    /// Makes this replica the whole group without asking a majority; its whole log counts as committed. What only the others
    /// hold is lost. They must never form a majority again. No answer: the shard is not here.
    pub fn force(&self, shard: ShardId) -> oneshot::Receiver<Result<(), String>> {
        self.ask(shard, |reply| Event::Force(shard, reply))
    }

    /// This node is about to join the group, and no split will create it here: a blank replica is made at once.
    pub fn expect(&self, shard: ShardId) {
        self.inbox_of(shard).push(Event::Expect(shard));
    }

    /// The commit index, once a quorum has confirmed that this node still leads (C17). No answer: it does not
    /// lead, or cannot tell now.
    pub fn read_index(&self, shard: ShardId) -> oneshot::Receiver<LogIndex> {
        self.ask(shard, |reply| Event::ReadIndex(shard, reply))
    }

    /// The group's lease is needed: it ends its hibernation.
    pub fn wake(&self, shard: ShardId) {
        self.inbox_of(shard).push(Event::Wake(shard));
    }

    /// These nodes are silent or have started again: hibernating replicas that count on them wake up.
    pub fn wake_with(&self, nodes: Vec<NodeId>) {
        self.tell_all(|| Event::WakeWith(nodes.clone()));
    }

    /// Asks for the status of those of these groups that are here.
    pub fn status_of(&self, shards: Vec<ShardId>) -> oneshot::Receiver<Statuses> {
        let (reply, receiver) = StatusReply::new();
        for (inbox, part) in self.by_loop(shards, |shard| *shard) {
            inbox.push(Event::StatusOf(Some(part), reply.another()));
        }
        reply.send([]);
        receiver
    }

    /// Asks for the status of the groups that have ticks.
    pub fn status_of_awake(&self) -> oneshot::Receiver<Statuses> {
        self.ask_all(|reply| Event::StatusOf(None, reply))
    }

    /// Asks for the status of all groups. Each loop answers at a moment of its own.
    pub fn status(&self) -> oneshot::Receiver<Statuses> {
        self.ask_all(Event::Status)
    }

    fn ask_all(&self, event: fn(StatusReply) -> Event) -> oneshot::Receiver<Statuses> {
        let (reply, receiver) = StatusReply::new();
        self.tell_all(|| event(reply.another()));
        reply.send([]);
        receiver
    }

    /// The most that has waited for one loop at once.
    pub fn memory_usage(&self) -> [MemoryUsage; 2] {
        let mut most = self.inboxes[0].memory_usage();
        for inbox in &self.inboxes[1..] {
            for (most, usage) in most.iter_mut().zip(inbox.memory_usage()) {
                (most.entries, most.bytes) = (most.entries.max(usage.entries), most.bytes.max(usage.bytes));
            }
        }
        most
    }

    /// Ends the loops after what is in their inboxes.
    pub fn stop(&self) {
        self.stop_for("the node is shutting down");
    }

    pub(crate) fn stop_for(&self, reason: &str) {
        self.inboxes.iter().for_each(|inbox| inbox.close(reason));
        self.tell_all(|| Event::Stop);
    }
}
