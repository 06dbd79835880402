//! Adds to a serialization failure (40001) what only the session knows: the table, and why the level applied.

use isochrone_base::keyspace::{FIRST_USER_TABLE, table_of};
use isochrone_catalog::CatalogSnapshot;
use isochrone_kv::Conflict;
use isochrone_types::{Error, SqlState};

const LEVEL_HINT: &str = "The transaction might succeed if retried. It ran at SERIALIZABLE, the default level, while \
     programs written for PostgreSQL expect READ COMMITTED: set default_transaction_isolation for the session, the \
     database or the cluster, or start the node with --default-isolation read-committed.";

/// `catalog` is the one that the transaction saw. Other errors pass unchanged.
pub(crate) fn explain(mut error: Error, catalog: &CatalogSnapshot, level_chosen: bool) -> Error {
    if error.sqlstate != SqlState::SERIALIZATION_FAILURE || error.is_raised() {
        return error;
    }
    if let Some(conflict) = error.conflict.clone()
        && let Some(id) = conflict.key().and_then(|key| table_of(key))
    {
        if let Some(table) = catalog.tables().find(|table| table.table_id == id) {
            error.detail = cause(&conflict, &format!("table \"{}\"", table.name));
            error = error.with_table(&table.schema, &table.name);
        } else if id < FIRST_USER_TABLE {
            error.detail = cause(&conflict, "the system catalog");
        }
    }
    if level_chosen { error } else { error.with_hint(LEVEL_HINT) }
}

fn cause(conflict: &Conflict, place: &str) -> Option<String> {
    Some(match conflict {
        Conflict::Updated(_) => {
            format!("Another transaction has changed a row of {place} that this one writes or locks.")
        }
        Conflict::Deleted(_) => {
            format!("Another transaction has deleted a row of {place} that this one writes or locks.")
        }
        Conflict::ReadChanged(_) => {
            format!("Another transaction has changed what this one has read of {place}.")
        }
        Conflict::Pending(_) => format!("Another transaction is committing a change of {place}."),
        Conflict::Other(_) => return None,
    })
}
