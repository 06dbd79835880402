//! Defaults of settings for every session of the database: `ALTER DATABASE .. SET`, as rows in the system keys.
//!
//!     key `d` name        the value, as SET would store it
//!
//! Invariants
//!   DS1  A session begins with what was acknowledged before it began, at whatever gateway. What runs keeps what it began
//!        with, as in PostgreSQL. What the client says at the start goes before that.
//!   DS2  A change is part of the transaction that makes it.
//!   DS4  That transaction is a change of the catalog, and a gateway reads the rows whenever it reads the catalog. So they
//!        are as fresh as its roles are (CAT3, CAT4), and a login asks no other node.
//!
//! Failure: a gateway that cannot read the rows has no catalog either, and admits nobody.

pub mod cluster;
mod upgrade;

use std::sync::Arc;

use isochrone_base::{Bytes, KeyRange, keyspace};
use isochrone_catalog::dialect;
use isochrone_catalog::settings::{SEED, Settings};
use isochrone_kv::{KvStore, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

/// Settings with a default of their own; one more is refused with 54000.
pub const DEFAULTS_MAX: usize = 1_000;
pub(crate) const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: DEFAULTS_MAX };

/// The defaults that the system keys hold.
#[derive(Default, Debug)]
pub(crate) struct Stored {
    /// Those of the cluster, by name.
    pub cluster: Vec<(String, String)>,
    /// Those of the first database, by name.
    pub first_database: Vec<(String, String)>,
    /// They were read at a cluster version at which all nodes uphold DS4.
    follows_catalog: bool,
}

impl Stored {
    /// Where they are.
    pub fn ranges() -> [KeyRange; 2] {
        [range(), cluster::range()]
    }

    /// `follows_catalog` must have held before the transaction began.
    pub async fn read(txn: &mut dyn KvTxn, follows_catalog: bool) -> Result<Stored, Error> {
        Ok(Stored {
            first_database: read_in(txn).await?,
            cluster: cluster::read(txn).await?,
            follows_catalog,
        })
    }
}

/// What ALTER DATABASE changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// SET name TO value.
    Set(String, String),
    /// RESET name, SET name TO DEFAULT.
    Reset(String),
    /// RESET ALL.
    ResetAll,
}

impl Change {
    /// With name and value as they are stored; the error of SET if they mean nothing.
    pub fn checked(&self) -> Result<Change, Error> {
        let stored =
            |name: &str| Settings::canonical_name(name).map_or(name.to_ascii_lowercase(), str::to_string);
        Ok(match self {
            Change::Set(name, value) => {
                let mut settings = Settings::default();
                match &*stored(name) {
                    // PostgreSQL takes these from its configuration file, for which defaults stand in here.
                    "log_connections" | "log_disconnections" | dialect::SETTING => {
                        settings.set_initial(name, value)?
                    }
                    _ => settings.set(name, Some(value), false)?,
                }
                let name = stored(name);
                let value = if name == SEED { value.clone() } else { settings.get(&name)? };
                Change::Set(name, value)
            }
            Change::Reset(name) => Change::Reset(stored(name)),
            Change::ResetAll => Change::ResetAll,
        })
    }
}

fn range() -> KeyRange {
    KeyRange::prefix(&keyspace::DEFAULT)
}

/// All defaults, by name.
pub async fn read(store: &Arc<dyn KvStore>) -> Result<Vec<(String, String)>, Error> {
    read_in(&mut *store.begin(TxnOptions { read_only: true, ..TxnOptions::default() })).await
}

async fn read_in(txn: &mut dyn KvTxn) -> Result<Vec<(String, String)>, Error> {
    let page = txn.scan(&range(), PAGE).await.map_err(kv_error)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(page.rows.iter().map(|(key, value)| (text(&key[keyspace::DEFAULT.len()..]), text(value))).collect())
}

/// Changes a default, in a transaction that changes the catalog (DS2, DS4).
pub async fn change(txn: &mut dyn KvTxn, change: &Change) -> Result<(), Error> {
    match change.checked()? {
        Change::Set(name, value) => {
            if txn.scan(&range(), PAGE).await.map_err(kv_error)?.rows.len() >= DEFAULTS_MAX {
                return Err(Error::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    format!("more than {DEFAULTS_MAX} settings have a default of their own"),
                ));
            }
            txn.put(keyspace::default_key(&name), Some(Bytes::from(value.into_bytes()))).map_err(kv_error)
        }
        Change::Reset(name) => {
            let key = keyspace::default_key(&name);
            txn.get(&key, Lock::None).await.map_err(kv_error)?;
            txn.put(key, None).map_err(kv_error)
        }
        Change::ResetAll => {
            for (key, _) in txn.scan(&range(), PAGE).await.map_err(kv_error)?.rows {
                txn.put(key.to_vec(), None).map_err(kv_error)?;
            }
            Ok(())
        }
    }
}
