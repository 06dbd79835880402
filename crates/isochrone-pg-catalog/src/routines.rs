//! Users' routines and triggers in the system catalogs, and their definitions as `pg_dump` and psql ask for them.
//!
//! Conditions and bodies are shown as they were written, a SQL-standard body with the present names of its objects.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::bound::sql_of;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::oids::{PG_CLASS, PG_LANGUAGE, PG_NAMESPACE, PG_PROC, PG_TYPE};
use isochrone_catalog::registry::Found;
use isochrone_catalog::routines::body::{RETURN_PREFIX, STATEMENT_END};
use isochrone_catalog::routines::{BodyNames, Event, Mode, Parameter, Routine, Trigger};
use isochrone_catalog::settings::split_path;
use isochrone_plan::definition::{Purpose, Site, bound, print, shown};
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type, Volatility};

use crate::builtin_rows::{INTERNAL, PLPGSQL, SQL};
use crate::depend::{dependency, of_definition};
use crate::functions::{found, oid};
use crate::source::array;
use crate::{Rows, Source};

pub(crate) const PG_TRIGGER: u32 = 2620;

fn letter(byte: u8) -> String {
    char::from(byte).to_string()
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

fn default(r: &Routine, p: &Parameter, names: &Names) -> Option<String> {
    let text = p.default.as_ref()?;
    let home = Arc::new(TableDescriptor {
        schema: names.routine_schema(r).to_owned(),
        ..TableDescriptor::default()
    });
    Some(match p.ty.or(Type::Void) {
        // A literal for a polymorphic parameter has no type.
        Type::Void => shown(names, Site::Default(&home, Type::Unknown), text).ok()?,
        ty => isochrone_plan::scalar::deparse::shown(
            &isochrone_catalog::SessionView::detached(names),
            &home,
            text,
            names.plain(ty).unwrap_or(ty),
            false,
        ),
    })
}

pub(crate) fn pg_proc(s: &Source) -> Rows {
    let row = |r: &Arc<Routine>| {
        let all = || r.parameters.iter();
        let (has_modes, defaults) =
            (all().any(|p| p.mode != Mode::In), all().flat_map(|p| &p.default).count());
        let is_standard = matches!(r.names, BodyNames::Recorded(_));
        let (language, kind) = match r.aggregate {
            Some(_) => (INTERNAL, "a"),
            None => (if r.plpgsql { PLPGSQL } else { SQL }, &r.kind()[..1]),
        };
        let volatility = match r.volatility {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        };
        row!(s; oid: r.oid, proname: &r.name, pronamespace: r.schema, proowner: s.owner(r.oid),
            proacl: s.acl(r.oid, 0),
            prolang: language, procost: r.cost, prorows: r.rows,
            provariadic: all().find(|p| p.mode == Mode::Variadic).and_then(|p| p.ty.element()).map_or(0, |t| t.oid()),
            prokind: kind, prosecdef: r.definer, proleakproof: r.leakproof, proisstrict: r.strict,
            proretset: r.set, provolatile: volatility, proparallel: letter(r.parallel),
            pronargs: r.inputs().count() as i16, pronargdefaults: defaults as i16, prorettype: r.result.oid(),
            proargtypes: array(Type::Oid, r.inputs().map(|ty| ty.oid())),
            proallargtypes: has_modes.then(|| array(Type::Oid, all().map(|p| p.ty.oid()))),
            proargmodes: has_modes.then(|| array(Type::InternalChar, all().map(|p| letter(p.mode as u8)))),
            proargnames: all().any(|p| !p.name.is_empty()).then(|| array(Type::Text, all().map(|p| &p.name))),
            proargdefaults: (defaults > 0).then(|| list(all().filter_map(|p| default(r, p, s.names)))),
            prosrc: if is_standard { "" } else { &r.body }, prosqlbody: is_standard.then(|| sql_of(&r.body)),
            proconfig: r.config.first().map(|_| array(Type::Text, r.config.iter().map(|(n, v)| format!("{n}={v}")))))
    };
    Ok(s.routines().into_iter().map(row).collect())
}

fn triggers<'s>(s: &'s Source) -> impl Iterator<Item = (&'s Arc<TableDescriptor>, &'s Trigger)> {
    s.tables().flat_map(|table| table.triggers.list.iter().map(move |t| (table, t)))
}

