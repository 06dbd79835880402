//! The parents and children of tables, by INHERITS or as partitions.
//!
//! Invariants
//!   HI1  A child has each visible column of its parents, with the same name, type and collation, and each of
//!        their inheritable checks. A partition has no other columns. No table is its own ancestor.
//!   HI2  The bounds of a table's partitions are disjoint, and every row of a partition is within its own
//!        bound and those of its ancestors.
//!   HI3  A partition has a clone of each valid index, foreign key and row trigger of its parent. A unique
//!        index contains the partition key, so equal keys meet in one partition.
//!   HI4  A table's parents and permitted rows change only under its ACCESS EXCLUSIVE lock, at all gateways.
//!        That concerns a child, the default partition beside it, and their partitions. A partitioned table
//!        loses a partition only under that lock too. A writer that has routed a row with older bounds
//!        checks it against those that its partition has once it is locked.
//!   HI5  Once a table has gained a child, no statement begins without it at any gateway. The commit holds
//!        the table's ACCESS EXCLUSIVE lock, or else its gate and those of its ancestors.
//!   HI6  A SERIALIZABLE transaction that has scanned a table without a new child commits its writes before
//!        the child is added, or only if nobody has written to the child since its snapshot. Without
//!        writes, it commits only if its snapshot has not moved since the scan.

mod partition_map;
mod tree;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

pub use self::partition_map::{PartitionMap, PartitionRange};
use crate::CatalogSnapshot;
use crate::descriptor::{ForeignKeyDescriptor, IndexDescriptor, PartitionKey, TableDescriptor};
use crate::shared_map::SharedMap;

/// The most tables on a path from a root to a leaf. More are 54000, so walks may recurse.
pub const DEPTH_MAX: usize = 32;

/// What a catalog derives from the parents that its tables name.
#[derive(Clone, Default, Debug)]
pub(crate) struct Hierarchy {
    /// The oids of parent and child.
    edges: SharedMap<(u32, u32), ()>,
    /// By the oid of a partitioned table. Each is built at its first use, and replaced when a child changes.
    maps: SharedMap<u32, Arc<OnceLock<Arc<PartitionMap>>>>,
}

impl Hierarchy {
    pub fn add(&mut self, table: &TableDescriptor) {
        self.edges.extend(table.inheritance.parents.iter().map(|parent| ((*parent, table.oid), ())));
        if table.is_partitioned() {
            self.maps.insert(table.oid, Arc::default());
        }
        self.forget_map_above(table);
    }

    pub fn remove(&mut self, table: &TableDescriptor) {
        for parent in &table.inheritance.parents {
            self.edges.remove(&(*parent, table.oid));
        }
        self.maps.remove(&table.oid);
        self.forget_map_above(table);
    }

    fn forget_map_above(&mut self, table: &TableDescriptor) {
        if let Some(parent) = table.partition_of().filter(|parent| self.maps.get(parent).is_some()) {
            self.maps.insert(parent, Arc::default());
        }
    }
}

impl TableDescriptor {
    /// Whether its rows are in partitions that are tables.
    pub fn is_partitioned(&self) -> bool {
        self.inheritance.key.is_some()
    }

    /// PARTITION BY.
    pub fn partition_key(&self) -> Option<&PartitionKey> {
        self.inheritance.key.as_deref()
    }

    /// The oid of the table that it is a partition of.
    pub fn partition_of(&self) -> Option<u32> {
        self.inheritance.bound.as_ref().and(self.inheritance.parents.first().copied())
    }

    /// The id of its column that has the name of a relative's column (HI1).
    pub fn column_like(&self, relative: &TableDescriptor, id: u32) -> Option<u32> {
        self.position_of(&relative.column(id)?.name).map(|at| self.columns[at].id)
    }

    /// Its index that is attached to its parent's index with this id.
    pub fn index_attached_to(&self, parent_index: u32) -> Option<&IndexDescriptor> {
        self.named_indexes().find(|index| self.inheritance.indexes.get(&index.id) == Some(&parent_index))
    }
}

