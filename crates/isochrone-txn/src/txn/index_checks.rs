//! What a transaction remembers in order to check its reads of secondary indexes against its writes (X13).
//!
//! These are facts about committed rows, and count only for keys that are still written. So a rollback leaves
//! them.

use std::collections::BTreeMap;

use isochrone_base::keyspace::user_index_of;
use isochrone_base::{Key, Timestamp};
use isochrone_kv::buffer::WriteBuffer;
use isochrone_kv::key_map::KeyMap;

use crate::readset::ReadSet;

/// What an item of [`IndexChecks::late_claims`] takes in memory, about.
const CLAIM_BYTES: usize = 64;
/// The bound of [`Table::except`].
const EXCEPTIONS_MAX: usize = 1_024;

pub(super) struct IndexChecks {
    /// Above READ COMMITTED: the keys that claims found free after the snapshot, and when.
    pub late_claims: KeyMap<Timestamp>,
    /// The last snapshot before the first lock or write. It holds for the tables that are not listed.
    since: Timestamp,
    tables: BTreeMap<u32, Table>,
}

/// How far the written keys of a table are known to have no version by another transaction.
#[derive(Clone)]
pub(super) struct Table {
    pub to: Timestamp,
    /// Keys that were read below `to`, and written after the validation.
    pub except: Vec<Key>,
    /// How many keys all its validations have looked at.
    pub cost: usize,
}

impl IndexChecks {
    pub fn new(since: Timestamp) -> IndexChecks {
        IndexChecks { late_claims: KeyMap::default(), since, tables: BTreeMap::new() }
    }

    /// Nothing is locked or written at this snapshot.
    pub fn begin_at(&mut self, since: Timestamp) {
        (self.since, self.tables) = (since, BTreeMap::new());
    }

    pub fn is_validated(&self, table: u32, ts: Timestamp) -> bool {
        ts <= self.since
            || self.tables.get(&table).is_some_and(|table| ts <= table.to && table.except.is_empty())
    }

    pub fn table(&self, table: u32) -> Table {
        self.tables.get(&table).cloned().unwrap_or(Table { to: self.since, except: Vec::new(), cost: 0 })
    }

    pub fn note_validation(&mut self, table: u32, to: Timestamp, cost: usize) {
        self.tables.insert(table, Table { to, except: Vec::new(), cost });
    }

    /// This key is about to be written.
    pub fn note_write(&mut self, key: &[u8], reads: &ReadSet, buffer: &WriteBuffer) {
        if let Some((table, _)) = user_index_of(key)
            && let Some(table) = self.tables.get_mut(&table)
            && let Some(seen) = reads.seen(key).filter(|seen| *seen < table.to)
            && buffer.last_write(key).is_none()
        {
            match table.except.len() < EXCEPTIONS_MAX {
                true => table.except.push(key.to_vec()),
                false => table.to = seen,
            }
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.late_claims.len() * CLAIM_BYTES
    }

    /// The validations stay, as the locks do.
    pub fn restart(&mut self) {
        self.late_claims = KeyMap::default();
    }
}
