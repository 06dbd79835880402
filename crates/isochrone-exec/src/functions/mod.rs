//! Built-in functions that need a transaction or the gateway.

pub(crate) mod backends;
pub(crate) mod crosstab;
pub(crate) mod key_ranges;
pub(crate) mod large_objects;
pub(crate) mod leader;
pub(crate) mod privileges;
pub(crate) mod query_functions;
pub(crate) mod size;
pub(crate) mod topics;
pub(crate) mod waiting;
