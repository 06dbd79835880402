//! A Bloom filter of the keys that a hash join has built. The scan on its other side drops the rows that it does not admit.
//!
//! A value that equals a key is always admitted. The hash is part of the encoding of programs: every node computes the same.

use isochrone_base::Bytes;
use isochrone_base::hash::fnv64;

use super::cell::{Cell, trim_blanks};
use crate::Datum;
use crate::row::tag;

/// Bits for each key, of which it sets two. About one other value in fifty passes.
const KEY_BITS: usize = 16;

/// See the module. Never empty.
#[derive(Clone, Debug, PartialEq)]
pub struct Bloom(pub(super) Bytes);

/// The byte of a value among so many, and its bits there. `None`: its type has no hash here.
#[inline]
fn place(cell: Cell<'_>, bytes: usize) -> Option<(usize, u8)> {
    let word = match cell {
        Cell::Null => 0,
        Cell::Int(_, v) => v as u64,
        Cell::Decimal(_, mut mantissa) => {
            while mantissa != 0 && mantissa % 10 == 0 {
                mantissa /= 10;
            }
            mantissa as u64
        }
        Cell::Text(_, text) => fnv64(trim_blanks(text)),
        Cell::Stored([tag::UUID, uuid @ ..]) => fnv64(uuid),
        Cell::Datum(Datum::Uuid(uuid)) => fnv64(uuid),
        _ => return None,
    };
    let hash = (word ^ word >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    Some(((((hash >> 32) * bytes as u64) >> 32) as usize, 1 << (hash >> 29 & 7) | 1 << (hash >> 26 & 7)))
}

impl Bloom {
    /// Of fewer than 2^31 keys. `None`: not for keys of this type.
    pub fn of(keys: &[Datum]) -> Option<Bloom> {
        let mut bytes = vec![0; keys.len() * KEY_BITS / 8 + 64];
        for key in keys {
            let (at, bits) = place(Cell::of(key), bytes.len())?;
            bytes[at] |= bits;
        }
        Some(Bloom(bytes.into()))
    }

    /// Its size.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// May the value equal a key?
    #[inline]
    pub fn admits(&self, value: &Datum) -> bool {
        self.admits_cell(Cell::of(value))
    }

    #[inline]
    pub(super) fn admits_cell(&self, cell: Cell<'_>) -> bool {
        place(cell, self.0.len()).is_none_or(|(at, bits)| self.0[at] & bits == bits)
    }
}
