//! The stored record of an online rewrite. Its layout: `docs/formats/log.md`.
//!
//! Every change locks the row, so the switch, a cancel and the start of another attempt exclude each other.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::sync::lock;
use isochrone_base::version::ONLINE_REWRITES;
use isochrone_base::{Bytes, Key, Timestamp, bank};
use isochrone_catalog::host::Host;
use isochrone_catalog::settings::Settings;
use isochrone_gateway::database::Database;
use isochrone_jobs::JobStatus;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::{KvStore, Lock};
use isochrone_sched::Activity;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::DdlContext;

/// How often a job begins its copy, if other DDL or failures spoil it.
const ATTEMPTS_MAX: u32 = 5;
/// Between two looks of an attempt at its record.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// How long a job is shown after its end: a day.
const SHOWN_US: u64 = 86_400_000_000;
/// Of the statement and of each part of the error, in the record of a job that has ended.
const TEXT_BYTES_MAX: usize = 4 << 10;
const SUCCEEDED: &str = "00000";

/// See the module.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Record {
    /// The id that `isochrone.jobs` shows.
    pub id: u64,
    /// The oid of the database.
    pub database: u32,
    /// The oids of `session_user` and `current_user`.
    pub roles: [u32; 2],
    /// The statement.
    pub text: String,
    /// Those of its session. They leave the record when the job ends.
    pub settings: Vec<(String, String)>,
    table: u32,
    started: Timestamp,
    ended: Timestamp,
    /// Only the last of them may end the job (OR4).
    pub attempts: u32,
    /// The thousandths of the rows that it has copied.
    progress: u32,
    /// Empty while the job runs.
    sqlstate: String,
    /// The message, the detail and the hint of the last error.
    error: [String; 3],
}

/// One attempt at a job.
#[derive(Clone, Copy)]
pub struct Attempt {
    job: u64,
    database: u32,
    /// The oid that the statement's name stood for at first.
    pub table: u32,
    number: u32,
}

fn key(id: u64) -> Key {
    Space::Rewrite.key(id.to_be_bytes())
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

fn missing() -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, "the job does not exist")
}

fn taken_away() -> Error {
    Error::new(SqlState::OBJECT_IN_USE, "the job was canceled or taken over")
}

/// Whether another attempt may get further.
pub fn is_transient(error: &Error) -> bool {
    state::is_transient(error) || error.is_retryable()
}

/// Changes a job unless it has ended, and gives what is stored then. `absent` stands in for a missing row.
async fn change(
    store: &dyn KvStore,
    id: u64,
    absent: Option<&Record>,
    edit: impl Fn(&mut Record) + Sync,
) -> Result<Record, Error> {
    let stored = Mutex::new(Record::default());
    state::update(store, &key(id), |row| {
        let record = row.map(Record::decode).transpose()?;
        let mut record = record.or_else(|| absent.cloned()).ok_or_else(missing)?;
        if record.runs() {
            edit(&mut record);
        }
        let row = record.encode();
        *lock(&stored) = record;
        Ok(Some(row))
    })
    .await?;
    let record = lock(&stored).clone();
    Ok(record)
}

impl Record {
    /// A job that is not stored yet, on the table with this oid.
    pub fn new(db: &Database, database: u32, table: u32, text: &str, settings: &Settings) -> Record {
        let started = db.store().now();
        Record {
            id: (db.env().random.next_u64() ^ started.0) >> 1,
            database,
            roles: [settings.session_role(), settings.role()],
            text: text.to_owned(),
            settings: settings.portable(),
            table,
            started,
            ..Record::default()
        }
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        [self.id, self.started.0, self.ended.0].into_iter().for_each(|n| put_u64(&mut out, n));
        for n in [self.database, self.table, self.roles[0], self.roles[1], self.attempts, self.progress] {
            put_u64(&mut out, n.into());
        }
        let settings = self.settings.iter().flat_map(|(name, value)| [name, value]);
        for text in [&self.text, &self.sqlstate].into_iter().chain(&self.error).chain(settings) {
            put_bytes(&mut out, text.as_bytes());
        }
        out.into()
    }

