//! BACKUP and RESTORE, as jobs: rows of `state` that any gateway takes up when nobody has the claim to them.
//!
//! Invariant
//!   GL8  A job has its effect in one step, the manifest or the transaction that shows the database, and has it once. An attempt
//!        that is broken off is made again from its beginning.

mod archive;
mod cipher;
pub mod install;
mod request;
mod restore;
mod settings;
mod storage;
mod write;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, keyspace};
use isochrone_kv::KvStore;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use self::archive::{Archive, Manifest};
use self::cipher::Cipher;
use crate::backup::install::TableCopy;
use crate::catalog::database::Database;
use crate::log::claims::Claim;
use crate::log::state::{self, Space};

pub(crate) use request::{Request, Task};
pub(crate) use restore::Restored;
pub use storage::{OpenBucket, Storage};

/// How long a job that has ended is shown: a day from its start.
const SHOWN_US: u64 = 86_400_000_000;
/// Between two writes of a job's progress.
const REPORT_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct Job {
    pub id: u64,
    /// A path, or a URL without its query.
    pub location: String,
    /// The secrets that another node needs to take it up: that query, and the key. They leave the row when the job ends.
    query: String,
    cipher: Option<Cipher>,
    /// The name of the database, or the names of the tables, that a restore makes; empty for a backup.
    pub target: String,
    /// Of RESTORE TABLE: the tables, and the database that they go into.
    pub tables: Vec<TableCopy>,
    database: u32,
    /// Drawn by the attempt of a restore that may end it.
    attempt: u64,
    pub incremental: bool,
    /// MiB a second.
    pub rate: u64,
    pub started: Timestamp,
    /// The moment that is restored, or was backed up.
    pub as_of: Timestamp,
    /// The id in the manifest.
    pub archive: u64,
    /// Bytes that are done, and that are expected.
    pub done: u64,
    pub total: u64,
    /// Table ids that the present attempt of a restore fills.
    pub table_ids: Range<u32>,
    /// Empty while it runs; then 00000 or the error.
    pub sqlstate: String,
    pub error: String,
    /// Of a successful RESTORE DATABASE: what differs from the backup. An older release leaves `None`.
    pub warnings: Option<Vec<String>>,
}

const SUCCEEDED: &str = "00000";

fn key(id: u64) -> Key {
    Space::Job.key(id.to_be_bytes())
}

impl Job {
    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        [&self.location, &self.target, &self.sqlstate, &self.error]
            .into_iter()
            .for_each(|text| put_bytes(&mut out, text.as_bytes()));
        let head = [self.id, self.incremental.into(), self.rate, self.started.0, self.as_of.0, self.archive];
        head.into_iter()
            .chain([self.done, self.total, self.table_ids.start.into(), self.table_ids.end.into()])
            .for_each(|n| put_u64(&mut out, n));
        if self.runs() {
            put_bytes(&mut out, self.query.as_bytes());
            put_bytes(&mut out, &self.cipher.map(Cipher::encode).unwrap_or_default());
            put_u64(&mut out, self.attempt);
            put_u64(&mut out, self.database.into());
            for TableCopy { from, to } in &self.tables {
                [&from.0, &from.1, &to.0, &to.1]
                    .into_iter()
                    .for_each(|name| put_bytes(&mut out, name.as_bytes()));
            }
        } else if let Some(warnings) = &self.warnings {
            // In the place of the query, with the other three fields empty: older releases can read that.
            put_bytes(&mut out, warnings.join("\0").as_bytes());
            out.extend([0; 3]);
        }
        out.into()
    }

    fn decode(row: Option<Bytes>) -> Result<Job, Error> {
        let r = &mut Reader::new(
            row.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, "the job does not exist"))?,
        );
        let mut job = Job {
            location: state::text(r)?,
            target: state::text(r)?,
            sqlstate: state::text(r)?,
            error: state::text(r)?,
            id: r.u64()?,
            incremental: r.u64()? == 1,
            rate: r.u64()?,
            started: Timestamp(r.u64()?),
            as_of: Timestamp(r.u64()?),
            archive: r.u64()?,
            done: r.u64()?,
            total: r.u64()?,
            table_ids: r.u32()?..r.u32()?,
            ..Job::default()
        };
        if r.remaining() > 0 {
            (job.query, job.cipher) = (state::text(r)?, Cipher::decode(&r.bytes()?));
            (job.attempt, job.database) = (r.u64()?, r.u32()?);
            if !job.runs() {
                let text = std::mem::take(&mut job.query);
                job.warnings = Some(text.split_terminator('\0').map(String::from).collect());
            }
        }
        while r.remaining() > 0 {
            job.tables.push(TableCopy {
                from: (state::text(r)?, state::text(r)?),
                to: (state::text(r)?, state::text(r)?),
            });
        }
        Ok(job)
    }

    pub async fn all(store: &dyn KvStore) -> Result<Vec<Job>, Error> {
        Space::Job.rows(store, &[]).await?.into_iter().map(|(_, row)| Job::decode(Some(row))).collect()
    }

    async fn get(store: &dyn KvStore, id: u64) -> Result<Job, Error> {
        Job::decode(state::get(store, &key(id)).await?)
    }

    /// Changes a job that still runs.
    async fn change(store: &dyn KvStore, id: u64, change: impl Fn(Job) -> Job + Sync) -> Result<(), Error> {
        state::update(store, &key(id), |row| {
            Job::decode(row).map(|job| Some(if job.runs() { change(job) } else { job }.encode()))
        })
        .await
    }

    pub fn runs(&self) -> bool {
        self.sqlstate.is_empty()
    }

    /// Ends a job, unless it has ended.
    pub async fn fail(store: &dyn KvStore, id: u64, e: &Error) -> Result<(), Error> {
        Job::change(store, id, |job| Job {
            sqlstate: e.sqlstate.code().into(),
            error: e.message.to_string(),
            ..job
        })
        .await
    }
}

