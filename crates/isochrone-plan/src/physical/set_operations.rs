//! Plans of UNION, INTERSECT and EXCEPT. A union gives an order by merging sides that have it.

use isochrone_types::Error;
use isochrone_types::planner::Rule;

use crate::barrier::is_leakproof;
use crate::costs::cost::{self, Cost};
use crate::expr::{ColId, Expr, Kind};
use crate::node::{Node, NodeOp};
use crate::physical::build::Planner;
use crate::physical::goal::Goal;
use crate::physical::sort::node_keys;
use crate::rel::{Rel, SetOpKind};
use crate::rules::push::{respects_groups, substituted};

impl Planner<'_, '_> {
    pub(crate) fn plan_set_operation(
        &mut self,
        rel: Rel,
        predicates: Vec<Expr>,
        goal: &Goal,
    ) -> Result<Node, Error> {
        let may_merge = !goal.order.is_empty() && self.has_room() && rel.is_pure();
        let Rel::SetOp { op, all, left, left_cols, right, right_cols, cols } = rel else {
            unreachable!("it is called for set operations")
        };
        let is_append = op == SetOpKind::Union && all;
        let moves = |p: &Expr| match op {
            _ if is_append => p.is_plain(),
            SetOpKind::Union => respects_groups(p, &cols, &cols),
            // It will see rows that the operation drops.
            _ => respects_groups(p, &cols, &cols) && is_leakproof(p),
        };
        let (below, above) = self.push(predicates, |p| (self.has_room() && moves(p)).then(|| p.clone()));
        let mut inner = match op {
            SetOpKind::Union => self.before_filter(goal, &above),
            _ => Goal::default(),
        };
        inner = inner.through(|key| (may_merge && matches!(key.kind, Kind::Col(_))).then(|| key.clone()));
        inner.is_approximate &= is_append;
        inner.top.take_if(|_| !is_append || !self.applies(Rule::PushLimits));
        let left = self.plan_side(*left, left_cols, &cols, &below, &inner)?;
        let right = self.plan_side(*right, right_cols, &cols, &below, &inner)?;
        let larger = if left.rows < right.rows { &right } else { &left };
        for (col, own) in cols.iter().zip(&larger.cols) {
            let own = self.col(*own);
            self.estimates.note_copy(*col, &own);
        }
        let startup = left.cost.startup + right.cost.startup;
        let mut node = self.set_operation(op, all, [left, right], cols);
        if let NodeOp::SetOp { merge, .. } = &mut node.op
            && !inner.order.is_empty()
        {
            let slots = inner.order.iter().map(|k| self.physical(k.expr.clone(), &node.cols));
            *merge = node_keys(&inner.order, slots.collect::<Result<Vec<_>, _>>()?);
            node.order = self.order(&inner.order, node.rows);
            node.cost = Cost { startup, ..node.cost.plus(node.rows * cost::PROBE) };
        }
        self.filter(node, above)
    }

    /// One side in the whole order of the goal. The conditions and the goal speak of the operation's `cols`.
    fn plan_side(
        &mut self,
        side: Rel,
        own: Vec<ColId>,
        cols: &[ColId],
        conditions: &[Expr],
        goal: &Goal,
    ) -> Result<Node, Error> {
        let values =
            Vec::from_iter(cols.iter().zip(&own).map(|(c, own)| (*c, Expr::col(*own, self.col(*c).ty))));
        let moved = |e: &Expr| substituted(e, &values).expect("plain expressions can have other columns");
        let (conditions, goal) =
            (conditions.iter().map(moved).collect(), goal.through(|key| Some(moved(key))));
        let plan = if matches!(side, Rel::SetOp { .. }) { Self::plan } else { Self::sort };
        let node = plan(self, side, conditions, &goal)?;
        let node = self.sorted(node, &goal)?;
        self.select(node, own)
    }

    /// Both sides have the output's columns in order.
    pub(crate) fn set_operation(
        &mut self,
        op: SetOpKind,
        all: bool,
        sides: [Node; 2],
        cols: Vec<ColId>,
    ) -> Node {
        let [left, right] = sides.map(Box::new);
        let both = left.rows + right.rows;
        let (rows, cost) = match op {
            SetOpKind::Union => (both, Cost { startup: left.cost.startup, ..left.cost + right.cost }),
            _ => (left.rows, left.cost + right.cost.blocking()),
        };
        let cost = cost.plus(both * if op == SetOpKind::Union && all { cost::EVALUATE } else { cost::BUILD });
        self.node(NodeOp::SetOp { op, all, left, right, merge: Vec::new() }, cols, rows, cost)
    }
}
