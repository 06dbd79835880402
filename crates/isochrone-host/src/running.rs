//! A node with its threads: what the embedded library opens, and the server serves.
//!
//! Opening takes the directory's lock, opens log and engine, starts the Raft loops and the log writer, and returns
//! when every shard serves. Closing flushes, stops the loop, and writes a last durable-end mark, so that the next
//! start has nothing to replay.
//!
//! How it fails: after a failed write or fsync the node refuses work ([`Running::health`] says why) until it
//! is restarted. An entry that cannot be applied ends the store loop, which looks the same from outside.
//! A server then exits ([`Opened::storage_stopped`]); a program that embeds the node is never ended.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{Bytes, NodeId, task};
use isochrone_consensus::Handle;
use isochrone_consensus::shell::{self, Wiring};
use isochrone_consensus::wal_log::WalSink;
use isochrone_env::{Env, os};
use isochrone_net::{BoxFuture, CallError, Lane, Network, PeerStatus};
use isochrone_node::cluster::liveness::RENEW_EVERY;
use isochrone_node::cluster::snapshots::ToPeers;
use isochrone_node::cluster::{Cluster, NEWS_EVERY};
use isochrone_node::datadir::{self, DirLock, Flag, Identity};
use isochrone_node::{Assembled, Node, NodeParts, Tuning, quarantine};
use isochrone_placement::Locality;
use isochrone_storage::metrics::{Kind, METRICS};
use isochrone_storage::{Engine, LsmConfig, LsmEngine, MemEngine};
use isochrone_txn::Recoverer;
use isochrone_wal::writer::{self, LogWriter};
use isochrone_wal::{Log, RecoveryReport, Tail};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::{NodeConfig, Storage};
use crate::disk_watch::{self, DiskWatch, Metered};
use crate::file_budget::FileBudget;
use crate::keys::Keys;
use crate::memory::Parts;
use crate::threads::Threads;

/// A node's place in the world.
pub struct Place {
    /// Who it is.
    pub identity: Identity,
    /// The way to others.
    pub network: Arc<dyn Network>,
    /// Where others reach it; empty if they cannot.
    pub address: String,
    /// Where SQL clients reach it; empty if they cannot.
    pub sql: String,
    /// Where it stands.
    pub locality: Locality,
    /// The files that it may open.
    pub files: FileBudget,
    /// Where the work of clients runs.
    pub sessions: tokio::runtime::Handle,
}

/// Nobody else is there.
struct NoNetwork;

impl Network for NoNetwork {
    fn send(&self, _to: NodeId, _payload: Bytes) -> bool {
        false
    }

    fn call(
        &self,
        to: NodeId,
        _lane: Lane,
        _payload: Bytes,
        _wait_max: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let error = CallError::NotSent(format!("node {to} cannot be reached: this node has no network"));
        Box::pin(std::future::ready(Err(error)))
    }

    fn set_peer(&self, _node: NodeId, _address: &str) {}

    fn peers(&self) -> Vec<PeerStatus> {
        Vec::new()
    }
}

/// How often old versions are collected.
const GC_EVERY: Duration = Duration::from_secs(10);

/// How often a node whose log was truncated looks whether it has got back what it may have lost.
const VOTE_RECOVERY_POLL: Duration = Duration::from_secs(2);
/// Longest wait for the engine of a node that was dropped in this process.
const ENGINE_WAIT_MAX: Duration = Duration::from_secs(5);

/// See the module.
pub struct Running {
    node: Arc<Node>,
    keys: Arc<Keys>,
    identity: Identity,
    durable_engine: bool,
    stop: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    loop_thread: Option<shell::Running>,
    writer: Arc<LogWriter>,
    failure: Arc<Mutex<Option<String>>>,
    _recoverer: Arc<Recoverer>,
    // Last: the directory is free when everything else is gone.
    _lock: DirLock,
}

