//! `join_subqueries`: IN, ANY, EXISTS and NOT EXISTS become semi joins and anti joins.
//!
//! The subquery must be a conjunct of WHERE or ON, where NULL counts as false. If it is correlated, that must be
//! in its own conditions, by one equality at least. Any other stays a filter.

use std::collections::BTreeSet;

use super::push::substituted;
use crate::costs::estimate::Estimates;
use crate::expr::{ColId, Expr, Kind, Sub, SubKind};
use crate::physical::hoist::calls::without_constant_calls;
use crate::rel::{JoinKind, Rel};

/// A subquery as the right side of a join.
pub(crate) struct Joined {
    pub kind: JoinKind,
    pub rel: Rel,
    /// The conditions on its rows alone.
    pub predicates: Vec<Expr>,
    pub on: Vec<Expr>,
}

/// The subquery that a condition consists of, and the kind of join that it could become.
pub(crate) fn candidate(condition: &Expr) -> Option<(JoinKind, &Sub)> {
    match &condition.kind {
        Kind::Sub(sub) if matches!(sub.kind, SubKind::In | SubKind::Exists) => Some((JoinKind::Semi, sub)),
        Kind::Not(inner)
            if let Kind::Sub(sub) = &inner.kind
                && matches!(sub.kind, SubKind::Exists) =>
        {
            Some((JoinKind::Anti, sub))
        }
        _ => None,
    }
}

/// `outer`: the columns of the rows that the condition judges. `repeated`: their query may run many times.
pub(crate) fn as_join(
    condition: &Expr,
    outer: &[ColId],
    repeated: bool,
    estimates: &Estimates,
) -> Option<Joined> {
    let (kind, sub) = candidate(condition)?;
    let mut made = BTreeSet::new();
    sub.rel.made(&mut made);
    let is_pure = sub.rel.is_pure();
    if outer.iter().any(|c| made.contains(c))
        || sub.rel.has_virtual()
        || !sub.left.iter().all(|e| e.is_plain() && !e.is_risky())
        || repeated && !is_pure
    {
        return None;
    }
    let mut conditions = Vec::new();
    for (left, col) in sub.left.iter().zip(&sub.cols) {
        let Rel::Project { exprs, .. } = &sub.rel else { return None };
        let (_, value) = exprs.iter().find(|(c, _)| c == col)?;
        conditions.push(Expr::col(*col, value.ty).equals(left.clone()));
    }
    let rel = if is_pure { unwrap(sub.rel.clone(), &mut conditions, estimates) } else { sub.rel.clone() };
    let (cols, mut is_guarded) = (rel.output(), false);
    // A condition that may fail stays behind a correlation that was written before it.
    let (on, predicates): (Vec<Expr>, _) = conditions.into_iter().partition(|p| {
        is_guarded |= p.refers_to(outer);
        p.refers_to(outer) || is_guarded && without_constant_calls(p).is_risky()
    });
    let moves = |p: &Expr| p.is_plain() && !(p.is_risky() && p.refers_to(outer) && sub.left.is_empty());
    let is_key = |p: &Expr| p.equated(&cols).is_some_and(|(_, other)| other.refers_to(outer));
    let is_join = on.iter().any(is_key) && on.iter().all(moves) && rel.free().is_empty();
    is_join.then_some(Joined { kind, rel, predicates, on })
}

/// Takes off a tree what does not decide whether one of its rows meets the conditions. Its filters join those.
fn unwrap(mut rel: Rel, conditions: &mut Vec<Expr>, estimates: &Estimates) -> Rel {
    let is_positive = |e: &Expr| estimates.value(e).is_some_and(|n| n.as_i64() > Some(0));
    loop {
        rel = match &mut rel {
            Rel::Filter { input, predicates } => {
                conditions.splice(..0, predicates.drain(..));
                input.take()
            }
            Rel::Project { input, exprs } => {
                let Some(moved) = conditions.iter().map(|p| substituted(p, exprs)).collect() else { break };
                *conditions = moved;
                input.take()
            }
            Rel::Distinct { input, on } if input.output().iter().all(|c| on.contains(c)) => input.take(),
            Rel::Sort { input, .. } => input.take(),
            Rel::Limit { input, limit: Some(n), offset: None, .. }
                if conditions.is_empty() && is_positive(n) =>
            {
                input.take()
            }
            _ => break,
        };
    }
    rel
}
