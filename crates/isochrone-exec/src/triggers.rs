//! When triggers fire, in PostgreSQL's order: BEFORE STATEMENT; for each row BEFORE or INSTEAD OF, then constraints and the
//! write. AFTER ROW and then AFTER STATEMENT wait in the [`crate::triggers::queue`].

pub(crate) mod built_in_triggers;
pub(crate) mod deferral;
pub(crate) mod drain;
pub mod firing;
pub(crate) mod queue;
pub(crate) mod tsvector_trigger;

use std::collections::BTreeSet;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::extensions::BuiltInTrigger;
use isochrone_catalog::routines::{Event, Timing, Trigger};
use isochrone_plan::table::TableWriter;
use isochrone_plan::writes::triggers::BoundTrigger;
use isochrone_types::{Datum, Error};

use crate::Exec;
use crate::triggers::firing::{Firing, Rows};
use crate::triggers::queue::{Queue, Subject};

/// What is done to a table.
#[derive(Clone, Copy)]
pub(crate) struct Change<'p> {
    pub writer: &'p TableWriter,
    pub event: Event,
    /// Positions of the columns that are set.
    pub set: &'p [usize],
}

impl Exec<'_> {
    /// The statement's queue. It has one from the first call on.
    pub(crate) fn queue(&mut self) -> &mut Queue {
        self.state.queue.get_or_insert_with(|| Queue::new(self.activity.account()))
    }
}

