//! The last six hours of this node, in memory. A point asks no other node and reads no row.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::memory::Process;
use isochrone_base::sync::lock;
use isochrone_env::memory::ThisProcess;
use isochrone_sched::Latencies;

use super::Monitor;
use super::processor::ProcessorMeter;

pub(crate) const POINT_EVERY: Duration = Duration::from_secs(10);
const POINTS_MAX: usize = 6 * 360;

/// The time since the point before. Rates are per second.
#[derive(Clone, Copy, Default)]
pub(crate) struct Point {
    pub statements: f64,
    pub p99_us: f64,
    pub commits: f64,
    pub nodes_heard: f64,
    pub memory_bytes: f64,
    pub free_bytes: f64,
}

/// Oldest first.
pub(crate) type History = VecDeque<Point>;

impl Monitor {
    /// Adds a point every [`POINT_EVERY`], and gives the mesh the use of these cores. Never ends.
    pub async fn keep_history(self: Arc<Monitor>, cores: usize) {
        let mut processor = ProcessorMeter::new(cores);
        let (mut latencies, mut commits) = (Latencies::default(), 0);
        let mut ticks = tokio::time::interval(POINT_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let Some(node) = self.readiness.node() else { continue };
            if let Some(percent) = processor.sample(Duration::from_nanos(node.clock.monotonic_ns())) {
                node.cluster.mesh.set_processor_use(percent);
            }
            let all = self.database().map_or(latencies, |database| database.sessions().statement_latencies());
            let recent = all.since(&std::mem::replace(&mut latencies, all));
            let before = std::mem::replace(&mut commits, node.store.coordinator().commits());
            let point = Point {
                statements: recent.count() as f64 / POINT_EVERY.as_secs_f64(),
                p99_us: recent.percentile_us(99).unwrap_or(0) as f64,
                commits: commits.saturating_sub(before) as f64 / POINT_EVERY.as_secs_f64(),
                nodes_heard: node.cluster.live().len() as f64,
                memory_bytes: ThisProcess::open().map_or(0, |process| process.bytes()) as f64,
                free_bytes: node.env.disk.space(&self.data_dir).map_or(0, |(free, _)| free) as f64,
            };
            let mut history = lock(&self.history);
            if history.len() == POINTS_MAX {
                history.pop_front();
            }
            history.push_back(point);
        }
    }
}
