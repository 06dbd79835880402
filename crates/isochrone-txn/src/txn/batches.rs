//! Batched reads: which rows a transaction reads before it is asked for them. They wait in [`super::cache`].
//!
//! | the caller | the batch | its request |
//! |---|---|---|
//! | announces keys and ranges | a list | one `look_up` for each shard |
//! | announces entries of an index, and their table | a second list | the same, if the shard is at another node |
//! | reads many keys in order, as loads and bulk writes do | a window | a `scan` from the present key |
//! | has read a long page | the next page | a `scan`, on another thread or node |
//!
//! Rows that were announced with locks ([`super::locks`]) are read here too, if they are unchanged (LA2).
//! An error of a batch is ignored. If it is about a wanted row, that row's own read meets it too.

use std::collections::BTreeMap;

use futures_util::stream::{StreamExt, iter};
use isochrone_base::row::ColumnSet;
use isochrone_base::{Key, KeyRange, version};
use isochrone_kv::buffer::covered;
use isochrone_kv::{self as kv, BatchRead, Lock, ScanOptions};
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
    /// One key or range of an index has been announced with its table: the two prefixes and the wanted
    /// columns, for the next read.
    next_entry: Option<(Index, Key, ColumnSet)>,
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
        let table = self.table_of_entry(cx, key);
        if let known @ Some(_) = self.cache.get(who, key) {
            return known;
        }
        if let Some((table, columns)) = table {
            let batch =
                BatchRead { table: Some(&table), columns, ..BatchRead::keys(vec![key.to_vec()], Lock::None) };
            Box::pin(self.read_list(cx, who, batch)).await;
            return self.cache.get(who, key);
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
        let table = self.table_of_entry(cx, &range.start);
        match self.cache.scan(who, range, options).await {
            None if is_lookup(options) || table.is_some() => {}
            known => return known,
        }
        if let Some((table, columns)) = table {
            let entries = BatchRead::unlocked(&[], std::slice::from_ref(range), options);
            Box::pin(self.read_list(cx, who, BatchRead { table: Some(&table), columns, ..entries })).await;
            return self.cache.scan(who, range, options).await;
        }
        let rows = self.plan_window(cx, &range.start)?.max(LOOKUP_ROWS_MAX);
        self.read_window(cx, who, &range.start, rows).await?.scan(range, options)
    }

    /// If this is one entry or range of an index whose rows follow, leaves it to its own read, which may be the
    /// snapshot's first.
    pub fn defers(&mut self, batch: &BatchRead<'_>) -> bool {
        let (Some(table), ([key], []) | ([], [KeyRange { start: key, .. }])) =
            (batch.table, (&*batch.keys, batch.ranges))
        else {
            return false;
        };
        self.next_entry = key.first_chunk().map(|index| (*index, table.to_vec(), batch.columns));
        true
    }

    /// The table whose rows should come with the entries that are read now.
    fn table_of_entry(&mut self, cx: &Context, key: &[u8]) -> Option<(Key, ColumnSet)> {
        let (index, table, columns) = self.next_entry.take()?;
        (key.starts_with(&index) && cx.has(version::INDEX_LOOKUPS) && cx.coordinator.client.is_remote(key))
            .then_some((table, columns))
    }

    /// Asks each shard once for its keys and ranges, without locks.
    pub async fn read_list(&mut self, cx: &Context, who: ReadAs, batch: BatchRead<'_>) {
        let BatchRead { keys, ranges, options, table, columns, .. } = batch;
        let who = ReadAs { columns: cx.columns(columns), ..who };
        let (client, memory) = (&*cx.coordinator.client, cx.new_account());
        let kept_bytes_max = KEPT_BYTES_MAX.min(memory.budget().share() / SHARE_DIVISOR);
        let followed = self.cache.followed_rows(who);
        let is_missing = |key: &&Key| followed.is_none_or(|list| list.place(key).is_none());
        let all = Lookups {
            keys: keys.iter().take(Lookups::COUNT_MAX).filter(is_missing).cloned().collect(),
            ranges: ranges.iter().filter(|r| !r.is_empty()).take(Lookups::COUNT_MAX).cloned().collect(),
            options: ScanOptions { rows_max: options.rows_max.max(1), ..options },
            bytes_max: LIST_BYTES_MAX.min(kept_bytes_max / 2),
            table: table.filter(|_| cx.has(version::INDEX_LOOKUPS)).map(<[u8]>::to_vec),
        };
        let (reads_left, options) = (all.keys.len() + all.ranges.len(), all.options);
        if reads_left == 0 || !cx.has(version::BATCHED_LOOKUPS) {
            return;
        }
        let (index, rows, pages) = (all.key().first_chunk().copied(), Vec::new(), Vec::new());
        let mut list = List { options, index, rows, pages, reads_left, follows_entries: false, memory };
        let mut followed = Vec::new();
        let ask = |lookups| async move { (client.look_up(who, &lookups).await.unwrap_or_default(), lookups) };
        let requests = Vec::from_iter(by_shard(client, all).into_iter().map(ask));
        let mut replies = iter(requests).buffered(REQUESTS_MAX);
        while let Some((mut answers, lookups)) = replies.next().await {
            let rows = answers.rows.split_off(lookups.keys.len().min(answers.rows.len()));
            followed
                .extend(rows.into_iter().zip(lookups.row_keys(&answers)).filter(|(row, _)| row.is_some()));
            let (Answers { rows, pages }, Lookups { keys, ranges, .. }) = (answers, lookups);
            list.rows.extend(keys.into_iter().zip(rows.into_iter().chain(std::iter::repeat(None))));
            list.pages.extend(ranges.into_iter().zip(pages.into_iter().chain(std::iter::repeat(None))));
        }
        self.cache.keep_list(who, list, kept_bytes_max);
        if !followed.is_empty() {
            let mut rows = Vec::from_iter(followed.into_iter().map(|(row, key)| (key, row)));
            let (index, reads_left, memory) =
                (rows[0].0.first_chunk().copied(), rows.len(), cx.new_account());
            rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            let list =
                List { options, index, rows, pages: Vec::new(), reads_left, follows_entries: true, memory };
            self.cache.keep_list(who, list, kept_bytes_max);
        }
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
    let Lookups { mut keys, mut ranges, options, bytes_max, table } = all;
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
        let bytes_max = bytes_each * (keys.len() + ranges.len());
        parts.push(Lookups { keys, ranges, options, bytes_max, table: table.clone() });
    }
    parts.reverse();
    parts
}
