//! CREATE, ALTER and DROP of functions and procedures.
//!
//! A routine depends on its schema and on the types of its parameters and result; a quoted body depends on nothing,
//! and a SQL-standard one on all that it names ([`crate::dependents`]).
//! Triggers, views and stored expressions depend on the routines that they call (2BP01). Stored expressions name a routine
//! with its schema, so that they mean the same under any search path, and follow when it is renamed. They keep its oid too (NS2).

use std::sync::Arc;

use isochrone_base::version;
use isochrone_catalog::descriptor::{CommentDescriptor, Generated, TableDescriptor};
use isochrone_catalog::grants::Kind;
use isochrone_catalog::names::no_schema;
use isochrone_catalog::oids::PG_PROC;
use isochrone_catalog::routines::{BodyNames, Declared, Mode, Parameter, Routine};
use isochrone_catalog::settings::Settings;
use isochrone_catalog::stored::{self, map_calls, named_in};
use isochrone_catalog::temporary::ALIAS;
use isochrone_catalog::{Names, codec, store};
use isochrone_kv::BoxFuture;
use isochrone_plan::bind::formula::Yields;
use isochrone_plan::bind::routine::{called, check_default};
use isochrone_plan::bind::signature::{Reference, bare_type, find};
use isochrone_plan::bind::{Binder, body};
use isochrone_syntax::name::Name;
use isochrone_syntax::stack::{Depth, Roomy};
use isochrone_types::{Error, SqlState, Type};

use crate::drop::{depended_on, described, drop_relations};
use crate::routine_statement::{Action, Clause, RoutineStatement, is_plpgsql};
use crate::{DdlContext, schema, trigger};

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

fn invalid<T>(message: impl Into<String>) -> Result<T, Error> {
    Err(Error::new(SqlState::INVALID_FUNCTION_DEFINITION, message))
}

