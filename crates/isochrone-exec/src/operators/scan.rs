//! Reading tables: pages from the transaction, and rows from pages.
//!
//! Keys and ranges that will be read together are announced to the transaction first, which asks each shard once.

mod long;

use std::collections::VecDeque;

use isochrone_base::memory::Account;
use isochrone_base::range::prefix_end;
use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, Key, KeyRange, Value};
use isochrone_kv::{BatchRead, Columns, Lock, Page, Read, ScanOptions, Validate};
use isochrone_plan::NodeStats;
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch, LOOKUP_ROWS, ROW_BYTES};
use isochrone_plan::expr::Expr;
use isochrone_plan::node::Scan;
use isochrone_plan::scalar::eval::{EvalCx, RowRef, eval_true};
use isochrone_plan::scalar::filter::all_hold;
use isochrone_plan::table::TableReader;
use isochrone_types::key::decode_key;
use isochrone_types::pushdown::Bloom;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState};

pub(crate) use self::long::{Role, is_divisible};
use crate::operators::demand::{self, Ramp};
use crate::operators::far_keys::FarKeys;
use crate::operators::pushdown::Pushdown;
use crate::operators::spans::Spans;
use crate::searches::nearest::Nearest;
use crate::searches::postings::{self, Source};
use crate::{BATCH_WORK, Exec};

/// Rows of the first page of a scan that is read to its end. Further pages grow up to a batch.
const FIRST_PAGE_ROWS: usize = 128;

/// A scan that has read so many times the rows that its table was believed to have, and so many more, asks for new statistics.
const OUTGROWN_FACTOR: f64 = 1.5;
const OUTGROWN_ROWS: f64 = 500.0;

/// A scan in progress.
#[derive(Default)]
pub(crate) struct ScanRun {
    opened: bool,
    points: VecDeque<Key>,
    /// They become its points when the others are read.
    far_keys: FarKeys,
    ranges: VecDeque<KeyRange>,
    /// How many of the first points or ranges have been announced, and for pages of how many rows.
    announced: (usize, usize),
    /// The first range is what a page has left.
    is_within_range: bool,
    ranges_begun: usize,
    /// Of a skip scan: the keys whose first column has not been looked at.
    unseen: Option<KeyRange>,
    /// For the points that its sources have found.
    memory: Option<Account>,
    /// Rows or entries that have been read, and are yet to be decoded.
    rows: std::vec::IntoIter<(Bytes, Value)>,
    /// Entries of an index that an OFFSET is yet to skip.
    offset: u64,
    /// Sizes its pages, if it may end early.
    ramp: Option<Ramp>,
    /// Of an inverted index, and the entries that it has read in ranges.
    source: Option<Box<Source>>,
    /// That source has decided [`Scan::text_matches`].
    is_exact: bool,
    /// The search of a vector index. Without one, its table is read.
    nearest: Option<Box<Nearest>>,
    entries: u64,
    /// Since it was opened: rows or entries in its pages, rows that were decoded, and those that passed the filter.
    paged: usize,
    read: u64,
    passed: u64,
    /// What [`ScanRun::count`] has told.
    told: [u64; 3],
    /// The row that is being decoded.
    row: Vec<Datum>,
    /// Of the joins that it feeds, by slot; and readers that take those slots in the first of two steps.
    keys: Vec<(usize, Bloom)>,
    key_stages: Option<Box<[TableReader; 2]>>,
    role: Role,
    /// It has ended before its ranges, and leaves them to others.
    is_stopped: bool,
    /// The average bytes of a key and its value, in the last page that had a rest.
    row_bytes: usize,
    /// That page had rows without some columns, which a change does not need but a program would read.
    omits: bool,
    /// Once a range has turned out to be long.
    pub(crate) pushdown: Option<Box<Pushdown>>,
}

/// What a scan uses of the value under a key (R45). `None`: all of it, since it is an entry of an index.
///
/// A statement sees a scanned row only through the scan's reader. When it locks a row, all of it is validated.
pub(crate) fn columns_at(scan: &Scan, key: &[u8], x: &Exec<'_>) -> Option<Columns> {
    key.starts_with(&scan.reader.primary_prefix).then(|| columns_of(scan, x))
}

