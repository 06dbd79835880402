//! Lock-ahead for statements that lock many rows: one request locks the rows that follow, as far as nobody
//! else holds them.
//!
//! Without this every row costs a round trip to its leaseholder, and at READ COMMITTED a second one to read
//! it again.
//!
//! Invariants
//!   LA1  Locks are taken in the order that the statement announced, and none behind a row that has to be
//!        waited for. So statements that lock rows in the same order do not deadlock.
//!   LA2  A row is read at the snapshot in place of the present only if it had no newer version when it was
//!        locked.
//!   LA3  A transaction that holds very many locks has the leaseholder hold announced rows by a span, and
//!        keeps only the first key of each request (lock escalation). Others then wait for the rows in
//!        between too; nothing more is validated.
//!
//! After an error the rows are locked one by one.

use std::collections::VecDeque;

use isochrone_base::{Key, Timestamp, version};
use isochrone_shard::api::LockMode;

use crate::txn::{LOCK_BYTES, LOCKS_MAX, Txn};

/// Keys that are kept of one announcement; the others are locked one by one.
const KEYS_MAX: usize = 1_024;

/// The rows that are about to be locked.
#[derive(Default)]
pub(crate) struct LockAhead {
    mode: Option<LockMode>,
    keys: VecDeque<Key>,
    /// Of the first keys, which are locked.
    unchanged: VecDeque<LockedAhead>,
}

#[derive(Clone, Copy)]
struct LockedAhead {
    /// The snapshot above which the row had no version when it was locked.
    since: Option<Timestamp>,
    /// The mode that was held before.
    before: Option<LockMode>,
}

impl LockAhead {
    pub(crate) fn new(mut keys: Vec<Key>, mode: Option<LockMode>) -> LockAhead {
        keys.truncate(KEYS_MAX);
        LockAhead { mode, keys: keys.into(), unchanged: VecDeque::new() }
    }

    /// If the row was locked ahead and not asked for yet: the mode that was held before.
    pub(crate) fn held_before(&self, key: &[u8]) -> Option<Option<LockMode>> {
        self.keys.iter().zip(&self.unchanged).find(|(k, _)| *k == key).map(|(_, locked)| locked.before)
    }
}

impl Txn {
    /// True: the row is locked, and the snapshot shows its newest version.
    pub(crate) async fn lock_ahead(&mut self, key: &[u8], mode: LockMode) -> bool {
        let ahead = &mut self.announced;
        let at = ahead.keys.iter().position(|k| k == key);
        let Some(skipped) = at.filter(|_| ahead.mode == Some(mode)) else { return false };
        ahead.keys.drain(..skipped);
        ahead.unchanged.drain(..skipped.min(ahead.unchanged.len()));
        if ahead.unchanged.is_empty() {
            self.lock_announced(mode).await;
        }
        self.announced.keys.pop_front();
        self.announced.unchanged.pop_front().is_some_and(|locked| locked.since == Some(self.read_ts))
    }

    /// LA3.
    pub(crate) fn has_many_locks(&self) -> bool {
        let config = &self.coordinator.config;
        self.locks.len() >= config.staging.escalate_locks.min(config.memory.share() / 4 / LOCK_BYTES)
    }

    async fn lock_announced(&mut self, mode: LockMode) {
        let escalate = self.has_many_locks();
        let client = &self.coordinator.client;
        let keys = self.announced.keys.make_contiguous();
        let shard = client.route_key(&keys[0]);
        let keys = &keys[..keys.iter().take_while(|key| shard.contains(key)).count()];
        let fits = self.locks.len() + keys.len() <= LOCKS_MAX;
        if keys.len() < 2 || !fits || !self.coordinator.config.version.has(version::STAGING) {
            return;
        }
        if escalate && mode >= LockMode::NoKeyUpdate {
            if self.escalated.is_none() {
                self.undo.escalation();
            }
            self.escalated = Some(self.escalated.map_or(mode, |held| held.min(mode)));
        }
        for key in if escalate { &keys[..1] } else { keys } {
            self.undo.lock(key, *self.locks.entry(key).or_default()); // X3
        }
        let Ok(granted) = client.lock_many(self.id, keys, mode, self.read_ts, escalate).await else {
            return self.announced.keys.clear();
        };
        for (key, locked) in keys.iter().zip(granted) {
            let before = self.locks.get(key).copied().flatten();
            // A row that has changed is asked for again by itself, which moves the snapshot.
            if !locked.waited && (!escalate || *key == keys[0]) {
                let held = self.locks.entry(key).or_default();
                *held = Some(mode.on_top_of(*held));
            }
            self.announced
                .unchanged
                .push_back(LockedAhead { since: (!locked.waited).then_some(self.read_ts), before });
        }
    }
}
