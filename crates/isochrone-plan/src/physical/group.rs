//! Plans of GROUP BY, aggregates and DISTINCT. Where rows come in the order of some keys, groups are given as
//! soon as they are complete.

use isochrone_types::Error;
use isochrone_types::planner::{Method, Rule};

use crate::costs::cost::{self, Cost};
use crate::expr::{ColId, Expr, Kind};
use crate::node::{AggregateNode, Node, NodeOp, Order};
use crate::physical::build::{Planner, slot};
use crate::physical::goal::Goal;
use crate::physical::sort::node_keys;
use crate::rel::{Aggregate, GroupingSet, Rel, SetOpKind, SortKey};
use crate::rules::push::{respects_groups, substituted};

/// Rows that a group is expected to have, before its input is planned.
const GROUP_ROWS: f64 = 10.0;
/// Of making a group, beside the work for its rows.
const GROUP_COST: f64 = 2.0;
/// More calls of MIN and MAX read all rows.
const EXTREMES_MAX: usize = 16;

/// See [`Rel::Aggregate`].
struct Grouping {
    keys: Vec<(ColId, Expr)>,
    aggregates: Vec<(ColId, Aggregate)>,
    sets: Vec<GroupingSet>,
}

/// Tells the scan at or just below a node that no value of the node's rows is used.
fn note_only_counted(node: &mut Node) {
    let computes_nothing = |e: &Expr| matches!(e.kind, Kind::Slot(_)) || e.is_row_constant();
    match &mut node.op {
        NodeOp::Project { input, exprs, .. } if exprs.iter().all(computes_nothing) => {
            note_only_counted(input)
        }
        NodeOp::Scan(scan) => {
            scan.is_only_counted =
                scan.filter.as_ref().is_some_and(|f| f.conjuncts().len() == scan.text_matches.len());
        }
        _ => {}
    }
}

impl Planner<'_, '_> {
    pub(crate) fn plan_aggregate(
        &mut self,
        rel: Rel,
        predicates: Vec<Expr>,
        goal: &Goal,
    ) -> Result<Node, Error> {
        let cols = rel.output();
        let Rel::Aggregate { input, keys, aggregates, sets } = rel else {
            unreachable!("it is called for groupings")
        };
        // Grouping sets put NULLs in place of keys.
        let passed = if sets.is_empty() { &keys[..] } else { &[] };
        let key_cols = &cols[..passed.len()];
        let (below, above) = self.push(predicates, |p| {
            (p.refers_to(key_cols) && respects_groups(p, key_cols, &cols)).then(|| substituted(p, passed))?
        });
        let goal = self.before_filter(goal, &above).exact();
        let is_key = |e: &Expr| matches!(e.kind, Kind::Col(c) if key_cols.contains(&c));
        let mut inner = goal.through(|e| is_key(e).then(|| substituted(e, passed))?).scaled(GROUP_ROWS);
        let is_asked = !inner.order.is_empty();
        let must_stream = !self.allows(Method::HashAggregate);
        if !is_asked && (inner.rows.is_some() || must_stream) {
            let plain = passed.iter().map(|(_, e)| e).filter(|e| e.is_plain());
            inner.order.extend(plain.cloned().map(SortKey::ascending));
        }
        let grouping = Grouping { keys, aggregates, sets };
        let streamed = |planner: &mut Self, input, below| {
            let input = (if must_stream { Self::sort } else { Self::plan })(planner, input, below, &inner)?;
            planner.aggregate(input, &grouping, &inner.order)
        };
        if is_asked {
            let node = streamed(self, *input, below)?;
            return self.filter(node, above);
        }
        let other = self.trial(|planner| match inner.order.is_empty() {
            true => planner.extremes(&input, &below, &grouping),
            false => planner.copy(&input).map(|copy| streamed(planner, copy, below.clone())).transpose(),
        })?;
        let input = self.plan(*input, below, &Goal::default())?;
        let mut node = self.aggregate(input, &grouping, &[])?;
        if let Some(other) = other {
            node = goal.better(node, Node { order: Order::NONE, ..other });
        }
        self.filter(node, above)
    }

    /// `min_max`: the aggregates see only the first row in the order of each of them.
    fn extremes(&mut self, input: &Rel, below: &[Expr], grouping: &Grouping) -> Result<Option<Node>, Error> {
        let is_extreme = |(_, a): &(ColId, Aggregate)| {
            matches!(a.spec.name, "min" | "max") && a.exprs().count() == 1 && a.args[0].is_plain()
        };
        let Grouping { keys, aggregates, sets } = grouping;
        let suits = keys.is_empty() && sets.is_empty() && aggregates.len() <= EXTREMES_MAX;
        if !(suits && self.applies(Rule::MinMax) && aggregates.iter().all(is_extreme) && input.is_pure()) {
            return Ok(None);
        }
        let cols = Vec::from_iter(aggregates.iter().flat_map(|(_, a)| a.args[0].column_set()));
        let mut all: Option<Node> = None;
        for (_, a) in aggregates {
            let Some(rel) = self.copy(input).filter(|_| !a.args[0].is_risky()) else { return Ok(None) };
            let (expr, desc) = (crate::scalar::collated::ordered_by(&a.args[0]), a.spec.name == "max");
            let rel = rel.filtered([below, &[expr.clone().null_test().negated(true)]].concat());
            let keys = vec![SortKey { expr, desc, nulls_first: desc }];
            let first = self.plan_whole(Rel::Sort { input: Box::new(rel), keys }.limited(1))?;
            if first.inputs().iter().any(|input| matches!(input.op, NodeOp::Sort { .. })) {
                return Ok(None);
            }
            let first = self.select(first, cols.clone())?;
            all = Some(match all {
                Some(before) => self.set_operation(SetOpKind::Union, true, [before, first], cols.clone()),
                None => first,
            });
        }
        all.map(|rows| self.aggregate(rows, grouping, &[])).transpose()
    }

