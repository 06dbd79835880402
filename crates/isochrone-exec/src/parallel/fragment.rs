//! Copies operators into a plan of their own, which needs no session.
//!
//! What is the same for all rows becomes a constant: parameters, outer columns, stable calls and the answers of
//! subqueries. The right side of a join comes as the table that the session has built.

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_kv::Lock;
use isochrone_plan::batch::ROW_BYTES;
use isochrone_plan::expr::{Expr, Function, HashedList, Kind, QuantOp, SubKind};
use isochrone_plan::hierarchy::Append;
use isochrone_plan::node::{AggregateNode, Bound, KeyPart, Node, NodeOp, Scan, SortNodeKey, Span};
use isochrone_plan::rel::JoinKind;
use isochrone_plan::scalar::eval::SubAnswer;
use isochrone_plan::scalar::sub_rows::SubRows;
use isochrone_plan::{Plan, table::TableReader};
use isochrone_types::{SessionInfo, Settings, Type, Volatility, cast};

use super::Tables;
use crate::Exec;
use crate::operators::limit::limit_values;
use crate::operators::pushdown::translate::fixed;
use crate::operators::scan::is_divisible;

/// A sort that keeps more rows drops too few of a part.
const FIRST_ROWS_MAX: u64 = 16_384;

/// See the module.
pub(crate) struct Fragment {
    pub plan: Plan,
    pub tables: Tables,
    pub settings: Settings,
    pub session: SessionInfo,
    pub statement_time: i64,
    pub _memory: Account,
}

/// The rows of an IN subquery that has run, if they are single values in memory.
fn set_of<'x>(e: &Expr, x: &'x Exec<'_>) -> Option<&'x SubRows> {
    let Kind::SubValue(n, SubKind::In, left) = &e.kind else { return None };
    let Some(SubAnswer::Rows(rows)) = &x.state.subs[*n] else { return None };
    (left.len() == 1 && rows.sorted.is_none()).then_some(rows)
}

/// May a conversion to this type or from it run a user's code, or look up a name?
fn needs_session(ty: Type) -> bool {
    let ty = ty.element().unwrap_or(ty);
    ty.is_reg() || ty == Type::Record || ty.is_user_defined() && !matches!(ty, Type::Enum(_))
}

/// Can a worker compute it?
pub(crate) fn can_run(e: &Expr, x: &Exec<'_>) -> bool {
    let is_open = |e: &Expr| match e.kind {
        Kind::SubValue(n, ..) => matches!(x.state.subs[n], None | Some(SubAnswer::Pending(_))),
        _ => false,
    };
    // Workers keep the settings of their start, which a SET between two fetches would not reach.
    let may_change = x.plan.is_for_cursor && e.any(&reads_settings);
    !may_change && !e.any(&is_open) && needs_only_rows(e, x)
}

fn reads_settings(e: &Expr) -> bool {
    let has_one_text = |ty: Type| ty.is_string() || ty.is_integer();
    match &e.kind {
        Kind::Call(f, _) | Kind::Quantified(QuantOp::Call(f), ..) => f.volatility() != Volatility::Immutable,
        Kind::Cast(inner, _) => {
            !cast::is_immutable(&inner.ty, &e.ty) || e.ty.is_string() && !has_one_text(inner.ty)
        }
        _ => false,
    }
}

fn needs_only_rows(e: &Expr, x: &Exec<'_>) -> bool {
    if e.is_row_constant() {
        return fixed(e, &x.cx()).is_some();
    }
    let mut all = match &e.kind {
        Kind::Call(f, _) | Kind::Quantified(QuantOp::Call(f), ..) => match &**f {
            Function::Builtin(f) => f.volatility != Volatility::Volatile && !needs_session(f.result),
            Function::Collated(_) => true,
            Function::Session(..) | Function::Routine(_) => false,
        },
        Kind::Cast(inner, _) => !needs_session(inner.ty) && !needs_session(e.ty),
        Kind::SubValue(..) => set_of(e, x).is_some(),
        _ => !e.is_volatile_itself(),
    };
    e.children(&mut |operand| all = all && needs_only_rows(operand, x));
    all
}

fn has_regions(scan: &Scan) -> bool {
    scan.regions().next().is_some()
}

fn can_run_all(node: &Node, x: &Exec<'_>) -> bool {
    let mut all = true;
    node.exprs(&mut |e| all = all && can_run(e, x));
    all
}

/// Is it a scan that a worker can open by itself?
pub(crate) fn is_portable(node: &Node, x: &Exec<'_>) -> bool {
    matches!(&node.op, NodeOp::Scan(scan) if is_divisible(scan) && !has_regions(scan)) && can_run_all(node, x)
}

