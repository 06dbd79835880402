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
    /// Of the first keys, which are locked: the snapshot above which the row had no version then.
    unchanged: VecDeque<Option<Timestamp>>,
}

impl LockAhead {
    pub(crate) fn new(mut keys: Vec<Key>, mode: Option<LockMode>) -> LockAhead {
        keys.truncate(KEYS_MAX);
        LockAhead { mode, keys: keys.into(), unchanged: VecDeque::new() }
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
        self.announced.unchanged.pop_front() == Some(Some(self.read_ts))
    }

    async fn lock_announced(&mut self, mode: LockMode) {
        let client = &self.coordinator.client;
        let keys = self.announced.keys.make_contiguous();
        let shard = client.route_key(&keys[0]);
        let keys = &keys[..keys.iter().take_while(|key| shard.contains(key)).count()];
        let fits = self.locks.len() + keys.len() <= LOCKS_MAX;
        if keys.len() < 2 || !fits || !self.coordinator.config.version.has(version::STAGING) {
            return;
        }
        let config = &self.coordinator.config;
        let escalate =
            self.locks.len() >= config.staging.escalate_locks.min(config.memory.share() / 4 / LOCK_BYTES);
        if escalate && mode >= LockMode::NoKeyUpdate {
            self.escalated = Some(self.escalated.map_or(mode, |held| held.min(mode)));
        }
        for key in if escalate { &keys[..1] } else { keys } {
            self.locks.entry(key).or_default(); // X3
        }
        let Ok(granted) = client.lock_many(self.id, keys, mode, self.read_ts, escalate).await else {
            return self.announced.keys.clear();
        };
        for (key, locked) in keys.iter().zip(granted) {
            // A row that has changed is asked for again by itself, which moves the snapshot.
            if !locked.waited && (!escalate || *key == keys[0]) {
                let held = self.locks.entry(key).or_default();
                *held = Some(mode).max(*held);
            }
            self.announced.unchanged.push_back((!locked.waited).then_some(self.read_ts));
        }
    }
}
