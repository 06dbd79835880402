//! `x IN (SELECT y ..)` as a join with the subquery's distinct rows. So it can come early in the order of joins, and lead to an
//! index of `x`.
//!
//! It is done where the two mean the same: the IN is a conjunct of WHERE or ON, so that NULL counts as false, and the subquery is
//! uncorrelated, locks nothing and has no volatile function. Any other stays a filter over a hashed set.

use isochrone_types::Type;

use crate::barrier::is_leakproof;
use crate::build::{Hint, Planner};
use crate::expr::{ColId, Comparison, Expr, Kind, Sub, SubKind};
use crate::order::EXHAUSTIVE_MAX;
use crate::rel::Rel;

/// Can it be joined with relations that have these columns?
fn is_joinable(sub: &Sub, cols: &[ColId]) -> bool {
    let Rel::Project { exprs, .. } = &sub.rel else { return false };
    let mut joinable = matches!(sub.kind, SubKind::In)
        && exprs.iter().map(|(c, _)| c).eq(&sub.cols)
        && sub.left.iter().all(|e| is_leakproof(e) && e.refers_to(cols))
        && sub.rel.free().is_empty();
    sub.rel.visit_rels(&mut |rel| joinable &= !matches!(rel, Rel::Lock { .. } | Rel::Virtual { .. }));
    sub.rel.visit(&mut |e| joinable &= !e.is_volatile_itself() && !matches!(e.kind, Kind::Outer(_)));
    joinable
}

impl Planner<'_, '_> {
    /// Turns the conditions that allow it into further relations of a join, and equalities.
    pub(crate) fn join_subqueries(&mut self, leaves: &mut Vec<Rel>, conditions: &mut Vec<Expr>, hint: &Hint) {
        // A set is computed once however often its filter runs, and keeps the order of an index for a LIMIT.
        let keeps_order = hint.first_rows && !hint.order.is_empty() && leaves.len() == 1;
        if !self.is_query || self.locks || self.repeated || keeps_order || self.binder.calls.need_session {
            return;
        }
        if !conditions.iter().any(|p| matches!(p.kind, Kind::Sub(_))) {
            return;
        }
        self.estimates.has_choice.set(true);
        let cols: Vec<ColId> = leaves.iter().flat_map(Rel::output).collect();
        for condition in std::mem::take(conditions) {
            let wanted = self.estimates.informed && leaves.len() < EXHAUSTIVE_MAX;
            let sub = match condition.kind {
                Kind::Sub(sub) if wanted && is_joinable(&sub, &cols) => *sub,
                _ => {
                    conditions.push(condition);
                    continue;
                }
            };
            let Rel::Project { exprs: values, .. } = &sub.rel else { unreachable!("it is joinable") };
            // Copies of a subquery share their column ids, so the join gets new ones.
            let mut exprs = Vec::new();
            for (left, (col, value)) in sub.left.into_iter().zip(values) {
                let name = self.binder.cols[*col as usize].name.clone();
                let new = self.binder.new_col(&name, value.ty);
                self.used.insert(new);
                exprs.push((new, Expr::col(*col, value.ty)));
                let two = Box::new([left, Expr::col(new, value.ty)]);
                conditions.push(Expr::new(Kind::Compare(Comparison::Eq, two), Type::Bool));
            }
            let on = exprs.iter().map(|(c, _)| *c).collect();
            leaves.push(Rel::Distinct {
                input: Box::new(Rel::Project { input: Box::new(sub.rel), exprs }),
                on,
            });
        }
    }
}
