//! BACKUP, RESTORE and EXPORT, as jobs that any gateway can resume.
//!
//! Invariants
//!   GL8  A job has its effect in one step, the manifest or the transaction that shows the database, and has it once. An attempt
//!        that is broken off is made again: a backup from its checkpoints, a restore from its beginning.
//!   BA1  A manifest replaces only the one that it was made from, and all files that it lists exist. No two
//!        jobs write the same file, so deleting an expired one takes nothing from a later backup.
//!   BA2  A schedule starts one job each time that it is due, and none while its last one runs.

mod archive;
mod attempt;
mod checkpoint;
mod cipher;
mod etcd;
mod expiry;
mod export;
pub mod health;
pub mod install;
pub mod job;
mod near_commits;
mod request;
mod restore;
mod rewind;
pub mod schedule;
mod settings;
mod storage;
mod topics;
mod verify;
mod write;
mod writer;

use std::sync::Arc;

use isochrone_changes::Consumer;
use isochrone_gateway::database::Database;
use isochrone_jobs::{JobKind, JobStatus, Ownership, Unfinished, state};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;

use crate::attempt::take_up;
use crate::job::{Job, key};

pub use export::{Exported, Exports};
pub use request::{Listed, Request};
pub use restore::Restored;
pub use rewind::Rewind;
pub use storage::{OpenBucket, Storage};

/// How long a job that has ended is shown: a day from its start.
const SHOWN_US: u64 = 86_400_000_000;

/// Runs the backups and restores of a gateway.
pub struct Backups {
    db: Arc<Database>,
    open_session: OpenSession,
    options: BackupOptions,
}

/// What the server configures for backups.
#[derive(Default)]
pub struct BackupOptions {
    /// The node's data is encrypted, so BACKUP needs a passphrase or the option `unencrypted`.
    pub encrypted_at_rest: bool,
    /// How object storage is reached; `None` in the embedded library.
    pub buckets: Option<OpenBucket>,
}

/// Opens a superuser's session in the database with this oid.
pub type OpenSession =
    Box<dyn Fn(u32) -> BoxFuture<'static, Result<Box<dyn JobSession>, Error>> + Send + Sync>;

/// What a backup or a restore needs of a session.
pub trait JobSession: Send {
    /// Its access to the global log.
    fn consumer(&self) -> Result<Consumer, Error>;
    /// Runs [`install::run`] in a DDL transaction and commits it.
    fn install<'a>(&'a mut self, restored: &'a Restored) -> BoxFuture<'a, Result<(), Error>>;
}

impl Backups {
    /// The caller registers the result as a kind of job.
    pub fn new(db: Arc<Database>, open_session: OpenSession, options: BackupOptions) -> Backups {
        Backups { db, open_session, options }
    }
}

impl JobKind for Backups {
    /// Also deletes the records of old jobs. Those that monitoring needs stay.
    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        Box::pin(async move {
            let (store, mut unfinished) = (&**self.db.store(), Vec::new());
            if !store.has_log() {
                return Ok(unfinished);
            }
            let (jobs, schedules) = (Job::all(store).await?, schedule::Schedule::all(store).await?);
            let kept = health::BackupHealth::of(&jobs, &schedules).needed_jobs;
            for job in jobs {
                if job.runs() || !job.table_ids.is_empty() {
                    let resume = Box::pin(take_up(self.clone(), job.id));
                    unfinished.push(Unfinished { ownership: Ownership::Claim(key(job.id)), resume });
                } else if job.started.plus_micros(SHOWN_US) < store.now() && !kept.contains(&job.id) {
                    checkpoint::clear(store, job.id).await?;
                    state::update(store, &key(job.id), |_| Ok(None)).await?;
                }
            }
            unfinished.extend(schedule::upcoming(&self, schedules));
            Ok(unfinished)
        })
    }

    fn table_ids(&self) -> BoxFuture<'_, Result<Vec<std::ops::Range<u32>>, Error>> {
        Box::pin(async {
            Ok(Job::all(&**self.db.store()).await?.into_iter().map(|job| job.table_ids).collect())
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async { Ok(Job::all(&**self.db.store()).await?.into_iter().map(Job::status).collect()) })
    }
}
