//! Clusters of real nodes: membership, clocks, locks, schema changes and upgrades.

mod addresses;
mod advisory;
mod bad_input;
mod clocks;
mod default_isolation;
mod init;
mod locks;
mod members;
mod not_ready;
mod schema;
mod sequences;
mod sessions;
mod sql;
mod upgrade;
mod vectors;
