//! The leaves of a join, the conditions between them, and how many rows any set of them gives.

use std::collections::BTreeMap;

use isochrone_types::planner::Rule;
use isochrone_types::{Error, Type};

use super::flatten::{Item, Origin};
use crate::barrier::is_leakproof;
use crate::costs::cost::ESTIMATE_MAX;
use crate::costs::selectivity::guess;
use crate::expr::{ColId, Comparison, Expr, Kind};
use crate::node::Node;
use crate::physical::access::TableRef;
use crate::physical::build::Planner;
use crate::physical::goal::Goal;
use crate::physical::hoist::reads_row;
use crate::rel::{JoinKind, Rel};
use crate::rules::conditions::implied;
use crate::rules::equalities::{classes, column_pair};
use crate::writes::references::alike;

/// Of more columns that are all equal, only the written equalities are used.
const CLASS_MAX: usize = 6;
/// The least part of its rows that an anti join is expected to keep.
const UNMATCHED_MIN: f64 = 0.05;

/// Some leaves, one bit for each.
pub(super) type Set = u128;

pub(super) fn members(set: Set) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.checked_sub(1)?));
    rests.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as usize)
}

/// A relation of a join. See [`Item`] for the first fields.
pub(super) struct Leaf {
    pub kind: JoinKind,
    pub origin: Origin,
    pub predicates: Vec<Expr>,
    pub later: Vec<Expr>,
    pub on: Vec<Expr>,
    /// Of the later conditions, for each row that they test.
    pub later_cost: f64,
    /// The leaves that must be joined before it.
    pub needs: Set,
    pub cols: Vec<ColId>,
    /// If its rows can be looked up.
    pub table: Option<TableRef>,
    /// If it can be planned again.
    pub rel: Option<Rel>,
    /// The plan for all its rows, until it is taken.
    pub node: Option<Node>,
    /// Of a semi join on equalities alone: its keys as new columns. With their distinct values it is an inner leaf.
    pub distinct: Vec<(ColId, Expr)>,
    /// Its rows before its predicates.
    total: f64,
    /// By how much it multiplies the rows of a set, before the graph's conditions.
    pub factor: f64,
}

impl Leaf {
    /// The value that its predicates give an expression of its rows.
    pub fn constant(&self, e: &Expr) -> Option<&Expr> {
        let mut equalities = self.predicates.iter().filter_map(|p| p.equated(&self.cols));
        equalities.find(|(own, _)| own.is_same(e)).map(|(_, value)| value)
    }
}

/// A condition over several leaves, or over one that an outer join extends.
pub(super) struct Condition {
    pub expr: Expr,
    pub set: Set,
    /// Of an equality: the leaves of its sides.
    sides: Option<[Set; 2]>,
    /// The part of the rows that it keeps.
    part: f64,
    /// The number of the set of equal columns that it joins two of.
    pub class: Option<usize>,
}

impl Condition {
    /// Is it applied where these two are joined?
    pub fn joins(&self, left: Set, right: Set) -> bool {
        self.set & !(left | right) == 0 && self.set & left != 0 && self.set & right != 0
    }

    pub fn is_hash_key(&self, a: Set, b: Set) -> bool {
        self.sides.is_some_and(|[x, y]| (x & !a) | (y & !b) == 0 || (x & !b) | (y & !a) == 0)
    }
}

#[derive(Default)]
pub(super) struct Graph {
    pub leaves: Vec<Leaf>,
    pub conditions: Vec<Condition>,
    /// The sets of columns that are equal in all its rows.
    pub classes: Vec<Vec<Expr>>,
    /// For each leaf, those that a condition mentions together with it.
    neighbors: Vec<Set>,
    /// The leaf of each column that conditions can see.
    owners: BTreeMap<ColId, usize>,
}

impl Graph {
    pub fn all(&self) -> Set {
        Set::MAX >> (Set::BITS as usize - self.leaves.len())
    }

    fn set_of_columns(&self, cols: impl IntoIterator<Item = ColId>) -> Set {
        cols.into_iter().filter_map(|c| self.owners.get(&c)).fold(0, |set, leaf| set | 1 << leaf)
    }

    pub fn set_of(&self, e: &Expr) -> Set {
        self.set_of_columns(e.column_set())
    }

    pub fn neighbors(&self, set: Set) -> Set {
        members(set).fold(0, |all, leaf| all | self.neighbors[leaf])
    }

