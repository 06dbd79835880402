//! The part of a journal that gets the changes of a row, and the zones in which the parts lie (ADR 116).
//!
//! Invariant
//!   JN6  An entry that holds a row lies in the narrowest zone that placed the row when it was written. A part's
//!        key names that zone by oids, so it keeps it when the table is truncated, rewritten or dropped.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{KeyRange, bank, keyspace, version};
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_placement::{TableRef, Target};

use crate::database::Database;
use crate::dropped::Dropped;

/// The oid of the nearest table, from this one upwards, that has a zone which places rows.
pub(super) fn owner(db: &Database, catalog: &CatalogSnapshot, table: &TableDescriptor) -> Option<u32> {
    let (store, stored) = (db.store(), db.store().placement()?.known_settings()?);
    if !stored.has_zones() || !store.has_version(version::REGIONS) {
        return None;
    }
    let settings = &db.policy_under(catalog).settings;
    let mut lineage = std::iter::once(table.oid).chain(catalog.partition_ancestors(table).map(|t| t.oid));
    let owner = lineage.find(|&oid| settings.places(TableRef { database: catalog.database, oid }));
    owner.filter(|_| !bank::has("journal-ignores-zones"))
}

/// Has the transaction pinned the parts of this owner in a way that the cluster does not know yet? A locality
/// counts only from its commit, so they would be stored elsewhere, unless they are those of a new table (ZR3).
pub(super) fn is_uncommitted(db: &Database, catalog: &CatalogSnapshot, owner: u32) -> bool {
    let (own, committed) = (db.policy_under(catalog), db.policy());
    !Arc::ptr_eq(&own, &committed) && !bank::has("journal-precedes-its-zone") && {
        let parts = KeyRange::prefix(&keyspace::journal_prefix(catalog.database, &[owner]));
        let mut keys = own.boundaries(&parts).chain(committed.boundaries(&parts)).chain([&parts.start]);
        keys.any(|key| !committed.zone(key).is_within(own.zone(key)))
            && !db.has_declared_journals(&parts.start)
    }
}

/// The oids of the table and the partition whose part gets a row. `None`: that of the database does.
pub(super) fn part_of(owner: Option<u32>, table: &TableDescriptor, row: &[u8]) -> Option<[u32; 2]> {
    let columns = row.get(INDEX_PREFIX_BYTES..).filter(|_| owner == Some(table.oid));
    Some([owner?, columns.and_then(|columns| table.primary.partitions.of(columns)).unwrap_or(0)])
}

/// The keys of the journals that a zone covers. [`isochrone_placement::Policy`] leaves out those of tables that
/// own no parts.
pub(crate) fn spans(root: &CatalogSnapshot, dropped: &[Dropped], target: Target) -> Vec<KeyRange> {
    let span = |database, oids: &[u32]| KeyRange::prefix(&keyspace::journal_prefix(database, oids));
    let catalog = |of: TableRef| root.everywhere().find(|catalog| catalog.database == of.database);
    match target {
        Target::Database(oid) => vec![span(oid, &[])],
        Target::Table(of) | Target::Index(of, 0) => {
            let below = catalog(of).into_iter().flat_map(|catalog| catalog.subtree(of.oid));
            let below = below.filter(|table| table.partition_of().is_some()).map(|table| table.oid);
            let was_below = dropped.iter().filter(|t| t.database == of.database && t.oids.contains(&of.oid));
            let all = below.chain(was_below.filter_map(|table| table.oids.first().copied())).chain([of.oid]);
            BTreeSet::from_iter(all).into_iter().map(|oid| span(of.database, &[oid])).collect()
        }
        Target::Partition(of, oid) => {
            let is_in = |index: &IndexDescriptor| index.partitions.list.iter().any(|p| p.oid == oid);
            let table = catalog(of).and_then(|catalog| Some(&catalog.table_by_oid(of.oid)?.table));
            let has_rows =
                table.is_none_or(|table| is_in(&table.primary) || !table.indexes.iter().any(is_in));
            Vec::from_iter(has_rows.then(|| span(of.database, &[of.oid, oid])))
        }
        Target::Index(..) | Target::Cluster | Target::Node(_) => Vec::new(),
    }
}
