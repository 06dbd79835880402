//! Finds out before COMMIT whether another transaction has changed a key that this one has written. That takes
//! a lost lock (T13), or a key that a large transaction has not locked (X10).
//!
//! Each table has a timestamp up to which its written keys were validated. Only a read that has met a later
//! commit validates them again.

use std::collections::BTreeMap;

use isochrone_base::keyspace::{user_index_of, user_indexes};
use isochrone_base::{Key, KeyRange, Timestamp, bank, version};
use isochrone_kv::{Conflict, Error};
use isochrone_shard::api::ReadSpan;

use super::{MOVES_MAX, Txn};
use crate::coordinator::not_committed;

/// Asking a shard for its changes costs about as much as validating so many keys.
const REQUEST_COST: usize = 128;
/// The same for the first such request, for which the shard scans its recent versions (GL2).
const FIRST_REQUEST_COST: usize = 16_384;
/// The bound of [`Table::except`].
const EXCEPTIONS_MAX: usize = 1_024;

/// How far the written keys are known to have no version by another transaction.
pub(super) struct Validated {
    /// The last snapshot before the first lock or write. It holds for the tables that are not listed.
    since: Timestamp,
    tables: BTreeMap<u32, Table>,
}

#[derive(Clone)]
struct Table {
    to: Timestamp,
    /// Keys that were read below `to`, and written after the validation.
    except: Vec<Key>,
    /// How many keys all its validations have looked at.
    cost: usize,
}

impl Validated {
    pub fn since(since: Timestamp) -> Validated {
        Validated { since, tables: BTreeMap::new() }
    }
}

impl Txn {
    /// This key is about to be written.
    pub(super) fn note_write(&mut self, key: &[u8]) {
        if let Some((table, _)) = user_index_of(key)
            && let Some(table) = self.validated.tables.get_mut(&table)
            && let Some(seen) = self.reads.seen(key).filter(|seen| *seen < table.to)
            && self.buffer.last_write(key).is_none()
        {
            match table.except.len() < EXCEPTIONS_MAX {
                true => table.except.push(key.to_vec()),
                false => table.to = seen,
            }
        }
    }

    /// Does only a lock say that a written row is unchanged at this timestamp? See X2 and X12.
    pub(super) fn trusts_locks(&self, ts: Timestamp) -> bool {
        (!self.above_read_committed() || self.reads.has_kept() || ts > self.read_ts)
            && !bank::has("index-read-trusts-locks")
    }

    /// Fails if a commit at or below `ts` has changed a written key of the table, as COMMIT would (R11.5).
    pub(super) async fn validate_writes(&mut self, table: u32, ts: Timestamp) -> Result<(), Error> {
        let Validated { since, tables } = &self.validated;
        let is_known = |table: &Table| ts <= table.to && table.except.is_empty();
        if !self.trusts_locks(ts) || ts <= *since || tables.get(&table).is_some_and(is_known) {
            return Ok(());
        }
        let to = ts.max(self.read_ts);
        for _ in 0..MOVES_MAX {
            match Box::pin(self.try_validate_writes(table, to)).await {
                // The shard may not have heard yet that the lock's last holder has ended. A read waits for that.
                Err(Error::Serialization(Conflict::Pending(key))) => {
                    let read = || self.coordinator.client.get(self.who(to, to), &key);
                    Box::pin(self.coordinator.attempts(read, || false)).await.map_err(not_committed)?;
                }
                ended => return ended,
            }
        }
        Err(Error::Serialization("other transactions were writing the same rows".into()))
    }

    async fn try_validate_writes(&mut self, table: u32, to: Timestamp) -> Result<(), Error> {
        let unlisted = Table { to: self.validated.since, except: Vec::new(), cost: 0 };
        let before = self.validated.tables.get(&table).cloned().unwrap_or(unlisted);
        let (range, to, mut cost) = (user_indexes(table), to.max(before.to), before.cost);
        let keys = match self.changed_keys(&range, &before, to).await {
            Some(changed) => [changed, before.except].concat(),
            None => {
                self.validate_in_steps(self.spilled.written(&range)?.inspect(|_| cost += 1), to).await?;
                self.buffer.keys(&range).map(<[u8]>::to_vec).collect()
            }
        };
        let mut spans = Vec::new();
        for key in &keys {
            let seen = match self.spilled.seen(key)? {
                None if self.buffer.last_write(key).is_some() => self.reads.seen(key),
                seen => seen,
            };
            let seen = seen.filter(|seen| *seen < to);
            spans.extend(seen.map(|seen| ReadSpan { range: KeyRange::point(key), seen }));
        }
        self.coordinator.validate(self.id, spans, to).await.map_err(not_committed)?;
        self.validated.tables.insert(table, Table { to, except: Vec::new(), cost: cost + keys.len() });
        Ok(())
    }

    /// The keys that others have changed since the last validation. With them, a loop of writes and reads does
    /// not validate all its rows again in each turn. `None`: that is cheaper, or the log does not tell.
    async fn changed_keys(&self, range: &KeyRange, table: &Table, to: Timestamp) -> Option<Vec<Key>> {
        let shards = self.coordinator.client.route(range).len();
        let pays = table.cost > shards * FIRST_REQUEST_COST
            && (self.spilled.has_index(&range.start)
                || self.buffer.keys(range).nth(shards * REQUEST_COST).is_some());
        if !pays || !self.coordinator.config.version.has(version::GLOBAL_LOG) {
            return None;
        }
        let changes = self.changes_between(range, table.to, to, false).await.ok()?;
        let mut keys = Vec::from_iter(changes.into_iter().map(|(key, _)| key));
        keys.dedup();
        Some(keys)
    }
}
