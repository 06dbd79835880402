//! The large columns of a table's row lie apart from it, and its versions share them (ADR 104).
//!
//!     d key      ts 03 places | id=7 doc=omitted hits=2 ─┐
//!     h key ts   ts 03 places | id=7 doc=omitted hits=1 ─┴──▶ o key id 0, o key id 1 ..
//!
//! The columns that one version brings are one value of [`super::overflow`], and each has its place in that.
//!
//! Invariants
//!   LC1  A reader gets every column that it asks for. Whether it gets others depends on the replica.
//!   LC2  A value of large columns stays until the last version that has a place in it is collected. Those
//!        versions follow each other, and each but the last notes that it has passed the value on.

use std::ops::Range;

use isochrone_base::codec::{self, DecodeError, put_u64};
use isochrone_base::row::{self, ColumnSet, tag};
use isochrone_base::{Bytes, Timestamp, bank, varint};

use super::overflow::{Assembled, Overflow, PART_BYTES};
use super::{StoredValue, read};
use crate::{Error, Reader, Result, WriteBatch};

/// A longer value of a column lies apart.
pub const COLUMN_BYTES_MAX: usize = 8 << 10;

/// May this write have large columns, or omit some? All others are stored as they are.
#[inline]
pub(super) fn concerns(key: &[u8], value: &[u8]) -> bool {
    value.len() > COLUMN_BYTES_MAX && row::is_row_key(key) || row::is_partial(key, value)
}

/// Where the value of a large column is.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Place {
    column: u64,
    value: Overflow,
    bytes: Range<u64>,
    /// In the history: the next version has a place in this value too.
    is_passed_on: bool,
}

/// A partial row, and the places of the columns that it omits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Divided {
    places: Vec<Place>,
    row: Bytes,
}

impl Divided {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.row.len() + 24 * self.places.len());
        put_u64(&mut out, self.places.len() as u64);
        for Place { column, value, bytes, is_passed_on } in &self.places {
            let numbers = [*column, value.id.0, value.bytes, bytes.start, bytes.end, (*is_passed_on).into()];
            numbers.into_iter().for_each(|number| put_u64(&mut out, number));
        }
        out.extend_from_slice(&self.row);
        out
    }

    pub fn decode(bytes: Bytes) -> std::result::Result<Divided, DecodeError> {
        let mut r = codec::Reader::new(bytes);
        let mut places = Vec::new();
        for _ in 0..r.count(6)? {
            let (column, value) = (r.u64()?, Overflow { id: Timestamp(r.u64()?), bytes: r.u64()? });
            let (bytes, is_passed_on) = (r.u64()?..r.u64()?, r.u64()? != 0);
            if bytes.is_empty() || bytes.end > value.bytes {
                return Err(DecodeError::Invalid("place of a large column"));
            }
            places.push(Place { column, value, bytes, is_passed_on });
        }
        Ok(Divided { places, row: r.take(r.remaining())? })
    }

    fn place_of(&self, column: u64) -> Option<&Place> {
        self.places.iter().find(|place| place.column == column)
    }

    /// The bytes of its row with these columns.
    pub fn bytes_with(&self, wanted: ColumnSet) -> usize {
        let places = self.places.iter().filter(|place| wanted.contains(place.column));
        let lengths = places.map(|place| (place.bytes.end - place.bytes.start) as usize);
        lengths.fold(self.row.len(), usize::saturating_add)
    }

    /// The row with these columns (LC1). `None`: parts are missing.
    pub fn read<R: Reader + ?Sized>(
        &self,
        reader: &R,
        key: &[u8],
        wanted: ColumnSet,
    ) -> Result<Option<Bytes>> {
        if self.bytes_with(wanted) == self.row.len() {
            return Ok(Some(self.row.clone()));
        }
        let (mut out, mut is_there) = (Assembled::with_capacity(reader, self.bytes_with(wanted))?, true);
        row::complete(&self.row, &mut out.bytes, |column, out| -> Result<bool> {
            let Some(place) = self.place_of(column).filter(|_| wanted.contains(column)) else {
                return Ok(false);
            };
            is_there &= place.value.append(&|part| reader.get(part), key, place.bytes.clone(), out)?;
            Ok(true)
        })?;
        Ok(is_there.then(|| Bytes::from_owner(out)))
    }

    /// Its form in the history, when this version replaces it (LC2).
    pub fn superseded_by(mut self, next: &StoredValue) -> Divided {
        for place in &mut self.places {
            place.is_passed_on = matches!(next, StoredValue::Divided(next, _) if next.has_place_in(place.value))
                && !bank::has("shared-column-is-collected");
        }
        self
    }

    /// Has it a value that no later version has?
    pub fn owns_a_value(&self) -> bool {
        self.places.iter().any(|place| !place.is_passed_on)
    }

    fn has_place_in(&self, value: Overflow) -> bool {
        self.places.iter().any(|place| place.value == value)
    }

    /// Removes the values that no later version has. Returns the bytes of its columns in them.
    pub fn delete(&self, batch: &mut WriteBatch, key: &[u8]) -> u64 {
        let own = self.places.iter().filter(|place| !place.is_passed_on);
        own.inspect(|place| place.value.delete(batch, key))
            .map(|place| place.bytes.end - place.bytes.start)
            .sum()
    }
}

