//! Execution: pulls column batches through a plan.
//!
//! A [`Cursor`] is one execution of a plan. It owns what must outlive a call (operators' state, answers of
//! subqueries, memory accounts) and is handed the rest ([`ExecContext`]) at each call, so that a portal can be
//! suspended and resumed.
//!
//! * `ops` operators; `scan` reading tables, within `spans`; `join`, `lookup`; `segments` input that is partly sorted
//! * `group`; `distinct` (and set operations); `sorter`, with its `runs` on disk
//! * `function` set-returning functions; `window`; `repeat` lateral joins and recursion; `spool` rows that are read again
//! * `subquery` answers of subqueries, and `memo` those of correlated ones; `pushdown` long scans, as programs
//! * `parallel` the operators above a long scan, on all cores and at the nodes that have its rows
//! * `insert`, with `conflict`; `dml` UPDATE and DELETE; `merge`; `fast` the short way for statements on one
//!   row
//! * `append` reads the partitions or children of a table, and `hierarchy` changes them
//! * `cascade` foreign keys; `triggers`; `queue` what both leave for a statement's end, which `drain` runs
//! * [`constraints::claims`] unique keys; `row_locks` rows that changed while they were waited for;
//!   [`writes::moves`] where they went
//!
//! Invariants
//!   OP1  Rows kept by sorts, hash tables and materialised results are charged to the statement's account before more
//!        come; what does not fit fails with 53200. Batches under way hold [`isochrone_plan::batch::BATCH_BYTES`] at most, and one row.
//!   OP2  The cancel flag is looked at once per batch of every operator, and per row of loops without batches (57014).
//!   OP3  A changing statement never meets its own changes: it writes only after it has read, unless what it reads
//!        next cannot contain what it wrote, or that is hidden.
//!   OP4  A statement that never waits lets others have the thread every few milliseconds: cancel requests, other
//!        clients and the node's background tasks must not wait for its end ([`Exec::pause`], [`isochrone_sched`]).
//!   OP5  Once the statement holds half of its share, a sort, grouping, DISTINCT or hash join that holds a sixteenth goes on in temporary
//!        files ([`Exec::keep`]). It gives the same rows, and keeps every order that its plan counts on. Rows that are only kept
//!        for later lie in a [`isochrone_types::spill::RowStore`], which spills by itself.
//!   OP6  An operator gives no more rows than are asked of it, and has no side effects for others (`demand`).
//!        Sorts, groupings, windows and the built side of a join still read their whole input.
//!   OP7  No LIMIT, OFFSET, EXISTS or unfinished query lets a group's offsets pass a record that nobody has
//!        read (`intake`).

pub mod bugs;
pub mod constraints;
pub mod copy;
mod counting;
mod fast;
mod functions;
pub mod host;
mod operators;
mod parallel;
pub mod sample;
mod searches;
pub mod writes;

#[cfg(test)]
mod tests;
pub mod triggers;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isochrone_base::Value;
use isochrone_base::memory::Account;
use isochrone_base::row::ColumnSet;
use isochrone_catalog::relation::{CatalogView, Sequences};
use isochrone_kv::{BoxFuture, KvStore, Lock};
use isochrone_plan::batch::Batch;
use isochrone_plan::expr::{Expr, Kind, SubKind};
use isochrone_plan::node::{ApplyItem, Exprs, Reserve};
use isochrone_plan::scalar::eval::{EvalCx, RowRef, SubAnswer, eval};
use isochrone_plan::{NodeStats, Plan, PlanKind};
use isochrone_sched::{Activity, Wait};
use isochrone_syntax::stack::{Deep, Depth, Tree};
use isochrone_types::containers::layout;
use isochrone_types::output::RowSink;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, EvalContext, SqlState, fit};
use rustc_hash::FxHashMap;

use operators::ops::Op;

pub use counting::count_edit;
pub use fast::{insert_each, reads_one_key_at_most};
pub use host::{Host, HostSession, Running};
pub use parallel::server::FragmentServer;
pub use writes::changes::{CopyBacklog, CopyStep};
pub use writes::edit::put_edit;

