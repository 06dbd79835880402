//! The core of a Raft loop: its share of a node's groups, stepped together.
//!
//! One step takes every event that is waiting, lets each group that has work produce its entries, and hands them out
//! as one log batch. Groups that have no work are not touched: their number costs memory, not time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{INIT_INDEX, LogIndex, NodeId, ShardId, bank};
use isochrone_env::Random;
use raft::eraftpb::Message;
use tokio::sync::oneshot;

use crate::apply::{Applied, JOBS_BYTES_MAX, Job};
use crate::births::{Birth, PendingCount};
use crate::early_messages::EarlyMessages;
use crate::group::{Extent, GroupStorage, Shared, Slot};
use crate::in_flight::InFlight;
use crate::inbox::{Inbox, Proposal, ProposeError};
use crate::lease::Terms;
use crate::log::{CONF_CHANGE, GroupLog, LogBatch};
use crate::membership::Step;
use crate::replica::{Env, LogEnd, Past, Replica, Waiting};
use crate::round_robin::RoundRobin;
use crate::status::StatusReply;
use crate::{ApplyError, NewGroup, OutgoingSnapshot, SnapshotMeta, StateMachine};

/// For so many election timeouts a leader or candidate speaks to a group that is not here before a blank replica is
/// made for it.
const BLANK_AFTER_TIMEOUTS: u64 = 2;
/// The same where the node log knows the shard: its group is most likely coming by itself (a split that is being applied
/// again), and a snapshot would replace a log that others may count on.
const BLANK_OVER_LOG_AFTER_TIMEOUTS: u64 = 10;
/// A missing group is forgotten when nobody has spoken to it for so many election timeouts.
const FORGOTTEN_AFTER_TIMEOUTS: u64 = 3;

/// The default of [`StoreConfig::backlog_bytes_max`].
pub const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// How a store runs.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// This node.
    pub node: NodeId,
    /// Length of a tick, in milliseconds. Default 100.
    pub tick_ms: u64,
    /// Ticks without a leader before an election; each group draws from this to twice this. Default 10.
    pub election_ticks: usize,
    /// Ticks between heartbeats. Default 2.
    pub heartbeat_ticks: usize,
    /// Ticks for which a follower that answered a heartbeat votes for nobody; the lease lasts 20 % less (L1). Shorter:
    /// a dead leader is replaced sooner; leases end sooner when answers are slow. Default 9, and at most one less
    /// than `election_ticks`.
    pub promise_ticks: usize,
    /// Log batches written but not yet durable; at the bound a group's further entries wait in memory,
    /// unless the disk is late. Default 8.
    pub batches_in_flight_max: usize,
    /// Bytes of a group's entries that wait to be applied; at the bound a follower takes no more (TH4).
    /// Default 64 MiB.
    pub backlog_bytes_max: usize,
    /// The log was truncated at recovery: it may lack what was acknowledged (C9). Default no.
    pub recovering: bool,
    /// The node has once lost more than the end of its log: a blank replica may have acknowledged anything (C9). Default no.
    pub amnesic: bool,
    /// Idle ticks after which a group hibernates. Who sets it must call [`crate::Handle::wake_with`]. Default: never.
    pub hibernate_ticks: Option<usize>,
}

impl StoreConfig {
    /// The defaults for a node.
    pub fn new(node: NodeId) -> StoreConfig {
        StoreConfig {
            node,
            tick_ms: 100,
            election_ticks: 10,
            heartbeat_ticks: 2,
            promise_ticks: 9,
            batches_in_flight_max: 8,
            backlog_bytes_max: BACKLOG_BYTES_MAX,
            recovering: false,
            amnesic: false,
            hibernate_ticks: None,
        }
    }

    /// Says what is wrong with the settings.
    pub fn validate(&self) -> Result<(), String> {
        if self.node.0 == 0 {
            return Err("node id 0 is not a node".into());
        }
        if self.heartbeat_ticks == 0 || self.heartbeat_ticks >= self.promise_ticks {
            return Err(format!(
                "heartbeat_ticks {} must be above 0 and below promise_ticks {}",
                self.heartbeat_ticks, self.promise_ticks
            ));
        }
        if self.promise_ticks >= self.election_ticks {
            // A follower's first tick may come at once: n ticks last at least n - 1 tick lengths.
            return Err(format!(
                "promise_ticks {} must be below election_ticks {}",
                self.promise_ticks, self.election_ticks
            ));
        }
        if self.tick_ms == 0 || self.batches_in_flight_max == 0 {
            return Err("tick_ms and batches_in_flight_max must be above 0".into());
        }
        Ok(())
    }