/// A row that is being written, without its large columns.
struct Outline {
    row: Vec<u8>,
    /// Where they are in what was written.
    large: Vec<(u64, Range<u64>)>,
}

impl Outline {
    /// Of a value of this length, whose bytes `read` appends. `None`: it is no row.
    fn of(
        length: u64,
        column_bytes_max: usize,
        mut read: impl FnMut(Range<u64>, &mut Vec<u8>) -> Result<()>,
    ) -> Result<Option<Outline>> {
        let (mut row, mut large, mut header, mut at) = (Vec::new(), Vec::new(), Vec::new(), 1);
        read(0..length.min(1), &mut row)?;
        if !matches!(row[..], [row::WHOLE | row::PARTIAL]) {
            return Ok(None);
        }
        while at < length {
            header.clear();
            read(at..length.min(at + row::HEADER_BYTES_MAX as u64), &mut header)?;
            let Some((column, value)) = varint::split(&header) else { return Ok(None) };
            let start = at + (header.len() - value.len()) as u64;
            let Some(bytes) = row::value_length(value).filter(|bytes| *bytes as u64 <= length - start) else {
                return Ok(None);
            };
            varint::write(column, |byte| row.push(byte));
            // What is put together again must be what was written.
            let is_regular = (start - at) as usize == varint_length(column)
                && large.last().is_none_or(|(last, _)| *last < column)
                && (value[0] != tag::OMITTED || row[0] == row::PARTIAL);
            if !is_regular {
                return Ok(None);
            }
            at = start + bytes as u64;
            match bytes > column_bytes_max {
                true => {
                    row.push(tag::OMITTED);
                    large.push((column, start..at));
                }
                false => read(start..at, &mut row)?,
            }
        }
        Ok(Some(Outline { row, large }))
    }

    fn is_partial(&self) -> bool {
        self.row[0] == row::PARTIAL
    }

    /// Is a whole row better stored as it is? So it is if it has no large column, or very many small ones.
    fn is_pointless(&self) -> bool {
        !self.is_partial() && (self.large.is_empty() || self.row.len() > PART_BYTES)
    }

    /// The version that has these places for its own large columns, and takes the others from the one before.
    fn finish<R: Reader + ?Sized>(
        self,
        mut places: Vec<Place>,
        Replaced { reader, key, value, writer }: Replaced<'_, R>,
    ) -> Result<StoredValue> {
        let (mut out, mut whole) = (Vec::with_capacity(self.row.len()), None);
        row::complete(&self.row, &mut out, |column, out| -> Result<bool> {
            if self.large.iter().any(|(own, _)| *own == column) {
                return Ok(false);
            }
            if let Some(StoredValue::Divided(before, _)) = value
                && let Some(place) = before.place_of(column)
            {
                places.push(place.clone());
                return Ok(false);
            }
            // The reader's replica had this column apart, and this one has not.
            if whole.is_none() {
                let before = value.map(|value| read::value_of(reader, key, value.clone(), ColumnSet::NONE));
                whole = before.transpose()?.flatten();
            }
            let kept = whole.as_ref().and_then(|whole| row::column(whole, column));
            out.extend_from_slice(kept.ok_or_else(|| {
                Error::Corruption(format!(
                    "key {key:02x?} is to keep column {column}, which it does not have"
                ))
            })?);
            Ok(true)
        })?;
        Ok(match places.is_empty() {
            true => StoredValue::Value(out.into(), writer),
            false => StoredValue::Divided(Box::new(Divided { places, row: out.into() }), writer),
        })
    }
}

fn varint_length(number: u64) -> usize {
    let mut length = 0;
    varint::write(number, |_| length += 1);
    length
}

fn outline_of(value: &[u8], column_bytes_max: usize) -> Result<Option<Outline>> {
    Outline::of(value.len() as u64, column_bytes_max, |bytes, out| {
        out.extend_from_slice(&value[bytes.start as usize..bytes.end as usize]);
        Ok(())
    })
}

/// The newest version of a key, which a write is about to replace.
pub(super) struct Replaced<'a, R: ?Sized> {
    pub reader: &'a R,
    pub key: &'a [u8],
    pub value: Option<&'a StoredValue>,
    /// Of the new version.
    pub writer: u64,
}

/// The columns that a new version brings. They are to be written as the value with its timestamp.
pub(super) type Brought = Option<(Overflow, Bytes)>;