/// What an execution works on.
pub struct ExecContext<'a> {
    /// The transaction.
    pub txn: Host<'a>,
    /// The layers below, for virtual tables.
    pub store: &'a Arc<dyn KvStore>,
    /// The catalog the plan was made with.
    pub catalog: &'a dyn CatalogView,
    /// Settings, session names, clocks.
    pub eval: &'a EvalContext<'a>,
    /// Sequences.
    pub sequences: &'a dyn Sequences,
    /// Set when the client cancels.
    pub cancel: &'a AtomicBool,
    /// What others see of the session.
    pub activity: &'a Activity,
}

/// What an execution keeps between calls.
pub(crate) struct State {
    params: Vec<Datum>,
    outers: Vec<Datum>,
    subs: Vec<Option<SubAnswer>>,
    /// By the number of the node that fills them.
    spools: FxHashMap<usize, Box<operators::spool::Spool>>,
    memo: operators::memo::Memo,
    calls: operators::function::KeptCalls,
    /// How many records it has taken from consumer groups (OP7).
    records_taken: usize,
    /// Of the recursive unions in progress.
    work_tables: FxHashMap<usize, Vec<Batch>>,
    /// The part of `memory` that stays until the execution ends, in bytes.
    lasting: usize,
    /// While a statement runs that has several changes, or calls routines.
    changes: Option<Box<writes::changes::Changes>>,
    memory: Account,
    stats: Option<Vec<NodeStats>>,
    noted: constraints::cascade::Noted,
    /// Keys of rows that are about to be written, which are pinned as absent in all other regions (UK3).
    free_elsewhere: rustc_hash::FxHashSet<isochrone_base::Key>,
    /// Only a statement with triggers has one, or a step of a COPY.
    queue: Option<Box<triggers::queue::Queue>>,
    copy_step: Option<CopyStep>,
    /// Oids of tables.
    written_by_routines: std::collections::BTreeSet<u32>,
    /// Work since the last pause (OP4).
    work: u32,
    /// Bytes that the running operator has written to temporary files.
    spilled: u64,
    /// Rows that are asked of the operator that is called next (OP6). Never 0.
    demand: usize,
    /// The scan of the running change locks its rows ([`writes::dml::locks_while_reading`]).
    scan_locks: bool,
    /// What the running change reads of its rows ([`writes::targets::omit_unused`]).
    target_columns: ColumnSet,
    /// A scan has stopped in order to have its rest read in parallel.
    has_handed_over: bool,
    /// It is a worker's, whose grouping gives partial groups.
    is_worker: bool,
}

impl State {
    fn new(plan: &Plan, params: Vec<Datum>, memory: Account) -> State {
        State {
            params,
            outers: vec![Datum::Null; plan.outers],
            subs: (0..plan.subs.len()).map(|_| None).collect(),
            spools: FxHashMap::default(),
            memo: operators::memo::Memo::default(),
            calls: Default::default(),
            records_taken: 0,
            work_tables: FxHashMap::default(),
            lasting: 0,
            free_elsewhere: Default::default(),
            changes: None,
            memory,
            stats: None,
            noted: constraints::cascade::Noted::default(),
            queue: None,
            copy_step: None,
            written_by_routines: Default::default(),
            work: 0,
            spilled: 0,
            demand: operators::demand::ALL,
            scan_locks: false,
            target_columns: ColumnSet::ALL,
            has_handed_over: false,
            is_worker: false,
        }
    }

    /// Accounts for memory (OP1).
    pub fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        Ok(self.memory.grow(bytes)?)
    }

    /// Bytes that go with the operators that hold them.
    fn transient(&self) -> usize {
        self.memory.held().saturating_sub(self.lasting)
    }

    /// What was charged since [`State::transient`] said `before` outlives the operators that are running.
    fn keep_since(&mut self, before: usize) {
        self.lasting = self.memory.held().saturating_sub(before);
    }

    /// Gives back what was charged since [`State::transient`] said `before`, unless it was kept.
    fn release_since(&mut self, before: usize) {
        self.release(self.transient().saturating_sub(before));
    }

    /// Gives memory back.
    pub fn release(&mut self, bytes: usize) {
        self.memory.shrink(bytes);
    }
}

