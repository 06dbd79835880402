//! Records as rows of the engine: a long one in several.
//!
//!     r shard deadline txn piece              version, ..                 a record of up to 64 KiB
//!     r shard deadline txn piece              3, length (8 bytes)         a longer one; then its parts:
//!     r shard deadline txn piece 00 number    64 KiB of it
//!
//! A block of the engine holds whole rows. One row of 40 MB was a block that every seek to the end of the keys before it read: a
//! commit that only appended rows took minutes.

use std::collections::VecDeque;

use isochrone_base::codec::DecodeError;
use isochrone_base::{Bytes, Key};
use isochrone_storage::{WriteBatch, mvcc::PART_BYTES};

use crate::replica::command::LoggedPiece;

/// In the place of a record's version: it lies in parts.
const LONG: u8 = 3;
/// Behind a record's key: the key of a part.
const PART: u8 = 0;

fn part_key(key: &[u8], number: u32) -> Key {
    [key, &[PART], &number.to_be_bytes()].concat()
}

/// Takes so many bytes off the front; copies them only if they lie in several segments.
fn take(segments: &mut VecDeque<Bytes>, bytes: usize) -> Bytes {
    let mut joined = Vec::new();
    while let Some(front) = segments.front_mut().filter(|_| joined.len() < bytes) {
        let some = front.split_to(front.len().min(bytes - joined.len()));
        if some.len() == bytes {
            return some;
        }
        joined.extend_from_slice(&some);
        if front.is_empty() {
            segments.pop_front();
        }
    }
    joined.into()
}

/// Writes the record that these segments make.
pub(crate) fn put(batch: &mut WriteBatch, key: Key, segments: Vec<Bytes>) {
    let length = segments.iter().map(Bytes::len).sum();
    let mut segments = VecDeque::from(segments);
    if !batch.in_parts(length) {
        return batch.put(key, take(&mut segments, length));
    }
    for number in 0..length.div_ceil(PART_BYTES) {
        batch.put(part_key(&key, number as u32), take(&mut segments, PART_BYTES));
    }
    let length = length as u64;
    batch.put(key, [&[LONG][..], &length.to_be_bytes()].concat());
}

/// Removes the parts that the record of a prepared piece may have; its first row is the caller's.
pub(crate) fn delete_parts(batch: &mut WriteBatch, key: &[u8], piece: &LoggedPiece) {
    // At least as long as the record: lengths and flags take less than 16 bytes each.
    let value = |v: &Option<Bytes>| v.as_ref().map_or(0, Bytes::len);
    let writes: usize = piece.writes.iter().map(|w| w.key.len() + value(&w.value) + 32).sum();
    let pieces: usize = piece.pieces.iter().map(|p| p.key.len() + 32).sum();
    let validated: usize = piece.validated.ranges().iter().map(|v| v.start.len() + v.end.len() + 32).sum();
    let bytes_max = writes + pieces + validated + 256;
    if bytes_max > PART_BYTES {
        (0..bytes_max.div_ceil(PART_BYTES)).for_each(|n| batch.delete(part_key(key, n as u32)));
    }
}

/// Puts the parts together as their rows are read, in order.
#[derive(Default, Debug)]
pub(crate) struct Gather {
    key: Bytes,
    record: Vec<u8>,
    next: u32,
    /// Bytes that are still to come.
    left: usize,
}

