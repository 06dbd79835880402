//! Inlines functions whose body is one SELECT of one expression, under the conditions of PostgreSQL's
//! `inline_function`. Each body is bound once for a statement, and copied for each call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use isochrone_catalog::call::Call;
use isochrone_types::{CastContext, Type, Volatility};

use super::{BODY_BYTES_MAX, NESTING_MAX, is_cheap, nodes};
use crate::bind::formula::is_mutable;
use crate::bind::routine::called;
use crate::bind::users::names_session_user;
use crate::bind::{Binder, Bound, BoundQuery};
use crate::expr::{Expr, Function, Kind};
use crate::rel::Rel;

/// A call stays if its body with the arguments would be deeper. The statement's stack was measured by its
/// text, and has only a little to spare.
pub(super) const HEIGHT_MAX: usize = 12;
/// Calls stay once inlining has added so many nodes to a statement.
const ADDED_NODES_MAX: usize = 20_000;

/// A body in which parameter n stands for the n-th argument.
struct Template {
    expr: Expr,
    /// It may depend on settings or the time.
    is_mutable: bool,
    /// See [`Binder::settings_dependent`].
    settings_dependent: bool,
}

/// The result of a body that is one SELECT of one expression.
pub(super) fn only_expression(call: &Call, trial: &mut Binder<'_>, query: BoundQuery) -> Option<Expr> {
    let Rel::Project { input, mut exprs } = query.rel else { return None };
    let (_, expr) = exprs.pop().filter(|_| matches!(*input, Rel::One) && query.out.len() == 1)?;
    trial.cast_to(expr, call.result, CastContext::Assignment).ok()
}

impl Template {
    fn of(call: &Call, trial: &mut Binder<'_>, query: BoundQuery) -> Option<Template> {
        let expr = only_expression(call, trial, query)?;
        let cannot_move = |e: &Expr| match &e.kind {
            Kind::Sub(_) => true,
            Kind::Const(value) => value.memory_bytes() > BODY_BYTES_MAX,
            Kind::Call(f, _) => {
                matches!(**f, Function::Session(..)) || names_session_user(f.name()).is_some()
            }
            _ => false,
        };
        let settings_dependent = trial.settings_dependent;
        (is_within(&expr, HEIGHT_MAX) && !expr.any(&cannot_move)).then_some(Template {
            expr,
            is_mutable: true,
            settings_dependent,
        })
    }

    /// The body over these arguments, if that means what the call does.
    fn with(&self, arguments: &[Expr], is_strict: bool) -> Option<Expr> {
        let mut uses = vec![0; arguments.len()];
        self.expr.visit(&mut |e| {
            if let Kind::Param(n) = e.kind {
                uses[n] += 1;
            }
        });
        let can_move = |(argument, uses): (&Expr, usize)| match uses {
            0 => !is_strict && matches!(argument.kind, Kind::Const(_) | Kind::Col(_) | Kind::Param(_)),
            1 => !argument.is_volatile() && !argument.has_subquery(),
            _ => is_cheap(argument),
        };
        if !arguments.iter().all(|e| is_within(e, HEIGHT_MAX)) || !arguments.iter().zip(uses).all(can_move) {
            return None;
        }
        let mut expr = self.expr.clone();
        expr.rewrite(&mut |e| match e.kind {
            Kind::Param(n) => *e = arguments[n].clone(),
            _ => flatten(e),
        });
        is_within(&expr, HEIGHT_MAX).then_some(expr)
    }
}

pub(super) fn is_within(e: &Expr, height: usize) -> bool {
    let mut fits = height > 0;
    e.children(&mut |child| fits = fits && is_within(child, height - 1));
    fits
}

/// Is the expression NULL whenever a parameter in it is?
fn is_strict(e: &Expr) -> bool {
    !e.any(&|e| match &e.kind {
        Kind::Const(_)
        | Kind::Param(_)
        | Kind::Cast(..)
        | Kind::Compare(..)
        | Kind::Not(_)
        | Kind::InSet(..) => false,
        Kind::InList(_, list) => list.iter().any(|item| !matches!(item.kind, Kind::Const(_))),
        Kind::Call(f, _) => !f.strict(),
        _ => true,
    })
}

/// Keeps AND and OR from nesting in themselves (PE3).
fn flatten(e: &mut Expr) {
    let is_and = matches!(e.kind, Kind::And(_));
    let (Kind::And(items) | Kind::Or(items)) = &mut e.kind else { return };
    for item in std::mem::take(items) {
        match item.kind {
            Kind::And(inner) if is_and => items.extend(inner),
            Kind::Or(inner) if !is_and => items.extend(inner),
            _ => items.push(item),
        }
    }
}

fn split_conjunctions(predicates: &mut Vec<Expr>) {
    for predicate in std::mem::take(predicates) {
        match predicate.kind {
            Kind::And(items) => predicates.extend(items),
            _ => predicates.push(predicate),
        }
    }
}

/// The oids of a routine and of its call's collation, and the types of its parameters.
type TemplateKey = ([u32; 2], Vec<Type>);

