//! Window functions. The input comes sorted; one partition at a time is kept, and may spill (OP5).
//!
//! A frame that grows costs one step a row. So does one that slides, for aggregates whose parts can be merged without
//! changing the result. Others, and frames with EXCLUDE, are aggregated anew for each row.

use std::ops::Range;

use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch, ROW_BYTES};
use isochrone_plan::expr::Expr;
use isochrone_plan::fold::Fold;
use isochrone_plan::node::Node;
use isochrone_plan::physical::window::{Window, WindowCall, WindowFunction};
use isochrone_plan::scalar::eval::{RowRef, eval, eval_true};
use isochrone_syntax::ast::Exclusion;
use isochrone_types::spill::RowStore;
use isochrone_types::{
    AggState, AggregateSpec, CastContext, Datum, Error, ResolvedFunction, SqlState, Type, cast, compare,
};

use crate::Exec;
use crate::operators::fold::Folding;
use crate::operators::ops::Op;
use crate::operators::rowwise::eval_all;

/// A window in progress.
pub(crate) struct WindowRun {
    pub input: Op,
    /// Input, of which the rows from `unread` on are in no partition yet.
    batch: Batch,
    unread: usize,
    /// From the first call on.
    partition: Option<Partition>,
    calls: Vec<CallRun>,
    /// Bytes of the partition's groups and of its calls.
    held: usize,
}

struct Partition {
    rows: RowStore,
    /// Where each group of peers begins, and where the last one ends.
    groups: Vec<usize>,
    /// The current row and its group.
    row: usize,
    group: usize,
}

/// What a call keeps within a partition.
#[derive(Default)]
struct CallRun {
    /// Of the frame's bounds.
    offsets: [Datum; 2],
    /// The groups at which the last RANGE frame started and ended.
    range_bounds: [usize; 2],
    /// Of `ntile`: the first number that was not NULL, and its row.
    buckets: Option<(usize, usize)>,
    /// The aggregate of the rows in `covered`.
    running: Option<AggState>,
    covered: Range<usize>,
    /// The same for a user's aggregate.
    folding: Folding,
    /// Bytes of either.
    charged: usize,
    /// Aggregates of the last 1, 2, .. rows before `covered`.
    suffixes: Vec<AggState>,
    /// The last frame and its value.
    last: Option<(Range<usize>, Datum)>,
}

impl WindowRun {
    pub fn new(input: &Node) -> Box<WindowRun> {
        Box::new(WindowRun {
            input: Op::new(input),
            batch: Batch::default(),
            unread: 0,
            partition: None,
            calls: Vec::new(),
            held: 0,
        })
    }

    pub async fn next(
        &mut self,
        input: &Node,
        window: &Window,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        let (mut out, mut bytes) = (Batch::empty(input.cols.len() + window.calls.len()), 0);
        let empty = || Partition { rows: x.row_store(), groups: Vec::new(), row: 0, group: 0 };
        let mut partition = self.partition.take().unwrap_or_else(empty);
        let (p, mut row) = (&mut partition, Vec::new());
        while out.len() < BATCH_ROWS && bytes < BATCH_BYTES {
            if p.row == p.rows.len() && !self.read_partition(p, input, window, x).await? {
                break;
            }
            x.eval.settings.interrupt.check()?;
            p.rows.with_row(p.row, |values| row.extend_from_slice(values))?;
            for (run, call) in self.calls.iter_mut().zip(&window.calls) {
                let WindowFunction::Defined(fold) = &call.function else {
                    row.push(run.value(call, window, p, x)?);
                    run.charge_frame(call, x)?;
                    continue;
                };
                row.push(Box::pin(run.fold(fold, call, window, p, x)).await?);
            }
            bytes += row.iter().map(Datum::extent).sum::<usize>();
            out.push_row(row.drain(..));
            p.row += 1;
            p.group += usize::from(p.row == p.groups[p.group + 1]);
        }
        self.partition = Some(partition);
        Ok((!out.is_empty()).then_some(out))
    }

