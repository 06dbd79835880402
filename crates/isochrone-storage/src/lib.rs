//! The engine the upper layers see: atomic batches, snapshots, versioned keys.
//!
//! * [`Engine`] is an ordered map of bytes with atomic batches and snapshots, and flushes instead of a log: the log
//!   of the shards is the log. [`LsmEngine`] keeps it in a directory, [`MemEngine`] in memory with a
//!   flushed image to fall back to in a simulated crash. Both pass one conformance suite.
//! * [`mvcc`] lays versioned keys out in an engine, newest version first. It is the only place that knows
//!   the physical prefixes. The bytes are specified in `docs/formats/storage.md`.
//!
//! Invariants: see [`engine`] and [`mvcc`]. Failure: an engine never retries a failed flush; it is poisoned and says
//! why.
//!
//! Missing: a compaction filter for old versions ([`mvcc::gc`] removes them by ordinary batches).
#![forbid(unsafe_code)]

mod batch;
pub mod bugs;
mod dir;
pub mod engine;
mod error;
mod lsm;
mod mem;
pub mod metrics;
pub mod mvcc;

pub use batch::WriteBatch;
pub use dir::DIRECTORY_UNLOCKED;
pub use engine::{
    Counted, ENGINE_KEY_BYTES_MAX, Engine, EngineStats, LogBarrier, Reader, ScanIter, Snapshot,
};
pub use error::{Error, Result};
pub use isochrone_lsm::{Config as LsmConfig, set_disk_wait};
pub use lsm::LsmEngine;
pub use mem::MemEngine;
