//! Batched reads: which rows a transaction reads before it is asked for them. They wait in [`super::cache`].
//!
//! | the caller | the batch | its request |
//! |---|---|---|
//! | announces keys and ranges | a list | one `look_up` for each shard |
//! | announces entries of an index, and their table | a second list | the same, if the shard is at another node |
//! | reads many keys in order, as loads and bulk writes do | a window | a `scan` from the present key |
//! | reads many keys at other nodes in no order, as triggers and loops do | growing windows | the same |
//! | has read a long page | the next page | a `scan`, on another thread or node |
//!
//! Rows that were announced with locks ([`super::locks`]) are read here too, if they are unchanged (LA2).
//! An error of a batch is ignored. If it is about a wanted row, that row's own read meets it too.

use std::collections::BTreeMap;

use futures_util::stream::{StreamExt, iter};
use isochrone_base::row::ColumnSet;
use isochrone_base::{Key, KeyRange, Timestamp, entry, version};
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
/// A window over scattered reads has so many rows for each read that has missed. A round trip takes longer than
/// sending a thousand rows, so what is read in vain costs less time than those misses did.
const ROWS_PER_MISS: usize = 4;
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
    /// The reads of each index that went to another node, at this snapshot.
    remote_misses: (Timestamp, Vec<(Index, usize)>),
    /// That snapshot is a shared one, and reads at others get no such windows.
    is_shared: bool,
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
        if self.read_scattered(cx, who, key).await {
            return self.cache.get(who, key);
        }
        if let Some((table, columns)) = table {
            let batch =
                BatchRead { table: Some(&table), columns, ..BatchRead::keys(vec![key.to_vec()], Lock::None) };
            Box::pin(self.read_list(cx, who, batch)).await;
            return self.cache.get(who, key);
        }
        let rows = self.plan_window(cx, key)?;
        self.read_window(cx, who, key, rows).await?;
        self.cache.get(who, key)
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
        if is_lookup(options) && self.read_scattered(cx, who, &range.start).await {
            return self.cache.scan(who, range, options).await;
        }
        if let Some((table, columns)) = table {
            let entries = BatchRead::unlocked(&[], std::slice::from_ref(range), options);
            Box::pin(self.read_list(cx, who, BatchRead { table: Some(&table), columns, ..entries })).await;
            return self.cache.scan(who, range, options).await;
        }
        let rows = (!options.reverse).then(|| self.plan_window(cx, &range.start))??.max(LOOKUP_ROWS_MAX);
        self.read_window(cx, who, &range.start, rows).await?.scan(range, options)
    }

    /// Statements share this snapshot, or none any more. It inherits the misses of the one before, so that a loop need
    /// not earn its windows again.
    pub fn keep_windows_for(&mut self, shared: Option<Timestamp>) {
        self.is_shared = shared.is_some();
        self.remote_misses.0 = shared.unwrap_or(self.remote_misses.0);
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
        let BatchRead { keys, ranges, options, table, columns, reads_all_rows, .. } = batch;
        let who = ReadAs { columns: cx.columns(columns), ..who };
        let (client, memory) = (&*cx.coordinator.client, cx.new_account());
        let kept_bytes_max = kept_bytes_max(cx);
        let is_missing = |key: &&Key| !self.cache.has_unannounced(who, key);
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
        let entries = list.rows.iter().filter_map(|(_, row)| Some(&row.as_ref()?.as_ref()?.value));
        let entries = entries.chain(
            list.pages.iter().flat_map(|(_, page)| page).flat_map(|page| &page.rows).map(|row| &row.1),
        );
        let table = table.filter(|_| reads_all_rows);
        let all_rows = Vec::from_iter(
            entries.map_while(|value| Some(entry::row_key(table?, value))).take(Lookups::COUNT_MAX),
        );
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
        if !all_rows.is_empty() {
            Box::pin(self.read_list(cx, who, BatchRead { columns, ..BatchRead::keys(all_rows, Lock::None) }))
                .await;
            self.cache.mark_unannounced();
        }
    }

    /// The cache lacks this key. If many reads of its index have gone to another node, reads a window from it on, and
    /// keeps that beside the earlier ones. So a loop over a small table soon has all of it.
    async fn read_scattered(&mut self, cx: &Context, who: ReadAs, key: &[u8]) -> bool {
        let Some(index) = key.first_chunk().filter(|_| cx.coordinator.client.is_remote(key)) else {
            return false;
        };
        let (ts, all) = &mut self.remote_misses;
        if self.is_shared && *ts != who.ts {
            return false;
        }
        if std::mem::replace(ts, who.ts) != who.ts {
            all.clear();
        }
        let Some((_, misses)) = all.iter_mut().find(|(known, _)| known == index) else {
            all.extend((all.len() < INDEXES_MAX).then_some((*index, 1)));
            return false;
        };
        *misses += 1;
        if *misses <= cx.coordinator.config.staging.scattered_after()
            || self.cache.scattered_bytes(who) >= kept_bytes_max(cx)
        {
            return false;
        }
        let (rows, end) = ((*misses * ROWS_PER_MISS).min(WINDOW_ROWS.1), KeyRange::prefix(index).end);
        let end = self.cache.next_scattered(who, key).filter(|next| **next < end).cloned().unwrap_or(end);
        match Box::pin(window_of(cx, who, KeyRange::new(key, end), rows)).await {
            Some(window) => self.cache.keep_window(who, window, cx.new_account()),
            None => {
                *misses = 0;
                false
            }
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

    /// Reads so many rows from a key on, in place of the last window of its index.
    async fn read_window(
        &mut self,
        cx: &Context,
        who: ReadAs,
        key: &[u8],
        rows: usize,
    ) -> Option<&mut Window> {
        let index: &Index = key.first_chunk()?;
        let range = KeyRange::new(key, KeyRange::prefix(index).end);
        let window = window_of(cx, who, range, rows).await;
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

fn kept_bytes_max(cx: &Context) -> usize {
    KEPT_BYTES_MAX.min(cx.coordinator.config.memory.share() / SHARE_DIVISOR)
}

/// The first rows of a range, unless they end with a large value.
async fn window_of(cx: &Context, who: ReadAs, range: KeyRange, rows: usize) -> Option<Window> {
    let page = cx.coordinator.client.scan(who, &range, false, rows, WINDOW_BYTES_MAX).await.ok()?;
    let is_small = page.rows.last().is_none_or(|(_, value)| value.len() <= WINDOW_BYTES_MAX);
    is_small.then(|| Window { range: covered(&range, page.rest.as_ref(), false), page, hits: 0 })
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
