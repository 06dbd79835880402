//! Estimates the rows and the costs of plans.

pub(crate) mod assumptions;
pub mod cost;
pub(crate) mod estimate;
pub(crate) mod selectivity;
pub(crate) mod settings;
pub(crate) mod values;

pub use estimate::ROWS_UNKNOWN;
