//! A transaction at the gateway: reads at a snapshot, buffered writes, and what has to be validated at
//! COMMIT.
//!
//!     get, scan ──▶ shards at T ──▶ overlay of own writes (R7) ──▶ caller
//!        │            │ Uncertain, or a lock that waited
//!        ▼            ▼
//!     read set ◀── T moves up: what was read is validated up to the new T (R5)
//!
//! | level | snapshot | `seen` of a write | V at COMMIT |
//! |---|---|---|---|
//! | READ COMMITTED | each statement, or [`sharing`] | the newest read of the row, or the one under its lock | locked rows, pins |
//! | REPEATABLE READ | one | the snapshot, where the row was read | locked rows, pins |
//! | SERIALIZABLE | one | the same | everything read, by column where the reader says so (R45); pins |
//!
//! [`Txn`] consists of parts, which own their state and do not know it. An operation that needs several of
//! them is a method of `Txn`: see [`reading`], [`locking`] and [`committing`]. Requests enter in
//! [`requests`].
//!
//! | part | after a rollback to a savepoint | after a restart |
//! |---|---|---|
//! | [`Snapshot`] | stays | new |
//! | [`ReadSet`] | stays, without the later pins | empty |
//! | [`Writes`] | as at the savepoint | empty |
//! | [`Locks`] | as at the savepoint (X9) | stay |
//! | [`IndexChecks`] | stay | without claims |
//! | [`Batches`] | stay | empty |
//! | [`Failure`] | gone, if it is a conflict | stays |
//!
//! Invariants
//!   X1  A read is in the read set before its request leaves; abandoned, it stays there (R7).
//!   X2  Above READ COMMITTED everything in the read set is unchanged up to T (but see X12). Of a read
//!       by column, those columns have the same values there.
//!   X7  What it holds in memory (writes, read set, locks) is counted before the next operation ends; past
//!       its share, or when the node has no more, that operation is refused.
//!
//! SKIP LOCKED looks for rows without recording what it read (`peek`, `peek_scan`): gaps and rows that were
//! skipped are not in V, at no level; a row that is returned is, by its lock. With a wait of zero a row that
//! is gone when its lock is granted is given back and forgotten as well.
//!
//! Every locked row is in V. KEY SHARE lets others change the row (but for its key), and neither waits for
//! the other. If the change is committed first, the holder's COMMIT is a conflict at SERIALIZABLE only (X11).
//!
//! At READ COMMITTED a row read under its lock is read at a timestamp of its own, while the statement's
//! snapshot stays: as in PostgreSQL, an UPDATE sees the newest version of the rows it waited for, and no new
//! rows.

mod appends;
mod batches;
mod cache;
mod committing;
mod context;
mod delegation;
mod failure;
mod history;
mod index_checks;
mod index_reads;
mod locking;
mod locks;
mod lost_locks;
mod older;
mod partial_rows;
mod postponed;
mod probes;
mod reading;
mod requests;
mod sharing;
mod snapshot;
mod temporary_rows;
mod writes;

use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::row::ColumnSet;
use isochrone_base::{Timestamp, bank};
use isochrone_kv::{self as kv, Columns, Error, KvTxn, TxnOptions};
use isochrone_shard::api::{self, ReadAs, ReadSpan};

use self::batches::Batches;
use self::context::Context;
use self::delegation::Footprint;
use self::failure::Failure;
use self::index_checks::IndexChecks;
pub use self::locks::LOCKS_MAX;
use self::locks::Locks;
use self::snapshot::Snapshot;
use self::writes::Writes;
use crate::commit::unlock;
use crate::comparison::Comparison;
use crate::contention::Permits;
use crate::coordinator::{Coordinator, not_committed};
use crate::readset::{READ_SET_BYTES_MAX, ReadSet};

/// An open transaction.
struct Txn {
    cx: Context,
    snapshot: Snapshot,
    reads: ReadSet,
    batches: Batches,
    writes: Writes,
    locks: Locks,
    postponed: postponed::Postponed,
    sharing: sharing::Sharing,
    /// What COMMIT will apply to temporary tables.
    temporary_changes: Vec<crate::spill::table::Change>,
    index_checks: IndexChecks,
    failure: Failure,
    /// What the running request wants of its rows.
    columns: ColumnSet,
    /// Of a block that may have to queue.
    permits: Option<Permits>,
    /// Of a reader for another transaction, in place of the read set.
    footprint: Option<Box<Footprint>>,
    /// X7.
    memory: Account,
}

