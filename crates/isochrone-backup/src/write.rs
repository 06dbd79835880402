//! BACKUP: a database's descriptors, settings, sequences, rows and large objects as they are stored; roles
//! without their passwords; no index entries.
//!
//! A slot named after the directory keeps the history from one backup to the next, and lets one run at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use isochrone_base::changes::Position;
use isochrone_base::memory::Account;
use isochrone_base::{Bytes, KeyRange, Timestamp, version};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::database::settled_now;
use isochrone_catalog::large_objects::LargeObjects;
use isochrone_catalog::roles::{RoleDescriptor, Roles};
use isochrone_catalog::rows::index_range;
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::store;
use isochrone_changes::reader;
use isochrone_jobs::state;
use isochrone_kv::changes::WindowRequest;
use isochrone_log::retention;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, SqlState};

use crate::archive::{File, Layer, put_record};
use crate::attempt::{Attempt, taken_away};
use crate::job::{Job, SUCCEEDED};
use crate::settings;

/// A file ends with the record that passes this.
const FILE_BYTES: usize = 4 << 20;
/// Shards that are read at once.
const PARALLEL: usize = 4;

/// Writes records into files, one after the other.
struct Writer<'a> {
    attempt: &'a Attempt,
    /// The descriptors of the database, and those among which the roles are.
    descriptors: [KeyRange; 2],
    /// The database, if the cluster version lets a backup have its settings.
    settings_of: Option<u32>,
    buffer: Vec<u8>,
    memory: Account,
    files: Vec<File>,
    /// Of the descriptors that it has seen.
    table_ids: BTreeSet<u32>,
}

impl Writer<'_> {
    async fn put(&mut self, ts: Timestamp, key: &[u8], mut value: Option<Bytes>) -> Result<(), Error> {
        if let Some(row) = value.clone().filter(|_| self.descriptors.iter().any(|range| range.contains(key)))
        {
            match codec::decode(row)? {
                Descriptor::Role(mut role) => {
                    role.settings.retain(|(database, _), _| Some(*database) == self.settings_of);
                    value = Some(codec::encode_role(&RoleDescriptor { verifier: None, ..role }).into());
                }
                _ if !self.descriptors[0].contains(key) => return Ok(()),
                Descriptor::Table(table) => _ = self.table_ids.insert(table.table_id),
                _ => {}
            }
        }
        put_record(&mut self.buffer, ts, key, value.as_deref());
        self.memory.set(self.buffer.capacity())?;
        if self.buffer.len() >= FILE_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            self.attempt.pace(self.buffer.len() as u64).await;
            self.files.push(self.attempt.archive.write(std::mem::take(&mut self.buffer)).await?);
        }
        Ok(())
    }

    /// The settings at the start of an incremental layer: the layers before it may be too old to have them.
    async fn settings(&mut self, roles: &Roles, ts: Timestamp) -> Result<(), Error> {
        let Some(database) = self.settings_of else { return Ok(()) };
        for role in roles.0.values() {
            if role.settings.keys().any(|(of, _)| *of == database) {
                let key = store::descriptor_key(FIRST_DATABASE, role.oid);
                self.put(Timestamp::MIN, &key, Some(codec::encode_role(role).into())).await?;
            }
        }
        self.state(Vec::from_iter(settings::span(database)), ts).await
    }

    /// The rows as they were at a timestamp.
    async fn state(&mut self, spans: Vec<KeyRange>, ts: Timestamp) -> Result<(), Error> {
        for span in spans {
            let mut rest = Some(span).filter(|span| !span.is_empty());
            while let Some(range) = rest {
                let page = state::at(&**self.attempt.db.store(), ts)
                    .scan(&range, state::PAGE)
                    .await
                    .map_err(kv_error)?;
                for (key, value) in page.rows {
                    self.put(Timestamp::MIN, &key, Some(value)).await?;
                }
                rest = page.rest;
                tokio::task::yield_now().await;
            }
        }
        self.flush().await
    }

    /// Their changes between two timestamps.
    async fn changes(
        &mut self,
        spans: Vec<KeyRange>,
        after: Timestamp,
        upto: Timestamp,
    ) -> Result<(), Error> {
        let (db, mut interval) = (&self.attempt.db, Position::at(after.next())..Position::at(upto.next()));
        let bytes_max = reader::WINDOW_BYTES_MAX.min(db.env().memory.share() / 4);
        while !interval.is_empty() {
            let window = db
                .store()
                .changes(WindowRequest { spans: spans.clone(), interval: interval.clone(), bytes_max })
                .await
                .map_err(kv_error)?;
            // The rest of the interval is expected to be like what was read of it.
            let bytes: usize = window
                .changes
                .iter()
                .map(|(_, c)| c.at.key.len() + c.new.as_ref().map_or(0, Bytes::len))
                .sum();
            let part = (window.end.ts.0 - after.0) as f64 / (interval.end.ts.0 - after.0) as f64;
            self.attempt
                .total
                .store(((self.attempt.done.load(Relaxed) + bytes as u64) as f64 / part) as u64, Relaxed);
            for (_, change) in &window.changes {
                self.put(change.at.ts, &change.at.key, change.new.clone()).await?;
            }
            interval.start = window.end;
        }
        self.flush().await
    }
}

