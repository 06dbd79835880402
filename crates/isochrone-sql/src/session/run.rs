//! Running a statement: queries through the engine, with retries around them, and everything else by hand.

use std::pin::pin;
use std::sync::Arc;

use isochrone_backup::install;
use isochrone_base::keyspace::table_range;
use isochrone_base::{NodeId, ShardId};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::settings::{Mark, Settings, UNCOMMITTED, isolation_name, parse_bool, parse_isolation};
use isochrone_catalog::{Found, Object};
use isochrone_ddl::access::{AccessStatement, Need};
use isochrone_ddl::evaluator::Internal;
use isochrone_ddl::publication::{self, PublicationStep};
use isochrone_ddl::routine_statement::RoutineStatement;
use isochrone_ddl::temporary::on_commit;
use isochrone_ddl::types::TypeStatement;
use isochrone_ddl::view::ViewStatement;
use isochrone_ddl::{DdlContext, Statement as _};
use isochrone_jobs::assignment::Assignment;
use isochrone_pgwire::face::{Outcome, OutputColumn, RowSink, TxnStatus};
use isochrone_sched::State;
use isochrone_syntax::name::Name;
use isochrone_syntax::script::first_word;
use isochrone_syntax::stack::{Deep, Depth};
use isochrone_types::store_error::kv_error;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, SqlState, Type};
use sqlparser::ast;

use super::Session;
use super::engine::Ran;
use super::notices::NoticeMark;
use super::plans::Prepared;
use super::portal::{Portal, PortalState};
use super::utility::{Discard, Explain, Modes, Statement, Tokens};

/// Rows that SHOW, EXPLAIN and their like may have.
const SMALL_ROWS_MAX: usize = 100_000;

fn text_column(name: &str) -> OutputColumn {
    OutputColumn { name: name.to_string(), ty: Type::Text, table_oid: 0, attnum: 0 }
}

fn column(name: &str, ty: Type) -> OutputColumn {
    OutputColumn { name: name.to_string(), ty, table_oid: 0, attnum: 0 }
}

fn shard_columns() -> Vec<OutputColumn> {
    vec![
        column("shard", Type::Int8),
        column("start_key", Type::Text),
        column("end_key", Type::Text),
        column("leader", Type::Int4),
        column("replicas", Type::Text),
        column("first_index", Type::Int8),
        column("last_index", Type::Int8),
        column("bytes", Type::Int8),
    ]
}