/// One walk over a statement.
pub(super) struct Inliner<'b, 'a> {
    binder: &'b mut Binder<'a>,
    /// Bodies by routine and parameter types. `None`: the call stays.
    templates: BTreeMap<TemplateKey, Option<Arc<Template>>>,
    /// The routines that indexes name (INL3).
    indexed: BTreeSet<u32>,
    /// A volatile routine may change settings between two calls.
    settings_may_change: bool,
    nesting: usize,
    added_nodes: usize,
}

impl<'b, 'a> Inliner<'b, 'a> {
    pub fn new(binder: &'b mut Binder<'a>) -> Self {
        let indexed = binder.indexed_routines();
        Inliner {
            binder,
            templates: BTreeMap::new(),
            indexed,
            settings_may_change: false,
            nesting: 0,
            added_nodes: 0,
        }
    }

    fn template(&mut self, call: &Call) -> Option<Arc<Template>> {
        let routine = &call.routine;
        if routine.set
            || call.gives_rows()
            || self.indexed.contains(&routine.oid)
            || self.nesting == NESTING_MAX
        {
            return None;
        }
        let key = ([routine.oid, call.collation.as_ref().map_or(0, |c| c.oid())], call.types.clone());
        if let Some(known) = self.templates.get(&key) {
            return known.clone();
        }
        // A recursive call finds this entry, and stays.
        self.templates.insert(key.clone(), None);
        let mut template = self.binder.try_body(call, |trial, query| Template::of(call, trial, query))?;
        let body = &mut template.expr;
        self.nesting += 1;
        self.expr(body);
        self.nesting -= 1;
        template.is_mutable = body.any(&is_mutable);
        if body.is_volatile()
            || body.has_subquery()
            || !is_within(body, HEIGHT_MAX)
            || body.any(&|e| called(e).is_some_and(|inner| inner.routine.oid == routine.oid))
            || routine.volatility == Volatility::Immutable && template.is_mutable
            || routine.strict && !is_strict(body)
        {
            return None;
        }
        let template = Some(Arc::new(template));
        self.templates.insert(key, template.clone());
        template
    }

    pub fn expr(&mut self, e: &mut Expr) {
        e.children_mut(&mut |child| self.expr(child));
        flatten(e);
        if let Kind::Sub(sub) = &mut e.kind {
            self.rel(&mut sub.rel);
        }
        if let (Some(call), Kind::Call(_, arguments)) = (called(e), &e.kind)
            && self.added_nodes < ADDED_NODES_MAX
            && let Some(template) = self.template(call)
            && !(template.is_mutable && self.settings_may_change)
        {
            self.added_nodes += nodes(&template.expr) + arguments.iter().map(nodes).sum::<usize>();
            if let Some(body) = template.with(arguments, call.routine.strict).filter(|body| body.ty == e.ty) {
                self.binder.settings_dependent |= template.settings_dependent;
                *e = body;
            }
        }
    }

    fn rel(&mut self, rel: &mut Rel) {
        rel.inputs_mut(&mut |input| self.rel(input));
        rel.exprs_mut(&mut |e| self.expr(e));
        if let Rel::Filter { predicates: list, .. }
        | Rel::Join { on: list, .. }
        | Rel::Lateral { on: list, .. } = rel
        {
            split_conjunctions(list);
        }
    }

    /// The rows that an UPDATE or DELETE changes.
    fn target(&mut self, rel: &mut Rel, predicates: &mut Vec<Expr>) {
        self.rel(rel);
        predicates.iter_mut().for_each(|e| self.expr(e));
        split_conjunctions(predicates);
    }

    /// Only the parts that find rows are changed. The others run between writes and triggers.
    fn statement(&mut self, bound: &mut Bound) {
        match bound {
            Bound::Query(query) => self.rel(&mut query.rel),
            Bound::Insert(insert) => self.rel(&mut insert.source),
            Bound::Update(update) => self.target(&mut update.rel, &mut update.predicates),
            Bound::Delete(delete) => self.target(&mut delete.rel, &mut delete.predicates),
            Bound::Merge(_) => {}
        }
    }
}

impl Binder<'_> {
    /// Inlines the immutable bodies in an expression that is no part of the statement's tree.
    pub(in crate::bind) fn inline_alone(&mut self, e: &mut Expr) {
        if self.inlining.is_active {
            Inliner { settings_may_change: true, ..Inliner::new(self) }.expr(e);
        }
    }

    /// Inlines what it can in a whole statement and its WITH queries.
    pub(super) fn inline_scalar_calls(&mut self, bound: &mut Bound) {
        let calls = Vec::from_iter(self.inlining.calls.iter().filter_map(Weak::upgrade));
        if calls.iter().all(|call| call.routine.plpgsql || call.routine.set) {
            return;
        }
        let (mut ctes, mut changes) = (std::mem::take(&mut self.ctes), std::mem::take(&mut self.changes));
        let mut inliner = Inliner::new(self);
        let mut volatile = calls.iter().filter(|call| call.routine.volatility == Volatility::Volatile);
        inliner.settings_may_change = volatile.any(|call| inliner.template(call).is_none());
        inliner.statement(bound);
        ctes.iter_mut().for_each(|cte| inliner.rel(&mut cte.rel));
        changes.iter_mut().for_each(|(_, change)| inliner.statement(change));
        (self.ctes, self.changes) = (ctes, changes);
    }
}
