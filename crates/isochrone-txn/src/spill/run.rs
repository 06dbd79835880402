//! A sorted run: writes in key order, in blocks of a temporary file. Memory holds the last key of each block,
//! and a Bloom filter if one was asked for.
//!
//!     entry   key | number | kind of read | seen, unless blind | kind of value | the value, or its extent
//!
//! A key may have several entries. The form never outlives the process.

use std::cmp::Ordering;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use isochrone_base::codec::{DecodeError, Reader, put_bytes, put_ts, put_u64};
use isochrone_base::{Bytes, Key, KeyRange, Value};
use isochrone_kv::{Error, Extent, TempFile, damaged, sort};

use crate::readset::{Known, ReadKind};

/// A block ends behind so many bytes. A longer value lies outside of the blocks.
const BLOCK_BYTES: usize = if cfg!(test) { 40 } else { 16 << 10 };
/// Keys that share a word of a filter: about 1 % of absent keys pass it.
const KEYS_PER_WORD: usize = 5;
/// The number of a write that was rolled back.
pub(super) const UNDONE: usize = usize::MAX;

#[derive(Clone)]
pub(super) enum Stored {
    Inline(Option<Value>),
    OutOfLine(Arc<TempFile>, Extent),
}

impl Stored {
    pub fn load(self) -> Result<Option<Value>, Error> {
        match self {
            Stored::Inline(value) => Ok(value),
            Stored::OutOfLine(file, extent) => file.read(extent).map(Some),
        }
    }
}

/// One write.
pub(super) struct Entry {
    pub key: Bytes,
    /// Its place among the transaction's writes, or [`UNDONE`].
    pub number: usize,
    pub known: Option<Known>,
    pub value: Stored,
}

/// A block that was read, and where its entries begin.
struct Block {
    bytes: Bytes,
    starts: Vec<u16>,
}

pub(super) struct Run {
    pub file: Arc<TempFile>,
    /// With their last keys.
    blocks: Vec<(Box<[u8]>, Extent)>,
    filter: Vec<u64>,
    /// The block that the last seek found.
    cached: Mutex<Option<(usize, Arc<Block>)>>,
    pub entries: usize,
    /// The lowest number in it.
    pub oldest: usize,
    /// Entries with higher numbers were rolled back.
    pub live_to: usize,
    /// How often its entries were merged.
    pub level: u32,
    /// Bytes of memory, with one block.
    pub memory_bytes: usize,
}

pub(super) fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

/// Makes a run of entries that come in key order.
pub(super) struct Writer {
    run: Run,
    block: Vec<u8>,
    starts: Vec<u16>,
    last: Key,
}

impl Writer {
    /// With a filter for so many keys, unless that is 0.
    pub fn new(file: Arc<TempFile>, level: u32, filter_keys: usize) -> Writer {
        let filter = vec![0; filter_keys.div_ceil(KEYS_PER_WORD)];
        let memory_bytes = size_of_val(&filter[..]) + 2 * BLOCK_BYTES;
        let (blocks, cached) = Default::default();
        let run =
            Run { file, blocks, filter, cached, entries: 0, oldest: UNDONE, live_to: 0, level, memory_bytes };
        Writer { run, block: Vec::new(), starts: Vec::new(), last: Key::new() }
    }

    pub fn push(
        &mut self,
        key: &[u8],
        number: usize,
        known: Option<Known>,
        value: Option<&[u8]>,
    ) -> Result<(), Error> {
        let Writer { run, block, starts, last } = self;
        starts.push(block.len() as u16);
        put_bytes(block, key);
        put_u64(block, number as u64);
        block.push(known.map_or(0, |known| known.kind as u8));
        known.into_iter().for_each(|known| put_ts(block, known.seen));
        match value {
            None => block.push(0),
            Some(value) if value.len() <= BLOCK_BYTES => {
                block.push(1);
                put_bytes(block, value);
            }
            Some(value) => {
                let Extent { offset, bytes, checksum } = run.file.append(value)?;
                block.push(2);
                [offset, bytes.into(), checksum.into()].into_iter().for_each(|n| put_u64(block, n));
            }
        }
        if run.has_filter() {
            let (word, bits) = run.filter_bits(hash(key));
            run.filter[word] |= bits;
        }
        if number != UNDONE {
            (run.oldest, run.live_to) = (run.oldest.min(number), run.live_to.max(number));
        }
        run.entries += 1;
        key.clone_into(last);
        if block.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    /// The entries are followed by their offsets and their count.
    fn end_block(&mut self) -> Result<(), Error> {
        self.starts.push(self.starts.len() as u16);
        self.block.extend(self.starts.drain(..).flat_map(u16::to_le_bytes));
        self.run.blocks.push((self.last[..].into(), self.run.file.append(&self.block)?));
        self.run.memory_bytes += self.last.len() + size_of::<(Key, Extent)>();
        self.block.clear();
        Ok(())
    }

    pub fn finish(mut self) -> Result<Run, Error> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        self.run.blocks.shrink_to_fit();
        Ok(self.run)
    }
}

impl Block {
    fn reader(&self, start: u16) -> Reader {
        Reader::new(self.bytes.slice(usize::from(start).min(self.bytes.len())..))
    }
}

impl Run {
    pub fn has_filter(&self) -> bool {
        !self.filter.is_empty()
    }

    fn filter_bits(&self, hash: u64) -> (usize, u64) {
        let bits = (0..5).fold(0, |bits, n| bits | 1 << (hash >> (6 * n) & 63));
        ((hash >> 30) as usize % self.filter.len(), bits)
    }

