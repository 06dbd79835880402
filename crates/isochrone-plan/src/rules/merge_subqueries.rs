//! `merge_subqueries`: the select list of a view or subquery moves above the join that reads it, and a lateral
//! subquery that only filters becomes a plain join. Their tables can then be joined in any order.

use std::collections::BTreeSet;

use super::push::substituted;
use crate::bind::ColInfo;
use crate::bind::routine::called;
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};

/// Each join that a list passes copies it, so it stops where a join has more relations.
const RELATIONS_MAX: usize = 16;

/// The inputs have been merged.
pub(super) fn merge(rel: &mut Rel, cols: &[ColInfo]) {
    decorrelate(rel);
    if let Some(exprs) = lift(rel, false, cols).or_else(|| lift(rel, true, cols)) {
        merge(rel, cols);
        *rel = Rel::Project { input: Box::new(rel.take()), exprs };
    }
}

fn decorrelate(rel: &mut Rel) {
    if let Rel::Lateral { kind, left, right, on } = rel
        && let Rel::Filter { input, predicates } = &mut **right
        && has_tables(input)
        && input.is_pure()
        && input.free().is_empty()
        && predicates.iter().all(|p| p.is_plain() && !p.is_risky())
    {
        let on = predicates.drain(..).chain(on.drain(..)).collect();
        *rel = Rel::Join { kind: *kind, left: Box::new(left.take()), right: Box::new(input.take()), on };
    }
}

/// Is it made of stored tables that a join around it could take apart?
fn has_tables(rel: &Rel) -> bool {
    match rel {
        Rel::Table { .. } => true,
        Rel::Filter { input, .. } | Rel::Project { input, .. } => has_tables(input),
        Rel::Join { left, right, .. } => has_tables(left) || has_tables(right),
        _ => false,
    }
}

/// Takes the projection off one side of a join, and gives the one that must be put above it.
fn lift(rel: &mut Rel, is_right: bool, cols: &[ColInfo]) -> Option<Vec<(ColId, Expr)>> {
    let (kind, left, right, on) = match rel {
        Rel::Join { kind, left, right, on } => (kind, left, right, on),
        Rel::Lateral { kind, left, right, on } if is_right => (kind, left, right, on),
        _ => return None,
    };
    let (side, other) = if is_right { (right, left) } else { (left, right) };
    let Rel::Project { input, exprs } = &mut **side else { return None };
    if *kind == JoinKind::Full || !has_tables(input) || input.relations() + other.relations() > RELATIONS_MAX
    {
        return None;
    }
    // Where the join finds no partner, a computed column must be NULL too.
    let is_nullable = is_right && *kind == JoinKind::Left;
    let own = input.output();
    let moves = |e: &Expr| match e.kind {
        Kind::Col(c) if own.contains(&c) => true,
        // A routine may be costly, and the join may have more rows.
        _ => !is_nullable && e.is_plain() && !e.any(&|e| called(e).is_some()),
    };
    // Copies of a WITH query share their column ids.
    let mut taken = BTreeSet::new();
    other.made(&mut taken);
    if !exprs.iter().all(|(_, e)| moves(e)) || own.iter().any(|c| taken.contains(c)) {
        return None;
    }
    *on = on.iter().map(|p| substituted(p, exprs)).collect::<Option<_>>()?;
    let mut exprs = std::mem::take(exprs);
    exprs.extend(other.output().into_iter().map(|c| (c, Expr::col(c, cols[c as usize].ty))));
    **side = input.take();
    Some(exprs)
}
