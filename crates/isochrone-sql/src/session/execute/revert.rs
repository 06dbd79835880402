//! Locks the tables of `isochrone.revert`, which are known only when it runs, and takes its snapshot.

use std::collections::BTreeSet;

use isochrone_catalog::CatalogSnapshot;
use isochrone_changes::Consumer;
use isochrone_gateway::locks::Mode;
use isochrone_kv::Isolation;
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::session::Session;
use crate::session::transaction::locks::{REPLANS_MAX, too_many_replans};

/// The oids of the tables that an undo may use.
#[derive(Default, PartialEq)]
struct Footprint {
    /// With all partitions beside them, to which a row may belong by now.
    written: BTreeSet<u32>,
    /// The other ends of their foreign keys.
    linked: BTreeSet<u32>,
}

impl Footprint {
    fn new(catalog: &CatalogSnapshot, changed: &BTreeSet<u32>) -> Footprint {
        let tables = changed.iter().filter_map(|oid| catalog.table_by_oid(*oid)).map(|entry| &entry.table);
        let roots = tables.map(|table| catalog.partition_ancestors(table).last().unwrap_or(table).oid);
        let (mut written, mut linked) = (BTreeSet::new(), BTreeSet::new());
        for table in BTreeSet::from_iter(roots).into_iter().flat_map(|root| catalog.subtree(root)) {
            written.insert(table.oid);
            linked.extend(table.foreign_keys.iter().map(|key| key.parent));
            linked.extend(catalog.referring(table.oid).map(|(child, _)| child.oid));
        }
        let linked = linked.into_iter().flat_map(|oid| catalog.subtree(oid)).map(|table| table.oid).collect();
        Footprint { written, linked }
    }
}

/// See [`isochrone_exec::HostSession::begin_revert`].
pub(crate) async fn begin(session: &mut Session, tables: BTreeSet<u32>) -> Result<Consumer, Error> {
    let txn = session.transaction();
    if txn.read_only || txn.fixed {
        let message = "cannot undo a transaction in a read-only transaction";
        return Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message));
    }
    let Footprint { written, linked } = lock(session, &tables).await?;
    session.nesting.running.written.extend(&written);
    let (catalog, txn) = (session.view().snapshot().clone(), session.transaction());
    txn.kv.begin_statement();
    if txn.isolation == Isolation::ReadCommitted {
        txn.kv.observe().await;
    }
    for oid in written.union(&linked) {
        let Some(entry) = catalog.table_by_oid(*oid) else { continue };
        txn.ddl.fresh.remove(&entry.table.table_id);
        // Its newest indexes and foreign keys must be whole at the snapshot (OS1, OS3).
        if entry.valid_from > txn.kv.read_ts() {
            txn.kv.refresh().await.map_err(kv_error)?;
        }
    }
    txn.ddl.dirty.extend(written);
    session.consumer()
}

async fn lock(session: &mut Session, tables: &BTreeSet<u32>) -> Result<Footprint, Error> {
    let mut locked = Footprint::default();
    for _ in 0..REPLANS_MAX {
        let losses = session.ctx.db.catalog().losses();
        session.ctx.db.settle().await?;
        session.txn.rebase()?;
        session.txn.same_lease(losses)?;
        let wanted = Footprint::new(&session.txn.catalog(), tables);
        if wanted == locked {
            return Ok(locked);
        }
        let (wait_max, _waiting) =
            (session.ctx.table_lock_wait(&session.settings), session.ctx.activity.waits_for(Wait::Table));
        for oid in wanted.written.union(&wanted.linked) {
            let mode = if wanted.written.contains(oid) { Mode::RowExclusive } else { Mode::AccessShare };
            session.txn.lock(*oid, mode, wait_max).await?;
        }
        locked = wanted;
    }
    Err(too_many_replans())
}
