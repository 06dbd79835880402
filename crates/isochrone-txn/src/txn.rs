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
//! | READ COMMITTED | each statement | the newest read of the row, or the one under its lock | locked rows, pins |
//! | REPEATABLE READ | one | the snapshot, where the row was read | locked rows, pins |
//! | SERIALIZABLE | one | the same | everything read, by column where the reader says so (R45); pins |
//!
//! Invariants
//!   X1  A read is in the read set before its request leaves; abandoned, it stays there (R7).
//!   X2  Above READ COMMITTED everything in the read set is unchanged up to `read_ts` (but see X12). Of a read
//!       by column, those columns have the same values there.
//!   X3  A key is in `locks` before its lock is asked for, and every key in `locks` is unlocked once: by the
//!       commit, or when the transaction is dropped. Rows that a span holds are not there (LA3).
//!   X4  After an error that breaks X2 or leaves the transaction half read, COMMIT answers that error.
//!   X5  A transaction at a given timestamp ([`Snapshot::At`], [`Snapshot::Settled`]) reads at that timestamp
//!       only, has no window, and neither writes nor locks: so nothing can move or abort it (R8).
//!   X6  An external transaction reads at or above its clock's `latest`, without a window, and nothing that
//!       was committed at or above its clock's `earliest` is in an answer (R24): the wait is here, below
//!       everything that could send it.
//!
//!   X7  What it holds in memory (writes, read set, locks) is counted before the next operation ends; past
//!       its share, or when the node has no more, that operation is refused.
//!   X8  A snapshot of the present answers nothing once the clock has leapt ahead of it by more than
//!       [`LEAP_MAX_US`], beyond the time that has passed: other nodes' time was that far ahead, so its
//!       window may not cover what they had acknowledged. While this node's own time may be behind (H8), the
//!       window is wider by as much, also for an external transaction.
//!
//!   OB1  An observed snapshot lies above all that a node had acknowledged when it answered a round that began
//!       after the snapshot was asked for (CM5). If all nodes have answered, it has no window, so no read
//!       moves it.
//!   OB5  A SERIALIZABLE transaction whose first statement writes needs no observation. Its snapshot can fail to
//!       move only if something that it has read has changed, and then its COMMIT would fail too.
//!
//! SKIP LOCKED looks for rows without recording what it read (`peek`, `peek_scan`): gaps and rows that were
//! skipped are not in V, at no level; a row that is returned is, by its lock. With a wait of zero a row that
//! is gone when its lock is granted is given back and forgotten as well.
//!
//! Every locked row is in V. KEY SHARE lets others change the row (but for its key), and neither waits for the
//! other. If the change is committed first, the holder's COMMIT is a conflict at SERIALIZABLE only (X11).
//!
//! At READ COMMITTED a row read under its lock is read at a timestamp of its own, while the statement's
//! snapshot stays: as in PostgreSQL, an UPDATE sees the newest version of the rows it waited for, and no new
//! rows.

mod history;
mod index_reads;
mod locking;
mod lost_locks;
mod pushdown;
mod scan;
mod undo;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::memory::Account;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, TxnId, Value, bank, version};
use isochrone_kv::buffer::WriteBuffer;
use isochrone_kv::key_map::KeyMap;
use isochrone_kv::{
    Claim, Columns, Error, Isolation, KvTxn, Lock, Offer, Page, Savepoint, ScanOptions, Snapshot,
    StatementSnapshot, TxnOptions,
};
use isochrone_shard::api::{self, BoxFuture, LockIf, LockMode, ReadAs, ReadSpan, Seen};

use self::lost_locks::Validated;
use self::undo::UndoLog;
use crate::commit::{stage_if_large, unlock};
use crate::comparison::Comparison;
use crate::contention::Permits;
use crate::coordinator::{Coordinator, not_committed};
use crate::lock_ahead::LockAhead;
use crate::lookups::Batches;
use crate::prefetch::Prefetch;
use crate::read_ahead::{self, ReadAhead};
use crate::readset::{READ_SET_BYTES_MAX, ReadSet};
use crate::spill::{STEP_ENTRIES, Spilled};
use crate::stage::Staged;

/// About how many bytes of rows one page of a scan carries.
pub(crate) const SCAN_BYTES_MAX: usize = 1 << 20;
/// Rows one transaction may lock one by one; the next lock answers [`Error::TooLarge`].
pub const LOCKS_MAX: usize = 4 << 20;
/// What a lock takes in memory beside its key, about: at the gateway, and in the leaseholder's table.
pub(crate) const LOCK_BYTES: usize = 192;
/// What an item of [`Txn::late_claims`] takes in memory, about.
const CLAIM_BYTES: usize = 64;
/// How often one read may move its timestamp before the transaction gives up with [`Error::Serialization`].
const MOVES_MAX: u32 = 100;

/// X8: more than clocks within their bounds differ by.
const LEAP_MAX_US: u64 = 1_000_000;

