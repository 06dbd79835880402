//! Writes one table or value file from ascending rows.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use isochrone_base::{Bytes, bank};
use isochrone_env::Trickle;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{InternalValue, ValueType};
use xxhash_rust::xxh3::Xxh3Default;

use super::files::{File, Files};
use super::properties::{Dead, Properties, RESTART_ROWS};
use super::{Load, Table, compression, hash, sections};
use crate::scan::Write;
use crate::{Error, Result};

/// With so many, one lookup of an absent key in a hundred reads a block in vain.
const FILTER_BITS_PER_KEY: f32 = 10.0;
/// A table counts as compressed by at most this factor, and its rows as having at least so many bytes.
const COMPRESSION_MAX: u64 = 8;
const ROW_BYTES_MIN: u64 = 16;
/// A table records so many stretches of dead blocks. With more, the shortest one goes.
const DEAD_STRETCHES_MAX: usize = 128;
pub(super) const IN_MEMORY: &str = "writing to memory does not fail";

/// What is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Compressed,
    /// It has one row in a block, so that its index names all its keys, and no filter.
    ValueFile,
}

/// If it is dropped unfinished, its file is removed.
pub(crate) struct Writer {
    file: File,
    descriptor: Trickle,
    kind: Kind,
    builder: sections::Builder,
    /// Of the whole file.
    checksum: Xxh3Default,
    properties: Properties,
    /// The rows of the next block, and their bytes.
    rows: Vec<InternalValue>,
    row_bytes: u64,
    /// The time by which all of them are dead.
    rows_dead_from: Option<u64>,
    encoded: Vec<u8>,
    index: Vec<KeyedBlockHandle>,
    hashes: Vec<u64>,
}

impl Writer {
    pub fn create(files: &Arc<Files>, kind: Kind) -> Result<Writer> {
        let (file, descriptor) =
            files.create(kind == Kind::ValueFile).map_err(Error::io("create a table"))?;
        let mut builder = sections::Builder::default();
        builder.begin("data");
        let is_compressed = kind != Kind::Plain;
        let dead = files.may_record_dead_rows.load(Relaxed).then(Dead::default);
        Ok(Writer {
            properties: Properties {
                id: file.id,
                seqno_min: u64::MAX,
                is_compressed,
                dead,
                ..Default::default()
            },
            file,
            descriptor: Trickle::new(descriptor),
            kind,
            builder,
            checksum: Xxh3Default::new(),
            rows: Vec::new(),
            row_bytes: 0,
            rows_dead_from: Some(0),
            encoded: Vec::new(),
            index: Vec::new(),
            hashes: Vec::new(),
        })
    }

    pub fn id(&self) -> u64 {
        self.file.id
    }

    /// Has the file reached this size? Rows that compress very well end it sooner, because memory holds its index
    /// and the hashes of its keys until then.
    #[inline]
    pub fn is_full(&self, bytes_max: u64) -> bool {
        let Properties { data_bytes, plain_bytes, rows, .. } = self.properties;
        data_bytes >= bytes_max
            || plain_bytes >= COMPRESSION_MAX * bytes_max
            || rows >= bytes_max / ROW_BYTES_MIN
    }

    /// Adds a row whose key is above all before it.
    pub fn push(&mut self, Write { key, value, seqno }: Write) -> Result<()> {
        let properties = &mut self.properties;
        if properties.rows == 0 {
            properties.first_key = Bytes::copy_from_slice(&key);
        }
        properties.rows += 1;
        properties.deletions += u64::from(value.is_none());
        properties.seqno_min = properties.seqno_min.min(seqno);
        properties.seqno_max = properties.seqno_max.max(seqno);
        if self.kind != Kind::ValueFile {
            self.hashes.push(hash(&key));
        }
        if let Some(dead) = &mut properties.dead {
            let time = value.as_ref().and_then(|value| (self.file.files.layout.dead_from)(&key, value));
            dead.rows += u64::from(time.is_some());
            self.rows_dead_from = self.rows_dead_from.zip(time).map(|(a, b)| a.max(b));
        }
        let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
        let value = value.unwrap_or_default();
        self.row_bytes += (key.len() + value.len()) as u64;
        self.rows.push(InternalValue::from_components(key, value, seqno, kind));
        let config = &self.file.files.config;
        if self.row_bytes >= config.block_bytes || self.kind == Kind::ValueFile {
            let step_bytes = config.step_bytes();
            self.end_block();
            if self.builder.bytes.len() as u64 >= step_bytes {
                self.write_out()?;
            }
        }
        Ok(())
    }

