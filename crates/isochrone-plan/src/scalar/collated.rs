//! The calls by which the binder applies collations, so that operators need not know of them.

use std::sync::Arc;

use isochrone_types::containers::record;
use isochrone_types::function::pattern_in;
use isochrone_types::strings::collation::{Alphabet, Case, Collator, Letters, Order, key_type};
use isochrone_types::{Datum, Error, Settings, Type};

use crate::expr::{Expr, Function, Kind};

/// An immutable, strict function of one value.
#[derive(Clone, Debug)]
pub enum Collated {
    /// Its sort key. That of a constant is computed ahead, and the constant stays for pruning and EXPLAIN.
    SortKey(Order, Option<Datum>),
    /// The value together with its sort key, by which the two then compare.
    Keyed(Order),
    /// The value of such a pair.
    Unkeyed,
    /// `upper`, `lower` or `initcap`.
    Case(Case, Letters),
    /// A regular expression with another alphabet than the usual one.
    Pattern(Alphabet),
}

impl PartialEq for Collated {
    fn eq(&self, other: &Collated) -> bool {
        match (self, other) {
            (Self::SortKey(a, _), Self::SortKey(b, _)) | (Self::Keyed(a), Self::Keyed(b)) => a == b,
            (Self::Case(a, x), Self::Case(b, y)) => a == b && x == y,
            (Self::Pattern(a), Self::Pattern(b)) => a == b,
            (Self::Unkeyed, Self::Unkeyed) => true,
            _ => false,
        }
    }
}

impl Collated {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Collated::Case(Case::Upper, _) => "upper",
            Collated::Case(Case::Lower | Case::Matched, _) => "lower",
            Collated::Case(Case::Fold, _) => "casefold",
            Collated::Case(Case::Title, _) => "initcap",
            _ => "COLLATE",
        }
    }

    /// A call as EXPLAIN prints it.
    pub(crate) fn shown(&self, argument: &str) -> String {
        match self {
            Collated::SortKey(Order::Text(collator), None) | Collated::Keyed(Order::Text(collator)) => {
                format!("{argument} COLLATE \"{}\"", collator.locale())
            }
            Collated::Case(..) => format!("{}({argument})", self.name()),
            _ => argument.to_owned(),
        }
    }

    #[inline(never)]
    pub(crate) fn call(&self, value: &Datum, settings: &Settings) -> Result<Datum, Error> {
        match self {
            _ if value.is_null() => Ok(Datum::Null),
            Collated::SortKey(_, Some(known)) => Ok(known.clone()),
            Collated::SortKey(order, None) => order.key(value, settings),
            Collated::Keyed(order) => record::keyed(order.key(value, settings)?, value.clone()),
            Collated::Unkeyed => Ok(record::unkeyed(value).clone()),
            Collated::Case(case, letters) => letters.map(*case, value, settings),
            Collated::Pattern(alphabet) => pattern_in(*alphabet, value),
        }
    }

    /// A call that gives this type.
    pub(crate) fn of(self, value: Expr, ty: Type) -> Expr {
        Expr::new(Kind::Call(Arc::new(Function::Collated(self)), vec![value]), ty)
    }
}

/// The function and the argument of such a call.
pub fn parts(e: &Expr) -> Option<(&Collated, &Expr)> {
    match &e.kind {
        Kind::Call(f, args) if let Function::Collated(f) = &**f => Some((f, args.first()?)),
        _ => None,
    }
}

/// The value that an expression is the sort key of.
pub fn sort_key_of(e: &Expr) -> Option<(&Expr, &Order)> {
    if let (Collated::SortKey(order, _), value) = parts(e)? { Some((value, order)) } else { None }
}

/// The same for a text or an array of texts.
pub fn collator_of(e: &Expr) -> Option<(&Expr, &Collator)> {
    if let (value, Order::Text(collator)) = sort_key_of(e)? { Some((value, collator)) } else { None }
}

/// Does a node's value depend on the version of ICU4X?
pub fn is_versioned(e: &Expr) -> bool {
    let has_language = |call: &Arc<isochrone_catalog::call::Call>| {
        call.names.snapshot.collator(call.collation.as_ref(), Type::Text).is_some()
    };
    parts(e).is_some_and(|(f, _)| {
        !matches!(f, Collated::Pattern(Alphabet::Ascii) | Collated::Case(_, Letters::Ascii))
    }) || crate::bind::routine::called(e).is_some_and(has_language)
}

/// The sort key of a value. Without an order, that is the value.
pub(crate) fn sort_key(value: Expr, order: Option<&Order>) -> Expr {
    let Some(order) = order else { return value };
    let known = match (&value.kind, order) {
        (Kind::Const(text), Order::Text(collator)) if text.as_str().is_some() => collator.key(text).ok(),
        _ => None,
    };
    let ty = key_type(value.ty);
    // An index must match however its column was converted.
    let value = if matches!(value.kind, Kind::Cast(..)) { value.uncast().clone() } else { value };
    Collated::SortKey(order.clone(), known).of(value, ty)
}

/// See [`Collated::Keyed`].
pub(crate) fn keyed(value: Expr, order: &Order) -> Expr {
    Collated::Keyed(order.clone()).of(value, Type::Record)
}

/// What a value is ordered by: the sort key of a keyed one, or else itself.
pub(crate) fn ordered_by(e: &Expr) -> Expr {
    match parts(e) {
        Some((Collated::Keyed(order), value)) => sort_key(value.clone(), Some(order)),
        _ => e.clone(),
    }
}
