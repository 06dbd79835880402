//! Keeps `set_config` in order with the calls beside it.
//!
//! An Apply runs the routines of a list before the rest of the list. So where a statement calls `set_config`,
//! the calls that change or read settings move into the Apply too, which runs its items from left to right.

use isochrone_catalog::waiting::WaitingCall;

use crate::bind::users::names_session_user;
use crate::expr::{Expr, Function, Kind};
use crate::physical::build::Planner;

/// Does a function of the session change or read the settings, the current role among them?
fn uses_settings(name: &str) -> bool {
    matches!(name, "set_config" | "current_setting" | "pg_has_role") || name.ends_with("_privilege")
}

/// What a call becomes in the Apply, if it has to move there.
fn ordered(e: &Expr) -> Option<WaitingCall> {
    let Kind::Call(function, _) = &e.kind else { return None };
    match &**function {
        Function::Builtin(builtin) => {
            names_session_user(builtin.name).map(|of_session| WaitingCall::UserName { of_session })
        }
        Function::Session(name, _) if uses_settings(name) => Some(WaitingCall::InOrder),
        _ => None,
    }
}

fn move_into_apply(e: &mut Expr) {
    e.children_mut(&mut move_into_apply);
    if let Some(call) = ordered(e) {
        let inner = Expr::new(std::mem::replace(&mut e.kind, Kind::LastVal), e.ty);
        e.kind = Kind::Waiting(call, Vec::from_iter((call == WaitingCall::InOrder).then_some(inner)));
    } else if matches!(e.kind, Kind::Sub(_)) {
        // An uncorrelated subquery runs before the Apply, unless it is a branch.
        let inner = Expr::new(std::mem::replace(&mut e.kind, Kind::LastVal), e.ty);
        e.kind = Kind::Case(vec![(Expr::bool(true), inner)], None);
    }
}

impl Planner<'_, '_> {
    pub(crate) fn order_set_config(&mut self, list: &mut [Expr]) {
        let names_user = |e: &Expr| matches!(ordered(e), Some(WaitingCall::UserName { .. }));
        if self.binder.calls.sets_config && list.iter().any(|e| e.has_subquery() || e.any(&names_user)) {
            list.iter_mut().for_each(move_into_apply);
        }
    }
}
