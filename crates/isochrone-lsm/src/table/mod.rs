//! A table: an immutable file of ascending rows, with an index and a filter.
//!
//!     data     blocks of rows
//!     tli      the index: the last key and the place of each block
//!     filter   a Bloom filter of all keys
//!     meta     its properties
//!
//! Opening reads only the properties. The rest is read when it is needed, and all but a summary of the index
//! competes for the cache. So neither memory nor the time of a restart grows much with the data.
//!
//! Failure: what cannot be read is an error of the read that needs it, and is noted as damage.

mod blocks;
mod files;
mod finger;
mod index;
mod properties;
mod row_cache;
mod run;
pub(crate) mod sections;
mod writer;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use isochrone_base::{Bytes, Key, KeyRange};
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{CompressionType, SeqNo};

pub use self::blocks::{Blocks, STAMP_BYTES};
pub(crate) use self::blocks::{Load, LoadScan, loads_in};
use self::files::Cached;
pub use self::files::{DiskWait, set_disk_wait};
pub(crate) use self::files::{FIRST_VALUE_FILE, File, Files};
pub(crate) use self::finger::Finger;
use self::index::{Page, Shape, Summary};
pub(crate) use self::properties::LIBRARY_VERSION;
use self::properties::Properties;
pub(crate) use self::run::{Run, Scan, Stream, covering, overlapping};
use self::sections::Sections;
pub(crate) use self::writer::{Kind, Writer};
use crate::Result;
use crate::scan::Chunk;

/// A page of the index names one block for each so many bytes of a block: 128 blocks of 4 KiB.
const BLOCK_BYTES_PER_PAGE_ENTRY: u64 = 32;

/// So many blocks tell when the rows of a table die, and so many rows of each.
const SAMPLED_BLOCKS: u64 = 16;
const SAMPLED_ROWS: usize = 4;

/// What the filters of memtables and tables know a key by.
#[inline]
pub(crate) fn hash(key: &[u8]) -> u64 {
    lsm_tree::table::filter::standard_bloom::Builder::get_hash(key)
}

fn compression(is_compressed: bool) -> CompressionType {
    if is_compressed { CompressionType::Lz4 } else { CompressionType::None }
}

/// See the module.
pub(crate) struct Table {
    pub file: File,
    pub properties: Properties,
    pub file_bytes: u64,
    /// Of the whole file, for the manifest. Reads check those of the blocks instead.
    pub checksum: u128,
    index: Range<u64>,
    filter: Option<Range<u64>>,
    summary: OnceLock<Summary>,
    deaths: OnceLock<Vec<(Key, u64)>>,
    /// Lookups that the filter might have spared since it was last read.
    unfiltered: AtomicU64,
}

/// Takes one block off the front of these bytes, and checks it.
fn take_block(file: &File, bytes: &mut &[u8], kind: BlockType, is_compressed: bool) -> Result<Block> {
    match Block::from_reader(bytes, compression(is_compressed)) {
        Ok(block) if block.header.block_type == kind => Ok(block),
        Ok(_) => Err(file.damaged(format_args!("a block is not of the kind {kind:?}"))),
        Err(error) => Err(file.damaged(format_args!("a block is damaged: {error:?}"))),
    }
}

fn read_block(file: &File, place: Range<u64>, kind: BlockType, is_compressed: bool) -> Result<Block> {
    take_block(file, &mut &file.read(place).map_err(|e| file.failed(e))?[..], kind, is_compressed)
}

impl Table {
    pub fn open(file: File, checksum: u128) -> Result<Table> {
        let file_bytes = file.len().map_err(|e| file.failed(e))?;
        let sections = Sections::read(file_bytes, |place| file.read(place)).map_err(|e| file.failed(e))?;
        // No release has written an index of two levels.
        let (Some(meta), Some(index), None) =
            (sections.get("meta"), sections.get("tli"), sections.get("index"))
        else {
            return Err(file.damaged("it has not the sections of a table"));
        };
        let properties = Properties::of(&DataBlock::new(read_block(&file, meta, BlockType::Meta, false)?))
            .filter(|properties| properties.id == file.id && properties.data_bytes <= index.start)
            .ok_or_else(|| file.damaged("it has the properties of another file"))?;
        let (filter, summary) = (sections.get("filter"), OnceLock::new());
        let (deaths, unfiltered) = Default::default();
        Ok(Table { file, properties, file_bytes, checksum, index, filter, summary, deaths, unfiltered })
    }

    #[inline]
    pub fn id(&self) -> u64 {
        self.file.id
    }

