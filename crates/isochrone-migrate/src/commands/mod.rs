//! One module for each subcommand.

pub mod abort;
pub mod check;
pub mod finish;
pub mod start;
pub mod status;
