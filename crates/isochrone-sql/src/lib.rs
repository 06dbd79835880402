//! The SQL front end: sessions, portals, the plan cache, PL/pgSQL and subscriptions.
//!
//! [`session::Frontend`] opens sessions. A session has each statement parsed, planned and executed by the crates
//! below, in an [`isochrone_kv::KvTxn`]. See `docs/internals/query-journey.md`.
//!
//! This crate knows no shards, and the parser's tree goes no higher than here.
#![forbid(unsafe_code)]

mod backend;
mod change_topics;
mod routine;
pub mod session;
mod subscription;

pub use backend::SqlBackend;
