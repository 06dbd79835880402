//! Rows with large columns against a plain list of whole versions.

use std::collections::BTreeMap;

use isochrone_base::row::{self, ColumnSet, tag};
use isochrone_base::{Bytes, Key, KeyRange, Timestamp, bank, keyspace, varint};
use isochrone_env::SplitMix64;
use isochrone_storage::mvcc::{self, COLUMN_BYTES_MAX, GcBudget, Overflow, PART_BYTES, Space};
use isochrone_storage::{Engine, MemEngine, Reader, WriteBatch};

const COLUMNS: u64 = 3;
const LENGTHS: [usize; 5] = [3, 3, COLUMN_BYTES_MAX + 1, PART_BYTES - 9, 2 * PART_BYTES + 5];

fn key(number: u64) -> Key {
    [keyspace::index_prefix(keyspace::FIRST_USER_TABLE, 0), vec![number as u8]].concat()
}

/// Without a length, the column is omitted.
fn encode(columns: impl IntoIterator<Item = Option<(usize, u8)>>) -> Bytes {
    let mut out = vec![row::WHOLE];
    for (id, column) in (1..).zip(columns) {
        out.extend([id, column.map_or(tag::OMITTED, |_| tag::BYTES)]);
        let Some((length, first)) = column else {
            out[0] = row::PARTIAL;
            continue;
        };
        varint::write(length as u64, |byte| out.push(byte));
        out.extend((0..length).map(|at| first.wrapping_add((at % 251) as u8)));
    }
    out.into()
}

fn bytes_in(engine: &MemEngine, space: Space) -> u64 {
    engine.approximate_bytes(&space.all())
}

fn collect(engine: &MemEngine, threshold: Timestamp) {
    let budget = GcBudget { entries: usize::MAX, bytes: u64::MAX };
    engine.write(mvcc::gc(engine, &KeyRange::all(), threshold, budget, None).unwrap().batch).unwrap();
}

/// Writes a value as a staged piece does if it is large.
fn write(
    batch: &mut WriteBatch,
    engine: &MemEngine,
    key: &[u8],
    ts: Timestamp,
    value: &Bytes,
    is_staged: bool,
) {
    if is_staged && value.len() > PART_BYTES {
        let parts = Overflow { id: ts, bytes: value.len() as u64 };
        parts.write_at(batch, key, 0, value);
        mvcc::put_version_of_parts(batch, engine, key, ts, parts).unwrap();
    } else {
        mvcc::put_version(batch, engine, key, ts, Some(value)).unwrap();
    }
}

/// Two replicas begin to divide rows at different times, and cut their batches differently.
fn history(seed: u64) -> Result<(), String> {
    let (random, engines) = (SplitMix64::new(seed), [MemEngine::new(), MemEngine::new()]);
    let (mut batches, mut threshold) = ([WriteBatch::new(), WriteBatch::new()], Timestamp::MIN);
    let mut model: BTreeMap<(Key, Timestamp), Option<Bytes>> = BTreeMap::new();
    let at = |model: &BTreeMap<_, Option<Bytes>>, key: &Key, ts| {
        model
            .range((key.clone(), Timestamp::MIN)..=(key.clone(), ts))
            .next_back()
            .and_then(|(_, v)| v.clone())
    };
    for ts in (1..=40).map(Timestamp) {
        let (key, is_staged) = (key(random.below(2)), random.below(3) == 0);
        let before = at(&model, &key, ts);
        let column = |_| {
            let length = LENGTHS[random.below(LENGTHS.len() as u64) as usize];
            (before.is_none() || random.below(2) == 0).then_some((length, random.below(2) as u8))
        };
        let value = (random.below(8) > 0).then(|| encode((0..COLUMNS).map(column)));
        for (replica, (engine, batch)) in (0..).zip(engines.iter().zip(&mut batches)) {
            batch.divide_rows(ts.0 > 12 * replica);
            match &value {
                Some(value) => write(batch, engine, &key, ts, value, is_staged),
                None => _ = mvcc::put_version(batch, engine, &key, ts, None).unwrap(),
            }
            if ts.0 % (1 + 3 * replica) == 0 {
                engine.write(std::mem::take(batch)).unwrap();
            }
        }
        let whole = value.map(|value| row::completed_from(&value, &before.unwrap_or_default()).into());
        model.insert((key.clone(), ts), whole);
        if ts.0 % 4 != 0 {
            continue;
        }
        threshold = threshold.max(Timestamp(random.below(ts.0)));
        for engine in &engines {
            collect(engine, threshold);
            for ts in (threshold.0..=ts.0).map(Timestamp) {
                let wanted = ColumnSet::of((1..=COLUMNS).filter(|_| random.below(2) == 0));
                let found =
                    mvcc::get_columns_at(engine, &key, ts, wanted).map_err(|e| format!("LC2: {e}"))?;
                let (found, whole) = (found.and_then(|version| version.value), at(&model, &key, ts));
                let agrees = |(found, whole): (&Bytes, &Bytes)| {
                    !wanted.is_missing_from(&key, found) && row::completed_from(found, whole) == *whole
                };
                if found.as_ref().zip(whole.as_ref()).map_or(found != whole, |both| !agrees(both)) {
                    return Err(format!("LC1: seed {seed}: another row at {ts}"));
                }
            }
        }
    }
    let hash =
        |engine| mvcc::logical_hash(engine, &KeyRange::all(), threshold).map_err(|e| format!("LC2: {e}"));
    assert_eq!(hash(&engines[0])?, hash(&engines[1])?, "seed {seed}");
    for engine in &engines {
        let mut batch = WriteBatch::new();
        (0..2).for_each(|n| _ = mvcc::put_version(&mut batch, engine, &key(n), Timestamp(50), None).unwrap());
        engine.write(batch).unwrap();
        collect(engine, Timestamp(50));
        assert_eq!(engine.scan(&KeyRange::all(), false).count(), 0, "seed {seed}");
    }
    Ok(())
}

