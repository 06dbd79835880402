//! Batched reads: which rows a transaction reads before it is asked for them. They wait in [`super::cache`].
//!
//! | the caller | the batch | its request |
//! |---|---|---|
//! | announces keys and ranges | a list | one `look_up` for each shard |
//! | reads many keys in order, as loads and bulk writes do | a window | a `scan` from the present key |
//! | has read a long page | the next page | a `scan`, on another thread or node |
//!
//! Rows that were announced with locks ([`super::locks`]) are read here too, if they are unchanged (LA2).
//! An error of a batch is ignored. If it is about a wanted row, that row's own read meets it too.

use std::collections::BTreeMap;

use futures_util::stream::{StreamExt, iter};
use isochrone_base::{KeyRange, version};
use isochrone_kv::buffer::covered;
use isochrone_kv::{self as kv, BatchRead, ScanOptions};
use isochrone_shard::api::{Answers, Lookups, Page, ReadAs, Seen, ShardClient};

use super::cache::{Cache, Index, LOOKUP_ROWS_MAX, List, NextPage, Window, is_lookup};
use super::context::{Context, SCAN_BYTES_MAX};

/// Bytes of rows that one announcement asks for, of all shards together.
const LIST_BYTES_MAX: usize = 2 << 20;
/// A hint must not exhaust a transaction's memory: all lists take at most so much, and this part of its
/// share.
const KEPT_BYTES_MAX: usize = 8 << 20;
const SHARE_DIVISOR: usize = 8;
/// Shards that are asked at once; the others wait.
const REQUESTS_MAX: usize = 64;
/// Bytes of a window, about.
const WINDOW_BYTES_MAX: usize = 64 << 10;
/// Rows of a window, at first and at most.
const WINDOW_ROWS: (usize, usize) = (8, 1_024);
/// Indexes that get windows; keys of further ones are read one by one.
const INDEXES_MAX: usize = 16;
/// Most reads between two windows that nobody uses.
const BACKOFF_MAX: usize = 1_024;
/// Smaller pages do not pay for two thread switches, and their readers often stop.
const LONG_PAGE_ROWS_MIN: usize = 1_024;

#[derive(Default)]
pub(super) struct Batches {
    pub cache: Cache,
    misses: usize,
    backoffs: BTreeMap<Index, Backoff>,
}

/// Reads to leave out before the next window, and how many it was the last time.
#[derive(Default)]
struct Backoff {
    left: usize,
    last: usize,
}

impl Batches {
    /// The row, if a batch that was or is now read has it.
    pub async fn get(&mut self, cx: &Context, who: ReadAs, key: &[u8]) -> Option<Option<Seen>> {
        if let known @ Some(_) = self.cache.get(who, key) {
            return known;
        }
        let rows = self.plan_window(cx, key)?;
        self.read_window(cx, who, key, rows).await?.get(key)
    }

    /// The same for the first page of a range.
    pub async fn scan(
        &mut self,
        cx: &Context,
        who: ReadAs,
        range: &KeyRange,
        options: ScanOptions,
    ) -> Option<Page> {
        match self.cache.scan(who, range, options).await {
            None if is_lookup(options) => {}
            known => return known,
        }
        let rows = self.plan_window(cx, &range.start)?.max(LOOKUP_ROWS_MAX);
        self.read_window(cx, who, &range.start, rows).await?.scan(range, options)
    }

    /// Asks each shard once for its keys and ranges, without locks.
    pub async fn read_list(&mut self, cx: &Context, who: ReadAs, batch: BatchRead<'_>) {
        let BatchRead { keys, ranges, options, .. } = batch;
        let (client, memory) = (&*cx.coordinator.client, cx.new_account());
        let kept_bytes_max = KEPT_BYTES_MAX.min(memory.budget().share() / SHARE_DIVISOR);
        let all = Lookups {
            keys: keys.iter().take(Lookups::COUNT_MAX).cloned().collect(),
            ranges: ranges.iter().filter(|r| !r.is_empty()).take(Lookups::COUNT_MAX).cloned().collect(),
            options: ScanOptions { rows_max: options.rows_max.max(1), ..options },
            bytes_max: LIST_BYTES_MAX.min(kept_bytes_max / 2),
        };
        let (reads_left, options) = (all.keys.len() + all.ranges.len(), all.options);
        if reads_left == 0 || !cx.has(version::BATCHED_LOOKUPS) {
            return;
        }
        let (index, rows, pages) = (all.key().first_chunk().copied(), Vec::new(), Vec::new());
        let mut list = List { options, index, rows, pages, reads_left, memory };
        let ask = |lookups| async move { (client.look_up(who, &lookups).await.unwrap_or_default(), lookups) };
        let requests = Vec::from_iter(by_shard(client, all).into_iter().map(ask));
        let mut answers = iter(requests).buffered(REQUESTS_MAX);
        while let Some((Answers { rows, pages }, Lookups { keys, ranges, .. })) = answers.next().await {
            list.rows.extend(keys.into_iter().zip(rows.into_iter().chain(std::iter::repeat(None))));
            list.pages.extend(ranges.into_iter().zip(pages.into_iter().chain(std::iter::repeat(None))));
        }
        self.cache.keep_list(who, list, kept_bytes_max);
    }

