//! The order of inner joins.
//!
//! With statistics, up to [`EXHAUSTIVE_MAX`] relations get the cheapest tree, by dynamic programming over their subsets. Otherwise
//! the order is greedy: from the smallest relation on, the next is the one that gives the fewest rows. Either way, relations that
//! no condition connects are joined last, and each condition is applied as soon as its relations are there.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_syntax::compile;
use isochrone_types::Error;

use crate::access::{Access, TableRef};
use crate::build::{Hint, Planner};
use crate::estimate::selectivity;
use crate::expr::{ColId, Comparison, Expr, Kind};
use crate::join::hash_cost;
use crate::node::Node;
use crate::rel::JoinKind;

/// Relations of which every order is tried. The work grows as 3 to that power.
pub(crate) const EXHAUSTIVE_MAX: usize = 10;
/// Of handing on a joined row.
const OUTPUT_COST: f64 = 0.3;
/// Rows that a side of a nested loop counts at least: too low an estimate costs most there.
const LOOP_ROWS_MIN: f64 = 10.0;

/// Some relations of a join, one bit for each.
type Set = u128;

/// A relation of a join.
pub(crate) struct Leaf {
    pub cols: BTreeSet<ColId>,
    pub table: Option<TableRef>,
    /// Predicates over this leaf alone.
    pub predicates: Vec<Expr>,
    pub node: Option<Node>,
}

/// A condition over several relations.
pub(crate) struct Condition {
    pub expr: Expr,
    /// What follows from it for single relations, and is among their predicates.
    pub implied: Vec<Expr>,
    set: Set,
    /// Of an equality: the relations of its sides.
    sides: Option<[Set; 2]>,
    /// The part of the pairs that it keeps; `None` without statistics.
    part: Option<f64>,
    done: bool,
}

impl Condition {
    pub fn new(expr: Expr, set: Set) -> Condition {
        Condition { expr, implied: Vec::new(), set, sides: None, part: None, done: false }
    }

    fn connects(&self, a: Set, b: Set) -> bool {
        self.set & a != 0 && self.set & b != 0
    }

    fn is_within(&self, set: Set) -> bool {
        self.set & !set == 0
    }

    fn is_hash_key(&self, a: Set, b: Set) -> bool {
        self.sides.is_some_and(|[x, y]| (x & !a) | (y & !b) == 0 || (x & !b) | (y & !a) == 0)
    }
}

/// Relations that are joined.
struct Joined {
    node: Node,
    set: Set,
    cols: BTreeSet<ColId>,
}

/// The cheapest way to join a set.
#[derive(Clone, Copy)]
struct Best {
    cost: f64,
    rows: f64,
    /// The relations of its left side; none for a single relation.
    left: Set,
}

struct Graph {
    leaves: Vec<Leaf>,
    conditions: Vec<Condition>,
    /// Of each leaf: its rows, and those before its predicates.
    rows: Vec<f64>,
    totals: Vec<f64>,
}

impl Graph {
    fn take(&mut self, leaf: usize) -> Joined {
        let node = self.leaves[leaf].node.take().expect("each leaf is taken once");
        Joined { node, set: 1 << leaf, cols: self.leaves[leaf].cols.clone() }
    }

    fn members(&self, set: Set) -> impl Iterator<Item = usize> + use<> {
        (0..self.leaves.len()).filter(move |i| set & (1 << i) != 0)
    }
}

impl Planner<'_, '_> {
    /// Joins the leaves under the conditions.
    pub(crate) fn order_joins(
        &mut self,
        mut leaves: Vec<Leaf>,
        conditions: Vec<Condition>,
    ) -> Result<Node, Error> {
        if let [only] = leaves.as_mut_slice() {
            return Ok(only.node.take().expect("a leaf has its node"));
        }
        let rows: Vec<f64> = leaves.iter().map(|l| l.node.as_ref().map_or(1.0, |n| n.rows)).collect();
        let total =
            |(l, rows): (&Leaf, &f64)| l.table.as_ref().map_or(*rows, |t| self.estimates.rows(&t.table));
        let totals = leaves.iter().zip(&rows).map(total).collect();
        // The cost of a computed table depends on the keys that reach it, which only the greedy order minds.
        let exhaustive = self.estimates.informed
            && leaves.len() <= EXHAUSTIVE_MAX
            && !leaves.iter().flat_map(|l| &l.node).any(Node::is_virtual);
        let mut graph = Graph { leaves, conditions, rows, totals };
        if self.estimates.informed {
            self.weigh(&mut graph);
        }
        let components = if exhaustive { self.exhaustively(&mut graph)? } else { self.greedily(&mut graph)? };
        let mut components = components.into_iter();
        let mut all = components.next().expect("a join has a relation");
        for next in components {
            all = self.combine(&mut graph, all, next, None)?;
        }
        debug_assert!(graph.conditions.iter().all(|c| c.done), "every condition is applied somewhere");
        Ok(all.node)
    }

