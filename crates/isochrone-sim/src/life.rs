//! One life of a node: from opening its log to a power cut, or to the end of the run.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use isochrone_base::memory::Budget;
use isochrone_base::{NodeId, ShardId, task};
use isochrone_env::{Clock, Env, SplitMix64};
use isochrone_node::cluster::liveness::RENEW_EVERY;
use isochrone_node::cluster::{CLOCK_ERROR_MAX, NEWS_EVERY};
use isochrone_node::datadir::{self, Flag, Identity};
use isochrone_node::{Assembled, Node, NodeParts};
use isochrone_wal::{Log, Tail};

use crate::loops::Wiring;
use crate::net::{Mailbox, Port, receive, region};
use crate::operator::operator;
use crate::options::{Fault, Tuning};
use crate::skew::{SkewedClock, Slept};
use crate::time::{Tasks, sleep};
use crate::workload::{self, Gateway};
use crate::world::{Found, Phase, World};
use crate::{CLUSTER, STEP};

/// Wall time at which every run begins: 2024-01-01.
pub(crate) const EPOCH_US: u64 = 1_704_067_200_000_000;
/// What a node keeps beside its log.
pub(crate) const DIR: &str = "/data";
/// How often a node looks whether its log holds everything again.
pub(crate) const VOTE_RECOVERY_POLL: Duration = Duration::from_secs(1);
/// Raft's tick.
const TICK: Duration = Duration::from_millis(100);

/// How a node opens its log.
pub(crate) fn log_config(tuning: &Tuning) -> isochrone_wal::Config {
    let mut config = isochrone_wal::Config::new("/wal");
    config.segment_bytes = tuning.segment_bytes;
    config.batch_bytes_max = tuning.batch_bytes_max;
    config.preallocate_bytes = 64 << 10;
    config
}

/// A running node. Dropping it is the kill.
pub(crate) struct Life {
    pub(crate) node: Arc<Node>,
    state: Arc<State>,
    /// When it began, in the run's time.
    began: Duration,
    /// It was in vote recovery then, or it has once lost its data. So every blank replica that it makes is in
    /// vote recovery (C9).
    pub(crate) new_replicas_recover_votes: bool,
    /// Up to when it has run; and whether its machine sleeps since.
    ran: (Duration, bool),
    slept: Slept,
    tasks: Tasks,
}

/// How far a life has come.
#[derive(Default)]
struct State {
    /// Its SQL side, which stays for scripts when its own work is done.
    gateway: OnceLock<Arc<Gateway>>,
    /// What a check found.
    found: Mutex<Option<Found>>,
    /// What it is about.
    stage: Mutex<&'static str>,
    /// What was begun has ended, and new work succeeds.
    settled: AtomicBool,
    /// The last checks have passed.
    checked: AtomicBool,
    /// It is not in vote recovery.
    whole: AtomicBool,
    /// The filled replicas of which that was asked last.
    asked: Mutex<BTreeSet<ShardId>>,
}

