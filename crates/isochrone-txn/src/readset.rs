//! What a transaction has read, and up to when it knows it: the source of V and of the `seen` of its writes.
//!
//!     points   a row by its key                    k ─ seen, locked?
//!     spans    ranges that do not overlap          [start, end) ─ seen
//!     columns  rows and ranges of which only some columns were used (R45)
//!     pending  the read that is under way          becomes a span if it is abandoned (R7)
//!
//! Above READ COMMITTED a transaction has one snapshot: whenever it moves up, everything is validated up to
//! the new timestamp (R5), and `base` says so for all items at once. At READ COMMITTED each item keeps the
//! timestamp of its own read.
//!
//! Invariants
//!   RS1  Every key that was read is covered by an item whose `seen` is not above the timestamp up to which
//!        it is known.
//!   RS2  A locked row keeps the `seen` of the read under its lock, however often it is read later: the lock
//!        promises that it did not change since.
//!   RS3  At most [`READ_SET_BYTES_MAX`] (about), or what its owner says; as much again in pins. Past it,
//!        neighbours are joined into wider spans with the lowest `seen` of their parts: more is validated
//!        than was read, never less.
//!   RS4  A row that was written is known up to when it was read before the write; a later read is hidden by
//!        the write.
//!   RS5  A pinned range is in V at every level, with the `seen` of its first pin. It gives no write a
//!        `seen`.
//!   RS6  A row that was read only by column is known, as a whole, up to its first read. A write of it has
//!        that `seen`, also after the snapshot has moved.
//!   RS7  A floor is no read. It is not validated and gives no write a `seen`, but if its key is read later,
//!        then that is known at least up to the floor.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use isochrone_base::{Key, KeyRange, Timestamp};
use isochrone_kv::key_map::KeyMap;
use isochrone_kv::{ColumnReads, Columns};
use isochrone_shard::api::ReadSpan;

/// Bytes of keys (and a constant for each item) a read set may hold; see RS3. Wider spans are in the way of
/// others, so the bound is high; what a transaction may hold in all is counted beside it.
pub const READ_SET_BYTES_MAX: usize = 256 << 20;
/// Scanned rows that one request validates, about.
const STEP_ROWS: usize = 16_384;
/// What an item costs beside its keys.
const ITEM_BYTES: usize = 64;
/// How many neighbours become one span.
const JOIN: usize = 64;
/// Items join only with items that share this many first bytes: the table and index.
pub(crate) const INDEX_BYTES: usize = isochrone_base::limits::INDEX_PREFIX_BYTES;

/// How a row was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadKind {
    /// As part of a span, which stays in the read set.
    Span = 1,
    Point = 2,
    Locked = 3,
}

/// Up to when a row is known, and by what.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Known {
    pub kind: ReadKind,
    pub seen: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Point {
    seen: Timestamp,
    locked: bool,
    /// No span that is read later raises `seen` (RS4).
    written: bool,
    /// It was found absent under the lock of a claim.
    claimed: bool,
    /// RS7.
    is_floor: bool,
}

impl Point {
    fn read(seen: Timestamp, locked: bool) -> Point {
        Point { seen, locked, written: false, claimed: false, is_floor: false }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    end: Key,
    seen: Timestamp,
}

/// The keys and ranges that a transaction has read, and at which timestamps.
#[derive(Debug)]
pub(crate) struct ReadSet {
    points: KeyMap<Point>,
    spans: BTreeMap<Key, Span>,
    /// Locked points that were joined (RS3). They do not overlap.
    locked_spans: BTreeMap<Key, Span>,
    /// At SERIALIZABLE only. They take an eighth of `bytes_max` at most.
    by_column: ColumnReads,
    /// RS5: by start and end.
    pins: BTreeMap<(Key, Key), Timestamp>,
    pin_bytes: usize,
    base: Timestamp,
    /// Written rows whose `seen` does not rise with `base` (X12).
    kept: KeyMap<Timestamp>,
    pending: Option<KeyRange>,
    bytes: usize,
    bytes_max: usize,
    joins: u64,
    /// Keys at which long spans are cut for validation, and the rows scanned since the last one.
    cuts: BTreeSet<Key>,
    scanned: usize,
    cut_bytes: usize,
}

impl Default for ReadSet {
    fn default() -> ReadSet {
        ReadSet::with_bound(READ_SET_BYTES_MAX)
    }
}

/// The span that holds a key, of spans that do not overlap.
fn span_at<'a>(spans: &'a BTreeMap<Key, Span>, key: &[u8]) -> Option<&'a Span> {
    let (_, span) = spans.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
    (span.end.is_empty() || key < span.end.as_slice()).then_some(span)
}

