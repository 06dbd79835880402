//! Finds out before COMMIT whether another transaction has changed a key that this one has written. That takes
//! a lost lock (T13), or a key that a large transaction has not locked (X10).
//!
//! Each table has a timestamp up to which its written keys were validated. Only a read that has met a later
//! commit validates them again.

use isochrone_base::keyspace::user_indexes;
use isochrone_base::{Key, KeyRange, Timestamp, bank, version};
use isochrone_kv::{Conflict, Error};
use isochrone_shard::api::ReadSpan;

use super::Txn;
use super::context::MOVES_MAX;
use super::index_checks::Table;
use crate::coordinator::not_committed;

/// Asking a shard for its changes costs about as much as validating so many keys.
const REQUEST_COST: usize = 128;
/// The same for the first such request, for which the shard scans its recent versions (GL2).
const FIRST_REQUEST_COST: usize = 16_384;

impl Txn {
    /// Does only a lock say that a written row is unchanged at this timestamp? See X2 and X12.
    pub(super) fn trusts_locks(&self, ts: Timestamp) -> bool {
        (!self.cx.above_read_committed() || self.reads.has_kept() || ts > self.snapshot.ts())
            && !bank::has("index-read-trusts-locks")
    }

    /// Fails if a commit at or below `ts` has changed a written key of the table, as COMMIT would (R11.5).
    pub(super) async fn validate_writes(&mut self, table: u32, ts: Timestamp) -> Result<(), Error> {
        if !self.trusts_locks(ts) || self.index_checks.is_validated(table, ts) {
            return Ok(());
        }
        let to = ts.max(self.snapshot.ts());
        for _ in 0..MOVES_MAX {
            match Box::pin(self.try_validate_writes(table, to)).await {
                // The shard may not have heard yet that the lock's last holder has ended. A read waits for that.
                Err(Error::Serialization(Conflict::Pending(key))) => {
                    let read = || self.cx.coordinator.client.get(self.cx.who(to, to), &key);
                    Box::pin(self.cx.coordinator.attempts(read, || false)).await.map_err(not_committed)?;
                }
                ended => return ended,
            }
        }
        Err(Error::Serialization("other transactions were writing the same rows".into()))
    }

    async fn try_validate_writes(&mut self, table: u32, to: Timestamp) -> Result<(), Error> {
        let before = self.index_checks.table(table);
        let (range, to, mut cost) = (user_indexes(table), to.max(before.to), before.cost);
        let keys = match self.changed_keys(&range, &before, to).await {
            Some(changed) => [changed, before.except].concat(),
            None => {
                self.cx
                    .validate_in_steps(self.writes.spilled.written(&range)?.inspect(|_| cost += 1), to)
                    .await?;
                self.writes.buffer.keys(&range).map(<[u8]>::to_vec).collect()
            }
        };
        let mut spans = Vec::new();
        for key in &keys {
            let seen = match self.writes.spilled.seen(key)? {
                None if self.writes.buffer.last_write(key).is_some() => self.reads.seen(key),
                seen => seen,
            };
            let seen = seen.filter(|seen| *seen < to);
            spans.extend(seen.map(|seen| ReadSpan { range: KeyRange::point(key), seen }));
        }
        self.cx.coordinator.validate(self.cx.id, spans, to).await.map_err(not_committed)?;
        self.index_checks.note_validation(table, to, cost + keys.len());
        Ok(())
    }

    /// The keys that others have changed since the last validation. With them, a loop of writes and reads does
    /// not validate all its rows again in each turn. `None`: that is cheaper, or the log does not tell.
    async fn changed_keys(&self, range: &KeyRange, table: &Table, to: Timestamp) -> Option<Vec<Key>> {
        let shards = self.cx.coordinator.client.route(range).len();
        let pays = table.cost > shards * FIRST_REQUEST_COST
            && (self.writes.spilled.has_index(&range.start)
                || self.writes.buffer.keys(range).nth(shards * REQUEST_COST).is_some());
        if !pays || !self.cx.has(version::GLOBAL_LOG) {
            return None;
        }
        let changes = self.cx.changes_between(range, table.to, to, false).await.ok()?;
        let mut keys = Vec::from_iter(changes.into_iter().map(|(key, _)| key));
        keys.dedup();
        Some(keys)
    }
}
