//! What a gateway keeps for parallel queries: a count of its workers, and whoever runs the fragments that
//! other gateways send. This crate knows no plans, so that is an interface.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use isochrone_base::{Bytes, NodeId};
use isochrone_kv::BoxFuture;

use crate::database::Database;

/// The first bytes of a message about fragments: the version of the encoding, and the kind.
pub const HEAD: [u8; 2] = [crate::messages::VERSION, 112];

/// Runs parts of other gateways' queries.
pub trait Server: Send + Sync {
    /// Answers a message that begins with [`HEAD`].
    fn answer(
        self: Arc<Self>,
        db: Arc<Database>,
        from: NodeId,
        message: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// See the module.
#[derive(Default)]
pub struct Fragments {
    server: OnceLock<Arc<dyn Server>>,
    workers: Arc<AtomicU32>,
}

/// One of the workers of this gateway's statements, until it is dropped.
pub struct WorkerSlot(Arc<AtomicU32>);

impl Drop for WorkerSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Fragments {
    /// Only the first call counts.
    pub fn set_server(&self, server: Arc<dyn Server>) {
        let _second = self.server.set(server);
    }

    /// A slot for one more worker, unless there are so many already.
    pub fn add_worker(&self, workers_max: u32) -> Option<WorkerSlot> {
        let before =
            self.workers.try_update(Relaxed, Relaxed, |count| (count < workers_max).then_some(count + 1));
        before.ok().map(|_| WorkerSlot(self.workers.clone()))
    }

    pub(crate) async fn answer(
        &self,
        db: &Arc<Database>,
        from: NodeId,
        message: Bytes,
    ) -> Result<Bytes, String> {
        let server = self.server.get().ok_or("this node is starting")?;
        server.clone().answer(db.clone(), from, message).await
    }
}
