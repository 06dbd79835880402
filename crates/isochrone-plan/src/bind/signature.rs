//! Finds what the signature of a routine names, such as `f(int, t.a%TYPE)`.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::routines::{Declared, Mode, PSEUDO_TYPES, Routine};
use isochrone_syntax::ast::{self, DeclaredType, ParameterMode};
use isochrone_syntax::name::Name;
use isochrone_syntax::parser::{Parser, parse_with};
use isochrone_types::{Error, Settings, SqlState, Type};

use crate::bind::types::resolve_declared;

/// As in PostgreSQL; more are 54023.
const PARAMETERS_MAX: usize = 100;

/// The mode of a parameter as the catalog has it.
pub fn mode(written: ParameterMode) -> Mode {
    match written {
        ParameterMode::In => Mode::In,
        ParameterMode::Out => Mode::Out,
        ParameterMode::InOut => Mode::InOut,
        ParameterMode::Variadic => Mode::Variadic,
    }
}

/// 54023 if a routine cannot have so many parameters.
pub fn check_count(parameters: &[ast::RoutineParameter]) -> Result<(), Error> {
    if parameters.iter().filter(|p| mode(p.mode).is_input()).count() > PARAMETERS_MAX {
        let message = format!("functions cannot have more than {PARAMETERS_MAX} arguments");
        return Err(Error::new(SqlState::TOO_MANY_ARGUMENTS, message));
    }
    Ok(())
}

/// `table%ROWTYPE`.
pub fn row_type(table: &Name, names: &Names) -> Result<Type, Error> {
    names.require_usage(table)?;
    names.find_type(table).ok_or_else(|| names.missing(table))
}

/// The array for `%TYPE[]` or `%ROWTYPE[]`. That of an array is the same type.
pub fn array_type(element: Type) -> Result<Type, Error> {
    Ok(super::containers::array_over(element)?.with_typmod(element.typmod()))
}

/// A type, a pseudo-type, or `table.column%TYPE`.
pub fn declared_type(written: &DeclaredType, names: &Names, settings: &Settings) -> Result<Declared, Error> {
    let mut parts: Vec<String> = match written {
        DeclaredType::OfColumn(parts) => parts.iter().map(|part| part.value.clone()).collect(),
        DeclaredType::Named(t) => {
            let is_plain = !t.is_array
                && t.modifiers.is_empty()
                && t.name.schema.as_deref().is_none_or(|schema| schema == ast::PG_CATALOG);
            return match PSEUDO_TYPES.iter().find(|pseudo| is_plain && pseudo.1 == t.name.name) {
                // Earlier releases left this name to users.
                Some((Declared::Internal, ..)) if let Ok(ty) = resolve_declared(t, names) => {
                    Ok(Declared::Type(ty))
                }
                Some(pseudo) => Ok(pseudo.0),
                None => resolve_declared(t, names).map(Declared::Type),
            };
        }
    };
    let column = parts.pop().unwrap_or_default();
    let table = Name::from_parts(parts)?;
    let row = row_type(&table, names)?;
    let missing = || {
        Error::new(
            SqlState::UNDEFINED_COLUMN,
            format!("column \"{column}\" of relation \"{table}\" does not exist"),
        )
    };
    settings
        .catalog
        .fields(row)?
        .iter()
        .find(|f| *f.0 == *column)
        .map(|f| Declared::Type(f.1))
        .ok_or_else(missing)
}

/// Parameters and results have no modifiers.
pub fn bare_type(written: &DeclaredType, names: &Names, settings: &Settings) -> Result<Declared, Error> {
    settings.interrupt.check()?;
    declared_type(written, names, settings)
        .map(|declared| if let Declared::Type(ty) = declared { Declared::Type(ty.base()) } else { declared })
}

/// 42883 when there is no such routine, 42725 when there are several.
/// `kind` is `function`, `procedure`, `aggregate` or `routine`.
pub fn find(
    kind: &str,
    routine: &ast::RoutineName,
    names: &Names,
    settings: &Settings,
) -> Result<Arc<Routine>, Error> {
    let (name, parameters) = (&routine.name.parts, &routine.parameters);
    names.require_usage(name)?;
    let (mut found, mut shown) = (names.routines(name), name.to_string());
    let is_of_kind =
        |r: &Routine| kind == "routine" || r.kind() == kind || kind == "aggregate" && r.aggregate.is_some();
    if let Some(parameters) = parameters {
        check_count(parameters)?;
        let types = parameters
            .iter()
            .filter(|p| mode(p.mode).is_input())
            .map(|p| bare_type(&p.ty, names, settings))
            .collect::<Result<Vec<_>, _>>()?;
        found.retain(|r| {
            r.inputs().eq(types.iter().copied())
                || r.procedure && r.parameters.iter().map(|p| &p.ty).eq(&types)
        });
        shown +=
            &format!("({})", types.iter().map(|ty| names.declared_name(*ty)).collect::<Vec<_>>().join(", "));
    } else {
        found.retain(|r| is_of_kind(r));
    }
    match &found[..] {
        [] => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("{kind} {shown} does not exist"))),
        [only] if is_of_kind(only) => Ok(only.clone()),
        [_] => Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("{shown} is not {} {kind}", if kind == "aggregate" { "an" } else { "a" }),
        )),
        _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("{kind} name \"{name}\" is not unique"))),
    }
}

/// [`find`], for the text of a name and perhaps its parameters.
pub fn find_written(
    kind: &'static str,
    text: &str,
    names: &Names,
    settings: &Settings,
) -> Result<Arc<Routine>, Error> {
    find(kind, &*parse_with(text, Parser::routine_name)?, names, settings)
}