    fn terms(&self) -> Terms {
        let tick_ns = self.tick_ms.saturating_mul(1_000_000);
        Terms {
            tick_ns,
            promise_ns: tick_ns.saturating_mul(self.promise_ticks as u64),
            restart_ns: tick_ns.saturating_mul(self.election_ticks as u64),
        }
    }
}

/// What can wake the loop.
pub enum Event {
    /// An entry for a shard's log.
    #[doc(hidden)]
    Propose(ProposalEvent),
    /// Every batch up to this number is durable, or the log has failed.
    Durable(Result<u64, String>),
    /// Messages from peers' groups.
    Messages(Vec<(ShardId, Message)>),
    /// See [`crate::Finished::report`].
    Applied(Box<Applied>),
    /// See [`crate::Handle::bear`].
    Birth(Box<Birth>),
    /// A tick has passed.
    Tick,
    /// See [`crate::Handle::snapshot_received`].
    SnapshotReceived(ShardId, SnapshotMeta, Box<Message>),
    /// See [`crate::Handle::snapshot_sent`].
    SnapshotSent(ShardId, NodeId, bool),
    /// What [`crate::StateMachine::install`] said.
    Installed(ShardId, Result<NewGroup, String>),
    /// See [`crate::Handle::transfer`].
    Transfer(ShardId, NodeId, oneshot::Sender<Result<(), String>>),
    /// See [`crate::Handle::change_members`].
    ChangeMembers(ShardId, isochrone_base::Members, oneshot::Sender<Result<Step, String>>),
    /// See [`crate::Handle::remove`].
    Remove(ShardId, LogEnd, oneshot::Sender<Result<(), String>>),
    /// What [`crate::StateMachine::remove`] said.
    #[doc(hidden)]
    Removed(RemovedEvent),
    /// See [`crate::Handle::unreachable`].
    Unreachable(NodeId),
    /// See [`crate::Handle::peer_lost`].
    PeerLost(NodeId),
    /// See [`crate::Handle::peer_cut_off`].
    PeerCutOff(NodeId),
    /// See [`crate::Handle::truncate`].
    Truncate(Vec<(ShardId, LogIndex)>),
    /// See [`crate::Handle::status`].
    Status(StatusReply),
    /// See [`crate::Handle::status_of`]; `None`: [`crate::Handle::status_of_awake`].
    StatusOf(Option<Vec<ShardId>>, StatusReply),
    /// See [`crate::Handle::read_index`].
    ReadIndex(ShardId, oneshot::Sender<LogIndex>),
    /// See [`crate::Handle::wake`].
    Wake(ShardId),
    /// See [`crate::Handle::wake_with`].
    WakeWith(Vec<NodeId>),
    /// See [`crate::Handle::expect`].
    Expect(ShardId),
    /// See [`crate::Handle::dissolve`].
    Dissolve(ShardId, oneshot::Sender<Result<(), String>>),
    /// See [`crate::Handle::force`].
    Force(ShardId, oneshot::Sender<Result<(), String>>),
    /// End the loop.
    Stop,
}

/// A replica whose state is gone, or not.
pub struct RemovedEvent {
    gone: Gone,
    result: Result<(), String>,
}

/// A proposal with its way back.
pub struct ProposalEvent(pub(crate) Proposal);

impl Event {
    pub(crate) fn propose(proposal: Proposal) -> Event {
        Event::Propose(ProposalEvent(proposal))
    }
}

/// A received snapshot whose log is reset and durable: to be installed.
pub struct Install {
    pub(crate) shard: ShardId,
    pub(crate) meta: SnapshotMeta,
    pub(crate) machine: Arc<dyn StateMachine>,
}

impl Install {
    /// Starts [`StateMachine::install`]; its outcome becomes an event of this inbox.
    pub fn start(self, inbox: &Arc<Inbox>) {
        let (shard, inbox) = (self.shard, inbox.clone());
        let done = Box::new(move |result| inbox.push(Event::Installed(shard, result)));
        self.machine.install(shard, self.meta, done);
    }
}

/// A replica that left its group: its state is to be removed.
pub struct Removal {
    gone: Gone,
    machine: Arc<dyn StateMachine>,
}

struct Gone {
    shard: ShardId,
    /// What the leaseholder of its group had applied.
    upto: LogEnd,
    /// Its log may have lacked what it had acknowledged.
    recovering: bool,
    reply: oneshot::Sender<Result<(), String>>,
}

impl Removal {
    /// Starts [`StateMachine::remove`]; its outcome becomes an event of this inbox.
    pub fn start(self, inbox: &Arc<Inbox>) {
        let Removal { gone, machine } = self;
        let (shard, inbox) = (gone.shard, inbox.clone());
        let done = move |result| inbox.push(Event::Removed(RemovedEvent { gone, result }));
        machine.remove(shard, Box::new(done));
    }
}

