//! The locks and pins that a rollback to a savepoint undoes.
//!
//! Invariant
//!   X9  After a rollback, each lock has the mode that it had at the savepoint, and nothing is validated for
//!       a lock or pin that was undone. If the transaction had a span by then (LA3), all its locks stay,
//!       because the leaseholder cannot tell them from the span's.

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
    /// The first span of rows that may be changed was asked for.
    Escalation,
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

    pub fn escalation(&mut self) {
        self.push(|| Entry::Escalation);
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
        let undone = entries.split_off(mark.min(entries.len()));
        let ends_spans = undone.iter().any(|entry| matches!(entry, Entry::Escalation));
        self.escalated.take_if(|_| ends_spans);
        let mut released = Vec::new();
        for entry in undone.into_iter().rev() {
            match entry {
                Entry::Lock(key, None) if self.escalated.is_none() => {
                    released.extend(self.locks.remove(&key).map(|_| key))
                }
                Entry::Lock(key, before) => self.give_back(&key, before),
                Entry::LockedRead(key) => self.reads.unlock(&key),
                Entry::Pin(range) => self.reads.unpin(range),
                Entry::Escalation => {}
            }
        }
        if ends_spans {
            self.forget_lost_locks();
        }
        self.key_shared.retain(|key| self.locks.contains_key(key));
        unlock(&*self.coordinator.client, self.id, &released);
    }

    /// Keeps rows out of V that were read under a lock which the undo log knows nothing of, and which is gone.
    pub(crate) fn forget_lost_locks(&mut self) {
        if self.escalated.is_none() {
            self.reads.unlock_unless(|key| self.locks.contains_key(key));
        }
    }

    /// As [`Txn::restore_lock`], unless a span may begin with the key or hold it.
    pub(super) fn give_back(&mut self, key: &[u8], before: Option<LockMode>) {
        if self.escalated.is_none() {
            self.restore_lock(key, before);
        }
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
