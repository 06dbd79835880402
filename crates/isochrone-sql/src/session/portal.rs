//! What clients do with a session: parse, bind, execute, sync; or a script, step by step.
//!
//! What runs a statement returns a boxed future. An `async fn` is compiled in every crate that awaits it, with all that it awaits:
//! here, most of this crate.

use std::pin::pin;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Formats, Outcome, ScriptSink};
use isochrone_syntax::ast::Utility;
use isochrone_syntax::{compile, script};
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::{Datum, Error, SqlState, Type};

use super::cursor::fetch::run_cursor;
use super::execute::Running;
use super::execute::lock_table::{await_ddl, await_ddl_after};
use super::plan::shapes::{Shape, bind_shape, cached_shape};
use super::transaction::{aborted, conflicts};
use super::utility::Statement;
use super::{Prepared, Session};

/// How often a query of a script is prepared again because its columns changed while it waited for its tables; then the
/// client hears that they did (0A000).
const COLUMNS_ATTEMPTS_MAX: usize = 10;

/// Bytes of trees that a script keeps from its syntax check; later statements are parsed twice.
const SCRIPT_TREE_BYTES_MAX: usize = 256 << 10;
/// Statements of a script that may run by the plans of their shapes.
const SCRIPT_SHAPES_MAX: usize = 32;

/// A statement with its parameters, on its way.
pub struct Portal {
    pub(crate) prepared: Arc<Prepared>,
    pub(crate) params: Arc<[Datum]>,
    pub(crate) state: PortalState,
}

/// How far a portal is.
pub(crate) enum PortalState {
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
    #[inline]
    pub(crate) fn new(prepared: Arc<Prepared>, params: Arc<[Datum]>) -> Portal {
        Portal { prepared, params, state: PortalState::Start }
    }

    /// The statement.
    pub fn prepared(&self) -> &Arc<Prepared> {
        &self.prepared
    }

    pub(crate) fn parameter_types(&self) -> Vec<Option<Type>> {
        self.prepared.params.iter().copied().map(Some).collect()
    }

    /// The columns of its result.
    pub fn columns(&self) -> Option<&[OutputColumn]> {
        self.prepared.columns()
    }
}

