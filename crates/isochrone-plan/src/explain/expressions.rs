//! Expressions as EXPLAIN prints them.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_syntax::quote_ident;
use isochrone_types::strings::unicode;
use isochrone_types::{Settings, Type, text};

use crate::expr::{ColId, Expr, Kind, QuantOp, SubKind};
use crate::physical::build::Planner;

/// Bytes of a value of which nothing is known, as PostgreSQL counts them.
const WIDTH_UNKNOWN: usize = 32;

/// What a plan keeps of its columns for EXPLAIN.
#[derive(Debug, Default)]
pub(crate) struct Labels {
    /// By id: the table that it is read from, its name and its average bytes.
    cols: Vec<(Option<Arc<str>>, Arc<str>, usize)>,
    /// The column that each outer column stands for.
    outers: Vec<ColId>,
    /// The calls that subplans stand for, by their numbers.
    pub(super) calls: BTreeMap<usize, String>,
}

impl Labels {
    pub fn of(planner: &Planner) -> Labels {
        let width = |ty| match ty {
            Type::Bool => 1,
            Type::Int2 => 2,
            Type::Int4 | Type::Float4 | Type::Date | Type::Oid | Type::Enum(_) => 4,
            Type::Int8 | Type::Float8 | Type::Timestamp(_) | Type::Timestamptz(_) => 8,
            Type::Uuid | Type::Interval(_) => 16,
            _ => WIDTH_UNKNOWN,
        };
        let cols = planner.binder.cols.iter().zip(0..).map(|(info, col)| {
            let width = planner.estimates.width(col).unwrap_or(width(info.ty));
            (planner.aliases.get(&col).cloned(), info.name.clone(), width)
        });
        let labels = Labels { cols: cols.collect(), outers: planner.outers.clone(), calls: BTreeMap::new() };
        let namer = Namer { labels: &labels, settings: planner.binder.settings, bare: None };
        let calls = planner.hoisted.iter().map(|(number, call)| (*number, namer.expr(call, &[]))).collect();
        Labels { calls, ..labels }
    }

    pub(super) fn width(&self, cols: &[ColId]) -> usize {
        cols.iter().map(|c| self.cols[*c as usize].2).sum()
    }

    /// The table that all columns are read from, if there is only one.
    pub(super) fn only_table(&self) -> Option<&str> {
        let mut aliases = self.cols.iter().filter_map(|(alias, ..)| alias.as_deref());
        aliases.next().filter(|first| aliases.all(|alias| alias == *first))
    }
}

/// Prints expressions over rows whose slots have some names.
#[derive(Clone, Copy)]
pub(super) struct Namer<'a> {
    pub labels: &'a Labels,
    pub settings: &'a Settings,
    /// The columns of this table go without its name.
    pub bare: Option<&'a str>,
}

impl Namer<'_> {
    pub fn column(&self, col: ColId) -> String {
        match &self.labels.cols[col as usize] {
            (Some(alias), name, _) if self.bare != Some(alias) => {
                format!("{}.{}", quote_ident(alias), quote_ident(name))
            }
            (_, name, _) => quote_ident(name),
        }
    }

    pub fn expr(&self, e: &Expr, names: &[String]) -> String {
        let list = |items: &[Expr]| items.iter().map(|i| self.expr(i, names)).collect::<Vec<_>>();
        match &e.kind {
            Kind::Const(d) if d.is_null() => "NULL".to_owned(),
            Kind::Const(d) => {
                let s = text::to_text(d, &e.ty, self.settings);
                match e.ty {
                    Type::Bool => d.is_true().to_string(),
                    ty if ty.is_integer() => s,
                    ty => format!("'{}'::{ty}", s.replace('\'', "''")),
                }
            }
            Kind::Col(c) => self.column(*c),
            Kind::Slot(s) => names.get(*s).cloned().unwrap_or_else(|| format!("slot {s}")),
            Kind::Outer(k) => Namer { bare: None, ..*self }.column(self.labels.outers[*k]),
            Kind::Param(n) => format!("${}", n + 1),
            Kind::Call(..) if let Some((f, value)) = crate::scalar::collated::parts(e) => {
                f.shown(&self.expr(value, names))
            }
            Kind::Call(f, args) => match list(args).as_slice() {
                [a, b] if !f.name().chars().any(unicode::is_alphanumeric) => {
                    format!("({a} {} {b})", f.name())
                }
                [a] if !f.name().chars().any(unicode::is_alphanumeric) => format!("({}{a})", f.name()),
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
            Kind::Case(whens, other) => {
                let when = |(test, then)| {
                    format!(" WHEN {} THEN {}", self.expr(test, names), self.expr(then, names))
                };
                let other = other.iter().map(|e| format!(" ELSE {}", self.expr(e, names)));
                format!("CASE{} END", String::from_iter(whens.iter().map(|(a, b)| when((a, b))).chain(other)))
            }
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
            Kind::SubValue(n, SubKind::In, left) => {
                format!("({} IN (InitPlan {}))", list(left).join(", "), n + 1)
            }
            Kind::SubValue(n, ..) if let Some(call) = self.labels.calls.get(n) => call.clone(),
            Kind::SubValue(n, ..) => format!("(InitPlan {})", n + 1),
            Kind::NextVal(s) => format!("nextval({s})"),
            Kind::CurrVal(s) => format!("currval({s})"),
            Kind::LastVal => "lastval()".to_owned(),
            Kind::SetVal(s, _) => format!("setval({s})"),
            Kind::Waiting(call, args) => format!("{}({})", call.name(), list(args).join(", ")),
        }
    }
}
