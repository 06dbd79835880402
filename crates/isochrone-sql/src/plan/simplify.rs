//! Conditions of WHERE and ON in the form that the planner can use. NULL counts as false there, and may become it.

use isochrone_types::Type;

use super::expr::{Comparison, Expr, Kind, QuantOp, Sub, SubKind};
use super::rel::Rel;

/// Conjuncts of an OR's shortest branch that are looked for in the others; further ones stay where they are.
const FACTORS_MAX: usize = 32;

/// Conjuncts that all hold exactly when these do.
pub(super) fn simplify(predicates: Vec<Expr>) -> Vec<Expr> {
    let mut out = Vec::with_capacity(predicates.len());
    predicates.into_iter().for_each(|p| add(p, &mut out));
    out
}

fn add(p: Expr, out: &mut Vec<Expr>) {
    match p.kind {
        Kind::And(items) => items.into_iter().for_each(|p| add(p, out)),
        Kind::Or(branches) => factor(branches, out),
        Kind::Sub(sub) => out.push(Expr::new(Kind::Sub(Box::new(in_as_exists(*sub))), p.ty)),
        _ => p.into_conjuncts(out),
    }
}

/// `(a AND b) OR (a AND c)` is `a AND (b OR c)`, where a join or an index can use `a`.
fn factor(branches: Vec<Expr>, out: &mut Vec<Expr>) {
    let mut branches: Vec<Vec<Expr>> = branches.into_iter().map(|b| simplify(vec![b])).collect();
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
        out.push(Expr::new(Kind::Or(branches.into_iter().map(Expr::and).collect()), Type::Bool));
    }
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
    let mut correlated = !sub.rel.free().is_empty();
    sub.rel.visit(&mut |e| correlated |= matches!(e.kind, Kind::Outer(_)));
    if !correlated {
        return Sub { kind: SubKind::In, ..sub };
    }
    let pairs = exprs.iter().zip(sub.left).map(|((c, e), x)| Box::new([Expr::col(*c, e.ty), x]));
    let predicates = pairs.map(|two| Expr::new(Kind::Compare(Comparison::Eq, two), Type::Bool)).collect();
    let rel = Rel::Filter { input: Box::new(sub.rel), predicates };
    Sub { kind: SubKind::Exists, left: Vec::new(), rel, cols: Vec::new() }
}
