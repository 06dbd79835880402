//! Reading tables: keys and ranges from key parts, pages from the transaction, rows from pages.

use std::collections::VecDeque;

use isochrone_base::range::prefix_end;
use isochrone_base::{Bytes, Key, KeyRange, Value};
use isochrone_catalog::rows::narrow;
use isochrone_kv::{Lock, Page, ScanOptions};
use isochrone_plan::NodeStats;
use isochrone_plan::batch::{BATCH_BYTES, BATCH_ROWS, Batch};
use isochrone_plan::eval::{EvalCx, RowRef, eval, eval_true};
use isochrone_plan::expr::Expr;
use isochrone_plan::node::{KeyPart, Scan};
use isochrone_plan::table::TableReader;
use isochrone_types::function::like_range;
use isochrone_types::key::encode_key;
use isochrone_types::pushdown::Bloom;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, SqlState, Type};

use crate::postings::Postings;
use crate::pushdown::{Next, Pushdown};
use crate::{BATCH_WORK, Exec, Host};

/// Rows of the first page of a scan that may end early; each further one has four times as many, up to a batch.
const FIRST_PAGE_ROWS: usize = 32;
/// Keys that one scan may look up; more are 54000.
const KEYS_MAX: usize = 1 << 20;

/// A scan that has read so many times the rows that its table was believed to have, and so many more, asks for new statistics.
const OUTGROWN_FACTOR: f64 = 1.5;
const OUTGROWN_ROWS: f64 = 500.0;

/// A scan in progress.
#[derive(Default)]
pub(crate) struct ScanRun {
    opened: bool,
    points: VecDeque<Key>,
    ranges: VecDeque<KeyRange>,
    /// Of the last page, what did not fit a batch.
    rows: std::vec::IntoIter<(Bytes, Value)>,
    page: usize,
    /// The rows that a LIMIT above it takes: its first page has no more.
    pub(crate) wanted: Option<u64>,
    /// Of an inverted index that rules out rows. Without them, its table is read.
    postings: Option<Box<Postings>>,
    /// Rows that were decoded.
    taken: u64,
    /// Since it was opened: rows that were read, and those of them that passed the filter.
    read: u64,
    passed: u64,
    /// The row that is being decoded.
    row: Vec<Datum>,
    /// Of the joins that it feeds, by slot; and readers that take those slots in the first of two steps.
    keys: Vec<(usize, Bloom)>,
    key_stages: Option<Box<[TableReader; 2]>>,
    /// Once a range has turned out to be long.
    pub(crate) pushdown: Option<Box<Pushdown>>,
    /// Of [`Pushdown::read`], what [`ScanRun::count`] has told.
    told: u64,
}

/// The value of a bound as the key column's type, where it need not fit: the largest or smallest then stands for it.
/// The second says that the bound lies beyond all values of the type, above (true) or below (false).
fn clamp(d: Datum, ty: Type) -> (Datum, Option<bool>) {
    match narrow(d.clone(), ty) {
        Some(d) => (d, None),
        None => (Datum::Null, Some(d.as_i64().unwrap_or(0) > 0)),
    }
}

fn too_many() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("a scan would look up more than {KEYS_MAX} keys"))
}

/// Some keys of a range.
pub(crate) async fn read_page(
    scan: &Scan,
    range: &KeyRange,
    rows_max: usize,
    x: &mut Exec<'_>,
) -> Result<Page, Error> {
    let options = ScanOptions { reverse: scan.reverse, rows_max };
    if scan.peek { x.txn.peek_scan(range, options) } else { x.txn.scan(range, options) }
        .await
        .map_err(kv_error)
}

/// Should the shards go on with a scan that has read so many rows? One that may end early is slower to read ahead.
fn is_for_shards(scan: &Scan, read: u64, x: &Exec<'_>) -> bool {
    let after = u64::from(x.eval.settings.pushdown_after_rows) * if scan.first_rows { 16 } else { 1 };
    (1..=read).contains(&after) && !scan.reverse && !scan.peek && !matches!(x.txn, Host::Detached(..))
}

