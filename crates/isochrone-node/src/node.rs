//! One node: the layers between the log and the key-value face, joined. Threads and sockets are elsewhere, so that a
//! simulation builds the same node on its own disk, clock and network.
//!
//! Starting a node
//!   1. [`Node::assemble`] finishes installs that a crash interrupted, opens the shards that the engine's last flush holds
//!      (an empty engine of one of the first voters gets the first two) and makes a group for each, in the store of its loop.
//!   2. The caller runs the stores ([`isochrone_consensus::shell`], or tasks), and lets the network's messages in
//!      ([`Node::cluster`]). Groups elect leaders and apply the rest of their logs; splits in it create their shards again.
//!   3. [`Node::serve`] waits until this node can be of use: alone, when every shard serves; among others, when its lease has
//!      begun, for which the system keys must be reached.
//!
//! Invariant LT1: a shard's log is truncated only up to an index whose effects a finished flush holds; with several
//! replicas also only as far as the log itself says (command `truncate`), which its leader decides by how far the followers are.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use isochrone_base::memory_usage::MemoryUsage;
use isochrone_base::{LogIndex, NodeId, ShardId, Timestamp, bank};
use isochrone_clock::Hlc;
use isochrone_consensus::wal_log::WalLog;
use isochrone_consensus::{Handle, Store as Groups, StoreConfig};
use isochrone_env::Env;
use isochrone_kv::Error;
use isochrone_net::{BoxFuture, Network};
use isochrone_placement::{Locality, Settings, leave_no_gap};
use isochrone_shard::api::{Error as ShardError, Recover, Suspect};
use isochrone_shard::{LocalShards, Routing, Shard, ShardMeta, Shards};
use isochrone_storage::Engine;
use isochrone_txn::{Coordinator, RecoverInBackground, Recoverer, Store};
use isochrone_wal::{LogReader, Position};

use crate::cluster::clocks::Clocks;
use crate::cluster::healing::Healing;
use crate::cluster::liveness::Liveness;
use crate::cluster::mesh::Mesh;
use crate::cluster::observer::Observer;
use crate::cluster::placement::Placing;
use crate::cluster::router::Router;
use crate::cluster::snapshots::Incoming;
use crate::cluster::{self, Cluster, Parts};
use crate::datadir::{self, Flag, Identity};
use crate::gc::{Collector, ReadProtected};
use crate::machine::{Machine, ToConsensus, group};
use crate::services::Services;
use crate::staging::Staging;
use crate::truncation::{Fill, Nodes, truncate_to};

/// Longest wait for all shards of a node that is alone to serve at start. Replay is part of it.
const SERVE_WAIT_MAX: Duration = Duration::from_secs(600);
/// The pause between two tries to reach the system keys at start, which need a quorum of nodes.
const QUORUM_POLL: Duration = Duration::from_millis(100);
/// How often a start without a quorum says that it waits.
const QUORUM_SAY_EVERY: u32 = 50;
/// A truncation is worth an entry when it drops this many, or when the log is too large.
const TRUNCATE_STEP: u64 = 1_000;

/// See the module.
pub struct Node {
    /// This node's id.
    pub id: NodeId,
    /// Its world.
    pub env: Env,
    /// Its clock.
    pub clock: Arc<Hlc>,
    /// Where rows live.
    pub engine: Arc<dyn Engine>,
    /// The durable part of its log.
    pub log: LogReader,
    /// Its shards.
    pub local: Arc<LocalShards>,
    /// Transactions and services: what the query layer sees.
    pub store: Arc<Store>,
    /// The Raft loops.
    pub groups: Handle,
    /// Its place among others: where what they send goes.
    pub cluster: Arc<Cluster>,
    tuning: Tuning,
    machine: Arc<Machine>,
    flushes: Mutex<Flushes>,
    collector: Collector,
}

/// What was asked to be flushed, and what flushes hold.
#[derive(Default)]
struct Flushes {
    /// A flush that was asked for: its number, and what it will hold.
    asked: Option<(u64, Vec<(ShardId, LogIndex)>)>,
    /// See [`Node::flush_soon`].
    wanted: bool,
    /// What finished flushes hold.
    held: BTreeMap<ShardId, LogIndex>,
    /// Up to where each log was truncated here.
    truncated: BTreeMap<ShardId, LogIndex>,
}

