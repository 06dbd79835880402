//! The index of a table: the last key and the place of each block.
//!
//! A file has it in one piece, which takes about a hundredth of the rows' size. Memory holds only a [`Summary`],
//! which cuts that piece into *pages*. Those are read one by one, and share the cache with the blocks.

use std::ops::Range;
use std::sync::atomic::AtomicU64;

use isochrone_base::KeyRange;
use xxhash_rust::xxh3::xxh3_64;

/// A summary keeps so many keys that stand for equal shares of the table's bytes.
const SAMPLES_MAX: usize = 64;
/// Of long keys it keeps fewer, down to an eighth.
const SAMPLE_BYTES_MAX: usize = 8 << 10;

/// Ascending keys.
pub(crate) struct Keys {
    bytes: Box<[u8]>,
    /// Where each key begins, and where the last one ends.
    starts: Box<[u32]>,
    /// The length of the prefix that they all share.
    shared: usize,
    /// The [`head`] of each key. A search of these touches far less memory than one of the keys.
    heads: Box<[u128]>,
}

/// The 16 bytes of a key behind a prefix, as a number. Of two keys with that prefix, the lower has no higher head.
fn head(key: &[u8], prefix: usize) -> u128 {
    let (rest, mut head) = (key.get(prefix..).unwrap_or_default(), [0; 16]);
    let length = rest.len().min(head.len());
    head[..length].copy_from_slice(&rest[..length]);
    u128::from_be_bytes(head)
}

impl Keys {
    pub fn new<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Keys {
        let keys = Vec::from_iter(keys);
        let [first, last] = [keys.first(), keys.last()].map(|key| key.copied().unwrap_or_default());
        let shared = first.iter().zip(last).take_while(|(a, b)| a == b).count();
        let ends = keys.iter().scan(0, |end, key| {
            *end += key.len() as u32;
            Some(*end)
        });
        Keys {
            bytes: keys.concat().into(),
            starts: [0].into_iter().chain(ends).collect(),
            shared,
            heads: keys.iter().map(|key| head(key, shared)).collect(),
        }
    }

    pub fn len(&self) -> usize {
        self.heads.len()
    }

    pub fn get(&self, at: usize) -> &[u8] {
        &self.bytes[self.starts[at] as usize..self.starts[at + 1] as usize]
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// How many are below a key.
    pub fn below(&self, key: &[u8]) -> usize {
        let prefix = &self.bytes[..self.shared];
        if !key.starts_with(prefix) {
            return if key < prefix { 0 } else { self.len() };
        }
        let wanted = head(key, self.shared);
        let mut low = self.heads.partition_point(|head| *head < wanted);
        if self.heads.get(low) != Some(&wanted) {
            return low;
        }
        let mut high = low + self.heads[low..].partition_point(|head| *head == wanted);
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if self.get(middle) < key { (middle + 1, high) } else { (low, middle) };
        }
        low
    }

    /// If these are the last keys of blocks or pages: those that may have keys of a range, which is not empty.
    pub fn span(&self, range: &KeyRange) -> Range<usize> {
        let first = self.below(&range.start);
        let end = match () {
            () if range.end.is_empty() || first == self.len() => self.len(),
            () if *self.get(first) >= *range.end => first + 1,
            () => self.below(&range.end) + 1,
        };
        first..end.min(self.len())
    }
}

/// A block, as the index names it.
struct Entry<'a> {
    last_key: &'a [u8],
    place: Range<u64>,
    /// Where the entry itself ends.
    end: usize,
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    Some(bytes.split_off(..length)?.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

/// The entries at the start of these bytes: `00 | offset | size | sequence number | length | key`.
fn entries(all: &[u8]) -> Option<Vec<Entry<'_>>> {
    let (mut bytes, mut entries) = (all, Vec::new());
    while let [0, rest @ ..] = bytes {
        bytes = rest;
        let [offset, size, _, length] = [(); 4].map(|()| take_varint(&mut bytes));
        let last_key = bytes.split_off(..usize::try_from(length?).ok()?)?;
        entries.push(Entry {
            last_key,
            place: offset?..offset?.checked_add(size?)?,
            end: all.len() - bytes.len(),
        });
    }
    Some(entries)
}

/// A page, as the summary names it.
pub(super) struct PagePlace {
    /// Of its entries in the file.
    pub entries: Range<u64>,
    /// The file has a checksum only for the whole index.
    checksum: u64,
    /// Where its blocks end.
    pub data_end: u64,
    /// Of its blocks, where each counts as having a least size.
    pub weight: u64,
}

