//! Conditions that must all hold, of which one may be the guard of another (ADR 82).
//!
//! Queries rely on PostgreSQL's order, which is by cost, or on the written one. Two rules serve both:
//!
//! * Comparisons that cannot fail run first. The other conditions keep their order.
//! * An error that a row's values cause counts only if no other condition of the filter rejects the row.
//!
//! Neither applies to an error that is the same for all rows, such as that of a policy whose setting is
//! missing. Otherwise its absence would tell that no hidden row meets the other conditions (RL1).

use isochrone_types::Error;

use crate::barrier::is_leakproof;
use crate::expr::{ColId, Expr, Kind};
use crate::node::{ApplyItem, Exprs};
use crate::physical::build::Planner;
use crate::scalar::branches::Branching;
use crate::scalar::collated::collator_of;
use crate::scalar::eval::{EvalCx, RowRef, eval, eval_true};

/// The classes of SQLSTATE that a value can cause: as data, against a domain, as the name of an object, or
/// as the argument of a routine. Cancellation, exhausted resources and conflicts are not among them.
const VALUE_ERRORS: [&str; 7] = ["0A", "22", "23", "3D", "3F", "42", "P0"];

/// Moves the conditions that are cheap and cannot fail to the front.
pub(crate) fn cheap_first(conditions: &mut [Expr]) {
    if conditions.len() < 2 {
        return;
    }
    // Only the first correlation can be the key of a hash lookup if it is computed.
    let may_be_key = |p: &Expr| p.has_outer() && !p.is_risky();
    let stays_ahead = |p: &Expr| !is_leakproof(p) && (may_be_key(p) || p.any(&may_fail_without_row));
    let end = conditions.iter().position(stays_ahead).unwrap_or(conditions.len());
    conditions[..end].sort_by_cached_key(|p| !is_leakproof(p) || p.any(&|e| collator_of(e).is_some()));
}

/// Is it a call or a cast of constants, parameters or the session's values that may fail?
fn may_fail_without_row(e: &Expr) -> bool {
    let mut is_innermost = matches!(e.kind, Kind::Call(..) | Kind::Cast(..));
    e.children(&mut |operand| operand.children(&mut |_| is_innermost = false));
    is_innermost && e.is_row_constant() && !is_leakproof(e)
}

/// Are all conditions true of the row? The first that is false or NULL decides.
#[inline]
pub fn all_hold<'e>(
    conditions: impl IntoIterator<Item = &'e Expr>,
    row: RowRef<'_>,
    cx: &EvalCx<'_>,
) -> Result<bool, Error> {
    let mut rest = conditions.into_iter();
    while let Some(condition) = rest.next() {
        match eval_true(condition, row, cx) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(error) => return reject_or_fail(condition, error, rest, row, cx),
        }
    }
    Ok(true)
}

/// After a condition has failed: false if one of the rest rejects the row, and else the error.
#[cold]
fn reject_or_fail<'e>(
    failed: &Expr,
    error: Error,
    rest: impl Iterator<Item = &'e Expr>,
    row: RowRef<'_>,
    cx: &EvalCx<'_>,
) -> Result<bool, Error> {
    let is_of_row = |condition: &Expr, error: &Error| {
        VALUE_ERRORS.iter().any(|class| error.sqlstate.code().starts_with(class))
            && !fails_without_row(condition, cx)
    };
    if is_of_row(failed, &error) {
        for condition in rest.filter(|condition| !condition.is_volatile()) {
            match eval_true(condition, row, cx) {
                Ok(false) => return Ok(false),
                Err(other) if !is_of_row(condition, &other) => return Err(other),
                _ => {}
            }
        }
    }
    Err(error)
}

fn fails_without_row(e: &Expr, cx: &EvalCx<'_>) -> bool {
    if e.is_row_constant() {
        return eval(e, RowRef::NONE, cx).is_err();
    }
    let mut fails = false;
    e.children(&mut |operand| fails = fails || fails_without_row(operand, cx));
    fails
}

/// If a condition is an AND that has become the last of these items, lets a NULL end it too.
pub(crate) fn stop_at_null(condition: &Expr, width: usize, items: &mut [ApplyItem]) {
    if matches!(condition.kind, Kind::Slot(slot) if slot + 1 == width + items.len())
        && let Some(ApplyItem::Branches(branching @ Branching::Until(false), _)) = items.last_mut()
    {
        *branching = Branching::All;
    }
}

impl Planner<'_, '_> {
    /// Conditions that judge one row at a time, outside the operators of a plan.
    pub(crate) fn row_filter(&mut self, written: Vec<Expr>, cols: &[ColId]) -> Result<Exprs, Error> {
        if !written.iter().any(Expr::has_subquery) {
            return self.exprs(written, cols);
        }
        let mut conditions = Vec::new();
        written.into_iter().for_each(|condition| condition.into_conjuncts(&mut conditions));
        cheap_first(&mut conditions);
        let (plain, mut conditions) = crate::physical::build::split_subqueries(conditions);
        conditions.insert(0, Expr::and(plain));
        let mut filter = self.exprs(vec![Expr::and(conditions)], cols)?;
        stop_at_null(&filter.exprs[0], cols.len(), &mut filter.items);
        Ok(filter)
    }
}
