//! Records who builds an index online, so that any gateway can remove an index whose builder is gone.
//!
//! The transaction that adds the index in state Building writes an [`Assignment`]. The one that makes it Public or
//! removes it deletes the assignment.
//!
//! Invariant
//!   BU1  An index that is Building has a live builder, or is removed by the next gateway that polls for orphaned jobs.

use std::sync::Arc;

use isochrone_base::{Key, keyspace};
use isochrone_catalog::descriptor::IndexState;
use isochrone_gateway::database::Database;
use isochrone_jobs::assignment::Assignment;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::DdlContext;
use crate::indexes::index::OnlineIndex;

impl OnlineIndex {
    /// The key of the build's assignment.
    pub fn assignment_key(&self) -> Key {
        keyspace::build_key(self.table_oid, self.index_id)
    }
}

/// Records in the transaction that this gateway builds the index.
pub(crate) fn begin(ctx: &mut DdlContext<'_>, online: &OnlineIndex) -> Result<Assignment, Error> {
    Assignment::begin(ctx.db.jobs(), ctx.txn, online.assignment_key())
}

/// Records in the transaction that the build has ended.
pub(crate) fn end(ctx: &mut DdlContext<'_>, online: &OnlineIndex) -> Result<(), Error> {
    ctx.txn.put(online.assignment_key(), None).map_err(kv_error)
}

/// The indexes that are being built, and the names of their databases.
pub fn building(db: &Database) -> Vec<(Arc<str>, OnlineIndex)> {
    let (root, mut found) = (db.catalog().current(), Vec::new());
    let first = (Arc::from(db.name()), root.database);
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
