//! The shadow table of an online rewrite: a copy under a reserved table id, which follows the global log.
//!
//! It moves from one committed state of the table to a later one (OR1), so a duplicate key in it is one that
//! the table really had. A step whose outcome is unknown could still write later, so it ends the copy.
//!
//! Failure: 40001 if the copy cannot be used any more; 72000 if it has outlasted the table's history; the
//! errors of the new definition's constraints.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::changes::Position;
use isochrone_base::{Key, Timestamp, Value};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::{BATCH_ROWS, RowCodec, check_room, index_range};
use isochrone_catalog::store;
use isochrone_exec::constraints::claims::ANNOUNCED_KEYS_MAX;
use isochrone_gateway::cleanup::{Reservation, request_sweep};
use isochrone_gateway::database::{Database, settled_now};
use isochrone_kv::changes::{Window, WindowRequest};
use isochrone_kv::{BatchRead, Isolation, Lock, ScanOptions, TxnOptions};
use isochrone_plan::index_codec::IndexCodec;
use isochrone_sched::IndexProgress;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

use super::conversion::Conversion;
use crate::{DdlContext, Loader, Target};

const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: BATCH_ROWS };
/// The changes that one transaction applies.
const WINDOW_BYTES_MAX: usize = 512 << 10;
/// How often that transaction is tried.
const ATTEMPTS_MAX: usize = 20;
/// After a round as short as this, the switch is tried.
const SHORT_ROUND_US: u64 = 50_000;
/// The most rounds between two attempts at the switch.
const ROUNDS_MAX: usize = 100;
/// After so long under the lock, the switch lets the writers go on rather than read another window.
const PAUSE_MAX_US: u64 = 500_000;

/// See the module.
pub struct Shadow {
    db: Arc<Database>,
    database: u32,
    old_rows: RowCodec,
    conversion: Conversion,
    new_rows: RowCodec,
    indexes: Vec<IndexCodec>,
    /// It is there until the copy begins.
    loader: Option<Loader>,
    /// It has the rows of this moment (OR1).
    upto: Timestamp,
    rows: u64,
    /// Others see the copy as a build of the primary key.
    progress: Arc<IndexProgress>,
    /// False while a step is incomplete, and for good if that fails.
    is_usable: bool,
    is_published: bool,
    /// How often the gateway had lost its lease before it reserved the id. A sweep may follow another loss.
    losses: u64,
    reservation: Option<Reservation>,
}

/// What a step does to one key of the shadow table.
#[derive(Default)]
struct Edit {
    old: Option<Value>,
    new: Option<Value>,
    /// If no other row may have the key: the position of one that has, and of the index unless it is a row's.
    unique: Option<(usize, Option<usize>)>,
}

/// Which values of the changes a step applies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sides {
    Old,
    New,
    Both,
}

fn conflict(why: &str) -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, why)
}

fn unusable() -> Error {
    conflict("the table's definition changed, or its copy was interrupted, during a concurrent rewrite")
}

/// Nothing leads to the shadow table, so the statement has had no effect even if a write of it may have.
fn certain(error: Error) -> Error {
    if error.sqlstate == SqlState::STATEMENT_COMPLETION_UNKNOWN { unusable() } else { error }
}

impl Shadow {
    /// An empty one, for the definition `new`.
    pub(super) async fn new(
        ctx: &mut DdlContext<'_>,
        old: Arc<TableDescriptor>,
        new: &TableDescriptor,
        conversion: Conversion,
    ) -> Result<Shadow, Error> {
        let losses = ctx.db.catalog().losses();
        let table_id = store::new_table_id(ctx.store()).await?;
        let (new, catalog) =
            (Arc::new(TableDescriptor { table_id, ..new.clone() }), ctx.query.view(ctx.names()));
        let loader = Loader::new(ctx.store(), &new, Target::Fresh { empty: true }, &catalog, ctx.settings)?;
        let indexes = (0..new.indexes.len()).map(|at| IndexCodec::new(&new, at, &catalog));
        Ok(Shadow {
            db: ctx.db.clone(),
            database: ctx.database.oid,
            old_rows: RowCodec::new(&old)?,
            conversion,
            new_rows: RowCodec::for_writes(&new, &catalog)?,
            indexes: indexes.collect::<Result<_, _>>()?,
            loader: Some(loader.creating()),
            upto: Timestamp::MIN,
            rows: 0,
            progress: ctx.activity.begins_index(old.oid, 0, true),
            is_usable: false,
            is_published: false,
            losses,
            reservation: Some(Reservation::new(&ctx.db.cleanup, table_id)),
        })
    }

