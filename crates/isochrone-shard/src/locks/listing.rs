//! Locks whose keys describe what their holders are about to write. The lock table only lists them. The
//! gateway decides which of them conflict, and waits for those as for any lock.

use std::time::Duration;

use isochrone_base::{Key, KeyRange};

use super::{LockManager, Owner, TryLock};
use crate::api::{Error, LockMode};

/// Bytes of keys in one answer. The rest is left out.
const LIST_BYTES_MAX: usize = 1 << 20;

impl LockManager {
    /// See [`isochrone_kv::KvTxn::lock_and_list`].
    ///
    /// # Errors
    /// `LockTimeout` if another transaction holds the key.
    pub fn lock_and_list(&self, owner: Owner, key: &[u8], range: &KeyRange) -> Result<Vec<Key>, Error> {
        let mut table = self.lock_table();
        if LockManager::try_in(table.held.of(key), owner, key, LockMode::Update).0 == TryLock::Busy {
            return Err(Error::LockTimeout(Duration::ZERO));
        }
        let mut keys = table.held.keys(range, |held| !held.allows(owner.txn, LockMode::KeyShare));
        drop(table);
        let mut bytes = 0;
        keys.retain(|key| {
            bytes += key.len();
            bytes <= LIST_BYTES_MAX
        });
        Ok(keys)
    }
}
