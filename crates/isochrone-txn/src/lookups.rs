//! Reads that were announced: each shard is asked once for all of them, and the answers wait here.
//!
//! Invariant
//!   RA3  An answer serves only the request that it was read for, timestamps included. The shard has recorded
//!        it (RD3), so no commit can change it. It enters the read set when it is used.
//!
//! A batch is dropped when it has been asked as often as was announced, or to make room. Whatever is not
//! here, for any reason, is left to an ordinary read.

use bytes::BytesMut;
use futures_util::stream::{StreamExt, iter};
use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::memory::Account;
use isochrone_base::{Bytes, Key, KeyRange};
use isochrone_kv::ScanOptions;
use isochrone_shard::api::{Answers, Lookups, Page, ReadAs, Seen, ShardClient};

/// Bytes of rows that one announcement asks for, of all shards together.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// Past these bounds the oldest batch goes: that of the same index first, so that an outer loop keeps its
/// own.
const BATCHES_AN_INDEX_MAX: usize = 4;
const BATCHES_MAX: usize = 32;
const KEPT_BYTES_MAX: usize = 8 << 20;
/// A hint must not exhaust a transaction's memory: all batches take at most this fraction of its share.
const SHARE_DIVISOR: usize = 8;
/// Shards that are asked at once; the others wait.
const REQUESTS_MAX: usize = 64;

/// The batches of one transaction, oldest first.
#[derive(Default)]
pub(crate) struct Batches(Vec<Batch>);

struct Batch {
    who: ReadAs,
    options: ScanOptions,
    index: Option<[u8; INDEX_PREFIX_BYTES]>,
    /// Both ascend. `None`: the shard gave no answer.
    rows: Vec<(Key, Option<Option<Seen>>)>,
    pages: Vec<(KeyRange, Option<Page>)>,
    reads_left: usize,
    memory: Account,
}

impl Batches {
    /// RA3: the answer to a point read.
    pub(crate) fn get(&mut self, who: ReadAs, key: &[u8]) -> Option<Option<Seen>> {
        self.find(who, |batch| {
            let at = batch.rows.binary_search_by(|row| row.0[..].cmp(key)).ok()?;
            Some(batch.rows[at].1.clone())
        })
    }

    /// RA3: the answer to a scan.
    pub(crate) fn scan(&mut self, who: ReadAs, range: &KeyRange, options: ScanOptions) -> Option<Page> {
        self.find(who, |batch| {
            let at = batch.pages.binary_search_by(|page| page.0.cmp(range)).ok()?;
            (batch.options == options).then(|| batch.pages[at].1.clone())
        })
    }

    fn find<T>(&mut self, who: ReadAs, look: impl Fn(&Batch) -> Option<Option<T>>) -> Option<T> {
        let mut batches = self.0.iter().enumerate().rev().filter(|(_, batch)| batch.who == who);
        let (at, answer) = batches.find_map(|(at, batch)| Some((at, look(batch)?)))?;
        self.0[at].reads_left -= 1;
        if self.0[at].reads_left == 0 {
            self.0.remove(at);
        }
        answer
    }

    /// Asks the shards, and keeps their answers if `memory` can pay for them.
    pub(crate) async fn fetch(
        &mut self,
        client: &dyn ShardClient,
        who: ReadAs,
        keys: &[Key],
        ranges: &[KeyRange],
        options: ScanOptions,
        memory: Account,
    ) {
        let kept_bytes_max = KEPT_BYTES_MAX.min(memory.budget().share() / SHARE_DIVISOR);
        let all = Lookups {
            keys: keys.iter().take(Lookups::COUNT_MAX).cloned().collect(),
            ranges: ranges.iter().filter(|r| !r.is_empty()).take(Lookups::COUNT_MAX).cloned().collect(),
            options: ScanOptions { rows_max: options.rows_max.max(1), ..options },
            bytes_max: BATCH_BYTES_MAX.min(kept_bytes_max / 2),
        };
        let (reads_left, options) = (all.keys.len() + all.ranges.len(), all.options);
        if reads_left == 0 {
            return;
        }
        let (index, rows, pages) = (all.key().first_chunk().copied(), Vec::new(), Vec::new());
        let mut batch = Batch { who, options, index, rows, pages, reads_left, memory };
        let ask = |lookups| async move { (client.look_up(who, &lookups).await.unwrap_or_default(), lookups) };
        let requests = Vec::from_iter(by_shard(client, all).into_iter().map(ask));
        let mut answers = iter(requests).buffered(REQUESTS_MAX);
        while let Some((Answers { rows, pages }, Lookups { keys, ranges, .. })) = answers.next().await {
            batch.rows.extend(keys.into_iter().zip(rows.into_iter().chain(std::iter::repeat(None))));
            batch.pages.extend(ranges.into_iter().zip(pages.into_iter().chain(std::iter::repeat(None))));
        }
        let bytes = batch.compact();
        if bytes <= kept_bytes_max && batch.memory.set(bytes).is_ok() {
            self.keep(batch, kept_bytes_max);
        }
    }

    fn keep(&mut self, batch: Batch, bytes_max: usize) {
        loop {
            let is_sibling = |other: &Batch| other.index == batch.index;
            let bytes: usize = self.0.iter().chain([&batch]).map(|batch| batch.memory.held()).sum();
            let siblings = self.0.iter().filter(|other| is_sibling(other)).count();
            if bytes <= bytes_max && siblings < BATCHES_AN_INDEX_MAX && self.0.len() < BATCHES_MAX {
                return self.0.push(batch);
            }
            self.0.remove(self.0.iter().position(is_sibling).unwrap_or(0));
        }
    }
}

impl Batch {
    fn slices(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let values = self.rows.iter_mut().filter_map(|(_, row)| Some(&mut row.as_mut()?.as_mut()?.value));
        let rows = self.pages.iter_mut().flat_map(|(_, page)| page).flat_map(|page| &mut page.rows);
        values.chain(rows.flat_map(|(key, value)| [key, value]))
    }

    /// Copies the rows, each of which may hold on to a block of the engine. Returns the bytes of the batch.
    fn compact(&mut self) -> usize {
        let bytes = self.slices().map(|slice| slice.len()).sum();
        let mut copy = BytesMut::with_capacity(bytes);
        self.slices().for_each(|slice| {
            copy.extend_from_slice(slice);
            *slice = copy.split().freeze();
        });
        let of_range = |range: &KeyRange| range.start.len() + range.end.len();
        let of_page = |page: &Page| {
            page.rows.capacity() * size_of::<(Bytes, Bytes)>() + page.rest.as_ref().map_or(0, of_range)
        };
        let rows = self.rows.iter().map(|row| size_of_val(row) + row.0.len());
        let pages =
            self.pages.iter().map(|p| size_of_val(p) + of_range(&p.0) + p.1.as_ref().map_or(0, of_page));
        bytes + rows.chain(pages).sum::<usize>()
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
        let start = client.route_key(last).start.min(last.clone());
        let keys = keys.split_off(keys.partition_point(|key| *key < start));
        let ranges = ranges.split_off(ranges.partition_point(|range| range.start < start));
        parts.push(Lookups { bytes_max: bytes_each * (keys.len() + ranges.len()), keys, ranges, options });
    }
    parts.reverse();
    parts
}
