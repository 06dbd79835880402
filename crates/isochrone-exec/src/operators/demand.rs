//! How many rows an operator may compute ahead of its consumer.
//!
//! A LIMIT, an EXISTS or a cursor may stop reading at any row. Locks and other side effects must not happen for
//! the rows after that one (OP6). So a demand goes down the plan with each call, as far as there are effects.
//! Operators below them work in whole batches, which are handed on in parts.
//!
//! Other rows that are computed in vain only cost time. So a LIMIT tells the operators below it how many rows will
//! probably do, and their batches start at that size ([`Ramp`]).

use isochrone_plan::batch::Batch;
use isochrone_plan::node::{Node, NodeOp};
use isochrone_plan::rel::SetOpKind;
use isochrone_plan::{Plan, PlanKind};

/// The demand of a consumer that reads to the end.
pub(crate) const ALL: usize = usize::MAX;

/// The least size of a batch after those that should have been enough.
const LATER_ROWS_MIN: usize = 8;
/// A first batch is at most so many times larger because rows are expected to be dropped. Estimates can be wrong.
const SCALE_MAX: f64 = 8.0;

/// The sizes of batches that may not all be read: first what should be enough, then as much again as there was.
#[derive(Clone, Copy)]
pub(crate) struct Ramp(usize);

impl Ramp {
    pub fn new(wanted: usize) -> Ramp {
        Ramp(wanted.max(1))
    }

    /// The size of the batch after so many rows.
    pub fn after(self, given: usize) -> usize {
        if given < self.0 { self.0 - given } else { given.max(LATER_ROWS_MIN) }
    }
}

/// The rows of an input that should be enough for some of the output, if `factor` of them make one.
pub(crate) fn scaled(rows: usize, factor: f64) -> usize {
    (rows as f64 * factor.min(SCALE_MAX)).round().max(1.0) as usize
}

/// The rows that make some groups of this size. It comes from a count of distinct values, which is seldom as
/// wrong as a condition's estimate. A tenth is added, because one row too few costs a second batch.
pub(crate) fn of_groups(groups: usize, size: f64) -> usize {
    (groups as f64 * (1.0 + (size.min(4.0 * SCALE_MAX) - 1.0) * 1.1)).round().max(1.0) as usize
}

/// What a client still asks for. A limit of 0, or one that no result reaches, stands for all rows.
pub(crate) fn of_client(rows_max: u64, given: u64) -> usize {
    if rows_max == 0 || rows_max > u32::MAX.into() { ALL } else { (rows_max - given) as usize }
}

/// How many rows a node certainly needs from its input in order to give `demand` rows.
pub(crate) fn of_input(node: &Node, demand: usize, plan: &Plan) -> usize {
    let is_root = matches!(&plan.kind, PlanKind::Query { node: root, .. } if root.id == node.id);
    match &node.op {
        // An error in the select list belongs to the row that is fetched.
        NodeOp::Project { .. } if is_root => demand,
        _ if demand == ALL || !node.has_effects => ALL,
        NodeOp::Sort { .. } | NodeOp::Aggregate { .. } | NodeOp::Window { .. } => ALL,
        NodeOp::SetOp { op, .. } if *op != SetOpKind::Union => ALL,
        NodeOp::HashJoin { left, .. } | NodeOp::LoopJoin { left, .. } if !left.has_effects => ALL,
        // One row may have enough partners.
        NodeOp::HashJoin { .. }
        | NodeOp::LoopJoin { .. }
        | NodeOp::LookupJoin { .. }
        | NodeOp::Lateral { .. } => 1,
        _ => demand,
    }
}

/// The same for a LIMIT that has still to skip and to give so many rows.
pub(crate) fn of_limit(demand: usize, skip: u64, rest: Option<u64>) -> usize {
    // WITH TIES reads on after the limit.
    let rows = rest.map_or(demand as u64, |rest| rest.max(1).min(demand as u64));
    usize::try_from(rows.saturating_add(skip)).unwrap_or(ALL)
}

/// The rows that an operator has computed beyond the demand.
#[derive(Default)]
pub(crate) struct Surplus {
    batch: Batch,
    given: usize,
}

impl Surplus {
    /// Gives at most `demand` rows of a new batch, and keeps the others.
    pub fn cut(&mut self, batch: Batch, demand: usize) -> Option<Batch> {
        if batch.len() <= demand {
            return Some(batch);
        }
        *self = Surplus { batch, given: 0 };
        self.take(demand)
    }

    /// Gives at most `demand` of the rows that were kept.
    pub fn take(&mut self, demand: usize) -> Option<Batch> {
        if self.batch.is_empty() {
            return None;
        }
        let end = self.given.saturating_add(demand).min(self.batch.len());
        let part = self.batch.gather(&Vec::from_iter(self.given as u32..end as u32));
        self.given = end;
        if end == self.batch.len() {
            *self = Surplus::default();
        }
        Some(part)
    }
}
