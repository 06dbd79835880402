//! Evaluates and prints the expressions of [`crate::expr`].

pub mod branches;
pub mod collated;
pub(crate) mod decimal;
pub mod deparse;
pub mod eval;
pub mod filter;
pub mod sub_rows;