/// An open transaction: its snapshot, reads, writes and locks.
pub(crate) struct Txn {
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) id: TxnId,
    pub(crate) options: TxnOptions,
    pub(crate) read_ts: Timestamp,
    uncertain_to: Timestamp,
    /// See [`StatementSnapshot::observed`].
    observed: Timestamp,
    /// Nothing was read or locked since the snapshot was taken, and it was not observed.
    is_unused: bool,
    /// OB5.
    owes_observation: bool,
    /// Where the running statement of READ COMMITTED began; its reads are those known at or above this.
    statement_ts: Timestamp,
    /// X8: the last snapshot that was taken, and when by the monotonic clock.
    taken: (Timestamp, u64),
    pub(crate) buffer: WriteBuffer,
    pub(crate) spilled: Spilled,
    pub(crate) reads: ReadSet,
    validated: Validated,
    /// Above READ COMMITTED: the keys that claims found free after the snapshot, and when (X13).
    late_claims: KeyMap<Timestamp>,
    ahead: ReadAhead,
    batches: Batches,
    prefetch: Option<Box<Prefetch>>,
    /// Asked for (X3), and the strongest mode granted.
    pub(crate) locks: KeyMap<Option<LockMode>>,
    /// Rows that were read under KEY SHARE below SERIALIZABLE (X11).
    pub(crate) key_shared: BTreeSet<Key>,
    pub(crate) undo: UndoLog,
    found_newer: bool,
    awaited_deleter: bool,
    /// The last row that another transaction held or had just changed.
    pub(crate) contended: Option<Key>,
    pub(crate) announced: LockAhead,
    /// The weakest mode in which a span holds rows that may have been changed (LA3).
    pub(crate) escalated: Option<LockMode>,
    failed: Option<Error>,
    /// `failed` is the conflict of a read or a lock, which a rollback to a savepoint undoes.
    read_conflicted: bool,
    /// The first read waits until the clock shows this ([`Snapshot::Settled`]).
    not_before: Option<Timestamp>,
    /// Its writes, if they went ahead of the commit.
    pub(crate) staged: Option<Staged>,
    /// Bytes of keys and values in them.
    pub(crate) staged_bytes: usize,
    /// Of a block that may have to queue.
    pub(crate) permits: Option<Permits>,
    /// Its first write is an edit (R46).
    pub(crate) has_edit: bool,
    /// X7.
    memory: Account,
}

/// A snapshot of the present, and the end of its uncertainty window.
fn present(coordinator: &Coordinator, options: &TxnOptions) -> (Timestamp, Timestamp) {
    let clock = &coordinator.clock;
    let behind_us = clock.behind_max_us();
    // R25: the clock was told of every commit this node acknowledged, so now is above them.
    let now = clock.now();
    let (ts, uncertain_to) = match options.external {
        // R24: above everything that was acknowledged to external transactions.
        Some(_) => {
            let latest = now.max(clock.latest());
            (latest, latest)
        }
        None => (now, coordinator.uncertain_to(now)),
    };
    (ts, uncertain_to.plus_micros(behind_us))
}

fn new_account(coordinator: &Coordinator, options: &TxnOptions) -> Account {
    match &options.memory {
        Some(gauge) => coordinator.config.memory.account_in(gauge),
        None => coordinator.config.memory.account(),
    }
}

fn empty_read_set(coordinator: &Coordinator) -> ReadSet {
    ReadSet::with_bound(READ_SET_BYTES_MAX.min(coordinator.config.memory.share() / 4))
}

impl Txn {
    pub(crate) fn new(coordinator: Arc<Coordinator>, options: TxnOptions) -> Txn {
        let clock_is_set = coordinator.clock.is_set();
        let taken_ns = coordinator.clock.monotonic_ns();
        let (mut not_before, mut failed) = (None, None);
        let (read_ts, uncertain_to) = match options.snapshot {
            Snapshot::Now => present(&coordinator, &options),
            Snapshot::At(ts) => {
                let now = coordinator.clock.now();
                // Of another node's clock, maybe: then it is past soon.
                not_before = (ts > now).then_some(ts);
                if ts > coordinator.uncertain_to(now) {
                    failed = Some(Error::Internal(format!("a snapshot at {ts}, which is in the future")));
                }
                (ts, ts)
            }
            Snapshot::Settled => {
                let now = coordinator.clock.now();
                let settled = coordinator.uncertain_to(now);
                not_before = (settled > now).then_some(settled);
                (settled, settled)
            }
        };
        // H7: until then `now` is only the highest timestamp in this node's logs, and a snapshot there would
        // be stale.
        if !clock_is_set {
            failed =
                Some(Error::Unavailable("this node's clock was not compared with the others yet".into()));
        }
        let mut options = TxnOptions { read_only: options.refuses_writes(), ..options };
        if matches!(options.snapshot, Snapshot::At(_)) {
            options.external = None;
        }
        let id = coordinator.new_txn_id();
        let queues =
            options.interactive && options.isolation == Isolation::Serializable && !options.read_only;
        Txn {
            id,
            permits: queues.then(|| Permits::new(coordinator.clone(), id)),
            memory: new_account(&coordinator, &options),
            reads: empty_read_set(&coordinator),
            staged: None,
            staged_bytes: 0,
            has_edit: false,
            uncertain_to,
            observed: Timestamp::MIN,
            is_unused: true,
            owes_observation: false,
            found_newer: false,
            awaited_deleter: false,
            coordinator,
            options,
            read_ts,
            statement_ts: read_ts,
            taken: (read_ts, taken_ns),
            buffer: WriteBuffer::default(),
            spilled: Spilled::default(),
            escalated: None,
            validated: Validated::since(read_ts),
            late_claims: KeyMap::default(),
            ahead: ReadAhead::default(),
            batches: Batches::default(),
            prefetch: None,
            locks: KeyMap::default(),
            key_shared: BTreeSet::new(),
            undo: UndoLog::default(),
            contended: None,
            announced: LockAhead::default(),
            failed,
            read_conflicted: false,
            not_before,
        }
    }

