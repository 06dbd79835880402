//! `has_table_privilege` and its kin, `pg_has_role`. They answer by what was granted. Names that mean
//! nothing are errors and oids that mean nothing are NULL, as in PostgreSQL.

use std::sync::Arc;

use isochrone_catalog::names::no_schema;
use isochrone_catalog::registry::Found;
use isochrone_catalog::relation::SessionFunction;
use isochrone_catalog::roles::{DATABASE_OWNER, PUBLIC};
use isochrone_catalog::session_state::SessionShared;
use isochrone_catalog::{Names, builtin, grants};
use isochrone_plan::bind::session_names::SessionNames;
use isochrone_plan::bind::signature::find_written;
use isochrone_plan::bind::types::type_from_text;
use isochrone_syntax::name::Name;
use isochrone_types::catalog::Catalog as _;
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type, aggregate, function};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Table,
    AnyColumn,
    Column,
    Sequence,
    Schema,
    Database,
    Function,
    Type,
    Language,
    Tablespace,
    Wrapper,
    Server,
    Parameter,
    Role,
}

const COLUMN: &[&str] = &["SELECT", "INSERT", "UPDATE", "REFERENCES"];

/// Function, what it is about, privileges that there are.
const FUNCTIONS: &[(&str, Kind, &[&str])] = &[
    (
        "has_table_privilege",
        Kind::Table,
        &["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "REFERENCES", "TRIGGER", "MAINTAIN", "RULE"],
    ),
    ("has_any_column_privilege", Kind::AnyColumn, COLUMN),
    ("has_column_privilege", Kind::Column, COLUMN),
    ("has_sequence_privilege", Kind::Sequence, &["USAGE", "SELECT", "UPDATE"]),
    ("has_schema_privilege", Kind::Schema, &["CREATE", "USAGE"]),
    ("has_database_privilege", Kind::Database, &["CREATE", "CONNECT", "TEMPORARY", "TEMP"]),
    ("has_function_privilege", Kind::Function, &["EXECUTE"]),
    ("has_type_privilege", Kind::Type, &["USAGE"]),
    ("has_language_privilege", Kind::Language, &["USAGE"]),
    ("has_tablespace_privilege", Kind::Tablespace, &["CREATE"]),
    ("has_foreign_data_wrapper_privilege", Kind::Wrapper, &["USAGE"]),
    ("has_server_privilege", Kind::Server, &["USAGE"]),
    ("has_parameter_privilege", Kind::Parameter, &["SET", "ALTER SYSTEM"]),
    ("pg_has_role", Kind::Role, &["MEMBER", "USAGE", "SET"]),
];

/// The function of that name, if it is one of these.
pub(crate) fn find(name: &str, args: &[Type], names: &Names, shared: &Arc<SessionShared>) -> Option<Found> {
    let &(_, kind, privileges) = FUNCTIONS.iter().find(|(n, ..)| *n == name)?;
    let least = if kind == Kind::Column { 3 } else { 2 };
    if !(least..=least + 1).contains(&args.len()) {
        return None;
    }
    let with_user = args.len() > least;
    let column = (kind == Kind::Column).then(|| args.len() - 2);
    let types: Vec<Type> = args
        .iter()
        .enumerate()
        .map(|(at, ty)| match ty {
            _ if at == args.len() - 1 || ty.is_string() || *ty == Type::Unknown => Type::Text,
            _ if Some(at) == column => Type::Int2,
            _ => Type::Oid,
        })
        .collect();
    let (names, shared, bound_as) = (names.clone(), shared.clone(), shared.role());
    let call = move |a: &[Datum], _: &EvalContext| {
        let (user, rest) = if with_user { (Some(&a[0]), &a[1..]) } else { (None, a) };
        // `set_config` may have changed the role. Outside of a session only the names have one.
        let current = Some(shared.role()).filter(|role| *role != bound_as).unwrap_or(names.role);
        let who = user.map_or(Ok(current), |u| role(u, &names, kind != Kind::Role))?;
        let found = target(kind, rest, &names, &shared)?;
        let asked = rest.last().and_then(Datum::as_str).unwrap_or_default();
        let asked = asked.split(',').map(|p| privilege(p, privileges)).collect::<Result<Vec<_>, _>>()?;
        let holds = |found| asked.iter().any(|asked| holds(&names, who, kind, found, *asked));
        Ok(found.map_or(Datum::Null, |found| holds(found).into()))
    };
    let function =
        SessionFunction { args: types, result: Type::Bool, strict: true, stable: true, call: Arc::new(call) };
    Some(Found { function, session_bound: true })
}

fn role(user: &Datum, names: &Names, public: bool) -> Result<u32, Error> {
    match user.as_str() {
        Some("public") if public => Ok(PUBLIC),
        Some(name) => names.role_oid(name),
        None => Ok(crate::functions::oid(user)),
    }
}

fn undefined(kind: &str, name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist"))
}

/// One privilege of a list, and whether its option is asked for.
fn privilege<'p>(asked: &str, known: &[&'p str]) -> Result<(&'p str, bool), Error> {
    let asked = asked.trim();
    let upper = asked.to_ascii_uppercase();
    let plain = upper.strip_suffix(" WITH GRANT OPTION").or_else(|| upper.strip_suffix(" WITH ADMIN OPTION"));
    let plain = plain.unwrap_or(&upper);
    known
        .iter()
        .find(|k| **k == plain)
        .map(|known| (*known, plain != upper))
        .ok_or_else(|| Error::invalid_parameter(format!("unrecognized privilege type: \"{asked}\"")))
}

