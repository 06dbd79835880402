//! Relational trees to physical nodes: predicates move down as far as they may, each node is built bottom up.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_catalog::relation::WaitingCall;
use isochrone_kv::Lock;
use isochrone_syntax::compile;
use isochrone_types::{Datum, Error, Type};

use crate::barrier::is_leakproof;
use crate::bind::{Binder, Bound, BoundConflict, BoundConflictAction};
use crate::branches::Branching;
use crate::correlated::{is_invariant, memo_key};
use crate::estimate::{Estimates, ROWS_UNKNOWN, selectivity};
use crate::expr::{ColId, Expr, Kind, SubKind};
use crate::node::{AggregateNode, ApplyItem, Exprs, Node, NodeOp, Reserve, SortNodeKey, SubPlan, VirtualRef};
use crate::rel::{GroupingSet, LockedTable, Rel, SetOpKind, SortKey};
use crate::simplify::simplify;

/// Nodes by which a predicate may grow when it moves below a projection; it could double at each one.
const COPIED_MAX: usize = 256;

/// What the consumer of a node would like.
#[derive(Clone, Default)]
pub(crate) struct Hint {
    /// This order.
    pub order: Vec<SortKey>,
    /// And only the first rows of it.
    pub first_rows: bool,
    /// The rows will be locked so: points may lock at once.
    pub lock: Lock,
}

/// What a planner leaves besides the node.
pub(crate) struct Parts {
    pub ctes: Vec<Option<Node>>,
    pub subs: Vec<SubPlan>,
    pub outers: usize,
    pub nodes: usize,
}

pub(crate) struct Planner<'p, 'a> {
    pub binder: &'p mut Binder<'a>,
    pub ctes: Vec<Option<Node>>,
    pub subs: Vec<SubPlan>,
    /// Outer columns so far.
    pub outers: usize,
    /// What is being planned may run many times in one execution.
    pub repeated: bool,
    /// Of the costliest node so far.
    pub cost_max: f64,
    /// Something locks rows.
    pub locks: bool,
    /// Subqueries around what is being planned.
    pub subqueries: usize,
    /// See [`crate::hoist`].
    pub hoisted: Vec<Exprs>,
    pub estimates: Estimates,
    /// The statement changes no rows.
    pub is_query: bool,
    nodes: usize,
    pub used: BTreeSet<ColId>,
    /// First columns of the tables that are read for SKIP LOCKED.
    pub peeked: BTreeSet<ColId>,
}

/// The slot of a column; XX000 when it is not there.
pub(crate) fn slot(cols: &[ColId], col: ColId) -> Result<usize, Error> {
    compile::step();
    cols.iter()
        .position(|c| *c == col)
        .ok_or_else(|| Error::internal(format!("column {col} is missing in the input of an operator")))
}

/// Sequences that an evaluation of these takes from.
pub(crate) fn reserve<'e>(exprs: impl Iterator<Item = &'e Expr>) -> Reserve {
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    for e in exprs {
        e.visit_own(&mut |e| {
            if let Kind::NextVal(s) = e.kind {
                *counts.entry(s).or_default() += 1;
            }
        });
    }
    counts.into_iter().collect()
}

impl<'p, 'a> Planner<'p, 'a> {
    pub fn new(binder: &'p mut Binder<'a>) -> Self {
        let mut used = BTreeSet::new();
        for c in &binder.ctes {
            note_used(&c.rel, &mut used);
            used.extend(c.out.iter().map(|o| o.col));
        }
        Planner {
            estimates: Estimates::new(binder),
            is_query: false,
            binder,
            ctes: Vec::new(),
            subs: Vec::new(),
            outers: 0,
            repeated: false,
            cost_max: 0.0,
            locks: false,
            subqueries: 0,
            hoisted: Vec::new(),
            nodes: 0,
            used,
            peeked: BTreeSet::new(),
        }
    }

    /// Is this table read for SKIP LOCKED?
    pub fn peeks(&self, cols: &[ColId]) -> bool {
        cols.first().is_some_and(|c| self.peeked.contains(c))
    }

    pub fn finish(self) -> Parts {
        Parts { ctes: self.ctes, subs: self.subs, outers: self.outers, nodes: self.nodes }
    }

    pub fn cte_count(&self) -> usize {
        self.binder.ctes.len()
    }