impl CatalogSnapshot {
    /// The direct children or partitions of a table, in the order of their oids.
    pub fn children(&self, parent: u32) -> impl Iterator<Item = &Arc<TableDescriptor>> {
        let edges = self.hierarchy.edges.keys_from((parent, 0)).take_while(move |(of, _)| *of == parent);
        edges.filter_map(|(_, child)| Some(&self.table_by_oid(*child)?.table))
    }

    /// Whether a table has a child or a partition.
    pub fn has_children(&self, parent: u32) -> bool {
        self.children(parent).next().is_some()
    }

    /// The direct parents of a table.
    pub fn parents<'a>(
        &'a self,
        child: &'a TableDescriptor,
    ) -> impl Iterator<Item = &'a Arc<TableDescriptor>> {
        child.inheritance.parents.iter().filter_map(|oid| Some(&self.table_by_oid(*oid)?.table))
    }

    /// A table and all its descendants, each once, level by level.
    pub fn subtree(&self, root: u32) -> Vec<&Arc<TableDescriptor>> {
        let mut all = Vec::from_iter(self.table_by_oid(root).map(|entry| &entry.table));
        let (mut seen, mut next) = (BTreeSet::new(), 0);
        while let Some(oid) = all.get(next).map(|table| table.oid) {
            all.extend(self.children(oid).filter(|child| seen.insert(child.oid)));
            next += 1;
        }
        all
    }

    /// The tables that store a table's own rows: its partitions at the lowest level, or else itself.
    pub fn leaves(&self, root: u32) -> Vec<&Arc<TableDescriptor>> {
        match self.table_by_oid(root) {
            Some(entry) if !entry.table.is_partitioned() => vec![&entry.table],
            _ => self.subtree(root).into_iter().filter(|table| !table.is_partitioned()).collect(),
        }
    }

    /// The table that a partition belongs to.
    pub fn partition_parent(&self, table: &TableDescriptor) -> Option<&Arc<TableDescriptor>> {
        Some(&self.table_by_oid(table.partition_of()?)?.table)
    }

    /// The partitioned tables above a partition, from its parent up to the root.
    pub fn partition_ancestors<'a>(
        &'a self,
        table: &TableDescriptor,
    ) -> impl Iterator<Item = &'a Arc<TableDescriptor>> + use<'a> {
        std::iter::successors(self.partition_parent(table), |below| self.partition_parent(below))
            .take(DEPTH_MAX)
    }

    /// The foreign keys that refer to a table or to a partitioned table above it, each with its own table.
    pub fn referring_to_rows(
        &self,
        table: &TableDescriptor,
    ) -> Vec<(&Arc<TableDescriptor>, &ForeignKeyDescriptor)> {
        let path = [table.oid].into_iter().chain(self.partition_ancestors(table).map(|above| above.oid));
        path.flat_map(|oid| self.referring(oid)).collect()
    }

    /// The table on which a foreign key or a trigger of this one was declared.
    pub fn declaring<'a>(&'a self, table: &'a Arc<TableDescriptor>, object: u32) -> &'a Arc<TableDescriptor> {
        let original = self.partition_parent(table).zip(table.inheritance.clones.get(&object));
        original.map_or(table, |(parent, object)| self.declaring(parent, *object))
    }

    /// The bounds of a partitioned table's direct partitions, sorted for searches.
    pub fn partition_map(&self, parent: u32) -> Option<&Arc<PartitionMap>> {
        let key = self.table_by_oid(parent)?.table.inheritance.key.as_ref()?;
        let bounds = self.children(parent).filter_map(|c| Some((c.oid, c.inheritance.bound.as_deref()?)));
        Some(
            self.hierarchy
                .maps
                .get(&parent)?
                .get_or_init(|| PartitionMap::new(self, key.clone(), bounds).into()),
        )
    }

    /// The index of `table` that stands for an index of `ancestor`, which may be the table itself (HI3).
    pub fn index_below<'a>(
        &self,
        ancestor: u32,
        index_id: u32,
        table: &'a TableDescriptor,
    ) -> Option<&'a IndexDescriptor> {
        if table.oid == ancestor {
            return table.named_indexes().find(|index| index.id == index_id);
        }
        table.index_attached_to(self.index_below(ancestor, index_id, self.partition_parent(table)?)?.id)
    }
}
