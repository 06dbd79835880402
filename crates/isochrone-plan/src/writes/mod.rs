//! Plans of statements that change rows, with their constraints and triggers.

pub(crate) mod cascade;
pub mod check;
pub(crate) mod dml;
pub mod exclusion;
pub(crate) mod merge;
pub mod periods;
pub mod references;
pub mod returning;
pub mod revert;
pub mod triggers;
mod used_columns;
