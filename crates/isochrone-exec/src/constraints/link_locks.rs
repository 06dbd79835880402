//! Locks the other table of a foreign key when a check first reads it (FK4), as PostgreSQL does. So a write
//! that checks nothing, or only at COMMIT, neither waits for DDL on that table nor holds it up.
//!
//! DDL may have changed the table since the statement was planned. The check then uses the new definition.

use std::sync::Arc;
use std::time::Duration;

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_gateway::database::Database;
use isochrone_gateway::locks::{Mode, Relation, TxnLocks};
use isochrone_kv::{Isolation, KvTxn};
use isochrone_plan::writes::references::Link;
use isochrone_sched::{Activity, Wait};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

/// A session's table locks.
pub struct LinkLocks<'a> {
    /// Those that its transaction holds.
    pub locks: &'a mut TxnLocks,
    /// Its gateway.
    pub db: &'a Arc<Database>,
    /// The oid of its database.
    pub database: u32,
    /// The longest wait for a table.
    pub wait_max: Duration,
}

impl LinkLocks<'_> {
    /// The same locks, for a shorter time.
    pub fn lend(&mut self) -> LinkLocks<'_> {
        LinkLocks { locks: self.locks, ..*self }
    }

    async fn acquire(
        &mut self,
        oid: u32,
        mode: Mode,
        txn: &mut dyn KvTxn,
        activity: &Activity,
    ) -> Result<(), Error> {
        let relation = Relation { database: self.database, oid };
        let is_held = match mode {
            Mode::RowShare => self.locks.holds_at_least(relation, mode),
            _ => self.locks.holds_in(relation, mode),
        };
        if !is_held {
            txn.take_postponed_locks().await.map_err(kv_error)?; // NE6
        }
        if !is_held && !self.locks.try_acquire(self.db, relation, mode) {
            let _wait = activity.waits_for(Wait::Table);
            Box::pin(self.locks.acquire(self.db, relation, mode, self.wait_max)).await?;
        }
        Ok(())
    }

    /// The newest catalog of the session's database that its gateway has.
    pub(crate) fn committed(&self) -> Arc<CatalogSnapshot> {
        self.db.catalog().current().of(self.database)
    }

    /// The link with the partitions that others have attached to its parent since it was made, if any.
    pub(crate) fn with_new_partitions(&self, link: &Link) -> Option<Link> {
        let (planned, committed) = (link.partitions.as_ref()?, self.committed());
        let [then, now] =
            [planned, &committed].map(|c| c.table_by_oid(link.parent.oid).map(|e| e.table.version));
        (now > then).then(|| {
            let mut newer = link.clone();
            newer.partitions = Some(committed);
            newer
        })
    }

    /// Locks a member of a hierarchy (HI4). Gives its new definition, if it has one.
    pub(crate) async fn lock_partition(
        &mut self,
        known: &TableDescriptor,
        mode: Mode,
        txn: &mut dyn KvTxn,
        activity: &Activity,
    ) -> Result<Option<Arc<TableDescriptor>>, Error> {
        self.acquire(known.oid, mode, txn, activity).await?;
        self.db.settle().await?;
        let catalog = self.committed();
        let committed = catalog.table_by_oid(known.oid).map(|entry| &entry.table);
        Ok(committed.filter(|table| table.version > known.version).cloned())
    }

    /// Whether others have made a foreign key refer to a locked table since a statement was planned (FK4).
    pub(crate) fn has_new_references(&self, oid: u32, planned: &CatalogSnapshot) -> bool {
        let committed = self.committed();
        let is_known =
            |key: u32| planned.referring(oid).any(|(_, known)| known.oid == key && !known.not_enforced);
        // A transaction that has dropped one itself holds a strong lock.
        !self.locks.holds_at_least(Relation { database: self.database, oid }, Mode::Share)
            && committed.referring(oid).any(|(_, key)| !key.not_enforced && !is_known(key.oid))
    }

    /// Locks both tables, and gives the link between them as they are now.
    pub(crate) async fn lock(
        &mut self,
        link: &Arc<Link>,
        txn: &mut dyn KvTxn,
        activity: &Activity,
    ) -> Result<Arc<Link>, Error> {
        for oid in [link.parent.oid, link.child.oid] {
            self.acquire(oid, Mode::RowShare, txn, activity).await?;
        }
        self.db.settle().await?;
        let catalog = self.committed();
        // What the transaction itself has made or changed is newer than anything that is committed.
        let newest = |known: &Arc<TableDescriptor>| {
            let committed = catalog.table_by_oid(known.oid).map(|entry| &entry.table);
            committed.filter(|table| table.version >= known.version).unwrap_or(known).clone()
        };
        let (child, parent) = (newest(&link.child), newest(&link.parent));
        if Arc::ptr_eq(&child, &link.child) && Arc::ptr_eq(&parent, &link.parent) {
            return Ok(link.clone());
        }
        let now = Link::between(&child, &parent, &link.key, link.partitions.clone())?;
        let changed_at = |oid| catalog.table_by_oid(oid).map(|entry| entry.valid_from);
        if reads_new_storage(link, &now, txn.isolation())
            && changed_at(child.oid).max(changed_at(parent.oid)) > Some(txn.read_ts())
        {
            txn.refresh().await.map_err(kv_error)?;
        }
        Ok(now)
    }
}

/// Would a check read, at the transaction's snapshot, a table or an index that was built since (OS2, OS3)?
fn reads_new_storage(then: &Link, now: &Link, isolation: Isolation) -> bool {
    let children = |link: &Link| {
        let index = link.children.as_ref().or(link.group_children.as_ref());
        (link.child.table_id, index.map(|index| index.index_id))
    };
    isolation != Isolation::ReadCommitted && then.parent.table_id != now.parent.table_id
        || isolation == Isolation::Serializable && children(then) != children(now)
}
