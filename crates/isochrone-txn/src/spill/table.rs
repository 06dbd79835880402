//! The committed rows of one temporary table: the latest changes in memory, and the others in sorted runs.
//!
//! Only one session uses them, so there are no versions and no locks.
//!
//! Invariant
//!   TR1  A [`Change`] is applied whole or not at all. All that can fail happens before [`Change::apply`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use isochrone_base::memory::{Account, Budget};
use isochrone_base::{Key, KeyRange, Timestamp, Value};
use isochrone_kv::buffer::{covered, overlay, range_of};
use isochrone_kv::{Error, Page, ScanOptions, TempSpace};
use tokio::sync::OwnedMutexGuard;

use super::run::{self, Merge, Run, UNDONE, Writer};
use super::{ALL, Pace, overlay_runs};

/// What a row takes in memory beside its key and value, about.
const ROW_BYTES: usize = 96;
/// A table keeps so much in memory at most, which is PostgreSQL's default for `temp_buffers`.
const MEMORY_BYTES_MAX: usize = if cfg!(test) { 2_000 } else { 8 << 20 };
/// A smaller table is not worth a file.
const SPILL_BYTES_MIN: usize = if cfg!(test) { 500 } else { 64 << 10 };
/// Tables spill early when together they hold one part in so many of the node's memory for queries.
const MEMORY_PART: usize = 8;

fn weight(key: &[u8], value: Option<&Value>) -> usize {
    key.len() + value.map_or(0, |value| value.len()) + ROW_BYTES
}

pub(crate) struct Rows {
    space: Option<Arc<TempSpace>>,
    /// `None` hides a row of a run.
    memory: BTreeMap<Key, Option<Value>>,
    memory_bytes: usize,
    /// Oldest first. The entries of a later run have higher numbers.
    runs: Vec<Run>,
    account: Account,
    /// What all temporary tables of the node hold in memory.
    total: Arc<AtomicUsize>,
    /// When it was created, or last changed by a transaction.
    pub changed: Timestamp,
}

