//! The encoding of values in a block of a temporary file. They come back exactly as they were.
//!
//! What has no stored form stays in memory, in the block's [`Header`]: the names and types of a row value's fields, and
//! rare values as a whole.

use crate::containers::record::Record;
use crate::row::{decode_value, encode_with_directory, is_storable, put_varint, take_varint};
use crate::{Datum, Error, Result};

/// A block ends with the row that passes this, in bytes of memory.
pub const BLOCK_BYTES: usize = 64 << 10;

/// Tags beside those of [`crate::row`]. Both are followed by a position in the header, and a row value by its fields.
const KEPT: u8 = 0xff;
const ROW_VALUE: u8 = 0xfe;
/// A row value is compared with so many of the header's last entries.
const SHAPES_MAX: usize = 8;

/// The part of a block that stays in memory.
#[derive(Default)]
pub struct Header(Vec<Datum>);

impl Header {
    /// Bytes of memory beside its own.
    pub fn memory_bytes(&self) -> usize {
        self.0.iter().map(Datum::memory_bytes).sum()
    }

    /// Appends a value to the block.
    #[inline]
    pub fn encode(&mut self, value: &Datum, out: &mut Vec<u8>) {
        match value {
            _ if is_storable(value) => encode_with_directory(value, out),
            Datum::Record(row) if let Some(shape) = self.shape_of(row) => {
                out.push(ROW_VALUE);
                put_varint(out, shape as u64);
                put_varint(out, row.values().len() as u64);
                row.values().iter().for_each(|field| self.encode(field, out));
            }
            _ => {
                out.push(KEPT);
                put_varint(out, self.0.len() as u64);
                self.0.push(value.clone());
            }
        }
    }

    fn shape_of(&mut self, row: &Record) -> Option<usize> {
        let is_alike = |at: &usize| matches!(&self.0[*at], Datum::Record(other) if other.has_shape_of(row));
        (0..self.0.len()).rev().take(SHAPES_MAX).find(is_alike).or_else(|| {
            self.0.push(row.with_values(Vec::new())?);
            Some(self.0.len() - 1)
        })
    }

    /// Takes the next value from the block.
    #[inline]
    pub fn decode(&self, input: &mut &[u8]) -> Result<Datum> {
        let [tag @ (KEPT | ROW_VALUE), rest @ ..] = *input else { return decode_value(input) };
        *input = rest;
        let value = match (*tag, self.0.get(take_varint(input)? as usize)) {
            (ROW_VALUE, Some(Datum::Record(shape))) => shape
                .with_values((0..take_varint(input)?).map(|_| self.decode(input)).collect::<Result<_>>()?),
            (_, kept) => kept.cloned(),
        };
        value.ok_or_else(|| Error::corrupted("a block of a temporary file does not fit its header"))
    }
}