impl Running {
    /// Opens the node in a directory, without a network. Must be called inside a tokio runtime with timers.
    ///
    /// # Errors
    /// Also when the directory belongs to a cluster of several nodes.
    pub fn open(config: &NodeConfig) -> BoxFuture<'_, anyhow::Result<Running>> {
        Box::pin(Self::open_alone(config))
    }

    async fn open_alone(config: &NodeConfig) -> anyhow::Result<Running> {
        config.validate().map_err(anyhow::Error::msg)?;
        let mut env = isochrone_env::os::env(0).context("cannot read entropy")?;
        env.memory = Parts::of(config).budget();
        let lock = datadir::lock(&config.data_dir)?;
        let identity = datadir::create_alone(&env, &config.data_dir)?;
        if !datadir::is_alone(&env, &config.data_dir, &identity)? {
            anyhow::bail!(
                "{} is the directory of node {} of a cluster of several nodes: run it with `isochrone start`",
                config.data_dir.display(),
                identity.node
            );
        }
        let place = Place {
            identity,
            network: Arc::new(NoNetwork),
            address: String::new(),
            sql: String::new(),
            locality: Locality::default(),
            files: FileBudget::for_library()?,
            sessions: tokio::runtime::Handle::current(),
        };
        let opened = Running::prepare(config, env, lock, place).await?;
        opened.serve().await
    }

    /// Opens the node in a directory that is locked: it takes part in the cluster, and does not serve yet. What other nodes
    /// send must reach [`Node::cluster`] from now on.
    pub async fn prepare(
        config: &NodeConfig,
        env: Env,
        lock: DirLock,
        place: Place,
    ) -> anyhow::Result<Opened> {
        let dir = &config.data_dir;
        let several = !datadir::is_alone(&env, dir, &place.identity)?;
        if several {
            datadir::copy_identity(&env, dir, &place.identity)?;
        }
        if datadir::has_flag(&env, dir, Flag::Damaged)? {
            quarantine::set_aside(&env, dir)?;
        }
        let threads = Threads::for_cores(config.cores);
        let (wiring, handle) = Wiring::new(threads.raft);
        let (log, Assembled { node, groups, recoverer }) =
            match assemble(config, &env, &place, &handle, several).await {
                Err(error) if several && quarantine::is_damage(&error) => {
                    tracing::error!("this node's data is damaged: {error:#}");
                    quarantine::set_aside(&env, dir)?;
                    assemble(config, &env, &place, &handle, several).await?
                }
                assembled => assembled?,
            };
        let log_was_truncated = datadir::has_flag(&env, dir, Flag::VoteRecovery)?;
        let writer = Arc::new(writer::spawn(log).context("cannot start the log writer")?);
        let failure = Arc::new(Mutex::new(None));
        let on_fatal = {
            let (failure, cluster, local) = (failure.clone(), node.cluster.clone(), node.local.clone());
            Box::new(move |reason: String| {
                tracing::error!(reason, "the store loop has ended");
                local.shards().stop(&reason);
                if reason.ends_with(isochrone_shard::lifecycle::merge::RIGHT_HALF_LOST) {
                    cluster.found_damage(reason.clone());
                }
                // Other loops may fail because of the first.
                failure.lock().expect("nothing panics while it is held").get_or_insert(reason);
            })
        };
        node.engine.set_log_barrier(log_barrier(&writer));
        let sink = Box::new(Metered(WalSink(writer.clone()), node.cluster.mesh.syncs.clone()));
        let transport = Box::new(ToPeers::new(&node.cluster));
        let parts = shell::Parts { sink, transport, clock: env.clock.clone(), fatal: on_fatal };
        let loop_thread =
            shell::run(groups, wiring, threads.apply, parts).context("cannot start the Raft loops")?;
        let (stop, stopping) = watch::channel(false);
        let durable_engine = config.storage == Storage::Lsm;
        let running_node = node.clone();
        let (keys, sequencing) = Keys::open(&node).context("the node has no sequences")?;
        let mut running = Running {
            node: node.clone(),
            keys: Arc::new(keys),
            identity: place.identity,
            durable_engine,
            stop,
            // Leases of shards are due at once: others wait for what this node leads.
            tasks: vec![
                task::spawn(keep_ticking(node.clone(), config.clone(), durable_engine, stopping.clone())),
                task::spawn(exchange_news(node.clone(), stopping.clone())),
                place.sessions.spawn(until(stopping.clone(), sequencing)),
                task::spawn(until(stopping.clone(), watch_disk(node.clone()))),
                task::spawn(until(stopping.clone(), crate::memory::shrink_when_idle(node.clone()))),
                task::spawn(finish_vote_recovery(
                    running_node,
                    config.data_dir.clone(),
                    log_was_truncated,
                    stopping.clone(),
                )),
            ],
            loop_thread: Some(loop_thread),
            writer,
            failure,
            _recoverer: recoverer,
            _lock: lock,
        };
        running.tasks.extend(
            node.cluster
                .background_tasks()
                .into_iter()
                .map(|task| task::spawn(until(stopping.clone(), task))),
        );
        Ok(Opened { running, gc_ttl: config.gc_ttl, stopping })
    }

    /// The node.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// The keys of etcd's API.
    #[cfg(feature = "etcd")]
    pub fn keys(&self) -> &Arc<isochrone_etcd::Store> {
        &self.keys.0
    }

    /// Lets the views and backups of a front end reach them.
    pub fn share_keys(&self, frontend: &isochrone_sql::session::Frontend) {
        let _second = frontend.keys.set(self.keys.clone());
    }

    /// Whose directory it is.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// What `/health` asks.
    pub fn health(&self) -> Arc<dyn Health> {
        Arc::new(self.node_health())
    }

    fn node_health(&self) -> NodeHealth {
        NodeHealth { node: self.node.clone(), writer: self.writer.clone(), failure: self.failure.clone() }
    }

    /// Stops the node. What was acknowledged is durable with or without this; it makes the next start quick.
    pub fn close(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.flush_and_stop())
    }

    async fn flush_and_stop(mut self) -> anyhow::Result<()> {
        let _ = self.stop.send(true);
        for task in std::mem::take(&mut self.tasks) {
            task.await.context("a background task panicked")?;
        }
        let (node, durable) = (self.node.clone(), self.durable_engine && self.writer.failed().is_none());
        let loop_thread = self.loop_thread.take();
        let writer = self.writer.clone();
        // Flushing and joining threads block.
        tokio::task::spawn_blocking(move || {
            let flushed = if durable { node.flush_and_truncate() } else { Ok(()) };
            drop(loop_thread);
            let closed = writer.shutdown();
            flushed.context("the last flush")?;
            closed.context("closing the log")
        })
        .await
        .context("stopping")?
    }
}

