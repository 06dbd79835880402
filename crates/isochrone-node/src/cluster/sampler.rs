//! Samples the keys that this gateway's transactions use, for placement (ADR 100).
//!
//! A transaction is sampled if its random id ends in enough zeros. So all its requests agree, and the others
//! cost one load of an atomic. When a period has too many samples, one more zero is asked for and half go.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::sync::lock;
use isochrone_base::{Key, KeyRange, TxnId, keyspace};
use isochrone_placement::{Access, Append, Sample};
use isochrone_shard::api::{Mode, Piece, ReadSpan};
use isochrone_txn::coordinator::AppendSampler;

use super::router::Router;

/// Samples of one period.
const SAMPLES_MAX: usize = 192;
/// At most one transaction in four is sampled.
const ZEROS_MIN: u32 = 2;
/// Keys of one sample, and of one index in it. Further ones are left out.
const KEYS_MAX: usize = 32;
const KEYS_OF_AN_INDEX_MAX: usize = 3;
/// Tables without a primary key in one sample. The rows of further ones count as any keys.
const APPENDS_MAX: usize = 4;
/// Keys of one request that are looked at, evenly spread.
const LOOKED_AT_MAX: usize = 64;
/// A longer key is cut.
const KEY_BYTES_MAX: usize = 64;

/// See the module.
#[derive(Default)]
pub(crate) struct Sampler {
    /// Beyond [`ZEROS_MIN`]. Changes under the lock.
    zeros: AtomicU32,
    samples: Mutex<BTreeMap<TxnId, Sample>>,
}

/// Could placement give this key another shard? A topic's partition shall not draw tables into its log.
fn is_movable(key: &[u8]) -> bool {
    let is_of_a_user = keyspace::table_of(key).is_some_and(|table| table >= keyspace::FIRST_USER_TABLE);
    (is_of_a_user && key.len() >= INDEX_PREFIX_BYTES && keyspace::inbox_of(key).is_none())
        || keyspace::MOVABLE_SYSTEM_KEYS.iter().any(|prefix| key.starts_with(prefix))
}

/// A key shortly before the end of a range that has more than one.
fn near_end(range: &KeyRange) -> Option<Key> {
    let (last, rest) = range.end.split_last().filter(|_| !range.is_point())?;
    Some(last.checked_sub(1).map_or(rest.to_vec(), |before| [rest, &[before, 0xff]].concat()))
}

fn add(sample: &mut Vec<Access>, key: &[u8], is_committed: bool) {
    let key = &key[..key.len().min(KEY_BYTES_MAX)];
    if let Some(known) = sample.iter_mut().find(|access| access.key == key) {
        known.is_committed |= is_committed;
        return;
    }
    // Reads come first, and must leave room for the commit.
    let alike = || sample.iter().filter(|access| access.is_committed == is_committed);
    let of_index =
        alike().filter(|access| access.key.get(..INDEX_PREFIX_BYTES) == key.get(..INDEX_PREFIX_BYTES));
    if of_index.count() < KEYS_OF_AN_INDEX_MAX
        && sample.len() < if is_committed { KEYS_MAX } else { KEYS_MAX / 4 }
    {
        sample.push(Access { key: key.to_vec(), tenant_bytes: None, is_committed });
    }
}

impl Sampler {
    fn takes(&self, txn: TxnId) -> bool {
        txn.0.trailing_zeros() >= ZEROS_MIN + self.zeros.load(Relaxed) && txn != TxnId(0)
    }

    fn note<'a>(&self, txn: TxnId, keys: impl ExactSizeIterator<Item = &'a [u8]>, is_committed: bool) {
        if !self.takes(txn) {
            return;
        }
        let (step, mut samples) = (keys.len() / LOOKED_AT_MAX + 1, lock(&self.samples));
        for key in keys.step_by(step).filter(|key| is_movable(key)) {
            add(&mut samples.entry(txn).or_default().keys, key, is_committed);
        }
        self.thin_out(&mut samples);
    }

    fn note_append(&self, txn: TxnId, table: u32, number: i64, host: &[u8]) {
        if !self.takes(txn) {
            return;
        }
        let mut samples = lock(&self.samples);
        let appends = &mut samples.entry(txn).or_default().appends;
        if appends.len() < APPENDS_MAX && appends.iter().all(|append| append.table != table) {
            appends.push(Append { table, number, host: host[..host.len().min(KEY_BYTES_MAX)].to_vec() });
        }
        self.thin_out(&mut samples);
    }

    fn thin_out(&self, samples: &mut BTreeMap<TxnId, Sample>) {
        while samples.len() > SAMPLES_MAX {
            self.zeros.fetch_add(1, Relaxed);
            samples.retain(|txn, _| self.takes(*txn));
        }
    }

    pub fn note_read(&self, txn: TxnId, key: &[u8]) {
        self.note(txn, [key].into_iter(), false);
    }

    pub fn note_validated(&self, txn: TxnId, spans: &[ReadSpan]) {
        if self.takes(txn) {
            self.note(txn, spans.iter().map(|span| &span.range.start[..]), true);
            let ends =
                Vec::from_iter(spans.iter().take(LOOKED_AT_MAX).filter_map(|span| near_end(&span.range)));
            self.note(txn, ends.iter().map(Vec::as_slice), true);
        }
    }

    /// Bulk work is left out: it has many pieces in any layout.
    pub fn note_piece(&self, piece: &Piece) {
        if !matches!(piece.mode, Mode::Staged | Mode::Backfill) {
            self.note(piece.txn, piece.writes.iter().map(|write| &write.key[..]), true);
            self.note_validated(piece.txn, &piece.validate);
        }
    }

    /// Ends a period. Gives its samples, and the number of transactions that each stands for.
    pub fn take(&self) -> (Vec<Sample>, u32) {
        let mut samples = lock(&self.samples);
        let zeros = self.zeros.swap(0, Relaxed);
        (std::mem::take(&mut *samples).into_values().collect(), 2u32.saturating_pow(ZEROS_MIN + zeros))
    }
}

impl AppendSampler for Router {
    fn note_append(&self, txn: TxnId, table: u32, number: i64, host: &[u8]) {
        self.sampler.note_append(txn, table, number, host);
    }
}

#[cfg(test)]
mod tests {
    use isochrone_env::{Random, SplitMix64};

    use super::*;

    #[test]
    fn a_bounded_number_of_whole_transactions_stands_for_all() {
        let (sampler, random) = (Sampler::default(), SplitMix64::new(1));
        for count in [100_000, 400] {
            for txn in (0..count).map(|_| TxnId(random.next_u128())) {
                [100, 101, 1]
                    .into_iter()
                    .for_each(|table| sampler.note_read(txn, &keyspace::index_prefix(table, 0)));
            }
            let (samples, each) = sampler.take();
            assert!(samples.len() <= SAMPLES_MAX && samples.iter().all(|sample| sample.keys.len() == 2));
            assert!((samples.len() as u32 * each).abs_diff(count) < count / 4, "{} of {each}", samples.len());
        }
    }
}
