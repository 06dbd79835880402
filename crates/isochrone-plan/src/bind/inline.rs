//! Replaces calls of simple SQL functions by their bodies, so that the planner can see into them.
//!
//! A function in FROM is inlined while it is bound (`set`). Scalar calls are inlined when the whole statement
//! is bound (`scalar`), so that grouping, collations and the columns of views are decided by the calls as
//! written.
//!
//! Invariants
//!   INL1  A body is first bound on trial, by a binder of its own, as a call would bind it. After any error
//!         or refusal the call stays, and fails only if it is made.
//!   INL2  Only statements that are to run are changed. Stored definitions record and print their calls.
//!   INL3  A function that an index of the statement's tables names stays a call, so that the index matches.

mod estimates;
mod immutable;
mod scalar;
mod set;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use isochrone_base::sync::lock;
use isochrone_catalog::call::Call;
use isochrone_catalog::{Names, SessionView, bound};
use isochrone_syntax::ast;
use isochrone_syntax::stack::{Depth, SHALLOW_BYTES};
use isochrone_types::planner::Rule;
use isochrone_types::{Error, Type};

use super::routine::called;
use super::{Binder, Bound, BoundQuery};
use crate::expr::{ColId, Expr, Kind};

/// A longer body stays a call.
const BODY_BYTES_MAX: usize = 8 << 10;
/// Bodies that one statement binds on trial, and bodies inside each other. Further calls stay.
const TRIALS_MAX: usize = 64;
const NESTING_MAX: usize = 8;
/// An argument with more nodes is not computed more than once.
const CHEAP_NODES_MAX: usize = 10;

/// What a binder knows of inlining.
#[derive(Default)]
pub(super) struct Inlining {
    /// A statement is being bound whose calls may be inlined.
    is_active: bool,
    /// Its calls. Only those that an expression still holds in the end count for its plan.
    calls: Vec<Weak<Call>>,
    trials: usize,
    /// The text is a body whose volatility is being inferred.
    is_inferring: bool,
    /// The set-returning functions whose bodies are being bound, innermost last.
    frames: Vec<set::Frame>,
    /// The columns of those that were inlined.
    pub columns: BTreeSet<ColId>,
}

fn nodes(e: &Expr) -> usize {
    let mut count = 0;
    e.visit(&mut |_| count += 1);
    count
}

/// May an argument be computed any number of times?
fn is_cheap(e: &Expr) -> bool {
    nodes(e) <= CHEAP_NODES_MAX && !e.is_volatile() && !e.has_subquery() && !e.any(&|e| called(e).is_some())
}

/// Is a call no more than its body? It would change roles and settings, check domains and take rows apart.
fn is_simple(call: &Call) -> bool {
    let routine = &call.routine;
    !(routine.plpgsql || routine.procedure || routine.definer)
        && routine.config.is_empty()
        && routine.body.len() <= BODY_BYTES_MAX
        && call.result != Type::Void
        && !call.result.has_domain()
        && call.types.iter().all(|ty| !ty.has_domain() && !ty.is_row())
}

impl Binder<'_> {
    /// Binds a statement: a query or INSERT, UPDATE, DELETE. Others belong to the session.
    pub fn statement(&mut self, statement: &ast::Dml) -> Result<Bound, Error> {
        if self.inlining.is_active
            || !self.settings.planner.applies(Rule::InlineFunctions)
            || self.is_defining()
            || self.catalog.variables().is_some_and(|v| v.detached)
        {
            return self.statement_as_written(statement);
        }
        self.inlining.is_active = true;
        let mut bound = self.statement_as_written(statement);
        self.inlining.is_active = false;
        if let Ok(bound) = &mut bound {
            self.inline_scalar_calls(bound);
        }
        for call in std::mem::take(&mut self.inlining.calls).iter().filter_map(Weak::upgrade) {
            self.calls.note(&call);
        }
        bound
    }

    /// The routines that the indexes of the statement's tables name (INL3).
    fn indexed_routines(&self) -> BTreeSet<u32> {
        let texts = self.instances.iter().flat_map(|(table, _)| &table.indexes).flat_map(|i| i.texts());
        let named = BTreeSet::from_iter(texts.flat_map(|text| bound::objects_in(text)));
        let objects = named.iter().filter_map(|oid| self.catalog.names()?.snapshot.objects.get(*oid));
        &named | &objects.flat_map(|object| object.definition.uses()).map(|used| used.oid).collect()
    }

    /// An expression makes this call, unless it is inlined later.
    pub(super) fn note_call(&mut self, call: &Arc<Call>) {
        match self.inlining.is_active {
            true => self.inlining.calls.push(Arc::downgrade(call)),
            false => self.calls.note(call),
        }
    }

    /// Binds a body on trial (INL1) and lets `judge` look at it. There, parameter n is the call's n-th
    /// argument.
    fn try_body<R>(
        &mut self,
        call: &Call,
        judge: impl Fn(&mut Binder<'_>, BoundQuery) -> Option<R>,
    ) -> Option<R> {
        // A scalar body is copied from the trial, into a plan that other sessions may share.
        let (judged, is_session_bound) = self.try_any_body(call, judge)?;
        (call.routine.set || !is_session_bound).then_some(judged)
    }

    /// The same, with whether the body has functions that belong to this session.
    fn try_any_body<R>(
        &mut self,
        call: &Call,
        judge: impl Fn(&mut Binder<'_>, BoundQuery) -> Option<R>,
    ) -> Option<(R, bool)> {
        // After `set_config`, a call could find other names or have other privileges.
        if self.calls.sets_config || self.inlining.trials == TRIALS_MAX || !is_simple(call) {
            return None;
        }
        self.inlining.trials += 1;
        let (names, routine) = (Names::clone(&call.names), &call.routine);
        let variables = Arc::new(names.db.interpreter().variables(call, self.settings).ok()?);
        let catalog =
            SessionView::new(names, self.catalog.session()?.clone()).within(Some(variables.clone()), false);
        let inputs =
            Vec::from_iter((0..call.types.len()).filter(|at| routine.parameters[*at].mode.is_input()));
        let judged = Binder::run(&catalog, self.settings, &routine.body, &[], Depth::Shallow, |trial| {
            let mut query = trial.body_query(routine)?;
            let arguments: Option<Vec<usize>> = lock(&variables.uses)
                .iter()
                .map(|used| inputs.iter().position(|at| *at == used.slot))
                .collect();
            let is_plain = trial.refusal().is_none();
            let Some(arguments) = arguments.filter(|_| is_plain && trial.views.stack_bytes <= SHALLOW_BYTES)
            else {
                return Ok(None);
            };
            query.rel.rewrite(&mut |e| {
                if let Kind::Param(n) = &mut e.kind {
                    *n = arguments[*n];
                }
            });
            Ok(judge(trial, query))
        });
        Some((judged.ok()??, catalog.is_session_bound()))
    }
}
