//! The rows that were written since the last flush, in key order.
//!
//!     leaves   [first key | slot, slot ..] [first key | slot ..] ..               one slot a key: its newest row
//!     chunks   number | address of the older row | lengths | key | value          rows as they came
//!
//! Batches come sorted, so most rows go next to the one before them, without a search or an allocation. A key that is written
//! again keeps one place in its leaf: scans do not pass its older rows. A Bloom filter answers most lookups of absent keys.
//! The reasons are in ADR 24.
//!
//! A row that is looked at mostly misses the processor's cache. So a slot also has the first bytes in which its key
//! may differ from the leaf's others, and a search looks at a row only where these are equal.
//!
//! Beside its rows it keeps *loads*, whose blocks a flush copies as they are.
//!
//! Invariants
//!   MT1  Rows are never changed or dropped. A read at a number sees the last row of each key below that number.
//!   MT2  A leaf holds the keys from its first key up to the next leaf's. The first leaf begins with the empty key.
//!   MT3  Loads do not overlap, and a row in the range of a load is newer than that.
//!
//! One thread writes. Nobody holds the lock for more than [`STEP_ROWS`] rows.

use std::sync::{Arc, RwLock, RwLockReadGuard};

use isochrone_base::{Bytes, KeyRange};

use crate::scan::{Chunk, Merge, Source};
use crate::table::{Load, LoadScan, hash, loads_in};
use crate::{Batch, KEY_BYTES_MAX};

/// A leaf with more keys is split.
const LEAF_KEYS_MAX: usize = if cfg!(test) { 4 } else { 256 };
/// Rows that are written, or looked at by a scan, under the lock at a time.
const STEP_ROWS: usize = if cfg!(test) { 8 } else { 256 };
/// Rows of a scan's first step: many scans want one.
const FIRST_STEP_ROWS: usize = 2;
/// Rows that an estimate looks at.
const ESTIMATE_ROWS_MAX: usize = 1_024;
/// Longer values are kept as they come, not copied.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// Bytes of rows for each word of the filter: about five small rows. Then 1 % of absent keys pass.
const FILTER_BYTES_A_WORD: u64 = 512;
const FILTER_WORDS_MAX: u64 = 1 << 20;
const CHUNK_BYTES: usize = 128 << 10;
const HEADER_BYTES: usize = 24;
const _: () = assert!(HEADER_BYTES + KEY_BYTES_MAX + INLINE_BYTES_MAX <= CHUNK_BYTES);

/// In place of an address: there is no older row.
const NONE: u64 = u64::MAX;
/// In place of a value's length: a deletion. Otherwise, above [`INLINE_BYTES_MAX`]: the place of a large value, plus that.
const DELETED: u32 = u32::MAX;

/// Where a row begins: its chunk times [`CHUNK_BYTES`], plus its offset.
type Address = u64;

/// The head of a key ([`Leaf::head`]) and, in the lower bits, the address of its newest row.
#[derive(Clone, Copy)]
struct Slot(u64);

const HEAD_BYTES: usize = 3;
/// For a terabyte of rows.
const ADDRESS_BITS: u32 = u64::BITS - 8 * HEAD_BYTES as u32;

impl Slot {
    fn new(head: u64, row: Address) -> Slot {
        Slot(head << ADDRESS_BITS | row)
    }

    fn head(self) -> u64 {
        self.0 >> ADDRESS_BITS
    }

    fn row(self) -> Address {
        self.0 & ((1 << ADDRESS_BITS) - 1)
    }
}

/// A place among the keys: a leaf, and a place in it or behind its last key.
type Position = (usize, usize);

/// See the module.
pub(crate) struct Memtable(RwLock<Rows>);

struct Rows {
    leaves: Vec<Leaf>,
    chunks: Vec<Vec<u8>>,
    large: Vec<Bytes>,
    filter: Vec<u64>,
    /// Ascending.
    loads: Arc<Vec<Load>>,
    bytes: u64,
}

struct Leaf {
    first: Box<[u8]>,
    /// So many bytes of its first key also begin the next leaf's, and thus all keys in between (MT2).
    shared: usize,
    slots: Vec<Slot>,
}

