//! The temporary schema of a session. Its descriptors live in the session's memory and are laid over the committed catalog,
//! so DDL on them takes no lock and tells no other gateway. The rows of its tables stay at this node.
//! So do the counters of its sequences. Releases up to cluster version 3 have stored both.
//!
//!     table 4: node, oid of the schema, kind, id      a *marker*, with an empty value: see `Stored`
//!
//! Invariants
//!   TM1  No stored descriptor refers to a temporary object.
//!   TM2  A committed temporary sequence has a marker, which the same transaction wrote.
//!        The marker stays until the session knows that the sequence is dropped.
//!   TM3  What markers name is removed when their session ends; failing that, by the next sweep of their node, or of any node
//!        once theirs has been dead for [`DEAD_US`].
//!
//! Missing: other sessions do not see what depends on their objects. They can drop a table that a temporary view reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use isochrone_base::keyspace::{index_prefix, table_range};
use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange};
use isochrone_catalog::codec::Descriptor;
use isochrone_catalog::descriptor::SchemaDescriptor;
use isochrone_catalog::schemas::ALIAS;
use isochrone_catalog::{CatalogSnapshot, store};
use isochrone_env::Timer;
use isochrone_kv::{Isolation, KvStore, ScanOptions, TemporaryRows, TxnOptions};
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
    /// The rows under a table id. Only releases up to cluster version 3 have stored them.
    Rows(u32),
    /// The state of a sequence, by its counter.
    Sequence(u32),
}

/// Oids of the temporary schemas whose sessions live at this gateway.
#[derive(Default)]
pub struct LiveSchemas(Mutex<BTreeSet<u32>>);

impl LiveSchemas {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<u32>> {
        self.0.lock().expect("no panic while the lock is held")
    }
}

/// Keeps sweeps away from a schema, and starts one when it is dropped.
#[derive(Debug)]
struct Guard {
    db: Weak<Database>,
    oid: u32,
    /// Of the keys of its markers.
    prefix: Key,
}

impl Drop for Guard {
    fn drop(&mut self) {
        let Some(db) = self.db.upgrade() else { return };
        db.cleanup.temporary_schemas.lock().remove(&self.oid);
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let range = KeyRange::prefix(&self.prefix);
        drop(runtime.spawn(async move {
            if let Err(error) = sweep(&db, range).await {
                tracing::debug!(%error, "temporary tables are removed later");
            }
        }));
    }
}

/// The stamp of a catalog, and that catalog with the temporary objects in it. A copy is empty: it is made to be changed.
#[derive(Default, Debug)]
struct Merged(Mutex<Option<(u64, Arc<CatalogSnapshot>)>>);

impl Clone for Merged {
    fn clone(&self) -> Merged {
        Merged::default()
    }
}

/// A temporary schema at one moment. Transactions and savepoints keep the one that they go back to.
#[derive(Clone, Debug)]
pub struct TemporarySchema {
    guard: Arc<Guard>,
    database: u32,
    /// Its objects by the keys that they would have in the store, and the memory that they take.
    pub objects: BTreeMap<Key, Arc<(Descriptor, Account)>>,
    /// The rows of its tables, by table id.
    pub rows: BTreeMap<u32, TemporaryRows>,
    /// Tables (oids) that are ON COMMIT DROP (true) or ON COMMIT DELETE ROWS.
    pub on_commit: BTreeMap<u32, bool>,
    merged: Merged,
}

impl TemporarySchema {
    /// An empty one in a database.
    pub async fn new(db: &Arc<Database>, database: u32) -> Result<TemporarySchema, Error> {
        let oid = db.new_oid().await?;
        let prefix = [&index_prefix(MARKERS, db.store().node().0)[..], &oid.to_be_bytes()].concat();
        db.cleanup.temporary_schemas.lock().insert(oid);
        let guard = Arc::new(Guard { db: Arc::downgrade(db), oid, prefix });
        Ok(TemporarySchema {
            guard,
            database,
            objects: BTreeMap::new(),
            rows: BTreeMap::new(),
            on_commit: BTreeMap::new(),
            merged: Merged::default(),
        })
    }

    /// Its oid.
    pub fn oid(&self) -> u32 {
        self.guard.oid
    }

    /// Its name.
    pub fn name(&self) -> String {
        format!("{ALIAS}_{}", self.oid())
    }

    /// The key of the marker of a sequence with this counter.
    pub fn marker(&self, counter: u32) -> Key {
        [&self.guard.prefix[..], &1u32.to_be_bytes(), &counter.to_be_bytes()].concat()
    }

    /// The catalog of a database as the owner of `this` sees it. The same one for as long as neither changes.
    pub fn over(this: Option<&TemporarySchema>, base: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        let Some(this) = this.filter(|this| this.database == base.database) else { return base };
        let mut merged = this.merged.0.lock().expect("no panic while the lock is held");
        merged.take_if(|(stamp, _)| *stamp != base.stamp);
        merged.get_or_insert_with(|| (base.stamp, this.merge(&base))).1.clone()
    }

    /// A new catalog that also has the temporary objects. It leaves the result of [`Self::over`] as it is.
    pub fn merge(&self, base: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
        let mut catalog = base.edit();
        catalog.temporary = Some(self.name());
        catalog.put_schema(SchemaDescriptor { oid: self.oid(), name: Some(self.name()) });
        self.objects.values().for_each(|object| store::add(&mut catalog, object.0.clone()));
        Arc::new(catalog)
    }
}

/// Removes the temporary relations that sessions of any node have left behind (TM3), until the database is gone.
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

/// Sweeps the markers of all nodes once.
pub async fn sweep_all(db: &Database) -> Result<(), Error> {
    sweep(db, markers()).await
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

async fn sweep(db: &Database, markers: KeyRange) -> Result<(), Error> {
    let (store, mut rest) = (db.store(), Some(markers));
    while let Some(range) = rest {
        let mut txn =
            store.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
        let (page, mut nodes) = (txn.scan(&range, PAGE).await.map_err(kv_error)?, Vec::new());
        for (key, _) in page.rows {
            let (node, schema, stored) = decode_marker(&key)?;
            let own = node == store.node().0;
            if !own && nodes.is_empty() {
                nodes = store.nodes().await.map_err(kv_error)?;
            }
            if db.cleanup.temporary_schemas.lock().contains(&schema)
                || !own
                    && nodes.iter().any(|n| {
                        n.node.0 == node
                            && n.expires.is_none_or(|end| end > store.now().minus_micros(DEAD_US))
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

/// Removes what the store and the gateway have of a temporary sequence that is gone.
pub async fn remove_sequence(db: &Database, oid: u32) -> Result<(), Error> {
    db.sequences().forget(oid);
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
