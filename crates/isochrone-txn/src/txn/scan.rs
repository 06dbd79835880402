//! A transaction's scans: pages of the shards at its snapshot, under its own writes (R7), and into its read
//! set (X1).

use isochrone_base::{Bytes, KeyRange, Timestamp, Value, version};
use isochrone_kv::buffer::covered;
use isochrone_kv::{Columns, Error, Page, ScanOptions};
use isochrone_shard::api;

use super::{MOVES_MAX, SCAN_BYTES_MAX, Txn, new_account};
use crate::coordinator::not_committed;
use crate::lookups::Batches;
use crate::prefetch::Prefetch;
use crate::read_ahead::LOOKUP_ROWS_MAX;

impl Txn {
    pub(super) async fn scan_at(
        &mut self,
        range: &KeyRange,
        options: ScanOptions,
        validated: bool,
        columns: Option<Columns>,
    ) -> Result<Page, Error> {
        let rows_max = options.rows_max.max(1);
        let mut range = range.clone();
        if range.is_empty() {
            return Ok(Page::default());
        }
        loop {
            let tracked = validated && self.tracks_reads();
            if tracked {
                self.reads.begin(range.clone()); // X1
            }
            let mut page = self.scan_page(&range, options.reverse, rows_max).await?;
            self.check_entries(&range, &mut page.rows, page.newest).await?;
            self.seen(page.newest).await?;
            if let Some((last, _)) = page.rows.last().filter(|_| tracked) {
                self.reads.scanned(page.rows.len(), last);
            }
            let page = Page { rows: page.rows, rest: page.rest };
            let page = self.spilled.overlay(&range, page, options, self.buffer.visible())?;
            let page = self.buffer.overlay(&range, page, options);
            if tracked {
                // Rows that were looked at but are left for the next page are not read yet.
                let covered = covered(&range, page.rest.as_ref(), options.reverse);
                if !self.above_read_committed() {
                    for (key, _) in self.buffer.range(&covered) {
                        self.reads.keep_as_known(key);
                    }
                }
                self.reads.columns_of_span(covered, page.rows.len(), self.read_ts, columns);
            }
            let who = self.at_snapshot();
            self.prefetch = Prefetch::after(&page, who, options, &self.coordinator).or(self.prefetch.take());
            match page.rest {
                Some(rest) if page.rows.is_empty() => range = rest,
                _ => return Ok(page),
            }
            // Millions of deleted rows may follow.
            tokio::task::yield_now().await;
        }
    }

    /// Reads one entry of a secondary index with the checks of a scan (X13).
    pub(super) async fn scan_entry(&mut self, key: &[u8], validated: bool) -> Result<Option<Value>, Error> {
        if let Some(own @ Some(_)) = self.own(key)?
            && self.refilled_at(key)?.is_none()
        {
            return Ok(own);
        }
        let options = ScanOptions { reverse: false, rows_max: 1 };
        let mut page = self.scan_at(&KeyRange::point(key), options, validated, None).await?;
        Ok(page.rows.pop().map(|(_, value)| value))
    }

    /// See [`isochrone_kv::KvTxn::peek_scan_newest`].
    pub(super) async fn scan_newest(
        &mut self,
        range: &KeyRange,
        options: ScanOptions,
    ) -> Result<(Page, Timestamp), Error> {
        let (mut range, since) = (range.clone(), self.now().0);
        while !range.is_empty() {
            let client = &self.coordinator.client;
            let scan =
                |who| client.scan(who, &range, options.reverse, options.rows_max.max(1), SCAN_BYTES_MAX);
            let (page, _) = self.at_present(scan).await?;
            self.check_newest(&range.start, page.newest).await?;
            self.seen(page.newest).await?;
            let page = Page { rows: page.rows, rest: page.rest };
            let page = self.spilled.overlay(&range, page, options, self.buffer.visible())?;
            let page = self.buffer.overlay(&range, page, options);
            match page.rest {
                Some(rest) if page.rows.is_empty() => range = rest,
                _ => return Ok((page, since)),
            }
            tokio::task::yield_now().await;
        }
        Ok((Page::default(), since))
    }

    /// See [`isochrone_kv::KvTxn::peek_each_newest`]. A page may be empty before the end of its range.
    pub(super) async fn scan_each_newest(
        &mut self,
        ranges: &[KeyRange],
        options: ScanOptions,
    ) -> Result<(Vec<Page>, Timestamp), Error> {
        self.start().await?;
        let (mut since, uncertain_to) = self.now();
        let (who, mut batches) = (self.who(since, uncertain_to), Batches::default());
        if ranges.len() > 1 && self.coordinator.config.version.has(version::BATCHED_LOOKUPS) {
            let memory = new_account(&self.coordinator, &self.options);
            batches.fetch(&*self.coordinator.client, who, &[], ranges, options, memory).await;
        }
        let mut pages = Vec::with_capacity(ranges.len());
        for range in ranges {
            let Some(page) = batches.scan(who, range, options) else {
                let (page, ts) = self.scan_newest(range, options).await?;
                pages.push(page);
                since = since.min(ts);
                continue;
            };
            self.check_newest(&range.start, page.newest).await?;
            self.seen(page.newest).await?;
            let page = Page { rows: page.rows, rest: page.rest };
            let page = self.spilled.overlay(range, page, options, self.buffer.visible())?;
            pages.push(self.buffer.overlay(range, page, options));
        }
        Ok((pages, since))
    }

    /// As [`Txn::read_ahead`], for a short range.
    async fn scan_ahead(&mut self, range: &KeyRange, rows_max: usize) -> Option<api::Page> {
        if let known @ Some(_) = self.ahead.scan(range, self.read_ts, rows_max, true) {
            return known;
        }
        self.fill_window(&range.start, LOOKUP_ROWS_MAX).await?;
        self.ahead.scan(range, self.read_ts, rows_max, false)
    }

    async fn scan_page(
        &mut self,
        range: &KeyRange,
        reverse: bool,
        rows_max: usize,
    ) -> Result<api::Page, Error> {
        let options = ScanOptions { reverse, rows_max };
        if let Some(page) = self.batches.scan(self.at_snapshot(), range, options) {
            return Ok(page);
        }
        if range.is_point()
            && let Some(seen) = self.batches.get(self.at_snapshot(), &range.start)
        {
            // When an absent row was deleted is not told.
            let newest = seen.as_ref().map_or(self.read_ts, |seen| seen.ts);
            let rows = Vec::from_iter(seen.map(|seen| (Bytes::copy_from_slice(&range.start), seen.value)));
            return Ok(api::Page { rows, rest: None, newest });
        }
        if !reverse
            && rows_max <= LOOKUP_ROWS_MAX
            && let Some(page) = self.scan_ahead(range, rows_max).await
        {
            return Ok(page);
        }
        for _ in 0..MOVES_MAX {
            let who = self.at_snapshot();
            let client = &self.coordinator.client;
            let scan = || client.scan(who, range, reverse, rows_max, SCAN_BYTES_MAX);
            let page = match Prefetch::take(&mut self.prefetch, who, range, options).await {
                Some(page) => Ok(page),
                None => self.coordinator.attempts(scan, || false).await,
            };
            match page {
                Ok(page) => return Ok(page),
                Err(api::Error::Uncertain(ts)) => self.move_up(ts.max(self.read_ts.next())).await?,
                Err(e) => return Err(not_committed(e)),
            }
        }
        Err(Error::Serialization("rows changed again and again while they were read".into()))
    }
}
