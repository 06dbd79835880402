//! The write buffer of a transaction: what it will send at COMMIT, laid over what it reads until then (R7).
//!
//! Invariants
//!   WB1  `bytes` is the sum of key and value lengths of the entries, so the bound holds after rollbacks too.
//!   WB2  Rolling back to a mark restores the entries exactly as they were when the mark was taken.
//!   WB3  [`WriteBuffer::overlay`] returns each key of the part it covers at most once, in the order of the
//!        scan; a key deleted here never appears, a key written here appears with the written value.
//!   WB4  Writes are numbered from 1, and a mark is the number of the last one before it. Hiding changes no
//!        entry.
//!
//! Failure: a put of an oversized key or value changes nothing and says so. How much a transaction may hold
//! in all is up to whoever owns the buffer ([`WriteBuffer::memory_bytes`]).

mod journal;

use std::collections::BTreeMap;
use std::ops::Bound;

use isochrone_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use isochrone_base::{Bytes, Key, KeyRange, Value};

pub use self::journal::{Head, Stream};
use crate::key_map::KeyMap;
use crate::{Error, Page, Savepoint, ScanOptions};

/// What a write takes in memory beside key and value, about.
const WRITE_BYTES: usize = 96;

/// One write of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Buffered {
    /// `None` is a deletion.
    pub value: Option<Value>,
    /// WB4.
    pub number: usize,
}

/// Buffered writes with an undo log.
#[derive(Debug, Default)]
pub struct WriteBuffer {
    writes: KeyMap<Buffered>,
    bytes: usize,
    /// The number of the last write, be it here or spilled.
    last: usize,
    /// What each of the last puts replaced. Kept only from the first savepoint on: a transaction without
    /// savepoints pays nothing.
    undo: Vec<(Key, Option<Buffered>)>,
    /// Keys and values in `undo`.
    undo_bytes: usize,
    marked: bool,
    /// Reads do not see writes above this number.
    hidden: Option<usize>,
    journal: Option<Box<journal::Journal>>,
}

fn weight(key: &[u8], value: Option<&Value>) -> usize {
    key.len() + value.map_or(0, Bytes::len)
}

impl WriteBuffer {
    /// Nothing written yet, or all of it rolled back?
    pub fn is_empty(&self) -> bool {
        self.last == 0
    }

    /// Keys and values, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Rows written.
    pub fn rows(&self) -> usize {
        self.writes.len()
    }