impl Leaf {
    /// The bytes behind the shared ones of a key that belongs here. A greater key has no smaller head.
    fn head(&self, key: &[u8]) -> u64 {
        let head: [u8; HEAD_BYTES] = match key[self.shared..] {
            [a, b, c, ..] => [a, b, c],
            [a, b] => [a, b, 0],
            [a] => [a, 0, 0],
            [] => [0; _],
        };
        head.into_iter().fold(0, |head, byte| head << 8 | u64::from(byte))
    }
}

/// A row, and what follows it in its chunk.
#[derive(Clone, Copy)]
struct Row<'a>(&'a [u8]);

enum Value<'a> {
    Deleted,
    Inline(&'a [u8]),
    Large(&'a Bytes),
}

impl<'a> Row<'a> {
    fn field<const N: usize>(self, at: usize) -> [u8; N] {
        *self.0[at..].first_chunk().expect("a row begins with its header")
    }

    fn seqno(self) -> u64 {
        u64::from_ne_bytes(self.field(0))
    }

    fn older(self) -> Address {
        u64::from_ne_bytes(self.field(8))
    }

    fn key(self) -> &'a [u8] {
        &self.0[HEADER_BYTES..][..u32::from_ne_bytes(self.field(16)) as usize]
    }

    fn value(self, rows: &'a Rows) -> Value<'a> {
        match u32::from_ne_bytes(self.field(20)) {
            DELETED => Value::Deleted,
            n if n as usize > INLINE_BYTES_MAX => {
                Value::Large(&rows.large[n as usize - INLINE_BYTES_MAX - 1])
            }
            n => Value::Inline(&self.0[HEADER_BYTES + self.key().len()..][..n as usize]),
        }
    }
}

impl Value<'_> {
    fn inline(&self) -> &[u8] {
        match self {
            Value::Inline(bytes) => bytes,
            Value::Deleted | Value::Large(_) => &[],
        }
    }
}

