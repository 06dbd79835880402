//! Plans of joins. A tree is taken apart (`flatten`), weighed (`graph`) and put in order (`search`). This file makes
//! the operators for the path that was chosen.

mod early;
mod flatten;
mod graph;
mod search;

use std::collections::BTreeSet;

use isochrone_types::Error;
use isochrone_types::planner::Rule;

use self::flatten::{Flat, Origin};
use self::search::{How, Path, Search, Step};
use crate::costs::cost::{self, Cost};
use crate::expr::{Expr, Kind};
use crate::node::{Node, NodeOp};
use crate::physical::access::TableRef;
use crate::physical::build::Planner;
use crate::physical::goal::Goal;
use crate::rel::{JoinKind, Rel};
use crate::rules::equalities::{close_over_constants, compare_constants};

impl Planner<'_, '_> {
    /// Plans a tree of joins, or one relation with the subqueries of its conditions.
    pub(crate) fn plan_joins(&mut self, rel: Rel, predicates: Vec<Expr>, goal: &Goal) -> Result<Node, Error> {
        let Flat { mut items, conditions, is_stored, .. } = self.flatten(rel, predicates, goal)?;
        let mut conjuncts = Vec::new();
        conditions.into_iter().for_each(|c| c.into_conjuncts(&mut conjuncts));
        let mut tests = Vec::new();
        if self.applies(Rule::DeriveEqualities) {
            close_over_constants(&mut conjuncts);
            let own =
                items.iter().filter(|item| item.kind == JoinKind::Inner).flat_map(|item| &item.predicates);
            tests = compare_constants(&Vec::from_iter(own.chain(&conjuncts)));
        }
        let mut is_guarded = false;
        let (mut plain, mut late): (Vec<Expr>, Vec<Expr>) = conjuncts.into_iter().partition(|p| {
            is_guarded |= items.len() == 1 && p.has_subquery();
            p.is_plain() && !p.is_row_constant() && !(is_guarded && p.is_risky())
        });
        let shared = match items.len() > 1 && !late.is_empty() {
            true => early::distribute(&mut late, &mut items, &plain, is_stored && self.has_room()),
            false => Vec::new(),
        };
        let goal = match shared.is_empty() && late.iter().all(Expr::is_row_constant) {
            true => goal,
            false => &self.before_filter(goal, &[&shared[..], &late].concat()),
        };
        let node = if let [only] = &mut items[..] {
            plain.splice(..0, only.predicates.drain(..));
            match self.table_ref(&only.rel) {
                Some(t) => self.plan_table(&t, &plain, goal)?,
                None if matches!(only.rel, Rel::Table { .. }) => {
                    self.plan_hierarchy(only.rel.take(), plain, goal)?
                }
                None => self.plan(only.rel.take(), plain, goal)?,
            }
        } else {
            self.estimates.has_choice.set(true);
            let graph = self.graph(items, plain)?;
            let mut search = Search::new(self, graph, shared);
            let best = search.run(goal)?;
            let node = search.build(best)?;
            late.splice(..0, search.waiting);
            node
        };
        // They would save the read of a row by its key no more than they cost.
        if !matches!(&node.op, NodeOp::Scan(scan) if scan.point && scan.rows <= 1.0) {
            late.append(&mut tests);
        }
        self.filter(node, late)
    }

    pub(crate) fn plan_full_join(
        &mut self,
        rel: Rel,
        predicates: Vec<Expr>,
        _: &Goal,
    ) -> Result<Node, Error> {
        let Rel::Join { kind, left, right, on } = rel else { unreachable!("it is called for joins") };
        let (left, right, on) = (self.plan_whole(*left)?, self.plan_whole(*right)?, self.conditions(on)?);
        let cost =
            left.cost.plus(left.rows * cost::PROBE) + right.cost.plus(right.rows * cost::BUILD).blocking();
        let rows = left.rows.max(right.rows);
        let node = self.pair(kind, [left, right], on, true)?;
        self.filter(Node { rows, cost, ..node }, predicates)
    }