impl Life {
    /// Opens the node's log and starts its tasks.
    pub(crate) fn begin(world: &Arc<World>, id: NodeId, life: u64, now: Duration) -> Result<Life, Found> {
        let tasks = Tasks::new().map_err(|e| e.to_string())?;
        let entered = tasks.runtime.enter();
        let machine = &world.machines[&id];
        let several = world.options.nodes > 1;
        let wall_us = EPOCH_US + now.as_micros() as u64;
        let error_us = if several { CLOCK_ERROR_MAX.as_micros() as u64 } else { 0 };
        let seed = world.options.seed;
        let slept = Slept::default();
        let clock =
            SkewedClock::new(tasks.time.clone(), wall_us, slept.clone(), world.skew(id).clone(), error_us);
        let clock: Arc<dyn Clock> = Arc::new(clock);
        let env = Env {
            disk: Arc::new(machine.disk.clone()),
            clock,
            random: Arc::new(SplitMix64::split(seed, &format!("node {id}.{life}"))),
            timer: Arc::new(tasks.time.clone()),
            memory: Budget::new(1 << 30, 256 << 20),
        };
        let draw = SplitMix64::split(seed, &format!("life {id}.{life}"));
        let tuning = &world.options.tuning;
        // Vote recovery outlives the process, as in a server.
        let dir = Path::new(DIR);
        let mut before_a_cut = |tail: &Tail| match tail {
            Tail::Cut { .. } if several => {
                datadir::set_flag(&env, dir, Flag::VoteRecovery, true).map_err(std::io::Error::other)
            }
            _ => Ok(()),
        };
        let (log, report) = Log::open_telling(env.disk.clone(), log_config(tuning), &mut before_a_cut)
            .map_err(|e| Found::new("SIM4", format!("the log of node {id} does not open: {e}")))?;
        let log_was_truncated = matches!(report.tail, Tail::Cut { .. });
        world.note("log opened", &[u64::from(id.0), life, u64::from(log_was_truncated)]);
        let has_flag = |flag| {
            datadir::has_flag(&env, dir, flag)
                .map_err(|e| Found::new("SIM4", format!("node {id} does not come up: {e}")))
        };
        let recovering = has_flag(Flag::VoteRecovery)?;
        let log_was_truncated = several && (log_was_truncated || recovering);

        let engine = machine
            .open_engine()
            .map_err(|e| Found::new("SIM4", format!("the rows of node {id} do not open: {e}")))?;
        let (wiring, handle) = Wiring::new(world, id, life);
        let mailbox = Arc::new(Mailbox::default());
        let port = Arc::new(Port { world: world.clone(), node: id, mailbox: mailbox.clone() });
        let Assembled { node, groups, recoverer } = Node::assemble(NodeParts {
            env: env.clone(),
            identity: Identity { cluster: CLUSTER, node: id, voters: world.founders() },
            engine: engine.clone(),
            log: log.reader(),
            log_was_truncated,
            trust_cut_log: false,
            log_end: report.end,
            dir: dir.into(),
            volatile: false,
            read_processor: None,
            locality: if world.options.regions {
                format!("region={}", region(id)).parse()?
            } else {
                Default::default()
            },
            groups: handle,
            network: port,
            address: world.address(id),
            sql: String::new(),
            snapshots: "/snapshots".into(),
            tuning: world.options.of_a_node(),
        })
        .map_err(|e| Found::new("SIM4", format!("node {id} does not come up: {e:#}")))?;
        // The node may have found that its log is behind its rows.
        let log_was_truncated = several && has_flag(Flag::VoteRecovery)?;
        let new_replicas_recover_votes = log_was_truncated || has_flag(Flag::Amnesic)?;
        wiring.run(world, &node, groups, log, engine);
        task::spawn(receive(world.clone(), id, mailbox.clone(), node.cluster.clone()));
        let state = Arc::new(State { whole: AtomicBool::new(!log_was_truncated), ..State::default() });
        for task in [
            ticks(world.clone(), node.clone(), draw),
            news(node.clone(), several),
            Box::pin(operator(world.clone(), node.clone(), life)),
            track_vote_recovery(node.clone(), state.clone(), log_was_truncated),
        ]
        .into_iter()
        .chain(node.cluster.background_tasks())
        {
            task::spawn(task);
        }
        task::spawn({
            let (world, node, state) = (world.clone(), node.clone(), state.clone());
            async move {
                let _recoverer = recoverer;
                if let Err(found) = work(&world, &node, life, &state).await {
                    *state.found.lock().expect("one thread") = Some(found);
                }
                std::future::pending::<()>().await;
            }
        });
        drop(entered);
        world.net.join(id, mailbox);
        Ok(Life { node, state, began: now, new_replicas_recover_votes, ran: (now, false), slept, tasks })
    }

    /// The node as SQL clients see it.
    pub(crate) fn gateway(&self) -> Result<Arc<Gateway>, String> {
        self.state
            .gateway
            .get()
            .cloned()
            .ok_or_else(|| format!("node {} has not begun to work", self.node.id))
    }

