//! Plain data shared by every layer: ids, timestamps, keys, and two byte encodings.
//!
//! * [`codec`] is the compact encoding of log records and messages: varints, length-prefixed bytes, a bounded
//!   reader that never panics.
//! * [`ordered`] is the order-preserving encoding of keys: comparing two encodings as bytes gives the order of
//!   the values.
//! * [`backpressure`] is how storage slows bulk writes down.
//! * [`bank`] holds the bugs that the simulator must find.
//! * [`memory_usage`] is how a layer says what its queues and tables hold.
//! * [`memory`] counts what clients' work holds against one budget a node.
//! * [`members`] says who takes part in a shard's group.
//! * [`keyspace`] says which system or table a key belongs to.
//! * [`version`] says which forms the nodes of a cluster may write.
//!
//! This crate knows nothing of the others and does no I/O.
#![forbid(unsafe_code)]

pub mod backpressure;
pub mod bank;
pub mod bugs;
pub mod changes;
pub mod codec;
pub mod entry;
mod event;
pub mod hash;
pub mod ids;
pub mod keyspace;
pub mod limits;
pub mod members;
pub mod memory;
pub mod memory_usage;
pub mod ordered;
pub mod range;
mod range_set;
pub mod row;
pub mod sync;
pub mod task;
pub mod timestamp;
pub mod trace;
pub mod varint;
pub mod version;

pub use backpressure::Backpressure;
pub use bytes::Bytes;
pub use event::Event;
pub use ids::{INIT_INDEX, INIT_TERM, LogIndex, NodeId, PieceNo, ShardId, Term, TxnId};
pub use members::Members;
pub use range::KeyRange;
pub use range_set::RangeSet;
pub use timestamp::Timestamp;
pub use version::ClusterVersion;

/// A key of the one ordered key space. Keys compare as bytes.
pub type Key = Vec<u8>;
/// A value: cheap to clone, a view into shared memory.
pub type Value = Bytes;