    /// Joins by hash if it may and can, and else by a loop. The caller gives the node its estimates.
    fn pair(
        &mut self,
        kind: JoinKind,
        sides: [Node; 2],
        on: Vec<Expr>,
        may_hash: bool,
    ) -> Result<Node, Error> {
        let [left, right] = sides;
        let is_key = |p: &Expr| p.equated(&right.cols).is_some_and(|(_, outer)| outer.refers_to(&left.cols));
        let hashes = may_hash && on.iter().any(is_key);
        // A side that is the same at each opening is hashed once for all of them.
        if kind == JoinKind::Inner && hashes && left.invariant && !right.invariant && left.order.keys == 0 {
            return self.join_by_row(kind, right, left, on);
        }
        let needs_apply = |e: &Expr| match &e.kind {
            Kind::Sub(sub) => sub.rel.is_correlated(),
            other => matches!(other, Kind::NextVal(_) | Kind::SetVal(..) | Kind::Waiting(..)),
        };
        let by_row = hashes && right.invariant && !left.invariant || on.iter().any(|p| p.any(&needs_apply));
        if by_row && kind != JoinKind::Full {
            return self.join_by_row(kind, left, right, on);
        }
        let (mut left_keys, mut right_keys, mut residual) = (Vec::new(), Vec::new(), Vec::new());
        for p in on {
            match p.equated(&right.cols).filter(|_| hashes && is_key(&p)) {
                Some((inner, outer)) => {
                    left_keys.push(self.physical(outer.clone(), &left.cols)?);
                    right_keys.push(self.physical(inner.clone(), &right.cols)?);
                }
                None => residual.push(p),
            }
        }
        let (cols, planned) = ([&left.cols[..], &right.cols].concat(), self.subs.len());
        let (residual, keeps_order) = (self.conjunction(residual, &cols)?, left.order.keys > 0);
        if let Some(condition) = &residual {
            // The join runs a subquery when the first pair of rows reaches it.
            condition.visit_own(&mut |e| match e.kind {
                Kind::SubValue(n, ..) if n >= planned => self.subs[n].lazy = true,
                _ => {}
            });
        }
        let (left, right) = (Box::new(left), Box::new(right));
        let op = match hashes {
            true => NodeOp::HashJoin { kind, left, right, left_keys, right_keys, keeps_order, residual },
            false => NodeOp::LoopJoin { kind, left, right, residual },
        };
        Ok(self.node(op, cols, 1.0, Cost::default()))
    }

    fn lookup_join(
        &mut self,
        kind: JoinKind,
        left: Node,
        t: &TableRef,
        conditions: &[&Expr],
    ) -> Result<Node, Error> {
        let access = self.lookup(t, conditions).expect("the search has found this lookup");
        let (scan, own, residual) = self.scan(t, &access, conditions, &left.cols)?;
        let cols = [&left.cols[..], &own].concat();
        let (residual, scan) = (self.conjunction(residual, &cols)?, Box::new(scan));
        Ok(Node { cols, ..self.over(left, |left| NodeOp::LookupJoin { kind, left, scan, residual }) })
    }
}

impl Search<'_, '_, '_> {
    fn build(&mut self, number: usize) -> Result<Node, Error> {
        let path = self.paths[number];
        let leaf = &mut self.graph.leaves[path.leaf()];
        let mut read = || leaf.node.take().expect("each leaf is read once");
        match path.step {
            Step::Read => Ok(read()),
            Step::Drive => Ok(self.drivers.remove(&path.leaf()).expect("a driver has been planned")),
            Step::Distinct => {
                let input = read();
                let (cols, exprs): (Vec<_>, _) = leaf.distinct.iter().cloned().unzip();
                let keys = self.planner.project(input, cols.clone(), exprs)?;
                self.planner.distinct(keys, &cols, &[])
            }
            Step::Join { left, right, kind, how } => {
                let outer = self.build(left)?;
                let node = self.join(outer, right, (kind, how), &path)?;
                self.filter_early(node, &path)
            }
        }
    }

    fn join(
        &mut self,
        outer: Node,
        right: usize,
        (kind, how): (JoinKind, How),
        path: &Path,
    ) -> Result<Node, Error> {
        let (inner_set, n, width) = (self.paths[right].set, self.paths[right].leaf(), outer.cols.len());
        let outer_set = path.set & !inner_set;
        let mut node = match how {
            How::Lookup => {
                let leaf = &self.graph.leaves[n];
                let conditions = Vec::from_iter(leaf.predicates.iter().chain(self.graph.on(outer_set, n)));
                let table = leaf.table.as_ref().expect("it is a table");
                let node = self.planner.lookup_join(kind, outer, table, &conditions)?;
                self.planner.filter(node, leaf.later.clone())?
            }
            How::Rerun => {
                let plan = self.reruns.remove(&self.key(outer_set, n)).flatten();
                let (inner, outers) = plan.expect("the search has planned it");
                self.planner.for_each_row(kind, outer, inner, &outers)?
            }
            How::Hash | How::Loop => {
                // The columns of one class are equal within each side already.
                let mut classes = BTreeSet::new();
                let between = self.graph.conditions.iter().filter(|c| c.joins(outer_set, inner_set));
                let between = between.filter(|c| c.class.is_none_or(|class| classes.insert(class)));
                let on = match kind {
                    JoinKind::Inner => between.map(|c| c.expr.clone()).collect(),
                    _ => self.graph.leaves[n].on.clone(),
                };
                let inner = self.build(right)?;
                self.planner.pair(kind, [outer, inner], on, how == How::Hash)?
            }
        };
        let estimated = |node| Node { rows: path.rows, cost: path.cost, order: path.order, ..node };
        if kind != JoinKind::Inner && self.graph.leaves[n].origin == Origin::Subquery {
            // Copies of the subquery share its column ids, so those must not be seen above the join.
            let cols = node.cols[..width].to_vec();
            node = self.planner.select(estimated(node), cols)?;
        } else if kind != JoinKind::Inner {
            let after =
                self.graph.conditions.iter().filter(|c| c.set == inner_set || c.joins(outer_set, inner_set));
            node = self.planner.filter(estimated(node), after.map(|c| c.expr.clone()).collect())?;
        }
        Ok(estimated(node))
    }
}