/// What a scan uses of its table's rows.
pub(crate) fn columns_of(scan: &Scan, x: &Exec<'_>) -> Columns {
    scan.used.filter(|_| x.state.target_columns != ColumnSet::ALL).unwrap_or(scan.reader.stored)
}

/// Some keys of a range.
pub(crate) async fn read_page(
    scan: &Scan,
    range: &KeyRange,
    rows_max: usize,
    x: &mut Exec<'_>,
) -> Result<Page, Error> {
    let options = ScanOptions { reverse: scan.reverse, rows_max };
    let validate = validation(scan, &range.start, x);
    x.txn.read_range(range, options, validate).await.map_err(kv_error)
}

/// The value of a key, without a lock.
pub(crate) async fn read_key(scan: &Scan, key: &[u8], x: &mut Exec<'_>) -> Result<Option<Value>, Error> {
    let validate = validation(scan, key, x);
    Ok(x.txn.read(key, Read::Unlocked(validate)).await.map_err(kv_error)?.value)
}

fn validation(scan: &Scan, key: &[u8], x: &Exec<'_>) -> Validate {
    if scan.peek {
        Validate::Nothing
    } else {
        columns_at(scan, key, x).map_or(Validate::Rows, Validate::Columns)
    }
}

pub(crate) async fn announce(
    scan: &Scan,
    keys: &[Key],
    ranges: &[KeyRange],
    rows_max: usize,
    x: &mut Exec<'_>,
) {
    let Some(first) = keys.first().or(ranges.first().map(|range| &range.start)) else { return };
    // The values of inverted and vector indexes are more than keys of rows.
    let leads_to_rows = !scan.covering
        && scan.searches.is_empty()
        && scan.nearest.is_none()
        && !first.starts_with(&scan.reader.primary_prefix);
    if leads_to_rows || keys.len() + ranges.len() > 1 {
        let batch = BatchRead::unlocked(keys, ranges, ScanOptions { reverse: scan.reverse, rows_max });
        let table = leads_to_rows.then_some(&scan.reader.primary_prefix[..]);
        let columns = if scan.peek { ColumnSet::ALL } else { columns_of(scan, x).set() };
        x.txn.announce(BatchRead { table, columns, ..batch }).await;
    }
}

/// Announces the rows that entries of an index lead to.
async fn announce_rows(scan: &Scan, runs: &[ScanRun], x: &mut Exec<'_>) {
    let entries = runs.iter().filter(|run| !run.is_direct(scan)).flat_map(|run| run.rows.as_slice());
    let keys = Vec::from_iter(entries.take(BATCH_ROWS).map(|(_, entry)| primary_key(scan, entry)));
    announce(scan, &keys, &[], 1, x).await;
}

fn primary_key(scan: &Scan, entry: &[u8]) -> Key {
    isochrone_base::entry::row_key(&scan.reader.primary_prefix, entry)
}

/// Asks for new statistics, if a scan has read far more rows than its table was believed to have.
pub(crate) fn note_size(scan: &Scan, read: u64, x: &Exec<'_>) {
    if read as f64 > scan.table_rows * OUTGROWN_FACTOR + OUTGROWN_ROWS
        && let Some(names) = x.catalog.names()
    {
        names.db.statistics().outgrown(&scan.table, read as f64);
    }
}

