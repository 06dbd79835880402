//! A transaction's reads and writes of temporary tables ([`crate::temporary`]).
//!
//! The writes are buffered with all others, so savepoints and spills treat them alike. They are set aside before the
//! commit, and applied once it has succeeded. Reads take no locks and are not validated.

use isochrone_base::keyspace::{table_range, temporary_table_of};
use isochrone_base::{KeyRange, Timestamp, Value};
use isochrone_kv::{Error, KvTxn, Page, ScanOptions, Snapshot};
use isochrone_shard::api::BoxFuture;
use tokio::sync::OwnedMutexGuard;

use super::Txn;
use crate::commit::detached;
use crate::spill::Pace;
use crate::spill::table::Rows;
use crate::temporary::{Changes, dropped};

impl Txn {
    async fn committed_rows(&self, id: u32) -> Result<OwnedMutexGuard<Rows>, Error> {
        if self.writes.spilled.is_discarded(id) {
            return Err(dropped());
        }
        let rows = self.cx.coordinator.temporary.get(id)?.lock_owned().await;
        if matches!(self.cx.options.snapshot, Snapshot::At(ts) if ts < rows.changed) {
            let why = "a temporary table has no history, and it has changed since the time that is read";
            return Err(Error::SnapshotTooOld(why.into()));
        }
        Ok(rows)
    }

    pub(super) async fn get_temporary(&mut self, id: u32, key: &[u8]) -> Result<Option<Value>, Error> {
        self.start_on_key(false).await?;
        match self.writes.get(key)? {
            Some(own) => Ok(own),
            None => self.committed_rows(id).await?.get(key),
        }
    }

    pub(super) async fn scan_temporary(
        &mut self,
        id: u32,
        range: &KeyRange,
        options: ScanOptions,
    ) -> Result<Page, Error> {
        let mut range = range.clone();
        while !range.is_empty() {
            let page = self.committed_rows(id).await?.scan(&range, options)?;
            let page = self.writes.overlay(&range, page, options)?;
            match page.rest {
                Some(rest) if page.rows.is_empty() => range = rest,
                _ => return Ok(page),
            }
            tokio::task::yield_now().await;
        }
        Ok(Page::default())
    }

    /// See [`KvTxn::discard_temporary`]. Writes that are still in memory go with the next spill.
    pub(super) async fn discard_table(&mut self, id: u32) -> Result<(), Error> {
        let coordinator = self.cx.coordinator.clone();
        self.writes.spilled.discard(id, coordinator.config.temp.as_ref()).await?;
        coordinator.temporary.clear(id, &table_range(id)).await
    }

    /// Prepares the changes of temporary tables. Their writes leave the buffer, but stay in its temporary files.
    pub(super) async fn set_temporary_writes_aside(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.writes.has_temporary) {
            return Ok(());
        }
        if !self.temporary_changes.is_empty() {
            return Err(Error::Internal("a transaction has written after its writes were staged".into()));
        }
        let (coordinator, mut changes) = (self.cx.coordinator.clone(), Changes::default());
        if self.writes.spilled.is_empty() {
            for (key, write) in self.writes.buffer.take().into_entries() {
                match temporary_table_of(&key) {
                    Some(_) => changes.push(&coordinator.temporary, key, write.value).await?,
                    None => self.writes.buffer.put(key, write.value)?,
                }
            }
        } else {
            self.spill()?;
            let (mut has_others, mut pace) = (false, Pace::default());
            for write in self.writes.spilled.writes(&mut self.reads)? {
                match write? {
                    Some(write) if temporary_table_of(&write.key).is_some() => {
                        changes.push(&coordinator.temporary, write.key, write.value).await?;
                    }
                    other => {
                        has_others |= other.is_some();
                        pace.step(0).await;
                    }
                }
            }
            if !has_others {
                self.writes.restart();
            }
        }
        self.temporary_changes = changes.finish()?;
        Ok(())
    }

    /// Commits a transaction that has written to temporary tables.
    pub(super) fn commit_with_temporary(mut self: Box<Self>) -> BoxFuture<'static, Result<Timestamp, Error>> {
        let coordinator = self.cx.coordinator.clone();
        detached(&coordinator.clone(), async move {
            self.failure.check()?;
            self.set_temporary_writes_aside().await?;
            let changes = std::mem::take(&mut self.temporary_changes);
            let ts = self.commit().await?;
            let changed = ts.max(coordinator.clock.now());
            changes.into_iter().for_each(|change| change.apply(Some(changed)));
            Ok(ts)
        })
    }
}
