//! At READ COMMITTED, the statements of a long loop share a snapshot and postpone their locks (ADR 107).
//!
//!     many requests ──▶ shared snapshot S ──▶ lock without waiting, observe V, validate S..V ──▶ go on at V
//!                       reads at S,                       │ a holder, or a change
//!                       locks assumed                     ▼
//!                                             the caller runs its statement again
//!
//! An unchanged row does not prove that its lock was idle: its holder may have written other rows, which the next
//! statement must see. So all reads are validated, and not only those of the locked rows.
//!
//! Invariants
//!   LA5  A shared snapshot has observed all clocks after the transaction's last request for a lock or read of the
//!        present. It ends before the next one, and no statement takes it once it is [`LIFETIME`] old. So statements
//!        that only read give what they would have given at that moment.
//!   LA6  If locks were assumed, it ends only when they are all granted without a wait, and all that was read at it
//!        is unchanged at a snapshot that was observed after that. Its statements give what they would have given at
//!        this later snapshot, and those that have not ended go on there. Otherwise it ends with a conflict.

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_base::{Key, KeyRange, Timestamp, bank, version};
use isochrone_kv::{BatchRead, Deferral, Error, Lock, Snapshot, StatementSnapshot};
use isochrone_shard::api::{LockIf, LockMode, ReadAs, ReadSpan, Seen};

use super::Txn;
use super::context::Context;
use super::locks::Request;
use crate::coordinator::not_committed;

/// A loop that polls sees a commit after this time at the latest.
const LIFETIME: Duration = Duration::from_secs(1);
/// The snapshot ends when what it has to check takes this much memory, or an eighth of the transaction's share.
const BYTES_MAX: usize = 4 << 20;
/// What an item takes beside its keys. Each scanned row counts as much, which bounds the work of the validation.
const ITEM_BYTES: usize = 64;
/// Fewer announced rows are left to the windows.
const LISTED_KEYS_MIN: usize = 16;

#[derive(Default)]
pub(super) struct Sharing {
    allowed: Deferral,
    /// Locks at other nodes, and snapshots that have read there, since sharing last failed to pay.
    requests: usize,
    /// The last of those snapshots.
    counted: Timestamp,
    open: Option<Box<Shared>>,
    /// The check of LA6 has failed, or was given up.
    has_failed: bool,
    /// LA6: where the statements of each shared snapshot go on.
    moved: BTreeMap<Timestamp, StatementSnapshot>,
}

struct Shared {
    snapshot: StatementSnapshot,
    /// By the monotonic clock.
    expires_ns: u64,
    /// The operations that it has served.
    uses: usize,
    /// While locks may be assumed.
    reads: Vec<KeyRange>,
    /// Also those that have been given back since: the statement would have waited for them.
    locks: Vec<(LockMode, Key)>,
    bytes: usize,
}

impl Shared {
    fn is_spent(&self, cx: &Context) -> bool {
        self.bytes > BYTES_MAX.min(cx.coordinator.config.memory.share() / 8)
            || cx.coordinator.clock.monotonic_ns() > self.expires_ns
    }
}

/// So many requests make a loop.
fn requests_min(cx: &Context) -> usize {
    cx.coordinator.config.staging.scattered_after()
}

impl Sharing {
    /// Whatever has been assumed is forgotten, so the caller must have ended the snapshot, or must roll back.
    pub fn allow(&mut self, cx: &Context, deferral: Deferral) {
        let is_possible = || {
            cx.options.snapshot == Snapshot::Now
                && cx.options.external.is_none()
                && cx.has(version::LOCK_RECLAIMS)
        };
        if deferral != self.allowed && is_possible() {
            (self.allowed, self.open, self.has_failed, self.requests) = (deferral, None, false, 0);
        }
    }

    #[inline]
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Has [`Txn::end_sharing`] anything to do?
    pub fn is_idle(&self) -> bool {
        !self.is_open() && !self.has_failed
    }

    /// An operation begins. True: [`Txn::renew_sharing`] must come first.
    #[inline]
    pub fn is_due(&mut self, cx: &Context) -> bool {
        match &mut self.open {
            Some(shared) => {
                shared.uses += 1;
                shared.is_spent(cx)
            }
            None => self.requests > 0 && self.requests > requests_min(cx),
        }
    }