/// Constants that a simulation draws anew; the default is what ships.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// Entries that the log of a shard keeps for a follower that is not there; what is behind further gets a snapshot.
    pub keep_for_absent: u64,
    /// Log batches written but not yet durable ([`StoreConfig::batches_in_flight_max`]).
    pub batches_in_flight_max: usize,
    /// See [`StoreConfig::backlog_bytes_max`].
    pub backlog_bytes_max: usize,
    /// The times that shards live by.
    pub shard: isochrone_shard::Config,
    /// The largest error bound of this node's clock with which it serves; at most [`cluster::CLOCK_ERROR_MAX`].
    pub clock_error_max: Duration,
    /// The times that commits live by. How wide the uncertainty window is, the node says itself.
    pub txn: isochrone_txn::Config,
    /// Temporary files that may be open at once.
    pub temp_files_max: usize,
    /// Idle ticks of 100 ms after which a shard hibernates.
    pub hibernate_ticks: usize,
    /// Placement settings that count where the cluster has none.
    pub settings: Settings,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            temp_files_max: isochrone_kv::TempSpace::FILES_MAX,
            keep_for_absent: 100_000,
            batches_in_flight_max: 8,
            backlog_bytes_max: isochrone_consensus::BACKLOG_BYTES_MAX,
            clock_error_max: cluster::CLOCK_ERROR_MAX,
            shard: isochrone_shard::Config::default(),
            txn: isochrone_txn::Config::default(),
            hibernate_ticks: 100,
            settings: Settings::default(),
        }
    }
}

/// What a node is made of.
pub struct NodeParts {
    /// Its world.
    pub env: Env,
    /// Who it is.
    pub identity: Identity,
    /// Where rows live.
    pub engine: Arc<dyn Engine>,
    /// Its log.
    pub log: LogReader,
    /// The log was truncated at its end when it was opened: see [`StoreConfig::recovering`].
    pub log_was_truncated: bool,
    /// The operator accepts that the log may have lost writes (`--trust-cut-log`).
    pub trust_cut_log: bool,
    /// Where the log ended when it was opened.
    pub log_end: Position,
    /// Its data directory.
    pub dir: PathBuf,
    /// Where it stands.
    pub locality: Locality,
    /// Reads its processor time. A simulated node has none.
    pub read_processor: Option<fn() -> Option<isochrone_env::processor::Reading>>,
    /// What the engine flushes does not outlive the process.
    pub volatile: bool,
    /// The inboxes of the Raft loops.
    pub groups: Handle,
    /// The way to other nodes.
    pub network: Arc<dyn Network>,
    /// Where others reach it.
    pub address: String,
    /// Where SQL clients reach it.
    pub sql: String,
    /// Where arriving snapshots are kept.
    pub snapshots: PathBuf,
    /// Its constants.
    pub tuning: Tuning,
}

/// Holds the recoverer without keeping shards and coordinator alive in a circle.
struct WeakRecover(OnceLock<Weak<Recoverer>>);

impl Recover for WeakRecover {
    fn recover(&self, suspect: Suspect) {
        if let Some(recoverer) = self.0.get().and_then(Weak::upgrade) {
            RecoverInBackground(recoverer).recover(suspect);
        }
    }
}

/// A node that is joined and not yet running.
pub struct Assembled {
    /// The node.
    pub node: Arc<Node>,
    /// The store of each Raft loop, to be run by the caller.
    pub groups: Vec<Groups>,
    /// Recovery goes on while this is held.
    pub recoverer: Arc<Recoverer>,
}

/// Do the rows of some shard show that the log has lost synced writes?
fn is_behind_rows(log: &LogReader, shards: &Shards) -> bool {
    let log = WalLog(log.clone());
    shards.list().into_iter().any(|meta| group(meta).is_ahead_of(&log))
        && !bank::has("log-behind-rows-trusted")
}

