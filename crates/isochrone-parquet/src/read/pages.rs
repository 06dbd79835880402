//! The pages of one column chunk: checked, charged (PRQ2) and decompressed before the decoder sees them.

use std::io::Read;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use isochrone_base::memory::Account;
use isochrone_base::sync::lock;
use isochrone_types::Error;
use parquet::basic::{Encoding, Type as Physical};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::errors::ParquetError;

use super::schema::Leaf;
use super::thrift::Struct;
use super::{Spool, damaged, encodings};

/// A page's header is looked for in so many bytes, and then in so many: its statistics can be long.
const HEADER_BYTES: [usize; 2] = [1 << 10, 1 << 20];
/// What a decoded value takes at most, with its levels.
const VALUE_BYTES: usize = 40;
/// The same for a number in a dictionary.
const NUMBER_BYTES: usize = 12;

const DATA_PAGE: u8 = 0;
const DICTIONARY_PAGE: u8 = 2;
const DATA_PAGE_V2: u8 = 3;

/// The memory of the pages of all columns.
pub(super) struct Ledger {
    pub account: Account,
    /// The bytes of the pages that have been passed. The values of the batch at hand may still refer to them.
    pub passed: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Codec {
    None,
    Snappy,
    Gzip,
    Zstd,
}

pub(super) struct Pages {
    spool: Arc<Spool>,
    ledger: Arc<Mutex<Ledger>>,
    leaf: Leaf,
    codec: Codec,
    /// The bytes of the chunk that are left.
    rest: Range<usize>,
    values_left: u64,
    has_dictionary: bool,
    /// What was charged for the last data page.
    held: usize,
}

fn encoding(number: u8) -> Result<Encoding, Error> {
    Ok(match number {
        0 => Encoding::PLAIN,
        2 | 8 => Encoding::RLE_DICTIONARY,
        3 => Encoding::RLE,
        5 => Encoding::DELTA_BINARY_PACKED,
        6 => Encoding::DELTA_LENGTH_BYTE_ARRAY,
        7 => Encoding::DELTA_BYTE_ARRAY,
        9 => Encoding::BYTE_STREAM_SPLIT,
        _ => return Err(Error::unsupported(format!("the Parquet encoding {number}"))),
    })
}

impl Codec {
    fn numbered(number: u8) -> Result<Codec, Error> {
        let name = match number {
            0 => return Ok(Codec::None),
            1 => return Ok(Codec::Snappy),
            2 => return Ok(Codec::Gzip),
            6 => return Ok(Codec::Zstd),
            3 => "LZO",
            4 => "Brotli",
            5 | 7 => "LZ4",
            _ => "an unknown codec",
        };
        Err(Error::unsupported(format!("Parquet compressed with {name}"))
            .with_hint("Use snappy, gzip or zstd."))
    }

    /// Says whether the input was sound, and has filled `out` exactly.
    fn expand(self, input: &[u8], out: &mut [u8]) -> bool {
        let length = out.len();
        match self {
            _ if length == 0 => true,
            Codec::None if input.len() != length => false,
            Codec::None => {
                out.copy_from_slice(input);
                true
            }
            Codec::Snappy => snap::raw::Decoder::new().decompress(input, out).is_ok_and(|n| n == length),
            Codec::Zstd => zstd::bulk::decompress_to_buffer(input, out).is_ok_and(|n| n == length),
            Codec::Gzip => {
                let mut decoder = flate2::bufread::MultiGzDecoder::new(input);
                decoder.read_exact(out).is_ok() && decoder.read(&mut [0]).is_ok_and(|more| more == 0)
            }
        }
    }
}

impl Pages {
    /// For a `ColumnChunk` of the footer.
    pub fn new(
        chunk: Struct,
        leaf: Leaf,
        spool: Arc<Spool>,
        ledger: Arc<Mutex<Ledger>>,
    ) -> Result<Pages, Error> {
        if chunk.text(1)?.is_some_and(|path| !path.is_empty()) {
            return Err(Error::unsupported("a Parquet column that lies in another file"));
        } else if chunk.optional(8)?.is_some() {
            return Err(Error::unsupported("encrypted Parquet"));
        }
        let meta = chunk.required(3)?;
        let data: usize = meta.size(9)?;
        // Some writers give 0 for a dictionary that is not there.
        let dictionary = meta.number(11)?.and_then(|at| usize::try_from(at).ok()).filter(|at| *at > 0);
        let start = dictionary.map_or(data, |at| at.min(data));
        let end = start.checked_add(meta.size(7)?).filter(|end| *end <= spool.len());
        Ok(Pages {
            rest: start..end.ok_or_else(|| damaged("a column lies beyond its end"))?,
            codec: Codec::numbered(meta.size(4)?)?,
            values_left: meta.size(5)?,
            spool,
            ledger,
            leaf,
            has_dictionary: false,
            held: 0,
        })
    }

    fn charge(&self, bytes: usize) -> Result<usize, Error> {
        lock(&self.ledger).account.grow(bytes)?;
        Ok(bytes)
    }

    /// Bytes that begin with the next header.
    fn header_bytes(&self) -> Result<Vec<u8>, Error> {
        let [short, long] = HEADER_BYTES.map(|bytes| bytes.min(self.rest.len()));
        let bytes = self.spool.read(self.rest.start, short)?;
        if Struct::take(&mut &bytes[..]).is_ok() { Ok(bytes) } else { self.spool.read(self.rest.start, long) }
    }

