//! A transaction's reads without locks: rows and pages of the shards, under its own writes (R7), and into its
//! read set (X1).

use isochrone_base::{KeyRange, Timestamp, Value};
use isochrone_kv::buffer::covered;
use isochrone_kv::{BatchRead, Error, Lock, Page, ScanOptions, Validate};
use isochrone_shard::api::{self, Seen};

use super::Txn;
use super::batches::Batches;
use super::context::{MOVES_MAX, SCAN_BYTES_MAX};
use crate::coordinator::not_committed;
use crate::temporary::table_of_range;

impl Txn {
    pub(super) async fn get_at(&mut self, key: &[u8], validate: Validate) -> Result<Option<Value>, Error> {
        let columns = self.validated_columns(validate.columns());
        if columns.is_none() && self.is_checked_entry(key) {
            return Box::pin(self.scan_entry(key, validate)).await;
        }
        if let Some(mut own) = self.writes.get(key)? {
            return self.complete(key, own.as_mut()).await.map(|()| own);
        }
        let tracked = !validate.is_peek() && self.tracks_reads();
        if tracked {
            self.reads.begin(KeyRange::point(key)); // X1
        }
        let (seen, at) = (self.read_at_snapshot(key).await?, self.snapshot.ts());
        if let Some(columns) = columns {
            self.reads.columns_of_point(key, at, columns);
        } else if tracked {
            self.reads.point(key, at, false);
        }
        if let Some(footprint) = &mut self.footprint {
            footprint.add_key(key);
        }
        // The answer does not say when an absent row was deleted.
        self.snapshot.before_answer(&self.cx, seen.as_ref().map_or(at, |s| s.ts)).await?;
        Ok(seen.map(|s| s.value))
    }

    /// The committed row at the snapshot, if a batch has it. Rows that were locked together are read together.
    pub(super) async fn read_ahead(&mut self, key: &[u8]) -> Option<Option<Seen>> {
        let who = self.reader();
        let mut found = self.batches.get(&self.cx, who, key).await;
        if found.is_none()
            && let Some(keys) = self.locks.unread_batch(&self.cx, key)
        {
            let batch = BatchRead { columns: self.columns, ..BatchRead::keys(keys, Lock::None) };
            Box::pin(self.batches.read_list(&self.cx, who, batch)).await;
            found = self.batches.cache.get(who, key);
        }
        found.filter(|seen| !seen.as_ref().is_some_and(|seen| self.columns.is_missing_from(key, &seen.value)))
    }

    /// The committed row at the snapshot, which may have to move for it.
    pub(super) async fn read_at_snapshot(&mut self, key: &[u8]) -> Result<Option<Seen>, Error> {
        self.sharing.note_read(&self.cx, (key, self.snapshot.ts()), 0, || KeyRange::point(key));
        if let Some(seen) = self.read_ahead(key).await {
            return Ok(seen);
        }
        for _ in 0..MOVES_MAX {
            let who = self.reader();
            let client = &self.cx.coordinator.client;
            match client.get(who, key).await {
                Ok(seen) => return Ok(seen),
                Err(api::Error::Uncertain(ts)) => self.move_up(ts.max(self.snapshot.ts().next())).await?,
                Err(api::Error::NotServed(_) | api::Error::NotLeader { .. } | api::Error::Ambiguous(_)) => {
                    match self.cx.coordinator.attempts(|| client.get(who, key), || false).await {
                        Ok(seen) => return Ok(seen),
                        Err(api::Error::Uncertain(ts)) => {
                            self.move_up(ts.max(self.snapshot.ts().next())).await?
                        }
                        Err(e) => return Err(not_committed(e)),
                    }
                }
                Err(e) => return Err(not_committed(e)),
            }
        }
        Err(Error::Serialization("the row changed again and again while it was read".into()))
    }

    pub(super) async fn scan_at(
        &mut self,
        range: &KeyRange,
        options: ScanOptions,
        validate: Validate,
    ) -> Result<Page, Error> {
        let (rows_max, columns) = (options.rows_max.max(1), self.validated_columns(validate.columns()));
        let mut range = range.clone();
        if range.is_empty() {
            return Ok(Page::default());
        }
        loop {
            let tracked = !validate.is_peek() && self.tracks_reads();
            if tracked {
                self.reads.begin(range.clone()); // X1
            }
            let mut page = self.scan_page(&range, ScanOptions { rows_max, ..options }).await?;
            let read = || covered(&range, page.rest.as_ref(), options.reverse);
            self.sharing.note_read(&self.cx, (&range.start[..], self.snapshot.ts()), page.rows.len(), read);
            self.check_entries(&range, &mut page.rows, page.newest).await?;
            self.snapshot.before_answer(&self.cx, page.newest).await?;
            if let Some((last, _)) = page.rows.last().filter(|_| tracked) {
                self.reads.scanned(page.rows.len(), last);
            }
            let page = self.with_own_writes(&range, page, options).await?;
            if tracked {
                // Rows that were looked at but are left for the next page are not read yet.
                let covered = covered(&range, page.rest.as_ref(), options.reverse);
                if !self.cx.above_read_committed() {
                    for (key, _) in self.writes.buffer.range(&covered) {
                        self.reads.keep_as_known(key);
                    }
                }
                self.reads.columns_of_span(covered, page.rows.len(), self.snapshot.ts(), columns);
            }
            if let Some(footprint) = &mut self.footprint {
                footprint.add(&covered(&range, page.rest.as_ref(), options.reverse), page.rows.len());
            } else {
                self.batches.read_next_page(&self.cx, self.reader(), &page, options);
            }
            match page.rest {
                Some(rest) if page.rows.is_empty() => range = rest,
                _ => return Ok(page),
            }
            // Millions of deleted rows may follow.
            tokio::task::yield_now().await;
        }
    }

