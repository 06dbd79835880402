//! Plans as text, in the manner of PostgreSQL's EXPLAIN.

mod document;

use std::collections::BTreeSet;
use std::fmt::Write;

use isochrone_types::{Settings, text};

use self::document::{Step, Value};
use crate::expr::{ColId, Expr, Kind, QuantOp};
use crate::node::{ApplyItem, Node, NodeOp, Scan};
use crate::rel::{JoinKind, SetOpKind};
use crate::{Plan, PlanKind};

pub use self::document::{Explained, Format};

/// What EXPLAIN ANALYZE counts of a node. Times include the node's inputs.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeStats {
    /// Rows that came out.
    pub rows: u64,
    /// How often it was opened.
    pub loops: u64,
    /// Entries of an inverted index that it read, and the rows that they led to.
    pub postings: (u64, u64),
    /// Rows that shards computed over in its place.
    pub at_shards: u64,
    /// Bytes that it wrote to temporary files.
    pub spilled: u64,
    /// Microseconds spent, by the clock of the evaluation context.
    pub micros: u64,
}

struct Printer<'a> {
    plan: &'a Plan,
    stats: Option<&'a [NodeStats]>,
    out: Explained,
    settings: Settings,
    /// WITH queries that were printed.
    shown: BTreeSet<usize>,
}

/// The plan's lines.
pub fn explain(plan: &Plan) -> Vec<String> {
    explained(plan, None).lines
}

/// The plan's lines with what an execution counted.
pub fn explain_analyze(plan: &Plan, stats: &[NodeStats]) -> Vec<String> {
    explained(plan, Some(stats)).lines
}

/// The plan for any format.
pub fn explained(plan: &Plan, stats: Option<&[NodeStats]>) -> Explained {
    plan.depth().run(|| lines(plan, stats))
}

fn lines(plan: &Plan, stats: Option<&[NodeStats]>) -> Explained {
    let mut p = Printer {
        plan,
        stats,
        out: Explained::default(),
        settings: Settings::default(),
        shown: BTreeSet::new(),
    };
    for kind in plan.changes.iter().map(|(_, kind)| kind).chain([&plan.kind]) {
        match kind {
            PlanKind::Query { node, .. } => p.node(node, 0),
            PlanKind::Insert(i) => {
                p.line(0, format!("Insert on {}", i.writer.table.name));
                p.node(&i.source, 1);
            }
            PlanKind::Update(u) => {
                p.line(0, format!("Update on {}", u.writer.table.name));
                p.node(&u.input, 1);
            }
            PlanKind::Merge(m) => {
                p.line(0, format!("Merge on {}", m.writer.table.name));
                p.node(&m.input, 1);
            }
            PlanKind::Delete(d) => {
                p.line(0, format!("Delete on {}", d.writer.table.name));
                p.node(&d.input, 1);
            }
        }
    }
    p.out
}