    /// A new snapshot for a statement, and the end of its uncertainty window.
    pub(crate) fn now(&self) -> (Timestamp, Timestamp) {
        present(&self.coordinator, &self.options)
    }

    /// Before a write.
    fn make_room(&mut self) -> Result<(), Error> {
        if self.options.read_only {
            return Err(Error::ReadOnly);
        }
        let config = &self.coordinator.config;
        if self.buffer.memory_bytes() > config.staging.spill_bytes.min(config.memory.share() / 8) {
            self.spill()?;
        }
        Ok(())
    }

    fn take_snapshot(&mut self) {
        let taken_ns = self.coordinator.clock.monotonic_ns();
        (self.read_ts, self.uncertain_to) = self.now();
        self.taken = (self.read_ts, taken_ns);
        self.statement_ts = self.read_ts;
        (self.observed, self.is_unused) = (Timestamp::MIN, true);
        if self.buffer.is_empty() && self.locks.is_empty() {
            self.validated = Validated::since(self.read_ts);
        }
    }

    /// OB1.
    async fn observe_clocks(&mut self) {
        let observation = self.coordinator.client.observe().await;
        let snapshot = observation.snapshot.max(self.read_ts);
        if self.is_unused {
            // The window keeps its end: what was acknowledged before the round began lies below that.
            (self.read_ts, self.statement_ts) = (snapshot, snapshot);
            self.uncertain_to = self.uncertain_to.max(snapshot);
        } else if self.move_up(snapshot).await.is_err() {
            // A lock was lost. The snapshot keeps its window.
            return;
        }
        (self.observed, self.is_unused) = (observation.at, false);
        if bank::has("window-cut-anew") {
            self.observed = Timestamp::MIN;
        } else if observation.is_complete {
            self.uncertain_to = self.read_ts;
        }
    }

    /// X8. Every answer of a leaseholder has brought its clock along.
    fn check_leap(&self) -> Result<(), Error> {
        let clock = &self.coordinator.clock;
        let (taken, taken_ns) = self.taken;
        let ahead_us = clock.last().micros().saturating_sub(taken.micros());
        let alone = clock.is_exact() || self.coordinator.config.uncertainty.is_zero();
        if ahead_us <= LEAP_MAX_US || alone || matches!(self.options.snapshot, Snapshot::At(_)) {
            return Ok(());
        }
        let passed_us = clock.monotonic_ns().saturating_sub(taken_ns) / 1_000;
        // Wall clocks are corrected meanwhile.
        if ahead_us <= passed_us + passed_us / 50 + LEAP_MAX_US {
            return Ok(());
        }
        Err(Error::Serialization(
            "this node's time was behind the cluster's when the snapshot was taken".into(),
        ))
    }

    /// R24: an answer of an external transaction leaves only when everything in it lies certainly in the
    /// past: who begins after the answer was heard reads above it.
    async fn seen(&self, newest: Timestamp) -> Result<(), Error> {
        self.check_leap()?;
        if let Some(waits) = &self.options.external
            && !bank::has("external-readers-do-not-wait")
        {
            waits.add_read(self.coordinator.wait_past(newest).await.map_err(Error::Unavailable)?);
        }
        Ok(())
    }

    fn above_read_committed(&self) -> bool {
        self.options.isolation != Isolation::ReadCommitted
    }

    /// A read-only transaction writes and locks nothing, and without a window its timestamp never moves (R8):
    /// nobody will ask what it has read.
    fn tracks_reads(&self) -> bool {
        !self.options.read_only || self.uncertain_to > self.read_ts
    }

    /// R45.
    fn validates_columns(&self) -> bool {
        self.options.isolation == Isolation::Serializable && self.tracks_reads()
    }

    fn who(&self, ts: Timestamp, uncertain_to: Timestamp) -> ReadAs {
        ReadAs { txn: self.id, ts, uncertain_to: uncertain_to.max(ts), observed: Timestamp::MIN }
    }

    fn at_snapshot(&self) -> ReadAs {
        ReadAs { observed: self.observed, ..self.who(self.read_ts, self.uncertain_to) }
    }

    /// An operation begins: a read that was abandoned before it goes into V (R7). At READ COMMITTED V holds
    /// locked rows only, and an unanswered read tells the writer nothing.
    fn fold_abandoned(&mut self) {
        if self.above_read_committed() {
            self.reads.keep_abandoned(self.read_ts);
        } else {
            self.reads.forget_pending();
        }
    }

