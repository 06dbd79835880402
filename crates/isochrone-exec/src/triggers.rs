//! When triggers fire, in PostgreSQL's order: BEFORE STATEMENT; for each row BEFORE or INSTEAD OF, then constraints and the
//! write; after the last row foreign keys, then AFTER ROW, then AFTER STATEMENT.
//!
//! What waits for the end of the statement is charged to it (53200).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_catalog::routines::{Event, Timing, Trigger};
use isochrone_catalog::variables::Transition;
use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::table::TableWriter;
use isochrone_types::{Datum, Error};

use crate::firing::{Firing, Rows};
use crate::{Exec, HostSession};

type TransitionRows = [Arc<Vec<Vec<Datum>>>; 2];

/// The AFTER triggers of a statement that runs.
pub struct AfterTriggers {
    /// By table and event, those whose statement triggers are dealt with; and their old and new rows, if these are wanted.
    begun: BTreeMap<(u32, Event), TransitionRows>,
    rows: Vec<Firing>,
    statements: Vec<Firing>,
    memory: Account,
}

impl AfterTriggers {
    /// An empty queue that is charged to this account.
    pub fn new(memory: Account) -> Box<AfterTriggers> {
        Box::new(AfterTriggers { begun: BTreeMap::new(), rows: Vec::new(), statements: Vec::new(), memory })
    }

    /// The statement has ended.
    pub async fn fire(self, session: &mut dyn HostSession) -> Result<(), Error> {
        for firing in self.rows.into_iter().chain(self.statements.into_iter().rev()) {
            let Some(firing) = session.unless_deferred(firing)? else { continue };
            let (table, trigger) = (&firing.bound.table, &firing.bound.trigger);
            let sides = trigger
                .transitions
                .iter()
                .zip(self.begun.get(&(table.oid, firing.event)).into_iter().flatten());
            let tables = sides
                .filter_map(|(name, rows)| {
                    Some(Arc::new(Transition {
                        name: name.clone()?,
                        columns: table.columns.clone(),
                        rows: rows.clone(),
                    }))
                })
                .collect();
            firing.run(session, tables).await?;
        }
        Ok(())
    }
}

/// What is done to a table.
#[derive(Clone, Copy)]
pub(crate) struct Change<'p> {
    pub writer: &'p TableWriter,
    pub event: Event,
    /// Positions of the columns that are set.
    pub set: &'p [usize],
}

impl Exec<'_> {
    fn after_triggers(&mut self) -> &mut AfterTriggers {
        self.state.after.get_or_insert_with(|| AfterTriggers::new(self.activity.account()))
    }
}

impl Change<'_> {
    fn concerns(self, trigger: &Trigger) -> bool {
        let is_set = || {
            let set = self.writer.with_generated(BTreeSet::from_iter(self.set.iter().copied()));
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
                let both = rows
                    .map(|row| row.map_or_else(|| vec![Datum::Null; table.columns.len()], <[_]>::to_vec))
                    .concat();
                if !x.exprs(when, &both).await?[0].is_true() {
                    continue;
                }
            }
            return Firing::new(bound, self.event, rows, x.eval.settings).map(Some);
        }
        Ok(None)
    }

    /// Before the first row: the statement triggers, once.
    pub async fn begin(self, x: &mut Exec<'_>) -> Result<(), Error> {
        let key = (self.writer.table.oid, self.event);
        if x.plan.triggers.contains_key(&key.0) && !x.after_triggers().begun.contains_key(&key) {
            x.after_triggers().begun.insert(key, Default::default());
            self.before(None, None, x).await?;
            let (mut at, first) = (0, x.after_triggers().statements.len());
            while let Some(firing) = self.next(&mut at, true, [None; 2], x).await? {
                x.after_triggers().statements.insert(first, firing);
            }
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
            let (is_row, outer) = (firing.bound.trigger.row, x.before_call()?);
            let result = firing.run(x.txn.session()?, Vec::new()).await;
            x.after_call(outer)?;
            match (result?, &mut new) {
                (Datum::Record(row), Some(new)) => {
                    let visible = new.iter_mut().zip(&self.writer.table.columns).filter(|(_, c)| !c.hidden);
                    visible.enumerate().for_each(|(at, (value, _))| *value = row.get(at).clone());
                }
                (Datum::Null, _) if is_row => return Ok(false),
                _ => {}
            }
        }
        Ok(true)
    }

    /// A row was written.
    pub async fn after(self, rows: Rows<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
        let (mut at, oid) = (0, self.writer.table.oid);
        while let Some(firing) = self.next(&mut at, true, rows, x).await? {
            x.after_triggers().memory.grow(firing.bytes())?;
            x.after_triggers().rows.push(firing);
        }
        for (side, row) in rows.into_iter().enumerate() {
            let mut triggers = x.plan.triggers.get(&oid).into_iter().flatten().map(|t| &t.0.trigger);
            if let Some(row) = row
                && triggers.any(|t| t.is_on(self.event) && t.transitions[side].is_some())
            {
                let after = x.after_triggers();
                // A scan copies them.
                after.memory.grow(2 * (ROW_BYTES + row.iter().map(Datum::memory_bytes).sum::<usize>()))?;
                Arc::make_mut(&mut after.begun.entry((oid, self.event)).or_default()[side])
                    .push(row.to_vec());
            }
        }
        Ok(())
    }
}
