//! The layers below a gateway. A function that needs none of the gateway's own state takes only these.

use std::sync::{Arc, OnceLock, Weak};

use isochrone_base::{Bytes, version};
use isochrone_catalog::store::version_key;
use isochrone_env::{Env, Timer};
use isochrone_jobs::Jobs;
use isochrone_kv::{BoxFuture, KvStore};
use isochrone_log::Log;
use isochrone_topics::Topics;
use isochrone_types::{EPOCH_2000_US, Error, upgrade};

use crate::etcd::KeyStore;

/// Writes files for the exports of other gateways.
pub trait Exporter: Send + Sync {
    /// Answers a request of the kind [`crate::messages::EXPORT`].
    fn answer(self: Arc<Self>, request: Bytes) -> BoxFuture<'static, Result<Bytes, Error>>;
}

/// The store, and what other crates build on it.
pub struct Services {
    pub(crate) store: Arc<dyn KvStore>,
    pub(crate) env: Env,
    jobs: Arc<Jobs>,
    log: Arc<Log>,
    pub(crate) topics: Option<Arc<Topics>>,
    /// The keys of etcd's API, on a node that has a log.
    pub keys: OnceLock<Arc<dyn KeyStore>>,
    /// Set by the front end that runs exports.
    pub exporter: OnceLock<Weak<dyn Exporter>>,
}

impl Services {
    pub(crate) fn new(store: Arc<dyn KvStore>, env: Env) -> Services {
        let (jobs, topics) = (Jobs::new(store.clone(), env.clone()), Topics::new(store.clone(), env.clone()));
        Services {
            store,
            env,
            log: Log::new(jobs.clone(), version_key()),
            jobs,
            topics,
            keys: OnceLock::new(),
            exporter: OnceLock::new(),
        }
    }

    /// The cluster's jobs.
    pub fn jobs(&self) -> &Arc<Jobs> {
        &self.jobs
    }

    /// The global log.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// The layers below.
    pub fn store(&self) -> &Arc<dyn KvStore> {
        &self.store
    }

    /// Whether other nodes of the cluster are in other regions, as far as is known. It is good for speed only.
    pub fn spans_regions(&self) -> bool {
        self.store.placement().is_some_and(|placement| placement.spans_regions())
    }

    /// The outside world.
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// Waits.
    pub fn timer(&self) -> &Arc<dyn Timer> {
        &self.env.timer
    }

    /// The clock, in microseconds since 2000.
    pub fn now(&self) -> i64 {
        self.env.clock.wall().now_us as i64 - EPOCH_2000_US
    }

    /// This node's side of the topics. 0A000 before the upgrade is finished, and on a store without a log.
    pub fn topics(&self) -> Result<&Arc<Topics>, Error> {
        let topics = self.topics.as_ref().filter(|_| self.store().has_version(version::TOPICS));
        topics.ok_or_else(|| upgrade::unsupported("a topic"))
    }

    /// The keys of etcd's API, if the node has them and the cluster's version does.
    pub fn key_store(&self) -> Option<&dyn KeyStore> {
        self.keys.get().map(|keys| &**keys).filter(|_| self.store().has_version(version::SEQUENCES))
    }
}
