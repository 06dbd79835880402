//! The journals of a database's transactions: where they lie, and which LSNs they get (ADR 49).
//!
//! A journal is read from the history of its keys, like any row. So it can be deleted as soon as it is committed,
//! and it lasts as long as old versions do.
//!
//! Invariant
//!   JN2  The LSNs of a database's journals rise strictly in the order of the log. They depend only on the
//!        journals up to then, so they are the same at every node, in every slot and at every reading.

use futures_util::{StreamExt, stream};
use isochrone_base::changes::{Change, ChangeKind, Position};
use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Key, KeyRange, Timestamp, TxnId, bank, keyspace, version};
use isochrone_jobs::state;
use isochrone_kv::buffer::Head;
use isochrone_kv::changes::WindowRequest;
use isochrone_kv::{Isolation, KvStore, TxnOptions};
use isochrone_types::Error;
use isochrone_types::store_error::kv_error;

use crate::lsn::Lsn;

/// What follows the prefix in the key of a part.
const NAME_BYTES: usize = 4 + 8 + 8;
/// No journal's LSNs reach further ahead of its commit, unless four billion changes commit within this time.
const REACH_US: u64 = 1_000_000;
const WINDOW_BYTES: usize = 4 << 20;
/// Zones whose journals are deleted at the same time.
const TRIMMED_AT_ONCE: usize = 16;

/// The keys of a database's journals.
pub fn span(database: u32) -> KeyRange {
    KeyRange::prefix(&keyspace::journal_prefix(database, &[]))
}

/// The key of a journal's part in the zone of its database. Without a row, and before cluster version 4, each
/// gateway writes in a range of its own.
pub fn key(store: &dyn KvStore, database: u32, txn: TxnId, row: Option<&[u8]>) -> Key {
    let by_row = row.filter(|_| store.has_version(version::RANGE_SETS));
    let by_row = by_row.map(|row| key_in_zone(database, &[], txn, row));
    // A few rows begin like the keys in the zones of tables.
    by_row.filter(|key| keyspace::prefix_bytes(key) == INDEX_PREFIX_BYTES).unwrap_or_else(|| {
        let mut key = keyspace::journal_prefix(database, &[]);
        key.extend(store.node().0.to_be_bytes());
        key.extend([store.now().0, txn.0 as u64].map(u64::to_be_bytes).as_flattened());
        key
    })
}

/// The key of a journal's part in the zone with these oids. It goes on like the key of its first row, so that
/// placement can keep the two in one shard.
pub fn key_in_zone(database: u32, oids: &[u32], txn: TxnId, row: &[u8]) -> Key {
    let mut key = keyspace::journal_prefix(database, oids);
    let length = key.len() + NAME_BYTES;
    key.extend(row.iter().skip(INDEX_PREFIX_BYTES).take(keyspace::JOURNAL_ROW_BYTES));
    key.extend(txn.to_bytes());
    key.resize(length, 0);
    key
}

/// Does this change in a [`span`] begin a part of a journal?
pub fn begins_part(change: &Change) -> bool {
    let key = &change.at.key;
    change.at.kind == ChangeKind::Insert && key.len() == keyspace::prefix_bytes(key) + NAME_BYTES
}

/// A place between two timestamps at which reading can begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The first commit timestamp to read.
    pub ts: Timestamp,
    /// Where the LSNs of the transactions before it end.
    pub end: Lsn,
}

impl Checkpoint {
    /// Gives the next transaction the LSNs of its BEGIN and its COMMIT. Its entries lie between them (JN2).
    pub fn number(&mut self, ts: Timestamp, head: &Head) -> (Lsn, Lsn) {
        let begin = if bank::has("journals-share-positions") { ts } else { ts.max(self.end.next()) };
        let commit = Timestamp(begin.0.saturating_add(head.entries)).next();
        self.end = commit.next();
        (begin, commit)
    }

    /// The last checkpoint at or before `ts` that passes no transaction which ends after `end`.
    pub async fn advance(
        mut self,
        store: &dyn KvStore,
        database: u32,
        ts: Timestamp,
        end: Lsn,
    ) -> Result<Checkpoint, Error> {
        self.ts = self.ts.max(ts.minus_micros(2 * REACH_US));
        let (mut interval, mut next) = (Position::at(self.ts)..Position::at(ts), self);
        while !interval.is_empty() {
            let request = WindowRequest {
                spans: vec![span(database)],
                interval: interval.clone(),
                bytes_max: WINDOW_BYTES,
            };
            let window = store.changes(request).await.map_err(kv_error)?;
            for (_, change) in window.changes.iter().filter(|(_, change)| begins_part(change)) {
                let (Some(head), _) = Head::decode(change.new.clone().unwrap_or_default())? else { continue };
                if change.at.ts > self.ts {
                    self = Checkpoint { ts: change.at.ts, ..next };
                }
                next.number(change.at.ts, &head);
                if next.end > end {
                    return Ok(self);
                }
            }
            interval.start = window.end;
        }
        Ok(Checkpoint { ts: ts.max(self.ts), ..next })
    }
}

/// Deletes the committed journals of all databases. A zone that cannot be reached does not stop the others.
pub async fn trim(store: &dyn KvStore) -> Result<(), Error> {
    let all = keyspace::table_range(keyspace::JOURNALS);
    let policy = store.placement().and_then(|placement| placement.known_policy());
    let parts = match policy.filter(|_| !bank::has("lost-region-stops-all-trimming")) {
        Some(policy) => policy.parts_of(&all),
        None => vec![all],
    };
    let trimmed = stream::iter(parts).map(|part| trim_range(store, part)).buffer_unordered(TRIMMED_AT_ONCE);
    trimmed.fold(Ok(()), |all, one| std::future::ready(all.and(one))).await
}

async fn trim_range(store: &dyn KvStore, range: KeyRange) -> Result<(), Error> {
    let mut rest = Some(range);
    while let Some(range) = rest {
        let mut txn =
            store.begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
        let page = txn.peek_scan(&range, state::PAGE).await.map_err(kv_error)?;
        page.rows.iter().try_for_each(|(key, _)| txn.put(key.to_vec(), None)).map_err(kv_error)?;
        txn.commit().await.map_err(kv_error)?;
        rest = page.rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_at_close_timestamps_do_not_share_positions() {
        let mut checkpoint = Checkpoint::default();
        let places = [(100, 3), (100, 1), (101, 2), (200, 1)].map(|(ts, entries)| {
            let (begin, commit) = checkpoint.number(Timestamp(ts), &Head { entries, ..Head::default() });
            (begin.0, commit.0)
        });
        assert_eq!(places, [(100, 104), (106, 108), (110, 113), (200, 202)]);
    }
}
