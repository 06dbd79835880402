//! The plan of a locking clause: one operator locks the rows of all its tables, and then judges them
//! together.

use isochrone_catalog::rows::RowCodec;
use isochrone_kv::Lock;
use isochrone_syntax::parse::locks::RowWait;
use isochrone_types::Error;

use crate::build::{Hint, Planner};
use crate::node::{Exprs, Node, NodeOp};
use crate::rel::{Derivation, Locking, Rel};

/// Which rows to lock, and what they must satisfy if one of them has changed.
#[derive(Debug)]
pub struct LockPlan {
    /// In the order of the FROM clause.
    pub targets: Vec<LockTarget>,
    /// [`Locking::derived`], with the slots of those columns that are in the input.
    pub derived: Vec<(Derivation, Exprs, Vec<Option<usize>>)>,
    /// What must hold after that.
    pub recheck: Exprs,
}

/// A table whose rows are locked.
#[derive(Debug)]
pub struct LockTarget {
    /// Its rows.
    pub codec: RowCodec,
    /// For each of its columns the slot in the input, if it is there. Key columns always are.
    pub slots: Vec<Option<usize>>,
    /// How strongly.
    pub lock: Lock,
    /// What to do about rows that others hold.
    pub wait: RowWait,
}

impl Planner<'_, '_> {
    pub(crate) fn lock(&mut self, input: Rel, locking: Locking, hint: &Hint) -> Result<Node, Error> {
        self.locks = true;
        let skipping = locking.tables.iter().filter(|t| t.wait == RowWait::Skip);
        self.peeked.extend(skipping.filter_map(|t| t.cols.first()));
        let input = self.plan(input, Vec::new(), hint)?;
        let slot = |col| input.cols.iter().position(|c| *c == col);
        let mut targets = Vec::new();
        for t in locking.tables {
            let slots = t.cols.into_iter().map(slot).collect();
            targets.push(LockTarget { codec: RowCodec::new(&t.table)?, slots, lock: t.lock, wait: t.wait });
        }
        let mut derived = Vec::new();
        for (how, exprs, cols) in locking.derived {
            derived.push((how, self.exprs(exprs, &input.cols)?, cols.into_iter().map(slot).collect()));
        }
        let recheck = self.exprs(locking.predicates, &input.cols)?;
        let cost = input.cost + input.rows * 4.0 * targets.len() as f64;
        let plan = Box::new(LockPlan { targets, derived, recheck });
        let (cols, rows, order) = (input.cols.clone(), input.rows, input.order.clone());
        Ok(Node { order, ..self.node(NodeOp::Lock { input: Box::new(input), plan }, cols, rows, cost) })
    }
}