    fn total(&self, set: Set) -> f64 {
        members(set).map(|leaf| self.leaves[leaf].total).fold(1.0, f64::max)
    }

    /// The same however the set is joined.
    pub fn rows(&self, set: Set) -> f64 {
        // The leaves that the equalities so far connect, by class. A further one among them says nothing new.
        let mut connected: Vec<(usize, Set)> = Vec::new();
        let counts = |c: &&Condition| {
            let Some(class) = c.class else { return true };
            let touched = connected.extract_if(.., |(own, leaves)| *own == class && *leaves & c.set != 0);
            let (all, is_new) = touched
                .fold((c.set, true), |(all, new), (_, leaves)| (all | leaves, new && c.set & !leaves != 0));
            connected.push((class, all));
            is_new
        };
        let parts = self.conditions.iter().filter(|c| c.set & !set == 0).filter(counts).map(|c| c.part);
        let factors = members(set).map(|leaf| self.leaves[leaf].factor).chain(parts);
        factors.map(f64::ln).sum::<f64>().exp().clamp(1.0, ESTIMATE_MAX)
    }

    /// The conditions under which one leaf is joined to a set.
    pub fn on(&self, left: Set, leaf: usize) -> Vec<&Expr> {
        match self.leaves[leaf].kind {
            JoinKind::Inner => {
                self.conditions.iter().filter(|c| c.joins(left, 1 << leaf)).map(|c| &c.expr).collect()
            }
            _ => self.leaves[leaf].on.iter().collect(),
        }
    }

    /// The one leaf that an expression reads.
    fn owner(&self, e: &Expr) -> Option<&Leaf> {
        let set = self.set_of(e);
        self.leaves.get(set.trailing_zeros() as usize).filter(|_| set.is_power_of_two())
    }

    fn constant(&self, e: &Expr) -> Option<&Expr> {
        self.owner(e)?.constant(e)
    }

    /// `derive_equalities`: in `a LEFT JOIN b ON b.x = a.x WHERE a.x = 5`, all partners have `b.x = 5`. If
    /// several rows want them, they are then read once. The graph has the leaves before the item.
    fn pass_constants(&self, item: &mut Item) {
        if self.leaves.iter().all(|leaf| leaf.factor < 2.0) {
            return;
        }
        let cols = item.rel.output();
        let pairs = item.on.iter().filter(|p| column_pair(p).is_some()).filter_map(|p| p.equated(&cols));
        for (own, other) in pairs {
            let value = self.constant(other).filter(|value| alike(own.ty, value.ty) && is_leakproof(value));
            item.predicates.extend(value.map(|value| own.clone().equals(value.clone())));
        }
    }

    /// What the predicates of other leaves say of the columns that equal this one, as conditions on it.
    pub fn restrictions(&self, column: &Expr) -> Vec<Expr> {
        let class = self.classes.iter().filter(|class| class.iter().any(|other| other.is_same(column)));
        let mut all = Vec::new();
        for other in class.flatten().filter(|other| !other.is_same(column)) {
            let (Some(col), Some(leaf)) = (other.as_column(), self.owner(other)) else { continue };
            // The cast of one integer may not hold another, and equal values of citext have different texts.
            let is_cast = |e: &Expr| {
                matches!(&e.kind, Kind::Cast(from, _)
                    if !matches!(from.ty, Type::Text | Type::Varchar(_)) && reads_row(from))
            };
            let is_own = |e: &Expr| e.refers_to(&[col]) && e.is_over(&[col]) && !e.any(&is_cast);
            for mut restriction in leaf.predicates.iter().filter_map(|p| implied(p, &is_own)) {
                restriction.rewrite(&mut |e| {
                    if matches!(e.kind, Kind::Col(_)) {
                        *e = column.uncast().clone();
                    }
                });
                restriction.into_conjuncts(&mut all);
            }
        }
        all
    }

    fn add(&mut self, expr: Expr, part: f64) {
        let sides = match &expr.kind {
            Kind::Compare(Comparison::Eq, two) => Some(two.each_ref().map(|side| self.set_of(side))),
            _ => None,
        };
        let sides = sides.filter(|[a, b]| *a != 0 && *b != 0 && a & b == 0);
        self.conditions.push(Condition { set: self.set_of(&expr), sides, expr, part, class: None });
    }

