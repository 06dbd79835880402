//! CREATE, ALTER and DROP of functions and procedures.
//!
//! A routine depends on its schema and on the types of its parameters and result; a quoted body depends on nothing,
//! and a SQL-standard one on all that it names ([`crate::dependents`]).
//! Triggers and definitions depend on the routines that they call (2BP01).

pub(crate) mod aggregate;
mod aliases;

use std::sync::Arc;

use isochrone_base::version;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::routines::body::{RETURN_PREFIX, STATEMENT_END};
use isochrone_catalog::routines::{BodyNames, Declared, Mode, Parameter, Routine};
use isochrone_catalog::schemas::ALIAS;
use isochrone_catalog::settings::Settings;
use isochrone_catalog::{Names, codec};
use isochrone_gateway::defaults::Change;
use isochrone_kv::BoxFuture;
use isochrone_plan::bind::Binder;
use isochrone_plan::bind::routine::check_default;
use isochrone_plan::bind::signature::{self, bare_type, find};
use isochrone_plan::definition::{self, Site};
use isochrone_syntax::ast::{
    BodyStatement, CreateRoutine, DropObjects, ObjectChange, ObjectKind, Returns, RoutineName, RoutineOption,
    RoutineParameter, StandardBody,
};
use isochrone_syntax::compile::check_list;
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::Depth;
use isochrone_types::strings::unicode;
use isochrone_types::{Error, SqlState, Type};

use crate::drop::depended_on;
use crate::{DdlContext, check_distinct};

/// Every gateway keeps all routines and triggers in memory; a larger definition is 54000.
const DEFINITION_BYTES_MAX: usize = 1 << 20;

pub(crate) fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > DEFINITION_BYTES_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("this definition can have at most {DEFINITION_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}

/// 42P13.
pub(crate) fn invalid<T>(message: impl Into<String>) -> Result<T, Error> {
    Err(Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message))
}

/// Whether it is PL/pgSQL, or else SQL. Any other language is an error.
pub fn is_plpgsql(language: &str) -> Result<bool, Error> {
    match language {
        "plpgsql" | "sql" => Ok(language == "plpgsql"),
        "c" | "internal" => Err(Error::unsupported(format!("language {language}"))),
        _ => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("language \"{language}\" does not exist"))),
    }
}

/// CREATE FUNCTION or PROCEDURE. Gives the new routine.
pub fn create<'a>(
    ctx: &'a mut DdlContext<'_>,
    statement: &'a CreateRoutine,
) -> BoxFuture<'a, Result<Option<Arc<Routine>>, Error>> {
    Box::pin(async move {
        ctx.begin_create(&statement.head.name, false).await?;
        ctx.require_version(version::CATALOG, &format!("CREATE {}", statement.kind))?;
        let mut routine = define(ctx, statement)?;
        let translated = aliases::in_sql(ctx, &routine, &statement.options)?;
        apply(ctx, &mut routine, translated.as_ref().unwrap_or(&statement.options))?;
        check(&routine, statement)?;
        if routine.types().any(Declared::is_any_range) {
            ctx.require_version(version::SCHEMA_FEATURES, "a polymorphic range")?;
        }
        let oid = oid_for(ctx, &routine, statement.replace).await?;
        routine.follows_new_rules = ctx.store().has_version(version::SCHEMA_FEATURES)
            && ctx.catalog().routines.get(oid).is_none_or(|old| old.follows_new_rules);
        match &statement.body {
            Some(body) => put_standard(
                ctx,
                Routine { oid, body: body_text(ctx, body), ..routine },
                ctx.session_settings,
            )?,
            None => put(ctx, Routine { oid, ..routine })?,
        }
        Ok(ctx.catalog().routines.get(oid).cloned())
    })
}

/// A new oid, or that of the routine which this one may replace.
pub(crate) async fn oid_for(
    ctx: &mut DdlContext<'_>,
    routine: &Routine,
    replace: bool,
) -> Result<u32, Error> {
    routine.types().try_for_each(|ty| ctx.names().require_type(ty.or(Type::Void)))?;
    match twin(ctx, routine).filter(|_| replace) {
        Some(old) => check_replacement(&*owned(ctx, old.clone())?, routine).map(|()| old.oid),
        None => ctx.db.new_oid().await,
    }
}

/// 42809 for a statement that takes only other routines.
fn is_aggregate(routine: &Routine) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is an aggregate function", routine.name))
}

