//! Sums, differences and products of numerics in machine words, without a call for each operator.
//!
//! It gives exactly what the operators give, scale included, or nothing. Then the caller takes the general way: for NULL, NaN, an
//! overflow, or an operand that is more than a column, a constant or such an expression.

use isochrone_types::{Datum, Numeric};

use crate::expr::{Expr, Function, Kind};
use crate::scalar::eval::{EvalCx, RowRef, at_hand};

/// Levels of operators that are tried: a failure at the bottom is met again from each level above.
const DEPTH_MAX: u32 = 4;
/// Larger scales are left to the operators, which round them.
const SCALE_MAX: u16 = 1000;

/// The value of an expression of type numeric, if it is of this kind.
#[inline]
pub(crate) fn compute(e: &Expr, row: RowRef<'_>, cx: &EvalCx<'_>) -> Option<Datum> {
    let (mantissa, scale) = parts(e, row, cx, DEPTH_MAX)?;
    Some(Datum::Numeric(Numeric::from_parts(mantissa, scale)))
}

fn parts(e: &Expr, row: RowRef<'_>, cx: &EvalCx<'_>, depth: u32) -> Option<(i64, u16)> {
    let Kind::Call(function, args) = &e.kind else {
        let Datum::Numeric(n) = at_hand(e, row, cx)? else { return None };
        return n.small_parts();
    };
    let (Function::Builtin(function), [left, right]) = (&**function, args.as_slice()) else { return None };
    let &[operator @ (b'+' | b'-' | b'*')] = function.name.as_bytes() else { return None };
    let depth = depth.checked_sub(1)?;
    let ((a, s), (b, t)) = (parts(left, row, cx, depth)?, parts(right, row, cx, depth)?);
    if operator == b'*' {
        return a.checked_mul(b).zip(s.checked_add(t).filter(|scale| *scale <= SCALE_MAX));
    }
    let scale = s.max(t);
    let align = |mantissa: i64, from: u16| mantissa.checked_mul(10i64.checked_pow((scale - from).into())?);
    let (a, b) = (align(a, s)?, align(b, t)?);
    Some((if operator == b'+' { a.checked_add(b) } else { a.checked_sub(b) }?, scale))
}