    /// Lets the node run up to a moment of the run. `Err`: a check failed.
    pub(crate) fn step(&mut self, now: Duration) -> Result<(), Found> {
        let (ran, asleep) = std::mem::replace(&mut self.ran, (now, false));
        if asleep {
            let slept = (now - ran).saturating_sub(STEP);
            self.slept.fetch_add(slept.as_nanos() as u64, Ordering::Relaxed);
        }
        let slept = Duration::from_nanos(self.slept.load(Ordering::Relaxed));
        let until = now - self.began - slept;
        // If it stood still, time has passed before it does anything.
        self.tasks.time.set(until.saturating_sub(STEP));
        self.tasks.run();
        self.tasks.time.set(until);
        match self.state.found.lock().expect("one thread").take() {
            Some(found) => Err(found),
            None => Ok(()),
        }
    }

    /// Its machine sleeps until the next step: timers stand still meanwhile.
    pub(crate) fn fall_asleep(&mut self) {
        self.ran.1 = true;
    }

    /// Runs a part of a script as one of the node's tasks; it ends with the node.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _ends_by_itself = self.tasks.runtime.spawn(task::boxed(task));
    }

    /// When it began.
    pub(crate) fn began(&self) -> Duration {
        self.began
    }

    /// Its monotonic clock.
    pub(crate) fn monotonic_ns(&self) -> u64 {
        self.node.env.clock.monotonic_ns()
    }

    /// What it is about, for a report.
    pub(crate) fn stage(&self) -> String {
        let states = self.node.local.shards().states_light();
        let prepared: usize = states.iter().map(|s| s.prepared).sum();
        let leading = states.iter().filter(|s| s.serving).count();
        let stage = *self.state.stage.lock().expect("one thread");
        // Of each shard: who takes part, what it has applied, and what its log holds; the leader's is marked.
        let shards: Vec<_> = states
            .iter()
            .map(|s| {
                let last = self.node.log.last_index(s.shard).unwrap_or_default();
                let mark = if s.leads.is_some() { "*" } else { "" };
                let merge = s.merge.as_ref().map(|merge| format!(" {merge:?}")).unwrap_or_default();
                format!("{}{mark} of {} at {} of {last}{merge}", s.shard, s.members, s.applied)
            })
            .collect();
        let recovery = if self.is_whole() { "" } else { "in doubt, " };
        format!(
            "{stage}, {recovery}{prepared} prepares, serves {leading} of {} shards ({})",
            states.len(),
            shards.join(", ")
        )
    }

    /// Has everything ended that was begun, and does new work succeed?
    pub(crate) fn is_settled(&self) -> bool {
        self.state.settled.load(Ordering::Relaxed)
    }

    /// Asks anew whether its log is whole: a look at it may be a second old.
    pub(crate) fn look_again(&self) {
        self.state.whole.store(false, Ordering::Relaxed);
    }

    /// Does its log lack nothing that it may have acknowledged, as far as is known?
    pub(crate) fn is_whole(&self) -> bool {
        self.state.whole.load(Ordering::Relaxed)
    }

    /// Was a replica filled since [`Life::is_whole`] was found out? It may still be in vote recovery.
    pub(crate) fn has_new_replicas(&self) -> bool {
        !filled(&self.node).is_subset(&self.state.asked.lock().expect("one thread"))
    }

    /// Have its last checks passed?
    pub(crate) fn is_checked(&self) -> bool {
        self.state.checked.load(Ordering::Relaxed)
    }
}

fn filled(node: &Node) -> BTreeSet<ShardId> {
    node.local.shards().all().iter().map(|shard| shard.id()).collect()
}

type BackgroundTask = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