/// Opens a scan for each of some rows of a batch. They share their first requests to the shards.
pub(crate) async fn open_together(
    scan: &Scan,
    (batch, rows): (&Batch, std::ops::Range<usize>),
    wanted: Option<usize>,
    x: &mut Exec<'_>,
) -> Result<Vec<ScanRun>, Error> {
    x.before_scan(scan.table.oid);
    let (first, mut runs) = (rows.start, Vec::with_capacity(rows.len()));
    let (mut keys, mut ranges, mut page) = (Vec::new(), Vec::new(), 1);
    for row in rows {
        let mut run = ScanRun::default();
        wanted.into_iter().for_each(|wanted| run.want(scan, wanted));
        run.open(scan, RowRef::Batch(batch, row), x).await?;
        let count = run.points.len() + run.ranges.len();
        let has_spans = matches!(run.source.as_deref(), None | Some(Source::Entries(_)));
        let shares = keys.len() + ranges.len() + count <= BATCH_ROWS && has_spans;
        if shares {
            page = run.page_rows(x);
            run.announced = (count, page);
            keys.extend(run.points.iter().cloned());
            ranges.extend(run.ranges.iter().cloned());
        }
        runs.push(run);
        if !shares {
            break;
        }
    }
    announce(scan, &keys, &ranges, page, x).await;
    if scan.near_region().is_some() {
        return Box::pin(read_near_keys(scan, &mut runs, (batch, first), x)).await.map(|()| runs);
    }
    let mut entries = 0;
    for (run, row) in runs.iter_mut().zip(first..) {
        if run.is_direct(scan) || entries + page > BATCH_ROWS {
            break;
        }
        run.fill(scan, RowRef::Batch(batch, row), x).await?;
        entries += run.rows.len();
    }
    announce_rows(scan, &runs, x).await;
    Ok(runs)
}

/// Reads the keys that some scans have in the gateway's region, and asks the other regions once for the rest.
async fn read_near_keys(
    scan: &Scan,
    runs: &mut [ScanRun],
    (batch, first): (&Batch, usize),
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let (mut far, mut bytes) = (Vec::new(), 0);
    for (run, row) in runs.iter_mut().zip(first..) {
        if bytes >= BATCH_BYTES {
            break;
        } else if !run.points.is_empty() {
            run.fill(scan, RowRef::Batch(batch, row), x).await?;
            bytes += run.rows.as_slice().iter().map(|(_, value)| value.len()).sum::<usize>();
        }
        if run.turn_to_far_keys(x) && far.len() + run.points.len() <= BATCH_ROWS {
            run.announced.0 = run.points.len();
            far.extend(run.points.iter().cloned());
        }
    }
    announce_rows(scan, runs, x).await;
    announce(scan, &far, &[], 1, x).await;
    Ok(())
}

impl ScanRun {
    /// Before it is opened: probably only so many rows will be read.
    pub fn want(&mut self, scan: &Scan, rows: usize) {
        let factor = if scan.filter.is_some() { scan.found / scan.rows } else { 1.0 };
        self.ramp = Some(Ramp::new(demand::scaled(rows, factor)));
    }

    /// Before it is opened: leaves out so many first entries of its index, if each of them would give a row.
    pub fn skip_entries(&mut self, scan: &Scan, count: u64) -> bool {
        let is_exact =
            scan.filter.is_none() && scan.searches.is_empty() && scan.nearest.is_none() && !scan.peek;
        let skips = is_exact && !self.is_direct(scan);
        self.offset = if skips { count } else { 0 };
        skips
    }

    /// Adds what it has done since the last call, beside giving batches.
    pub fn count(&mut self, stats: &mut NodeStats) {
        stats.postings += std::mem::take(match self.source.as_deref_mut() {
            Some(Source::Merged(postings)) => &mut postings.entries,
            _ => &mut self.entries,
        });
        stats.postings += self.nearest.as_mut().map_or(0, |n| std::mem::take(&mut n.entries));
        stats.rows += self.pushdown.as_mut().map_or(0, |p| std::mem::take(&mut p.reduced));
        let at_shards = self.pushdown.as_ref().map_or(0, |pushdown| pushdown.read);
        let now = [self.paged as u64 + at_shards, self.read + at_shards, at_shards];
        let sums = [&mut stats.read, &mut stats.examined, &mut stats.at_shards];
        for ((sum, now), told) in sums.into_iter().zip(now).zip(&mut self.told) {
            *sum += now - std::mem::replace(told, now);
        }
    }

    /// From now on, rows whose value in this slot is not admitted may be left out.
    pub(crate) fn restrict(&mut self, scan: &Scan, slot: usize, keys: Bloom) {
        self.keys.push((slot, keys));
        let slots = self.keys.iter().map(|(slot, _)| *slot);
        self.key_stages = Some(Box::new(scan.reader.in_stages(scan.filter.as_ref(), slots)));
    }