impl Rows {
    pub fn new(
        space: Option<Arc<TempSpace>>,
        budget: &Arc<Budget>,
        total: Arc<AtomicUsize>,
        changed: Timestamp,
    ) -> Rows {
        let (memory, runs, account) = (BTreeMap::new(), Vec::new(), budget.account_in(&total));
        Rows { space, memory, memory_bytes: 0, runs, account, total, changed }
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Value>, Error> {
        let own = self.memory.get(key);
        if own.is_some() || self.runs.is_empty() {
            return Ok(own.cloned().flatten());
        }
        let (hash, range) = (run::hash(key), KeyRange::point(key));
        for run in self.runs.iter().rev().filter(|run| run.may_have(hash)) {
            if let Some(entry) = Merge::new([run], &range, false)?.next()? {
                return entry.value.load();
            }
        }
        Ok(None)
    }

    /// The first rows of a range. The page may end early, even without a row.
    pub fn scan(&self, range: &KeyRange, options: ScanOptions) -> Result<Page, Error> {
        let entries = Merge::new(&self.runs, range, options.reverse)?;
        let page = overlay_runs(entries, UNDONE - 1, range, Page::default(), options)?;
        let part = covered(range, page.rest.as_ref(), options.reverse);
        let own = range_of(&self.memory, &part).map(|(key, value)| (&key[..], value));
        Ok(match options.reverse {
            true => overlay(range, page, options, own.rev()),
            false => overlay(range, page, options, own),
        })
    }

    /// Removes the rows of a range, and frees their space.
    pub async fn clear(&mut self, range: &KeyRange) -> Result<(), Error> {
        let is_outside = |key: &[u8]| !range.contains(key);
        self.memory.retain(|key, _| is_outside(key));
        self.memory_bytes = self.memory.iter().map(|(key, value)| weight(key, value.as_ref())).sum();
        let around =
            [KeyRange::new(Key::new(), range.start.clone()), KeyRange::new(range.end.clone(), Key::new())];
        self.merge(0, &around).await
    }

    /// Replaces the runs from this one on by a single run of their rows in these ranges.
    async fn merge(&mut self, from: usize, ranges: &[KeyRange]) -> Result<(), Error> {
        let runs = &self.runs[from..];
        if let Some(space) = self.space.as_ref().filter(|_| !runs.is_empty()) {
            let mut writer = Writer::new(space.create()?, 0, runs.iter().map(|run| run.entries).sum());
            let mut pace = Pace::default();
            for range in ranges {
                let mut entries = Merge::new(runs, range, false)?;
                while let Some(entry) = entries.next_key(UNDONE - 1)? {
                    let value = entry.value.load()?;
                    if value.is_some() || from > 0 {
                        writer.push(&entry.key, entry.number, None, value.as_deref())?;
                    }
                    pace.step(value.map_or(0, |value| value.len())).await;
                }
            }
            let merged = writer.finish()?;
            self.runs.splice(from.., Some(merged).filter(|run| run.entries > 0));
        }
        self.account.set(self.held_bytes()).map_err(Error::OutOfMemory)
    }

    /// Merges each run with the later ones once those are as large, which keeps their number logarithmic.
    async fn compact(&mut self) -> Result<(), Error> {
        let later = |at: usize| self.runs[at + 1..].iter().map(|run| run.entries).sum::<usize>();
        match (0..self.runs.len()).find(|at| self.runs[*at].entries <= later(*at)) {
            Some(from) => self.merge(from, std::slice::from_ref(&ALL)).await,
            None => Ok(()),
        }
    }

    fn held_bytes(&self) -> usize {
        self.memory_bytes + self.runs.iter().map(|run| run.memory_bytes).sum::<usize>()
    }

    fn next_number(&self) -> usize {
        self.runs.last().map_or(1, |run| run.live_to + 1)
    }

    /// Moves what is in memory to a run.
    fn flush(&mut self, space: &Arc<TempSpace>) -> Result<(), Error> {
        if !self.memory.is_empty() {
            let (mut writer, number) =
                (Writer::new(space.create()?, 0, self.memory.len()), self.next_number());
            self.memory
                .iter()
                .try_for_each(|(key, value)| writer.push(key, number, None, value.as_deref()))?;
            self.runs.push(writer.finish()?);
            (self.memory, self.memory_bytes) = Default::default();
        }
        Ok(())
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        let (bytes, budget) = (self.memory_bytes + bytes, self.account.budget());
        bytes <= SPILL_BYTES_MIN
            || bytes <= MEMORY_BYTES_MAX.min(budget.share() / MEMORY_PART)
                && self.total.load(Ordering::Relaxed) <= budget.limit() / MEMORY_PART
    }
}

/// Writes that are about to be applied. Nobody can read the table meanwhile.
pub(crate) struct Change {
    table: OwnedMutexGuard<Rows>,
    /// The writes, unless they are too many for memory.
    writes: Vec<(Key, Option<Value>)>,
    bytes: usize,
    writer: Option<Writer>,
    run: Option<Run>,
}

impl Change {
    pub async fn begin(mut table: OwnedMutexGuard<Rows>) -> Result<Change, Error> {
        table.compact().await?;
        Ok(Change { table, writes: Vec::new(), bytes: 0, writer: None, run: None })
    }

    /// Adds a write. Keys must ascend.
    pub fn push(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        if let Some(writer) = &mut self.writer {
            return writer.push(&key, self.table.next_number(), None, value.as_deref());
        }
        self.bytes += weight(&key, value.as_ref());
        self.writes.push((key, value));
        let Some(space) = self.table.space.clone() else { return self.reserve() };
        if self.table.has_room_for(self.bytes) && self.reserve().is_ok() {
            return Ok(());
        }
        self.table.flush(&space)?;
        if self.table.has_room_for(self.bytes) && self.reserve().is_ok() {
            return Ok(());
        }
        (self.writer, self.bytes) = (Some(Writer::new(space.create()?, 0, 0)), 0);
        std::mem::take(&mut self.writes).into_iter().try_for_each(|(key, value)| self.push(key, value))
    }

