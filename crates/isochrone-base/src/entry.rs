//! The value of an entry of a secondary index.
//!
//!     value = [00 length included] primary
//!
//! `primary` is the key of the entry's row without its table's prefix, and never begins with a zero. `included` is a
//! row ([`crate::row`]) of the index's INCLUDE columns.

use crate::varint;

const INCLUDES: u8 = 0;

/// The value of an entry with included columns.
pub fn with_included(included: &[u8], primary: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(included.len() + primary.len() + 4);
    value.push(INCLUDES);
    varint::write(included.len() as u64, |byte| value.push(byte));
    value.extend_from_slice(included);
    value.extend_from_slice(primary);
    value
}

/// The included columns, which may be empty, and the primary key. A damaged value leads to no row.
#[inline]
pub fn split(value: &[u8]) -> (&[u8], &[u8]) {
    let [INCLUDES, rest @ ..] = value else { return (&[], value) };
    let parts = varint::split(rest).and_then(|(length, rest)| rest.split_at_checked(length.try_into().ok()?));
    parts.unwrap_or((&[], value))
}

/// The key of the entry's row, in the table with this prefix.
#[inline]
pub fn row_key(table: &[u8], value: &[u8]) -> crate::Key {
    [table, split(value).1].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_leads_to_its_row_with_or_without_included_columns() {
        let value = with_included(&[7; 300], &[1, 0, 5]);
        assert_eq!(split(&value), (&[7; 300][..], &[1, 0, 5][..]));
        assert_eq!([row_key(b"t", &value), row_key(b"t", &[1, 0, 5])], [b"t\x01\x00\x05"; 2]);
        assert_eq!(split(&value[..99]), (&[][..], &value[..99]));
    }
}