    /// The cache lacks this key: how many rows to read from it on, if that is worth it. Where windows go
    /// unused, they shrink and become rare.
    fn plan_window(&mut self, cx: &Context, key: &[u8]) -> Option<usize> {
        self.misses += 1;
        let index: &Index =
            key.first_chunk().filter(|_| self.misses > cx.coordinator.config.staging.read_ahead_after())?;
        let backoff = match self.backoffs.len() < INDEXES_MAX {
            true => self.backoffs.entry(*index).or_default(),
            false => self.backoffs.get_mut(index)?,
        };
        let window = self.cache.window(index);
        if window.as_ref().is_some_and(|window| window.hits >= WINDOW_ROWS.0 / 2) {
            backoff.last = 0;
        } else if backoff.left > 0 {
            backoff.left -= 1;
            return None;
        }
        backoff.last = (2 * backoff.last + 1).min(BACKOFF_MAX);
        backoff.left = backoff.last;
        let hits = window.map_or(0, |window| std::mem::take(&mut window.hits));
        Some((2 * hits).clamp(WINDOW_ROWS.0, WINDOW_ROWS.1))
    }

    /// Reads so many rows from a key on, and keeps them unless they end with a large value.
    async fn read_window(
        &mut self,
        cx: &Context,
        who: ReadAs,
        key: &[u8],
        rows: usize,
    ) -> Option<&mut Window> {
        let index: &Index = key.first_chunk()?;
        let range = KeyRange::new(key, KeyRange::prefix(index).end);
        let page = cx.coordinator.client.scan(who, &range, false, rows, WINDOW_BYTES_MAX).await.ok()?;
        let is_small = page.rows.last().is_none_or(|(_, value)| value.len() <= WINDOW_BYTES_MAX);
        let window =
            is_small.then(|| Window { range: covered(&range, page.rest.as_ref(), false), page, hits: 0 });
        self.cache.replace_window(who, index, window);
        self.cache.window(index)
    }

    /// Begins to read what follows a long page, if there is memory for another one of its size.
    pub fn read_next_page(&mut self, cx: &Context, who: ReadAs, page: &kv::Page, options: ScanOptions) {
        let Some(range) = page.rest.as_ref().filter(|_| page.rows.len() >= LONG_PAGE_ROWS_MIN) else {
            return;
        };
        let mut memory = cx.coordinator.config.memory.account();
        let bytes = page.rows.iter().map(|row| size_of_val(row) + row.0.len() + row.1.len()).sum();
        if memory.grow(bytes).is_ok() {
            let (rest, client) = (range.clone(), cx.coordinator.client.clone());
            let task = cx.coordinator.runtime.spawn(async move {
                client.scan(who, &rest, options.reverse, options.rows_max, SCAN_BYTES_MAX).await.ok()
            });
            self.cache
                .replace_next_page(who, NextPage { range: range.clone(), options, task, _memory: memory });
        }
    }
}

/// Divides lookups and their bytes among the shards, in ascending order and without duplicates.
fn by_shard(client: &dyn ShardClient, all: Lookups) -> Vec<Lookups> {
    let Lookups { mut keys, mut ranges, options, bytes_max } = all;
    keys.sort_unstable();
    keys.dedup();
    ranges.sort_unstable();
    ranges.dedup();
    let (bytes_each, mut parts) = (bytes_max / (keys.len() + ranges.len()), Vec::new());
    while let Some(last) = keys.last().max(ranges.last().map(|range| &range.start)) {
        let shard = client.shard_ranges(last);
        let from = keys.partition_point(|key| **key < *shard.start());
        let keys = Vec::from_iter(keys.extract_if(from.., |key| shard.contains(key)));
        let from = ranges.partition_point(|range| *range.start < *shard.start());
        let ranges = Vec::from_iter(ranges.extract_if(from.., |range| shard.contains(&range.start)));
        parts.push(Lookups { bytes_max: bytes_each * (keys.len() + ranges.len()), keys, ranges, options });
    }
    parts.reverse();
    parts
}
