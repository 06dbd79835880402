//! What clients do with a session: parse, bind, execute, sync; or a script, step by step.
//!
//! What runs a statement returns a boxed future. An `async fn` is compiled in every crate that awaits it, with all that it awaits:
//! here, most of this crate.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::memory::Account;
use isochrone_exec::HostSession;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Outcome, ScriptSink, TxnStatus};
use isochrone_sched::Wait;
use isochrone_syntax::ast::{TransactionControl, Utility};
use isochrone_syntax::parser::{Parser, parse_with};
use isochrone_syntax::{compile, script};
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::{Datum, Error, SqlState, Type};

use super::engine::Running;
use super::plans::{self, Prepared};
use super::shapes::Shape;
use super::utility::{self, Statement};
use super::{Session, definitions, explain};

/// How often a query of a script is prepared again because its columns changed while it waited for its tables; then the
/// client hears that they did (0A000).
const COLUMNS_ATTEMPTS_MAX: usize = 10;

/// Least and most of the delay in [`Session::back_off`].
const REFUSAL_DELAY: (Duration, Duration) = (Duration::from_millis(4), Duration::from_millis(500));
/// Bytes of trees that a script keeps from its syntax check; later statements are parsed twice.
const SCRIPT_TREE_BYTES_MAX: usize = 256 << 10;
/// Statements of a script that may run by the plans of their shapes.
const SCRIPT_SHAPES_MAX: usize = 32;

/// A statement with its parameters, on its way.
pub struct Portal {
    pub(super) prepared: Arc<Prepared>,
    pub(super) params: Arc<[Datum]>,
    pub(super) state: PortalState,
}

/// How far a portal is.
pub(super) enum PortalState {
    /// Not begun.
    Start,
    /// A query that gave some of its rows.
    Running(Box<Running>),
    /// Rows that were computed at once: the next one and the tag.
    Rows(Vec<Vec<Datum>>, usize, String),
    /// Complete.
    Done,
}

impl Portal {
    /// The statement.
    pub fn prepared(&self) -> &Arc<Prepared> {
        &self.prepared
    }

    pub(super) fn parameter_types(&self) -> Vec<Option<Type>> {
        self.prepared.params.iter().copied().map(Some).collect()
    }

    /// The columns of its result.
    pub fn columns(&self) -> Option<&[OutputColumn]> {
        self.prepared.columns()
    }
}

/// One statement of a script.
pub struct Step {
    pub(super) text: Arc<str>,
    /// Its tree and what that takes. `None`: its plan is cached, or it is parsed again when it runs.
    parsed: Option<(Arc<Statement>, Account)>,
    /// Where it has constants that its plan need not know.
    shape: Option<Shape>,
    /// Its deadline has run since the script arrived.
    first: bool,
    /// Characters of the script in front of it.
    offset: u32,
    /// In the last step: what the list of steps takes.
    script: Option<Account>,
}

/// An error's position counts from its statement; the client knows the whole message.
fn shifted(mut e: Error, offset: u32) -> Error {
    e.position = e.position.map(|p| p + offset);
    e
}

impl Session {
    /// Prepares one statement (Parse). Types: what the client said of its parameters.
    pub async fn parse(&mut self, sql: &str, param_types: &[Option<Type>]) -> Result<Arc<Prepared>, Error> {
        self.observed.read_comment(sql);
        let mut pieces = script::statements(sql);
        let range = match (pieces.next(), pieces.next()) {
            (None, _) => 0..0,
            (Some(range), None) => range,
            _ => {
                return Err(self
                    .fail_with(Error::syntax("cannot insert multiple commands into a prepared statement")));
            }
        };
        self.prepare_alone(&sql[range.clone()], None, param_types)
            .await
            .map_err(|e| script::locate(e, sql, range))
            .inspect_err(|e| self.log_failure(e, sql))
    }

