//! Schedules of backups. Every gateway polls them, and the one that locks a due schedule starts its job in
//! the transaction that sets its next time (BA2). Runs that were missed are made up for by one.

use std::sync::Arc;

use isochrone_base::codec::{Reader, put_bytes, put_u64};
use isochrone_base::{Bytes, Timestamp};
use isochrone_changes::Consumer;
use isochrone_gateway::database::Database;
use isochrone_gateway::secret::Secret;
use isochrone_jobs::state::{self, Space};
use isochrone_jobs::{JobStatus, Ownership, Unfinished};
use isochrone_kv::{BoxFuture, KvStore, Lock, TxnOptions};
use isochrone_log::slots::Slot;
use isochrone_syntax::ast::BackupSchedule;
use isochrone_syntax::moment;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, EPOCH_2000_US, Error, SqlState, Type, text};

use crate::Backups;
use crate::attempt::take_up;
use crate::cipher::Cipher;
use crate::job::{Job, key};

/// Schedules of a cluster; one more is 54000.
const SCHEDULES_MAX: usize = 1_000;
const SECOND_US: u64 = 1_000_000;
const DAY_US: u64 = 86_400 * SECOND_US;
/// The longest interval, and the furthest that a start may lie from now: twenty years.
const INTERVAL_MAX_US: u64 = 7_305 * DAY_US;

/// The stored record of a schedule.
#[derive(Default)]
pub struct Schedule {
    /// Its name in the cluster.
    pub name: String,
    /// Between two backups, in microseconds.
    pub every_us: u64,
    /// Between two full ones.
    pub full_every_us: u64,
    /// The time from which both count.
    start: Timestamp,
    /// When it is due.
    pub next: Timestamp,
    /// What its jobs are made from, without their secrets. It has the id of the last one.
    pub job: Job,
    /// The key, with a character for each byte, and the query of the URL.
    secrets: [Secret; 2],
}

/// The microseconds of the interval that was given for a clause or an option.
pub(crate) fn interval_us(what: &str, text: &str) -> Result<u64, Error> {
    let us = moment::length(text).and_then(|us| u64::try_from(us).ok());
    us.filter(|us| (SECOND_US..=INTERVAL_MAX_US).contains(us)).ok_or_else(|| {
        Error::invalid_parameter(format!("{what} takes an interval from 1 second to 20 years"))
    })
}

impl Schedule {
    pub(crate) fn new(written: &BackupSchedule, session: &Consumer) -> Result<Schedule, Error> {
        let mut start = session.names.db.store().now();
        if let Some(starting) = &written.starting {
            let us = match text::parse_text(&Type::Timestamptz(None), starting, &session.settings)? {
                Datum::Timestamptz(us) => u64::try_from(us.saturating_add(EPOCH_2000_US)).ok(),
                _ => None,
            };
            let us = us.filter(|us| us.abs_diff(start.micros()) <= INTERVAL_MAX_US);
            start = us
                .map(Timestamp::from_micros)
                .ok_or_else(|| Error::invalid_parameter("STARTING takes a time within 20 years"))?;
        }
        Ok(Schedule {
            name: written.name.value.clone(),
            every_us: interval_us("EVERY", &written.every)?,
            full_every_us: written
                .full_every
                .as_ref()
                .map_or(Ok(DAY_US), |text| interval_us("FULL EVERY", text))?,
            start,
            next: start,
            ..Schedule::default()
        })
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_bytes(&mut out, self.name.as_bytes());
        [self.every_us, self.full_every_us, self.start.0, self.next.0]
            .into_iter()
            .for_each(|n| put_u64(&mut out, n));
        put_bytes(&mut out, &self.job.encode());
        self.secrets.iter().for_each(|secret| put_bytes(&mut out, &secret.0));
        out.into()
    }

    fn decode(row: Bytes) -> Result<Schedule, Error> {
        let r = &mut Reader::new(row);
        Ok(Schedule {
            name: state::text(r)?,
            every_us: r.u64()?,
            full_every_us: r.u64()?,
            start: Timestamp(r.u64()?),
            next: Timestamp(r.u64()?),
            job: Job::decode(Some(r.bytes()?))?,
            secrets: [Secret(r.key()?), Secret(r.key()?)],
        })
    }

    /// All schedules, by name.
    pub async fn all(store: &dyn KvStore) -> Result<Vec<Schedule>, Error> {
        Space::BackupSchedule
            .rows(store, &[])
            .await?
            .into_iter()
            .map(|(_, row)| Schedule::decode(row))
            .collect()
    }

    /// The oid of its database, or `None` for the whole cluster.
    pub fn database(&self) -> Option<u32> {
        (!self.job.options.cluster).then_some(self.job.database)
    }

    /// The option `retention`, in microseconds.
    pub fn retention_us(&self) -> Option<u64> {
        Some(self.job.options.retention_us).filter(|us| *us > 0)
    }

    /// Its last job, while that is listed.
    pub async fn last_job(&self, store: &dyn KvStore) -> Result<Option<JobStatus>, Error> {
        state::get(store, &key(self.job.id))
            .await?
            .map(|row| Job::decode(Some(row)).map(Job::status))
            .transpose()
    }

    /// The beginning of the interval of this length in which `now` lies.
    fn period(&self, length_us: u64, now: Timestamp) -> Timestamp {
        let elapsed = now.micros().saturating_sub(self.start.micros());
        self.start.plus_micros(elapsed - elapsed % length_us.max(1))
    }

