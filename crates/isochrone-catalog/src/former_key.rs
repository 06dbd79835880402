//! Tables that have lost their primary key without a rewrite (ADR 112).
//!
//! Such a table has *opaque row ids*. Its row id is a `bytea`, which keys hold as it is. So each old row has
//! its old key as its id, and stays where it is, as do its index entries.
//!
//!     row id = the former key | 03 number (7 bytes) | 04 hash (8 bytes)
//!
//! Invariants
//!   OID1  No opaque row id is a prefix of another: a former key has no NULL, so it begins with 01 or FE.
//!   OID2  A row's value has all columns of the former key that the table still has, or else its id is that
//!         key and has them. Every write stores all columns, and no write changes an id.

use isochrone_base::row::columns;
use isochrone_types::key::decode_key;
use isochrone_types::{Datum, Error, Type};

use crate::descriptor::TableDescriptor;
use crate::rows::key_loses;

/// The 8 bytes of a new row's id are those of this plus a number from the table's sequence.
pub const NUMBERED: i64 = 3 << 56;
const DERIVED: u8 = 4;

/// A column of the former key.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Part {
    /// The id of the column; 0 if old rows have that in their values too.
    pub column: u32,
    /// The type of its key encoding, which outlasts the column.
    pub ty: Type,
    /// DESC.
    pub descending: bool,
}

/// What a table must remember of its present primary key in order to drop it.
pub fn parts_of(table: &TableDescriptor) -> Result<Vec<Part>, Error> {
    let part = |(n, &(id, descending)): (usize, &(u32, bool))| -> Result<Part, Error> {
        let ty = table.column(id).ok_or_else(|| Error::internal("a key column is missing"))?.ty;
        let is_only_in_key = table.primary.collator(n).is_none() && !key_loses(ty);
        let column = if is_only_in_key { id } else { 0 };
        Ok(Part { column, ty: table.primary.stored_type(n, ty), descending })
    };
    table.primary.columns.iter().enumerate().map(part).collect()
}

/// The opaque row id for a number from the table's sequence.
pub fn numbered(number: i64) -> Datum {
    Datum::bytes((NUMBERED | number).to_be_bytes())
}

/// The inverse. `None` for other values.
pub fn number_of(id: &Datum) -> Option<i64> {
    let Datum::Bytes(bytes) = id else { return None };
    let id = i64::from_be_bytes(bytes[..].try_into().ok()?);
    (id >> 56 == NUMBERED >> 56).then_some(id ^ NUMBERED)
}

/// An opaque row id that no sequence gives.
pub fn derived(hash: u64) -> Datum {
    Datum::bytes([&[DERIVED][..], &hash.to_be_bytes()[..]].concat())
}

/// Reads columns of the former key from the ids of rows that have not been written since.
#[derive(Clone, Debug, Default)]
pub struct Decoder {
    /// Up to the last wanted one, each with its place in the decoded row.
    parts: Vec<(Part, Option<usize>)>,
}

impl Decoder {
    /// `place` says where the column with an id goes, if it is wanted.
    pub fn new(table: &TableDescriptor, place: impl Fn(u32) -> Option<usize>) -> Decoder {
        Decoder::trimmed(table.primary.former_key.iter().map(|part| (*part, place(part.column))).collect())
    }

    fn trimmed(mut parts: Vec<(Part, Option<usize>)>) -> Decoder {
        parts.truncate(parts.iter().rposition(|(_, to)| to.is_some()).map_or(0, |last| last + 1));
        Decoder { parts }
    }

    /// The same for some of its places.
    pub fn only(&self, wanted: impl Fn(usize) -> bool) -> Decoder {
        Decoder::trimmed(self.parts.iter().map(|(part, to)| (*part, to.filter(|to| wanted(*to)))).collect())
    }

    /// Types and directions of the key up to the column that goes to this place, if one does.
    pub fn parts_until(&self, place: usize) -> Option<Vec<(Type, bool)>> {
        let last = self.parts.iter().position(|(_, to)| *to == Some(place))?;
        Some(self.parts[..=last].iter().map(|(part, _)| (part.ty, part.descending)).collect())
    }

    /// Sets the wanted columns, unless the row's value has them (OID2).
    #[inline]
    pub fn complete(&self, mut id: &[u8], value: &[u8], row: &mut [Datum]) -> Result<(), Error> {
        let Some(last) = self.parts.last().map(|(part, _)| u64::from(part.column)) else { return Ok(()) };
        if columns(value).map(|(column, _)| column).find(|column| *column >= last) == Some(last) {
            return Ok(());
        }
        for (part, to) in &self.parts {
            let datum = decode_key(&part.ty, part.descending, &mut id)?;
            if let Some(to) = to {
                row[*to] = datum;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::codec::{Descriptor, decode, encode_table};
    use crate::descriptor::{ColumnDescriptor, IndexDescriptor, ROW_ID, ROW_ID_COLUMN};
    use crate::rows::RowCodec;

    #[test]
    fn an_old_row_keeps_its_key_and_a_written_one_has_its_own_values() {
        let column = |id: u32, ty| ColumnDescriptor::new(id, format!("c{id}"), ty);
        let old = Arc::new(TableDescriptor {
            columns: vec![column(1, Type::Text), column(2, Type::Float8), column(3, Type::Int4)],
            primary: IndexDescriptor {
                columns: vec![(3, true), (2, false), (1, false)],
                ..Default::default()
            },
            ..Default::default()
        });
        let mut new = TableDescriptor::clone(&old);
        let id = ColumnDescriptor::new(ROW_ID_COLUMN, ROW_ID.to_owned(), Type::Bytea);
        new.columns.push(ColumnDescriptor { hidden: true, ..id });
        (new.primary.columns, new.primary.former_key) =
            (vec![(ROW_ID_COLUMN, false)], parts_of(&old).unwrap());
        assert_eq!(decode(encode_table(&new).into()).unwrap(), Descriptor::Table(new.clone()));

        let (before, after) = (RowCodec::new(&old).unwrap(), RowCodec::new(&Arc::new(new)).unwrap());
        let first = [Datum::text("a"), Datum::Float8(1.5), Datum::Int4(7)];
        let key = before.key(&first).unwrap();
        let mut row = after.decode(&key, &before.value(&first).unwrap()).unwrap();
        assert_eq!((&row[..3], &after.key(&row).unwrap()), (&first[..], &key));
        (row[0], row[2]) = (Datum::Null, Datum::Int4(8));
        assert_eq!(after.decode(&key, &after.value(&row).unwrap()).unwrap(), row);
        assert_eq!([&row[3], &numbered(9), &derived(9)].map(number_of), [None, Some(9), None]);
    }
}
