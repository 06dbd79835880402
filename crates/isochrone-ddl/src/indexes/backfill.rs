//! Fills an index while transactions write its table and maintain it: step 2 of [`crate::indexes::index`].
//!
//! The first rows are indexed by a serializable transaction, which is all that a small table needs. The entries of the others are
//! sorted and written as a backfill (R33, ADR 30). Where that cannot be done, further transactions index them in the table's order.
//!
//! Invariants
//!   BF1  Every entry belongs to a row. Whoever takes a row's entry away deletes its key, even an absent one, and the backfill leaves
//!        that key alone.
//!   BF2  At the end every row has its entries. In a unique index, two rows can share a key until it is filled, and the writer of one
//!        can delete the entry of the other. So rows and entries are counted at one snapshot. From then on writers keep them equal.
//!
//! Failure: 23505 for two rows with one key; 40001 after [`ATTEMPTS_MAX`] or [`PASSES_MAX`]; 72000 if counting outlasts the table's history.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{Key, KeyRange, Timestamp, Value, bank, version};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::rows::{BATCH_ROWS, RowCodec, index_range};
use isochrone_gateway::database::Database;
use isochrone_gateway::locks::{Mode, Relation, TxnLocks};
use isochrone_kv::{self as kv, Backfill, BoxFuture, Lock, ScanOptions, Snapshot, Sorter, TxnOptions};
use isochrone_plan::index_codec::IndexCodec;
use isochrone_sched::Activity;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, Settings, SqlState};

use crate::indexes::index::{OnlineIndex, gone};
use crate::indexes::vector_index;

/// Rows of the first transaction.
const FIRST_ROWS: usize = 256;
/// How often one batch is tried.
const ATTEMPTS_MAX: usize = 200;
/// The same for a batch of the backfill, which the store tries many times itself.
const BACKFILL_ATTEMPTS_MAX: usize = 4;
/// How often a unique index is counted (BF2).
const PASSES_MAX: usize = 4;
const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: BATCH_ROWS };

/// Step 2. To be called again is harmless.
pub fn build_index_online<'a>(
    db: &'a Arc<Database>,
    online: &'a OnlineIndex,
    catalog: &'a dyn CatalogView,
    settings: &'a Settings,
    activity: &'a Activity,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let progress = activity.begins_index(online.table_oid, online.index_id, true);
        let (pid, database) = (activity.entry().pid, catalog.names().ok_or_else(gone)?.snapshot.database);
        let (table, at) = find(db, database, online)?;
        let table_id = table.table_id;
        let builder =
            Builder { db, online, catalog, settings, rows_done: &progress.rows, pid, database, table_id };
        let Some(rest) = builder.index_some(&index_range(table_id, 0), &mut { FIRST_ROWS }).await? else {
            return Ok(());
        };
        if !builder.try_backfill(&rest).await? {
            builder.index_all(rest).await?;
        }
        if let Some(target) = vector_index::Target::of(database, &table, &table.indexes[at]) {
            vector_index::maintain(db, &target, pid, &settings.interrupt).await?;
        }
        if !table.indexes[at].is_always_unique() || bank::has("unique-build-not-counted") {
            return Ok(());
        }
        let mut passes = 1;
        while !builder.is_complete().await? {
            if passes == PASSES_MAX {
                return Err(conflict("rows keep sharing keys while the unique index is built"));
            }
            passes += 1;
            progress.rows.store(0, Relaxed);
            builder.index_all(index_range(table_id, 0)).await?;
        }
        Ok(())
    })
}

/// The table as it is now, and the index's position in it.
fn find(db: &Database, database: u32, online: &OnlineIndex) -> Result<(Arc<TableDescriptor>, usize), Error> {
    let table =
        db.catalog().current().of(database).table_by_oid(online.table_oid).ok_or_else(gone)?.table.clone();
    let at = table.indexes.iter().position(|i| i.id == online.index_id).ok_or_else(gone)?;
    Ok((table, at))
}

fn conflict(why: impl Into<String>) -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, why)
}

/// A batch is idempotent: an unknown outcome is tried again like a conflict.
pub(crate) fn batch_error(error: kv::Error) -> Error {
    match error {
        kv::Error::Unknown(why) => conflict(why),
        error => kv_error(error),
    }
}

