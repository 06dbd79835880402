//! INSERT, UPDATE, DELETE and MERGE, with their row locks and index entries.

pub(crate) mod changes;
pub(crate) mod conflict;
pub(crate) mod dml;
pub(crate) mod edit;
pub(crate) mod entries;
pub(crate) mod hierarchy;
pub(crate) mod insert;
pub(crate) mod merge;
pub mod moves;
pub(crate) mod revert;
pub(crate) mod row_by_row;
pub(crate) mod row_locks;
pub(crate) mod targets;