/// What a step wants done. Messages and snapshots may leave before the batch is written.
#[derive(Default)]
pub struct Output {
    /// To be written and synced, in order; then [`Event::Durable`] with its number.
    pub log: Option<(u64, LogBatch)>,
    /// To be sent, to peers' groups.
    pub messages: BTreeMap<NodeId, Vec<(ShardId, Message)>>,
    /// To be run, in any order and on any thread.
    pub jobs: Vec<Job>,
    /// To be passed to [`crate::Handle::bear`].
    pub births: Vec<Birth>,
    /// To be sent, each by itself.
    pub snapshots: Vec<OutgoingSnapshot>,
    /// To be started.
    pub installs: Vec<Install>,
    /// To be started.
    pub removals: Vec<Removal>,
    /// The loop is to end.
    pub stop: bool,
    /// Places of the snapshots above, until [`Event::SnapshotSent`].
    pub(crate) slots: Vec<(ShardId, NodeId, Slot)>,
}

/// The groups of one Raft loop.
pub struct Store {
    env: Env,
    /// Boxed: the nodes of the map are half empty, and a replica is large.
    groups: BTreeMap<ShardId, Box<Replica>>,
    early_messages: EarlyMessages,
    in_flight: InFlight,
    /// Groups that may have something to do.
    active: BTreeSet<ShardId>,
    /// Bytes of the jobs that are under way.
    jobs_bytes: usize,
    /// Groups whose committed entries wait for room among the jobs.
    needing_room: RoundRobin,
    /// Groups whose proposals or committed entries wait for compaction (TH10). They try again at each tick.
    deferred: BTreeSet<ShardId>,
    /// Groups that go on when their job has finished (TH3).
    awaiting_jobs: BTreeSet<ShardId>,
    /// Those of them that are to go on at once.
    impatient: BTreeSet<ShardId>,
    /// By the batch that holds their parents' commit index (TH5).
    unborn: BTreeMap<u64, Vec<Birth>>,
    /// Which groups have readies that wait for a batch: the others are not touched when it is durable.
    persisting: BTreeMap<u64, BTreeSet<ShardId>>,
    /// What groups that were just born want in the log.
    first_records: LogBatch,
    /// Groups that need ticks.
    awake: BTreeSet<ShardId>,
    /// Groups that have other members. A peer may wake such a group at any moment.
    with_peers: BTreeSet<ShardId>,
    /// Replicas whose state is being removed: no blank one takes their place before that is done, and a
    /// birth waits here.
    removing: BTreeMap<ShardId, Option<Birth>>,
    ticks: u64,
    /// Snapshots on their way out.
    sending: BTreeMap<(ShardId, NodeId), Slot>,
    failed: Option<String>,
}

impl Store {
    /// A store without groups.
    pub fn new(
        config: StoreConfig,
        log: Arc<dyn GroupLog>,
        machine: Arc<dyn StateMachine>,
        random: Arc<dyn Random>,
    ) -> Result<Store, String> {
        config.validate()?;
        let shared = Shared { log, machine, snapshots_out: Arc::default(), pending: PendingCount::default() };
        Ok(Store::over(config, shared, random))
    }

    /// A store without groups for another loop of the same node. [`crate::Handle::loop_of`] says which groups
    /// belong to which.
    pub fn sibling(&self) -> Store {
        Store::over(self.config().clone(), self.env.shared.clone(), self.env.random.clone())
    }

    fn over(config: StoreConfig, shared: Shared, random: Arc<dyn Random>) -> Store {
        Store {
            env: Env {
                terms: config.terms(),
                config,
                random,
                shared,
                logger: slog::Logger::root(slog::Discard, slog::o!()),
                now: 0,
                started: 0,
            },
            groups: BTreeMap::new(),
            early_messages: EarlyMessages::default(),
            in_flight: InFlight::default(),
            active: BTreeSet::new(),
            jobs_bytes: 0,
            needing_room: RoundRobin::new(),
            deferred: BTreeSet::new(),
            awaiting_jobs: BTreeSet::new(),
            impatient: BTreeSet::new(),
            unborn: BTreeMap::new(),
            persisting: BTreeMap::new(),
            first_records: LogBatch::default(),
            awake: BTreeSet::new(),
            with_peers: BTreeSet::new(),
            removing: BTreeMap::new(),
            ticks: 0,
            sending: BTreeMap::new(),
            failed: None,
        }
    }

    /// Opens a group over what the log holds for it. A group of one campaigns at once: there is nobody to wait for.
    /// A blank replica is replaced. A replica of several voters whose log does not fit what was applied becomes blank
    /// (C9): its peers refill it.
    pub fn create_group(&mut self, new: NewGroup) -> Result<(), String> {
        let recovering = self.env.config.recovering;
        self.create(new, recovering)
    }

