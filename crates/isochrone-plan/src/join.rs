//! Joins: inner joins are taken apart into relations and conditions, put in order ([`crate::order`]), and put together
//! by lookup, hash or loop, whichever costs least.

use std::collections::BTreeSet;

use isochrone_kv::Lock;
use isochrone_types::Error;

use crate::access::{Access, TableRef, WHOLE_COST_MIN, satisfies};
use crate::barrier::remove_needless;
use crate::batch::BATCH_ROWS;
use crate::build::{Hint, Planner, split_subqueries};
use crate::estimate::selectivity;
use crate::expr::{ColId, Comparison, Expr, Kind};
use crate::node::{Node, NodeOp, Scan};
use crate::nulls::reduce_join;
use crate::order::{Condition, Leaf};
use crate::rel::{JoinKind, Rel};
use crate::simplify::{close_over_constants, implied, simplify};

/// Relations that are put in order together: of a larger join, parts are planned by themselves.
const LEAVES_MAX: usize = 128;

/// What a lookup costs beside its scan.
const LOOKUP_COST: f64 = 2.0;
/// What the store takes to find a key, and to open a range, in rows of a scan.
const POINT_SEEK_COST: f64 = 15.0;
const RANGE_SEEK_COST: f64 = 75.0;
/// So many lookups are not charged their seeks: they keep a short transaction's read set small.
const FREE_SEEKS: f64 = 10.0;

/// Of a hash join, without its inputs. The smaller side is built.
pub(crate) fn hash_cost(left_rows: f64, right_rows: f64) -> f64 {
    left_rows.min(right_rows) + 0.5 * left_rows.max(right_rows)
}

impl Planner<'_, '_> {
    /// Plans a tree of joins and tables.
    pub(crate) fn plan_joins(&mut self, rel: Rel, predicates: Vec<Expr>, hint: &Hint) -> Result<Node, Error> {
        if let Rel::Join { kind: kind @ (JoinKind::Left | JoinKind::Full), left, right, on } = rel {
            let reduced = reduce_join(kind, &left, &right, &predicates);
            if reduced != JoinKind::Inner {
                return self.outer_join(reduced, *left, *right, on, predicates, hint);
            }
            return self.plan_joins(Rel::Join { kind: JoinKind::Inner, left, right, on }, predicates, hint);
        }
        let mut leaves = Vec::new();
        let mut conditions = predicates;
        let rel = if relations(&rel) > LEAVES_MAX { self.cut(rel, LEAVES_MAX) } else { rel };
        flatten(rel, &mut leaves, &mut conditions);
        remove_needless(&mut leaves, &mut conditions);
        debug_assert!(leaves.len() <= LEAVES_MAX);
        let mut conjuncts = Vec::new();
        conditions.into_iter().for_each(|c| c.into_conjuncts(&mut conjuncts));
        if leaves.len() > 1 {
            self.estimates.has_choice.set(true);
        }
        self.join_subqueries(&mut leaves, &mut conjuncts, hint);
        let (mut plain, mut late) = split_subqueries(conjuncts);
        let (volatile, stable): (Vec<Expr>, Vec<Expr>) = plain.into_iter().partition(Expr::is_volatile);
        plain = stable;
        late.extend(volatile);
        close_over_constants(&mut plain);

        let outputs: Vec<BTreeSet<ColId>> = leaves.iter().map(|l| l.output().into_iter().collect()).collect();
        let mask_of = |e: &Expr| {
            let mut cols = BTreeSet::new();
            e.columns(&mut cols);
            let mut mask = 0u128;
            for (i, o) in outputs.iter().enumerate() {
                if !o.is_disjoint(&cols) {
                    mask |= 1 << i;
                }
            }
            mask
        };
        let mut preds = Vec::new();
        let mut constant = Vec::new();
        let mut own: Vec<Vec<Expr>> = leaves.iter().map(|_| Vec::new()).collect();
        for p in plain {
            let mask = mask_of(&p);
            match mask.count_ones() {
                0 => constant.push(p),
                1 => own[mask.trailing_zeros() as usize].push(p),
                _ => {
                    let mut condition = Condition::new(p, mask);
                    for i in (0..own.len()).filter(|i| mask & (1 << i) != 0) {
                        if let Some(restriction) = implied(&condition.expr, &|e| mask_of(e) == 1 << i) {
                            condition.implied.push(restriction.clone());
                            own[i].push(restriction);
                        }
                    }
                    preds.push(condition);
                }
            }
        }
        let mut top = constant;
        let single = leaves.len() == 1;
        let mut leaf_list = Vec::new();
        let leaf_hint = if single { hint.clone() } else { Hint { lock: Lock::None, ..Hint::default() } };
        for ((rel, cols), predicates) in leaves.into_iter().zip(outputs).zip(own) {
            let table = match &rel {
                Rel::Table { table, cols, alias } => {
                    Some(TableRef { table: table.clone(), cols: cols.clone(), alias: alias.clone() })
                }
                _ => None,
            };
            let node = match &table {
                Some(t) => self.plan_table(t, &predicates, &leaf_hint)?,
                None => self.plan(rel, predicates.clone(), &leaf_hint)?,
            };
            leaf_list.push(Leaf { cols, table, predicates, node: Some(node) });
        }
        let node = self.order_joins(leaf_list, preds)?;
        top.extend(late);
        self.filter(node, top)
    }