/// Runs it. Gives the routine that CREATE has made.
pub fn run<'a>(
    ctx: &'a mut DdlContext<'_>,
    statement: &'a RoutineStatement,
    settings: &'a Settings,
) -> BoxFuture<'a, Result<Option<Arc<Routine>>, Error>> {
    Box::pin(async move {
        match &statement.action {
            Action::Create { head, .. } => drop(ctx.begin_create(&head.name, false).await?),
            _ => ctx.begin().await?,
        }
        schema::check_version(ctx, &statement.tag)?;
        match &statement.action {
            Action::Do(_) => return Err(Error::internal("DO is no DDL")),
            Action::Create { replace, head, result, set, options } => {
                let mut routine = define(ctx, head, result.as_deref(), *set)?;
                apply(ctx, &mut routine, options, settings)?;
                check(&routine, options)?;
                routine.types().try_for_each(|ty| ctx.names().require_type(ty.or(Type::Void)))?;
                let oid = match twin(ctx, &routine).filter(|_| *replace) {
                    Some(old) => check_replacement(&*owned(ctx, old.clone())?, &routine).map(|()| old.oid)?,
                    None => store::new_oid(ctx.store()).await?,
                };
                let routine = Routine { oid, ..routine };
                if options.iter().any(|clause| matches!(clause, Clause::Body(_, true))) {
                    put_standard(ctx, routine, settings)?;
                } else {
                    put(ctx, routine)?;
                }
                return Ok(ctx.catalog().routines.get(oid).cloned());
            }
            Action::Alter(reference, clauses) => {
                let old = owned(ctx, find(reference, &ctx.names(), ctx.settings)?)?;
                let mut new = Routine::clone(&old);
                apply(ctx, &mut new, clauses, settings)?;
                let (from, to) = (ctx.names().qualified_routine(&old), ctx.names().qualified_routine(&new));
                if from != to {
                    follow(ctx, &old, &to).await?;
                }
                put(ctx, new)?;
            }
            Action::Drop { routines, if_exists, cascade } => {
                for reference in routines {
                    match find(reference, &ctx.names(), ctx.settings) {
                        Ok(routine) if ctx.owns_schema_of(routine.oid) => {
                            remove(ctx, routine, *cascade).await?
                        }
                        Ok(routine) => remove(ctx, owned(ctx, routine)?, *cascade).await?,
                        Err(e) => ctx.skip_if(
                            *if_exists
                                && [
                                    SqlState::UNDEFINED_FUNCTION,
                                    SqlState::UNDEFINED_OBJECT,
                                    SqlState::INVALID_SCHEMA_NAME,
                                ]
                                .contains(&e.sqlstate),
                            e,
                        )?,
                    }
                }
            }
            Action::Comment(reference, text) => {
                check_size(text.as_ref().map_or(0, String::len))?;
                let oid = owned(ctx, find(reference, &ctx.names(), ctx.settings)?)?.oid;
                ctx.put_comment(
                    oid,
                    text.clone().map(|text| CommentDescriptor { oid, class: PG_PROC, text }),
                )?;
            }
            Action::CreateTrigger { replace, table, trigger, columns, function } => {
                trigger::create(ctx, table, (**trigger).clone(), columns, function, *replace).await?
            }
            Action::ChangeTriggers { table, if_exists, changes } => {
                trigger::change(ctx, table, changes, *if_exists).await?
            }
        }
        Ok(None)
    })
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
fn define(ctx: &DdlContext<'_>, head: &Reference, result: Option<&str>, set: bool) -> Result<Routine, Error> {
    let names = ctx.names();
    let mut routine = Routine {
        schema: schema_for(ctx, &head.name, true)?,
        name: head.name.name.clone(),
        procedure: head.kind == "procedure",
        plpgsql: false,
        set,
        rows: if set { 1000.0 } else { 0.0 },
        ..Routine::block(String::new())
    };
    for Parameter { name, mode, ty, default } in head.parameters.iter().flatten() {
        let ty = bare_type(ty, &names, ctx.settings)?;
        let default = default
            .as_ref()
            .map(|text| stored::to_stored(text, names.routine_schema(&routine), &names))
            .transpose()?;
        if let Some(text) = &default {
            Binder::run(&ctx.query.view(ctx.names()), ctx.settings, "", &[], Depth::Shallow, |b| {
                check_default(b, &routine, &names, text, ty.or(Type::Unknown))
            })?;
        }
        routine.parameters.push(Parameter { name: name.clone(), mode: *mode, ty, default });
    }
    let implied = routine.outputs().next().map(|at| {
        if routine.returns_outputs() { Declared::Type(Type::Record) } else { routine.parameters[at].ty }
    });
    routine.result = match (result.map(|text| bare_type(text, &names, ctx.settings)).transpose()?, implied) {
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

fn apply(
    ctx: &DdlContext<'_>,
    routine: &mut Routine,
    clauses: &[Clause],
    settings: &Settings,
) -> Result<(), Error> {
    let canonical =
        |name: &str| Settings::canonical_name(name).map_or_else(|| name.to_lowercase(), str::to_owned);
    for clause in clauses {
        match clause {
            Clause::Language(language) => routine.plpgsql = is_plpgsql(language)?,
            Clause::Body(body, _) => routine.body.clone_from(body),
            Clause::Definer(on) => routine.definer = *on,
            Clause::Set(name, value) => {
                let value = value.clone().map_or_else(|| settings.get(name), Ok)?;
                ctx.names().require_setting(name)?;
                settings.clone().set(name, Some(&value), true)?;
                routine.config.retain(|c| c.0 != canonical(name));
                routine.config.push((canonical(name), value));
            }
            Clause::Reset(name) => {
                routine.config.retain(|c| name.as_ref().is_some_and(|name| c.0 != canonical(name)))
            }
            Clause::Rename(name) => {
                ctx.names().require_on_schema(ctx.names().routine_schema(routine), "C")?;
                routine.name.clone_from(name)
            }
            Clause::Schema(name) => {
                routine.schema =
                    schema_for(ctx, &Name { schema: Some(name.clone()), ..Name::default() }, false)?
            }
            _ if routine.procedure => return invalid("invalid attribute in procedure definition"),
            Clause::Volatility(volatility) => routine.volatility = *volatility,
            Clause::Strict(on) => routine.strict = *on,
            Clause::Leakproof(true) if !ctx.names().is_superuser() => {
                return ctx.names().require_attribute("superuser", "define a leakproof function");
            }
            Clause::Leakproof(on) => routine.leakproof = *on,
            Clause::Parallel(letter) => routine.parallel = *letter,
            Clause::Cost(cost) => routine.cost = *cost,
            Clause::Rows(_) if !routine.set => {
                return Err(Error::invalid_parameter(
                    "ROWS is not applicable when function does not return a set",
                ));
            }
            Clause::Rows(rows) => routine.rows = *rows,
        }
    }
    Ok(())
}

/// 42P13 for the first of these rules that is broken.
fn first_broken<const N: usize>(rules: [(bool, &str); N]) -> Result<(), Error> {
    rules.into_iter().find(|rule| rule.0).map_or(Ok(()), |rule| invalid(rule.1))
}

fn check(routine: &Routine, options: &[Clause]) -> Result<(), Error> {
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
    let standard =
        options.iter().find_map(|c| if let Clause::Body(_, standard) = c { Some(*standard) } else { None });
    let family = |ty| if let Declared::Any(_, common) = ty { Some(common) } else { None };
    let is_trigger = routine.result == Declared::Trigger;
    first_broken([
        (standard.is_none(), "no function body specified"),
        (
            standard == Some(false) && !options.iter().any(|c| matches!(c, Clause::Language(_))),
            "no language specified",
        ),
        (standard == Some(true) && routine.plpgsql, "inline SQL function body only valid for language SQL"),
        (
            routine.types().filter_map(family).any(|f| !routine.inputs().any(|ty| family(ty) == Some(f)))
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
    if old.procedure != new.procedure {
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
    let recorded = body::record(&routine, &names, ctx.settings).or_else(|error| {
        // PostgreSQL stops here. Earlier releases bound a body by its own path, so such definitions exist.
        let path = routine.search_path().ok_or(error)?.into();
        body::record(&routine, &Names { path, ..names.clone() }, ctx.settings)
    });
    match recorded {
        Ok(routine) => put(ctx, routine),
        // It may name objects that are yet to be created.
        Err(_) if settings.get("check_function_bodies")? == "off" => ctx.settings.interrupt.check(),
        Err(mut error) => {
            error.position = None;
            Err(error)
        }
    }
}

pub(crate) fn put(ctx: &mut DdlContext<'_>, mut routine: Routine) -> Result<(), Error> {
    // Cluster version 2 cannot store the kind of a body.
    if !ctx.store().has_version(version::GUARDS) && !ctx.is_temporary(routine.schema) {
        if routine.names == BodyNames::Restricted && routine.implied_names() == BodyNames::Quoted {
            return Err(schema::awaits_upgrade("this change of a routine"));
        }
        routine.names = routine.implied_names();
    }
    if twin(ctx, &routine).is_some() {
        return Err(Error::new(
            SqlState::DUPLICATE_FUNCTION,
            format!("function \"{}\" already exists with same argument types", routine.name),
        ));
    }
    let bytes = codec::encode_routine(&routine);
    check_size(bytes.len())?;
    let (temporary, names) = (ctx.is_temporary(routine.schema), ctx.names());
    let is_temporary =
        |ty: Declared| isochrone_catalog::temporary::is_temporary(names.type_name(ty.or(Type::Void)).0);
    if !temporary && routine.types().any(is_temporary) {
        return Err(Error::unsupported("a permanent routine that uses a temporary type"));
    }
    ctx.put_row(ctx.key(routine.oid), Some(bytes), temporary, |c| c.routines.put(routine.oid, Some(routine)))
}

/// Does a stored expression call the routine? Among overloads the binder decides, where it can.
fn calls(ctx: &DdlContext<'_>, table: &Arc<TableDescriptor>, text: &str, oid: u32) -> bool {
    let is_it = |e: &_| called(e).is_some_and(|call| call.routine.oid == oid);
    named_in(text, &ctx.names()).contains(&oid)
        && ctx
            .formula(table, text, Yields::Any(Type::Text))
            .map_or(true, |f| f.expr.depth().run(|| f.expr.any(&is_it)))
}

/// Before a routine gets another qualified name: stored expressions get it too.
pub(crate) async fn follow(ctx: &mut DdlContext<'_>, routine: &Routine, to: &str) -> Result<(), Error> {
    let (names, oid) = (ctx.names(), routine.oid);
    if let Some(what) = domain_using(ctx, oid) {
        return Err(Error::unsupported(format!("renaming a function that {what} calls")));
    }
    let rename = |text: &mut String| {
        *text = map_calls(text, &names, |found| found.iter().any(|r| r.oid == oid).then(|| to.to_owned()))
    };
    for table in names.snapshot.tables() {
        let mut next = TableDescriptor::clone(table);
        next.texts_mut().filter(|text| calls(ctx, table, text, oid)).for_each(rename);
        next.triggers.list.iter_mut().flat_map(|t| &mut t.when).for_each(rename);
        if next != **table {
            ctx.lock(table.oid).await?;
            ctx.write_table(next)?;
        }
    }
    for other in names.snapshot.routines.all().filter(|r| has_default_with(r, oid, &names)) {
        let mut next = Routine::clone(other);
        next.parameters.iter_mut().flat_map(|p| &mut p.default).for_each(rename);
        put(ctx, next)?;
    }
    Ok(())
}

fn has_default_with(routine: &Routine, oid: u32, names: &Names) -> bool {
    routine.oid != oid
        && routine.parameters.iter().flat_map(|p| &p.default).any(|text| named_in(text, names).contains(&oid))
}

/// A domain whose default or check calls the routine.
fn domain_using(ctx: &DdlContext<'_>, oid: u32) -> Option<String> {
    let names = ctx.names();
    let uses = |parts: &Arc<TableDescriptor>| {
        TableDescriptor::clone(parts).texts_mut().any(|text| calls(ctx, parts, text, oid))
    };
    names
        .snapshot
        .types
        .values()
        .find(|t| names.parts_of(t.ty).is_some_and(uses))
        .map(|t| format!("type {}", t.name))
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

pub(crate) fn remove<'a>(
    ctx: &'a mut DdlContext<'_>,
    routine: Arc<Routine>,
    cascade: bool,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(Roomy::new(async move {
        let (oid, names, mut views) = (routine.oid, ctx.names(), Vec::new());
        let what = format!("function {}", names.signature(&routine));
        if let Some(domain) = domain_using(ctx, oid) {
            depended_on(ctx, &what, &domain, cascade)?;
            return Err(Error::unsupported(format!(
                "dropping a function with the part of {domain} that calls it"
            )));
        }
        let tables: Vec<u32> = names.snapshot.tables().map(|t| t.oid).collect();
        for table in tables {
            ctx.settings.interrupt.check()?;
            let Ok(table) = ctx.table(table) else { continue };
            if table.sources().iter().any(|s| s.oid == oid) {
                depended_on(ctx, &what, &described(ctx, table.oid), cascade)?;
                views.push(table.oid);
            }
            remove_from(ctx, &table, oid, &what, cascade).await?;
        }
        // It goes before its dependents do, which may lead back to it.
        ctx.remove_row(oid, |c| c.routines.put(oid, None))?;
        views.retain(|view| ctx.table(*view).is_ok());
        drop_relations(ctx, &views, true).await?;
        drop_dependents(ctx, &what, |r| has_default_with(r, oid, &names), cascade).await
    }))
}

/// Takes out the parts of a table that call a routine.
async fn remove_from(
    ctx: &mut DdlContext<'_>,
    table: &Arc<TableDescriptor>,
    oid: u32,
    what: &str,
    cascade: bool,
) -> Result<(), Error> {
    let (mut next, mut parts, mut generated) = (TableDescriptor::clone(table), Vec::new(), Vec::new());
    let indexes: Vec<_> = {
        let uses = |text: &String| calls(ctx, table, text, oid);
        parts.extend(
            next.triggers
                .list
                .extract_if(.., |t| t.function == oid || t.when.iter().any(uses))
                .map(|t| format!("trigger {}", t.name)),
        );
        parts.extend(next.checks.extract_if(.., |c| uses(&c.expr)).map(|c| format!("constraint {}", c.name)));
        for column in next.columns.iter_mut().filter(|c| c.default.iter().any(uses)) {
            parts.push(format!("the expression of column {}", column.name));
            if column.generated == Generated::Stored {
                generated.push(column.name.clone())
            } else {
                column.default = None
            }
        }
        next.indexes.extract_if(.., |i| i.texts().any(uses)).collect()
    };
    for index in indexes {
        parts.push(format!("index {}", index.name));
        ctx.state.on_commit.push(crate::Action::ClearIndex(table.table_id, index.id));
    }
    for part in &parts {
        depended_on(ctx, what, &format!("{part} on {}", described(ctx, table.oid)), cascade)?;
    }
    if !parts.is_empty() {
        ctx.lock(table.oid).await?;
        ctx.put_table(next)?;
    }
    for column in generated {
        crate::column::remove(ctx, &ctx.table(table.oid)?, &column, false, true).await?;
    }
    Ok(())
}
