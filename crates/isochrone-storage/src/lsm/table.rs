//! Reads of the tree's tables, block by block. Their format, checksums, filters and the block cache are the library's.
//!
//! Its own iterator searches both bounds again in every block, and allocates each key. Here a table's index is decoded once, only
//! the blocks at the ends of a range are searched, and the keys of a block share one allocation (ADR 24).
//!
//! A block that cannot be read is an error of the read that needs it; an index, of the opening.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use isochrone_base::{Bytes, KeyRange, Timestamp};
use lsm_tree::table::block::BlockType;
use lsm_tree::table::util::SliceIndexes;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock};
use lsm_tree::{CompressionType, Result, SeqNo, Tree};

use super::blocks::Blocks;
use super::row_cache::RowCache;
use super::scan::{Chunk, Source};

/// A block ends with the row that passes this, before compression.
pub(super) const BLOCK_BYTES: u32 = 4 << 10;
/// Every so many rows of a block have their whole key. A point read decodes the rows from the last such one.
pub(super) const RESTART_ROWS: u8 = 8;

/// A table, and its index in memory.
pub(super) struct Table {
    file: lsm_tree::Table,
    data: Blocks,
    /// Each block, with the place of its last key in `last_keys`.
    blocks: Box<[(Range<u32>, BlockHandle)]>,
    last_keys: Box<[u8]>,
    /// The length of the prefix that all its keys share.
    shared: usize,
    /// The [`head`] of each block's last key. A search of these touches far less memory than one of the keys.
    heads: Box<[u128]>,
    /// The highest timestamp with which a value of each block begins; the maximum until a scan has read the block.
    newest: Box<[AtomicU64]>,
}

/// The 16 bytes of a key behind a prefix, as a number. Of two keys with that prefix, the lower has no higher head.
fn head(key: &[u8], prefix: usize) -> u128 {
    let (rest, mut head) = (key.get(prefix..).unwrap_or_default(), [0; 16]);
    let length = rest.len().min(head.len());
    head[..length].copy_from_slice(&rest[..length]);
    u128::from_be_bytes(head)
}

/// Appends a key that a block stores as a shared prefix and a rest.
fn put_key(out: &mut Vec<u8>, block: &[u8], prefix: Option<SliceIndexes>, rest: SliceIndexes) {
    if let Some(prefix) = prefix {
        out.extend_from_slice(&block[prefix.0..prefix.1]);
    }
    out.extend_from_slice(&block[rest.0..rest.1]);
}

impl Table {
    pub(super) fn open(tree: &Tree, file: &lsm_tree::Table) -> Result<Table> {
        let (place, compression) = (file.regions.tli, file.metadata.index_block_compression);
        let index = Block::from_file(&std::fs::File::open(&*file.path)?, place, compression)?;
        // No release has written an index of two levels.
        if index.header.block_type != BlockType::Index || file.regions.index.is_some() {
            return Err(lsm_tree::Error::InvalidHeader("index"));
        }
        let (index, mut last_keys) = (IndexBlock::new(index), Vec::new());
        let blocks = index.iter().map(|block| {
            let start = last_keys.len() as u32;
            put_key(&mut last_keys, index.as_slice(), block.prefix, block.end_key);
            (start..last_keys.len() as u32, BlockHandle::new(block.offset, block.size))
        });
        let (blocks, keys): (Box<[_]>, _) = (blocks.collect(), &file.metadata.key_range);
        let shared = keys.min().iter().zip(keys.max().iter()).take_while(|(a, b)| a == b).count();
        let heads = blocks.iter().map(|(at, _)| head(&last_keys[at.start as usize..at.end as usize], shared));
        Ok(Table {
            file: file.clone(),
            data: Blocks::of(tree, file),
            shared,
            heads: heads.collect(),
            newest: blocks.iter().map(|_| AtomicU64::new(u64::MAX)).collect(),
            blocks,
            last_keys: last_keys.into(),
        })
    }

    pub(super) fn id(&self) -> u64 {
        self.file.id()
    }

    pub(super) fn first_key(&self) -> &[u8] {
        self.file.metadata.key_range.min()
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.file.metadata.key_range.max()
    }

    pub(super) fn key_range(&self) -> KeyRange {
        KeyRange::new(self.first_key(), KeyRange::point(self.last_key()).end)
    }

