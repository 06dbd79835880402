//! Matching a statement's expressions with those of an index. Where it says no, the index is not used; a yes is certain.

use isochrone_types::{CastContext, Datum};

use crate::expr::{Comparison, Expr, Kind, QuantOp};
use crate::rules::outer_joins::rejects_nulls;

/// One form for the ways to write the same thing: casts, `= true`, lists, constants on the right.
pub fn normal(mut expr: Expr) -> Expr {
    expr.rewrite(&mut |e| match &mut e.kind {
        // Only with a modifier does it matter whether a cast was written.
        Kind::Cast(_, context) if e.ty == e.ty.base() => *context = CastContext::Explicit,
        Kind::Compare(op, two) => {
            if matches!(two[0].kind, Kind::Const(_)) {
                two.swap(0, 1);
                *op = op.flipped();
            }
            if let (Comparison::Eq, Kind::Const(Datum::Bool(value))) = (*op, &two[1].kind) {
                let negate = !*value;
                *e = std::mem::replace(&mut two[0], Expr::bool(true)).negated(negate);
            }
        }
        Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) => {
            let items = match &two[1].kind {
                Kind::Array(_, items) if items.iter().all(|i| i.ty.element().is_none()) => items.clone(),
                Kind::Const(Datum::Array(array)) => array
                    .items
                    .iter()
                    .map(|d| Expr::constant(d.clone(), two[1].ty.element().unwrap_or(two[0].ty)))
                    .collect(),
                _ => return,
            };
            if !items.is_empty() {
                e.kind = Kind::InList(Box::new(std::mem::replace(&mut two[0], Expr::bool(true))), items);
            }
        }
        _ => {}
    });
    expr
}

/// Is `goal` true wherever all `facts` are? Both are [`normal`].
pub(crate) fn implies(facts: &[Expr], goal: &Expr) -> bool {
    facts.iter().any(|fact| follows(fact, goal))
        || match &goal.kind {
            Kind::And(goals) => goals.iter().all(|g| implies(facts, g)),
            Kind::Or(goals) => goals.iter().any(|g| implies(facts, g)),
            Kind::Const(value) => value.is_true(),
            _ => false,
        }
}

/// An operand, and constants with one of which it compares so.
fn bounds(e: &Expr) -> Option<(&Expr, Comparison, Vec<&Datum>)> {
    let (operand, op, others) = match &e.kind {
        Kind::Compare(op, two) => (&two[0], *op, &two[1..]),
        Kind::InList(operand, list) => (&**operand, Comparison::Eq, &list[..]),
        _ => return None,
    };
    let values = others.iter().map(|e| match &e.kind {
        Kind::Const(value) if !value.is_null() => Some(value),
        _ => None,
    });
    Some((operand, op, values.collect::<Option<_>>()?))
}

fn follows(fact: &Expr, goal: &Expr) -> bool {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne};
    if fact == goal {
        return true;
    }
    if let Kind::Or(branches) = &fact.kind {
        return branches.iter().all(|branch| implies(branch.conjuncts(), goal));
    }
    if let Kind::Not(inner) = &goal.kind
        && let (Some((a, Eq, values)), Some((b, Eq, excluded))) = (bounds(fact), bounds(inner))
    {
        return a.is_same(b) && values.iter().all(|value| !excluded.contains(value));
    }
    if let Kind::Not(inner) = &goal.kind
        && let Kind::IsNull(operand) = &inner.kind
    {
        return match &fact.kind {
            Kind::Compare(_, two) => two.iter().any(|e| e.is_same(operand)),
            Kind::InList(e, _) | Kind::InSet(e, _) => e.is_same(operand),
            _ => operand.as_column().is_some_and(|col| rejects_nulls(fact, &[col])),
        };
    }
    let (Some((a, known, values)), Some((b, wanted, limits))) = (bounds(fact), bounds(goal)) else {
        return false;
    };
    let holds = |value: &Datum, limit: &Datum| match (known, wanted) {
        (Eq, _) | (Ge, Gt | Ge) | (Le, Lt | Le) => wanted.holds(value.cmp(limit)),
        (Gt, Gt | Ge | Ne) => value >= limit,
        (Lt, Lt | Le | Ne) => value <= limit,
        (Ne, Ne) => value == limit,
        _ => false,
    };
    a.is_same(b) && values.iter().all(|value| limits.iter().any(|limit| holds(value, limit)))
}
