//! Running a statement: queries through the engine, with retries around them, and everything else by hand.

use std::pin::pin;
use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::settings::{Mark, Settings, UNCOMMITTED, parse_bool, parse_isolation};
use isochrone_catalog::{Found, Object};
use isochrone_ddl::routine::is_plpgsql;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Outcome, TxnStatus};
use isochrone_sched::State;
use isochrone_syntax::ast::{
    Discard, Execute, PlacementStatement, SettingStatement, TransactionControl, Utility,
};
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::Tree;
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::{Datum, Error, SqlState, Type};

use super::cursor::Rows;
use super::engine::Ran;
use super::explain::ExplainOptions;
use super::notices::NoticeMark;
use super::plans::Prepared;
use super::portal::{Portal, PortalState};
use super::utility::{Modes, Statement};
use super::{Session, definitions, log, placement};
use crate::routine;

/// The command tag of a statement, and its rows if it has columns.
pub(super) type Reply = (&'static str, Option<Vec<Vec<Datum>>>);

impl Session {
    /// The columns of a statement that the session runs by itself.
    pub(super) fn describe(&self, statement: &Utility) -> Result<Option<Vec<OutputColumn>>, Error> {
        let columns = match statement {
            Utility::Setting(SettingStatement::Show(Some(name))) => {
                vec![(Settings::canonical_name(name).unwrap_or(name), Type::Text)]
            }
            Utility::Setting(SettingStatement::Show(None)) => {
                ["name", "setting", "description"].map(|name| (name, Type::Text)).to_vec()
            }
            Utility::Placement(statement) => placement::columns(statement),
            Utility::Explain(explain) => vec![("QUERY PLAN", ExplainOptions::new(explain)?.ty())],
            Utility::Execute(execute) => {
                return Ok(self.statement(&execute.name, false).ok().and_then(|p| p.columns.clone()));
            }
            Utility::Fetch { cursor, skip: false, .. } => {
                return Ok(self.portal(cursor).ok().and_then(|(p, _)| p.columns.clone()));
            }
            Utility::Backup(_) | Utility::Recovery(_) => super::recovery::columns(statement).to_vec(),
            other => log::columns(other).to_vec(),
        };
        let column = |&(name, ty): &(&str, Type)| OutputColumn {
            name: name.to_owned(),
            ty,
            table_oid: 0,
            attnum: 0,
            declared: None,
        };
        Ok((!columns.is_empty()).then(|| columns.iter().map(column).collect()))
    }

    /// Runs a portal, whatever it holds.
    pub(super) async fn run_portal(
        &mut self,
        portal: &mut Portal,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        let prepared = portal.prepared.clone();
        let Some(statement) = prepared.statement.as_deref() else {
            return Ok(Outcome::Empty);
        };
        self.observe_portal(portal, rows_max);
        self.check_failed(Some(statement))?;
        if let PortalState::Rows(rows, at, tag) = &mut portal.state {
            return give_rows(rows, at, tag, rows_max, sink).await;
        }
        if matches!(portal.state, PortalState::Done) {
            return Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "portal has been run to its end",
            ));
        }
        let uses_tables = match &prepared.plan {
            Some(p) => p.plan.calls || !p.plan.tables().is_empty(),
            None => matches!(statement.utility(), Some(Utility::Execute(_) | Utility::Copy(_))),
        };
        if uses_tables
            && self.txn.as_ref().is_none_or(|txn| txn.kv.buffered_bytes() == 0)
            && !self.admitted.at_once(&self.scheduler)
        {
            let admitted =
                self.admitted.wait(&self.scheduler, self.db.env(), self.settings.admission_timeout());
            Box::pin(self.cancel.guard(admitted)).await?;
        }
        if prepared
            .plan
            .as_ref()
            .map_or(matches!(statement.utility(), Some(Utility::Do { .. } | Utility::Copy(_))), |p| {
                !p.plan.is_short
            })
        {
            self.scheduler.before_long_work().await;
        }
        self.claims.check()?;
        self.claims.begin_statement();
        self.current.window_end = None;
        self.nesting.reset(last && !self.in_block() && self.txn.is_none());
        let cancel = self.cancel.clone();
        // Pinned here: it has kilobytes, and would be copied.
        let result =
            cancel.guard(pin!(self.run_attempts(portal, &prepared, statement, rows_max, last, sink))).await;
        if result.is_err() && matches!(statement, Statement::Ddl(_)) && self.block.status == TxnStatus::Idle {
            self.abandon();
            self.clean_up().await;
        }
        // Its statement was broken off because its locks are gone.
        let result = if result.is_err() { self.claims.check().and(result) } else { result };
        for message in self.activity.take_warnings() {
            self.warn(SqlState::WARNING, &message);
        }
        result
    }

    /// Lets others see where the session stands now, and have its admission if its transaction is over.
    pub(super) fn stands(&mut self) {
        if self.txn.is_none() {
            self.admitted.end();
            self.activity.set_transaction(None);
        }
        self.activity.stands(match self.block.status {
            // The implicit transaction ends with the pipeline or script.
            TxnStatus::Idle if self.txn.is_some() => State::Active,
            TxnStatus::Idle => State::Idle,
            TxnStatus::InBlock => State::InTransaction,
            TxnStatus::Failed => State::Aborted,
        });
    }

    /// Runs a statement, again after a conflict (SE2).
    async fn run_attempts(
        &mut self,
        portal: &mut Portal,
        prepared: &Arc<Prepared>,
        statement: &Statement,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        let start = (self.notices.mark(), self.settings.mark(), self.cursors.declared);
        if let Statement::Query(_) = statement {
            let fresh = matches!(portal.state, PortalState::Start);
            let first = fresh && self.is_first_statement();
            let mut attempt = 0;
            loop {
                let locked = if attempt > 0 { Box::pin(self.lock_rows_first(portal)).await } else { Ok(()) };
                let result = match locked {
                    Ok(()) => self.run_query(portal, rows_max, sink).await,
                    Err(e) => Err(e),
                };
                let result = match result {
                    Ok(outcome)
                        if (last || self.ends_with_its_statement())
                            && self.block.status == TxnStatus::Idle
                            && outcome != Outcome::Suspended =>
                    {
                        self.commit().await.map(|_| outcome)
                    }
                    other => other,
                };
                match result {
                    Err(e) if self.may_retry(&e, attempt, sink.sent(), first) => {
                        sink.reset();
                        portal.state = PortalState::Start;
                        self.forget_attempt(&start);
                        self.before_retry(attempt).await;
                        attempt += 1;
                    }
                    other => return other,
                }
            }
        }
        let first = self.is_first_statement();
        let alone = last && self.block.status == TxnStatus::Idle;
        let mut attempt = 0;
        loop {
            let result = self.run_utility(portal, prepared, statement, rows_max, last, sink).await;
            let ends_here = (last || self.ends_with_its_statement())
                && self.block.status == TxnStatus::Idle
                && !matches!(result, Ok(Outcome::CopyIn { .. }));
            let result = match result {
                Ok(outcome) if ends_here && self.txn.is_some() => self.commit().await.map(|_| outcome),
                other => other,
            };
            match result {
                // COPY and EXPLAIN ANALYZE, too, may meet a conflict before anything was sent.
                Err(e) if retryable(statement, alone) && self.may_retry(&e, attempt, sink.sent(), first) => {
                    sink.reset();
                    portal.state = PortalState::Start;
                    self.forget_attempt(&start);
                    self.before_retry(attempt).await;
                    attempt += 1;
                }
                Ok(outcome) => {
                    if let Some(txn) = &mut self.txn {
                        txn.statements += 1;
                    }
                    return Ok(outcome);
                }
                Err(e) => return Err(e),
            }
        }
    }

    /// Undoes what the routines of an attempt did beside their transaction: notices, settings, cursors.
    fn forget_attempt(&mut self, (notices, settings, cursors): &(NoticeMark, Mark, u64)) {
        if self.nesting.has_called {
            self.notices.rollback_to(*notices);
            self.settings.restore(settings);
            self.settings_changed();
            self.cursors.close_after(*cursors);
        }
    }

    /// One attempt at a statement that is not for the planner.
    pub(super) async fn run_utility(
        &mut self,
        portal: &mut Portal,
        prepared: &Arc<Prepared>,
        statement: &Statement,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        let text = &prepared.text;
        self.authorize(statement, text).await?;
        self.open_past_of(statement, text).await?;
        let tree: &Tree<Utility> = match statement {
            Statement::Query(_) => return Err(Error::internal("queries do not come here")),
            Statement::Ddl(tree) => return self.run_ddl(tree, portal, last).await.map(Outcome::Complete),
            Statement::Utility(tree) => tree,
        };
        let (tag, rows) = match &**tree {
            Utility::Transaction(control) => (self.control_transaction(control).await?, None),
            Utility::Setting(setting) => self.run_setting(setting)?,
            Utility::Execute(execute) => {
                let mut inner = self.bind_execute(tree, execute, text).await?;
                if self.nesting.depth == 0 {
                    self.observed.prepared = Some(inner.prepared.clone());
                }
                let outcome = Box::pin(self.run_inner(&mut inner, rows_max, last, sink)).await?;
                if outcome == Outcome::Suspended {
                    *portal = inner;
                }
                return Ok(outcome);
            }
            Utility::Fetch { cursor, fetch, skip } => {
                let mut kept =
                    Rows { max: usize::MAX, memory: Some(self.activity.account()), rows: Vec::new() };
                let rows =
                    Box::pin(self.fetch(cursor, *fetch, *skip, if rows_max == 0 { sink } else { &mut kept }))
                        .await?;
                let tag = format!("{} {rows}", if *skip { "MOVE" } else { "FETCH" });
                return self.start_rows(portal, kept.rows, &tag, rows_max, sink).await;
            }
            Utility::Copy(copy) if copy.from => return self.copy_from(copy, text, last).await,
            Utility::Copy(copy) => return self.copy_to(tree, copy, text, sink).await,
            _ => {
                let work: BoxFuture<'_, _> = Box::pin(self.reply_to(tree, portal, last));
                work.await?
            }
        };
        match rows {
            Some(rows) => self.start_rows(portal, rows, tag, rows_max, sink).await,
            None => Ok(Outcome::Complete(tag.to_owned())),
        }
    }

    /// The less frequent statements. Their rows are few, and are computed at once.
    async fn reply_to(&mut self, tree: &Tree<Utility>, portal: &Portal, last: bool) -> Result<Reply, Error> {
        let text = &portal.prepared.text;
        let tag = match &**tree {
            Utility::Explain(explain) => {
                return Ok(("EXPLAIN", Some(self.explain(tree, explain, portal, last).await?)));
            }
            Utility::Placement(statement) => return Box::pin(self.place(tree, statement, text)).await,
            Utility::Backup(backup) => return Box::pin(self.run_backup(backup)).await,
            Utility::Replication(command) => return Box::pin(self.run_replication(command)).await,
            Utility::Recovery(statement) => return Box::pin(self.recover(statement)).await,
            Utility::CancelJob(id) => self.cancel_job(*id).await?,
            Utility::Subscription(name, action) => Box::pin(self.run_subscription(name, action)).await?,
            Utility::SetConstraints { names, deferred } => {
                self.set_constraints(names, *deferred, last).await.map(|()| "SET CONSTRAINTS")?
            }
            Utility::Lock(lock) => Box::pin(self.lock_tables(lock, last)).await.map(|()| "LOCK TABLE")?,
            Utility::Maintenance(maintenance) => Box::pin(self.maintain(maintenance, last)).await?,
            Utility::Do { language: Some(language), .. } if !is_plpgsql(language)? => {
                return Err(Error::unsupported(format!("DO in the language {}", language.value)));
            }
            Utility::Do { body, .. } => {
                self.run_block(body).await.map(|()| "DO").map_err(|e| routine::locate(e, body, text))?
            }
            Utility::Prepare(prepare) => self.prepare_named(tree, prepare, text).map(|()| "PREPARE")?,
            Utility::Deallocate(None) => {
                self.close_statements();
                "DEALLOCATE ALL"
            }
            Utility::Deallocate(Some(name)) => {
                self.statement(name, false)?;
                self.close_statement(name);
                "DEALLOCATE"
            }
            Utility::Discard(what) => {
                let tag = self.discard(*what)?;
                self.claims.settled().await;
                tag
            }
            Utility::Declare(declare) => {
                self.declare(tree, declare, portal).await.map(|()| "DECLARE CURSOR")?
            }
            Utility::Close(None) => self.close(None).map(|()| "CLOSE CURSOR ALL")?,
            Utility::Close(name) => self.close(name.as_deref()).map(|()| "CLOSE CURSOR")?,
            Utility::Listen(channel) => self.listen(channel).map(|()| "LISTEN")?,
            Utility::Unlisten(channel) => self.unlisten(channel.as_deref()).map(|()| "UNLISTEN")?,
            Utility::Notify { channel, payload } => self.notify(channel, payload).map(|()| "NOTIFY")?,
            Utility::Checkpoint => "CHECKPOINT",
            Utility::Transaction(_)
            | Utility::Setting(_)
            | Utility::Execute(_)
            | Utility::Fetch { .. }
            | Utility::Copy(_) => {
                return Err(Error::internal("this statement does not come here"));
            }
        };
        Ok((tag, None))
    }

    async fn control_transaction(&mut self, control: &TransactionControl) -> Result<&'static str, Error> {
        match control {
            TransactionControl::Begin { modes, start } => {
                self.begin_block(Modes::new(modes)?)?;
                Ok(if *start { "START TRANSACTION" } else { "BEGIN" })
            }
            TransactionControl::Commit { chain } | TransactionControl::Rollback { chain } => {
                let modes = self.chain_modes(*chain)?;

                if self.block.status == TxnStatus::Idle {
                    self.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
                }
                let tag = if let TransactionControl::Commit { .. } = control {
                    self.commit().await?
                } else {
                    self.rollback();
                    self.await_releases().await;
                    "ROLLBACK"
                };
                self.close_past();
                self.begin_chained(modes).map(|()| tag)
            }
            TransactionControl::Savepoint(name) => self.savepoint(name).map(|()| "SAVEPOINT"),
            TransactionControl::Release(name) => self.release(name).map(|()| "RELEASE"),
            TransactionControl::RollbackTo(name) => {
                self.rollback_to(name)?;
                self.await_releases().await;
                Ok("ROLLBACK")
            }
        }
    }

    /// The statement that an EXECUTE names, with its arguments.
    pub(super) async fn bind_execute(
        &mut self,
        tree: &Tree<Utility>,
        execute: &Execute,
        text: &Arc<str>,
    ) -> Result<Portal, Error> {
        let prepared = self.statement(&execute.name, true)?;
        // Parse can name an EXECUTE, even of itself.
        if let Some(Utility::Execute(_)) = prepared.utility() {
            return Err(Error::unsupported("EXECUTE of an EXECUTE"));
        }
        // It can also name a COMMIT or a ROLLBACK TO, which would undo a definer's role.
        if self.nesting.depth > 0 && prepared.plan.is_none() {
            return Err(Error::unsupported("EXECUTE of a utility statement in a routine"));
        }
        let params = self.arguments(&prepared, tree.derive(|_| execute.args.clone()), text).await?;
        Ok(Portal { prepared, params: params.into(), state: PortalState::Start })
    }

    /// What EXECUTE runs; its retry and commit are those of the EXECUTE.
    async fn run_inner(
        &mut self,
        portal: &mut Portal,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        let prepared = portal.prepared.clone();
        match prepared.statement.as_deref() {
            None => Ok(Outcome::Empty),
            Some(Statement::Query(_)) => self.run_query(portal, rows_max, sink).await,
            Some(statement) => self.run_utility(portal, &prepared, statement, rows_max, last, sink).await,
        }
    }

    fn chain_modes(&self, chain: bool) -> Result<Option<Modes>, Error> {
        if !chain {
            return Ok(None);
        }
        if self.block.status == TxnStatus::Idle {
            return Err(Error::new(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "COMMIT AND CHAIN can only be used in transaction blocks",
            ));
        }
        Ok(Some(self.current_modes()))
    }

    /// The modes that AND CHAIN passes on.
    pub(super) fn current_modes(&self) -> Modes {
        let modes = self.block.characteristics(&self.settings);
        Modes {
            isolation: Some(modes.isolation),
            uncommitted: modes.uncommitted,
            read_only: Some(modes.read_only),
            deferrable: Some(modes.deferrable),
            ..Modes::default()
        }
    }

    fn begin_chained(&mut self, modes: Option<Modes>) -> Result<(), Error> {
        match modes {
            Some(modes) => self.begin_block(modes),
            None => Ok(()),
        }
    }

    pub(super) fn show(&self, name: &str) -> Result<String, Error> {
        match self.block.characteristics(&self.settings).get(name) {
            Some(value) => Ok(value.to_string()),
            None => self.settings.get(name),
        }
    }

    pub(super) fn set(&mut self, name: &str, value: Option<&str>, local: bool) -> Result<(), Error> {
        if local && !self.in_block() {
            self.warn(
                SqlState::NO_ACTIVE_SQL_TRANSACTION,
                "SET LOCAL can only be used in transaction blocks",
            );
            return Ok(());
        }
        self.set_to(name, value, local)
    }

    /// SET and set_config().
    pub(super) fn set_to(&mut self, name: &str, value: Option<&str>, local: bool) -> Result<(), Error> {
        let Some(before) = self.block.characteristics(&self.settings).get(name) else {
            self.settings.set_checked(&self.snapshot().roles, name, value, local)?;
            self.settings_changed();
            return Ok(());
        };
        // Checks the value. It is the transaction's, and not the session's.
        self.settings.clone().set(name, value, local)?;
        if !self.in_block() {
            return Ok(());
        }
        let value = value.unwrap_or(before);
        let on = parse_bool(value);
        let uncommitted = value.eq_ignore_ascii_case(UNCOMMITTED);
        let mut modes = Modes { uncommitted, ..Modes::default() };
        match name.to_ascii_lowercase().as_str() {
            "transaction_isolation" => modes.isolation = parse_isolation(value),
            "transaction_read_only" => modes.read_only = on,
            _ => modes.deferrable = on,
        }
        self.set_modes(modes)
    }

    fn discard(&mut self, what: Discard) -> Result<&'static str, Error> {
        match what {
            Discard::All => {
                if self.block.status != TxnStatus::Idle {
                    return Err(Error::new(
                        SqlState::ACTIVE_SQL_TRANSACTION,
                        "DISCARD ALL cannot run inside a transaction block",
                    ));
                }
                self.cursors.open.clear();
                self.unlisten(None)?;
                self.close_statements();
                self.sequences.discard();
                self.claims.unlock_all();
                self.discard_temporary()?;
                for name in ["session_authorization", "role"] {
                    self.settings.set(name, None, false)?;
                }
                self.settings.reset_all();
                self.settings_changed();
                Ok("DISCARD ALL")
            }
            Discard::Plans => Ok("DISCARD PLANS"),
            Discard::Sequences => {
                self.sequences.discard();
                Ok("DISCARD SEQUENCES")
            }
            Discard::Temp => self.discard_temporary().map(|()| "DISCARD TEMP"),
        }
    }

    async fn start_rows(
        &mut self,
        portal: &mut Portal,
        rows: Vec<Vec<Datum>>,
        tag: &str,
        rows_max: usize,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        portal.state = PortalState::Rows(rows, 0, tag.to_string());
        let PortalState::Rows(rows, at, tag) = &mut portal.state else {
            return Err(Error::internal("the state was just set"));
        };
        give_rows(rows, at, tag, rows_max, sink).await
    }

    /// The table of that name in this session's catalog.
    pub(super) fn table_named(&self, name: &Name) -> Result<Arc<TableDescriptor>, Error> {
        let names = self.names();
        names.require_usage(name)?;
        match names.get(name)? {
            Found::Stored(Object::Table(oid)) => names
                .snapshot
                .table_by_oid(oid)
                .map(|e| e.table.clone())
                .ok_or_else(|| Error::internal("a name without its table")),
            Found::Computed(_) => Err(Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{}\" is a system catalog", name.name),
            )),
            Found::Stored(_) => {
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name)))
            }
        }
    }

    /// The stored tables among those named; tables of the system have no statistics.
    pub(super) fn tables_named(&self, names: &[Name]) -> Result<Vec<Arc<TableDescriptor>>, Error> {
        let known = self.names();
        let is_stored = |n: &&Name| !matches!(known.find(n), Ok(Some(Found::Computed(_))));
        names.iter().filter(is_stored).map(|n| self.table_named(n)).collect()
    }
}