impl Rows {
    fn row(&self, at: Address) -> Row<'_> {
        Row(&self.chunks[(at / CHUNK_BYTES as u64) as usize][(at % CHUNK_BYTES as u64) as usize..])
    }

    fn key(&self, slot: Slot) -> &[u8] {
        self.row(slot.row()).key()
    }

    /// The word of the filter and its bits for a key's [`hash`].
    fn filter_bits(&self, hash: u64) -> (usize, u64) {
        let bits = (0..4).fold(0, |bits, n| bits | 1 << (hash >> (6 * n) & 63));
        ((((hash >> 32) * self.filter.len() as u64) >> 32) as usize, bits)
    }

    /// MT1.
    fn row_below(&self, newest: Address, seqno: u64) -> Option<Row<'_>> {
        let mut row = self.row(newest);
        while row.seqno() >= seqno {
            row = Some(row.older()).filter(|at| *at != NONE).map(|at| self.row(at))?;
        }
        Some(row)
    }

    /// Where the key is or belongs. All keys before the given position are below it.
    fn seek(&self, key: &[u8], (mut leaf, mut at): Position) -> Position {
        if self.leaves.get(leaf + 1).is_some_and(|next| *next.first <= *key) {
            leaf += self.leaves[leaf + 1..].partition_point(|next| *next.first <= *key);
            at = 0;
        }
        let (rest, head) = (&self.leaves[leaf].slots[at..], self.leaves[leaf].head(key));
        let is_below = |slot: &Slot| slot.head() < head || slot.head() == head && self.key(*slot) < key;
        // Behind a hint, the very next place is the likely one.
        if at == 0 || rest.first().is_some_and(is_below) {
            at += rest.partition_point(is_below);
        }
        (leaf, at)
    }

    /// The newest row of the key, if it stands there.
    fn found(&self, (leaf, at): Position, key: &[u8]) -> Option<Address> {
        let (slot, head) = (*self.leaves[leaf].slots.get(at)?, self.leaves[leaf].head(key));
        (slot.head() == head && self.key(slot) == key).then(|| slot.row())
    }

    fn end(&self) -> Position {
        let last = self.leaves.len() - 1;
        (last, self.leaves[last].slots.len())
    }

    /// As [`Rows::seek`], for the end of a range.
    fn end_of(&self, range: &KeyRange, hint: Position) -> Position {
        if range.end.is_empty() { self.end() } else { self.seek(&range.end, hint) }
    }

    /// The slots from one position up to another.
    fn between(&self, start: Position, end: Position) -> impl DoubleEndedIterator<Item = &[Slot]> + Clone {
        (start.0..end.0 + 1).map(move |leaf| {
            let slots = &self.leaves[leaf].slots[..];
            let slots = if leaf == end.0 { &slots[..end.1] } else { slots };
            if leaf == start.0 { &slots[start.1..] } else { slots }
        })
    }

    /// Returns what stands in place of its length.
    fn keep_large(&mut self, value: Bytes) -> u32 {
        self.bytes += value.len() as u64;
        self.large.push(value);
        (INLINE_BYTES_MAX + self.large.len()) as u32
    }

    fn append(&mut self, key: &[u8], value: Value<'_>, seqno: u64, older: Address) -> Address {
        let (length, inline) = match value {
            Value::Deleted => (DELETED, &[][..]),
            Value::Inline(value) if value.len() <= INLINE_BYTES_MAX => (value.len() as u32, value),
            Value::Inline(value) => (self.keep_large(Bytes::copy_from_slice(value)), &[][..]),
            Value::Large(value) => (self.keep_large(value.clone()), &[][..]),
        };
        let bytes = HEADER_BYTES + key.len() + inline.len();
        if self.chunks.last().is_none_or(|chunk| chunk.len() + bytes > CHUNK_BYTES) {
            self.bytes += self.chunks.last().map_or(0, |chunk| CHUNK_BYTES - chunk.len()) as u64;
            self.chunks.push(Vec::with_capacity(CHUNK_BYTES));
        }
        // Leaves are half full at least.
        self.bytes += (bytes + 2 * size_of::<Slot>()) as u64;
        let number = self.chunks.len() - 1;
        let chunk = &mut self.chunks[number];
        let at = number as u64 * CHUNK_BYTES as u64 + chunk.len() as u64;
        chunk.extend_from_slice(&seqno.to_ne_bytes());
        chunk.extend_from_slice(&older.to_ne_bytes());
        chunk.extend_from_slice(&(key.len() as u32).to_ne_bytes());
        chunk.extend_from_slice(&length.to_ne_bytes());
        chunk.extend_from_slice(key);
        chunk.extend_from_slice(inline);
        at
    }

    /// Returns where to look for the next greater key.
    fn insert(&mut self, key: &[u8], value: Value<'_>, seqno: u64, hint: Position) -> Position {
        let (mut leaf, mut at) = self.seek(key, hint);
        let older = self.found((leaf, at), key);
        let row = self.append(key, value, seqno, older.unwrap_or(NONE));
        if older.is_some() {
            let slot = &mut self.leaves[leaf].slots[at];
            *slot = Slot::new(slot.head(), row);
            return (leaf, at + 1);
        }
        let (word, bits) = self.filter_bits(hash(key));
        self.filter[word] |= bits;
        if self.leaves[leaf].slots.len() == LEAF_KEYS_MAX {
            let half = LEAF_KEYS_MAX / 2;
            self.split(leaf, half);
            if at > half {
                (leaf, at) = (leaf + 1, at - half);
            }
        }
        let slot = Slot::new(self.leaves[leaf].head(key), row);
        self.leaves[leaf].slots.insert(at, slot);
        (leaf, at + 1)
    }

    fn split(&mut self, leaf: usize, at: usize) {
        let (slots, shared) = (self.leaves[leaf].slots.split_off(at), self.leaves[leaf].shared);
        let first: Box<[u8]> = self.key(slots[0]).into();
        self.bytes += first.len() as u64;
        self.leaves.insert(leaf + 1, Leaf { first, shared, slots });
        self.renew_heads(leaf);
        self.renew_heads(leaf + 1);
    }

    /// After a split, a leaf's keys may share more bytes.
    fn renew_heads(&mut self, leaf: usize) {
        let Some([this, next]) = self.leaves.get(leaf..leaf + 2) else { return };
        let shared = this.first.iter().zip(&next.first).take_while(|(a, b)| a == b).count();
        if shared != std::mem::replace(&mut self.leaves[leaf].shared, shared) {
            let mut slots = std::mem::take(&mut self.leaves[leaf].slots);
            for slot in &mut slots {
                *slot = Slot::new(self.leaves[leaf].head(self.key(*slot)), slot.row());
            }
            self.leaves[leaf].slots = slots;
        }
    }
}

