//! Record batches in Kafka's format 2, which is how they are stored.
//!
//!     0 base offset   8 length   12 leader epoch   16 magic   17 CRC32C of the rest   21 attributes
//!     23 last offset delta   27 base timestamp   35 highest timestamp   43 producer id   51 epoch
//!     53 base sequence   57 count   61 records, compressed as a whole
//!
//! A [`Batch`] has at least that header. Its records are checked once, when a producer sends them.

use isochrone_base::Bytes;
use isochrone_base::codec::{DecodeError, Reader};
use isochrone_base::memory::Account;
use isochrone_kv::topic_config::Config;

use crate::compression::{self, Source};
use crate::error::{Code, Result};
use crate::stored::{Decoded, Stored, stored_struct};

const LENGTH: usize = 8;
const LEADER_EPOCH: usize = 12;
const MAGIC: usize = 16;
const CRC: usize = 17;
const ATTRIBUTES: usize = 21;
const LAST_DELTA: usize = 23;
const BASE_TIMESTAMP: usize = 27;
const MAX_TIMESTAMP: usize = 35;
const PRODUCER: usize = 43;
const EPOCH: usize = 51;
const SEQUENCE: usize = 53;
const COUNT: usize = 57;
pub(crate) const HEADER_BYTES: usize = 61;

const COMPRESSION: i16 = 0x07;
const APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// The id of a producer, and its epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Producer {
    /// Its id.
    pub id: i64,
    /// A higher one fences the lower ones.
    pub epoch: i16,
}

stored_struct!(Producer { id, epoch });

/// What a record holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// Its key.
    pub key: Option<Bytes>,
    /// Its value; `None` in a tombstone.
    pub value: Option<Bytes>,
    /// Its headers, as they are encoded in a batch behind their count.
    headers: Bytes,
    header_count: i32,
}

stored_struct!(Record { key, value, headers, header_count });

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    bytes.map_or(-1, |bytes| bytes.len() as i64).put(out);
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn take_nullable(r: &mut Reader) -> Decoded<Option<Bytes>> {
    match i32::take(r)? {
        -1 => Ok(None),
        length => r.take(length.try_into().map_err(|_| DecodeError::Invalid("length"))?).map(Some),
    }
}

fn take_header(r: &mut Reader) -> Decoded<(Bytes, Option<Bytes>)> {
    Ok((take_nullable(r)?.ok_or(DecodeError::Invalid("name of a header"))?, take_nullable(r)?))
}

impl Record {
    /// One without headers.
    pub fn new(key: Option<Bytes>, value: Option<Bytes>) -> Record {
        Record { key, value, ..Record::default() }
    }

    /// The same with these headers.
    pub fn with_headers<'a>(self, headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>) -> Record {
        let (mut out, mut header_count) = (Vec::new(), 0);
        for (name, value) in headers {
            put_nullable(&mut out, Some(name.as_bytes()));
            put_nullable(&mut out, value);
            header_count += 1;
        }
        Record { headers: out.into(), header_count, ..self }
    }

    /// The names and values of its headers.
    pub fn headers(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        let mut r = Reader::new(self.headers.clone());
        std::iter::from_fn(move || take_header(&mut r).ok())
    }

    /// The most that it takes in a batch.
    pub fn bytes(&self) -> usize {
        32 + self.headers.len() + self.key.iter().chain(&self.value).map(Bytes::len).sum::<usize>()
    }

    fn append_to(&self, out: &mut Vec<u8>, timestamp_delta: i64, offset_delta: i64) {
        let mut body = Vec::with_capacity(self.bytes());
        body.push(0);
        (timestamp_delta, offset_delta).put(&mut body);
        [&self.key, &self.value].into_iter().for_each(|bytes| put_nullable(&mut body, bytes.as_deref()));
        self.header_count.put(&mut body);
        body.extend_from_slice(&self.headers);
        put_nullable(out, Some(&body));
    }
}

/// A record at its place in a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Placed {
    /// Its offset.
    pub offset: i64,
    /// In milliseconds since 1970; negative if it has none.
    pub timestamp: i64,
    /// What it holds.
    pub record: Record,
}

