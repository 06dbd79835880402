//! Who builds an index online, so that an index whose builder is gone can be removed by anybody.
//!
//!     key `b` table oid, index id      version 1, node, epoch of its schema lease
//!
//! The row is written by the transaction that adds the index in state Building, and removed by the one that makes it Public
//! or takes it away.
//!
//! Invariant
//!   BU1  An index that is Building has a builder that lives, or is removed by the next gateway that looks
//!        ([`Database::clean_up`]): each looks every [`LOOK_EVERY`], and when one of its own builds has ended.
//!
//! Failure: while the nodes' records cannot be read, nobody of another node is taken for dead.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use isochrone_base::{NodeId, keyspace};
use isochrone_kv::{BoxFuture, Lock, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;
use tokio::sync::Notify;

use super::{DdlContext, OnlineIndex};
use crate::catalog::database::Database;
use crate::descriptor::IndexState;

/// How often a gateway looks for builds that nobody goes on with.
pub const LOOK_EVERY: Duration = Duration::from_secs(2);
/// So many looks lie between two sweeps of temporary tables.
const LOOKS_PER_SWEEP: u32 = 150;
const VERSION: u8 = 1;

/// The indexes that a gateway builds.
#[derive(Default)]
pub struct Builds {
    running: Mutex<BTreeSet<(u32, u32)>>,
    ended: Arc<Notify>,
}

impl Builds {
    fn running(&self) -> std::sync::MutexGuard<'_, BTreeSet<(u32, u32)>> {
        self.running.lock().expect("no panic while the lock is held")
    }
}

/// A build that goes on here as long as this lives.
pub struct Build {
    db: Arc<Database>,
    key: (u32, u32),
}

impl Drop for Build {
    fn drop(&mut self) {
        self.db.builds().running().remove(&self.key);
        self.db.builds().ended.notify_one();
    }
}

/// Says in the transaction that this gateway builds the index.
pub(super) fn begin(ctx: &mut DdlContext<'_>, online: &OnlineIndex) -> Result<Build, Error> {
    let store = ctx.store();
    let mut row = vec![VERSION];
    row.extend_from_slice(&store.node().0.to_be_bytes());
    row.extend_from_slice(&store.lease_epoch().to_be_bytes());
    let key = (online.table_oid, online.index_id);
    ctx.txn.put(keyspace::build_key(key.0, key.1), Some(row.into())).map_err(kv_error)?;
    // Before the transaction commits, so that nobody here takes the index for abandoned.
    ctx.db.builds().running().insert(key);
    Ok(Build { db: ctx.db.clone(), key })
}

/// Says in the transaction that nobody builds the index any more.
pub(super) fn end(ctx: &mut DdlContext<'_>, online: &OnlineIndex) -> Result<(), Error> {
    ctx.txn.put(keyspace::build_key(online.table_oid, online.index_id), None).map_err(kv_error)
}

impl Database {
    /// BU1, once. Costs a look at the cached catalog when nothing is being built.
    pub async fn clean_up(self: &Arc<Database>) -> Result<(), Error> {
        for (database, online) in self.building() {
            if self.builds().running().contains(&(online.table_oid, online.index_id))
                || self.is_built_elsewhere(&online).await?
            {
                continue;
            }
            let mut session = self.connect("root", &database).await?;
            session.abandon_index(&online).await?;
            tracing::info!(
                table = online.table_oid,
                index = online.index_id,
                "removed an index that nobody builds"
            );
        }
        Ok(())
    }

    /// The indexes that are being built, and the names of their databases.
    fn building(&self) -> Vec<(Arc<str>, OnlineIndex)> {
        let (root, mut found) = (self.catalog().current(), Vec::new());
        let first = (Arc::from(self.name()), root.database);
        let others = root.databases().map(|(name, oid)| (name.clone(), oid));
        for (name, database) in std::iter::once(first).chain(others) {
            for table in root.of(database).tables() {
                for index in table.indexes.iter().filter(|i| i.state == IndexState::Building) {
                    let online = OnlineIndex { table_oid: table.oid, index_id: index.id };
                    found.push((name.clone(), online));
                }
            }
        }
        found
    }

    async fn is_built_elsewhere(&self, online: &OnlineIndex) -> Result<bool, Error> {
        let key = keyspace::build_key(online.table_oid, online.index_id);
        let mut txn = self.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        // Without a row it was left by a version that did not write them.
        let Some(row) = txn.get(&key, Lock::None).await.map_err(kv_error)? else { return Ok(false) };
        let [VERSION, a, b, c, d, epoch @ ..] = &row[..] else {
            return Err(Error::corrupted("who builds an index"));
        };
        let node = NodeId(u32::from_be_bytes([*a, *b, *c, *d]));
        let epoch: [u8; 8] = epoch.try_into().map_err(|_| Error::corrupted("who builds an index"))?;
        let epoch = u64::from_be_bytes(epoch);
        if node == self.store().node() && epoch == self.store().lease_epoch() {
            return Ok(false);
        }
        let nodes = self.store().nodes().await.map_err(kv_error)?;
        let record = nodes.iter().find(|n| n.node == node);
        Ok(record.is_some_and(|n| (n.live && n.epoch == epoch) || n.lease_before))
    }

    /// BU1, and TM3 of [`crate::catalog::temporary`], for as long as the database is there: a task of its gateway.
    pub fn keep_clean(this: Weak<Database>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some((ended, timer)) =
                this.upgrade().map(|db| (db.builds().ended.clone(), db.timer().clone()))
            else {
                return;
            };
            let mut log = tokio::task::JoinSet::new();
            crate::log::start_background_tasks(&this, &mut log);
            let mut looks_left = 0;
            loop {
                tokio::select! {
                    biased;
                    () = ended.notified() => {}
                    () = timer.sleep(LOOK_EVERY) => {}
                }
                let Some(db) = this.upgrade() else { return };
                if let Err(error) = db.clean_up().await {
                    tracing::debug!(%error, "an index that nobody builds was not removed yet");
                }
                if looks_left > 0 {
                    looks_left -= 1;
                } else if crate::catalog::temporary::sweep_all(&db).await.is_ok() {
                    looks_left = LOOKS_PER_SWEEP;
                }
            }
        })
    }
}
