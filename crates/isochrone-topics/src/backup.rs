//! Partitions in backups.
//!
//! A backup holds batches as rows behind their partition's key. A restore writes these as it writes any row, and
//! the partition takes them into its log before it takes anything else. Each row has the timestamp of its commit,
//! so a restore to a moment leaves out the same transactions from topics as from tables.

use isochrone_base::{Bytes, Key, KeyRange, Timestamp};
use isochrone_kv::{Isolation as Level, ScanOptions, TxnOptions};
use isochrone_sequencer::Consistency;

use crate::error::Result;
use crate::log::{Entry, Isolation, Item, Read, Request, Start};
use crate::partition::Partition;
use crate::stored::Stored;

/// What follows the key of a partition in the keys of such rows.
const RESTORED: u8 = b'r';
/// Rows that one request imports at most. A page also ends at about a megabyte.
const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 4_096 };

/// The timestamp of a row that a restore to any moment has.
const ALWAYS: Timestamp = Timestamp::MIN;

/// A row of a backup: the moment from which a restore has it, its key and its value.
pub type Row = (Timestamp, Key, Bytes);

/// Reads a partition for one layer of a backup.
pub struct Export<'a> {
    partition: &'a Partition,
    upto: Timestamp,
    /// The offsets that the log had when the export began.
    offsets: std::ops::Range<i64>,
    /// Where the batches end that it has read.
    reached: i64,
    next: Option<Start>,
}

impl Partition {
    /// The batches that were appended after one timestamp and committed up to another. `None`: compaction has
    /// removed a tombstone among them, so the earlier layers would bring its key back.
    pub async fn export(&self, after: Option<Timestamp>, upto: Timestamp) -> Result<Option<Export<'_>>> {
        self.drain(upto).await?;
        // So the next layer finds whatever this one does not.
        let log = self.write(Request::Barrier { ts: upto }).await?;
        let next = Some(Start::After { ts: after.unwrap_or(Timestamp::MIN) });
        let is_whole = after.is_none_or(|after| log.purged <= after);
        Ok(is_whole.then_some(Export {
            partition: self,
            upto,
            offsets: log.start..log.end,
            reached: 0,
            next,
        }))
    }

    /// Takes in what a restore has left. The inbox is read only afterwards, so a cursor shows that nothing is left.
    pub(crate) async fn import(&self) -> Result<()> {
        let is_done = self.log().await?.inbox.ts > Timestamp::MIN;
        let mut rest = (!is_done).then(|| KeyRange::prefix(&[&self.key[..], &[RESTORED]].concat()));
        while let Some(range) = rest {
            let mut txn =
                self.store.begin(TxnOptions { isolation: Level::ReadCommitted, ..TxnOptions::default() });
            let page = txn.peek_scan(&range, PAGE).await?;
            if !page.rows.is_empty() {
                let keys = page.rows.iter().map(|(key, _)| key.slice(self.key.len()..)).collect();
                let items = page
                    .rows
                    .into_iter()
                    .map(|(_, row)| Item::decode(row))
                    .collect::<std::result::Result<_, _>>()?;
                self.write(Request::Import { keys, items }).await?;
            }
            rest = page.rest;
        }
        Ok(())
    }
}

impl Export<'_> {
    /// Layers may hold the same batch, and no restored row is written twice.
    fn key(&self, offset: i64) -> Key {
        [&self.partition.key[..], &[RESTORED], &offset.to_be_bytes(), &self.upto.0.to_be_bytes()].concat()
    }

    /// The next rows, in the order of their keys; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>> {
        let Some(from) = self.next.take() else { return Ok(None) };
        let page = self
            .partition
            .read_with(Read { from, ..Read::page(0, Isolation::Uncommitted) }, Consistency::Linearizable)
            .await?;
        let (mut rows, start) = (Vec::new(), page.log.start);
        // Retention may overtake the export.
        let is_overtaken = matches!(from, Start::Offset { offset } if offset < start);
        if is_overtaken || matches!(from, Start::After { .. }) {
            self.offsets.start = start;
        }
        let next = if is_overtaken { Some(start) } else { page.next_offset() };
        self.next = next.filter(|offset| *offset < self.offsets.end).map(|offset| Start::Offset { offset });
        // The start may lie inside a batch.
        let first = page.entries.first().map_or(start, |entry| entry.batch.base_offset().min(start));
        if first > self.reached && (!is_overtaken || self.next.is_none()) {
            let key = [&self.key(first - 1)[..], &[1]].concat();
            rows.push((ALWAYS, key, Item::RestoredGap { offset: first }.encode()));
        }
        self.reached = page.next_offset().unwrap_or(self.reached);
        for Entry { committed, batch, .. } in
            page.entries.into_iter().filter(|entry| entry.committed <= self.upto)
        {
            rows.push((
                committed,
                self.key(batch.base_offset()),
                Item::Restored { committed, batch }.encode(),
            ));
        }
        if self.next.is_none() {
            // A restore to an earlier moment has only the first, which aborts its open transactions.
            for (ts, place, offset) in [(ALWAYS, i64::MAX - 1, 0), (self.upto, i64::MAX, self.offsets.start)]
            {
                rows.push((ts, self.key(place), Item::RestoredStart { offset }.encode()));
            }
        }
        Ok(Some(rows))
    }
}