/// The records of a batch. It ends after an error.
pub struct Records {
    rest: Reader,
    batch: Batch,
}

impl Records {
    fn take(&mut self) -> Decoded<Placed> {
        let body = take_nullable(&mut self.rest)?.ok_or(DecodeError::Invalid("length of a record"))?;
        let mut r = Reader::new(body.clone());
        let (_attributes, timestamp_delta, offset_delta) = (r.u8()?, i64::take(&mut r)?, i32::take(&mut r)?);
        let (key, value, header_count) = (take_nullable(&mut r)?, take_nullable(&mut r)?, i32::take(&mut r)?);
        let headers = body.slice(body.len() - r.remaining()..);
        let count = u32::try_from(header_count).map_err(|_| DecodeError::Invalid("count of headers"))?;
        (0..count).try_for_each(|_| take_header(&mut r).map(drop))?;
        r.finish()?;
        let timestamp = match self.batch.attributes() & APPEND_TIME {
            0 => i64::from_be_bytes(self.batch.field(BASE_TIMESTAMP)).wrapping_add(timestamp_delta),
            _ => self.batch.max_timestamp(),
        };
        let offset = self.batch.base_offset().wrapping_add(offset_delta.into());
        Ok(Placed { offset, timestamp, record: Record { key, value, headers, header_count } })
    }
}

impl Iterator for Records {
    type Item = Result<Placed>;

    fn next(&mut self) -> Option<Result<Placed>> {
        (self.rest.remaining() > 0).then(|| {
            self.take().map_err(|error| {
                self.rest = Reader::new(Bytes::new());
                Code::INVALID_RECORD.because(format!("a record cannot be read: {error}"))
            })
        })
    }
}

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch(Bytes);

impl Stored for Batch {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
    }

    fn take(r: &mut Reader) -> Decoded<Batch> {
        Some(r.bytes()?)
            .filter(|bytes| bytes.len() >= HEADER_BYTES)
            .map(Batch)
            .ok_or(DecodeError::Invalid("batch"))
    }
}

fn set<const N: usize>(bytes: &mut [u8], at: usize, field: [u8; N]) {
    bytes[at..at + N].copy_from_slice(&field);
}

/// Gives the bytes of a batch their place. The checksum does not cover it.
pub(crate) fn set_place(batch: &mut [u8], offset: i64, leader_epoch: i32) {
    set(batch, 0, offset.to_be_bytes());
    set(batch, LEADER_EPOCH, leader_epoch.to_be_bytes());
}

fn sealed(mut bytes: Vec<u8>) -> Batch {
    let (length, crc) = ((bytes.len() - LEADER_EPOCH) as i32, crc32c::crc32c(&bytes[ATTRIBUTES..]));
    set(&mut bytes, LENGTH, length.to_be_bytes());
    set(&mut bytes, CRC, crc.to_be_bytes());
    Batch(bytes.into())
}

impl Batch {
    /// Of records that have one timestamp, and no producer. There is at least one.
    pub fn of(records: &[Record], timestamp: i64) -> Batch {
        Batch::from_producer(records, timestamp, Producer { id: -1, epoch: -1 }, -1, false)
    }

    /// The same, as a producer would send it.
    pub fn from_producer(
        records: &[Record],
        timestamp: i64,
        producer: Producer,
        sequence: i32,
        is_transactional: bool,
    ) -> Batch {
        let mut out = Vec::with_capacity(HEADER_BYTES + records.iter().map(Record::bytes).sum::<usize>());
        out.resize(HEADER_BYTES, 0);
        out[MAGIC] = 2;
        set(&mut out, ATTRIBUTES, (if is_transactional { TRANSACTIONAL } else { 0 }).to_be_bytes());
        set(&mut out, LAST_DELTA, (records.len() as i32 - 1).to_be_bytes());
        set(&mut out, BASE_TIMESTAMP, timestamp.to_be_bytes());
        set(&mut out, MAX_TIMESTAMP, timestamp.to_be_bytes());
        set(&mut out, PRODUCER, producer.id.to_be_bytes());
        set(&mut out, EPOCH, producer.epoch.to_be_bytes());
        set(&mut out, SEQUENCE, sequence.to_be_bytes());
        set(&mut out, COUNT, (records.len() as i32).to_be_bytes());
        records.iter().zip(0..).for_each(|(record, delta)| record.append_to(&mut out, 0, delta));
        sealed(out)
    }

