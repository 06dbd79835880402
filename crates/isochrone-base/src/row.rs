//! Where the columns of a table's row begin and end. What their bytes mean is up to the crate `types`.
//!
//!     row    = form (1 byte) column...               columns by ascending id
//!     column = id (varint) tag (1 byte) payload      the tag says the kind of value, and with it the length
//!
//! A *partial* row has the tag [`tag::OMITTED`] in place of some large values (ADR 104). In an answer that says
//! "not asked for", and in a write "as in the version that this one replaces".
//!
//! Failure: bytes that are no row have no columns, and are passed on as they are.

use crate::{keyspace, varint};

/// The form of a row that has all its values.
pub const WHOLE: u8 = 1;
/// The form of a partial row.
pub const PARTIAL: u8 = 2;
/// An id, a tag and the numbers that say how long a value is take at most so many bytes.
pub const HEADER_BYTES_MAX: usize = 1 + 3 * varint::BYTES_MAX;

/// The kinds of values.
#[expect(missing_docs, reason = "most are named after their types")]
pub mod tag {
    pub const NULL: u8 = 0;
    pub const FALSE: u8 = 1;
    pub const TRUE: u8 = 2;
    pub const INT2: u8 = 3;
    pub const INT4: u8 = 4;
    pub const INT8: u8 = 5;
    pub const FLOAT4: u8 = 6;
    pub const FLOAT8: u8 = 7;
    /// scale, zigzag mantissa
    pub const NUMERIC: u8 = 8;
    /// length, then the text form
    pub const NUMERIC_BIG: u8 = 9;
    pub const TEXT: u8 = 10;
    pub const BPCHAR: u8 = 11;
    pub const BYTES: u8 = 12;
    pub const DATE: u8 = 13;
    pub const TIME: u8 = 14;
    pub const TIMESTAMP: u8 = 15;
    pub const TIMESTAMPTZ: u8 = 16;
    pub const INTERVAL: u8 = 17;
    pub const UUID: u8 = 18;
    pub const OID: u8 = 19;
    /// length, then: oid of the element type, elements as tag and payload
    pub const ARRAY: u8 = 20;
    /// as ARRAY, with the number of dimensions and the lower bound and length of each behind the oid
    pub const SHAPED_ARRAY: u8 = 21;
    pub const JSON: u8 = 22;
    pub const JSONB: u8 = 23;
    pub const CITEXT: u8 = 24;
    /// length, then: oid of the type, the value as in a key
    pub const AS_KEY: u8 = 25;
    /// length, then: oid of the type, the fields of a row or the parts of a range as tag and payload
    pub const PARTS: u8 = 26;
    /// length, then: oid of the type, its binary form
    pub const BINARY: u8 = 27;
    /// no payload; only in a partial row. No text has this byte, and no varint ends with it.
    pub const OMITTED: u8 = 0xff;
}

/// The length of the value that these bytes begin with, tag included. They need not have all of it.
#[inline(always)]
pub fn value_length(bytes: &[u8]) -> Option<usize> {
    let (&kind, rest) = bytes.split_first()?;
    let (payload, rest) = match kind {
        tag::NULL | tag::FALSE | tag::TRUE | tag::OMITTED => (0, rest),
        tag::INT2 | tag::INT4 | tag::INT8 | tag::DATE => (0, varint::skip(rest)?),
        tag::NUMERIC => (0, varint::skip(varint::split(rest)?.1)?),
        tag::FLOAT4 | tag::OID => (4, rest),
        tag::FLOAT8 | tag::TIME | tag::TIMESTAMP | tag::TIMESTAMPTZ => (8, rest),
        tag::INTERVAL | tag::UUID => (16, rest),
        tag::TEXT | tag::BPCHAR | tag::BYTES | tag::NUMERIC_BIG | tag::ARRAY..=tag::BINARY => {
            varint::split(rest)?
        }
        _ => return None,
    };
    usize::try_from(payload).ok()?.checked_add(bytes.len() - rest.len())
}

/// The ids and values of a row's columns. A value is its tag and payload.
pub fn columns(row: &[u8]) -> impl Iterator<Item = (u64, &[u8])> + Clone {
    let mut rest = if let [WHOLE | PARTIAL, rest @ ..] = row { rest } else { &[] };
    std::iter::from_fn(move || {
        let (id, from_value) = varint::split(rest)?;
        let value;
        (value, rest) = from_value.split_at_checked(value_length(from_value)?)?;
        Some((id, value))
    })
}

/// The value of one column.
pub fn column(row: &[u8], id: u64) -> Option<&[u8]> {
    columns(row).find(|(found, _)| *found == id).map(|(_, value)| value)
}

