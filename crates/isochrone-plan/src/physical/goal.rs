//! What a consumer asks of the plan of its input.
//!
//! Invariant
//!   GO1  A plan gives as much of the goal's order as it can, whatever that costs, and says how much. One that
//!        gives none of it is the cheapest plan for all rows. So whoever would otherwise sort has two plans to
//!        compare at most.

use isochrone_kv::Lock;

use crate::costs::cost::{Cost, sorting};
use crate::expr::Expr;
use crate::node::{Node, Order, Top};
use crate::rel::SortKey;

/// Rows of a LIMIT whose value is not known.
pub(crate) const LIMIT_UNKNOWN: f64 = 20.0;

/// See the file's head.
#[derive(Clone, Default)]
pub(crate) struct Goal {
    /// These keys are not volatile and have no subqueries.
    pub order: Vec<SortKey>,
    /// Probably only so many rows will be read, if they come in that order.
    pub rows: Option<f64>,
    /// Certainly no more will be read than this, if they come in that order.
    pub top: Option<Top>,
    /// The rows will be locked so: points may lock at once.
    pub lock: Lock,
    /// The rows will be sorted again, so the order of a vector index will do (VX6).
    pub is_approximate: bool,
}

impl Goal {
    /// The goal for an input. Its order ends at the first key that `translate` cannot express there.
    pub fn through(&self, mut translate: impl FnMut(&Expr) -> Option<Expr>) -> Goal {
        let key = |k: &SortKey| Some(SortKey { expr: translate(&k.expr)?, ..*k });
        let order: Vec<SortKey> = self.order.iter().map_while(key).collect();
        Goal {
            rows: self.rows.filter(|_| order.is_empty() == self.order.is_empty()),
            top: self.top.as_ref().filter(|_| order.len() == self.order.len()).cloned(),
            order,
            lock: Lock::None,
            is_approximate: self.is_approximate,
        }
    }

    /// For an input of which about so many rows make one of the output.
    pub fn scaled(self, factor: f64) -> Goal {
        Goal { rows: self.rows.map(|rows| rows * factor), top: None, ..self }
    }

    /// For an operator whose result depends on the order of its input.
    pub fn exact(self) -> Goal {
        Goal { is_approximate: false, ..self }
    }

    /// How many of its keys these begin with.
    pub fn shared_keys(&self, keys: &[SortKey]) -> usize {
        self.order.iter().zip(keys).take_while(|(a, b)| a == b).count()
    }

    /// The part of a plan's rows that will be read.
    pub fn fraction(&self, rows: f64, order: Order) -> f64 {
        // The last group must be read to its end before it can be sorted.
        let rest = if order.keys < self.order.len() { 1.0 / order.groups } else { 0.0 };
        self.rows.map_or(1.0, |wanted| (wanted / rows + rest).min(1.0))
    }

    /// The weight of a plan for this consumer, with the sort that it leaves to do.
    pub fn weigh(&self, cost: Cost, rows: f64, order: Order) -> f64 {
        let fraction = self.fraction(rows, order);
        let unsorted = if order.keys < self.order.len() { rows * fraction } else { 0.0 };
        cost.part(fraction).weight() + sorting(unsorted, rows / order.groups)
    }

    /// The better of two plans that give the same rows; the first if they are equal.
    pub fn better(&self, a: Node, b: Node) -> Node {
        let weight = |node: &Node| self.weigh(node.cost, node.rows, node.order);
        if weight(&b) < weight(&a) { b } else { a }
    }
}
