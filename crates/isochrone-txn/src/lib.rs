//! Transactions: the coordinator, buffered writes, recovery by anyone.
//!
//!     store       `isochrone_kv::KvStore` on a node: transactions, bulk writes, counters
//!     txn         a transaction: its snapshot, reads, writes, locks and batched reads
//!     contention  blocks that keep aborting each other wait in a queue instead
//!     spill       the writes of a large transaction, in temporary files
//!     temporary   the rows of temporary tables, which stay at this node
//!     commit      COMMIT: pieces, prepares, decision, what the client hears
//!     comparison  validation by column, of rows that have changed
//!     stage       COMMIT of large transactions, whose writes go ahead of it
//!     congestion  how many pieces a large write has under way
//!     heartbeat   keeps recovery away from a commit in progress
//!     recovery    R18, for transactions whose coordinator is silent
//!     coordinator what they share; requests to shards, repeated within bounds
//!     retry       pauses, and transactions repeated by the server
//!
//! The specification is the commit protocol: its rules R1 to R33 and invariants T1 to T16 are cited where
//! they are kept. This crate sees shards through [`isochrone_shard::api::ShardClient`] only: it knows nothing
//! of logs, leases, storage or the network.
#![forbid(unsafe_code)]

pub mod bugs;
mod changes;
mod commit;
mod comparison;
pub mod config;
mod congestion;
mod contention;
pub mod coordinator;
pub mod gate;
mod heartbeat;
mod metrics;
mod readset;
pub mod recovery;
pub mod retry;
mod spill;
mod stage;
pub mod store;
mod temporary;
mod txn;

pub use commit::PIECE_BYTES_MAX;
pub use config::{Config, Staging};
pub use coordinator::Coordinator;
pub use readset::READ_SET_BYTES_MAX;
pub use recovery::{RecoverInBackground, Recoverer};
pub use store::{NodeServices, Store};
pub use txn::LOCKS_MAX;
