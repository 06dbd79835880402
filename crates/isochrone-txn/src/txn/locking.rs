//! A transaction's row locks (X3), and its reads under them.
//!
//! A row that has not changed since the snapshot comes with its lock (LA2). Any other is read by a second
//! request.

use std::time::Duration;

use isochrone_base::{Timestamp, version};
use isochrone_kv::Error;
use isochrone_shard::api::{self, LockMode, LockedRow, Seen};

use super::{LOCKS_MAX, MOVES_MAX, Txn};
use crate::coordinator::not_committed;

impl Txn {
    /// Locks a row. Gives it, and the timestamp at which it was read.
    pub(super) async fn read_locked(
        &mut self,
        key: &[u8],
        mode: LockMode,
        wait_max: Duration,
    ) -> Result<(Option<Seen>, Timestamp), Error> {
        let unchanged = !wait_max.is_zero() && self.lock_ahead(key, mode).await;
        let reads = self.coordinator.config.version.has(version::LOCKING_READS);
        if !unchanged && let Some(seen) = self.request_lock(key, mode, wait_max, reads).await? {
            return Ok((seen, self.read_ts));
        }
        match unchanged || self.above_read_committed() {
            true => self.read_at_snapshot(key).await,
            false => self.read_newest(key).await,
        }
    }

    /// READ COMMITTED under a lock: the newest version, at a timestamp of its own.
    async fn read_newest(&mut self, key: &[u8]) -> Result<(Option<Seen>, Timestamp), Error> {
        let (mut ts, uncertain_to) = self.now();
        for _ in 0..MOVES_MAX {
            let who = self.who(ts, uncertain_to);
            match self.coordinator.attempts(|| self.coordinator.client.get(who, key), || false).await {
                Ok(seen) => return Ok((seen, ts)),
                Err(api::Error::Uncertain(at)) => {
                    ts = at.max(ts.next());
                    self.coordinator.clock.update(ts);
                }
                Err(e) => return Err(not_committed(e)),
            }
        }
        Err(Error::Serialization("the row changed again and again while it was read".to_string()))
    }

    pub(super) async fn lock(&mut self, key: &[u8], mode: LockMode, wait_max: Duration) -> Result<(), Error> {
        self.request_lock(key, mode, wait_max, false).await.map(drop)
    }

    /// With `reads`, the answer may be the row at the snapshot.
    async fn request_lock(
        &mut self,
        key: &[u8],
        mode: LockMode,
        wait_max: Duration,
        reads: bool,
    ) -> Result<Option<Option<Seen>>, Error> {
        let granted = self.locks.get(key).copied().flatten();
        if granted.is_some_and(|m| m >= mode) {
            return Ok(None);
        }
        if self.locks.len() >= LOCKS_MAX {
            self.reads.forget_pending();
            return Err(Error::TooLarge(format!("transaction locks more than {LOCKS_MAX} rows")));
        }
        self.locks.insert(key, granted); // X3
        let (id, ts) = (self.id, self.read_ts);
        let client = &self.coordinator.client;
        let answer = match reads {
            true => {
                self.coordinator
                    .attempts(|| client.lock_and_read(id, key, mode, ts, wait_max), || false)
                    .await
            }
            false => self
                .coordinator
                .attempts(|| client.lock(id, key, mode, ts, wait_max), || false)
                .await
                .map(LockedRow::Unread),
        };
        let (waited, row) = match answer {
            Ok(LockedRow::Newest(seen)) => (false, Some(seen)),
            Ok(LockedRow::Unread(locked)) => (locked.waited, None),
            Err(e) => {
                if matches!(e, api::Error::LockTimeout(_)) {
                    // Nothing happened: the row was not read. It stays in `locks`, in case a copy of the
                    // request is granted later.
                    self.reads.forget_pending();
                }
                return Err(not_committed(e));
            }
        };
        if waited {
            self.contended = Some(key.to_vec());
        }
        // A load would validate all its rows again for each parent that somebody has changed. COMMIT
        // validates what it reads.
        let stays = mode == LockMode::KeyShare && !self.spilled.is_empty();
        if waited && self.above_read_committed() && !stays {
            let (now, _) = self.now();
            self.move_up(now).await.inspect_err(|_| {
                if let Some(permits) = self.permits.as_mut().filter(|_| self.reads.has_point(key)) {
                    permits.lost(key);
                }
            })?;
        }
        // Only now: after a rollback to a savepoint, the same request must meet the same conflict.
        self.locks.insert(key, Some(mode));
        Ok(row)
    }
}
