//! Keeps the history for the console: measures this node, copies the records of the others, and saves all of
//! them. A sample asks no other node and reads no row.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join4;
use isochrone_base::memory::Process;
use isochrone_base::sync::lock;
use isochrone_base::version;
use isochrone_env::memory::ThisProcess;
use isochrone_env::os::tick;
use isochrone_node::history::file::HistoryFile;
use isochrone_node::history::{Measure, SAMPLE_SECONDS, Subject};
use isochrone_node::{Node, blocking};
use isochrone_sched::Latencies;

use super::Monitor;
use super::processor::ProcessorMeter;

/// How long after the end of a period its samples are copied. By then the other nodes have taken theirs.
const COPY_DELAY_SECONDS: u64 = 2;
/// How long after the end of a period this node can expect to have the samples of all.
pub(crate) const COMPLETE_AFTER_SECONDS: u64 = COPY_DELAY_SECONDS + 2;
const SAVE_EVERY: Duration = Duration::from_secs(2);
const SAVE_RETRY_AFTER: Duration = Duration::from_secs(300);

/// The node's time, in seconds since 1970.
pub(crate) fn now_s(node: &Node) -> u64 {
    node.env.clock.wall().now_us / 1_000_000
}

/// Waits until so many seconds have passed since the end of the next period, and returns that end.
async fn next_period(node: &Node, delay_s: u64) -> u64 {
    let period = || now_s(node).saturating_sub(delay_s) / SAMPLE_SECONDS;
    let present = period();
    while period() == present {
        tick(Duration::from_secs(1)).await;
    }
    period() * SAMPLE_SECONDS
}

impl Monitor {
    /// Ends after `stop`, when the history is saved. It also gives the mesh the use of these cores.
    pub async fn keep_history(
        self: Arc<Monitor>,
        node: Arc<Node>,
        cores: usize,
        stop: impl Future<Output = ()>,
    ) {
        let (disk, dir) = (node.env.disk.clone(), self.data_dir.clone());
        let Ok((file, stored)) = blocking(move || HistoryFile::open(disk, &dir)).await else { return };
        {
            let mut history = lock(&node.cluster.history);
            let newer = std::mem::replace(&mut *history, stored);
            newer.nodes.iter().for_each(|(of, records)| history.add(*of, records));
        }
        let started = format!("Node {} has started, with Isochrone {}.", node.id, env!("CARGO_PKG_VERSION"));
        node.cluster.record_event(Subject::Node, started);
        let file = Arc::new(Mutex::new(file));
        let saving = async {
            loop {
                tick(SAVE_EVERY).await;
                if let Err(error) = save(&node, &file).await {
                    tracing::warn!(error, "the console's history was not saved; this is tried again");
                    tokio::time::sleep(SAVE_RETRY_AFTER).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = stop => {}
            _ = join4(self.sample(&node, cores), self.watch_conditions(&node), copy(&node), saving) => {}
        }
        node.cluster.record_event(Subject::Node, format!("Node {} is stopping.", node.id));
        let _dispensable = save(&node, &file).await;
    }

    async fn sample(&self, node: &Node, cores: usize) {
        let monotonic = || Duration::from_nanos(node.clock.monotonic_ns());
        let (mut began, mut latencies, mut commits) = (monotonic(), Latencies::default(), 0);
        let mut processor = ProcessorMeter::new(cores);
        processor.sample(began);
        loop {
            let end_s = next_period(node, 0).await;
            let now = monotonic();
            let seconds = now.saturating_sub(std::mem::replace(&mut began, now)).as_secs_f32().max(1.0);
            let percent =
                processor.sample(now).inspect(|percent| node.cluster.mesh.set_processor_use(*percent));
            let all = self.database().map_or(latencies, |database| database.sessions().statement_latencies());
            let recent = all.since(&std::mem::replace(&mut latencies, all));
            let before = std::mem::replace(&mut commits, node.store.coordinator().commits());
            let values = Measure::ALL.map(|measure| match measure {
                Measure::Statements => recent.count() as f32 / seconds,
                Measure::Commits => commits.saturating_sub(before) as f32 / seconds,
                Measure::LatencyUs => recent.percentile_us(99).unwrap_or(0) as f32,
                Measure::Processor => percent.unwrap_or(0) as f32,
                Measure::MemoryBytes => ThisProcess::open().map_or(0, |process| process.bytes()) as f32,
                Measure::FreeBytes => node.env.disk.space(&self.data_dir).map_or(0, |(free, _)| free) as f32,
                Measure::SyncUs => node.cluster.mesh.vitals().sync.unwrap_or_default().as_micros() as f32,
                Measure::Leaders => node.cluster.news().leaders as f32,
            });
            lock(&node.cluster.history).measure(node.id, node.env.clock.wall().now_us, end_s, values);
        }
    }
}

async fn copy(node: &Node) {
    loop {
        next_period(node, COPY_DELAY_SECONDS).await;
        node.cluster.copy_histories().await;
    }
}

async fn save(node: &Node, file: &Arc<Mutex<HistoryFile>>) -> Result<(), String> {
    if !node.engine.version().has(version::HISTORY) {
        return Ok(());
    }
    let (cluster, file) = (node.cluster.clone(), file.clone());
    blocking(move || lock(&file).save(&cluster.history)).await?.map_err(|error| error.to_string())
}
