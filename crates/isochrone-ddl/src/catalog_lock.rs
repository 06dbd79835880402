//! The catalog lock: when a transaction takes it, and when it releases it early.
//!
//! One lock orders all DDL of the cluster (CAT1), so its holder delays every REVOKE and ALTER ROLE.
//!
//! Invariants
//!   CL1  A statement that changes no permanent object and locks no table does not keep the lock. Neither
//!        does one that is rolled back to a savepoint.
//!   CL2  A role that can neither create nor alter a permanent object works without the lock, and takes it at
//!        COMMIT, or before it locks a table. If other DDL commits first, its next statement fails (40001).

use std::sync::Arc;

use isochrone_catalog::database::Database;
use isochrone_catalog::grants::Kind;
use isochrone_catalog::roles::SUPERUSER;
use isochrone_catalog::{CatalogSnapshot, store};
use isochrone_kv::{BoxFuture, Isolation, Lock};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::{DdlContext, DdlState, access, database};

fn concurrent_change() -> Error {
    Error::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not serialize access due to a concurrent change of the catalog",
    )
    .with_hint("The transaction might succeed if retried.")
}

impl DdlState {
    /// Whether the transaction has changed the catalog without holding the lock (CL2).
    pub fn is_optimistic(&self) -> bool {
        self.overlay.is_some() && !self.catalog_locked
    }

    /// Fails if the transaction's own catalog lacks DDL that others have committed (CL2).
    #[inline]
    pub fn check_current(&self, db: &Database) -> Result<(), Error> {
        match &self.overlay {
            Some(own) if own.version <= db.catalog().current().version => Err(concurrent_change()),
            _ => Ok(()),
        }
    }
}

impl DdlContext<'_> {
    /// Gives the transaction its own copy of the catalog, under the lock if the role may hold it (CL2).
    pub fn begin(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.state.catalog_locked || self.may_hold_lock() {
                self.lock_catalog().await
            } else if self.state.overlay.is_none() {
                database::check_place(self)?;
                self.make_overlay(&self.db.catalog().current())
            } else {
                Ok(())
            }
        })
    }

    fn may_hold_lock(&self) -> bool {
        let (root, [_, role]) = (self.root(), self.query.roles);
        if root.roles.has(role, "createrole") || root.roles.has(role, "createdb") {
            return true;
        }
        let catalog = root.of(self.database.oid);
        let roles = catalog.effective_roles(role);
        roles.contains(&SUPERUSER)
            || root.everywhere().any(|other| roles.contains(&other.owner(other.database)))
            || catalog.grants.values().filter(|grants| grants.defaults_in.is_none()).any(|grants| {
                roles.contains(&grants.owner)
                    || matches!(grants.kind, Kind::Schema | Kind::Database)
                        && catalog.allows(role, grants.oid, grants.kind, "C")
            })
    }

    /// Like [`DdlContext::begin`], but takes the lock for any role.
    pub async fn lock_catalog(&mut self) -> Result<(), Error> {
        if self.state.catalog_locked {
            return Ok(());
        }
        database::check_place(self)?;
        // Set first: a request that is cancelled may still be granted, and the rollback must release it.
        self.state.catalog_locked = true;
        let key = store::version_key();
        if self.state.isolation == Isolation::Serializable {
            // DDL committed since the snapshot is no conflict. What fails here would fail at COMMIT.
            self.txn.queue_for(&key, Lock::Exclusive).await.map_err(kv_error)?;
            self.txn.refresh().await.map_err(kv_error)?;
        }
        let row = self.txn.get(&key, Lock::Exclusive).await.map_err(kv_error)?;
        let version = store::decode_version(row.as_ref())?;
        match &self.state.overlay {
            Some(own) if own.version == version + 1 => Ok(()),
            Some(_) => Err(concurrent_change()),
            None => {
                let base = self.committed_catalog(version).await?;
                self.make_overlay(&base)
            }
        }
    }

    /// The catalog at the version that was read under the lock.
    async fn committed_catalog(&mut self, version: u64) -> Result<Arc<CatalogSnapshot>, Error> {
        let cached = self.db.catalog().current();
        if cached.version == version && !self.db.catalog().is_stale() {
            return Ok(cached);
        }
        if self.state.isolation == Isolation::ReadCommitted {
            // The statement's snapshot is older than the DDL that it has waited for.
            self.txn.refresh().await.map_err(kv_error)?;
        }
        let mut read = store::load(self.txn).await?;
        if read.version != version {
            return Err(concurrent_change());
        }
        read.keep_valid_from(&cached);
        let read = Arc::new(read);
        // If the overlay is discarded (CL1), later statements must still see what this one has seen.
        self.db.catalog().publish(read.clone());
        Ok(read)
    }

    fn make_overlay(&mut self, base: &Arc<CatalogSnapshot>) -> Result<(), Error> {
        if base.of(self.database.oid).database != self.database.oid {
            // It was dropped through another gateway.
            return Err(database::missing(&self.database.name));
        }
        let mut overlay = base.edit();
        overlay.version += 1;
        access::settle(self)?;
        self.state.unchanged = Some(self.state.overlay.insert(Arc::new(overlay)).clone());
        self.state.settled = Some(self.catalog());
        Ok(())
    }

    /// Makes the statement count as a change of the catalog, even if it edits no descriptor.
    pub fn keep_overlay(&mut self) {
        self.state.unchanged = None;
    }

    /// After a statement that began without the lock has succeeded: raises the version of the catalog, or
    /// releases the lock if nothing has changed (CL1).
    pub fn keep_or_release_catalog(&mut self) -> Result<(), Error> {
        let Some(overlay) = &self.state.overlay else { return Ok(()) };
        if self.state.unchanged.take().is_some_and(|unchanged| Arc::ptr_eq(&unchanged, overlay)) {
            self.state.overlay = None;
            if std::mem::take(&mut self.state.catalog_locked) {
                self.txn.release(&store::version_key());
            }
        } else if self.state.catalog_locked {
            let row = overlay.version.to_be_bytes().to_vec();
            self.txn.put(store::version_key(), Some(row.into())).map_err(kv_error)?;
        }
        Ok(())
    }
}