    /// Prepares the text of one statement, or the tree that the server has `built` and printed as this text.
    pub(super) async fn prepare_alone(
        &mut self,
        text: &str,
        built: Option<&Statement>,
        param_types: &[Option<Type>],
    ) -> Result<Arc<Prepared>, Error> {
        self.begin_statement();
        let (activity, scheduler) = (self.activity.clone(), self.scheduler.clone());
        let result =
            activity.watch(pin!(scheduler.run(pin!(self.prepare_after_ddl(text, built, param_types))))).await;
        self.end_statement();
        result.map_err(|e| self.fail_with(e))
    }

    /// An error of the client's loop, or of ours outside of a statement: an open block fails.
    pub fn fail(&mut self) {
        self.failed(&Error::new(SqlState::PROTOCOL_VIOLATION, "the client's message could not be used"));
        self.stands();
    }

    fn fail_with(&mut self, e: Error) -> Error {
        if e.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE {
            self.audit_failure(&e);
        }
        self.activity.tally().totals.rollbacks += u64::from(self.block.status == TxnStatus::Idle);
        let e = self.explain_conflict(e);
        self.failed(&e);
        self.cancel.explain(e)
    }

    /// Before the transaction is given up, with the tables that only it knows.
    pub(super) fn explain_conflict(&self, e: Error) -> Error {
        super::conflicts::explain(e, &self.snapshot(), self.settings.level_chosen)
    }

    /// Parses one statement within the bounds on time and memory.
    pub(crate) fn parse_text(&self, text: &str) -> Result<Statement, Error> {
        self.parse_counted(text, false).map(|(statement, _)| statement)
    }

    /// The account holds what the tree takes, from before it is made.
    fn parse_counted(&self, text: &str, may_be_command: bool) -> Result<(Statement, Account), Error> {
        compile::bounded(text, self.settings.eval(), || {
            let memory = plans::account(text, None, &self.db.env().memory)?;
            let rule = if may_be_command { Parser::replication_command } else { Parser::statement };
            Ok((utility::lower(parse_with(text, rule)?)?, memory))
        })
    }

    /// The client is told the result's columns now, so DDL that is changing them is waited for.
    async fn prepare_after_ddl(
        &mut self,
        text: &str,
        built: Option<&Statement>,
        declared: &[Option<Type>],
    ) -> Result<Arc<Prepared>, Error> {
        let prepared = match self.prepare_text(text, built, declared).await {
            Ok(prepared) => prepared,
            Err(e) => Box::pin(self.prepare_again(e, text, built, declared)).await?,
        };
        match prepared.plan.as_ref().filter(|_| prepared.columns.is_some()) {
            Some(reference) if self.await_ddl(&reference.plan).await? => {
                Box::pin(self.prepare_text(text, built, declared)).await
            }
            _ => Ok(prepared),
        }
    }

    /// The error of a first attempt stands, unless DDL on the statement's tables was open.
    async fn prepare_again(
        &mut self,
        error: Error,
        text: &str,
        built: Option<&Statement>,
        declared: &[Option<Type>],
    ) -> Result<Arc<Prepared>, Error> {
        self.await_ddl_after(error, text).await?;
        self.prepare_text(text, built, declared).await
    }

    async fn prepare_text(
        &mut self,
        text: &str,
        built: Option<&Statement>,
        declared: &[Option<Type>],
    ) -> Result<Arc<Prepared>, Error> {
        let is_query = script::is_query(text);
        if is_query && !self.reads_the_past() {
            self.settle().await?;
            let found = self.frontend.plans().get(text, declared, self.stamp(), self.settings.fingerprint());
            // The moment decides which columns it has.
            if let Some(found) = found.filter(|found| found.plan.iter().all(|p| p.plan.as_of.is_none())) {
                if self.block.status == TxnStatus::Failed {
                    return Err(Session::in_failed_block());
                }
                return Ok(found);
            }
        }
        let statement = match built {
            Some(statement) => Some(Arc::new(statement.clone())),
            None if text.is_empty() => None,
            None => Some(Arc::new(self.parse_text(text)?)),
        };
        self.check_failed(statement.as_deref())?;
        if let Some(statement) = statement.as_ref().filter(|s| s.needs_catalog()) {
            self.settle().await?;
            self.open_past_of(statement, text).await?;
        }
        self.prepare_statement(text.into(), statement, declared.to_vec())
    }

