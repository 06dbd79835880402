//! Conditions of WHERE and ON in the form that the planner can use. NULL counts as false there, and may become it.

use isochrone_types::Type;

use crate::barrier::is_leakproof;
use crate::expr::{ColId, Comparison, Expr, Kind, QuantOp, Sub, SubKind};
use crate::rel::{JoinKind, Rel};

/// Conjuncts of an OR's shortest branch that are looked for in the others; further ones stay where they are.
const FACTORS_MAX: usize = 32;

/// Conjuncts that all hold exactly when these do.
pub(crate) fn simplify(predicates: Vec<Expr>) -> Vec<Expr> {
    let mut out = Vec::with_capacity(predicates.len());
    predicates.into_iter().for_each(|p| add(p, &mut out));
    out
}

fn add(p: Expr, out: &mut Vec<Expr>) {
    match p.kind {
        Kind::And(items) => items.into_iter().for_each(|p| add(p, out)),
        Kind::Or(branches) => factor(branches, out),
        Kind::Sub(sub) => {
            let sub = in_as_exists(*sub);
            out.extend(implied_by_exists(&sub));
            out.push(Expr::new(Kind::Sub(Box::new(sub)), p.ty));
        }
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

fn same(p: &Expr, q: &Expr) -> bool {
    p == q
        || matches!((&p.kind, &q.kind), (Kind::Compare(c, a), Kind::Compare(d, b))
            if *c == d.flipped() && a[0] == b[1] && a[1] == b[0])
}

/// `EXISTS (.. WHERE c.x = b.x AND c.x = a.x)` gives `b.x = a.x`, where `b` is of the query around it and `a` of one further out.
/// So the middle query looks its rows up, and does not try the EXISTS for each.
fn implied_by_exists(sub: &Sub) -> Vec<Expr> {
    let mut known = Vec::new();
    if matches!(sub.kind, SubKind::Exists) {
        equalities(&sub.rel, &mut known);
    }
    if !known.iter().any(Expr::has_outer) {
        return Vec::new();
    }
    let (given, free) = (known.len(), Vec::from_iter(sub.rel.free()));
    close_over_constants(&mut known);
    known.drain(given..).filter(|p| p.has_outer() && p.refers_to(&free)).collect()
}

/// Adds equalities that hold for each row of a tree.
fn equalities(rel: &Rel, out: &mut Vec<Expr>) {
    let conditions = match rel {
        Rel::Filter { predicates, .. } | Rel::Join { kind: JoinKind::Inner, on: predicates, .. } => {
            &predicates[..]
        }
        Rel::Project { exprs, .. } => {
            let copies = exprs.iter().filter(|(_, e)| matches!(e.kind, Kind::Col(_)));
            let pairs = copies.map(|(c, e)| Box::new([Expr::col(*c, e.ty), e.clone()]));
            out.extend(pairs.map(|two| Expr::new(Kind::Compare(Comparison::Eq, two), Type::Bool)));
            &[]
        }
        _ => return,
    };
    let conjuncts = conditions.iter().flat_map(|p| match &p.kind {
        Kind::And(items) => &items[..],
        _ => std::slice::from_ref(p),
    });
    out.extend(
        conjuncts
            .filter(|p| matches!(p.kind, Kind::Compare(Comparison::Eq, _)) && !p.has_subquery())
            .cloned(),
    );
    rel.inputs(&mut |input| equalities(input, out));
}

/// EXISTS needs none of the columns that it selects. Without them, scans decode less and an index may have all they need.
pub(crate) fn drop_selected_columns(e: &mut Expr) {
    if let Kind::Sub(sub) = &mut e.kind
        && let Sub { kind: SubKind::Exists, rel: Rel::Project { exprs, .. }, cols, .. } = &mut **sub
    {
        exprs.retain(|(_, e)| !matches!(e.kind, Kind::Col(_)));
        cols.retain(|col| exprs.iter().any(|(c, _)| c == col));
    }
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

/// `a = b AND a = 5` gives `b = 5`: a second table gets a key, too.
pub(crate) fn close_over_constants(conjuncts: &mut Vec<Expr>) {
    let mut known: Vec<(ColId, Expr)> = Vec::new();
    let mut pairs: Vec<(Expr, Expr)> = Vec::new();
    for p in conjuncts.iter() {
        if let Kind::Compare(Comparison::Eq, two) = &p.kind {
            let [a, b] = two.as_ref();
            match (&a.kind, &b.kind) {
                (Kind::Col(_), Kind::Col(_)) if a.ty == b.ty => pairs.push((a.clone(), b.clone())),
                (Kind::Col(c), _) if b.is_row_constant() => known.push((*c, b.clone())),
                (_, Kind::Col(c)) if a.is_row_constant() => known.push((*c, a.clone())),
                _ => {}
            }
        }
    }
    if known.is_empty() || pairs.is_empty() {
        return;
    }
    loop {
        let before = known.len();
        for (a, b) in &pairs {
            let (Kind::Col(x), Kind::Col(y)) = (&a.kind, &b.kind) else { continue };
            for (from, to, to_expr) in [(*x, *y, b), (*y, *x, a)] {
                if known.iter().any(|(c, _)| *c == to) {
                    continue;
                }
                if let Some((_, value)) = known.iter().find(|(c, _)| *c == from) {
                    let value = value.clone();
                    let two = Box::new([to_expr.clone(), value.clone()]);
                    conjuncts.push(Expr::new(Kind::Compare(Comparison::Eq, two), Type::Bool));
                    known.push((to, value));
                }
            }
        }
        if known.len() == before {
            return;
        }
    }
}
