//! An EXPORT statement becomes a job. What can be refused at once is refused before there is one.

use std::collections::BTreeSet;
use std::sync::Arc;

use isochrone_base::{KeyRange, Timestamp, version};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::index_range;
use isochrone_catalog::schemas::is_temporary;
use isochrone_gateway::database::settled_now;
use isochrone_jobs::state;
use isochrone_kv::{BoxFuture, TxnOptions};
use isochrone_log::retention;
use isochrone_syntax::ast::{Backup, BackupOption};
use isochrone_syntax::moment::Moment;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState, upgrade};

use super::location::Location;
use super::record::{self, Export, Exported, Part, Table};
use super::{Exports, HOLD_US};
use crate::job::SUCCEEDED;
use crate::request::{POLL, RATE_DEFAULT};
use crate::storage;

/// The most bytes of rows in a file, and their part of a statement's memory: a file is made in memory.
const FILE_BYTES_MAX: u64 = 64 << 20;
const FILE_PART: u64 = 8;

fn exported(table: &TableDescriptor) -> Result<Table, Error> {
    if table.view.is_some() || table.topic.is_some() || is_temporary(&table.schema) {
        let kind = if is_temporary(&table.schema) { "temporary relation" } else { table.kind() };
        return Err(Error::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("cannot export {kind} \"{}\"", table.name),
        )
        .with_hint("Use COPY (SELECT ...) TO STDOUT (FORMAT parquet)."));
    }
    Ok(Table { oid: table.oid, schema: table.schema.clone(), name: table.name.clone() })
}

impl Exports {
    /// Checks the options, and gives the rate.
    fn rate(options: &[BackupOption]) -> Result<u64, Error> {
        let mut rate = RATE_DEFAULT;
        for option in options {
            match option {
                BackupOption::MaxRate(given) => rate = *given,
                BackupOption::Unencrypted => {}
                _ => {
                    return Err(Error::invalid_parameter(
                        "the options of EXPORT are max_rate and unencrypted",
                    ));
                }
            }
        }
        Ok(rate)
    }

    /// A node that encrypts its data writes plain files only if the statement says so.
    pub(super) fn check_encryption(&self, job: &Export) -> Result<(), Error> {
        if self.backups.options.encrypted_at_rest && !job.is_unencrypted {
            return Err(Error::invalid_parameter("a node's data is encrypted, and the export would not be")
                .with_hint("Add WITH unencrypted."));
        }
        Ok(())
    }

    /// Cuts the rows of a table where shards begin. The pieces cover them, whatever the list of shards misses.
    async fn pieces(&self, table: &TableDescriptor) -> Result<Vec<(KeyRange, u64)>, Error> {
        let mut rest = index_range(table.table_id, 0);
        let shards = self.store().shards(rest.clone()).await.map_err(kv_error)?;
        let mut pieces = Vec::new();
        for shard in shards {
            if rest.start < shard.range.start && rest.contains(&shard.range.start) {
                let start = std::mem::replace(&mut rest.start, shard.range.start.clone());
                pieces.push(KeyRange { start, end: shard.range.start });
            }
        }
        pieces.push(rest);
        let size = |range: &KeyRange| self.store().bytes_here(range).unwrap_or(FILE_BYTES_MAX);
        Ok(pieces.into_iter().map(|range| (range.clone(), size(&range))).collect())
    }