    /// The same join, with parts behind a projection so that no more than `room` relations lie before one.
    fn cut(&self, rel: Rel, room: usize) -> Rel {
        match rel {
            Rel::Filter { input, predicates } => {
                Rel::Filter { input: Box::new(self.cut(*input, room)), predicates }
            }
            Rel::Join { kind: JoinKind::Inner, left, right, on } if room > 1 => {
                let of_right = relations(&right).min(room - 1);
                let left = Box::new(self.cut(*left, room - of_right));
                let right = Box::new(self.cut(*right, of_right));
                Rel::Join { kind: JoinKind::Inner, left, right, on }
            }
            rel if relations(&rel) <= room => rel,
            rel => {
                let exprs = rel.output().into_iter().map(|c| (c, self.col(c))).collect();
                Rel::Project { input: Box::new(rel), exprs }
            }
        }
    }

    pub(crate) fn plan_table(
        &mut self,
        t: &TableRef,
        predicates: &[Expr],
        hint: &Hint,
    ) -> Result<Node, Error> {
        self.estimates.note_read(&t.table);
        let access = self.access(t, predicates, &BTreeSet::new(), hint);
        if self.repeated && !access.point && !access.consumed.iter().any(|i| predicates[*i].has_outer()) {
            // No index serves the correlation: a hash table may.
            let (below, above) = self.split_at_lookup(predicates.to_vec());
            if !above.is_empty() {
                let node = self.plan_table(t, &below, hint)?;
                return self.filter(node, above);
            }
        }
        let rest: Vec<Expr> = predicates
            .iter()
            .enumerate()
            .filter(|(i, _)| !access.consumed.contains(i))
            .map(|(_, p)| p.clone())
            .collect();
        let (rows, cost, order) = (access.rows, access.cost, access.order.clone());
        let (scan, cols) = self.scan(t, access, predicates, rest, &[], hint.lock)?;
        let scan =
            Scan { first_rows: hint.first_rows && (hint.order.is_empty() || !order.is_empty()), ..scan };
        let mut node = self.node(NodeOp::Scan(Box::new(scan)), cols, rows, cost);
        node.order = order;
        Ok(node)
    }

    fn outer_join(
        &mut self,
        kind: JoinKind,
        left: Rel,
        right: Rel,
        on: Vec<Expr>,
        predicates: Vec<Expr>,
        hint: &Hint,
    ) -> Result<Node, Error> {
        self.estimates.has_choice.set(true);
        let left_cols: BTreeSet<ColId> = left.output().into_iter().collect();
        let right_cols: BTreeSet<ColId> = right.output().into_iter().collect();
        let mut left_preds = Vec::new();
        let mut above = Vec::new();
        let mut conjuncts = Vec::new();
        predicates.into_iter().for_each(|p| p.into_conjuncts(&mut conjuncts));
        for p in conjuncts {
            let mut cols = BTreeSet::new();
            p.columns(&mut cols);
            let movable = kind == JoinKind::Left
                && cols.is_disjoint(&right_cols)
                && !p.has_subquery()
                && !p.is_volatile();
            if movable { left_preds.push(p) } else { above.push(p) }
        }
        let mut right_preds = Vec::new();
        let mut join_on = Vec::new();
        for p in simplify(on) {
            let mut cols = BTreeSet::new();
            p.columns(&mut cols);
            let movable = kind == JoinKind::Left
                && cols.is_disjoint(&left_cols)
                && !p.has_subquery()
                && !p.is_volatile();
            if movable { right_preds.push(p) } else { join_on.push(p) }
        }
        let left_hint =
            if kind == JoinKind::Left { Hint { lock: Lock::None, ..hint.clone() } } else { Hint::default() };
        let mut left = self.plan(left, left_preds, &left_hint)?;
        let table = match &right {
            Rel::Table { table, cols, alias } => {
                Some(TableRef { table: table.clone(), cols: cols.clone(), alias: alias.clone() })
            }
            _ => None,
        };
        let right = match &table {
            Some(t) => self.plan_table(t, &right_preds, &Hint::default())?,
            None => self.plan(right, right_preds.clone(), &Hint::default())?,
        };
        let rows = left.rows.max(if kind == JoinKind::Full { right.rows } else { 1.0 });
        // Under a LIMIT one batch may be all that is looked up.
        let streams = hint.order.is_empty() || satisfies(&left.order, hint);
        if self.estimates.informed && left_hint.first_rows && streams && above.is_empty() {
            left.rows = left.rows.min(BATCH_ROWS as f64);
        }
        let mut node =
            self.join(kind, left, &left_cols, right, &right_cols, join_on, table.as_ref(), &right_preds)?;
        node.rows = node.rows.max(rows);
        self.filter(node, above)
    }

