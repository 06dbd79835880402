//! Statements on a table together with its partitions or children, which are called its members.
//!
//! The binder treats a hierarchy as one table, so privileges, policies and views are those of the root. Its
//! descriptor is the root's with two more hidden columns, which tell where each row is stored. The planner
//! then reads each member as the ordinary table that it is.
//!
//! * `scan` plans the reads, of the members that `pruning` leaves
//! * `members` plans the writes; `routing` finds the partition of a row
//! * `guarantees` proves from a table's constraints that its rows are within a bound

mod guarantees;
mod members;
mod pruning;
mod routing;
mod scan;

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::hash::Fnv64;
use isochrone_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use isochrone_catalog::{CatalogSnapshot, stamp};
use isochrone_types::fit::misfit;
use isochrone_types::{Datum, Error, Settings, Type};

pub use self::guarantees::Guarantees;
pub use self::members::{Member, Members};
pub use self::pruning::Selection;
pub(crate) use self::routing::partition_with;
pub use self::routing::{PartitionCheck, rerouting_ancestor};
pub use self::scan::Append;
use crate::Plan;
use crate::bind::Binder;
use crate::costs::values::Values;

/// The ids of the columns with the member's oid and with the row's key in the store.
const MEMBER_COLUMN: u32 = u32::MAX - 100;
const ROW_KEY_COLUMN: u32 = u32::MAX - 101;

/// The positions of the member's oid and of the row's key, if the descriptor is that of a hierarchy.
pub fn location_columns(table: &TableDescriptor) -> Option<[usize; 2]> {
    let last = table.columns.len().checked_sub(1)?;
    (table.columns[last].id == ROW_KEY_COLUMN).then(|| [last - 1, last])
}

/// Whether the descriptor stands for a table with its members.
pub fn is_hierarchy(table: &TableDescriptor) -> bool {
    location_columns(table).is_some()
}

/// Whether the table's keys and NOT NULL hold for all rows that are read. They do not bind children.
pub(crate) fn keeps_constraints(table: &TableDescriptor) -> bool {
    !is_hierarchy(table) || table.is_partitioned() && table.inheritance.invalid_indexes.is_empty()
}

/// The descriptor of the hierarchy below a table. Checks and row ids are left to the members.
pub(crate) fn descriptor(root: &TableDescriptor) -> Arc<TableDescriptor> {
    let mut table = TableDescriptor { checks: Vec::new(), ..root.clone() };
    table.columns.iter_mut().filter(|column| column.hidden).for_each(|column| column.default = None);
    let unnamed =
        |(id, ty)| ColumnDescriptor { hidden: true, ..ColumnDescriptor::new(id, String::new(), ty) };
    table.columns.extend([(MEMBER_COLUMN, Type::Oid), (ROW_KEY_COLUMN, Type::Bytea)].map(unnamed));
    Arc::new(table)
}

/// The descriptor by which a member is read and written. It has the stamp for `xmin` if the root has it.
fn like_root(member: &Arc<TableDescriptor>, root: &TableDescriptor) -> Arc<TableDescriptor> {
    if stamp::position(root).is_some() { stamp::with_column(member.clone()) } else { member.clone() }
}

/// Where a relative has this column. An opaque row id and an ordinary one are not the same.
fn position_in(relative: &TableDescriptor, column: &ColumnDescriptor) -> Option<usize> {
    relative.position_of(&column.name).filter(|at| !column.hidden || relative.columns[*at].ty == column.ty)
}

/// Gives what stands for the root's row id in a member that lacks it, from the key of the row.
pub(crate) fn derived_row_id(root: &TableDescriptor) -> fn(&[u8]) -> Datum {
    if root.primary.is_opaque() {
        return |key| Datum::bytes(key);
    }
    |key| {
        let mut hash = Fnv64::default();
        hash.update(key);
        Datum::Int8((hash.finish() % (1 << 47)) as i64)
    }
}

fn table_in(catalog: &CatalogSnapshot, oid: u32) -> Result<&Arc<TableDescriptor>, Error> {
    let entry = catalog.table_by_oid(oid);
    entry.map(|entry| &entry.table).ok_or_else(|| Error::internal(format!("table {oid} is missing")))
}

impl<'a> Binder<'a> {
    /// What a table's name means without ONLY.
    pub(crate) fn with_members(&self, table: Arc<TableDescriptor>) -> Arc<TableDescriptor> {
        let has_children = || self.catalog.names().is_some_and(|n| n.snapshot.has_children(table.oid));
        if (table.is_partitioned() || has_children()) && !is_hierarchy(&table) {
            descriptor(&table)
        } else {
            table
        }
    }

    /// The catalog that knows parents and children.
    pub(crate) fn hierarchies(&self) -> Result<&'a Arc<CatalogSnapshot>, Error> {
        let names = self.catalog.names();
        names.map(|names| &names.snapshot).ok_or_else(|| Error::internal("a hierarchy has no catalog"))
    }
}

/// The members of hierarchies that a plan may use. An execution locks only those that it needs.
#[derive(Debug, Default)]
pub struct MemberUses {
    /// One for each time that the planner has considered reading a hierarchy.
    scans: Vec<Arc<Selection>>,
    /// The oids of those that it may change. Each is locked before its first write at the latest.
    pub written: BTreeSet<u32>,
    /// The partitioned tables whose bounds it counts on. They are locked before it runs (HI4, HI5).
    pub(crate) levels: Vec<u32>,
}

impl MemberUses {
    /// The oids of all members that it may read or write, some of them repeated.
    pub fn all(&self) -> impl Iterator<Item = u32> {
        let read = self.scans.iter().flat_map(|scan| &scan.tables).map(|table| table.oid);
        read.chain(self.written.iter().copied())
    }

    /// The oids of the tables that it may scan together with their members, some of them repeated.
    pub fn scanned_roots(&self) -> impl Iterator<Item = u32> {
        self.scans.iter().map(|scan| scan.root)
    }

    /// Adds the partitions of the tables that checks of foreign keys read.
    pub(crate) fn add_referenced(&mut self, binder: &mut Binder<'_>) {
        let Some(names) = binder.catalog.names() else { return };
        let is_partitioned = |oid: &u32| names.snapshot.partition_map(*oid).is_some();
        for root in BTreeSet::from_iter(binder.linked.iter().copied().filter(is_partitioned)) {
            for table in names.snapshot.subtree(root) {
                if table.is_partitioned() { &mut self.levels } else { &mut binder.linked }.push(table.oid);
            }
        }
    }
}

impl Plan {
    /// The oids of root and member, for each member that an execution with these parameters may read.
    pub fn members_read(&self, params: &[Datum], settings: &Settings) -> Vec<(u32, u32)> {
        if self.members.scans.is_empty() {
            return Vec::new();
        }
        let are_typed = params.len() == self.params().len()
            && params.iter().zip(self.params()).all(|(value, ty)| misfit(value, ty).is_none());
        let values = Values { params: if are_typed { params } else { &[] }, settings, session: None };
        let mut read = Vec::new();
        for scan in &self.members.scans {
            let kept = self.depth().run(|| scan.select(&|e| values.certain(e), settings));
            read.extend(kept.into_iter().map(|at| (scan.root, scan.tables[at].oid)));
        }
        read
    }
}