/// Bytes given to a sink before it is asked whether it takes more.
const SINK_BYTES: usize = 64 << 10;

/// Calls a function for some expressions.
type Visit<'v> = dyn Fn(&mut dyn FnMut(&Expr)) + Sync + 'v;

/// What a batch counts in [`Exec::pause`].
pub(crate) const BATCH_WORK: u32 = 32;
/// Work between two yields, when no scheduler measures time slices.
const PAUSE_WORK: u32 = 256;

/// What operators see during one call.
pub(crate) struct Exec<'a> {
    pub txn: Host<'a>,
    pub store: &'a Arc<dyn KvStore>,
    pub catalog: &'a dyn CatalogView,
    pub eval: &'a EvalContext<'a>,
    pub sequences: &'a dyn Sequences,
    pub cancel: &'a AtomicBool,
    pub activity: &'a Activity,
    pub plan: &'a Plan,
    pub state: &'a mut State,
}

impl<'a> Exec<'a> {
    fn new(context: &'a mut ExecContext<'_>, plan: &'a Plan, state: &'a mut State) -> Exec<'a> {
        Exec {
            txn: context.txn.lend(),
            store: context.store,
            catalog: context.catalog,
            eval: context.eval,
            sequences: context.sequences,
            cancel: context.cancel,
            activity: context.activity,
            plan,
            state,
        }
    }

    /// For evaluation.
    #[inline]
    pub fn cx(&self) -> EvalCx<'_> {
        EvalCx {
            params: &self.state.params,
            outers: &self.state.outers,
            subs: &self.state.subs,
            eval: self.eval,
            sequences: self.sequences,
        }
    }

    /// OP5: the bytes that an operator may count on.
    pub fn work_bytes(&self) -> usize {
        self.state.memory.share() / 16
    }

    /// OP5: charges `bytes` more for an operator that holds `own`. False: nothing was charged, it is to go on in temporary files.
    pub fn keep(&mut self, own: usize, bytes: usize) -> Result<bool, Error> {
        if own < self.work_bytes() || self.store.temp_space().is_none() {
            return self.state.charge(bytes).map(|()| true);
        }
        let memory = &mut self.state.memory;
        Ok(memory.held() + bytes <= memory.share() / 2 && memory.grow(bytes).is_ok())
    }

    /// The newest value of a key, locked; waits for who holds it.
    pub async fn get_locked(&mut self, key: &[u8], lock: Lock) -> Result<Option<Value>, Error> {
        let _wait = (lock != Lock::None).then(|| self.activity.waits_for(Wait::Row));
        self.txn.get(key, lock).await.map_err(kv_error)
    }

    /// OP2.
    #[inline]
    pub fn check_cancel(&self) -> Result<(), Error> {
        if self.cancel.load(Ordering::Relaxed) {
            return Err(Error::new(SqlState::QUERY_CANCELED, "canceling statement due to user request"));
        }
        Ok(())
    }

    /// OP2 and OP4, after or before so many rows (a batch counts as [`BATCH_WORK`]).
    #[inline]
    pub async fn pause(&mut self, work: u32) -> Result<(), Error> {
        self.check_cancel()?;
        self.state.work += work;
        if self.state.work >= PAUSE_WORK || self.eval.settings.interrupt.is_due() {
            // Coming back maps a stack and polls every level again, which may take a whole time slice by itself.
            if self.plan.depth() == Depth::Deep
                && self.state.work as usize / self.plan.nodes.max(1) < PAUSE_WORK as usize
            {
                return self.eval.settings.interrupt.check();
            }
            self.state.work = 0;
            if let Host::Detached(..) = self.txn {
                return self.eval.settings.interrupt.check();
            }
            let _wait = self.activity.waits_for(Wait::Processor);
            tokio::task::yield_now().await;
            self.check_cancel()?;
        }
        Ok(())
    }

    /// Makes sure that sequences have values for so many rows.
    pub async fn reserve(&mut self, reserve: &Reserve, rows: usize) -> Result<(), Error> {
        for (sequence, n) in reserve {
            self.sequences.reserve(*sequence, n * rows).await?;
        }
        Ok(())
    }

    /// Runs the uncorrelated subqueries that an expression needs and that have not run yet, and its
    /// run-time constants that read outer columns.
    pub async fn ensure_subs(&mut self, visit: &Visit<'_>) -> Result<(), Error> {
        if self.plan.subs.is_empty() {
            return Ok(());
        }
        let mut needed: Vec<(usize, SubKind)> = Vec::new();
        visit(&mut |e| {
            e.visit_own(&mut |e| {
                if let Kind::SubValue(n, kind, _) = &e.kind
                    && !self.plan.subs[*n].lazy
                    && needed.last().is_none_or(|(last, _)| last != n)
                {
                    needed.push((*n, kind.clone()));
                }
            })
        });
        for (n, kind) in needed {
            self.ensure_sub(n, &kind).await?;
        }
        Ok(())
    }

    async fn ensure_sub(&mut self, n: usize, kind: &SubKind) -> Result<(), Error> {
        if self.state.subs[n].is_none() || self.plan.subs[n].is_correlated {
            let before = self.state.transient();
            let answer = self.run_sub(n, kind).await?;
            self.state.keep_since(before);
            self.state.subs[n] = Some(answer);
        }
        Ok(())
    }

    /// Runs a subquery with the outer columns as they are bound now. Only its answer stays charged.
    pub async fn run_sub(&mut self, number: usize, kind: &SubKind) -> Result<SubAnswer, Error> {
        let stops_early = matches!(kind, SubKind::Exists) && self.plan.subs[number].node.has_effects;
        let outer =
            std::mem::replace(&mut self.state.demand, if stops_early { 1 } else { operators::demand::ALL });
        let answer = operators::subquery::answer(number, kind, self).await;
        self.state.demand = outer;
        answer
    }

    /// Evaluates expressions over a row, running the subqueries that they need.
    pub async fn exprs(&mut self, exprs: &Exprs, row: &[Datum]) -> Result<Vec<Datum>, Error> {
        self.ensure_subs(&|f| exprs.visit(f)).await?;
        if exprs.items.is_empty() {
            self.reserve(&exprs.reserve, 1).await?;
            let cx = self.cx();
            return exprs.exprs.iter().map(|e| eval(e, RowRef::Slice(row), &cx)).collect();
        }
        self.with_items(&exprs.items, &exprs.exprs, &exprs.reserve, row.to_vec()).await
    }

    /// Evaluates expressions over a row that is followed by the values of the items.
    async fn with_items(
        &mut self,
        items: &[ApplyItem],
        exprs: &[Expr],
        reserve: &Reserve,
        mut row: Vec<Datum>,
    ) -> Result<Vec<Datum>, Error> {
        for item in items {
            let v = operators::apply::apply_item(item, RowRef::Slice(&row), self).await?;
            row.push(v);
        }
        self.reserve(reserve, 1).await?;
        operators::rowwise::eval_all(exprs, RowRef::Slice(&row), self)
    }
}

