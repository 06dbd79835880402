//! The aggregates, operators and casts of users. Each is bound as calls of the functions that it is made of.

mod aggregates;
mod casts;
mod equality;
mod operators;

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::oids::FIRST_USER_OID;
use isochrone_catalog::routines::Routine;
use isochrone_types::{Error, SqlState};

pub(super) use self::casts::assign;
use super::overloads::{Argument, Fit, no_match};
use super::{Binder, sets};
use crate::expr::Expr;

/// The name of a call that converts by a user's cast, other than by calling its function.
pub(super) const USER_CAST: &str = "user cast";

impl<'a> Binder<'a> {
    /// The catalog, if it has any operator, cast or similar object that the text at hand could use.
    fn names_with_objects(&self) -> Option<&'a Names> {
        self.catalog.names().filter(|names| !names.snapshot.objects.is_empty() && !self.views.system)
    }

    /// Whether the text at hand is a definition that was stored before.
    fn is_stored_text(&self) -> bool {
        !self.is_new_text()
            && (self.stored.is_some() || self.innermost_view().is_some() || self.standard_body().is_some())
    }

    /// Values as arguments, one for each parameter.
    fn as_arguments(&self, values: Vec<Expr>) -> Vec<Argument> {
        let argument = |value| Argument {
            name: None,
            spread: true,
            declared: self.declared(&value),
            field_collations: None,
            value,
        };
        values.into_iter().map(argument).collect()
    }

    /// The function with this oid, which the current role or else `role` must be allowed to call.
    fn part(&mut self, oid: u32, role: Option<u32>) -> Result<Arc<Routine>, Error> {
        self.require(|names| {
            Names { role: role.unwrap_or(names.role), ..names.clone() }.require(oid, Kind::Routine, "X")
        });
        // Other sessions can drop what a temporary object uses.
        let gone = || Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {oid} does not exist"));
        self.catalog.names().and_then(|names| names.function_by_oid(oid)).ok_or_else(gone)
    }

    /// A call of a routine or a built-in function that is already chosen.
    fn call_part(&mut self, function: Arc<Routine>, values: Vec<Expr>) -> Result<Expr, Error> {
        let (arguments, name) = (self.as_arguments(values), &function.name);
        let fit = Fit::new(function.clone(), &arguments, self).ok_or_else(|| no_match(name, &arguments))?;
        if function.oid >= FIRST_USER_OID {
            return self.instantiate(fit, arguments, false).and_then(|resolved| self.routine_call(*resolved));
        }
        let mut args = Vec::new();
        for (argument, (_, ty)) in arguments.into_iter().zip(&fit.places) {
            args.push(self.coerce(argument.value, fit.concrete(*ty)?)?);
        }
        if sets::gives_set(name) { self.set_function_value(name, args) } else { self.scalar_call(name, args) }
    }
}