    /// Gives each condition its sides and its selectivity.
    fn weigh(&self, graph: &mut Graph) {
        let Graph { leaves, conditions, totals, .. } = graph;
        let set_of = |e: &Expr| -> Set {
            let mut cols = BTreeSet::new();
            e.columns(&mut cols);
            leaves.iter().enumerate().filter(|(_, l)| !l.cols.is_disjoint(&cols)).map(|(i, _)| 1 << i).sum()
        };
        let total_of = |set: Set| {
            (0..totals.len()).filter(|i| set & (1 << i) != 0).map(|i| totals[i]).fold(1.0, f64::max)
        };
        let stored: Vec<ColId> =
            leaves.iter().flat_map(|l| &l.table).flat_map(|t| t.cols.iter().copied()).collect();
        // Of the equalities so far between the same relations: how many values they have together.
        let mut together: BTreeMap<Set, f64> = BTreeMap::new();
        for c in conditions {
            if let Kind::Compare(Comparison::Eq, two) = &c.expr.kind
                && let sides = [set_of(&two[0]), set_of(&two[1])]
                && !sides.contains(&0)
                && sides[0] & sides[1] == 0
            {
                let smaller = total_of(sides[0]).min(total_of(sides[1]));
                let distinct = |n: usize| {
                    self.estimates.distinct(&two[n]).map_or(smaller, |d| d.min(total_of(sides[n])))
                };
                let values = distinct(0).max(distinct(1));
                // The columns of a composite key are not independent: they have no more values than it has rows.
                let before = together.get(&c.set).copied().unwrap_or(1.0);
                let after = (before * values).min(smaller).max(before).max(values);
                together.insert(c.set, after);
                (c.sides, c.part) = (Some(sides), Some(before / after));
            } else {
                let applied: f64 = c.implied.iter().map(|e| self.estimates.all([e], &stored)).product();
                c.part =
                    Some((self.estimates.all([&c.expr], &stored) / applied.max(f64::MIN_POSITIVE)).min(1.0));
            }
        }
    }

    /// Joins two parts under the conditions that they complete. `rows`: how many are expected; `None` if nothing connects them.
    fn combine(
        &mut self,
        graph: &mut Graph,
        left: Joined,
        right: Joined,
        rows: Option<f64>,
    ) -> Result<Joined, Error> {
        let set = left.set | right.set;
        let mut on = Vec::new();
        for c in graph.conditions.iter_mut().filter(|c| !c.done && c.is_within(set)) {
            c.done = true;
            on.push(c.expr.clone());
        }
        let leaf = &graph.leaves[right.set.trailing_zeros() as usize];
        let table = leaf.table.as_ref().filter(|_| right.set.is_power_of_two() && rows.is_some());
        let mut node = self.join(
            JoinKind::Inner,
            left.node,
            &left.cols,
            right.node,
            &right.cols,
            on,
            table,
            &leaf.predicates,
        )?;
        node.rows = rows.unwrap_or(node.rows).max(1.0);
        Ok(Joined { node, set, cols: &left.cols | &right.cols })
    }

    /// The connected parts, each in a greedy order.
    fn greedily(&mut self, graph: &mut Graph) -> Result<Vec<Joined>, Error> {
        let mut left: BTreeSet<usize> = (0..graph.leaves.len()).collect();
        let mut components = Vec::new();
        while let Some(start) = left.iter().copied().min_by(|a, b| graph.rows[*a].total_cmp(&graph.rows[*b]))
        {
            left.remove(&start);
            let mut joined = graph.take(start);
            loop {
                let mut best: Option<(usize, f64)> = None;
                for &i in &left {
                    let mut estimate = joined.node.rows * graph.rows[i];
                    let mut connected = false;
                    for c in graph.conditions.iter().filter(|c| !c.done && c.connects(joined.set, 1 << i)) {
                        // A condition with a third relation connects as well, but does not select yet.
                        connected = true;
                        if c.is_within(joined.set | (1 << i)) {
                            estimate *= c.part.unwrap_or_else(|| match &c.expr.kind {
                                Kind::Compare(Comparison::Eq, _) => 1.0 / graph.totals[i].max(1.0),
                                _ => selectivity(&c.expr),
                            });
                        }
                    }
                    if connected && best.is_none_or(|(_, e)| estimate < e) {
                        best = Some((i, estimate));
                    }
                }
                let Some((i, estimate)) = best else { break };
                left.remove(&i);
                let next = graph.take(i);
                joined = self.combine(graph, joined, next, Some(estimate))?;
            }
            components.push(joined);
        }
        Ok(components)
    }

