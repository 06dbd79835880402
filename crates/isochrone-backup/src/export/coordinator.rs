//! One attempt at an export: it asks for the files of all parts, at the job's rate, and ends the job.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use isochrone_base::{KeyRange, NodeId};
use isochrone_jobs::claims::Claim;
use isochrone_jobs::state;
use isochrone_log::retention;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use super::Exports;
use super::location::Location;
use super::record::{self, Export, Exported, Part};
use super::worker::{Answer, TASKS_MAX, Task};
use crate::attempt::taken_away;
use crate::checkpoint;
use crate::job::SUCCEEDED;

/// How long another node has to answer. It does so within a second, whether or not its file is ready.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// After so many requests for one file have brought nothing, this node writes it. After twice as many the
/// attempt ends, and a later poll begins the next.
const FAILURES_MAX: u32 = 10;
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

struct Attempt<'a> {
    exports: &'a Arc<Exports>,
    job: &'a Export,
    began_ns: u64,
    /// The bytes that have been read, with those that the files under way are expected to read.
    paced: AtomicU64,
}

impl Attempt<'_> {
    /// The node that leads the next rows of a part; this one if that is not known.
    async fn leader(&self, part: &Part) -> Result<NodeId, Error> {
        let (store, start) = (self.exports.store(), &part.rest.start);
        let first = KeyRange { start: start.clone(), end: [&start[..], &[0]].concat() };
        let shards = store.shards(first).await.map_err(kv_error)?;
        Ok(shards.first().and_then(|shard| shard.leader).unwrap_or(store.node()))
    }

    /// Waits until the rate allows so many more bytes to be begun.
    async fn pace(&self, bytes: u64) {
        let db = &self.exports.backups.db;
        let mib = self.paced.fetch_add(bytes, Relaxed) as f64 / f64::from(1 << 20);
        let spent = Duration::from_nanos(db.env().clock.monotonic_ns() - self.began_ns);
        db.timer().sleep(Duration::from_secs_f64(mib / self.job.rate as f64).saturating_sub(spent)).await;
    }

    async fn ask(&self, node: NodeId, task: Task) -> Answer {
        let store = self.exports.store();
        if node == store.node() {
            return self.exports.work_on(task).await;
        }
        let answer = store.ask_gateway(node, task.encode(), ANSWER_WAIT).await;
        answer.map_or(Answer::Idle, |bytes| Answer::decode(&bytes))
    }

    /// Has the next file of a part written, and gives the part's state after it.
    async fn next_file(&self, part: &Part) -> Result<Part, Error> {
        let (store, id) = (self.exports.store(), self.job.id);
        let task = Task { job: id, part: part.number, file: part.written.files };
        for failures in 0..2 * FAILURES_MAX {
            let node = if failures < FAILURES_MAX { self.leader(part).await? } else { store.node() };
            loop {
                if !Export::get(store, id).await?.runs() {
                    return Err(taken_away());
                }
                if self.ask(node, task).await == Answer::Idle {
                    break;
                }
            }
            match Part::find(store, id, part.number).await?.ok_or_else(taken_away)? {
                same if same == *part => self.exports.backups.db.timer().sleep(FAILURE_PAUSE).await,
                advanced => return Ok(advanced),
            }
        }
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "no node could write a file of the export"))
    }

    async fn write_part(&self, mut part: Part) -> Result<(), Error> {
        while !part.is_done {
            let expected = part.expected.saturating_sub(part.read).min(self.job.file_bytes);
            self.pace(expected).await;
            let next = self.next_file(&part).await?;
            self.paced.fetch_add(next.read - part.read, Relaxed);
            self.paced.fetch_sub(expected, Relaxed);
            part = next;
        }
        Ok(())
    }

    /// Keeps every leader busy with its own parts.
    async fn write_parts(&self) -> Result<(), Error> {
        let mut by_leader = BTreeMap::<NodeId, Vec<Part>>::new();
        for part in Part::all(self.exports.store(), self.job.id).await? {
            if !part.is_done {
                by_leader.entry(self.leader(&part).await?).or_default().push(part);
            }
        }
        let write = |parts: Vec<Part>| {
            stream::iter(parts)
                .map(|part| self.write_part(part))
                .buffer_unordered(TASKS_MAX)
                .try_collect::<()>()
        };
        try_join_all(by_leader.into_values().map(write)).await.map(drop)
    }

    async fn run(&self) -> Result<(), Error> {
        self.write_parts().await?;
        let (store, id) = (self.exports.store(), self.job.id);
        // In this order: the parts of a job are deleted only after it has ended.
        let parts = Part::all(store, id).await?;
        if !Export::get(store, id).await?.runs() {
            return Err(taken_away());
        }
        Location::new(&self.exports.backups, self.job)?.complete(&parts).await?;
        let written = Exported::of(&parts);
        // The manifest is there, so a cancel that has come in between was too late.
        Export::change(store, id, |job| Export {
            sqlstate: SUCCEEDED.into(),
            error: String::new(),
            written,
            ..job
        })
        .await
    }
}

impl Exports {
    /// Does what is left of a job, unless somebody is at it. After an error the next poll tries again.
    pub(super) async fn take_up(self: Arc<Self>, id: u64) -> Result<(), Error> {
        let (db, store) = (&self.backups.db, self.store());
        let _claim = Claim::take(db.jobs(), &record::key(id), 0, "the job").await?;
        let job = Export::get(store, id).await?;
        if job.runs() {
            let began_ns = db.env().clock.monotonic_ns();
            let attempt = Attempt { exports: &self, job: &job, began_ns, paced: AtomicU64::new(0) };
            match attempt.run().await {
                Err(error) if state::is_transient(&error) => return Err(error),
                Err(error) => Export::fail(store, id, &error).await?,
                Ok(()) => {}
            }
        }
        retention::release(store, id).await?;
        checkpoint::clear(store, id).await?;
        Export::change(store, id, |job| Export { is_cleared: true, ..job }).await
    }
}