    /// The snapshot for a new statement. One that is spent and has assumed locks moves before it is read.
    #[inline]
    pub fn for_statement(&mut self, cx: &Context) -> Option<StatementSnapshot> {
        self.open.take_if(|shared| shared.locks.is_empty() && shared.is_spent(cx));
        self.open.as_ref().map(|shared| shared.snapshot)
    }

    /// Where a statement with this snapshot goes on (LA6).
    #[inline]
    pub fn follow(&self, snapshot: StatementSnapshot) -> StatementSnapshot {
        self.moved.get(&snapshot.read_ts).copied().unwrap_or(snapshot)
    }

    /// A lock is requested by itself.
    #[inline]
    pub fn note_request(&mut self, cx: &Context, key: &[u8]) {
        self.requests +=
            usize::from(self.allowed != Deferral::Nothing && cx.coordinator.client.is_remote(key));
    }

    /// So many rows of a range, which begins with this key, are read at this timestamp.
    #[inline]
    pub fn note_read(
        &mut self,
        cx: &Context,
        (key, ts): (&[u8], Timestamp),
        rows: usize,
        range: impl FnOnce() -> KeyRange,
    ) {
        match (&mut self.open, self.allowed) {
            (_, Deferral::Nothing) => {}
            (Some(shared), Deferral::Locks) if shared.snapshot.read_ts == ts => {
                let range = range();
                shared.bytes += range.start.len() + range.end.len() + (1 + rows) * ITEM_BYTES;
                shared.reads.push(range);
            }
            (None, _) if self.counted != ts && cx.coordinator.client.is_remote(key) => {
                (self.counted, self.requests) = (ts, self.requests + 1);
            }
            _ => {}
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.open.as_ref().map_or(0, |shared| shared.bytes) + self.moved.len() * ITEM_BYTES
    }
}

impl Txn {
    /// Ends a shared snapshot that is spent, and takes the next one.
    pub(super) async fn renew_sharing(&mut self) -> Result<(), Error> {
        self.end_sharing().await?;
        let expires_ns = self.cx.coordinator.clock.monotonic_ns() + LIFETIME.as_nanos() as u64;
        let Some(snapshot) = self.cx.observed_present().await else {
            self.sharing.requests = 0;
            return Ok(());
        };
        self.batches.keep_windows_for(Some(snapshot.read_ts));
        let shared = Shared { snapshot, expires_ns, uses: 0, reads: Vec::new(), locks: Vec::new(), bytes: 0 };
        self.sharing.open = Some(Box::new(shared));
        Ok(())
    }

    /// LA5: before a request for a lock, or a read of the present.
    #[inline]
    pub(super) async fn leave_shared_snapshot(&mut self) -> Result<(), Error> {
        if self.sharing.is_open() { Box::pin(self.end_sharing()).await } else { Ok(()) }
    }

    /// LA6. If the snapshot has paid, the next operation takes another.
    pub(super) async fn end_sharing(&mut self) -> Result<(), Error> {
        if let Some(mut shared) = self.sharing.open.take() {
            if shared.uses <= requests_min(&self.cx) && !shared.is_spent(&self.cx) {
                self.sharing.requests = 0;
                self.batches.keep_windows_for(None);
            }
            if shared.locks.is_empty() {
                return Ok(());
            }
            self.sharing.has_failed = true;
            let present = self.check_assumptions(&mut shared).await;
            self.locks.give_back_unwanted(&self.cx, &shared.locks);
            if let Some(present) = present {
                self.sharing.has_failed = false;
                if !bank::has("statement-stays-at-a-shared-snapshot") {
                    self.sharing.moved.insert(shared.snapshot.read_ts, present);
                }
                if self.snapshot.ts() == shared.snapshot.read_ts {
                    self.snapshot.resume(self.sharing.follow(shared.snapshot));
                }
            }
        }
        match self.sharing.has_failed {
            true => Err(Error::Serialization("another transaction has used the rows of a loop".into())),
            false => Ok(()),
        }
    }

