//! The SQL inside a routine: planned with its variables, kept while catalog, settings and the variables' types stay, and run.
//!
//! A query runs to its end, or to the rows that are wanted, before the routine goes on. Its rows may spill.
//! That of a cursor or a loop is only opened if it locks rows or calls volatile routines, as these effects show. So is
//! a long query of a loop that may end early.

use std::sync::{Arc, PoisonError};

use isochrone_base::memory::Account;
use isochrone_catalog::variables::{FieldCollations, Use, Value, Variable, Variables};
use isochrone_kv::BoxFuture;
use isochrone_plan::PlanKind;
use isochrone_plan::batch::BATCH_ROWS;
use isochrone_plan::expr::Expr;
use isochrone_plan::node::NodeOp;
use isochrone_syntax::stack::Depth;
use isochrone_syntax::{compile, script};
use isochrone_types::containers::record::Fields;
use isochrone_types::output::{OutputColumn, RowSink};
use isochrone_types::spill::RowStore;
use isochrone_types::{Datum, Error, Settings, SqlState, Type, Volatility, fit, text};

use super::detached::{self, Detached};
use super::frame::{Frame, convert, null};
use super::program::{Query, Sql};
use crate::session::utility::{Statement, parse_statement};
use crate::session::{Planned, Running, Session, has_newer_statistics, statement_bytes, variant};

/// As [`Answer::wanted`]: all rows, planned for a cursor ([`isochrone_catalog::relation::CatalogView::is_for_cursor`]).
pub(super) const CURSOR_ROWS: usize = usize::MAX - 1;
/// As [`Answer::wanted`]: all rows, for a loop.
pub(super) const LOOP_ROWS: usize = usize::MAX - 2;
/// The same for a loop that may not want them all.
pub(super) const EXITING_LOOP_ROWS: usize = usize::MAX - 3;

/// Who runs the statements of a routine.
pub(super) enum Runner<'a> {
    Session(&'a mut Session),
    Detached(&'a Detached<'a>),
}

impl Runner<'_> {
    pub fn session(&mut self) -> Result<&mut Session, Error> {
        match self {
            Runner::Session(session) => Ok(session),
            Runner::Detached(_) => Err(detached::needs_session()),
        }
    }

    pub fn settings(&self) -> &Settings {
        match self {
            Runner::Session(session) => session.settings.eval(),
            Runner::Detached(detached) => detached.eval.settings,
        }
    }

    pub fn account(&self) -> Account {
        match self {
            Runner::Session(session) => session.activity().account(),
            Runner::Detached(_) => self.settings().memory.account(),
        }
    }

    /// An expression that needs no operator.
    pub fn evaluate(&mut self, e: &Expr, parameters: &[Datum]) -> Result<Datum, Error> {
        match self {
            Runner::Session(session) => session.evaluate(e, parameters),
            Runner::Detached(detached) => detached.evaluate(e, parameters),
        }
    }

    /// An empty one, with an account of its own.
    pub fn row_store(&self) -> RowStore {
        match self {
            Runner::Session(session) => session.ctx.row_store(),
            Runner::Detached(detached) => {
                RowStore::new(self.account(), detached.names.db.store().temp_space())
            }
        }
    }

    /// No rows yet, of which so many are wanted.
    pub fn answer(&self, wanted: usize) -> Answer {
        Answer::new(wanted, self.row_store())
    }

    /// Plans hold while it stays the same.
    fn version(&self) -> (u64, u128) {
        match self {
            Runner::Session(session) => session.plan_version(),
            Runner::Detached(_) => (0, 0),
        }
    }
}

/// The plan of an [`Sql`].
pub(crate) struct Compiled {
    pub(super) planned: Arc<Planned>,
    version: (u64, u128),
    pub(super) uses: Vec<Use>,
    pub columns: Option<Fields>,
    /// It calls functions that know the session.
    session_bound: bool,
    _memory: Account,
}