/// Can workers run this operator, for one part of its input each?
pub(crate) fn is_stage(node: &Node, x: &Exec<'_>) -> bool {
    let suits = match &node.op {
        NodeOp::Filter { .. } | NodeOp::Project { .. } => true,
        NodeOp::HashJoin { kind, .. } | NodeOp::LoopJoin { kind, .. } => *kind != JoinKind::Full,
        NodeOp::LookupJoin { scan, .. } => {
            let has_spans = scan.searches.is_empty() && scan.sources.is_empty() && scan.nearest.is_none();
            let is_stored = isochrone_base::keyspace::temporary_table_of(&scan.reader.index_prefix).is_none();
            has_spans && is_stored && !scan.peek && scan.lock == Lock::None && !has_regions(scan)
        }
        NodeOp::Append(append) => {
            return append.merge.is_empty() && append.members.iter().all(|member| is_member(member, x));
        }
        _ => false,
    };
    suits && can_run_all(node, x)
}

/// Does it only filter and compute over a scan whose ranges can be handed over?
fn is_member(node: &Node, x: &Exec<'_>) -> bool {
    match &node.op {
        NodeOp::Scan(scan) => is_divisible(scan) && can_run_all(node, x),
        NodeOp::Filter { input, .. } | NodeOp::Project { input, .. } => {
            can_run_all(node, x) && is_member(input, x)
        }
        _ => false,
    }
}

/// The scans that a part reads. The one that it is a part of comes first.
pub(crate) fn scans<'n>(node: &'n Node, tables: &Tables, member: usize) -> Vec<&'n Scan> {
    let (input, own) = match &node.op {
        NodeOp::Scan(scan) => return vec![scan],
        NodeOp::Append(append) => (&append.members[member], Vec::new()),
        NodeOp::LookupJoin { left, scan, .. } => (&**left, vec![&**scan]),
        NodeOp::HashJoin { left, right, .. } if !tables.contains_key(&node.id) => {
            (&**left, scans(right, tables, 0))
        }
        _ => (node.inputs()[0], Vec::new()),
    };
    [scans(input, tables, member), own].concat()
}

/// A node with the estimates of another.
fn like(node: &Node, op: NodeOp) -> Node {
    let Node { id, rows, cost, order, .. } = *node;
    Node {
        id,
        op,
        cols: node.cols.clone(),
        rows,
        cost,
        order,
        invariant: false,
        has_effects: false,
        intake: isochrone_plan::node::Intake::None,
    }
}

/// What a worker needs to know of a scan.
pub(super) struct ScanParts {
    pub id: usize,
    pub table: Arc<isochrone_catalog::descriptor::TableDescriptor>,
    pub index: usize,
    pub columns: Vec<usize>,
    /// `covering`, `point`, `skips`, `reverse` and `swaps_nulls`.
    pub flags: [bool; 5],
    pub spans: Vec<Span>,
    pub filter: Option<Expr>,
    /// `rows` and `found`.
    pub estimates: [f64; 2],
}

impl ScanParts {
    pub fn of(scan: &Scan) -> ScanParts {
        ScanParts {
            id: scan.id,
            table: scan.table.clone(),
            index: scan.index,
            columns: scan.columns.clone(),
            flags: [scan.covering, scan.point, scan.skips, scan.reverse, scan.swaps_nulls],
            spans: scan.spans.clone(),
            filter: scan.filter.clone(),
            estimates: [scan.rows, scan.found],
        }
    }

    pub fn into_scan(self) -> Option<Box<Scan>> {
        let ScanParts { id, table, index, columns, flags, spans, filter, estimates: [rows, found] } = self;
        let [covering, point, skips, reverse, swaps_nulls] = flags;
        let reader = TableReader::new(&table, index, covering, &columns).ok()?;
        Some(Box::new(Scan {
            stages: filter.as_ref().filter(|_| !point).map(|filter| reader.in_stages(Some(filter), None)),
            id,
            table,
            alias: "".into(),
            index,
            covering,
            spans,
            point,
            skips,
            searches: Vec::new(),
            text_matches: Vec::new(),
            is_only_counted: false,
            sources: Vec::new(),
            nearest: None,
            reverse,
            is_ordered: true,
            swaps_nulls,
            columns,
            filter,
            lock: Lock::None,
            peek: false,
            reader,
            used: None,
            cost: Default::default(),
            rows,
            found,
            table_rows: found,
            condition: Vec::new(),
        }))
    }
}

struct Copier<'c, 'x> {
    x: &'c Exec<'x>,
    tables: &'c Tables,
    memory: Account,
}

