//! The query layer: catalog, binding, planning, execution, sessions.
//!
//! `session` splits and classifies a text. `bind` turns the parser's tree into typed expressions, `plan` chooses
//! lookups, scans and joins, and `exec` runs the plan in an [`isochrone_kv::KvTxn`]. See `docs/query-journey.md`.
//!
//! This crate knows no shards, and the parser's tree goes no higher than here.
#![forbid(unsafe_code)]

mod backend;
mod routine;
pub mod session;
mod subscription;

pub use backend::SqlBackend;