    fn create(&mut self, new: NewGroup, recovering: bool) -> Result<(), String> {
        let shard = new.shard;
        if self.groups.get(&shard).is_some_and(|g| !g.is_blank()) {
            return Ok(()); // a split that is applied again after a restart, or one whose right half came by snapshot
        }
        if new.members.is_empty() {
            return Err(format!("shard {shard}: a group without voters"));
        }
        let shared = self.env.shared.clone();
        let extent = Extent::of(&*shared.log, shard);
        let whole = Past { recovering, ..Past::default() };
        let (storage, applied, past) = if extent.is_unborn(&new) {
            let storage = GroupStorage::born(shard, &new.members, shared);
            self.first_records.resets.push((shard, INIT_INDEX + 1, storage.base().1));
            self.first_records.hard_states.push((shard, storage.hard_state()));
            (storage, new.applied, whole)
        } else if new.applied <= extent.last
            && extent.first <= new.applied + 1
            && extent.is_of(&new, &*shared.log)
        {
            (GroupStorage::open(shard, &new.members, new.applied, shared), new.applied, whole)
        } else {
            let lost = new.is_ahead_of(&*shared.log);
            let misfit = if extent.last < new.applied {
                format!("the log ends at {}: the log lost acknowledged entries", extent.last)
            } else if lost {
                "another entry stands there in the log: the log lost the one that replaced it".to_string()
            } else {
                format!("the log starts at entry {}", extent.first)
            };
            let applied = new.applied;
            if new.members.is_only(self.env.config.node) {
                return Err(format!(
                    "shard {shard}: the state machine has applied entry {applied}, {misfit}"
                ));
            }
            tracing::warn!(%shard, applied, misfit, "the replica has to be refilled");
            let (term, last) = extent.end(&*shared.log, shard);
            // What was applied was acknowledged, in that term or a later one.
            let past = Past { recovering: recovering || lost, acknowledged: (term, last.max(new.applied)) };
            (GroupStorage::blank(shard, shared), 0, past)
        };
        let mut replica = Replica::new(shard, storage, applied, past, &self.env)?;
        if replica.is_alone() || new.campaign {
            replica.campaign(&self.env)?;
        }
        self.insert(shard, replica);
        Ok(())
    }

    fn insert(&mut self, shard: ShardId, mut replica: Replica) {
        self.awake.extend(replica.needs_ticks().then_some(shard));
        if let Some(old) = self.groups.get(&shard) {
            // Votes of the old one that are not durable yet have not left, and will not: the log's hard state counts.
            replica.take_over(old);
        }
        for message in self.early_messages.take(shard) {
            replica.message(message, &self.env);
        }
        self.groups.insert(shard, Box::new(replica));
        self.active.insert(shard);
    }

    /// A blank replica where there is none: if the node has lost something, there may have been one (C9).
    fn create_missing(&mut self, shard: ShardId) {
        self.create_blank(shard, self.config().recovering || self.config().amnesic);
    }

    fn create_blank(&mut self, shard: ShardId, recovering: bool) {
        if self.removing.contains_key(&shard) && !self.groups.contains_key(&shard) {
            return;
        }
        let shared = self.env.shared.clone();
        let acknowledged = Extent::of(&*shared.log, shard).end(&*shared.log, shard);
        let past = Past { recovering, acknowledged };
        match Replica::new(shard, GroupStorage::blank(shard, shared), 0, past, &self.env) {
            Ok(replica) => {
                tracing::info!(%shard, "a blank replica waits for a snapshot");
                self.insert(shard, replica);
            }
            Err(reason) => tracing::error!(%shard, reason, "no blank replica"),
        }
    }

    /// Is any group in vote recovery? See [`crate::GroupStatus::recovering`].
    pub fn is_recovering(&self) -> bool {
        self.groups.values().any(|group| group.is_recovering())
    }

    #[cfg(test)]
    pub(crate) fn groups(&self) -> usize {
        self.groups.len()
    }

    /// The length of a tick.
    pub fn tick(&self) -> Duration {
        Duration::from_nanos(self.env.terms.tick_ns)
    }

    /// Does something need ticks? Groups of one and hibernating groups do not.
    pub fn needs_ticks(&self) -> bool {
        !self.awake.is_empty() || !self.deferred.is_empty() || !self.early_messages.is_empty()
    }