impl Change<'_> {
    fn concerns(self, trigger: &Trigger) -> bool {
        let is_set = || {
            let mut set = self.writer.with_generated(BTreeSet::from_iter(self.set.iter().copied()));
            // A trigger may change any column. As in PostgreSQL, all generated ones then count as set.
            let rewrites = |t: &Trigger| t.row && t.timing == Timing::Before && t.is_on(Event::Update);
            if self.writer.table.triggers.list.iter().any(rewrites) {
                set.extend(self.writer.generated.iter().chain(&self.writer.virtuals).map(|(at, _)| *at));
            }
            set.iter().any(|at| trigger.columns.contains(&self.writer.table.columns[*at].id))
        };
        trigger.is_on(self.event) && (self.event != Event::Update || trigger.columns.is_empty() || is_set())
    }

    /// The next trigger from `at` on that fires for these rows, or without rows for the statement.
    async fn next(
        self,
        at: &mut usize,
        after: bool,
        rows: Rows<'_>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Firing>, Error> {
        let (plan, table) = (x.plan, &self.writer.table);
        while !x.txn.session()?.running().dry_run
            && let Some((bound, when)) = plan.triggers.get(&table.oid).and_then(|list| list.get(*at))
        {
            *at += 1;
            let trigger = &bound.trigger;
            if (trigger.timing == Timing::After) != after
                || trigger.row != rows.iter().any(Option::is_some)
                || !self.concerns(trigger)
            {
                continue;
            }
            if let Some(when) = when {
                // Of two changes of one table, only one may have the column for `xmin`.
                let mut both = rows.map(|row| row.unwrap_or_default().to_vec());
                both.iter_mut().for_each(|row| row.resize(bound.table.columns.len(), Datum::Null));
                let both = both.concat();
                if !x.exprs(when, &both).await?[0].is_true() {
                    continue;
                }
            }
            return Firing::new(bound, self.event, rows, x.eval.settings).map(Some);
        }
        Ok(None)
    }

    /// Before the first row: BEFORE STATEMENT, unless an earlier change has fired it.
    pub async fn begin(self, x: &mut Exec<'_>) -> Result<(), Error> {
        let oid = self.writer.table.oid;
        if x.plan.triggers.contains_key(&oid) && x.queue().begin((oid, self.event))? {
            self.before(None, None, x).await?;
        }
        Ok(())
    }

    /// After the last row: queues AFTER STATEMENT, in place of that of an earlier change.
    pub async fn end(self, x: &mut Exec<'_>) -> Result<(), Error> {
        let oid = self.writer.table.oid;
        if x.plan.triggers.contains_key(&oid) {
            x.queue().end((oid, self.event));
            self.after([None; 2], x).await?;
        }
        Ok(())
    }

    /// BEFORE and INSTEAD OF, which may change the new row. False: the row is to be left out.
    pub async fn before(
        self,
        old: Option<&[Datum]>,
        mut new: Option<&mut [Datum]>,
        x: &mut Exec<'_>,
    ) -> Result<bool, Error> {
        let mut at = 0;
        while let Some(firing) = self.next(&mut at, false, [old, new.as_deref()], x).await? {
            if let Some(function) = BuiltInTrigger::from_oid(firing.bound.trigger.function)
                && let Some(new) = &mut new
            {
                let update = old.map(|old| (old, self.set));
                if !crate::triggers::built_in_triggers::run(
                    function,
                    &firing.bound,
                    update,
                    new,
                    x.eval.settings,
                )? {
                    return Ok(false);
                }
                continue;
            }
            let (is_row, outer) = (firing.bound.trigger.row, x.before_call()?);
            let is_clone = self.writer.table.inheritance.clones.contains_key(&firing.bound.trigger.oid);
            let result = firing.run(x.txn.session()?, Vec::new()).await;
            x.after_call(outer)?;
            match (result?, &mut new) {
                (Datum::Record(row), Some(new)) => {
                    let mut is_changed = false;
                    let visible = new.iter_mut().zip(&self.writer.table.columns).filter(|(_, c)| !c.hidden);
                    for (at, (value, _)) in visible.enumerate() {
                        is_changed |= is_clone && *value != *row.get(at);
                        *value = row.get(at).clone();
                    }
                    // A trigger of the parent runs after the row has been routed.
                    if let (true, Event::Insert, Some(bound)) = (is_changed, self.event, &self.writer.bound)
                        && !bound.admits(new, x.eval.settings)?
                    {
                        return Err(Error::unsupported("moving a new row to another partition in a trigger"));
                    }
                }
                (Datum::Null, _) if is_row => return Ok(false),
                _ => {}
            }
        }
        Ok(true)
    }

    /// Adds rows of one of the table's partitions to its transition tables.
    pub fn capture_from(
        self,
        partition: &TableDescriptor,
        rows: Rows<'_>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let table = &self.writer.table;
        if table.oid == partition.oid || !x.plan.triggers.contains_key(&table.oid) {
            return Ok(());
        }
        let positions = table.columns.iter().map(|column| partition.position_of(&column.name));
        let own = |row: &[Datum]| {
            Vec::from_iter(positions.clone().map(|at| at.map_or(Datum::Null, |at| row[at].clone())))
        };
        capture((table.oid, self.event), rows.map(|row| row.map(own)).each_ref().map(Option::as_deref), x)
    }

    /// A row was written: queues its triggers, with the actions and checks that the write has noted.
    pub async fn after(self, rows: Rows<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
        let (mut at, oid) = (0, self.writer.table.oid);
        while let Some(firing) = self.next(&mut at, true, rows, x).await? {
            x.queue().stage_firing(firing);
        }
        capture((oid, self.event), rows, x)?;
        let new = x.row_stores();
        x.state.queue.as_mut().map_or(Ok(()), |queue| queue.push_staged(&new))
    }
}

/// Adds rows to the transition tables that a table's triggers want.
pub(crate) fn capture((oid, event): Subject, rows: Rows<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
    for (side, row) in rows.into_iter().enumerate() {
        let mut triggers = x.plan.triggers.get(&oid).into_iter().flatten().map(|t| &*t.0);
        if let Some(row) = row
            && let Some(BoundTrigger { table, .. }) =
                triggers.find(|t| t.trigger.is_on(event) && t.trigger.transitions[side].is_some())
        {
            let new = x.row_stores();
            // Of two changes of one table, only one may have the column for `xmin`.
            let values = row.iter().cloned().chain(std::iter::repeat(Datum::Null)).take(table.columns.len());
            x.queue().capture((oid, event), side, values, &new)?;
        }
    }
    Ok(())
}
