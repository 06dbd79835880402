//! What readers see: the memtables and the version of one moment. A view is exchanged as a whole, and keeps its
//! files alive. So flushes and merges keep only the newest row of a key, whoever reads.
//!
//! Whatever lies in a table of a view was published before the view became current. So a reader that takes the
//! view first, and the published sequence number second, needs no older row of a table. Memtables drop nothing.
//!
//! A row of a table can be a *reference* to a value file, which has the value under the same key (ADR 75).
//! Memtables hold no references.

use std::sync::Arc;

use isochrone_base::{Bytes, Key, KeyRange, Timestamp, bank};

use crate::batch::RESERVED_PREFIX;
use crate::expiry::Expiry;
use crate::memtable::Memtable;
use crate::range_tombstones::{Masked, RangeTombstone, RangeTombstones, VisiblePart};
use crate::scan::{Merge, Source};
use crate::table::{self, FIRST_VALUE_FILE, Files, Table, hash};
use crate::version::Version;
use crate::{KEY_BYTES_MAX, Layout, Result, Skip};

/// A reference is this, and the number of its file.
const REFERENCE_TAG: [u8; 8] = [0xff; 8];
/// Keys that are looked up to estimate how much of some value files is live.
const SAMPLES: u64 = 16;

pub(crate) fn reference_to(file: u64) -> Bytes {
    [REFERENCE_TAG, (file - FIRST_VALUE_FILE).to_be_bytes()].concat().into()
}

/// The id of the value file that a row of a table refers to.
#[inline]
pub(crate) fn referenced_file(layout: &Layout, key: &[u8], value: &[u8]) -> Option<u64> {
    let number = u64::from_be_bytes(value.strip_prefix(&REFERENCE_TAG)?.try_into().ok()?);
    (layout.is_separable)(key).then_some(FIRST_VALUE_FILE.saturating_add(number))
}

/// See the module.
#[derive(Clone)]
pub(crate) struct View {
    /// The active one, and then the one that is being flushed.
    pub memtables: Vec<Arc<Memtable>>,
    pub version: Arc<Version>,
    pub tombstones: Arc<RangeTombstones>,
    /// The newest thresholds. They may not be durable.
    pub expiry: Arc<Expiry>,
    pub files: Arc<Files>,
}

/// The blocks that a scan may leave out.
#[derive(Clone, Copy, Default)]
pub enum Omit<'a> {
    /// None.
    #[default]
    Nothing,
    /// Those whose values all have lower timestamps. It may then give outdated values for their keys.
    Before(Timestamp),
    /// Those that have only dead rows.
    Dead(&'a Arc<Skip>),
}

impl View {
    /// The view of a version that was just opened. It reads the range tombstones.
    pub fn open(files: Arc<Files>, version: Version) -> Result<View> {
        let memtables = vec![Memtable::new(files.config.memtable_bytes)];
        let (tombstones, expiry) = Default::default();
        let view = View { memtables, version: Arc::new(version.clone()), tombstones, expiry, files };
        let mut tombstones = Vec::new();
        for row in view.scan_all(&KeyRange::prefix(RESERVED_PREFIX), false, u64::MAX, Omit::Nothing) {
            let row = row?;
            tombstones.extend(row.value.map(|value| RangeTombstone::decode(&row.key, value)).transpose()?);
        }
        let tombstones = Arc::new(RangeTombstones(tombstones));
        Ok(View {
            version: Arc::new(Version { tombstones: tombstones.clone(), ..version }),
            tombstones,
            ..view
        })
    }

    /// What would be seen after a crash. A row that it hides will never be seen again.
    pub fn durable(&self) -> View {
        View { memtables: Vec::new(), tombstones: self.version.tombstones.clone(), ..self.clone() }
    }

    /// The newest value of the key below the sequence number.
    #[inline]
    pub fn get(&self, key: &[u8], seqno: u64) -> Result<Option<Bytes>> {
        self.get_stored(key, seqno)?.map(|stored| self.resolve(key, stored, seqno)).transpose()
    }

    /// The value of a row that [`View::get_stored`] or [`View::scan`] has found below this sequence number.
    #[inline]
    pub fn resolve(&self, key: &[u8], stored: Bytes, seqno: u64) -> Result<Bytes> {
        match referenced_file(&self.files.layout, key, &stored) {
            Some(file) => self.separated_value(key, file, seqno),
            None => Ok(stored),
        }
    }

    /// The same, for a row that has the form of a reference to this file.
    pub fn separated_value(&self, key: &[u8], file: u64, seqno: u64) -> Result<Bytes> {
        let hash = hash(key);
        // A memtable has the value itself, whatever its form.
        let found = match self.in_memory(key, hash, seqno) {
            None if let Some(file) = self.version.values.get(&file) => file.get(key, hash)?,
            written => written,
        };
        let missing = || format!("value file {} or a row of it is missing", file - FIRST_VALUE_FILE);
        found.flatten().ok_or_else(|| self.files.damaged(missing()))
    }

    #[inline]
    pub fn in_memory(&self, key: &[u8], hash: u64, seqno: u64) -> Option<Option<Bytes>> {
        self.memtables.iter().find_map(|memtable| memtable.get(key, hash, seqno))
    }

    /// The table with the newest row of a key, and that row. Range tombstones do not count.
    #[inline]
    pub fn in_tables(&self, key: &[u8], hash: u64) -> Result<Option<(&Table, Option<Bytes>)>> {
        for table in self.version.runs.iter().filter_map(|run| table::covering(run, key)) {
            if let Some(written) = table.get(key, hash)? {
                return Ok(Some((table, written)));
            }
        }
        Ok(None)
    }

