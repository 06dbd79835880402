//! Deferrable UNIQUE and PRIMARY KEY constraints. Their entries end in the row's key, as those of other indexes do, so two
//! rows can have one key for a while.
//!
//! Invariant
//!   UK1  Who gives a row a key claims the start of that key's span before it commits, finds no second entry
//!        among the newest, and deletes the claimed key, which never has a value. Of two such transactions the
//!        later one has seen the other, or fails with 40001, at every isolation level. Before cluster version 3
//!        it also pins the span, because older nodes write only their entries.
//!
//! All open writers of a key share a lock on the start of its span. The first does the above at once. As in
//! PostgreSQL, a later one goes on, and waits for the others when the constraint is checked. So the 40001
//! comes only if locks were lost.

use isochrone_base::{Bytes, KeyRange, Timestamp, Value, version};
use isochrone_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use isochrone_catalog::rows::{BATCH_ROWS, unique_violation};
use isochrone_kv::{KvTxn, Lock, LockMode, ScanOptions};
use isochrone_plan::writes::references::{Lookup, Values};
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error, Settings, SqlState};

use crate::constraints::claims;
use crate::writes::moves;
use crate::writes::row_locks::NoWait;

/// A deferrable constraint and its table.
#[derive(Clone, Copy)]
pub struct UniqueKey<'a>(pub &'a TableDescriptor, pub &'a IndexDescriptor);

/// The first two entries in a span: the newest, and when they were so; or else those of the snapshot.
async fn two_entries(
    txn: &mut dyn KvTxn,
    span: &KeyRange,
    newest: bool,
) -> Result<(Vec<(Bytes, Value)>, Timestamp), Error> {
    let options = ScanOptions { reverse: false, rows_max: 2 };
    let (mut rest, mut entries, mut since) = (Some(span.clone()), Vec::new(), Timestamp::MAX);
    while let Some(range) = rest.filter(|_| entries.len() < 2) {
        let (page, ts) = match newest {
            true => txn.peek_scan_newest(&range, options).await,
            false => txn.peek_scan(&range, options).await.map(|page| (page, since)),
        }
        .map_err(kv_error)?;
        entries.extend(page.rows);
        (rest, since) = (page.rest, since.min(ts));
    }
    Ok((entries, since))
}

/// Is an entry that the transaction has written still in the span?
async fn has_own_entry(txn: &mut dyn KvTxn, span: &KeyRange) -> Result<bool, Error> {
    let (mut rest, options) = (Some(span.clone()), ScanOptions { reverse: false, rows_max: BATCH_ROWS });
    while let Some(range) = rest {
        let (page, _) = txn.peek_scan_newest(&range, options).await.map_err(kv_error)?;
        for (entry, _) in &page.rows {
            if moves::is_own(txn, entry)? {
                return Ok(true);
            }
        }
        rest = page.rest;
    }
    Ok(false)
}

/// UK1, after a wait for the key's other writers. False: there is a second entry.
async fn take(txn: &mut dyn KvTxn, span: &KeyRange) -> Result<bool, Error> {
    txn.claim(&span.start).await.map_err(kv_error)?;
    txn.downgrade(&span.start, |_| LockMode::NoKeyUpdate);
    let (entries, since) = two_entries(txn, span, true).await?;
    if entries.len() > 1 {
        txn.downgrade(&span.start, |_| LockMode::KeyShare);
        return Ok(false);
    }
    if !txn.has_version(version::CONCURRENCY) {
        txn.pin_since(span.clone(), since).map_err(kv_error)?;
    }
    txn.put(span.start.clone(), None).map(|()| true).map_err(kv_error)
}

impl UniqueKey<'_> {
    /// The key of a row; `None`: its NULLs make it differ from all others.
    pub fn of_row(self, row: &[Datum]) -> Option<Values> {
        let UniqueKey(table, index) = self;
        index
            .columns
            .iter()
            .map(|(id, _)| {
                Some(row[table.position(*id)?].clone()).filter(|v| index.nulls_equal || !v.is_null())
            })
            .collect()
    }

    fn lookup(self) -> Result<Lookup, Error> {
        let ids: Vec<u32> = self.1.columns.iter().map(|c| c.0).collect();
        Lookup::new(self.0, self.1, &ids).ok_or_else(|| Error::internal("a key column is missing"))
    }

    /// A row has just got this key. True: no other has it, now or at commit. Otherwise
    /// [`UniqueKey::check`] must follow.
    pub(crate) async fn join_writers(self, txn: &mut dyn KvTxn, values: &[Datum]) -> Result<bool, Error> {
        let Some(prefix) = self.lookup()?.prefix(values)? else { return Ok(true) };
        if !txn.has_version(version::CONCURRENCY) {
            return take(txn, &KeyRange::prefix(&prefix)).await;
        }
        let taken = take(NoWait::new(txn).txn, &KeyRange::prefix(&prefix)).await;
        match taken {
            Err(e) if e.sqlstate == SqlState::LOCK_NOT_AVAILABLE => {
                txn.queue_for(&prefix, Lock::KeyShare).await.map(|()| false).map_err(kv_error)
            }
            taken => taken,
        }
    }

    /// Does the transaction's row share its key, once the writers of the other rows have ended (UK2)?
    async fn stays_shared(self, txn: &mut dyn KvTxn, span: &KeyRange) -> Result<bool, Error> {
        if !has_own_entry(txn, span).await? {
            return Ok(false);
        }
        let (lookup, mut awaited) = (self.lookup()?, Vec::new());
        let mut has_awaited_first = !txn.has_version(version::CONCURRENCY);
        for _ in 0..claims::OWNERS_MAX {
            let (entries, _) = two_entries(txn, span, true).await?;
            if entries.len() < 2 && !std::mem::replace(&mut has_awaited_first, true) {
                // Later writers wait for each other only if the first one does not commit.
                txn.queue_for(&span.start, Lock::Share).await.map_err(kv_error)?;
                txn.downgrade(&span.start, |_| LockMode::KeyShare);
            } else if entries.len() < 2 {
                if take(txn, span).await? {
                    return Ok(false);
                }
            } else if entries == awaited {
                break;
            }
            for (entry, value) in &entries {
                claims::await_row(txn, &lookup.row(entry, value)).await?;
            }
            awaited = entries;
        }
        Ok(true)
    }

    /// 23505 if several rows have this key. `creating`: the index is being made, and its table is locked.
    pub async fn check(
        self,
        txn: &mut dyn KvTxn,
        values: Values,
        settings: &Settings,
        creating: bool,
    ) -> Result<(), Error> {
        let is_shared = match self.lookup()?.prefix(&values)? {
            Some(prefix) if creating => {
                two_entries(txn, &KeyRange::prefix(&prefix), false).await?.0.len() >= 2
            }
            Some(prefix) => self.stays_shared(txn, &KeyRange::prefix(&prefix)).await?,
            None => false,
        };
        if !is_shared {
            return Ok(());
        }
        Err(unique_violation(
            self.0,
            self.1,
            values.into_iter().zip(self.0.key_types(self.1)),
            settings,
            creating,
        ))
    }
}