    pub fn may_have(&self, hash: u64) -> bool {
        self.has_filter()
            .then(|| self.filter_bits(hash))
            .is_none_or(|(word, bits)| self.filter[word] & bits == bits)
    }

    fn block(&self, at: usize) -> Result<Arc<Block>, Error> {
        let mut cached = self.cached.lock().expect("reading a block does not panic");
        if let Some((_, block)) = cached.as_ref().filter(|(cached, _)| *cached == at) {
            return Ok(block.clone());
        }
        let bytes = self.file.read(self.blocks[at].1)?;
        let mut trailer = bytes.rchunks_exact(2).map(|n| u16::from_le_bytes([n[0], n[1]]));
        let count = trailer.next().unwrap_or(0);
        let starts = trailer.take(count.into()).rev().collect();
        Ok(cached.insert((at, Arc::new(Block { bytes, starts }))).1.clone())
    }

    fn decode(&self, mut r: Reader) -> Result<Entry, DecodeError> {
        let (key, number) = (r.bytes()?, r.u64()? as usize);
        let known = match r.u8()? {
            0 => None,
            1 => Some(Known { kind: ReadKind::Span, seen: r.ts()? }),
            2 => Some(Known { kind: ReadKind::Point, seen: r.ts()? }),
            _ => Some(Known { kind: ReadKind::Locked, seen: r.ts()? }),
        };
        let value = match r.u8()? {
            0 => Stored::Inline(None),
            1 => Stored::Inline(Some(r.bytes()?)),
            _ => Stored::OutOfLine(
                self.file.clone(),
                Extent { offset: r.u64()?, bytes: r.u32()?, checksum: r.u32()? },
            ),
        };
        Ok(Entry { key, number: if number <= self.live_to { number } else { UNDONE }, known, value })
    }
}

/// The entries of a run within a range.
struct Cursor<'a> {
    run: &'a Run,
    range: &'a KeyRange,
    reverse: bool,
    blocks: Range<usize>,
    /// With the entries that are left of it.
    block: Option<(Arc<Block>, Range<usize>)>,
    entry: Option<Entry>,
}

impl<'a> Cursor<'a> {
    fn new(run: &'a Run, range: &'a KeyRange, reverse: bool) -> Cursor<'a> {
        let before = |key: &[u8]| run.blocks.partition_point(|(last, _)| **last < *key);
        let end = if range.end.is_empty() { usize::MAX } else { before(&range.end) + 1 };
        Cursor {
            run,
            range,
            reverse,
            blocks: before(&range.start)..end.min(run.blocks.len()),
            block: None,
            entry: None,
        }
    }

    fn key(&self) -> Option<&[u8]> {
        self.entry.as_ref().map(|entry| &entry.key[..])
    }

    fn next(&mut self) -> Result<Option<Entry>, Error> {
        let step = |left: &mut Range<usize>| if self.reverse { left.next_back() } else { left.next() };
        loop {
            if let Some((block, left)) = &mut self.block
                && let Some(at) = step(left)
            {
                return self.run.decode(block.reader(block.starts[at])).map(Some).map_err(damaged);
            }
            let Some(at) = step(&mut self.blocks) else { return Ok(None) };
            let block = self.run.block(at)?;
            let before = |key: &[u8]| {
                block.starts.partition_point(|at| block.reader(*at).bytes().is_ok_and(|k| *k < *key))
            };
            let end = if self.range.end.is_empty() { block.starts.len() } else { before(&self.range.end) };
            let left = before(&self.range.start)..end;
            self.block = Some((block, left));
        }
    }
}

impl sort::Cursor for Cursor<'_> {
    type Error = Error;

    fn advance(&mut self) -> Result<bool, Error> {
        self.entry = self.next()?;
        Ok(self.entry.is_some())
    }

    fn compare(&self, other: &Self) -> Ordering {
        let order = self.key().cmp(&other.key());
        if self.reverse { order.reverse() } else { order }
    }
}

/// The entries of several runs within a range, in key order or against it.
pub(super) struct Merge<'a>(sort::Merge<Cursor<'a>>);

impl<'a> Merge<'a> {
    pub fn new(
        runs: impl IntoIterator<Item = &'a Run>,
        range: &'a KeyRange,
        reverse: bool,
    ) -> Result<Merge<'a>, Error> {
        sort::Merge::new(runs.into_iter().map(|run| Cursor::new(run, range, reverse)).collect()).map(Merge)
    }

    pub fn next(&mut self) -> Result<Option<Entry>, Error> {
        Ok(self.0.pop(|cursor| cursor.entry.take())?.flatten())
    }

    /// All entries of the next key as one: the last write up to this number, else one that is [`UNDONE`].
    pub fn next_key(&mut self, upto: usize) -> Result<Option<Entry>, Error> {
        let Some(mut out) = self.next()? else { return Ok(None) };
        let visible = |entry: &Entry| Some(entry.number).filter(|number| *number <= upto);
        // A write and a lock hold a row to their read (RS2, RS4). Any other read counts only where there is
        // neither.
        let rank = |entry: &Entry| {
            let known = entry.known?;
            let binds = entry.number != UNDONE || known.kind == ReadKind::Locked;
            Some((binds, binds || known.kind == ReadKind::Point, std::cmp::Reverse(known.seen)))
        };
        let mut best = rank(&out);
        while self.0.peek().and_then(Cursor::key) == Some(&out.key[..])
            && let Some(other) = self.next()?
        {
            if rank(&other) > best {
                (best, out.known) = (rank(&other), other.known);
            }
            if visible(&other) > visible(&out) {
                (out.number, out.value) = (other.number, other.value);
            }
        }
        out.number = visible(&out).unwrap_or(UNDONE);
        Ok(Some(out))
    }
}
