//! The operator's tool: an SQL shell for any PostgreSQL server, the log inspector, the commands that form and look after
//! a cluster, and the demo.
//!
//! [`local`] (nodes as processes), [`bank`] (a load that notices losses) and [`inspect`] (what a cluster tells of itself)
//! are what the demo is made of; tests of whole clusters stand on the same three.
//!
//! Nothing here is linked into the serving path. Errors are plain sentences that say what to do next; commands return
//! the process's exit code.
#![forbid(unsafe_code)]

// First, because its macros replace those of `std` in the modules below.
#[macro_use]
pub mod terminal;

pub mod admin;
pub mod bank;
pub mod cert;
pub mod demo;
pub mod doctor;
pub mod init;
pub mod inspect;
pub mod local;
pub mod log;
pub mod node;
pub mod placement;
pub mod sql;
pub mod table;
pub mod upgrade;
pub mod wal;

/// A running command, which resolves to the exit code. It is boxed so that callers do not compile its body.
pub type CommandFuture = std::pin::Pin<Box<dyn Future<Output = anyhow::Result<i32>>>>;
