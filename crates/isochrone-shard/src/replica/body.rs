//! The body of a large staged piece: its writes lie in the engine, and memory holds only its first and last key (R31).
//!
//!     one row        its value, which the version points to once it is committed
//!     several rows   where each key ends (2 bytes a row) | the keys | for each row 0, or 1 + length and the value
//!     a load         where each key ends | the keys | 2^32 - 1 | blocks of a table, which have keys and values
//!
//! A body lies where large values do, under the piece's first key and its candidate timestamp. So it goes with its keys through
//! splits, merges and snapshots. A long one comes in several log entries, between which other commits pass.
//!
//! Invariants
//!   BD1  All keys are in the first part: one lookup says whether the piece writes a key.
//!   BD2  A piece is neither answered as staged nor fixed before its body is whole (T16).
//!   BD3  The batch that resolves a piece removes its body, unless it becomes a version's value.
//!
//! Failure: keys that cannot be read count as written, which costs a wait or a retry. A body that cannot be read at commit stops
//! the shard.

use std::sync::atomic::{AtomicU64, Ordering};

use isochrone_base::codec::{self, DecodeError, put_u64};
use isochrone_base::{Bytes, KeyRange, varint};
use isochrone_storage::mvcc::{Load, Overflow, PART_BYTES};
use isochrone_storage::{Engine, WriteBatch};

use crate::api::{Error, PieceId, Prepared, Record, Write};
use crate::config::Config;
use crate::replica::command::{BodySize, Change, Command, LoggedPiece, take_load};
use crate::replica::outcome::Outcome;
use crate::replica::record::{PreparedPiece, RecordKey, Replicated};
use crate::replica::rows;
use crate::service::LocalShards;

/// What a key takes in a body beside its bytes.
pub const BODY_KEY_BYTES: usize = 2;
/// Bytes that the keys of a body may take (BD1). A piece with more stays in memory.
pub const BODY_KEYS_BYTES_MAX: usize = PART_BYTES;

/// In place of the first value's length: the rest is a load.
const LOAD: u32 = u32::MAX;

/// What a record says of its body.
#[derive(Debug)]
pub(crate) struct Body {
    pub(crate) size: BodySize,
    /// Bytes that have arrived. Changes under the shard's mutex.
    filled: AtomicU64,
}

impl Body {
    pub(crate) fn new(size: BodySize, filled: u64) -> Body {
        Body { size, filled: AtomicU64::new(filled) }
    }

    pub(crate) fn filled(&self) -> u64 {
        self.filled.load(Ordering::Relaxed)
    }
}

/// The body of these writes; `None`: they stay in their record. It has their `load` only if it then fits one entry,
/// because further entries may come from another leader.
pub(crate) fn encode(writes: &[Write], load: Option<&[u8]>, config: &Config) -> Option<Bytes> {
    let keys: usize = writes.iter().map(|w| w.key.len() + BODY_KEY_BYTES).sum();
    let values: usize = writes.iter().flat_map(|w| &w.value).map(Bytes::len).sum();
    if writes.len() < 2 {
        return writes.first()?.value.clone().filter(|_| values > PART_BYTES);
    }
    if keys > BODY_KEYS_BYTES_MAX || writes.len() < config.body_rows_min && keys + values <= PART_BYTES / 2 {
        return None;
    }
    let mut out = Vec::with_capacity(keys + values + 3 * writes.len());
    let mut end = 0;
    for w in writes {
        end += w.key.len() as u16;
        out.extend_from_slice(&end.to_be_bytes());
    }
    writes.iter().for_each(|w| out.extend_from_slice(&w.key));
    if let Some(load) = load.filter(|load| keys + varint::BYTES_MAX + load.len() <= entry_bytes(config)) {
        put_u64(&mut out, LOAD.into());
        out.extend_from_slice(load);
        return Some(out.into());
    }
    for w in writes {
        put_u64(&mut out, w.value.as_ref().map_or(0, |value| value.len() as u64 + 1));
        out.extend_from_slice(w.value.as_deref().unwrap_or_default());
    }
    Some(out.into())
}

