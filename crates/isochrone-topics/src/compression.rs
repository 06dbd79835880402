//! The four compressions of record batches. Output is charged to an account before it is kept.

use std::io::{self, ErrorKind, Read, Write};

use isochrone_base::memory::Account;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use crate::error::{Code, Error, Result};

/// The records of a batch, once decompressed.
const RECORDS_BYTES_MAX: usize = 64 << 20;
/// Output is read in steps of this size.
const STEP_BYTES: usize = 256 << 10;
/// Java's client cuts its input into blocks, behind this mark and two versions.
const SNAPPY_BLOCKS: &[u8] = b"\x82SNAPPY\0";

pub(crate) const NONE: i16 = 0;
const GZIP: i16 = 1;
const SNAPPY: i16 = 2;
const LZ4: i16 = 3;
const ZSTD: i16 = 4;

fn corrupt(error: impl std::fmt::Display) -> Error {
    Code::CORRUPT_MESSAGE.because(format!("the records cannot be decompressed: {error}"))
}

/// Where a batch comes from.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Producer,
    Log,
}

/// A producer must send one whole frame, since each further frame costs a buffer of up to 4 MiB, however small it is.
/// Logs may hold what earlier releases accepted: several frames, and one without its end mark.
struct Lz4<'a> {
    decoder: FrameDecoder<&'a [u8]>,
    source: Source,
}

impl Read for Lz4<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match (self.decoder.read(into), self.source) {
            (Ok(0), Source::Producer) if !self.decoder.get_ref().is_empty() => {
                Err(io::Error::other("bytes follow the end of the LZ4 frame"))
            }
            (Err(error), Source::Log) if error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            (result, _) => result,
        }
    }
}

struct Output<'a> {
    bytes: Vec<u8>,
    memory: &'a mut Account,
}

impl Output<'_> {
    fn make_room(&mut self, more: usize) -> Result<()> {
        if self.bytes.len().saturating_add(more) > RECORDS_BYTES_MAX {
            let why = format!("a batch can have at most {RECORDS_BYTES_MAX} bytes once decompressed");
            return Err(Code::MESSAGE_TOO_LARGE.because(why));
        }
        Ok(self.memory.set(2 * (self.bytes.len() + more))?)
    }

    fn read(&mut self, mut from: impl Read) -> Result<()> {
        loop {
            self.make_room(STEP_BYTES)?;
            if from.by_ref().take(STEP_BYTES as u64).read_to_end(&mut self.bytes).map_err(corrupt)? == 0 {
                return Ok(());
            }
        }
    }

    fn snappy_block(&mut self, block: &[u8]) -> Result<()> {
        let (at, length) = (self.bytes.len(), snap::raw::decompress_len(block).map_err(corrupt)?);
        self.make_room(length)?;
        self.bytes.resize(at + length, 0);
        snap::raw::Decoder::new().decompress(block, &mut self.bytes[at..]).map(drop).map_err(corrupt)
    }

    fn snappy(&mut self, input: &[u8]) -> Result<()> {
        let Some(mut rest) = input.strip_prefix(SNAPPY_BLOCKS).and_then(|rest| rest.get(8..)) else {
            return self.snappy_block(input);
        };
        while !rest.is_empty() {
            let block = rest
                .split_first_chunk()
                .and_then(|(n, rest)| rest.split_at_checked(u32::from_be_bytes(*n) as usize));
            let (block, after) = block.ok_or_else(|| corrupt("a block is cut short"))?;
            self.snappy_block(block)?;
            rest = after;
        }
        Ok(())
    }
}

/// `memory` holds the result afterwards, and nothing else.
pub(crate) fn decompress(
    compression: i16,
    input: &[u8],
    source: Source,
    memory: &mut Account,
) -> Result<Vec<u8>> {
    let mut output = Output { bytes: Vec::new(), memory };
    match compression {
        GZIP => output.read(flate2::bufread::MultiGzDecoder::new(input))?,
        SNAPPY => output.snappy(input)?,
        LZ4 => output.read(Lz4 { decoder: FrameDecoder::new(input), source })?,
        ZSTD => output.read(zstd::Decoder::with_buffer(input).map_err(corrupt)?)?,
        _ => return Err(Code::UNSUPPORTED_COMPRESSION_TYPE.into()),
    }
    Ok(output.bytes)
}

/// Appends records in a compression that [`decompress`] has accepted, in a form that every client of it reads.
pub(crate) fn compress(compression: i16, input: &[u8], out: &mut Vec<u8>) {
    let mut write = || match compression {
        GZIP => {
            let mut encoder = flate2::write::GzEncoder::new(&mut *out, flate2::Compression::default());
            encoder.write_all(input).and_then(|()| encoder.try_finish())
        }
        SNAPPY => out.write_all(&snap::raw::Encoder::new().compress_vec(input)?),
        LZ4 => {
            let mut encoder =
                FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max64KB), &mut *out);
            encoder.write_all(input).and_then(|()| Ok(encoder.try_finish()?))
        }
        ZSTD => out.write_all(&zstd::bulk::compress(input, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        _ => out.write_all(input),
    };
    write().expect("a vector takes all bytes");
}