/// Has the role this privilege on an object or one of its columns?
fn holds(
    names: &Names,
    role: u32,
    kind: Kind,
    (oid, column): (u32, u32),
    (privilege, option): (&str, bool),
) -> bool {
    let (catalog, roles) = (&names.snapshot, &names.snapshot.roles);
    let grants = match kind {
        _ if roles.is_superuser(role) => return true,
        Kind::Role if option => return roles.is_admin(role, oid),
        Kind::Role => {
            let groups = match privilege {
                "SET" => roles.settable(role),
                _ => roles.memberships(role, privilege == "USAGE"),
            };
            return groups.contains(&oid)
                || oid == DATABASE_OWNER && groups.contains(&catalog.owner(catalog.database));
        }
        Kind::Table | Kind::Column | Kind::AnyColumn => {
            let mut system = names.registry().tables();
            if (privilege, option) == ("SELECT", false)
                && catalog.name_of(oid).is_none()
                && system.any(|t| t.oid == oid && catalog.allows_as_monitor(role, t.schema, t.name))
            {
                return true;
            }
            catalog.grants_on(oid, grants::Kind::Table)
        }
        Kind::Sequence => catalog.grants_on(oid, grants::Kind::Sequence),
        Kind::Schema => catalog.grants_on(oid, grants::Kind::Schema),
        Kind::Database => names.catalog_of(oid).grants_on(oid, grants::Kind::Database),
        Kind::Function => catalog.grants_on(oid, grants::Kind::Routine),
        Kind::Type => {
            let element = Type::from_oid(oid).and_then(|ty| ty.element());
            catalog.grants_on(element.map_or(oid, |ty| ty.oid()), grants::Kind::Type)
        }
        _ => return kind == Kind::Language && !option,
    };
    let (held, options) = catalog.privileges(role, &grants, |id| id == column || kind == Kind::AnyColumn);
    grants::privilege(&privilege.to_ascii_lowercase())
        .is_some_and(|bit| bit & if option { options } else { held } != 0)
}

