//! Outer joins that are inner ones, because a condition above them drops the rows that they fill with NULLs.
//!
//! A condition that is not understood is taken to keep such rows, so the join stays as it is.

use std::collections::BTreeSet;

use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};

/// A LEFT join whose empty side a predicate rejects is an inner one: is the predicate never true when these columns
/// are all NULL?
pub(crate) fn rejects_nulls(e: &Expr, cols: &BTreeSet<ColId>) -> bool {
    match &e.kind {
        Kind::Compare(_, two) => two.iter().any(|x| null_if_null(x, cols)),
        Kind::And(items) => items.iter().any(|x| rejects_nulls(x, cols)),
        Kind::Or(items) => items.iter().all(|x| rejects_nulls(x, cols)),
        Kind::Not(inner) => match &inner.kind {
            Kind::IsNull(x) => null_if_null(x, cols),
            _ => null_if_null(inner, cols),
        },
        Kind::InList(x, _) | Kind::InSet(x, _) => null_if_null(x, cols),
        Kind::Call(f, args) => f.strict() && args.iter().any(|x| null_if_null(x, cols)),
        Kind::Col(c) => cols.contains(c),
        _ => false,
    }
}

fn null_if_null(e: &Expr, cols: &BTreeSet<ColId>) -> bool {
    match &e.kind {
        Kind::Col(c) => cols.contains(c),
        Kind::Cast(x, _) => null_if_null(x, cols),
        Kind::Call(f, args) => f.strict() && args.iter().any(|x| null_if_null(x, cols)),
        Kind::Compare(_, two) => two.iter().any(|x| null_if_null(x, cols)),
        _ => false,
    }
}

/// The kind of join that remains under these predicates.
pub(crate) fn reduce_join(kind: JoinKind, left: &Rel, right: &Rel, predicates: &[Expr]) -> JoinKind {
    let side = |r: &Rel| r.output().into_iter().collect::<BTreeSet<_>>();
    let rejects = |r: &Rel| {
        let cols = side(r);
        predicates.iter().any(|p| rejects_nulls(p, &cols))
    };
    match kind {
        JoinKind::Left if rejects(right) => JoinKind::Inner,
        JoinKind::Full if rejects(left) && rejects(right) => JoinKind::Inner,
        JoinKind::Full if rejects(left) => JoinKind::Left,
        other => other,
    }
}