    /// R7.
    async fn with_own_writes(
        &mut self,
        range: &KeyRange,
        page: api::Page,
        options: ScanOptions,
    ) -> Result<Page, Error> {
        let mut page = self.writes.overlay(range, Page { rows: page.rows, rest: page.rest }, options)?;
        if self.writes.has_partial_rows {
            Box::pin(self.complete_page(&mut page, range, options.reverse)).await?;
        }
        Ok(page)
    }

    /// Reads one entry of a secondary index with the checks of a scan (X13).
    async fn scan_entry(&mut self, key: &[u8], validate: Validate) -> Result<Option<Value>, Error> {
        if let Some(own @ Some(_)) = self.writes.get(key)?
            && self.refilled_at(key)?.is_none()
        {
            return Ok(own);
        }
        let options = ScanOptions { reverse: false, rows_max: 1 };
        let mut page = self.scan_at(&KeyRange::point(key), options, validate).await?;
        Ok(page.rows.pop().map(|(_, value)| value))
    }

    /// The first page of a range at the present.
    async fn scan_present(
        &mut self,
        range: &KeyRange,
        options: ScanOptions,
    ) -> Result<(Page, Timestamp), Error> {
        let (mut range, since) = (range.clone(), self.cx.present().0);
        if let Some(id) = table_of_range(&range) {
            return Box::pin(self.scan_temporary(id, &range, options)).await.map(|page| (page, since));
        }
        while !range.is_empty() {
            let client = &self.cx.coordinator.client;
            let scan =
                |who| client.scan(who, &range, options.reverse, options.rows_max.max(1), SCAN_BYTES_MAX);
            let (page, _) = self.cx.at_present(scan).await?;
            self.check_newest(&range.start, page.newest).await?;
            self.snapshot.before_answer(&self.cx, page.newest).await?;
            let page = self.with_own_writes(&range, page, options).await?;
            match page.rest {
                Some(rest) if page.rows.is_empty() => range = rest,
                _ => return Ok((page, since)),
            }
            tokio::task::yield_now().await;
        }
        Ok((Page::default(), since))
    }

    /// See [`isochrone_kv::KvTxn::scan_newest`].
    pub(super) async fn scan_each_present(
        &mut self,
        ranges: &[KeyRange],
        options: ScanOptions,
    ) -> Result<(Vec<Page>, Timestamp), Error> {
        self.leave_shared_snapshot().await?;
        if let [range] = ranges {
            return self.scan_present(range, options).await.map(|(page, since)| (vec![page], since));
        }
        let (mut since, uncertain_to) = self.cx.present();
        let (who, mut batches) = (self.cx.who(since, uncertain_to), Batches::default());
        if !ranges.iter().any(|range| table_of_range(range).is_some()) {
            batches.read_list(&self.cx, who, BatchRead::unlocked(&[], ranges, options)).await;
        }
        let mut pages = Vec::with_capacity(ranges.len());
        for range in ranges {
            let Some(page) = batches.cache.scan(who, range, options).await else {
                let (page, ts) = self.scan_present(range, options).await?;
                pages.push(page);
                since = since.min(ts);
                continue;
            };
            self.check_newest(&range.start, page.newest).await?;
            self.snapshot.before_answer(&self.cx, page.newest).await?;
            pages.push(self.with_own_writes(range, page, options).await?);
        }
        Ok((pages, since))
    }

    /// As [`Txn::read_at_snapshot`], for a page.
    async fn scan_page(&mut self, range: &KeyRange, options: ScanOptions) -> Result<api::Page, Error> {
        if let Some(page) = self.batches.scan(&self.cx, self.reader(), range, options).await
            && !page.rows.iter().any(|(key, value)| self.columns.is_missing_from(key, value))
        {
            return Ok(page);
        }
        for _ in 0..MOVES_MAX {
            let who = self.reader();
            let client = &self.cx.coordinator.client;
            let scan = || client.scan(who, range, options.reverse, options.rows_max, SCAN_BYTES_MAX);
            match self.cx.coordinator.attempts(scan, || false).await {
                Ok(page) => return Ok(page),
                Err(api::Error::Uncertain(ts)) => self.move_up(ts.max(self.snapshot.ts().next())).await?,
                Err(e) => return Err(not_committed(e)),
            }
        }
        Err(Error::Serialization("rows changed again and again while they were read".into()))
    }
}