    /// `derive_equalities`: any two leaves with columns of one class can be joined directly.
    fn close_over_columns(&mut self) {
        let mut found = classes(self.conditions.iter().filter(|c| c.sides.is_some()).map(|c| &c.expr));
        found.retain(|class| {
            let set = class.iter().fold(0, |set, col| set | self.set_of(col));
            class.len() <= CLASS_MAX && set.count_ones() as usize == class.len()
        });
        for (n, class) in found.iter().enumerate().filter(|(_, class)| class.len() > 2) {
            for (a, b) in (0..class.len()).flat_map(|b| (0..b).map(move |a| (&class[a], &class[b]))) {
                let is_pair = |pair: [&Expr; 2]| pair.iter().all(|side| side.is_same(a) || side.is_same(b));
                let written = self.conditions.iter().position(|c| column_pair(&c.expr).is_some_and(is_pair));
                let at = written.unwrap_or_else(|| {
                    self.add(a.clone().equals(b.clone()), 1.0);
                    self.conditions.len() - 1
                });
                self.conditions[at].class = Some(n);
            }
        }
        self.classes = found;
    }
}

impl Planner<'_, '_> {
    /// The conditions are plain, and each refers to an item.
    pub(super) fn graph(&mut self, mut items: Vec<Item>, conditions: Vec<Expr>) -> Result<Graph, Error> {
        let mut graph = Graph { neighbors: vec![0; items.len()], ..Graph::default() };
        let mut inner: Set = 0;
        for (n, item) in items.iter().enumerate().filter(|(_, item)| item.origin != Origin::Subquery) {
            graph.owners.extend(item.rel.output().into_iter().map(|c| (c, n)));
            inner |= Set::from(item.kind == JoinKind::Inner) << n;
        }
        for expr in conditions {
            let (set, cols) = (graph.set_of(&expr), Vec::from_iter(expr.column_set()));
            if set.is_power_of_two() && set & inner != 0 {
                items[set.trailing_zeros() as usize].predicates.push(expr);
                continue;
            }
            // Statistics do not know of the NULLs that outer joins add.
            let mut part =
                self.estimates.all([&expr], &cols).max(if set & !inner != 0 { guess(&expr) } else { 0.0 });
            for n in members(set & inner) {
                if let Some(restriction) = implied(&expr, &|e| graph.set_of(e) == 1 << n) {
                    part = (part / self.estimates.all([&restriction], &cols).max(f64::MIN_POSITIVE)).min(1.0);
                    items[n].predicates.push(restriction);
                }
            }
            graph.add(expr, part);
        }
        for mut item in items {
            if item.kind == JoinKind::Left && self.applies(Rule::DeriveEqualities) && self.estimates.informed
            {
                graph.pass_constants(&mut item);
            }
            let leaf = self.leaf(item, &graph)?;
            graph.leaves.push(leaf);
        }
        if self.applies(Rule::DeriveEqualities) && self.estimates.informed {
            graph.close_over_columns();
        }
        for n in members(graph.all() & !inner) {
            self.weigh_leaf(&mut graph, n);
        }
        self.weigh_equalities(&mut graph);
        let needs = graph.leaves.iter().enumerate().map(|(n, leaf)| leaf.needs | 1 << n);
        for set in graph.conditions.iter().map(|c| c.set).chain(needs) {
            members(set).for_each(|n| graph.neighbors[n] |= set);
        }
        Ok(graph)
    }

    fn leaf(&mut self, item: Item, graph: &Graph) -> Result<Leaf, Error> {
        let Item { rel, kind, origin, predicates, later, on, first } = item;
        let earlier = (1 << graph.leaves.len()) - 1;
        let needs = match on.iter().fold(0, |set, e| set | graph.set_of(e)) & earlier {
            _ if origin == Origin::Value => graph.set_of_columns(rel.free()),
            0 if kind != JoinKind::Inner => 1 << first,
            set => set,
        };
        let (cols, stored) = (rel.output(), self.table_ref(&rel));
        let total = stored.as_ref().map(|t| self.estimates.rows(&t.table));
        let table = stored.filter(|_| predicates.iter().all(|p| p.is_plain() && p.refers_to(&cols)));
        let (all, mut later_cost) = (|| [&predicates[..], &later].concat(), 0.0);
        let (node, rel) = match &table {
            _ if origin == Origin::Value => (None, Some(rel.filtered(all()))),
            Some(t) => {
                let scan = self.plan_table(t, &predicates, &Goal::default())?;
                let (rows, cost) = (scan.rows, scan.cost.total);
                let node = self.filter(scan, later.clone())?;
                later_cost = (node.cost.total - cost).max(0.0) / rows;
                (Some(node), Some(rel.filtered(all())))
            }
            None => {
                let rel = rel.filtered(all());
                let copy = if self.has_room() && rel.is_pure() { self.copy(&rel) } else { None };
                (Some(self.plan_whole(rel)?), copy)
            }
        };
        let factor = node.as_ref().map_or(1.0, |node| node.rows);
        let (total, distinct) = (total.unwrap_or(factor), Vec::new());
        Ok(Leaf {
            kind,
            origin,
            predicates,
            later,
            on,
            later_cost,
            needs,
            cols,
            table,
            rel,
            node,
            distinct,
            total,
            factor,
        })
    }