impl Gather {
    /// The record that is complete with this row, with its key.
    ///
    /// # Errors
    /// It is not the part that comes next.
    pub(crate) fn row(&mut self, key: Bytes, value: &[u8]) -> Result<Option<(Bytes, Bytes)>, DecodeError> {
        const DAMAGED: DecodeError = DecodeError::Invalid("part of a record");
        if self.left == 0 {
            let Some(length) = value.strip_prefix(&[LONG]) else {
                // Records are kept: a copy, so that what the row lies in is not.
                return Ok(Some((key, Bytes::copy_from_slice(value))));
            };
            let length = length.try_into().map(u64::from_be_bytes).map_err(|_| DAMAGED)?;
            let left = usize::try_from(length).ok().filter(|left| *left > 0).ok_or(DAMAGED)?;
            *self = Gather { key, left, ..Gather::default() };
            return Ok(None);
        }
        if key != part_key(&self.key, self.next) || value.is_empty() || value.len() > self.left {
            return Err(DAMAGED);
        }
        self.record.extend_from_slice(value);
        self.next += 1;
        self.left -= value.len();
        Ok((self.left == 0).then(|| {
            let done = std::mem::take(self);
            (done.key, done.record.into())
        }))
    }

    /// Nothing is missing.
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        if self.left == 0 { Ok(()) } else { Err(DecodeError::Invalid("end of a record")) }
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::{KeyRange, PieceNo, Timestamp, TxnId};
    use isochrone_storage::{Engine, MemEngine, Reader};

    use super::*;
    use crate::api::Mode;
    use crate::replica::command::{Change, Validated};

    fn piece(value: usize) -> LoggedPiece {
        let write = |n: u8| Change { key: vec![n; 3], value: Some(vec![n; value].into()) };
        LoggedPiece {
            load: None,
            txn: TxnId(7),
            piece: PieceNo::default(),
            pieces: Vec::new(),
            anchor: PieceNo::default(),
            candidate: Timestamp(1),
            mode: Mode::AtMax,
            deadline: Timestamp(2),
            max_ts: Timestamp(3),
            writes: vec![write(1), write(2)],
            validated: Validated::Near(None),
        }
    }

    fn rows(engine: &MemEngine) -> Vec<(Bytes, Bytes)> {
        engine.scan(&KeyRange::all(), false).map(Result::unwrap).collect()
    }

    fn gather(rows: &[(Bytes, Bytes)]) -> Result<Vec<(Bytes, Bytes)>, DecodeError> {
        let mut gather = Gather::default();
        let mut out = Vec::new();
        for (key, value) in rows {
            out.extend(gather.row(key.clone(), value)?);
        }
        gather.finish().map(|()| out)
    }

    #[test]
    fn records_of_any_length_come_back_and_go_whole() {
        for value in [0, 10, PART_BYTES / 2 - 40, PART_BYTES / 2, PART_BYTES, 5 * PART_BYTES] {
            let engine = MemEngine::new();
            let mut record = vec![1];
            piece(value).encode(&mut record);
            let mut batch = WriteBatch::new();
            put(
                &mut batch,
                b"r1".to_vec(),
                record.chunks(value / 2 + 7).map(Bytes::copy_from_slice).collect(),
            );
            put(&mut batch, b"r2".to_vec(), vec![vec![1, 2].into()]);
            engine.write(batch).unwrap();
            let found = rows(&engine);
            assert!(found.iter().all(|(_, v)| v.len() <= PART_BYTES));
            let whole = gather(&found).unwrap();
            let want: [(Bytes, Bytes); 2] = [("r1".into(), record.into()), ("r2".into(), vec![1, 2].into())];
            assert_eq!(whole, want);
            let mut batch = WriteBatch::new();
            delete_parts(&mut batch, b"r1", &piece(value));
            batch.delete(*b"r1");
            engine.write(batch).unwrap();
            assert_eq!(rows(&engine).len(), 1, "parts of {value} are left");
        }
    }

    #[test]
    fn a_record_that_lacks_a_part_is_damage() {
        let mut batch = WriteBatch::new();
        put(&mut batch, b"r1".to_vec(), vec![vec![1; 4 * PART_BYTES].into()]);
        let engine = MemEngine::new();
        engine.write(batch).unwrap();
        let whole = rows(&engine);
        assert_eq!((whole.len(), gather(&whole).unwrap().len()), (5, 1));
        for lost in 1..5 {
            let mut rest = whole.clone();
            rest.remove(lost);
            assert!(gather(&rest).is_err(), "{lost}");
        }
    }
}