    #[inline]
    pub fn first_key(&self) -> &[u8] {
        &self.properties.first_key
    }

    #[inline]
    pub fn last_key(&self) -> &[u8] {
        &self.properties.last_key
    }

    pub fn key_range(&self) -> KeyRange {
        KeyRange::new(self.first_key(), KeyRange::point(self.last_key()).end)
    }

    pub fn overlaps(&self, range: &KeyRange) -> bool {
        *self.last_key() >= *range.start && (range.end.is_empty() || *self.first_key() < *range.end)
    }

    pub fn lies_in(&self, range: &KeyRange) -> bool {
        range.contains(self.first_key()) && range.contains(self.last_key())
    }

    fn shape(&self) -> Shape {
        let block_bytes = self.file.files.config.block_bytes;
        Shape {
            page_blocks: (block_bytes / BLOCK_BYTES_PER_PAGE_ENTRY).max(1) as usize,
            block_bytes_min: if self.properties.is_compressed { block_bytes } else { 0 },
        }
    }

    /// The first call reads the whole index.
    #[inline]
    pub fn summary(&self) -> Result<&Summary> {
        self.summary.get().map_or_else(|| self.read_summary(), Ok)
    }

    #[cold]
    fn read_summary(&self) -> Result<&Summary> {
        let index = read_block(&self.file, self.index.clone(), BlockType::Index, false)?;
        let offset = self.index.start + Header::serialized_len() as u64;
        let summary = Summary::of(&index.data, offset, self.shape(), self.properties.data_bytes);
        let summary = summary.ok_or_else(|| self.file.damaged("its index is malformed"))?;
        Ok(self.summary.get_or_init(|| summary))
    }

    pub fn page_count(&self) -> Result<usize> {
        Ok(self.summary()?.pages.len())
    }

    pub fn page(&self, number: usize) -> Result<Arc<Page>> {
        let place = &self.summary()?.pages[number];
        if let Some(Cached::Page(page)) = self.file.cached(place.entries.start) {
            return Ok(page);
        }
        let bytes = self.file.read(place.entries.clone()).map_err(|e| self.file.failed(e))?;
        let page =
            Arc::new(Page::of(&bytes, place).ok_or_else(|| self.file.damaged("its index has changed"))?);
        self.file.cache(place.entries.start, Cached::Page(page.clone()));
        Ok(page)
    }

    /// The first block with a key that is not below this one, and its page.
    fn block_of(&self, key: &[u8]) -> Result<Option<(Arc<Page>, usize)>> {
        let last_keys = &self.summary()?.last_keys;
        let Some(number) = Some(last_keys.below(key)).filter(|at| *at < last_keys.len()) else {
            return Ok(None);
        };
        let page = self.page(number)?;
        let block = page.last_keys.below(key);
        Ok(Some((page, block)))
    }

    /// Takes the block of rows that lies at this offset off the front of these bytes.
    fn take_rows(&self, bytes: &mut &[u8], offset: u64) -> Result<Block> {
        let block = take_block(&self.file, bytes, BlockType::Data, self.properties.is_compressed)?;
        Ok(match self.properties.stamp_at(offset) {
            Some(stamp) => blocks::stamped(block, stamp),
            None => block,
        })
    }

    fn read_rows(&self, place: Range<u64>) -> Result<Block> {
        self.take_rows(&mut &self.file.read(place.clone()).map_err(|e| self.file.failed(e))?[..], place.start)
    }

    /// As [`decode`], for one of its blocks.
    #[inline]
    fn decode(&self, block: DataBlock, start: Option<&Key>, end: Option<&Key>, chunk: &mut Chunk) {
        decode(block, start, end, chunk);
        if !self.properties.stamps.is_empty() {
            chunk.set_seqno(self.properties.seqno_min);
        }
    }

    /// About the bytes of its rows that are dead by the time which `threshold` gives for their keys. The first call
    /// reads some blocks, unless it has recorded that it has no dead rows.
    pub fn dead_bytes(&self, threshold: impl Fn(&[u8]) -> u64) -> Result<u64> {
        if self.properties.dead.as_ref().is_some_and(|dead| dead.rows == 0) {
            return Ok(0);
        }
        let deaths = match self.deaths.get() {
            Some(deaths) => deaths,
            None => self.sample_deaths().map(|deaths| self.deaths.get_or_init(|| deaths))?,
        };
        let dead = deaths.iter().filter(|(key, time)| *time <= threshold(key)).count();
        Ok(self.file_bytes * dead as u64 / (SAMPLED_BLOCKS * SAMPLED_ROWS as u64))
    }

