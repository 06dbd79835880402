//! Statements inside statements: what a session does for the routines that it runs ([`crate::routine`]).
//!
//! Invariants
//!   NE1  While a plan runs, its transaction does not end (2D000) and its tables keep their definitions (55006).
//!   NE3  A statement that has committed in a routine is not run again.
//!
//! Not here: what each statement sees ([`super::snapshots`]).

use std::sync::Arc;

use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::Names;
use isochrone_catalog::call::Call;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::settings::{self, Definer, parse_bool};
use isochrone_catalog::variables::Variables;
use isochrone_exec::host::Running;
use isochrone_exec::{Cursor, ExecContext, Host, HostSession, RunOutcome};
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Outcome, TxnStatus};
use isochrone_plan::eval::{EvalCx, RowRef, eval};
use isochrone_plan::expr::Expr;
use isochrone_syntax::ast::{self, SettingStatement, Utility};
use isochrone_syntax::script;
use isochrone_syntax::stack::{Depth, Tree};
use isochrone_types::output::RowSink;
use isochrone_types::{Datum, Error, EvalContext, Settings, SqlState};

use super::Session;
use super::engine::Planned;
use super::portal::{Portal, PortalState};
use super::snapshots::{Outer, Snapshots, StatementView};
use super::utility::{Modes, Statement};
use crate::routine::{Answer, CallStack, DEEP_PLANS_MAX, DEPTH_MAX, Programs, invoke, too_deep};

/// The savepoint of a block with handlers. No user's has this name.
pub(super) const BLOCK: &str = "\0";
/// Steps of routines between two yields, when no scheduler measures time slices.
const PAUSE_STEPS: u32 = 1_024;

/// What runs inside the client's statement.
#[derive(Default)]
pub(crate) struct Nesting {
    pub programs: Programs,
    pub running: Running,
    pub calls: CallStack,
    pub(super) snapshots: Snapshots,
    /// Of the statement that is being planned.
    pub(super) variables: Option<Arc<Variables>>,
    /// The next plan is a cursor's.
    pub cursor: bool,
    pub(super) depth: usize,
    pub(super) has_called: bool,
    /// NE3.
    pub(super) committed: bool,
    /// How many of the blocks and routines around forbid COMMIT.
    atomic: usize,
    steps: u32,
    /// When the client's statement began, once a routine has asked.
    time: Option<i64>,
}

impl Nesting {
    /// A client's statement begins; the last one may have been dropped half-way. `alone`: it has a transaction to itself.
    pub(super) fn reset(&mut self, alone: bool) {
        *self = Nesting {
            programs: std::mem::take(&mut self.programs),
            atomic: usize::from(!alone),
            ..Nesting::default()
        };
    }

    /// Is it the client's statement that runs, in a transaction of its own?
    pub(super) fn is_alone(&self) -> bool {
        self.atomic == 0 && self.depth == 0
    }

    /// May the routine that runs end its transaction?
    pub fn may_commit(&self) -> bool {
        self.atomic == 0 && self.running.plans.is_empty()
    }
}

/// What to put back when a routine ends.
pub(crate) struct Entered {
    definer: Definer,
    atomic: usize,
    /// For each SET clause: the setting's name, its value before, the session's value then, and whether SET
    /// had assigned it.
    settings: Vec<(String, Option<String>, Option<String>, bool)>,
    variables: Option<Arc<Variables>>,
    snapshots: Outer,
}

impl Session {
    pub(crate) fn eval_settings(&self) -> &Settings {
        self.settings.eval()
    }

    pub(crate) fn routine_names(&self) -> Names {
        self.names()
    }

    pub(crate) fn plan_version(&self) -> (u64, u128) {
        (self.stamp(), self.settings.fingerprint())
    }

    pub(crate) fn is_off(&self, setting: &str) -> bool {
        self.settings.get_opt(setting).and_then(|value| parse_bool(&value)) == Some(false)
    }

    /// RAISE below the level of an error.
    pub(crate) fn raise_notice(&mut self, severity: &'static str, fields: Error) {
        self.log_report(severity, &fields, self.observed.text.as_deref().unwrap_or(""));
        if self.settings.sends(severity) {
            self.notices.raise(severity, fields);
        }
    }

