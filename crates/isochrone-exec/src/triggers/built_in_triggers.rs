//! The trigger functions that are no routines. All fire before a row is written.

use isochrone_catalog::extensions::BuiltInTrigger;
use isochrone_plan::writes::triggers::BoundTrigger;
use isochrone_types::datum::are_identical;
use isochrone_types::{CastContext, Datum, Error, Settings, SqlState, Type, cast};

use crate::triggers::tsvector_trigger;

/// `update` has the old row and the positions of the columns that are set. False: the row is left out.
pub(crate) fn run(
    function: BuiltInTrigger,
    bound: &BoundTrigger,
    update: Option<(&[Datum], &[usize])>,
    new: &mut [Datum],
    settings: &Settings,
) -> Result<bool, Error> {
    let (old, set) = update.unzip();
    match function {
        BuiltInTrigger::SuppressRedundant => {
            let mut visible = bound.table.columns.iter().enumerate().filter(|(_, column)| !column.hidden);
            Ok(old.is_none_or(|old| visible.any(|(at, _)| !are_identical(&old[at..=at], &new[at..=at]))))
        }
        BuiltInTrigger::Tsvector | BuiltInTrigger::TsvectorByColumn => {
            tsvector_trigger::run(bound, new, set, settings).map(|()| true)
        }
        BuiltInTrigger::ModificationTime => set_time(bound, new, settings).map(|()| true),
    }
}

fn set_time(bound: &BoundTrigger, row: &mut [Datum], settings: &Settings) -> Result<(), Error> {
    let (table, name) = (&bound.table, bound.trigger.arguments.first().map_or("", String::as_str));
    let is_timestamp =
        |at: &usize| matches!(table.columns[*at].ty, Type::Timestamp(_) | Type::Timestamptz(_));
    let Some(at) = table.position_of(name).filter(is_timestamp) else {
        let message = format!("table \"{}\" has no timestamp column \"{name}\"", table.name);
        return Err(Error::new(SqlState::TRIGGERED_ACTION_EXCEPTION, message));
    };
    let (now, ty) = (Datum::Timestamptz(settings.transaction_time), table.columns[at].ty);
    row[at] = cast(now, &Type::Timestamptz(None), &ty, CastContext::Assignment, settings)?;
    Ok(())
}
