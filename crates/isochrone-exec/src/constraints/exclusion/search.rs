//! Finds the rows that conflict with one, among the newest committed rows and the transaction's own.

use isochrone_base::{Key, KeyRange, Timestamp};
use isochrone_catalog::rows::index_range;
use isochrone_kv::{Claim, KvTxn, Lock, Page, ScanOptions};
use isochrone_plan::writes::exclusion::{Exclusion, Probe};
use isochrone_plan::writes::references::Values;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Settings};

use crate::writes::moves::is_own;
use crate::writes::row_locks::release_unused;

const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: 64 };

/// A row that conflicts.
pub(crate) struct Rival {
    pub key: Key,
    pub values: Values,
    /// Its newest version is not in the snapshot. Only [`Search::await_writer`] tells.
    pub after_snapshot: bool,
}

/// Reads for one constraint. None of them is validated at COMMIT.
pub struct Search<'a> {
    pub(super) constraint: &'a Exclusion,
    pub(super) txn: &'a mut dyn KvTxn,
    pub(super) settings: &'a Settings,
    /// All reads so far were at or above this.
    pub(super) since: Timestamp,
}

impl<'a> Search<'a> {
    /// In this transaction.
    pub fn new(constraint: &'a Exclusion, txn: &'a mut dyn KvTxn, settings: &'a Settings) -> Search<'a> {
        Search { constraint, txn, settings, since: Timestamp::MAX }
    }

    /// Reads a page of each range, and leaves what remains of them.
    async fn next_pages(&mut self, ranges: &mut Vec<KeyRange>) -> Result<Vec<Page>, Error> {
        if self.settings.interrupt.is_due() {
            tokio::task::yield_now().await;
        }
        self.settings.interrupt.check()?;
        let (mut pages, since) = self.txn.scan_newest(ranges, PAGE).await.map_err(kv_error)?;
        *ranges = pages.iter_mut().filter_map(|page| page.rest.take()).collect();
        self.since = self.since.min(since);
        Ok(pages)
    }

    async fn among_rows(&mut self, probe: &Probe, mut rows: Vec<KeyRange>) -> Result<Option<Rival>, Error> {
        while !rows.is_empty() {
            for (key, value) in self.next_pages(&mut rows).await?.into_iter().flat_map(|page| page.rows) {
                if let Some(values) = self.constraint.conflict(probe, (&key, &value), self.settings)? {
                    return Ok(Some(Rival { key: key.to_vec(), values, after_snapshot: false }));
                }
            }
        }
        Ok(None)
    }

    /// Any row that conflicts.
    pub(super) async fn rival(&mut self, probe: &Probe) -> Result<Option<Rival>, Error> {
        let codec = &self.constraint.rows;
        let Some(mut spans) = probe.spans.clone() else {
            return self.among_rows(probe, vec![index_range(codec.table().table_id, 0)]).await;
        };
        while !spans.is_empty() {
            let mut rows = Vec::new();
            for (_, entry) in self.next_pages(&mut spans).await?.into_iter().flat_map(|page| page.rows) {
                let key = codec.key_of_entry(&entry);
                rows.extend((probe.row.as_ref() != Some(&key)).then(|| KeyRange::point(&key)));
            }
            for some in rows.chunks(PAGE.rows_max) {
                if let Some(rival) = self.among_rows(probe, some.to_vec()).await? {
                    return Ok(Some(rival));
                }
            }
        }
        Ok(None)
    }

    /// Waits for a transaction that updates or deletes a rival. `None`: the row conflicts no longer.
    pub(super) async fn await_writer(&mut self, probe: &Probe, key: Key) -> Result<Option<Rival>, Error> {
        let (value, after_snapshot) = match self.txn.claim(&key).await.map_err(kv_error)? {
            Claim::Taken { value, after_snapshot } => (Some(value), after_snapshot),
            Claim::Free => {
                release_unused(self.txn, &key)?;
                // The claim of a large transaction has only read its snapshot (X10).
                (self.txn.get_newest(&key, Lock::None).await.map_err(kv_error)?, true)
            }
        };
        let Some(value) = value else { return Ok(None) };
        let values = self.constraint.conflict(probe, (&key, &value), self.settings)?;
        Ok(values.map(|values| Rival { key, values, after_snapshot }))
    }

    /// A row that the transaction wrote, as it is now. `None`: it was undone or deleted, or is exempt.
    pub(super) async fn own_row(&mut self, key: &[u8]) -> Result<Option<Probe>, Error> {
        self.settings.interrupt.check()?;
        if !is_own(self.txn, key)? {
            return Ok(None);
        }
        let Some(value) = self.txn.peek(key).await.map_err(kv_error)? else { return Ok(None) };
        self.constraint.probe(&self.constraint.rows.decode(key, &value)?, self.settings)
    }

    /// 23P01 if a row has a rival. For a constraint that is being made, whose table is locked.
    pub async fn validate(&mut self, row: &[Datum]) -> Result<(), Error> {
        let Some(probe) = self.constraint.probe(row, self.settings)? else { return Ok(()) };
        match self.rival(&probe).await? {
            Some(rival) => {
                Err(self.constraint.violation([&probe.values, &rival.values], self.settings, true))
            }
            None => Ok(()),
        }
    }
}
