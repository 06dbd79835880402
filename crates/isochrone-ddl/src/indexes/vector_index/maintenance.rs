//! Keeps a vector index quick to search while its table changes. A run has four steps:
//!
//! 1. If as many rows have changed as the centroids were trained on, it trains new lists and retires the old.
//! 2. It merges the pending entries into the nearest lists.
//! 3. It splits each list that has grown too long: it trains centroids on that list alone, and retires it.
//! 4. It moves the entries of retired lists.
//!
//! Every transaction leaves a correct index (VX2), so a run may end anywhere, and any node can do the next.
//! A claim keeps nodes from repeating each other's work; correctness does not depend on it (VX3).

use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, Value};
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_catalog::rows::BATCH_ROWS;
use isochrone_catalog::vector_index::{Directory, Header, PENDING_MIN, Pages, Part, Root, VectorIndex};
use isochrone_gateway::database::Database;
use isochrone_gateway::locks::Relation;
use isochrone_jobs::claims::{self, Claim};
use isochrone_kv::{BoxFuture, KvTxn, TxnOptions};
use isochrone_types::search::vector::centroids::{Sample, Training};
use isochrone_types::{Error, Interrupt, SqlState};

use super::edit::Edit;
use crate::indexes::backfill::InUse;

/// The entries that a list should have at least, on average.
const LIST_ROWS_MIN: u64 = 64;
/// A list is split at so many times the intended length.
const SPLIT_FACTOR: u64 = 3;
/// The points that are sampled for each centroid.
const SAMPLES_PER_LIST: u64 = 40;
/// A transaction takes no further page of entries when it has so many bytes.
const BATCH_BYTES: usize = 512 << 10;
/// While retired lists are emptied, pending entries are merged after so many transactions.
const MOVES_BETWEEN_MERGES: usize = 16;
/// A run ends if DDL keeps the table for longer. Others may be waiting for its claim.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// How soon a wait for the claim notices that it was cancelled.
const CANCEL_CHECK_EVERY: Duration = Duration::from_millis(100);

/// A vector index and its table.
#[derive(Clone)]
pub struct Target {
    table: Relation,
    pub(super) index: VectorIndex,
}

impl Target {
    /// `None` for an index of another access method. The index must have an entry for every row by now.
    pub fn of(database: u32, table: &TableDescriptor, index: &IndexDescriptor) -> Option<Target> {
        Some(Target { table: Relation { database, oid: table.oid }, index: VectorIndex::of(table, index)? })
    }

    fn exists(&self, db: &Database) -> bool {
        let catalog = db.catalog().current().of(self.table.database);
        catalog.table_by_oid(self.table.oid).is_some_and(|entry| {
            let mut indexes = entry.table.indexes.iter();
            indexes.any(|index| VectorIndex::of(&entry.table, index).as_ref() == Some(&self.index))
        })
    }
}

/// Does the work that an index has, for the session with this process id. Returns whether there was any.
/// What a conflict or DDL keeps it from doing is left to the next run.
pub fn maintain<'a>(
    db: &'a Arc<Database>,
    target: &'a Target,
    pid: i32,
    interrupt: &'a Interrupt,
) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move {
        match (Run { db, target, index: &target.index, pid, interrupt }).all().await {
            Err(error) if error.is_retryable() || error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => Ok(true),
            result => result,
        }
    })
}

/// The intended length of a list. The square root balances a search's work on centroids and on lists.
fn list_rows(index_rows: u64) -> u64 {
    (index_rows.isqrt() / 2).max(LIST_ROWS_MIN)
}

struct Run<'a> {
    db: &'a Arc<Database>,
    target: &'a Target,
    index: &'a VectorIndex,
    pid: i32,
    interrupt: &'a Interrupt,
}

impl<'a> Run<'a> {
    async fn all(&self) -> Result<bool, Error> {
        let is_due = self.count_pending(PENDING_MIN as u64).await? >= PENDING_MIN as u64
            || self.has_overfull_list().await?;
        if !is_due || !self.target.exists(self.db) {
            return Ok(false);
        }
        let _claim = self.claim().await?;
        let (pending, directory) = (self.count_pending(u64::MAX).await?, self.directory().await?);
        if pending > directory.root.merges_left {
            self.retrain(&directory, pending).await?;
        }
        self.merge().await?;
        self.empty_retired().await?;
        let directory = self.directory().await?;
        for list in directory.lists.iter().filter(|list| list.is_open() && list.header.is_overfull()) {
            let sample = self.sample(vec![self.index.members(list.id)], list.header.rows).await?;
            let mut edit = self.add_lists(sample, list_rows(directory.rows())).await?;
            edit.retire(list.id);
            edit.commit().await?;
        }
        self.empty_retired().await.map(|()| true)
    }