/// What memory holds of a table that has been read.
pub(crate) struct Summary {
    pub(super) last_keys: Keys,
    pub(super) pages: Box<[PagePlace]>,
    /// The last keys of blocks at even distances in the file.
    pub samples: Keys,
}

impl Summary {
    /// Of an index that lies at this offset, for blocks that end at `data_bytes`. `None`: it is malformed.
    pub(super) fn of(index: &[u8], offset: u64, shape: Shape, data_bytes: u64) -> Option<Summary> {
        let all = entries(index)?;
        let end = all.iter().try_fold(0, |end, entry| (entry.place.start == end).then_some(entry.place.end));
        end.filter(|end| *end == data_bytes && *end > 0)?;
        let (pages, mut start) = (|| all.chunks(shape.page_blocks), 0);
        let place = |page: &[Entry]| {
            let last = &page[page.len() - 1];
            let bytes = std::mem::replace(&mut start, last.end)..last.end;
            PagePlace {
                entries: offset + bytes.start as u64..offset + bytes.end as u64,
                checksum: xxh3_64(&index[bytes]),
                data_end: last.place.end,
                weight: page.iter().map(|entry| shape.weight(&entry.place)).sum(),
            }
        };
        let key_bytes = all[all.len() - 1].end / all.len();
        let count =
            SAMPLES_MAX.min(all.len()).min((SAMPLE_BYTES_MAX / key_bytes).max(SAMPLES_MAX / 8)) as u64;
        let sample =
            |n| all.partition_point(|entry| entry.place.end <= data_bytes * (2 * n + 1) / (2 * count));
        Some(Summary {
            last_keys: Keys::new(pages().map(|page| page[page.len() - 1].last_key)),
            pages: pages().map(place).collect(),
            samples: Keys::new((0..count).map(|n| all[sample(n)].last_key)),
        })
    }
}

/// How an index is cut and weighed.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub page_blocks: usize,
    /// A compressed block counts as having had at least so many bytes.
    pub block_bytes_min: u64,
}

impl Shape {
    pub fn weight(self, block: &Range<u64>) -> u64 {
        (block.end - block.start).max(self.block_bytes_min)
    }
}

/// Some consecutive blocks of a table.
pub(crate) struct Page {
    pub last_keys: Keys,
    /// Where each block begins, and where the last one ends.
    starts: Box<[u64]>,
    /// The highest timestamp of a value in each block. It is the maximum until a scan has read the block.
    pub(super) newest: Box<[AtomicU64]>,
}

impl Page {
    /// `None`: these are not the bytes that the summary was made of.
    pub(super) fn of(bytes: &[u8], place: &PagePlace) -> Option<Page> {
        let all = entries(bytes).filter(|_| xxh3_64(bytes) == place.checksum)?;
        Some(Page {
            last_keys: Keys::new(all.iter().map(|entry| entry.last_key)),
            starts: all.iter().map(|entry| entry.place.start).chain([place.data_end]).collect(),
            newest: all.iter().map(|_| AtomicU64::new(u64::MAX)).collect(),
        })
    }

    pub(super) fn block(&self, at: usize) -> Range<u64> {
        self.starts[at]..self.starts[at + 1]
    }

    /// How many of its blocks end at or before an offset.
    pub(super) fn blocks_before(&self, offset: u64) -> usize {
        self.starts[1..].partition_point(|end| *end <= offset)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Page>() + self.last_keys.bytes.len() + self.newest.len() * (4 + 16 + 8 + 8)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    /// Some have more in common than a head holds.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        (0..3usize, vec(0..3u8, 0..4)).prop_map(|(heads, rest)| [vec![1; heads * 17], rest].concat())
    }

    #[test]
    fn an_index_of_empty_blocks_is_malformed() {
        assert!(Summary::of(&[0; 5], 0, Shape { page_blocks: 2, block_bytes_min: 0 }, 0).is_none());
    }

    proptest! {
        #[test]
        fn a_search_of_heads_is_one_of_keys(all in btree_set(key(), 1..20), wanted in key()) {
            let keys = Keys::new(all.iter().map(Vec::as_slice));
            prop_assert_eq!(keys.below(&wanted), all.range(..wanted).count());
        }

        #[test]
        fn any_bytes_are_an_index_or_none(bytes in vec(prop_oneof![0..3u8, any::<u8>()], 0..40), end in 0..4u64) {
            let summary = Summary::of(&bytes, 0, Shape { page_blocks: 2, block_bytes_min: 0 }, end);
            prop_assert!(summary.is_none_or(|summary| summary.samples.len() > 0));
        }
    }
}