/// How a run ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunOutcome {
    /// Rows given to the sink, or changed.
    pub rows: u64,
    /// Nothing is left; otherwise the row limit was reached.
    pub complete: bool,
}

enum Progress {
    Query(Tree<Op>),
    /// A changing statement that has not run yet.
    Waiting,
    /// It has: how many rows it changed, and what RETURNING gives.
    Changed {
        rows: u64,
        returning: writes::dml::Returned,
        at: usize,
    },
}

/// The parameters as values of the types that the plan has for them: whoever gave them, and even if the plan was made
/// anew since, no expression meets a value of another type.
#[inline]
fn admit(plan: &Plan, params: &mut [Datum], eval: &EvalContext<'_>) -> Result<(), Error> {
    for (n, (param, ty)) in params.iter_mut().zip(plan.params()).enumerate() {
        if fit::misfit(param, ty).is_some() {
            *param = fit::to_type(std::mem::take(param), ty, eval.settings).map_err(|e| {
                if e.detail.is_some() { e } else { e.with_detail(format!("It is the value of ${}.", n + 1)) }
            })?;
        }
        layout::adapt(param, eval.settings)?; // LAY2
    }
    Ok(())
}

/// One execution of a plan.
pub struct Cursor {
    plan: Arc<Plan>,
    state: State,
    progress: Progress,
    /// Rows of the last batch that did not fit the limit.
    rest: Option<Batch>,
    emitted: u64,
    /// Its number among the transaction's queries with unread records (OP7).
    unread: Option<u64>,
    /// The parameters have the plan's types.
    is_admitted: bool,
    begun: bool,
    done: bool,
}

