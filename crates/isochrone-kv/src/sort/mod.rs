//! The external merge sort that queries, loads and large transactions share.
//!
//!     rows ──sorted in memory──▶ Run, Run, Run .. ──merge passes──▶ few runs ──Merge──▶ rows in order
//!
//! [`stable_order`] sorts in memory and can be cancelled. [`Runs`] keeps sorted runs in a temporary file,
//! counts the memory that merging them needs, and plans passes of bounded fan-in. [`Merge`] merges any sorted
//! inputs. Every step is stable: equal rows keep the order in which they came.
//!
//! The caller encodes and compares rows, so they stay in its own representation and are not copied.
//! [`crate::Sorter`] does that for keys and values.
//!
//! Failure: [`crate::Error::TempFile`]. The sort cannot go on after a failed read.

pub(crate) mod by_key;
mod in_memory;
mod merge;
mod runs;
#[cfg(test)]
mod tests;

pub use in_memory::stable_order;
pub use merge::{Cursor, Merge};
pub use runs::{Run, Runs};
