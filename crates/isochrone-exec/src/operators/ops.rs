//! The operators. Each keeps its state here; what it is to do it reads from its node at every call.

mod pipeline;

use std::future::ready;

use isochrone_kv::BoxFuture;
use isochrone_plan::batch::{BATCH_ROWS, Batch};
use isochrone_plan::expr::{Expr, Kind};
use isochrone_plan::node::{Node, NodeOp, Scan};
use isochrone_plan::rel::SetOpKind;
use isochrone_types::{Datum, Error};

use crate::operators::computed::VirtualRun;
use crate::operators::demand::{self, Ramp, Surplus};
use crate::operators::distinct::{DistinctRun, SetOpRun};
use crate::operators::function::FunctionRun;
use crate::operators::group::AggregateRun;
use crate::operators::join::JoinRun;
use crate::operators::limit::LimitRun;
use crate::operators::lookup::LookupRun;
use crate::operators::pushdown::Pushdown;
use crate::operators::repeat::{LateralRun, RecursiveRun};
use crate::operators::scan::{Role, ScanRun};
use crate::operators::sorter::SortRun;
use crate::operators::spool::{self, HashLookupRun};
use crate::operators::window::WindowRun;
use crate::operators::{apply, rowwise};
use crate::parallel::gather::Gather;
use crate::{BATCH_WORK, Exec};

/// An operator in progress.
pub(crate) struct Op {
    run: Run,
    is_open: bool,
    loops: bool,
    surplus: Surplus,
    /// If only its first rows may be wanted: the sizes of its batches, and the rows that it has given.
    ramp: Option<(Ramp, usize)>,
    /// It gives the further rows, once the scan below has handed over its ranges.
    gather: Option<Box<Gather>>,
    /// It reads one part of such ranges, which counts as no opening of its node.
    is_part: bool,
}

enum Run {
    One(bool),
    Scan(Box<ScanRun>),
    Append(Box<crate::operators::append::AppendRun>),
    Virtual(VirtualRun),
    Values(usize),
    Function(Option<FunctionRun>),
    Input(Box<Op>),
    /// With rows of the input that did not fit the last batch.
    Compute(Box<Op>, Option<Batch>),
    Join(Box<JoinRun>),
    Lookup(Box<LookupRun>),
    Aggregate(Box<AggregateRun>),
    Distinct(Box<DistinctRun>),
    Sort(Box<SortRun>),
    Limit(Box<LimitRun>),
    OneTimeFilter(Box<Op>, Option<bool>),
    HashLookup(Option<Box<HashLookupRun>>),
    Lateral(Box<LateralRun>),
    Recursive(Box<RecursiveRun>),
    WorkTable(usize),
    Window(Box<WindowRun>),
    SetOp(Box<SetOpRun>),
    Cte(usize),
}

impl Op {
    /// A fresh operator for a node.
    pub fn new(node: &Node) -> Op {
        let run = match &node.op {
            NodeOp::One => Run::One(false),
            NodeOp::Scan(_) => Run::Scan(ScanRun::in_role(Role::Operator)),
            NodeOp::Virtual { .. } => Run::Virtual(Default::default()),
            NodeOp::Append(_) => Run::Append(Box::default()),
            NodeOp::Values { .. } => Run::Values(0),
            NodeOp::Function { .. } => Run::Function(None),
            NodeOp::Filter { input, .. } | NodeOp::Lock { input, .. } => Run::Input(Box::new(Op::new(input))),
            NodeOp::Project { input, .. } | NodeOp::Apply { input, .. } => {
                Run::Compute(Box::new(Op::new(input)), None)
            }
            NodeOp::HashJoin { left, .. } | NodeOp::LoopJoin { left, .. } => {
                Run::Join(Box::new(JoinRun::new(Op::new(left))))
            }
            NodeOp::LookupJoin { left, .. } => Run::Lookup(Box::new(LookupRun::new(Op::new(left)))),
            NodeOp::Aggregate { input, .. } => Run::Aggregate(Box::new(AggregateRun::new(input))),
            NodeOp::Distinct { input, .. } => Run::Distinct(Box::new(DistinctRun::new(input))),
            NodeOp::Sort { input, .. } => Run::Sort(Box::new(SortRun::new(input))),
            NodeOp::Limit { input, .. } => Run::Limit(Box::new(LimitRun::new(input))),
            NodeOp::OneTimeFilter { input, .. } => Run::OneTimeFilter(Box::new(Op::new(input)), None),
            NodeOp::HashLookup { .. } => Run::HashLookup(None),
            NodeOp::Lateral { left, .. } => Run::Lateral(Box::new(LateralRun::new(left))),
            NodeOp::Recursive { left, .. } => Run::Recursive(Box::new(RecursiveRun::new(left))),
            NodeOp::WorkTable(_) => Run::WorkTable(0),
            NodeOp::Window { input, .. } => Run::Window(WindowRun::new(input)),
            NodeOp::SetOp { left, right, .. } => {
                Run::SetOp(Box::new(SetOpRun::new(Op::new(left), Op::new(right))))
            }
            NodeOp::Cte { .. } => Run::Cte(0),
        };
        Op {
            run,
            is_open: false,
            loops: false,
            surplus: Surplus::default(),
            ramp: None,
            gather: None,
            is_part: false,
        }
    }