    /// The dead ones among some rows that stand for equal shares of its bytes.
    fn sample_deaths(&self) -> Result<Vec<(Key, u64)>> {
        let (mut deaths, mut chunk, dead_from) =
            (Vec::new(), Chunk::default(), self.file.files.layout.dead_from);
        for n in 0..SAMPLED_BLOCKS {
            let (page, at) =
                self.block_at(self.properties.data_bytes * (2 * n + 1) / (2 * SAMPLED_BLOCKS))?;
            chunk.clear();
            decode(DataBlock::new(self.read_rows(page.block(at))?), None, None, &mut chunk);
            let (bytes, mut passed) = (chunk.bytes(), 0);
            let mut samples = (0..SAMPLED_ROWS).map(|n| bytes * (2 * n + 1) / (2 * SAMPLED_ROWS)).peekable();
            for (key, value) in chunk.rows() {
                passed += key.len() + value.as_ref().map_or(0, Bytes::len);
                while samples.next_if(|sample| *sample < passed).is_some() {
                    deaths.extend(
                        value.as_ref().and_then(|value| Some((key.to_vec(), dead_from(key, value)?))),
                    );
                }
            }
        }
        Ok(deaths)
    }

    fn load(&self, place: Range<u64>, kind: BlockType) -> Result<Block> {
        if let Some(Cached::Block(block)) = self.file.cached(place.start) {
            return Ok(block);
        }
        let block = match kind {
            BlockType::Data => self.read_rows(place.clone())?,
            _ => read_block(&self.file, place.clone(), kind, false)?,
        };
        self.file.cache(place.start, Cached::Block(block.clone()));
        Ok(block)
    }

    fn passes(&self, filter: Block, hash: u64) -> Result<bool> {
        let passes = FilterBlock::new(filter).maybe_contains_hash(hash);
        passes.map_err(|_| self.file.damaged("its filter is malformed"))
    }

    /// May it have a key with this [`hash`]? Reads the filter if the cache lacks it.
    pub fn may_have(&self, hash: u64) -> Result<bool> {
        let Some(place) = self.filter.clone() else { return Ok(true) };
        self.passes(self.load(place, BlockType::Filter)?, hash)
    }

    /// The same, if the cache has the filter.
    #[inline]
    pub fn may_have_by_cache(&self, hash: u64) -> Result<Option<bool>> {
        match self.filter.as_ref().and_then(|place| self.file.cached(place.start)) {
            Some(Cached::Block(filter)) => self.passes(filter, hash).map(Some),
            _ => Ok(None),
        }
    }

    /// Counts a lookup that the filter might have spared. It is read once those have cost as much as it does. So
    /// the filters of tables in which lookups find their keys take no memory.
    pub fn miss_filter(&self) -> Result<()> {
        let Some(place) = self.filter.clone() else { return Ok(()) };
        let cost = (place.end - place.start) / self.file.files.config.block_bytes;
        if self.unfiltered.fetch_add(1, Relaxed) >= cost {
            self.unfiltered.store(0, Relaxed);
            self.load(place, BlockType::Filter)?;
        }
        Ok(())
    }

    /// The newest row of a key with this hash. `Some(None)` is a deletion.
    pub fn get(&self, key: &[u8], hash: u64) -> Result<Option<Option<Bytes>>> {
        let (filtered, Files { rows, config, .. }) = (self.may_have_by_cache(hash)?, &*self.file.files);
        if filtered == Some(false) {
            return Ok(None);
        }
        if let Some(value) = rows.get(self.id(), key, hash) {
            return Ok(Some(Some(value)));
        }
        let Some((page, at)) = self.block_of(key)? else { return Ok(None) };
        let block = DataBlock::new(self.load(page.block(at), BlockType::Data)?);
        let Some(row) = block.point_read(key, SeqNo::MAX) else {
            return if filtered.is_none() { self.miss_filter().map(|()| None) } else { Ok(None) };
        };
        if row.is_tombstone() {
            return Ok(Some(None));
        }
        let value = Bytes::from(row.value);
        if block.as_slice().len() as u64 <= 2 * config.block_bytes {
            rows.insert(self.id(), row.key.user_key.into(), hash, value.clone());
        }
        Ok(Some(Some(value)))
    }