/// The bytes of a body that go into the entry that begins at `offset`.
pub(crate) fn entry_at(body: &Bytes, offset: usize, config: &Config) -> Bytes {
    body.slice(offset.min(body.len())..body.len().min(offset + entry_bytes(config)))
}

fn entry_bytes(config: &Config) -> usize {
    config.entry_parts.max(1) * PART_BYTES
}

/// Where the key of a row begins in a body of so many rows; for the row behind the last, where the values do.
fn key_start(body: &[u8], rows: usize, row: usize) -> Option<usize> {
    let Some(before) = row.checked_sub(1) else { return Some(rows * BODY_KEY_BYTES) };
    let end = u16::from_be_bytes(*body.get(before * BODY_KEY_BYTES..)?.first_chunk()?);
    Some(rows * BODY_KEY_BYTES + usize::from(end))
}

fn key_of(body: &[u8], rows: usize, row: usize) -> Option<&[u8]> {
    body.get(key_start(body, rows, row)?..key_start(body, rows, row + 1)?)
}

fn has_key_in(body: &[u8], rows: usize, range: &KeyRange) -> Option<bool> {
    let (mut low, mut high) = (0, rows);
    while low < high {
        let middle = low.midpoint(high);
        (low, high) =
            if *key_of(body, rows, middle)? < *range.start { (middle + 1, high) } else { (low, middle) };
    }
    Some(low < rows && range.contains(key_of(body, rows, low)?))
}

/// Is this body of so many rows a load?
pub(crate) fn is_load(body: &[u8], rows: usize) -> bool {
    let values = || body.get(key_start(body, rows, rows)?..);
    rows > 1 && values().and_then(varint::split).is_some_and(|(length, _)| length == u64::from(LOAD))
}

/// The writes of a body of several rows, ascending, and their load if they are one.
pub(crate) fn decode(body: &Bytes, rows: usize) -> Result<(Vec<Change>, Option<Load>), DecodeError> {
    const DAMAGED: DecodeError = DecodeError::Invalid("key of a staged piece");
    let mut values = codec::Reader::new(body.clone());
    values.take(key_start(body, rows, rows).ok_or(DAMAGED)?)?;
    let mut writes = Vec::with_capacity(rows);
    for row in 0..rows {
        let value = match values.u32()? {
            LOAD if row == 0 => {
                let (writes, load) = take_load(&values.take(values.remaining())?)?;
                let are_listed =
                    (0..rows).map(|row| key_of(body, rows, row)).eq(writes.iter().map(|w| Some(&w.key[..])));
                return are_listed.then_some((writes, load)).ok_or(DAMAGED);
            }
            length => length.checked_sub(1).map(|length| values.take(length as usize)).transpose()?,
        };
        writes.push(Change { key: key_of(body, rows, row).ok_or(DAMAGED)?.to_vec(), value });
    }
    values.finish().map(|()| (writes, None))
}

impl PreparedPiece {
    /// Where its body lies, under [`PreparedPiece::first_key`].
    pub(crate) fn parts(&self) -> Option<Overflow> {
        self.body.as_ref().map(|body| Overflow { id: self.piece.candidate, bytes: body.size.bytes })
    }

    pub(crate) fn first_key(&self) -> &[u8] {
        self.piece.writes.first().map_or(&[], |w| &w.key)
    }

    /// How many keys it writes.
    pub(crate) fn rows(&self) -> usize {
        self.body.as_ref().map_or(self.piece.writes.len(), |body| body.size.rows as usize)
    }

    /// Does it write keys that only its body names?
    pub(crate) fn has_keys_in_body(&self) -> bool {
        self.rows() > self.piece.writes.len()
    }

    /// The offset from which its body is still missing.
    pub(crate) fn missing_from(&self) -> Option<u64> {
        self.body.as_ref().filter(|body| body.filled() < body.size.bytes).map(Body::filled)
    }

