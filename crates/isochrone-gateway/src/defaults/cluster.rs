//! The cluster settings that are defaults of sessions: the weakest ones, in every database. One more is stored
//! and read with them, because gateways must know it as surely as their catalog.
//!
//!     key `s` name        who set it (0: a flag, 1: SQL), then the value as SHOW prints it
//!
//! Invariant DS3: a flag never replaces a value that SQL has set. A flag stays in a node's command line for
//! years, and a restart must not undo what an operator has chosen since.

use std::time::Duration;

use isochrone_base::{Bytes, Key, KeyRange, keyspace, version};
use isochrone_catalog::dialect;
use isochrone_catalog::settings::Settings;
use isochrone_kv::{KvStore, KvTxn, Lock, TxnOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, upgrade};

use crate::services::Services;

/// The setting behind `--default-isolation`.
pub const ISOLATION: &str = "default_transaction_isolation";

/// For how long a node serves stale reads after its schema lease has ended ([`crate::cut_off`]).
pub const GRACE_PERIOD: &str = "stale_read_grace_period";
/// Old versions are kept a little longer than this by default.
const GRACE_PERIOD_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Their names. All but the last are those of the session settings that they are the defaults of.
pub const NAMES: [&str; 3] = [ISOLATION, dialect::SETTING, GRACE_PERIOD];

const BY_FLAG: u8 = 0;
const BY_SQL: u8 = 1;

/// The key of one of them.
pub fn key(name: &str) -> Key {
    [&[keyspace::SYSTEM, b's'], name.as_bytes()].concat()
}

fn decode(row: &[u8]) -> Result<(u8, String), Error> {
    let (&source, value) = row.split_first().ok_or_else(|| Error::corrupted("a cluster setting is empty"))?;
    Ok((source, String::from_utf8_lossy(value).into_owned()))
}

/// The row for a value; 22023 if the setting has no such value, and 55000 while some nodes would not heed it.
fn encode(store: &dyn KvStore, source: u8, name: &str, value: &str) -> Result<Bytes, Error> {
    if name == GRACE_PERIOD {
        parse_grace_period(value).ok_or_else(|| {
            Error::invalid_parameter(format!("invalid value for parameter \"{name}\": \"{value}\""))
                .with_hint("It is a length of time from 0 to 24 hours, such as '10min'.")
        })?;
        upgrade::require(store, version::REGIONS, &format!("the cluster setting {name}"))?;
        return Ok([&[source], value.trim().as_bytes()].concat().into());
    }
    let mut settings = Settings::default();
    settings.set_initial(name, value)?;
    let since = if name == ISOLATION { version::CONCURRENCY } else { version::POSTGRES_18 };
    upgrade::require(store, since, &format!("the cluster setting {name}"))?;
    Ok([&[source], settings.get(name)?.as_bytes()].concat().into())
}

fn parse_grace_period(value: &str) -> Option<Duration> {
    let us = u64::try_from(isochrone_syntax::moment::length(value)?).ok()?;
    Some(Duration::from_micros(us)).filter(|period| *period <= GRACE_PERIOD_MAX)
}

/// The value of [`GRACE_PERIOD`] among these. It is zero unless it is set.
pub(crate) fn grace_period(set: &[(String, String)]) -> Duration {
    set.iter()
        .find(|set| set.0 == GRACE_PERIOD)
        .and_then(|set| parse_grace_period(&set.1))
        .unwrap_or_default()
}

pub(super) fn range() -> KeyRange {
    KeyRange::prefix(&key(""))
}

/// The names and values of those that are set.
pub(super) async fn read(txn: &mut dyn KvTxn) -> Result<Vec<(String, String)>, Error> {
    let page = txn.scan(&range(), super::PAGE).await.map_err(kv_error)?;
    let row_of = |name| page.rows.iter().find(|(own, _)| *own == key(name)).map(|(_, row)| (name, row));
    NAMES.into_iter().filter_map(row_of).map(|(name, row)| Ok((name.to_owned(), decode(row)?.1))).collect()
}

impl Services {
    /// The names and values of the cluster's defaults that are set.
    pub async fn cluster_defaults(&self) -> Result<Vec<(String, String)>, Error> {
        read(&mut *self.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() })).await
    }
}

/// A new row for one of them.
pub struct Change {
    key: Key,
    row: Option<Bytes>,
}

impl Change {
    /// SET CLUSTER SETTING, or RESET for `None`.
    pub fn by_sql(store: &dyn KvStore, name: &str, value: Option<&str>) -> Result<Change, Error> {
        Ok(Change { key: key(name), row: value.map(|value| encode(store, BY_SQL, name, value)).transpose()? })
    }

    /// A flag. `None`: it would change nothing.
    pub async fn by_flag(store: &dyn KvStore, name: &str, value: &str) -> Result<Option<Change>, Error> {
        let change = Change { key: key(name), row: Some(encode(store, BY_FLAG, name, value)?) };
        let old = isochrone_jobs::state::get(store, &change.key).await?;
        Ok((old != change.row && !change.yields_to(old.as_ref())).then_some(change))
    }

    /// DS3.
    fn yields_to(&self, old: Option<&Bytes>) -> bool {
        let source = |row: Option<&Bytes>| row.and_then(|row| row.first().copied());
        source(self.row.as_ref()) == Some(BY_FLAG) && source(old) == Some(BY_SQL)
    }

    /// Writes it in a transaction that changes the catalog (DS4).
    pub async fn write(&self, txn: &mut dyn KvTxn) -> Result<(), Error> {
        let old = txn.get_newest(&self.key, Lock::Exclusive).await.map_err(kv_error)?;
        if self.yields_to(old.as_ref()) {
            return Ok(());
        }
        txn.put(self.key.clone(), self.row.clone()).map_err(kv_error)
    }
}