impl Cursor {
    /// A fresh execution, which holds its rows on `memory`. `params` are converted to the types of [`Plan::params`]; fewer is
    /// 08P01 when one is missed.
    pub fn new(plan: Arc<Plan>, params: Vec<Datum>, memory: Account) -> Cursor {
        let progress = match &plan.kind {
            PlanKind::Query { node, .. } if plan.changes.is_empty() => {
                Progress::Query(Tree::new(plan.depth(), || Op::new(node)))
            }
            _ => Progress::Waiting,
        };
        let state = State::new(&plan, params, memory);
        Cursor {
            plan,
            state,
            progress,
            rest: None,
            emitted: 0,
            unread: None,
            is_admitted: false,
            begun: false,
            done: false,
        }
    }

    /// The same for parameters that have these types already, as the variables of a routine do. They are not checked
    /// again, which for an array takes as long as it has elements.
    pub fn with_variables(plan: Arc<Plan>, variables: Vec<Datum>, memory: Account) -> Cursor {
        Cursor { is_admitted: true, ..Cursor::new(plan, variables, memory) }
    }

    /// Counts rows, openings and time per node from now on.
    pub fn analyze(&mut self) {
        self.state.stats = Some(vec![NodeStats::default(); self.plan.nodes]);
    }

    /// What [`Cursor::analyze`] counted.
    pub fn stats(&self) -> Option<&[NodeStats]> {
        self.state.stats.as_deref()
    }

    /// The plan.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Rows given so far, or rows changed: what the command tag says.
    pub fn rows(&self) -> u64 {
        match &self.progress {
            Progress::Changed { rows, .. } => *rows,
            _ => self.emitted,
        }
    }

    /// The next batch of result columns; `None` at the end. A changing statement runs to its end in the first call.
    pub async fn next_batch(&mut self, context: &mut ExecContext<'_>) -> Result<Option<Batch>, Error> {
        match self.plan.depth() {
            Depth::Shallow => self.batch(context).await,
            Depth::Deep => Deep::new(self.batch(context)).await,
        }
    }

    async fn batch(&mut self, context: &mut ExecContext<'_>) -> Result<Option<Batch>, Error> {
        if let Some(b) = self.rest.take() {
            self.emitted += b.len() as u64;
            return Ok(Some(b));
        }
        if self.done {
            return Ok(None);
        }
        let plan = self.plan.clone();
        if !std::mem::replace(&mut self.begun, true) {
            if !self.is_admitted {
                admit(&plan, &mut self.state.params, context.eval)?;
            }
            self.state.mark_for_calls(&plan, &mut *context.txn, plan.kind.target().as_slice());
        }
        let mut exec = Exec::new(context, &plan, &mut self.state);
        exec.check_cancel()?;
        let next = match &mut self.progress {
            Progress::Query(op) => {
                let PlanKind::Query { node, slots } = &plan.kind else {
                    return Err(Error::internal("a query's cursor has a query's plan"));
                };
                op.next(node, &mut exec).await?.map(|b| b.select(slots))
            }
            Progress::Changed { returning, at, .. } => returning.next(at)?,
            Progress::Waiting => {
                exec.state.demand = operators::demand::ALL;
                let (rows, mut returning) = writes::changes::run(&plan, &mut exec).await?;
                let mut at = 0;
                let first = returning.next(&mut at)?;
                self.progress = Progress::Changed { rows, returning, at };
                first
            }
        };
        match &next {
            Some(b) => self.emitted += b.len() as u64,
            None => self.done = true,
        }
        Ok(next)
    }

