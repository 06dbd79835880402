//! `column = f(constants)`, where `f` is a user's stable function: the call is made once, when the execution begins, and its
//! value is one more parameter. So an index can serve the comparison.
//!
//! Not in subqueries, which may never run; nor with the variables of a routine, whose recursion a condition may end.

use isochrone_types::{Error, Volatility};

use crate::build::Planner;
use crate::expr::{Expr, Kind};

impl Planner<'_, '_> {
    pub(crate) fn hoist_calls(&mut self, predicates: &mut [Expr]) -> Result<(), Error> {
        if !self.binder.calls.need_session
            || self.subqueries > 0
            || predicates.iter().any(Expr::is_row_constant)
        {
            return Ok(());
        }
        let in_routine = self.binder.catalog.variables().is_some();
        let varies = |e: &Expr| match &e.kind {
            Kind::Call(f, _) => f.volatility() == Volatility::Volatile,
            Kind::Param(_) => in_routine,
            kind => !matches!(kind, Kind::Const(_) | Kind::Cast(..)),
        };
        for predicate in predicates {
            let (Kind::Compare(_, two) | Kind::Quantified(_, _, two)) = &mut predicate.kind else { continue };
            for e in two.iter_mut().filter(|e| e.has_subquery() && !e.any(&varies)) {
                let parameter = Expr::new(Kind::Param(self.binder.params.len() + self.hoisted.len()), e.ty);
                let value = self.exprs(vec![std::mem::replace(e, parameter)], &[])?;
                self.hoisted.push(value);
            }
        }
        Ok(())
    }
}