    /// Notes every column that anything in the statement refers to: scans decode no others.
    pub fn collect_used(&mut self, bound: &Bound) {
        let mut used = BTreeSet::new();
        let mut add_rel = |r: &Rel| note_used(r, &mut used);
        match bound {
            Bound::Query(q) => add_rel(&q.rel),
            Bound::Insert(i) => add_rel(&i.source),
            Bound::Update(u) => add_rel(&u.rel),
            Bound::Delete(d) => add_rel(&d.rel),
            Bound::Merge(m) => add_rel(&m.rel),
        }
        let mut exprs: Vec<&Expr> = Vec::new();
        match bound {
            Bound::Query(q) => used.extend(q.out.iter().map(|o| o.col)),
            Bound::Insert(i) => {
                used.extend(&i.source_cols);
                exprs
                    .extend(i.checks.iter().chain(i.conflict.iter().flat_map(|c| &c.checks)).map(|(_, e)| e));
                exprs.extend(i.returning.iter().flatten().map(|(_, e)| e));
                if let Some(BoundConflict {
                    action: BoundConflictAction::Update { set, filter, .. }, ..
                }) = &i.conflict
                {
                    exprs.extend(set.iter().map(|(_, e)| e));
                    exprs.extend(filter);
                }
            }
            Bound::Update(u) => {
                used.extend(&u.cols);
                exprs.extend(u.checks.iter().map(|(_, e)| e));
                exprs.extend(u.set.iter().map(|(_, e)| e));
                exprs.extend(u.returning.iter().flatten().map(|(_, e)| e));
            }
            Bound::Merge(m) => {
                used.extend(&m.cols);
                exprs.extend(m.matched.iter().chain(&m.unmatched).flat_map(|clause| clause.exprs()));
            }
            Bound::Delete(d) => {
                used.extend(&d.cols);
                exprs.extend(d.returning.iter().flatten().map(|(_, e)| e));
            }
        }
        for e in exprs {
            e.columns(&mut used);
            e.visit_own(&mut |e| {
                if let Kind::Sub(s) = &e.kind {
                    used.extend(&s.cols);
                    note_used(&s.rel, &mut used);
                }
            });
        }
        self.binder.optional.prune(&mut used);
        self.used.extend(used);
    }

    /// Plans a WITH query; those before it are planned.
    pub fn plan_cte(&mut self, id: usize) -> Result<(), Error> {
        let rel = std::mem::replace(&mut self.binder.ctes[id].rel, Rel::One);
        let node = self.plan(rel, Vec::new(), &Hint::default())?;
        self.ctes.push(Some(node));
        Ok(())
    }

    pub fn new_id(&mut self) -> usize {
        compile::step();
        self.nodes += 1;
        self.nodes - 1
    }

    pub fn node(&mut self, op: NodeOp, cols: Vec<ColId>, rows: f64, cost: f64) -> Node {
        self.cost_max =
            self.cost_max.max(if let NodeOp::Recursive { .. } = op { f64::INFINITY } else { cost });
        let mut node = Node {
            id: self.new_id(),
            op,
            cols,
            rows: rows.max(1.0),
            cost,
            order: Vec::new(),
            invariant: false,
            has_effects: false,
        };
        node.has_effects = self.has_effects(&node);
        node.invariant = self.repeated && is_invariant(&node);
        node
    }