#[test]
fn lc1_lc2_versions_have_their_columns_until_they_are_collected() {
    bank::assert_finds("shared-column-is-collected", || (0..12).try_for_each(history).unwrap());
}

#[test]
fn a_column_that_stays_is_stored_once() {
    let (engine, large) = (MemEngine::new(), Some((100_000, 0)));
    for n in 1..=20 {
        let (mut batch, value) = (WriteBatch::new(), encode([Some((4, n)), large.filter(|_| n % 2 == 1)]));
        batch.divide_rows(true);
        write(&mut batch, &engine, &key(0), Timestamp(n.into()), &value, false);
        engine.write(batch).unwrap();
    }
    assert_eq!(bytes_in(&engine, Space::Overflow) / 1_000, 100);
    assert!(bytes_in(&engine, Space::Data) + bytes_in(&engine, Space::History) < 2_000);
    let small = mvcc::get_columns_at(&engine, &key(0), Timestamp(7), ColumnSet::of([1])).unwrap();
    assert_eq!(small.unwrap().value, Some(encode([Some((4, 7)), None])));
}

#[test]
fn a_partial_row_of_a_cleared_table_leaves_nothing() {
    for is_staged in [false, true] {
        let (engine, mut batch) = (MemEngine::new(), WriteBatch::new());
        batch.divide_rows(true);
        write(&mut batch, &engine, &key(0), Timestamp(1), &encode([None, Some((100_000, 0))]), is_staged);
        engine.write(batch).unwrap();
        assert_eq!(engine.scan(&KeyRange::all(), false).count(), 0);
    }
}

#[test]
fn bytes_that_are_no_regular_row_come_back_as_they_were() {
    let (engine, row) = (MemEngine::new(), encode([Some((9_000, 0)), Some((9_000, 1))]));
    let changed = |at: usize, byte: u8| [&row[..at], &[byte], &row[at + 1..]].concat();
    let long_id = [&[row::WHOLE, 0x81, 0], &row[2..]].concat();
    let cases = [row[..row.len() - 1].to_vec(), changed(0, 7), changed(1, 2), changed(2, 99), long_id];
    for (n, value) in (0..).zip(cases) {
        let mut batch = WriteBatch::new();
        batch.divide_rows(true);
        mvcc::put_version(&mut batch, &engine, &key(n), Timestamp(1), Some(&value)).unwrap();
        engine.write(batch).unwrap();
        assert!(mvcc::get_newest(&engine, &key(n)).unwrap().unwrap().value.unwrap() == value, "{n}");
    }
}
