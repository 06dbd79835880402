//! The global log: every committed transaction of a database, in the order of commit timestamps.
//!
//!     shard::changes ──pages──▶ txn::changes ──windows──▶ reader ──events──▶ json       isochrone.changes, HTTP
//!       GL1, GL2                  GL3                     GL4, GL5      └──▶ plugin     slot functions, sender
//!
//! The readers of a gateway read a window once (`shared`).
//! `slots` and `retention` keep history for consumers that are away (GL6, GL7). `claims` gives a slot one user at a time. Their
//! rows are in `state`, with those of `backup` (GL8) and `subscription` (GL9).
//! Why it is so: `docs/adr/0019-the-log-is-read-from-versions.md`.
//!
//! An LSN is a timestamp, and names the place before the commits at it. Everything here needs a superuser or the attribute
//! REPLICATION (42501) and cluster version 2 (0A000).

pub(crate) mod claims;
pub(crate) mod functions;
mod json;
mod pgoutput;
pub(crate) mod plugin;
pub mod publisher;
pub(crate) mod reader;
mod remote;
pub(crate) mod retention;
mod sender;
mod shared;
pub(crate) mod slots;
pub(crate) mod state;
mod test_decoding;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use isochrone_base::Timestamp;
use isochrone_kv::TxnOptions;
use isochrone_syntax::name::Name;
use isochrone_types::{Datum, Error, Packed, Settings, SqlState};

use crate::backup::OpenBucket;
use crate::catalog::database::Database;
use crate::catalog::permissions::denied;
use crate::catalog::roles::SUPERUSER;
use crate::catalog::session_state::SessionShared;
use crate::catalog::{CatalogSnapshot, Found, Names, Object};
use crate::log::publisher::Dial;

pub use json::JsonLines;
pub use reader::{Change, Event, Op, Reader, Table};
pub use remote::{RemoteEvent, RemoteReader};
pub use sender::Sender;

/// What the consumers of a gateway share.
#[derive(Default)]
pub(crate) struct NodeLog {
    windows: Mutex<Weak<shared::SharedWindows>>,
    /// Tokens of the claims that are held here.
    claims: Mutex<BTreeSet<u64>>,
    /// There is something to sweep.
    work: Arc<tokio::sync::Notify>,
    /// A job or a subscription was started here.
    pub(crate) started: Arc<tokio::sync::Notify>,
    dial: std::sync::OnceLock<Dial>,
    pub(crate) encrypted_at_rest: std::sync::OnceLock<bool>,
    pub(crate) buckets: std::sync::OnceLock<OpenBucket>,
    disk_bytes: std::sync::OnceLock<u64>,
}

/// What a session keeps of it.
#[derive(Default)]
pub(crate) struct SessionLog {
    /// The session came with `replication=database`.
    pub replication: AtomicBool,
    /// The running statement has changed a slot, which no rollback undoes: it must not be run again.
    pub acted: AtomicBool,
    /// What START_REPLICATION has begun, until the connection takes it.
    pub sender: Mutex<Option<Sender>>,
    temporary_slots: Mutex<BTreeMap<String, Arc<claims::Claim>>>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while the lock is held")
}

/// A session that may read the log of its database.
#[derive(Clone)]
pub struct Consumer {
    pub(crate) names: Names,
    pub(crate) shared: Arc<SessionShared>,
    settings: Settings,
}

fn require_access(catalog: &CatalogSnapshot, role: u32, session: &SessionShared) -> Result<(), Error> {
    if !catalog.roles.has(role, "replication") {
        return Err(denied("must be superuser or replication role to read the log"));
    }
    session.require_historical_reads(catalog)
}

impl Consumer {
    pub(crate) fn new(
        names: Names,
        shared: Arc<SessionShared>,
        settings: &Settings,
    ) -> Result<Consumer, Error> {
        require_access(&names.snapshot, names.role, &shared)?;
        if !names.db.store().has_log() {
            return Err(Error::unsupported("the global log before the upgrade is finished"));
        }
        Ok(Consumer { names, shared, settings: settings.clone() })
    }

    fn audit(&self, event: &str, fields: &[(&str, &str)]) {
        self.names.db.audit(self.shared.pid, self.names.role, event, fields);
    }

    /// Checks the role against the current catalog. A stream does so before it sends what it has read.
    async fn check_access(&self) -> Result<(), Error> {
        let Names { db, snapshot, role, .. } = &self.names;
        // The first superuser always stays one.
        if *role == SUPERUSER {
            return Ok(());
        }
        db.settle().await?;
        require_access(&db.catalog().current().of(snapshot.database), *role, &self.shared)
    }

    /// A moment as AS OF SYSTEM TIME takes it, or `now`; 22023 for others.
    pub async fn moment(&self, text: &str) -> Result<Timestamp, Error> {
        if text == "now" {
            return settled_now(&self.names.db).await;
        }
        let moment = isochrone_syntax::moment::parse_moment(text)?;
        match moment.resolve(self.names.db.store().now()) {
            // It may come from a node whose clock is ahead.
            Err(_) => moment.resolve(settled_now(&self.names.db).await?),
            past => past,
        }
    }