    /// Of looking up so many rows. Seeks count only where the numbers of rows are more than guesses.
    pub(crate) fn lookup_cost(&self, rows: f64, access: &Access) -> f64 {
        let seeks = if self.estimates.informed { (rows - FREE_SEEKS).max(0.0) } else { 0.0 };
        rows * (LOOKUP_COST + access.cost)
            + seeks * if access.point { POINT_SEEK_COST } else { RANGE_SEEK_COST }
    }

    /// What it counts to read a side of a join at once, where it could be looked up.
    pub(crate) fn reading_cost(&self, node: &Node) -> f64 {
        let whole = matches!(&node.op, NodeOp::Scan(s) if s.parts.is_empty() && s.spans.is_empty());
        if whole && self.estimates.informed { node.cost.max(WHOLE_COST_MIN) } else { node.cost }
    }

    /// Joins two nodes. With `table`, the right side is that table under `own` predicates, and may be looked up.
    #[expect(clippy::too_many_arguments, reason = "both sides, the conditions, and the alternative")]
    pub(crate) fn join(
        &mut self,
        kind: JoinKind,
        left: Node,
        left_cols: &BTreeSet<ColId>,
        right: Node,
        right_cols: &BTreeSet<ColId>,
        on: Vec<Expr>,
        table: Option<&TableRef>,
        own: &[Expr],
    ) -> Result<Node, Error> {
        let plain_on = on.iter().all(|e| !e.has_subquery());
        if let (Some(t), true, true) = (table, kind != JoinKind::Full, plain_on) {
            let mut all: Vec<Expr> = own.to_vec();
            all.extend(on.iter().cloned());
            let access = self.access(t, &all, left_cols, &Hint::default());
            let lookup_cost = self.lookup_cost(left.rows, &access);
            let hashable = on.iter().any(|p| equates(p, &left.cols, &right.cols));
            let pairing = if hashable { hash_cost(left.rows, right.rows) } else { left.rows * right.rows };
            if access.uses_outer && lookup_cost < self.reading_cost(&right) + pairing {
                let mut filters = Vec::new();
                let mut residual = Vec::new();
                for (i, p) in all.iter().enumerate() {
                    if access.consumed.contains(&i) {
                        continue;
                    }
                    let mut cols = BTreeSet::new();
                    p.columns(&mut cols);
                    if cols.is_disjoint(left_cols) {
                        filters.push(p.clone())
                    } else {
                        residual.push(p.clone())
                    }
                }
                let (scan_rows, key_cols) = (access.rows, left.cols.clone());
                let (scan, scan_cols) = self.scan(t, access, &all, filters, &key_cols, Lock::None)?;
                let mut cols = left.cols.clone();
                cols.extend(&scan_cols);
                let residual =
                    if residual.is_empty() { None } else { Some(self.physical(Expr::and(residual), &cols)?) };
                let (rows, order) = (left.rows * scan_rows, left.order.clone());
                let cost = left.cost + lookup_cost;
                let scan_id = self.new_id();
                let op = NodeOp::LookupJoin {
                    kind,
                    left: Box::new(left),
                    scan: Box::new(scan),
                    residual,
                    scan_id,
                    scan_rows,
                };
                let mut node = self.node(op, cols, rows, cost);
                node.order = order;
                return Ok(node);
            }
        }
        // A side that is the same at each opening is hashed once for all of them.
        let hashable = on.iter().any(|p| equates(p, &left.cols, &right.cols));
        if kind == JoinKind::Inner && hashable && left.invariant && !right.invariant {
            return self.join_by_row(kind, right, left, on);
        }
        let needs_apply = || {
            on.iter().any(|p| {
                p.any(&|e| match &e.kind {
                    Kind::Sub(s) => e.has_outer() || !s.rel.free().is_empty(),
                    // An inner join leaves these to a filter above it.
                    Kind::NextVal(_) | Kind::SetVal(..) | Kind::Waiting(..) => kind != JoinKind::Inner,
                    _ => false,
                })
            })
        };
        if kind != JoinKind::Full && (hashable && right.invariant && !left.invariant || needs_apply()) {
            return self.join_by_row(kind, left, right, on);
        }
        // Equalities between the sides become hash keys.
        let (mut left_keys, mut right_keys, mut residual) = (Vec::new(), Vec::new(), Vec::new());
        for p in on {
            if let Kind::Compare(Comparison::Eq, two) = &p.kind
                && !p.has_subquery()
            {
                let [a, b] = two.as_ref();
                let side = |e: &Expr| {
                    let mut cols = BTreeSet::new();
                    e.columns(&mut cols);
                    (!cols.is_disjoint(left_cols), !cols.is_disjoint(right_cols))
                };
                match (side(a), side(b)) {
                    ((true, false), (false, true)) => {
                        left_keys.push(a.clone());
                        right_keys.push(b.clone());
                        continue;
                    }
                    ((false, true), (true, false)) => {
                        left_keys.push(b.clone());
                        right_keys.push(a.clone());
                        continue;
                    }
                    _ => {}
                }
            }
            residual.push(p);
        }
        // The smaller side is built, where the kind allows it.
        let (left, right, left_keys, right_keys) = if kind == JoinKind::Inner
            && !left_keys.is_empty()
            && left.rows < right.rows
            && !right.is_virtual()
        {
            (right, left, right_keys, left_keys)
        } else {
            (left, right, left_keys, right_keys)
        };
        let mut cols = left.cols.clone();
        cols.extend(&right.cols);
        let (lr, rr) = (left.rows, right.rows);
        let order = left.order.clone();
        let mut late = Vec::new();
        if kind == JoinKind::Inner {
            let (plain, subs) = split_subqueries(residual);
            residual = plain;
            late = subs;
        }
        let keep: f64 = residual.iter().map(selectivity).product();
        let residual =
            if residual.is_empty() { None } else { Some(self.physical(Expr::and(residual), &cols)?) };
        let mut node = if left_keys.is_empty() {
            let cost = left.cost + right.cost + lr * rr;
            let op = NodeOp::LoopJoin { kind, left: Box::new(left), right: Box::new(right), residual };
            self.node(op, cols, lr * rr * keep, cost)
        } else {
            let mut physical_left = Vec::new();
            let mut physical_right = Vec::new();
            for (l, r) in left_keys.into_iter().zip(right_keys) {
                physical_left.push(self.physical(l, &left.cols)?);
                physical_right.push(self.physical(r, &right.cols)?);
            }
            let cost = left.cost + right.cost + hash_cost(lr, rr);
            let op = NodeOp::HashJoin {
                kind,
                left: Box::new(left),
                right: Box::new(right),
                left_keys: physical_left,
                right_keys: physical_right,
                keeps_order: false.into(),
                residual,
            };
            self.node(op, cols, (lr * rr / lr.max(rr)) * keep, cost)
        };
        if kind != JoinKind::Full {
            node.order = order;
        }
        self.filter(node, late)
    }
}

