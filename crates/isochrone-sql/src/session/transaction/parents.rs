//! Keeps a transaction right while the tables that it uses gain children (HI5, HI6).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::Timestamp;
use isochrone_base::keyspace::table_range;
use isochrone_catalog::CatalogSnapshot;
use isochrone_gateway::locks::Mode;
use isochrone_plan::Plan;
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use super::Transaction;

/// The tables whose lists of children a plan relies on.
pub(crate) struct Parents {
    oids: Vec<u32>,
    /// The catalog that it was made with.
    catalog: Arc<CatalogSnapshot>,
}

impl Parents {
    /// `None` for a plan that uses no hierarchy.
    pub fn of(plan: &Plan, catalog: &Arc<CatalogSnapshot>) -> Option<Parents> {
        let is_parent = |oid: &u32| {
            catalog.has_children(*oid) || catalog.table_by_oid(*oid).is_some_and(|e| e.table.is_partitioned())
        };
        let oids = Vec::from_iter(plan.locked_first.iter().copied().filter(is_parent));
        (!oids.is_empty()).then(|| Parents { oids, catalog: catalog.clone() })
    }
}

/// By the oid of each parent that a SERIALIZABLE transaction has scanned: the catalog and the snapshot of the
/// first scan.
#[derive(Default)]
pub(crate) struct ScannedParents(BTreeMap<u32, (Arc<CatalogSnapshot>, Timestamp)>);

impl ScannedParents {
    pub fn note(&mut self, plan: &Plan, parents: &Parents, read_ts: Timestamp) {
        for root in plan.members.scanned_roots() {
            self.0.entry(root).or_insert_with(|| (parents.catalog.clone(), read_ts));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Transaction {
    /// Whether a commit is adding a child to one of these tables.
    pub fn has_closed_gate(&self, parents: &Parents) -> bool {
        parents.oids.iter().any(|oid| self.ctx.db.locks().is_contended(self.ctx.relation(*oid).gate()))
    }

    /// Waits for such commits. The caller must look at the catalog again (HI5).
    pub async fn pass_gates(&mut self, parents: &Parents, wait_max: Duration) -> Result<(), Error> {
        for &oid in &parents.oids {
            let mark = self.locks.mark();
            self.hold_gate(oid, wait_max).await?;
            self.unlock_to(mark);
        }
        Ok(())
    }

    async fn hold_gate(&mut self, parent: u32, wait_max: Duration) -> Result<(), Error> {
        let (gate, _waiting) = (self.ctx.relation(parent).gate(), self.ctx.activity.waits_for(Wait::Table));
        self.locks.acquire(&self.ctx.db, gate, Mode::AccessShare, wait_max).await
    }

    /// Before COMMIT: keeps further children from the scanned parents, and has the commit validate that nobody
    /// has written to those that they have gained (HI6).
    pub async fn validate_new_children(&mut self, wait_max: Duration) -> Result<(), Error> {
        let Some(txn) = self.active.as_mut() else { return Ok(()) };
        let ScannedParents(scanned) = std::mem::take(&mut txn.scanned_parents);
        let (has_writes, last_ts) = (txn.kv.mark().writes > 0, txn.kv.read_ts());
        if !has_writes && scanned.values().all(|(_, read_ts)| *read_ts == last_ts) {
            return Ok(());
        }
        for &root in scanned.keys() {
            self.hold_gate(root, wait_max).await?;
        }
        self.ctx.db.settle().await?;
        let now = self.ctx.db.catalog().current().of(self.ctx.database.oid);
        let Some(txn) = self.active.as_mut() else { return Ok(()) };
        for (root, (then, read_ts)) in scanned.into_iter().filter(|(_, (then, _))| then.stamp != now.stamp) {
            let known = BTreeSet::from_iter(then.subtree(root).into_iter().map(|table| table.oid));
            for child in now.subtree(root).into_iter().filter(|table| !known.contains(&table.oid)) {
                // Without writes, the commit validates nothing.
                if !has_writes && read_ts != last_ts {
                    let message = "could not serialize access: a table that was read has gained a child";
                    return Err(Error::new(SqlState::SERIALIZATION_FAILURE, message));
                }
                txn.kv.pin_since(table_range(child.table_id), read_ts).map_err(kv_error)?;
            }
        }
        Ok(())
    }
}
