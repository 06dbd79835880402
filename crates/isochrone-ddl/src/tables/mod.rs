//! Creates and alters tables, with their columns and constraints.

pub(crate) mod alter;
pub(crate) mod column;
pub(crate) mod constraints;
pub(crate) mod create_table;
pub(crate) mod exclusion;
pub mod expressions;
pub(crate) mod foreign_key;
pub(crate) mod generated;
pub(crate) mod in_place;
pub(crate) mod keys;
pub(crate) mod like;
pub(crate) mod locality;
pub(crate) mod not_null;
pub(crate) mod parameters;
pub(crate) mod partition;
pub(crate) mod primary_key;
pub(crate) mod tuning;