/// The constraint of a constraint trigger has that trigger's oid.
pub(crate) fn pg_constraint(s: &Source) -> Rows {
    let rows = triggers(s).filter(|(_, t)| t.constraint).map(|(table, t)| {
        row!(s; oid: t.oid, conname: &t.name, connamespace: s.schema_oid(&table.schema), contype: "t",
            condeferrable: t.deferrable, condeferred: t.deferred, convalidated: true, conrelid: table.oid,
            conislocal: true, connoinherit: true, confupdtype: " ", confdeltype: " ", confmatchtype: " ")
    });
    Ok(rows.collect())
}

pub(crate) fn pg_trigger(s: &Source) -> Rows {
    let row = |(table, t): (&Arc<TableDescriptor>, &Trigger)| {
        row!(s; oid: t.oid, tgrelid: table.oid, tgname: &t.name, tgfoid: t.function,
            tgparentid: table.inheritance.clones.get(&t.oid).copied().unwrap_or(0),
            tgtype: i16::from(t.events | t.timing as u8 | u8::from(t.row)), tgenabled: letter(t.enabled),
            tgconstraint: if t.constraint { t.oid } else { 0 },
            tgdeferrable: t.deferrable, tginitdeferred: t.deferred, tgnargs: t.arguments.len() as i16,
            tgattr: array(Type::Int2, t.columns.iter().map(|id| *id as i16)),
            tgargs: Datum::bytes(t.arguments.iter().flat_map(|a| [a, "\0"]).collect::<String>()),
            tgqual: t.when.as_ref().map(|when| sql_of(when)), tgoldtable: t.transitions[0].as_ref(), tgnewtable: t.transitions[1].as_ref())
    };
    Ok(triggers(s).map(row).collect())
}

pub(crate) fn pg_depend(s: &Source) -> Rows {
    let mut out = Vec::new();
    for r in s.routines() {
        let types = r.types().filter(|ty| ty.or(Type::Void).is_user_defined()).map(|ty| (PG_TYPE, ty.oid()));
        let all = types.chain([(PG_NAMESPACE, r.schema)]).chain(r.plpgsql.then_some((PG_LANGUAGE, PLPGSQL)));
        out.extend(all.map(|(class, oid)| dependency(s, (PG_PROC, r.oid, 0), (class, oid, 0), "n")));
        let defaults = r
            .parameters
            .iter()
            .filter_map(|p| Some((Site::Parameter(r, p.ty.or(Type::Unknown)), p.default.as_ref()?)));
        let named = defaults
            .chain((r.names != BodyNames::Quoted).then_some((Site::Body(r), &r.body)))
            .flat_map(|(site, text)| of_definition(s, site, text))
            .filter(|on| on.1 != r.oid);
        out.extend(named.map(|on| dependency(s, (PG_PROC, r.oid, 0), on, "n")));
    }
    for (table, t) in triggers(s) {
        out.push(dependency(s, (PG_TRIGGER, t.oid, 0), (PG_CLASS, table.oid, 0), "a"));
        out.push(dependency(s, (PG_TRIGGER, t.oid, 0), (PG_PROC, t.function, 0), "n"));
        let columns = t.columns.iter().map(|id| (PG_CLASS, table.oid, *id));
        let named = t.when.iter().flat_map(|when| of_definition(s, Site::Trigger(table), when));
        out.extend(columns.chain(named).map(|on| dependency(s, (PG_TRIGGER, t.oid, 0), on, "n")));
    }
    Ok(out)
}

/// The columns of RETURNS TABLE, or else the other parameters.
fn parameters(r: &Routine, columns: bool, defaults: bool, names: &Names) -> String {
    list(r.parameters.iter().filter(|p| (p.mode == Mode::Table) == columns).map(|p| {
        let mode = match p.mode {
            Mode::In if r.procedure => "IN ",
            Mode::In | Mode::Table => "",
            Mode::Out => "OUT ",
            Mode::InOut => "INOUT ",
            Mode::Variadic => "VARIADIC ",
        };
        let name = if p.name.is_empty() { String::new() } else { quote_ident(&p.name) + " " };
        let default = default(r, p, names).filter(|_| defaults).map(|text| format!(" DEFAULT {text}"));
        format!("{mode}{name}{}{}", names.declared_name(p.ty), default.unwrap_or_default())
    }))
}

