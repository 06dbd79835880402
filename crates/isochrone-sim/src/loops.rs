//! A node's Raft loops, apply jobs, log writer, flushes and compactions, as tasks. In a real node they are the
//! threads of `isochrone_consensus::shell`, `isochrone_wal::writer` and `isochrone_lsm::Lsm`.
//!
//! The seed draws the number of loops for each life, and delays each job before it runs and before it is
//! reported. A script can hold a shard's jobs, or a node's disk, for as long as it likes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use isochrone_base::backpressure::DELAY_MAX;
use isochrone_base::sync::lock;
use isochrone_base::{Backpressure, NodeId, ShardId, bank, task};
use isochrone_consensus::shell::Transport;
use isochrone_consensus::wal_log::to_wal_batch;
use isochrone_consensus::{Event, Handle, Inbox, Job, Output, Store};
use isochrone_env::SplitMix64;
use isochrone_lsm::{TICK, Tree};
use isochrone_node::Node;
use isochrone_node::cluster::snapshots::ToPeers;
use isochrone_storage::LsmEngine;
use isochrone_wal::{Batch, Log};
use tokio::sync::Notify;

use crate::STEP;
use crate::options::Fault;
use crate::time::sleep;
use crate::world::World;

/// Most loops of a node.
const LOOPS_MAX: u64 = 4;
/// The longest write of a slow disk, and of an ordinary one, in microseconds.
const SLOW_DISK_US: u64 = 50_000;
const DISK_US: u64 = 1_000;
/// How far compaction on a slow disk is behind, and for how many milliseconds at most.
const COMPACTION_PHASES: [(Backpressure, u64); 3] =
    [(Backpressure::None, 5_000), (Backpressure::Delay(DELAY_MAX), 3_000), (Backpressure::Stop, 500)];
/// How often the engine is asked for work while it has none.
const ENGINE_POLL: Duration = Duration::from_millis(20);
/// One of so many jobs waits for the disk.
const SLOW_JOB_EVERY: u64 = 8;

/// What a script can hold up on a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hold {
    Jobs(ShardId),
    Disk,
}

/// What is held up now. It outlasts restarts.
#[derive(Default)]
pub(crate) struct Holds {
    held: Mutex<BTreeSet<(NodeId, Hold)>>,
    /// By how much each sync of these nodes takes longer.
    pub(crate) slow_syncs: Mutex<BTreeMap<NodeId, Duration>>,
}

impl Holds {
    fn all(&self) -> MutexGuard<'_, BTreeSet<(NodeId, Hold)>> {
        self.held.lock().expect("one thread")
    }

    pub(crate) fn hold(&self, node: NodeId, what: Hold) {
        self.all().insert((node, what));
    }

    pub(crate) fn release(&self, node: NodeId, what: Hold) {
        self.all().remove(&(node, what));
    }

    async fn pass(&self, node: NodeId, what: Hold) {
        while self.all().contains(&(node, what)) {
            sleep(STEP).await;
        }
    }
}

/// The inboxes of one life, each with what wakes its loop.
pub(crate) struct Wiring {
    loops: Vec<(Arc<Inbox>, Arc<Notify>)>,
    draw: SplitMix64,
}

/// The log, and the batches on their way to it. The stores bound them.
struct Writer {
    log: Log,
    unwritten: Vec<Batch>,
    /// The number of each batch that is not reported as durable yet, and the inbox of its store.
    unreported: Vec<(u64, Arc<Inbox>)>,
}

impl Writer {
    /// Writes and syncs all but the newest batches.
    fn sync(&mut self, but: usize) -> Result<(), isochrone_wal::Error> {
        let count = self.unwritten.len().saturating_sub(but);
        self.log.append(self.unwritten.drain(..count).as_slice())?;
        self.log.sync()
    }
}

/// What the tasks of a life share.
struct Shared {
    world: Arc<World>,
    node: Arc<Node>,
    engine: Arc<LsmEngine>,
    to_peers: ToPeers,
    writer: Mutex<Writer>,
    submitted: Notify,
    draw: SplitMix64,
}

