//! Partition trees of tables or of indexes, by oid, as `pg_partition_tree` and its kin show them.

use isochrone_types::catalog::PartitionNode;

use crate::CatalogSnapshot;
use crate::snapshot::index_oid;

impl CatalogSnapshot {
    /// The place of a table or an index, if it is partitioned or a partition.
    pub fn partition_node(&self, oid: u32) -> Option<PartitionNode> {
        let (table, parent, children) = match self.table_by_oid(oid) {
            Some(entry) => {
                (&entry.table, entry.table.partition_of(), self.children(oid).map(|c| c.oid).collect())
            }
            None => {
                let (table, index) = self.index_by_oid(oid)?;
                let parent = table.partition_of().zip(table.inheritance.indexes.get(&index.id));
                let children = self
                    .children(table.oid)
                    .filter_map(|child| Some(index_oid(child.oid, child.index_attached_to(index.id)?.id)));
                (table, parent.map(|(parent, id)| index_oid(parent, *id)), children.collect())
            }
        };
        let is_leaf = !table.is_partitioned();
        (parent.is_some() || !is_leaf).then_some(PartitionNode { parent, children, is_leaf })
    }
}
