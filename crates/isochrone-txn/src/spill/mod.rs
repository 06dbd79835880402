//! The writes of a large transaction that have left memory: sorted runs in temporary files, below the write
//! buffer.
//!
//!     put ──▶ write buffer ──full──▶ run, run, run .. ──COMMIT: merged──▶ staged pieces
//!
//! Shards know nothing of it. Runs are merged before COMMIT only if reads pay for it: a load in key order
//! never looks at them.
//!
//! Invariants
//!   SP1  Each write keeps its number. A read sees the last write of a key up to a number, so a savepoint is
//!        a number, and a rollback or hiding rewrites nothing.
//!   SP2  The read of a written row moves from the read set into the run. It is validated as before: when the
//!        snapshot moves, as the write's `seen`, or, if the write was rolled back, in the read set again at
//!        COMMIT.
//!
//! Failure: after [`Error::TempFile`] writes may be lost, and the transaction cannot commit.

mod run;
pub(crate) mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

use isochrone_base::keyspace::temporary_table_of;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, Value};
use isochrone_kv::buffer::{WriteBuffer, covered, overlay, rest_after};
use isochrone_kv::{Error, Page, ScanOptions, TempSpace};
use isochrone_shard::api::{ReadSpan, Write};
use run::{Entry, Merge, Run, UNDONE, Writer};

use crate::readset::{INDEX_BYTES, ReadKind, ReadSet};

/// Runs of one level that are merged if reads pay for it, and that are merged in any case.
const MERGE_RUNS: (usize, usize) = (if cfg!(test) { 2 } else { 8 }, 1_024);
/// A seek in a run costs as much as merging so many entries.
const SEEK_COST: usize = 32;
/// Entries, and bytes of values, that are processed before the task yields.
pub(crate) const STEP_ENTRIES: usize = if cfg!(test) { 3 } else { 4_096 };
const STEP_BYTES: usize = 1 << 20;

static ALL: KeyRange = KeyRange { start: Key::new(), end: Key::new() };

/// A transaction's writes in temporary files.
#[derive(Default)]
pub(crate) struct Spilled {
    /// Oldest first.
    runs: Vec<Run>,
    /// Of each index, the last key in any run.
    ends: BTreeMap<Key, Key>,
    /// Reads come here: new runs get filters.
    is_read: bool,
    /// What they have cost since the last merge, in entries.
    cost: usize,
    /// The runs to merge next, and at which cost.
    due: Option<(Range<usize>, usize)>,
    /// The newest read in any run.
    seen_max: Option<Timestamp>,
    memory_bytes: usize,
    /// Rows, and bytes of keys and values; with those that were overwritten or rolled back since.
    pub rows: usize,
    pub bytes: usize,
    discarded: Discarded,
}

/// The temporary tables whose writes are left out of new runs, and what they still take in older ones.
#[derive(Default)]
struct Discarded {
    tables: BTreeSet<u32>,
    bytes: usize,
    /// What the other temporary tables take, and what all writes do.
    live_bytes: BTreeMap<u32, usize>,
    all_bytes: usize,
}

impl Discarded {
    fn has(&self, key: &[u8]) -> bool {
        temporary_table_of(key).is_some_and(|table| self.tables.contains(&table))
    }

    fn note_write(&mut self, key: &[u8], value: Option<&[u8]>) {
        let bytes = key.len() + value.map_or(0, <[u8]>::len);
        self.all_bytes += bytes;
        if let Some(table) = temporary_table_of(key) {
            *self.live_bytes.entry(table).or_default() += bytes;
        }
    }
}

/// Lets other tasks run during long work on runs.
#[derive(Default)]
pub(crate) struct Pace(usize);

