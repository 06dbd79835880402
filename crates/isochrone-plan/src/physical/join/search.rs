//! Chooses the order and the methods of joins.
//!
//! With statistics, up to [`EXHAUSTIVE_MAX`] leaves get the cheapest tree, by dynamic programming over their
//! subsets. Otherwise the next leaf is the one that gives the fewest rows. Leaves that no condition connects are
//! joined only where nothing else is left.
//!
//! Every join keeps the order of its left side. So for an order or for the first rows, the search runs once more
//! from each leaf that can drive it, and counts only the part of the work that will be done.

use std::collections::BTreeMap;

use isochrone_syntax::compile;
use isochrone_types::Error;
use isochrone_types::planner::{Method, Rule};

use super::flatten::Origin;
use super::graph::{Graph, Set, members};
use crate::barrier::is_leakproof;
use crate::batch::LOOKUP_ROWS;
use crate::costs::cost::{self, Cost};
use crate::expr::Expr;
use crate::node::{Node, NodeOp, Order};
use crate::physical::access::cheapest;
use crate::physical::build::Planner;
use crate::physical::correlated::Outers;
use crate::physical::goal::Goal;
use crate::rel::JoinKind;

/// Leaves of which every order is tried. The work grows as 3 to that power.
const EXHAUSTIVE_MAX: usize = 10;
/// Of handing on a joined row, and of preparing a lookup.
const OUTPUT_COST: f64 = 0.3;
const LOOKUP_COST: f64 = 2.0;
/// Rows that a side of a nested loop counts at least: too low an estimate costs most there.
const LOOP_ROWS_MIN: f64 = 10.0;
/// A leaf runs anew for each outer row only if that row's keys make it so many times cheaper.
const KEYED_GAIN_MIN: f64 = 4.0;

/// How two sides are joined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum How {
    Hash,
    Loop,
    /// The right side is a table, whose keys are looked up in batches.
    Lookup,
    /// The right side is planned with the conditions inside it, and runs for each row.
    Rerun,
}

/// The last step of a path. Other paths are given by their numbers.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// All rows of its leaf.
    Read,
    /// The distinct keys of its leaf.
    Distinct,
    /// The rows of its leaf in the goal's order.
    Drive,
    Join {
        left: usize,
        right: usize,
        kind: JoinKind,
        how: How,
    },
}

/// A way to join a set.
#[derive(Clone, Copy)]
pub(super) struct Path {
    pub set: Set,
    pub step: Step,
    pub rows: f64,
    pub cost: Cost,
    pub order: Order,
    /// The part of its rows that will be read.
    fraction: f64,
}

impl Path {
    fn weight(&self) -> f64 {
        self.cost.part(self.fraction).weight()
    }

    pub fn leaf(&self) -> usize {
        self.set.trailing_zeros() as usize
    }
}

/// The best path for each set, if it can be joined.
type Table = Vec<Option<usize>>;

pub(super) struct Search<'s, 'p, 'a> {
    pub planner: &'s mut Planner<'p, 'a>,
    pub graph: Graph,
    /// The first ones read the leaves of their numbers.
    pub paths: Vec<Path>,
    /// The plans of [`Step::Drive`], by leaf.
    pub drivers: BTreeMap<usize, Node>,
    /// By leaf and by the neighbors that give it keys: the work for one row and the latency of a batch.
    lookups: BTreeMap<(usize, Set), Option<(Cost, f64)>>,
    /// In the same way: the plans of [`How::Rerun`].
    pub reruns: BTreeMap<(usize, Set), Option<(Node, Outers)>>,
    /// Conditions with subqueries that no operator has taken yet.
    pub waiting: Vec<Expr>,
    /// For each leaf the path with which it joins as an inner one, if it can.
    starts: Vec<Option<usize>>,
}

