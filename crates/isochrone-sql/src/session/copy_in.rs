//! COPY FROM STDIN: data as the client sends it, rows into the table.
//!
//! Rows whose missing columns are constants, NULL or sequence values go through a [`Loader`]; a table with CHECK
//! constraints, foreign keys, generated columns or other defaults takes them one by one through an INSERT's plan. Foreign keys
//! fail at the end.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::memory::Account;
use isochrone_catalog::bound::sql_of;
use isochrone_catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use isochrone_catalog::relation::{CatalogView, Sequences};
use isochrone_catalog::routines::{Event, Timing};
use isochrone_catalog::rows::check_forms;
use isochrone_ddl::{Loader, Target};
use isochrone_exec::checks::Checker;
use isochrone_exec::claims::{AHEAD_BYTES, ANNOUNCED_KEYS_MAX};
use isochrone_exec::copy::{CopyReader, Fields, check_count, check_header};
use isochrone_exec::{CopyBacklog, CopyStep, ExecContext, insert_each};
use isochrone_gateway::journal::Journal;
use isochrone_kv::BoxFuture;
use isochrone_pgwire::face::{Outcome, TxnStatus};
use isochrone_plan::bind::formula::{Formula, Yields};
use isochrone_plan::definition::{Site, bind_new, locate};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::hierarchy::{PartitionCheck, rerouting_ancestor};
use isochrone_sched::CopyProgress;
use isochrone_syntax::ast::{CopySource, CopyStatement, Dml, ExprKind, Ident, Literal};
use isochrone_syntax::builder;
use isochrone_syntax::compile::check_list;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_syntax::stack::{Depth, Tree};
use isochrone_types::binary::parse_binary;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type, fit};

use super::copy_options::copy_options;
use super::engine::Planned;
use super::snapshots::StatementView;
use super::{Session, cursor};

/// Lines from here on are counted against the session's memory.
const LONG_LINE_BYTES: usize = 256 << 10;

/// Where a column that COPY does not name gets its value.
enum Fill {
    Constant(Datum),
    Sequence(u32),
}

enum Way {
    Load { loader: Box<Loader>, fill: Vec<(usize, Fill)>, bound: Option<PartitionCheck> },
    Insert(Arc<Planned>),
}

/// Rows that wait to be inserted together.
#[derive(Default)]
struct Pending {
    rows: Vec<Vec<Datum>>,
    /// The line of each.
    lines: Vec<u64>,
    bytes: usize,
}

/// A COPY FROM STDIN that takes data.
pub struct CopyIn {
    table: Arc<TableDescriptor>,
    /// Positions of the columns that the data has.
    columns: Vec<usize>,
    reader: CopyReader,
    fields: Fields,
    header: Option<bool>,
    way: Way,
    pending: Pending,
    /// Of its rows so far.
    backlog: CopyBacklog,
    /// What its routines start from, once a row has called them.
    view: Option<StatementView>,
    /// Rows that BEFORE triggers have left out.
    skipped: u64,
    /// WHERE.
    filter: Option<Formula>,
    progress: Arc<CopyProgress>,
    rows: u64,
    last: bool,
    /// Pays for long lines.
    memory: Account,
}

impl CopyIn {
    /// Takes some bytes, unless they belong to a line that the session has no room for: the line, and its values.
    fn feed(&mut self, data: &[u8]) -> Result<(), Error> {
        let line = self.reader.waiting() + data.len();
        self.memory.set(if line >= LONG_LINE_BYTES { 2 * line } else { 0 })?;
        self.reader.feed(data);
        self.progress.bytes.fetch_add(data.len() as u64, Relaxed);
        Ok(())
    }
}

fn not_null(table: &TableDescriptor, column: &ColumnDescriptor) -> Error {
    Error::new(
        SqlState::NOT_NULL_VIOLATION,
        format!(
            "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
            column.name, table.name
        ),
    )
    .with_table(table.schema.clone(), table.name.clone())
    .with_column(column.name.clone())
}

