//! Enforces unique keys, foreign keys and exclusion constraints.

pub(crate) mod cascade;
pub mod checks;
pub(crate) mod children;
pub mod claims;
pub mod exclusion;
pub mod link_locks;
pub(crate) mod regions;
pub mod unique;
