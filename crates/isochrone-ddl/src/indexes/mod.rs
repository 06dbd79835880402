//! Defines and builds indexes.

pub(crate) mod backfill;
pub(crate) mod builds;
pub(crate) mod index;
pub(crate) mod index_classes;
pub mod index_keys;
pub mod vector_index;