    /// Gives rows to a sink, at most `rows_max` (0: all).
    pub fn run_to_sink<'a>(
        &'a mut self,
        context: &'a mut ExecContext<'_>,
        sink: &'a mut dyn RowSink,
        rows_max: u64,
    ) -> BoxFuture<'a, Result<RunOutcome, Error>> {
        Box::pin(async move {
            match self.plan.depth() {
                Depth::Shallow => self.give(context, sink, rows_max).await,
                // One stack for all batches.
                Depth::Deep => Deep::new(self.give(context, sink, rows_max)).await,
            }
        })
    }

    async fn give(
        &mut self,
        context: &mut ExecContext<'_>,
        sink: &mut dyn RowSink,
        rows_max: u64,
    ) -> Result<RunOutcome, Error> {
        let mut given = 0u64;
        let mut row: Vec<Datum> = Vec::new();
        loop {
            self.state.demand = operators::demand::of_client(rows_max, given);
            let Some(mut batch) = self.next_batch(context).await? else {
                let rows = match &self.progress {
                    Progress::Changed { rows, .. } => *rows,
                    _ => given,
                };
                if self.unread.is_some() {
                    Box::pin(self.note_unread(context)).await?;
                }
                return Ok(RunOutcome { rows, complete: true });
            };
            if rows_max > 0 && given + batch.len() as u64 > rows_max {
                let fits = (rows_max - given) as usize;
                let mut rest = batch.clone();
                rest.slice(fits, batch.len());
                batch.slice(0, fits);
                self.emitted -= rest.len() as u64;
                self.rest = Some(rest);
            }
            // A client that reads slowly holds it for long. A single row is gone before the first wait.
            let held = if batch.len() > 1 { batch.memory_bytes() } else { 0 };
            self.state.charge(held)?;
            let mut bytes = 0;
            for r in 0..batch.len() {
                row.clear();
                row.extend(batch.take_row(r));
                layout::adapt_all(&mut row, context.eval.settings)?; // LAY2
                sink.row(&row)?;
                bytes += row.iter().map(Datum::memory_bytes).sum::<usize>();
                if bytes >= SINK_BYTES && r + 1 < batch.len() {
                    bytes = 0;
                    await_sink(context, sink).await?;
                }
            }
            row.clear();
            given += batch.len() as u64;
            drop(batch);
            self.state.release(held);
            await_sink(context, sink).await?;
            if rows_max > 0 && given >= rows_max {
                if self.state.records_taken > 0 {
                    Box::pin(self.note_unread(context)).await?;
                }
                return Ok(RunOutcome { rows: given, complete: false });
            }
        }
    }
}

/// Waits until the sink takes more rows.
async fn await_sink(context: &mut ExecContext<'_>, sink: &mut dyn RowSink) -> Result<(), Error> {
    if matches!(context.txn, Host::Session(_)) && sink.is_about_to_send() {
        context.txn.before_effect().await?;
    }
    let _slow = context.activity.waits_for(Wait::ClientWrite);
    sink.ready().await
}

/// Runs a plan to its end. The short way is taken where there is one.
pub async fn run_to_sink(
    plan: &Arc<Plan>,
    mut params: Vec<Datum>,
    context: &mut ExecContext<'_>,
    sink: &mut dyn RowSink,
) -> Result<RunOutcome, Error> {
    admit(plan, &mut params, context.eval)?;
    if plan.depth() == Depth::Shallow
        && let Some(outcome) = fast::run(plan, &params, context, sink).await?
    {
        return Ok(outcome);
    }
    Cursor::with_variables(plan.clone(), params, context.activity.account())
        .run_to_sink(context, sink, 0)
        .await
}
