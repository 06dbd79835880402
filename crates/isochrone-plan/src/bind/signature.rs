//! Reads the signature of a routine, such as `f(int, t.a%TYPE)`, and finds what it names.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::routines::{Declared, Mode, PSEUDO_TYPES, Parameter, Routine};
use isochrone_syntax::lexer::Lexer;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use crate::bind::types::type_from_text;

/// As in PostgreSQL; more are 54023.
const PARAMETERS_MAX: usize = 100;

/// A routine as a statement names it.
#[derive(Clone, Debug)]
pub struct Reference {
    /// `function`, `procedure` or `routine`.
    pub kind: &'static str,
    /// Its name.
    pub name: Name,
    /// Its parameters with their types as text, if the statement lists them.
    pub parameters: Option<Vec<Parameter<String>>>,
}

/// Reads a routine's name and its optional list of parameters.
pub fn reference(t: &mut Lexer, kind: &'static str) -> Result<Reference, Error> {
    let name = t.name()?;
    let parameters = if t.is("(") { Some(t.bracketed(parameter)?) } else { None };
    if parameters.iter().flatten().filter(|p| p.mode.is_input()).count() > PARAMETERS_MAX {
        return Err(Error::new(
            SqlState::TOO_MANY_ARGUMENTS,
            format!("functions cannot have more than {PARAMETERS_MAX} arguments"),
        ));
    }
    Ok(Reference { kind, name, parameters })
}

fn parameter(t: &mut Lexer) -> Result<Parameter<String>, Error> {
    const MODES: [(&str, Mode); 5] = [
        ("in out", Mode::InOut),
        ("inout", Mode::InOut),
        ("in", Mode::In),
        ("out", Mode::Out),
        ("variadic", Mode::Variadic),
    ];
    /// After the first word of a type.
    const GOES_ON: [&str; 6] = ["precision", "varying", "with", "without", "array", "default"];
    let mode = |t: &mut Lexer| MODES.iter().find(|m| t.eat(m.0)).map(|m| m.1);
    let first = mode(t);
    let named =
        t.ident_at(t.at + 1).is_some() && !t.is("interval") && !GOES_ON.iter().any(|w| t.is_at(t.at + 1, w));
    let name = if named { t.ident()? } else { String::new() };
    let mode = first.or_else(|| mode(t)).unwrap_or(Mode::In);
    let ty = t.until(&[",", "default", "="])?.to_owned();
    let default = if t.eat("default") || t.eat("=") { Some(t.until(&[","])?.to_owned()) } else { None };
    Ok(Parameter { name, mode, ty, default })
}

/// The name of a type, `table%ROWTYPE`, or `table.column%TYPE`.
pub fn declared_type(
    text: &str,
    names: &Names,
    settings: &isochrone_types::Settings,
) -> Result<Declared, Error> {
    let t = &mut Lexer::new(text);
    let mut parts = t.list(".", Lexer::ident)?;
    if t.is_done()
        && let Some(pseudo) = PSEUDO_TYPES.iter().find(|p| parts == [p.1] || parts == ["pg_catalog", p.1])
    {
        return Ok(pseudo.0);
    }
    if t.is_done()
        && ["event_trigger", "anyrange", "anymultirange", "anycompatiblerange", "internal", "cstring"]
            .iter()
            .any(|name| parts == [*name])
    {
        return Err(Error::unsupported(format!("type {text} in a routine")));
    }
    let Some(attribute) = t.eat_any(&["% type", "% rowtype"]) else {
        return type_from_text(text, names).map(Declared::Type);
    };
    t.end()?;
    let column = parts.pop_if(|_| attribute == "% type");
    let table = Name::from_parts(parts)?;
    names.require_usage(&table)?;
    let row = names.find_type(&table).ok_or_else(|| names.missing(&table))?;
    let Some(column) = column else { return Ok(Declared::Type(row)) };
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
pub fn bare_type(text: &str, names: &Names, settings: &isochrone_types::Settings) -> Result<Declared, Error> {
    settings.interrupt.check()?;
    declared_type(text, names, settings)
        .map(|declared| if let Declared::Type(ty) = declared { Declared::Type(ty.base()) } else { declared })
}

/// 42883 when there is no such routine, 42725 when there are several.
pub fn find(
    reference: &Reference,
    names: &Names,
    settings: &isochrone_types::Settings,
) -> Result<Arc<Routine>, Error> {
    let Reference { kind, name, parameters } = reference;
    names.require_usage(name)?;
    let (mut found, mut shown) = (names.routines(name), name.to_string());
    let is_of_kind = |r: &Routine| *kind == "routine" || r.kind() == *kind;
    if let Some(parameters) = parameters {
        let types = parameters
            .iter()
            .filter(|p| p.mode.is_input())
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
        [_] => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{shown} is not a {kind}"))),
        _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("{kind} name \"{name}\" is not unique"))),
    }
}

/// [`find`], for the text of a name and perhaps its parameters.
pub fn find_written(
    kind: &'static str,
    text: &str,
    names: &Names,
    settings: &isochrone_types::Settings,
) -> Result<Arc<Routine>, Error> {
    let t = &mut Lexer::new(text);
    let reference = crate::bind::signature::reference(t, kind)?;
    t.end().and_then(|()| find(&reference, names, settings))
}