    /// Before the first batch: rows whose `key` is none of `values` may be left out.
    pub fn narrow(&mut self, node: &Node, key: &Expr, values: Vec<Datum>) {
        let Some(slot) = crate::operators::computed::slot(key) else { return };
        match (&mut self.run, &node.op) {
            (Run::Virtual(run), NodeOp::Virtual { columns, .. }) => run.among.push((columns[slot], values)),
            (Run::Input(op), NodeOp::Filter { input, .. }) => op.narrow(input, key, values),
            (Run::Compute(op, _), NodeOp::Project { input, exprs, .. }) => {
                op.narrow(input, &exprs[slot], values)
            }
            _ => {}
        }
    }

    /// Before the first batch: probably only so many rows will be read.
    pub fn want(&mut self, node: &Node, rows: usize) {
        if !matches!(self.run, Run::Scan(_) | Run::Input(_) | Run::Compute(..)) {
            self.ramp = Some((Ramp::new(rows), 0));
        }
        // A group is known to be complete when a row of the next has come.
        let (op, rows) = match (&mut self.run, &node.op) {
            (Run::Scan(run), NodeOp::Scan(scan)) => return run.want(scan, rows),
            (Run::SetOp(run), NodeOp::SetOp { op: SetOpKind::Union, left, right, .. }) => {
                run.left.want(left, rows);
                return run.right.want(right, rows);
            }
            (Run::Aggregate(run), NodeOp::Aggregate { presorted, .. }) if !presorted.is_empty() => {
                (&mut run.segments.input, rows.saturating_add(1))
            }
            (Run::Sort(run), NodeOp::Sort { presorted, .. }) if !presorted.is_empty() => {
                (&mut run.segments.input, rows.saturating_add(1))
            }
            (Run::Window(run), NodeOp::Window { window, .. }) if !window.partition.is_empty() => {
                (&mut run.input, rows.saturating_add(1))
            }
            (Run::Distinct(run), _) => (&mut run.segments.input, rows),
            (Run::Input(op) | Run::Compute(op, _) | Run::OneTimeFilter(op, _), _) => (&mut **op, rows),
            (Run::Lookup(run), _) => (&mut run.left, rows),
            (Run::Lateral(run), _) => (&mut run.left, rows),
            (Run::Join(run), _) => {
                run.ends_early = true;
                (&mut run.left, rows)
            }
            _ => return,
        };
        let input = node.inputs()[0];
        let factor = input.rows / node.rows;
        let has_groups = matches!(node.op, NodeOp::Aggregate { .. } | NodeOp::Distinct { .. });
        op.want(
            input,
            if has_groups { demand::of_groups(rows, factor) } else { demand::scaled(rows, factor) },
        );
    }

    /// Before the first batch: leaves out so many first rows, if it can do that without reading them.
    pub(super) fn skip(&mut self, node: &Node, rows: u64) -> bool {
        match (&mut self.run, &node.op) {
            (Run::Scan(run), NodeOp::Scan(scan)) => run.skip_entries(scan, rows),
            (Run::Compute(op, _), NodeOp::Project { input, exprs, .. }) => {
                exprs.iter().all(|e| matches!(e.kind, Kind::Slot(_))) && op.skip(input, rows)
            }
            _ => false,
        }
    }

