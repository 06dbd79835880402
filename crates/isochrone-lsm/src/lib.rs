//! A log-structured merge tree: an ordered map of bytes with atomic batches and snapshots, and without a log.
//! `docs/internals/storage-engine.md` explains it, and `docs/formats/storage.md` specifies its files.
//!
//! A module uses only those on lower lines.
//!
//!     histories    random histories against a model, with a power cut at every I/O
//!     shell        threads and waiting; no other module spawns or sleeps
//!     tree         a state machine: batches and finished jobs in, views and jobs out
//!     jobs         flush, merge and survey, each in bounded steps on `env::Disk`
//!     pick         a pure function from the version, the running jobs and the free disk to the next job
//!     view         what readers see
//!     version      levels, value files and durable range tombstones; their edits; the manifest
//!     memtable, range_tombstones, batch
//!     table, expiry, scan
//!
//! The tree does not know what keys mean, beyond a [`Layout`]. The library `lsm-tree` encodes blocks and filters.
//!
//! Invariant LS1: the tree is a map. A reader sees all of a batch or nothing of it, and a snapshot never changes.
//! After a crash it holds a prefix of the batches, at least up to the last flush that has ended.
//!
//! Failure: the first error of a flush or compaction *poisons* the tree. Reads go on, writes go on until memory is
//! full, and every later flush repeats the error. After a failed sync nobody knows what the disk holds.
#![forbid(unsafe_code)]

mod batch;
pub mod bugs;
mod config;
mod error;
mod expiry;
pub mod histories;
mod jobs;
mod memtable;
mod pick;
mod range_tombstones;
mod scan;
mod shell;
mod signal;
mod sorted_run;
mod table;
mod tree;
mod version;
mod view;

pub use batch::{Batch, KEY_BYTES_MAX, bounds};
pub use config::{Config, Layout, MEMTABLE_BYTES_MIN, Parts};
pub use error::{Error, Result};
pub use expiry::Skip;
pub use shell::Lsm;
pub use sorted_run::SortedRun;
pub use table::{Blocks, DiskWait, STAMP_BYTES, set_disk_wait};
pub use tree::{LogBarrier, Snapshot, Stats, TICK, Tree};
pub use view::Omit;
