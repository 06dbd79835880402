//! Partitioned tables and INHERITS. This module keeps the invariants of [`isochrone_catalog::hierarchy`].
//!
//! * `create` merges the columns of a new table, and `keys` reads PARTITION BY and FOR VALUES.
//! * `attach` and `inherit` add and remove parents. `recursion` applies ALTER TABLE to descendants.
//! * `indexes` and `clones` hand indexes, checks, foreign keys and triggers down; `not_null` and `identity` the rest.
//! * `rules` says what a descriptor in a hierarchy may hold, and `relatives` has what the others share.

pub(crate) mod attach;
pub(crate) mod clones;
pub(crate) mod create;
pub(crate) mod identity;
pub(crate) mod indexes;
pub(crate) mod inherit;
mod keys;
mod not_null;
pub(crate) mod recursion;
pub(crate) mod relatives;
pub(crate) mod rules;