    /// Has something to do even without an event. While too many batches wait for the disk it has not: the next
    /// durable mark is the event that lets it go on.
    pub fn has_work(&self) -> bool {
        let can_apply = !self.needing_room.is_empty() && self.jobs_bytes < JOBS_BYTES_MAX;
        ((!self.active.is_empty() || can_apply) && !self.is_held_back()) || !self.first_records.is_empty()
    }

    /// TH3: does anything wait for a job to finish? To be passed to [`Inbox::await_jobs`] after each step.
    pub fn awaits_jobs(&self) -> bool {
        !self.awaiting_jobs.is_empty() || !self.needing_room.is_empty()
    }

    /// Is any of that more than a few entries of a follower?
    pub(crate) fn is_impatient(&self) -> bool {
        !self.impatient.is_empty() || !self.needing_room.is_empty()
    }

    /// Is this batch all that the store has to do, with no group that needs ticks or has to answer peers?
    pub(crate) fn waits_only_for(&self, batch: u64) -> bool {
        self.in_flight.is_oldest(batch)
            && self.with_peers.is_empty()
            && !self.needs_ticks()
            && !self.has_work()
    }

    fn is_held_back(&self) -> bool {
        self.in_flight.is_full(self.config().batches_in_flight_max, self.env.now)
    }

    fn config(&self) -> &StoreConfig {
        &self.env.config
    }

    /// Takes what happened and says what to do. `now` is the monotonic clock, read after the events were taken from
    /// the inbox (C7: an answer counts from then). Returns an error when a state machine could not apply an entry: the
    /// caller must stop the node.
    pub fn step(&mut self, now: u64, events: &mut Vec<Event>, out: &mut Output) -> Result<(), ApplyError> {
        self.env.now = self.env.now.max(now);
        if self.env.started == 0 {
            self.env.started = self.env.now.max(1);
        }
        let mut batch = LogBatch::default();
        // A slow sync ends thousands of batches at once, and the last of them stands for all.
        events.dedup_by(|later, earlier| match (later, earlier) {
            (Event::Durable(Ok(later)), Event::Durable(Ok(earlier))) => {
                *earlier = (*later).max(*earlier);
                true
            }
            _ => false,
        });
        for event in events.drain(..) {
            self.take(event, &mut batch, out)?;
        }
        self.ready(&mut batch, out)?;
        for (shard, to, slot) in out.slots.drain(..) {
            self.sending.insert((shard, to), slot);
        }
        if !batch.is_empty() && self.failed.is_none() {
            out.log = Some((self.in_flight.add(&batch, self.env.now), batch));
        }
        if out.stop {
            self.abandon("the node is shutting down");
        }
        Ok(())
    }

