//! `simplify_conditions`: conditions of WHERE and ON in the form that the planner can use. NULL counts as false
//! there, and may become it.

use std::sync::Arc;

use isochrone_types::planner::Rule;
use isochrone_types::{Datum, Type};

use super::equalities::implied_by_exists;
use super::fold::fold;
use crate::barrier::is_leakproof;
use crate::costs::estimate::Estimates;
use crate::expr::{Comparison, Expr, HashedList, Kind, QuantOp, Sub, SubKind};
use crate::rel::Rel;
use crate::writes::references::alike;

/// Conjuncts of an OR's shortest branch that are looked for in the others; further ones stay where they are.
const FACTORS_MAX: usize = 32;
/// A longer constant array is searched by hash.
const ARRAY_SEARCHED_MAX: usize = 16;

/// Conjuncts that all hold exactly when these do.
pub(crate) fn simplify(predicates: Vec<Expr>, estimates: &Estimates) -> Vec<Expr> {
    let mut out = Vec::with_capacity(predicates.len());
    for mut p in predicates {
        if estimates.applies(Rule::FoldConstants) {
            fold(&mut p, estimates);
        }
        match estimates.applies(Rule::SimplifyConditions) {
            true => add(p, &mut out),
            false => p.into_conjuncts(&mut out),
        }
    }
    let subqueries =
        out.iter().filter_map(|p| if let Kind::Sub(sub) = &p.kind { Some(&**sub) } else { None });
    let derived =
        subqueries.filter(|_| estimates.applies(Rule::DeriveEqualities)).flat_map(implied_by_exists);
    out.extend(Vec::from_iter(derived));
    out
}

fn add(p: Expr, out: &mut Vec<Expr>) {
    match p.kind {
        Kind::And(items) => items.into_iter().for_each(|p| add(p, out)),
        Kind::Or(branches) => factor(branches, out),
        Kind::Not(inner) => add_negated(*inner, out),
        Kind::Is(inner, Some(value)) => add(inner.negated(!value), out),
        Kind::Compare(op @ (Comparison::Eq | Comparison::Ne), two)
            if let Kind::Const(Datum::Bool(value)) = two[1].kind =>
        {
            let [inner, _] = *two;
            add(inner.negated(value != (op == Comparison::Eq)), out)
        }
        Kind::InList(x, mut list) if list.len() == 1 => out.push(x.equals(list.remove(0))),
        Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) if let Some(set) = hashed(&two) => {
            let [x, _] = *two;
            out.push(Expr::new(Kind::InSet(Box::new(x), Arc::new(set)), p.ty))
        }
        Kind::Sub(sub) => out.push(Expr::new(Kind::Sub(Box::new(in_as_exists(*sub))), p.ty)),
        _ => p.into_conjuncts(out),
    }
}

fn add_negated(p: Expr, out: &mut Vec<Expr>) {
    match p.kind {
        Kind::Not(inner) => add(*inner, out),
        Kind::Or(items) => items.into_iter().for_each(|p| add_negated(p, out)),
        Kind::And(items) => factor(items.into_iter().map(|p| p.negated(true)).collect(), out),
        Kind::Compare(op, two) => add(Expr::new(Kind::Compare(op.negated(), two), p.ty), out),
        _ => out.push(p.negated(true)),
    }
}

fn hashed([x, array]: &[Expr; 2]) -> Option<HashedList> {
    let Kind::Const(Datum::Array(list)) = &array.kind else { return None };
    (list.items.len() > ARRAY_SEARCHED_MAX && alike(x.ty, array.ty.element()?)).then(|| HashedList {
        values: list.items.iter().filter(|value| !value.is_null()).cloned().collect(),
        has_null: false,
    })
}

