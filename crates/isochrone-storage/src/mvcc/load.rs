//! New keys as blocks of a table. One node encodes them, and each replica stores them as they are (ADR 105).

use isochrone_base::{Bytes, Key, Timestamp, TxnId, row};
use isochrone_lsm::{Blocks, SortedRun};

use super::bulk::VALUE_BYTES_MAX;
use super::{FLAG_VALUE, HEADER_BYTES, Space, StoredValue, decode, put_row};
use crate::{Reader, Result, WriteBatch};

/// The first versions of some keys, without their timestamp.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Load(Blocks);

impl Load {
    /// The bytes of ascending writes. `None`: one of them is a deletion, or a large or partial value.
    pub fn encode<'a>(
        writes: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a Bytes>)> + Clone,
        writer: TxnId,
    ) -> Option<Vec<u8>> {
        let suits = |(key, value): (&[u8], Option<&Bytes>)| {
            let value =
                value.filter(|value| value.len() <= VALUE_BYTES_MAX && !row::is_partial(key, value))?;
            Some(1 + key.len() + HEADER_BYTES + size_of::<u64>() + value.len())
        };
        let mut run =
            SortedRun::with_capacity(writes.len(), writes.clone().map(suits).sum::<Option<usize>>()?);
        for (key, value) in writes {
            let (value, writer) = (value?, (writer.0 >> 64) as u64);
            run.push([&[Space::Data.byte()], key], |out| {
                put_row(out, Timestamp(0), FLAG_VALUE, writer, value)
            });
        }
        Some(Blocks::encode(run))
    }

    /// Checks such bytes, and shows each key and value to `visit`.
    ///
    /// # Errors
    /// `Corruption`: they are no load.
    pub fn decode(bytes: &[u8], mut visit: impl FnMut(Key, Bytes)) -> Result<Load> {
        let check = |physical: &[u8], row| match (physical.strip_prefix(&[Space::Data.byte()]), decode(row)) {
            (Some(key), Ok((_, StoredValue::Value(value, _)))) => {
                visit(key.to_vec(), value);
                true
            }
            _ => false,
        };
        Ok(Load(Blocks::decode(bytes, check)?))
    }

    /// What [`Load::encode`] has made.
    pub fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    /// Its size before compression.
    pub fn plain_bytes(&self) -> u64 {
        self.0.plain_bytes()
    }

    /// Adds its versions at `ts`, if there is no other between its first and last key. Returns whether it has.
    ///
    /// # Errors
    /// The engine failed.
    pub fn put<R: Reader + ?Sized>(&self, batch: &mut WriteBatch, reader: &R, ts: Timestamp) -> Result<bool> {
        let range = self.0.range();
        let is_empty = !batch.touches(range) && reader.scan(range, false).next().transpose()?.is_none();
        if is_empty {
            batch.put_blocks(self.0.clone(), ts.0);
        }
        Ok(is_empty)
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::KeyRange;
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::{put_version, put_versions};
    use crate::{Engine, MemEngine};

    const WRITER: TxnId = TxnId(7 << 64);

    fn rows() -> Vec<(Key, Bytes)> {
        (0..600u16).map(|n| (n.to_be_bytes().to_vec(), vec![n as u8; usize::from(n % 40)].into())).collect()
    }

    fn writes(rows: &[(Key, Bytes)]) -> impl ExactSizeIterator<Item = (&[u8], Option<&Bytes>)> + Clone {
        rows.iter().map(|(key, value)| (&key[..], Some(value)))
    }

    #[test]
    fn a_load_is_stored_as_its_writes_would_be_unless_a_version_lies_between_them() {
        let (rows, mut decoded) = (rows(), Vec::new());
        let bytes = Load::encode(writes(&rows), WRITER).unwrap();
        let load = Load::decode(&bytes, |key, value| decoded.push((key, value))).unwrap();
        assert_eq!(decoded, rows);
        let (engine, [mut loaded, mut written, mut other]) = (MemEngine::new(), <[WriteBatch; 3]>::default());
        written.set_writer(WRITER);
        put_versions(&mut written, &engine, writes(&rows), Timestamp(9)).unwrap();
        assert!(load.put(&mut loaded, &engine, Timestamp(9)).unwrap());
        assert!(loaded.rows.into_ops() == written.rows.into_ops());
        put_version(&mut other, &engine, &[1, 1, 1], Timestamp(3), None).unwrap();
        assert!(!load.put(&mut other, &engine, Timestamp(9)).unwrap());
        engine.write(other).unwrap();
        assert!(!load.put(&mut WriteBatch::new(), &engine, Timestamp(9)).unwrap());
        assert_eq!(engine.scan(&Space::Data.range(&KeyRange::all()), false).count(), 1);
    }

    proptest! {
        #[test]
        fn garbage_never_panics(at: prop::sample::Index, flip in 1..=u8::MAX) {
            let mut bytes = Load::encode(writes(&rows()), WRITER).unwrap();
            *at.get_mut(&mut bytes) ^= flip;
            prop_assert!(Load::decode(&bytes, |_, _| ()).is_err());
        }
    }
}