/// May this statement be run again after a conflict? Not when it steers transactions, nor an index that is built online:
/// its steps are run again by themselves.
fn retryable(statement: &Statement, alone: bool) -> bool {
    if let Statement::Ddl(tree) = statement {
        return definitions::is_retryable(tree, alone);
    }
    matches!(
        statement.utility(),
        Some(
            Utility::Do { .. }
                | Utility::Lock(_)
                | Utility::Copy(_)
                | Utility::Declare(_)
                | Utility::Notify { .. }
                | Utility::Explain(_)
                | Utility::Execute(_)
                | Utility::Placement(PlacementStatement::Split(..))
        )
    )
}

async fn give_rows(
    rows: &[Vec<Datum>],
    at: &mut usize,
    tag: &str,
    rows_max: usize,
    sink: &mut dyn RowSink,
) -> Result<Outcome, Error> {
    let mut given = 0;
    while *at < rows.len() {
        if rows_max > 0 && given == rows_max {
            return Ok(Outcome::Suspended);
        }
        sink.row(&rows[*at])?;
        *at += 1;
        given += 1;
        if given % 1_024 == 0 {
            sink.ready().await?;
        }
    }
    let tag = if tag.is_empty() { format!("SELECT {given}") } else { tag.to_string() };
    Ok(Outcome::Complete(tag))
}

/// How a query of the engine ended, for [`Session::run_query`].
pub(super) fn outcome(ran: Ran) -> Outcome {
    match ran {
        Ran::Complete(tag) => Outcome::Complete(tag),
        Ran::Suspended => Outcome::Suspended,
    }
}