impl Compiled {
    /// Its one expression, if that is all there is to it.
    pub(super) fn expression(&self) -> Option<&Expr> {
        let plan = &self.planned;
        let PlanKind::Query { node, slots } = &plan.kind else { return None };
        let NodeOp::Project { input, exprs, .. } = &node.op else { return None };
        let bare = matches!(input.op, NodeOp::One)
            && plan.subs.is_empty()
            && plan.permitted().is_ok()
            && plan.tables().is_empty()
            && plan.depth() == Depth::Shallow;
        (bare && slots.len() == 1 && !self.session_bound).then(|| &exprs[slots[0]])
    }
}

/// What a statement has answered.
pub(crate) struct Answer {
    /// `None`: it has no rows.
    pub columns: Option<Fields>,
    pub rows: RowStore,
    /// Rows that it returned or changed.
    pub count: u64,
    /// So many rows are kept, and a query stops there. With 0 it runs to its end.
    pub wanted: usize,
    /// The query, if it was only opened.
    pub rest: Option<Box<Running>>,
    pub(super) compiled: Option<Arc<Compiled>>,
    /// The values of USING, if an error may have to show them.
    pub(super) using: Vec<Value>,
}

fn fields(columns: Option<&[OutputColumn]>) -> Option<Fields> {
    columns.map(|columns| columns.iter().map(|c| (c.name.as_str().into(), c.ty)).collect())
}

/// Gives parameters the types that their plan has for them, which a row's type may have changed since its variable
/// was set. The elements of an array were converted when they were assigned, and a loop must not check them again.
fn convert_stale(parameters: &mut [Datum], types: &[Type], settings: &Settings) -> Result<(), Error> {
    for (value, ty) in parameters.iter_mut().zip(types) {
        let fits = match (&*value, ty.element()) {
            (Datum::Array(array), Some(element)) => array.element.same_base(element),
            _ => fit::misfit(value, ty).is_none(),
        };
        if !fits {
            *value = fit::to_type(std::mem::take(value), ty, settings)?;
        }
    }
    Ok(())
}

impl Answer {
    pub fn new(wanted: usize, rows: RowStore) -> Answer {
        Answer { columns: None, rows, count: 0, wanted, rest: None, compiled: None, using: Vec::new() }
    }

    pub fn describe(&mut self, columns: Option<&[OutputColumn]>) {
        self.columns = fields(columns);
    }

    /// Its columns, with the columns of tables that they show.
    pub(crate) fn origins(&self) -> Option<&[OutputColumn]> {
        self.compiled.as_ref()?.planned.columns()
    }

    /// The collations of its columns, unless all have the default.
    pub(crate) fn collations(&self) -> Option<FieldCollations> {
        self.compiled.as_ref()?.planned.row_collations.clone()
    }

    /// The same for the fields of its first column.
    pub(super) fn value_collations(&self) -> Option<FieldCollations> {
        self.compiled.as_ref()?.planned.value_collations.clone()
    }

    /// See [`isochrone_plan::Plan::has_effects_by_row`].
    pub(super) fn has_effects(&self) -> bool {
        self.compiled.as_ref().is_none_or(|c| c.planned.has_effects_by_row())
    }

    /// See [`isochrone_plan::Plan::consumes`].
    pub(super) fn consumes(&self) -> bool {
        self.compiled.as_ref().is_some_and(|c| c.planned.consumes())
    }

    /// See [`isochrone_plan::Plan::may_give_records`].
    pub(super) fn may_give_records(&self) -> bool {
        self.compiled.as_ref().is_some_and(|c| c.planned.may_give_records())
    }

    /// Was it an INSERT, UPDATE or DELETE?
    pub(super) fn is_change(&self) -> bool {
        self.compiled.as_ref().is_some_and(|c| c.planned.kind.target().is_some())
    }

    /// Of a CALL: for each output parameter, the variable that was its argument.
    pub(super) fn outputs(&self) -> Option<Vec<Option<&Use>>> {
        let compiled = self.compiled.as_ref()?;
        Some(compiled.planned.procedure.as_ref()?.outputs.iter().map(|n| compiled.uses.get((*n)?)).collect())
    }
}

