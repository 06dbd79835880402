//! Run-time constants: calls of users' stable functions that need no row, and keys below a security barrier.
//!
//! Each is planned like a scalar subquery, and runs when an operator that uses it opens. If it reads
//! outer columns, it runs at each opening. Whether it runs thus tells nothing of that operator's rows (RL1).
//!
//! A call stays where it is written if something may guard it: a CASE, or another test of its variables,
//! which may end a recursion.

use isochrone_types::{Datum, Error};

use super::reads_row;
use crate::barrier::is_leakproof;
use crate::expr::{Comparison, Expr, Kind, Sub, SubKind};
use crate::node::SubPlan;
use crate::physical::build::{Planner, slot};
use crate::rel::Rel;

/// Does it call a routine, and have no subquery and nothing volatile?
pub(crate) fn is_stable_call(e: &Expr) -> bool {
    e.has_subquery() && !e.any(&|e| matches!(e.kind, Kind::Sub(_)) || e.is_volatile_itself())
}

fn is_call_without_row(e: &Expr) -> bool {
    is_stable_call(e) && !reads_row(e)
}

/// The condition with NULL in place of its stable calls of constants.
pub(crate) fn without_constant_calls(condition: &Expr) -> Expr {
    let mut rest = condition.clone();
    rest.rewrite(&mut |e| {
        if let Kind::Call(f, args) = &e.kind
            && f.needs_session()
            && !e.is_volatile_itself()
            && args.iter().all(|arg| arg.is_row_constant() && !arg.has_outer() && !arg.has_parameter())
        {
            e.kind = Kind::Const(Datum::Null);
        }
    });
    rest
}

fn needs_no_row(e: &Expr) -> bool {
    let mut needs = reads_row(e);
    e.visit_own(&mut |e| needs |= matches!(&e.kind, Kind::Sub(sub) if !sub.rel.free().is_empty()));
    !needs
}

/// Visits the values that rows are compared with, if they need no row and may fail.
fn fallible_operands(condition: &mut Expr, f: &mut dyn FnMut(&mut Expr)) {
    let has_row = reads_row(condition);
    match &mut condition.kind {
        Kind::And(items) | Kind::Or(items) if items.iter().all(reads_row) => {
            items.iter_mut().for_each(|item| fallible_operands(item, f));
        }
        Kind::Compare(..) | Kind::Quantified(..) | Kind::InList(..) if has_row => {
            condition.children_mut(&mut |operand| {
                if operand.is_row_constant() && !is_leakproof(operand) {
                    f(operand);
                }
            });
        }
        _ => {}
    }
}

/// What may guard the calls in a list of conditions.
#[derive(Default)]
struct Guards {
    /// One of the conditions needs no row.
    is_gated: bool,
    /// The variables and outer columns that rows are tested with, outside the calls.
    tested: Vec<Expr>,
    /// One of those gives the key of an index.
    has_key: bool,
}

impl Planner<'_, '_> {
    /// Replaces the calls that rows are compared with by their values.
    pub(crate) fn hoist_calls(&mut self, conditions: &mut [Expr]) -> Result<(), Error> {
        if !self.binder.calls.need_session || !conditions.iter().any(Expr::has_subquery) {
            return Ok(());
        }
        let mut guards = Guards { is_gated: conditions.iter().any(needs_no_row), ..Guards::default() };
        for condition in conditions.iter().filter(|p| !needs_no_row(p)) {
            let before = guards.tested.len();
            self.note_tested(condition, &mut guards.tested);
            if let Kind::Compare(Comparison::Eq, two) = &condition.kind {
                guards.has_key |= guards.tested.len() > before && two.iter().any(|e| self.is_key(e));
            }
        }
        conditions.iter_mut().filter(|p| reads_row(p)).try_for_each(|p| self.hoist_in(p, &guards))
    }

    /// An operand that needs no row but may fail, such as `$1 + 1`, keeps a comparison above a barrier. Its
    /// value does not. So if that makes a condition on an indexed column leakproof, it takes its place.
    pub(crate) fn hoist_past_barrier(&mut self, condition: &mut Expr) -> Result<(), Error> {
        if is_leakproof(condition) || !condition.is_plain() || !condition.any(&|e| self.is_key(e)) {
            return Ok(());
        }
        let (mut rest, mut result) = (condition.clone(), Ok(()));
        fallible_operands(&mut rest, &mut |operand| operand.kind = Kind::Const(Datum::Null));
        if is_leakproof(&rest) {
            fallible_operands(condition, &mut |operand| {
                if result.is_ok() {
                    result = self.value_of_call(operand).map(|value| *operand = value);
                }
            });
        }
        result
    }

