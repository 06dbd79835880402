//! Finds the built-in function that a new trigger names, and checks how it is fired.

use isochrone_base::version::SCHEMA_FEATURES;
use isochrone_catalog::extensions::BuiltInTrigger::{self, *};
use isochrone_catalog::routines::{Event, Timing, Trigger};
use isochrone_catalog::schemas::SYSTEM;
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

/// Its oid. A user's function of that name goes first, as in earlier releases, except for a trigger of text
/// search that has arguments.
pub(super) fn find(ctx: &DdlContext<'_>, name: &Name, trigger: &Trigger) -> Result<Option<u32>, Error> {
    let is_available = |function: &BuiltInTrigger| match function.extension() {
        Some(extension) => ctx.catalog().extension_named(extension).is_some(),
        None => name.schema.as_deref().is_none_or(|schema| schema == SYSTEM),
    };
    let found = BuiltInTrigger::ALL.into_iter().find(|function| function.name() == name.name);
    let Some(function) = found.filter(is_available) else { return Ok(None) };
    let (is_search, arguments) = (matches!(function, Tsvector | TsvectorByColumn), trigger.arguments.len());
    if (!is_search || arguments == 0) && !ctx.names().routines(name).is_empty() {
        return Ok(None);
    }
    ctx.require_version(SCHEMA_FEATURES, function.name())?;
    let precedes_write = trigger.timing == Timing::Before && trigger.row && !trigger.is_on(Event::Delete);
    let fault = match function {
        _ if is_search && !precedes_write => "must be fired BEFORE INSERT or UPDATE, for each row",
        _ if is_search && arguments < 3 => "takes a tsvector column, a configuration, and text columns",
        SuppressRedundant | ModificationTime if !precedes_write || trigger.is_on(Event::Insert) => {
            "must be fired BEFORE UPDATE, for each row"
        }
        ModificationTime if arguments != 1 => "takes one column",
        _ => return Ok(Some(function as u32)),
    };
    Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, format!("{} {fault}", function.name())))
}
