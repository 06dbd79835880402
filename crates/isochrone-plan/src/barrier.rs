//! Security barriers: of policies, and of views with `security_barrier`.
//!
//! A barrier is a limit without a count, so no predicate moves below it, except a leakproof one: one that can neither fail
//! nor have an effect, whatever the row holds. Those still reach indexes and joins.

use isochrone_types::{Category, Datum, Type};

use crate::expr::{ColId, Expr, Function, Kind, QuantOp, SubKind};
use crate::rel::Rel;

pub(crate) fn over(rel: Rel) -> Rel {
    Rel::Limit { input: Box::new(rel), limit: None, offset: None, ties: Vec::new() }
}

/// A built-in function without arguments.
fn is_session_value(e: &Expr) -> bool {
    matches!(&e.kind, Kind::Call(f, args) if args.is_empty() && matches!(**f, Function::Builtin(_)))
}

/// The present, moved by a constant that is too small to leave the range of dates: `now() - interval '1 day'`.
fn is_near_now(e: &Expr) -> bool {
    const DAYS_MAX: u64 = 100_000;
    let Kind::Call(f, args) = &e.kind else { return false };
    let (Function::Builtin(_), "+" | "-", [now, by]) = (&**f, f.name(), &args[..]) else { return false };
    let days = match &by.kind {
        Kind::Const(Datum::Int4(days)) => u64::from(days.unsigned_abs()),
        Kind::Const(Datum::Interval(by)) => {
            31 * u64::from(by.months.unsigned_abs())
                + u64::from(by.days.unsigned_abs())
                + by.micros.unsigned_abs() / 86_400_000_000
        }
        _ => return false,
    };
    is_session_value(now) && now.ty.category() == Category::DateTime && days <= DAYS_MAX
}

pub(crate) fn is_leakproof(e: &Expr) -> bool {
    use Kind::{
        And, Call, Cast, Col, Compare, Const, Distinct, InList, InSet, Is, IsNull, Not, Or, Outer, Param,
        Quantified,
    };
    !e.is_volatile()
        && !e.any(&|e| match &e.kind {
            // Comparisons of rows can fail.
            _ if e.ty.element().unwrap_or(e.ty).is_row() => true,
            Const(_)
            | Col(_)
            | Outer(_)
            | Param(_)
            | Kind::SubValue(_, SubKind::Scalar | SubKind::Array(_), _)
            | Compare(..)
            | And(_)
            | Or(_)
            | Not(_)
            | IsNull(_)
            | Is(..)
            | Distinct(_)
            | InList(..)
            | InSet(..)
            | Quantified(QuantOp::Compare(_), ..) => false,
            Kind::Array(_, items) => items.iter().any(|item| item.ty.element().is_some()),
            Cast(from, _) => {
                !(matches!((from.ty, e.ty), (Type::Int2, Type::Int4) | (Type::Int2 | Type::Int4, Type::Int8))
                    || from.ty.is_string() && e.ty == Type::Text)
            }
            Call(..) if crate::scalar::collated::collator_of(e).is_some() => false,
            Call(..) if crate::bind::ctid_ranges::is_bound(e) => false,
            Call(..) => !is_session_value(e) && !is_near_now(e),
            _ => true,
        })
}

/// A barrier within one list: puts the conditions in front, and lets each predicate that could leak ask them first.
pub(crate) fn guard(conditions: Vec<Expr>, predicates: &mut Vec<Expr>) {
    for p in predicates.iter_mut().filter(|p| !conditions.is_empty() && !is_leakproof(p)) {
        let branch = (Expr::and(conditions.clone()), std::mem::replace(p, Expr::bool(false)));
        *p = Expr::new(Kind::Case(vec![branch], None), Type::Bool);
    }
    predicates.splice(..0, conditions);
}

/// Narrows the rows of an UPDATE or DELETE to those of its target that meet the conditions, before anything can tell of others.
pub(crate) fn narrow(rel: &mut Rel, predicates: &mut Vec<Expr>, conditions: Vec<Expr>) {
    let mut input = match std::mem::replace(rel, Rel::One) {
        Rel::Filter { input, .. } => input,
        other => Box::new(other),
    };
    // What is looked up for a row tells of it too.
    if let Rel::Join { left, .. } = &mut *input
        && !conditions.is_empty()
    {
        // Policies come before the barrier of a view, which is there already.
        if let Rel::Limit { input, .. } = &mut **left
            && let Rel::Filter { predicates, .. } = &mut **input
        {
            guard(conditions.clone(), predicates);
        }
        **left = over(Rel::Filter {
            input: Box::new(std::mem::replace(left, Rel::One)),
            predicates: conditions.clone(),
        });
        // Above the barrier they need no guard. They do when a locked row is tested again.
        *rel = Rel::Filter { input, predicates: predicates.clone() };
        return guard(conditions, predicates);
    }
    guard(conditions, predicates);
    *rel = Rel::Filter { input, predicates: predicates.clone() };
}

/// [`narrow`] for policies. A table by itself gets a barrier, above which subqueries can become joins and
/// stable calls can give keys. A change by primary key needs neither, and locks its row as it reads it.
pub(crate) fn narrow_by_policies(rel: &mut Rel, predicates: &mut Vec<Expr>, policies: Vec<Expr>) {
    let is_given = |col: ColId| {
        let mut equalities = predicates.iter().flat_map(Expr::conjuncts).filter(|p| is_leakproof(p));
        equalities.any(|p| p.equated(&[col]).is_some())
    };
    if let Rel::Filter { input, predicates: above } = rel
        && let Rel::Table { table, cols, .. } = &**input
        && !predicates.iter().all(is_leakproof)
        && !table
            .primary
            .columns
            .iter()
            .all(|(id, _)| table.position(*id).is_some_and(|at| is_given(cols[at])))
    {
        **input = over(input.take().filtered(policies.clone()));
        above.clone_from(predicates);
        return guard(policies, predicates);
    }
    narrow(rel, predicates, policies);
}

/// Of a barrier over one table: the table, and the conditions of its visible rows.
pub(crate) fn around_table(rel: &mut Rel) -> Option<(&mut Rel, &mut Vec<Expr>)> {
    let Rel::Limit { input, limit: None, offset: None, .. } = rel else { return None };
    let Rel::Filter { input, predicates } = &mut **input else { return None };
    matches!(**input, Rel::Table { .. }).then_some((&mut **input, predicates))
}