    /// Every gateway asks this, also one that never searches. So it reads no centroid and caches nothing.
    async fn has_overfull_list(&self) -> Result<bool, Error> {
        let mut pages = self.index.pages(Part::Header);
        while let Some(page) = pages.next(&mut *self.reader()).await? {
            for (_, header) in page {
                if Header::decode(&header)?.is_overfull() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn claim(&self) -> Result<Claim, Error> {
        loop {
            self.interrupt.check()?;
            match Claim::take(self.db.jobs(), &self.index.prefix, self.pid, "index maintenance").await {
                Err(error) if error.sqlstate == SqlState::OBJECT_IN_USE => {
                    let released = claims::released(self.db.jobs(), &self.index.prefix);
                    self.db.timer().timeout(CANCEL_CHECK_EVERY, released).await;
                }
                result => return result,
            }
        }
    }

    fn reader(&self) -> Box<dyn KvTxn> {
        self.db.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() })
    }

    async fn directory(&self) -> Result<Arc<Directory>, Error> {
        self.db.vectors.directory(self.index, &mut *self.reader()).await
    }

    async fn pause(&self) -> Result<(), Error> {
        tokio::task::yield_now().await;
        self.interrupt.check()
    }

    async fn edit(&self) -> Result<Edit<'a>, Error> {
        let lock = InUse::acquire(self.db, self.target.table, self.pid, LOCK_WAIT, self.interrupt).await?;
        if !self.target.exists(self.db) {
            return Err(Error::new(SqlState::SERIALIZATION_FAILURE, "the index was dropped or rebuilt"));
        }
        Edit::begin(self.db, self.index, lock).await
    }

    /// It may stop counting when it has found enough.
    async fn count_pending(&self, enough: u64) -> Result<u64, Error> {
        let (mut pages, mut count) = (self.index.pages(Part::Pending), 0);
        while count < enough
            && let Some(page) = pages.next(&mut *self.reader()).await?
        {
            count += page.len() as u64;
            self.pause().await?;
        }
        Ok(count)
    }

    /// Samples ranges that have about so many entries. They need not be read at one snapshot.
    async fn sample(&self, ranges: Vec<Pages>, rows: u64) -> Result<Sample, Error> {
        let wanted = rows.div_ceil(list_rows(rows)) * SAMPLES_PER_LIST;
        let mut sample = Sample::new(self.index.space, wanted as usize, &self.db.env().memory)?;
        for mut pages in ranges {
            while let Some(page) = pages.next(&mut *self.reader()).await? {
                page.iter().for_each(|(_, entry)| sample.add(entry));
                self.pause().await?;
            }
        }
        Ok(sample)
    }

    /// Trains the centroids for lists of this length, and begins the transaction that adds them.
    async fn add_lists(&self, sample: Sample, length: u64) -> Result<Edit<'a>, Error> {
        let count = sample.seen().div_ceil(length) as usize;
        let mut training = Training::new(sample, count);
        while training.step() {
            self.pause().await?;
        }
        let (mut edit, centroids) = (self.edit().await?, training.finish());
        for (centroid, expected) in centroids {
            // Equal points cannot be parted. A list of them is tried again only when it has doubled.
            edit.add_list(&centroid, (SPLIT_FACTOR * length).max(2 * expected))?;
        }
        Ok(edit)
    }

    async fn retrain(&self, directory: &Directory, pending: u64) -> Result<(), Error> {
        let old = Vec::from_iter(directory.lists.iter().filter(|list| !list.centroid.is_empty()));
        let mut ranges = Vec::from_iter(old.iter().map(|list| self.index.members(list.id)));
        ranges.push(self.index.pages(Part::Pending));
        let sample = self.sample(ranges, directory.rows() + pending).await?;
        let rows = sample.seen();
        let mut edit = self.add_lists(sample, list_rows(rows)).await?;
        old.iter().for_each(|list| edit.retire(list.id));
        edit.root.merges_left = pending + rows.max(SPLIT_FACTOR * LIST_ROWS_MIN);
        edit.commit().await.map(drop)
    }

    /// One pass over the pending entries. Copying them takes long, but no writer can abort it.
    async fn merge(&self) -> Result<(), Error> {
        let mut pages = self.index.pages(Part::Pending);
        while pages.rest.is_some() {
            let mut edit = self.edit().await?;
            let entries = pages.next(&mut *edit.txn).await?.unwrap_or_default();
            if !entries.is_empty() {
                edit.copy_pending(&entries).await?;
                let root = edit.commit().await?;
                self.delete_pending(&entries, root).await?;
                if root.merges_left == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// After a conflict with a writer it goes on with half as many at a time. A single one stays pending.
    async fn delete_pending(&self, entries: &[(Bytes, Value)], copied: Root) -> Result<(), Error> {
        let mut parts = vec![entries];
        while let Some(part) = parts.pop() {
            let mut edit = self.edit().await?;
            let result = match edit.delete_pending(part, copied).await {
                Ok(()) => edit.commit().await.map(drop),
                failed => failed,
            };
            match result {
                Err(error) if !error.is_retryable() => return Err(error),
                Err(_) if part.len() > 1 => parts.extend(part.chunks(part.len().div_ceil(2))),
                _ => {}
            }
        }
        Ok(())
    }

    async fn empty_retired(&self) -> Result<(), Error> {
        loop {
            for _ in 0..MOVES_BETWEEN_MERGES {
                if !self.move_some().await? {
                    return Ok(());
                }
            }
            self.merge().await?;
        }
    }

    /// Moves entries out of retired lists. False if there are none.
    async fn move_some(&self) -> Result<bool, Error> {
        let mut edit = self.edit().await?;
        let (directory, mut moved) = (edit.directory.clone(), 0);
        for list in directory.lists.iter().filter(|list| list.header.is_retired()) {
            let mut pages = self.index.members(list.id);
            while moved < BATCH_ROWS
                && edit.txn.buffered_bytes() < BATCH_BYTES
                && let Some(page) = pages.next(&mut *edit.txn).await?
            {
                moved += page.len();
                for (primary, entry) in page {
                    edit.place(&primary, &entry, Some(list.id)).await?;
                }
            }
        }
        if moved > 0 {
            edit.commit().await?;
        }
        Ok(moved > 0)
    }
}
