//! Tests of the binary and the library as their users see them. The folders beside `suite` hold their data.
//!
//! Most modules need the feature `system-tests`, because they take long, or need root or other programs.
#![cfg_attr(not(feature = "system-tests"), expect(dead_code, reason = "`common` serves all modules"))]

mod basics;
#[cfg(feature = "system-tests")]
mod cluster;
#[cfg(feature = "system-tests")]
mod code_size;
mod common;
mod embedded;
#[cfg(feature = "system-tests")]
mod etcd;
#[cfg(feature = "system-tests")]
mod faults;
#[cfg(feature = "system-tests")]
mod formats;
#[cfg(feature = "system-tests")]
mod global_log;
#[cfg(feature = "system-tests")]
mod kafka;
#[cfg(feature = "system-tests")]
mod operations;
#[cfg(feature = "system-tests")]
mod placement;
#[cfg(feature = "system-tests")]
mod robustness;
#[cfg(feature = "system-tests")]
mod security;
#[cfg(feature = "system-tests")]
mod sql;
#[cfg(feature = "system-tests")]
mod tools;