impl ScanRun {
    /// Adds what it has done since the last call, beside giving batches.
    pub fn count(&mut self, stats: &mut NodeStats) {
        stats.postings.0 += self.postings.as_mut().map_or(0, |p| std::mem::take(&mut p.entries));
        stats.postings.1 += std::mem::take(&mut self.taken);
        if let Some(pushdown) = &mut self.pushdown {
            stats.at_shards += pushdown.read - std::mem::replace(&mut self.told, pushdown.read);
            stats.rows += std::mem::take(&mut pushdown.reduced);
        }
    }

    /// From now on, rows whose value in this slot is not admitted may be left out.
    pub(crate) fn restrict(&mut self, scan: &Scan, slot: usize, keys: Bloom) {
        self.keys.push((slot, keys));
        let slots = self.keys.iter().map(|(slot, _)| *slot);
        self.key_stages = Some(Box::new(scan.reader.in_stages(scan.filter.as_ref(), slots)));
    }

    /// Computes keys and ranges. `row` is what key parts see.
    fn open(&mut self, scan: &Scan, row: RowRef<'_>, x: &Exec<'_>) -> Result<(), Error> {
        self.opened = true;
        self.page = match self.wanted {
            Some(rows) => rows.clamp(1, 4 * FIRST_PAGE_ROWS as u64) as usize,
            None if scan.first_rows => FIRST_PAGE_ROWS,
            None => 4 * FIRST_PAGE_ROWS,
        };
        if let rows @ 1.. = x.eval.settings.pushdown_after_rows {
            self.page = self.page.min(rows as usize);
        }
        self.row.resize(scan.columns.len(), Datum::Null);
        if !scan.searches.is_empty() {
            self.postings = Postings::open(scan, row, x)?.map(Box::new);
            self.ranges
                .extend(self.postings.is_none().then(|| KeyRange::prefix(&scan.reader.primary_prefix)));
            return Ok(());
        }
        let cx = x.cx();
        let mut prefixes: Vec<Key> = vec![scan.reader.index_prefix.clone()];
        let mut several = false;
        for (part, (ty, desc)) in scan.parts.iter().zip(&scan.reader.key_types) {
            if let KeyPart::One(e) = part {
                // The usual case: one value, no new list.
                let Some(d) = narrow(eval(e, row, &cx)?, *ty).filter(|d| !d.is_null()) else {
                    return Ok(());
                };
                for p in &mut prefixes {
                    encode_key(&d, ty, *desc, p)?;
                }
                continue;
            }
            let values: Vec<Datum> = match part {
                KeyPart::One(_) => Vec::new(),
                KeyPart::Many(list) => list.iter().map(|e| eval(e, row, &cx)).collect::<Result<_, _>>()?,
                KeyPart::Array(e) => match eval(e, row, &cx)? {
                    Datum::Array(a) => a.items.clone(),
                    _ => Vec::new(),
                },
            };
            several = true;
            let mut next = Vec::new();
            for p in &prefixes {
                for d in &values {
                    x.eval.settings.interrupt.check()?;
                    let Some(d) = narrow(d.clone(), *ty).filter(|d| !d.is_null()) else { continue };
                    let mut key = p.clone();
                    encode_key(&d, ty, *desc, &mut key)?;
                    next.push(key);
                }
                if next.len() > KEYS_MAX {
                    return Err(too_many());
                }
            }
            prefixes = next;
        }
        if several {
            prefixes.sort_unstable();
            prefixes.dedup();
            if scan.reverse {
                prefixes.reverse();
            }
        }
        if scan.point {
            self.points = prefixes.into();
            return Ok(());
        }
        if scan.spans.is_empty() {
            self.ranges.extend(prefixes.iter().map(|p| KeyRange::prefix(p)));
            return Ok(());
        }
        let (ty, desc) = scan.reader.key_types[scan.parts.len()];
        let value = |b: &Option<(Expr, bool)>| -> Result<Option<(Datum, bool)>, Error> {
            match b {
                None => Ok(None),
                Some((e, inclusive)) => Ok(Some((eval(e, row, &cx)?, *inclusive))),
            }
        };
        let mut bounds = Vec::with_capacity(scan.spans.len());
        for span in &scan.spans {
            bounds.push(match value(&span.low)? {
                Some((Datum::Text(pattern), _)) if span.pattern => {
                    let (low, high) = like_range(&pattern);
                    (Some((low.into(), true)), high.map(|high| (high.into(), false)))
                }
                low => (low, value(&span.high)?),
            });
        }
        if prefixes.len().saturating_mul(bounds.len()) > KEYS_MAX {
            return Err(too_many());
        }
        for p in prefixes {
            let mut ranges = Vec::with_capacity(bounds.len());
            for (low, high) in &bounds {
                ranges.extend(bounded(&p, ty, desc, low, high)?);
            }
            if ranges.len() > 1 {
                ranges = disjoint(ranges);
                if scan.reverse {
                    ranges.reverse();
                }
            }
            self.ranges.extend(ranges);
        }
        Ok(())
    }

