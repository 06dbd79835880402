//! The temporary tables of a node's sessions. Their rows stay here, and no log has them (ADR 109).
//!
//! Invariant
//!   TR2  No row of a table with an id in [`TEMPORARY_TABLES`] is sent to a shard.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::keyspace::{TEMPORARY_TABLES, table_range, temporary_table_of};
use isochrone_base::sync::lock;
use isochrone_base::{Key, KeyRange, Timestamp, Value};
use isochrone_kv::{Error, TemporaryRows};

use crate::config::Config;
use crate::spill::Pace;
use crate::spill::table::{Change, Rows};

pub(crate) type Table = Arc<tokio::sync::Mutex<Rows>>;

#[derive(Default)]
struct Directory {
    tables: BTreeMap<u32, Table>,
    /// How many ids were given out.
    given: u64,
}

#[derive(Default)]
pub(crate) struct TemporaryTables {
    directory: Arc<Mutex<Directory>>,
    memory_bytes: Arc<AtomicUsize>,
}

/// Removes a table when it is dropped.
#[derive(Debug)]
struct Owner(u32, Weak<Mutex<Directory>>);

impl Drop for Owner {
    fn drop(&mut self) {
        // The files are closed after the lock is released.
        let _table = self.1.upgrade().and_then(|directory| lock(&directory).tables.remove(&self.0));
    }
}

pub(crate) fn dropped() -> Error {
    Error::NoSuch("the temporary table has been dropped".into())
}

/// The temporary table that a range lies in.
#[inline]
pub(crate) fn table_of_range(range: &KeyRange) -> Option<u32> {
    temporary_table_of(&range.start).filter(|id| !range.end.is_empty() && range.end <= table_range(*id).end)
}

impl TemporaryTables {
    /// See [`isochrone_kv::KvStore::new_temporary_table`].
    pub fn create(&self, config: &Config, now: Timestamp) -> TemporaryRows {
        let rows = Rows::new(config.temp.clone(), &config.memory, self.memory_bytes.clone(), now);
        let mut directory = lock(&self.directory);
        // Memory has no room for as many tables as there are ids.
        let id = loop {
            let id = TEMPORARY_TABLES.start + (directory.given % TEMPORARY_TABLES.len() as u64) as u32;
            directory.given += 1;
            if !directory.tables.contains_key(&id) {
                break id;
            }
        };
        directory.tables.insert(id, Arc::new(rows.into()));
        TemporaryRows { table_id: id, owner: Arc::new(Owner(id, Arc::downgrade(&self.directory))) }
    }

    fn find(&self, id: u32) -> Option<Table> {
        lock(&self.directory).tables.get(&id).cloned()
    }

    pub fn get(&self, id: u32) -> Result<Table, Error> {
        self.find(id).ok_or_else(dropped)
    }

    /// Removes a range of a table, if that still exists.
    pub async fn clear(&self, id: u32, range: &KeyRange) -> Result<(), Error> {
        let Some(table) = self.find(id) else { return Ok(()) };
        table.lock().await.clear(range).await
    }

    /// Writes the rows of temporary tables outside any transaction, and returns the others (TR2).
    pub async fn write(&self, mut rows: Vec<(Key, Value)>) -> Result<Vec<(Key, Value)>, Error> {
        // Of equal keys, the last one stays.
        let own = BTreeMap::from_iter(rows.extract_if(.., |(key, _)| temporary_table_of(key).is_some()));
        let mut changes = Changes::default();
        for (key, value) in own {
            changes.push(self, key, Some(value)).await?;
        }
        changes.finish()?.into_iter().for_each(|change| change.apply(None));
        Ok(rows)
    }
}

/// Sorts writes into their tables.
#[derive(Default)]
pub(crate) struct Changes {
    tables: Vec<(u32, Change)>,
    pace: Pace,
}

impl Changes {
    /// Adds a write. Keys must ascend. It is dropped if its table is gone.
    pub async fn push(&mut self, all: &TemporaryTables, key: Key, value: Option<Value>) -> Result<(), Error> {
        self.pace.step(value.as_ref().map_or(0, |value| value.len())).await;
        let Some(id) = temporary_table_of(&key) else {
            return Err(Error::Internal("a permanent row".into()));
        };
        if self.tables.last().is_none_or(|(last, _)| *last != id) {
            let Some(table) = all.find(id) else { return Ok(()) };
            self.tables.push((id, Change::begin(table.lock_owned().await).await?));
        }
        self.tables.last_mut().map_or(Ok(()), |(_, change)| change.push(key, value))
    }

    pub fn finish(self) -> Result<Vec<Change>, Error> {
        self.tables.into_iter().map(|(_, mut change)| change.finish().map(|()| change)).collect()
    }
}