/// A node that takes part in its cluster and does not serve clients yet.
pub struct Opened {
    running: Running,
    gc_ttl: Duration,
    stopping: watch::Receiver<bool>,
}

impl Opened {
    /// The node: where what others send goes.
    pub fn node(&self) -> &Arc<Node> {
        self.running.node()
    }

    /// Resolves, with the reason, when storage has stopped and only a restart can bring it back.
    pub fn storage_stopped(&self) -> impl Future<Output = String> + use<> {
        let health = self.running.node_health();
        async move {
            loop {
                os::tick(disk_watch::LOOK_EVERY).await;
                if let Err(why) = health.log_and_store_loop() {
                    return why;
                }
                let shards = health.node.local.shards();
                if shards.has_stopped()
                    && let Some(why) = shards.states_light().into_iter().find_map(|state| state.stopped)
                {
                    return why;
                }
                // A restart does not mend damaged tables. Until they heal, other rows can be read.
                let stats = health.node.engine.stats();
                if let (Some(error), None) = (stats.poisoned, stats.damage) {
                    return format!("the storage engine has failed: {error}");
                }
            }
        }
    }

    /// Waits until the node can be of use to clients.
    pub async fn serve(self) -> anyhow::Result<Running> {
        let Opened { mut running, gc_ttl, stopping } = self;
        let node = running.node.clone();
        let shards = node.serve().await?;
        tracing::info!(shards, "serving");
        running.tasks.extend([
            task::spawn(collect_garbage(node.clone(), gc_ttl, stopping.clone())),
            task::spawn(keep_lease(node.clone(), stopping.clone())),
            task::spawn(until(stopping, async move { node.cluster.watch_deadlocks().await })),
        ]);
        Ok(running)
    }
}

/// Repeats a background task until the node stops.
async fn every<F: Future<Output = ()>>(
    period: Duration,
    mut stopping: watch::Receiver<bool>,
    mut task: impl FnMut() -> F,
) {
    loop {
        tokio::select! {
            biased;
            _ = stopping.changed() => return,
            () = os::tick(period) => {}
        }
        tokio::select! {
            biased;
            _ = stopping.changed() => return,
            () = task() => {}
        }
    }
}

async fn exchange_news(node: Arc<Node>, stopping: watch::Receiver<bool>) {
    every(NEWS_EVERY, stopping, || node.cluster.exchange_news()).await;
}

