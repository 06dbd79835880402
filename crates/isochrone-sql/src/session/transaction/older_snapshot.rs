//! Tables that DDL has made or changed after the transaction's snapshot was taken.
//!
//! As in PostgreSQL, such a table is read with its present definition and the rows of the snapshot. One that
//! was made, truncated or rewritten since is empty.
//!
//! Invariants
//!   OS1  No plan reads an index that was not complete at its snapshot.
//!   OS2  A snapshot never sees a part of a bulk load, nor an empty table where PostgreSQL would have kept
//!        the rows. It moves to the present instead, which fails with 40001 if something read has changed.
//!   OS3  SERIALIZABLE checks foreign keys at its snapshot. So that moves before a write, if a child table's
//!        foreign keys, indexes or storage are newer.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::{Arc, Mutex};

use isochrone_base::Timestamp;
use isochrone_base::keyspace::table_range;
use isochrone_catalog::descriptor::{IndexState, TableDescriptor};
use isochrone_catalog::snapshot::TableEntry;
use isochrone_catalog::{CatalogSnapshot, store};
use isochrone_kv::{Isolation, KvTxn, ScanOptions};
use isochrone_plan::Plan;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState, Type};

/// What a transaction has found out about such tables.
#[derive(Default)]
pub(crate) struct OlderSnapshot {
    /// By oid, and by whether the plan only reads: the version of the table that was examined, and the snapshot
    /// from which on it can be used.
    examined: BTreeMap<(u32, bool), (u64, Timestamp)>,
    /// Oids of tables and ids of indexes that must not be read.
    incomplete: BTreeSet<(u32, u32)>,
    /// The stamp of a catalog, and that catalog without those indexes.
    adapted: Mutex<Option<(u64, Arc<CatalogSnapshot>)>>,
}

pub(crate) fn changed_after_snapshot(table: &TableDescriptor) -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        format!(
            "could not serialize access: table \"{}\" was changed after the transaction's snapshot",
            table.name
        ),
    )
    .with_hint("The transaction might succeed if retried.")
}

impl OlderSnapshot {
    /// Whether a plan that was made under [`OlderSnapshot::adapt`] may read the table at this snapshot.
    pub fn allows(&self, plan: &Plan, entry: &TableEntry, read_ts: Timestamp) -> bool {
        let is_examined =
            |&(version, since): &(u64, Timestamp)| version == entry.table.version && since <= read_ts;
        let was_allowed =
            |only_reads| self.examined.get(&(entry.table.oid, only_reads)).is_some_and(is_examined);
        // What may be written may be read, although the transaction's own rows are in it by now.
        entry.valid_from <= read_ts || was_allowed(false) || was_allowed(plan.is_read_only())
    }

    pub fn hides_indexes(&self) -> bool {
        !self.incomplete.is_empty()
    }

    /// The catalog in which incomplete indexes are maintained but not read (OS1).
    pub fn adapt(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        if !self.hides_indexes() {
            return catalog;
        }
        let mut adapted = self.adapted.lock().expect("no panic while the lock is held");
        adapted.take_if(|(stamp, _)| *stamp != catalog.stamp);
        let adapt = || {
            let mut next = catalog.edit();
            for &(oid, id) in &self.incomplete {
                let Some(TableEntry { table, valid_from }) = next.table_by_oid(oid).cloned() else {
                    continue;
                };
                let mut table = Arc::unwrap_or_clone(table);
                for index in table.indexes.iter_mut().filter(|i| i.id == id && i.state == IndexState::Public)
                {
                    index.state = IndexState::Hidden;
                }
                next.put_table(table, valid_from);
            }
            (catalog.stamp, Arc::new(next))
        };
        adapted.get_or_insert_with(adapt).1.clone()
    }

