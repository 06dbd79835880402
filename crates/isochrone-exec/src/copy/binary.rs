//! The binary format of COPY. Numbers are big-endian.
//!
//!     signature (11 bytes), flags (4), length of the extension (4), extension
//!     each row: number of fields (2); each field: length (4; -1 is NULL), bytes
//!     -1 (2)
//!
//! Nothing is allocated by a declared length. Failure: 22P04; 54000 for a row over [`LINE_BYTES_MAX`].

use isochrone_types::binary::write_binary;
use isochrone_types::{Datum, Error, Settings, SqlState, Type};

use super::{CopyReader, Fields, LINE_BYTES_MAX, bad_format};

pub(super) const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
pub(super) const TRAILER: &[u8] = b"\xff\xff";
const SIGNATURE_BYTES: usize = 11;

/// The end of the field whose length stands at `at`, and whether it is NULL; `None` until all of it is there.
fn field(bytes: &[u8], at: usize) -> Result<Option<(usize, bool)>, Error> {
    let Some(length) = bytes.get(at..).and_then(|rest| rest.first_chunk()) else { return Ok(None) };
    let length = i32::from_be_bytes(*length);
    if length < -1 {
        return Err(bad_format("invalid field size"));
    }
    let end = at + 4 + length.max(0) as usize;
    if end > LINE_BYTES_MAX {
        let text = format!("a row of COPY is longer than {LINE_BYTES_MAX} bytes");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    Ok((end <= bytes.len()).then_some((end, length < 0)))
}

impl CopyReader {
    pub(super) fn next_binary(&mut self, finished: bool, fields: &mut Fields) -> Result<bool, Error> {
        let incomplete = || if finished { Err(bad_format("unexpected EOF in COPY data")) } else { Ok(false) };
        if !self.begun {
            let Some(header) = self.buf.get(..HEADER.len()) else { return incomplete() };
            if !header.starts_with(&HEADER[..SIGNATURE_BYTES]) {
                return Err(bad_format("COPY file signature not recognized"));
            }
            if header[SIGNATURE_BYTES..][..2] != [0, 0] {
                return Err(bad_format("unrecognized critical flags in COPY file header"));
            }
            let Some((end, _)) = field(&self.buf, SIGNATURE_BYTES + 4)? else { return incomplete() };
            (self.at, self.begun) = (end, true);
        }
        let rest = &self.buf[self.at..];
        // The trailer is never taken, so that whatever follows it is noticed.
        let count = match *rest {
            [] | [0xff, 0xff] => return Ok(false),
            [_] => return incomplete(),
            [0xff, 0xff, ..] => return Err(bad_format("received copy data after EOF marker")),
            [high, low, ..] => usize::from(u16::from_be_bytes([high, low])),
        };
        // `fields` keeps the whole fields of a row that has not arrived in full.
        if self.scanned == 0 {
            fields.bytes.clear();
            fields.ends.clear();
            self.scanned = 2;
        }
        while fields.len() < count {
            let Some((end, null)) = field(rest, self.scanned)? else { return incomplete() };
            fields.bytes.extend_from_slice(&rest[self.scanned + 4..end]);
            fields.ends.push((fields.bytes.len(), null));
            self.scanned = end;
        }
        self.at += std::mem::take(&mut self.scanned);
        self.line += 1;
        Ok(true)
    }
}

pub(super) fn write_row(
    row: &[Datum],
    types: &[Type],
    settings: &Settings,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    out.extend_from_slice(&(row.len() as u16).to_be_bytes());
    for (datum, ty) in row.iter().zip(types) {
        let at = out.len();
        out.extend_from_slice(&(-1i32).to_be_bytes());
        if !datum.is_null() {
            write_binary(datum, ty, settings, out)?;
            let length = (out.len() - at - 4) as u32;
            out[at..at + 4].copy_from_slice(&length.to_be_bytes());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::CopyOptions;

    fn read(data: &[u8], piece: usize) -> Result<String, Error> {
        let mut reader = CopyReader::new(CopyOptions { binary: true, ..CopyOptions::default() });
        let (mut fields, mut out) = (Fields::default(), String::new());
        for chunk in data.chunks(piece).chain([&[][..]]) {
            reader.feed(chunk);
            while reader.next(chunk.is_empty(), &mut fields)? {
                out += &format!("{:?}", (0..fields.len()).map(|i| fields.bytes(i)).collect::<Vec<_>>());
            }
        }
        Ok(out)
    }

    #[test]
    fn rows_in_pieces_of_any_size() {
        let mut row = Vec::new();
        write_row(&[Datum::Int2(7), Datum::Null], &[Type::Int2; 2], &Settings::default(), &mut row).unwrap();
        assert_eq!(row, b"\0\x02\0\0\0\x02\0\x07\xff\xff\xff\xff");
        let data = [HEADER, &row, &row, TRAILER].concat();
        for piece in 1..=data.len() {
            assert_eq!(read(&data, piece).unwrap(), "[Some([0, 7]), None]".repeat(2));
        }
        let code = |data: &[&[u8]]| read(&data.concat(), 3).unwrap_err().sqlstate.code();
        for cut in 1..row.len() {
            assert_eq!(code(&[HEADER, &row[..cut]]), "22P04");
        }
        assert_eq!([code(&[]), code(&[&data, b"x"]), code(&[&data[1..]])], ["22P04"; 3]);
        assert_eq!(code(&[HEADER, b"\0\x01\x7f\0\0\0"]), "54000");
    }
}
