//! The functions that take a type: `pg_input_is_valid`, `pg_input_error_info`, `pg_basetype` and `to_regtypemod`.

use std::sync::Arc;

use isochrone_catalog::Names;
use isochrone_catalog::registry::Found;
use isochrone_plan::bind::types::type_from_text;
use isochrone_types::function::sets::records;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, EvalContext, SqlState, Type};

use crate::functions::{found, oid};

/// Why the first argument is no value of the type that the second names. Errors that say nothing of the text are raised.
fn input_error(a: &[Datum], names: &Names, c: &EvalContext) -> Result<Option<Error>, Error> {
    let [text, name] = [&a[0], &a[1]].map(|argument| argument.as_str().unwrap_or_default());
    let declared = type_from_text(name, names)?;
    let value = parse_text(&names.plain(declared)?, text, c.settings);
    match value.and_then(|value| c.settings.catalog.check(&value, declared, c.settings)) {
        Ok(()) => Ok(None),
        Err(error) if matches!(&error.sqlstate.code()[..2], "22" | "23" | "3F" | "42" | "54") => {
            Ok(Some(error))
        }
        Err(error) => Err(error),
    }
}

/// The one row of `pg_input_error_info`, in an array.
fn error_row(error: Option<Error>, c: &EvalContext) -> Result<Datum, Error> {
    let texts = error.map_or([const { None }; 4], |e| {
        [Some(e.message.clone()), e.detail.clone(), e.hint.clone(), Some(e.sqlstate.code().to_owned())]
    });
    records(vec![texts.map(Datum::from).into()], c.settings)
}

fn base_type(mut ty: Type, names: &Names) -> Type {
    while let Some(value) = names.domain_value(ty) {
        ty = value.declared();
    }
    ty
}

pub(crate) fn find(name: &str, arguments: usize, names: &Names) -> Option<Found> {
    type Code = fn(&[Datum], &Names, &EvalContext) -> Result<Datum, Error>;
    let (args, result, code): (_, _, Code) = match (name, arguments) {
        ("pg_input_is_valid", 2) => {
            (vec![Type::Text; 2], Type::Bool, |a, names, c| Ok(input_error(a, names, c)?.is_none().into()))
        }
        ("pg_input_error_info", 2) => (vec![Type::Text; 2], Type::Array(&Type::Record), |a, names, c| {
            error_row(input_error(a, names, c)?, c)
        }),
        ("pg_basetype", 1) => (vec![Type::Regtype], Type::Regtype, |a, names, _| {
            let listed = isochrone_catalog::builtin::entry("pg_type", oid(&a[0])).map(|_| oid(&a[0]));
            let known = Type::from_oid(oid(&a[0]))
                .filter(|ty| !ty.is_user_defined() || names.type_place(*ty).is_some());
            Ok(listed.or(known.map(|ty| base_type(ty, names).oid())).map(Datum::Oid).into())
        }),
        ("to_regtypemod", 1) => (vec![Type::Text], Type::Int4, |a, names, _| {
            match type_from_text(a[0].as_str().unwrap_or_default(), names) {
                Err(e)
                    if [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME].contains(&e.sqlstate) =>
                {
                    Ok(Datum::Null)
                }
                ty => Ok(Datum::Int4(ty?.typmod())),
            }
        }),
        _ => return None,
    };
    let names = names.clone();
    found(args, result, true, false, Arc::new(move |a, c| code(a, &names, c)))
}