/// Clears the flag of vote recovery when every group has got back what it may have lost.
async fn finish_vote_recovery(
    node: Arc<Node>,
    dir: PathBuf,
    recovering: bool,
    mut stopping: watch::Receiver<bool>,
) {
    if !recovering {
        return;
    }
    loop {
        tokio::select! {
            biased;
            _ = stopping.changed() => return,
            () = tokio::time::sleep(VOTE_RECOVERY_POLL) => {}
        }
        match node.is_whole().await {
            None => return,
            Some(false) => continue,
            Some(true) => {}
        }
        let end = move || quarantine::end(&node.env, &dir).map_err(|e| e.to_string());
        if let Err(error) = isochrone_env::blocking(end).await.flatten() {
            tracing::warn!(%error, "vote recovery is over, but its flag could not be cleared; the next start repeats it");
        }
        return;
    }
}

async fn keep_lease(node: Arc<Node>, stopping: watch::Receiver<bool>) {
    every(RENEW_EVERY, stopping, || async {
        if let Err(error) = node.keep_lease().await {
            tracing::warn!(%error, "this node's lease was not renewed; tried again");
        }
    })
    .await;
}

/// Runs a loop until the node stops.
async fn until(mut stopping: watch::Receiver<bool>, task: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        _ = stopping.changed() => {}
        () = task => {}
    }
}

/// Keeps the stored rows from getting ahead of the log (C1). The engine may outlive the log's writer.
fn log_barrier(writer: &Arc<LogWriter>) -> isochrone_storage::LogBarrier {
    use isochrone_storage::Error;
    let writer = Arc::downgrade(writer);
    Box::new(move || {
        let passed = writer.upgrade().ok_or(Error::Closed)?.barrier();
        passed.map_err(|error| Error::io("wait for the log", std::io::Error::other(error)))
    })
}

async fn watch_disk(node: Arc<Node>) {
    let mut watch = DiskWatch::default();
    loop {
        tokio::time::sleep(disk_watch::LOOK_EVERY).await;
        if watch.is_stuck(node.cluster.mesh.syncs.waiting_since_ns()) && !node.local.is_alone() {
            tracing::error!("this node's disk is stuck: it ends, so that others take over");
            std::process::exit(1);
        }
    }
}

/// Opens log and engine, and joins the layers.
async fn assemble(
    config: &NodeConfig,
    env: &Env,
    place: &Place,
    handle: &Handle,
    several: bool,
) -> anyhow::Result<(Log, Assembled)> {
    let dir = &config.data_dir;
    let (log, report) = open_log(env, config, several)?;
    let log_was_truncated = matches!(report.tail, Tail::Cut { .. });
    let was_recovering = datadir::has_flag(env, dir, Flag::VoteRecovery)?;
    if (log_was_truncated || was_recovering) && config.trust_cut_log {
        tracing::warn!(
            "the end of the log was truncated, and is trusted as --trust-cut-log says: what this node had acknowledged may be lost"
        );
        if was_recovering {
            datadir::set_flag(env, dir, Flag::VoteRecovery, false)?;
        }
    }
    let log_was_truncated = (log_was_truncated || was_recovering) && !config.trust_cut_log;
    let engine: Arc<dyn Engine> = match config.storage {
        Storage::Memory => Arc::new(MemEngine::new()),
        Storage::Lsm => {
            let path = config.data_dir.join("store");
            let opened = open_engine(env, config, &path, place.files.tables).await;
            Arc::new(opened.with_context(|| format!("cannot open the rows in {}", path.display()))?)
        }
    };

    let assembled = Node::assemble(NodeParts {
        env: env.clone(),
        identity: place.identity.clone(),
        engine,
        log: log.reader(),
        log_was_truncated,
        trust_cut_log: config.trust_cut_log,
        log_end: report.end,
        dir: dir.clone(),
        locality: place.locality.clone(),
        read_processor: Some(isochrone_env::processor::read),
        volatile: config.storage == Storage::Memory,
        groups: handle.clone(),
        network: place.network.clone(),
        address: place.address.clone(),
        sql: place.sql.clone(),
        snapshots: config.data_dir.join("snapshots"),
        tuning: Tuning {
            clock_error_max: config.clock_error_max,
            temp_files_max: place.files.temporary,
            shard: Parts::of(config).shards(),
            ..Tuning::default()
        },
    })?;
    Ok((log, assembled))
}