fn empty_read_set(coordinator: &Coordinator) -> ReadSet {
    ReadSet::with_bound(READ_SET_BYTES_MAX.min(coordinator.config.memory.share() / 4))
}

impl Coordinator {
    /// Begins a transaction.
    pub fn begin(self: &Arc<Coordinator>, mut options: TxnOptions) -> Box<dyn KvTxn> {
        options.read_only = options.refuses_writes();
        if matches!(options.snapshot, kv::Snapshot::At(_)) {
            options.external = None;
        }
        Txn::begin(Context { coordinator: self.clone(), id: self.new_txn_id(), options })
    }
}

impl Txn {
    #[inline]
    fn begin(cx: Context) -> Box<Txn> {
        let (snapshot, error) = Snapshot::begin(&cx);
        let queues = cx.options.interactive && cx.is_serializable() && !cx.options.read_only;
        Box::new(Txn {
            reads: empty_read_set(&cx.coordinator),
            batches: Batches::default(),
            writes: Writes::default(),
            locks: Locks::default(),
            postponed: Default::default(),
            sharing: Default::default(),
            temporary_changes: Vec::new(),
            index_checks: IndexChecks::new(snapshot.ts()),
            failure: Failure::permanent(error),
            columns: ColumnSet::ALL,
            permits: queues.then(|| Permits::new(cx.coordinator.clone(), cx.id)),
            footprint: None,
            memory: cx.new_account(),
            snapshot,
            cx,
        })
    }

    fn at_snapshot(&self) -> ReadAs {
        self.snapshot.who(&self.cx)
    }

    /// The same for the rows that the running request answers with.
    fn reader(&self) -> ReadAs {
        ReadAs { columns: self.columns, ..self.at_snapshot() }
    }

    /// A read-only transaction writes and locks nothing, and without a window its timestamp never moves (R8):
    /// nobody will ask what it has read.
    fn tracks_reads(&self) -> bool {
        !self.cx.options.read_only || self.snapshot.has_window() && self.footprint.is_none()
    }

    /// R45. `None`: whole rows are recorded, if anything is.
    fn validated_columns(&self, columns: Option<Columns>) -> Option<Columns> {
        columns.filter(|_| self.cx.is_serializable() && self.tracks_reads())
    }

    /// An operation begins: a read that was abandoned before it goes into V (R7). At READ COMMITTED V holds
    /// locked rows only, and an unanswered read tells the writer nothing.
    fn fold_abandoned(&mut self) {
        if self.cx.above_read_committed() {
            self.reads.keep_abandoned(self.snapshot.ts());
        } else {
            self.reads.forget_pending();
        }
    }

    async fn start(&mut self) -> Result<(), Error> {
        self.columns = ColumnSet::ALL;
        self.fold_abandoned();
        self.snapshot.mark_used();
        self.failure.check()?;
        if !self.snapshot.is_settled() {
            self.snapshot.settle(&self.cx).await;
        }
        if self.sharing.is_due(&self.cx) {
            Box::pin(self.renew_sharing()).await.map_err(|e| self.fail(e))?;
        }
        if self.writes.spilled.merge_is_due()
            && let Some(space) = self.cx.coordinator.config.temp.clone()
        {
            let merged = Box::pin(self.writes.spilled.merge(&space)).await;
            merged.map_err(|e| self.fail(e))?;
        }
        Ok(())
    }

    /// As [`Txn::start`], for an operation on one key.
    async fn start_on_key(&mut self, locks: bool) -> Result<(), Error> {
        self.start().await?;
        self.count()?;
        if locks && self.cx.options.read_only { Err(Error::ReadOnly) } else { Ok(()) }
    }

    /// See [`Permits::wait`].
    async fn wait_for_permit(&mut self, key: &[u8], plain_row: bool) {
        if let Some(permits) = self.permits.as_mut().filter(|_| self.locks.is_empty())
            && permits.wait(key, plain_row, &self.reads, self.cx.options.lock_wait_max).await
        {
            self.cx.coordinator.metrics.queued.increment(1);
            let (now, _) = self.cx.present();
            // CQ1: a block that writes nothing can still commit at its old snapshot.
            let _or_stays = Box::pin(self.move_up(now)).await;
        }
    }

