//! Prefetching for long scans: the next page is read, on another thread or node, while the statement works on
//! the last one.
//!
//! Invariant
//!   PF1  A prefetched page answers only the very request that it was read for, timestamps included. It
//!        enters the read set when it is used. After an error the request is made again.
//!
//! A transaction has one such page, counted as large as the one before it. Without memory for it, nothing is
//! prefetched.

use std::sync::Arc;

use isochrone_base::KeyRange;
use isochrone_base::memory::Account;
use isochrone_kv::{self as kv, ScanOptions};
use isochrone_shard::api::{Page, ReadAs};
use tokio::task::JoinHandle;

use crate::coordinator::Coordinator;
use crate::txn::SCAN_BYTES_MAX;

/// Smaller pages do not pay for two thread switches, and their readers often stop.
const ROWS_MIN: usize = 1_024;

/// A page that is being read. Dropped, the request is given up.
pub(crate) struct Prefetch {
    request: (ReadAs, KeyRange, ScanOptions),
    task: JoinHandle<Option<Page>>,
    _memory: Account,
}

impl Prefetch {
    /// Begins to read what follows a page, if that is worth it.
    pub(crate) fn after(
        page: &kv::Page,
        who: ReadAs,
        options: ScanOptions,
        coordinator: &Arc<Coordinator>,
    ) -> Option<Box<Prefetch>> {
        let range = page.rest.as_ref().filter(|_| page.rows.len() >= ROWS_MIN)?.clone();
        let mut memory = coordinator.config.memory.account();
        memory.grow(page.rows.iter().map(|row| size_of_val(row) + row.0.len() + row.1.len()).sum()).ok()?;
        let (request, client) = ((who, range.clone(), options), coordinator.client.clone());
        let read = async move {
            client.scan(who, &range, options.reverse, options.rows_max, SCAN_BYTES_MAX).await.ok()
        };
        Some(Box::new(Prefetch { request, task: coordinator.runtime.spawn(read), _memory: memory }))
    }

    /// PF1: the page, if `slot` has this request's. Another scan's stays there.
    pub(crate) async fn take(
        slot: &mut Option<Box<Prefetch>>,
        who: ReadAs,
        range: &KeyRange,
        options: ScanOptions,
    ) -> Option<Page> {
        let mut prefetch =
            slot.take_if(|p| (p.request.0, &p.request.1, p.request.2) == (who, range, options))?;
        (&mut prefetch.task).await.ok()?
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.task.abort();
    }
}