    /// Plans a tree whose output must satisfy the predicates.
    pub fn plan(&mut self, rel: Rel, mut predicates: Vec<Expr>, hint: &Hint) -> Result<Node, Error> {
        match rel {
            Rel::One => {
                let node = self.node(NodeOp::One, Vec::new(), 1.0, 0.0);
                self.filter(node, predicates)
            }
            Rel::Filter { input, predicates: more } => {
                let above = std::mem::replace(&mut predicates, simplify(more));
                predicates.extend(above);
                self.hoist_calls(&mut predicates)?;
                self.plan(*input, predicates, hint)
            }
            Rel::Table { .. } | Rel::Join { .. } => self.plan_joins(rel, predicates, hint),
            Rel::Virtual { table, cols, alias } => {
                let columns: Vec<usize> = (0..cols.len()).filter(|p| self.used.contains(&cols[*p])).collect();
                let out: Vec<ColId> = columns.iter().map(|p| cols[*p]).collect();
                let (below, mut rest) = self.split_at_lookup(predicates);
                let (plain, subs) = split_subqueries(below);
                rest.extend(subs);
                // Joins begin where a key is given.
                let keys: Vec<ColId> =
                    columns.iter().filter(|p| table.is_key(**p)).map(|p| cols[*p]).collect();
                let rows =
                    100.0 * plain.iter().filter(|p| p.refers_to(&keys)).map(selectivity).product::<f64>();
                let filter =
                    if plain.is_empty() { None } else { Some(self.physical(Expr::and(plain), &out)?) };
                let op = NodeOp::Virtual { table: VirtualRef(table), alias, columns, filter };
                let node = self.node(op, out, rows, 100.0);
                self.filter(node, rest)
            }
            Rel::Values { cols, mut rows } => {
                self.order_sequence_calls_of_rows(&mut rows);
                let count = rows.len() as f64;
                let mut physical = Vec::with_capacity(rows.len());
                let (mut items, mut ranges) = (Vec::new(), Vec::new());
                for r in rows {
                    // Subqueries in VALUES see no row: only enclosing queries.
                    let row = self.exprs(r, &[])?;
                    ranges.push(items.len()..items.len() + row.items.len());
                    items.extend(row.items);
                    physical.push(row.exprs);
                }
                let reserve = reserve(physical.iter().take(1).flatten());
                let node =
                    self.node(NodeOp::Values { rows: physical, reserve, items, ranges }, cols, count, count);
                self.filter(node, predicates)
            }
            Rel::Lateral { kind, left, right, on } => self.lateral(kind, *left, *right, on, predicates, hint),
            Rel::Window { input, window } => self.window(*input, window, predicates),
            Rel::Recursive { all, left, right, sides, work, cols } => {
                let node = self.recursive(all, [left, right], sides, work, cols)?;
                self.filter(node, predicates)
            }
            Rel::WorkTable { work, cols } => {
                let Kind::Outer(work) = work.kind else {
                    return Err(Error::internal("a work table is read outside its union"));
                };
                let node = self.node(NodeOp::WorkTable(work), cols, 10.0, 10.0);
                self.filter(node, predicates)
            }
            Rel::Function { mut calls, cols } => {
                let (mut row, mut items) = (Vec::new(), Vec::new());
                for e in calls.iter_mut().flat_map(|c| &mut c.args) {
                    self.order_sequence_calls(std::slice::from_mut(e), true);
                    self.lift(e, &mut row, &mut items)?;
                }
                let reserve = reserve(calls.iter().flat_map(|c| &c.args));
                let op = NodeOp::Function { calls, reserve, items };
                let node = self.node(op, cols, ROWS_UNKNOWN, ROWS_UNKNOWN);
                self.filter(node, predicates)
            }
            Rel::Project { input, exprs } => {
                // A predicate moves below when what it refers to can be computed there, once.
                let mut below = Vec::new();
                let mut above = Vec::new();
                for p in predicates {
                    let mut cols = BTreeSet::new();
                    p.columns(&mut cols);
                    let mut copied = 0;
                    p.visit(&mut |e| {
                        if let Kind::Col(c) = e.kind
                            && copied <= COPIED_MAX
                        {
                            exprs.iter().filter(|(x, _)| *x == c).for_each(|(_, value)| {
                                value.children(&mut |e| e.visit(&mut |_| copied += 1))
                            });
                        }
                    });
                    let movable = !p.has_subquery()
                        && copied <= COPIED_MAX
                        && exprs
                            .iter()
                            .filter(|(c, _)| cols.contains(c))
                            .all(|(_, e)| !e.is_volatile() && !e.has_subquery());
                    if movable {
                        let mut p = p;
                        p.rewrite(&mut |e| {
                            if let Kind::Col(c) = e.kind
                                && let Some((_, value)) = exprs.iter().find(|(x, _)| *x == c)
                            {
                                *e = value.clone();
                            }
                        });
                        below.push(p);
                    } else {
                        above.push(p);
                    }
                }
                let passes = |c: &ColId| {
                    exprs.iter().any(|(x, e)| x == c && matches!(e.kind, Kind::Col(y) if y == *x))
                };
                let inner_hint = Hint {
                    order: hint
                        .order
                        .iter()
                        .take_while(|k| matches!(k.expr.kind, Kind::Col(c) if passes(&c)))
                        .cloned()
                        .collect(),
                    ..hint.clone()
                };
                let input = self.plan(*input, below, &inner_hint)?;
                exprs.iter().for_each(|(c, e)| self.estimates.note_copy(*c, e));
                let (cols, exprs): (Vec<ColId>, Vec<Expr>) =
                    exprs.into_iter().filter(|(c, e)| self.used.contains(c) || e.is_volatile()).unzip();
                let node = self.project(input, cols, exprs)?;
                self.filter(node, above)
            }
            Rel::Aggregate { input, keys, aggregates, sets } => {
                let mut below = Vec::new();
                let mut above = Vec::new();
                for p in predicates {
                    let mut cols = BTreeSet::new();
                    p.columns(&mut cols);
                    // Only columns that the grouping passes on; without keys the one row would be lost.
                    let passes = sets.is_empty()
                        && cols.iter().all(|c| {
                            keys.iter().any(|(k, e)| k == c && matches!(e.kind, Kind::Col(x) if x == *c))
                        });
                    if !keys.is_empty() && !cols.is_empty() && passes && !p.has_subquery() && !p.is_volatile()
                    {
                        below.push(p);
                    } else {
                        above.push(p);
                    }
                }
                let node = self.aggregate(*input, below, keys, aggregates, sets)?;
                self.filter(node, above)
            }
            Rel::Distinct { input, on } => {
                let mut below = Vec::new();
                let mut above = Vec::new();
                for p in predicates {
                    let mut cols = BTreeSet::new();
                    p.columns(&mut cols);
                    if cols.iter().all(|c| on.contains(c)) && !p.is_volatile() && !p.has_subquery() {
                        below.push(p);
                    } else {
                        above.push(p);
                    }
                }
                let input = self.plan(*input, below, hint)?;
                let slots = on.iter().map(|c| slot(&input.cols, *c)).collect::<Result<Vec<_>, _>>()?;
                let keys: Vec<Expr> = on.iter().map(|c| self.col(*c)).collect();
                let (cols, rows, cost, order) = (
                    input.cols.clone(),
                    self.estimates.groups(keys.iter(), input.rows).unwrap_or(input.rows / 2.0),
                    input.cost + input.rows,
                    input.order.clone(),
                );
                let mut node =
                    self.node(NodeOp::Distinct { input: Box::new(input), on: slots }, cols, rows, cost);
                node.order = order;
                self.filter(node, above)
            }
            Rel::Sort { input, keys } => {
                let node = self.sort(*input, predicates, keys, hint, None)?;
                Ok(node)
            }
            Rel::Limit { input, limit: None, offset: None, .. } => {
                let (below, above) = predicates.into_iter().partition(is_leakproof);
                let node = self.plan(*input, below, hint)?;
                self.filter(node, above)
            }
            Rel::Limit { input, limit, offset, mut ties } => {
                let limit = limit.map(|e| self.count(e)).transpose()?;
                let offset = offset.map(|e| self.count(e)).transpose()?;
                let first = Hint { first_rows: limit.is_some(), ..hint.clone() };
                let top = limit.clone().filter(|_| ties.is_empty()).map(|l| (l, offset.clone()));
                let input = match *input {
                    Rel::Sort { input, keys } => self.sort(*input, Vec::new(), keys, &first, top)?,
                    Rel::Project { input, exprs } => {
                        self.plan(Rel::Project { input, exprs }, Vec::new(), &first)?
                    }
                    other => self.plan(other, Vec::new(), &first)?,
                };
                let input = self.attach(input, &mut ties)?;
                let rows = match &limit {
                    Some(Expr { kind: Kind::Const(d), .. }) => d.as_i64().unwrap_or(100) as f64,
                    Some(_) => 100.0,
                    None => input.rows,
                };
                let (cols, order) = (input.cols.clone(), input.order.clone());
                let (rows, cost) = (rows.min(input.rows), input.cost);
                let mut node = self.node(
                    NodeOp::Limit { input: Box::new(input), limit, offset, ties },
                    cols,
                    rows,
                    cost,
                );
                node.order = order;
                self.filter(node, predicates)
            }
            Rel::SetOp { op, all, left, left_cols, right, right_cols, cols } => {
                let left = self.plan_columns(*left, left_cols)?;
                let right = self.plan_columns(*right, right_cols)?;
                let rows = match op {
                    SetOpKind::Union => left.rows + right.rows,
                    _ => left.rows,
                };
                let cost = left.cost + right.cost + rows;
                let op = NodeOp::SetOp { op, all, left: Box::new(left), right: Box::new(right) };
                let node = self.node(op, cols, rows, cost);
                self.filter(node, predicates)
            }
            Rel::Cte { id, cols, alias } => {
                let Some(Some(source)) = self.ctes.get(id) else {
                    return Err(Error::internal("a WITH query is read before it is planned"));
                };
                let (rows, source_cols) = (source.rows, source.cols.clone());
                let mut out = Vec::new();
                let mut slots = Vec::new();
                for (o, c) in self.binder.ctes[id].out.iter().zip(&cols) {
                    if self.used.contains(c) {
                        out.push(*c);
                        slots.push(slot(&source_cols, o.col)?);
                    }
                }
                let node = self.node(NodeOp::Cte { id, alias, slots }, out, rows, rows);
                self.filter(node, predicates)
            }
            Rel::Lock { input, locking } => {
                let node = self.lock(*input, *locking, hint)?;
                // What comes from above decides about rows as they are under the lock.
                self.filter(node, predicates)
            }
        }
    }

