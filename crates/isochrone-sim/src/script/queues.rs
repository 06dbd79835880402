//! A schedule in which a job comes and goes among deleted rows, which scans have learned to skip.

use isochrone_base::{KeyRange, Timestamp};
use isochrone_kv::{Error, KvStore, ScanOptions, Snapshot, TxnOptions};

use super::commits::{GATEWAY, open};
use super::{bytes, ledger_key};
use crate::Tuning;

/// Scans find the job while it is there, and afterwards at a timestamp at which it was (DD3).
pub fn job_among_deleted_rows(seed: u64) -> Result<(), String> {
    let mut stage = open(seed, Tuning::USUAL)?;
    let counts = stage.play(GATEWAY, "the job is done", |node| async move {
        let store = &*node.store;
        write(store, 1..6, false).await?;
        let before = count(store, Snapshot::Now).await?;
        let inserted = write(store, 3..4, true).await?;
        let during = count(store, Snapshot::Now).await?;
        write(store, 3..4, false).await?;
        let after = count(store, Snapshot::Now).await?;
        Ok::<_, Error>([before, during, after, count(store, Snapshot::At(inserted)).await?])
    })?;
    match counts.map_err(|e| format!("a transaction failed: {e}"))? {
        [0, 1, 0, 1] => Ok(()),
        counts => Err(format!("DD3: the scans found {counts:?} jobs")),
    }
}

async fn write(store: &dyn KvStore, ids: std::ops::Range<u64>, alive: bool) -> Result<Timestamp, Error> {
    let mut txn = store.begin(TxnOptions::default());
    for id in ids {
        txn.put(ledger_key(id), alive.then(|| bytes(1)))?;
    }
    txn.commit().await
}

async fn count(store: &dyn KvStore, snapshot: Snapshot) -> Result<usize, Error> {
    let mut txn = store.begin(TxnOptions { snapshot, ..TxnOptions::default() });
    let queue = KeyRange::new(ledger_key(1), ledger_key(9));
    Ok(txn.scan(&queue, ScanOptions { reverse: false, rows_max: 1_000 }).await?.rows.len())
}
