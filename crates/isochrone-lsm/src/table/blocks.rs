//! Blocks of a table that are made elsewhere, and become a part of a file as they are (ADR 105).
//!
//! Their rows have no sequence number, and the first eight bytes of each value are a blank. Both are filled in when a
//! block is read: from its [`Load`] while that is in memory, and later from the properties of its table.

use std::ops::Range;
use std::sync::Arc;

use isochrone_base::{Bytes, KeyRange};
use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{InternalValue, SeqNo, ValueType};

use super::files::LoadCache;
use super::index::Keys;
use super::properties::RESTART_ROWS;
use super::writer::IN_MEMORY;
use super::{compression, decode, hash};
use crate::scan::{Chunk, Source};
use crate::{Error, Result, SortedRun};

/// A block ends with the row that passes so many bytes.
const BLOCK_BYTES: usize = 4 << 10;
/// The length of the blank.
pub const STAMP_BYTES: usize = size_of::<u64>();

/// Compressed blocks of ascending rows, which have been checked.
#[derive(Clone)]
pub struct Blocks(Arc<Checked>);

pub(crate) struct Checked {
    pub bytes: Bytes,
    /// From its first key to its last.
    pub range: KeyRange,
    pub(super) last_keys: Keys,
    /// Where each block begins, and where the last one ends.
    starts: Vec<usize>,
    /// Of all keys, for the filter of a table.
    pub hashes: Vec<u64>,
    /// Before compression.
    pub plain_bytes: u64,
}

fn take_block(bytes: &mut &[u8]) -> Result<Block> {
    let block = Block::from_reader(bytes, compression(true)).ok();
    block.filter(|block| block.header.block_type == BlockType::Data).ok_or_else(malformed)
}

fn malformed() -> Error {
    Error::Corruption("the blocks of a load are malformed".into())
}

/// Fills the blanks of a block in.
pub(super) fn stamped(block: Block, stamp: u64) -> Block {
    let (block, stamp) = (DataBlock::new(block), stamp.to_be_bytes());
    let mut bytes = block.as_slice().to_vec();
    for value in block.iter().filter_map(|row| row.value) {
        bytes[value.0..value.1].iter_mut().zip(stamp).for_each(|(blank, byte)| *blank = byte);
    }
    Block { header: block.inner.header, data: bytes.into() }
}

impl Blocks {
    /// The bytes of some rows, each of whose values begins with a blank.
    pub fn encode(run: SortedRun) -> Vec<u8> {
        let (mut out, mut rows, mut bytes, mut plain) = (Vec::new(), Vec::new(), 0, Vec::new());
        let mut left = run.into_rows().peekable();
        while let Some((key, value)) = left.next() {
            bytes += key.len() + value.len();
            rows.push(InternalValue::from_components(key, value, 0, ValueType::Value));
            if bytes >= BLOCK_BYTES || left.peek().is_none() {
                DataBlock::encode_into(&mut plain, &rows, RESTART_ROWS, 0.0).expect(IN_MEMORY);
                Block::write_into(&mut out, &plain, BlockType::Data, compression(true)).expect(IN_MEMORY);
                bytes = 0;
                rows.clear();
                plain.clear();
            }
        }
        out
    }

    /// Checks such bytes, and shows each row to `visit`, which may refuse it.
    pub fn decode(bytes: &[u8], mut visit: impl FnMut(&[u8], Bytes) -> bool) -> Result<Blocks> {
        let (mut rest, mut starts, mut hashes, mut plain_bytes) = (bytes, vec![0], Vec::new(), 0);
        let (mut first, mut last_keys, mut chunk) = (None, Vec::<Vec<u8>>::new(), Chunk::default());
        while !rest.is_empty() {
            let block = take_block(&mut rest)?;
            plain_bytes += block.data.len() as u64;
            chunk.clear();
            decode(DataBlock::new(block), None, None, &mut chunk);
            let mut last = last_keys.last().map_or(&[][..], Vec::as_slice);
            for (key, value) in chunk.rows() {
                let is_next = last < key && u16::try_from(key.len()).is_ok();
                if !value.is_some_and(|value| is_next && value.len() >= STAMP_BYTES && visit(key, value)) {
                    return Err(malformed());
                }
                first.get_or_insert_with(|| key.to_vec());
                hashes.push(hash(key));
                last = key;
            }
            last_keys.push((chunk.len() > 0).then(|| last.to_vec()).ok_or_else(malformed)?);
            starts.push(bytes.len() - rest.len());
        }
        let (first, last) = first.zip(last_keys.last()).ok_or_else(malformed)?;
        Ok(Blocks(Arc::new(Checked {
            // A copy, so that they keep no larger buffer in memory.
            bytes: Bytes::copy_from_slice(bytes),
            range: KeyRange::new(first, KeyRange::point(last).end),
            last_keys: Keys::new(last_keys.iter().map(Vec::as_slice)),
            starts,
            hashes,
            plain_bytes,
        })))
    }