    /// False at the end of the input.
    async fn read_partition(
        &mut self,
        p: &mut Partition,
        input: &Node,
        window: &Window,
        x: &mut Exec<'_>,
    ) -> Result<bool, Error> {
        p.rows.clear();
        p.groups.clear();
        (p.row, p.group) = (0, 0);
        self.held += self.calls.drain(..).map(|run| run.charged).sum::<usize>();
        x.state.release(std::mem::take(&mut self.held));
        loop {
            if self.unread == self.batch.len() {
                x.note_spilled(p.rows.take_spilled());
                let Some(batch) = self.input.next(input, x).await? else { break };
                (self.batch, self.unread) = (batch, 0);
            }
            let (row, count) = (RowRef::Batch(&self.batch, self.unread), p.rows.len());
            // How many leading keys equal those of the row before.
            let (mut same, keys) = (0, window.partition.len() + window.order.len());
            for e in window.exprs().take(if count == 0 { 0 } else { keys }) {
                if eval(e, row, &x.cx())? != p.eval(e, count - 1, x)? {
                    break;
                }
                same += 1;
            }
            if count > 0 && same < window.partition.len() {
                break;
            }
            let mut bytes = 0;
            if count == 0 || same < keys {
                p.groups.push(count);
                bytes += size_of::<usize>();
            }
            for call in &window.calls {
                bytes += kept_bytes(call, row, x)?;
            }
            x.state.charge(bytes)?;
            self.held += bytes;
            p.rows.push(self.batch.take_row(self.unread))?;
            self.unread += 1;
        }
        if p.rows.is_empty() {
            return Ok(false);
        }
        p.groups.push(p.rows.len());
        self.calls = window.calls.iter().map(|call| CallRun::new(call, p, x)).collect::<Result<_, _>>()?;
        Ok(true)
    }
}

/// Is the aggregate's state one value, however many rows it sees?
fn is_scalar(spec: &AggregateSpec) -> bool {
    !spec.name.ends_with("_agg")
}

/// Can a sliding frame be merged from two parts? Sums of floats depend on the order of their terms.
fn slides(spec: &AggregateSpec) -> bool {
    is_scalar(spec)
        && (matches!(spec.name, "min" | "max") || !matches!(spec.result, Type::Float4 | Type::Float8))
}

/// Does it keep something for each row of its frame? That is a suffix, or the row's arguments in a state, its copy
/// and its result.
fn keeps_its_frame(call: &WindowCall) -> bool {
    matches!(&call.function, WindowFunction::Aggregate(spec) if !is_scalar(spec) || call.frame.bounds[0].is_some())
}

/// What a call may come to keep for a row, if its frame has an open end. Others are charged as they go.
fn kept_bytes(call: &WindowCall, row: RowRef<'_>, x: &Exec<'_>) -> Result<usize, Error> {
    if !keeps_its_frame(call) || call.frame.bounds.iter().all(Option::is_some) {
        return Ok(0);
    }
    let args = arguments(call, row, x)?;
    Ok(size_of::<AggState>() + ROW_BYTES + 3 * args.iter().flatten().map(Datum::extent).sum::<usize>())
}

/// `None` for a row that FILTER drops.
fn arguments(call: &WindowCall, row: RowRef<'_>, x: &Exec<'_>) -> Result<Option<Vec<Datum>>, Error> {
    match &call.filter {
        Some(filter) if !eval_true(filter, row, &x.cx())? => Ok(None),
        _ => eval_all(&call.args, row, x).map(Some),
    }
}

fn is_nan(d: &Datum) -> bool {
    matches!(d, Datum::Float8(f) if f.is_nan()) || matches!(d, Datum::Numeric(n) if n.is_nan())
}

/// An argument that counts from 1; `None` for NULL.
fn positive(d: Datum, name: &str, state: SqlState) -> Result<Option<usize>, Error> {
    match d.as_i64() {
        Some(..=0) => Err(Error::new(state, format!("argument of {name} must be greater than zero"))),
        n => Ok(n.map(|n| n as usize)),
    }
}

