//! Runs a node in this process, for the server and for the embedded library. It listens on no port.
//!
//!     running       a node with its threads
//!     config        its settings
//!     threads       how many there are of each kind
//!     memory, file_budget   what each part of a node may hold
//!     disk_watch    detects a slow disk
//!     keys          the keys of etcd's API, as views and backups reach them
//!     no_keys       what answers in their place without the feature `etcd`
//!     publisher     connections to a server whose changes are followed
#![forbid(unsafe_code)]

mod config;
mod disk_watch;
pub mod file_budget;
#[cfg(feature = "etcd")]
mod keys;
pub mod memory;
#[cfg(any(test, not(feature = "etcd")))]
mod no_keys;
pub mod publisher;
pub mod running;
mod threads;

pub use config::{NodeConfig, Storage};
#[cfg(not(feature = "etcd"))]
use no_keys as keys;
pub use running::Running;
pub use threads::{CORES_MAX, Threads};
