//! The requests of [`KvTxn`]. Each one that may wait begins with [`Txn::start`], and passes its error through
//! [`Txn::fail`] (X4).

use std::task::Poll;
use std::time::Duration;

use isochrone_base::keyspace::temporary_table_of;
use isochrone_base::row::{self, ColumnSet};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId, version};
use isochrone_kv::{
    BatchRead, Claim, Columns, Covered, Deferral, Error, Found, Isolation, KvTxn, Lock, Offer, Page, Read,
    ReadAs, Savepoint, ScanOptions, Snapshot, StatementSnapshot, Validate, Write,
};
use isochrone_shard::api::{BoxFuture, LockIf, LockMode};

use super::batches::Batches;
use super::committing::{commit, stage_if_large};
use super::failure::Failure;
use super::locks::mode_of;
use super::{Txn, empty_read_set};
use crate::temporary::table_of_range;

/// It has no size, so its box is not allocated.
fn done() -> BoxFuture<'static, ()> {
    Box::pin(std::future::poll_fn(|_| Poll::Ready(())))
}

// Each kind of read has a future of its own, so that a plain one stays small.
impl Txn {
    fn read_unlocked<'a>(
        &'a mut self,
        key: &'a [u8],
        validate: Validate,
    ) -> BoxFuture<'a, Result<Found, Error>> {
        Box::pin(async move {
            self.start().await?;
            self.columns = self.cx.columns(validate.column_set());
            if !validate.is_peek() {
                self.count()?;
                self.wait_for_permit(key, true).await;
            }
            self.get_at(key, validate).await.map(Found::from).map_err(|e| self.fail(e))
        })
    }

    fn read_with_lock<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
        only_if: LockIf,
        waits: bool,
        columns: ColumnSet,
    ) -> BoxFuture<'a, Result<Found, Error>> {
        let Some(mode) = mode_of(&self.cx, lock) else { return self.read_unlocked(key, Validate::Rows) };
        Box::pin(async move {
            self.start_on_key(true).await?;
            self.columns = self.cx.columns(columns);
            let mut request = self.lock_request(key, mode, Some(only_if));
            match waits {
                true => self.wait_for_permit(key, false).await,
                false => request.wait_max = Duration::ZERO,
            }
            self.get_locked(request).await.map_err(|e| self.fail(e))
        })
    }

    fn lock_without_read<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
        may_postpone: bool,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.start_on_key(lock != Lock::None).await?;
            let mode = mode_of(&self.cx, lock).filter(|_| temporary_table_of(key).is_none());
            let Some(mode) = mode else { return Ok(()) };
            if self.writes.get(key)?.is_some() && !self.locks.may_need(key, mode) {
                return Ok(());
            }
            self.lock(key, mode, may_postpone).await.map_err(|e| self.fail(e))
        })
    }

    /// See [`Write::Entry`].
    fn note_entry(&mut self, key: &[u8]) {
        // Whoever wrote the entry last held the row's lock, and has committed below the clock.
        if !self.cx.is_serializable() && self.reads.seen(key).is_some() {
            self.reads.point(key, self.cx.coordinator.clock.last(), false);
        } else if !self.cx.above_read_committed() && self.writes.buffer.is_marked() {
            // A cursor or a calling statement may yet read it at an older snapshot, with this write hidden.
            // Until then the write is blind, because an index build writes entries without their rows' locks.
            self.reads.floor(key, self.cx.coordinator.clock.last());
        }
    }
}

impl KvTxn for Txn {
    fn id(&self) -> TxnId {
        self.cx.id
    }

    fn isolation(&self) -> Isolation {
        self.cx.options.isolation
    }

    fn has_version(&self, version: u32) -> bool {
        self.cx.has(version)
    }

    fn read_ts(&self) -> Timestamp {
        self.snapshot.ts()
    }

    fn begin_statement(&mut self) {
        self.fold_abandoned();
        if !self.cx.above_read_committed() && self.cx.options.snapshot == Snapshot::Now {
            match self.sharing.for_statement(&self.cx) {
                Some(shared) => self.snapshot.resume(shared),
                None => self.take_snapshot(),
            }
        }
    }