impl Node {
    /// Joins the layers. Must be called inside the tokio runtime that shall carry the node's tasks.
    pub fn assemble(parts: NodeParts) -> anyhow::Result<Assembled> {
        let NodeParts {
            env,
            identity,
            engine,
            log,
            log_was_truncated,
            trust_cut_log,
            log_end,
            dir,
            locality,
            read_processor,
            volatile,
            groups,
            network,
            address,
            sql,
            snapshots,
            tuning,
        } = parts;
        let id = identity.node;
        let alone = datadir::is_alone(&env, &dir, &identity)?;
        let amnesic = datadir::has_flag(&env, &dir, Flag::Amnesic)?;
        let clock = Arc::new(Hlc::new(env.clock.clone(), Timestamp::MIN));
        clock.set_exact(alone);
        let (memory, incarnation) = (env.memory.clone(), env.random.next_u64());
        let config = isochrone_shard::Config { memory, incarnation, ..tuning.shard.clone() };
        let open = || Shards::open(engine.clone(), id, clock.clone(), config.clone());
        let mut shards = open()?;
        let staging = Staging { disk: env.disk.clone(), dir: snapshots.clone() };
        staging.reinstall(&shards, &log)?;
        shards.finish_removals()?;
        let blank =
            shards.list().is_empty() && shards.interrupted().is_empty() && shards.removed().is_empty();
        if blank && !amnesic && identity.voters.contains(&id) {
            Shards::bootstrap(&*engine, &Shards::initial(&identity.voters))?;
            if identity.voters.first() == Some(&id) {
                // The cluster is new, and all its nodes are of this release. The others hear it from this one.
                engine.raise_version(engine.version().newest())?;
            }
            // The first descriptors are in no log: they must outlive a crash before anything is logged on them.
            engine.flush()?;
            shards = open()?;
        }
        let lost_writes = !alone && !log_was_truncated && !trust_cut_log && is_behind_rows(&log, &shards);
        if lost_writes {
            tracing::warn!("the log lacks entries that the rows hold: it is treated as truncated");
            // The first snapshot may remove the evidence.
            datadir::set_flag(&env, &dir, Flag::VoteRecovery, true)?;
        }
        let in_vote_recovery = (log_was_truncated || lost_writes) && !alone;
        let machine = Arc::new(Machine::new(shards.clone(), staging));
        let config = StoreConfig {
            amnesic,
            hibernate_ticks: Some(tuning.hibernate_ticks),
            recovering: in_vote_recovery && !bank::has("cut-log-not-doubted"),
            batches_in_flight_max: tuning.batches_in_flight_max,
            backlog_bytes_max: tuning.backlog_bytes_max,
            ..StoreConfig::new(id)
        };
        let first = Groups::new(config, Arc::new(WalLog(log.clone())), machine.clone(), env.random.clone())
            .map_err(anyhow::Error::msg)?;
        let mut stores: Vec<Groups> = (0..groups.loops()).map(|_| first.sibling()).collect();
        for meta in shards.list() {
            stores[groups.loop_of(meta.shard)].create_group(group(meta)).map_err(anyhow::Error::msg)?;
        }
        let waker = groups.clone();
        shards.on_lease_wanted(move |shard| waker.wake(shard));
        let routing = if alone { Routing::Alone } else { Routing::Cluster };
        let proposer = Arc::new(ToConsensus(groups.clone()));
        let local = Arc::new(LocalShards::new(shards, proposer, env.timer.clone(), routing));
        local.set_reclaims(!alone);
        let mesh = Arc::new(Mesh::new(id, &locality, network, env.clone(), engine.version().clone()));
        let network: Arc<dyn Network> = mesh.network.clone();
        let observer = Observer::new(id, &locality, clock.clone(), network.clone(), env.timer.clone());
        if !alone && datadir::has_flag(&env, &dir, Flag::Promised)? {
            observer.keep_earlier_promises();
        }
        observer.know(identity.voters.iter().copied().chain(network.peers().into_iter().map(|p| p.node)));
        let router =
            Arc::new(Router::new(id, local.clone(), clock.clone(), network.clone(), observer.clone()));
        let temp =
            isochrone_kv::TempSpace::for_node(&env, snapshots.with_file_name("tmp"), tuning.temp_files_max);
        let config = isochrone_txn::Config {
            uncertainty: cluster::UNCERTAINTY,
            memory: env.memory.clone(),
            version: local.shards().version().clone(),
            temp: tuning.txn.temp.clone().or(Some(temp)),
            ..tuning.txn.clone()
        };
        let coordinator =
            Coordinator::new(router.clone(), clock.clone(), env.random.clone(), env.timer.clone(), config)?;
        coordinator.set_gate(observer);
        coordinator.set_sampler(router.clone());
        let recoverer = Recoverer::new(coordinator.clone());
        let recover = WeakRecover(OnceLock::new());
        let _first = recover.0.set(Arc::downgrade(&recoverer));
        local.set_recover(Arc::new(recover));
        let liveness = Arc::new(Liveness::new(
            id,
            address.clone(),
            sql.clone(),
            alone,
            network.clone(),
            env.timer.clone(),
        ));
        let others = if alone { 0 } else { identity.voters.iter().filter(|n| **n != id).count().max(1) };
        let clocks = Clocks::new(id, others, tuning.clock_error_max, env.clock.clone(), clock.clone());
        let cluster = Arc::new(Cluster::new(Parts {
            identity,
            address,
            sql,
            env: env.clone(),
            clock: clock.clone(),
            mesh,
            local: local.clone(),
            router,
            groups: groups.clone(),
            liveness: liveness.clone(),
            incoming: Incoming::new(snapshots),
            clocks,
            placing: Placing::new(locality, volatile, tuning.settings.clone(), read_processor),
            healing: Healing::new(
                &env,
                dir,
                engine.clone(),
                (log.clone(), log_end),
                in_vote_recovery,
                amnesic,
            ),
        }));
        let services = Arc::new(Services::new(local.clone(), log.clone(), groups.clone(), cluster.clone()));
        let store_face = Arc::new(Store::new(coordinator, services.clone()));
        services.set_store(Arc::downgrade(&store_face));
        cluster.set_store(Arc::downgrade(&store_face), Arc::downgrade(&services));
        liveness.set_cluster(Arc::downgrade(&cluster));
        let node = Arc::new(Node {
            id,
            env,
            clock,
            engine,
            log,
            local,
            store: store_face,
            groups,
            cluster,
            tuning,
            machine,
            flushes: Mutex::new(Flushes::default()),
            collector: Collector::default(),
        });
        Ok(Assembled { node, groups: stores, recoverer })
    }