impl<'s, 'p, 'a> Search<'s, 'p, 'a> {
    pub fn new(planner: &'s mut Planner<'p, 'a>, graph: Graph, waiting: Vec<Expr>) -> Self {
        let mut paths = Vec::from_iter(graph.leaves.iter().enumerate().map(|(n, leaf)| {
            let (rows, cost) =
                leaf.node.as_ref().map_or((1.0, Cost::default()), |node| (node.rows, node.cost));
            Path { set: 1 << n, step: Step::Read, rows, cost, order: Order::NONE, fraction: 1.0 }
        }));
        let mut starts = Vec::new();
        for (n, leaf) in graph.leaves.iter().enumerate() {
            if leaf.distinct.is_empty() {
                starts.push((leaf.needs == 0).then_some(n));
                continue;
            }
            let cost = paths[n].cost.plus(paths[n].rows * cost::BUILD);
            starts.push(Some(paths.len()));
            paths.push(Path { step: Step::Distinct, rows: leaf.factor, cost, ..paths[n] });
        }
        let (drivers, lookups, reruns) = Default::default();
        Search { planner, graph, paths, drivers, lookups, reruns, waiting, starts }
    }

    fn keep(&mut self, path: Path) -> usize {
        self.paths.push(path);
        self.paths.len() - 1
    }

    /// The best path for all leaves (GO1).
    pub fn run(&mut self, goal: &Goal) -> Result<usize, Error> {
        let (all, drivers) = (self.graph.all(), self.find_drivers(goal)?);
        let starts = Vec::from_iter(self.starts.iter().flatten().copied());
        // The cost of a computed table depends on the keys that reach it, which only the greedy order minds.
        let has_virtual = self.graph.leaves.iter().flat_map(|leaf| &leaf.node).any(Node::is_virtual);
        let mut found = None;
        if self.planner.estimates.informed && self.graph.leaves.len() <= EXHAUSTIVE_MAX && !has_virtual {
            for crosses in [false, true] {
                let whole = self.exhaustively(&starts, None, crosses)?;
                let first = self.exhaustively(&drivers, Some(&whole), crosses)?;
                found = first[all as usize].or(whole[all as usize]);
                if found.is_some() {
                    break;
                }
            }
        } else if let Some(start) = self.smallest(if drivers.is_empty() { &starts } else { &drivers }, all) {
            found = Some(self.greedily(start, &starts)?);
        }
        found.ok_or_else(|| Error::internal("the relations of a join cannot be put in order"))
    }

    /// The paths that a join can begin with to give the goal's order or its first rows.
    fn find_drivers(&mut self, goal: &Goal) -> Result<Vec<usize>, Error> {
        let (rows, mut drivers) = (self.graph.rows(self.graph.all()), Vec::new());
        for n in 0..self.graph.leaves.len() {
            let Some(mut path) = self.starts[n].map(|start| self.paths[start]) else { continue };
            if !goal.order.is_empty() {
                let Some(node) = self.ordered(n, goal, path.rows / rows)? else { continue };
                path = Path { step: Step::Drive, cost: node.cost, order: node.order, ..path };
                self.drivers.insert(n, node);
            }
            path.fraction = goal.fraction(rows, path.order);
            if path.fraction < 1.0 {
                // The rows that find partners need not be spread evenly.
                let wasted = (path.rows - rows).max(0.0) * path.fraction;
                let prices = self.planner.estimates.prices;
                let skew = rows * self.skew(goal, path.order);
                path.cost = path.cost.penalized(wasted * prices.point + skew * prices.fetch);
            }
            if path.fraction < 1.0 || path.order.keys > 0 {
                drivers.push(self.keep(path));
            }
        }
        Ok(drivers)
    }

    /// A group that must still be sorted is read to its end, and the first may be the largest. Gives the part
    /// of the rows by which that one exceeds the average.
    fn skew(&self, goal: &Goal, order: Order) -> f64 {
        if order.keys == 0 || order.keys >= goal.order.len() {
            return 0.0;
        }
        let parts = goal.order[..order.keys].iter().map(|key| self.planner.estimates.commonest(&key.expr));
        (parts.product::<f64>() - 1.0 / order.groups).max(0.0)
    }

