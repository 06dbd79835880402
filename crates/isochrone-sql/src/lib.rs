//! The query layer: catalog, binding, planning, execution, sessions.
//!
//! A statement's way: `session` splits and classifies the text; `bind` turns the parser's tree into typed
//! expressions, once; `plan` chooses lookups, scans, joins; `exec` pulls column batches through the plan against a
//! [`isochrone_kv::KvTxn`]; rows leave through a [`face::RowSink`].
//!
//! The parser's tree (`sqlparser`) stops in this crate.
#![forbid(unsafe_code)]

mod backend;
pub mod bind;
pub mod catalog;
pub mod copy;
pub mod ddl;
pub mod descriptor;
pub mod exec;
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
mod store_error;

pub use backend::SqlBackend;