/// A SQL-standard body as it is stored.
fn body_text(ctx: &DdlContext<'_>, body: &StandardBody) -> String {
    let text = |statement: &BodyStatement| match statement {
        BodyStatement::Return(value) => [RETURN_PREFIX, ctx.source(value.span), STATEMENT_END].concat(),
        BodyStatement::Statement(_, span) => [ctx.source(*span), STATEMENT_END].concat(),
    };
    match body {
        StandardBody::Return(value) => [RETURN_PREFIX, ctx.source(value.span)].concat(),
        StandardBody::Atomic(statements) => statements.iter().map(text).collect(),
    }
}

/// The routine of this name, for a statement that needs to own it.
pub(crate) fn named(
    ctx: &DdlContext<'_>,
    kind: ObjectKind,
    name: &RoutineName,
) -> Result<Arc<Routine>, Error> {
    owned(ctx, find(kind.word(), name, &ctx.names(), ctx.settings)?)
}

/// Changes the attributes of a routine.
pub(crate) async fn alter(
    ctx: &mut DdlContext<'_>,
    kind: ObjectKind,
    name: &RoutineName,
    options: &[RoutineOption],
) -> Result<(), Error> {
    ctx.begin().await?;
    let found = named(ctx, kind, name);
    let is_missing = found.as_ref().is_err_and(|error| error.sqlstate == SqlState::UNDEFINED_FUNCTION);
    if is_missing && kind != ObjectKind::Procedure && crate::extension::alter_function(ctx, name, options)? {
        return Ok(());
    }
    let mut routine = Routine::clone(&*found?);
    if routine.aggregate.is_some() {
        return Err(is_aggregate(&routine));
    }
    apply(ctx, &mut routine, options)?;
    put(ctx, routine)
}

/// RENAME TO and SET SCHEMA.
pub(crate) async fn relocate(
    ctx: &mut DdlContext<'_>,
    kind: ObjectKind,
    name: &RoutineName,
    change: &ObjectChange,
) -> Result<(), Error> {
    let (old, names) = (named(ctx, kind, name)?, ctx.names());
    let mut new = Routine::clone(&old);
    if let ObjectChange::Rename(name) = change {
        names.require_on_schema(names.routine_schema(&old), "C")?;
        new.name.clone_from(name);
    } else if let ObjectChange::SetSchema(schema) = change {
        new.schema = schema_for(ctx, &Name::qualified(schema, &new.name), false)?;
    }
    put(ctx, new)
}

/// Drops one of the routines that the statement names.
pub(crate) async fn drop_named(
    ctx: &mut DdlContext<'_>,
    name: &RoutineName,
    statement: &DropObjects,
) -> Result<(), Error> {
    let missing = [SqlState::UNDEFINED_FUNCTION, SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME];
    match find(statement.kind.word(), name, &ctx.names(), ctx.settings) {
        Ok(routine) if routine.aggregate.is_some() && statement.kind == ObjectKind::Function => {
            Err(is_aggregate(&routine))
        }
        Ok(routine) if ctx.owns_schema_of(routine.oid) => remove(ctx, routine, statement.cascade).await,
        Ok(routine) => remove(ctx, owned(ctx, routine)?, statement.cascade).await,
        Err(e) => ctx.skip_if(statement.if_exists && missing.contains(&e.sqlstate), e),
    }
}

fn owned(ctx: &DdlContext<'_>, routine: Arc<Routine>) -> Result<Arc<Routine>, Error> {
    ctx.names().require_owner(routine.oid, Kind::Routine).map(|()| routine)
}

fn schema_for(ctx: &DdlContext<'_>, name: &Name, creating: bool) -> Result<u32, Error> {
    let schema = if creating && ctx.names().creates_temporary(name) {
        ALIAS.to_owned()
    } else {
        ctx.names().schema_for(name)?
    };
    ctx.catalog().schema_oid(&schema).ok_or_else(|| no_schema(&schema))
}