    /// The later snapshot of LA6. `None` for any obstacle: what waits or fails then does so in the next attempt.
    async fn check_assumptions(&mut self, shared: &mut Shared) -> Option<StatementSnapshot> {
        let seen = shared.snapshot.read_ts;
        shared.locks.sort_unstable();
        shared.locks.dedup();
        let mut groups = Vec::<(LockMode, Vec<Key>)>::new();
        for (mode, key) in &shared.locks {
            self.locks.note_request(key, *mode);
            match groups.last_mut() {
                Some((last, keys)) if last == mode => keys.push(key.clone()),
                _ => groups.push((*mode, vec![key.clone()])),
            }
        }
        for (mode, keys) in groups {
            if !self.cx.lock_all(&keys, mode, seen, Duration::ZERO).await.ok()?.is_empty() {
                return None;
            }
        }
        let present = self.cx.observed_present().await?;
        let mut reads = std::mem::take(&mut shared.reads);
        reads.sort_unstable();
        reads.dedup();
        reads.retain(|range| {
            let is_locked = range.is_point() && self.locks.granted(&range.start) > Some(LockMode::KeyShare);
            !is_locked && !bank::has("shared-reads-are-not-validated")
        });
        let spans = Vec::from_iter(reads.into_iter().map(|range| Ok(Some(ReadSpan { range, seen }))));
        self.cx.validate_in_steps(spans.into_iter(), present.read_ts).await.ok()?;
        Some(present)
    }

    /// Can this lock do without a request, because it is held or may be assumed?
    #[inline]
    pub(super) fn may_assume(&self, key: &[u8], mode: LockMode) -> bool {
        self.sharing.is_open()
            && self.locks.may_assume(&self.cx, key)
            && (self.sharing.allowed == Deferral::Locks && self.locks.contended.is_none()
                || mode.is_implied_by(self.locks.granted(key)))
    }

    /// After [`Txn::may_assume`].
    pub(super) fn assume(&mut self, key: &[u8], mode: LockMode) {
        self.locks.pass_announced(key);
        if let Some(shared) = &mut self.sharing.open
            && (mode == LockMode::Probe || self.locks.assume(key, mode))
        {
            shared.bytes += key.len() + ITEM_BYTES;
            shared.locks.push((mode, key.to_vec()));
        }
    }

    /// The same for a request that reads. Gives the row at the shared snapshot, which stands for its newest version.
    pub(super) async fn assume_and_read(
        &mut self,
        Request { key, mode, reads, .. }: Request<'_>,
    ) -> Result<(Option<Seen>, Timestamp), Error> {
        let who = self.shared_reader().ok_or_else(|| Error::Internal("no snapshot is shared".into()))?;
        self.sharing.note_read(&self.cx, (key, who.ts), 0, || KeyRange::point(key));
        let seen = match self.batches.get(&self.cx, who, key).await {
            Some(seen)
                if !seen.as_ref().is_some_and(|seen| who.columns.is_missing_from(key, &seen.value)) =>
            {
                seen
            }
            _ => {
                let coordinator = &self.cx.coordinator;
                let read = coordinator.attempts(|| coordinator.client.get(who, key), || false);
                read.await.map_err(not_committed)?
            }
        };
        if reads.is_none_or(|only_if| only_if.wants(seen.as_ref())) {
            self.assume(key, mode);
        } else if reads == Some(LockIf::Absent) && self.locks.granted(key) < Some(LockMode::Share) {
            // Who finds a key taken waits for the writer of its row (RW6).
            self.assume(key, LockMode::Probe);
        } else {
            self.locks.pass_announced(key);
        }
        Ok((seen, who.ts))
    }

    fn shared_reader(&self) -> Option<ReadAs> {
        let StatementSnapshot { read_ts, observed, .. } = self.sharing.open.as_ref()?.snapshot;
        Some(ReadAs { columns: self.columns, observed, ..self.cx.who(read_ts, read_ts) })
    }

    /// The read for rows that are announced with locks, if those will be assumed.
    pub(super) fn read_in_place_of_locks(&self, keys: &[Key]) -> Option<(ReadAs, BatchRead<'static>)> {
        let who = self.shared_reader().filter(|_| self.sharing.allowed == Deferral::Locks)?;
        (keys.len() >= LISTED_KEYS_MIN).then(|| (who, BatchRead::keys(keys.to_vec(), Lock::None)))
    }
}
