//! The checks of foreign keys with PERIOD ([`isochrone_plan::writes::periods`]).

use std::collections::BTreeSet;

use isochrone_base::{Key, KeyRange, Timestamp};
use isochrone_catalog::rows::{BATCH_ROWS, index_range};
use isochrone_kv::{BatchRead, Isolation, Lock, ScanOptions};
use isochrone_plan::batch::LOOKUP_ROWS;
use isochrone_plan::writes::periods::{ParentSearch, meet};
use isochrone_plan::writes::references::{Link, Side, Values};
use isochrone_sched::Wait;
use isochrone_types::store_error::kv_error;
use isochrone_types::{Datum, Error};

use super::Checker;
use crate::constraints::claims::OWNERS_MAX;
use crate::writes::moves::is_own;
use crate::writes::row_locks::concurrent_update;

const PAGE: ScanOptions = ScanOptions { reverse: false, rows_max: BATCH_ROWS };

impl Checker<'_> {
    /// The keys whose periods the parent does not cover. It covers the others at commit (FK2).
    pub(super) async fn hold_periods(
        &mut self,
        link: &Link,
        keys: BTreeSet<Values>,
    ) -> Result<BTreeSet<Values>, Error> {
        let mut missing = BTreeSet::new();
        for values in keys {
            if let Some(partition) = link.partition(&values)? {
                self.lock_partition(partition).await?;
            }
            if !self.hold_period(link, &values).await? {
                missing.insert(values);
            }
        }
        Ok(missing)
    }

    /// Searches again whenever a parent has changed before it was locked.
    async fn hold_period(&mut self, link: &Link, values: &[Datum]) -> Result<bool, Error> {
        let mut changed = Key::new();
        'search: for _ in 0..OWNERS_MAX {
            self.txn.begin_statement();
            if self.txn.isolation() == Isolation::ReadCommitted {
                // No read of the search may move the snapshot.
                self.txn.observe().await;
            }
            let found_at = self.txn.read_ts();
            let mut parents = self.covering(link, values, false).await?;
            if parents.is_none() && self.txn.isolation() == Isolation::Serializable {
                // The client may hear that they are absent: that is an ordinary read.
                parents = self.covering(link, values, true).await?;
            }
            let Some(parents) = parents else { return Ok(false) };
            let mut held = Vec::new();
            for (row, values) in parents {
                self.pause(1).await?;
                let Some(key) = link.parent_key(&values)? else { continue };
                // A row that the transaction has written is validated as such.
                if is_own(self.txn, &row)? {
                    held.push((key, None));
                } else if let Some(since) = self.lock_period(&key, &row, found_at).await? {
                    held.push((key, Some(since)));
                } else if self.txn.isolation() == Isolation::ReadCommitted {
                    changed = row;
                    continue 'search;
                } else {
                    return Err(concurrent_update(&row));
                }
            }
            for (key, since) in held {
                match since {
                    Some(since) => self.pin_parent(link, key, since)?,
                    None => self.leave_mark(link, &key)?,
                }
            }
            return Ok(true);
        }
        Err(concurrent_update(&changed))
    }

    /// [`Checker::lock_parent`] for a key without an entry. At SERIALIZABLE, only the pin finds a change.
    async fn lock_period(
        &mut self,
        key: &Key,
        row: &Key,
        found_at: Timestamp,
    ) -> Result<Option<Timestamp>, Error> {
        if self.txn.isolation() != Isolation::Serializable {
            return self.lock_parent(key, Some(row.clone()), found_at).await;
        }
        let _wait = self.activity.waits_for(Wait::Row);
        self.txn.lock_soon(row, Lock::KeyShare).await.map_err(kv_error)?;
        Ok(Some(found_at))
    }

    /// The parents in the snapshot, if they cover the period. `is_read`: SERIALIZABLE validates the search.
    async fn covering(
        &mut self,
        link: &Link,
        values: &[Datum],
        is_read: bool,
    ) -> Result<Option<Vec<(Key, Values)>>, Error> {
        let Some(mut search) = ParentSearch::new(link, values, self.settings)? else { return Ok(None) };
        loop {
            let ranges = search.next_ranges(LOOKUP_ROWS);
            match ranges.len() {
                0 => return Ok(search.finish()),
                1 => {}
                _ => self.txn.announce(BatchRead::unlocked(&[], &ranges, PAGE)).await,
            }
            for range in &ranges {
                let page = if is_read { self.txn.scan(range, PAGE) } else { self.txn.peek_scan(range, PAGE) };
                let page = page.await.map_err(kv_error)?;
                self.pause(1 + page.rows.len()).await?;
                search.take(page)?;
            }
        }
    }

    /// 23503 if a child that meets one of the lost keys is no longer covered. Otherwise none is at commit (FK3).
    pub(super) async fn refuse_uncovered(
        &mut self,
        link: &Link,
        lost: &BTreeSet<Values>,
    ) -> Result<(), Error> {
        if lost.is_empty() {
            return Ok(());
        }
        self.txn.begin_statement();
        self.pin_marks(link, lost).await?;
        let mut unread = match &link.group_children {
            Some(index) => {
                let prefixes = lost.iter().filter_map(|values| index.prefix(values).transpose());
                let prefixes: BTreeSet<Key> = prefixes.collect::<Result<_, _>>()?;
                Vec::from_iter(prefixes.iter().rev().map(|prefix| KeyRange::prefix(prefix)))
            }
            None => vec![index_range(link.child.table_id, 0)],
        };
        let (rows, mut entries) = (index_range(link.child.table_id, 0), Vec::new());
        while let Some(range) = entries.pop().or_else(|| unread.pop()) {
            let (page, _) = self.page(&range, BATCH_ROWS, false).await?;
            self.pause(1 + page.rows.len()).await?;
            unread.extend(page.rest);
            let mut affected = BTreeSet::new();
            for (key, value) in &page.rows {
                if rows.contains(key) {
                    let values = link.of_child(&link.child_rows.decode(key, value)?, self.settings)?;
                    affected.extend(values.filter(|values| lost_for(lost, values).is_some()));
                } else {
                    entries.push(KeyRange::point(&link.child_rows.key_of_entry(value)));
                }
            }
            let uncovered = self.hold_parents(link, affected).await?;
            if let Some(values) = self.find_child(link, &uncovered, false).await? {
                let key = lost_for(lost, &values).unwrap_or(&values);
                return Err(link.violation(Side::Parent, key, self.settings));
            }
        }
        Ok(())
    }
}

/// A lost key that meets that of a child.
fn lost_for<'l>(lost: &'l BTreeSet<Values>, child: &[Datum]) -> Option<&'l Values> {
    let group = child.split_last()?.1;
    lost.range(group.to_vec()..).take_while(|key| key.starts_with(group)).find(|key| meet(key, child))
}
