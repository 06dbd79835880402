//! The triggers that a statement may fire: those of its own tables, and of the tables that foreign keys lead to.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::call::Call;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::routines::{Event, Trigger};
use isochrone_types::{Error, Settings, Type};

use crate::bind::{Binder, Stored};
use crate::expr::{ColId, Expr};
use crate::node::Exprs;
use crate::physical::build::Planner;
use crate::{ConflictAction, PlanKind};

/// By the oid of the table, in the order of firing; each with its WHEN over the old row and the new one.
pub type Triggers = BTreeMap<u32, Vec<(Arc<BoundTrigger>, Option<Exprs>)>>;

impl PlanKind {
    /// What it does to its table, with the positions of the columns that it sets.
    pub fn events(&self) -> Vec<(Event, &[usize])> {
        match self {
            PlanKind::Query { .. } => Vec::new(),
            PlanKind::Insert(p) => match p.conflict.as_ref().map(|c| &c.action) {
                Some(ConflictAction::Update { set, .. }) => vec![(Event::Insert, &[]), (Event::Update, set)],
                _ => vec![(Event::Insert, &[])],
            },
            PlanKind::Update(p) => vec![(Event::Update, &p.set)],
            PlanKind::Merge(p) => p.events(),
            PlanKind::Delete(_) => vec![(Event::Delete, &[])],
        }
    }
}

/// The condition of a trigger, and the columns of OLD and NEW.
pub fn bind_when(
    binder: &mut Binder<'_>,
    table: &Arc<TableDescriptor>,
    text: &str,
) -> Result<(Expr, [Vec<ColId>; 2]), Error> {
    let cols = [binder.table_cols(table), binder.table_cols(table)];
    let entries = cols
        .iter()
        .zip(["old", "new"])
        .flat_map(|(cols, name)| Binder::table_entries(table, cols, &name.into()));
    let condition = binder.stored_expr(text, Stored::of(table, false), entries.collect())?;
    Ok((binder.boolean(condition, "WHEN")?, cols))
}

impl Planner<'_, '_> {
    pub(crate) fn triggers<'k>(
        &mut self,
        parts: impl Iterator<Item = &'k PlanKind>,
    ) -> Result<Triggers, Error> {
        let (mut all, catalog) = (Triggers::new(), self.binder.catalog);
        for kind in parts {
            let (Some(writer), Some(names)) = (kind.writer(), catalog.names()) else { continue };
            let own = (&writer.table, kind.events().iter().fold(0, |bits, e| bits | e.0 as u8));
            let others = writer
                .cascades
                .values()
                .map(|c| (&c.writer.table, Event::Update as u8 | Event::Delete as u8));
            // Only its triggers can change a view, even if all are disabled.
            if writer.table.plain_view().is_some() {
                self.binder.calls.need_session = true;
            }
            let writers = [writer].into_iter().chain(writer.cascades.values().map(|c| &c.writer));
            let mut hierarchies = Vec::from_iter(writers.filter_map(|writer| writer.members.as_ref()));
            hierarchies.dedup_by(|a, b| Arc::ptr_eq(a, b));
            let members = hierarchies.into_iter().flat_map(|members| members.triggered());
            for (table, events) in members.chain(others).chain(writer.members.is_none().then_some(own)) {
                let enabled =
                    || {
                        table.triggers.list.iter().filter(|t| {
                            t.is_enabled(catalog.is_replica()) && (t.row || !catalog.is_applying())
                        })
                    };
                if all.contains_key(&table.oid) || enabled().all(|t| t.events & events == 0) {
                    continue;
                }
                self.binder.calls.need_session = true;
                for trigger in enabled() {
                    let when =
                        trigger.when.as_ref().map(|text| bind_when(self.binder, table, text)).transpose()?;
                    let when = when
                        .map(|(mut condition, cols)| {
                            for row in &cols {
                                self.binder.expand_virtual(table, row, &mut condition)?;
                            }
                            self.exprs(vec![condition], &cols.concat())
                        })
                        .transpose()?;
                    all.entry(table.oid)
                        .or_default()
                        .push((BoundTrigger::new(table, trigger, names, self.binder.settings)?, when));
                }
            }
        }
        Ok(all)
    }
}

/// A trigger with its table and its function.
#[derive(Debug)]
pub struct BoundTrigger {
    /// The trigger.
    pub trigger: Trigger,
    /// Its table.
    pub table: Arc<TableDescriptor>,
    /// The call of its function.
    pub call: Call,
}

impl BoundTrigger {
    /// Resolves the trigger's function.
    pub fn new(
        table: &Arc<TableDescriptor>,
        trigger: &Trigger,
        names: &Names,
        settings: &Settings,
    ) -> Result<Arc<BoundTrigger>, Error> {
        let function = names
            .snapshot
            .trigger_function(trigger.function)
            .ok_or_else(|| Error::internal("a trigger has lost its function"))?;
        let call = Call::new(&function, names, settings, |_| Ok(Type::row_of(table.oid)))?;
        Ok(Arc::new(BoundTrigger { trigger: trigger.clone(), table: table.clone(), call }))
    }
}
