//! Triggers that are about to fire: the arguments of their functions, and the queue of the deferred ones.

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_catalog::routines::{Event, Trigger};
use isochrone_catalog::variables::Transition;
use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::writes::triggers::BoundTrigger;
use isochrone_sched::Activity;
use isochrone_types::containers::array::Array;
use isochrone_types::containers::record;
use isochrone_types::{Datum, Error, Settings, Type};

use crate::HostSession;

/// The old and the new row, with all of the table's columns; neither for a statement.
pub(crate) type Rows<'r> = [Option<&'r [Datum]>; 2];

/// One firing.
#[derive(Clone)]
pub struct Firing {
    /// The trigger that fires.
    pub bound: Arc<BoundTrigger>,
    /// What fires it.
    pub event: Event,
    /// OLD and NEW.
    pub(crate) rows: [Datum; 2],
}

impl Firing {
    /// Copies the rows into the values of OLD and NEW.
    pub fn new(
        bound: &Arc<BoundTrigger>,
        event: Event,
        [old, new]: Rows,
        settings: &Settings,
    ) -> Result<Firing, Error> {
        let value = |row: &[Datum]| {
            let visible = row.iter().zip(&bound.table.columns).filter(|(_, c)| !c.hidden);
            record::of_type(bound.call.result, visible.map(|(d, _)| d.clone()).collect(), settings)
        };
        Ok(Firing {
            bound: bound.clone(),
            event,
            rows: [old.map_or(Ok(Datum::Null), value)?, new.map_or(Ok(Datum::Null), value)?],
        })
    }

    /// An estimate of its memory.
    pub fn bytes(&self) -> usize {
        3 * ROW_BYTES + self.rows.iter().map(Datum::memory_bytes).sum::<usize>()
    }

    /// What the function returns: a row of the table, or NULL.
    pub async fn run(
        self,
        session: &mut dyn HostSession,
        tables: Vec<Arc<Transition>>,
    ) -> Result<Datum, Error> {
        let (BoundTrigger { trigger, table, call }, [old, new]) = (&*self.bound, self.rows);
        let mut arguments = vec![new, old];
        arguments.extend(
            [
                trigger.name.as_str(),
                trigger.timing.word(),
                if trigger.row { "ROW" } else { "STATEMENT" },
                self.event.word(),
            ]
            .map(Datum::text),
        );
        arguments.push(Datum::Oid(table.oid));
        arguments.extend([&table.name, &table.name, &table.schema].map(Datum::text));
        arguments.push(Datum::Int4(trigger.arguments.len() as i32));
        if !trigger.arguments.is_empty() {
            // It counts from 0.
            arguments.push(
                Array::new(Type::Text, trigger.arguments.iter().map(Datum::text).collect()).to_vector()?,
            );
        }
        session.running().triggers += 1;
        let result = session.invoke(call, arguments, tables).await;
        session.running().triggers -= 1;
        result
    }
}

struct DeferredFiring {
    firing: Firing,
    /// The [`crate::constraints::checks::Deferred::position`] at which it was queued.
    position: usize,
    /// The count of firings after this one, once it has run.
    fired: Option<usize>,
}

/// Firings of constraint triggers that wait for COMMIT or SET CONSTRAINTS. They are charged (53200).
#[derive(Default)]
pub struct DeferredTriggers {
    queue: Vec<DeferredFiring>,
    fired: usize,
    memory: Option<Account>,
}

impl std::fmt::Debug for DeferredTriggers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.mark().fmt(f)
    }
}

impl DeferredTriggers {
    /// Queues a firing at this position among the deferred checks, and charges it to the session.
    pub fn push(&mut self, firing: Firing, position: usize, activity: &Activity) -> Result<(), Error> {
        self.memory.get_or_insert_with(|| activity.account()).grow(firing.bytes())?;
        self.queue.push(DeferredFiring { firing, position, fired: None });
        Ok(())
    }

    /// Takes the next one from `at` on that is due, with its position among the checks.
    pub fn take(&mut self, at: &mut usize, due: impl Fn(&Trigger) -> bool) -> Option<(Firing, usize)> {
        *at +=
            self.queue.get(*at..)?.iter().position(|e| e.fired.is_none() && due(&e.firing.bound.trigger))?;
        self.fired += 1;
        let entry = &mut self.queue[*at];
        entry.fired = Some(self.fired);
        Some((entry.firing.clone(), entry.position))
    }

    /// Oids of the tables of those that wait.
    pub fn tables(&self) -> impl Iterator<Item = u32> {
        self.queue.iter().filter(|entry| entry.fired.is_none()).map(|entry| entry.firing.bound.table.oid)
    }

    /// For savepoints.
    pub fn mark(&self) -> [usize; 2] {
        [self.queue.len(), self.fired]
    }

    /// Rolls back to a mark. Firings that ran after it wait again.
    pub fn restore(&mut self, [length, fired]: [usize; 2]) {
        let bytes = self.queue.drain(length.min(self.queue.len())..).map(|entry| entry.firing.bytes()).sum();
        self.memory.iter_mut().for_each(|m| m.shrink(bytes));
        if std::mem::replace(&mut self.fired, fired) > fired {
            self.queue.iter_mut().for_each(|entry| _ = entry.fired.take_if(|n| *n > fired));
        }
    }
}
