//! Joins the layers of one node, as a library; owns threads, sockets, shutdown.
//!
//!     server    sockets, drain                     (this is what `isochrone start` runs)
//!     running   a node with its threads            (what the embedded library opens)
//!     node      the layers joined, without threads (what the simulator builds)
//!     cluster   a node among others: identity, routing, liveness, snapshots, leaderships
//!     machine, services   adapters between the crates
//!     readiness what a node answers before it serves
//!     quarantine, disk_watch   a damaged directory, a slow disk
//!     console   the live page
//!     datadir, encryption, config, http
//!     security, http_access, audit   certificates, logins over HTTP, the audit log
//!     http_origin   which requests a web page may have caused
//!     reload    what SIGHUP does
//!     memory, file_budget   what each part of a node may hold
#![forbid(unsafe_code)]

pub mod audit;
pub mod cluster;
pub mod config;
mod console;
pub mod datadir;
mod disk_watch;
pub mod encryption;
pub mod file_budget;
mod gc;
pub mod http;
pub mod http_access;
mod http_changes;
mod http_login;
mod http_origin;
mod machine;
pub mod memory;
pub mod node;
pub mod publisher;
mod quarantine;
mod readiness;
mod reload;
pub mod running;
mod s3;
pub mod security;
mod server;
mod services;

pub use config::{NodeConfig, ServerConfig, Storage};
pub use node::{Assembled, Node, NodeParts, Tuning};
pub use running::Running;
pub use server::run;

/// Runs something that blocks (files, the engine) where it does not hold up sockets. On a runtime of one thread, which is a
/// simulation's, it runs at once: order stays a function of the seed.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    use tokio::runtime::{Handle, RuntimeFlavor};
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string())
}
