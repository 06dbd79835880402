//! The cluster setting `default_transaction_isolation`: the weakest of a session's defaults, in every database.
//!
//!     key `s` name        who set it (0: `--default-isolation`, 1: SQL), then the level as SHOW prints it
//!
//! Invariant DS3: the flag never replaces a level that SQL has set. A flag stays in a node's command line for
//! years, and a restart must not undo what an operator has chosen since.

use isochrone_base::{Bytes, Key, keyspace, version};
use isochrone_catalog::settings::Settings;
use isochrone_kv::{KvStore, KvTxn, Lock, TxnOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, upgrade};

use crate::services::Services;

/// The name of the cluster setting, and of the session setting that it is the default of.
pub const NAME: &str = "default_transaction_isolation";

const BY_FLAG: u8 = 0;
const BY_SQL: u8 = 1;

/// The key of the setting.
pub fn key() -> Key {
    [&[keyspace::SYSTEM, b's'], NAME.as_bytes()].concat()
}

fn decode(row: &[u8]) -> Result<(u8, String), Error> {
    let (&source, level) = row.split_first().ok_or_else(|| Error::corrupted("a cluster setting is empty"))?;
    Ok((source, String::from_utf8_lossy(level).into_owned()))
}

/// The row for a level; 22023 if it is none, and 55000 while some nodes would not heed it.
fn encode(store: &dyn KvStore, source: u8, level: &str) -> Result<Bytes, Error> {
    let mut settings = Settings::default();
    settings.set(NAME, Some(level), false)?;
    upgrade::require(store, version::CONCURRENCY, &format!("the cluster setting {NAME}"))?;
    Ok([&[source], settings.get(NAME)?.as_bytes()].concat().into())
}

/// The level, if one is set.
pub(super) async fn read(txn: &mut dyn KvTxn) -> Result<Option<String>, Error> {
    let row = txn.get(&key(), Lock::None).await.map_err(kv_error)?;
    row.map(|row| Ok(decode(&row)?.1)).transpose()
}

impl Services {
    /// The cluster's default isolation level, if one is set.
    pub async fn default_isolation(&self) -> Result<Option<String>, Error> {
        read(&mut *self.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() })).await
    }

    /// SET CLUSTER SETTING, or RESET for `None`. Sessions that begin afterwards have the level.
    pub async fn set_default_isolation(&self, level: Option<&str>) -> Result<(), Error> {
        let row = level.map(|level| encode(&**self.store(), BY_SQL, level)).transpose()?;
        isochrone_jobs::state::update(&**self.store(), &key(), |_| Ok(row.clone())).await
    }

    /// Applies `--default-isolation`, unless SQL has set the level (DS3). Returns the level that holds now.
    pub async fn offer_default_isolation(&self, level: &str) -> Result<Option<String>, Error> {
        let row = encode(&**self.store(), BY_FLAG, level)?;
        let change = |old: Option<Bytes>| match old.as_deref().map(decode).transpose()? {
            Some((BY_SQL, _)) => Ok(old),
            _ => Ok(Some(row.clone())),
        };
        isochrone_jobs::state::update(&**self.store(), &key(), change).await?;
        self.default_isolation().await
    }
}
