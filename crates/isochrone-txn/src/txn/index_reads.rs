//! Keeps a transaction's reads of secondary indexes in agreement with the rows that it has written (ADR 77).
//!
//! A writer buffers only the difference between the entries of its row and those of the version that it
//! replaces. That difference is right over a snapshot which has this version, and over no other:
//!
//! | the snapshot has | because | a read of the index |
//! |---|---|---|
//! | a newer version | the row's lock was lost ([`super::lost_locks`]) | fails, as COMMIT would |
//! | an older version | a claim found the key free after the snapshot | leaves that version's entries out |
//!
//! Invariant
//!   X13  A read of a secondary index at the snapshot shows the entries of the rows that the transaction sees
//!        in the table, or it fails with a conflict.

use isochrone_base::keyspace::{index_prefix, user_index_of};
use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Bytes, KeyRange, Timestamp, Value, bank, entry};
use isochrone_kv::{Conflict, Error};
use isochrone_shard::api::ReadSpan;

use super::Txn;

fn rows_of(table: u32) -> KeyRange {
    KeyRange::prefix(&index_prefix(table, 0))
}

impl Txn {
    /// A claim has found this key free at that timestamp.
    pub(super) fn note_free(&mut self, key: &[u8], at: Timestamp) {
        if self.cx.above_read_committed() && at > self.snapshot.ts() && user_index_of(key).is_some() {
            self.index_checks.late_claims.insert(key, at);
        }
    }

    /// The table of a key in a secondary index, if the transaction has written rows of it.
    fn written_table_of(&self, entry: &[u8]) -> Option<u32> {
        let (table, _) =
            user_index_of(entry).filter(|(_, index)| *index > 0 && !self.writes.buffer.is_empty())?;
        let rows = rows_of(table);
        (self.writes.buffer.keys(&rows).next().is_some() || self.writes.spilled.has_index(&rows.start))
            .then_some(table)
    }

    /// May this range of a secondary index have entries that claims have replaced?
    fn has_claims(&self, table: u32, range: &KeyRange) -> bool {
        let claimed = &self.index_checks.late_claims;
        !claimed.is_empty()
            && claimed.range(&rows_of(table)).chain(claimed.range(range)).next().is_some()
            && !bank::has("refilled-key-keeps-its-entries")
    }

    /// Must a read of this key without a lock be a scan? Only a scan tells when an entry was deleted.
    pub(super) fn is_checked_entry(&self, key: &[u8]) -> bool {
        self.written_table_of(key).is_some_and(|table| {
            self.trusts_locks(self.snapshot.ts()) || self.has_claims(table, &KeyRange::point(key))
        })
    }

    /// X13 for committed entries of a range, in which nothing has changed above `newest`.
    pub(super) async fn check_entries(
        &mut self,
        range: &KeyRange,
        entries: &mut Vec<(Bytes, Value)>,
        newest: Timestamp,
    ) -> Result<(), Error> {
        let Some(table) = self.written_table_of(&range.start) else { return Ok(()) };
        if self.has_claims(table, range) {
            let mut row = index_prefix(table, 0);
            for (key, primary) in std::mem::replace(entries, Vec::with_capacity(entries.len())) {
                row.truncate(INDEX_PREFIX_BYTES);
                row.extend_from_slice(entry::split(&primary).1);
                if let Some(freed) = self.refilled_at(&row)? {
                    // The new row may have the same entry. This read must not make that write a conflict.
                    if self.writes.get(&key)?.is_some() && !self.cx.is_serializable() {
                        self.reads.point(&key, freed, false);
                    }
                    continue;
                }
                // Two rows have this unique key, and the index has room for one.
                if self.refilled_at(&key)?.is_some() {
                    return Err(Error::Serialization(Conflict::Updated(row)));
                }
                entries.push((key, primary));
            }
        }
        self.validate_writes(table, newest).await
    }

    /// The same for a read of the present that begins at this key. It sees no older versions.
    pub(super) async fn check_newest(&mut self, key: &[u8], newest: Timestamp) -> Result<(), Error> {
        match self.written_table_of(key) {
            Some(table) => self.validate_writes(table, newest).await,
            None => Ok(()),
        }
    }

    /// The same for entries that were read elsewhere (PD3). False: they have to be scanned.
    pub(super) async fn check_computed(
        &mut self,
        range: &KeyRange,
        newest: Timestamp,
    ) -> Result<bool, Error> {
        let Some(table) = self.written_table_of(&range.start) else { return Ok(true) };
        self.validate_writes(table, newest).await?;
        // Nearly always the claimed keys have been free since the snapshot.
        let (claimed, seen) = (&mut self.index_checks.late_claims, self.snapshot.ts());
        let Some(to) = claimed.range(&rows_of(table)).map(|(_, at)| *at).max() else { return Ok(true) };
        let span = |(key, _)| ReadSpan { range: KeyRange::point(key), seen };
        let spans = Vec::from_iter(claimed.range(&rows_of(table)).map(span));
        if self.cx.coordinator.validate(self.cx.id, spans.clone(), to).await.is_err() {
            return Ok(false);
        }
        spans.iter().for_each(|span| _ = claimed.remove(&span.range.start));
        Ok(true)
    }

    /// For a key that the transaction has written: the moment after the snapshot at which it was free.
    pub(super) fn refilled_at(&mut self, key: &[u8]) -> Result<Option<Timestamp>, Error> {
        match self.index_checks.late_claims.get(key) {
            Some(&at) if at > self.snapshot.ts() => Ok(self.writes.get(key)?.map(|_| at)),
            _ => Ok(None),
        }
    }
}