/// Does this key hold a row of a user's table?
#[inline]
pub fn is_row_key(key: &[u8]) -> bool {
    matches!(keyspace::user_index_of(key), Some((_, 0)))
}

/// Is the value of this key a partial row? Whoever stores other values under such keys, as a topic does with the
/// offsets of its groups, must see to it that none of them is.
#[inline]
pub fn is_partial(key: &[u8], value: &[u8]) -> bool {
    let ends_the_row = |(_, last): (u64, &[u8])| last.as_ptr_range().end == value.as_ptr_range().end;
    value.first() == Some(&PARTIAL)
        && is_row_key(key)
        && omitted(value).next().is_some()
        && columns(value).last().is_some_and(ends_the_row)
}

/// The ids of the columns that a row omits.
pub fn omitted(row: &[u8]) -> impl Iterator<Item = u64> {
    columns(row).filter(|(_, value)| *value == [tag::OMITTED]).map(|(id, _)| id)
}

/// Appends a row to `out`. For each omitted column, `fill` may append the value, and says whether it has.
pub fn complete<E>(
    row: &[u8],
    out: &mut Vec<u8>,
    mut fill: impl FnMut(u64, &mut Vec<u8>) -> Result<bool, E>,
) -> Result<(), E> {
    let start = out.len();
    out.push(WHOLE);
    for (id, value) in columns(row) {
        varint::write(id, |byte| out.push(byte));
        if value != [tag::OMITTED] {
            out.extend_from_slice(value);
        } else if !fill(id, out)? {
            out.push(tag::OMITTED);
            out[start] = PARTIAL;
        }
    }
    Ok(())
}

/// A row with those of its omitted values that an earlier version of it has.
pub fn completed_from(row: &[u8], earlier: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let Ok(()) = complete::<std::convert::Infallible>(row, &mut out, |id, out| {
        let value = column(earlier, id).filter(|value| *value != [tag::OMITTED]);
        Ok(value.inspect(|value| out.extend_from_slice(value)).is_some())
    });
    out
}

/// Some columns, and perhaps more: ids that are a multiple of 63 apart share a bit. The last bit is for ids that
/// no user's column has, as that of the row's stamp, which every update changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ColumnSet(pub u64);

impl ColumnSet {
    /// Every column.
    pub const ALL: ColumnSet = ColumnSet(u64::MAX);
    /// No column.
    pub const NONE: ColumnSet = ColumnSet(0);

    /// The columns with these ids.
    pub fn of(ids: impl IntoIterator<Item = u64>) -> ColumnSet {
        const RESERVED_IDS: u64 = 1 << 20;
        let bit = |id| 1 << if id < RESERVED_IDS { id % 63 } else { 63 };
        ColumnSet(ids.into_iter().fold(0, |bits, id| bits | bit(id)))
    }

    /// May it have the column with this id?
    pub fn contains(self, id: u64) -> bool {
        self.0 & ColumnSet::of([id]).0 != 0
    }

    /// Is the value of this key a row that omits one of these columns?
    #[inline]
    pub fn is_missing_from(self, key: &[u8], value: &[u8]) -> bool {
        is_partial(key, value) && omitted(value).any(|id| self.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const EARLIER: &[u8] = &[WHOLE, 1, tag::INT4, 2, 2, tag::TEXT, 2, b'a', b'b', 3, tag::BYTES, 1, 9];
    const LATER: &[u8] = &[PARTIAL, 1, tag::INT4, 4, 2, tag::OMITTED, 3, tag::OMITTED];

    #[test]
    fn a_row_is_whole_once_nothing_is_omitted() {
        let half = completed_from(LATER, &[&[PARTIAL], &EARLIER[1..9], &[3, tag::OMITTED]].concat());
        assert_eq!((half[0], Vec::from_iter(omitted(&half))), (PARTIAL, vec![3]));
        assert_eq!(completed_from(&half, EARLIER), [&[WHOLE, 1, tag::INT4, 4], &EARLIER[4..]].concat());
    }

    #[test]
    fn only_rows_of_tables_are_partial() {
        let key = |index| keyspace::index_prefix(keyspace::FIRST_USER_TABLE, index);
        assert!(ColumnSet::of([2 + 63]).is_missing_from(&key(0), LATER));
        assert!(!ColumnSet::of([1]).is_missing_from(&key(0), LATER));
        assert!(!is_partial(&key(1), LATER) && !is_partial(&key(0), EARLIER));
    }

    proptest! {
        #[test]
        fn any_bytes_have_columns_or_none(bytes in proptest::collection::vec(prop_oneof![0..30u8, any::<u8>()], 0..40)) {
            prop_assert!(completed_from(&bytes, &bytes).len() <= 1 + bytes.len() * bytes.len());
        }
    }
}