    async fn start(&mut self) -> Result<(), Error> {
        self.fold_abandoned();
        self.is_unused = false;
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        if let Some(ts) = self.not_before {
            self.coordinator.wait_physical(ts).await;
            self.not_before = None;
        }
        if self.spilled.merge_is_due()
            && let Some(space) = self.coordinator.config.temp.clone()
        {
            let merged = Box::pin(self.spilled.merge(&space)).await;
            merged.map_err(|e| self.fail(e))?;
        }
        Ok(())
    }

    /// Moves the buffer to a temporary file, if there can be one and the commit can be staged.
    pub(crate) fn spill(&mut self) -> Result<(), Error> {
        let config = &self.coordinator.config;
        let Some(space) = config.temp.as_ref().filter(|_| config.version.has(version::STAGING)) else {
            return Ok(());
        };
        self.spilled.spill(space, &mut self.buffer, &mut self.reads).inspect_err(|e| {
            (self.failed, self.read_conflicted) = (Some(e.clone()), false);
            self.spilled = Spilled::default();
        })
    }

    /// Its own write of a key; `Some(None)` is a deletion.
    fn own(&mut self, key: &[u8]) -> Result<Option<Option<Value>>, Error> {
        match self.buffer.get(key) {
            Some(own) => Ok(Some(own.clone())),
            None => self.spilled.get(key, self.buffer.visible()),
        }
    }

    /// Of a row that it has written. A new one nobody else can lock; one that was changed is locked, perhaps
    /// not so strongly. The keys that a large transaction frees are locked before they are written.
    fn may_need_lock(&self, key: &[u8], mode: LockMode) -> bool {
        self.locks.contains_key(key)
            || mode < LockMode::Delete && self.escalated.is_some_and(|held| held < mode)
    }

