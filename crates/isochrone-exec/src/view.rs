//! Which of its transaction's writes an execution sees, when others write while it runs: its routines, or the
//! statements between two parts of a cursor.

use isochrone_kv::Savepoint;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::writes::changes::Changes;
use crate::{Cursor, Exec};

impl Cursor {
    /// Its scans see no write after the mark (XC1). An execution that has a mark keeps it.
    pub fn keep_view(&mut self, writes: Savepoint) {
        self.state.changes.get_or_insert_with(|| Changes::new(writes, self.plan.tables()));
    }

    /// The mark after which it sees no write, if it has one yet.
    pub fn view(&self) -> Option<Savepoint> {
        self.state.changes.as_ref().map(|changes| changes.before)
    }
}

impl Exec<'_> {
    /// Has a routine or a later statement changed or deleted the row? A locking clause skips such a row.
    pub(crate) fn changed_since_start(&mut self, key: &[u8]) -> Result<bool, Error> {
        // The changes of a WITH run first here. The query reads as if they ran after it.
        match self.state.changes.as_ref().filter(|changes| !changes.several) {
            Some(changes) => self.txn.has_written(key, changes.before).map_err(kv_error),
            None => Ok(false),
        }
    }
}
