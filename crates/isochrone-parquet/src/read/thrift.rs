//! Thrift's compact protocol, read in place: nothing is allocated, and nesting is bounded.

use isochrone_types::Error;

use super::damaged;

/// Parquet's own structures nest half as deep.
const DEPTH_MAX: usize = 16;

const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I16: u8 = 4;
const I64: u8 = 6;
const DOUBLE: u8 = 7;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const SET: u8 = 10;
const MAP: u8 = 11;
const STRUCT: u8 = 12;
const UUID: u8 = 13;

fn malformed() -> Error {
    damaged("its metadata is malformed")
}

/// Takes so many bytes from the front.
pub(super) fn take<'a>(input: &mut &'a [u8], length: u64) -> Result<&'a [u8], Error> {
    usize::try_from(length).ok().and_then(|length| input.split_off(..length)).ok_or_else(malformed)
}

pub(super) fn varint(input: &mut &[u8]) -> Result<u64, Error> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(input, 1)?[0];
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(malformed())
}

pub(super) fn zigzag(input: &mut &[u8]) -> Result<i64, Error> {
    varint(input).map(|number| (number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

/// The id and the type of the field that follows the one with the id `last`; `None` at the end.
fn field_header(input: &mut &[u8], last: i64) -> Result<Option<(i64, u8)>, Error> {
    Ok(match take(input, 1)?[0] {
        0 => None,
        kind @ ..16 => Some((zigzag(input)?, kind)),
        byte => Some((last.saturating_add((byte >> 4).into()), byte & 15)),
    })
}

/// The length of a list, and the type of its elements.
fn list_header(input: &mut &[u8]) -> Result<(u64, u8), Error> {
    let byte = take(input, 1)?[0];
    Ok((if byte >> 4 == 15 { varint(input)? } else { (byte >> 4).into() }, byte & 15))
}

/// Outside a field's header, a Boolean takes a byte. So every element takes at least one.
fn skip_element(input: &mut &[u8], kind: u8, depth: usize) -> Result<(), Error> {
    skip(input, if matches!(kind, TRUE | FALSE) { BYTE } else { kind }, depth)
}

fn skip(input: &mut &[u8], kind: u8, depth: usize) -> Result<(), Error> {
    match kind {
        _ if depth > DEPTH_MAX => Err(malformed()),
        TRUE | FALSE => Ok(()),
        BYTE => take(input, 1).map(drop),
        I16..=I64 => varint(input).map(drop),
        DOUBLE => take(input, 8).map(drop),
        UUID => take(input, 16).map(drop),
        BINARY => varint(input).and_then(|length| take(input, length)).map(drop),
        LIST | SET => {
            let (length, kind) = list_header(input)?;
            (0..length).try_for_each(|_| skip_element(input, kind, depth + 1))
        }
        MAP => {
            let length = varint(input)?;
            let kinds = take(input, length.min(1))?.first().map_or([0; 2], |byte| [byte >> 4, byte & 15]);
            (0..length).flat_map(|_| kinds).try_for_each(|kind| skip_element(input, kind, depth + 1))
        }
        STRUCT => {
            while let Some((_, kind)) = field_header(input, 0)? {
                skip(input, kind, depth + 1)?;
            }
            Ok(())
        }
        _ => Err(malformed()),
    }
}

/// The bytes of a structure or a union. Its fields are searched by id.
#[derive(Clone, Copy)]
pub(super) struct Struct<'a>(&'a [u8]);

impl<'a> Struct<'a> {
    /// Takes one from the front.
    pub fn take(input: &mut &'a [u8]) -> Result<Struct<'a>, Error> {
        let all = *input;
        skip(input, STRUCT, 0)?;
        Ok(Struct(&all[..all.len() - input.len()]))
    }

    /// The type of a field, and the bytes from its value on.
    fn find(self, wanted: i64) -> Result<Option<(u8, &'a [u8])>, Error> {
        let (mut input, mut last) = (self.0, 0);
        while let Some((id, kind)) = field_header(&mut input, last)? {
            if id == wanted {
                return Ok(Some((kind, input)));
            }
            skip(&mut input, kind, 0)?;
            last = id;
        }
        Ok(None)
    }

    /// A number, a member of an enumeration, or a Boolean as 0 or 1.
    pub fn number(self, id: i64) -> Result<Option<i64>, Error> {
        let number = |(kind, mut input): (u8, &[u8])| match kind {
            TRUE | FALSE => Ok((kind == TRUE).into()),
            I16..=I64 => zigzag(&mut input),
            _ => Err(malformed()),
        };
        self.find(id)?.map(number).transpose()
    }

    /// A number that is required, and not negative.
    pub fn size<T: TryFrom<u64>>(self, id: i64) -> Result<T, Error> {
        let number = self.number(id)?.and_then(|number| u64::try_from(number).ok());
        number.and_then(|number| number.try_into().ok()).ok_or_else(malformed)
    }

    pub fn text(self, id: i64) -> Result<Option<&'a str>, Error> {
        match self.find(id)? {
            None => Ok(None),
            Some((BINARY, mut input)) => {
                let length = varint(&mut input)?;
                str::from_utf8(take(&mut input, length)?).map(Some).map_err(|_| malformed())
            }
            Some(_) => Err(malformed()),
        }
    }

    pub fn optional(self, id: i64) -> Result<Option<Struct<'a>>, Error> {
        match self.find(id)? {
            None => Ok(None),
            Some((STRUCT, mut input)) => Struct::take(&mut input).map(Some),
            Some(_) => Err(malformed()),
        }
    }

    pub fn required(self, id: i64) -> Result<Struct<'a>, Error> {
        self.optional(id)?.ok_or_else(malformed)
    }

    /// Of a union: the id and the value of its member.
    pub fn member(self) -> Result<(i64, Struct<'a>), Error> {
        let (id, _) = field_header(&mut { self.0 }, 0)?.ok_or_else(malformed)?;
        Ok((id, self.required(id)?))
    }

    /// The length of a required list of structures, and the bytes from its first element to the end of `self`.
    pub fn list(self, id: i64) -> Result<(u64, &'a [u8]), Error> {
        let Some((LIST, mut input)) = self.find(id)? else { return Err(malformed()) };
        match list_header(&mut input)? {
            (length @ 0, _) | (length, STRUCT) => Ok((length, input)),
            _ => Err(malformed()),
        }
    }

    pub fn len(self) -> usize {
        self.0.len()
    }
}
