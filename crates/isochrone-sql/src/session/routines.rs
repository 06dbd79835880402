//! DO and the DDL of routines; and the triggers that no plan fires: those of TRUNCATE, and the deferred ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_catalog::call::Call;
use isochrone_catalog::routines::{Event, Routine, Timing};
use isochrone_exec::firing::Firing;
use isochrone_kv::{BoxFuture, Savepoint, StatementSnapshot};
use isochrone_plan::triggers::BoundTrigger;
use isochrone_syntax::ast::Truncate;
use isochrone_types::{Error, Type, Volatility};

use super::Session;
use super::definitions::{Job, Made};
use super::snapshots::StatementView;
use crate::routine;

/// What stable triggers see of a statement that has no plan.
struct Start {
    writes: Savepoint,
    /// Taken when the first of them fires.
    snapshot: Option<StatementSnapshot>,
}

impl Start {
    fn new(session: &mut Session) -> Start {
        Start { writes: session.transaction().kv.mark(), snapshot: None }
    }

    async fn fire(&mut self, firing: Firing, session: &mut Session) -> Result<(), Error> {
        if firing.bound.call.routine.volatility == Volatility::Volatile {
            return firing.run(session, Vec::new()).await.map(drop);
        }
        let txn = &mut *session.transaction().kv;
        if self.snapshot.is_none() {
            txn.begin_statement();
            txn.observe().await;
        }
        let view =
            StatementView { snapshot: *self.snapshot.get_or_insert(txn.statement()), writes: self.writes };
        session.fire_with_view(view, |s| Box::pin(async { firing.run(s, Vec::new()).await.map(drop) })).await
    }
}

impl Session {
    fn call_of(&self, routine: &Arc<Routine>) -> Result<Call, Error> {
        Call::new(routine, &self.names(), self.settings(), |ty| Ok(ty.or(Type::Record)))
    }

    /// DO.
    pub(super) fn run_block<'a>(&'a mut self, body: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let call = self.call_of(&Arc::new(Routine::block(body.to_owned())))?;
            routine::invoke(self, &call, Vec::new(), Vec::new()).await.map(drop)
        })
    }

    /// Creates a routine, and checks its body.
    pub(super) fn create_routine<'a>(&'a mut self, job: Job<'a>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let text = job.text();
            if let Made::Routine(Some(made)) = self.with_ddl(job).await?
                && !self.is_off("check_function_bodies")
            {
                let call = self.call_of(&made)?;
                let entered = self.enter_routine(&call)?;
                return routine::validate(self, &call, text).and(self.leave_routine(entered));
            }
            Ok(())
        })
    }

    /// TRUNCATE, between its triggers.
    pub(super) fn truncate<'a>(
        &'a mut self,
        job: Job<'a>,
        truncate: &'a Truncate,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // From here on no other DDL can add a trigger.
            for table in &truncate.tables {
                self.with_ddl(Job::BeforeTruncate(table)).await?;
            }
            let (names, mut seen, mut firings) = (self.names(), BTreeSet::new(), Vec::new());
            let mut todo = Vec::new();
            for target in truncate.tables.iter().rev() {
                let Ok(table) = self.table_named(&target.name) else { continue };
                let all = names.snapshot.subtree(table.oid).into_iter().rev();
                todo.extend(all.filter(|other| !target.only || other.oid == table.oid).cloned());
            }
            while let Some(table) = todo.pop() {
                if !seen.insert(table.oid) {
                    continue;
                }
                if truncate.cascade {
                    todo.splice(
                        ..0,
                        names.snapshot.referring_to_rows(&table).into_iter().map(|(child, _)| child.clone()),
                    );
                }
                for trigger in table
                    .triggers
                    .list
                    .iter()
                    .filter(|t| t.is_on(Event::Truncate) && t.is_enabled(self.settings.is_replica()))
                {
                    firings.push(Firing::new(
                        &BoundTrigger::new(&table, trigger, &names, self.settings())?,
                        Event::Truncate,
                        [None; 2],
                        self.settings(),
                    )?);
                }
            }
            let (before, after): (Vec<_>, Vec<_>) =
                firings.into_iter().partition(|f| f.bound.trigger.timing == Timing::Before);
            let mut start = Start::new(self);
            for firing in before {
                start.fire(firing, self).await?;
            }
            self.with_ddl(job).await?;
            for firing in after {
                start.fire(firing, self).await?;
            }
            Ok(())
        })
    }

    /// Fires the triggers that need not wait any more, or `all`. Each follows the checks deferred before it.
    pub(super) fn fire_deferred(&mut self, all: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let (mut at, mut checked, cancel) = (0, 0, self.cancel.clone());
            let mut start = Start::new(self);
            while let Some(ddl) = self.txn.as_mut().map(|txn| &mut txn.ddl)
                && let Some((firing, position)) =
                    ddl.triggers.take(&mut at, |t| all || !ddl.deferred.defers_trigger(t))
            {
                if checked < position {
                    self.check_keys(checked..position, all).await?;
                    checked = position;
                }
                cancel.guard_always(start.fire(firing, self)).await?;
            }
            Ok(())
        })
    }
}