    /// Only statements that end the block may run in a failed one.
    pub(super) fn check_failed(&self, statement: Option<&Statement>) -> Result<(), Error> {
        use TransactionControl::{Commit, Rollback, RollbackTo};
        if self.block.status != TxnStatus::Failed {
            return Ok(());
        }
        match statement.map(Statement::utility) {
            None | Some(Some(Utility::Transaction(Commit { .. } | Rollback { .. } | RollbackTo(_)))) => {
                Ok(())
            }
            _ => Err(Session::in_failed_block()),
        }
    }

    /// Plans (queries) or describes (everything else) a statement. The node keeps the plan for others, if it may.
    pub(super) fn prepare_statement(
        &mut self,
        text: Arc<str>,
        statement: Option<Arc<Statement>>,
        declared: Vec<Option<Type>>,
    ) -> Result<Arc<Prepared>, Error> {
        let (prepared, shareable) = self.prepare_uncached(text, statement, declared)?;
        let prepared = Arc::new(prepared);
        if shareable {
            self.frontend.plans().put(&prepared);
        }
        Ok(prepared)
    }

    /// The same without the node's cache. True: others could use the plan.
    pub(super) fn prepare_uncached(
        &mut self,
        text: Arc<str>,
        statement: Option<Arc<Statement>>,
        declared: Vec<Option<Type>>,
    ) -> Result<(Prepared, bool), Error> {
        let memory = plans::account(&text, None, &self.db.env().memory)?;
        let mut prepared = Prepared {
            text,
            statement,
            is_inner: false,
            fingerprint: Default::default(),
            declared,
            params: Vec::new(),
            columns: None,
            plan: None,
            memory,
        };
        let mut shareable = false;
        match prepared.statement.as_deref() {
            Some(Statement::Query(tree)) => {
                let (plan, bound) = self.plan(tree, &prepared.text, &prepared.declared)?;
                prepared.params = plan.plan.params().to_vec();
                prepared.columns = plan.plan.columns().map(<[OutputColumn]>::to_vec);
                prepared.memory.grow(plan.plan.extra_bytes)?;
                prepared.plan = Some(plan);
                let overlay = self.txn.as_ref().is_some_and(|t| t.ddl.overlay.is_some());
                shareable = !bound && !overlay;
            }
            Some(other) => {
                prepared.columns = other.utility().map_or(Ok(None), |utility| self.describe(utility))?;
                // The parameters of the query inside it are its own.
                let inner = match other {
                    Statement::Ddl(tree) if prepared.text.contains('$') => {
                        definitions::inner_query(tree).map(Into::into)
                    }
                    Statement::Utility(tree) if prepared.text.contains('$') => explain::query_of(tree, tree)?,
                    _ => None,
                };
                if let Some(query) = inner {
                    prepared.params =
                        self.prepare_inner(query, &prepared.text, prepared.declared.clone())?.params.clone();
                }
            }
            None => {}
        }
        Ok((prepared, shareable))
    }

    /// Gives a statement its parameters (Bind).
    pub fn bind(&mut self, prepared: &Arc<Prepared>, params: Vec<Datum>) -> Result<Portal, Error> {
        if params.len() != prepared.params.len() {
            let e = Error::new(
                SqlState::PROTOCOL_VIOLATION,
                format!(
                    "bind message supplies {} parameters, but prepared statement requires {}",
                    params.len(),
                    prepared.params.len()
                ),
            );
            return Err(self.fail_with(e));
        }
        self.check_failed(prepared.statement.as_deref())?;
        let mut prepared = prepared.clone();
        // Their columns are those of what the name stands for now.
        if let Some(Utility::Fetch { .. } | Utility::Execute(_)) = prepared.utility() {
            let again = self.prepare_statement(prepared.text.clone(), prepared.statement.clone(), Vec::new());
            prepared = again.map_err(|e| self.fail_with(e))?;
        }
        Ok(Portal { prepared, params: params.into(), state: PortalState::Start })
    }