    /// Are its pages rows of the table?
    fn reads_table(&self, scan: &Scan) -> bool {
        scan.index == 0
            || scan.nearest.is_some() && self.nearest.is_none()
            || matches!(self.source.as_deref(), Some(Source::Table))
    }

    /// Do its pages have all that it needs? Otherwise they are entries of an index that lead to the rows.
    fn is_direct(&self, scan: &Scan) -> bool {
        scan.covering || self.reads_table(scan)
    }

    /// Of its next page.
    fn page_rows(&self, x: &Exec<'_>) -> usize {
        if let Role::Part { rows_max, .. } = self.role {
            return rows_max.clamp(1, BATCH_ROWS);
        }
        let rows = self.ramp.map_or((4 * self.paged).max(FIRST_PAGE_ROWS), |ramp| ramp.after(self.paged));
        match x.eval.settings.pushdown_after_rows as usize {
            first @ 1.. if self.paged == 0 => rows.min(first).min(BATCH_ROWS),
            _ => rows.min(BATCH_ROWS),
        }
    }

    /// Computes keys and ranges. `row` is what its spans see.
    async fn open(&mut self, scan: &Scan, row: RowRef<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
        self.opened = true;
        self.row.resize(scan.columns.len(), Datum::Null);
        if let Role::Part { .. } = self.role {
            return self.open_part(scan, x);
        }
        x.count_read(scan, scan.sources.is_empty().into(), 0);
        if scan.table.is_by_row() && scan.asks_all_regions() && scan.near_region().is_none() {
            x.txn.validate_apart(); // UK4
        }
        let prefix = &scan.reader.index_prefix;
        if !scan.sources.is_empty() {
            return Box::pin(self.read_sources(scan, row, x)).await;
        } else if !scan.searches.is_empty() {
            let (mut source, is_exact) = Box::pin(postings::open(scan, row, x)).await?;
            match &mut source {
                Source::Table => self.ranges.push_back(KeyRange::prefix(&scan.reader.primary_prefix)),
                Source::Entries(spans) => self.ranges = std::mem::take(&mut spans.ranges).into(),
                Source::Merged(_) => {}
            }
            (self.source, self.is_exact) = (Some(Box::new(source)), is_exact);
        } else if scan.nearest.is_some() {
            self.nearest = Nearest::open(scan, row, x)?.map(Box::new);
            self.ranges.extend(self.nearest.is_none().then(|| KeyRange::prefix(&scan.reader.primary_prefix)));
        } else if scan.skips {
            self.unseen = Some(KeyRange::prefix(prefix));
        } else if scan.point {
            let points = Spans { scan, prefix, row, cx: &x.cx() }.points()?;
            self.points = self.far_keys.set_aside(scan, points).into();
        } else {
            self.ranges = Spans { scan, prefix, row, cx: &x.cx() }.ranges()?.into();
        }
        Ok(())
    }

    /// Finds its points. If they do not fit, it reads the whole table: its filter has all conditions.
    async fn read_sources(&mut self, scan: &Scan, row: RowRef<'_>, x: &mut Exec<'_>) -> Result<(), Error> {
        let (mut keys, mut memory) = (Vec::new(), x.activity.account());
        for source in &scan.sources {
            let mut run = ScanRun::default();
            run.open(source, row, x).await?;
            while run.fill(source, row, x).await? {
                let (before, has_keys) = (keys.len(), run.reads_table(source));
                let key = |(key, entry): (Bytes, Value)| {
                    if has_keys { key.to_vec() } else { primary_key(scan, &entry) }
                };
                keys.extend(run.rows.by_ref().map(key));
                let bytes: usize = keys[before..].iter().map(|key| key.len() + ROW_BYTES).sum();
                if memory.held() + bytes > x.work_bytes() || memory.grow(bytes).is_err() {
                    x.count_read(scan, 1, 0);
                    self.ranges.push_back(KeyRange::prefix(&scan.reader.primary_prefix));
                    return Ok(());
                }
            }
            if let Some(stats) = x.state.stats.as_mut().and_then(|stats| stats.get_mut(source.id)) {
                stats.loops += 1;
                stats.rows += run.paged as u64;
                run.count(stats);
            }
        }
        keys.sort_unstable_by(|a, b| if scan.reverse { b.cmp(a) } else { a.cmp(b) });
        keys.dedup();
        (self.points, self.memory) = (keys.into(), Some(memory));
        Ok(())
    }