    /// As [`View::get`], but a reference is not followed.
    fn get_stored(&self, key: &[u8], seqno: u64) -> Result<Option<Bytes>> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        if self.tombstones.may_hide(key) && !bank::has("point-read-ignores-ranges") {
            let row = self.scan(&KeyRange::point(key), false, seqno, Omit::Nothing).next().transpose()?;
            return Ok(row.and_then(|row| row.value));
        }
        let hash = hash(key);
        match self.in_memory(key, hash, seqno) {
            Some(written) => Ok(written),
            None => Ok(self.in_tables(key, hash)?.and_then(|(_, written)| written)),
        }
    }

    /// The same for the keys of a range. See [`crate::Snapshot::scan`].
    pub fn scan(&self, range: &KeyRange, reverse: bool, seqno: u64, omit: Omit) -> Merge {
        let parts =
            Some(range).filter(|r| !r.is_empty()).and_then(|r| self.tombstones.visible_parts(r, seqno));
        let Some(parts) = parts else { return self.scan_all(range, reverse, seqno, omit) };
        let mut sources: Vec<Box<dyn Source>> = Vec::new();
        for VisiblePart { range, from } in parts {
            let masked = |source| Masked { source, part: VisiblePart { range: range.clone(), from } };
            sources.extend(self.sources(&range, seqno, omit).into_iter().map(|s| Box::new(masked(s)) as _));
        }
        Merge::new(sources, range, reverse)
    }

    /// The same with the rows that range tombstones hide.
    fn scan_all(&self, range: &KeyRange, reverse: bool, seqno: u64, omit: Omit) -> Merge {
        Merge::new(self.sources(range, seqno, omit), range, reverse)
    }

    fn sources(&self, range: &KeyRange, seqno: u64, omit: Omit) -> Vec<Box<dyn Source>> {
        let mut sources: Vec<Box<dyn Source>> = Vec::new();
        if !range.is_empty() {
            sources.extend(self.memtables.iter().map(|memtable| memtable.source(seqno)));
            sources
                .extend(self.memtables.iter().filter_map(|memtable| memtable.source_of_loads(range, seqno)));
            let since = if let Omit::Before(since) = omit { since.0 } else { 0 };
            let mut scans =
                self.version.runs.iter().filter_map(|run| table::Scan::new(run, range, since)).peekable();
            while let Some(mut scan) = scans.next() {
                if let Omit::Dead(skip) = omit
                    && (scans.peek().is_none() || bank::has("skipped-rows-hide-nothing"))
                {
                    scan.skip = Some(skip.clone());
                }
                sources.push(Box::new(scan));
            }
        }
        sources
    }

    /// See [`crate::Tree::cuts`]. It takes the first ones of all memtables and runs together, so that no part is
    /// too large in any of them.
    pub fn cuts(&self, range: &KeyRange, count: usize) -> Vec<Key> {
        if range.is_empty() {
            return Vec::new();
        }
        let mut cuts =
            Vec::from_iter(self.memtables.iter().flat_map(|table| table.cuts(&range.start, count)));
        for run in &self.version.runs {
            // Damage has been noted, and is reported by reads.
            let tables =
                run[table::overlapping(run, range)].iter().filter_map(|table| table.cuts(range).ok());
            cuts.extend(tables.flatten().take(count).map(Key::from));
        }
        cuts.retain(|key| *key > range.start && range.contains(key));
        cuts.sort_unstable();
        cuts.dedup();
        cuts.truncate(count);
        cuts
    }

    pub fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        if range.is_empty() {
            return 0;
        }
        match self.tombstones.visible_parts(range, u64::MAX) {
            Some(parts) => parts.iter().map(|part| self.stored_bytes(&part.range)).sum(),
            None => self.stored_bytes(range),
        }
    }

    fn stored_bytes(&self, range: &KeyRange) -> u64 {
        let tables = self.version.runs.iter().flat_map(|run| &run[table::overlapping(run, range)]);
        let values = self.version.values.values().filter(|file| file.overlaps(range));
        let on_disk =
            tables.map(|table| table.approximate_bytes(range)).chain([self.live_bytes(values, range)]);
        // Damage has been noted, and is reported by reads.
        on_disk.flatten().chain(self.memtables.iter().map(|memtable| memtable.approximate_bytes(range))).sum()
    }

    /// Does the visible row of a key refer to this value file?
    pub fn is_live(&self, file: u64, key: &[u8]) -> Result<bool> {
        let stored = self.get_stored(key, u64::MAX)?;
        Ok(stored.is_some_and(|stored| referenced_file(&self.files.layout, key, &stored) == Some(file)))
    }

    /// About the bytes of the live values that these files have in a range, by samples at even distances.
    pub fn live_bytes<'a>(
        &self,
        files: impl IntoIterator<Item = &'a Arc<Table>>,
        range: &KeyRange,
    ) -> Result<u64> {
        let parts = files.into_iter().map(|file| Ok((file, file.offsets_of(range)?)));
        let parts = parts.collect::<Result<Vec<_>>>()?;
        let bytes: u64 = parts.iter().map(|(_, offsets)| offsets.end - offsets.start).sum();
        let mut samples = (0..SAMPLES).map(|n| bytes * (2 * n + 1) / (2 * SAMPLES)).peekable();
        let (mut passed, mut live) = (0, 0);
        for (file, offsets) in parts {
            passed += offsets.end - offsets.start;
            while let Some(sample) = samples.next_if(|sample| *sample < passed) {
                live += u64::from(
                    self.is_live(file.id(), &file.key_at_offset(offsets.end - (passed - sample))?)?,
                );
            }
        }
        Ok(bytes * live / SAMPLES)
    }
}
