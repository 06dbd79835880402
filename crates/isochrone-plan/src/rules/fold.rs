//! `fold_constants`: computes what is constant in a condition, and drops the branches that this decides.
//!
//! A test of parameters counts as a constant where it decides a branch, as in `$1 IS NULL OR a = $1`. The plan
//! is then only for values that give the same outcome (PAR1).

use std::borrow::Cow;

use isochrone_types::{Datum, Type};

use crate::costs::estimate::Estimates;
use crate::costs::values::is_determined;
use crate::expr::{Expr, Kind};

/// The result has the same value for every row, NULL included.
pub(super) fn fold(e: &mut Expr, estimates: &Estimates) {
    let (mut operands, mut constants) = (0, 0);
    e.children_mut(&mut |operand| {
        fold(operand, estimates);
        operands += 1;
        constants += usize::from(matches!(operand.kind, Kind::Const(_)));
    });
    // Calls of other types were folded when they were bound, within the bounds on memory.
    let is_small =
        e.ty == Type::Bool || e.ty.is_integer() || !matches!(e.kind, Kind::Call(..) | Kind::Cast(..));
    if operands > 0
        && constants == operands
        && is_small
        && is_determined(e)
        && let Some(value) = estimates.values.of(e).map(Cow::into_owned)
    {
        e.kind = Kind::Const(value);
        return;
    }
    let known = |test: &Expr| estimates.value(test);
    let (decisive, ty) = (matches!(e.kind, Kind::Or(_)), e.ty);
    let result = match &mut e.kind {
        Kind::And(items) | Kind::Or(items) => {
            let mut is_decided = false;
            items.retain(|item| {
                known(item).and_then(|v| v.as_bool()).map(|v| is_decided |= v == decisive).is_none()
            });
            match items.len() {
                _ if is_decided => Some(Expr::bool(decisive)),
                0 => Some(Expr::bool(!decisive)),
                1 => items.pop(),
                _ => None,
            }
        }
        Kind::Case(whens, other) => {
            whens.retain(|(test, _)| known(test).is_none_or(|value| value.is_true()));
            match whens.first() {
                None => Some(other.take().map_or(Expr::constant(Datum::Null, ty), |other| *other)),
                Some((test, _)) => known(test).map(|_| whens.swap_remove(0).1),
            }
        }
        Kind::Coalesce(items)
            if items.len() == 2 && is_determined(&items[0]) && !items[1].is_row_constant() =>
        {
            let is_null = match &items[0].kind {
                Kind::Const(value) => Some(value.is_null()),
                _ => known(&items[0].clone().null_test()).map(|value| value.is_true()),
            };
            is_null.map(|is_null| items.swap_remove(usize::from(is_null)))
        }
        Kind::Compare(_, two) if two.iter().any(|side| matches!(side.kind, Kind::Const(Datum::Null))) => {
            Some(Expr::constant(Datum::Null, ty))
        }
        _ => None,
    };
    if let Some(result) = result {
        *e = result;
    }
}
