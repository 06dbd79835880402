//! Moves calls of `nextval` into an Apply where their values cannot be reserved for a batch of rows.
//!
//! Evaluation never waits, so an operator reserves one value per call and row beforehand. That does not work in an
//! operator that reserves nothing, for a call that may not be reached, for the argument of another item, or beside
//! `setval`. Then all calls of the list on sequences become items, which run one by one from left to right.

use isochrone_catalog::waiting::WaitingCall;

use crate::expr::{Expr, Kind};
use crate::node::{ApplyItem, Exprs};
use crate::physical::build::Planner;
use crate::physical::lift::reserve;
use crate::scalar::branches::{Branch, Branching};

fn is_nextval(e: &Expr) -> bool {
    matches!(e.kind, Kind::NextVal(_))
}

/// Does this node keep values from being reserved for its list?
fn prevents_reserving(e: &Expr) -> bool {
    let mut draws = false;
    match e.kind {
        Kind::SetVal(..) | Kind::Waiting(WaitingCall::Sequence(_), _) => return true,
        Kind::Waiting(..) | Kind::Sub(_) => {}
        _ if Branching::of(e).is_some() => {}
        _ => return false,
    }
    e.visit_own(&mut |e| draws |= is_nextval(e));
    draws
}

fn must_move(list: &[Expr], reserves: bool) -> bool {
    let mut moves = false;
    for e in list {
        e.visit_own(&mut |e| moves = moves || prevents_reserving(e) || (!reserves && is_nextval(e)));
    }
    moves
}

fn move_into_apply(e: &mut Expr) {
    match e.kind {
        Kind::Waiting(WaitingCall::InOrder, ref args) if args.iter().any(is_nextval) => {}
        Kind::NextVal(_) | Kind::CurrVal(_) | Kind::LastVal => {
            let call = Expr::new(std::mem::replace(&mut e.kind, Kind::LastVal), e.ty);
            e.kind = Kind::Waiting(WaitingCall::InOrder, vec![call]);
        }
        _ => e.children_mut(&mut move_into_apply),
    }
}

/// The item for a `nextval` that was moved: a branch that is always reached, and reserves its own value.
pub(crate) fn draw(exprs: Vec<Expr>) -> ApplyItem {
    let value = Exprs { items: Vec::new(), reserve: reserve(exprs.iter()), exprs };
    ApplyItem::Branches(Branching::Coalesce, vec![Branch { value, subs: Vec::new() }])
}

impl Planner<'_, '_> {
    /// `reserves`: the operator that evaluates the list reserves values for it.
    pub(crate) fn order_sequence_calls(&self, list: &mut [Expr], reserves: bool) {
        if self.binder.sequences.is_empty() {
            return;
        }
        if must_move(list, reserves) {
            list.iter_mut().for_each(move_into_apply);
        }
    }

    /// The same for VALUES, which reserves as much for each row.
    pub(crate) fn order_sequence_calls_of_rows(&self, rows: &mut [Vec<Expr>]) {
        let Some(first) = rows.first().filter(|_| !self.binder.sequences.is_empty()) else { return };
        let each = reserve(first.iter());
        if rows.iter().any(|row| must_move(row, true) || reserve(row.iter()) != each) {
            rows.iter_mut().flatten().for_each(move_into_apply);
        }
    }
}