    /// Validates reads that were spilled (SP2).
    async fn validate_in_steps(
        &self,
        reads: impl Iterator<Item = Result<Option<ReadSpan>, Error>>,
        to: Timestamp,
    ) -> Result<(), Error> {
        let mut reads = reads.peekable();
        while reads.peek().is_some() {
            let spans =
                reads.by_ref().take(STEP_ENTRIES).filter_map(Result::transpose).collect::<Result<_, _>>()?;
            self.coordinator.validate(self.id, spans, to).await.map_err(not_committed)?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// X4.
    fn fail(&mut self, error: Error) -> Error {
        let harmless = matches!(
            error,
            Error::ReadOnly | Error::TooLarge(_) | Error::LockTimeout(_) | Error::OutOfMemory(_)
        );
        if !harmless && self.failed.is_none() {
            self.read_conflicted = matches!(error, Error::Serialization(_) | Error::Deadlock);
            self.failed = Some(error.clone());
            if let Some(permits) = &mut self.permits {
                permits.ended(Some(&error));
            }
        }
        error
    }

    /// X7.
    fn count(&mut self) -> Result<(), Error> {
        let now = self.buffer.memory_bytes()
            + self.spilled.memory_bytes()
            + self.reads.memory_bytes()
            + self.undo.memory_bytes()
            + self.late_claims.len() * CLAIM_BYTES
            + (self.locks.len() + self.key_shared.len()) * LOCK_BYTES;
        let held = self.memory.held();
        if now <= held {
            self.memory.shrink(held - now);
            return Ok(());
        }
        self.memory.grow(now - held).map_err(Error::OutOfMemory)
    }

    /// R5: T moves up to `to`; what was read before is validated up to it. The read under way is not part of
    /// that: nobody has seen its answer.
    pub(crate) async fn move_up(&mut self, to: Timestamp) -> Result<(), Error> {
        if to <= self.read_ts {
            return Ok(());
        }
        self.coordinator.metrics.moved_up.increment(1);
        self.coordinator.clock.update(to);
        let from = if self.above_read_committed() { Timestamp::MIN } else { self.statement_ts };
        let mut spans = self.reads.stale(from, to);
        spans.retain(|_| !bank::has("moved-up-without-validation"));
        self.skip_written_rows(&mut spans);
        let validated = match self.reads.has_columns() && !bank::has("moved-up-without-validation") {
            true => Box::pin(self.validate_with_columns(spans, to)).await,
            false => self.coordinator.validate_steps(self.id, self.reads.in_steps(spans), to).await,
        };
        if let Err(e) = validated {
            self.coordinator.metrics.moved_up_failed.increment(1);
            return Err(not_committed(e));
        }
        if !self.spilled.is_empty() {
            Box::pin(self.validate_in_steps(self.spilled.reads(from)?, to)).await?;
        }
        if self.above_read_committed() {
            self.reads.validated(to);
        } else {
            self.reads.validated_from(self.statement_ts, to);
        }
        self.read_ts = to;
        Ok(())
    }

    /// Validates these spans and the reads by column. If it fails, all are known as far as before (X2).
    async fn validate_with_columns(&self, spans: Vec<ReadSpan>, to: Timestamp) -> Result<(), api::Error> {
        let mut comparison = Comparison::new(&self.coordinator, self.reads.columns_but(|_| false));
        let steps = |mut more: Vec<ReadSpan>| {
            more.extend_from_slice(&spans);
            self.reads.in_steps(more)
        };
        comparison.validate(&self.coordinator, (self.id, to), steps, false).await
    }

    async fn get_columns_at(&mut self, key: &[u8], columns: Columns) -> Result<Option<Value>, Error> {
        if let Some(own) = self.own(key)? {
            return Ok(own);
        }
        self.reads.begin(KeyRange::point(key)); // X1
        let (seen, at) = self.read_at_snapshot(key).await?;
        self.reads.columns_of_point(key, at, columns);
        // When an absent row was deleted is not told.
        self.seen(seen.as_ref().map_or(at, |s| s.ts)).await?;
        Ok(seen.map(|s| s.value))
    }

    fn scan_validated<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
        columns: Option<Columns>,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        Box::pin(async move {
            self.start().await?;
            self.wait_for_permit(&range.start, false).await;
            self.scan_at(range, options, true, columns).await.map_err(|e| self.fail(e))
        })
    }

    async fn get_at(
        &mut self,
        key: &[u8],
        mode: Option<LockMode>,
        only_if: LockIf,
        wait_max: Duration,
    ) -> Result<Option<Value>, Error> {
        if mode.is_none() && self.is_checked_entry(key) {
            return Box::pin(self.scan_entry(key, true)).await;
        }
        if let Some(own) = self.own(key)? {
            if let Some(mode) = mode
                && self.may_need_lock(key, mode)
                && (wait_max.is_zero() || !self.lock_ahead(key, mode).await)
            {
                self.lock_within(key, mode, wait_max).await?;
            }
            return Ok(own);
        }
        if let Some(mode) = mode {
            return self.get_locked(key, mode, only_if, wait_max).await;
        }
        let tracked = self.tracks_reads();
        if tracked {
            self.reads.begin(KeyRange::point(key)); // X1
        }
        let (seen, at) = self.read_at_snapshot(key).await?;
        if tracked {
            self.reads.point(key, at, false);
        }
        // When an absent row was deleted is not told.
        self.seen(seen.as_ref().map_or(at, |s| s.ts)).await?;
        Ok(seen.map(|s| s.value))
    }

    /// The mode of a lock, among those that the cluster's version has.
    fn mode(&self, lock: Lock) -> Option<LockMode> {
        let is_mistaken = lock == Lock::NoKeyUpdate && bank::has("locker-counts-as-writer");
        let mode = if is_mistaken { LockMode::Write } else { lock.mode()? };
        Some(if self.coordinator.config.version.has(version::CONCURRENCY) { mode } else { mode.unwritten() })
    }

    /// As [`Txn::start`], for an operation on one key.
    async fn start_on_key(&mut self, lock: Lock) -> Result<(), Error> {
        self.start().await?;
        self.count()?;
        (self.found_newer, self.awaited_deleter) = (false, false);
        if lock != Lock::None && self.options.read_only { Err(Error::ReadOnly) } else { Ok(()) }
    }

    fn get_if<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
        only_if: LockIf,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            self.start_on_key(lock).await?;
            self.wait_for_permit(key, lock == Lock::None).await;
            let wait_max = self.options.lock_wait_max;
            self.get_at(key, self.mode(lock), only_if, wait_max).await.map_err(|e| self.fail(e))
        })
    }

    /// The row at the snapshot, if a scan that was or is now made for its neighbours as well can say.
    async fn read_ahead(&mut self, key: &[u8]) -> Option<Option<Seen>> {
        if let known @ Some(_) = self.ahead.get(key, self.read_ts) {
            return known;
        }
        self.fill_window(key, 1).await?;
        self.ahead.get(key, self.read_ts)
    }

    /// Reads at least so many rows ahead from a key, if that is worth it.
    async fn fill_window(&mut self, key: &[u8], rows_min: usize) -> Option<()> {
        let (range, rows) = self.ahead.plan(key, self.coordinator.config.staging.read_ahead_after())?;
        let (who, rows) = (self.at_snapshot(), rows.max(rows_min));
        // An error may be about another row. If it is about a wanted one, its own read meets it too.
        let page =
            self.coordinator.client.scan(who, &range, false, rows, read_ahead::PAGE_BYTES_MAX).await.ok()?;
        self.ahead.fill(&range, self.read_ts, page);
        Some(())
    }

    async fn read_at_snapshot(&mut self, key: &[u8]) -> Result<(Option<Seen>, Timestamp), Error> {
        if let Some(seen) = self.batches.get(self.at_snapshot(), key) {
            return Ok((seen, self.read_ts));
        }
        if let Some(seen) = self.read_ahead(key).await {
            return Ok((seen, self.read_ts));
        }
        for _ in 0..MOVES_MAX {
            let who = self.at_snapshot();
            let client = &self.coordinator.client;
            match client.get(who, key).await {
                Ok(seen) => return Ok((seen, self.read_ts)),
                Err(api::Error::Uncertain(ts)) => self.move_up(ts.max(self.read_ts.next())).await?,
                Err(api::Error::NotServed(_) | api::Error::NotLeader { .. } | api::Error::Ambiguous(_)) => {
                    match self.coordinator.attempts(|| client.get(who, key), || false).await {
                        Ok(seen) => return Ok((seen, self.read_ts)),
                        Err(api::Error::Uncertain(ts)) => self.move_up(ts.max(self.read_ts.next())).await?,
                        Err(e) => return Err(not_committed(e)),
                    }
                }
                Err(e) => return Err(not_committed(e)),
            }
        }
        Err(Error::Serialization("the row changed again and again while it was read".into()))
    }

    async fn peek_at(&mut self, key: &[u8]) -> Result<Option<Value>, Error> {
        if self.is_checked_entry(key) {
            return Box::pin(self.scan_entry(key, false)).await;
        }
        if let Some(own) = self.own(key)? {
            return Ok(own);
        }
        Ok(self.read_at_snapshot(key).await?.0.map(|s| s.value))
    }

    /// The error that ended this transaction before COMMIT, if one did.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.failed.clone()
    }

    /// X3: the keys, in order, for whoever unlocks them.
    pub(crate) fn take_locks(&mut self) -> impl Iterator<Item = Key> + use<> {
        std::mem::take(&mut self.locks).into_entries().map(|(key, _)| key)
    }

    /// X3: gives back what is still locked.
    fn unlock_all(&mut self) {
        if !self.locks.is_empty() {
            let keys: Vec<Key> = self.take_locks().collect();
            unlock(&*self.coordinator.client, self.id, &keys);
        }
    }
}