    /// How many values the sides of an equality have together. Each comes with the rows of its relation.
    fn values_of(&self, sides: [(&Expr, f64); 2]) -> f64 {
        let [(_, a), (_, b)] = sides;
        let unknown = if self.estimates.informed { a.min(b) } else { a.max(b) };
        let [a, b] =
            sides.map(|(e, rows)| self.estimates.distinct(e).map_or(unknown, |values| values.min(rows)));
        a.max(b) / sides.iter().map(|(e, _)| self.estimates.present(e)).product::<f64>()
    }

    /// Finds the factor of the right side of a left, semi or anti join.
    fn weigh_leaf(&mut self, graph: &mut Graph, n: usize) {
        let leaf = &graph.leaves[n];
        let keys = Vec::from_iter(leaf.on.iter().filter_map(|p| p.equated(&leaf.cols)));
        let others: f64 = leaf.on.iter().filter(|p| p.equated(&leaf.cols).is_none()).map(guess).product();
        let outer = graph.total(leaf.needs);
        let values = keys.iter().map(|(own, other)| match leaf.constant(own).and(graph.constant(other)) {
            Some(_) => 1.0,
            None => self.values_of([(own, leaf.total), (other, outer)]),
        });
        let values = values.fold(1.0, |before, values| together(before, values, outer.min(leaf.total)));
        let varying = keys.iter().map(|(own, _)| *own).filter(|own| leaf.constant(own).is_none());
        let groups = self.estimates.groups(varying, leaf.factor);
        let partners = leaf.factor / values * others;
        let matched = (groups / values).min(partners).min(1.0);
        let is_on_keys =
            keys.len() == leaf.on.len() && keys.iter().all(|(_, other)| graph.set_of(other) != 0);
        let factor = match leaf.kind {
            JoinKind::Semi if is_on_keys && !keys.is_empty() => {
                for (own, other) in
                    Vec::from_iter(keys.into_iter().map(|(own, other)| (own.clone(), other.clone())))
                {
                    let col = self.new_col(&own);
                    graph.owners.insert(col, n);
                    graph.leaves[n].distinct.push((col, own));
                    graph.add(other.equals(self.col(col)), 1.0);
                }
                groups
            }
            JoinKind::Semi => matched,
            JoinKind::Anti => (1.0 - matched).max(UNMATCHED_MIN),
            _ => partners + 1.0 - matched,
        };
        graph.leaves[n].factor = factor;
    }

    fn weigh_equalities(&self, graph: &mut Graph) {
        // Of the equalities so far between the same leaves: how many values they have together.
        let mut so_far: BTreeMap<Set, f64> = BTreeMap::new();
        for at in 0..graph.conditions.len() {
            let Condition { expr, sides: Some(sides), set, .. } = &graph.conditions[at] else { continue };
            let Kind::Compare(_, two) = &expr.kind else { continue };
            let is_constant = |n: usize| graph.constant(&two[n]).is_some();
            let [a, b] = sides.map(|side| graph.total(side));
            let values =
                if (0..2).all(is_constant) { 1.0 } else { self.values_of([(&two[0], a), (&two[1], b)]) };
            let count = so_far.entry(*set).or_insert(1.0);
            let before = std::mem::replace(count, together(*count, values, a.min(b)));
            graph.conditions[at].part = before / *count;
        }
    }
}

/// The columns of a composite key are not independent: they have no more values than it has rows.
fn together(before: f64, values: f64, rows: f64) -> f64 {
    (before * values).min(rows).max(before).max(values)
}
