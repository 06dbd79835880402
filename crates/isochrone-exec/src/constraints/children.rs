//! The child rows for which a statement has put off the check of a foreign key.
//!
//! As in PostgreSQL, COMMIT does not look for a parent that these rows no longer refer to. A row that gets
//! another primary key meanwhile is noted again, by the statement that moves it.

use std::collections::BTreeSet;

use isochrone_base::Key;
use isochrone_kv::KvTxn;
use isochrone_plan::writes::references::{Link, Values};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, Settings};

/// Rows that are remembered of one statement, so that a load takes no memory for each row.
const ROWS_MAX: usize = 100;

/// See the module.
#[derive(Debug)]
pub(crate) enum Children {
    /// All of them, by their primary keys.
    Rows(Vec<Key>),
    /// Every key is checked.
    Unknown,
}

impl Children {
    pub fn push(&mut self, row: &[u8]) {
        match self {
            Children::Rows(rows) if rows.len() < ROWS_MAX => rows.push(row.to_vec()),
            _ => *self = Children::Unknown,
        }
    }

    pub fn bytes(&self) -> usize {
        let Children::Rows(rows) = self else { return 0 };
        rows.iter().map(|row| row.len() + size_of::<Key>()).sum()
    }

    /// Removes the keys that none of the rows has any more. It reads only the transaction's own writes.
    pub async fn retain_used(
        &self,
        keys: &mut BTreeSet<Values>,
        link: &Link,
        txn: &mut dyn KvTxn,
        settings: &Settings,
    ) -> Result<(), Error> {
        let Children::Rows(rows) = self else { return Ok(()) };
        let mut used = BTreeSet::new();
        for row in rows {
            if let Some(value) = txn.peek(row).await.map_err(kv_error)? {
                used.extend(link.of_child(&link.child_rows.decode(row, &value)?, settings)?);
            }
        }
        keys.retain(|key| used.contains(key));
        Ok(())
    }
}
