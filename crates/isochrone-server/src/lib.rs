//! Runs a node and its front ends: threads, listeners, configuration and shutdown.
//!
//!     server    sockets, drain                     (this is what `isochrone start` runs)
//!     running   a node with its threads            (what the embedded library opens)
//!     runtimes  the async runtimes of a server
//!     readiness what a node answers before it serves
//!     disk_watch   detects a slow disk
//!     monitor   problems, metrics and history, for operators
//!     console   the same as pages
//!     initial   the first password and database
//!     own_sql   statements that the server runs itself
//!     etcd, kafka   the ports of etcd's API and of Kafka's protocol
//!     client_port   what these two share
//!     config, http
//!     security, http_access, audit   certificates, logins over HTTP, the audit log
//!     http_origin   which requests a web page may have caused
//!     reload    what SIGHUP does
//!     threads   how many there are of each kind
//!     memory, file_budget   what each part of a node may hold
#![forbid(unsafe_code)]

pub mod audit;
mod client_port;
pub mod config;
mod console;
mod default_isolation;
mod disk_watch;
mod etcd;
pub mod file_budget;
pub mod http;
pub mod http_access;
mod http_changes;
mod http_client;
mod http_login;
mod http_origin;
mod initial;
mod kafka;
pub mod memory;
mod monitor;
pub mod otlp;
mod own_sql;
pub mod publisher;
mod readiness;
mod reload;
pub mod running;
mod runtimes;
mod s3;
pub mod security;
mod server;
mod threads;
mod units;

pub use config::{NodeConfig, ServerConfig, Storage};
pub use running::Running;
pub use runtimes::main_runtime;
pub use server::run;
