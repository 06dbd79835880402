//! Reads rows and their changes, and writes them into the files of a layer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::changes::Position;
use isochrone_base::memory::Account;
use isochrone_base::version::{BACKUP_VERSIONS, NEWEST};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, version};
use isochrone_catalog::codec::{self, Descriptor};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::large_objects::LargeObjects;
use isochrone_catalog::roles::{RoleDescriptor, Roles};
use isochrone_catalog::snapshot::FIRST_DATABASE;
use isochrone_catalog::store;
use isochrone_changes::reader;
use isochrone_jobs::state;
use isochrone_kv::changes::WindowRequest;
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::archive::{CLUSTER, File, put_record};
use crate::attempt::Attempt;
use crate::checkpoint::Checkpoints;
use crate::settings;

/// A file ends with the record that passes this.
const FILE_BYTES: usize = 4 << 20;

/// Writes records into files, one after the other.
pub(crate) struct Writer<'a> {
    attempt: &'a Attempt,
    /// The descriptors of the database, and those among which the roles are.
    descriptors: [KeyRange; 2],
    /// The database, if the cluster version lets a backup have its settings.
    settings_of: Option<u32>,
    buffer: Vec<u8>,
    memory: Account,
    is_paced: bool,
    /// Where it notes its progress, and where and at which file the next checkpoint begins.
    checkpoints: Option<(&'a Checkpoints<'a>, Key, usize)>,
    pub files: Vec<File>,
    /// Of the descriptors that it has seen.
    pub table_ids: BTreeSet<u32>,
    /// Those of them that are topics, by table id.
    pub topics: BTreeMap<u32, TableDescriptor>,
}

impl<'a> Writer<'a> {
    pub fn new(attempt: &'a Attempt, database: u32) -> Writer<'a> {
        Writer {
            attempt,
            descriptors: match database {
                CLUSTER => [store::all_descriptors(), store::all_descriptors()],
                _ => [database, FIRST_DATABASE].map(store::descriptors_of),
            },
            settings_of: attempt.db.store().has_version(version::GUARDS).then_some(database),
            buffer: Vec::new(),
            memory: attempt.db.env().memory.account(),
            is_paced: true,
            checkpoints: None,
            files: Vec::new(),
            table_ids: BTreeSet::new(),
            topics: BTreeMap::new(),
        }
    }

    /// For a part of a layer that begins at `start`.
    pub fn with_checkpoints(self, checkpoints: &'a Checkpoints<'a>, start: Key) -> Writer<'a> {
        Writer { checkpoints: Some((checkpoints, start, 0)), ..self }
    }

