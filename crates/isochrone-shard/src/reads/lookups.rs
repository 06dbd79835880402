//! Many point reads and short scans in one request, which share their rounds under the mutex and a snapshot.
//!
//! Invariant
//!   RD3  Each answer in a batch is one that a single read could have given, and is recorded as that read
//!        would be (RD1, RD2).
//!
//! A batch waits only for the lease. It leaves out each lookup that is not wholly in the shard, meets an
//! undecided write, is uncertain, fails, or does not fit. The caller then reads that one by itself.
//!
//! For another node, a batch of index entries is followed by a batch of their rows ([`look_up_with_rows`]).

use isochrone_base::{Bytes, Key, KeyRange, RangeSet};
use isochrone_kv::ScanOptions;
use isochrone_storage::mvcc::Newest;

use crate::api::{Error, Page, ReadAs, Seen, ShardClient};
use crate::reads::read::{Step, join, row_for, stops_unless_visible, without};
use crate::reads::tscache::key_hash;
use crate::reads::view::{NoticedPieces, View};
use crate::shard::{Inner, Shard};

/// What a row takes in memory beside its key and value.
const ROW_BYTES: usize = size_of::<(Bytes, Bytes)>();
/// A batch opens no more scans after it has stepped over so many deletions.
const DELETIONS_MAX: usize = 16_384;
/// Opening a scan costs about as much as reading so many rows.
const SEEK_ROWS: usize = 32;
/// A scan that neighbouring ranges share is tried while so many are left, and reads at most so many rows.
const SHARED_RANGES_MIN: usize = 8;
const SHARED_ROWS_MAX: usize = 1_024;
/// After an empty range, a scan for the next row may show that the following ones are empty too. A batch gives
/// that up when it has not paid so many times.
const GAP_MISSES_MAX: usize = 2;

/// Reads without locks, for the shard of [`Lookups::key`]. They are fastest in ascending order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lookups {
    /// Keys to get.
    pub keys: Vec<Key>,
    /// Ranges whose first pages are wanted.
    pub ranges: Vec<KeyRange>,
    /// How each range is scanned.
    pub options: ScanOptions,
    /// Bytes of all rows together.
    pub bytes_max: usize,
    /// See [`isochrone_kv::BatchRead::table`].
    pub table: Option<Key>,
}

impl Lookups {
    /// Keys that one batch answers at most, and likewise ranges.
    pub const COUNT_MAX: usize = 1_024;

    /// The key that it is routed by.
    pub fn key(&self) -> &[u8] {
        self.keys.first().or(self.ranges.first().map(|range| &range.start)).map_or(&[], Vec::as_slice)
    }

    /// The keys of the rows that the answered entries lead to, if it names their table.
    pub fn row_keys(&self, answers: &Answers) -> impl Iterator<Item = Key> {
        let found = answers.rows.iter().take(self.keys.len()).flatten().flatten().map(|seen| &seen.value);
        let scanned = answers.pages.iter().flatten().flat_map(|page| &page.rows).map(|(_, value)| value);
        let entries = found.chain(scanned).take(Lookups::COUNT_MAX);
        entries.map_while(|entry| Some(isochrone_base::entry::row_key(self.table.as_deref()?, entry)))
    }

    /// A range that holds all its keys and ranges.
    fn hull(&self) -> KeyRange {
        let ends = [self.keys.iter().min(), self.keys.iter().max()];
        let points = Vec::from_iter(ends.into_iter().flatten().map(|key| KeyRange::point(key)));
        let all = || points.iter().chain(&self.ranges);
        let end = all().map(|range| &range.end).max_by_key(|end| (end.is_empty(), *end));
        let start = all().map(|range| &range.start).min();
        KeyRange { start: start.cloned().unwrap_or_default(), end: end.cloned().unwrap_or_default() }
    }
}

/// The answers to [`Lookups`], in their order. One that is `None`, or missing at the end, was left out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Answers {
    /// For the keys, and then for [`Lookups::row_keys`].
    pub rows: Vec<Option<Option<Seen>>>,
    /// For the ranges.
    pub pages: Vec<Option<Page>>,
}

/// [`ShardClient::look_up`], which also answers those of [`Lookups::row_keys`] that lie in the shard of the first.
pub async fn look_up_with_rows(
    shards: &dyn ShardClient,
    who: ReadAs,
    lookups: &Lookups,
) -> Result<Answers, Error> {
    let mut answers = shards.look_up(who, lookups).await?;
    let keys = Vec::from_iter(lookups.row_keys(&answers));
    if !keys.is_empty() && lookups.keys.len() <= Lookups::COUNT_MAX {
        let rows = Lookups { keys, ranges: Vec::new(), table: None, ..*lookups };
        answers.rows.resize(lookups.keys.len(), None);
        answers.rows.extend(shards.look_up(who, &rows).await.unwrap_or_default().rows);
    }
    Ok(answers)
}

