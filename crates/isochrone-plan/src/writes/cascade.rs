//! Which foreign keys a changing statement concerns, and which tables their actions may change.
//!
//! All these become tables of the plan. Those that actions may change are locked before it runs, and the others
//! when a check reads them (FK4 of [`crate::writes::references`]).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_catalog::descriptor::ReferentialAction;
use isochrone_catalog::routines::{Event, Timing};
use isochrone_types::Error;

use crate::hierarchy::is_hierarchy;
use crate::node::Exprs;
use crate::physical::build::Planner;
use crate::table::TableWriter;
use crate::writes::check::CheckKind;
use crate::writes::references::Link;

/// A table that referential actions change.
#[derive(Debug)]
pub struct Cascade {
    /// Its codecs and foreign keys.
    pub writer: TableWriter,
    /// Its CHECK constraints.
    pub checks: Vec<(CheckKind, Exprs)>,
    /// By position, the defaults of all columns that SET DEFAULT may set.
    pub defaults: BTreeMap<usize, Exprs>,
}

impl Cascade {
    fn new(writer: TableWriter) -> Cascade {
        Cascade { writer, checks: Vec::new(), defaults: BTreeMap::new() }
    }
}

impl TableWriter {
    /// The table that an action counts as a statement on: the one on which its foreign key was declared.
    /// This is the writer of the statement's own table.
    pub fn subject_of(&self, link: &Link) -> Option<&TableWriter> {
        let (mut writer, mut key) = (&self.cascades.get(&link.child.oid)?.writer, link.key.oid);
        while let Some(original) = writer.table.inheritance.clones.get(&key) {
            (writer, key) = (&self.cascades.get(&writer.table.partition_of()?)?.writer, *original);
        }
        Some(writer)
    }
}

/// What is done to the rows of a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    pub inserts: bool,
    pub deletes: bool,
    /// Positions of the columns that may change.
    pub updates: BTreeSet<usize>,
    /// The number of the index that ON CONFLICT names.
    pub arbiter: Option<usize>,
    /// The table above it that routes its new rows, if one does.
    pub routed_by: Option<u32>,
}

/// Foreign keys whose parent may lose a key, each with whether that is by a deletion.
pub(crate) type Losses = Vec<(Arc<Link>, bool)>;

impl Changes {
    /// For a writer that has its foreign keys. A MERGE may both delete and update.
    pub fn losses(&self, writer: &TableWriter) -> Losses {
        let kinds =
            [(true, self.deletes), (false, !self.updates.is_empty())].into_iter().filter(|kind| kind.1);
        kinds
            .flat_map(|(deleted, _)| writer.children.iter().map(move |link| (link.clone(), deleted)))
            .collect()
    }
}