    /// The connected parts, each as its cheapest tree.
    fn exhaustively(&mut self, graph: &mut Graph) -> Result<Vec<Joined>, Error> {
        let count = graph.leaves.len();
        let all: Set = (1 << count) - 1;
        // By set; `None` for one that is not connected.
        let mut best: Vec<Option<Best>> = vec![None; 1 << count];
        for (i, leaf) in graph.leaves.iter().enumerate() {
            let cost = leaf.node.as_ref().map_or(0.0, |node| self.reading_cost(node));
            best[1 << i] = Some(Best { cost, rows: graph.rows[i], left: 0 });
        }
        let mut accesses = BTreeMap::new();
        for set in (1..=all).filter(|set| !set.is_power_of_two()) {
            let parts = graph.conditions.iter().filter(|c| c.is_within(set)).flat_map(|c| c.part);
            let rows = graph.members(set).map(|i| graph.rows[i]).chain(parts).product::<f64>().max(1.0);
            // Each proper subset, as the left side.
            let subsets = std::iter::successors(Some(set), |left| Some(left.checked_sub(1)? & set));
            for left in subsets.filter(|left| *left != 0 && *left != set) {
                let right = set & !left;
                let (Some(l), Some(r)) = (best[left as usize], best[right as usize]) else { continue };
                compile::step();
                if !graph.conditions.iter().any(|c| c.connects(left, right)) {
                    continue;
                }
                let mut cost = r.cost
                    + match graph.conditions.iter().any(|c| c.is_hash_key(left, right)) {
                        true => hash_cost(l.rows, r.rows),
                        false => l.rows.max(LOOP_ROWS_MIN) * r.rows.max(LOOP_ROWS_MIN),
                    };
                if right.is_power_of_two() {
                    let usable = graph.conditions.iter().filter(|c| c.is_within(set) && c.set & right != 0);
                    let near = usable.fold(right, |near, c| near | c.set);
                    let access =
                        accesses.entry((right, near)).or_insert_with(|| self.lookup(graph, right, near));
                    cost = access.as_ref().map_or(cost, |access| cost.min(self.lookup_cost(l.rows, access)));
                }
                cost += l.cost + rows * OUTPUT_COST;
                if best[set as usize].is_none_or(|b| cost < b.cost) {
                    best[set as usize] = Some(Best { cost, rows, left });
                }
            }
        }
        let (mut rest, mut components) = (all, Vec::new());
        // Of connected sets, the one with the highest number is a whole component.
        while let Some(set) = (1..=rest).rev().find(|set| set & !rest == 0 && best[*set as usize].is_some()) {
            components.push(self.build_tree(graph, &best, set)?);
            rest &= !set;
        }
        // The right side of a nested loop is kept in memory.
        components.sort_by(|a, b| b.node.rows.total_cmp(&a.node.rows));
        Ok(components)
    }

    /// How to look a relation up for one row of the others in `near`; `None` if no index serves.
    fn lookup(&self, graph: &Graph, relation: Set, near: Set) -> Option<Access> {
        let leaf = &graph.leaves[relation.trailing_zeros() as usize];
        let table = leaf.table.as_ref()?;
        let on = graph.conditions.iter().filter(|c| c.is_within(near) && c.set & relation != 0);
        let predicates: Vec<Expr> = leaf.predicates.iter().chain(on.map(|c| &c.expr)).cloned().collect();
        let available =
            graph.members(near & !relation).flat_map(|i| graph.leaves[i].cols.iter().copied()).collect();
        let access = self.access(table, &predicates, &available, &Hint::default());
        access.uses_outer.then_some(access)
    }

    fn build_tree(&mut self, graph: &mut Graph, best: &[Option<Best>], set: Set) -> Result<Joined, Error> {
        let Best { rows, left, .. } = best[set as usize].expect("the sides of a connected set are connected");
        if left == 0 {
            return Ok(graph.take(set.trailing_zeros() as usize));
        }
        let (left, right) = (self.build_tree(graph, best, left)?, self.build_tree(graph, best, set & !left)?);
        self.combine(graph, left, right, Some(rows))
    }
}
