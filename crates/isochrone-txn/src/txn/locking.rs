//! A transaction's reads under row locks, and its claims of unique keys.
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

use futures_util::future::join;
use isochrone_base::{Key, KeyRange, Timestamp, bank, version};
use isochrone_kv::{Claim, Conflict, Error, Found, Isolation, Lock, Validate};
use isochrone_shard::api::{LockIf, LockMode, ReadAs, ReadSpan, Seen};

use super::Txn;
use super::locks::{Granted, Request, mode_of};

/// X12 is for transactions with at most so many reads to validate.
const SKIPPING_READS_MAX: usize = 256;

/// A committed row, and the timestamp at which it was read. For the rest see [`Found`].
struct Row {
    seen: Option<Seen>,
    at: Timestamp,
    is_newer: bool,
    awaited_deleter: bool,
}

impl Row {
    /// Nothing in it was committed above this. When an absent row was deleted is not told.
    fn newest(&self) -> Timestamp {
        self.seen.as_ref().map_or(self.at, |seen| seen.ts)
    }

    fn found(self) -> Found {
        let awaited_deleter = self.awaited_deleter && !bank::has("waiter-takes-a-refilled-key");
        Found { value: self.seen.map(|seen| seen.value), is_newer: self.is_newer, awaited_deleter }
    }
}