    /// The next rows; `None` at the end.
    pub async fn next(&mut self, scan: &Scan, x: &mut Exec<'_>) -> Result<Option<Batch>, Error> {
        let mut out = Batch::empty(scan.columns.len());
        Ok(self.append(scan, RowRef::NONE, &mut out, x).await?.map(|_| out))
    }

    /// Adds its next rows to a batch, and gives their bytes; `None` at the end. `row` is the same in every call.
    pub async fn append(
        &mut self,
        scan: &Scan,
        row: RowRef<'_>,
        out: &mut Batch,
        x: &mut Exec<'_>,
    ) -> Result<Option<usize>, Error> {
        x.before_scan(scan.table.oid);
        if !self.opened {
            self.open(scan, row, x).await?;
        }
        let (before, is_direct, mut bytes) = (out.len(), self.is_direct(scan), 0);
        loop {
            if scan.filter.is_none() && self.keys.is_empty() || self.passed * 2 > self.read {
                out.reserve(self.rows.len());
            }
            while bytes < BATCH_BYTES
                && let Some((key, value)) = self.rows.next()
            {
                bytes += match is_direct {
                    true => self.take(scan, &key, &value, out, &x.cx())?,
                    false => self.fetch(scan, &value, out, x).await?,
                };
            }
            if out.len() > before {
                return Ok(Some(bytes));
            }
            if let Some(pushdown) = &mut self.pushdown
                && let Some(batch) = pushdown.next(scan, x)?
            {
                // Partial groups have other columns.
                if before == 0 {
                    *out = batch
                } else {
                    out.append(batch)
                }
                return Ok(Some(BATCH_BYTES));
            }
            if self.stops(scan, x) {
                return Ok(None);
            }
            if self.is_for_shards() && Box::pin(self.read_at_shard(scan, x)).await? {
                continue;
            }
            if !self.fill(scan, row, x).await? {
                return Ok(None);
            }
            if self.is_within_range {
                self.note_long_range(scan, x);
            }
            match is_direct {
                _ if self.is_exact && scan.is_only_counted => {
                    let entries = std::mem::take(&mut self.rows);
                    entries.for_each(|_| out.push_row(scan.columns.iter().map(|_| Datum::Null)));
                }
                false if self.rows.len() > 1 => announce_rows(scan, std::slice::from_ref(self), x).await,
                _ => {}
            }
        }
    }

    fn resume_with(&mut self, rest: Option<KeyRange>) {
        self.is_within_range |= rest.is_some();
        rest.into_iter().for_each(|rest| self.ranges.push_front(rest));
    }

