//! CASE, COALESCE, AND and OR whose later operands run subqueries or call functions that wait. Such an expression becomes
//! one item of an Apply, which runs an operand only when it gets there.

use isochrone_types::Error;

use crate::expr::{ColId, Expr, Kind, SubKind};
use crate::node::{ApplyItem, Exprs};
use crate::physical::build::Planner;
use crate::physical::lift::reserve;

/// Which operands are evaluated, and what they come to.
#[derive(Clone, Copy, Debug)]
pub enum Branching {
    /// Conditions and results in turn, then ELSE if there is one.
    Case,
    /// Up to the first that is not NULL.
    Coalesce,
    /// Up to the first that has this value: false for AND, true for OR.
    Until(bool),
    /// Up to the first that is not true: the AND of a filter, where NULL counts as false.
    All,
}

/// An operand.
#[derive(Debug)]
pub struct Branch {
    /// One expression, with its own items.
    pub value: Exprs,
    /// The uncorrelated subqueries that only it runs.
    pub subs: Vec<(usize, SubKind)>,
}

impl Branching {
    pub(crate) fn of(e: &Expr) -> Option<Branching> {
        match e.kind {
            Kind::Case(..) => Some(Branching::Case),
            Kind::Coalesce(_) => Some(Branching::Coalesce),
            Kind::And(_) => Some(Branching::Until(false)),
            Kind::Or(_) => Some(Branching::Until(true)),
            _ => None,
        }
    }
}

impl ApplyItem {
    /// Visits it, or the items of its branches.
    pub fn leaves(&self, f: &mut dyn FnMut(&ApplyItem)) {
        match self {
            ApplyItem::Branches(_, branches) => {
                branches.iter().flat_map(|b| &b.value.items).for_each(|item| item.leaves(f))
            }
            leaf => f(leaf),
        }
    }
}

impl Planner<'_, '_> {
    /// [`Planner::lift`] for an expression that branches.
    pub(crate) fn lift_branches(
        &mut self,
        branching: Branching,
        e: &mut Expr,
        cols: &mut Vec<ColId>,
        items: &mut Vec<ApplyItem>,
    ) -> Result<(), Error> {
        let (mut result, mut lifted, mut lazy) = (Ok(()), Vec::new(), false);
        // Subqueries that were planned before may be used elsewhere too.
        let first_own = self.subs.len();
        e.children_mut(&mut |operand| {
            let (mut own, width, subs) = (Vec::new(), cols.len(), self.subs.len());
            if lifted.is_empty() {
                result = self.lift(operand, cols, items);
            } else if result.is_ok() {
                result = self.lift(operand, cols, &mut own);
                cols.truncate(width);
                lazy |= !own.is_empty() || self.subs.len() > subs;
            }
            lifted.push(own);
        });
        if result.is_err() || !lazy {
            return result;
        }
        let mut branches = Vec::new();
        e.children_mut(&mut |operand| {
            let exprs = vec![std::mem::replace(operand, Expr::bool(false))];
            let items = std::mem::take(&mut lifted[branches.len()]);
            let (value, mut subs) = (Exprs { items, reserve: reserve(exprs.iter()), exprs }, Vec::new());
            value.visit(&mut |e| {
                e.visit_own(&mut |e| {
                    if let Kind::SubValue(n, kind, _) = &e.kind
                        && *n >= first_own
                        && !std::mem::replace(&mut self.subs[*n].lazy, true)
                    {
                        subs.push((*n, kind.clone()));
                    }
                })
            });
            branches.push(Branch { value, subs });
        });
        e.kind = Kind::Slot(self.new_item(ApplyItem::Branches(branching, branches), e.ty, cols, items));
        Ok(())
    }
}