    fn take(&mut self, event: Event, batch: &mut LogBatch, out: &mut Output) -> Result<(), ApplyError> {
        match event {
            Event::Applied(done) => self.finish_job(*done, batch, out)?,
            Event::Birth(birth) => self.take_birth(*birth)?,
            Event::Propose(ProposalEvent(proposal)) => self.propose(proposal),
            // C6: behind a batch that failed nothing counts, whatever a log says of a later one.
            Event::Durable(Ok(upto)) if self.failed.is_none() => self.durable(upto, out),
            Event::Durable(Ok(_)) => {}
            Event::Durable(Err(reason)) => self.fail(&reason),
            Event::Messages(messages) => {
                for (shard, message) in messages {
                    self.message(shard, message);
                }
            }
            Event::Tick => {
                self.ticks += 1;
                self.active.append(&mut self.deferred);
                self.awake.retain(|shard| {
                    let group = self.groups.get_mut(shard).expect("groups that are awake exist");
                    if group.tick(&self.env) {
                        self.active.insert(*shard);
                    }
                    group.needs_ticks()
                });
                self.early_messages
                    .forget(self.ticks, FORGOTTEN_AFTER_TIMEOUTS * self.env.config.election_ticks as u64);
            }
            Event::SnapshotReceived(shard, meta, message) => {
                let env = &self.env;
                let wanted = self.groups.get_mut(&shard).is_some_and(|g| g.snapshot(&meta, *message, env));
                self.active.extend(self.groups.contains_key(&shard).then_some(shard));
                if !wanted {
                    self.env.shared.machine.discard(shard, meta);
                }
            }
            Event::SnapshotSent(shard, to, ok) => {
                self.sending.remove(&(shard, to));
                self.touch(shard, |g, _| g.report_snapshot(to, ok));
            }
            Event::Installed(shard, result) => self.installed(shard, result, out),
            Event::Transfer(shard, to, reply) => match self.groups.get_mut(&shard) {
                Some(group) => {
                    group.transfer(to, reply, &self.env);
                    self.active.insert(shard);
                }
                None => drop(reply.send(Err(format!("shard {shard} is not on this node")))),
            },
            Event::ChangeMembers(shard, wanted, reply) => {
                let answer = match self.groups.get_mut(&shard) {
                    Some(group) => {
                        self.active.insert(shard);
                        group.change_members(&wanted, &self.env)
                    }
                    None => Err(format!("shard {shard} is not on this node")),
                };
                let _ = reply.send(answer);
            }
            Event::Remove(shard, upto, reply) => self.remove(shard, Some(upto), reply, out),
            Event::Dissolve(shard, reply) => self.remove(shard, None, reply, out),
            Event::Force(shard, reply) => self.touch(shard, |g, env| {
                let _ = reply.send(g.force(env));
                true
            }),
            Event::Wake(shard) => self.touch(shard, |g, _| {
                g.wake();
                true
            }),
            Event::ReadIndex(_, _) if self.failed.is_some() => {}
            Event::ReadIndex(shard, reply) => self.touch(shard, |g, env| g.read_index(reply, env)),
            Event::WakeWith(nodes) => self.wake_with(&nodes),
            Event::Expect(shard) if self.groups.contains_key(&shard) => {}
            Event::Expect(shard) => self.create_missing(shard),
            Event::StatusOf(shards, reply) => {
                let shards = shards.unwrap_or_else(|| self.awake.iter().copied().collect());
                reply.send(
                    shards.into_iter().filter_map(|s| Some((s, self.groups.get(&s)?.status(&self.env)))),
                );
            }
            Event::Removed(RemovedEvent { gone, result }) => {
                if let Some(birth) = self.removing.remove(&gone.shard).flatten() {
                    self.take_birth(birth)?;
                }
                if result.is_ok() {
                    self.forget_entries(&gone, batch);
                }
                let _ = gone.reply.send(result);
            }
            Event::Unreachable(node) => {
                let touched = self.groups.iter_mut().filter(|(_, g)| !g.is_alone());
                let touched = touched.filter_map(|(s, g)| g.unreachable(node).then_some(*s));
                self.active.extend(touched);
            }
            Event::PeerLost(node) => {
                self.wake_with(&[node]);
                self.groups.values_mut().for_each(|g| g.peer_lost(node, &self.env));
            }
            Event::PeerCutOff(node) => self.groups.values_mut().for_each(|g| g.peer_cut_off(node, &self.env)),
            Event::Truncate(list) => {
                for (shard, upto) in list {
                    let keep = self.groups.get_mut(&shard).and_then(|g| g.truncate(upto));
                    batch.truncate.extend(keep.map(|keep| (shard, keep)));
                }
            }
            Event::Status(reply) => reply.send(self.groups.iter().map(|(s, g)| (*s, g.status(&self.env)))),
            Event::Stop => out.stop = true,
        }
        Ok(())
    }

    fn finish_job(
        &mut self,
        done: Applied,
        batch: &mut LogBatch,
        out: &mut Output,
    ) -> Result<(), ApplyError> {
        if self.failed.is_some() {
            return Ok(());
        }
        let (shard, number) = (done.shard, self.in_flight.next_number());
        let group = self.groups.get_mut(&shard).expect("TH2: a replica outlives its job");
        self.jobs_bytes -= group.applying_bytes();
        let births = group.finish_job(done, &self.env, batch)?;
        if bank::has("birth-before-the-commit-index") {
            out.births.extend(births);
        } else if !births.is_empty() {
            self.unborn.entry(number).or_default().extend(births);
        }
        if group.end_recovery(&self.env, number, batch) {
            self.persisting.entry(number).or_default().insert(shard);
        }
        self.awaiting_jobs.remove(&shard);
        self.impatient.remove(&shard);
        self.active.insert(shard);
        Ok(())
    }

    fn take_birth(&mut self, birth: Birth) -> Result<(), ApplyError> {
        let shard = birth.group.shard;
        if let Some(waiting) = self.removing.get_mut(&shard) {
            *waiting = Some(birth);
        } else if self.env.shared.machine.holds(shard) {
            let created = self.create(birth.group, birth.recovering);
            created.map_err(|reason| ApplyError { shard, index: 0, reason })?;
        }
        Ok(())
    }

    fn wake_with(&mut self, nodes: &[NodeId]) {
        self.active.extend(self.groups.iter_mut().filter_map(|(s, g)| g.wake_with(nodes).then_some(*s)));
    }

    fn touch(&mut self, shard: ShardId, f: impl FnOnce(&mut Replica, &Env) -> bool) {
        if let Some(group) = self.groups.get_mut(&shard)
            && f(group, &self.env)
        {
            self.active.insert(shard);
        }
    }

