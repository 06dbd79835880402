//! Type names of the parser's tree to types. Shared with DDL.

use isochrone_catalog::schemas::SYSTEM;
use isochrone_catalog::{Names, builtin};
use isochrone_syntax::ast::TypeName;
use isochrone_syntax::name::Name;
use isochrone_syntax::parser::parse_type;
use isochrone_types::scalars::bits::BITS_MAX;
use isochrone_types::types::SECOND_DIGITS_MAX;
use isochrone_types::{Error, IntervalModifier, SqlState, Type};

/// Longest varchar and char, as in PostgreSQL.
const CHARACTERS_MAX: i64 = 10_485_760;
/// Longest text that is read as the name of a type while a statement runs.
const NAME_BYTES_MAX: usize = 64 << 10;

/// The built-in type a name means; 42704 when there is none, 0A000 for PostgreSQL's types that we lack.
pub fn data_type(t: &TypeName) -> Result<Type, Error> {
    with_bounds(built_in_element(t)?, t)
}

/// As [`data_type`], with the types that users have defined. A domain stays one.
pub fn resolve_declared(t: &TypeName, names: &Names) -> Result<Type, Error> {
    with_bounds(declared_element(t, names)?, t)
}

/// The type that a text names.
pub fn type_from_text(text: &str, names: &Names) -> Result<Type, Error> {
    resolve_declared(&parsed(text)?, names)
}

/// The value of a `regtype`. It may be a pseudo-type, or a type of PostgreSQL that has no values here.
pub fn type_oid(text: &str, names: &Names) -> Result<u32, Error> {
    let t = parsed(text)?;
    resolve_declared(&t, names).map(Type::oid).or_else(|error| {
        let oid = listed(&t.name).map(|entry| entry.oid(if t.is_array { "typarray" } else { "oid" }));
        oid.filter(|oid| *oid != 0 && t.modifiers.is_empty()).ok_or(error)
    })
}

fn parsed(text: &str) -> Result<TypeName, Error> {
    if text.len() > NAME_BYTES_MAX || text.trim().is_empty() {
        return Err(Error::syntax(format!("invalid type name \"{text:.64}\"")));
    }
    parse_type(text).map_err(|mut error| {
        // It is no position in the statement.
        error.position = None;
        error
    })
}

/// PostgreSQL's built-in type of this name.
fn listed(name: &Name) -> Option<builtin::Entry> {
    let entry = builtin::entries("pg_type").find(|t| t.text("typname") == name.name);
    entry.filter(|_| name.schema.as_deref().is_none_or(|schema| schema == SYSTEM))
}

/// `refcursor`, if the name means it. Casts may have that type, but columns may not.
pub(super) fn cursor_type(t: &TypeName) -> Option<Type> {
    let is_meant = listed(&t.name)?.oid("oid") == Type::REFCURSOR.oid();
    (is_meant && !t.is_array && t.modifiers.is_empty()).then_some(Type::REFCURSOR)
}

/// The element type, or its array if the name has square brackets.
pub(super) fn with_bounds(element: Type, t: &TypeName) -> Result<Type, Error> {
    if t.is_array {
        Ok(super::containers::array_over(element)?.with_typmod(element.typmod()))
    } else {
        Ok(element)
    }
}

/// [`resolve_declared`] without regard to square brackets.
pub(super) fn declared_element(t: &TypeName, names: &Names) -> Result<Type, Error> {
    let ty = match built_in_element(t) {
        Ok(ty) if !hides_built_in(&t.name, names) => return Ok(ty),
        built_in => match names.find_type(&t.name) {
            Some(ty) => ty,
            None => return built_in,
        },
    };
    names.require_usage(&t.name)?;
    if names.registry().row_parts(ty.element().unwrap_or(ty)).is_some() {
        let version = isochrone_base::version::POSTGRES_18;
        isochrone_types::upgrade::require(&**names.db.store(), version, "the row type of a system table")?;
    }
    modified(ty, t)
}

/// Did cluster version 2 lack this built-in type? In its stored texts, the name means a user's type.
pub(super) fn is_new(ty: Type) -> bool {
    ty.since() >= isochrone_base::version::SCHEMA_FEATURES
}

