//! A run: tables in key order that share no key. Readers scan it through the cache, and merges stream it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::KeyRange;
use lsm_tree::coding::Decode;
use lsm_tree::table::DataBlock;
use lsm_tree::table::block::Header;

use super::Table;
use super::index::Page;
use crate::scan::{Chunk, Source};
use crate::{Result, Skip};

pub(crate) type Run = Arc<[Arc<Table>]>;

/// The table of a run that may have the key.
#[inline]
pub(crate) fn covering<'a>(run: &'a [Arc<Table>], key: &[u8]) -> Option<&'a Arc<Table>> {
    run.get(run.partition_point(|table| table.last_key() < key)).filter(|table| table.first_key() <= key)
}

/// The tables of a run that may have keys of a range, which is not empty.
pub(crate) fn overlapping(run: &[Arc<Table>], range: &KeyRange) -> Range<usize> {
    run.partition_point(|table| *table.last_key() < *range.start)
        ..run.partition_point(|table| range.end.is_empty() || *table.first_key() < *range.end)
}

/// A scan of a run.
pub(crate) struct Scan {
    run: Run,
    /// What is left: tables, pages of the present table, and blocks of the present page.
    tables: Range<usize>,
    table: usize,
    pages: Range<usize>,
    page: Option<(Arc<Page>, Range<usize>)>,
    /// Blocks whose values all have lower timestamps are left out.
    since: u64,
    /// Only where no older run has rows in the range, because dead rows may hide those.
    pub skip: Option<Arc<Skip>>,
}

impl Scan {
    /// `None`: the run has nothing in the range.
    pub fn new(run: &Run, range: &KeyRange, since: u64) -> Option<Scan> {
        let tables = overlapping(run, range);
        (!tables.is_empty()).then(|| Scan {
            run: run.clone(),
            tables,
            table: 0,
            pages: 0..0,
            page: None,
            since,
            skip: None,
        })
    }

    /// Are the blocks between these offsets of the present table left out?
    fn skips(&self, offsets: Range<u64>) -> bool {
        let Some(skip) = &self.skip else { return false };
        let time = self.run[self.table].properties.dead_from(offsets).filter(|time| *time <= skip.dead_at);
        time.inspect(|time| _ = skip.newest.fetch_max(*time, Relaxed)).is_some()
    }
}

impl Source for Scan {
    fn fill(&mut self, range: &KeyRange, reverse: bool, chunk: &mut Chunk) -> Result<bool> {
        let step = |left: &mut Range<usize>| if reverse { left.next_back() } else { left.next() };
        loop {
            if let Some(block) = self.page.as_mut().and_then(|(_, blocks)| step(blocks))
                && let Some((page, _)) = &self.page
            {
                if page.newest[block].load(Relaxed) < self.since || self.skips(page.block(block)) {
                    continue;
                }
                self.run[self.table].read(page, block, range, chunk)?;
                if reverse {
                    chunk.reverse();
                }
                return Ok(true);
            } else if let Some(number) = step(&mut self.pages) {
                let pages = &self.run[self.table].summary()?.pages;
                if self.skips(
                    number.checked_sub(1).map_or(0, |before| pages[before].data_end)..pages[number].data_end,
                ) {
                    continue;
                }
                let page = self.run[self.table].page(number)?;
                let blocks = page.last_keys.span(range);
                self.page = Some((page, blocks));
            } else if let Some(table) = step(&mut self.tables) {
                (self.table, self.pages) = (table, self.run[table].summary()?.last_keys.span(range));
            } else {
                return Ok(false);
            }
        }
    }
}

/// All rows of a run, ascending, in large reads that pass the cache by.
pub(crate) struct Stream {
    /// The last one is being read.
    tables: Vec<Arc<Table>>,
    /// Bytes of that table from an offset on, and how many of them are decoded.
    buffer: Vec<u8>,
    offset: u64,
    decoded: usize,
}

impl Stream {
    pub fn new(mut run: Vec<Arc<Table>>) -> Stream {
        run.reverse();
        Stream { tables: run, buffer: Vec::new(), offset: 0, decoded: 0 }
    }

    /// The next bytes of the table: at least so many, unless it ends before.
    fn peek(&mut self, table: &Table, bytes: usize) -> Result<&[u8]> {
        if self.buffer.len() < self.decoded + bytes {
            let start = self.offset + self.decoded as u64;
            let end = start + table.file.files.config.step_bytes().max(bytes as u64);
            let read = table.file.read(start..end.min(table.properties.data_bytes));
            (self.buffer, self.offset, self.decoded) = (read.map_err(|e| table.file.failed(e))?, start, 0);
        }
        Ok(&self.buffer[self.decoded..])
    }
}

impl Source for Stream {
    fn fill(&mut self, _: &KeyRange, _: bool, chunk: &mut Chunk) -> Result<bool> {
        let Some(table) = self.tables.last().cloned() else { return Ok(false) };
        let header = Header::decode_from(&mut self.peek(&table, Header::serialized_len())?);
        let header = header.map_err(|_| table.file.damaged("the header of a block is damaged"))?;
        let length = Header::serialized_len() + header.data_length as usize;
        let offset = self.offset + self.decoded as u64;
        let block = table.take_rows(&mut self.peek(&table, length)?, offset)?;
        table.decode(DataBlock::new(block), None, None, chunk);
        self.decoded += length;
        if self.offset + self.decoded as u64 == table.properties.data_bytes {
            self.tables.pop();
            (self.buffer, self.offset, self.decoded) = (Vec::new(), 0, 0);
        }
        Ok(true)
    }
}