    fn observe(&mut self) -> BoxFuture<'_, ()> {
        match self.snapshot.begin_observation(&self.cx, !self.writes.buffer.is_empty()) {
            true => Box::pin(self.observe_clocks()),
            false => done(),
        }
    }

    fn postpone_observation(&mut self) {
        self.snapshot.postpone_observation();
    }

    fn statement(&self) -> StatementSnapshot {
        self.snapshot.statement()
    }

    fn resume_statement(&mut self, snapshot: StatementSnapshot) {
        if !self.cx.above_read_committed() {
            self.snapshot.resume(self.sharing.follow(snapshot));
        }
    }

    fn refresh(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.start().await?;
            self.leave_shared_snapshot().await.map_err(|e| self.fail(e))?;
            self.begin_statement();
            if self.cx.above_read_committed() {
                if self.cx.options.read_only {
                    return Err(Error::Serialization("a read-only snapshot cannot advance".into()));
                }
                let (now, uncertain_to) = self.cx.present();
                self.move_up(now).await.map_err(|e| self.fail(e))?;
                self.snapshot.reopen_window(uncertain_to);
            }
            Ok(())
        })
    }

    fn restart(&mut self, isolation: Isolation) {
        self.writes.restart();
        self.locks.restart();
        self.index_checks.restart();
        self.batches = Batches::default();
        self.reads = empty_read_set(&self.cx.coordinator);
        self.cx.options.isolation = isolation;
        self.take_snapshot();
    }

    fn cap_uncertainty(&mut self, to: Timestamp) {
        self.snapshot.cap_window(to);
    }

    fn hold_snapshot(&mut self) {
        self.permits = None;
    }

    fn set_max_ts(&mut self, max_ts: Timestamp) {
        self.cx.options.max_ts = max_ts;
    }

    fn set_lock_wait_max(&mut self, wait_max: Duration) -> Duration {
        std::mem::replace(&mut self.cx.options.lock_wait_max, wait_max)
    }

    fn read<'a>(&'a mut self, key: &'a [u8], how: Read) -> BoxFuture<'a, Result<Found, Error>> {
        if let Some(id) = temporary_table_of(key) {
            return Box::pin(async move { self.get_temporary(id, key).await.map(Found::from) });
        }
        // At SERIALIZABLE the absence is validated, and waiting for who inserts the row saves a conflict.
        let of_a_row = if self.cx.is_serializable() { LockIf::Always } else { LockIf::Present };
        match how {
            Read::Unlocked(validate) => self.read_unlocked(key, validate),
            Read::LockKey(lock) => self.read_with_lock(key, lock, LockIf::Always, true, ColumnSet::ALL),
            Read::LockRow(lock) => self.read_with_lock(key, lock, of_a_row, true, ColumnSet::ALL),
            Read::LockColumns(lock, columns) => self.read_with_lock(key, lock, of_a_row, true, columns),
            Read::TryLockRow(lock) => self.read_with_lock(key, lock, LockIf::Present, false, ColumnSet::ALL),
            Read::Newest(lock) => Box::pin(async move {
                self.start_on_key(lock != Lock::None).await?;
                self.get_present(key, mode_of(&self.cx, lock)).await.map_err(|e| self.fail(e))
            }),
        }
    }

    fn read_range<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
        validate: Validate,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        if let Some(id) = table_of_range(range) {
            return Box::pin(async move {
                self.start().await?;
                self.scan_temporary(id, range, options).await
            });
        }
        Box::pin(async move {
            self.start().await?;
            self.columns = self.cx.columns(validate.column_set());
            if !validate.is_peek() {
                self.wait_for_permit(&range.start, false).await;
            }
            self.scan_at(range, options, validate).await.map_err(|e| self.fail(e))
        })
    }

    fn scan_newest<'a>(
        &'a mut self,
        ranges: &'a [KeyRange],
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Vec<Page>, Timestamp), Error>> {
        Box::pin(async move {
            self.start().await?;
            self.scan_each_present(ranges, options).await.map_err(|e| self.fail(e))
        })
    }

    fn announce<'a>(&'a mut self, batch: BatchRead<'a>) -> BoxFuture<'a, ()> {
        let first = batch.keys.first().or(batch.ranges.first().map(|range| &range.start));
        if first.is_some_and(|key| temporary_table_of(key).is_some()) {
            return done();
        }
        if let Some(mode) = mode_of(&self.cx, batch.lock) {
            let read = self.read_in_place_of_locks(&batch.keys);
            let own = batch.locks.iter().map(|lock| mode_of(&self.cx, *lock).unwrap_or(mode));
            self.locks.announce(
                &self.cx,
                batch.keys.into_owned().into_iter().zip(own.chain(std::iter::repeat(mode))),
            );
            if let Some((who, rows)) = read {
                return Box::pin(self.batches.read_list(&self.cx, who, rows));
            }
        } else if !self.batches.defers(&batch) && self.failure.check().is_ok() && self.snapshot.is_settled() {
            let who = self.at_snapshot();
            return Box::pin(self.batches.read_list(&self.cx, who, batch));
        }
        done()
    }

    fn is_global(&self, key: &[u8]) -> bool {
        temporary_table_of(key).is_none() && self.cx.coordinator.client.is_global(key)
    }

    fn is_remote(&self, key: &[u8]) -> bool {
        temporary_table_of(key).is_none() && self.cx.coordinator.client.is_remote(key)
    }

    fn deletions<'a>(
        &'a mut self,
        range: &'a KeyRange,
        after: Timestamp,
    ) -> BoxFuture<'a, Result<Vec<(Key, Timestamp)>, Error>> {
        Box::pin(async move {
            self.start().await?;
            if table_of_range(range).is_some() {
                return Ok(Vec::new());
            }
            self.leave_shared_snapshot().await.map_err(|e| self.fail(e))?;
            self.cx.deletions_after(range, after).await.map_err(|e| self.fail(e))
        })
    }

    fn compute(&self, range: KeyRange, program: Bytes) -> BoxFuture<'static, Option<Offer>> {
        Box::pin(self.offer(range, program))
    }

    fn lend_snapshot(&self) -> Option<ReadAs> {
        self.may_delegate().then(|| self.at_snapshot())
    }

    fn take_covered(&mut self) -> Vec<Covered> {
        let who = self.at_snapshot();
        self.footprint.as_mut().map(|footprint| footprint.take(who)).unwrap_or_default()
    }

    fn accept<'a>(
        &'a mut self,
        covered: &'a Covered,
        columns: Option<Columns>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let columns = self.validated_columns(columns);
        Box::pin(self.take_as_read(covered, columns))
    }

    fn claim<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Claim, Error>> {
        if let Some(id) = temporary_table_of(key) {
            let taken = |value| Claim::Taken { value, after_snapshot: false };
            return Box::pin(
                async move { Ok(self.get_temporary(id, key).await?.map_or(Claim::Free, taken)) },
            );
        }
        Box::pin(async move {
            self.start_on_key(true).await?;
            self.wait_for_permit(key, false).await;
            self.claim_at(key).await.map_err(|e| self.fail(e))
        })
    }

    fn probe<'a>(&'a mut self, keys: &'a [Key]) -> BoxFuture<'a, Result<Vec<isochrone_kv::Probed>, Error>> {
        Box::pin(async move {
            self.start().await?;
            self.probe_all(keys).await.map_err(|e| self.fail(e))
        })
    }

    fn validate_apart(&mut self) {
        self.writes.validates_apart = true;
    }

    fn queue_for<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>> {
        self.lock_without_read(key, lock, false)
    }

    fn lock_soon<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>> {
        self.lock_without_read(key, lock, true)
    }

    fn try_lock_all<'a>(
        &'a mut self,
        locks: &'a [(Key, Lock)],
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Found>, Error>> {
        Box::pin(async move {
            self.start_on_key(true).await?;
            self.lock_all_and_read(locks, key).await.map_err(|e| self.fail(e))
        })
    }

    fn lock_and_list<'a>(
        &'a mut self,
        key: &'a [u8],
        range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        Box::pin(async move {
            self.start_on_key(true).await?;
            if temporary_table_of(key).is_some() {
                return Ok(Vec::new());
            }
            self.leave_shared_snapshot().await.map_err(|e| self.fail(e))?;
            self.locks.lock_and_list(&self.cx, key, range).await.map_err(|e| self.fail(e))
        })
    }

    fn allow_deferral(&mut self, deferral: Deferral) {
        match self.cx.above_read_committed() {
            true => self.postponed.allow(deferral == Deferral::Locks),
            false => self.sharing.allow(&self.cx, deferral),
        }
        if deferral == Deferral::Nothing {
            self.batches.keep_windows_for(None);
        }
    }

    fn postpones_lock(&self, key: &[u8]) -> bool {
        self.is_postponing(key)
    }

    fn take_postponed_locks(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        if self.postponed.is_empty() && self.sharing.is_idle() {
            return Box::pin(std::future::poll_fn(|_| Poll::Ready(Ok(()))));
        }
        Box::pin(async move {
            self.end_sharing().await.map_err(|e| self.fail(e))?;
            self.request_postponed().await.map_err(|e| self.fail(e))
        })
    }

    fn holds_lock(&self, key: &[u8]) -> bool {
        self.locks.may_hold(key)
    }

    fn release(&mut self, key: &[u8]) {
        self.reads.take(key);
        self.index_checks.late_claims.remove(key);
        self.locks.release(&self.cx, key);
    }

    fn downgrade(&mut self, key: &[u8], to: fn(LockMode) -> LockMode) {
        if let Some(held) = self.locks.held(key).filter(|held| to(*held) < *held) {
            self.locks.give_back(&self.cx, key, Some(to(held)));
        }
    }

    fn depend_on(&mut self, range: KeyRange) -> Result<(), Error> {
        if self.tracks_reads() && table_of_range(&range).is_none() {
            self.reads.span(range, self.snapshot.ts());
        }
        self.count()
    }

    fn pin_since(&mut self, range: KeyRange, since: Timestamp) -> Result<(), Error> {
        if table_of_range(&range).is_none() {
            self.locks.pin(&mut self.reads, range, since);
        }
        self.count()
    }

    fn write(&mut self, key: Key, write: Write) -> Result<(), Error> {
        let is_temporary = temporary_table_of(&key).is_some();
        self.writes.has_temporary |= is_temporary;
        let value = match write {
            Write::Value(value) | Write::Entry(value) if is_temporary => value,
            Write::Value(value) => {
                self.writes.has_partial_rows |=
                    value.as_ref().is_some_and(|value| row::is_partial(&key, value));
                value
            }
            Write::Entry(value) => {
                self.note_entry(&key);
                value
            }
            Write::Edit(edit) => {
                self.writes.has_edit = true;
                Some(edit)
            }
        };
        self.make_room()?;
        if !is_temporary {
            self.index_checks.note_write(&key, &self.reads, &self.writes.buffer);
        }
        self.writes.buffer.put(key, value)?;
        self.count()
    }

    fn row_id(&mut self, table: u32, number: i64) -> i64 {
        self.choose_row_id(table, number)
    }

    fn takes_edit(&self, key: &[u8]) -> bool {
        self.has_version(version::EDITS) && self.is_remote(key)
    }

    fn journal(&mut self, part: Option<u64>, key: &dyn Fn() -> Key, entry: &[u8]) -> Result<(), Error> {
        self.make_room()?;
        self.writes.buffer.journal(part, key, entry);
        self.count()
    }

    fn label_journal(&mut self, label: Bytes) {
        self.writes.buffer.label_journal(label);
    }

    fn discard_temporary(&mut self, table_id: u32) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.discard_table(table_id).await.map_err(|e| self.fail(e)) })
    }

    fn has_written(&mut self, key: &[u8], since: Savepoint) -> Result<bool, Error> {
        self.writes.has_written(key, since)
    }

    fn buffered_bytes(&self) -> usize {
        self.writes.bytes()
    }

    fn mark(&mut self) -> Savepoint {
        Savepoint { locks: usize::MAX, ..self.writes.buffer.savepoint() }
    }

    fn savepoint(&mut self) -> Savepoint {
        Savepoint { locks: self.locks.savepoint(), ..self.writes.buffer.savepoint() }
    }

    fn rollback_to(&mut self, savepoint: Savepoint) {
        self.fold_abandoned();
        self.failure.rollback();
        self.writes.rollback_to(savepoint);
        self.locks.rollback_to(&self.cx, &mut self.reads, savepoint.locks);
    }

    fn hide(&mut self, since: Savepoint) {
        self.writes.buffer.hide(since);
    }

    fn show(&mut self) {
        self.writes.buffer.show();
    }

    fn place_writes(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        self.writes.place(&self.cx).unwrap_or_else(|| Box::pin(std::future::ready(Ok(()))))
    }

    fn stage(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.start().await?;
            self.request_postponed().await.map_err(|e| self.fail(e))?;
            self.writes.seal_journal();
            // The commit would wait for that within its schema lease.
            if let Some(placing) = self.writes.place(&self.cx) {
                placing.await?;
            }
            // If this is dropped, some writes are gone.
            let given_up = Error::Unavailable("the transaction was given up while it wrote its rows".into());
            self.failure = Failure::permanent(Some(given_up));
            let result = stage_if_large(self).await;
            self.failure = Failure::permanent(result.clone().err());
            result
        })
    }

    fn commit(mut self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, Error>> {
        if !self.postponed.is_empty() {
            return Box::pin(async move {
                self.request_postponed().await?;
                self.commit().await
            });
        }
        self.writes.seal_journal();
        if self.writes.has_temporary || !self.temporary_changes.is_empty() {
            return self.commit_with_temporary();
        }
        let Some(permits) = self.permits.take() else { return commit(self) };
        permits.note_locks(|row| self.locks.contains(row));
        permits.hold_during(commit(self))
    }
}
