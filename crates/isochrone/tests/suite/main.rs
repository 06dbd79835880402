//! Tests of the binary and the library as their users see them. The folders beside `suite` hold their data.

mod cluster;
mod common;
mod embedded;
mod etcd;
mod faults;
mod formats;
mod global_log;
mod kafka;
mod operations;
mod placement;
mod robustness;
mod security;
mod sql;
mod tools;
