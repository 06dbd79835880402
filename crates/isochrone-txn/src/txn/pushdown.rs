//! A transaction's reads that shards compute over. Requests run apart from the transaction, and ahead of it.
//!
//! Invariant
//!   PD3  An answer is used only at the snapshot that it was read at, and only where the transaction has no
//!        write of its own (R7). All keys that it covers enter the read set then, also those that the program
//!        dropped.

use isochrone_base::{Bytes, KeyRange, keyspace, version};
use isochrone_kv::{Columns, Error, Offer};

use super::Txn;

impl Txn {
    pub(super) fn offer(
        &self,
        range: KeyRange,
        program: Bytes,
    ) -> impl Future<Output = Option<Offer>> + use<> {
        let who = self.at_snapshot();
        let may =
            self.cx.has(version::PUSHDOWN) && self.snapshot.is_settled() && self.writes.spilled.is_empty();
        let client = (may && keyspace::temporary_table_of(&range.start).is_none())
            .then(|| self.cx.coordinator.client.clone());
        async move {
            let computed = client?.compute(who, &range, program).await.ok()?;
            let inside = computed.cuts.iter().all(|key| *key > range.start && range.contains(key));
            let covered =
                KeyRange { start: range.start, end: computed.cuts.first().cloned().unwrap_or(range.end) };
            (inside && computed.cuts.is_sorted_by(|a, b| a < b)).then_some(Offer { who, covered, computed })
        }
    }

    pub(super) async fn take_offer(
        &mut self,
        Offer { who, covered, computed }: &Offer,
        columns: Option<Columns>,
    ) -> Result<bool, Error> {
        self.start().await?;
        let has_written =
            !self.writes.spilled.is_empty() || self.writes.buffer.range(covered).next().is_some();
        if has_written || *who != self.at_snapshot() {
            return Ok(false);
        }
        if !self.check_computed(covered, computed.newest).await.map_err(|e| self.fail(e))? {
            return Ok(false);
        }
        self.sharing
            .note_read(&self.cx, (&covered.start[..], who.ts), computed.rows as usize, || covered.clone());
        if self.tracks_reads() {
            self.reads.scanned(computed.rows as usize, &covered.start);
            self.reads.columns_of_span(covered.clone(), computed.rows as usize, self.snapshot.ts(), columns);
        }
        self.snapshot.before_answer(&self.cx, computed.newest).await.map_err(|e| self.fail(e))?;
        Ok(true)
    }
}