    fn message(&mut self, shard: ShardId, message: Message) {
        if let Some(group) = self.groups.get_mut(&shard) {
            group.message(message, &self.env);
            self.active.insert(shard);
            return;
        }
        if message.to != u64::from(self.config().node.0) {
            return;
        }
        let speaking = self.early_messages.keep(shard, message, self.ticks);
        let election = self.config().election_ticks as u64;
        if speaking < BLANK_AFTER_TIMEOUTS * election {
            return;
        }
        let is_logged = !Extent::of(&*self.env.shared.log, shard).is_untouched();
        if !is_logged || speaking >= BLANK_OVER_LOG_AFTER_TIMEOUTS * election {
            self.create_missing(shard);
        }
    }

    /// Takes a replica that is no part of its group any more away. What it promised and acknowledged stays in the log.
    /// Without `upto` the whole group has ended.
    fn remove(
        &mut self,
        shard: ShardId,
        upto: Option<LogEnd>,
        reply: oneshot::Sender<Result<(), String>>,
        out: &mut Output,
    ) {
        let refusal = |why: &str| Err(format!("the replica of shard {shard} is not removed now: {why}"));
        if !self.env.shared.pending.is_zero() {
            let _ = reply.send(refusal("logs are replayed")); // TH6
            return;
        }
        // A log that waits for whatever would make its group again: a split, a snapshot, its leader.
        let log = &self.env.shared.log;
        let extent = Extent::of(&**log, shard);
        let end = extent.end(&**log, shard);
        let is_logged = log.hard_state(shard).is_some() || !extent.is_untouched();
        if is_logged && !self.groups.contains_key(&shard) {
            self.create_missing(shard);
        }
        let refused = match self.groups.get(&shard) {
            None => "it is not on this node",
            Some(g) if g.is_installing() => "a snapshot is being installed",
            Some(g) if g.leads() && upto.is_some() => "it leads",
            Some(g) if g.waits_for_disk() => "its last entries are on their way to the disk",
            Some(g) if g.is_applying() && !bank::has("removal-overtakes-a-job") => {
                "entries are being applied" // TH2
            }
            // A leader of a later time sent them: the node belongs to the group again.
            Some(_) if end > upto.unwrap_or(end) => "its log goes on behind the word that it left",
            Some(_) => {
                let mut old = self.groups.remove(&shard).expect("it was there");
                self.awake.remove(&shard);
                self.with_peers.remove(&shard);
                self.active.remove(&shard);
                self.removing.insert(shard, None);
                old.abandon("the replica is removed from this node");
                tracing::info!(%shard, "the replica is no part of its group any more, and is removed");
                let gone = Gone { shard, upto: upto.unwrap_or(end), recovering: old.is_recovering(), reply };
                out.removals.push(Removal { gone, machine: self.env.shared.machine.clone() });
                return;
            }
        };
        let _ = reply.send(refusal(refused));
    }

    /// The entries of a replica that is gone are not needed; what it acknowledged, at least, stays known (C9).
    fn forget_entries(&mut self, gone: &Gone, batch: &mut LogBatch) {
        let (shard, log) = (gone.shard, &self.env.shared.log);
        if self.groups.contains_key(&shard) {
            return;
        }
        let mut hs = log.hard_state(shard).unwrap_or_default();
        if gone.recovering {
            // A vote in the next term may have been lost: it counts as cast.
            (hs.term, hs.vote) = (hs.term + 1, self.env.me());
        }
        let (term, last) = gone.upto;
        if Extent::of(&**log, shard).end(&**log, shard) < gone.upto {
            batch.resets.push((shard, last + 1, term));
            hs.commit = last;
            if hs.term < term {
                (hs.term, hs.vote) = (term, self.env.me());
            }
            batch.hard_states.push((shard, hs));
        } else if let Some((_, last)) = log.bounds(shard) {
            batch.truncate.push((shard, last));
            batch.hard_states.push((shard, hs));
        } else if gone.recovering && log.hard_state(shard).is_some() {
            batch.hard_states.push((shard, hs));
        }
    }

    fn installed(&mut self, shard: ShardId, result: Result<NewGroup, String>, out: &mut Output) {
        let Some(group) = self.groups.get_mut(&shard).filter(|g| g.is_installing()) else { return };
        match result.and_then(|new| group.installed(&new, &self.env, out)) {
            Ok(()) => drop(self.active.insert(shard)),
            Err(reason) => {
                // The log begins behind the snapshot, the state is nothing: another snapshot has to come.
                tracing::info!(%shard, reason, "the replica needs another snapshot");
                let recovering = self.groups[&shard].is_recovering();
                self.create_blank(shard, recovering);
            }
        }
    }

