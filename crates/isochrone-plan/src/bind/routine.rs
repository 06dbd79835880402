//! Calls of users' routines: in expressions, in FROM, and by CALL.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::call::Call;
use isochrone_catalog::routines::{Mode, Routine};
use isochrone_syntax::ast;
use isochrone_syntax::parser::parse_stored_expression;
use isochrone_syntax::stack::Depth;
use isochrone_types::output::OutputColumn;
use isochrone_types::{CastContext, Datum, Error, SqlState, Type};

use super::derivation::Derived;
use super::function::check_plain;
use super::overloads::{Argument, Fit};
use super::rows::computed;
use super::{Binder, BoundQuery, Scope, Stored, too_many};
use crate::expr::{Expr, Function, Kind};
use crate::rel::{OutCol, Rel};

/// Defaults of parameters that call routines with defaults, inside each other; more are 54001.
const DEFAULTS_MAX: usize = 16;

/// What CALL runs after its plan has made one row of the arguments.
#[derive(Debug)]
pub struct Procedure {
    /// The procedure.
    pub call: Call,
    /// For each output parameter, the parameter of the statement that stands as its argument.
    pub outputs: Vec<Option<usize>>,
    /// Of the output parameters.
    pub columns: Option<Vec<OutputColumn>>,
}

/// What a binder knows of routines.
#[derive(Default)]
pub(crate) struct Calls {
    /// Some need the session.
    pub need_session: bool,
    /// One of those is volatile.
    pub volatile: bool,
    /// One of those is stable or immutable.
    pub stable: bool,
    /// The statement may sleep, or wait for an advisory lock.
    pub pauses: bool,
    /// The statement calls `set_config`.
    pub sets_config: bool,
    /// The statement calls `isochrone.consume`.
    pub consumes: bool,
    /// It calls one that needs the session outside the queries that have AS OF SYSTEM TIME.
    pub in_the_present: bool,
    /// The functions in FROM, by their first columns, and whether the copies of each must share one call.
    pub in_from: std::collections::BTreeMap<crate::expr::ColId, bool>,
    pub procedure: Option<Procedure>,
    /// Defaults of parameters that are being bound.
    pub defaults: usize,
    /// The role that routines without a session run as, in place of the current one.
    pub runs_as: Option<u32>,
}

impl Calls {
    /// The statement makes this call.
    pub(super) fn note(&mut self, call: &Call) {
        let is_volatile = call.routine.volatility == isochrone_types::Volatility::Volatile;
        self.need_session |= !call.detached;
        self.volatile |= !call.detached && is_volatile;
        self.stable |= !call.detached && !is_volatile;
    }

    /// Can the statement take records from a consumer group, by itself or through a routine?
    pub fn may_take_records(&self) -> bool {
        self.consumes || self.volatile
    }
}

/// The call, and a value for each parameter that has one.
pub(super) type Resolved = (Call, Vec<(Mode, Expr)>);

/// The call of a user's routine that an expression is.
pub fn called(e: &Expr) -> Option<&Arc<Call>> {
    match &e.kind {
        Kind::Call(f, _) if let Function::Routine(call) = &**f => Some(call),
        _ => None,
    }
}

/// Does the default of a parameter mean something?
pub fn check_default(
    binder: &mut Binder<'_>,
    routine: &Routine,
    names: &Names,
    text: &str,
    ty: Type,
) -> Result<(), Error> {
    binder.parameter_default(routine, names, text, ty).map(drop)
}