impl<R: Reader + ?Sized> Replaced<'_, R> {
    /// The version at `ts` with this value, whose large columns go apart if `may_divide`. `None`: it is partial,
    /// and there is nothing to replace.
    pub fn by(
        self,
        value: &Bytes,
        ts: Timestamp,
        may_divide: bool,
    ) -> Result<(Option<StoredValue>, Brought)> {
        let outline = outline_of(value, if may_divide { COLUMN_BYTES_MAX } else { usize::MAX })?;
        let Some(outline) = outline.filter(|outline| !outline.is_pointless()) else {
            return Ok((Some(StoredValue::Value(value.clone(), self.writer)), None));
        };
        if self.value.is_none() && row::is_partial(self.key, value) {
            return Ok((None, None));
        }
        let (mut places, mut new) = (Vec::new(), Vec::new());
        for (column, bytes) in &outline.large {
            let bytes = value.slice(bytes.start as usize..bytes.end as usize);
            match self.place_with(*column, &bytes)? {
                Some(place) => places.push(place),
                None => new.push((*column, bytes)),
            }
        }
        let brought = Overflow { id: ts, bytes: new.iter().map(|(_, bytes)| bytes.len() as u64).sum() };
        let mut end = 0;
        places.extend(new.iter().map(|(column, bytes)| {
            end += bytes.len() as u64;
            Place {
                column: *column,
                value: brought,
                bytes: end - bytes.len() as u64..end,
                is_passed_on: false,
            }
        }));
        let bytes = match &new[..] {
            [] => None,
            [(_, only)] => Some(only.clone()),
            several => Some(Vec::from_iter(several.iter().map(|(_, bytes)| &bytes[..])).concat().into()),
        };
        Ok((Some(outline.finish(places, self)?), bytes.map(|bytes| (brought, bytes))))
    }

    /// The place of a column, if it has these bytes already.
    fn place_with(&self, column: u64, bytes: &[u8]) -> Result<Option<Place>> {
        let Some(StoredValue::Divided(before, _)) = self.value else { return Ok(None) };
        let is_as_long = |place: &&Place| place.bytes.end - place.bytes.start == bytes.len() as u64;
        let Some(place) = before.place_of(column).filter(is_as_long) else { return Ok(None) };
        let mut stored = Vec::with_capacity(PART_BYTES.min(bytes.len()));
        for (start, some) in (place.bytes.start..).step_by(PART_BYTES).zip(bytes.chunks(PART_BYTES)) {
            stored.clear();
            let at = start..start + some.len() as u64;
            if !place.value.append(&|part| self.reader.get(part), self.key, at, &mut stored)?
                || stored != some
            {
                return Ok(None);
            }
        }
        Ok(Some(place.clone()))
    }

    /// As [`Replaced::by`], for a value whose parts are written already. Its large columns stay where they are.
    /// Also says whether the version needs those parts.
    pub fn by_parts(self, parts: Overflow, may_divide: bool) -> Result<(Option<StoredValue>, bool)> {
        let (reader, key, whole) = (self.reader, self.key, Some(StoredValue::Overflow(parts, self.writer)));
        // Most columns lie in the same part as the one before.
        let last = std::cell::RefCell::new((Vec::new(), None));
        let get = |part: &[u8]| {
            let last = &mut *last.borrow_mut();
            if last.0 != part {
                *last = (part.to_vec(), reader.get(part)?);
            }
            Ok(last.1.clone())
        };
        let read = |bytes, out: &mut Vec<u8>| {
            parts.append(&get, key, bytes, out)?.then_some(()).ok_or_else(|| read::lost(key))
        };
        let mut form = Vec::new();
        row::is_row_key(key).then(|| read(0..1, &mut form)).transpose()?;
        if form != [row::PARTIAL] && !(may_divide && form == [row::WHOLE]) {
            return Ok((whole, true));
        }
        let outline = Outline::of(parts.bytes, if may_divide { COLUMN_BYTES_MAX } else { usize::MAX }, read)?;
        let Some(outline) = outline.filter(|outline| !outline.is_pointless()) else {
            return Ok((whole, true));
        };
        if self.value.is_none() && outline.is_partial() {
            return Ok((None, false));
        }
        let place = |(column, bytes)| Place { column, value: parts, bytes, is_passed_on: false };
        let places = Vec::from_iter(outline.large.iter().cloned().map(place));
        let needs_parts = !places.is_empty();
        Ok((Some(outline.finish(places, self)?), needs_parts))
    }
}

/// A reader that also shows what a batch has written to single keys.
pub(super) struct WithBatch<'a, R: ?Sized>(pub &'a WriteBatch, pub &'a R);

impl<R: Reader + ?Sized> Reader for WithBatch<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(key).map_or_else(|| self.1.get(key), Ok)
    }

    fn scan(&self, range: &isochrone_base::KeyRange, reverse: bool) -> crate::ScanIter {
        self.1.scan(range, reverse)
    }
}