    fn decode(row: Bytes) -> Result<Record, Error> {
        let r = &mut Reader::new(row);
        let mut record = Record {
            id: r.u64()?,
            started: Timestamp(r.u64()?),
            ended: Timestamp(r.u64()?),
            database: r.u32()?,
            table: r.u32()?,
            roles: [r.u32()?, r.u32()?],
            attempts: r.u32()?,
            progress: r.u32()?,
            text: state::text(r)?,
            sqlstate: state::text(r)?,
            error: [state::text(r)?, state::text(r)?, state::text(r)?],
            settings: Vec::new(),
        };
        while r.remaining() > 0 {
            record.settings.push((state::text(r)?, state::text(r)?));
        }
        Ok(record)
    }

    /// The key of its row, which is also what its owner claims.
    pub fn key(&self) -> Key {
        key(self.id)
    }

    /// All jobs, including those that ended recently.
    pub async fn all(store: &dyn KvStore) -> Result<Vec<Record>, Error> {
        if !store.has_version(ONLINE_REWRITES) {
            return Ok(Vec::new());
        }
        Space::Rewrite.rows(store, &[]).await?.into_iter().map(|(_, row)| Record::decode(row)).collect()
    }

    /// The job with this id, if it is a rewrite.
    pub async fn find(store: &dyn KvStore, id: u64) -> Result<Option<Record>, Error> {
        state::get(store, &key(id)).await?.map(Record::decode).transpose()
    }

    /// Stores it. That may be repeated.
    pub async fn insert(&self, store: &dyn KvStore) -> Result<(), Error> {
        change(store, self.id, Some(self), |_| {}).await.map(drop)
    }

    /// Deletes it if it ended long ago.
    pub async fn expire(&self, store: &dyn KvStore) -> Result<(), Error> {
        if !self.runs() && self.ended.plus_micros(SHOWN_US) < store.now() {
            state::update(store, &self.key(), |_| Ok(None)).await?;
        }
        Ok(())
    }

    /// Shuts out the earlier attempts (OR4), or ends the job after too many. Gives the record as it is then.
    pub async fn begin_attempt(&self, store: &dyn KvStore) -> Result<Record, Error> {
        change(store, self.id, None, |record| {
            if record.attempts < ATTEMPTS_MAX {
                (record.attempts, record.progress) = (record.attempts + 1, 0);
                return;
            }
            let message = format!("a concurrent rewrite was interrupted {ATTEMPTS_MAX} times");
            let mut error = Error::new(SqlState::SERIALIZATION_FAILURE, message);
            if let Some(last) = record.error.first().filter(|last| !last.is_empty()) {
                error = error.with_detail(format!("Its last error was: {last}."));
            }
            record.end(store, Some(&error));
        })
        .await
    }

    /// Ends the job with an error unless it has ended, also if its insertion is still under way.
    pub async fn abort(&self, store: &dyn KvStore, error: &Error) -> Result<Record, Error> {
        change(store, self.id, Some(self), |record| record.end(store, Some(error))).await
    }

    fn note(&mut self, error: Option<&Error>) {
        let texts = error.map(|e| [Some(&e.message), e.detail.as_ref(), e.hint.as_ref()]).unwrap_or_default();
        self.error = texts.map(|text| text.map(|text| shortened(text)).unwrap_or_default());
    }

    fn end(&mut self, store: &dyn KvStore, error: Option<&Error>) {
        self.note(error);
        self.sqlstate = error.map_or(SUCCEEDED, |error| error.sqlstate.code()).to_owned();
        (self.ended, self.text, self.settings) = (store.now(), shortened(&self.text), Vec::new());
    }

    /// Whether it has yet to succeed or fail.
    pub fn runs(&self) -> bool {
        self.sqlstate.is_empty()
    }

    /// The error of a job that has failed.
    pub fn failure(&self) -> Option<Error> {
        if self.runs() || self.sqlstate == SUCCEEDED {
            return None;
        }
        let [message, detail, hint] = self.error.clone();
        let sqlstate = SqlState::from_code(&self.sqlstate).unwrap_or(SqlState::INTERNAL_ERROR);
        let mut error = Error::new(sqlstate, message);
        error.detail = Some(detail).filter(|text| !text.is_empty());
        error.hint = Some(hint).filter(|text| !text.is_empty());
        Some(error)
    }

