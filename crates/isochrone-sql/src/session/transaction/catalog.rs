//! The catalog as a transaction sees it: with its own DDL, its temporary objects, and the time that it reads.

use std::sync::Arc;

use isochrone_catalog::settings::Settings;
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::{CatalogSnapshot, Names};
use isochrone_gateway::temporary::TemporarySchema;
use isochrone_types::{Error, SqlState};

use super::Transaction;

impl Transaction {
    /// What names stand for in this session now.
    pub fn names(&self, settings: &Settings) -> Names {
        Names {
            db: self.ctx.db.clone(),
            snapshot: self.catalog(),
            database: self.ctx.database.name.clone(),
            path: settings.path().clone(),
            role: settings.role(),
            origin: None,
            alias: settings.alias(),
            dialect: settings.dialect(),
        }
    }

    #[inline]
    pub fn has_changed_catalog(&self) -> bool {
        self.active().is_some_and(|txn| txn.ddl.overlay.is_some())
    }

    /// After COMMIT: the next transaction starts with these temporary objects.
    pub fn keep_temporary(&mut self, temporary: Option<Arc<TemporarySchema>>) {
        self.temporary = temporary;
    }

    /// The catalog as this session sees it now: its own changes, or the committed one.
    pub fn catalog(&self) -> Arc<CatalogSnapshot> {
        let root = match self.active().and_then(|t| t.ddl.overlay.clone()) {
            Some(overlay) => overlay,
            None => self.ctx.db.catalog().current(),
        };
        let catalog = match self.whole_past() {
            Some(past) => past.catalog(root.of(self.ctx.database.oid)),
            None => root.of(self.ctx.database.oid),
        };
        let catalog = TemporarySchema::over(self.temporary().as_deref(), catalog);
        match self.active() {
            Some(txn) => txn.older.adapt(catalog),
            None => catalog,
        }
    }

    /// The stamp of [`Transaction::catalog`], which is mostly known without building that.
    pub fn stamp(&self) -> u64 {
        match self.active().filter(|t| t.ddl.overlay.is_some() || t.older.hides_indexes()) {
            None if self.ctx.database.oid == FIRST_DATABASE
                && self.temporary().is_none()
                && !self.past.is_open() =>
            {
                self.ctx.db.catalog().stamp()
            }
            _ => self.catalog().stamp,
        }
    }

    pub fn temporary(&self) -> &Option<Arc<TemporarySchema>> {
        self.active().map_or(&self.temporary, |t| &t.ddl.temporary)
    }

    /// Lets a transaction that has changed the catalog see what others have committed since.
    pub fn rebase(&mut self) -> Result<(), Error> {
        self.active.as_mut().map_or(Ok(()), |txn| txn.ddl.rebase(&self.ctx.db))
    }

    /// Before a statement is prepared: waits for a schema lease and for the catalog, unless the gateway is cut off.
    pub async fn settle(&mut self) -> Result<(), Error> {
        self.ctx.cancel.guard(self.ctx.db.settle_or_cut_off()).await?;
        self.rebase()
    }

    /// SE1: the running transaction, or the next one, uses plans made when the lease had been lost so often.
    pub fn same_lease(&mut self, losses: u64) -> Result<(), Error> {
        let early = self.next.losses.filter(|_| self.next.has_locked);
        if self.active().map(|txn| txn.losses).or(early).is_some_and(|then| then != losses) {
            return Err(Error::new(
                SqlState::SERIALIZATION_FAILURE,
                "could not serialize access: the node lost contact with the cluster during the transaction",
            ));
        }
        match self.active.as_mut() {
            Some(txn) => txn.ddl.rebase(&self.ctx.db),
            None => {
                self.next.losses = Some(losses);
                Ok(())
            }
        }
    }
}