    /// The next rows; `None` at the end. `row` must be the same in every call of one scan.
    pub async fn next(
        &mut self,
        scan: &Scan,
        row: RowRef<'_>,
        x: &mut Exec<'_>,
    ) -> Result<Option<Batch>, Error> {
        x.before_scan(scan.table.oid);
        if !self.opened {
            self.open(scan, row, x)?;
        }
        let mut out = Batch::empty(scan.columns.len());
        let mut bytes = 0;
        // Or entries of an index lead to the rows.
        let is_direct =
            scan.index == 0 || scan.covering || !scan.searches.is_empty() && self.postings.is_none();
        while out.is_empty() {
            x.pause(BATCH_WORK).await?;
            if !self.points.is_empty() {
                while out.len() < BATCH_ROWS && bytes < BATCH_BYTES {
                    let Some(key) = self.points.pop_front() else { break };
                    let found = match scan.peek {
                        true => x.txn.peek(&key).await,
                        false if scan.lock != Lock::None && x.state.scan_locks => {
                            Ok(crate::row_locks::lock_by_key(&key, scan, x).await?)
                        }
                        false => x.txn.get(&key, Lock::None).await,
                    };
                    let Some(value) = found.map_err(kv_error)? else { continue };
                    bytes += match is_direct {
                        true => self.take(scan, &key, &value, &mut out, &x.cx())?,
                        false => self.fetch(scan, &value, &mut out, x).await?,
                    };
                }
                continue;
            }
            if self.passed * 2 > self.read {
                out.reserve(self.rows.len());
            }
            // Each row behind an index is a read of its own: few at first, if few may be wanted.
            let rows_max = if scan.first_rows && !is_direct {
                BATCH_ROWS.min(self.passed as usize + 1)
            } else {
                BATCH_ROWS
            };
            while out.len() < rows_max
                && bytes < BATCH_BYTES
                && let Some((key, value)) = self.rows.next()
            {
                bytes += match is_direct {
                    true => self.take(scan, &key, &value, &mut out, &x.cx())?,
                    false => self.fetch(scan, &value, &mut out, x).await?,
                };
            }
            while out.len() < FIRST_PAGE_ROWS
                && bytes < BATCH_BYTES
                && let Some(postings) = &mut self.postings
                && let Some(primary) = Box::pin(postings.next(scan, x)).await?
            {
                bytes += self.fetch(scan, &primary, &mut out, x).await?;
            }
            if !out.is_empty() {
                break;
            }
            if let Some(pushdown) = &mut self.pushdown {
                match Box::pin(pushdown.next(scan, &self.keys, x)).await? {
                    Next::Batch(batch) => return Ok(Some(batch)),
                    Next::Scan(rest) => rest.into_iter().for_each(|rest| self.ranges.push_front(rest)),
                }
            }
            let Some(range) = self.ranges.pop_front() else {
                let read = (self.read + self.pushdown.as_ref().map_or(0, |pushdown| pushdown.read)) as f64;
                if read > scan.table_rows * OUTGROWN_FACTOR + OUTGROWN_ROWS
                    && let Some(names) = x.catalog.names()
                {
                    names.db.statistics.outgrown(&scan.table, read);
                }
                return Ok(None);
            };
            let Page { rows, mut rest } = read_page(scan, &range, self.page, x).await?;
            self.page = (self.page * 4).min(BATCH_ROWS);
            if is_direct
                && let Some(long) = rest.take_if(|_| is_for_shards(scan, self.read + rows.len() as u64, x))
            {
                rest = self.pushdown.get_or_insert_default().take(long);
            }
            if let Some(rest) = rest {
                self.ranges.push_front(rest);
            }
            self.rows = rows.into_iter();
        }
        Ok(Some(out))
    }

