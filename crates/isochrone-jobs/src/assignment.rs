//! Ownership that is recorded by the transaction that creates a job, and never passes to another node.
//!
//! The row holds a version, the node and the epoch of its schema lease. Unlike a claim, it also counts while
//! writes from an earlier process of that node may still arrive.

use std::sync::Arc;

use isochrone_base::sync::lock;
use isochrone_base::{Key, NodeId};
use isochrone_kv::{KvTxn, Lock, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::Jobs;

const VERSION: u8 = 1;

/// This gateway owns the job until the value is dropped.
pub struct Assignment {
    jobs: Arc<Jobs>,
    key: Key,
}

impl Assignment {
    /// Writes the row. The transaction that ends the job deletes it.
    pub fn begin(jobs: &Arc<Jobs>, txn: &mut dyn KvTxn, key: Key) -> Result<Assignment, Error> {
        let mut row = vec![VERSION];
        row.extend_from_slice(&jobs.store.node().0.to_be_bytes());
        row.extend_from_slice(&jobs.store.lease_epoch().to_be_bytes());
        txn.put(key.clone(), Some(row.into())).map_err(kv_error)?;
        // Before the transaction commits, so that this gateway never takes the job for an orphan.
        lock(&jobs.assignments).insert(key.clone());
        Ok(Assignment { jobs: jobs.clone(), key })
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        lock(&self.jobs.assignments).remove(&self.key);
        self.jobs.wake();
    }
}

/// Whether the owner may still be at work. Fails if the liveness records cannot be read.
pub(crate) async fn is_held(jobs: &Jobs, key: &Key) -> Result<bool, Error> {
    if lock(&jobs.assignments).contains(key) {
        return Ok(true);
    }
    let mut txn = jobs.store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    // Without a row it was left by a version that did not write them.
    let Some(row) = txn.get(key, Lock::None).await.map_err(kv_error)? else { return Ok(false) };
    let [VERSION, a, b, c, d, epoch @ ..] = &row[..] else {
        return Err(Error::corrupted("the owner of a job"));
    };
    let node = NodeId(u32::from_be_bytes([*a, *b, *c, *d]));
    let epoch: [u8; 8] = epoch.try_into().map_err(|_| Error::corrupted("the owner of a job"))?;
    let epoch = u64::from_be_bytes(epoch);
    if node == jobs.store.node() && epoch == jobs.store.lease_epoch() {
        return Ok(false);
    }
    let nodes = jobs.store.nodes().await.map_err(kv_error)?;
    let record = nodes.iter().find(|n| n.node == node);
    Ok(record.is_some_and(|n| (n.live && n.epoch == epoch) || n.lease_before))
}