/// The directory's lock is ours: whoever still has the engine open is a node of this process that was dropped, and
/// whose last tasks are about to end.
async fn open_engine(
    env: &Env,
    config: &NodeConfig,
    path: &Path,
    open_files_max: usize,
) -> isochrone_storage::Result<LsmEngine> {
    let (mut timeout, mut may_wait) = (env.timer.sleep(ENGINE_WAIT_MAX), true);
    loop {
        let unlocked = isochrone_storage::DIRECTORY_UNLOCKED.listen();
        let parts = Parts::of(config);
        let lsm = LsmConfig {
            cache_bytes: parts.cache,
            memtable_bytes: parts.memtable,
            table_bytes: parts.table(),
            open_files_max,
            compaction_threads: Threads::for_cores(config.cores).compaction,
            ..LsmConfig::default()
        };
        match LsmEngine::open(path, lsm) {
            Err(isochrone_storage::Error::Locked(..)) if may_wait => tokio::select! {
                biased;
                () = &mut timeout => may_wait = false,
                () = unlocked => {}
            },
            other => return other,
        }
    }
}

/// Opens the log and reports how it ended. In a cluster, the flag of vote recovery is made durable before a
/// torn tail is truncated.
fn open_log(env: &Env, config: &NodeConfig, several: bool) -> anyhow::Result<(Log, RecoveryReport)> {
    quarantine::check_log_exists(env, &config.data_dir, several)?;
    let dir = config.data_dir.join("wal");
    let mut wal = isochrone_wal::Config::new(&dir);
    wal.segment_bytes = config.wal_segment_bytes;
    let mut before_truncation = |tail: &Tail| match tail {
        Tail::Cut { .. } if several => {
            datadir::set_flag(env, &config.data_dir, Flag::VoteRecovery, true).map_err(std::io::Error::other)
        }
        _ => Ok(()),
    };
    let (mut log, report) = Log::open_telling(env.disk.clone(), wal, &mut before_truncation)
        .with_context(|| format!("cannot open the log in {}", dir.display()))?;
    log.set_clock(env.clock.clone());
    if let Tail::Cut { file, offset, what } = &report.tail {
        tracing::warn!(file = %file.display(), offset, what, "the log ended in a torn write, which was cut");
    }
    Ok((log, report))
}

/// Ticks the node, often enough to renew its leases in time.
async fn keep_ticking(
    node: Arc<Node>,
    config: NodeConfig,
    durable_engine: bool,
    mut stopping: watch::Receiver<bool>,
) {
    let (mut warned, mut ticks_to_look) = (false, 0);
    loop {
        tokio::select! {
            biased;
            _ = stopping.changed() => return,
            () = os::tick(config.tick) => {}
        }
        // Without a quorum a tick waits for its entries, and the stop does not wait for it.
        let ticked = tokio::select! {
            biased;
            _ = stopping.changed() => return,
            ticked = node.tick(config.wal_bytes_max, durable_engine) => ticked,
        };
        match ticked {
            Ok(()) => warned = false,
            Err(error) if !warned => {
                // Repeated ticks meet the same fault, so it is logged once.
                tracing::warn!(%error, "some background tasks failed; they are tried again");
                warned = true;
            }
            Err(_) => {}
        }
        export(&*node.engine);
        // Goes through every shard and every lock that is held: not at each tick.
        if ticks_to_look == 0 {
            export_memory_usage(&node.memory_usage());
            ticks_to_look = TICKS_PER_LOOK.max(node.local.shards().counts().1 / SHARDS_PER_TICK);
        }
        ticks_to_look -= 1;
    }
}

/// Garbage collection, which may take long and must not hold up leases.
async fn collect_garbage(node: Arc<Node>, ttl: Duration, stopping: watch::Receiver<bool>) {
    every(GC_EVERY, stopping, || async {
        if let Err(error) =
            node.collect_garbage(ttl, |store| Box::pin(isochrone_log::retention::protected(store))).await
        {
            tracing::warn!(%error, "old versions could not be collected; tried again");
        }
    })
    .await;
}

/// What a queue or a table of the node holds, and its bound.
const HELD: &str = "isochrone_held_entries";
const HELD_MAX: &str = "isochrone_held_entries_max";
const HELD_BYTES: &str = "isochrone_held_bytes";

/// Ticks from one look at queues and tables to the next, at least.
const TICKS_PER_LOOK: usize = 10;
/// With many shards there is a tick for so many of them, so that the looks cost no more.
const SHARDS_PER_TICK: usize = 100;

