//! A transaction's row locks (X3), its reads under them, and its claims of unique keys.
//!
//! A row that has not changed since the snapshot comes with its lock (LA2). For any other the lock brings
//! the newest version, or a second request reads it. The level decides what follows:
//!
//! | level | the row has changed since the snapshot |
//! |---|---|
//! | READ COMMITTED | its newest version is read, at a timestamp of its own |
//! | REPEATABLE READ | the first writer has won, and the read fails |
//! | SERIALIZABLE | the snapshot moves up, if all earlier reads still hold (R5) |
//!
//! Invariants
//!   X10  A claim answers `Free` only while it holds the key's strongest lock, and only after a read at or
//!        above all commits of earlier holders. So claims of one key wait for each other. The key's write is
//!        validated from that read, in case the lock is lost (T13). A transaction with very many locks
//!        (LA3) takes no more for claims, and has only that validation.
//!   X11  Below SERIALIZABLE, KEY SHARE promises only that the row stays. COMMIT reads the row again.
//!   X12  At SERIALIZABLE, a snapshot that moves skips the rows that the transaction has locked and written for
//!        good. Their writes keep the `seen` that they had, so COMMIT fails if such a lock was lost (R11.5).

use std::time::Duration;

use isochrone_base::{Key, KeyRange, Timestamp, Value, bank, version};
use isochrone_kv::{Claim, Conflict, Error, Isolation, Lock};
use isochrone_shard::api::{self, BoxFuture, LockIf, LockMode, LockedRow, ReadAs, ReadSpan, Seen};

use super::{LOCKS_MAX, MOVES_MAX, Txn};
use crate::coordinator::not_committed;

/// X12 is for transactions with at most so many reads to validate.
const SKIPPING_READS_MAX: usize = 256;

/// A row, and the timestamp at which it was read.
type Read = (Option<Seen>, Timestamp);

/// What is known of a row when the request for its lock has ended.
enum Granted {
    /// Its newest version, which is not above the timestamp of the request.
    Row(Option<Seen>),
    /// It has no version above that timestamp.
    Unchanged,
    /// Somebody else held it or has changed it. Its newest version may have come with the lock.
    Waited(Option<Read>),
    /// No request was needed.
    Already,
}

impl Txn {
    pub(super) fn is_serializable(&self) -> bool {
        self.options.isolation == Isolation::Serializable
    }

    /// The mode in which a key is held, not counting a lock that was only taken ahead.
    pub(super) fn held(&self, key: &[u8]) -> Option<LockMode> {
        self.announced.held_before(key).unwrap_or_else(|| *self.locks.get(key)?)
    }

    /// Locks a row that the transaction has not written, and reads it.
    pub(super) async fn get_locked(
        &mut self,
        key: &[u8],
        mode: LockMode,
        only_if: LockIf,
        wait_max: Duration,
    ) -> Result<Option<Value>, Error> {
        self.reads.begin(KeyRange::point(key)); // X1
        let held = self.held(key);
        let (seen, at) = self.read_locked(key, mode, only_if, wait_max).await?;
        if seen.is_none() && only_if == LockIf::Present {
            self.reads.forget_pending();
            self.give_back(key, held);
        } else if mode == LockMode::KeyShare && !self.is_serializable() && seen.is_some() {
            self.reads.point(key, at, false);
            self.key_shared.insert(key.to_vec()); // X11
        } else {
            self.note_locked_read(key, at);
            // Under KEY SHARE others may have changed the row, which is there still.
            if held == Some(LockMode::KeyShare) && mode > LockMode::KeyShare && seen.is_some() {
                self.reads.relocked(key, at);
            }
        }
        // When an absent row was deleted is not told.
        self.seen(seen.as_ref().map_or(at, |s| s.ts)).await?;
        Ok(seen.map(|s| s.value))
    }

    fn note_locked_read(&mut self, key: &[u8], at: Timestamp) {
        // Rows without a lock of their own are too many to log.
        if self.reads.point(key, at, true) && self.locks.contains_key(key) {
            self.undo.locked_read(key);
        }
    }