    /// A leaf in the order of the goal's first keys. About `factor` of its rows make one of the join.
    fn ordered(&mut self, n: usize, goal: &Goal, factor: f64) -> Result<Option<Node>, Error> {
        let (graph, leaf) = (&self.graph, &self.graph.leaves[n]);
        let mut own = goal.through(|key| {
            let equal =
                graph.classes.iter().filter(|class| class.iter().any(|col| col.is_same(key))).flatten();
            std::iter::once(key).chain(equal).find(|e| e.is_over(&leaf.cols)).cloned()
        });
        let keeps_rows = graph.conditions.is_empty()
            && graph.leaves.iter().enumerate().all(|(other, leaf)| other == n || leaf.kind == JoinKind::Left);
        let top = own.top.take().filter(|_| keeps_rows && self.planner.applies(Rule::PushLimits));
        let own = Goal { top, ..own.scaled(factor) };
        // A sort would compute its keys for rows that the join drops.
        let may_sort =
            own.rows.is_some() && (own.top.is_some() || own.order.iter().all(|k| is_leakproof(&k.expr)));
        let rel = leaf.rel.as_ref().filter(|_| !own.order.is_empty() && leaf.origin == Origin::From);
        let Some(rel) = rel.and_then(|rel| self.planner.copy(rel)) else { return Ok(None) };
        // It begins where the rows of the join do, as on a later page.
        let restrictions = graph.restrictions(&own.order[0].expr);
        let plan = if may_sort { Planner::sort } else { Planner::plan };
        let node = self.planner.trial(|planner| plan(planner, rel, restrictions, &own))?;
        Ok((node.order.keys > 0).then_some(node))
    }

    /// Joins every set, with one of the `starts` leftmost. Right sides come from `rights`, if it is given.
    fn exhaustively(
        &mut self,
        starts: &[usize],
        rights: Option<&Table>,
        crosses: bool,
    ) -> Result<Table, Error> {
        let all = self.graph.all() as usize;
        let mut table: Table = vec![None; all + 1];
        starts.iter().for_each(|start| table[self.paths[*start].set as usize] = Some(*start));
        for set in (1..=all).filter(|set| !set.is_power_of_two() && !starts.is_empty()) {
            compile::step();
            let (mut best, mut rows) = (None::<Path>, None);
            let subsets = std::iter::successors(Some(set), |right| Some(right.checked_sub(1)? & set));
            for right in subsets.skip(1) {
                let (Some(left), inner) = (table[set & !right], rights.unwrap_or(&table)[right]) else {
                    continue;
                };
                if inner.is_none() && !right.is_power_of_two()
                    || !crosses && self.graph.neighbors(right as Set) & self.paths[left].set == 0
                {
                    continue;
                }
                let rows = *rows.get_or_insert_with(|| self.graph.rows(set as Set));
                let path = self.extend(left, right as Set, inner, rows)?;
                best = cheapest(best.into_iter().chain(path), Path::weight);
            }
            table[set] = best.map(|path| self.keep(path));
        }
        Ok(table)
    }

    fn smallest(&self, paths: &[usize], within: Set) -> Option<usize> {
        cheapest(paths.iter().copied().filter(|p| self.paths[*p].set & within != 0), |p| self.paths[*p].rows)
    }

    fn greedily(&mut self, start: usize, starts: &[usize]) -> Result<usize, Error> {
        let all = self.graph.all();
        let mut joined = self.grow(start, all)?;
        while let rest = all & !self.paths[joined].set
            && let Some(start) = self.smallest(starts, rest)
        {
            let other = self.grow(start, rest)?;
            joined = self.join_greedily(joined, self.paths[other].set, Some(other))?;
            joined = self.grow(joined, all)?;
        }
        Ok(joined)
    }

