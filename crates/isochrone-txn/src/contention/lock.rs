//! The lock through which all gateways share a queue. It has a key and an owner of its own (CQ3).

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, Timestamp, TxnId};
use isochrone_shard::api::{self, LockMode, Locked, ShardClient};

/// It is released when this is dropped, whatever became of the request.
pub(super) struct QueueLock {
    client: Arc<dyn ShardClient>,
    owner: TxnId,
    key: Key,
}

impl QueueLock {
    /// For a block's place in the queue of a row or an index.
    pub(super) fn new(client: &Arc<dyn ShardClient>, txn: TxnId, of: &[u8]) -> QueueLock {
        // Ids are random, so this one is as unique.
        QueueLock { client: client.clone(), owner: TxnId(!txn.0), key: [of, b"queue"].concat() }
    }

    pub(super) async fn acquire(&self, wait_max: Duration) -> Result<Locked, api::Error> {
        self.client.lock(self.owner, &self.key, LockMode::Update, Timestamp::MAX, wait_max).await
    }
}

impl Drop for QueueLock {
    fn drop(&mut self) {
        self.client.unlock(self.owner, std::slice::from_ref(&self.key));
    }
}
