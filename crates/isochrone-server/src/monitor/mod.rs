//! What a node tells operators about itself and its cluster, also while either does not serve.
//!
//!     facts     what is gathered
//!     links     the links that are cut, unstable or slow
//!     processor how much of its cores the process uses
//!     problems  what of that needs attention, with remedies
//!     metrics   the same facts for Prometheus
//!     history   samples for graphs, and the copies of other nodes' records
//!     conditions  events for the beginning and the end of problems
//!     grants    those that may reach further than was meant
//!     doctor    the answer to `isochrone doctor`
//!
//! The cluster is surveyed only when somebody asks, and all who ask share a survey.

mod conditions;
mod doctor;
mod facts;
mod grants;
mod history;
pub(crate) mod links;
mod metrics;
mod problems;
mod processor;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_net::Security;
use isochrone_sql::session::Frontend;
use metrics_exporter_prometheus::PrometheusHandle;

pub(crate) use self::facts::{ClusterFacts, NodeFacts};
pub(crate) use self::history::{COMPLETE_AFTER_SECONDS, now_s};
pub(crate) use self::metrics::describe_counters;
pub(crate) use self::problems::problems;
use crate::readiness::Readiness;

/// How old the facts of the cluster may be for a scrape, and how long it waits for newer ones.
const SCRAPE_AGE_MAX: Duration = Duration::from_secs(2);
const SCRAPE_WAIT_MAX: Duration = Duration::from_secs(3);

/// See the module.
pub(crate) struct Monitor {
    pub readiness: Arc<Readiness>,
    security: Arc<Security>,
    recorder: PrometheusHandle,
    data_dir: PathBuf,
    /// Bytes that the process may hold.
    memory_limit: u64,
    database: OnceLock<Weak<Frontend>>,
    /// The last facts of the cluster, and when they were complete by the monotonic clock.
    last: Mutex<Option<(Arc<ClusterFacts>, Duration)>>,
    surveying: tokio::sync::Mutex<()>,
}

impl Monitor {
    pub fn new(
        readiness: Arc<Readiness>,
        security: Arc<Security>,
        recorder: PrometheusHandle,
        data_dir: PathBuf,
        memory_limit: u64,
    ) -> Arc<Monitor> {
        let (database, last, surveying) = Default::default();
        Arc::new(Monitor { readiness, security, recorder, data_dir, memory_limit, database, last, surveying })
    }

    /// The node serves SQL from now on. Once.
    pub fn open(&self, database: &Arc<Frontend>) {
        let _second = self.database.set(Arc::downgrade(database));
    }

    pub fn database(&self) -> Option<Arc<Frontend>> {
        self.database.get()?.upgrade()
    }

    /// Facts that are at most this old. `None` until the node takes part in a cluster, and after its removal.
    pub async fn cluster_facts(&self, age_max: Duration) -> Option<Arc<ClusterFacts>> {
        let node = self.readiness.node().filter(|node| !node.cluster.is_fenced(node.id))?;
        let now = || Duration::from_nanos(node.clock.monotonic_ns());
        let asked = now();
        let _one = self.surveying.lock().await;
        let last = lock(&self.last).clone();
        if let Some((facts, _)) = last.as_ref().filter(|(_, at)| *at + age_max >= asked) {
            return Some(facts.clone());
        }
        let facts = Arc::new(ClusterFacts::gather(node, last.as_ref().map(|(facts, _)| &**facts)).await);
        *lock(&self.last) = Some((facts.clone(), now()));
        Some(facts)
    }

    /// The page `/metrics`. It comes in time during an outage too, then with the facts of an earlier scrape.
    pub async fn scrape(self: &Arc<Monitor>) -> String {
        let this = self.clone();
        let surveying = tokio::spawn(async move { this.cluster_facts(SCRAPE_AGE_MAX).await });
        let _goes_on = tokio::time::timeout(SCRAPE_WAIT_MAX, surveying).await;
        self.metrics_page()
    }

    fn metrics_page(&self) -> String {
        let cluster = lock(&self.last).clone().map(|(facts, _)| facts);
        self.recorder.render() + &metrics::render(&self.node_facts(), cluster.as_deref())
    }
}