    /// The content of a page, which stays charged. Its first `plain` bytes are not compressed.
    fn content(&mut self, header: Struct, plain: usize, codec: Codec) -> Result<Bytes, Error> {
        let [length, stored] = [header.size::<u32>(2)? as usize, header.size::<u32>(3)? as usize];
        let start = self.rest.start + header.len();
        if start + stored > self.rest.end || plain > length.min(stored) {
            return Err(damaged("a page lies beyond its column"));
        }
        self.rest.start = start + stored;
        self.charge(stored + length)?;
        let input = self.spool.read(start, stored)?;
        if header.number(4)?.is_some_and(|checksum| checksum as u32 != crc32fast::hash(&input)) {
            return Err(damaged("a page has a wrong checksum"));
        }
        let mut out = vec![0; length];
        out[..plain].copy_from_slice(&input[..plain]);
        if !codec.expand(&input[plain..], &mut out[plain..]) {
            return Err(damaged("a page cannot be decompressed"));
        }
        lock(&self.ledger).account.shrink(stored);
        Ok(out.into())
    }

    fn dictionary(&mut self, header: Struct) -> Result<Page, Error> {
        let num_values: u32 = header.required(7)?.size(1)?;
        let buf = self.content(header, 0, self.codec)?;
        if self.has_dictionary || !matches!(header.required(7)?.size::<u8>(2)?, 0 | 2) {
            return Err(damaged("a dictionary is misplaced"));
        }
        encodings::check_plain(&buf, num_values as usize, self.leaf)?;
        let is_string = matches!(self.leaf.physical, Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY);
        self.charge(num_values as usize * if is_string { VALUE_BYTES } else { NUMBER_BYTES })?;
        self.has_dictionary = true;
        Ok(Page::DictionaryPage { buf, num_values, encoding: Encoding::PLAIN, is_sorted: false })
    }

    /// Both versions are given as the second, whose levels have their lengths in the header.
    fn data(&mut self, header: Struct, is_v2: bool) -> Result<Page, Error> {
        let details = header.required(if is_v2 { 8 } else { 5 })?;
        let (num_values, encoding) =
            (details.size::<u32>(1)?, encoding(details.size(if is_v2 { 4 } else { 2 })?)?);
        let left = self.values_left.checked_sub(num_values.into());
        self.values_left = left.ok_or_else(|| damaged("a column has more values than it says"))?;
        if encoding == Encoding::RLE_DICTIONARY && !self.has_dictionary {
            return Err(damaged("a dictionary is missing"));
        }
        let has_levels = [self.leaf.empty.is_some(), self.leaf.defined > 0];
        let (buf, lengths) = if is_v2 {
            let lengths = [details.size::<u32>(6)? as usize, details.size::<u32>(5)? as usize];
            let codec = if details.number(7)? == Some(0) { Codec::None } else { self.codec };
            (self.content(header, lengths[0] + lengths[1], codec)?, lengths)
        } else {
            for (id, _) in [4, 3].into_iter().zip(has_levels).filter(|(_, has)| *has) {
                if details.size::<u8>(id)? != 3 {
                    return Err(Error::unsupported("Parquet levels in another encoding than RLE"));
                }
            }
            encodings::without_prefixes(self.content(header, 0, self.codec)?.into(), has_levels)?
        };
        let (repetitions, rest) = buf.split_at(lengths[0]);
        let (definitions, values) = rest.split_at(lengths[1]);
        let count = num_values as usize;
        if has_levels[0] {
            encodings::count_level(repetitions, count, 1)?;
        }
        let present = if has_levels[1] {
            encodings::count_level(definitions, count, self.leaf.defined)?
        } else {
            count
        };
        // One list may have all values of the page, and strings may be longer than they are stored.
        let mut held = buf.len() + self.charge(if has_levels[0] { count * VALUE_BYTES } else { 0 })?;
        encodings::check_values(values, present, encoding, self.leaf, &mut |bytes| {
            self.charge(bytes).map(|bytes| held += bytes)
        })?;
        lock(&self.ledger).passed += std::mem::replace(&mut self.held, held);
        Ok(Page::DataPageV2 {
            buf,
            num_values,
            encoding,
            num_nulls: num_values - present as u32,
            num_rows: 0,
            rep_levels_byte_len: lengths[0] as u32,
            def_levels_byte_len: lengths[1] as u32,
            is_compressed: false,
            statistics: None,
        })
    }

    fn next_page(&mut self) -> Result<Option<Page>, Error> {
        while self.values_left > 0 {
            let bytes = self.header_bytes()?;
            let header = Struct::take(&mut &bytes[..])?;
            match header.size::<u8>(1)? {
                DICTIONARY_PAGE => return self.dictionary(header).map(Some),
                kind @ (DATA_PAGE | DATA_PAGE_V2) => {
                    // The decoder would take a page without values for the end.
                    let page = self.data(header, kind == DATA_PAGE_V2)?;
                    if page.num_values() > 0 {
                        return Ok(Some(page));
                    }
                }
                _ => return Err(damaged("a page is of no known kind")),
            }
        }
        Ok(None)
    }
}

impl Iterator for Pages {
    type Item = Result<Page, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl PageReader for Pages {
    fn get_next_page(&mut self) -> Result<Option<Page>, ParquetError> {
        self.next_page().map_err(|error| ParquetError::External(Box::new(error)))
    }

    fn at_record_boundary(&mut self) -> Result<bool, ParquetError> {
        Ok(self.values_left == 0)
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>, ParquetError> {
        Err(ParquetError::General("rows are never skipped".into()))
    }

    fn skip_next_page(&mut self) -> Result<(), ParquetError> {
        self.get_next_page().map(drop)
    }
}
