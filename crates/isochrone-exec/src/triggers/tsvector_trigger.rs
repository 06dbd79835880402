//! `tsvector_update_trigger` and `tsvector_update_trigger_column`, which compute a column from text columns.

use isochrone_catalog::extensions::BuiltInTrigger;
use isochrone_plan::writes::triggers::BoundTrigger;
use isochrone_syntax::name::Name;
use isochrone_types::search::text_search::TSVECTOR;
use isochrone_types::search::text_search::configuration::Document;
use isochrone_types::text::parse_text;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

/// Changes the new row. For an UPDATE, `set` has the positions of the columns that it sets; the vector stays
/// unless one of the texts is among them.
pub(crate) fn run(
    BoundTrigger { trigger, table, .. }: &BoundTrigger,
    row: &mut [Datum],
    set: Option<&[usize]>,
    settings: &Settings,
) -> Result<(), Error> {
    let [target, configuration, sources @ ..] = &trigger.arguments[..] else {
        return Err(Error::internal("a tsvector trigger lacks arguments"));
    };
    let column = |name: &String, types: &[Type]| match table.position_of(name) {
        Some(at) if types.contains(&table.columns[at].ty.base()) => Ok(at),
        Some(_) => Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("column \"{name}\" is not of type {}", types[0]),
        )),
        None => Err(Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))),
    };
    let target = column(target, &[TSVECTOR])?;
    let oid = if trigger.function == BuiltInTrigger::TsvectorByColumn as u32 {
        row[column(configuration, &[Type::Regconfig])?].clone()
    } else if Name::parse(configuration)?.schema.is_some() {
        parse_text(&Type::Regconfig, configuration, settings)?
    } else {
        let message = format!("text search configuration \"{configuration}\" must be named with its schema");
        return Err(Error::invalid_parameter(message));
    };
    let Datum::Oid(oid) = oid else {
        let message = format!("configuration column \"{configuration}\" must not be null");
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
    };
    let sources = sources.iter().map(|name| column(name, &[Type::Text, Type::Varchar(None), Type::Citext]));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    if set.is_none_or(|set| sources.iter().any(|at| set.contains(at))) {
        let mut document = Document::new(oid, settings)?;
        sources.iter().filter_map(|at| row[*at].as_str()).try_for_each(|text| document.add(text, false))?;
        row[target] = document.finish()?;
    }
    Ok(())
}