/// The oid of the thing and the id of its column, or 0 where they do not matter. `None`: there is no such thing.
fn target(
    kind: Kind,
    args: &[Datum],

    names: &Names,
    shared: &Arc<SessionShared>,
) -> Result<Option<(u32, u32)>, Error> {
    let text = args[0].as_str();
    let oid = args[0].as_i64().and_then(|v| u32::try_from(v).ok()).unwrap_or(0);
    let known = |there: bool| there.then_some((oid, 0));
    Ok(match (kind, text) {
        (Kind::Table | Kind::Column | Kind::AnyColumn | Kind::Sequence, _) => {
            let oid = match text {
                Some(name) => names.get(&Name::parse(name)?)?.oid(),
                None => oid,
            };
            let Some((_, name)) = names.name_of(oid) else { return Ok(None) };
            if kind == Kind::Sequence && names.snapshot.sequence_by_oid(oid).is_none() {
                let message = format!("\"{name}\" is not a sequence");
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            if kind == Kind::Column && !has_column(oid, &name, &args[1], names)? {
                return Ok(None);
            }
            let mut columns = names
                .snapshot
                .table_by_oid(oid)
                .into_iter()
                .flat_map(|e| &e.table.columns)
                .filter(|_| kind == Kind::Column);
            Some((
                oid,
                columns
                    .find(|c| args[1].as_str() == Some(&c.name) || args[1].as_i64() == Some(c.id.into()))
                    .map_or(0, |c| c.id),
            ))
        }
        (Kind::Schema, Some(name)) if let Some(oid) = names.snapshot.schema_oid(name) => Some((oid, 0)),
        (Kind::Schema, Some(name)) => return Err(no_schema(name)),
        (Kind::Database, Some("template0")) => Some((0, 0)),
        (Kind::Schema, None) => names.snapshot.schemas().any(|(_, o)| o == oid).then_some((oid, 0)),
        (Kind::Database, Some(name)) if let Some(oid) = names.database_oid(name) => Some((oid, 0)),
        (Kind::Database, Some(name)) => {
            let message = format!("database \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        }
        (Kind::Database, None) => known(names.databases().iter().any(|(_, o)| *o == oid)),
        (Kind::Function, Some(text))
            if let Ok(routine) = find_written("routine", text, names, &Default::default()) =>
        {
            Some((routine.oid, 0))
        }
        (Kind::Function, None) if names.snapshot.routines.get(oid).is_some() => known(true),
        (Kind::Function, Some(text)) => {
            if !is_function(text, names, shared)? {
                let message = format!("function \"{text}\" does not exist");
                return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message));
            }
            Some((0, 0))
        }
        (Kind::Type, Some(name)) => Some((type_from_text(name, names)?.oid(), 0)),
        (Kind::Type, None) => {
            known(Type::from_oid_typmod(oid, -1).is_some() || builtin::entry("pg_type", oid).is_some())
        }
        (Kind::Language, Some("sql" | "plpgsql" | "c" | "internal")) => Some((0, 0)),
        (Kind::Language, Some(name)) => return Err(undefined("language", name)),
        (Kind::Tablespace, Some("pg_default" | "pg_global")) => Some((0, 0)),
        (Kind::Tablespace, Some(name)) => return Err(undefined("tablespace", name)),
        (Kind::Tablespace, None) => known(matches!(oid, 1663 | 1664)),
        (Kind::Wrapper, Some(name)) => return Err(undefined("foreign-data wrapper", name)),
        (Kind::Server, Some(name)) => return Err(undefined("server", name)),
        (Kind::Parameter, _) => Some((0, 0)),
        (Kind::Role, _) => Some((role(&args[0], names, false)?, 0)),
        (Kind::Function, None) => known(builtin::entry("pg_proc", oid).is_some()),
        (Kind::Language, None) => {
            known(crate::builtin_rows::LANGUAGES.iter().any(|language| language.0 == oid))
        }
        (Kind::Wrapper | Kind::Server, None) => None,
    })
}

/// 42703 when the relation has no column of that name; false when it has none of that number.
fn has_column(oid: u32, relation: &str, column: &Datum, names: &Names) -> Result<bool, Error> {
    let columns: Vec<(&str, u32)> = match names.snapshot.table_by_oid(oid) {
        Some(e) => e.table.columns.iter().filter(|c| !c.hidden).map(|c| (c.name.as_str(), c.id)).collect(),
        None => {
            let system = names.registry().tables().filter(|t| t.oid == oid);
            system.flat_map(|t| t.columns.iter().map(|c| (c.name.as_str(), c.id))).collect()
        }
    };
    let Some(name) = column.as_str() else {
        return Ok(columns.iter().any(|(_, id)| column.as_i64() == Some(i64::from(*id))));
    };
    if columns.iter().any(|(c, _)| *c == name) {
        return Ok(true);
    }
    let message = format!("column \"{name}\" of relation \"{relation}\" does not exist");
    Err(Error::new(SqlState::UNDEFINED_COLUMN, message))
}

/// A function as `regprocedure` reads it: `lower(text)`.
fn is_function(text: &str, names: &Names, shared: &Arc<SessionShared>) -> Result<bool, Error> {
    if SessionNames(names.clone()).oid(Type::Regprocedure, text).is_ok() {
        return Ok(true);
    }
    let invalid = |message: &str| Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message);
    let (name, args) = text.split_once('(').ok_or_else(|| invalid("expected a left parenthesis"))?;
    let args = args.trim_end().strip_suffix(')').ok_or_else(|| invalid("expected a right parenthesis"))?;
    let name = Name::parse(name)?.name;
    let mut types = Vec::new();
    for arg in args.split(',').map(str::trim).filter(|a| !a.is_empty()) {
        types.push(Type::from_sql_name(arg).ok_or_else(|| undefined("type", arg))?);
    }
    Ok(function::function_exists(&name)
        || aggregate::is_aggregate(&name)
        || crate::functions::find(&name, &types, names, shared).is_some())
}
