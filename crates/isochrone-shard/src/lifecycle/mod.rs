//! Splits and merges of shards, and transfers of their leadership.

pub(crate) mod admin;
pub(crate) mod handover;
pub mod merge;
pub(crate) mod split;
pub(crate) mod usage;