impl Memtable {
    /// For about so many bytes. With more, lookups of absent keys get slower.
    pub(crate) fn new(bytes: u64) -> Arc<Memtable> {
        let filter = vec![0; (bytes / FILTER_BYTES_A_WORD).clamp(1, FILTER_WORDS_MAX) as usize];
        let leaves = vec![Leaf { first: Box::default(), shared: 0, slots: Vec::new() }];
        Arc::new(Memtable(RwLock::new(Rows {
            leaves,
            chunks: Vec::new(),
            large: Vec::new(),
            filter,
            loads: Arc::default(),
            bytes: 0,
        })))
    }

    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.0.read().expect("no panic while rows are written")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.read().bytes == 0
    }

    /// Has it neither a row nor a load in a range that is not empty?
    pub(crate) fn is_clear(&self, range: &KeyRange) -> bool {
        let rows = self.read();
        let start = rows.seek(&range.start, (0, 0));
        loads_in(&rows.loads, range).is_empty()
            && rows.between(start, rows.end_of(range, start)).all(<[Slot]>::is_empty)
    }

    /// Adds a load whose range [is clear](Memtable::is_clear), before the rest of its batch (MT3).
    pub(crate) fn insert_load(&self, load: Load) {
        let rows = &mut *self.0.write().expect("no panic while rows are written");
        rows.bytes += load.memory_bytes() as u64;
        let at = loads_in(&rows.loads, &load.range).start;
        Arc::make_mut(&mut rows.loads).insert(at, load);
    }

    pub(crate) fn loads(&self) -> Arc<Vec<Load>> {
        self.read().loads.clone()
    }

    /// Adds a batch with a number above all earlier ones. Returns the bytes of memory that the memtable takes.
    pub(crate) fn insert(&self, batch: &Batch, seqno: u64) -> u64 {
        for run in batch.runs() {
            self.insert_sorted(run.iter().map(|(key, value)| (key, Value::Inline(value))), seqno);
        }
        let writes = batch.iter().map(|(key, value)| match value {
            None => (key, Value::Deleted),
            Some(value) if value.len() <= INLINE_BYTES_MAX => (key, Value::Inline(value)),
            Some(value) => (key, Value::Large(value)),
        });
        self.insert_sorted(writes, seqno)
    }

    fn insert_sorted<'a>(&self, writes: impl Iterator<Item = (&'a [u8], Value<'a>)>, seqno: u64) -> u64 {
        let (mut writes, mut hint) = (writes.peekable(), (0, 0));
        loop {
            let mut rows = self.0.write().expect("no panic while rows are written");
            for (key, value) in writes.by_ref().take(STEP_ROWS) {
                hint = rows.insert(key, value, seqno, hint);
            }
            if writes.peek().is_none() {
                return rows.bytes;
            }
        }
    }

    /// The last write below the number of a key with this [`hash`]; `Some(None)` is a deletion.
    pub(crate) fn get(&self, key: &[u8], hash: u64, seqno: u64) -> Option<Option<Bytes>> {
        let rows = self.read();
        let (word, bits) = rows.filter_bits(hash);
        let newest =
            (rows.filter[word] & bits == bits).then(|| rows.found(rows.seek(key, (0, 0)), key)).flatten();
        let Some(row) = newest.and_then(|newest| rows.row_below(newest, seqno)) else {
            let load = rows.loads.get(rows.loads.partition_point(|load| *load.range.end <= *key))?;
            return load.get(key).filter(|_| load.seqno < seqno).map(Some);
        };
        Some(match row.value(&rows) {
            Value::Deleted => None,
            Value::Inline(bytes) => Some(Bytes::copy_from_slice(bytes)),
            Value::Large(bytes) => Some(bytes.clone()),
        })
    }

    /// The last write below the number of each key in a range that is not empty, deletions included. It leaves
    /// the loads out.
    pub(crate) fn scan(self: &Arc<Memtable>, range: &KeyRange, reverse: bool, seqno: u64) -> Merge {
        Merge::new(vec![self.source(seqno)], range, reverse)
    }

    /// The same, to be merged with others.
    pub(crate) fn source(self: &Arc<Memtable>, seqno: u64) -> Box<dyn Source> {
        Box::new(Scan { memtable: self.clone(), seqno, step: FIRST_STEP_ROWS, next: None, ended: false })
    }

    /// The same for its loads, if any are in the range.
    pub(crate) fn source_of_loads(&self, range: &KeyRange, seqno: u64) -> Option<Box<dyn Source>> {
        Some(Box::new(LoadScan::new(&self.read().loads, range, seqno)?))
    }

    /// See [`crate::Tree::cuts`], from a key on.
    pub(crate) fn cuts(&self, start: &[u8], count: usize) -> Vec<isochrone_base::Key> {
        const LEAVES: usize = 24;
        const LOADS: usize = 6;
        let rows = self.read();
        let leaves = rows.leaves[rows.seek(start, (0, 0)).0..].iter();
        let loads = rows.loads[loads_in(&rows.loads, &KeyRange::from_key(start.to_vec()))].iter();
        let loads = loads.step_by(LOADS).skip(1).take(count).map(|load| load.range.start.clone());
        leaves.step_by(LEAVES).skip(1).take(count).map(|leaf| leaf.first.to_vec()).chain(loads).collect()
    }

    /// Bytes of the newest keys and values in a range that is not empty. Beyond [`ESTIMATE_ROWS_MAX`] rows, by a sample.
    pub(crate) fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        let rows = self.read();
        let start = rows.seek(&range.start, (0, 0));
        let leaves = rows.between(start, rows.end_of(range, start));
        let step = leaves.clone().map(<[Slot]>::len).sum::<usize>().div_ceil(ESTIMATE_ROWS_MAX).max(1);
        let bytes = |slot: &Slot| {
            let row = rows.row(slot.row());
            row.key().len()
                + match row.value(&rows) {
                    Value::Large(bytes) => bytes.len(),
                    value => value.inline().len(),
                }
        };
        let loaded =
            rows.loads[loads_in(&rows.loads, range)].iter().map(|load| load.approximate_bytes(range));
        leaves.flatten().step_by(step).map(|slot| (bytes(slot) * step) as u64).chain(loaded).sum()
    }
}