    fn end_block(&mut self) {
        let Some(last) = self.rows.last() else { return };
        let start = self.builder.position();
        self.encoded.clear();
        DataBlock::encode_into(&mut self.encoded, &self.rows, RESTART_ROWS, 0.0).expect(IN_MEMORY);
        let compression = compression(self.properties.is_compressed);
        Block::write_into(&mut self.builder.bytes, &self.encoded, BlockType::Data, compression)
            .expect(IN_MEMORY);
        let place = BlockHandle::new(BlockOffset(start), (self.builder.position() - start) as u32);
        // A copy, so that the key does not keep the buffer in memory that it is a part of.
        self.properties.last_key = Bytes::copy_from_slice(&last.key.user_key);
        self.index.push(KeyedBlockHandle::new(
            self.properties.last_key.clone().into(),
            last.key.seqno,
            place,
        ));
        self.properties.blocks += 1;
        self.properties.plain_bytes += self.encoded.len() as u64;
        self.properties.data_bytes = self.builder.position();
        self.rows.clear();
        self.row_bytes = 0;
        if let Some((time, dead)) = self.rows_dead_from.replace(0).zip(self.properties.dead.as_mut()) {
            let (stretches, end) = (&mut dead.stretches, self.builder.position());
            let before = stretches.pop_if(|[_, end, _]| *end == start);
            if stretches.len() == DEAD_STRETCHES_MAX {
                stretches.remove(
                    (0..stretches.len()).min_by_key(|at| stretches[*at][1] - stretches[*at][0]).unwrap_or(0),
                );
            }
            stretches.push(
                before.map_or([start, end, time], |[start, _, earlier]| [start, end, earlier.max(time)]),
            );
        }
    }

    /// Adds the blocks of a load whose keys are above all before it, to a compressed table that has only loads.
    pub fn append(&mut self, load: &Load) -> Result<()> {
        let (properties, mut end) = (&mut self.properties, self.builder.position());
        if properties.rows == 0 {
            properties.first_key = Bytes::copy_from_slice(&load.range.start);
        }
        for (last_key, bytes) in load.index() {
            properties.last_key = Bytes::copy_from_slice(last_key);
            let place = BlockHandle::new(BlockOffset(end), bytes as u32);
            self.index.push(KeyedBlockHandle::new(properties.last_key.clone().into(), 0, place));
            (properties.blocks, end) = (properties.blocks + 1, end + bytes as u64);
        }
        self.builder.bytes.extend_from_slice(&load.bytes);
        self.hashes.extend_from_slice(&load.hashes);
        properties.rows += load.hashes.len() as u64;
        (properties.plain_bytes, properties.data_bytes) = (properties.plain_bytes + load.plain_bytes, end);
        // The lowest number is still above those of older tables, and below those of newer rows (MT3). No table is
        // ingested between two loads of a memtable, because a flush follows each ingestion.
        properties.seqno_min = properties.seqno_min.min(load.seqno);
        properties.seqno_max = properties.seqno_min;
        properties.stamps.pop_if(|[_, stamp]| *stamp == load.stamp || bank::has("loads-share-a-stamp"));
        properties.stamps.push([end, load.stamp]);
        match self.builder.bytes.len() as u64 >= self.file.files.config.step_bytes() {
            true => self.write_out(),
            false => Ok(()),
        }
    }

    fn write_out(&mut self) -> Result<()> {
        self.checksum.update(&self.builder.bytes);
        self.builder.drain(|bytes| self.descriptor.append(bytes)).map_err(Error::io("write a table"))
    }

    fn add_section(&mut self, name: &'static str, kind: BlockType, bytes: &[u8]) {
        Block::write_into(self.builder.begin(name), bytes, kind, compression(false)).expect(IN_MEMORY);
    }

    /// Syncs the file, which has at least one row. Its name is not durable yet.
    pub fn finish(mut self) -> Result<Table> {
        self.end_block();
        self.add_section(
            "tli",
            BlockType::Index,
            &IndexBlock::encode_into_vec(&self.index).expect(IN_MEMORY),
        );
        if !self.hashes.is_empty() {
            let mut filter = standard_bloom::Builder::with_bpk(self.hashes.len(), FILTER_BITS_PER_KEY);
            self.hashes.iter().for_each(|hash| filter.set_with_hash(*hash));
            self.add_section("filter", BlockType::Filter, &filter.build());
        }
        let properties = DataBlock::encode_into_vec(&self.properties.rows(), 1, 0.0).expect(IN_MEMORY);
        self.add_section("meta", BlockType::Meta, &properties);
        self.builder.finish();
        self.write_out()?;
        if !bank::has("table-not-synced") {
            self.descriptor.sync().map_err(Error::io("sync a table"))?;
        }
        self.file.finish().map_err(Error::io("name a value file"))?;
        Table::open(self.file, self.checksum.digest128())
    }
}