/// Is it an equality between something of one side and something of the other?
fn equates(p: &Expr, left: &[ColId], right: &[ColId]) -> bool {
    let Kind::Compare(Comparison::Eq, two) = &p.kind else { return false };
    let sides = [&two[0], &two[1]].map(|e| (e.refers_to(left), e.refers_to(right)));
    !p.has_subquery() && sides.contains(&(true, false)) && sides.contains(&(false, true))
}

/// How many relations [`flatten`] could find at most.
pub(crate) fn relations(rel: &Rel) -> usize {
    match rel {
        Rel::Join { left, right, .. } => relations(left) + relations(right),
        Rel::Filter { input, .. } => relations(input),
        _ => 1,
    }
}

fn flatten(rel: Rel, leaves: &mut Vec<Rel>, conditions: &mut Vec<Expr>) {
    match rel {
        Rel::Join { kind: JoinKind::Inner, left, right, on } => {
            flatten(*left, leaves, conditions);
            flatten(*right, leaves, conditions);
            conditions.extend(simplify(on));
        }
        Rel::Filter { input, predicates } => {
            conditions.extend(simplify(predicates));
            flatten(*input, leaves, conditions);
        }
        Rel::Join { kind, left, right, on } => match reduce_join(kind, &left, &right, conditions) {
            JoinKind::Inner => {
                flatten(Rel::Join { kind: JoinKind::Inner, left, right, on }, leaves, conditions)
            }
            kind => leaves.push(Rel::Join { kind, left, right, on }),
        },
        other => leaves.push(other),
    }
}
