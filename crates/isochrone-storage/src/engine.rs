//! What the layers above see of an engine: an ordered map of bytes with atomic batches, snapshots and flushes.
//!
//! Invariants, held by the conformance suite in `tests/`:
//! 1. A reader sees all of a batch or nothing of it, and what one read saw, later reads see too.
//! 2. After a crash an engine holds a prefix of the sequence of batches, at least up to the last flush that returned.
//! 3. A snapshot, and an iterator made from it, does not change while it is held.
//!
//! How it fails: an I/O error or corruption met by a flush or compaction poisons the engine: reads go on, writes go
//! on until memory is full, every later flush repeats the first error. There is no retry: after a failed fsync
//! nobody knows what the disk holds.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

use isochrone_base::memory::Budget;
use isochrone_base::{Backpressure, Bytes, ClusterVersion, Event, KeyRange, Timestamp};

use isochrone_lsm::Skip;
pub use isochrone_lsm::Stats as EngineStats;

use crate::{Result, WriteBatch};

/// Longest physical key an engine holds, in bytes. A user key of `KEY_BYTES_MAX` escaped into the history space fits.
pub const ENGINE_KEY_BYTES_MAX: usize = isochrone_lsm::KEY_BYTES_MAX;

const _: () = assert!(2 * isochrone_base::limits::KEY_BYTES_MAX + 64 < ENGINE_KEY_BYTES_MAX);

/// The rows of a scan, in the order asked for. Holds what it needs by itself: it may outlive engine and snapshot
/// handles. After an error it ends.
pub type ScanIter = Box<dyn Iterator<Item = Result<(Bytes, Bytes)>> + Send>;

/// See [`Reader::visit`].
pub(crate) type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> bool + 'a;

/// See [`Reader::lookups`].
pub type Lookups<'a> = Box<dyn FnMut(&[u8]) -> Result<Option<Bytes>> + Send + 'a>;

/// Keys with their values, for [`Engine::ingest`].
pub type Rows<'a> = dyn Iterator<Item = (Bytes, Bytes)> + 'a;

/// Blocks until the log holds, durably, all that the engine's batches so far were made from.
pub type LogBarrier = Box<dyn Fn() -> Result<()> + Send + Sync>;

/// Reads of physical keys: of the latest published state (an engine) or of a fixed one (a snapshot).
pub trait Reader: Send + Sync {
    /// The value of a key. The bytes may be a view into a cached block: copy what is kept for long.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// [`Reader::get`] for many keys, which costs less while they ascend. An engine may answer from the state that
    /// is the latest now.
    fn lookups(&self) -> Lookups<'_> {
        Box::new(|key| self.get(key))
    }

    /// All keys of the range with their values, ascending, or descending if `reverse`. An engine scans the state
    /// that is the latest at the time of the call. Opening a scan costs microseconds: for one key use [`Reader::get`].
    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter;

    /// An ascending scan that includes every key whose value begins with a timestamp at or above `since`. It may
    /// leave out others, and may give outdated values for them.
    fn scan_since(&self, range: &KeyRange, _since: Timestamp) -> ScanIter {
        self.scan(range, false)
    }

    /// An ascending [`Reader::scan`] that only lends its rows, which costs less. It ends when `visit` answers false.
    fn visit(&self, range: &KeyRange, visit: &mut Visitor<'_>) -> Result<()> {
        for row in self.scan(range, false) {
            let (key, value) = row?;
            if !visit(&key, &value) {
                break;
            }
        }
        Ok(())
    }

    /// What pays for large values that are put together from this reader's rows; see [`Counted`].
    fn budget(&self) -> Option<&Arc<Budget>> {
        None
    }
}

/// A reader for clients: a large value counts against the budget for as long as it lives, and is refused where there is no
/// room ([`crate::Error::OutOfMemory`]).
pub struct Counted<R, B>(pub R, pub B);

impl<R, B> Reader for Counted<R, B>
where
    R: Deref<Target: Reader> + Send + Sync,
    B: Borrow<Arc<Budget>> + Send + Sync,
{
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(&self, range: &KeyRange, reverse: bool) -> ScanIter {
        self.0.scan(range, reverse)
    }

    fn visit(&self, range: &KeyRange, visit: &mut Visitor<'_>) -> Result<()> {
        self.0.visit(range, visit)
    }

    fn budget(&self) -> Option<&Arc<Budget>> {
        Some(self.1.borrow())
    }
}

impl Snapshot for Counted<Arc<dyn Snapshot>, Arc<Budget>> {}

/// A fixed published state. Holding one keeps overwritten data in memory and on disk: seconds, not hours.
pub trait Snapshot: Reader {
    /// As [`Reader::scan`], but it may leave out rows that are dead at the time of `skip`.
    fn scan_skipping(&self, range: &KeyRange, reverse: bool, _skip: &Arc<Skip>) -> ScanIter {
        self.scan(range, reverse)
    }

