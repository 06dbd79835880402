//! One node of a cluster: the layers from the log up to transactions, and the protocols between nodes.
//!
//! This crate knows neither SQL nor any client protocol. The server gives a node threads and listeners; the
//! simulator runs the same node on a simulated disk, clock and network.
//!
//!     node         joins the layers; flushes the engine and truncates the logs
//!     truncation   how much of a log is kept for followers
//!     cluster      identity, routing, liveness, snapshots, placement and healing
//!     gc           garbage collection of old versions
//!     history      samples and events for the console
//!     machine      adapters between consensus and the shards
//!     staging      the files of snapshots that wait to be installed
//!     services     what the layers above can ask for besides transactions
//!     datadir      the data directory's identity, lock and flags
//!     encryption   encryption at rest
//!     quarantine   sets damaged data aside
#![forbid(unsafe_code)]

pub mod bugs;
pub mod cluster;
pub mod datadir;
pub mod encryption;
mod gc;
pub mod history;
mod machine;
mod node;
pub mod quarantine;
mod services;
mod staging;
mod truncation;

pub use gc::ReadProtected;
pub use isochrone_env::blocking;
pub use node::{Assembled, Node, NodeParts, Tuning};
