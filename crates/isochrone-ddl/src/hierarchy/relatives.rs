//! Locks the relatives of a table, and carries expressions from one to another.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::bank;
use isochrone_base::version::{PARENT_GATES, SCHEMA_FEATURES};
use isochrone_catalog::bound::{Address, Binding, OWN_TABLE};
use isochrone_catalog::descriptor::{CheckDescriptor, ColumnDescriptor, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::hierarchy::DEPTH_MAX;
use isochrone_catalog::snapshot::delta::{Delta, Item};
use isochrone_gateway::locks::Mode;
use isochrone_plan::definition::{self, Site};
use isochrone_plan::scalar::deparse;
use isochrone_sched::Wait;
use isochrone_syntax::ast::ObjectKind;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState, Type};

use crate::{DdlContext, wrong_kind};

pub(super) type Table = Arc<TableDescriptor>;

/// 42P16.
pub(super) fn invalid_table(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message.into())
}

/// 42P17.
pub(super) fn invalid_object(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message.into())
}

/// 42809.
pub(super) fn wrong_object(message: impl Into<String>) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, message.into())
}

/// 42804.
pub(super) fn mismatch(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, message.into())
}

/// The visible column of that name.
pub(super) fn column_named<'a>(table: &'a TableDescriptor, name: &str) -> Option<&'a ColumnDescriptor> {
    table.columns.iter().find(|column| column.name == name && !column.hidden)
}

/// The check of that name, if children inherit it.
pub(super) fn inheritable_check<'a>(table: &'a TableDescriptor, name: &str) -> Option<&'a CheckDescriptor> {
    table.checks.iter().find(|check| check.name == name && !check.no_inherit)
}

/// The id in `to` of a column of its relative `from` (HI1).
pub(super) fn column_in(to: &TableDescriptor, from: &TableDescriptor, id: u32) -> Result<u32, Error> {
    to.column_like(from, id).ok_or_else(|| Error::internal("a child lacks a column of its parent"))
}

/// Refuses two definitions of one column that differ in type or collation (HI1).
pub(super) fn check_alike(ours: &ColumnDescriptor, theirs: &ColumnDescriptor) -> Result<(), Error> {
    let name = &ours.name;
    if ours.declared() != theirs.declared() {
        return Err(mismatch(format!("column \"{name}\" must have the same type in parent and child")));
    }
    if ours.collation != theirs.collation {
        let message = format!("column \"{name}\" must have the same collation in parent and child");
        return Err(Error::new(SqlState::COLLATION_MISMATCH, message));
    }
    Ok(())
}

