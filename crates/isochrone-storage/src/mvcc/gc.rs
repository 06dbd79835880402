//! Removing what no read above the threshold can see, and comparing what is left.

use isochrone_base::hash::Fnv64;
use isochrone_base::row::ColumnSet;
use isochrone_base::{Bytes, Key, KeyRange, Timestamp};

use super::read::{history_ts, value_of};
use super::{
    Divided, FLAG_DIVIDED, FLAG_TOMBSTONE, FLAG_VALUE, Space, decode, deleted_at, history_prefix,
    history_range, overflow_range, parse_history_key, parts, user_key,
};
use crate::{Engine, Reader, Result, WriteBatch};

/// How much one pass of [`gc`] may do.
#[derive(Clone, Copy, Debug)]
pub struct GcBudget {
    /// History entries looked at. Default 10,000: some tens of milliseconds.
    pub entries: usize,
    /// Bytes of keys and values dropped. Default 4 MiB.
    pub bytes: u64,
}

impl Default for GcBudget {
    fn default() -> GcBudget {
        GcBudget { entries: 10_000, bytes: 4 << 20 }
    }
}

/// What one pass of [`gc`] did.
#[derive(Clone, Debug, Default)]
pub struct GcProgress {
    /// To be written by the caller.
    pub batch: WriteBatch,
    /// Where the next pass goes on; `None`: the range is done.
    pub resume: Option<Key>,
    /// History entries looked at.
    pub entries: usize,
    /// Versions dropped with their large values.
    pub versions: u64,
    /// Bytes of keys and values dropped.
    pub bytes: u64,
}

/// The timestamp from which no read needs this row of the engine (invariant 2). A version that has the last
/// reference to a large value has none, because that value has to go with it.
#[inline]
pub fn dead_from(physical: &[u8], row: &[u8]) -> Option<Timestamp> {
    if physical.first() == Some(&Space::Data.byte()) {
        return deleted_at(row);
    }
    let (superseded, flags, _, rest) =
        (physical.first() == Some(&Space::History.byte())).then(|| parts(row).ok())??;
    let is_alone = || Divided::decode(Bytes::copy_from_slice(rest)).is_ok_and(|row| !row.owns_a_value());
    (matches!(flags, FLAG_VALUE | FLAG_TOMBSTONE) || flags == FLAG_DIVIDED && is_alone())
        .then_some(superseded)
}

/// One pass of garbage collection over a range of user keys. The first one lets the engine [expire](Engine::expire)
/// the dead rows. Only if the range has large values, the passes read its history, backwards and within the budget, to
/// remove those of versions that were superseded at or below the threshold. Each goes on at `resume` of the one before.
///
/// Nobody may write versions into the range until the caller has written the batch.
pub fn gc(
    engine: &dyn Engine,
    range: &KeyRange,
    threshold: Timestamp,
    budget: GcBudget,
    resume: Option<Key>,
) -> Result<GcProgress> {
    let mut done = GcProgress::default();
    if range.is_empty() {
        return Ok(done);
    }
    let mut history = history_range(range);
    match resume {
        Some(resume) => history.end = resume,
        None => [&history, &Space::Data.range(range)]
            .into_iter()
            .try_for_each(|rows| engine.expire(rows, threshold))?,
    }
    if engine.scan(&overflow_range(range), false).next().transpose()?.is_none() {
        return Ok(done);
    }
    for row in engine.scan(&history, true) {
        let (physical, bytes) = row?;
        if done.entries == budget.entries || done.bytes >= budget.bytes {
            // Everything from the last entry looked at upwards is done; this one is not.
            let mut after = physical.to_vec();
            after.push(0);
            done.resume = Some(after);
            break;
        }
        done.entries += 1;
        let (superseded, held) = decode(bytes.clone())?;
        if superseded > threshold || dead_from(&physical, &bytes).is_some() {
            continue;
        }
        let (key, _) = parse_history_key(&physical)?;
        done.bytes += held.delete_parts(&mut done.batch, &key);
        done.versions += 1;
        done.bytes += (physical.len() + bytes.len()) as u64;
        done.batch.delete(physical.to_vec());
    }
    Ok(done)
}

/// A hash of what reads of the range at or above the threshold can see, and nothing else: two replicas that applied the same
/// entries have the same hash, however far their garbage collection went. Linear in the size of the range; works on
/// one state (a snapshot, or an engine that nothing writes to).
pub fn logical_hash<R: Reader + ?Sized>(reader: &R, range: &KeyRange, threshold: Timestamp) -> Result<u64> {
    let mut hash = Fnv64::default();
    if range.is_empty() {
        return Ok(hash.finish());
    }
    for row in reader.scan(&Space::Data.range(range), false) {
        let (physical, bytes) = row?;
        let key = user_key(&physical);
        let (newest, held) = decode(bytes)?;
        hash_version(&mut hash, threshold, key, newest, &value_of(reader, key, held, ColumnSet::ALL)?);
        if newest <= threshold {
            continue;
        }
        for row in reader.scan(&KeyRange::prefix(&history_prefix(key)), false) {
            let (physical, bytes) = row?;
            let (superseded, held) = decode(bytes)?;
            if superseded <= threshold {
                // Everything older was superseded earlier. (A deletion's marker says the same of itself only.)
                break;
            }
            let ts = history_ts(&physical)?;
            if superseded > ts {
                hash_version(&mut hash, threshold, key, ts, &value_of(reader, key, held, ColumnSet::ALL)?);
            }
        }
    }
    Ok(hash.finish())
}

/// A deletion at or below the threshold looks to every read like a key that never was.
fn hash_version(hash: &mut Fnv64, threshold: Timestamp, key: &[u8], ts: Timestamp, value: &Option<Bytes>) {
    if ts <= threshold && value.is_none() {
        return;
    }
    hash.update(&(key.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(&ts.0.to_be_bytes());
    match value {
        Some(value) => {
            hash.update(&(value.len() as u64).to_be_bytes());
            hash.update(value);
        }
        None => hash.update(&u64::MAX.to_be_bytes()),
    }
}