impl Binder<'_> {
    fn parameter_default(
        &mut self,
        routine: &Routine,
        names: &Names,
        text: &str,
        ty: Type,
    ) -> Result<Expr, Error> {
        if self.calls.defaults == DEFAULTS_MAX
            || parse_stored_expression(isochrone_catalog::bound::sql_of(text))?.depth() == Depth::Deep
        {
            return Err(too_many("the default of a parameter is nested too deep".to_owned()));
        }
        if self.calls.defaults > 0 {
            self.needs(Depth::Deep)?;
        }
        self.calls.defaults += 1;
        let value = self.stored_expr(
            text,
            Stored::in_schema(names.routine_schema(routine), routine.oid, true).yielding(ty),
            Vec::new(),
        );
        self.calls.defaults -= 1;
        if ty == Type::Unknown { value } else { self.assign(value?, ty, "DEFAULT") }
    }

    /// The call of the routine that was chosen, with its defaults filled in.
    pub(super) fn resolved(
        &mut self,
        written: &ast::Call,
        fit: Fit,
        arguments: Vec<Argument>,
        procedure: bool,
    ) -> Result<Box<Resolved>, Error> {
        check_plain(written)?;
        let names = self.catalog.names().ok_or_else(|| Error::internal("a routine without a catalog"))?;
        let routine = &fit.routine.clone();
        if routine.procedure != procedure {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{} is a {}", names.signature(routine), routine.kind()),
            )
            .with_hint("A procedure is run by CALL, a function by SELECT."));
        }
        self.note_callee(&written.name, routine.oid)?;
        self.instantiate(fit, arguments, procedure)
    }

    /// The text names this routine, and needs the privileges to call it.
    pub(super) fn note_callee(&mut self, name: &ast::ObjectName, oid: u32) -> Result<(), Error> {
        self.note_routine(name, oid);
        self.require(|names| names.require(oid, isochrone_catalog::grants::Kind::Routine, "X"));
        self.require_usage(name)
    }

    /// Decides the types of a call, and converts its arguments to them.
    pub(super) fn instantiate(
        &mut self,
        mut fit: Fit,
        arguments: Vec<Argument>,
        procedure: bool,
    ) -> Result<Box<Resolved>, Error> {
        let names = self.catalog.names().ok_or_else(|| Error::internal("a routine without a catalog"))?;
        let routine = &fit.routine.clone();
        // A default decides a polymorphic type that the arguments leave open.
        for (at, parameter) in routine.parameters.iter().enumerate() {
            if let Some(text) = &parameter.default
                && fit.places.iter().all(|place| place.0 != at)
                && fit.concrete(parameter.ty).is_err()
            {
                fit.decide(parameter.ty, self.parameter_default(routine, names, text, Type::Unknown)?.ty);
            }
        }
        let mut call = Call::new(routine, names, self.settings, |ty| fit.concrete(ty))?;
        if let Some(role) = self.calls.runs_as.filter(|role| *role != names.role) {
            call.has_own_role = true;
            call.names = Names { role, ..names.clone() }.into();
        }
        call.detached = !procedure
            && (self.catalog.variables().is_some_and(|v| v.detached)
                || names.snapshot.routines.is_self_contained(routine));
        self.calls.in_the_present |= !call.detached;
        call.collation = self.call_collation(routine.keeps_earlier_results());
        self.infer_immutable(&mut call);
        let mut given: Vec<Vec<Expr>> = vec![Vec::new(); call.types.len()];
        for (argument, (at, ty)) in arguments.into_iter().zip(&fit.places) {
            let is_record = call.types[*at] == Type::Record;
            call.field_collations
                .extend(argument.field_collations.filter(|_| is_record).map(|all| (*at, all)));
            given[*at].push(self.cast_to(argument.value, fit.concrete(*ty)?, CastContext::Implicit)?);
        }
        let mut values = Vec::new();
        for ((parameter, ty), mut given) in routine.parameters.iter().zip(&call.types).zip(given) {
            let value = match &parameter.default {
                _ if fit.gathers && parameter.mode == Mode::Variadic => {
                    Some(Expr::new(Kind::Array(given[0].ty, given), self.settings.catalog.plain(*ty)?))
                }
                Some(text) if given.is_empty() => Some(self.parameter_default(routine, names, text, *ty)?),
                _ => given.pop(),
            };
            values.extend(value.map(|e| (parameter.mode, e)));
        }
        Ok(Box::new((call, values)))
    }

    /// The value of a call; that of a set is an array for `unnest` alone, since it may be spilled.
    pub(super) fn routine_value(&mut self, (call, values): Resolved) -> Result<(Arc<Call>, Expr), Error> {
        let ty = if call.routine.set {
            super::containers::array_over(Type::Record)?
        } else {
            self.settings.catalog.plain(call.result)?
        };
        if call.result == Type::Record {
            // Its fields are not those of its arguments.
            self.collations.operands.take_if(|operands| matches!(operands, Derived::Fields(_)));
        }
        self.collations.has_open_record |= call.gives_open_record();
        let call = Arc::new(call);
        self.note_call(&call);
        let kind =
            Kind::Call(Arc::new(Function::Routine(call.clone())), values.into_iter().map(|v| v.1).collect());
        Ok((call, Expr::new(kind, ty)))
    }

    /// A field of a row that a routine has made.
    pub(super) fn member(&self, row: Expr, at: usize, ty: Type) -> Result<Expr, Error> {
        Ok(computed(&format!("field_{at}"), vec![row], self.settings.catalog.plain(ty)?, move |a, _| {
            Ok(if let Datum::Record(row) = &a[0] { row.get(at).clone() } else { Datum::Null })
        }))
    }

    /// In an expression.
    pub(super) fn routine_call(&mut self, resolved: Resolved) -> Result<Expr, Error> {
        let (call, value) = self.routine_value(resolved)?;
        if !call.routine.set {
            return Ok(value);
        }
        let row = self.set_function_value("unnest", vec![value])?;
        if let (Kind::Col(col), Some(fields)) = (&row.kind, &call.fields) {
            self.row_fields.insert(*col, fields.clone());
        }
        Ok(match call.result {
            Type::Record => row,
            ty if call.gives_rows() => {
                computed("member", vec![row], self.settings.catalog.plain(ty)?, |a, _| Ok(a[0].clone()))
            }
            ty if ty.is_described_apart() => self.coerce(self.member(row, 0, ty)?, ty)?,
            ty => self.member(row, 0, ty)?,
        })
    }

    /// CALL: the query for its arguments.
    pub(super) fn call_statement(&mut self, f: &ast::Call) -> Result<BoundQuery, Error> {
        self.scopes.push(Scope { no_aggregates: Some("CALL arguments"), ..Scope::default() });
        let missing =
            || Error::new(SqlState::UNDEFINED_FUNCTION, format!("procedure {} does not exist", f.name));
        let arguments = self.arguments(f)?;
        let fit =
            self.choose_routine(&f.name, self.routines_for(f), &arguments, true)?.ok_or_else(missing)?;
        let (call, values) = *self.resolved(f, fit, arguments, true)?;
        let parameter = |e: &Expr| match &e.kind {
            Kind::Cast(inner, _) if let Kind::Param(n) = inner.kind => Some(n),
            Kind::Param(n) => Some(*n),
            _ => None,
        };
        let outputs = values.iter().filter(|v| v.0.is_output()).map(|v| parameter(&v.1)).collect();
        let column = |(name, ty): &(Arc<str>, Type)| {
            Ok(OutputColumn {
                name: name.to_string(),
                ty: self.settings.catalog.plain(*ty)?,
                table_oid: 0,
                attnum: 0,
                declared: self.below_domains(*ty),
            })
        };
        let columns =
            call.fields.as_ref().map(|f| f.iter().map(column).collect::<Result<_, Error>>()).transpose()?;
        self.calls.note(&call);
        self.calls.procedure = Some(Procedure { call, outputs, columns });
        let exprs: Vec<_> =
            values.into_iter().filter(|v| v.0.is_input()).map(|(_, e)| (self.new_col("", e.ty), e)).collect();
        let out = exprs.iter().map(|(col, e)| OutCol { name: String::new(), col: *col, ty: e.ty }).collect();
        Ok(BoundQuery { rel: Rel::Project { input: Box::new(Rel::One), exprs }, out })
    }
}