impl Printer<'_> {
    fn line(&mut self, depth: usize, text: String) {
        let kind = [" using ", " on "]
            .iter()
            .filter_map(|word| text.find(word))
            .min()
            .map_or(&*text, |end| &text[..end]);
        self.out.steps.push(Step { depth, properties: Vec::new() });
        self.property("Node Type", Value::Text(kind.to_owned()));
        let line = if depth == 0 { text } else { format!("{}->  {text}", " ".repeat(6 * depth - 4)) };
        self.out.lines.push(line);
    }

    /// Of the last node.
    fn property(&mut self, name: &str, value: Value) {
        self.out.steps.last_mut().expect("a node has begun").properties.push((name.to_owned(), value));
    }

    fn detail(&mut self, depth: usize, text: String) {
        if let Some((name, value)) = text.split_once(": ") {
            self.property(name, Value::Text(value.to_owned()));
        }
        self.out.lines.push(format!("{}{text}", " ".repeat(6 * depth + 2)));
    }

    fn counted(&mut self, depth: usize, title: String, id: usize, rows: f64) {
        self.line(depth, title);
        self.property("Plan Rows", Value::Number(rows.round()));
        let mut s = format!("  (rows={})", rows.round() as u64);
        if let Some(st) = self.stats.and_then(|s| s.get(id)) {
            for (name, sum) in
                [("Actual Total Time", st.micros as f64 / 1e3), ("Actual Rows", st.rows as f64)]
            {
                self.property(name, Value::Number(sum / st.loops.max(1) as f64));
            }
            self.property("Actual Loops", Value::Number(st.loops as f64));
            if st.loops == 0 {
                s.push_str(" (never executed)");
            } else {
                let _ = write!(
                    s,
                    " (actual time={}.{:03} rows={} loops={})",
                    st.micros / 1000,
                    st.micros % 1000,
                    st.rows,
                    st.loops
                );
            }
        }
        self.out.lines.last_mut().expect("a node has begun").push_str(&s);
    }

    fn scan_title(&self, s: &Scan) -> String {
        let t = &s.table;
        let name = if *s.alias == *t.name { t.name.clone() } else { format!("{} {}", t.name, s.alias) };
        let keyed = !s.parts.is_empty() || !s.spans.is_empty();
        let back = if s.reverse { " Backward" } else { "" };
        if s.index == 0 && !keyed && !s.reverse {
            return format!("Seq Scan on {name}");
        }
        let index = match s.index {
            0 => &t.primary.name,
            n => &t.indexes[n - 1].name,
        };
        let kind = if s.covering { "Index Only Scan" } else { "Index Scan" };
        format!("{kind}{back} using {index} on {name}")
    }

    fn scan_details(&mut self, s: &Scan, depth: usize) {
        self.property("Relation Name", Value::Text(s.table.name.clone()));
        self.property("Alias", Value::Text(s.alias.to_string()));
        if !self.scan_title(s).starts_with("Seq") {
            let index = s.index.checked_sub(1).map_or(&s.table.primary, |n| &s.table.indexes[n]);
            self.property("Index Name", Value::Text(index.name.clone()));
        }
        if !s.condition.is_empty() {
            let list: Vec<String> = s.condition.iter().map(|e| self.logical(e)).collect();
            self.detail(depth, format!("Index Cond: ({})", list.join(" AND ")));
        }
        if let Some(f) = &s.filter {
            let names: Vec<String> = s.columns.iter().map(|p| s.table.columns[*p].name.clone()).collect();
            let text = self.expr(f, &names);
            self.detail(depth, format!("Filter: {text}"));
        }
    }

    fn node(&mut self, n: &Node, depth: usize) {
        let title = match &n.op {
            NodeOp::One => "Result".to_owned(),
            NodeOp::Scan(s) => self.scan_title(s),
            NodeOp::Virtual { table, alias, .. } => {
                let name = table.0.name();
                if **alias == *name {
                    format!("Virtual Scan on {name}")
                } else {
                    format!("Virtual Scan on {name} {alias}")
                }
            }
            NodeOp::Values { .. } => "Values Scan".to_owned(),
            NodeOp::Function { calls, .. } => match calls.iter().find_map(|c| c.function.as_ref()) {
                Some(f) => format!("Function Scan on {}", f.name),
                None => "Function Scan".to_owned(),
            },
            NodeOp::OneTimeFilter { .. } => "Result".to_owned(),
            NodeOp::HashLookup { .. } => "Hash Lookup".to_owned(),
            NodeOp::Recursive { .. } => "Recursive Union".to_owned(),
            NodeOp::WorkTable(_) => "WorkTable Scan".to_owned(),
            NodeOp::Window { .. } => "WindowAgg".to_owned(),
            NodeOp::Filter { .. } => "Filter".to_owned(),
            NodeOp::Project { .. } => "Project".to_owned(),
            NodeOp::HashJoin { kind, .. } => match kind {
                JoinKind::Inner => "Hash Join".to_owned(),
                JoinKind::Left => "Hash Left Join".to_owned(),
                JoinKind::Full => "Hash Full Join".to_owned(),
            },
            NodeOp::LoopJoin { kind, .. } => match kind {
                JoinKind::Inner => "Nested Loop".to_owned(),
                JoinKind::Left => "Nested Loop Left Join".to_owned(),
                JoinKind::Full => "Nested Loop Full Join".to_owned(),
            },
            NodeOp::LookupJoin { kind, .. } | NodeOp::Lateral { kind, .. } => match kind {
                JoinKind::Left => "Nested Loop Left Join".to_owned(),
                _ => "Nested Loop".to_owned(),
            },
            NodeOp::Aggregate { keys, .. } if keys.is_empty() => "Aggregate".to_owned(),
            NodeOp::Aggregate { .. } => "HashAggregate".to_owned(),
            NodeOp::Distinct { .. } => "Unique".to_owned(),
            NodeOp::Sort { top: Some(_), .. } => "Sort (top-N)".to_owned(),
            NodeOp::Sort { .. } => "Sort".to_owned(),
            NodeOp::Limit { .. } => "Limit".to_owned(),
            NodeOp::SetOp { op: SetOpKind::Union, all: true, .. } => "Append".to_owned(),
            NodeOp::SetOp { op, all, .. } => format!(
                "HashSetOp {}{}",
                match op {
                    SetOpKind::Union => "Union",
                    SetOpKind::Intersect => "Intersect",
                    SetOpKind::Except => "Except",
                },
                if *all { " All" } else { "" }
            ),
            NodeOp::Cte { alias, .. } => format!("CTE Scan on {alias}"),
            NodeOp::Apply { .. } => "SubPlan Apply".to_owned(),
            NodeOp::Lock { .. } => "LockRows".to_owned(),
        };
        self.counted(depth, title, n.id, n.rows);
        if let Some(stats) = self.stats.and_then(|all| all.get(n.id)).filter(|stats| stats.spilled > 0) {
            self.detail(depth, format!("Disk Usage: {}kB", stats.spilled.div_ceil(1 << 10)));
        }
        match &n.op {
            NodeOp::Scan(s) => {
                self.scan_details(s, depth);
                if let Some(stats) =
                    self.stats.and_then(|all| all.get(n.id)).filter(|stats| stats.at_shards > 0)
                {
                    self.detail(depth, format!("Rows Read at Shards: {}", stats.at_shards));
                }
                if let Some(stats) =
                    self.stats.and_then(|all| all.get(n.id)).filter(|_| !s.searches.is_empty())
                {
                    self.detail(
                        depth,
                        format!("Read: {} index entries, {} rows", stats.postings.0, stats.postings.1),
                    );
                }
            }
            NodeOp::Filter { predicate, input, .. } => {
                let text = self.expr(predicate, &self.names(&input.cols));
                self.detail(depth, format!("Filter: {text}"));
            }
            NodeOp::OneTimeFilter { condition, .. } => {
                let text =
                    self.expr(&condition.exprs[0], &vec!["(SubPlan)".to_owned(); condition.items.len()]);
                self.detail(depth, format!("One-Time Filter: {text}"));
            }
            NodeOp::HashLookup { keys, values, .. } => {
                let names = self.names(&n.cols);
                let equal = |(k, v)| format!("{} = {}", self.expr(k, &names), self.logical(v));
                let list: Vec<String> = keys.iter().zip(values).map(equal).collect();
                self.detail(depth, format!("Hash Cond: ({})", list.join(" AND ")));
            }
            NodeOp::Virtual { filter: Some(f), .. } => {
                let text = self.expr(f, &self.names(&n.cols));
                self.detail(depth, format!("Filter: {text}"));
            }
            NodeOp::HashJoin { left, right, left_keys, right_keys, residual, .. } => {
                let (l, r) = (self.names(&left.cols), self.names(&right.cols));
                let list: Vec<String> = left_keys
                    .iter()
                    .zip(right_keys)
                    .map(|(a, b)| format!("{} = {}", self.expr(a, &l), self.expr(b, &r)))
                    .collect();
                self.detail(depth, format!("Hash Cond: ({})", list.join(" AND ")));
                if let Some(e) = residual {
                    let text = self.expr(e, &self.names(&n.cols));
                    self.detail(depth, format!("Join Filter: {text}"));
                }
            }
            NodeOp::LoopJoin { residual: Some(e), .. } | NodeOp::LookupJoin { residual: Some(e), .. } => {
                let text = self.expr(e, &self.names(&n.cols));
                self.detail(depth, format!("Join Filter: {text}"));
            }
            NodeOp::Sort { keys, input, .. } => {
                let names = self.names(&input.cols);
                let list: Vec<String> = keys
                    .iter()
                    .map(|k| format!("{}{}", self.expr(&k.expr, &names), if k.desc { " DESC" } else { "" }))
                    .collect();
                self.detail(depth, format!("Sort Key: {}", list.join(", ")));
            }
            NodeOp::Aggregate { keys, input, .. } if !keys.is_empty() => {
                let names = self.names(&input.cols);
                let list: Vec<String> = keys.iter().map(|k| self.expr(k, &names)).collect();
                self.detail(depth, format!("Group Key: {}", list.join(", ")));
            }
            _ => {}
        }
        for input in n.inputs() {
            self.node(input, depth + 1);
        }
        if let NodeOp::LookupJoin { scan, scan_id, scan_rows, .. } = &n.op {
            let title = self.scan_title(scan);
            self.counted(depth + 1, title, *scan_id, *scan_rows);
            self.scan_details(scan, depth + 1);
        }
        for i in n.items() {
            i.leaves(&mut |i| {
                if let ApplyItem::Sub { sub, .. } = i {
                    self.detail(depth, format!("SubPlan {sub}"));
                    let plan = self.plan;
                    self.node(&plan.subs[*sub].node, depth + 1);
                }
            });
        }
        let mut initial = Vec::new();
        n.exprs(&mut |e| {
            e.visit_own(&mut |e| {
                if let Kind::SubValue(s, _, _) = &e.kind {
                    initial.push(*s);
                }
            })
        });
        for s in initial {
            self.detail(depth, format!("InitPlan {s}"));
            let plan = self.plan;
            self.node(&plan.subs[s].node, depth + 1);
        }
        if let NodeOp::Cte { id, .. } = &n.op
            && let Some(Some(source)) = self.plan.ctes.get(*id)
            && self.shown.insert(*id)
        {
            self.detail(depth, format!("CTE {id}"));
            self.node(source, depth + 1);
        }
    }

    fn names(&self, cols: &[ColId]) -> Vec<String> {
        cols.iter()
            .map(|c| self.plan.names.get(*c as usize).map_or_else(|| format!("${c}"), |n| n.to_string()))
            .collect()
    }

    /// An expression that still refers to columns by id.
    fn logical(&self, e: &Expr) -> String {
        self.expr(e, &[])
    }

    fn expr(&self, e: &Expr, names: &[String]) -> String {
        let list = |items: &[Expr]| items.iter().map(|i| self.expr(i, names)).collect::<Vec<_>>();
        match &e.kind {
            Kind::Const(d) if d.is_null() => "NULL".to_owned(),
            Kind::Const(d) => {
                let s = text::to_text(d, &e.ty, &self.settings);
                if e.ty.is_integer() || e.ty == isochrone_types::Type::Bool { s } else { format!("'{s}'") }
            }
            Kind::Col(c) => {
                self.plan.names.get(*c as usize).map_or_else(|| format!("${c}"), |n| n.to_string())
            }
            Kind::Slot(s) => names.get(*s).cloned().unwrap_or_else(|| format!("slot {s}")),
            Kind::Outer(k) => format!("outer {k}"),
            Kind::Param(n) => format!("${}", n + 1),
            Kind::Call(f, args) => match list(args).as_slice() {
                [a, b] if !f.name().chars().any(char::is_alphanumeric) => format!("({a} {} {b})", f.name()),
                [a] if !f.name().chars().any(char::is_alphanumeric) => format!("({}{a})", f.name()),
                args => format!("{}({})", f.name(), args.join(", ")),
            },
            Kind::Cast(inner, _) => format!("({})::{}", self.expr(inner, names), e.ty),
            Kind::Compare(op, two) => {
                format!("({} {} {})", self.expr(&two[0], names), op.symbol(), self.expr(&two[1], names))
            }
            Kind::And(items) => format!("({})", list(items).join(" AND ")),
            Kind::Or(items) => format!("({})", list(items).join(" OR ")),
            Kind::Not(inner) => match &inner.kind {
                Kind::IsNull(x) => format!("({} IS NOT NULL)", self.expr(x, names)),
                _ => format!("(NOT {})", self.expr(inner, names)),
            },
            Kind::IsNull(x) => format!("({} IS NULL)", self.expr(x, names)),
            Kind::Is(x, t) => format!(
                "({} IS {})",
                self.expr(x, names),
                match t {
                    Some(true) => "TRUE",
                    Some(false) => "FALSE",
                    None => "UNKNOWN",
                }
            ),
            Kind::Distinct(two) => {
                format!("({} IS DISTINCT FROM {})", self.expr(&two[0], names), self.expr(&two[1], names))
            }
            Kind::Case(..) => "CASE".to_owned(),
            Kind::Coalesce(items) => format!("COALESCE({})", list(items).join(", ")),
            Kind::Extreme(g, items) => {
                format!("{}({})", if *g { "GREATEST" } else { "LEAST" }, list(items).join(", "))
            }
            Kind::InList(x, items) => format!("({} IN ({}))", self.expr(x, names), list(items).join(", ")),
            Kind::InSet(x, set) => format!("({} IN ({} values))", self.expr(x, names), set.values.len()),
            Kind::Quantified(op, all, two) => {
                let op = match op {
                    QuantOp::Compare(c) => c.symbol().to_owned(),
                    QuantOp::Call(f) => f.name().to_owned(),
                };
                let q = if *all { "ALL" } else { "ANY" };
                format!("({} {op} {q} ({}))", self.expr(&two[0], names), self.expr(&two[1], names))
            }
            Kind::Array(_, items) => format!("ARRAY[{}]", list(items).join(", ")),
            Kind::Subscript(two) => format!("{}[{}]", self.expr(&two[0], names), self.expr(&two[1], names)),
            Kind::Sub(_) => "(SubPlan)".to_owned(),
            Kind::SubValue(n, _, _) => format!("(InitPlan {n})"),
            Kind::NextVal(s) => format!("nextval({s})"),
            Kind::CurrVal(s) => format!("currval({s})"),
            Kind::LastVal => "lastval()".to_owned(),
            Kind::SetVal(s, _) => format!("setval({s})"),
            Kind::Waiting(call, args) => format!("{}({})", call.name(), list(args).join(", ")),
        }
    }
}
