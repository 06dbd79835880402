//! Plans of `ORDER BY distance LIMIT k` that use a vector index.
//!
//!     Limit k ◄─ Sort ◄─ Limit to the candidates ◄─ filters and joins ◄─ index scan, in approximate order
//!
//! Invariants
//!   VX6  An approximate order only chooses the candidates of a sort under a limit. So a result is always in
//!        exact order, and has as many rows as without the index.
//!   VX7  The pages of one search over an unchanged index have each row once. Rank n goes to the nearest row
//!        without a rank among the candidates for n rows, whatever the limit and the offset are.

use std::sync::Arc;

use isochrone_types::function::{ResolvedFunction, Volatility};
use isochrone_types::search::vector::Metric;
use isochrone_types::{Datum, Error, Type};

use crate::expr::{Expr, Function, Kind};
use crate::node::{Node, NodeOp, Order, Top};
use crate::physical::build::Planner;
use crate::physical::goal::{Goal, LIMIT_UNKNOWN};
use crate::rel::{Rel, SortKey};

/// The index only estimates distances, so a quarter more rows than wanted are sorted, and so many more.
const SPARE_ROWS: i64 = 8;
/// The name of the function in the limit to the candidates.
const CANDIDATES: &str = "candidates";

/// How many rows of the index compete for the first `wanted` ranks.
pub fn candidates(wanted: i64) -> i64 {
    wanted.saturating_add(wanted / 4 + SPARE_ROWS)
}

/// [`candidates`] for a limit and an offset. A limit of NULL stands for all rows.
fn candidate_limit((limit, offset): Top) -> Expr {
    let args = Vec::from_iter(std::iter::once(limit).chain(offset));
    let function = ResolvedFunction {
        name: CANDIDATES,
        arg_types: args.iter().map(|arg| arg.ty).collect(),
        result: Type::Int8,
        strict: false,
        volatility: Volatility::Immutable,
        func: |args, _| {
            let wanted = args.iter().filter_map(Datum::as_i64).fold(0, i64::saturating_add);
            Ok(if args[0].is_null() { Datum::Null } else { Datum::Int8(candidates(wanted.max(0))) })
        },
    };
    Expr::new(Kind::Call(Arc::new(Function::Builtin(function)), args), Type::Int8)
}

/// Is it one stored table under conditions, as policies make it? Nothing is sorted before those conditions.
pub(crate) fn is_filtered_table(rel: &Rel) -> bool {
    match rel {
        Rel::Filter { input, .. } => is_filtered_table(input),
        Rel::Table { table, .. } => !crate::hierarchy::is_hierarchy(table),
        _ => false,
    }
}

/// Takes the input of a limit. If that is the sort of a search's candidates, it is to choose a page (VX7).
pub(crate) fn mark_page(node: &mut Node) {
    match &mut node.op {
        NodeOp::Project { input, .. } | NodeOp::Apply { input, .. } => mark_page(input),
        NodeOp::Sort { input, is_page, .. } => *is_page = is_limit_to_candidates(input),
        _ => {}
    }
}

fn is_limit_to_candidates(node: &Node) -> bool {
    match &node.op {
        NodeOp::Apply { input, .. } => is_limit_to_candidates(input),
        NodeOp::Limit { limit: Some(Expr { kind: Kind::Call(function, _), .. }), .. } => {
            matches!(&**function, Function::Builtin(function) if function.name == CANDIDATES)
        }
        _ => false,
    }
}

fn has_search(node: &Node) -> bool {
    matches!(&node.op, NodeOp::Scan(scan) if scan.nearest.is_some())
        || node.inputs().into_iter().any(has_search)
}

