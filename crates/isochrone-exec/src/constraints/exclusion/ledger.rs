//! What a transaction has written under exclusion constraints, and its proof at COMMIT (XL1).
//!
//! A rollback to a savepoint leaves the ledger as it is. It holds the keys of rows, which are read again.

use std::collections::BTreeMap;
use std::sync::Arc;

use isochrone_base::memory::Account;
use isochrone_base::{Key, KeyRange, Timestamp, bank};
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_kv::{self as kv, KvTxn, Lock};
use isochrone_plan::writes::exclusion::{Exclusion, Probe};
use isochrone_sched::Activity;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Error, Settings};

use super::Search;
use crate::writes::row_locks::concurrent_update;

/// Rows that a transaction reserves under one guard, and in all. Further rows wait for no open writer, and
/// none waits for them.
const GUARD_RESERVATIONS_MAX: usize = 1_024;
const RESERVATIONS_MAX: usize = 32_768;
/// The keys of rows take at most this fraction of a transaction's memory.
const SHARE_DIVISOR: usize = 8;
/// What a key and a guard take in memory beside their bytes, about.
const KEY_BYTES: usize = 56;
const GUARD_BYTES: usize = 160;

/// The rows under one guard.
struct Guarded {
    /// No search for their rivals has read below this.
    since: Timestamp,
    /// `None`: they were too many to keep, so any commit under the guard is a conflict.
    rows: Option<Vec<Key>>,
}

struct Written {
    constraint: Arc<Exclusion>,
    guards: BTreeMap<Key, Guarded>,
}

/// See the module.
#[derive(Default)]
pub struct Ledger {
    /// By the ids of table and index, and so in the order of their guards.
    written: BTreeMap<(u32, u32), Written>,
    rows: usize,
    serial: u64,
    memory: Option<Account>,
}

fn id_of(constraint: &Exclusion) -> (u32, u32) {
    (constraint.rows.table().table_id, constraint.index().id)
}

impl Ledger {
    /// Has COMMIT nothing to prove?
    pub fn is_empty(&self) -> bool {
        self.written.is_empty()
    }

    /// A constraint under which the transaction has written.
    pub(crate) fn constraint(
        &self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> Result<Arc<Exclusion>, Error> {
        let written = self.written.get(&(table.table_id, index.id));
        written
            .map(|w| w.constraint.clone())
            .ok_or_else(|| Error::internal("a check has lost its constraint"))
    }

    /// The serial number for one more reservation, unless the transaction has too many.
    pub(super) fn next_reservation(&mut self, constraint: &Exclusion, probe: &Probe) -> Option<u64> {
        let guarded =
            self.written.get(&id_of(constraint)).and_then(|w| w.guards.get(&constraint.guard(probe)));
        let rows = guarded.map_or(0, |guarded| guarded.rows.as_ref().map_or(usize::MAX, Vec::len));
        self.serial += 1;
        let has_room = rows < GUARD_RESERVATIONS_MAX && self.rows < RESERVATIONS_MAX;
        (has_room && !bank::has("exclusion-takes-no-lock")).then_some(self.serial)
    }

    /// Notes a row whose rivals were searched at or above `since`.
    pub(super) fn note(
        &mut self,
        constraint: &Arc<Exclusion>,
        probe: &Probe,
        since: Timestamp,
        activity: &Activity,
    ) -> Result<(), Error> {
        let memory = self.memory.get_or_insert_with(|| activity.account());
        let new = || Written { constraint: constraint.clone(), guards: BTreeMap::new() };
        let written = self.written.entry(id_of(constraint)).or_insert_with(new);
        // A column may have been renamed.
        written.constraint = constraint.clone();
        let mut bytes = 0;
        let guarded = written.guards.entry(constraint.guard(probe)).or_insert_with(|| {
            bytes += GUARD_BYTES;
            Guarded { since, rows: Some(Vec::new()) }
        });
        guarded.since = guarded.since.min(since);
        self.rows += 1;
        if let Some(rows) = guarded.rows.take_if(|_| memory.held() > memory.budget().share() / SHARE_DIVISOR)
        {
            memory.shrink(rows.iter().map(|row| row.len() + KEY_BYTES).sum::<usize>().min(memory.held()));
        }
        if let Some((rows, row)) = guarded.rows.as_mut().zip(probe.row.as_ref()) {
            bytes += row.len() + KEY_BYTES;
            rows.push(row.clone());
        }
        Ok(memory.grow(bytes)?)
    }

    /// XL1, after the transaction's last write of a row and its deferred checks. Guards are locked in the
    /// order of their keys and only until the commit ends, so `lock_timeout` does not apply.
    pub async fn seal(
        self,
        txn: &mut dyn KvTxn,
        catalog: &CatalogSnapshot,
        settings: &Settings,
    ) -> Result<(), Error> {
        let wait_max = txn.set_lock_wait_max(kv::LOCK_WAIT_MAX);
        for ((table_id, index_id), Written { constraint, guards }) in self.written {
            // Otherwise the transaction has dropped it, or has rebuilt and validated it under a table lock.
            let is_there = catalog.table_by_oid(constraint.rows.table().oid).is_some_and(|entry| {
                entry.table.table_id == table_id
                    && entry.table.indexes.iter().any(|index| index.id == index_id)
            });
            if !is_there || bank::has("exclusion-trusts-locks") {
                continue;
            }
            for (guard, guarded) in guards {
                guarded.seal(guard, Search::new(&constraint, txn, settings)).await?;
            }
        }
        txn.set_lock_wait_max(wait_max);
        Ok(())
    }
}

impl Guarded {
    async fn seal(self, guard: Key, mut search: Search<'_>) -> Result<(), Error> {
        let (point, mut since) = (KeyRange::point(&guard), self.since);
        // The read also waits until the last holder's commit is applied.
        search.txn.get_newest(&guard, Lock::Write).await.map_err(kv_error)?;
        let has_changed = match search.txn.deletions(&point, since).await {
            Err(kv::Error::TooLarge(_)) => true,
            commits => !commits.map_err(kv_error)?.is_empty(),
        };
        if has_changed {
            for row in self.rows.ok_or_else(|| concurrent_update(&guard))? {
                if let Some(probe) = search.own_row(&row).await?
                    && let Some(rival) = search.rival(&probe).await?
                {
                    return Err(concurrent_update(&rival.key));
                }
            }
            since = search.since;
        }
        // Without a search, none of the rows is left.
        if since != Timestamp::MAX {
            search.txn.pin_since(point, since).map_err(kv_error)?;
        }
        search.txn.put(guard, None).map_err(kv_error)
    }
}
