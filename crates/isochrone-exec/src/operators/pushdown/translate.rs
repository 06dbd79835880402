//! Expressions of a plan as those of a program. `None`: a shard cannot compute it, or not exactly as the executor does (PD1).
//!
//! What is the same for all rows is computed here, and travels as a constant.

use isochrone_plan::expr::{Comparison, Expr, Function, Kind, QuantOp};
use isochrone_plan::node::{AggregateNode, SortNodeKey};
use isochrone_plan::scalar::eval::{EvalCx, RowRef, eval};
use isochrone_types::pushdown::{self as program, CONSTANT_BYTES_MAX, DEPTH_MAX, Op, Output, SortKey};
use isochrone_types::row::is_storable;
use isochrone_types::search::vector::Metric;
use isochrone_types::{Datum, Numeric, Type};

/// A longer list is better searched by hash, at the gateway.
const LIST_ITEMS_MAX: usize = 16;

/// Partial aggregates.
pub(crate) fn groups(keys: &[Expr], aggregates: &[AggregateNode], cx: &EvalCx<'_>) -> Option<Output> {
    let fold = |a: &AggregateNode| {
        let how = a.spec.fold().filter(|_| !a.distinct && a.order.is_empty())?;
        let value = a.args.first().map_or_else(|| constant(true.into()), |arg| expr(arg, cx))?;
        Some((
            how,
            match &a.filter {
                Some(filter) => apply(Op::If, [expr(filter, cx), Some(value), constant(Datum::Null)])?,
                None => value,
            },
        ))
    };
    Some(Output::Groups(
        keys.iter().map(|key| expr(key, cx)).collect::<Option<_>>()?,
        aggregates.iter().map(fold).collect::<Option<_>>()?,
    ))
}

/// The first rows of a sort.
pub(crate) fn first(keys: &[SortNodeKey], count: usize, cx: &EvalCx<'_>) -> Option<Output> {
    let key = |k: &SortNodeKey| {
        Some(SortKey { expr: expr(&k.expr, cx)?, desc: k.desc, nulls_first: k.nulls_first })
    };
    Some(Output::First(keys.iter().map(key).collect::<Option<_>>()?, count))
}

pub(crate) fn expr(e: &Expr, cx: &EvalCx<'_>) -> Option<program::Expr> {
    within(e, DEPTH_MAX, cx)
}

/// A node of an earlier release could not read a value of a newer type (V1).
fn constant(value: Datum) -> Option<program::Expr> {
    // A keyed value is stored only in temporary files.
    if let Datum::Record(_) = value {
        return None;
    }
    let is_known = value.natural_type().since() <= isochrone_base::version::PUSHDOWN;
    (value.extent() <= CONSTANT_BYTES_MAX && is_storable(&value) && is_known)
        .then_some(program::Expr::Const(value))
}

fn apply(op: Op, operands: impl IntoIterator<Item = Option<program::Expr>>) -> Option<program::Expr> {
    Some(program::Expr::Apply(op, operands.into_iter().collect::<Option<_>>()?))
}

/// Its value, if that is the same for all rows and computing it has no effects.
pub(crate) fn fixed(e: &Expr, cx: &EvalCx<'_>) -> Option<Datum> {
    let is_routine = |e: &Expr| matches!(&e.kind, Kind::Call(f, _) | Kind::Quantified(QuantOp::Call(f), ..) if matches!(**f, Function::Routine(_)));
    let is_fixed = e.is_row_constant() && !e.any(&is_routine);
    is_fixed.then(|| eval(e, RowRef::NONE, cx).ok())?
}

fn distance(metric: Metric, column: &Expr, to: &Expr, cx: &EvalCx<'_>) -> Option<program::Expr> {
    match &column.kind {
        Kind::Cast(inner, _) if inner.ty.base() == column.ty => distance(metric, inner, to, cx),
        Kind::Slot(slot) => {
            Some(program::Expr::Distance(metric, *slot, fixed(to, cx).filter(|to| !to.is_null())?))
        }
        _ => None,
    }
}

