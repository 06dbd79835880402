//! Functions in the languages `c` and `internal` that give another name to a built-in function.
//!
//! Schemas use them to declare a stable function IMMUTABLE for an index. Each becomes a function in SQL.

use isochrone_catalog::routines::{Mode, Routine};
use isochrone_catalog::schemas::SYSTEM;
use isochrone_syntax::ast::RoutineOption;
use isochrone_syntax::quote_ident;
use isochrone_types::Error;

use crate::DdlContext;

/// The library, if any, and the symbol that PostgreSQL has for a function, and its name in SQL.
const SYMBOLS: &[(Option<&str>, &str, &str)] = &[
    (Some("unaccent"), "unaccent_dict", "unaccent"),
    (None, "array_to_text", "array_to_string"),
    (None, "array_to_text_null", "array_to_string"),
    (None, "text_concat", "concat"),
    (None, "text_concat_ws", "concat_ws"),
    (None, "timestamp_to_char", "to_char"),
    (None, "timestamptz_to_char", "to_char"),
];

/// The options of the equivalent SQL function, if these name one of the symbols.
pub(super) fn in_sql(
    ctx: &DdlContext<'_>,
    routine: &Routine,
    options: &[RoutineOption],
) -> Result<Option<Vec<RoutineOption>>, Error> {
    let is_in = |language: &str| options.contains(&RoutineOption::Language(language.to_owned()));
    let named = options.iter().find_map(|option| match option {
        RoutineOption::As(symbol, None) if is_in("internal") => Some((None, symbol.as_str())),
        RoutineOption::As(file, Some(symbol)) if is_in("c") => {
            Some((Some(file.trim_start_matches("$libdir/")), symbol.as_str()))
        }
        _ => None,
    });
    let Some((library, _, function)) = SYMBOLS.iter().find(|known| named == Some((known.0, known.1))) else {
        return Ok(None);
    };
    let names = ctx.names();
    if !names.is_superuser() {
        names.require_attribute("superuser", "define a function in this language")?;
    }
    let schema = library.and_then(|name| names.snapshot.extension_named(name)).map_or(SYSTEM, |e| &e.schema);
    let inputs = routine.parameters.iter().filter(|parameter| parameter.mode.is_input()).zip(1..);
    let arguments = Vec::from_iter(inputs.map(|(parameter, n)| match parameter.mode {
        Mode::Variadic => format!("VARIADIC ${n}"),
        _ => format!("${n}"),
    }));
    let body = format!("SELECT {}.{function}({})", quote_ident(schema), arguments.join(", "));
    let translated = options.iter().map(|option| match option {
        RoutineOption::Language(_) => RoutineOption::Language("sql".to_owned()),
        RoutineOption::As(..) => RoutineOption::As(body.clone(), None),
        other => other.clone(),
    });
    Ok(Some(translated.collect()))
}
