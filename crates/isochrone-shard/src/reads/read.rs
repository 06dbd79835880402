//! Reading at the leaseholder, from any thread, without a hop (R4, R5).
//!
//! A point read is recorded first and read afterwards. A scan may end early (rows, bytes), and must not be recorded
//! for more than it returned: it is read first, then, under the mutex, recorded for exactly the span that was looked at,
//! and read again if an entry that it could see was applied in between.
//!
//! Invariants
//!   RD1  Nothing is returned unless the key was in the cache at T, and nothing foreign with p <= T stood on it, at one
//!        moment under the mutex, and the engine was read after that moment (or did not change before it, up to the end of the window).
//!   RD2  The term and the lease are looked at again after the engine answered (C7).
//!
//! The uncertainty window (R5) ends at the leaseholder's own clock at the latest ([`Shard::window`]): a write that was
//! acknowledged before the read began stands here with a timestamp that the clock has seen (S6), as a version or as a
//! prepare that the reader meets first and waits for. The clock is looked at under the mutex, after what was resolved
//! meanwhile has moved it. So where clocks agree the window costs nothing, however wide their error bounds are.

use std::sync::atomic::Ordering;

use isochrone_base::{KeyRange, RangeSet, Timestamp, TxnId, bank};
use isochrone_kv::ScanOptions;
use isochrone_storage::mvcc::{self, Skipping};
use isochrone_storage::{Counted, Reader};

use crate::api::{Conflict, Error, Page, ReadAs, ReadSpan, Seen};
use crate::reads::tscache::key_hash;
use crate::reads::view::{NoticedPieces, View};
use crate::shard::{Inner, Shard};
use crate::waiting::Blocked;
use crate::writes::pending_writes::PendingWrite;

/// What an attempt came to.
#[derive(Debug)]
pub(crate) enum Step<T> {
    /// This.
    Done(T),
    /// Try again when this is gone.
    Blocked(Blocked),
    /// Try again when the read limit of the lease reaches this (R1).
    Limit(Timestamp),
}

/// Reads the first rows of a range within one shard.
pub(crate) type ReadPage<'a> = dyn FnMut(&View, ReadAs, &KeyRange) -> Result<Page, Error> + 'a;

pub(crate) fn storage(e: isochrone_storage::Error) -> Error {
    match e {
        isochrone_storage::Error::OutOfMemory(e) => Error::OutOfMemory(e),
        e => Error::Stopped(e.to_string()),
    }
}

fn collected(span: &ReadSpan) -> Error {
    Error::Conflict(format!("what was read at {} may have been collected", span.seen).into())
}

fn stops(who: ReadAs) -> impl Fn(&PendingWrite) -> bool {
    move |s| match s {
        PendingWrite::Prepared(_) if bank::has("reader-ignores-prepares") => false,
        PendingWrite::InFlight(_) if bank::has("reader-ignores-in-flight") => false,
        _ if bank::has("uncertainty-ignores-prepares") => s.p() <= who.ts,
        _ => s.p() <= who.uncertain_to,
    }
}

/// The same for a reader that takes rows from noticed pieces (R34).
pub(crate) fn stops_unless_visible(who: ReadAs) -> impl Fn(&PendingWrite) -> bool {
    move |by| stops(who)(by) && !by.is_visible_at(who.ts)
}

impl Shard {
    /// R5: the reader's window, without the part in which nothing can have been acknowledged yet. To be called
    /// under the mutex.
    pub(crate) fn window(&self, g: &Inner, mut who: ReadAs) -> ReadAs {
        if who.uncertain_to > who.ts {
            let mut end = self.clock.last();
            if who.observed != Timestamp::MIN {
                end = end.min(g.overtaken.window_end(who.observed));
            }
            who.uncertain_to = who.uncertain_to.min(end).max(who.ts);
        }
        who
    }
}

/// R4, R5: what a pending write with p in the window means for a reader.
fn met(g: &mut Inner, who: ReadAs, hash: u64, by: &PendingWrite) -> Result<Blocked, Error> {
    if by.p() > who.ts {
        return Err(Error::Uncertain(by.p()));
    }
    Ok(g.blocked_by(hash, Some(by)))
}

impl Shard {
    /// The engine, for reads of clients.
    pub(crate) fn reader(&self) -> impl Reader {
        Counted(&*self.engine, &self.config.memory)
    }

    /// A snapshot for clients' scans at `ts`, and for the changes above it (DD3).
    pub(crate) fn view(&self, ts: Timestamp) -> Skipping {
        Skipping::new(&self.dead_spans, ts, Some(self.config.memory.clone()))
    }