/// See [`Memtable::scan`]. It copies some rows at a time, and holds no lock in between.
struct Scan {
    memtable: Arc<Memtable>,
    seqno: u64,
    step: usize,
    /// A row of the key that comes next.
    next: Option<Address>,
    ended: bool,
}

impl Scan {
    /// Copies some of these keys' rows. Answers the first that is left.
    fn copy(&self, rows: &Rows, keys: impl Iterator<Item = Address>, chunk: &mut Chunk) -> Option<Address> {
        let (mut copy, mut large, mut keys) = (Vec::new(), None, keys.peekable());
        for _ in 0..self.step {
            let Some(&newest) = keys.peek().filter(|_| large.is_none()) else { break };
            if let Some(row) = rows.row_below(newest, self.seqno) {
                let (value, key) = (row.value(rows), copy.len()..copy.len() + row.key().len());
                let place = match value {
                    Value::Deleted => None,
                    Value::Inline(bytes) => Some(key.end..key.end + bytes.len()),
                    // It is a chunk by itself.
                    Value::Large(_) if !copy.is_empty() => break,
                    Value::Large(bytes) => Some(0..large.insert(bytes.clone()).len()),
                };
                if copy.is_empty() && large.is_none() {
                    copy.reserve(self.step * (key.len() + value.inline().len()).min(256));
                    chunk.reserve(self.step);
                }
                copy.extend_from_slice(row.key());
                copy.extend_from_slice(value.inline());
                chunk.push(key, place, row.seqno());
            }
            keys.next();
        }
        let copy = Bytes::from(copy);
        chunk.set_bytes(copy.clone(), large.unwrap_or(copy));
        keys.next()
    }
}