    fn reserve(&mut self) -> Result<(), Error> {
        let bytes = self.table.held_bytes() + self.bytes;
        self.table.account.set(bytes).map_err(Error::OutOfMemory)
    }

    /// After the last write.
    pub fn finish(&mut self) -> Result<(), Error> {
        self.run = self.writer.take().map(Writer::finish).transpose()?;
        self.bytes += self.run.as_ref().map_or(0, |run| run.memory_bytes);
        self.reserve()
    }

    /// TR1. `committed` is the timestamp of the transaction, if it is one.
    pub fn apply(mut self, committed: Option<Timestamp>) {
        let table = &mut *self.table;
        table.runs.extend(self.run.take());
        table.changed = committed.map_or(table.changed, |ts| ts.max(table.changed));
        for (key, value) in self.writes.drain(..) {
            if let Some(old) = table.memory.remove(&key) {
                table.memory_bytes -= weight(&key, old.as_ref());
            }
            if value.is_some() || !table.runs.is_empty() {
                table.memory_bytes += weight(&key, value.as_ref());
                table.memory.insert(key, value);
            }
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let unused = self.table.account.held().saturating_sub(self.table.held_bytes());
        self.table.account.shrink(unused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rows_agree_with_a_map_through_spills_merges_and_abandoned_changes() {
        let budget = Budget::new(1 << 30, 1 << 30);
        let space = TempSpace::new(Arc::new(isochrone_env::fake::MemDisk::new()), "/tmp".into(), u64::MAX);
        let rows = Rows::new(Some(space.clone()), &budget, Arc::default(), Timestamp::MIN);
        let (table, mut model) = (Arc::new(tokio::sync::Mutex::new(rows)), BTreeMap::new());
        let mut state = 1u64;
        let mut below = move |end: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % end
        };
        let (key, mut runs_max) = (|n: u64| vec![1, n as u8], 0);
        for round in 0..600u64 {
            let mut change = Change::begin(table.clone().lock_owned().await).await.unwrap();
            let (mut next, gap_max) = (model.clone(), [3, 30, 200][below(3) as usize]);
            let mut n = below(gap_max);
            while n < 200 {
                let value = (below(3) > 0).then(|| Value::from(vec![round as u8; below(60) as usize]));
                change.push(key(n), value.clone()).unwrap();
                let _before = match value {
                    Some(value) => next.insert(key(n), value),
                    None => next.remove(&key(n)),
                };
                n += 1 + below(gap_max);
            }
            change.finish().unwrap();
            if below(5) > 0 {
                change.apply(None);
                model = next;
            } else {
                drop(change);
            }
            let mut rows = table.lock().await;
            let start = below(200);
            let range = KeyRange::new(key(start), key(start + below(56)));
            if below(20) == 0 {
                rows.clear(&range).await.unwrap();
                model.retain(|key, _| !range.contains(key));
            }
            assert_eq!(rows.get(&key(start)).unwrap(), model.get(&key(start)).cloned(), "round {round}");
            let options = ScanOptions { reverse: below(2) == 0, rows_max: 1 + below(9) as usize };
            let (mut rest, mut found) = (Some(range.clone()), Vec::new());
            while let Some(range) = rest {
                let page = rows.scan(&range, options).unwrap();
                found.extend(page.rows.into_iter().map(|(key, value)| (key.to_vec(), value)));
                rest = page.rest;
            }
            if options.reverse {
                found.reverse();
            }
            let wanted = range_of(&model, &range).map(|(key, value)| (key.clone(), value.clone()));
            assert_eq!(found, Vec::from_iter(wanted), "round {round}");
            assert!(rows.memory_bytes <= MEMORY_BYTES_MAX);
            runs_max = runs_max.max(rows.runs.len());
        }
        assert!((3..12).contains(&runs_max), "{runs_max}");
        drop(table);
        assert_eq!((space.bytes(), budget.used()), (0, 0));
    }
}
