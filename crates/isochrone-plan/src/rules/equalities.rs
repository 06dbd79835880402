//! `derive_equalities`: equality is transitive, so a table can get a key that was written for another.

use isochrone_types::Type;

use crate::expr::{ColId, Comparison, Expr, Kind, Sub, SubKind};
use crate::rel::{JoinKind, Rel};
use crate::writes::references::alike;

/// Among more conjuncts, no contradictions are looked for.
const COMPARED_MAX: usize = 64;

/// `a = 5 AND a > $1` gives `5 > $1`, which can tell without a row that there is none.
pub(crate) fn compare_constants(conjuncts: &[&Expr]) -> Vec<Expr> {
    let is_given = |e: &Expr| e.is_row_constant() && !e.has_outer();
    let mut derived = Vec::new();
    for (at, p) in
        conjuncts.iter().copied().enumerate().filter(|_| (2..=COMPARED_MAX).contains(&conjuncts.len()))
    {
        let Kind::Compare(Comparison::Eq, two) = &p.kind else { continue };
        let Some(side) = two.iter().position(is_given) else { continue };
        let (value, column) = (&two[side], &two[1 - side]);
        let is_column = |e: &Expr| e.as_column().is_some() && e.is_same(column) && alike(e.ty, value.ty);
        for (other, q) in conjuncts.iter().copied().enumerate() {
            let (mut columns, mut is_simple) = (
                0,
                match q.kind {
                    Kind::Compare(op, _) => op != Comparison::Eq || other > at,
                    _ => matches!(q.kind, Kind::InList(..) | Kind::InSet(..) | Kind::IsNull(_)),
                },
            );
            q.children(&mut |operand| match is_column(operand) {
                true => columns += 1,
                false => is_simple &= is_given(operand),
            });
            if is_simple && columns == 1 && q != p {
                let mut test = q.clone();
                test.children_mut(&mut |operand| {
                    if is_column(operand) {
                        *operand = value.clone();
                    }
                });
                derived.push(test);
            }
        }
    }
    derived
}

/// `a = b AND a = 5` gives `b = 5`: a second table gets a key, too.
pub(crate) fn close_over_constants(conjuncts: &mut Vec<Expr>) {
    let mut known: Vec<(ColId, Expr)> = Vec::new();
    let mut pairs: Vec<(Expr, Expr)> = Vec::new();
    for p in conjuncts.iter() {
        if let Kind::Compare(Comparison::Eq, two) = &p.kind {
            let [a, b] = two.as_ref();
            match (&a.kind, &b.kind) {
                (Kind::Col(_), Kind::Col(_)) if alike(a.ty, b.ty) => pairs.push((a.clone(), b.clone())),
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

/// The sides of an equality of two columns.
pub(crate) fn column_pair(condition: &Expr) -> Option<[&Expr; 2]> {
    let Kind::Compare(Comparison::Eq, two) = &condition.kind else { return None };
    let [a, b] = two.each_ref().map(Expr::uncast);
    (a.as_column()? != b.as_column()? && alike(a.ty, b.ty)).then_some([a, b])
}

/// The sets of columns that the conditions make equal.
pub(crate) fn classes<'e>(conditions: impl Iterator<Item = &'e Expr>) -> Vec<Vec<Expr>> {
    let mut classes: Vec<Vec<Expr>> = Vec::new();
    for pair in conditions.filter_map(column_pair) {
        let has = |class: &[Expr], col: &Expr| class.iter().any(|member| member.is_same(col));
        let touched = classes.extract_if(.., |class| pair.iter().any(|col| has(class, col)));
        let mut class = Vec::from_iter(touched.flatten());
        for col in pair {
            class.extend((!has(&class, col)).then(|| col.clone()));
        }
        classes.push(class);
    }
    classes
}

/// `EXISTS (.. WHERE c.x = b.x AND c.x = a.x)` gives `b.x = a.x`, where `b` is of the query around it and `a` of one further out.
/// So the middle query looks its rows up, and does not try the EXISTS for each.
pub(super) fn implied_by_exists(sub: &Sub) -> Vec<Expr> {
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
