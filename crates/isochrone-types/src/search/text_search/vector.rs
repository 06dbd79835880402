//! `tsvector`: sorted lexemes, each with the positions that it has in a document.
//!
//!     [size][count] [entry] .. [entry] [slot] .. [slot]
//!
//! The front compares in PostgreSQL's order. The slots locate the entries for a binary search. Bytes that are
//! no vector read as empty entries, and make nothing panic.

use rustc_hash::FxHashMap;

use super::lexeme;
use crate::work::Room;
use crate::{Datum, Error, Packed, Result, Settings, SqlState};

/// Later words of a document all have this position.
pub(crate) const POSITION_MAX: u16 = 16_383;
/// Further positions of a lexeme are dropped.
pub(super) const POSITIONS_MAX: usize = 256;
/// The most bytes of lexemes and positions, as PostgreSQL counts them. More is 54000.
const CONTENT_BYTES_MAX: usize = (1 << 20) - 1;
const HEADER_BYTES: usize = 8;
/// The low bits of a slot hold the length of the lexeme, and the others the offset of the entry.
const LENGTH_BITS: u32 = 11;

/// One occurrence of a lexeme.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    /// The number of the word, from 1.
    pub number: u16,
    /// From 0 for D to 3 for A.
    pub weight: u8,
}

impl Position {
    pub(crate) fn new(number: u32, weight: u8) -> Position {
        Position { number: number.min(POSITION_MAX.into()) as u16, weight }
    }

    /// Is its weight in a set that has one bit for each? The empty set stands for all.
    pub(crate) fn has_weight_in(self, weights: u8) -> bool {
        weights == 0 || weights & 1 << self.weight != 0
    }

    pub(crate) fn letter(self) -> char {
        char::from(b'D' - self.weight)
    }
}

/// The weight that a letter stands for.
pub(crate) fn weight_of(letter: char) -> Option<u8> {
    "DCBA".find(letter.to_ascii_uppercase()).map(|weight| weight as u8)
}

/// A lexeme of a vector.
#[derive(Clone, Copy, Default, Debug)]
pub struct Entry<'a> {
    /// In UTF-8.
    pub lexeme: &'a [u8],
    positions: &'a [[u8; 2]],
}

impl<'a> Entry<'a> {
    /// In ascending order.
    pub fn positions(self) -> impl ExactSizeIterator<Item = Position> + Clone + use<'a> {
        self.positions.iter().map(|two| {
            let bits = !u16::from_be_bytes(*two);
            Position { number: bits >> 2, weight: bits as u8 & 3 }
        })
    }

    /// Does it lack positions?
    pub fn is_stripped(self) -> bool {
        self.positions.is_empty()
    }

    pub(crate) fn text(self) -> Datum {
        Datum::text(String::from_utf8_lossy(self.lexeme))
    }
}

/// A stored `tsvector`.
#[derive(Clone, Copy, Debug)]
pub struct Vector<'a> {
    bytes: &'a [u8],
    slots: &'a [[u8; 4]],
}

impl<'a> Vector<'a> {
    /// NULL reads as the empty vector.
    pub fn of(value: &'a Datum) -> Vector<'a> {
        Vector::new(crate::scalars::packed::bytes(value))
    }

    pub(crate) fn new(bytes: &'a [u8]) -> Vector<'a> {
        let count = bytes.get(4..HEADER_BYTES).map_or(0, crate::scalars::packed::number) as usize;
        Vector { bytes, slots: bytes[bytes.len().saturating_sub(4 * count)..].as_chunks().0 }
    }

    /// In the order of their bytes, without duplicates.
    pub fn entries(self) -> impl ExactSizeIterator<Item = Entry<'a>> + use<'a> {
        self.slots.iter().map(move |slot| self.entry(*slot))
    }

    pub(crate) fn get(self, at: usize) -> Option<Entry<'a>> {
        self.slots.get(at).map(|slot| self.entry(*slot))
    }

    /// The entry of a lexeme, or all that begin with it.
    pub(crate) fn find(self, lexeme: &[u8], prefix: bool) -> impl Iterator<Item = Entry<'a>> {
        let is_before = |slot: &[u8; 4]| self.bytes.get(lexeme_range(*slot)).unwrap_or_default() < lexeme;
        let later = self.slots[self.slots.partition_point(is_before)..].iter();
        later
            .map(move |slot| self.entry(*slot))
            .take_while(move |e| if prefix { e.lexeme.starts_with(lexeme) } else { e.lexeme == lexeme })
    }