    /// Its approximate memory usage.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.undo_bytes + (self.writes.len() + self.undo.len()) * WRITE_BYTES
    }

    /// The write of a key, if there is one; `Some(None)` is a deletion.
    pub fn get(&self, key: &[u8]) -> Option<&Option<Value>> {
        if self.writes.is_empty() { None } else { self.shown(self.writes.get(key)?) }
    }

    /// The number of the last write of a key, hidden or not.
    pub fn last_write(&self, key: &[u8]) -> Option<usize> {
        self.writes.get(key).map(|write| write.number)
    }

    /// The number of the last write that reads see.
    pub fn visible(&self) -> usize {
        self.hidden.unwrap_or(self.last)
    }

    /// A write, and those of its key before it that a rollback could bring back.
    fn chain<'a>(&'a self, write: &'a Buffered) -> impl Iterator<Item = &'a Buffered> {
        std::iter::successors(Some(write), |write| {
            self.undo[self.undo.len().checked_sub(self.last - write.number + 1)?].1.as_ref()
        })
    }

    fn shown<'a>(&'a self, write: &'a Buffered) -> Option<&'a Option<Value>> {
        self.chain(write).find(|write| write.number <= self.visible()).map(|write| &write.value)
    }

    /// Each key in order, with its writes from the last one back.
    pub fn history(&self) -> impl Iterator<Item = (&[u8], impl Iterator<Item = &Buffered>)> {
        self.writes.iter().map(|(key, write)| (key, self.chain(write)))
    }

    /// Forgets the entries. Numbers and marks go on.
    pub fn clear(&mut self) {
        *self = WriteBuffer {
            last: self.last,
            marked: self.marked,
            hidden: self.hidden,
            journal: self.journal.take(),
            ..WriteBuffer::default()
        };
    }

    /// Reads do not see what was written since the mark, until [`WriteBuffer::show`].
    pub fn hide(&mut self, since: Savepoint) {
        self.hidden = Some(since.writes);
    }

    /// Nothing is hidden any more.
    pub fn show(&mut self) {
        self.hidden = None;
    }

    /// Takes all writes out.
    pub fn take(&mut self) -> KeyMap<Buffered> {
        std::mem::take(self).writes
    }

    /// Buffers a write.
    pub fn put(&mut self, key: Key, value: Option<Value>) -> Result<(), Error> {
        if key.len() > KEY_BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "key of {} bytes is longer than {KEY_BYTES_MAX}",
                key.len()
            )));
        }
        if let Some(v) = &value
            && v.len() > VALUE_BYTES_MAX
        {
            return Err(Error::TooLarge(format!(
                "value of {} bytes is longer than {VALUE_BYTES_MAX}",
                v.len()
            )));
        }
        self.show();
        self.insert(key, value);
        Ok(())
    }

    fn insert(&mut self, key: Key, value: Option<Value>) {
        self.last += 1;
        self.bytes += weight(&key, value.as_ref());
        let old = self.writes.insert(&key, Buffered { value, number: self.last });
        self.bytes -= old.as_ref().map_or(0, |old| weight(&key, old.value.as_ref()));
        if self.marked {
            self.undo_bytes += weight(&key, old.as_ref().and_then(|old| old.value.as_ref()));
            self.undo.push((key, old));
        }
    }

    /// Marks the current state. A mark taken before anything was written is free.
    pub fn savepoint(&mut self) -> Savepoint {
        self.end_chunks();
        self.marked = true;
        Savepoint { writes: self.last, locks: 0 }
    }

    /// Was a mark ever taken? Only then can writes be hidden.
    pub fn is_marked(&self) -> bool {
        self.marked
    }

    /// Back to a mark (WB2). A mark from a later state than now changes nothing.
    pub fn rollback_to(&mut self, savepoint: Savepoint) {
        self.show();
        self.drop_pending_entries();
        let undone = self.last.saturating_sub(savepoint.writes);
        self.last -= undone;
        for _ in 0..undone {
            let Some((key, old)) = self.undo.pop() else { break };
            self.undo_bytes -= weight(&key, old.as_ref().and_then(|old| old.value.as_ref()));
            if let Some(now) = self.writes.get(&key) {
                self.bytes -= weight(&key, now.value.as_ref());
            }
            match old {
                Some(old) => {
                    self.bytes += weight(&key, old.value.as_ref());
                    self.writes.insert(&key, old);
                }
                None => {
                    self.writes.remove(&key);
                }
            }
        }
    }

    /// Lays the buffer over a page of committed rows: `page` answers the scan of `range`; the result holds at
    /// most `rows_max` rows and says where to go on (WB3).
    pub fn overlay(&self, range: &KeyRange, page: Page, options: ScanOptions) -> Page {
        let covered = covered(range, page.rest.as_ref(), options.reverse);
        let own = self.range(&covered);
        if options.reverse {
            overlay(range, page, options, own.rev())
        } else {
            overlay(range, page, options, own)
        }
    }

    /// The written keys in a range, hidden or not.
    pub fn keys(&self, range: &KeyRange) -> impl Iterator<Item = &[u8]> {
        self.writes.range(range).map(|(key, _)| key)
    }

    /// The writes in a range, in order.
    pub fn range(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = (&[u8], &Option<Value>)> {
        self.writes.range(range).filter_map(|(key, write)| Some((key, self.shown(write)?)))
    }
}

/// WB3 for the writes in the part that the page covers, in the order of the scan.
pub fn overlay<'a>(
    range: &KeyRange,
    page: Page,
    options: ScanOptions,
    mut own: impl Iterator<Item = (&'a [u8], &'a Option<Value>)>,
) -> Page {
    let rows_max = options.rows_max.max(1);
    let mut next_own = own.next();
    if page.rows.len() <= rows_max && next_own.is_none() {
        return page;
    }
    let mut committed = page.rows.into_iter().peekable();
    let mut rows = Vec::new();
    while rows.len() < rows_max {
        let take_own = match (committed.peek(), next_own) {
            (None, None) => return Page { rows, rest: page.rest },
            (None, Some(_)) => true,
            (Some(_), None) => false,
            (Some((c, _)), Some((o, _))) => {
                if c.as_ref() == o {
                    committed.next();
                    true
                } else {
                    (o < c.as_ref()) != options.reverse
                }
            }
        };
        if take_own {
            if let Some((key, value)) = next_own {
                if let Some(value) = value {
                    rows.push((Bytes::copy_from_slice(key), value.clone()));
                }
                next_own = own.next();
            }
        } else if let Some(row) = committed.next() {
            rows.push(row);
        }
    }
    if committed.peek().is_none() && next_own.is_none() {
        return Page { rows, rest: page.rest };
    }
    let rest = rows.last().and_then(|(last, _)| rest_after(range, last, options.reverse));
    Page { rows, rest }
}

/// The entries of a map within a key range; an inverted range is empty.
pub fn range_of<'a, V>(
    map: &'a BTreeMap<Key, V>,
    range: &KeyRange,
) -> std::collections::btree_map::Range<'a, Key, V> {
    let start = Bound::Included(range.start.as_slice());
    let end = if range.end.is_empty() {
        Bound::Unbounded
    } else {
        Bound::Excluded(range.end.as_slice().max(range.start.as_slice()))
    };
    map.range::<[u8], _>((start, end))
}

/// The part of `range` that a page with this `rest` looked at.
pub fn covered(range: &KeyRange, rest: Option<&KeyRange>, reverse: bool) -> KeyRange {
    match rest {
        None => range.clone(),
        Some(rest) if reverse => KeyRange { start: rest.end.clone(), end: range.end.clone() },
        Some(rest) => KeyRange { start: range.start.clone(), end: rest.start.clone() },
    }
}

