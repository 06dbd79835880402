//! Releases up to cluster version 3 have stored the rows and sequences of temporary relations. This removes
//! what their sessions have left.
//!
//!     table 4: node, oid of the schema, kind, id      a *marker*, with an empty value: see `Stored`
//!
//! Invariant TM3: what markers name is removed by the next sweep of their node, or of any node once theirs
//! has been dead for [`DEAD_US`].

use std::sync::{Arc, Weak};
use std::time::Duration;

use isochrone_base::KeyRange;
use isochrone_base::keyspace::table_range;
use isochrone_catalog::store;
use isochrone_env::Timer;
use isochrone_kv::{Isolation, KvStore, ScanOptions, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::database::Database;
use crate::sequences;

/// Table id of markers.
const MARKERS: u32 = 4;
/// A day. A node that is only cut off may come back with its sessions.
const DEAD_US: u64 = 86_400_000_000;
const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 1_000 };

/// What a marker names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stored {
    /// The rows under a table id.
    Rows(u32),
    /// The state of a sequence, by its counter.
    Sequence(u32),
}

/// Removes the temporary relations that sessions of any node have left behind (TM3), until the database is
/// gone.
pub(crate) async fn keep_sweeping(db: Weak<Database>, timer: Arc<dyn Timer>) {
    const RETRY: Duration = Duration::from_secs(2);
    const EVERY: Duration = Duration::from_secs(300);
    let mut wait = RETRY;
    loop {
        timer.sleep(wait).await;
        let Some(db) = db.upgrade() else { return };
        wait = sweep_all(&db)
            .await
            .inspect_err(|error| tracing::debug!(%error, "a sweep of temporary tables will be retried"))
            .map_or(RETRY, |()| EVERY);
    }
}

/// The keys of all markers.
pub(crate) fn markers() -> KeyRange {
    table_range(MARKERS)
}

/// The node, the oid of the schema, and what the marker names.
pub(crate) fn decode_marker(key: &[u8]) -> Result<(u32, u32, Stored), Error> {
    let numbers: Vec<u32> = key[1..].as_chunks().0.iter().map(|n| u32::from_be_bytes(*n)).collect();
    let [_, node, schema, kind, id] = numbers[..] else {
        return Err(Error::corrupted("the marker of a temporary relation"));
    };
    Ok((node, schema, if kind == 0 { Stored::Rows(id) } else { Stored::Sequence(id) }))
}

/// Sweeps the markers of all nodes once.
pub async fn sweep_all(db: &Database) -> Result<(), Error> {
    let (store, mut rest) = (db.store(), Some(markers()));
    while let Some(range) = rest {
        let mut txn =
            store.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
        let (page, mut nodes) = (txn.scan(&range, PAGE).await.map_err(kv_error)?, Vec::new());
        for (key, _) in page.rows {
            let (node, _, stored) = decode_marker(&key)?;
            let own = node == store.node().0;
            if !own && nodes.is_empty() {
                nodes = store.nodes().await.map_err(kv_error)?;
            }
            if !own
                && nodes.iter().any(|n| {
                    n.node.0 == node && n.expires.is_none_or(|end| end > store.now().minus_micros(DEAD_US))
                })
            {
                continue;
            }
            match stored {
                Stored::Rows(id) => store.clear_range(table_range(id)).await.map_err(kv_error)?,
                Stored::Sequence(id) => remove_sequence(db, id).await?,
            }
            txn.put(key.to_vec(), None).map_err(kv_error)?;
        }
        txn.commit().await.map_err(kv_error)?;
        rest = page.rest;
    }
    Ok(())
}

async fn remove_sequence(db: &Database, oid: u32) -> Result<(), Error> {
    for prefix in [store::sequence_key(oid), sequences::counters_prefix(oid)] {
        delete(&**db.store(), KeyRange::prefix(&prefix)).await.map_err(kv_error)?;
    }
    Ok(())
}

async fn delete(store: &dyn KvStore, range: KeyRange) -> Result<(), isochrone_kv::Error> {
    let mut rest = Some(range);
    while let Some(range) = rest {
        let mut txn = store.begin(TxnOptions::default());
        let page = txn.scan(&range, PAGE).await?;
        page.rows.iter().try_for_each(|(key, _)| txn.put(key.to_vec(), None))?;
        txn.commit().await?;
        rest = page.rest;
    }
    Ok(())
}
