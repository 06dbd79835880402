//! Transaction blocks that keep aborting each other wait in a queue instead.
//!
//! The server cannot repeat a block whose reads its client has seen. So a gateway learns from the conflicts
//! of its SERIALIZABLE blocks, and lets later ones wait before they read:
//!
//! * [`rows`]: for a row that is read and then written. The queue is a lock beside the row, so all gateways
//!   share it.
//! * [`indexes`]: for the index that they read first, where they conflict over what they only read. Each
//!   gateway has a queue, and the first blocks of all gateways take turns by a lock.
//!
//! Invariants
//!   CQ1  A queue only delays. After it the snapshot moves up if all earlier reads still hold (R5), and stays
//!        if not. COMMIT validates as always (T13).
//!   CQ2  No wait in a queue ends in an error. After [`WAIT_MAX`], or its own bound on lock waits, a block
//!        goes on without its permit.
//!   CQ3  A permit delays only blocks that queue: its lock has a key and an owner of its own. A block that
//!        holds a row lock does not queue, so no cycle has both permits and row locks.

mod indexes;
mod lock;
mod rows;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Key, Timestamp, TxnId};
use isochrone_kv::Error;
use isochrone_shard::api::{self, BoxFuture};

pub(crate) use self::indexes::HotIndexes;
use self::indexes::{Index, Permit, Queue};
use self::lock::QueueLock;
use self::rows::Event;
pub(crate) use self::rows::HotRows;
use crate::coordinator::Coordinator;
use crate::readset::ReadSet;

/// Longest wait for one permit (CQ2).
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Rows that one block queues for; it reads further ones at once. Each permit costs a validation of its
/// reads.
const PERMITS_MAX: usize = 8;

/// The permits that one block got from queues. They are released when it is dropped.
pub(crate) struct Permits {
    coordinator: Arc<Coordinator>,
    /// What it read first, while its outcome is yet to be counted for that.
    index: Option<Index>,
    has_read: bool,
    of_index: Option<Permit>,
    /// Blocks of other gateways wait for that index too.
    is_index_shared: bool,
    txn: TxnId,
    /// Asked for, and whether another block was ahead.
    rows: Vec<(Key, bool, QueueLock)>,
}

impl Permits {
    pub(crate) fn new(coordinator: Arc<Coordinator>, txn: TxnId) -> Permits {
        let (index, has_read, of_index, is_index_shared, rows) = Default::default();
        Permits { coordinator, index, has_read, of_index, is_index_shared, txn, rows }
    }

    /// The block has committed, or met an error.
    pub(crate) fn ended(&mut self, error: Option<&Error>) {
        if matches!(error, None | Some(Error::Serialization(_)))
            && let Some(index) = self.index.take()
        {
            let clock = &self.coordinator.clock;
            self.coordinator.hot_indexes.count(index, error.is_none(), || clock.physical().micros() * 1_000);
        }
    }

    /// The block has read this row, and another one has written it first.
    pub(crate) fn lost(&mut self, row: &[u8]) {
        self.coordinator.hot_rows.note(row, Event::Lost);
        // The row's queue will mend that, and holds up fewer.
        self.index = None;
    }

    /// The block is about to commit. It has locked these of the rows that it queued for.
    pub(crate) fn note_locks(&self, is_locked: impl Fn(&[u8]) -> bool) {
        for (row, waited, _) in &self.rows {
            let event = match (is_locked(row), waited) {
                (true, true) => Event::Spared,
                (true, false) => Event::Uncontended,
                (false, _) => Event::OnlyRead,
            };
            self.coordinator.hot_rows.note(row, event);
        }
    }

    /// Keeps the permits for as long as the commit needs them.
    pub(crate) fn hold_during(
        mut self,
        mut commit: BoxFuture<'static, Result<Timestamp, Error>>,
    ) -> BoxFuture<'static, Result<Timestamp, Error>> {
        Box::pin(poll_fn(move |cx| {
            let outcome = commit.as_mut().poll(cx);
            // Its writes are on their way. The next block waits only if it meets one (R3). That of another
            // gateway could overtake them.
            self.of_index.take_if(|_| !self.is_index_shared || outcome.is_ready());
            outcome.map(|outcome| {
                self.ended(outcome.as_ref().err());
                outcome
            })
        }))
    }

    /// Waits for the row's permit. Returns whether it was granted.
    async fn queue_for_row(&mut self, row: &[u8], wait_max: Duration) -> bool {
        let Coordinator { client, hot_rows, .. } = &*self.coordinator;
        let lock = QueueLock::new(client, self.txn, row);
        let granted = lock.acquire(wait_max).await;
        if matches!(granted, Err(api::Error::LockTimeout(_))) && wait_max == WAIT_MAX {
            hot_rows.note(row, Event::TimedOut);
        }
        self.rows.push((row.to_vec(), granted.as_ref().is_ok_and(|locked| locked.waited), lock));
        granted.is_ok() // CQ2
    }

    /// Waits for its turn at this gateway, and then among the gateways.
    async fn queue_for_index(&mut self, index: Index, queue: &Arc<Queue>, wait_max: Duration) {
        let Coordinator { client, clock, timer, .. } = &*self.coordinator;
        let began_ns = clock.monotonic_ns();
        self.of_index = queue.permit(&**timer, wait_max).await;
        if let Some(permit) = &mut self.of_index {
            let waited = Duration::from_nanos(clock.monotonic_ns().saturating_sub(began_ns));
            let lock = QueueLock::new(client, self.txn, &index);
            self.is_index_shared = permit.exclude_other_gateways(lock, wait_max.saturating_sub(waited)).await;
        }
    }

    /// Before a read that begins at this key. `plain_row`: it is of one row, without a lock.
    /// True: the block has queued.
    pub(crate) async fn wait(
        &mut self,
        key: &[u8],
        plain_row: bool,
        reads: &ReadSet,
        wait_max: Duration,
    ) -> bool {
        let (mut queued, wait_max) = (false, WAIT_MAX.min(wait_max));
        if !std::mem::replace(&mut self.has_read, true) {
            self.index = key.first_chunk().copied();
            if let Some(index) = self.index
                && let Some(queue) = self.coordinator.hot_indexes.queue(index)
            {
                Box::pin(self.queue_for_index(index, &queue, wait_max)).await;
                queued = true;
            }
        }
        if plain_row
            && self.coordinator.hot_rows.is_hot(key)
            && self.rows.len() < PERMITS_MAX
            && reads.seen(key).is_none()
        {
            queued |= Box::pin(self.queue_for_row(key, wait_max)).await;
        }
        queued
    }
}