/// What is left of `range` behind the row with key `last`; `None` when nothing is.
pub fn rest_after(range: &KeyRange, last: &[u8], reverse: bool) -> Option<KeyRange> {
    let rest = if reverse {
        if last.is_empty() {
            return None;
        }
        KeyRange { start: range.start.clone(), end: last.to_vec() }
    } else {
        KeyRange { start: KeyRange::point(last).end, end: range.end.clone() }
    };
    (!rest.is_empty()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn page_of(
        map: &BTreeMap<Key, Value>,
        range: &KeyRange,
        reverse: bool,
        rows_max: usize,
        stop: usize,
    ) -> Page {
        let mut rows: Vec<(Bytes, Value)> =
            range_of(map, range).map(|(k, v)| (Bytes::copy_from_slice(k), v.clone())).collect();
        if reverse {
            rows.reverse();
        }
        let n = rows_max.min(stop.max(1));
        if rows.len() <= n {
            return Page { rows, rest: None };
        }
        rows.truncate(n);
        let rest = rest_after(range, &rows[n - 1].0, reverse);
        Page { rows, rest }
    }

    proptest! {
        /// WB3 and R7: paging through the overlay in either direction gives what a plain map gives.
        #[test]
        fn overlay_equals_a_map(
            committed in proptest::collection::btree_map(proptest::collection::vec(0u8..4, 0..3), 0u8..9, 0..12),
            own in proptest::collection::vec((proptest::collection::vec(0u8..4, 0..3), proptest::option::of(0u8..9)), 0..12),
            start in proptest::collection::vec(0u8..4, 0..3),
            end in proptest::collection::vec(0u8..4, 0..3),
            reverse: bool,
            rows_max in 1usize..5,
            stop in 1usize..5,
        ) {
            let committed: BTreeMap<Key, Value> = committed.into_iter().map(|(k, v)| (k, Bytes::from(vec![v]))).collect();
            let mut model = committed.clone();
            let mut buffer = WriteBuffer::default();
            for (key, value) in own {
                let value = value.map(|v| Bytes::from(vec![v, 1]));
                buffer.put(key.clone(), value.clone()).unwrap();
                match value {
                    Some(v) => model.insert(key, v),
                    None => model.remove(&key),
                };
            }
            let range = KeyRange { start, end };
            let mut want: Vec<(Key, Value)> = range_of(&model, &range).map(|(k, v)| (k.clone(), v.clone())).collect();
            if reverse {
                want.reverse();
            }
            let mut got = Vec::new();
            let mut rest = Some(range);
            while let Some(r) = rest {
                let page = page_of(&committed, &r, reverse, rows_max, stop);
                let out = buffer.overlay(&r, page, ScanOptions { reverse, rows_max });
                prop_assert!(out.rows.len() <= rows_max);
                got.extend(out.rows.into_iter().map(|(k, v)| (k.to_vec(), v)));
                rest = out.rest;
            }
            prop_assert_eq!(got, want);
        }

        /// WB1, WB2, WB4: rollback restores entries and bytes, and so does hiding them for a while.
        #[test]
        fn rollback_restores(
            before in proptest::collection::vec((0u8..4, proptest::option::of(0usize..5)), 0..8),
            after in proptest::collection::vec((0u8..4, proptest::option::of(0usize..5)), 0..8),
        ) {
            let mut buffer = WriteBuffer::default();
            for (k, v) in before {
                buffer.put(vec![k], v.map(|n| Bytes::from(vec![0; n]))).unwrap();
            }
            let entries = |buffer: &WriteBuffer| Vec::from_iter(buffer.writes.iter().map(|(k, w)| (k.to_vec(), w.clone())));
            let (writes, bytes) = (entries(&buffer), buffer.bytes);
            let mark = buffer.savepoint();
            for (k, v) in after {
                buffer.put(vec![k], v.map(|n| Bytes::from(vec![1; n]))).unwrap();
                let sum: usize = buffer.writes.iter().map(|(k, v)| weight(k, v.value.as_ref())).sum();
                prop_assert_eq!(buffer.bytes, sum);
            }
            buffer.hide(mark);
            prop_assert!(buffer.range(&KeyRange::all()).eq(writes.iter().map(|(k, w)| (&k[..], &w.value))));
            buffer.rollback_to(mark);
            prop_assert_eq!(entries(&buffer), writes);
            prop_assert_eq!(buffer.bytes, bytes);
        }
    }

    #[test]
    fn bounds_change_nothing() {
        let mut buffer = WriteBuffer::default();
        let big = Bytes::from(vec![0; VALUE_BYTES_MAX + 1]);
        assert!(matches!(buffer.put(vec![0; KEY_BYTES_MAX + 1], None), Err(Error::TooLarge(_))));
        assert!(matches!(buffer.put(b"k".to_vec(), Some(big)), Err(Error::TooLarge(_))));
        assert_eq!((buffer.bytes(), buffer.is_empty()), (0, true));
    }
}