struct Builder<'a> {
    db: &'a Arc<Database>,
    online: &'a OnlineIndex,
    catalog: &'a dyn CatalogView,
    settings: &'a Settings,
    rows_done: &'a AtomicU64,
    pid: i32,
    database: u32,
    table_id: u32,
}

/// The shared lock on a table, for one batch.
pub(crate) struct InUse<'a> {
    db: &'a Database,
    locks: TxnLocks,
}

impl InUse<'_> {
    /// Locks a table under a fresh catalog. Gives also the timestamp up to which a batch may commit.
    pub(crate) async fn acquire<'a>(
        db: &'a Arc<Database>,
        table: Relation,
        pid: i32,
        wait_max: std::time::Duration,
        interrupt: &isochrone_types::Interrupt,
    ) -> Result<(InUse<'a>, Timestamp), Error> {
        for _ in 0..ATTEMPTS_MAX {
            interrupt.check()?;
            tokio::task::yield_now().await;
            let losses = db.catalog().losses();
            db.settle().await?;
            let mut in_use = InUse { db, locks: TxnLocks::new(pid) };
            in_use.locks.acquire(db, table, Mode::AccessShare, wait_max).await?;
            match db.lease_of(losses).await {
                Ok(max_ts) if !db.catalog().is_stale() => return Ok((in_use, max_ts)),
                Err(e) if !e.is_retryable() => return Err(e),
                _ => {}
            }
        }
        Err(conflict("the catalog changes too fast for this statement"))
    }
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        self.locks.release(self.db);
    }
}

/// The table's definition does not change while this is held, up to `max_ts`.
struct Batch<'a> {
    rows: RowCodec,
    index: IndexCodec,
    max_ts: Timestamp,
    in_use: InUse<'a>,
}