fn result(r: &Routine, names: &Names) -> Option<String> {
    (!r.procedure).then(|| match parameters(r, true, false, names).as_str() {
        "" => format!("{}{}", if r.set { "SETOF " } else { "" }, names.declared_name(r.result)),
        columns => format!("TABLE({columns})"),
    })
}

/// `RETURN ..` or `BEGIN ATOMIC .. END`; `None` for a body that is kept as a string.
fn standard_body(r: &Routine, names: &Names) -> Result<Option<String>, Error> {
    let site = Site::Body(&r.clone().into());
    match r.names {
        BodyNames::Quoted => Ok(None),
        // PostgreSQL cannot load a body that does not bind ahead. As a string it would be restored without its
        // restriction, which a definer must not lose.
        BodyNames::Restricted if !r.can_bind_ahead() || bound(names, site, &r.body).is_err() => {
            Ok(r.definer.then(|| {
                match r.body.strip_prefix(RETURN_PREFIX).filter(|_| !r.body.ends_with(STATEMENT_END)) {
                    Some(value) => format!("RETURN {value}"),
                    None => format!("BEGIN ATOMIC\n{}END", r.body),
                }
            }))
        }
        _ => shown(names, site, &r.body).map(Some),
    }
}

fn definition(r: &Routine, names: &Names) -> Result<String, Error> {
    if r.aggregate.is_some() {
        return Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{}\" is an aggregate function", r.name),
        ));
    }
    let mut lines = vec![format!(
        "CREATE OR REPLACE {} {}({})",
        r.kind().to_ascii_uppercase(),
        names.qualified_routine(r),
        parameters(r, false, true, names)
    )];
    lines.extend(result(r, names).map(|result| format!(" RETURNS {result}")));
    lines.push(format!(" LANGUAGE {}", if r.plpgsql { "plpgsql" } else { "sql" }));
    let (cost, rows) = (format!(" COST {}", r.cost), format!(" ROWS {}", r.rows));
    let options = [
        (r.volatility == Volatility::Immutable, " IMMUTABLE"),
        (r.volatility == Volatility::Stable, " STABLE"),
        (r.parallel == b's', " PARALLEL SAFE"),
        (r.parallel == b'r', " PARALLEL RESTRICTED"),
        (r.strict, " STRICT"),
        (r.definer, " SECURITY DEFINER"),
        (r.leakproof, " LEAKPROOF"),
        (r.cost != 100.0, &cost),
        (r.set && r.rows != 1000.0, &rows),
    ];
    lines.extend(
        Some(options.iter().filter(|o| o.0).map(|o| o.1).collect::<String>()).filter(|line| !line.is_empty()),
    );
    for (name, value) in &r.config {
        let mut values = if name == "search_path" { split_path(value) } else { vec![value.clone()] };
        values.resize(values.len().max(1), String::new());
        lines.push(format!(" SET {} TO {}", quote_ident(name), list(values.iter().map(|v| literal(v)))));
    }
    if let Some(body) = standard_body(r, names)? {
        return Ok(format!("{}\n{body}\n", lines.join("\n")));
    }
    let start = format!("${}", r.kind());
    let taken =
        r.body.split(&start).skip(1).map(|rest| 1 + rest.bytes().take_while(|c| *c == b'x').count()).max();
    let quote = format!("{start}{}$", "x".repeat(taken.unwrap_or(0)));
    Ok(format!("{}\nAS {quote}{}{quote}\n", lines.join("\n"), r.body))
}

