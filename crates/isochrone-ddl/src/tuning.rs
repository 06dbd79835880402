//! Clauses that tune PostgreSQL's heap and statistics. They are checked as it would, and tune nothing here.

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

/// A higher statistics target is lowered to this, as in PostgreSQL.
const STATISTICS_MAX: i32 = 10_000;

fn only(given: Option<&str>, kind: &str, known: &str) -> Result<(), Error> {
    match given.filter(|name| *name != known) {
        Some(name) => {
            Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist")))
        }
        None => Ok(()),
    }
}

/// There is one tablespace.
pub fn check_tablespace(name: Option<&str>) -> Result<(), Error> {
    only(name, "tablespace", "pg_default")
}

/// There is one access method for tables.
pub(crate) fn check_method(name: Option<&str>) -> Result<(), Error> {
    only(name, "access method", "heap")
}

/// A statistics target, unless it is the default.
pub(crate) fn statistics(target: i32) -> Result<Option<u32>, Error> {
    if target < -1 {
        return Err(Error::invalid_parameter(format!("statistics target {target} is too low")));
    }
    Ok(target.min(STATISTICS_MAX).try_into().ok())
}

/// A kind of storage as `attstorage` writes it.
pub(crate) fn storage(name: &str) -> Result<u8, Error> {
    match name.to_ascii_lowercase().as_str() {
        "plain" => Ok(b'p'),
        "external" => Ok(b'e'),
        "extended" => Ok(b'x'),
        "main" => Ok(b'm'),
        "default" => Ok(0),
        _ => Err(Error::invalid_parameter(format!("invalid storage type \"{name}\""))),
    }
}

/// A method of compression as `attcompression` writes it.
pub(crate) fn compression(name: &str) -> Result<u8, Error> {
    match name {
        "pglz" => Ok(b'p'),
        "lz4" => Ok(b'l'),
        "default" => Ok(0),
        _ => Err(Error::invalid_parameter(format!("invalid compression method \"{name}\""))),
    }
}

/// CLUSTER ON, or SET WITHOUT CLUSTER.
pub(crate) fn cluster(
    _ctx: &mut DdlContext<'_>,
    table: &TableDescriptor,
    index: Option<&str>,
) -> Result<(), Error> {
    if let Some(name) = index.filter(|name| !table.named_indexes().any(|i| i.name == *name)) {
        let message = format!("index \"{name}\" for table \"{}\" does not exist", table.name);
        return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
    }
    Ok(())
}

/// ALTER INDEX .. SET STATISTICS. Columns count from 1.
pub(crate) fn key_statistics(
    ctx: &mut DdlContext<'_>,
    oid: u32,
    id: u32,
    column: u16,
    target: i32,
) -> Result<(), Error> {
    let (table, at) = (ctx.table(oid)?, usize::from(column) - 1);
    statistics(target)?;
    for index in table.named_indexes().filter(|index| index.id == id) {
        if at >= index.column_ids().count() {
            let message = format!("column number {column} of relation \"{}\" does not exist", index.name);
            return Err(Error::new(SqlState::UNDEFINED_COLUMN, message));
        }
        if index.expression(at).is_none() {
            return Err(Error::unsupported("a statistics target for an index column that is no expression"));
        }
    }
    Ok(())
}
