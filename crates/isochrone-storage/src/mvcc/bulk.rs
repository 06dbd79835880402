//! Many small versions in key order become two sorted runs of a batch: the newest versions, and the history.
//!
//! The rows are those that [`super::put_version`] writes. But no row is allocated by itself, and none is
//! searched for in the batch.

use isochrone_base::{Bytes, KeyRange, Timestamp, row};
use isochrone_lsm::SortedRun;

use super::{
    FLAG_DIVIDED, FLAG_OVERFLOW, FLAG_TOMBSTONE, FLAG_VALUE, HEADER_BYTES, Newest, PART_BYTES, Space,
    StoredValue, history_prefix, put_row,
};
use crate::{Error, Reader, Result, WriteBatch};

/// Fewer rows are not worth a run, which every later lookup in the batch has to pass.
const ROWS_MIN: usize = 64;
/// Longer values are shared with the memtable, and a run would copy them.
pub(super) const VALUE_BYTES_MAX: usize = 4 << 10;

/// False: the writes do not suit runs, and the batch is unchanged.
pub(super) fn put_as_runs<'a, R: Reader + ?Sized>(
    batch: &mut WriteBatch,
    reader: &R,
    writes: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a Bytes>)> + Clone,
    ts: Timestamp,
) -> Result<bool> {
    let keys = writes.clone().map(|(key, _)| key);
    let value_bytes = writes.clone().map(|(_, value)| value.map_or(0, Bytes::len));
    if keys.len() < ROWS_MIN
        || value_bytes.clone().any(|bytes| bytes > VALUE_BYTES_MAX)
        || writes.clone().any(|(key, value)| value.is_some_and(|value| row::is_partial(key, value)))
        || !keys.clone().is_sorted_by(|a, b| a < b)
    {
        return Ok(false);
    }
    let (first, last) = keys.clone().next().zip(keys.clone().last()).expect("there are many");
    let span = KeyRange::new(first, KeyRange::point(last).end);
    let is_in_batch = batch.touches(&Space::Data.range(&span));
    let bytes = keys.clone().map(<[u8]>::len).chain(value_bytes).sum::<usize>();
    let mut data = SortedRun::with_capacity(keys.len(), bytes + keys.len() * (1 + HEADER_BYTES + 8));
    let (mut history, mut stored, writer) = (SortedRun::default(), Newest::of(reader, keys), batch.writer);
    for (key, value) in writes {
        let newest = match is_in_batch.then(|| batch.get(&super::data_key(key))).flatten() {
            Some(row) => row.map(super::decode).transpose()?,
            None => stored.row(key)?,
        };
        let prefix = if value.is_none() || newest.is_some() { history_prefix(key) } else { Vec::new() };
        let mut supersede = |at: Timestamp, flags, writer, rest: &[u8]| {
            history.push([&prefix, &(!at.0).to_be_bytes()], |out| put_row(out, ts, flags, writer, rest));
        };
        if value.is_none() && !batch.omits_markers {
            // The deletion's marker.
            supersede(ts, FLAG_TOMBSTONE, 0, &[]);
        }
        match newest {
            None => {}
            Some((newest, _)) if newest >= ts => return Err(Error::OutOfOrder { given: ts, newest }),
            // It is from before large values lay apart, and has to be moved.
            Some((_, StoredValue::Value(old, _))) if old.len() > PART_BYTES => return Ok(false),
            Some((at, StoredValue::Value(old, writer))) => supersede(at, FLAG_VALUE, writer, &old),
            Some((at, StoredValue::Deletion(writer))) => supersede(at, FLAG_TOMBSTONE, writer, &[]),
            Some((at, StoredValue::Overflow(parts, writer))) => {
                supersede(at, FLAG_OVERFLOW, writer, &parts.encode())
            }
            Some((at, StoredValue::Divided(row, writer))) => {
                supersede(at, FLAG_DIVIDED, writer, &row.encode())
            }
        }
        let (flags, value) = value.map_or((FLAG_TOMBSTONE, &[][..]), |value| (FLAG_VALUE, &value[..]));
        data.push([&[Space::Data.byte()], key], |out| put_row(out, ts, flags, writer, value));
    }
    batch.put_run(data);
    batch.put_run(history);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use isochrone_base::TxnId;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::{history_range, put_version, put_versions};
    use crate::{Engine, LsmConfig, LsmEngine, MemEngine};

    fn value() -> impl Strategy<Value = Option<Bytes>> {
        let length = prop_oneof![200 => 0..20usize, 1 => Just(PART_BYTES + 1)];
        proptest::option::weighted(0.8, length.prop_map(|length| Bytes::from(vec![length as u8; length])))
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 30, ..ProptestConfig::default() })]
        /// Each commit may share its batch with the one before, keep large values whole, or follow a range
        /// deletion.
        #[test]
        fn runs_hold_the_rows_of_single_writes(
            commits in vec((btree_map(vec(0..6u8, 1..4), value(), 1..130), any::<(bool, bool)>(), 0..6u8), 1..8),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let lsm = LsmEngine::open(dir.path(), LsmConfig::default()).unwrap();
            let engines: [&dyn Engine; 3] = [&MemEngine::new(), &MemEngine::new(), &lsm];
            for (number, engine) in engines.into_iter().enumerate() {
                let mut batch = WriteBatch::new();
                for (ts, (writes, (shares_a_batch, keeps_whole), dropped)) in (1..).zip(&commits) {
                    if !shares_a_batch {
                        engine.write(std::mem::take(&mut batch)).unwrap();
                    }
                    if *dropped == 0 {
                        batch.delete_range(Space::Data.range(&KeyRange::prefix(&[2])));
                        batch.delete_range(history_range(&KeyRange::prefix(&[2])));
                    }
                    batch.keep_whole(*keeps_whole);
                    batch.set_writer(TxnId(u128::from(ts) << 64));
                    let mut writes = writes.iter().map(|(key, value)| (&key[..], value.as_ref()));
                    match number {
                        0 => writes.try_for_each(|(key, value)| {
                            put_version(&mut batch, engine, key, Timestamp(ts), value.map(|v| &v[..])).map(drop)
                        }),
                        _ => put_versions(&mut batch, engine, writes, Timestamp(ts)),
                    }
                    .unwrap();
                }
                engine.write(batch).unwrap();
            }
            let [single, in_memory, on_disk] =
                engines.map(|engine| Vec::from_iter(engine.scan(&KeyRange::all(), false).map(Result::unwrap)));
            prop_assert!(single == in_memory && single == on_disk);
        }
    }

    #[test]
    fn a_version_that_is_not_the_newest_leaves_the_batch_unchanged() {
        let (engine, mut batch) = (MemEngine::new(), WriteBatch::new());
        let keys = Vec::from_iter((0..100u8).map(|n| [n]));
        let writes = keys.iter().map(|key| (&key[..], None));
        assert!(put_as_runs(&mut batch, &engine, writes.clone(), Timestamp(5)).unwrap());
        let again = put_as_runs(&mut batch, &engine, writes, Timestamp(5));
        assert!(matches!(again, Err(Error::OutOfOrder { .. })) && batch.len() == 200);
    }
}