/// One statement of a script.
pub struct Step {
    pub(crate) text: Arc<str>,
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
        self.reporter.read_comment(sql);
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
            .inspect_err(|e| self.reporter.log_failure(&self.settings, e, sql))
    }

    /// Prepares the text of one statement, or the tree that the server has `built` and printed as this text.
    pub(crate) async fn prepare_alone(
        &mut self,
        text: &str,
        built: Option<&Statement>,
        param_types: &[Option<Type>],
    ) -> Result<Arc<Prepared>, Error> {
        self.begin_statement();
        let ctx = self.ctx.clone();
        let result = ctx
            .activity
            .watch(pin!(ctx.scheduler.run(pin!(self.prepare_after_ddl(text, built, param_types)))))
            .await;
        self.current.end(&self.ctx);
        result.map_err(|e| self.fail_with(e))
    }

    /// An error of the client's loop, or of ours outside of a statement: an open transaction fails.
    pub fn fail(&mut self) {
        self.failed(&Error::new(SqlState::PROTOCOL_VIOLATION, "the client's message could not be used"));
        self.stands();
    }

    fn fail_with(&mut self, e: Error) -> Error {
        // ADL3: the loss of its advisory locks also cancels a statement that is still being prepared.
        let e = self.ctx.claims.check().err().unwrap_or(e);
        if e.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE {
            self.reporter.audit_failure(&self.settings, &e);
        }
        self.ctx.activity.tally().totals.rollbacks += u64::from(self.txn.is_implicit());
        let e = self.explain_conflict(e);
        self.failed(&e);
        self.ctx.cancel.explain(e)
    }

    /// Before the transaction is given up, with the tables that only it knows.
    pub(crate) fn explain_conflict(&self, e: Error) -> Error {
        conflicts::explain(e, &self.txn.catalog(), self.settings.level_chosen)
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
            Err(e) => self.prepare_again(e, text, built, declared).await?,
        };
        match prepared.plan.as_ref().filter(|_| prepared.columns.is_some()) {
            Some(reference) if await_ddl(self, &reference.plan).await? => {
                Box::pin(self.prepare_text(text, built, declared)).await
            }
            _ => Ok(prepared),
        }
    }

    /// The error of a first attempt stands, unless DDL on the statement's tables was open.
    fn prepare_again<'a>(
        &'a mut self,
        error: Error,
        text: &'a str,
        built: Option<&'a Statement>,
        declared: &'a [Option<Type>],
    ) -> BoxFuture<'a, Result<Arc<Prepared>, Error>> {
        Box::pin(async move {
            await_ddl_after(self, error, text).await?;
            self.prepare_text(text, built, declared).await
        })
    }

    async fn prepare_text(
        &mut self,
        text: &str,
        built: Option<&Statement>,
        declared: &[Option<Type>],
    ) -> Result<Arc<Prepared>, Error> {
        let is_query = script::is_query(text);
        if is_query && !self.txn.reads_the_past() {
            self.txn.settle().await?;
            let found = self.cached_plan(text, declared);
            // The moment decides which columns it has.
            if let Some(found) = found.filter(|found| found.plan.iter().all(|p| p.plan.as_of.is_none())) {
                if self.txn.has_failed() {
                    return Err(aborted());
                }
                return Ok(found);
            }
        }
        let statement = match built {
            Some(statement) => Some(Arc::new(statement.clone())),
            None if text.is_empty() => None,
            None => Some(Arc::new(self.parse_text(text)?)),
        };
        self.txn.check_failed(statement.as_deref())?;
        if let Some(statement) = statement.as_ref().filter(|s| s.needs_catalog()) {
            self.txn.settle().await?;
            self.txn.open_past_of(&self.settings, self.nesting.is_nested(), statement, text).await?;
        }
        self.prepare_statement(text.into(), statement, declared.to_vec())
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
        self.txn.check_failed(prepared.statement.as_deref())?;
        let mut prepared = prepared.clone();
        // Their columns are those of what the name stands for now.
        if let Some(Utility::Fetch { .. } | Utility::Execute(_)) = prepared.utility() {
            let again = self.prepare_statement(prepared.text.clone(), prepared.statement.clone(), Vec::new());
            prepared = again.map_err(|e| self.fail_with(e))?;
        }
        Ok(Portal::new(prepared, params.into()))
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
            let (ctx, trace) = (self.ctx.clone(), self.reporter.trace());
            let work = pin!(async {
                let result = match begun {
                    Ok(()) => self.run_portal(portal, rows_max, last, sink).await,
                    Err(e) => Err(e),
                };
                self.ended(result, last).await
            });
            ctx.activity.watch_in(trace, pin!(ctx.scheduler.run(work))).await
        })
    }

    /// The statement of a named portal, and the formats of its rows.
    pub fn portal(&self, name: &str) -> Result<(Arc<Prepared>, Formats), Error> {
        self.cursors.portal(name).map_err(|e| if self.txn.has_failed() { aborted() } else { e })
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
            let (ctx, trace) = (self.ctx.clone(), self.reporter.trace());
            let work = pin!(async {
                let result = match begun {
                    Ok(()) => Box::pin(run_cursor(self, name, rows_max, last, sink)).await,
                    Err(e) => Err(e),
                };
                self.ended(result, last).await
            });
            ctx.activity.watch_in(trace, pin!(ctx.scheduler.run(work))).await
        })
    }

    /// A statement begins, unless it was broken off already.
    fn begins(&mut self, text: &Arc<str>) -> Result<(), Error> {
        if self.ctx.cancel.is_asked() {
            return Err(self.ctx.cancel.error());
        }
        self.reporter.announce(&self.settings, text);
        self.reporter.observe_start(&self.settings, text);
        Ok(())
    }

    /// What follows from how a statement ended.
    async fn ended(&mut self, result: Result<Outcome, Error>, last: bool) -> Result<Outcome, Error> {
        self.current.in_script = false;
        let result = match result {
            Ok(outcome) if self.txn.past.is_open() => {
                self.txn.past.check(&self.ctx, &[]).await.map(|()| outcome)
            }
            result => result,
        };
        let result = match result {
            Ok(outcome) if self.txn.is_cut_off() => self.txn.ask_replicas(None).await.map(|()| outcome),
            result => result,
        };
        let result = result.map_err(|e| self.ctx.cancel.explain(self.explain_conflict(e)));
        if let Err(e) = &result {
            self.leave_dropped_routines();
            self.reporter.audit_failure(&self.settings, e);
            self.failed(e);
            self.txn.await_releases().await;
        } else if last {
            self.end_implicit();
        }
        if result
            .as_ref()
            .is_err_and(|e| [SqlState::OUT_OF_MEMORY, SqlState::INSUFFICIENT_RESOURCES].contains(&e.sqlstate))
        {
            self.admission.back_off(&self.ctx).await;
        } else if !matches!(&result, Ok(Outcome::Complete(tag)) if matches!(&**tag, "ROLLBACK" | "BEGIN" | "START TRANSACTION"))
        {
            // Those are part of a transaction's retry, and say nothing about room.
            self.admission.relax();
        }
        if !matches!(result, Ok(Outcome::CopyIn { .. })) {
            self.reporter.observe_end(&self.settings, &self.txn, result.as_ref(), last);
            self.current.end(&self.ctx);
            self.stands();
        }
        result
    }

    /// Sync: the implicit transaction of a pipeline ends.
    pub async fn sync(&mut self) -> Result<(), Error> {
        if self.txn.is_implicit() && self.txn.has_begun() {
            return self.commit_implicit().await;
        }
        if self.txn.is_implicit() {
            // Parse may have kept some.
            self.txn.unlock_all();
        }
        self.end_implicit();
        Ok(())
    }

    fn commit_implicit(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.begin_statement();
            let ctx = self.ctx.clone();
            let result = ctx.activity.watch(pin!(ctx.scheduler.run(pin!(self.commit())))).await;
            let result = result.map_err(|e| self.fail_with(e));
            self.current.end(&self.ctx);
            match &result {
                Ok(_) => self.ctx.activity.tally().totals.commits += 1,
                Err(error) => self.reporter.log_failure(&self.settings, error, ""),
            }
            self.stands();
            result.map(|_| ())
        })
    }

    /// Cuts a script into its statements; an error of syntax anywhere means that none runs.
    pub fn script(&mut self, sql: &str) -> Result<Vec<Step>, Error> {
        self.begin_statement();
        self.reporter.read_comment(sql);
        let steps =
            self.ctx.scheduler.compute(|| compile::bounded(sql, self.settings.eval(), || self.steps(sql)));
        steps.map_err(|e| {
            self.current.end(&self.ctx);
            self.reporter.log_failure(&self.settings, &e, sql);
            self.fail_with(e)
        })
    }

    fn steps(&self, sql: &str) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::new();
        let mut memory = self.ctx.db.env().memory.account();
        let (mut tree_bytes, mut offset, mut counted) = (0, 0, 0);
        for range in script::statements(sql) {
            offset += sql[std::mem::replace(&mut counted, range.start)..range.start].chars().count() as u32;
            let text = &sql[range.clone()];
            let cached = script::is_query(text) && self.cached_plan(text, &[]).is_some();
            // A long script does not keep the shapes of all its statements.
            let shape = if cached || steps.len() >= SCRIPT_SHAPES_MAX { None } else { Shape::of(text) };
            let cached = cached || shape.as_ref().is_some_and(|shape| cached_shape(self, shape).is_some());
            let mut step = Step {
                text: text.into(),
                parsed: None,
                shape,
                first: steps.is_empty(),
                offset,
                script: None,
            };
            if !cached {
                let may_be_command = step.first && self.replication.allowed;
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
            if !step.first && !self.ctx.cancel.is_requested() {
                self.begin_statement();
            }
            self.current.in_script = !(step.first && last);
            let (begun, offset) = (self.begins(&step.text), step.offset);
            let (ctx, trace) = (self.ctx.clone(), self.reporter.trace());
            let work = pin!(async {
                let result = match begun {
                    Ok(()) => self.run_step(step, last, sink).await.map_err(|e| shifted(e, offset)),
                    Err(e) => Err(e),
                };
                self.ended(result, last).await
            });
            ctx.activity.watch_in(trace, pin!(ctx.scheduler.run(work))).await
        })
    }

    async fn run_step(
        &mut self,
        step: Step,
        last: bool,
        sink: &mut dyn ScriptSink,
    ) -> Result<Outcome, Error> {
        if let Some(shape) = step.shape.filter(|_| !self.txn.has_failed()) {
            self.txn.settle().await?;
            if let Some(mut portal) = bind_shape(self, shape).await? {
                portal.columns().map_or(Ok(()), |columns| sink.columns(columns))?;
                return self.run_portal(&mut portal, 0, last, sink).await;
            }
        }
        let statement = match step.parsed {
            Some((s, _memory)) => {
                self.txn.check_failed(Some(&s))?;
                if s.needs_catalog() {
                    self.txn.settle().await?;
                }
                s
            }
            None => {
                self.txn.settle().await?;
                let found = self.cached_plan(&step.text, &[]);
                // The text of a PREPARE finds the statement inside it.
                if let Some(prepared) = found
                    && !self.txn.has_failed()
                    && script::is_query(&step.text)
                {
                    return self.run_prepared(prepared, last, sink).await;
                }
                let s = Arc::new(self.parse_text(&step.text)?);
                self.txn.check_failed(Some(&s))?;
                s
            }
        };
        self.txn.open_past_of(&self.settings, self.nesting.is_nested(), &statement, &step.text).await?;
        let prepared = match self.prepare_statement(step.text.clone(), Some(statement), Vec::new()) {
            Ok(prepared) => prepared,
            Err(e) => self.prepare_again(e, &step.text, None, &[]).await?,
        };
        self.run_prepared(prepared, last, sink).await
    }

    async fn run_prepared(
        &mut self,
        prepared: Arc<Prepared>,
        last: bool,
        sink: &mut dyn ScriptSink,
    ) -> Result<Outcome, Error> {
        if !prepared.params.is_empty()
            && !prepared.utility().is_some_and(super::commands::explain::is_generic)
        {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        let prepared = self.settle_columns(prepared).await?;
        match (prepared.columns(), prepared.utility()) {
            (None, _) => {}
            (Some(columns), Some(Utility::Fetch { cursor, .. })) if self.cursors.is_binary(cursor) => {
                sink.binary_columns(columns)?
            }
            (Some(columns), _) => sink.columns(columns)?,
        }
        let mut portal = Portal::new(prepared, Arc::from([]));
        self.run_portal(&mut portal, 0, last, sink).await
    }

    /// Before a client is told what columns a query has: its tables are locked, so that DDL that we would have to wait
    /// for changes them before, and not under, the running query.
    async fn settle_columns(&mut self, mut prepared: Arc<Prepared>) -> Result<Arc<Prepared>, Error> {
        for _ in 0..COLUMNS_ATTEMPTS_MAX {
            if prepared.plan.is_none() || prepared.columns.is_none() {
                break;
            }
            let cancel = self.ctx.cancel.clone();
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

    /// Keeps the result of [`Session::parse`] under a name.
    pub fn name_statement(&mut self, name: &str, prepared: Arc<Prepared>) -> Result<(), Error> {
        self.statements.keep(name, prepared, false)
    }

    /// DL1: a statement begins. It ends with [`super::statement::CurrentStatement::end`].
    pub(crate) fn begin_statement(&mut self) {
        self.leave_dropped_routines();
        self.txn.close_past();
        self.current.begin(&self.ctx, &self.settings);
    }

    /// COPY FROM STDIN waits for its client: resolves with the reason when the statement is broken off.
    pub fn copy_end(&self) -> BoxFuture<'static, Error> {
        let cancel = self.ctx.cancel.clone();
        Box::pin(async move {
            cancel.asked().await;
            cancel.error()
        })
    }

    /// COPY FROM STDIN: some bytes, cut anywhere.
    pub fn copy_data<'a>(&'a mut self, data: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(mut copy) = self.copy.take() else {
                return Err(Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY is in progress"));
            };
            let ctx = self.ctx.clone();
            let fed = copy.feed(data);
            let work = async {
                fed?;
                copy.take_rows(self, false).await
            };
            let result = ctx.activity.watch(pin!(ctx.scheduler.run(pin!(ctx.cancel.guard(work))))).await;
            match result {
                Ok(()) => self.copy = Some(copy),
                Err(ref e) => {
                    self.current.end(&self.ctx);
                    self.failed(e);
                    self.reporter.observe_end(&self.settings, &self.txn, Err(e), true);
                    self.stands();
                }
            }
            result
        })
    }

    /// COPY FROM STDIN: the end.
    pub fn copy_done(&mut self) -> BoxFuture<'_, Result<Outcome, Error>> {
        Box::pin(async move {
            let ctx = self.ctx.clone();
            let result = ctx.activity.watch_in(self.reporter.trace(), pin!(self.end_copy())).await;
            self.reporter.observe_end(&self.settings, &self.txn, result.as_ref(), true);
            self.stands();
            result
        })
    }

    async fn end_copy(&mut self) -> Result<Outcome, Error> {
        let Some(mut copy) = self.copy.take() else {
            return Err(Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY is in progress"));
        };
        let last = copy.last;
        let ctx = self.ctx.clone();
        let mut result = ctx.scheduler.run(pin!(ctx.cancel.guard(copy.finish(self)))).await;
        if result.is_ok() && last && self.txn.is_implicit() {
            result = ctx.scheduler.run(pin!(self.commit())).await.map(|_| copy.rows);
        }
        self.current.end(&self.ctx);
        match result {
            Ok(rows) => Ok(Outcome::Complete(format!("COPY {rows}"))),
            Err(e) => {
                let e = self.explain_conflict(e);
                self.failed(&e);
                Err(e)
            }
        }
    }

    /// COPY FROM STDIN: the client gives up.
    pub fn copy_fail(&mut self, reason: &str) -> Error {
        self.current.end(&self.ctx);
        self.copy = None;
        let e = Error::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {reason}"));
        self.failed(&e);
        self.reporter.observe_end(&self.settings, &self.txn, Err(&e), true);
        self.stands();
        e
    }
}