impl Drop for Txn {
    fn drop(&mut self) {
        self.unlock_all();
    }
}

impl KvTxn for Txn {
    fn id(&self) -> TxnId {
        self.id
    }

    fn read_ts(&self) -> Timestamp {
        self.read_ts
    }

    fn begin_statement(&mut self) {
        self.fold_abandoned();
        if !self.above_read_committed() && self.options.snapshot == Snapshot::Now {
            self.take_snapshot();
        }
    }

    fn observe(&mut self) -> BoxFuture<'_, ()> {
        let has_window = self.uncertain_to > self.read_ts && self.options.external.is_none();
        let is_due = std::mem::take(&mut self.owes_observation) && self.buffer.is_empty() || self.is_unused;
        match is_due && has_window && self.coordinator.config.version.has(version::CONCURRENCY) {
            true => Box::pin(self.observe_clocks()),
            false => Box::pin(std::future::ready(())),
        }
    }

    fn postpone_observation(&mut self) {
        // Once it has written, the snapshot cannot simply be taken anew.
        self.owes_observation |=
            std::mem::take(&mut self.is_unused) && !bank::has("observation-never-made-up");
    }

    fn statement(&self) -> StatementSnapshot {
        StatementSnapshot {
            read_ts: self.read_ts,
            uncertain_to: self.uncertain_to(),
            observed: self.observed,
        }
    }

    fn resume_statement(&mut self, snapshot: StatementSnapshot) {
        if !self.above_read_committed() {
            let StatementSnapshot { read_ts, uncertain_to, observed } = snapshot;
            (self.read_ts, self.statement_ts, self.uncertain_to) = (read_ts, read_ts, uncertain_to);
            (self.observed, self.is_unused) = (observed, false);
        }
    }

    fn isolation(&self) -> Isolation {
        self.options.isolation
    }

    fn has_version(&self, version: u32) -> bool {
        self.coordinator.config.version.has(version)
    }

    fn found_newer(&self) -> bool {
        self.found_newer
    }

    fn awaited_deleter(&self) -> bool {
        self.awaited_deleter && !bank::has("waiter-takes-a-refilled-key")
    }

    fn holds_lock(&self, key: &[u8]) -> bool {
        self.escalated.is_some() || self.held(key).is_some()
    }

    fn refresh(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.start().await?;
            self.begin_statement();
            if self.above_read_committed() {
                if self.options.read_only {
                    return Err(Error::Serialization("a read-only snapshot cannot advance".into()));
                }
                let (now, uncertain_to) = self.now();
                self.move_up(now).await.map_err(|e| self.fail(e))?;
                (self.uncertain_to, self.observed) = (uncertain_to, Timestamp::MIN);
            }
            Ok(())
        })
    }

    fn restart(&mut self, isolation: Isolation) {
        (self.buffer, self.spilled, self.ahead, self.announced) = Default::default();
        (self.key_shared, self.late_claims, self.undo, self.batches) = Default::default();
        self.reads = empty_read_set(&self.coordinator);
        self.options.isolation = isolation;
        self.take_snapshot();
    }

    fn uncertain_to(&self) -> Timestamp {
        self.uncertain_to.max(self.read_ts)
    }

    fn cap_uncertainty(&mut self, to: Timestamp) {
        self.uncertain_to = self.uncertain_to.min(to).max(self.read_ts);
    }

    fn hold_snapshot(&mut self) {
        self.permits = None;
    }

    fn set_max_ts(&mut self, max_ts: Timestamp) {
        self.options.max_ts = max_ts;
    }

    fn get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        self.get_if(key, lock, LockIf::Always)
    }

    fn get_columns<'a>(
        &'a mut self,
        key: &'a [u8],
        columns: Columns,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        if !self.validates_columns() {
            return self.get_if(key, Lock::None, LockIf::Always);
        }
        Box::pin(async move {
            self.start_on_key(Lock::None).await?;
            self.wait_for_permit(key, true).await;
            self.get_columns_at(key, columns).await.map_err(|e| self.fail(e))
        })
    }

    fn lock_row<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        // At SERIALIZABLE the absence is validated, and waiting for who inserts the row saves a conflict.
        let is_serializable = self.options.isolation == Isolation::Serializable;
        self.get_if(key, lock, if is_serializable { LockIf::Always } else { LockIf::Present })
    }

    fn get_newest<'a>(
        &'a mut self,
        key: &'a [u8],
        lock: Lock,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            self.start_on_key(lock).await?;
            self.get_newest_at(key, self.mode(lock)).await.map_err(|e| self.fail(e))
        })
    }

    fn claim<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Claim, Error>> {
        Box::pin(async move {
            self.start_on_key(Lock::Exclusive).await?;
            self.wait_for_permit(key, false).await;
            self.claim_at(key).await.map_err(|e| self.fail(e))
        })
    }

    fn try_get<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            self.start_on_key(lock).await?;
            self.get_at(key, self.mode(lock), LockIf::Present, Duration::ZERO).await.map_err(|e| self.fail(e))
        })
    }

    fn deletions<'a>(
        &'a mut self,
        range: &'a KeyRange,
        after: Timestamp,
    ) -> BoxFuture<'a, Result<Vec<(Key, Timestamp)>, Error>> {
        Box::pin(async move {
            self.start().await?;
            self.deletions_after(range, after).await.map_err(|e| self.fail(e))
        })
    }

    fn peek<'a>(&'a mut self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            self.start().await?;
            self.peek_at(key).await.map_err(|e| self.fail(e))
        })
    }

    fn scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        self.scan_validated(range, options, None)
    }

    fn scan_columns<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
        columns: Columns,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        let columns = self.validates_columns().then_some(columns);
        self.scan_validated(range, options, columns)
    }

    fn peek_scan<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<Page, Error>> {
        Box::pin(async move {
            self.start().await?;
            self.scan_at(range, options, false, None).await.map_err(|e| self.fail(e))
        })
    }

    fn peek_scan_newest<'a>(
        &'a mut self,
        range: &'a KeyRange,
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Page, Timestamp), Error>> {
        Box::pin(async move {
            self.start().await?;
            self.scan_newest(range, options).await.map_err(|e| self.fail(e))
        })
    }

    fn peek_each_newest<'a>(
        &'a mut self,
        ranges: &'a [KeyRange],
        options: ScanOptions,
    ) -> BoxFuture<'a, Result<(Vec<Page>, Timestamp), Error>> {
        Box::pin(async move { self.scan_each_newest(ranges, options).await.map_err(|e| self.fail(e)) })
    }

    fn lock_and_list<'a>(
        &'a mut self,
        key: &'a [u8],
        range: &'a KeyRange,
    ) -> BoxFuture<'a, Result<Vec<Key>, Error>> {
        Box::pin(async move { self.lock_among(key, range).await.map_err(|e| self.fail(e)) })
    }

    fn compute(&self, range: KeyRange, program: Bytes) -> BoxFuture<'static, Option<Offer>> {
        Box::pin(self.offer(range, program))
    }

    fn accept<'a>(
        &'a mut self,
        offer: &'a Offer,
        columns: Option<Columns>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let columns = columns.filter(|_| self.validates_columns());
        Box::pin(self.take_offer(offer, columns))
    }

    fn announce_reads<'a>(
        &'a mut self,
        keys: &'a [Key],
        ranges: &'a [KeyRange],
        options: ScanOptions,
    ) -> BoxFuture<'a, ()> {
        if self.failed.is_some() || self.not_before.is_some() || !self.has_version(version::BATCHED_LOOKUPS) {
            return Box::pin(std::future::ready(()));
        }
        let (who, memory) = (self.at_snapshot(), new_account(&self.coordinator, &self.options));
        Box::pin(self.batches.fetch(&*self.coordinator.client, who, keys, ranges, options, memory))
    }

    fn announce_locks(&mut self, mut keys: Vec<Key>, lock: Lock) {
        // Rows under KEY SHARE may have changed since they were read: `get_at` must see that lock.
        keys.truncate(
            keys.iter()
                .take_while(|key| {
                    lock == Lock::KeyShare || self.locks.get(key) != Some(&Some(LockMode::KeyShare))
                })
                .count(),
        );
        self.announced = LockAhead::new(keys, self.mode(lock));
    }

    fn queue_for<'a>(&'a mut self, key: &'a [u8], lock: Lock) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.start_on_key(lock).await?;
            let Some(mode) = self.mode(lock) else { return Ok(()) };
            if self.own(key)?.is_some() && !self.may_need_lock(key, mode) {
                return Ok(());
            }
            self.lock(key, mode).await.map_err(|e| self.fail(e))
        })
    }

    fn depend_on(&mut self, range: KeyRange) -> Result<(), Error> {
        if self.tracks_reads() {
            self.reads.span(range, self.read_ts);
        }
        self.count()
    }

    fn pin_since(&mut self, range: KeyRange, since: Timestamp) -> Result<(), Error> {
        if self.reads.pin(range.clone(), since) {
            self.undo.pin(range);
        }
        self.count()
    }

    fn set_lock_wait_max(&mut self, wait_max: Duration) -> Duration {
        std::mem::replace(&mut self.options.lock_wait_max, wait_max)
    }

    fn journal(&mut self, key: &dyn Fn() -> Key, entry: &[u8]) -> Result<(), Error> {
        self.make_room()?;
        self.buffer.journal(key, entry);
        self.count()
    }

    fn label_journal(&mut self, label: Bytes) {
        self.buffer.label_journal(label);
    }

    fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        self.make_room()?;
        self.note_write(&key);
        self.buffer.put(key, value)?;
        self.count()
    }

    fn put_entry(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        // Whoever wrote the entry last held the row's lock, and has committed below the clock.
        if !self.is_serializable() && self.reads.seen(&key).is_some() {
            self.reads.point(&key, self.coordinator.clock.last(), false);
        } else if !self.above_read_committed() && self.buffer.is_marked() {
            // A cursor or a calling statement may yet read it at an older snapshot, with this write hidden.
            // Until then the write is blind, because an index build writes entries without their rows' locks.
            self.reads.floor(&key, self.coordinator.clock.last());
        }
        self.put(key, value)
    }

    fn takes_edit(&self, key: &[u8]) -> bool {
        self.has_version(version::EDITS) && self.coordinator.client.is_remote(key)
    }

    fn put_edit(&mut self, key: Key, edit: Bytes) -> Result<(), Error> {
        self.has_edit = true;
        self.put(key, Some(edit))
    }

    fn has_written(&mut self, key: &[u8], since: Savepoint) -> Result<bool, Error> {
        match self.buffer.last_write(key) {
            Some(number) => Ok(number > since.writes),
            None => self.spilled.has_written(key, since.writes),
        }
    }

    fn buffered_bytes(&self) -> usize {
        if self.buffer.is_empty() { self.staged_bytes } else { self.buffer.bytes() + self.spilled.bytes }
    }

    fn mark(&mut self) -> Savepoint {
        Savepoint { locks: usize::MAX, ..self.buffer.savepoint() }
    }

    fn savepoint(&mut self) -> Savepoint {
        Savepoint { locks: self.undo.mark(), ..self.buffer.savepoint() }
    }

    fn rollback_to(&mut self, savepoint: Savepoint) {
        self.fold_abandoned();
        // X2 holds: the snapshot moves only after its validation has succeeded.
        if std::mem::take(&mut self.read_conflicted) {
            self.failed = None;
        }
        self.announced = LockAhead::default();
        self.buffer.rollback_to(savepoint);
        self.spilled.rollback_to(savepoint.writes);
        self.undo_locks(savepoint.locks);
    }

    fn release(&mut self, key: &[u8]) {
        self.reads.take(key);
        self.key_shared.remove(key);
        self.late_claims.remove(key);
        self.restore_lock(key, None);
    }

    fn downgrade(&mut self, key: &[u8], to: fn(LockMode) -> LockMode) {
        if let Some(held) = self.held(key).filter(|held| to(*held) < *held) {
            self.give_back(key, Some(to(held)));
        }
    }

    fn hide(&mut self, since: Savepoint) {
        self.buffer.hide(since);
    }

    fn show(&mut self) {
        self.buffer.show();
    }

    fn stage(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.start().await?;
            self.buffer.seal_journal(!self.spilled.is_empty());
            // If this is dropped, some writes are gone.
            self.failed =
                Some(Error::Unavailable("the transaction was given up while it wrote its rows".into()));
            let result = stage_if_large(self).await;
            self.failed = result.clone().err();
            result
        })
    }

    fn commit(mut self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, Error>> {
        self.buffer.seal_journal(!self.spilled.is_empty());
        if let Some(permits) = self.permits.take() {
            return permits.commit(self);
        }
        self.fold_abandoned();
        if let Some(error) = self.failure() {
            return Box::pin(std::future::ready(Err(error)));
        }
        let has_one_write = self.buffer.visible() == 1 && self.buffer.rows() == 1;
        if self.has_edit && !(has_one_write && self.reads.is_empty() && self.locks.is_empty()) {
            let error = Error::Serialization("an edit is not all that its transaction does".into());
            return Box::pin(std::future::ready(Err(error)));
        }
        if self.reads.joins() > 0 {
            self.coordinator.metrics.widened.increment(self.reads.joins());
        }
        if self.buffer.is_empty()
            && self.staged.is_none()
            && !self.locks.iter().any(|(_, mode)| mode.is_some())
        {
            return Box::pin(std::future::ready(Ok(self.read_ts))); // R8
        }
        crate::commit::commit(self)
    }

    fn rollback(self: Box<Self>) {}
}