    /// Plans a tree so that exactly these columns come out.
    pub fn plan_columns(&mut self, rel: Rel, cols: Vec<ColId>) -> Result<Node, Error> {
        let node = self.plan(rel, Vec::new(), &Hint::default())?;
        let exprs = cols.iter().map(|c| self.col(*c)).collect();
        if node.cols == cols { Ok(node) } else { self.project(node, cols, exprs) }
    }

    pub fn col(&self, c: ColId) -> Expr {
        Expr::col(c, self.binder.cols.get(c as usize).map_or(Type::Bool, |i| i.ty))
    }

    pub fn sort(
        &mut self,
        input: Rel,
        predicates: Vec<Expr>,
        keys: Vec<SortKey>,
        hint: &Hint,
        top: Option<(Expr, Option<Expr>)>,
    ) -> Result<Node, Error> {
        // Constants do not order anything.
        let keys: Vec<SortKey> =
            keys.into_iter().filter(|k| !matches!(k.expr.kind, Kind::Const(_))).collect();
        let plain = keys.iter().all(|k| matches!(k.expr.kind, Kind::Col(_)));
        let inner = Hint {
            order: if plain { keys.clone() } else { Vec::new() },
            first_rows: hint.first_rows,
            lock: hint.lock,
        };
        let node = self.plan(input, predicates, &inner)?;
        self.sorted(node, keys, top)
    }