/// A routine with its parameters and its result.
fn define(ctx: &DdlContext<'_>, statement: &CreateRoutine) -> Result<Routine, Error> {
    let (names, head) = (ctx.names(), &statement.head);
    let (result, columns, set) = match &statement.returns {
        None => (None, &[][..], false),
        Some(Returns::Value(ty)) => (Some(ty), &[][..], false),
        Some(Returns::SetOf(ty)) => (Some(ty), &[][..], true),
        Some(Returns::Table(columns)) => (None, &columns[..], true),
    };
    let parameters = head.parameters.as_deref().unwrap_or_default();
    signature::check_count(parameters)?;
    check_list(parameters.len())?;
    let mut routine = Routine {
        schema: schema_for(ctx, &head.name, true)?,
        name: head.name.name.clone(),
        procedure: statement.kind == ObjectKind::Procedure,
        plpgsql: false,
        set,
        rows: if set { 1000.0 } else { 0.0 },
        ..Routine::block(String::new())
    };
    for RoutineParameter { name, mode, ty, default } in parameters {
        let ty = bare_type(ty, &names, ctx.settings)?;
        let default = default
            .as_ref()
            .map(|value| {
                ctx.define(
                    Site::Parameter(&routine.clone().into(), ty.or(Type::Unknown)),
                    ctx.source(value.span),
                )
            })
            .transpose()?;
        if let Some(text) = &default {
            Binder::run(&ctx.query.view(ctx.names()), ctx.settings, "", &[], Depth::Shallow, |b| {
                check_default(b, &routine, &names, text, ty.or(Type::Unknown))
            })?;
        }
        let name = name.as_deref().unwrap_or_default().to_owned();
        routine.parameters.push(Parameter { name, mode: signature::mode(*mode), ty, default });
    }
    if !columns.is_empty() && routine.outputs().next().is_some() {
        return Err(Error::syntax("OUT and INOUT arguments aren't allowed in TABLE functions"));
    }
    for (name, ty) in columns {
        let ty = bare_type(ty, &names, ctx.settings)?;
        routine.parameters.push(Parameter { name: name.value.clone(), mode: Mode::Table, ty, default: None });
    }
    let implied = routine.outputs().next().map(|at| {
        if routine.returns_outputs() { Declared::Type(Type::Record) } else { routine.parameters[at].ty }
    });
    routine.result = match (result.map(|ty| bare_type(ty, &names, ctx.settings)).transpose()?, implied) {
        (Some(given), Some(implied)) if given != implied => {
            return invalid(format!(
                "function result type must be {} because of OUT parameters",
                names.declared_name(implied)
            ));
        }
        (None, None) if !routine.procedure => return invalid("function result type must be specified"),
        (given, implied) => given.or(implied).unwrap_or(routine.result),
    };
    Ok(routine)
}

fn configure(ctx: &DdlContext<'_>, routine: &mut Routine, change: Change) -> Result<(), Error> {
    let canonical =
        |name: &str| Settings::canonical_name(name).map_or_else(|| unicode::lowercase(name), str::to_owned);
    match change {
        Change::Set(name, value) => {
            ctx.names().require_setting(&name)?;
            ctx.session_settings.clone().set(&name, Some(&value), true)?;
            routine.config.retain(|c| c.0 != canonical(&name));
            routine.config.push((canonical(&name), value));
        }
        Change::Reset(name) => routine.config.retain(|c| c.0 != canonical(&name)),
        Change::ResetAll => routine.config.clear(),
    }
    Ok(())
}

fn apply(ctx: &DdlContext<'_>, routine: &mut Routine, options: &[RoutineOption]) -> Result<(), Error> {
    let may_repeat = |option: &_| matches!(option, RoutineOption::Setting(_) | RoutineOption::Unsupported(_));
    check_distinct(options.iter().filter(|option| !may_repeat(option)).map(std::mem::discriminant))?;
    let positive = |number: &str, what| match number.parse() {
        Ok(n) if n > 0.0 => Ok(n),
        _ => Err(Error::invalid_parameter(format!("{what} must be positive"))),
    };
    for option in options {
        match option {
            RoutineOption::Language(language) => routine.plpgsql = is_plpgsql(language)?,
            RoutineOption::As(body, None) => routine.body.clone_from(body),
            RoutineOption::As(..) => return Err(Error::unsupported("a function in a shared library")),
            RoutineOption::Definer(on) => routine.definer = *on,
            RoutineOption::Setting(change) => {
                configure(ctx, routine, crate::settings::resolve(ctx, change)?)?
            }
            RoutineOption::Unsupported(option) => return Err(option.error()),
            _ if routine.procedure => return invalid("invalid attribute in procedure definition"),
            RoutineOption::Volatility(volatility) => routine.volatility = *volatility,
            RoutineOption::Strict(on) => routine.strict = *on,
            RoutineOption::Leakproof(true) if !ctx.names().is_superuser() => {
                return ctx.names().require_attribute("superuser", "define a leakproof function");
            }
            RoutineOption::Leakproof(on) => routine.leakproof = *on,
            RoutineOption::Parallel(safety) => match safety.as_str() {
                "safe" | "restricted" | "unsafe" => routine.parallel = safety.as_bytes()[0],
                _ => return Err(Error::syntax("PARALLEL must be SAFE, RESTRICTED, or UNSAFE")),
            },
            RoutineOption::Cost(cost) => routine.cost = positive(cost, "COST")?,
            RoutineOption::Rows(_) if !routine.set => {
                return Err(Error::invalid_parameter(
                    "ROWS is not applicable when function does not return a set",
                ));
            }
            RoutineOption::Rows(rows) => routine.rows = positive(rows, "ROWS")?,
        }
    }
    Ok(())
}

