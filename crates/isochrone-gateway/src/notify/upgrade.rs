//! Before cluster version 4, all databases share one queue. Listeners read it beside their database's own,
//! until a *fence* closes it.
//!
//!     00 'q' 'h' deadline id      header: the clock when COMMIT began, the database
//!     00 'q' 'b' deadline id      body
//!     00 'Q'                      the fence, with an empty value
//!
//! Invariant NF5: whoever writes to the shared queue locks the fence, and has found it absent. So a read that
//! sees the fence sees the last of these commits too, even if their gateway has not heard of the upgrade.

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Key, Timestamp, bank, keyspace, version};
use isochrone_jobs::state;
use isochrone_kv::{KvStore, KvTxn, Lock, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use super::Notifier;

/// What the keys of the shared queue begin with.
pub(super) fn shared_queue() -> Key {
    keyspace::NOTIFICATION.to_vec()
}

/// Does this transaction have to write to the shared queue?
pub(super) async fn writes_shared_queue(store: &dyn KvStore, txn: &mut dyn KvTxn) -> Result<bool, Error> {
    if store.has_version(version::REGIONS) {
        return Ok(false);
    }
    let mode = if bank::has("shared-queue-not-fenced") { Lock::None } else { Lock::Share };
    Ok(txn.get(&keyspace::NOTIFICATION_FENCE, mode).await.map_err(kv_error)?.is_none())
}

impl Notifier {
    /// Writes the fence, unless that is too early or known to be done. After a failure the next read does it.
    pub(super) async fn close_shared_queue(&self) {
        if self.store.has_version(version::REGIONS) && lock(&self.fence_seen).is_none() {
            let written =
                state::update(&*self.store, &keyspace::NOTIFICATION_FENCE, |_| Ok(Some(Bytes::new())));
            if let Err(error) = written.await {
                tracing::debug!(%error, "the shared queue of notifications is not closed yet");
            }
        }
    }

    /// Finds the fence before there is a listener, which then needs no meta range.
    pub(crate) async fn leave_shared_queue(&self) -> Result<(), Error> {
        let is_due = self.store.has_version(version::REGIONS) && lock(&self.fence_seen).is_none();
        if is_due && !bank::has("first-listener-needs-the-meta-range") {
            self.close_shared_queue().await;
            let mut txn = self.store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
            self.reads_shared_queue(&mut *txn, Timestamp::MAX).await?;
        }
        Ok(())
    }

    /// May the shared queue have commits above `from`? `txn` is about to read them.
    pub(super) async fn reads_shared_queue(
        &self,
        txn: &mut dyn KvTxn,
        from: Timestamp,
    ) -> Result<bool, Error> {
        let mut seen = *lock(&self.fence_seen);
        if seen.is_none()
            && self.store.has_version(version::REGIONS)
            && txn.get(&keyspace::NOTIFICATION_FENCE, Lock::None).await.map_err(kv_error)?.is_some()
        {
            seen = Some(*lock(&self.fence_seen).get_or_insert(txn.read_ts()));
        }
        Ok(seen.is_none_or(|seen| from < seen && !bank::has("shared-queue-left-early")))
    }
}