/// `(a AND b) OR (a AND c)` is `a AND (b OR c)`, where a join or an index can use `a`.
fn factor(written: Vec<Expr>, out: &mut Vec<Expr>) {
    let mut branches: Vec<Vec<Expr>> = Vec::with_capacity(written.len());
    for branch in written {
        let mut conjuncts = Vec::new();
        add(branch, &mut conjuncts);
        if !conjuncts.iter().any(|p| matches!(p.kind, Kind::Const(_))) {
            branches.push(conjuncts);
        }
    }
    if branches.len() <= 1 {
        return out.extend(branches.pop().unwrap_or_else(|| vec![Expr::bool(false)]));
    }
    let shortest = branches.iter().min_by_key(|b| b.len()).into_iter().flatten().take(FACTORS_MAX);
    let everywhere = |p: &&Expr| {
        branches.iter().all(|b| b.iter().any(|q| std::ptr::eq(*p, q) || same(p, q))) && !p.is_volatile()
    };
    let common: Vec<Expr> = shortest.filter(everywhere).cloned().collect();
    for branch in &mut branches {
        branch.retain(|p| !common.iter().any(|q| same(p, q)));
    }
    out.extend(common);
    if !branches.iter().any(Vec::is_empty) {
        let flat = branches.into_iter().map(Expr::and).flat_map(|branch| match branch.kind {
            Kind::Or(inner) => inner,
            _ => vec![branch],
        });
        out.push(Expr::new(Kind::Or(flat.collect()), Type::Bool));
    }
}

/// What an OR implies for one relation: `(a1 AND b1) OR (a2 AND b2)` gives `a1 OR a2`. `is_own`: does a condition refer to that
/// relation alone? Only leakproof ones are taken, as they will see rows that the OR never does.
pub(crate) fn implied(condition: &Expr, is_own: &dyn Fn(&Expr) -> bool) -> Option<Expr> {
    match &condition.kind {
        _ if is_own(condition) && is_leakproof(condition) => Some(condition.clone()),
        Kind::And(items) => {
            let own: Vec<Expr> = items.iter().filter_map(|e| implied(e, is_own)).collect();
            (!own.is_empty()).then(|| Expr::and(own))
        }
        Kind::Or(branches) => {
            let mut own = Vec::new();
            for branch in branches {
                match implied(branch, is_own)? {
                    Expr { kind: Kind::Or(more), .. } => own.extend(more),
                    one => own.push(one),
                }
            }
            Some(Expr::new(Kind::Or(own), Type::Bool))
        }
        _ => None,
    }
}

/// `a OR (b AND EXISTS ..)` gives `a OR b`, which can use indexes and runs before the subquery.
pub(crate) fn add_plain_parts(conditions: &mut Vec<Expr>) {
    let is_plain = |e: &Expr| e.is_plain() && !e.is_row_constant();
    let ors =
        conditions.iter().filter(|p| matches!(p.kind, Kind::Or(_)) && p.has_subquery() && !p.is_volatile());
    let mut parts = Vec::from_iter(ors.filter_map(|or| implied(or, &is_plain)));
    // A tree that is planned again has them already.
    parts.retain(|part| !conditions.contains(part));
    conditions.append(&mut parts);
}

fn same(p: &Expr, q: &Expr) -> bool {
    p == q
        || matches!((&p.kind, &q.kind), (Kind::Compare(c, a), Kind::Compare(d, b))
            if *c == d.flipped() && a[0] == b[1] && a[1] == b[0])
}

/// A correlated `x IN (SELECT y ..)` is `EXISTS (.. WHERE y = x)`: one row is looked up where all would be collected.
fn in_as_exists(sub: Sub) -> Sub {
    let equality =
        matches!(sub.kind, SubKind::In | SubKind::Quantified(QuantOp::Compare(Comparison::Eq), false));
    let Rel::Project { exprs, .. } = &sub.rel else { return sub };
    if !equality
        || !exprs.iter().map(|(c, _)| c).eq(&sub.cols)
        || sub.left.iter().any(|e| e.is_volatile() || e.has_subquery())
    {
        return sub;
    }
    if !sub.rel.is_correlated() {
        return Sub { kind: SubKind::In, ..sub };
    }
    let pairs = exprs.iter().zip(sub.left).map(|((c, e), x)| Box::new([Expr::col(*c, e.ty), x]));
    let predicates = pairs.map(|two| Expr::new(Kind::Compare(Comparison::Eq, two), Type::Bool)).collect();
    let rel = Rel::Filter { input: Box::new(sub.rel), predicates };
    Sub { kind: SubKind::Exists, left: Vec::new(), rel, cols: Vec::new() }
}