/// What queues and tables in memory hold, as metrics.
fn export_memory_usage(all: &[MemoryUsage]) {
    for usage in all {
        metrics::gauge!(HELD, "of" => usage.what).set(usage.entries as f64);
        metrics::gauge!(HELD_BYTES, "of" => usage.what).set(usage.bytes as f64);
        if usage.entries_max < usize::MAX {
            metrics::gauge!(HELD_MAX, "of" => usage.what).set(usage.entries_max as f64);
        }
    }
}

/// The engine's figures as metrics.
fn export(engine: &dyn Engine) {
    let stats = engine.stats();
    for metric in METRICS {
        match metric.kind {
            Kind::Counter => metrics::counter!(metric.name).absolute((metric.read)(&stats)),
            Kind::Gauge => metrics::gauge!(metric.name).set((metric.read)(&stats) as f64),
        }
    }
}

/// What these metrics mean, for the recorder.
pub fn describe_metrics() {
    metrics::describe_gauge!(
        HELD,
        "entries of a queue or table in memory; of queues, the most since the start"
    );
    metrics::describe_gauge!(HELD_MAX, "the bound of a queue or table in memory");
    metrics::describe_gauge!(HELD_BYTES, metrics::Unit::Bytes, "about what a queue or table in memory takes");
    for metric in METRICS {
        match metric.kind {
            Kind::Counter => metrics::describe_counter!(metric.name, metric.help),
            Kind::Gauge => metrics::describe_gauge!(metric.name, metric.help),
        }
    }
}

/// What a health check asks the node.
pub trait Health: Send + Sync {
    /// `Err` says why the node does not serve; `Some` what an operator should know although it does.
    fn health(&self) -> Result<Option<String>, String>;
}

struct NodeHealth {
    node: Arc<Node>,
    writer: Arc<LogWriter>,
    failure: Arc<Mutex<Option<String>>>,
}

impl NodeHealth {
    fn log_and_store_loop(&self) -> Result<(), String> {
        if let Some(error) = self.writer.failed() {
            return Err(format!("the log has failed: {error}"));
        }
        if let Some(reason) = &*self.failure.lock().expect("nothing panics while it is held") {
            return Err(reason.clone());
        }
        Ok(())
    }
}

impl Health for NodeHealth {
    fn health(&self) -> Result<Option<String>, String> {
        self.log_and_store_loop()?;
        self.node.cluster.admit(self.node.id)?;
        if let Some(what) = self.node.cluster.damage() {
            return Err(format!("this node's data is damaged: {what}"));
        }
        if let Some(why) = self.node.cluster.clocks().fault() {
            return Err(format!("out of service: {why}"));
        }
        let cut_off = self.node.cluster.describe_cut_off();
        if !self.node.cluster.has_contact() && cut_off.is_none() {
            let why = no_majority(&self.node.cluster);
            let why = why.or_else(|| self.node.cluster.stalled_shards());
            return Err(why.unwrap_or_else(|| "this node has lost contact with the cluster".into()));
        }
        // The rows stay readable and the log has them; but no flush will end any more.
        if let Some(error) = self.node.engine.stats().poisoned {
            return Err(format!("the storage engine has failed: {error}"));
        }
        let states = self.node.local.shards().states_light();
        match states.into_iter().find_map(|s| s.stopped.map(|why| (s.shard, why))) {
            Some((shard, why)) => Err(format!("shard {shard} has stopped: {why}")),
            None if cut_off.is_some() => Ok(cut_off),
            None if self.node.cluster.is_left_behind() => {
                Ok(Some("this node is much slower than its peers, and so it is not ready".into()))
            }
            None => Ok(self.node.cluster.stalled_shards().or_else(|| self.node.cluster.clocks().note())),
        }
    }
}

/// Among several nodes: says so when most of those that hold the data are not heard.
pub fn no_majority(cluster: &Cluster) -> Option<String> {
    let mut voters = cluster.identity.voters.clone();
    // Nodes may have taken others' places since the cluster was made.
    if let Some(shard) = cluster.router.descriptor(&[]) {
        voters = shard.members.voters;
    }
    let live = cluster.live();
    let heard = voters.iter().filter(|n| live.contains(n)).count();
    (heard <= voters.len() / 2).then(|| {
        format!(
            "this node waits for most of its cluster: it hears {heard} of the {} nodes that hold the data",
            voters.len()
        )
    })
}