    /// Reads its next rows or entries, perhaps none. False: it is at its end.
    async fn fill(&mut self, scan: &Scan, row: RowRef<'_>, x: &mut Exec<'_>) -> Result<bool, Error> {
        let (wanted, mut rows) = (self.page_rows(x), Vec::new());
        let mut goes_on = true;
        if self.turn_to_far_keys(x) {
            self.announced.0 = self.points.len().min(BATCH_ROWS);
            announce(scan, &self.points.make_contiguous()[..self.announced.0], &[], 1, x).await;
        }
        if !self.points.is_empty() {
            rows = self.read_points(scan, wanted, x).await?;
        } else if !self.ranges.is_empty() {
            rows = self.read_ranges(scan, wanted, x).await?;
        } else if let Some(nearest) = &mut self.nearest {
            let keys = Box::pin(nearest.next(scan, wanted, x)).await?;
            rows.extend(keys.into_iter().map(|primary| (Bytes::new(), primary)));
            goes_on = !rows.is_empty();
        } else if let Some(unseen) = self.unseen.take() {
            Box::pin(self.skip(scan, unseen, row, x)).await?;
        } else if let Some(Source::Merged(postings)) = self.source.as_deref_mut() {
            // A search for a value of a join's other side is checked by that join.
            let is_checked = scan.searches.iter().flat_map(|s| &s.operands).all(|e| e.is_row_constant());
            let passed = if is_checked { self.passed } else { 0 };
            let keys = Box::pin(postings.next(scan, wanted, passed, x)).await?;
            rows.extend(keys.into_iter().map(|primary| (Bytes::new(), primary)));
            goes_on = !rows.is_empty();
        } else {
            goes_on = false;
        }
        self.paged += rows.len();
        // The rows that other indexes have found were counted there.
        if !rows.is_empty() && self.memory.is_none() {
            x.count_read(scan, 0, rows.len() as u64);
        }
        if let Some(Source::Entries(spans)) = self.source.as_deref() {
            self.entries += rows.len() as u64;
            rows.retain(|(key, primary)| postings::admits(spans.window.as_ref(), key, primary));
        }
        note_size(scan, self.rows_read(), x);
        let skipped = self.offset.min(rows.len() as u64);
        self.offset -= skipped;
        rows.drain(..skipped as usize);
        self.rows = rows.into_iter();
        x.pause(u32::from(goes_on) + BATCH_WORK.min(self.rows.len() as u32 / 4)).await.map(|()| goes_on)
    }

    /// Once its points are read, the keys of other regions take their place. False: it is not the time.
    #[inline]
    fn turn_to_far_keys(&mut self, x: &mut Exec<'_>) -> bool {
        let is_time = !self.far_keys.is_empty() && self.points.is_empty();
        if is_time {
            x.txn.validate_apart(); // UK4
            self.points.extend(self.far_keys.take());
        }
        is_time
    }

    async fn read_points(
        &mut self,
        scan: &Scan,
        wanted: usize,
        x: &mut Exec<'_>,
    ) -> Result<Vec<(Bytes, Value)>, Error> {
        let locks = scan.lock != Lock::None && x.state.scan_locks;
        if self.announced.0 == 0 {
            self.announced.0 = wanted.min(self.points.len());
            if !locks {
                announce(scan, &self.points.make_contiguous()[..self.announced.0], &[], 1, x).await;
            }
        }
        let (mut rows, mut bytes) = (Vec::with_capacity(self.announced.0), 0);
        while self.announced.0 > 0
            && bytes < BATCH_BYTES
            && let Some(key) = self.points.pop_front()
        {
            self.announced.0 -= 1;
            let found = match locks && !scan.peek {
                true => Box::pin(crate::writes::row_locks::lock_by_key(&key, scan, x)).await?,
                false => {
                    let validate = validation(scan, &key, x);
                    x.txn.read(&key, Read::Unlocked(validate)).await.map_err(kv_error)?.value
                }
            };
            if let Some(value) = found {
                self.far_keys.note_found(scan, &key);
                bytes += value.len();
                rows.push((key.into(), value));
            }
        }
        Ok(rows)
    }

    /// The first pages of announced ranges, up to one that is longer; or a further page of that one.
    async fn read_ranges(
        &mut self,
        scan: &Scan,
        wanted: usize,
        x: &mut Exec<'_>,
    ) -> Result<Vec<(Bytes, Value)>, Error> {
        if self.announced.0 == 0 && !self.is_within_range {
            // Under a limit, the first ranges may have enough rows.
            let most =
                if self.ramp.is_some() { self.ranges_begun.clamp(1, LOOKUP_ROWS) } else { LOOKUP_ROWS };
            let count = most.min(self.ranges.len());
            self.announced = (count, if count > 1 { wanted.min(FIRST_PAGE_ROWS) } else { wanted });
            if count > 1 || self.offset == 0 {
                announce(scan, &[], &self.ranges.make_contiguous()[..count], self.announced.1, x).await;
            }
        }
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some(range) = self.ranges.pop_front() {
            let begins = !std::mem::take(&mut self.is_within_range);
            self.announced.0 -= usize::from(begins);
            self.ranges_begun += usize::from(begins);
            let mut page = read_page(scan, &range, if begins { self.announced.1 } else { wanted }, x).await?;
            self.resume_with(page.rest);
            let is_last = self.is_within_range || self.announced.0 == 0;
            if is_last && rows.is_empty() {
                return Ok(page.rows);
            }
            bytes += page.rows.iter().map(|(_, value)| value.len()).sum::<usize>();
            rows.append(&mut page.rows);
            if is_last || bytes >= BATCH_BYTES || rows.len() >= wanted.min(BATCH_ROWS - FIRST_PAGE_ROWS) {
                break;
            }
        }
        Ok(rows)
    }