    /// Puts a sort on a node, unless its rows come in that order.
    fn sorted(
        &mut self,
        mut node: Node,
        keys: Vec<SortKey>,
        top: Option<(Expr, Option<Expr>)>,
    ) -> Result<Node, Error> {
        // Only a scan knows that a column has no NULLs: outer joins and grouping sets add them.
        let (mut source, mut joins) = (&node, Vec::new());
        while let Some(input) = source.inputs().first()
            && !matches!(source.op, NodeOp::Sort { .. })
        {
            if let NodeOp::HashJoin { keeps_order, .. } = &source.op {
                joins.push(keeps_order);
            }
            source = input;
        }
        let scanned = matches!(source.op, NodeOp::Scan(_));
        let ordered = keys.len() <= node.order.len()
            && keys.iter().zip(&node.order).all(|(k, (c, desc, nulls_first))| {
                matches!(k.expr.kind, Kind::Col(x) if x == *c)
                    && k.desc == *desc
                    && (k.nulls_first == *nulls_first || scanned && self.never_null(*c))
            });
        if ordered || keys.is_empty() {
            joins
                .iter()
                .for_each(|keeps| _ = keeps.fetch_or(!keys.is_empty(), std::sync::atomic::Ordering::Relaxed));
            return Ok(node);
        }
        let mut exprs: Vec<Expr> = keys.iter().map(|k| k.expr.clone()).collect();
        node = self.attach(node, &mut exprs)?;
        let order: Vec<(ColId, bool, bool)> = keys
            .iter()
            .map_while(|k| match k.expr.kind {
                Kind::Col(c) => Some((c, k.desc, k.nulls_first)),
                _ => None,
            })
            .collect();
        let keys = keys
            .into_iter()
            .zip(exprs)
            .map(|(k, expr)| SortNodeKey { expr, desc: k.desc, nulls_first: k.nulls_first })
            .collect();
        let (cols, rows) = (node.cols.clone(), node.rows);
        let cost = node.cost + rows * (rows.max(2.0)).log2() * 0.2;
        let mut node = self.node(NodeOp::Sort { input: Box::new(node), keys, top }, cols, rows, cost);
        node.order = order;
        Ok(node)
    }

    /// Is the column declared NOT NULL (and not on the empty side of an outer join, which nobody asks here)?
    fn never_null(&self, c: ColId) -> bool {
        let Some(info) = self.binder.cols.get(c as usize) else { return false };
        let Some(i) = info.instance else { return false };
        let (table, cols) = &self.binder.instances[i];
        cols.iter().position(|x| *x == c).is_some_and(|p| {
            table.columns[p].not_null
                || table.primary.columns.iter().any(|(id, _)| *id == table.columns[p].id)
        })
    }