fn within(e: &Expr, depth: usize, cx: &EvalCx<'_>) -> Option<program::Expr> {
    if let Some(value) = fixed(e, cx) {
        return constant(value);
    }
    let of = |e: &Expr| within(e, depth.checked_sub(1)?, cx);
    let over = |op, operands: &[Expr]| apply(op, operands.iter().map(of));
    match &e.kind {
        Kind::Slot(slot) => Some(program::Expr::Column(*slot)),
        Kind::Compare(comparison, two) => {
            let op = match comparison {
                Comparison::Lt => Op::Lt,
                Comparison::Le => Op::Le,
                Comparison::Eq => Op::Eq,
                Comparison::Ne => Op::Ne,
                Comparison::Ge => Op::Ge,
                Comparison::Gt => Op::Gt,
            };
            over(op, &two[..])
        }
        Kind::And(items) => over(Op::And, items),
        Kind::Or(items) => over(Op::Or, items),
        Kind::Not(inner) => apply(Op::Not, [of(inner)]),
        Kind::IsNull(inner) => apply(Op::IsNull, [of(inner)]),
        Kind::InList(value, list) if list.len() <= LIST_ITEMS_MAX => {
            apply(Op::In, std::iter::once(&**value).chain(list).map(of))
        }
        Kind::InSet(value, set) if set.values.len() <= LIST_ITEMS_MAX => {
            let items = set.values.iter().cloned().chain(set.has_null.then_some(Datum::Null));
            apply(Op::In, std::iter::once(of(value)).chain(items.map(constant)))
        }
        Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) => match fixed(&two[1], cx)? {
            Datum::Array(list) if list.items.len() <= LIST_ITEMS_MAX => {
                apply(Op::In, std::iter::once(of(&two[0])).chain(list.items.iter().cloned().map(constant)))
            }
            _ => None,
        },
        Kind::Case(whens, otherwise) if whens.len() < depth => {
            let last = otherwise.as_deref().map_or_else(|| constant(Datum::Null), of)?;
            whens.iter().try_rfold(last, |rest, (condition, value)| {
                apply(Op::If, [of(condition), of(value), Some(rest)])
            })
        }
        Kind::Cast(inner, _) => match (inner.ty, e.ty) {
            (Type::Varchar(_) | Type::Text, Type::Text)
            | (Type::Numeric(_), Type::Numeric(None))
            | (Type::Char(_), Type::Char(None)) => of(inner),
            (Type::Char(_), Type::Text) => apply(Op::Trim, [of(inner)]),
            (Type::Int2, Type::Int4) => apply(Op::Add, [of(inner), constant(Datum::Int4(0))]),
            (Type::Int2 | Type::Int4, Type::Int8) => apply(Op::Add, [of(inner), constant(Datum::Int8(0))]),
            (Type::Int2 | Type::Int4 | Type::Int8, Type::Numeric(None)) => {
                apply(Op::Add, [of(inner), constant(Numeric::ZERO.into())])
            }
            _ => None,
        },
        Kind::Call(function, args) => {
            let (Function::Builtin(function), [left, right]) = (&**function, &args[..]) else { return None };
            if let Some(metric) = Metric::of_call(function.name, left.ty) {
                return distance(metric, left, right, cx).or_else(|| distance(metric, right, left, cx));
            }
            let is_exact = [e, left, right]
                .iter()
                .all(|e| matches!(e.ty, Type::Int2 | Type::Int4 | Type::Int8 | Type::Numeric(_)));
            let is_text = matches!(left.ty, Type::Text | Type::Varchar(_) | Type::Char(_));
            let like = || {
                apply(
                    Op::Like,
                    [
                        of(left),
                        constant(fixed(right, cx).filter(|pattern| matches!(pattern, Datum::Text(_)))?),
                    ],
                )
            };
            match function.name {
                "+" if is_exact => over(Op::Add, args),
                "-" if is_exact => over(Op::Subtract, args),
                "*" if is_exact => over(Op::Multiply, args),
                "~~" if is_text => like(),
                "!~~" if is_text => apply(Op::Not, [like()]),
                _ => None,
            }
        }
        _ => None,
    }
}