    /// When it first runs: at its start, or at its creation if that is later.
    pub(crate) fn first_due(&self) -> Timestamp {
        self.start.max(self.job.started)
    }

    /// Its first time after this moment.
    pub(crate) fn due_after(&self, moment: Timestamp) -> Timestamp {
        if moment < self.start {
            return self.start;
        }
        self.period(self.every_us, moment).plus_micros(self.every_us)
    }

    pub(crate) async fn create(mut self, backups: &Arc<Backups>, mut job: Job) -> Result<(), Error> {
        let (db, store) = (&backups.db, &**backups.db.store());
        let others = Schedule::all(store).await?;
        let exists = |name: &str, rest| {
            Error::new(SqlState::DUPLICATE_OBJECT, format!("schedule \"{name}\" already {rest}"))
        };
        if others.len() >= SCHEDULES_MAX {
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("a cluster can have {SCHEDULES_MAX} schedules"),
            ));
        } else if let Some(other) = others.iter().find(|other| other.job.archive == job.archive) {
            return Err(exists(&other.name, "uses this directory"));
        }
        let cipher =
            String::from_iter(job.cipher.take().into_iter().flat_map(Cipher::encode).map(char::from));
        for (secret, text) in self.secrets.iter_mut().zip([cipher, std::mem::take(&mut job.query)]) {
            if !text.is_empty() {
                *secret = Secret::seal(&db.secrets, &text).await?;
            }
        }
        self.job = job;
        let insert =
            |old: Option<Bytes>| old.map_or(Ok(Some(self.encode())), |_| Err(exists(&self.name, "exists")));
        state::update(store, &Space::BackupSchedule.key(&self.name), insert).await?;
        db.jobs().start(Box::pin(start(backups.clone(), self.name)));
        Ok(())
    }

    /// Its job for this moment. If the secrets cannot be opened, that job has failed, which operators see.
    async fn job_at(&self, db: &Database, now: Timestamp) -> Result<Job, Error> {
        let mut job = Job { started: now, ..self.job.clone() };
        job.options.full_since = Some(self.period(self.full_every_us, now));
        match (self.secrets[0].open(&db.secrets).await, self.secrets[1].open(&db.secrets).await) {
            (Ok(cipher), Ok(query)) => Ok(Job {
                cipher: Cipher::decode(&Vec::from_iter(cipher.chars().map(|c| c as u8))),
                query,
                ..job
            }),
            (Err(e), _) | (_, Err(e)) if state::is_transient(&e) => Err(e),
            (Err(e), _) | (_, Err(e)) => {
                Ok(Job { sqlstate: e.sqlstate.code().into(), error: e.message.to_string(), ..job })
            }
        }
    }
}

/// DROP SCHEDULE. It cancels a running job, and drops the slot. False if there is no such schedule.
pub fn remove<'a>(session: &'a Consumer, name: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move {
        let (db, removed) = (&session.names.db, std::sync::Mutex::new(None));
        let take = |row| {
            *isochrone_base::sync::lock(&removed) = row;
            Ok(None)
        };
        state::update(&**db.store(), &Space::BackupSchedule.key(name), take).await?;
        let Some(row) = isochrone_base::sync::lock(&removed).take() else { return Ok(false) };
        let job = Schedule::decode(row)?.job;
        let canceled = Error::new(SqlState::QUERY_CANCELED, "the schedule was dropped");
        let unless_gone = |e: Error| if e.sqlstate == SqlState::UNDEFINED_OBJECT { Ok(()) } else { Err(e) };
        Job::fail(&**db.store(), job.id, &canceled).await.or_else(unless_gone)?;
        session
            .drop_slot(&Slot::name_for_backups(job.archive), true)
            .await
            .or_else(unless_gone)
            .map(|()| true)
    })
}

/// The schedules that are due before an idle gateway would poll again.
pub(crate) fn upcoming(backups: &Arc<Backups>, all: Vec<Schedule>) -> Vec<Unfinished> {
    let store = &**backups.db.store();
    let soon = store.now().plus_micros(isochrone_jobs::Schedule::STORED.idle.as_micros() as u64);
    let run = |Schedule { name, .. }| Unfinished {
        ownership: Ownership::Claim(Space::BackupSchedule.key(&name)),
        resume: Box::pin(start(backups.clone(), name)),
    };
    all.into_iter().filter(|schedule| schedule.next <= soon).map(run).collect()
}

/// Runs a schedule's next job, if that is due.
async fn start(backups: Arc<Backups>, name: String) -> Result<(), Error> {
    let (db, row_key) = (backups.db.clone(), Space::BackupSchedule.key(name));
    let mut txn = db.store().begin(TxnOptions::default());
    let Some(row) = txn.get(&row_key, Lock::Exclusive).await.map_err(kv_error)? else { return Ok(()) };
    let (mut schedule, now) = (Schedule::decode(row)?, db.store().now());
    let last = txn.peek(&key(schedule.job.id)).await.map_err(kv_error)?;
    if schedule.next > now || last.is_some() && Job::decode(last)?.runs() {
        return Ok(());
    }
    schedule.job.id = db.env().random.next_u64() >> 1;
    schedule.next = schedule.due_after(now);
    let job = schedule.job_at(&db, now).await?;
    txn.put(key(job.id), Some(job.encode())).map_err(kv_error)?;
    txn.put(row_key, Some(schedule.encode())).map_err(kv_error)?;
    txn.commit().await.map_err(kv_error)?;
    take_up(backups, job.id).await
}
