//! The scalar types that need more than a machine word or a string.

pub mod bits;
pub mod datetime;
pub(crate) mod digits;
pub mod inet;
pub(crate) mod internal_char;
pub mod numeric;
pub mod packed;