/// Does a user's type go before a built-in one of this name? Those of extensions stand last on the path.
pub(super) fn hides_built_in(name: &Name, names: &Names) -> bool {
    if names.origin.is_some() {
        return Type::from_sql_name(&name.name).is_some_and(is_new);
    }
    if Type::from_sql_name(&name.name).is_some_and(|ty| ty.extension().is_some()) {
        return names.find_type(name).is_some();
    }
    let may_be_later = names.snapshot.temporary.is_some() || names.path.iter().any(|s| s == SYSTEM);
    let has_type = |schema| names.type_in(schema, &name.name).is_some();
    may_be_later
        && name.schema.is_none()
        && names.schemas(true).into_iter().take_while(|s| *s != SYSTEM).any(has_type)
}

/// [`data_type`] without regard to square brackets.
pub(super) fn built_in_element(t: &TypeName) -> Result<Type, Error> {
    let ty = match (t.name.schema.as_deref(), &*t.name.name) {
        // These domains stand for their base types.
        (Some("information_schema"), "sql_identifier") => Some(Type::Name),
        (Some("information_schema"), "character_data" | "yes_or_no") => Some(Type::Varchar(None)),
        (Some("information_schema"), "cardinal_number") => Some(Type::Int4),
        (None | Some(SYSTEM), "char") => Some(Type::InternalChar),
        (None | Some(SYSTEM), name) => Type::from_sql_name(name),
        // What an extension brings may be named by any schema.
        (_, name) => Type::from_sql_name(name).filter(|ty| ty.extension().is_some()),
    };
    let missing = || match listed(&t.name) {
        Some(_) => Error::unsupported(format!("type {}", t.name.name)),
        None => Error::new(SqlState::UNDEFINED_OBJECT, format!("type \"{}\" does not exist", t.name.parts)),
    };
    modified(ty.ok_or_else(missing)?, t)
}

/// The type with the modifiers that its name has.
fn modified(ty: Type, t: &TypeName) -> Result<Type, Error> {
    let numbers =
        t.modifiers.iter().map(|m| m.trim().parse().map_err(|_| Error::invalid_input("integer", m)));
    let numbers: Vec<i64> = numbers.collect::<Result<_, _>>()?;
    // More digits behind the seconds' point than there are mean all.
    let digits = |precision: i64| precision.min(SECOND_DIGITS_MAX.into()) as u8;
    Ok(match (ty, &numbers[..]) {
        (Type::Interval(_), [] | [(0..)]) => {
            Type::Interval(IntervalModifier::new(t.fields, numbers.first().copied().map(digits)))
        }
        (_, []) => ty,
        (Type::Packed(kind), _) if kind.has_dimensions() => {
            isochrone_types::search::vector::with_modifiers(kind, &numbers)?
        }
        (Type::Numeric(_), &[precision]) => numeric(precision, 0)?,
        (Type::Numeric(_), &[precision, scale]) => numeric(precision, scale)?,
        (Type::Time(_) | Type::Timetz(_) | Type::Timestamp(_) | Type::Timestamptz(_), &[p @ (0..)]) => {
            ty.with_typmod(digits(p).into())
        }
        (Type::Bit(_), &[n]) => Type::Bit(length("bit", n, BITS_MAX as i64)?),
        (Type::Varbit(_), &[n]) => Type::Varbit(length("varbit", n, BITS_MAX as i64)?),
        (Type::Char(_), &[n]) => Type::Char(length("char", n, CHARACTERS_MAX)?),
        (Type::Varchar(_), &[n]) => Type::Varchar(length("varchar", n, CHARACTERS_MAX)?),
        _ if builtin::entry("pg_type", ty.oid()).is_some_and(|entry| entry.oid("typmodin") != 0) => {
            return Err(Error::invalid_parameter("invalid type modifier"));
        }
        _ => return Err(Error::syntax(format!("type modifier is not allowed for type \"{}\"", t.name.name))),
    })
}

fn length(what: &str, n: i64, max: i64) -> Result<Option<u32>, Error> {
    match n {
        ..=0 => Err(Error::invalid_parameter(format!("length for type {what} must be at least 1"))),
        _ if n > max => Err(Error::invalid_parameter(format!("length for type {what} cannot exceed {max}"))),
        _ => Ok(Some(n as u32)),
    }
}

fn numeric(p: i64, s: i64) -> Result<Type, Error> {
    if !(1..=1000).contains(&p) {
        return Err(Error::invalid_parameter(format!("NUMERIC precision {p} must be between 1 and 1000")));
    }
    if !(-1000..=1000).contains(&s) {
        return Err(Error::invalid_parameter(format!("NUMERIC scale {s} must be between -1000 and 1000")));
    }
    Ok(Type::Numeric(Some((p as u16, s as i16))))
}