    /// Waits until this node can be of use (see the module). Returns the number of
    /// shards that have a replica here.
    pub fn serve(&self) -> BoxFuture<'_, anyhow::Result<usize>> {
        Box::pin(async move {
            if self.local.is_alone() {
                self.serve_alone().await?;
                // ADR 3: time goes on above everything that an earlier life may have served or written. Among others it does
                // not: read limits lie ahead of time, and this clock would stay ahead of the others' by that much.
                let states = self.local.shards().states_light();
                let floor = states.iter().map(|s| s.read_limit.max(s.closed)).max().unwrap_or_default();
                self.clock.raise(floor);
            } else {
                self.serve_among_others().await?;
            }
            if self.joined_by_others().await? {
                self.cluster.liveness.leave_alone().await?;
            } else if self.cluster.liveness.is_alone() {
                // V2: nobody else has to speak it.
                let shards = self.local.shards();
                shards.raise_version(shards.version().newest())?;
            }
            self.cluster.begin_placing().await;
            Ok(self.local.shards().counts().1)
        })
    }

    fn stopped(&self) -> anyhow::Result<()> {
        match self.local.shards().states_light().into_iter().find_map(|s| s.stopped) {
            Some(reason) => anyhow::bail!("the node cannot serve: {reason}"),
            None => Ok(()),
        }
    }

    async fn serve_alone(&self) -> anyhow::Result<()> {
        let settled = self.local.shards().changed().until(|| {
            let states = self.local.shards().states_light();
            states.iter().any(|s| s.stopped.is_some())
                || states.iter().all(|s| s.serving) && leave_no_gap(states.iter().flat_map(|s| &s.ranges))
        });
        if self.env.timer.timeout(SERVE_WAIT_MAX, settled).await.is_none() {
            anyhow::bail!("some shards did not begin to serve within {SERVE_WAIT_MAX:?}");
        }
        self.stopped()
    }

    /// Has this node, which holds all shards, given out ids to others?
    async fn joined_by_others(&self) -> Result<bool, Error> {
        if !self.cluster.liveness.is_alone() {
            return Ok(false);
        }
        let (_, records) = self.cluster.liveness.stored().await?;
        // Its own record is there because an id was about to be given out, whether or not anybody has used it yet.
        Ok(!records.is_empty())
    }

    async fn serve_among_others(&self) -> anyhow::Result<()> {
        for attempt in 0u32.. {
            self.stopped()?;
            self.cluster.exchange_news().await;
            self.cluster.admit(self.id).map_err(anyhow::Error::msg)?;
            if !self.cluster.router.knows_everything() {
                self.cluster.learn_routes().await;
            }
            // CK2: not even a lease is written with a clock that may be wrong.
            let fault = match self.cluster.clocks.fault() {
                None => match self.cluster.liveness.keep().await {
                    Ok(()) if !self.cluster.clocks.is_out() => return Ok(()),
                    Ok(()) => None,
                    Err(error) => Some(error.to_string()),
                },
                why => why,
            };
            if let Some(why) = fault
                && attempt % QUORUM_SAY_EVERY == 0
            {
                let live = self.cluster.live().len();
                tracing::info!(why, nodes_heard = live, "not serving yet");
            }
            self.env.timer.sleep(QUORUM_POLL).await;
        }
        unreachable!("the loop ends by returning")
    }

    /// Renews the lease; to be called every [`RENEW_EVERY`](crate::cluster::liveness::RENEW_EVERY).
    pub fn keep_lease(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.cluster.liveness.keep().await })
    }

    /// What is due now and then: leases, floors, recovery (the shards' background tasks), flushes and
    /// truncation. To be called every 50 to 250 ms.
    pub fn tick(&self, wal_bytes_max: u64, durable_engine: bool) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.cluster.tell_closed();
            let active = self.local.shards().active();
            match self.local.tick().await {
                // The leadership has just moved, and the new leader does this work.
                Ok(()) | Err(ShardError::NotLeader { .. } | ShardError::NotServed(_)) => {}
                Err(e) => anyhow::bail!("a shard's background tasks: {e}"),
            }
            if durable_engine {
                let wal_bytes: u64 = self.log.segments().iter().map(|s| s.live_bytes).sum();
                let fill = Fill::of(wal_bytes, wal_bytes_max);
                let flushed = self.flush_step(fill >= Fill::Full)?;
                let shards = if flushed { self.local.shards().all() } else { active };
                self.truncate_step(&shards, fill).await?;
            }
            Ok(())
        })
    }

    /// The next tick starts a flush, although the memtable is not full.
    pub fn flush_soon(&self) {
        self.flushes.lock().expect("nothing panics while it is held").wanted = true;
    }

    /// Starts a flush when it is time, and takes note of one that has finished: then true. Never waits.
    fn flush_step(&self, force: bool) -> anyhow::Result<bool> {
        let mut flushes = self.flushes.lock().expect("nothing panics while it is held");
        let done = flushes.asked.take_if(|(seq, _)| self.engine.flushed_seq() >= *seq);
        let flushed = done.is_some();
        if let Some((_, applied)) = done {
            let Flushes { held, truncated, .. } = &mut *flushes;
            *held = applied.into_iter().collect();
            truncated.retain(|shard, _| held.contains_key(shard));
        }
        if flushes.asked.is_none()
            && (std::mem::take(&mut flushes.wanted) || force || self.engine.needs_flush())
        {
            let applied = self.machine.written(); // before the request: the flush holds at least this
            if bank::has("log-truncated-unflushed") {
                flushes.held.extend(applied);
                return Ok(true);
            }
            let seq = self.engine.request_flush()?;
            flushes.asked = Some((seq, applied));
        }
        Ok(flushed)
    }

    /// Do all replicas hold what they may have acknowledged before the log was truncated (C9)? A shard that
    /// has a log and no replica yet does not: what created it was lost, and its leader will speak up. `None`: the
    /// store loop has ended.
    pub fn is_whole(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async move {
            let status = self.groups.status().await.ok()?;
            // What left its group has nothing to catch up with.
            let removed = self.local.shards().removed();
            let known = |shard: &ShardId| status.contains_key(shard) || removed.contains(shard);
            // Listed after the status: the group of a split that it covers may still be on its way (TH5).
            let are_born = self.local.shards().all().iter().all(|shard| status.contains_key(&shard.id()));
            let known = are_born && self.log.shards().iter().all(known);
            Some(known && !status.values().any(|s| s.recovering) && self.cluster.is_refilled().await)
        })
    }

    /// LT1: truncates logs as far as may be, and lets the leaders of shards with followers decide how far that is.
    async fn truncate_step(&self, shards: &[Arc<Shard>], fill: Fill) -> anyhow::Result<()> {
        let behind: Vec<(ShardMeta, LogIndex, LogIndex)> = {
            let flushes = self.flushes.lock().expect("nothing panics while it is held");
            let open = |s: &Arc<Shard>| {
                let (held, done) =
                    (*flushes.held.get(&s.id())?, flushes.truncated.get(&s.id()).copied().unwrap_or(0));
                (held > done).then(|| (s.meta(), held, done))
            };
            shards.iter().filter_map(open).collect()
        };
        if behind.is_empty() {
            return Ok(());
        }
        let several: Vec<ShardId> =
            behind.iter().filter(|b| !b.0.members.is_only(self.id)).map(|b| b.0.shard).collect();
        let status = match several.is_empty() {
            false => self
                .groups
                .status_of(several)
                .await
                .map_err(|_| anyhow::anyhow!("the store loop has ended"))?,
            true => BTreeMap::new(),
        };
        let nodes = Nodes { live: self.cluster.live(), slow: self.cluster.mesh.slow_nodes().collect() };
        let (mut now, mut proposals) = (Vec::new(), Vec::new());
        for (meta, flushed, done) in behind {
            if meta.members.is_only(self.id) {
                now.push((meta.shard, flushed));
                continue;
            }
            let allowed = flushed.min(meta.truncate_to);
            if allowed > done {
                now.push((meta.shard, allowed));
            }
            let Some(group) = status.get(&meta.shard).filter(|s| s.leader == Some(self.id)) else { continue };
            let fill = match fill {
                Fill::AtLimit => match self.log.entry_bytes(meta.shard) {
                    Err(isochrone_wal::Error::UnknownShard(_)) => continue, // It was removed meanwhile.
                    bytes => fill.for_shard(bytes?),
                },
                lower => lower,
            };
            let upto = truncate_to(group, &nodes, flushed, fill, self.tuning.keep_for_absent);
            // The entry that says so is not worth another one, nor is the mark of a quiet shard behind it.
            if upto > meta.truncate_to + 2 && (fill >= Fill::Full || upto >= meta.truncate_to + TRUNCATE_STEP)
            {
                proposals.push((meta.shard, upto));
            }
        }
        self.flushes.lock().expect("nothing panics while it is held").truncated.extend(now.iter().copied());
        self.groups.truncate(now);
        let proposed = proposals
            .into_iter()
            .map(|(shard, upto)| async move { (shard, self.local.propose_truncate(shard, upto).await) });
        for (shard, done) in futures_util::future::join_all(proposed).await {
            match done {
                Ok(()) | Err(ShardError::NotLeader { .. } | ShardError::NotServed(_)) => {}
                Err(e) => anyhow::bail!("truncating the log of shard {shard}: {e}"),
            }
        }
        Ok(())
    }

    /// What this node's queues, caches and tables hold. Not here: the log entries that the store loop caches (bounded for
    /// each group), what streams have not sent yet (bounded by the network), and the memory of SQL statements.
    pub fn memory_usage(&self) -> Vec<MemoryUsage> {
        let mut all = self.local.memory_usage();
        all.extend(self.groups.memory_usage());
        all.extend(self.cluster.router.memory_usage());
        all.push(self.cluster.incoming.memory_usage());
        all.push(self.store.coordinator().memory_usage());
        let memory = &self.env.memory;
        all.push(MemoryUsage {
            what: "clients.memory",
            entries: 0,
            entries_max: usize::MAX,
            bytes: memory.used(),
            bytes_max: memory.limit(),
        });
        all
    }

    /// Makes everything applied durable in the engine and lets the logs forget it, as far as they may: a clean stop, after
    /// which a start has little to replay. Blocks.
    pub fn flush_and_truncate(&self) -> anyhow::Result<()> {
        let applied: BTreeMap<ShardId, LogIndex> = self.machine.written().into_iter().collect();
        self.engine.flush()?;
        let upto = |m: ShardMeta| {
            let flushed = *applied.get(&m.shard)?;
            Some((m.shard, if m.members.is_only(self.id) { flushed } else { flushed.min(m.truncate_to) }))
        };
        self.groups.truncate(self.local.shards().list().into_iter().filter_map(upto).collect());
        self.flushes.lock().expect("nothing panics while it is held").held.extend(applied);
        Ok(())
    }

    /// One round of garbage collection. `ttl`: how long old versions are kept where no zone says it.
    ///
    /// # Errors
    /// The engine failed, or the meta range cannot be reached. The next round makes up for it.
    pub fn collect_garbage(
        &self,
        ttl: Duration,
        read_protected: ReadProtected,
    ) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move { self.collector.collect(self, ttl, read_protected).await })
    }
}