    /// The parts of the tables as they were at the job's timestamp.
    async fn plan(&self, job: &Export) -> Result<Vec<Part>, Error> {
        let (catalog, mut parts) = (self.catalog_of(job).await?, Vec::new());
        for (at, table) in (0..).zip(&job.tables) {
            if catalog.table_by_oid(table.oid).is_none() {
                let message = format!("relation \"{}\" did not exist at that time", table.name);
                return Err(Error::new(SqlState::UNDEFINED_TABLE, message));
            }
            let (first, mut pieces) = (parts.len(), Vec::new());
            for leaf in catalog.leaves(table.oid) {
                pieces.extend(self.pieces(leaf).await?.into_iter().map(|piece| (leaf.oid, piece)));
            }
            if pieces.is_empty() {
                pieces.push((table.oid, (KeyRange { start: vec![0], end: vec![0] }, 0)));
            }
            for (source, (rest, expected)) in pieces {
                parts.push(Part {
                    number: parts.len() as u32,
                    table: at,
                    source,
                    is_first: parts.len() == first,
                    is_done: false,
                    rest,
                    written: Exported::default(),
                    read: 0,
                    expected,
                    node: 0,
                });
            }
        }
        Ok(parts)
    }

    /// Stores the job, its hold on history and its parts, all or none.
    async fn create(&self, job: &Export) -> Result<(), Error> {
        let (location, parts) = (Location::new(&self.backups, job)?, self.plan(job).await?);
        location.claim().await?;
        let mut txn = self.store().begin(TxnOptions::default());
        let hold = retention::hold(job.id, job.as_of, job.started.plus_micros(HOLD_US));
        let parts = parts.iter().map(|part| (Part::key(job.id, part.number), part.encode()));
        for (key, row) in parts.chain([hold, (record::key(job.id), job.encode())]) {
            txn.put(key, Some(row)).map_err(kv_error)?;
        }
        txn.commit().await.map(drop).map_err(kv_error)
    }

    /// Starts the job and waits for its end. It goes on if this is dropped. Gives its id, its timestamp and what it
    /// has written. The caller has checked that the role is a superuser.
    pub fn run<'a>(
        self: &'a Arc<Self>,
        statement: &'a Backup,
        database: u32,
        tables: &'a [Arc<TableDescriptor>],
        moment: Option<Moment>,
    ) -> BoxFuture<'a, Result<(u64, Timestamp, Exported), Error>> {
        Box::pin(async move {
            let (db, store, mut seen) = (&self.backups.db, self.store(), BTreeSet::new());
            upgrade::require(store, version::EXPORTS, "EXPORT")?;
            if let Some(table) = tables.iter().find(|table| !seen.insert(table.oid)) {
                let message = format!("table \"{}\" specified more than once", table.name);
                return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
            }
            let (location, query) = storage::split_query(&statement.location.0);
            let (rate, now) = (Self::rate(&statement.options)?, settled_now(db).await?);
            let mut job = Export {
                id: db.env().random.next_u64() >> 1,
                location: location.to_owned(),
                query: query.to_owned(),
                database,
                started: now,
                as_of: moment.map_or(Ok(now), |moment| moment.resolve(now))?,
                rate,
                is_unencrypted: statement.options.contains(&BackupOption::Unencrypted),
                file_bytes: FILE_BYTES_MAX
                    .min(db.env().memory.share() as u64 / FILE_PART)
                    .min(rate.saturating_mul(1 << 20)),
                tables: tables.iter().map(|table| exported(table)).collect::<Result<_, _>>()?,
                ..Export::default()
            };
            self.check_encryption(&job)?;
            self.create(&job).await?;
            let mut attempt = db.jobs().start(Box::pin(self.clone().take_up(job.id)));
            let mut is_attempt_over = false;
            while job.runs() {
                // Another node may cancel or take over the job, which only its record shows.
                tokio::select! {
                    biased;
                    _ = &mut attempt, if !is_attempt_over => is_attempt_over = true,
                    () = db.timer().sleep(POLL) => {}
                }
                match Export::get(store, job.id).await {
                    Err(error) if state::is_transient(&error) => {}
                    stored => job = stored?,
                }
            }
            match job.sqlstate.as_str() {
                SUCCEEDED => Ok((job.id, job.as_of, job.written)),
                code => Err(Error::new(SqlState::from_code(code).unwrap_or(SqlState::IO_ERROR), job.error)),
            }
        })
    }
}