fn rows_of(table_ids: &BTreeSet<u32>) -> Vec<KeyRange> {
    table_ids.iter().map(|id| index_range(*id, 0)).collect()
}

impl Attempt {
    fn writer(&self, database: u32) -> Writer<'_> {
        let (descriptors, memory) =
            ([database, FIRST_DATABASE].map(store::descriptors_of), self.db.env().memory.account());
        Writer {
            attempt: self,
            descriptors,
            settings_of: self.db.store().has_version(version::GUARDS).then_some(database),
            buffer: Vec::new(),
            memory,
            files: Vec::new(),
            table_ids: BTreeSet::new(),
        }
    }

    /// The files of a layer: a full one, or one that follows the timestamp `after`.
    async fn files(
        &self,
        database: u32,
        after: Option<Timestamp>,
        upto: Timestamp,
    ) -> Result<Vec<File>, Error> {
        let (kv, mut writer) = (&**self.db.store(), self.writer(database));
        let catalog = Vec::from_iter(BTreeSet::from_iter(
            writer
                .descriptors
                .clone()
                .into_iter()
                .chain(store::counters())
                .chain(writer.settings_of.and_then(settings::span)),
        ));
        if writer.settings_of.is_some() {
            writer.put(Timestamp::MIN, settings::MARKER, Some(Bytes::new())).await?;
        }
        let large_objects =
            kv.has_version(version::SCHEMA_FEATURES).then_some(LargeObjects(database).table_id());
        if let Some(after) = after {
            let before = Arc::new(store::load(&mut *state::at(kv, after)).await?).of(database);
            let known = BTreeSet::from_iter(before.tables().map(|table| table.table_id).chain(large_objects));
            writer.settings(&before.roles, after).await?;
            writer.changes(catalog, after, upto).await?;
            // A load in bulk begins before the descriptor that leads to it is committed.
            writer.state(rows_of(&(&writer.table_ids - &known)), after).await?;
            writer.table_ids.extend(known);
            writer.changes(rows_of(&writer.table_ids), after, upto).await?;
        } else {
            writer.state(catalog, upto).await?;
            writer.table_ids.extend(large_objects);
            let (spans, mut shards) =
                (rows_of(&writer.table_ids), kv.shards(KeyRange::all()).await.map_err(kv_error)?);
            shards.retain(|shard| spans.iter().any(|span| span.overlaps(&shard.range)));
            self.total.store(shards.iter().map(|shard| shard.bytes).sum(), Relaxed);
            // The parts cover all keys, whatever the list of shards misses.
            let starts =
                BTreeSet::from_iter(shards.into_iter().map(|shard| shard.range.start).chain([Vec::new()]));
            let ends = starts.iter().skip(1).cloned().chain([Vec::new()]);
            let parts = Vec::from_iter(
                starts
                    .iter()
                    .cloned()
                    .zip(ends)
                    .map(|(start, end)| self.part(database, &spans, KeyRange { start, end }, upto)),
            );
            writer.files.extend(stream::iter(parts).buffered(PARALLEL).try_concat().await?);
        }
        if !retention::gone_since(kv, after.unwrap_or(upto)).await?.is_disjoint(&writer.table_ids) {
            return Err(Error::new(
                retention::TOO_OLD,
                "the rows of a table that was dropped since are gone: make a full backup",
            ));
        }
        Ok(writer.files)
    }

    async fn part(
        &self,
        database: u32,
        spans: &[KeyRange],
        part: KeyRange,
        ts: Timestamp,
    ) -> Result<Vec<File>, Error> {
        let mut writer = self.writer(database);
        writer
            .state(spans.iter().map(|span| span.intersect(&part)).collect(), ts)
            .await
            .map(|()| writer.files)
    }

    /// The changes between the last backup and a new full one, so that the moments between them can be
    /// restored. `None` if they cannot be had, which must not cost the full backup.
    async fn bridge(&self, database: u32, last: Timestamp, upto: Timestamp) -> Result<Option<Layer>, Error> {
        match self.files(database, Some(last), upto).await {
            Err(e) if !state::is_transient(&e) => {
                tracing::warn!(
                    sqlstate = e.sqlstate.code(),
                    "a full backup lacks the changes since the last one"
                );
                Ok(None)
            }
            files => Ok(Some(Layer { job: self.job.id, full: false, upto, files: files? })),
        }
    }

    /// Drops the slot if this attempt would have made the first backup of its directory. No later one needs it.
    pub(crate) async fn release_slot(&self) -> Result<(), Error> {
        if !self.is_first_backup.load(Relaxed) {
            return Ok(());
        }
        let consumer = (self.backups.open_session)(self.job.database).await?.consumer()?;
        consumer.drop_slot(&isochrone_log::slots::Slot::name_for_backups(self.job.archive), false).await
    }

    pub(crate) async fn back_up(&self) -> Result<(), Error> {
        let (kv, job) = (&**self.db.store(), &self.job);
        let consumer = (self.backups.open_session)(self.manifest().await?.database).await?.consumer()?;
        let name = isochrone_log::slots::Slot::name_for_backups(job.archive);
        let (mut slot, _claim) = match consumer.acquire_slot(&name, "advance").await {
            Err(e) if e.sqlstate == SqlState::UNDEFINED_OBJECT => {
                consumer.create_slot(&name, "test_decoding", false).await?;
                consumer.acquire_slot(&name, "advance").await?
            }
            slot => slot?,
        };
        let mut manifest = self.manifest().await?;
        let layer = match manifest.layers.iter().rfind(|layer| layer.job == job.id) {
            Some(written) => written.clone(),
            None => {
                let (layers, last) = (manifest.layers.len(), manifest.layers.last().map(|layer| layer.upto));
                self.is_first_backup.store(last.is_none(), Relaxed);
                let (after, upto) = (
                    last.filter(|_| job.incremental),
                    settled_now(&self.db).await?.max(last.unwrap_or_default()),
                );
                if after.is_none() && !slot.is_reserved(upto) {
                    slot.advance(kv, upto.next()).await?;
                }
                let layer = Layer {
                    job: job.id,
                    full: after.is_none(),
                    upto,
                    files: self.files(manifest.database, after, upto).await?,
                };
                if let (None, Some(last)) = (after, last) {
                    manifest.layers.extend(self.bridge(manifest.database, last, upto).await?);
                }
                // This node may have been cut off for long enough that another has gone on.
                if self.manifest().await?.layers.len() != layers {
                    return Err(Error::new(SqlState::OBJECT_IN_USE, "another backup was made meanwhile"));
                }
                if !Job::get(kv, job.id).await?.runs() {
                    return Err(taken_away());
                }
                manifest.layers.push(layer.clone());
                // The manifest may be stored even if this fails.
                self.is_first_backup.store(false, Relaxed);
                self.archive.put_manifest(&manifest).await.map(|()| layer)?
            }
        };
        slot.advance(kv, layer.upto.next()).await?;
        let done = layer.files.iter().map(|file| file.bytes).sum();
        Job::change(kv, job.id, |job| Job { sqlstate: SUCCEEDED.into(), as_of: layer.upto, done, ..job })
            .await
    }
}
