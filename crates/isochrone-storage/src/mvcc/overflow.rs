//! Large values lie apart from the rows of their table, in parts.
//!
//!     d key               ts 02 id length      what a reader of neighbours passes: some bytes
//!     o escaped(key) id 0   first part
//!     o escaped(key) id 1   ..
//!
//! A block of the tree holds whole rows and is read as a whole: a value of 40 MB in it made every read of a row beside it
//! a read of 40 MB. Parts fill blocks of their own, and a version that is superseded moves without its value.
//!
//! Invariants:
//! 1. The parts of a version are written in the batch that writes the version or before it, and removed in the one that removes
//!    it. So a state that shows the version shows all parts. (`clear_range` removes versions first.)
//! 2. `id` tells the values of one key apart. It lies above the key's earlier versions, and not above the commit timestamp.
//!
//! The shard layer keeps staged writes here too, which no version points to yet.

use std::ops::Range;

use isochrone_base::codec::DecodeError;
use isochrone_base::memory::{Account, Budget, SMALL_BYTES};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, limits, ordered, range::prefix_end};

use super::Space;
use crate::{Error, Reader, Result, WriteBatch};

/// Bytes of one part; the last one may be shorter. A longer value lies apart. Part of the format.
pub const PART_BYTES: usize = 64 << 10;

/// Where a large value is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Overflow {
    /// Tells the values of one key apart.
    pub id: Timestamp,
    /// Length of the value.
    pub bytes: u64,
}

/// A value that was put together, and what pays for it.
pub(super) struct Assembled {
    pub bytes: Vec<u8>,
    _memory: Option<Account>,
}

impl Assembled {
    /// With room for a value of this length, if the reader's budget has that.
    pub fn with_capacity<R: Reader + ?Sized>(reader: &R, length: usize) -> Result<Assembled> {
        let mut memory = reader.budget().filter(|_| length > SMALL_BYTES).map(Budget::account);
        if let Some(account) = &mut memory {
            // Whoever reads it decodes it, or sends it to another node: one more copy.
            account.budget().admit(length.saturating_mul(2))?;
            account.budget().settle();
            account.grow(length)?;
        }
        Ok(Assembled { bytes: Vec::with_capacity(length.min(limits::VALUE_BYTES_MAX)), _memory: memory })
    }
}

impl AsRef<[u8]> for Assembled {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// What all parts of a key's values begin with.
fn prefix(key: &[u8]) -> Key {
    let mut out = Vec::with_capacity(key.len() + 16);
    out.push(Space::Overflow.byte());
    ordered::put_bytes(&mut out, key);
    out
}

/// The parts of all values of a range of user keys.
pub fn overflow_range(range: &KeyRange) -> KeyRange {
    let end = match range.end.is_empty() {
        true => prefix_end(&[Space::Overflow.byte()]),
        false => prefix(&range.end),
    };
    KeyRange { start: prefix(&range.start), end }
}

/// The user key that a part belongs to.
///
/// # Errors
/// It is not the key of a part.
pub fn parse_overflow_key(physical: &[u8]) -> std::result::Result<Key, DecodeError> {
    let mut rest = match physical {
        [b, rest @ ..] if *b == Space::Overflow.byte() => rest,
        _ => return Err(DecodeError::Invalid("key of a part of a value")),
    };
    let key = ordered::take_bytes(&mut rest)?;
    match rest.len() {
        12 => Ok(key),
        _ => Err(DecodeError::Invalid("key of a part of a value")),
    }
}

impl Overflow {
    /// As it stands in a version's row.
    pub(super) fn encode(self) -> [u8; 16] {
        (u128::from(self.id.0) << 64 | u128::from(self.bytes)).to_be_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Overflow> {
        let Ok(both) = bytes.try_into().map(u128::from_be_bytes) else {
            return Err(Error::Corruption(format!("the place of a large value in {} bytes", bytes.len())));
        };
        Ok(Overflow { id: Timestamp((both >> 64) as u64), bytes: both as u64 })
    }

    /// The physical key of a part.
    pub fn part_key(self, key: &[u8], number: u32) -> Key {
        let mut out = self.prefix(key);
        out.extend_from_slice(&number.to_be_bytes());
        out
    }

    fn prefix(self, key: &[u8]) -> Key {
        let mut out = prefix(key);
        out.extend_from_slice(&self.id.0.to_be_bytes());
        out
    }

    /// Writes a value's parts.
    pub(super) fn write(batch: &mut WriteBatch, key: &[u8], id: Timestamp, value: &Bytes) -> Overflow {
        let out = Overflow { id, bytes: value.len() as u64 };
        out.write_at(batch, key, 0, value);
        out
    }

    /// Writes some of them, from a multiple of [`PART_BYTES`] on. The bytes are shared, not copied.
    pub fn write_at(self, batch: &mut WriteBatch, key: &[u8], offset: u64, bytes: &Bytes) {
        for (number, part) in ((offset / PART_BYTES as u64) as u32..).zip(bytes.chunks(PART_BYTES)) {
            batch.put(self.part_key(key, number), bytes.slice_ref(part));
        }
    }

    /// Removes them.
    pub fn delete(self, batch: &mut WriteBatch, key: &[u8]) {
        // Damage must not become an endless loop.
        let parts = self.bytes.min(limits::VALUE_BYTES_MAX as u64 * 2).div_ceil(PART_BYTES as u64);
        for number in 0..parts as u32 {
            batch.delete(self.part_key(key, number));
        }
    }

    /// Puts the value together. `None`: parts are missing.
    pub(super) fn read<R: Reader + ?Sized>(self, reader: &R, key: &[u8]) -> Result<Option<Bytes>> {
        let mut out = Assembled::with_capacity(reader, usize::try_from(self.bytes).unwrap_or(usize::MAX))?;
        let is_there = self.append(&|part| reader.get(part), key, 0..self.bytes, &mut out.bytes)?;
        Ok(is_there.then(|| Bytes::from_owner(out)))
    }

    /// Appends some of its bytes. False: parts are missing.
    pub(super) fn append(
        self,
        get: &dyn Fn(&[u8]) -> Result<Option<Bytes>>,
        key: &[u8],
        mut bytes: Range<u64>,
        out: &mut Vec<u8>,
    ) -> Result<bool> {
        while !bytes.is_empty() {
            let (number, start) = (bytes.start / PART_BYTES as u64, bytes.start as usize % PART_BYTES);
            let length = (bytes.end - bytes.start).min((PART_BYTES - start) as u64) as usize;
            let part = get(&self.part_key(key, number as u32))?;
            let Some(some) = part.as_ref().and_then(|part| part.get(start..start + length)) else {
                return Ok(false);
            };
            out.extend_from_slice(some);
            bytes.start += length as u64;
        }
        Ok(true)
    }
}