impl Shard {
    /// RD3. As in single reads, keys are recorded before they are read, and ranges afterwards.
    pub(crate) fn look_up(&self, who: ReadAs, lookups: &Lookups) -> Result<Step<Answers>, Error> {
        let mut guard = self.lock();
        let g = &mut *guard;
        let (here, visible, window) = (g.repl.ranges.clone(), g.visible, self.window(g, who));
        if !here.contains(lookups.key()) {
            return Err(self.not_here(lookups.key()));
        }
        self.note_old_read(g, who);
        let term = match self.may_read(g, who.ts)? {
            Ok(term) => term,
            Err(step) => return Ok(step.retype()),
        };
        g.meter.count(lookups.key(), None);
        let (mut noticed, stops) = (NoticedPieces::default(), stops_unless_visible(window));
        let mut list = |g: &Inner, range: &KeyRange| noticed.list(g, who, range, lookups.options.reverse);
        let unlisted =
            Vec::from_iter(lookups.ranges.iter().take(Lookups::COUNT_MAX).map(|range| list(g, range)));
        let recorded = Vec::from_iter(lookups.keys.iter().take(Lookups::COUNT_MAX).map(|key| {
            let is_free = here.contains(key) && g.pending_write_on(key, who.txn, &stops).is_none();
            if is_free {
                g.cache.record_point(key_hash(key), who.ts, who.txn);
                if !g.pending_writes.is_empty() {
                    list(g, &KeyRange::point(key));
                }
            }
            is_free
        }));
        drop(guard);

        let view = &self.view_with(noticed, who.ts);
        let mut batch = Batch { shard: self, view, who: window, lookups, bytes_left: lookups.bytes_max };
        let mut answers = Answers { rows: batch.rows(&recorded), pages: batch.pages(&here) };
        if !answers.pages.is_empty() {
            self.record_pages(who, lookups, visible, &unlisted, &mut answers.pages)?;
        }
        Ok(self.still_serving(term, who.ts)?.map_or(Step::Done(answers), Step::Blocked))
    }

    /// R6 for a batch. One check of its hull stands for those of its lookups.
    pub(crate) fn look_up_as_replica(&self, who: ReadAs, lookups: &Lookups) -> Result<Answers, Error> {
        let hull = lookups.hull();
        let here = {
            let g = &mut *self.lock();
            if !g.repl.ranges.contains(lookups.key()) {
                return Err(self.not_here(lookups.key()));
            }
            if self.may_answer(g, who, &hull).is_err() {
                // Single reads of the past pass a prepare between them, and need no leader.
                return self.may_follow(g, who, &KeyRange::point(lookups.key())).map(|()| Answers::default());
            }
            g.repl.ranges.clone()
        };
        let view = &self.view_with(NoticedPieces::default(), who.ts);
        let is_here =
            Vec::from_iter(lookups.keys.iter().take(Lookups::COUNT_MAX).map(|key| here.contains(key)));
        let mut batch = Batch { shard: self, view, who, lookups, bytes_left: lookups.bytes_max };
        let answers = Answers { rows: batch.rows(&is_here), pages: batch.pages(&here) };
        self.followed(who).map(|()| answers)
    }

    /// As the leader or as any replica, whichever this one may. A global lease needs no quorum, so it is first.
    pub(crate) fn look_up_in_any_role(&self, who: ReadAs, lookups: &Lookups) -> Result<Step<Answers>, Error> {
        let as_replica = || self.look_up_as_replica(who, lookups).map(Step::Done);
        if let Some(Ok(answers)) = self.reads_globally().then(as_replica) {
            return Ok(answers);
        }
        match self.look_up(who, lookups) {
            Err(e @ Error::NotLeader { .. }) => as_replica().map_err(|_| e),
            answer => answer,
        }
    }

    /// RD1 for pages that were read after `visible` changes, without the noticed pieces in `unlisted`.
    fn record_pages(
        &self,
        who: ReadAs,
        lookups: &Lookups,
        visible: u64,
        unlisted: &[Option<KeyRange>],
        pages: &mut [Option<Page>],
    ) -> Result<(), Error> {
        let reverse = lookups.options.reverse;
        let mut g = self.lock();
        let (who, is_served) = (self.window(&g, who), self.may_read(&mut g, who.ts)?.is_ok());
        let (is_unchanged, mut noticed) = (g.unchanged_since(visible, who), NoticedPieces::default());
        for ((range, unlisted), slot) in lookups.ranges.iter().zip(unlisted).zip(&mut *pages) {
            let Some(page) = slot else { continue };
            let part = without(range, page.rest.as_ref(), reverse);
            let is_here = is_served && g.repl.ranges.contains_range(&part);
            let is_listed = match is_unchanged {
                true => unlisted.as_ref().is_none_or(|rest| !rest.overlaps(&part)),
                false => noticed.list(&g, who, &part, reverse).is_none(),
            };
            match is_here
                && is_listed
                && g.pending_write_in(&part, who.txn, stops_unless_visible(who)).is_none()
            {
                true => g.cache.record_span(&part, who.ts, who.txn),
                false => *slot = None,
            }
        }
        if is_unchanged {
            return Ok(());
        }
        drop(g);
        let view = &self.view_with(noticed, who.ts);
        let mut batch = Batch { shard: self, view, who, lookups, bytes_left: lookups.bytes_max };
        for (range, slot) in lookups.ranges.iter().zip(pages) {
            *slot = slot.take().and_then(|Page { rest, .. }| {
                let page = batch.page(&without(range, rest.as_ref(), reverse), lookups.options)?;
                batch.keep(Page { rest: join(page.rest, rest, reverse), ..page })
            });
        }
        Ok(())
    }
}

