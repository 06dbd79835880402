//! Writes long ascending stretches of rows straight to table files (ADR 68).
//!
//! The rows bypass the memtable, which all writers share. An ingestion waits for compaction sooner than they do.
//!
//! Invariants
//!   IG1  Everything that was written before is flushed first. A deletion in a memtable would hide the new
//!        rows, and a crash would keep them without the earlier batches.
//!   IG2  No row is ingested under a range tombstone, nor under one whose removal is not durable. Only a batch
//!        marks a tombstone as rewritten (RG2).
//!
//! Failure: an error is returned. Files that were not registered are removed at the next opening.

use std::sync::atomic::Ordering;

use isochrone_base::{Bytes, bank};

use super::scan::Write;
use super::{L0_RUNS_DELAY, LsmEngine, worker};
use crate::engine::{Rows, write_in_batches};
use crate::{ENGINE_KEY_BYTES_MAX, Engine, Result};

/// A stretch gets files of its own if it is as large as a memtable divided by this.
const MEMTABLE_PART: u64 = 4;

/// See [`Engine::ingest`].
pub(super) fn ingest(engine: &LsmEngine, rows: &mut Rows<'_>, batch_bytes: usize) -> Result<()> {
    let (shared, mut rows) = (&*engine.shared, rows.peekable());
    let bytes_min = (shared.config.memtable_bytes / MEMTABLE_PART) as usize;
    while rows.peek().is_some() {
        // IG2: before the flush.
        let tombstones = shared.view().tombstones.clone();
        let is_hidden = |key: &[u8]| tombstones.may_hide(key) && !bank::has("ingestion-ignores-tombstones");
        let mut last = Bytes::new();
        let mut stretch = std::iter::from_fn(|| {
            let goes_on = |key: &Bytes| last < *key && key.len() <= ENGINE_KEY_BYTES_MAX && !is_hidden(key);
            rows.next_if(|(key, _)| goes_on(key)).inspect(|(key, _)| last = key.clone())
        });
        let (mut head, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_min
            && let Some((key, value)) = stretch.next()
        {
            bytes += key.len() + value.len();
            head.push((key, value));
        }
        if bytes >= bytes_min {
            write_tables(engine, head.into_iter().chain(stretch))?;
        } else if head.is_empty() {
            // The next key is hidden, or one that a batch refuses.
            let first = rows.next();
            let hidden = std::iter::from_fn(|| rows.next_if(|(key, _)| is_hidden(key)));
            write_in_batches(engine, &mut first.into_iter().chain(hidden), batch_bytes)?;
        } else {
            write_in_batches(engine, &mut head.into_iter(), batch_bytes)?;
        }
    }
    Ok(())
}

fn write_tables(engine: &LsmEngine, rows: impl Iterator<Item = (Bytes, Bytes)>) -> Result<()> {
    let shared = &*engine.shared;
    if !bank::has("ingestion-skips-the-flush") {
        engine.flush()?;
    }
    let gate = shared.wait_for_fewer_runs(L0_RUNS_DELAY * 2 / 3);
    gate.check()?;
    // The number is published before any view shows its tables.
    let seqno = shared.seq.next();
    shared.published.store(seqno + 1, Ordering::Release);
    drop(gate);
    let mut bytes = 0;
    let writes = rows.map(|(key, value)| {
        bytes += (key.len() + value.len()) as u64;
        // The writer keeps a key of each block, which must not keep the caller's whole buffer in memory.
        Ok(Write { key: Bytes::copy_from_slice(&key), value: Some(value), seqno })
    });
    let values = worker::add_tables(shared, writes, true)?;
    worker::publish_added(shared, values, false)?;
    shared.gate().stats.ingested_bytes += bytes;
    shared.rounds.request();
    Ok(())
}