    /// [`ScanRun::take`] for the row that an entry of an index leads to.
    async fn fetch(
        &mut self,
        scan: &Scan,
        entry: &[u8],
        out: &mut Batch,
        x: &mut Exec<'_>,
    ) -> Result<usize, Error> {
        let primary = [&scan.reader.primary_prefix, entry].concat();
        let found = match scan.peek {
            true => x.txn.peek(&primary).await,
            false => x.txn.get(&primary, Lock::None).await,
        };
        match found.map_err(kv_error)? {
            Some(value) => self.take(scan, &primary, &value, out, &x.cx()),
            // The entry was read at another moment than the row.
            None if scan.peek => Ok(0),
            None => Err(Error::new(
                SqlState::INDEX_CORRUPTED,
                format!("an entry of an index of \"{}\" has no row", scan.table.name),
            )),
        }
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
        self.taken += 1;
        self.read += 1;
        // Two passes over a row pay while most rows fail.

        let stages =
            self.key_stages.as_deref().or(scan.stages.as_ref()).filter(|_| self.passed * 2 < self.read);
        stages.map_or(&scan.reader, |[first, _]| first).decode_into(key, value, &mut self.row)?;
        if !self.keys.iter().all(|(slot, keys)| keys.admits(&self.row[*slot])) {
            return Ok(0);
        }
        if let Some(f) = &scan.filter
            && !eval_true(f, RowRef::Slice(&self.row), cx)?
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

/// The union of ranges as ranges in order that share no key: no row comes twice.
fn disjoint(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    let mut out: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for r in ranges {
        match out.last_mut() {
            Some(last) if r.start <= last.end => {
                if r.end > last.end {
                    last.end = r.end;
                }
            }
            _ => out.push(r),
        }
    }
    out
}

/// The keys under a prefix whose next column lies between bounds; `None` when there are none. NULLs never qualify.
fn bounded(
    prefix: &[u8],
    ty: Type,
    desc: bool,
    low: &Option<(Datum, bool)>,
    high: &Option<(Datum, bool)>,
) -> Result<Option<KeyRange>, Error> {
    let encode = |d: &Datum| -> Result<Key, Error> {
        let mut key = prefix.to_vec();
        encode_key(d, &ty, desc, &mut key)?;
        Ok(key)
    };
    let nulls = encode(&Datum::Null)?;
    // Ascending: values, then NULLs. Descending: NULLs, then values from the largest.
    let (mut start, mut end) =
        if desc { (prefix_end(&nulls), prefix_end(prefix)) } else { (prefix.to_vec(), nulls) };
    for (bound, is_low) in [(low, true), (high, false)] {
        let Some((d, inclusive)) = bound else { continue };
        if d.is_null() {
            return Ok(None);
        }
        let (d, beyond) = clamp(d.clone(), ty);
        if let Some(above) = beyond {
            // Below everything as a lower bound, above everything as an upper one: no bound.
            if above == is_low {
                return Ok(None);
            }
            continue;
        }
        let key = encode(&d)?;
        match (is_low != desc, *inclusive) {
            (true, true) => start = key,
            (true, false) => start = prefix_end(&key),
            (false, true) => end = prefix_end(&key),
            (false, false) => end = key,
        }
    }
    let range = KeyRange { start, end };
    Ok(if range.is_empty() { None } else { Some(range) })
}