impl DdlContext<'_> {
    /// Nodes of earlier releases cannot read the descriptors of a hierarchy.
    pub(super) fn require_hierarchies(&self) -> Result<(), Error> {
        self.require_version(SCHEMA_FEATURES, "partitioning or inheritance")
    }

    /// The table of that name, which must be no view and belong to the current role.
    pub(super) fn owned_table(&self, name: &Name) -> Result<Table, Error> {
        let table = self.named(name)?;
        if table.view.is_some() {
            return Err(wrong_kind(name, ObjectKind::Table));
        }
        self.names().require_owner(table.oid, Kind::Table).map(|()| table)
    }

    /// Changes the descriptor of a locked table.
    pub(super) fn edit_table(
        &mut self,
        oid: u32,
        edit: impl FnOnce(&mut TableDescriptor),
    ) -> Result<(), Error> {
        let mut next = Arc::unwrap_or_clone(self.table(oid)?);
        edit(&mut next);
        self.put_table(next)
    }

    /// A table and its descendants, parents first.
    pub(crate) fn subtree(&self, oid: u32) -> Vec<Table> {
        self.catalog().subtree(oid).into_iter().cloned().collect()
    }

    /// The oids of a table's direct children.
    pub(super) fn children(&self, oid: u32) -> Vec<u32> {
        self.catalog().children(oid).map(|child| child.oid).collect()
    }

    /// The oids of the partitioned tables above a partition, from its parent up.
    pub(crate) fn partition_ancestors(&self, table: &TableDescriptor) -> Vec<u32> {
        self.catalog().partition_ancestors(table).map(|ancestor| ancestor.oid).collect()
    }

    /// Locks a table and its descendants, parents first.
    pub(crate) async fn lock_subtree(&mut self, oid: u32, mode: Mode) -> Result<(), Error> {
        for table in self.subtree(oid) {
            self.check_hold()?;
            self.lock_in(table.oid, mode).await?;
        }
        Ok(())
    }

    /// Locks a table and its partitions, but no children by INHERITS.
    pub(crate) async fn lock_partitions(&mut self, oid: u32, mode: Mode) -> Result<(), Error> {
        match self.table(oid)?.is_partitioned() {
            true => self.lock_subtree(oid, mode).await,
            false => self.lock_in(oid, mode).await,
        }
    }

    /// Keeps other DDL away from a table whose children change, and from the partitioned tables above it.
    /// Their descriptors get new versions, so a statement that has waited for one of them runs again.
    pub(crate) async fn reserve_parent(&mut self, oid: u32) -> Result<(), Error> {
        let ancestors = self.partition_ancestors(&*self.table(oid)?);
        for oid in ancestors.into_iter().rev().chain([oid]) {
            let table = self.lock_table_in(oid, Mode::ShareUpdateExclusive).await?;
            self.write_table(Arc::unwrap_or_clone(table))?;
        }
        Ok(())
    }

    /// Keeps all others away from a table whose children change, and from its default partition (HI4).
    pub(crate) async fn lock_parent(&mut self, oid: u32) -> Result<(), Error> {
        self.lock(oid).await?;
        self.lock_default(oid).await
    }

    async fn lock_default(&mut self, oid: u32) -> Result<(), Error> {
        let default = self.catalog().partition_map(oid).and_then(|map| map.default);
        match default {
            Some(default) => self.lock_subtree(default, Mode::AccessExclusive).await,
            None => Ok(()),
        }
    }

    /// The same, but others pass while it waits for the parent.
    pub(super) async fn lock_parent_yielding(&mut self, oid: u32) -> Result<(), Error> {
        let was_yielding = self.locks.is_yielding();
        self.locks.yield_to_traffic(self.db);
        let locked = self.lock(oid).await;
        if !was_yielding {
            self.locks.stop_yielding();
        }
        locked?;
        self.lock_parent(oid).await
    }

    /// Lets the readers and writers of a reserved parent go on while its children change. They are kept out
    /// only at COMMIT (HI5). Nodes of earlier releases know no gates, and need the exclusive lock now.
    pub(super) async fn share_parent(&mut self, oid: u32) -> Result<(), Error> {
        match self.store().has_version(PARENT_GATES) {
            true => self.lock_default(oid).await,
            false => self.lock_parent_yielding(oid).await,
        }
    }

    /// At COMMIT: makes new statements wait until their gateway knows the children that tables gain (HI5).
    pub(crate) async fn close_gates(&mut self) -> Result<(), Error> {
        let (Some(base), Some(overlay)) = (&self.state.base, &self.state.overlay) else { return Ok(()) };
        let (before, mut open) = (base.of(self.database.oid), BTreeSet::new());
        for change in Delta::written(base, overlay).0.iter().filter(|c| c.database == before.database) {
            let Some(Item::Table(child)) = &change.after else { continue };
            let had =
                before.table_by_oid(child.oid).map_or(&[][..], |old| &old.table.inheritance.parents[..]);
            open.extend(child.inheritance.parents.iter().copied().filter(|parent| !had.contains(parent)));
        }
        let (mut seen, mut wanted) = (BTreeSet::new(), BTreeSet::new());
        while let Some(oid) = open.pop_first() {
            let Some(entry) = before.table_by_oid(oid).filter(|_| seen.insert(oid)) else { continue };
            let relation = self.relation(oid);
            if self.locks.holds_in(relation, Mode::AccessExclusive) {
                continue;
            }
            if entry.table.is_partitioned() || before.has_children(oid) {
                wanted.insert(relation.gate());
                open.extend(entry.table.inheritance.parents.iter().copied());
            } else {
                // The plans for a table without children pass no gate.
                wanted.insert(relation);
            }
        }
        for relation in wanted.into_iter().filter(|_| !bank::has("attach-leaves-the-gate-open")) {
            let _wait = self.activity.waits_for(Wait::Table);
            self.locks.yield_to_traffic(self.db);
            self.locks.acquire(self.db, relation, Mode::AccessExclusive, self.lock_wait).await?;
        }
        Ok(())
    }

    /// Refuses a new parent that would close a circle, or make a hierarchy too deep (HI1).
    pub(super) fn check_new_parent(&self, child: &TableDescriptor, parent: &Table) -> Result<(), Error> {
        let catalog = self.catalog();
        let (mut above, mut below) = (BTreeSet::from([parent.oid]), BTreeSet::from([child.oid]));
        let mut depth = 0;
        while depth <= DEPTH_MAX && !(above.is_empty() && below.is_empty()) {
            if below.contains(&parent.oid) {
                let message = format!("\"{}\" would become its own ancestor", child.name);
                return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
            }
            depth += usize::from(!above.is_empty()) + usize::from(!below.is_empty());
            let tables = above.iter().filter_map(|oid| catalog.table_by_oid(*oid));
            above = tables.flat_map(|entry| entry.table.inheritance.parents.clone()).collect();
            below = below.iter().flat_map(|oid| self.children(*oid)).collect();
        }
        if depth > DEPTH_MAX {
            let message = format!("a hierarchy of tables can have at most {DEPTH_MAX} levels");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Refuses a parent and a child of which only one is temporary.
    pub(super) fn check_persistence(&self, parent: &Table, is_child_temporary: bool) -> Result<(), Error> {
        match (self.is_temporary(parent.oid), is_child_temporary) {
            // Other sessions could change the parent without seeing the child.
            (false, true) if !parent.is_partitioned() => {
                Err(Error::unsupported("a temporary table that inherits from a permanent one"))
            }
            (true, false) | (false, true) => Err(wrong_object(format!(
                "\"{}\" and its children must be all temporary or all permanent",
                parent.name
            ))),
            _ => Ok(()),
        }
    }

    /// A stored expression of one table, for another that has columns of the same names.
    pub(crate) fn translate(&self, site: Site, stored: &str, to: &TableDescriptor) -> Result<String, Error> {
        let mut text = definition::bound(&self.names(), site, stored)?;
        for binding in text.bindings.values_mut() {
            let Binding::Column(Address { oid: OWN_TABLE, column }) = binding else { continue };
            match site.table().filter(|from| from.column(*column).is_some()) {
                Some(from) => *column = column_in(to, from, *column)?,
                None if *column == 0 && !matches!(site, Site::Trigger(_)) => {
                    return Err(Error::unsupported("copying an expression over the whole row"));
                }
                None => {}
            }
        }
        Ok(text.encode())
    }

    /// Whether stored expressions of two tables say the same of columns with the same names.
    pub(super) fn is_same_expression(&self, both: [(&Table, &str); 2], ty: Type) -> bool {
        let view = self.query.view(definition::qualifying(&self.names()));
        let [a, b] = both.map(|(table, text)| deparse::shown(&view, table, text, ty, false));
        a == b
    }
}