impl Copier<'_, '_> {
    fn bind(&mut self, e: &mut Expr) -> Option<()> {
        if e.is_row_constant() {
            e.kind = Kind::Const(fixed(e, &self.x.cx())?);
            return Some(());
        }
        let mut done = Some(());
        e.children_mut(&mut |operand| done = done.and_then(|()| self.bind(operand)));
        if let Some(rows) = set_of(e, self.x)
            && let Kind::SubValue(_, _, left) = &mut e.kind
        {
            self.memory.grow(rows.set.len() * ROW_BYTES).ok()?;
            let has_null = rows.listed.as_ref().is_some_and(|listed| !listed.is_empty());
            let (left, values) = (Box::new(left.pop()?), rows.set.iter().flatten().cloned().collect());
            // Only in an empty list is NULL certainly not found.
            e.kind = match rows.set.is_empty() && !has_null {
                true => Kind::InList(left, Vec::new()),
                false => Kind::InSet(left, Arc::new(HashedList { values, has_null })),
            };
        }
        done
    }

    fn expr(&mut self, e: &Expr) -> Option<Expr> {
        let mut copy = e.clone();
        self.bind(&mut copy).map(|()| copy)
    }

    fn exprs(&mut self, list: &[Expr]) -> Option<Vec<Expr>> {
        list.iter().map(|e| self.expr(e)).collect()
    }

    fn optional(&mut self, e: &Option<Expr>) -> Option<Option<Expr>> {
        e.as_ref().map_or(Some(None), |e| self.expr(e).map(Some))
    }

    fn scan(&mut self, mut scan: ScanParts) -> Option<Box<Scan>> {
        for Span { parts, bounds, .. } in &mut scan.spans {
            for part in parts {
                match part {
                    KeyPart::One(e) | KeyPart::Same(e) | KeyPart::Array(e) => self.bind(e)?,
                    KeyPart::Many(list) => list.iter_mut().try_for_each(|e| self.bind(e))?,
                    KeyPart::Region(_) => return None,
                }
            }
            for bound in bounds {
                if let Bound::Compare(_, e) | Bound::Converted(_, e) | Bound::Pattern(e) = bound {
                    self.bind(e)?;
                }
            }
        }
        scan.filter.iter_mut().try_for_each(|filter| self.bind(filter))?;
        scan.into_scan()
    }

    fn right_side(&mut self, join: &Node, right: &Node) -> Option<Box<Node>> {
        let op = match &right.op {
            _ if self.tables.contains_key(&join.id) => NodeOp::One,
            NodeOp::Scan(scan) => NodeOp::Scan(self.scan(ScanParts::of(scan))?),
            _ => return None,
        };
        Some(Box::new(like(right, op)))
    }

    /// A stage, or the scan below the stages.
    fn stage(&mut self, node: &Node) -> Option<Box<Node>> {
        let op = match &node.op {
            NodeOp::Scan(scan) => {
                // Its keys are those of each part.
                let mut parts = ScanParts { spans: Vec::new(), ..ScanParts::of(scan) };
                parts.flags[4] = false;
                NodeOp::Scan(self.scan(parts)?)
            }
            NodeOp::Append(append) => {
                let members = append.members.iter().map(|member| self.stage(member).map(|member| *member));
                NodeOp::Append(Box::new(Append::of_fragment(members.collect::<Option<_>>()?)))
            }
            NodeOp::Filter { input, predicate, .. } => NodeOp::Filter {
                input: self.stage(input)?,
                predicate: self.expr(predicate)?,
                reserve: Vec::new(),
            },
            NodeOp::Project { input, exprs, .. } => {
                NodeOp::Project { input: self.stage(input)?, exprs: self.exprs(exprs)?, reserve: Vec::new() }
            }
            NodeOp::HashJoin { kind, left, right, left_keys, right_keys, residual, .. } => NodeOp::HashJoin {
                kind: *kind,
                left: self.stage(left)?,
                right: self.right_side(node, right)?,
                left_keys: self.exprs(left_keys)?,
                right_keys: self.exprs(right_keys)?,
                residual: self.optional(residual)?,
                keeps_order: false,
            },
            NodeOp::LoopJoin { kind, left, right, residual } => NodeOp::LoopJoin {
                kind: *kind,
                left: self.stage(left)?,
                right: self.right_side(node, right)?,
                residual: self.optional(residual)?,
            },
            NodeOp::LookupJoin { kind, left, scan, residual } => NodeOp::LookupJoin {
                kind: *kind,
                left: self.stage(left)?,
                scan: self.scan(ScanParts::of(scan))?,
                residual: self.optional(residual)?,
            },
            _ => return None,
        };
        Some(Box::new(like(node, op)))
    }