impl Wiring {
    pub(crate) fn new(world: &World, node: NodeId, life: u64) -> (Wiring, Handle) {
        let draw = SplitMix64::split(world.options.seed, &format!("loops {node}.{life}"));
        let one = |_| {
            let notify = Arc::new(Notify::new());
            let wake = notify.clone();
            (
                Inbox::with_room(Box::new(move || wake.notify_one()), world.options.tuning.proposals_max),
                notify,
            )
        };
        let loops: Vec<_> = (0..=draw.below(LOOPS_MAX)).map(one).collect();
        let handle = Handle::of_loops(loops.iter().map(|(inbox, _)| inbox.clone()).collect());
        (Wiring { loops, draw }, handle)
    }

    /// Starts the tasks, in the runtime that was entered.
    pub(crate) fn run(
        self,
        world: &Arc<World>,
        node: &Arc<Node>,
        stores: Vec<Store>,
        log: Log,
        engine: Arc<LsmEngine>,
    ) {
        let to_peers = ToPeers::new(&node.cluster);
        let writer = Mutex::new(Writer { log, unwritten: Vec::new(), unreported: Vec::new() });
        let shared = Arc::new(Shared {
            world: world.clone(),
            node: node.clone(),
            engine,
            to_peers,
            writer,
            submitted: Notify::new(),
            draw: self.draw,
        });
        // A step of a flush takes no time here, so it cannot wait for the log (C1). It hurries the log instead.
        let of_flushes = Arc::downgrade(&shared);
        node.engine.set_log_barrier(Box::new(move || {
            let shared = of_flushes.upgrade().ok_or(isochrone_storage::Error::Closed)?;
            let synced =
                lock(&shared.writer).sync(if bank::has("flush-overtakes-the-log") { usize::MAX } else { 0 });
            synced.map_err(|e| isochrone_storage::Error::io("wait for the log", std::io::Error::other(e)))
        }));
        task::spawn(shared.clone().write_log());
        task::spawn(shared.clone().step_engine(Tree::step_flush));
        task::spawn(shared.clone().step_engine(Tree::step_compaction));
        task::spawn(shared.clone().tick_engine());
        if shared.has_slow_disk() {
            task::spawn(shared.clone().pretend_backpressure());
        }
        for (store, (inbox, notify)) in stores.into_iter().zip(self.loops) {
            task::spawn(shared.clone().raft_loop(store, inbox, notify));
        }
    }
}

impl Shared {
    fn has_slow_disk(&self) -> bool {
        self.world.options.rate(Fault::SlowDisk) > 0
    }