    fn aggregate(
        &mut self,
        input: Rel,
        below: Vec<Expr>,
        keys: Vec<(ColId, Expr)>,
        aggregates: Vec<(ColId, crate::rel::Aggregate)>,
        sets: Vec<GroupingSet>,
    ) -> Result<Node, Error> {
        // min and max of an indexed column read one end of the index.
        let mut node = None;
        if let ([], [(_, a)]) = (keys.as_slice(), aggregates.as_slice())
            && matches!(a.spec.name, "min" | "max")
            && !a.distinct
            && a.filter.is_none()
            && let [arg] = a.args.as_slice()
            && let Kind::Col(c) = arg.kind
            && is_one_table(&input)
        {
            let desc = a.spec.name == "max";
            let hint = Hint {
                order: vec![SortKey { expr: arg.clone(), desc, nulls_first: desc }],
                first_rows: true,
                lock: Lock::None,
            };
            let mut with_not_null = below.clone();
            if !self.never_null(c) {
                with_not_null.push(Expr::new(Kind::IsNull(Box::new(arg.clone())), Type::Bool).negated(true));
            }
            let candidate = self.plan(input.clone(), with_not_null, &hint)?;
            if candidate.order.first().is_some_and(|(x, d, _)| *x == c && *d == desc) {
                let one = Expr::constant(Datum::Int8(1), Type::Int8);
                let (cols, cost) = (candidate.cols.clone(), candidate.cost);
                let op = NodeOp::Limit {
                    input: Box::new(candidate),
                    limit: Some(one),
                    offset: None,
                    ties: Vec::new(),
                };
                node = Some(self.node(op, cols, 1.0, cost));
            }
        }
        let mut input = match node {
            Some(n) => n,
            None => self.plan(input, below, &Hint::default())?,
        };
        // All expressions go through one list, so that their subqueries share one Apply.
        let mut list: Vec<Expr> = keys.iter().map(|(_, e)| e.clone()).collect();
        for (_, a) in &aggregates {
            // The Apply runs nothing for a row that FILTER leaves out.
            let guard = a.filter.as_ref().filter(|f| !f.is_volatile() && !f.has_subquery());
            list.extend(a.args.iter().map(|arg| match guard {
                Some(f) if arg.has_subquery() => {
                    Expr::new(Kind::Case(vec![(f.clone(), arg.clone())], None), arg.ty)
                }
                _ => arg.clone(),
            }));
            list.extend(a.filter.iter().cloned());
            list.extend(a.order.iter().map(|k| k.expr.clone()));
        }
        input = self.attach(input, &mut list)?;
        let mut rest = list.into_iter();
        let mut cols: Vec<ColId> = keys.iter().map(|(c, _)| *c).collect();
        let key_exprs: Vec<Expr> = rest.by_ref().take(keys.len()).collect();
        let mut nodes = Vec::new();
        for (c, a) in aggregates {
            cols.push(c);
            let args = rest.by_ref().take(a.args.len()).collect();
            let filter = a.filter.as_ref().and_then(|_| rest.next());
            let order = a
                .order
                .iter()
                .zip(rest.by_ref().take(a.order.len()))
                .map(|(k, expr)| SortNodeKey { expr, desc: k.desc, nulls_first: k.nulls_first })
                .collect();
            nodes.push(AggregateNode { spec: a.spec, args, distinct: a.distinct, filter, order });
        }
        let rows =
            self.estimates.groups(keys.iter().map(|(_, e)| e), input.rows).unwrap_or(input.rows / 10.0);
        let cost = input.cost + input.rows;
        let op = NodeOp::Aggregate { input: Box::new(input), keys: key_exprs, aggregates: nodes, sets };
        Ok(self.node(op, cols, rows, cost))
    }

    /// Puts an operator on a node that keeps its columns, order and estimates.
    pub fn over(&mut self, input: Node, op: impl FnOnce(Box<Node>) -> NodeOp) -> Node {
        let (cols, rows, cost, order) = (input.cols.clone(), input.rows, input.cost, input.order.clone());
        Node { order, ..self.node(op(Box::new(input)), cols, rows, cost) }
    }

    /// Puts a projection on a node.
    pub fn project(&mut self, input: Node, cols: Vec<ColId>, mut exprs: Vec<Expr>) -> Result<Node, Error> {
        let input = self.attach_reserving(input, &mut exprs)?;
        let order: Vec<(ColId, bool, bool)> =
            input.order.iter().copied().take_while(|(c, _, _)| cols.contains(c)).collect();
        let (rows, cost) = (input.rows, input.cost + input.rows * 0.1);
        let reserve = reserve(exprs.iter());
        let mut node =
            self.node(NodeOp::Project { input: Box::new(input), exprs, reserve }, cols, rows, cost);
        node.order = order;
        Ok(node)
    }

    /// Puts a filter on a node: what needs subqueries after what does not.
    pub fn filter(&mut self, mut node: Node, predicates: Vec<Expr>) -> Result<Node, Error> {
        if predicates.is_empty() {
            return Ok(node);
        }
        let (once, mut predicates): (Vec<Expr>, Vec<Expr>) =
            predicates.into_iter().partition(|p| !p.refers_to(&node.cols) && !p.is_volatile());
        if node.invariant {
            (node, predicates) = self.hash_lookup(node, predicates)?;
        }
        if !once.is_empty() {
            let condition = self.exprs(vec![Expr::and(once)], &[])?;
            node = self.over(node, |input| NodeOp::OneTimeFilter { input, condition });
        }
        let (plain, subs) = split_subqueries(predicates);
        for group in [plain, subs] {
            if group.is_empty() {
                continue;
            }
            let selectivity: f64 = group.iter().map(selectivity).product();
            let mut list = vec![Expr::and(group)];
            node = self.attach_reserving(node, &mut list)?;
            let predicate = list.pop().expect("one went in");
            let (cols, rows, cost, order) =
                (node.cols.clone(), node.rows * selectivity, node.cost + node.rows * 0.1, node.order.clone());
            let reserve = reserve(std::iter::once(&predicate));
            node = self.node(NodeOp::Filter { input: Box::new(node), predicate, reserve }, cols, rows, cost);
            node.order = order;
        }
        Ok(node)
    }

