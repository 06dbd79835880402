//! One attempt at a job: its claim, its pace, its progress and its end.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use isochrone_base::{KeyRange, keyspace};
use isochrone_gateway::database::Database;
use isochrone_jobs::claims::Claim;
use isochrone_jobs::state;
use isochrone_kv::KvStore;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::Backups;
use crate::archive::{Archive, File, Manifest, Record};
use crate::job::{Job, Kind, key};

/// Between two writes of a job's progress.
const REPORT_EVERY: Duration = Duration::from_secs(1);

pub(crate) fn taken_away() -> Error {
    Error::new(SqlState::OBJECT_IN_USE, "the job was taken away")
}

/// One attempt at a job.
pub(crate) struct Attempt {
    pub(crate) db: Arc<Database>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) job: Job,
    pub(crate) archive: Archive,
    began_ns: u64,
    pub(crate) done: AtomicU64,
    pub(crate) total: AtomicU64,
    /// The bytes that earlier attempts have stored.
    pub(crate) resumed: AtomicU64,
    /// Its directory is known to have no backup.
    pub(crate) is_first_backup: AtomicBool,
}

impl Attempt {
    /// Counts bytes, and waits for as long as the job's rate asks.
    pub(crate) async fn pace(&self, bytes: u64) {
        let mib = (self.done.fetch_add(bytes, Relaxed) + bytes) as f64 / f64::from(1 << 20);
        let spent = Duration::from_nanos(self.db.env().clock.monotonic_ns() - self.began_ns);
        self.db
            .timer()
            .sleep(Duration::from_secs_f64(mib / self.job.rate as f64).saturating_sub(spent))
            .await;
    }

    /// The records of a file, at the job's rate.
    pub(crate) async fn read(&self, file: &File) -> Result<Vec<Record>, Error> {
        self.db.env().memory.admit(file.bytes as usize)?;
        self.pace(file.bytes).await;
        self.archive.read(file).await
    }

    pub(crate) async fn manifest(&self) -> Result<Manifest, Error> {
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
                done: self.done.load(Relaxed) + self.resumed.load(Relaxed),
                total: self.total.load(Relaxed),
                ..job
            })
            .await;
        }
    }
}

/// Removes what an attempt has written that can no longer show it.
pub(crate) async fn clear(store: &dyn KvStore, ids: &Range<u32>) -> Result<(), Error> {
    if ids.is_empty() {
        return Ok(());
    }
    store
        .clear_range(KeyRange::new(keyspace::table_prefix(ids.start), keyspace::table_prefix(ids.end)))
        .await
        .map_err(kv_error)
}

/// Does what is left of a job, unless somebody is at it. After an error the next poll tries again.
pub(crate) async fn take_up(backups: Arc<Backups>, id: u64) -> Result<(), Error> {
    let db = backups.db.clone();
    let (_claim, store) = (Claim::take(db.jobs(), &key(id), 0, "the job").await?, &**db.store());
    let job = Job::get(store, id).await?;
    if job.runs() {
        let (archive, began_ns) = (Archive::new(&backups, &job)?, db.env().clock.monotonic_ns());
        let (done, total, resumed, is_first_backup) = Default::default();
        let attempt = Attempt {
            db: db.clone(),
            backups,
            job,
            archive,
            began_ns,
            done,
            total,
            resumed,
            is_first_backup,
        };
        let work = async {
            match attempt.job.kind() {
                Kind::Backup => attempt.back_up().await,
                Kind::Restore => attempt.restore().await,
                Kind::Verify => attempt.verify().await,
            }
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
        if !Job::get(store, id).await?.error.is_empty() {
            // Another backup may be using the slot by now. Otherwise its retention limits still bound it.
            if let Err(error) = attempt.release_slot().await {
                tracing::warn!(
                    sqlstate = error.sqlstate.code(),
                    "the slot of a failed backup was not dropped"
                );
            }
        }
    }
    let job = Job::get(store, id).await?;
    if job.runs() {
        return Ok(());
    }
    clear(store, &job.table_ids).await?;
    crate::checkpoint::clear(store, id).await?;
    state::update(store, &key(id), |_| Ok(Some(Job { table_ids: 0..0, ..job.clone() }.encode()))).await
}