impl Session {
    /// The columns of a statement that is not for the planner.
    pub(super) fn describe(&self, statement: &Statement) -> Result<Option<Vec<OutputColumn>>, Error> {
        Ok(match statement {
            Statement::Show(name) => {
                let name = Settings::canonical_name(name).unwrap_or(name);
                Some(vec![text_column(name)])
            }
            Statement::ShowAll => {
                Some(vec![text_column("name"), text_column("setting"), text_column("description")])
            }
            Statement::Log(statement) => statement.columns(),
            Statement::ShowShards(_) => Some(shard_columns()),
            Statement::Placement(p) => p.columns().map(|names| names.into_iter().map(text_column).collect()),
            Statement::Explain(e) => Some(vec![OutputColumn { ty: e.ty(), ..text_column("QUERY PLAN") }]),
            Statement::Execute { name, .. } => {
                self.statement(name, false).ok().and_then(|p| p.columns.clone())
            }
            Statement::Fetch { name, skip: false, .. } => {
                self.portal(name).ok().and_then(|(p, _)| p.columns.clone())
            }
            _ => None,
        })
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
            None => matches!(statement, Statement::Execute { .. } | Statement::Copy(_)),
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
            .map_or(matches!(statement, Statement::Routine(_) | Statement::Copy(_)), |p| !p.plan.is_short)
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
        if result.is_err()
            && matches!(statement, Statement::Ddl(_) | Statement::View(_))
            && self.block.status == TxnStatus::Idle
        {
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

    pub(super) async fn run_utility(
        &mut self,
        portal: &mut Portal,
        prepared: &Arc<Prepared>,
        statement: &Statement,
        rows_max: usize,
        last: bool,
        sink: &mut dyn RowSink,
    ) -> Result<Outcome, Error> {
        self.authorize(statement, &prepared.text).await?;
        let tag = |s: &str| Ok(Outcome::Complete(s.to_string()));
        match statement {
            Statement::Query(_) => Err(Error::internal("queries do not come here")),
            Statement::Ddl(tree) => {
                let tag = match tree.depth() {
                    Depth::Shallow => self.run_ddl(tree, portal, last).await?,
                    Depth::Deep => Deep::new(self.run_ddl(tree, portal, last)).await?,
                };
                Ok(Outcome::Complete(tag))
            }
            Statement::Begin(modes, word) => {
                self.begin_block(*modes)?;
                tag(word)
            }
            Statement::Commit { chain } => {
                let modes = self.chain_modes(*chain)?;
                if self.block.status == TxnStatus::Idle {
                    self.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
                }
                let word = self.commit().await?;
                self.begin_chained(modes)?;
                tag(word)
            }
            Statement::Rollback { chain } => {
                let modes = self.chain_modes(*chain)?;
                if self.block.status == TxnStatus::Idle {
                    self.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
                }
                self.rollback();
                self.await_releases().await;
                self.begin_chained(modes)?;
                tag("ROLLBACK")
            }
            Statement::Savepoint(name) => {
                self.savepoint(name)?;
                tag("SAVEPOINT")
            }
            Statement::Release(name) => {
                self.release(name)?;
                tag("RELEASE")
            }
            Statement::RollbackTo(name) => {
                self.rollback_to(name)?;
                self.await_releases().await;
                tag("ROLLBACK")
            }
            Statement::SetTransaction(modes) => {
                if !self.in_block() {
                    self.warn(
                        SqlState::NO_ACTIVE_SQL_TRANSACTION,
                        "SET TRANSACTION can only be used in transaction blocks",
                    );
                } else {
                    self.set_modes(*modes)?;
                }
                tag("SET")
            }
            Statement::SetCharacteristics(modes) => {
                if let Some(level) = modes.isolation {
                    let name = if modes.uncommitted { UNCOMMITTED } else { isolation_name(level) };
                    self.settings.set("default_transaction_isolation", Some(name), false)?;
                }
                if modes.as_of.is_some() {
                    return Err(Error::unsupported("AS OF SYSTEM TIME for a whole session"));
                }
                if let Some(deferrable) = modes.deferrable {
                    let v = if deferrable { "on" } else { "off" };
                    self.settings.set("default_transaction_deferrable", Some(v), false)?;
                }
                if let Some(read_only) = modes.read_only {
                    let v = if read_only { "on" } else { "off" };
                    self.settings.set("default_transaction_read_only", Some(v), false)?;
                }
                self.settings_changed();
                tag("SET")
            }
            Statement::Set { name, value, local } => {
                self.set(name, value.as_deref(), *local)?;
                tag("SET")
            }
            Statement::Reset(name) => {
                match name {
                    None => self.settings.reset_all(),
                    Some(name) => self.settings.set_checked(&self.snapshot().roles, name, None, false)?,
                }
                self.settings_changed();
                tag("RESET")
            }
            Statement::Database(statement) => {
                let alone = self.block.status == TxnStatus::Idle && last && self.txn.is_none();
                if !alone && statement.tag() != "ALTER DATABASE" {
                    return Err(Error::new(
                        SqlState::ACTIVE_SQL_TRANSACTION,
                        format!("{} cannot run inside a transaction block", statement.tag()),
                    ));
                }
                self.with_ddl(Job::Database(statement)).await.map(|made| Outcome::Complete(made.tag()))
            }
            Statement::View(view) => {
                let work: isochrone_kv::BoxFuture<'_, _> = Box::pin(self.run_view(view));
                work.await.map(Outcome::Complete)
            }
            Statement::Type(statement) => {
                self.with_ddl(Job::Type(statement)).await.map(|made| Outcome::Complete(made.tag()))
            }
            Statement::AlterRelation(alter) => {
                self.with_ddl(Job::AlterRelation(alter)).await.map(|made| Outcome::Complete(made.tag()))
            }
            Statement::Compound(compound) => self.run_compound(compound, sink).await,
            Statement::Comment(comment) => {
                self.with_ddl(Job::Comment(comment)).await.and_then(|_| tag("COMMENT"))
            }
            Statement::SetConstraints(names, deferred) => {
                self.set_constraints(names, *deferred, last).await.and_then(|()| tag("SET CONSTRAINTS"))
            }
            Statement::Routine(routine) => {
                self.run_routine_statement(routine).await.and_then(|()| tag(&routine.tag))
            }
            Statement::Log(statement) => {
                let work: isochrone_kv::BoxFuture<'_, _> = Box::pin(self.run_log(statement));
                let rows = work.await?;
                self.start_rows(portal, rows, &statement.tag, rows_max, sink).await
            }
            Statement::Lock(lock) => {
                Box::pin(self.lock_tables(lock, last)).await.and_then(|()| tag("LOCK TABLE"))
            }
            Statement::Access(access) => {
                self.with_ddl(Job::Access(access)).await.and_then(|_| tag(&access.tag))
            }
            Statement::Show(name) => {
                let rows = vec![vec![Datum::from(self.show(name)?)]];
                self.start_rows(portal, rows, "SHOW", rows_max, sink).await
            }
            Statement::ShowAll => {
                let transaction = self.block.characteristics(&self.settings);
                let row = |(name, value): (String, String)| {
                    let value = transaction.get(&name).map_or(value, str::to_string);
                    vec![name.into(), value.into(), "".into()]
                };
                let rows = self.settings.all().into_iter().map(row).collect();
                self.start_rows(portal, rows, "SHOW", rows_max, sink).await
            }
            Statement::ShowShards(name) => {
                let rows = self.shards_of(name).await?;
                self.start_rows(portal, rows, "SHOW SHARDS", rows_max, sink).await
            }
            Statement::Placement(p) => match Box::pin(self.place(p)).await? {
                (name, rows) if p.columns().is_some() => {
                    self.start_rows(portal, rows, name, rows_max, sink).await
                }
                (name, _) => tag(name),
            },
            Statement::SplitAt(name, rows) => {
                let keys = self.split_keys(name, rows).await?;
                self.db.store().split_at(keys).await.map_err(kv_error)?;
                tag("ALTER TABLE")
            }
            Statement::TransferLeader { shard, to } => {
                self.transfer_leader(*shard, *to).await?;
                tag("ALTER SHARD")
            }
            Statement::Prepare { name, types, body } => {
                self.prepare_named(name, types, body, &prepared.text)?;
                tag("PREPARE")
            }
            Statement::Execute { name, args } => {
                let prepared = self.statement(name, true)?;
                // Parse can name an EXECUTE, even of itself.
                if let Some(Statement::Execute { .. }) = prepared.statement.as_deref() {
                    return Err(Error::unsupported("EXECUTE of an EXECUTE"));
                }
                // It can also name a COMMIT or a ROLLBACK TO, which would undo a definer's role.
                if self.nesting.depth > 0 && prepared.plan.is_none() {
                    return Err(Error::unsupported("EXECUTE of a utility statement in a routine"));
                }
                let params = self.arguments(&prepared, args).await?;
                let mut inner = self.bind_quietly(prepared, params)?;
                let outcome = Box::pin(self.run_inner(&mut inner, rows_max, last, sink)).await?;
                if outcome == Outcome::Suspended {
                    *portal = inner;
                }
                Ok(outcome)
            }
            Statement::Deallocate(name) => match name {
                None => {
                    self.close_statements();
                    tag("DEALLOCATE ALL")
                }
                Some(name) => {
                    self.statement(name, false)?;
                    self.close_statement(name);
                    tag("DEALLOCATE")
                }
            },
            Statement::Discard(what) => {
                let tag = self.discard(*what)?;
                self.claims.settled().await;
                Ok(Outcome::Complete(tag.to_string()))
            }
            Statement::Explain(explain) => {
                let rows = self.explain(explain, portal, last).await?;
                self.start_rows(portal, rows, "EXPLAIN", rows_max, sink).await
            }
            Statement::Vacuum { analyze, tables } => {
                if self.block.status != TxnStatus::Idle || !last {
                    return Err(Error::new(
                        SqlState::ACTIVE_SQL_TRANSACTION,
                        "VACUUM cannot run inside a transaction block",
                    ));
                }
                Box::pin(self.lock_for_maintenance(tables)).await?;
                if *analyze {
                    self.analyze(tables, true).await?;
                }
                tag("VACUUM")
            }
            Statement::Reindex(reindex) => {
                let alone = last && self.block.status == TxnStatus::Idle && self.txn.is_none();
                Box::pin(reindex.run(self, alone)).await?;
                tag("REINDEX")
            }
            Statement::Analyze(tables) => {
                let alone = last && self.block.status == TxnStatus::Idle && self.txn.is_none();
                Box::pin(self.lock_for_maintenance(tables)).await?;
                self.analyze(tables, alone).await?;
                tag("ANALYZE")
            }
            Statement::Copy(copy) if copy.from => self.copy_from(copy, last).await,
            Statement::Copy(copy) => self.copy_to(copy, sink).await,
            Statement::Declare { name, options, body } => {
                self.declare(name, *options, body, portal).await?;
                tag("DECLARE CURSOR")
            }
            Statement::Fetch { name, fetch, skip } => {
                let mut kept = super::cursor::Rows {
                    max: usize::MAX,
                    memory: Some(self.activity.account()),
                    rows: Vec::new(),
                };
                let rows =
                    Box::pin(self.fetch(name, *fetch, *skip, if rows_max == 0 { sink } else { &mut kept }))
                        .await?;
                let tag = format!("{} {rows}", if *skip { "MOVE" } else { "FETCH" });
                self.start_rows(portal, kept.rows, &tag, rows_max, sink).await
            }
            Statement::Listen(channel) => self.listen(channel).and_then(|()| tag("LISTEN")),
            Statement::Unlisten(channel) => {
                self.unlisten(channel.as_deref())?;
                tag("UNLISTEN")
            }
            Statement::Notify(channel, payload) => self.notify(channel, payload).and_then(|()| tag("NOTIFY")),
            Statement::Close(name) => {
                self.close(name.as_deref())?;
                tag(if name.is_some() { "CLOSE CURSOR" } else { "CLOSE CURSOR ALL" })
            }
            Statement::Accepted(word) => tag(word),
        }
    }

    fn bind_quietly(&mut self, prepared: Arc<Prepared>, params: Vec<Datum>) -> Result<Portal, Error> {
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
        let modes = self.block.characteristics(&self.settings);
        Ok(Some(Modes {
            isolation: Some(modes.isolation),
            uncommitted: modes.uncommitted,
            read_only: Some(modes.read_only),
            deferrable: Some(modes.deferrable),
            ..Modes::default()
        }))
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

    fn set(&mut self, name: &str, value: Option<&str>, local: bool) -> Result<(), Error> {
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

    /// The values of EXECUTE's arguments.
    pub(super) async fn arguments(
        &mut self,
        prepared: &Prepared,
        args: &[String],
    ) -> Result<Vec<Datum>, Error> {
        if args.len() != prepared.params.len() {
            return Err(Error::syntax("wrong number of parameters for prepared statement").with_detail(
                format!("Expected {} parameters but got {}.", prepared.params.len(), args.len()),
            ));
        }
        if args.is_empty() {
            return Ok(Vec::new());
        }
        let list: Vec<String> = args
            .iter()
            .zip(&prepared.params)
            .map(|(a, ty)| format!("CAST(({a}) AS {})", self.settings.eval().catalog.type_name(*ty)))
            .collect();
        let rows = self.query_rows(&format!("SELECT {}", list.join(", "))).await?;
        rows.into_iter().next().ok_or_else(|| Error::internal("SELECT without FROM gave no row"))
    }

    /// Runs a query of our own in the session's transaction and keeps its rows. Nobody would look for its plan again.
    pub(super) async fn query_rows(&mut self, sql: &str) -> Result<Vec<Vec<Datum>>, Error> {
        let statement = self.parse_text(sql)?;
        let (prepared, _) = self.prepare_uncached(sql.into(), Some(Arc::new(statement)), Vec::new())?;
        let mut portal = Portal { prepared, params: Arc::from([]), state: PortalState::Start };
        let mut rows = super::cursor::Rows { max: SMALL_ROWS_MAX, ..Default::default() };
        Box::pin(self.run_query(&mut portal, 0, &mut rows)).await?;
        Ok(rows.rows)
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

    /// DDL in the session's transaction; an index outside of a block is built online.
    async fn run_ddl(&mut self, tree: &ast::Statement, portal: &Portal, last: bool) -> Result<String, Error> {
        if let ast::Statement::CreateTable(create) = tree
            && create.query.is_some()
        {
            return self.create_table_as(create, portal).await;
        }
        if let ast::Statement::CreateIndex(create) = tree
            && last
            && self.block.status == TxnStatus::Idle
            && self.txn.is_none()
        {
            return self.create_index_online(create).await;
        }
        // The parser's tree lacks that word.
        if let ast::Statement::Drop { .. } = tree
            && self.is_alone(last)
            && Tokens::new(&portal.prepared.text)?.eat(&["drop", "index", "concurrently"])
        {
            self.locks.yield_to_traffic(&self.db);
        }
        if let ast::Statement::Truncate(truncate) = tree {
            return self.truncate(tree, truncate).await.map(Made::tag);
        }
        self.with_ddl(Job::Statement(tree)).await.map(Made::tag)
    }

    /// Runs a piece of DDL in the session's transaction.
    pub(super) async fn with_ddl(&mut self, job: Job<'_>) -> Result<Made, Error> {
        self.share_names();
        let lock_wait = self.table_lock_wait();
        let path = self.settings.path().clone();
        self.transaction();
        let mut notices = Vec::new();
        let (db, shared, eval) = (self.db.clone(), self.shared.clone(), self.settings.eval().clone());
        let query = Internal {
            db: db.clone(),
            shared,
            info: self.info.clone(),
            roles: [self.settings.session_role(), self.settings.role()],
            alias: self.settings.alias(),
            sequences: self.sequences.clone(),
        };
        let txn = self.txn.as_mut().expect("it was just begun");
        if txn.read_only && !matches!(job, Job::BeforeCommit | Job::RaiseVersion) {
            return Err(Error::new(
                SqlState::READ_ONLY_SQL_TRANSACTION,
                format!("cannot execute {} in a read-only transaction", job.word()),
            ));
        }
        if txn.isolation == isochrone_kv::Isolation::ReadCommitted {
            txn.kv.begin_statement();
        } else if !self.nesting.is_alone() {
            // Later statements read at this snapshot (OB1).
            txn.kv.observe().await;
        }
        txn.kv.set_lock_wait_max(self.settings.lock_timeout().unwrap_or(isochrone_kv::LOCK_WAIT_MAX));
        let mut ctx = DdlContext {
            activity: &self.activity,
            db: &db,
            txn: &mut *txn.kv,
            state: &mut txn.ddl,
            locks: &mut self.locks,
            lock_wait,
            notices: &mut notices,
            path: &path,
            database: self.database.clone(),
            settings: &eval,
            query: &query,
        };
        // Boxed, so that the future of every other statement stays small.
        let work: isochrone_kv::BoxFuture<'_, _> = match job {
            Job::RaiseVersion => job.attempt(&mut ctx),
            _ => Box::pin(ctx.execute(&job)),
        };
        let result = work.await;
        txn.ddl.newer_indexes.drain(..).for_each(|(table, index)| txn.older.hide_index(table, index));
        notices.retain(|notice| self.settings.sends(notice.severity));
        notices.into_iter().for_each(|notice| self.notices.push(notice));
        self.view = None;
        result
    }

    async fn create_table_as(&mut self, create: &ast::CreateTable, outer: &Portal) -> Result<String, Error> {
        let Some(query) = &create.query else { return Err(Error::internal("there is a query")) };
        let source = query.to_string();
        let statement = self.parse_text(&source)?;
        let prepared = self.prepare_statement(
            source.as_str().into(),
            Some(Arc::new(statement)),
            outer.parameter_types(),
        )?;
        let columns = prepared
            .columns
            .as_ref()
            .ok_or_else(|| Error::syntax("CREATE TABLE AS needs a query"))?
            .iter()
            .map(|c| (c.name.clone(), c.ty))
            .collect();
        let made = self.with_ddl(Job::CreateAs(create, columns)).await?.table();
        let no_data = create.with_data.as_ref().is_some_and(|w| !w.data);
        let Some(table) = made.filter(|_| !no_data) else { return Ok("CREATE TABLE AS".to_string()) };
        let insert = format!("INSERT INTO {} {source}", table.sql_name());
        let statement = self.parse_text(&insert)?;
        let prepared = self.prepare_statement(
            insert.as_str().into(),
            Some(Arc::new(statement)),
            outer.parameter_types(),
        )?;
        let mut portal = Portal { prepared, params: outer.params.clone(), state: PortalState::Start };
        let mut rows = super::cursor::Rows { max: 0, ..Default::default() };
        match Box::pin(self.run_query(&mut portal, 0, &mut rows)).await? {
            Outcome::Complete(tag) => Ok(format!("SELECT {}", tag.rsplit(' ').next().unwrap_or("0"))),
            _ => Err(Error::internal("an INSERT did not complete")),
        }
    }

    /// One transaction of its own for a step of an online statement.
    pub(super) async fn ddl_step(&mut self, job: Job<'_>) -> Result<Made, Error> {
        let mut attempt = 0;
        loop {
            let result = self.with_ddl(job.clone()).await;
            let result = match result {
                Ok(value) => self.commit().await.map(|_| value),
                Err(e) => Err(e),
            };
            match result {
                Err(e) if self.may_retry(&e, attempt, false, true) => {
                    self.before_retry(attempt).await;
                    attempt += 1;
                }
                Err(e) => {
                    self.rollback();
                    return Err(e);
                }
                Ok(value) => return Ok(value),
            }
        }
    }

    async fn explain(
        &mut self,
        explain: &Explain,
        outer: &Portal,
        last: bool,
    ) -> Result<Vec<Vec<Datum>>, Error> {
        let began_ns = self.db.env().clock.monotonic_ns();
        let (prepared, params) = if first_word(&explain.body) == "execute"
            && let Statement::Execute { name, args } = self.parse_text(&explain.body)?
        {
            let prepared = self.statement(&name, true)?;
            if prepared.plan.is_none() {
                return Err(Error::unsupported("EXPLAIN of this statement"));
            }
            (prepared.clone(), self.arguments(&prepared, &args).await?)
        } else {
            (self.prepare_inner(&explain.body, "EXPLAIN", outer.parameter_types())?, outer.params.to_vec())
        };
        let mut told = Box::pin(self.explain_plan(&prepared, explain, params, began_ns)).await?;
        // The commit belongs to what the statement costs, and so does its wait for the clock (R24): they come before the answer.
        let (waits, writes) =
            self.txn.as_ref().map_or((None, false), |t| (t.waits.clone(), t.kv.buffered_bytes() > 0));
        if (writes && explain.has_summary() || waits.is_some())
            && explain.analyze
            && last
            && self.block.status == TxnStatus::Idle
        {
            let began_ns = self.db.env().clock.monotonic_ns();
            self.commit().await?;
            if writes && explain.has_summary() {
                told.time(
                    "Commit Time",
                    self.db.env().clock.monotonic_ns().saturating_sub(began_ns) as f64 / 1e6,
                );
            }
            if let Some(waits) = waits {
                told.time("Commit Wait", waits.commit_us() as f64 / 1e3);
            }
        }
        let texts = explain.format.map_or_else(|| told.lines(), |format| vec![told.document(format)]);
        texts.iter().map(|text| Ok(vec![parse_text(&explain.ty(), text, self.settings.eval())?])).collect()
    }

    async fn shards_of(&mut self, name: &Name) -> Result<Vec<Vec<Datum>>, Error> {
        let table = self.table_named(name)?;
        let range = table_range(table.table_id);
        let shards = self.db.store().shards(range).await.map_err(kv_error)?;
        let snapshot = self.snapshot();
        let show = |key: &[u8]| isochrone_pg_catalog::keys::show(key, &snapshot, self.settings.eval());
        Ok(shards
            .iter()
            .map(|s| {
                let replicas: Vec<String> = s.replicas.iter().map(|r| r.to_string()).collect();
                vec![
                    Datum::Int8(s.shard.0 as i64),
                    show(&s.range.start).into(),
                    if s.range.end.is_empty() { Datum::text("/max") } else { show(&s.range.end).into() },
                    s.leader.map_or(Datum::Null, |n| Datum::Int4(n.0 as i32)),
                    format!("{{{}}}", replicas.join(",")).into(),
                    Datum::Int8(s.first_index as i64),
                    Datum::Int8(s.last_index as i64),
                    Datum::Int8(s.bytes as i64),
                ]
            })
            .collect())
    }

    /// Returns when the other node leads. Not part of the transaction, as SPLIT AT.
    async fn transfer_leader(&mut self, shard: ShardId, to: NodeId) -> Result<(), Error> {
        let store = self.db.store().clone();
        let shards = store.shards(isochrone_base::KeyRange::all()).await.map_err(kv_error)?;
        let Some(found) = shards.iter().find(|s| s.shard == shard) else {
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("shard {shard} does not exist")));
        };
        if !found.replicas.contains(&to) {
            let missing = format!("node {to} has no replica of shard {shard}");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, missing));
        }
        if found.leader == Some(to) {
            return Ok(());
        }
        store.transfer_leader(shard, to).await.map_err(kv_error)
    }

