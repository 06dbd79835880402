//! Writes long ascending stretches of rows straight to table files (ADR 68). They pass the memtable by, which all
//! writers share, and move down the levels as far as nothing overlaps them.
//!
//! Invariants
//!   IG1  Everything that was written before is flushed first. A deletion in a memtable would hide the new
//!        rows, and a crash would keep them without the earlier batches.
//!   IG2  No row is ingested under a range tombstone, nor under one whose removal is not durable. Only a batch
//!        marks a tombstone as rewritten (RG2).

use isochrone_base::{Bytes, bank};

use super::Lsm;
use crate::jobs::Output;
use crate::scan::Write;
use crate::{Batch, KEY_BYTES_MAX, Result};

/// A stretch gets files of its own if it is as large as a memtable divided by this.
const MEMTABLE_PART: u64 = 4;

impl Lsm {
    /// Writes many rows as a sequence of batches of about `batch_bytes` would. Their keys are distinct and absent,
    /// and nobody else writes or deletes them meanwhile. After an error, some of them may have been written.
    pub fn ingest(&self, rows: &mut dyn Iterator<Item = (Bytes, Bytes)>, batch_bytes: usize) -> Result<()> {
        let (mut rows, bytes_min) = (rows.peekable(), self.files.config.memtable_bytes / MEMTABLE_PART);
        while rows.peek().is_some() {
            // IG2: before the flush.
            let tombstones = self.view().tombstones.clone();
            let is_hidden =
                |key: &[u8]| tombstones.may_hide(key) && !bank::has("ingestion-ignores-tombstones");
            let mut last = Bytes::new();
            let mut stretch = std::iter::from_fn(|| {
                let goes_on = |key: &Bytes| last < *key && key.len() <= KEY_BYTES_MAX && !is_hidden(key);
                rows.next_if(|(key, _)| goes_on(key)).inspect(|(key, _)| last = key.clone())
            });
            let (mut head, mut bytes) = (Vec::new(), 0);
            while bytes < bytes_min
                && let Some((key, value)) = stretch.next()
            {
                bytes += (key.len() + value.len()) as u64;
                head.push((key, value));
            }
            if bytes >= bytes_min {
                self.write_tables(head.into_iter().chain(stretch))?;
            } else if head.is_empty() {
                // The next key is hidden, or one that a batch refuses.
                let first = rows.next();
                let hidden = std::iter::from_fn(|| rows.next_if(|(key, _)| is_hidden(key)));
                self.write_in_batches(first.into_iter().chain(hidden), batch_bytes)?;
            } else {
                self.write_in_batches(head.into_iter(), batch_bytes)?;
            }
        }
        Ok(())
    }

    fn write_in_batches(&self, rows: impl Iterator<Item = (Bytes, Bytes)>, bytes: usize) -> Result<()> {
        let mut batch = Batch::new();
        for (key, value) in rows {
            // A copy, so that no row keeps the buffer in memory that it is a part of.
            batch.put(key.to_vec(), Bytes::copy_from_slice(&value));
            if batch.bytes() >= bytes {
                self.wait_for_compaction();
                self.write(std::mem::take(&mut batch))?;
            }
        }
        self.write(batch)
    }

    fn write_tables(&self, rows: impl Iterator<Item = (Bytes, Bytes)>) -> Result<()> {
        if !bank::has("ingestion-skips-the-flush") {
            self.flush()?;
        }
        // The number is published before any view shows its tables.
        let seqno = self.wait(|| self.try_reserve_seqno())?;
        let (mut output, mut bytes) = (Output::new(&self.files, 0), 0);
        for (key, value) in rows {
            let row = Write { key, value: Some(value), seqno };
            bytes += row.bytes();
            output.push_new(row, true)?;
        }
        // A flush must not trust a later sync of the same folder.
        let edit = output.finish().inspect_err(|error| _ = self.poison::<()>(error.clone()))?;
        self.commit(&edit)?;
        self.count_ingested(bytes);
        Ok(())
    }
}
