//! `reduce_outer_joins`: an outer join is an inner one if a condition above it drops the rows that it fills with
//! NULLs. It is an anti join if a condition keeps only those.
//!
//! A condition that is not understood is taken to keep such rows, so the join stays as it is.

use crate::expr::{ColId, Expr, Kind, SubKind};
use crate::rel::{JoinKind, Rel};

/// A LEFT join whose empty side a predicate rejects is an inner one: is the predicate never true when these columns
/// are all NULL?
pub(crate) fn rejects_nulls(e: &Expr, cols: &[ColId]) -> bool {
    match &e.kind {
        Kind::Compare(_, two) => two.iter().any(|x| null_if_null(x, cols)),
        Kind::And(items) => items.iter().any(|x| rejects_nulls(x, cols)),
        Kind::Or(items) => items.iter().all(|x| rejects_nulls(x, cols)),
        Kind::Not(inner) => match &inner.kind {
            Kind::IsNull(x) => null_if_null(x, cols),
            _ => null_if_null(inner, cols),
        },
        Kind::InList(x, _) | Kind::InSet(x, _) => null_if_null(x, cols),
        Kind::Quantified(op, false, two) if op.is_strict() => two.iter().any(|x| null_if_null(x, cols)),
        Kind::Sub(sub) => matches!(sub.kind, SubKind::In) && sub.left.iter().any(|x| null_if_null(x, cols)),
        Kind::Call(f, args) => f.strict() && args.iter().any(|x| null_if_null(x, cols)),
        Kind::Col(c) => cols.contains(c),
        _ => false,
    }
}

fn null_if_null(e: &Expr, cols: &[ColId]) -> bool {
    match &e.kind {
        Kind::Col(c) => cols.contains(c),
        Kind::Cast(x, _) | Kind::InSet(x, _) => null_if_null(x, cols),
        Kind::InList(x, list) => !list.is_empty() && null_if_null(x, cols),
        Kind::Call(f, args) => f.strict() && args.iter().any(|x| null_if_null(x, cols)),
        Kind::Compare(_, two) => two.iter().any(|x| null_if_null(x, cols)),
        _ => false,
    }
}

/// Gives an outer join the kind that remains under these predicates.
pub(crate) fn reduce(rel: &mut Rel, predicates: &[Expr]) {
    let (Rel::Join { kind, left, right, .. } | Rel::Lateral { kind, left, right, .. }) = rel else { return };
    let rejects = |side: &Rel| {
        let cols = side.output();
        predicates.iter().any(|p| rejects_nulls(p, &cols))
    };
    if *kind == JoinKind::Full && !rejects(left) && rejects(right) {
        std::mem::swap(left, right);
    }
    if *kind == JoinKind::Full && rejects(left) {
        *kind = JoinKind::Left;
    }
    if *kind == JoinKind::Left && rejects(right) {
        *kind = JoinKind::Inner;
    }
}

/// Does a predicate keep exactly the rows of a left join that found no partner?
pub(crate) fn keeps_unmatched(predicate: &Expr, right: &Rel, on: &[Expr]) -> bool {
    let Kind::IsNull(tested) = &predicate.kind else { return false };
    let Kind::Col(col) = tested.kind else { return false };
    let Some(at) = right.output().iter().position(|c| *c == col) else { return false };
    matches!(right, Rel::Table { table, .. } if crate::table::never_null(table, at))
        || on.iter().any(|p| rejects_nulls(p, &[col]))
}
