//! Read-ahead for transactions that read many rows by key: one scan answers the point reads and short scans
//! that follow it.
//!
//! A bulk statement reads each key before it writes it, mostly in key order; so does a join that looks rows
//! up in an index. Without this every row costs a request.
//!
//! Invariants
//!   RA1  A window holds all rows of its range at one timestamp, and answers reads at that timestamp only.
//!        The shard has recorded the scan (R4), so no commit can change that answer.
//!   RA2  Only keys that are asked for enter the read set: reading ahead causes no conflict at COMMIT.
//!
//! Bounds: one page for each of [`INDEXES_MAX`] indexes; keys of further ones are read one by one. Where
//! windows go unused, they shrink and become rare.

use std::collections::BTreeMap;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Key, KeyRange, Timestamp};
use isochrone_kv::buffer::covered;
use isochrone_shard::api::{Page, Seen};

/// Bytes of a page, about.
pub(crate) const PAGE_BYTES_MAX: usize = 64 << 10;
/// Rows of a page, at first and at most.
const PAGE_ROWS: (usize, usize) = (8, 1_024);
/// Scans that ask for more rows are no lookups.
pub(crate) const LOOKUP_ROWS_MAX: usize = 128;
/// A scan that a window answers counts as so many point reads: opening it would cost about as much as reading
/// twice as many rows.
const SCAN_HITS: usize = 32;
const INDEXES_MAX: usize = 16;

/// Most reads between two windows that nobody uses.
const BACKOFF_MAX: usize = 1_024;

#[derive(Default)]
struct Window {
    cached: Option<(KeyRange, Timestamp, Page)>,
    hits: usize,
    /// Reads to leave out before the next scan, and how many it was the last time.
    wait: usize,
    backoff: usize,
}

/// Pages that were read ahead to answer later point reads.
#[derive(Default)]
pub(crate) struct ReadAhead {
    misses: usize,
    windows: BTreeMap<Key, Window>,
}

impl ReadAhead {
    /// What a read of the key at `ts` answers, if that is known. The version is at most as new as it says.
    pub fn get(&mut self, key: &[u8], ts: Timestamp) -> Option<Option<Seen>> {
        let window = self.windows.get_mut(key.get(..INDEX_PREFIX_BYTES)?)?;
        let (_, _, page) =
            window.cached.as_ref().filter(|(range, at, _)| *at == ts && range.contains(key))?;
        window.hits += 1;
        let found = page.rows.binary_search_by(|(k, _)| k[..].cmp(key)).ok();
        Some(found.map(|i| Seen { value: page.rows[i].1.clone(), ts: page.newest }))
    }

    /// The same for all rows of a range, if there are at most so many. `spared`: the window was not read for
    /// this very scan.
    pub fn scan(&mut self, range: &KeyRange, ts: Timestamp, rows_max: usize, spared: bool) -> Option<Page> {
        let window = self.windows.get_mut(range.start.get(..INDEX_PREFIX_BYTES)?)?;
        let (_, _, page) =
            window.cached.as_ref().filter(|(cached, at, _)| *at == ts && cached.contains_range(range))?;
        let rows = &page.rows[page.rows.partition_point(|(key, _)| **key < *range.start)..];
        let count = rows.iter().take(rows_max + 1).take_while(|(key, _)| range.contains(key)).count();
        (count <= rows_max).then(|| {
            window.hits += usize::from(spared) * SCAN_HITS;
            Page { rows: rows[..count].to_vec(), rest: None, newest: page.newest }
        })
    }

    /// The key was not known: the range to scan and how many rows of it, if that is worth it. Never for the
    /// first `after` keys.
    pub fn plan(&mut self, key: &[u8], after: usize) -> Option<(KeyRange, usize)> {
        self.misses += 1;
        let prefix = key.get(..INDEX_PREFIX_BYTES).filter(|_| self.misses > after)?;
        if self.windows.len() < INDEXES_MAX && !self.windows.contains_key(prefix) {
            self.windows.insert(prefix.to_vec(), Window::default());
        }
        let window = self.windows.get_mut(prefix)?;
        if window.hits >= PAGE_ROWS.0 / 2 {
            window.backoff = 0;
        } else if window.wait > 0 {
            window.wait -= 1;
            return None;
        }
        window.backoff = (2 * window.backoff + 1).min(BACKOFF_MAX);
        window.wait = window.backoff;
        let rows = (2 * std::mem::take(&mut window.hits)).clamp(PAGE_ROWS.0, PAGE_ROWS.1);
        Some((KeyRange::new(key, KeyRange::prefix(prefix).end), rows))
    }

    /// Keeps the answer to what [`ReadAhead::plan`] asked for, unless it ends with a large value.
    pub fn fill(&mut self, range: &KeyRange, ts: Timestamp, page: Page) {
        let small = page.rows.last().is_none_or(|(_, value)| value.len() <= PAGE_BYTES_MAX);
        if let Some(window) = self.windows.get_mut(&range.start[..INDEX_PREFIX_BYTES]) {
            window.cached = small.then(|| (covered(range, page.rest.as_ref(), false), ts, page));
        }
    }
}
