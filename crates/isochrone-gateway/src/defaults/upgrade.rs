//! Before cluster version 4, a node may set a default of the cluster without a change of the catalog (DS4).

use std::sync::Arc;

use isochrone_base::version::REGIONS;
use isochrone_kv::TxnOptions;
use isochrone_types::Error;

use super::Stored;
use crate::database::Database;

impl Database {
    /// The defaults that came with the catalog. They are read again until one such read has followed the upgrade.
    pub(crate) async fn defaults(&self) -> Result<Arc<Stored>, Error> {
        let known = self.catalog().defaults();
        if known.follows_catalog {
            return Ok(known);
        }
        let follows_catalog = self.store().has_version(REGIONS);
        let mut txn = self.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        let stored = Arc::new(Stored::read(&mut *txn, follows_catalog).await?);
        self.catalog().keep_defaults(stored.clone(), txn.read_ts());
        Ok(stored)
    }
}
