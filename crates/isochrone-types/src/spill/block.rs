//! The encoding of values in a block of a temporary file. They come back exactly as they were.
//!
//! What has no stored form stays in memory, in the block's [`Header`]: the names and types of a row value's fields, the
//! element types of arrays of such values, and rare values as a whole.

use crate::containers::array::Dimension;
use crate::containers::record::Record;
use crate::row::{
    decode_column, encode_with_directory, is_storable, put_varint, put_zigzag, tag, take_varint, take_zigzag,
};
use crate::{Array, Datum, Error, Result};

/// A block ends with the row that passes this, in bytes of memory.
pub const BLOCK_BYTES: usize = 64 << 10;

/// Tags beside those of [`crate::row`]. Each is followed by a position in the header. A row value goes on with its
/// fields, and an array with its dimensions and elements.
const KEPT: u8 = tag::OMITTED - 1;
const ROW_VALUE: u8 = tag::OMITTED - 2;
const ARRAY: u8 = tag::OMITTED - 3;
/// A value is compared with so many of the header's last entries.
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
            Datum::Array(array) if let Some(shape) = self.element_of(array) => {
                out.push(ARRAY);
                put_varint(out, shape as u64);
                put_varint(out, array.dimensions().len() as u64);
                for dimension in array.dimensions() {
                    put_zigzag(out, dimension.lower.into());
                    put_zigzag(out, dimension.length.into());
                }
                put_varint(out, array.items.len() as u64);
                array.items.iter().for_each(|item| self.encode(item, out));
            }
            _ => {
                out.push(KEPT);
                put_varint(out, self.0.len() as u64);
                self.0.push(value.clone());
            }
        }
    }

    /// The position of a late entry that is alike, or else of a new one.
    fn entry(
        &mut self,
        is_alike: impl Fn(&Datum) -> bool,
        new: impl FnOnce() -> Option<Datum>,
    ) -> Option<usize> {
        (0..self.0.len()).rev().take(SHAPES_MAX).find(|at| is_alike(&self.0[*at])).or_else(|| {
            self.0.push(new()?);
            Some(self.0.len() - 1)
        })
    }

    fn shape_of(&mut self, row: &Record) -> Option<usize> {
        self.entry(
            |other| matches!(other, Datum::Record(other) if other.has_shape_of(row)),
            || row.with_values(Vec::new()),
        )
    }

    fn element_of(&mut self, array: &Array) -> Option<usize> {
        if array.is_spilled() {
            return None;
        }
        self.entry(
            |other| matches!(other, Datum::Array(other) if other.element == array.element),
            || Some(Datum::array(array.element, Vec::new())),
        )
    }

    /// Takes the next value from the block.
    #[inline]
    pub fn decode(&self, input: &mut &[u8]) -> Result<Datum> {
        let [tag @ (KEPT | ROW_VALUE | ARRAY), rest @ ..] = *input else { return decode_column(input) };
        *input = rest;
        let value = match (*tag, self.0.get(take_varint(input)? as usize)) {
            (KEPT, kept) => kept.cloned(),
            (ROW_VALUE, Some(Datum::Record(shape))) => shape.with_values(self.decode_list(input)?),
            (ARRAY, Some(Datum::Array(shape))) => {
                let mut dimensions = Vec::new();
                for _ in 0..take_varint(input)? {
                    let (lower, length) = (take_zigzag(input)? as i32, take_zigzag(input)? as i32);
                    dimensions.push(Dimension { lower, length });
                }
                Array::new(shape.element, self.decode_list(input)?).shaped(dimensions).ok()
            }
            _ => None,
        };
        value.ok_or_else(|| Error::corrupted("a block of a temporary file does not fit its header"))
    }

    fn decode_list(&self, input: &mut &[u8]) -> Result<Vec<Datum>> {
        (0..take_varint(input)?).map(|_| self.decode(input)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::containers::record;
    use crate::proptests::value;
    use crate::{Settings, Type};

    fn row_of(values: Vec<Datum>) -> Datum {
        let fields = values.iter().map(|value| ("field".into(), value.natural_type())).collect();
        record::construct(fields, values, &Settings::default()).unwrap()
    }

    /// Of every built-in type: by themselves, in arrays with any bounds, in rows and with keys.
    fn any_value() -> impl Strategy<Value = Datum> {
        let types = || proptest::sample::select(Vec::from_iter(Type::all_scalar()));
        let items = types().prop_flat_map(|ty| (Just(ty), proptest::collection::vec(value(ty), 0..4)));
        let array = (items, -2..3i32).prop_map(|((ty, items), lower)| {
            let length = items.len() as i32;
            Array::new(ty, items).shaped(vec![Dimension { lower, length }]).unwrap()
        });
        prop_oneof![9 => types().prop_flat_map(value), 3 => array, 1 => Just(Datum::Omitted)]
    }

    fn nested_value() -> impl Strategy<Value = Datum> {
        let part = any_value().prop_filter("only a column is omitted", |d| !matches!(d, Datum::Omitted));
        let nested = part.prop_recursive(3, 12, 3, |inner| {
            let row = proptest::collection::vec(inner.clone(), 0..3).prop_map(row_of);
            prop_oneof![
                row.clone(),
                proptest::collection::vec(row, 0..3).prop_map(|rows| Datum::array(Type::Record, rows)),
                (inner.clone(), inner).prop_map(|(key, value)| record::keyed(key, value).unwrap()),
            ]
        });
        prop_oneof![any_value(), nested]
    }

    /// All that tells two values apart.
    fn describe(value: &Datum) -> String {
        let list = |values: &[Datum]| Vec::from_iter(values.iter().map(describe));
        match value {
            Datum::Array(a) => format!("{:?} {:?} {:?}", a.element, a.dimensions(), list(&a.items)),
            Datum::Record(r) => format!("{:?} {:?}", r.fields(&Settings::default()).ok(), list(r.values())),
            Datum::Jsonb(json) => format!("jsonb {}", &**json),
            other => format!("{other:?}"),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        #[test]
        fn values_come_back_as_they_were(values in proptest::collection::vec(nested_value(), 0..12)) {
            let (mut header, mut bytes) = (Header::default(), Vec::new());
            values.iter().for_each(|value| header.encode(value, &mut bytes));
            let mut input = &bytes[..];
            for value in &values {
                prop_assert_eq!(describe(&header.decode(&mut input).unwrap()), describe(value));
            }
            prop_assert!(input.is_empty());
        }
    }

    #[test]
    fn arrays_of_rows_leave_only_their_shapes_in_memory() {
        let mut header = Header::default();
        for n in 0..100 {
            header.encode(&Datum::array(Type::Record, vec![row_of(vec![Datum::Int4(n)])]), &mut Vec::new());
        }
        assert_eq!(header.0.len(), 2);
    }
}
