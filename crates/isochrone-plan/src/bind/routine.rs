//! Calls of users' routines: in expressions, in FROM, and by CALL.
//!
//! A built-in function of the same name goes first, unless more arguments have exactly the types of the user's. In a stored
//! expression it always does.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::routines::call::Call;
use isochrone_catalog::routines::{Mode, Routine};
use isochrone_pgwire::face::OutputColumn;
use isochrone_syntax::compile::check_list;
use isochrone_syntax::name::Name;
use isochrone_syntax::parse::calls::VARIADIC;
use isochrone_syntax::parse::clauses::ROWS_FROM;
use isochrone_syntax::parse::stack_bytes;
use isochrone_syntax::stack::{Depth, SHALLOW_BYTES};
use isochrone_types::function::sets::resolve_set_function;
use isochrone_types::record::Fields;
use isochrone_types::{CastContext, Datum, Error, SqlState, Type, aggregate, resolve_function};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned, TableFactor};

use super::from::{Item, rename};
use super::function::{argument, no_function};
use super::overloads::{self, Argument, Fit, exact};
use super::rows::computed;
use super::{Binder, BoundQuery, Entry, Scope, Stored, ident, too_many};
use crate::expr::{Expr, Function, Kind};
use crate::rel::{OutCol, Rel, SetCall};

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
    pub procedure: Option<Procedure>,
    /// Defaults of parameters that are being bound.
    pub defaults: usize,
}

impl Calls {
    /// The statement makes this call.
    pub(super) fn note(&mut self, call: &Call) {
        let is_volatile = call.routine.volatility == isochrone_types::Volatility::Volatile;
        self.need_session |= !call.detached;
        self.volatile |= !call.detached && is_volatile;
        self.stable |= !call.detached && !is_volatile;
    }
}