impl Source for Scan {
    fn fill(&mut self, range: &KeyRange, reverse: bool, chunk: &mut Chunk) -> crate::Result<bool> {
        if self.ended {
            return Ok(false);
        }
        debug_assert!(!range.is_empty());
        let rows = self.memtable.read();
        let next = self.next.map(|next| rows.seek(rows.row(next).key(), (0, 0)));
        let start = next.filter(|_| !reverse).unwrap_or_else(|| rows.seek(&range.start, (0, 0)));
        let end =
            next.filter(|_| reverse).map_or_else(|| rows.end_of(range, start), |(leaf, at)| (leaf, at + 1));
        let keys = rows.between(start, end).flatten().map(|slot| slot.row());
        let next = if reverse { self.copy(&rows, keys.rev(), chunk) } else { self.copy(&rows, keys, chunk) };
        (self.next, self.ended, self.step) = (next, next.is_none(), (8 * self.step).min(STEP_ROWS));
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        // Some have more in common than a head holds.
        (0..3usize, vec(0..4u8, 1..4)).prop_map(|(heads, rest)| [vec![1; heads * HEAD_BYTES], rest].concat())
    }

    fn length() -> impl Strategy<Value = Option<usize>> {
        prop_oneof![
            Just(None),
            (0..9usize).prop_map(Some),
            (0..2usize).prop_map(|n| Some(INLINE_BYTES_MAX + n))
        ]
    }

    proptest! {
        #[test]
        fn every_number_shows_its_state(batches in vec(vec((key(), length()), 0..40), 1..12), start in key(), end in key()) {
            let (memtable, mut states) = (Memtable::new(16 << 10), vec![BTreeMap::new()]);
            for (seqno, writes) in (0..).zip(batches) {
                let mut batch = Batch::new();
                for (key, length) in writes {
                    match length {
                        Some(length) => batch.put(key, vec![seqno as u8; length]),
                        None => batch.delete(key),
                    }
                }
                memtable.insert(&batch, seqno);
                let mut state = states[seqno as usize].clone();
                state.extend(batch.into_ops());
                states.push(state);
            }
            let ranges = [KeyRange::all(), KeyRange { start: start.clone(), end }];
            for (seqno, state) in (0..).zip(&states) {
                for key in states.last().unwrap().keys().chain([&start]) {
                    prop_assert_eq!(memtable.get(key, hash(key), seqno), state.get(key).cloned());
                }
                for range in ranges.iter().filter(|range| !range.is_empty()) {
                    let want = state.iter().filter(|(key, _)| range.contains(key)).map(|(k, v)| (k.clone(), v.clone()));
                    let scan = |reverse| memtable.scan(range, reverse, seqno).map(Result::unwrap).map(|row| (row.key.to_vec(), row.value));
                    prop_assert!(scan(false).eq(want.clone()) && scan(true).eq(want.rev()));
                }
            }
        }
    }

    #[test]
    fn an_estimate_is_near_the_bytes_of_its_range() {
        let (memtable, mut batch) = (Memtable::new(0), Batch::new());
        (0..10_000u32).for_each(|n| batch.put(n.to_be_bytes(), vec![0; 96]));
        assert!(memtable.insert(&batch, 1) > 1_000_000);
        let below = |n: u32| memtable.approximate_bytes(&KeyRange::new([], n.to_be_bytes()));
        assert_eq!((below(0), below(10)), (0, 1_000));
        assert!(below(9_000).abs_diff(900_000) < 1_000);
    }
}
