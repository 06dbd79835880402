//! The global log as rows: every committed transaction of a database, in the order of commit timestamps.
//!
//!     shard::changes ──pages──▶ txn::changes ──windows──▶ reader ──events──▶ json       isochrone.changes, HTTP
//!       GL1, GL2                  GL3                     GL4, GL5      └──▶ plugin     slot functions, sender
//!
//! Everything here needs a superuser or the attribute REPLICATION (42501), and cluster version 2 (0A000).

mod consumer;
pub mod functions;
mod json;
mod pgoutput;
pub mod plugin;
pub mod publisher;
pub mod reader;
mod remote;
mod sender;
mod slots;
mod test_decoding;

pub use consumer::Consumer;
pub use json::JsonLines;
pub use reader::{Change, Event, Op, Reader, Table};
pub use remote::{RemoteEvent, RemoteReader};
pub use sender::Sender;
