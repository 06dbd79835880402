//! What one condition says of one key of an index.

use isochrone_types::{Datum, Type};

use crate::expr::{ColId, Comparison, Expr, HashedList, Kind, QuantOp};
use crate::scalar::collated::collator_of;
use crate::writes::references::alike;

/// See [`crate::node::KeyPart`] and [`crate::node::Bound`], which are made of these.
#[derive(Clone, Copy)]
pub(crate) enum Term<'e> {
    Equal(&'e Expr),
    /// A boolean key has this value.
    Is(bool),
    Null,
    Same(&'e Expr),
    List(&'e [Expr]),
    Set(&'e HashedList, Type),
    Array(&'e Expr),
    Compare(Comparison, &'e Expr),
    Converted(Comparison, &'e Expr),
    Pattern(&'e Expr),
    NotNull,
}

/// Is it constant while a scan of a table with these columns is open?
pub(super) fn is_value(e: &Expr, cols: &[ColId]) -> bool {
    !e.refers_to(cols) && e.is_plain()
}

/// Is it the key, cast to a finer type of date and time?
fn is_converted(e: &Expr, key: &Expr) -> bool {
    matches!(&e.kind, Kind::Cast(inner, _) if inner.is_same(key))
        && matches!(key.ty, Type::Date | Type::Timestamp(_))
        && matches!(e.ty, Type::Timestamp(None) | Type::Timestamptz(None))
}

impl<'e> Term<'e> {
    /// `cols`: the columns of the key's table.
    pub fn of(condition: &'e Expr, key: &Expr, cols: &[ColId]) -> Option<Term<'e>> {
        // A deterministic sort key is equal exactly where its text is.
        if let Some((text, collator)) = collator_of(key)
            && let Some(term) = Term::of(condition, text, cols)
        {
            let is_equality = collator.is_deterministic() && (term.is_single() || term.is_list());
            return (is_equality || matches!(term, Term::Null | Term::NotNull)).then_some(term);
        }
        let suits = |value: &Expr| alike(key.ty, value.ty) && is_value(value, cols);
        let compared = |x: &Expr, op, value: &'e Expr| match op {
            Comparison::Ne => None,
            Comparison::Eq if x.is_same(key) && suits(value) => Some(Term::Equal(value)),
            _ if x.is_same(key) && suits(value) => Some(Term::Compare(op, value)),
            _ => (is_converted(x, key) && is_value(value, cols)).then_some(Term::Converted(op, value)),
        };
        match &condition.kind {
            _ if key.ty == Type::Bool && condition.is_same(key) => Some(Term::Is(true)),
            Kind::Compare(op, two) => {
                compared(&two[0], *op, &two[1]).or_else(|| compared(&two[1], op.flipped(), &two[0]))
            }
            Kind::IsNull(x) => x.is_same(key).then_some(Term::Null),
            Kind::InList(x, list) => (x.is_same(key) && list.iter().all(suits)).then_some(Term::List(list)),
            Kind::InSet(x, set) => (x.is_same(key) && alike(key.ty, x.ty)).then_some(Term::Set(set, x.ty)),
            Kind::Quantified(QuantOp::Compare(Comparison::Eq), false, two) if two[0].is_same(key) => {
                (alike(key.ty, two[1].ty.element()?) && is_value(&two[1], cols))
                    .then_some(Term::Array(&two[1]))
            }
            Kind::Call(f, args) if let ("~~", [x, pattern]) = (f.name(), &args[..]) => {
                (x.is_same(key) && alike(key.ty, Type::Text) && suits(pattern))
                    .then_some(Term::Pattern(pattern))
            }
            Kind::Not(inner) => match &inner.kind {
                _ if key.ty == Type::Bool && inner.is_same(key) => Some(Term::Is(false)),
                Kind::IsNull(x) => x.is_same(key).then_some(Term::NotNull),
                Kind::Distinct(two) => {
                    let at = (0..2).find(|at| two[1 - at].is_same(key) && suits(&two[*at]))?;
                    Some(if matches!(two[at].kind, Kind::Const(Datum::Null)) {
                        Term::Null
                    } else {
                        Term::Same(&two[at])
                    })
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// Does it leave the key one value at most?
    pub fn is_single(self) -> bool {
        matches!(self, Term::Equal(_) | Term::Is(_) | Term::Null | Term::Same(_))
    }

    pub fn is_list(self) -> bool {
        matches!(self, Term::List(_) | Term::Set(..) | Term::Array(_))
    }

    pub fn admits_null(self) -> bool {
        matches!(self, Term::Null | Term::Same(_))
    }

    /// Do all keys that it selects meet its condition?
    pub fn is_exact(self) -> bool {
        !matches!(self, Term::Converted(..) | Term::Pattern(_))
    }
}