    /// The marker that ends a producer's transaction.
    pub(crate) fn marker(producer: Producer, commits: bool, timestamp: i64) -> Batch {
        let record = Record::new(Some(vec![0, 0, 0, commits.into()].into()), Some(vec![0; 6].into()));
        let mut bytes = Vec::from(Batch::from_producer(&[record], timestamp, producer, -1, true).0);
        set(&mut bytes, ATTRIBUTES, (TRANSACTIONAL | CONTROL).to_be_bytes());
        sealed(bytes)
    }

    /// What a producer has sent for a partition, if it is one whole batch. [`Batch::checked`] looks into it.
    pub fn received(bytes: Bytes) -> Result<Batch> {
        if bytes.get(MAGIC).is_some_and(|magic| *magic < 2) {
            return Err(Code::UNSUPPORTED_FOR_MESSAGE_FORMAT.into());
        }
        let batch = Some(Batch(bytes)).filter(|batch| batch.0.len() >= HEADER_BYTES && batch.0[MAGIC] == 2);
        let batch = batch.ok_or(Code::CORRUPT_MESSAGE)?;
        match i64::from(i32::from_be_bytes(batch.field(LENGTH))) - (batch.0.len() - LEADER_EPOCH) as i64 {
            0 => Ok(batch),
            1.. => Err(Code::CORRUPT_MESSAGE.into()),
            _ => Err(Code::INVALID_RECORD.because("a request can have one batch for each partition")),
        }
    }

    /// Checks all that readers rely on, and sets the timestamp that the topic asks for.
    pub(crate) fn checked(self, config: &Config, now_ms: i64, memory: &mut Account) -> Result<Batch> {
        let invalid = |why| Err(Code::INVALID_RECORD.because(why));
        if self.0.len() > config.batch_bytes_max {
            let why = format!(
                "the batch has {} bytes, and max.message.bytes is {}",
                self.0.len(),
                config.batch_bytes_max
            );
            return Err(Code::MESSAGE_TOO_LARGE.because(why));
        } else if crc32c::crc32c(&self.0[ATTRIBUTES..]) != u32::from_be_bytes(self.field(CRC)) {
            return Err(Code::CORRUPT_MESSAGE.into());
        } else if self.attributes() & !(COMPRESSION | TRANSACTIONAL) != 0 {
            return invalid("the batch has attributes that only a broker may set");
        } else if self.producer().map_or(self.is_transactional(), |by| by.epoch < 0 || self.sequences().0 < 0)
        {
            return invalid("the batch lacks its producer's id, epoch or sequence number");
        }
        let ((before, after), mut count, mut highest) = (config.timestamp_window_ms, 0, -1);
        for placed in self.records_from(Source::Producer, memory)? {
            let Placed { offset, timestamp, record } = placed?;
            let is_timely =
                (now_ms.saturating_sub(before)..=now_ms.saturating_add(after)).contains(&timestamp);
            if offset.wrapping_sub(self.base_offset()) != count {
                return invalid("the offsets within the batch do not count from 0");
            } else if config.compacts && record.key.is_none() {
                return invalid("a record of a compacted topic needs a key");
            } else if !is_timely && timestamp != -1 && !config.uses_append_time {
                return Err(Code::INVALID_TIMESTAMP
                    .because(format!("the timestamp {timestamp} is too far from the clock")));
            }
            (count, highest) = (count + 1, highest.max(timestamp));
        }
        if count == 0 || count != i64::from(self.count()) || count != self.offsets() {
            return invalid("the batch has another number of records than it says");
        } else if highest == self.max_timestamp() && !config.uses_append_time {
            return Ok(self);
        }
        let mut bytes = self.0.to_vec();
        if config.uses_append_time {
            set(&mut bytes, ATTRIBUTES, (self.attributes() | APPEND_TIME).to_be_bytes());
            highest = now_ms;
        }
        set(&mut bytes, MAX_TIMESTAMP, highest.to_be_bytes());
        Ok(sealed(bytes))
    }

