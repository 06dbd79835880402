//! Plans of ORDER BY and LIMIT.

use isochrone_types::Error;
use isochrone_types::planner::Method;

use crate::costs::cost::{Cost, sorting};
use crate::expr::{Expr, Kind};
use crate::node::{Node, NodeOp, Order, SortNodeKey};
use crate::physical::build::Planner;
use crate::physical::goal::{Goal, LIMIT_UNKNOWN};
use crate::rel::{Rel, SortKey};

impl Planner<'_, '_> {
    pub(crate) fn plan_sort(&mut self, rel: Rel, predicates: Vec<Expr>, goal: &Goal) -> Result<Node, Error> {
        let Rel::Sort { mut input, mut keys } = rel else { unreachable!("it is called for sorts") };
        keys.retain(|k| !matches!(k.expr.kind, Kind::Const(_)));
        let shared = goal.shared_keys(&keys);
        let own = if shared == goal.order.len() { goal.clone() } else { Goal::default() };
        self.hoist_origin(&mut input, &mut keys)?;
        let own = Goal { order: keys, ..own.exact() };
        let node = match self.sort_nearest(&input, &predicates, &own)? {
            Some(approximate) => {
                let first = self.first_page(&own);
                first.better(self.sort(*input, predicates, &first)?, approximate)
            }
            None => self.sort(*input, predicates, &own)?,
        };
        Ok(Node { order: self.order(&goal.order[..shared], node.rows), ..node })
    }

    /// So many rows are sorted by these keys.
    pub(crate) fn order(&self, keys: &[SortKey], rows: f64) -> Order {
        Order { keys: keys.len(), groups: self.estimates.groups(keys.iter().map(|k| &k.expr), rows) }
    }

    /// The rows of a tree in the whole order of a goal, whose keys may be any expressions.
    pub(crate) fn sort(&mut self, input: Rel, predicates: Vec<Expr>, goal: &Goal) -> Result<Node, Error> {
        let inner = goal.through(|key| key.is_plain().then(|| key.clone()));
        if inner.order.is_empty() {
            let node = self.plan(input, predicates, &inner)?;
            return self.sorted(node, goal);
        }
        let mut ordered = None;
        if let Some(copy) = self.copy(&input) {
            let node = self.plan(copy, predicates.clone(), &inner)?;
            if node.order.keys == 0 {
                return self.sorted(node, goal); // GO1
            }
            ordered = Some(self.sorted(node, goal)?);
        }
        let unordered = |planner: &mut Self| {
            let node = planner.plan(input, predicates, &Goal::default())?;
            planner.sorted(node, goal)
        };
        match ordered {
            Some(ordered) => Ok(goal.better(ordered, self.trial(unordered)?)),
            None => unordered(self),
        }
    }

    /// Puts a sort on a node, as far as its rows do not come in the goal's order.
    pub(crate) fn sorted(&mut self, input: Node, goal: &Goal) -> Result<Node, Error> {
        if input.order.keys >= goal.order.len() {
            return Ok(input);
        }
        let is_incremental = input.order.groups >= 2.0 && self.allows(Method::IncrementalSort);
        let given = if is_incremental { input.order } else { Order::NONE };
        let mut exprs = Vec::from_iter(goal.order.iter().map(|k| k.expr.clone()));
        let input = self.attach(input, &mut exprs)?;
        let group = input.rows / given.groups;
        let kept = goal.rows.filter(|_| goal.top.is_some()).map_or(group, |wanted| group.min(2.0 * wanted));
        let all = input.cost.plus(sorting(input.rows, kept));
        let penalty = if is_incremental { 0.0 } else { self.penalty(Method::Sort) };
        let cost = Cost { startup: all.part(1.0 / given.groups).total, ..all }.penalized(penalty);
        let (presorted, top) = (exprs[..given.keys].to_vec(), goal.top.clone());
        let (order, keys) = (self.order(&goal.order, input.rows), node_keys(&goal.order, exprs));
        Ok(Node {
            cost,
            order,
            ..self.over(input, |input| NodeOp::Sort { input, keys, top, presorted, is_page: false })
        })
    }

    pub(crate) fn plan_limit(&mut self, rel: Rel, predicates: Vec<Expr>, goal: &Goal) -> Result<Node, Error> {
        let Rel::Limit { input, limit, offset, mut ties } = rel else {
            unreachable!("it is called for limits")
        };
        let given = limit.as_ref().map_or(f64::INFINITY, |e| self.estimates.count(e, LIMIT_UNKNOWN));
        let skipped = offset.as_ref().map(|e| self.estimates.count(e, 0.0));
        let skipped = skipped.filter(|rows| rows.is_finite()).unwrap_or(0.0);
        let limit = limit.map(|e| self.count(e)).transpose()?;
        let offset = offset.map(|e| self.count(e)).transpose()?;
        let is_exact = ties.is_empty() && !limit.iter().chain(&offset).any(Expr::is_volatile);
        let inner = Goal {
            rows: Some((given + skipped).max(1.0)).filter(|rows| rows.is_finite()),
            top: limit.clone().filter(|_| is_exact).map(|limit| (limit, offset.clone())),
            ..Goal::default()
        };
        let shared = if let Rel::Sort { keys, .. } = &*input { goal.shared_keys(keys) } else { 0 };
        let mut input = self.plan(*input, Vec::new(), &inner)?;
        crate::physical::nearest::mark_page(&mut input);
        let input = self.attach(input, &mut ties)?;
        let up_to = |rows: f64| input.cost.part(rows / input.rows);
        let cost = Cost { startup: up_to(skipped).total, ..up_to(skipped + given) };
        let rows = given.min(input.rows - skipped).max(1.0);
        let order = self.order(&goal.order[..shared], rows);
        let node = self.over(input, |input| NodeOp::Limit { input, limit, offset, ties });
        self.filter(Node { rows, cost, order, ..node }, predicates)
    }
}

/// Sort keys with their physical expressions.
pub(crate) fn node_keys(keys: &[SortKey], exprs: impl IntoIterator<Item = Expr>) -> Vec<SortNodeKey> {
    let key = |(k, expr): (&SortKey, Expr)| SortNodeKey { expr, desc: k.desc, nulls_first: k.nulls_first };
    keys.iter().zip(exprs).map(key).collect()
}