    /// Before a write.
    fn make_room(&mut self) -> Result<(), Error> {
        if self.cx.options.read_only {
            return Err(Error::ReadOnly);
        }
        if self.writes.spill_is_due(&self.cx) { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> Result<(), Error> {
        let spilled = self.writes.spill(&self.cx, &mut self.reads);
        spilled.inspect_err(|e| self.failure = Failure::permanent(Some(e.clone())))
    }

    /// X4.
    fn fail(&mut self, error: Error) -> Error {
        if self.failure.note(&error)
            && let Some(permits) = &mut self.permits
        {
            permits.ended(Some(&error));
        }
        error
    }

    /// X7.
    fn count(&mut self) -> Result<(), Error> {
        let now = self.writes.memory_bytes()
            + self.reads.memory_bytes()
            + self.locks.memory_bytes()
            + self.sharing.memory_bytes()
            + self.index_checks.memory_bytes();
        let held = self.memory.held();
        if now <= held {
            self.memory.shrink(held - now);
            return Ok(());
        }
        self.memory.grow(now - held).map_err(Error::OutOfMemory)
    }

    fn take_snapshot(&mut self) {
        self.snapshot.renew(&self.cx);
        if self.writes.buffer.is_empty() && self.locks.is_empty() {
            self.index_checks.begin_at(self.snapshot.ts());
        }
    }

    /// OB1.
    async fn observe_clocks(&mut self) {
        let observation = self.cx.coordinator.client.observe().await;
        let to = observation.snapshot.max(self.snapshot.ts());
        self.snapshot.advance_if_unused(to);
        // It fails if a lock was lost. Then the snapshot keeps its window.
        if self.move_up(to).await.is_ok() {
            self.snapshot.end_observation(&observation);
        }
    }

    /// R5: T moves up to `to`; what was read before is validated up to it. The read under way is not part of
    /// that: nobody has seen its answer.
    async fn move_up(&mut self, to: Timestamp) -> Result<(), Error> {
        if to <= self.snapshot.ts() {
            return Ok(());
        }
        if self.footprint.is_some() {
            return Err(Error::Serialization("a lent snapshot cannot move".into()));
        }
        self.leave_shared_snapshot().await?;
        self.cx.coordinator.metrics.moved_up.increment(1);
        self.cx.coordinator.clock.update(to);
        let from = if self.cx.above_read_committed() { Timestamp::MIN } else { self.snapshot.statement_ts() };
        let mut spans = self.reads.stale(from, to);
        spans.retain(|_| !bank::has("moved-up-without-validation"));
        self.skip_written_rows(&mut spans);
        let validated = match self.reads.has_columns() && !bank::has("moved-up-without-validation") {
            true => Box::pin(self.validate_with_columns(spans, to)).await,
            false => self.cx.coordinator.validate_steps(self.cx.id, self.reads.in_steps(spans), to).await,
        };
        if let Err(e) = validated {
            self.cx.coordinator.metrics.moved_up_failed.increment(1);
            return Err(not_committed(e));
        }
        if !self.writes.spilled.is_empty() {
            Box::pin(self.cx.validate_in_steps(self.writes.spilled.reads(from)?, to)).await?;
        }
        if self.cx.above_read_committed() {
            self.reads.validated(to);
        } else {
            self.reads.validated_from(from, to);
        }
        self.snapshot.advance(to);
        Ok(())
    }

    /// Validates these spans and the reads by column. If it fails, all are known as far as before (X2).
    async fn validate_with_columns(&self, spans: Vec<ReadSpan>, to: Timestamp) -> Result<(), api::Error> {
        let mut comparison = Comparison::new(&self.cx.coordinator, self.reads.columns_but(|_| false));
        let steps = |mut more: Vec<ReadSpan>| {
            more.extend_from_slice(&spans);
            self.reads.in_steps(more)
        };
        comparison.validate(&self.cx.coordinator, (self.cx.id, to), steps, false).await
    }
}

impl Drop for Txn {
    /// X3: gives back what is still locked.
    fn drop(&mut self) {
        if !self.locks.is_empty() {
            unlock(&*self.cx.coordinator.client, self.cx.id, &Vec::from_iter(self.locks.take()));
        }
    }
}