fn trigger_definition(oid: u32, pretty: bool, names: &Names) -> Option<String> {
    let (table, t) = names
        .snapshot
        .tables()
        .find_map(|table| Some((table, table.triggers.list.iter().find(|t| t.oid == oid)?)))?;
    let columns = list(t.columns.iter().filter_map(|id| Some(quote_ident(&table.column(*id)?.name))));
    let event = |e: Event| {
        if e == Event::Update && !columns.is_empty() {
            format!("UPDATE OF {columns}")
        } else {
            e.word().to_owned()
        }
    };
    let events: Vec<String> = Event::ALL.into_iter().filter(|e| t.is_on(*e)).map(event).collect();
    let on = if pretty {
        names.shown(table.oid)?
    } else {
        format!("{}.{}", quote_ident(&table.schema), quote_ident(&table.name))
    };
    let mut parts = vec![format!(
        "CREATE {}TRIGGER {} {} {} ON {on}",
        if t.constraint { "CONSTRAINT " } else { "" },
        quote_ident(&t.name),
        t.timing.word(),
        events.join(" OR ")
    )];
    if t.constraint {
        parts.push(format!(
            "{}DEFERRABLE INITIALLY {}",
            if t.deferrable { "" } else { "NOT " },
            if t.deferred { "DEFERRED" } else { "IMMEDIATE" }
        ));
    }
    parts.extend(t.transitions.iter().flatten().next().map(|_| "REFERENCING".to_owned()));
    parts.extend(
        t.transitions
            .iter()
            .zip(["OLD", "NEW"])
            .filter_map(|(name, side)| Some(format!("{side} TABLE AS {}", quote_ident(name.as_ref()?)))),
    );
    parts.push(format!("FOR EACH {}", if t.row { "ROW" } else { "STATEMENT" }));
    if let Some(when) = &t.when {
        let (site, purpose) = (Site::Trigger(table), Purpose::ShowingPretty);
        let plain =
            bound(names, site, when).ok().filter(|_| pretty).map(|text| print(&text, site, names, purpose));
        parts.push(format!("WHEN ({})", plain.unwrap_or_else(|| shown(names, site, when)).ok()?));
    }
    let function = names.routine_name(&*names.snapshot.trigger_function(t.function)?);
    Some(format!(
        "{} EXECUTE FUNCTION {function}({})",
        parts.join(" "),
        list(t.arguments.iter().map(|a| literal(a)))
    ))
}

/// The functions that describe a routine or a trigger. `builtin` finds those that know the system's functions.
pub(crate) fn find(
    name: &str,
    arguments: usize,
    names: &Names,
    builtin: impl FnOnce() -> Option<Found>,
) -> Option<Found> {
    type Describe = fn(&Routine, &Names, &[Datum]) -> Result<Datum, Error>;
    let (ty, describe): (Type, Describe) = match (name, arguments) {
        ("pg_get_triggerdef", 1 | 2) => {
            let names = names.clone();
            let call = move |a: &[Datum], c: &EvalContext| {
                c.settings.interrupt.check().map(|()| {
                    trigger_definition(oid(&a[0]), a.get(1).is_some_and(Datum::is_true), &names).into()
                })
            };
            return found(
                [Type::Oid, Type::Bool][..arguments].to_vec(),
                Type::Text,
                true,
                false,
                Arc::new(call),
            );
        }
        ("pg_get_functiondef", 1) => (Type::Text, |r, names, _| Ok(definition(r, names)?.into())),
        ("pg_get_function_arguments", 1) => {
            (Type::Text, |r, names, _| Ok(parameters(r, false, true, names).into()))
        }
        ("pg_get_function_identity_arguments", 1) => {
            (Type::Text, |r, names, _| Ok(parameters(r, false, false, names).into()))
        }
        ("pg_get_function_result", 1) => (Type::Text, |r, names, _| Ok(result(r, names).into())),
        ("pg_get_function_sqlbody", 1) => (Type::Text, |r, names, _| Ok(standard_body(r, names)?.into())),
        ("pg_get_function_arg_default", 2) => (Type::Text, |r, names, a| {
            Ok((oid(&a[1]) as usize)
                .checked_sub(1)
                .and_then(|at| default(r, r.parameters.get(at)?, names))
                .into())
        }),
        ("pg_function_is_visible", 1) => (Type::Bool, |r, names, _| Ok(names.is_routine_visible(r).into())),
        _ => return builtin(),
    };
    let (names, builtin) = (names.clone(), builtin());
    let call = move |a: &[Datum], c: &EvalContext| match names.snapshot.routines.get(oid(&a[0])) {
        Some(routine) => c.settings.interrupt.check().and_then(|()| describe(routine, &names, a)),
        None => builtin.as_ref().map_or(Ok(Datum::Null), |f| (f.function.call)(a, c)),
    };
    found([Type::Oid, Type::Int4][..arguments].to_vec(), ty, true, false, Arc::new(call))
}
