//! Windows, and their plan: a sort by partition and order, then one operator for all functions of the window.

use isochrone_syntax::parse::clauses::Exclusion;
use isochrone_types::{AggregateSpec, Datum, Error, ResolvedFunction};

use crate::build::{Hint, Planner};
use crate::expr::{ColId, Expr, Kind};
use crate::node::{Node, NodeOp};
use crate::rel::{Rel, SortKey};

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

impl Planner<'_, '_> {
    pub(crate) fn window(
        &mut self,
        mut input: Rel,
        mut window: Box<Window>,
        predicates: Vec<Expr>,
    ) -> Result<Node, Error> {
        // A predicate of the partition's columns keeps or drops whole partitions.
        let within = |e: &Expr| matches!(e.kind, Kind::Col(_)) && !window.partition.contains(e);
        let (below, above) = predicates.into_iter().partition(|p: &Expr| !p.any(&within) && !p.is_volatile());
        // Keys and volatile arguments are computed once, however often a row is looked at.
        let keys = window.partition.len() + window.order.len();
        let mut exprs = Vec::new();
        for (i, e) in window.exprs_mut().enumerate() {
            if matches!(e.kind, Kind::Col(_)) || i >= keys && !e.is_volatile() {
                continue;
            }
            let col = self.binder.new_col("?column?", e.ty);
            self.used.insert(col);
            exprs.push((col, std::mem::replace(e, self.col(col))));
        }
        if !exprs.is_empty() {
            exprs.extend(input.output().into_iter().map(|c| (c, self.col(c))));
            input = Rel::Project { input: Box::new(input), exprs };
        }
        let keys =
            window.partition.iter().map(|e| SortKey { expr: e.clone(), desc: false, nulls_first: false });
        let keys = keys.chain(window.order.iter().cloned()).collect();
        let input = self.sort(input, below, keys, &Hint::default(), None)?;
        let mut list: Vec<Expr> = window.exprs().cloned().collect();
        let input = self.attach(input, &mut list)?;
        window.exprs_mut().zip(list).for_each(|(e, physical)| *e = physical);
        let cols: Vec<ColId> = window.cols().collect();
        let mut node = self.over(input, |input| NodeOp::Window { input, window });
        node.cols.extend(cols);
        node.cost += node.rows;
        self.filter(node, above)
    }
}