fn end_after(a: &[u8], b: &[u8]) -> bool {
    match (a.is_empty(), b.is_empty()) {
        (true, b_open) => !b_open,
        (false, true) => false,
        (false, false) => a > b,
    }
}

impl ReadSet {
    pub fn with_bound(bytes_max: usize) -> ReadSet {
        ReadSet {
            points: KeyMap::default(),
            spans: BTreeMap::new(),
            locked_spans: BTreeMap::new(),
            by_column: ColumnReads::default(),
            pins: BTreeMap::new(),
            pin_bytes: 0,
            base: Timestamp::MIN,
            kept: KeyMap::default(),
            pending: None,
            bytes: 0,
            bytes_max,
            joins: 0,
            cuts: BTreeSet::new(),
            scanned: 0,
            cut_bytes: 0,
        }
    }

    /// How often RS3 joined items.
    pub fn joins(&self) -> u64 {
        self.joins
    }

    /// Its approximate memory usage.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.pin_bytes + self.cut_bytes + self.by_column.memory_bytes()
    }

    /// RS5. False: the range was pinned before.
    pub fn pin(&mut self, KeyRange { start, end }: KeyRange, seen: Timestamp) -> bool {
        let (bytes, before) = (start.len() + end.len() + ITEM_BYTES, self.pin_bytes);
        self.pins.entry((start, end)).or_insert_with(|| {
            self.pin_bytes += bytes;
            seen
        });
        let is_new = self.pin_bytes > before;
        if self.pin_bytes > self.bytes_max {
            self.joins += 1;
            let pins =
                std::mem::take(&mut self.pins).into_iter().map(|((start, end), seen)| (start, end, seen));
            self.pins = joined(pins.collect(), true)
                .into_iter()
                .map(|(start, end, seen)| ((start, end), seen))
                .collect();
            self.pin_bytes = self.pins.keys().map(|(start, end)| start.len() + end.len() + ITEM_BYTES).sum();
        }
        is_new
    }

    /// Undoes a pin. Once pins may have been joined (RS3), a range may stand for others, and all stay.
    pub fn unpin(&mut self, KeyRange { start, end }: KeyRange) {
        let bytes = start.len() + end.len() + ITEM_BYTES;
        if self.joins == 0 && self.pins.remove(&(start, end)).is_some() {
            self.pin_bytes -= bytes;
        }
    }

    fn pinned(&self) -> impl Iterator<Item = ReadSpan> {
        self.pins.iter().map(|((start, end), seen)| ReadSpan {
            range: KeyRange { start: start.clone(), end: end.clone() },
            seen: *seen,
        })
    }

    /// A read begins. Until `point` or `span` reports its end, it counts as abandoned.
    pub fn begin(&mut self, range: KeyRange) {
        debug_assert!(self.pending.is_none(), "an abandoned read is folded in first");
        self.pending = Some(range);
    }

    /// The read under way ended without an answer that anybody used, and validation does not need it: it
    /// failed.
    pub fn forget_pending(&mut self) -> Option<KeyRange> {
        self.pending.take()
    }

    /// An abandoned read stays in V (R7). `seen`: the snapshot it ran at.
    pub fn keep_abandoned(&mut self, seen: Timestamp) {
        if let Some(range) = self.pending.take() {
            self.span(range, seen);
        }
    }

    /// Was this row read by its key?
    pub fn has_point(&self, key: &[u8]) -> bool {
        self.points.contains_key(key) || self.by_column.has_point(key)
    }

    fn has_room_for_columns(&self) -> bool {
        self.by_column.memory_bytes() < self.bytes_max / 8
    }

    /// Some columns of a row were read.
    pub fn columns_of_point(&mut self, key: &[u8], seen: Timestamp, columns: Columns) {
        self.pending = None;
        if !(self.has_room_for_columns() && self.by_column.add_point(key, seen, columns)) {
            self.point(key, seen, false);
        }
    }

    /// So many rows of a range were read: these columns of them, or all.
    pub fn columns_of_span(
        &mut self,
        range: KeyRange,
        rows: usize,
        seen: Timestamp,
        columns: Option<Columns>,
    ) {
        self.pending = None;
        let whole = match columns.filter(|_| self.has_room_for_columns()) {
            Some(columns) => self.by_column.add_span(range, rows, seen, columns),
            None => Some(range),
        };
        if let Some(range) = whole {
            self.span(range, seen);
        }
    }

    pub fn has_columns(&self) -> bool {
        !self.by_column.is_empty()
    }

    /// The reads by column, without rows that are written.
    pub fn columns_but(&self, written: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = (ReadSpan, Columns)> {
        let reads = self.by_column.all_but(written);
        reads.map(|(range, read)| (ReadSpan { range, seen: read.since.max(self.base) }, read.columns))
    }

    /// A row was read. True: it was not locked before.
    pub fn point(&mut self, key: impl AsRef<[u8]>, seen: Timestamp, locked: bool) -> bool {
        self.pending = None;
        match self.points.get_mut(key.as_ref()) {
            Some(point) if point.locked => return false, // RS2
            Some(point) => *point = Point::read(seen.max(point.seen), locked),
            None => {
                self.bytes += key.as_ref().len() + ITEM_BYTES;
                self.points.insert(key.as_ref(), Point::read(seen, locked));
                self.keep_bound();
            }
        }
        true
    }

    /// RS7, for a key that has not been read.
    pub fn floor(&mut self, key: &[u8], seen: Timestamp) {
        if self.points.insert(key, Point { is_floor: true, ..Point::read(seen, false) }).is_none() {
            self.bytes += key.len() + ITEM_BYTES;
            self.keep_bound();
        }
    }

    /// A locked row was found absent by a claim.
    pub fn claimed(&mut self, key: &[u8]) {
        if let Some(point) = self.points.get_mut(key) {
            point.claimed = true;
        }
    }

    /// Was [`ReadSet::claimed`] called for it, and is it still locked?
    pub fn is_claimed(&self, key: &[u8]) -> bool {
        self.points.get(key).is_some_and(|point| point.claimed)
    }

    /// The lock of a row was released or lowered. Its read stays, as one without a lock.
    pub fn unlock(&mut self, key: &[u8]) {
        if let Some(point) = self.points.get_mut(key) {
            (point.locked, point.claimed) = (false, false);
        }
    }

    /// As [`ReadSet::unlock`], for all rows but those that are still locked.
    pub fn unlock_unless(&mut self, is_locked: impl Fn(&[u8]) -> bool) {
        let locked = self.points.iter().filter(|(key, point)| point.locked && !is_locked(key));
        for key in Vec::from_iter(locked.map(|(key, _)| key.to_vec())) {
            self.unlock(&key);
        }
    }

    /// A row that was locked so weakly that others could change it was read under a stronger lock: what RS2
    /// says holds from there.
    pub fn relocked(&mut self, key: &[u8], seen: Timestamp) {
        if let Some(point) = self.points.get_mut(key) {
            point.seen = point.seen.max(seen);
        }
    }

    /// A row that this transaction has written is about to be covered by a read, which returns that write and
    /// says nothing of what lies beneath: the row stays known as it is now (RS4).
    pub fn keep_as_known(&mut self, key: &[u8]) {
        if let Some(seen) = self.seen(key) {
            self.point(key, seen, false);
            if let Some(point) = self.points.get_mut(key) {
                point.written = true;
            }
        }
    }

    /// A written row stays known only as far as it is now, whatever is validated later.
    pub fn keep_seen(&mut self, key: &[u8]) {
        if let Some(seen) = self.seen(key) {
            self.kept.insert(key, seen);
        }
    }

    /// Was [`ReadSet::keep_seen`] called for any row?
    pub fn has_kept(&self) -> bool {
        !self.kept.is_empty()
    }

    /// Has nothing been read or pinned?
    pub fn is_empty(&self) -> bool {
        self.bytes + self.pin_bytes == 0 && !self.has_columns()
    }

    /// A range was read. Newer reads replace older ones where they overlap.
    pub fn span(&mut self, range: KeyRange, seen: Timestamp) {
        self.pending = None;
        if range.is_empty() {
            return;
        }
        if range.is_point() {
            // RS4.
            if !self.points.get(&range.start).is_some_and(|point| point.written) {
                self.point(range.start, seen, false);
            }
            return;
        }
        self.assign(range, seen);
        self.keep_bound();
    }

    /// A scan has passed so many rows, up to this key.
    pub fn scanned(&mut self, rows: usize, key: &[u8]) {
        self.scanned += rows;
        if self.scanned >= STEP_ROWS && self.cut_bytes < self.bytes_max / 8 {
            self.scanned = 0;
            self.cut_bytes += usize::from(self.cuts.insert(key.to_vec())) * (key.len() + ITEM_BYTES);
        }
    }

    /// The spans as requests of which none takes long: a shard looks at every row in them.
    pub fn in_steps(&self, mut spans: Vec<ReadSpan>) -> Vec<Vec<ReadSpan>> {
        let mut steps = Vec::new();
        for ReadSpan { range, seen } in &mut spans {
            while let Some(cut) =
                self.cuts.range::<Key, _>((Bound::Excluded(&range.start), Bound::Unbounded)).next()
                && range.contains(cut)
            {
                let start = std::mem::replace(&mut range.start, cut.clone());
                steps.push(vec![ReadSpan { range: KeyRange::new(start, cut.clone()), seen: *seen }]);
            }
        }
        steps.push(spans);
        steps
    }

    fn remove_span(&mut self, start: &[u8]) -> Option<(Key, Span)> {
        let (start, span) = self.spans.remove_entry(start)?;
        self.bytes -= start.len() + span.end.len() + ITEM_BYTES;
        Some((start, span))
    }

    fn insert_span(&mut self, start: Key, span: Span) {
        self.bytes += start.len() + span.end.len() + ITEM_BYTES;
        self.spans.insert(start, span);
    }

    fn assign(&mut self, range: KeyRange, seen: Timestamp) {
        let seen = seen.max(self.base);
        let KeyRange { mut start, mut end } = range;
        // From the last span that starts at or before `start`, every span that overlaps or touches.
        let first = self.spans.range::<Key, _>(..=&start).next_back().map(|(k, _)| k.clone());
        let mut at = first.unwrap_or_else(|| start.clone());
        let mut rests = Vec::new();
        while let Some((s, old)) = self.spans.range::<Key, _>(&at..).next() {
            if !end.is_empty() && *s > end {
                break;
            }
            let (s, old_end, old_seen) = (s.clone(), old.end.clone(), old.seen.max(self.base));
            at = KeyRange::point(&s).end;
            let touches = old_end.is_empty() || old_end >= start;
            if !touches {
                continue;
            }
            self.remove_span(&s);
            if old_seen == seen {
                start = start.min(s);
                if end_after(&old_end, &end) {
                    end = old_end;
                }
            } else {
                if s < start {
                    rests.push((s, Span { end: start.clone(), seen: old_seen }));
                }
                if end_after(&old_end, &end) {
                    rests.push((end.clone(), Span { end: old_end, seen: old_seen }));
                }
            }
        }
        for (start, span) in rests {
            self.insert_span(start, span);
        }
        self.insert_span(start, Span { end, seen });
    }

    /// Up to when the transaction knows this row; `None`: it never read it.
    pub fn seen(&self, key: &[u8]) -> Option<Timestamp> {
        self.seen_with(key, self.points.get(key))
    }

    /// The same for a row whose write is spilled. Its point goes along (SP2).
    pub fn take(&mut self, key: &[u8]) -> Option<Known> {
        let point = self.points.remove(key).inspect(|_| self.bytes -= key.len() + ITEM_BYTES);
        let kind =
            point.map_or(ReadKind::Span, |p| if p.locked { ReadKind::Locked } else { ReadKind::Point });
        Some(Known { kind, seen: self.seen_with(key, point.as_ref())? })
    }

    /// The inverse, before any later read of the row.
    pub fn restore(&mut self, key: &[u8], known: Known) {
        if known.kind != ReadKind::Span {
            let later = self.take(key).filter(|later| later.kind != ReadKind::Span);
            for read in [known].into_iter().chain(later) {
                self.point(key, read.seen, read.kind == ReadKind::Locked);
            }
        }
    }

    fn seen_with(&self, key: &[u8], point: Option<&Point>) -> Option<Timestamp> {
        if let Some(seen) = self.kept.get(key) {
            return Some(*seen);
        }
        if let Some(p) = point
            && (p.locked || p.written)
        {
            return Some(p.seen.max(self.base));
        }
        if let Some(span) = span_at(&self.locked_spans, key) {
            return Some(span.seen.max(self.base));
        }
        let span = span_at(&self.spans, key).map(|s| s.seen);
        match point.filter(|p| !p.is_floor || span.is_some()).map(|p| p.seen).max(span) {
            Some(seen) => Some(seen.max(self.base)),
            None if self.has_columns() => self.by_column.first_read(key), // RS6
            None => None,
        }
    }

    /// The whole rows that were read and are known only below `ts`, at or above `from` (READ COMMITTED: the
    /// statement's).
    pub fn stale(&self, from: Timestamp, ts: Timestamp) -> Vec<ReadSpan> {
        let mut out = self.items(|seen, _| seen >= from && seen < ts);
        out.extend(self.joined_locked().filter(|s| s.seen >= from && s.seen < ts));
        out
    }

    /// V for SERIALIZABLE, without rows that are written: their `seen` travels with the write (R11.5).
    pub fn all_but(&self, written: impl Fn(&[u8]) -> bool) -> Vec<ReadSpan> {
        let mut out = self.whole_but(&written);
        if self.has_columns() {
            out.extend(self.columns_but(written).map(|(span, _)| span));
        }
        out
    }

    /// The same without the reads by column.
    pub fn whole_but(&self, written: impl Fn(&[u8]) -> bool) -> Vec<ReadSpan> {
        let mut out = self.items(|_, key| key.is_none_or(|k| !written(k)));
        out.extend(self.joined_locked().chain(self.pinned()));
        out
    }

    /// V for the other levels: locked rows that are not written.
    pub fn locked_but(&self, written: impl Fn(&[u8]) -> bool) -> Vec<ReadSpan> {
        let points = self.points.iter().filter(|(k, p)| p.locked && !written(k));
        let mut out: Vec<ReadSpan> = points
            .map(|(k, p)| ReadSpan { range: KeyRange::point(k), seen: p.seen.max(self.base) })
            .collect();
        out.extend(self.joined_locked().chain(self.pinned()));
        out
    }

    fn joined_locked(&self) -> impl Iterator<Item = ReadSpan> {
        self.locked_spans.iter().map(|(start, s)| ReadSpan {
            range: KeyRange { start: start.clone(), end: s.end.clone() },
            seen: s.seen.max(self.base),
        })
    }

    fn items(&self, keep: impl Fn(Timestamp, Option<&[u8]>) -> bool) -> Vec<ReadSpan> {
        let points = self.points.iter().filter(|(_, p)| !p.is_floor).map(|(k, p)| (k, p.seen.max(self.base)));
        let points = points.filter(|(k, seen)| keep(*seen, Some(k)));
        let mut out: Vec<ReadSpan> =
            points.map(|(k, seen)| ReadSpan { range: KeyRange::point(k), seen }).collect();
        let spans = self.spans.iter().map(|(start, s)| (start, &s.end, s.seen.max(self.base)));
        out.extend(spans.filter(|(_, _, seen)| keep(*seen, None)).map(|(start, end, seen)| ReadSpan {
            range: KeyRange { start: start.clone(), end: end.clone() },
            seen,
        }));
        out
    }

    /// Everything was validated up to `ts` (above READ COMMITTED).
    pub fn validated(&mut self, ts: Timestamp) {
        self.base = self.base.max(ts);
    }

    /// Everything known at or above `from` was validated up to `ts` (the statement of READ COMMITTED). Locked
    /// rows keep what they have (RS2): they are validated from there anyway.
    pub fn validated_from(&mut self, from: Timestamp, ts: Timestamp) {
        for point in self.points.values_mut() {
            if point.seen >= from && !point.locked && !point.written {
                point.seen = point.seen.max(ts);
            }
        }
        for span in self.spans.values_mut() {
            if span.seen >= from {
                span.seen = span.seen.max(ts);
            }
        }
    }

    /// RS3.
    fn keep_bound(&mut self) {
        if self.bytes <= self.bytes_max {
            return;
        }
        self.join(true);
        if self.bytes > self.bytes_max / 2 {
            self.join(false);
        }
    }

    fn join(&mut self, same_prefix: bool) {
        self.joins += 1;
        let base = self.base;
        let mut items: Vec<(Key, Key, Timestamp)> = Vec::new();
        let mut locked: Vec<(Key, Key, Timestamp)> = Vec::new();
        for (key, p) in std::mem::take(&mut self.points).into_entries().filter(|(_, p)| !p.is_floor) {
            let end = KeyRange::point(&key).end;
            if p.locked || p.written { &mut locked } else { &mut items }.push((key, end, p.seen.max(base)));
        }
        for (start, s) in std::mem::take(&mut self.spans) {
            items.push((start, s.end, s.seen.max(base)));
        }
        for (start, s) in std::mem::take(&mut self.locked_spans) {
            locked.push((start, s.end, s.seen.max(base)));
        }
        self.bytes = 0;
        for (start, end, seen) in joined(locked, same_prefix) {
            self.bytes += start.len() + end.len() + ITEM_BYTES;
            self.locked_spans.insert(start, Span { end, seen });
        }
        for (start, end, seen) in joined(items, same_prefix) {
            self.insert_span(start, Span { end, seen });
        }
    }
}

