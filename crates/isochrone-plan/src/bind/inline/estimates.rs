//! A function that reads a setting stays a call, so that sessions can share the plan. Its body still tells
//! the planner which value to expect ([`crate::costs::settings`]).

use isochrone_types::planner::Rule;
use isochrone_types::{Datum, Error};

use super::scalar::{HEIGHT_MAX, is_within, only_expression};
use super::{NESTING_MAX, nodes};
use crate::bind::Binder;
use crate::bind::routine::called;
use crate::bind::rows::computed;
use crate::costs::settings::{CURRENT_SETTING, setting_name};
use crate::expr::{Expr, Function, Kind};

/// A larger expression gets no estimate. Each execution may compute it.
const NODES_MAX: usize = 64;

fn is_small(e: &Expr) -> bool {
    is_within(e, HEIGHT_MAX) && nodes(e) <= NODES_MAX
}

impl Binder<'_> {
    /// An expression with bodies in place of its calls, if it then reads settings and nothing else of the
    /// session. The result is not for running.
    pub(crate) fn for_estimates(&mut self, written: &Expr) -> Option<Expr> {
        let has_calls = |e: &Expr| e.any(&|e| called(e).is_some());
        let mut e = (self.settings.planner.applies(Rule::InlineFunctions) && is_small(written))
            .then(|| written.clone())?;
        for _ in 0..NESTING_MAX {
            let mut fails = false;
            e.rewrite(&mut |e| match self.body_over_arguments(e).filter(|_| !fails) {
                Some(body) => *e = body,
                None => fails |= called(e).is_some(),
            });
            if fails || !is_small(&e) {
                return None;
            }
            if !has_calls(&e) {
                break;
            }
        }
        let is_unknown = |e: &Expr| match &e.kind {
            Kind::Call(f, _) if matches!(**f, Function::Session(..)) => setting_name(e).is_none(),
            kind => matches!(kind, Kind::Sub(_) | Kind::SubValue(..) | Kind::Outer(_)),
        };
        if has_calls(&e) || e.any(&is_unknown) || !e.any(&|e| setting_name(e).is_some()) {
            return None;
        }
        // The plan must not hold on to this session.
        e.rewrite(&mut |e| {
            if let Some(name) = setting_name(e).map(Datum::text) {
                let name = vec![Expr::constant(name, e.ty)];
                *e = computed(CURRENT_SETTING, name, e.ty, |_, _| Err(Error::internal("an estimate is run")));
            }
        });
        Some(e)
    }

    fn body_over_arguments(&mut self, e: &Expr) -> Option<Expr> {
        let (Some(call), Kind::Call(_, arguments)) = (called(e), &e.kind) else { return None };
        if call.routine.set || call.gives_rows() {
            return None;
        }
        let (mut body, _) =
            self.try_any_body(call, |trial, query| only_expression(call, trial, query).filter(is_small))?;
        body.rewrite(&mut |e| {
            if let Kind::Param(n) = e.kind {
                *e = arguments[n].clone();
            }
        });
        Some(body).filter(is_small)
    }
}
