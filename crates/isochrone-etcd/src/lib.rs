//! etcd's v3 API: keys with revisions, watches, leases, locks and elections, over gRPC and the JSON gateway.
//!
//!     service   routes a call, checks its client, runs it        wire       gRPC's framing, and JSON
//!     watch     cursors over revisions                           messages   what is said
//!     store     keys and leases, as one sequence of unversioned rows (crate `isochrone-sequencer`)
//!
//! It stands beside SQL and does not use it. Sockets, TLS and roles are the server's, behind [`Client`]. [`Store`]
//! and [`Watches`] know no HTTP, so the simulator runs them. Their invariants are ET1 to ET5.
//!
//! How it fails: a request that has no answer in time gets `UNAVAILABLE`, and a write may then have been done or
//! not. Every other error means that nothing has changed.
#![forbid(unsafe_code)]

pub mod bugs;
mod error;
mod grants;
pub mod messages;
pub mod metrics;
mod service;
pub mod store;
mod validate;
mod watch;
mod wire;

pub use error::{Code, Error, Result};
pub use grants::Grants;
pub use service::{AuthAnswer, AuthCall, Client, Service};
pub use store::Store;
pub use watch::{WatchStream, Watches};
pub use wire::Outbound;
