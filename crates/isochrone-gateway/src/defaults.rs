//! Defaults of settings for every session of the database: `ALTER DATABASE .. SET`, as rows in the system keys.
//!
//!     key `d` name        the value, as SET would store it
//!
//! Invariants
//!   DS1  A session begins with what was acknowledged before it began, at whatever gateway: the rows are read then. What runs
//!        keeps what it began with, as in PostgreSQL. What the client says at the start goes before that.
//!   DS2  A change is part of the transaction that makes it.
//!   DS4  A login does without the rows only if its node has read them since the last change of the
//!        catalog. ALTER DATABASE is such a change, so only the cluster's own defaults can be out of date.
//!
//! Failure: while the system keys cannot be read a session begins with what its node has read last, and is warned; if that
//! is nothing or too old (DS4), it does not begin: it might silently be weaker than was asked for.

pub mod cluster;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::sync::lock;
use isochrone_base::{Bytes, KeyRange, Timestamp, bank, keyspace};
use isochrone_catalog::dialect;
use isochrone_catalog::settings::{SEED, Settings};
use isochrone_jobs::Schedule;
use isochrone_kv::{BoxFuture, KvStore, KvTxn, Lock, ScanOptions, TxnOptions};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::database::Database;

/// Settings with a default of their own; one more is refused with 54000.
pub const DEFAULTS_MAX: usize = 1_000;
const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: DEFAULTS_MAX };
/// After this long without an answer, the rows that were read last may do (DS4).
const READ_WAIT_MAX: Duration = Duration::from_secs(2);
/// A member of a cluster reads the rows again when they are this old, in nanoseconds.
const FRESH_NS: u64 = 4_000_000_000;
const REFRESH: Schedule =
    Schedule { least: Duration::from_secs(1), busy: Duration::from_secs(1), ..Schedule::STORED };

/// The defaults that the system keys hold.
#[derive(Clone)]
pub struct Stored {
    /// Those of the cluster, by name.
    pub cluster: Vec<(String, String)>,
    /// Those of the first database, by name.
    pub first_database: Vec<(String, String)>,
}

struct Reading {
    stored: Stored,
    /// The version of the catalog, and the monotonic time, before the read.
    version: u64,
    at_ns: u64,
    /// The [`refresher`] has got no answer since, so logins do not wait for one.
    is_overdue: bool,
}

/// What a node has read last.
#[derive(Default)]
pub struct Defaults(Mutex<Option<Reading>>);

impl Defaults {
    /// The defaults as they are, or were when they could be read last, and why that is all.
    pub async fn now(&self, db: &Database) -> Result<(Stored, Option<Error>), Error> {
        let fallback = async {
            let is_overdue = lock(&self.0).as_ref().is_some_and(|last| last.is_overdue);
            if !is_overdue {
                db.timer().sleep(READ_WAIT_MAX).await;
            }
            self.of_catalog(db.catalog().current().version)
        };
        let read = tokio::select! {
            biased;
            Some(stored) = fallback => {
                let why = Error::new(SqlState::CANNOT_CONNECT_NOW, "the meta range does not answer");
                return Ok((stored, Some(why)));
            }
            read = self.read(db) => read,
        };
        match (read, self.of_catalog(db.catalog().current().version)) {
            (Ok(stored), _) => Ok((stored, None)),
            (Err(e), Some(last)) => Ok((last, Some(e))),
            (Err(e), None) => Err(e),
        }
    }

    /// Those read last, unless the catalog has changed since (DS4).
    fn of_catalog(&self, version: u64) -> Option<Stored> {
        let last = lock(&self.0);
        let last = last.as_ref()?;
        (last.version == version || bank::has("login-with-outdated-defaults")).then(|| last.stored.clone())
    }

    async fn read(&self, db: &Database) -> Result<Stored, Error> {
        let (version, at_ns) = (db.catalog().current().version, db.env().clock.monotonic_ns());
        let mut txn = db.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        let (cluster, first_database) = tokio::try_join!(biased; cluster::read(&mut *txn), read(db.store()))?;
        let stored = Stored { cluster, first_database };
        *lock(&self.0) = Some(Reading { stored: stored.clone(), version, at_ns, is_overdue: false });
        Ok(stored)
    }
}

/// Keeps the catalog and the defaults fresh in a cluster, for logins while the meta range does not answer.
pub fn refresher(db: &Arc<Database>) -> BoxFuture<'static, ()> {
    let weak = Arc::downgrade(db);
    db.jobs().repeat(REFRESH, move || Some(Box::pin(refresh(weak.upgrade()?))))
}

/// False: this node is alone.
async fn refresh(db: Arc<Database>) -> Result<bool, Error> {
    if db.store().schema_lease() == Timestamp::MAX {
        return Ok(false);
    }
    db.settle().await?;
    let (defaults, version) = (&db.schema.defaults, db.catalog().current().version);
    let is_fresh = lock(&defaults.0).as_ref().is_some_and(|last| {
        !last.is_overdue && last.version == version && db.env().clock.monotonic_ns() < last.at_ns + FRESH_NS
    });
    if is_fresh {
        return Ok(true);
    }
    let read = db.timer().timeout(READ_WAIT_MAX, defaults.read(&db)).await;
    if let Some(last) = lock(&defaults.0).as_mut() {
        last.is_overdue = read.is_none();
    }
    read.transpose().map(|_| true)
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
    let mut txn = store.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
    let page = txn.scan(&range(), PAGE).await.map_err(kv_error)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(page.rows.iter().map(|(key, value)| (text(&key[keyspace::DEFAULT.len()..]), text(value))).collect())
}

/// Changes a default, in this transaction (DS2).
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