    /// Has the span a version above what its reader has seen, and at or below `upto`?
    pub(crate) fn has_changed(&self, span: &ReadSpan, upto: Timestamp) -> Result<bool, Error> {
        let ReadSpan { range, seen } = span;
        match range.is_point() || upto <= *seen {
            true => mvcc::changed_between(&*self.engine, range, *seen, upto),
            false => mvcc::changed_between(&self.view(*seen), range, *seen, upto),
        }
        .map_err(storage)
    }

    pub(crate) fn may_read(&self, g: &mut Inner, ts: Timestamp) -> Result<Result<u64, Step<()>>, Error> {
        let Some(term) = self.served(g)? else { return Ok(Err(Step::Blocked(self.wait_serving(g)))) };
        if ts < g.repl.gc_threshold {
            return Err(Error::BelowThreshold { ts, threshold: g.repl.gc_threshold });
        }
        g.read_lately = true;
        if !self.leased() {
            return Ok(Err(Step::Blocked(self.wait_lease(g))));
        }
        if ts > g.repl.read_limit {
            return Ok(Err(Step::Limit(ts)));
        }
        Ok(Ok(term))
    }

    /// R4, R5 for one key.
    pub(crate) fn get(&self, who: ReadAs, key: &[u8]) -> Result<Step<Option<Seen>>, Error> {
        let hash = key_hash(key);
        let mut in_bodies = NoticedPieces::default();
        let (who, term, noticed) = {
            let mut g = self.lock();
            let g = &mut *g;
            let who = self.window(g, who);
            if !g.repl.ranges.contains(key) {
                return Err(self.not_here(key));
            }
            self.note_old_read(g, who);
            let term = match self.may_read(g, who.ts)? {
                Ok(term) => term,
                Err(step) => return Ok(step.retype()),
            };
            g.meter.count(key, None);
            let pending = g.pending_write_on(key, who.txn, stops(who)).map(|by| by.row(key, who.columns));
            if pending.is_some()
                && let Some(by) = g.pending_write_on(key, who.txn, stops_unless_visible(who))
            {
                let by = by.clone();
                return Ok(Step::Blocked(met(g, who, hash, &by)?));
            }
            if pending == Some(None) {
                in_bodies.list(g, who, &KeyRange::point(key), false);
            }
            if !bank::has("read-not-remembered") {
                g.cache.record_point(hash, who.ts, who.txn);
            }
            (who, term, pending)
        };
        let row = match noticed {
            Some(Some(row)) => row,
            Some(None) => row_for(&*self.view_with(in_bodies, who.ts).rows, who, key)?,
            None => row_for(&self.reader(), who, key)?,
        };
        if let Some(blocked) = self.still_serving(term, who.ts)? {
            return Ok(Step::Blocked(blocked));
        }
        Ok(Step::Done(row))
    }

