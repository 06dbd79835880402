//! A snapshot whose scans of the data space skip deletions: whole blocks of them in the engine, and dead spans. They
//! also report new spans.
//!
//! Invariant
//!   DD3  A scan leaves out only keys whose newest complete version, at some moment of the scan, was a
//!        deletion at or below its timestamp. They have no row at that timestamp and no change above it.
//!
//! So a scan may miss an incomplete write, and may reflect a deletion that is later than its snapshot. A
//! shard allows for both, because a write is pending until it is complete (S2).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use isochrone_base::memory::Budget;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp};

use isochrone_lsm::Skip;

use super::dead_spans::LEARN_KEYS_MAX;
use super::{DeadSpans, Space, deleted_at};
use crate::engine::{Lookups, Visitor};
use crate::{Counted, Reader, Result, ScanIter, Snapshot};

/// A longer run of deletions is reported in parts.
const RUN_KEYS_MAX: usize = LEARN_KEYS_MAX / 2;

/// See the module.
pub struct Skipping(Arc<Shared>);

struct Shared {
    snapshot: Arc<dyn Snapshot>,
    spans: Arc<DeadSpans>,
    ts: Timestamp,
    budget: Option<Arc<Budget>>,
    skip: Arc<Skip>,
    newest_skipped: AtomicU64,
    stepped_over: AtomicUsize,
}

impl Skipping {
    /// The engine's latest state, for reads at `ts` and for changes above it. `budget` pays for large values.
    pub fn new(spans: &Arc<DeadSpans>, ts: Timestamp, budget: Option<Arc<Budget>>) -> Skipping {
        Skipping(Arc::new(Shared {
            snapshot: spans.engine.snapshot(),
            spans: spans.clone(),
            ts,
            budget,
            skip: Arc::new(Skip::new(ts.0)),
            newest_skipped: AtomicU64::new(Timestamp::MIN.0),
            stepped_over: AtomicUsize::new(0),
        }))
    }

    /// The same state, whose scans skip nothing.
    pub fn unskipped(&self) -> Arc<dyn Snapshot> {
        let snapshot = self.0.snapshot.clone();
        match self.0.budget.clone() {
            Some(budget) => Arc::new(Counted(snapshot, budget)),
            None => snapshot,
        }
    }

    /// No deletion that its scans have left out is above this.
    pub fn newest_skipped(&self) -> Timestamp {
        Timestamp(self.0.newest_skipped.load(Relaxed).max(self.0.skip.newest()))
    }

    /// The deletions that its finished scans have not left out.
    pub fn stepped_over(&self) -> usize {
        self.0.stepped_over.load(Relaxed)
    }
}

impl Snapshot for Skipping {}

impl Reader for Skipping {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.snapshot.get(key)
    }

    fn lookups(&self) -> Lookups<'_> {
        self.0.snapshot.lookups()
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        let Some(mut cursor) = Cursor::open(&self.0, range, reverse) else {
            return self.0.snapshot.scan(range, reverse);
        };
        let mut rows = self.0.snapshot.scan_skipping(&cursor.rest, reverse, &self.0.skip);
        Box::new(std::iter::from_fn(move || {
            let row = rows.next();
            if let Some(Ok((key, version))) = &row
                && cursor.must_seek_after(key, version)
            {
                rows = cursor.shared.snapshot.scan_skipping(&cursor.rest, reverse, &cursor.shared.skip);
            }
            row
        }))
    }

    fn scan_since(&self, range: &KeyRange, since: Timestamp) -> ScanIter {
        self.0.snapshot.scan_since(range, since)
    }

    fn visit(&self, range: &KeyRange, visit: &mut Visitor<'_>) -> Result<()> {
        let Some(mut cursor) = Cursor::open(&self.0, range, false) else {
            return self.0.snapshot.visit(range, visit);
        };
        let mut seeks = true;
        while std::mem::take(&mut seeks) {
            self.0.snapshot.visit_skipping(&cursor.rest.clone(), &self.0.skip, &mut |key, version| {
                let goes_on = visit(key, version);
                seeks = goes_on && cursor.must_seek_after(key, version);
                goes_on && !seeks
            })?;
        }
        Ok(())
    }

    fn budget(&self) -> Option<&Arc<Budget>> {
        self.0.budget.as_ref()
    }
}

/// Follows one scan through its runs of deletions.
struct Cursor {
    shared: Arc<Shared>,
    reverse: bool,
    /// What was left of the range at the last probe of the cache.
    rest: KeyRange,
    /// Where the present run began. It is empty after a live key.
    run_from: Key,
    /// The deletions that were stepped over in this run, and the times that spans were skipped.
    steps: usize,
    skips: usize,
    stepped_over: usize,
}

impl Cursor {
    /// `None` outside the data space.
    fn open(shared: &Arc<Shared>, range: &KeyRange, reverse: bool) -> Option<Cursor> {
        let data = Space::Data.byte();
        if range.start.first() != Some(&data) || range.end.is_empty() || range.end[..] > [data + 1][..] {
            return None;
        }
        // The first run begins with the range, so that the next scan of it can skip before it seeks.
        let run_from = if reverse { range.end.clone() } else { range.start.clone() };
        let (shared, rest) = (shared.clone(), range.clone());
        let mut cursor = Cursor { shared, reverse, rest, run_from, steps: 0, skips: 0, stepped_over: 0 };
        cursor.skip();
        Some(cursor)
    }

    /// Notes a row of the scan. True: the scan continues with `rest`.
    #[inline]
    fn must_seek_after(&mut self, key: &[u8], version: &[u8]) -> bool {
        if deleted_at(version).is_some() {
            return self.step_over(key);
        }
        if !self.run_from.is_empty() {
            self.end_run();
        }
        false
    }

    fn step_over(&mut self, key: &[u8]) -> bool {
        if self.steps >= RUN_KEYS_MAX {
            self.end_run();
            self.run_from.clone_from(if self.reverse { &self.rest.end } else { &self.rest.start });
        } else if self.run_from.is_empty() {
            self.run_from.extend_from_slice(key);
            self.run_from.extend(self.reverse.then_some(0));
        }
        self.steps += 1;
        if !self.steps.is_multiple_of(self.shared.spans.limits.probe_keys) {
            return false;
        }
        let front = if self.reverse { &mut self.rest.end } else { &mut self.rest.start };
        key.clone_into(front);
        front.extend((!self.reverse).then_some(0));
        self.skip()
    }

    fn skip(&mut self) -> bool {
        let Shared { spans, ts, newest_skipped, .. } = &*self.shared;
        let Some(newest) = spans.skip(&mut self.rest, self.reverse, *ts) else { return false };
        newest_skipped.fetch_max(newest.0, Relaxed);
        self.skips += 1;
        true
    }

    /// Reports the run up to its last probe, if it is long or would extend a span.
    fn end_run(&mut self) {
        let spans = &self.shared.spans;
        if self.steps >= if self.skips > 0 { spans.limits.probe_keys } else { spans.limits.run_keys_min } {
            spans.learn(&match self.reverse {
                true => KeyRange::new(self.rest.end.clone(), self.run_from.clone()),
                false => KeyRange::new(self.run_from.clone(), self.rest.start.clone()),
            });
        }
        self.stepped_over += self.steps;
        self.run_from.clear();
        (self.steps, self.skips) = (0, 0);
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        if !self.run_from.is_empty() && !std::thread::panicking() {
            self.end_run();
        }
        self.shared.stepped_over.fetch_add(self.stepped_over, Relaxed);
    }
}
