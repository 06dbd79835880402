//! The locks and pins that a rollback to a savepoint undoes.
//!
//! Invariant
//!   X9  After a rollback, each lock has the mode that it had at the savepoint, and nothing is validated for
//!       a lock or pin that was undone. Rows that a span holds (LA3) stay locked while the span does.

use isochrone_base::{Key, KeyRange, version};
use isochrone_shard::api::LockMode;

use super::Txn;
use crate::commit::unlock;

/// What an entry takes in memory, about.
const ENTRY_BYTES: usize = 96;

enum Entry {
    /// A lock was asked for. It was held in this mode before.
    Lock(Key, Option<LockMode>),
    /// A row was read under its lock for the first time.
    LockedRead(Key),
    Pin(KeyRange),
}

/// It is kept from the first savepoint on, so a transaction without savepoints pays nothing.
#[derive(Default)]
pub(crate) struct UndoLog(Option<Vec<Entry>>);

impl UndoLog {
    fn push(&mut self, entry: impl FnOnce() -> Entry) {
        if let Some(entries) = &mut self.0 {
            entries.push(entry());
        }
    }

    pub fn lock(&mut self, key: &[u8], before: Option<LockMode>) {
        self.push(|| Entry::Lock(key.to_vec(), before));
    }

    pub fn locked_read(&mut self, key: &[u8]) {
        self.push(|| Entry::LockedRead(key.to_vec()));
    }

    pub fn pin(&mut self, range: KeyRange) {
        self.push(|| Entry::Pin(range));
    }

    /// The position of a savepoint.
    pub fn mark(&mut self) -> usize {
        self.0.get_or_insert_default().len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, Vec::len) * ENTRY_BYTES
    }
}

impl Txn {
    /// X9.
    pub(super) fn undo_locks(&mut self, mark: usize) {
        let Some(entries) = &mut self.undo.0 else { return };
        let mut released = Vec::new();
        for entry in entries.split_off(mark.min(entries.len())).into_iter().rev() {
            match entry {
                Entry::Lock(key, None) => released.extend(self.locks.remove(&key).map(|_| key)),
                Entry::Lock(key, before) => self.restore_lock(&key, before),
                Entry::LockedRead(key) => self.reads.unlock(&key),
                Entry::Pin(range) => self.reads.unpin(range),
            }
        }
        self.key_shared.retain(|key| self.locks.contains_key(key));
        unlock(&*self.coordinator.client, self.id, &released);
    }

    /// Lowers a lock to the mode that it had before, or releases it.
    pub(super) fn restore_lock(&mut self, key: &[u8], before: Option<LockMode>) {
        let client = &self.coordinator.client;
        match (before, self.locks.get_mut(key)) {
            (_, None) => {}
            (None, Some(_)) => {
                self.locks.remove(key);
                client.unlock(self.id, &[key.to_vec()]);
            }
            (Some(mode), Some(held)) => {
                *held = before.min(*held);
                if self.coordinator.config.version.has(version::CONCURRENCY) {
                    client.downgrade(self.id, key, mode);
                }
            }
        }
    }
}