impl RowSink for Answer {
    fn row(&mut self, row: &[Datum]) -> Result<(), Error> {
        if self.rows.len() < self.wanted { self.rows.push(row.iter().cloned()) } else { Ok(()) }
    }

    fn copy_data(&mut self, _: &[u8]) -> Result<(), Error> {
        Err(Error::unsupported("COPY in a routine"))
    }

    fn copy_out(&mut self, _: usize) -> Result<(), Error> {
        self.copy_data(&[])
    }

    fn ready(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    fn is_about_to_send(&self) -> bool {
        false
    }

    fn sent(&self) -> bool {
        false
    }

    fn reset(&mut self) {
        self.rows.clear();
    }
}

impl Frame<'_> {
    /// Those in sight, or the values of USING.
    fn variables(&self, sql: &Sql, using: Option<&[Value]>) -> Variables {
        let visible = match using {
            Some(values) => values
                .iter()
                .cloned()
                .enumerate()
                .map(|(slot, value)| Variable {
                    label: String::new(),
                    name: format!("${}", slot + 1),
                    slot,
                    value,
                    is_cursor: false,
                    collation: None,
                    field_collations: None,
                })
                .collect(),
            None => self
                .program
                .visible(sql.scope)
                .map(|b| Variable {
                    label: b.label.clone(),
                    name: b.name.clone(),
                    slot: b.slot,
                    value: self.values[b.slot].clone(),
                    is_cursor: self.program.slots[b.slot].ty == Type::REFCURSOR,
                    collation: self.program.slots[b.slot].collation.clone(),
                    field_collations: self.field_collations.get(&b.slot).cloned(),
                })
                .collect(),
        };
        Variables {
            visible,
            conflict: self.program.conflict,
            routine: Some(self.call.routine.clone()),
            tables: self.tables.clone(),
            detached: matches!(self.runner, Runner::Detached(_)),
            ..Variables::default()
        }
    }

    /// `None`: it is not for the planner.
    pub fn compile(&mut self, sql: &Sql, using: Option<&[Value]>) -> Result<Option<Arc<Compiled>>, Error> {
        self.compile_as(sql, using, false)
    }

    fn compile_as(
        &mut self,
        sql: &Sql,
        using: Option<&[Value]>,
        cursor: bool,
    ) -> Result<Option<Arc<Compiled>>, Error> {
        let (version, settings) = (self.runner.version(), self.runner.settings());
        // A plan holds the rows of its transition tables.
        let cache = || {
            (self.tables.is_empty() && using.is_none())
                .then(|| sql.compiled.lock().unwrap_or_else(PoisonError::into_inner))
        };
        if let Some(kept) = cache().and_then(|c| c.clone())
            && kept.version == version
            && kept.uses.iter().all(|u| {
                u.holds(&self.values[u.slot], settings)
                    && u.field_collations.as_ref() == self.field_collations.get(&u.slot)
            })
        {
            return Ok(Some(kept));
        }
        let (mut memory, variables) = (settings.memory.account(), Arc::new(self.variables(sql, using)));
        let Statement::Query(tree) = sql.statement.clone()? else { return Ok(None) };
        let (planned, session_bound) = match &mut self.runner {
            Runner::Session(session) => {
                session.nesting.cursor = cursor;
                session.plan_nested(&tree, &sql.text, variables.clone(), &[])?
            }
            Runner::Detached(detached) => (detached.plan(&tree, &sql.text, variables.clone())?, false),
        };
        memory.grow(planned.extra_bytes)?;
        let uses = std::mem::take(&mut *variables.uses.lock().unwrap_or_else(PoisonError::into_inner));
        let compiled = Arc::new(Compiled {
            columns: fields(planned.columns()),
            planned,
            version,
            uses,
            session_bound,
            _memory: memory,
        });
        if let Some(mut cache) = cache() {
            *cache = Some(compiled.clone());
        }
        Ok(Some(compiled))
    }

