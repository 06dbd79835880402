//! Windows, and their plan: a sort by partition and order, then one operator for all functions of the window.

use isochrone_syntax::ast::Exclusion;
use isochrone_types::planner::Rule;
use isochrone_types::{AggregateSpec, Datum, Error, ResolvedFunction};

use crate::costs::estimate::Estimates;
use crate::expr::{ColId, Comparison, Expr, Kind};
use crate::node::{Node, NodeOp};
use crate::physical::build::Planner;
use crate::physical::goal::Goal;
use crate::rel::{Rel, SortKey};
use crate::rules::push::respects_groups;

/// Calls that share PARTITION BY and ORDER BY.
#[derive(Clone, Debug)]
pub struct Window {
    /// PARTITION BY.
    pub partition: Vec<Expr>,
    /// ORDER BY. Rows that are equal in it are peers.
    pub order: Vec<SortKey>,
    /// The calls.
    pub calls: Vec<WindowCall>,
}

/// A call with OVER.
#[derive(Clone, Debug)]
pub struct WindowCall {
    /// Output.
    pub col: ColId,
    /// Which.
    pub function: WindowFunction,
    /// Arguments; for `lag` and `lead` all three.
    pub args: Vec<Expr>,
    /// FILTER.
    pub filter: Option<Expr>,
    /// The rows that it sees.
    pub frame: Frame,
}

/// What a call computes.
#[derive(Clone, Debug)]
pub enum WindowFunction {
    /// row_number
    RowNumber,
    /// rank
    Rank,
    /// dense_rank
    DenseRank,
    /// percent_rank
    PercentRank,
    /// cume_dist
    CumeDist,
    /// ntile
    Ntile,
    /// lag (-1) or lead (1)
    Shift(i64),
    /// nth_value; first_value without a second argument
    NthValue,
    /// last_value
    LastValue,
    /// An aggregate of the frame.
    Aggregate(AggregateSpec),
    /// A user's aggregate of the frame.
    Defined(std::sync::Arc<crate::fold::Fold>),
}

/// A window frame.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// Bounds count rows (ROWS), not groups of peers.
    pub rows: bool,
    /// Start and end; `None`: unbounded. CURRENT ROW is an offset of 0.
    pub bounds: [Option<FrameBound>; 2],
    /// EXCLUDE.
    pub exclusion: Exclusion,
}

/// `offset PRECEDING` or `offset FOLLOWING`.
#[derive(Clone, Debug)]
pub struct FrameBound {
    /// Needs no row.
    pub offset: Expr,
    /// Not PRECEDING.
    pub following: bool,
    /// The offset of no distance; smaller ones are 22013.
    pub zero: Datum,
    /// For RANGE: the `+` or `-` that takes the sort key and the offset to the bound's value.
    pub step: Option<ResolvedFunction>,
}

impl PartialEq for FrameBound {
    fn eq(&self, other: &FrameBound) -> bool {
        self.offset == other.offset
            && self.following == other.following
            && self.step.is_some() == other.step.is_some()
    }
}

impl Window {
    /// The columns that it adds.
    pub fn cols(&self) -> impl Iterator<Item = ColId> {
        self.calls.iter().map(|c| c.col)
    }

    /// All its expressions, the keys first.
    pub fn exprs(&self) -> impl Iterator<Item = &Expr> {
        let calls = self.calls.iter().flat_map(|c| {
            c.args.iter().chain(&c.filter).chain(c.frame.bounds.iter().flatten().map(|b| &b.offset))
        });
        self.partition.iter().chain(self.order.iter().map(|k| &k.expr)).chain(calls)
    }

    /// As [`Window::exprs`].
    pub fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let calls = self.calls.iter_mut().flat_map(|c| {
            c.args
                .iter_mut()
                .chain(&mut c.filter)
                .chain(c.frame.bounds.iter_mut().flatten().map(|b| &mut b.offset))
        });
        self.partition.iter_mut().chain(self.order.iter_mut().map(|k| &mut k.expr)).chain(calls)
    }
}

