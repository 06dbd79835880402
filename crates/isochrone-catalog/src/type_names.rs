//! The names of types and other objects as clients are shown them.

use isochrone_syntax::quote_ident;
use isochrone_types::Type;

use crate::descriptor::ExtensionDescriptor;
use crate::{Names, builtin};

/// The extension that a type, or that of its elements, came with.
pub fn extension_of(names: &Names, ty: Type) -> Option<&ExtensionDescriptor> {
    names.snapshot.extensions().find(|e| ty.extension() == Some(&e.name))
}

/// The name of a type that is not built in nor made by CREATE TYPE, qualified where the search path does not find it.
pub fn shown(names: &Names, oid: u32, typmod: i32) -> Option<String> {
    let Some(ty) = Type::from_oid_typmod(oid, typmod) else {
        return builtin::entry("pg_type", oid).map(|e| isochrone_syntax::quote_ident(e.text("typname")));
    };
    let extension = extension_of(names, ty).filter(|e| !names.schemas(true).contains(&&*e.schema))?;
    Some(format!("{}.{}", isochrone_syntax::quote_ident(&extension.schema), ty.sql_name()))
}

/// `format_type`.
pub fn format_type(
    names: &Names,
    settings: &isochrone_types::Settings,
    oid: u32,
    typmod: Option<i32>,
) -> String {
    let named = shown(names, oid, typmod.unwrap_or(-1)).or_else(|| {
        Type::from_oid(oid)
            .filter(|ty| ty.is_user_defined())
            .map(|_| settings.catalog.name(Type::Regtype, oid))
    });
    named.unwrap_or_else(|| crate::type_names::format_builtin(oid, typmod))
}

/// [`format_type`] for a built-in type.
pub fn format_builtin(oid: u32, typmod: Option<i32>) -> String {
    match Type::from_oid_typmod(oid, typmod.unwrap_or(-1)) {
        // Without quotes it would mean bit(1).
        Some(ty @ (Type::Bit(None) | Type::Array(Type::Bit(None)))) if typmod.is_some() => {
            ty.sql_name().replace("bit", "\"bit\"")
        }
        Some(Type::Char(None)) if typmod.is_none() => "character".to_string(),
        Some(Type::Array(Type::Char(None))) if typmod.is_some() => "bpchar[]".to_string(),
        Some(ty) => ty.sql_name().to_string(),
        None if oid == 0 => "-".to_string(),
        None => "???".to_string(),
    }
}

/// Name and argument types of a built-in function (for `regprocedure`) or operator.
pub fn signature(ty: Type, oid: u32) -> Option<(&'static str, Vec<u32>)> {
    match ty {
        Type::Regprocedure => {
            builtin::entry("pg_proc", oid).map(|f| (f.text("proname"), f.oids("proargtypes").collect()))
        }
        _ => builtin::entry("pg_operator", oid)
            .map(|o| (o.text("oprname"), vec![o.oid("oprleft"), o.oid("oprright")])),
    }
}

/// The text of a value of a `reg` type, such as `regclass`; `None` if no object has that oid.
pub fn object_name(names: &Names, ty: Type, oid: u32) -> Option<String> {
    match ty {
        Type::Regclass => {
            names.shown(oid).or_else(|| object_name(names, Type::Regtype, names.composite_at(oid)?.oid()))
        }
        Type::Regcollation => {
            crate::snapshot::collations::listed(&names.snapshot).get(&oid).map(|c| names.shown_collation(c))
        }
        Type::Regconfig => names.text_search_shown(crate::text_search::CONFIGURATION, oid),
        Type::Regdictionary => names.text_search_shown(crate::text_search::DICTIONARY, oid),
        Type::Regnamespace => names.schema_name(oid).map(quote_ident),
        Type::Regrole => names.role_name(oid).map(quote_ident),
        Type::Regproc if let Some(routine) = names.snapshot.routine_or_member(oid) => {
            Some(names.routine_name(&routine))
        }
        Type::Regproc => builtin::entry("pg_proc", oid).map(|f| names.function_shown(f)),
        Type::Regoper | Type::Regoperator if let Some(operator) = names.snapshot.objects.get(oid) => {
            let ([left, right], name) = (
                operator.definition.operands().map(|oid| names.operand_name(oid)),
                names.object_shown(operator),
            );
            Some(if ty == Type::Regoper { name } else { format!("{name}({left},{right})") })
        }
        Type::Regoper => signature(ty, oid).map(|(name, _)| name.to_owned()),
        Type::Regprocedure if let Some(routine) = names.snapshot.routine_or_member(oid) => {
            Some(names.signature(&routine))
        }
        Type::Regprocedure | Type::Regoperator => {
            let (name, args) = signature(ty, oid)?;
            let name = match ty {
                Type::Regprocedure => object_name(names, Type::Regproc, oid)?,
                _ => name.to_owned(),
            };
            let shown = |oid| {
                object_name(names, Type::Regtype, oid)
                    .or_else(|| Type::from_oid(oid).map(Type::base_sql_name))
                    .unwrap_or("NONE".to_owned())
            };
            Some(format!("{name}({})", args.into_iter().map(shown).collect::<Vec<_>>().join(",")))
        }
        _ if let Some(name) = shown(names, oid, -1) => Some(name),
        _ => {
            let ty = Type::from_oid(oid)?;
            let name = quote_ident(names.type_place(ty)?.1) + ty.element().map_or("", |_| "[]");
            Some(if names.is_type_visible(ty) {
                name
            } else {
                format!("{}.{name}", quote_ident(names.type_name(ty).0))
            })
        }
    }
}
