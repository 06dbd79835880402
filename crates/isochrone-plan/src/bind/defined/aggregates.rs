//! Calls of users' aggregates.

use std::sync::Arc;

use isochrone_catalog::routines::aggregate::Fold as Definition;
use isochrone_catalog::routines::{Declared, Routine};
use isochrone_syntax::ast::{self, FrameBound};
use isochrone_types::{AggregateSpec, CastContext, Datum, Error, SqlState, Type, aggregate, text};

use crate::bind::Binder;
use crate::bind::overloads::{Fit, no_match};
use crate::expr::{Expr, Function, Kind};
use crate::fold::{Fold, Step};
use crate::rel::Aggregate;

impl Binder<'_> {
    /// The value of a call that means this aggregate.
    pub(in crate::bind) fn defined_aggregate(
        &mut self,
        routine: &Arc<Routine>,
        call: &ast::Call,
    ) -> Result<Expr, Error> {
        let (name, wrong) =
            (&routine.name, |message: String| Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message)));
        if !call.within_group.is_empty() {
            return wrong(format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"));
        } else if call.args.is_empty() && !call.star {
            return wrong(format!("{name}(*) must be used to call a parameterless aggregate function"));
        } else if call.args.iter().any(|argument| argument.name.is_some()) {
            return Err(Error::unsupported("a named argument of an aggregate"));
        }
        self.note_callee(&call.name, routine.oid)?;
        match &call.over {
            Some(over) => self.window_call(name, call, over, Some(routine)),
            None => self.aggregate_call(|b| b.defined_parts(routine, call)),
        }
    }

    /// Binds the arguments again, now that they are known to be those of an aggregate.
    pub(in crate::bind) fn defined_parts(
        &mut self,
        routine: &Arc<Routine>,
        call: &ast::Call,
    ) -> Result<Aggregate, Error> {
        let arguments = self.arguments(call)?;
        let fit = Fit::new(routine.clone(), &arguments, self);
        let (fit, all) =
            fit.zip(routine.aggregate.as_ref()).ok_or_else(|| no_match(&routine.name, &arguments))?;
        let slides = match &call.over {
            Some(ast::Over::Window(window)) => {
                window.frame.as_ref().is_some_and(|f| f.start != FrameBound::Preceding(None))
            }
            Some(ast::Over::Named(name)) => self.has_moving_start(name),
            None => false,
        };
        let definition = all.moving.as_ref().filter(|_| slides).unwrap_or(&all.plain);
        let state = self.plain(fit.concrete(definition.state)?)?;
        let (resolved, values) = *self.instantiate(fit, arguments, false)?;
        let args = values.into_iter().map(|(_, e)| self.known(e)).collect::<Result<Vec<_>, _>>()?;
        let types = Vec::from_iter(args.iter().map(|e| e.ty));
        if definition.state == Declared::Internal {
            let spec = aggregate::aggregate(definition.built_in_twin().unwrap_or_default(), &types)?;
            let spec = spec.ok_or_else(|| Error::unsupported(format!("aggregate {}", routine.name)))?;
            return self.aggregate_clauses(spec, args, call);
        }
        let fold = self.bind_fold(routine, definition, &[&[state], &types[..]].concat(), resolved.owner())?;
        let spec = AggregateSpec::defined(types, self.plain(resolved.result)?);
        let bound = self.aggregate_clauses(spec, args, call)?;
        Ok(Aggregate { fold: Some(Arc::new(fold)), ..bound })
    }

    /// `types` are those of the state and the arguments. The owner's privileges count for the functions.
    fn bind_fold(
        &mut self,
        routine: &Routine,
        definition: &Definition,
        types: &[Type],
        owner: u32,
    ) -> Result<Fold, Error> {
        let initial = match &definition.initial {
            Some(initial) => text::parse_text(&types[0], initial, self.settings)?,
            None => Datum::Null,
        };
        self.settings_dependent |= !initial.is_null() && crate::bind::coercion::is_dated(types[0]);
        let transition = self.step(definition.transition, types, owner)?;
        let mut optional = |oid, types: &[Type]| (oid != 0).then(|| self.step(oid, types, owner)).transpose();
        let inverse = optional(definition.inverse, types)?;
        let finish = optional(definition.finish, if definition.has_extra { types } else { &types[..1] })?;
        let first = types.get(1).filter(|_| transition.is_strict && initial.is_null());
        let first = first
            .map(|ty| self.cast_to(Expr::new(Kind::Slot(1), *ty), types[0], CastContext::Implicit))
            .transpose()?;
        let appends = matches!(&transition.expr.kind, Kind::Call(f, args)
            if matches!(&**f, Function::Builtin(f) if f.name == "array_append")
                && matches!(args[..], [Expr { kind: Kind::Slot(0), .. }, Expr { kind: Kind::Slot(1), .. }]));
        let begins_empty = !matches!(&initial, Datum::Array(array) if !array.items.is_empty());
        let collects = types[0].element().filter(|_| appends && begins_empty && inverse.is_none());
        Ok(Fold {
            oid: routine.oid,
            name: routine.name.clone(),
            initial,
            transition,
            inverse,
            finish,
            first,
            collects,
        })
    }

    fn step(&mut self, oid: u32, types: &[Type], owner: u32) -> Result<Step, Error> {
        let mut function = self.part(oid, Some(owner))?;
        // The executor sees to strictness, so more bodies can be inlined.
        let is_strict = std::mem::take(&mut Arc::make_mut(&mut function).strict);
        let first = self.cols.len();
        let inputs = types.iter().map(|ty| Expr::col(self.new_col("", *ty), *ty)).collect();
        let mut expr = self.call_part(function.clone(), inputs)?;
        if expr.any(&|e| matches!(e.kind, Kind::Waiting(..))) {
            return Err(Error::unsupported(format!("function {} as a part of an aggregate", function.name)));
        }
        self.inline_alone(&mut expr);
        expr.rewrite(&mut |e| {
            if let Kind::Col(col) = e.kind {
                e.kind = Kind::Slot(col as usize - first);
            }
        });
        Ok(Step { expr, is_strict })
    }
}
