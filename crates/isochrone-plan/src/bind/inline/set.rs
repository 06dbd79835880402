//! Inlines a set-returning function in FROM whose body is one query, under the conditions of PostgreSQL's
//! `inline_set_returning_function`.
//!
//! The body is bound like a view that the current role reads. Placeholders stand for the arguments meanwhile,
//! so that it binds exactly as it did on trial.

use std::sync::Arc;

use isochrone_base::limits::PARAMETERS_MAX;
use isochrone_catalog::call::Call;
use isochrone_catalog::routines::Routine;
use isochrone_types::{CastContext, Error, Type, Volatility};

use super::scalar::Inliner;
use super::{NESTING_MAX, is_cheap};
use crate::bind::{Binder, BoundQuery};
use crate::expr::{ColId, Expr, Kind};
use crate::rel::{JoinKind, Rel};

/// A function whose body is being bound.
pub(super) struct Frame {
    routine: Arc<Routine>,
    /// For each argument, a parameter with a number that no statement has.
    placeholders: Vec<Expr>,
}

/// Could the argument refer to a column? A placeholder may become one.
fn is_correlated(argument: &Expr) -> bool {
    argument.any(&|e| matches!(e.kind, Kind::Col(_) | Kind::Param(PARAMETERS_MAX..)))
}

/// Can a body that was bound on trial become part of the statement?
fn can_inline(trial: &Binder<'_>, body: &Rel, arguments: &[Expr]) -> bool {
    // Whether a WITH query is computed only once is decided before the arguments are in place.
    let mut can = trial.cte_count == 0 || !arguments.iter().any(is_correlated);
    for rel in trial.ctes.iter().map(|cte| &cte.rel).chain([body]) {
        rel.visit(&mut |e| can &= !e.is_volatile_itself());
        rel.visit_rels(&mut |rel| can &= !matches!(rel, Rel::Lock { .. }));
    }
    let is_outer = |e: &Expr| matches!(e.kind, Kind::Param(n) if is_correlated(&arguments[n]));
    // Not every clause can refer to an enclosing query.
    body.visit_rels(&mut |rel| match rel {
        Rel::Filter { .. } | Rel::Project { .. } | Rel::Sort { .. } | Rel::Function { .. } => {}
        Rel::Join { kind, .. } | Rel::Lateral { kind, .. } if *kind != JoinKind::Full => {}
        _ => rel.exprs(&mut |e| can &= !e.any(&is_outer)),
    });
    can
}

impl Binder<'_> {
    fn frame(&self) -> Option<&Frame> {
        self.inlining.frames.last().filter(|_| self.stored.is_none() && !self.is_in_view())
    }

    /// The inlined function whose body is the text at hand.
    pub(in crate::bind) fn inlined_routine(&self) -> Option<&Routine> {
        self.frame().map(|frame| &*frame.routine)
    }

    /// What `[function.]parameter` or `$n` stands for in that body. A column goes first.
    pub(in crate::bind) fn inlined_argument(&self, qualifier: Option<&str>, name: &str) -> Option<Expr> {
        let Frame { routine, placeholders } = self.frame()?;
        let mut inputs = routine.parameters.iter().filter(|p| p.mode.is_input()).zip(1..);
        let at = inputs.position(|(p, number)| p.name == name || name == format!("${number}"))?;
        (qualifier.is_none_or(|q| q == routine.name) && self.resolve(None, qualifier, name).is_err())
            .then(|| placeholders[at].clone())
    }

    /// Does this item of a projection make a column of an inlined function, rather than pass one on?
    pub(in crate::bind) fn defines_inlined(&self, col: ColId, value: &Expr) -> bool {
        self.inlining.columns.contains(&col) && !matches!(value.kind, Kind::Col(same) if same == col)
    }

    /// The columns of a body as the function returns them; `None` if a call would have to check them.
    fn result_columns(&mut self, call: &Call, query: &BoundQuery) -> Option<Vec<Expr>> {
        let types: Vec<Type> =
            call.fields.as_ref().map_or(vec![call.result], |f| f.iter().map(|f| f.1).collect());
        if types.is_empty() || types.len() != query.out.len() {
            return None;
        }
        let columns = query.out.iter().map(|out| Expr::col(out.col, out.ty));
        let convert = |(column, ty): (Expr, Type)| match ty {
            _ if column.ty.is_row() || ty.is_row() => None,
            _ if self.declared(&column) == ty => Some(column),
            _ if ty.has_domain() || ty != ty.base() => None,
            _ => self.cast_to(column, ty, CastContext::Assignment).ok(),
        };
        columns.zip(types).map(convert).collect()
    }

    /// The rows of a call and the values of its columns; `None` if the call stays.
    pub(in crate::bind) fn inline_set<'e>(
        &mut self,
        call: &Call,
        arguments: impl Iterator<Item = &'e Expr>,
    ) -> Result<Option<(Rel, Vec<Expr>)>, Error> {
        let (routine, frames) = (&call.routine, &self.inlining.frames);
        let is_query = routine.set && !routine.strict && routine.volatility != Volatility::Volatile;
        let is_too_deep = frames.len() == NESTING_MAX || frames.iter().any(|f| f.routine.oid == routine.oid);
        // Neither a view nor WHERE CURRENT OF may write through a function.
        let may_be_target = self.views.layers.is_some() || self.catalog.is_for_cursor();
        // The body must not meet the caller's transition tables or collations.
        let is_apart = self.catalog.variables().is_none_or(|v| v.tables.is_empty())
            && call.collation.is_none()
            && call.field_collations.is_empty();
        if !self.inlining.is_active || !is_query || is_too_deep || may_be_target || !is_apart {
            return Ok(None);
        }
        let (mut arguments, mut inliner) = (Vec::from_iter(arguments.cloned()), Inliner::new(self));
        arguments.iter_mut().for_each(|e| inliner.expr(e));
        let judge = |trial: &mut Binder<'_>, query: BoundQuery| {
            trial.result_columns(call, &query).filter(|_| can_inline(trial, &query.rel, &arguments)).map(drop)
        };
        if !arguments.iter().all(is_cheap) || self.try_body(call, judge).is_none() {
            return Ok(None);
        }

        let (first, first_cte) = (PARAMETERS_MAX * (self.inlining.frames.len() + 1), self.ctes.len());
        let inputs = routine.parameters.iter().zip(&call.types).filter(|(p, _)| p.mode.is_input());
        let placeholders = inputs.zip(first..).map(|((_, ty), n)| Expr::new(Kind::Param(n), *ty)).collect();
        self.inlining.frames.push(Frame { routine: routine.clone(), placeholders });
        let query = self.function_body(routine, call.names.role);
        self.inlining.frames.pop();
        let mut query = query?;
        for rel in self.ctes[first_cte..].iter_mut().map(|cte| &mut cte.rel).chain([&mut query.rel]) {
            rel.rewrite(&mut |e| {
                if let Kind::Param(n) = e.kind
                    && let Some(argument) = n.checked_sub(first).and_then(|at| arguments.get(at))
                {
                    *e = argument.clone();
                }
            });
        }
        Ok(self.result_columns(call, &query).map(|columns| (query.rel, columns)))
    }
}
