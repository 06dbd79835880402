//! Writes one file of an export, at the node that is asked for it.
//!
//!     request   version, 96, job, part, file       answer   version, 1 (working) or 0 (idle)
//!
//! A request only names stored records, and may be repeated. The outcome is in those records too: the part has
//! advanced, or the job has failed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use isochrone_base::codec::{Reader, put_u64};
use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_base::{Bytes, Event, KeyRange};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::{CatalogSnapshot, Names, SessionView, store};
use isochrone_gateway::messages::{EXPORT, VERSION};
use isochrone_jobs::state;
use isochrone_log::retention;
use isochrone_parquet::{Profile, Writer};
use isochrone_plan::bind::formula::fixed_settings;
use isochrone_plan::table::TableReader;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, Settings, SqlState};

use super::Exports;
use super::location::Location;
use super::record::{Export, Exported, Part};
use crate::archive::compute;

/// Files that a node writes at once. Further requests wait.
pub(super) const TASKS_MAX: usize = 2;
/// A request is answered after this, if not before.
const ANSWER_AFTER: Duration = Duration::from_secs(1);

/// One file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Task {
    pub job: u64,
    pub part: u32,
    pub file: u64,
}

impl Task {
    pub fn encode(self) -> Bytes {
        let mut out = vec![VERSION, EXPORT];
        [self.job, self.part.into(), self.file].into_iter().for_each(|n| put_u64(&mut out, n));
        out.into()
    }