impl Session {
    pub(super) async fn copy_from(
        &mut self,
        copy: &CopyStatement,
        text: &Arc<str>,
        last: bool,
    ) -> Result<Outcome, Error> {
        let CopySource::Table(name, names) = &copy.source else {
            return Err(Error::syntax("a query cannot be copied into"));
        };
        let (table, given) = (self.table_named(name)?, copy_options(copy)?);
        if table.topic.is_some()
            || table.view.is_some() && !table.triggers.has(Timing::Instead, Event::Insert)
        {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("cannot copy to {} \"{}\"", table.kind(), table.name),
            ));
        }
        let names = copied_columns(&table, names)?;
        for (i, n) in names.iter().enumerate() {
            if names[..i].contains(n) {
                return Err(Error::new(
                    SqlState::DUPLICATE_COLUMN,
                    format!("column \"{n}\" specified more than once"),
                ));
            }
        }
        // The INSERT that this COPY means: names are checked, tables locked, the transaction begun as for one.
        let row = names
            .iter()
            .zip(1..)
            .map(|(name, n)| (builder::target_column(name), ExprKind::Parameter(n).into()));
        let insert = builder::insert_row(builder::qualified(&table.schema, &table.name), row.collect());
        let prepared = self.prepare_inner(Tree::new(Depth::Shallow, || insert), text, Vec::new())?;
        let planned = self.lock_plan(&prepared, &[]).await?;
        let dirty = self.transaction().ddl.dirty.contains(&table.oid);
        self.admit(&planned, true).await?;
        let table = self.table_named(name)?;
        if self.snapshot().policies_apply(self.settings.role(), &table) {
            return Err(Error::unsupported("COPY FROM with row-level security"));
        }
        let columns: Vec<usize> = names.iter().filter_map(|n| table.position_of(n)).collect();
        let fill = if planned.calls { None } else { self.fill(&table, &columns).await? };
        let settings = self.settings.eval().clone();
        let view = self.view();
        let options = given.resolve(&names, &settings)?;
        let filter = copy
            .filter
            .as_ref()
            .map(|filter| {
                let sql = &text[filter.span.range()];
                bind_new(&*view, &settings, Site::Row(&table, Type::Bool), sql)
                    .map_err(|error| locate(error, sql, text))
            })
            .map(|text| Formula::new(&*view, &settings, &table, &text?.0.encode(), Yields::Condition))
            .transpose()?;
        let is_unread = |at: usize| !columns.contains(&at) && table.columns[at].default.is_some();
        let needs_more = |e: &Expr| e.any(&|e| matches!(e.kind, Kind::Slot(at) if is_unread(at)));
        if filter.as_ref().is_some_and(|f| !f.draws.is_empty() || f.expr.depth().run(|| needs_more(&f.expr)))
        {
            return Err(Error::unsupported(
                "COPY FROM .. WHERE over defaults, generated columns or sequences",
            ));
        }
        let ddl = &mut self.transaction().ddl;
        // Checks of foreign keys would not see rows that are written in bulk.
        let fresh = ddl.fresh.contains(&table.table_id)
            && (view.snapshot().partition_ancestors(&table).chain([&table]))
                .all(|table| view.snapshot().referring(table.oid).next().is_none());
        let loaded = ddl.loaded.contains(&table.table_id);
        let way = match fill {
            Some(fill) => {
                if !dirty {
                    ddl.dirty.remove(&table.oid);
                }
                let target = if fresh && !dirty { Target::Fresh { empty: !loaded } } else { Target::Visible };
                let mut loader = Box::new(Loader::new(self.db.store(), &table, target, &*view, &settings)?);
                if fresh && loaded && !dirty {
                    loader.go_bulk();
                }
                Way::Load { loader, fill, bound: PartitionCheck::of(&*view, &table)? }
            }

            None => {
                if !planned.calls {
                    ddl.deferred.begin_copy();
                }
                Way::Insert(planned)
            }
        };
        let n = columns.len();
        self.copy = Some(Box::new(CopyIn {
            progress: self.activity.begins_copy(true, table.oid),
            filter,
            table,
            columns,
            reader: CopyReader::new(options),
            fields: Fields::default(),
            header: given.header.then_some(given.header_match),
            way,
            pending: Default::default(),
            rows: 0,
            backlog: CopyBacklog::default(),
            view: None,
            skipped: 0,
            last,
            memory: self.activity.account(),
        }));
        Ok(Outcome::CopyIn { columns: n, binary: given.binary })
    }

    /// What to put into the columns that the data lacks; `None`: only an INSERT can say.
    async fn fill(
        &mut self,
        table: &Arc<TableDescriptor>,
        columns: &[usize],
    ) -> Result<Option<Vec<(usize, Fill)>>, Error> {
        if !table.checks.is_empty()
            || table.is_partitioned()
            || rerouting_ancestor(&self.names(), table).is_some()
            || !table.foreign_keys.is_empty()
            || table.columns.iter().any(|c| c.generated == Generated::Stored || c.domain.is_some())
            || table.indexes.iter().any(|i| i.deferrable || i.is_exclusion())
        {
            return Ok(None);
        }
        let mut fill = Vec::new();
        for (at, column) in table.columns.iter().enumerate().filter(|(at, _)| !columns.contains(at)) {
            let Some(default) = &column.default else {
                fill.push((at, Fill::Constant(Datum::Null)));
                continue;
            };
            let (view, shared) = (self.view(), Arc::new(TableDescriptor::clone(table)));
            let Ok(bound) =
                Formula::new(&*view, self.settings.eval(), &shared, default, Yields::Column(column))
            else {
                return Ok(None);
            };
            let uncast = if let Kind::Cast(value, _) = &bound.expr.kind { value } else { &*bound.expr };
            let catalog = self.snapshot();
            let is_owned = |oid| {
                catalog.sequence_by_oid(oid).is_some_and(|s| s.owned_by == Some((table.oid, column.id)))
            };
            fill.push(match (&bound.expr.kind, &uncast.kind) {
                (_, Kind::NextVal(oid)) if is_owned(*oid) => (at, Fill::Sequence(*oid)),
                (Kind::Const(value), _) => (at, Fill::Constant(value.clone())),
                // Such as CURRENT_TIMESTAMP, which is the same for all rows.
                _ if sql_of(default).bytes().all(|b| b.is_ascii_alphabetic() || b == b'_') => {
                    let exprs = parse_stored_expression(sql_of(default))?.map(|expr| vec![expr]);
                    let value =
                        self.values_as(exprs, &[column.ty], &"".into()).await?.pop().unwrap_or_default();
                    (at, Fill::Constant(fit::to_type(value, &column.ty, self.settings.eval())?))
                }
                _ => return Ok(None),
            });
        }
        Ok(Some(fill))
    }

    /// COPY FROM STDIN: some bytes, cut anywhere.
    pub fn copy_data<'a>(&'a mut self, data: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(mut copy) = self.copy.take() else {
                return Err(Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY is in progress"));
            };
            let (activity, scheduler, cancel) =
                (self.activity.clone(), self.scheduler.clone(), self.cancel.clone());
            let fed = copy.feed(data);
            let work = async {
                fed?;
                self.take_rows(&mut copy, false).await
            };
            let result = activity.watch(pin!(scheduler.run(pin!(cancel.guard(work))))).await;
            match result {
                Ok(()) => self.copy = Some(copy),
                Err(ref e) => {
                    self.end_statement();
                    self.failed(e);
                    self.observe_end(Err(e), true);
                    self.stands();
                }
            }
            result
        })
    }

    /// COPY FROM STDIN: the end.
    pub fn copy_done(&mut self) -> BoxFuture<'_, Result<Outcome, Error>> {
        Box::pin(async move {
            let activity = self.activity.clone();
            let result = activity.watch_in(self.observed.trace(), pin!(self.end_copy())).await;
            self.observe_end(result.as_ref(), true);
            self.stands();
            result
        })
    }

    async fn end_copy(&mut self) -> Result<Outcome, Error> {
        let Some(mut copy) = self.copy.take() else {
            return Err(Error::new(SqlState::PROTOCOL_VIOLATION, "no COPY is in progress"));
        };
        let last = copy.last;
        let (scheduler, cancel) = (self.scheduler.clone(), self.cancel.clone());
        let mut result = scheduler.run(pin!(cancel.guard(self.finish_copy(&mut copy)))).await;
        if result.is_ok() && last && self.block.status == TxnStatus::Idle {
            result = scheduler.run(pin!(self.commit())).await.map(|_| copy.rows);
        }
        self.end_statement();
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
        self.end_statement();
        self.copy = None;
        let e = Error::new(SqlState::QUERY_CANCELED, format!("COPY from stdin failed: {reason}"));
        self.failed(&e);
        self.observe_end(Err(&e), true);
        self.stands();
        e
    }

    async fn finish_copy(&mut self, copy: &mut CopyIn) -> Result<u64, Error> {
        self.take_rows(copy, true).await?;
        self.write_taken(copy, true).await?;
        if let Way::Load { loader, .. } = &copy.way {
            let bulk = loader.is_bulk();
            let ddl = &mut self.transaction().ddl;
            if bulk {
                ddl.loaded.insert(copy.table.table_id);
            } else {
                ddl.dirty.insert(copy.table.oid);
            }
        }
        self.check_deferred(false).await?;
        if copy.view.is_some() {
            let no_row = vec![Datum::Null; copy.columns.len()];
            self.run_copy_step(copy, CopyStep::End, no_row).await?;
        } else if copy.rows == 0 && !copy.table.triggers.list.is_empty() {
            // Statement triggers fire without rows too.
            let no_rows = builder::select([], None, Some(ExprKind::Literal(Literal::Boolean(false)).into()));
            let insert =
                builder::insert(builder::qualified(&copy.table.schema, &copy.table.name), Some(no_rows));
            Box::pin(self.query_rows(Tree::new(Depth::Shallow, || Dml::Insert(insert)), &"".into())).await?;
        }
        copy.rows -= copy.skipped;
        if let Some(txn) = &mut self.txn {
            txn.statements += 1;
        }
        Ok(copy.rows)
    }

    /// Writes the rows that wait. A loader has sorted them, so its errors have no line.
    async fn write_taken(&mut self, copy: &mut CopyIn, last: bool) -> Result<(), Error> {
        let table = &copy.table.name;
        match &mut copy.way {
            Way::Insert(_) if copy.pending.rows.is_empty() => Ok(()),
            Way::Insert(planned) => self.insert_rows(planned, table, std::mem::take(&mut copy.pending)).await,
            Way::Load { loader, .. } => {
                let txn = self.txn.as_mut().ok_or_else(|| Error::internal("COPY has a transaction"))?;
                loader.flush(&mut *txn.kv, last).await.map_err(|e| e.within(&format!("COPY {table}")))
            }
        }
    }

    async fn take_rows(&mut self, copy: &mut CopyIn, finished: bool) -> Result<(), Error> {
        let names: Vec<String> = copy.columns.iter().map(|at| copy.table.columns[*at].name.clone()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let settings = self.settings.eval().clone();
        let mut fields = std::mem::take(&mut copy.fields);
        settings.interrupt.check()?;
        while copy.reader.next(finished, &mut fields).map_err(|e| at_line(e, copy, 1))? {
            settings.interrupt.check()?;
            if let Some(must_match) = copy.header.take() {
                if must_match {
                    check_header(&fields, &names).map_err(|e| at_line(e, copy, 0))?;
                }
                continue;
            }
            // A line of no columns for a table of no columns, as PostgreSQL writes it.
            if !(copy.columns.is_empty() && fields.len() == 1) {
                check_count(&fields, &names).map_err(|e| at_line(e, copy, 0))?;
            }
            let mut values = Vec::with_capacity(copy.columns.len());
            for (i, at) in copy.columns.iter().enumerate() {
                let column = &copy.table.columns[*at];
                let place =
                    || format!("{}, column {}", line_of(&copy.table.name, copy.reader.line()), column.name);
                if copy.reader.is_binary() {
                    let value = fields.bytes(i).map(|b| parse_binary(&column.ty, b, &settings));
                    values.push(value.transpose().map_err(|e| e.within(&place()))?.unwrap_or_default());
                    continue;
                }
                let value = match fields.get(i).map_err(|e| at_line(e, copy, 0))? {
                    None => Datum::Null,
                    Some(text) => parse_text(&column.ty, text, &settings).map_err(|e| {
                        let short: String = text.chars().take(100).collect();
                        e.within(&format!("{}: \"{short}\"", place()))
                    })?,
                };
                values.push(value);
            }
            if !self.passes_filter(copy, &values).map_err(|e| at_line(e, copy, 0))? {
                copy.progress.excluded.fetch_add(1, Relaxed);
                continue;
            }
            if self.take_row(copy, values).await.map_err(|e| at_line(e, copy, 0))? {
                self.write_taken(copy, false).await?;
            }
            copy.rows += 1;
            copy.progress.rows.store(copy.rows, Relaxed);
        }
        copy.fields = fields;
        Ok(())
    }

    fn passes_filter(&self, copy: &CopyIn, values: &[Datum]) -> Result<bool, Error> {
        let Some(filter) = &copy.filter else { return Ok(true) };
        let mut row = vec![Datum::Null; copy.table.columns.len()];
        copy.columns.iter().zip(values).for_each(|(at, value)| row[*at] = value.clone());
        let db = &self.db;
        let context = EvalContext {
            settings: self.settings.eval(),
            session: &self.info,
            statement_time: self.current.arrived,
            clock: &|| db.now(),
            random: &|| db.env().random.next_u64(),
        };
        Ok(filter.eval(&row, &context, &*self.sequences)?.is_true())
    }

    /// Runs the INSERT of a COPY that calls routines. Gives the number of rows that it has inserted.
    async fn run_copy_step(
        &mut self,
        copy: &mut CopyIn,
        step: CopyStep,
        values: Vec<Datum>,
    ) -> Result<u64, Error> {
        let Way::Insert(planned) = &copy.way else { return Err(Error::internal("a load calls no routine")) };
        let mut run =
            Box::new(isochrone_exec::Cursor::new(planned.plan.clone(), values, self.activity.account()));
        let txn = &mut *self.transaction().kv;
        let view = copy.view.get_or_insert_with(|| StatementView::current(txn));
        txn.resume_statement(view.snapshot);
        run.keep_view(view.writes);
        run.swap_backlog(step, &mut copy.backlog);
        let inserted = self.run_lent(&mut run, &mut cursor::Rows::default(), 0).await?.rows;
        run.swap_backlog(step, &mut copy.backlog);
        Ok(inserted)
    }

    /// True: enough rows wait for [`Session::write_taken`].
    async fn take_row(&mut self, copy: &mut CopyIn, values: Vec<Datum>) -> Result<bool, Error> {
        match &mut copy.way {
            Way::Insert(planned) if planned.calls => {
                let inserted = self.run_copy_step(copy, CopyStep::Row, values).await?;
                // Unlike INSERT, COPY counts a row whatever its INSTEAD OF trigger returns.
                copy.skipped += u64::from(inserted == 0 && copy.table.view.is_none());
                Ok(false)
            }
            Way::Insert(_) => {
                let Pending { rows, lines, bytes } = &mut copy.pending;
                *bytes += values.iter().map(Datum::memory_bytes).sum::<usize>();
                rows.push(values);
                lines.push(copy.reader.line());
                Ok(rows.len() >= ANNOUNCED_KEYS_MAX || *bytes >= AHEAD_BYTES)
            }
            Way::Load { loader, fill, bound } => {
                let mut row = vec![Datum::Null; copy.table.columns.len()];
                for (at, value) in copy.columns.iter().zip(values) {
                    row[*at] = value;
                }
                for (at, how) in fill {
                    row[*at] = match how {
                        Fill::Constant(d) => d.clone(),
                        Fill::Sequence(oid) => {
                            // Each block is a commit. What is left of the last one may become a gap.
                            self.sequences.reserve_from_block(*oid, 1, copy.rows / 64).await?;
                            let value = Datum::Int8(self.sequences.take(*oid)?);
                            fit::to_type(value, &copy.table.columns[*at].ty, self.settings.eval())?
                        }
                    };
                }
                let wrong = copy.table.columns.iter().zip(&row).find(|(c, d)| c.not_null && d.is_null());
                if let Some((column, _)) = wrong {
                    return Err(not_null(&copy.table, column));
                }
                if let Some(bound) = bound
                    && !bound.admits(&row, self.settings.eval())?
                {
                    return Err(PartitionCheck::violation(&copy.table));
                }
                check_forms(&row, &**self.db.store())?;
                if let Some((journal, txn)) =
                    Journal::of_table(&self.db, self.database.oid, &copy.table).zip(self.txn.as_mut())
                {
                    loader.journal(&row, journal, &mut *txn.kv)?;
                }
                self.activity.tally().of(copy.table.oid, isochrone_sched::tally::TABLE).inserted += 1;
                loader.push(&row)
            }
        }
    }

    async fn insert_rows(&mut self, planned: &Planned, table: &str, pending: Pending) -> Result<(), Error> {
        let view = self.view();
        let db = self.db.clone();
        let cancel = self.cancel.clone();
        let (clock, random) = (|| db.now(), || db.env().random.next_u64());
        let eval = EvalContext {
            settings: self.settings.eval(),
            session: &self.info,
            statement_time: self.current.arrived,
            clock: &clock,
            random: &random,
        };
        let mut locks = super::host::link_locks!(self);
        let txn = self.txn.as_mut().ok_or_else(|| Error::internal("COPY has a transaction"))?;
        let catalog: &dyn CatalogView = &*view;
        let mut context = ExecContext {
            txn: isochrone_exec::Host::Txn(&mut *txn.kv, &mut txn.ddl.deferred, Some(locks.lend())),
            store: db.store(),
            catalog,
            eval: &eval,
            sequences: &*self.sequences,
            cancel: cancel.flag(),
            activity: &self.activity,
        };
        let mut sink = cursor::Rows::default();
        let locate = |e: Error, n: usize| e.within(&line_of(table, pending.lines[n]));
        insert_each(&planned.plan, pending.rows, &locate, &mut context, &mut sink).await?;
        let mut links = Vec::new();
        if let Some(root) = planned.kind.writer() {
            let members = root.members.iter().flat_map(|members| members.planned()).map(|m| &m.writer);
            links.extend(members.chain([root]).flat_map(|writer| writer.parents.iter().cloned()));
        }
        let mut checker = Checker::new(&mut *txn.kv, Some(locks), self.settings.eval(), &self.activity);
        txn.ddl.deferred.check_early(&mut checker, &links).await
    }
}

/// Says which line an error is about.
fn at_line(e: Error, copy: &CopyIn, ahead: u64) -> Error {
    e.within(&line_of(&copy.table.name, copy.reader.line() + ahead))
}

fn line_of(table: &str, line: u64) -> String {
    format!("COPY {table}, line {line}")
}

/// The columns that a COPY means, in either direction: those named, or all that are not generated.
pub(super) fn copied_columns(table: &TableDescriptor, named: &[Ident]) -> Result<Vec<String>, Error> {
    check_list(named.len())?;
    let named = Vec::from_iter(named.iter().map(|name| name.value.clone()));
    let generated = |c: &ColumnDescriptor| c.generated == Generated::Stored;
    if let Some(column) = table.columns.iter().find(|c| generated(c) && named.contains(&c.name)) {
        return Err(Error::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!("column \"{}\" is a generated column", column.name),
        ));
    }
    let all = table.columns.iter().filter(|c| !c.hidden && !generated(c)).map(|c| c.name.clone());
    Ok(if named.is_empty() { all.collect() } else { named })
}
