//! Locks that a writer requests late, in batches (ADR 107).
//!
//! A trigger or a loop learns its keys one by one, and each lock at another node would cost it a round trip. Above READ
//! COMMITTED, the lock's answer hardly bears on the result: the row is that of the snapshot, or else the transaction
//! fails. So once many locks were granted without a wait, a row that has been read ahead is used at once.
//! READ COMMITTED needs more: see [`super::sharing`].
//!
//! Invariant
//!   LA4  A postponed lock counts as granted and lost (T13): its row is read at the snapshot, and COMMIT validates it
//!        from there. It is requested before the transaction commits.

use std::time::Duration;

use isochrone_base::{Key, KeyRange, Timestamp, bank, version};
use isochrone_kv::Error;
use isochrone_shard::api::{LockMode, ReadSpan, Seen};

use super::Txn;
use super::context::Context;
use super::locks::Request;
use crate::coordinator::not_committed;

/// Locks that wait to be requested, and those of one request.
const KEYS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct Postponed {
    /// While it is allowed: how many locks have been requested one by one.
    requests: Option<usize>,
    keys: Vec<Key>,
}

impl Postponed {
    pub fn allow(&mut self, may: bool) {
        self.requests = may.then(|| self.requests.unwrap_or(0));
    }

    pub fn count_request(&mut self) {
        self.requests.iter_mut().for_each(|requests| *requests += 1);
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

impl Txn {
    /// See [`isochrone_kv::KvTxn::postpones_lock`].
    #[inline]
    pub(super) fn is_postponing(&self, key: &[u8]) -> bool {
        self.postponed.requests > Some(self.cx.coordinator.config.staging.scattered_after())
            && self.cx.above_read_committed()
            && self.locks.contended.is_none()
            && !self.locks.is_full()
            && self.cx.has(version::CONCURRENCY)
            && isochrone_kv::KvTxn::is_remote(self, key)
    }

    /// NOWAIT and SKIP LOCKED ask for the lock's answer.
    #[inline]
    pub(super) fn may_postpone(&self, Request { key, mode, wait_max, .. }: Request<'_>) -> bool {
        self.is_postponing(key) && mode != LockMode::Probe && !wait_max.is_zero()
    }

    /// The row at the snapshot, if the lock may be postponed and no request for this row alone is needed.
    pub(super) async fn read_before_lock(&mut self, request: Request<'_>) -> Option<Option<Seen>> {
        if self.may_postpone(request) { Box::pin(self.read_ahead(request.key)).await } else { None }
    }

    /// LA4.
    pub(super) async fn postpone(&mut self, Request { key, mode, .. }: Request<'_>) -> Result<(), Error> {
        if self.postponed.keys.len() >= KEYS_MAX {
            Box::pin(self.request_postponed()).await?;
        }
        if self.locks.assume(key, mode) {
            self.postponed.keys.push(key.to_vec());
        }
        Ok(())
    }

    /// Requests each in the mode that the transaction has in it now. After an error, all are still to be requested.
    pub(super) async fn request_postponed(&mut self) -> Result<(), Error> {
        let keys = &mut self.postponed.keys;
        if bank::has("postponed-locks-are-not-taken") {
            keys.clear();
            return Ok(());
        }
        keys.sort_unstable_by(|a, b| (self.locks.granted(a), a).cmp(&(self.locks.granted(b), b)));
        keys.dedup();
        let (ts, mut changed, mut rest) = (self.snapshot.ts(), Vec::new(), &keys[..]);
        while let Some(first) = rest.first() {
            let mode = self.locks.granted(first);
            let (some, later) = rest.split_at(rest.partition_point(|key| self.locks.granted(key) == mode));
            if let Some(mode) = mode {
                let waited = self.cx.lock_all(some, mode, ts, self.cx.options.lock_wait_max).await?;
                changed.extend(waited.into_iter().filter(|_| mode > LockMode::KeyShare));
            }
            rest = later;
        }
        keys.clear();
        let Some(first) = changed.first() else { return Ok(()) };
        // COMMIT would fail too, only later.
        self.locks.contended = Some(first.clone());
        let spans =
            Vec::from_iter(changed.iter().map(|key| ReadSpan { range: KeyRange::point(key), seen: ts }));
        self.cx.coordinator.validate(self.cx.id, spans, self.cx.present().0).await.map_err(not_committed)
    }
}

impl Context {
    /// Locks ascending keys in batches. Gives those that were waited for, or have changed above `ts`.
    pub(super) async fn lock_all(
        &self,
        mut keys: &[Key],
        mode: LockMode,
        ts: Timestamp,
        wait_max: Duration,
    ) -> Result<Vec<Key>, Error> {
        let (client, mut changed) = (&self.coordinator.client, Vec::new());
        while let Some(first) = keys.first() {
            let shard = client.route_key(first);
            let count = keys.iter().take(KEYS_MAX).take_while(|key| shard.contains(key)).count().max(1);
            let mut granted =
                client.lock_many(self.id, &keys[..count], mode, ts, false).await.unwrap_or_default();
            if granted.is_empty() {
                let lock = |wait: Duration| client.lock(self.id, first, mode, ts, wait);
                granted.push(self.coordinator.lock_attempts(wait_max, lock).await.map_err(not_committed)?);
            }
            let waited = keys.iter().zip(&granted).filter(|(_, locked)| locked.waited);
            changed.extend(waited.map(|(key, _)| key.clone()));
            keys = &keys[granted.len().min(keys.len())..];
        }
        Ok(changed)
    }
}
