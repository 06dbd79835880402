//! Checks that the content of a page has the levels and the values that its header claims. The decoder of the
//! `parquet` crate relies on that: it would panic, or allocate by a number in the page (PRQ2).

use bytes::Bytes;
use isochrone_types::Error;
use parquet::basic::{Encoding, Type as Physical};

use super::damaged;
use super::schema::Leaf;
use super::thrift::{take, varint, zigzag};

/// The most values in a block of the delta encodings. Writers use 128 to 2,048.
const DELTA_BLOCK_MAX: u64 = 1 << 16;

fn require(holds: bool) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(damaged("a page does not have the values that it claims")) }
}

/// Takes bytes that have their length in the four bytes before them.
fn take_prefixed<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], Error> {
    let length = little_endian(take(input, 4)?);
    take(input, length)
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The number at this position among numbers of at most 32 bits each. Missing bits are 0.
fn unpack(packed: &[u8], at: usize, width: usize) -> u64 {
    let bytes = packed.get(at * width / 8..).unwrap_or_default();
    (little_endian(&bytes[..bytes.len().min(5)]) >> (at * width % 8)) & ((1 << width) - 1)
}

/// A page of version 1 without the lengths of its repetition and definition levels, and those lengths.
pub(super) fn without_prefixes(
    mut page: Vec<u8>,
    has_levels: [bool; 2],
) -> Result<(Bytes, [usize; 2]), Error> {
    let (mut lengths, mut start) = ([0; 2], 0);
    for at in (0..2).filter(|at| has_levels[*at]) {
        let before = lengths[0];
        lengths[at] = take_prefixed(&mut &page[start + before..])?.len();
        page.copy_within(start..start + before, start + 4);
        start += 4;
    }
    Ok((Bytes::from(page).slice(start..), lengths))
}

/// Calls `run` with each of `count` numbers in the hybrid of runs and packed bits, and how often it stands there.
fn runs(
    mut input: &[u8],
    mut count: usize,
    width: usize,
    run: &mut dyn FnMut(u64, usize) -> Result<(), Error>,
) -> Result<(), Error> {
    while count > 0 {
        let header = varint(&mut input)?;
        require((1..1 << 28).contains(&(header >> 1)) || header & 1 == 0 && (2..1 << 32).contains(&header))?;
        let length = (header >> 1) as usize;
        if header & 1 == 0 {
            run(little_endian(take(&mut input, width.div_ceil(8) as u64)?), length.min(count))?;
            count -= length.min(count);
            continue;
        }
        // The last group may lack its padding.
        let used = count.min(length * 8);
        let packed = take(&mut input, (used * width).div_ceil(8) as u64)?;
        match width {
            0 => run(0, used)?,
            _ => (0..used).try_for_each(|at| run(unpack(packed, at, width), 1))?,
        }
        count -= used;
    }
    Ok(())
}

/// How many of `count` levels are the highest one. None may be higher.
pub(super) fn count_level(input: &[u8], count: usize, highest: i16) -> Result<usize, Error> {
    let (highest, mut found) = (u64::from(highest.unsigned_abs()), 0);
    runs(input, count, highest.ilog2() as usize + 1, &mut |level, times| {
        found += if level == highest { times } else { 0 };
        require(level <= highest)
    })?;
    Ok(found)
}

/// The bits of a value; `None` if each has its own length.
fn bits(leaf: Leaf) -> Option<usize> {
    match leaf.physical {
        Physical::BOOLEAN => Some(1),
        Physical::INT32 | Physical::FLOAT => Some(32),
        Physical::INT64 | Physical::DOUBLE => Some(64),
        Physical::INT96 => Some(96),
        Physical::FIXED_LEN_BYTE_ARRAY => Some(8 * leaf.length as usize),
        Physical::BYTE_ARRAY => None,
    }
}

pub(super) fn check_plain(mut input: &[u8], count: usize, leaf: Leaf) -> Result<(), Error> {
    match bits(leaf) {
        Some(bits) => require(count.saturating_mul(bits).div_ceil(8) <= input.len()),
        None => (0..count).try_for_each(|_| take_prefixed(&mut input).map(drop)),
    }
}

/// Takes `count` numbers of at most `width_max` bits in DELTA_BINARY_PACKED. Lengths have 32 bits, and are given
/// to `length`.
fn take_deltas(
    input: &mut &[u8],
    count: usize,
    width_max: usize,
    mut length: Option<&mut dyn FnMut(i32)>,
) -> Result<(), Error> {
    let (block, miniblocks, total) = (varint(input)?, varint(input)?, varint(input)?);
    require(
        total == count as u64 && (1..=DELTA_BLOCK_MAX).contains(&block) && (1..=block).contains(&miniblocks),
    )?;
    let (per_miniblock, mut left) = ((block / miniblocks) as usize, count.saturating_sub(1));
    require(block.is_multiple_of(miniblocks) && per_miniblock.is_multiple_of(32))?;
    let mut value = zigzag(input)? as i32;
    if let Some(length) = length.as_mut().filter(|_| count > 0) {
        length(value);
    }
    while left > 0 {
        let least = zigzag(input)? as i32;
        for width in take(input, miniblocks)?.iter().map(|width| usize::from(*width)) {
            if left == 0 {
                break;
            }
            require(width <= width_max)?;
            let (packed, used) = (take(input, (per_miniblock * width / 8) as u64)?, left.min(per_miniblock));
            if let Some(length) = &mut length {
                for at in 0..used {
                    value = value.wrapping_add(least).wrapping_add(unpack(packed, at, width) as i32);
                    length(value);
                }
            }
            left -= used;
        }
    }
    Ok(())
}

/// Takes lengths in DELTA_BINARY_PACKED, and gives their sum.
fn take_lengths(input: &mut &[u8], count: usize) -> Result<usize, Error> {
    let mut sum = Some(0usize);
    let mut add = |length: i32| sum = sum.and_then(|sum| sum.checked_add(length.try_into().ok()?));
    take_deltas(input, count, 32, Some(&mut add))?;
    sum.ok_or_else(|| damaged("a value has a negative length"))
}

/// Checks the `count` values of a data page, and tells `charge` what the decoder will allocate for them.
pub(super) fn check_values(
    mut input: &[u8],
    count: usize,
    encoding: Encoding,
    leaf: Leaf,
    charge: &mut dyn FnMut(usize) -> Result<(), Error>,
) -> Result<(), Error> {
    use Physical::{BOOLEAN, BYTE_ARRAY, FIXED_LEN_BYTE_ARRAY, INT32, INT64, INT96};
    match (encoding, leaf.physical) {
        (Encoding::PLAIN, _) => check_plain(input, count, leaf),
        (Encoding::RLE_DICTIONARY, _) if count == 0 => Ok(()),
        (Encoding::RLE_DICTIONARY, _) => {
            let width = take(&mut input, 1)?[0].into();
            require(width <= 32).and_then(|()| runs(input, count, width, &mut |_, _| Ok(())))
        }
        (Encoding::RLE, BOOLEAN) => {
            runs(take_prefixed(&mut input)?, count, 1, &mut |bit, _| require(bit < 2))
        }
        (Encoding::DELTA_BINARY_PACKED, INT32) => take_deltas(&mut input, count, 32, None),
        (Encoding::DELTA_BINARY_PACKED, INT64) => take_deltas(&mut input, count, 64, None),
        (Encoding::DELTA_LENGTH_BYTE_ARRAY, BYTE_ARRAY) => {
            charge(count * size_of::<i32>())?;
            require(take_lengths(&mut input, count)? <= input.len())
        }
        (Encoding::DELTA_BYTE_ARRAY, BYTE_ARRAY | FIXED_LEN_BYTE_ARRAY) => {
            charge(2 * count * size_of::<i32>())?;
            let (prefixes, suffixes) = (take_lengths(&mut input, count)?, take_lengths(&mut input, count)?);
            require(suffixes <= input.len() && prefixes <= count.saturating_mul(suffixes))?;
            charge(prefixes + suffixes)
        }
        (Encoding::BYTE_STREAM_SPLIT, physical) if !matches!(physical, BOOLEAN | INT96) => {
            require(bits(leaf).is_some_and(|bits| count.saturating_mul(bits / 8) == input.len()))?;
            charge(input.len())
        }
        _ => Err(damaged("an encoding does not suit its column")),
    }
}