/// What a server does every 100 ms; where the seed says so, with more flushes than it would.
fn ticks(world: Arc<World>, node: Arc<Node>, draw: SplitMix64) -> BackgroundTask {
    let often = world.options.rate(Fault::Flush) > 0;
    Box::pin(async move {
        loop {
            sleep(TICK).await;
            // A tick may fail on a shard that is splitting, moving or going down; the next one goes on.
            let _ = node.tick(if often && draw.below(4) == 0 { 0 } else { u64::MAX }, true).await;
            if draw.below(if often { 20 } else { 600 }) == 0 {
                let _ = node.flush_and_truncate();
            }
        }
    })
}

/// What a server says to others.
fn news(node: Arc<Node>, several: bool) -> BackgroundTask {
    Box::pin(async move {
        if !several {
            return;
        }
        loop {
            node.cluster.exchange_news().await;
            sleep(NEWS_EVERY).await;
        }
    })
}

/// Starts what a server does once it serves. As there, each job has its own task: one that waits for a quorum
/// holds no other up.
fn start_serving_tasks(world: &World, node: &Arc<Node>, life: u64) {
    if world.options.nodes > 1 {
        let (node, cluster) = (node.clone(), node.cluster.clone());
        task::spawn(async move { cluster.watch_deadlocks().await });
        task::spawn(async move {
            loop {
                sleep(RENEW_EVERY).await;
                let _tried_again = node.keep_lease().await;
            }
        });
    }
    if world.options.rate(Fault::Collect) > 0 {
        let (node, ttl) = (node.clone(), Duration::from_millis(world.options.tuning.ttl_ms));
        let draw = SplitMix64::split(world.options.seed, &format!("collect {}.{life}", node.id));
        task::spawn(async move {
            loop {
                sleep(TICK).await;
                if draw.below(100) == 0 {
                    let _tried_again = node
                        .collect_garbage(ttl, |store| Box::pin(isochrone_log::retention::protected(store)))
                        .await;
                }
            }
        });
    }
}

/// Forgets that the log was truncated when every group has got back what it may have lost. Looks on
/// afterwards: a group may find by itself that it lacks something.
fn track_vote_recovery(node: Arc<Node>, state: Arc<State>, mut recovering: bool) -> BackgroundTask {
    Box::pin(async move {
        loop {
            sleep(VOTE_RECOVERY_POLL).await;
            let asked = filled(&node);
            let Some(whole) = node.is_whole().await else { return };
            *state.asked.lock().expect("one thread") = asked;
            state.whole.store(whole, Ordering::Relaxed);
            if whole && recovering {
                // If it cannot be forgotten, the next life repeats vote recovery.
                let _ = datadir::set_flag(&node.env, Path::new(DIR), Flag::VoteRecovery, false);
                recovering = false;
            }
        }
    })
}

async fn work(world: &Arc<World>, node: &Arc<Node>, life: u64, state: &State) -> Result<(), Found> {
    let gateway = state.gateway.get_or_init(|| Gateway::new(node));
    let at = |stage| *state.stage.lock().expect("one thread") = stage;
    at("begins to serve");
    node.serve().await.map_err(|e| Found::new("SIM4", format!("node {} does not serve: {e:#}", node.id)))?;
    // Simulated nodes have their ids from the start. A real one asks for its id, and a sole founder takes a
    // schema lease before it answers.
    while world.options.nodes > 1 && node.cluster.liveness().leave_alone().await.is_err() {
        sleep(isochrone_node::cluster::liveness::RENEW_EVERY).await;
    }
    start_serving_tasks(world, node, life);
    if world.options.workloads.contains(&crate::options::Workload::Topics) || world.options.checks_progress()
    {
        workload::topics::start_background_tasks(gateway);
    }
    at("has clients");
    if world.phase() <= Phase::Chaos {
        workload::load(world, gateway, life).await?;
    }
    if world.phase() == Phase::Core {
        workload::settle(world, gateway, &at).await?;
        at("has settled");
        state.settled.store(true, Ordering::Relaxed);
        // The next thing that happens to this life is its end.
        return std::future::pending().await;
    }
    at("looks at everything");
    workload::last_checks(world, gateway).await?;
    state.checked.store(true, Ordering::Relaxed);
    Ok(())
}
