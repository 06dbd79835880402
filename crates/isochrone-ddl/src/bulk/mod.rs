//! Writes the rows of whole tables: loads, rewrites and restores.

pub(crate) mod loader;
pub mod online;
pub mod restore;
pub(crate) mod rewrite;