impl Expr {
    /// The metric and operands of a distance operator. The functions for distances always search exactly.
    pub(crate) fn distance_operands(&self) -> Option<(Metric, &[Expr; 2])> {
        let Kind::Call(function, args) = &self.kind else { return None };
        let (Function::Builtin(function), Some(operands)) = (&**function, args.first_chunk::<2>()) else {
            return None;
        };
        let metric = Metric::of_call(function.name, operands[0].ty)?;
        (metric.symbol() == function.name).then_some((metric, operands))
    }
}

impl Planner<'_, '_> {
    /// In `ORDER BY v <-> (SELECT ..)`, computes the subquery first, so that an index or a shard can use it.
    pub(crate) fn hoist_origin(&mut self, input: &mut Rel, keys: &mut [SortKey]) -> Result<(), Error> {
        let Some(SortKey { expr: key, .. }) = keys.first_mut() else { return Ok(()) };
        let key = match (key.as_column(), input) {
            (Some(col), Rel::Project { exprs, .. }) => {
                exprs.iter_mut().find(|e| e.0 == col).map(|e| &mut e.1)
            }
            _ => Some(key),
        };
        if let Some(Expr { kind: Kind::Call(_, args), .. }) = key.filter(|e| e.distance_operands().is_some())
        {
            for arg in args.iter_mut().filter(|arg| crate::physical::hoist::is_subquery_value(arg)) {
                *arg = self.physical(std::mem::replace(arg, Expr::bool(false)), &[])?;
            }
        }
        Ok(())
    }

    /// A search is planned as if it had no offset, so that all its pages use the index or none does (VX7).
    pub(crate) fn first_page(&self, goal: &Goal) -> Goal {
        let Some((limit, Some(_))) = &goal.top else { return goal.clone() };
        Goal { rows: Some(self.estimates.count(limit, LIMIT_UNKNOWN).max(1.0)), ..goal.clone() }
    }

    /// The candidates for the goal's first rows, in its order. `None`: no vector index finds them.
    pub(crate) fn sort_nearest(
        &mut self,
        input: &Rel,
        predicates: &[Expr],
        goal: &Goal,
    ) -> Result<Option<Node>, Error> {
        let (Some(key), Some(with_offset), Some(top)) = (goal.order.first(), goal.rows, &goal.top) else {
            return Ok(None);
        };
        let has_index = |rel: &Rel| match rel {
            Rel::Table { table, .. } => {
                crate::hierarchy::is_hierarchy(table)
                    || table.indexes.iter().any(|index| index.method.is_vector())
            }
            _ => false,
        };
        let may_be_distance =
            key.expr.ty == Type::Float8 && !key.desc && !key.nulls_first && key.expr.is_plain();
        let Some(copy) = (may_be_distance && input.count(&has_index) > 0).then(|| self.copy(input)).flatten()
        else {
            return Ok(None);
        };
        let goal = &self.first_page(goal);
        let page = goal.rows.unwrap_or(with_offset);
        let (rows, limit) = (candidates(page as i64) as f64, candidate_limit(top.clone()));
        // Further keys choose among all the rows that are as far away as the last candidate.
        let mut ties = Vec::from_iter((goal.order.len() > 1).then(|| key.expr.clone()));
        let inner = Goal {
            order: vec![key.clone()],
            rows: Some(rows),
            top: ties.is_empty().then(|| (limit.clone(), None)),
            is_approximate: true,
            ..Goal::default()
        };
        let node = self.trial(|planner| planner.plan(copy, predicates.to_vec(), &inner))?;
        if node.order.keys == 0 || !has_search(&node) {
            return Ok(None);
        }
        let all = node.rows.min(candidates(with_offset as i64) as f64);
        let (cost, rows) = (node.cost.part(rows / node.rows), rows.min(node.rows));
        let node = self.attach(node, &mut ties)?;
        let node = self.over(node, |input| NodeOp::Limit { input, limit: Some(limit), offset: None, ties });
        self.sorted(Node { rows, cost, order: Order::NONE, ..node }, goal)
            .map(|node| Some(Node { rows: all, ..node }))
    }
}