    /// Runs a portal until it is complete or gave `rows_max` rows (0: all). `last`: nothing but Sync follows, so that
    /// an implicit transaction is committed here, and the statement can be run again after a conflict.
    pub fn execute<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        rows_max: usize,
        last: bool,
        sink: &'a mut dyn RowSink,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            self.begin_statement();
            let begun = self.begins(&portal.prepared.text);
            let (activity, scheduler) = (self.activity.clone(), self.scheduler.clone());
            let trace = self.observed.trace();
            let work = pin!(async {
                let result = match begun {
                    Ok(()) => self.run_portal(portal, rows_max, last, sink).await,
                    Err(e) => Err(e),
                };
                self.ended(result, last).await
            });
            activity.watch_in(trace, pin!(scheduler.run(work))).await
        })
    }

    /// As [`Session::execute`], for a portal or cursor with a name.
    pub fn execute_named<'a>(
        &'a mut self,
        name: &'a str,
        rows_max: usize,
        last: bool,
        sink: &'a mut dyn RowSink,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            self.begin_statement();
            let begun = self.portal(name).and_then(|(prepared, _)| self.begins(&prepared.text));
            let (activity, scheduler) = (self.activity.clone(), self.scheduler.clone());
            let trace = self.observed.trace();
            let work = pin!(async {
                let result = match begun {
                    Ok(()) => Box::pin(self.run_cursor(name, rows_max, last, sink)).await,
                    Err(e) => Err(e),
                };
                self.ended(result, last).await
            });
            activity.watch_in(trace, pin!(scheduler.run(work))).await
        })
    }

    /// A statement begins, unless it was broken off already.
    fn begins(&mut self, text: &Arc<str>) -> Result<(), Error> {
        if self.cancel.is_asked() {
            return Err(self.cancel.error());
        }
        self.announce(text);
        self.observe_start(text);
        Ok(())
    }

    /// What follows from how a statement ended.
    async fn ended(&mut self, result: Result<Outcome, Error>, last: bool) -> Result<Outcome, Error> {
        self.current.in_script = false;
        let result = match result {
            Ok(outcome) if self.past.is_some() => self.check_past(&[]).await.map(|()| outcome),
            result => result,
        };
        let result = result.map_err(|e| self.cancel.explain(self.explain_conflict(e)));
        if let Err(e) = &result {
            self.set_definer(None);
            self.audit_failure(e);
            self.failed(e);
            self.await_releases().await;
        } else if last {
            self.end_implicit();
        }
        if result
            .as_ref()
            .is_err_and(|e| [SqlState::OUT_OF_MEMORY, SqlState::INSUFFICIENT_RESOURCES].contains(&e.sqlstate))
        {
            self.back_off().await;
        } else if !matches!(&result, Ok(Outcome::Complete(tag)) if matches!(&**tag, "ROLLBACK" | "BEGIN" | "START TRANSACTION"))
        {
            // Those are part of a block's retry, and say nothing about room.
            self.refusal_delay /= 2;
        }
        if !matches!(result, Ok(Outcome::CopyIn { .. })) {
            self.observe_end(result.as_ref(), last);
            self.end_statement();
            self.stands();
        }
        result
    }

    /// Delays the answer to a session that is refused for memory or overload again and again: clients that retry at once would take the
    /// processors from the work that fits. The first refusal is answered at once.
    async fn back_off(&mut self) {
        let next = (self.refusal_delay * 8).clamp(REFUSAL_DELAY.0, REFUSAL_DELAY.1);
        let delay = std::mem::replace(&mut self.refusal_delay, next);
        if !delay.is_zero() {
            let _wait = self.activity.waits_for(Wait::Retry);
            tokio::select! {
                biased;
                () = self.cancel.asked() => {}
                () = self.db.timer().sleep(delay) => {}
            }
        }
    }

    /// Sync: the implicit transaction of a pipeline ends.
    pub async fn sync(&mut self) -> Result<(), Error> {
        if self.block.status == TxnStatus::Idle && self.txn.is_some() {
            return self.commit_implicit().await;
        }
        if self.block.status == TxnStatus::Idle {
            // Parse may have kept some.
            self.locks.release(&self.db);
        }
        self.end_implicit();
        Ok(())
    }

    fn commit_implicit(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.begin_statement();
            let (activity, scheduler) = (self.activity.clone(), self.scheduler.clone());
            let result = activity.watch(pin!(scheduler.run(pin!(self.commit())))).await;
            let result = result.map_err(|e| self.fail_with(e));
            self.end_statement();
            match &result {
                Ok(_) => self.activity.tally().totals.commits += 1,
                Err(error) => self.log_failure(error, ""),
            }
            self.stands();
            result.map(|_| ())
        })
    }

    /// Waits for a schema lease and for the catalog.
    async fn settle(&mut self) -> Result<(), Error> {
        self.cancel.guard(self.db.settle()).await?;
        self.rebase()
    }

    /// Cuts a script into its statements; an error of syntax anywhere means that none runs.
    pub fn script(&mut self, sql: &str) -> Result<Vec<Step>, Error> {
        self.begin_statement();
        self.observed.read_comment(sql);
        let steps =
            self.scheduler.compute(|| compile::bounded(sql, self.settings.eval(), || self.steps(sql)));
        steps.map_err(|e| {
            self.end_statement();
            self.log_failure(&e, sql);
            self.fail_with(e)
        })
    }

    fn steps(&self, sql: &str) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::new();
        let mut memory = self.db.env().memory.account();
        let (mut tree_bytes, mut offset, mut counted) = (0, 0, 0);
        for range in script::statements(sql) {
            offset += sql[std::mem::replace(&mut counted, range.start)..range.start].chars().count() as u32;
            let text = &sql[range.clone()];
            let cached = script::is_query(text)
                && self.frontend.plans().get(text, &[], self.stamp(), self.settings.fingerprint()).is_some();
            // A long script does not keep the shapes of all its statements.
            let shape = if cached || steps.len() >= SCRIPT_SHAPES_MAX { None } else { Shape::of(text) };
            let cached = cached || shape.as_ref().is_some_and(|shape| self.cached_shape(shape).is_some());
            let mut step = Step {
                text: text.into(),
                parsed: None,
                shape,
                first: steps.is_empty(),
                offset,
                script: None,
            };
            if !cached {
                let may_be_command = step.first && self.is_replication();
                let (statement, account) =
                    self.parse_counted(text, may_be_command).map_err(|e| script::locate(e, sql, range))?;
                tree_bytes += account.held();
                step.parsed = (step.first || tree_bytes <= SCRIPT_TREE_BYTES_MAX)
                    .then(|| (Arc::new(statement), account));
            }
            if !step.first {
                memory.grow(2 * size_of::<Step>() + text.len())?;
            }
            steps.push(step);
        }
        if let Some(last) = steps.last_mut() {
            last.script = Some(memory);
        }
        Ok(steps)
    }

    /// Runs the next statement of a script; `last`: an implicit transaction is committed before this returns.
    pub fn step<'a>(
        &'a mut self,
        step: Step,
        last: bool,
        sink: &'a mut dyn ScriptSink,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            // A cancel request that came between two statements of a script is for the script.
            if !step.first && !self.cancel.is_requested() {
                self.begin_statement();
            }
            self.current.in_script = !(step.first && last);
            let (begun, offset) = (self.begins(&step.text), step.offset);
            let (activity, scheduler) = (self.activity.clone(), self.scheduler.clone());
            let trace = self.observed.trace();
            let work = pin!(async {
                let result = match begun {
                    Ok(()) => self.run_step(step, last, sink).await.map_err(|e| shifted(e, offset)),
                    Err(e) => Err(e),
                };
                self.ended(result, last).await
            });
            activity.watch_in(trace, pin!(scheduler.run(work))).await
        })
    }

    async fn run_step(
        &mut self,
        step: Step,
        last: bool,
        sink: &mut dyn ScriptSink,
    ) -> Result<Outcome, Error> {
        if let Some(shape) = step.shape.filter(|_| self.block.status != TxnStatus::Failed) {
            self.settle().await?;
            if let Some(mut portal) = self.bind_shape(shape).await? {
                portal.columns().map_or(Ok(()), |columns| sink.columns(columns))?;
                return self.run_portal(&mut portal, 0, last, sink).await;
            }
        }
        let statement = match step.parsed {
            Some((s, _memory)) => {
                self.check_failed(Some(&s))?;
                if s.needs_catalog() {
                    self.settle().await?;
                }
                s
            }
            None => {
                self.settle().await?;
                let found =
                    self.frontend.plans().get(&step.text, &[], self.stamp(), self.settings.fingerprint());
                // The text of a PREPARE finds the statement inside it.
                if let Some(prepared) = found
                    && self.block.status != TxnStatus::Failed
                    && script::is_query(&step.text)
                {
                    return self.run_prepared(prepared, last, sink).await;
                }
                let s = Arc::new(self.parse_text(&step.text)?);
                self.check_failed(Some(&s))?;
                s
            }
        };
        self.open_past_of(&statement, &step.text).await?;
        let prepared = match self.prepare_statement(step.text.clone(), Some(statement), Vec::new()) {
            Ok(prepared) => prepared,
            Err(e) => Box::pin(self.prepare_again(e, &step.text, None, &[])).await?,
        };
        self.run_prepared(prepared, last, sink).await
    }

    async fn run_prepared(
        &mut self,
        prepared: Arc<Prepared>,
        last: bool,
        sink: &mut dyn ScriptSink,
    ) -> Result<Outcome, Error> {
        if !prepared.params.is_empty() {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        let prepared = self.settle_columns(prepared).await?;
        match (prepared.columns(), prepared.utility()) {
            (None, _) => {}
            (Some(columns), Some(Utility::Fetch { cursor, .. })) if self.is_binary_cursor(cursor) => {
                sink.binary_columns(columns)?
            }
            (Some(columns), _) => sink.columns(columns)?,
        }
        let mut portal = Portal { prepared, params: Arc::from([]), state: PortalState::Start };
        self.run_portal(&mut portal, 0, last, sink).await
    }

    /// Before a client is told what columns a query has: its tables are locked, so that DDL that we would have to wait
    /// for changes them before, and not under, the running query.
    async fn settle_columns(&mut self, mut prepared: Arc<Prepared>) -> Result<Arc<Prepared>, Error> {
        for _ in 0..COLUMNS_ATTEMPTS_MAX {
            if prepared.plan.is_none() || prepared.columns.is_none() {
                break;
            }
            let cancel = self.cancel.clone();
            match cancel.guard(self.lock_plan(&prepared, &[])).await {
                Err(e) if e.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => {
                    let statement = self.parse_text(&prepared.text)?;
                    let text = prepared.text.clone();
                    prepared = self.prepare_statement(text, Some(Arc::new(statement)), Vec::new())?;
                }
                // The run meets it again, and tries again.
                Err(e) if e.is_retryable() => break,
                Err(e) => return Err(e),
                Ok(_) => break,
            }
        }
        Ok(prepared)
    }

    /// Runs a whole script and gives every result's rows as text: for tools and tests.
    pub fn run_script<'a>(
        &'a mut self,
        sql: &'a str,
        sink: &'a mut dyn ScriptSink,
    ) -> BoxFuture<'a, Result<Vec<Outcome>, Error>> {
        Box::pin(async move {
            let steps = self.script(sql)?;
            let n = steps.len();
            let mut out = Vec::with_capacity(n);
            for (i, step) in steps.into_iter().enumerate() {
                out.push(self.step(step, i + 1 == n, sink).await?);
            }
            Ok(out)
        })
    }
}