    /// After each step of a routine.
    pub(crate) fn should_yield(&mut self) -> bool {
        self.nesting.steps = (self.nesting.steps + 1) % PAUSE_STEPS;
        self.nesting.steps == 0 || self.settings.eval().interrupt.is_due()
    }

    pub(crate) fn enter_routine(&mut self, call: &Call) -> Result<Entered, Error> {
        let routine = &call.routine;
        if self.nesting.depth == DEPTH_MAX || self.nesting.running.dry_run {
            return Err(too_deep());
        }
        self.settings.eval().interrupt.check()?;
        self.transaction();
        self.after_query()?;
        let (mut settings, definer) = (Vec::new(), *self.settings.definer());
        if routine.definer {
            self.set_definer(Some(call.owner()));
        }
        for (name, value) in &routine.config {
            let (old, was_assigned) = (self.settings.get_opt(name), self.settings.is_assigned(name));
            if old.as_ref() != Some(value) && !settings::Settings::is_obsolete(name, value) {
                self.set_to(name, Some(value), true)?;
            }
            settings.push((name.clone(), old, self.settings.session_value(name).cloned(), was_assigned));
        }
        let txn = self.txn.as_ref().ok_or_else(|| Error::internal("a routine runs in a transaction"))?;
        let entered = Entered {
            snapshots: self.nesting.snapshots.enter(routine.volatility, &*txn.kv),
            definer,
            atomic: self.nesting.atomic,
            settings,
            variables: self.nesting.variables.take(),
        };
        self.nesting.atomic += usize::from(
            !routine.procedure || !routine.plpgsql || routine.definer || !routine.config.is_empty(),
        );
        self.nesting.depth += 1;
        self.nesting.has_called = true;
        self.view();
        Ok(entered)
    }

    pub(crate) fn leave_routine(&mut self, entered: Entered) -> Result<(), Error> {
        self.nesting.depth -= 1;
        self.nesting.snapshots.leave(entered.snapshots, self.txn.as_mut().map(|txn| &mut *txn.kv));
        self.txn.iter().for_each(|txn| self.shared.set_snapshot(txn.kv.read_ts()));
        (self.nesting.atomic, self.nesting.variables) = (entered.atomic, entered.variables);
        for (name, old, of_session, was_assigned) in entered.settings.into_iter().rev() {
            // A plain SET inside the routine outlives it.
            if self.settings.get_opt(&name) != old
                && self.settings.session_value(&name) == of_session.as_ref()
            {
                self.set_to(&name, old.as_deref(), true)?;
                self.settings.note_assigned(&name, was_assigned, true);
                self.settings_changed();
                self.view();
            }
        }
        self.set_definer(entered.definer);
        Ok(())
    }

    /// Savepoints are for blocks; a routine has them in an implicit transaction too.
    fn as_block(&mut self, work: impl FnOnce(&mut Session) -> Result<(), Error>) -> Result<(), Error> {
        self.transaction();
        let status = std::mem::replace(&mut self.block.status, TxnStatus::InBlock);
        let result = work(self);
        self.block.status = status;
        result
    }

    pub(crate) fn begin_subtransaction(&mut self) -> Result<(), Error> {
        self.as_block(|s| s.savepoint(BLOCK)).map(|()| self.nesting.atomic += 1)
    }

    pub(crate) fn end_subtransaction(&mut self, keep: bool) -> Result<(), Error> {
        self.nesting.atomic -= 1;
        if !keep {
            self.shared.take_changes();
            self.as_block(|s| s.rollback_to(BLOCK))?;
            self.view();
        }
        self.as_block(|s| s.release(BLOCK))
    }