impl Partition {
    fn eval(&self, e: &Expr, row: usize, x: &Exec<'_>) -> Result<Datum, Error> {
        self.rows.with_row(row, |row| eval(e, RowRef::Slice(row), &x.cx()))?
    }

    fn arguments(&self, call: &WindowCall, row: usize, x: &Exec<'_>) -> Result<Option<Vec<Datum>>, Error> {
        self.rows.with_row(row, |row| arguments(call, RowRef::Slice(row), x))?
    }

    fn peers(&self) -> Range<usize> {
        self.groups[self.group]..self.groups[self.group + 1]
    }

    fn add(
        &self,
        state: &mut AggState,
        call: &WindowCall,
        rows: Range<usize>,
        x: &Exec<'_>,
    ) -> Result<(), Error> {
        for row in rows {
            x.eval.settings.interrupt.check()?;
            if let Some(args) = self.arguments(call, row, x)? {
                state.update(&args)?;
            }
        }
        Ok(())
    }

    /// The group at which a RANGE frame starts (`side` 0) or before which it ends (1). It is sought from the
    /// `last` one on, which is mostly near.
    fn range_bound(
        &self,
        window: &Window,
        step: &ResolvedFunction,
        offset: &Datum,
        (side, last): (usize, usize),
        x: &Exec<'_>,
    ) -> Result<usize, Error> {
        let order = &window.order[0];
        let key = |group: usize| match self.eval(&order.expr, self.groups[group], x)? {
            Datum::Null => Ok(Datum::Null),
            d => cast(d, &order.expr.ty, &step.arg_types[0], CastContext::Implicit, x.eval.settings),
        };
        let own = key(self.group)?;
        if own.is_null() || is_nan(&own) {
            return Ok(self.group + side);
        }
        let is_endless = matches!(offset, Datum::Interval(span) if !span.is_finite());
        // Without a value, the bound lies above all numbers or below them.
        let (limit, above) = match step.call(&[own, offset.clone()], x.eval) {
            // Infinity less infinity: every number is within the bound.
            Ok(limit) if is_nan(&limit) => (None, (side == 1) != order.desc),
            Err(e) if is_endless && e.sqlstate == SqlState::DATETIME_FIELD_OVERFLOW => {
                (None, (side == 1) != order.desc)
            }
            Err(e) if e.sqlstate == SqlState::NUMERIC_VALUE_OUT_OF_RANGE => (None, step.name == "+"),
            limit => (Some(limit?), false),
        };
        let is_before = |group: usize| {
            key(group).map(|key| match (key, &limit) {
                (Datum::Null, _) => order.nulls_first,
                (key, None) => (above && !is_nan(&key)) != order.desc,
                (key, Some(limit)) if key == *limit => side == 1,
                (key, Some(limit)) => compare(&key, limit).is_lt() != order.desc,
            })
        };
        let mut low = if last > 0 && is_before(last - 1)? { last } else { 0 };
        let (mut high, mut stride) = (self.groups.len() - 1, 0);
        while low < high {
            let probe = (low + stride).min(low.midpoint(high));
            if is_before(probe)? {
                (low, stride) = (probe + 1, 2 * stride + 1);
            } else {
                high = probe;
            }
        }
        Ok(low)
    }
}

