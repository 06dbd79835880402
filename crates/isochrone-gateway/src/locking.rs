//! The locks of a gateway, and the tasks that watch their waits. Row locks are at the shards.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::advisory::NodeAdvisory;
use crate::gateways::Freezes;
use crate::locks::TableLocks;
use crate::services::Services;
use crate::waits::Detector;

/// See the module.
pub struct Locking {
    pub(crate) tables: TableLocks,
    pub(crate) freezes: Freezes,
    pub(crate) advisory: Arc<NodeAdvisory>,
    pub(crate) deadlocks: Detector,
    pub(crate) logging: Arc<Notify>,
}

impl Locking {
    pub(crate) fn new(Services { store, env, .. }: &Services) -> Locking {
        let tables = TableLocks::default();
        let advisory = Arc::new(NodeAdvisory::new(store.clone(), env.clone(), tables.wait_began().clone()));
        Locking {
            tables,
            advisory,
            freezes: Freezes::default(),
            deadlocks: Detector::default(),
            logging: Arc::default(),
        }
    }

    /// A session has turned `log_lock_waits` on.
    pub fn log_waits(&self) {
        self.logging.notify_one();
    }
}