impl Pace {
    pub async fn step(&mut self, bytes: usize) {
        self.0 += STEP_BYTES / STEP_ENTRIES + bytes;
        if self.0 >= STEP_BYTES {
            self.0 = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// Lays the writes of some runs up to this number over a page of the range. The result may end early, even without a
/// row.
fn overlay_runs(
    mut entries: Merge<'_>,
    upto: usize,
    range: &KeyRange,
    mut page: Page,
    options: ScanOptions,
) -> Result<Page, Error> {
    let mut own: Vec<(Bytes, Option<Value>)> = Vec::new();
    let (mut keys, mut rows, mut bytes) = (0, 0, 0);
    while let Some(entry) = entries.next_key(upto)? {
        if entry.number != UNDONE {
            let value = entry.value.load()?;
            value.iter().for_each(|value| (rows, bytes) = (rows + 1, bytes + value.len()));
            own.push((entry.key.clone(), value));
        }
        keys += 1;
        if keys >= STEP_ENTRIES || rows >= options.rows_max || bytes >= STEP_BYTES {
            page.rows.retain(|(key, _)| if options.reverse { *key >= entry.key } else { *key <= entry.key });
            page.rest = rest_after(range, &entry.key, options.reverse);
            break;
        }
    }
    Ok(overlay(range, page, options, own.iter().map(|(key, value)| (&key[..], value))))
}

fn index_of(key: &[u8]) -> &[u8] {
    key.get(..INDEX_BYTES).unwrap_or(key)
}

impl Spilled {
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Its approximate memory usage.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The runs of a level share a file, which goes when they are merged.
    fn writer(&self, space: &Arc<TempSpace>, level: u32, keys: usize) -> Result<Writer, Error> {
        let file = match self.runs.iter().rfind(|run| run.level == level) {
            Some(run) => run.file.clone(),
            None => space.create()?,
        };
        Ok(Writer::new(file, level, if self.is_read { keys } else { 0 }))
    }

    /// Makes a run of everything in the buffer (SP2).
    pub fn spill(
        &mut self,
        space: &Arc<TempSpace>,
        buffer: &mut WriteBuffer,
        reads: &mut ReadSet,
    ) -> Result<(), Error> {
        let mut writer = self.writer(space, 0, buffer.rows())?;
        (self.rows, self.bytes) = (self.rows + buffer.rows(), self.bytes + buffer.bytes());
        let mut keys = buffer.history().peekable();
        while let Some((key, writes)) = keys.next() {
            if self.discarded.has(key) {
                continue;
            }
            let known = reads.take(key);
            self.seen_max = self.seen_max.max(known.map(|known| known.seen));
            for write in writes {
                writer.push(key, write.number, known, write.value.as_deref())?;
                self.discarded.note_write(key, write.value.as_deref());
            }
            if keys.peek().is_none_or(|(next, _)| index_of(next) != index_of(key)) {
                let end = self.ends.entry(index_of(key).to_vec()).or_default();
                *end = key.max(end).to_vec();
            }
        }
        drop(keys);
        buffer.clear();
        self.runs.push(writer.finish()?);
        self.plan();
        Ok(())
    }

    /// The runs have changed.
    fn plan(&mut self) {
        self.memory_bytes = self.runs.iter().map(|run| run.memory_bytes).sum();
        let mut end = 0;
        let levels = self.runs.chunk_by(|a, b| a.level == b.level).filter_map(|runs| {
            end += runs.len();
            let entries: usize = runs.iter().map(|run| run.entries).sum();
            let helps =
                runs.len() >= MERGE_RUNS.0 || runs.iter().any(|run| run.entries > 0 && !run.has_filter());
            helps.then_some((end - runs.len()..end, if runs.len() < MERGE_RUNS.1 { entries } else { 0 }))
        });
        self.due = levels.min_by_key(|(_, cost)| *cost);
    }

    pub fn merge_is_due(&self) -> bool {
        self.due.as_ref().is_some_and(|(_, cost)| self.cost >= *cost)
    }

    /// Merges the runs of a level into one of the next. Dropped, it changes nothing.
    pub async fn merge(&mut self, space: &Arc<TempSpace>) -> Result<(), Error> {
        let Some((which, _)) = self.due.clone() else { return Ok(()) };
        let runs = &self.runs[which.clone()];
        let mut writer = self.writer(space, runs[0].level + 1, runs.iter().map(|run| run.entries).sum())?;
        let (mut entries, mut pace) = (Merge::new(runs, &ALL, false)?, Pace::default());
        while let Some(entry) = entries.next()? {
            if self.discarded.has(&entry.key) {
                pace.step(0).await;
                continue;
            }
            let value = if entry.number == UNDONE { None } else { entry.value.load()? };
            writer.push(&entry.key, entry.number, entry.known, value.as_deref())?;
            pace.step(value.map_or(0, |value| value.len())).await;
        }
        drop(entries);
        self.runs.splice(which, [writer.finish()?]);
        self.cost = 0;
        self.plan();
        Ok(())
    }

    /// Nobody will read this temporary table again. Once such tables fill half of the runs, those are rewritten.
    pub async fn discard(&mut self, table: u32, space: Option<&Arc<TempSpace>>) -> Result<(), Error> {
        let discarded = &mut self.discarded;
        discarded.tables.insert(table);
        discarded.bytes += discarded.live_bytes.remove(&table).unwrap_or(0);
        let Some(space) = space.filter(|_| 2 * discarded.bytes > discarded.all_bytes) else { return Ok(()) };
        discarded.all_bytes -= std::mem::take(&mut discarded.bytes);
        self.due = Some((0..self.runs.len(), 0));
        self.merge(space).await
    }

    pub fn is_discarded(&self, table: u32) -> bool {
        self.discarded.tables.contains(&table)
    }

    /// Undoes the writes above this number.
    pub fn rollback_to(&mut self, number: usize) {
        self.runs.iter_mut().for_each(|run| run.live_to = run.live_to.min(number));
    }

    /// The last write of a key up to this number; `Some(None)` is a deletion.
    pub fn get(&mut self, key: &[u8], upto: usize) -> Result<Option<Option<Value>>, Error> {
        self.last_write(key, upto)?.map(|entry| entry.value.load()).transpose()
    }

    /// Was the key written above this number?
    pub fn has_written(&mut self, key: &[u8], since: usize) -> Result<bool, Error> {
        let Some(upto) = self.runs.iter().map(|run| run.live_to).max().filter(|last| *last > since) else {
            return Ok(false);
        };
        Ok(self.last_write(key, upto)?.is_some_and(|entry| entry.number > since))
    }

    /// Does any run have a key of the index with this prefix?
    pub fn has_index(&self, prefix: &[u8]) -> bool {
        self.ends.contains_key(prefix)
    }

    /// The `seen` of a key's write, if it has both.
    pub fn seen(&mut self, key: &[u8]) -> Result<Option<Timestamp>, Error> {
        if self.last_write(key, UNDONE - 1)?.is_none() {
            return Ok(None);
        }
        let read = self.written(&KeyRange::point(key))?.next().transpose()?;
        Ok(read.flatten().map(|read| read.seen))
    }

    /// The reads of the written keys in a range; `None` for each other key.
    pub fn written<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> Result<impl Iterator<Item = Result<Option<ReadSpan>, Error>> + use<'a>, Error> {
        let mut entries = Merge::new(&self.runs, range, false)?;
        Ok(std::iter::from_fn(move || entries.next_key(UNDONE - 1).transpose()).map(|entry| {
            let Entry { key, number, known, .. } = entry?;
            let known = known.filter(|_| number != UNDONE);
            Ok(known.map(|known| ReadSpan { range: KeyRange::point(&key), seen: known.seen }))
        }))
    }

    fn last_write(&mut self, key: &[u8], upto: usize) -> Result<Option<Entry>, Error> {
        if self.ends.get(index_of(key)).is_none_or(|end| **end < *key) {
            return Ok(None);
        }
        let (hash, range) = (run::hash(key), KeyRange::point(key));
        for run in self.runs.iter().rev().filter(|run| run.oldest <= upto.min(run.live_to)) {
            (self.is_read, self.cost) = (true, self.cost + 1);
            if !run.may_have(hash) {
                continue;
            }
            match Merge::new([run], &range, false)?.next_key(upto)? {
                Some(entry) if entry.number != UNDONE => return Ok(Some(entry)),
                _ => self.cost += SEEK_COST,
            }
        }
        Ok(None)
    }

    /// As [`WriteBuffer::overlay`], for the writes up to this number. The result may end early, even without
    /// a row.
    pub fn overlay(
        &mut self,
        range: &KeyRange,
        page: Page,
        options: ScanOptions,
        upto: usize,
    ) -> Result<Page, Error> {
        if self.is_empty() {
            return Ok(page);
        }
        let part = covered(range, page.rest.as_ref(), options.reverse);
        let mut indexes =
            self.ends.range::<[u8], _>((Bound::Included(index_of(&part.start)), Bound::Unbounded));
        let next = indexes.find(|(_, end)| **end >= part.start);
        if next.is_none_or(|(index, _)| !part.end.is_empty() && *index >= part.end) {
            return Ok(page);
        }
        let runs = self.runs.iter().filter(|run| run.oldest <= upto.min(run.live_to));
        let runs = runs.inspect(|_| (self.is_read, self.cost) = (true, self.cost + SEEK_COST));
        overlay_runs(Merge::new(runs, &part, options.reverse)?, upto, range, page, options)
    }

    /// The reads that it holds and that are known at or above `from`; `None` for each other entry.
    pub fn reads(
        &self,
        from: Timestamp,
    ) -> Result<impl Iterator<Item = Result<Option<ReadSpan>, Error>>, Error> {
        let mut entries = Merge::new(self.runs.iter().filter(|_| self.seen_max >= Some(from)), &ALL, false)?;
        Ok(std::iter::from_fn(move || entries.next().transpose()).map(move |entry| {
            let entry = entry?;
            let known = entry.known.filter(|known| known.kind != ReadKind::Span && known.seen >= from);
            Ok(known.map(|known| ReadSpan { range: KeyRange::point(&entry.key), seen: known.seen }))
        }))
    }

    /// W, in key order; `None` for a key whose writes were rolled back, and whose read is in `reads` again
    /// (SP2).
    pub fn writes(
        &self,
        reads: &mut ReadSet,
    ) -> Result<impl Iterator<Item = Result<Option<Write>, Error>>, Error> {
        let mut entries = Merge::new(&self.runs, &ALL, false)?;
        Ok(std::iter::from_fn(move || entries.next_key(UNDONE - 1).transpose()).map(|entry| {
            let run::Entry { key, number, known, value } = entry?;
            if number == UNDONE {
                known.into_iter().for_each(|known| reads.restore(&key, known));
                return Ok(None);
            }
            Ok(Some(Write { key: key.to_vec(), value: value.load()?, seen: known.map(|known| known.seen) }))
        }))
    }
}