    /// The same for [`Reader::visit`].
    fn visit_skipping(&self, range: &KeyRange, _skip: &Arc<Skip>, visit: &mut Visitor<'_>) -> Result<()> {
        self.visit(range, visit)
    }
}

/// An ordered map of bytes with atomic batches, snapshots and flushes.
///
/// Batches are numbered from 1 in the order they become visible; the count starts again at each open. Whoever
/// truncates a log remembers pairs of ([`Engine::written_seq`], applied index) and truncates up to the applied index
/// of the last pair that [`Engine::flushed_seq`] has reached.
pub trait Engine: Reader {
    /// The latest published state, fixed.
    fn snapshot(&self) -> Arc<dyn Snapshot>;

    /// Makes all writes of the batch visible at once. Not durable by itself. Waits when flushes or compactions are
    /// too far behind (bounded debt; counted in [`EngineStats::stalls`]). An empty batch does nothing.
    ///
    /// # Errors
    /// `KeyLength`, `ReservedKey`: nothing was written. `Poisoned`: there is no room and there will never be;
    /// nothing was written.
    fn write(&self, batch: WriteBatch) -> Result<()>;

    /// Writes many rows as a sequence of batches of about `batch_bytes` would. Their keys are distinct and
    /// absent, and nobody else writes or deletes them meanwhile. It costs least if they ascend. Blocks.
    ///
    /// # Errors
    /// As [`Engine::write`] and [`Engine::flush`]; some of the rows may have been written.
    fn ingest(&self, rows: &mut Rows<'_>, batch_bytes: usize) -> Result<()> {
        write_in_batches(self, rows, batch_bytes)
    }

    /// Lets those rows of a range go that are [dead](crate::mvcc::dead_from) at this threshold, now or later. After a
    /// crash none is missing unless all earlier batches are there. Nobody may write in the range during the call.
    ///
    /// # Errors
    /// As [`Engine::write`].
    fn expire(&self, range: &KeyRange, threshold: Timestamp) -> Result<()>;

    /// What bulk writes should do, well before [`Engine::write`] makes all writes wait.
    fn backpressure(&self) -> Backpressure {
        Backpressure::None
    }

    /// It is notified when [`Engine::backpressure`] may have fallen.
    fn relief(&self) -> &Event {
        static NEVER: Event = Event::new();
        &NEVER
    }

    /// Waits as [`Engine::backpressure`] asks, for a bulk writer that has a thread of its own.
    fn wait_for_compaction(&self) {}

    /// The number of the last batch written; 0 if none since the engine was opened.
    fn written_seq(&self) -> u64;

    /// Every batch up to this number is durable.
    fn flushed_seq(&self) -> u64;

    /// Starts making durable what is written so far, without waiting. Returns the number that
    /// [`Engine::flushed_seq`] will reach.
    fn request_flush(&self) -> Result<u64>;

    /// Waits until everything written before the call is durable.
    fn flush(&self) -> Result<()>;

    /// Sets the write-ahead rule: a flush passes this barrier after it has chosen its batches, and before it
    /// stores any of them. An error of the barrier is the flush's. The barrier must not call the engine.
    fn set_log_barrier(&self, barrier: LogBarrier);

    /// Bytes written that are not durable yet, approximately.
    fn memtable_bytes(&self) -> u64;

    /// Is it time for [`Engine::request_flush`]? An engine that is not asked begins by itself later, and in the end
    /// lets writes wait.
    fn needs_flush(&self) -> bool;

    /// Bytes that the keys of the range take, approximately: good for "is it time to split", not for accounting.
    fn approximate_bytes(&self, range: &KeyRange) -> u64;

    /// At most `count` ascending keys inside a range that cut its beginning into parts of some thousand rows or about 512 KiB.
    /// Reads no row. An engine need not know any.
    fn cuts(&self, _range: &KeyRange, _count: usize) -> Vec<isochrone_base::Key> {
        Vec::new()
    }

    /// Range deletions whose rows may still take space. Each makes reads and writes a little slower.
    fn range_tombstones(&self) -> usize {
        0
    }

    /// The cluster version that the engine knows of, and its forms are of.
    fn version(&self) -> &Arc<ClusterVersion>;

    /// Stores that the cluster version is `to`; a lower one than the present changes nothing. From then on releases that do
    /// not speak it refuse the directory.
    ///
    /// # Errors
    /// `Format`: this release does not speak it. `Io`: it could not be stored, and stands as it was.
    fn raise_version(&self, to: u32) -> Result<()>;

    /// Figures for metrics.
    fn stats(&self) -> EngineStats;
}

fn write_in_batches<E: Engine + ?Sized>(engine: &E, rows: &mut Rows<'_>, bytes: usize) -> Result<()> {
    let mut batch = WriteBatch::new();
    for (key, value) in rows {
        // A copy, so that no row keeps the buffer in memory that it is a part of.
        batch.put(key.to_vec(), Bytes::copy_from_slice(&value));
        if batch.bytes() >= bytes {
            engine.wait_for_compaction();
            engine.write(std::mem::take(&mut batch))?;
        }
    }
    engine.write(batch)
}