    pub fn decode(request: Bytes) -> Result<Task, Error> {
        let mut r = Reader::new(request);
        r.take(2)?;
        let task = Task { job: r.u64()?, part: r.u32()?, file: r.u64()? };
        r.finish()?;
        Ok(task)
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Answer {
    /// The task has ended, well or not.
    Idle,
    /// It runs, or waits for its turn. Ask again.
    Working,
}

impl Answer {
    pub fn encode(self) -> Bytes {
        vec![VERSION, (self == Answer::Working).into()].into()
    }

    pub fn decode(answer: &[u8]) -> Answer {
        if answer == [VERSION, 1] { Answer::Working } else { Answer::Idle }
    }
}

/// What a node keeps for the files that it writes.
#[derive(Default)]
pub(super) struct State {
    tasks: Mutex<BTreeSet<Task>>,
    ended: Event,
    /// Of the job that has needed one last.
    catalog: Mutex<Option<(u64, Arc<CatalogSnapshot>)>>,
}

impl State {
    pub fn forget_catalog(&self) {
        *lock(&self.catalog) = None;
    }
}

/// A task's place among those that run.
struct Running(Arc<Exports>, Task);

impl Drop for Running {
    fn drop(&mut self) {
        lock(&self.0.worker.tasks).remove(&self.1);
        self.0.worker.ended.notify();
    }
}

/// Makes a file in memory from stored rows.
struct Encoder {
    reader: TableReader,
    writer: Writer,
    content: Vec<u8>,
    memory: Account,
}

impl Encoder {
    /// For the rows of `source`, which is `table` or one of its partitions.
    fn new(
        table: &TableDescriptor,
        source: &Arc<TableDescriptor>,
        settings: &Settings,
    ) -> Result<Encoder, Error> {
        let columns = Vec::from_iter(table.columns.iter().filter(|c| !c.hidden && !c.is_virtual()));
        let positions: Option<Vec<_>> =
            columns.iter().map(|column| source.position_of(&column.name)).collect();
        let positions = positions.ok_or_else(|| Error::internal("a partition lacks a column"))?;
        let columns = Vec::from_iter(columns.iter().map(|column| (column.name.clone(), column.ty)));
        Ok(Encoder {
            reader: TableReader::new(source, 0, false, &positions)?,
            writer: Writer::new(&columns, Profile::Portable, settings, settings.memory.account())?,
            content: Vec::new(),
            memory: settings.memory.account(),
        })
    }

    fn add(mut self, rows: &[(Bytes, Bytes)]) -> Result<Encoder, Error> {
        for (key, value) in rows {
            self.content.extend(self.writer.push(&self.reader.decode(key, value)?)?);
            self.memory.set(self.content.capacity())?;
        }
        Ok(self)
    }

    /// The file, and the account that pays for it.
    fn finish(mut self) -> Result<(Vec<u8>, Account), Error> {
        self.content.extend(self.writer.finish()?);
        self.memory.set(self.content.capacity())?;
        Ok((self.content, self.memory))
    }
}

impl Exports {
    /// Begins a task unless it runs, and waits a moment for its end.
    pub(super) async fn work_on(self: &Arc<Self>, task: Task) -> Answer {
        let State { tasks, ended, .. } = &self.worker;
        let has_place = || {
            let mut tasks = lock(tasks);
            if tasks.len() < TASKS_MAX && tasks.insert(task) {
                drop(tasks);
                tokio::spawn(Running(self.clone(), task).run());
                return true;
            }
            tasks.contains(&task)
        };
        let work = async {
            ended.until(has_place).await;
            ended.until(|| !lock(tasks).contains(&task)).await;
        };
        self.backups.db.timer().timeout(ANSWER_AFTER, work).await.map_or(Answer::Working, |()| Answer::Idle)
    }

    /// The catalog of a job's database at its timestamp.
    pub(super) async fn catalog_of(&self, job: &Export) -> Result<Arc<CatalogSnapshot>, Error> {
        let cached = lock(&self.worker.catalog).clone();
        if let Some((_, catalog)) = cached.filter(|(id, _)| *id == job.id) {
            return Ok(catalog);
        }
        let root = Arc::new(store::load(&mut *state::at(self.store(), job.as_of)).await?);
        let catalog = root.of(job.database);
        *lock(&self.worker.catalog) = Some((job.id, catalog.clone()));
        Ok(catalog)
    }

    /// An encoder for a part, and the id in the keys of its rows.
    async fn encoder(&self, job: &Export, part: &Part, oid: u32) -> Result<(Encoder, u32), Error> {
        let snapshot = self.catalog_of(job).await?;
        let table = |oid| {
            let entry = snapshot.table_by_oid(oid).ok_or_else(|| Error::corrupted("a part of an export"));
            entry.map(|entry| entry.table.clone())
        };
        let (table, source) = (table(oid)?, table(part.source)?);
        // Labels of enums and names of objects are those of that time too.
        let names = (self.backups.open_session)(job.database).await?.consumer()?.names;
        let catalog = SessionView::detached(&Names { snapshot, ..names });
        let settings = Settings { memory: self.backups.db.env().memory.clone(), ..fixed_settings(&catalog) };
        Ok((Encoder::new(&table, &source, &settings)?, source.table_id))
    }

    /// Reads the rows of a part's next file (XP1), stores the file and advances the part (XP2).
    async fn write_file(&self, task: Task) -> Result<(), Error> {
        let store = self.store();
        let (job, part) =
            (Export::get(store, task.job).await?, Part::find(store, task.job, task.part).await?);
        let Some(part) = part.filter(|part| job.runs() && !part.is_done && part.written.files == task.file)
        else {
            return Ok(());
        };
        self.check_encryption(&job)?;
        let table =
            job.tables.get(part.table as usize).ok_or_else(|| Error::corrupted("a part of an export"))?;
        let (mut encoder, table_id) = self.encoder(&job, &part, table.oid).await?;
        let (mut rest, mut read, mut rows) = (Some(part.rest.clone()).filter(|rest| !rest.is_empty()), 0, 0);
        while let Some(range) = rest.take_if(|_| read < job.file_bytes) {
            let mut page = state::at(store, job.as_of).scan(&range, state::PAGE).await.map_err(kv_error)?;
            rest = page.rest;
            let last = page.rows.iter().position(|(key, value)| {
                read += (key.len() + value.len()) as u64;
                read >= job.file_bytes
            });
            if let Some(last) = last {
                page.rows.truncate(last + 1);
                rest = Some(KeyRange { start: [&page.rows[last].0[..], &[0]].concat(), end: range.end });
            }
            rows += page.rows.len() as u64;
            let taken = page.rows;
            encoder =
                compute(move || encoder.add(&taken)).await?.map_err(|error| of_table(error, &table.name))?;
        }
        if retention::gone_since(store, job.as_of).await?.contains(&table_id) {
            let message = format!("the rows that \"{}\" had at that time are gone", table.name);
            return Err(Error::new(retention::TOO_OLD, message));
        }
        let mut written = Exported::default();
        if rows > 0 || part.is_first && task.file == 0 {
            let (content, _memory) = compute(move || encoder.finish()).await??;
            written = Exported { files: 1, rows, bytes: content.len() as u64 };
            let location = Location::new(&self.backups, &job)?;
            location.check().await?;
            location.put(table, &part.file_name(task.file), content).await?;
            tracing::debug!(job = job.id, part = part.number, rows, "wrote a file of an export");
        }
        let next = Part {
            is_done: rest.is_none(),
            rest: rest.unwrap_or_else(|| part.rest.clone()),
            written: part.written.plus(written),
            read: part.read + read,
            node: if written.files > 0 { store.node().0 } else { part.node },
            ..part.clone()
        };
        part.advance(store, job.id, &next).await
    }
}

/// A job keeps only the message of its error.
fn of_table(error: Error, table: &str) -> Error {
    Error::new(error.sqlstate, format!("table \"{table}\": {}", error.message))
}

impl Running {
    async fn run(self) {
        let Running(exports, task) = &self;
        let result = match exports.write_file(*task).await {
            Err(error)
                if !state::is_transient(&error) && error.sqlstate != SqlState::TOO_MANY_CONNECTIONS =>
            {
                Export::fail(exports.store(), task.job, &error).await
            }
            result => result,
        };
        if let Err(error) = result {
            tracing::debug!(sqlstate = error.sqlstate.code(), "a file of an export will be tried again");
        }
    }
}