/// `push_limits`: how many first rows are needed, if the window's functions look at no later ones.
fn rows_needed(
    window: &Window,
    above: &[Expr],
    goal: &Goal,
    keys: &[SortKey],
    estimates: &Estimates,
) -> Option<i64> {
    let integer = |e: &Expr| estimates.value(e)?.as_i64().filter(|n| *n >= 0);
    use WindowFunction::{DenseRank, Rank, RowNumber};
    if !window.calls.iter().all(|call| matches!(call.function, RowNumber | Rank | DenseRank)) {
        return None;
    }
    if let Some((limit, offset)) = goal.top.as_ref().filter(|_| goal.shared_keys(keys) == goal.order.len()) {
        return integer(limit)?.checked_add(offset.as_ref().map_or(Some(0), integer)?);
    }
    let is_number = |col| window.calls.iter().any(|c| c.col == col && matches!(c.function, RowNumber));
    above.iter().filter(|_| window.partition.is_empty()).find_map(|p| match &p.kind {
        Kind::Compare(Comparison::Lt | Comparison::Le | Comparison::Eq, two)
            if is_number(two[0].as_column()?) =>
        {
            integer(&two[1])
        }
        _ => None,
    })
}

impl Planner<'_, '_> {
    pub(crate) fn plan_window(
        &mut self,
        rel: Rel,
        predicates: Vec<Expr>,
        goal: &Goal,
    ) -> Result<Node, Error> {
        let cols = rel.output();
        let Rel::Window { input, mut window } = rel else { unreachable!("it is called for windows") };
        // A predicate of the partition's columns keeps or drops whole partitions.
        let partition = Vec::from_iter(window.partition.iter().filter_map(Expr::as_column));
        let (below, above) =
            self.push(predicates, |p| respects_groups(p, &partition, &cols).then(|| p.clone()));
        let mut input = input.filtered(below);
        // Keys and volatile arguments are computed once, however often a row is looked at.
        let keys = window.partition.len() + window.order.len();
        let mut exprs = Vec::new();
        for (i, e) in window.exprs_mut().enumerate() {
            if matches!(e.kind, Kind::Col(_)) || i >= keys && !e.is_volatile() {
                continue;
            }
            let col = self.new_col(e);
            exprs.push((col, std::mem::replace(e, self.col(col))));
        }
        if !exprs.is_empty() {
            exprs.extend(input.output().into_iter().map(|c| (c, self.col(c))));
            input = Rel::Project { input: Box::new(input), exprs };
        }
        let keys = window.partition.iter().cloned().map(SortKey::ascending);
        let keys = Vec::from_iter(keys.chain(window.order.iter().cloned()));
        let goal = self.before_filter(goal, &above);
        let needed = rows_needed(&window, &above, &goal, &keys, &self.estimates)
            .filter(|_| self.applies(Rule::PushLimits));
        let sorted = needed.into_iter().fold(Rel::Sort { input: Box::new(input), keys }, Rel::limited);
        // A partition is read to its end before its first row is given.
        let streams = !window.partition.is_empty();
        let inner = Goal { order: goal.order, rows: goal.rows.filter(|_| streams), ..Goal::default() };
        let input = self.plan(sorted, Vec::new(), &inner)?;
        let mut list: Vec<Expr> = window.exprs().cloned().collect();
        let input = self.attach(input, &mut list)?;
        window.exprs_mut().zip(list).for_each(|(e, physical)| *e = physical);
        let cols: Vec<ColId> = window.cols().collect();
        let mut node = self.over(input, |input| NodeOp::Window { input, window });
        node.cols.extend(cols);
        node.cost = if streams { node.cost.plus(node.rows) } else { node.cost.plus(node.rows).blocking() };
        self.filter(node, above)
    }
}