    /// For rows that no slot keeps: they must be read before clients compact them.
    pub fn unpaced(self) -> Writer<'a> {
        Writer { is_paced: false, ..self }
    }

    /// The keys of descriptors, counters and settings, in order.
    pub fn catalog(&self) -> Vec<KeyRange> {
        let settings = self.settings_of.into_iter().flat_map(settings::spans);
        Vec::from_iter(BTreeSet::from_iter(
            self.descriptors.clone().into_iter().chain(store::counters()).chain(settings),
        ))
    }

    /// True if the record has ended a file.
    pub async fn put(&mut self, ts: Timestamp, key: &[u8], mut value: Option<Bytes>) -> Result<bool, Error> {
        if let Some(row) = value.clone().filter(|_| self.descriptors.iter().any(|range| range.contains(key)))
        {
            let is_cluster = self.settings_of == Some(CLUSTER);
            match codec::decode(row)? {
                Descriptor::Role(mut role) if !is_cluster => {
                    role.settings.retain(|(database, _), _| Some(*database) == self.settings_of);
                    value = Some(
                        codec::encode_role(&RoleDescriptor {
                            verifier: None,
                            keys: Default::default(),
                            ..role
                        })
                        .into(),
                    );
                }
                // The key may have been that of a role.
                _ if !self.descriptors[0].contains(key) => value = None,
                Descriptor::Table(table) => {
                    self.table_ids.insert(table.table_id);
                    self.topics.extend(table.topic.is_some().then_some((table.table_id, table)));
                }
                Descriptor::Database(new) if is_cluster => {
                    _ = self.table_ids.insert(LargeObjects(new.oid).table_id())
                }
                _ => {}
            }
        }
        if self.buffer.is_empty() {
            self.begin_file();
        }
        put_record(&mut self.buffer, ts, key, value.as_deref());
        self.memory.set(self.buffer.capacity())?;
        if self.buffer.len() >= FILE_BYTES { self.flush().await.map(|()| true) } else { Ok(false) }
    }

    /// Writes the marker. It has the job's id, so that no other job writes the same file (BA1), and the
    /// cluster version.
    pub fn begin_file(&mut self) {
        if self.settings_of.is_some() {
            let mut value = self.attempt.job.id.to_be_bytes().to_vec();
            let version = (BACKUP_VERSIONS..=NEWEST).rfind(|v| self.attempt.db.store().has_version(*v));
            value.extend(version.into_iter().flat_map(u32::to_be_bytes));
            put_record(&mut self.buffer, Timestamp::MIN, settings::MARKER, Some(&value));
        }
    }

    pub async fn flush(&mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            if self.is_paced {
                self.attempt.pace(self.buffer.len() as u64).await;
            }
            self.files.push(self.attempt.archive.write(std::mem::take(&mut self.buffer)).await?);
        }
        Ok(())
    }

    /// Notes that its files hold all that lies before `end`.
    async fn checkpoint(&mut self, end: Key) -> Result<(), Error> {
        let Some((checkpoints, start, first)) = self.checkpoints.as_mut().filter(|at| at.1 < end) else {
            return Ok(());
        };
        let range = KeyRange { start: std::mem::replace(start, end.clone()), end };
        checkpoints.add(&range, &self.files[std::mem::replace(first, self.files.len())..]).await
    }

    /// The settings at the start of an incremental layer: the layers before it may be too old to have them.
    pub async fn settings(&mut self, roles: &Roles, ts: Timestamp) -> Result<(), Error> {
        let Some(database) = self.settings_of else { return Ok(()) };
        for role in roles.0.values() {
            if role.settings.keys().any(|(of, _)| *of == database) {
                self.put(Timestamp::MIN, &role.key(), Some(codec::encode_role(role).into())).await?;
            }
        }
        self.state(settings::spans(database), ts).await
    }

    /// The rows as they were at a timestamp.
    pub async fn state(&mut self, spans: Vec<KeyRange>, ts: Timestamp) -> Result<(), Error> {
        for span in spans {
            let mut rest = Some(span).filter(|span| !span.is_empty());
            while let Some(range) = rest {
                let page = state::at(&**self.attempt.db.store(), ts)
                    .scan(&range, state::PAGE)
                    .await
                    .map_err(kv_error)?;
                for (key, value) in page.rows {
                    if self.put(Timestamp::MIN, &key, Some(value)).await? {
                        self.checkpoint([&key[..], &[0]].concat()).await?;
                    }
                }
                rest = page.rest;
                tokio::task::yield_now().await;
            }
        }
        self.flush().await
    }

    /// Their changes at these timestamps.
    pub async fn changes(&mut self, spans: Vec<KeyRange>, times: Range<Timestamp>) -> Result<(), Error> {
        let (db, mut interval) = (&self.attempt.db, Position::at(times.start)..Position::at(times.end));
        let bytes_max = reader::WINDOW_BYTES_MAX.min(db.env().memory.share() / 4);
        let (mut last_ts, mut has_ended_file) = (times.start, false);
        while !interval.is_empty() {
            let request = WindowRequest { spans: spans.clone(), interval: interval.clone(), bytes_max };
            let window = db.store().changes(request).await.map_err(kv_error)?;
            // The rest of the interval is expected to be like what was read of it.
            let bytes: usize = window
                .changes
                .iter()
                .map(|(_, c)| c.at.key.len() + c.new.as_ref().map_or(0, Bytes::len))
                .sum();
            let part =
                (window.end.ts.0 - times.start.0 + 1) as f64 / (times.end.0 - times.start.0 + 1) as f64;
            self.attempt
                .total
                .store(((self.attempt.done.load(Relaxed) + bytes as u64) as f64 / part) as u64, Relaxed);
            for (_, change) in &window.changes {
                // Only between timestamps, so that a checkpoint needs nothing of the files before it.
                let is_new = std::mem::replace(&mut last_ts, change.at.ts) != change.at.ts;
                if is_new && (std::mem::take(&mut has_ended_file) || self.buffer.len() >= FILE_BYTES / 4 * 3)
                {
                    self.flush().await?;
                    self.checkpoint(change.at.ts.0.to_be_bytes().into()).await?;
                }
                has_ended_file |= self.put(change.at.ts, &change.at.key, change.new.clone()).await?;
            }
            interval.start = window.end;
        }
        self.flush().await
    }
}
