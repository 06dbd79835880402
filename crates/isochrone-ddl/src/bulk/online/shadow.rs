//! The shadow table of an online rewrite: a copy under reserved table ids, which follows the global log.
//! It has a [`Part`] for each table of a hierarchy that is rewritten. All parts are at the same timestamp.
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
use isochrone_base::{Key, Timestamp, bank, keyspace};
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::rows::{BATCH_ROWS, check_room, index_range};
use isochrone_exec::constraints::claims::ANNOUNCED_KEYS_MAX;
use isochrone_gateway::cleanup::request_sweep;
use isochrone_gateway::database::{Database, settled_now};
use isochrone_kv::changes::{Window, WindowRequest};
use isochrone_kv::{BatchRead, Isolation, Lock, ScanOptions, TxnOptions};
use isochrone_sched::IndexProgress;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Interrupt, SqlState};

use super::part::{Edit, Part};
use crate::DdlContext;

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
    /// The oid of the table that the statement names.
    table: u32,
    /// By the table ids that they copy.
    parts: BTreeMap<u32, Part>,
    /// It has the rows of this moment (OR1).
    upto: Timestamp,
    /// Others see the copy as a build of the primary key.
    progress: Arc<IndexProgress>,
    interrupt: Interrupt,
    /// False while a step is incomplete, and for good if that fails.
    is_usable: bool,
    is_published: bool,
    /// How often the gateway had lost its lease before it reserved the ids. A sweep may follow another loss.
    losses: u64,
}

/// A converted row, with the table id that it comes from.
type Row = (u32, Vec<Datum>);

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
    /// One of empty parts, whose ids were reserved after so many `losses` of the lease.
    pub(super) fn new(ctx: &DdlContext<'_>, table: u32, parts: Vec<Part>, losses: u64) -> Shadow {
        Shadow {
            db: ctx.db.clone(),
            database: ctx.database.oid,
            table,
            parts: parts.into_iter().map(|part| (part.source().table_id, part)).collect(),
            upto: Timestamp::MIN,
            progress: ctx.activity.begins_index(table, 0, true),
            interrupt: ctx.settings.interrupt.clone(),
            is_usable: false,
            is_published: false,
            losses,
        }
    }

    /// The oid of the table that the statement names.
    pub fn table(&self) -> u32 {
        self.table
    }

    fn part(&mut self, source: u32) -> Result<&mut Part, Error> {
        self.parts.get_mut(&source).ok_or_else(|| Error::internal("a rewrite has read another table"))
    }

    /// Step 2: copies the rows of the present.
    pub async fn copy(&mut self) -> Result<(), Error> {
        self.upto = self.db.store().now();
        let mut snapshot = isochrone_jobs::state::at(&**self.db.store(), self.upto);
        let sources = Vec::from_iter(self.parts.keys().copied());
        for source in sources {
            let loader = self.part(source)?.loader.take();
            let mut loader = loader.ok_or_else(|| Error::internal("a table is copied twice"))?;
            loader.go_bulk();
            let mut rest = Some(index_range(source, 0));
            while let Some(range) = rest {
                self.check().await?;
                let page = snapshot.peek_scan(&range, PAGE).await.map_err(kv_error)?;
                for (key, value) in &page.rows {
                    let row = self.part(source)?.convert(key, value)?;
                    if loader.push(&row)? {
                        loader.flush(&mut *snapshot, false).await.map_err(certain)?;
                    }
                }
                self.progress.rows.fetch_add(page.rows.len() as u64, Relaxed);
                rest = page.rest;
            }
            // Not as the last flush, which would move the snapshot.
            loader.flush(&mut *snapshot, false).await.map_err(certain)?;
            self.part(source)?.rows = loader.rows();
        }
        self.is_usable = true;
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

    /// Whether it was made from just these old definitions, and stores their rows as the new ones do (OR2).
    pub(super) fn fits(&self, tables: &[[Arc<TableDescriptor>; 2]]) -> bool {
        let fits = |[old, new]: &[Arc<TableDescriptor>; 2]| {
            self.parts.get(&old.table_id).is_some_and(|part| part.is_copy_of(old) && part.fits(new))
        };
        tables.len() == self.parts.len() && tables.iter().all(fits)
    }

    /// The table id and the number of rows that replace an old table id.
    pub(super) fn replacement(&mut self, source: u32) -> Result<(u32, u64), Error> {
        self.part(source).map(|part| (part.table_id(), part.rows))
    }

    /// Applies the last changes of the locked tables (OR2).
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        let (db, now) = (self.db.clone(), self.db.store().now());
        let deadline = Some(now.plus_micros(PAUSE_MAX_US));
        if bank::has("rewrite-skips-its-last-round") {
            return Ok(());
        }
        // A writer at another node may have committed ahead of this node's clock.
        let (end, first_round) = tokio::join!(settled_now(&db), self.catch_up(now, deadline));
        first_round?;
        self.catch_up(end?, deadline).await
    }

    /// Fails if the statement is to end, or if more work would be in vain.
    async fn check(&mut self) -> Result<(), Error> {
        tokio::task::yield_now().await;
        self.interrupt.check()?;
        check_room(&**self.db.store())?;
        self.db.lease_of(self.losses).await?;
        let catalog = self.db.catalog().current().of(self.database);
        let is_current = |part: &Part| {
            catalog.table_by_oid(part.source().oid).is_some_and(|entry| part.is_copy_of(&entry.table))
        };
        if self.parts.values().all(is_current) { Ok(()) } else { Err(self.give_up()) }
    }

    async fn window(&mut self, interval: Range<Position>) -> Result<Window, Error> {
        let spans = Vec::from_iter(self.parts.keys().map(|source| index_range(*source, 0)));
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
            let source = keyspace::table_of(key).unwrap_or_default();
            let part = self.part(source)?;
            for (value, is_new, other_side) in [(old, false, Sides::New), (new, true, Sides::Old)] {
                if let Some(value) = value.as_ref().filter(|_| sides != other_side) {
                    let row = part.convert(key, value)?;
                    part.note_row((rows.len(), &row[..]), is_new, &mut edits)?;
                    part.rows = part.rows.saturating_add_signed(if is_new { 1 } else { -1 });
                    rows.push((source, row));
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

    /// Commits the edits. A new unique key must be free, and an old one must hold what is expected (OR1).
    async fn write(&mut self, edits: &BTreeMap<Key, Edit>, rows: &[Row]) -> Result<(), Error> {
        let options = TxnOptions { isolation: Isolation::RepeatableRead, ..TxnOptions::default() };
        let mut txn = self.db.store().begin(options);
        let unique = Vec::from_iter(edits.iter().filter(|(_, edit)| edit.unique.is_some()));
        for some in unique.chunks(ANNOUNCED_KEYS_MAX) {
            let keys = Vec::from_iter(some.iter().map(|(key, _)| Key::clone(key)));
            txn.announce(BatchRead::keys(keys, Lock::None)).await;
            for (key, edit) in some {
                if txn.peek(key).await.map_err(kv_error)? != edit.old {
                    return Err(match (&edit.old, edit.unique) {
                        (None, Some((at, index))) => self.part(rows[at].0)?.violation(&rows[at].1, index),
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
        // Their reservations go first.
        self.parts.clear();
        if !self.is_published {
            request_sweep(&self.db);
        }
    }
}