    /// R4, R5 for the part of a range that lies in this shard.
    pub(crate) fn scan(
        &self,
        who: ReadAs,
        range: &KeyRange,
        reverse: bool,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Step<Page>, Error> {
        let options = ScanOptions { reverse, rows_max };
        self.scan_by(who, range, reverse, &mut |view, who, part| {
            self.page(view, who, part, options, bytes_max)
        })
    }

    /// The same, however the rows are read. What the last call of `read` saw is what counts.
    pub(crate) fn scan_by(
        &self,
        who: ReadAs,
        range: &KeyRange,
        reverse: bool,
        read: &mut ReadPage<'_>,
    ) -> Result<Step<Page>, Error> {
        let list = |g: &Inner, part: &KeyRange| {
            let mut noticed = NoticedPieces::default();
            (noticed.list(g, who, part, reverse), noticed)
        };
        let mut read =
            |who: ReadAs, part: &KeyRange, (unlisted, noticed): (Option<KeyRange>, NoticedPieces)| {
                let listed = unlisted.as_ref().map(|rest| without(part, Some(rest), reverse));
                let page = read(&self.view_with(noticed, who.ts), who, listed.as_ref().unwrap_or(part))?;
                Ok::<_, Error>(Page { rest: join(page.rest, unlisted, reverse), ..page })
            };
        let (listing, here, visible, window) = {
            let mut g = self.lock();
            let g = &mut *g;
            let here =
                first_part(range, &g.repl.ranges, reverse).ok_or_else(|| self.not_here(&range.start))?;
            self.note_old_read(g, who);
            if let Err(step) = self.may_read(g, who.ts)? {
                return Ok(step.retype());
            }
            g.meter.count(&range.start, None);
            (list(g, &here), here, g.visible, self.window(g, who))
        };
        let mut page = read(window, &here, listing)?;
        let looked_at = without(&here, page.rest.as_ref(), reverse);
        let (who, term, changed) = {
            let mut g = self.lock();
            let g = &mut *g;
            let who = self.window(g, who);
            let term = match self.may_read(g, who.ts)? {
                Ok(term) => term,
                Err(step) => return Ok(step.retype()),
            };
            if !g.repl.ranges.contains_range(&here) {
                return Err(self.not_here(&range.start));
            }
            if let Some((key, by)) = g.pending_write_in(&looked_at, who.txn, stops_unless_visible(who)) {
                let (hash, by) = (key_hash(key), by.clone());
                return Ok(Step::Blocked(met(g, who, hash, &by)?));
            }
            if !bank::has("read-not-remembered") {
                g.cache.record_span(&looked_at, who.ts, who.txn);
            }
            (who, term, (!g.unchanged_since(visible, who)).then(|| list(g, &looked_at)))
        };
        if let Some(listing) = changed {
            // Something became visible since: the span is recorded now, so that what is read now stays. (What is
            // in the engine and not yet counted in `visible` still stands on its keys, S2.)
            let rest = std::mem::take(&mut page).rest;
            page = read(who, &looked_at, listing)?;
            page.rest = join(page.rest, rest, reverse);
        }
        if let Some(blocked) = self.still_serving(term, who.ts)? {
            return Ok(Step::Blocked(blocked));
        }
        page.rest = join(page.rest, outside(range, &here, reverse), reverse);
        Ok(Step::Done(page))
    }

    pub(crate) fn page(
        &self,
        view: &View,
        who: ReadAs,
        here: &KeyRange,
        ScanOptions { reverse, rows_max }: ScanOptions,
        bytes_max: usize,
    ) -> Result<Page, Error> {
        /// Deleted rows that one page passes: it takes a bounded time, and may be empty.
        const SKIPS_MAX: usize = 4_096;
        /// Further ones that it passes by a quicker way if it has found nothing else, as after a large DELETE.
        const RUN_KEYS_MAX: usize = 32_768;
        /// Rows that a page has room for at first: most ranges are short.
        const FIRST_ROWS: usize = 8;
        let mut rows = mvcc::scan_at(&view.rows, here, who.ts, reverse)
            .of_columns(who.columns)
            .skipping_at_most(SKIPS_MAX);
        let mut page = Page { rows: Vec::with_capacity(rows_max.min(FIRST_ROWS)), ..Page::default() };
        let mut bytes = 0;
        while page.rows.len() < rows_max.max(1) && bytes < bytes_max.max(1) {
            let Some(row) = rows.next() else {
                if rows.stopped_at().is_some() {
                    break;
                }
                self.certain(who, rows.newest_seen())?;
                page.newest = rows.newest_seen().max(self.newest_unseen(view)).min(who.ts);
                return Ok(page);
            };
            let row = row.map_err(storage)?;
            bytes += row.key.len() + row.value.len();
            if page.rows.len() == FIRST_ROWS {
                page.rows.reserve(rows_max.min(1_024) - FIRST_ROWS);
            }
            page.rows.push((row.key, row.value));
        }
        self.certain(who, rows.newest_seen())?;
        let last = rows.stopped_at().or(page.rows.last().map(|row| &row.0)).expect("a key was looked at");
        page.rest = rest_after(here, last, reverse);
        if let Some(rest) = page.rest.take_if(|_| page.rows.is_empty() && !reverse) {
            (page.rest, page.newest) =
                mvcc::pass_deletions(&*view.rows, &rest, who.ts, RUN_KEYS_MAX).map_err(storage)?;
        }
        page.newest = page.newest.max(rows.newest_seen()).max(self.newest_unseen(view)).min(who.ts);
        Ok(page)
    }

    /// A bound on the deletions that a scan has not met, because they were skipped or collected.
    pub(crate) fn newest_unseen(&self, view: &View) -> Timestamp {
        view.stored.newest_skipped().max(Timestamp(self.gc_threshold.load(Ordering::Acquire)))
    }

    /// R5 for the versions that a scan passed. A newest version beyond the window may hide one inside it: then the
    /// reader moves too, which is safe.
    pub(crate) fn certain(&self, who: ReadAs, newest_seen: Timestamp) -> Result<(), Error> {
        if who.uncertain_to > who.ts && newest_seen > who.ts {
            return Err(Error::Uncertain(newest_seen.min(who.uncertain_to)));
        }
        Ok(())
    }

    /// R10.
    pub(crate) fn validate(&self, txn: TxnId, spans: &[ReadSpan], ts: Timestamp) -> Result<Step<()>, Error> {
        let term = {
            let mut g = self.lock();
            let g = &mut *g;
            if let Some(s) = spans.iter().find(|s| !g.repl.ranges.contains_range(&s.range)) {
                return Err(self.not_here(&s.range.start));
            }
            let term = match self.may_read(g, ts)? {
                Ok(term) => term,
                Err(step) => return Ok(step),
            };
            for s in spans {
                if s.seen < g.repl.gc_threshold {
                    return Err(collected(s));
                }
                if let Some(conflict) = g.pending_conflict(s, txn, ts) {
                    return Err(Error::Conflict(conflict));
                }
            }
            for s in spans.iter().filter(|_| !bank::has("validation-not-remembered")) {
                g.cache.record_span(&s.range, ts, txn);
            }
            term
        };
        for s in spans {
            if self.has_changed(s, ts)? {
                return Err(Error::Conflict(Conflict::ReadChanged(s.range.start.clone())));
            }
        }
        // Versions may have been collected while they were looked at.
        let threshold = self.lock().repl.gc_threshold;
        if let Some(s) = spans.iter().find(|s| s.seen < threshold) {
            return Err(collected(s));
        }
        if let Some(blocked) = self.still_serving(term, ts)? {
            return Ok(Step::Blocked(blocked));
        }
        Ok(Step::Done(()))
    }
}

impl Step<()> {
    pub(crate) fn retype<T>(self) -> Step<T> {
        match self {
            Step::Done(()) => unreachable!("only obstacles are passed on"),
            Step::Blocked(b) => Step::Blocked(b),
            Step::Limit(ts) => Step::Limit(ts),
        }
    }
}

/// What is left of a range after this key, in the direction of the scan.
fn rest_after(range: &KeyRange, last: &[u8], reverse: bool) -> Option<KeyRange> {
    let rest = if reverse {
        KeyRange { start: range.start.clone(), end: last.to_vec() }
    } else {
        KeyRange { start: KeyRange::point(last).end, end: range.end.clone() }
    };
    // An empty `end` is the end of the key space: a reverse scan that returned the empty key is finished.
    let finished = rest.is_empty() || (reverse && last.is_empty());
    (!finished).then_some(rest)
}

/// R5: the row that a reader sees under a recorded key.
pub(crate) fn row_for<R: Reader + ?Sized>(
    reader: &R,
    who: ReadAs,
    key: &[u8],
) -> Result<Option<Seen>, Error> {
    let row = |version: Option<mvcc::Version>| version.and_then(|v| Some(Seen { value: v.value?, ts: v.ts }));
    if who.uncertain_to > who.ts {
        match mvcc::get_columns_at(reader, key, Timestamp::MAX, who.columns).map_err(storage)? {
            Some(v) if v.ts > who.ts => {
                if mvcc::changed_in(reader, key, who.ts, who.uncertain_to).map_err(storage)? {
                    return Err(Error::Uncertain(v.ts.min(who.uncertain_to)));
                }
            }
            newest => return Ok(row(newest)),
        }
    }
    mvcc::get_columns_at(reader, key, who.ts, who.columns).map(row).map_err(storage)
}

/// The part of a range with which its scan begins, if the shard holds that.
pub(crate) fn first_part(range: &KeyRange, shard: &RangeSet, reverse: bool) -> Option<KeyRange> {
    match reverse && !range.is_empty() {
        true => Some(shard.overlapping(range).last()?.intersect(range)).filter(|part| part.end == range.end),
        false => Some(shard.range_of(&range.start)?.intersect(range)),
    }
}

pub(crate) fn without(range: &KeyRange, rest: Option<&KeyRange>, reverse: bool) -> KeyRange {
    match (rest, reverse) {
        (None, _) => range.clone(),
        (Some(rest), false) => KeyRange { start: range.start.clone(), end: rest.start.clone() },
        (Some(rest), true) => KeyRange { start: rest.end.clone(), end: range.end.clone() },
    }
}

/// What of the range lies behind this shard, in the direction of the scan.
pub(crate) fn outside(range: &KeyRange, here: &KeyRange, reverse: bool) -> Option<KeyRange> {
    let rest = if reverse {
        if here.start.is_empty() {
            return None;
        }
        KeyRange { start: range.start.clone(), end: here.start.clone() }
    } else {
        if here.end.is_empty() {
            return None;
        }
        KeyRange { start: here.end.clone(), end: range.end.clone() }
    };
    (!rest.is_empty()).then_some(rest)
}

/// Two neighbouring rests of one scan.
pub(crate) fn join(near: Option<KeyRange>, far: Option<KeyRange>, reverse: bool) -> Option<KeyRange> {
    match (near, far) {
        (Some(near), Some(far)) if reverse => Some(KeyRange { start: far.start, end: near.end }),
        (Some(near), Some(far)) => Some(KeyRange { start: near.start, end: far.end }),
        (near, far) => near.or(far),
    }
}