impl Txn {
    /// A request that waits for as long as the transaction allows.
    pub(super) fn lock_request<'a>(
        &self,
        key: &'a [u8],
        mode: LockMode,
        reads: Option<LockIf>,
    ) -> Request<'a> {
        Request { key, mode, reads, wait_max: self.cx.options.lock_wait_max }
    }

    fn row_of_snapshot(&self, seen: Option<Seen>) -> Row {
        Row { seen, at: self.snapshot.ts(), is_newer: false, awaited_deleter: false }
    }

    fn row_of_present(&self, (seen, at): (Option<Seen>, Timestamp)) -> Row {
        let is_newer = seen.as_ref().is_none_or(|seen| seen.ts > self.snapshot.ts());
        Row { seen, at, is_newer, awaited_deleter: false }
    }

    /// Locks a row and reads it.
    pub(super) async fn get_locked(&mut self, request: Request<'_>) -> Result<Found, Error> {
        let Request { key, mode, .. } = request;
        if let Some(mut own) = self.writes.get(key)? {
            match (self.locks.may_need(key, mode), request.wait_max.is_zero()) {
                (false, _) => {}
                (true, true) => self.lock_unread(request, false).await?,
                (true, false) => self.lock(key, mode, true).await?,
            }
            return self.complete(key, own.as_mut()).await.map(|()| own.into());
        }
        self.reads.begin(KeyRange::point(key)); // X1
        let held = self.locks.held(key);
        let row = self.read_locked(request).await?;
        if row.seen.is_none() && request.reads == Some(LockIf::Present) {
            self.reads.forget_pending();
            self.locks.give_back(&self.cx, key, held);
        } else if mode == LockMode::KeyShare && !self.cx.is_serializable() && row.seen.is_some() {
            self.reads.point(key, row.at, false);
            self.locks.key_shared.insert(key.to_vec()); // X11
        } else {
            self.locks.note_read(&mut self.reads, key, row.at);
            // Under KEY SHARE others may have changed the row, which is there still.
            if held == Some(LockMode::KeyShare) && mode > LockMode::KeyShare && row.seen.is_some() {
                self.reads.relocked(key, row.at);
            }
        }
        self.snapshot.before_answer(&self.cx, row.newest()).await?;
        Ok(row.found())
    }

    async fn read_locked(&mut self, request: Request<'_>) -> Result<Row, Error> {
        if self.may_assume(request.key, request.mode) && !request.wait_max.is_zero() {
            return Box::pin(self.read_assumed(request)).await;
        }
        let mut is_newer = false;
        let granted = if !request.wait_max.is_zero() && self.lock_announced(request).await? {
            Granted::Unchanged
        } else if let Some(seen) = self.read_before_lock(request).await {
            self.postpone(request).await.map(|()| Granted::Row(seen))?
        } else if self.cx.options.isolation == Isolation::RepeatableRead {
            match self.request_lock(self.reader(), Request { wait_max: Duration::ZERO, ..request }).await {
                // A row that has changed already is a conflict, and its holder is not waited for.
                Err(Error::LockTimeout(_)) => {
                    is_newer = Box::pin(self.read_changed(request, None, false)).await?.is_newer;
                    self.request_lock(self.reader(), request).await?
                }
                granted => granted?,
            }
        } else {
            self.request_lock(self.reader(), request).await?
        };
        let seen = match (granted, self.cx.options.isolation) {
            (Granted::Row(seen), _) => seen,
            (Granted::Waited { latest, .. }, Isolation::Serializable) => {
                self.move_up_after_wait(request, latest.as_ref().map(|(_, at)| *at)).await?;
                match latest.filter(|(_, at)| *at == self.snapshot.ts()) {
                    Some((seen, _)) => seen,
                    None => self.read_at_snapshot(request.key).await?,
                }
            }
            (Granted::Unchanged, _) | (Granted::Already, Isolation::Serializable) => {
                self.read_at_snapshot(request.key).await?
            }
            (Granted::Waited { latest, awaited_deleter }, _) => {
                return Box::pin(self.read_changed(request, latest, awaited_deleter)).await;
            }
            (Granted::Already, _) => return Box::pin(self.read_changed(request, None, false)).await,
        };
        Ok(Row { is_newer, ..self.row_of_snapshot(seen) })
    }

    /// LA6: a row whose lock is assumed. A calling statement has an older snapshot than the shared one.
    async fn read_assumed(&mut self, request: Request<'_>) -> Result<Row, Error> {
        match self.assume_and_read(request).await? {
            (seen, at) if at == self.snapshot.ts() => Ok(self.row_of_snapshot(seen)),
            newest => self.read_changed(request, Some(newest), false).await,
        }
    }

    /// Below SERIALIZABLE: a locked row that may have changed since the snapshot.
    async fn read_changed(
        &mut self,
        Request { key, mode, reads, .. }: Request<'_>,
        latest: Option<(Option<Seen>, Timestamp)>,
        awaited_deleter: bool,
    ) -> Result<Row, Error> {
        let mut newest = match latest {
            Some(read) => self.row_of_present(read),
            None => self.read_newest(key).await?,
        };
        newest.awaited_deleter = awaited_deleter;
        let takes_newest = !self.cx.above_read_committed();
        let minds_changes = mode > LockMode::KeyShare || awaited_deleter;
        if !newest.is_newer || takes_newest && (minds_changes || newest.seen.is_none()) {
            return Ok(newest);
        }
        let old = Row { seen: self.read_at_snapshot(key).await?, at: self.snapshot.ts(), ..newest };
        match (&old.seen, &newest.seen) {
            // The snapshot has moved, because the change lay in its uncertainty window.
            (_, Some(seen)) if seen.ts <= old.at => Ok(newest),
            (Some(_), Some(_)) if mode == LockMode::KeyShare => Ok(old),
            (None, None) => Ok(newest),
            _ if takes_newest => Ok(newest),
            (None, Some(_)) if reads == Some(LockIf::Present) => Ok(old),
            (_, Some(_)) => Err(Error::Serialization(Conflict::Updated(key.to_vec()))),
            (_, None) => Err(Error::Serialization(Conflict::Deleted(key.to_vec()))),
        }
    }

    /// The newest version, at a timestamp of its own.
    async fn read_newest(&mut self, key: &[u8]) -> Result<Row, Error> {
        self.leave_shared_snapshot().await?;
        let (client, columns) = (&self.cx.coordinator.client, self.columns);
        let read = self.cx.at_present(|who| client.get(ReadAs { columns, ..who }, key)).await?;
        Ok(self.row_of_present(read))
    }

    /// Locks a key and reads its newest version, whatever the snapshot is.
    async fn lock_newest(&mut self, request: Request<'_>) -> Result<Row, Error> {
        if self.lock_announced(request).await? {
            return self.read_at_snapshot(request.key).await.map(|seen| self.row_of_snapshot(seen));
        }
        let (ts, uncertain_to) = self.cx.present();
        match self.request_lock(self.cx.who(ts, uncertain_to), request).await? {
            Granted::Row(seen) => Ok(self.row_of_present((seen, ts))),
            Granted::Waited { latest: Some(latest), .. } => Ok(self.row_of_present(latest)),
            _ => self.read_newest(request.key).await,
        }
    }

    /// Reads a key's newest version when nobody is writing it, and holds its lock if there is none.
    async fn lock_if_absent(&mut self, key: &[u8], mode: LockMode) -> Result<Row, Error> {
        let request = self.lock_request(key, mode, Some(LockIf::Absent));
        if !self.locks.is_announced(key)
            && let Some(seen) = self.read_before_lock(request).await
        {
            if seen.is_none() {
                return self.postpone(request).await.map(|()| self.row_of_snapshot(None));
            }
            // The caller records the read, so COMMIT fails if the row has been deleted (LA4).
            if self.cx.is_serializable() {
                return Ok(self.row_of_snapshot(seen));
            }
        }
        match self.lock_newest(Request { wait_max: Duration::ZERO, ..request }).await {
            Err(Error::LockTimeout(_)) => {}
            read => return read,
        }
        // Only the writer of a row that exists is waited for (RW6).
        if self.cx.has(version::CONCURRENCY) && Box::pin(self.read_newest(key)).await?.seen.is_some() {
            let probe = self.lock_request(key, LockMode::Probe, None);
            Box::pin(self.request_lock(self.at_snapshot(), probe)).await?;
            let read = Box::pin(self.read_newest(key)).await?;
            if read.seen.is_some() {
                return Ok(read);
            }
        }
        Box::pin(self.lock_newest(request)).await
    }

    /// See [`isochrone_kv::Read::Newest`].
    pub(super) async fn get_present(&mut self, key: &[u8], mode: Option<LockMode>) -> Result<Found, Error> {
        let request = mode.map(|mode| self.lock_request(key, mode, Some(LockIf::Always)));
        let is_own = self.writes.get(key)?.is_some();
        let row = match request {
            Some(request) if is_own => return self.get_locked(request).await,
            None if is_own => return self.get_at(key, Validate::Rows).await.map(Found::from),
            Some(request) => self.lock_newest(request).await?,
            None => self.read_newest(key).await?,
        };
        if mode > Some(LockMode::KeyShare) {
            self.locks.note_read(&mut self.reads, key, row.at);
        }
        self.snapshot.before_answer(&self.cx, row.newest()).await?;
        Ok(row.found())
    }

    /// See [`isochrone_kv::KvTxn::try_lock_all`]. The read need not follow the lock, because it is one of the snapshot (LA2).
    pub(super) async fn lock_all_and_read(
        &mut self,
        first: &[(Key, Lock)],
        key: &[u8],
    ) -> Result<Option<Found>, Error> {
        if self.sharing.is_open() || self.writes.get(key)?.is_some() {
            return Ok(None);
        }
        let (cx, locks, ts) = (&self.cx, &mut self.locks, self.snapshot.ts());
        let all = first.iter().cloned().chain([(key.to_vec(), Lock::Exclusive)]);
        let all = Vec::from_iter(all.filter_map(|(key, lock)| Some((key, mode_of(cx, lock)?))));
        locks.announce(cx, all.iter().cloned());
        let lock_all = async {
            for (key, mode) in &all {
                if !locks.lock_announced(cx, ts, key, *mode).await {
                    return Err(());
                }
            }
            Ok(())
        };
        let read = async { cx.coordinator.client.get(ReadAs::exactly(cx.id, ts), key).await };
        let (Ok(()), Ok(seen)) = join(lock_all, read).await else {
            self.locks.announce(&self.cx, std::iter::empty());
            self.locks.release(&self.cx, key);
            return Ok(None);
        };
        let row = self.row_of_snapshot(seen);
        self.locks.note_read(&mut self.reads, key, row.at);
        self.snapshot.before_answer(&self.cx, row.newest()).await?;
        Ok(Some(row.found()))
    }

    /// X10.
    pub(super) async fn claim_at(&mut self, key: &[u8]) -> Result<Claim, Error> {
        let (held, mode) =
            (self.locks.held(key), mode_of(&self.cx, Lock::Delete).unwrap_or(LockMode::Update));
        match self.writes.get(key)? {
            Some(Some(mut value)) => {
                self.complete(key, Some(&mut value)).await?;
                return Ok(Claim::Taken { value, after_snapshot: false });
            }
            Some(None) => return self.lock(key, mode, true).await.map(|()| Claim::Free),
            None if held == Some(mode) && self.reads.is_claimed(key) => return Ok(Claim::Free),
            None => {}
        }
        // A span would keep all other inserts out of the index.
        let takes_no_lock = self.locks.would_escalate(&self.cx, key) || bank::has("claim-takes-no-lock");
        let row = if self.may_assume(key, mode) {
            let mode = if takes_no_lock && !mode.is_implied_by(held) { LockMode::Probe } else { mode };
            Box::pin(self.read_assumed(self.lock_request(key, mode, Some(LockIf::Absent)))).await?
        } else if takes_no_lock && self.is_absent_at_snapshot(key).await? {
            self.row_of_snapshot(None)
        } else {
            self.lock_if_absent(key, mode).await?
        };
        self.snapshot.before_answer(&self.cx, row.newest()).await?;
        let Some(Seen { value, ts }) = row.seen else {
            // At SERIALIZABLE the snapshot must lack the key too, because other reads of it go there.
            let known_to = if self.cx.is_serializable() { self.snapshot.ts() } else { row.at };
            self.locks.note_read(&mut self.reads, key, known_to);
            self.reads.claimed(key);
            self.note_free(key, row.at);
            return Ok(Claim::Free);
        };
        self.locks.give_back_soon(&self.cx, key, held);
        if ts > self.snapshot.ts()
            && (self.cx.is_serializable()
                || self.cx.above_read_committed() && ts <= self.at_snapshot().uncertain_to)
        {
            self.move_up(ts).await?;
        }
        self.check_newest(key, ts).await?;
        if self.cx.is_serializable() {
            self.reads.point(key, self.snapshot.ts(), false);
        }
        Ok(Claim::Taken { value, after_snapshot: ts > self.snapshot.ts() })
    }

    /// For a claim without a lock. A row of the snapshot, in contrast, may have been deleted since.
    async fn is_absent_at_snapshot(&mut self, key: &[u8]) -> Result<bool, Error> {
        self.leave_shared_snapshot().await?;
        Ok(self.read_at_snapshot(key).await?.is_none())
    }

    /// Locks a row without reading it.
    pub(super) async fn lock(&mut self, key: &[u8], mode: LockMode, may_postpone: bool) -> Result<(), Error> {
        let request = self.lock_request(key, mode, None);
        if self.may_assume(key, mode) && may_postpone && !request.wait_max.is_zero() {
            self.assume(key, mode);
            Ok(())
        } else if self.lock_announced(request).await? {
            Ok(())
        } else {
            self.lock_unread(request, may_postpone).await
        }
    }

    async fn lock_unread(&mut self, request: Request<'_>, may_postpone: bool) -> Result<(), Error> {
        if may_postpone && self.may_postpone(request) {
            return self.postpone(request).await;
        }
        match self.request_lock(self.at_snapshot(), Request { reads: None, ..request }).await? {
            Granted::Waited { .. } if self.cx.is_serializable() => {
                self.move_up_after_wait(request, None).await
            }
            _ => Ok(()),
        }
    }

    /// True: a batch has locked the row, and the snapshot shows its newest version.
    async fn lock_announced(&mut self, Request { key, mode, .. }: Request<'_>) -> Result<bool, Error> {
        if self.sharing.is_open() && self.locks.needs_batch(key) {
            Box::pin(self.end_sharing()).await?;
        }
        Ok(self.locks.lock_announced(&self.cx, self.snapshot.ts(), key, mode).await)
    }

    async fn request_lock(&mut self, who: ReadAs, request: Request<'_>) -> Result<Granted, Error> {
        if self.sharing.is_open() && !request.mode.is_implied_by(self.locks.granted(request.key)) {
            Box::pin(self.end_sharing()).await?;
        }
        self.sharing.note_request(&self.cx, request.key);
        self.postponed.count_request();
        let granted = self.locks.request(&self.cx, who, request).await;
        if matches!(granted, Err(Error::TooLarge(_) | Error::LockTimeout(_))) {
            // Nothing happened: the row was not read.
            self.reads.forget_pending();
        }
        granted
    }

    /// X12: takes those rows out of what a moving snapshot validates.
    pub(super) fn skip_written_rows(&mut self, stale: &mut Vec<ReadSpan>) {
        if !self.cx.is_serializable() || self.writes.buffer.is_marked() || stale.len() > SKIPPING_READS_MAX {
            return;
        }
        let is_written = |span: &mut ReadSpan| {
            let key = &span.range.start;
            span.range.is_point()
                && self.writes.buffer.last_write(key).is_some()
                && self.locks.granted(key) >= Some(LockMode::NoKeyUpdate)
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
        Request { key, mode, .. }: Request<'_>,
        to: Option<Timestamp>,
    ) -> Result<(), Error> {
        // A load would validate all its rows again for each parent that somebody has changed. COMMIT
        // validates what it reads.
        if mode == LockMode::KeyShare && !self.writes.spilled.is_empty() {
            return Ok(());
        }
        let to = to.unwrap_or_else(|| self.cx.present().0);
        self.move_up(to).await.inspect_err(|_| {
            if let Some(permits) = self.permits.as_mut().filter(|_| self.reads.has_point(key)) {
                permits.lost(key);
            }
        })
    }
}
