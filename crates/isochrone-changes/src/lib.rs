//! The global log as rows: every committed transaction of a database, in the order of commit timestamps.
//!
//!     shard::changes ──pages──▶ txn::changes ──┬─rows─────▶ reader ────▶ json, remote   SQL, HTTP, Rust
//!       GL1, GL2                  GL3          └─journals─▶ journals ──▶ decoding       slot functions, sender
//!
//! `history` gives journals to the former, and `net_effects` gives rows to a slot that has no journals yet.
//!
//! Everything here needs a superuser or the attribute REPLICATION (42501), and cluster version 2 (0A000).

pub mod bugs;
mod consumer;
mod debezium;
mod decoding;
mod event;
pub mod functions;
mod history;
mod journals;
mod json;
mod net_effects;
mod origins;
mod pace;
mod parts;
mod pgoutput;
pub mod plugin;
pub mod publisher;
pub mod reader;
mod remote;
mod sender;
mod slots;
mod test_decoding;
pub mod topic;
pub mod undo;

pub use consumer::Consumer;
pub use event::{Change, Event, Op, Table};
pub use isochrone_catalog::publication::flag;
pub use json::JsonLines;
pub use reader::Reader;
pub use remote::{RemoteEvent, RemoteReader};
pub use sender::Sender;
