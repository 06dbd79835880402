//! Isochrone, embedded: the same engine as the server, in your program, without sockets.
//!
//! ```no_run
#![doc = include_str!("../examples/hello.rs")]
//! ```
//!
//! [`Database::transaction`] runs its closure again after a conflict:
//!
//! ```no_run
//! # async fn f(db: isochrone::Database) -> Result<u64, isochrone::Error> {
//! db.transaction(async |tx| tx.execute("UPDATE t SET n = n + 1", &[]).await).await
//! # }
//! ```
//!
//! With `default-features = false` the server, its tools and the simulator are not built. The features
//! `jiff`, `uuid`, `serde_json`, `bytes` and `rust_decimal` make the types of those crates parameters and
//! results.
//!
//! The types of this crate keep their shape from release to release; later SQL types appear as text.
//!
//! One process has a directory open at a time. What `commit`, `execute` or `query` returned `Ok` for is on fsynced
//! storage. Dropping a [`Database`] loses nothing; [`Database::close`] makes the next start quick.
//!
//! By default the database uses up to half of the memory that the machine or the control group has; a program with other plans
//! says less in [`NodeConfig::memory_bytes`]. Statements that need more are refused (53200).
//!
//! Must be used inside a tokio runtime with time enabled, whose threads have [`STACK_BYTES_MIN`] of stack, as they do unless
//! told otherwise. Statements that need more bring it along.
#![forbid(unsafe_code)]

#[doc(inline)]
pub use isochrone_embedded::*;