    /// The batch with only these of its records. It keeps its offsets, timestamps and producer.
    pub(crate) fn keeping(&self, records: &[Placed]) -> Batch {
        let (mut out, mut plain) = (self.0[..HEADER_BYTES].to_vec(), Vec::new());
        let base = i64::from_be_bytes(self.field(BASE_TIMESTAMP));
        for Placed { offset, timestamp, record } in records {
            record.append_to(&mut plain, timestamp.wrapping_sub(base), offset - self.base_offset());
        }
        // Consumers may lack the libraries of all other compressions.
        let compression =
            if records.is_empty() { compression::NONE } else { self.attributes() & COMPRESSION };
        compression::compress(compression, &plain, &mut out);
        set(&mut out, ATTRIBUTES, (self.attributes() & !COMPRESSION | compression).to_be_bytes());
        set(&mut out, COUNT, (records.len() as i32).to_be_bytes());
        sealed(out)
    }

    /// Its records. If it is compressed, `memory` is set to what they take.
    pub fn records(&self, memory: &mut Account) -> Result<Records> {
        self.records_from(Source::Log, memory)
    }

    fn records_from(&self, source: Source, memory: &mut Account) -> Result<Records> {
        let bytes = match self.attributes() & COMPRESSION {
            compression::NONE => self.0.slice(HEADER_BYTES..),
            other => compression::decompress(other, &self.0[HEADER_BYTES..], source, memory)?.into(),
        };
        Ok(Records { rest: Reader::new(bytes), batch: self.clone() })
    }

    fn field<const N: usize>(&self, at: usize) -> [u8; N] {
        self.0[at..at + N].try_into().expect("a batch has its header")
    }

    fn attributes(&self) -> i16 {
        i16::from_be_bytes(self.field(ATTRIBUTES))
    }

    /// As a fetch sends it.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// The offset of the first record that it had.
    pub fn base_offset(&self) -> i64 {
        i64::from_be_bytes(self.field(0))
    }

    /// The leader epoch in which it was appended.
    pub fn leader_epoch(&self) -> i32 {
        i32::from_be_bytes(self.field(LEADER_EPOCH))
    }

    /// How many offsets it takes.
    pub fn offsets(&self) -> i64 {
        i64::from(i32::from_be_bytes(self.field(LAST_DELTA))) + 1
    }

    /// The offset behind it, once it is in a log.
    pub fn end_offset(&self) -> i64 {
        self.base_offset().saturating_add(self.offsets())
    }

    /// How many records it has.
    pub(crate) fn count(&self) -> i32 {
        i32::from_be_bytes(self.field(COUNT))
    }

    pub(crate) fn max_timestamp(&self) -> i64 {
        i64::from_be_bytes(self.field(MAX_TIMESTAMP))
    }

    /// Who has sent it, if that producer is idempotent.
    pub fn producer(&self) -> Option<Producer> {
        let id = i64::from_be_bytes(self.field(PRODUCER));
        (id >= 0).then(|| Producer { id, epoch: i16::from_be_bytes(self.field(EPOCH)) })
    }

    /// Its first sequence number, and the one that follows its last. They wrap at 2^31.
    pub(crate) fn sequences(&self) -> (i32, i32) {
        let first = i32::from_be_bytes(self.field(SEQUENCE));
        (first, first.wrapping_add(self.offsets() as i32) & i32::MAX)
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.attributes() & COMPRESSION != compression::NONE
    }

    /// Is it part of a Kafka transaction?
    pub fn is_transactional(&self) -> bool {
        self.attributes() & TRANSACTIONAL != 0
    }

    /// Of a marker: whether it commits. That is the last byte of its record's key.
    pub fn marks_commit(&self) -> Option<bool> {
        (self.attributes() & CONTROL != 0).then(|| self.0.get(HEADER_BYTES + 8) == Some(&1))
    }
}

#[cfg(test)]
mod tests;