    /// The key and the size of each row, read as a compaction reads them: without the block cache.
    pub(super) fn rows(&self) -> Result<impl Iterator<Item = Result<(Bytes, u64)>>> {
        Ok(self.file.scan()?.map(|row| {
            let row = row?;
            let bytes = row.key.user_key.len() + row.value.len();
            Ok((row.key.user_key.into(), bytes as u64))
        }))
    }

    pub(super) fn has_deletions(&self) -> bool {
        self.file.tombstone_count() > 0
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.file.metadata.file_size
    }

    /// For a table that does not belong to the tree, which unlinks its own.
    pub(super) fn unlink(&self) -> std::io::Result<()> {
        self.data.close();
        std::fs::remove_file(&*self.file.path)
    }

    /// The last key of each block.
    pub(super) fn block_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.blocks.iter().map(|(last, _)| self.key_at(last))
    }

    /// Where in the file the blocks lie whose last keys are in a range that is not empty.
    pub(super) fn offsets_of(&self, range: &KeyRange) -> Range<u64> {
        let end = self.blocks.last().map_or(0, |(_, place)| *place.offset() + u64::from(place.size()));
        let offset = |key| self.blocks.get(self.block_of(key)).map_or(end, |(_, place)| *place.offset());
        offset(&range.start)..if range.end.is_empty() { end } else { offset(&range.end) }
    }

    /// The last key of the block at such an offset.
    pub(super) fn key_at_offset(&self, offset: u64) -> &[u8] {
        let begun = self.blocks.partition_point(|(_, place)| *place.offset() <= offset);
        self.blocks[..begun].last().map_or(&[], |(last, _)| self.key_at(last))
    }

    fn key_at(&self, at: &Range<u32>) -> &[u8] {
        &self.last_keys[at.start as usize..at.end as usize]
    }

    /// The first block with a key that is not below this one.
    fn block_of(&self, key: &[u8]) -> usize {
        if !key.starts_with(&self.first_key()[..self.shared]) {
            return if key < self.first_key() { 0 } else { self.blocks.len() };
        }
        let wanted = head(key, self.shared);
        let first = self.heads.partition_point(|head| *head < wanted);
        if self.heads.get(first) != Some(&wanted) {
            return first;
        }
        let alike = self.heads[first..].partition_point(|head| *head == wanted);
        first + self.blocks[first..first + alike].partition_point(|(last, _)| self.key_at(last) < key)
    }

    /// The blocks that may have keys of a range that is not empty.
    fn blocks_of(&self, range: &KeyRange) -> Range<usize> {
        let first = self.block_of(&range.start);
        let end = match self.blocks.get(first) {
            _ if range.end.is_empty() => usize::MAX,
            Some((last, _)) if *self.key_at(last) >= *range.end => first + 1,
            _ => self.block_of(&range.end) + 1,
        };
        first..end.min(self.blocks.len())
    }

    fn load(&self, block: &BlockHandle) -> Result<DataBlock> {
        self.data.load(&self.file, block)
    }

    /// The newest row of a key with this hash; `Some(None)` is a deletion.
    pub(super) fn get(&self, key: &[u8], hash: u64, cache: &RowCache) -> Result<Option<Option<Bytes>>> {
        if let Some(filter) = &self.file.pinned_filter_block
            && !filter.maybe_contains_hash(hash)?
        {
            return Ok(None);
        }
        if let Some(value) = cache.get(self.id(), key, hash) {
            return Ok(Some(Some(value)));
        }
        let Some((_, place)) = self.blocks.get(self.block_of(key)) else { return Ok(None) };
        let block = self.load(place)?;
        let Some(row) = block.point_read(key, SeqNo::MAX) else { return Ok(None) };
        if row.is_tombstone() {
            return Ok(Some(None));
        }
        let value = Bytes::from(row.value);
        if block.as_slice().len() <= 2 * BLOCK_BYTES as usize {
            cache.insert(self.id(), row.key.user_key.into(), hash, value.clone());
        }
        Ok(Some(Some(value)))
    }

    /// The rows that one of [`Table::blocks_of`] has in that range.
    fn read(&self, number: usize, range: &KeyRange, chunk: &mut Chunk) -> Result<()> {
        let (last, place) = &self.blocks[number];
        let block = self.load(place)?;
        let mut rows = block.iter();
        if number == 0 || *self.key_at(&self.blocks[number - 1].0) < *range.start {
            rows.seek(&range.start);
        }
        let ends_here = !range.end.is_empty() && *self.key_at(last) >= *range.end;
        let mut keys = Vec::with_capacity(block.len() * last.len().min(64));
        chunk.reserve(block.len());
        for row in rows {
            let start = keys.len();
            put_key(&mut keys, block.as_slice(), row.prefix, row.key);
            if ends_here && keys[start..] >= *range.end {
                break;
            }
            chunk.push(start..keys.len(), row.value.map(|at| at.0..at.1), row.seqno);
        }
        if chunk.len() == block.len() && self.newest[number].load(Relaxed) == u64::MAX {
            let timestamps = chunk.values_in(block.as_slice()).filter_map(<[u8]>::first_chunk);
            self.newest[number]
                .store(timestamps.map(|ts| u64::from_be_bytes(*ts)).max().unwrap_or(0), Relaxed);
        }
        chunk.set_bytes(keys.into(), block.inner.data.into());
        Ok(())
    }

    /// Bytes of a range that is not empty, about as before compression: large values count as compressed. Only its first and last
    /// block are read.
    pub(super) fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        let is_compressed = self.file.metadata.data_block_compression != CompressionType::None;
        let blocks = self.blocks_of(range);
        let of_block = |number: usize| {
            if number == blocks.start || number + 1 == blocks.end {
                let mut chunk = Chunk::default();
                // Damage is reported by reads and by scrubbing.
                if self.read(number, range, &mut chunk).is_ok() {
                    return chunk.bytes() as u64;
                }
            }
            self.blocks[number].1.size().max(if is_compressed { BLOCK_BYTES } else { 0 }).into()
        };
        blocks.clone().map(of_block).sum()
    }
}