    /// Adds to a path all leaves of a set that are connected with it.
    fn grow(&mut self, mut joined: usize, within: Set) -> Result<usize, Error> {
        loop {
            compile::step();
            let (graph, set) = (&self.graph, self.paths[joined].set);
            let is_ready = |n: &usize| self.starts[*n].is_some() || graph.leaves[*n].needs & !set == 0;
            let ready = members(graph.neighbors(set) & within & !set).filter(is_ready);
            let Some((n, _)) = cheapest(ready.map(|n| (n, graph.rows(set | 1 << n) as f32)), |next| next.1)
            else {
                return Ok(joined);
            };
            joined = self.join_greedily(joined, 1 << n, self.starts[n])?;
        }
    }

    /// [`Search::extend`], or a hash join that builds what is joined so far.
    fn join_greedily(&mut self, left: usize, right: Set, inner: Option<usize>) -> Result<usize, Error> {
        let so_far = self.paths[left];
        let rows = self.graph.rows(so_far.set | right);
        let is_virtual = members(right).flat_map(|n| &self.graph.leaves[n].node).any(Node::is_virtual);
        let swaps = so_far.order.keys == 0
            && so_far.fraction == 1.0
            && !is_virtual
            && self.has_key(so_far.set, right);
        let swapped = inner.filter(|inner| swaps && so_far.rows < self.paths[*inner].rows);
        let swapped = swapped.map(|inner| self.pair(inner, left, JoinKind::Inner, true, rows));
        let best = cheapest(self.extend(left, right, inner, rows)?.into_iter().chain(swapped), Path::weight);
        best.map(|path| self.keep(path)).ok_or_else(|| Error::internal("a relation cannot be joined"))
    }

    fn has_key(&self, left: Set, right: Set) -> bool {
        self.graph.conditions.iter().any(|c| c.is_hash_key(left, right))
    }

    /// The best way to join a set to a path. `inner`: the set's own path, if it can be an inner join's side.
    fn extend(
        &mut self,
        left: usize,
        right: Set,
        inner: Option<usize>,
        rows: f64,
    ) -> Result<Option<Path>, Error> {
        let outer = self.paths[left];
        let paired =
            inner.map(|inner| self.pair(left, inner, JoinKind::Inner, self.has_key(outer.set, right), rows));
        let n = right.trailing_zeros() as usize;
        let leaf = &self.graph.leaves[n];
        if !right.is_power_of_two() || leaf.needs & !outer.set != 0 {
            return Ok(paired);
        }
        let kind = leaf.kind;
        let special = (kind != JoinKind::Inner)
            .then(|| self.pair(left, n, kind, leaf.on.iter().any(|p| p.equated(&leaf.cols).is_some()), rows));
        let keyed = match self.lookup(&outer, n) {
            Some(cost) => Some((How::Lookup, cost)),
            None => self.rerun(&outer, n)?.map(|cost| (How::Rerun, cost)),
        };
        let keyed = keyed.map(|(how, cost)| self.path(left, n, (kind, how), cost, rows));
        Ok(cheapest([special, paired, keyed].into_iter().flatten(), Path::weight))
    }

    /// `cost`: of all but the left side.
    fn path(&self, left: usize, right: usize, (kind, how): (JoinKind, How), cost: Cost, rows: f64) -> Path {
        let outer = self.paths[left];
        let penalty =
            self.planner.penalty(if how == How::Hash { Method::HashJoin } else { Method::NestLoop });
        let cost = (outer.cost + cost).plus(rows * OUTPUT_COST).penalized(penalty);
        Path {
            set: outer.set | self.paths[right].set,
            step: Step::Join { left, right, kind, how },
            rows,
            cost,
            ..outer
        }
    }

    /// A join that reads its right side once, and keeps it.
    fn pair(&self, left: usize, right: usize, kind: JoinKind, has_key: bool, rows: f64) -> Path {
        let (l, r) = (&self.paths[left], &self.paths[right]);
        let hashes =
            has_key && (self.planner.allows(Method::HashJoin) || !self.planner.allows(Method::NestLoop));
        let (how, matching) = match hashes {
            true => (How::Hash, l.rows * cost::PROBE),
            false => (How::Loop, l.rows.max(LOOP_ROWS_MIN) * r.rows.max(LOOP_ROWS_MIN)),
        };
        self.path(left, right, (kind, how), r.cost.plus(r.rows * cost::BUILD).blocking().plus(matching), rows)
    }