    /// Makes expressions physical over a node, and gives the node the Apply that their subqueries need.
    pub fn attach(&mut self, node: Node, exprs: &mut [Expr]) -> Result<Node, Error> {
        self.order_sequence_calls(exprs, false);
        self.attach_reserving(node, exprs)
    }

    /// [`Planner::attach`] for an operator that reserves the values of sequences by itself.
    fn attach_reserving(&mut self, mut node: Node, exprs: &mut [Expr]) -> Result<Node, Error> {
        self.order_sequence_calls(exprs, true);
        self.order_set_config(exprs);
        let mut items = Vec::new();
        let mut cols = node.cols.clone();
        for e in exprs.iter_mut() {
            self.lift(e, &mut cols, &mut items)?;
        }
        if !items.is_empty() {
            let (rows, order) = (node.rows, node.order.clone());
            let cost = node.cost + rows * 10.0;
            node = self.node(NodeOp::Apply { input: Box::new(node), items }, cols, rows, cost);
            node.order = order;
        }
        Ok(node)
    }

    /// Makes expressions physical over a row with these columns, with the subqueries that they need.
    pub fn exprs(&mut self, mut exprs: Vec<Expr>, cols: &[ColId]) -> Result<Exprs, Error> {
        self.order_sequence_calls(&mut exprs, true);
        self.order_set_config(&mut exprs);
        let mut cols = cols.to_vec();
        let mut items = Vec::new();
        for e in &mut exprs {
            self.lift(e, &mut cols, &mut items)?;
        }
        let reserve = reserve(exprs.iter());
        Ok(Exprs { items, exprs, reserve })
    }

    /// LIMIT or OFFSET. What needs an Apply becomes a subquery, which has one.
    fn count(&mut self, e: Expr) -> Result<Expr, Error> {
        if !e.has_subquery() || e.has_outer() {
            return self.physical(e, &[]);
        }
        let (col, ty) = (self.binder.new_col("?column?", e.ty), e.ty);
        self.used.insert(col);
        let rel = Rel::Project { input: Box::new(Rel::One), exprs: vec![(col, e)] };
        let sub = crate::expr::Sub { kind: SubKind::Scalar, left: Vec::new(), rel, cols: vec![col] };
        self.physical(Expr::new(Kind::Sub(Box::new(sub)), ty), &[])
    }

    /// Makes an expression physical where no Apply can stand.
    pub fn physical(&mut self, mut e: Expr, cols: &[ColId]) -> Result<Expr, Error> {
        let mut cols = cols.to_vec();
        let mut items = Vec::new();
        self.lift_operands(&mut e, &mut cols, &mut items, false)?;
        if !items.is_empty() {
            return Err(Error::unsupported("a correlated subquery in this place"));
        }
        Ok(e)
    }

    /// Replaces columns by slots and subqueries by their values or by columns of an Apply.
    pub(crate) fn lift(
        &mut self,
        e: &mut Expr,
        cols: &mut Vec<ColId>,
        items: &mut Vec<ApplyItem>,
    ) -> Result<(), Error> {
        self.lift_operands(e, cols, items, true)
    }