/// 42P13 for the first of these rules that is broken.
fn first_broken<const N: usize>(rules: [(bool, &str); N]) -> Result<(), Error> {
    rules.into_iter().find(|rule| rule.0).map_or(Ok(()), |rule| invalid(rule.1))
}

fn check(routine: &Routine, statement: &CreateRoutine) -> Result<(), Error> {
    for (n, p) in routine.parameters.iter().enumerate() {
        let (earlier, is_given) = (&routine.parameters[..n], p.mode.is_input() || routine.procedure);
        let clashes = |q: &Parameter| {
            q.name == p.name
                && (routine.plpgsql
                    || q.mode.is_input() && p.mode.is_input()
                    || q.mode.is_output() && p.mode.is_output())
        };
        first_broken([
            (!p.name.is_empty() && earlier.iter().any(clashes), "a parameter name is used more than once"),
            (p.default.is_some() && !p.mode.is_input(), "only input parameters can have default values"),
            (
                is_given && p.default.is_none() && earlier.iter().any(|q| q.default.is_some()),
                "input parameters after one with a default value must also have defaults",
            ),
            (
                is_given && earlier.iter().any(|q| q.mode == Mode::Variadic),
                "VARIADIC parameter must be the last input parameter",
            ),
            (p.mode == Mode::Variadic && p.ty.element().is_none(), "VARIADIC parameter must be an array"),
            (
                matches!(p.ty, Declared::Trigger | Declared::Type(Type::Void | Type::Unknown)),
                "a parameter cannot have this pseudo-type",
            ),
        ])?;
    }
    let (options, is_standard) = (&statement.options, statement.body.is_some());
    let is_quoted = options.iter().any(|option| matches!(option, RoutineOption::As(..)));
    let is_trigger = routine.result == Declared::Trigger;
    first_broken([
        (is_standard && is_quoted, "duplicate function body specified"),
        (!is_standard && !is_quoted, "no function body specified"),
        (
            is_quoted && !options.iter().any(|c| matches!(c, RoutineOption::Language(_))),
            "no language specified",
        ),
        (is_standard && routine.plpgsql, "inline SQL function body only valid for language SQL"),
        (
            routine.types().any(|ty| matches!(ty, Declared::Anything | Declared::Internal)),
            "only built-in functions can have the types \"any\" and internal",
        ),
        (
            !routine.types().all(|ty| ty.follows_from(routine.inputs()))
                || routine.result == Declared::Type(Type::Unknown),
            "cannot determine result data type",
        ),
        (is_trigger && !routine.plpgsql, "SQL functions cannot return type trigger"),
        (
            is_trigger && (routine.set || !routine.parameters.is_empty()),
            "trigger functions cannot have declared arguments or return a set",
        ),
    ])
}

/// What calls the old one must go on working.
fn check_replacement(old: &Routine, new: &Routine) -> Result<(), Error> {
    if (old.procedure, old.aggregate.is_some()) != (new.procedure, new.aggregate.is_some()) {
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, "cannot change routine kind"));
    }
    let result = |r: &Routine| {
        (
            r.result,
            r.set,
            r.outputs()
                .filter(|_| r.returns_outputs())
                .map(|at| (r.parameters[at].name.clone(), r.parameters[at].ty))
                .collect::<Vec<_>>(),
        )
    };
    let [before, after] = [old, new].map(|r| r.parameters.iter().filter(|p| p.mode.is_input()));
    let mut inputs = before.zip(after);
    first_broken([
        (result(old) != result(new), "cannot change return type of existing function"),
        (
            inputs.clone().any(|(a, b)| !a.name.is_empty() && a.name != b.name),
            "cannot change name of input parameter",
        ),
        (
            inputs.any(|(a, b)| a.default.is_some() && b.default.is_none()),
            "cannot remove parameter defaults from existing function",
        ),
    ])
}

/// Another one with its schema, name and input types.
fn twin(ctx: &DdlContext<'_>, routine: &Routine) -> Option<Arc<Routine>> {
    ctx.catalog()
        .routines
        .named(&routine.name)
        .find(|r| r.oid != routine.oid && r.schema == routine.schema && r.inputs().eq(routine.inputs()))
        .cloned()
}