    /// Puts the rows that a block has in a range into an empty chunk.
    fn read(&self, page: &Page, at: usize, range: &KeyRange, chunk: &mut Chunk) -> Result<()> {
        let block = DataBlock::new(self.load(page.block(at), BlockType::Data)?);
        let begins_here = at == 0 || *page.last_keys.get(at - 1) < *range.start;
        let ends_here = !range.end.is_empty() && *page.last_keys.get(at) >= *range.end;
        let rows = block.len();
        self.decode(block, begins_here.then_some(&range.start), ends_here.then_some(&range.end), chunk);
        if chunk.len() == rows && page.newest[at].load(Relaxed) == u64::MAX {
            let newest = chunk.values().map(self.file.files.layout.timestamp_of).max();
            page.newest[at].store(newest.unwrap_or(0), Relaxed);
        }
        Ok(())
    }

    /// Where in the file the blocks lie whose last keys are in a range that is not empty.
    pub fn offsets_of(&self, range: &KeyRange) -> Result<Range<u64>> {
        let end = self.properties.data_bytes;
        let offset = |key: &[u8]| match key {
            _ if key <= self.first_key() => Ok(0),
            _ if key > self.last_key() => Ok(end),
            _ => Ok(self.block_of(key)?.map_or(end, |(page, at)| page.block(at).start)),
        };
        Ok(offset(&range.start)?..if range.end.is_empty() { end } else { offset(&range.end)? })
    }

    /// The block at such an offset, and its page.
    fn block_at(&self, offset: u64) -> Result<(Arc<Page>, usize)> {
        let page = self.page(self.summary()?.pages.partition_point(|page| page.data_end <= offset))?;
        let at = page.blocks_before(offset);
        Ok((page, at))
    }

    /// Its last key.
    pub fn key_at_offset(&self, offset: u64) -> Result<Key> {
        self.block_at(offset).map(|(page, at)| page.last_keys.get(at).to_vec())
    }

    /// The last keys of the pages that may have keys of a range, which is not empty.
    pub fn cuts(&self, range: &KeyRange) -> Result<impl Iterator<Item = &[u8]> + use<'_>> {
        let last_keys = &self.summary()?.last_keys;
        Ok(last_keys.span(range).map(|at| last_keys.get(at)))
    }

    /// Bytes of a range that is not empty, about as before compression. Only its first and last block are read.
    pub fn approximate_bytes(&self, range: &KeyRange) -> Result<u64> {
        let (summary, mut bytes, mut weight) = (self.summary()?, 0, 0);
        let pages = summary.last_keys.span(range);
        for number in pages.clone() {
            let (is_first, is_last) = (number == pages.start, number + 1 == pages.end);
            if !is_first && !is_last {
                weight += summary.pages[number].weight;
                continue;
            }
            let page = self.page(number)?;
            let blocks = page.last_keys.span(range);
            for at in blocks.clone() {
                if is_first && at == blocks.start || is_last && at + 1 == blocks.end {
                    let mut chunk = Chunk::default();
                    self.read(&page, at, range, &mut chunk)?;
                    bytes += chunk.bytes() as u64;
                } else {
                    weight += self.shape().weight(&page.block(at));
                }
            }
        }
        // The weights miss how well large values have been compressed, but the table knows that as a whole.
        let all: u64 = summary.pages.iter().map(|page| page.weight).sum();
        Ok(bytes + (weight as f64 * (self.properties.plain_bytes as f64 / all as f64).max(1.0)) as u64)
    }
}

/// Puts the rows of a block into an empty chunk, within these bounds. Their keys share one allocation (ADR 24).
#[inline]
fn decode(block: DataBlock, start: Option<&Key>, end: Option<&Key>, chunk: &mut Chunk) {
    let (bytes, mut rows, mut keys) = (block.as_slice(), block.iter(), Vec::new());
    if let Some(start) = start {
        rows.seek(start);
    }
    chunk.reserve(block.len());
    for row in rows {
        let from = keys.len();
        if from == 0 {
            let key_bytes = row.prefix.as_ref().map_or(0, |at| at.1 - at.0) + row.key.1 - row.key.0;
            keys.reserve(block.len() * key_bytes.min(64));
        }
        if let Some(prefix) = row.prefix {
            keys.extend_from_slice(&bytes[prefix.0..prefix.1]);
        }
        keys.extend_from_slice(&bytes[row.key.0..row.key.1]);
        if end.is_some_and(|end| keys[from..] >= **end) {
            break;
        }
        chunk.push(from..keys.len(), row.value.map(|at| at.0..at.1), row.seqno);
    }
    chunk.set_bytes(keys.into(), block.inner.data.into());
}
