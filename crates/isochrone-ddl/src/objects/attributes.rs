//! The attributes of an operator or an aggregate, and the functions that such definitions name.

use std::sync::Arc;

use isochrone_catalog::builtin;
use isochrone_catalog::routines::{Declared, Routine, Shape};
use isochrone_syntax::ast::DefinedAttribute;
use isochrone_syntax::name::Name;
use isochrone_types::output::Notice;
use isochrone_types::{Error, SqlState, Type, function};

use crate::DdlContext;

/// Of attributes with the same name, the last counts.
#[derive(Clone, Copy)]
pub(crate) struct Attributes<'a>(&'a [DefinedAttribute]);

impl<'a> Attributes<'a> {
    /// As in PostgreSQL, a name that is not among the words of `known` is only a warning.
    pub fn new(ctx: &mut DdlContext<'_>, kind: &str, known: &str, all: &'a [DefinedAttribute]) -> Self {
        for unknown in all.iter().filter(|a| known.split(' ').all(|name| name != a.name)) {
            let message = format!("{kind} attribute \"{}\" not recognized", unknown.name);
            ctx.notices.push(Notice::new("WARNING", "42601", message));
        }
        Attributes(all)
    }

    /// Some attributes have an old spelling that ends in `1`.
    pub fn get(self, name: &str) -> Option<&'a DefinedAttribute> {
        let has_old_spelling = matches!(name, "sfunc" | "stype" | "initcond");
        self.0.iter().rfind(|a| a.name == name || has_old_spelling && a.name.strip_suffix('1') == Some(name))
    }

    pub fn flag(self, name: &str) -> Result<bool, Error> {
        self.get(name).map_or(Ok(false), DefinedAttribute::boolean)
    }

    /// The letter of the word that is given. The first is the default.
    pub fn choice(self, name: &str, words: &[(&str, u8)]) -> Result<u8, Error> {
        let given = self.get(name).map(DefinedAttribute::text).transpose()?;
        let found = words.iter().find(|(word, _)| given.as_ref().is_none_or(|given| given == word));
        let all = || Vec::from_iter(words.iter().map(|(word, _)| word.to_ascii_uppercase())).join(", ");
        found
            .map(|(_, letter)| *letter)
            .ok_or_else(|| Error::syntax(format!("{name} must be one of {}", all())))
    }
}

/// 42883.
pub(crate) fn no_function(ctx: &DdlContext<'_>, name: &Name, types: &[Declared]) -> Error {
    // Most functions of extensions have no oids to store.
    let given = Vec::from_iter(types.iter().map(|ty| ty.or(Type::Void)));
    if let Some(extension) = function::extension_of(&name.name)
        && function::resolve_function(&name.name, &given).is_ok()
    {
        return Error::unsupported(format!(
            "function {name} of {extension} in an aggregate, operator or cast"
        ))
        .with_hint("Name an SQL function that calls it.");
    }
    let types = Vec::from_iter(types.iter().map(|ty| ctx.names().declared_name(*ty))).join(", ");
    Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {name}({types}) does not exist"))
}

/// The function, built in or not, that is declared with just these types.
pub(crate) fn exact_function(
    ctx: &DdlContext<'_>,
    name: &Name,
    types: &[Declared],
) -> Result<Arc<Routine>, Error> {
    ctx.names().require_usage(name)?;
    let mut all = ctx.names().plain_functions(name).into_iter();
    all.find(|f| f.inputs().map(Declared::oid).eq(types.iter().map(|ty| ty.oid())))
        .ok_or_else(|| no_function(ctx, name, types))
}

/// Whether a value of one type is also one of the other, without a conversion.
pub(crate) fn is_binary_coercible(ctx: &DdlContext<'_>, from: Declared, to: Declared) -> bool {
    let plain = ctx.settings.catalog.plain(from.or(Type::Void)).unwrap_or(Type::Void);
    let is_listed = |c: builtin::Entry| {
        (c.oid("castsource"), c.oid("casttarget"), c.text("castmethod"), c.text("castcontext"))
            == (plain.oid(), to.oid(), "b", "i")
    };
    match to {
        _ if from == to => true,
        Declared::Anything | Declared::Any(Shape::Element, _) => true,
        Declared::Any(Shape::Array, _) => from.element().is_some(),
        Declared::Any(Shape::NonArray, _) => from.element().is_none(),
        Declared::Any(Shape::Enum, _) => matches!(plain, Type::Enum(_)),
        Declared::Any(Shape::Range, _) => matches!(plain, Type::Range(_)),
        Declared::Any(Shape::Multirange, _) => matches!(plain, Type::Multirange(_)),
        Declared::Type(Type::Record) => plain.is_row(),
        _ => plain.oid() == to.oid() || builtin::entries("pg_cast").any(is_listed),
    }
}
