//! Chooses the timestamp that a transaction reads, from AS OF SYSTEM TIME, DEFERRABLE and `read_freshness`.

use isochrone_base::keyspace::table_range;
use isochrone_base::{KeyRange, Timestamp};
use isochrone_catalog::settings::{Freshness, Settings};
use isochrone_kv::{Isolation, Snapshot};
use isochrone_types::Error;

use super::Transaction;
use crate::session::{AsOf, Planned};

impl Transaction {
    /// Later reads of replicas must see this commit (R25).
    #[inline]
    pub fn note_commit(&mut self, ts: Timestamp) {
        self.seen = self.seen.max(ts);
    }

    /// What the transaction that begins now reads.
    pub(super) fn snapshot_to_read(&mut self, settings: &Settings, isolation: Isolation) -> Snapshot {
        if let Some(chosen) = self.next.snapshot.take() {
            return chosen;
        }
        if let Some((_, ts)) = self.as_of {
            return Snapshot::At(ts);
        }
        let deferrable = self.deferrable(settings);
        match deferrable && self.stays_read_only(settings) && isolation == Isolation::Serializable {
            true => Snapshot::Settled,
            false => Snapshot::Now,
        }
    }

    /// Before a statement's transaction begins or goes on. `warn` receives a warning for the client.
    pub fn choose_snapshot(
        &mut self,
        settings: &Settings,
        planned: &Planned,
        warn: &mut dyn FnMut(&str),
    ) -> Result<(), Error> {
        // A transaction that has a time allows a statement no other, with or without BEGIN.
        let is_explicit = !self.is_implicit() || self.reads_the_past();
        if let Some(as_of) = planned.as_of {
            let now = self.ctx.db.store().now();
            let (exact, ts) = match as_of {
                AsOf::Exact(_) if !is_explicit && let Some(past) = self.whole_past() => (true, past.ts),
                AsOf::Exact(moment) => (true, moment.resolve(now)?),
                AsOf::Since(moment) => (false, moment.resolve(now)?),
            };
            let same = match (self.active(), is_explicit) {
                (_, true) => self.as_of.is_some_and(|(b, at)| b == as_of || (exact && at == ts)),
                (Some(txn), false) => txn.own == Some(Some(as_of)),
                (None, false) => {
                    if let Some(clause) = planned.clause.filter(|clause| !clause.feeds)
                        && (clause.has_other_tables || clause.has_other_calls && planned.calls)
                    {
                        let message = "AS OF SYSTEM TIME moves all tables of this query into the past; \
                                       FOR SYSTEM_TIME AS OF moves only one";
                        warn(message);
                    }
                    self.next.own = Some(Some(as_of));
                    let chosen = match exact {
                        true => ts,
                        false => self.newest_here(planned, ts).unwrap_or(ts).max(planned.valid_from),
                    };
                    self.next.snapshot = Some(Snapshot::At(chosen));
                    true
                }
            };
            if !same {
                return Err(Error::unsupported(
                    "AS OF SYSTEM TIME in a transaction that reads at another time",
                )
                .with_hint("Use BEGIN AS OF SYSTEM TIME, or SET TRANSACTION AS OF SYSTEM TIME."));
            }
        }
        if let Some(txn) = self.active() {
            if !is_explicit && txn.own.is_some() && planned.as_of.is_none() {
                return Err(Error::unsupported(
                    "a statement in the implicit transaction of one that reads AS OF SYSTEM TIME",
                ));
            }
            return Ok(());
        }
        if self.next.snapshot.is_some() {
            return Ok(());
        }
        if let Some((as_of, ts)) = self.as_of {
            if let AsOf::Since(_) = as_of
                && let Some(newest) = self.newest_here(planned, ts)
            {
                self.next.snapshot = Some(Snapshot::At(newest));
            }
            return Ok(());
        }
        let freshness = settings.read_freshness();
        let may = planned.is_read_only()
            && !planned.tables().is_empty()
            && (!is_explicit || self.stays_read_only(settings));
        if freshness == Freshness::Strong || !may || (is_explicit && self.modes.deferrable) {
            return Ok(());
        }
        if self.temporary().is_some() || settings.require_historical_reads(&self.catalog()).is_err() {
            // A read of the present meets every bound on staleness. Temporary tables have no history.
            return Ok(());
        }
        let since = match freshness {
            Freshness::Bounded(by) => self.ctx.db.store().now().minus_micros(by.as_micros() as u64),
            Freshness::Strong | Freshness::Any => Timestamp::MIN,
        };
        // What this session wrote, or has read in this way before, stays seen. A strong read is as far away as an old one.
        if let Some(newest) = self.newest_here(planned, since.max(self.seen)) {
            self.seen = newest;
            self.next.snapshot = Some(Snapshot::At(newest));
            if !is_explicit {
                self.next.own = Some(None);
            }
        }
        Ok(())
    }

    /// Is this a transaction with AS OF SYSTEM TIME?
    pub fn reads_the_past(&self) -> bool {
        self.as_of.is_some()
    }

    /// The newest timestamp at which this node can read the statement's tables by itself, if that is not below `since`.
    fn newest_here(&self, planned: &Planned, since: Timestamp) -> Option<Timestamp> {
        if let Some(reads) = &self.stale_reads {
            return Some(reads.readable).filter(|ts| *ts >= since);
        }
        let snapshot = self.catalog();
        let entries = planned.tables().iter().map(|oid| snapshot.table_by_oid(*oid));
        let ranges: Option<Vec<KeyRange>> =
            entries.map(|entry| entry.map(|e| table_range(e.table.table_id))).collect();
        let store = self.ctx.db.store();
        store.readable_here(&ranges?).map(|ts| ts.min(store.now())).filter(|ts| *ts >= since)
    }
}
