//! Range tombstones: a batch deletes a range in one step, whatever it holds (ADR 63).
//!
//!     keys          a       c       e       g
//!     tombstones    [--- 7 ---------)
//!                           [--- 9 ---------)        rewritten
//!     readers       [ nothing       )[ rows from 9 )
//!
//! A tombstone hides the rows of its range that earlier batches wrote. It is stored as a row under a reserved
//! key, so it is as atomic and as durable as the rest of its batch. Merges remove the rows, and a survey then
//! the tombstone.
//!
//! Invariants
//!   RG1  No reader at or above a tombstone's batch sees an older row of its range.
//!   RG2  A tombstone is marked as *rewritten* by the first batch that puts a key into its range. So the
//!        range of any other holds no live row.

use isochrone_base::codec::{self, put_bytes};
use isochrone_base::{Bytes, Key, KeyRange, bank};

use crate::batch::RESERVED_PREFIX;
use crate::scan::{Chunk, Source, Write};
use crate::{Batch, Error, Result};

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct RangeTombstone {
    pub(crate) range: KeyRange,
    /// The sequence number of its batch, and its place among the batch's ranges.
    pub(crate) id: (u64, u32),
    pub(crate) is_rewritten: bool,
}

impl RangeTombstone {
    #[inline]
    pub(crate) fn seqno(&self) -> u64 {
        self.id.0
    }

    pub(crate) fn key(&self) -> Key {
        [RESERVED_PREFIX, &self.id.0.to_be_bytes(), &self.id.1.to_be_bytes()].concat()
    }

    fn store(&self, batch: &mut Batch) {
        let mut value = vec![u8::from(self.is_rewritten)];
        put_bytes(&mut value, &self.range.start);
        put_bytes(&mut value, &self.range.end);
        batch.put(self.key(), value);
    }

    /// From its row in a table.
    pub(crate) fn decode(key: &Bytes, value: Bytes) -> Result<RangeTombstone> {
        RangeTombstone::take(key, value)
            .map_err(|error| Error::Corruption(format!("a range tombstone: {error}")))
    }

    fn take(key: &Bytes, value: Bytes) -> std::result::Result<RangeTombstone, codec::DecodeError> {
        let (mut id, mut value) = (&key[RESERVED_PREFIX.len()..], codec::Reader::new(value));
        let seqno = isochrone_base::ordered::take_u64(&mut id)?;
        let place = id.try_into().map_err(|_| codec::DecodeError::Invalid("key of a range tombstone"))?;
        let (is_rewritten, range) = (value.u8()? != 0, KeyRange { start: value.key()?, end: value.key()? });
        value.finish()?;
        Ok(RangeTombstone { range, id: (seqno, u32::from_be_bytes(place)), is_rewritten })
    }
}

/// A part of a range, of which a reader sees the rows from a sequence number on.
pub(crate) struct VisiblePart {
    pub(crate) range: KeyRange,
    pub(crate) from: u64,
}

/// The tombstones of a view, oldest first.
#[derive(Clone, Default)]
pub(crate) struct RangeTombstones(pub(crate) Vec<RangeTombstone>);

impl RangeTombstones {
    /// The list after a batch with this sequence number, if that changes it. The rows that store
    /// the change are added to the batch.
    pub(crate) fn after(&self, batch: &mut Batch, seqno: u64) -> Option<RangeTombstones> {
        if batch.deleted_ranges().is_empty()
            && self.0.iter().all(|t| t.is_rewritten || !batch.puts_in(&t.range))
        {
            return None;
        }
        let new = (0..).zip(batch.deleted_ranges()).map(|(place, range)| RangeTombstone {
            range: range.clone(),
            id: (seqno, place),
            is_rewritten: false,
        });
        let mut all = Vec::from_iter(self.0.iter().cloned().chain(new));
        for tombstone in all.iter_mut().filter(|t| !t.is_rewritten) {
            tombstone.is_rewritten =
                batch.puts_in(&tombstone.range) && !bank::has("rewritten-range-not-marked");
            if tombstone.is_rewritten || tombstone.id.0 == seqno {
                tombstone.store(batch);
            }
        }
        Some(RangeTombstones(all))
    }

    /// Does one of them hide a row of this key that has this sequence number?
    #[inline]
    pub(crate) fn hides_key(&self, key: &[u8], seqno: u64) -> bool {
        self.0.iter().any(|t| seqno < t.seqno() && t.range.contains(key))
    }

    #[inline]
    pub(crate) fn hides(&self, row: &Write) -> bool {
        self.hides_key(&row.key, row.seqno)
    }

    /// Does [`RangeTombstones::visible_parts`] matter for this key?
    #[inline]
    pub(crate) fn may_hide(&self, key: &[u8]) -> bool {
        key.starts_with(RESERVED_PREFIX) || self.0.iter().any(|t| t.range.contains(key))
    }

    /// RG1: what a reader below this sequence number sees of a range that is not empty, in no order. `None`:
    /// all of it.
    pub(crate) fn visible_parts(&self, range: &KeyRange, seqno: u64) -> Option<Vec<VisiblePart>> {
        let may_be_reserved = range.start.first() <= RESERVED_PREFIX.first();
        let reserved = may_be_reserved.then(|| KeyRange::prefix(RESERVED_PREFIX));
        let tombstones = self.0.iter().filter(|t| t.id.0 < seqno);
        let masks = tombstones.map(|t| (&t.range, t.is_rewritten.then_some(t.id.0)));
        let masks = masks.chain(reserved.iter().map(|range| (range, None)));
        let mut masks = masks.filter(|(mask, _)| mask.overlaps(range)).peekable();
        masks.peek()?;
        let mut parts = vec![VisiblePart { range: range.clone(), from: 0 }];
        for (mask, visible_from) in masks {
            let covered = Vec::from_iter(parts.extract_if(.., |part| part.range.overlaps(mask)));
            for VisiblePart { range, from } in covered {
                if range.start < mask.start {
                    let range = KeyRange::new(range.start.clone(), mask.start.clone());
                    parts.push(VisiblePart { range, from });
                }
                if !mask.end.is_empty() && range.contains(&mask.end) {
                    let range = KeyRange::new(mask.end.clone(), range.end.clone());
                    parts.push(VisiblePart { range, from });
                }
                parts.extend(visible_from.map(|from| VisiblePart { range: range.intersect(mask), from }));
            }
        }
        Some(parts)
    }
}

/// The rows that a source has in a visible part.
pub(crate) struct Masked {
    pub(crate) source: Box<dyn Source>,
    pub(crate) part: VisiblePart,
}

impl Source for Masked {
    fn fill(&mut self, _: &KeyRange, reverse: bool, chunk: &mut Chunk) -> Result<bool> {
        let goes_on = self.source.fill(&self.part.range, reverse, chunk)?;
        chunk.retain_from(self.part.from);
        Ok(goes_on)
    }
}