    /// Step 2: copies the rows of the present.
    pub async fn copy(&mut self) -> Result<(), Error> {
        let mut loader = self.loader.take().ok_or_else(|| Error::internal("a table is copied twice"))?;
        loader.go_bulk();
        self.upto = self.db.store().now();
        let mut snapshot = isochrone_jobs::state::at(&**self.db.store(), self.upto);
        let mut rest = Some(index_range(self.old_rows.table().table_id, 0));
        while let Some(range) = rest {
            self.check().await?;
            let page = snapshot.peek_scan(&range, PAGE).await.map_err(kv_error)?;
            for (key, value) in &page.rows {
                if loader.push(&self.convert(key, value)?)? {
                    loader.flush(&mut *snapshot, false).await.map_err(certain)?;
                }
            }
            self.progress.rows.store(loader.rows(), Relaxed);
            rest = page.rest;
        }
        // Not as the last flush, which would move the snapshot.
        loader.flush(&mut *snapshot, false).await.map_err(certain)?;
        (self.rows, self.is_usable) = (loader.rows(), true);
        Ok(())
    }

    /// Step 3: catches up with the present, until a round is short or the rounds no longer get shorter.
    pub async fn converge(&mut self) -> Result<(), Error> {
        let mut last_us = u64::MAX;
        for _ in 0..ROUNDS_MAX {
            let began = self.db.store().now();
            self.catch_up(began, None).await?;
            let took_us = self.db.store().now().micros().saturating_sub(began.micros());
            if took_us <= SHORT_ROUND_US || took_us >= last_us {
                break;
            }
            last_us = took_us;
        }
        Ok(())
    }

    /// The switch has committed.
    pub fn mark_published(&mut self) {
        self.is_published = true;
    }

    /// Ends the use of this copy, and gives the error that says so.
    pub(super) fn give_up(&mut self) -> Error {
        self.is_usable = false;
        unusable()
    }

    fn is_source(&self, table: &TableDescriptor) -> bool {
        let old = self.old_rows.table();
        (table.oid, table.table_id, table.version) == (old.oid, old.table_id, old.version)
    }

    /// Whether it was made from the table `old`, and stores its rows as `new` does (OR2).
    pub(super) fn fits(&self, old: &TableDescriptor, new: &TableDescriptor) -> bool {
        let own = self.new_rows.table();
        self.is_source(old)
            && (&own.columns, &own.primary, &own.indexes, &own.checks)
                == (&new.columns, &new.primary, &new.indexes, &new.checks)
    }

    /// Applies the last changes of the locked table (OR2). Gives the table id and the number of rows.
    pub(super) async fn finish(&mut self) -> Result<(u32, u64), Error> {
        let (db, now) = (self.db.clone(), self.db.store().now());
        let deadline = Some(now.plus_micros(PAUSE_MAX_US));
        // A writer at another node may have committed ahead of this node's clock.
        let (end, first_round) = tokio::join!(settled_now(&db), self.catch_up(now, deadline));
        first_round?;
        self.catch_up(end?, deadline).await?;
        Ok((self.new_rows.table().table_id, self.rows))
    }

    /// Fails if the statement is to end, or if more work would be in vain.
    async fn check(&mut self) -> Result<(), Error> {
        tokio::task::yield_now().await;
        self.conversion.settings.interrupt.check()?;
        check_room(&**self.db.store())?;
        self.db.lease_of(self.losses).await?;
        let catalog = self.db.catalog().current().of(self.database);
        match catalog.table_by_oid(self.old_rows.table().oid) {
            Some(entry) if self.is_source(&entry.table) => Ok(()),
            _ => Err(self.give_up()),
        }
    }

    fn convert(&self, key: &[u8], value: &[u8]) -> Result<Vec<Datum>, Error> {
        self.conversion.apply(self.old_rows.decode(key, value)?)
    }

    async fn window(&mut self, interval: Range<Position>) -> Result<Window, Error> {
        let spans = vec![index_range(self.old_rows.table().table_id, 0)];
        let request = WindowRequest { spans, interval, bytes_max: WINDOW_BYTES_MAX };
        let window = self.db.store().changes(request).await.map_err(kv_error)?;
        // Afterwards, so that no row of a newer definition is decoded.
        self.check().await.map(|()| window)
    }

    /// Moves on to the rows of `end`. With a deadline, it fails with 40001 rather than take much longer.
    async fn catch_up(&mut self, end: Timestamp, deadline: Option<Timestamp>) -> Result<(), Error> {
        let behind = || conflict("the table changes faster than its concurrent rewrite can follow");
        if !self.is_usable {
            return Err(unusable());
        }
        self.check().await?;
        while self.upto < end {
            let window = self.window(Position::at(self.upto.next())..Position::at(end.next())).await?;
            let ts = window.end.ts;
            let is_whole = window.end == Position::at(ts);
            if !is_whole && deadline.is_some() {
                return Err(behind());
            }
            self.is_usable = false;
            if is_whole {
                self.apply(&window, Sides::Both).await?;
            } else {
                drop(window);
                self.apply_large_commit(ts).await?;
            }
            (self.upto, self.is_usable) = (if is_whole { ts.prev() } else { ts }, true);
            if self.upto < end && deadline.is_some_and(|deadline| self.db.store().now() > deadline) {
                return Err(behind());
            }
        }
        Ok(())
    }

