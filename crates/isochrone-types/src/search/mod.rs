//! Full text, trigram and vector search, and the terms of inverted indexes.

pub mod condition;
pub mod inverted;
pub mod text_search;
pub mod trigram;
pub mod vector;