    /// A number that tells this cluster from others, drawn when it is first asked for.
    pub(crate) async fn system_id(&self) -> Result<u64, Error> {
        let (store, key) = (&**self.names.db.store(), state::Space::SystemId.key([]));
        let drawn = isochrone_kv::counter_bytes(self.names.db.env().random.next_u64() >> 1);
        state::update(store, &key, |row| Ok(row.or(Some(drawn.clone())))).await?;
        isochrone_kv::counter_value(state::get(store, &key).await?.as_ref())
            .map_err(isochrone_types::store_error::kv_error)
    }

    /// Reads what was committed above `after` in these tables, or in all if none is named.
    pub async fn read(&self, after: Timestamp, tables: &[&str]) -> Result<Reader, Error> {
        self.audit("changes", &[("after", &after.to_string()), ("tables", &tables.join(","))]);
        let oid = |name: &&str| match self.names.get(&Name::parse(name)?)? {
            Found::Stored(Object::Table(oid))
                if self.names.snapshot.table_by_oid(oid).is_some_and(|e| e.table.is_logged()) =>
            {
                Ok(oid)
            }
            _ => Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a permanent table"))),
        };
        let oids: BTreeSet<u32> = tables.iter().map(oid).collect::<Result<_, _>>()?;
        Reader::open(self, after, Box::new(move |_, table| oids.is_empty() || oids.contains(&table.oid)))
            .await
    }
}

impl Database {
    /// If so, a BACKUP at this node needs a passphrase or the option `unencrypted`. Once.
    pub fn set_encrypted_at_rest(&self, encrypted: bool) {
        let _second = self.log.encrypted_at_rest.set(encrypted);
    }

    /// How subscriptions reach their publishers. Once.
    pub fn set_dial(&self, dial: Dial) {
        let _second = self.log.dial.set(dial);
    }

    /// The size of the file system that has the data: by default a slot may hold back a tenth. Once.
    pub fn set_disk_bytes(&self, bytes: u64) {
        let _second = self.log.disk_bytes.set(bytes);
    }

    /// How backups reach object storage. Once.
    pub fn set_buckets(&self, open: OpenBucket) {
        let _second = self.log.buckets.set(open);
    }
}

/// Starts the sweeps, and the looks for jobs and subscriptions that nobody is at. They end with the database.
pub(crate) fn start_background_tasks(this: &Weak<Database>, tasks: &mut tokio::task::JoinSet<()>) {
    let Some(db) = this.upgrade() else { return };
    tasks.spawn(repeat(this.clone(), db.log.work.clone(), |db| async move { retention::sweep(&db).await }));
    tasks.spawn(repeat(this.clone(), db.log.started.clone(), |db| async move {
        let has_peers = db.store().schema_lease() != Timestamp::MAX;
        Ok(crate::backup::adopt(&db).await? | crate::subscription::adopt(&db).await? | has_peers)
    }));
}

/// Runs a background task every few seconds while it says that there is more to do; otherwise every minute, or when woken.
async fn repeat<F: Future<Output = Result<bool, Error>>>(
    this: Weak<Database>,
    woken: Arc<tokio::sync::Notify>,
    task: impl Fn(Arc<Database>) -> F,
) {
    const BUSY: Duration = Duration::from_secs(4);
    const IDLE: Duration = Duration::from_secs(60);
    while let Some((timer, db)) =
        this.upgrade().map(|db| (db.timer().clone(), Some(db).filter(|db| db.store().has_log())))
    {
        let busy = match db {
            Some(db) => task(db).await,
            None => Ok(false),
        };
        let busy = busy
            .inspect_err(|error| tracing::debug!(%error, "a duty of the log is done later"))
            .unwrap_or(true);
        timer.sleep(BUSY).await;
        if !busy {
            tokio::select! {
                biased;
                () = woken.notified() => {}
                () = timer.sleep(IDLE) => {}
            }
        }
    }
}

/// A timestamp at or above all that any node has acknowledged. Waits out the uncertainty window (R5).
/// Fails as [`Database::settle`] does.
pub(crate) async fn settled_now(db: &Database) -> Result<Timestamp, Error> {
    // H8: until other clocks have judged a leap, the window is as wide as the leap.
    if db.store().time_may_be_behind() {
        Box::pin(db.settle()).await?;
    }
    let end = db.store().begin(TxnOptions::default()).uncertain_to();
    if let Some(ahead) = end.0.checked_sub(db.store().now().0) {
        db.timer().sleep(Duration::from_micros(Timestamp(ahead).micros() + 1)).await;
    }
    Ok(end)
}

pub(crate) fn lsn_datum(lsn: Timestamp) -> Datum {
    Packed::PgLsn.numbered(lsn.0)
}

pub(crate) fn lsn_text(lsn: Timestamp) -> String {
    format!("{:X}/{:X}", lsn.0 >> 32, lsn.0 as u32)
}

/// What SET TRANSACTION SNAPSHOT takes.
pub(crate) fn snapshot_name(ts: Timestamp) -> String {
    lsn_text(ts).replace('/', "-")
}

pub(crate) fn parse_lsn(text: &str) -> Option<Timestamp> {
    let (high, low) = text.split_once('/')?;
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    Some(Timestamp(half(high)? << 32 | half(low)?))
}

/// Microseconds since 2000, as PostgreSQL counts.
pub(crate) fn time_of(ts: Timestamp) -> i64 {
    ts.micros() as i64 - isochrone_types::EPOCH_2000_US
}
