//! Which foreign keys a changing statement concerns, and which tables their actions may change.
//!
//! All these become tables of the plan. Those that actions may change are locked before it runs, and the others
//! when a check reads them (FK4 of [`crate::references`]).

use std::collections::{BTreeMap, BTreeSet};

use isochrone_catalog::descriptor::ReferentialAction;
use isochrone_catalog::routines::{Event, Timing};
use isochrone_types::Error;

use crate::build::Planner;
use crate::check::CheckKind;
use crate::node::Exprs;
use crate::references::Link;
use crate::table::TableWriter;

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

/// What is done to the rows of a table.
#[derive(Default)]
pub(crate) struct Changes {
    pub inserts: bool,
    pub deletes: bool,
    /// Positions of the columns that may change.
    pub updates: BTreeSet<usize>,
}

impl Planner<'_, '_> {
    /// Gives the writer of a statement its foreign keys, and the tables that they lead to.
    pub(crate) fn link(&mut self, writer: &mut TableWriter, changes: &Changes) -> Result<(), Error> {
        self.own_links(writer, changes)?;
        // A MERGE may both delete and update.
        let kinds =
            [(true, changes.deletes), (false, !changes.updates.is_empty())].into_iter().filter(|kind| kind.1);
        let mut todo: Vec<_> = kinds
            .flat_map(|(deleted, _)| writer.children.iter().map(move |link| (link.clone(), deleted)))
            .collect();
        let mut seen = BTreeSet::new();
        while let Some((link, deleted)) = todo.pop() {
            self.binder.settings.interrupt.check()?;
            let (table, action) = (&link.child, link.key.action(deleted));
            let deletes = deleted && action == ReferentialAction::Cascade;
            if matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict)
                || !seen.insert((table.oid, deletes))
            {
                continue;
            }
            let mut child = Cascade {
                writer: TableWriter::new(table, self.binder.catalog)?,
                checks: Vec::new(),
                defaults: BTreeMap::new(),
            };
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
            for at in defaulting.flat_map(|l| &l.child_at) {
                let default = self.binder.default_of(table, *at)?;
                child.defaults.insert(*at, self.exprs(vec![default], &[])?);
            }
            writer.cascades.insert(table.oid, child);
        }
        self.binder.cascades.extend(writer.cascades.keys());
        Ok(())
    }

    fn own_links(&mut self, writer: &mut TableWriter, changes: &Changes) -> Result<(), Error> {
        let Some(catalog) = self.binder.catalog.names().map(|names| &names.snapshot) else { return Ok(()) };
        let table = &writer.table;
        if table.triggers.foreign_keys_disabled || self.binder.catalog.is_replica() {
            return Ok(());
        }
        // A trigger may change any column.
        let any = !changes.updates.is_empty() && table.triggers.has(Timing::Before, Event::Update);
        let updated = |id: u32| any || table.position(id).is_some_and(|at| changes.updates.contains(&at));
        let moves = table.primary.columns.iter().any(|(id, _)| updated(*id));
        for key in &table.foreign_keys {
            if changes.inserts || moves || key.columns.iter().any(|(id, _)| updated(*id)) {
                writer.parents.push(Link::new(catalog, table, key)?);
            }
        }
        for (child, key) in catalog.referring(table.oid) {
            if changes.deletes || key.columns.iter().any(|(_, id)| updated(*id)) {
                writer.children.push(Link::new(catalog, child, key)?);
            }
        }
        let others = writer.parents.iter().map(|l| &l.parent).chain(writer.children.iter().map(|l| &l.child));
        self.binder.linked.extend(others.map(|table| table.oid));
        Ok(())
    }
}