impl CallRun {
    fn new(call: &WindowCall, p: &Partition, x: &Exec<'_>) -> Result<CallRun, Error> {
        let mut run = CallRun::default();
        for (side, name) in ["starting", "ending"].into_iter().enumerate() {
            let Some(bound) = &call.frame.bounds[side] else { continue };
            let offset = p.eval(&bound.offset, 0, x)?;
            if offset.is_null() {
                return Err(Error::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    format!("frame {name} offset must not be null"),
                ));
            }
            if offset < bound.zero || is_nan(&offset) {
                return Err(Error::new(
                    SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
                    format!("frame {name} offset must not be negative"),
                ));
            }
            run.offsets[side] = offset;
        }
        Ok(run)
    }

    /// Charges the largest frame so far, unless [`kept_bytes`] has paid for it.
    #[inline]
    fn charge_frame(&mut self, call: &WindowCall, x: &mut Exec<'_>) -> Result<(), Error> {
        let (Some((_, value)), [Some(_), Some(_)]) = (&self.last, &call.frame.bounds) else { return Ok(()) };
        let suffix_bytes =
            self.suffixes.last().map_or(0, |state| size_of::<AggState>() + state.memory_bytes());
        let bytes = self.suffixes.len() * suffix_bytes + 3 * value.memory_bytes();
        x.state.charge(bytes.saturating_sub(self.charged))?;
        self.charged = self.charged.max(bytes);
        Ok(())
    }

    /// The frame of the current row, in pieces: all of it is in the first where nothing is excluded.
    fn frame(
        &mut self,
        call: &WindowCall,
        window: &Window,
        p: &Partition,
        x: &Exec<'_>,
    ) -> Result<[Range<usize>; 3], Error> {
        let mut ends = [0, p.rows.len()];
        for (side, bound) in call.frame.bounds.iter().enumerate() {
            let Some(bound) = bound else { continue };
            let offset = &self.offsets[side];
            let count = offset.as_i64().and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
            let from =
                |at: usize| if bound.following { at.saturating_add(count) } else { at.saturating_sub(count) };
            ends[side] = match &bound.step {
                Some(step) => {
                    let last = self.range_bounds[side].min(p.groups.len() - 1);
                    self.range_bounds[side] = p.range_bound(window, step, offset, (side, last), x)?;
                    p.groups[self.range_bounds[side]]
                }
                None if call.frame.rows => from(p.row + side).min(p.rows.len()),
                None => p.groups[from(p.group + side).min(p.groups.len() - 1)],
            };
        }
        let (start, end) = (ends[0], ends[1].max(ends[0]));
        let (hole, kept) = match call.frame.exclusion {
            Exclusion::NoOthers => (end..end, 0..0),
            Exclusion::CurrentRow => (p.row..p.row + 1, 0..0),
            Exclusion::Group => (p.peers(), 0..0),
            Exclusion::Ties => (p.peers(), p.row..p.row + 1),
        };
        Ok([start..hole.start, kept, hole.end..end]
            .map(|r| r.start.clamp(start, end)..r.end.clamp(start, end)))
    }

    fn value(
        &mut self,
        call: &WindowCall,
        window: &Window,
        p: &Partition,
        x: &Exec<'_>,
    ) -> Result<Datum, Error> {
        let count = p.rows.len();
        let argument = |n: usize| p.eval(&call.args[n], p.row, x);
        let value_at = |row: Option<usize>| row.map_or(Ok(Datum::Null), |row| p.eval(&call.args[0], row, x));
        Ok(match &call.function {
            WindowFunction::RowNumber => Datum::Int8(p.row as i64 + 1),
            WindowFunction::Rank => Datum::Int8(p.peers().start as i64 + 1),
            WindowFunction::DenseRank => Datum::Int8(p.group as i64 + 1),
            WindowFunction::PercentRank => Datum::Float8(p.peers().start as f64 / (count - 1).max(1) as f64),
            WindowFunction::CumeDist => Datum::Float8(p.peers().end as f64 / count as f64),
            WindowFunction::Ntile => {
                if self.buckets.is_none() {
                    self.buckets = positive(argument(0)?, "ntile", SqlState::INVALID_ARGUMENT_FOR_NTILE)?
                        .map(|n| (n, p.row));
                }
                let Some((buckets, first)) = self.buckets else { return Ok(Datum::Null) };
                // The first `larger` buckets have one row more.
                let (size, larger, row) = (count / buckets, count % buckets, p.row - first);
                let bucket = if row < larger * (size + 1) { row / (size + 1) } else { (row - larger) / size };
                Datum::Int4(bucket as i32 + 1)
            }
            WindowFunction::Shift(direction) => {
                match argument(1)?.as_i64().map(|n| usize::try_from(p.row as i64 + direction * n)) {
                    None => Datum::Null,
                    Some(Ok(row)) if row < count => value_at(Some(row))?,
                    Some(_) => argument(2)?,
                }
            }
            WindowFunction::NthValue => {
                let n = if call.args.len() > 1 { argument(1)? } else { Datum::Int4(1) };
                let n = positive(n, "nth_value", SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE)?;
                let [a, b, c] = self.frame(call, window, p, x)?;
                value_at(n.and_then(|n| a.chain(b).chain(c).nth(n - 1)))?
            }
            WindowFunction::LastValue => {
                value_at(self.frame(call, window, p, x)?.into_iter().flatten().next_back())?
            }
            WindowFunction::Defined(_) => return Err(Error::internal("a user's aggregate may have to wait")),
            WindowFunction::Aggregate(spec) => match self.frame(call, window, p, x)? {
                [frame, ..] if call.frame.exclusion == Exclusion::NoOthers => {
                    self.aggregate(spec, call, frame, p, x)?
                }
                pieces => {
                    let mut state = spec.init();
                    pieces.into_iter().try_for_each(|rows| p.add(&mut state, call, rows, x))?;
                    state.finish(x.eval.settings)?
                }
            },
        })
    }

    /// A user's aggregate. Its state follows a frame that grows, or that slides if it has an inverse function.
    async fn fold(
        &mut self,
        fold: &Fold,
        call: &WindowCall,
        window: &Window,
        p: &Partition,
        x: &mut Exec<'_>,
    ) -> Result<Datum, Error> {
        let (mut pieces, is_whole) =
            (self.frame(call, window, p, x)?, call.frame.exclusion == Exclusion::NoOthers);
        let frame = pieces[0].clone();
        if let Some((_, value)) = self.last.as_ref().filter(|(last, _)| is_whole && *last == frame) {
            return Ok(value.clone());
        }
        let mut goes_on = is_whole && self.covered.contains(&frame.start) && frame.end >= self.covered.end;
        while goes_on && self.covered.start < frame.start {
            if let Some(args) = p.arguments(call, self.covered.start, x)? {
                goes_on = self.folding.remove(fold, args, x).await?;
            }
            self.covered.start += 1;
        }
        if goes_on {
            pieces[0].start = self.covered.end
        } else {
            self.folding.clear()
        }
        for row in pieces.into_iter().flatten() {
            x.eval.settings.interrupt.check()?;
            if let Some(args) = p.arguments(call, row, x)? {
                self.folding.add(fold, args, x).await?;
                x.state.charge(self.folding.bytes().saturating_sub(self.charged))?;
                self.charged = self.charged.max(self.folding.bytes());
            }
        }
        let value = self.folding.result(fold, call.args.len(), x).await?;
        (self.covered, self.last) = (frame.clone(), Some((frame, value.clone())));
        Ok(value)
    }

    fn aggregate(
        &mut self,
        spec: &AggregateSpec,
        call: &WindowCall,
        frame: Range<usize>,
        p: &Partition,
        x: &Exec<'_>,
    ) -> Result<Datum, Error> {
        if let Some((last, value)) = &self.last
            && *last == frame
        {
            return Ok(value.clone());
        }
        let starts = self.covered.start - self.suffixes.len()..=self.covered.start;
        if !starts.contains(&frame.start) || frame.end < self.covered.end {
            self.running = None;
            self.suffixes.clear();
            let middle = if slides(spec) && call.frame.bounds[0].is_some() { frame.end } else { frame.start };
            self.covered = middle..middle;
            for row in (frame.start..middle).rev() {
                let mut state = spec.init();
                p.add(&mut state, call, row..row + 1, x)?;
                if let Some(later) = self.suffixes.last() {
                    state.merge(later.clone())?;
                }
                self.suffixes.push(state);
            }
        }
        let running = self.running.get_or_insert_with(|| spec.init());
        p.add(running, call, self.covered.end..frame.end, x)?;
        self.covered.end = frame.end;
        self.suffixes.truncate(self.covered.start - frame.start);
        let value = match self.suffixes.last().cloned() {
            Some(mut state) => state.merge(running.clone()).and_then(|()| state.finish(x.eval.settings))?,
            None => running.clone().finish(x.eval.settings)?,
        };
        self.last = Some((frame, value.clone()));
        Ok(value)
    }
}