    async fn read_locked(
        &mut self,
        key: &[u8],
        mode: LockMode,
        only_if: LockIf,
        wait_max: Duration,
    ) -> Result<Read, Error> {
        let (who, reads) = (self.at_snapshot(), Some(only_if));
        let granted = if !wait_max.is_zero() && self.lock_ahead(key, mode).await {
            Granted::Unchanged
        } else if self.options.isolation == Isolation::RepeatableRead {
            match self.request_lock(who, key, mode, reads, Duration::ZERO).await {
                // A row that has changed already is a conflict, and its holder is not waited for.
                Err(Error::LockTimeout(_)) => {
                    Box::pin(self.read_changed(key, mode, only_if, None)).await?;
                    self.request_lock(self.at_snapshot(), key, mode, reads, wait_max).await?
                }
                granted => granted?,
            }
        } else {
            self.request_lock(who, key, mode, reads, wait_max).await?
        };
        match (granted, self.options.isolation) {
            (Granted::Row(seen), _) => return Ok((seen, self.read_ts)),
            (Granted::Waited(latest), Isolation::Serializable) => {
                self.move_up_after_wait(key, mode, latest.as_ref().map(|(_, at)| *at)).await?;
                if let Some(read) = latest.filter(|(_, at)| *at == self.read_ts) {
                    return Ok(read);
                }
            }
            (Granted::Unchanged, _) | (Granted::Already, Isolation::Serializable) => {}
            (Granted::Waited(latest), _) => {
                return Box::pin(self.read_changed(key, mode, only_if, latest)).await;
            }
            (Granted::Already, _) => return Box::pin(self.read_changed(key, mode, only_if, None)).await,
        }
        self.read_at_snapshot(key).await
    }

    /// Below SERIALIZABLE: a locked row that may have changed since the snapshot.
    async fn read_changed(
        &mut self,
        key: &[u8],
        mode: LockMode,
        only_if: LockIf,
        latest: Option<Read>,
    ) -> Result<Read, Error> {
        let (newest, at) = match latest {
            Some(read) => self.note_newest(read),
            None => self.read_newest(key).await?,
        };
        let is_in_snapshot = |txn: &Txn| newest.as_ref().is_some_and(|seen| seen.ts <= txn.read_ts);
        let takes_newest = !self.above_read_committed();
        let minds_changes = mode > LockMode::KeyShare || self.awaited_deleter;
        if is_in_snapshot(self) || takes_newest && (minds_changes || newest.is_none()) {
            return Ok((newest, at));
        }
        let old = self.read_at_snapshot(key).await?;
        match (&old.0, &newest) {
            // The snapshot has moved, because the change lay in its uncertainty window.
            _ if is_in_snapshot(self) => Ok((newest, at)),
            (Some(_), Some(_)) if mode == LockMode::KeyShare => Ok(old),
            (None, None) => Ok((None, at)),
            _ if takes_newest => Ok((newest, at)),
            (None, Some(_)) if only_if == LockIf::Present => Ok(old),
            (_, Some(_)) => Err(Error::Serialization(Conflict::Updated(key.to_vec()))),
            (_, None) => Err(Error::Serialization(Conflict::Deleted(key.to_vec()))),
        }
    }

    /// The newest version, at a timestamp of its own.
    async fn read_newest(&mut self, key: &[u8]) -> Result<Read, Error> {
        let read = self.at_present(|who| self.coordinator.client.get(who, key)).await?;
        Ok(self.note_newest(read))
    }

    fn note_newest(&mut self, read: Read) -> Read {
        self.found_newer = read.0.as_ref().is_none_or(|seen| seen.ts > self.read_ts);
        read
    }