    /// COMMIT, or else ROLLBACK; the next transaction begins. With `chain` it has the same modes.
    pub(crate) fn finish_in_routine(
        &mut self,
        commit: bool,
        chain: bool,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if !self.nesting.may_commit() {
                return Err(Error::new(
                    SqlState::INVALID_TRANSACTION_TERMINATION,
                    "invalid transaction termination",
                ));
            }
            let modes = if chain { self.current_modes() } else { Modes::default() };
            if commit {
                self.commit().await?;
                self.nesting.committed = true;
            } else {
                self.rollback();
            }
            self.current.arrived = self.db.now();
            self.current.window_end = None;
            self.db.settle().await?;
            self.set_modes(modes)?;
            self.transaction();
            self.view();
            Ok(())
        })
    }

    /// The plan, and whether it is for this session alone.
    pub(crate) fn plan_nested(
        &mut self,
        tree: &Tree<ast::Dml>,
        text: &str,
        variables: Arc<Variables>,
        values: &[Datum],
    ) -> Result<(Arc<Planned>, bool), Error> {
        let outer = self.nesting.variables.replace(variables);
        let planned = self.plan_with(tree, text, &[], values);
        self.nesting.variables = outer;
        planned.map(|(reference, bound)| (reference.plan, bound))
    }

    /// SE1 for an inner statement. True if it has locked a table: the catalog may have changed before.
    pub(crate) async fn lock_nested(&mut self, plan: &Planned, params: &[Datum]) -> Result<bool, Error> {
        plan.permitted()?;
        let (stamp, locked) = (self.stamp(), self.lock_relations(plan, params).await?);
        self.db.settle().await?;
        self.same_lease(self.db.catalog().losses()).map(|()| locked || self.stamp() != stamp)
    }

    fn statement_time(&mut self) -> i64 {
        *self.nesting.time.get_or_insert_with(|| self.db.now())
    }

    /// An expression that needs no operator.
    pub(crate) fn evaluate(&mut self, e: &Expr, params: &[Datum]) -> Result<Datum, Error> {
        let (statement_time, db) = (self.statement_time(), &self.db);
        let (clock, random) = (|| db.now(), || db.env().random.next_u64());
        let context = EvalContext {
            settings: self.settings.eval(),
            session: &self.info,
            statement_time,
            clock: &clock,
            random: &random,
        };
        eval(
            e,
            RowRef::NONE,
            &EvalCx { params, outers: &[], subs: &[], eval: &context, sequences: &*self.sequences },
        )
    }

    /// Runs a cursor that is lent the session; of a CALL, also the procedure.
    pub(super) fn run_lent<'a>(
        &'a mut self,
        cursor: &'a mut Cursor,
        sink: &'a mut dyn RowSink,
        rows_max: u64,
    ) -> BoxFuture<'a, Result<RunOutcome, Error>> {
        Box::pin(async move {
            let (plan, view, statement_time) = (cursor.plan().clone(), self.view(), self.statement_time());
            if plan.depth() == Depth::Deep
                && self.nesting.running.plans.iter().filter(|p| p.depth() == Depth::Deep).count()
                    == DEEP_PLANS_MAX
            {
                return Err(too_deep());
            }
            let (db, activity, sequences) = (self.db.clone(), self.activity.clone(), self.sequences.clone());
            let (settings, info) = (self.settings.eval().clone(), self.info.clone());
            let (clock, random) = (|| db.now(), || db.env().random.next_u64());
            let eval = EvalContext {
                settings: &settings,
                session: &info,
                statement_time,
                clock: &clock,
                random: &random,
            };
            if let Some(stable) = self.nesting.snapshots.stable {
                cursor.keep_view(stable.writes);
            }
            let caller = plan.calls.then(|| {
                let now = StatementView::current(&mut *self.transaction().kv);
                StatementView { writes: cursor.view().unwrap_or(now.writes), ..now }
            });
            let outer = std::mem::replace(&mut self.nesting.snapshots.caller, caller);
            self.nesting.running.plans.push(plan.clone());
            let mut context = ExecContext {
                txn: Host::Session(self),
                store: db.store(),
                catalog: &*view,
                eval: &eval,
                sequences: &*sequences,
                cancel: settings.interrupt.flag(),
                activity: &activity,
            };
            let mut arguments = Answer::new(1, activity.account());
            let outcome = match plan.procedure {
                Some(_) => cursor.run_to_sink(&mut context, &mut arguments, 0).await,
                None => cursor.run_to_sink(&mut context, sink, rows_max).await,
            };
            self.nesting.running.plans.pop();
            self.nesting.snapshots.caller = outer;
            let outcome = outcome?;
            self.after_query()?;
            if let (Some(procedure), Some(arguments)) = (&plan.procedure, arguments.rows.pop()) {
                match (invoke(self, &procedure.call, arguments, Vec::new()).await?, &procedure.columns) {
                    (Datum::Record(row), Some(_)) => sink.row(row.values())?,
                    (_, Some(_)) => {
                        return Err(Error::new(SqlState::NO_DATA_FOUND, "procedure returned no row"));
                    }
                    (_, None) => {}
                }
            }
            Ok(outcome)
        })
    }

    /// Fires triggers outside a plan, for a statement that has this view.
    pub(super) async fn fire_with_view(
        &mut self,
        view: StatementView,
        fire: impl for<'s> FnOnce(&'s mut Session) -> BoxFuture<'s, Result<(), Error>>,
    ) -> Result<(), Error> {
        let outer = self.nesting.snapshots.caller.replace(view);
        let result = fire(self).await;
        self.nesting.snapshots.caller = outer;
        result
    }

    /// After [`Session::lock_nested`].
    pub(crate) async fn run_nested(
        &mut self,
        planned: &Planned,
        params: Vec<Datum>,
        answer: &mut Answer,
    ) -> Result<(), Error> {
        self.admit(planned, false).await?;
        let mut cursor = Cursor::new(planned.plan.clone(), params, self.activity.account());
        let rows_max = if planned.writes.is_some() { 0 } else { answer.wanted as u64 };
        answer.count = self.run_lent(&mut cursor, answer, rows_max).await?.rows;
        Ok(())
    }

    /// A statement that is not for the planner.
    pub(crate) fn run_nested_utility<'a>(
        &'a mut self,
        statement: Statement,
        text: &'a str,
        variables: Option<Arc<Variables>>,
        answer: &'a mut Answer,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let statement = Arc::new(statement);
            if let Some(
                Utility::Transaction(_)
                | Utility::Setting(SettingStatement::Transaction(_) | SettingStatement::Snapshot(_))
                | Utility::Copy(_)
                | Utility::Discard(_),
            ) = statement.utility()
            {
                return Err(Error::unsupported(format!(
                    "{} in a routine",
                    script::first_word(text).to_ascii_uppercase()
                )));
            }
            // What is prepared outlives the variables.
            let variables = variables
                .filter(|_| !matches!(statement.utility(), Some(Utility::Prepare(_) | Utility::Execute(_))));
            let (outer, before) =
                (std::mem::replace(&mut self.nesting.variables, variables), self.snapshot());
            let work = async {
                let prepared = self.prepare_statement(text.into(), Some(statement.clone()), Vec::new())?;
                answer.describe(prepared.columns());
                let mut portal =
                    Portal { prepared: prepared.clone(), params: Arc::from([]), state: PortalState::Start };
                self.run_utility(&mut portal, &prepared, &statement, 0, false, answer).await
            };
            let outcome = work.await;
            self.nesting.variables = outer;
            if let Outcome::Complete(tag) = outcome? {
                answer.count =
                    tag.rsplit(' ').next().and_then(|n| n.parse().ok()).unwrap_or(answer.rows.len() as u64);
            }
            let view = self.view();
            let mut used = self
                .nesting
                .running
                .plans
                .iter()
                .flat_map(|p| p.tables())
                .filter_map(|oid| before.table_by_oid(*oid));
            let committed = self.db.catalog().current().of(self.database.oid);
            match used.find(|e| {
                let [now, of_others] = [view.snapshot(), &committed]
                    .map(|catalog| catalog.table_by_oid(e.table.oid).map(|now| now.table.version));
                now.is_none()
                    || now != Some(e.table.version)
                        && now > of_others
                        && !is_as_planned(&e.table, view.snapshot())
            }) {
                Some(e) => Err(Error::new(
                    SqlState::OBJECT_IN_USE,
                    format!(
                        "cannot change \"{}\" because it is being used by active queries in this session",
                        e.table.name
                    ),
                )),
                None => Ok(()),
            }
        })
    }
}

/// Whether a table has only got a new version, as when a trigger gives it a child by INHERITS. Among
/// partitions, a new version may stand for other bounds.
fn is_as_planned(old: &TableDescriptor, catalog: &CatalogSnapshot) -> bool {
    let Some(now) = catalog.table_by_oid(old.oid).map(|entry| &*entry.table) else { return false };
    !old.is_partitioned()
        && old.partition_of().is_none()
        && *now == TableDescriptor { version: now.version, ..old.clone() }
}
