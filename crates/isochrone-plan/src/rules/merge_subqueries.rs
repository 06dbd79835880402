//! `merge_subqueries`: the select list of a view or subquery moves above the join that reads it, and a lateral
//! subquery that only filters becomes a plain join. Their tables can then be joined in any order.

use std::collections::BTreeSet;

use isochrone_types::{Packed, Type};

use super::push::substituted;
use crate::bind::ColInfo;
use crate::bind::routine::called;
use crate::expr::{ColId, Expr, Function, Kind};
use crate::rel::{JoinKind, Rel, SetCall};

/// Each join that a list passes copies it, so it stops where a join has more relations.
const RELATIONS_MAX: usize = 16;

/// The inputs have been merged.
pub(super) fn merge(rel: &mut Rel, cols: &[ColInfo]) {
    decorrelate(rel);
    inline_text_query(rel, cols);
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

/// In `FROM t, to_tsquery($1) q`, the call takes the place of `q`. A search is then a condition on `t` alone.
fn inline_text_query(rel: &mut Rel, cols: &[ColInfo]) {
    let Rel::Join { kind: JoinKind::Inner, left, right, on } = rel else { return };
    let (mut exprs, other) = match (text_query(left), text_query(right)) {
        (_, Some(query)) if has_tables(left) => (vec![query], left),
        (Some(query), _) if has_tables(right) => (vec![query], right),
        _ => return,
    };
    let Some(predicates) = on.iter().map(|p| substituted(p, &exprs)).collect::<Option<Vec<_>>>() else {
        return;
    };
    exprs.extend(other.output().into_iter().map(|c| (c, Expr::col(c, cols[c as usize].ty))));
    let mut input = Box::new(other.take());
    if !predicates.is_empty() {
        input = Box::new(Rel::Filter { input, predicates });
    }
    *rel = Rel::Project { input, exprs };
}

/// The column and value of a single `tsquery` that is cheap to repeat. Its parsers cache their results.
fn text_query(rel: &Rel) -> Option<(ColId, Expr)> {
    let Rel::Function { calls, cols } = rel else { return None };
    let ([SetCall { function: None, args }], [col]) = (&calls[..], &cols[..]) else { return None };
    let is_costly = |e: &Expr| match &e.kind {
        Kind::Call(f, _) => !matches!(&**f, Function::Builtin(f) if f.name.ends_with("to_tsquery")),
        Kind::Cast(from, _) => !from.ty.is_string() || !e.ty.is_string(),
        kind => !matches!(kind, Kind::Const(_) | Kind::Param(_)),
    };
    let query = args.first().filter(|e| e.ty == Type::Packed(Packed::Tsquery) && !e.any(&is_costly))?;
    Some((*col, query.clone()))
}

/// Is it made of stored tables that a join around it could take apart?
fn has_tables(rel: &Rel) -> bool {
    match rel {
        Rel::Table { .. } => true,
        Rel::Filter { input, .. } | Rel::Project { input, .. } => has_tables(input),
        Rel::Limit { input, limit: None, offset: None, .. } => has_tables(input),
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
