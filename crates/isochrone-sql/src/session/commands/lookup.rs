//! Finds the tables that a utility statement names.

use std::sync::Arc;

use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::{Found, Names, Object};
use isochrone_syntax::name::Name;
use isochrone_types::{Error, SqlState};

/// The table of that name in this session's catalog.
pub(crate) fn table_named(names: &Names, name: &Name) -> Result<Arc<TableDescriptor>, Error> {
    names.require_usage(name)?;
    match names.get(name)? {
        Found::Stored(Object::Table(oid)) => names
            .snapshot
            .table_by_oid(oid)
            .map(|e| e.table.clone())
            .ok_or_else(|| Error::internal("a name without its table")),
        Found::Computed(_) => Err(Error::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            format!("permission denied: \"{}\" is a system catalog", name.name),
        )),
        Found::Stored(_) => {
            Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", name.name)))
        }
    }
}

/// The stored tables among those named; tables of the system have no statistics.
pub(crate) fn tables_named(names: &Names, wanted: &[Name]) -> Result<Vec<Arc<TableDescriptor>>, Error> {
    let is_stored = |n: &&Name| !matches!(names.find(n), Ok(Some(Found::Computed(_))));
    wanted.iter().filter(is_stored).map(|n| table_named(names, n)).collect()
}
