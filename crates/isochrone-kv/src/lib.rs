//! What front ends see of the layers below: transactions over an ordered key space, and a few services.
//!
//! Start at [`KvStore`] and [`KvTxn`]. `isochrone-txn` implements them on shards.
//! Temporary files and the external sort are here because both sides of the interface use them.
//!
//! This crate knows nothing of how rows are replicated or stored, and nothing of SQL.
#![forbid(unsafe_code)]

pub mod buffer;
pub mod bugs;
pub mod changes;
mod columns;
mod counter;
mod error;
pub mod key_map;
mod lock;
mod options;
pub mod placement;
mod read;
pub mod sequence;
pub mod sort;
mod status;
mod store;
mod temp;
pub mod topic_config;
mod txn;
pub mod wait_graph;

use std::pin::Pin;

pub use columns::{ColumnRead, ColumnReads, Columns};
pub use counter::{counter_bytes, counter_value};
pub use error::{Conflict, Error};
pub use isochrone_placement::row_ids;
pub use lock::{Lock, LockMode};
pub use options::{ClockWaits, Committed, Deferral, Isolation, LOCK_WAIT_MAX, Snapshot, TxnOptions};
pub use read::{BatchRead, Computed, Covered, Found, Offer, Page, Read, ReadAs, ScanOptions, Validate};
pub use sort::by_key::{Sorted, Sorter};
pub use status::{ClockInfo, LockRow, NodeInfo, ReplicaInfo, RowWait, ShardInfo, TxnInfo, WalRow};
pub use store::{Backfill, Gateway, KvStore, TemporaryRows, Told};
pub use temp::{Extent, TempFile, TempSpace, damaged};
pub use txn::{Claim, Get, KvTxn, Probed, Savepoint, StatementSnapshot, Write};

/// A boxed future, as trait objects need it. Ready at once when nothing has to be waited for.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