    /// `apply`: an Apply can stand here.
    fn lift_operands(
        &mut self,
        e: &mut Expr,
        cols: &mut Vec<ColId>,
        items: &mut Vec<ApplyItem>,
        apply: bool,
    ) -> Result<(), Error> {
        if let Some(branching) = Branching::of(e).filter(|_| apply) {
            return self.lift_branches(branching, e, cols, items);
        }
        let mut result = Ok(());
        e.children_mut(&mut |c| {
            if result.is_ok() {
                result = self.lift_operands(c, cols, items, apply);
            }
        });
        result?;
        match &mut e.kind {
            Kind::Col(c) => {
                let c = *c;
                e.kind = Kind::Slot(slot(cols, c)?);
            }
            Kind::Call(f, args)
                if apply
                    && let crate::expr::Function::Routine(call) = &**f
                    && !call.detached =>
            {
                let reserve = reserve(args.iter());
                let item = ApplyItem::Routine(call.clone(), std::mem::take(args), reserve);
                e.kind = Kind::Slot(self.new_item(item, e.ty, cols, items));
            }
            Kind::SetVal(sequence, two) => {
                let [value, called] = two.as_ref().clone();
                let item = ApplyItem::SetVal { sequence: *sequence, value, called };
                e.kind = Kind::Slot(self.new_item(item, e.ty, cols, items));
            }
            Kind::Waiting(WaitingCall::InOrder, args)
                if matches!(args[..], [Expr { kind: Kind::NextVal(_), .. }]) =>
            {
                let item = crate::sequence_calls::draw(std::mem::take(args));
                e.kind = Kind::Slot(self.new_item(item, e.ty, cols, items));
            }
            Kind::Waiting(call, args) => {
                let item = ApplyItem::Waiting { call: *call, args: args.clone() };
                e.kind = Kind::Slot(self.new_item(item, e.ty, cols, items));
            }
            Kind::Sub(_) => {
                let Kind::Sub(sub) = std::mem::replace(&mut e.kind, Kind::LastVal) else {
                    return Err(Error::internal("a subquery is a subquery"));
                };
                let mut sub = *sub;
                let free = sub.rel.free();
                let mut correlated = !free.is_empty();
                sub.rel.visit(&mut |e| correlated |= matches!(e.kind, Kind::Outer(_)));
                let outers = self.make_outer(free);
                outers.replace_in(&mut sub.rel);
                let value = |(k, s): (usize, usize)| (k, Expr::new(Kind::Slot(s), self.col(cols[s]).ty));
                let binds = outers.binds(cols)?.into_iter().map(value).collect();
                let memo = if correlated { memo_key(&sub) } else { None };
                let rel = match sub.kind {
                    // One row decides EXISTS; two decide that a scalar has too many.
                    SubKind::Exists => limited(sub.rel, 1),
                    SubKind::Scalar => limited(sub.rel, 2),
                    _ => sub.rel,
                };
                self.subqueries += 1;
                let node = self.repeating(correlated, |p| p.plan(rel, Vec::new(), &Hint::default()))?;
                self.subqueries -= 1;
                let slots = match sub.kind {
                    SubKind::Exists => Vec::new(),
                    _ => sub.cols.iter().map(|c| slot(&node.cols, *c)).collect::<Result<_, _>>()?,
                };
                self.subs.push(SubPlan { node, slots, lazy: false, memo });
                let number = self.subs.len() - 1;
                e.kind = if correlated {
                    let item = ApplyItem::Sub { sub: number, kind: sub.kind, left: sub.left, binds };
                    Kind::Slot(self.new_item(item, e.ty, cols, items))
                } else {
                    Kind::SubValue(number, sub.kind, sub.left)
                };
            }
            _ => {}
        }
        Ok(())
    }

    pub(crate) fn new_item(
        &mut self,
        item: ApplyItem,
        ty: Type,
        cols: &mut Vec<ColId>,
        items: &mut Vec<ApplyItem>,
    ) -> usize {
        let col = self.binder.new_col("?column?", ty);
        items.push(item);
        cols.push(col);
        cols.len() - 1
    }
}

/// Adds the columns that anything in the tree refers to, by id or by place.
fn note_used(r: &Rel, used: &mut BTreeSet<ColId>) {
    r.visit(&mut |e| match &e.kind {
        Kind::Col(c) => used.extend([c]),
        Kind::Sub(s) => used.extend(&s.cols),
        _ => {}
    });
    r.visit_rels(&mut |r| match r {
        Rel::Distinct { on, .. } => used.extend(on),
        Rel::SetOp { left_cols, right_cols, cols, .. } => {
            used.extend(left_cols);
            used.extend(right_cols);
            used.extend(cols);
        }
        Rel::Recursive { sides, .. } => used.extend(sides.iter().flatten()),
        Rel::Lock { locking, .. } => {
            for LockedTable { table, cols, .. } in &locking.tables {
                used.extend(
                    table.primary.columns.iter().filter_map(|(id, _)| Some(cols[table.position(*id)?])),
                );
            }
        }
        _ => {}
    });
}

fn limited(rel: Rel, n: i64) -> Rel {
    Rel::Limit {
        input: Box::new(rel),
        limit: Some(Expr::constant(Datum::Int8(n), Type::Int8)),
        offset: None,
        ties: Vec::new(),
    }
}

fn is_one_table(rel: &Rel) -> bool {
    match rel {
        Rel::Table { .. } => true,
        Rel::Filter { input, .. } => is_one_table(input),
        _ => false,
    }
}

/// Parts predicates that need subqueries from those that do not.
pub(crate) fn split_subqueries(predicates: Vec<Expr>) -> (Vec<Expr>, Vec<Expr>) {
    predicates.into_iter().partition(|p| !p.has_subquery())
}
