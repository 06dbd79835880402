//! A SQL function whose body is one immutable expression may stand in an index or a generated column, however
//! it is marked. PostgreSQL inlines such a body before it looks at the volatility. Here the call stays (INL3),
//! and counts as immutable.

use std::sync::Arc;

use isochrone_catalog::SessionView;
use isochrone_catalog::call::Call;
use isochrone_syntax::stack::Depth;
use isochrone_types::{CastContext, Settings, Volatility};

use super::{NESTING_MAX, is_simple};
use crate::bind::Binder;
use crate::bind::formula::is_mutable;
use crate::bind::routine::called;
use crate::expr::{Expr, Kind};
use crate::rel::Rel;

/// If the body is one expression that only its calls of routines can make mutable: those calls.
fn mutable_calls(call: &Call, settings: &Settings) -> Option<Vec<Arc<Call>>> {
    if !is_simple(call) || call.routine.set || call.gives_rows() {
        return None;
    }
    let variables = Arc::new(call.names.db.interpreter().variables(call, settings).ok()?);
    let (catalog, body) =
        (SessionView::detached(&call.names).within(Some(variables), false), &call.routine.body);
    let found = Binder::run(&catalog, settings, body, &[], Depth::Shallow, |trial| {
        trial.inlining.is_inferring = true;
        let Rel::Project { input, mut exprs } = trial.query_text(body)?.rel else { return Ok(None) };
        let (Rel::One, Some((_, e))) = (*input, exprs.pop()) else { return Ok(None) };
        let e = trial.cast_to(e, call.result, CastContext::Assignment)?;
        let varies = |e: &Expr| called(e).is_none() && (e.is_volatile_itself() || is_mutable(e));
        if trial.settings_dependent || e.any(&|e| matches!(e.kind, Kind::Sub(_))) || e.any(&varies) {
            return Ok(None);
        }
        let mut calls = Vec::new();
        e.visit(&mut |e| calls.extend(called(e).filter(|call| !call.detached).cloned()));
        Ok(Some(calls))
    });
    found.ok()?
}

impl Binder<'_> {
    /// Marks the call as immutable if its body is, where that matters: in the expressions of a table, and where
    /// it may match an index.
    pub(in crate::bind) fn infer_immutable(&self, call: &mut Call) {
        let matters = || match &self.stored {
            // Only the parts of a domain have no name. A body may use the domain that checks with it.
            Some(stored) => !stored.is_default && self.instances.iter().any(|(t, _)| !t.name.is_empty()),
            None => self.indexed_routines().contains(&call.routine.oid),
        };
        if self.inlining.is_inferring || call.routine.volatility == Volatility::Immutable || !matters() {
            return;
        }
        let Some(mut open) = mutable_calls(call, self.settings) else { return };
        for _ in 0..NESTING_MAX {
            let Some(inner) = open.pop() else { break };
            let Some(more) = mutable_calls(&inner, self.settings) else { return };
            open.extend(more);
        }
        if open.is_empty() {
            Arc::make_mut(&mut call.routine).volatility = Volatility::Immutable;
            call.detached = true;
        }
    }
}