/// Stores a routine with a SQL-standard body, and binds the names in it.
fn put_standard(ctx: &mut DdlContext<'_>, given: Routine, settings: &Settings) -> Result<(), Error> {
    let (mut unbound, is_temporary) = (given.clone(), ctx.is_temporary(given.schema));
    if given.search_path().is_none() {
        let mut path = settings.get("search_path")?;
        if !path.is_empty() && given.definer {
            path += ", pg_temp";
        }
        unbound.config.push(("search_path".to_owned(), path));
    }
    if !is_temporary {
        unbound.names = unbound.implied_names();
    }
    // It is in the catalog while its body is bound, because it may call itself.
    put(ctx, unbound.clone())?;
    if !given.can_bind_ahead() || !is_temporary && !ctx.store().has_version(version::GUARDS) {
        return Ok(());
    }
    // A definer keeps its creator's path, so that a caller's path does not reach the quoted bodies that it calls.
    let routine = if given.definer { Routine { config: unbound.config, ..given } } else { given };
    let names = ctx.names();
    let record = |names: Names| {
        let site = Site::Body(&routine.clone().into());
        let text = definition::bind_new(&ctx.query.view(names), ctx.settings, site, &routine.body)?.0;
        Ok::<_, Error>(Routine {
            body: text.encode(),
            names: BodyNames::Recorded(text.sources.into()),
            ..routine.clone()
        })
    };
    let recorded = record(names.clone()).or_else(|error| {
        // PostgreSQL stops here. Earlier releases bound a body by its own path, so such definitions exist.
        let path = routine.search_path().ok_or(error)?.into();
        record(Names { path, ..names.clone() })
    });
    match recorded {
        Ok(routine) => put(ctx, routine),
        // It may name objects that are yet to be created.
        Err(_) if settings.get("check_function_bodies")? == "off" => ctx.settings.interrupt.check(),
        Err(error) => Err(definition::locate(error, &routine.body, ctx.text)),
    }
}

pub(crate) fn put(ctx: &mut DdlContext<'_>, mut routine: Routine) -> Result<(), Error> {
    ctx.fit_routine(&mut routine)?;
    if twin(ctx, &routine).is_some() {
        return Err(Error::new(
            SqlState::DUPLICATE_FUNCTION,
            format!("function \"{}\" already exists with same argument types", routine.name),
        ));
    }
    routine.types().try_for_each(|ty| ctx.require_type_version("type", ty.or(Type::Void)))?;
    let bytes = codec::encode_routine(&routine);
    check_size(bytes.len())?;
    let (temporary, names) = (ctx.is_temporary(routine.schema), ctx.names());
    let is_temporary =
        |ty: Declared| isochrone_catalog::schemas::is_temporary(names.type_name(ty.or(Type::Void)).0);
    if !temporary && routine.types().any(is_temporary) {
        return Err(Error::unsupported("a permanent routine that uses a temporary type"));
    }
    ctx.put_row(ctx.key(routine.oid), Some(bytes), temporary, |c| c.routines.put(routine.oid, Some(routine)))
}

/// Drops the routines that depend on `what`, or refuses (2BP01).
pub(crate) async fn drop_dependents(
    ctx: &mut DdlContext<'_>,
    what: &str,
    depends: impl Fn(&Routine) -> bool,
    cascade: bool,
) -> Result<(), Error> {
    let going: Vec<_> = ctx.catalog().routines.all().filter(|r| depends(r)).cloned().collect();
    for routine in going {
        depended_on(ctx, what, &format!("function {}", ctx.names().signature(&routine)), cascade)?;
        remove(ctx, routine, true).await?;
    }
    Ok(())
}

/// Before a type goes, or the table whose row type it is.
pub(crate) async fn before_drop_type(
    ctx: &mut DdlContext<'_>,
    what: &str,
    ty: Type,
    cascade: bool,
) -> Result<(), Error> {
    drop_dependents(ctx, what, |r| r.types().any(|d| d.element().unwrap_or(d) == Declared::Type(ty)), cascade)
        .await
}

/// Drops a routine, and the triggers that run it. [`crate::dependents`] finds the definitions that call it.
pub(crate) fn remove<'a>(
    ctx: &'a mut DdlContext<'_>,
    routine: Arc<Routine>,
    cascade: bool,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let (oid, signature) = (routine.oid, ctx.names().signature(&routine));
        crate::trigger::drop_callers(ctx, oid, &signature, cascade).await?;
        ctx.remove_row(oid, |c| c.routines.put(oid, None))
    })
}