    /// `asked`: the order that the input was planned for, all of it by keys of the grouping.
    fn aggregate(&mut self, input: Node, grouping: &Grouping, asked: &[SortKey]) -> Result<Node, Error> {
        let Grouping { keys, aggregates, sets } = grouping;
        // All expressions go through one list, so that their subqueries share one Apply.
        let mut list = Vec::from_iter(keys.iter().map(|(_, e)| e.clone()));
        for (_, a) in aggregates {
            // The Apply runs nothing for a row that FILTER leaves out.
            let guard = a.filter.as_ref().filter(|f| f.is_plain());
            list.extend(a.args.iter().map(|arg| match guard {
                Some(f) if arg.has_subquery() => {
                    Expr::new(Kind::Case(vec![(f.clone(), arg.clone())], None), arg.ty)
                }
                _ => arg.clone(),
            }));
            list.extend(a.exprs().skip(a.args.len()).cloned());
        }
        list.extend(asked[..input.order.keys].iter().map(|k| k.expr.clone()));
        let mut input = self.attach(input, &mut list)?;
        if list.is_empty() {
            note_only_counted(&mut input);
        }
        let mut rest = list.into_iter();
        let key_exprs = rest.by_ref().take(keys.len()).collect();
        let physical = |(_, a): &(ColId, Aggregate)| AggregateNode {
            spec: a.spec.clone(),
            fold: a.fold.clone(),
            distinct: a.distinct,
            args: rest.by_ref().take(a.args.len()).collect(),
            filter: a.filter.as_ref().and_then(|_| rest.next()),
            order: node_keys(&a.order, rest.by_ref()),
        };
        let nodes = aggregates.iter().map(physical).collect();
        let cols = keys.iter().map(|(c, _)| *c).chain(aggregates.iter().map(|(c, _)| *c)).collect();
        let rows = self.estimates.groups(keys.iter().map(|(_, e)| e), input.rows);
        let is_hashed = input.order.keys == 0;
        // Shards can group the rows of a scan, though not in order.
        let per_row =
            if is_hashed && matches!(input.op, NodeOp::Scan(_)) { cost::PROBE } else { cost::BUILD };
        let all = input.cost.plus(input.rows * per_row + rows * GROUP_COST);
        let penalty = if is_hashed && !keys.is_empty() { self.penalty(Method::HashAggregate) } else { 0.0 };
        let cost = Cost { startup: all.part(1.0 / input.order.groups).total, ..all }.penalized(penalty);
        let (sets, presorted) = (sets.clone(), rest.collect());
        let op = |input| NodeOp::Aggregate { input, keys: key_exprs, aggregates: nodes, sets, presorted };
        Ok(Node { cols, rows, cost, ..self.over(input, op) })
    }

    pub(crate) fn plan_distinct(
        &mut self,
        rel: Rel,
        predicates: Vec<Expr>,
        goal: &Goal,
    ) -> Result<Node, Error> {
        let Rel::Distinct { input, on } = rel else { unreachable!("it is called for DISTINCT") };
        let cols = input.output();
        let (below, above) = self.push(predicates, |p| respects_groups(p, &on, &cols).then(|| p.clone()));
        let inner = self.before_filter(goal, &above).exact().through(|key| Some(key.clone())).scaled(2.0);
        let written = if let Rel::Sort { keys, .. } = &*input { Some(keys.clone()) } else { None };
        let input = self.plan(*input, below, &inner)?;
        let sorted_by = written.as_deref().unwrap_or(&inner.order[..input.order.keys]);
        let node = self.distinct(input, &on, sorted_by)?;
        self.filter(node, above)
    }

    /// The first row for each value of `on`.
    pub(crate) fn distinct(
        &mut self,
        input: Node,
        on: &[ColId],
        sorted_by: &[SortKey],
    ) -> Result<Node, Error> {
        let leading = sorted_by.iter().take_while(|k| matches!(k.expr.kind, Kind::Col(c) if on.contains(&c)));
        let presorted =
            leading.map(|k| self.physical(k.expr.clone(), &input.cols)).collect::<Result<_, _>>()?;
        let rows = self.estimates.groups(&Vec::from_iter(on.iter().map(|c| self.col(*c))), input.rows);
        let on = on.iter().map(|c| slot(&input.cols, *c)).collect::<Result<_, _>>()?;
        let cost = input.cost.plus(input.rows * cost::BUILD);
        Ok(Node { rows, cost, ..self.over(input, |input| NodeOp::Distinct { input, on, presorted }) })
    }
}
