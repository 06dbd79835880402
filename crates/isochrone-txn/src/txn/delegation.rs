//! Reads that others make for a transaction: shards that run its programs, and readers that it lends its
//! snapshot to. They run apart from the transaction, and ahead of it.
//!
//! Invariants
//!   PD3  An answer is used only at the snapshot that it was read at, and only where the transaction has no
//!        write of its own (R7). All keys that it covers enter the read set then, also those whose rows
//!        were dropped.
//!   PD4  A reader reads at the lent snapshot and with its window, or it fails. Its footprint covers every
//!        key that it has read.

use std::sync::Arc;

use isochrone_base::limits::INDEX_PREFIX_BYTES;
use isochrone_base::{Bytes, KeyRange, bank, keyspace, version};
use isochrone_kv::{Columns, Covered, Error, KvTxn, Offer, ReadAs, Snapshot, StatementSnapshot, TxnOptions};

use super::Txn;
use super::context::Context;
use crate::coordinator::Coordinator;

/// A footprint with more ranges keeps only one for each index, which also covers keys that were not read.
const RANGES_MAX: usize = 1_024;

/// The ranges that a reader has read, each with its number of rows.
#[derive(Default)]
pub(super) struct Footprint {
    ranges: Vec<(KeyRange, usize)>,
    is_coarse: bool,
}

impl Footprint {
    /// The range that a read from this key on extends.
    fn extended_by(&mut self, key: &[u8]) -> Option<&mut (KeyRange, usize)> {
        let index = key.get(..INDEX_PREFIX_BYTES)?;
        match self.is_coarse {
            true => self.ranges.iter_mut().find(|(range, _)| range.start.starts_with(index)),
            false => {
                self.ranges.last_mut().filter(|(range, _)| range.end == key && range.start.starts_with(index))
            }
        }
    }

    pub fn add(&mut self, more: &KeyRange, more_rows: usize) {
        if self.ranges.len() >= RANGES_MAX && !std::mem::replace(&mut self.is_coarse, true) {
            std::mem::take(&mut self.ranges).iter().for_each(|(range, rows)| self.add(range, *rows));
        }
        let Some((range, rows)) = self.extended_by(&more.start) else {
            return self.ranges.push((more.clone(), more_rows));
        };
        if more.start < range.start {
            range.start.clone_from(&more.start);
        }
        if !range.end.is_empty() && (more.end.is_empty() || more.end > range.end) {
            range.end.clone_from(&more.end);
        }
        *rows += more_rows;
    }

    pub fn add_key(&mut self, key: &[u8]) {
        match self.extended_by(key) {
            Some((range, rows)) if range.contains(key) => *rows += 1,
            _ => self.add(&KeyRange::point(key), 1),
        }
    }

    pub fn take(&mut self, who: ReadAs) -> Vec<Covered> {
        self.ranges.drain(..).map(|(range, rows)| Covered { who, range, rows, newest: who.ts }).collect()
    }
}

impl Coordinator {
    /// See [`isochrone_kv::KvStore::begin_reader`].
    pub fn begin_reader(self: &Arc<Coordinator>, who: ReadAs) -> Box<dyn KvTxn> {
        let ts = if bank::has("reader-takes-its-own-snapshot") { self.clock.now() } else { who.ts };
        let options = TxnOptions { read_only: true, snapshot: Snapshot::At(ts), ..TxnOptions::default() };
        let mut reader = Txn::begin(Context { coordinator: self.clone(), id: who.txn, options });
        let ReadAs { uncertain_to, observed, .. } = who;
        reader.snapshot.resume(StatementSnapshot { read_ts: ts, uncertain_to, observed });
        reader.footprint = Some(Box::default());
        reader
    }
}

impl Txn {
    pub(super) fn may_delegate(&self) -> bool {
        self.snapshot.is_settled() && self.writes.spilled.is_empty()
    }

    pub(super) fn offer(
        &self,
        range: KeyRange,
        program: Bytes,
    ) -> impl Future<Output = Option<Offer>> + use<> {
        let who = self.at_snapshot();
        let may = self.cx.has(version::PUSHDOWN) && self.may_delegate();
        let client = (may && keyspace::temporary_table_of(&range.start).is_none())
            .then(|| self.cx.coordinator.client.clone());
        async move {
            let computed = client?.compute(who, &range, program).await.ok()?;
            let range = match computed.cuts.into_iter().next() {
                Some(end) if end > range.start && range.contains(&end) => KeyRange { end, ..range },
                Some(_) => return None,
                None => range,
            };
            let covered = Covered { who, range, rows: computed.rows as usize, newest: computed.newest };
            Some(Offer { covered, output: computed.output })
        }
    }

    /// PD3.
    pub(super) async fn take_as_read(
        &mut self,
        covered: &Covered,
        columns: Option<Columns>,
    ) -> Result<bool, Error> {
        let &Covered { who, ref range, rows, newest } = covered;
        self.start().await?;
        let has_written = !self.writes.spilled.is_empty() || self.writes.buffer.range(range).next().is_some();
        if has_written || who != self.at_snapshot() {
            return Ok(false);
        }
        if !self.check_computed(range, newest).await.map_err(|e| self.fail(e))? {
            return Ok(false);
        }
        self.sharing.note_read(&self.cx, (&range.start[..], who.ts), rows, || range.clone());
        if self.tracks_reads() {
            self.reads.scanned(rows, &range.start);
            self.reads.columns_of_span(range.clone(), rows, self.snapshot.ts(), columns);
        }
        if let Some(footprint) = &mut self.footprint {
            footprint.add(range, rows);
        }
        self.snapshot.before_answer(&self.cx, newest).await.map_err(|e| self.fail(e))?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use isochrone_base::{Timestamp, TxnId};

    use super::*;

    #[test]
    fn pd4_a_footprint_is_exact_while_it_is_small_and_always_covers_its_keys() {
        let key = |n: usize| {
            [keyspace::index_prefix(100 + n as u32 % 2, 0), (n * 7_919 % 5_003).to_be_bytes().into()].concat()
        };
        for (keys, ranges) in [(RANGES_MAX, RANGES_MAX), (5_000, 2)] {
            let mut footprint = Footprint::default();
            (0..keys).for_each(|n| footprint.add_key(&key(n)));
            let covered = footprint.take(ReadAs::exactly(TxnId(1), Timestamp(1)));
            assert_eq!((covered.len(), covered.iter().map(|covered| covered.rows).sum()), (ranges, keys));
            assert!((0..keys).all(|n| covered.iter().any(|covered| covered.range.contains(&key(n)))));
        }
    }
}
