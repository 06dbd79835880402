//! Computes expressions while a statement is planned, with the values of its parameters if those are known.
//!
//! Only built-in functions are called. An expression that fails has no value here, and fails when it is run.

use std::borrow::Cow;

use isochrone_catalog::session_state::SessionShared;
use isochrone_types::function::like_range;
use isochrone_types::{Category, Datum, EvalContext, Settings, Type, Volatility};

use crate::bind::formula::NoSequences;
use crate::expr::{Expr, Function, Kind, QuantOp};
use crate::scalar::collated::{self, Collated};
use crate::scalar::eval::{EvalCx, RowRef, eval};

/// See the file's head.
#[derive(Clone, Copy)]
pub(crate) struct Values<'a> {
    /// Empty if they are not known.
    pub params: &'a [Datum],
    pub settings: &'a Settings,
    /// For [`crate::costs::settings`].
    pub session: Option<&'a SessionShared>,
}

/// Does it need nothing but parameters? `stable`: it may also depend on the time and on settings.
fn is_computable(e: &Expr, stable: bool) -> bool {
    let is_plain = |ty: Type| {
        let ty = ty.element().unwrap_or(ty);
        ty.is_integer() || ty.is_string() || matches!(ty, Type::Bool | Type::Numeric(_) | Type::Uuid)
    };
    let mut computable = match &e.kind {
        Kind::Call(f, _) | Kind::Quantified(QuantOp::Call(f), ..) => match (&**f, f.volatility()) {
            (Function::Builtin(_), Volatility::Immutable) => true,
            (Function::Collated(f), _) => matches!(f, Collated::SortKey(..) | Collated::Case(..)),
            // Others without arguments, such as `current_user`, need the session.
            (Function::Builtin(f), Volatility::Stable) => {
                stable && (!f.arg_types.is_empty() || e.ty.category() == Category::DateTime)
            }
            _ => false,
        },
        Kind::Cast(from, _) => stable || is_plain(from.ty) && is_plain(e.ty),
        Kind::Col(_) | Kind::Slot(_) | Kind::Outer(_) | Kind::Sub(_) | Kind::SubValue(..) => false,
        _ => !e.is_volatile_itself(),
    };
    if computable {
        e.children(&mut |operand| computable = computable && is_computable(operand, stable));
    }
    computable
}

/// Does its value follow from constants and parameters alone?
pub(crate) fn is_determined(e: &Expr) -> bool {
    is_computable(e, false)
}

impl Values<'_> {
    /// The value that an expression would have now. It is certain if it [`is_determined`].
    pub fn of<'e>(self, e: &'e Expr) -> Option<Cow<'e, Datum>> {
        match &e.kind {
            Kind::Const(value) => Some(Cow::Borrowed(value)),
            Kind::Param(n) => self.params.get(*n).cloned().map(Cow::Owned),
            _ if !is_computable(e, true) => None,
            _ => EvalContext::with_settings(self.settings, |context| {
                let (params, sequences) = (self.params, &NoSequences);
                let cx = EvalCx { params, outers: &[], subs: &[], eval: context, sequences };
                eval(e, RowRef::NONE, &cx).ok().map(Cow::Owned)
            }),
        }
    }

    /// The value that an expression has whenever it is evaluated with these parameters.
    pub fn certain(self, e: &Expr) -> Option<Datum> {
        is_determined(e).then(|| self.of(e))?.map(Cow::into_owned)
    }

    /// A number of rows: an integer, or the length of an array.
    pub fn count(self, e: &Expr) -> Option<f64> {
        if let Kind::Array(_, items) = &e.kind {
            return Some(items.len() as f64);
        }
        match &*self.of(e)? {
            Datum::Array(array) => Some(array.items.len() as f64),
            // LIMIT NULL is no limit.
            Datum::Null if e.ty.is_integer() => Some(f64::INFINITY),
            value => value.as_i64().map(|n| n.max(0) as f64),
        }
    }

    /// Does a pattern of LIKE narrow a range of keys? NULL leaves none.
    pub fn has_prefix(self, pattern: &Expr) -> Option<bool> {
        Some(self.of(pattern)?.as_str().is_none_or(|text| like_range(text).1.is_some()))
    }

    /// Replaces all that is determined by its value.
    pub fn substitute(self, e: &mut Expr) {
        // The predicate of an index has the sort key of a constant as a call.
        match (is_determined(e) && collated::parts(e).is_none()).then(|| self.of(e)).flatten() {
            Some(value) => e.kind = Kind::Const(value.into_owned()),
            None => e.children_mut(&mut |operand| self.substitute(operand)),
        }
    }
}