/// Joins up to [`JOIN`] neighbours each into one span with the lowest `seen`. The results do not overlap.
fn joined(mut items: Vec<(Key, Key, Timestamp)>, same_prefix: bool) -> Vec<(Key, Key, Timestamp)> {
    items.sort_unstable();
    let prefix = |key: &Key| key.get(..INDEX_BYTES.min(key.len())).unwrap_or_default().to_vec();
    let mut out: Vec<(Key, Key, Timestamp)> = Vec::new();
    let mut count = 0;
    for (start, end, seen) in items {
        if let Some((last_start, last_end, last_seen)) = out.last_mut() {
            let overlaps = last_end.is_empty() || start < *last_end;
            let near = count < JOIN && (!same_prefix || prefix(last_start) == prefix(&start));
            if overlaps || near {
                if end_after(&end, last_end) {
                    *last_end = end;
                }
                *last_seen = seen.min(*last_seen);
                count += 1;
                continue;
            }
        }
        out.push((start, end, seen));
        count = 1;
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ts(n: u64) -> Timestamp {
        Timestamp(n)
    }

    proptest! {
        /// RS1 and RS3 against a map of every key: `seen` is what the newest read says while there is room,
        /// and never above it when there is not.
        #[test]
        fn equals_a_map_of_keys(
            reads in proptest::collection::vec((0u8..20, 0u8..22, any::<bool>()), 1..60),
            bytes_max in prop_oneof![Just(READ_SET_BYTES_MAX), Just(600usize)],
        ) {
            let mut set = ReadSet::with_bound(bytes_max);
            let mut model: BTreeMap<u8, Timestamp> = BTreeMap::new();
            for (i, (a, b, point)) in reads.into_iter().enumerate() {
                let seen = ts(10 + i as u64 / 3);
                if point {
                    set.point(vec![a], seen, false);
                    model.insert(a, seen);
                } else {
                    let end = if b >= 20 { vec![] } else { vec![b] };
                    let range = KeyRange { start: vec![a], end };
                    for k in (0..20).filter(|k| range.contains(&[*k])) {
                        model.insert(k, seen);
                    }
                    set.span(range, seen);
                }
                prop_assert!(set.bytes <= bytes_max.max(700) , "{}", set.bytes);
                for k in 0..20u8 {
                    let got = set.seen(&[k]);
                    if set.joins() == 0 {
                        prop_assert_eq!(got, model.get(&k).copied(), "key {}", k);
                    } else if let Some(want) = model.get(&k) {
                        prop_assert!(got.is_some_and(|got| got <= *want), "key {} {:?} {:?}", k, got, want);
                    }
                    let in_v = set.all_but(|_| false);
                    if model.contains_key(&k) {
                        prop_assert!(in_v.iter().any(|s| s.range.contains(&[k]) && s.seen <= model[&k]));
                    }
                }
                let bytes: usize = set.points.iter().map(|(k, _)| k).map(|k| k.len() + ITEM_BYTES).sum::<usize>()
                    + set.spans.iter().map(|(k, s)| k.len() + s.end.len() + ITEM_BYTES).sum::<usize>()
                    + set.locked_spans.iter().map(|(k, s)| k.len() + s.end.len() + ITEM_BYTES).sum::<usize>();
                prop_assert_eq!(bytes, set.bytes);
            }
        }
    }

    #[test]
    fn pages_of_a_scan_become_one_span() {
        let mut set = ReadSet::default();
        for i in 0..100u8 {
            set.span(KeyRange::new(vec![i], vec![i + 1]), ts(5));
        }
        assert_eq!(set.spans.len(), 1);
        for i in (0..100u8).rev() {
            set.span(KeyRange::new(vec![1, i], vec![1, i + 1]), ts(5));
        }
        assert_eq!(set.spans.len(), 1);
        set.span(KeyRange::all(), ts(6));
        assert_eq!(set.all_but(|_| false), [ReadSpan { range: KeyRange::all(), seen: ts(6) }]);
    }

    #[test]
    fn locked_rows_keep_what_was_seen_under_the_lock() {
        let mut set = ReadSet::default();
        set.point(b"k", ts(5), true);
        set.point(b"k", ts(9), false);
        set.span(KeyRange::all(), ts(10));
        assert_eq!(set.seen(b"k"), Some(ts(5)));
        assert_eq!(set.locked_but(|_| false).len(), 1);
        assert_eq!(set.locked_but(|k| k == b"k").len(), 0);
        set.validated(ts(11));
        assert_eq!(set.seen(b"k"), Some(ts(11)));
    }

    #[test]
    fn a_written_row_is_known_as_before_the_write() {
        let mut set = ReadSet::default();
        set.point(b"k", ts(5), false);
        set.keep_as_known(b"k");
        set.keep_as_known(b"never read");
        set.span(KeyRange::point(b"k"), ts(8));
        set.span(KeyRange::all(), ts(9));
        assert_eq!(set.seen(b"k"), Some(ts(5)));
        assert_eq!(set.seen(b"never read"), Some(ts(9)));
    }

    #[test]
    fn a_long_span_is_validated_in_steps() {
        let mut set = ReadSet::default();
        [b"a", b"c", b"e", b"x"].into_iter().for_each(|key| set.scanned(STEP_ROWS, key));
        let span = |start: &str, end: &str| vec![ReadSpan { range: KeyRange::new(start, end), seen: ts(1) }];
        assert_eq!(set.in_steps(span("a", "x")), [span("a", "c"), span("c", "e"), span("e", "x")]);
    }

    #[test]
    fn pins_survive_joining() {
        let (mut set, key) = (ReadSet::with_bound(1_000), |n: u64| format!("one index {n:03}").into_bytes());
        (0..200).for_each(|n| assert!(set.pin(KeyRange::point(&key(n)), ts(n))));
        assert!(set.memory_bytes() <= 1_000);
        assert!((0..200).all(|n| set.pinned().any(|s| s.range.contains(&key(n)) && s.seen <= ts(n))));
    }

    #[test]
    fn an_abandoned_read_stays() {
        let mut set = ReadSet::default();
        set.begin(KeyRange::new(*b"a", *b"c"));
        assert_eq!(set.seen(b"b"), None);
        set.keep_abandoned(ts(3));
        assert_eq!(set.seen(b"b"), Some(ts(3)));
    }

    #[test]
    fn locked_rows_survive_joining() {
        let mut set = ReadSet::with_bound(1_000);
        for i in 0..200u8 {
            set.point(vec![i], ts(u64::from(i) + 1), true);
        }
        assert!(set.joins() > 0);
        for i in 0..200u8 {
            assert!(set.seen(&[i]).unwrap() <= ts(u64::from(i) + 1));
            assert!(set.locked_but(|_| false).iter().any(|s| s.range.contains(&[i])));
        }
    }
}
