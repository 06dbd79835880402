//! `has_table_privilege` and its kin, `pg_has_role`. The one role may do everything, with what is there: names that mean
//! nothing are errors and oids that mean nothing are NULL, as in PostgreSQL.

use std::sync::Arc;

use isochrone_types::{Datum, Error, EvalContext, SqlState, Type, aggregate, function};

use super::functions::Found;
use super::{ROLE_OID, SessionShared};
use crate::catalog::names::no_schema;
use crate::catalog::{Name, Names};
use crate::relation::SessionFunction;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Table,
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
        &["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "REFERENCES", "TRIGGER", "RULE"],
    ),
    ("has_any_column_privilege", Kind::Table, COLUMN),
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
    ("pg_has_role", Kind::Role, &["MEMBER", "USAGE"]),
];

/// The function of that name, if it is one of these.
pub(super) fn find(name: &str, args: &[Type], names: &Names, shared: &Arc<SessionShared>) -> Option<Found> {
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
    let (names, shared) = (names.clone(), shared.clone());
    let call = move |a: &[Datum], cx: &EvalContext| {
        let (user, rest) = if with_user { (Some(&a[0]), &a[1..]) } else { (None, a) };
        let who = user.map_or(Ok(Who::Owner), |u| role(u, cx, kind != Kind::Role))?;
        let found = target(kind, rest, cx, &names, &shared)?;
        let asked = rest.last().and_then(Datum::as_str).unwrap_or_default();
        let asked = asked.split(',').map(|p| privilege(p, privileges)).collect::<Result<Vec<_>, _>>()?;
        Ok(match (found, who) {
            (None, _) => Datum::Null,
            (Some(_), Who::Owner) => Datum::Bool(true),
            (Some(_), Who::Nobody) => Datum::Bool(false),
            (Some(system), Who::Public) => Datum::Bool(asked.iter().any(|p| public_may(kind, p, system))),
        })
    };
    let function =
        SessionFunction { args: types, result: Type::Bool, strict: true, stable: true, call: Arc::new(call) };
    Some(Found { function, session_bound: true })
}

/// Who is asked about.
enum Who {
    Owner,
    /// The pseudo-role.
    Public,
    /// An oid without a role.
    Nobody,
}

fn role(user: &Datum, cx: &EvalContext, public: bool) -> Result<Who, Error> {
    match user.as_str() {
        Some("public") if public => Ok(Who::Public),
        Some(name) if name == cx.session.current_user => Ok(Who::Owner),
        Some(name) => Err(undefined("role", name)),
        None if user.as_i64() == Some(i64::from(ROLE_OID)) => Ok(Who::Owner),
        None => Ok(Who::Nobody),
    }
}

fn undefined(kind: &str, name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist"))
}

/// One privilege of a list, without its option.
fn privilege<'p>(asked: &str, known: &[&'p str]) -> Result<&'p str, Error> {
    let asked = asked.trim();
    let upper = asked.to_ascii_uppercase();
    let plain = upper.strip_suffix(" WITH GRANT OPTION").or_else(|| upper.strip_suffix(" WITH ADMIN OPTION"));
    let plain = plain.unwrap_or(&upper);
    known
        .iter()
        .find(|k| **k == plain)
        .copied()
        .ok_or_else(|| Error::invalid_parameter(format!("unrecognized privilege type: \"{asked}\"")))
}

/// What everybody may do from the start. `system`: the table is one of the system's.
fn public_may(kind: Kind, privilege: &str, system: bool) -> bool {
    match kind {
        Kind::Table | Kind::Column => system && privilege == "SELECT",
        Kind::Schema => system && privilege == "USAGE",
        Kind::Database => privilege != "CREATE",
        Kind::Function | Kind::Type | Kind::Language => true,
        _ => false,
    }
}

/// Is there such a thing? `None`: no; and does it belong to the system?
fn target(
    kind: Kind,
    args: &[Datum],
    cx: &EvalContext,
    names: &Names,
    shared: &Arc<SessionShared>,
) -> Result<Option<bool>, Error> {
    let text = args[0].as_str();
    let oid = args[0].as_i64().and_then(|v| u32::try_from(v).ok()).unwrap_or(0);
    let known = |there: bool| there.then_some(false);
    Ok(match (kind, text) {
        (Kind::Table | Kind::Column | Kind::Sequence, _) => {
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
            Some(names.snapshot.name_of(oid).is_none())
        }
        (Kind::Schema, Some(name)) if names.has_schema(name) => Some(true),
        (Kind::Schema, Some(name)) => return Err(no_schema(name)),
        (Kind::Schema, None) => names.snapshot.schemas().any(|(_, o)| o == oid).then_some(true),
        (Kind::Database, Some(name)) if name == "template0" || names.database_oid(name).is_some() => {
            Some(false)
        }
        (Kind::Database, Some(name)) => {
            let message = format!("database \"{name}\" does not exist");
            return Err(Error::new(SqlState::INVALID_CATALOG_NAME, message));
        }
        (Kind::Database, None) => known(names.databases().iter().any(|(_, o)| *o == oid)),
        (Kind::Function, Some(text)) => {
            if !is_function(text, names, shared)? {
                let message = format!("function \"{text}\" does not exist");
                return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message));
            }
            Some(false)
        }
        (Kind::Type, Some(name)) => {
            let bare = name.trim().strip_prefix("pg_catalog.").unwrap_or(name);
            Some(Type::from_sql_name(bare).map(|_| false).ok_or_else(|| undefined("type", name))?)
        }
        (Kind::Type, None) => known(Type::from_oid_typmod(oid, -1).is_some()),
        (Kind::Language, Some("sql" | "plpgsql" | "c" | "internal")) => Some(false),
        (Kind::Language, Some(name)) => return Err(undefined("language", name)),
        (Kind::Tablespace, Some("pg_default" | "pg_global")) => Some(false),
        (Kind::Tablespace, Some(name)) => return Err(undefined("tablespace", name)),
        (Kind::Tablespace, None) => known(matches!(oid, 1663 | 1664)),
        (Kind::Wrapper, Some(name)) => return Err(undefined("foreign-data wrapper", name)),
        (Kind::Server, Some(name)) => return Err(undefined("server", name)),
        (Kind::Parameter, _) => Some(false),
        (Kind::Role, _) => role(&args[0], cx, false).map(|_| Some(false))?,
        (Kind::Function | Kind::Language | Kind::Wrapper | Kind::Server, None) => None,
    })
}

/// 42703 when the relation has no column of that name; false when it has none of that number.
fn has_column(oid: u32, relation: &str, column: &Datum, names: &Names) -> Result<bool, Error> {
    let columns: Vec<(&str, u32)> = match names.snapshot.table_by_oid(oid) {
        Some(e) => e.table.columns.iter().filter(|c| !c.hidden).map(|c| (c.name.as_str(), c.id)).collect(),
        None => {
            let system = names.db.virtual_tables().all().filter(|t| t.oid == oid);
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
        || super::functions::find(&name, &types, names, shared).is_some())
}