    fn propose(&mut self, p: Proposal) {
        if let Some(reason) = &self.failed {
            let _ = p.reply.send(Err(ProposeError::Stopped(reason.clone())));
            return;
        }
        assert!(
            !p.payload.is_empty() && p.payload[0] != CONF_CHANGE,
            "a command is not empty and does not look like a membership change"
        );
        match self.groups.get_mut(&p.shard) {
            Some(group) => {
                let bytes = p.payload.len();
                if group.propose(p.payload, Waiting { term: p.term, bytes, reply: p.reply }, &self.env) {
                    self.active.insert(p.shard);
                }
            }
            None => drop(p.reply.send(Err(ProposeError::NotLeader(p.shard)))),
        }
    }

    fn durable(&mut self, upto: u64, out: &mut Output) {
        self.in_flight.mark_durable(upto);
        let later = self.persisting.split_off(&(upto + 1));
        let done = std::mem::replace(&mut self.persisting, later);
        out.births.extend(self.unborn.extract_if(..=upto, |_, _| true).flat_map(|(_, births)| births));
        let shards: BTreeSet<ShardId> = done.into_values().flatten().collect();
        for shard in shards {
            if let Some(group) = self.groups.get_mut(&shard) {
                group.durable(upto, &self.env, out);
                self.active.insert(shard);
            }
        }
    }

    /// Lets every active group go on. While too many batches wait for the disk, they all wait for the next
    /// durable mark, which is on its way.
    fn ready(&mut self, batch: &mut LogBatch, out: &mut Output) -> Result<(), ApplyError> {
        self.add_first_records(batch);
        if self.failed.is_some() {
            (self.active, self.needing_room) = (BTreeSet::new(), RoundRobin::new());
            self.awaiting_jobs.clear();
        }
        if self.is_held_back() {
            return Ok(());
        }
        while self.jobs_bytes < JOBS_BYTES_MAX
            && let Some(shard) = self.needing_room.take()
        {
            self.advance(shard, batch, out)?;
        }
        while let Some(shard) = self.active.pop_first() {
            self.advance(shard, batch, out)?;
        }
        Ok(())
    }

    /// Lets one group go on: entries to the batch, messages out, committed entries to a job.
    fn advance(&mut self, shard: ShardId, batch: &mut LogBatch, out: &mut Output) -> Result<(), ApplyError> {
        // It may have been removed while it waited for room.
        let Some(group) = self.groups.get_mut(&shard) else { return Ok(()) };
        self.deferred.extend(group.propose_paced(&self.env).then_some(shard));
        let (is_deferred, bytes_before) = (group.is_deferred(&self.env), group.applying_bytes());
        let has_room = self.jobs_bytes < JOBS_BYTES_MAX && !is_deferred;
        group.size_next_job(&self.env);
        let number = self.in_flight.next_number();
        while group.has_ready(has_room) {
            if group.ready(&self.env, has_room, number, batch, out)? {
                self.persisting.entry(number).or_default().insert(shard);
            }
        }
        out.jobs.extend(group.snapshot_job(&self.env)?);
        self.jobs_bytes += group.applying_bytes() - bytes_before;
        if group.awaits_job() {
            self.awaiting_jobs.insert(shard);
            self.impatient.extend((!group.is_patient()).then_some(shard));
        } else if group.has_unapplied() && is_deferred {
            self.deferred.insert(shard);
        } else if group.has_unapplied() {
            self.needing_room.insert(shard);
        }
        match group.needs_ticks() {
            true => self.awake.insert(shard),
            false => self.awake.remove(&shard),
        };
        match group.is_alone() {
            true => self.with_peers.remove(&shard),
            false => self.with_peers.insert(shard),
        };
        if group.needs_snapshot && !group.waits_for_disk() && !group.is_applying() {
            let recovering = group.is_recovering();
            self.create_blank(shard, recovering);
        }
        Ok(())
    }

    /// What new groups want in the log, before any of their entries.
    fn add_first_records(&mut self, batch: &mut LogBatch) {
        if !self.first_records.is_empty() {
            let records = std::mem::take(&mut self.first_records);
            batch.resets.extend(records.resets);
            batch.hard_states.extend(records.hard_states);
        }
    }

    pub(crate) fn machine(&self) -> Arc<dyn StateMachine> {
        self.env.shared.machine.clone()
    }

    /// The log has failed: C6.
    fn fail(&mut self, reason: &str) {
        if self.failed.is_none() {
            tracing::error!(reason, "the node log has failed; nothing more is acknowledged");
            self.failed = Some(reason.to_string());
            self.env.shared.machine.stopped(reason);
        }
        self.abandon(reason);
    }

    /// Answers every proposal whose entry is in the log but not applied: nobody knows.
    fn abandon(&mut self, reason: &str) {
        self.groups.values_mut().for_each(|g| g.abandon(reason));
    }
}
