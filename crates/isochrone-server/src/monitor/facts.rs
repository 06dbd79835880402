//! The facts from which problems, metrics and the console are made. None holds a row or a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, try_join4};
use isochrone_backup::health::BackupHealth;
use isochrone_backup::job::Job;
use isochrone_backup::schedule::Schedule;
use isochrone_base::memory::Process;
use isochrone_base::{NodeId, Timestamp};
use isochrone_env::memory::ThisProcess;
use isochrone_gateway::subscription::Subscription;
use isochrone_host::running::Health as _;
use isochrone_log::slots::Slot;
use isochrone_node::Node;
use isochrone_node::cluster::mesh::Report;
use isochrone_placement::{Health, Status};
use isochrone_sched::Latencies;

use super::Monitor;

/// Longest wait for the records of jobs, slots and nodes.
const RECORDS_WAIT_MAX: Duration = Duration::from_secs(2);

/// What a node knows of itself. Gathering it waits for nothing.
#[derive(Default)]
pub(crate) struct NodeFacts {
    /// `None` until it takes part in a cluster.
    pub id: Option<NodeId>,
    /// By its clock.
    pub now: Timestamp,
    /// Why it does not serve.
    pub refusal: Option<String>,
    /// The free and all bytes of its disk.
    pub disk: Option<(u64, u64)>,
    /// The bytes that its process holds, and those that it may hold.
    pub memory: (u64, u64),
    /// How far its clock is from most others, at least.
    pub clock_offset: Duration,
    /// See [`isochrone_net::Security::expiries`].
    pub certificates: Vec<(&'static str, i64)>,
    pub is_compaction_behind: bool,
    pub latencies: Latencies,
    /// By consumer group and topic.
    pub consumer_lags: Vec<(String, String, i64)>,
    /// Its own report of links and vitals, and those that it has received lately.
    pub reports: Vec<Report>,
}

impl NodeFacts {
    /// The reports of the nodes that are up. That of a dead node outlasts it for a moment.
    pub fn live_reports(&self, status: &Status) -> Vec<Report> {
        self.reports.iter().filter(|report| status.is_up(report.node)).cloned().collect()
    }
}

/// What the meta range holds about backups, slots, subscriptions and leases.
#[derive(Clone)]
pub(crate) struct Records {
    /// When they were read.
    pub read: Timestamp,
    pub backups: BackupHealth,
    /// Without those of backups, which lag from one backup to the next by design.
    pub slots: Vec<Slot>,
    /// For each name of a subscription, whether one of that name is failing, in any database.
    pub subscriptions: BTreeMap<String, bool>,
    /// The nodes whose leases cannot be known to have ended.
    pub lingering: BTreeSet<NodeId>,
}

/// What a node knows of its cluster.
pub(crate) struct ClusterFacts {
    pub status: Status,
    /// Those read last. `None` if the meta range has never answered.
    pub records: Option<Records>,
    /// Commits a second of all nodes, since the facts before these.
    pub commit_rate: Option<u64>,
}

/// The time from one timestamp to a later one.
pub(crate) fn between(earlier: Timestamp, later: Timestamp) -> Duration {
    Duration::from_micros(later.micros().saturating_sub(earlier.micros()))
}

impl Monitor {
    pub fn node_facts(&self) -> NodeFacts {
        let facts = NodeFacts {
            refusal: self.readiness.health().err(),
            memory: (ThisProcess::open().map_or(0, |process| process.bytes() as u64), self.memory_limit),
            certificates: self.security.expiries(),
            latencies: self
                .database()
                .map(|database| database.sessions().statement_latencies())
                .unwrap_or_default(),
            consumer_lags: self
                .database()
                .and_then(|frontend| {
                    Some(isochrone_base::sync::lock(&frontend.database().topics().ok()?.lags).clone())
                })
                .unwrap_or_default(),
            ..NodeFacts::default()
        };
        let Some(node) = self.readiness.node() else { return facts };
        let least = |clock: isochrone_kv::ClockInfo| {
            Some(clock.offset_us?.unsigned_abs().saturating_sub(clock.offset_error_us?))
        };
        let mut offsets = Vec::from_iter(node.cluster.clocks().rows().into_iter().filter_map(least));
        offsets.sort_unstable();
        // The lower median: one wrong clock among the peers says nothing about this one.
        let offset_us = offsets.get(offsets.len().saturating_sub(1) / 2).copied().unwrap_or(0);
        NodeFacts {
            id: Some(node.id),
            now: node.clock.physical(),
            disk: node.env.disk.space(&self.data_dir),
            clock_offset: Duration::from_micros(offset_us),
            is_compaction_behind: node.engine.backpressure() != isochrone_base::Backpressure::None,
            reports: node.cluster.mesh.reports(),
            ..facts
        }
    }
}

impl Records {
    async fn read(node: &Node) -> Option<Records> {
        let liveness = &node.cluster.liveness;
        let store = liveness.is_renewed().then_some(&*node.store)?;
        let records =
            try_join4(Job::all(store), Schedule::all(store), Slot::all(store), Subscription::all(store));
        let all = join(records, liveness.lingering());
        let (records, lingering) = tokio::time::timeout(RECORDS_WAIT_MAX, all).await.ok()?;
        let ((jobs, schedules, mut slots, subscribed), lingering) = (records.ok()?, lingering.ok()?);
        slots.retain(|slot| !slot.is_for_backups());
        let backups = BackupHealth::of(&jobs, &schedules);
        let mut subscriptions = BTreeMap::new();
        for subscription in subscribed {
            *subscriptions.entry(subscription.name.clone()).or_default() |= subscription.is_failing();
        }
        Some(Records { read: node.clock.physical(), backups, slots, subscriptions, lingering })
    }
}

impl ClusterFacts {
    pub(super) async fn gather(node: &Node, before: Option<&ClusterFacts>) -> ClusterFacts {
        let (status, records) = join(node.cluster.status(), Records::read(node)).await;
        let commit_rate = before.map(|before| {
            let (old, new) = (commits(&before.status), commits(&status));
            let more: u64 = new.iter().filter_map(|(id, now)| now.checked_sub(*old.get(id)?)).sum();
            (more as f64 / between(before.status.survey.now, status.survey.now).as_secs_f64().max(0.001))
                as u64
        });
        ClusterFacts { status, records: records.or_else(|| before?.records.clone()), commit_rate }
    }
}

fn commits(status: &Status) -> BTreeMap<NodeId, u64> {
    let up = status.survey.nodes.iter().filter(|(_, node)| node.health < Health::Suspect);
    up.map(|(id, node)| (*id, node.commits)).collect()
}