/// The call, and a value for each parameter that has one.
type Resolved = (Call, Vec<(Mode, Expr)>);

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
    fn routine_argument(&mut self, a: &FunctionArg) -> Result<Argument, Error> {
        use ast::Expr::{BinaryOp, Identifier};
        let (name, value) = match a {
            FunctionArg::ExprNamed { name: Identifier(name), arg: FunctionArgExpr::Expr(e), .. }
            | FunctionArg::Named { name, arg: FunctionArgExpr::Expr(e), .. } => {
                (Some(ident(name)), self.expr(e)?)
            }
            FunctionArg::Unnamed(FunctionArgExpr::Expr(BinaryOp {
                left,
                op: ast::BinaryOperator::Assignment,
                right,
            })) if let Identifier(name) = &**left => (Some(ident(name)), self.expr(right)?),
            a => (None, self.argument(a)?),
        };
        let spread = name.as_deref() == Some(VARIADIC);
        Ok(Argument { name: name.filter(|_| !spread), spread, value })
    }

    fn prefers_builtin(&self, name: &str, arguments: &[Argument], fit: &Fit) -> bool {
        let types: Vec<Type> = arguments.iter().map(|a| a.value.ty).collect();
        let builtin = resolve_function(name, &types)
            .map(|f| f.arg_types)
            .or_else(|_| resolve_set_function(name, &types).map(|f| f.arg_types))
            .ok()
            .or_else(|| aggregate::aggregate(name, &types).ok().flatten().map(|a| a.arg_types))
            .or_else(|| self.catalog.function(name, &types).map(|f| f.args.clone()));
        builtin.is_some_and(|types| {
            self.stored.is_some() || exact(arguments, types.into_iter()) >= exact(arguments, fit.wanted())
        })
    }

    fn parameter_default(
        &mut self,
        routine: &Routine,
        names: &Names,
        text: &str,
        ty: Type,
    ) -> Result<Expr, Error> {
        if self.calls.defaults == DEFAULTS_MAX || stack_bytes(text) > SHALLOW_BYTES {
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

    /// `None`: no routine of a user is meant.
    fn resolve_routine(
        &mut self,
        written: &ast::ObjectName,
        given: &[FunctionArg],
        procedure: bool,
    ) -> Result<Option<Resolved>, Error> {
        let Some(names) = self.catalog.names().filter(|n| n.snapshot.routines.all().next().is_some()) else {
            return Ok(None);
        };
        let name = Name::of(written)?;
        let candidates = self.present_routines(&name, names);
        if candidates.is_empty() || matches!(given, [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) {
            return Ok(None);
        }
        check_list(given.len())?;
        let arguments = given.iter().map(|a| self.routine_argument(a)).collect::<Result<Vec<_>, _>>()?;
        if arguments.windows(2).any(|two| two[0].spread || two[0].name.is_some() && two[1].name.is_none()) {
            return Err(Error::syntax("positional argument cannot follow named argument"));
        }
        let may_be_builtin =
            !procedure && name.schema.is_none() && arguments.iter().all(|a| a.name.is_none());
        let fit = match overloads::choose(candidates, &arguments, self.settings)? {
            Some(fit) if !(may_be_builtin && self.prefers_builtin(&name.name, &arguments, &fit)) => fit,
            _ if may_be_builtin => return Ok(None),
            _ => {
                return Err(self
                    .at(no_function(&name.to_string(), arguments.iter().map(|a| &a.value)), written.span()));
            }
        };
        let routine = &fit.routine;
        if routine.procedure != procedure {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("{} is a {}", names.signature(routine), routine.kind()),
            )
            .with_hint("A procedure is run by CALL, a function by SELECT."));
        }
        self.note_routine(&name, written, self.note_object(routine.oid));
        self.require_usage(&name)?;
        self.require(|names| names.require(routine.oid, isochrone_catalog::grants::Kind::Routine, "X"));
        let mut call = Call::new(routine, names, self.settings, |ty| fit.concrete(ty))?;
        call.detached = !procedure
            && (self.catalog.variables().is_some_and(|v| v.detached)
                || names.snapshot.routines.is_self_contained(routine));
        let mut given: Vec<Vec<Expr>> = vec![Vec::new(); call.types.len()];
        for (argument, (at, ty)) in arguments.into_iter().zip(&fit.places) {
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
        Ok(Some((call, values)))
    }

    /// The value of a call; that of a set is an array.
    fn routine_value(&mut self, (call, values): Resolved) -> Result<(Arc<Call>, Expr), Error> {
        let ty = if call.routine.set {
            super::containers::array_over(Type::Record)?
        } else {
            self.settings.catalog.plain(call.result)?
        };
        let call = Arc::new(call);
        self.note_call(&call);
        let kind =
            Kind::Call(Arc::new(Function::Routine(call.clone())), values.into_iter().map(|v| v.1).collect());
        Ok((call, Expr::new(kind, ty)))
    }

    /// A field of a row that a routine has made.
    fn member(&self, row: Expr, at: usize, ty: Type) -> Result<Expr, Error> {
        Ok(computed(&format!("field_{at}"), vec![row], self.settings.catalog.plain(ty)?, move |a, _| {
            Ok(if let Datum::Record(row) = &a[0] { row.get(at).clone() } else { Datum::Null })
        }))
    }

    /// In an expression.
    pub(super) fn routine_call(&mut self, f: &ast::Function) -> Result<Option<Expr>, Error> {
        let FunctionArguments::List(list) = &f.args else { return Ok(None) };
        if f.over.is_some()
            || f.filter.is_some()
            || !f.within_group.is_empty()
            || list.duplicate_treatment.is_some()
            || !list.clauses.is_empty()
        {
            return Ok(None);
        }
        let Some(resolved) = self.resolve_routine(&f.name, &list.args, false)? else {
            return self.spread_call(&f.name, &list.args);
        };
        let (call, value) = self.routine_value(resolved)?;
        if !call.routine.set {
            return Ok(Some(value));
        }
        let row = self.set_function_value("unnest", vec![value])?;
        if let (Kind::Col(col), Some(fields)) = (&row.kind, &call.fields) {
            self.row_fields.insert(*col, fields.clone());
        }
        Ok(Some(match call.result {
            Type::Record => row,
            ty if call.gives_rows() => {
                computed("member", vec![row], self.settings.catalog.plain(ty)?, |a, _| Ok(a[0].clone()))
            }
            ty => self.member(row, 0, ty)?,
        }))
    }

    /// The column definition list of a call that returns `record`.
    fn define_columns(&self, call: &mut Call, alias: Option<&ast::TableAlias>) -> Result<(), Error> {
        let defined = alias.iter().flat_map(|a| &a.columns).filter_map(|c| {
            Some(self.declared_type(c.data_type.as_ref()?).map(|ty| (ident(&c.name).into(), ty)))
        });
        let defined: Fields = defined.collect::<Result<_, _>>()?;
        let is_open = call.gives_rows() && call.fields.is_none();
        if is_open == defined.is_empty() {
            let rule = if is_open { "required" } else { "only allowed" };
            return Err(Error::syntax(format!(
                "a column definition list is {rule} for functions returning \"record\""
            )));
        }
        if is_open {
            call.fields = Some(defined);
        }
        Ok(())
    }

    /// A built-in function whose last argument has VARIADIC before it.
    fn spread_call(&mut self, name: &ast::ObjectName, given: &[FunctionArg]) -> Result<Option<Expr>, Error> {
        let [
            fixed @ ..,
            FunctionArg::ExprNamed {
                name: ast::Expr::Identifier(mark),
                arg: FunctionArgExpr::Expr(array),
                ..
            },
        ] = given
        else {
            return Ok(None);
        };
        if mark.value != VARIADIC {
            return Ok(None);
        }
        let (name, array) = (self.function_name(name)?, self.expr(array)?);
        let element = array
            .ty
            .element()
            .ok_or_else(|| Error::new(SqlState::DATATYPE_MISMATCH, "VARIADIC argument must be an array"))?;
        let mut args = fixed.iter().map(|a| self.argument(a)).collect::<Result<Vec<_>, _>>()?;
        // Only a variadic function takes so many.
        let types: Vec<Type> = args.iter().map(|a| a.ty).chain([element; 16]).collect();
        let function =
            resolve_function(&name, &types).map_err(|_| no_function(&name, args.iter().chain([&array])))?;
        args = args
            .into_iter()
            .zip(&function.arg_types)
            .map(|(a, ty)| self.coerce(a, *ty))
            .collect::<Result<_, _>>()?;
        args.push(self.cast_to(
            array,
            super::containers::array_over(function.arg_types[fixed.len()])?,
            CastContext::Assignment,
        )?);
        Ok(Some(computed(&format!("variadic {name}"), args, function.result, move |a, c| match a {
            [fixed @ .., Datum::Array(rest)] => function.call(&[fixed, &rest.items].concat(), c),
            [fixed @ .., _] if function.name == "format" => function.call(fixed, c),
            _ => Ok(Datum::Null),
        })))
    }

    /// In FROM.
    pub(super) fn routine_item(&mut self, item: &TableFactor) -> Result<Option<Item>, Error> {
        let (TableFactor::Table {
            name,
            args: Some(ast::TableFunctionArgs { args, .. }),
            with_ordinality,
            alias,
            ..
        }
        | TableFactor::Function { name, args, with_ordinality, alias, .. }) = item
        else {
            return Ok(None);
        };
        let mut written = Vec::new();
        for a in args.iter().filter(|_| Name::of(name).is_ok_and(|n| n.name == ROWS_FROM)) {
            let ast::Expr::Function(ast::Function { name, args: FunctionArguments::List(list), .. }) =
                argument(a)?
            else {
                return Ok(None);
            };
            written.push((name, &list.args));
        }
        if written.is_empty() {
            written.push((name, args));
        }
        let resolved = self.laterally(|b| {
            written
                .iter()
                .map(|(name, args)| b.resolve_routine(name, args, false))
                .collect::<Result<Vec<_>, _>>()
        })?;
        if resolved.iter().all(Option::is_none) {
            return Ok(None);
        }
        let shown: Arc<str> = alias.as_ref().map_or(Name::of(written[0].0)?.name, |a| ident(&a.name)).into();
        let (mut calls, mut cols, mut columns, mut is_scalar) =
            (Vec::new(), Vec::new(), Vec::<(Arc<str>, Expr)>::new(), true);
        let mut inlined = None;
        for ((name, args), resolved) in written.iter().zip(resolved) {
            let unnamed = if written.len() == 1 { shown.clone() } else { Name::of(name)?.name.into() };
            let or_unnamed = |name: &str| if name.is_empty() { unnamed.clone() } else { name.into() };
            let Some((mut call, values)) = resolved else {
                let args = args.iter().map(argument).collect::<Result<Vec<_>, _>>()?;
                for (_, call) in self.laterally(|b| b.item_calls(&b.function_name(name)?, &args))? {
                    for (name, ty) in super::sets::columns(&call) {
                        let col = self.new_col(name, ty);
                        cols.push(col);
                        columns.push((or_unnamed(name), Expr::col(col, ty)));
                    }
                    calls.push(call);
                }
                continue;
            };
            self.define_columns(&mut call, alias.as_ref())?;
            let own = call.routine.outputs().next().map_or("", |at| &call.routine.parameters[at].name);
            let fields = call.fields.clone().unwrap_or_else(|| [(or_unnamed(own), call.result)].into());
            is_scalar &= !call.gives_rows();
            if written.len() == 1
                && !with_ordinality
                && let Some((rel, exprs)) = self.inline_set(&call, values.iter().map(|v| &v.1))?
            {
                columns.extend(fields.iter().map(|field| field.0.clone()).zip(exprs));
                inlined = Some(rel);
                continue;
            }
            let (call, value) = self.routine_value((call, values))?;
            let (routine, col) =
                (&call.routine, self.new_col(&shown, if call.routine.set { Type::Record } else { value.ty }));
            cols.push(col);
            calls.push(if routine.set {
                self.set_call("unnest", vec![value])?
            } else {
                SetCall { function: None, args: vec![value] }
            });
            for (at, (name, ty)) in fields.iter().enumerate() {
                let row = self.col_expr(col);
                columns.push((
                    name.clone(),
                    if routine.set || call.gives_rows() { self.member(row, at, *ty)? } else { row },
                ));
            }
            check_list(columns.len())?;
        }
        if *with_ordinality {
            let col = self.new_col("ordinality", Type::Int8);
            cols.push(col);
            columns.push(("ordinality".into(), self.col_expr(col)));
        }
        let mut entries: Vec<Entry> = columns
            .iter()
            .map(|(name, e)| Entry::derived(Some(&shown), name, self.new_col(name, e.ty)))
            .collect();
        let exprs = entries.iter().zip(columns).map(|(entry, (_, e))| (entry.col, e)).collect();
        rename(&mut entries, alias.as_ref())?;
        if let [only] = &entries[..]
            && only.name != shown
            && is_scalar
        {
            entries.push(Entry { visible: false, ..Entry::derived(None, &shown, only.col) });
        }
        self.inlining.columns.extend(entries.iter().filter(|_| inlined.is_some()).map(|entry| entry.col));
        let input = Box::new(inlined.unwrap_or(Rel::Function { calls, cols }));
        Ok(Some((Rel::Project { input, exprs }, entries)))
    }

    /// CALL: the query for its arguments.
    pub(super) fn call_statement(&mut self, f: &ast::Function) -> Result<BoundQuery, Error> {
        let FunctionArguments::List(list) = &f.args else {
            return Err(Error::syntax("CALL needs a list of arguments"));
        };
        self.scopes.push(Scope { no_aggregates: Some("CALL arguments"), ..Scope::default() });
        let missing =
            || Error::new(SqlState::UNDEFINED_FUNCTION, format!("procedure {} does not exist", f.name));
        let (call, values) = self.resolve_routine(&f.name, &list.args, true)?.ok_or_else(missing)?;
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
