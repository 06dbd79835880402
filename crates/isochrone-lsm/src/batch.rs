//! A set of writes that become visible, and durable, together.

use std::collections::BTreeMap;
use std::ops::Bound;

use isochrone_base::{Bytes, Key, KeyRange};

use crate::sorted_run::SortedRun;
use crate::table::{Blocks, Load};

/// What the keys begin with that a tree keeps for itself.
pub(crate) const RESERVED_PREFIX: &[u8] = b"\0range";
/// The longest key of a tree, in bytes.
pub const KEY_BYTES_MAX: usize = 65_535;

/// A range as the standard library takes it.
pub fn bounds(range: &KeyRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    let end = if range.end.is_empty() { Bound::Unbounded } else { Bound::Excluded(&range.end[..]) };
    (Bound::Included(&range.start[..]), end)
}

/// Puts and deletes of keys; the last write to a key wins.
///
/// They are kept in key order. A memtable inserts faster that way, and a writer can look up its earlier writes.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// These four count in their order: a later write of a key wins. No range or run is empty.
    ranges: Vec<KeyRange>,
    /// They do not overlap.
    loads: Vec<Load>,
    runs: Vec<SortedRun>,
    ops: BTreeMap<Key, Option<Bytes>>,
    bytes: usize,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Sets a key.
    pub fn put(&mut self, key: impl Into<Key>, value: impl Into<Bytes>) {
        self.push(key.into(), Some(value.into()));
    }

    /// Removes a key; nothing happens if it is not there.
    pub fn delete(&mut self, key: impl Into<Key>) {
        self.push(key.into(), None);
    }

    /// Removes all keys of a range. On disk that needs format [`isochrone_base::version::RANGE_DELETIONS`].
    pub fn delete_range(&mut self, range: KeyRange) {
        if !range.is_empty() {
            self.dissolve_runs();
            self.ops.retain(|key, _| !range.contains(key));
            self.bytes += range.start.len() + range.end.len();
            self.ranges.push(range);
        }
    }

    pub(crate) fn deleted_ranges(&self) -> &[KeyRange] {
        &self.ranges
    }

    /// Removes and returns its range deletions.
    pub fn take_ranges(&mut self) -> Vec<KeyRange> {
        std::mem::take(&mut self.ranges)
    }

    /// Does it set a key of this range, which is not empty?
    pub(crate) fn puts_in(&self, range: &KeyRange) -> bool {
        self.ops.range::<[u8], _>(bounds(range)).any(|(_, value)| value.is_some())
            || self.runs.iter().any(|run| run.has_key_in(range))
            || self.loads.iter().any(|load| load.range.overlaps(range))
    }

    /// May it write or delete a key of this range, which is not empty?
    pub fn touches(&self, range: &KeyRange) -> bool {
        self.has_rows_in(range)
            || self.loads.iter().any(|load| load.range.overlaps(range))
            || self.ranges.iter().any(|deleted| deleted.overlaps(range))
    }

    fn has_rows_in(&self, range: &KeyRange) -> bool {
        self.ops.range::<[u8], _>(bounds(range)).next().is_some()
            || self.runs.iter().any(|run| run.has_key_in(range))
    }

    /// Sets all keys of some blocks. Each value begins with the stamp, most significant byte first. On disk that
    /// needs format [`isochrone_base::version::LOADS`].
    pub fn put_blocks(&mut self, blocks: Blocks, stamp: u64) {
        let load = Load { blocks, stamp, seqno: 0, cache: None };
        if self.touches(&load.range) {
            return self.put_run(load.to_run());
        }
        self.bytes += load.plain_bytes as usize;
        self.loads.push(load);
    }

    /// Takes those loads out that can stay as they are, and makes runs of the others.
    pub(crate) fn take_loads(&mut self, mut may_stay: impl FnMut(&KeyRange) -> bool) -> Vec<Load> {
        let mut loads = std::mem::take(&mut self.loads);
        let others = loads.extract_if(.., |load| self.has_rows_in(&load.range) || !may_stay(&load.range));
        let runs = Vec::from_iter(others.map(|load| load.to_run()));
        self.runs.splice(..0, runs);
        loads
    }

    /// Sets all keys of a run, none of which is empty or reserved.
    pub fn put_run(&mut self, run: SortedRun) {
        let Some(last) = run.len().checked_sub(1) else { return };
        let span = (Bound::Included(run.row(0).0), Bound::Included(run.row(last).0));
        let replaced =
            self.ops.range::<[u8], _>(span).map(|(key, _)| key).filter(|key| run.get(key).is_some());
        for key in Vec::from_iter(replaced.cloned()) {
            self.ops.remove(&key);
        }
        self.bytes += run.bytes();
        self.runs.push(run);
    }

    /// They count before [`Batch::iter`].
    pub(crate) fn runs(&self) -> &[SortedRun] {
        &self.runs
    }

    /// Turns the loads and runs into writes of single keys.
    fn dissolve_runs(&mut self) {
        self.take_loads(|_| false);
        for run in std::mem::take(&mut self.runs).iter().rev() {
            for (key, value) in run.iter() {
                self.ops.entry(key.to_vec()).or_insert_with(|| Some(Bytes::copy_from_slice(value)));
            }
        }
    }

    fn push(&mut self, key: Key, value: Option<Bytes>) {
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.ops.insert(key, value);
    }

    /// What this batch does to a key: `None` if nothing, `Some(None)` if it removes it.
    pub fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let is_in_range = || self.ranges.iter().any(|range| range.contains(key));
        let in_run =
            || self.runs.iter().rev().find_map(|run| run.get(key)).map(|v| Some(Bytes::copy_from_slice(v)));
        let in_load = || self.loads.iter().find_map(|load| load.get(key)).map(Some);
        self.ops.get(key).cloned().or_else(in_run).or_else(in_load).or_else(|| is_in_range().then_some(None))
    }

    /// Takes over the writes of another batch; they win over the ones already here.
    pub fn append(&mut self, mut other: Batch) {
        self.bytes += other.bytes;
        other.dissolve_runs();
        other.ranges.into_iter().for_each(|range| self.delete_range(range));
        self.ops.append(&mut other.ops);
    }

    /// Keys written, about.
    pub fn len(&self) -> usize {
        let loaded = self.loads.iter().map(|load| load.hashes.len());
        self.ops.len() + self.runs.iter().map(SortedRun::len).chain(loaded).sum::<usize>()
    }

    /// Nothing to write?
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.runs.is_empty() && self.loads.is_empty() && self.ranges.is_empty()
    }

    /// Bytes of keys and values put in (overwritten ones are counted too).
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The writes of single keys, in key order; `None` removes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&Bytes>)> + Clone {
        self.ops.iter().map(|(k, v)| (k.as_slice(), v.as_ref()))
    }

    /// Its writes of keys, without its range deletions.
    pub fn into_ops(mut self) -> BTreeMap<Key, Option<Bytes>> {
        self.dissolve_runs();
        self.ops
    }

    /// Refuses keys that a tree cannot hold.
    pub fn check(&self) -> crate::Result<()> {
        let is_reserved = |key: &Key| key.starts_with(RESERVED_PREFIX);
        let mut ranges = self.ranges.iter().chain(self.loads.iter().map(|load| &load.range));
        if ranges.any(|range| range.contains(RESERVED_PREFIX) || is_reserved(&range.start)) {
            return Err(crate::Error::ReservedKey);
        }
        let mut lengths = self.runs.iter().flat_map(SortedRun::iter).map(|(key, _)| key.len());
        if let Some(length) = lengths.find(|length| *length > KEY_BYTES_MAX) {
            return Err(crate::Error::KeyLength(length));
        }
        match self.ops.keys().find(|k| k.is_empty() || k.len() > KEY_BYTES_MAX || is_reserved(k)) {
            Some(k) if is_reserved(k) => Err(crate::Error::ReservedKey),
            Some(k) => Err(crate::Error::KeyLength(k.len())),
            None => Ok(()),
        }
    }
}
