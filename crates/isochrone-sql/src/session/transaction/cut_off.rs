//! Statements at a gateway that has lost its lease and serves reads of the past ([`isochrone_gateway::cut_off`]).
//!
//! Any statement may be parsed then. A query is planned only if it may read the past, runs only at a timestamp that
//! its replicas can serve, and is checked again at its end (CUT3).

use isochrone_base::keyspace::table_range;
use isochrone_base::{KeyRange, Timestamp};
use isochrone_catalog::settings::{Freshness, Settings};
use isochrone_gateway::cut_off::{CutOff, refusal};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;

use super::Transaction;
use crate::session::Planned;

/// The reads of a statement, or of a transaction in the past, since the lease has ended.
pub(crate) struct StaleReads {
    cut_off: CutOff,
    /// The keys of their tables.
    ranges: Vec<KeyRange>,
    /// Up to when those can be read.
    pub(super) readable: Timestamp,
}

impl Transaction {
    /// Whether the running statement does without a lease.
    #[inline]
    pub fn is_cut_off(&self) -> bool {
        self.stale_reads.is_some()
    }

    /// Lets a plan do without a lease, if it may read the past. False: it needs one.
    pub fn begin_stale_read(&mut self, settings: &Settings, planned: &Planned, cut_off: CutOff) -> bool {
        let may_be_stale = settings.read_freshness() != Freshness::Strong
            && planned.is_read_only()
            && !planned.tables().is_empty();
        let is_allowed = match self.active() {
            Some(txn) => txn.fixed,
            None => planned.as_of.is_some() || self.reads_the_past() || may_be_stale,
        };
        if is_allowed && !self.is_cut_off() {
            let reads = StaleReads { cut_off, ranges: Vec::new(), readable: Timestamp::MIN };
            self.stale_reads = Some(Box::new(reads));
        }
        is_allowed
    }

    /// Before a plan's snapshot is chosen: asks up to when its tables can be read. Without a plan, at the end of a
    /// statement: fails unless its reads count.
    pub fn ask_replicas<'a>(&'a mut self, planned: Option<&'a Planned>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let catalog = self.catalog();
            let Some(reads) = &mut self.stale_reads else { return Ok(()) };
            for entry in planned.iter().flat_map(|p| p.tables()).filter_map(|oid| catalog.table_by_oid(*oid))
            {
                let range = table_range(entry.table.table_id);
                if entry.table.holds_rows() && !reads.ranges.contains(&range) {
                    reads.ranges.push(range);
                }
            }
            reads.readable = self.ctx.db.readable_when(&reads.cut_off, &reads.ranges).await?;
            Ok(())
        })
    }

    /// After the transaction has begun: fails unless a plan can be served at its timestamp.
    pub fn check_readable(&self, planned: &Planned) -> Result<(), Error> {
        let (Some(reads), Some(txn)) = (&self.stale_reads, self.active()) else { return Ok(()) };
        if !txn.fixed {
            return Err(self.ctx.db.not_served());
        }
        if txn.kv.read_ts().max(planned.valid_from) <= reads.readable {
            return Ok(());
        }
        if planned.valid_from > reads.readable {
            return Err(refusal("its replicas of these tables are older than their definitions"));
        }
        let age_s = self.ctx.db.store().now().micros().saturating_sub(reads.readable.micros()) / 1_000_000;
        Err(refusal("cannot read these tables at so late a time")
            .with_detail(format!("The newest state that it can read is {age_s} s old."))
            .with_hint("with_max_staleness() with a longer bound chooses that state."))
    }
}