/// Tables in key order, which share no key.
pub(super) type Run = Arc<[Arc<Table>]>;

/// The table of a run that may have the key.
#[inline]
pub(super) fn covering<'a>(run: &'a Run, key: &[u8]) -> Option<&'a Arc<Table>> {
    run.get(run.partition_point(|table| table.last_key() < key)).filter(|table| table.first_key() <= key)
}

/// The tables of a run that may have keys of the range.
pub(super) fn overlapping(run: &Run, range: &KeyRange) -> Range<usize> {
    run.partition_point(|table| *table.last_key() < *range.start)
        ..run.partition_point(|table| range.end.is_empty() || *table.first_key() < *range.end)
}

/// See [`crate::Engine::cuts`]; the last one may lie behind the range, which is not empty.
pub(super) fn cuts<'a>(run: &'a Run, range: &'a KeyRange) -> impl Iterator<Item = &'a [u8]> {
    const BLOCKS: usize = 128;
    run[overlapping(run, range)].iter().flat_map(|table| {
        table.blocks[table.blocks_of(range)]
            .chunks(BLOCKS)
            .map(|blocks| table.key_at(&blocks[blocks.len() - 1].0))
    })
}

/// A scan of a run.
pub(super) struct Scan {
    run: Run,
    /// Tables that are left; the present one, and its blocks that are left.
    tables: Range<usize>,
    table: usize,
    blocks: Range<usize>,
    /// Blocks whose values are all older are left out.
    since: Timestamp,
}

impl Scan {
    /// `None`: the run has nothing in the range.
    pub(super) fn new(run: &Run, range: &KeyRange, since: Timestamp) -> Option<Scan> {
        let tables = overlapping(run, range);
        (!tables.is_empty()).then(|| Scan { run: run.clone(), tables, table: 0, blocks: 0..0, since })
    }
}

impl Source for Scan {
    fn fill(&mut self, range: &KeyRange, reverse: bool, chunk: &mut Chunk) -> Result<bool> {
        let step = |left: &mut Range<usize>| if reverse { left.next_back() } else { left.next() };
        loop {
            if let Some(block) = step(&mut self.blocks) {
                if self.run[self.table].newest[block].load(Relaxed) < self.since.0 {
                    continue;
                }
                self.run[self.table].read(block, range, chunk)?;
                if reverse {
                    chunk.reverse();
                }
                return Ok(true);
            }
            let Some(table) = step(&mut self.tables) else { return Ok(false) };
            (self.table, self.blocks) = (table, self.run[table].blocks_of(range));
        }
    }
}
