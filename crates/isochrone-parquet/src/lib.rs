//! Rows of SQL values as Parquet files, and back. `docs/guides/export.md` lists how the types correspond.
//!
//! The `parquet` crate writes files and decodes the values of pages. Footers and page headers are read here,
//! because it allocates by the sizes that a file claims (ADR 127).
//!
//! Invariants
//!   PRQ1  A value that is written and read into its own type is unchanged. One that its Parquet type cannot
//!        hold is refused with the name of its column.
//!   PRQ2  Memory that depends on a size in a file is charged to an account before it is allocated.
//!
//! Failure: 22P04 for a damaged file, 0A000 for what is not supported, 53200 without memory.
//!
//! This crate knows no tables and no sessions.

mod read;
#[cfg(test)]
mod tests;
mod write;

use isochrone_types::EPOCH_2000_US;
use isochrone_types::scalars::datetime::DAY_MICROS;

pub use read::{Reader, Spool};
pub use write::{Profile, Writer};

/// Days from 1970, where Parquet counts from, to 2000.
const EPOCH_2000_DAYS: i32 = (EPOCH_2000_US / DAY_MICROS) as i32;