    /// ANALYZE of the tables that are named, or of all.
    async fn analyze(&mut self, names: &[Name], alone: bool) -> Result<(), Error> {
        let tables: Vec<Arc<TableDescriptor>> = if names.is_empty() {
            self.snapshot().tables().cloned().collect()
        } else {
            self.tables_named(names)?
        };
        Box::pin(self.analyze_tables(tables, alone)).await
    }
}

/// A piece of DDL; closures over a context of many lifetimes would make futures that cannot be sent to other threads.
#[derive(Clone)]
pub(super) enum Job<'a> {
    Statement(&'a ast::Statement),
    CreateAs(&'a ast::CreateTable, Vec<(String, Type)>),
    StartIndex(&'a ast::CreateIndex),
    FinishIndex(&'a isochrone_ddl::OnlineIndex),
    AbandonIndex(&'a isochrone_ddl::OnlineIndex),
    RowEstimate(u32, u64),
    Restore(&'a isochrone_backup::Restored),
    Publication(&'a str, &'a [(String, PublicationStep)]),
    Access(&'a AccessStatement),
    BeforeCommit,
    RaiseVersion,
    Comment(&'a isochrone_ddl::Comment),
    BeforeLock(&'a Name),
    BeforeTruncate(&'a Name),
    Routine(&'a RoutineStatement, &'a Settings),
    Database(&'a isochrone_ddl::DatabaseStatement),
    Type(&'a TypeStatement),
    AlterRelation(&'a isochrone_ddl::AlterRelation),
    View(&'a ViewStatement),
}

/// What a [`Job`] gives.
#[expect(clippy::large_enum_variant, reason = "one at a time, and taken apart at once")]
pub(super) enum Made {
    Tag(String),
    Routine(Option<Arc<isochrone_catalog::routines::Routine>>),
    Table(Option<TableDescriptor>),
    Index(Option<(isochrone_ddl::OnlineIndex, Assignment)>),
    Nothing,
}

impl isochrone_ddl::Statement for Job<'_> {
    type Output = Made;

    fn attempt<'a>(
        &'a self,
        ctx: &'a mut DdlContext<'_>,
    ) -> isochrone_kv::BoxFuture<'a, Result<Made, Error>> {
        Box::pin(self.clone().run(ctx))
    }

    fn cascades(&self) -> bool {
        Job::cascades(self)
    }
}

impl Job<'_> {
    /// The statement's first words.
    fn word(&self) -> String {
        match self {
            Job::Statement(tree) => isochrone_ddl::first_words(tree),
            Job::CreateAs(..) => "CREATE TABLE AS".to_string(),
            Job::StartIndex(_) | Job::FinishIndex(_) | Job::AbandonIndex(_) => "CREATE INDEX".to_string(),
            Job::Publication(tag, _) => tag.to_string(),
            Job::Restore(_) => "RESTORE".to_string(),
            Job::Comment(_) => "COMMENT".to_string(),
            Job::BeforeTruncate(_) => "TRUNCATE TABLE".to_string(),
            Job::Routine(statement, _) => statement.tag.clone(),
            Job::BeforeLock(_) => "LOCK TABLE".to_string(),
            Job::BeforeCommit | Job::RaiseVersion => "COMMIT".to_string(),
            Job::Access(access) => access.tag.clone(),
            Job::RowEstimate(..) => "ANALYZE".to_string(),
            Job::Database(statement) => statement.tag().to_string(),
            Job::Type(statement) => statement.tag.clone(),
            Job::View(view) => view.tag.to_string(),
            Job::AlterRelation(alter) => format!("ALTER {}", alter.kind),
        }
    }

    async fn run(self, ctx: &mut DdlContext<'_>) -> Result<Made, Error> {
        Ok(match self {
            Job::Statement(tree) => Made::Tag(isochrone_ddl::run(ctx, tree).await?),
            Job::CreateAs(create, columns) => {
                Made::Table(isochrone_ddl::create_as(ctx, create, columns).await?)
            }
            Job::StartIndex(create) => Made::Index(isochrone_ddl::start_index(ctx, create).await?),
            Job::FinishIndex(online) => {
                isochrone_ddl::finish_index(ctx, online).await?;
                Made::Nothing
            }
            Job::AbandonIndex(online) => {
                isochrone_ddl::abandon_index(ctx, online).await?;
                Made::Nothing
            }
            Job::View(view) => Made::Table(isochrone_ddl::view::run(ctx, view).await?),
            Job::Type(statement) => Made::Tag(isochrone_ddl::types::run(ctx, statement).await?),
            Job::AlterRelation(alter) => Made::Tag(isochrone_ddl::alter_relation(ctx, alter).await?),
            Job::Database(statement) => Made::Tag(isochrone_ddl::run_database(ctx, statement).await?),
            Job::Publication(_, steps) => publication::run(ctx, steps).await.map(|()| Made::Nothing)?,
            Job::Restore(restored) => install::run(ctx, restored).await.map(|()| Made::Nothing)?,
            Job::Comment(comment) => isochrone_ddl::comment(ctx, comment).await.map(|()| Made::Nothing)?,
            Job::RaiseVersion => ctx.raise_version().await.map(|()| Made::Nothing)?,
            Job::BeforeCommit => on_commit(ctx).await.map(|()| Made::Nothing)?,
            Job::Access(access) => isochrone_ddl::access::run(ctx, access).await.map(|()| Made::Nothing)?,
            Job::BeforeTruncate(name) => ctx.lock_for_truncate(name).await.map(|()| Made::Nothing)?,
            Job::Routine(statement, settings) => {
                Made::Routine(isochrone_ddl::routine::run(ctx, statement, settings).await?)
            }
            Job::BeforeLock(name) => {
                ctx.begin_with(name, Need::Privilege("wdD")).await?;
                ctx.keep_overlay();
                Made::Nothing
            }
            Job::RowEstimate(oid, rows) => {
                isochrone_ddl::set_row_estimate(ctx, oid, rows).await?;
                Made::Nothing
            }
        })
    }
}

impl Made {
    fn tag(self) -> String {
        match self {
            Made::Tag(tag) => tag,
            _ => String::new(),
        }
    }

    /// The table that CREATE TABLE AS has made.
    fn table(self) -> Option<TableDescriptor> {
        match self {
            Made::Table(table) => table,
            _ => None,
        }
    }
}

/// May this statement be run again after a conflict? Not when it steers transactions, nor an index that is built online:
/// its steps are run again by themselves.
fn retryable(statement: &Statement, alone: bool) -> bool {
    if let Statement::Log(statement) = statement {
        return statement.is_transactional();
    }
    if let Statement::Ddl(tree) = statement
        && let ast::Statement::CreateIndex(_) = ***tree
        && alone
    {
        return false;
    }
    matches!(
        statement,
        Statement::Ddl(_)
            | Statement::Database(_)
            | Statement::Type(_)
            | Statement::AlterRelation(_)
            | Statement::View(_)
            | Statement::Compound(_)
            | Statement::Comment(_)
            | Statement::Access(_)
            | Statement::Routine(_)
            | Statement::Lock(_)
            | Statement::Copy(_)
            | Statement::Declare { .. }
            | Statement::Notify(..)
            | Statement::Explain(_)
            | Statement::Execute { .. }
            | Statement::SplitAt(..)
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
