//! Background work that outlives the node that began it.
//!
//! A job is a stored record with at most one owner. Each gateway asks every [`JobKind`] for its unfinished jobs,
//! and resumes those whose owner is gone. A failed attempt is thus retried at a later poll, on any node.
//! [`state`] reads and writes the records.
//!
//! This crate does not know what a job does.

pub mod assignment;
pub mod claims;
pub mod schedule;
pub mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};

use isochrone_base::sync::lock;
use isochrone_base::{Event, Key, Timestamp};
use isochrone_env::{Env, Timer};
use isochrone_kv::{BoxFuture, KvStore};
use isochrone_types::Error;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

pub use assignment::Assignment;
pub use schedule::Schedule;

/// Where the owner of a job is recorded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ownership {
    /// In a [`claims::Claim`] on the row with this key.
    Claim(Key),
    /// In the [`Assignment`] with this key.
    Assignment(Key),
    /// Nowhere, as every node may do the work at the same time.
    Nobody,
}

/// A job that has work left.
pub struct Unfinished {
    /// Where its owner is recorded.
    pub ownership: Ownership,
    /// Does the rest. Two nodes may start it at once, so it must take the claim or be safe to repeat.
    pub resume: BoxFuture<'static, Result<(), Error>>,
}

/// A row of `isochrone.jobs`.
pub struct JobStatus {
    /// The job's id.
    pub id: u64,
    /// What it is, such as `backup`.
    pub kind: &'static str,
    /// What it works on.
    pub description: String,
    /// The oid of the database that it belongs to. Backups and restores belong to none.
    pub database: Option<u32>,
    /// Whether only superusers may see the description.
    pub is_private: bool,
    /// A role whose members see the description and the error as superusers do.
    pub role: Option<u32>,
    /// Its state, such as `running`.
    pub state: &'static str,
    /// The part that is done, from 0 to 1.
    pub fraction: f64,
    /// When it began.
    pub started: Timestamp,
    /// Its last error, or an empty string.
    pub error: String,
}

/// One kind of job, such as backups.
pub trait JobKind: Send + Sync {
    /// How often [`JobKind::unfinished`] is asked.
    fn schedule(&self) -> Schedule {
        Schedule::STORED
    }

    /// The jobs that have work left, whether or not they have an owner.
    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>>;

    /// The table ids that its jobs fill before any descriptor has them. A job records them before it writes.
    fn table_ids(&self) -> BoxFuture<'_, Result<Vec<Range<u32>>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// The jobs that users are shown.
    fn list(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

/// The jobs of a cluster, as one gateway runs them.
pub struct Jobs {
    store: Arc<dyn KvStore>,
    env: Env,
    kinds: Mutex<Vec<Weak<dyn JobKind>>>,
    /// The keys of the claims that are held here, by their tokens.
    claims: Mutex<BTreeMap<u64, Key>>,
    claim_released: Event,
    /// The keys of the assignments that are held here.
    assignments: Mutex<BTreeSet<Key>>,
    /// The attempts that polls have started, so that a slow one is not started again.
    resumed: Mutex<BTreeMap<Ownership, JoinHandle<()>>>,
    changed: watch::Sender<()>,
}

impl Jobs {
    /// Starts no task; see [`Jobs::supervise`].
    pub fn new(store: Arc<dyn KvStore>, env: Env) -> Arc<Jobs> {
        let (kinds, claims, claim_released, assignments, resumed, changed) = Default::default();
        Arc::new(Jobs { store, env, kinds, claims, claim_released, assignments, resumed, changed })
    }

    /// The store that holds the records.
    pub fn store(&self) -> &dyn KvStore {
        &*self.store
    }

    /// The timer for waits between attempts.
    pub fn timer(&self) -> &dyn Timer {
        &*self.env.timer
    }

    /// Adds a kind of job for as long as the caller keeps it. Call it before [`Jobs::supervise`].
    pub fn register(&self, kind: &Arc<impl JobKind + 'static>) {
        lock(&self.kinds).push(Arc::downgrade(kind) as _);
    }

    /// The jobs of all kinds, in the order of registration.
    pub async fn list(&self) -> Result<Vec<JobStatus>, Error> {
        let (kinds, mut all) =
            (Vec::from_iter(lock(&self.kinds).iter().filter_map(Weak::upgrade)), Vec::new());
        for kind in kinds {
            all.extend(kind.list().await?);
        }
        Ok(all)
    }

    /// [`JobKind::table_ids`] of all kinds. It fails rather than leave out a kind that is gone.
    pub async fn table_ids(&self) -> Result<Vec<Range<u32>>, Error> {
        let (kinds, mut all) = (lock(&self.kinds).clone(), Vec::new());
        for kind in kinds {
            let kind = kind.upgrade().ok_or_else(|| Error::internal("the node is shutting down"))?;
            all.extend(kind.table_ids().await?);
        }
        Ok(all)
    }

    /// Begins the first attempt at a job whose record was just stored. It goes on if the handle is dropped.
    pub fn start(&self, work: BoxFuture<'static, Result<(), Error>>) -> JoinHandle<()> {
        let task = tokio::spawn(attempt(work));
        self.wake();
        task
    }

    /// Adds a task for each kind, which resumes its orphaned jobs.
    pub fn supervise(self: &Arc<Jobs>, tasks: &mut JoinSet<()>) {
        for kind in lock(&self.kinds).clone() {
            let Some(schedule) = kind.upgrade().map(|kind| kind.schedule()) else { continue };
            let jobs = Arc::downgrade(self);
            tasks.spawn(self.repeat(schedule, move || Some(Box::pin(jobs.upgrade()?.poll(kind.upgrade()?)))));
        }
    }

    /// Resumes the orphaned jobs of a kind now, one after another, and waits for them.
    pub async fn finish_orphans(&self, kind: Arc<dyn JobKind>) -> Result<(), Error> {
        for job in kind.unfinished().await? {
            if !self.has_owner(&job.ownership).await? {
                job.resume.await?;
            }
        }
        Ok(())
    }

    /// Returns whether the next poll should come soon.
    async fn poll(self: Arc<Jobs>, kind: Arc<dyn JobKind>) -> Result<bool, Error> {
        let unfinished = kind.unfinished().await?;
        // Another node may start a job without waking this one.
        let mut result = Ok(!unfinished.is_empty() || self.store.schema_lease() != Timestamp::MAX);
        lock(&self.resumed).retain(|_, attempt| !attempt.is_finished());
        for Unfinished { ownership, resume } in unfinished {
            match self.has_owner(&ownership).await {
                Ok(true) => {}
                Ok(false) => {
                    lock(&self.resumed).entry(ownership).or_insert_with(|| tokio::spawn(attempt(resume)));
                }
                // One damaged record must not hold up the other jobs.
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn has_owner(&self, ownership: &Ownership) -> Result<bool, Error> {
        match ownership {
            Ownership::Claim(key) => Ok(claims::holder(self, key).await?.is_some()),
            Ownership::Assignment(key) => assignment::is_held(self, key).await,
            Ownership::Nobody => Ok(false),
        }
    }
}

async fn attempt(work: BoxFuture<'static, Result<(), Error>>) {
    if let Err(error) = work.await {
        // The message may quote rows or locations.
        tracing::debug!(sqlstate = error.sqlstate.code(), "a job failed and will be retried");
    }
}