    fn entry(self, slot: [u8; 4]) -> Entry<'a> {
        let range = lexeme_range(slot);
        let positions = match (self.bytes.get(range.start - 1), self.bytes.get(range.end + 1..)) {
            (Some(0), Some([count, rest @ ..])) => rest.as_chunks().0.get(..=usize::from(!count)),
            _ => None,
        };
        Entry { lexeme: self.bytes.get(range).unwrap_or_default(), positions: positions.unwrap_or_default() }
    }

    /// A vector of the entries that `keep` accepts. It may change their positions, which must stay in order.
    pub(crate) fn edit(self, mut keep: impl FnMut(&[u8], &mut Vec<Position>) -> bool) -> Result<Datum> {
        let (mut writer, mut positions) = (Writer::new(), Vec::new());
        for entry in self.entries() {
            positions.clear();
            positions.extend(entry.positions());
            if keep(entry.lexeme, &mut positions) {
                writer.push(entry.lexeme, &positions)?;
            }
        }
        Ok(writer.finish())
    }

    /// The vector of this document followed by another.
    pub(crate) fn concat(self, other: Vector<'a>) -> Result<Datum> {
        let shift = self.entries().flat_map(Entry::positions).map(|p| p.number).max().unwrap_or(0);
        let mut sides = [(self.entries().peekable(), 0), (other.entries().peekable(), shift)];
        let (mut writer, mut positions) = (Writer::new(), Vec::new());
        while let Some(lexeme) = sides.iter_mut().filter_map(|side| Some(side.0.peek()?.lexeme)).min() {
            positions.clear();
            for (entries, shift) in &mut sides {
                let own = entries.next_if(|e| e.lexeme == lexeme).unwrap_or_default().positions();
                positions.extend(own.map(|p| Position::new((p.number + *shift).into(), p.weight)));
            }
            positions.dedup_by_key(|p| p.number);
            positions.truncate(POSITIONS_MAX);
            writer.push(lexeme, &positions)?;
        }
        Ok(writer.finish())
    }
}

fn lexeme_range(slot: [u8; 4]) -> std::ops::Range<usize> {
    let bits = u32::from_be_bytes(slot) as usize;
    let start = (bits >> LENGTH_BITS) + 1;
    start..start + bits % (1 << LENGTH_BITS)
}

fn too_long() -> Error {
    let message = format!("string is too long for tsvector (max {CONTENT_BYTES_MAX} bytes)");
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}

/// Encodes entries that come in their order.
struct Writer {
    bytes: Vec<u8>,
    slots: Vec<[u8; 4]>,
    content_bytes: usize,
}

impl Writer {
    fn new() -> Writer {
        Writer { bytes: vec![0; HEADER_BYTES], slots: Vec::new(), content_bytes: 0 }
    }

    fn push(&mut self, lexeme: &[u8], positions: &[Position]) -> Result<()> {
        lexeme::check_length(lexeme)?;
        let slot = u32::try_from(self.bytes.len() << LENGTH_BITS | lexeme.len()).map_err(|_| too_long())?;
        self.slots.push(slot.to_be_bytes());
        self.bytes.push(positions.is_empty().into());
        self.bytes.extend_from_slice(lexeme);
        self.bytes.push(0);
        self.content_bytes += lexeme.len();
        if !positions.is_empty() {
            self.bytes.push(!((positions.len() - 1) as u8));
            let bits = positions.iter().map(|p| !(p.number << 2 | u16::from(p.weight)));
            self.bytes.extend(bits.flat_map(u16::to_be_bytes));
            self.content_bytes = self.content_bytes.next_multiple_of(2) + 2 + 2 * positions.len();
        }
        if self.content_bytes > CONTENT_BYTES_MAX { Err(too_long()) } else { Ok(()) }
    }

    fn finish(mut self) -> Datum {
        let count = self.slots.len() as u32;
        let header = [self.content_bytes as u32 + 4 * count, count].map(u32::to_be_bytes);
        self.bytes[..HEADER_BYTES].copy_from_slice(header.as_flattened());
        self.bytes.extend_from_slice(self.slots.as_flattened());
        Packed::Tsvector.value(self.bytes)
    }
}

/// Gathers lexemes and positions that come in any order.
pub(crate) struct VectorBuilder<'a> {
    lexemes: FxHashMap<Vec<u8>, Vec<Position>>,
    lexeme_bytes: usize,
    room: Room<'a>,
}

impl<'a> VectorBuilder<'a> {
    pub fn new(settings: &'a Settings) -> VectorBuilder<'a> {
        VectorBuilder { lexemes: FxHashMap::default(), lexeme_bytes: 0, room: Room::new(settings) }
    }

    /// Adds a lexeme, and gives its positions for [`add_position`].
    pub fn add(&mut self, lexeme: Vec<u8>) -> Result<&mut Vec<Position>> {
        if self.lexeme_bytes > CONTENT_BYTES_MAX {
            return Err(too_long());
        }
        let (length, mut bytes) = (lexeme.len(), size_of::<Position>());
        let positions = self.lexemes.entry(lexeme).or_insert_with(|| {
            self.lexeme_bytes += length;
            bytes += length + 4 * size_of::<Vec<u8>>();
            Vec::new()
        });
        self.room.grow(bytes).map(|()| positions)
    }

    pub fn finish(self) -> Result<Datum> {
        let (mut sorted, mut writer) = (Vec::from_iter(self.lexemes), Writer::new());
        sorted.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        sorted.iter().try_for_each(|(lexeme, positions)| writer.push(lexeme, positions))?;
        Ok(writer.finish())
    }
}

/// Keeps the list sorted and within its limit. Of two weights at one position, the higher stays.
pub(super) fn add_position(positions: &mut Vec<Position>, new: Position) {
    match positions.binary_search_by_key(&new.number, |p| p.number) {
        Ok(at) => positions[at] = positions[at].max(new),
        Err(at) => positions.insert(at, new),
    }
    positions.truncate(POSITIONS_MAX);
}
