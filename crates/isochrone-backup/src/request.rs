//! A BACKUP or RESTORE statement becomes a job. What can be refused at once is refused before there is one.

use std::sync::Arc;
use std::time::Duration;

use isochrone_catalog::Names;
use isochrone_changes::Consumer;
use isochrone_jobs::state;
use isochrone_kv::BoxFuture;
use isochrone_log::retention;
use isochrone_syntax::ast::BackupTask;
use isochrone_syntax::moment::Moment;
use isochrone_types::{Error, SqlState};

use crate::Backups;
use crate::archive::{Archive, Manifest};
use crate::attempt::take_up;
use crate::install::{TableCopy, check_empty};
use crate::job::{Job, SUCCEEDED, key};

/// Between two looks at the job.
const POLL: Duration = Duration::from_millis(50);
/// `max_rate` if none is given, in MiB a second.
const RATE_DEFAULT: u64 = 64;

/// A parsed BACKUP or RESTORE statement.
#[derive(Clone)]
pub struct Request {
    /// What to do.
    pub task: BackupTask,
    /// A URL's query has secrets.
    pub location: String,
    /// AS OF SYSTEM TIME.
    pub moment: Option<Moment>,
    /// `max_rate`, in MiB a second.
    pub rate: Option<u64>,
    /// `encryption_passphrase`.
    pub passphrase: Option<String>,
    /// A plain backup is meant.
    pub unencrypted: bool,
}

impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Request").field("task", &self.task).finish_non_exhaustive()
    }
}

impl Request {
    fn job(&self, backups: &Backups, names: &Names) -> Result<Job, Error> {
        let (url, now) = (
            self.location.split_once('?').filter(|_| !self.location.starts_with('/')),
            names.db.store().now(),
        );
        let (location, query) = url.unwrap_or((&self.location, ""));
        let mut job = Job {
            id: names.db.env().random.next_u64() >> 1,
            location: location.to_owned(),
            query: query.to_owned(),
            database: names.snapshot.database,
            rate: self.rate.unwrap_or(RATE_DEFAULT),
            started: now,
            as_of: self.moment.map(|moment| moment.resolve(now)).transpose()?.unwrap_or_default(),
            ..Job::default()
        };
        match &self.task {
            _ if self.unencrypted && self.passphrase.is_some() => {
                return Err(Error::invalid_parameter(
                    "unencrypted and encryption_passphrase exclude each other",
                ));
            }
            BackupTask::Backup { .. }
                if !self.unencrypted && self.passphrase.is_none() && backups.options.encrypted_at_rest =>
            {
                return Err(Error::invalid_parameter(
                    "this node's data is encrypted, and the backup would not be",
                )
                .with_hint("Add WITH encryption_passphrase = '..', or WITH unencrypted."));
            }
            BackupTask::Backup { incremental } => job.incremental = *incremental,
            BackupTask::Database(name) => {
                names
                    .database_oid(name)
                    .map_or(Ok(()), |oid| check_empty(&names.db.catalog().current().of(oid), name))?;
                job.target.clone_from(&name.value);
            }
            BackupTask::Tables(tables) => {
                job.tables = tables
                    .iter()
                    .map(|(from, to)| TableCopy::new(names, from, to))
                    .collect::<Result<_, _>>()?;
                job.target =
                    Vec::from_iter(job.tables.iter().map(|copy| format!("{}.{}", copy.to.0, copy.to.1)))
                        .join(", ");
            }
        }
        Ok(job)
    }

    /// Starts the job and waits for its end. It goes on if this is dropped.
    pub fn run<'a>(
        &'a self,
        backups: &'a Arc<Backups>,
        consumer: &'a Consumer,
    ) -> BoxFuture<'a, Result<Job, Error>> {
        Box::pin(self.start_and_wait(backups, consumer))
    }

    async fn start_and_wait(&self, backups: &Arc<Backups>, consumer: &Consumer) -> Result<Job, Error> {
        let (db, store) = (&consumer.names.db, &**consumer.names.db.store());
        let mut job = self.job(backups, &consumer.names)?;
        let mut archive = Archive::new(backups, &job)?;
        if let Some(passphrase) = &self.passphrase {
            job.cipher = Some(archive.unlock(passphrase.clone()).await?);
        }
        let (cluster, database) = (consumer.system_id().await?, job.database);
        let manifest = match (archive.manifest().await, &self.task) {
            (Err(e), BackupTask::Backup { incremental: false }) if e.sqlstate == SqlState::UNDEFINED_FILE => {
                let new = Manifest { id: db.env().random.next_u64(), cluster, database, layers: Vec::new() };
                archive.put_manifest(&new).await.map(|()| new)?
            }
            (manifest, _) => manifest?,
        };
        if job.target.is_empty() && (manifest.cluster, manifest.database) != (cluster, database) {
            return Err(Error::invalid_parameter(format!(
                "\"{}\" holds the backups of another database",
                job.location
            )));
        }
        job.archive = manifest.id;
        state::update(store, &key(job.id), |_| Ok(Some(job.encode()))).await?;
        db.jobs().start(Box::pin(take_up(backups.clone(), job.id)));
        while job.runs() {
            db.timer().sleep(POLL).await;
            match Job::get(store, job.id).await {
                Err(e) if state::is_transient(&e) => {}
                stored => job = stored?,
            }
        }
        match job.sqlstate.as_str() {
            SUCCEEDED if matches!(self.task, BackupTask::Database(_)) && job.warnings.is_none() => {
                let warning = "a node of an older release finished this restore: check the owner, the \
                               privileges and the settings of the database";
                Ok(Job { warnings: Some(vec![warning.into()]), ..job })
            }
            SUCCEEDED => Ok(job),
            "72000" => Err(Error::new(retention::TOO_OLD, job.error)),
            code => Err(Error::new(SqlState::from_code(code).unwrap_or(SqlState::IO_ERROR), job.error)),
        }
    }
}