    fn aggregate(&mut self, a: &AggregateNode) -> Option<AggregateNode> {
        let (args, filter) = (self.exprs(&a.args)?, self.optional(&a.filter)?);
        Some(AggregateNode {
            spec: a.spec.clone(),
            fold: None,
            args,
            distinct: false,
            filter,
            order: Vec::new(),
        })
    }

    /// What workers can do for the consumer of a stage, if it is anything.
    fn partial_step(&mut self, consumer: &Node, stage: &Node) -> Option<Node> {
        can_run_all(consumer, self.x).then_some(())?;
        let presorted = Vec::new();
        let op = match &consumer.op {
            NodeOp::Aggregate { keys, aggregates, sets, presorted: order, .. } => {
                let has_parts =
                    |a: &AggregateNode| a.spec.has_partial_form() && !a.distinct && a.order.is_empty();
                if !(sets.is_empty() && order.is_empty() && aggregates.iter().all(has_parts)) {
                    let on = distinct_slots(consumer, aggregates)?;
                    let op = NodeOp::Distinct { input: self.stage(stage)?, on, presorted };
                    return Some(Node { id: consumer.id, ..like(stage, op) });
                }
                let aggregates = aggregates.iter().map(|a| self.aggregate(a)).collect::<Option<_>>()?;
                let (input, keys) = (self.stage(stage)?, self.exprs(keys)?);
                NodeOp::Aggregate { input, keys, aggregates, sets: Vec::new(), presorted }
            }
            NodeOp::Distinct { on, .. } => {
                NodeOp::Distinct { input: self.stage(stage)?, on: on.clone(), presorted }
            }
            NodeOp::Sort { keys, top: Some((limit, offset)), is_page: false, .. } => {
                let (rows, skipped) = limit_values(Some(limit), offset.as_ref(), self.x).ok()?;
                // With none, a worker would not read its part.
                (1..=FIRST_ROWS_MAX).contains(&rows?.saturating_add(skipped)).then_some(())?;
                let key = |key: &SortNodeKey| Some(SortNodeKey { expr: self.expr(&key.expr)?, ..*key });
                let keys = keys.iter().map(key).collect::<Option<_>>()?;
                let top = Some((self.expr(limit)?, self.optional(offset)?));
                NodeOp::Sort { input: self.stage(stage)?, keys, top, presorted, is_page: false }
            }
            _ => return None,
        };
        Some(like(consumer, op))
    }
}

/// The columns of a grouping in which a repeated row changes nothing: it has only DISTINCT aggregates of columns.
fn distinct_slots(grouping: &Node, aggregates: &[AggregateNode]) -> Option<Vec<usize>> {
    let mut slots = aggregates.iter().all(|a| a.distinct).then(Vec::new);
    grouping.exprs(&mut |e| match (&mut slots, &e.kind) {
        (Some(slots), Kind::Slot(slot)) => slots.push(*slot),
        _ => slots = None,
    });
    slots
}

impl Fragment {
    /// Of a stage with all below it, and of as much of its consumer's work as can be done for each part.
    pub fn of(stage: &Node, consumer: Option<&Node>, tables: &Tables, x: &Exec<'_>) -> Option<Fragment> {
        let mut copier = Copier { x, tables, memory: x.activity.account() };
        let partial = consumer.and_then(|consumer| copier.partial_step(consumer, stage));
        let root = partial.or_else(|| copier.stage(stage).map(|root| *root))?;
        Some(Fragment {
            plan: Plan::of_fragment(root, x.plan.nodes),
            tables: tables.clone(),
            settings: x.eval.settings.clone(),
            session: x.eval.session.clone(),
            statement_time: x.eval.statement_time,
            _memory: copier.memory,
        })
    }

    pub fn root(&self) -> &Node {
        self.plan.kind.root()
    }

    /// What it does for its consumer, as EXPLAIN names it.
    pub fn partial_step(&self) -> Option<&'static str> {
        match self.root().op {
            NodeOp::Aggregate { .. } => Some("Aggregate"),
            NodeOp::Distinct { .. } => Some("Unique"),
            NodeOp::Sort { .. } => Some("Top-N"),
            _ => None,
        }
    }

    pub fn gives_groups(&self) -> bool {
        matches!(self.root().op, NodeOp::Aggregate { .. })
    }

    /// The values in a row of its answers.
    pub fn width(&self) -> usize {
        match &self.root().op {
            NodeOp::Aggregate { keys, aggregates, .. } => keys.len() + 2 * aggregates.len(),
            _ => self.root().cols.len(),
        }
    }
}