    pub(super) fn parameters(
        &mut self,
        compiled: &Compiled,
        using: Option<&[Value]>,
    ) -> Result<Vec<Datum>, Error> {
        let (settings, mut parameters) = (self.runner.settings(), Vec::with_capacity(compiled.uses.len()));
        for used in &compiled.uses {
            parameters.push(match using {
                Some(values) => used.read(&mut values[used.slot].0.clone(), settings)?,
                None => used.read(&mut self.values[used.slot].0, settings)?,
            });
        }
        Ok(parameters)
    }

    fn may_write(&self, text: &str) -> Result<(), Error> {
        match self.call.routine.volatility {
            Volatility::Volatile => Ok(()),
            _ => Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!(
                    "{} is not allowed in a non-volatile function",
                    script::first_word(text).to_ascii_uppercase()
                ),
            )),
        }
    }

    fn statement<'s>(
        &'s mut self,
        sql: &'s Sql,
        using: Option<&'s [Value]>,
        wanted: usize,
    ) -> BoxFuture<'s, Result<Answer, Error>> {
        Box::pin(async move {
            let mut answer = self.runner.answer(wanted);
            let mut refreshed = false;
            // Again if DDL came in while it waited for its tables, which stay locked.
            while let Some(compiled) = self.compile_as(sql, using, wanted == CURSOR_ROWS)? {
                if compiled.planned.writes.is_some() {
                    self.may_write(&sql.text)?;
                }
                let mut parameters = self.parameters(&compiled, using)?;
                convert_stale(&mut parameters, compiled.planned.params(), self.runner.settings())?;
                let variables = compiled.planned.depends_on_values().then(|| self.variables(sql, using));
                match &mut self.runner {
                    Runner::Detached(detached) => {
                        detached.run(&compiled.planned, parameters, &mut answer).await?
                    }
                    Runner::Session(session) => {
                        if session.lock_nested(&compiled.planned, &parameters).await?
                            && session.plan_version() != compiled.version
                        {
                            continue;
                        }
                        if !std::mem::replace(&mut refreshed, true)
                            && !compiled.planned.statistics.is_empty()
                            && (Box::pin(has_newer_statistics(session, &compiled.planned)).await
                                || session.plan_version() != compiled.version)
                        {
                            *sql.compiled.lock().unwrap_or_else(PoisonError::into_inner) = None;
                            continue;
                        }
                        let planned = &variant(session, compiled.planned.clone(), &parameters, |session| {
                            let (Some(variables), Statement::Query(tree)) =
                                (variables, sql.statement.clone()?)
                            else {
                                return Ok(None);
                            };
                            session.nesting.cursor = wanted == CURSOR_ROWS;
                            let (plan, _) =
                                session.plan_nested(&tree, &sql.text, Arc::new(variables), &parameters)?;
                            Ok((session.plan_version() == compiled.version).then_some(plan))
                        })?;
                        let is_long =
                            || planned.is_read_only() && planned.kind.root().rows > BATCH_ROWS as f64;
                        if matches!(wanted, CURSOR_ROWS | LOOP_ROWS | EXITING_LOOP_ROWS)
                            && planned.has_effects_by_row()
                            || wanted == EXITING_LOOP_ROWS && is_long()
                        {
                            answer.rest =
                                Some(Box::pin(session.open_plan(planned.clone(), parameters)).await?);
                        } else {
                            session.run_nested(planned, parameters, &mut answer).await?;
                        }
                    }
                }
                return Ok(Answer { columns: compiled.columns.clone(), compiled: Some(compiled), ..answer });
            }
            self.may_write(&sql.text)?;
            let variables = Arc::new(Variables { constant: true, ..self.variables(sql, using) });
            self.runner
                .session()?
                .run_nested_utility(sql.statement.clone()?, &sql.text, Some(variables), &mut answer)
                .await?;
            Ok(answer)
        })
    }

    pub async fn query(&mut self, query: &Query, wanted: usize) -> Result<Answer, Error> {
        let bound =
            if let Query::Bound(slot) = query { self.program.slots[*slot].cursor.as_ref() } else { None };
        let (text, using) = match bound.map_or(query, |cursor| &cursor.0) {
            Query::Static(sql) => return self.statement(sql, None, wanted).await,
            Query::Dynamic(text, using) => (text, using),
            Query::Bound(_) => return Err(Error::internal("a cursor has no query")),
        };
        let text = self.text(text).await?.ok_or_else(|| null("query string argument of EXECUTE"))?;
        let using = self.all(using).await?;
        let (mut answer, mut memory) = (self.runner.answer(0), self.runner.account());
        let (bytes, held) = (
            compile::bounded(&text, self.runner.settings(), || Ok(statement_bytes(&text)))?,
            using.iter().map(|v| v.0.memory_bytes()).sum::<usize>(),
        );
        memory.grow(bytes + held)?;
        let mut ranges = script::split(&text).into_iter().peekable();
        while let Some(range) = ranges.next() {
            self.runner.settings().interrupt.check()?;
            let text = text[range].to_owned();
            let statement = compile::bounded(&text, self.runner.settings(), || parse_statement(&text));
            let sql = Sql { text, statement, scope: None, compiled: Default::default() };
            // Only the last one may stay open.
            let wanted = if ranges.peek().is_some() { wanted.min(1) } else { wanted };
            answer = self.statement(&sql, Some(&using), wanted).await?;
        }
        if !using.is_empty() && self.prints_strict_params() {
            answer.using = using;
        }
        Ok(answer)
    }

    /// The collations of the fields of an expression that is a row.
    pub fn value_collations(&mut self, sql: &Sql) -> Result<Option<FieldCollations>, Error> {
        Ok(self.compile(sql, None)?.and_then(|compiled| compiled.planned.value_collations.clone()))
    }

    /// The value of an expression.
    pub async fn value(&mut self, sql: &Sql) -> Result<Value, Error> {
        if let Some(compiled) = self.compile(sql, None)?
            && let Some(e) = compiled.expression()
        {
            let read = compiled.uses.iter().try_for_each(|used| {
                let operand = used.read(&mut self.values[used.slot].0, self.runner.settings());
                operand.map(|operand| self.operands.push(operand))
            });
            let value = read.and_then(|()| self.runner.evaluate(e, &self.operands));
            self.operands.clear();
            return Ok((value?, e.ty));
        }
        let mut answer = self.statement(sql, None, 2).await?;
        match (answer.columns.as_deref().unwrap_or_default(), answer.rows.len()) {
            ([(_, ty)], 0 | 1) => {
                Ok((answer.rows.pop_last().and_then(|mut row| row.pop()).unwrap_or_default(), *ty))
            }
            ([_], _) => Err(Error::new(SqlState::CARDINALITY_VIOLATION, "query returned more than one row")),
            (columns, _) => Err(Error::syntax(format!("query returned {} columns", columns.len()))),
        }
    }

    pub async fn all(&mut self, expressions: &[Sql]) -> Result<Vec<Value>, Error> {
        let (mut values, mut memory) = (Vec::new(), self.runner.account());
        for sql in expressions {
            let value = self.value(sql).await?;
            memory.grow(value.0.memory_bytes())?;
            values.push(value);
        }
        Ok(values)
    }

    pub async fn value_as(&mut self, sql: &Sql, ty: Type) -> Result<Datum, Error> {
        let value = self.value(sql).await?;
        convert(value, ty, self.runner.settings())
    }

    pub async fn integer(&mut self, sql: &Sql, what: &str) -> Result<i64, Error> {
        self.value_as(sql, Type::Int4).await?.as_i64().ok_or_else(|| null(what))
    }

    /// Its text form; `None` for NULL.
    pub async fn text(&mut self, sql: &Sql) -> Result<Option<String>, Error> {
        let (value, ty) = self.value(sql).await?;
        (!value.is_null()).then(|| text::try_to_text(&value, &ty, self.runner.settings())).transpose()
    }
}
