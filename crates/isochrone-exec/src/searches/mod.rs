//! Searches of inverted indexes and vector indexes.

pub(crate) mod nearest;
pub(crate) mod nearest_page;
pub(crate) mod postings;