    /// Compares the plan's tables with what they were at the snapshot. `tells_rewrites`: all nodes leave the
    /// traces by which TRUNCATE is told from other rewrites.
    pub async fn examine(
        &mut self,
        txn: &mut dyn KvTxn,
        catalog: &CatalogSnapshot,
        plan: &Plan,
        tells_rewrites: bool,
    ) -> Result<(), Error> {
        let checks_at_snapshot = txn.isolation() == Isolation::Serializable && !plan.is_read_only();
        for entry in plan.tables().iter().filter_map(|oid| catalog.table_by_oid(*oid)) {
            let (table, read_ts) = (&entry.table, txn.read_ts());
            if self.allows(plan, entry, read_ts) {
                continue;
            }
            let then = store::table_at_snapshot(txn, catalog.database, table.oid).await?;
            let is_readable = match then {
                _ if checks_at_snapshot && has_other_links(then.as_ref(), table) => false,
                // The snapshot may have rows in a region that has been dropped.
                Some(then) if then.region_keys().any(|(name, _)| table.region_key(name).is_none()) => false,
                Some(then) if then.table_id == table.table_id => self.hide_new_indexes(catalog, &then, table),
                Some(then) if !(tells_rewrites && is_emptied_in_postgresql(&then, table)) => false,
                _ => is_empty(txn, table).await?,
            };
            if !is_readable {
                txn.refresh().await.map_err(|_| changed_after_snapshot(table))?;
            }
            self.examined.insert(
                (table.oid, plan.is_read_only()),
                (table.version, if is_readable { read_ts } else { txn.read_ts() }),
            );
        }
        Ok(())
    }

    /// False if a foreign key cannot do without one of them.
    fn hide_new_indexes(
        &mut self,
        catalog: &CatalogSnapshot,
        then: &TableDescriptor,
        now: &TableDescriptor,
    ) -> bool {
        let was_complete = |id| then.indexes.iter().any(|i| i.id == id && i.state == IndexState::Public);
        let new: BTreeSet<u32> = now.indexes.iter().map(|i| i.id).filter(|id| !was_complete(*id)).collect();
        if catalog.referring(now.oid).any(|(_, key)| new.contains(&key.parent_index)) {
            return false;
        }
        new.into_iter().for_each(|id| self.hide_index(now.oid, id));
        true
    }

    /// OS1.
    pub fn hide_index(&mut self, table: u32, index: u32) {
        if self.incomplete.insert((table, index)) {
            self.adapted = Mutex::default();
        }
    }
}

/// OS3.
fn has_other_links(then: Option<&TableDescriptor>, now: &TableDescriptor) -> bool {
    let is_same = |then: &TableDescriptor| {
        (then.table_id, &then.foreign_keys, &then.indexes) == (now.table_id, &now.foreign_keys, &now.indexes)
    };
    !now.foreign_keys.is_empty() && !then.is_some_and(is_same)
}

async fn is_empty(txn: &mut dyn KvTxn, table: &TableDescriptor) -> Result<bool, Error> {
    let mut rows = table_range(table.table_id);
    rows.end = isochrone_gateway::statistics::key(table.table_id);
    let (mut rest, first) = (Some(rows), ScanOptions { reverse: false, rows_max: 1 });
    while let Some(range) = rest {
        let page = txn.peek_scan(&range, first).await.map_err(kv_error)?;
        if !page.rows.is_empty() {
            return Ok(false);
        }
        rest = page.rest;
    }
    Ok(true)
}

/// Whether PostgreSQL, too, has given the table new storage. It does not for some changes of a column's type,
/// nor for a new primary key or REINDEX. Those two use up an index id, and so does a concurrent rewrite. A
/// refreshed view keeps its rows there.
fn is_emptied_in_postgresql(then: &TableDescriptor, now: &TableDescriptor) -> bool {
    let may_be_relabelled = |ty| {
        matches!(ty, Type::Timestamp(_) | Type::Timestamptz(_) | Type::Inet | Type::Oid | Type::Varbit(_))
    };
    let retyped = Vec::from_iter(then.columns.iter().filter_map(|old| {
        now.column(old.id).filter(|new| new.declared() != old.declared()).map(|new| (old.ty, new.ty))
    }));
    let is_converted = |&(old, new): &(Type, Type)| {
        discriminant(&old) != discriminant(&new)
            && !may_be_relabelled(new)
            && !matches!(old, Type::Varchar(_) | Type::Text | Type::Oid)
    };
    if now.view.is_some() {
        return false;
    }
    let new_indexes = now.indexes.iter().filter(|index| index.id >= then.next_index_id).count() as u32;
    then.next_index_id + new_indexes == now.next_index_id
        && (retyped.iter().any(is_converted)
            || retyped.is_empty() && then.primary.columns == now.primary.columns)
}