    /// What [`Blocks::encode`] has made.
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Their size before compression.
    pub fn plain_bytes(&self) -> u64 {
        self.0.plain_bytes
    }

    /// From their first key to their last.
    pub fn range(&self) -> &KeyRange {
        &self.0.range
    }
}

impl PartialEq for Blocks {
    fn eq(&self, other: &Blocks) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for Blocks {}

impl std::fmt::Debug for Blocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} rows in {:?}", self.0.hashes.len(), self.range())
    }
}

/// Blocks that have been written.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub blocks: Blocks,
    pub stamp: u64,
    pub seqno: u64,
    /// `None` while it is in a batch.
    pub cache: Option<LoadCache>,
}

impl std::ops::Deref for Load {
    type Target = Checked;

    fn deref(&self) -> &Checked {
        &self.blocks.0
    }
}

/// Those of some ascending loads that may have keys of a range.
pub(crate) fn loads_in(loads: &[Load], range: &KeyRange) -> Range<usize> {
    let first = loads.partition_point(|load| load.range.end <= range.start);
    first..first + loads[first..].partition_point(|load| load.range.overlaps(range))
}

impl Load {
    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.hashes[..]) + self.starts.len() * (32 + self.range.end.len())
    }

    /// Each block's last key, and its length.
    pub(super) fn index(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.last_keys.iter().zip(self.starts.windows(2).map(|two| two[1] - two[0]))
    }

    fn block(&self, at: usize) -> DataBlock {
        let read = || {
            let block = take_block(&mut &self.bytes[self.starts[at]..]).expect("it has been checked");
            stamped(block, self.stamp)
        };
        DataBlock::new(self.cache.as_ref().map_or_else(read, |cache| cache.block_or(at, read)))
    }

    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        let hash = self.range.contains(key).then(|| hash(key))?;
        if let Some(value) = self.cache.as_ref().and_then(|cache| cache.files.rows.get(cache.id, key, hash)) {
            return Some(value);
        }
        let row = self.block(self.last_keys.below(key)).point_read(key, SeqNo::MAX)?;
        let value = Bytes::from(row.value);
        if let Some(cache) = &self.cache {
            cache.files.rows.insert(cache.id, row.key.user_key.into(), hash, value.clone());
        }
        Some(value)
    }

    /// About the bytes that it has in a range that is not empty, before compression.
    pub fn approximate_bytes(&self, range: &KeyRange) -> u64 {
        self.plain_bytes * self.last_keys.span(range).len() as u64 / self.last_keys.len() as u64
    }

    /// Its rows, one by one.
    pub fn to_run(&self) -> SortedRun {
        let (mut run, mut chunk) = (SortedRun::default(), Chunk::default());
        for at in 0..self.last_keys.len() {
            chunk.clear();
            decode(self.block(at), None, None, &mut chunk);
            chunk
                .rows()
                .for_each(|(key, value)| run.push([key, &[]], |out| out.extend(value.unwrap_or_default())));
        }
        run
    }
}

/// A scan of the loads below a sequence number.
pub(crate) struct LoadScan {
    loads: Arc<Vec<Load>>,
    seqno: u64,
    /// What is left: loads, and blocks of the present one.
    left: Range<usize>,
    load: usize,
    blocks: Range<usize>,
}

impl LoadScan {
    /// `None`: they have nothing in the range.
    pub fn new(loads: &Arc<Vec<Load>>, range: &KeyRange, seqno: u64) -> Option<LoadScan> {
        let left = loads_in(loads, range);
        (!left.is_empty()).then(|| LoadScan { loads: loads.clone(), seqno, left, load: 0, blocks: 0..0 })
    }
}

impl Source for LoadScan {
    fn fill(&mut self, range: &KeyRange, reverse: bool, chunk: &mut Chunk) -> Result<bool> {
        let step = |left: &mut Range<usize>| if reverse { left.next_back() } else { left.next() };
        loop {
            if let Some(at) = step(&mut self.blocks) {
                let (load, end) = (&self.loads[self.load], Some(&range.end).filter(|end| !end.is_empty()));
                decode(load.block(at), Some(&range.start), end, chunk);
                chunk.set_seqno(load.seqno);
                if reverse {
                    chunk.reverse();
                }
                return Ok(true);
            }
            let Some(next) = step(&mut self.left) else { return Ok(false) };
            if self.loads[next].seqno < self.seqno {
                (self.load, self.blocks) = (next, self.loads[next].last_keys.span(range));
            }
        }
    }
}
