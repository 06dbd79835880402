//! EXPORT: tables as Parquet files, written by the nodes that lead their rows (ADR 127).
//!
//!     location/_export                              the id of the job
//!     location/schema.table/part-00003-00000.parquet   part 3, its first file
//!     location/schema.table/_SUCCESS
//!     location/_manifest.json
//!
//! The statement cuts the tables into *parts* where their shards begin, and stores them with the job. The node
//! that has the job's claim asks the leader of each part for one file after the other ([`coordinator`]). That
//! node reads the rows, writes the file and advances the part ([`worker`]).
//!
//! Invariants
//!   XP1  The rows of a file follow from its name: the job fixes the timestamp, the parts and where files end. So
//!        whoever writes a file again, even a node that was given up, replaces it with the same rows.
//!   XP2  A file appears whole or not at all, and a part advances only past a file that is stored. Markers of
//!        success and the manifest are written when all parts have ended.
//!   XP3  A location takes one export. A node writes there only after it has read the job's id there, so nodes
//!        that see different directories under one path fail the job.
//!   XP4  While the job runs, and for at most [`HOLD_US`], the versions at its timestamp are kept. A read that
//!        comes too late fails; it never gives fewer rows (GL7).
//!
//! Failure: a job that fails or is canceled leaves its files, without a manifest.

mod coordinator;
mod location;
mod record;
mod start;
mod worker;

use std::sync::Arc;

use isochrone_base::{Bytes, version};
use isochrone_gateway::services::Exporter;
use isochrone_jobs::{JobKind, JobStatus, Ownership, Unfinished, state};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;

use self::record::{Export, Part};
use crate::{Backups, SHOWN_US};

pub use self::record::Exported;

/// How long an export keeps history from being collected: a day.
const HOLD_US: u64 = 86_400_000_000;

/// Runs the exports of a gateway, and writes files for those of others.
pub struct Exports {
    backups: Arc<Backups>,
    worker: worker::State,
}

impl Exports {
    /// The caller registers the result as a kind of job.
    pub fn new(backups: Arc<Backups>) -> Arc<Exports> {
        let exports = Arc::new(Exports { backups, worker: worker::State::default() });
        exports.backups.db.exporter.get_or_init(|| Arc::downgrade(&exports) as _);
        exports
    }

    fn store(&self) -> &dyn isochrone_kv::KvStore {
        &**self.backups.db.store()
    }

    /// Ends an export with an error, unless it has ended. False if there is none with this id.
    pub async fn cancel(&self, id: u64, error: &Error) -> Result<bool, Error> {
        if Export::find(self.store(), id).await?.is_none() {
            return Ok(false);
        }
        Export::fail(self.store(), id, error).await.map(|()| true)
    }
}

impl Exporter for Exports {
    fn answer(self: Arc<Self>, request: Bytes) -> BoxFuture<'static, Result<Bytes, Error>> {
        Box::pin(async move { Ok(self.work_on(worker::Task::decode(request)?).await.encode()) })
    }
}

impl JobKind for Exports {
    /// Also deletes the records of old jobs.
    fn unfinished(self: Arc<Self>) -> BoxFuture<'static, Result<Vec<Unfinished>, Error>> {
        Box::pin(async move {
            let (store, mut unfinished) = (self.store(), Vec::new());
            if !store.has_version(version::EXPORTS) {
                return Ok(unfinished);
            }
            for job in Export::all(store).await? {
                if !job.is_cleared {
                    let resume = Box::pin(self.clone().take_up(job.id));
                    unfinished.push(Unfinished { ownership: Ownership::Claim(record::key(job.id)), resume });
                } else if job.started.plus_micros(SHOWN_US) < store.now() {
                    state::update(store, &record::key(job.id), |_| Ok(None)).await?;
                }
            }
            if unfinished.is_empty() {
                self.worker.forget_catalog();
            }
            Ok(unfinished)
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<JobStatus>, Error>> {
        Box::pin(async {
            let mut all = Vec::new();
            for job in Export::all(self.store()).await? {
                let parts = if job.runs() { Part::all(self.store(), job.id).await? } else { Vec::new() };
                all.push(job.status(&parts));
            }
            Ok(all)
        })
    }
}