    /// Applies a commit that fills several windows. All its old rows go first, because it may swap keys.
    async fn apply_large_commit(&mut self, ts: Timestamp) -> Result<(), Error> {
        for sides in [Sides::Old, Sides::New] {
            let mut rest = Position::at(ts)..Position::at(ts.next());
            while !rest.is_empty() {
                let window = self.window(rest.clone()).await?;
                self.apply(&window, sides).await?;
                rest.start = window.end;
            }
        }
        Ok(())
    }

    /// Replaces the first old value of each changed row by its last new value.
    async fn apply(&mut self, window: &Window, sides: Sides) -> Result<(), Error> {
        let mut changed = BTreeMap::new();
        for (_, change) in &window.changes {
            changed.entry(&change.at.key).or_insert((&change.old, &change.new)).1 = &change.new;
        }
        let (mut edits, mut rows) = (BTreeMap::new(), Vec::new());
        for (key, (old, new)) in changed {
            for (value, is_new, other_side) in [(old, false, Sides::New), (new, true, Sides::Old)] {
                if let Some(value) = value.as_ref().filter(|_| sides != other_side) {
                    rows.push(self.convert(key, value)?);
                    self.note_last_row(&rows, is_new, &mut edits)?;
                    self.rows = self.rows.saturating_add_signed(if is_new { 1 } else { -1 });
                }
            }
        }
        edits.retain(|_, edit| edit.old != edit.new);
        let mut attempts = 1;
        loop {
            match self.write(&edits, &rows).await {
                Err(e) if e.is_retryable() && attempts < ATTEMPTS_MAX => attempts += 1,
                result => return result.map_err(certain),
            }
        }
    }

    /// Notes that the last of the rows comes or goes, with its index entries.
    fn note_last_row(
        &self,
        rows: &[Vec<Datum>],
        is_new: bool,
        edits: &mut BTreeMap<Key, Edit>,
    ) -> Result<(), Error> {
        let (at, codec) = (rows.len() - 1, &self.new_rows);
        let mut note = |key, value, unique: Option<(usize, Option<usize>)>| {
            let edit = edits.entry(key).or_default();
            edit.unique = unique;
            let side = if is_new { &mut edit.new } else { &mut edit.old };
            match (side.replace(value), unique) {
                (Some(_), Some((at, index))) => Err(self.violation(&rows[at], index)),
                _ => Ok(()),
            }
        };
        note(codec.key(&rows[at])?, codec.value(&rows[at])?, Some((at, None)))?;
        for (n, index) in self.indexes.iter().enumerate() {
            for (key, value, is_unique) in index.entries(codec, &rows[at], &self.conversion.settings)? {
                note(key, value, is_unique.then_some((at, Some(n))))?;
            }
        }
        Ok(())
    }

    fn violation(&self, row: &[Datum], index: Option<usize>) -> Error {
        match index {
            Some(n) => self.indexes[n].violation(row, &self.conversion.settings, true),
            None => self.new_rows.violation(row, &self.conversion.settings, true),
        }
    }

    /// Commits the edits. A new unique key must be free, and an old one must hold what is expected (OR1).
    async fn write(&mut self, edits: &BTreeMap<Key, Edit>, rows: &[Vec<Datum>]) -> Result<(), Error> {
        let options = TxnOptions { isolation: Isolation::RepeatableRead, ..TxnOptions::default() };
        let mut txn = self.db.store().begin(options);
        let unique = Vec::from_iter(edits.iter().filter(|(_, edit)| edit.unique.is_some()));
        for some in unique.chunks(ANNOUNCED_KEYS_MAX) {
            let keys = Vec::from_iter(some.iter().map(|(key, _)| Key::clone(key)));
            txn.announce(BatchRead::keys(keys, Lock::None)).await;
            for (key, edit) in some {
                if txn.peek(key).await.map_err(kv_error)? != edit.old {
                    return Err(match (&edit.old, edit.unique) {
                        (None, Some((at, index))) => self.violation(&rows[at], index),
                        _ => Error::internal("the copy of a table differs from its earlier rows"),
                    });
                }
            }
        }
        for (key, edit) in edits {
            txn.put(key.clone(), edit.new.clone()).map_err(kv_error)?;
        }
        txn.stage().await.map_err(kv_error)?;
        txn.commit().await.map(drop).map_err(kv_error)
    }
}

impl Drop for Shadow {
    /// Only a sweep can tell whether a switch with an unknown outcome has committed.
    fn drop(&mut self) {
        drop(self.reservation.take());
        if !self.is_published {
            request_sweep(&self.db);
        }
    }
}
