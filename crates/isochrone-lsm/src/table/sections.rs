//! The frame of tables and manifests: named sections, a list of them, and a trailer that finds the list.
//!
//!     section | section .. | "TOC!" count (start length name).. | "SFA!" 01 00 checksum start length

use std::io::{self, ErrorKind};
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

const LIST_MAGIC: &[u8; 4] = b"TOC!";
/// With the version of the frame, and the kind of its checksum.
const TRAILER_MAGIC: &[u8; 6] = b"SFA!\x01\x00";
const TRAILER_BYTES: u64 = 6 + 16 + 8 + 8;
/// No file of ours has a longer list.
const LIST_BYTES_MAX: u64 = 4 << 10;

/// Builds a file in memory. Its owner may take the bytes away as they come.
#[derive(Default)]
pub(crate) struct Builder {
    /// The bytes of the present section are appended here.
    pub bytes: Vec<u8>,
    taken: u64,
    starts: Vec<(&'static str, u64)>,
}

impl Builder {
    pub fn position(&self) -> u64 {
        self.taken + self.bytes.len() as u64
    }

    pub fn begin(&mut self, name: &'static str) -> &mut Vec<u8> {
        self.starts.push((name, self.position()));
        &mut self.bytes
    }

    /// Hands the bytes so far to `write`.
    pub fn drain(&mut self, write: impl FnOnce(&[u8]) -> io::Result<()>) -> io::Result<()> {
        write(&self.bytes)?;
        self.taken = self.position();
        self.bytes.clear();
        Ok(())
    }

    /// Appends the list and the trailer.
    pub fn finish(&mut self) {
        let (start, mut list) = (self.position(), LIST_MAGIC.to_vec());
        list.extend((self.starts.len() as u32).to_le_bytes());
        let ends = self.starts.iter().skip(1).map(|(_, next)| *next).chain([start]);
        for ((name, from), to) in self.starts.iter().zip(ends) {
            list.extend([*from, to - from].map(u64::to_le_bytes).as_flattened());
            list.extend((name.len() as u16).to_le_bytes());
            list.extend(name.as_bytes());
        }
        self.bytes.extend([&list[..], TRAILER_MAGIC, &xxh3_128(&list).to_le_bytes()].concat());
        self.bytes.extend([start, list.len() as u64].map(u64::to_le_bytes).as_flattened());
    }
}

/// Where the sections of a file lie.
pub(crate) struct Sections(Vec<(Vec<u8>, Range<u64>)>);

/// Takes so many bytes off the front.
pub(crate) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

impl Sections {
    /// Reads the end of a file of this length. A frame that is not whole is `InvalidData`.
    pub fn read(length: u64, read: impl Fn(Range<u64>) -> io::Result<Vec<u8>>) -> io::Result<Sections> {
        let start = length.saturating_sub(TRAILER_BYTES + LIST_BYTES_MAX);
        let parsed = Sections::parse(&read(start..length)?, start);
        parsed.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "its list of sections is damaged"))
    }

    fn parse(tail: &[u8], offset: u64) -> Option<Sections> {
        let (before, mut trailer) = tail.split_at(tail.len().checked_sub(TRAILER_BYTES as usize)?);
        trailer = trailer.strip_prefix(TRAILER_MAGIC)?;
        let checksum = u128::from_le_bytes(take(&mut trailer)?);
        let list_start = u64::from_le_bytes(take(&mut trailer)?);
        let list = before.get(usize::try_from(list_start.checked_sub(offset)?).ok()?..)?;
        let mut list = list.strip_prefix(LIST_MAGIC).filter(|_| xxh3_128(list) == checksum)?;
        let count = u32::from_le_bytes(take(&mut list)?);
        let section = |_| {
            let (start, length) =
                (u64::from_le_bytes(take(&mut list)?), u64::from_le_bytes(take(&mut list)?));
            let name_bytes = u16::from_le_bytes(take(&mut list)?);
            let end = start.checked_add(length).filter(|end| *end <= list_start)?;
            Some((list.split_off(..usize::from(name_bytes))?.to_vec(), start..end))
        };
        (0..count).map(section).collect::<Option<_>>().map(Sections)
    }

    pub fn get(&self, name: &str) -> Option<Range<u64>> {
        self.0.iter().find(|(known, _)| known == name.as_bytes()).map(|(_, place)| place.clone())
    }
}
