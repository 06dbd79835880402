//! `push_conditions`: a condition moves below an operator where it can be expressed in that operator's input.

use std::collections::BTreeSet;

use isochrone_catalog::rows::key_loses;
use isochrone_types::planner::Rule;

use crate::barrier::is_leakproof;
use crate::expr::{ColId, Expr, Kind};
use crate::physical::build::Planner;

/// Nodes by which an expression may grow when it moves below a projection; it could double at each one.
const COPIED_MAX: usize = 256;

/// An expression with the values of columns in their place. `None`: one of those must be computed only once.
pub(crate) fn substituted(e: &Expr, values: &[(ColId, Expr)]) -> Option<Expr> {
    let value_of = |e: &Expr| match e.kind {
        Kind::Col(c) => values.iter().find(|(own, _)| *own == c).map(|(_, value)| value),
        _ => None,
    };
    // A subquery may have a copy of the tree that the values come from, with the same column ids.
    let mut made = BTreeSet::new();
    e.visit_own(&mut |e| {
        if let Kind::Sub(sub) = &e.kind {
            sub.rel.made(&mut made);
        }
    });
    let (made, mut copied, mut moves) = (Vec::from_iter(made), 0, true);
    e.visit(&mut |e| {
        if let Some(value) = value_of(e).filter(|_| moves) {
            value.children(&mut |e| e.visit(&mut |_| copied += 1));
            moves =
                copied <= COPIED_MAX && value.is_plain() && !value.refers_to(&made) && !e.refers_to(&made);
        }
    });
    let mut moved = moves.then(|| e.clone())?;
    moved.rewrite(&mut |e| value_of(e).into_iter().for_each(|value| *e = value.clone()));
    Some(moved)
}

/// Does a condition keep or drop all rows together that are equal in the `keys`? `cols`: all their columns.
pub(crate) fn respects_groups(p: &Expr, keys: &[ColId], cols: &[ColId]) -> bool {
    // Equal values such as 1.0 and 1.00 can be told apart, though not by comparing them.
    let splits = |e: &Expr| match e.kind {
        Kind::Col(c) if keys.contains(&c) => key_loses(e.ty) && !is_leakproof(p),
        Kind::Cast(ref from, _) => key_loses(from.ty) && from.refers_to(keys),
        Kind::Col(c) => cols.contains(&c),
        _ => false,
    };
    p.is_plain() && !p.any(&splits)
}

impl Planner<'_, '_> {
    /// The conditions that `moved` can express below an operator, and those that stay above it.
    pub(crate) fn push<T>(
        &self,
        predicates: Vec<Expr>,
        moved: impl Fn(&Expr) -> Option<T>,
    ) -> (Vec<T>, Vec<Expr>) {
        let (mut below, mut above) = (Vec::new(), Vec::new());
        for p in predicates {
            match self.applies(Rule::PushConditions).then(|| moved(&p)).flatten() {
                Some(moved) => below.push(moved),
                None => above.push(p),
            }
        }
        (below, above)
    }
}