    /// The rows that may be enough for now.
    fn wanted(&self) -> Option<usize> {
        self.ramp.map(|(ramp, given)| ramp.after(given))
    }

    fn give(&mut self, batch: Batch) -> Batch {
        self.ramp.iter_mut().for_each(|(_, given)| *given += batch.len());
        batch
    }

    /// The long scan that a slot comes from, through the probe sides of joins.
    pub(crate) fn source_of<'n>(&mut self, node: &'n Node, slot: usize) -> Option<(&mut ScanRun, &'n Scan)> {
        match (&mut self.run, &node.op) {
            (Run::Scan(run), NodeOp::Scan(scan)) if node.rows > BATCH_ROWS as f64 => Some((run, scan)),
            (Run::Join(run), NodeOp::HashJoin { kind, left, .. })
                if !kind.keeps_unmatched() && slot < left.cols.len() =>
            {
                run.left.source_of(left, slot)
            }
            (Run::Lookup(run), NodeOp::LookupJoin { left, .. }) if slot < left.cols.len() => {
                run.left.source_of(left, slot)
            }
            _ => None,
        }
    }

    /// Of a scan that has turned out to be long.
    pub(crate) fn pushdown(&mut self) -> Option<&mut Pushdown> {
        match &mut self.run {
            _ if self.gather.is_some() => None,
            Run::Scan(run) => run.pushdown.as_deref_mut(),
            Run::Append(run) => run.source()?.pushdown(),
            _ => None,
        }
    }

    /// The next batch, never an empty one; `None` at the end, and ever after.
    #[inline]
    pub fn next<'a, 'b: 'a>(
        &'a mut self,
        node: &'a Node,
        x: &'a mut Exec<'b>,
    ) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
        self.next_for(None, node, x)
    }

    /// The same for a consumer that workers might run too. It must then expect partial results, or else end
    /// when its input does, and let [`Op::hand_over`] reach that.
    pub fn next_for<'a, 'b: 'a>(
        &'a mut self,
        consumer: Option<&'a Node>,
        node: &'a Node,
        x: &'a mut Exec<'b>,
    ) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
        Box::pin(async move {
            if x.begin_reading() {
                let batch = self.next_for(consumer, node, x).await;
                x.end_reading();
                return batch;
            }
            x.pause(1).await?;
            let demand = x.state.demand;
            let rows_max = self.wanted().map_or(demand, |wanted| wanted.min(demand));
            if let Some(batch) = self.surplus.take(rows_max) {
                return Ok(Some(self.give(batch)));
            }
            if !std::mem::replace(&mut self.is_open, true) {
                x.ensure_subs(&|f| node.exprs(f)).await?;
            }
            let began =
                x.state.stats.is_some().then(|| ((x.eval.clock)(), std::mem::take(&mut x.state.spilled)));
            x.state.demand = demand::of_input(node, demand, x.plan);
            let mut result = if self.gather.is_none() { self.step(node, x).await } else { Ok(None) };
            if x.state.has_handed_over && matches!(result, Ok(None)) {
                result = self.gather(consumer, node, x).await;
            }
            x.state.demand = demand;
            let batch = result?;
            if let Some(began) = began {
                // The operators of the parts count their own rows.
                let rows = batch.as_ref().filter(|_| self.gather.is_none()).map_or(0, Batch::len);
                self.count(node, began, rows, x);
            }
            x.state.work += batch.as_ref().map_or(0, |batch| BATCH_WORK.min(batch.len() as u32 / 4));
            Ok(batch.and_then(|batch| self.surplus.cut(batch, rows_max)).map(|batch| self.give(batch)))
        })
    }

    /// Adds a step to the figures of EXPLAIN ANALYZE. `outer` is what its consumer had spilled before it.
    fn count(&mut self, node: &Node, (started, outer): (i64, u64), rows: usize, x: &mut Exec<'_>) {
        let elapsed = if self.is_part { 0 } else { (x.eval.clock)() - started };
        let spilled = std::mem::replace(&mut x.state.spilled, outer);
        let Some(stats) = x.state.stats.as_mut().and_then(|stats| stats.get_mut(node.id)) else { return };
        stats.spilled += spilled;
        stats.micros += elapsed.max(0) as u64;
        stats.rows += rows as u64;
        if !std::mem::replace(&mut self.loops, true) && !self.is_part {
            stats.loops += 1;
            stats.startup_micros += elapsed.max(0) as u64;
        }
        if let Run::Scan(scan) = &mut self.run {
            scan.count(stats);
        }
    }

    /// Runs the operator until it has a batch. Each kind gets a future of its own, so that the compiler does not
    /// merge them all into one function, and an operator's step takes only the memory and stack that it needs.
    fn step<'a>(
        &'a mut self,
        node: &'a Node,
        x: &'a mut Exec<'_>,
    ) -> BoxFuture<'a, Result<Option<Batch>, Error>> {
        let wanted = self.wanted();
        match (&mut self.run, &node.op) {
            (Run::One(done), _) => {
                let row = (!std::mem::replace(done, true)).then(|| Batch::from_columns(Vec::new(), 1));
                Box::pin(ready(Ok(row)))
            }
            (Run::Scan(run), NodeOp::Scan(scan)) => Box::pin(run.next(scan, x)),
            (Run::Virtual(run), NodeOp::Virtual { table, columns, filter, .. }) => {
                Box::pin(run.next(&*table.0, columns, filter.as_ref(), x))
            }
            (Run::Values(at), _) => Box::pin(rowwise::values(at, node, x)),
            (Run::Function(run), NodeOp::Function { calls, items }) => Box::pin(async move {
                let run = match run {
                    Some(r) => r,
                    None => run.insert(FunctionRun::open(calls, items, x).await?),
                };
                run.next(calls, node.cols.len(), x).await
            }),
            (Run::OneTimeFilter(input, holds), _) => {
                Box::pin(rowwise::one_time_filter(input, holds, node, x))
            }
            (Run::HashLookup(run), NodeOp::HashLookup { input, keys, values }) => Box::pin(async move {
                let run = match run {
                    Some(r) => r,
                    None => run.insert(Box::new(HashLookupRun::open(input, values, x)?)),
                };
                run.next(input, keys, x).await
            }),
            (Run::Lateral(run), NodeOp::Lateral { kind, left, right, binds }) => {
                Box::pin(run.next(*kind, left, right, binds, x))
            }
            (Run::Recursive(run), NodeOp::Recursive { all, left, right, work }) => {
                Box::pin(run.next(*all, left, right, *work, x))
            }
            (Run::WorkTable(at), NodeOp::WorkTable(work)) => {
                *at += 1;
                Box::pin(ready(Ok(x
                    .state
                    .work_tables
                    .get(work)
                    .and_then(|batches| batches.get(*at - 1))
                    .cloned())))
            }
            (Run::Window(run), NodeOp::Window { input, window }) => Box::pin(run.next(input, window, x)),
            (Run::Input(input), NodeOp::Filter { .. }) => Box::pin(rowwise::filter(input, node, x)),
            (Run::Input(input), _) => Box::pin(rowwise::lock(input, node, x)),
            (Run::Compute(input, rest), NodeOp::Project { .. }) => {
                Box::pin(rowwise::project(input, rest, node, x))
            }
            (Run::Compute(input, rest), _) => Box::pin(apply::next(input, rest, node, x)),
            (Run::Join(run), _) => Box::pin(run.next(node, x)),
            (Run::Append(run), NodeOp::Append(append)) => Box::pin(run.next(node, append, wanted, x)),
            (Run::Lookup(run), _) => Box::pin(run.next(node, wanted, x)),
            (Run::Aggregate(run), _) => Box::pin(run.next(node, x)),
            (Run::Distinct(run), _) => Box::pin(run.next(node, x)),
            (Run::Sort(run), _) => Box::pin(run.next(node, x)),
            (Run::Limit(run), _) => Box::pin(run.next(node, wanted, x)),
            (Run::SetOp(run), _) => Box::pin(run.next(node, x)),
            (Run::Cte(at), NodeOp::Cte { id, slots, .. }) => Box::pin(async move {
                let source =
                    x.plan.ctes[*id].as_ref().ok_or_else(|| Error::internal("a WITH query has no plan"))?;
                spool::read(source, slots, at, x).await
            }),
            _ => Box::pin(ready(Err(wrong_node()))),
        }
    }
}

/// An operator was stepped with a node of another kind.
#[cold]
pub(super) fn wrong_node() -> Error {
    Error::internal("an operator's state does not fit its node")
}