    /// Runs one read above all that was committed before, and gives the timestamp that it ran at.
    ///
    /// A lock passes on before its holder's commit is acknowledged (R23), so that commit may lie beyond the
    /// uncertainty window. Only the last attempt therefore has a window with an end.
    pub(super) async fn at_present<'a, T>(
        &self,
        read: impl Fn(ReadAs) -> BoxFuture<'a, Result<T, api::Error>>,
    ) -> Result<(T, Timestamp), Error> {
        let (mut ts, uncertain_to) = self.now();
        let mut moves = 0;
        loop {
            moves += 1;
            let is_last = moves > MOVES_MAX || bank::has("next-holder-misses-a-pushed-commit");
            let who = self.who(ts, if is_last { uncertain_to } else { Timestamp::MAX });
            match self.coordinator.attempts(|| read(who), || false).await {
                Ok(answer) => return Ok((answer, ts)),
                // Nothing is uncertain at the end of the window, however often the rows change.
                Err(api::Error::Uncertain(at)) if moves <= MOVES_MAX => {
                    ts = at.max(if moves == MOVES_MAX { uncertain_to } else { self.coordinator.clock.now() });
                    self.coordinator.wait_for(ts).await;
                    self.coordinator.clock.update(ts);
                }
                Err(e) => return Err(not_committed(e)),
            }
        }
    }

    /// Locks a key and reads its newest version, whatever the snapshot is.
    async fn lock_newest(
        &mut self,
        key: &[u8],
        mode: LockMode,
        only_if: LockIf,
        wait_max: Duration,
    ) -> Result<Read, Error> {
        if self.lock_ahead(key, mode).await {
            return self.read_at_snapshot(key).await;
        }
        let (ts, uncertain_to) = self.now();
        match self.request_lock(self.who(ts, uncertain_to), key, mode, Some(only_if), wait_max).await? {
            Granted::Row(seen) => Ok(self.note_newest((seen, ts))),
            Granted::Waited(Some(latest)) => Ok(self.note_newest(latest)),
            _ => self.read_newest(key).await,
        }
    }

    /// Reads a key's newest version when nobody is writing it, and holds its lock if there is none.
    async fn lock_if_absent(&mut self, key: &[u8], mode: LockMode) -> Result<Read, Error> {
        let wait_max = self.options.lock_wait_max;
        match self.lock_newest(key, mode, LockIf::Absent, Duration::ZERO).await {
            Err(Error::LockTimeout(_)) => {}
            read => return read,
        }
        // Only the writer of a row that exists is waited for (RW6).
        if self.coordinator.config.version.has(version::CONCURRENCY)
            && Box::pin(self.read_newest(key)).await?.0.is_some()
        {
            Box::pin(self.request_lock(self.at_snapshot(), key, LockMode::Probe, None, wait_max)).await?;
            let read = Box::pin(self.read_newest(key)).await?;
            if read.0.is_some() {
                return Ok(read);
            }
        }
        Box::pin(self.lock_newest(key, mode, LockIf::Absent, wait_max)).await
    }

    /// See [`isochrone_kv::KvTxn::get_newest`].
    pub(super) async fn get_newest_at(
        &mut self,
        key: &[u8],
        mode: Option<LockMode>,
    ) -> Result<Option<Value>, Error> {
        if self.own(key)?.is_some() {
            return self.get_at(key, mode, LockIf::Always, self.options.lock_wait_max).await;
        }
        let (seen, at) = match mode {
            Some(mode) => self.lock_newest(key, mode, LockIf::Always, self.options.lock_wait_max).await?,
            None => self.read_newest(key).await?,
        };
        if mode > Some(LockMode::KeyShare) {
            self.note_locked_read(key, at);
        }
        self.seen(seen.as_ref().map_or(at, |s| s.ts)).await?;
        Ok(seen.map(|s| s.value))
    }

    /// X10.
    pub(super) async fn claim_at(&mut self, key: &[u8]) -> Result<Claim, Error> {
        let (held, mode) = (self.held(key), self.mode(Lock::Delete).unwrap_or(LockMode::Update));
        match self.own(key)? {
            Some(Some(value)) => return Ok(Claim::Taken { value, after_snapshot: false }),
            Some(None) => return self.lock(key, mode).await.map(|()| Claim::Free),
            None if held == Some(mode) && self.reads.is_claimed(key) => return Ok(Claim::Free),
            None => {}
        }
        // A span would keep all other inserts out of the index.
        let is_load = self.has_many_locks() && self.announced.held_before(key).is_none();
        let unlocked = match is_load || bank::has("claim-takes-no-lock") {
            // A row of the snapshot may have been deleted since.
            true => Some(self.read_at_snapshot(key).await?).filter(|(seen, _)| seen.is_none()),
            false => None,
        };
        let (seen, at) = match unlocked {
            Some(read) => read,
            None => self.lock_if_absent(key, mode).await?,
        };
        self.seen(seen.as_ref().map_or(at, |s| s.ts)).await?;
        let Some(Seen { value, ts }) = seen else {
            // At SERIALIZABLE the snapshot must lack the key too, because other reads of it go there.
            self.note_locked_read(key, if self.is_serializable() { self.read_ts } else { at });
            self.reads.claimed(key);
            self.note_free(key, at);
            return Ok(Claim::Free);
        };
        self.give_back(key, held);
        if ts > self.read_ts
            && (self.is_serializable() || self.above_read_committed() && ts <= self.uncertain_to)
        {
            self.move_up(ts).await?;
        }
        self.check_newest(key, ts).await?;
        if self.is_serializable() {
            self.reads.point(key, self.read_ts, false);
        }
        Ok(Claim::Taken { value, after_snapshot: ts > self.read_ts })
    }

    /// See [`isochrone_kv::KvTxn::lock_and_list`].
    pub(super) async fn lock_among(&mut self, key: &[u8], range: &KeyRange) -> Result<Vec<Key>, Error> {
        self.start_on_key(Lock::Exclusive).await?;
        self.locks.insert(key, None); // X3
        self.undo.lock(key, None);
        let (coordinator, id) = (&self.coordinator, self.id);
        let listed =
            coordinator.attempts(|| coordinator.client.lock_and_list(id, key, range), || false).await;
        let listed = listed.map_err(not_committed)?;
        self.locks.insert(key, Some(LockMode::Update));
        Ok(listed)
    }

    /// Locks a row without reading it.
    pub(super) async fn lock(&mut self, key: &[u8], mode: LockMode) -> Result<(), Error> {
        match self.lock_ahead(key, mode).await {
            true => Ok(()),
            false => self.lock_within(key, mode, self.options.lock_wait_max).await,
        }
    }

    pub(super) async fn lock_within(
        &mut self,
        key: &[u8],
        mode: LockMode,
        wait_max: Duration,
    ) -> Result<(), Error> {
        match self.request_lock(self.at_snapshot(), key, mode, None, wait_max).await? {
            Granted::Waited(_) if self.is_serializable() => self.move_up_after_wait(key, mode, None).await,
            _ => Ok(()),
        }
    }

    /// X12: takes those rows out of what a moving snapshot validates.
    pub(super) fn skip_written_rows(&mut self, stale: &mut Vec<ReadSpan>) {
        if !self.is_serializable() || self.buffer.is_marked() || stale.len() > SKIPPING_READS_MAX {
            return;
        }
        let is_written = |span: &mut ReadSpan| {
            let key = &span.range.start;
            span.range.is_point()
                && self.buffer.last_write(key).is_some()
                && self.locks.get(key) >= Some(&Some(LockMode::NoKeyUpdate))
        };
        for span in stale.extract_if(.., is_written) {
            if !bank::has("skipped-row-counts-as-validated") {
                self.reads.keep_seen(&span.range.start);
            }
        }
    }

    /// R5, last sentence. The snapshot moves to `to`, or else to the present.
    async fn move_up_after_wait(
        &mut self,
        key: &[u8],
        mode: LockMode,
        to: Option<Timestamp>,
    ) -> Result<(), Error> {
        // A load would validate all its rows again for each parent that somebody has changed. COMMIT
        // validates what it reads.
        if mode == LockMode::KeyShare && !self.spilled.is_empty() {
            return Ok(());
        }
        let to = to.unwrap_or_else(|| self.now().0);
        self.move_up(to).await.inspect_err(|_| {
            if let Some(permits) = self.permits.as_mut().filter(|_| self.reads.has_point(key)) {
                permits.lost(key);
            }
        })
    }

    /// With `reads`, the answer may be the row, and then the lock is held only if the condition is met.
    async fn request_lock(
        &mut self,
        who: ReadAs,
        key: &[u8],
        mode: LockMode,
        reads: Option<LockIf>,
        wait_max: Duration,
    ) -> Result<Granted, Error> {
        let held = self.locks.get(key).copied().flatten();
        if mode.is_implied_by(held) {
            return Ok(Granted::Already);
        }
        if self.locks.len() >= LOCKS_MAX {
            self.reads.forget_pending();
            return Err(Error::TooLarge(format!("transaction locks more than {LOCKS_MAX} rows")));
        }
        self.locks.insert(key, held); // X3
        self.undo.lock(key, held);
        let (coordinator, client) = (&self.coordinator, &self.coordinator.client);
        let has = |version| coordinator.config.version.has(version);
        let answer = match reads.filter(|_| has(version::LOCKING_READS)) {
            Some(only_if) => {
                let only_if = if has(version::CONCURRENCY) { only_if } else { LockIf::Always };
                coordinator
                    .attempts(|| client.lock_and_read(who, key, mode, only_if, wait_max), || false)
                    .await
            }
            None => {
                let lock = || client.lock(who.txn, key, mode, who.ts, wait_max);
                coordinator.attempts(lock, || false).await.map(LockedRow::Unread)
            }
        };
        let granted = match answer {
            Ok(LockedRow::Newest(seen)) => Granted::Row(seen),
            Ok(LockedRow::Unread(locked)) if !locked.waited => Granted::Unchanged,
            Ok(waited) => {
                self.contended = Some(key.to_vec());
                let latest;
                (latest, self.awaited_deleter) = match waited {
                    LockedRow::Latest(latest) => (Some((latest.row, latest.at)), latest.awaited_deleter),
                    unread => (None, unread == LockedRow::Awaited),
                };
                Granted::Waited(latest)
            }
            Err(e) => {
                if matches!(e, api::Error::LockTimeout(_)) {
                    // Nothing happened: the row was not read. It stays in `locks`, in case a copy of the
                    // request is granted later.
                    self.reads.forget_pending();
                }
                return Err(not_committed(e));
            }
        };
        if mode != LockMode::Probe {
            self.locks.insert(key, Some(mode.on_top_of(held)));
        }
        Ok(granted)
    }
}
