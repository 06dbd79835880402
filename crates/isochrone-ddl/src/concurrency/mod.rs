//! Keeps concurrent changes of the catalog consistent with each other.

pub(crate) mod catalog_lock;
pub(crate) mod footprint;
pub(crate) mod overlay;
