//! The epochs by which nodes close the timestamps of their quiet shards: read by their node, fenced by its successors. The rules are
//! QS1 to QS4 in `isochrone_shard::reads::quiet`.
//!
//!     key `e` node id     the number of its epoch; no row: 0
//!
//! It is not the epoch of the node's lease (`liveness`): a fence would end that, and with it the node's transactions and advisory locks.
//!
//! How it fails: each attempt is given up after [`WAIT_MAX`], and may be repeated.

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::codec::{DecodeError, Reader, put_ts};
use isochrone_base::{NodeId, Timestamp, keyspace, version};
use isochrone_kv::{Error, KvStore, KvTxn, Lock, Snapshot, TxnOptions};
use isochrone_shard::reads::quiet::{Epoch, QuietNews};

use super::Cluster;
use super::background::OFTEN;
use super::message::{Kind, Message};

/// The pause between rounds. With the closing lag and two round trips between continents it stays below the 2 s of
/// `follower_read_timestamp()`.
pub(super) const CLOSE_EVERY: Duration = Duration::from_millis(750);
/// Longest wait for the meta range.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Failed fences before the log says so, once. One or two fail in any failover of the meta range.
const WARN_AFTER: u64 = 3;

impl Message for QuietNews {
    fn put(&self, out: &mut Vec<u8>) {
        put_ts(out, self.closed);
        self.shards.put(out);
    }

    fn take(r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(QuietNews { closed: r.ts()?, shards: Vec::take(r)? })
    }
}

async fn epoch_of(txn: &mut dyn KvTxn, node: NodeId) -> Result<u64, Error> {
    let row = txn.get(&keyspace::epoch_key(node), Lock::None).await?;
    row.map_or(Ok(0), u64::decode).map_err(|e| Error::Internal(format!("the epoch of node {node}: {e}")))
}

impl Cluster {
    /// Reads this node's epoch, and tells the replicas of its quiet shards how far they are closed.
    pub(super) async fn close_quiet(&self) -> Result<(), Error> {
        let has_a_clock = self.clock.is_set() && !self.clocks.is_out();
        if self.local.is_alone() || self.led() == 0 || !has_a_clock || !self.version().has(version::QUIET) {
            return Ok(());
        }
        let (store, shards) = (self.store()?, self.local.shards());
        // No later than is needed: that far the meta range's own read limit reaches without another entry.
        let lag_us = shards.config().closed_lag.as_micros() as u64;
        let at = self.clock.latest().minus_micros(lag_us).min(store.now());
        let mut txn =
            store.begin(TxnOptions { snapshot: Snapshot::At(at), read_only: true, ..TxnOptions::default() });
        let number = self.within(WAIT_MAX, epoch_of(&mut *txn, self.identity.node)).await?;
        for (node, news) in shards.close_quiet(number, txn.read_ts()) {
            // Lost: a later one says more.
            let _sent = self.network.send(node, Kind::Quiet.wrap(&news.encode()));
        }
        Ok(())
    }

    /// Fences the epochs that new leaders on this node wait for. Never ends.
    pub(super) async fn fence_predecessors(self: Arc<Cluster>) {
        let (shards, mut failures) = (self.local.shards(), 0_u64);
        loop {
            let awaited = shards.awaited_fences();
            if awaited.is_empty() {
                failures = 0;
                shards.fence_wanted().await;
            }
            for epoch in awaited {
                match self.within(WAIT_MAX, self.fence(epoch)).await {
                    Ok(at) => shards.fenced(epoch, at),
                    Err(error) => {
                        failures += 1;
                        if failures == WARN_AFTER {
                            tracing::warn!(%error, "idle shards that have a new leader here wait for the meta range");
                        }
                        self.env.timer.sleep(OFTEN).await;
                    }
                }
            }
        }
    }

    /// Answers a timestamp from which on the node has a higher epoch.
    async fn fence(&self, epoch: Epoch) -> Result<Timestamp, Error> {
        let mut txn = self.store()?.begin(TxnOptions::default());
        if epoch_of(&mut *txn, epoch.node).await? > epoch.number {
            return Ok(txn.read_ts());
        }
        txn.put(keyspace::epoch_key(epoch.node), Some(epoch.number.saturating_add(1).encode().into()))?;
        txn.commit().await
    }
}