impl Builder<'_> {
    /// `None` after TRUNCATE or a rewrite: whatever is under the new id was written with the index.
    async fn begin_batch(&self) -> Result<Option<Batch<'_>>, Error> {
        let (db, relation) = (self.db, Relation { database: self.database, oid: self.online.table_oid });
        let (in_use, max_ts) =
            InUse::acquire(db, relation, self.pid, kv::LOCK_WAIT_MAX, &self.settings.interrupt).await?;
        let (table, at) = find(db, self.database, self.online)?;
        if table.table_id != self.table_id {
            return Ok(None);
        }
        let (rows, index) = (RowCodec::new(&table)?, IndexCodec::new(&table, at, self.catalog)?);
        Ok(Some(Batch { rows, index, max_ts, in_use }))
    }

    /// Indexes some rows by transactions.
    async fn index_all(&self, mut range: KeyRange) -> Result<(), Error> {
        let mut rows_max = BATCH_ROWS;
        while let Some(rest) = self.index_some(&range, &mut rows_max).await? {
            (range, rows_max) = (rest, (rows_max * 2).min(BATCH_ROWS));
        }
        Ok(())
    }

    /// Indexes the first rows of a range, fewer after each conflict. Gives the rest.
    async fn index_some(&self, range: &KeyRange, rows_max: &mut usize) -> Result<Option<KeyRange>, Error> {
        let mut attempts = 1;
        while let Some(batch) = self.begin_batch().await? {
            match self.transact(&batch, range, *rows_max).await {
                Err(e) if e.is_retryable() && attempts < ATTEMPTS_MAX => {
                    (attempts, *rows_max) = (attempts + 1, (*rows_max / 2).max(1))
                }
                result => return result,
            }
        }
        Ok(None)
    }

    async fn transact(
        &self,
        batch: &Batch<'_>,
        range: &KeyRange,
        rows_max: usize,
    ) -> Result<Option<KeyRange>, Error> {
        let (Batch { rows, index, max_ts, .. }, settings) = (batch, self.settings);
        let mut txn = self.db.store().begin(TxnOptions { max_ts: *max_ts, ..TxnOptions::default() });
        let page = txn.scan(range, ScanOptions { rows_max, ..PAGE }).await.map_err(kv_error)?;
        for (key, value) in &page.rows {
            if rows_max == 1 {
                // Somebody writes this row all the time: queue up for it.
                txn.get(key, Lock::Exclusive).await.map_err(kv_error)?;
            }
            let row = rows.decode(key, value)?;
            for (entry, primary, unique) in index.entries(rows, &row, settings)? {
                settings.interrupt.check()?;
                // The row was read and is validated, so an entry that nobody can share needs no read.
                let there = if unique { txn.get(&entry, Lock::None).await.map_err(kv_error)? } else { None };
                match there {
                    Some(there) if there == primary => {}
                    Some(_) => return Err(index.violation(&row, settings, true)),
                    None => txn.put(entry, Some(primary)).map_err(kv_error)?,
                }
            }
        }
        txn.commit().await.map_err(batch_error)?;
        self.rows_done.fetch_add(page.rows.len() as u64, Relaxed);
        Ok(page.rest)
    }

    /// False: transactions have to do it.
    async fn try_backfill(&self, range: &KeyRange) -> Result<bool, Error> {
        if !self.db.store().has_version(version::BACKFILL) {
            return Ok(false);
        }
        match self.backfill(range).await {
            Err(error) if error.is_retryable() || error.sqlstate.code() == "72000" => {
                tracing::info!(%error, "an index build begins again without sorting");
                self.rows_done.store(0, Relaxed);
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    async fn backfill(&self, range: &KeyRange) -> Result<(), Error> {
        let mut txn = self.db.store().begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        let mut sorter = Sorter::new(self.db.store().temp_space(), &self.settings.memory);
        // The snapshot may move up from here (R5).
        let (since, mut rest) = (txn.read_ts(), Some(range.clone()));
        while let Some(range) = rest.take()
            && let Some(batch) = self.begin_batch().await?
        {
            let page = txn.peek_scan(&range, PAGE).await.map_err(kv_error)?;
            let mut rows = page.rows.iter();
            while !sorter.is_full()
                && let Some((key, value)) = rows.next()
            {
                batch.index.push_entries(
                    &batch.rows,
                    &batch.rows.decode(key, value)?,
                    self.settings,
                    &mut sorter,
                )?;
            }
            self.rows_done.fetch_add((page.rows.len() - rows.len()) as u64, Relaxed);
            drop(batch.in_use);
            rest = rows.next().map(|(key, _)| KeyRange::new(&key[..], range.end)).or(page.rest);
            if sorter.is_full() || rest.is_none() {
                let mut sorted = sorter.drain().map_err(kv_error)?;
                while let Some(entries) = sorted.next_batch().map_err(kv_error)? {
                    self.write(&batch.rows, entries, since).await?;
                }
            }
        }
        Ok(())
    }

    async fn write(
        &self,
        rows: &RowCodec,
        entries: Vec<(Key, Value)>,
        since: Timestamp,
    ) -> Result<(), Error> {
        // Two rows had one key, but perhaps not at one time. Transactions tell, and sooner than BF2 would.
        for pair in entries.windows(2) {
            if pair[0].0 == pair[1].0 {
                for (_, primary) in pair {
                    self.index_all(KeyRange::point(&rows.key_of_entry(primary))).await?;
                }
            }
        }
        let mut attempts = 1;
        while let Some(batch) = self.begin_batch().await? {
            let written = self.db.store().backfill(entries.clone(), Backfill { since, max_ts: batch.max_ts });
            match written.await.map_err(batch_error) {
                Err(e) if e.is_retryable() && attempts < BACKFILL_ATTEMPTS_MAX => attempts += 1,
                result => return result,
            }
        }
        Ok(())
    }

    /// BF2: has it as many entries as its rows want?
    async fn is_complete(&self) -> Result<bool, Error> {
        let snapshot = Snapshot::At(self.db.store().now());
        let (mut txn, mut counts) =
            (self.db.store().begin(TxnOptions { snapshot, ..TxnOptions::default() }), [0; 2]);
        for (id, count) in [0, self.online.index_id].into_iter().zip(&mut counts) {
            let mut rest = Some(index_range(self.table_id, id));
            while let Some(range) = rest {
                let Some(Batch { rows, index, .. }) = &self.begin_batch().await? else { return Ok(true) };
                let page = txn.peek_scan(&range, PAGE).await.map_err(kv_error)?;
                if id == 0 && index.index().predicate.is_some() {
                    for (key, value) in &page.rows {
                        *count += index.entries(rows, &rows.decode(key, value)?, self.settings)?.count();
                    }
                } else {
                    *count += page.rows.len();
                }
                rest = page.rest;
            }
        }
        Ok(counts[0] == counts[1])
    }
}