fn taken_away() -> Error {
    Error::new(SqlState::OBJECT_IN_USE, "the job was taken away")
}

/// One attempt at a job.
struct Attempt {
    db: Arc<Database>,
    job: Job,
    archive: Archive,
    began_ns: u64,
    done: AtomicU64,
    total: AtomicU64,
}

impl Attempt {
    /// Counts bytes, and waits for as long as the job's rate asks.
    async fn pace(&self, bytes: u64) {
        let mib = (self.done.fetch_add(bytes, Relaxed) + bytes) as f64 / f64::from(1 << 20);
        let spent = Duration::from_nanos(self.db.env().clock.monotonic_ns() - self.began_ns);
        self.db
            .timer()
            .sleep(Duration::from_secs_f64(mib / self.job.rate as f64).saturating_sub(spent))
            .await;
    }

    async fn manifest(&self) -> Result<Manifest, Error> {
        let other = || {
            Error::invalid_parameter(format!(
                "\"{}\" is not the same directory on every node",
                self.job.location
            ))
        };
        Some(self.archive.manifest().await?)
            .filter(|manifest| manifest.id == self.job.archive)
            .ok_or_else(other)
    }

    /// Stores the progress until the job is canceled.
    async fn report(&self) {
        let (store, id) = (&**self.db.store(), self.job.id);
        while !Job::get(store, id).await.is_ok_and(|job| !job.error.is_empty()) {
            self.db.timer().sleep(REPORT_EVERY).await;
            let _again_soon = Job::change(store, id, |job| Job {
                done: self.done.load(Relaxed),
                total: self.total.load(Relaxed),
                ..job
            })
            .await;
        }
    }
}

/// Removes what an attempt has written that can no longer show it.
async fn clear(store: &dyn KvStore, ids: &Range<u32>) -> Result<(), Error> {
    if ids.is_empty() {
        return Ok(());
    }
    store
        .clear_range(KeyRange::new(keyspace::table_prefix(ids.start), keyspace::table_prefix(ids.end)))
        .await
        .map_err(kv_error)
}

/// Does what is left of a job, unless somebody is at it. After an error the next look tries again.
async fn take_up(db: Arc<Database>, id: u64) -> Result<(), Error> {
    let (_claim, store) = (Claim::take(&db, &key(id), 0, "the job").await?, &**db.store());
    let job = Job::get(store, id).await?;
    if job.runs() {
        let (archive, began_ns) = (Archive::new(&db, &job)?, db.env().clock.monotonic_ns());
        let attempt = Attempt { db: db.clone(), job, archive, began_ns, done: 0.into(), total: 0.into() };
        let work = async {
            if attempt.job.target.is_empty() { attempt.back_up().await } else { attempt.restore().await }
        };
        let result = tokio::select! {
            biased;
            result = work => result,
            () = attempt.report() => Ok(()),
        };
        match result {
            Err(e) if state::is_transient(&e) || e.sqlstate == SqlState::OBJECT_IN_USE => return Err(e),
            Err(e) => Job::fail(store, id, &e).await?,
            Ok(()) => {}
        }
    }
    let job = Job::get(store, id).await?;
    if job.runs() {
        return Ok(());
    }
    clear(store, &job.table_ids).await?;
    state::update(store, &key(id), |_| Ok(Some(Job { table_ids: 0..0, ..job.clone() }.encode()))).await
}

/// Takes up the jobs that nobody is at, and forgets old ones. True: some are not over.
pub(crate) async fn adopt(db: &Arc<Database>) -> Result<bool, Error> {
    let (store, mut busy) = (&**db.store(), false);
    for job in Job::all(store).await? {
        if job.runs() || !job.table_ids.is_empty() {
            tokio::spawn(take_up(db.clone(), job.id));
            busy = true;
        } else if job.started.plus_micros(SHOWN_US) < store.now() {
            state::update(store, &key(job.id), |_| Ok(None)).await?;
        }
    }
    Ok(busy)
}
