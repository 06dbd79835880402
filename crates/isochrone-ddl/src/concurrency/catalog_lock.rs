//! The catalog lock, which is the row lock of the version key (CAT1).
//!
//! A transaction takes it at COMMIT, or just before ([`crate::concurrency::overlay`]). At cluster version 2, gateways know no
//! locks on objects, so there it orders all DDL from the first statement on. Its holder then delays every
//! REVOKE.
//!
//! Invariants
//!   CL1  A statement that changes no permanent object and locks no table does not keep the lock. Neither
//!        does one that is rolled back to a savepoint.
//!   CL2  A role that can neither create nor alter a permanent object takes the lock only at COMMIT, or before
//!        it locks a table. No code of the client runs after COMMIT has taken it.

use isochrone_base::Key;
use isochrone_base::version::REGIONS;
use isochrone_catalog::store;
use isochrone_kv::{Found, Lock, Read};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::DdlContext;
use crate::concurrency::overlay::concurrent_change;

impl DdlContext<'_> {
    /// Takes the lock, and bases the transaction's catalog on the newest version.
    pub(crate) async fn lock_catalog(&mut self) -> Result<(), Error> {
        if self.state.catalog_locked {
            return Ok(());
        }
        let found = self.txn.read(&store::version_key(), Read::Newest(Lock::Exclusive)).await;
        let version = self.note_lock(found.map_err(kv_error)?).await?;
        let before = self.state.base.as_ref().map(|base| base.version);
        if self.state.settled.is_some() && before.is_some_and(|before| before != version) {
            // The running statement has worked with an older catalog.
            return Err(concurrent_change());
        }
        self.state.rebase(self.db)?;
        self.make_overlay()?;
        if self.root().version == version + 1 { Ok(()) } else { Err(concurrent_change()) }
    }

    /// Takes these locks and the catalog lock in one round, if nobody is in the way. False: they are still to be taken.
    pub(crate) async fn try_lock_catalog_after(&mut self, locks: &[(Key, Lock)]) -> Result<bool, Error> {
        if self.state.catalog_locked || locks.is_empty() || !self.store().has_version(REGIONS) {
            return Ok(false);
        }
        let found = self.txn.try_lock_all(locks, &store::version_key()).await.map_err(kv_error)?;
        let Some(found) = found else { return Ok(false) };
        let version = self.note_lock(found).await?;
        if self.db.catalog().current().version == version { Ok(true) } else { Err(concurrent_change()) }
    }

    /// The lock has come with this row. Gives its version, once the gateway's catalog has that.
    async fn note_lock(&mut self, found: Found) -> Result<u64, Error> {
        self.state.catalog_locked = true;
        self.state.version_unwritten_since = (!found.is_newer).then(|| self.txn.read_ts());
        let version = store::decode_version(found.value.as_ref())?;
        self.catch_up(version).await.map(|()| version)
    }

    /// CL1.
    pub(crate) fn release_catalog(&mut self) {
        if std::mem::take(&mut self.state.catalog_locked) {
            self.txn.release(&store::version_key());
        }
    }
}