    /// Has its body a key in the range? Yes, while the engine does not show it.
    pub(crate) fn body_touches(&self, engine: &dyn Engine, range: &KeyRange) -> bool {
        let first = self.parts().and_then(|parts| engine.get(&parts.part_key(self.first_key(), 0)).ok()?);
        first.and_then(|part| has_key_in(&part, self.rows(), range)).unwrap_or(true)
    }

    /// Writes the next bytes of its body. Others are a copy of an earlier entry, and change nothing.
    pub(crate) fn append(&self, batch: &mut WriteBatch, offset: u64, bytes: &Bytes) {
        if let (Some(body), Some(parts)) = (&self.body, self.parts())
            && self.missing_from() == Some(offset)
        {
            parts.write_at(batch, self.first_key(), offset, bytes);
            body.filled.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
    }

    /// Its body, from the rows of its parts. `None`: one is missing.
    pub(crate) fn read_body(
        &self,
        parts: Overflow,
        get: impl Fn(&[u8]) -> isochrone_storage::Result<Option<Bytes>>,
    ) -> isochrone_storage::Result<Option<Bytes>> {
        let part = |number: u64| get(&parts.part_key(self.first_key(), number as u32));
        let all: Option<Vec<Bytes>> =
            (0..parts.bytes.div_ceil(PART_BYTES as u64)).map(part).collect::<Result<_, _>>()?;
        Ok(all.map(|all| if let [only] = &all[..] { only.clone() } else { all.concat().into() }))
    }

    /// The piece with all writes of its body of several rows, which is removed (BD3).
    pub(crate) fn take_body(
        &self,
        parts: Overflow,
        engine: &dyn Engine,
        batch: &mut WriteBatch,
    ) -> Result<LoggedPiece, String> {
        let get = |key: &[u8]| batch.get(key).map_or_else(|| engine.get(key), Ok);
        let body = self.read_body(parts, get).map_err(|e| e.to_string())?;
        let body = body.ok_or_else(|| format!("T16: writes of {} are missing", self.piece.txn))?;
        parts.delete(batch, self.first_key());
        let (writes, load) = decode(&body, self.rows()).map_err(|e| e.to_string())?;
        Ok(LoggedPiece { writes, load, ..self.piece.clone() })
    }
}

impl Replicated {
    /// Applies [`Command::Append`].
    pub(crate) fn append(&self, batch: &mut WriteBatch, id: &PieceId, offset: u64, bytes: &Bytes) -> Outcome {
        if !self.ranges.contains(&id.key) {
            return Outcome::Rejected("the piece is not in the shard");
        }
        let key = RecordKey::of(id);
        if let Some(staged) = self.prepared.get(&key) {
            staged.append(batch, offset, bytes);
            rows::put(batch, key.physical(self.shard), staged.encode());
        }
        Outcome::Record(self.record(key))
    }
}

impl LocalShards {
    /// Logs what is missing of a staged piece's body, an entry at a time (BD2). A copy of the request goes on where this ends.
    pub(crate) async fn complete(&self, id: &PieceId, writes: &[Write]) -> Result<Prepared, Error> {
        let config = &self.shards.config;
        loop {
            let shard = self.shard_of(&id.key)?;
            // If it is gone, the next copy of the request finds out where to.
            let missing = shard.lock().repl.prepared.get(&RecordKey::of(id)).map(|p| p.missing_from());
            let missing =
                missing.ok_or_else(|| Error::Ambiguous("the staged piece has moved or ended".into()))?;
            let Some(offset) = missing else { return Ok(Prepared::Staged) };
            let bytes = encode(writes, None, config).map(|body| entry_at(&body, offset as usize, config));
            let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else {
                return Err(Error::Invalid("the piece was staged with other writes".into()));
            };
            let command = Command::Append { id: id.clone(), offset, bytes };
            if self.logged(&id.key, |s| s.evaluate_plain(command.clone()), Ok).await?
                == Outcome::Record(Record::Aborted)
            {
                return Ok(Prepared::Refused("aborted by somebody else".into()));
            }
        }
    }
}