    /// Is it a variable of a routine, or an outer column?
    fn is_variable(&self, e: &Expr) -> bool {
        match e.kind {
            Kind::Param(_) => self.binder.catalog.variables().is_some(),
            _ => matches!(e.kind, Kind::Outer(_)),
        }
    }

    fn is_key(&self, e: &Expr) -> bool {
        e.as_column().is_some_and(|col| self.is_indexed(col))
    }

    fn note_tested(&self, e: &Expr, tested: &mut Vec<Expr>) {
        let mut note = |e: &Expr| tested.extend(self.is_variable(e).then(|| e.clone()));
        match &e.kind {
            Kind::SubValue(_, SubKind::Scalar, _) => {}
            Kind::Sub(_) | Kind::Param(_) | Kind::Outer(_) => e.visit(&mut note),
            Kind::Call(f, _) if f.needs_session() && !reads_row(e) => {}
            _ => e.children(&mut |operand| self.note_tested(operand, tested)),
        }
    }

    fn hoist_in(&mut self, condition: &mut Expr, guards: &Guards) -> Result<(), Error> {
        match &mut condition.kind {
            Kind::And(items) | Kind::Or(items) if items.iter().any(needs_no_row) => {
                items.iter_mut().for_each(|item| self.call_on_demand(item));
                return Ok(());
            }
            Kind::And(items) | Kind::Or(items) => {
                return items.iter_mut().try_for_each(|item| self.hoist_in(item, guards));
            }
            Kind::Not(inner) | Kind::Is(inner, _) => return self.hoist_in(inner, guards),
            Kind::Compare(..) | Kind::Quantified(..) | Kind::InList(..) | Kind::Distinct(_) => {}
            Kind::Call(f, args) if !f.needs_session() && args.len() == 2 => {}
            _ => return Ok(()),
        }
        let (mut is_key, mut result) = (false, Ok(()));
        condition.children(&mut |operand| is_key |= self.is_key(operand));
        condition.children_mut(&mut |operand| {
            if result.is_ok() && is_call_without_row(operand) && self.may_hoist(operand, is_key, guards) {
                result = self.value_of_call(operand).map(|value| *operand = value);
            }
        });
        result
    }

    /// `is_key`: it is compared with a column of an index.
    fn may_hoist(&self, call: &Expr, is_key: bool, guards: &Guards) -> bool {
        if !guards.tested.is_empty() && call.any(&|e| self.is_variable(e)) {
            return is_key && !guards.has_key && !call.any(&|e| guards.tested.contains(e));
        }
        // A condition that needs no row is tested before a table is opened.
        is_key || !guards.is_gated
    }

    /// Makes subqueries of the calls of constants in a branch. Each runs once, when a row first reaches it.
    fn call_on_demand(&mut self, e: &mut Expr) {
        if is_call_without_row(e) && !e.any(&|e| self.is_variable(e)) {
            let col = self.new_col(e);
            let exprs = vec![(col, std::mem::replace(e, Expr::col(col, e.ty)))];
            let rel = Rel::Project { input: Box::new(Rel::One), exprs };
            e.kind =
                Kind::Sub(Box::new(Sub { kind: SubKind::Scalar, left: Vec::new(), rel, cols: vec![col] }));
        } else if let Kind::Compare(_, two) | Kind::Quantified(_, _, two) = &mut e.kind {
            two.iter_mut().for_each(|side| self.call_on_demand(side));
        }
    }

    /// Equal calls share one value. Its operands are the outer columns that it depends on.
    fn value_of_call(&mut self, call: &Expr) -> Result<Expr, Error> {
        let mut outers = Vec::new();
        call.visit(&mut |e| outers.extend(matches!(e.kind, Kind::Outer(_)).then(|| e.clone())));
        let number = match self.hoisted.iter().find(|(_, known)| known == call) {
            Some((number, _)) => *number,
            None => {
                let col = self.new_col(call);
                let rel = Rel::Project { input: Box::new(Rel::One), exprs: vec![(col, call.clone())] };
                let node = self.repeating(false, |planner| planner.plan_whole(rel))?;
                let (slots, is_correlated) = (vec![slot(&node.cols, col)?], !outers.is_empty());
                self.subs.push(SubPlan { node, slots, lazy: false, memo: None, is_correlated });
                self.hoisted.push((self.subs.len() - 1, call.clone()));
                if self.estimates.informed
                    && let Some(body) = self.binder.for_estimates(call)
                {
                    self.estimates.note_body(self.subs.len() - 1, body);
                }
                self.subs.len() - 1
            }
        };
        Ok(Expr::new(Kind::SubValue(number, SubKind::Scalar, outers), call.ty))
    }
}
