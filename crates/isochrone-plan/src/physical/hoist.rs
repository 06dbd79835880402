//! Values that are computed once, before the rows that they are compared with, so that an index can serve the
//! comparison. This file has the subqueries, and [`calls`] the calls of stable functions.

pub(crate) mod calls;

use isochrone_types::Error;
use isochrone_types::planner::Rule;

use crate::barrier::is_leakproof;
use crate::expr::{ColId, Expr, Kind, SubKind};
use crate::physical::build::Planner;

/// Is it one uncorrelated subquery, in an expression that needs no row and always evaluates it?
pub(crate) fn is_subquery_value(e: &Expr) -> bool {
    let (mut subqueries, mut suits) = (0, true);
    e.visit_own(&mut |e| {
        subqueries += usize::from(matches!(e.kind, Kind::Sub(_)));
        suits &= match &e.kind {
            Kind::Sub(sub) => !sub.rel.is_correlated(),
            Kind::Coalesce(items) => items[0].has_subquery(),
            Kind::Call(f, _) => !f.needs_session() && !e.is_volatile_itself(),
            kind => matches!(kind, Kind::Const(_) | Kind::Param(_) | Kind::Cast(..)),
        }
    });
    suits && subqueries == 1
}

/// Is it NOT IN with an uncorrelated subquery, in which nothing can fail?
fn is_exclusion(condition: &Expr) -> bool {
    let Kind::Not(test) = &condition.kind else { return false };
    let Kind::Sub(sub) = &test.kind else { return false };
    if !matches!(sub.kind, SubKind::In) || sub.rel.is_correlated() {
        return false;
    }
    let mut is_safe = sub.rel.is_pure() && reads_row(test) && sub.left.iter().all(is_leakproof);
    sub.rel.visit(&mut |e| is_safe = is_safe && is_leakproof(e));
    is_safe
}

pub(crate) fn reads_row(e: &Expr) -> bool {
    let mut found = false;
    e.visit_own(&mut |e| found |= matches!(e.kind, Kind::Col(_)));
    found
}

impl Planner<'_, '_> {
    /// Is it a column of a table that an index has among its keys?
    pub(crate) fn is_indexed(&self, col: ColId) -> bool {
        let info = &self.binder.cols[col as usize];
        info.instance.is_some_and(|instance| {
            let table = &self.binder.instances[instance].0;
            let mut keys = table.indexes.iter().chain([&table.primary]).flat_map(|index| &index.columns);
            keys.any(|(id, _)| *id as i16 == info.attnum)
        })
    }

    /// `subquery_keys`: in `column = (SELECT ..)` the subquery is planned now, and its value counts as a constant.
    pub(crate) fn hoist_subqueries(&mut self, conditions: &mut [Expr]) -> Result<(), Error> {
        // An earlier condition with a subquery may be a guard. Behind one, only a key is worth the risk.
        let mut is_guarded = false;
        for condition in conditions {
            match &mut condition.kind {
                _ if !self.applies(Rule::SubqueryKeys) => break,
                // A branch that needs no row may be a guard for the others.
                Kind::And(items) | Kind::Or(items)
                    if self.estimates.informed && items.iter().all(reads_row) =>
                {
                    self.hoist_subqueries(items)?
                }
                Kind::Or(items) if items.iter().any(Expr::has_subquery) => {
                    self.estimates.has_choice.set(true)
                }
                Kind::Compare(_, two) | Kind::Quantified(_, _, two) => {
                    if let Some(at) = (0..2).find(|at| {
                        is_subquery_value(&two[*at])
                            && reads_row(&two[1 - at])
                            && (!is_guarded || two[1 - at].as_column().is_some_and(|c| self.is_indexed(c)))
                    }) {
                        two[at] = self.physical(std::mem::replace(&mut two[at], Expr::bool(false)), &[])?;
                    }
                }
                _ => {}
            }
            is_guarded |= condition.has_subquery();
        }
        Ok(())
    }

    /// `column NOT IN (SELECT ..)` is cheap, and may guard a condition that can fail. So its subquery is
    /// planned now, if it cannot fail itself, and the two become parts of one [`crate::scalar::filter`].
    pub(crate) fn hoist_exclusions(&mut self, conditions: &mut [Expr]) -> Result<(), Error> {
        let needs_guard = |p: &Expr| !is_exclusion(p) && !is_leakproof(p);
        if !conditions.iter().any(is_exclusion) || !conditions.iter().any(needs_guard) {
            return Ok(());
        }
        for condition in conditions.iter_mut().filter(|p| is_exclusion(p)) {
            let Kind::Not(test) = &mut condition.kind else { continue };
            let Kind::Sub(sub) = &mut test.kind else { continue };
            let left = std::mem::take(&mut sub.left);
            **test = self.physical(std::mem::replace(&mut **test, Expr::bool(false)), &[])?;
            if let Kind::SubValue(_, _, operands) = &mut test.kind {
                *operands = left;
            }
        }
        Ok(())
    }
}