impl Planner<'_, '_> {
    /// Gives the writer of a statement its foreign keys, and the tables that they lead to.
    pub(crate) fn link(&mut self, writer: &mut TableWriter, changes: &Changes) -> Result<(), Error> {
        let (mut todo, mut seen, mut hierarchies) = (Losses::new(), BTreeSet::new(), BTreeMap::new());
        if is_hierarchy(&writer.table) {
            writer.members = Some(self.changed_members(&writer.table, changes, &mut todo)?);
        } else {
            self.own_links(writer, changes)?;
            todo = changes.losses(writer);
        }
        while let Some((link, deleted)) = todo.pop() {
            self.binder.settings.interrupt.check()?;
            let (table, action) = (&link.child, link.key.action(deleted));
            let deletes = deleted && action == ReferentialAction::Cascade;
            if matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict)
                || !seen.insert((table.oid, deletes))
            {
                continue;
            }
            let view = self.binder.catalog;
            for above in view.names().into_iter().flat_map(|names| names.snapshot.partition_ancestors(table))
            {
                if let Entry::Vacant(entry) = writer.cascades.entry(above.oid) {
                    entry.insert(Cascade::new(TableWriter::new(above, view)?));
                }
            }
            let mut child = Cascade::new(TableWriter::new(table, view)?);
            self.own_links(
                &mut child.writer,
                &Changes { inserts: !deletes, deletes: true, ..Changes::default() },
            )?;
            todo.extend(child.writer.children.iter().map(|link| (link.clone(), deletes)));
            if deletes {
                writer.cascades.entry(table.oid).or_insert(child);
                continue;
            }
            let cols = self.binder.table_cols(table);
            let checks = self.binder.checks(table, &cols)?;
            child.checks = self.checks(checks, &cols)?;
            let defaulting = child
                .writer
                .parents
                .iter()
                .filter(|l| [l.key.on_delete, l.key.on_update].contains(&ReferentialAction::SetDefault));
            for (link, at) in defaulting.flat_map(|l| l.child_at.iter().map(move |at| (l, at))) {
                // A partition takes the default of the table on which the foreign key was declared.
                let declaring =
                    view.names().map_or(table, |names| names.snapshot.declaring(table, link.key.oid));
                let there = declaring.position_of(&table.columns[*at].name).unwrap_or(*at);
                let default = self.binder.default_of(declaring, there)?;
                child.defaults.insert(*at, self.exprs(vec![default], &[])?);
            }
            let referring =
                child.writer.parents.iter().flat_map(|link| link.child_at.iter().copied()).collect();
            if let Some(root) =
                child.writer.bound.as_ref().and_then(|bound| bound.root_if_moved_by(&referring))
            {
                if let Entry::Vacant(entry) = hierarchies.entry(root.oid) {
                    let changes =
                        Changes { updates: (0..root.columns.len()).collect(), ..Changes::default() };
                    entry.insert(self.changed_members(root, &changes, &mut todo)?);
                }
                child.writer.members = hierarchies.get(&root.oid).cloned();
            }
            writer.cascades.insert(table.oid, child);
        }
        self.binder.cascades.extend(writer.cascades.keys());
        Ok(())
    }

    pub(crate) fn own_links(&mut self, writer: &mut TableWriter, changes: &Changes) -> Result<(), Error> {
        let Some(catalog) = self.binder.catalog.names().map(|names| &names.snapshot) else { return Ok(()) };
        let table = &writer.table;
        if table.triggers.foreign_keys_disabled || self.binder.catalog.is_replica() {
            return Ok(());
        }
        // A trigger may change any column.
        let any = !changes.updates.is_empty() && table.triggers.has(Timing::Before, Event::Update);
        let updated = |id: u32| any || table.position(id).is_some_and(|at| changes.updates.contains(&at));
        let moves = table.primary.columns.iter().any(|(id, _)| updated(*id));
        for key in table.foreign_keys.iter().filter(|key| !key.not_enforced) {
            if changes.inserts || moves || key.columns.iter().any(|(id, _)| updated(*id)) {
                writer.parents.push(Link::new(catalog, table, key)?);
            }
        }
        for parent in [table].into_iter().chain(catalog.partition_ancestors(table)) {
            let is_updated = |id: u32| table.column_like(parent, id).is_some_and(updated);
            for (child, key) in catalog.referring(parent.oid).filter(|(_, key)| !key.not_enforced) {
                let may_leave_region = table.is_by_row() && updated(table.primary.columns[0].0);
                if !changes.deletes && !may_leave_region && !key.columns.iter().any(|(_, id)| is_updated(*id))
                {
                    continue;
                }
                // Its partitions have clones of the key (HI3), and its lock keeps new ones away.
                if child.is_partitioned() {
                    self.members.levels.push(child.oid);
                } else {
                    writer.children.push(Link::new(catalog, child, key)?.for_rows_of(table));
                    self.binder.linked.push(parent.oid);
                }
            }
        }
        let others = writer.parents.iter().map(|l| &l.parent).chain(writer.children.iter().map(|l| &l.child));
        self.binder.linked.extend(others.map(|table| table.oid));
        Ok(())
    }
}