    /// Its last attempt.
    pub fn attempt(&self) -> Attempt {
        Attempt { job: self.id, database: self.database, table: self.table, number: self.attempts }
    }

    /// Its row in `isochrone.jobs`.
    pub fn status(self) -> JobStatus {
        let copied = f64::from(self.progress) / 1000.0;
        let (state, fraction) = match self.sqlstate.as_str() {
            "" => ("running", copied),
            SUCCEEDED => ("succeeded", 1.0),
            code if code == SqlState::QUERY_CANCELED.code() => ("canceled", copied),
            _ => ("failed", copied),
        };
        let Record { id, text: description, roles: [_, role], started, error: [error, ..], .. } = self;
        let (kind, database, role) = ("rewrite", Some(self.database), Some(role));
        JobStatus { id, kind, description, database, is_private: true, role, state, fraction, started, error }
    }
}

impl Attempt {
    fn owns(self, record: &Record) -> bool {
        record.runs() && record.attempts == self.number
    }

    /// Ends the job in the transaction that has its effect (OR4).
    pub(super) async fn succeed(self, ctx: &mut DdlContext<'_>) -> Result<(), Error> {
        let row = ctx.txn.get(&key(self.job), Lock::Exclusive).await.map_err(kv_error)?;
        let mut record = Record::decode(row.ok_or_else(missing)?)?;
        if !self.owns(&record) && !bank::has("rewrite-ignores-its-record") {
            return Err(taken_away());
        }
        record.end(&**ctx.store(), None);
        ctx.txn.put(key(self.job), Some(record.encode())).map_err(kv_error)
    }

    /// Records why it has ended. The job ends too, unless another attempt may get further or has begun.
    pub async fn fail(self, store: &dyn KvStore, error: &Error) -> Result<Record, Error> {
        change(store, self.job, None, |record| match self.owns(record) {
            true if is_transient(error) => record.note(Some(error)),
            true => record.end(store, Some(error)),
            false => {}
        })
        .await
    }

    /// The thousandths of the rows that are copied, as far as the tables' statistics tell.
    fn progress(self, db: &Database, activity: &Activity) -> Option<u32> {
        let copied = activity.entry().index?.rows.load(Relaxed) as f64;
        let catalog = db.catalog().current().of(self.database);
        let tables = catalog.subtree(self.table).into_iter().filter(|table| !table.is_partitioned());
        let rows: f64 = tables.filter_map(|table| Host::statistics(db).rows(table)).sum();
        (rows > 0.0).then(|| (1000.0 * copied / rows).min(990.0) as u32)
    }

    /// Stores the progress of the session that makes the attempt, until more work would be in vain.
    pub async fn watch(self, db: &Database, activity: &Activity) -> Error {
        let store = &**db.store();
        loop {
            db.timer().sleep(WATCH_EVERY).await;
            let Ok(Some(record)) = Record::find(store, self.job).await else { continue };
            // After its own success, it still has to tell the other gateways.
            if record.attempts != self.number || record.failure().is_some() {
                return taken_away();
            }
            if let Some(progress) = self.progress(db, activity).filter(|now| *now > record.progress) {
                let report = |record: &mut Record| {
                    if self.owns(record) {
                        record.progress = progress;
                    }
                };
                let _again_soon = change(store, self.job, None, report).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_comes_back_and_a_short_one_is_an_error() {
        let record = Record {
            id: 1,
            database: 2,
            roles: [3, 4],
            text: "alter".into(),
            settings: vec![("TimeZone".into(), "CET".into())],
            table: 5,
            started: Timestamp(6),
            ended: Timestamp(7),
            attempts: 8,
            progress: 9,
            sqlstate: "23505".into(),
            error: ["message", "detail", "hint"].map(String::from),
        };
        let row = record.encode();
        assert!(Record::decode(row.slice(..row.len() - 1)).is_err());
        assert_eq!(Record::decode(row).unwrap(), record);
    }

    #[test]
    fn a_stored_error_keeps_its_code() {
        for code in ["23505", "72000"] {
            let record = Record { sqlstate: code.into(), ..Record::default() };
            assert_eq!(record.failure().unwrap().sqlstate.code(), code);
        }
    }
}
