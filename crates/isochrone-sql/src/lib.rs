//! The query layer: catalog, binding, planning, execution, sessions.
//!
//! `session` splits and classifies a text. `bind` turns the parser's tree into typed expressions, `plan` chooses
//! lookups, scans and joins, and `exec` runs the plan in an [`isochrone_kv::KvTxn`]. See `docs/query-journey.md`.
//!
//! This crate knows no shards, and the parser's tree goes no higher than here.
#![forbid(unsafe_code)]

mod backend;
pub mod backup;
pub mod bind;
pub mod catalog;
pub mod changes;
pub mod copy;
pub mod ddl;
pub mod descriptor;
pub mod exec;
pub mod jobs;
pub mod log;
mod notify;
pub mod opaque;
pub mod pg_catalog;
pub mod plan;
pub mod references;
pub mod relation;
pub mod routine;
pub mod rows;
pub mod session;
pub mod settings;
mod statistics;
pub mod subscription;

pub use backend::SqlBackend;