    /// Under which a leaf's plan for the rows of a set is kept.
    pub fn key(&self, outer: Set, n: usize) -> (usize, Set) {
        (n, outer & self.graph.neighbors(1 << n))
    }

    fn lookup(&mut self, outer: &Path, n: usize) -> Option<Cost> {
        let (key, leaf) = (self.key(outer.set, n), &self.graph.leaves[n]);
        let (work, latency) = (*self.lookups.entry(key).or_insert_with(|| {
            let conditions = Vec::from_iter(leaf.predicates.iter().chain(self.graph.on(outer.set, n)));
            let table = leaf.table.as_ref().filter(|_| !leaf.on.iter().any(Expr::has_subquery))?;
            let access = self.planner.lookup(table, &conditions)?;
            let read = if leaf.kind.stops_at_match() { 1.0 / access.rows } else { 1.0 };
            Some((access.work.part(read).plus(access.rows * leaf.later_cost), access.latency))
        }))?;
        Some(
            work.plus(LOOKUP_COST + latency / LOOKUP_ROWS as f64).times(outer.rows)
                + Cost::of(latency).blocking(),
        )
    }

    fn rerun(&mut self, outer: &Path, n: usize) -> Result<Option<Cost>, Error> {
        let (key, leaf) = (self.key(outer.set, n), &self.graph.leaves[n]);
        let is_only_way = leaf.origin == Origin::Value;
        let whole = self.paths[n].cost;
        let may_pay = outer.rows * outer.fraction * cost::OPEN < whole.weight();
        let is_tried = leaf.table.is_some() && !leaf.on.iter().any(Expr::has_subquery);
        let Some(rel) = leaf.rel.as_ref().filter(|_| is_only_way || may_pay && !is_tried) else {
            return Ok(None);
        };
        if !self.reruns.contains_key(&key) {
            let on = Vec::from_iter(self.graph.on(outer.set, n).into_iter().cloned());
            // An outer row cannot narrow a key that has one value already.
            let is_settled =
                |p: &Expr| p.equated(&leaf.cols).is_some_and(|(own, _)| leaf.constant(own).is_some());
            let rel = match is_only_way {
                true => Some(rel.clone()),
                false if on.iter().all(is_settled) || on.iter().any(Expr::is_volatile) => None,
                false => self.planner.copy(rel),
            };
            let rel = rel
                .map(|rel| rel.filtered(on))
                .map(|rel| if leaf.kind.stops_at_match() { rel.limited(1) } else { rel });
            let plan =
                rel.map(|rel| self.planner.trial(|planner| planner.plan_correlated(rel))).transpose()?;
            let gains =
                |cost: Cost| (cost.weight() + cost.shared - whole.shared) * KEYED_GAIN_MIN < whole.weight();
            let plan = plan.filter(|(node, _)| is_only_way || gains(self.planner.batched(node).0));
            self.reruns.insert(key, plan);
        }
        Ok(self.reruns[&key].as_ref().map(|(node, _)| {
            let (each, latency) = self.planner.batched(node);
            let cost = each.plus(cost::OPEN).times(outer.rows) + Cost::of(latency).blocking();
            // No statistics say how many groups pass HAVING, so the runs may not end early.
            let may_run_for_all = !is_only_way && leaf.kind != JoinKind::Left && filters_groups(node);
            if may_run_for_all { cost.blocking() } else { cost }
        }))
    }
}

fn filters_groups(node: &Node) -> bool {
    matches!(&node.op, NodeOp::Filter { input, .. } if matches!(input.op, NodeOp::Aggregate { .. }))
        || node.inputs().into_iter().any(filters_groups)
}