    /// Finds the next value of the first column, and the ranges under it.
    async fn skip(
        &mut self,
        scan: &Scan,
        unseen: KeyRange,
        row: RowRef<'_>,
        x: &mut Exec<'_>,
    ) -> Result<(), Error> {
        let page = read_page(scan, &unseen, 1, x).await?;
        let Some((key, _)) = page.rows.first() else {
            self.unseen = page.rest;
            return Ok(());
        };
        self.paged += 1;
        let ((ty, desc), mut rest) = (scan.reader.key_types[0], &key[scan.reader.index_prefix.len()..]);
        decode_key(&ty, desc, &mut rest)?;
        let prefix = &key[..key.len() - rest.len()];
        self.ranges = Spans { scan, prefix, row, cx: &x.cx() }.ranges()?.into();
        let unseen = match scan.reverse {
            true => KeyRange { end: prefix.to_vec(), ..unseen },
            false => KeyRange { start: prefix_end(prefix), ..unseen },
        };
        self.unseen = (unseen.start < unseen.end).then_some(unseen);
        Ok(())
    }

    /// [`ScanRun::take`] for the row that an entry of an index leads to.
    async fn fetch(
        &mut self,
        scan: &Scan,
        entry: &[u8],
        out: &mut Batch,
        x: &mut Exec<'_>,
    ) -> Result<usize, Error> {
        let primary = primary_key(scan, entry);
        match read_key(scan, &primary, x).await? {
            Some(value) => self.take(scan, &primary, &value, out, &x.cx()),
            // The entry was read at another moment than the row.
            None if scan.peek || scan.nearest.is_some() => Ok(0),
            None => Err(Error::new(
                SqlState::INDEX_CORRUPTED,
                format!("an entry of an index of \"{}\" has no row", scan.table.name),
            )),
        }
    }

    /// Evaluates the filter, without what the index has decided.
    #[inline]
    fn satisfies(&self, scan: &Scan, filter: &Expr, cx: &EvalCx<'_>) -> Result<bool, Error> {
        let row = RowRef::Slice(&self.row);
        if !self.is_exact {
            return eval_true(filter, row, cx);
        }
        let open = filter.conjuncts().iter().enumerate().filter(|(n, _)| !scan.text_matches.contains(n));
        all_hold(open.map(|(_, condition)| condition), row, cx)
    }

    /// Decodes a row of the key space and keeps it if it satisfies the filter. Gives its bytes, if so.
    fn take(
        &mut self,
        scan: &Scan,
        key: &[u8],
        value: &[u8],
        out: &mut Batch,
        cx: &EvalCx<'_>,
    ) -> Result<usize, Error> {
        self.read += 1;
        // Two passes over a row pay while most rows fail.
        let stages =
            self.key_stages.as_deref().or(scan.stages.as_ref()).filter(|_| self.passed * 2 < self.read);
        stages.map_or(&scan.reader, |[first, _]| first).decode_into(key, value, &mut self.row)?;
        if !self.keys.iter().all(|(slot, keys)| keys.admits(&self.row[*slot])) {
            return Ok(0);
        }
        if let Some(f) = &scan.filter
            && !self.satisfies(scan, f, cx)?
        {
            return Ok(0);
        }
        if let Some([_, rest]) = stages {
            rest.decode_into(key, value, &mut self.row)?;
        }
        self.passed += 1;
        let bytes = self.row.iter().map(Datum::extent).sum();
        out.push_row(self.row.iter_mut().map(std::mem::take));
        Ok(bytes)
    }
}