    async fn raft_loop(self: Arc<Self>, mut store: Store, inbox: Arc<Inbox>, notify: Arc<Notify>) {
        let mut events = Vec::new();
        let mut tick = sleep(Duration::ZERO);
        loop {
            if !store.has_work() {
                tokio::select! {
                    biased;
                    () = notify.notified() => {}
                    () = &mut tick, if store.needs_ticks() => {
                        tick = sleep(store.tick());
                        events.push(Event::Tick);
                    }
                }
            }
            inbox.drain(&mut events);
            let mut out = Output::default();
            if let Err(e) = store.step(self.node.env.clock.monotonic_ns(), &mut events, &mut out) {
                let lost = isochrone_shard::lifecycle::merge::RIGHT_HALF_LOST;
                assert_eq!(e.reason, lost, "a state machine could not apply: {e}");
                self.node.groups.stop();
                return drop(self.node.cluster.restart().set(e.reason));
            }
            out.messages.into_iter().for_each(|(to, messages)| self.to_peers.send(to, messages));
            inbox.await_jobs(store.awaits_jobs());
            for job in out.jobs {
                task::spawn(self.clone().run_job(job, inbox.clone()));
            }
            out.births.into_iter().for_each(|birth| self.node.groups.bear(birth));
            if let Some((number, batch)) = out.log {
                self.world.note("batch", &[number, batch.entries.len() as u64]);
                self.node.cluster.mesh.syncs.submitted(&batch);
                let mut writer = lock(&self.writer);
                writer.unwritten.push(to_wal_batch(batch));
                writer.unreported.push((number, inbox.clone()));
                self.submitted.notify_one();
            }
            out.snapshots.into_iter().for_each(|snapshot| self.to_peers.send_snapshot(snapshot));
            out.installs.into_iter().for_each(|install| install.start(&inbox));
            out.removals.into_iter().for_each(|removal| removal.start(&inbox));
            if out.stop {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    async fn run_job(self: Arc<Self>, job: Job, inbox: Arc<Inbox>) {
        self.world.holds.pass(self.node.id, Hold::Jobs(job.shard())).await;
        self.delay_job().await;
        let finished = job.run();
        self.delay_job().await;
        finished.report(&inbox);
    }

    /// Lets other tasks go first, and sometimes time pass.
    async fn delay_job(&self) {
        let of_disk = if self.has_slow_disk() { SLOW_DISK_US } else { 0 };
        let longest_us = of_disk.max(self.world.options.tuning.job_delay_ms_max * 1_000);
        match self.draw.below(2 * SLOW_JOB_EVERY) {
            0 if longest_us > 0 && !self.world.is_relieved() => {
                sleep(Duration::from_micros(self.draw.below(longest_us))).await
            }
            1..4 => tokio::task::yield_now().await,
            _ => {}
        }
    }

    async fn step_engine(self: Arc<Self>, step: fn(&Tree) -> bool) {
        loop {
            match step(self.engine.tree()) {
                true if self.draw.below(SLOW_JOB_EVERY) == 0 => sleep(STEP).await,
                true => self.delay_job().await,
                false => sleep(ENGINE_POLL).await,
            }
        }
    }

    /// It also checks that the engine finds no damage, and fails only with its disk.
    async fn tick_engine(self: Arc<Self>) {
        let disk = &self.world.machines[&self.node.id].disk;
        loop {
            sleep(TICK).await;
            self.engine.tree().tick();
            let stats = self.engine.tree().stats();
            let fault = stats.damage.or(stats.poisoned).filter(|_| disk.failed().is_none());
            assert!(fault.is_none(), "the storage engine fails on a sound disk: {fault:?}");
            self.world
                .note("engine", &[self.node.id.0.into(), stats.flushes, stats.compactions, stats.levels]);
        }
    }

    /// Compaction seems to fall behind and to catch up again, over and over (TH10).
    async fn pretend_backpressure(self: Arc<Self>) {
        let draw = SplitMix64::split(self.world.options.seed, &format!("compaction {}", self.node.id));
        for (backpressure, longest_ms) in COMPACTION_PHASES.into_iter().cycle() {
            self.engine.tree().pretend_backpressure(backpressure);
            sleep(Duration::from_millis(1 + draw.below(longest_ms))).await;
        }
    }

    /// Everything that waits, one write, one sync.
    async fn write_log(self: Arc<Self>) {
        let slowest_us = if self.has_slow_disk() { SLOW_DISK_US } else { DISK_US };
        loop {
            let group = std::mem::take(&mut lock(&self.writer).unreported);
            if group.is_empty() {
                self.submitted.notified().await;
                continue;
            }
            let more = lock(&self.world.holds.slow_syncs).get(&self.node.id).copied().unwrap_or_default();
            sleep(Duration::from_micros(100 + self.draw.below(slowest_us - 100)) + more).await;
            self.world.holds.pass(self.node.id, Hold::Disk).await;
            let mut writer = lock(&self.writer);
            let later = writer.unreported.len();
            if let Err(e) = writer.sync(later) {
                return self.node.groups.log_failed(&e.to_string());
            }
            for (number, inbox) in group {
                self.node.cluster.mesh.syncs.completed();
                inbox.push(Event::Durable(Ok(number)));
            }
        }
    }
}
