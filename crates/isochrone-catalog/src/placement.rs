//! The key ranges of the objects that placement rules name.

use std::collections::BTreeMap;

use isochrone_base::{KeyRange, keyspace};
use isochrone_placement::{Spans, TableRef, Target};

use crate::CatalogSnapshot;

/// The keys that these have in a catalog. They change when a table is truncated or rewritten.
pub(crate) fn spans(root: &CatalogSnapshot, of: Vec<Target>) -> Spans {
    let stored = |of: TableRef| {
        Some(&root.everywhere().find(|c| c.database == of.database)?.table_by_oid(of.oid)?.table)
    };
    let id = |of| stored(of).map(|table| table.table_id);
    let table =
        |id: u32| KeyRange::new(keyspace::table_prefix(id), keyspace::table_prefix(id.saturating_add(1)));
    let spans = |target| match target {
        Target::Database(oid) => {
            // Ids that no table has count as the table's before them: they need no shard of their own.
            let all: BTreeMap<u32, u32> =
                root.everywhere().flat_map(|c| c.tables().map(|t| (t.table_id, c.database))).collect();
            let ends = all.keys().copied().skip(1).chain([u32::MAX]);
            let own = all.iter().zip(ends).filter(|((_, database), _)| **database == oid);
            own.map(|((id, _), end)| KeyRange::new(table(*id).start, table(end).start)).collect()
        }
        Target::Table(of) => Vec::from_iter(id(of).map(table)),
        Target::Index(of, index) => {
            Vec::from_iter(id(of).map(|id| KeyRange::prefix(&keyspace::index_prefix(id, index))))
        }
        Target::Partition(of, partition) => stored(of).map_or_else(Vec::new, |table| {
            let prefix = |index| keyspace::index_prefix(table.table_id, index);
            table
                .named_indexes()
                .flat_map(|index| index.partitions.spans(&prefix(index.id), partition))
                .collect()
        }),
        Target::Cluster | Target::Node(_) => Vec::new(),
    };
    of.into_iter().map(|target| (target, spans(target))).collect()
}