/// Reads one snapshot within a bound on bytes.
struct Batch<'a> {
    shard: &'a Shard,
    view: &'a View,
    who: ReadAs,
    lookups: &'a Lookups,
    bytes_left: usize,
}

impl Batch<'_> {
    fn spend(&mut self, bytes: usize) -> bool {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.bytes_left > 0
    }

    fn keep(&mut self, mut page: Page) -> Option<Page> {
        page.rows.shrink_to_fit();
        let bytes = page.rows.iter().map(|(key, value)| ROW_BYTES + key.len() + value.len()).sum();
        self.spend(bytes).then_some(page)
    }

    fn rows(&mut self, recorded: &[bool]) -> Vec<Option<Option<Seen>>> {
        let (view, keys) = (self.view, &self.lookups.keys);
        let mut newest = Newest::of(&*view.rows, keys.iter().map(Vec::as_slice));
        let mut rows = Vec::with_capacity(recorded.len());
        for (key, is_recorded) in keys.iter().zip(recorded) {
            let row = match is_recorded.then(|| newest.version(key, self.who.columns)) {
                None => None,
                // A scan that has failed would report the other keys as absent.
                Some(Err(_)) => break,
                Some(Ok(Some(v))) if v.ts > self.who.ts => row_for(&self.shard.reader(), self.who, key).ok(),
                Some(Ok(version)) => Some(version.and_then(|v| Some(Seen { value: v.value?, ts: v.ts }))),
            };
            if !self.spend(row.iter().flatten().map(|seen| seen.value.len()).sum()) {
                break;
            }
            rows.push(row);
        }
        rows
    }

    fn page(&self, range: &KeyRange, options: ScanOptions) -> Option<Page> {
        if self.bytes_left == 0 || self.view.stored.stepped_over() > DELETIONS_MAX {
            return None;
        }
        self.shard.page(self.view, self.who, range, options, self.bytes_left).ok()
    }

    /// Ranges that lie close together share a scan. Where that does not pay, it is tried ever more rarely.
    fn pages(&mut self, here: &RangeSet) -> Vec<Option<Page>> {
        let Lookups { ranges, options, .. } = self.lookups;
        let ranges = &ranges[..ranges.len().min(Lookups::COUNT_MAX)];
        let mut pages = Vec::with_capacity(ranges.len());
        let (mut share_from, mut backoff, mut rows_max, mut gap_misses) = (0, 1, SEEK_ROWS, 0);
        while let left @ [range, ..] = &ranges[pages.len()..] {
            if range.is_empty() || !here.contains_range(range) {
                pages.push(None);
            } else if pages.len() < share_from || left.len() < SHARED_RANGES_MIN {
                pages.push(self.page(range, *options).and_then(|page| self.keep(page)));
                if gap_misses < GAP_MISSES_MAX && matches!(pages.last(), Some(Some(p)) if p.rows.is_empty()) {
                    let gap = self.share_a_scan(&left[1..], here, 1);
                    gap_misses += usize::from(gap.is_empty());
                    pages.extend(gap.into_iter().map(Some));
                }
            } else {
                let shared = self.share_a_scan(left, here, rows_max);
                if shared.len() * SEEK_ROWS > rows_max {
                    (backoff, rows_max) = (1, SHARED_ROWS_MAX.min(2 * rows_max));
                } else {
                    (backoff, rows_max) = (4 * backoff, SEEK_ROWS);
                    share_from = pages.len() + shared.len() + backoff;
                }
                pages.extend(shared.into_iter().map(Some));
            }
        }
        pages
    }

    /// The pages of the first ranges, as far as one scan of so many rows covers them whole.
    fn share_a_scan(&mut self, ranges: &[KeyRange], here: &RangeSet, rows_max: usize) -> Vec<Page> {
        let [first, .., last] = ranges else { return Vec::new() };
        let Some(here) = here.range_of(&first.start) else { return Vec::new() };
        let hull = here.intersect(&KeyRange::new(first.start.clone(), last.end.clone()));
        let Some(all) = self.page(&hull, ScanOptions { reverse: false, rows_max }) else { return Vec::new() };
        let (covered, options) = (without(&hull, all.rest.as_ref(), false), self.lookups.options);
        let pages = ranges.iter().take_while(|range| !range.is_empty() && covered.contains_range(range));
        Vec::from_iter(pages.map_while(|range| {
            let rows = &all.rows[all.rows.partition_point(|(key, _)| **key < *range.start)..];
            let count = rows.iter().take_while(|(key, _)| range.contains(key)).count();
            let mut rows = (count <= options.rows_max).then(|| rows[..count].to_vec())?;
            if options.reverse {
                rows.reverse();
            }
            self.keep(Page { rows, rest: None, newest: all.newest })
        }))
    }
}
